//! What a run does without an operator: checks, deadlines, reminders, and changes of the primary.

use std::sync::Arc;

use quorate_model::runbook::Progress;
use quorate_model::{Span, rules};
use serde_json::json;

use crate::definition::{Action, StepBody};
use crate::expression::Expression;
use crate::run::{Facts, PLANE, Run};

impl Run {
    /// Takes every transition that is due. Only operators jump backward, so this ends.
    pub(super) fn advance(&mut self, facts: Facts<'_>) {
        while self.step().is_some() {
            let before = self.at;
            self.transition(facts);
            if self.at == before {
                return;
            }
        }
    }

    fn transition(&mut self, facts: Facts<'_>) {
        if self.running_command().is_some() {
            return;
        }
        // A step that would change the primary again, or run a command, has to be read again, so it still pauses.
        // Where there are no plans, the run's own commands change the primary.
        let is_expected = self.awaits_primary || facts.view.is_only_observed();
        if is_expected && self.role_change().is_none() && self.attempt.command.is_none() {
            self.epoch = facts.view.epoch;
        }
        self.awaits_primary &= !facts.view.database_writes().is_possible();
        if self.follow_execution(facts) || self.jump_if_resolved(facts) {
            return;
        }
        if self.attempt.paused.is_some() {
            return;
        }
        // While another plan executes, its result may still make `resolved` true.
        if facts.view.epoch != self.epoch && facts.executing().is_none() {
            let primary = facts.view.last_primary.as_ref().map_or("unknown", |n| n.as_str());
            return self.pause(format!(
                "The epoch changed from {} to {} outside this run; the primary is now {primary}.",
                self.epoch, facts.view.epoch
            ));
        }
        let runbook = Arc::clone(&self.runbook);
        let step = &runbook.steps[self.at];
        match &step.body {
            StepBody::Check { that, lasting, timeout } => {
                self.check(that, *lasting, *timeout, facts)
            }
            StepBody::Action(Action::Verify) => self.verify(facts),
            StepBody::Move(change) => self.follow_pending(change, facts),
            StepBody::Action(_) | StepBody::Run(_) => {}
            StepBody::Notify(_) if facts.sends_messages => {
                self.succeed(PLANE, "handed to the notification channels", facts);
            }
            StepBody::Task(_) | StepBody::Ask { .. } | StepBody::Notify(_) => {
                if self.attempt.remind_at.is_some_and(|at| at <= facts.wall) {
                    self.attempt.remind_at = step.remind.map(|interval| facts.wall + interval);
                    let text = "is still waiting for an operator";
                    self.record_step(rules::RUNBOOK_NOTICE, PLANE, text, json!({}));
                }
            }
        }
    }

    fn jump_if_resolved(&mut self, facts: Facts<'_>) -> bool {
        let runbook = Arc::clone(&self.runbook);
        let Some(resolved) = runbook.resolved.as_ref().filter(|r| self.at < r.goto) else {
            return false;
        };
        let now = self.evaluator(facts);
        if resolved.when.holds(&now) != Some(true) {
            return false;
        }
        let when = resolved.when.source();
        let target = runbook.target_name(resolved.goto);
        let text = format!("resolved, because {when}; continuing at {target}");
        let values = json!({"values": resolved.when.values(&now)});
        self.record(rules::RUNBOOK_RESOLVED, PLANE, &text, values);
        // A step that has already failed keeps its result.
        if self.steps[self.at].state == Progress::Active {
            self.end_step(Progress::Superseded, PLANE, "the problem is resolved", facts);
        }
        for record in &mut self.steps[self.at..resolved.goto] {
            if record.state == Progress::Pending {
                record.state = Progress::Superseded;
            }
        }
        self.epoch = facts.view.epoch;
        self.enter(resolved.goto, facts);
        true
    }

    /// Whether the run is past the point where its problem was resolved, and the problem is back.
    pub(super) fn is_outdated(&self, facts: Facts<'_>) -> bool {
        let (Some(when), Some(resolved)) = (&self.runbook.when, &self.runbook.resolved) else {
            return false;
        };
        if self.at < resolved.goto
            || facts.executing().is_some()
            || self.running_command().is_some()
        {
            return false;
        }
        let now = self.evaluator(facts);
        when.holds(&now) == Some(true) && resolved.when.holds(&now) == Some(false)
    }

    fn is_overdue(&self, facts: Facts<'_>) -> bool {
        self.attempt.deadline.is_some_and(|deadline| deadline <= facts.wall)
    }

    fn check(&mut self, that: &Expression, lasting: Span, timeout: Span, facts: Facts<'_>) {
        let holds = that.holds(&self.evaluator(facts));
        let since = self.attempt.true_since.unwrap_or(facts.wall);
        self.attempt.true_since = (holds == Some(true)).then_some(since);
        let written = |span: Span| humantime::format_duration(span.std());
        if holds == Some(true) && since + lasting <= facts.wall {
            let result = match lasting {
                Span::ZERO => "the condition is true".to_owned(),
                _ => format!("the condition was true for {}", written(lasting)),
            };
            self.succeed(PLANE, &result, facts);
        } else if self.is_overdue(facts) {
            let state = match holds {
                Some(true) => format!("has not stayed true for {}", written(lasting)),
                Some(false) => "is false".to_owned(),
                None => "is unknown".to_owned(),
            };
            let why = format!("timed out after {}; the condition {state}", written(timeout));
            self.fail(PLANE, &why, facts);
        }
    }

    fn verify(&mut self, facts: Facts<'_>) {
        let Some(who) = self.attempt.requested_by.clone() else { return };
        let failing = facts.verification.iter().filter(|(_, held, _)| !held);
        let failing: Vec<_> = failing.map(|(name, _, found)| format!("{name}: {found}")).collect();
        if failing.is_empty() {
            self.succeed(&who, "every part of the verification passed", facts);
        } else if self.is_overdue(facts) {
            self.fail(&who, &format!("verification failed: {}", failing.join("; ")), facts);
        }
    }
}
