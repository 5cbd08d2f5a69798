//! A cluster created with PostgreSQL's own tools is adopted while a client writes. It then fails
//! over, and the former primary rejoins.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_lab::{Options, What};
use quorate_model::state::ClusterState;

use crate::harness::{Cluster, NODES, comes_true, nothing_lost, quick};

impl Cluster {
    /// Starts the node's server with `pg_ctl`, without quorate.
    fn start_plain(&self, node: &str) {
        let (data, socket) = (self.dir(node).join("data"), self.dir(node).join("socket"));
        let options = format!("-p {} -k {}", self.port(node), socket.display());
        let log = self.dir(node).join("plain.log");
        let (data, log) = (data.display().to_string(), log.display().to_string());
        let done =
            self.postgres("pg_ctl", &["-D", &data, "-l", &log, "-o", &options, "-w", "start"]);
        assert!(done.contains("started"), "{done}");
    }
    /// `quorate adopt` on the host of `node`, as the agent's user.
    fn adopt(&self, node: &str, more: &[&str]) -> (String, Option<i32>) {
        self.on_host(node, "adopt", &[&["--output", "table"], more].concat())
    }
    /// Creates a directory with the same owner as its parent.
    pub(crate) fn owned_directory(&self, path: &Path) {
        use std::os::unix::fs::MetadataExt as _;
        std::fs::create_dir_all(path).unwrap();
        let owner = std::fs::metadata(path.parent().unwrap()).unwrap();
        std::os::unix::fs::chown(path, Some(owner.uid()), Some(owner.gid())).unwrap();
    }
    fn pid_of(&self, node: &str) -> Option<u32> {
        quorate_os::postmaster(&self.dir(node).join("data"))
    }
}

/// Three plain servers: a primary with rows, and two standbys that stream from it.
fn plain() -> Cluster {
    plain_with(quick())
}

/// The same, in a lab with these options.
pub fn plain_with(options: Options) -> Cluster {
    let cluster = Cluster::start(Options { agents: false, ..options });
    for node in NODES {
        cluster.owned_directory(&cluster.dir(node).join("socket"));
    }
    let data = |node: &str| -> PathBuf { cluster.dir(node).join("data") };
    let first = data("node-1").display().to_string();
    cluster.postgres("initdb", &["-D", &first, "-U", "postgres", "--auth=trust", "--no-sync"]);
    cluster.start_plain("node-1");
    cluster
        .ok("node-1", "create table mine (i int); insert into mine select generate_series(1, 500)");
    for node in ["node-2", "node-3"] {
        let from = format!("host=127.0.0.1 port={} user=postgres", cluster.port("node-1"));
        let to = data(node).display().to_string();
        cluster
            .postgres("pg_basebackup", &["-d", &from, "-D", &to, "-R", "-c", "fast", "--no-sync"]);
        // What -R writes may be of a newer libpq than the one that the unpacked server finds.
        let line = format!("primary_conninfo = '{from}'\n");
        cluster.append(node, "data/postgresql.auto.conf", &line);
        cluster.start_plain(node);
    }
    cluster.client_sees("both stream", 20, || {
        let count = "select count(*) from pg_stat_replication where state = 'streaming'";
        cluster.ok("node-1", count) == ["2"]
    });
    cluster
}

