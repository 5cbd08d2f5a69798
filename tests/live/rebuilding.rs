//! Rewinds and clones, and faults that happen during them.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use quorate_lab::{Options, What};

use crate::harness::{Cluster, programs, quick};

/// Fills `directory` with PostgreSQL's programs, with a `pg_rewind` that first runs the shell command
/// `first`.
fn held_rewind(directory: &Path, real: &Path, first: &str) {
    let open = |path: &Path, mode| {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    };
    open(directory, 0o777);
    for program in std::fs::read_dir(real).unwrap() {
        let program = program.unwrap();
        if program.file_name() != "pg_rewind" && program.file_name() != "postgres" {
            std::os::unix::fs::symlink(program.path(), directory.join(program.file_name()))
                .unwrap();
        }
    }
    let script = format!(
        "#!/bin/sh\ncase \" $* \" in *--dry-run*|*--version*) ;; *)\n touch {0}/begun\n {first} ;; \
         esac\nexec {1}/pg_rewind \"$@\"\n",
        directory.display(),
        real.display()
    );
    // The agent follows a symlinked `postgres` to find the other programs, so use a script.
    let server = format!("#!/bin/sh\nexec {}/postgres \"$@\"\n", real.display());
    for (name, text) in [("pg_rewind", script), ("postgres", server)] {
        std::fs::write(directory.join(name), text).unwrap();
        open(&directory.join(name), 0o755);
    }
}

/// A claim must not interrupt `pg_rewind`, because a half-rewound node has to be cloned.
#[test]
fn a_rewind_completes_despite_a_concurrent_claim() {
    let directory = crate::harness::scratch();
    let go = directory.path().join("go");
    let wait = format!("while [ ! -e {} ]; do sleep 0.05; done", go.display());
    held_rewind(directory.path(), &programs().unwrap(), &wait);
    let options = Options { postgres: Some(directory.path().to_owned()), ..quick() };
    let mut cluster = Cluster::start(options);
    let former = cluster.primary();
    // WAL that only the source has when it dies would require a second rewind.
    cluster.invariants.as_ref().unwrap().client_is_silent();
    // A timeline without a checkpoint of its own cannot be rewound.
    cluster.ok(&former, "checkpoint");
    let control = cluster.file(&former, "data/global/pg_control");
    let before = std::fs::metadata(&control).unwrap().ino();
    cluster.crash_diverged(&former);
    cluster.client_sees("a rewind", 60, || directory.path().join("begun").exists());
    // The source steps down, which detaches its standbys.
    let source = cluster.until("the next primary", 30, |v| {
        v.primary.as_ref().is_some_and(|p| p.as_str() != former)
    });
    let epoch = source.epoch;
    let source = source.primary.unwrap().as_str().to_owned();
    // The hold makes the source resume as primary, even if the cooldown has expired.
    cluster.runs(&["hold", "--for", "10m", "--reason", "a rewind needs its source"]);
    cluster.lab().kill(&source, What::Postgres).unwrap();
    cluster.until("a later epoch", 60, |v| v.epoch > epoch);
    // A server rewound to a timeline without a checkpoint assumes the previous timeline. This
    // rewind was paused, so its own checkpoint predates the new timeline.
    let later = cluster.writer(60);
    cluster.ok(&later, "checkpoint");
    cluster.runs(&["hold", "--end"]);
    std::fs::write(go, "").unwrap();
    cluster.steady();
    assert_eq!(std::fs::metadata(&control).unwrap().ino(), before, "the node was cloned");
}

/// A rewind whose source stops responding must time out.
#[test]
fn a_stalled_rewind_is_killed_and_the_node_is_cloned() {
    let directory = crate::harness::scratch();
    let pipe = directory.path().join("nobody-writes");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status().unwrap();
    assert!(made.success());
    std::fs::set_permissions(&pipe, std::fs::Permissions::from_mode(0o666)).unwrap();
    held_rewind(directory.path(), &programs().unwrap(), &format!("read _ < {}", pipe.display()));
    let options = Options { postgres: Some(directory.path().to_owned()), ..quick() };
    let mut cluster = Cluster::start(options);
    let former = cluster.primary();
    cluster.ok(&former, "checkpoint");
    let control = cluster.file(&former, "data/global/pg_control");
    let before = std::fs::metadata(&control).unwrap().ino();
    cluster.crash_diverged(&former);
    cluster.client_sees("a rewind", 60, || directory.path().join("begun").exists());
    cluster.client_sees("a clone", 150, || {
        std::fs::metadata(&control).is_ok_and(|found| found.ino() != before)
    });
    cluster.steady();
}

