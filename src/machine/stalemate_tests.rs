//! Tests of how often a node claims: once if a late grant proves zero data loss, and not again on
//! evidence that was already refused.

use quorate_lease::{Answer, EpochSync, Grant, ReleaseNotice, Testimony};
use quorate_messages::PeerReply;
use quorate_model::Lsn;
use quorate_model::command::Instruction;
use quorate_model::plan::Plan;

use super::*;
use crate::tests::{at, member, record, setup};

fn position() -> Option<Position> {
    Some(Position { timeline: 2, lsn: Lsn(100) })
}

/// n2 granted epoch 3 to n3, which has been unreachable since.
fn of_n2(position: Option<Position>) -> Testimony {
    let mut history = record("n2").history;
    let sync = SyncSet { members: ["n1", "n2"].map(member).into_iter().collect(), k: 1 };
    history.push(EpochSync {
        epoch: Epoch(3),
        holder: member("n3"),
        sync: sync.into(),
        won: false,
        promoted: false,
        durability_warning: quorate_model::loss::DurabilityWarning::default(),
    });
    Testimony { position, history, ..Testimony::default() }
}

/// Runs the machine from `from` to `to` and returns the number of claims. Each voter in `reports`
/// answers only the given milliseconds after it first receives a claim.
fn play(machine: &mut Machine, from: u64, to: u64, reports: &[(&str, u64, Testimony)]) -> usize {
    let mut claimed = std::collections::BTreeMap::new();
    for ms in (from..to).step_by(25) {
        let resource = Resource {
            settled: machine.goal_id,
            has_data: true,
            position: position(),
            ..Resource::default()
        };
        let output = machine.observed(at(ms), resource);
        for effect in output.effects {
            let Effect::Send(peer, message) = effect else { continue };
            let Some((node, late, reported)) = reports.iter().find(|(n, ..)| *n == peer.as_str())
            else {
                continue;
            };
            let (voter, reported) = (member(node), reported.clone());
            let reply = match message {
                PeerMessage::Ask(ask) => PeerReply::Answer(Answer {
                    voter,
                    epoch: ask.epoch.min(Epoch(3)),
                    holder: None,
                    refusal: None,
                    reported,
                }),
                PeerMessage::Claim(claim) => {
                    if ms < *claimed.entry(claim.epoch).or_insert(ms) + late {
                        continue;
                    }
                    let (epoch, candidate) = (claim.epoch, claim.candidate);
                    PeerReply::Grant(Grant { voter, epoch, candidate, reported, writes: 0 })
                }
                _ => continue,
            };
            let _ = machine.reply(at(ms + 1), &peer, reply);
        }
    }
    claimed.len()
}

/// n1 stepped down and does not know where its WAL ends. n3 has a slow disk, and has the evidence
/// of zero data loss that n2 lacks.
#[test]
fn a_claim_with_unacceptable_data_loss_waits_for_outstanding_grants() {
    let claims = || {
        let (mut machine, _) = Machine::start(at(0), setup("n2"), record("n2"), &Found::default());
        let plan = Box::new(Plan::sample(Epoch(2), member("n1"), member("n2")));
        let _ = play(&mut machine, 0, 3_000, &[]);
        let (_, taken) = machine.receive_instruction(
            at(3_000),
            Instruction::Arm { plan, approvals: vec![], late_transfer: None },
            Ok(()),
        );
        taken.expect("it fits");
        let given_back = ReleaseNotice {
            epoch: Epoch(2),
            holder: member("n1"),
            final_position: None,
            promoted: true,
            since: None,
            process: 0,
        };
        let of_n1 = Testimony { released: vec![given_back], ..Testimony::default() };
        let of_n3 = Testimony { position: position(), ..Testimony::default() };
        let reports = [("n1", 0, of_n1), ("n3", 600, of_n3)];
        let claims = play(&mut machine, 3_001, 5_000, &reports);
        (claims, machine.record().is_won())
    };
    assert_eq!(claims(), (1, true));
    let bug = quorate_model::injected_bugs::Bug::SettlesEarly;
    assert_ne!(quorate_model::injected_bugs::with(bug, claims), (1, true), "the bug is found");
}

