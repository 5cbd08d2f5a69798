//! Settings and files that exist on one host only: they are reported before a role change loses
//! them, and a rebuild preserves them.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use quorate_lab::What;
use quorate_lab::measure::Event;

use crate::harness::{Cluster, NODES, nothing_lost, quick};

const RELOAD: &str = "SELECT pg_reload_conf()";

impl Cluster {
    fn await_text(&self, node: &str, words: &str) {
        self.until(words, 90, |view| self.why_of(view, node).contains(words));
    }
    /// Prepends `line` to `pg_hba.conf` and reloads. Returns the previous contents.
    fn first_rule(&self, node: &str, line: &str) -> String {
        let file = self.file(node, "data/pg_hba.conf");
        let before = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, format!("{line}\n{before}")).unwrap();
        self.reload_by_signal(node);
        before
    }
    fn reload_by_signal(&self, node: &str) {
        quorate_os::signal(self.server(node).pid, rustix::process::Signal::HUP);
    }
    /// Restarts a standby with these configuration lines and makes it primary.
    pub(crate) fn primary_with(&mut self, lines: &str) -> String {
        let (_, [node, _]) = self.others();
        self.append(&node, "data/postgresql.conf", lines);
        let before = self.lab().kill(&node, What::Postgres).unwrap();
        self.until("the restarted server", 60, |view| {
            let mut reports = view.nodes.iter().filter_map(|n| n.report.as_ref());
            reports.all(|r| r.pids.postmaster.is_some_and(|pid| !before.contains(&pid)))
        });
        self.steady_at(&node);
        node
    }
}

#[test]
fn primary_only_settings_and_pending_restarts_are_reported() {
    let mut cluster = Cluster::start(quick());
    let primary =
        cluster.primary_with("wal_level = logical\narchive_mode = on\narchive_command = 'true'");
    let (_, [standby, delayed]) = cluster.others();
    cluster.append(
        &primary,
        "data/postgresql.conf",
        "synchronous_commit = Remote_Apply\nwal_keep_size = '1.5GB'",
    );
    cluster.append(&delayed, "data/postgresql.conf", "recovery_min_apply_delay = '1h'");
    for node in NODES {
        cluster.ok(node, RELOAD);
    }
    cluster.await_text(&standby, "archive_mode = on, with a command; wal_level = logical (");
    cluster.await_text(&primary, "synchronous_commit, wal_keep_size: pending restart");
    cluster.await_text(&delayed, "recovery_min_apply_delay = 1h");
}

#[test]
fn a_rewind_keeps_server_logs_and_local_scripts() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary_with("logging_collector = on\nlog_destination = csvlog");
    cluster.append(&primary, "data/archive.sh", "# of this host");
    cluster.ask(&primary, "SELECT before_the_crash()").unwrap_err();
    let has_it = |cluster: &Cluster, directory: &str| {
        let mut files = std::fs::read_dir(cluster.file(&primary, directory)).unwrap().flatten();
        files.any(|file| std::fs::read_to_string(file.path()).unwrap().contains("before_the_crash"))
    };
    cluster.client_sees("the message in the server log", 30, || has_it(&cluster, "data/log"));
    cluster.crash_diverged(&primary);
    cluster.steady();
    assert!(cluster.file(&primary, "data/archive.sh").exists());
    assert!(has_it(&cluster, "state/log-before-rebuild"));
}

/// Read-only files must not abort `pg_rewind` and force a clone.
#[test]
fn read_only_files_do_not_break_a_rewind() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let control = cluster.file(&primary, "data/global/pg_control");
    let before = std::fs::metadata(&control).unwrap();
    for node in NODES {
        for (name, own) in [("data/server.key", true), ("data/root.crt", false)] {
            cluster.append(node, name, node);
            let path = cluster.file(node, name);
            if own {
                std::os::unix::fs::chown(&path, Some(before.uid()), Some(before.gid())).unwrap();
            }
            let mode = Permissions::from_mode(if own { 0o400 } else { 0o444 });
            std::fs::set_permissions(path, mode).unwrap();
        }
    }
    cluster.ok(&primary, "CHECKPOINT");
    cluster.crash_diverged(&primary);
    cluster.steady();
    assert_eq!(std::fs::metadata(&control).unwrap().ino(), before.ino(), "the node was cloned");
    let key = cluster.file(&primary, "data/server.key");
    assert_eq!(std::fs::read_to_string(&key).unwrap().trim(), primary);
    assert_eq!(std::fs::metadata(&key).unwrap().mode() & 0o777, 0o400);
}

