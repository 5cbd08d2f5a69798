//! `pg_recvlogical` across role changes, with the default configuration.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use quorate_lab::{Options, What};
use quorate_model::wording::{PartName, joined};

use crate::harness::{Cluster, Killed, comes_true, quick};
use crate::slots::programs_that_carry;

fn with_logical_wal(options: Options) -> Cluster {
    let cluster = Cluster::start(options);
    // The later clone may not have joined the synchronous set yet.
    comes_true("the restart is accepted", 90, || {
        let (code, output, error) = cluster.quorate(&[
            "settings",
            "set",
            "wal_level=logical",
            "max_prepared_transactions=2",
            "--confirm",
            &cluster.primary(),
        ]);
        assert!(code == 0 || error.contains("commits would wait"), "{output}{error}");
        code == 0
    });
    cluster
}

/// A cluster with the slot `feed`, and its consumer, which reconnects to whichever node is primary.
fn start(options: Options) -> (Cluster, Killed) {
    let mut cluster = with_logical_wal(options);
    let primary = cluster.others().0;
    let is_new = cluster.ok(&primary, "SHOW server_version")[0].as_str() >= "17";
    let failover = if is_new { ", failover => true" } else { "" };
    cluster.ok(
        &primary,
        &format!(
            "SELECT pg_create_logical_replication_slot('feed', 'test_decoding'{failover})::text"
        ),
    );
    let ports = joined(cluster.lab().postgres_ports().values(), ",");
    let servers = format!(
        "host={} port={ports} user=postgres dbname=postgres target_session_attrs=read-write",
        ["127.0.0.1"; 3].join(",")
    );
    let mut consumer = Command::new(cluster.program("pg_recvlogical"));
    consumer
        .args(["--start", "-Sfeed", "-s1", "-F1", "-ffeed", "-d", &servers])
        .current_dir(cluster.lab().dir());
    (cluster, Killed(consumer.stderr(Stdio::null()).spawn().unwrap()))
}

impl Cluster {
    /// Waits until both standbys have a usable copy, and returns the primary.
    fn until_copied(&self) -> String {
        self.until("two copies", 180, |view| {
            let standbys =
                view.nodes.iter().filter(|node| Some(&node.node) != view.primary.as_ref());
            let serving =
                standbys.filter_map(|node| node.report.as_ref()?.resource.serving.as_ref());
            serving.flat_map(|own| &own.slots).filter(|slot| slot.carried).count() == 2
        });
        self.others().0
    }

    /// What the outcome says about the slots, once `former` is replaced.
    fn slots_after(&self, former: &str) -> String {
        let view = self.until("the outcome", 90, |view| {
            view.run
                .iter()
                .any(|run| run.outcome.is_some() && run.body.demoted() == Some(&former.into()))
        });
        view.run.unwrap().verification.into_iter().find(|part| part.0 == PartName::Slots).unwrap().2
    }

    fn consumer_has_every_row(&self) {
        let rows = self.count(&self.writer(30), "load");
        assert!(rows > 0);
        comes_true("the consumer has every row", 60, || {
            let text = std::fs::read_to_string(self.directory.path().join("lab/feed")).unwrap();
            BTreeSet::from_iter(text.lines().filter(|line| line.contains("load: INSERT"))).len()
                as u64
                == rows
        });
    }
}

#[test]
fn a_consumer_misses_nothing_across_a_switchover() {
    let (mut cluster, consumer) = start(quick());
    let (load, first) = (cluster.load(), cluster.until_copied());
    cluster.runs(&["switchover", "--confirm", &first]);
    assert_eq!(cluster.slots_after(&first), "kept: feed");
    // The former primary's slot becomes a copy.
    let second = cluster.until_copied();
    cluster.runs(&["switchover", "--to", &first, "--confirm", &second]);
    crate::harness::nothing_lost(&load.end(&cluster));
    cluster.consumer_has_every_row();

    // Until it has become a copy, a former primary's slot is kept, because it may have the only changes.
    cluster.until_copied();
    drop(consumer);
    comes_true("the slot is dropped", 30, || {
        cluster.ask(&first, "SELECT pg_drop_replication_slot('feed')::text").is_ok()
    });
    cluster.until_sql(
        &second,
        "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'feed'",
        "0",
    );
}

