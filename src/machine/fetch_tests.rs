//! Tests of a winner that fetches missing WAL while renewing its lease.

use quorate_lease::claim::{Claim, Win};
use quorate_lease::{Ack, ClaimRequest, Grant, Renew, Testimony, VoterRecord};
use quorate_messages::{PeerMessage, PeerReply};
use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::{Epoch, Lsn, Position, Span, SyncSet, Timestamp};

use crate::attempt::Attempt;
use crate::tests::{at, member, record, setup};
use crate::{Effect, Found, Goal, LeaseState, Machine, Output, Reason, Resource};

fn place(lsn: u64) -> Position {
    Position { timeline: 2, lsn: Lsn(lsn) }
}

fn standby_at(machine: &Machine, lsn: u64) -> Resource {
    Resource {
        settled: machine.goal_id,
        has_data: true,
        position: Some(place(lsn)),
        ..Resource::default()
    }
}

/// n2 has won epoch 3 with n3's grant, and n3 has WAL that n2 lacks.
fn fetching() -> (Machine, Output) {
    let record = VoterRecord { claimed: Some(Epoch(3)), ..record("n2") };
    let voters = record.voters.clone().unwrap();
    let (mut machine, _) = Machine::start(at(0), setup("n2"), record, &Found::default());
    machine.resource = standby_at(&machine, 10);
    machine.attempt = Some(Attempt::new(at(5_000), Reason::Found, Epoch(0)));
    let request = ClaimRequest {
        system: None,
        durability_warning: Default::default(),
        voters: voters.clone(),
        epoch: Epoch(3),
        candidate: member("n2"),
        duration: Span::secs(2),
        sync: SyncSet::default().into(),
        plan: None,
        approvals: vec![],
        released: vec![],
        process: 0,
    };
    let mut claim = Claim::new(request, voters, at(5_000), true);
    for voter in ["n2", "n3"] {
        claim.grant(Grant {
            voter: member(voter),
            epoch: Epoch(3),
            candidate: member("n2"),
            reported: Testimony {
                not_writable: true,
                position: Some(place(if voter == "n3" { 1_000 } else { 10 })),
                ..Testimony::default()
            },
            writes: 0,
        });
    }
    let win = Win {
        not_fenced: vec![],
        fence: FenceRung::SyncFenced,
        last_fence: FenceRung::SyncFenced,
        loose: vec![],
        fetch: Some(("n3".into(), place(1_000))),
        loss: LossAssessment::None { proof: String::new(), by: vec![], excluded: vec![] },
    };
    let mut output = Output::default();
    machine.won(at(5_010), Box::new(claim), win, &mut output);
    (machine, output)
}

fn round_of(output: &Output) -> Option<u64> {
    output.effects.iter().find_map(|e| match e {
        Effect::Send(_, PeerMessage::Renew(renew)) => {
            assert_eq!(renew.promoted, None, "nothing is promoted yet");
            Some(renew.round)
        }
        _ => None,
    })
}

fn ack(round: u64, serves: Option<bool>) -> Ack {
    Ack {
        voter: member("n3"),
        holder: member("n2"),
        epoch: Epoch(3),
        round,
        duration: Span::secs(2),
        writes: 0,
        serves,
    }
}

/// n3 grants renewals every 300 ms until `end`. If `grows`, 10 more bytes arrive every second.
fn granted_until(machine: &mut Machine, first: Output, end: u64, grows: bool) {
    let mut asked = round_of(&first);
    for ms in (5_020..end).step_by(10) {
        let now: Timestamp = at(ms);
        if let Some(round) = asked.take() {
            drop(machine.reply(now, &"n3".into(), PeerReply::Ack(ack(round, Some(true)))));
        }
        let lsn = if grows { 10 + (ms - 5_000) / 100 } else { 10 };
        let seen = standby_at(machine, lsn);
        asked = round_of(&machine.observed(now, seen));
    }
}

/// A fetch must not fail only because it takes longer than a lease.
#[test]
fn a_fetch_may_outlast_the_lease_and_its_timeout_while_it_makes_progress() {
    let (mut machine, first) = fetching();
    assert!(round_of(&first).is_some(), "{first:?}");
    granted_until(&mut machine, first, 25_000, true);
    assert!(machine.attempt.is_some(), "{}", machine.complaint());
    let output = machine.observed(at(25_000), standby_at(&machine, 1_000));
    let last = round_of(&output).expect("the source is asked once more");
    assert!(!matches!(machine.goal(), Goal::Primary { .. }), "its reply is out of date");
    drop(machine.reply(at(25_001), &"n3".into(), PeerReply::Ack(ack(last, Some(true)))));
    assert!(
        matches!(machine.goal(), Goal::Primary { epoch: Epoch(3), .. }),
        "{:?}",
        machine.goal()
    );
    assert!(machine.tenure().held(at(25_001)).is_some());
}

/// A grant gives only a timeline and an LSN. A manually run copy that matches both may replace the
/// source before the fetch. Its WAL was never acknowledged, so it must not prove zero data loss.
#[test]
fn nothing_is_fetched_until_the_source_verifies_the_wal_it_voted_with() {
    let (mut machine, first) = fetching();
    let receives = |m: &Machine| matches!(m.goal(), Goal::Standby { upstream: Some(_), .. });
    let mut round = round_of(&first);
    for ms in (5_020..9_000).step_by(10) {
        if let Some(round) = round.take() {
            drop(machine.reply(at(ms), &"n3".into(), PeerReply::Ack(ack(round, Some(false)))));
        }
        assert!(!receives(&machine), "at {ms}");
        let seen = standby_at(&machine, 10);
        round = round_of(&machine.observed(at(ms), seen));
    }
    let round = round.or_else(|| round_of(&machine.wakeup(at(9_300)))).unwrap();
    drop(machine.reply(at(9_301), &"n3".into(), PeerReply::Ack(ack(round, Some(true)))));
    assert!(receives(&machine), "{:?}", machine.goal());
    // The source's data is replaced during the fetch.
    let round = round_of(&machine.wakeup(at(9_800))).unwrap();
    drop(machine.reply(at(9_801), &"n3".into(), PeerReply::Ack(ack(round, Some(false)))));
    assert!(machine.attempt.is_none());
    assert!(machine.complaint().contains("no longer has the WAL"), "{}", machine.complaint());
}

