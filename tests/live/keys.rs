//! Rotation of the store's key and of the replication password.

use quorate_lab::Options;
use quorate_model::runbook::Awaits;

use crate::harness::{Cluster, NODES, comes_true, edit, quick};

#[test]
fn the_store_key_is_rotated_on_two_running_planes() {
    let mut cluster = Cluster::prepared(Options { planes: 2, simulated: true, ..quick() }, |lab| {
        for file in ["key", "old"] {
            std::fs::write(lab.join(file), "11".repeat(32)).unwrap();
        }
        let section = format!(
            "store:\n  encryption:\n    key: {{file: ../key}}\n    \
             previous_keys: [{{file: ../old}}]\n    \
             rotate_command: [sh, -c, 'openssl rand -hex 32 > $0.new; mv -f $0.new $0', {:?}]\n",
            lab.join("key")
        );
        for plane in ["plane", "plane-2"] {
            edit(&lab.join(plane).join("plane.yaml"), "store:\n", &section);
        }
    });
    cluster.invariants.take().unwrap().broken();
    cluster.steady();
    cluster.runs(&["incident", "declare", "written with the first key"]);
    let (leader, key) = (cluster.redundant(), cluster.lab().dir().join("key"));
    cluster.runs(&["store", "rotate-key", "--online"]);
    assert_eq!(cluster.redundant(), leader);
    let keys = cluster.runs(&["report", "--output", "table"]);
    assert!(
        keys.lines().any(|line| line.starts_with("store key") && line.ends_with("due in 90 d")),
        "{keys}"
    );

    // A plane that is down would be left with a key that the command discards.
    let second = std::fs::read(&key).unwrap();
    cluster.lab().kill_plane().unwrap();
    cluster.led_by_another(&leader);
    let (code, printed, _) = cluster.quorate(&["store", "rotate-key", "--online"]);
    assert!(
        code == 5 && printed.contains("is down") && std::fs::read(&key).unwrap() == second,
        "{printed}"
    );

    // The first key exists nowhere any more.
    std::fs::write(key.with_file_name("old"), second).unwrap();
    cluster.stop_planes();
    cluster.lab().start_plane().unwrap();
    cluster.redundant();
    cluster.runs(&["audit", "verify"]);
    assert!(cluster.runs(&["incident", "list"]).contains("with the first key"));

    (0..10).for_each(|_| _ = cluster.quorate_as("auditor", &["schedule", "run", "x"]));
    cluster.until("the alert", 30, |view| {
        view.records.iter().any(|one| one.record.data["alert"] == "repeated_refusals")
    });
}

#[test]
fn the_replication_password_is_rotated_without_a_failed_write() {
    const RUNBOOK: &str = "replication-password";
    let mut cluster = Cluster::prepared(quick(), |lab| {
        for node in NODES {
            edit(
                &lab.join(node).join("agent.yaml"),
                "postgres:\n",
                "postgres:\n  replication_passfile: pgpass\n",
            );
        }
    });
    let primary = cluster.primary();
    let give = |cluster: &Cluster, node: &str, password: &str| {
        let line =
            format!("umask 077; echo '*:*:*:*:{password}' > {:?}", cluster.file(node, "pgpass"));
        cluster.postgres("/bin/sh", &["-c", &line]);
    };
    cluster.ok(&primary, "ALTER ROLE postgres PASSWORD 'old'");
    for node in NODES {
        give(&cluster, node, "old");
        let rules = "local all all md5\nhost replication all all md5\nhost all all all trust\n";
        std::fs::write(cluster.file(node, "data/pg_hba.conf"), rules).unwrap();
        cluster.ok(node, "SELECT pg_reload_conf()");
    }
    let (load, before) = (cluster.load(), cluster.steady().epoch);
    let step = |verb: &str, step: &str, awaits| {
        cluster.run_awaits(step, awaits);
        cluster.runs(&["runbook", verb, RUNBOOK, step]);
    };
    let current =
        || cluster.until("the run", 30, |_| true).runbooks.runs.remove(0).current.unwrap();
    cluster.runs(&["runbook", "start", RUNBOOK]);
    step("done", "prepare", Awaits::Done);
    step("request", "hold", Awaits::Request);
    cluster.ok(&primary, "ALTER ROLE postgres PASSWORD 'new'");
    // The primary's own file is forgotten at first.
    NODES.iter().filter(|node| **node != primary).for_each(|node| give(&cluster, node, "new"));
    step("done", "change", Awaits::Done);
    comes_true("the check fails", 90, || current().check.unwrap().holds == Some(false));
    give(&cluster, &primary, "new");
    comes_true("the check passes", 180, || current().check.is_none());
    step("request", "resume", Awaits::Request);
    step("request", "verify", Awaits::Request);
    let report = load.end(&cluster);
    assert_eq!(
        (report.failed, report.unknown, report.lost, cluster.steady().epoch),
        (0, 0, 0, before)
    );
}
