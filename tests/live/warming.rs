//! Warming on real servers. `fincore` is the judge of what the kernel has cached.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::{Cluster, comes_true, nothing_lost, on_disk, quick};

const SCHEMA: &str = "CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO app; \
    GRANT ALL ON TABLESPACE fast TO app; SET ROLE app; \
    CREATE TABLE hot TABLESPACE fast AS SELECT n, repeat('x', 500) FROM generate_series(1, 6000) n; \
    CREATE UNLOGGED TABLE carts AS TABLE hot; CREATE TABLE dropped AS TABLE hot LIMIT 500; RESET ROLE; \
    CREATE FUNCTION no_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''frozen''; END'; \
    CREATE EVENT TRIGGER frozen ON ddl_command_start WHEN TAG IN ('CREATE FUNCTION') EXECUTE FUNCTION no_ddl()";

fn cached_bytes(file: &Path) -> u64 {
    let found = Command::new("fincore").args(["-bno", "RES"]).arg(file).output().unwrap();
    String::from_utf8(found.stdout).unwrap().trim().parse().unwrap()
}

/// The rows take a little more than this. The file may also have pages that no server has used yet.
fn is_warm(file: &Path) -> bool {
    cached_bytes(file) >= 3 << 20
}

/// Drops the table `hot` from a standby's page cache, and returns its file.
fn cool(cluster: &mut Cluster, primary: &str, standby: &str) -> PathBuf {
    let end =
        cluster.ok(primary, "SELECT count(*) FROM hot; CHECKPOINT; SELECT pg_current_wal_lsn()");
    let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{}'", end.last().unwrap());
    cluster.until_sql(standby, &replayed, "t");
    let path = "CHECKPOINT; SELECT current_setting('data_directory') || '/' || pg_relation_filepath('hot')";
    let file = PathBuf::from(&cluster.ok(standby, path)[0]);
    let open = std::fs::File::open(&file).unwrap();
    open.sync_all().unwrap();
    rustix::fs::fadvise(&open, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    assert_eq!(cached_bytes(&file), 0);
    file
}

#[test]
fn a_successor_has_the_primarys_hot_data_after_a_switchover_and_before_a_failover() {
    let mut cluster = Cluster::start_in(on_disk, quick());
    cluster.steady_at("node-1");
    // The nodes share this host, so each keeps the tablespace in its data directory.
    for node in ["node-1", "node-2", "node-3"] {
        let allow = ["ALTER SYSTEM SET allow_in_place_tablespaces = on", "SELECT pg_reload_conf()"];
        cluster.sql(node, &allow).unwrap();
    }
    let create = ["SET allow_in_place_tablespaces = on", "CREATE TABLESPACE fast LOCATION ''"];
    cluster.sql("node-1", &create).unwrap();
    cluster.ok("node-1", SCHEMA);
    cluster.edit_file("policy.yaml", "strategy:", "unlogged_tables: disposable\nstrategy:");
    cluster.runs(&["reload", "--reason", "the carts may be emptied"]);
    let load = cluster.load();

    let file = cool(&mut cluster, "node-1", "node-2");
    assert!(cluster.runs(&["plan", "--to=node-2"]).contains("node-2 has not been warmed"));
    cluster.ok("node-1", "DROP TABLE dropped");
    let run = cluster.switch_over(&["--to=node-2"]).run.unwrap();
    assert!(run.steps[0].found.starts_with("read "), "{:?}", run.steps[0]);
    assert!(is_warm(&file));

    let file = cool(&mut cluster, "node-2", "node-3");
    cluster.switch_over(&["--to=node-3", "--skip-warming"]);
    assert_eq!(cached_bytes(&file), 0);

    let file = cool(&mut cluster, "node-3", "node-1");
    cluster.edit_file("policy.yaml", "strategy:", "warming: {continuous: true}\nstrategy:");
    cluster.runs(&["reload", "--reason", "warming"]);
    comes_true("node-1 to be kept warm", 60, || is_warm(&file));
    comes_true("a plan to say so", 60, || {
        cluster.quorate(&["plan", "--to=node-1"]).1.contains("node-1 was last warmed")
    });
    nothing_lost(&load.end(&cluster));
    let installed = "SELECT count(*) FROM pg_proc WHERE probin LIKE '%pg_buffercache'";
    assert_eq!(cluster.ok("node-3", installed), ["0"]);
}
