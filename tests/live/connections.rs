//! Servers that accept no new connections: a frozen postmaster, and exhausted connection slots.

use std::time::{Duration, Instant};

use quorate_model::state::{ClusterState, Verdict};
use quorate_model::view::ClusterView;
use quorate_os as os;
use rustix::process::Signal;

use crate::harness::{Cluster, nothing_lost, quick, short_lease};

fn verdict<'a>(view: &'a ClusterView, node: &str) -> (Verdict, &'a str) {
    let found = view.nodes.iter().find(|n| n.node.as_str() == node);
    found.map_or((Verdict::Unknown, ""), |n| (n.verdict, &n.why))
}

/// New clients hang while existing sessions still work, so health checks must open new connections.
#[test]
fn a_frozen_postmaster_causes_a_failover() {
    let mut cluster = Cluster::start(short_lease());
    cluster.steady_at("node-1");
    let server = cluster.server("node-1");
    let load = cluster.load();
    os::signal(server.pid, Signal::STOP);
    cluster.until("node-1 is not healthy any more", 20, |v| {
        verdict(v, "node-1").0 > Verdict::Degraded
    });
    cluster.until("another node becomes primary", 60, |v| {
        v.primary.as_ref().is_some_and(|p| p.as_str() != "node-1")
            && v.run.as_ref().is_some_and(|r| r.outcome.is_some())
    });
    load.reach(100);
    nothing_lost(&load.end(&cluster));
    cluster.steady();
}

/// A server that responds with "too many clients already" is working; that is no reason to fail
/// over.
#[test]
fn a_server_without_a_free_connection_is_degraded_and_stays_primary() {
    let mut cluster = Cluster::start(quick());
    let before = cluster.steady_at("node-1");
    let port = cluster.lab().postgres_ports()["node-1"];
    let load = cluster.load();
    let settings = format!("host=127.0.0.1 port={port} user=postgres dbname=postgres");
    let mut clients = Vec::new();
    let end = Instant::now() + Duration::from_secs(60);
    // One refusal is not enough: a slot that the agent used briefly is free again afterwards.
    let full = loop {
        match cluster.runtime.block_on(tokio_postgres::connect(&settings, tokio_postgres::NoTls)) {
            Ok((client, connection)) => {
                clients.push((client, cluster.runtime.spawn(connection)));
                continue;
            }
            Err(error) => assert!(error.code().is_some_and(|c| c.code() == "53300"), "{error:?}"),
        }
        let view = cluster.until("the status", 10, |_| true);
        let (verdict, why) = verdict(&view, "node-1");
        if verdict == Verdict::Degraded && why.contains("53300") {
            break view;
        }
        assert!(Instant::now() < end, "node-1 is {verdict:?}: {why}");
        std::thread::sleep(Duration::from_millis(25));
    };
    assert_eq!(full.epoch, before.epoch);
    // Several leases.
    let end = Instant::now() + Duration::from_secs(10);
    while Instant::now() < end {
        load.reach(10);
        let view = cluster.until("the status", 10, |_| true);
        assert!(verdict(&view, "node-1").0 <= Verdict::Degraded, "{:?}", verdict(&view, "node-1"));
        assert_eq!((&view.epoch, &view.primary), (&before.epoch, &before.primary));
    }
    drop(clients);
    let after = cluster.steady();
    assert_eq!((after.epoch, after.primary), (before.epoch, before.primary));
    let report = load.end(&cluster);
    assert_eq!((report.lost, report.overlaps, report.failed), (0, 0, 0), "{report:?}");
}

/// The agent uses a reserved superuser slot, so it can connect when ordinary clients cannot.
#[test]
fn a_server_full_of_ordinary_clients_is_degraded_and_stays_primary() {
    let cluster = Cluster::start(quick());
    let before = cluster.steady();
    let primary = before.primary.clone().unwrap();
    cluster.ok(primary.as_str(), "CREATE ROLE app LOGIN");
    let port = cluster.lab.as_ref().unwrap().postgres_ports()[primary.as_str()];
    let settings = format!("host=127.0.0.1 port={port} user=app dbname=postgres");
    // Keep connecting, to take any slot that becomes free.
    let clients = cluster.runtime.spawn(async move {
        let mut clients = Vec::new();
        loop {
            match tokio_postgres::connect(&settings, tokio_postgres::NoTls).await {
                Ok((client, connection)) => clients.push((client, tokio::spawn(connection))),
                Err(_) => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
            }
        }
    });
    let seen = cluster.until("refused connections to be reported", 30, |v| {
        v.state == ClusterState::Degraded && v.why.contains("non-superuser connection slots")
    });
    assert_eq!((seen.primary, seen.epoch), (before.primary.clone(), before.epoch));
    clients.abort();
    assert_eq!(cluster.steady().primary, before.primary);
}

#[test]
fn agents_that_restart_on_a_full_server_leave_a_connection_for_a_superuser() {
    const OWN: &str = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'quorate' \
        AND backend_start < now() - interval '2 s'";
    let mut cluster = Cluster::start(quorate_lab::Options { lease_ms: 10_000, ..quick() });
    cluster.steady_at("node-1");
    cluster.sql("node-1", &["CREATE ROLE app LOGIN"]).unwrap();
    let server = format!("host=127.0.0.1 port={} user=app dbname=postgres", cluster.port("node-1"));
    cluster.lab().kill("node-1", quorate_lab::What::Agent).unwrap();
    cluster.until_sql("node-1", OWN, "0");
    let connect =
        || cluster.runtime.block_on(tokio_postgres::connect(&server, tokio_postgres::NoTls)).ok();
    let clients = Vec::from_iter(std::iter::from_fn(connect));
    assert!(clients.len() > 20, "{}", clients.len());

    cluster.lab().heal("node-1").unwrap();
    cluster.until("a full server", 30, |view| {
        view.findings.iter().any(|one| one.code == "connections_full")
    });
    // One query, because its backend keeps the last connection for a moment after it has ended.
    cluster.until_sql("node-1", &format!("SELECT ({OWN}) BETWEEN 1 AND 2"), "t");
}
