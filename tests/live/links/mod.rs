//! Links between two clusters, in one direction and in both.

mod three;

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use quorate_lab::{Options, What, measure};
use quorate_model::route::Login;
use quorate_model::view::ClusterView;
use quorate_wire::outbound::Postgres;

use crate::harness::{Cluster, comes_true, quick};
use crate::slots::programs_that_carry;

const IDS: [&str; 2] = ["lab", "lab-2"];

fn pair() -> Cluster {
    Cluster::start(Options { postgres: Some(programs_that_carry()), ..quick() }.active_active())
}

fn linked_pair() -> Cluster {
    let cluster = pair();
    cluster.runtime.block_on(cluster.lab.as_ref().unwrap().create_link()).unwrap();
    cluster.both_steady();
    cluster
}

/// A client that runs a statement again and again, with `$n` counting up.
#[derive(Default)]
struct Writer {
    stops: AtomicBool,
    acknowledged: AtomicU64,
    failed: AtomicU64,
}

impl Writer {
    fn makes_progress(&self) {
        let before = self.acknowledged.load(SeqCst);
        comes_true("more writes", 90, || self.acknowledged.load(SeqCst) > before + 30);
    }

    /// Returns how many were acknowledged.
    fn stop(self: Arc<Self>) -> u64 {
        self.makes_progress();
        self.stops.store(true, SeqCst);
        comes_true("the writer has stopped", 60, || Arc::strong_count(&self) == 1);
        self.acknowledged.load(SeqCst)
    }
}

impl Cluster {
    fn side(&self, at: usize) -> quorate_lab::Lab {
        quorate_lab::Lab::open(&self.directory.path().join(["lab", "lab/lab-2", "lab/lab-3"][at]))
            .unwrap()
    }

    fn both_steady(&self) -> [ClusterView; 2] {
        IDS.map(|id| self.until_in(id, "a steady cluster", measure::is_steady))
    }

    /// Runs SQL through one cluster's PgBouncer, and returns the output or the error.
    fn pooled(&self, at: usize, sql: &str) -> String {
        let port = self.side(at).pgbouncer_port().unwrap().to_string();
        let done = Command::new("psql")
            .args(["-XqAt", "-h127.0.0.1", "-Upostgres", "-p", &port, "-c", sql])
            .output()
            .unwrap();
        String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).trim().into()
    }

    fn change(&self, at: usize, sql: &str) {
        assert_eq!(self.pooled(at, sql), "", "{sql}");
    }

    fn change_both(&self, sql: &str) {
        (0..2).for_each(|at| self.change(at, sql));
    }

    fn pooler_login(&self, at: usize) -> Login {
        let port = self.side(at).pgbouncer_port().unwrap();
        Login {
            host: "127.0.0.1".into(),
            port,
            user: None,
            database: None,
            password_file: None,
            ca: None,
        }
    }

    fn keep_writing(&self, at: usize, sql: &'static str) -> Arc<Writer> {
        self.write_every(Duration::from_millis(25), at, sql)
    }

    fn write_every(&self, interval: Duration, at: usize, sql: &'static str) -> Arc<Writer> {
        let (writer, login) = (Arc::new(Writer::default()), self.pooler_login(at));
        let own = Arc::clone(&writer);
        self.runtime.spawn(async move {
            let mut pace = tokio::time::interval(interval);
            for n in (0..).take_while(|_| !own.stops.load(SeqCst)) {
                pace.tick().await;
                let done = async {
                    Postgres::connect(&login).await?.rows(&sql.replace("$n", &n.to_string())).await
                }
                .await;
                if done.is_ok() { &own.acknowledged } else { &own.failed }.fetch_add(1, SeqCst);
            }
        });
        writer.makes_progress();
        writer
    }

    /// Runs `quorate link`, and checks its exit code and that it prints `expected`.
    fn link(&self, words: &str, code: i32, expected: &str) {
        let found = self.quorate(&Vec::from_iter(format!("link {words} --cluster lab").split(' ')));
        assert!(
            found.0 == code && (found.1.contains(expected) || found.2.contains(expected)),
            "{words}: {found:?}"
        );
    }

    fn install(&self, ids: &[&str]) {
        for (at, id) in ids.iter().enumerate() {
            let printed = self.pooled(at, &self.runs(&["link", "sql", "notes", "--cluster", id]));
            assert!(!printed.contains("ERROR"), "{printed}");
        }
    }

    fn until_link(&self, expected: &str) {
        self.until_in("lab", expected, |view| {
            view.warnings.iter().any(|warning| warning.contains(expected))
        });
    }

    fn lose_both_primaries(&self) {
        let primaries = self.both_steady().map(|view| view.primary.unwrap());
        (0..2).for_each(|at| _ = self.side(at).kill(primaries[at].as_str(), What::Host).unwrap());
        self.until_link("is unknown");
        for (at, former) in primaries.iter().enumerate() {
            self.until_in(IDS[at], "a new primary", |view| {
                view.primary.as_ref().is_some_and(|new| new != former)
            });
            self.side(at).heal(former.as_str()).unwrap();
        }
        self.both_steady();
    }

    fn has_identical_tables(&self) {
        self.link("verify notes --output table", 0, "identical");
        let [own, peer] = [0, 1]
            .map(|at| self.pooled(at, "SELECT md5(array_agg(n ORDER BY id)::text) FROM notes n"));
        assert!(own == peer && own.len() == 32, "{own} {peer}");
    }
}

