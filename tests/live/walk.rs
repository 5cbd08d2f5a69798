//! The documented procedures on a realistic existing cluster: passwords, TLS with client
//! certificates, an archive, a tablespace, a logical consumer, Debian's layout and three kinds of
//! server log. It is adopted, fails over, fails back and is released, and never loses an
//! acknowledged write.

use std::path::{Path, PathBuf};

use quorate_lab::measure::is_steady;
use quorate_lab::{Options, What};

use crate::harness::{Cluster, NODES, comes_true, quick};
use crate::release::word_of;

/// The cluster's `pg_hba.conf`: connections between servers need TLS, a password and a certificate.
const RULES: &str = "local all all scram-sha-256\n\
    host all app 127.0.0.1/32 trust\n\
    hostssl all postgres 127.0.0.1/32 scram-sha-256 clientcert=verify-ca\n\
    hostssl replication all 127.0.0.1/32 scram-sha-256 clientcert=verify-ca\n";
const PASSWORD: &str = "o'er the \"hills\"";

/// An existing cluster, and the number of rows acknowledged to its clients.
struct Theirs {
    cluster: Cluster,
    passfile: PathBuf,
    rows: usize,
}

impl Theirs {
    fn lab(&self) -> PathBuf {
        self.cluster.directory.path().join("lab")
    }
    fn own(&self, path: &Path, mode: u32) {
        use std::os::unix::fs::PermissionsExt as _;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
        if let Some(user) = quorate_lab::User::unprivileged() {
            std::os::unix::fs::chown(path, Some(user.uid), Some(user.gid)).unwrap();
        }
    }
    fn config(&self, node: &str) -> PathBuf {
        self.cluster.file(node, "etc/postgresql.conf")
    }
    /// Creates a configuration directory like `/etc/postgresql/15/main`.
    fn configure(&self, node: &str) {
        let etc = self.cluster.dir(node).join("etc");
        self.cluster.owned_directory(&etc);
        let (dir, lab) = (self.cluster.dir(node), self.lab());
        let port = self.cluster.lab.as_ref().unwrap().postgres_ports()[node];
        let (dir, etc_text, lab) = (dir.display(), etc.display(), lab.display());
        let text = format!(
            "data_directory = '{dir}/data'\nhba_file = '{etc_text}/pg_hba.conf'\n\
             ident_file = '{etc_text}/pg_ident.conf'\nport = {port}\n\
             unix_socket_directories = '{dir}/socket'\nlisten_addresses = '127.0.0.1'\n\
             wal_level = logical\nmax_connections = 60\nshared_buffers = '24MB'\n\
             password_encryption = 'scram-sha-256'\nssl = on\n\
             ssl_ca_file = '{dir}/tls/ca.pem'\nssl_cert_file = '{dir}/tls/cert.pem'\nssl_key_file = '{dir}/tls/key.pem'\n\
             archive_mode = on\n\
             archive_command = 'test -f {lab}/archive/%f || cp %p {lab}/archive/%f'\n\
             restore_command = 'cp {lab}/archive/%f %p'\n\
             log_min_messages = notice\n"
        );
        let log = match node {
            "node-2" => "logging_collector = on\nlog_destination = 'csvlog'\n",
            "node-3" => "log_destination = 'syslog'\n",
            _ => "",
        };
        std::fs::write(self.config(node), text + log).unwrap();
        std::fs::write(etc.join("environment"), "# its archive's\nREGION = 'eu 1'\n").unwrap();
        std::fs::write(etc.join("pg_hba.conf"), RULES).unwrap();
        std::fs::write(etc.join("pg_ident.conf"), "").unwrap();
        for file in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
            self.own(&etc.join(file), 0o600);
        }
    }
    fn start(&self, node: &str) {
        let config = format!("-c config_file={}", self.config(node).display());
        let data = self.cluster.dir(node).join("data").display().to_string();
        let log = self.cluster.dir(node).join("plain.log").display().to_string();
        let all = ["-D", &data, "-l", &log, "-o", &config, "-w", "start"];
        let output = self.cluster.postgres("pg_ctl", &all);
        assert!(output.contains("started"), "{output}");
    }
    fn source(&self, node: &str) -> String {
        let port = self.cluster.lab.as_ref().unwrap().postgres_ports()[node];
        format!(
            "host=127.0.0.1 port={port} user=postgres passfile={} {}",
            self.passfile.display(),
            self.options()
        )
    }
    fn options(&self) -> String {
        let tls = self.lab().join("node-1/tls");
        let tls = tls.display();
        format!(
            "sslmode=verify-ca sslrootcert={tls}/ca.pem sslcert={tls}/cert.pem sslkey={tls}/key.pem"
        )
    }
    fn run_sql(&mut self, node: &str, sql: &[&str]) -> String {
        self.cluster.sql_as(node, "app", sql).unwrap_or_else(|e| panic!("{node}: {sql:?}: {e}"))
    }
    /// Inserts a hundred rows, retrying while the node is still read-only.
    fn write(&mut self, node: &str) {
        let insert = ["INSERT INTO orders SELECT generate_series(1, 100)"];
        let end = std::time::Instant::now() + std::time::Duration::from_secs(30);
        loop {
            match self.cluster.sql_as(node, "app", &insert) {
                Ok(_) => break,
                Err(why) => {
                    let refused = why.contains("read-only transaction");
                    assert!(refused && std::time::Instant::now() < end, "{node}: {why}");
                }
            }
            std::thread::yield_now();
        }
        self.rows += 100;
    }
    /// Waits until every node has every row.
    fn all_there(&mut self) {
        let rows = self.rows.to_string();
        for node in NODES {
            let end = std::time::Instant::now() + std::time::Duration::from_secs(60);
            loop {
                let count = self.cluster.sql_as(node, "app", &["SELECT count(*) FROM orders"]);
                if count.as_ref() == Ok(&rows) {
                    break;
                }
                assert!(std::time::Instant::now() < end, "{node} has {count:?} of {rows}");
                std::thread::yield_now();
            }
        }
    }

    fn make() -> Self {
        let cluster = Cluster::start(Options { agents: false, ..quick() });
        let passfile = cluster.directory.path().join("lab/passfile");
        let mut it = Self { cluster, passfile, rows: 0 };
        let escaped = PASSWORD.replace('\\', "\\\\").replace(':', "\\:");
        std::fs::write(&it.passfile, format!("*:*:*:postgres:{escaped}\n")).unwrap();
        it.own(&it.passfile, 0o600);
        it.cluster.owned_directory(&it.lab().join("archive"));
        for node in NODES {
            it.cluster.owned_directory(&it.cluster.dir(node).join("socket"));
            it.cluster.owned_directory(&it.cluster.dir(node).join("space"));
            it.configure(node);
        }
        let data = |it: &Self, n: &str| it.cluster.dir(n).join("data").display().to_string();
        let first = data(&it, "node-1");
        let word = it.lab().join("password");
        std::fs::write(&word, PASSWORD).unwrap();
        it.own(&word, 0o600);
        let word = format!("--pwfile={}", word.display());
        it.cluster.postgres("initdb", &["-D", &first, "-U", "postgres", "--no-sync", &word]);
        for file in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
            std::fs::remove_file(Path::new(&first).join(file)).unwrap();
        }
        it.start("node-1");
        let socket = it.cluster.dir("node-1").join("socket").display().to_string();
        let port = it.cluster.lab.as_ref().unwrap().postgres_ports()["node-1"];
        let passfile = it.passfile.display();
        let local = format!("host={socket} port={port} user=postgres passfile={passfile}");
        it.cluster.postgres("psql", &[&local, "-c", "CREATE ROLE app LOGIN SUPERUSER"]);
        let space = it.cluster.dir("node-1").join("space");
        let create = format!("CREATE TABLESPACE fast LOCATION '{}'", space.display());
        it.run_sql("node-1", &[&create, "CREATE TABLE orders (i int) TABLESPACE fast"]);
        it.write("node-1");
        for node in ["node-2", "node-3"] {
            let to = data(&it, node);
            let mapping = format!(
                "--tablespace-mapping={}={}",
                space.display(),
                it.cluster.dir(node).join("space").display()
            );
            let source = it.source("node-1");
            let args = ["-d", &source, "-D", &to, &mapping, "-c", "fast", "--no-sync"];
            it.cluster.postgres("pg_basebackup", &args);
            std::fs::write(Path::new(&to).join("standby.signal"), "").unwrap();
            it.own(&Path::new(&to).join("standby.signal"), 0o600);
            let line = format!("primary_conninfo = '{source}'\n");
            it.cluster.append(node, "data/postgresql.auto.conf", &line);
            it.start(node);
        }
        it.run_sql("node-1", &["SELECT pg_create_logical_replication_slot('feed', 'pgoutput')"]);
        it
    }

    fn release(&self, node: &str, more: &[&str]) -> String {
        let all = [&["--output", "table", "--begin", node], more].concat();
        let (output, code) = self.cluster.on_host(node, "release", &all);
        assert_eq!(code, Some(0), "{output}");
        word_of(&output)
    }
}

