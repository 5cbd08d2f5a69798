//! Lost regions and synchronous fallback, on real servers under write load.

use quorate_lab::{Engine, Options, What, measure};
use quorate_model::loss::LossAssessment;
use quorate_model::resilience::Hint;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use serde_json::Value;

use crate::harness::{Cluster, comes_true, nothing_lost, quick, short_lease};

fn lab(layout: &str, options: Options) -> Options {
    options.with_layout(layout.parse().unwrap())
}

/// A lease that five servers on a busy machine keep.
fn usual() -> Options {
    Options { lease_ms: 4_000, ..quick() }
}

fn primary_region(view: &ClusterView) -> String {
    let primary = view.nodes.iter().find(|node| Some(&node.node) == view.primary.as_ref());
    primary.map_or(String::new(), |node| node.region().to_owned())
}

fn has_failed_over(view: &ClusterView) -> bool {
    view.primary.is_some() && view.run.as_ref().is_some_and(|run| run.outcome.is_some())
}

impl Cluster {
    /// What `quorate resilience` says of a node or region: whether writes return, and the loss.
    fn forecast(&self, name: &str) -> String {
        let all: Value = serde_json::from_str(&self.quorate(&["resilience"]).1).unwrap_or_default();
        let mut rows = all["losses"].as_array().into_iter().flatten();
        let word = |row: &Value, key: &str| row[key].as_str().unwrap().to_owned();
        let row = rows.find(|row| row["name"] == name);
        row.map_or(String::new(), |row| format!("{} {}", word(row, "writes"), word(row, "loss")))
    }

    fn is_forecast(&self, name: &str, expected: &str) {
        comes_true(&format!("{name} is forecast as {expected}"), 30, || {
            self.forecast(name) == expected
        });
    }

    /// Plans and executes a failover that accepts an unknown loss, and returns its assessment.
    fn force_failover(&self, demoted: &str) -> LossAssessment {
        comes_true("a plan", 60, || self.quorate(&["plan", "--accept-unknown-loss"]).0 == 0);
        let plan = self.until("the plan", 30, |view| view.plan.is_some()).plan.unwrap().digest();
        self.quorate(&["execute", plan.as_str(), "--confirm", demoted]);
        self.until("the failover", 60, has_failed_over).run.unwrap().rpo.unwrap()
    }

    fn two_sign(&self, command: &[&str]) -> (i32, String, String) {
        let file = self.directory.path().join("request.json").display().to_string();
        let _ = std::fs::remove_file(&file);
        self.runs(&[command, &["--sign", &file]].concat());
        self.quorate_as("second", &[&command[..2], &["--with", &file]].concat())
    }
}

fn each_region_in_turn(is_killed: bool) {
    let mut cluster = Cluster::start(Options { region_delay_ms: 30, ..lab("2+2+w", usual()) });
    // The primary's region, then that of its standbys, then the witness's and the plane's.
    for region in ["region-1", "region-1", "region-3"] {
        let before = cluster.steady();
        cluster.is_forecast(region, "automatic none");
        let load = cluster.load();
        match is_killed {
            true => drop(cluster.lab().kill_region(region).unwrap()),
            false => cluster.lab().cut_region(region, None).unwrap(),
        }
        load.reach(200);
        if region != "region-3" {
            let lost = "commits are acknowledged inside region-2";
            let view = cluster.until("the fallback", 60, |view| view.why.starts_with(lost));
            assert_eq!(view.state, ClusterState::Degraded);
            assert_ne!(cluster.forecast("region-2"), "automatic none");
        }
        load.reach(200);
        let report = load.end(&cluster);
        println!("{region}: {report:?}");
        assert_eq!((report.lost, report.overlaps, &*report.unverified), (0, 0, ""), "{report:?}");
        cluster.lab().heal_region(region).unwrap();
        let after = cluster.steady();
        assert_eq!(primary_region(&after), "region-2");
        assert_eq!(after.primary == before.primary, primary_region(&before) != region);
        assert!(after.run.unwrap().rpo.unwrap().within(0));
    }
}

