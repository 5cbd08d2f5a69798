//! A primary whose lease lapses is paused, and continues with its sessions and its unlogged rows if it regains the lease.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_lab::{Options, What};
use quorate_model::state::ClusterState;
use quorate_os as os;
use quorate_os::Process;
use rustix::process::Signal;

use crate::harness::{Cluster, NODES, comes_true, short_lease};

/// A primary with unlogged rows, and a session that keeps committing without waiting for a disk or a standby.
struct Served {
    cluster: Cluster,
    server: Process,
    acknowledged: Arc<AtomicU64>,
    session: tokio::task::JoinHandle<()>,
}

impl Served {
    fn start(options: Options) -> Self {
        // Long enough for any test to act during the pause.
        let cluster = Cluster::prepared(options, |lab| {
            for node in NODES {
                crate::harness::edit(
                    &lab.join(node).join("agent.yaml"),
                    "\npostgres:\n",
                    "\nmax_pause_s: 60\npostgres:\n",
                );
            }
        });
        cluster.steady_at("node-1");
        cluster.ok("node-1", "create unlogged table carts as select generate_series(1, 1000)");
        cluster.ok("node-1", "create table hasty(i int)");
        let place = format!("host=127.0.0.1 port={} user=postgres", cluster.port("node-1"));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&acknowledged);
        let session = cluster.runtime.spawn(async move {
            let (client, connection) =
                tokio_postgres::connect(&place, tokio_postgres::NoTls).await.unwrap();
            tokio::spawn(connection);
            let write =
                "set synchronous_commit = off; insert into hasty values (1); select pg_sleep(0.01)";
            while client.batch_execute(write).await.is_ok() {
                count.fetch_add(1, Ordering::SeqCst);
            }
        });
        let served = Self { server: cluster.server("node-1"), cluster, acknowledged, session };
        served.commits();
        served
    }

    fn count(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }

    fn commits(&self) {
        let before = self.count();
        comes_true("the session to commit", 30, || self.count() > before + 10);
    }

    /// Waits for the pause, and returns the most commits that the session may have seen when it ends.
    fn is_paused(&self) -> u64 {
        let all = || os::processes::with_descendants(std::iter::once(self.server.pid));
        comes_true("the pause", 30, || {
            all().into_iter().all(|pid| !os::runs(pid) || os::pausing::is_paused(pid))
        });
        assert!(self.server.still_runs(), "the server was killed");
        // One reply may be on its way.
        self.count() + 1
    }

    fn goes_on(&self) {
        self.commits();
        let view = self.cluster.steady();
        assert_eq!(view.primary.unwrap().as_str(), "node-1");
        assert!(self.server.still_runs() && !self.session.is_finished());
        assert_eq!(self.cluster.count("node-1", "carts"), 1000);
    }
}

impl Cluster {
    pub(crate) fn replace_guard(&self, node: &str) {
        let state = self.node(node).join("state");
        let old = quorate_fencing::guard::guards_of(&state)[0];
        os::signal(old, Signal::KILL);
        comes_true("a new guard", 30, || {
            let asked = quorate_fencing::guard::Guard::adopt(&state);
            !os::runs(old) && asked.is_ok_and(|(_, armed)| armed.is_some())
        });
    }
}

#[test]
fn a_primary_rides_out_a_partition_and_the_deaths_of_its_guard_and_agent() {
    let mut served = Served::start(short_lease());
    for node in ["node-2", "node-3"] {
        served.cluster.lab().cut(node).unwrap();
    }
    let most = served.is_paused();
    served.cluster.until("the pause to be shown", 30, |view| {
        let mut reports = view.nodes.iter().filter_map(|node| node.report.as_ref());
        view.state == ClusterState::Critical && reports.any(|report| report.vote.is_paused)
    });
    println!("{}", served.cluster.quorate(&["status", "--output", "table"]).1);
    served.cluster.replace_guard("node-1");
    // The agent is the server's parent, whose exit must not wake it.
    served.cluster.lab().kill("node-1", What::Agent).unwrap();
    served.is_paused();
    served.cluster.lab().start_agent("node-1").unwrap();
    // An agent that finds no guard kills the server.
    let agent = served.cluster.lab().status()[0].pids.agent;
    served.cluster.until("the new agent to adopt the guard", 30, |view| {
        let mut reports = view.nodes.iter().filter_map(|node| node.report.as_ref());
        reports.any(|report| report.pids.agent == agent && report.pids.guard.is_some())
    });
    served.cluster.replace_guard("node-1");
    assert!(served.count() <= most, "a paused server acknowledged a commit");
    for node in ["node-2", "node-3"] {
        served.cluster.lab().heal(node).unwrap();
    }
    served.goes_on();
}

#[test]
fn a_primary_outlasts_the_stop_of_its_agent_under_a_hold() {
    let mut served = Served::start(short_lease());
    served.cluster.runs(&["hold", "--for", "10m", "--reason", "work on the agent"]);
    os::signal(served.cluster.lab().status()[0].pids.agent, Signal::TERM);
    served.is_paused();
    served
        .cluster
        .until("the plane to give up on it", 30, |view| view.state == ClusterState::Critical);
    served.cluster.lab().start_agent("node-1").unwrap();
    served.commits();
    served.cluster.runs(&["resume"]);
    served.goes_on();
}

#[test]
fn a_replaced_primary_is_killed_without_running_again() {
    let mut served = Served::start(Options { synchronous_standbys: 0, ..short_lease() });
    served.cluster.lab().cut("node-1").unwrap();
    let most = served.is_paused();
    served.cluster.move_away("node-1");
    served.is_paused();
    served.cluster.lab().heal("node-1").unwrap();
    comes_true("the server to be killed", 30, || !served.server.still_runs());
    comes_true("the session to end", 30, || served.session.is_finished());
    assert!(served.count() <= most, "a paused server acknowledged a commit");
    served.cluster.steady();
}
