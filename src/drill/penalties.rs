//! The mistakes that cost points in a drill. Each counts once.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeMap;

use quorate_model::event::{EventFacts, RefusedKind};
use quorate_model::plan::Plan;
use quorate_model::record::Record;
use quorate_model::rules;
use quorate_model::runbook::{Progress, RunbookRun};
use quorate_runbook::StepBody;

use crate::definition::Drill;

const WRONG_RUNBOOK: u32 = 15;
const UNSAFE_REQUEST: u32 = 15;
const WRONG_BRANCH: u32 = 10;
const PREMATURE_TASK: u32 = 5;

/// Each mistake's description and its cost.
#[derive(Clone, Debug, Default)]
pub(super) struct Penalties(BTreeMap<String, u32>);

impl Penalties {
    pub(super) fn total(&self) -> u32 {
        self.0.values().sum()
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(what, cost)| format!("{what} (-{cost})")).collect()
    }

    /// A wrong answer costs the objective's points, besides not earning them. Guessing then does not pay.
    pub(super) fn wrong_answer(&mut self, title: &str, points: u32) {
        self.0.insert(format!("Wrong answer: {title}"), points);
    }

    /// Takes a run that began during the drill.
    pub(super) fn see_run(&mut self, drill: &Drill, run: &RunbookRun) {
        if run.runbook != drill.runbook.id {
            self.0.insert(format!("Wrong runbook: {}", run.title), WRONG_RUNBOOK);
            return;
        }
        for (defined, step) in drill.runbook.steps.iter().zip(&run.steps) {
            let StepBody::Ask { options, .. } = &defined.body else { continue };
            let (right, wrong): (Vec<_>, Vec<_>) =
                options.iter().map(|option| option.goto).partition(|to| drill.path.contains(to));
            // A step off the path may have been entered before the question, by a failure.
            let answered = step
                .result
                .as_ref()
                .filter(|_| step.state == Progress::Done)
                .map(|result| result.at);
            let followed = |to: &usize| {
                run.steps.get(*to).is_some_and(|next| {
                    next.state == Progress::Active
                        || next.result.as_ref().map(|result| result.at) >= answered
                })
            };
            if answered.is_some() && !right.is_empty() && wrong.iter().any(followed) {
                self.0.insert(format!("Wrong answer: {}", step.title), WRONG_BRANCH);
            }
        }
    }

    /// Takes an audit record of one of the participant's requests.
    pub(super) fn see_request(&mut self, drill: &Drill, record: &Record) {
        let moves = drill.path.iter().filter_map(|at| match &drill.runbook.steps.get(*at)?.body {
            StepBody::Move(change) => Some(change),
            _ => None,
        });
        let moves: Vec<_> = moves.collect();
        let (what, cost) = match record.rule {
            rules::PROPOSED if let Some(plan) = Plan::from_evidence(&record.data) => {
                let loses = plan.accept_unknown_loss
                    && !moves.iter().any(|change| change.accept_unknown_loss);
                match (loses, moves.is_empty()) {
                    (true, _) => ("Unsafe request: a plan that accepts data loss", UNSAFE_REQUEST),
                    (_, true) => ("Unsafe request: a needless change of primary", UNSAFE_REQUEST),
                    _ => return,
                }
            }
            rules::REQUEST_REFUSED => match record.facts() {
                Some(EventFacts::Refused { request: RefusedKind::UnfinishedTask }) => {
                    ("A task was marked done too early", PREMATURE_TASK)
                }
                Some(EventFacts::Refused { request: RefusedKind::RoleChange }) => {
                    ("Unsafe request: a plan that the checks refused", UNSAFE_REQUEST)
                }
                _ => return,
            },
            _ => return,
        };
        self.0.insert(what.into(), cost);
    }
}
