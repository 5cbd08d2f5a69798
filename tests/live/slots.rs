//! Replication slots: every node retains the WAL that a standby still needs, and logical slots
//! survive a role change where PostgreSQL can synchronise them.

use std::path::PathBuf;

use quorate_lab::What;
use quorate_pgdata::programs::Programs;

use crate::harness::{Cluster, NODES, SmallDisk, comes_true, quick};

/// SQL that tells whether the slot for `node` retains more than `mib` MiB.
fn holds(node: &str, mib: u32) -> String {
    format!(
        "SELECT (pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE \
         pg_current_wal_lsn() END, restart_lsn) > {mib} * 1024 * 1024)::text \
         FROM pg_replication_slots WHERE slot_name = 'quorate_{}'",
        node.replace('-', "_")
    )
}

#[test]
fn log_is_kept_for_a_standby_that_is_away_and_let_go_when_it_is_back() {
    let mut cluster = Cluster::start(quick());
    let (primary, [away, other]) = cluster.others();
    cluster.sql(&primary, &["CREATE TABLE k (n int)"]).unwrap();
    // The server keeps WAL for crash recovery regardless of slots. A standby keeps it from the last
    // checkpoint that it had replayed when its restart point was requested.
    let let_go = |cluster: &Cluster, node: &str| {
        cluster.client_sees("the slot to advance", 60, || {
            cluster.ok(&primary, "CHECKPOINT");
            cluster.ok(node, "CHECKPOINT");
            cluster.ok(node, &holds(&away, 48)) == ["false"]
        });
    };
    for node in [&primary, &other] {
        let_go(&cluster, node);
    }
    cluster.lab().kill(&away, What::Host).unwrap();
    for n in 0..5 {
        let insert = format!("INSERT INTO k VALUES ({n})");
        cluster.sql(&primary, &[&insert, "SELECT pg_switch_wal()"]).unwrap();
    }
    for node in [&primary, &other] {
        cluster.ok(node, "CHECKPOINT");
        // A slot that belongs to no node is dropped at the next poll; the offline node's stays.
        let made = "SELECT pg_create_physical_replication_slot('quorate_gone', true)";
        cluster.sql(node, &[made]).unwrap();
        let gone = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'quorate_gone'";
        cluster.until_sql(node, gone, "0");
        assert_eq!(cluster.ok(node, &holds(&away, 48)), ["true"], "{node}");
    }
    cluster.lab().heal(&away).unwrap();
    cluster.steady();
    for node in [&primary, &other] {
        let_go(&cluster, node);
    }
}

#[test]
fn the_owners_physical_slot_is_on_every_new_primary_until_it_is_dropped() {
    let mut cluster = Cluster::start(quick());
    let (primary, [rebuilt, _]) = cluster.others();
    let count = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'barman' AND restart_lsn IS NOT NULL";
    cluster.ok(&primary, "SELECT pg_create_physical_replication_slot('barman', true)");
    NODES.iter().for_each(|node| cluster.until_sql(node, count, "1"));
    let list = cluster.file(&primary, "state/physical-slots.json");
    cluster.client_sees("the primary's list", 5, || list.exists());
    cluster.ends(&rebuilt);
    std::fs::remove_dir_all(cluster.file(&rebuilt, "data")).unwrap();
    cluster.lab().heal(&rebuilt).unwrap();
    cluster.steady();
    cluster.until_sql(&rebuilt, count, "1");

    cluster.switch_over(&["--to", &rebuilt]);
    let wal = tempfile::tempdir().unwrap();
    let end = cluster.ok(&rebuilt, "SELECT pg_switch_wal()").remove(0);
    cluster.ok(&rebuilt, "CREATE TABLE later ()");
    let mut consumer = std::process::Command::new(cluster.program("pg_receivewal"));
    consumer.args([
        "-h",
        "127.0.0.1",
        "-U",
        "postgres",
        "--no-loop",
        "--slot",
        "barman",
        "--endpos",
        &end,
    ]);
    consumer.args(["-p", &cluster.port(&rebuilt).to_string(), "-D"]).arg(wal.path());
    assert!(consumer.status().unwrap().success());

    cluster.steady();
    cluster.until_sql(
        &rebuilt,
        "SELECT active::text FROM pg_replication_slots WHERE slot_name = 'barman'",
        "false",
    );
    for node in NODES.into_iter().filter(|node| *node != rebuilt) {
        let list = cluster.file(node, "state/physical-slots.json");
        cluster.client_sees("a copy of the new primary's slot", 30, || {
            std::fs::read_to_string(&list).is_ok_and(|text| text.contains(&rebuilt))
        });
    }
    cluster.ok(&rebuilt, "SELECT pg_drop_replication_slot('barman')");
    NODES.iter().for_each(|node| cluster.until_sql(node, count, "0"));
}

