//! Tests of one agent, input by input: holding and releasing the lease, and refusing commands.

use quorate_lease::{Ack, EpochSync, Holder, Refusal, Renew};
use quorate_messages::PeerReply;
use quorate_model::command::{
    CommitAloneRequest, HistoryDeclaration, Instruction, OverrideRequest, VoterRequest,
};
use quorate_model::injected_bugs::{self, Bug};
use quorate_model::plan::Plan;
use quorate_model::share::Shares;
use quorate_model::{VoterSet, WallTime};

use super::*;

pub(super) fn member(node: &str) -> Member {
    Member::new(node, "a")
}
pub(super) fn at(ms: u64) -> Timestamp {
    Timestamp(1_000_000_000 + ms * 1_000_000)
}

pub(super) fn setup(node: &str) -> Setup {
    Setup {
        cluster: "c".into(),
        me: member(node),
        nodes: ["n1", "n2", "n3"].map(NodeId::from).into_iter().collect(),
        witnesses: BTreeSet::new(),
        founder: node == "n1",
        terms: Terms::for_duration(Span::secs(2)),
        shortens_lease: false,
        max_pause: Span::ZERO,
        synchronous_standbys: 1,
        protection: Protection::default(),
        neighbours: BTreeSet::new(),
        non_voting: BTreeSet::new(),
        replicate_from: None,
        declared_shares: None,
        strategy: Strategy::Automatic,
        reclaim_after: Span::secs(10),
        first_round: 7,
        database: Default::default(),
        lag_limits: None,
    }
}

/// A record in which n1 won epoch 2.
pub(super) fn record(node: &str) -> VoterRecord {
    let voters =
        VoterSet { version: 1, members: ["n1", "n2", "n3"].map(member).into_iter().collect() };
    let sync = SyncSet { members: ["n2", "n3"].map(member).into_iter().collect(), k: 1 };
    let entry = EpochSync {
        epoch: Epoch(2),
        holder: member("n1"),
        sync: sync.into(),
        won: true,
        promoted: true,
        durability_warning: quorate_model::loss::DurabilityWarning::default(),
    };
    VoterRecord {
        voters: Some(voters),
        epoch: Epoch(2),
        holder: Some(member("n1")),
        promised_max: Span::secs(2),
        history: vec![entry],
        ..VoterRecord::new(member(node))
    }
}

pub(super) fn renewal(output: &Output) -> Option<&Renew> {
    output.effects.iter().find_map(|e| match e {
        Effect::Send(_, PeerMessage::Renew(renew)) => Some(renew),
        _ => None,
    })
}

/// n2's grant of a renewal.
pub(super) fn ack(round: u64) -> Ack {
    Ack {
        voter: member("n2"),
        holder: member("n1"),
        epoch: Epoch(2),
        round,
        duration: Span::secs(2),
        writes: 0,
        serves: None,
    }
}

/// n1's agent has restarted under a live guard, and n2 has renewed its lease.
pub(super) fn holding() -> Machine {
    holding_with(setup("n1"))
}

pub(super) fn holding_with(setup: Setup) -> Machine {
    let (mut machine, output) = Machine::start(
        at(0),
        setup,
        record("n1"),
        &Found { running_guarded: true, ..Found::default() },
    );
    assert!(matches!(machine.tenure(), LeaseState::Resuming { .. }), "{output:?}");
    let output = machine.wakeup(at(1));
    let round = renewal(&output).expect("it asks the voters").round;
    let output = machine.reply(at(2), &"n2".into(), PeerReply::Ack(ack(round)));
    assert!(
        output.effects.iter().any(|e| matches!(e, Effect::Guard(_))),
        "the guard is told: {output:?}"
    );
    assert!(machine.tenure().held(at(2)).is_some());
    let output = machine.observed(at(3), writable(&machine));
    drop(output);
    machine
}

pub(super) fn writable(machine: &Machine) -> Resource {
    Resource {
        settled: machine.goal_id,
        writable: true,
        has_data: true,
        write_ok: Some(at(3)),
        history: Some(TimelineHistory { timeline: 2, left: vec![] }),
        backed: true,
        followers: vec!["n2".into()],
        ..Resource::default()
    }
}

