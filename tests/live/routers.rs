//! A real HAProxy with the documented configuration: clients that know only its address follow the
//! primary, and are not left on a former primary.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_lab::{Target, What, measure};
use tokio_postgres::NoTls;

use crate::harness::{Cluster, NODES, comes_true, free_port, quick, short_lease};

struct Router {
    process: Child,
    write: u16,
    read: u16,
}

impl Drop for Router {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Sends one request as a health check would. Returns the status code and the whole response.
fn ask(address: &str, method: &str, target: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    write!(stream, "{method} {target} HTTP/1.0\r\n\r\n").unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let code = text.split(' ').nth(1).and_then(|c| c.parse().ok());
    (code.unwrap_or_else(|| panic!("{text:?}")), text)
}

impl Cluster {
    fn http_address(&self, node: &str) -> String {
        self.lab.as_ref().unwrap().http_address(node).unwrap()
    }
    fn code(&self, node: &str, target: &str) -> u16 {
        ask(&self.http_address(node), "OPTIONS", target).0
    }
    /// Starts HAProxy with the documented configuration, changing only the addresses.
    fn router(&self) -> Router {
        let (write, read) = (free_port(), free_port());
        let mut text = std::fs::read_to_string("docs/haproxy.cfg").unwrap();
        for (number, node) in NODES.iter().enumerate() {
            let postgres = self.lab.as_ref().unwrap().postgres_ports()[*node];
            let address = self.http_address(node);
            let address = address.split(':').nth(1).unwrap();
            let documented = format!("10.0.0.{}:5432 check port 7421", number + 1);
            assert_eq!(text.matches(&documented).count(), 3);
            text = text.replace(&documented, &format!("127.0.0.1:{postgres} check port {address}"));
        }
        text = text.replace("bind :5000", &format!("bind 127.0.0.1:{write}"));
        text = text.replace("bind :5001", &format!("bind 127.0.0.1:{read}"));
        let file = self.directory.path().join("haproxy.cfg");
        std::fs::write(&file, text).unwrap();
        let log = std::fs::File::create(self.directory.path().join("haproxy.log")).unwrap();
        let program = ["/usr/sbin/haproxy", "haproxy"]
            .into_iter()
            .find(|p| Command::new(p).arg("-v").stdout(Stdio::null()).status().is_ok())
            .expect("haproxy is not installed: tests/prepare");
        let process = Command::new(program)
            .args(["-db", "-f"])
            .arg(file)
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        Router { process, write, read }
    }
    /// Runs a statement through the router. Returns the first column, or the error message.
    fn through(&self, port: u16, statement: &str) -> Result<Vec<String>, String> {
        self.runtime.block_on(async {
            let settings = format!(
                "host=127.0.0.1 port={port} user=postgres dbname=postgres connect_timeout=3"
            );
            let words = |e: tokio_postgres::Error| e.to_string();
            let (client, connection) =
                tokio_postgres::connect(&settings, NoTls).await.map_err(words)?;
            tokio::spawn(connection);
            let rows = client.simple_query(statement).await.map_err(words)?;
            let first = |m| match m {
                tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0).map(ToOwned::to_owned),
                _ => None,
            };
            Ok(rows.into_iter().filter_map(first).collect())
        })
    }
}

