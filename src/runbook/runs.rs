//! All runs of one cluster, and what operators do with them.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_config::problem::nearest;
use quorate_model::approval::Remark;
use quorate_model::message::{Kind, Message, message};
use quorate_model::plan::PlanKind;
use quorate_model::runbook::{Progress, RunState, RunbookRun, StepInput, StepRef};
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::{Digest, NotDone, Span, WallTime, rules};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::definition::{Action, Runbook, StepBody};
use crate::expression::Evaluator;
use crate::run::{Event, Facts, PLANE, Run, Submission};
use crate::variables::Variables;
use crate::view::left_behind;

/// Finished runs that stay in the view. The audit log has all of them.
const FINISHED_MAX: usize = 3;
/// Notes of a run that stay in the view.
const NOTES_MAX: usize = 50;
/// A `verify` step fails if not every part holds within this.
const VERIFY_WITHIN: Span = Span::secs(15);
/// After a restart of the control plane, checks get this much fresh data before they time out.
const RESTART_GRACE: Span = Span::secs(10);

/// What became of a [`Submission`].
#[derive(Clone, Debug, PartialEq)]
pub enum Submitted {
    /// The command was accepted.
    Accepted,
    /// This plan is pending, with the operator as its requester.
    Plan(Digest),
    /// The cluster refused, which fails the step.
    Refused(NotDone),
}

/// The runs of one cluster: at most one open run per runbook.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Runs {
    /// The number of the newest run.
    count: u64,
    pub(super) open: Vec<Run>,
    finished: Vec<RunbookRun>,
    /// Until then, a cluster state of `unknown` only means that the plane has just started.
    #[serde(skip)]
    grace_until: WallTime,
    #[serde(skip)]
    events: Vec<Event>,
}

pub(super) fn refused<T>(why: impl Into<Message>) -> Result<T, NotDone> {
    Err(NotDone::new("runbook", why))
}

impl Runs {
    /// Prepares stored runs to continue after a restart of the control plane.
    pub fn resume(&mut self, wall: WallTime) {
        self.grace_until = wall + RESTART_GRACE;
        for run in &mut self.open {
            run.attempt.true_since = None;
            run.lose_command();
            let Some(deadline) = &mut run.attempt.deadline else { continue };
            // The `for` period starts again, so it gets its time again too.
            let lasting = match run.runbook.steps.get(run.at).map(|step| &step.body) {
                Some(StepBody::Check { lasting, .. }) => *lasting,
                _ => Span::ZERO,
            };
            *deadline = (*deadline).max(self.grace_until + lasting);
        }
    }

    /// Whether any run is open.
    pub fn any_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The transitions since the last call, for the audit log.
    pub fn take_events(&mut self) -> Vec<Event> {
        for run in &mut self.open {
            self.events.append(&mut run.events);
        }
        std::mem::take(&mut self.events)
    }

    /// The finished runs that are kept, and the open ones, oldest first.
    pub fn view(&self, facts: Facts<'_>) -> Vec<RunbookRun> {
        let mut runs = self.finished.clone();
        runs.extend(self.open.iter().map(|run| run.view(facts)));
        runs.sort_by_key(|run| run.run);
        runs
    }

    pub(super) fn lacks_data(&self, facts: Facts<'_>) -> bool {
        facts.view.engine_state() == ClusterState::Unknown && facts.wall < self.grace_until
    }

    /// Takes every transition that is due, and closes the runs that have reached their end.
    pub fn advance(&mut self, facts: Facts<'_>) {
        if !self.lacks_data(facts) {
            self.open.iter_mut().for_each(|run| run.advance(facts));
        }
        while let Some(at) = self.open.iter().position(|run| run.step().is_none()) {
            self.close(at, RunState::Completed, PLANE, "completed", facts);
        }
    }

