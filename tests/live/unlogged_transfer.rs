//! Unlogged tables through a planned role change, also when a process is killed in the middle of it.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_lab::What;
use quorate_os as os;
use quorate_pgdata::control::is_shut_down;
use rustix::process::Signal;

use crate::harness::{Cluster, comes_true, quick};
use crate::unlogged::EMPTY;

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
const SAVED: &str = "data/pgsql_tmp.quorate";
/// About 100 MB, so that a transfer lasts long enough to be interrupted.
const BALLAST: &str = "TRUNCATE ballast; \
    INSERT INTO ballast SELECT repeat('x', 1000) FROM generate_series(1, 100000)";

/// Returns the cluster and the hash of its tables.
fn filled() -> (Cluster, String) {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    // The nodes share one machine, so a tablespace cannot have a path. Version 13 may lack the other kind.
    for node in NODES {
        let _ = cluster.sql(node, &["ALTER SYSTEM SET allow_in_place_tablespaces = on"]);
        cluster.ok(node, "SELECT pg_reload_conf()");
    }
    let in_place = ["SET allow_in_place_tablespaces = on", "CREATE TABLESPACE fast LOCATION ''"];
    let tablespace = cluster.sql("node-1", &in_place).map_or("pg_default", |_| "fast");
    cluster.ok("node-1", "CREATE UNLOGGED TABLE ballast (pad text)");
    let hash = cluster.fill_unlogged("node-1", tablespace);
    // A standby that is promoted before it has flushed a new unlogged sequence finds that sequence damaged.
    cluster.ok("node-1", "CHECKPOINT");
    let end = cluster.ok("node-1", "SELECT pg_current_wal_lsn()").concat();
    for node in &NODES[1..] {
        cluster.until_sql(node, &format!("SELECT pg_last_wal_replay_lsn() >= '{end}'"), "t");
        cluster.ok(node, "CHECKPOINT");
    }
    (cluster, hash)
}

impl Cluster {
    fn steady_primary(&self) -> String {
        self.steady().primary.unwrap().to_string()
    }

    /// Waits until a plan to promote `to` would move the tables.
    fn await_transfer_plan(&self, to: &str) {
        self.quorate(&["reset-limits", "--reason=test"]);
        let mut plan = String::new();
        comes_true("a plan that moves the tables", 60, || {
            plan = self.quorate(&["plan", "--to", to]).1;
            plan.contains("unlogged tables move") && plan.contains("public.carts")
        });
        let plan: serde_json::Value = serde_json::from_str(&plan).unwrap();
        self.runs(&["dismiss", plan["digest"].as_str().unwrap()]);
    }

    fn begin_switchover(&mut self, from: &str, to: &str) -> Child {
        self.await_transfer_plan(to);
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args([
            "switchover",
            "--skip-warming",
            "--reason=test",
            "--to",
            to,
            "--confirm",
            from,
        ]);
        command.env("QUORATE_IDENTITY", self.lab().identity("operator"));
        command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
    }

    /// Returns the PID of the server's process of that type.
    fn freeze_backend(&self, node: &str, kind: &str) -> u32 {
        let query = format!("SELECT pid FROM pg_stat_activity WHERE backend_type = '{kind}'");
        let pid = self.ok(node, &query).concat().parse().unwrap();
        os::signal(pid, Signal::STOP);
        pid
    }

    fn await_checkpoint(&mut self, node: &str) {
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE query = 'CHECKPOINT'";
        self.until_sql(node, waits, "1");
    }

