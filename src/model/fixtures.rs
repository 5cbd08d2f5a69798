//! Sample reports of a cluster with three nodes, for the tests of every crate.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "only tests run this")]

use crate::epoch_history::{EpochSync, ReleaseNotice};
use crate::observation::{
    CheckTimes, HoldingFacts, NodeReport, Pids, ResourceFacts, ResourceState, StandbyFacts,
    StopEvidence, VoteFacts,
};
use crate::{Epoch, Lsn, Member, NodeId, Position, Span, SyncSet, WallTime};

pub fn member(node: &str) -> Member {
    Member::new(node, "a")
}

/// The synchronous set of the other two nodes; one must acknowledge.
pub(crate) fn sync_of(holder: &str) -> SyncSet {
    let others = ["n1", "n2", "n3"].into_iter().filter(|n| *n != holder);
    SyncSet { members: others.map(member).collect(), k: 1 }
}

pub fn won(epoch: u64, holder: &str) -> EpochSync {
    EpochSync {
        epoch: Epoch(epoch),
        holder: member(holder),
        sync: sync_of(holder).into(),
        won: true,
        promoted: true,
        durability_warning: crate::loss::DurabilityWarning::default(),
    }
}

pub fn report(node: &str) -> NodeReport {
    let primary = node == "n1";
    let standby = |n: &str| StandbyFacts {
        node: n.into(),
        state: "streaming".into(),
        sync_state: "quorum".into(),
        sent: Lsn(100),
        flushed: Lsn(100),
        replayed: Lsn(100),
        lag_bytes: 0,
        lag: None,
        replay_lag: None,
    };
    NodeReport {
        message_parts: vec![],
        routes: Default::default(),
        member: member(node),
        process: 1,
        sequence: 0,
        sent: WallTime(0),
        pids: Pids::default(),
        vote: VoteFacts {
            epoch: Epoch(2),
            holder: Some(member("n1")),
            won: true,
            voters_version: 1,
            voters: 3,
            votes: true,
            members: ["n1", "n2", "n3"].map(member).to_vec(),
            history: vec![won(2, "n1")],
            ..VoteFacts::default()
        },
        holding: primary.then(|| HoldingFacts {
            epoch: Epoch(2),
            left: Span::secs(2),
            lapses: false,
            promised_by: ["n1", "n2", "n3"].map(NodeId::from).to_vec(),
            sync: sync_of("n1"),
            durability_warning: crate::loss::DurabilityWarning::default(),
        }),
        resource: ResourceFacts {
            state: if primary { ResourceState::Primary } else { ResourceState::Standby },
            position: Position { timeline: 2, lsn: Lsn(100) },
            receiving_from: (!primary).then(|| "n1".into()),
            upstream_age: (!primary).then_some(Span::millis(1)),
            check: CheckTimes {
                live: Some(Span::millis(1)),
                ready: Some(Span::millis(1)),
                deep: Some(Span::millis(1)),
            },
            standbys: if primary { vec![standby("n2"), standby("n3")] } else { vec![] },
            ..ResourceFacts::default()
        },
        peers: vec![],
        armed: None,
        shares: None,
        disks: vec![],
        certificates: vec![],
        beside: String::new(),
        other_manager: None,
        hba_problem: None,
        broken_lookups: Default::default(),
        encryption: None,
        secret_problems: vec![],
        maintenance: None,
        revision: None,
        has_active_manager: false,
        sentinel: None,
        unguarded: String::new(),
        copies: vec![],
        stale: vec![],
        workflows: String::new(),
        resolver: String::new(),
        activity: String::new(),
        complaint: String::new(),
        data: crate::DataFound::default(),
        mark: None,
        data_fault: None,
        backup: None,
        logical: None,
    }
}

/// A report after n1's server died and its agent stepped down.
pub fn stepped_down(node: &str) -> NodeReport {
    let mut r = report(node);
    r.holding = None;
    r.vote.released = true;
    r.vote.releases = vec![ReleaseNotice {
        epoch: Epoch(2),
        holder: member("n1"),
        final_position: None,
        promoted: true,
        since: None,
        process: 0,
    }];
    r.resource.receiving_from = None;
    if node == "n1" {
        let evidence = StopEvidence {
            at: WallTime(0),
            how: "found dead".into(),
            killed: 0,
            remaining: 0,
            final_position: None,
            checked: String::new(),
        };
        r.resource.state = ResourceState::Stopped(evidence);
    }
    r
}