    fn close(&mut self, at: usize, state: RunState, who: &str, text: &str, facts: Facts<'_>) {
        let mut run = self.open.remove(at);
        let left_behind = left_behind(facts);
        let text = match left_behind.as_slice() {
            [] => text.to_owned(),
            left => format!("{text}; still in effect: {}", left.join("; ")),
        };
        let data = json!({"state": state, "left_behind": left_behind});
        run.record(rules::RUNBOOK_ENDED, who, &text, data);
        self.events.append(&mut run.events);
        let ended = Some(facts.wall);
        self.finished.push(RunbookRun {
            state,
            ended,
            current: None,
            outdated: false,
            left_behind,
            ..run.view(facts)
        });
        self.finished.drain(..self.finished.len().saturating_sub(FINISHED_MAX));
    }

    /// Starts a run, or joins the open run of this runbook. Returns the run's number.
    ///
    /// # Errors
    /// If a parameter is unknown, missing or invalid, or differs from that of the open run.
    pub fn start(
        &mut self,
        who: &str,
        runbook: &Arc<Runbook>,
        given: &BTreeMap<String, String>,
        facts: Facts<'_>,
    ) -> Result<u64, NotDone> {
        let open = self.open.iter_mut().find(|run| run.runbook.id == runbook.id);
        let outdated = open.as_ref().filter(|run| run.is_outdated(facts)).map(|run| run.number);
        if let Some(run) = open.filter(|_| outdated.is_none()) {
            if given.iter().any(|(name, value)| run.params.get(name) != Some(value)) {
                let params: Vec<_> = run.params.iter().map(|(k, v)| format!("{k}={v}")).collect();
                return refused(format!(
                    "run {} of {} is open with other parameters ({}). Hint: join it without \
                     parameters, or abort it",
                    run.number,
                    runbook.id,
                    params.join(" ")
                ));
            }
            run.join(who);
            return Ok(run.number);
        }
        let params = parameters(runbook, given, facts.view)?;
        if let Some(run) = outdated {
            self.abort(who, run, "the problem came back, and a new run replaces this one", facts)?;
        }
        self.count += 1;
        self.open.push(Run::start(self.count, Arc::clone(runbook), params, who, facts));
        Ok(self.count)
    }

    fn position(&self, number: u64) -> Result<usize, NotDone> {
        if let Some(at) = self.open.iter().position(|run| run.number == number) {
            return Ok(at);
        }
        match self.finished.iter().find(|run| run.run == number) {
            Some(run) => refused(format!("run {number} has ended: {}", run.state.word())),
            None => refused(format!("there is no open run {number}")),
        }
    }

    /// The run whose current attempt is `at`. Otherwise the refusal names who acted first.
    pub(super) fn current(&mut self, at: &StepRef) -> Result<&mut Run, NotDone> {
        let ended = self.finished.iter().filter(|run| run.run == at.run).flat_map(|run| &run.steps);
        if let Some(first) = ended.filter(|s| s.id == at.step).find_map(|s| s.result.as_ref()) {
            return refused(format!("{}, and run {} has ended", too_late(at, first), at.run));
        }
        let position = self.position(at.run)?;
        let run = &mut self.open[position];
        let current = run.runbook.target_name(run.at).to_owned();
        let Some(index) = run.runbook.steps.iter().position(|step| step.id == at.step) else {
            return refused(format!("there is no step {:.64?}; the run is at {current}", at.step));
        };
        let record = &run.steps[index];
        if index == run.at && record.attempt == at.attempt {
            return Ok(run);
        }
        match &record.result {
            Some(first) => refused(format!("{}; the run is now at {current}", too_late(at, first))),
            None if index == run.at => {
                refused(format!("step {current} is at attempt {}; read it again", record.attempt))
            }
            None => {
                refused(format!("{} is not the current step; the run is at {current}", at.step))
            }
        }
    }

