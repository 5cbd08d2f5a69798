//! `quorate settings`, on real servers.

use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use quorate_lab::{Options, What};
use quorate_model::state::ClusterState;
use serde_json::Value;

use crate::harness::{Cluster, Killed, NODES, comes_true, quick};
use crate::routes::are_routed;

impl Cluster {
    fn all_run_with(&self, name: &str, value: &str) -> bool {
        let rows: Vec<Value> =
            serde_json::from_str(&self.runs(&["settings", "show", name])).unwrap();
        rows.iter().filter(|row| row["running"] == value && row["note"] == "").count()
            == NODES.len()
    }

    /// The exit code, and all that was printed.
    fn change_settings(&self, words: &[&str]) -> (i32, String) {
        let primary = self.until("a primary", 60, |view| view.primary.is_some()).primary.unwrap();
        let (code, output, error) = self.quorate(
            &[&["settings"], words, &["--output", "table", "--confirm", primary.as_str()]].concat(),
        );
        println!("{output}{error}");
        (code, output + &error)
    }
}

#[test]
fn limits_are_raised_and_lowered_behind_pgbouncer_with_one_approval_and_no_failed_transaction() {
    let mut cluster = Cluster::start(Options { pgbouncer: true, approvals: 1, ..quick() });
    cluster.until("a working route", 90, are_routed);
    let primary = cluster.steady().primary.unwrap().to_string();
    cluster.ok(&primary, "CREATE TABLE t (n int)");
    let (script, port) =
        (cluster.directory.path().join("script.sql"), cluster.lab().pgbouncer_port().unwrap());
    std::fs::write(&script, "BEGIN;\nINSERT INTO t VALUES (1);\nEND;\n").unwrap();
    // Its only client ends it at the first error.
    let arguments = format!(
        "-n -R 100 -T 600 -h 127.0.0.1 -p {port} -U postgres -f {} postgres",
        script.display()
    );
    let mut pgbench = Killed(
        Command::new("pgbench").args(arguments.split(' ')).stdout(Stdio::null()).spawn().unwrap(),
    );

    for limit in ["150", "60"] {
        let before = cluster.steady();
        let change = ["set", "shared_buffers=48MB", &format!("max_connections={limit}")];
        assert_eq!(cluster.change_settings(&change).0, 3);
        let plan = cluster.until("a plan", 10, |view| view.plan.is_some()).plan.unwrap().digest();
        cluster.runs_as("second", &["approve", plan.short(), "--reason", "CHG-1"]);
        let primary = before.primary.unwrap();
        println!(
            "{}",
            cluster.runs(&[
                "execute",
                plan.short(),
                "--confirm",
                primary.as_str(),
                "--output",
                "table"
            ])
        );
        assert!(cluster.all_run_with("shared_buffers", "48MB"));
        for node in NODES {
            assert_eq!(cluster.sql(node, &["SHOW max_connections"]).unwrap(), limit);
        }
        assert_eq!(cluster.steady().epoch.0, before.epoch.0 + 1, "one role change");
    }
    let primary = cluster.steady().primary.unwrap().to_string();
    let rows = cluster.count(&primary, "t");
    comes_true("pgbench goes on", 30, || cluster.count(&primary, "t") > rows);
    assert!(pgbench.0.try_wait().unwrap().is_none());
    for (words, why) in [
        (["set", "max_connections=2"], "would not start again"),
        (["set", "work_mem=lots"], "invalid value for parameter"),
        (["set", "archive_command=true"], "allow_settings"),
        (["set", "max_wal_size=16"], "would not start again"),
    ] {
        let (code, text) = cluster.change_settings(&words);
        assert!(code == 3 && text.contains(why), "{text}");
    }
}

