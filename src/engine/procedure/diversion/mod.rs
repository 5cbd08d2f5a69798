//! A diversion: the poolers pause, the links drain, and the poolers resume at the other cluster. The
//! controller checks that cluster beforehand, because an engine sees only its own.

mod automatic;
mod plan;
#[cfg(test)]
mod tests;

use quorate_model::command::{Command, Instruction};
use quorate_model::plan::{Plan, StepKind};
use quorate_model::state::Verdict;
use quorate_model::view::{Outcome, StepState};
use quorate_model::wording::{Begun, Moved, PartName, Progress, Proof};
use quorate_model::{Span, Timestamp};

use super::{Ending, Procedure, StepStatus, Verification, epoch_change};
use crate::Run;
use crate::decision::DecisionBuilder;
use crate::execution::run::step_id;
use crate::handlers::{Planner, Runner};
use crate::planning::footprint::{Destination, Footprint};
use crate::planning::plans::{NoPlan, PlanRequest};

pub(super) struct ClientDiversion;

fn drain_status(planner: &Planner<'_>, run: &Run) -> StepStatus {
    let say = |message: &str| Progress::Doing { reported: message.into() };
    if planner.routing().has_resumed(run) {
        return StepStatus::Failed(say("PgBouncer resumed before the links had drained"));
    }
    let drain = planner
        .evidence()
        .report(&run.plan.to.node)
        .and_then(|report| report.logical.as_ref()?.drain.as_ref());
    match drain.filter(|(plan, _)| *plan == run.digest).and_then(|(_, result)| result.as_ref()) {
        Some(Ok(())) => StepStatus::Done(say("every commit before the pause has arrived")),
        Some(Err(why)) => StepStatus::Failed(say(why)),
        None => StepStatus::Running(say("waiting for the links")),
    }
}

fn is_routing(run: &Run) -> bool {
    run.due().is_none_or(|due| due == StepKind::Route)
}

impl Procedure for ClientDiversion {
    fn draft(&self, planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        plan::draft(planner, request)
    }

    fn footprint(&self, _: &Planner<'_>, plan: &Plan) -> Footprint {
        let peer = plan.diversion.as_ref().and_then(|diversion| diversion.to.as_ref());
        Footprint::sending_clients_to(Destination::Cluster(peer.unwrap_or(&plan.cluster).clone()))
    }

    fn summary(&self, plan: &Plan) -> String {
        format!("{}, loss {}", plan.title(), plan.loss.short())
    }

    fn changes(&self, planner: &Planner<'_>, plan: &Plan) -> Vec<Moved> {
        let needs_primary = plan.divert().is_some_and(|divert| divert.back || !divert.skips_drain);
        let failure = super::source_change(planner, plan, false).filter(|_| needs_primary);
        epoch_change(planner, plan).into_iter().chain(failure).collect()
    }

    fn failed_since(&self, planner: &Planner<'_>, plan: &Plan) -> Timestamp {
        if plan.is_automatic_diversion() { planner.last_primary.last_writable } else { planner.now }
    }

    fn start(&self, _: &mut Runner<'_>, _: &mut DecisionBuilder, _: &Run) {}

    fn superseded(&self, planner: &Planner<'_>, run: &Run) -> Option<Ending> {
        let primary = &run.plan.to.node;
        (!is_routing(run) && planner.nodes.get(primary)?.verdict == Verdict::Failed).then(|| {
            Ending::new(
                quorate_model::rules::OVERTAKEN,
                Outcome::Aborted,
                format!("{primary} has failed"),
            )
        })
    }

    fn step_status(&self, planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus {
        match kind {
            StepKind::Pause => planner.routing().pause_step(run, &[]),
            StepKind::Drain => drain_status(planner, run),
            _ if run.plan.diversion == Some(planner.routing().diversion()) => {
                planner.routing().route_step(run)
            }
            _ => StepStatus::Running(Progress::WaitsForAgent),
        }
    }

    fn replay_left(&self, _: &Planner<'_>, _: &Run) -> Option<u64> {
        None
    }

    fn send_commands(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &mut Run,
        kind: StepKind,
    ) {
        run.count_attempt(runner.now);
        if kind == StepKind::Pause {
            return runner.routing().send_pause(decision, run);
        }
        let id = format!("{}/{}", step_id(run, kind), run.attempts);
        let drains = kind == StepKind::Drain;
        let instruction = Instruction::Divert {
            plan: Box::new(run.plan.clone()),
            approvals: run.approvals.clone(),
            drains,
        };
        for report in runner
            .evidence()
            .fresh_reports()
            .filter(|report| !drains || report.member == run.plan.to)
        {
            decision.repeat(
                report.member.node.clone(),
                Command { id: id.clone(), instruction: instruction.clone() },
            );
        }
    }

    fn outcome_of_failure(&self, _: &Planner<'_>, _: &Run, _: StepKind) -> Outcome {
        Outcome::Aborted
    }

    fn outcome_of_timeout(&self, _: StepKind) -> Outcome {
        Outcome::Aborted
    }

    fn aborts_on_refusal(&self, _: &Planner<'_>, run: &Run) -> bool {
        !is_routing(run)
    }

    fn irreversible_action(&self, _: &Planner<'_>, run: &Run) -> Option<Begun> {
        is_routing(run).then_some(Begun::Diversion)
    }

    fn has_interrupted(&self, _: &Planner<'_>, _: &Run) -> bool {
        false
    }

    fn acting_time(&self, planner: &Planner<'_>, run: &Run) -> Span {
        planner.now.since(run.since)
    }

    fn verify(&self, planner: &Planner<'_>, run: &Run) -> Result<Verification, String> {
        let took = planner.now.since(run.since);
        let loss = run.plan.loss.clone();
        let limit = planner
            .cluster
            .routes
            .iter()
            .filter_map(|route| Some(route.pooler()?.pause_limit))
            .min();
        if run.steps.len() > 1 && run.due().is_none() && Some(took) > limit {
            return Err("the clients have moved, but the pause may have ended first; \
                 run quorate link verify"
                .into());
        }
        // After the loss of this cluster, its quorum is beside the point.
        let mut parts = planner.verifier().verify_role();
        parts.retain(|(name, held, _)| {
            *held && matches!(name, PartName::Quorum | PartName::Freshness)
        });
        // A quorum from the last report of a lost primary proves nothing.
        if parts.iter().all(|(name, ..)| *name != PartName::Freshness) {
            parts.clear();
        }
        for step in run
            .steps
            .iter()
            .filter(|step| step.state == StepState::Done && step.kind != StepKind::Pause)
        {
            let name =
                if step.kind == StepKind::Drain { PartName::Consistency } else { PartName::Write };
            parts.push((name, true, step.found.clone()));
        }
        parts.extend([
            planner.verifier().in_time(took),
            Proof::Lost { loss: loss.clone() }.part(true),
        ]);
        let outage = if run.plan.is_automatic_diversion() {
            planner.now.since(run.outage_from)
        } else {
            took
        };
        Ok(Verification { outage, loss: Some(loss), parts })
    }

    fn finish(&self, runner: &mut Runner<'_>, _: &mut DecisionBuilder, run: &Run, _: &Ending) {
        if run.plan.is_automatic_diversion()
            && run.plan.diversion == Some(runner.routing().diversion())
        {
            runner.remember_role_change(run);
        }
    }
}