/// An orphaned `pg_rewind` would keep writing to the directory that the next agent rebuilds.
#[test]
fn an_orphaned_rewind_is_killed_before_the_next_rebuild() {
    let directory = crate::harness::scratch();
    let pid = directory.path().join("pid");
    let once = "test -e PID || { echo $$ >PID.new; mv PID.new PID; exec sleep 600; }";
    held_rewind(
        directory.path(),
        &programs().unwrap(),
        &once.replace("PID", pid.to_str().unwrap()),
    );
    let options = Options { postgres: Some(directory.path().to_owned()), ..quick() };
    let mut cluster = Cluster::start(options);
    let former = cluster.primary();
    cluster.ok(&former, "checkpoint");
    cluster.crash_diverged(&former);
    cluster.client_sees("a rewind", 60, || pid.exists());
    let pid = std::fs::read_to_string(pid).unwrap().trim().parse().unwrap();
    let rewind = quorate_os::Process::of(pid).unwrap();
    cluster.lab().kill(&former, What::Agent).unwrap();
    cluster.lab().heal(&former).unwrap();
    cluster.steady();
    assert!(!rewind.still_runs());
}

/// The WAL fingerprint must advance: the one taken at agent startup is eventually recycled, and
/// comparing against it would force a clone.
#[test]
fn a_standby_that_is_restarted_long_after_its_agent_is_not_cloned() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let standby = if primary == "node-3" { "node-2" } else { "node-3" };
    cluster.lab().kill(standby, What::Agent).unwrap();
    cluster.lab().heal(standby).unwrap();
    cluster.steady();
    let control = cluster.file(standby, "data/global/pg_control");
    let before = std::fs::metadata(&control).unwrap().ino();
    for _ in 0..2 {
        cluster.ok(&primary, "select pg_logical_emit_message(true, 'x', 'y')");
        cluster.ok(&primary, "select pg_switch_wal()");
    }
    cluster.ok(&primary, "create table later()");
    let of_standby = |v: &quorate_model::view::ClusterView| {
        v.nodes.iter().find(|n| n.node.as_str() == standby).and_then(|n| n.report.clone())
    };
    let end = || -> quorate_model::Lsn {
        cluster.ok(&primary, "select pg_current_wal_flush_lsn()")[0].parse().unwrap()
    };
    // The fingerprint is taken there, and saved with the next high-water mark.
    let noted = end();
    cluster.until("a new WAL fingerprint", 30, |v| {
        let fingerprint = of_standby(v).and_then(|r| r.data.print);
        fingerprint.is_some_and(|fingerprint| fingerprint.at.lsn >= noted)
    });
    cluster.ok(&primary, "create table latest()");
    let kept = end();
    cluster.until("the high-water mark to advance", 30, |v| {
        of_standby(v).and_then(|r| r.mark).is_some_and(|mark| mark.lsn >= kept)
    });
    let current = cluster.ok(&primary, "select pg_walfile_name(pg_current_wal_lsn())").remove(0);
    cluster.client_sees("a restart point after the WAL switches", 30, || {
        cluster.ok(&primary, "checkpoint");
        cluster.ok(standby, "checkpoint");
        let redo = cluster.ok(standby, "select redo_lsn from pg_control_checkpoint()").remove(0);
        cluster.ok(&primary, &format!("select pg_walfile_name('{redo}')")) == [current.clone()]
    });
    // Remove old segments, as the server does when it recycles WAL.
    for segment in std::fs::read_dir(cluster.file(standby, "data/pg_wal")).unwrap().flatten() {
        let name = segment.file_name().into_string().unwrap();
        if name.len() == current.len() && name < current {
            std::fs::remove_file(segment.path()).unwrap();
        }
    }
    let server = || std::fs::read_to_string(cluster.file(standby, "data/postmaster.pid")).ok();
    let first = server();
    cluster.lab.as_ref().unwrap().kill(standby, What::Postgres).unwrap();
    cluster.client_sees("another server", 60, || {
        server().is_some_and(|s| Some(&s) != first.as_ref())
            && cluster.ask(standby, "table later").is_ok()
    });
    cluster.steady();
    assert_eq!(std::fs::metadata(&control).unwrap().ino(), before, "the node was cloned");
}