pub(super) fn stopped(machine: &Machine) -> Resource {
    let evidence = StopEvidence {
        at: WallTime(0),
        how: "kill".into(),
        killed: 3,
        remaining: 0,
        final_position: None,
        checked: String::new(),
    };
    Resource {
        settled: machine.goal_id,
        stopped: Some(evidence),
        has_data: true,
        newest_timeline: Some(2),
        ..Resource::default()
    }
}

fn released(output: &Output) -> Option<&ReleaseNotice> {
    output.effects.iter().find_map(|e| match e {
        Effect::Send(_, PeerMessage::Release(notice)) => Some(notice),
        _ => None,
    })
}

#[test]
fn without_renewals_the_database_stops_before_the_lease_ends_and_is_then_released() {
    let mut machine = holding();
    let output = machine.wakeup(at(1_700));
    assert!(!matches!(machine.goal(), Goal::Stopped(_)), "{output:?}");
    let output = machine.wakeup(at(1_802));
    assert_eq!(machine.goal(), &Goal::Stopped(Manner::Kill));
    assert_eq!(released(&output), None, "not before it is proved");
    let output = machine.observed(at(1_850), stopped(&machine));
    assert!(output.persist.is_some(), "durable first");
    assert!(released(&output).is_some_and(|n| n.epoch == Epoch(2) && n.promoted));
    assert!(machine.record().is_released());
}

/// A claim that was queued while the agent was frozen must not change the goal from stopped to
/// standby. The node would never release its lease or follow a primary.
#[test]
fn a_claim_that_arrives_while_the_database_stops_does_not_stop_the_stopping() {
    let mut machine = holding();
    let output = machine.wakeup(at(5_000));
    drop(output);
    assert_eq!(machine.goal(), &Goal::Stopped(Manner::Kill));
    let request = quorate_lease::ClaimRequest {
        system: None,
        durability_warning: Default::default(),
        voters: record("n2").voters.unwrap(),
        epoch: Epoch(3),
        candidate: member("n2"),
        duration: Span::secs(2),
        sync: SyncSet::default().into(),
        plan: None,
        approvals: vec![],
        released: vec![],
        process: 0,
    };
    let resource = Resource { writable: false, ..writable(&machine) };
    let output = machine.observed(at(5_001), Resource { settled: 0, ..resource });
    drop(output);
    let (output, _) = machine.message(at(5_002), PeerMessage::Claim(request), Ok(()));
    drop(output);
    assert_eq!(machine.goal(), &Goal::Stopped(Manner::Kill));
    let output = machine.observed(at(5_050), stopped(&machine));
    assert!(released(&output).is_some());
}

#[test]
fn a_hung_database_loses_the_lease() {
    let mut machine = holding();
    // Grants arrive, but no write has reached the disk for a whole lease, so renewals stop.
    assert!(renewals(&machine.wakeup(at(400))) > 0);
    let LeaseState::Holding { holder, .. } = &mut machine.lease_state else { panic!() };
    holder.granted(&member("n2"), at(3_000));
    holder.granted(&member("n1"), at(3_000));
    assert_eq!(renewals(&machine.wakeup(at(2_500))), 0);
    assert!(machine.complaint().contains("has not completed a write"));
    assert!(machine.holding_facts(at(2_500)).unwrap().lapses, "nobody calls that healthy");
    let wrote = Resource { write_ok: Some(at(2_510)), ..machine.resource.clone() };
    assert!(renewals(&machine.observed(at(2_510), wrote)) > 0, "what was held back goes at once");
}

#[test]
fn a_busy_database_keeps_the_lease_until_its_grace_ends() {
    for (until, renews) in [(2_501, true), (2_500, false)] {
        let mut machine = holding();
        let LeaseState::Holding { holder, .. } = &mut machine.lease_state else { panic!() };
        ["n1", "n2"].into_iter().for_each(|node| holder.granted(&member(node), at(3_000)));
        machine.note_progress(Some(at(until)));
        assert_eq!(renewals(&machine.wakeup(at(2_500))) > 0, renews);
    }
}

#[test]
fn a_hung_database_that_keeps_its_data_in_memory_keeps_the_lease() {
    let mut machine = holding();
    machine.setup.database = quorate_model::DatabaseKind::Redis.capabilities();
    let LeaseState::Holding { holder, .. } = &mut machine.lease_state else { panic!() };
    holder.granted(&member("n2"), at(3_000));
    holder.granted(&member("n1"), at(3_000));
    assert!(renewals(&machine.wakeup(at(2_500))) > 0);
}

