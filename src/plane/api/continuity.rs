//! `/api/v1/continuity/plan`, `execute` and `status`.

use std::path::Path;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use axum::{Extension, Json};
use quorate_audit::fields::audit_id;
use quorate_config as config;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::plan::{Approval, Plan, Proposal};
use quorate_model::record::{ChainedRecord, RecordKind};
use quorate_model::request::OperatorRequest;
use quorate_model::state::Verdict;
use quorate_model::topology::{Cluster, Policy};
use quorate_model::view::{ClusterView, StepState, StepView, band};
use quorate_model::{Digest, NodeId, NotDone, rules};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::error::{ApiError, Body};
use super::{Caller, millis};
use crate::monitoring::has_quorum;

/// How long a request waits for the end of an execution.
const EXECUTION_MAX: Duration = Duration::from_secs(180);

/// A cluster or a policy in a request: its id, an object with only its id, or the whole file as JSON.
enum Given<'a> {
    Id(&'a str),
    Whole(String),
}

impl<'a> Given<'a> {
    fn of(value: &'a Value, key: &str) -> Self {
        let only_id =
            value.as_object().filter(|keys| keys.len() == 1).and_then(|keys| keys.get(key));
        only_id.unwrap_or(value).as_str().map_or_else(|| Self::Whole(value.to_string()), Self::Id)
    }
}

/// The cluster and the policy that a request means. What it leaves out is the running one.
pub(super) fn resolve(
    (running, policy): (&Cluster, &Policy),
    asked_cluster: Option<&Value>,
    asked_policy: Option<&Value>,
) -> Result<(Cluster, Policy), ApiError> {
    let unknown = |what, id: &str, known: &str| {
        ApiError::not_found(format!("there is no {what} {id:.64}; this plane has {known}"))
    };
    let cluster = match asked_cluster.map(|value| Given::of(value, "cluster_id")) {
        Some(Given::Id(id)) if id != running.cluster_id.as_str() => {
            return Err(unknown("cluster", id, running.cluster_id.as_str()));
        }
        Some(Given::Whole(text)) => {
            config::cluster::parse(Path::new("cluster"), &text).map_err(ApiError::invalid)?
        }
        _ => running.clone(),
    };
    let policy = match asked_policy.map(|value| Given::of(value, "policy_id")) {
        Some(Given::Id(id)) if id != policy.policy_id => {
            return Err(unknown("policy", id, &policy.policy_id));
        }
        Some(Given::Whole(text)) => config::policy::parse(Path::new("policy"), &text, &cluster)
            .map_err(ApiError::invalid)?,
        _ => policy.clone(),
    };
    Ok((cluster, policy))
}

impl Caller {
    /// The view, if the request means the running cluster and policy. The caller's permission is
    /// checked first, because the errors name both.
    async fn view_of(
        &self,
        cluster: Option<&Value>,
        policy: Option<&Value>,
    ) -> Result<ClusterView, ApiError> {
        let view = self.view().await?;
        let setup = &self.running().setup;
        let (cluster, policy) = resolve((&setup.cluster, &setup.policy), cluster, policy)?;
        if cluster != setup.cluster || policy != setup.policy {
            let why = "the cluster or policy differs from the running one, which only a simulation \
                       accepts. Hint: send their ids";
            return Err(NotDone::new("configuration", why).into());
        }
        Ok(view)
    }

    pub(super) async fn propose(&self, proposal: Proposal) -> Result<(Plan, Digest), ApiError> {
        match self.ask(CallRequest::Operate(OperatorRequest::Propose(proposal))).await? {
            CallReply::Plan { plan, digest } => Ok((*plan, digest)),
            _ => Err(ApiError::unexpected()),
        }
    }

    /// Submits the signatures, and waits for the plan's outcome; `None` if that takes too long.
    pub(super) async fn execute(
        &self,
        plan: &Digest,
        signatures: Vec<Approval>,
    ) -> Result<Option<Ended>, ApiError> {
        let mut signatures = signatures.into_iter();
        let Some(executor) = signatures.next() else {
            let why = format!(
                "an execution needs signatures. Hint: run `quorate sign {}`, and send its output in \
                 signatures: the executor's first, then any approvers'",
                plan.short()
            );
            return Err(NotDone::new("approval", why).into());
        };
        let executor = Some(executor);
        let approvals = signatures.collect();
        self.ask(CallRequest::Relay { plan: plan.clone(), executor, approvals }).await?;
        let ended = self.cluster.published.until(|view| Ended::find(view, plan));
        Ok(tokio::time::timeout(EXECUTION_MAX, ended).await.ok().flatten())
    }
}

/// The outcome of an execution.
pub(super) struct Ended {
    pub(super) record: ChainedRecord,
    pub(super) steps: Vec<StepView>,
    /// `None` if another plan has run since.
    confidence: Option<u64>,
}