    /// Applies an operator's input to the current step. A `request` changes nothing yet: it returns
    /// what to submit, and the result goes to [`Runs::submitted`] in the same transaction.
    ///
    /// # Errors
    /// If the attempt is over or the input does not fit the step.
    pub fn input(
        &mut self,
        who: &str,
        at: &StepRef,
        input: &StepInput,
        facts: Facts<'_>,
    ) -> Result<Option<Submission>, NotDone> {
        let lacks_data = self.lacks_data(facts);
        let run = self.current(at)?;
        let runbook = Arc::clone(&run.runbook);
        let step = &runbook.steps[run.at];
        let id = &step.id;
        let text = input.text().trim();
        if let Some(why) = &run.attempt.paused
            && !matches!(input, StepInput::Retry | StepInput::Skip { .. })
        {
            return refused(format!("the run is paused; retry, skip or abort. {why}"));
        }
        match (input, &step.body) {
            (StepInput::Done { .. }, StepBody::Task(_) | StepBody::Notify(_)) => {
                let now = run.evaluator(facts);
                if let Some(expect) =
                    step.expect.as_ref().filter(|expect| expect.holds(&now) != Some(true))
                {
                    let values = expect
                        .values(&now)
                        .into_iter()
                        .map(|(name, value)| format!("{name} is {value}"));
                    let values = quorate_model::wording::joined(values, ", ");
                    return refused(
                        message!("step {id} is not done yet: {values}")
                            .hint("finish it, or skip it with a reason")
                            .of_kind(Kind::UnfinishedTask),
                    );
                }
                run.join(who);
                run.succeed(who, text, facts);
            }
            (StepInput::Answer { option, .. }, StepBody::Ask { options, .. }) => {
                let Some(choice) = option.checked_sub(1).and_then(|at| options.get(at)) else {
                    return refused(format!("step {id} has options 1 to {}", options.len()));
                };
                let label = choice.label.render(&run.evaluator(facts));
                let note = if text.is_empty() { String::new() } else { format!(" ({text})") };
                run.join(who);
                run.end_step(Progress::Done, who, &format!("answered \"{label}\"{note}"), facts);
                run.enter(choice.goto, facts);
            }
            (StepInput::Request { .. }, StepBody::Action(_) | StepBody::Move(_)) => {
                if lacks_data {
                    return refused("the control plane has just started; try again in a moment");
                }
                return run.submission(text, facts).map(Some);
            }
            (StepInput::Waive { .. }, _) if run.awaits_simulation() => {
                run.join(who);
                let waived = format!("waived by {who}: {text}");
                let text = format!("has its simulation {waived}");
                run.record_step(rules::RUNBOOK_PLAN, who, &text, json!({}));
                run.clear_simulation(waived);
            }
            (StepInput::Waive { .. }, _) => {
                return refused(format!("step {id} is not waiting for a simulation"));
            }
            (StepInput::Retry, _) if run.attempt.paused.is_some() => {
                run.join(who);
                run.record_step(
                    rules::RUNBOOK_RETRIED,
                    who,
                    &format!("retried by {who}"),
                    json!({}),
                );
                run.epoch = facts.view.epoch;
                run.enter(run.at, facts);
            }
            (StepInput::Retry, _) => return refused("the run is not paused"),
            (StepInput::Skip { .. }, StepBody::Ask { .. }) => {
                return refused("a question cannot be skipped: answer it, or abort the run");
            }
            (StepInput::Skip { .. }, _) if run.is_executing(facts) => {
                return refused("the step's plan is being executed; wait for its result");
            }
            (StepInput::Skip { .. }, _) if run.running_command().is_some() => {
                return refused(
                    "the step's command is running; wait for its result, or abort the run",
                );
            }
            (StepInput::Skip { .. }, _) => {
                run.join(who);
                run.end_step(Progress::Skipped, who, text, facts);
                run.epoch = facts.view.epoch;
                run.enter(step.next, facts);
            }
            (_, body) => {
                let fits = match body {
                    StepBody::Task(_) | StepBody::Notify(_) => "use `done`",
                    StepBody::Ask { .. } => "use `answer`",
                    StepBody::Check { .. } => "it completes automatically; `skip` bypasses it",
                    StepBody::Action(_) | StepBody::Move(_) => "use `request`",
                    StepBody::Run(_) => "use `run`",
                };
                let verb = input.verb();
                let kind = step.kind().word();
                return refused(format!("`{verb}` does not apply to {kind} step {id}: {fits}"));
            }
        }
        Ok(None)
    }