#[test]
fn a_redis_is_fenced_earlier_and_no_deadline_of_the_guard_moves() {
    use quorate_model::DatabaseKind::{Postgres, PostgresRedis, Redis};
    for (kind, fenced_at) in [(Postgres, 1_801), (Redis, 1_551), (PostgresRedis, 1_551)] {
        let mut machine = holding_with(Setup { database: kind.capabilities(), ..setup("n1") });
        assert_eq!(machine.guarded_until, Some(at(2_001)));
        while matches!(machine.tenure(), LeaseState::Holding { .. }) {
            assert_eq!(guard(&machine.wakeup(machine.next_wakeup().unwrap())), None);
        }
        assert_eq!((machine.now, machine.goal()), (at(fenced_at), &Goal::Stopped(Manner::Kill)));
    }
}

#[test]
fn a_demoted_redis_releases_its_lease_with_its_final_offset_and_keeps_running() {
    let detached = Goal::Standby { upstream: None, may_init: false };
    type Event = fn(&mut Machine) -> Output;
    let cases: [(Event, Goal); 3] = [
        (|machine| machine.wakeup(at(1_600)), detached.clone()),
        // The guard demoted it just before a renewal arrived.
        (|machine| machine.wakeup(at(4)), detached),
        (|machine| machine.leave(at(4)), Goal::Stopped(Manner::Graceful)),
    ];
    for (cause, goal) in cases {
        let database = quorate_model::DatabaseKind::Redis.capabilities();
        let mut machine = holding_with(Setup { database, ..setup("n1") });
        drop(cause(&mut machine));
        let end = Some(Position { timeline: 2, lsn: quorate_model::Lsn(90) });
        let demoted = Resource { writable: false, demoted: end, ..writable(&machine) };
        let output = machine.observed(machine.now, demoted);
        assert!(output.effects.contains(&Effect::StandDown));
        assert_eq!((machine.record().released[0].final_position, machine.goal()), (end, &goal));
    }
}

pub(super) fn guard(output: &Output) -> Option<Timestamp> {
    output.effects.iter().find_map(|e| if let Effect::Guard(at) = e { Some(*at) } else { None })
}
fn renewals(output: &Output) -> usize {
    output.effects.iter().filter(|e| matches!(e, Effect::Send(_, PeerMessage::Renew(_)))).count()
}

/// A change of voters counts grants in two sets, which can move the end of the lease earlier. A
/// guard with the later deadline would let the database outlive the lease.
#[test]
fn two_voter_changes_in_a_row_lower_the_guards_deadline() {
    let mut machine = holding();
    drop(machine.wakeup(at(337)));
    let holder = |m: &mut Machine, of: &dyn Fn(&mut Holder)| match &mut m.lease_state {
        LeaseState::Holding { holder, .. } => of(holder),
        other => panic!("{other:?}"),
    };
    holder(&mut machine, &|h| {
        h.granted(&member("n2"), at(400));
        h.granted(&member("n3"), at(450));
    });
    assert_eq!(guard(&machine.wakeup(at(451))), Some(at(2_200)));
    let set = |version: u64, of: &[&str]| VoterSet {
        version,
        members: of.iter().map(|n| member(n)).collect(),
    };
    let change = |h: &mut Holder, to: VoterSet, now: Timestamp| {
        h.begin_change(to, now);
        h.take_force();
    };
    holder(&mut machine, &|h| h.begin_change(set(2, &["n1", "n2"]), at(452)));
    assert_eq!(guard(&machine.wakeup(at(452))), None, "the set before counts until then");
    holder(&mut machine, &|h| h.take_force());
    assert_eq!(guard(&machine.wakeup(at(456))), Some(at(2_137)), "its own grant counts last");
    holder(&mut machine, &|h| {
        h.granted(&member("n1"), at(460));
        h.granted(&member("n2"), at(460));
        change(h, set(3, &["n1", "n2", "n4"]), at(460));
        h.granted(&member("n4"), at(100));
    });
    assert_eq!(guard(&machine.wakeup(at(461))), Some(at(2_260)));
    holder(&mut machine, &|h| change(h, set(4, &["n1", "n4"]), at(461)));
    assert_eq!(guard(&machine.wakeup(at(462))), Some(at(1_900)), "n4 granted long ago");
    assert_eq!(guard(&machine.wakeup(at(463))), None, "once is enough");
}

