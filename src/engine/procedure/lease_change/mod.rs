//! A failover, switchover, failback or resume: a candidate wins the lease of a new epoch.
//!
//! `plan` chooses the candidate, `steps` describes the steps, and `progress` follows them. `warming`
//! prepares the candidate's cache.

mod plan;
mod progress;
mod steps;
mod warming;

use quorate_model::command::Instruction;
use quorate_model::observation::ArmedStage;
use quorate_model::plan::{Plan, PlanKind, StepKind};
use quorate_model::view::{Outcome, StepState, StepView};
use quorate_model::wording::{Begun, Moved};
use quorate_model::{NodeId, Span, Timestamp, rules};

use super::{Ending, NO_LEASE, Procedure, StepStatus, Verification};
use crate::decision::DecisionBuilder;
use crate::handlers::{Planner, Runner};
use crate::planning::footprint::{Destination, Footprint};
use crate::planning::plans::{NoPlan, PlanRequest};
use crate::planning::unlogged::has_stopped_with_unlogged;
use crate::{Fallen, Run, remember};

pub(super) struct LeaseChange;

impl Procedure for LeaseChange {
    fn draft(&self, planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        plan::draft(planner, request)
    }

    fn footprint(&self, _: &Planner<'_>, plan: &Plan) -> Footprint {
        let source = plan.demoted().filter(|_| plan.kind.is_planned());
        Footprint {
            stops: Vec::from_iter(source.map(|node| vec![node.clone()])),
            ..Footprint::sending_clients_to(Destination::Node(plan.to.node.clone()))
        }
    }

    fn summary(&self, plan: &Plan) -> String {
        if plan.kind == PlanKind::Resume {
            let from = plan.demoted().map_or("(none)", NodeId::as_str);
            return format!("resume: {from} resumes as primary, loss {}", plan.loss.short());
        }
        let frees = if plan.frees_replay() { ", unblocking its replay" } else { "" };
        format!("{} {}{frees}, loss {}", plan.kind.word(), plan.nodes("→"), plan.loss.short())
    }

    fn changes(&self, planner: &Planner<'_>, plan: &Plan) -> Vec<Moved> {
        plan::changes(planner, plan)
    }

    fn failed_since(&self, planner: &Planner<'_>, _: &Plan) -> Timestamp {
        planner.last_primary.last_write()
    }