/// If `pg_wal` has its own disk, retention must be limited by that disk's free space. Otherwise an
/// offline standby fills it and the primary crashes.
#[test]
fn retained_wal_does_not_fill_its_own_disk() {
    let mut cluster = Cluster::start(quick());
    let (before, [small, away]) = cluster.others();
    cluster.ends(&small);
    let data = cluster.dir(&small).join("data");
    let _disk = SmallDisk::under(&data.join("pg_wal"), "1400m");
    cluster.append(&small, "data/postgresql.conf", "min_wal_size = 32MB\nmax_wal_size = 64MB\n");
    cluster.lab().heal(&small).unwrap();
    cluster.steady();
    cluster.runs(&["switchover", "--to", &small, "--confirm", &before]);
    cluster.steady_at(&small);
    cluster.lab().kill(&away, What::Host).unwrap();
    let write = |cluster: &Cluster, segments: u32| {
        for n in 0..segments {
            cluster.ok(&small, "SELECT pg_logical_emit_message(true, 'test', 'x')::text");
            cluster.ok(&small, "SELECT pg_switch_wal()::text");
            if n % 8 == 0 {
                cluster.ok(&small, "CHECKPOINT");
            }
        }
    };
    write(&cluster, 72);
    // The slot is advanced to the last checkpoint, which is within the WAL kept anyway.
    cluster.until_sql(&small, &holds(&away, 1024), "false");
    let server = cluster.server(&small);
    write(&cluster, 24);
    assert!(server.still_runs(), "the WAL disk filled up");
    cluster.lab().heal(&away).unwrap();
    cluster.steady();
}

/// Programs that can synchronise slots (PostgreSQL 17 or later), fetched if the tests run on an
/// older version.
pub(crate) fn programs_that_carry() -> PathBuf {
    let own = crate::harness::programs().unwrap();
    if Programs::find(Some(&own)).unwrap().major >= 17 {
        return own;
    }
    crate::harness::fetch_postgres(17)
}

