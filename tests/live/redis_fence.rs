//! A Redis that loses its lease stops accepting writes, and keeps its keys.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use quorate_lab::{Engine, Options, What};
use quorate_os as os;

use crate::harness::{Cluster, NODES, comes_true, quick};

const KEYS: usize = 5_000;

/// A primary with keys that both replicas have confirmed.
struct Filled {
    cluster: Cluster,
    primary: String,
    replicas: [String; 2],
    pid: u32,
}

impl Filled {
    fn start(engine: Engine, lease_ms: u64) -> Self {
        let cluster = Cluster::start(Options { engine, lease_ms, ..quick() });
        let (primary, replicas) = cluster.others();
        let fill = format!("for n = 1, {KEYS} do redis.call('set', 'order:' .. n, 'x') end");
        cluster.redis::<()>(&primary, &["EVAL", &fill, "0"]).unwrap();
        let info: String = cluster.redis(&primary, &["INFO", "server"]).unwrap();
        let pid = quorate_wire::redis::Info::parse(&info).number("process_id").unwrap();
        let filled = Self { cluster, primary, replicas, pid: pid.try_into().unwrap() };
        filled.until_all_have_the_keys();
        filled
    }

    fn keys(&self, node: &str) -> usize {
        self.cluster.redis::<Vec<String>>(node, &["KEYS", "order:*"]).map_or(0, |keys| keys.len())
    }

    fn until_all_have_the_keys(&self) {
        comes_true("every node has the keys", 90, || NODES.iter().all(|n| self.keys(n) == KEYS));
    }

    fn lose_replicas(&mut self) {
        for node in &self.replicas {
            self.cluster.lab().kill(node, What::Host).unwrap();
        }
    }

    /// The same process refuses writes and has the keys, also after the guard's deadline.
    fn is_demoted(&self) {
        comes_true("writes are refused", 30, || {
            let written = self.cluster.redis::<()>(&self.primary, &["SET", "late", "1"]);
            written.is_err_and(|error| error.is("READONLY"))
        });
        let state = self.cluster.dir(&self.primary).join("state");
        comes_true("the guard is disarmed", 30, || {
            quorate_fencing::guard::Guard::adopt(&state).is_ok_and(|(_, at)| at.is_none())
        });
        // The guard and the agent each disconnect the clients, so only an answer counts.
        comes_true("the keys are listed", 30, || {
            let keys = self.cluster.redis::<Vec<String>>(&self.primary, &["KEYS", "order:*"]);
            keys.inspect(|keys| assert_eq!(keys.len(), KEYS)).is_ok()
        });
        assert!(os::runs(self.pid));
    }

    fn recovers(&mut self) {
        NODES.iter().for_each(|node| self.cluster.lab().heal(node).unwrap());
        comes_true("a node accepts writes", 90, || {
            NODES.iter().any(|node| self.cluster.redis::<()>(node, &["SET", "new", "1"]).is_ok())
        });
        self.until_all_have_the_keys();
    }

    /// Starts a script that never ends, and waits until Redis reports it.
    fn run_script(&self, start: &str) {
        let limit = ["CONFIG", "SET", "busy-reply-threshold", "100"];
        self.cluster.redis::<()>(&self.primary, &limit).unwrap();
        let script = format!("{start} while true do end");
        assert!(self.cluster.redis::<()>(&self.primary, &["EVAL", &script, "0"]).is_err());
        assert!(self.cluster.redis::<()>(&self.primary, &["PING"]).unwrap_err().is("BUSY"));
    }
}

#[test]
fn the_last_copy_outlives_a_lease_of_one_second() {
    let mut filled = Filled::start(Engine::Redis, 1_000);
    let port = filled.cluster.lab().redis_ports()[&filled.primary];
    let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    filled.lose_replicas();
    client.set_read_timeout(Some(std::time::Duration::from_secs(30))).unwrap();
    assert_eq!(client.read(&mut [0]).unwrap(), 0, "clients are disconnected");
    filled.is_demoted();
    filled.recovers();
}

