//! What the console shows of an application, and the clients that it opens.

use std::process::{Child, Command, Stdio};

use quorate_lab::{Engine, Options};

use crate::harness::{Cluster, comes_true, quick};

struct Application(Child);

impl Drop for Application {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_dropped_index_is_named_with_its_statement_and_psql_opens_on_its_database() {
    let mut cluster = Cluster::start(quick());
    let primary = cluster.primary();
    cluster.ok(&primary, "CREATE DATABASE shop");
    let port = cluster.port(&primary).to_string();
    let create = "CREATE EXTENSION pg_stat_statements";
    cluster.postgres(
        "psql",
        &["-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-c", create, "shop"],
    );
    for node in ["node-1", "node-2", "node-3"] {
        cluster.append(
            node,
            "data/postgresql.conf",
            "shared_preload_libraries = 'pg_stat_statements'",
        );
    }
    cluster.runs(&["node", "restart", "--all", "--confirm", &primary]);
    cluster.steady();
    let primary = cluster.primary();
    let server =
        format!("host=127.0.0.1 port={} user=postgres dbname=shop", cluster.port(&primary));
    let in_shop = |sql: &str| cluster.postgres("psql", &["-Xq", &server, "-c", sql]);
    in_shop(
        "CREATE TABLE customers AS SELECT n AS loyalty_card FROM generate_series(1, 1500000) n; \
         CREATE INDEX customers_card ON customers (loyalty_card); ANALYZE customers",
    );
    let script = cluster.directory.path().join("application.sql");
    std::fs::write(&script, "SELECT * FROM customers WHERE loyalty_card = 4111").unwrap();
    let mut pgbench = Command::new(cluster.program("pgbench"));
    pgbench.args(["-n", "-R", "8", "-T", "600", &server, "-f"]).arg(script);
    let _application = Application(pgbench.stdout(Stdio::null()).spawn().unwrap());
    comes_true("a history of the statement", 150, || {
        let (_, text, _) = cluster.quorate(&["node", "activity", &primary, "--statements"]);
        let found: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let mut all = found["statements"].as_array().into_iter().flatten();
        let own =
            all.find(|one| one["text"].as_str().is_some_and(|it| it.contains("loyalty_card =")));
        found["source"] == "pg_stat_statements"
            && own.is_some_and(|one| one["was"]["age_ms"].as_u64() > Some(60_000))
    });
    let has_slowed =
        |cluster: &Cluster| cluster.json("status").1.to_string().contains("statements_slow");
    assert!(!has_slowed(&cluster));

    in_shop("DROP INDEX customers_card");
    comes_true("the finding", 90, || has_slowed(&cluster));
    let console = cluster.console_of("operator");
    console.wait("WHERE loyalty_card = ");
    console.wait("Index customers_card was dropped");
    assert!(!cluster.json("status").1.to_string().contains("loyalty_card"));
    let mut grep = Command::new("grep");
    grep.args(["-rq", "loyalty_card"]).arg(cluster.lab().dir().join("plane"));
    assert_eq!(grep.status().unwrap().code(), Some(1), "the plane has stored a statement");

    console.keys(&["4"]);
    console.wait("CALLS/S");
    console.command("psql -X -U postgres");
    console.wait("shop=#");
    console.keys(&["SELECT pg_sleep(600) ; ", "Enter"]);
    let sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    cluster.until_sql(&primary, sleeping, "1");
    console.keys(&["C-c"]);
    console.wait("canceling statement");
    console.write("\\q\n");
    console.wait("CALLS/S");

    // The run has lasted some minutes, and a new plane has no other source of them.
    cluster.lab().kill_plane().unwrap();
    cluster.lab().start_plane().unwrap();
    cluster.until("the new plane", 60, |view| view.primary.is_some());
    let console = cluster.console_of("operator");
    console.wait("  live");
    console.keys(&["z"]);
    console.wait("-1 h");
    comes_true("bars from before the restart", 20, || {
        let screen = console.screen();
        let row = screen.lines().find(|line| line.contains("test write  ")).unwrap_or_default();
        row.chars().filter(|one| ('▁'..='█').contains(one)).count() >= 2
    });
}

#[test]
fn redis_lists_its_commands_and_opens_its_client() {
    let mut cluster =
        Cluster::start(Options { engine: Engine::Redis, synchronous_standbys: 0, ..quick() });
    let primary = cluster.primary();
    let console = cluster.console_of("operator");
    console.wait("Applications can write");
    console.keys(&["4"]);
    comes_true("the command and its error", 60, || {
        cluster.redis::<()>(&primary, &["HSET", "cart", "a", "1"]).unwrap();
        cluster.redis::<()>(&primary, &["INCR", "cart"]).unwrap_err();
        let screen = console.screen().to_uppercase();
        screen.contains("HSET") && screen.contains("WRONGTYPE")
    });
    console.command("redis-cli");
    console.wait("127.0.0.1:");
    console.keys(&["HLEN cart", "Enter"]);
    console.wait("(integer) 1");
    console.keys(&["quit", "Enter"]);
    console.wait("Redis commands");

    let auditor = cluster.console_of("auditor");
    auditor.wait("  live");
    auditor.command("redis-cli");
    auditor.wait("read-only");
}