#[test]
#[should_panic(expected = "its own grant counts last")]
fn a_guard_that_only_rises_is_found() {
    injected_bugs::with(Bug::GuardOnlyRises, two_voter_changes_in_a_row_lower_the_guards_deadline);
}

#[test]
fn an_unguarded_lease_is_not_renewed() {
    let mut machine = holding();
    drop(machine.guarded(at(335), Some(at(335))));
    assert!(renewals(&machine.wakeup(at(668))) > 0, "a guard may be started anew meanwhile");
    assert_eq!(renewals(&machine.wakeup(at(1_100))), 0);
    assert!(machine.complaint().contains("no guard has acknowledged"), "{}", machine.complaint());
    assert!(renewals(&machine.guarded(at(1_200), None)) > 0, "acknowledged: renewals continue");
}

/// A primary with a full disk cannot count its own vote, so the others must form the majority.
#[test]
fn a_voter_that_cannot_save_does_not_count_even_for_itself() {
    let mut machine = holding();
    let before = |m: &Machine| m.tenure().held(at(3)).unwrap().promised_by(at(2_100));
    drop(machine.saved(at(4), false));
    assert!(!machine.vote_facts(at(4)).votes);
    assert!(renewals(&machine.wakeup(at(400))) > 0, "it goes on asking");
    assert_eq!(before(&machine), Vec::<NodeId>::new());
    drop(machine.saved(at(401), true));
    assert!(machine.vote_facts(at(401)).votes);
    drop(machine.wakeup(at(800)));
    assert_eq!(before(&machine), [NodeId::new("n1")]);
}

#[test]
fn a_restart_without_a_guard_trusts_nothing() {
    let (mut machine, output) = Machine::start(
        at(0),
        setup("n1"),
        record("n1"),
        &Found { running_guarded: false, ..Found::default() },
    );
    drop(output);
    assert_eq!(machine.goal(), &Goal::Standby { upstream: None, may_init: false });
    assert!(matches!(machine.tenure(), LeaseState::None));
    // Once the server is not writable, the lease is released. The node resumes only after a delay.
    let cut = Resource {
        settled: machine.goal_id,
        has_data: true,
        position: Some(Position::default()),
        ..Resource::default()
    };
    let output = machine.observed(at(50), cut);
    assert!(released(&output).is_some());
    assert_eq!(machine.next_wakeup(), Some(at(10_050)));
}

/// An epoch that this node claimed before voting for another must be released, or it could never be
/// proved fenced. The injected bug keeps it forever.
#[test]
fn a_nodes_older_epoch_is_released_after_it_votes_for_another_node() {
    let give_back = || {
        let mut record = record("n2");
        let own = EpochSync {
            epoch: Epoch(3),
            holder: member("n2"),
            won: false,
            promoted: false,
            ..record.history[0].clone()
        };
        let other = EpochSync { epoch: Epoch(4), holder: member("n3"), ..own.clone() };
        record.history.extend([own, other]);
        (record.epoch, record.holder) = (Epoch(4), Some(member("n3")));
        let (mut machine, _) = Machine::start(at(0), setup("n2"), record, &Found::default());
        let cut = Resource {
            settled: machine.goal_id,
            has_data: true,
            position: Some(Position { timeline: 2, lsn: quorate_model::Lsn(9) }),
            ..Resource::default()
        };
        released(&machine.observed(at(5), cut)).map(|r| (r.epoch, r.promoted))
    };
    assert_eq!(give_back(), Some((Epoch(3), false)));
    let bug = quorate_model::injected_bugs::Bug::KeepsOldEpochs;
    assert_eq!(quorate_model::injected_bugs::with(bug, give_back), None, "the bug is found");
}

