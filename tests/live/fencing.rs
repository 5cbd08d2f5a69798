//! Fencing in unusual conditions: the data directory of a live primary is renamed or removed, its
//! volume is moved, the guard cannot be started, an orphan keeps the port. With no synchronous
//! standby, only the fence keeps two nodes from acknowledging writes at once.

use std::path::{Path, PathBuf};

use quorate_lab::{Options, What};
use quorate_model::NodeId;
use quorate_os as os;
use quorate_os::{FolderId, Process};
use rustix::process::Signal;

use crate::harness::{Cluster, FailingDisk, Load, comes_true, edit, free_port, quick, short_lease};

/// A standby needs at least the value that its WAL was written with.
const AS_BEFORE: &str = "-c max_wal_senders=16";

/// A lab with asynchronous replication.
fn asynchronous() -> Options {
    Options { synchronous_standbys: 0, ..short_lease() }
}

fn ends(cluster: &Cluster, load: Load) -> quorate_lab::load::Report {
    load.reach(200);
    let report = load.end(cluster);
    println!("{report:?}");
    report
}

/// The server must be fenced even when it can no longer be found by the path of its data directory.
fn a_data_directory_vanishes(vanish: impl FnOnce(&mut Cluster, &Path)) {
    let mut cluster = Cluster::start(asynchronous());
    cluster.steady_at("node-1");
    let data = cluster.node("node-1").join("data");
    let (directory, server) = (FolderId::of(&data).unwrap(), cluster.server("node-1"));
    let load = cluster.load();
    vanish(&mut cluster, &data);
    comes_true("the server to be killed", 30, || !server.still_runs());
    cluster.move_away("node-1");
    let report = ends(&cluster, load);
    assert_eq!(report.overlaps, 0, "two nodes acknowledged at once: {report:?}");
    let remain = os::processes_in(&[directory].into());
    assert!(remain.is_empty(), "{remain:?} still run in the vanished directory");
}

/// A systemd unit or an operator may restart the killed server. Without a running agent, nothing
/// would stop that second writer.
#[test]
fn a_server_killed_by_its_guard_restarts_as_a_standby() {
    let mut cluster = Cluster::start(asynchronous());
    cluster.steady_at("node-1");
    cluster.ok("node-1", "create table e(i int)");
    cluster.lab().freeze("node-1", What::Agent, true).unwrap();
    let evidence = cluster.file("node-1", "state/guard.evidence");
    comes_true("the guard to kill the server", 30, || evidence.exists());
    let data = cluster.file("node-1", "data");
    // Its frozen parent does not reap it, and a dead process keeps its number.
    std::fs::remove_file(data.join("postmaster.pid")).unwrap();
    let (data, port) = (data.display().to_string(), free_port());
    let (log, options) = (format!("{data}.by-hand"), format!("-p {port} -k {data} {AS_BEFORE}"));
    cluster.postgres("pg_ctl", &["-D", &data, "-l", &log, "-o", &options, "-w", "start"]);
    let place = format!("host={data} port={port} user=postgres dbname=postgres");
    let (taken, output) =
        cluster.postgres_tries("psql", &[&place, "-c", "insert into e values (1)"]);
    assert!(!taken && output.contains("read-only"), "{output}");
    cluster.lab().heal("node-1").unwrap();
    cluster.steady();
}

/// The node's data directory is recognised under any name; otherwise a server started there
/// manually would be an unnoticed second writer.
#[test]
fn a_server_started_in_a_moved_data_directory_is_killed() {
    let mut cluster = Cluster::start(quick());
    let before = cluster.steady_at("node-1").epoch;
    cluster.lab().kill("node-1", What::Host).unwrap();
    let (data, moved) = (cluster.file("node-1", "data"), cluster.file("node-1", "moved"));
    std::fs::rename(&data, &moved).unwrap();
    cluster.lab().heal("node-1").unwrap();
    cluster.until("a new copy", 90, |v| v.epoch > before && quorate_lab::measure::is_steady(v));
    let port = free_port();
    let (directory, log) = (moved.display().to_string(), format!("{}.log", moved.display()));
    for left in ["standby.signal", "postmaster.pid"] {
        let _ = std::fs::remove_file(moved.join(left));
    }
    let options = format!("-p {port} -k /tmp -c synchronous_standby_names=");
    let start = ["-D", &directory, "-l", &log, "-o", &options, "-w", "start"];
    // The server may be killed before it is up.
    println!("{:?}", cluster.postgres_tries("pg_ctl", &start));
    println!("{}", std::fs::read_to_string(&log).unwrap_or_default());
    cluster.until("the server to be killed and reported", 60, |v| {
        let mut found = v.nodes.iter().filter_map(|n| n.report.as_ref());
        found.any(|r| r.resource.found.iter().any(|f| f.what.contains("data directory: killed")))
    });
    assert!(std::net::TcpStream::connect(("127.0.0.1", port)).is_err(), "it still listens");
    cluster.steady();
}

