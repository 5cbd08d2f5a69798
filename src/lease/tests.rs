//! Unit tests of the lease protocol. The exhaustive check is in `tests/lease_model`.

use quorate_model::injected_bugs::{self, Bug};
use quorate_model::loss::{DurabilityWarning, FenceRung, LossAssessment};
use quorate_model::{Epoch, Lsn, Member, Position, SyncSet, TimelineHistory, Timestamp, VoterSet};

use super::*;

fn member(n: u8) -> Member {
    Member::new(format!("n{n}").as_str(), "a")
}
fn set() -> VoterSet {
    VoterSet { version: 1, members: (1..=3).map(member).collect() }
}
fn sync(of: &[u8], k: usize) -> SyncSet {
    SyncSet { members: of.iter().map(|n| member(*n)).collect(), k }
}
fn terms() -> Terms {
    Terms { duration: Span(100), grace: Span(10) }
}
fn at(lsn: u64) -> Local {
    let cut = Cut::At(Position { timeline: 1, lsn: Lsn(lsn) });
    Local { not_writable: true, cut, unproved_timeline: false }
}
fn voter(n: u8) -> Voter {
    let mut v = Voter::restore(VoterRecord::new(member(n)), terms(), Timestamp(0));
    assert!(v.install(set()).reply.is_ok());
    v
}
fn claim(epoch: u64, by: u8, s: SyncSet) -> ClaimRequest {
    ClaimRequest {
        system: None,
        durability_warning: DurabilityWarning::default(),
        voters: set(),
        epoch: Epoch(epoch),
        candidate: member(by),
        duration: Span(100),
        sync: s.into(),
        plan: None,
        approvals: vec![],
        released: vec![],
        process: 0,
    }
}
fn renew(epoch: u64, by: u8) -> Renew {
    Renew {
        voters_version: 1,
        next_version: None,
        epoch: Epoch(epoch),
        holder: member(by),
        round: 1,
        duration: Span(100),
        sync: sync(&[2, 3], 1).into(),
        promoted: None,
        ends: None,
        ended: false,
        system: None,
        process: 0,
        durability_warning: DurabilityWarning::default(),
        trail: None,
    }
}

#[test]
fn grace_covers_kill_time_drift_and_slack() {
    for ms in [500, 1_000, 2_000, 10_000, 30_000] {
        let t = Terms::for_duration(Span::millis(ms));
        let needed = Terms::KILL_TIME.0 + Terms::TIMER_SLACK.0 + 2 * t.promise().0 / 1_000;
        assert!(t.grace.0 >= needed, "lease {ms} ms: grace {} < {needed}", t.grace.0);
    }
}

#[test]
fn a_lease_grant_is_kept_until_it_expires() {
    let mut v = voter(2);
    assert!(v.claim(Timestamp(0), &claim(1, 1, sync(&[2, 3], 1)), at(0)).reply.is_ok());
    assert!(v.renew(Timestamp(50), &renew(1, 1)).reply.is_ok());
    let other = claim(2, 3, sync(&[1, 2], 1));
    let refused = v.claim(Timestamp(159), &other, at(0)).reply.unwrap_err();
    assert_eq!(refused, Refusal::Promised { to: Some(member(1)), left: Span(1) });
    assert!(v.claim(Timestamp(160), &other, at(0)).reply.is_ok());
}

#[test]
fn a_shorter_lease_does_not_shorten_an_existing_grant() {
    let mut v = voter(2);
    let _ = v.claim(Timestamp(0), &claim(1, 1, sync(&[2, 3], 1)), at(0));
    let shorter = Renew { duration: Span(10), ..renew(1, 1) };
    assert!(v.renew(Timestamp(1), &shorter).reply.is_ok());
    assert_eq!(v.lease_until(), Timestamp(110), "the first grant was until 110");
}

/// Configurations differ while a longer lease is rolled out. The holder counts with the granted
/// duration, so the grace period that covers clock drift must too.
#[test]
fn the_grace_period_follows_the_granted_duration_and_not_the_voters_file() {
    let long = Terms::for_duration(Span::secs(300));
    let mut v = voter(2);
    let first = ClaimRequest { duration: long.duration, ..claim(1, 1, sync(&[2, 3], 1)) };
    let record = v.claim(Timestamp(0), &first, at(0)).persist.unwrap();
    assert_eq!(v.lease_until(), Timestamp(0) + long.promise());
    let again = Voter::restore(record, terms(), Timestamp(7));
    assert_eq!(again.lease_until(), Timestamp(7) + long.promise());
}

#[test]
fn after_a_restart_the_longest_lease_grant_is_assumed() {
    let mut v = voter(2);
    let record = v.claim(Timestamp(0), &claim(1, 1, sync(&[2, 3], 1)), at(0)).persist.unwrap();
    let again = Voter::restore(record.clone(), terms(), Timestamp(40));
    assert!(again.would_grant(Timestamp(149), &claim(2, 3, sync(&[1, 2], 1)), at(0)).is_err());
    assert!(again.would_grant(Timestamp(150), &claim(2, 3, sync(&[1, 2], 1)), at(0)).is_ok());
    // The holder itself can renew during the blackout.
    let mut again = Voter::restore(record, terms(), Timestamp(40));
    assert!(again.renew(Timestamp(41), &renew(1, 1)).reply.is_ok());
}

