//! Probes of real servers: the plane's own endpoint, PostgreSQL and Prometheus.

use std::process::{Command, Stdio};

use quorate_lab::Options;
use quorate_model::probe::ProbeState::{self, Degraded, Failed, Healthy, Unknown};
use quorate_model::runbook::Awaits;
use quorate_model::view::ClusterView;

use crate::harness::{Cluster, Killed, Terminal, free_port, quick};

const RUNBOOK: &str = "\
id: smoke
title: Smoke test
steps:
  - {id: wait, title: Wait, check: {that: \"probes.exists(p, p.name == 'queue' && p.value < 1)\", timeout: 5m}}
  - {id: close, title: Close, task: \"Queue: ${probes.filter(p, p.name == 'queue').map(p, p.value)}\"}
";

#[test]
fn real_services_are_probed_and_a_runbook_waits_for_them() {
    let mut cluster = Cluster::start(Options { regions: 3, ..quick() });
    cluster.steady_at("node-1");
    cluster.sql("node-1", &["CREATE TABLE queue AS SELECT 7.5 AS depth"]).unwrap();
    let (plane, database) =
        (cluster.lab().plane_http_address().unwrap(), cluster.lab().postgres_ports()["node-1"]);
    let (address, closed) = (format!("127.0.0.1:{}", free_port()), free_port());
    // It accepts connections, and never answers.
    let silent = std::net::TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let directory = cluster.directory.path().to_owned();
    let scrape = format!(
        "global: {{scrape_interval: 1s}}\nscrape_configs: [{{job_name: q, static_configs: [{{targets: ['{plane}']}}]}}]\n"
    );
    std::fs::write(directory.join("prometheus.yml"), scrape).unwrap();
    let mut server = Command::new("prometheus");
    server.args([
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=tsdb",
        &format!("--web.listen-address={address}"),
    ]);
    let prometheus = Killed(server.current_dir(&directory).stderr(Stdio::null()).spawn().unwrap());
    let prometheus_query = |query: &str| {
        format!("prometheus: {{url: 'http://{address}', query: '{query}'}}, fail_below: 1")
    };
    let probes = [
        (
            "queue",
            format!(
                "sql: {{client: {{address: '127.0.0.1:{database}'}}, query: TABLE queue}}, warn_above: 5"
            ),
        ),
        (
            "field",
            format!(
                "http: {{url: 'http://{}/primary', field: /node}}, equals: node-1",
                cluster.lab().http_address("node-1").unwrap()
            ),
        ),
        ("missing", format!("http: {{url: 'http://{plane}/nothing'}}")),
        ("port", format!("tcp: '127.0.0.1:{closed}', region: region-2")),
        (
            "hangs",
            format!("http: {{url: 'http://{}/'}}, timeout_ms: 200", silent.local_addr().unwrap()),
        ),
        ("scraped", prometheus_query("quorate_probe_healthy{probe=\"field\"}")),
        ("absent", prometheus_query("no_such_metric")),
    ];
    let file: String = probes
        .iter()
        .map(|(name, probe)| format!("  - {{name: {name}, interval_ms: 250, {probe}}}\n"))
        .collect();
    cluster.edit_file("plane/probes.yaml", "", &format!("probes:\n{file}"));
    std::fs::create_dir(cluster.lab().dir().join("plane/runbooks")).unwrap();
    cluster.edit_file("plane/runbooks/smoke.yaml", "", RUNBOOK);
    cluster.runs(&["reload", "--reason", "probes"]);
    let states = |view: &ClusterView| {
        view.probes.iter().map(|probe| probe.state).collect::<Vec<ProbeState>>()
    };
    let is_alerted = |view: &ClusterView| {
        view.records.iter().any(|r| r.record.text.starts_with("probe hangs is unknown"))
    };
    let view = cluster.until("each probe's state", 90, |view| {
        states(view) == [Degraded, Healthy, Failed, Failed, Unknown, Healthy, Unknown]
            && is_alerted(view)
    });
    let regions = quorate_engine::regions::assess(&[&view, &view]);
    // The node counts for each cluster, and the shared probe once.
    assert!(regions[1].score > Some(0.5) && regions[1].score < Some(0.67), "{regions:?}");
    assert!(regions[1].failed_checks.iter().any(|check| check.starts_with("probe port is failed")));
    let identity = cluster.lab().identity("operator");
    let console = Terminal::start(
        80,
        24,
        &format!("{} console --identity {}", env!("CARGO_BIN_EXE_quorate"), identity.display()),
    );
    console.wait("WRITE PATH");
    console.keys(&["v"]);
    console.wait("7.5 is above 5");

    cluster.runs(&["runbook", "start", "smoke"]);
    cluster.run_awaits("wait", Awaits::Cluster);
    cluster.sql("node-1", &["UPDATE queue SET depth = 0.25"]).unwrap();
    assert_eq!(cluster.run_awaits("close", Awaits::Done).current.unwrap().text, "Queue: 0.25");
    drop(prometheus);
    cluster.until("an unanswered probe to be unknown", 30, |view| view.probes[5].state == Unknown);
}