impl Ended {
    fn find(view: &ClusterView, plan: &Digest) -> Option<Self> {
        let ends = |r: &&ChainedRecord| {
            r.record.kind() == RecordKind::Outcome && r.record.data["plan"] == plan.as_str()
        };
        let record = view.records.iter().rfind(ends)?.clone();
        let steps =
            serde_json::from_str(&record.record.data["steps"].to_string()).unwrap_or_default();
        let confidence =
            view.run.as_ref().filter(|run| run.plan == *plan).map(|run| run.confidence);
        Some(Self { record, steps, confidence })
    }

    pub(super) fn is_verified(&self) -> bool {
        self.record.record.rule == rules::VERIFIED
    }

    fn count(&self, state: StepState) -> usize {
        self.steps.iter().filter(|step| step.state == state).count()
    }
}

/// The pending plan's digest, if `prefix` names it.
pub(super) fn pending(view: &ClusterView, prefix: &str) -> Result<Digest, ApiError> {
    if prefix.len() < 8 {
        return Err(ApiError::invalid(
            "plan: expected a plan_id, or at least its first 8 characters",
        ));
    }
    let digest =
        view.plan.as_ref().map(Plan::digest).filter(|digest| digest.as_str().starts_with(prefix));
    digest.ok_or_else(|| NotDone::new("plan", format!("plan {prefix:.64} is not pending")).into())
}

/// The time spent on a request, in milliseconds.
#[derive(Default, Serialize, ToSchema)]
pub(super) struct Timings {
    pub(super) total: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) planning: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) execution: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) simulation: Option<f64>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PlanRequest {
    /// The cluster's id. Default: the plane's cluster.
    cluster: Option<Value>,
    /// The policy's id. Default: the running policy.
    policy: Option<Value>,
    /// The reason for the audit log.
    trigger_reason: Option<String>,
    /// The node to promote. Default: the best candidate.
    target: Option<String>,
    /// Allows the plan even if the data loss is unknown.
    #[serde(default)]
    accept_unknown_loss: bool,
    /// Does not wait for the new primary's cache to be warmed.
    #[serde(default)]
    skip_warming: bool,
    /// Allows a switchover that loses these: `unlogged_tables`, `logical_slots` or `redis_keys`.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    accept_loss: Vec<quorate_model::avoidable_loss::LossKind>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct PlanReply {
    request_id: String,
    /// The plan's digest, which `quorate sign` takes.
    plan_id: String,
    cluster_id: String,
    policy_id: String,
    primary_node_id: Option<String>,
    failover_target_id: String,
    /// The sum of the steps' time limits. An execution is usually much faster.
    estimated_total_ms: u64,
    action_count: usize,
    timings_ms: Timings,
    /// The whole plan, with its steps, candidates and data-loss assessment.
    #[schema(value_type = Object)]
    plan: Plan,
}

