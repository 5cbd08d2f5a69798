//! Unlogged tables through a clean stop and start of their node. The adoption, the major upgrade, the release
//! and role changes use the same checks in their own modules.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use quorate_lab::{Options, What};

use crate::harness::{Cluster, comes_true, on_disk, quick};

const NODE: &str = "node-1";
const INSERT: &str = "INSERT INTO carts (spot, place, tags, note) \
    SELECT point(n % 100, n / 100), n % 977 || 'x', ARRAY[n % 50], CASE WHEN n % 500 = 0 \
    THEN (SELECT string_agg(md5(n || '.' || i), '') FROM generate_series(1, 400) i) END \
    FROM generate_series(1, 20000) n; INSERT INTO visits SELECT generate_series(1, 100)";
/// An index of each built-in kind, and a condition that it serves.
const INDEXES: [(&str, &str, &str); 6] = [
    ("btree", "id", "id % 3 = 0 AND id > 100"),
    ("hash", "place", "place = '7x'"),
    ("gist", "spot", "spot <@ box(point(3, 3), point(70, 150))"),
    ("spgist", "(reverse(id::text))", "reverse(id::text) ^@ '1'"),
    ("gin", "tags", "tags && '{3, 4}'"),
    ("brin", "(-id)", "-id < -500"),
];
pub(crate) const EMPTY: &str = "0 0";

impl Cluster {
    /// Creates `carts`, with TOAST and every kind of index, and `visits`. Returns their hash.
    pub(crate) fn fill_unlogged(&self, node: &str, tablespace: &str) -> String {
        let tables = format!(
            "CREATE UNLOGGED TABLE carts (id serial, spot point, place text, tags int[], note text) \
             WITH (autovacuum_enabled = off); CREATE UNLOGGED TABLE visits (n int) TABLESPACE {tablespace}"
        );
        self.ok(node, &tables);
        for (kind, column, _) in INDEXES {
            let index = format!("CREATE INDEX by_{kind} ON carts USING {kind} ({column})");
            self.ok(node, &format!("{index} TABLESPACE {tablespace}"));
        }
        self.ok(node, INSERT);
        self.unlogged_hash(node)
    }

    pub(crate) fn unlogged_hash(&self, node: &str) -> String {
        let sql = "SELECT concat_ws(' ', count(*), md5(string_agg(carts::text, '' ORDER BY id)), \
            (SELECT count(*) FROM visits)) FROM carts";
        self.ok(node, sql).concat()
    }

    /// Returns the tables' hash. Then adds rows, and compares each index with a sequential scan.
    pub(crate) fn check_unlogged(&self, node: &str) -> String {
        let hash = self.unlogged_hash(node);
        self.ok(node, INSERT);
        for (kind, _, condition) in INDEXES {
            let query = format!("SELECT count(*) || ' ' || sum(id) FROM carts WHERE {condition}");
            let by_index = "SET enable_seqscan = off; SET jit = off";
            let plan = self.ok(node, &format!("{by_index}; EXPLAIN {query}")).concat();
            assert!(plan.contains(&format!("by_{kind}")), "{plan}");
            let by_scan = "SET enable_indexscan = off; SET enable_bitmapscan = off";
            let [found, all] =
                [by_index, by_scan].map(|way| self.ok(node, &format!("{way}; {query}")));
            assert!(found == all && !all.is_empty(), "{kind}: {found:?}, not {all:?}");
        }
        assert_eq!(self.ok(node, "SELECT count(*) - count(DISTINCT id) FROM carts"), ["0"]);
        hash
    }

    /// Stops the agent, and then the server cleanly.
    fn shut_down(&mut self) {
        self.ok(NODE, "CHECKPOINT");
        self.lab().kill(NODE, What::Agent).unwrap();
        let data = self.file(NODE, "data").display().to_string();
        self.postgres("pg_ctl", &["-D", &data, "-m", "fast", "stop"]);
    }

    /// Starts the agent with programs that wait at the step that `hold` names.
    fn start_held(&mut self) {
        let path = format!("{}:/usr/bin:/bin", self.dir(NODE).display());
        self.lab().start_agent_in(&[("PATH", &path)], NODE).unwrap();
    }

    fn until_primary(&mut self) {
        self.until_sql(NODE, "SELECT pg_is_in_recovery()", "f");
    }
}

/// One node with checksums and a tablespace, so that no other node takes over.
fn alone() -> Cluster {
    let options = Options { nodes: 1, synchronous_standbys: 0, lease_ms: 30_000, ..quick() };
    let cluster = Cluster::start_in(on_disk, options);
    let place = cluster.file(NODE, "fast");
    cluster.owned_directory(&place);
    cluster.ok(NODE, &format!("CREATE TABLESPACE fast LOCATION '{}'", place.display()));
    assert_eq!(cluster.ok(NODE, "SHOW data_checksums"), ["on"]);
    cluster
}

