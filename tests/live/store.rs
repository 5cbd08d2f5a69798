//! A voter's store on a full or failing disk. A voter never grants what it cannot save.

use quorate_lab::What;
use quorate_model::Span;
use quorate_model::observation::NodeReport;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;

use crate::harness::{Cluster, FailingDisk, SmallDisk, comes_true, nothing_lost, quick};

fn report<'a>(view: &'a ClusterView, node: &str) -> Option<&'a NodeReport> {
    view.nodes.iter().find(|n| n.node.as_str() == node).and_then(|n| n.report.as_ref())
}

fn with_small_disk(node: &str) -> (Cluster, SmallDisk) {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    cluster.ends(node);
    let disk = SmallDisk::under(&cluster.node(node).join("state"), "2m");
    cluster.lab().heal(node).unwrap();
    cluster.until("the node is healthy and votes again", 60, |v| {
        report(v, node).is_some_and(|r| r.vote.votes) && quorate_lab::measure::is_steady(v)
    });
    (cluster, disk)
}

/// A voter with a full disk must show in the status before a failover needs its vote.
#[test]
fn a_voter_with_a_full_disk_cannot_vote_and_reports_it_in_advance() {
    let (mut cluster, disk) = with_small_disk("node-3");
    let before = cluster.steady();
    disk.fill();
    let shown = cluster.until("the reason on the screen", 20, |v| {
        let space =
            |r: &NodeReport| r.disks.iter().any(|r| r.what == "state" && r.free < 128 << 10);
        v.state == ClusterState::Degraded
            && v.why.contains("node-3: no vote")
            && report(v, "node-3").is_some_and(space)
    });
    let three = report(&shown, "node-3").unwrap();
    assert!(!three.vote.votes && three.complaint.contains("Free some space"), "{three:?}");
    // Now the vote is needed: no node is elected, and no epoch is wasted on attempts.
    let load = cluster.load();
    let primary = before.primary.clone().unwrap();
    cluster.lab().kill(primary.as_str(), What::Host).unwrap();
    let free = |v: &ClusterView| {
        v.state == ClusterState::Critical
            && report(v, "node-2").is_some_and(|r| r.vote.lease_left == Span::ZERO)
    };
    let waiting = cluster.until("the failed primary's lease to expire", 30, free);
    assert_eq!(waiting.epoch, before.epoch, "no node can be elected");
    disk.free_space();
    let after = cluster.until("a new primary without help", 60, |v| {
        v.primary.as_ref().is_some_and(|p| *p != primary)
            && v.run.as_ref().is_some_and(|r| r.outcome.is_some())
    });
    assert!(after.epoch.0 <= before.epoch.0 + 2, "{} after {}", after.epoch, before.epoch);
    load.reach(200);
    nothing_lost(&load.end(&cluster));
    cluster.lab().heal(primary.as_str()).unwrap();
    cluster.steady();
}

/// The other voters keep the lease alive. The primary requests a switchover, which succeeds.
#[test]
fn a_primary_with_a_full_disk_keeps_its_lease_until_it_is_switched_over() {
    let (mut cluster, disk) = with_small_disk("node-1");
    let view = cluster.steady_at("node-1");
    let load = cluster.load();
    disk.fill();
    let asks = |v: &ClusterView| {
        v.state == ClusterState::Degraded
            && v.why.contains("node-1: no vote")
            && v.why.contains("a switchover is automatic")
    };
    cluster.until("the announcement", 20, asks);
    let carried = |v: &ClusterView| {
        let held = report(v, "node-1").and_then(|r| r.holding.as_ref());
        held.is_some_and(|h| h.promised_by.len() == 2)
    };
    cluster.until("lease grants from both peers", 20, carried);
    load.reach(10);
    let moved = cluster.until("a new primary", 60, |v| {
        v.primary.as_ref().is_some_and(|p| p.as_str() != "node-1")
            && v.run.as_ref().is_some_and(|r| r.outcome.is_some())
    });
    let plan = moved.run.unwrap().body;
    assert!(plan.kind.is_planned() && plan.epoch == view.epoch, "{plan:?}");
    load.reach(200);
    nothing_lost(&load.end(&cluster));
    disk.free_space();
    cluster.steady();
}

