//! Pages that are no failovers, and an auditor's visit: at 80×24, without typing a command.

use std::io::{Read as _, Write as _};
use std::process::Command;

use quorate_lab::{Engine, Options};
use quorate_model::state::ClusterState;
use serde_json::{Value, json};

use crate::harness::{Cluster, Terminal, comes_true, nothing_lost, quick};

impl Cluster {
    pub(crate) fn console_of(&mut self, user: &str) -> Terminal {
        let (identity, program) = (self.lab().identity(user), env!("CARGO_BIN_EXE_quorate"));
        let command = format!(
            "cd {}; exec {program} console --identity {}",
            self.directory.path().display(),
            identity.display()
        );
        Terminal::start(80, 24, &command)
    }

    /// Asks the plane to terminate a session, without the console's own checks.
    fn terminate(&mut self, user: &str, session: &Value) -> String {
        let request = json!({"intervene": {"node": self.primary(), "remedy": {"terminate": session}, "reason": "test"}});
        let identity = quorate_config::Identity::read(&self.lab().identity(user)).unwrap();
        let call = async {
            quorate_wire::Client::of(&identity)?
                .call(&serde_json::from_value(request).unwrap())
                .await
        };
        format!("{:?}", self.runtime.block_on(call))
    }
}

#[test]
fn next_leads_to_a_blocker_a_paused_replay_and_a_failing_archive() {
    let mut cluster = Cluster::start(Options { backups: true, ..quick() });
    let (primary, standbys) = cluster.others();
    cluster.runs(&["backup", "run"]);
    cluster.ok(
        &primary,
        "CREATE ROLE shop LOGIN; CREATE SCHEMA AUTHORIZATION shop CREATE TABLE orders (card text)",
    );
    cluster.until("no finding", 60, |view| view.state == ClusterState::Healthy);
    let (load, port) = (cluster.load(), cluster.port(&primary));
    // Its name does not make an ordinary session one of quorate's.
    let server =
        format!("host=127.0.0.1 port={port} user=shop dbname=postgres application_name=quorate");
    let psql =
        |statement| Command::new("psql").args(["-Xq", &server, "-c", statement]).spawn().unwrap();
    let mut blocker = psql("BEGIN; LOCK TABLE orders; SELECT pg_sleep(600), 'card-4111'");
    cluster.until_sql(
        &primary,
        "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
        "1",
    );
    let waiters = [(); 12].map(|()| psql("INSERT INTO orders VALUES ('card-4111')"));
    let console = cluster.console_of("operator");
    console.wait("12 sessions wait");

    let activity = cluster.json(&format!("node activity {primary}")).1;
    let sessions = activity["sessions"].as_array().unwrap();
    assert_eq!(sessions[0]["blocks"], 12, "{activity}");
    for why in ["it is replication", "it is one of quorate's own"] {
        let protected = sessions
            .iter()
            .filter(|one| one["protected"] == why)
            .min_by_key(|one| one["started_us"].as_i64());
        assert!(cluster.terminate("operator", protected.unwrap()).contains(why));
    }
    assert!(
        cluster
            .terminate("operator", &json!({"pid": sessions[0]["pid"], "started_us": 1}))
            .contains("already ended")
    );
    assert!(cluster.terminate("auditor", &sessions[0]).contains("not_allowed: true"));

    console.open("");
    console.wait("LOCK TABLE");
    console.fill_in("Terminate session", "checkout is stuck");
    console.wait("terminated session");
    assert!(!blocker.wait().unwrap().success());
    assert!(waiters.into_iter().all(|mut waiter| waiter.wait().unwrap().success()));
    console.keys(&["2"]);

    cluster.ok(&standbys[0], "SELECT pg_wal_replay_pause()");
    console.open(&format!("resume replay on {}", standbys[0]));
    console.fill_in("Resume replay on", "paused by mistake");
    cluster.until_sql(&standbys[0], "SELECT pg_is_wal_replay_paused()", "f");

    let archive = cluster.directory.path().join("lab/backups/repo/archive");
    std::fs::set_permissions(archive, std::os::unix::fs::PermissionsExt::from_mode(0o000)).unwrap();
    cluster.ok(&primary, "SELECT pg_switch_wal()");
    comes_true("the finding", 90, || console.screen().contains("archiving is failing"));
    console.open("");
    console.wait("following");
    console.write("/denied");
    console.enter();
    console.wait("FileOpenError");
    console.keys(&["Left"]);
    console.wait("Last failure");
    let writes = load.end(&cluster);
    assert_eq!((writes.failed, writes.lost), (0, 0));

    assert!(
        cluster.runs(&["node", "log", &primary, "--filter", "lock table"]).contains("card-4111")
    );
    assert!(
        cluster
            .runs(&["node", "log", &primary, "--agent", "--filter", "connected"])
            .contains("control plane")
    );
    let has = |words| {
        Command::new("grep")
            .args(["-rq", words])
            .arg(cluster.directory.path().join("lab/plane"))
            .status()
            .unwrap()
            .success()
    };
    assert!(has("checkout is stuck") && !has("card-4111"));
}

