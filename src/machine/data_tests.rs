//! Tests of data identity, restored stores and failed bootstraps.

use quorate_lease::{ClaimRequest, EpochSync, ReleaseNotice, VoterRecord};
use quorate_messages::{Hello, PeerMessage, PeerReply};
use quorate_model::injected_bugs::{self, Bug};
use quorate_model::loss::DurabilityWarning;
use quorate_model::{
    DataFault, DataFound, DataMark, Epoch, Lsn, Position, Span, SyncSet, TimelineHistory,
};

use crate::tests::{at, member, record, setup};
use crate::{Effect, Found, Goal, Machine, Reason, Resource};

fn place(lsn: u64) -> Position {
    Position { timeline: 2, lsn: Lsn(lsn) }
}

/// n2, detached, with WAL up to `lsn` on timeline 2 of `system`. Its high-water mark is at 50,000
/// on system 7.
fn standby(system: u64, lsn: u64) -> Machine {
    let line = TimelineHistory { timeline: 2, left: vec![(1, Lsn(1_000))] };
    let mark = DataMark {
        system: Some(7),
        history: Some(line.clone()),
        high: Some(place(50_000)),
        print: None,
        own: None,
        pardoned: false,
    };
    let marked = VoterRecord { data: mark, ..record("n2") };
    let (mut machine, _) = Machine::start(at(0), setup("n2"), marked, &Found::default());
    let data = DataFound { system: Some(system), history: Some(line), ..DataFound::default() };
    let resource = Resource {
        settled: machine.goal_id,
        has_data: true,
        position: Some(place(lsn)),
        data,
        ..Resource::default()
    };
    let _ = machine.observed(at(1), resource);
    machine
}

/// The position in the machine's grant to n3, after its earlier grant has expired.
fn granted_position(machine: &mut Machine) -> Option<Position> {
    let set = machine.record().voters.clone().unwrap();
    let request = ClaimRequest {
        system: None,
        durability_warning: Default::default(),
        voters: set,
        epoch: Epoch(3),
        candidate: member("n3"),
        duration: Span::secs(2),
        sync: SyncSet::default().into(),
        plan: None,
        approvals: vec![],
        released: vec![],
        process: 0,
    };
    let (_, reply) = machine.message(at(60_000), PeerMessage::Claim(request), Ok(()));
    let PeerReply::Grant(grant) = reply else { panic!("{reply:?}") };
    grant.reported.position
}

#[test]
fn a_vote_needs_no_data_and_a_position_does() {
    assert_eq!(granted_position(&mut standby(7, 50_000)), Some(place(50_000)));
    let mut foreign = standby(8, 50_000);
    assert_eq!(foreign.data_fault(), Some(DataFault::AnotherSystem { found: 8, expected: 7 }));
    assert_eq!(granted_position(&mut foreign), None, "another cluster's database");
    let mut older = standby(7, 40_000);
    assert_eq!(granted_position(&mut older), None, "an older copy");
}

#[test]
fn a_former_primary_with_an_older_copy_does_not_resume() {
    let mark = DataMark { high: Some(place(50_000)), ..DataMark::default() };
    let marked = VoterRecord { data: mark, ..record("n1") };
    let (mut machine, _) = Machine::start(at(0), setup("n1"), marked, &Found::default());
    let resource = |lsn| Resource {
        settled: 1,
        has_data: true,
        position: Some(place(lsn)),
        ..Resource::default()
    };
    let _ = machine.observed(at(1), resource(40_000));
    assert!(!machine.is_incumbent());
    let _ = machine.observed(at(2), resource(50_000));
    assert!(machine.is_incumbent());
}

#[test]
fn the_high_water_mark_is_durable_within_a_second_and_a_rebuild_resets_it() {
    let mut machine = standby(7, 50_000);
    let mut resource = machine.resource.clone();
    resource.position = Some(place(80_000));
    resource.data.flushed = Some(place(70_000));
    let output = machine.observed(at(1_200), resource.clone());
    let written = output.persist.expect("the mark moved");
    assert_eq!(written.data.high, Some(place(70_000)));
    // After a clone, the node has the primary's data.
    resource.data.rebuilt += 1;
    resource.data.flushed = None;
    resource.position = Some(place(60_000));
    let output = machine.observed(at(1_300), resource);
    assert_eq!(output.persist.expect("it is another now").data.high, None);
    assert_eq!(machine.data_fault(), None);
}

