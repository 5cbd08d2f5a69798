//! What clients behind PgBouncer and HAProxy notice of a role change.
//! `cargo bench --bench routes -- [switchover|host|haproxy]`.

#![allow(clippy::unwrap_used, reason = "a benchmark that fails has no result")]

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_config::Identity;
use quorate_lab::measure::{self, Event};
use quorate_lab::ports::Block;
use quorate_lab::{Lab, Options, What};
use quorate_model::route::{Login, RouteState};
use quorate_model::view::ClusterView;
use quorate_wire::Client;
use quorate_wire::outbound::Postgres;

const RUNS: usize = 20;
const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");
const WRITE: &str = "SELECT pg_logical_emit_message(true, 'bench', '')";

struct Site {
    lab: Lab,
    client: Client,
    directory: tempfile::TempDir,
}

impl Site {
    fn start(options: Options) -> Self {
        let directory = tempfile::Builder::new().prefix("qb-").tempdir_in("/tmp").unwrap();
        let options = Options { stabilise_s: 1, ..options };
        let lab =
            Lab::create(&directory.path().join("lab"), options, PROGRAM.as_ref(), |_| {}).unwrap();
        let client = Client::of(&Identity::read(&lab.identity("operator")).unwrap()).unwrap();
        Self { lab, client, directory }
    }

    /// Waits for a steady cluster whose routes work and whose primary is not `former`, and returns that.
    async fn primary(&self, former: &str) -> String {
        let is_ready = |view: &ClusterView| {
            let is_new = view.primary.as_ref().is_some_and(|primary| primary.as_str() != former);
            is_new
                && measure::is_steady(view)
                && view.routes.iter().all(|route| route.state == RouteState::Routed)
        };
        measure::until(&self.client, Duration::from_secs(90), "a steady cluster", is_ready)
            .await
            .unwrap()
            .primary
            .unwrap()
            .to_string()
    }

    fn run(&self, arguments: &[&str]) {
        let mut command = Command::new(PROGRAM);
        command
            .args(arguments)
            .args(["--reason", "benchmark"])
            .env("QUORATE_IDENTITY", self.lab.identity("operator"));
        assert!(command.stdout(Stdio::null()).status().unwrap().success());
    }
}

