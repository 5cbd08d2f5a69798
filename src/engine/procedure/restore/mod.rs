//! Point-in-time recovery: a new cluster from a backup replaces this one.

mod plan;
mod progress;

use super::{Ending, NO_LEASE, Procedure, StepStatus, Verification, epoch_change};
use crate::engine::decision::DecisionBuilder;
use crate::engine::planning::plans::{NoPlan, PlanRequest};
use crate::engine::{Engine, Run, rules};
use crate::model::backup::BackupTask;
use crate::model::command::Order;
use crate::model::plan::{Plan, StepKind};
use crate::model::view::Outcome;
use crate::model::words::{Begun, Moved, Refusal};
use crate::model::{NodeId, Span, Timestamp};

pub(in crate::engine) use progress::cancel_restores;

pub(super) struct PointInTimeRestore;

impl Procedure for PointInTimeRestore {
    fn draft(&self, engine: &Engine, wish: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        plan::draft_restore(engine, wish).map_err(|why| NoPlan::new(Refusal::Restore { why }))
    }

    fn summary(&self, plan: &Plan) -> String {
        format!("{}, discarding every later commit", plan.title())
    }

    fn changes(&self, engine: &Engine, plan: &Plan) -> Vec<Moved> {
        let members = plan.restore.as_ref().map_or(&[][..], |restore| &restore.members);
        let is_replaced = |node: &&NodeId| {
            engine.report(node).is_some_and(|report| !members.contains(&report.member))
        };
        let replaced = engine
            .nodes
            .keys()
            .filter(is_replaced)
            .map(|node| Moved::Reinstalled { node: node.clone() });
        replaced.chain(epoch_change(engine, plan)).collect()
    }

    fn failed_since(&self, engine: &Engine, _: &Plan) -> Timestamp {
        engine.last_primary.last_writable
    }

    fn start(&self, _: &mut Engine, _: &mut DecisionBuilder, _: &Run) {}

    fn superseded(&self, engine: &Engine, run: &Run) -> Option<Ending> {
        let holder = engine.durable.holder.as_ref()?;
        let is_replaced = engine.durable.epoch.0 > run.plan.restore.as_ref()?.new_timeline.into()
            && holder.node != run.plan.to.node;
        is_replaced.then(|| {
            Ending::new(
                rules::OVERTAKEN,
                Outcome::Unknown,
                format!("{} won epoch {}", holder.node, engine.durable.epoch),
            )
        })
    }

    fn step_status(&self, engine: &Engine, run: &mut Run, kind: StepKind) -> StepStatus {
        progress::restore_step(engine, run, kind)
    }

    fn replay_left(&self, engine: &Engine, run: &Run) -> Option<u64> {
        progress::new_primary(engine, run)?.resource.replays_first
    }

    fn send_commands(
        &self,
        engine: &mut Engine,
        making: &mut DecisionBuilder,
        run: &mut Run,
        kind: StepKind,
    ) {
        match kind {
            StepKind::Check | StepKind::Recover | StepKind::Fence => {
                run.count_attempt(engine.now);
                progress::send_restore_commands(engine, making, run, kind);
            }
            StepKind::Verify => {
                engine.send_step_command(making, run, kind, run.plan.to.node.clone(), Order::Prove)
            }
            _ => {}
        }
    }

    fn outcome_of_failure(&self, _: &Engine, _: &Run, _: StepKind) -> Outcome {
        Outcome::Aborted
    }

    fn outcome_of_timeout(&self, kind: StepKind) -> Outcome {
        match kind {
            _ if kind.precedes_fence() => Outcome::Aborted,
            _ if kind.follows_promotion() => Outcome::Unproved,
            _ => Outcome::Unknown,
        }
    }

    fn aborts_on_refusal(&self, engine: &Engine, run: &Run) -> bool {
        run.due().is_some_and(StepKind::precedes_fence)
            && progress::new_primary(engine, run).is_none()
    }

    fn irreversible_action(&self, _: &Engine, run: &Run) -> Option<Begun> {
        let is_early = run.due().is_some_and(StepKind::precedes_fence);
        (!is_early).then(|| Begun::Stop { node: run.plan.to.node.clone() })
    }

    fn has_interrupted(&self, _: &Engine, _: &Run) -> bool {
        false
    }

    fn acting_time(&self, engine: &Engine, run: &Run) -> Span {
        engine.now.since(run.since)
    }

    fn verify(&self, engine: &Engine, run: &Run) -> Result<Verification, String> {
        let report = progress::new_primary(engine, run).ok_or(NO_LEASE)?;
        Ok(Verification {
            outage: engine.now.since(run.outage_from),
            loss: Some(run.plan.loss.clone()),
            parts: progress::restore_proof(engine, run, report),
        })
    }

    fn finish(
        &self,
        engine: &mut Engine,
        making: &mut DecisionBuilder,
        run: &Run,
        ending: &Ending,
    ) {
        if ending.outcome.is_promoted() {
            engine.remember_role_change(run);
        }
        if ending.verification.is_some() {
            // The newest backups are of the history that was discarded.
            engine.start_backup_task(making, "plane", BackupTask::Full, None);
        }
    }
}