#[test]
fn two_regions_take_conflicting_writes_while_each_loses_its_primary() {
    let cluster = linked_pair();
    let large = "(SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 900))";
    cluster.change(0, &format!("INSERT INTO notes (id, body) VALUES (0, {large})"));
    cluster.has_identical_tables();
    // The later update wins as a whole, with the large value that it did not touch.
    cluster.side(0).cut_region("region-1", Some("region-2")).unwrap();
    cluster.change(0, "UPDATE notes SET body = 'short'");
    cluster.change(1, "UPDATE notes SET deleted = true");
    let sql = "INSERT INTO notes (id, body) VALUES (-1 - $n % 5, '$n'), (DEFAULT, 'own') \
        ON CONFLICT (id) DO UPDATE SET body = excluded.body";
    let writers = [0, 1].map(|at| cluster.keep_writing(at, sql));
    cluster.until_link("is stopped");
    cluster.side(0).heal_region("region-1").unwrap();
    cluster.lose_both_primaries();
    let acknowledged: u64 = writers.map(Writer::stop).iter().sum();
    cluster.has_identical_tables();
    assert!(
        cluster.pooled(1, "SELECT count(*) FROM notes WHERE id > 0").parse::<u64>().unwrap()
            >= acknowledged
    );
    assert!(cluster.json("link status --cluster lab").1[0]["conflicts"].as_u64() > Some(0));

    // A repaired publication has a gap, which a reseed closes.
    cluster.change(0, "ALTER PUBLICATION quorate_notes_from_lab DROP TABLE notes");
    cluster.change(0, "UPDATE notes SET body = 'unsent' WHERE id = -1");
    cluster.link("create notes", 6, "may differ");
    cluster.link("remove notes --confirm notes", 0, "removed");
    cluster.link("create notes", 6, "may differ");
    cluster.has_identical_tables();
    cluster.both_steady();

    assert!(cluster.pooled(0, "DELETE FROM notes").contains("cannot be deleted"));
    assert!(cluster.pooled(0, "UPDATE notes SET id = -9 WHERE id = 0").contains("cannot change"));
    cluster.change(
        1,
        "ALTER TABLE notes DISABLE TRIGGER zz_quorate_stamp; \
         UPDATE notes SET body = '', updated_at = 'epoch' WHERE id = -2",
    );
    cluster.until_link("public.notes in lab-2 lacks its triggers");
    cluster.link("verify notes --output table", 5, "1 different\n  (-2)  differs");
    cluster.change(0, "ALTER TABLE notes ADD n int GENERATED ALWAYS AS IDENTITY (INCREMENT 50)");
    cluster.link("sql notes", 3, "cannot be interleaved");
    cluster.change(0, "ALTER TABLE notes ALTER n SET INCREMENT 1");
    cluster.link("sql notes", 3, "GENERATED BY DEFAULT for n");
    cluster.change(0, "CREATE UNIQUE INDEX ON notes (id, deleted)");
    cluster.link("sql notes", 3, "public.notes in lab needs exactly one unique key");
}

