//! Nodes that know each other by IPv6 addresses alone.

use quorate_lab::What;
use quorate_lab::measure::Event;

use crate::harness::{Cluster, NODES, nothing_lost, quick};

#[test]
fn votes_streaming_rewind_and_clone_use_ipv6() {
    // Where loopback has no such address, a mapped one is still written and opened as one.
    let host = if std::net::TcpListener::bind("[::1]:0").is_ok() { "::1" } else { "::ffff:7f00:1" };
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let edit = |path: std::path::PathBuf, how: &dyn Fn(&str) -> String| {
        std::fs::write(&path, how(&std::fs::read_to_string(&path).unwrap())).unwrap();
    };
    cluster.lab().kill_plane().unwrap();
    for node in NODES {
        cluster.sql(node, &["ALTER SYSTEM SET listen_addresses = '127.0.0.1, ::1'"]).unwrap();
    }
    for node in NODES {
        cluster.lab().kill(node, What::Host).unwrap();
        edit(cluster.file(node, "agent.yaml"), &|text| {
            let lines = text.lines().take_while(|line| *line != "routes:");
            let moved = |line: &str| match line.strip_prefix("listen: 127.0.0.1") {
                Some(port) => format!("listen: \"[{host}]{port}\"\n"),
                None => format!("{line}\n"),
            };
            lines.map(moved).collect()
        });
    }
    let named = format!("\"{host}\"");
    edit(cluster.lab().dir().join("cluster.yaml"), &|text| text.replace("127.0.0.1", &named));
    for node in NODES {
        cluster.lab().heal(node).unwrap();
    }
    cluster.lab().start_plane().unwrap();
    cluster.steady();
    let (former, _) = cluster.others();
    nothing_lost(&cluster.once(Event::Kill));
    cluster.steady();
    let upstream = "SELECT sender_host FROM pg_stat_wal_receiver";
    cluster.until_sql(&former, upstream, host);

    cluster.lab().kill(&former, What::Host).unwrap();
    std::fs::rename(cluster.file(&former, "data"), cluster.file(&former, "gone")).unwrap();
    cluster.lab().heal(&former).unwrap();
    cluster.until_sql(&former, upstream, host);
}
