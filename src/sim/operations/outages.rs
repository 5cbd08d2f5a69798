//! The outage of the database, and that of the applications.

use std::path::Path;

use crate::engine::PersonOrder;
use crate::incident::{Incidents, Observation};
use crate::model::incident::Incident;
use crate::model::plan::{Proposal, StepKind};
use crate::model::route::{RouteState, RouteStatus};
use crate::model::view::ClusterState;
use crate::model::{Span, WallTime};
use crate::sim::{Conditions, WarmCluster, scenario};

/// Observes a cluster with one route at the given seconds, and returns its incident. If the route has
/// failed at 25 s, a role change that began at 10 s ends then, after waiting 5 s for it.
fn observed(moments: &[(i64, ClusterState, RouteState)]) -> Option<Incident> {
    let cluster = crate::config::cluster::parse(Path::new("c"), scenario::CLUSTER).unwrap();
    let policy = crate::config::policy::parse(Path::new("p"), scenario::POLICY, &cluster).unwrap();
    let stand = WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, false);
    let mut run =
        stand.carry_out(PersonOrder::Propose(Proposal::default())).unwrap().1.run.unwrap();
    (run.ended, run.rto) = (Some(WallTime(25_000)), Some(Span::secs(15)));
    (run.steps[0].kind, run.steps[0].took) = (StepKind::Route, Some(Span::secs(5)));
    let mut view = stand.view();
    let mut incidents = Incidents::default();
    for (second, state, route) in moments {
        let (name, kind) = ("pooler".into(), "pgbouncer".into());
        view.routes =
            vec![RouteStatus { name, kind, node: None, state: *route, why: String::new() }];
        (view.state, view.made) = (*state, WallTime(second * 1_000));
        view.run = Some(run.clone()).filter(|_| (*second, *route) == (25, RouteState::Failed));
        let now =
            Observation { view: &view, wall: view.made, stabilise: Span::secs(60), drill: None };
        incidents.observe(now, &[]);
    }
    incidents.open().cloned()
}

#[test]
fn the_outage_of_applications_lasts_until_a_route_takes_a_write() {
    use ClusterState::{Critical, Degraded, Healthy};
    use RouteState::{Failed, Routed, Unknown, Updating};
    let lengths = |moments: &[_]| {
        let (incident, now) = (observed(moments)?, WallTime(100_000));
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