#[test]
fn a_release_is_final() {
    let mut v = voter(2);
    let _ = v.claim(Timestamp(0), &claim(1, 1, sync(&[2, 3], 1)), at(0));
    let notice = ReleaseNotice {
        epoch: Epoch(1),
        holder: member(1),
        final_position: None,
        promoted: true,
        since: None,
        process: 0,
    };
    let reply = v.release(Timestamp(0), &notice);
    assert!(reply.persist.is_some() && reply.reply);
    assert_eq!(
        v.renew(Timestamp(1), &renew(1, 1)).reply.unwrap_err(),
        Refusal::Released { epoch: Epoch(1) }
    );
    assert!(v.would_grant(Timestamp(1), &claim(2, 3, sync(&[1, 2], 1)), at(0)).is_ok());
}

#[test]
fn a_primary_bumps_its_epoch_past_a_higher_one_without_detaching_standbys() {
    let mut v = voter(2);
    let _ = v.claim(Timestamp(0), &claim(1, 1, sync(&[2, 3], 1)), at(0));
    let uncut = Local { cut: Cut::Not, ..at(0) };
    assert!(v.claim(Timestamp(5), &claim(3, 1, sync(&[2, 3], 1)), uncut).reply.is_ok());
    // Another node's claim requires detaching first.
    let refused = v.claim(Timestamp(500), &claim(4, 3, sync(&[1, 2], 1)), uncut).reply.unwrap_err();
    assert_eq!(refused, Refusal::Cutting);
}

#[test]
fn the_former_primarys_host_grants_only_when_it_cannot_write() {
    let mut v = voter(1);
    let _ = v.claim(Timestamp(0), &claim(1, 1, sync(&[2, 3], 1)), at(0));
    let running = Local { not_writable: false, ..at(0) };
    let refused =
        v.claim(Timestamp(500), &claim(2, 2, sync(&[1, 3], 1)), running).reply.unwrap_err();
    assert_eq!(refused, Refusal::NotStoppedHere);
}

#[test]
fn non_members_neither_receive_nor_give_grants() {
    let mut blank =
        Voter::restore(VoterRecord::new(Member::new("n2", "reinstalled")), terms(), Timestamp(0));
    assert!(matches!(
        blank.renew(Timestamp(1), &renew(1, 1)).reply,
        Err(Refusal::UnknownIdentity { .. })
    ));
    assert!(
        matches!(blank.install(set()).reply, Err(Refusal::UnknownIdentity { .. })),
        "its incarnation is not in the set"
    );
    let other_version = Renew { voters_version: 2, ..renew(1, 1) };
    assert!(matches!(
        voter(2).renew(Timestamp(1), &other_version).reply,
        Err(Refusal::UnknownIdentity { .. })
    ));
}

#[test]
fn a_lease_is_counted_from_when_it_was_requested() {
    let mut h = Holder::new(member(1), Epoch(1), set(), sync(&[2, 3], 1).into(), terms(), 7);
    let first = h.renew(Timestamp(10), None, None, 0);
    let second = h.renew(Timestamp(20), None, None, 0);
    let ack = |n, round, duration| Ack {
        voter: member(n),
        holder: member(1),
        epoch: Epoch(1),
        round,
        duration: Span(duration),
        writes: 0,
        serves: None,
    };
    h.ack(&ack(1, second.round, 100));
    assert_eq!(h.held_until(), None, "one of three is no majority");
    h.ack(&ack(2, first.round, 100));
    assert_eq!(h.held_until(), Some(Timestamp(110)));
    h.ack(&ack(3, second.round, 50));
    assert_eq!(h.held_until(), Some(Timestamp(110)), "a shorter grant keeps its duration");
    h.ack(&ack(3, second.round, 100));
    assert_eq!(h.held_until(), Some(Timestamp(120)));
    h.ack(&ack(2, 5, 100));
    assert_eq!(
        h.held_until(),
        Some(Timestamp(120)),
        "a round of an earlier process does not count"
    );
    let non_member = Ack { voter: Member::new("n2", "b"), ..ack(2, second.round, 100) };
    h.ack(&non_member);
    assert!(!h.holds(Timestamp(120)));
}

/// The attestation may be wrong: a node with a running grant may still be primary.
#[test]
fn an_override_waits_for_an_unexpired_lease_grant() {
    let mut v = voter(2);
    assert!(v.renew(Timestamp(0), &renew(1, 1)).reply.is_ok());
    let left = VoterSet { version: 1 << 20, members: [2, 3].map(member).into_iter().collect() };
    let gone = [member(1)];
    let refused = v.remove_attested(Timestamp(1), &left, &gone, false).reply.unwrap_err();
    assert!(matches!(refused, Refusal::Promised { .. }), "{refused}");
    let over = v.lease_until();
    assert_eq!(v.remove_attested(over, &left, &gone, false).reply, Ok(()));
}

/// A single voter that adds a second must keep its lease, although the new voter has not granted
/// anything yet.
#[test]
fn a_change_of_voters_never_takes_the_lease_from_its_holder() {
    let alone = VoterSet { version: 1, members: [member(1)].into_iter().collect() };
    let two = VoterSet { version: 2, members: [1, 2].map(member).into_iter().collect() };
    let mut h = Holder::new(member(1), Epoch(1), alone, sync(&[2], 0).into(), terms(), 7);
    h.granted(&member(1), Timestamp(0));
    h.begin_change(two.clone(), Timestamp(0));
    h.changed(&member(2));
    assert_eq!(h.due(Timestamp(2)), None, "it has the set and has granted nothing");
    assert_eq!(h.held_until(), Some(Timestamp(100)), "the set before counts alone");
    // The newcomer has no set but this one, and knows no holder.
    let mut new = Voter::restore(VoterRecord::new(member(2)), terms(), Timestamp(0));
    assert!(new.install(two.clone()).reply.is_ok());
    let mut round = |h: &mut Holder, now: u64| {
        let renew = h.renew(Timestamp(now), None, None, 0);
        let ack = new.renew(Timestamp(now), &renew).reply.expect("the set that it leads to");
        h.ack(&ack);
        h.ack(&Ack { voter: member(1), ..ack });
    };
    round(&mut h, 3);
    assert_eq!(h.due(Timestamp(54)), None, "it would last too short a time");
    assert_eq!(h.due(Timestamp(5)), Some(&two));
    assert!(!h.is_settled());
    h.take_force();
    assert_eq!((h.voters(), h.next_voters(), h.is_settled()), (&two, None, true));
    assert_eq!(h.held_until(), Some(Timestamp(103)));
}

