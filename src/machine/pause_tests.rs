//! Tests of a lease that lapses while the server may be paused.

use quorate_lease::{Answer, EpochSync, Grant, Refusal, Renew, Testimony};
use quorate_messages::PeerReply;
use quorate_model::command::Instruction;
use quorate_model::observation::ResourceState;

use super::tests::{ack, at, guard, holding_with, member, plan, record, renewal, setup, writable};
use super::*;

fn pausing() -> Setup {
    Setup { max_pause: Span::secs(10), ..setup("n1") }
}

/// Runs the timers until `ms` without any reply, and returns the last renewal.
fn run_alone(machine: &mut Machine, ms: u64) -> Renew {
    let mut last = None;
    while let Some(next) = machine.next_wakeup().filter(|next| *next <= at(ms)) {
        let output = machine.wakeup(next.max(machine.now));
        assert_eq!(guard(&output), None, "no voter has answered");
        last = renewal(&output).cloned().or(last);
    }
    last.expect("it renews")
}

/// A primary whose lease lapsed at 1.8 s, at 5 s.
fn paused() -> (Machine, Renew) {
    let mut machine = holding_with(pausing());
    let renew = run_alone(&mut machine, 5_000);
    assert!(machine.is_paused() && machine.holding_facts(at(5_000)).is_none());
    (machine, renew)
}

fn acknowledge(machine: &mut Machine, ms: u64, renew: &Renew) -> Output {
    let ack = quorate_lease::Ack { epoch: renew.epoch, ..ack(renew.round) };
    machine.reply(at(ms), &"n2".into(), PeerReply::Ack(ack))
}

fn is_killed(machine: &Machine) -> bool {
    *machine.goal() == Goal::Stopped(Manner::Kill)
}

#[test]
fn a_paused_server_is_no_hang_and_is_killed_at_the_limit() {
    let (mut machine, _) = paused();
    assert_eq!(machine.reported_state(&ResourceState::Hung), ResourceState::Primary);
    run_alone(&mut machine, 11_800);
    assert!(!is_killed(&machine));
    drop(machine.wakeup(at(11_801)));
    assert!(is_killed(&machine));
}

#[test]
fn the_server_continues_only_once_a_majority_has_the_warning() {
    let (mut machine, first) = paused();
    assert_eq!(first.durability_warning.why, None, "a minority must not get it");
    let output = acknowledge(&mut machine, 5_001, &first);
    let warned = renewal(&output).unwrap().clone();
    assert!(guard(&output).is_none() && warned.durability_warning.why.is_some());
    assert_eq!(guard(&acknowledge(&mut machine, 5_002, &first)), None, "that round had no warning");
    assert_eq!(guard(&acknowledge(&mut machine, 5_003, &warned)), Some(at(6_801)));
    assert!(!machine.is_paused() && !is_killed(&machine));

    let mut warns_after = |polled: u64, written: u64, confirmed: u64| {
        let written = Some((Position { timeline: 2, lsn: Lsn(written) }, at(polled)));
        let found = Resource { written, confirmed: Some(Lsn(confirmed)), ..writable(&machine) };
        drop(machine.observed(at(5_100), found));
        machine.holding_facts(at(5_100)).unwrap().durability_warning.why.is_some()
    };
    assert!(warns_after(1_700, 10, 10), "a poll from before the pause");
    assert!(warns_after(5_010, 30, 10));
    assert!(!warns_after(5_050, 40, 30));
}

/// The guard has paused the server meanwhile, whatever the late grant says.
#[test]
fn a_grant_that_a_stalled_agent_reads_after_the_deadline_ends_a_pause() {
    let mut machine = holding_with(pausing());
    let renew = run_alone(&mut machine, 1_700);
    let output = acknowledge(&mut machine, 1_900, &renew);
    assert!(guard(&output).is_none() && machine.is_paused());
}

#[test]
fn a_restarted_agent_continues_the_pause() {
    let found = Found { running_guarded: true, deadline: Some(at(0)), ..Found::default() };
    let start = || Machine::start(at(6_000), pausing(), record("n1"), &found).0;
    let mut machine = start();
    run_alone(&mut machine, 9_999);
    assert!(!is_killed(&machine));
    drop(machine.wakeup(at(10_000)));
    assert!(is_killed(&machine));

    let mut machine = start();
    let first = run_alone(&mut machine, 6_000);
    assert_eq!(guard(&acknowledge(&mut machine, 6_001, &first)), None);
    let warned = run_alone(&mut machine, 6_001);
    assert!(warned.durability_warning.why.is_some());
    assert!(guard(&acknowledge(&mut machine, 6_002, &warned)).is_some());
}

