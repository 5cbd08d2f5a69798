//! Tests that membership changes do not leave commits waiting for an absent standby.

use quorate_messages::{Hello, PeerReply};
use quorate_model::command::VoterRequest;

use super::*;
use crate::tests::{at, holding, member, writable};

fn hello(of: Member) -> PeerReply {
    PeerReply::Hello(Hello {
        upgrade: None,
        member: of,
        voters_version: 1,
        voters: None,
        won: None,
        history: None,
        resource_runs: true,
        releases: vec![],
        shares: None,
        writes: 0,
        known: vec![],
        taken: Epoch(0),
        contests: false,
        protocol: PROTOCOL,
        relays: None,
        report: None,
    })
}

fn voter_request(remove: &str, add: Option<Member>) -> VoterRequest {
    VoterRequest {
        cluster: "c".into(),
        from_version: 1,
        remove: Some(member(remove)),
        add,
        reason: String::new(),
    }
}

/// Both standbys are streaming.
fn both(machine: &Machine) -> Resource {
    Resource { followers: vec!["n2".into(), "n3".into()], ..writable(machine) }
}

/// n3 would be the last synchronous standby and is offline, so the change would block every commit.
#[test]
fn the_last_streaming_synchronous_standby_cannot_be_removed() {
    let mut machine = holding();
    let refused = machine.accept_membership_change(at(10), voter_request("n2", None)).unwrap_err();
    assert!(refused.contains("too few of the remaining ones are streaming"), "{refused}");
    let _ = machine.reply(at(11), &"n3".into(), hello(member("n3")));
    assert!(
        machine.accept_membership_change(at(12), voter_request("n2", None)).is_err(),
        "its agent answers, and it is cloned"
    );
    drop(machine.observed(at(12), both(&machine)));
    assert_eq!(machine.accept_membership_change(at(12), voter_request("n2", None)), Ok(()));
}

/// Commits must stay synchronous while the only standby is reinstalled and readmitted.
#[test]
fn commits_stay_synchronous_while_the_only_standby_is_replaced() {
    let mut machine = holding();
    for node in ["n2", "n3"] {
        let _ = machine.reply(at(10), &node.into(), hello(member(node)));
    }
    drop(machine.observed(at(11), both(&machine)));
    let set = |of: &[&str]| SyncSet { members: of.iter().map(|n| member(n)).collect(), k: 1 };
    assert!(machine.commits_continue_without(at(12), &set(&["n2", "n3"]), &member("n2")));
    assert!(!machine.commits_continue_without(at(12), &set(&["n2"]), &member("n2")));
}

/// If both standbys are reinstalled, their replacements must not wait for each other.
#[test]
fn a_replacement_comes_first_when_no_synchronous_standby_is_left() {
    let changes = |n3: Member| {
        let mut machine = holding();
        if let LeaseState::Holding { holder, .. } = &mut machine.lease_state {
            // The node is gone, but its grant is still valid.
            holder.granted(&member("n3"), at(9));
        }
        let new = Member::new("n2", "b");
        let _ = machine.reply(at(10), &"n2".into(), hello(new.clone()));
        let _ = machine.reply(at(11), &"n3".into(), hello(n3));
        machine.accept_membership_change(at(12), voter_request("n2", Some(new))).unwrap();
        let output = machine.observed(at(13), both(&machine));
        let LeaseState::Holding { holder, .. } = machine.tenure() else { panic!("{output:?}") };
        (holder.next_voters().is_some(), holder.sync().sets.len())
    };
    assert_eq!(changes(member("n3")), (false, 2), "the synchronous set changes first");
    assert_eq!(changes(Member::new("n3", "b")), (true, 1), "no standby left: voters change first");
}

/// The message that a change is waiting must clear when the wait is over.
#[test]
fn a_waiting_change_is_reported_only_while_it_waits() {
    let mut machine = holding();
    for node in ["n2", "n3"] {
        let _ = machine.reply(at(10), &node.into(), hello(member(node)));
    }
    drop(machine.observed(at(11), both(&machine)));
    machine.accept_membership_change(at(12), voter_request("n2", None)).unwrap();
    // n3 stops streaming, so commits would block without n2.
    drop(machine.observed(at(13), writable(&machine)));
    assert!(machine.complaint().contains("the change is waiting"), "{}", machine.complaint());
    drop(machine.observed(at(14), both(&machine)));
    assert_eq!(machine.complaint(), "");
}

