//! The pending plan's side of approvals: its deadline, and its execution by an operator.

use quorate_model::approval::Authority;
use quorate_model::plan::{Approval, PlanKind, Proposal};
use quorate_model::wording::Refusal;
use quorate_model::{Digest, NotDone, Span, rules};

use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::{Automation, Evidence, Requests};
use crate::planning::plans::PlanRequest;

/// After a restart, agents reconnect and a dead node is declared failed within this time. Until
/// then a plan looks outdated only because the evidence for it is missing.
const EVIDENCE_WITHIN: Span = Span::secs(30);

impl Engine {
    /// How long the pending plan has until it expires.
    pub fn plan_time_left(&self) -> Option<Span> {
        self.evidence().plan_time_left()
    }

    /// The kind of plan that a proposal would yield now; `None` if it would be refused.
    pub fn would_plan(&self, who: &str, what: &Proposal) -> Option<PlanKind> {
        self.would_draft(who, what).map(|plan| plan.kind)
    }

    /// The same with the whole plan.
    pub fn would_draft(&self, who: &str, what: &Proposal) -> Option<quorate_model::plan::Plan> {
        self.planner().draft(&PlanRequest::of(who, what.clone())).ok()
    }

    /// Whether a planned role change is inside a maintenance window, if the policy has any.
    ///
    /// # Errors
    /// The failed check, with the windows.
    pub fn check_window(&self) -> Result<(), NotDone> {
        let check = self.limits().window_check();
        if check.passed || self.policy.constraints.windows.is_empty() {
            return Ok(());
        }
        Err(Refusal::HeldBack { check }.into())
    }
}

impl Evidence<'_> {
    pub(crate) fn plan_time_left(&self) -> Option<Span> {
        let pending = self.durable.pending.as_ref()?;
        Some(match pending.expires {
            Some(deadline) => self.wall.until(deadline),
            None => self.now.until(pending.since + self.policy.approval_timeout),
        })
    }
}

impl Automation<'_> {
    /// Whether the pending plan collects approvals, and this plane has only just started.
    pub(crate) fn keeps_plan_after_restart(&self) -> bool {
        self.durable
            .pending
            .as_ref()
            .is_some_and(|p| p.expires.is_some() && p.since <= self.plane.started)
            && self.now.since(self.plane.started) < EVIDENCE_WITHIN
    }
}

impl Requests<'_> {
    /// Starts the pending plan; the first signature is the executor's. `requested_by` is `None` in
    /// journals of format version 1.
    pub(crate) fn execute(
        &mut self,
        decision: &mut DecisionBuilder,
        plan: &Digest,
        demoted: &str,
        requested_by: Option<String>,
        signatures: Vec<Approval>,
    ) {
        if let Err(refused) = self.admission().would_execute(plan, demoted) {
            self.triggers.refusal = refused.why.into();
            return;
        }
        let Some((executor, approvals)) = signatures.split_first() else { return };
        let Some(pending) = self.durable.pending.take() else { return };
        let (who, reason) = (&executor.by, &executor.reason);
        let mut data = serde_json::to_value(executor).unwrap_or_default();
        let requester = if pending.plan.is_by_policy() { who } else { &pending.plan.requested_by };
        let authority = Authority {
            requested_by: requested_by.unwrap_or_else(|| requester.clone()),
            approved_by: approvals.iter().map(|approval| approval.by.clone()).collect(),
            executed_by: who.clone(),
            reason: reason.clone(),
            break_glass: executor.plan != *plan,
        };
        let text = format!("{who} confirmed plan {}: {reason} ({authority})", plan.short());
        data["authority"] = serde_json::json!(authority);
        data["approvals"] = serde_json::json!(approvals);
        self.evidence().note(decision, rules::EXECUTED, who, "approval", text, data);
        self.runner().begin(
            decision,
            pending.plan,
            Some((authority, signatures)),
            Some(pending.since),
        );
    }
}