fn hello(node: &str, writes: u64, known: &[(&str, u64)]) -> PeerReply {
    PeerReply::Hello(Hello {
        upgrade: None,
        member: member(node),
        voters_version: 1,
        voters: None,
        won: None,
        history: None,
        resource_runs: true,
        releases: vec![],
        shares: None,
        writes,
        known: known.iter().map(|(n, w)| (member(n), *w)).collect(),
        taken: Epoch(0),
        contests: false,
        protocol: 0,
        relays: None,
        report: None,
    })
}

/// The winner of epoch 4 dies after a standby received the start of its timeline, but before it
/// announced that timeline to the standby. Another peer did get the announcement.
#[test]
fn a_timeline_that_its_winner_announced_to_a_peer_is_proved() {
    let mut machine = standby(7, 60_000);
    let line = TimelineHistory { timeline: 4, left: vec![(1, Lsn(1_000)), (2, Lsn(55_000))] };
    let mut resource = machine.resource.clone();
    resource.data.history = Some(line.clone());
    let _ = machine.observed(at(2), resource);
    let may_be_won = EpochSync {
        epoch: Epoch(4),
        holder: member("n3"),
        sync: SyncSet::default().into(),
        won: true,
        promoted: false,
        durability_warning: DurabilityWarning::default(),
    };
    let reported = |won, line| match hello("n3", 1, &[]) {
        PeerReply::Hello(message) => {
            PeerReply::Hello(Hello { won: Some(won), history: line, ..message })
        }
        other => other,
    };
    let _ = machine.reply(at(3), &member("n3").node, reported(may_be_won.clone(), None));
    assert!(machine.vote_facts(at(3)).unproved_timeline, "no peer reports its winner");
    let message = EpochSync { promoted: true, ..may_be_won };
    let output = machine.reply(at(4), &member("n3").node, reported(message, Some(line.clone())));
    assert_eq!(output.persist.expect("durable").data.history, Some(line));
    assert!(!machine.vote_facts(at(3)).unproved_timeline);
    assert_eq!(machine.data_fault(), None);
}

/// Even a brief `pg_promote()` on a standby archives a history file. The next winner could never
/// archive its own under the same name.
#[test]
fn no_epoch_uses_the_number_of_a_manually_created_timeline() {
    let mut found = standby(7, 60_000);
    let mut resource = found.resource.clone();
    let left = vec![(1, Lsn(1_000)), (2, Lsn(55_000))];
    resource.data.history = Some(TimelineHistory { timeline: 3, left });
    resource.data.rogue = true;
    let output = found.observed(at(2), resource);
    assert_eq!(output.persist.expect("durable").taken, Epoch(3));
    let next = |machine: &Machine| {
        let voters = machine.record().voters.clone().unwrap();
        machine.request(&voters, Epoch(0)).epoch
    };
    let mut other = standby(7, 60_000);
    assert_eq!((next(&found), next(&other)), (Epoch(4), Epoch(3)));
    let reported = |taken| match hello("n3", 1, &[]) {
        PeerReply::Hello(message) => PeerReply::Hello(Hello { taken: Epoch(taken), ..message }),
        other => other,
    };
    let _ = other.reply(at(3), &member("n3").node, reported(3));
    assert_eq!(next(&other), Epoch(4), "whoever hears of it");
    let _ = other.reply(at(4), &member("n3").node, reported(4_000_000_000));
    assert_eq!(next(&other), Epoch(4), "no promotion takes such a number");
}