#[test]
fn the_data_directory_of_a_live_primary_is_renamed() {
    a_data_directory_vanishes(|_, data| {
        std::fs::rename(data, data.with_file_name("elsewhere")).unwrap();
    });
}

#[test]
fn the_data_directory_of_a_live_primary_is_removed_and_its_agent_starts_again() {
    a_data_directory_vanishes(|cluster, data| {
        cluster.lab().kill("node-1", What::Agent).unwrap();
        // The server goes on making files meanwhile.
        while data.exists() {
            let _ = std::fs::remove_dir_all(data);
        }
        cluster.lab().start_agent("node-1").unwrap();
    });
}

/// The volume is moved and agent.yaml edited while the server runs. The existing guard must still
/// fence the server when the agent freezes.
#[test]
fn a_guard_follows_a_volume_that_was_moved() {
    let mut cluster = Cluster::start(Options { lease_ms: 10_000, ..asynchronous() });
    cluster.steady_at("node-1");
    let (node, server) = (cluster.node("node-1"), cluster.server("node-1"));
    let load = cluster.load();
    cluster.lab().kill("node-1", What::Agent).unwrap();
    std::fs::rename(node.join("data"), node.join("volume")).unwrap();
    edit(&node.join("agent.yaml"), "data_dir: data\n", "data_dir: volume\n");
    cluster.lab().start_agent("node-1").unwrap();
    let agent = cluster.lab().status()[0].pids.agent;
    let armed_anew = |v: &quorate_model::view::ClusterView| {
        let one = v.nodes.iter().find(|n| n.node.as_str() == "node-1");
        one.and_then(|n| n.report.as_ref()).is_some_and(|r| {
            r.pids.agent == agent && r.holding.is_some() && r.pids.postmaster == Some(server.pid)
        })
    };
    cluster.until("the restarted agent holds the lease with the same server", 30, armed_anew);
    cluster.lab().freeze("node-1", What::Agent, true).unwrap();
    cluster.move_away("node-1");
    let report = ends(&cluster, load);
    assert_eq!(report.overlaps, 0, "two nodes acknowledged at once: {report:?}");
    comes_true("the guard to kill the server", 30, || !server.still_runs());
    cluster.lab().heal("node-1").unwrap();
}

/// If agent.yaml names another directory than the one the server runs in, that server is stopped
/// first.
#[test]
fn a_server_outside_the_configured_directory_is_stopped() {
    let mut cluster = Cluster::start(asynchronous());
    cluster.steady_at("node-1");
    let (node, server) = (cluster.node("node-1"), cluster.server("node-1"));
    let load = cluster.load();
    cluster.lab().kill("node-1", What::Agent).unwrap();
    edit(&node.join("agent.yaml"), "data_dir: data\n", "data_dir: other\n");
    cluster.lab().start_agent("node-1").unwrap();
    comes_true("the old server to be killed", 30, || !server.still_runs());
    cluster.move_away("node-1");
    let report = ends(&cluster, load);
    assert_eq!(report.overlaps, 0, "two nodes acknowledged at once: {report:?}");
    // And it follows, in the new place.
    cluster.steady();
    assert!(node.join("other/PG_VERSION").exists());
}

