//! Planned stops: a host is drained and stopped while clients write, and a standby is restarted to
//! apply a setting.

use std::os::unix::fs::PermissionsExt as _;

use quorate_lab::{Options, What};
use quorate_model::state::ClusterState;
use rustix::process::Signal;

use crate::harness::{Cluster, as_user, comes_true, quick};

impl Cluster {
    /// Waits until the primary reports both standbys as streaming. A standby is healthy slightly
    /// earlier, but cannot be drained or restarted yet.
    fn both_stream(&self) {
        self.until("a steady cluster with two streaming standbys", 90, |v| {
            let reports = v.nodes.iter().filter_map(|n| n.report.as_ref());
            let streaming = reports.flat_map(|r| &r.resource.standbys).filter(|s| s.streams());
            quorate_lab::measure::is_steady(v) && streaming.count() == 2
        });
    }
}

#[test]
fn a_drained_host_is_stopped_and_comes_back() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    cluster.both_stream();
    let mut standbys = ["node-1", "node-2", "node-3"].into_iter().filter(|n| *n != primary);
    let (first, second) = (standbys.next().unwrap(), standbys.next().unwrap());
    let (code, _, err) = cluster.quorate(&["node", "drain", &primary]);
    assert!(code == 3 && err.contains("is the primary: switch over first"), "{err}");
    let output = cluster.runs(&["node", "drain", first, "--reason", "a new kernel"]);
    assert!(
        output.contains("operator: drained") && output.contains("its host can be stopped"),
        "{output}"
    );
    let (code, _, err) = cluster.quorate(&["node", "drain", second]);
    assert!(code == 3 && err.contains("quorum"), "{err}");

    let load = cluster.load();
    cluster.lab().kill(first, What::Host).unwrap();
    load.reach(200);
    cluster.lab().heal(first).unwrap();
    let report = load.end(&cluster);
    assert_eq!((report.lost, report.failed), (0, 0), "{report:?}");
    // The drain survives restarts of the host and the plane.
    cluster.lab().kill_plane().unwrap();
    cluster.lab().start_plane().unwrap();
    let drained = |v: &quorate_model::view::ClusterView| {
        let node = v.nodes.iter().find(|n| n.node.as_str() == first).unwrap();
        node.drained.as_ref().is_some_and(|d| d.by == "operator" && d.reason == "a new kernel")
    };
    cluster.until("the node is still drained", 30, drained);
    // A failover avoids the drained node.
    let before = cluster.steady().epoch;
    cluster.lab().kill(&primary, What::Postgres).unwrap();
    let moved = cluster.until("the other standby is promoted", 60, |v| v.epoch > before);
    assert_eq!(moved.primary.unwrap().as_str(), second);
    cluster.runs(&["node", "undrain", first]);
    let (code, _, err) = cluster.quorate(&["node", "undrain", first]);
    assert!(code == 3 && err.contains("is not drained"), "{err}");
    cluster.until("the node is undrained", 30, |v| !drained(v));
}

#[test]
fn a_standbys_server_is_restarted_with_the_settings_of_its_files() {
    let cluster = Cluster::start(quick());
    cluster.both_stream();
    let primary = cluster.primary();
    let standby = if primary == "node-3" { "node-2" } else { "node-3" };
    cluster.append(standby, "data/postgresql.conf", "\nshared_buffers = '48MB'\n");
    assert_ne!(cluster.ok(standby, "show shared_buffers"), ["48MB"]);
    cluster.ok(standby, "SELECT pg_reload_conf()");
    let words = "shared_buffers: pending restart";
    cluster.until("the pending restart", 30, |v| {
        v.nodes.iter().any(|n| n.node.as_str() == standby && n.why.contains(words))
    });
    let output = cluster.runs(&["node", "restart", standby, "--reason", "more memory"]);
    assert!(output.contains("is streaming again"), "{output}");
    assert_eq!(cluster.ok(standby, "show shared_buffers"), ["48MB"]);
    // A hung server responds only to SIGKILL.
    cluster.both_stream();
    let file = std::fs::read_to_string(cluster.file(standby, "data/postmaster.pid")).unwrap();
    let mut stop = std::process::Command::new("kill");
    assert!(stop.args(["-STOP", file.lines().next().unwrap()]).status().unwrap().success());
    let output = cluster.runs(&["node", "restart", standby, "--reason", "it hangs"]);
    assert!(output.contains("is streaming again"), "{output}");
    let (code, _, err) = cluster.quorate(&["node", "restart", &primary]);
    assert!(code == 3 && err.contains("is the primary: switch over first"), "{err}");
    cluster.steady();
}

