//! Status, approvals, runbooks, incidents and the audit log. The documents are those that
//! the command line prints with `--output json`.

use std::collections::BTreeMap;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query};
use axum::{Extension, Json};
use quorate_messages::{CallReply, CallRequest, HistoryRequest};
use quorate_model::incident::IncidentRequest;
use quorate_model::plan::Approval;
use quorate_model::request::OperatorRequest;
use quorate_model::runbook::RunbookRequest;
use quorate_model::view::ClusterView;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};

use super::Caller;
use super::continuity::pending;
use super::error::{ApiError, Body};

/// The most audit records in one answer.
const PAGE_MAX: usize = 1_000;

type Answer = Result<Json<Value>, ApiError>;

impl Caller {
    /// Sends a request, and returns the document in its reply.
    async fn document(&self, request: CallRequest) -> Answer {
        Ok(Json(match self.ask(request).await? {
            CallReply::Approvals { approvals, plan, simulation } => {
                let mut listing = json!(approvals);
                (listing["plan"], listing["simulation"]) = (json!(plan), json!(simulation));
                listing
            }
            CallReply::Accepted { plan } => json!({ "plan_id": plan }),
            CallReply::Runbook(run) => json!(run),
            CallReply::RunbookSource(source) => json!({ "source": source }),
            CallReply::Incident(Some(incident)) => json!(incident),
            CallReply::Incident(None) => {
                return Err(ApiError::not_found("there is no such incident"));
            }
            CallReply::Audit { records, chain } => {
                let next = records.last().map(|last| last.number + 1);
                json!({"records": records, "chain": chain, "next": next})
            }
            _ => return Err(ApiError::unexpected()),
        }))
    }
}

/// Get the whole status of the cluster, as `quorate status` prints it.
#[utoipa::path(get, path = "/api/v1/status", responses((status = 200, body = Object)))]
pub(super) async fn cluster(
    Extension(caller): Extension<Caller>,
) -> Result<Json<ClusterView>, ApiError> {
    caller.view().await.map(Json)
}

/// Get the pending plan, its approvals and the open break-glass reviews.
#[utoipa::path(get, path = "/api/v1/approvals", responses((status = 200, body = Object)))]
pub(super) async fn approvals(Extension(caller): Extension<Caller>) -> Answer {
    caller.document(CallRequest::Approvals).await
}

/// Approve the pending plan. The body is the output of `quorate sign`.
#[utoipa::path(post, path = "/api/v1/approvals", request_body = Object, responses((status = 200, body = Object)))]
pub(super) async fn approve(
    Extension(caller): Extension<Caller>,
    Body(signature): Body<Approval>,
) -> Answer {
    let plan = signature.plan.clone();
    caller.document(CallRequest::Relay { plan, executor: None, approvals: vec![signature] }).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Dismissal {
    /// The reason for the audit log.
    reason: String,
}

/// Discard the pending plan.
#[utoipa::path(post, path = "/api/v1/plans/{plan}/dismiss", params(("plan" = String, Path)), request_body = Dismissal, responses((status = 200, body = Object)))]
pub(super) async fn dismiss(
    Extension(caller): Extension<Caller>,
    Path(plan): Path<String>,
    Body(Dismissal { reason }): Body<Dismissal>,
) -> Answer {
    let plan = pending(&caller.view().await?, &plan)?;
    caller.document(CallRequest::Operate(OperatorRequest::Dismiss { plan, reason })).await
}

/// List the runbooks and their recent runs.
#[utoipa::path(get, path = "/api/v1/runbooks", responses((status = 200, body = Object)))]
pub(super) async fn runbooks(Extension(caller): Extension<Caller>) -> Answer {
    Ok(Json(json!(caller.view().await?.runbooks)))
}

/// Get a runbook's YAML.
#[utoipa::path(get, path = "/api/v1/runbooks/{id}", params(("id" = String, Path)), responses((status = 200, body = Object)))]
pub(super) async fn runbook(
    Extension(caller): Extension<Caller>,
    Path(runbook): Path<String>,
) -> Answer {
    caller.document(CallRequest::RunbookSource { runbook }).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RunParameters {
    /// Values for the runbook's parameters.
    #[serde(default)]
    params: BTreeMap<String, String>,
}

/// Start a runbook, which operators then continue in the console.
#[utoipa::path(post, path = "/api/v1/runbooks/{id}/runs", params(("id" = String, Path)), request_body = RunParameters, responses((status = 200, body = Object)))]
pub(super) async fn start_runbook(
    Extension(caller): Extension<Caller>,
    Path(runbook): Path<String>,
    Body(RunParameters { params }): Body<RunParameters>,
) -> Answer {
    caller.document(CallRequest::Runbook(RunbookRequest::Start { runbook, params })).await
}

/// List the most recent incidents.
#[utoipa::path(get, path = "/api/v1/incidents", responses((status = 200, body = Object)))]
pub(super) async fn incidents(Extension(caller): Extension<Caller>) -> Answer {
    Ok(Json(json!(caller.view().await?.incidents)))
}

/// Get one incident.
#[utoipa::path(get, path = "/api/v1/incidents/{id}", params(("id" = String, Path)), responses((status = 200, body = Object)))]
pub(super) async fn incident(
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    caller.document(CallRequest::History(HistoryRequest::Incident(Some(id)))).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Declaration {
    title: String,
}

/// Declare an incident.
#[utoipa::path(post, path = "/api/v1/incidents", request_body = Declaration, responses((status = 200, body = Object)))]
pub(super) async fn declare(
    Extension(caller): Extension<Caller>,
    Body(Declaration { title }): Body<Declaration>,
) -> Answer {
    caller.document(CallRequest::Incident(IncidentRequest::Declare { title })).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Note {
    text: String,
}

/// Add a note to an incident.
#[utoipa::path(post, path = "/api/v1/incidents/{id}/notes", params(("id" = String, Path)), request_body = Note, responses((status = 200, body = Object)))]
pub(super) async fn note(
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(Note { text }): Body<Note>,
) -> Answer {
    caller.document(CallRequest::Incident(IncidentRequest::Note { id, text })).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Page {
    /// The number of the first record: 1, or `next` of the previous answer. Default: 1.
    first: Option<u64>,
    /// The most records, up to 1000. Default: 100.
    limit: Option<usize>,
    /// The cluster, if the plane has several.
    #[serde(rename = "cluster")]
    _cluster: Option<String>,
}

/// Read the audit log, oldest record first.
#[utoipa::path(get, path = "/api/v1/audit", params(Page), responses((status = 200, body = Object)))]
pub(super) async fn audit(
    Extension(caller): Extension<Caller>,
    page: Result<Query<Page>, QueryRejection>,
) -> Answer {
    let Query(Page { first, limit, .. }) = page.map_err(ApiError::invalid)?;
    let first = first.unwrap_or(1).max(1);
    let limit = limit.unwrap_or(100);
    if limit > PAGE_MAX {
        return Err(ApiError::invalid(format!("limit is at most {PAGE_MAX}")));
    }
    caller.document(CallRequest::Audit { first, limit }).await
}