/// A grant from before the change does not count, because that voter may not know the synchronous
/// sets.
#[test]
fn grants_from_before_a_change_do_not_put_it_in_force() {
    let mut h = Holder::new(member(1), Epoch(1), set(), sync(&[2, 3], 1).into(), terms(), 7);
    let ack = |voter: u8, renew: &Renew| Ack {
        voter: member(voter),
        holder: member(1),
        epoch: Epoch(1),
        round: renew.round,
        duration: Span(100),
        writes: 0,
        serves: None,
    };
    let before = h.renew(Timestamp(10), None, None, 0);
    (1..=3).for_each(|voter| h.ack(&ack(voter, &before)));
    h.begin_change(VoterSet { version: 9, ..set() }, Timestamp(11));
    (2..=3).for_each(|voter| h.changed(&member(voter)));
    assert_eq!(h.due(Timestamp(12)), None);
    let since = h.renew(Timestamp(13), None, None, 0);
    (1..=2).for_each(|voter| h.ack(&ack(voter, &since)));
    assert!(h.due(Timestamp(14)).is_some());
}

/// A voter that is being removed keeps voting for its holder until the removal is in force.
#[test]
fn a_voter_does_not_adopt_a_set_that_excludes_it() {
    let mut v = voter(3);
    let without = VoterSet { version: 9, members: [1, 2].map(member).into_iter().collect() };
    assert!(v.receive_set(&without).persist.is_none());
    let version = set().override_version(Epoch(1));
    let overridden = VoterSet { version, ..without };
    assert!(v.renew(Timestamp(0), &renew(1, 1)).reply.is_ok());
    // Its power returns. It learns of the override during its blackout, and grants nothing
    // afterwards.
    let mut back = Voter::restore(v.record().clone(), terms(), Timestamp(500));
    assert!(back.lease_left(Timestamp(501)) > Span::ZERO);
    assert!(back.receive_set(&overridden).persist.is_some());
}

fn won_history() -> Vec<EpochSync> {
    vec![EpochSync {
        epoch: Epoch(1),
        holder: member(1),
        sync: sync(&[2, 3], 1).into(),
        won: true,
        promoted: true,
        durability_warning: DurabilityWarning::default(),
    }]
}
fn grant(n: u8, lsn: u64, history: Vec<EpochSync>) -> Grant {
    Grant {
        voter: member(n),
        epoch: Epoch(2),
        candidate: member(2),
        reported: Testimony {
            position: Some(Position { timeline: 1, lsn: Lsn(lsn) }),
            history,
            ..Testimony::default()
        },
        writes: 0,
    }
}
/// A grant from a voter that does not know where its WAL ends.
fn blind(n: u8, history: Vec<EpochSync>) -> Grant {
    let mut grant = grant(n, 0, history);
    grant.reported.position = None;
    grant
}

#[test]
fn a_majority_without_the_sync_quorum_is_not_enough() {
    // n2 claims with k=1 of {n2,n3}. n1 and n2 are a majority, but n3 could still acknowledge a
    // commit.
    let mut c = Claim::new(claim(2, 2, sync(&[1, 3], 1)), set(), Timestamp(0), false);
    c.grant(grant(2, 50, won_history()));
    c.grant(blind(1, won_history()));
    assert!(matches!(c.standing(&[], false), Standing::Unfenced { .. }));
    assert!(matches!(c.assessment().loss(), LossAssessment::Unknown { .. }));
    c.grant(grant(3, 60, won_history()));
    let Standing::Won(win) = c.standing(&[], false) else {
        panic!("two of two synchronous standbys granted")
    };
    assert_eq!(win.fence, FenceRung::SyncFenced);
    assert_eq!(win.fetch, Some(("n3".into(), Position { timeline: 1, lsn: Lsn(60) })));
    assert!(matches!(win.loss, LossAssessment::None { .. }));
}