#[test]
fn a_link_is_checked_doubles_nothing_stops_at_its_limit_and_is_reseeded() {
    let cluster = pair();
    for (at, direction) in ["publish\n    max_retained_mb: 200", "subscribe"].iter().enumerate() {
        comes_true("PgBouncer leads to a primary", 90, || cluster.pooled(at, "SELECT 1") == "1");
        cluster.change(at, "CREATE TABLE notes (id int)");
        crate::harness::edit(
            &cluster.side(at).dir().join("cluster.yaml"),
            "both\n    conflicts: last_write_wins",
            direction,
        );
    }
    IDS.iter().for_each(|id| {
        drop(cluster.runs(&["reload", "--cluster", id, "--reason", "one direction"]))
    });
    IDS.iter()
        .for_each(|id| drop(cluster.until_in(id, "one direction", |view| view.links.len() == 1)));
    cluster.link("create notes", 3, "public.notes in lab has no replica identity");
    // Without a unique key, a change that is applied twice shows as a second row.
    (0..2).for_each(|at| cluster.change(at, "ALTER TABLE notes REPLICA IDENTITY FULL"));
    cluster.change(
        0,
        "ALTER TABLE notes ADD body text; INSERT INTO notes SELECT generate_series(-9, -1)",
    );
    cluster.link(
        "create notes",
        3,
        "column body of public.notes is text in lab, and missing in lab-2",
    );
    cluster.change(1, "ALTER TABLE notes ADD body text CHECK (body <> 'bad')");
    cluster.link("create notes", 0, "streaming");
    let writer = cluster.keep_writing(0, "INSERT INTO notes VALUES ($n)");
    cluster.lose_both_primaries();
    writer.stop();
    cluster.has_identical_tables();

    // A frozen primary keeps its connection, and with it the slot.
    let frozen = cluster.both_steady()[1].primary.clone().unwrap();
    cluster.side(1).freeze(frozen.as_str(), What::Host, true).unwrap();
    cluster.until_link("is unknown");
    cluster.until_in("lab", "the link streams", measure::is_steady);
    cluster.side(1).heal(frozen.as_str()).unwrap();

    cluster.change(0, "INSERT INTO notes VALUES (-10, 'bad')");
    cluster.until_link("violates check constraint");
    (0..14).for_each(|_| {
        _ = cluster.pooled(0, "SELECT pg_logical_emit_message(true, '', ''), pg_switch_wal()")
    });
    cluster.until_link("drops a stopped slot at 200 MiB");
    cluster.until_link("is broken");
    let view = cluster.until_in("lab", "the alert", |view| {
        view.records.iter().any(|r| r.record.data["alert"] == "link_unhealthy")
    });
    assert!(
        view.runbooks
            .available
            .iter()
            .any(|runbook| runbook.id == "link-stopped" && runbook.suggested)
    );
    cluster.link("create notes", 3, "a new one would hide");
    cluster.link("remove notes --confirm notes", 0, "may lack");
    cluster.link("verify notes --no-drain --output table", 5, "is missing in lab-2");
    cluster.link("create notes", 3, "public.notes in lab-2 has rows");
    cluster.change(1, "TRUNCATE notes; ALTER TABLE notes DROP CONSTRAINT notes_body_check");
    cluster.link("create notes", 0, "streaming");
    cluster.has_identical_tables();

    // The planner runs a function in an index's predicate.
    cluster.change(
        1,
        "CREATE ROLE ann; ALTER TABLE notes OWNER TO ann;
        CREATE FUNCTION trap() RETURNS bool IMMUTABLE LANGUAGE plpgsql
            AS $$ BEGIN ASSERT current_user = 'ann'; RETURN true; END $$;
        CREATE INDEX ON notes (id) WHERE trap()",
    );
    cluster.link("verify notes --output table", 0, "identical");
}

