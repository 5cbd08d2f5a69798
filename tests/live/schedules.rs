//! Scheduled jobs, and what else a backup repository is used for.

use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use quorate_lab::{Options, What};
use quorate_model::view::ClusterView;
use quorate_model::{Span, WallTime};
use quorate_os as os;
use serde_json::{Value, json};

use crate::harness::{Cluster, SmallDisk, Terminal, comes_true, edit, quick};
use crate::metrics::get;

fn with_backups(options: Options) -> Cluster {
    let cluster = Cluster::prepared(Options { backups: true, ..options }, |lab| {
        std::fs::write(
            lab.join("schedules.yaml"),
            "jobs: [{name: b, cron: 0 0 29 2 *, run: backup}]",
        )
        .unwrap();
    });
    cluster.ok(&cluster.primary(), "CREATE TABLE orders AS SELECT generate_series(1, 3) AS id");
    cluster
}

fn found(view: &ClusterView, node: &str, done: &str) -> bool {
    let reports =
        view.nodes.iter().filter(|own| own.node.as_str() == node).flat_map(|own| &own.report);
    reports.flat_map(|report| &report.resource.found).any(|found| found.done.contains(done))
}

impl Cluster {
    /// Drops the table, and returns a time at which it was there.
    fn drop_orders(&self) -> String {
        let good = os::wall() + Span::secs(2);
        comes_true("the clock passes the target", 10, || os::wall() > good);
        self.ok(&self.primary(), "DROP TABLE orders");
        good.rfc3339()
    }

    /// Leaves a standby as an interrupted rewind does, and waits until it has been rebuilt in this way.
    fn rebuild(&mut self, node: &str, how: &str) {
        self.ends(node);
        std::fs::write(self.file(node, "state/rebuilding.json"), "\"rewind\"").unwrap();
        self.lab().heal(node).unwrap();
        self.until(how, 180, |view| found(view, node, how));
        self.steady();
    }
}