    /// Freezes the agent of `from` while `to` has some of the files.
    fn hold_transfer(&mut self, from: &str, to: &str) {
        let saved = self.file(to, SAVED);
        let until = std::time::Instant::now() + std::time::Duration::from_secs(60);
        while !saved.exists() {
            assert!(std::time::Instant::now() < until, "the transfer does not begin");
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        self.lab().freeze(from, What::Agent, true).unwrap();
        assert!(saved.exists() && !saved.join("manifest.json").exists(), "the transfer has ended");
    }

    fn assert_no_leftovers(&self) {
        comes_true("the saved files and the command are removed", 30, || {
            NODES.iter().all(|node| {
                let found = Command::new("find")
                    .arg(self.file(node, "data"))
                    .args(["-name", "pgsql_tmp.quorate"])
                    .output();
                let settings =
                    std::fs::read_to_string(self.file(node, "data/postgresql.auto.conf"));
                found.unwrap().stdout.is_empty() && !settings.unwrap().contains("pgsql_tmp")
            })
        });
    }
}

#[test]
fn every_planned_role_change_keeps_the_rows_under_writes() {
    let (cluster, mut hash) = filled();
    let soon = "constraints: {failback: {automatic: false, healthy_for_s: 1}}\nstrategy:";
    cluster.edit_file("policy.yaml", "strategy:", soon);
    cluster.runs(&["reload", "--reason=test"]);
    cluster.ok("node-1", "CREATE UNLOGGED TABLE tally (n bigint PRIMARY KEY)");
    let ports = NODES.map(|node| cluster.port(node).to_string()).join(",");
    let login = format!(
        "host=127.0.0.1,127.0.0.1,127.0.0.1 port={ports} user=postgres target_session_attrs=read-write"
    );
    let psql = cluster.program("psql");
    let (acknowledged, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        // It repeats a row until that is acknowledged, so a gap is a lost row.
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let next = acknowledged.load(Ordering::Relaxed) + 1;
                let insert = format!("INSERT INTO tally VALUES ({next}) ON CONFLICT DO NOTHING");
                if Command::new(&psql)
                    .args([&login, "-c", &insert])
                    .output()
                    .unwrap()
                    .status
                    .success()
                {
                    acknowledged.store(next, Ordering::Relaxed);
                }
            }
        });
        let changes = std::panic::AssertUnwindSafe(|| {
            for (to, change) in [
                ("node-2", "switchover --to node-2"),
                ("node-1", "plan --failback"),
                ("node-2", "node restart --all"),
                ("node-1", "settings set max_connections=50"),
            ] {
                let from = cluster.steady_primary();
                cluster.await_transfer_plan(if from == to { "node-3" } else { to });
                let run = |line: String| cluster.quorate(&Vec::from_iter(line.split(' ')));
                let mut output = String::new();
                comes_true(change, 90, || {
                    let mut command = change.to_owned();
                    if change.starts_with("plan") {
                        let plan = serde_json::from_str::<serde_json::Value>(&run(command).1);
                        let Some(digest) =
                            plan.ok().and_then(|it| Some(it["digest"].as_str()?.to_owned()))
                        else {
                            return false;
                        };
                        command = format!("execute {digest}");
                    }
                    let (code, printed, error) =
                        run(format!("{command} --confirm {from} --reason test"));
                    assert!([0, 3].contains(&code), "{change}: {printed}{error}");
                    output = printed;
                    code == 0
                });
                assert!(output.contains("kept: public.carts in postgres"), "{output}");
                let primary = cluster.steady_primary();
                assert_ne!(primary, from);
                assert_eq!(cluster.check_unlogged(&primary), hash, "{change}");
                hash = cluster.unlogged_hash(&primary);
                let last = acknowledged.load(Ordering::Relaxed);
                let rows =
                    cluster.ok(&primary, &format!("SELECT count(*) FROM tally WHERE n <= {last}"));
                assert!(last > 0 && rows == [last.to_string()], "{change}: {rows:?} of {last}");
                cluster.assert_no_leftovers();
            }
        });
        let result = std::panic::catch_unwind(changes);
        is_over.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
    assert!(!cluster.runs(&["audit"]).contains("emptied"));
}

#[test]
fn an_empty_table_with_an_extensions_index_prevents_no_switchover() {
    let cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let schema = "CREATE EXTENSION bloom; CREATE UNLOGGED TABLE staging (id serial, a int); \
        CREATE INDEX ON staging USING bloom (a)";
    cluster.ok("node-1", schema);
    comes_true("a plan with a transfer", 60, || {
        cluster.quorate(&["plan", "--to", "node-2"]).1.contains("unlogged tables move")
    });
    cluster.runs(&["switchover", "--to", "node-2", "--confirm", "node-1", "--reason=test"]);
    cluster.steady_at("node-2");
}