#[test]
fn a_server_that_hangs_is_killed_without_a_pause() {
    let mut machine = holding_with(pausing());
    while !is_killed(&machine) {
        assert!(!machine.is_paused());
        let now = machine.next_wakeup().unwrap();
        if let Some(renew) = renewal(&machine.wakeup(now)) {
            drop(machine.reply(now, &"n2".into(), PeerReply::Ack(ack(renew.round))));
        }
    }
    assert!(machine.now < at(4_000));
}

/// n2 has voted for n3 in epoch 3, and does not know whether that won. `wrote` is what n3's release says, if there is one.
fn bumps_over_epoch_three(wrote: Option<bool>) -> Machine {
    let (mut machine, _) = paused();
    let n2 = NodeId::from("n2");
    let why = Refusal::NewerEpoch { epoch: Epoch(3), of: Some(member("n3")) };
    drop(machine.reply(at(5_001), &n2, PeerReply::Refused { by: member("n2"), why }));
    let own = record("n2").history.remove(0);
    let sync = SyncSet { members: ["n1", "n2"].map(member).into_iter().collect(), k: 1 }.into();
    let (epoch, holder) = (Epoch(3), member("n3"));
    let claimed = EpochSync {
        epoch,
        holder: holder.clone(),
        sync,
        won: false,
        promoted: false,
        ..own.clone()
    };
    let release = |promoted| ReleaseNotice {
        epoch,
        holder: holder.clone(),
        final_position: None,
        promoted,
        since: (!promoted).then_some(Epoch(2)),
        process: 0,
    };
    let reported = Testimony {
        history: vec![own, claimed],
        released: Vec::from_iter(wrote.map(release)),
        ..Testimony::default()
    };
    let voter = member("n2");
    let answer = Answer {
        voter: voter.clone(),
        epoch,
        holder: Some(holder),
        refusal: None,
        reported: reported.clone(),
    };
    drop(machine.reply(at(5_002), &n2, PeerReply::Answer(answer)));
    let grant = Grant { voter, epoch: Epoch(4), candidate: member("n1"), reported, writes: 0 };
    let output = machine.reply(at(5_003), &n2, PeerReply::Grant(grant));
    assert_eq!(guard(&output), None);
    drop(machine.wakeup(at(5_500)));
    machine
}

#[test]
fn a_paused_primary_bumps_its_epoch_only_past_a_claim_that_wrote_nothing() {
    assert!(is_killed(&bumps_over_epoch_three(Some(true))));
    let mut undecided = bumps_over_epoch_three(None);
    assert_eq!(run_alone(&mut undecided, 11_801).epoch, Epoch(2));
    assert!(is_killed(&undecided));
    let mut machine = bumps_over_epoch_three(Some(false));
    let renew = run_alone(&mut machine, 5_800);
    assert!(renew.epoch == Epoch(4) && renew.durability_warning.why.is_some());
    assert!(guard(&acknowledge(&mut machine, 5_801, &renew)).is_some());
}

#[test]
fn a_candidate_that_was_cut_off_waits_one_lease_for_the_primary() {
    for (last_reply, claims_at) in [(8_000, 9_001), (1_000, 11_001)] {
        let setup = Setup { max_pause: Span::secs(10), ..setup("n2") };
        let (mut machine, _) = Machine::start(at(0), setup, record("n2"), &Found::default());
        drop(machine.observed(at(1), Resource { has_data: true, ..Resource::default() }));
        let n3 = NodeId::from("n3");
        drop(machine.reply(at(last_reply), &n3, PeerReply::Noted));
        // The first reply ever is no end of a partition.
        assert!(!machine.awaits_primary(at(last_reply)));
        let arm = Instruction::Arm { plan: plan(), approvals: vec![], late_transfer: None };
        machine.receive_instruction(at(9_000), arm, Ok(())).1.unwrap();
        let answer = Answer {
            voter: member("n3"),
            epoch: Epoch(2),
            holder: Some(member("n1")),
            refusal: None,
            reported: Testimony::default(),
        };
        let claimed = (9_001..12_000).step_by(10).find(|ms| {
            drop(machine.reply(at(*ms), &n3, PeerReply::Answer(answer.clone())));
            machine.record().claimed.is_some()
        });
        assert_eq!(claimed, Some(claims_at));
    }
}