#[test]
fn clients_behind_haproxy_go_where_the_role_goes() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let router = cluster.router();
    let target = Target {
        nodes: [("router".to_owned(), router.write)].into(),
        simulated: false,
        redis: None,
        password: None,
    };
    cluster.runtime.block_on(target.prepare(Duration::from_secs(30))).unwrap();
    let load = cluster.load_on(target);
    for round in 0..3 {
        let before = cluster.steady();
        let primary = before.primary.clone().unwrap();
        let node = primary.as_str();
        // An idle session, which does not notice when its host is gone.
        let idle = cluster.runtime.block_on(async {
            let settings = format!("host=127.0.0.1 port={} user=postgres", router.write);
            let (client, connection) = tokio_postgres::connect(&settings, NoTls).await.unwrap();
            (client, tokio::spawn(connection))
        });
        if round == 0 {
            // Sessions outlive an agent restart that takes longer than the quick checks allow.
            let log = cluster.directory.path().join("haproxy.log");
            let is_down = |list: &str| {
                let down = format!("Server {list}/{node} is DOWN");
                std::fs::read_to_string(&log).unwrap().contains(&down)
            };
            // A server that has never passed a check is down at its first failure. `read` is checked last.
            comes_true("HAProxy has checked the primary", 10, || is_down("read"));
            cluster.lab().kill(node, What::Agent).unwrap();
            comes_true("HAProxy notices", 10, || is_down("primary"));
            cluster.lab().start_agent(node).unwrap();
            assert_eq!(cluster.steady().epoch, before.epoch);
            cluster.runtime.block_on(idle.0.simple_query("SELECT 1")).unwrap();
        }
        match round {
            0 => _ = cluster.lab().kill(node, What::Postgres).unwrap(),
            1 => cluster
                .runtime
                .block_on(measure::switchover(&cluster.client, &cluster.identity, &primary))
                .unwrap(),
            // Freeze the whole host: it closes no connection and does not respond.
            _ => _ = cluster.lab().freeze(node, What::Host, true).unwrap(),
        }
        let moved = cluster.until("a new primary", 60, |v| {
            v.epoch > before.epoch && v.primary.is_some() && v.primary != before.primary
        });
        load.reach(200);
        comes_true("the old session is closed", 20, || idle.1.is_finished());
        let holder = moved.primary.unwrap();
        let takes: Vec<&str> = NODES
            .into_iter()
            .filter(|n| *n != node && cluster.code(n, "/primary") == 200)
            .collect();
        assert_eq!(takes, [holder.as_str()]);
        cluster.lab().heal(node).unwrap();
    }
    let report = load.end(&cluster);
    println!("{report:?}");
    assert_eq!(report.unverified, "", "{report:?}");
    assert_eq!((report.lost, report.overlaps), (0, 0), "{report:?}");
    cluster.steady();
    // Readers are spread over the standbys.
    let reads = |_| cluster.through(router.read, "select pg_is_in_recovery()");
    comes_true("both standbys serve readers", 20, || {
        NODES.iter().filter(|n| cluster.code(n, "/replica?lag=16MB") == 200).count() == 2
    });
    // HAProxy drops the new primary from the readers only after three checks.
    comes_true("readers reach only standbys", 10, || {
        (0..8).map(reads).all(|answer| answer == Ok(vec!["t".into()]))
    });
}

#[test]
fn every_http_path_returns_the_expected_status() {
    let mut cluster = Cluster::start(short_lease());
    let view = cluster.steady_at("node-1");
    let paths = [
        "/",
        "/primary",
        "/master",
        "/leader",
        "/read-write",
        "/replica",
        "/replica?lag=16MB",
        "/sync",
        "/async",
        "/read-only",
        "/health",
        "/liveness",
        "/readiness",
        "/standby-leader",
        "/other",
    ];
    let row = |node: &str| paths.map(|path| cluster.code(node, path));
    let primary = [200, 200, 200, 200, 200, 503, 503, 503, 503, 200, 200, 200, 200, 503, 404];
    let standby = [503, 503, 503, 503, 503, 200, 200, 200, 503, 200, 200, 200, 200, 503, 404];
    comes_true("the expected status codes", 10, || {
        [row("node-1"), row("node-2"), row("node-3")] == [primary, standby, standby]
    });
    let address = cluster.http_address("node-1");
    let (code, text) = ask(&address, "GET", "/primary");
    let body: serde_json::Value =
        serde_json::from_str(text.split("\r\n\r\n").nth(1).unwrap()).unwrap();
    assert_eq!(
        (code, &body["role"], &body["epoch"]),
        (200, &"primary".into(), &view.epoch.0.into())
    );
    let left = body["lease_left_ms"].as_u64().unwrap();
    assert!(left > 0 && left <= 2_000, "{text}");
    for (method, expected) in [("HEAD", 200), ("OPTIONS", 200), ("POST", 405)] {
        let (code, text) = ask(&address, method, "/primary");
        assert_eq!((code, text.split("\r\n\r\n").nth(1)), (expected, Some("")), "{text}");
    }
    // Silent connections are closed, and do not block other clients.
    let mut silent: Vec<TcpStream> =
        (0..300).map(|_| TcpStream::connect(&address).unwrap()).collect();
    assert_eq!(cluster.code("node-1", "/primary"), 200);
    silent[0].set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    assert_eq!(silent[0].read(&mut [0; 64]).unwrap_or(0), 0);
    // Once partitioned from the voters, the node stops answering as primary by its own clock.
    cluster.lab().cut("node-1").unwrap();
    comes_true("node-1 answers 503", 20, || cluster.code("node-1", "/primary") == 503);
    comes_true("another node answers 200", 60, || {
        ["node-2", "node-3"].iter().any(|n| cluster.code(n, "/primary") == 200)
    });
    assert_eq!(cluster.code("node-1", "/primary"), 503);
}