#[test]
fn a_failed_transfer_aborts_the_switchover_and_a_lost_primary_is_failed_over() {
    let (mut cluster, hash) = filled();
    let file = cluster.ok("node-1", "SELECT pg_relation_filepath('carts')").concat();
    let obstacle = cluster.file("node-2", "data").join(file).with_file_name("pgsql_tmp.quorate");
    std::fs::write(obstacle, "").unwrap();
    let ended = cluster.begin_switchover("node-1", "node-2").wait_with_output().unwrap();
    let output = String::from_utf8(ended.stdout).unwrap();
    assert!(!ended.status.success() && output.contains("cannot fetch the unlogged"), "{output}");
    assert_eq!(cluster.steady_primary(), "node-1");
    assert_eq!(cluster.check_unlogged("node-1"), hash);
    cluster.assert_no_leftovers();

    cluster.ok("node-1", BALLAST);
    let mut switchover = cluster.begin_switchover("node-1", "node-2");
    cluster.hold_transfer("node-1", "node-2");
    cluster.lab().kill("node-1", What::Host).unwrap();
    assert!(!switchover.wait().unwrap().success());
    let primary = cluster.writer(90);
    assert_eq!(cluster.check_unlogged(&primary), EMPTY);
    comes_true("the record", 30, || cluster.runs(&["audit"]).contains("emptied: public.ballast"));
    cluster.lab().heal("node-1").unwrap();
    cluster.steady();
    cluster.assert_no_leftovers();

    // The returning node keeps the only copy, and the manual's steps read it.
    comes_true("the status", 60, || {
        cluster
            .quorate(&["status", "--output", "table"])
            .1
            .contains("Unlogged rows are only on node-1")
    });
    let kept = cluster.on_host("node-1", "diverged-wal list", &["--output", "json"]).0;
    let kept: Vec<serde_json::Value> = serde_json::from_str(&kept).unwrap();
    let kept = kept.iter().find(|copy| copy["unlogged_tables"].is_string()).unwrap();
    let script = format!(
        "cd '{dir}' && PATH='{bin}':$PATH && pg_basebackup -h 127.0.0.1 -p {port} -U postgres -c fast -D copy && \
         echo 'local all all trust' >copy/rules && \
         start() {{ pg_ctl -s -l copy.log -D copy -o \"-c config_file=/dev/null -c data_directory=copy -c hba_file=copy/rules -k $PWD \
         -c listen_addresses= -c archive_mode=off -c synchronous_standby_names=\" start; }} && \
         start && pg_ctl -s -D copy stop && tar -C {files} -c . | tar -C copy -x --keep-directory-symlink && start && \
         psql -h $PWD -U postgres -Atc 'SELECT count(*) FROM ballast'; pg_ctl -s -D copy stop",
        dir = cluster.dir("node-1").display(),
        bin = cluster.program("").display(),
        port = cluster.port(&primary),
        files = kept["folder"],
    );
    assert_eq!(cluster.postgres("/bin/sh", &["-c", &script]).trim(), "100000");
}

#[test]
fn a_session_that_reads_an_index_during_the_promotion_leaves_it_sound() {
    let (mut cluster, hash) = filled();
    cluster.ok("node-1", "CREATE EXTENSION IF NOT EXISTS pg_prewarm");
    cluster.until_sql(
        "node-2",
        "SELECT count(*) FROM pg_extension WHERE extname = 'pg_prewarm'",
        "1",
    );
    let read = "DO $$ DECLARE r regclass; BEGIN WHILE pg_is_in_recovery() LOOP \
        FOR r IN SELECT oid FROM pg_class WHERE relpersistence = 'u' LOOP \
        BEGIN PERFORM pg_prewarm(r); EXCEPTION WHEN OTHERS THEN END; END LOOP; COMMIT; END LOOP; END $$";
    let mut psql = Command::new(cluster.program("psql"));
    psql.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &cluster.port("node-2").to_string()]);
    let _reader =
        crate::harness::Killed(psql.args(["-qc", read]).stderr(Stdio::null()).spawn().unwrap());
    assert!(cluster.begin_switchover("node-1", "node-2").wait().unwrap().success());
    assert_eq!(cluster.check_unlogged("node-2"), hash);
}

#[test]
fn a_target_that_did_not_stream_the_shutdown_checkpoint_loses_no_rows() {
    let (mut cluster, hash) = filled();
    cluster.await_transfer_plan("node-2");
    let checkpointer = cluster.freeze_backend("node-1", "checkpointer");
    let switchover = cluster.begin_switchover("node-1", "node-2");
    cluster.await_checkpoint("node-1");
    let receivers = ["node-2", "node-3"].map(|node| cluster.freeze_backend(node, "walreceiver"));
    os::signal(checkpointer, Signal::CONT);
    comes_true("the stop", 30, || is_shut_down(&cluster.file("node-1", "data")));
    // They exit without reading the last WAL, and the stopping primary lets no new one connect.
    for receiver in receivers {
        os::signal(receiver, Signal::TERM);
        os::signal(receiver, Signal::CONT);
    }
    let ended = switchover.wait_with_output().unwrap();
    let output = String::from_utf8(ended.stdout).unwrap();
    // The target fetches that WAL from the stopped primary. If the tables arrive first, the switchover is aborted.
    assert!(ended.status.success() || output.contains("shutdown checkpoint"), "{output}");
    let primary = if ended.status.success() { "node-2" } else { "node-1" };
    assert_eq!(cluster.steady_primary(), primary);
    assert_eq!(cluster.check_unlogged(primary), hash);
    cluster.assert_no_leftovers();
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Checkpoint,
    /// The shutdown checkpoint is written, and the server waits for a standby.
    Fence,
    Transfer,
    /// The files are in place, and the server runs the owner's `recovery_end_command`.
    Promotion,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    SourceAgent,
    TargetAgent,
    Plane,
    TargetServer,
    SourceServer,
}

