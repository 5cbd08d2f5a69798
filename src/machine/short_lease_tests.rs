//! Tests of the short lease: when the primary asks for one, and when a voter acts on its end.

use quorate_lease::{Ack, ClaimRequest, Refusal, Renew};
use quorate_messages::PeerReply;
use quorate_model::DatabaseKind;

use super::tests::{ack, at, holding_with, member, record, renewal, setup, writable};
use super::*;

fn by_default(node: &str) -> Setup {
    let terms = Terms::for_duration(Span::secs(5));
    Setup { terms, shortens_lease: true, max_pause: Span::secs(10), ..setup(node) }
}

fn meet(machine: &mut Machine, node: &str, protocol: u32) {
    let (mut peer, _) = Machine::start(at(0), by_default(node), record(node), &Found::default());
    let (_, PeerReply::Hello(mut hello)) = peer.message(at(4), PeerMessage::Hello, Ok(())) else {
        panic!("no hello");
    };
    hello.protocol = protocol;
    drop(machine.reply(at(4), &node.into(), PeerReply::Hello(hello)));
}

fn primary(setup: Setup) -> Machine {
    let mut machine = holding_with(setup);
    meet(&mut machine, "n2", PROTOCOL);
    meet(&mut machine, "n3", PROTOCOL);
    machine.note_plane_protocol(PROTOCOL);
    machine
}

fn next_renewal(machine: &mut Machine) -> Renew {
    loop {
        let output = machine.wakeup(machine.next_wakeup().unwrap().max(machine.now));
        if let Some(renew) = renewal(&output) {
            return renew.clone();
        }
    }
}

fn grant(machine: &mut Machine, renew: &Renew, after_ms: u64) {
    let ack = Ack { duration: renew.duration, ..ack(renew.round) };
    let now = machine.now + Span::millis(after_ms);
    drop(machine.reply(now, &"n2".into(), PeerReply::Ack(ack)));
    drop(machine.observed(now, Resource { write_ok: Some(now), ..writable(machine) }));
}

fn lease_ms(setup: Setup, change: impl FnOnce(&mut Machine)) -> u64 {
    let mut machine = primary(setup);
    change(&mut machine);
    next_renewal(&mut machine).duration.as_millis()
}

#[test]
fn the_lease_is_short_only_while_a_failover_loses_nothing_or_the_loss_is_accepted() {
    assert_eq!(lease_ms(by_default("n1"), |_| ()), 1_500);
    let accepted = Stakes { has_uncopied_data: false, may_lose_commits: true, may_lose_keys: true };
    let uncopied = Stakes { has_uncopied_data: true, ..accepted };
    assert_eq!(lease_ms(by_default("n1"), |it| it.note_stakes(uncopied)), 5_000);
    for (is_accepted, expected) in [(false, 5_000), (true, 3_200)] {
        // The other database's opt-in does not count.
        for kind in [DatabaseKind::Redis, DatabaseKind::PostgresRedis] {
            let setup = Setup { database: kind.capabilities(), ..by_default("n1") };
            let stakes = Stakes { may_lose_keys: is_accepted, ..accepted };
            assert_eq!(lease_ms(setup, |it| it.note_stakes(stakes)), expected, "{kind:?}");
        }
        let stakes = Stakes { may_lose_commits: is_accepted, ..accepted };
        let warning = Some(Suspicion { why: "synchronous_commit is off".into(), own_log: false });
        for (durability_warning, excluded) in [(warning, vec![]), (None, vec!["role etl".into()])] {
            let mut machine = primary(by_default("n1"));
            machine.note_stakes(stakes);
            let found = Resource { durability_warning, excluded, ..writable(&machine) };
            let output = machine.observed(at(5), found);
            assert_eq!(renewal(&output).unwrap().duration.as_millis(), expected);
        }
    }
}

#[test]
fn the_full_lease_stays_where_a_short_one_is_unwanted_or_not_understood() {
    for setup in [
        Setup { shortens_lease: false, ..by_default("n1") },
        Setup { max_pause: Span::secs(4), ..by_default("n1") },
        Setup { strategy: Strategy::Manual, ..by_default("n1") },
    ] {
        assert_eq!(lease_ms(setup, |_| ()), 5_000);
    }
    assert_eq!(lease_ms(by_default("n1"), |it| meet(it, "n3", 6)), 5_000);
    assert_eq!(lease_ms(by_default("n1"), |it| it.note_plane_protocol(0)), 5_000);
}