#[test]
fn a_peer_whose_store_went_backwards_does_not_count() {
    let mut machine = standby(7, 50_000);
    let _ = machine.reply(at(2), &member("n3").node, hello("n3", 40, &[]));
    assert!(!machine.is_restored(&member("n3"), 41, Some(at(3))));
    assert!(!machine.is_restored(&member("n3"), 39, Some(at(1))), "asked before, answered late");
    let restored = machine.is_restored(&member("n3"), 39, Some(at(3)));
    assert!(restored, "asked after it was learned");
    assert!(machine.is_restored(&member("n3"), 90, None), "not until it is readmitted");
}

#[test]
fn a_restored_node_learns_it_from_its_peers_and_becomes_a_non_member() {
    let mut machine = standby(7, 50_000);
    let own = machine.record().writes;
    let output = machine.reply(at(2), &member("n3").node, hello("n3", 4, &[("n2", own)]));
    assert!(!output.effects.iter().any(|e| matches!(e, Effect::Renounce(_))));
    let output = machine.reply(at(3), &member("n3").node, hello("n3", 4, &[("n2", own + 30)]));
    assert!(output.effects.iter().any(|e| matches!(e, Effect::Renounce(_))), "{output:?}");
}

#[test]
#[should_panic(expected = "asked after it was learned")]
fn a_restored_store_that_counts_is_found() {
    injected_bugs::with(Bug::RestoredCounts, a_peer_whose_store_went_backwards_does_not_count);
}

#[test]
fn a_bootstrap_node_retries_after_a_failed_first_claim() {
    let entry = EpochSync {
        epoch: Epoch(2),
        holder: member("n1"),
        sync: SyncSet::default().into(),
        won: false,
        promoted: false,
        durability_warning: quorate_model::loss::DurabilityWarning::default(),
    };
    let notice = ReleaseNotice {
        epoch: Epoch(2),
        holder: member("n1"),
        final_position: None,
        promoted: false,
        since: None,
        process: 0,
    };
    let given_up = VoterRecord { history: vec![entry], released: vec![notice], ..record("n1") };
    let bootstrap_node = crate::Setup { founder: true, ..setup("n1") };
    let (mut machine, _) = Machine::start(at(0), bootstrap_node, given_up, &Found::default());
    let resource = Resource {
        settled: machine.goal_id,
        has_data: true,
        position: Some(place(9)),
        ..Resource::default()
    };
    assert!(matches!(machine.goal(), Goal::Standby { upstream: None, .. }));
    let _ = machine.observed(at(1), resource);
    let attempt = machine.attempt.as_ref().expect("it bootstraps");
    assert_eq!(attempt.reason, Reason::Found);
}

fn cut_off(machine: &Machine) -> Resource {
    Resource {
        settled: machine.goal_id,
        has_data: true,
        position: Some(place(9)),
        ..Resource::default()
    }
}

#[test]
fn a_claim_of_a_dead_process_is_released_by_the_next_process() {
    let died = VoterRecord { claimed: Some(Epoch(5)), ..record("n3") };
    let (mut machine, _) = Machine::start(at(0), setup("n3"), died, &Found::default());
    let output = machine.observed(at(1), cut_off(&machine));
    let given_back = output.effects.iter().any(|e| {
        matches!(e, Effect::Send(_, PeerMessage::Release(r)) if r.epoch == Epoch(5) && !r.promoted)
    });
    assert!(given_back, "{output:?}");
    assert_eq!(output.persist.expect("durable first").claimed, None);
}

#[test]
fn a_pending_resume_survives_a_restart() {
    let notice = ReleaseNotice {
        epoch: Epoch(2),
        holder: member("n1"),
        final_position: None,
        promoted: true,
        since: None,
        process: 0,
    };
    let stopped = VoterRecord { released: vec![notice], ..record("n1") };
    let (mut machine, _) = Machine::start(at(0), setup("n1"), stopped, &Found::default());
    let _ = machine.observed(at(1), cut_off(&machine));
    assert!(machine.attempt.is_none(), "others have the time that the policy gives them");
    let _ = machine.wakeup(at(10_001));
    assert_eq!(machine.attempt.as_ref().expect("it resumes as primary").reason, Reason::Reclaim);
}
