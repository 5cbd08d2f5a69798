//! Dismissing a plan that is pending, or that is running but has not changed anything yet.

use quorate_model::plan::StepKind;
use quorate_model::state::Phase;
use quorate_model::view::Outcome;
use quorate_model::wording::Refusal;
use quorate_model::{Digest, NotDone, rules};

use crate::decision::DecisionBuilder;
use crate::handlers::{Admission, Requests};
use crate::procedure::Ending;
use crate::procedure::upgrade::request_abort;
use crate::{Engine, Run};

impl Engine {
    /// Checks that the plan can be dismissed.
    ///
    /// # Errors
    /// The reason why it cannot.
    pub fn would_dismiss(&self, plan: &Digest) -> Result<(), NotDone> {
        self.admission().would_dismiss(plan)
    }

    /// The running plan, if it is automatic.
    pub fn run_by_policy(&self) -> Option<&Digest> {
        self.admission().run_by_policy()
    }
}

impl<'a> Admission<'a> {
    pub(crate) fn would_dismiss(&self, plan: &Digest) -> Result<(), NotDone> {
        if self.durable.pending.as_ref().is_some_and(|p| p.digest == *plan) {
            return Ok(());
        }
        let Some(run) = self.durable.run.as_ref().filter(|r| r.digest == *plan) else {
            return Err(Refusal::NoSuchPlan { plan: plan.clone() }.into());
        };
        let planner = self.planner();
        let procedure = self.evidence().procedure(&run.plan);
        if let Some(begun) = procedure.irreversible_action(&planner, run) {
            return Err(Refusal::TooLate { plan: plan.clone(), begun }.into());
        }
        if run.approvals.is_empty() && self.evidence().automation_off().is_none() {
            return Err(Refusal::WouldBeginAgain.into());
        }
        Ok(())
    }

    pub(crate) fn run_by_policy(&self) -> Option<&'a Digest> {
        self.durable.run.as_ref().filter(|run| run.approvals.is_empty()).map(|run| &run.digest)
    }
}

impl Requests<'_> {
    /// Stops a running automatic plan when a hold is set, unless it is too late to dismiss it.
    pub(crate) fn stop_automatic_run(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        reason: &str,
    ) {
        let own = self
            .admission()
            .run_by_policy()
            .filter(|plan| self.admission().would_dismiss(plan).is_ok())
            .cloned();
        if let Some(plan) = own {
            self.dismiss(decision, who, &plan, reason);
        }
    }

    /// Handles an operator's request to dismiss a plan.
    pub(crate) fn dismiss(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        plan: &Digest,
        reason: &str,
    ) {
        if let Err(refused) = self.admission().would_dismiss(plan) {
            self.triggers.refusal = refused.why.into();
            return;
        }
        // Once the primary was told to stop, the voters decide.
        let is_put_to_vote = |run: &Run| {
            run.digest == *plan
                && run.plan.upgrade.is_some()
                && run.due().is_some_and(|due| !due.precedes_fence() && !due.follows_promotion())
        };
        if self.durable.run.as_ref().is_some_and(is_put_to_vote) {
            let text = format!("{who} asked the voters to abort plan {}: {reason}", plan.short());
            self.evidence().note(
                decision,
                rules::DISMISSED,
                who,
                "plan",
                text,
                serde_json::Value::Null,
            );
            return request_abort(
                &self.runner().planner(),
                decision,
                plan,
                &format!("stopped by {who}"),
            );
        }
        let is_upgraded = |run: &mut Run| {
            run.digest == *plan
                && run.plan.upgrade.is_some()
                && run.due().is_some_and(StepKind::follows_promotion)
        };
        if let Some(run) = self.durable.run.take_if(is_upgraded) {
            let why = format!("{who} stopped waiting for the last steps: {reason}");
            return self.runner().end(
                decision,
                run,
                Ending::new(rules::UNPROVED, Outcome::Unproved, why),
            );
        }
        let ran = self.durable.run.take_if(|run| run.digest == *plan);
        let unserved = match &ran {
            Some(run) => run.plan.kind.follows_failure(),
            None => self.durable.phase == Phase::AwaitingApproval,
        };
        if let Some(run) = ran {
            let text = format!("{who} stopped plan {}: {reason}", plan.short());
            let told = run.was_sent_to_candidate();
            self.evidence().note(
                decision,
                rules::DISMISSED,
                who,
                "plan",
                text,
                serde_json::Value::Null,
            );
            let to = run.plan.to.node.clone();
            let early =
                if run.plan.maintenance.is_some() { "" } else { " before any change was made" };
            let why = format!("stopped by {who}{early}");
            self.runner().end(decision, run, Ending::new(rules::DISMISSED, Outcome::Aborted, why));
            // `disarm` repeats this until the candidate's report confirms it.
            if told {
                self.runner().send_disarm(decision, to, plan.clone());
            }
        } else {
            self.phases().drop_pending("was dismissed", &format!("by {who}"));
            let text = format!("{who} dismissed plan {}: {reason}", plan.short());
            self.evidence().note(
                decision,
                rules::DISMISSED,
                who,
                "plan",
                text,
                serde_json::Value::Null,
            );
        }
        if unserved {
            self.phases().set_phase(Phase::NeedsOperator);
            self.phases().ask_again_later();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Input;
    use crate::testing::World;
    use quorate_model::Span;
    use quorate_model::fixtures::stepped_down;
    use quorate_model::request::OperatorRequest;
    use quorate_model::topology::Strategy;

    fn send(world: &mut World, instruction: OperatorRequest) {
        world.input(Input::Operator { who: "ann".into(), instruction });
    }

    fn drop_run(world: &mut World) -> Result<(), NotDone> {
        let plan = world.engine.snapshot().run.as_ref().unwrap().digest.clone();
        let would = world.engine.would_dismiss(&plan);
        send(world, OperatorRequest::Dismiss { plan, reason: "not tonight".into() });
        assert_eq!(world.engine.snapshot().run.is_none(), would.is_ok());
        would
    }

    /// A switchover can be stopped during its checkpoint, which does not affect clients.
    #[test]
    fn a_switchover_can_be_stopped_while_the_primary_prepares() {
        let mut world = World::steady(Strategy::Automatic);
        world.begin_planned();
        drop_run(&mut world).unwrap();
        let ended = world.engine.view().run.clone().unwrap();
        assert_eq!(ended.outcome, Some(Outcome::Aborted));
        assert!(world.engine.attempts.given_up.is_empty(), "its candidate did nothing wrong");
    }

    #[test]
    fn a_hold_stops_an_automatic_failover() {
        let mut world = World::steady(Strategy::Automatic);
        let fail = |world: &mut World| {
            ["n1", "n2", "n3"].map(stepped_down).into_iter().for_each(|r| world.receive(r));
        };
        fail(&mut world);
        let refused = drop_run(&mut world).unwrap_err();
        assert!(refused.why.contains("quorate hold"), "{refused}");
        let lasts = Some(Span::secs(600));
        send(&mut world, OperatorRequest::Hold { lasts, reason: "the switch".into() });
        assert!(world.engine.snapshot().run.is_none(), "no automatic role change");
        assert_eq!(world.engine.view().phase.phase, Phase::NeedsOperator);
        (0..20).for_each(|_| fail(&mut world));
        assert!(world.engine.snapshot().run.is_none(), "it is held");
    }
}