/// Create a plan. The cluster does not change until it is executed.
#[utoipa::path(post, path = "/api/v1/continuity/plan", request_body = PlanRequest, responses((status = 200, body = PlanReply)))]
pub(super) async fn plan(
    Extension(caller): Extension<Caller>,
    Body(request): Body<PlanRequest>,
) -> Result<Json<PlanReply>, ApiError> {
    caller.view_of(request.cluster.as_ref(), request.policy.as_ref()).await?;
    let proposal = Proposal {
        to: request.target.map(NodeId::new),
        reason: request.trigger_reason.unwrap_or_else(|| "requested over HTTP".into()),
        accept_unknown_loss: request.accept_unknown_loss,
        skip_warming: request.skip_warming,
        accept_loss: request.accept_loss,
        ..Proposal::default()
    };
    let began = Instant::now();
    let (plan, digest) = caller.propose(proposal).await?;
    Ok(Json(PlanReply {
        plan_id: digest.as_str().into(),
        cluster_id: plan.cluster.to_string(),
        policy_id: caller.running().setup.policy.policy_id.clone(),
        primary_node_id: plan.demoted().map(ToString::to_string),
        failover_target_id: plan.to.node.to_string(),
        estimated_total_ms: plan.steps.iter().map(|step| step.budget.as_millis()).sum(),
        action_count: plan.steps.len(),
        timings_ms: Timings {
            total: millis(caller.began),
            planning: Some(millis(began)),
            ..Timings::default()
        },
        plan,
        request_id: caller.request_id,
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ExecuteRequest {
    /// A `plan_id`, or the whole answer of the plan route.
    plan: Value,
    /// Only checks that the plan would be executed now. Signatures are not submitted.
    #[serde(default)]
    dry_run: bool,
    /// The output of `quorate sign`: the executor's first, then any approvers'.
    #[serde(default)]
    #[schema(value_type = Vec<Object>)]
    signatures: Vec<Approval>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Confidence {
    /// From 0 to 100.
    score: u64,
    /// `very_high`, `high`, `medium` or `low`.
    band: &'static str,
}

#[derive(Serialize, ToSchema)]
pub(super) struct ExecuteReply {
    request_id: String,
    /// Null in a dry run.
    execution_id: Option<String>,
    plan_id: String,
    dry_run: bool,
    /// Whether the role change was verified with a real write, or the dry run passed.
    success: bool,
    /// What happened, including any data loss.
    outcome: String,
    actions_executed: usize,
    actions_failed: usize,
    total_duration_ms: u64,
    /// The audit record of the outcome; null if there is none yet.
    audit_id: Option<String>,
    confidence: Option<Confidence>,
    timings_ms: Timings,
}

/// Execute the pending plan, and wait for the outcome.
#[utoipa::path(post, path = "/api/v1/continuity/execute", request_body = ExecuteRequest, responses(
    (status = 200, description = "The execution has ended; see `success`.", body = ExecuteReply),
    (status = 202, description = "It is still running after 180 s.", body = ExecuteReply),
))]
pub(super) async fn execute(
    Extension(caller): Extension<Caller>,
    Body(ExecuteRequest { plan, dry_run, signatures }): Body<ExecuteRequest>,
) -> Result<(StatusCode, Json<ExecuteReply>), ApiError> {
    let named = [&plan, &plan["plan_id"], &plan["digest"]].into_iter().find_map(Value::as_str);
    let plan = pending(&caller.view().await?, named.unwrap_or_default())?;
    let began = Instant::now();
    let ended = if dry_run {
        caller.ask(CallRequest::DryRun { plan: plan.as_str().into() }).await?;
        None
    } else {
        caller.execute(&plan, signatures).await?
    };
    let (status, outcome) = match &ended {
        Some(ended) => (StatusCode::OK, ended.record.record.text.as_str()),
        None if dry_run => (StatusCode::OK, "the plan would be executed now; nothing was done"),
        None => (StatusCode::ACCEPTED, "unknown: the plan is still running; see /api/v1/status"),
    };
    let ended = ended.as_ref();
    let id = |ChainedRecord { number, record, .. }: &ChainedRecord| {
        audit_id(record.cluster.as_str(), record.wall, *number)
    };
    let reply = ExecuteReply {
        execution_id: (!dry_run).then(|| format!("exec-{}", plan.short())),
        plan_id: plan.as_str().into(),
        dry_run,
        success: dry_run || ended.is_some_and(Ended::is_verified),
        outcome: outcome.into(),
        actions_executed: ended.map_or(0, |ended| ended.count(StepState::Done)),
        actions_failed: ended.map_or(0, |ended| ended.count(StepState::Failed)),
        total_duration_ms: ended
            .iter()
            .flat_map(|e| &e.steps)
            .filter_map(|s| s.took)
            .map(|t| t.as_millis())
            .sum(),
        audit_id: ended.map(|ended| id(&ended.record)),
        confidence: ended
            .and_then(|e| e.confidence)
            .map(|score| Confidence { score, band: band(score) }),
        timings_ms: Timings {
            total: millis(caller.began),
            execution: Some(millis(began)),
            ..Timings::default()
        },
        request_id: caller.request_id,
    };
    Ok((status, Json(reply)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct StatusRequest {
    /// The cluster's id. Default: the plane's cluster.
    cluster: Option<Value>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct StatusReply {
    request_id: String,
    cluster_id: String,
    /// `HEALTHY`, `DEGRADED`, `CRITICAL` or `UNKNOWN`.
    state: &'static str,
    total_nodes: usize,
    healthy_nodes: usize,
    quorum_size: usize,
    /// Whether a quorum of the voters grants a primary's lease.
    has_quorum: bool,
    primary_node_id: Option<String>,
    timings_ms: Timings,
}

/// Summarise the cluster's state.
#[utoipa::path(post, path = "/api/v1/continuity/status", request_body = StatusRequest, responses((status = 200, body = StatusReply)))]
pub(super) async fn status(
    Extension(caller): Extension<Caller>,
    Body(request): Body<StatusRequest>,
) -> Result<Json<StatusReply>, ApiError> {
    let view = caller.view_of(request.cluster.as_ref(), None).await?;
    Ok(Json(StatusReply {
        cluster_id: view.cluster.to_string(),
        state: view.state.word(),
        total_nodes: view.nodes.len(),
        healthy_nodes: view.nodes.iter().filter(|node| node.verdict == Verdict::Healthy).count(),
        quorum_size: view.quorum,
        has_quorum: has_quorum(&view),
        primary_node_id: view.primary.map(|node| node.to_string()),
        timings_ms: Timings { total: millis(caller.began), ..Timings::default() },
        request_id: caller.request_id,
    }))
}
