//! A change of the traffic shares, where several nodes serve. It has no lease and no fence.
//!
//! Each epoch names one assignment of shares. It takes effect once a majority of agents has stored
//! it, and an agent that was offline adopts the majority's assignment without a plane. If another
//! writer fails meanwhile, the run ends and a new plan is made.
//!
//! In a simulated multi-writer database, clients can still write to a failed node, and those writes
//! are merged when it returns, so the data loss is unknown. Unlike a service's node, it regains its
//! share automatically only with automatic failback, or if load would otherwise be refused.

mod plan;
mod progress;

use quorate_model::plan::{Plan, PlanKind, StepKind};
use quorate_model::view::Outcome;
use quorate_model::wording::{Begun, Moved, joined};
use quorate_model::{NodeId, Span, Timestamp, rules};

use super::{Ending, Procedure, StepStatus, Verification, epoch_change, source_change};
use crate::Run;
use crate::decision::DecisionBuilder;
use crate::handlers::{Planner, Runner};
use crate::planning::footprint::Footprint;
use crate::planning::plans::{NoPlan, PlanRequest};

pub(super) struct TrafficShift;

impl Procedure for TrafficShift {
    fn draft(&self, planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        plan::draft_shares(planner, request)
    }

    fn footprint(&self, _: &Planner<'_>, _: &Plan) -> Footprint {
        // Every node serves already, and the signed shares say how much each gets.
        Footprint::none()
    }

    fn summary(&self, plan: &Plan) -> String {
        if plan.directed {
            let what = plan.rollout.as_ref().map_or("traffic shift".into(), ToString::to_string);
            return format!("{what}: {}", joined(&plan.shares, ", "));
        }
        let from = plan.demoted().map_or("(none)", NodeId::as_str);
        let shed =
            if plan.shed > 0 { format!(", {} units refused", plan.shed) } else { String::new() };
        format!(
            "{} away from {from}: {}{shed}, loss {}",
            plan.kind.word(),
            joined(&plan.shares, ", "),
            plan.loss.short()
        )
    }

    fn changes(&self, planner: &Planner<'_>, plan: &Plan) -> Vec<Moved> {
        let away = plan
            .demoted()
            .filter(|from| plan.shares.iter().all(|s| s.node != **from || s.after < s.before));
        let now = planner.ranking().candidates(away);
        let gains = |c: &&quorate_model::plan::Candidate| {
            plan.shares.iter().any(|s| s.node == c.node && s.after > s.before)
        };
        let mut moved = Vec::from_iter(epoch_change(planner, plan));
        moved.extend(source_change(planner, plan, false));
        // A node that would get more load must still be eligible.
        for candidate in now.iter().filter(gains).filter(|c| !c.eligible) {
            let failed = candidate.checks.iter().filter(|k| !k.passed);
            moved.extend(failed.map(|k| plan.moved(&candidate.node, k)));
        }
        moved
    }

    fn failed_since(&self, planner: &Planner<'_>, plan: &Plan) -> Timestamp {
        let source = plan.demoted().and_then(|node| planner.nodes.get(node));
        source.and_then(|source| source.stuck_since.or(source.last_seen)).unwrap_or(planner.now)
    }

    fn start(&self, runner: &mut Runner<'_>, decision: &mut DecisionBuilder, run: &Run) {
        runner.rollouts().begin_directed(decision, &run.plan);
    }

    fn superseded(&self, planner: &Planner<'_>, run: &Run) -> Option<Ending> {
        // The rollback must not wait for a stage's remaining steps.
        if run.plan.directed && planner.durable.traffic.due.is_some() && has_begun(planner, run) {
            return Some(Ending::new(
                rules::OVERTAKEN,
                Outcome::Aborted,
                "newer shares are due".into(),
            ));
        }
        let in_force = planner.durable.shares.as_ref()?;
        let is_own =
            in_force.epoch <= run.plan.epoch || in_force.plan.as_ref() == Some(&run.digest);
        (!is_own).then(|| {
            Ending::new(
                rules::OVERTAKEN,
                Outcome::Aborted,
                format!("another plan set the shares of epoch {}", in_force.epoch),
            )
        })
    }

    fn step_status(&self, planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus {
        progress::share_step_status(planner, run, kind)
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
        progress::send_share_commands(runner, decision, run, kind);
    }

    fn outcome_of_failure(&self, _: &Planner<'_>, _: &Run, kind: StepKind) -> Outcome {
        if kind == StepKind::Shift { Outcome::Aborted } else { Outcome::Unproved }
    }

    fn outcome_of_timeout(&self, kind: StepKind) -> Outcome {
        if kind == StepKind::Shift { Outcome::Unknown } else { Outcome::Unproved }
    }

    fn aborts_on_refusal(&self, planner: &Planner<'_>, run: &Run) -> bool {
        run.due() == Some(StepKind::Shift) && !has_begun(planner, run)
    }

    fn irreversible_action(&self, _: &Planner<'_>, _: &Run) -> Option<Begun> {
        // New shares are sent to the agents as soon as the run starts.
        Some(Begun::Shares)
    }

    fn has_interrupted(&self, _: &Planner<'_>, _: &Run) -> bool {
        false
    }

    fn acting_time(&self, _: &Planner<'_>, run: &Run) -> Span {
        // The later steps do not affect clients.
        let shifting =
            run.steps.iter().filter(|s| matches!(s.kind, StepKind::Shift | StepKind::Promote));
        Span(shifting.filter_map(|s| s.took).map(|t| t.0).sum())
    }

    fn verify(&self, planner: &Planner<'_>, run: &Run) -> Result<Verification, String> {
        let acted = self.acting_time(planner, run);
        Ok(Verification {
            outage: run.since.since(run.outage_from) + acted,
            loss: Some(run.plan.loss.clone()),
            parts: progress::share_proof(planner, run, acted),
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
        if plan.directed {
            return runner.rollouts().end_directed(decision, run, ending.outcome);
        }
        match plan.kind {
            // The policy does not return to a node that an operator switched over from.
            PlanKind::Switchover if is_promoted && !run.approvals.is_empty() => {
                let left = plan.shares.iter().filter(|s| s.before > 0 && s.after == 0);
                runner.durable.drained.extend(left.map(|s| s.node.clone()));
            }
            // The nodes of a rollout that failed stay out.
            PlanKind::Failback if is_promoted => {
                let failed = runner.sharing().rollout().filter(|rollout| rollout.percent() == 0);
                runner.durable.drained =
                    failed.iter().flat_map(|rollout| rollout.schedule.to.clone()).collect();
            }
            _ => {}
        }
        if is_promoted || plan.kind.is_planned() && has_begun(&runner.planner(), run) {
            runner.remember_role_change(run);
        }
        runner.remember_failed_target(run, ending);
    }
}

/// Whether any agent has stored this run's shares, after which it cannot be cancelled.
fn has_begun(planner: &Planner<'_>, run: &Run) -> bool {
    planner.verifier().agents_with_shares(&run.plan.sets()).next().is_some()
}
