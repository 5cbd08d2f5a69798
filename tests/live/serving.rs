//! Standby readiness: obstacles to promotion are reported before a failure, and are removed only on
//! the nodes where a role change requires it.

use quorate_lab::What;
use quorate_lab::measure::{Event, is_steady};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;

use crate::harness::{Cluster, NODES, nothing_lost, quick};

const SLEEPERS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";

/// A client session that stays open until it is terminated.
struct Session(std::thread::JoinHandle<String>);

impl Session {
    /// Reads the table in a transaction that stays open.
    fn reading(cluster: &mut Cluster, node: &str, table: &str) -> Self {
        let before: u32 = cluster.sql(node, &[SLEEPERS]).unwrap().trim().parse().unwrap();
        let port = cluster.lab().postgres_ports()[node];
        let sql = format!("BEGIN; SELECT count(*) FROM {table}; SELECT pg_sleep(600)");
        let thread = std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let mut config = tokio_postgres::Config::new();
                config.host("127.0.0.1").port(port).user("postgres").dbname("postgres");
                config.application_name("reporting");
                let (client, connection) = config.connect(tokio_postgres::NoTls).await.unwrap();
                tokio::spawn(connection);
                let ended = client.batch_execute(&sql).await;
                ended.err().map_or("the query completed".into(), |e| e.to_string())
            })
        });
        cluster.until_sql(node, SLEEPERS, &(before + 1).to_string());
        Self(thread)
    }
}

impl Cluster {
    fn set_everywhere(&mut self, setting: &str) {
        for node in NODES {
            let sql = format!("ALTER SYSTEM SET {setting}");
            self.sql(node, &[&sql, "SELECT pg_reload_conf()"]).unwrap();
        }
    }
    /// Why a switchover to `node` is refused, or `None` if a plan is created.
    pub fn refusal(&self, node: &str) -> Option<String> {
        let request =
            Proposal { to: Some(node.into()), reason: "tried".into(), ..Proposal::default() };
        let instruction = CallRequest::Operate(OperatorRequest::Propose(request));
        match self.runtime.block_on(self.client.call(&instruction)) {
            Ok(CallReply::Plan { .. }) => None,
            other => Some(format!("{other:?}")),
        }
    }
    fn is_found(&self, words: &str) -> bool {
        let view = self.until("the status", 10, |_| true);
        found(&view).iter().any(|f| f.contains(words))
    }
}

fn found(view: &ClusterView) -> Vec<String> {
    let reports = view.nodes.iter().filter_map(|n| n.report.as_ref());
    reports.flat_map(|r| &r.resource.found).map(|f| format!("{}: {}", f.what, f.done)).collect()
}

/// A transaction on a standby must not prolong the outage.
#[test]
fn a_reporting_query_does_not_hold_up_a_failover() {
    let mut cluster = Cluster::start(quick());
    let (primary, others) = cluster.others();
    cluster.set_everywhere("max_standby_streaming_delay = -1");
    cluster.sql(&primary, &["CREATE TABLE e AS SELECT 1 AS n"]).unwrap();
    for node in &others {
        cluster.until_sql(node, "SELECT count(*) FROM e", "1");
    }
    let sessions: Vec<Session> =
        others.iter().map(|node| Session::reading(&mut cluster, node, "e")).collect();
    cluster.sql(&primary, &["DROP TABLE e"]).unwrap();
    let view = cluster.until("blocked replay is reported", 60, |v| {
        v.state == ClusterState::Degraded && v.why.contains("failover is not possible")
    });
    for node in &others {
        let why = cluster.why_of(&view, node);
        assert!(why.contains("reporting") && why.contains("pg_terminate_backend"), "{why}");
        let refused = cluster.refusal(node).unwrap();
        assert!(refused.contains("replays"), "{refused}");
    }
    cluster.lab().kill(&primary, What::Postgres).unwrap();
    cluster.until("a new primary, all healthy", 90, |v| {
        is_steady(v) && v.primary.as_ref().is_some_and(|p| p.as_str() != primary)
    });
    for session in sessions {
        let ended = session.0.join().unwrap();
        assert!(ended != "the query completed", "{ended}");
    }
    assert!(cluster.is_found("blocked replay"));
    cluster.steady();
}

