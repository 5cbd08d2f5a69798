//! A rolling restart or a change of settings. If the primary has to restart, the steps of a switchover
//! stand in the middle of the plan, and `LeaseChange` answers for them.

mod lowering;
mod plan;
mod progress;
#[cfg(test)]
mod tests;

use quorate_model::plan::{Plan, PlanKind, StepKind};
use quorate_model::state::Verdict;
use quorate_model::view::{Outcome, StepState};
use quorate_model::wording::{Begun, Moved, PartName, Progress};
use quorate_model::{Span, Timestamp, rules};

use super::lease_change::LeaseChange;
use super::{Ending, Procedure, StepStatus, Verification, epoch_change, source_change};
use crate::Run;
use crate::decision::DecisionBuilder;
use crate::handlers::{Planner, Runner};
use crate::planning::footprint::{Destination, Footprint};
use crate::planning::plans::{NoPlan, PlanRequest};
use progress::{is_early, is_own};

pub(super) use plan::STEP_MAX;
pub(crate) use progress::undo_trials;

pub(super) struct RollingChange;

fn switches(plan: &Plan) -> bool {
    plan.kind != PlanKind::Settings
}

/// The run as if it had ended with its switchover, because clients do not wait for the later steps.
fn without_late_steps(run: &Run) -> Run {
    let late = run.steps.iter().filter(|step| is_own(step.kind) && !is_early(step.kind));
    let late = Span(late.filter_map(|step| step.took).map(|took| took.0).sum());
    Run { since: run.since + late, outage_from: run.outage_from + late, ..run.clone() }
}

impl Procedure for RollingChange {
    fn draft(&self, planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        plan::draft(planner, request)
    }

    fn footprint(&self, _: &Planner<'_>, plan: &Plan) -> Footprint {
        let destination = match switches(plan) {
            true => Destination::Node(plan.to.node.clone()),
            false => Destination::Unchanged,
        };
        plan::footprint(&plan.maintenance.clone().unwrap_or_default(), destination)
    }

    fn summary(&self, plan: &Plan) -> String {
        format!("{}, loss {}", plan.title(), plan.loss.short())
    }

    fn changes(&self, planner: &Planner<'_>, plan: &Plan) -> Vec<Moved> {
        match switches(plan) {
            true => LeaseChange.changes(planner, plan),
            false => epoch_change(planner, plan)
                .into_iter()
                .chain(source_change(planner, plan, false))
                .collect(),
        }
    }

    fn failed_since(&self, planner: &Planner<'_>, _: &Plan) -> Timestamp {
        planner.now
    }

    fn start(&self, _: &mut Runner<'_>, _: &mut DecisionBuilder, _: &Run) {}

    /// No failover starts while a plan runs, so the plan ends as soon as the primary has failed.
    fn superseded(&self, planner: &Planner<'_>, run: &Run) -> Option<Ending> {
        let due = run.due()?;
        if switches(&run.plan) && !is_own(due) {
            return LeaseChange.superseded(planner, run);
        }
        let primary = if is_early(due) { run.plan.demoted()? } else { &run.plan.to.node };
        let node = planner.nodes.get(primary)?;
        let is_lost = node.verdict == Verdict::Failed
            || node.report.as_ref().is_some_and(|report| report.holding.is_none());
        let outcome = self.outcome_of_failure(planner, run, due);
        let rule = if outcome == Outcome::Aborted { rules::OVERTAKEN } else { rules::UNPROVED };
        is_lost.then(|| {
            Ending::new(rule, outcome, format!("{primary} is no longer a working primary"))
        })
    }

    fn step_status(&self, planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus {
        if is_own(kind) {
            return progress::step_status(planner, run, kind);
        }
        if switches(&run.plan) {
            return LeaseChange.step_status(planner, run, kind);
        }
        match planner
            .evidence()
            .report(&run.plan.to.node)
            .and_then(|report| planner.verifier().proof_of(run, report))
        {
            Some(proof) => StepStatus::Done(Progress::Proved { proof }),
            None if planner.now.since(run.step_since) >= plan::STEP_MAX => {
                StepStatus::Failed(Progress::WaitsForWrite)
            }
            None => StepStatus::Running(Progress::WaitsForWrite),
        }
    }

    fn replay_left(&self, planner: &Planner<'_>, run: &Run) -> Option<u64> {
        LeaseChange.replay_left(planner, run)
    }

    fn send_commands(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &mut Run,
        kind: StepKind,
    ) {
        if !is_own(kind) {
            return LeaseChange.send_commands(runner, decision, run, kind);
        }
        run.count_attempt(runner.now);
        progress::send_commands(&runner.planner(), decision, run, kind);
    }

    fn outcome_of_failure(&self, planner: &Planner<'_>, run: &Run, kind: StepKind) -> Outcome {
        if !switches(&run.plan) && kind != StepKind::Commit {
            Outcome::Aborted
        } else if is_own(kind) {
            self.outcome_of_timeout(kind)
        } else {
            LeaseChange.outcome_of_failure(planner, run, kind)
        }
    }

    fn outcome_of_timeout(&self, kind: StepKind) -> Outcome {
        if is_early(kind) { Outcome::Aborted } else { LeaseChange.outcome_of_timeout(kind) }
    }

    fn aborts_on_refusal(&self, planner: &Planner<'_>, run: &Run) -> bool {
        LeaseChange.aborts_on_refusal(planner, run)
    }

    fn irreversible_action(&self, planner: &Planner<'_>, run: &Run) -> Option<Begun> {
        LeaseChange.irreversible_action(planner, run)
    }

    fn has_interrupted(&self, planner: &Planner<'_>, run: &Run) -> bool {
        LeaseChange.has_interrupted(planner, run)
    }

    fn acting_time(&self, planner: &Planner<'_>, run: &Run) -> Span {
        planner.now.since(without_late_steps(run).since)
    }

    fn verify(&self, planner: &Planner<'_>, run: &Run) -> Result<Verification, String> {
        // Only a route that takes too long ends a run here before its last step.
        if let Some(step) = run.steps.iter().find(|step| step.state == StepState::Failed) {
            return Err(format!(
                "the plan stopped after the switchover, because a route failed: {}",
                step.found
            ));
        }
        if switches(&run.plan) {
            return LeaseChange.verify(planner, &without_late_steps(run));
        }
        let mut parts = planner.verifier().verify_role();
        parts.retain(|(name, ..)| {
            matches!(name, PartName::Consistency | PartName::Quorum | PartName::Freshness)
        });
        let written = planner
            .evidence()
            .report(&run.plan.to.node)
            .and_then(|report| planner.verifier().proof_of(run, report));
        parts.extend(written.map(|proof| proof.part(true)));
        parts.push(planner.verifier().in_time(planner.now.since(run.since)));
        parts.push((PartName::Loss, true, run.plan.loss.to_string()));
        Ok(Verification { outage: Span::ZERO, loss: Some(run.plan.loss.clone()), parts })
    }

    fn finish(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &Run,
        ending: &Ending,
    ) {
        if switches(&run.plan) && !run.due().is_some_and(is_early) {
            LeaseChange.finish(runner, decision, run, ending);
        }
    }
}
