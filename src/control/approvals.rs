//! The life cycle of approval requests. The engine's pending plan is the request; its approvals are
//! kept here under its digest, and end with it.

use quorate_access::workflow;
use quorate_config::rbac::Workflow;
use quorate_engine::Input;
use quorate_engine::planning::plans::summary;
use quorate_messages::CallReply;
use quorate_model::approval::{ApprovalRequest, Ending, PastRequest, Remark, Review};
use quorate_model::event::EventFacts;
use quorate_model::plan::Approval;
use quorate_model::request::OperatorRequest;
use quorate_model::rules::{self, RuleId};
use quorate_model::text::{counted, visible};
use quorate_model::{Digest, NotDone, Span, WallTime};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Controller, Transaction};

/// Ended requests that stay in the view. The audit log has all of them.
const HISTORY_MAX: usize = 10;
const PLANE: &str = "plane";

/// The durable state of approvals.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Approvals {
    pub(super) open: Option<OpenRequest>,
    pub(super) reviews: Vec<Review>,
    pub(super) history: Vec<PastRequest>,
}

/// The request for the pending plan. Plans that need no approval have one too, so that runbooks
/// can tell how they ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct OpenRequest {
    pub(super) plan: Digest,
    summary: String,
    /// Whether a workflow covers it. Only then is its life cycle recorded.
    covered: bool,
    /// `None` while the plan is only the policy's proposal.
    pub(super) requester: Option<String>,
    pub(super) reason: String,
    /// Each approval, with the time it arrived.
    pub(super) given: Vec<(Approval, WallTime)>,
    reminded: bool,
    pub(super) replaces: Option<PastRequest>,
}

impl Approvals {
    pub(super) fn requester(&self) -> Option<&str> {
        self.open.as_ref()?.requester.as_deref()
    }

    /// Refuses a new proposal that would discard approvals.
    pub(super) fn protect(&self) -> Result<(), NotDone> {
        let Some(open) = self.open.as_ref().filter(|open| !open.given.is_empty()) else {
            return Ok(());
        };
        let plan = open.plan.short();
        let given = counted(open.given.len(), "approval");
        let why = format!(
            "plan {plan} is pending with {given}, which a new plan would discard. Hint: execute \
             it, or withdraw it with `quorate dismiss {plan}`"
        );
        Err(NotDone::new("approval", why))
    }

    /// Why a plan is not pending.
    pub(super) fn why_gone(&self, plan: &Digest) -> String {
        match self.history.iter().find(|past| past.plan == *plan) {
            Some(past) => past.to_string(),
            None => format!("plan {} is not pending", plan.short()),
        }
    }

    pub(super) fn executor_under_review(&self, plan: &Digest) -> Result<&str, NotDone> {
        let review = self.reviews.iter().find(|review| review.plan == *plan);
        review.map(|review| review.executed.by.as_str()).ok_or_else(|| {
            NotDone::new("review", format!("plan {} has no open break-glass review", plan.short()))
        })
    }
}

impl Controller {
    pub(super) fn audit(
        &self,
        transaction: &mut Transaction,
        rule: RuleId,
        who: &str,
        text: &str,
        data: serde_json::Value,
    ) {
        self.record(transaction, (rule, "approval"), who, visible(text).into_owned(), data);
    }

    /// The workflow that covers the pending plan.
    pub(super) fn workflow(&self) -> Option<&Workflow> {
        let plan = &self.engine.snapshot().pending.as_ref()?.plan;
        self.allowlist.rbac().workflow_for(plan.risks_unknown_loss())
    }

    /// Keeps the open request in step with the engine's pending plan, after every input.
    pub(super) fn track_request(&mut self, transaction: &mut Transaction) {
        let pending = self.engine.snapshot().pending.as_ref().map(|pending| &pending.digest);
        if self.approvals.open.as_ref().map(|open| &open.plan) != pending {
            let expired =
                transaction.decision.records().iter().any(|r| r.rule == rules::APPROVAL_TIMEOUT);
            let (ending, why) = match expired {
                true => (Ending::Expired, "it was not executed before its deadline".to_owned()),
                false => (Ending::Invalidated, self.engine.plan_news()),
            };
            self.end_request(transaction, ending, PLANE, &why);
            self.open_request(transaction);
        }
        let Some(pending) = &self.engine.snapshot().pending else { return };
        let timeout = self.workflow().map(|workflow| workflow.timeout);
        let expires = timeout.map(|timeout| pending.plan.made + timeout);
        let half_time = timeout.map(|timeout| pending.plan.made + Span(timeout.0 / 2));
        // It differs for a new plan, and after a restart with another rbac.yaml.
        if pending.expires != expires {
            let plan = pending.digest.clone();
            self.handle(transaction, Input::Deadline { plan, expires });
            return self.track_request(transaction);
        }
        if half_time.is_some_and(|half_time| half_time <= transaction.wall)
            && let Some(open) = self.approvals.open.as_mut().filter(|open| !open.reminded)
        {
            open.reminded = true;
            self.notify_approvers(transaction, rules::APPROVAL_REMINDER, PLANE, "still needs");
        }
    }

