//! A remedy finds what it names on a server that has more of those things than a list shows.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Command;

use quorate_lab::{Engine, Options};

use crate::harness::{Cluster, quick};

#[test]
fn a_role_and_a_prepared_transaction_are_found_among_many_and_among_their_locks() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let settings = ["max_prepared_transactions=200", "max_locks_per_transaction=1500"];
    cluster.runs(&[&["settings", "set", "--confirm=node-1"], &settings[..]].concat());
    let primary = cluster.steady().primary.unwrap().to_string();
    let each = |count: u32, statement: &str| {
        let statements = (1..=count).map(|number| statement.replace('#', &number.to_string()));
        statements.collect::<Vec<_>>()
    };
    let setup = [
        vec!["CREATE TABLE orders (n int, note text, part int) PARTITION BY LIST (part)".into()],
        vec!["CREATE INDEX ON orders (n)".into()],
        vec![each(1_000, "CREATE TABLE orders_# PARTITION OF orders FOR VALUES IN (#);").concat()],
        vec![each(1_100, "CREATE ROLE tenant_# LOGIN CONNECTION LIMIT 50;").concat()],
        vec!["INSERT INTO orders SELECT n, '', n FROM generate_series(1, 110) n".into()],
        each(110, "BEGIN; UPDATE orders SET note = 'x' WHERE n = #; PREPARE TRANSACTION 'order-#'"),
    ]
    .concat();
    cluster.sql(&primary, &Vec::from_iter(setup.iter().map(String::as_str))).unwrap();
    assert_eq!(cluster.ok(&primary, "SELECT count(*) > 200000 FROM pg_locks"), ["t"]);
    let login = format!("host=127.0.0.1 port={} user=postgres", cluster.port(&primary));
    let update = "UPDATE orders SET note = 'y' WHERE n = 109";
    let mut waiter = Command::new("psql").args(["-Xq", &login, "-c", update]).spawn().unwrap();
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    cluster.until_sql(&primary, waits, "1");

    let first = cluster.json(&format!("node activity {primary}")).1["prepared"][0].clone();
    assert_eq!((first["gid"].as_str(), first["blocks"].as_u64()), (Some("order-109"), Some(1)));
    // From here on, the list's query cannot read the locks in time.
    let slow_locks = "CREATE OR REPLACE VIEW pg_catalog.pg_locks AS SELECT * FROM pg_lock_status() \
        WHERE (SELECT pg_sleep(CASE WHEN current_query() LIKE 'WITH objects%' THEN 9 ELSE 0 END)) IS NOT NULL";
    cluster.sql(&primary, &["SET allow_system_table_mods = on", slow_locks]).unwrap();
    let first = cluster.json(&format!("node activity {primary}")).1["prepared"][0].clone();
    assert_eq!((first["gid"].as_str(), first["blocks"].as_u64()), (Some("order-1"), Some(0)));
    let confirm = format!("--confirm={primary}");
    for gid in ["order-110", "order-109"] {
        cluster.steady();
        cluster.runs(&["node", "finish-prepared", &primary, gid, "--rollback", &confirm]);
    }
    assert!(waiter.wait().unwrap().success());
    assert_eq!(cluster.ok(&primary, "SELECT count(*) FROM pg_prepared_xacts"), ["108"]);

    cluster.runs(&["node", "limit-role", &primary, "tenant_999", "5", &confirm]);
    let limit = "SELECT rolconnlimit FROM pg_roles WHERE rolname = 'tenant_999'";
    assert_eq!(cluster.ok(&primary, limit), ["5"]);
}

#[test]
fn a_redis_client_is_found_among_more_than_are_listed() {
    quorate_os::raise_file_limit();
    let mut cluster =
        Cluster::start(Options { engine: Engine::Redis, synchronous_standbys: 0, ..quick() });
    let primary = cluster.steady().primary.unwrap().to_string();
    let port = cluster.lab().redis_ports()[&primary];
    let ask = |mut client: &TcpStream, command: &str| {
        let mut reply = String::new();
        let _ = write!(client, "{command}\r\n")
            .and_then(|()| BufReader::new(client).read_line(&mut reply));
        reply
    };
    let clients = Vec::from_iter((0..5_100).map(|_| {
        let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        assert_eq!(ask(&client, "PING"), "+PONG\r\n");
        client
    }));
    assert_eq!(ask(&clients[5_099], "CLIENT SETNAME leak"), "+OK\r\n");
    let confirm = format!("--confirm={primary}");
    cluster.runs(&[
        "node",
        "terminate",
        &primary,
        "--application=leak",
        "--user=default",
        &confirm,
    ]);
    assert_eq!([5_098, 5_099].map(|at| ask(&clients[at], "PING")), ["+PONG\r\n", ""]);
}