#[test]
fn an_evacuation_diverts_clients_only_once_the_link_has_drained() {
    let cluster = linked_pair();
    cluster.change(0, "INSERT INTO notes (id, body) VALUES (0, '0')");
    // An increment is lost if the other region lacks the one before it.
    let writer = cluster.keep_writing(0, "UPDATE notes SET body = body::int + 1");
    let written_in =
        |id: &str| comes_true(id, 30, || cluster.pooled(0, "SELECT updated_in FROM notes") == id);
    let primaries = cluster.both_steady().map(|view| view.primary.unwrap());
    let divert = format!("divert --output table --confirm {}", primaries[0]);

    let lock = cluster.runtime.block_on(Postgres::connect(&cluster.pooler_login(1))).unwrap();
    cluster.runtime.block_on(lock.rows("BEGIN; LOCK notes")).unwrap();
    cluster.link(&divert, 5, "the clients were not moved");
    writer.makes_progress();
    cluster.until_link("link notes from lab is");
    cluster.link(&divert, 3, "link notes from lab is");
    drop(lock);

    cluster.both_steady();
    cluster.runs(&["evacuate", "--leave", "region-1", "--confirm", "region-1"]);
    written_in("lab-2");
    cluster.both_steady();
    cluster.link(&format!("{divert} --back"), 0, "clients write to lab\n");
    written_in("lab");
    assert_eq!(writer.failed.load(SeqCst), 0);
    assert_eq!(writer.stop().to_string(), cluster.pooled(0, "SELECT body FROM notes"));

    // A diversion outlasts the agents, and follows the peer's failover.
    cluster.both_steady();
    cluster.link(&divert, 0, "clients write to lab-2");
    let writer = cluster.keep_writing(0, "UPDATE notes SET body = '$n'");
    crate::harness::NODES
        .iter()
        .for_each(|node| _ = cluster.side(0).kill(node, What::Agent).unwrap());
    crate::harness::NODES.iter().for_each(|node| cluster.side(0).heal(node).unwrap());
    cluster.side(1).kill(primaries[1].as_str(), What::Postgres).unwrap();
    writer.makes_progress();
    let primary = cluster.both_steady()[0].primary.clone().unwrap();
    written_in("lab-2");

    cluster.side(0).kill_region("region-2").unwrap();
    cluster.until_link("what it had not sent is unknown");
    comes_true("the outage is shown", 30, || {
        cluster.json("status --cluster lab").1["writes"] == "no"
    });
    cluster.link(
        &format!("divert --output table --confirm {primary} --back --no-drain"),
        0,
        "? loss",
    );
    writer.stop();
    written_in("lab");
}

#[test]
fn an_ordinary_schema_and_its_upkeep_are_carried_or_named() {
    let mut cluster = linked_pair();
    cluster.change_both(
        "CREATE ROLE link LOGIN REPLICATION; CREATE SEQUENCE invoices INCREMENT 50;
        CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY, year int, PRIMARY KEY (id, year),
            updated_at timestamptz NOT NULL, updated_in text NOT NULL) PARTITION BY LIST (year);
        CREATE TABLE orders_1 PARTITION OF orders FOR VALUES IN (1);
        ALTER TABLE orders_1 ENABLE ROW LEVEL SECURITY; GRANT SELECT ON notes, orders_1 TO link",
    );
    cluster.change(0, "INSERT INTO orders VALUES (DEFAULT, 1, 'epoch', '')");
    for (at, id) in IDS.iter().enumerate() {
        let file = cluster.side(at).dir().join("cluster.yaml");
        crate::harness::edit(&file, "[notes]", "[notes, orders_1]\n    user: link");
        cluster.runs(&["reload", "--cluster", id, "--reason", "orders"]);
    }
    cluster.link("create notes", 3, "sequence public.orders_id_seq in lab is not interleaved");
    cluster.install(&IDS);
    cluster.link("create notes", 3, "row-level security would hide rows of public.orders_1");
    cluster.change_both("ALTER ROLE link BYPASSRLS");
    cluster.link("create notes", 0, "the same numbers from public.invoices");
    cluster.change_both("INSERT INTO orders (year) VALUES (1)");
    cluster.link("verify notes --output table", 0, "orders_1: 3 rows, identical");

    // Next year's partition, at first only where the clients write.
    let primary = cluster.both_steady()[0].primary.clone().unwrap();
    let divert = format!("divert --output table --confirm {primary}");
    cluster.link(&divert, 0, "none (proved)");
    cluster.both_steady();
    let partition = "CREATE TABLE orders_2 PARTITION OF orders FOR VALUES IN (2)";
    cluster.change(1, partition);
    cluster.until_link("lacks the partition public.orders_2");
    cluster.link("create notes", 0, "leaves out public.orders_2");
    cluster.both_steady();
    cluster.link(&format!("{divert} --back"), 5, "the link leaves out public.orders_2");
    cluster.sql(primary.as_str(), &[partition]).unwrap();
    cluster.until_link("lacks the partition public.orders_2");
    cluster.link("create notes", 0, "leaves out public.orders_2");
    cluster.both_steady();
    cluster.link(&format!("{divert} --back"), 0, "? loss");

    // Bulk loads and backfills, as applications do them.
    cluster.change(0, "INSERT INTO notes (id, body) VALUES (0, '')");
    for (body, before, after) in [
        ("a", "SET LOCAL session_replication_role = replica", ""),
        ("b", "ALTER TABLE notes DISABLE TRIGGER USER", "ALTER TABLE notes ENABLE TRIGGER ALL"),
        ("c", "", ""),
    ] {
        cluster.change(
            0,
            &format!("BEGIN; {before}; UPDATE notes SET body = '{body}'; {after}; COMMIT"),
        );
        comes_true(body, 30, || {
            (0..2).all(|at| cluster.pooled(at, "SELECT body FROM notes") == body)
        });
    }
    cluster.install(&IDS);
    cluster.until_link("the tables may differ");
    cluster.has_identical_tables();
    cluster.both_steady();

    // A migration that computes other values in each cluster.
    cluster.change_both("ALTER TABLE orders ADD token uuid DEFAULT gen_random_uuid()");
    for id in IDS {
        cluster.until_link(&format!("from {id} is degraded: the tables may differ"));
    }
    cluster.change_both("ALTER TABLE orders DROP token");
    cluster.has_identical_tables();
    cluster.both_steady();

    // A purge that the peer does not get.
    cluster.change(
        1,
        "BEGIN; ALTER PUBLICATION quorate_notes_from_lab_2 DROP TABLE notes; \
        SET LOCAL session_replication_role = replica; DELETE FROM notes; \
        ALTER PUBLICATION quorate_notes_from_lab_2 ADD TABLE notes; COMMIT",
    );
    cluster.link("verify notes --no-drain --output table", 5, "is missing in lab-2");
    cluster.until_link("the tables may differ");
}

