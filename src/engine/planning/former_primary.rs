//! Delays a failover while the former primary could still supply commits that it may lose, or is about to
//! resume with the unlogged tables that a switchover failed to move. Tells it to resume if no failover follows.

use quorate_model::command::{Command, Instruction};
use quorate_model::plan::Proposal;
use quorate_model::protection::RESUMES_ON_REQUEST;
use quorate_model::state::Phase;
use quorate_model::topology::Strategy;
use quorate_model::{NodeId, Span, rules};

use super::plans::PlanRequest;
use crate::decision::DecisionBuilder;
use crate::evidence::observers;
use crate::handlers::{Automation, Evidence};

/// The time for its crash recovery, which its agent begins within `reclaim_after_s`.
const RECOVERY_MAX: Span = Span::secs(20);

/// A failover may be refused for this long only because the standbys have yet to report.
const REFUSAL_SETTLES: Span = Span::secs(2);

impl Evidence<'_> {
    /// Whether the former primary's agent has stepped down, is still reachable, and has its data.
    fn may_supply_wal(&self, former: &NodeId) -> bool {
        let has_data = self.report(former).is_none_or(|report| {
            Some(&report.member) == self.durable.holder.as_ref()
                && report.data.system.is_some()
                && report.data_fault.is_none()
        });
        let is_seen = || {
            observers::votes(self.cluster, self.nodes, former, self.now)
                .iter()
                .any(|(_, sees)| *sees)
        };
        let is_back = self.has_fresh_report(former)
            && self.report(former).is_some_and(|report| report.holding.is_none());
        has_data && (is_back || self.is_released() && is_seen())
    }
}

impl Automation<'_> {
    /// Spares the former primary the rest of `reclaim_after_s`, if it can resume without loss. Called while a
    /// failover is blocked or delayed.
    pub(super) fn hasten_former_primary(
        &mut self,
        decision: &mut DecisionBuilder,
        former: &NodeId,
    ) {
        let evidence = self.evidence();
        let Some(report) = evidence.report(former) else { return };
        let occasion = (self.durable.epoch, report.process);
        let is_due = self.policy.strategy != Strategy::Manual
            && self.plane.fleet_pause.is_none()
            && self.triggers.failed_at.is_none_or(|at| self.now.since(at) >= REFUSAL_SETTLES)
            && self.triggers.told_to_resume != Some(occasion)
            && report.vote.protocol >= RESUMES_ON_REQUEST
            && evidence.has_fresh_report(former)
            && report.vote.releases.iter().any(|release| release.epoch == self.durable.epoch);
        let loses_nothing = || {
            let resume = Proposal { resume: true, ..Proposal::default() };
            let plan = self.planner().draft(&PlanRequest::of("a person", resume));
            plan.is_ok_and(|plan| plan.to.node == *former && plan.loss.within(0))
        };
        if is_due && loses_nothing() {
            self.triggers.told_to_resume = Some(occasion);
            let id = format!("{}/{}/resume/{}", self.cluster.cluster_id, occasion.0, occasion.1);
            let text = format!("{former} was told to resume as primary now (command {id})");
            self.evidence().note(
                decision,
                rules::RESUMES_EARLY,
                "plane",
                "command",
                text,
                ().into(),
            );
            decision.command(former.clone(), Command { id, instruction: Instruction::ResumeNow });
        }
    }

    /// Whether the failover has to wait. The time counts from when it could first have started.
    pub(super) fn awaits_former_primary(
        &mut self,
        decision: &mut DecisionBuilder,
        former: &NodeId,
        request: &PlanRequest<'_>,
    ) -> bool {
        let accepts_loss = self.evidence().lag_limits().is_some() || self.policy.max_loss_bytes > 0;
        let is_lossy = accepts_loss
            && self.policy.strategy != Strategy::Manual
            && self.evidence().database().fetches
            && !self.evidence().shares_traffic()
            && self.planner().draft(request).is_ok_and(|plan| !plan.loss.within(0));
        let keeper = self.evidence().keeper_of_unlogged().cloned();
        if keeper.is_none() && !(is_lossy && self.evidence().may_supply_wal(former)) {
            // The time goes on, or each failed attempt to resume would extend the wait.
            return false;
        }
        let limit = Span(self.policy.reclaim_after.0 + RECOVERY_MAX.0);
        if let Some(since) = self.triggers.awaits_former_since {
            return self.now.since(since) < limit;
        }
        self.triggers.awaits_former_since = Some(self.now);
        self.triggers.refusal = match keeper {
            Some(node) => {
                format!("only {node} has the unlogged tables, and gets up to {limit} to resume")
            }
            None => format!(
                "{former} may have commits that no standby has, and gets up to {limit} to resume or supply them"
            ),
        };
        let text = format!("failover is delayed: {}", self.triggers.refusal);
        self.evidence().note(decision, rules::HELD_BACK, "plane", "refusal", text, ().into());
        self.phases().set_phase(Phase::Deciding);
        true
    }
}
