//! An idle cluster is polled less often, and faults are still detected.

use quorate_lab::{Options, What};
use rustix::process::Signal;

use crate::harness::{Cluster, NODES, comes_true, quick};

impl Cluster {
    /// Inserts a row and waits until every agent skips a peer probe. Returns the primary.
    fn is_idle(&self) -> String {
        let invariants = self.invariants.as_ref().unwrap();
        invariants.client_goes_on();
        self.ok(&self.primary(), "CREATE TABLE IF NOT EXISTS r (); INSERT INTO r DEFAULT VALUES");
        invariants.client_is_silent();
        for node in NODES {
            self.until("idle polling", 90, |view| {
                let its = view.nodes.iter().filter(|n| n.node.as_str() == node);
                let mut probes = its.flat_map(|n| &n.report).flat_map(|report| &report.peers);
                probes.any(|probe| probe.unasked.is_some())
            });
        }
        self.primary()
    }
}

#[test]
fn an_idle_cluster_detects_a_setting_a_promotion_a_frozen_server_and_a_dead_host() {
    let mut cluster = Cluster::start(Options { lease_ms: 5_000, ..quick() });
    let primary = cluster.is_idle();
    cluster.ok(&primary, "CREATE ROLE hasty LOGIN; ALTER ROLE hasty SET synchronous_commit = off");
    cluster.until("a warning", 30, |view| cluster.why_of(view, &primary).contains("hasty"));
    cluster.ok(&primary, "DROP ROLE hasty");

    let primary = cluster.is_idle();
    let standby = NODES.into_iter().find(|node| *node != primary).unwrap();
    let server = cluster.server(standby);
    // The server may be killed before it responds.
    let _ = cluster.ask(standby, "SELECT pg_promote(false)");
    comes_true("the server is killed", 30, || !server.still_runs());

    let (primary, before) = (cluster.is_idle(), cluster.steady().epoch);
    quorate_os::signal(cluster.server(&primary).pid, Signal::STOP);
    cluster.until("the next epoch", 60, |view| view.epoch > before);

    let (primary, before) = (cluster.is_idle(), cluster.steady().epoch);
    cluster.lab().kill(&primary, What::Host).unwrap();
    cluster.until("the next epoch", 60, |view| view.epoch > before);
    cluster.lab().heal(&primary).unwrap();
    assert_eq!(cluster.count(&cluster.primary(), "r"), 4);
}