#[test]
fn a_switchover_asks_before_it_terminates_reporting_queries() {
    let mut cluster = Cluster::start(quick());
    let (primary, [to, other]) = cluster.others();
    cluster.set_everywhere("max_standby_streaming_delay = -1");
    cluster.sql(&primary, &["CREATE TABLE e AS SELECT 1 AS n"]).unwrap();
    let mut sessions = vec![];
    for node in [&to, &other, &other] {
        cluster.until_sql(node, "SELECT count(*) FROM e", "1");
        sessions.push(Session::reading(&mut cluster, node, "e"));
    }
    cluster.sql(&primary, &["DROP TABLE e"]).unwrap();
    let held = |v: &ClusterView, node: &str| {
        let report = v.nodes.iter().find(|n| n.node.as_str() == node)?.report.as_ref()?;
        report.resource.serving.as_ref()?.held.clone().filter(|held| !held.mend.is_empty())
    };
    let view =
        cluster.until("both are blocked", 60, |v| held(v, &to).and(held(v, &other)).is_some());
    // The suggested statement must terminate all blocking sessions, not only the first.
    let hint = held(&view, &other).unwrap().mend;
    cluster.sql(&other, &[hint.trim_start_matches("run ").rsplit_once(" on ").unwrap().0]).unwrap();
    cluster.until_sql(&other, SLEEPERS, "0");

    let refused = cluster.refusal(&to).unwrap();
    assert!(refused.contains("reporting") && refused.contains("--free-replay"), "{refused}");
    cluster.until_sql(&to, SLEEPERS, "1");
    cluster.runs(&["switchover", "--to", &to, "--free-replay", "--confirm", &primary]);
    assert_eq!(cluster.steady().primary.unwrap().as_str(), to);
    cluster.until_sql(&to, SLEEPERS, "0");
    assert!(cluster.is_found("blocked replay"));
}

/// A standby with a lower `max_connections` than the WAL requires would exit and fail to restart.
#[test]
fn standby_settings_are_raised_to_what_the_wal_requires() {
    let mut cluster = Cluster::start(quick());
    let (primary, [first, second]) = cluster.others();
    let config = cluster.file(&first, "data/postgresql.conf");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(config, format!("{text}\nmax_connections = 300\n")).unwrap();
    cluster.lab().kill(&first, What::Postgres).unwrap();
    cluster.until_sql(&first, "SHOW max_connections", "300");
    cluster.steady();
    cluster.runs(&["switchover", "--to", &first, "--confirm", &primary]);
    for node in [&primary, &second] {
        cluster.until_sql(node, "SHOW max_connections", "300");
    }
    cluster.steady();
    nothing_lost(&cluster.once(Event::Kill));
    cluster.steady();
}

/// Paused replay is reported in advance. It blocks a switchover, but not a failover.
#[test]
fn paused_replay_is_reported_and_does_not_block_a_failover() {
    let mut cluster = Cluster::start(quick());
    let (primary, others) = cluster.others();
    cluster.sql(&others[0], &["SELECT pg_wal_replay_pause()"]).unwrap();
    let view =
        cluster.until("the pause is reported", 30, |v| v.engine_state() == ClusterState::Degraded);
    let why = cluster.why_of(&view, &others[0]);
    assert!(why.contains("pg_wal_replay_resume"), "{why}");
    assert!(!view.why.contains("failover is not possible"), "{}", view.why);
    cluster.sql(&others[1], &["SELECT pg_wal_replay_pause()"]).unwrap();
    cluster.until("no ready standby", 30, |v| v.why.contains("failover is not possible"));
    let (code, output, _) = cluster.quorate(&["status", "--check"]);
    assert!(code == 6 && output.contains("failover is not possible"), "{code} {output}");
    assert!(cluster.refusal(&others[0]).unwrap().contains("replays"));
    cluster.lab().kill(&primary, What::Postgres).unwrap();
    // Commits wait for the other standby, so replay is resumed there too.
    cluster.until("a new primary, all healthy", 90, |v| {
        is_steady(v) && v.primary.as_ref().is_some_and(|p| p.as_str() != primary)
    });
    assert!(cluster.is_found("replay was paused"));
}