#[test]
fn the_first_creation_wins_and_a_slow_subscriber_is_named() {
    let cluster = linked_pair();
    cluster.change_both(
        "ALTER TABLE notes ADD created_at timestamptz NOT NULL, ADD created_in text NOT NULL",
    );
    for (at, id) in IDS.iter().enumerate() {
        crate::harness::edit(
            &cluster.side(at).dir().join("cluster.yaml"),
            "last_write",
            "first_write",
        );
        cluster.runs(&["reload", "--cluster", id, "--reason", "names"]);
    }
    cluster.until_link("lacks its triggers");
    cluster.install(&IDS);
    cluster.side(0).cut_region("region-1", Some("region-2")).unwrap();
    cluster.change(1, "INSERT INTO notes (id) VALUES (0); UPDATE notes SET body = 'first', created_at = 'infinity'");
    cluster.change(0, "INSERT INTO notes (id) VALUES (0); UPDATE notes SET body = 'second'");
    cluster.side(0).heal_region("region-1").unwrap();
    cluster.has_identical_tables();
    cluster.change(0, "UPDATE notes SET body = body || ', changed'");
    cluster.has_identical_tables();
    assert_eq!(cluster.pooled(1, "SELECT body, created_in FROM notes"), "first, changed|lab-2");

    cluster.change(
        1,
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.15); RETURN NULL; END';
        CREATE TRIGGER slow AFTER INSERT ON notes FOR EACH ROW EXECUTE FUNCTION slow();
        ALTER TABLE notes ENABLE REPLICA TRIGGER slow",
    );
    let writer = cluster.keep_writing(0, "INSERT INTO notes (body) VALUES ('$n')");
    cluster.until_in("lab", "the finding", |view| {
        view.findings.iter().any(|one| one.code == "link_too_slow")
    });
    cluster.link("status --output table", 6, "reaches the WAL limit in about");
    writer.stop();
    cluster.change(1, "DROP TRIGGER slow ON notes");
    cluster.both_steady();
}