#[test]
fn grants_do_not_prove_zero_loss_under_a_durability_warning() {
    let had_warning = |number, why: Option<&str>| {
        let mut history = won_history();
        history[0].durability_warning = DurabilityWarning {
            number,
            why: why.map(Into::into),
            own_log: true,
            excluded: vec!["etl".into()],
            ..DurabilityWarning::default()
        };
        history
    };
    // The newest durability warning counts, whichever voter has it.
    let assessment = |on_2, on_3| {
        let mut c = Claim::new(claim(2, 2, sync(&[1, 3], 1)), set(), Timestamp(0), false);
        c.grant(grant(2, 50, on_2));
        c.grant(grant(3, 60, on_3));
        c.assessment().loss()
    };
    let unknown = assessment(had_warning(3, Some("fsync = off")), won_history());
    assert!(unknown.reason().contains("fsync = off"), "{unknown}");
    assert!(matches!(unknown, LossAssessment::Unknown { .. }));
    let over = assessment(had_warning(3, Some("fsync = off")), had_warning(4, None));
    let LossAssessment::None { excluded, .. } = over else { panic!("{over}") };
    assert_eq!(excluded[0], "etl");
    // Grants do not fence asynchronous commits either.
    let fence = |history: Vec<EpochSync>, unknown_accepted: bool| {
        let mut c = Claim::new(claim(2, 2, sync(&[1, 3], 1)), set(), Timestamp(0), false);
        [2, 3].into_iter().for_each(|n| c.grant(grant(n, 50, history.clone())));
        match c.standing(&[], unknown_accepted) {
            Standing::Won(win) => win.fence_words(),
            Standing::Unfenced { why } => why,
            other => panic!("{other:?}"),
        }
    };
    assert!(fence(had_warning(3, Some("fsync = off")), false).contains("fsync = off"));
    assert!(fence(had_warning(3, Some("fsync = off")), true).contains("lease"));
    assert_eq!(fence(had_warning(3, None), false), "sync standbys detached, except for etl");
    // The holder's own WAL does not override the warning either.
    let mut c = Claim::new(claim(2, 1, sync(&[2, 3], 1)), set(), Timestamp(0), true);
    for n in [1, 2] {
        let history = had_warning(1, Some("fsync = off"));
        c.grant(Grant { candidate: member(1), ..grant(n, 50, history) });
    }
    assert!(matches!(c.assessment().loss(), LossAssessment::Unknown { .. }));
}

/// A primary resumes, and its host is lost before it can clear its warning about earlier epochs.
/// Standbys that have that WAL must still be able to fence it.
#[test]
fn wal_that_a_primary_started_with_is_part_of_its_timeline() {
    let lost = |until| {
        let why = Some("not on 1 of its standbys yet".into());
        let warning = DurabilityWarning {
            number: 1,
            inherited: why.clone(),
            why,
            until,
            ..DurabilityWarning::default()
        };
        vec![EpochSync { epoch: Epoch(2), durability_warning: warning, ..won_history().remove(0) }]
    };
    let win = |timeline, until| {
        let mut c = Claim::new(claim(3, 2, sync(&[1, 3], 1)), set(), Timestamp(0), false);
        for n in [2, 3] {
            let mut grant = Grant { epoch: Epoch(3), ..grant(n, 50, lost(until)) };
            grant.reported.position = Some(Position { timeline, lsn: Lsn(50) });
            c.grant(grant);
        }
        c.standing(&[], false)
    };
    let of = |timeline, until| match win(timeline, until) {
        Standing::Won(win) => (win.fence, matches!(win.loss, LossAssessment::None { .. })),
        other => panic!("{other:?}"),
    };
    assert_eq!(of(2, Some(Lsn(40))), (FenceRung::SyncFenced, true));
    assert_eq!(of(2, Some(Lsn(51))), (FenceRung::SyncFenced, false), "a part is missing");
    assert_eq!(of(1, Some(Lsn(40))), (FenceRung::SyncFenced, false), "the previous timeline");
    // If the epoch's starting LSN is unknown, its own commits may have been asynchronous too.
    assert!(matches!(win(2, None), Standing::Unfenced { .. }));
}

#[test]
fn a_voter_persists_the_newest_durability_warning() {
    let mut v = voter(2);
    let _ = v.renew(Timestamp(0), &renew(1, 1));
    let warning =
        DurabilityWarning { number: 1, why: Some("x".into()), ..DurabilityWarning::default() };
    let reply =
        v.renew(Timestamp(1), &Renew { durability_warning: warning.clone(), ..renew(1, 1) });
    assert_eq!(reply.persist.unwrap().history[0].durability_warning, warning);
    let again =
        v.renew(Timestamp(2), &Renew { durability_warning: warning.clone(), ..renew(1, 1) });
    assert!(again.persist.is_none(), "nothing new");
    // A delayed renewal does not clear the warning.
    let _ = v.renew(Timestamp(3), &renew(1, 1));
    assert_eq!(v.record().history[0].durability_warning, warning);
}

#[test]
fn a_clean_stop_gives_an_exact_data_loss_assessment() {
    let end = |lsn| Some(Position { timeline: 1, lsn: Lsn(lsn) });
    let mut request = claim(2, 2, sync(&[1, 3], 1));
    request.released = vec![ReleaseNotice {
        epoch: Epoch(1),
        holder: member(1),
        final_position: end(100),
        promoted: true,
        since: None,
        process: 0,
    }];
    let mut c = Claim::new(request, set(), Timestamp(0), false);
    c.grant(grant(2, 100, won_history()));
    c.grant(blind(1, won_history()));
    let Standing::Won(win) = c.standing(&[], false) else { panic!("it was released") };
    assert_eq!(win.fence, FenceRung::Stopped);
    assert!(matches!(win.loss, LossAssessment::None { .. }));
    c.grant(grant(2, 40, won_history()));
    assert!(matches!(c.assessment().loss(), LossAssessment::AtMost { bytes: 60, .. }));
}

