//! A client that writes during a test.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_lab::{Target, What, load};
use quorate_model::state::Verdict;

use crate::harness::Cluster;

/// Clients that write to every node, whichever is primary.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    running: tokio::task::JoinHandle<load::Report>,
}

impl Load {
    pub(crate) fn reach(&self, more: u64) {
        let wanted = self.count.load(Ordering::Relaxed) + more;
        let end = Instant::now() + Duration::from_secs(60);
        while self.count.load(Ordering::Relaxed) < wanted {
            assert!(Instant::now() < end, "no write was acknowledged for a minute");
            std::thread::yield_now();
        }
    }
    pub(crate) fn end(self, cluster: &Cluster) -> load::Report {
        self.stop.store(true, Ordering::SeqCst);
        cluster.runtime.block_on(self.running).unwrap()
    }
}

impl Cluster {
    pub(crate) fn load(&mut self) -> Load {
        let target = self.lab().target();
        self.runtime.block_on(target.prepare(Duration::from_secs(20))).unwrap();
        self.load_on(target)
    }

    /// Starts the load on a target that is already prepared.
    pub(crate) fn load_on(&self, target: Target) -> Load {
        let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let running = self.runtime.spawn({
            let (stop, count) = (Arc::clone(&stop), Arc::clone(&count));
            async move { load::run(&target, stop, count).await }
        });
        let load = Load { stop, count, running };
        load.reach(200);
        load
    }

    /// Commits on the primary, and keeps that WAL from its standbys until the server is killed.
    pub(crate) fn commit_unreplicated(&mut self, primary: &str, sql: &str) {
        // A paused sender would make the client's commits wait.
        self.invariants.as_ref().unwrap().client_is_silent();
        for sender in self.ok(primary, "SELECT pid FROM pg_stat_replication") {
            super::signal("STOP", &sender);
        }
        self.ok(primary, &format!("SET synchronous_commit = local; {sql}"));
    }

    /// Loses the primary's host with WAL that only it has, and brings it back after the failover.
    pub(crate) fn crash_diverged(&mut self, primary: &str) {
        self.commit_unreplicated(primary, "SELECT pg_logical_emit_message(true, 'x', 'y')");
        self.lab().kill(primary, What::Host).unwrap();
        self.until("a new primary", 60, |view| {
            view.primary.as_ref().is_some_and(|node| node.as_str() != primary)
        });
        self.lab().heal(primary).unwrap();
    }

    /// Kills the host and waits until that is detected, so that later checks do not see a stale
    /// status.
    pub(crate) fn ends(&mut self, node: &str) {
        self.lab().kill(node, What::Host).unwrap();
        self.until("the failure is detected", 30, |v| {
            v.nodes.iter().any(|n| n.node.as_str() == node && n.verdict >= Verdict::Suspect)
        });
    }
}