#[test]
fn a_groups_termination_skips_a_commit_that_waits_for_a_standby() {
    let mut cluster = Cluster::start(quick());
    let (primary, standbys) = cluster.others();
    cluster.ok(
        &primary,
        "CREATE ROLE shop LOGIN; CREATE SCHEMA AUTHORIZATION shop CREATE TABLE orders (n int); \
         INSERT INTO shop.orders SELECT generate_series(1, 1000); \
         CREATE FUNCTION shop.slow(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1 FROM pg_sleep(1)'; \
         CREATE TABLE shop.log (n int); GRANT ALL ON shop.log TO shop",
    );
    standbys.iter().for_each(|standby| _ = cluster.ok(standby, "SELECT pg_wal_replay_pause()"));
    let server =
        format!("host=127.0.0.1 port={} user=shop dbname=postgres", cluster.port(&primary));
    let psql = |statement| {
        let mut psql = Command::new("psql");
        psql.env("PGAPPNAME", "it's me").args(["-Xq", &server, "-c", statement]).spawn().unwrap()
    };
    let mut index = psql("CREATE INDEX ON orders (slow(n))");
    let mut commit = psql("SET synchronous_commit = remote_apply; INSERT INTO log VALUES (1)");
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop' AND wait_event IN ('SyncRep', 'PgSleep')";
    cluster.until_sql(&primary, waiting, "2");
    let groups =
        cluster.runs(&["node", "activity", &primary, "--by", "application", "--output", "table"]);
    assert!(
        groups.contains("CREATE INDEX ")
            && groups.contains("%, ")
            && groups.contains("1 waiting for standby"),
        "{groups}"
    );

    let group = [
        "node",
        "terminate",
        &primary,
        "--application",
        "it's me",
        "--user",
        "shop",
        "--confirm",
        &primary,
    ];
    assert!(cluster.runs(&group).contains("terminated 1 session of it's me"));
    assert!(!index.wait().unwrap().success());
    assert_eq!(cluster.quorate(&group).0, 3, "only the commit is left");
    standbys.iter().for_each(|standby| {
        _ = cluster.runs(&["node", "resume-replay", standby, "--confirm", standby])
    });
    assert!(commit.wait().unwrap().success());
}

#[test]
fn the_simulated_loss_of_a_region_ends_as_the_real_one() {
    let mut cluster = Cluster::start(
        Options { lease_ms: 4_000, ..quick() }.with_layout("2+2+w".parse().unwrap()),
    );
    let (before, load) = (cluster.steady_at("node-1"), cluster.load());
    let console = cluster.console_of("operator");
    console.wait("Applications can write");
    console.keys(&["x"]);
    console.wait("region region-1        automatic");
    console.choose("region region-1");
    console.wait("playing");
    console.keys(&["End"]);
    let screen = console.wait("DATA LOSS  None");
    let successors = ["node-3", "node-4"];
    assert!(
        successors.iter().any(|node| screen.contains(&format!("{node} takes over automatically"))),
        "{screen}"
    );
    assert_eq!(cluster.steady().epoch, before.epoch);

    cluster.lab().kill_region("region-1").unwrap();
    console.wait("the simulation was stopped");
    cluster.until("the failover", 60, |view| {
        view.primary.as_ref().is_some_and(|node| successors.contains(&node.as_str()))
    });
    load.reach(200);
    nothing_lost(&load.end(&cluster));
}

