//! `quorate attach postgres` on hand-made servers, over TLS, as a role with only `pg_monitor`.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use quorate_lab::Options;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use rustix::process::Signal;

use crate::harness::{Cluster, Killed, Terminal, as_user, comes_true, free_port, programs, quick};

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");
/// The server's certificate has only a common name, as many have.
const PRIMARY: &str = r#"
    for name in ca other; do openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$name -keyout $name.key -out $name.crt; done
    initdb -D 0 -U postgres --no-sync
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -CA ca.crt -CAkey ca.key \
        -addext basicConstraints=CA:FALSE -keyout 0/server.key -out 0/server.crt
    printf '%s\n' 'local all all trust' 'host replication all 127.0.0.1/32 trust' \
        'hostssl all all 127.0.0.1/32 scram-sha-256' >0/pg_hba.conf
    printf '%s\n' "listen_addresses = '127.0.0.1'" "unix_socket_directories = '$PWD'" 'ssl = on' 'fsync = off' \
        'shared_buffers = 16MB' "password_encryption = 'scram-sha-256'" "log_line_prefix = '%u '" \
        'archive_mode = on' "archive_command = 'test ! -e $PWD/full'" >>0/postgresql.conf
    pg_ctl start -D 0 -l 0.log
    psql -c "CREATE ROLE monitor LOGIN PASSWORD 's3:cret' IN ROLE pg_monitor; ALTER ROLE monitor SET log_statement = 'all';
        CREATE ROLE plain LOGIN PASSWORD 's3:cret'; CREATE TABLE orders (n int)"
    umask 077 && echo '*:*:*:*:s3\:cret' >.pgpass && echo s3:cret >password
"#;

/// A primary and two standbys.
struct Group {
    directory: tempfile::TempDir,
    ports: [u16; 3],
}