/// After a power failure, the PID in a lock file may belong to another process. PostgreSQL takes
/// that for a running server and refuses to start.
#[test]
fn a_reused_pid_in_a_lock_file_does_not_block_startup() {
    let mut cluster = Cluster::start(quick());
    cluster.both_stream();
    let standby = if cluster.primary() == "node-3" { "node-2" } else { "node-3" };
    cluster.lab().kill(standby, What::Host).unwrap();
    let mut other = std::process::Command::new("sleep");
    as_user(other.arg("600").current_dir("/"));
    let mut other = other.spawn().unwrap();
    let (data, port) = (cluster.file(standby, "data"), cluster.lab().postgres_ports()[standby]);
    let text = format!("{}\n{}\n1\n{port}\n", other.id(), data.display());
    let socket = cluster.file(standby, "socket");
    for lock in [data.join("postmaster.pid"), socket.join(format!(".s.PGSQL.{port}.lock"))] {
        std::fs::write(&lock, &text).unwrap();
    }
    // In a container, where some processes are hidden, PostgreSQL's own check is left to decide.
    let judged = quorate_os::processes::are_all_seen();
    if !judged {
        other.kill().unwrap();
        other.wait().unwrap();
    }
    cluster.lab().heal(standby).unwrap();
    cluster.both_stream();
    assert_eq!(other.try_wait().unwrap().is_none(), judged, "the foreign process was killed");
    let _ = other.kill();
    other.wait().unwrap();
}

/// A test write that waits for a standby must not block health checks, or the agent would step down
/// although its server works.
#[test]
fn a_verification_while_commits_wait_costs_nothing() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    let epoch = cluster.steady().epoch;
    let standbys: Vec<&str> =
        ["node-1", "node-2", "node-3"].into_iter().filter(|n| *n != primary).collect();
    // An earlier verification must not count for the next one.
    let before = cluster.quorate(&["verify"]);
    assert_eq!(before.0, 0, "{before:?}");
    for node in &standbys {
        let receivers = "SELECT pid FROM pg_stat_wal_receiver";
        let receiver = cluster.sql(node, &[receivers]).unwrap();
        // Commits are no longer acknowledged, but no node fails.
        let mut stop = std::process::Command::new("kill");
        assert!(stop.args(["-STOP", &receiver]).status().unwrap().success());
    }
    let asked = cluster.quorate(&["verify"]);
    assert_ne!(asked.0, 0, "{asked:?}");
    let view = cluster.until("a critical state", 60, |v| v.state == ClusterState::Critical);
    assert_eq!((view.epoch, view.primary.unwrap().as_str()), (epoch, primary.as_str()));
    let report = view.nodes.iter().find(|n| n.node.as_str() == primary).unwrap().report.clone();
    assert!(!report.unwrap().complaint.contains("lease"), "the lease is still renewed");
    for node in standbys {
        cluster.lab().kill(node, What::Postgres).unwrap();
    }
    let view = cluster.steady();
    assert_eq!(view.epoch, epoch, "the primary never changed");
}

/// On a large server, writing dirty pages can outlast the shutdown timeout. A switchover therefore
/// runs a checkpoint first, while clients are still served.
#[test]
fn a_switchover_begins_with_a_checkpoint() {
    let mut cluster = Cluster::start(quick());
    let (primary, [standby, _]) = cluster.others();
    let writer = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'";
    let checkpointer: u32 = cluster.ok(&primary, writer)[0].parse().unwrap();
    quorate_os::signal(checkpointer, rustix::process::Signal::STOP);
    let load = cluster.load();
    let output = std::thread::scope(|scope| {
        let cluster = &cluster;
        let moving =
            scope.spawn(|| cluster.runs(&["switchover", "--to", &standby, "--confirm", &primary]));
        cluster.until("the checkpoint", 30, |v| {
            let mut steps = v.run.iter().flat_map(|r| &r.steps);
            steps.any(|s| s.found.contains("clients are still served"))
        });
        load.reach(200);
        quorate_os::signal(checkpointer, rustix::process::Signal::CONT);
        moving.join().unwrap()
    });
    assert!(output.contains("none (proved)"), "{output}");
    let report = load.end(&cluster);
    assert_eq!((report.lost, report.unverified.as_str()), (0, ""), "{report:?}");
    cluster.steady_at(&standby);
    // The plane may learn of the stop from a voter, which does not know its mode.
    let log = std::fs::read_to_string(cluster.file(&primary, "agent.log")).unwrap();
    assert!(log.contains("stepped down as planned (fast)"), "{log}");
}

