//! An evacuation that this process drives, across several independent planes.

use std::time::{Duration, Instant};

use quorate_access::ApprovalKey;
use quorate_client::node_changes::GOOD_FOR_MS;
use quorate_config::Identity;
use quorate_engine::evacuation::{self, FleetPlan, FleetRun, Move};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::request::OperatorRequest;
use quorate_model::{ClusterId, Digest, WallTime};
use quorate_os as os;
use quorate_os::errln;

use super::PlaneConnection;
use crate::submission::PATIENCE;

/// Executes the waves in order. If this process exits, running role changes continue and no new
/// ones start.
pub(super) async fn carry_out(
    endpoints: &[PlaneConnection],
    plan: FleetPlan,
    identity: &Identity,
    key: &ApprovalKey,
    reason: &str,
) -> FleetRun {
    let mut run = FleetRun::new(plan);
    let mut running: Vec<(ClusterId, Digest, Instant)> = vec![];
    while !run.is_over() {
        for m in run.due() {
            let Some(endpoint) = endpoints.iter().find(|d| d.view.cluster == m.cluster) else {
                continue;
            };
            run.began(&m.cluster);
            errln!("quorate: {}: {}", m.cluster, m.summary);
            match begin(endpoint, &m, identity, key, reason).await {
                Ok(digest) => running.push((m.cluster.clone(), digest, Instant::now())),
                Err(why) => {
                    errln!("quorate: {}: {}", m.cluster, crate::output::text(&why.to_string()));
                    run.failed(&m.cluster, why);
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        for (cluster, digest, since) in std::mem::take(&mut running) {
            let Some(endpoint) = endpoints.iter().find(|d| d.view.cluster == cluster) else {
                continue;
            };
            // Keep waiting if a plane is briefly unreachable: its agents continue.
            let seen = match endpoint.client.call(&CallRequest::View).await {
                Ok(CallReply::View(view)) => view.run.filter(|r| r.plan == digest),
                _ => None,
            };
            match seen {
                Some(seen) if seen.outcome.is_some() => run.ran(&cluster, &seen),
                Some(seen) if seen.is_preparing() => {
                    running.push((cluster, digest, Instant::now()));
                }
                _ if since.elapsed() > PATIENCE => run.failed(
                    &cluster,
                    "unknown: timed out waiting for the result; check `quorate status`".into(),
                ),
                _ => running.push((cluster, digest, since)),
            }
        }
    }
    run
}

/// Requests a plan from the cluster's plane, and executes it if it still matches the role change
/// that was shown.
async fn begin(
    endpoint: &PlaneConnection,
    m: &Move,
    identity: &Identity,
    key: &ApprovalKey,
    reason: &str,
) -> std::result::Result<Digest, String> {
    let (plan, digest) = match endpoint.client.call(&CallRequest::Operate(m.request(reason))).await
    {
        Ok(CallReply::Plan { plan, digest }) => (plan, digest),
        Ok(CallReply::Refused(refused)) => return Err(refused.to_string()),
        Ok(other) => return Err(format!("unexpected answer: {other:?}")),
        Err(e) => return Err(e.to_string()),
    };
    evacuation::still_fits(m, &plan)?;
    let demoted = plan.demoted().cloned().ok_or("the plan demotes no node")?;
    let expires = WallTime(os::wall().0 + GOOD_FOR_MS);
    let approval = key
        .approve(digest.clone(), &identity.name, reason, expires)
        .map_err(|e| format!("signing: {e}"))?;
    let instruction = OperatorRequest::Execute {
        plan: digest.clone(),
        demoted: demoted.as_str().to_owned(),
        approval,
    };
    match endpoint.client.call(&CallRequest::Operate(instruction)).await {
        Ok(CallReply::Accepted { .. }) => Ok(digest),
        Ok(CallReply::Refused(refused)) => Err(refused.to_string()),
        Ok(other) => Err(format!("unexpected answer: {other:?}")),
        Err(e) if e.outcome_unknown => Err(format!("unknown: {e}; the plan may be running")),
        Err(e) => Err(e.to_string()),
    }
}
