//! Point-in-time recovery: a new cluster from a backup replaces this one.

mod plan;
mod progress;

use quorate_model::backup::BackupTask;
use quorate_model::command::Instruction;
use quorate_model::plan::{Plan, StepKind};
use quorate_model::view::Outcome;
use quorate_model::wording::{Begun, Moved, Refusal};
use quorate_model::{Span, Timestamp, rules};

use super::{Ending, NO_LEASE, Procedure, StepStatus, Verification, epoch_change};
use crate::Run;
use crate::decision::DecisionBuilder;
use crate::handlers::{Planner, Runner};
use crate::planning::footprint::{Destination, Footprint};
use crate::planning::plans::{NoPlan, PlanRequest};

pub(crate) use progress::cancel_restores;

pub(super) struct PointInTimeRestore;

impl Procedure for PointInTimeRestore {
    fn draft(&self, planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        plan::draft_restore(planner, request).map_err(|why| NoPlan::new(Refusal::Restore { why }))
    }

    fn footprint(&self, planner: &Planner<'_>, plan: &Plan) -> Footprint {
        let all = Vec::from_iter(planner.cluster.data_nodes().map(|node| node.node_id.clone()));
        Footprint {
            stops: vec![all.clone()],
            clones: all.iter().filter(|node| **node != plan.to.node).cloned().collect(),
            discards: all,
            is_in_place: false,
            destination: Destination::Node(plan.to.node.clone()),
        }
    }

    fn summary(&self, plan: &Plan) -> String {
        format!("{}, discarding every later commit", plan.title())
    }

    fn changes(&self, planner: &Planner<'_>, plan: &Plan) -> Vec<Moved> {
        let members = plan.restore.as_ref().map_or(&[][..], |restore| &restore.members);
        super::reinstalled(planner, members)
            .into_iter()
            .chain(epoch_change(planner, plan))
            .collect()
    }

    fn failed_since(&self, planner: &Planner<'_>, _: &Plan) -> Timestamp {
        planner.last_primary.last_writable
    }

    fn start(&self, _: &mut Runner<'_>, _: &mut DecisionBuilder, _: &Run) {}

    fn superseded(&self, planner: &Planner<'_>, run: &Run) -> Option<Ending> {
        let holder = planner.durable.holder.as_ref()?;
        let is_replaced = planner.durable.epoch.0 > run.plan.restore.as_ref()?.new_timeline.into()
            && holder.node != run.plan.to.node;
        is_replaced.then(|| {
            Ending::new(
                rules::OVERTAKEN,
                Outcome::Unknown,
                format!("{} won epoch {}", holder.node, planner.durable.epoch),
            )
        })
    }

    fn step_status(&self, planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus {
        progress::restore_step(planner, run, kind)
    }

    fn replay_left(&self, planner: &Planner<'_>, run: &Run) -> Option<u64> {
        progress::new_primary(planner, run)?.resource.replays_first
    }

    fn send_commands(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &mut Run,
        kind: StepKind,
    ) {
        match kind {
            StepKind::Check | StepKind::Recover | StepKind::Fence => {
                run.count_attempt(runner.now);
                progress::send_restore_commands(&runner.planner(), decision, run, kind);
            }
            StepKind::Verify => runner.send_step_command(
                decision,
                run,
                kind,
                run.plan.to.node.clone(),
                Instruction::Prove,
            ),
            _ => {}
        }
    }

    fn outcome_of_failure(&self, _: &Planner<'_>, _: &Run, _: StepKind) -> Outcome {
        Outcome::Aborted
    }

    fn outcome_of_timeout(&self, kind: StepKind) -> Outcome {
        match kind {
            _ if kind.precedes_fence() => Outcome::Aborted,
            _ if kind.follows_promotion() => Outcome::Unproved,
            _ => Outcome::Unknown,
        }
    }

    fn aborts_on_refusal(&self, planner: &Planner<'_>, run: &Run) -> bool {
        run.due().is_some_and(StepKind::precedes_fence)
            && progress::new_primary(planner, run).is_none()
    }

    fn irreversible_action(&self, _: &Planner<'_>, run: &Run) -> Option<Begun> {
        let is_early = run.due().is_some_and(StepKind::precedes_fence);
        (!is_early).then(|| Begun::Stop { node: run.plan.to.node.clone() })
    }

    fn has_interrupted(&self, _: &Planner<'_>, _: &Run) -> bool {
        false
    }

    fn acting_time(&self, planner: &Planner<'_>, run: &Run) -> Span {
        planner.now.since(run.since)
    }

    fn verify(&self, planner: &Planner<'_>, run: &Run) -> Result<Verification, String> {
        let report = progress::new_primary(planner, run).ok_or(NO_LEASE)?;
        Ok(Verification {
            outage: planner.now.since(run.outage_from),
            loss: Some(run.plan.loss.clone()),
            parts: progress::restore_proof(planner, run, report),
        })
    }

    fn finish(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &Run,
        ending: &Ending,
    ) {
        if ending.outcome.is_promoted() {
            runner.remember_role_change(run);
        }
        if ending.verification.is_some() {
            // The newest backups are of the history that was discarded.
            runner.backup_tasks().start_backup_task(decision, "plane", BackupTask::Full, None);
        }
    }
}