#[test]
fn each_region_is_killed_in_turn() {
    each_region_in_turn(true);
}

#[test]
fn each_region_is_partitioned_in_turn() {
    each_region_in_turn(false);
}

#[test]
fn after_a_fallback_the_loss_of_the_region_is_unknown_and_then_measured() {
    let mut cluster = Cluster::start(lab("2+2+w", usual()));
    cluster.steady_at("node-1");
    cluster.edit_file(
        "policy.yaml",
        "strategy:",
        "survive: region\nrpo_target_ms: 1000\nstrategy:",
    );
    cluster.runs(&["reload", "--reason", "targets"]);
    let load = cluster.load();
    cluster.lab().cut_region("region-1", Some("region-2")).unwrap();
    let unmet = |view: &ClusterView| {
        view.warnings.iter().any(|w| w.starts_with("survive: region is not met"))
    };
    cluster.until("the warning", 60, unmet);
    cluster.is_forecast("region-1", "operator unknown");
    cluster.until("the exposure of the region", 60, |view| {
        view.warnings.iter().any(|warning| warning.contains("the target"))
    });
    load.reach(200);
    cluster.lab().kill_region("region-1").unwrap();
    cluster.until("a blocked failover", 60, |view| {
        view.primary.is_none() && view.state == ClusterState::Critical
    });
    assert!(matches!(cluster.force_failover("node-1"), LossAssessment::Unknown { .. }));
    load.reach(200);
    let lost = load.end(&cluster).lost;
    assert!(lost >= 200, "{lost}");

    cluster.lab().heal_region("region-1").unwrap();
    let is_measured =
        |view: &ClusterView| view.incidents.open().is_some_and(|open| !open.diverged.is_empty());
    let incident =
        cluster.until("the diverged WAL", 90, is_measured).incidents.open().unwrap().clone();
    let wal = incident.diverged[0].1;
    assert!(wal.commits >= lost && (1_000..600_000).contains(&wal.span.as_millis()), "{wal}");
    let out = cluster.directory.path().join("export");
    cluster.runs(&["incident", "export", &incident.id, "--out", out.to_str().unwrap()]);
    assert!(std::fs::read_to_string(out.join("postmortem.md")).unwrap().contains(&wal.to_string()));
    cluster.steady();
}

#[test]
fn postgresql_with_redis_loses_a_region() {
    let mut cluster =
        Cluster::start(lab("2+2+w", Options { engine: Engine::PostgresRedis, ..short_lease() }));
    let region = primary_region(&cluster.steady());
    cluster.is_forecast(&region, "automatic unknown");
    // The client writes each number to both databases.
    let report = cluster.once(measure::Event::Region);
    assert_eq!((report.by_node.len(), report.overlaps), (2, 0), "{report:?}");
    assert_ne!(primary_region(&cluster.steady()), region);
}

#[test]
fn two_databases_and_a_witness_lose_and_regain_each_database() {
    let mut cluster = Cluster::prepared(Options { regions: 1, ..lab("2+w", usual()) }, |lab| {
        // The witness's file began as a copy of a data node's.
        let file = lab.join("node-3/agent.yaml");
        let section = "postgres: {data_dir: data, socket_dir: socket}\n";
        std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + section).unwrap();
    });
    cluster.steady_at("node-1");
    let load = cluster.load();
    for node in ["node-2", "node-1"] {
        cluster.is_forecast(node, "automatic none");
        cluster.lab().kill(node, What::Host).unwrap();
        let alone = cluster
            .until("commits alone", 60, |view| view.why.contains("a paused host is not fenced"));
        assert_eq!(alone.state, ClusterState::Degraded);
        load.reach(200);
        cluster.is_forecast(alone.primary.unwrap().as_str(), "never all");
        cluster.lab().heal(node).unwrap();
        cluster.steady();
    }
    nothing_lost(&load.end(&cluster));

    // With another file than the plane's, the standby would not commit alone after its promotion.
    cluster.is_forecast("node-2", "automatic none");
    cluster.edit_file("cluster.yaml", "synchronous_fallback: alone", "");
    cluster.lab().kill("node-1", What::Agent).unwrap();
    cluster.lab().heal("node-1").unwrap();
    cluster.until("a forecast that names the drift", 60, |view| {
        view.losses.iter().any(|loss| loss.fails_over && loss.hint == Some(Hint::Drift))
    });
}