/// A reinstalled bootstrap node has a voter set that a primary made. A cluster exists, so it must
/// not bootstrap.
#[test]
fn a_readmitted_bootstrap_node_does_not_bootstrap() {
    let ready = |m: &Machine| Resource {
        settled: m.goal_id,
        has_data: true,
        position: Some(Position::default()),
        ..Resource::default()
    };
    let claims = |version: u64| {
        let members = ["n1", "n2", "n3"].map(member).into_iter().collect();
        let record = VoterRecord {
            voters: Some(VoterSet { version, members }),
            ..VoterRecord::new(member("n1"))
        };
        let (mut machine, output) = Machine::start(at(0), setup("n1"), record, &Found::default());
        drop(output);
        assert_eq!(machine.goal(), &Goal::Standby { upstream: None, may_init: false });
        let resource = ready(&machine);
        drop(machine.observed(at(1), resource));
        machine.attempt.is_some()
    };
    assert!(claims(1), "the first set: it bootstraps");
    assert!(!claims(8 << 16 | 2), "a set that the holder of epoch 8 made");
}

#[test]
fn a_standby_follows_the_recorded_primary_and_detaches_when_it_steps_down() {
    let (mut machine, output) = Machine::start(at(0), setup("n2"), record("n2"), &Found::default());
    drop(output);
    let settled = |m: &Machine| Resource {
        settled: m.goal_id,
        has_data: true,
        position: Some(Position { timeline: 2, lsn: quorate_model::Lsn(9) }),
        ..Resource::default()
    };
    let output = machine.observed(at(1), settled(&machine));
    drop(output);
    let renew = quorate_lease::Renew {
        voters_version: 1,
        next_version: None,
        epoch: Epoch(2),
        holder: member("n1"),
        round: 1,
        duration: Span::secs(2),
        sync: SyncSet::default().into(),
        promoted: Some(TimelineHistory { timeline: 2, left: vec![] }),
        ends: None,
        ended: false,
        system: None,
        process: 0,
        durability_warning: quorate_model::loss::DurabilityWarning::default(),
        trail: None,
    };
    let (output, reply) = machine.message(at(2), PeerMessage::Renew(renew), Ok(()));
    assert!(matches!(reply, PeerReply::Ack(_)), "{output:?}");
    assert!(
        matches!(machine.goal(), Goal::Standby { upstream: Some(u), .. } if u.node.as_str() == "n1")
    );
    let notice = ReleaseNotice {
        epoch: Epoch(2),
        holder: member("n1"),
        final_position: None,
        promoted: true,
        since: None,
        process: 0,
    };
    let (output, _) = machine.message(at(3), PeerMessage::Release(notice), Ok(()));
    assert!(output.persist.is_some());
    assert_eq!(machine.goal(), &Goal::Standby { upstream: None, may_init: false });
    // The end of the WAL is certain only once the standby has detached.
    assert_eq!(machine.local().cut, Cut::Not);
    let output = machine.observed(at(4), settled(&machine));
    drop(output);
    assert!(matches!(machine.local().cut, Cut::At(_)));
}

/// A switchover from n1 to n2.
pub(super) fn plan() -> Box<Plan> {
    Box::new(Plan::sample(Epoch(2), member("n1"), member("n2")))
}

/// The plane repeats a command until it sees the result, and a refusal can abort the plan.
#[test]
fn a_repeated_demotion_succeeds_after_the_plans_candidate_has_won() {
    let outcome = |winner| {
        let mut record = record("n1");
        record.epoch = Epoch(3);
        record.holder = Some(member(winner));
        record.history[0].epoch = Epoch(3);
        record.history[0].holder = member(winner);
        let (mut machine, _) = Machine::start(at(0), setup("n1"), record, &Found::default());
        machine
            .receive_instruction(
                at(1),
                Instruction::Demote { plan: plan(), approvals: vec![] },
                Ok(()),
            )
            .1
    };
    assert_eq!(outcome("n2"), Ok(()));
    assert!(outcome("n3").is_err());
    assert!(outcome("n1").is_err());
}

