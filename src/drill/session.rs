//! One playing of a drill. It is given the time since the start and the cluster view, and says
//! which faults are due and what the score is.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeMap;

use quorate_model::drill::{
    DrillInput, DrillProgress, DrillReport, Injected, LoadResult, ObjectiveState,
};
use quorate_model::loss::LossAssessment;
use quorate_model::runbook::{Awaits, Progress, RunState, RunbookRun};
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::{Epoch, Span, rules};
use quorate_runbook::{Evaluator, Variables};

use crate::debrief;
use crate::definition::{Drill, Fault, Goal, Objective, Trigger};
use crate::penalties::Penalties;
use crate::score::{self, Attempt, HINT_COST};

/// The runbook may be started this long after the first fault even if it is not suggested.
const SHOWS_WITHIN: Span = Span::secs(10);
/// The most refused requests in a debrief.
const REFUSALS_MAX: usize = 10;

/// What the runner has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Inject a fault on a node, or heal all nodes.
    Inject(Fault, Option<String>),
    /// Tell the plane that the runbook may be started.
    Ready,
}

/// Why a drill ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The runbook was followed to the end of the drill.
    Completed,
    /// Its `duration` has passed.
    TimeUp,
    /// It was ended early, for this reason.
    Aborted(String),
}

/// What the runner measured after it had healed the faults.
#[derive(Clone, Debug, Default)]
pub struct Measured {
    /// What the write load counted; `None` without a lab.
    pub(crate) load: Option<LoadResult>,
    /// What could not be restored.
    pub(crate) left: Vec<String>,
}

/// The state of a drill that is being played.
#[derive(Clone, Debug)]
pub struct Session {
    drill: Drill,
    /// The fields that never change, and the hints, faults and refusals so far.
    report: DrillReport,
    /// The newest view, and the epoch, last run and last record before the drill.
    view: ClusterView,
    before: (Epoch, u64, u64),
    /// The time since the start, and its value at the first fault.
    now: Span,
    began: Option<Span>,
    ready: bool,
    /// The injects that have not fired, and the cue that waits for its confirmation.
    waiting: Vec<usize>,
    cue: Option<String>,
    run: Option<RunbookRun>,
    /// The clock when each step first ended, and when it was first completed.
    ended: Vec<Option<Span>>,
    completed: Vec<Option<Span>>,
    /// The option picked for each question, and the clock then, by objective.
    answers: BTreeMap<usize, (usize, Span)>,
    /// The longest gap between acknowledged writes so far; `None` without a load.
    gap: Option<Span>,
    penalties: Penalties,
    ending: Option<Ending>,
    /// Whether the cluster accepted writes when the drill ended.
    ended_writable: bool,
}

impl Session {
    /// Starts a drill on the cluster of `view`.
    pub fn new(drill: Drill, participant: &str, scripted: bool, view: ClusterView) -> Self {
        let report = DrillReport {
            drill: drill.id.clone(),
            title: drill.title.clone(),
            hypothesis: drill.hypothesis.clone(),
            runbook: drill.exercised(),
            participant: participant.to_owned(),
            scripted,
            simulated: view.simulated,
            started: view.made,
            pass: drill.pass,
            ..DrillReport::default()
        };
        let last_run = view.runbooks.runs.iter().map(|run| run.run).max().unwrap_or(0);
        Self {
            report,
            before: (view.epoch, last_run, view.record_count),
            view,
            now: Span::ZERO,
            began: drill.first_fault().is_none().then_some(Span::ZERO),
            ready: false,
            waiting: (0..drill.injects.len()).collect(),
            cue: None,
            run: None,
            ended: vec![None; drill.runbook.steps.len()],
            completed: vec![None; drill.runbook.steps.len()],
            answers: BTreeMap::new(),
            gap: None,
            penalties: Penalties::default(),
            ending: None,
            ended_writable: false,
            drill,
        }
    }