/// An operator starts a node's data directory writable on another port while the agent is down. A
/// check of the node's own port would miss it.
#[test]
fn a_server_started_manually_on_another_port_is_stopped() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    cluster.ok("node-1", "create table elsewhere(i int)");
    cluster.client_sees("the table", 20, || cluster.ask("node-3", "table elsewhere").is_ok());
    cluster.lab().kill("node-3", What::Host).unwrap();
    let data = cluster.node("node-3").join("data");
    for name in ["postmaster.pid", "standby.signal"] {
        let _ = std::fs::remove_file(data.join(name));
    }
    let port = free_port();
    let directory = data.display().to_string();
    let log = format!("{directory}/by-hand.log");
    let line = format!("-p {port} -c unix_socket_directories={directory}");
    cluster.postgres("pg_ctl", &["-D", &directory, "-l", &log, "-o", &line, "-w", "start"]);
    let insert = format!(
        "host=127.0.0.1 port={port} user=postgres dbname=postgres options='-c \
         synchronous_commit=local'"
    );
    let write =
        || cluster.postgres_tries("psql", &[&insert, "-c", "insert into elsewhere values (1)"]);
    let (done, output) = write();
    assert!(done, "{output}");
    cluster.lab.as_mut().unwrap().start_agent("node-3").unwrap();
    comes_true("the port to be closed", 30, || {
        std::net::TcpStream::connect(("127.0.0.1", port)).is_err()
    });
    cluster.lab().heal("node-3").unwrap();
    // Its writes are saved as diverged WAL. (The plane may not have noticed the outage yet.)
    let diverged = cluster.node("node-3").join("state/forks");
    comes_true("saved diverged WAL", 60, || {
        std::fs::read_dir(&diverged).is_ok_and(|mut f| f.next().is_some())
    });
    cluster.until_sql("node-3", "SELECT count(*) FROM elsewhere", "0");
    cluster.steady();
}

/// Waiting for a guard that cannot start must not block the agent's loop beyond the lease.
#[test]
fn a_partitioned_primary_without_a_guard_is_fenced_in_time() {
    let mut cluster = Cluster::start(asynchronous());
    cluster.steady_at("node-1");
    let (state, server) = (cluster.node("node-1").join("state"), cluster.server("node-1"));
    let load = cluster.load();
    let guard = cluster.lab().status()[0].pids.guard.unwrap();
    // Nothing can be bound there.
    let socket = state.join("guard.sock");
    std::fs::remove_file(&socket).unwrap();
    std::fs::create_dir_all(socket.join("x")).unwrap();
    os::signal(guard, Signal::KILL);
    cluster.lab().cut("node-1").unwrap();
    cluster.move_away("node-1");
    let report = ends(&cluster, load);
    assert_eq!(report.overlaps, 0, "two nodes acknowledged at once: {report:?}");
    comes_true("the server to be killed", 30, || !server.still_runs());
    std::fs::remove_dir_all(&socket).unwrap();
    cluster.lab().heal("node-1").unwrap();
    cluster.steady();
}

/// The store hangs and holds up the agent's loop for a while, and there is no guard: the self-fencing
/// thread enforces the deadline.
#[test]
fn a_store_that_hangs_keeps_no_server_beyond_its_lease() {
    let mut cluster = Cluster::start(asynchronous());
    cluster.steady_at("node-1");
    let (node, server) = (cluster.node("node-1"), cluster.server("node-1"));
    let disk = FailingDisk::of(&cluster, "node-1");
    let hangs = [("FAIL_BY_HANGING", "1")];
    let environment: Vec<_> = disk.environment().into_iter().chain(hangs).collect();
    cluster.lab().kill("node-1", What::Agent).unwrap();
    cluster.lab().start_agent_in(&environment, "node-1").unwrap();
    let pids = cluster.lab().status()[0].pids.clone();
    cluster.until("the restarted agent holds the lease", 30, |v| {
        let one = v.nodes.iter().find(|n| n.node.as_str() == "node-1");
        one.and_then(|n| n.report.as_ref())
            .is_some_and(|r| r.pids.agent == pids.agent && r.holding.is_some())
    });
    let load = cluster.load();
    load.reach(200);
    let socket = node.join("state/guard.sock");
    std::fs::remove_file(&socket).unwrap();
    std::fs::create_dir_all(socket.join("x")).unwrap();
    std::fs::write(&disk.flag, "").unwrap();
    os::signal(pids.guard.unwrap(), Signal::KILL);
    cluster.lab().cut("node-1").unwrap();
    comes_true("the server to be killed", 30, || !server.still_runs());
    comes_true("the thread to log the kill", 10, || {
        let log = std::fs::read_to_string(node.join("agent.log")).unwrap();
        log.contains("lease expired: the database was killed")
    });
    cluster.move_away("node-1");
    std::fs::remove_file(&disk.flag).unwrap();
    std::fs::remove_dir_all(&socket).unwrap();
    let report = ends(&cluster, load);
    assert_eq!(report.overlaps, 0, "two nodes acknowledged at once: {report:?}");
    cluster.lab().heal("node-1").unwrap();
    cluster.steady();
}