#[test]
fn an_epoch_that_may_have_been_won_must_be_fenced_too() {
    // n3 claimed epoch 2 and vanished; n1 had granted it. It may have won with n1 and itself.
    let mut history = won_history();
    history.push(EpochSync {
        epoch: Epoch(2),
        holder: member(3),
        sync: sync(&[1, 2], 1).into(),
        won: false,
        promoted: false,
        durability_warning: DurabilityWarning::default(),
    });
    let mut request = claim(3, 2, sync(&[1, 3], 1));
    request.released = vec![ReleaseNotice {
        epoch: Epoch(1),
        holder: member(1),
        final_position: None,
        promoted: true,
        since: None,
        process: 0,
    }];
    let mut c = Claim::new(request, set(), Timestamp(0), false);
    let g = |n, h: Vec<EpochSync>| Grant { epoch: Epoch(3), ..grant(n, 10, h) };
    c.grant(g(1, history));
    c.grant(g(2, won_history()));
    let Standing::Won(win) = c.standing(&[], false) else {
        panic!("both synchronous standbys of epoch 2 granted")
    };
    assert_eq!(win.fence, FenceRung::SyncFenced, "the worst of the two epochs");
    // Had neither of them granted epoch 2, it cannot have been won, and only epoch 1 counts.
    let mut c2 = Claim::new(c.request().clone(), set(), Timestamp(0), false);
    c2.grant(g(1, won_history()));
    c2.grant(g(2, won_history()));
    let Standing::Won(win) = c2.standing(&[], false) else { panic!() };
    assert_eq!(win.fence, FenceRung::Stopped);
}

#[test]
fn an_abandoned_claim_does_not_strand_a_live_primary() {
    // n3 claimed epoch 2, won nothing, and gave it up; this voter never voted in it and still
    // serves n1.
    let mut v = voter(2);
    let _ = v.claim(Timestamp(0), &claim(1, 1, sync(&[2, 3], 1)), at(0));
    let _ = v.release(
        Timestamp(0),
        &ReleaseNotice {
            epoch: Epoch(2),
            holder: member(3),
            final_position: None,
            promoted: true,
            since: None,
            process: 0,
        },
    );
    assert!(v.renew(Timestamp(1), &renew(1, 1)).reply.is_ok());
}

#[test]
fn a_release_outlives_an_abandoned_claim_behind_it() {
    // n1 released epoch 1; n3 claimed and abandoned epoch 2. Epoch 1's release still proves that n1
    // stopped.
    let mut v = voter(2);
    let _ = v.renew(Timestamp(0), &renew(1, 1));
    let notice = |epoch, by| ReleaseNotice {
        epoch: Epoch(epoch),
        holder: member(by),
        final_position: None,
        promoted: true,
        since: None,
        process: 0,
    };
    let _ = v.release(Timestamp(0), &notice(1, 1));
    assert!(v.claim(Timestamp(1), &claim(2, 3, sync(&[1, 2], 1)), at(0)).reply.is_ok());
    let _ = v.release(Timestamp(0), &notice(2, 3));
    let grant = v.claim(Timestamp(2), &claim(3, 2, sync(&[1, 3], 1)), at(0)).reply.unwrap();
    assert_eq!(grant.reported.released, [notice(1, 1), notice(2, 3)]);
}

/// The primary of epoch 1 was never seen stopped. Epoch 2 was promoted after it, and released.
#[test]
fn a_fence_covers_every_former_primary_not_seen_stopped() {
    let mut history = won_history();
    let mut second = history[0].clone();
    (second.epoch, second.holder, second.promoted) = (Epoch(2), member(2), true);
    second.durability_warning.loose = vec![(member(1), FenceRung::SyncFenced)];
    history = vec![second];
    let request = ClaimRequest {
        released: vec![ReleaseNotice {
            epoch: Epoch(2),
            holder: member(2),
            final_position: None,
            promoted: true,
            since: None,
            process: 0,
        }],
        ..claim(3, 3, sync(&[1, 2], 1))
    };
    let win = |from_first: Option<bool>| {
        let mut c = Claim::new(request.clone(), set(), Timestamp(0), true);
        let of =
            |n| Grant { epoch: Epoch(3), candidate: member(3), ..grant(n, 50, history.clone()) };
        c.grant(of(2));
        c.grant(of(3));
        if let Some(not_writable) = from_first {
            let mut first = of(1);
            first.reported.not_writable = not_writable;
            c.grant(first);
        }
        let Standing::Won(win) = c.standing(&[], false) else { panic!("released") };
        win
    };
    let unseen = win(None);
    assert_eq!((unseen.fence, unseen.last_fence), (FenceRung::SyncFenced, FenceRung::Stopped));
    assert_eq!(unseen.loose, [(member(1), FenceRung::SyncFenced)]);
    assert!(unseen.fence_words().contains("n1 has not been seen stopped"), "{unseen:?}");
    assert_eq!(win(Some(true)).fence, FenceRung::Stopped, "its own report proves the stop");
    assert_eq!(win(Some(false)).fence, FenceRung::SyncFenced);
}

/// If the holder's volume is swapped, the system identifier in its later renewals is ignored.
#[test]
fn a_system_identifier_in_later_renewals_is_ignored() {
    let mut v = voter(2);
    let _ = v.renew(Timestamp(0), &Renew { system: Some(1), ..renew(1, 1) });
    let _ = v.renew(Timestamp(1), &Renew { system: Some(2), ..renew(1, 1) });
    assert_eq!(v.record().data.system, Some(1));
}