#[test]
fn a_running_cluster_is_adopted_and_fails_over() {
    let mut cluster = plain();
    let (output, code) = cluster.adopt("node-1", &["--begin", "node-1"]);
    assert_eq!(code, Some(3), "{output}");
    assert!(output.contains("missing: the agent of node-2 must be running"), "{output}");

    // Agents started next to running servers change nothing.
    for node in NODES {
        cluster.lab().start_agent(node).unwrap();
    }
    cluster.until("the cluster is reported as not adopted", 30, |v| {
        v.state == ClusterState::Unknown && v.why.contains("node-1 is not adopted yet")
    });
    // A manual restart does not trigger adoption. From here on, archive_command hangs.
    for setting in ["archive_mode = on", "archive_command = 'sleep 600'"] {
        cluster.ok("node-1", &format!("ALTER SYSTEM SET {setting}"));
    }
    let data = cluster.dir("node-1").join("data").display().to_string();
    cluster.postgres("pg_ctl", &["-D", &data, "-m", "fast", "stop"]);
    cluster.start_plain("node-1");
    let before = NODES.map(|node| cluster.pid_of(node).unwrap());
    let view = cluster.until("the cluster is reported as not adopted", 30, |v| {
        v.state == ClusterState::Unknown && v.why.contains("node-1 is not adopted yet")
    });
    assert_eq!(view.primary, None);
    comes_true("nothing is missing", 20, || cluster.adopt("node-1", &[]).1 == Some(0));
    let output = cluster.adopt("node-2", &[]).0;
    assert!(output.contains("Start the adoption on the primary's host"), "{output}");
    assert!(output.contains("the agent will replace this value"), "its primary_conninfo: {output}");
    let (output, code) = cluster.adopt("node-1", &["--begin", "node-2"]);
    assert_eq!(code, Some(2), "{output}");
    let still = NODES.map(|node| cluster.pid_of(node).unwrap());
    assert_eq!(still, before, "a server was restarted before --begin");
    cluster.ok("node-1", "insert into mine select generate_series(501, 600)");
    // A server that rejects the other agents' logins is detected before anything is stopped.
    let (hba, data) =
        (cluster.file("node-2", "data/pg_hba.conf"), cluster.dir("node-2").join("data"));
    let lets_in = std::fs::read_to_string(&hba).unwrap();
    let reload = || {
        cluster.postgres("pg_ctl", &["-D", &data.display().to_string(), "reload"]);
    };
    let shut = format!("host all,replication postgres 127.0.0.1/32 reject\n{lets_in}");
    std::fs::write(&hba, shut).unwrap();
    reload();
    comes_true("the rejected login to be reported", 20, || {
        let (output, code) = cluster.adopt("node-1", &["--begin", "node-1"]);
        code == Some(3) && output.contains("the server on node-2 rejects this node's login")
    });
    std::fs::write(&hba, lets_in).unwrap();
    reload();
    comes_true("nothing is missing", 20, || cluster.adopt("node-1", &[]).1 == Some(0));
    cluster.ok("node-1", "select pg_create_physical_replication_slot('owners', true)");

    let load = cluster.load();
    let (output, code) = cluster.adopt("node-1", &["--begin", "node-1"]);
    println!("{output}");
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("inactive replication slots: owners."), "{output}");
    assert!(output.contains("archive_command has not returned"), "{output}");
    let owned = cluster.steady();
    assert_eq!(owned.primary.as_ref().unwrap().as_str(), "node-1");
    load.reach(200);
    cluster.lab().kill("node-1", What::Postgres).unwrap();
    let moved = cluster.until("another node becomes primary", 60, |v| {
        v.epoch > owned.epoch && v.primary.as_ref().is_some_and(|p| p.as_str() != "node-1")
    });
    load.reach(200);
    let report = load.end(&cluster);
    nothing_lost(&report);
    println!("longest time without a write: {} ms", report.longest_outage_ms);
    cluster.steady();
    let next = moved.primary.unwrap().to_string();
    assert_eq!(cluster.count(&next, "pg_replication_slots WHERE slot_name = 'owners'"), 1);
    assert_eq!(cluster.count(&next, "mine"), 600);
    // The former primary is back as a standby of the same history.
    comes_true("node-1 has all rows", 30, || cluster.count("node-1", "mine") == 600);
}

/// The preflight check reports what a restart by the agent would lose: command-line settings and
/// environment variables. It also names the unlogged tables.
#[test]
fn preflight_reports_what_a_restart_by_the_agent_would_lose() {
    let mut cluster = plain();
    cluster.ok("node-1", "create unlogged table cache as select 1");
    let data = cluster.dir("node-1").join("data");
    let (rules, socket) = (cluster.file("node-1", "rules"), cluster.file("node-1", "socket"));
    std::fs::copy(data.join("pg_hba.conf"), &rules).unwrap();
    std::fs::set_permissions(&rules, std::fs::Permissions::from_mode(0o644)).unwrap();
    let options = format!(
        "-p {} -k {} -c archive_mode=on -c wal_level=logical -c hba_file={} -c work_mem=8MB \
         -c max_wal_senders=12",
        cluster.port("node-1"),
        socket.display(),
        rules.display()
    );
    cluster.append("node-1", "data/postgresql.conf", "work_mem = 8192");
    let (data, log) = (data.display().to_string(), cluster.file("node-1", "plain.log"));
    let log = log.display().to_string();
    let (pg_ctl, path) = (cluster.program("pg_ctl"), "PATH=/usr/bin:/bin:/opt/wal-g");
    let unit = ["-i", path, "AWS_REGION=eu-1", "AWS_SECRET=s3cr3t", pg_ctl.to_str().unwrap()];
    let restart = ["-D", &data, "-l", &log, "-o", &options, "-w", "restart"];
    cluster.postgres("/usr/bin/env", &[&unit[..], &restart].concat());
    cluster.lab().start_agent_in(&[("AWS_REGION", "eu-1")], "node-1").unwrap();
    comes_true("its agent answers", 30, || cluster.adopt("node-1", &[]).0.contains("environment"));
    let output = cluster.adopt("node-1", &[]).0;
    println!("{output}");
    for (words, is_reported) in [
        ("/opt/wal-g on PATH", true),
        ("AWS_SECRET", true),
        ("AWS_REGION", false),
        ("s3cr3t", false),
    ] {
        assert_eq!(output.contains(words), is_reported, "{words}");
    }
    let lines = output.lines().filter(|line| line.contains("on the server's command line, but"));
    let named: Vec<&str> = lines.filter_map(|line| line.split(' ').nth(1)).collect();
    assert_eq!(named, ["archive_mode", "hba_file", "wal_level"], "{output}");
    assert!(output.contains("public.cache"), "{output}");
}

