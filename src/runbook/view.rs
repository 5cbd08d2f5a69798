//! A run as the console and the command line show it.

use quorate_engine::planning::plans::summary;
use quorate_model::approval::RequestView;
use quorate_model::outlook::Rehearsed;
use quorate_model::runbook::{
    Awaits, CheckView, CurrentStep, Progress, RunState, RunbookRun, RunbookStep, Stage,
};
use quorate_model::text::counted;
use quorate_model::view::{RunView, StepState};
use quorate_model::{Digest, WallTime};

use crate::definition::{Action, Move, Step, StepBody};
use crate::expression::{Evaluator, Expression};
use crate::run::{Facts, Run};

impl Run {
    pub(super) fn view(&self, facts: Facts<'_>) -> RunbookRun {
        let now = self.evaluator(facts);
        let steps = self.runbook.steps.iter().zip(&self.steps).map(|(step, record)| RunbookStep {
            id: step.id.clone(),
            kind: step.kind(),
            title: record.title.clone().unwrap_or_else(|| step.title.render(&now)),
            state: record.state,
            attempt: record.attempt,
            result: record.result.clone(),
            output: record.output.clone(),
        });
        RunbookRun {
            run: self.number,
            runbook: self.runbook.id.clone(),
            title: self.runbook.title.clone(),
            sha256: self.runbook.sha256.clone(),
            state: if self.attempt.paused.is_some() { RunState::Paused } else { RunState::Running },
            started: self.started,
            ended: None,
            participants: self.participants.clone(),
            params: self.params.clone(),
            contacts: self.runbook.contacts.clone(),
            escalation: self.runbook.escalation.clone(),
            steps: steps.collect(),
            current: self.step().map(|step| self.current(step, &now, facts)),
            notes: self.notes.clone(),
            left_behind: vec![],
            outdated: self.is_outdated(facts),
        }
    }

    fn current(&self, step: &Step, now: &Evaluator, facts: Facts<'_>) -> CurrentStep {
        let mut current = CurrentStep {
            number: self.at + 1,
            awaits: Awaits::Cluster,
            text: String::new(),
            deadline: self.attempt.deadline,
            paused: self.attempt.paused.clone(),
            options: vec![],
            option_ids: vec![],
            check: None,
            command: None,
            plan: self.attempt.plan.as_ref().map(|bound| bound.digest.clone()),
            accepts_unknown_loss: false,
            stages: vec![],
        };
        match &step.body {
            StepBody::Task(text) => {
                (current.awaits, current.text) = (Awaits::Done, text.render(now));
                current.check = step.expect.as_ref().map(|expect| check(expect, None, now));
            }
            StepBody::Notify(message) => {
                current.awaits = Awaits::Done;
                current.text = format!("Pass this message on:\n{}", message.render(now));
            }
            StepBody::Ask { question, options } => {
                (current.awaits, current.text) = (Awaits::Answer, question.render(now));
                current.option_ids = options.iter().map(|option| option.id.clone()).collect();
                current.options = options.iter().map(|option| option.label.render(now)).collect();
            }
            StepBody::Check { that, lasting, .. } => {
                let completes = self.attempt.true_since.map(|since| since + *lasting);
                current.check = Some(check(that, completes, now));
            }
            StepBody::Action(action) => {
                current.command = Some(action.command(|node| node.render(now)));
                if self.attempt.requested_by.is_none() {
                    current.awaits = Awaits::Request;
                }
            }
            StepBody::Run(_) => self.show_command(&mut current, facts),
            StepBody::Move(change) => {
                (current.awaits, current.stages) = self.stages(change, now, facts);
                current.accepts_unknown_loss = change.accept_unknown_loss;
                let simulate = change.simulate.as_ref().filter(|_| self.awaits_simulation());
                current.check = simulate.map(|simulate| check(simulate, None, now));
            }
        }
        current.text = format!("{}\n{}", current.text, step.help.render(now)).trim().to_owned();
        if current.paused.is_some() {
            (current.awaits, current.deadline) = (Awaits::Retry, None);
        }
        current
    }