#[test]
fn a_paused_replay_leads_to_a_fallback_and_a_local_session_to_a_warning() {
    let mut cluster = Cluster::start(Options { regions: 1, ..lab("2+w", usual()) });
    cluster.steady_at("node-1");
    cluster.sql("node-1", &["CREATE ROLE app LOGIN", "CREATE TABLE t (n int)"]).unwrap();
    cluster.sql("node-2", &["SELECT pg_wal_replay_pause()"]).unwrap();
    // It returns only through a fallback.
    let insert = ["SET synchronous_commit = remote_apply", "INSERT INTO t VALUES (1)"];
    cluster.sql("node-1", &insert).unwrap();
    cluster.sql("node-1", &["ALTER ROLE app SET synchronous_commit = local"]).unwrap();
    cluster.until("the warning", 30, |view| {
        crate::harness::durability_warning(view).is_some_and(|why| why.contains("local"))
    });
    cluster.sql("node-1", &["ALTER ROLE app RESET synchronous_commit"]).unwrap();
    cluster.sql("node-2", &["SELECT pg_wal_replay_resume()"]).unwrap();
    cluster.steady();
}

#[test]
fn two_operators_end_the_wait_for_a_standby() {
    let mut cluster =
        Cluster::start(Options { regions: 1, agents: false, plane: false, ..lab("2+w", usual()) });
    cluster.edit_file("cluster.yaml", "synchronous_fallback: alone", "");
    crate::harness::NODES.iter().for_each(|node| cluster.lab().start_agent(node).unwrap());
    cluster.lab().start_plane().unwrap();
    cluster.steady_at("node-1");
    cluster.is_forecast("node-2", "operator none");
    let request = ["node", "commit-alone", "--reason", "the standby is gone"];
    assert_eq!(cluster.two_sign(&request).0, 3, "commits are not waiting");
    let load = cluster.load();
    for is_frozen in [false, true] {
        match is_frozen {
            true => cluster.lab().freeze("node-2", What::Postgres, true).unwrap(),
            false => cluster.lab().kill("node-2", What::Host).unwrap(),
        };
        cluster.until("waiting commits", 30, |view| view.state == ClusterState::Critical);
        let (code, out, error) = cluster.two_sign(&request);
        assert_eq!(code, 0, "{out}{error}");
        load.reach(200);
        cluster.lab().heal("node-2").unwrap();
        cluster.steady();
    }
    assert_eq!(load.end(&cluster).lost, 0);
}

#[test]
fn two_regions_without_a_witness_are_recovered_by_runbook() {
    let mut cluster = Cluster::start(lab("2+2", usual()));
    cluster.steady_at("node-1");
    cluster.is_forecast("region-1", "operator unknown");
    let load = cluster.load();
    cluster.lab().kill_region("region-1").unwrap();
    // The replacement plane has none of the old one's state.
    cluster.invariants.take().map(crate::harness::invariants::Invariants::broken);
    let home = cluster.directory.path().join("lab");
    std::fs::rename(home.join("plane/state"), home.join("plane/lost")).unwrap();
    cluster.lab().start_plane().unwrap();
    cluster.until("the failed nodes", 60, |view| view.state == ClusterState::Critical);
    let step = |words: &str| {
        let words: Vec<&str> = words.split(' ').collect();
        let line = [&["runbook", words[0], "region-failure"], &words[1..]].concat();
        comes_true(&line.join(" "), 90, || cluster.quorate(&line).0 == 0);
    };
    ["start", "done scope", "done alert", "answer wait 2", "done power-off"]
        .into_iter()
        .for_each(step);
    let line = ["node", "override", "--remove", "node-1,node-2", "--attest", "powered off"];
    comes_true("the override", 60, || cluster.two_sign(&line).0 == 0);
    ["done override", "request promote"].into_iter().for_each(step);
    let plan = cluster.until("the plan", 30, |view| view.plan.is_some()).plan.unwrap();
    assert!(matches!(plan.loss, LossAssessment::Unknown { .. }));
    cluster.quorate(&["execute", plan.digest().as_str(), "--confirm", "node-1"]);
    step("done routing");
    load.reach(200);

    for node in ["node-1", "node-2"] {
        std::fs::rename(home.join(node).join("state"), home.join(node).join("removed")).unwrap();
        cluster.lab().start_agent(node).unwrap();
        comes_true("the readmission", 90, || cluster.quorate(&["node", "readmit", node]).0 == 0);
    }
    let whole =
        cluster.until("a healthy cluster", 90, |view| view.engine_state() == ClusterState::Healthy);
    assert_eq!((whole.voters, &*primary_region(&whole)), (4, "region-2"));
    nothing_lost(&load.end(&cluster));
}