/// Writes through `port` until stopped, and returns when each write was acknowledged.
async fn write(port: u16, stop: Arc<AtomicBool>) -> Vec<Instant> {
    let login = Login {
        host: "127.0.0.1".into(),
        port,
        user: None,
        database: None,
        password_file: None,
        ca: None,
    };
    let (mut times, mut connection) = (vec![], None);
    while !stop.load(Ordering::SeqCst) {
        if connection.is_none() {
            connection = Postgres::connect(&login).await.ok();
        }
        match &connection {
            Some(server) if server.rows(WRITE).await.is_ok() => times.push(Instant::now()),
            _ => connection = None,
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    times
}

/// The ends of the longest gap between acknowledgements.
fn outage(times: &[Instant]) -> (Instant, Instant) {
    times.windows(2).map(|two| (two[0], two[1])).max_by_key(|(from, until)| *until - *from).unwrap()
}

fn report(what: &str, mut milliseconds: Vec<f64>) -> f64 {
    milliseconds.sort_by(f64::total_cmp);
    println!(
        "{what}: median {:.0} ms, worst {:.0} ms",
        milliseconds[RUNS / 2],
        milliseconds[RUNS - 1]
    );
    milliseconds[RUNS / 2]
}

async fn switchover() {
    let mut direct = Site::start(Options::default());
    direct.lab.target().prepare(Duration::from_secs(60)).await.unwrap();
    let figures =
        measure::run(&mut direct.lab, Event::Switchover, RUNS, false, |_, _| {}).await.unwrap();
    direct.lab.down(false).unwrap();
    let outage = report("direct outage", figures.outages_ms);
    let (site, mut waits, mut failed) =
        (Site::start(Options { pgbouncer: true, ..Options::default() }), vec![], 0);
    let (at, port) = (site.directory.path(), site.lab.pgbouncer_port().unwrap().to_string());
    std::fs::write(at.join("script.sql"), WRITE).unwrap();
    for _ in 0..RUNS {
        let primary = site.primary("").await;
        let mut pgbench = Command::new("pgbench");
        pgbench.args([
            "-n",
            "-l",
            "-R",
            "200",
            "-T",
            "3",
            "-f",
            "script.sql",
            "-h",
            "127.0.0.1",
            "-p",
            &port,
            "-U",
            "postgres",
        ]);
        let mut pgbench =
            pgbench.arg("postgres").current_dir(at).stdout(Stdio::null()).spawn().unwrap();
        let log = at.join(format!("pgbench_log.{}", pgbench.id()));
        while !log.exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        site.run(&["switchover", "--confirm", &primary]);
        assert!(pgbench.try_wait().unwrap().is_none(), "pgbench ended before the switchover did");
        failed += usize::from(!pgbench.wait().unwrap().success());
        let log = std::fs::read_to_string(log).unwrap();
        waits.push(
            log.lines()
                .map(|line| line.split(' ').nth(2).unwrap().parse::<f64>().unwrap() / 1e3)
                .fold(0.0, f64::max),
        );
    }
    let wait = report("longest wait through PgBouncer", waits);
    println!(
        "{:.2} times the direct outage; {failed} runs had a failed transaction",
        wait / outage
    );
    site.lab.down(false).unwrap();
}

async fn host() {
    let (mut site, mut outages) =
        (Site::start(Options { pgbouncer: true, lease_ms: 1_000, ..Options::default() }), vec![]);
    for _ in 0..RUNS {
        let (primary, stop) = (site.primary("").await, Arc::<AtomicBool>::default());
        let writes = tokio::spawn(write(site.lab.pgbouncer_port().unwrap(), Arc::clone(&stop)));
        site.run(&["reset-limits"]);
        site.lab.kill(&primary, What::Host).unwrap();
        let is_over = |view: &ClusterView| {
            view.run
                .as_ref()
                .is_some_and(|run| run.outcome.is_some() && run.body.to.node.as_str() != primary)
        };
        measure::until(&site.client, Duration::from_secs(60), "the failover", is_over)
            .await
            .unwrap();
        site.lab.heal(&primary).unwrap();
        site.primary(&primary).await;
        stop.store(true, Ordering::SeqCst);
        let (from, until) = outage(&writes.await.unwrap());
        outages.push((until - from).as_secs_f64() * 1e3);
    }
    report("outage through PgBouncer after a host failure, with a 1 s lease", outages);
    site.lab.down(false).unwrap();
}

async fn haproxy() {
    let (mut site, mut ports) = (
        Site::start(Options { agents: false, plane: false, ..Options::default() }),
        Block::reserve().unwrap(),
    );
    let (port, at, nodes) =
        (ports.take().unwrap(), site.lab.dir().to_owned(), site.lab.postgres_ports().clone());
    let servers: Vec<String> = nodes
        .iter()
        .map(|(node, port)| format!("  server {node} 127.0.0.1:{port} disabled\n"))
        .collect();
    let text = format!(
        "global\n  stats socket {}/admin.sock mode 666 level admin\nlisten db\n  mode tcp\n  retries 0\n  bind 127.0.0.1:{port}\n",
        at.display()
    );
    std::fs::write(at.join("haproxy.cfg"), text + &servers.concat()).unwrap();
    let mut proxy = Command::new("/usr/sbin/haproxy")
        .args(["-db", "-q", "-f", "haproxy.cfg"])
        .current_dir(&at)
        .spawn()
        .unwrap();
    let route = format!(
        "routes: [{{name: proxy, nodes: [node-3], client: {{address: '127.0.0.1:{port}'}}, haproxy: {{socket: admin.sock, backend: db}}}}]\n"
    );
    std::fs::write(
        at.join("cluster.yaml"),
        std::fs::read_to_string(at.join("cluster.yaml")).unwrap() + &route,
    )
    .unwrap();
    nodes.keys().for_each(|node| site.lab.start_agent(node).unwrap());
    site.lab.start_plane().unwrap();
    let mut delays = vec![];
    for _ in 0..RUNS {
        let (primary, stop) = (site.primary("").await, Arc::<AtomicBool>::default());
        let to = if primary == "node-1" { "node-2" } else { "node-1" };
        let [direct, proxied] =
            [nodes[to], port].map(|port| tokio::spawn(write(port, Arc::clone(&stop))));
        site.run(&["switchover", "--to", to, "--confirm", &primary]);
        site.primary(&primary).await;
        stop.store(true, Ordering::SeqCst);
        delays.push(
            outage(&proxied.await.unwrap())
                .1
                .saturating_duration_since(direct.await.unwrap()[0])
                .as_secs_f64()
                * 1e3,
        );
    }
    report("first write through HAProxy after the first direct one", delays);
    let _ = (proxy.kill(), proxy.wait());
    site.lab.down(false).unwrap();
}

#[tokio::main]
async fn main() {
    let named: Vec<String> =
        std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let wanted = |name: &str| named.is_empty() || named.iter().any(|word| word == name);
    if wanted("switchover") {
        switchover().await;
    }
    if wanted("host") {
        host().await;
    }
    if wanted("haproxy") {
        haproxy().await;
    }
}