#[test]
fn a_change_that_no_standby_can_acknowledge_yields_to_the_next() {
    let mut machine = holding();
    let _ = machine.reply(at(11), &"n3".into(), hello(member("n3")));
    drop(machine.observed(at(12), both(&machine)));
    machine.accept_membership_change(at(12), voter_request("n2", None)).unwrap();
    drop(machine.observed(at(13), both(&machine)));
    let other = || voter_request("n3", Some(Member::new("n3", "b")));
    let busy = machine.accept_membership_change(at(14), other()).unwrap_err();
    assert!(busy.contains("another change is in progress"), "{busy}");
    // n3 is now unreachable.
    assert_eq!(machine.accept_membership_change(at(4_000), other()), Ok(()));
}

/// With n3 offline, three of four voters would have to grant. A change that never comes into force
/// would block all others.
#[test]
fn a_voter_is_not_added_where_the_change_would_never_be_in_force() {
    let mut machine = holding();
    machine.setup.nodes.insert("n4".into());
    let add = || VoterRequest { remove: None, ..voter_request("n3", Some(member("n4"))) };
    let refused = machine.accept_membership_change(at(11), add()).unwrap_err();
    assert!(refused.contains("3 of the 4 voters"), "{refused}");
    assert!(refused.contains("only 2 are available"), "{refused}");
    let _ = machine.reply(at(12), &"n4".into(), hello(member("n4")));
    machine.accept_membership_change(at(13), add()).unwrap();
    let output = machine.observed(at(14), writable(&machine));
    let LeaseState::Holding { holder, .. } = machine.tenure() else { panic!("{output:?}") };
    assert!(holder.next_voters().is_some() && holder.holds(at(15)));
    // Any change that an earlier primary may have begun is closed first.
    assert_eq!(holder.next_voters().unwrap().members, holder.voters().members);
}

/// A majority grants a renewal, and so has saved its contents.
fn renewed(machine: &mut Machine, ms: u64) {
    let round = {
        let LeaseState::Holding { holder, .. } = &mut machine.lease_state else { panic!() };
        holder.renew(at(ms), None, None, 7).round
    };
    for voter in ["n1", "n2"] {
        let ack = quorate_lease::Ack {
            voter: member(voter),
            holder: member("n1"),
            epoch: Epoch(2),
            round,
            duration: Span::secs(2),
            writes: 0,
            serves: None,
        };
        drop(machine.reply(at(ms), &voter.into(), PeerReply::Ack(ack)));
    }
}

/// Raising `synchronous_standbys` in the cluster file must take effect without a new epoch.
#[test]
fn the_synchronous_count_follows_the_file_once_enough_standbys_stream() {
    let mut machine = holding();
    machine.setup.synchronous_standbys = 2;
    let sets = |m: &Machine| {
        let LeaseState::Holding { holder, .. } = m.tenure() else { panic!() };
        holder.sync().sets.iter().map(|s| s.k).collect::<Vec<_>>()
    };
    drop(machine.observed(at(10), writable(&machine)));
    assert_eq!(sets(&machine), [1], "one receives: the other would be waited for");
    for node in ["n2", "n3"] {
        let _ = machine.reply(at(10), &node.into(), hello(member(node)));
    }
    drop(machine.observed(at(11), both(&machine)));
    assert_eq!(sets(&machine), [1, 2], "whoever claims satisfies both");
    // A majority has that stage, and the database loads the new k.
    renewed(&mut machine, 12);
    assert!(matches!(machine.goal(), Goal::Primary { sync, .. } if sync.k == 2));
    drop(machine.observed(at(14), Resource { backed: false, ..both(&machine) }));
    assert_eq!(sets(&machine), [1, 2], "not before two have what one acknowledged");
    drop(machine.observed(at(15), both(&machine)));
    assert_eq!(sets(&machine), [2]);
}

