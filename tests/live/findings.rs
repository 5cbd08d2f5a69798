//! Findings whose evidence only a real server gives.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use quorate_lab::{Options, What};
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;

use crate::harness::{Cluster, quick};

/// The details of the findings with a code.
fn details(view: &ClusterView, code: &str) -> Vec<String> {
    let found = view.findings.iter().filter(|finding| finding.code == code);
    found.map(|finding| serde_json::to_value(finding).unwrap()["detail"].to_string()).collect()
}

#[test]
fn a_blocking_session_and_what_a_standby_lacks_degrade_the_cluster_until_they_are_fixed() {
    let mut cluster = Cluster::start(Options { backups: true, ..quick() });
    let (primary, standbys) = cluster.others();
    cluster.runs(&["backup", "run"]);
    cluster.ok(&primary, "CREATE TABLE orders (id int)");
    let is_healthy = |view: &ClusterView| view.state == ClusterState::Healthy;
    cluster.until("no finding", 60, is_healthy);

    let port = cluster.lab().postgres_ports()[&primary].to_string();
    let psql = |statement: &str| {
        let arguments = ["-Xq", "-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-c", statement];
        Command::new("psql").args(arguments).env("PGAPPNAME", "migrate").spawn().unwrap()
    };
    let mut holder = psql("BEGIN; LOCK TABLE orders; SELECT pg_sleep(600)");
    let sleepers = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    cluster.until_sql(&primary, sleepers, "1");
    let mut waiter = psql("INSERT INTO orders VALUES (1)");

    let admit = |cluster: &Cluster, node: &str| {
        cluster.append(node, "data/pg_hba.conf", "host shop web 10.1.0.0/16 scram-sha-256");
        cluster.ok(node, "SELECT pg_reload_conf()");
    };
    admit(&cluster, &primary);
    // Without a reload, this admits no one.
    cluster.append(&standbys[1], "data/pg_hba.conf", "host shop web 10.1.0.0/16 scram-sha-256");
    // The primary goes on archiving into the directories below.
    let stanza = cluster.directory.path().join("lab/backups/repo/archive/lab");
    let mut entries = std::fs::read_dir(stanza).unwrap().map(|entry| entry.unwrap().path());
    let archive = entries.find(|path| path.is_dir()).unwrap();
    let allow = |mode| std::fs::set_permissions(&archive, PermissionsExt::from_mode(mode)).unwrap();
    allow(0o550);
    // An agent checks when it starts.
    cluster.lab().kill(&standbys[0], What::Agent).unwrap();
    cluster.lab().heal(&standbys[0]).unwrap();

    let view = cluster.until("the findings", 90, |view| {
        view.engine_state() == ClusterState::Healthy
            && details(view, "successor_differs").len() == 3
            && details(view, "lock_waits").len() == 1
    });
    let lacks = details(&view, "successor_differs").concat();
    assert!(lacks.contains("host shop web 10.1.0.0/16") && lacks.contains("Permission denied"));
    let blocked = view.findings.iter().find(|finding| finding.code == "lock_waits").unwrap();
    let pid = serde_json::to_value(blocked).unwrap()["action"]["pid"].clone();
    assert!(details(&view, "lock_waits")[0].contains(&format!("pid {pid} (migrate")));
    assert_eq!(cluster.quorate(&["status", "--check"]).0, 6);

    cluster.ok(&primary, &format!("SELECT pg_terminate_backend({pid})"));
    assert!(!holder.wait().unwrap().success() && waiter.wait().unwrap().success());
    allow(0o750);
    standbys.iter().for_each(|node| admit(&cluster, node));
    cluster.until("the end of the findings", 120, is_healthy);
}