/// The former primary stepped down without a clean stop and grants the claim, so its WAL is proof.
#[test]
fn a_former_primary_that_votes_proves_its_epoch_with_its_own_wal() {
    let mut request = claim(2, 2, sync(&[1, 3], 1));
    request.released = vec![ReleaseNotice {
        epoch: Epoch(1),
        holder: member(1),
        final_position: None,
        promoted: true,
        since: None,
        process: 0,
    }];
    let of = |former: Grant| {
        let mut c = Claim::new(request.clone(), set(), Timestamp(0), false);
        c.grant(grant(2, 10, won_history()));
        c.grant(former);
        let Standing::Won(win) = c.standing(&[], false) else { panic!() };
        win
    };
    let win = of(grant(1, 12, won_history()));
    assert!(matches!(win.loss, LossAssessment::None { .. }), "{}", win.loss);
    assert_eq!(win.fetch.map(|(_, p)| p.lsn), Some(Lsn(12)));
    // There is no proof if the end of its WAL is unknown, or if its durability warning covers it.
    let win = of(blind(1, won_history()));
    assert!(matches!(win.loss, LossAssessment::Unknown { .. }), "{}", win.loss);
    let had_warning = |why: &str, own_log| {
        let mut history = won_history();
        history[0].durability_warning = DurabilityWarning {
            number: 1,
            why: Some(why.into()),
            own_log,
            ..DurabilityWarning::default()
        };
        history
    };
    let win = of(grant(1, 12, had_warning("fsync was off", true)));
    assert!(matches!(win.loss, LossAssessment::Unknown { .. }), "{}", win.loss);
    // A warning about the standbys alone leaves the holder's flushed WAL valid as proof.
    let alone = had_warning("synchronous_standby_names was ''", false);
    let win = of(grant(1, 12, alone.clone()));
    assert!(matches!(win.loss, LossAssessment::None { .. }), "{}", win.loss);
    let win = of(blind(1, alone));
    assert!(matches!(win.loss, LossAssessment::Unknown { .. }), "{}", win.loss);
}

/// A winner fails before reporting its promotion, but a survivor streamed its timeline. The epoch
/// therefore had writes, and closes the earlier ones.
#[test]
fn a_received_timeline_closes_earlier_epochs() {
    let mut history = won_history();
    history.push(EpochSync {
        epoch: Epoch(2),
        holder: member(3),
        sync: sync(&[1, 2], 1).into(),
        won: false,
        promoted: false,
        durability_warning: DurabilityWarning::default(),
    });
    let set = VoterSet { version: 1, members: (1..=4).map(member).collect() };
    let request = ClaimRequest { voters: set.clone(), ..claim(3, 2, sync(&[1, 3], 1)) };
    let on = |timeline, unproved_timeline| {
        let mut c = Claim::new(request.clone(), set.clone(), Timestamp(0), false);
        for (voter, line) in [(2, timeline), (4, 1), (1, 1)] {
            let position = Some(Position { timeline: line, lsn: Lsn(10) });
            let history = if voter == 4 { won_history() } else { history.clone() };
            let mut grant = Grant { epoch: Epoch(3), ..grant(voter, 10, history) };
            (grant.reported.position, grant.reported.unproved_timeline) =
                (position, unproved_timeline);
            c.grant(grant);
        }
        c.assessment().loss()
    };
    let LossAssessment::None { proof, .. } = on(2, false) else { panic!("{}", on(2, false)) };
    assert!(proof.contains("2 synchronous standbys"), "{proof}");
    assert!(matches!(on(2, true), LossAssessment::Unknown { .. }), "{}", on(2, true));
}

#[test]
#[should_panic(expected = "none (proved)")]
fn a_timeline_that_counts_without_proof_is_detected() {
    injected_bugs::with(Bug::UnprovedTimeline, a_received_timeline_closes_earlier_epochs);
}

/// The holder's timeline is newer than the candidate's, and a standby has only part of it. That
/// part must not be mistaken for all of the holder's WAL.
#[test]
fn under_a_durability_warning_the_primarys_wal_counts_to_its_end() {
    let warning = DurabilityWarning {
        number: 1,
        why: Some("synchronous_standby_names was ''".into()),
        own_log: false,
        ..DurabilityWarning::default()
    };
    // It claimed another epoch and released it without writes, which says nothing about its WAL.
    let nothing =
        EpochSync { epoch: Epoch(3), won: false, promoted: false, ..won_history().remove(0) };
    let given_back = ReleaseNotice {
        epoch: Epoch(3),
        holder: member(1),
        final_position: None,
        promoted: false,
        since: None,
        process: 0,
    };
    let of = |warning: DurabilityWarning, others: &[(u8, u64)]| {
        let held =
            EpochSync { epoch: Epoch(2), durability_warning: warning, ..won_history().remove(0) };
        let mut request = claim(4, 2, sync(&[1, 3], 1));
        request.released = vec![given_back.clone()];
        let mut c = Claim::new(request, set(), Timestamp(0), false);
        for (voter, line, lsn) in
            std::iter::once((2, 1, 50)).chain(others.iter().map(|(n, lsn)| (*n, 2, *lsn)))
        {
            let history = vec![held.clone(), nothing.clone()];
            let mut grant = Grant { epoch: Epoch(4), ..grant(voter, lsn, history) };
            grant.reported.position = Some(Position { timeline: line, lsn: Lsn(lsn) });
            c.grant(grant);
        }
        (c.assessment().loss(), c.fetch())
    };
    let (loss, fetch) = of(warning.clone(), &[(1, 100), (3, 60)]);
    assert!(matches!(loss, LossAssessment::None { .. }), "{loss}");
    assert_eq!(fetch.map(|(_, p)| p.lsn), Some(Lsn(100)), "from the holder itself");
    let (loss, _) = of(warning, &[(3, 60)]);
    assert!(matches!(loss, LossAssessment::Unknown { .. }), "{loss}");
    // Without a durability warning, WAL that only the holder has was never acknowledged.
    let (loss, fetch) = of(DurabilityWarning::default(), &[(1, 100), (3, 60)]);
    assert!(matches!(loss, LossAssessment::None { .. }), "{loss}");
    assert_eq!(fetch.map(|(_, p)| p.lsn), Some(Lsn(60)));
}

