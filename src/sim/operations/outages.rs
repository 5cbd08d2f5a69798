//! The outage of the database, and that of the applications.

use std::path::Path;

use quorate_incident::{Incidents, Observation};
use quorate_model::incident::Incident;
use quorate_model::message::Message;
use quorate_model::plan::{PlanKind, Proposal, StepKind};
use quorate_model::request::OperatorRequest;
use quorate_model::route::{RouteState, RouteStatus};
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, RunView};
use quorate_model::{Span, WallTime};

use crate::{Conditions, WarmCluster, scenario};

fn healthy_view_and_switchover() -> (ClusterView, RunView) {
    let cluster = quorate_config::cluster::parse(Path::new("c"), scenario::CLUSTER).unwrap();
    let policy = quorate_config::policy::parse(Path::new("p"), scenario::POLICY, &cluster).unwrap();
    let warm = WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, false);
    (
        warm.view(),
        warm.carry_out(OperatorRequest::Propose(Proposal::default())).unwrap().1.run.unwrap(),
    )
}

/// Observes a cluster with one route at the given seconds, and returns its incident. If the route has
/// failed at 25 s, a role change that began at 10 s ends then, after waiting 5 s for it.
fn observed(moments: &[(i64, ClusterState, RouteState)]) -> Option<Incident> {
    let (mut view, mut run) = healthy_view_and_switchover();
    (run.ended, run.rto) = (Some(WallTime(25_000)), Some(Span::secs(15)));
    (run.steps[0].kind, run.steps[0].took) = (StepKind::Route, Some(Span::secs(5)));
    let mut incidents = Incidents::default();
    for (second, state, route) in moments {
        let (name, kind) = ("pooler".into(), "pgbouncer".into());
        view.routes =
            vec![RouteStatus { name, kind, node: None, state: *route, why: Message::default() }];
        (view.state, view.made) = (*state, WallTime(second * 1_000));
        view.run = ((*second, *route) == (25, RouteState::Failed)).then(|| run.clone());
        let now =
            Observation { view: &view, wall: view.made, stabilise: Span::secs(60), drill: None };
        incidents.observe(now, &[]);
    }
    incidents.open().cloned()
}

#[test]
fn the_outage_of_applications_lasts_until_a_route_takes_a_write() {
    use RouteState::{Failed, Routed, Unknown, Updating};
    use quorate_model::state::ClusterState::{Critical, Degraded, Healthy};
    let lengths = |moments: &[_]| {
        let incident = observed(moments)?;
        let now = WallTime(100_000);
        Some(
            [incident.outage(now), incident.application_outage(now)]
                .map(|span| span.as_millis() / 1_000),
        )
    };
    let failover = [
        (0, Healthy, Routed),
        (10, Critical, Unknown),
        (14, Critical, Unknown),
        (20, Degraded, Updating),
        (25, Degraded, Failed),
        (50, Degraded, Routed),
    ];
    assert_eq!(lengths(&failover[..5]), Some([10, 90]));
    assert_eq!(lengths(&failover), Some([10, 40]));
    let dead_pooler = [
        (0, Healthy, Routed),
        (10, Degraded, Failed),
        (13, Degraded, Failed),
        (30, Healthy, Routed),
    ];
    assert_eq!(lengths(&dead_pooler[..2]), None);
    assert_eq!(lengths(&dead_pooler), Some([0, 20]));
}

#[test]
fn a_restore_of_a_healthy_cluster_is_one_incident() {
    let ((mut view, mut run), mut incidents) =
        (healthy_view_and_switchover(), Incidents::default());
    (run.body.kind, run.outcome) = (PlanKind::Restore, None);
    for second in 0..10 {
        view.run = (second >= 5).then(|| run.clone());
        let wall = WallTime(second * 1_000);
        incidents
            .observe(Observation { view: &view, wall, stabilise: Span::secs(2), drill: None }, &[]);
    }
    assert_eq!((incidents.open().map(|open| &*open.id), incidents.past.len()), (Some("inc-1"), 0));
}
