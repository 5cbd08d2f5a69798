//! Role changes after a crash, a planned switchover, a lost host, a frozen agent and a partition.

use quorate_lab::What;
use quorate_lab::measure::Event;
use quorate_model::record::ChainVerdict;
use quorate_model::view::{ClusterView, Outcome};

use crate::harness::{Cluster, nothing_lost, quick, short_lease};

#[test]
fn the_primarys_postgres_is_killed() {
    let mut cluster = Cluster::start(quick());
    nothing_lost(&cluster.once(Event::Kill));
    let view = cluster.steady();
    let run = view.run.unwrap();
    assert_eq!(run.outcome, Some(Outcome::Verified));
    assert!(run.verification.iter().all(|(_, held, _)| *held), "{:?}", run.verification);

    // The successor fetches the commits that the crashed server has flushed and not sent, also from a further segment.
    let primary = cluster.primary();
    cluster.ok(&primary, "CREATE TABLE events (n int)");
    cluster.runs(&["reset-limits", "--reason", "test"]);
    let fill = "INSERT INTO events SELECT generate_series(1, 50)";
    cluster.commit_unreplicated(&primary, &format!("{fill}; SELECT pg_switch_wal(); {fill}"));
    let epoch = cluster.until("the epoch", 10, |_| true).epoch;
    cluster.lab().kill(&primary, quorate_lab::What::Postgres).unwrap();
    cluster.until("a failover", 60, |view| view.epoch > epoch);
    let next = cluster.steady().primary.unwrap().to_string();
    assert!(next != primary && cluster.count(&next, "events") == 100);
    assert!(!cluster.file(&primary, "state/forks").exists(), "it needs no rewind");

    // A lost host has WAL that no other node gets, and saves it before it rejoins.
    cluster.runs(&["reset-limits", "--reason", "test"]);
    cluster.ok(&next, "CHECKPOINT");
    cluster.crash_diverged(&next);
    cluster.until("the audit log records the saved diverged WAL", 60, |v| {
        v.records
            .iter()
            .any(|r| r.record.rule == 105 && r.record.text.contains("diverged WAL was saved"))
    });
    cluster.steady();
    assert!(std::fs::read_dir(cluster.file(&next, "state/forks")).unwrap().count() > 0);
}

#[test]
fn a_planned_switchover_loses_and_fails_nothing() {
    let mut cluster = Cluster::start(quick());
    for _ in 0..3 {
        let report = cluster.once(Event::Switchover);
        nothing_lost(&report);
        assert_eq!(report.failed, 0, "{report:?}");
    }
    let view = cluster.steady();
    assert_eq!(view.chain, ChainVerdict::Verified { to: view.record_count });
}

#[test]
fn the_primarys_whole_host_dies() {
    let mut cluster = Cluster::start(short_lease());
    nothing_lost(&cluster.once(Event::Host));
    cluster.steady();
}

/// A standby that is down for longer than a restart leaves the synchronous set, so a failover does
/// not need it to prove zero data loss.
#[test]
fn a_standby_is_offline_when_the_primary_fails() {
    let mut cluster = Cluster::start(quick());
    let before = cluster.steady_at("node-1");
    let confirming = |v: &ClusterView| {
        let mut holding = v.nodes.iter().filter_map(|n| n.report.as_ref()?.holding.as_ref());
        holding.next().map_or(0, |h| h.sync.members.len())
    };
    // Until a voter has the new synchronous set, a candidate needs both standbys.
    let known = |v: &ClusterView| {
        let node_2 = v.nodes.iter().find(|n| n.node.as_str() == "node-2");
        let vote = node_2.and_then(|n| n.report.as_ref()).map(|r| &r.vote);
        let newest = vote.and_then(|vote| vote.history.last());
        newest.is_some_and(|h| h.sync.sets.iter().all(|set| set.members.len() == 1))
    };
    cluster.lab().kill("node-3", What::Host).unwrap();
    cluster.until("node-3 leaves the synchronous set", 60, |v| confirming(v) == 1 && known(v));
    let load = cluster.load();
    cluster.lab().kill("node-1", What::Postgres).unwrap();
    let moved = cluster.until("the other standby accepts writes", 60, |v| {
        v.epoch > before.epoch && v.run.as_ref().is_some_and(|r| r.outcome.is_some())
    });
    assert_eq!(moved.primary.unwrap().as_str(), "node-2");
    load.reach(200);
    nothing_lost(&load.end(&cluster));
    cluster.lab().heal("node-3").unwrap();
    cluster.steady();
    cluster.until("node-3 is synchronous again", 60, |v| confirming(v) == 2);
}

