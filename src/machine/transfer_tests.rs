//! Tests of a switchover that moves unlogged tables, on the candidate and on the former primary.

use quorate_lease::ReleaseNotice;
use quorate_messages::PeerMessage;
use quorate_model::command::Instruction;
use quorate_model::observation::ArmedStage;
use quorate_model::plan::Plan;
use quorate_model::unlogged::Transfer;
use quorate_model::{Digest, Epoch, Span};

use crate::tests::{at, holding, member, record, setup, stopped};
use crate::{Effect, Found, Machine, Output, Resource, Restore, Transferred};

fn plan(is_required: bool) -> Plan {
    let (estimate, limit) = (Span::secs(1), Span::secs(13));
    let transfer =
        Transfer { tables: "carts".into(), bytes: 1 << 30, estimate, limit, is_required };
    Plan { unlogged: Some(transfer), ..Plan::sample(Epoch(2), member("n1"), member("n2")) }
}

fn command(machine: &mut Machine, ms: u64, instruction: Instruction) {
    machine.receive_instruction(at(ms), instruction, Ok(())).1.unwrap();
}

fn armed(plan: &Plan) -> Machine {
    let (mut machine, _) = Machine::start(at(0), setup("n2"), record("n2"), &Found::default());
    drop(machine.observed(at(1), Resource { has_data: true, ..Resource::default() }));
    command(
        &mut machine,
        2,
        Instruction::Arm { plan: plan.clone().into(), approvals: vec![], late_transfer: None },
    );
    machine
}

/// n2, 10 ms after it was armed and n1 has released its lease.
fn transferring(plan: &Plan) -> Machine {
    let mut machine = armed(plan);
    assert_eq!((machine.transfer(), machine.restore()), (None, Restore::Expected));
    let release = ReleaseNotice {
        epoch: Epoch(2),
        holder: member("n1"),
        final_position: None,
        promoted: true,
        since: None,
        process: 0,
    };
    let (output, _) = machine.message(at(10), PeerMessage::Release(release), Ok(()));
    assert!(!claims(&output) && machine.transfer().is_some());
    machine
}

fn claims(output: &Output) -> bool {
    output.effects.iter().any(|effect| matches!(effect, Effect::Send(_, PeerMessage::Claim(_))))
}

#[test]
fn the_candidate_claims_only_once_it_has_the_files() {
    let plan = plan(true);
    for (result, restore) in
        [(Transferred::Files, Restore::Required), (Transferred::Nothing, Restore::Expected)]
    {
        let mut machine = transferring(&plan);
        assert_eq!(machine.next_wakeup(), Some(at(13_010)));
        assert!(!claims(&machine.transferred(at(500), &Digest::new("other"), Ok(result))));
        assert!(claims(&machine.transferred(at(900), &plan.digest(), Ok(result))));
        assert_eq!((machine.transfer(), machine.restore()), (None, restore));
    }
}

#[test]
fn a_failed_or_late_transfer_ends_the_plan_only_if_it_is_required() {
    for (is_required, is_late) in [(true, true), (true, false), (false, true), (false, false)] {
        let plan = plan(is_required);
        let mut machine = transferring(&plan);
        let output = match is_late {
            true => machine.wakeup(at(13_010)),
            false => machine.transferred(at(900), &plan.digest(), Err("the disk is full".into())),
        };
        let stage = if is_required { ArmedStage::Abandoned } else { ArmedStage::Claiming };
        assert_eq!((claims(&output), machine.armed().unwrap().stage), (!is_required, stage));
        assert_eq!(machine.record().claimed.is_some(), !is_required);
    }
}

#[test]
fn without_a_release_the_candidate_claims_only_if_the_transfer_is_optional() {
    for is_required in [true, false] {
        let mut machine = armed(&plan(is_required));
        let (mut voter, _) = Machine::start(at(0), setup("n3"), record("n3"), &Found::default());
        let ask = machine.wakeup(at(5_000)).effects.into_iter().find_map(|effect| match effect {
            Effect::Send(_, ask @ PeerMessage::Ask(_)) => Some(ask),
            _ => None,
        });
        let (_, answer) = voter.message(at(5_000), ask.unwrap(), Ok(()));
        let output = machine.reply(at(5_001), &"n3".into(), answer);
        let stage = if is_required { ArmedStage::Abandoned } else { ArmedStage::Claiming };
        assert_eq!((claims(&output), machine.armed().unwrap().stage), (!is_required, stage));
    }
}

#[test]
fn the_former_primary_waits_while_it_sends_and_resumes_once_the_plan_is_given_up() {
    let plan = plan(true);
    for is_given_up_early in [false, true] {
        let mut machine = holding();
        command(
            &mut machine,
            10,
            Instruction::Demote { plan: plan.clone().into(), approvals: vec![] },
        );
        if is_given_up_early {
            command(&mut machine, 15, Instruction::Disarm { plan: plan.digest() });
        }
        drop(machine.observed(at(20), stopped(&machine)));
        assert_eq!(machine.attempt.is_some(), is_given_up_early);
        if !is_given_up_early {
            machine.note_sending(at(9_000));
            drop(machine.wakeup(at(12_000)));
            assert!(machine.attempt.is_none(), "reclaim_after counts from the last bytes");
            command(&mut machine, 12_001, Instruction::Disarm { plan: plan.digest() });
            assert!(machine.attempt.is_some());
        }
    }
}
