//! Backups, their verification and point-in-time recovery with a real pgBackRest.

use quorate_lab::Options;
use quorate_model::WallTime;
use quorate_model::restore::RestoreStage;
use quorate_model::route::RouteState;
use quorate_model::runbook::Awaits;
use quorate_model::view::Outcome;
use quorate_os as os;

use crate::harness::{Cluster, NODES, comes_true, edit, quick};

const RUNBOOK: &str = "data-corruption";

/// A lab behind PgBouncer that archives to pgBackRest. A switchover needs one approver, and an emergency two.
fn with_backups() -> Cluster {
    // A recovery may always write in /dev/shm, so only a disk shows that it is confined.
    let mut cluster = Cluster::prepared_in(
        crate::harness::on_disk,
        Options { pgbouncer: true, approvals: 2, ..quick() },
        |lab| {
            let repository = lab.join("archive").display().to_string();
            let configuration = format!(
                "[global]\nrepo1-path={repository}/repo\nlock-path={repository}/lock\nlog-level-file=off\nstart-fast=y\ncompress-type=lz4\n"
            );
            std::fs::write(lab.join("pgbackrest.conf"), configuration).unwrap();
            let section = "backup: {stanza: lab, config: pgbackrest.conf, verify_query: 'SELECT count(*) = 3 FROM orders'}\nregions:";
            edit(&lab.join("cluster.yaml"), "regions:", section);
            let emergency = "  approval_workflows:\n    emergency_override: {required_approvers: 2, allowed_roles: [approver], timeout_sec: 600}\n";
            edit(&lab.join("rbac.yaml"), "required_approvers: 2", "required_approvers: 1");
            edit(&lab.join("rbac.yaml"), "  approval_workflows:\n", emergency);
        },
    );
    let lab = cluster.lab().dir().display().to_string();
    let tool = |node: &str| {
        format!(
            "pgbackrest --config={lab}/pgbackrest.conf --stanza=lab --pg1-path={lab}/{node}/data"
        )
    };
    cluster.archived_by(
        |node| format!("{} archive-push %p", tool(node)),
        |node| format!("{} archive-get %f %p", tool(node)),
    );
    cluster
}