#[test]
#[should_panic(expected = "at 5020")]
fn a_winner_that_fetches_anything_is_found() {
    let test = nothing_is_fetched_until_the_source_verifies_the_wal_it_voted_with;
    quorate_model::injected_bugs::with(quorate_model::injected_bugs::Bug::FetchesAnything, test);
}

/// The source starts following the winner at the first renewal. It must keep vouching for its WAL
/// while its adapter makes that change, or the winner gives up.
#[test]
fn a_source_keeps_vouching_for_its_wal_while_it_starts_following_the_winner() {
    let (mut source, _) = Machine::start(at(0), setup("n3"), record("n3"), &Found::default());
    let cut_off = standby_at(&source, 1_000);
    drop(source.observed(at(5_000), cut_off.clone()));
    let (_, first) = fetching();
    let renew = first.effects.into_iter().find_map(|e| match e {
        // The winner has fetched all the source's WAL.
        Effect::Send(_, PeerMessage::Renew(renew)) => {
            Some(PeerMessage::Renew(Renew { ends: Some(place(1_000)), ..renew }))
        }
        _ => None,
    });
    for ms in [5_020, 5_030] {
        let (_, reply) = source.message(at(ms), renew.clone().unwrap(), Ok(()));
        let PeerReply::Ack(ack) = reply else { panic!("{reply:?}") };
        assert_eq!(ack.serves, Some(true), "at {ms}");
        drop(source.observed(at(ms + 1), cut_off.clone()));
    }
    let follows =
        matches!(source.goal(), Goal::Standby { upstream: Some(u), .. } if u.node.as_str() == "n2");
    assert!(follows, "{:?}", source.goal());
}

/// PostgreSQL accepts a standby that has more WAL than the winner, and its flush position would
/// acknowledge commits that it does not have.
#[test]
fn a_node_with_more_wal_than_the_winner_does_not_follow_before_the_promotion() {
    let follows = |ends: Option<Position>| {
        let (mut standby, _) = Machine::start(at(0), setup("n3"), record("n3"), &Found::default());
        let cut_off = standby_at(&standby, 1_000);
        drop(standby.observed(at(5_000), cut_off));
        let (_, first) = fetching();
        for effect in first.effects {
            if let Effect::Send(_, PeerMessage::Renew(renew)) = effect {
                let renew = PeerMessage::Renew(Renew { ends, ..renew });
                drop(standby.message(at(5_020), renew, Ok(())));
            }
        }
        matches!(standby.goal(), Goal::Standby { upstream: Some(_), .. })
    };
    assert!(follows(Some(place(1_000))));
    assert!(!follows(Some(place(999))));
    assert!(!follows(None), "an older winner does not report it");
    let bug = quorate_model::injected_bugs::Bug::FollowsAhead;
    assert!(
        quorate_model::injected_bugs::with(bug, || follows(Some(place(999)))),
        "the bug is found"
    );
}

#[test]
fn a_node_that_finishes_detaching_late_follows_the_winner_while_its_grant_is_valid() {
    let follows = |has: u64, settled_at: u64| {
        let (mut standby, _) = Machine::start(at(0), setup("n3"), record("n3"), &Found::default());
        for effect in fetching().1.effects {
            if let Effect::Send(_, PeerMessage::Renew(renew)) = effect {
                let renew = PeerMessage::Renew(Renew { ends: Some(place(1_000)), ..renew });
                drop(standby.message(at(5_020), renew, Ok(())));
            }
        }
        drop(standby.observed(at(settled_at), standby_at(&standby, has)));
        matches!(standby.goal(), Goal::Standby { upstream: Some(_), .. })
    };
    assert!(follows(1_000, 5_030));
    assert!(!follows(1_001, 5_030), "it has more than the winner");
    assert!(!follows(1_000, 9_000), "another node may ask for its vote by now");
}

#[test]
fn a_stalled_fetch_is_abandoned_and_its_epoch_released() {
    let (mut machine, first) = fetching();
    granted_until(&mut machine, first, 15_500, false);
    assert!(machine.attempt.is_none());
    assert!(machine.complaint().contains("no progress"), "{}", machine.complaint());
    assert!(machine.record().is_released());
}

#[test]
fn without_renewals_the_fetch_ends_when_the_lease_expires() {
    let (mut machine, _) = fetching();
    let output = machine.wakeup(at(7_001));
    assert!(machine.attempt.is_none(), "{output:?}");
    assert!(machine.complaint().contains("the lease expired"), "{}", machine.complaint());
    assert!(matches!(machine.tenure(), LeaseState::None));
}

/// The epoch is recorded as won, but nothing was written in it.
#[test]
fn a_process_that_dies_while_it_fetches_leaves_nothing_to_resume() {
    let (machine, _) = fetching();
    let left = machine.record().clone();
    assert!(left.is_won());
    let (machine, _) = Machine::start(
        at(9_000),
        setup("n2"),
        left,
        &Found { running_guarded: true, ..Found::default() },
    );
    assert!(matches!(machine.tenure(), LeaseState::None));
    assert!(!matches!(machine.goal(), Goal::Primary { .. }));
}
