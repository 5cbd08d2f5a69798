//! Several clusters on one plane.

use std::process::Command;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use quorate_config::Identity;
use quorate_lab::{Lab, Options, What, measure};
use quorate_model::{ClusterId, rules};
use quorate_wire::Client;
use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Cluster, comes_true, quick};

pub(crate) const IDS: [&str; 3] = ["lab", "lab-2", "lab-3"];

impl Cluster {
    /// Each cluster that a user sees, with its state.
    fn listed(&self, user: &str) -> Vec<String> {
        let list: Value = serde_json::from_str(&self.runs_as(user, &["status"])).unwrap();
        let entry = |c: &Value| {
            format!("{} {}", c["cluster"].as_str().unwrap(), c["state"].as_str().unwrap())
        };
        list["clusters"].as_array().unwrap().iter().map(entry).collect()
    }
}

fn curl(arguments: &[&str]) -> String {
    let output = Command::new("curl").args(["--silent", "--noproxy", "*"]).args(arguments).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

#[test]
fn three_clusters_lose_their_primaries_at_once_and_all_recover() {
    let mut cluster = Cluster::start(Options { clusters: 3, ..quick() });
    cluster.lab().kill_plane().unwrap();
    cluster.edit_file("plane/plane.yaml", "", "max_concurrent_failovers: 1\n");
    cluster.lab().start_plane().unwrap();
    let before = IDS.map(|id| cluster.until_in(id, "calm", measure::is_steady).primary.unwrap());
    let dir = cluster.lab().dir().to_owned();
    let labs: Vec<Lab> =
        [Lab::open(&dir).unwrap()].into_iter().chain(cluster.lab().others()).collect();
    for (lab, primary) in labs.iter().zip(&before) {
        lab.kill(primary.as_str(), What::Host).unwrap();
    }
    let mut runs = vec![];
    for ((id, lab), former) in IDS.iter().zip(&labs).zip(&before) {
        let view = cluster.until_in(id, "a verified failover", |view| {
            view.run.as_ref().is_some_and(|run| run.outcome.is_some())
                && view.primary.as_ref().is_some_and(|primary| primary != former)
        });
        assert!(view.records.iter().all(|r| r.record.cluster.as_str() == *id));
        cluster.runtime.block_on(lab.target().prepare(Duration::from_secs(30))).unwrap();
        let newest = |rule| view.records.iter().rev().filter(move |r| r.record.rule == rule);
        // A decision's time is read before it waits for its turn, so it can precede another run's last step.
        let (began, served) = (newest(rules::PLAN_RUNS).next(), newest(rules::STEP_DONE).nth(1));
        runs.push((began.unwrap().record.at, served.unwrap().record.at));
    }
    runs.sort();
    assert!(runs.is_sorted_by(|earlier, later| earlier.1 <= later.0), "one at a time: {runs:?}");
}

#[test]
fn a_late_plane_suspects_no_node_and_still_notices_a_lost_one() {
    let mut cluster = Cluster::start(Options { simulated: true, ..quick() });
    cluster.invariants.take().unwrap().broken();
    let primary = cluster.steady().primary.unwrap();
    // The detector needs some samples.
    let before = cluster.until("ten heartbeats", 60, |view| {
        measure::is_steady(view) && view.nodes.iter().all(|node| node.lag_history.len() >= 10)
    });
    let plane = cluster.lab().plane_pid().unwrap();
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let throttle = std::thread::spawn(move || {
        let goes_on = |signal, ms| {
            quorate_os::signal(plane, signal);
            stopped.recv_timeout(Duration::from_millis(ms)) == Err(RecvTimeoutError::Timeout)
        };
        // Shorter than the pause that the engine treats as a stall.
        while goes_on(Signal::STOP, 850) & goes_on(Signal::CONT, 700) {}
    });
    let late = cluster.until("ten pauses", 60, |view| view.made.0 > before.made.0 + 15_000);
    let new = late.records.iter().filter(|r| r.number > before.record_count);
    let blamed: Vec<_> = new
        .filter(|r| r.record.data["to"] == "suspect" || r.record.data["to"] == "failed")
        .collect();
    assert!(blamed.is_empty(), "{blamed:?}");

    cluster.lab().kill(primary.as_str(), What::Host).unwrap();
    cluster
        .until("a failover", 90, |view| view.primary.as_ref().is_some_and(|new| *new != primary));
    drop(stop);
    throttle.join().unwrap();
    let store = cluster.lab().dir().join("plane/state/plane.sqlite");
    cluster.runs(&["replay", store.to_str().unwrap()]);
}

#[test]
fn clusters_keep_their_users_their_faults_and_their_nodes_to_themselves() {
    let mut cluster = Cluster::start(Options { clusters: 3, simulated: true, ..quick() });
    cluster.invariants.take().unwrap().broken();
    IDS.iter().for_each(|id| drop(cluster.until_in(id, "calm", measure::is_steady)));
    let dir = cluster.lab().dir().to_owned();

    let (code, _, error) = cluster.quorate(&["hold", "--for", "1h", "--reason", "which?"]);
    assert!(code == 1 && error.contains("name one with --cluster"), "{error}");
    assert_eq!(cluster.quorate(&["execute", "--cluster", "lab-2"]).0, 2, "no plan is named");
    cluster.lab().others()[1].kill("node-3", What::Host).unwrap();
    comes_true("lab-3 is listed first", 60, || cluster.listed("operator")[0] == "lab-3 degraded");
    assert_eq!(cluster.quorate(&["status", "--check"]).0, 6);
    cluster.lab().others()[1].heal("node-3").unwrap();
    cluster.until_in("lab-3", "calm", measure::is_steady);

    let refused = cluster.quorate(&["evacuate", "--leave", "local", "--dry-run"]).1;
    assert!(IDS.iter().all(|id| refused.contains(id)), "{refused}");

    // The auditor becomes an operator of one cluster, and loses the others.
    cluster.edit_file(
        "allowlist.yaml",
        "roles: [auditor, viewer]",
        "roles: [operator], clusters: [lab-2]",
    );
    let (_, _, warning) =
        cluster.quorate(&["reload", "--cluster", "lab", "--reason", "a new team"]);
    assert!(warning.contains("leaves them out: lab-2, lab-3"), "{warning}");
    cluster.runs(&["reload", "--reason", "a new team"]);
    comes_true("only lab-2 is listed", 60, || cluster.listed("auditor") == ["lab-2 healthy"]);
    for (id, code) in [("lab-2", 0), ("lab-3", 3)] {
        assert_eq!(
            cluster
                .quorate_as("auditor", &["reset-limits", "--cluster", id, "--reason", "r\nforged"])
                .0,
            code
        );
    }
    let log = std::fs::read_to_string(dir.join("plane.log")).unwrap();
    assert!(log.contains(r"r\nforged") && !log.contains("\nforged"), "{log}");

    // Both clusters have a node-1, and one's certificate is refused by the other's agents.
    let agents = &cluster.identity.clusters;
    let mut node = Identity { plane: String::new(), ..cluster.identity.clone() };
    (node.tls.cert, node.tls.key) =
        (dir.join("node-1/tls/cert.pem"), dir.join("node-1/tls/key.pem"));
    for (id, answers) in [("lab", true), ("lab-2", false)] {
        let address = &agents[&ClusterId::new(id)][&quorate_model::NodeId::new("node-2")];
        let hello = async || {
            Client::new(address, "node-2", &node.tls)?
                .exchange(&quorate_messages::PeerMessage::Hello)
                .await
        };
        // On a busy machine, a handshake may time out.
        let is_answered = || cluster.runtime.block_on(hello()).is_ok();
        if answers {
            comes_true("the own cluster's answer", 30, is_answered);
        } else {
            assert!(!is_answered(), "{id}");
        }
    }

    let token = format!(
        "Authorization: Bearer {}",
        std::fs::read_to_string(dir.join("service/token")).unwrap()
    );
    let url = format!(
        "http://{}/api/v1/continuity/status",
        cluster.lab().plane_api_address(false).unwrap()
    );
    assert!(curl(&["-H", &token, "-d", "{}", &url]).contains("several clusters"));
    assert!(
        curl(&["-H", &token, "-d", r#"{"cluster": "lab-2"}"#, &url])
            .contains(r#""cluster_id":"lab-2""#)
    );
    let monitoring = cluster.lab().plane_http_address().unwrap();
    let metrics = curl(&[&format!("http://{monitoring}/metrics")]);
    assert_eq!(
        [
            metrics.matches("# TYPE quorate_plane_live").count(),
            metrics.matches("quorate_plane_live{").count()
        ],
        [1, 3]
    );

    // A cluster is removed and added again, and keeps its audit log.
    let (listed, hidden) = (dir.join("plane/clusters/lab-3"), dir.join("plane/clusters/.lab-3"));
    std::fs::rename(&listed, &hidden).unwrap();
    assert_eq!(cluster.quorate_as("auditor", &["reload", "--reason", "not mine"]).0, 3);
    cluster.runs(&["reload", "--reason", "retired"]);
    assert_eq!(cluster.listed("operator").len(), 2);
    let (program, identity) = (env!("CARGO_BIN_EXE_quorate"), cluster.lab().identity("operator"));
    let command = format!("{program} console --identity {}", identity.display());
    let console = crate::harness::Terminal::start(80, 24, &command);
    console.wait("2 CLUSTERS");
    std::fs::rename(&hidden, &listed).unwrap();
    cluster.runs(&["reload", "--reason", "back"]);
    console.wait("3 CLUSTERS");
    drop(console);
    let log = cluster.runs(&["audit", "--cluster", "lab-3"]);
    assert!(
        log.contains("removed the cluster from the plane: retired")
            && log.contains("added the cluster")
    );

    // A wrong pin that every cluster refuses does not lock anyone out.
    let pinned = format!("name: node-2, fingerprint: 'sha256:{}',", "0".repeat(64));
    cluster.edit_file("allowlist.yaml", "name: node-2,", &pinned);
    cluster.edit_file("allowlist.yaml", "name: plane,", "name: plain,");
    quorate_os::signal(cluster.lab().plane_pid().unwrap(), rustix::process::Signal::HUP);
    cluster.until("the refusal", 30, |v| {
        v.records.iter().any(|r| r.record.text.contains("no longer be allowed"))
    });
    (node.plane, node.tls.cert, node.tls.key) = (
        cluster.identity.plane.clone(),
        dir.join("node-2/tls/cert.pem"),
        dir.join("node-2/tls/key.pem"),
    );
    // A host reads the status of its own cluster only.
    for (id, answers) in [("lab", true), ("lab-2", false)] {
        node.cluster = Some(ClusterId::new(id));
        let asked = async { Client::of(&node)?.call(&quorate_messages::CallRequest::View).await };
        assert_eq!(cluster.runtime.block_on(asked).is_ok(), answers, "{id}");
    }
    cluster.edit_file("allowlist.yaml", &pinned, "name: node-2,");
    cluster.edit_file("allowlist.yaml", "name: plain,", "name: plane,");

    // One cluster's broken file stops only that cluster, and only until it is fixed.
    cluster.lab().kill_plane().unwrap();
    cluster.edit_file("lab-2/policy.yaml", "strategy", "stratgey");
    cluster.lab().start_plane().unwrap();
    cluster.until_in("lab-3", "calm", measure::is_steady);
    assert_eq!(cluster.listed("operator")[0], "lab-2 unknown");
    assert!(cluster.runs(&["status"]).contains("policy.yaml:3"));
    let (code, plan, _) = cluster.quorate(&["evacuate", "--leave", "local", "--dry-run"]);
    assert!(code == 3 && plan.contains("policy.yaml:3") && plan.contains("lab-3"), "{plan}");
    assert!(curl(&[&format!("http://{monitoring}/health/live")]).ends_with(r#""status":"pass"}"#));
    cluster.edit_file("lab-2/policy.yaml", "stratgey", "strategy");
    cluster.until_in("lab-2", "calm", measure::is_steady);
}