#[test]
fn writes_wait_through_a_lapse_and_the_same_connection_goes_on() {
    for engine in [Engine::Redis, Engine::PostgresRedis] {
        let mut filled = Filled::start(engine, 2_000);
        let epoch = filled.cluster.steady().epoch;
        let port = filled.cluster.lab().redis_ports()[&filled.primary];
        let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        filled.replicas.iter().for_each(|node| filled.cluster.lab().cut(node).unwrap());
        let mut reply = [0; 5];
        client.set_read_timeout(Some(std::time::Duration::from_secs(1))).unwrap();
        comes_true("a write that waits", 30, || {
            client.write_all(b"SET late 1\r\n").unwrap();
            client.read_exact(&mut reply).is_err()
        });
        assert_eq!(filled.keys(&filled.primary), KEYS, "reads go on");
        // Both successors find a deadline that has passed.
        filled.cluster.replace_guard(&filled.primary);
        filled.cluster.lab().kill(&filled.primary, What::Agent).unwrap();
        filled.cluster.lab().start_agent(&filled.primary).unwrap();
        filled.replicas.iter().for_each(|node| filled.cluster.lab().heal(node).unwrap());
        client.set_read_timeout(Some(std::time::Duration::from_secs(30))).unwrap();
        client.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b"+OK\r\n", "{engine:?}");
        assert_eq!(filled.cluster.steady().epoch, epoch);
    }
}

#[test]
fn the_last_copy_outlives_a_pause_of_its_host() {
    let mut filled = Filled::start(Engine::Redis, 2_000);
    filled.lose_replicas();
    let state = filled.cluster.dir(&filled.primary).join("state");
    let (_, armed) = quorate_fencing::guard::Guard::adopt(&state).unwrap();
    filled.cluster.lab().freeze(&filled.primary, What::Host, true).unwrap();
    let late = armed.unwrap().until + quorate_model::Span::secs(1);
    comes_true("the deadline to pass", 30, || os::now() > late);
    filled.cluster.lab().freeze(&filled.primary, What::Host, false).unwrap();
    filled.is_demoted();
}

#[test]
fn without_its_agent_the_guard_demotes_redis_and_kills_postgresql() {
    let mut filled = Filled::start(Engine::PostgresRedis, 5_000);
    let postgres = filled.cluster.server(&filled.primary);
    filled.cluster.lab().kill(&filled.primary, What::Agent).unwrap();
    filled.lose_replicas();
    let evidence = filled.cluster.file(&filled.primary, "state/guard.evidence");
    comes_true("the guard has acted", 30, || evidence.exists());
    assert!(!postgres.still_runs());
    filled.is_demoted();
    filled.recovers();
}

#[test]
fn a_busy_script_is_ended_and_only_one_that_has_written_gets_the_server_killed() {
    let mut filled = Filled::start(Engine::Redis, 5_000);
    filled.run_script("");
    filled.lose_replicas();
    filled.is_demoted();
    filled.recovers();

    let mut filled = Filled::start(Engine::Redis, 5_000);
    filled.run_script("redis.call('set', 'half', 1)");
    filled.cluster.lab().freeze(&filled.primary, What::Agent, true).unwrap();
    comes_true("the guard kills it", 30, || !os::runs(filled.pid));
}

#[test]
fn a_primary_that_is_pointed_at_no_server_keeps_its_keys() {
    let filled = Filled::start(Engine::Redis, 8_000);
    let unused = crate::harness::free_port().to_string();
    filled.cluster.redis::<()>(&filled.primary, &["REPLICAOF", "127.0.0.1", &unused]).unwrap();
    let view = filled
        .cluster
        .until("a failover", 60, |view| view.run.as_ref().is_some_and(|run| run.rpo.is_some()));
    assert_eq!((os::runs(filled.pid), filled.keys(view.primary.unwrap().as_str())), (true, KEYS));
}
