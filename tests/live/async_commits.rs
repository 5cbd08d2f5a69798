//! Data-loss assessment for asynchronous commits, when `synchronous_standbys` is raised in
//! cluster.yaml or an operator stops the primary.

use quorate_lab::{Options, What};
use quorate_model::loss::LossAssessment;
use quorate_model::view::ClusterView;

use crate::harness::{Cluster, quick, signal};

fn lone() -> Options {
    Options { synchronous_standbys: 0, ..quick() }
}

/// How many standbys a commit waits for, as reported by the primary.
fn confirming(view: &ClusterView) -> Option<usize> {
    let mut holding = view.nodes.iter().filter_map(|n| n.report.as_ref()?.holding.as_ref());
    holding.next().map(|h| h.sync.k)
}

/// Sets `synchronous_standbys: 1` in cluster.yaml and restarts the agents and the plane.
fn raise(cluster: &mut Cluster) {
    let file = cluster.directory.path().join("lab/cluster.yaml");
    let text = std::fs::read_to_string(&file).unwrap();
    let (from, to) = ("synchronous_standbys: 0", "synchronous_standbys: 1");
    assert!(text.contains(from), "{text}");
    std::fs::write(&file, text.replace(from, to)).unwrap();
    for node in crate::harness::NODES {
        cluster.lab().kill(node, What::Agent).unwrap();
        cluster.lab().start_agent(node).unwrap();
    }
    cluster.lab().kill_plane().unwrap();
    cluster.lab().start_plane().unwrap();
}

/// PostgreSQL shows the new setting immediately, but commits wait only after the checkpointer has
/// applied it, which can take minutes if it is busy.
#[test]
fn a_synchronous_set_counts_only_after_the_checkpointer_applies_it() {
    let mut cluster = Cluster::start(lone());
    cluster.steady_at("node-1");
    let checkpointer = "select pid from pg_stat_activity where backend_type = 'checkpointer'";
    let checkpointer = cluster.ok("node-1", checkpointer).remove(0);
    signal("STOP", &checkpointer);
    raise(&mut cluster);
    let asks = "select count(*) from pg_stat_activity where query = 'CHECKPOINT'";
    cluster.client_sees("a checkpoint to be asked for", 60, || cluster.ok("node-1", asks) != ["0"]);
    assert!(!cluster.ok("node-1", "show synchronous_standby_names")[0].is_empty());
    let assessment = cluster.expected_loss();
    assert!(!matches!(assessment, LossAssessment::None { .. }), "{assessment}");
    signal("CONT", &checkpointer);
    cluster.client_sees("zero data loss is proved", 60, || {
        matches!(cluster.expected_loss(), LossAssessment::None { .. })
    });
}

/// No new epoch is needed, and earlier rows count as replicated only once a standby has them.
#[test]
fn raising_synchronous_standbys_needs_no_new_epoch() {
    let mut cluster = Cluster::start(lone());
    let epoch = cluster.steady_at("node-1").epoch;
    cluster.ok("node-1", "create table alone as select generate_series(1, 500) i");
    raise(&mut cluster);
    cluster.until("a commit waits for one", 60, |v| confirming(v) == Some(1));
    cluster.client_sees("zero data loss is proved", 60, || {
        matches!(cluster.expected_loss(), LossAssessment::None { .. })
    });
    assert_eq!(cluster.steady().epoch, epoch, "the primary must not change");
    cluster.lab().kill("node-1", What::Host).unwrap();
    let moved = cluster.until("another node accepts writes", 60, |v| {
        v.epoch > epoch && v.run.as_ref().is_some_and(|r| r.outcome.is_some())
    });
    let primary = moved.primary.unwrap();
    assert_eq!(cluster.count(primary.as_str(), "alone"), 500);
    cluster.lab().heal("node-1").unwrap();
    cluster.steady();
}

/// After a clean shutdown the end of WAL is known, so failover is automatic and loses nothing,
/// although commits were asynchronous.
#[test]
fn an_asynchronous_primary_that_is_stopped_manually_fails_over() {
    let cluster = Cluster::start(lone());
    let epoch = cluster.steady_at("node-1").epoch;
    cluster.ok("node-1", "create table alone as select generate_series(1, 500) i");
    let data = cluster.file("node-1", "data").display().to_string();
    cluster.postgres("pg_ctl", &["-D", &data, "-m", "fast", "-w", "stop"]);
    let moved = cluster.until("a node accepts writes", 60, |v| {
        v.epoch > epoch && v.run.as_ref().is_some_and(|r| r.outcome.is_some())
    });
    let primary = moved.primary.unwrap();
    assert_ne!(primary.as_str(), "node-1");
    assert_eq!(cluster.count(primary.as_str(), "alone"), 500);
    cluster.steady();
}