/// A stopped server is started manually, and a standby that is still attached follows it.
#[test]
fn wal_beyond_a_final_position_invalidates_it() {
    let mut request = claim(2, 2, sync(&[1, 3], 1));
    request.released = vec![ReleaseNotice {
        epoch: Epoch(1),
        holder: member(1),
        final_position: Some(Position { timeline: 1, lsn: Lsn(1_000) }),
        promoted: true,
        since: None,
        process: 0,
    }];
    let of = |lsn| {
        let mut c = Claim::new(request.clone(), set(), Timestamp(0), false);
        c.grant(grant(2, lsn, won_history()));
        c.grant(blind(1, won_history()));
        c.assessment().loss()
    };
    assert!(
        matches!(of(1_120), LossAssessment::None { .. }),
        "the checkpoint itself: {}",
        of(1_120)
    );
    assert!(matches!(of(9_000), LossAssessment::Unknown { .. }), "{}", of(9_000));
}

/// Failed claims must not accumulate in records, hellos and claims.
#[test]
fn a_hundred_thousand_claims_that_were_never_won_leave_nothing_behind() {
    let mut voters: Vec<Voter> = (1..=3).map(voter).collect();
    for v in &mut voters {
        assert!(v.claim(Timestamp(0), &claim(1, 1, sync(&[2, 3], 1)), at(0)).reply.is_ok());
        let promoted = Some(quorate_model::TimelineHistory { timeline: 1, left: vec![] });
        assert!(v.renew(Timestamp(1), &Renew { promoted, ..renew(1, 1) }).reply.is_ok());
        let end = ReleaseNotice {
            epoch: Epoch(1),
            holder: member(1),
            final_position: None,
            promoted: true,
            since: None,
            process: 0,
        };
        let _ = v.release(Timestamp(2), &end);
    }
    for epoch in 2..100_000_u64 {
        let now = Timestamp(epoch * 1_000);
        let by = u8::try_from(epoch % 2 + 2).unwrap();
        let claimed = voters[usize::from(by) - 1].begin_claim(Epoch(epoch));
        assert_eq!(claimed.claimed, Some(Epoch(epoch)));
        // One voter misses the claim, and another misses its release.
        for (n, v) in
            voters.iter_mut().enumerate().filter(|(n, _)| !(*n as u64 + epoch).is_multiple_of(3))
        {
            let granted = v.claim(now, &claim(epoch, by, sync(&[1, 2], 1)), at(0)).reply;
            assert!(granted.is_ok(), "voter {n} in epoch {epoch}: {granted:?}");
        }
        let own = voters[usize::from(by) - 1].record();
        let notice = ReleaseNotice {
            epoch: Epoch(epoch),
            holder: member(by),
            final_position: None,
            promoted: false,
            since: Some(own.written_last()),
            process: 0,
        };
        assert_eq!(notice.since, Some(Epoch(1)), "the last that was written in");
        for (n, v) in voters.iter_mut().enumerate() {
            if n + 1 == usize::from(by) || (n as u64 + epoch) % 3 < 2 {
                let _ = v.release(now, &notice);
            }
        }
    }
    for v in &voters {
        let record = v.record();
        assert!(record.history.len() <= 5, "{:?}", record.history);
        assert!(record.released.len() <= 5, "{:?}", record.released);
        assert!(record.released_by(Epoch(777), &member(3)).is_some(), "it stays released");
        assert!(
            record.last_won().is_some_and(|w| w.epoch == Epoch(1)),
            "and the last win is known"
        );
    }
    assert!(voters[2].record().given_back() >= Epoch(99_990), "no number is used again");
}

/// A release covers no epoch that had writes, whether its holder reported them or a voter saw them.
#[test]
fn a_release_covers_no_epoch_that_may_have_had_writes() {
    let mut v = voter(2);
    assert!(v.claim(Timestamp(0), &claim(2, 1, sync(&[2, 3], 1)), at(0)).reply.is_ok());
    let promoted = Some(TimelineHistory { timeline: 2, left: vec![] });
    assert!(v.renew(Timestamp(1), &Renew { promoted, ..renew(2, 1) }).reply.is_ok());
    let notice = |since| ReleaseNotice {
        epoch: Epoch(4),
        holder: member(1),
        final_position: None,
        promoted: false,
        since: Some(Epoch(since)),
        process: 0,
    };
    let _ = v.release(Timestamp(2), &notice(0));
    assert!(v.record().released_by(Epoch(2), &member(1)).is_none(), "it was seen to write");
    assert!(v.record().last_won().is_some());
    let mut other = voter(3);
    assert!(other.claim(Timestamp(0), &claim(2, 1, sync(&[2, 3], 1)), at(0)).reply.is_ok());
    let _ = other.release(Timestamp(2), &notice(2));
    assert!(other.record().released_by(Epoch(2), &member(1)).is_none(), "its holder wrote in it");
    assert!(other.record().released_by(Epoch(3), &member(1)).is_some());
}