#[test]
fn a_logical_slot_goes_along_with_the_role() {
    let postgres = Some(programs_that_carry());
    let mut cluster = Cluster::start(quorate_lab::Options { postgres, ..quick() });
    let owners = "\nwal_level = logical\nsync_replication_slots = on\nhot_standby_feedback = on\n";
    let (before, [standby, other]) = cluster.others();
    for node in NODES {
        cluster.append(node, "data/postgresql.conf", owners);
    }
    for node in [&standby, &other] {
        // Refused until the previous standby acknowledges commits again.
        let restart = ["node", "restart", node, "--reason", "logical"];
        comes_true("the server is restarted", 60, || cluster.quorate(&restart).0 == 0);
    }
    cluster.runs(&["switchover", "--to", &standby, "--confirm", &before]);
    cluster.steady_at(&standby);
    cluster.runs(&["node", "restart", &before, "--reason", "logical"]);
    cluster.steady();
    let make =
        "SELECT pg_create_logical_replication_slot('feed', 'test_decoding', false, false, true)";
    cluster.ask(&standby, make).unwrap();
    let carried = |cluster: &Cluster, primary: &str, node: &str| {
        comes_true("the slot is synchronised", 90, || {
            // Advance the slot, as its consumer would.
            let on = "SELECT pg_replication_slot_advance('feed', pg_current_wal_lsn())";
            let there = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'feed' \
                         AND synced AND NOT temporary";
            cluster.ask(primary, on).is_ok()
                && cluster.ask(node, there).is_ok_and(|output| output == ["1"])
        });
    };
    carried(&cluster, &standby, &before);
    carried(&cluster, &standby, &other);
    // The PostgreSQL manual asks for this setting on some nodes only. The agent would revert it.
    cluster.lab().kill(&other, quorate_lab::What::Agent).unwrap();
    cluster.ok(&other, "ALTER SYSTEM SET sync_replication_slots = off");
    cluster.ok(&other, "SELECT pg_reload_conf()");
    comes_true("doctor to warn", 30, || {
        let (output, _) = cluster.on_host(&other, "doctor", &[]);
        output.contains("logical slots will not survive a failover")
    });
    // It also suggests waiting for the user's own slots, which no managed standby uses.
    cluster.ok(&other, "SELECT pg_create_physical_replication_slot('owners')::text");
    cluster.ok(&other, "ALTER SYSTEM SET synchronized_standby_slots = 'owners'");
    cluster.ok(&other, "SELECT pg_reload_conf()");
    comes_true("doctor to report an error", 30, || {
        let (output, code) = cluster.on_host(&other, "doctor", &[]);
        output.contains("would wait for owners forever") && code != Some(0)
    });
    cluster.ok(&other, "ALTER SYSTEM RESET synchronized_standby_slots");
    cluster.ok(&other, "SELECT pg_drop_replication_slot('owners')::text");
    cluster.ok(&other, "ALTER SYSTEM RESET sync_replication_slots");
    cluster.ok(&other, "SELECT pg_reload_conf()");
    cluster.lab().heal(&other).unwrap();
    cluster.steady();
    // Slots are polled every ten seconds.
    comes_true("the plan sees the synchronised slot", 30, || {
        let plan = cluster.runs(&["plan", "--to", &before, "--reason", "what is lost?"]);
        !plan.contains("replication slots missing on")
    });
    let kept = "SELECT bool_or(xmin IS NOT NULL) FROM pg_replication_slots";
    cluster.until_sql(&standby, kept, "t");
    // From the moment of promotion, consumers get nothing that no standby has.
    let waits = "SELECT (current_setting('synchronized_standby_slots') LIKE 'quorate_%')::text";
    cluster.until_sql(&before, waits, "true");
    cluster.ok(&standby, "SELECT pg_logical_emit_message(true, 'test', 'not read yet')::text");
    cluster.runs(&["switchover", "--to", &before, "--confirm", &standby]);
    let reads = "SELECT count(*) FROM pg_logical_slot_peek_changes('feed', NULL, NULL) \
                 WHERE data LIKE '%not read yet'";
    cluster.until_sql(&before, reads, "1");
    // In the other direction, the former primary's copy of the slot is recreated.
    carried(&cluster, &before, &standby);
    // The former primary's slots must drop their xmin, or they block vacuum on later primaries.
    let pins = "SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'physical' \
                AND coalesce(xmin, catalog_xmin) IS NOT NULL";
    cluster.until_sql(&standby, pins, "0");
    cluster.until_sql(&before, waits, "true");
    // An operator clears the setting, which would let consumers get ahead of the standbys.
    let none = "synchronized_standby_slots = ''";
    for by_file in [true, false] {
        let loaded = &cluster.ask(&before, "SELECT pg_conf_load_time()::text").unwrap()[0];
        if by_file {
            cluster.append(&before, "data/postgresql.conf", none);
        } else {
            cluster.ok(&before, &format!("ALTER SYSTEM SET {none}"));
        }
        cluster.ok(&before, "SELECT pg_reload_conf()");
        let right = format!(
            "SELECT (pg_conf_load_time() > '{loaded}' AND \
             current_setting('synchronized_standby_slots') LIKE 'quorate_%')::text"
        );
        cluster.until_sql(&before, &right, "true");
    }
}