#[test]
fn a_new_copy_decodes_a_transaction_that_was_open_when_it_was_made() {
    const CHANGES: &str = "SELECT data FROM pg_logical_slot_get_changes('feed', NULL, NULL)";
    let mut cluster = with_logical_wal(quick());
    let (primary, [target, _]) = cluster.others();
    let is_new = cluster.ok(&primary, "SHOW server_version")[0].as_str() >= "17";
    let failover = if is_new { ", failover => true" } else { "" };
    cluster.lab().kill(&target, What::Host).unwrap();
    // The transactions overlap, so the slot restarts at a record from which no snapshot can be built at once.
    let statements = [
        "CREATE TABLE orders (n int)",
        &format!(
            "SELECT pg_create_logical_replication_slot('feed', 'test_decoding'{failover})::text"
        ),
        "BEGIN; INSERT INTO orders VALUES (1); PREPARE TRANSACTION 'first'",
        "CHECKPOINT",
        CHANGES,
        "BEGIN; INSERT INTO orders VALUES (2); PREPARE TRANSACTION 'second'",
        "COMMIT PREPARED 'first'",
        "CHECKPOINT",
        CHANGES,
        "CHECKPOINT",
        CHANGES,
    ];
    cluster.sql(&primary, &statements).unwrap();
    cluster.lab().heal(&target).unwrap();
    cluster.until_copied();
    cluster.sql(&primary, &["COMMIT PREPARED 'second'"]).unwrap();
    cluster.runs(&["switchover", "--to", &target, "--confirm", &primary]);
    let changes = cluster.ok(&target, CHANGES);
    assert!(changes.iter().any(|line| line.ends_with("n[integer]:2")), "{changes:?}");
}

#[test]
fn a_failover_slot_survives_a_failover_and_another_is_named() {
    let (mut cluster, _consumer) =
        start(Options { postgres: Some(programs_that_carry()), ..quick() });
    let (load, first) = (cluster.load(), cluster.until_copied());
    cluster.ok(&first, "SELECT pg_create_logical_replication_slot('plain', 'test_decoding')::text");
    cluster.until("the warning", 30, |view| view.why.contains("without the failover option"));
    let (code, _, error) = cluster.quorate(&["switchover", "--confirm", &first]);
    assert!(code == 3 && error.contains("slot plain"), "{error}");
    cluster.lab().kill(&first, What::Host).unwrap();
    assert_eq!(cluster.slots_after(&first), "lost: plain, kept: feed");
    crate::harness::nothing_lost(&load.end(&cluster));
    cluster.consumer_has_every_row();

    let has_finding = || cluster.runs(&["status"]).contains("slot_left_behind");
    assert!(has_finding());
    cluster.runs(&["reset-limits", "--reason", "its consumer has started over"]);
    comes_true("the finding ends", 30, || !has_finding());
}

#[test]
fn the_only_standby_is_not_restarted_for_a_copy_and_the_switchover_is_refused() {
    let options = Options { layout: Some("1+1+w".parse().unwrap()), ..quick() };
    let mut cluster = Cluster::start(options);
    let (primary, standby) = ("node-1", "node-2");
    for node in [primary, standby] {
        cluster.append(node, "data/postgresql.conf", "wal_level = logical");
        cluster.lab().kill(node, What::Host).unwrap();
    }
    [primary, standby].iter().for_each(|node| cluster.lab().heal(node).unwrap());
    cluster.until_sql(primary, "SHOW wal_level", "logical");
    cluster.steady_at(primary);
    let server = cluster.server(standby);
    cluster.ok(primary, "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')::text");
    cluster.until("the finding", 60, |view| view.why.contains("commits would wait"));
    let (code, _, error) = cluster.quorate(&["switchover", "--confirm", primary]);
    assert!(code == 3 && error.contains("--accept-loss logical-slots"), "{error}");
    assert_eq!(cluster.server(standby), server);
    cluster.runs(&["switchover", "--confirm", primary, "--accept-loss", "logical-slots"]);
    assert_eq!(cluster.slots_after(primary), "lost: feed");
}