    /// What a `move` step waits for, and its four rows.
    fn stages(&self, change: &Move, now: &Evaluator, facts: Facts<'_>) -> (Awaits, Vec<Stage>) {
        use Progress::{Active, Done, Pending};
        let bound = self.attempt.plan.as_ref();
        let is_bound = |digest: &Digest| bound.is_some_and(|bound| bound.digest == *digest);
        let request = facts.approvals.request.as_ref().filter(|request| is_bound(&request.plan));
        let run = facts.view.run.as_ref().filter(|run| is_bound(&run.plan));
        let cleared = bound.and_then(|bound| bound.simulation.as_deref());
        let (awaits, rows) = match (run, request.zip(facts.view.plan.as_ref())) {
            (Some(run), _) => (Awaits::Cluster, executing(run, cleared)),
            (None, Some((request, plan))) => {
                let awaits = match () {
                    () if request.requested_by.is_none() && request.missing() > 0 => {
                        Awaits::Request
                    }
                    () if self.awaits_simulation() => Awaits::Simulation,
                    () if request.missing() > 0 => Awaits::Approval,
                    () => Awaits::Execution,
                };
                let state = |stage, done| match () {
                    () if awaits == stage => Active,
                    () if done => Done,
                    () => Pending,
                };
                let origin = match &request.requested_by {
                    Some(who) => format!("requested by {who}"),
                    None => "proposed by the policy".to_owned(),
                };
                let result = facts.view.outlook.rehearsed.as_ref().filter(|r| is_bound(&r.plan));
                let simulated =
                    !self.awaits_simulation() && (result.is_some() || cleared.is_some());
                let blocked =
                    request.blocked.as_ref().map(|why| format!("not possible now: {why}"));
                let plan = format!("{} {}; {origin}", request.plan.short(), summary(plan));
                let rows = [
                    (state(Awaits::Request, true), plan),
                    (state(Awaits::Simulation, simulated), simulation(result, cleared)),
                    (state(Awaits::Approval, request.missing() == 0), approval(request)),
                    (state(Awaits::Execution, false), blocked.unwrap_or_default()),
                ];
                (awaits, rows)
            }
            (None, None) => {
                let wanted = change.describe(|to| to.render(now));
                let (awaits, plan) = match facts.executing() {
                    Some(run) => {
                        (Awaits::Cluster, format!("waiting for plan {}", run.plan.short()))
                    }
                    None => (Awaits::Request, format!("{wanted}: not requested yet")),
                };
                let later = || (Pending, String::new());
                (awaits, [(Active, plan), later(), later(), later()])
            }
        };
        let stages = ["plan", "simulate", "approve", "execute"].into_iter().zip(rows);
        let stage = |(name, (state, detail)): (&str, _)| Stage { name: name.into(), state, detail };
        (awaits, stages.map(stage).collect())
    }
}

fn executing(run: &RunView, simulation: Option<&str>) -> [(Progress, String); 4] {
    let step = run.steps.iter().find(|step| step.state != StepState::Done);
    let progress = match run.outcome {
        Some(outcome) => (Progress::Failed, outcome.word().to_owned()),
        None => {
            let step = step.map(|step| {
                format!("{} on {}", run.body.step_word(step.kind, &step.node), step.node)
            });
            (Progress::Active, step.unwrap_or_default())
        }
    };
    [
        (Progress::Done, format!("{} {}", run.plan.short(), summary(&run.body))),
        (Progress::Done, simulation.unwrap_or_default().to_owned()),
        (Progress::Done, run.authority.as_ref().map(ToString::to_string).unwrap_or_default()),
        progress,
    ]
}

fn simulation(result: Option<&Rehearsed>, cleared: Option<&str>) -> String {
    let result = result.map_or_else(|| "no result yet".to_owned(), Rehearsed::summary);
    cleared.map_or(result.clone(), |cleared| format!("{cleared}; {result}"))
}

fn approval(request: &RequestView) -> String {
    let given: Vec<&str> = request.approvals.iter().map(|approval| approval.by.as_str()).collect();
    match request.missing() {
        _ if request.required == 0 => "no approval required".to_owned(),
        0 => format!("approved by {}", given.join(" and ")),
        _ => format!(
            "{} of {}; waiting for {}",
            given.len(),
            counted(request.required, "approval"),
            request.eligible.join(" or ")
        ),
    }
}

fn check(that: &Expression, completes: Option<WallTime>, now: &Evaluator) -> CheckView {
    let condition = that.source().to_owned();
    CheckView { condition, holds: that.holds(now), completes, values: that.values(now) }
}

/// The holds, drains and plans that are in effect.
pub(super) fn left_behind(facts: Facts<'_>) -> Vec<String> {
    let view = facts.view;
    let hold = view.automation_off.iter().map(|hold| {
        format!("automatic failover is paused by {} until {}", hold.owner, hold.until.seconds())
    });
    let drained = view.nodes.iter().filter(|node| node.drained.is_some());
    let pending =
        facts.approvals.request.iter().map(|r| format!("plan {} is pending", r.plan.short()));
    hold.chain(drained.map(|node| format!("{} is drained", node.node)))
        .chain(pending)
        .chain(facts.executing().map(|run| format!("plan {} is being executed", run.plan.short())))
        .collect()
}

impl Action {
    /// The equivalent command line; `node` renders the node's name.
    pub fn command(&self, node: impl Fn(&crate::Template) -> String) -> String {
        match self {
            Action::Verify => "quorate verify".to_owned(),
            Action::Acknowledge => "quorate reset-limits".to_owned(),
            Action::Hold(lasts) => {
                format!("quorate hold --for {}", humantime::format_duration(lasts.std()))
            }
            Action::EndHold => "quorate resume".to_owned(),
            Action::Drain(name) => format!("quorate node drain {}", node(name)),
            Action::Restart(name) => format!("quorate node restart {}", node(name)),
            Action::Undrain(name) => format!("quorate node undrain {}", node(name)),
        }
    }
}

impl Move {
    /// The role change in a few words; `node` renders the target's name.
    pub fn describe(&self, node: impl Fn(&crate::Template) -> String) -> String {
        let to = self.to.as_ref().map(node).filter(|to| !to.is_empty());
        let to = to.map(|to| format!(" to {to}")).unwrap_or_default();
        let loss = if self.accept_unknown_loss { ", accepting unknown data loss" } else { "" };
        format!("{}{to}{loss}", self.kind.word())
    }
}