#[test]
fn the_primarys_agent_freezes_and_the_guard_fences() {
    let mut cluster = Cluster::start(short_lease());
    cluster.steady_at("node-1");
    nothing_lost(&cluster.once(Event::Freeze));
    let log = std::fs::read_to_string(cluster.file("node-1", "state/guard.log")).unwrap();
    assert!(log.contains("the guard paused the server"), "{log}");
    cluster.steady();
}

#[test]
fn the_primary_is_partitioned_from_all_nodes() {
    let mut cluster = Cluster::start(short_lease());
    cluster.steady_at("node-1");
    nothing_lost(&cluster.once(Event::Cut));
    // The partition is over: the node rejoins as a standby, and its diverged WAL is saved.
    let view = cluster.steady();
    assert_ne!(view.primary.unwrap().as_str(), "node-1");
    assert!(cluster.directory.path().join("lab/node-1/state/forks").exists());
}

#[test]
fn the_whole_cluster_restarts() {
    let mut cluster = Cluster::start(short_lease());
    let before = cluster.steady();
    for node in ["node-1", "node-2", "node-3"] {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    for node in ["node-1", "node-2", "node-3"] {
        cluster.lab().heal(node).unwrap();
    }
    let view = cluster.until("writable again automatically", 60, |v| {
        quorate_lab::measure::is_steady(v) && v.epoch > before.epoch
    });
    assert!(view.primary.is_some());
}

/// During network maintenance, an operator knows more than the failure detector.
#[test]
fn a_hold_blocks_automatic_failover() {
    let mut cluster = Cluster::start(quick());
    let before = cluster.steady_at("node-1");
    let output = cluster.runs(&["hold", "--for", "10m", "--reason", "the switch is replaced"]);
    assert!(output.contains("automatic role changes are suspended for 10 min"), "{output}");
    cluster.lab().kill("node-1", What::Host).unwrap();
    let held = cluster.until("the reason why failover is blocked", 60, |v| {
        let reports = |text: &str| text.contains("is blocked: ") && text.contains("the switch is");
        v.records.iter().any(|r| reports(&r.record.text))
    });
    assert_eq!(held.epoch, before.epoch);
    cluster.runs(&["resume"]);
    cluster.until("another primary", 60, |v| {
        v.epoch > before.epoch && v.primary.as_ref().is_some_and(|p| p.as_str() != "node-1")
    });
    cluster.lab().heal("node-1").unwrap();
    cluster.steady();
}

#[test]
fn nodes_that_have_all_lost_their_disks_create_no_database() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    for node in crate::harness::NODES {
        cluster.lab().kill(node, What::Host).unwrap();
        for directory in ["data", "state"] {
            std::fs::remove_dir_all(cluster.file(node, directory)).unwrap();
        }
    }
    crate::harness::NODES.iter().for_each(|node| cluster.lab().heal(node).unwrap());
    crate::harness::comes_true("the finding", 60, || {
        let (_, status) = cluster.json("status");
        let findings = status["findings"].as_array().unwrap();
        let has_refused =
            status["nodes"][0]["report"]["complaint"].to_string().contains("has had a primary");
        has_refused && findings.iter().any(|finding| finding["code"] == "cluster_emptied")
    });
    assert!(!cluster.file("node-1", "data/PG_VERSION").exists());
}
