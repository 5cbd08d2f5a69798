//! Releasing a cluster: its servers keep running as plain, unmanaged PostgreSQL.

use crate::harness::{Cluster, quick};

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
    let pid = |node: &str| quorate::os::postmaster(&cluster.dir(node).join("data")).unwrap();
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
