//! TLS between the servers of a cluster that began without it. `tests/owners` has a new installation.

use std::net::TcpListener;

use quorate_lab::measure::Event;
use quorate_lab::{Engine, Options};
use quorate_wire::redis::Error;

use crate::harness::{Cluster, NODES, edit, free_port, nothing_lost, quick};

/// The port from which a replica streams.
fn upstream_port(cluster: &Cluster, node: &str) -> Option<u16> {
    let info: String = cluster.redis(node, &["INFO", "replication"]).ok()?;
    let port = info.lines().find_map(|line| line.strip_prefix("master_port:"))?;
    if info.contains("master_link_status:up") { port.parse().ok() } else { None }
}

fn until_encrypted(cluster: &mut Cluster, tls_ports: [u16; 3]) {
    let primary = cluster.steady().primary.unwrap().to_string();
    let streams = "SELECT count(*) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) WHERE ssl";
    cluster.until_sql(&primary, streams, "2");
    let port = tls_ports[NODES.iter().position(|node| *node == primary).unwrap()];
    for node in NODES.into_iter().filter(|node| *node != primary) {
        cluster.until_sql(
            node,
            "SELECT conninfo ~ 'sslmode=(require|verify)' FROM pg_stat_wal_receiver",
            "t",
        );
        cluster.client_sees("a replica on the TLS port", 60, || {
            upstream_port(cluster, node) == Some(port)
        });
    }
    let plain_client: Result<(), Error> = cluster.redis(&primary, &["SET", "plain", "yes"]);
    assert_eq!(plain_client, Ok(()));
}

#[test]
fn a_running_cluster_turns_to_tls_only_when_every_pair_can() {
    let tls_ports = NODES.map(|_| free_port());
    let options = Options { engine: Engine::PostgresRedis, ..quick() };
    let mut cluster = Cluster::prepared(options, |lab| {
        for (node, port) in NODES.iter().zip(tls_ports) {
            let line = format!("node_id: {node}\n");
            edit(&lab.join("cluster.yaml"), &line, &format!("{line}    redis_tls_port: {port}\n"));
        }
    });
    let before = cluster.steady_at("node-1");
    let (load, plain_port) = (cluster.load(), upstream_port(&cluster, "node-2").unwrap());
    let directory = cluster.lab().dir().join("shared").display().to_string();
    cluster.runs(&["config", "export", &directory]);
    cluster.edit_file("shared/cluster.yaml", "nodes:", "replication_tls: true\nnodes:");

    let squatter = TcpListener::bind(("127.0.0.1", tls_ports[0])).unwrap();
    cluster.runs(&["config", "apply", &directory, "--reason", "test"]);
    cluster.until("a finding about the port", 60, |view| {
        view.findings.iter().any(|one| one.code == "encryption_blocked")
    });
    assert_eq!(upstream_port(&cluster, "node-2"), Some(plain_port));

    drop(squatter);
    until_encrypted(&mut cluster, tls_ports);
    assert_eq!(cluster.steady().epoch, before.epoch);
    cluster.switch_over(&[]);
    until_encrypted(&mut cluster, tls_ports);
    load.reach(200);
    nothing_lost(&load.end(&cluster));

    nothing_lost(&cluster.once(Event::Kill));
    until_encrypted(&mut cluster, tls_ports);
}