    /// Whether a plan of this kind is what the current step of that run asks for.
    pub fn accepts(&self, run: u64, kind: PlanKind) -> bool {
        let run = self.open.iter().find(|open| open.number == run);
        run.and_then(Run::role_change).is_some_and(|change| change.accepts(kind))
    }

    /// Takes the result of what [`Runs::input`] asked to submit.
    pub fn submitted(&mut self, who: &str, at: &StepRef, result: Submitted, facts: Facts<'_>) {
        let Ok(run) = self.current(at) else { return };
        run.join(who);
        let verifies =
            matches!(run.step().map(|s| &s.body), Some(StepBody::Action(Action::Verify)));
        match result {
            Submitted::Refused(refusal) => run.fail(who, &refusal.why, facts),
            Submitted::Plan(plan) => {
                let text = format!("has plan {} requested by {who}", plan.short());
                run.record_step(rules::RUNBOOK_PLAN, who, &text, json!({"plan": plan}));
                run.attempt.requested_by = Some(who.to_owned());
                run.bind(plan);
            }
            Submitted::Accepted if verifies => {
                let text = format!("has a verification requested by {who}");
                run.record_step(rules::RUNBOOK_PLAN, who, &text, json!({}));
                run.attempt.requested_by = Some(who.to_owned());
                run.attempt.deadline = Some(facts.wall + VERIFY_WITHIN);
            }
            Submitted::Accepted => run.succeed(who, "the command was accepted", facts),
        }
    }

    /// Adds a note.
    ///
    /// # Errors
    /// If the run is not open.
    pub fn note(&mut self, who: &str, run: u64, text: &str, wall: WallTime) -> Result<(), NotDone> {
        let at = self.position(run)?;
        let run = &mut self.open[at];
        run.join(who);
        run.record(
            rules::RUNBOOK_NOTE,
            who,
            &format!("note by {who}: {text}"),
            json!({"note": text}),
        );
        run.notes.push(Remark { by: who.to_owned(), at: wall, text: text.to_owned() });
        run.notes.drain(..run.notes.len().saturating_sub(NOTES_MAX));
        Ok(())
    }

    /// Ends a run early. Nothing is undone.
    ///
    /// # Errors
    /// If the run is not open.
    pub fn abort(
        &mut self,
        who: &str,
        run: u64,
        why: &str,
        facts: Facts<'_>,
    ) -> Result<(), NotDone> {
        let at = self.position(run)?;
        let run = &mut self.open[at];
        run.join(who);
        if run.running_command().is_some() {
            run.end_step(
                Progress::Unknown,
                who,
                "the run was aborted, which kills the command",
                facts,
            );
        }
        if let Some(record) = run.steps.get_mut(run.at).filter(|r| r.state == Progress::Active) {
            record.state = Progress::Failed;
            let text = format!("the run was aborted: {why}");
            record.result = Some(Remark { by: who.to_owned(), at: facts.wall, text });
        }
        self.close(at, RunState::Aborted, who, &format!("aborted by {who}: {why}"), facts);
        Ok(())
    }

    pub fn is_open(&self, runbook: &str) -> bool {
        self.open.iter().any(|run| run.runbook.id == runbook)
    }

    /// The current step of an open run, and its plan.
    pub fn step_of(&self, run: u64) -> Option<(&str, Option<&Digest>)> {
        let run = self.open.iter().find(|open| open.number == run)?;
        Some((
            run.runbook.target_name(run.at),
            run.attempt.plan.as_ref().map(|bound| &bound.digest),
        ))
    }

    pub fn finished(&self, run: u64) -> Option<&RunbookRun> {
        self.finished.iter().find(|ended| ended.run == run)
    }

