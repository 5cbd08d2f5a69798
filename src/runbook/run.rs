//! The state of one run, and its transitions from step to step.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::approval::{ApprovalsView, Remark};
use quorate_model::event::EventFacts;
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::rules::{self, RuleId};
use quorate_model::runbook::Progress;
use quorate_model::text::visible;
use quorate_model::view::{ClusterView, RunView};
use quorate_model::wording::Part;
use quorate_model::{Digest, Epoch, NodeId, NotDone, WallTime};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::definition::{Action, Runbook, Step, StepBody};
use crate::expression::{Evaluator, Template};
use crate::role_change::BoundPlan;
use crate::variables::Variables;

/// The actor of everything that happens without an operator.
pub(super) const PLANE: &str = "plane";

/// What runs know about the cluster at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The engine's view.
    pub view: &'a ClusterView,
    /// The pending plan's request, and how earlier requests ended.
    pub approvals: &'a ApprovalsView,
    /// The parts of the most recent verification.
    pub verification: &'a [Part],
    /// The current time.
    pub wall: WallTime,
    /// Whether a channel receives the messages of `notify` steps.
    pub sends_messages: bool,
    /// How many other clusters have their primaries in a region where this one's nodes have failed.
    pub others_in_failed_region: usize,
    /// The state of each probe.
    pub probes: &'a [quorate_model::probe::ProbeStatus],
    /// The cluster's links.
    pub links: &'a [quorate_model::link::LinkStatus],
}

impl Facts<'_> {
    /// The plan that is being executed.
    pub(super) fn executing(&self) -> Option<&RunView> {
        self.view.run.as_ref().filter(|run| run.outcome.is_none())
    }
}

/// A transition, for the audit log.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// The rule that the audit record cites.
    pub rule: RuleId,
    /// The operator, or `plane`.
    pub actor: String,
    /// What happened, as the text of the audit record.
    pub text: String,
    /// The run, step and attempt, and the values that a condition read.
    pub data: serde_json::Value,
}

/// What an operator's `request` on a step asks the control plane to do in their name.
#[derive(Clone, Debug, PartialEq)]
pub enum Submission {
    /// Send this command.
    Operate(OperatorRequest),
    /// Make a plan from the first of these proposals that yields a kind the step accepts.
    Plan(Vec<Proposal>),
    /// Become the requester of the plan that the policy proposed.
    TakeUp {
        /// The pending plan.
        plan: Digest,
        /// The reason recorded with the request.
        reason: String,
    },
}

/// The history of one step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StepRecord {
    pub(super) state: Progress,
    pub(super) attempt: u32,
    /// How it last ended. It outlives a new attempt, to tell a late operator who was first.
    pub(super) result: Option<Remark>,
    /// Its title when it ended, since the values in it may have changed since.
    pub(super) title: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) output: Vec<String>,
}

/// The state of the current attempt. Deadlines are wall-clock times, so they survive a restart.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) deadline: Option<WallTime>,
    pub(super) remind_at: Option<WallTime>,
    /// Since when a check's condition has been true. After a restart the period begins again.
    #[serde(skip)]
    pub(super) true_since: Option<WallTime>,
    /// Who sent the step's command or requested its plan.
    pub(super) requested_by: Option<String>,
    pub(super) plan: Option<BoundPlan>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) command: Option<crate::command::Prepared>,
    pub(super) paused: Option<String>,
}

/// An open run. It has reached its end when `at` is past the last step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Run {
    pub(super) number: u64,
    pub(super) runbook: Arc<Runbook>,
    pub(super) params: BTreeMap<String, String>,
    pub(super) started: WallTime,
    pub(super) participants: Vec<String>,
    /// The epoch that the operators have seen. Any other pauses the run.
    pub(super) epoch: Epoch,
    /// Whether writes have not returned since the run began. The epoch in which they do is expected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) awaits_primary: bool,
    pub(super) steps: Vec<StepRecord>,
    pub(super) at: usize,
    pub(super) attempt: Attempt,
    pub(super) notes: Vec<Remark>,
    /// Transitions that have not been handed to the audit log yet.
    #[serde(skip)]
    pub(super) events: Vec<Event>,
}

impl Run {
    pub(super) fn start(
        number: u64,
        runbook: Arc<Runbook>,
        params: BTreeMap<String, String>,
        who: &str,
        facts: Facts<'_>,
    ) -> Self {
        let pending = StepRecord {
            state: Progress::Pending,
            attempt: 0,
            result: None,
            title: None,
            output: vec![],
        };
        let mut run = Self {
            number,
            steps: vec![pending; runbook.steps.len()],
            runbook,
            params,
            started: facts.wall,
            participants: vec![who.to_owned()],
            epoch: facts.view.epoch,
            awaits_primary: !facts.view.database_writes().is_possible(),
            at: 0,
            attempt: Attempt::default(),
            notes: vec![],
            events: vec![],
        };
        let Runbook { source, sha256, .. } = &*run.runbook;
        let data = json!({"source": source, "sha256": sha256, "params": run.params});
        let params: String = run.params.iter().map(|(k, v)| format!(" {k}={v:?}")).collect();
        run.record(rules::RUNBOOK_STARTED, who, &format!("started by {who}{params}"), data);
        run.enter(0, facts);
        run
    }

    /// The current step; `None` at the end.
    pub(super) fn step(&self) -> Option<&Step> {
        self.runbook.steps.get(self.at)
    }

    pub(super) fn evaluator(&self, facts: Facts<'_>) -> Evaluator {
        let plan = self.attempt.plan.as_ref().map(|bound| &bound.digest);
        Evaluator::new(
            Variables::of(facts.view, &self.params, plan)
                .with_others(facts.others_in_failed_region)
                .with_probes(facts.probes)
                .with_links(facts.links),
        )
    }