#[test]
fn an_auditor_exports_one_users_approvals_and_sees_no_query() {
    let mut cluster = crate::runbooks::with_one_approver();
    for _ in 0..2 {
        let (primary, standbys) = cluster.others();
        comes_true("a plan", 60, || cluster.quorate(&["plan", "--to", &standbys[0]]).0 == 0);
        let digest =
            cluster.until("the plan", 10, |view| view.plan.is_some()).plan.unwrap().digest();
        cluster.runs_as("second", &["approve", digest.as_str(), "--reason", "CHG-7"]);
        cluster.runs(&["execute", digest.as_str(), "--confirm", &primary]);
        cluster.steady_at(&standbys[0]);
    }
    let console = cluster.console_of("auditor");
    console.wait("CHG-7");
    console.keys(&["m"]);
    console.choose("Show the approvals of second");
    for (item, result) in [
        ("Export the 2 records", "EXPORTED AND VERIFIED"),
        ("Verify the hash chain", "HASH CHAIN VERIFIED"),
        ("Write the evidence", "EVIDENCE PACK WRITTEN"),
    ] {
        console.wait("m menu");
        console.wait("2 of ");
        console.keys(&["m"]);
        console.choose(item);
        console.wait(result);
        console.enter();
    }
    let mut files =
        std::fs::read_dir(cluster.directory.path()).unwrap().map(|entry| entry.unwrap().path());
    let export = files.find(|path| path.extension().is_some_and(|end| end == "jsonl")).unwrap();
    let ca = quorate_config::Identity::read(&cluster.lab().identity("auditor")).unwrap().tls.ca;
    let verified = cluster.runs(&[
        "audit",
        "verify",
        "--file",
        export.to_str().unwrap(),
        "--ca",
        ca.to_str().unwrap(),
    ]);
    assert!(verified.contains("extract of 2 records verified"), "{verified}");

    console.keys(&["2", "Enter"]);
    console.choose("Sessions");
    console.wait("auditor may not read queries and logs");
    for what in ["activity", "log"] {
        assert_eq!(cluster.quorate_as("auditor", &["node", what, "node-1"]).0, 3);
    }
}

#[test]
fn redis_shows_its_clients_and_slow_log() {
    let mut cluster =
        Cluster::start(Options { engine: Engine::Redis, synchronous_standbys: 0, ..quick() });
    let primary = cluster.primary();
    cluster.redis::<()>(&primary, &["EVAL", "for _ = 1, 2e7 do end", "0", "\u{1b}[2J"]).unwrap();
    let console = cluster.console_of("operator");
    console.wait("Applications can write");
    console.command("activity");
    console.wait("BY NAME");
    console.keys(&["v", "v"]);
    console.wait("replconf");
    console.wait("2e7 do end 0 \\u{1b}[2J");
    assert!(cluster.runs(&["node", "activity", &primary]).contains("2e7"));
    let port =
        cluster.lab().status().into_iter().find(|node| node.node_id == primary).unwrap().redis_port;
    let mut client = std::net::TcpStream::connect(("127.0.0.1", port.unwrap())).unwrap();
    client.write_all(b"CLIENT SETNAME billing\r\n").unwrap();
    client.read_exact(&mut [0; 5]).unwrap();
    let of = |name| {
        [
            "node",
            "terminate",
            &primary,
            "--application",
            name,
            "--user",
            "default",
            "--confirm",
            &primary,
        ]
    };
    assert!(cluster.runs(&of("billing")).contains("terminated 1 client of billing"));
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
    assert_eq!(cluster.quorate(&of("")).0, 3, "the replicas and the agent have no names");
    assert!(
        cluster
            .runs(&["node", "log", &primary, "--filter", "ready"])
            .contains("accept connections")
    );
}

#[test]
fn a_read_without_a_plane_is_audited_once_and_without_its_text() {
    let mut cluster = Cluster::start(quick());
    cluster.lab().kill_plane().unwrap();
    for filter in ["ready", "card-number"] {
        cluster.runs(&["node", "log", "node-2", "--filter", filter]);
    }
    let ended = cluster.lab().kill("node-2", quorate_lab::What::Agent).unwrap();
    crate::harness::comes_true("the agent has ended", 10, || !quorate_os::runs(ended[0]));
    cluster.lab().start_agent("node-2").unwrap();
    cluster.lab().start_plane().unwrap();
    let first = "operator read the server's log of node-2";
    cluster.until_recorded(first);
    cluster.lab().kill_plane().unwrap();
    cluster.lab().start_plane().unwrap();
    cluster.steady();
    cluster.runs(&["node", "activity", "node-2"]);
    cluster.until_recorded("operator read the sessions and queries of node-2");
    let log = cluster.runs(&["audit", "--output", "table"]);
    assert!(log.matches(first).count() == 1 && !log.contains("card-number"), "{log}");
}
