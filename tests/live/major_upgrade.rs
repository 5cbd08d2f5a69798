//! `quorate upgrade` on real servers. The simulator has the faults of the other steps.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use quorate_lab::{Options, What};
use quorate_model::plan::StepKind;
use quorate_model::state::Verdict;
use quorate_model::view::StepState;

use crate::harness::{Cluster, Load, NODES, comes_true, edit, fetch_postgres, on_disk, quick};

const VERSION: &str = "SELECT (current_setting('server_version_num')::int / 10000)::text";

/// Versions that `tests/postgres` has fetched are found beside each other.
fn between(from: u32, to: u32) -> Options {
    fetch_postgres(to);
    Options { postgres: Some(fetch_postgres(from)), ..quick() }
}

impl Cluster {
    fn client_program(&mut self, major: u32, node: &str, words: &[&str]) {
        let port = self.lab().postgres_ports()[node].to_string();
        let program = fetch_postgres(major).join(words[0]);
        let connection = ["-h", "127.0.0.1", "-U", "postgres", "-p", &port];
        self.postgres(program.to_str().unwrap(), &[&connection, &words[1..]].concat());
    }

    fn old_data(&self, node: &str) -> Option<PathBuf> {
        let mut all = self.dir(node).read_dir().unwrap().map(|entry| entry.unwrap().path());
        all.find(|path| path.to_str().unwrap().contains("data.before-upgrade-"))
    }

    /// Runs a subcommand of `upgrade` as the owner of a node's data.
    fn upgrade_on_host(&self, node: &str, command: &str) -> String {
        let (printed, code) =
            self.on_host(node, &format!("upgrade {command}"), &["--confirm", node]);
        assert_eq!(code, Some(0), "{printed}");
        printed
    }

    /// Returns once `pg_upgrade` has started its first server.
    fn begin_upgrade(&mut self, to: &str) -> Child {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["upgrade", to, "--backup-elsewhere", "--confirm=node-1"]);
        command.env("QUORATE_IDENTITY", self.lab().identity("operator")).stdout(Stdio::null());
        let child = command.spawn().unwrap();
        comes_true("pg_upgrade", 120, || {
            self.old_data("node-1").is_some_and(|old| old.join("postmaster.opts").exists())
        });
        child
    }

    fn reaches_step(&self, kind: StepKind) {
        self.until(kind.word(), 120, |view| {
            let mut steps = view.run.iter().flat_map(|run| &run.steps);
            steps.any(|step| step.kind == kind && step.state != StepState::Waiting)
        });
    }

    fn ends_on(&mut self, major: &str, load: Load) {
        NODES.into_iter().for_each(|node| self.until_sql(node, VERSION, major));
        self.steady();
        load.reach(200);
        let report = load.end(self);
        assert_eq!((report.lost, report.overlaps, &*report.unverified), (0, 0, ""), "{report:?}");
        println!("{report:?}");
    }
}