/// Each attempt costs the primary a checkpoint and a WAL segment, so retries must back off.
#[test]
fn a_file_that_blocks_cloning_is_reported_and_retries_back_off() {
    let mut cluster = Cluster::start(quick());
    let (primary, [empty, _]) = cluster.others();
    cluster.append(&primary, "data/postgresql.conf.bak", "");
    let file = cluster.file(&primary, "data/postgresql.conf.bak");
    std::fs::set_permissions(&file, Permissions::from_mode(0o000)).unwrap();
    cluster.ends(&empty);
    std::fs::remove_dir_all(cluster.file(&empty, "data")).unwrap();
    cluster.lab().heal(&empty).unwrap();
    cluster.await_text(&empty, "postgresql.conf.bak");
    cluster.await_text(&empty, "retrying in");
    let output = cluster.on_host(&primary, "doctor", &[]).0;
    assert!(output.contains("no node can be cloned or rewound from this one"), "{output}");
    std::fs::remove_file(file).unwrap();
    cluster.steady();
}

/// A `pg_hba.conf` rule that can never match does not keep the server from starting.
#[test]
fn an_hba_rule_that_never_matches_is_not_an_error() {
    let cluster = Cluster::start(quick());
    let primary = cluster.primary();
    cluster.first_rule(&primary, "hostssl all all 10.0.0.0/8 reject\nhots all all all reject");
    cluster.await_text(&primary, "pg_hba.conf:2");
}

#[test]
fn a_peer_that_rejects_rewinds_is_reported_in_advance() {
    let mut cluster = Cluster::start(quick());
    let (_, [closed, other]) = cluster.others();
    let before = cluster.first_rule(&closed, "host all postgres 127.0.0.1/32 reject");
    cluster.client_sees("the rule to apply", 30, || cluster.ask(&closed, "SELECT 1").is_err());
    // The agent checks at startup and every five minutes.
    cluster.lab().kill(&other, What::Agent).unwrap();
    cluster.lab().start_agent(&other).unwrap();
    cluster.await_text(&other, &format!("a rewind or clone from {closed} would fail"));
    std::fs::write(cluster.file(&closed, "data/pg_hba.conf"), before).unwrap();
    cluster.reload_by_signal(&closed);
    cluster.until("the warning to clear", 60, |view| {
        !cluster.why_of(view, &other).contains("rewind or clone")
    });
}

#[test]
fn a_rejected_standby_reports_its_json_log_and_backs_off_until_a_role_change() {
    const PAUSE: &str = "SHOW wal_retrieve_retry_interval";
    let mut cluster = Cluster::start(quick());
    let first = cluster.primary();
    let standby = cluster.primary_with("logging_collector = on\nlog_destination = jsonlog");
    cluster.steady_at(&first);
    let before = cluster.first_rule(&first, "host replication all 127.0.0.1/32 reject");
    let end = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name = '{standby}'"
    );
    cluster.client_sees("the server's error message", 60, || {
        cluster.ok(&first, &end);
        let view = cluster.until("the status", 10, |_| true);
        cluster.why_of(&view, &standby).contains("pg_hba.conf rejects replication")
    });
    cluster.until_sql(&standby, PAUSE, "2s");
    std::fs::write(cluster.file(&first, "data/pg_hba.conf"), before).unwrap();
    cluster.reload_by_signal(&first);
    nothing_lost(&cluster.once(Event::Kill));
    cluster.until_sql(&standby, PAUSE, "20ms");
    for node in NODES {
        cluster.until_sql(node, "SHOW wal_init_zero", "on");
    }
}

/// The agent must not take itself for a server process because of its working directory.
#[test]
fn an_agent_may_be_started_in_the_data_directory() {
    use std::os::unix::process::CommandExt as _;
    struct Ends(std::process::Child);
    impl Drop for Ends {
        fn drop(&mut self) {
            let _ = (self.0.kill(), self.0.wait());
        }
    }
    let mut cluster = Cluster::start(quick());
    let (_, [standby, _]) = cluster.others();
    cluster.lab().kill(&standby, What::Host).unwrap();
    let (data, lab) = (cluster.dir(&standby).join("data"), cluster.directory.path().join("lab"));
    let owner = data.metadata().unwrap();
    let mut agent = std::process::Command::new(lab.join("quorate"));
    agent.args(["agent", "--config", "../agent.yaml"]).current_dir(&data);
    let agent = Ends(agent.uid(owner.uid()).gid(owner.gid()).spawn().unwrap());
    crate::harness::comes_true("the server runs", 60, || {
        assert!(quorate_os::runs(agent.0.id()), "the agent exited");
        cluster.ask(&standby, "SELECT 1").is_ok()
    });
    cluster.steady();
    assert_eq!(cluster.ok(&standby, "SHOW data_directory"), [data.display().to_string()]);
    let command = std::fs::read(format!("/proc/{}/cmdline", cluster.server(&standby).pid)).unwrap();
    assert!(!String::from_utf8_lossy(&command).contains("/../"), "a rebuild invalidates that path");
}