#[test]
fn a_failed_change_is_undone_and_a_node_that_was_away_catches_up() {
    let mut cluster = Cluster::start(quick());
    let before = cluster.steady_at("node-1");
    let allow = |cluster: &Cluster, node: &str| {
        let line = "allow_settings: [shared_preload_libraries, session_preload_libraries, archive_command]\nlisten";
        cluster.edit_file(&format!("{node}/agent.yaml"), "listen", line);
    };
    NODES.iter().for_each(|node| allow(&cluster, node));
    let damaged = cluster.directory.path().join("damaged.so");
    std::fs::write(&damaged, "").unwrap();
    let damaged = damaged.display();
    // The first prevents a start, and the second every new connection.
    for name in ["shared_preload_libraries", "session_preload_libraries"] {
        let (code, text) = cluster.change_settings(&["set", &format!("{name}={damaged}")]);
        assert!(
            code != 0 && text.contains("aborted") && text.contains("could not load library"),
            "{text}"
        );
        comes_true("the old value is back", 60, || cluster.all_run_with(name, ""));
        assert_eq!(cluster.steady().epoch, before.epoch);
    }

    // After a reset, a node's own value stays.
    assert_eq!(cluster.change_settings(&["reset", "lock_timeout"]).0, 0);
    assert!(!cluster.runs(&["status", "--output", "table"]).contains("last measured"));
    for statement in
        ["ALTER SYSTEM SET lock_timeout = '1h'", "ALTER SYSTEM SET recovery_end_command = 'secret'"]
    {
        cluster.ok("node-3", statement);
    }
    cluster.lab().kill("node-3", What::Host).unwrap();
    cluster.edit_file("node-3/agent.yaml", "allow_settings", "# allow_settings");
    cluster.until("node-3 has failed", 60, |view| {
        view.nodes[2].heartbeat_age.is_some_and(|age| age.as_millis() > 5_000)
    });
    assert!(
        cluster.change_settings(&["set", "shared_buffers=48MB"]).1.contains("commits would wait")
    );
    assert_eq!(cluster.change_settings(&["set", "work_mem=9MB", "archive_command=echo it's"]).0, 0);
    cluster.lab().start_agent("node-3").unwrap();
    cluster.until("node-3 lacks its opt-in", 90, |view| {
        view.state == ClusterState::Degraded
            && view.warnings.iter().any(|text| text.starts_with("node-3 lacks"))
    });
    allow(&cluster, "node-3");
    comes_true("node-3 has caught up", 60, || cluster.all_run_with("work_mem", "9MB"));
    let own =
        cluster.runs_as("auditor", &["settings", "show", "lock_timeout", "recovery_end_command"]);
    assert!(own.contains("1h") && own.contains("(hidden)") && !own.contains("secret"), "{own}");

    // A rewound node keeps the settings, and ALTER SYSTEM does not outlast them.
    cluster.steady();
    cluster.ok("node-1", "ALTER SYSTEM SET work_mem = '2MB'");
    // The command ends when a failover takes the place of its plan.
    std::thread::scope(|scope| {
        let command = scope.spawn(|| cluster.change_settings(&["set", "shared_buffers=48MB"]));
        cluster.until("a restarted standby", 60, |view| {
            view.run
                .iter()
                .flat_map(|run| &run.steps)
                .any(|step| step.found.contains("catching up"))
        });
        cluster.lab.as_ref().unwrap().kill("node-1", What::Postgres).unwrap();
        assert!(command.join().unwrap().1.contains("no longer a working primary"));
    });
    cluster.until("a failover", 60, |view| view.epoch > before.epoch);
    cluster.steady();
    comes_true("node-1 has the settings", 60, || cluster.all_run_with("work_mem", "9MB"));
    assert_eq!(cluster.change_settings(&["reset", "work_mem"]).0, 0);
    assert!(cluster.all_run_with("work_mem", "4MB"));
}

#[test]
fn a_reset_reaches_a_server_that_the_setting_keeps_from_starting() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let logs = tempfile::tempdir().unwrap();
    std::fs::set_permissions(logs.path(), PermissionsExt::from_mode(0o777)).unwrap();
    for node in NODES {
        let line = "allow_settings: [log_directory]\nlisten";
        cluster.edit_file(&format!("{node}/agent.yaml"), "listen", line);
    }
    let directory = format!("log_directory={}/server", logs.path().display());
    assert_eq!(cluster.change_settings(&["set", "logging_collector=on", &directory]).0, 0);
    cluster.steady();
    logs.close().unwrap();
    cluster.lab().kill("node-3", What::Postgres).unwrap();
    cluster.until("a failed start", 60, |view| {
        view.nodes[2].report.as_ref().is_some_and(|report| report.resource.setback.is_some())
    });
    assert_eq!(cluster.change_settings(&["reset", "log_directory"]).0, 0);
    cluster.steady();
}