/// A copy whose backup never finished replays all WAL but never accepts connections.
#[test]
fn a_copy_that_never_becomes_consistent_is_cloned() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let standby = if primary == "node-3" { "node-2" } else { "node-3" };
    cluster.steady();
    // Move past the completed backups of both standbys.
    let ended = cluster.ok(&primary, "select pg_current_wal_lsn()").remove(0);
    let past = format!("select redo_lsn > '{ended}' from pg_control_checkpoint()");
    cluster.client_sees("a later restart point", 30, || {
        cluster.ok(&primary, "checkpoint");
        cluster.ok(standby, "checkpoint");
        cluster.ok(standby, &past) == ["t"]
    });
    cluster.lab().kill(standby, What::Host).unwrap();
    let data = cluster.file(standby, "data");
    let output = cluster.postgres("pg_controldata", &[&data.display().to_string()]);
    let value = |name: &str| {
        let line = output.lines().find(|l| l.starts_with(name)).unwrap();
        line.split_once(':').unwrap().1.trim().to_owned()
    };
    let label = format!(
        "START WAL LOCATION: {} (file {})\nCHECKPOINT LOCATION: {}\nBACKUP METHOD: streamed\n\
         BACKUP FROM: primary\nSTART TIME: 2026-01-01 00:00:00 GMT\nLABEL: x\nSTART TIMELINE: {}\n",
        value("Latest checkpoint's REDO location"),
        value("Latest checkpoint's REDO WAL file"),
        value("Latest checkpoint location"),
        value("Latest checkpoint's TimeLineID"),
    );
    let path = data.join("backup_label");
    let control = data.join("global/pg_control");
    let owner = std::fs::metadata(&control).unwrap();
    std::fs::write(&path, label).unwrap();
    std::os::unix::fs::chown(&path, Some(owner.uid()), Some(owner.gid())).unwrap();
    cluster.lab().heal(standby).unwrap();
    cluster.client_sees("a clone", 150, || {
        std::fs::metadata(&control).is_ok_and(|found| found.ino() != owner.ino())
    });
    cluster.steady();
}

#[test]
fn a_primary_that_crashed_before_its_first_checkpoint_misses_only_what_diverged() {
    let mut cluster = Cluster::start(quick());
    let first = cluster.primary();
    // The checkpoint after a promotion writes these pages slowly.
    cluster.ok(
        &first,
        "CREATE TABLE t (n int); CREATE TABLE dirt AS SELECT generate_series(1, 500000)",
    );
    let second = cluster.switch_over(&[]).primary.unwrap().to_string();
    cluster.runs(&["reset-limits", "--reason", "test"]);
    cluster.sql(&second, &["INSERT INTO t VALUES (1)"; 200]).unwrap();
    let timelines = "SELECT timeline_id < ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int \
        FROM pg_control_checkpoint()";
    assert_eq!(cluster.ok(&second, timelines), ["t"], "it has a checkpoint already");
    cluster.lab().kill(&second, What::Postgres).unwrap();
    let view = cluster.until("the rejoin", 120, |view| {
        quorate_lab::measure::is_steady(view) && view.primary != Some(second.as_str().into())
    });
    let found = view.nodes.iter().flat_map(|node| &node.report).flat_map(|own| &own.resource.found);
    let missing: u64 = found.filter_map(|found| Some(found.diverged.as_ref()?.commits)).sum();
    assert!(missing < 20, "{missing} commits are called missing");
}

