//! What an owner has set or put on one host: it is said before a move ends it, and a rebuild does
//! not take it.

use quorate::lab::What;
use quorate::lab::measure::Event;

use crate::{Cluster, NODES, nothing_lost, quick};

const RELOAD: &str = "SELECT pg_reload_conf()";

impl Cluster {
    fn says(&self, node: &str, words: &str) {
        self.until(words, 90, |view| self.why_of(view, node).contains(words));
    }
    /// That line decides before all others; returns the file as it was.
    fn first_rule(&self, node: &str, line: &str) -> String {
        let file = self.file(node, "data/pg_hba.conf");
        let before = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, format!("{line}\n{before}")).unwrap();
        self.reload_by_signal(node);
        before
    }
    fn reload_by_signal(&self, node: &str) {
        quorate::agent::host::signal(self.server(node).pid, rustix::process::Signal::HUP);
    }
    /// A standby is started again with these lines, and gets the role.
    fn primary_with(&mut self, lines: &str) -> String {
        let (_, [node, _]) = self.others();
        self.append(&node, "data/postgresql.conf", lines);
        let before = self.lab().kill(&node, What::Postgres).unwrap();
        self.until("its next server", 60, |view| {
            let mut reports = view.nodes.iter().filter_map(|n| n.report.as_ref());
            reports.all(|r| r.pids.postmaster.is_some_and(|pid| !before.contains(&pid)))
        });
        self.calm_at(&node);
        node
    }
}

#[test]
fn what_only_the_primary_has_and_what_no_reload_brings_is_said() {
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
    cluster.says(&standby, "archive_mode = on, with a command; wal_level = logical (");
    cluster.says(&primary, "synchronous_commit, wal_keep_size: the new value comes");
    cluster.says(&delayed, "recovery_min_apply_delay = 1h");
}

#[test]
fn a_rewind_keeps_what_the_server_said_and_its_owners_scripts() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary_with("logging_collector = on\nlog_destination = csvlog");
    cluster.append(&primary, "data/archive.sh", "# of this host");
    cluster.ask(&primary, "SELECT before_the_crash()").unwrap_err();
    let has_it = |cluster: &Cluster, folder: &str| {
        let mut files = std::fs::read_dir(cluster.file(&primary, folder)).unwrap().flatten();
        files.any(|file| std::fs::read_to_string(file.path()).unwrap().contains("before_the_crash"))
    };
    cluster.client_sees("the line in its log", 30, || has_it(&cluster, "data/log"));
    nothing_lost(&cluster.once(Event::Kill));
    cluster.calm();
    assert!(cluster.file(&primary, "data/archive.sh").exists());
    assert!(has_it(&cluster, "state/log-before-rebuild"));
}

#[test]
fn a_peer_that_lets_nobody_rewind_is_named_before_anything_dies() {
    let mut cluster = Cluster::start(quick());
    let (_, [closed, other]) = cluster.others();
    let before = cluster.first_rule(&closed, "host all postgres 127.0.0.1/32 reject");
    cluster.client_sees("the rule in force", 30, || cluster.ask(&closed, "SELECT 1").is_err());
    // It tries at its start, and every five minutes.
    cluster.lab().kill(&other, What::Agent).unwrap();
    cluster.lab().start_agent(&other).unwrap();
    cluster.says(&other, &format!("neither rewound nor copied from {closed}"));
    std::fs::write(cluster.file(&closed, "data/pg_hba.conf"), before).unwrap();
    cluster.reload_by_signal(&closed);
    cluster.until("it to be over", 60, |view| !cluster.why_of(view, &other).contains("rewound"));
}

#[test]
fn a_refused_standby_says_why_from_its_json_log_and_backs_off_until_the_next_move() {
    const PAUSE: &str = "SHOW wal_retrieve_retry_interval";
    let mut cluster = Cluster::start(quick());
    let first = cluster.primary();
    let standby = cluster.primary_with("logging_collector = on\nlog_destination = jsonlog");
    cluster.calm_at(&first);
    let before = cluster.first_rule(&first, "host replication all 127.0.0.1/32 reject");
    let end = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name = '{standby}'"
    );
    cluster.client_sees("its server's words", 60, || {
        cluster.ok(&first, &end);
        let view = cluster.until("the picture", 10, |_| true);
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