#[test]
fn relations_of_several_segments_are_whole_after_a_clean_restart() {
    let mut cluster = alone();
    let before = cluster.fill_unlogged(NODE, "fast");
    let wide = [
        "CREATE UNLOGGED TABLE wide (spot point, pad text) WITH (fillfactor = 10, autovacuum_enabled = off)",
        "ALTER TABLE wide ALTER pad SET STORAGE PLAIN",
        "INSERT INTO wide SELECT point(n, n), repeat('x', 2600) FROM generate_series(1, 140000) n",
        "INSERT INTO wide SELECT point(-n, n), repeat('y', 2600) FROM generate_series(1, 10) n",
        "CREATE INDEX wide_spot ON wide USING gist (spot) INCLUDE (pad) WITH (fillfactor = 40, buffering = on)",
        "SELECT least(pg_relation_size('wide'), pg_relation_size('wide_spot')) > 1 << 30",
    ];
    assert_eq!(cluster.sql(NODE, &wide).unwrap(), "t");
    cluster.shut_down();
    cluster.start_held();
    cluster.until_primary();
    assert_eq!(cluster.check_unlogged(NODE), before);
    let sum = "SELECT count(*) || ' ' || sum(spot[0]) FROM wide";
    assert_eq!(cluster.sql(NODE, &[sum]).unwrap(), "140010 9800069945");
    cluster.shut_down();
    cluster.postgres("pg_checksums", &["--check", cluster.file(NODE, "data").to_str().unwrap()]);
}

#[test]
fn a_used_sequence_is_named_in_a_plan_and_after_a_failover_that_a_new_plane_makes() {
    let mut cluster = Cluster::start(Options { postgres: None, ..quick() });
    cluster.steady_at(NODE);
    let schema = "CREATE UNLOGGED SEQUENCE unused; CREATE UNLOGGED SEQUENCE tickets; SELECT nextval('tickets'); \
        CREATE UNLOGGED TABLE empty (id serial); INSERT INTO empty DEFAULT VALUES; TRUNCATE empty";
    cluster.ok(NODE, schema);
    comes_true("the plan", 30, || {
        cluster.quorate(&["plan", "--to=node-2"]).1.contains(": public.tickets in postgres;")
    });
    cluster.lab().kill_plane().unwrap();
    cluster.shut_down();
    cluster.lab().start_plane().unwrap();
    cluster.until("a failover", 60, |view| {
        view.primary.as_ref().is_some_and(|it| it.as_str() != NODE)
    });
    cluster.lab().heal(NODE).unwrap();
    comes_true("the record", 60, || {
        cluster.runs(&["audit"]).contains("are emptied: public.tickets")
    });
}

/// Creates a program that waits if `hold` names its step, and otherwise runs `otherwise`.
fn hook(cluster: &Cluster, step: &str, otherwise: &str) -> PathBuf {
    let directory = cluster.dir(NODE);
    let text = format!(
        "#!/bin/sh\nhold='{}/hold-{step}'\n[ -e \"$hold\" ] || exec {otherwise}\n: >\"$hold.reached\"\n\
         while [ -e \"$hold\" ]; do sleep 0.1; done\nexit 127\n",
        directory.display()
    );
    let path = directory.join(step);
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path
}

#[test]
fn after_a_kill_at_any_step_all_relations_are_whole_or_all_are_empty() {
    let mut cluster = alone();
    cluster.fill_unlogged(NODE, "fast");
    hook(&cluster, "mv", r#"/bin/mv "$@""#);
    hook(&cluster, "sync", r#"/bin/sync "$@""#);
    let last = hook(&cluster, "recovery_end_command", "true");
    let line = format!("recovery_end_command = '{}'", last.display());
    cluster.append(NODE, "data/postgresql.conf", &line);

    // Without a plane, the server stays a standby.
    let before = cluster.unlogged_hash(NODE);
    cluster.lab().kill_plane().unwrap();
    cluster.shut_down();
    cluster.start_held();
    cluster.until_sql(NODE, "SELECT pg_is_in_recovery()", "t");
    cluster.lab().kill(NODE, What::Host).unwrap();
    cluster.lab().start_plane().unwrap();
    cluster.start_held();
    cluster.until_primary();
    assert_eq!(cluster.check_unlogged(NODE), before);

    // Before the first file is back; between two directories; after the last file.
    for step in ["mv", "sync", "recovery_end_command"] {
        cluster.shut_down();
        let hold = cluster.file(NODE, &format!("hold-{step}"));
        std::fs::write(&hold, "").unwrap();
        cluster.start_held();
        comes_true(step, 90, || hold.with_extension("reached").exists());
        cluster.lab().kill(NODE, What::Host).unwrap();
        std::fs::remove_file(hold).unwrap();
        cluster.start_held();
        cluster.until_primary();
        assert_eq!(cluster.check_unlogged(NODE), EMPTY, "{step}");
    }

    // What an agent leaves that is killed while it saves the files.
    let before = cluster.unlogged_hash(NODE);
    let file = cluster.ok(NODE, "SELECT pg_relation_filepath('carts')").concat();
    cluster.shut_down();
    let file = cluster.file(NODE, "data").join(file);
    let saved = file.with_file_name("pgsql_tmp.quorate");
    for directory in [&saved, &cluster.file(NODE, "data/pgsql_tmp.quorate")] {
        cluster.owned_directory(directory);
    }
    std::fs::hard_link(&file, saved.join(file.file_name().unwrap())).unwrap();
    cluster.start_held();
    cluster.until_primary();
    assert_eq!(cluster.check_unlogged(NODE), before);

    // A crash of the primary must not bring an earlier state back.
    cluster.lab().kill(NODE, What::Host).unwrap();
    cluster.start_held();
    cluster.until_primary();
    assert_eq!(cluster.check_unlogged(NODE), EMPTY);
}
