//! The `move` step: plan, simulate, approve, execute. It follows one plan by its digest, wherever
//! that plan is approved or executed.

use quorate_engine::planning::plans::summary;
use quorate_model::approval::{Ending, Remark};
use quorate_model::plan::{Plan, PlanKind, Proposal};
use quorate_model::restore::RestoreRequest;
use quorate_model::runbook::Progress;
use quorate_model::view::Outcome;
use quorate_model::{Digest, NodeId, NotDone, WallTime, rules};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::definition::{Move, StepBody};
use crate::run::{Facts, PLANE, Run, Submission};

/// The plan that a `move` step follows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BoundPlan {
    pub(super) digest: Digest,
    /// How the `simulate` condition was met or waived; `None` until then, or if there is none.
    pub(super) simulation: Option<String>,
}

impl Run {
    pub(super) fn role_change(&self) -> Option<&Move> {
        match &self.step()?.body {
            StepBody::Move(change) => Some(change),
            _ => None,
        }
    }

    /// Whether the step's `simulate` condition has neither passed nor been waived.
    pub(super) fn awaits_simulation(&self) -> bool {
        self.role_change().is_some_and(|change| change.simulate.is_some())
            && self.attempt.plan.as_ref().is_some_and(|bound| bound.simulation.is_none())
    }

    /// The plan that an operator requested from this step.
    pub(super) fn requested_plan(&self) -> Option<&Digest> {
        let bound = self.attempt.plan.as_ref();
        bound.filter(|_| self.attempt.requested_by.is_some()).map(|bound| &bound.digest)
    }

    /// Whether the step's plan is being executed.
    pub(super) fn is_executing(&self, facts: Facts<'_>) -> bool {
        let bound = self.attempt.plan.as_ref().zip(facts.executing());
        bound.is_some_and(|(bound, run)| bound.digest == run.plan)
    }

    /// Follows the step's plan once its execution has begun; `false` if it has not.
    pub(super) fn follow_execution(&mut self, facts: Facts<'_>) -> bool {
        let bound = self.attempt.plan.as_ref().filter(|_| self.attempt.paused.is_none());
        let run = facts.view.run.as_ref().filter(|run| bound.is_some_and(|b| b.digest == run.plan));
        let Some(run) = run else { return false };
        let Some(outcome) = run.outcome else { return true };
        self.epoch = facts.view.epoch;
        let who = run.authority.as_ref().map_or(PLANE, |authority| &authority.executed_by);
        let (plan, kind) = (run.plan.short(), run.body.kind.word());
        let mut result = format!("plan {plan}, {kind} {}: {}", run.body.nodes("→"), outcome.word());
        if let Some(loss) = &run.rpo {
            result.push_str(&format!(", data loss {}", loss.short()));
        }
        if let Some(authority) = &run.authority {
            result.push_str(&format!("; {authority}"));
        }
        match outcome {
            Outcome::Verified => self.succeed(who, &result, facts),
            Outcome::Aborted | Outcome::RolledBack => self.fail(who, &result, facts),
            Outcome::NotRouted => {
                self.end_step(Progress::Failed, who, &result, facts);
                self.pause(format!(
                    "Plan {plan} changed the primary, but a route does not lead to it. Fix the route \
                     (`quorate status` has the cause), and then skip this step. Do not retry it."
                ));
            }
            Outcome::Unproved | Outcome::Unknown => {
                self.end_step(Progress::Failed, who, &result, facts);
                self.pause(format!(
                    "Plan {plan} was not verified. Read its checks (:run) and find out which node \
                     is primary; then skip this step to go on, or retry it for a new plan."
                ));
            }
        }
        true
    }

    /// Binds a matching pending plan, and notices when the bound one is gone.
    pub(super) fn follow_pending(&mut self, change: &Move, facts: Facts<'_>) {
        let pending = facts.view.plan.as_ref().zip(facts.approvals.request.as_ref());
        if let Some(bound) = &self.attempt.plan
            && pending.is_none_or(|(_, request)| request.plan != bound.digest)
            && !self.plan_gone(&bound.digest.clone(), facts)
        {
            return;
        }
        if self.attempt.plan.is_none()
            && let Some((plan, request)) = pending.filter(|(p, _)| self.matches(change, p, facts))
        {
            let text = format!("follows plan {}: {}", request.plan.short(), summary(plan));
            self.record_step(rules::RUNBOOK_PLAN, PLANE, &text, json!({"plan": request.plan}));
            self.bind(request.plan.clone());
        }
        if let Some(by) = facts.view.supervisor.as_ref().filter(|_| self.awaits_simulation()) {
            let result = format!("not simulated, because {} runs the cluster", by.tool.name());
            self.record_step(rules::RUNBOOK_PLAN, PLANE, &format!("is {result}"), json!({}));
            self.clear_simulation(result);
        }
        if let Some(simulate) = change.simulate.as_ref().filter(|_| self.awaits_simulation()) {
            let now = self.evaluator(facts);
            if simulate.holds(&now) == Some(true) {
                let values = json!({"values": simulate.values(&now)});
                self.record_step(rules::RUNBOOK_PLAN, PLANE, "passed its simulation", values);
                self.clear_simulation("passed".into());
            }
        }
    }

