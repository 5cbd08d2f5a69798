//! The endpoint's answers for views of a simulated cluster.

use std::path::Path;

use quorate_config as config;
use quorate_model::plan::{Plan, PlanKind, Proposal};
use quorate_model::request::OperatorRequest;
use quorate_model::state::Verdict;
use quorate_model::view::{Outcome, RunView};
use quorate_sim::{Conditions, whatif};

use super::*;

const START: Timestamp = Timestamp(0);

/// A healthy cluster, and a plan for it.
fn healthy() -> (ClusterView, Plan) {
    let cluster =
        config::cluster::read(Path::new("../../packaging/examples/cluster.yaml")).unwrap();
    let policy = config::policy::read(Path::new("../../packaging/examples/policy.yaml"), &cluster);
    let conditions = Conditions::default();
    let warm = whatif::declared(&cluster, &policy.unwrap(), &conditions, Span::secs(2), false);
    (warm.view(), warm.propose(OperatorRequest::Propose(Proposal::default())).unwrap())
}

fn run(plan: &Plan, number: u64, kind: PlanKind, outcome: Option<Outcome>) -> RunView {
    let body = Plan { number, kind, ..plan.clone() };
    RunView {
        late_transfer: None,
        interrupted: false,
        losses: None,
        plan: body.digest(),
        body,
        steps: vec![],
        age: Span::millis(100),
        outcome,
        ended: None,
        rto: Some(Span::millis(2_600)),
        times: None,
        rpo: None,
        fence: None,
        verification: vec![],
        confidence: 0,
        authority: None,
        why: String::new(),
    }
}

/// The value of the sample with this name and these labels besides `cluster`.
fn value(snapshot: &Snapshot, now: Timestamp, name: &str, labels: &str) -> Option<f64> {
    let sample = format!("{name}{{cluster=\"orders\"{labels}}} ");
    let page = snapshot.metrics(now).into_text();
    page.lines().find_map(|line| line.strip_prefix(&sample)?.parse().ok())
}

#[test]
fn each_execution_is_counted_once_and_not_again_after_a_restart() {
    let (mut view, plan) = healthy();
    view.run = Some(run(&plan, 1, PlanKind::Failover, Some(Outcome::Verified)));
    let mut snapshot = Snapshot::new(view.clone(), START);
    view.nodes[1].verdict = Verdict::Suspect;
    for (number, kind, outcome) in [
        (1, PlanKind::Failover, Some(Outcome::Verified)),
        (2, PlanKind::Failover, Some(Outcome::Aborted)),
        (3, PlanKind::Failover, None),
        (3, PlanKind::Failover, Some(Outcome::Verified)),
        (3, PlanKind::Failover, Some(Outcome::Verified)),
        (4, PlanKind::Switchover, Some(Outcome::Verified)),
    ] {
        view.run = Some(run(&plan, number, kind, outcome));
        snapshot.counters.count(&view);
    }
    for (name, labels, expected) in [
        ("failover_success_total", "", 2.0),
        ("failover_executions_total", ",status=\"failure\"", 1.0),
        ("failover_failures_total", ",reason=\"aborted\"", 1.0),
        ("failover_failures_total", ",reason=\"rolled_back\"", 0.0),
        ("failover_execution_ms_bucket", ",status=\"success\",le=\"50\"", 0.0),
        ("failover_execution_ms_bucket", ",status=\"success\",le=\"100\"", 2.0),
        ("failover_total", "", 1.0),
        ("failover_duration_seconds_sum", "", 2.6),
        ("continuity_health_check_errors", ",node=\"node-2\",type=\"suspect\"", 1.0),
    ] {
        assert_eq!(value(&snapshot, START, name, labels), Some(expected), "{name}{labels}");
    }
}

#[test]
fn a_stalled_plane_does_not_report_a_healthy_cluster() {
    let snapshot = Snapshot::new(healthy().0, START);
    for (now, live, healthy) in [(START, 1.0, Some(3.0)), (START + Span::secs(6), 0.0, None)] {
        assert_eq!(value(&snapshot, now, "quorate_plane_live", ""), Some(live));
        assert_eq!(value(&snapshot, now, "continuity_nodes_healthy", ""), healthy);
        let (code, _) = health::check("/health/deep", snapshot.current(now)).unwrap();
        assert_eq!(code.is_success(), healthy.is_some());
    }
}

#[test]
fn a_plane_without_a_primary_is_live_but_not_ready() {
    let view = ClusterView { primary: None, ..healthy().0 };
    assert_eq!(health::check("/health/live", Some(&view)).unwrap().0, StatusCode::OK);
    let (code, body) = health::check("/health/ready", Some(&view)).unwrap();
    assert_eq!((code.as_u16(), body["checks"]["database"].as_str()), (503, Some("fail")));
}

#[test]
fn every_metric_is_in_the_manual() {
    let page = Snapshot::new(healthy().0, START).metrics(START).into_text();
    let manual = std::fs::read_to_string("../../docs/reference/metrics.md").unwrap();
    let names = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let missing: Vec<_> = names.filter(|name| !manual.contains(&format!("`{name}`"))).collect();
    assert_eq!(missing, [""; 0]);
}

#[test]
fn a_standby_exports_its_counters_as_zero() {
    let page = Metrics::merge(&[of_standby(&"c".into())]).into_text();
    assert!(page.contains("failover_total{cluster=\"c\"} 0\n"), "{page}");
}

#[test]
fn a_cluster_that_waits_for_its_turn_is_unknown_but_not_hung() {
    let world =
        quorate_engine::testing::World::steady(quorate_model::topology::Strategy::Automatic);
    let mut snapshot = Snapshot::new(world.engine.view().clone(), Timestamp(0));
    let now = Timestamp(0) + Span::secs(10);
    assert!(snapshot.current(now).is_none() && !snapshot.is_hung(now));
    assert!(snapshot.is_hung(now + TURN_WITHIN));
    snapshot.turn_since = Some(Timestamp(0));
    assert!(snapshot.is_hung(now));
}
