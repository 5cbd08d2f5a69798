//! A real Prometheus scrapes a lab, with the alert rules and dashboard queries in `assets`.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};

use quorate_lab::What;
use serde_json::Value;

use crate::harness::{Cluster, NODES, comes_true, free_port, quick};

/// The status and body of a GET request; `None` if nothing answers.
pub(crate) fn get(address: &str, path: &str) -> Option<(u16, String)> {
    let (mut stream, mut reply) = (std::net::TcpStream::connect(address).ok()?, String::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
    stream.read_to_string(&mut reply).ok()?;
    let (head, body) = reply.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

impl Cluster {
    /// Checks that the plane exports these metrics, and that an alert rule reads each.
    pub(crate) fn exports(&mut self, metrics: &[&str]) {
        let plane = self.lab().plane_http_address().unwrap();
        for metric in metrics {
            assert!(OPTIONAL.contains(metric), "{metric}");
            assert!(
                include_str!("../../assets/monitoring/alerts.yml").contains(metric),
                "{metric}"
            );
            comes_true(metric, 30, || {
                get(&plane, "/metrics").unwrap().1.lines().any(|line| line.starts_with(metric))
            });
        }
    }
}

/// Metrics of alert rules that a plain lab lacks. The tests of their features check them.
const OPTIONAL: [&str; 9] = [
    "quorate_job_failing",
    "quorate_link_up",
    "quorate_rpo_estimate_seconds",
    "quorate_rpo_target_seconds",
    "quorate_plane_ready",
    "quorate_route_up",
    "quorate_probe_healthy",
    "quorate_backup_current",
    "quorate_backup_failures",
];

pub(crate) struct Prometheus(Child, String);

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/assets/monitoring/alerts.yml");

impl Prometheus {
    /// With the shipped rules, and `more` configuration.
    pub(crate) fn start(directory: &std::path::Path, targets: &[String], more: &str) -> Self {
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [{RULES:?}]\n\
             scrape_configs: [{{job_name: quorate, static_configs: [{{targets: {targets:?}}}]}}]\n{more}"
        );
        std::fs::write(directory.join("prometheus.yml"), config).unwrap();
        let (address, mut server) =
            (format!("127.0.0.1:{}", free_port()), Command::new("prometheus"));
        server.args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=tsdb",
            "--log.level=error",
        ]);
        server.arg(format!("--web.listen-address={address}")).current_dir(directory);
        Self(server.spawn().unwrap(), address)
    }

    /// The values of an instant query, without those that are not numbers.
    pub(crate) fn query(&self, query: &str) -> Vec<f64> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let reply = get(&self.1, &format!("/api/v1/query?query={encoded}")).unwrap_or_default();
        let reply: Value = serde_json::from_str(&reply.1).unwrap_or_default();
        let series = reply["data"]["result"].as_array().into_iter().flatten();
        let values = series.filter_map(|series| series["value"][1].as_str()?.parse::<f64>().ok());
        values.filter(|value| value.is_finite()).collect()
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// What `promtool` objects to. The documented names that end in `_ms` are known to offend it.
fn lint(address: &str) -> Vec<String> {
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut promtool = promtool.spawn().unwrap();
    let page = get(address, "/metrics").unwrap().1;
    promtool.stdin.take().unwrap().write_all(page.as_bytes()).unwrap();
    let found = String::from_utf8(promtool.wait_with_output().unwrap().stderr).unwrap();
    let known = "_ms metric names should not contain abbreviated units";
    found.lines().filter(|line| !line.ends_with(known)).map(String::from).collect()
}

#[test]
fn prometheus_scrapes_a_lab_and_a_failover_fires_its_alert() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.steady().primary.unwrap();
    let channel =
        format!("channels: [{{name: a, syslog: {{server: '127.0.0.1:{}'}}}}]", free_port());
    cluster.edit_file("plane/notifications.yaml", "", &channel);
    cluster.runs(&["reload", "--reason", "a channel, for its metric"]);
    let plane = cluster.lab().plane_http_address().unwrap();
    let agents = NODES.map(|node| cluster.lab().http_address(node).unwrap());
    let targets: Vec<String> = agents.into_iter().chain([plane.clone()]).collect();
    assert!(Command::new("promtool").args(["check", "rules", RULES]).status().unwrap().success());
    let prometheus = Prometheus::start(cluster.directory.path(), &targets, "");

    comes_true("all targets are scraped", 90, || prometheus.query("sum(up)") == [4.0]);
    comes_true("the deep check passes", 60, || get(&plane, "/health/deep").unwrap().0 == 200);
    let firing = || prometheus.query("ALERTS{alertname='QuorateFailover', alertstate='firing'}");
    assert_eq!((firing(), prometheus.query("failover_total")), (vec![], vec![0.0]));
    cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
    comes_true("the alert fires", 60, || !firing().is_empty());
    let promoted = format!("sum(quorate_agent_primary{{node!='{primary}'}})");
    comes_true("another agent reports a primary", 60, || prometheus.query(&promoted) == [1.0]);

    let dashboard = include_str!("../../assets/monitoring/dashboard.json");
    let dashboard: Value = serde_json::from_str(&dashboard.replace("$cluster", "lab")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    for target in panels.flat_map(|panel| panel["targets"].as_array().unwrap()) {
        let query = target["expr"].as_str().unwrap();
        comes_true(query, 60, || !prometheus.query(query).is_empty());
    }
    // A rule with a misspelt metric would never fire.
    let rules = std::fs::read_to_string(RULES).unwrap();
    let expressions = rules.lines().filter_map(|line| line.trim().strip_prefix("expr:"));
    let words = expressions.flat_map(|e| e.split(|c: char| c != '_' && !c.is_alphabetic()));
    for metric in words.filter(|word| word.contains('_') && !OPTIONAL.contains(word)) {
        comes_true(metric, 60, || !prometheus.query(metric).is_empty());
    }
    for target in &targets {
        assert_eq!(lint(target), [""; 0], "{target}");
    }
}