#[test]
fn a_replica_streams_from_a_standby_and_a_proxy_host_follows_the_primary() {
    let options =
        Options { regions: 1, agents: false, plane: false, pgbouncer: true, ..lab("4+w", usual()) };
    let mut cluster = Cluster::start(options);
    cluster.edit_file(
        "cluster.yaml",
        "node_id: node-4",
        "node_id: node-4\n    voting: false\n    replicate_from: node-3",
    );
    cluster.edit_file("cluster.yaml", "node_id: node-5", "node_id: node-5\n    voting: false");
    cluster.edit_file("cluster.yaml", "[node-1, node-2, node-3, node-4, node-5]", "[node-5]");
    (1..=5).for_each(|number| cluster.lab().start_agent(&format!("node-{number}")).unwrap());
    cluster.lab().start_plane().unwrap();
    let streams_from = |cluster: &Cluster, upstream: &str| {
        cluster.until(&format!("streaming from {upstream}"), 60, |view| {
            let report = view.nodes[3].report.as_ref();
            report
                .and_then(|r| r.resource.receiving_from.as_ref())
                .is_some_and(|from| from.as_str() == upstream)
                && view.nodes[3].lag_bytes.is_some_and(|lag| lag < 65_536)
        })
    };
    assert_eq!(cluster.steady_at("node-1").voters, 3);
    streams_from(&cluster, "node-3");
    assert_eq!(cluster.quorate(&["plan", "--to", "node-4"]).0, 3);
    cluster.lab().kill("node-3", What::Host).unwrap();
    streams_from(&cluster, "node-1");
    cluster.lab().heal("node-3").unwrap();
    cluster.steady();
    // The plan is verified only once the proxy host's route leads to the new primary.
    cluster.runs(&["switchover", "--to", "node-2", "--confirm", "node-1"]);
    cluster.steady();
    streams_from(&cluster, "node-3");
}

#[test]
fn an_asynchronous_cluster_shows_the_time_that_it_would_lose() {
    let mut cluster = Cluster::start(Options { nodes: 2, synchronous_standbys: 0, ..quick() });
    cluster.steady_at("node-1");
    cluster.edit_file("policy.yaml", "strategy:", "rpo_target_ms: 2000\nstrategy:");
    cluster.runs(&["reload", "--reason", "a target"]);
    let millis = |view: &ClusterView| view.exposure.map(|time| time.as_millis());
    cluster.until("a small exposure", 30, |view| millis(view).is_some_and(|ms| ms < 2_000));
    cluster.exports(&["quorate_rpo_estimate_seconds", "quorate_rpo_target_seconds"]);
    cluster.lab().stall_replication("node-2").unwrap();
    let view = cluster.until("the warning", 60, |view| !view.warnings.is_empty());
    assert!(
        view.warnings[0].contains("more than the target") && millis(&view) > Some(2_000),
        "{view:?}"
    );
    cluster.lab().heal("node-2").unwrap();
    cluster.steady();
}