    /// The plan that an operator requested from the current step of this run.
    pub fn requested_plan(&self, run: u64) -> Option<&Digest> {
        self.open.iter().find(|open| open.number == run)?.requested_plan()
    }

    /// Refuses to execute a plan that was requested from a step whose simulation has not passed.
    ///
    /// # Errors
    /// With the command that waives it.
    pub fn check_simulation(&self, plan: &Digest) -> Result<(), NotDone> {
        let waits = |run: &&Run| {
            run.requested_plan() == Some(plan)
                && run.awaits_simulation()
                && run.attempt.paused.is_none()
        };
        let Some(run) = self.open.iter().find(waits) else { return Ok(()) };
        let (id, step) = (&run.runbook.id, run.runbook.target_name(run.at));
        let why = format!(
            "plan {} has not passed the simulation that runbook {id} requires. Hint: wait for the \
             result, or run `quorate runbook waive {id} {step} --reason TEXT`",
            plan.short()
        );
        Err(NotDone::new("simulation", why))
    }
}

impl Run {
    pub(super) fn join(&mut self, who: &str) {
        if !self.participants.iter().any(|known| known == who) {
            self.participants.push(who.to_owned());
            self.record(rules::RUNBOOK_NOTE, who, &format!("joined by {who}"), json!({}));
        }
    }

    fn submission(&self, reason: &str, facts: Facts<'_>) -> Result<Submission, NotDone> {
        let step = self.runbook.target_name(self.at);
        if let Some(first) = &self.attempt.requested_by {
            return refused(format!("{first} has already sent the request of step {step}"));
        }
        if let Some(run) = facts.executing() {
            return refused(format!("plan {} is being executed; wait for it", run.plan.short()));
        }
        let reason = match reason {
            "" => format!("runbook {}, step {step}", self.runbook.id),
            given => given.to_owned(),
        };
        match self.step().map(|step| &step.body) {
            Some(StepBody::Action(action)) => {
                self.operator_request(action, reason, facts).map(Submission::Operate)
            }
            _ => self.plan_request(reason, facts),
        }
    }
}

fn too_late(at: &StepRef, first: &Remark) -> String {
    let result = if first.text.is_empty() { String::new() } else { format!(" ({})", first.text) };
    format!("{} already ended step {} at {}{result}", first.by, at.step, first.at.clock())
}

fn parameters(
    runbook: &Runbook,
    given: &BTreeMap<String, String>,
    view: &ClusterView,
) -> Result<BTreeMap<String, String>, NotDone> {
    let unknown = |what: &str, wrong: &str, known: Vec<&str>| {
        let hint = match nearest(wrong, known.iter().copied()) {
            Some(near) => format!("did you mean {near:?}?"),
            None if known.is_empty() => "there are none".to_owned(),
            None => format!("expected one of {}", known.join(", ")),
        };
        refused(format!("unknown {what} {wrong:?}; {hint}"))
    };
    let names: Vec<&str> = runbook.params.iter().map(|param| param.name.as_str()).collect();
    if let Some(name) = given.keys().find(|name| !names.contains(&name.as_str())) {
        return unknown("parameter", name, names);
    }
    let now = Evaluator::new(Variables::of(view, &BTreeMap::new(), None));
    let nodes: Vec<&str> = view.nodes.iter().map(|n| n.node.as_str()).collect();
    let mut params = BTreeMap::new();
    for param in &runbook.params {
        let name = &param.name;
        let default = || param.default.as_ref()?.resolve(&now);
        let Some(value) = given.get(name).cloned().or_else(default) else {
            let why = if param.default.is_some() { "; its default is unknown now" } else { "" };
            return refused(format!("{} needs the parameter {name}=VALUE{why}", runbook.id));
        };
        if param.is_node && !nodes.contains(&value.as_str()) {
            return unknown("node", &value, nodes);
        }
        params.insert(name.clone(), value);
    }
    Ok(params)
}