/// A voter must not answer from a store that failed, or it could forget its vote after a restart.
#[test]
fn a_voter_whose_disk_fails_exits_and_votes_again_only_from_a_new_file() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let (node, disk) = (cluster.node("node-3"), FailingDisk::of(&cluster, "node-3"));
    let (environment, flag, below) = (disk.environment(), &disk.flag, node.join("state"));
    cluster.lab().kill("node-3", What::Agent).unwrap();
    cluster.lab().start_agent_in(&environment, "node-3").unwrap();
    let agent = cluster.lab().status()[2].pids.agent;
    cluster.until("the restarted agent to report", 30, |v| {
        quorate_lab::measure::is_steady(v)
            && report(v, "node-3").is_some_and(|r| r.pids.agent == agent && r.vote.votes)
    });
    cluster.steady_at("node-1");
    let load = cluster.load();
    std::fs::write(flag, "").unwrap();
    cluster.runs(&["switchover", "--to", "node-2", "--confirm", "node-1"]);
    comes_true("the agent to exit", 30, || !quorate_os::runs(agent));
    let log = std::fs::read_to_string(node.join("agent.log")).unwrap();
    assert!(log.contains("so this process exits"), "{log}");
    cluster.until("node-2 is primary", 60, |v| {
        v.primary.as_ref().is_some_and(|p| p.as_str() == "node-2")
    });
    // Restarted on the failing disk, the node serves but does not vote.
    let inode = |name: &str| {
        use std::os::unix::fs::MetadataExt as _;
        std::fs::metadata(below.join(name)).unwrap().ino()
    };
    let before = inode("agent.sqlite");
    cluster.lab().start_agent_in(&environment, "node-3").unwrap();
    cluster.until("it has no vote", 30, |v| v.why.contains("node-3: no vote"));
    assert_eq!(inode("agent.sqlite"), before);
    std::fs::remove_file(flag).unwrap();
    cluster.until("it votes again", 30, |v| report(v, "node-3").is_some_and(|r| r.vote.votes));
    assert_ne!(inode("agent.sqlite"), before, "the store is copied to a new file");
    cluster.steady();
    load.reach(200);
    nothing_lost(&load.end(&cluster));
}

/// Lease grants written to a deleted file would be lost at the next start.
#[test]
fn a_store_deleted_under_its_agent_is_recreated() {
    deleted_under_its_agent(&["agent.sqlite", "agent.sqlite-wal", "agent.sqlite-shm"]);
}

/// Without its WAL, the SQLite file only has the state of the last checkpoint.
#[test]
fn a_store_wal_deleted_under_its_agent_is_recreated() {
    deleted_under_its_agent(&["agent.sqlite-wal"]);
}

fn deleted_under_its_agent(files: &[&str]) {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let stores = ["node-1", "node-2", "node-3"].map(|node| cluster.dir(node).join("state"));
    for directory in &stores {
        for name in files {
            let _ = std::fs::remove_file(directory.join(name));
        }
    }
    comes_true("every store is there again", 20, || {
        stores.iter().all(|directory| directory.join(files[0]).exists())
    });
    cluster.steady();
    cluster.ok("node-1", "create table acked as select generate_series(1,55)");
    for node in ["node-1", "node-2", "node-3"] {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    for node in ["node-1", "node-2", "node-3"] {
        cluster.lab().heal(node).unwrap();
    }
    // The stores survived, so the epochs continue.
    let view = cluster.until("another epoch", 90, |v| {
        quorate_lab::measure::is_steady(v) && v.epoch > quorate_model::Epoch(2)
    });
    let primary = view.primary.unwrap().to_string();
    assert_eq!(cluster.count(&primary, "acked"), 55);
}

/// The data was written in an epoch, but no voter remembers any.
#[test]
fn bootstrap_is_refused_on_data_from_an_epoch_that_no_voter_remembers() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let places = ["node-1", "node-2", "node-3"].map(|node| cluster.dir(node).join("state"));
    for (node, state) in ["node-1", "node-2", "node-3"].into_iter().zip(&places) {
        cluster.lab().kill(node, What::Host).unwrap();
        std::fs::rename(state, state.with_extension("volume")).unwrap();
    }
    for node in ["node-1", "node-2", "node-3"] {
        cluster.lab().heal(node).unwrap();
    }
    let view = cluster.until("the bootstrap node's refusal", 40, |v| {
        report(v, "node-1").is_some_and(|r| r.complaint.contains("cannot bootstrap"))
    });
    assert_eq!(view.primary, None, "{}", view.why);
    // The volumes are mounted under running agents, which must not overwrite them.
    for state in &places {
        std::fs::rename(state, state.with_extension("empty")).unwrap();
        std::fs::rename(state.with_extension("volume"), state).unwrap();
    }
    let logs = places.each_ref().map(|state| state.with_file_name("agent.log"));
    comes_true("every agent exits to load its store", 30, || {
        logs.iter()
            .all(|log| std::fs::read_to_string(log).unwrap().contains("this process did not write"))
    });
    for node in ["node-1", "node-2", "node-3"] {
        // The guard may or may not still be running.
        let _ = cluster.lab().kill(node, What::Host);
        cluster.lab().heal(node).unwrap();
    }
    cluster.steady();
}