/// n3's database was just promoted manually to timeline 4, and no hello has reported that yet.
#[test]
fn a_timeline_number_that_a_voter_reports_as_taken_is_not_used() {
    let (mut machine, _) = Machine::start(at(0), setup("n2"), record("n2"), &Found::default());
    let plan = Box::new(Plan::sample(Epoch(2), member("n1"), member("n2")));
    let _ = play(&mut machine, 0, 3_000, &[]);
    let (_, armed) = machine.receive_instruction(
        at(3_000),
        Instruction::Arm { plan, approvals: vec![], late_transfer: None },
        Ok(()),
    );
    armed.expect("it fits");
    let of_n3 = Testimony { position: position(), taken: Epoch(4), ..Testimony::default() };
    assert_eq!(play(&mut machine, 3_001, 5_000, &[("n3", 0, of_n3)]), 2);
    assert!(machine.record().is_won());
    assert_eq!(machine.record().epoch, Epoch(5));
}

#[test]
fn repeated_refusals_stop_claims_until_a_voter_has_new_evidence() {
    let (mut machine, _) = Machine::start(at(0), setup("n1"), record("n1"), &Found::default());
    let claims = play(&mut machine, 0, 120_000, &[("n2", 0, of_n2(None))]);
    assert_eq!(claims, 3, "{}", machine.activity());
    assert!(
        machine.activity().contains("no proof that n3 (epoch 3) is fenced"),
        "{}",
        machine.activity()
    );
    assert!(machine.activity().contains("when an operator decides"), "{}", machine.activity());
    // n2's database is up, and its WAL proves that nothing was acknowledged elsewhere.
    let claims = play(&mut machine, 120_000, 150_000, &[("n2", 0, of_n2(position()))]);
    assert_eq!(claims, 1);
    assert!(machine.tenure().held(at(150_000)).is_some() || machine.record().is_won());
}

/// Whether n1 resumes after a crash. The voters have a warning with this flag, and n2's WAL ends here.
fn resumes_after_warning(late_in_boot: Option<&str>, end_of_n2: u64) -> bool {
    let mut own = record("n1");
    let warning = quorate_model::loss::DurabilityWarning {
        number: 1,
        why: Some("its settings are unknown".into()),
        own_log: true,
        ..Default::default()
    };
    own.history[0].durability_warning = warning;
    // n2 runs an earlier release, which drops the flag.
    let history = own.history.clone();
    own.history[0].durability_warning.late_in_boot = late_in_boot.map(Into::into);
    let position = Some(Position { timeline: 2, lsn: Lsn(end_of_n2) });
    let of_n2 = Testimony { position, history, ..Testimony::default() };
    let (mut machine, _) = Machine::start(at(0), setup("n1"), own, &Found::default());
    machine.note_boot("this".into());
    play(&mut machine, 0, 13_000, &[("n2", 0, of_n2)]);
    machine.record().last_won().is_some_and(|won| won.epoch > Epoch(2))
}

#[test]
fn a_crashed_primary_resumes_if_a_late_poll_in_this_boot_is_its_only_warning() {
    assert!(resumes_after_warning(Some("this"), 100));
    assert!(!resumes_after_warning(None, 100), "a lockout or an unsafe setting");
    assert!(!resumes_after_warning(Some("earlier"), 100), "the host has rebooted");
    assert!(!resumes_after_warning(Some("this"), 108), "n2 has more WAL");
    assert!(resumes_after_warning(Some("this"), 8_192), "n2 has a part of the next record");
}

#[test]
fn the_voters_learn_when_a_late_poll_stops_being_the_only_warning() {
    let mut machine = crate::tests::holding();
    machine.note_boot("this".into());
    let durability_warning =
        Some(quorate_model::loss::Suspicion { why: "unknown".into(), own_log: true });
    for (ms, is_late, saved) in [(10, true, Some("this")), (20, false, None)] {
        machine.note_late_poll(is_late);
        let resource = Resource {
            durability_warning: durability_warning.clone(),
            ..crate::tests::writable(&machine)
        };
        drop(machine.observed(at(ms), resource));
        drop(machine.wakeup(at(ms + 1)));
        assert_eq!(machine.record().history[0].durability_warning.late_in_boot.as_deref(), saved);
    }
}