#[test]
fn an_existing_cluster_is_adopted_fails_over_fails_back_and_is_released() {
    let mut it = Theirs::make();
    it.all_there();
    for node in NODES {
        let file = it.cluster.file(node, "agent.yaml");
        let text = std::fs::read_to_string(&file).unwrap();
        let lines = format!(
            "  data_dir: data\n  config_file: etc/postgresql.conf\n  replication_passfile: {}\n  \
             replication_options: {}\n",
            it.passfile.display(),
            it.options()
        );
        std::fs::write(&file, text.replacen("  data_dir: data\n", &lines, 1)).unwrap();
        it.cluster.lab().start_agent(node).unwrap();
    }
    let adopt = |it: &Theirs, more: &[&str]| {
        it.cluster.on_host("node-1", "adopt", &[&["--output", "table"], more].concat())
    };
    let end = std::time::Instant::now() + std::time::Duration::from_secs(40);
    loop {
        let (output, code) = adopt(&it, &[]);
        if code == Some(0) {
            break;
        }
        assert!(std::time::Instant::now() < end, "{output}");
    }
    let (output, code) = adopt(&it, &["--begin", "node-1"]);
    assert_eq!(code, Some(0), "{output}");
    // A standby that has restarted may lack the WAL at which the slot was created, so its consumer has to read on.
    let advance = "SELECT pg_replication_slot_advance('feed', pg_current_wal_lsn())";
    let is_current = "SELECT pg_walfile_name(restart_lsn) = pg_walfile_name(pg_current_wal_lsn()) \
        FROM pg_replication_slots WHERE slot_name = 'feed'";
    it.write("node-1");
    comes_true("the consumer to catch up", 40, || {
        it.run_sql("node-1", &["CHECKPOINT", advance]);
        it.run_sql("node-1", &[is_current]) == "t"
    });
    let owned = it.cluster.steady();
    assert_eq!(owned.primary.as_ref().unwrap().as_str(), "node-1");
    it.write("node-1");
    let server = it.cluster.server("node-1").pid;
    let environment = std::fs::read(format!("/proc/{server}/environ")).unwrap();
    let has = environment.split(|b| *b == 0).any(|one| one == b"REGION=eu 1");
    assert!(has, "the agent applies Debian's environment file");

    it.cluster.lab().kill("node-1", What::Postgres).unwrap();
    let moved = it.cluster.until("a new primary", 60, |v| {
        v.epoch > owned.epoch && v.primary.as_ref().is_some_and(|p| p.as_str() != "node-1")
    });
    let second = moved.primary.unwrap().as_str().to_owned();
    it.write(&second);
    let slot = "SELECT plugin FROM pg_replication_slots WHERE slot_name = 'feed'";
    assert_eq!(it.run_sql(&second, &[slot]), "pgoutput", "the new primary has the logical slot");
    let copy = it.cluster.file("node-1", "data/pg_replslot/feed/quorate_copy");
    comes_true("the former primary's slot to become a copy", 40, || copy.exists());
    it.run_sql(&second, &["SELECT pg_drop_replication_slot('feed')"]);
    it.cluster.steady();
    it.all_there();
    // Replication still uses TLS, and archiving continues on the new timeline.
    let plain = "SELECT count(*) FROM pg_stat_replication r JOIN pg_stat_ssl s USING (pid) \
        WHERE NOT s.ssl";
    assert_eq!(it.run_sql(&second, &[plain]), "0");
    let file = it.run_sql(&second, &["SELECT pg_walfile_name(pg_current_wal_lsn())"]);
    it.run_sql(&second, &["SELECT pg_switch_wal()"]);
    comes_true("the archive has the new timeline", 40, || {
        it.lab().join("archive").join(&file).exists()
    });

    // A former primary with diverged WAL is rewound or cloned over the same kind of connection.
    let diverge = [
        "SET synchronous_commit = local",
        "CREATE TABLE gone TABLESPACE fast AS SELECT generate_series(1, 20000) i",
    ];
    let senders = "SELECT string_agg(pid::text, ' ') FROM pg_stat_replication WHERE state = \
        'streaming' AND application_name LIKE 'node-%'";
    let senders = it.run_sql(&second, &[senders]);
    let signal = |what: &str| {
        let mut kill = std::process::Command::new("kill");
        kill.arg(what).args(senders.split(' ')).status().unwrap().success()
    };
    assert!(signal("-STOP"));
    it.run_sql(&second, &diverge);
    it.cluster.lab().kill(&second, What::Host).unwrap();
    it.cluster
        .until("a new primary", 60, |v| v.primary.as_ref().is_some_and(|p| p.as_str() != second));
    it.cluster.lab().heal(&second).unwrap();
    let third = it.cluster.until("a new primary, all healthy", 90, |v| {
        is_steady(v) && v.primary.as_ref().is_some_and(|p| p.as_str() != second)
    });
    let third = third.primary.unwrap().as_str().to_owned();
    for node in NODES {
        assert_eq!(it.run_sql(node, &["SELECT to_regclass('gone') IS NULL"]), "t", "{node}");
    }
    let diverged = it.cluster.file(&second, "state/forks");
    assert!(std::fs::read_dir(&diverged).unwrap().next().is_some(), "{}", diverged.display());
    it.write(&third);
    it.all_there();

    // Fail back and release.
    if third != "node-1" {
        it.cluster.runs(&["switchover", "--to", "node-1", "--confirm", &third]);
    }
    it.cluster.steady();
    it.write("node-1");
    it.all_there();
    it.cluster.lab().kill_plane().unwrap();
    let first = it.release("node-2", &[]);
    let named = it.release("node-1", &["--released", &first]);
    let both = format!("{first},{named}");
    it.release("node-3", &["--released", &both, "--primary", "node-1"]);
    it.write("node-1");
    it.all_there();
    // The server can be restarted with `pg_ctl` and its original configuration.
    let data = it.cluster.dir("node-1").join("data").display().to_string();
    it.cluster.postgres("pg_ctl", &["-D", &data, "-m", "fast", "-w", "stop"]);
    it.start("node-1");
    it.write("node-1");
    it.all_there();
    assert_eq!(
        it.run_sql("node-1", &["SHOW restore_command"]),
        format!("cp {}/archive/%f %p", it.lab().display())
    );
}

#[test]
fn an_adoption_that_would_weaken_a_standbys_tls_is_refused_on_every_host() {
    let mut it = Theirs::make();
    it.all_there();
    for node in NODES {
        let lines = format!(
            "  data_dir: data\n  config_file: etc/postgresql.conf\n  replication_passfile: {}\n  \
             replication_options: {}\n",
            it.passfile.display(),
            it.options().replace("verify-ca", "require")
        );
        crate::harness::edit(&it.cluster.file(node, "agent.yaml"), "  data_dir: data\n", &lines);
        it.cluster.lab().start_agent(node).unwrap();
    }
    for (host, standby) in [("node-1", "node-2"), ("node-2", "this standby")] {
        comes_true("the refusal", 40, || {
            let (output, code) = it.cluster.on_host(host, "adopt", &["--output", "json"]);
            code == Some(3)
                && output.contains(&format!("{standby} replicates with sslmode=verify-ca"))
        });
    }
}