#[test]
fn a_dropped_table_comes_back_through_the_data_corruption_runbook() {
    let mut cluster = with_backups();
    let primary = cluster.primary();
    cluster.until("the missing backup", 90, |view| {
        view.backup.as_ref().is_some_and(|status| status.is_current() == Some(false))
    });
    cluster.ok(&primary, "CREATE TABLE orders AS SELECT generate_series(1, 2) AS id");
    cluster.runs(&["backup", "run"]);
    let (code, printed, _) = cluster.quorate(&["backup", "verify"]);
    assert!(code == 5 && printed.contains("returned false"), "{printed}");
    cluster.until("the failure in the status", 30, |view| {
        view.backup.as_ref().is_some_and(|status| status.failures.len() == 1)
    });
    cluster.exports(&["quorate_backup_current", "quorate_backup_failures"]);
    cluster.ok(&primary, "INSERT INTO orders VALUES (3)");
    cluster.runs(&["backup", "run", "--type", "diff"]);
    assert!(cluster.runs(&["backup", "verify"]).contains("the query returned t"));
    let listed = cluster.runs_as("auditor", &["backup", "list", "--output", "table"]);
    assert!(
        listed.contains(" full ") && listed.contains(" diff ") && listed.contains("recoverable"),
        "{listed}"
    );

    // This row is only in the WAL.
    cluster.ok(&primary, "INSERT INTO orders VALUES (4)");
    let good = WallTime(os::wall().0 + 1_000);
    comes_true("the clock passes the target", 10, || os::wall() > good);
    cluster.sql(&primary, &["DROP TABLE orders", "CREATE TABLE later ()"]).unwrap();
    let (code, _, refusal) = cluster.quorate(&["restore", "--to-time", "1d"]);
    assert!(code == 3 && refusal.contains("outside the recoverable range"), "{refusal}");

    let step = |verb: &str, step: &str, awaits, more: &[&str]| {
        cluster.run_awaits(step, awaits);
        cluster.runs(&[&["runbook", verb, RUNBOOK, step], more].concat());
    };
    cluster.runs(&["runbook", "start", RUNBOOK]);
    step("request", "hold", Awaits::Request, &[]);
    step("done", "stop-writes", Awaits::Done, &[]);
    step("answer", "locate", Awaits::Answer, &["4"]);
    cluster.run_awaits("restore", Awaits::Request);
    let plan = cluster.runs(&["restore", "--to-time", &good.rfc3339(), "--output", "table"]);
    assert!(
        plan.contains(&format!("every commit after {} is discarded", good.rfc3339())),
        "{plan}"
    );
    cluster.run_awaits("restore", Awaits::Approval);
    let before = cluster.until("the plan", 10, |view| view.plan.is_some());
    let digest = before.plan.unwrap().digest();
    let execute = ["execute", digest.as_str(), "--confirm", &primary, "--output", "table"];
    cluster.runs_as("second", &["approve", digest.as_str(), "--reason", "checked"]);
    assert_eq!(cluster.quorate(&execute).0, 3, "one approval is not the emergency workflow's two");
    cluster.runs_as("third", &["approve", digest.as_str(), "--reason", "checked"]);
    cluster.runs(&execute);

    step("done", "compare", Awaits::Done, &[]);
    cluster.run_awaits("healthy", Awaits::Cluster);
    cluster.runs(&["runbook", "skip", RUNBOOK, "healthy", "--reason", "checked below"]);
    step("request", "resume", Awaits::Request, &[]);
    step("request", "verify", Awaits::Request, &[]);
    step("done", "prevent", Awaits::Done, &[]);
    let after = cluster.until("the new cluster and its first backup", 120, |view| {
        let count = view.backup.as_ref().and_then(|status| Some(status.repository.as_ref()?.count));
        quorate_lab::measure::is_steady(view)
            && count == Some(3)
            && view.routes.iter().all(|route| route.state == RouteState::Routed)
    });
    assert_eq!(after.run.unwrap().outcome, Some(Outcome::Verified));
    assert!(after.epoch > before.epoch);
    for (node, old) in NODES.iter().zip(&before.nodes) {
        cluster.until_sql(
            node,
            "SELECT count(*) FROM orders WHERE to_regclass('later') IS NULL",
            "4",
        );
        let new = after
            .nodes
            .iter()
            .find(|new| new.node == old.node)
            .and_then(|new| new.report.clone())
            .unwrap();
        assert_ne!(new.member, old.report.as_ref().unwrap().member);
        assert_eq!(new.backup.unwrap().restore.unwrap().stage, RestoreStage::Joined);
        let kept = cluster.file(node, &format!("data.before-restore-{}", digest.short()));
        assert!(kept.join("global/pg_control").exists() && os::postmaster(&kept).is_none());
    }

    // The new cluster fails over, and its archive restores.
    cluster.lab().kill(&primary, quorate_lab::What::Postgres).unwrap();
    let view = cluster.until("a failover", 90, |view| {
        quorate_lab::measure::is_steady(view) && view.epoch > after.epoch
    });
    let next = view.primary.unwrap().to_string();
    cluster.sql(&next, &["DELETE FROM orders WHERE id = 4", "SELECT pg_switch_wal()"]).unwrap();
    cluster.until_archived(&next);
    cluster.runs(&["backup", "verify"]);

    // A replayed `CREATE TABLESPACE` must not lead a verification into the live directory.
    let space = cluster.file(&next, "space").display().to_string();
    cluster.postgres("/bin/mkdir", &[&space]);
    for node in NODES.iter().filter(|node| **node != next) {
        // They share this host, and would use the same directory.
        cluster.sql(node, &["SELECT pg_wal_replay_pause()"]).unwrap();
        cluster.until_sql(node, "SELECT pg_is_wal_replay_paused()", "t");
    }
    let create = format!("CREATE TABLESPACE space LOCATION '{space}'");
    cluster
        .sql(
            &next,
            &[
                &create,
                "CREATE TABLE t TABLESPACE space AS SELECT 1 AS n",
                "SELECT pg_switch_wal()",
            ],
        )
        .unwrap();
    cluster.until_archived(&next);
    cluster.sql(&next, &["INSERT INTO t VALUES (2)", "CHECKPOINT"]).unwrap();
    let file = cluster
        .file(&next, "data")
        .join(cluster.ok(&next, "SELECT pg_relation_filepath('t')").remove(0));
    let live = std::fs::read(&file).unwrap();
    cluster.runs(&["backup", "verify", "--node", &next]);
    assert!(std::fs::read(&file).unwrap() == live, "the live table was overwritten");
    cluster.runs_as("auditor", &["audit", "verify"]);
}