#[test]
fn a_client_that_is_shut_out_of_the_primary_stays_out_after_a_failover() {
    const VENDOR: &str = "host all vendor 127.0.0.1/32 trust\n";
    let mut cluster = Cluster::start(quick());
    let roles =
        "CREATE ROLE vendor LOGIN; CREATE ROLE peer LOGIN SUPERUSER REPLICATION PASSWORD 'secret'";
    cluster.ok(&cluster.primary(), roles);
    for node in NODES {
        let write =
            format!("umask 077; echo '*:*:*:*:secret' > {:?}", cluster.file(node, "pgpass"));
        cluster.postgres("/bin/sh", &["-c", &write]);
        let managed = "postgres:\n  manage_pg_hba: true\n  replication_user: peer\n  replication_passfile: pgpass\n";
        crate::harness::edit(&cluster.file(node, "agent.yaml"), "postgres:\n", managed);
    }
    cluster.restart_hosts();
    let (primary, standbys) = cluster.others();
    let set_rules = |cluster: &Cluster, node: &str, vendor: &str| {
        let file = cluster.file(node, "data/pg_hba.conf");
        let text = std::fs::read_to_string(&file).unwrap();
        let block = text.split_inclusive("# END quorate\n").next().unwrap();
        let others = "local all all trust\nhost all,replication postgres 127.0.0.1/32 trust\n";
        std::fs::write(file, format!("{block}{vendor}{others}")).unwrap();
        cluster.ok(node, "SELECT pg_reload_conf()");
    };
    NODES.iter().for_each(|node| set_rules(&cluster, node, VENDOR));
    for node in &standbys {
        let known = cluster.file(node, "state/peer-access-rules.json");
        cluster.client_sees("the standby knows the rule", 30, || {
            std::fs::read_to_string(&known).is_ok_and(|text| text.matches("vendor").count() == 2)
        });
        assert!(cluster.sql_as(node, "vendor", &["SELECT 1"]).is_ok());
    }
    // The agents use the socket, so on a standby this edit would shut them out.
    for node in NODES {
        let barred = if node == primary { "vendor" } else { "postgres" };
        std::fs::write(cluster.file(node, "data/barred"), barred).unwrap();
    }
    set_rules(&cluster, &primary, &format!("local all @barred reject\n{VENDOR}"));
    let read = |name: &str| std::fs::read_to_string(cluster.file(&standbys[0], name)).unwrap();
    cluster.client_sees("the refusal", 30, || {
        read("agent.log").contains("the agent could not log in")
    });
    assert!(!read("data/pg_hba.conf").contains("@barred"));
    set_rules(&cluster, &primary, "");
    for node in &standbys {
        crate::harness::comes_true("the standby refuses the client", 30, || {
            cluster.sql_as(node, "vendor", &["SELECT 1"]).is_err()
        });
    }
    cluster.once(Event::Kill);
    let next = cluster.primary();
    assert!(next != primary && cluster.sql_as(&next, "vendor", &["SELECT 1"]).is_err());
}

#[test]
fn what_would_keep_the_server_from_starting_is_found_while_it_runs() {
    let cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let problem = |view: &quorate_model::view::ClusterView| {
        let mut reports = view.nodes.iter().filter_map(|node| node.report.as_ref());
        reports.find_map(|report| Some(report.resource.start_problem.as_ref()?.to_string()))
    };
    let data = cluster.file(&primary, "data");
    std::fs::set_permissions(&data, Permissions::from_mode(0o770)).unwrap();
    let view = cluster.until("the mode is found", 30, |view| problem(view).is_some());
    assert!(problem(&view).unwrap().contains(&*data.to_string_lossy()), "{:?}", problem(&view));
    assert_eq!(cluster.quorate(&["node", "restart", "--all", "--confirm", &primary]).0, 3);
    std::fs::set_permissions(&data, Permissions::from_mode(0o700)).unwrap();
    cluster.until("no problem", 30, |view| problem(view).is_none());

    // The server reads its certificate first, so that was found.
    let own = "ssl = on\nssl_cert_file = '../tls/cert.pem'\nssl_key_file = '../tls/key.pem'\nssl_ca_file = 'missing.pem'";
    cluster.append(&primary, "data/postgresql.conf", own);
    cluster.until("the missing file is found", 30, |view| {
        problem(view).is_some_and(|why| why.contains("missing.pem"))
    });

    cluster.append(&primary, "data/postgresql.conf", "shared_preload_libraries = uninstalled");
    cluster.until("the library is found", 30, |view| {
        problem(view).is_some_and(|why| why.contains("uninstalled"))
    });
}