/// An agent that was killed during a switchover resumes as primary, even with the `manual`
/// strategy. After a crash under that strategy, an operator still decides.
#[test]
fn an_unfinished_switchover_is_undone_by_the_next_process() {
    let manual = || Setup { strategy: Strategy::Manual, ..setup("n1") };
    let killed_and_started = |saved: VoterRecord| {
        let (mut machine, _) = Machine::start(at(100), manual(), saved, &Found::default());
        let cut = Resource {
            settled: machine.goal_id,
            has_data: true,
            position: Some(Position { timeline: 2, lsn: quorate_model::Lsn(9) }),
            ..Resource::default()
        };
        assert!(released(&machine.observed(at(200), cut)).is_some());
        machine.next_wakeup()
    };
    let (output, outcome) = holding().receive_instruction(
        at(4),
        Instruction::Demote { plan: plan(), approvals: vec![] },
        Ok(()),
    );
    outcome.expect("it fits");
    let saved = output.persist.expect("on record before the database is stopped");
    assert_eq!(saved.handing, Some(Epoch(2)));
    assert_eq!(killed_and_started(saved.clone()), Some(at(10_200)));
    assert_eq!(killed_and_started(record("n1")), None, "a crash");
    // The database never stopped and the node keeps its lease, so the switchover is cancelled.
    let found = Found { running_guarded: true, ..Found::default() };
    let (mut machine, _) = Machine::start(at(100), manual(), saved, &found);
    let round = renewal(&machine.wakeup(at(101))).expect("it asks the voters").round;
    let output = machine.reply(at(102), &"n2".into(), PeerReply::Ack(ack(round)));
    assert_eq!(output.persist.expect("forgotten").handing, None);
}

/// Every command is accepted, or refused with a reason, in every state of the agent.
#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn every_command_is_answered_in_every_state() {
    let voters = record("n1").voters.unwrap();
    let change = VoterRequest {
        cluster: "c".into(),
        from_version: 1,
        remove: Some(member("n3")),
        add: None,
        reason: String::new(),
    };
    let left = VoterSet {
        version: voters.override_version(Epoch(1)),
        members: voters.members.iter().take(2).cloned().collect(),
    };
    let gone = OverrideRequest {
        cluster: "c".into(),
        left,
        remove: vec![member("n3")],
        accept_unknown_loss: false,
        reason: String::new(),
    };
    let history = HistoryDeclaration {
        cluster: "c".into(),
        member: member("n2"),
        system: 7,
        timeline: 2,
        over: None,
        reason: String::new(),
    };
    let orders = || {
        vec![
            Instruction::Arm { plan: plan(), approvals: vec![], late_transfer: None },
            Instruction::Demote { plan: plan(), approvals: vec![] },
            Instruction::Shift { plan: plan(), approvals: vec![] },
            Instruction::Disarm { plan: plan().digest() },
            Instruction::Pause { plan: plan(), approvals: vec![] },
            Instruction::Unpause { plan: plan().digest() },
            Instruction::PauseForPeer { plan: plan().digest() },
            Instruction::Prove,
            Instruction::Checkpoint,
            Instruction::Restart,
            Instruction::EndLease { epoch: Epoch(2) },
            Instruction::ResumeNow,
            Instruction::Voters { instruction: change.clone(), approvals: vec![] },
            Instruction::Override { instruction: gone.clone(), approvals: vec![] },
            Instruction::History { instruction: history.clone(), approvals: vec![] },
            Instruction::CommitAlone {
                instruction: CommitAloneRequest {
                    cluster: "c".into(),
                    epoch: Epoch(2),
                    stage: 0,
                    reason: String::new(),
                },
                approvals: vec![],
            },
        ]
    };
    for instruction in orders() {
        // This match fails to compile when a command is added. Add it to the list above too.
        match instruction {
            Instruction::Arm { .. }
            | Instruction::Demote { .. }
            | Instruction::Shift { .. }
            | Instruction::Disarm { .. }
            | Instruction::Pause { .. }
            | Instruction::Unpause { .. }
            | Instruction::PauseForPeer { .. }
            | Instruction::Prove
            | Instruction::Checkpoint
            | Instruction::Restart
            | Instruction::EndLease { .. }
            | Instruction::ResumeNow
            | Instruction::Voters { .. }
            | Instruction::Override { .. }
            | Instruction::CommitAlone { .. }
            | Instruction::History { .. } => {}
            // The runtime handles these.
            Instruction::Backup { .. }
            | Instruction::Drain { .. }
            | Instruction::Copy { .. }
            | Instruction::Restore { .. }
            | Instruction::BeginUpgrade { .. }
            | Instruction::Upgrade { .. }
            | Instruction::CancelRestore { .. } => {}
            Instruction::BeginMaintenance { .. }
            | Instruction::Maintain { .. }
            | Instruction::Divert { .. } => {}
        }
    }
    let start = |node: &str, record: VoterRecord, guarded| {
        Machine::start(
            at(0),
            setup(node),
            record,
            &Found { running_guarded: guarded, ..Found::default() },
        )
        .0
    };
    let armed = || {
        let mut machine = start("n2", record("n2"), false);
        drop(machine.observed(
            at(1),
            Resource {
                settled: machine.goal_id,
                has_data: true,
                position: Some(Position::default()),
                ..Resource::default()
            },
        ));
        drop(machine.receive_instruction(
            at(2),
            Instruction::Arm { plan: plan(), approvals: vec![], late_transfer: None },
            Ok(()),
        ));
        machine
    };
    let states: Vec<(&str, Machine)> = vec![
        ("a stranger", start("n2", VoterRecord::new(member("n2")), false)),
        ("cut, not settled", start("n2", record("n2"), false)),
        ("armed", armed()),
        ("claiming", {
            let mut machine = armed();
            drop(machine.wakeup(at(4_000)));
            machine
        }),
        ("sharing the traffic", {
            let of = [("n1".into(), 50), ("n2".into(), 50)].into_iter().collect();
            let declared = Shares { epoch: Epoch(0), plan: None, of };
            let setup = Setup { declared_shares: Some(declared), ..setup("n2") };
            Machine::start(at(0), setup, VoterRecord::new(member("n2")), &Found::default()).0
        }),
        ("resuming", start("n1", record("n1"), true)),
        ("holding", holding()),
        ("handing over", {
            let mut machine = holding();
            drop(machine.receive_instruction(
                at(4),
                Instruction::Demote { plan: plan(), approvals: vec![] },
                Ok(()),
            ));
            machine
        }),
        ("ending", {
            let mut machine = holding();
            drop(machine.wakeup(at(5_000)));
            machine
        }),
    ];
    for (name, machine) in states {
        for instruction in orders() {
            let mut machine = machine.clone();
            let now = Timestamp(machine.now.0 + 1_000_000);
            let text = format!("{instruction:?}");
            let (_output, outcome) = machine.receive_instruction(now, instruction.clone(), Ok(()));
            assert!(outcome.as_ref().err().is_none_or(|why| !why.is_empty()), "{name}: {text}");
            // Repeating a command does no harm.
            let (_output, again) =
                machine.receive_instruction(Timestamp(now.0 + 1_000_000), instruction, Ok(()));
            assert!(
                outcome.is_err() || again.is_ok(),
                "{name}: {text}: {outcome:?} then {again:?}"
            );
        }
    }
}