/// Gives every node a `recovery_end_command` that waits while the returned file exists.
fn hold_promotions(cluster: &Cluster) -> PathBuf {
    let (script, hold) = (cluster.file("node-1", "hook"), cluster.file("node-1", "hold"));
    let text = format!(
        "#!/bin/sh\nwhile [ -e '{0}' ]; do : >'{0}.reached'; sleep 0.05; done\n",
        hold.display()
    );
    std::fs::write(&script, text).unwrap();
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
    for node in NODES {
        cluster
            .ok(node, &format!("ALTER SYSTEM SET recovery_end_command = '{}'", script.display()));
        cluster.ok(node, "SELECT pg_reload_conf()");
    }
    hold
}

fn kill_each_at(step: Step) {
    use Victim::*;
    let (mut cluster, mut hash) = filled();
    let hold = hold_promotions(&cluster);
    let is_running = matches!(step, Step::Checkpoint | Step::Fence);
    let victims = [SourceAgent, TargetAgent, Plane, TargetServer, SourceServer];
    for victim in victims.into_iter().filter(|victim| *victim != SourceServer || is_running) {
        let from = cluster.steady_primary();
        let others = Vec::from_iter(NODES.into_iter().filter(|node| *node != from));
        let (from, to, third) = (from.as_str(), others[0], others[1]);
        if step == Step::Transfer {
            cluster.ok(from, BALLAST);
        }
        cluster.await_transfer_plan(to);
        let frozen = match step {
            Step::Checkpoint => Some((from, "checkpointer")),
            Step::Fence => Some((third, "walreceiver")),
            Step::Transfer | Step::Promotion => None,
        };
        let frozen = frozen.map(|(node, kind)| cluster.freeze_backend(node, kind));
        if step == Step::Promotion {
            std::fs::write(&hold, "").unwrap();
        }
        let mut switchover = cluster.begin_switchover(from, to);
        match step {
            Step::Checkpoint => cluster.await_checkpoint(from),
            Step::Fence => comes_true("the stop", 30, || is_shut_down(&cluster.file(from, "data"))),
            Step::Transfer => cluster.hold_transfer(from, to),
            Step::Promotion => {
                comes_true("the hook", 30, || hold.with_extension("reached").exists())
            }
        }
        let lab = cluster.lab();
        match victim {
            Plane => lab.kill_plane().and_then(|()| lab.start_plane()).unwrap(),
            SourceAgent | TargetAgent => {
                let node = if victim == SourceAgent { from } else { to };
                assert!(!lab.kill(node, What::Agent).unwrap().is_empty());
                lab.start_agent(node).unwrap();
            }
            SourceServer | TargetServer => {
                let node = if victim == SourceServer { from } else { to };
                assert!(!lab.kill(node, What::Postgres).unwrap().is_empty());
            }
        }
        frozen.inspect(|pid| os::signal(*pid, Signal::CONT));
        lab.freeze(from, What::Agent, false).unwrap();
        for file in [&hold, &hold.with_extension("reached")] {
            let _ = std::fs::remove_file(file);
        }
        switchover.wait().unwrap();
        let primary = cluster.steady_primary();
        // The server that had the rows has crashed.
        let is_crash = matches!(
            (step, victim),
            (Step::Checkpoint, SourceServer) | (Step::Promotion, TargetServer)
        );
        let found = cluster.check_unlogged(&primary);
        // The former primary still has them if it resumes without having followed the target.
        let has_resumed = victim == TargetServer && primary == from && found == hash;
        let expected = if is_crash && !has_resumed { EMPTY } else { &hash };
        assert_eq!(found, expected, "{victim:?}");
        hash = cluster.unlogged_hash(&primary);
        cluster.assert_no_leftovers();
        let owners = cluster.ok(to, "SELECT pg_read_file('postgresql.auto.conf')").concat();
        assert!(owners.contains("/hook'"), "{owners}");
    }
}

#[test]
fn a_kill_during_the_checkpoint_keeps_the_rows() {
    kill_each_at(Step::Checkpoint);
}

#[test]
fn a_kill_during_the_fence_keeps_the_rows() {
    kill_each_at(Step::Fence);
}

#[test]
fn a_kill_during_the_transfer_keeps_the_rows() {
    kill_each_at(Step::Transfer);
}

#[test]
fn a_kill_during_the_promotion_keeps_the_rows() {
    kill_each_at(Step::Promotion);
}