#[test]
fn a_corrupt_index_fails_the_verification() {
    let cluster = with_backups();
    let primary = cluster.primary();
    let order =
        "CREATE OR REPLACE FUNCTION compare(int, int) RETURNS int IMMUTABLE LANGUAGE sql AS";
    let schema = format!(
        "CREATE TABLE orders AS SELECT generate_series(1, 3) n; {order} 'SELECT $1 - $2'; \
        CREATE OPERATOR CLASS own FOR TYPE int USING btree AS OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, \
        OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 compare(int, int); CREATE INDEX by_number ON orders (n own)"
    );
    cluster.ok(&primary, &schema);
    cluster.runs(&["backup", "run"]);
    assert!(cluster.runs(&["backup", "verify"]).contains("pg_amcheck found no corruption"));
    // As after a change of the collation, every page is intact, and the order is wrong.
    cluster.ok(&primary, &format!("{order} 'SELECT $2 - $1'"));
    cluster.runs(&["backup", "run"]);
    let (code, printed, _) = cluster.quorate(&["backup", "verify"]);
    assert!(code == 5 && printed.contains("public.by_number"), "{code}: {printed}");
}

#[test]
fn a_new_primary_fills_the_archive_and_a_gap_is_shown_until_the_end_is_restored() {
    let mut cluster = with_backups();
    let first = cluster.primary();
    cluster.ok(&first, "CREATE TABLE orders AS SELECT 1 AS id");
    cluster.runs(&["backup", "run"]);
    let add = |cluster: &Cluster, node: &str| {
        cluster.ok(node, "INSERT INTO orders VALUES (2)");
        cluster.ok(node, "SELECT pg_walfile_name(pg_switch_wal())").remove(0)
    };
    let archive = cluster.lab().dir().join("archive/repo/archive/lab");
    let find = |segment: &str| {
        let mut find = std::process::Command::new("find");
        let found = find.arg(&archive).args(["-name", &format!("{segment}-*")]).output().unwrap();
        Some(String::from_utf8(found.stdout).unwrap().trim().to_owned())
            .filter(|path| !path.is_empty())
    };

    // The host dies with a segment that it has not archived.
    cluster
        .sql(&first, &["ALTER SYSTEM SET archive_command = 'false'", "SELECT pg_reload_conf()"])
        .unwrap();
    cluster.until_sql(&first, "SHOW archive_command", "false");
    let behind = add(&cluster, &first);
    cluster.ok(&first, "CREATE TABLE after_the_switch ()");
    cluster.lab().kill(&first, quorate_lab::What::Host).unwrap();
    comes_true("the new primary archives it", 120, || find(&behind).is_some());
    cluster.lab().heal(&first).unwrap();

    let next = cluster.steady().primary.unwrap().to_string();
    add(&cluster, &next);
    let lost = add(&cluster, &next);
    add(&cluster, &next);
    cluster.until_archived(&next);
    // The primary no longer has it either.
    let local = cluster.file(&next, &format!("data/pg_wal/archive_status/{lost}.done"));
    [local, find(&lost).unwrap().into()]
        .iter()
        .for_each(|file| std::fs::remove_file(file).unwrap());
    let (code, printed, _) = cluster.quorate(&["backup", "verify", "--node", &next]);
    assert!(code == 5 && printed.contains(&format!("lacks WAL segment {lost}")), "{printed}");
    cluster.until("the gap in the status", 90, |view| {
        view.backup
            .as_ref()
            .and_then(|status| status.problem.as_ref())
            .is_some_and(|why| why.contains(&lost))
    });

    assert!(cluster.runs(&["restore", "--to-latest", "--output", "table"]).contains(&lost));
    let digest = cluster.until("the plan", 10, |view| view.plan.is_some()).plan.unwrap().digest();
    for approver in ["second", "third"] {
        cluster.runs_as(approver, &["approve", digest.as_str(), "--reason", "checked"]);
    }
    cluster.runs(&["execute", digest.as_str(), "--confirm", &next]);
    cluster.until_sql(&next, "SELECT count(*) FROM orders", "3");
}