/// Promoting a standby that refuses writes would only replace one outage with another.
#[test]
fn a_read_only_database_is_reported_on_primary_and_candidate() {
    let mut cluster = Cluster::start(quick());
    let (primary, others) = cluster.others();
    let set = |cluster: &mut Cluster, node: &str, to: &str| {
        let change = format!("ALTER SYSTEM SET default_transaction_read_only = {to}");
        let own = "SET default_transaction_read_only = off";
        cluster.sql(node, &[own, &change, "SELECT pg_reload_conf()"]).unwrap();
    };
    set(&mut cluster, &others[0], "on");
    let view = cluster.until("the standby's setting is reported", 30, |v| {
        v.state == ClusterState::Degraded
            && v.nodes.iter().any(|n| n.why.contains("would reject writes if promoted"))
    });
    let why = cluster.why_of(&view, &others[0]);
    assert!(why.contains("postgresql.auto.conf:") && why.contains("ALTER SYSTEM RESET"), "{why}");
    assert!(cluster.refusal(&others[0]).unwrap().contains("writes"));
    set(&mut cluster, &primary, "on");
    cluster.until("writes are refused", 30, |v| {
        v.state == ClusterState::Critical && v.why.contains("clients' writes are refused")
    });
    set(&mut cluster, &primary, "off");
    set(&mut cluster, &others[0], "off");
    cluster.steady();
    // The same for all roles and for one database, in any spelling that the server accepts.
    let own = "SET default_transaction_read_only = off";
    for (to, reset, state, words) in [
        (
            "ALTER ROLE ALL SET default_transaction_read_only = yes",
            "ALTER ROLE ALL RESET default_transaction_read_only",
            ClusterState::Critical,
            "clients' writes are refused",
        ),
        (
            "ALTER DATABASE postgres SET default_transaction_read_only = t",
            "ALTER DATABASE postgres RESET default_transaction_read_only",
            ClusterState::Degraded,
            "database postgres is read-only",
        ),
    ] {
        cluster.sql(&primary, &[own, to]).unwrap();
        cluster.until(words, 30, |v| v.state == state && v.why.contains(words));
        cluster.sql(&primary, &[own, reset]).unwrap();
        cluster.steady();
    }
    nothing_lost(&cluster.once(Event::Switchover));
}

/// Commits would hang on a primary that no standby can replicate from.
#[test]
fn a_node_that_refuses_replication_is_not_a_switchover_target() {
    let mut cluster = Cluster::start(quick());
    let (_, others) = cluster.others();
    let rules = |node: &str| cluster.file(node, "data/pg_hba.conf");
    let files = others.clone().map(|n| rules(&n));
    let before = files.clone().map(|f| std::fs::read_to_string(f).unwrap());
    for (node, file) in others.iter().zip(&files) {
        std::fs::write(file, "local all all trust\nhost all all 127.0.0.1/32 trust\n").unwrap();
        cluster.sql(node, &["SELECT pg_reload_conf()"]).unwrap();
    }
    let view = cluster.until("the warning", 120, |v| v.why.contains("no pg_hba.conf entry"));
    assert_eq!(view.state, ClusterState::Degraded, "{}", view.why);
    for node in &others {
        let refused = cluster.refusal(node).unwrap();
        assert!(refused.contains("followed"), "{refused}");
    }
    for (node, (file, text)) in others.iter().zip(files.iter().zip(&before)) {
        std::fs::write(file, text).unwrap();
        cluster.sql(node, &["SELECT pg_reload_conf()"]).unwrap();
    }
    cluster.steady();
    nothing_lost(&cluster.once(Event::Switchover));
}

