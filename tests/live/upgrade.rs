//! A major upgrade by hand: `pg_upgrade` on one node, and the others are cloned
//! from it. `pg_upgrade` also accepts the same version, so one installation is enough.

use quorate_lab::What;
use quorate_model::DataFault;
use quorate_model::observation::{ResourceState, StopEvidence};

use crate::harness::{Cluster, NODES, free_port, quick};

#[test]
fn an_upgraded_database_is_made_authoritative_and_cloned_to_the_others() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let writer = cluster.writer(60);
    cluster.ok(&writer, "create table e as select generate_series(1,100)");
    for node in NODES {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    for node in NODES {
        let data = cluster.dir(node).join("data");
        std::fs::rename(&data, cluster.dir(node).join("data-before")).unwrap();
    }
    let here = cluster.dir(&writer);
    let path = |name: &str| here.join(name).display().to_string();
    let (old, new, log) = (path("data-before"), path("data"), path("by-hand.log"));
    // `pg_upgrade` needs a clean shutdown. The killed postmaster is never reaped here, so its PID
    // stays in use and the lock file has to go.
    std::fs::remove_file(here.join("data-before/postmaster.pid")).unwrap();
    let _ = std::fs::remove_file(here.join("data-before/standby.signal"));
    let options = format!("-p {} -c unix_socket_directories={old}", free_port());
    cluster.postgres("pg_ctl", &["-D", &old, "-l", &log, "-o", &options, "-w", "start"]);
    cluster.postgres("pg_ctl", &["-D", &old, "-m", "fast", "-w", "stop"]);
    let fresh = ["-U", "postgres", "--encoding=UTF8", "--locale=C", "--data-checksums"];
    cluster.postgres("initdb", &[&["-D", &new, "--auth=trust"], &fresh[..]].concat());
    let programs = cluster.program("postgres").parent().unwrap().display().to_string();
    let output = cluster.postgres(
        "pg_upgrade",
        &["-b", &programs, "-B", &programs, "-d", &old, "-D", &new, "-U", "postgres", "-s", &old],
    );
    assert!(output.contains("Upgrade Complete"), "{output}");
    for node in NODES {
        cluster.lab().heal(node).unwrap();
    }
    cluster.until("a different system identifier", 60, |v| {
        let reports = v.nodes.iter().filter_map(|n| n.report.as_ref());
        reports
            .filter_map(|r| r.data_fault.as_ref())
            .any(|fault| matches!(fault, DataFault::AnotherSystem { .. }))
    });
    cluster.sign_history(&writer, "pg_upgrade, done by hand today");
    assert_eq!(cluster.writer(90), writer);
    cluster.steady();
    for node in NODES {
        cluster.until_sql(node, "SELECT count(*) FROM e", "100");
    }
}

/// Point-in-time recovery as in docs/respond/recovery.md: with the agents stopped, PostgreSQL recovers to
/// the moment before a DROP TABLE.
#[test]
fn a_cluster_is_recovered_to_a_point_in_time() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    let writer = cluster.writer(60);
    cluster.invariants.as_ref().unwrap().data_is_copied();
    let here = cluster.dir(&writer);
    let path = |name: &str| here.join(name).display().to_string();
    let (data, before, log) = (path("data"), path("data-before"), path("by-hand.log"));
    let port = cluster.lab().postgres_ports()[&writer].to_string();
    let source = ["-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-c", "fast"];
    cluster.postgres("pg_basebackup", &[&source[..], &["-D", &path("backup")]].concat());
    cluster.ok(&writer, "create table e as select generate_series(1,100)");
    cluster.ok(&writer, "select pg_create_restore_point('good')");
    cluster.ok(&writer, "drop table e");
    for node in NODES {
        cluster.lab().kill(node, What::Host).unwrap();
    }
    for node in NODES {
        let data = cluster.dir(node).join("data");
        std::fs::rename(&data, cluster.dir(node).join("data-before")).unwrap();
    }
    std::fs::rename(path("backup"), &data).unwrap();
    std::fs::write(here.join("data/recovery.signal"), "").unwrap();
    let port = free_port();
    let options = format!(
        "-p {port} -c max_wal_senders=16 -c unix_socket_directories={data} -c primary_conninfo= \
         -c synchronous_standby_names= -c recovery_target_name=good \
         -c recovery_target_action=promote -c restore_command='cp {before}/pg_wal/%f %p'"
    );
    cluster.postgres("pg_ctl", &["-D", &data, "-l", &log, "-o", &options, "-w", "start"]);
    let ask = ["-h", &data, "-p", &port.to_string(), "-U", "postgres", "-Atc"];
    cluster.client_sees("the end of its recovery", 30, || {
        let output =
            cluster.postgres("psql", &[&ask[..], &["select pg_is_in_recovery()"]].concat());
        output.trim() == "f"
    });
    cluster.postgres("pg_ctl", &["-D", &data, "-m", "fast", "-w", "stop"]);
    for node in NODES {
        cluster.lab().heal(node).unwrap();
    }
    // The voters remember later WAL positions from before the other nodes were emptied.
    cluster.until("a data fault on the restored node, and empty standbys", 60, |v| {
        v.nodes.iter().all(|n| {
            n.report.as_ref().is_some_and(|r| match &r.resource.state {
                ResourceState::Stopped(end) if n.node.as_str() != writer => {
                    end.how == StopEvidence::NOTHING
                }
                _ => n.node.as_str() == writer && r.data_fault.is_some(),
            })
        })
    });
    cluster.sign_history(&writer, "taken back to the moment before the table was dropped");
    assert_eq!(cluster.writer(90), writer);
    cluster.steady();
    for node in NODES {
        cluster.until_sql(node, "SELECT count(*) FROM e", "100");
    }
}

/// A large node is restored from a backup instead of cloned, and streams the rest.
#[test]
fn a_node_that_is_given_a_backup_streams_the_rest() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    cluster.invariants.as_ref().unwrap().data_is_copied();
    let writer = cluster.writer(60);
    let node = if writer == "node-3" { "node-2" } else { "node-3" };
    let here = cluster.dir(node);
    let (backup, data, state) = (here.join("backup"), here.join("data"), here.join("state"));
    let port = cluster.lab().postgres_ports()[&writer].to_string();
    let source = ["-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-c", "fast"];
    let to = ["-D", backup.to_str().unwrap()];
    cluster.postgres("pg_basebackup", &[&source[..], &to].concat());
    cluster.ok(&writer, "create table e as select generate_series(1,100)");
    cluster.lab().kill(node, What::Host).unwrap();
    for directory in [&data, &state] {
        std::fs::rename(directory, directory.with_added_extension("before")).unwrap();
    }
    // A clone would remove this file.
    std::fs::write(backup.join("restored"), "").unwrap();
    std::fs::rename(&backup, &data).unwrap();
    cluster.lab().heal(node).unwrap();
    cluster.until("the node has an unknown identity", 60, |v| {
        let of = v.nodes.iter().find(|n| n.node.as_str() == node).and_then(|n| n.report.as_ref());
        of.is_some_and(|r| !r.vote.votes)
    });
    cluster.runs(&["node", "readmit", node]);
    cluster.steady();
    cluster.until_sql(node, "SELECT count(*) FROM e", "100");
    assert!(data.join("restored").exists(), "the node was cloned");
}