#[test]
fn a_standby_that_was_replaced_by_hand_has_no_diverged_wal() {
    let mut cluster = Cluster::start(quick());
    let (primary, [standby, _]) = cluster.others();
    cluster.ends(&standby);
    cluster.ok(&primary, "CREATE TABLE later AS SELECT 1");
    let data = cluster.file(&standby, "data");
    std::fs::remove_dir_all(&data).unwrap();
    let (port, data) = (cluster.port(&primary).to_string(), data.display().to_string());
    cluster.postgres(
        "pg_basebackup",
        &["-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-c", "fast", "-R", "-D", &data],
    );
    cluster.lab().heal(&standby).unwrap();
    cluster.steady();
    cluster.until_sql(&standby, "SELECT count(*) FROM later", "1");
    assert!(!cluster.file(&standby, "state/forks").exists());
}

/// In a new container, the postmaster's former PID may be any process of the same user.
#[test]
fn the_server_starts_although_its_old_pid_is_in_use() {
    let mut cluster = Cluster::start(quick());
    let (_, [standby, _]) = cluster.others();
    cluster.ends(&standby);
    let mut other = std::process::Command::new("sleep");
    crate::harness::as_user(other.arg("600"));
    let other = crate::harness::Killed(other.spawn().unwrap());
    let lock = cluster.file(&standby, "data/postmaster.pid");
    let text = std::fs::read_to_string(&lock).unwrap();
    std::fs::write(lock, format!("{}\n{}", other.0.id(), text.split_once('\n').unwrap().1))
        .unwrap();
    cluster.lab().heal(&standby).unwrap();
    cluster.steady();
    assert!(quorate_os::Process::of(other.0.id()).is_some_and(|process| process.still_runs()));
}

#[test]
fn a_former_primary_is_not_rewound_from_a_damaged_successor() {
    use std::os::unix::fs::FileExt as _;
    let mut cluster = Cluster::start(quick());
    let (primary, standbys) = cluster.others();
    cluster.ok(&primary, "CREATE TABLE orders AS SELECT 1 AS n");
    cluster.ok(&primary, "CHECKPOINT");
    let path = format!("data/{}", cluster.ok(&primary, "SELECT pg_relation_filepath('orders')")[0]);
    standbys.iter().for_each(|node| cluster.until_sql(node, "SELECT count(*) FROM orders", "1"));
    // A rewind would fetch this page from the successor.
    cluster.commit_unreplicated(&primary, "INSERT INTO orders VALUES (2)");
    cluster.lab().kill(&primary, What::Host).unwrap();
    let view = cluster.until("a new primary", 60, |view| {
        view.primary.as_ref().is_some_and(|node| node.as_str() != primary)
    });
    let next = view.primary.unwrap().to_string();
    cluster.until_sql(&next, "SELECT pg_is_in_recovery()", "f");
    // After a rewrite, the server has to read the file again.
    cluster.ok(&next, "CREATE TABLE damaged AS SELECT 1 AS n");
    cluster.ok(&next, "VACUUM FULL damaged");
    let damaged = cluster.ok(&next, "SELECT pg_relation_filepath('damaged')").remove(0);
    let file =
        std::fs::File::options().write(true).open(cluster.file(&next, &format!("data/{damaged}")));
    file.unwrap().write_all_at(b"damaged", 4_000).unwrap();
    cluster.client_sees("the damage", 10, || cluster.ask(&next, "TABLE damaged").is_err());
    cluster.until("the finding", 90, |view| {
        view.findings.iter().any(|one| one.code == "data_corrupt")
    });
    let before = std::fs::read(cluster.file(&primary, &path)).unwrap();
    cluster.lab().heal(&primary).unwrap();
    let log = cluster.dir(&primary).join("agent.log");
    cluster.until("the clone meets the damage", 90, |view| {
        cluster.why_of(view, &primary).contains("checksum")
    });
    assert!(!std::fs::read_to_string(log).unwrap().contains("rewind completed"));
    assert_eq!(std::fs::read(cluster.file(&primary, &path)).unwrap(), before);
}
