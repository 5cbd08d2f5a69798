//! A cluster of any size whose nodes have been reporting for a while.

#![allow(clippy::too_many_lines, reason = "a scenario or a sample reads best in one piece")]

use std::path::Path;

use quorate_config as config;
use quorate_engine::{Engine, Input};
use quorate_model::epoch_history::EpochSync;
use quorate_model::observation::{
    CheckTimes, HoldingFacts, NodeReport, PeerProbe, Pids, ResourceFacts, ResourceState,
    StandbyFacts, VoteFacts,
};
use quorate_model::topology::{Cluster, Node, Policy};
use quorate_model::{Epoch, Lsn, Member, NodeId, Position, Span, SyncSet, Timestamp, WallTime};

pub fn files(id: &str, nodes: usize) -> (Cluster, Policy) {
    let mut text = format!("cluster_id: {id}\nname: Bench\nregions: [r]\nnodes:\n");
    for i in 1..=nodes.min(config::cluster::NODES_MAX) {
        let role = if i == 1 { "primary" } else { "secondary" };
        text.push_str(&format!("  - {{node_id: n{i}, hostname: h, role: {role}, region: r}}\n"));
    }
    let mut cluster = config::cluster::parse(Path::new("bench"), &text).unwrap();
    // Sizes above the limit show how costs grow.
    for i in cluster.nodes.len() + 1..=nodes {
        cluster
            .nodes
            .push(Node { node_id: format!("n{i}").as_str().into(), ..cluster.nodes[1].clone() });
    }
    cluster.quorum_size = nodes / 2 + 1;
    let policy = config::policy::parse(
        Path::new("bench"),
        "policy_id: p\nname: P\nstrategy: automatic\n",
        &cluster,
    )
    .unwrap();
    (cluster, policy)
}

pub fn report(node: usize, nodes: usize, sequence: u64) -> NodeReport {
    let name = |i: usize| NodeId::new(format!("n{i}"));
    let member = |i: usize| Member::new(name(i), "a");
    let primary = node == 1;
    let standby = |i: usize| StandbyFacts {
        node: name(i),
        state: "streaming".into(),
        sync_state: "quorum".into(),
        sent: Lsn(100),
        flushed: Lsn(100),
        replayed: Lsn(100),
        lag_bytes: 0,
        lag: None,
        replay_lag: None,
    };
    let probe = |i: usize| PeerProbe {
        node: name(i),
        answered: Some(Span::millis(50)),
        unasked: None,
        round_trip: Some(Span::millis(1)),
        resource_runs: Some(true),
        closed: false,
        is_pending: false,
    };
    NodeReport {
        message_parts: vec![],
        routes: Default::default(),
        member: member(node),
        process: 1,
        sequence,
        sent: WallTime(0),
        pids: Pids::default(),
        vote: VoteFacts {
            epoch: Epoch(2),
            holder: Some(member(1)),
            won: true,
            voters_version: 1,
            voters: nodes,
            votes: true,
            members: (1..=nodes).map(member).collect(),
            history: vec![EpochSync {
                epoch: Epoch(2),
                holder: member(1),
                sync: SyncSet { members: (2..=nodes).map(member).collect(), k: 1 }.into(),
                won: true,
                promoted: true,
                durability_warning: quorate_model::loss::DurabilityWarning::default(),
            }],
            ..VoteFacts::default()
        },
        holding: primary.then(|| HoldingFacts {
            epoch: Epoch(2),
            left: Span::secs(2),
            lapses: false,
            promised_by: (1..=nodes).map(name).collect(),
            sync: SyncSet::default(),
            durability_warning: quorate_model::loss::DurabilityWarning::default(),
        }),
        resource: ResourceFacts {
            kind: "postgres".into(),
            version: "15.4".into(),
            state: if primary { ResourceState::Primary } else { ResourceState::Standby },
            position: Position { timeline: 2, lsn: Lsn(100) },
            receiving_from: (!primary).then(|| name(1)),
            upstream_age: (!primary).then_some(Span::millis(1)),
            standbys: if primary { (2..=nodes).map(standby).collect() } else { vec![] },
            check: CheckTimes {
                live: Some(Span::millis(1)),
                ready: Some(Span::millis(1)),
                deep: Some(Span::millis(1)),
            },
            disk_free: 1 << 40,
            disk_total: 1 << 41,
            ..ResourceFacts::default()
        },
        peers: (1..=nodes.min(10)).filter(|i| *i != node).map(probe).collect(),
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
        logical: None,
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
        data: quorate_model::DataFound::default(),
        mark: None,
        data_fault: None,
        backup: None,
    }
}

/// An engine that has had reports from every node for a while, and the next reports.
pub fn steady(id: &str, nodes: usize) -> (Engine, Timestamp, Vec<NodeReport>) {
    let (cluster, policy) = files(id, nodes);
    let mut now = Timestamp(1_000_000_000);
    let mut engine = Engine::new(cluster, policy, now, WallTime(0));
    let mut sequence = 0;
    for _ in 0..60 {
        for node in 1..=nodes {
            sequence += 1;
            now = Timestamp(now.0 + 100_000_000 / nodes as u64);
            let decision = engine.handle(
                now,
                WallTime(0),
                Input::Report(Box::new(report(node, nodes, sequence))),
            );
            drop(std::hint::black_box(decision));
        }
        now = Timestamp(now.0 + 1);
        drop(engine.handle(now, WallTime(0), Input::Wakeup));
    }
    assert!(engine.view().primary.is_some(), "{}", engine.view().why);
    let next = (1..=nodes).map(|n| report(n, nodes, sequence + n as u64)).collect();
    (engine, now, next)
}