/// A host that was suspended with its clock believes that its lease is valid. The first message
/// from a newer winner must end it.
#[test]
fn a_primary_that_learns_of_a_newer_winner_stops_immediately() {
    let end = || {
        let mut machine = holding();
        let renew = Renew {
            voters_version: record("n1").voters.unwrap().version,
            next_version: None,
            epoch: Epoch(3),
            holder: member("n2"),
            round: 1,
            duration: Span::secs(2),
            sync: quorate_model::SyncStage::default(),
            promoted: None,
            ends: None,
            ended: false,
            system: None,
            process: 7,
            durability_warning: quorate_model::loss::DurabilityWarning::default(),
            trail: None,
        };
        let (_, reply) = machine.message(at(10), PeerMessage::Renew(renew), Ok(()));
        assert!(matches!(reply, PeerReply::Refused { .. }), "{reply:?}");
        matches!(machine.goal(), Goal::Stopped(Manner::Kill))
    };
    assert!(end());
    let bug = quorate_model::injected_bugs::Bug::HoldsOnOvertaken;
    assert!(!quorate_model::injected_bugs::with(bug, end), "the bug is found");
}

/// Another volume is mounted between the win and the promotion. The voters did not grant the epoch
/// for that data.
#[test]
fn data_that_changed_since_the_win_is_not_promoted() {
    let mut machine = holding();
    if let LeaseState::Holding { promoted, .. } = &mut machine.lease_state {
        *promoted = None;
    }
    let mark = quorate_model::DataMark { system: Some(1), ..machine.voter.record().data.clone() };
    let _ = machine.voter.note_data(mark);
    let data = quorate_model::DataFound { system: Some(2), ..Default::default() };
    let other = Resource { data, writable: false, history: None, ..writable(&machine) };
    drop(machine.observed(at(10), other));
    assert!(matches!(machine.goal(), Goal::Stopped(Manner::Kill)), "{:?}", machine.goal());
}