/// Shutdown must not wait for the archiver, because the standbys do not depend on it.
#[test]
fn a_hanging_archive_command_does_not_hold_up_a_switchover() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    for node in NODES {
        let config = cluster.file(node, "data/postgresql.conf");
        let text = std::fs::read_to_string(&config).unwrap();
        let lines = "archive_mode = on\narchive_command = 'sleep 100000'\n";
        std::fs::write(config, format!("{text}\n{lines}")).unwrap();
        cluster.lab().kill(node, What::Postgres).unwrap();
        cluster.until("a healthy cluster", 90, is_steady);
        cluster.until_sql(node, "SHOW archive_mode", "on");
    }
    let (primary, _) = cluster.others();
    cluster.sql(&primary, &["CREATE TABLE f (n int)", "SELECT pg_switch_wal()"]).unwrap();
    let archives = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'archiver'";
    cluster.until_sql(&primary, archives, "1");
    nothing_lost(&cluster.once(Event::Switchover));
    assert!(cluster.is_found("archive_command hung during shutdown"));
    cluster.steady();
    // A failing command is reported on the node where WAL accumulates.
    let (primary, _) = cluster.others();
    let fails = "ALTER SYSTEM SET archive_command = 'echo the tape is full >&2; false'";
    cluster.sql(&primary, &[fails, "SELECT pg_reload_conf()", "SELECT pg_switch_wal()"]).unwrap();
    let archiver = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver'";
    let archiver: u32 = cluster.ok(&primary, archiver)[0].parse().unwrap();
    for hung in quorate_os::processes::children(archiver) {
        quorate_os::signal(hung, rustix::process::Signal::KILL);
    }
    cluster.until("the archiving failure is reported", 90, |v| {
        let node = v.nodes.iter().find(|n| n.node.as_str() == primary).unwrap();
        node.why.contains("WAL archiving is failing") && node.why.contains("the tape is full")
    });
}

/// PostgreSQL counts no failure for a missing command, which must not be reported as a hang.
#[test]
fn a_missing_archive_command_is_reported_and_audited_without_its_secrets() {
    let mut cluster = Cluster::start(quick());
    let command = "AWS_SECRET_ACCESS_KEY=s3cr3t /opt/wal-h wal-push %p";
    let primary =
        cluster.primary_with(&format!("archive_mode = on\narchive_command = '{command}'"));
    cluster.sql(&primary, &["CREATE TABLE f (n int)", "SELECT pg_switch_wal()"]).unwrap();
    cluster.until("the reason", 150, |v| {
        let why = cluster.why_of(v, &primary);
        why.contains("WAL archiving is failing") && why.contains("wal-h: not found")
    });
    cluster
        .until("the finding", 30, |v| v.findings.iter().any(|one| one.code == "archive_failing"));
    let output = cluster.on_host(&primary, "doctor", &[]).0;
    assert!(output.contains("wal-h wal-push") && !output.contains("s3cr3t"), "{output}");
    let mended = "ALTER SYSTEM SET archive_command = 'true'";
    cluster.sql(&primary, &[mended, "SELECT pg_reload_conf()"]).unwrap();
    cluster.client_sees("failure and recovery in the audit log", 90, || {
        let audit = cluster.runs(&["audit"]);
        audit.contains("wal-h: not found") && audit.contains("WAL archiving was failing")
    });
}

#[test]
fn promotion_removes_an_apply_delay_and_records_it() {
    let mut cluster = Cluster::start(quick());
    let (primary, [late, _]) = cluster.others();
    let delay = "ALTER SYSTEM SET recovery_min_apply_delay = '1h'";
    cluster.sql(&late, &[delay, "SELECT pg_reload_conf()"]).unwrap();
    cluster.ok(&primary, "CREATE TABLE d AS SELECT 1 AS n");
    cluster.until("the delay", 60, |v| cluster.why_of(v, &late).contains("min_apply_delay = 1h"));
    assert!(cluster.refusal(&late).unwrap().contains("--free-replay"));
    cluster.runs(&["switchover", "--to", &late, "--free-replay", "--confirm", &primary]);
    cluster.until_sql(&late, "SELECT count(*) FROM d", "1");
    cluster.client_sees("the record", 30, || {
        cluster.is_found("replay was configured with a delay of 1h")
    });
}