/// `QUORATE_TEST_UPGRADE_SCALE=70` makes the database 1 GB.
fn upgrades_alone(from: u32, to: u32) {
    let scale = std::env::var("QUORATE_TEST_UPGRADE_SCALE").unwrap_or("1".into());
    let mut cluster = Cluster::start_in(on_disk, Options { lease_ms: 15_000, ..between(from, to) });
    cluster.steady_at("node-1");
    let place = cluster.dir("node-1").join("fast").display().to_string();
    cluster.postgres("/bin/mkdir", &[&place]);
    // On one host, only a clone gives each node a tablespace of its own.
    NODES[1..].iter().for_each(|node| _ = cluster.lab().kill(node, What::Host).unwrap());
    let tablespace = format!("CREATE TABLESPACE fast LOCATION '{place}'");
    cluster.sql("node-1", &["SET synchronous_commit = local", &tablespace]).unwrap();
    for node in &NODES[1..] {
        std::fs::rename(cluster.dir(node).join("data"), cluster.dir(node).join("first")).unwrap();
        cluster.lab().heal(node).unwrap();
    }
    NODES
        .into_iter()
        .for_each(|node| cluster.until_sql(node, "SELECT count(*) FROM pg_tablespace", "3"));
    cluster.steady_at("node-1");
    let schema = "CREATE EXTENSION hstore; CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO app; \
        GRANT ALL ON TABLESPACE fast TO app; SET ROLE app; CREATE TABLE tags AS SELECT 'a=>1'::hstore AS h; \
        CREATE TABLE \"Parts\" (i int) PARTITION BY RANGE (i); CREATE TABLE part PARTITION OF \"Parts\" DEFAULT; \
        INSERT INTO part VALUES (1)";
    cluster.ok("node-1", schema);
    let fill = ["pgbench", "-U", "app", "-iq", "-s", &scale, "--tablespace=fast", "postgres"];
    cluster.client_program(from, "node-1", &fill);
    cluster.ok("node-1", "ALTER SYSTEM SET work_mem = '9MB'");
    let unlogged = cluster.fill_unlogged("node-1", "fast");
    cluster.steady_at("node-1");

    let load = cluster.load();
    let major = to.to_string();
    // The rehearsal must not take a read-only database for an obstacle.
    cluster.ok("node-1", "ALTER DATABASE template1 SET default_transaction_read_only = on");
    let options = ["--continue-alone", "--backup-elsewhere", "--confirm=node-1", "--output=table"];
    println!("{}", cluster.runs(&[&["upgrade", "--to", &major], &options[..]].concat()));
    cluster.ok("node-1", "ALTER DATABASE template1 RESET ALL");
    cluster.ends_on(&major, load);
    let kept = "SELECT concat_ws(' ', h -> 'a', current_setting('work_mem'), current_setting('data_checksums'), \
        (SELECT count(*) FROM pg_stats WHERE tablename IN ('pgbench_accounts', 'Parts'))) FROM tags";
    assert_eq!(cluster.sql_as("node-1", "app", &[kept]).unwrap(), "1 9MB on 5");
    assert_eq!(cluster.check_unlogged("node-1"), unlogged);
    assert_eq!(NODES.map(|node| cluster.old_data(node).is_some()), [false, true, true]);
    assert!(cluster.upgrade_on_host("node-2", "finish").contains(&format!("/PG_{from}_")));
    assert_eq!(cluster.old_data("node-2"), None);
    let check = ["pg_amcheck", "--install-missing", "--heapallindexed", "postgres"];
    cluster.client_program(to, "node-1", &check);
    let primary = cluster.switch_over(&["--accept-loss=unlogged-tables"]).primary.unwrap();
    assert_ne!(primary.as_str(), "node-1");
    cluster.client_program(to, primary.as_str(), &check);
}

#[test]
fn a_cluster_with_a_tablespace_and_an_extension_goes_from_15_to_17() {
    upgrades_alone(15, 17);
}

#[test]
fn the_same_cluster_goes_from_17_to_18() {
    upgrades_alone(17, 18);
}

/// Debian 12's pgBackRest knows no version after 15.
#[test]
fn the_check_lists_every_obstacle_and_the_upgrade_then_ends_with_a_backup() {
    let options = Options { backups: true, pgbouncer: true, ..between(14, 17) };
    let mut cluster = Cluster::start(options);
    cluster.runs(&["backup", "run"]);
    let before = cluster.steady_at("node-1");
    let refuses = |cluster: &Cluster, to, obstacles: &[&str]| {
        let (code, listed, _) =
            cluster.quorate(&["upgrade", "--to", to, "--check", "--output=table"]);
        println!("{listed}");
        assert!(code == 3 && obstacles.iter().all(|words| listed.contains(words)));
    };
    cluster.ok("node-1", "CREATE EXTENSION adminpack; CREATE TABLE odd (f regproc)");
    cluster.ok("node-1", "CREATE ROLE app; ALTER ROLE app SET force_parallel_mode = off");
    cluster.ok("node-3", "ALTER SYSTEM SET vacuum_defer_cleanup_age = 0");
    cluster.until_sql("node-2", "SELECT count(*) FROM odd", "0");
    refuses(
        &cluster,
        "17",
        &[
            "node-2: PostgreSQL 17 lacks the extension adminpack",
            "node-3: PostgreSQL 17 rejects",
            "node-1: PostgreSQL 17 lacks the setting force_parallel_mode",
        ],
    );
    refuses(&cluster, "15", &["no backup was verified", "public.odd.f"]);
    refuses(&cluster, "14", &["runs PostgreSQL 14 already"]);
    assert!(!cluster.dir("node-1").join("data.upgrade-check").exists());
    assert_eq!(cluster.steady().epoch, before.epoch);

    cluster.ok("node-1", "DROP TABLE odd");
    cluster.ok("node-1", "CREATE VIEW backing_up AS SELECT pg_is_in_backup()");
    let hba = cluster.dir("node-2").join("data/pg_hba.conf");
    let rules = std::fs::read_to_string(&hba).unwrap();
    std::fs::write(&hba, format!("{rules}host all all 10.0.0.0/8 unheard\n")).unwrap();
    let view =
        "node-1: PostgreSQL 15 rejects CREATE VIEW \"public\".\"backing_up\" in database postgres";
    refuses(&cluster, "15", &[view, "node-2: PostgreSQL 15 would not start", "pg_hba.conf"]);
    std::fs::write(&hba, rules).unwrap();
    cluster.ok("node-1", "DROP VIEW backing_up");
    cluster.runs(&["backup", "verify"]);
    let load = cluster.load();
    let printed = cluster.runs(&["upgrade", "--to=15", "--confirm=node-1", "--output=table"]);
    println!("{printed}");
    assert!(printed.contains("commits then wait") && printed.contains("made backup"));
    cluster.ends_on("15", load);
    cluster.until_sql("node-1", "SELECT failed_count FROM pg_stat_archiver", "0");
    cluster.runs(&["backup", "verify"]);
    let listed = cluster.runs(&["backup", "list", "--output=table"]);
    let marks = listed.lines().filter(|line| line.contains(" full ")).map(|it| it.ends_with('*'));
    let marks = Vec::from_iter(marks);
    assert_eq!((marks.first(), marks.last()), (Some(&true), Some(&false)), "{listed}");
    cluster.runs(&["audit", "verify"]);
}