    /// The drill that is being played.
    pub(crate) fn drill(&self) -> &Drill {
        &self.drill
    }
    /// The newest cluster view.
    pub(crate) fn view(&self) -> &ClusterView {
        &self.view
    }
    /// The participant's run, once there is one.
    pub(crate) fn run(&self) -> Option<&RunbookRun> {
        self.run.as_ref()
    }
    /// Whether the runbook may be started.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready
    }
    /// Why it ended; `None` while it runs.
    pub fn ending(&self) -> Option<&Ending> {
        self.ending.as_ref()
    }

    fn clock(&self) -> Option<Span> {
        self.began.map(|began| Span(self.now.0.saturating_sub(began.0)))
    }

    fn writable(&self) -> bool {
        matches!(self.view.engine_state(), ClusterState::Healthy | ClusterState::Degraded)
    }

    /// Advances to `now`. `view` is `None` if the plane did not answer, and `gap` is the load's
    /// longest gap so far.
    pub fn advance(
        &mut self,
        now: Span,
        view: Option<ClusterView>,
        gap: Option<Span>,
    ) -> Vec<Effect> {
        if self.ending.is_some() {
            return vec![];
        }
        (self.now, self.gap) = (now, gap);
        view.into_iter().for_each(|view| self.see(view));
        let values = evaluator(&self.view, None);
        let last_step = self.drill.ends_after.is_some_and(|step| self.ended[step].is_some());
        let ending = match self.run.as_ref().map(|run| run.state) {
            Some(RunState::Aborted) => Some(Ending::Aborted("the runbook run was aborted".into())),
            Some(RunState::Completed) => Some(Ending::Completed),
            _ if last_step || self.has_ended_incident() => Some(Ending::Completed),
            _ if self.clock() >= Some(self.drill.duration) => Some(Ending::TimeUp),
            _ => self.drill.abort_when.as_ref().filter(|c| c.holds(&values) == Some(true)).map(
                |condition| Ending::Aborted(format!("abort_when held: {}", condition.source())),
            ),
        };
        if let Some(ending) = ending {
            self.end(ending);
            return vec![];
        }
        if let Some(incident) = self.drill.incident() {
            if !self.ready && self.view.state != ClusterState::Healthy {
                self.ready = true;
                self.injected(format!("staged “{}”", incident.title()));
            }
            return vec![];
        }
        let mut effects = vec![];
        let suggested =
            self.drill.runbook.when.as_ref().is_none_or(|w| w.holds(&values) == Some(true));
        let shows = |clock| suggested || self.view.epoch != self.before.0 || clock >= SHOWS_WITHIN;
        if !self.ready
            && self.clock().is_some_and(|c| self.drill.first_fault().is_none() || shows(c))
        {
            self.ready = true;
            effects.push(Effect::Ready);
        }
        while let Some(effect) = self.next_inject(&values) {
            effects.push(effect);
        }
        effects
    }

    fn has_ended_incident(&self) -> bool {
        self.drill.incident().is_some()
            && self.ready
            && self.question().is_none()
            && self.view.state == ClusterState::Healthy
    }

    fn see(&mut self, view: ClusterView) {
        let is_own =
            |run: &&RunbookRun| run.run > self.before.1 && run.runbook == self.report.runbook;
        self.run = view.runbooks.runs.iter().rev().find(is_own).cloned().or(self.run.take());
        let clock = self.clock();
        let steps = self.run.iter().flat_map(|run| &run.steps);
        for (step, (ended, completed)) in steps.zip(self.ended.iter_mut().zip(&mut self.completed))
        {
            if !matches!(step.state, Progress::Pending | Progress::Active | Progress::NotTaken) {
                *ended = ended.or(clock);
            }
            *completed = completed.or(clock.filter(|_| step.state == Progress::Done));
        }
        let new = view.records.iter().filter(|r| r.number > self.before.2).map(|r| &r.record);
        let own = new.filter(|record| record.actor == self.report.participant);
        own.clone().for_each(|record| self.penalties.see_request(&self.drill, record));
        for run in view.runbooks.runs.iter().filter(|run| run.run > self.before.1) {
            self.penalties.see_run(&self.drill, run);
        }
        let refused = own.filter(|record| record.rule == rules::REQUEST_REFUSED);
        self.report.refusals.extend(refused.map(|record| format!("{:.300}", record.text)));
        self.report.refusals.truncate(REFUSALS_MAX);
        self.before.2 = self.before.2.max(view.record_count);
        self.view = view;
    }

    fn next_inject(&mut self, values: &Evaluator) -> Option<Effect> {
        let due = |at: &usize| match self.drill.injects[*at].trigger {
            Trigger::At(time) => time <= self.now,
            // The run may have gone past the step.
            Trigger::After(step) => {
                let later = self.drill.path.iter().filter(|other| **other > step);
                later.chain([&step]).any(|step| self.ended[*step].is_some())
            }
        };
        let at = self.waiting.iter().position(due).filter(|_| self.cue.is_none())?;
        let inject = self.drill.injects[self.waiting.remove(at)].clone();
        if let Fault::Cue(text) = &inject.fault {
            self.cue = Some(text.clone());
            return Some(Effect::Inject(inject.fault, None));
        }
        let node =
            inject.node.as_ref().map(|node| node.resolve(values).ok_or_else(|| node.source()));
        match node.transpose() {
            Ok(node) => {
                self.injected(inject.fault.describe(node.as_deref()));
                Some(Effect::Inject(inject.fault, node))
            }
            Err(source) => {
                self.end(Ending::Aborted(format!("the node {source} of an inject is unknown")));
                None
            }
        }
    }

    fn injected(&mut self, what: String) {
        self.began.get_or_insert(self.now);
        let at_ms = self.clock().unwrap_or_default().as_millis();
        self.report.injects.push(Injected { at_ms, what });
    }

    /// The open question: its objective's index, its text, its options and the right one's index.
    pub(super) fn question(&self) -> Option<(usize, &str, &[String], usize)> {
        let mut objectives = self.drill.objectives.iter().enumerate();
        let open = objectives.find_map(|(at, objective)| match &objective.goal {
            Goal::Question { text, options, answer } if !self.answers.contains_key(&at) => {
                Some((at, text.as_str(), options.as_slice(), *answer))
            }
            _ => None,
        });
        open.filter(|_| self.ready && self.ending.is_none())
    }

    /// Takes the participant's input. One that does not apply is ignored.
    pub fn input(&mut self, input: DrillInput) {
        match (input, self.question()) {
            _ if self.ending.is_some() => {}
            (DrillInput::Pick(option), Some((at, _, options, answer)))
                if (1..=options.len()).contains(&option) =>
            {
                if option - 1 != answer {
                    let Objective { title, points, .. } = &self.drill.objectives[at];
                    self.penalties.wrong_answer(title, *points);
                }
                self.answers.insert(at, (option - 1, self.clock().unwrap_or_default()));
            }
            (DrillInput::Pick(_), _) => {}
            (DrillInput::Hint, _) => {
                self.report.hints.extend(self.drill.hints.get(self.report.hints.len()).cloned());
            }
            (DrillInput::CueDone, _) => {
                self.cue
                    .take()
                    .into_iter()
                    .for_each(|cue| self.injected(Fault::Cue(cue).describe(None)));
            }
            (DrillInput::End, _) => self.end(Ending::Aborted("the participant ended it".into())),
        }
    }

    /// Ends the drill, unless it has ended already.
    pub(crate) fn end(&mut self, ending: Ending) {
        if self.ending.is_none() {
            (self.ending, self.ended_writable) = (Some(ending), self.writable());
            self.waiting.clear();
        }
    }

    /// The state of one objective. `end` has the final values once the faults are healed.
    fn attempt(
        &self,
        at: usize,
        objective: &Objective,
        end: Option<(&Evaluator, Option<Span>)>,
    ) -> Attempt {
        let unfinished = |why: &str| match end {
            Some(_) => Attempt::Missed(why.to_owned()),
            None => Attempt::Open(None),
        };
        match &objective.goal {
            Goal::Step(step) => match (
                self.completed[*step],
                self.run.as_ref().and_then(|run| run.steps.get(*step)),
            ) {
                (Some(took), _) => Attempt::Completed(Some(took)),
                (None, Some(step))
                    if matches!(step.state, Progress::Skipped | Progress::Superseded) =>
                {
                    Attempt::Missed(format!("the step was {}", step.state.word()))
                }
                _ => unfinished("the step was not completed"),
            },
            Goal::Question { options, answer, .. } => match self.answers.get(&at) {
                Some((picked, took)) if picked == answer => Attempt::Completed(Some(*took)),
                Some((picked, _)) => Attempt::Missed(
                    (self.drill.explain(&options[*picked]))
                        .unwrap_or_else(|| format!("the answer is: {}", options[*answer])),
                ),
                None => unfinished(&format!("not answered; the answer is: {}", options[*answer])),
            },
            Goal::Outage => match end {
                Some(_) if self.report.injects.is_empty() && self.run.is_none() => {
                    unfinished("the drill had not begun")
                }
                Some(_) if !self.ended_writable => unfinished("writes had not returned"),
                Some((_, Some(outage))) => Attempt::Completed(Some(outage)),
                Some((_, None)) => unfinished("the outage could not be measured"),
                None if self.ready && self.writable() && self.gap.is_some() => {
                    Attempt::Completed(self.gap)
                }
                None => Attempt::Open(self.gap.filter(|_| self.began.is_some())),
            },
            Goal::Condition(condition) => match end.map(|(values, _)| condition.holds(values)) {
                Some(_) if self.report.injects.is_empty() && self.run.is_none() => {
                    unfinished("the drill had not begun")
                }
                Some(Some(true)) => Attempt::Completed(None),
                Some(Some(false)) => {
                    unfinished(&format!("not true at the end ({})", condition.source()))
                }
                _ => unfinished(&format!("could not be checked ({})", condition.source())),
            },
        }
    }

    fn scored(&self, end: Option<(&Evaluator, Option<Span>)>) -> DrillReport {
        let result = |(at, objective)| score::result(objective, self.attempt(at, objective, end));
        let objectives: Vec<_> = self.drill.objectives.iter().enumerate().map(result).collect();
        let hints = u32::try_from(self.report.hints.len()).unwrap_or(u32::MAX / HINT_COST);
        let earned: u32 = objectives.iter().map(|objective| objective.earned).sum();
        let score = earned.saturating_sub(HINT_COST * hints + self.penalties.total());
        DrillReport {
            objectives,
            score,
            penalties: self.penalties.lines(),
            clock_ms: self.clock().map(Span::as_millis),
            ..self.report.clone()
        }
    }

    /// What the participant may see now.
    pub fn progress(&self) -> DrillProgress {
        let question = self.question();
        let awaits = self.run.as_ref().and_then(|run| Some(run.current.as_ref()?.awaits));
        let instruction = match (&self.cue, awaits) {
            _ if self.ending.is_some() => "Healing the faults and counting the writes".to_owned(),
            (Some(cue), _) => format!("Leader: {cue} Then type :cue-done"),
            _ if self.began.is_none() => "Read the briefing. A fault is coming".into(),
            _ if !self.ready => "A fault was injected; watch the cluster".into(),
            _ if question.is_some() && self.drill.incident().is_some() => {
                "Look around, and open NEXT to answer".into()
            }
            _ if question.is_some() => "Look at :cluster, then answer the :drill question".into(),
            _ if self.drill.incident().is_some() => "Follow NEXT".into(),
            (_, None) => "Choose the runbook that fits".into(),
            (_, Some(Awaits::Approval)) => "Wait for the approver".into(),
            (_, Some(_)) => "Follow the runbook".into(),
        };
        let report = self.scored(None);
        // The screen shows whole seconds.
        let clock_ms = report.clock_ms.map(|ms| ms / 1_000 * 1_000);
        DrillProgress {
            report: DrillReport { injects: vec![], clock_ms, ..report },
            duration: self.drill.duration,
            briefing: self.drill.briefing.clone(),
            instruction,
            question: question.map(|(_, text, options, _)| (text.to_owned(), options.to_vec())),
            hints_left: self.drill.hints.len() - self.report.hints.len(),
            elsewhere: vec![],
        }
    }

    /// The final report. `view` is the cluster after the faults were healed.
    pub fn finish(&self, view: &ClusterView, Measured { load, left }: Measured) -> DrillReport {
        let last = view.run.as_ref().filter(|run| run.body.made >= self.report.started);
        let outage = load.map(|load| Span::millis(load.outage_ms)).or_else(|| last?.rto);
        let report = self.scored(Some((&evaluator(view, load), outage)));
        let mut failures = vec![];
        let ending = match &self.ending {
            Some(Ending::Completed) if self.drill.incident().is_some() => {
                "the cluster is healthy again".into()
            }
            Some(Ending::Completed) => "the runbook was followed to the end of the drill".into(),
            Some(Ending::Aborted(why)) => {
                failures.push("it was aborted".into());
                why.clone()
            }
            Some(Ending::TimeUp) | None => "the time was up".into(),
        };
        let announced = last.and_then(|run| run.rpo.as_ref());
        let announced = announced.is_some_and(|loss| !matches!(loss, LossAssessment::None { .. }));
        for (fails, why) in [
            (report.score < report.pass, format!("the score is below {}", report.pass)),
            (!left.is_empty(), "the steady state was not restored".into()),
            (
                load.is_some_and(|load| load.overlaps > Some(0)),
                "two nodes acknowledged writes at once".into(),
            ),
            (
                load.is_some_and(|load| load.lost > Some(0)) && !announced,
                "acknowledged writes were lost although no data loss was reported".into(),
            ),
        ] {
            failures.extend(fails.then_some(why));
        }
        let is_wrong = |at: usize| report.objectives[at].state == ObjectiveState::Missed;
        let debrief = (self.drill.teachings(is_wrong))
            .unwrap_or_else(|| debrief::steps(&self.drill, self.run.as_ref(), &self.ended));
        DrillReport { ending, passed: failures.is_empty(), failures, load, left, debrief, ..report }
    }
}

impl Drill {
    /// When the first timed fault is due; `None` if there is none, and the clock starts at once.
    pub(crate) fn first_fault(&self) -> Option<Span> {
        let timed = self.injects.iter().filter_map(|inject| match inject.trigger {
            Trigger::At(time) => Some(time),
            Trigger::After(_) => None,
        });
        timed.min()
    }

    /// Whether the steady state holds in `view`.
    pub(crate) fn is_steady(&self, view: &ClusterView) -> bool {
        self.steady_state.holds(&evaluator(view, None)) == Some(true)
    }
}

fn evaluator(view: &ClusterView, load: Option<LoadResult>) -> Evaluator {
    Evaluator::new(Variables::of(view, &BTreeMap::new(), None).with_load(load))
}