/// If a standby's host lacks a package, queries that need it would fail after a role change.
#[test]
fn a_library_missing_on_a_standby_is_reported_in_advance() {
    let mut cluster = Cluster::start(quick());
    let (primary, [standby, _]) = cluster.others();
    let libraries = "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'";
    let installed = format!("{}/citext.so", cluster.ok(&primary, libraries)[0]);
    // All lab nodes share a host, so only the primary is given the library's path.
    let own = cluster.file(&primary, "own_citext.so");
    std::fs::copy(&installed, &own).unwrap_or_else(|e| panic!("{installed} (postgresql): {e}"));
    let place = own.parent().expect("it is in the node's directory").display();
    let path = format!("SET dynamic_library_path = '{place}:$libdir'");
    let make = "CREATE FUNCTION own(text) RETURNS text LANGUAGE C AS 'own_citext', 'citext_hash'";
    let for_all = path.replace("SET", "ALTER SYSTEM SET");
    cluster.sql(&primary, &[&for_all, "SELECT pg_reload_conf()", &path, make]).unwrap();
    // Libraries are checked every minute, or less often if the check is slow.
    cluster.until("no ready standby", 300, |v| {
        v.state == ClusterState::Degraded && v.why.contains("own_citext")
    });
    let refused = cluster.refusal(&standby).unwrap();
    assert!(refused.contains("libraries") && refused.contains("own_citext"), "{refused}");
    cluster.sql(&primary, &["DROP FUNCTION own(text)"]).unwrap();
    cluster.steady();
}

/// A backup tool's slot follows the primary, and retains WAL there.
#[test]
fn an_unused_slot_is_reported_on_its_node() {
    let mut cluster = Cluster::start(quick());
    let (primary, [standby, _]) = cluster.others();
    let slot = "SELECT pg_create_physical_replication_slot('backup', true)";
    cluster.sql(&primary, &[slot, "CREATE TABLE f (n int)"]).unwrap();
    for n in 0..6 {
        let insert = format!("INSERT INTO f VALUES ({n})");
        cluster.sql(&primary, &[&insert, "SELECT pg_switch_wal()"]).unwrap();
    }
    let reports = |v: &ClusterView, node: &str| {
        v.nodes.iter().any(|n| n.node.as_str() == node && n.why.contains("slot backup retains"))
    };
    cluster.until("the slot is reported", 60, |v| reports(v, &primary));
    // Until the plane knows that, it refuses the standby for its lag.
    let end: quorate_model::Lsn =
        cluster.sql(&primary, &["SELECT pg_current_wal_lsn()"]).unwrap().trim().parse().unwrap();
    cluster.until("the standby has that WAL", 60, |v| {
        let own = v.nodes.iter().filter(|n| n.node.as_str() == standby);
        own.filter_map(|n| n.report.as_ref()).any(|r| r.resource.replayed >= end)
    });
    let count = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'backup'";
    cluster.until_sql(&standby, count, "1");
    let list = cluster.file(&primary, "state/physical-slots.json");
    cluster.client_sees("the primary's list", 30, || list.exists());
    cluster.runs(&["switchover", "--to", &standby, "--confirm", &primary]);
    for _ in 0..6 {
        cluster.sql(&standby, &["INSERT INTO f VALUES (0)", "SELECT pg_switch_wal()"]).unwrap();
    }
    cluster.until("the slot on the new primary", 60, |v| is_steady(v) && reports(v, &standby));
    cluster.sql(&standby, &["SELECT pg_drop_replication_slot('backup')"]).unwrap();
    cluster.until("the warning to clear", 60, |v| !reports(v, &primary) && !reports(v, &standby));
}