#[test]
fn an_adoption_that_would_lose_something_is_refused_until_that_is_accepted() {
    let mut cluster = plain();
    let bloom = "CREATE EXTENSION bloom; CREATE UNLOGGED TABLE cache AS SELECT 1 AS n; \
        CREATE INDEX ON cache USING bloom (n)";
    cluster.ok("node-1", bloom);
    cluster.ok("node-1", "ALTER SYSTEM SET synchronous_standby_names = 'ANY 2 (*)'");
    cluster.ok("node-1", "SELECT pg_reload_conf()");
    NODES.iter().for_each(|node| cluster.lab().start_agent(node).unwrap());
    let both = ["--begin", "node-1", "--accept-loss", "unlogged-tables,synchronous-standbys"];
    comes_true("nothing else is missing", 30, || cluster.adopt("node-1", &both[2..]).1 == Some(0));
    let (output, code) = cluster.adopt("node-1", &both[..2]);
    assert_eq!(code, Some(3), "{output}");
    for kind in both[3].split(',') {
        assert!(output.contains(&format!("--accept-loss {kind}")), "{output}");
    }
    assert_eq!(cluster.adopt("node-1", &both).1, Some(0));
    cluster.steady();
    assert_eq!(cluster.count("node-1", "cache"), 0);
}

/// With `--at-next-stop`, the command stops nothing; the operator chooses when to stop the server.
#[test]
fn a_server_is_adopted_at_its_next_manual_stop() {
    let mut cluster = plain();
    for node in NODES {
        cluster.lab().start_agent(node).unwrap();
    }
    comes_true("nothing is missing", 30, || cluster.adopt("node-1", &[]).1 == Some(0));
    let before = NODES.map(|node| cluster.pid_of(node).unwrap());
    let (output, code) = cluster.adopt("node-1", &["--begin", "node-1", "--at-next-stop"]);
    assert_eq!(code, Some(0), "{output}");
    cluster.ok("node-1", "insert into mine values (0)");
    assert_eq!(NODES.map(|node| cluster.pid_of(node).unwrap()), before, "one was stopped");
    let data = cluster.dir("node-1").join("data").display().to_string();
    cluster.postgres("pg_ctl", &["-D", &data, "-m", "fast", "stop"]);
    let owned = cluster.steady();
    assert_eq!(owned.primary.as_ref().unwrap().as_str(), "node-1");
    assert_eq!(cluster.count("node-1", "mine"), 501);
}

/// No cluster is bootstrapped while a manually promoted standby accepts writes.
#[test]
fn no_bootstrap_while_another_server_accepts_writes() {
    let mut cluster = plain();
    for node in NODES {
        cluster.lab().start_agent(node).unwrap();
    }
    comes_true("nothing is missing", 30, || cluster.adopt("node-1", &[]).1 == Some(0));
    let data = |node: &str| cluster.dir(node).join("data").display().to_string();
    cluster.postgres("pg_ctl", &["-D", &data("node-2"), "promote"]);
    cluster.ok("node-2", "insert into mine values (0)");
    let (output, code) = cluster.adopt("node-2", &[]);
    assert!(code == Some(3) && output.contains("the server is a primary"), "{output}");
    // Force the adoption to begin, so that only the second primary prevents the bootstrap.
    std::fs::write(cluster.file("node-1", "state/begun"), "").unwrap();
    cluster.postgres("pg_ctl", &["-D", &data("node-1"), "-m", "fast", "stop"]);
    // Longer than a bootstrap takes on this machine.
    let end = std::time::Instant::now() + std::time::Duration::from_secs(8);
    while std::time::Instant::now() < end {
        assert!(cluster.ask("node-1", "create temp table t (i int)").is_err());
        cluster.ok("node-2", "insert into mine values (0)");
    }
}

/// The only server is adopted first, and the nodes without data then clone it.
#[test]
fn a_single_server_is_adopted_and_cloned() {
    let mut cluster = plain();
    for node in ["node-2", "node-3"] {
        let data = cluster.dir(node).join("data");
        cluster.postgres("pg_ctl", &["-D", &data.display().to_string(), "-m", "fast", "stop"]);
        std::fs::remove_dir_all(data).unwrap();
    }
    let unlogged = cluster.fill_unlogged("node-1", "pg_default");
    for node in NODES {
        cluster.lab().start_agent(node).unwrap();
    }
    comes_true("nothing is missing", 30, || cluster.adopt("node-1", &[]).1 == Some(0));
    let (output, code) = cluster.adopt("node-1", &["--begin", "node-1"]);
    assert_eq!(code, Some(0), "{output}");
    assert_eq!(cluster.steady().primary.unwrap().as_str(), "node-1");
    assert_eq!(cluster.check_unlogged("node-1"), unlogged);
    for node in NODES {
        assert_eq!(cluster.count(node, "mine"), 500, "{node}");
    }
}
