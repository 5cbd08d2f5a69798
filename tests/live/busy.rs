//! A primary whose only core is taken by 200 queries keeps its lease, unless it hangs as well.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_lab::Options;
use quorate_os as os;
use quorate_os::processes;
use rustix::process::Signal;

use crate::harness::{Cluster, Killed, comes_true, nothing_lost, quick};

const SESSIONS: usize = 200;
const LEASE: Duration = Duration::from_secs(5);
/// Well within the grace of 60 s, which a hung server must not get.
const FAILS_OVER_S: u64 = 35;

fn run(command: &mut Command) {
    assert!(command.stdout(Stdio::null()).status().unwrap().success(), "{command:?}");
}

/// A cluster with space for the sessions, and its primary.
fn cluster(prepare: impl Fn(&Path)) -> (Cluster, String) {
    let options = Options { lease_ms: LEASE.as_secs() * 1_000, ..quick() };
    let mut cluster = Cluster::prepared(options, prepare);
    cluster.steady_at("node-1");
    cluster.sql("node-1", &["CREATE ROLE app LOGIN"]).unwrap();
    cluster.runs(&[
        "settings",
        "set",
        "max_connections=250",
        "--confirm",
        "node-1",
        "--reason",
        "test",
    ]);
    let primary = cluster.steady().primary.unwrap().to_string();
    (cluster, primary)
}

fn runnable(postmaster: u32) -> usize {
    processes::children(postmaster)
        .into_iter()
        .filter(|pid| os::state_of(*pid) == Some('R'))
        .count()
}

fn storm(cluster: &Cluster, node: &str) -> Killed {
    let postmaster = cluster.server(node).pid;
    let core = rustix::thread::sched_getcpu().to_string();
    for pid in [postmaster].into_iter().chain(processes::children(postmaster)) {
        // A child may have ended.
        Command::new("taskset").args(["-pc", &core, &pid.to_string()]).output().unwrap();
    }
    let script = cluster.directory.path().join("slow.sql");
    std::fs::write(&script, "SELECT count(*) FROM (SELECT generate_series(1, 2000000000)) s")
        .unwrap();
    let options = format!("-n -h 127.0.0.1 -p {} -U app -c {SESSIONS} -t 1 -f", cluster.port(node));
    let mut pgbench = Command::new("pgbench");
    pgbench.args(options.split(' ')).arg(script).arg("postgres").stderr(Stdio::null());
    let clients =
        Killed(pgbench.env("PGOPTIONS", "-c jit=off -c statement_timeout=90s").spawn().unwrap());
    comes_true("the queries run", 60, || runnable(postmaster) >= SESSIONS);
    clients
}

/// Some schedulers favour a process that has slept, and would answer the agent's sessions in time.
fn starve_checks(postmaster: u32) {
    let children = processes::children(postmaster).into_iter();
    for pid in children.filter(|pid| processes::command_of(*pid).contains("[local]")) {
        // The session may have ended, and the kernel may have no autogroups.
        let _ = rustix::process::setpriority_process(os::pid(pid), 19);
        let _ = std::fs::write(format!("/proc/{pid}/autogroup"), "19");
    }
}

fn fails_over_from(cluster: &Cluster, node: &str) {
    let began = Instant::now();
    cluster.until("a failover", FAILS_OVER_S, |view| {
        view.primary.as_ref().is_some_and(|new| new.as_str() != node)
    });
    println!("failed over after {:?}", began.elapsed());
}

#[test]
fn a_primary_whose_checks_wait_for_the_cpu_stays() {
    let (mut cluster, primary) = cluster(|_| {});
    let load = cluster.load();
    let server = cluster.server(&primary);
    let _storm = storm(&cluster, &primary);
    let late_since = std::cell::OnceCell::new();
    cluster.until("the checks have been late for four leases", 80, |view| {
        assert!(server.still_runs(), "the busy primary was ended");
        starve_checks(server.pid);
        let is_late = serde_json::to_string(&view.findings).unwrap().contains("server_busy");
        is_late && late_since.get_or_init(Instant::now).elapsed() > 4 * LEASE
    });
    assert!(runnable(server.pid) >= SESSIONS);
    load.reach(1);
    assert_eq!(load.end(&cluster).by_node.len(), 1);
}