#[test]
fn a_restore_that_stops_at_a_damaged_segment_replaces_nothing() {
    let mut cluster = with_backups();
    let primary = cluster.primary();
    cluster.ok(&primary, "CREATE TABLE orders AS SELECT 1 AS id");
    cluster.runs(&["backup", "run"]);
    let segments = [(); 3].map(|()| {
        cluster.ok(&primary, "INSERT INTO orders VALUES (2)");
        cluster.ok(&primary, "SELECT pg_walfile_name(pg_switch_wal())").remove(0)
    });
    cluster.until_archived(&primary);
    let mut damage = std::process::Command::new("find");
    damage.arg(cluster.lab().dir().join("archive/repo/archive/lab"));
    damage.args([
        "-name",
        &format!("{}-*", segments[1]),
        "-exec",
        "truncate",
        "-s",
        "20",
        "{}",
        ";",
    ]);
    assert!(damage.status().unwrap().success());

    comes_true("a plan", 60, || cluster.quorate(&["restore", "--to-latest"]).0 == 0);
    let digest = cluster.until("the plan", 10, |view| view.plan.is_some()).plan.unwrap().digest();
    for approver in ["second", "third"] {
        cluster.runs_as(approver, &["approve", digest.as_str(), "--reason", "checked"]);
    }
    let (code, printed, _) = cluster.quorate(&["execute", digest.as_str(), "--confirm", &primary]);
    assert!(code == 5 && printed.contains("damaged or could not be read"), "{printed}");
    cluster.until_sql(&primary, "SELECT count(*) FROM orders", "4");
}

#[test]
fn each_repository_of_the_configuration_gets_the_backup() {
    let cluster = with_backups();
    let second = cluster.directory.path().join("lab/archive/second");
    cluster.edit_file(
        "pgbackrest.conf",
        "start-fast",
        &format!("repo2-path={}\nstart-fast", second.display()),
    );
    comes_true("a backup", 90, || cluster.quorate(&["backup", "run", "--type", "full"]).0 == 0);
    for repository in [second.with_file_name("repo"), second] {
        assert!(repository.join("backup/lab/latest").exists(), "{}", repository.display());
    }
}

impl Cluster {
    /// The range that the status shows, once it ends after a new row. Returns the number of rows too.
    fn add_row_and_verify(&mut self, table: &str) -> ([WallTime; 2], u64) {
        self.ok("node-1", &format!("INSERT INTO {table} VALUES (1)"));
        let written = os::wall();
        comes_true("the next second", 10, || os::wall().0 / 1_000 > written.0 / 1_000);
        self.ok("node-1", "SELECT pg_switch_wal()");
        self.until_archived("node-1");
        self.runs(&["backup", "verify"]);
        let mut range = [WallTime(0); 2];
        comes_true("a range with that row", 90, || {
            let status = self.json("status").1;
            let shown = status["backup"]["repository"]["recoverable"].clone();
            range = serde_json::from_value(shown).unwrap_or(range);
            range[1] > written
        });
        (range, self.count("node-1", table))
    }