    fn open_request(&mut self, transaction: &mut Transaction) {
        let Some(pending) = &self.engine.snapshot().pending else { return };
        let plan = &pending.plan;
        let timeout = self.workflow().map(|workflow| workflow.timeout);
        let lost_approvals = |past: &&PastRequest| {
            past.ending == Ending::Invalidated
                && !past.approved_by.is_empty()
                && timeout.is_some_and(|timeout| transaction.wall < past.ended.at + timeout)
        };
        let requester = (!plan.is_by_policy()).then(|| plan.requested_by.clone());
        let actor = requester.clone().unwrap_or_else(|| PLANE.to_owned());
        self.approvals.open = Some(OpenRequest {
            plan: pending.digest.clone(),
            summary: summary(plan),
            covered: timeout.is_some(),
            requester,
            reason: plan.reason.clone(),
            given: vec![],
            reminded: false,
            replaces: self.approvals.history.last().filter(lost_approvals).cloned(),
        });
        self.notify_approvers(transaction, rules::APPROVAL_REQUESTED, &actor, "needs");
    }

    fn notify_approvers(
        &self,
        transaction: &mut Transaction,
        rule: RuleId,
        who: &str,
        needs: &str,
    ) {
        let Some((open, workflow)) = self.approvals.open.as_ref().zip(self.workflow()) else {
            return;
        };
        let given = self.counting(&open.plan, None, transaction.wall).len();
        let missing = workflow.required.saturating_sub(given);
        let eligible = self.eligible(workflow);
        if missing == 0 {
            return;
        }
        let expires = self.engine.view().plan.as_ref().map(|plan| plan.made + workflow.timeout);
        let mut text = format!(
            "plan {} ({}) {needs} {} by {} from {}",
            open.plan.short(),
            open.summary,
            counted(missing, "approval"),
            expires.unwrap_or_default().clock(),
            eligible.join(" or ")
        );
        if let Some(old) = &open.replaces {
            let (plan, by) = (old.plan.short(), old.approved_by.join(" and "));
            text.push_str(&format!(
                "; it replaces plan {plan} ({}), which {by} had approved",
                old.summary
            ));
        }
        let data = json!({
            "plan": open.plan, "workflow": workflow.name, "notify": eligible, "expires": expires,
        });
        let is_replacement = open.replaces.is_some();
        let data = EventFacts::ApprovalsNeeded { count: missing, is_replacement }.added_to(data);
        self.audit(transaction, rule, who, &text, data);
    }

    fn end_request(&mut self, transaction: &mut Transaction, ending: Ending, who: &str, why: &str) {
        let Some(open) = self.approvals.open.take() else { return };
        let past = PastRequest {
            plan: open.plan,
            summary: open.summary,
            ending,
            ended: Remark { by: who.to_owned(), at: transaction.wall, text: why.to_owned() },
            approved_by: open.given.into_iter().map(|(approval, _)| approval.by).collect(),
        };
        // Executions and rejections have their own records, with the signatures.
        if open.covered && !matches!(ending, Ending::Executed | Ending::Rejected) {
            let data = json!({"plan": past.plan, "ending": ending, "notify": past.approved_by});
            self.audit(transaction, rules::APPROVAL_ENDED, who, &past.to_string(), data);
        }
        let history = &mut self.approvals.history;
        history.push(past);
        history.drain(..history.len().saturating_sub(HISTORY_MAX));
    }

    /// The approvals of the pending plan that count, if `executor` executes it. They are verified
    /// again each time, since they can expire and the allowlist can change across a restart.
    pub(super) fn counting(
        &self,
        plan: &Digest,
        executor: Option<&str>,
        wall: WallTime,
    ) -> Vec<&Approval> {
        let open = self.approvals.open.as_ref().filter(|open| open.plan == *plan);
        let Some((open, workflow)) = open.zip(self.workflow()) else { return vec![] };
        let excluded: Vec<&str> = open.requester.as_deref().into_iter().chain(executor).collect();
        let given = open.given.iter().map(|(approval, _)| approval);
        workflow::counting(given, plan, workflow, &excluded, &self.allowlist, wall)
    }

    /// What the agents get: the executor's signature, then the approvals that count.
    pub(super) fn signatures(
        &self,
        plan: &Digest,
        executor: &Approval,
        wall: WallTime,
    ) -> Vec<Approval> {
        let breaks_glass = executor.plan != *plan;
        let approvals = self.counting(plan, Some(&executor.by), wall);
        let approvals = approvals.into_iter().filter(|_| !breaks_glass);
        std::iter::once(executor).chain(approvals).cloned().collect()
    }