/// An unannounced reboot of the primary's host must not wait for the one-minute lease to expire.
#[test]
fn a_primary_steps_down_when_its_host_shuts_down() {
    let mut cluster = Cluster::start(Options { lease_ms: 60_000, ..quick() });
    cluster.steady_at("node-1");
    cluster.ok("node-1", "CREATE TABLE kept AS SELECT generate_series(1, 100) AS n");
    let unlogged = cluster.fill_unlogged("node-1", "pg_default");
    // Imitate what `systemctl` prints during shutdown.
    let programs = cluster.directory.path().join("lab/programs");
    std::fs::create_dir(&programs).unwrap();
    let systemctl = programs.join("systemctl");
    std::fs::write(&systemctl, "#!/bin/sh\necho stopping\n").unwrap();
    for path in [&programs, &systemctl] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    cluster.lab().kill("node-1", What::Agent).unwrap();
    cluster.lab().start_agent_in(&[("PATH", &path)], "node-1").unwrap();
    let agent = cluster.lab().status()[0].pids.agent;
    let holds = |r: &quorate_model::observation::NodeReport| {
        r.pids.agent == agent && r.holding.is_some() && r.pids.postmaster.is_some()
    };
    let view = cluster.until("the new agent holds the lease", 30, |v| {
        let node = v.nodes.iter().find(|n| n.node.as_str() == "node-1");
        node.and_then(|n| n.report.as_ref()).is_some_and(holds)
    });
    let pids = view.nodes[0].report.as_ref().unwrap().pids.clone();
    cluster.until("the plane knows of the unlogged tables", 30, |v| {
        serde_json::json!(v.nodes[0].report)["resource"]["serving"]["transfer"]["files"].is_object()
    });
    quorate_os::signal(agent, rustix::process::Signal::TERM);
    let moved = cluster.until("a new primary, long before the lease expires", 30, |v| {
        v.primary.as_ref().is_some_and(|p| p.as_str() != "node-1") && v.epoch > view.epoch
    });
    assert!(!quorate_os::runs(pids.postmaster.unwrap()), "the server stops with its host");
    let control = cluster.file("node-1", "data");
    assert!(quorate_pgdata::control::is_shut_down(&control), "it shut down cleanly");
    comes_true("the agent exits too", 30, || !quorate_os::runs(agent));
    let now = moved.primary.unwrap().to_string();
    cluster.lab().start_agent("node-1").unwrap();
    cluster.steady();
    assert_eq!(cluster.count(&now, "kept"), 100);
    assert_eq!(cluster.check_unlogged(&now), unlogged);
}

/// When one of the server's processes is killed, the cause must reach the audit log and the status.
#[test]
fn the_cause_of_a_crash_is_reported() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let child = |cluster: &mut Cluster, node: usize| {
        let server = cluster.lab().status()[node].pids.postmaster.unwrap();
        let children = quorate_os::processes::children(server).into_iter();
        let of = quorate_os::processes::command_of;
        children.into_iter().find(|pid| of(*pid).contains("checkpointer")).unwrap()
    };
    let pid = child(&mut cluster, 0);
    quorate_os::signal(pid, rustix::process::Signal::KILL);
    let words = format!("checkpointer process (PID {pid}) was terminated by signal 9");
    cluster.until("the cause of the crash", 60, |v| {
        v.records.iter().any(|r| r.record.text.contains(&words))
    });
    cluster.steady();
    // A standby that keeps crashing is restarted with backoff, and reports it.
    let view = cluster.steady();
    let standby = view.nodes.iter().position(|n| Some(&n.node) != view.primary.as_ref()).unwrap();
    let name = view.nodes[standby].node.clone();
    let setback = |v: &quorate_model::view::ClusterView| {
        let report = v.nodes[standby].report.as_ref();
        report.and_then(|r| r.resource.setback.as_ref()).map(|s| s.what.clone())
    };
    for _ in 0..3 {
        cluster.until("the standby streams", 30, |v| {
            let report = v.nodes[standby].report.as_ref();
            report.is_some_and(|r| r.resource.receiving_from.is_some())
        });
        let pid = child(&mut cluster, standby);
        quorate_os::signal(pid, rustix::process::Signal::KILL);
        cluster.until("the crash is detected", 30, |v| {
            let report = v.nodes[standby].report.as_ref();
            report.is_some_and(|r| r.resource.receiving_from.is_none())
        });
    }
    cluster.until(&format!("{name} reports a crash loop"), 30, |v| {
        setback(v).is_some_and(|what| what.contains("exits soon after each start: checkpointer"))
    });
}

#[test]
fn a_client_that_connects_and_stays_silent_does_not_delay_a_shutdown() {
    let cluster = Cluster::start(quick());
    cluster.both_stream();
    let (primary, [next, _]) = cluster.others();
    let (lock, port) = (cluster.file(&primary, "data/postmaster.pid"), cluster.port(&primary));
    // A frozen process keeps the server shutting down until the client has connected.
    let sql = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'";
    let frozen = cluster.ok(&primary, sql)[0].parse().unwrap();
    quorate_os::signal(frozen, Signal::STOP);
    let client = std::thread::spawn(move || {
        comes_true("the shutdown", 60, || {
            std::fs::read_to_string(&lock).unwrap().contains("stopping")
        });
        let silent = std::net::TcpStream::connect(("127.0.0.1", port));
        quorate_os::signal(frozen, Signal::CONT);
        silent.unwrap()
    });
    cluster.runs(&["switchover", "--to", &next, "--confirm", &primary]);
    client.join().unwrap();
    let view = cluster.steady();
    assert!(
        view.records.iter().any(|one| one.record.text.contains("stopped (fast)")),
        "{:?}",
        view.records
    );
}
