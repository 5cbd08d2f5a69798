//! The agent connects as a superuser, so it must never run code that a database owner planted.

use quorate_lab::What;
use quorate_lab::measure::is_steady;

use crate::harness::{Cluster, NODES, quick};

/// Objects that shadow the catalogs and functions the agent uses. Each logs a warning when called.
const TRAPS: [&str; 6] = [
    "CREATE FUNCTION public.trap() RETURNS text LANGUAGE plpgsql AS \
     $$ BEGIN RAISE WARNING 'trap ran as %', current_user; RETURN NULL; END $$",
    "CREATE VIEW public.pg_proc AS SELECT public.trap() AS probin",
    "CREATE VIEW public.pg_tablespace AS \
     SELECT * FROM pg_catalog.pg_tablespace WHERE public.trap() IS NULL",
    "CREATE FUNCTION public.unnest(text[]) RETURNS SETOF text LANGUAGE sql AS \
     'SELECT public.trap(); SELECT pg_catalog.unnest($1)'",
    "ALTER DATABASE postgres SET search_path = public, pg_catalog",
    "SELECT * FROM public.pg_proc",
];

#[test]
fn a_database_owners_functions_never_run_as_the_superuser() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let owner = ["CREATE ROLE mallory LOGIN", "ALTER DATABASE postgres OWNER TO mallory"];
    cluster.sql("node-1", &owner).unwrap();
    cluster.sql("node-1", &["GRANT CREATE ON SCHEMA public TO mallory"]).unwrap();
    cluster.sql_as("node-1", "mallory", &TRAPS).unwrap();

    // A clone and a switchover open new sessions of every kind: local ones, and psql to a peer.
    cluster.lab().kill("node-3", What::Host).unwrap();
    cluster.until("node-3 is down", 60, |view| !is_steady(view));
    std::fs::remove_dir_all(cluster.dir("node-3").join("data")).unwrap();
    cluster.lab().heal("node-3").unwrap();
    cluster.until("both standbys have caught up", 90, |view| {
        is_steady(view) && view.outlook.candidates.iter().filter(|c| c.eligible).count() == 2
    });
    cluster.steady_at("node-2");

    let log_of = |node| {
        let files = std::fs::read_dir(cluster.dir(node)).unwrap().flatten().map(|f| f.path());
        let logs = files.filter(|path| path.extension().is_some_and(|e| e == "log"));
        logs.map(|path| std::fs::read_to_string(path).unwrap()).collect::<String>()
    };
    let logs = NODES.map(log_of).concat();
    assert!(logs.contains("trap ran as mallory"), "the server log shows calls of the trap");
    assert_eq!(logs.matches("trap ran as postgres").count(), 0);
}
