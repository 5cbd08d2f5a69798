//! Ordinary PostgreSQL setups and faults that an agent has to cope with, or name.

use quorate_lab::measure::{Event, is_steady};
use quorate_lab::{Options, What};
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_os as os;

use crate::harness::{Cluster, NODES, nothing_lost, quick};

impl Cluster {
    /// Removes one server's POSIX shared memory, as systemd's `RemoveIPC` does at a logout.
    fn remove_shared_memory(&self, node: &str) {
        let postmaster = self.server(node).pid;
        let read = |path: String| std::fs::read_to_string(path).unwrap_or_default();
        let children = os::processes::children(postmaster);
        let maps: String = children.iter().map(|pid| read(format!("/proc/{pid}/maps"))).collect();
        let files = maps.split_whitespace().filter(|word| word.starts_with("/dev/shm/PostgreSQL."));
        assert!(files.filter(|file| std::fs::remove_file(file).is_ok()).count() > 0);
    }

    /// Restarts a standby's agent and server after `change`, with the host down in between.
    fn reboot(&mut self, node: &str, change: impl FnOnce(&Self)) {
        self.lab().kill(node, What::Host).unwrap();
        self.until("the node is down", 60, |view| !is_steady(view));
        change(self);
        self.lab().heal(node).unwrap();
    }

    fn psql(&self, node: &str, database: &str, statement: &str) -> String {
        let port = self.lab.as_ref().unwrap().postgres_ports()[node].to_string();
        let connection = ["-XAt", "-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-d", database];
        self.postgres("psql", &[&connection[..], &["-c", statement]].concat())
    }
}

fn eligible(view: &ClusterView) -> Vec<&str> {
    view.outlook.candidates.iter().filter(|c| c.eligible).map(|c| c.node.as_str()).collect()
}

#[test]
fn a_server_that_fails_every_new_connection_is_restarted_or_replaced() {
    let mut cluster = Cluster::start(Options { lease_ms: 4_000, ..quick() });
    let before = cluster.steady_at("node-1");
    let server = cluster.server("node-3");
    cluster.remove_shared_memory("node-3");
    cluster.client_sees("the standby is restarted", 90, || !server.still_runs());
    cluster.until("it is back", 60, |view| is_steady(view) && eligible(view).len() == 2);

    let load = cluster.load();
    cluster.remove_shared_memory("node-1");
    assert!(cluster.ask("node-1", "SELECT 1").unwrap_err().contains("shared memory"));
    cluster.until("a failover", 60, |view| view.epoch > before.epoch && is_steady(view));
    load.reach(100);
    nothing_lost(&load.end(&cluster));
}