/// Agent and guard are gone, and the next agent fails to start. It must still kill the server,
/// which would otherwise accept writes indefinitely.
fn ends_though_its_agent_cannot_start(odd: &str, breaks: impl Fn(&Path)) {
    let mut cluster = Cluster::start(asynchronous());
    cluster.steady_at("node-1");
    let (node, server) = (cluster.node("node-1"), cluster.server("node-1"));
    let guard = cluster.lab().status()[0].pids.guard.unwrap();
    let load = cluster.load();
    os::signal(guard, Signal::KILL);
    cluster.lab().kill("node-1", What::Agent).unwrap();
    assert!(server.still_runs(), "something else stopped the server");
    let odd = node.join(odd);
    let sound = std::fs::read(&odd).unwrap();
    breaks(&odd);
    cluster.lab().start_agent("node-1").unwrap();
    comes_true("the server to be killed", 30, || !server.still_runs());
    comes_true("the agent that could not start to be gone", 20, || {
        cluster.lab.as_ref().unwrap().status()[0].pids.agent == 0
    });
    std::fs::write(&odd, sound).unwrap();
    cluster.move_away("node-1");
    let report = ends(&cluster, load);
    assert_eq!(report.overlaps, 0, "two nodes acknowledged at once: {report:?}");
    cluster.lab().start_agent("node-1").unwrap();
    cluster.steady();
}

#[test]
fn a_server_without_a_guard_is_killed_though_a_key_is_unreadable() {
    ends_though_its_agent_cannot_start("tls/key.pem", |key| std::fs::write(key, "").unwrap());
}

#[test]
fn a_server_without_a_guard_is_killed_though_programs_are_missing() {
    ends_though_its_agent_cannot_start("agent.yaml", |config| {
        edit(config, "\npostgres:\n", "\npostgres:\n  bin_dir: /nowhere\n");
    });
}

/// An agent that restarts without its state directory sees the running server as unmanaged. It must
/// leave the old guard running, so that the server is still fenced.
#[test]
fn an_agent_that_lost_its_state_leaves_its_guard_to_kill_the_server() {
    let mut cluster = Cluster::start(asynchronous());
    cluster.steady_at("node-1");
    let server = cluster.server("node-1");
    let state = cluster.node("node-1").join("state");
    cluster.lab().kill("node-1", What::Agent).unwrap();
    std::fs::rename(&state, state.with_extension("lost")).unwrap();
    cluster.lab().start_agent("node-1").unwrap();
    comes_true("the server to be killed", 30, || !server.still_runs());
    cluster.move_away("node-1");
    // The node lost its vote with its state, so an operator readmits it.
    comes_true("node-1 to be readmitted", 40, || {
        cluster.quorate(&["node", "readmit", "node-1", "--reason", "its state volume is empty"]).0
            == 0
    });
    let follows = |v: &quorate_model::view::ClusterView| {
        let one = v.nodes.iter().find(|n| n.node.as_str() == "node-1");
        let report = one.and_then(|n| n.report.as_ref());
        report.is_some_and(|r| r.resource.receiving_from.is_some())
    };
    cluster.until("the former primary to follow", 60, follows);
}