/// The application's statements fail while the lock table is full.
#[test]
fn the_check_dumps_no_schema_that_could_use_up_the_locks() {
    let cluster = Cluster::start(between(16, 17));
    cluster.steady_at("node-1");
    for batch in 0..8 {
        let tables = (0..500).map(|number| format!("CREATE TABLE t_{batch}_{number} (n int);"));
        cluster.ok("node-1", &String::from_iter(tables));
    }
    cluster.steady();
    std::thread::scope(|scope| {
        let check = scope
            .spawn(|| cluster.quorate(&["upgrade", "--to=17", "--backup-elsewhere", "--check"]));
        let locked = "SELECT count(*) > 1000 FROM pg_locks";
        cluster.client_sees("the end of the check", 300, || {
            assert_eq!(cluster.ok("node-1", locked), ["f"]);
            check.is_finished()
        });
        let (code, listed, notes) = check.join().unwrap();
        assert!(code == 0 && notes.contains("not checked on node-1"), "{listed}{notes}");
    });
}

#[test]
fn archiving_recovers_from_a_repository_that_was_away_during_the_upgrade() {
    let mut cluster = Cluster::start(Options { backups: true, ..between(14, 15) });
    cluster.runs(&["backup", "run"]);
    cluster.steady_at("node-1");
    let mut command = cluster.begin_upgrade("--to=15");
    let repository = cluster.lab().dir().join("backups/repo").display().to_string();
    cluster.postgres("/bin/chmod", &["0", &repository]);
    assert_eq!(command.wait().unwrap().code(), Some(4));
    cluster.postgres("/bin/chmod", &["750", &repository]);
    comes_true("a backup", 120, || cluster.quorate(&["backup", "run"]).0 == 0);
}

/// A cluster under writes, in which `pg_upgrade` runs.
fn upgrading() -> (Cluster, Load, Child) {
    let mut cluster = Cluster::prepared(between(17, 18), |lab| {
        // The first clone must not end before a test has seen it begin.
        for node in &NODES[1..] {
            edit(
                &lab.join(node).join("agent.yaml"),
                "\npostgres:\n",
                "\npostgres:\n  clone_max_mb_s: 8\n",
            );
        }
    });
    cluster.steady_at("node-1");
    let load = cluster.load();
    let child = cluster.begin_upgrade("--to=18");
    (cluster, load, child)
}

#[test]
fn a_standby_returns_to_the_old_version_if_the_host_is_lost_during_pg_upgrade() {
    let (mut cluster, load, mut command) = upgrading();
    cluster.lab().kill("node-1", What::Host).unwrap();
    assert_eq!(command.wait().unwrap().code(), Some(5));
    load.reach(200);
    cluster.lab().heal("node-1").unwrap();
    cluster.ends_on("17", load);
    assert_eq!(cluster.old_data("node-1"), None);
}

#[test]
fn the_agents_finish_an_upgrade_without_the_plane() {
    let (mut cluster, load, mut command) = upgrading();
    cluster.lab().kill_plane().unwrap();
    load.reach(200);
    cluster.lab().start_plane().unwrap();
    assert!(command.wait().unwrap().success());
    cluster.ends_on("18", load);
}

#[test]
fn finished_data_is_discarded_if_the_host_and_the_plane_are_lost_before_the_decision() {
    let (mut cluster, load, mut command) = upgrading();
    NODES[1..].iter().for_each(|node| _ = cluster.lab().kill(node, What::Agent).unwrap());
    cluster.reaches_step(StepKind::Decide);
    cluster.lab().kill_plane().unwrap();
    cluster.lab().kill("node-1", What::Host).unwrap();
    NODES[1..].iter().for_each(|node| cluster.lab().heal(node).unwrap());
    load.reach(200);
    cluster.lab().heal("node-1").unwrap();
    cluster.lab().start_plane().unwrap();
    assert_eq!(command.wait().unwrap().code(), Some(5));
    cluster.ends_on("17", load);
}