/// A standby that is down for maintenance acknowledges nothing, so its missing grant must not block
/// a failover.
#[test]
fn an_offline_standby_leaves_the_synchronous_set_until_it_streams_again() {
    let mut machine = holding();
    let sets = |m: &Machine| {
        let LeaseState::Holding { holder, .. } = m.tenure() else { panic!() };
        let nodes = |s: &SyncSet| s.members.iter().map(|m| m.node.to_string()).collect::<String>();
        holder.sync().sets.iter().map(nodes).collect::<Vec<_>>()
    };
    let poll = |machine: &mut Machine, ms, followers: &[&str]| {
        renewed(machine, ms);
        for node in ["n2", "n3"] {
            let _ = machine.reply(at(ms), &node.into(), hello(member(node)));
        }
        let followers = followers.iter().map(|n| (*n).into()).collect();
        drop(machine.observed(at(ms), Resource { followers, ..writable(machine) }));
        sets(machine)
    };
    assert_eq!(poll(&mut machine, 10, &["n2", "n3"]), ["n2n3"]);
    for second in 1..16 {
        // While no standby streams, none counts as offline.
        let followers: &[&str] = if second == 5 { &[] } else { &["n2"] };
        assert_eq!(poll(&mut machine, second * 1_000, followers), ["n2n3"], "{second}");
    }
    assert_eq!(
        poll(&mut machine, 16_000, &["n2"]),
        ["n2n3", "n2"],
        "whoever claims satisfies both"
    );
    assert_eq!(poll(&mut machine, 17_000, &["n2"]), ["n2"]);
    assert_eq!(poll(&mut machine, 18_000, &["n2", "n3"]), ["n2", "n2n3"], "it is back");
}

/// Otherwise the plane would call commits blocked while n3 acknowledges them.
#[test]
fn a_standby_is_reported_as_synchronous_while_the_server_still_counts_it() {
    let mut machine = holding();
    let smaller = SyncSet { members: [member("n2")].into_iter().collect(), k: 1 };
    let reported = |machine: &Machine| machine.holding_facts(at(10)).unwrap().sync;
    let output = &mut Output::default();
    machine.add_sync_set(at(10), smaller.clone(), output);
    assert_eq!(reported(&machine).members.len(), 2);
    machine.set_goal(Goal::Primary { epoch: Epoch(2), sync: smaller.clone() }, output);
    assert_eq!(reported(&machine), smaller);
}

#[test]
fn a_reloaded_fallback_lets_waiting_commits_go_on() {
    let mut machine = holding();
    let poll = |machine: &mut Machine, ms| {
        renewed(machine, ms);
        let stalls = ["n2", "n3"].map(|node| (node.into(), Span::secs(5))).into();
        let stalled =
            Resource { stalls, followers: vec![], write_ok: Some(at(ms)), ..writable(machine) };
        drop(machine.observed(at(ms), stalled));
        let LeaseState::Holding { holder, .. } = machine.tenure() else { panic!() };
        holder.sync_set().k
    };
    assert_eq!(poll(&mut machine, 10), 1);
    machine.adopt_fallback(quorate_model::protection::Fallback::Alone);
    assert_eq!(poll(&mut machine, 20), 0);
}

/// The seconds after which n3 leaves the set, each time that it fails for 8 s.
fn departures(is_streaming: bool, agent: Option<bool>, stalled: &[&str]) -> [Option<u64>; 2] {
    let mut machine = holding();
    [0, 20].map(|start| {
        let mut left = None;
        for second in 0..20_u64 {
            let ms = (start + second) * 1_000 + 10;
            let is_down = (1..=8).contains(&second);
            renewed(&mut machine, ms);
            for (node, runs) in
                [("n2", Some(true)), ("n3", if is_down { agent } else { Some(true) })]
            {
                if let (Some(resource_runs), PeerReply::Hello(usual)) = (runs, hello(member(node)))
                {
                    let reply = PeerReply::Hello(Hello { resource_runs, ..usual });
                    drop(machine.reply(at(ms), &node.into(), reply));
                }
            }
            let mut resource = both(&machine);
            if is_down {
                resource.followers.truncate(1 + usize::from(is_streaming));
                resource.stalls =
                    stalled.iter().map(|n| ((*n).into(), Span::secs(second))).collect();
            }
            drop(machine.observed(at(ms), resource));
            let LeaseState::Holding { holder, .. } = machine.tenure() else { panic!() };
            left = left.or((holder.sync_set().members.len() == 1).then_some(second));
        }
        left
    })
}

