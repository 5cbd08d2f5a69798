//! A major upgrade of PostgreSQL. The plane has every node checked, pauses the poolers and tells the
//! primary to stop. The agents then upgrade, decide and resume without it (`agent::machine::upgrade`).

mod plan;
mod progress;

use quorate_model::backup::BackupTask;
use quorate_model::command::Instruction;
use quorate_model::plan::{Plan, StepKind};
use quorate_model::upgrade::{Survey, Upgrade};
use quorate_model::view::Outcome;
use quorate_model::wording::{Begun, Moved, PartName};
use quorate_model::{Span, Timestamp};

use super::lease_change::LeaseChange;
use super::{Ending, NO_LEASE, Procedure, StepStatus, Verification, epoch_change, reinstalled};
use crate::decision::DecisionBuilder;
use crate::handlers::{Planner, Runner};
use crate::planning::footprint::{Destination, Footprint};
use crate::planning::plans::{NoPlan, PlanRequest};
use crate::{Engine, Run};

pub(crate) use progress::{cancel_upgrades, request_abort};

impl Engine {
    /// The obstacles that no single host shows.
    pub fn survey_upgrade(&self, wanted: &Upgrade) -> Survey {
        Survey { obstacles: plan::obstacles(&self.planner(), wanted), ..Survey::default() }
    }
}

pub(super) struct MajorUpgrade;

fn is_early(run: &Run) -> bool {
    run.due().is_some_and(StepKind::precedes_fence)
}

impl Procedure for MajorUpgrade {
    fn draft(&self, planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        plan::draft(planner, request)
    }

    fn footprint(&self, planner: &Planner<'_>, plan: &Plan) -> Footprint {
        plan::footprint(planner, &plan.to.node)
    }

    fn footprint_of_abort(&self, plan: &Plan) -> Footprint {
        let primary = &plan.to.node;
        let successor = plan.upgrade.as_ref().and_then(|terms| terms.successor.as_ref());
        Footprint {
            stops: vec![vec![primary.clone()]],
            destination: Destination::Node(successor.map_or(primary, |it| &it.node).clone()),
            ..Footprint::none()
        }
    }

    fn summary(&self, plan: &Plan) -> String {
        plan.title()
    }

    fn changes(&self, planner: &Planner<'_>, plan: &Plan) -> Vec<Moved> {
        let members = plan.upgrade.as_ref().map_or(&[][..], |terms| &terms.members);
        let mut changes = reinstalled(planner, members);
        changes.extend(epoch_change(planner, plan));
        changes.extend(super::new_losses(planner, plan));
        changes.extend(super::source_change(planner, plan, planner.evidence().is_released()));
        changes
    }

    fn failed_since(&self, planner: &Planner<'_>, _: &Plan) -> Timestamp {
        planner.now
    }

    fn start(&self, _: &mut Runner<'_>, _: &mut DecisionBuilder, _: &Run) {}

    fn superseded(&self, _: &Planner<'_>, _: &Run) -> Option<Ending> {
        None
    }

    fn step_status(&self, planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus {
        progress::interruption(planner, run, kind).unwrap_or_else(|| match kind {
            StepKind::Checkpoint => LeaseChange.step_status(planner, run, kind),
            _ => progress::step_status(planner, run, kind),
        })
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
        let primary = run.plan.to.node.clone();
        match kind {
            StepKind::Checkpoint => {
                runner.send_step_command(decision, run, kind, primary, Instruction::Checkpoint);
            }
            StepKind::Verify => {
                runner.send_step_command(decision, run, kind, primary, Instruction::Prove)
            }
            StepKind::Pause => LeaseChange.send_commands(runner, decision, run, kind),
            StepKind::Backup if progress::new_backup(&runner.planner(), run).is_none() => {
                run.count_attempt(runner.now);
                runner.backup_tasks().start_backup_task(decision, "plane", BackupTask::Full, None);
            }
            _ => progress::send_commands(&runner.planner(), decision, run, kind),
        }
    }

    fn outcome_of_failure(&self, planner: &Planner<'_>, run: &Run, kind: StepKind) -> Outcome {
        match progress::why_aborted(planner, run) {
            Some(_) if progress::resumed(planner, run).is_some() => Outcome::RolledBack,
            Some(_) => Outcome::Aborted,
            None => self.outcome_of_timeout(kind),
        }
    }

    fn outcome_of_timeout(&self, kind: StepKind) -> Outcome {
        super::restore::PointInTimeRestore.outcome_of_timeout(kind)
    }

    fn aborts_on_refusal(&self, _: &Planner<'_>, run: &Run) -> bool {
        is_early(run)
    }

    fn irreversible_action(&self, planner: &Planner<'_>, run: &Run) -> Option<Begun> {
        let has_resumed = run.due().is_some_and(StepKind::follows_promotion);
        (progress::is_committed(planner, run) && !has_resumed).then_some(Begun::Upgraded)
    }

    fn has_interrupted(&self, _: &Planner<'_>, run: &Run) -> bool {
        !is_early(run)
    }

    fn acting_time(&self, planner: &Planner<'_>, run: &Run) -> Span {
        let after = run.steps.iter().skip_while(|step| step.kind != StepKind::Checkpoint).skip(1);
        let outage = after.take_while(|step| step.kind != StepKind::Analyze);
        let seen = Span(outage.filter_map(|step| step.took).map(|took| took.0).sum());
        // The steps omit the time in which no plane was running.
        seen.max(progress::primarys_outage(planner, run).unwrap_or(Span::ZERO))
    }

    fn verify(&self, planner: &Planner<'_>, run: &Run) -> Result<Verification, String> {
        planner.evidence().won(run).ok_or(NO_LEASE)?;
        let found = |kind| {
            let step = run.steps.iter().find(|step| step.kind == kind);
            step.map(|step| step.found.clone()).unwrap_or_default()
        };
        let mut parts = planner.verifier().verify_role();
        parts.retain(|(name, ..)| {
            !matches!(name, PartName::Loss | PartName::Write | PartName::Policy)
        });
        parts.push((PartName::Loss, true, found(StepKind::Fence)));
        parts.push((PartName::Write, true, found(StepKind::Verify)));
        let loss = Some(run.plan.loss.clone());
        Ok(Verification { outage: self.acting_time(planner, run), loss, parts })
    }

    fn finish(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &Run,
        _: &Ending,
    ) {
        // A failed route or ANALYZE must not leave the new version without a backup.
        let planner = runner.planner();
        if progress::is_committed(&planner, run) && progress::new_backup(&planner, run).is_none() {
            runner.backup_tasks().start_backup_task(decision, "plane", BackupTask::Full, None);
        }
    }
}