#[test]
fn a_host_that_is_lost_after_the_commit_resumes_on_the_new_version() {
    let (mut cluster, load, mut command) = upgrading();
    cluster.reaches_step(StepKind::Promote);
    cluster.lab().kill("node-1", What::Host).unwrap();
    comes_true("the standbys' decision", 60, || {
        NODES[1..].iter().all(|node| cluster.old_data(node).is_some())
    });
    cluster.lab().heal("node-1").unwrap();
    cluster.ends_on("18", load);
    command.wait().unwrap();
}

#[test]
fn a_primary_has_its_old_data_back_after_pg_upgrade_has_failed() {
    let (mut cluster, load, mut command) = upgrading();
    NODES[1..].iter().for_each(|node| _ = cluster.lab().freeze(node, What::Agent, true).unwrap());
    std::fs::remove_file(cluster.dir("node-1").join("state/upgrade/hba")).unwrap();
    assert_eq!(command.wait().unwrap().code(), Some(5));
    cluster.until_sql("node-1", VERSION, "17");
    assert_eq!(cluster.old_data("node-1"), None);
    NODES[1..].iter().for_each(|node| _ = cluster.lab().freeze(node, What::Agent, false).unwrap());
    cluster.ends_on("17", load);
}

/// As in docs/operate/major-upgrade.md.
#[test]
fn two_operators_go_back_after_the_commit_and_lose_only_the_newer_commits() {
    let mut cluster = Cluster::start(between(17, 18));
    cluster.steady_at("node-1");
    cluster.lab().kill("node-2", What::Host).unwrap();
    let wal = cluster.dir("node-2").join("wal");
    std::fs::rename(cluster.dir("node-2").join("data/pg_wal"), &wal).unwrap();
    std::os::unix::fs::symlink(&wal, cluster.dir("node-2").join("data/pg_wal")).unwrap();
    cluster.lab().heal("node-2").unwrap();
    cluster.ok("node-1", "CREATE TABLE e AS SELECT 'before' AS w");
    cluster.until_sql("node-2", "SELECT count(*) FROM e", "1");
    cluster.steady_at("node-1");
    cluster.runs(&["upgrade", "--to=18", "--backup-elsewhere", "--confirm=node-1"]);
    cluster.steady();
    cluster.ok("node-1", "INSERT INTO e VALUES ('after')");
    cluster.runs(&["settings", "set", "log_lock_failures=on", "--confirm=node-1"]);
    cluster.invariants.as_ref().unwrap().data_is_copied();
    for node in NODES {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    let (refusal, code) = cluster.on_host("node-1", "upgrade undo --to=17 --confirm=node-1", &[]);
    assert!(code == Some(3) && refusal.contains("would be empty"), "{refusal}");
    for node in NODES {
        let printed = cluster.upgrade_on_host(node, "undo --to=17 --old-data-on=node-2");
        assert!(printed.contains("removed log_lock_failures"), "{printed}");
    }
    for major in ["18", "17", "17"] {
        cluster.upgrade_on_host("node-2", &format!("undo --to={major}"));
        let found = std::fs::read_to_string(cluster.dir("node-2").join("data/PG_VERSION"));
        assert_eq!(found.unwrap().trim(), major);
    }
    NODES[1..].iter().for_each(|node| cluster.lab().heal(node).unwrap());
    cluster.until("the refusal of the old data", 60, |view| {
        view.nodes[1..]
            .iter()
            .all(|node| node.report.as_ref().is_some_and(|own| own.data_fault.is_some()))
            && view.nodes[0].verdict == Verdict::Failed
    });
    cluster.sign_history("node-2", "the application fails on 18");
    comes_true("the plan", 60, || {
        cluster
            .quorate(&["switchover", "--to=node-2", "--accept-unknown-loss", "--confirm=node-1"])
            .0
            != 3
    });
    cluster.lab().heal("node-1").unwrap();
    for node in NODES {
        cluster.until_sql(
            node,
            &format!("SELECT string_agg(w, '') || ({VERSION}) FROM e"),
            "before17",
        );
    }
    cluster.steady();
    cluster.runs(&["settings", "reset", "log_lock_failures", "--confirm=node-2"]);
    for node in NODES {
        assert!(cluster.upgrade_on_host(node, "finish").contains("data.after-upgrade"));
        assert!(!cluster.dir(node).join("data.after-upgrade").exists());
    }
    assert_eq!(wal.join(".quorate").read_dir().unwrap().count(), 0);
    cluster.steady();
}