/// At most one lease is held unguarded; the reason is on every screen.
#[test]
fn a_primary_without_a_guard_lets_its_lease_run_out() {
    let mut cluster = Cluster::start(short_lease());
    cluster.steady_at("node-1");
    let socket = cluster.node("node-1").join("state/guard.sock");
    let load = cluster.load();
    let guard = cluster.lab().status()[0].pids.guard.unwrap();
    std::fs::remove_file(&socket).unwrap();
    std::fs::create_dir_all(socket.join("x")).unwrap();
    os::signal(guard, Signal::KILL);
    let one = |v: &quorate_model::view::ClusterView,
               of: fn(&quorate_model::observation::NodeReport) -> bool| {
        let node = v.nodes.iter().find(|n| n.node.as_str() == "node-1");
        node.and_then(|n| n.report.as_ref()).is_some_and(of)
    };
    cluster.until("the reason to be shown", 20, |v| one(v, |r| r.complaint.contains("no guard: ")));
    cluster.until("another node becomes primary", 60, |v| {
        v.primary.as_ref().is_some_and(|p| *p != NodeId::new("node-1"))
            && v.run.as_ref().is_some_and(|r| r.outcome.is_some())
    });
    crate::harness::nothing_lost(&ends(&cluster, load));
    std::fs::remove_dir_all(&socket).unwrap();
    cluster.steady();
}

/// A child process that outlives a standby's server and keeps its port would make every start fail.
#[test]
fn an_orphan_that_keeps_the_port_is_killed_before_a_start() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let (before, port) = (cluster.server("node-3"), cluster.port("node-3"));
    cluster.lab().kill("node-3", What::Host).unwrap();
    let (programs, pid_file) = programs_that_leave_an_orphan(&cluster, port);
    let named = format!("\npostgres:\n  bin_dir: {}\n", programs.display());
    edit(&cluster.file("node-3", "agent.yaml"), "\npostgres:\n", &named);
    cluster.lab().start_agent("node-3").unwrap();
    cluster.until("a server with that child", 60, |v| follows_with_another(v, before));
    let server = cluster.server("node-3");
    let orphan: u32 = std::fs::read_to_string(pid_file).unwrap().trim().parse().unwrap();
    let orphan = Process::of(orphan).unwrap();
    cluster.lab().kill("node-3", What::Agent).unwrap();
    os::signal(server.pid, Signal::KILL);
    comes_true("the orphan listens", 20, || os::processes::is_named(orphan.pid, &["listens"]));
    cluster.lab().start_agent("node-3").unwrap();
    comes_true("the orphan to be killed", 30, || !orphan.still_runs());
    cluster.until("the standby to follow again", 30, |v| follows_with_another(v, server));
}

fn follows_with_another(view: &quorate_model::view::ClusterView, server: Process) -> bool {
    let three = view.nodes.iter().find(|n| n.node.as_str() == "node-3");
    three.and_then(|n| n.report.as_ref()).is_some_and(|r| {
        r.pids.postmaster.is_some_and(|pid| pid != server.pid)
            && r.resource.receiving_from.is_some()
    })
}

/// PostgreSQL's programs, with a `postgres` that first starts a child in its group, once. That child takes the port when the server
/// has gone. Returns their directory, and the file with the child's PID.
fn programs_that_leave_an_orphan(cluster: &Cluster, port: u16) -> (PathBuf, PathBuf) {
    let real = cluster.program("postgres");
    let (programs, pid_file) =
        (cluster.file("node-3", "bin"), cluster.file("node-3", "state/orphan"));
    std::fs::create_dir(&programs).unwrap();
    for other in std::fs::read_dir(real.parent().unwrap()).unwrap().flatten() {
        if other.file_name() != "postgres" {
            std::os::unix::fs::symlink(other.path(), programs.join(other.file_name())).unwrap();
        }
    }
    let child = format!(
        "import os,socket,time\n\
         while os.getppid() == os.getpgrp(): time.sleep(0.01)\n\
         s = socket.socket()\n\
         s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)\n\
         while True:\n\
         \x20   try:\n\
         \x20       s.bind(('127.0.0.1', {port})); break\n\
         \x20   except OSError: time.sleep(0.001)\n\
         s.listen()\n\
         open('/proc/self/comm', 'w').write('listens')\n\
         time.sleep(600)\n"
    );
    // Only the server itself leads a session.
    let script = format!(
        "#!/bin/sh\nif [ $(ps -o sid= $$) = $$ ] && [ ! -e {0} ]; then\n\
         (cd / && exec /usr/bin/python3 -c \"{child}\") &\necho $! >{0}\nfi\nexec {1} \"$@\"\n",
        pid_file.display(),
        real.display()
    );
    let wrapper = programs.join("postgres");
    std::fs::write(&wrapper, script).unwrap();
    std::fs::set_permissions(wrapper, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    (programs, pid_file)
}