    /// The users who may still approve the pending plan.
    pub(super) fn eligible(&self, workflow: &Workflow) -> Vec<String> {
        let given = self.approvals.open.iter().flat_map(|open| &open.given);
        let taken: Vec<&str> =
            given.map(|(a, _)| a.by.as_str()).chain(self.approvals.requester()).collect();
        let free = |name: &&str| !taken.iter().any(|t| self.allowlist.is_same_signer(name, t));
        self.allowlist.signers(&workflow.roles).filter(free).map(str::to_owned).collect()
    }

    /// Carries out an admitted approval, rejection or review.
    pub(super) fn approval(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        request: &ApprovalRequest,
    ) -> CallReply {
        if let Some(plan) = self.decide_command(transaction, request) {
            return CallReply::Accepted { plan };
        }
        let plan = match request {
            ApprovalRequest::Approve(approval) => {
                if let Some(open) = &mut self.approvals.open {
                    // An earlier approval of theirs that has expired gives way.
                    open.given.retain(|(earlier, _)| earlier.by != who);
                    open.given.push((approval.clone(), transaction.wall));
                }
                let text = format!(
                    "{who} approved plan {} ({} of {}): {}",
                    approval.plan.short(),
                    self.counting(&approval.plan, None, transaction.wall).len(),
                    self.workflow().map_or(0, |workflow| workflow.required),
                    approval.reason
                );
                self.audit(transaction, rules::APPROVED, who, &text, json!({"approval": approval}));
                &approval.plan
            }
            ApprovalRequest::Reject { plan, signature } => {
                let text = format!("{who} rejected plan {}: {}", plan.short(), signature.reason);
                let data = json!({"plan": plan, "rejection": signature});
                self.audit(transaction, rules::REJECTED, who, &text, data);
                self.end_request(transaction, Ending::Rejected, who, &signature.reason);
                let instruction =
                    OperatorRequest::Dismiss { plan: plan.clone(), reason: "rejected".into() };
                self.feed(transaction, Input::Operator { who: who.to_owned(), instruction });
                plan
            }
            ApprovalRequest::CloseReview { plan, reason } => {
                self.approvals.reviews.retain(|review| review.plan != *plan);
                let text = format!(
                    "{who} closed the break-glass review of plan {}: {reason}",
                    plan.short()
                );
                self.audit(transaction, rules::REVIEW_CLOSED, who, &text, json!({"plan": plan}));
                plan
            }
        };
        CallReply::Accepted { plan: plan.clone() }
    }

    /// Records `who` as the requester of the plan that the policy proposed.
    pub(super) fn take_up(&mut self, transaction: &mut Transaction, who: &str, reason: String) {
        let Some(open) = &mut self.approvals.open else { return };
        let text = format!("{who} requested the policy's plan {}: {reason}", open.plan.short());
        let data = json!({"plan": open.plan});
        (open.requester, open.reason) = (Some(who.to_owned()), reason);
        self.audit(transaction, rules::APPROVAL_REQUESTED, who, &text, data);
    }

    /// Drops the pending plan, or stops a running one that has not changed anything yet.
    pub(super) fn withdraw(
        &mut self,
        transaction: &mut Transaction,
        who: &str,
        plan: Digest,
        reason: String,
    ) {
        if self.approvals.open.as_ref().is_some_and(|open| open.plan == plan) {
            self.end_request(transaction, Ending::Withdrawn, who, &reason);
        }
        let instruction = OperatorRequest::Dismiss { plan, reason };
        self.feed(transaction, Input::Operator { who: who.to_owned(), instruction });
    }

    /// Starts an admitted execution.
    pub(super) fn execute(
        &mut self,
        transaction: &mut Transaction,
        plan: Digest,
        demoted: String,
        signature: Approval,
    ) {
        let who = signature.by.clone();
        let signatures = self.signatures(&plan, &signature, transaction.wall);
        let requested_by = self.approvals.requester().unwrap_or(&who).to_owned();
        if let Some(open) = self.approvals.open.as_ref().filter(|_| signature.plan != plan) {
            let summary = open.summary.clone();
            let reason = signature.reason.clone();
            let text = format!(
                "BREAK-GLASS: {who} executes plan {} ({summary}) without approvers: {reason}. \
                 Another approver has to review it",
                plan.short()
            );
            let approvers = self.allowlist.users().filter(|name| self.allowlist.is_approver(name));
            let data = json!({"plan": plan, "notify": approvers.collect::<Vec<_>>()});
            self.audit(transaction, rules::BREAK_GLASS, &who, &text, data);
            let executed = Remark { by: who.clone(), at: transaction.wall, text: reason };
            self.approvals.reviews.push(Review { plan: plan.clone(), summary, executed });
        }
        self.record_costs(transaction, &who);
        self.end_request(transaction, Ending::Executed, &who, &signature.reason);
        self.feed(transaction, Input::Authorized { plan, demoted, requested_by, signatures });
    }
}