impl Group {
    fn start() -> Self {
        let group =
            Self { directory: crate::harness::scratch(), ports: [(); 3].map(|()| free_port()) };
        let user = quorate_lab::User::unprivileged().map(|user| user.uid);
        std::os::unix::fs::chown(group.directory.path(), user, None).unwrap();
        group.run(0, PRIMARY);
        for n in [1, 2] {
            let source = format!("host=127.0.0.1 port={} application_name=s{n}", group.ports[0]);
            let clone = format!("pg_basebackup -d '{source}' -D {n} -R -c fast --no-sync");
            group.run(n, &format!("{clone}; pg_ctl start -D {n} -l {n}.log"));
        }
        group
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn shell(&self, server: usize, script: &str) -> Command {
        let mut shell = Command::new("bash");
        shell.args(["-ec", script]).current_dir(self.path("")).env("HOME", self.path(""));
        shell.env("PATH", format!("{}:/usr/bin:/bin", programs().unwrap().display()));
        shell.env("PGHOST", self.path("")).env("PGUSER", "postgres").env("LC_ALL", "C");
        as_user(shell.env("PGPORT", self.ports[server].to_string()));
        shell
    }

    fn run(&self, server: usize, script: &str) -> String {
        let Output { status, stdout, stderr } = self.shell(server, script).output().unwrap();
        assert!(status.success(), "{script}: {}", String::from_utf8_lossy(&stderr));
        String::from_utf8_lossy(&stdout).trim().to_owned()
    }

    fn sql(&self, server: usize, statement: &str) -> String {
        self.run(server, &format!("psql -Atc \"{statement}\""))
    }

    fn in_background(&self, statement: &str) -> Killed {
        let mut client = self.shell(0, &format!("exec psql -c \"{statement}\""));
        Killed(client.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }

    fn name(&self, server: usize) -> String {
        format!("localhost:{}", self.ports[server])
    }

    /// The second standby has none.
    fn url(&self) -> String {
        let (hosts, ca) = ([0, 1].map(|n| self.name(n)).join(","), self.path("ca.crt"));
        format!(
            "postgres://monitor@{hosts}/postgres?sslmode=verify-full&sslrootcert={}",
            ca.display()
        )
    }

    /// The exit code, and all output.
    fn attach(&self, arguments: &[&str]) -> (i32, String) {
        let mut command = Command::new(PROGRAM);
        command.args(["attach", "postgres"]).args(arguments).env("HOME", self.path(""));
        let Output { status, stdout, stderr } =
            command.current_dir(self.path("")).output().unwrap();
        let text = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert!(!text.contains("cret"), "a password was shown: {text}");
        (status.code().unwrap(), text)
    }

    fn checks_as(&self, code: i32, words: &str) {
        let mut last = Default::default();
        comes_true(words, 30, || {
            let now = self.attach(&[&self.url(), "--check"]);
            if std::mem::replace(&mut last, now) != last {
                println!("{last:?}");
            }
            last.0 == code && last.1.contains(words)
        });
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ =
            self.shell(0, "for n in 0 1 2; do pg_ctl stop -D $n -m immediate || :; done").output();
    }
}

#[test]
fn the_console_names_five_faults_and_only_reads() {
    let group = Group::start();
    let (primary, standby) = (group.name(0), group.name(1));
    group.checks_as(0, "HEALTHY");
    let console = Terminal::start(120, 40, &format!("{PROGRAM} attach postgres '{}'", group.url()));
    console.wait("Password for user monitor:");
    console.keys(&["s3:cret", "Enter"]);
    console.wait(&format!("{primary} is open for writes; no write was tested"));
    console.wait(" s2");

    let _holder = group.in_background("BEGIN; LOCK orders; SELECT pg_sleep(600)");
    let holder = || group.sql(0, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'");
    comes_true("the lock is held", 30, || !holder().is_empty());
    let mut writer = group.in_background("INSERT INTO orders VALUES (1)");
    let remedy = format!("SELECT pg_terminate_backend({})", holder());
    console.wait(&remedy);
    console.command("activity");
    console.wait("INSERT INTO orders");
    let own = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'monitor'";
    assert_eq!([0, 1].map(|server| group.sql(server, own)), ["1", "1"]);
    for words in ["no replication slots", "archive_mode"] {
        console.keys(&["Right"]);
        console.wait(words);
    }
    console.keys(&["Escape"]);
    group.sql(0, &remedy);
    assert!(writer.0.wait().unwrap().success());

    let switch = "INSERT INTO orders VALUES (2); SELECT pg_switch_wal();";
    let slot =
        format!("SELECT pg_create_physical_replication_slot('old', true); {}", switch.repeat(6));
    for (server, fault, cause, remedy) in [
        (0, &*slot, "slot old retains", "SELECT pg_drop_replication_slot('old')"),
        (1, "SELECT pg_wal_replay_pause()", "pg_wal_replay_pause", "SELECT pg_wal_replay_resume()"),
    ] {
        console.wait("Nothing is wrong");
        group.sql(server, fault);
        assert!(console.wait(remedy).contains(cause));
        group.checks_as(6, cause);
        group.sql(server, remedy);
    }
    group.run(0, "touch full");
    group.sql(0, switch);
    console.wait("WAL archiving is failing");
    group.run(0, "rm full");
    group.sql(0, switch);
    console.wait("Nothing is wrong");

    // A server that hangs is unknown, and the others are still shown.
    let backend = group.sql(1, &own.replace("count(*)", "pid"));
    let hung = [backend, group.run(1, "head -1 1/postmaster.pid")].map(|pid| pid.parse().unwrap());
    let signal = |signal| hung.iter().for_each(|pid| quorate_os::signal(*pid, signal));
    signal(Signal::STOP);
    let screen = std::panic::catch_unwind(|| console.wait("no response"));
    signal(Signal::CONT);
    assert!(screen.unwrap().contains("is open for writes"));

    group.run(1, "pg_ctl promote -D 1");
    console.wait("both accept writes");
    group.checks_as(7, "both accept writes");
    group.run(0, "pg_ctl stop -D 0");
    console.wait(&format!("{standby} is open for writes"));

    let log = group
        .run(0, "grep -h '^monitor \\(LOG:  \\(statement\\|execute\\)\\|ERROR\\)' 0.log 1.log");
    assert!(log.contains("pg_settings") && log.contains("pg_blocking_pids"));
    for line in log.lines() {
        let statement = line.splitn(3, ": ").nth(2).unwrap_or(line);
        let reads =
            ["BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY;", "SELECT ", "WITH ", "COMMIT"];
        let is_read = reads.iter().any(|start| statement.starts_with(start))
            || ["SAVEPOINT optional", "ROLLBACK TO optional", "ROLLBACK TO locks"]
                .contains(&statement);
        assert!(
            is_read || statement == "SET client_encoding = SQL_ASCII" || line.contains("timeout"),
            "{line}"
        );
    }
}

#[test]
fn a_login_succeeds_exactly_where_that_of_psql_does() {
    let group = Group::start();
    let login = format!("host=localhost port={} dbname=postgres user=monitor", group.ports[0]);
    for (options, connects) in [
        ("", true),
        ("sslmode=disable", false),
        ("sslmode=allow", true),
        ("sslmode=require channel_binding=require", true),
        ("sslmode=require sslrootcert=other.crt", false),
        ("sslmode=verify-ca", false),
        ("sslmode=verify-ca sslrootcert=other.crt", false),
        ("sslmode=verify-ca sslrootcert=ca.crt host=127.0.0.1", true),
        ("sslmode=verify-full sslrootcert=ca.crt host=127.0.0.1", false),
        ("sslmode=verify-full sslrootcert=ca.crt hostaddr=127.0.0.1", true),
        ("passfile=none", false),
        ("passfile=none password=s3:cret", true),
        ("password=secret", false),
        (&format!("host={} sslmode=require", group.directory.path().display()), true),
    ] {
        let all = format!("{login} {options}");
        let mut psql = group.shell(0, &format!("psql -w '{all}' -c 'SELECT 1'"));
        let psql = psql.env("PGPASSFILE", ".pgpass").output().unwrap().status.success();
        let (code, text) = group.attach(&[&all]);
        assert_eq!((code == 0, psql), (connects, connects), "{options}: {text}");
    }
    let (code, text) = group.attach(&[&format!("{login} user=plain"), "--check", "--output=json"]);
    let status: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((code, status["writes"].as_str()), (6, Some("unknown")));
    assert_eq!(status["findings"][0]["remedy"], "run GRANT pg_monitor TO \"plain\"");
    let (code, text) = group.attach(&[&login, &format!("{login} host=127.0.0.1"), "--check"]);
    assert_eq!(code, 0, "one server under two names: {text}");
    let (code, text) = group.attach(&[&format!("{login} port={}", group.ports[1]), "--check"]);
    assert!(code == 7 && text.contains("UNKNOWN"), "a standby alone: {text}");
}

/// Every function and view that the server has seen `attach` use is denied in turn.
#[test]
fn a_denied_function_or_view_costs_only_what_it_shows() {
    let group = Group::start();
    group.checks_as(0, "HEALTHY");
    let log = group.run(0, "cat 0.log 1.log");
    let words = log.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let used = std::collections::BTreeSet::from_iter(words.filter(|word| word.starts_with("pg_")));
    let objects = group.sql(
        0,
        &format!(
            "SELECT string_agg(name, ', ' ORDER BY name) FROM (SELECT proname, 'FUNCTION', oid::regprocedure::text FROM pg_proc \
            UNION SELECT relname, 'TABLE', relname FROM pg_class WHERE relkind IN ('r', 'v')) o (word, kind, name) \
            WHERE word = ANY ('{{{}}}') GROUP BY kind, word",
            Vec::from_iter(used).join(",")
        ),
    );
    assert!(
        objects.contains("pg_stat_wal_receiver") && objects.contains("pg_ls_archive_statusdir")
    );
    let has_arrived = || {
        let end = group.sql(0, "SELECT pg_current_wal_lsn()");
        let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{end}'");
        comes_true("the standby has it", 30, || group.sql(1, &replayed) == "t");
    };
    let mut undo = String::new();
    for names in objects.lines().chain(["pg_stat_get_wal_receiver()"]) {
        let object = format!("{} {names}", if names.contains('(') { "FUNCTION" } else { "TABLE" });
        group.sql(0, &format!("{undo} REVOKE ALL ON {object} FROM PUBLIC, pg_monitor"));
        undo = format!("GRANT ALL ON {object} TO PUBLIC;");
        has_arrived();
        let (code, text) = group.attach(&[&group.url(), "--output=json"]);
        if names.starts_with("pg_is_in_recovery") || names.starts_with("pg_has_role") {
            assert!(code != 0 && text.contains("permission denied"), "{names}: {text}");
            continue;
        }
        let status: serde_json::Value = serde_json::from_str(&text).expect(&text);
        assert_eq!(status["primary"], group.name(0), "{names}");
        assert!(text.contains("session_limit"), "{names} has cost the vitals");
        for finding in status["findings"].as_array().unwrap() {
            assert_ne!(finding["answer"], "bad", "{names}: {finding}");
        }
        let is_named = text.contains("permission denied for");
        assert!(is_named || status["state"] == "healthy", "{names}: {}", status["findings"]);
    }
}

impl Cluster {
    /// A plane that also watches the cluster of this `cluster.yaml`, as `watched`.
    pub(crate) fn watching(file: &str) -> Self {
        let mut cluster = Self::start(Options { clusters: 2, ..quick() });
        let directory = cluster.lab().dir().join("plane/clusters/watched");
        std::fs::create_dir(&directory).unwrap();
        let file = format!("cluster_id: watched\n{}", file.split_once('\n').unwrap().1);
        std::fs::write(directory.join("cluster.yaml"), file).unwrap();
        let policy = "{policy_id: p, name: P, strategy: manual, stabilise_s: 1}";
        std::fs::write(directory.join("policy.yaml"), policy).unwrap();
        cluster.runs(&["reload", "--reason", "watch it"]);
        let view =
            cluster.until_in("watched", "health", |view| view.state == ClusterState::Healthy);
        assert!(view.incidents.recent.is_empty());
        cluster.runs(&["reload", "--reason", "it has no agents"]);
        let (code, _, why) = cluster.quorate(&["plan", "--cluster", "watched"]);
        assert!(code == 3 && why.contains("only observes"), "{why}");
        cluster
    }
}

#[test]
fn a_plane_opens_an_incident_while_commits_wait_on_a_server_that_it_only_watches() {
    let group = Group::start();
    let password = format!("--password-file={}", group.path("password").display());
    let cluster = Cluster::watching(&group.attach(&[&group.url(), &password, "--print-config"]).1);
    let wait_for = |standby: &str| {
        group.sql(0, &format!("ALTER SYSTEM SET synchronous_standby_names = '{standby}'"));
        group.sql(0, "SELECT pg_reload_conf()");
    };
    wait_for("absent");
    let is_open = |view: &ClusterView| view.incidents.open().is_some();
    let view = cluster.until_in("watched", "an incident", is_open);
    assert_eq!(view.findings[0].code, "standby_lacking");
    let _writer = group.in_background("INSERT INTO orders VALUES (1)");
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    comes_true("the commit waits", 30, || group.sql(0, waiting) == "1");
    wait_for("s2");
    cluster.until_in("watched", "its end", |view| !is_open(view));
    // It is released by the next reply of that standby.
    comes_true("the commit returns", 30, || group.sql(0, waiting) == "0");

    group.sql(0, "ALTER ROLE monitor NOLOGIN");
    group
        .sql(0, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'monitor'");
    let view = cluster.until_in("watched", "an incident without an answer", is_open);
    assert_eq!(view.incidents.open().unwrap().title, "no primary answers");
}

#[test]
fn a_check_is_not_misled_by_a_hung_receiver_its_own_role_a_pooler_or_a_new_timeline() {
    let group = Group::start();
    let set = |server, setting: &str| {
        group.sql(server, &format!("ALTER SYSTEM SET {setting}"));
        group.sql(server, "SELECT pg_reload_conf()");
    };
    group.sql(0, "ALTER ROLE monitor SET default_transaction_read_only = on");
    group.checks_as(6, "default_transaction_read_only");
    group.sql(0, "ALTER ROLE monitor RESET ALL");
    set(0, "synchronous_standby_names = 's1'");
    group.checks_as(0, "HEALTHY");

    let receiver = group.sql(1, "SELECT pid FROM pg_stat_wal_receiver").parse().unwrap();
    quorate_os::signal(receiver, Signal::STOP);
    let _writer = group.in_background("INSERT INTO orders VALUES (1)");
    group.checks_as(6, "a commit has waited");
    quorate_os::signal(receiver, Signal::CONT);

    group.run(0, "pg_ctl stop -D 0; pg_ctl promote -D 1");
    let (port, pooled) = (group.ports[1], free_port());
    set(2, &format!("primary_conninfo = 'host=127.0.0.1 port={port} user=postgres'"));
    let pooler = format!(
        "[databases]\npostgres = host={} port={port} user=monitor\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
         listen_port = {pooled}\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\n",
        group.path("").display()
    );
    std::fs::write(group.path("pooler.ini"), pooler).unwrap();
    let _pooler = Killed(group.shell(0, "exec /usr/sbin/pgbouncer -q pooler.ini").spawn().unwrap());
    let url = format!("postgres://monitor@127.0.0.1:{pooled},{}/postgres", group.name(2));
    let check = || group.attach(&[&url, "--check", "--output=json"]);
    comes_true("the standby follows", 30, || check().0 == 0);
    let (code, text) = check();
    let status: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((code, status["nodes"].as_array().unwrap().len()), (0, 2), "{text}");
}
