//! A cluster on which nobody writes is asked less often, and misses nothing for it.

use quorate::lab::{Options, What};
use rustix::process::Signal;

use crate::{Cluster, NODES, quick};

impl Cluster {
    /// Every agent has left a hello out; returns the primary.
    fn rests(&self) -> String {
        self.calm();
        for node in NODES {
            self.until("rest", 90, |view| {
                let its = view.nodes.iter().filter(|n| n.node.as_str() == node);
                let mut probes = its.flat_map(|n| &n.report).flat_map(|report| &report.peers);
                probes.any(|probe| probe.unasked.is_some())
            });
        }
        self.primary()
    }
}

#[test]
fn at_rest_a_setting_a_frozen_server_and_a_dead_host_are_found() {
    let mut cluster = Cluster::start(Options { lease_ms: 5_000, ..quick() });
    // Their client writes all the time.
    assert_eq!(cluster.laws.take().unwrap().broken(), [""; 0]);
    let primary = cluster.rests();
    cluster.ok(&primary, "CREATE ROLE hasty LOGIN; ALTER ROLE hasty SET synchronous_commit = off");
    cluster.until("that role", 30, |view| cluster.why_of(view, &primary).contains("hasty"));
    cluster.ok(&primary, "DROP ROLE hasty");

    let (primary, before) = (cluster.rests(), cluster.calm().epoch);
    quorate::agent::host::signal(cluster.server(&primary).pid, Signal::STOP);
    cluster.until("the next epoch", 60, |view| view.epoch > before);

    let (primary, before) = (cluster.rests(), cluster.calm().epoch);
    cluster.lab().kill(&primary, What::Host).unwrap();
    cluster.until("the next epoch", 60, |view| view.epoch > before);
    cluster.lab().heal(&primary).unwrap();
    cluster.calm();
}