/// One lab combines them all, and goes through a clone, a crash with a rewind, and a switchover.
#[test]
fn unusual_names_encodings_and_slots_survive_a_clone_and_role_changes() {
    // The slots have no consumers, so a new clone could never get their copies.
    let mut cluster = Cluster::prepared(quick(), |lab| {
        crate::harness::edit(
            &lab.join("cluster.yaml"),
            "lease_ms",
            "logical_slots: discard\nlease_ms",
        );
    });
    cluster.steady_at("node-1");
    for statement in [
        "CREATE ROLE app LOGIN",
        "CREATE DATABASE \"my db\" OWNER app TEMPLATE template0 ENCODING 'SQL_ASCII'",
        r"DO $$ BEGIN EXECUTE format('CREATE ROLE %I', E'b\374ro');
          EXECUTE format('ALTER ROLE %I SET synchronous_commit = on', E'b\374ro'); END $$",
    ] {
        let database = if statement.starts_with("DO") { "my db" } else { "postgres" };
        cluster.psql("node-1", database, statement);
    }
    let configure = |cluster: &Cluster, node: &str| {
        let path = cluster.file(node, "agent.yaml");
        let more = "postgres:\n  database: my db\n  replication_options: |\n    sslmode=disable\n    \
                    gssencmode=disable\n  data_dir";
        let text = std::fs::read_to_string(&path).unwrap().replace("postgres:\n  data_dir", more);
        std::fs::write(path, text).unwrap();
        cluster.append(node, "data/postgresql.conf", "wal_level = logical");
    };
    // Until every node has the setting, the plane may report it as drift.
    let is_back = |view: &quorate_model::view::ClusterView| {
        let mut view = view.clone();
        if view.why.starts_with("postgresql.wal_level differs") {
            view.state = quorate_model::state::ClusterState::Healthy;
        }
        is_steady(&view) && eligible(&view).len() == 2
    };
    for node in ["node-2", "node-3", "node-1"] {
        if node == "node-1" {
            crate::harness::comes_true("the switchover", 90, || {
                cluster.quorate(&["switchover", "--to", "node-2", "--confirm", "node-1"]);
                cluster.until("a steady cluster", 90, is_back).primary == Some("node-2".into())
            });
        }
        cluster.reboot(node, |cluster| configure(cluster, node));
        cluster.until("it is back", 90, is_back);
    }

    // The owner takes all ten slots that PostgreSQL has by default.
    let slots = "SELECT pg_create_logical_replication_slot('s' || n, 'pgoutput') \
                 FROM generate_series(1, 10) n";
    cluster.ok("node-2", slots);
    cluster.reboot("node-3", |c| std::fs::remove_dir_all(c.file("node-3", "data")).unwrap());
    cluster.until("the clone", 90, |view| is_steady(view) && eligible(view).len() == 2);
    nothing_lost(&cluster.once(Event::Kill));
    cluster.steady();
    let log = std::fs::read_to_string(cluster.file("node-2", "agent.log")).unwrap();
    assert!(!log.contains("wal_level"), "recovery uses the owner's wal_level: {log}");

    let primary = cluster.primary();
    let (code, _, output) = cluster.quorate(&["switchover", "--confirm", "another"]);
    assert!(code == 3 && output.contains("was withdrawn"), "{output}");
    assert_eq!(cluster.steady().plan, None);
    let port = cluster.lab().postgres_ports()[&primary].to_string();
    let dump = cluster.postgres("pg_dump", &["-h", "127.0.0.1", "-p", &port, "-U", "app", "my db"]);
    assert!(dump.contains("quorate.proved"), "{dump}");
}

#[test]
fn the_cause_of_a_fault_reaches_status() {
    let mut cluster = Cluster::start(quick());
    let view = cluster.steady_at("node-1");
    let timeline = view.nodes[0].report.as_ref().unwrap().resource.position.timeline;
    let name = format!("{:08X}.history", timeline + 1);
    let history = cluster.file("node-3", "data/pg_wal").join(&name);
    // A standby that has not reached the switch point keeps streaming on the old timeline.
    let lsn = cluster.ok("node-3", "SELECT pg_last_wal_replay_lsn()").remove(0);
    cluster.reboot("node-3", |cluster| {
        let own = cluster.file("node-3", &format!("data/pg_wal/{timeline:08X}.history"));
        let text = std::fs::read_to_string(own).unwrap() + &format!("{timeline}\t{lsn}\tforeign\n");
        std::fs::write(&history, text).unwrap();
    });
    cluster.until("the file is named", 60, |view| view.nodes[2].why.contains(&name));
    std::fs::remove_file(history).unwrap();
    cluster.runs(&["node", "restart", "node-3"]);
    cluster.steady();

    let rules = cluster.file("node-2", "data/pg_hba.conf");
    let before = std::fs::read_to_string(&rules).unwrap();
    std::fs::write(&rules, format!("local all all reject\n{before}")).unwrap();
    cluster.ok("node-2", "SELECT pg_reload_conf()");
    cluster.until("node-2 is not eligible", 60, |view| eligible(view) == ["node-3"]);
    std::fs::write(&rules, before).unwrap();
    cluster.ok("node-2", "SELECT pg_reload_conf()");
    cluster.steady();
}

#[test]
fn a_dropped_database_is_named_and_a_former_primary_still_rejoins() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    cluster.invariants.take().unwrap().broken();
    cluster.psql("node-1", "template1", "CREATE DATABASE app");
    cluster.psql("node-1", "app", "DROP DATABASE postgres WITH (FORCE)");
    let named = |view: &ClusterView| {
        view.state == ClusterState::Degraded && view.why.contains("\"postgres\" does not exist")
    };
    let before = cluster.until("the database is named", 60, |v| named(v) && eligible(v).len() == 2);
    cluster.lab().kill("node-1", What::Postgres).unwrap();
    cluster.until("node-1 streams from the new primary", 90, |view| {
        let streams = |n: &usize| {
            let report = view.nodes[*n].report.as_ref();
            report.is_some_and(|report| report.resource.receiving_from.is_some())
        };
        view.epoch > before.epoch && streams(&0) && (0..NODES.len()).filter(streams).count() == 2
    });
}