/// After a bulk load, replay may take minutes. Giving up would make the next start, and the next
/// candidate, replay it all again.
#[test]
fn a_promotion_is_not_abandoned_while_replay_makes_progress() {
    for gets_on in [true, false] {
        let mut machine = holding();
        if let LeaseState::Holding { promoted, .. } = &mut machine.lease_state {
            *promoted = None;
        }
        for second in 1..200_u64 {
            let now = at(second * 1_000);
            let left = if gets_on { 200 - second } else { 7 };
            let replays = Resource {
                settled: 0,
                writable: false,
                history: None,
                replays_first: Some(left << 20),
                ..writable(&machine)
            };
            let mut output = machine.observed(now, replays);
            // The other voters keep granting renewals.
            while let Some(round) = renewal(&output).map(|renew| renew.round) {
                output = machine.reply(now, &"n2".into(), PeerReply::Ack(ack(round)));
            }
        }
        assert_eq!(matches!(machine.tenure(), LeaseState::Holding { .. }), gets_on);
    }
}

/// An epoch bump leaves refusals of the previous epoch's renewals in flight. On a slow network each
/// would trigger another bump.
#[test]
fn a_late_renewal_reply_from_before_an_epoch_bump_does_not_cause_another() {
    let refused = |of: &str| PeerReply::Refused {
        by: member("n2"),
        why: Refusal::NewerEpoch { epoch: Epoch(2), of: Some(member(of)) },
    };
    let mut machine = holding();
    let _ = machine.reply(at(10), &"n2".into(), refused("n1"));
    assert!(machine.attempt.is_none(), "n2 voted for n1 there: {:?}", machine.complaint);
    // A bump is needed if the voter voted for another node in that epoch, or for this node in an
    // epoch that it never won, or does not say for whom.
    let unwon = PeerReply::Refused {
        by: member("n2"),
        why: Refusal::NewerEpoch { epoch: Epoch(3), of: Some(member("n1")) },
    };
    let unsaid = PeerReply::Refused {
        by: member("n2"),
        why: Refusal::NewerEpoch { epoch: Epoch(2), of: None },
    };
    for stranded in [refused("n3"), unwon, unsaid] {
        let mut machine = holding();
        let _ = machine.reply(at(11), &"n2".into(), stranded.clone());
        assert!(machine.attempt.is_some(), "{stranded:?}");
    }
}

#[test]
fn standbys_detach_while_the_stop_is_verified_and_keep_their_lease_grant() {
    let mut holder = holding();
    let output = holder.observed(at(10), Resource { ended: true, ..writable(&holder) });
    let message = renewal(&output).expect("reported immediately").clone();
    assert!(!holder.record().is_released(), "nothing is proved yet");
    let (mut standby, _) = Machine::start(at(0), setup("n2"), record("n2"), &Found::default());
    let follows = |m: &Machine| matches!(m.goal(), Goal::Standby { upstream: Some(_), .. });
    drop(standby.message(
        at(5),
        PeerMessage::Renew(Renew { ended: false, ..message.clone() }),
        Ok(()),
    ));
    assert!(follows(&standby));
    drop(standby.message(at(11), PeerMessage::Renew(message), Ok(())));
    assert!(!follows(&standby));
    assert!(standby.voter().lease_left(at(11)) >= Span::secs(2));
}

#[test]
fn the_lease_is_ended_only_for_a_frozen_volume_in_its_epoch_and_without_a_warning() {
    let is_killed = |epoch, probe: Result<(), String>, has_warning: bool| {
        let mut machine = holding();
        let durability_warning =
            has_warning.then(|| Suspicion { why: "a poll is late".into(), own_log: true });
        drop(machine.observed(at(4), Resource { durability_warning, ..writable(&machine) }));
        let (_, outcome) = machine.receive_instruction(
            at(5),
            Instruction::EndLease { epoch: Epoch(epoch) },
            probe,
        );
        assert_eq!(outcome.is_ok(), machine.goal() == &Goal::Stopped(Manner::Kill));
        outcome.is_ok()
    };
    assert!(is_killed(2, Ok(()), false));
    assert!(!is_killed(1, Ok(()), false));
    assert!(!is_killed(2, Err("it has thawed".into()), false));
    assert!(!is_killed(2, Ok(()), true));
}