    /// Returns whether the step starts over and may bind another plan.
    fn plan_gone(&mut self, digest: &Digest, facts: Facts<'_>) -> bool {
        let past = facts.approvals.history.iter().rev().find(|past| past.plan == *digest);
        let Some(past) = past.filter(|past| past.ending != Ending::Executed) else {
            self.pause(format!(
                "The result of plan {} is no longer known. Look it up in the audit log.",
                digest.short()
            ));
            return false;
        };
        let (result, ended) = (past.to_string(), &past.ended);
        if matches!(past.ending, Ending::Rejected | Ending::Withdrawn) {
            self.fail(&ended.by, &result, facts);
            return false;
        }
        let text = format!("starts over: {result}");
        self.record_step(rules::RUNBOOK_PLAN, PLANE, &text, json!({"plan": digest}));
        self.steps[self.at].result = Some(Remark { text: result, ..ended.clone() });
        self.enter(self.at, facts);
        true
    }

    fn matches(&self, change: &Move, plan: &Plan, facts: Facts<'_>) -> bool {
        change.accepts(plan.kind)
            && plan.accept_unknown_loss == change.accept_unknown_loss
            && plan.epoch == facts.view.epoch
            && self.target(change, facts).is_ok_and(|to| to.is_none_or(|to| to == plan.to.node))
    }

    fn target(&self, change: &Move, facts: Facts<'_>) -> Result<Option<NodeId>, NotDone> {
        let to = change.to.as_ref().map(|to| self.node(to, facts)).transpose()?;
        Ok(to.filter(|to| !to.is_empty()).map(NodeId::new))
    }

    pub(super) fn bind(&mut self, digest: Digest) {
        if self.attempt.plan.as_ref().is_none_or(|bound| bound.digest != digest) {
            self.attempt.plan = Some(BoundPlan { digest, simulation: None });
        }
    }

    pub(super) fn clear_simulation(&mut self, how: String) {
        if let Some(bound) = &mut self.attempt.plan {
            bound.simulation = Some(how);
        }
    }

    /// What `request` means on a `move` step.
    pub(super) fn plan_request(
        &self,
        reason: String,
        facts: Facts<'_>,
    ) -> Result<Submission, NotDone> {
        if let Some(bound) = &self.attempt.plan {
            return Ok(Submission::TakeUp { plan: bound.digest.clone(), reason });
        }
        let change = self.role_change().ok_or_else(|| {
            NotDone::new(
                "runbook",
                format!("step {} has no plan", self.runbook.target_name(self.at)),
            )
        })?;
        if change.kind == PlanKind::Upgrade {
            let why = "run `quorate upgrade --to VERSION`, which checks the hosts; this step follows its plan";
            return Err(NotDone::new("runbook", why));
        }
        if change.kind == PlanKind::Restore {
            let time = reason.split(' ').next().filter(|word| word.contains('T'));
            let to_time = time.and_then(|time| WallTime::parse(time, facts.wall, false).ok()).ok_or_else(|| {
                NotDone::new("runbook", "begin the reason with the time, such as 2026-10-01T08:00:00Z, or run `quorate restore --to-time TIME`")
            })?;
            let restore = Proposal::restore(
                RestoreRequest { to_time, to_latest: false, timeline: None },
                self.target(change, facts)?,
            );
            return Ok(Submission::Plan(vec![Proposal { reason, ..restore }]));
        }
        let proposal = Proposal {
            to: self.target(change, facts)?,
            reason,
            accept_unknown_loss: change.accept_unknown_loss,
            failback: change.kind == PlanKind::Failback,
            ..Proposal::default()
        };
        // If no standby can be promoted, the old primary may be able to resume.
        let may_resume = change.kind == PlanKind::Failover && proposal.to.is_none();
        let resume = may_resume.then(|| Proposal { resume: true, ..proposal.clone() });
        Ok(Submission::Plan(std::iter::once(proposal).chain(resume).collect()))
    }
}
