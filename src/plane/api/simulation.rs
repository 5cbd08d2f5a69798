//! `/api/v1/continuity/simulate`: a built-in scenario on a simulated copy of the cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use axum::{Extension, Json};
use quorate_messages::CallRequest;
use quorate_model::NotDone;
use quorate_model::digest::digest_of;
use quorate_model::topology::{Cluster, Policy};
use quorate_model::view::{Outcome as RunOutcome, RunView, StepState};
use quorate_model::wording::PartName;
use quorate_sim as sim;
use quorate_sim::scenario::{self, requirements};
use quorate_sim::{Conditions, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::continuity::{Timings, resolve};
use super::error::{ApiError, Body};
use super::{Caller, millis};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SimulateRequest {
    /// The cluster's id, or a whole `cluster.yaml` as JSON. Default: the plane's cluster.
    cluster: Option<Value>,
    /// The policy's id, or a whole `policy.yaml` as JSON. Default: the running policy.
    policy: Option<Value>,
    /// A name from `quorate simulate --list`. Default: `primary_failure`.
    scenario: Option<String>,
    /// The same seed gives the same result. Default: 1.
    seed: Option<u64>,
}

/// The last role change of the simulation.
#[derive(Serialize, ToSchema)]
pub(super) struct SimulatedFailover {
    execution_id: String,
    success: bool,
    actions_executed: usize,
    total_duration_ms: u64,
}

/// The verification of that role change.
#[derive(Serialize, ToSchema)]
pub(super) struct Verification {
    report_id: String,
    passed: bool,
    consistency_ok: bool,
    policy_ok: bool,
    quorum_ok: bool,
}

#[derive(Serialize, ToSchema)]
pub(super) struct SimulateReply {
    request_id: String,
    scenario: String,
    seed: u64,
    /// Whether every invariant held and the scenario's expectations were met.
    success: bool,
    /// The violated invariants and unmet expectations.
    problems: Vec<String>,
    /// The longest time without an acknowledged write, in simulated time.
    outage_ms: u64,
    lost_writes: usize,
    /// Null if no role change ended.
    failover: Option<SimulatedFailover>,
    /// Null if no role change was verified.
    verification: Option<Verification>,
    timings_ms: Timings,
}

fn play((cluster, policy): &(Cluster, Policy), name: &str, seed: u64) -> Result<Outcome, ApiError> {
    let text = scenario::named(name).ok_or_else(|| {
        let names: Vec<&str> = scenario::NAMED.iter().map(|(name, _)| *name).collect();
        ApiError::not_found(format!(
            "there is no scenario {name:.64}; there are {}",
            names.join(", ")
        ))
    })?;
    let scenario = scenario::parse(Path::new(name), text, cluster).map_err(ApiError::invalid)?;
    let lacks = requirements::lacks(cluster, policy, &scenario.needs);
    if !lacks.is_empty() {
        let why = format!("{name} cannot run on this cluster; it needs {}", lacks.join("; "));
        return Err(NotDone::new("scenario", why).into());
    }
    Ok(sim::run(cluster, policy, &Conditions::default(), &scenario, seed))
}

fn verification(run: &RunView, id: &str) -> Option<Verification> {
    let passed = |part| run.verification.iter().any(|(name, passed, _)| *name == part && *passed);
    (!run.verification.is_empty()).then(|| Verification {
        report_id: format!("verify-{id}"),
        passed: run.outcome == Some(RunOutcome::Verified),
        consistency_ok: passed(PartName::Consistency),
        policy_ok: passed(PartName::Policy),
        quorum_ok: passed(PartName::Quorum),
    })
}

/// Simulate a failure. The real cluster is not touched.
#[utoipa::path(post, path = "/api/v1/continuity/simulate", request_body = SimulateRequest, responses((status = 200, body = SimulateReply)))]
pub(super) async fn simulate(
    Extension(caller): Extension<Caller>,
    Body(request): Body<SimulateRequest>,
) -> Result<Json<SimulateReply>, ApiError> {
    caller.ask(CallRequest::Simulation).await?;
    let setup = &caller.running().setup;
    let stage = resolve(
        (&setup.cluster, &setup.policy),
        request.cluster.as_ref(),
        request.policy.as_ref(),
    )?;
    let permit = Arc::clone(&caller.api.simulating).try_acquire_owned();
    let permit = permit.map_err(|_| ApiError::too_many("another simulation is running"))?;
    let (name, seed) =
        (request.scenario.unwrap_or_else(|| "primary_failure".into()), request.seed.unwrap_or(1));
    let id = format!("sim-{}", digest_of(&(&stage, &name, seed)).short());
    let began = Instant::now();
    // The turn lasts as long as the work, even if the caller hangs up.
    let played = tokio::task::spawn_blocking(move || (play(&stage, &name, seed), drop(permit)).0);
    let outcome = played.await.map_err(|_| ApiError::unexpected())??;
    let violations = outcome.violations.iter().map(|v| format!("{}: {}", v.law, v.seen));
    let problems: Vec<String> = violations.chain(outcome.unmet).collect();
    Ok(Json(SimulateReply {
        scenario: outcome.scenario,
        seed,
        success: problems.is_empty(),
        problems,
        outage_ms: outcome.outage.as_millis(),
        lost_writes: outcome.lost.len(),
        verification: outcome.run.as_ref().and_then(|run| verification(run, &id)),
        failover: outcome.run.map(|run| SimulatedFailover {
            execution_id: id,
            success: run.outcome == Some(RunOutcome::Verified),
            actions_executed: run.steps.iter().filter(|step| step.state == StepState::Done).count(),
            total_duration_ms: run.age.as_millis(),
        }),
        timings_ms: Timings {
            total: millis(caller.began),
            simulation: Some(millis(began)),
            ..Timings::default()
        },
        request_id: caller.request_id,
    }))
}
