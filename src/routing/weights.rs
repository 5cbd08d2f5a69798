//! The route of a service: it gives the traffic shares that this agent has stored to HAProxy or to a
//! command.

use std::sync::Arc;
use std::time::Duration;

use quorate_adapter::service;
use quorate_model::route::{Method, Route, RouteReport, Written};
use quorate_model::service::Service;
use quorate_model::share::Shares;
use quorate_model::topology::Cluster;
use quorate_probe::Checker;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::facts::RouterFacts;
use crate::worker::limited;
use crate::{Reports, haproxy, program};

/// How often the weights and the session counts are read.
const INTERVAL: Duration = Duration::from_millis(500);
/// A route that works gets a test request after this many reads.
const TEST_EVERY: u32 = 20;
/// A command's weights cannot be read back, so it is run again this often.
const REPAIR: Duration = Duration::from_secs(60);
/// DNS providers limit the rate of requests.
const COMMAND_RETRY: Duration = Duration::from_secs(5);

fn variables(cluster: &Cluster, route: &Route, shares: &Shares) -> [(&'static str, String); 4] {
    let total = shares.of.values().sum::<u64>().max(1);
    let nodes = cluster.data_nodes().map(|node| {
        // Rounded up, so that a small share still gets traffic.
        let share = shares.of.get(&node.node_id).map_or(0, |units| (units * 100).div_ceil(total));
        json!({"node": node.node_id, "region": node.region, "host": node.hostname, "share": share})
    });
    [
        ("QUORATE_CLUSTER", cluster.cluster_id.to_string()),
        ("QUORATE_ROUTE", route.name.clone()),
        ("QUORATE_EPOCH", shares.epoch.to_string()),
        ("QUORATE_SHARES", serde_json::Value::from_iter(nodes).to_string()),
    ]
}

pub(super) async fn run(
    (route, cluster, service): (Route, Arc<Cluster>, Service),
    mut facts: watch::Receiver<RouterFacts>,
    reports: watch::Sender<Reports>,
) {
    let (mut checker, mut report) = (Checker::default(), RouteReport::default());
    // The epoch that the command last applied, and when.
    let mut ran: Option<(_, Instant)> = None;
    for round in (0..TEST_EVERY).cycle() {
        let Ok(Some(shares)) =
            facts.wait_for(|facts| facts.shares.is_some()).await.map(|facts| facts.shares.clone())
        else {
            return;
        };
        let is_tested =
            round > 0 && report.epoch == shares.epoch && matches!(report.result, Some(Ok(_)));
        let attempt = async {
            let (changed, sessions) = match &route.method {
                Method::Haproxy(backend) => haproxy::set_weights(backend, &shares).await?,
                Method::Command(command)
                    if ran.is_none_or(|(epoch, at)| {
                        epoch != shares.epoch || at.elapsed() > REPAIR
                    }) =>
                {
                    program::run(command, &variables(&cluster, &route, &shares), "").await?;
                    ran = Some((shares.epoch, Instant::now()));
                    (true, Default::default())
                }
                _ => Default::default(),
            };
            if changed || !is_tested {
                let tested =
                    service::check(&mut checker, &service, (&route.client.host, route.client.port))
                        .await;
                tested.map_err(|why| format!("the test request failed: {why}"))?;
            }
            Ok(sessions)
        };
        let is_outdated = |facts: &RouterFacts| facts.shares.as_ref() != Some(&shares);
        let result = tokio::select! {
            result = limited(route.timeout, attempt) => result,
            _ = facts.wait_for(is_outdated) => continue,
        };
        if let Some(why) = result.as_ref().err().filter(|_| !matches!(report.result, Some(Err(_))))
        {
            tracing::warn!(
                route = route.name,
                "cannot apply the shares of epoch {}: {why}",
                shares.epoch
            );
        }
        (report.epoch, report.sessions) = (shares.epoch, result.clone().unwrap_or_default());
        report.result = Some(result.map(|_| Written::default()));
        reports.send_if_modified(|all| {
            all.insert(route.name.clone(), report.clone()).as_ref() != Some(&report)
        });
        let pause = match (&route.method, &report.result) {
            (Method::Command(_), Some(Err(_))) => COMMAND_RETRY,
            _ => INTERVAL,
        };
        let _ = tokio::time::timeout(pause, facts.wait_for(is_outdated)).await;
    }
}
