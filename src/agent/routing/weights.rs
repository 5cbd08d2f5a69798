//! The route of a service: it keeps HAProxy's weights equal to the traffic shares that this agent has stored.

use std::time::Duration;

use tokio::sync::watch;

use super::worker::limited;
use super::{Reports, haproxy};
use crate::agent::adapter::service;
use crate::agent::http::RouterFacts;
use crate::model::route::{Backend, Route, RouteReport, Written};
use crate::model::service::Service;
use crate::probe::Checker;

/// How often the weights and the session counts are read.
const INTERVAL: Duration = Duration::from_millis(500);
/// A route that works gets a test request after this many reads.
const TEST_EVERY: u32 = 20;

pub(super) async fn run(
    (route, backend, service): (Route, Backend, Service),
    mut facts: watch::Receiver<RouterFacts>,
    reports: watch::Sender<Reports>,
) {
    let (mut checker, mut report) = (Checker::default(), RouteReport::default());
    for round in (0..TEST_EVERY).cycle() {
        let Ok(Some(shares)) =
            facts.wait_for(|facts| facts.shares.is_some()).await.map(|facts| facts.shares.clone())
        else {
            return;
        };
        let is_tested =
            round > 0 && report.epoch == shares.epoch && matches!(report.result, Some(Ok(_)));
        let attempt = async {
            let (changed, sessions) = haproxy::set_weights(&backend, &shares).await?;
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
        let _ = tokio::time::timeout(INTERVAL, facts.wait_for(is_outdated)).await;
    }
}