#[test]
fn a_long_round_trip_lengthens_the_lease() {
    let mut machine = primary(by_default("n1"));
    for _ in 0..60 {
        let renew = next_renewal(&mut machine);
        grant(&mut machine, &renew, 210);
    }
    assert_eq!(next_renewal(&mut machine).duration.as_millis(), 2_300);
}

#[test]
fn an_agent_gets_the_full_lease_before_it_exits() {
    let mut machine = primary(by_default("n1"));
    let renew = next_renewal(&mut machine);
    grant(&mut machine, &renew, 1);
    let output = machine.prepare_exit(machine.now + Span::millis(10));
    assert!(!machine.is_prepared_to_exit());
    grant(&mut machine, renewal(&output).unwrap(), 1);
    assert!(machine.is_prepared_to_exit());
    assert_eq!(machine.holding_facts(machine.now).unwrap().left.as_millis(), 4_999);
}

#[test]
fn an_agent_that_shuts_down_claims_no_epoch_that_it_could_not_release() {
    for leaves in [false, true] {
        let mut machine = primary(by_default("n1"));
        if leaves {
            drop(machine.leave(at(10)));
        }
        drop(machine.observed(at(20), super::tests::stopped(&machine)));
        let resume = quorate_model::command::Instruction::ResumeNow;
        machine.receive_instruction(at(2_020), resume, Ok(())).1.unwrap();
        assert_eq!(machine.attempt.is_none(), leaves);
    }
}

/// n2 has granted a short lease at 10 s. Returns how long after that it first supports n3. `probe` says, for the
/// number of a probe, whether n1's host answers it and whether n3 replies meanwhile.
fn supports_a_candidate_after(probe: impl Fn(u32) -> (bool, bool)) -> u64 {
    let renew = next_renewal(&mut primary(by_default("n1")));
    let (mut voter, _) = Machine::start(at(0), by_default("n2"), record("n2"), &Found::default());
    drop(voter.message(at(10_000), PeerMessage::Renew(renew), Ok(())));
    let voters = record("n2").voters.unwrap();
    let claim = ClaimRequest { candidate: member("n3"), ..voter.request(&voters, Epoch(2)) };
    let (mut running, mut count) = (None, 0);
    for ms in (10_025..20_000).step_by(25) {
        let mut effects = vec![];
        if let Some((_, probed)) = running.take_if(|(ends, _)| *ends <= at(ms)) {
            effects = voter.host_probed(at(ms), &probed).effects;
        }
        effects.extend(voter.wakeup(at(ms)).effects);
        for effect in effects {
            let Effect::ProbeHost { node, began, timeout } = effect else { continue };
            let (answers, n3_replies) = probe(count);
            count += 1;
            running = Some((began + timeout, HostProbed { node, began, is_unanswered: !answers }));
            if n3_replies {
                drop(voter.reply(at(ms), &"n3".into(), PeerReply::Noted));
            }
        }
        let (_, asked) = voter.message(at(ms), PeerMessage::Ask(claim.clone()), Ok(()));
        let (_, claimed) = voter.message(at(ms), PeerMessage::Claim(claim.clone()), Ok(()));
        let PeerReply::Answer(answer) = asked else { panic!("{asked:?}") };
        let refuses = matches!(claimed, PeerReply::Refused { why: Refusal::Promised { .. }, .. });
        assert_eq!(answer.refusal.is_some(), refuses);
        if !refuses {
            return ms - 10_000;
        }
    }
    panic!("it never does");
}

#[test]
fn a_voter_acts_on_the_end_of_a_short_lease_only_if_the_host_is_silent() {
    assert_eq!(supports_a_candidate_after(|_| (false, true)), 1_775, "a lost host");
    assert_eq!(supports_a_candidate_after(|_| (true, true)), 5_275, "a slow host");
    assert_eq!(supports_a_candidate_after(|n| (n % 2 == 0, true)), 5_275, "lost packets");
    assert_eq!(supports_a_candidate_after(|n| (false, n > 0)), 5_275, "it was cut off itself");
}
