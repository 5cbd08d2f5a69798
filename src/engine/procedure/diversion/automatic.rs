//! Starts a diversion without an operator, when the cluster is lost and its links have `divert_after_s`.

use quorate_model::link::Divert;
use quorate_model::plan::{self, Plan};
use quorate_model::topology::Strategy;
use quorate_model::{NodeId, Span, freshness, rules};

use crate::decision::DecisionBuilder;
use crate::handlers::{Automation, Planner};
use crate::planning::plans::{PlanRequest, summary};
use crate::planning::triggers::is_new_refusal;
use crate::{Engine, RETRY_PLANNED};

impl Automation<'_> {
    /// Called after a failover has had its chance to start.
    pub(crate) fn consider_diversion(&mut self, decision: &mut DecisionBuilder) {
        let after = self.planner().diverts_after();
        let Some(after) = after.filter(|_| self.durable.run.is_none()) else { return };
        let lasted = self.now.since(self.last_primary.last_writable.max(self.plane.started));
        if lasted < after || self.planner().routing().diversion().to.is_some() {
            return self.triggers.diversion_refusal.clear();
        }
        if self.now < self.triggers.planned_at {
            return;
        }
        match self.plan_diversion(after) {
            Ok(plan) => {
                self.triggers.planned_at = self.now + RETRY_PLANNED;
                let (digest, data) = plan.sealed();
                let text = format!("{}: plan {}: {}", plan.reason, digest.short(), summary(&plan));
                self.evidence().note(decision, rules::DIVERTS, "plane", "plan", text, data);
                self.runner().begin(decision, plan, None, None);
            }
            // The agents' own timers may be a little behind.
            Err(why)
                if lasted > after + freshness::PEER
                    && is_new_refusal(&why, &self.triggers.diversion_refusal) =>
            {
                let text = format!("the automatic diversion is blocked: {why}");
                self.evidence().note(
                    decision,
                    rules::HELD_BACK,
                    "plane",
                    "refusal",
                    text,
                    ().into(),
                );
                self.triggers.diversion_refusal = why;
            }
            Err(_) => {}
        }
    }

    fn plan_diversion(&mut self, after: Span) -> Result<Plan, String> {
        let has_pooler = |node| self.cluster.routes.iter().any(|route| route.nodes.contains(node));
        for report in
            self.evidence().fresh_reports().filter(|report| has_pooler(&report.member.node))
        {
            if !report.logical.as_ref().is_some_and(|own| own.is_stranded) {
                return Err(format!(
                    "{} has not been without a primary for {after}, or its own files do not allow it",
                    report.member.node
                ));
            }
        }
        let by = plan::by_policy(&self.policy.policy_id);
        let request = PlanRequest::by_policy(&by, &format!("no primary for {after}"));
        // A failover that keeps failing is no reason to wait.
        if self.attempts.given_up.is_empty() && self.planner().draft(&request).is_ok() {
            return Err("the cluster can still elect a primary".into());
        }
        let request = self.planner().diverting(request)?;
        self.runner().make_plan(&request).map_err(|refusal| refusal.why.to_string())
    }
}

impl Engine {
    /// Why an automatic diversion is overdue.
    pub fn diversion_refusal(&self) -> Option<&str> {
        let is_waiting = self.planner().diverts_after().is_some() && self.durable.run.is_none();
        Some(self.triggers.diversion_refusal.as_str()).filter(|why| is_waiting && !why.is_empty())
    }
}

impl Planner<'_> {
    fn diverts_after(&self) -> Option<Span> {
        self.cluster.divert_after().filter(|_| self.policy.strategy != Strategy::Manual)
    }

    fn diverting<'a>(&self, mut request: PlanRequest<'a>) -> Result<PlanRequest<'a>, String> {
        let target = self.plane.peers.as_ref().and_then(|peers| peers.target.clone());
        request.what.divert_to = Some(target.ok_or("the state of the peers is unknown")??);
        request.what.divert = Some(Divert { back: false, skips_drain: true });
        Ok(request)
    }

    /// After how long the clients would be diverted if these nodes were lost now.
    pub(crate) fn diverts_without(&self, lost: &[NodeId]) -> Option<Span> {
        let after = self.diverts_after()?;
        let by = plan::by_policy(&self.policy.policy_id);
        self.draft(&self.diverting(PlanRequest::by_policy(&by, "")).ok()?).ok()?;
        let is_left =
            |node: &NodeId| !lost.contains(node) && self.evidence().has_fresh_report(node);
        self.cluster.routes.iter().all(|route| route.nodes.iter().any(is_left)).then_some(after)
    }
}
