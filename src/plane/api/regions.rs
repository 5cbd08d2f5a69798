//! `/failover/{region}` and `/status`: role changes in terms of regions. Times are in seconds.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Extension, Json};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::plan::{Approval, Proposal, StepKind};
use quorate_model::view::ClusterView;
use quorate_model::{DatabaseKind, Digest, NodeId, NotDone};
use quorate_os as os;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Caller;
use super::continuity::Ended;
use super::error::{ApiError, Body};

/// The longest failover of tier 0, in seconds.
const TIER_0_MAX: f64 = 5.0;

#[derive(Serialize, ToSchema)]
pub(super) struct RegionStatus {
    /// The primary's region; null if there is no primary.
    current_region: Option<String>,
    primary_node_id: Option<String>,
    timestamp: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FailoverRequest {
    /// The reason for the audit log.
    reason: Option<String>,
    /// The output of `quorate sign`: the executor's first, then any approvers'. Without any, the
    /// plan is only created.
    #[serde(default)]
    #[schema(value_type = Vec<Object>)]
    signatures: Vec<Approval>,
}

/// The time of each stage; null if the plan had no such step, or did not reach it.
#[derive(Default, Serialize, ToSchema)]
pub(super) struct Stages {
    /// The primary's checkpoint and the preparation of the target.
    health_check: Option<f64>,
    /// Fencing, the election and the promotion.
    database_promotion: Option<f64>,
    /// The promotion of Redis after PostgreSQL's, or the whole change of a cluster with Redis alone.
    redis_failover: Option<f64>,
    /// Pointing the standbys and the routes at the new primary.
    routing_update: Option<f64>,
    validation: Option<f64>,
}

#[derive(Default, Serialize, ToSchema)]
pub(super) struct FailoverReply {
    success: bool,
    target_region: String,
    plan_id: String,
    total_failover_time: Option<f64>,
    /// Whether it succeeded in less than 5 s.
    tier0_compliant: bool,
    steps: Stages,
    /// With PostgreSQL and Redis: the data-loss assessments, as `postgres` and `redis`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    data_loss: Option<serde_json::Value>,
    timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Caller {
    fn region_of(&self, node: &NodeId) -> Option<String> {
        Some(self.running().setup.cluster.node(node)?.region.clone())
    }

    /// Creates a plan for the best candidate in the region.
    async fn plan_for(
        &self,
        view: &ClusterView,
        region: &str,
        reason: String,
    ) -> Result<Digest, ApiError> {
        let is_there = |node: &NodeId| self.region_of(node).as_deref() == Some(region);
        if view.primary.as_ref().is_some_and(is_there) {
            return Err(NotDone::new("plan", format!("the primary is already in {region}")).into());
        }
        let CallReply::Why(why) = self.ask(CallRequest::Why { within: Default::default() }).await?
        else {
            return Err(ApiError::unexpected());
        };
        let there = why.candidates.iter().filter(|candidate| is_there(&candidate.node));
        let best = there.min_by_key(|candidate| (!candidate.eligible, candidate.rank));
        let best = best
            .ok_or_else(|| ApiError::not_found(format!("there is no standby in {region:.64}")))?;
        Ok(self
            .propose(Proposal { to: Some(best.node.clone()), reason, ..Proposal::default() })
            .await?
            .1)
    }
}

/// Get the primary's region.
#[utoipa::path(get, path = "/status", responses((status = 200, body = RegionStatus)))]
pub(super) async fn current_region(
    Extension(caller): Extension<Caller>,
) -> Result<Json<RegionStatus>, ApiError> {
    let view = caller.view().await?;
    Ok(Json(RegionStatus {
        current_region: view.primary.as_ref().and_then(|node| caller.region_of(node)),
        primary_node_id: view.primary.map(|node| node.to_string()),
        timestamp: view.made.rfc3339(),
    }))
}

/// Move the primary to a region. The first call creates the plan; repeat it with the signatures.
#[utoipa::path(post, path = "/failover/{region}", params(("region" = String, Path)), request_body = FailoverRequest, responses(
    (status = 200, description = "The execution has ended; see `success`.", body = FailoverReply),
    (status = 202, description = "The plan needs signatures, or is still running.", body = FailoverReply),
))]
pub(super) async fn failover(
    Extension(caller): Extension<Caller>,
    Path(region): Path<String>,
    Body(FailoverRequest { reason, signatures }): Body<FailoverRequest>,
) -> Result<(StatusCode, Json<FailoverReply>), ApiError> {
    let view = caller.view().await?;
    let pending =
        view.plan.as_ref().filter(|plan| caller.region_of(&plan.to.node).as_ref() == Some(&region));
    let plan = match pending {
        Some(plan) => plan.digest(),
        None if signatures.is_empty() => {
            caller
                .plan_for(&view, &region, reason.unwrap_or_else(|| "requested over HTTP".into()))
                .await?
        }
        None => {
            return Err(NotDone::new("plan", format!("no plan for {region:.64} is pending")).into());
        }
    };
    let (status, result) = if signatures.is_empty() {
        let hint = format!(
            "run `quorate sign {}`, and repeat this request with the signatures",
            plan.short()
        );
        (StatusCode::ACCEPTED, FailoverReply { error: Some(hint), ..FailoverReply::default() })
    } else if let Some(mut ended) = caller.execute(&plan, signatures).await? {
        // Clients are not interrupted while the target is warmed.
        ended
            .steps
            .retain(|step| !pending.is_some_and(|plan| plan.is_warming(step.kind, &step.node)));
        (StatusCode::OK, result(&ended, view.engine))
    } else {
        let error = Some("unknown: the plan is still running; see /api/v1/status".into());
        (StatusCode::ACCEPTED, FailoverReply { error, ..FailoverReply::default() })
    };
    let plan_id = plan.as_str().into();
    let timestamp = os::wall().rfc3339();
    Ok((status, Json(FailoverReply { target_region: region, plan_id, timestamp, ..result })))
}

fn result(ended: &Ended, engine: DatabaseKind) -> FailoverReply {
    use StepKind::*;
    let seconds = |of: &dyn Fn(StepKind) -> bool| {
        let took = ended.steps.iter().filter(|step| of(step.kind)).filter_map(|step| step.took);
        took.reduce(|a, b| a + b).map(|sum| sum.as_millis() as f64 / 1e3)
    };
    let success = ended.is_verified();
    let total = seconds(&|_| true);
    let change = seconds(&|kind| matches!(kind, Fence | Claim | Promote));
    FailoverReply {
        success,
        total_failover_time: total,
        tier0_compliant: success && total.is_some_and(|total| total < TIER_0_MAX),
        steps: Stages {
            health_check: seconds(&|kind| matches!(kind, Checkpoint | Arm | Pause)),
            database_promotion: change.filter(|_| engine != DatabaseKind::Redis),
            redis_failover: seconds(&|kind| kind == Redis)
                .or(change.filter(|_| engine == DatabaseKind::Redis)),
            routing_update: seconds(&|kind| matches!(kind, Follow | Shift | Drain | Keep | Route)),
            validation: seconds(&|kind| kind == Verify),
        },
        data_loss: ended.record.record.data.get("losses").cloned(),
        error: (!success).then(|| ended.record.record.text.clone()),
        ..FailoverReply::default()
    }
}