/// `synchronous_standbys` is raised from 0 and the primary resumes. Grants from standbys that lack
/// the earlier asynchronous commits must not prove zero loss.
#[test]
fn a_later_epoch_does_not_prove_earlier_asynchronous_commits() {
    let of = |k, warning: DurabilityWarning| {
        let before = EpochSync {
            sync: sync(&[2, 3], k).into(),
            durability_warning: warning,
            ..won_history().remove(0)
        };
        let mut c = Claim::new(claim(2, 1, sync(&[2, 3], 1)), set(), Timestamp(0), true);
        [1, 2].into_iter().for_each(|n| {
            c.grant(Grant { candidate: member(1), ..grant(n, 50, vec![before.clone()]) });
        });
        c.assessment().confirmed_on(&sync(&[2, 3], 1))
    };
    assert_eq!(of(0, DurabilityWarning::default()), Some(0));
    assert_eq!(
        of(1, DurabilityWarning { why: Some("x".into()), ..DurabilityWarning::default() }),
        None
    );
    let never = Claim::new(claim(1, 1, sync(&[2, 3], 1)), set(), Timestamp(0), true);
    assert_eq!(
        never.assessment().confirmed_on(&sync(&[2, 3], 1)),
        None,
        "the first epoch, perhaps of old data"
    );
    // The holder keeps the warning until enough standbys have all earlier commits.
    let new = || Holder::new(member(1), Epoch(2), set(), sync(&[2, 3], 1).into(), terms(), 1);
    let mut holder = new();
    holder.inherits("not on 1 of its standbys yet".into(), Some(Lsn(40)));
    assert!(!holder.warn(None, None, &[], false) && holder.durability_warning().why.is_some());
    let wrong = quorate_model::loss::Suspicion { why: "fsync = off".into(), own_log: true };
    assert!(holder.warn(Some(&wrong), None, &[], false) && holder.durability_warning().own_log);
    assert!(
        holder.warn(None, None, &[], false) && holder.durability_warning().why.is_some(),
        "still"
    );
    assert!(holder.warn(None, None, &[], true) && holder.durability_warning().why.is_none());
    assert!(!holder.warn(None, None, &[], false), "over is over");
}

/// The previous process may have sent a warning that it never saved, and an epoch bump makes the
/// voters forget it.
#[test]
fn an_epoch_bump_after_a_restart_allows_for_an_unsaved_warning() {
    let new =
        |epoch| Holder::new(member(1), Epoch(epoch), set(), sync(&[2, 3], 1).into(), terms(), 1);
    let climbed = |before: &Holder| {
        let mut holder = new(3);
        holder.goes_on(before);
        holder
    };
    let mut restarted = new(2).resumed(DurabilityWarning::default(), 9);
    let mut holder = climbed(&restarted);
    assert!(holder.durability_warning().why.is_some());
    assert!(
        holder.warn(None, None, &[], true) && holder.durability_warning().why.is_none(),
        "until all is there"
    );
    assert!(restarted.warn(None, None, &[], true));
    assert_eq!(climbed(&restarted).durability_warning().why, None, "it has said what it found");
}

/// A standby that acknowledged commits and was then reinstalled must not count as having them.
#[test]
fn a_synchronous_standby_counts_only_while_it_is_a_member() {
    let before = EpochSync { sync: sync(&[2, 3], 1).into(), ..won_history().remove(0) };
    let on = |candidate: u8, of: &[u8]| {
        let mut c = Claim::new(claim(2, candidate, sync(of, 1)), set(), Timestamp(0), true);
        for n in [1, candidate] {
            let candidate = member(candidate);
            c.grant(Grant { candidate, ..grant(n, 50, vec![before.clone()]) });
        }
        c.assessment().confirmed_on(&sync(of, 1))
    };
    assert_eq!(on(1, &[2, 3]), Some(0), "the primary resumes: waiting commits become visible");
    assert_eq!(on(2, &[1, 3]), Some(1), "a failover: the former holder has it");
    assert_eq!(on(2, &[3, 4]), Some(0), "without the former holder");
}

/// A holder restored from an older copy reports no writes, but another voter has seen them.
#[test]
fn observed_writes_are_not_undone_by_a_later_report() {
    let of = |promoted| {
        let before = EpochSync { promoted, ..won_history().remove(0) };
        let mut c = Claim::new(claim(2, 2, sync(&[1, 3], 1)), set(), Timestamp(0), true);
        let mut reply = blind(1, vec![]);
        reply.reported.released = vec![given_back(1, 1, false)];
        c.grant(reply);
        c.grant(blind(2, vec![before.clone()]));
        c.assessment().is_unwritten(&before)
    };
    assert!(of(false), "no voter saw writes: the holder's report counts");
    assert!(!of(true), "a voter saw writes");
}

/// Another node wins, fails to fetch WAL and releases the epoch. The former primary must still be
/// able to resume without the plane.
#[test]
fn an_epoch_released_without_writes_lets_the_former_primary_resume() {
    let mut v = voter(1);
    let _ = v.renew(Timestamp(0), &Renew { promoted: Some(history()), ..renew(1, 1) });
    let _ = v.release(Timestamp(1), &given_back(1, 1, true));
    assert!(v.renew(Timestamp(2), &renew(2, 3)).reply.is_ok());
    assert_eq!(v.record().last_held().unwrap().holder, member(3));
    let _ = v.release(Timestamp(3), &given_back(2, 3, false));
    assert_eq!(v.record().last_won().unwrap().holder, member(3));
    assert_eq!(v.record().last_held().unwrap().holder, member(1));
    // A release that contradicts the observed writes does not change who the last primary was.
    let mut v = voter(1);
    let _ = v.renew(Timestamp(0), &Renew { promoted: Some(history()), ..renew(1, 1) });
    let _ = v.release(Timestamp(1), &given_back(1, 1, false));
    assert_eq!(v.record().last_held().unwrap().holder, member(1));
}

fn history() -> TimelineHistory {
    TimelineHistory { timeline: 1, left: vec![] }
}
fn given_back(epoch: u64, by: u8, promoted: bool) -> ReleaseNotice {
    ReleaseNotice {
        epoch: Epoch(epoch),
        holder: member(by),
        final_position: None,
        promoted,
        since: None,
        process: 0,
    }
}