    fn rows_in_copy(&self, time: WallTime, table: &str) -> u64 {
        let started = self.json(&format!("restore --to-copy --to-time {}", time.rfc3339())).1;
        let how = started["details"].as_str().and_then(|text| text.split_once("run psql "));
        let sql = format!("SELECT count(*) FROM {table}");
        let how = how.unwrap_or_else(|| panic!("{started}")).1;
        let rows = self.postgres("psql", &Vec::from_iter(how.split(' ').chain(["-Atc", &sql])));
        self.runs(&["restore", "--remove-copy"]);
        rows.trim().parse().unwrap()
    }

    /// Both ends of the range restore. The first has `oldest` rows.
    fn restores_what_it_shows(&mut self, table: &str, oldest: u64) -> WallTime {
        let ([from, until], rows) = self.add_row_and_verify(table);
        assert_eq!(self.rows_in_copy(from, "orders"), oldest);
        assert_eq!(self.rows_in_copy(until, table), rows);
        until
    }

    /// A full backup, and the second in which the range may then begin.
    fn back_up_fully(&self) {
        comes_true("a backup", 90, || self.quorate(&["backup", "run", "--type", "full"]).0 == 0);
        let ended = os::wall();
        comes_true("the range begins", 10, || os::wall().0 > ended.0 + 1_100);
    }
}

#[test]
fn both_ends_of_the_shown_range_restore_after_each_kind_of_change() {
    // Several nodes on one host would share the tablespace's directory.
    let options = Options { nodes: 1, synchronous_standbys: 0, backups: true, ..quick() };
    let mut cluster = Cluster::start_in(crate::harness::on_disk, options);
    cluster.ok("node-1", "CREATE TABLE orders (id int)");
    cluster.back_up_fully();

    // The archive of a new repository has no history file.
    cluster.edit_file("pgbackrest.conf", "backups/repo\n", "backups/new\n");
    cluster.back_up_fully();
    cluster.restores_what_it_shows("orders", 0);

    let before = cluster.until("the primary", 10, |view| view.primary.is_some()).epoch;
    cluster.lab().kill("node-1", quorate_lab::What::Postgres).unwrap();
    cluster.until("a new timeline", 90, |view| view.epoch > before && view.primary.is_some());
    cluster.until_sql("node-1", "SELECT pg_is_in_recovery()", "f");
    cluster.restores_what_it_shows("orders", 0);

    // The first backup expires.
    cluster.back_up_fully();
    cluster.back_up_fully();
    cluster.restores_what_it_shows("orders", 2);

    let space = cluster.file("node-1", "space").display().to_string();
    cluster.postgres("/bin/mkdir", &[&space]);
    cluster.ok("node-1", &format!("CREATE TABLESPACE space LOCATION '{space}'"));
    cluster.ok("node-1", "CREATE TABLE late (id int) TABLESPACE space");
    let until = cluster.restores_what_it_shows("late", 2);
    cluster.ok("node-1", "DROP TABLE late");
    cluster.runs(&["restore", "--to-time", &until.rfc3339()]);
    let digest = cluster.until("the plan", 10, |view| view.plan.is_some()).plan.unwrap().digest();
    cluster.runs(&["execute", digest.as_str(), "--confirm", "node-1"]);
    cluster.until_sql("node-1", "SELECT count(*) FROM late", "1");
    let sql = "SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'space'";
    assert!(cluster.ok("node-1", sql)[0].contains("data.tablespaces-"));
}