    /// Records an event about the run as a whole.
    pub(super) fn record(
        &mut self,
        rule: RuleId,
        who: &str,
        text: &str,
        mut data: serde_json::Value,
    ) {
        data["run"] = json!(self.number);
        data["runbook"] = json!(self.runbook.id);
        let data = EventFacts::Runbook { what: visible(text).into_owned() }.added_to(data);
        let text = format!("run {} of {}: {}", self.number, self.runbook.id, visible(text));
        self.events.push(Event { rule, actor: who.to_owned(), text, data });
    }

    /// Records an event about the current step.
    pub(super) fn record_step(
        &mut self,
        rule: RuleId,
        who: &str,
        text: &str,
        mut data: serde_json::Value,
    ) {
        let id = self.runbook.target_name(self.at).to_owned();
        data["step"] = json!(id);
        data["attempt"] = json!(self.steps.get(self.at).map(|step| step.attempt));
        self.record(rule, who, &format!("step {id} {text}"), data);
    }

    /// Makes `target` the current step, with a new attempt.
    pub(super) fn enter(&mut self, target: usize, facts: Facts<'_>) {
        for (at, record) in self.steps.iter_mut().enumerate() {
            match record.state {
                Progress::Pending if at < target => record.state = Progress::NotTaken,
                Progress::NotTaken if at > target => record.state = Progress::Pending,
                _ => {}
            }
        }
        (self.at, self.attempt) = (target, Attempt::default());
        let runbook = Arc::clone(&self.runbook);
        let Some(step) = runbook.steps.get(target) else { return };
        let record = &mut self.steps[target];
        (record.state, record.attempt, record.title) = (Progress::Active, record.attempt + 1, None);
        self.attempt.remind_at = step.remind.map(|interval| facts.wall + interval);
        match &step.body {
            StepBody::Check { timeout, .. } => self.attempt.deadline = Some(facts.wall + *timeout),
            StepBody::Notify(message) => {
                let message = message.render(&self.evaluator(facts));
                let text = format!("has a message to pass on: {message}");
                self.record_step(rules::RUNBOOK_NOTICE, PLANE, &text, json!({"message": message}));
            }
            _ => {}
        }
    }

    /// Ends the current attempt and records it, with the values that its condition read.
    pub(super) fn end_step(&mut self, state: Progress, who: &str, result: &str, facts: Facts<'_>) {
        let Some(step) = self.step() else { return };
        let now = self.evaluator(facts);
        let values = match &step.body {
            StepBody::Check { that, .. } => json!({"values": that.values(&now)}),
            _ => json!({"plan": self.attempt.plan.as_ref().map(|bound| &bound.digest)}),
        };
        let title = step.title.render(&now);
        let record = &mut self.steps[self.at];
        (record.state, record.title) = (state, Some(title));
        record.result =
            Some(Remark { by: who.to_owned(), at: facts.wall, text: result.to_owned() });
        let rule = match state {
            Progress::Failed | Progress::Unknown => rules::RUNBOOK_STEP_FAILED,
            Progress::Skipped | Progress::Superseded | Progress::NotTaken => {
                rules::RUNBOOK_STEP_SKIPPED
            }
            _ => rules::RUNBOOK_STEP_DONE,
        };
        let by = if who == PLANE { String::new() } else { format!(" by {who}") };
        let result = if result.is_empty() { String::new() } else { format!(": {result}") };
        self.record_step(rule, who, &format!("{}{by}{result}", state.word()), values);
    }

    pub(super) fn succeed(&mut self, who: &str, result: &str, facts: Facts<'_>) {
        let Some(next) = self.step().map(|step| step.next) else { return };
        self.end_step(Progress::Done, who, result, facts);
        self.enter(next, facts);
    }

    /// Goes to the step's `on_failure`, or pauses.
    pub(super) fn fail(&mut self, who: &str, why: &str, facts: Facts<'_>) {
        self.end_step(Progress::Failed, who, why, facts);
        match self.step().and_then(|step| step.on_failure) {
            Some(target) => self.enter(target, facts),
            None => self.pause(format!("The step failed: {why}")),
        }
    }

    pub(super) fn pause(&mut self, why: String) {
        self.record_step(rules::RUNBOOK_PAUSED, PLANE, &format!("is paused. {why}"), json!({}));
        self.attempt.paused = Some(why);
    }

    /// The command of an `action` step.
    pub(super) fn operator_request(
        &self,
        action: &Action,
        reason: String,
        facts: Facts<'_>,
    ) -> Result<OperatorRequest, NotDone> {
        let node = |template: &Template| self.node(template, facts).map(NodeId::new);
        Ok(match action {
            Action::Verify => OperatorRequest::Verify { reason },
            Action::Acknowledge => OperatorRequest::Acknowledge { reason },
            Action::Hold(lasts) => OperatorRequest::Hold { lasts: Some(*lasts), reason },
            Action::EndHold => OperatorRequest::Hold { lasts: None, reason },
            Action::Drain(name) => {
                OperatorRequest::Drain { node: node(name)?, reason: Some(reason) }
            }
            Action::Restart(name) => OperatorRequest::Restart { node: node(name)?, reason },
            Action::Undrain(name) => OperatorRequest::Drain { node: node(name)?, reason: None },
        })
    }

    pub(super) fn node(&self, name: &Template, facts: Facts<'_>) -> Result<String, NotDone> {
        name.resolve(&self.evaluator(facts)).ok_or_else(|| {
            NotDone::new("runbook", format!("the step's node, {}, is unknown now", name.source()))
        })
    }
}
