//! Releasing a cluster: its servers keep running as plain, unmanaged PostgreSQL.

use quorate_lab::{Options, What};
use quorate_os::Process;

use crate::harness::{Cluster, comes_true, quick};

/// The token that `quorate release` prints, to pass when releasing the next node.
pub fn word_of(output: &str) -> String {
    let word = output.split("--released ").last().unwrap();
    word.split_whitespace().next().unwrap().to_owned()
}

#[test]
fn a_cluster_is_given_back_and_its_servers_go_on() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    cluster.ok(&primary, "create table mine as select generate_series(1, 100) i");
    let unlogged = cluster.fill_unlogged(&primary, "pg_default");
    let mut standbys: Vec<String> = ["node-1", "node-2", "node-3"]
        .map(String::from)
        .into_iter()
        .filter(|n| *n != primary)
        .collect();
    let (last, first) = (standbys.pop().unwrap(), standbys.pop().unwrap());
    cluster.lab().kill_plane().unwrap();
    let pid = |node: &str| quorate_os::postmaster(&cluster.dir(node).join("data")).unwrap();
    let before = [&primary, &first, &last].map(|node| pid(node));

    let release = |node: &str, more: &[&str]| {
        let all = [&["--output", "table"], more].concat();
        cluster.on_host(node, "release", &all)
    };
    // The primary cannot go first: the other two could elect a new one.
    let (output, code) = release(&primary, &["--begin", &primary]);
    assert!(code == Some(3) && output.contains("of the standbys before the primary"), "{output}");
    let (output, code) = release(&first, &["--begin", &last]);
    assert_eq!(code, Some(2), "{output}");
    let (output, code) = release(&first, &["--begin", &first]);
    assert!(code == Some(0) && output.contains("is released"), "{output}");
    let first_named = word_of(&output);
    // The second standby has to wait for the primary, and a wrong token is rejected.
    let (output, code) = release(&last, &["--begin", &last]);
    assert!(code == Some(3) && output.contains("release the primary next"), "{output}");
    let wrong = format!("{last}=12345678");
    let (output, code) = release(&primary, &["--begin", &primary, "--released", &wrong]);
    assert!(code == Some(3) && output.contains("is not the release token"), "{output}");
    let (output, code) = release(&primary, &["--begin", &primary, "--released", &first_named]);
    assert!(code == Some(0), "{output}");
    let named = format!("{first_named},{}", word_of(&output));
    let (output, code) =
        release(&last, &["--begin", &last, "--released", &named, "--primary", &primary]);
    assert!(code == Some(0), "{output}");

    let after = [&primary, &first, &last].map(|node| pid(node));
    assert_eq!(after, before, "a server was stopped");
    // Write for longer than a lease: nothing fences the primary, and both standbys replicate.
    let began = std::time::Instant::now();
    while began.elapsed() < std::time::Duration::from_secs(8) {
        cluster.ok(&primary, "insert into mine values (0)");
    }
    let rows = cluster.count(&primary, "mine");
    for node in [&first, &last] {
        cluster.client_sees("replication", 20, || cluster.count(node, "mine") == rows);
    }
    // An agent refuses to start, and `pg_ctl` can restart the servers.
    let (output, code) = cluster.on_host(&primary, "agent", &[]);
    assert!(code == Some(3) && output.contains("this node was released"), "{output}");
    // The standby goes first: it must start with its primary's settings, and none of quorate's.
    let file = |node: &str, name: &str| cluster.dir(node).join(name).display().to_string();
    for node in [&first, &primary] {
        let (data, log) = (file(node, "data"), file(node, "plain.log"));
        cluster.postgres("pg_ctl", &["-D", &data, "-l", &log, "-m", "fast", "-w", "restart"]);
        assert_eq!(cluster.ok(node, "show restart_after_crash"), ["on"], "{node}");
    }
    cluster.ok(&primary, "insert into mine values (0)");
    for node in [&first, &last] {
        cluster.client_sees("replication", 20, || cluster.count(node, "mine") == rows + 1);
    }
    assert_eq!(cluster.check_unlogged(&primary), unlogged);
}

#[test]
fn a_release_that_is_interrupted_before_it_kills_the_guard_leaves_the_primary_running() {
    let options = Options { nodes: 1, synchronous_standbys: 0, lease_ms: 4_000, ..quick() };
    let mut cluster = Cluster::start(options);
    let pids = cluster.steady().nodes[0].report.clone().unwrap().pids;
    cluster.lab().kill_plane().unwrap();
    let agent = Process::of(pids.agent).unwrap();
    let marker = format!("now; agent: {} {}; release token: 12345678\n", agent.pid, agent.started);
    std::fs::write(cluster.file("node-1", "state/released"), marker).unwrap();
    cluster.lab().freeze("node-1", What::Agent, true).unwrap();
    comes_true("the guard has left", 20, || !quorate_os::runs(pids.guard.unwrap()));

    let (output, code) = cluster.on_host("node-1", "release", &["--begin", "node-1"]);
    assert!(code == Some(0) && word_of(&output) == "node-1=12345678", "{output}");
    assert!(!agent.still_runs());
    assert_eq!(quorate_os::postmaster(&cluster.file("node-1", "data")), pids.postmaster);
    cluster.ok("node-1", "CREATE TABLE mine ()");
}
