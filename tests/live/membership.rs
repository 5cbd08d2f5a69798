//! Voter membership: a node is removed, returns with empty disks and a new identity, and is added
//! again. Also evacuation, and `why`, `verify` and `replay` against a running plane.

use quorate_lab::measure::{self, Event};
use quorate_lab::{Options, What};
use quorate_model::view::ClusterView;

use crate::harness::{Cluster, nothing_lost, quick};

fn voters(view: &ClusterView) -> usize {
    let holder = view.nodes.iter().filter_map(|n| n.report.as_ref()).find(|r| r.holding.is_some());
    holder.map_or(0, |r| r.vote.members.len())
}

#[test]
fn a_node_leaves_comes_back_reinstalled_and_is_readmitted() {
    let mut cluster = Cluster::start(quick());
    cluster.steady_at("node-1");
    let (code, _, err) = cluster.quorate(&["node", "remove", "node-1"]);
    assert_eq!(code, 3, "the primary cannot remove itself: {err}");
    // The agent refuses until it has verified the other standby's connection itself.
    let removes = || cluster.quorate(&["node", "remove", "node-3", "--reason", "new disks"]).0 == 0;
    cluster.until("node-3 may be removed", 20, |v| voters(v) == 2 || removes());
    cluster.until("two voters", 20, |v| voters(v) == 2);
    let member = |v: &ClusterView| {
        v.nodes
            .iter()
            .find(|n| n.node.as_str() == "node-3")
            .and_then(|n| n.report.as_ref())
            .map(|r| r.member.clone())
    };
    let former = member(&cluster.until("node-3 reports", 10, |v| member(v).is_some()));
    // With two voters left, neither its WAL nor its vote is needed, so the host can go.
    cluster.lab().kill("node-3", What::Host).unwrap();
    for directory in ["data", "state"] {
        std::fs::remove_dir_all(cluster.directory.path().join("lab/node-3").join(directory))
            .unwrap();
    }
    cluster.lab().heal("node-3").unwrap();
    cluster
        .until("the reinstalled node reports", 30, |v| member(v).is_some() && member(v) != former);
    cluster.runs(&["node", "add", "node-3"]);
    cluster.until("three voters, all healthy", 60, |v| voters(v) == 3 && measure::is_steady(v));
    // The new node counts: its acknowledgements prove zero data loss in a failover.
    nothing_lost(&cluster.once(Event::Kill));
    cluster.steady();
}

#[test]
fn a_region_is_evacuated_by_a_fleet_plan() {
    let cluster = Cluster::start(Options { regions: 3, ..quick() });
    let before = cluster.steady_at("node-1").primary.unwrap();
    // A freshly cloned server may respond slowly for a moment.
    cluster.until("an eligible candidate in region-3", 30, |_| {
        let observe = ["evacuate", "--leave", "region-1", "--to", "region-3", "--dry-run"];
        cluster.quorate(&observe).0 == 0
    });
    let plan = cluster.runs(&[
        "evacuate",
        "--leave",
        "region-1",
        "--to",
        "region-3",
        "--dry-run",
        "--output",
        "table",
    ]);
    assert!(
        plan.contains("wave 1    lab") && plan.contains("node-1 → node-3 (region-3)"),
        "{plan}"
    );
    let (code, _, err) = cluster.quorate(&["evacuate", "--leave", "region-4", "--dry-run"]);
    assert!(code == 1 && err.contains("no cluster has a node in region \"region-4\""), "{err}");
    let (code, _, err) =
        cluster.quorate(&["evacuate", "--leave", "region-1", "--confirm", "region-2"]);
    assert!(code == 1 && err.contains("nothing was done"), "{err}");
    let done = cluster.runs(&[
        "evacuate",
        "--leave",
        "region-1",
        "--to",
        "region-3",
        "--confirm",
        "region-1",
        "--output",
        "table",
    ]);
    assert!(done.contains("lab                  moved"), "{done}");
    let after = cluster.steady();
    assert_eq!((before.as_str(), after.primary.unwrap().as_str()), ("node-1", "node-3"));
    let again =
        cluster.runs(&["evacuate", "--leave", "region-1", "--dry-run", "--output", "table"]);
    assert!(
        again.contains("stays     lab                  primary node-3 is in region-3"),
        "{again}"
    );
}

#[test]
fn the_plane_explains_verifies_and_its_journal_replays() {
    let mut cluster = Cluster::start(quick());
    cluster.steady();
    nothing_lost(&cluster.once(Event::Kill));
    cluster.steady();
    let why = cluster.runs(&["why", "--output", "table"]);
    assert!(why.contains("no role change: ") && why.contains(" is primary and "), "{why}");
    assert!(why.contains("rule 408"), "recent decisions are listed: {why}");
    let verified = cluster.runs(&["verify", "--output", "table"]);
    assert!(verified.contains("confidence 100 of 100 (very_high)"), "{verified}");
    cluster.until("the simulator's forecast", 150, |v| v.outlook.forecast.is_some());
    let plan = cluster.runs(&["plan", "--output", "table"]);
    assert!(plan.contains("rollback"), "{plan}");
    let digest = plan.split_whitespace().nth(1).unwrap().to_owned();
    let dry = cluster.runs(&["execute", &digest, "--dry-run", "--output", "table"]);
    assert!(dry.contains("still valid and would be executed now"), "{dry}");
    let journal = cluster.directory.path().join("lab/plane/state/plane.sqlite");

    let journal = journal.display().to_string();
    let (code, _, err) = cluster.quorate(&["replay", &journal, "--output", "table"]);
    assert!(code == 0 && err.contains("identical to the recorded ones"), "{err}");
    let policy = cluster.directory.path().join("manual.yaml");
    std::fs::write(&policy, "policy_id: manual\nname: Manual\nstrategy: manual\n").unwrap();
    let tested = cluster.runs(&[
        "backtest",
        &journal,
        "--policy",
        &policy.display().to_string(),
        "--runs",
        "20",
        "--output",
        "table",
    ]);
    assert!(
        tested.contains("   removed  ") && tested.contains("     added  "),
        "a manual policy would have waited: {tested}"
    );
}