#[test]
fn jobs_start_once_across_a_change_of_leader_and_the_pack_shows_them() {
    let mut cluster =
        with_backups(Options { planes: 2, allowed_regions: vec!["local".into()], ..quick() });
    let (dir, leader) = (cluster.lab().dir().to_owned(), cluster.redundant());
    let due: WallTime = os::wall() + Span::secs(8);
    let cron = Vec::from_iter(due.clock()[..8].rsplit(':')).join(" ") + " * * *";
    let jobs = ["backup", "restore_test", "drift_check", "runbook"].map(|run| {
        let runbook = (run == "runbook").then_some("switchover-drill");
        json!({"name": run, "cron": cron, "run": run, "runbook": runbook})
    });
    std::fs::write(dir.join("schedules.yaml"), json!({ "jobs": jobs }).to_string()).unwrap();
    cluster.edit_file("cluster.yaml", "repo1: local", "repo1: abroad");
    cluster.runs(&["reload", "--reason", "schedules"]);
    let state =
        |view: &ClusterView, job: usize, which: &str| json!(view.jobs)[job][which]["state"].clone();
    cluster.until("the first jobs", 60, |view| state(view, 2, "last") == "succeeded");
    cluster.lab().kill_plane().unwrap();
    cluster.led_by_another(&leader);
    let view = cluster.until("the restore test", 180, |view| !state(view, 1, "last").is_null());
    assert_eq!([0, 1].map(|job| state(&view, job, "last")), ["succeeded"; 2], "{:?}", view.jobs);
    assert_eq!(view.runbooks.runs.len(), 1);
    assert_eq!(cluster.json("backup list").1["backups"].as_array().unwrap().len(), 1);

    let violation = "repo1 has a copy of customer_data in abroad";
    let (code, line, _) = cluster.quorate(&["status", "--check"]);
    assert!(code == 6 && line.contains(violation), "{line}");
    let program = env!("CARGO_BIN_EXE_quorate");
    let console = Terminal::start(
        80,
        24,
        &format!("{program} console --identity {}/operator", dir.display()),
    );
    console.wait(violation);
    console.command("schedules");
    console.wait("restore test succeeded");

    let pack = dir.join("pack.tar.gz");
    cluster.runs(&["audit", "pack", "--out", pack.to_str().unwrap()]);
    let read = |name: &str| {
        let tar = Command::new("tar").arg("-xOf").arg(&pack).args(["--wildcards", name]).output();
        String::from_utf8(tar.unwrap().stdout).unwrap().replace('\\', "")
    };
    assert!(read("*/data-flows.md").contains(&format!("VIOLATION: backup {violation}")));
    let (report, log): (Value, _) =
        (serde_json::from_str(&read("*/report.json")).unwrap(), read("*/audit.jsonl"));
    assert_eq!(report["recovery_tests"][0]["job"], "runbook");
    assert_eq!(report["recovery_tests"][1]["recoveries"][0]["met"], true, "{report}");
    for job in ["backup", "restore_test", "runbook"] {
        assert_eq!(
            log.lines().filter(|line| line.contains(&format!("job {job} started"))).count(),
            1
        );
    }
    assert!(
        log.contains(r#""role":"approver, operator""#)
            && log.contains(r#""ip_address":"127.0.0.1""#)
    );
}

#[test]
fn a_standby_is_rebuilt_from_the_repository_and_a_dropped_table_is_read_from_a_copy() {
    let mut cluster = with_backups(quick());
    let primary = cluster.primary();
    cluster.runs(&["schedule", "run", "b"]);
    let file = cluster
        .file("node-3", "data")
        .join(&cluster.ok(&primary, "SELECT pg_relation_filepath('orders')")[0]);
    // A second name keeps the inode from being reused.
    std::fs::hard_link(&file, cluster.file("node-3", "link")).unwrap();
    // The backup has no room for a prepared transaction.
    cluster.runs(&["settings", "set", "max_prepared_transactions=5", "--confirm", &primary]);
    cluster.steady_at("node-2");
    let prepared =
        ["BEGIN; INSERT INTO orders VALUES (4); PREPARE TRANSACTION 'a'", "COMMIT PREPARED 'a'"];
    cluster.sql("node-2", &prepared).unwrap();
    cluster.rebuild("node-3", "restored from the backup repository");
    assert_eq!(file.metadata().unwrap().nlink(), 2, "the old file was used");
    cluster.switch_over(&["--to", "node-3"]);
    assert_eq!(cluster.count("node-3", "orders"), 4);

    let (load, good) = (cluster.load(), cluster.drop_orders());
    let (code, refusal, _) =
        cluster.quorate(&["restore", "--to-copy", "--to-time", "1d", "--node", "node-1"]);
    assert!(code == 5 && refusal.contains("no backup ended before"), "{refusal}");
    let started = cluster.json(&format!("restore --to-copy --to-time {good} --node node-2")).1;
    let how = started["details"].as_str().unwrap().split_once("run psql ").expect("a command").1;
    let ask = |sql| {
        cluster.postgres_tries("psql", &Vec::from_iter(how.split(' ').chain(["-Atc", sql]))).1
    };
    assert_eq!(ask("SELECT count(*) FROM orders").trim(), "4");
    assert!(ask("DELETE FROM orders").contains("read-only"));
    cluster.steady();
    cluster.runs(&["restore", "--remove-copy"]);
    assert!(!cluster.file(started["node"].as_str().unwrap(), "data.quorate-copy").exists());
    assert_eq!(load.end(&cluster).failed, 0);

    // A backup that is listed but damaged is found out only after the old data has gone.
    let mut damage = Command::new("find");
    damage.arg(cluster.lab().dir().join("backups/repo/backup")).args([
        "-path",
        "*/bundle/*",
        "-delete",
    ]);
    assert!(damage.status().unwrap().success());
    cluster.rebuild("node-1", "cloning instead");
}

#[test]
fn a_job_whose_agent_restarts_or_whose_repository_is_gone_is_not_green() {
    let mut cluster = with_backups(quick());
    let (primary, repository) = (cluster.primary(), cluster.lab().dir().join("backups"));
    let (webhook, plane) = (cluster.webhook(), cluster.lab().plane_http_address().unwrap());
    let failing = || {
        let page = get(&plane, "/metrics").unwrap().1;
        page.lines().find(|line| line.starts_with("quorate_job_failing"))?.chars().last()
    };
    assert_eq!(failing(), None, "it has never run");
    let _ = std::fs::remove_dir_all(&repository);
    std::fs::write(&repository, "").unwrap();
    assert_eq!(
        [&["schedule", "run", "b"][..], &["schedule", "list"]].map(|line| cluster.quorate(line).0),
        [5, 6]
    );
    std::fs::remove_file(repository).unwrap();
    let failed = webhook.event("job_failed", false);
    cluster.exports(&["quorate_job_failing"]);
    assert_eq!(failing(), Some('1'));
    cluster.runs(&["schedule", "run", "b"]);
    assert_eq!(webhook.event("job_failed", true)["key"], failed["key"]);
    comes_true("the metric is cleared", 30, || failing() == Some('0'));

    let request = quorate_messages::CallRequest::RunJob { job: "b".into() };
    cluster.runtime.block_on(cluster.client.call(&request)).unwrap();
    cluster.lab().kill(&primary, What::Agent).unwrap();
    cluster.lab().heal(&primary).unwrap();
    cluster
        .until("the lost task", 90, |view| json!(view.jobs)[0]["last"]["state"] == "interrupted");
}

#[test]
fn a_restore_keeps_the_old_data_inside_a_mount_point() {
    let mut cluster = with_backups(quick());
    let _disks = ["node-2", "node-3"].map(|node| {
        cluster.ends(node);
        let disk = SmallDisk::under(&cluster.file(node, "data"), "1g");
        cluster.lab().heal(node).unwrap();
        cluster.steady();
        disk
    });
    cluster.runs(&["backup", "run"]);
    let (good, primary) = (cluster.drop_orders(), cluster.primary());
    cluster.runs(&["restore", "--to-time", &good, "--node", "node-2", "--confirm", &primary]);
    let plan = cluster.steady().run.unwrap().plan;
    for node in crate::harness::NODES {
        cluster.until_sql(node, "SELECT count(*) FROM orders", "3");
        let old =
            format!("data/.quorate/pgsql_tmp.before-restore-{}/global/pg_control", plan.short());
        assert_eq!(cluster.file(node, &old).exists(), node != "node-1", "{node}");
    }
}

#[test]
fn each_of_two_repositories_must_work_alone() {
    let mut cluster = Cluster::prepared(Options { backups: true, ..quick() }, |lab| {
        std::fs::write(lab.join("schedules.yaml"), "jobs: []").unwrap();
        let second =
            format!("[global]\nrepo2-bundle=y\nrepo2-path={}/backups/second", lab.display());
        edit(&lab.join("pgbackrest.conf"), "[global]", &second);
        edit(&lab.join("cluster.yaml"), "repo1: local", "repo1: local, repo2: abroad");
        edit(
            &lab.join("policy.yaml"),
            "strategy:",
            "constraints: {backup_in_second_region: true}\nstrategy:",
        );
    });
    let (primary, backups) = (cluster.primary(), cluster.lab().dir().join("backups"));
    cluster.runs(&["backup", "run"]);
    cluster.until("a backup abroad", 30, |view| view.residency_violations.is_empty());
    for (directory, files, failure) in [
        ("second/archive", "*.lz4", "repo2: the archive lacks"),
        ("repo/backup", "*/bundle/*", "repo1: pgbackrest restore failed"),
    ] {
        let deleted = Command::new("find")
            .arg(backups.join(directory))
            .args(["-path", files, "-delete"])
            .status();
        assert!(deleted.unwrap().success());
        let (code, printed, _) = cluster.quorate(&["backup", "verify", "--node", &primary]);
        assert!(code == 5 && printed.contains(failure), "{printed}");
        cluster.until("the violation", 30, |view| view.residency_violations.len() == 1);
    }
}