#[test]
fn only_a_standby_that_is_known_to_be_down_leaves_the_set_early() {
    assert_eq!(departures(false, Some(false), &[]), [Some(2); 2], "its server has stopped");
    assert_eq!(departures(true, None, &["n3"]), [Some(2), None], "its host vanishes twice");
    assert_eq!(departures(true, None, &[]), [None; 2], "only its agent is silent");
    assert_eq!(departures(false, Some(true), &["n3"]), [None; 2], "it is reconnecting");
    assert_eq!(departures(true, None, &["n2", "n3"]), [None; 2], "the fault may be the primary's");
}

/// While the only standby is reinstalled and readmitted, the primary is briefly the only voter with
/// data.
#[test]
fn the_synchronous_count_does_not_depend_on_the_current_voters() {
    let mut machine = holding();
    machine.setup.witnesses.extend(["n2".into(), "n3".into()]);
    let sync = SyncSet { members: [member("n2")].into_iter().collect(), k: 1 };
    assert_eq!(machine.desired_sync_set(at(10), &sync), sync);
    machine.setup.synchronous_standbys = 0;
    assert_eq!(machine.desired_sync_set(at(11), &sync).k, 0, "as the file says");
}

/// n2 is the primary's neighbour, and n3 is in another region.
#[test]
fn only_standbys_outside_the_failure_domain_acknowledge() {
    let mut machine = holding();
    machine.setup.protection.across = quorate_model::protection::Domain::Region;
    machine.setup.neighbours.insert("n2".into());
    assert_eq!((machine.sync_set().members.len(), machine.falls_back()), (1, true));
}

#[test]
fn a_server_that_was_adopted_alone_commits_alone_only_until_its_first_standby() {
    use crate::tests::{record, setup};
    let claimed = |is_adopted_alone, holder, stage| {
        let mut record = record("n1");
        record.history[0].holder = member(holder);
        record.history[0].sync =
            quorate_model::SyncStage { number: stage, sets: vec![SyncSet::default()] };
        let setup = Setup { synchronous_standbys: 2, ..setup("n1") };
        let (mut machine, _) = Machine::start(at(0), setup, record, &Found::default());
        machine.was_adopted_alone = is_adopted_alone;
        let _ = machine.reply(at(1), &"n2".into(), hello(member("n2")));
        machine.resource = writable(&machine);
        (machine.first_sync_set().k, machine.desired_sync_set(at(2), &SyncSet::default()).k)
    };
    assert_eq!(claimed(true, "n1", 0), (0, 1), "a restart during the first clones");
    assert_eq!(claimed(true, "n1", 4).0, 2, "a standby has caught up before");
    assert_eq!(claimed(true, "n2", 0).0, 2, "there has been another primary");
    assert_eq!(claimed(false, "n1", 0).0, 2, "the host was replaced");
}

#[test]
fn an_estimate_needs_this_nodes_own_limits() {
    use quorate_model::estimate::LagLimits;
    let (mut machine, limits) = (holding(), LagLimits::DEFAULT);
    let mut plan = crate::tests::plan();
    plan.accept_estimated_loss = Some(limits);
    let estimate = Some(quorate_model::estimate::LagEstimate { lag: Span::ZERO, bytes: 2 });
    plan.loss = quorate_model::loss::LossAssessment::Unknown { why: String::new(), estimate };
    let stricter = LagLimits { max_lag_bytes: 1, ..limits };
    for (own, standbys, accepts) in [
        (None, 0, false),
        (Some(stricter), 0, false),
        (Some(limits), 1, false),
        (Some(LagLimits { max_lag_bytes: 2, ..limits }), 0, true),
    ] {
        (machine.setup.lag_limits, machine.setup.synchronous_standbys) = (own, standbys);
        let arm = quorate_model::command::Instruction::Arm {
            plan: plan.clone(),
            approvals: vec![],
            late_transfer: None,
        };
        let refusal = machine.receive_instruction(at(5), arm, Ok(())).1.unwrap_err();
        assert_eq!(!refusal.contains("accept_estimated_loss"), accepts, "{refusal}");
    }
    let written = Some((Position::default(), at(6)));
    drop(machine.observed(at(6), Resource { written, ..writable(&machine) }));
    assert!(machine.trail(at(10)).is_some());
}