#[test]
fn a_busy_primary_with_a_stopped_postmaster_gets_no_grace() {
    let (mut cluster, primary) = cluster(|_| {});
    let load = cluster.load();
    load.reach(10);
    let _storm = storm(&cluster, &primary);
    os::signal(cluster.server(&primary).pid, Signal::STOP);
    fails_over_from(&cluster, &primary);
    load.reach(50);
    nothing_lost(&load.end(&cluster));
}

/// A file system in an image of its own.
struct Disk(PathBuf);

impl Disk {
    /// Puts the directory's files on such a file system.
    fn mount(at: &Path) {
        let image = at.with_extension("img");
        let owner = std::os::unix::fs::MetadataExt::uid(&at.metadata().unwrap());
        run(Command::new("/usr/sbin/mkfs.ext4").arg("-qd").args([at, &image]).arg("1G"));
        run(Command::new("mount").args(["-o", "loop"]).args([&image, at]));
        std::fs::remove_dir(at.join("lost+found")).unwrap();
        std::os::unix::fs::chown(at, Some(owner), None).unwrap();
    }

    fn freeze(&self) {
        // Anywhere else, this would freeze the host's own file system.
        run(Command::new("mountpoint").arg(&self.0));
        run(Command::new("/usr/sbin/fsfreeze").arg("--freeze").arg(&self.0));
    }

    fn thaw(&self) {
        run(Command::new("/usr/sbin/fsfreeze").arg("--unfreeze").arg(&self.0));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("/usr/sbin/fsfreeze").arg("--unfreeze").arg(&self.0).output();
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
fn a_busy_primary_with_a_frozen_disk_gets_no_grace() {
    let (mut cluster, primary) = cluster(|lab| {
        // Only the WAL freezes, so that the agent keeps running its checks.
        let wal = lab.join("wal");
        run(Command::new("install").args(["-d", "-o", "postgres"]).arg(&wal));
        Disk::mount(&wal);
        let arguments = format!("initdb_args: [--waldir={}, ", wal.display());
        crate::harness::edit(&lab.join("node-1/agent.yaml"), "initdb_args: [", &arguments);
    });
    let disk = Disk(cluster.lab().dir().join("wal"));
    if primary != "node-1" {
        cluster.switch_over(&["--to", "node-1"]);
    }
    let load = cluster.load();
    load.reach(10);
    let _storm = storm(&cluster, "node-1");
    disk.freeze();
    fails_over_from(&cluster, "node-1");
    load.reach(50);
    drop(disk);
    nothing_lost(&load.end(&cluster));
}

#[test]
fn a_frozen_data_volume_is_failed_over_but_not_for_a_snapshot() {
    let mut cluster = Cluster::prepared(quick(), |lab| {
        let data = lab.join("node-1/data");
        run(Command::new("install")
            .args(["-d", "-m", "700", "-o", "postgres"])
            .args([&data, &lab.join("wal")]));
        Disk::mount(&data);
        let arguments = format!("initdb_args: [--waldir={}, ", lab.join("wal").display());
        crate::harness::edit(&lab.join("node-1/agent.yaml"), "initdb_args: [", &arguments);
    });
    let disk = Disk(cluster.lab().dir().join("node-1/data"));
    cluster.steady_at("node-1");
    cluster.sql("node-1", &["CREATE ROLE app LOGIN"]).unwrap();
    let server = cluster.server("node-1");
    let load = cluster.load();
    load.reach(10);

    disk.freeze();
    let frozen = Instant::now();
    cluster.until("a freeze of 10 s is named", 30, |view| {
        let is_named = view.findings.iter().any(|finding| finding.code == "volume_frozen");
        is_named && frozen.elapsed() >= Duration::from_secs(10)
    });
    disk.thaw();
    cluster.steady_at("node-1");
    assert!(server.still_runs());

    disk.freeze();
    // A session that waits for the volume outlives SIGKILL.
    let port = cluster.port("node-1").to_string();
    let mut psql = Command::new("psql");
    psql.args(["-h", "127.0.0.1", "-p", &port, "-U", "app", "postgres"]);
    let _waiting = Killed(psql.args(["-c", "CREATE TEMP TABLE frozen ()"]).spawn().unwrap());
    cluster.until("a failover", 70, |view| {
        view.primary.as_ref().is_some_and(|new| new.as_str() != "node-1")
    });
    load.reach(50);
    disk.thaw();
    cluster.steady();
    nothing_lost(&load.end(&cluster));
}