    fn start(&self, _: &mut Runner<'_>, _: &mut DecisionBuilder, _: &Run) {}

    fn superseded(&self, planner: &Planner<'_>, run: &Run) -> Option<Ending> {
        let holder = planner.durable.holder.as_ref()?;
        if planner.durable.epoch <= run.plan.epoch || *holder == run.plan.to {
            return None;
        }
        if Some(holder) == run.plan.from.as_ref() {
            let why =
                format!("{} resumed as primary in epoch {}", holder.node, planner.durable.epoch);
            return Some(Ending::new(rules::ROLLED_BACK, Outcome::RolledBack, why));
        }
        Some(Ending::new(
            rules::OVERTAKEN,
            Outcome::Aborted,
            format!("{} won epoch {}", holder.node, planner.durable.epoch),
        ))
    }

    fn step_status(&self, planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus {
        if let Some(step) = warming::due(run) {
            return warming::status(planner, run, step);
        }
        match progress::step_status(planner, run, kind) {
            done @ StepStatus::Done(_) if kind == StepKind::Checkpoint => {
                progress::recheck_plan(planner, run, done)
            }
            status => status,
        }
    }

    fn replay_left(&self, planner: &Planner<'_>, run: &Run) -> Option<u64> {
        planner.evidence().won(run)?.resource.replays_first
    }

    fn send_commands(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &mut Run,
        kind: StepKind,
    ) {
        if warming::due(run).is_some() {
            return;
        }
        if kind == StepKind::Pause {
            run.count_attempt(runner.now);
            return runner.routing().send_pause(decision, run);
        }
        let plan = Box::new(run.plan.clone());
        let approvals = run.approvals.clone();
        let (node, instruction) = match (kind, run.plan.kind, &run.plan.from) {
            (StepKind::Arm, _, _) => (
                run.plan.to.node.clone(),
                Instruction::Arm { plan, approvals, late_transfer: run.late_transfer.clone() },
            ),
            (StepKind::Fence, PlanKind::Switchover | PlanKind::Failback, Some(from)) => {
                (from.node.clone(), Instruction::Demote { plan, approvals })
            }
            // A candidate whose agent restarted has lost its plan.
            (StepKind::Fence | StepKind::Claim, _, _) if runner.evidence().armed(run).is_none() => {
                (
                    run.plan.to.node.clone(),
                    Instruction::Arm { plan, approvals, late_transfer: run.late_transfer.clone() },
                )
            }
            (StepKind::Checkpoint, _, Some(from)) => (from.node.clone(), Instruction::Checkpoint),
            (StepKind::Verify, _, _) => (run.plan.to.node.clone(), Instruction::Prove),
            _ => return,
        };
        runner.send_step_command(decision, run, kind, node, instruction);
    }

    fn outcome_of_failure(&self, planner: &Planner<'_>, run: &Run, kind: StepKind) -> Outcome {
        if kind.precedes_promotion() && planner.durable.epoch <= run.plan.epoch {
            return Outcome::Aborted;
        }
        self.outcome_of_timeout(kind)
    }

    fn outcome_of_timeout(&self, kind: StepKind) -> Outcome {
        if kind.follows_promotion() { Outcome::Unproved } else { Outcome::Unknown }
    }

    fn aborts_on_refusal(&self, planner: &Planner<'_>, run: &Run) -> bool {
        run.due().is_some_and(|due| due.precedes_fence() || due == StepKind::Fence)
            && planner.evidence().won(run).is_none()
            && !(run.plan.kind.is_planned() && planner.evidence().is_released())
    }

    fn irreversible_action(&self, planner: &Planner<'_>, run: &Run) -> Option<Begun> {
        let to = &run.plan.to.node;
        let due = run.due();
        let waits =
            planner.evidence().armed(run).is_none_or(|armed| armed.stage == ArmedStage::Waiting);
        // The candidate's report may predate a restart of its agent.
        let claimed = due.is_none_or(|due| !due.precedes_promotion())
            || planner.evidence().won(run).is_some();
        match run.plan.demoted() {
            Some(from)
                if run.plan.kind.is_planned() && due.is_some_and(|due| !due.precedes_fence()) =>
            {
                Some(Begun::Stop { node: from.clone() })
            }
            _ if !waits || claimed || planner.durable.epoch > run.plan.epoch => {
                Some(Begun::Claim { node: to.clone() })
            }
            _ if run.was_sent_to_candidate() && !planner.evidence().has_fresh_report(to) => {
                Some(Begun::OutOfReach { node: to.clone() })
            }
            _ => None,
        }
    }

    fn has_interrupted(&self, planner: &Planner<'_>, run: &Run) -> bool {
        let was_told = |s: &StepView| s.kind == StepKind::Fence && s.state != StepState::Waiting;
        let serves = |from: &NodeId| {
            let report = planner
                .evidence()
                .report(from)
                .filter(|_| planner.evidence().has_fresh_report(from));
            report.is_some_and(|report| report.holding.is_some() && report.activity.is_empty())
        };
        run.plan.kind.is_planned()
            && run.steps.iter().any(was_told)
            && !run.plan.demoted().is_some_and(serves)
    }

    fn acting_time(&self, planner: &Planner<'_>, run: &Run) -> Span {
        planner.now.since(run.since)
    }

    fn verify(&self, planner: &Planner<'_>, run: &Run) -> Result<Verification, String> {
        let report = planner.evidence().won(run).ok_or(NO_LEASE)?;
        Ok(Verification {
            outage: planner.now.since(run.outage_from),
            loss: planner.evidence().armed(run).and_then(|armed| armed.loss.clone()),
            parts: planner.verifier().proof(run, report),
        })
    }

    fn finish(
        &self,
        runner: &mut Runner<'_>,
        decision: &mut DecisionBuilder,
        run: &Run,
        ending: &Ending,
    ) {
        let plan = &run.plan;
        let is_promoted = ending.outcome.is_promoted();
        match plan.kind {
            // The policy does not return to a node that an operator switched over from.
            PlanKind::Switchover if is_promoted && !run.approvals.is_empty() => {
                runner.durable.drained = plan.demoted().cloned().into_iter().collect()
            }
            PlanKind::Failback | PlanKind::Failover | PlanKind::Resume if is_promoted => {
                runner.durable.drained.clear()
            }
            _ => {}
        }
        // A switchover that was rolled back also caused an outage.
        let has_fenced =
            run.steps.iter().any(|s| s.kind == StepKind::Fence && s.state == StepState::Done);
        if is_promoted || has_fenced && plan.kind.is_planned() {
            runner.remember_role_change(run);
        }
        // Only the former primary has the unlogged tables, so it resumes without waiting for a successor.
        if let Some(from) = plan.demoted()
            && has_stopped_with_unlogged(run.transfer(), &run.steps)
            && matches!(ending.outcome, Outcome::Aborted | Outcome::Unknown)
        {
            runner.send_disarm(decision, from.clone(), run.digest.clone());
        }
        // Count an unhealthy primary as a failure, or it would be chosen again as soon as it is
        // idle.
        let was_unhealthy = plan.is_by_policy() && plan.kind == PlanKind::Switchover;
        if let Some(from) = plan.demoted().filter(|_| was_unhealthy)
            && matches!(ending.outcome, Outcome::Verified | Outcome::NotRouted)
        {
            remember(&mut runner.durable.fallen, Fallen { at: runner.wall, node: from.clone() });
        }
        if ending.outcome == Outcome::Aborted {
            runner.note_refusal(run);
        }
        runner.remember_failed_target(run, ending);
    }
}