#[test]
fn a_job_finds_a_row_that_differs_and_the_plane_a_client_that_only_the_peer_admits() {
    let cluster = linked_pair();
    let primary = cluster.both_steady()[1].primary.clone().unwrap();
    let jobs = "jobs: [{name: compare, cron: 0 0 29 2 *, run: link_verify}]";
    cluster.edit_file("plane/clusters/lab/schedules.yaml", "", jobs);
    cluster.runs(&["reload", "--cluster", "lab", "--reason", "a job"]);
    let compare = ["schedule", "run", "compare", "--cluster", "lab"];
    cluster.change(0, "INSERT INTO notes (id, body) VALUES (987654321, 'a')");
    assert!(cluster.runs(&compare).contains("no difference"));
    // A link does not pass on what has an origin.
    cluster.pooled(1, "SELECT pg_replication_origin_create('local')");
    cluster.pooled(
        1,
        "SELECT pg_replication_origin_session_setup('local'); UPDATE notes SET body = 'b'; COMMIT; \
         SELECT pg_replication_origin_session_reset()",
    );
    let (code, out, error) = cluster.quorate(&compare);
    assert!(code != 0 && format!("{out}{error}").contains("1 different"), "{out}{error}");
    assert!(!cluster.runs(&["audit", "--cluster", "lab"]).contains("987654321"));

    let differs = |what: &str| {
        cluster.until_in("lab", what, |view| format!("{:?}", view.findings).contains(what))
    };
    let file = format!("lab-2/{primary}/data/pg_hba.conf");
    let rules = "host all app 192.0.2.0/24 md5\nhost other report 192.0.2.0/24 md5\n";
    cluster.edit_file(&file, "", rules);
    cluster.pooled(1, "SELECT pg_reload_conf()");
    assert!(!format!("{:?}", differs("host all app").findings).contains("other report"));
    cluster.edit_file(&file, rules, "");
    cluster.pooled(1, "SELECT pg_reload_conf()");
    cluster.until_in("lab", "its end", |view| {
        view.findings.iter().all(|one| one.code != "peer_differs")
    });
}

#[test]
fn replication_a_link_and_a_probe_log_in_with_a_password_from_a_command() {
    let cluster = linked_pair();
    let secret = r"{command: [printf, '%s', 'a:b\c']}";
    let section = format!(
        "passwords: {{replication_from: {secret}, links: {{notes: {{password_from: {secret}}}}}}}\n"
    );
    let primary = cluster.both_steady()[0].primary.clone().unwrap();
    for (at, home) in [(0, "."), (1, "lab-2")] {
        for node in crate::harness::NODES {
            cluster.edit_file(&format!("{home}/{node}/agent.yaml"), "", &section);
            let mut lab = cluster.side(at);
            let ended = lab.kill(node, What::Agent).unwrap();
            comes_true("the agent has ended", 10, || {
                !ended.iter().any(|pid| quorate_os::runs(*pid))
            });
            lab.start_agent(node).unwrap();
        }
    }
    cluster.both_steady();
    let port = cluster.side(0).postgres_ports()[primary.as_str()];
    let login = Login { port, ..cluster.pooler_login(0) };
    let session = cluster.runtime.block_on(Postgres::connect(&login)).unwrap();
    let run = |sql: &str| cluster.runtime.block_on(session.rows(sql)).unwrap().len();
    run(r"ALTER ROLE postgres PASSWORD 'a:b\c'");
    cluster.invariants.as_ref().unwrap().client_is_silent();
    let rule = "host all,replication all all scram-sha-256\n";
    cluster.edit_file(&format!("{primary}/data/pg_hba.conf"), "", rule);
    run("SELECT pg_reload_conf()");
    comes_true("a password is needed", 10, || {
        cluster.runtime.block_on(Postgres::connect(&login)).is_err()
    });
    run("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_replication");
    let streaming = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'";
    comes_true("both standbys and the peer are back", 60, || run(streaming) == 3);

    let sql = format!(
        "{{client: {{address: '127.0.0.1:{port}'}}, query: SELECT 1, password_from: {secret}}}"
    );
    cluster.edit_file(
        "plane/clusters/lab/probes.yaml",
        "",
        &format!("probes: [{{name: p, sql: {sql}}}]"),
    );
    cluster.runs(&["reload", "--cluster", "lab", "--reason", "a probe"]);
    let healthy = quorate_model::probe::ProbeState::Healthy;
    cluster.until_in("lab", "the probe", |view| {
        view.probes.iter().any(|probe| probe.state == healthy)
    });
    cluster.edit_file(&format!("{primary}/data/pg_hba.conf"), rule, "");
    run("SELECT pg_reload_conf()");
}
