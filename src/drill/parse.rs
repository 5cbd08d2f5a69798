//! From a drill's YAML to a checked [`Drill`], or to a problem with its line and column.

use std::path::Path;
use std::sync::Arc;

use quorate_config as config;
use quorate_config::Problem;
use quorate_config::problem::Spanned;
use quorate_lab::{Options, What};
use quorate_model::Span;
use quorate_model::topology::Strategy;
use quorate_runbook::{Checker, FILE_MAX, Library, Runbook, StepBody, is_name};
use serde::Deserialize;

use crate::definition::{Drill, Fault, Goal, Inject, Objective, Place, Trigger};

const DURATION_MAX: Span = Span::secs(24 * 3_600);
/// The most injects, objectives, hints or options.
const LIST_MAX: usize = 20;
const NODES_MAX: usize = 9;

type Text = Spanned<String>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    id: Text,
    title: Text,
    #[serde(default)]
    hypothesis: String,
    #[serde(default)]
    briefing: String,
    lab: Option<Spanned<LabEntry>>,
    cluster: Option<Text>,
    runbook: Text,
    path: Option<Vec<Text>>,
    ends_after: Option<Text>,
    duration: Text,
    steady_state: Text,
    abort_when: Option<Text>,
    #[serde(default)]
    injects: Vec<Spanned<InjectEntry>>,
    objectives: Spanned<Vec<Spanned<ObjectiveEntry>>>,
    #[serde(default)]
    hints: Vec<String>,
    pass: Spanned<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LabEntry {
    #[serde(default)]
    engine: quorate_lab::Engine,
    nodes: Option<usize>,
    regions: Option<usize>,
    synchronous_standbys: Option<usize>,
    strategy: Option<Strategy>,
    #[serde(default)]
    required_approvers: usize,
    #[serde(default)]
    allowed_regions: Vec<Text>,
    #[serde(default)]
    trust: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct InjectEntry {
    at: Option<Text>,
    after: Option<Text>,
    kill: Option<What>,
    freeze: Option<What>,
    cut: Option<Cut>,
    heal: Option<Text>,
    cue: Option<String>,
    node: Option<Text>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Cut {
    Network,
    Replication,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ObjectiveEntry {
    title: String,
    points: u8,
    within: Option<Text>,
    step: Option<Text>,
    question: Option<String>,
    #[serde(default)]
    options: Vec<String>,
    answer: Option<Text>,
    measure: Option<Measure>,
    condition: Option<Text>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Measure {
    Outage,
}

impl Drill {
    /// Reads a drill file, whose runbook has to be in `library`.
    ///
    /// # Errors
    /// A [`Problem`] with file, line, column and the nearest valid word.
    pub fn read(path: &Path, library: &Library) -> Result<Self, Problem> {
        Self::parse(path, &config::read_limited(path, FILE_MAX)?, library)
    }

    /// Parses the text of a drill; `path` is for messages.
    ///
    /// # Errors
    /// As [`Drill::read`].
    pub(crate) fn parse(path: &Path, text: &str, library: &Library) -> Result<Self, Problem> {
        let file: File = config::parse(path, text)?;
        let checker = Checker::without_steps(path, text, false);
        if !is_name(&file.id.value, "-_") {
            let what =
                "invalid id: start with a letter and use at most 64 letters, digits, - and _";
            return Err(checker.at(&file.id, what));
        }
        if file.title.value.chars().count() > 200 {
            return Err(checker.at(&file.title, "a title has at most 200 characters"));
        }
        let runbook =
            library.get(&file.runbook.value).map_err(|e| checker.at(&file.runbook, e.why))?;
        if let Some(param) = runbook.params.iter().find(|param| param.default.is_none()) {
            let what =
                format!("a drill's runbook needs a default for its parameter {}", param.name);
            return Err(checker.at(&file.runbook, what));
        }
        let place = match (&file.lab, &file.cluster) {
            (Some(lab), None) => Place::Lab(lab_options(&checker, lab)?),
            (None, Some(name)) => Place::Cluster(name.value.clone()),
            _ => return Err(checker.at(&file.id, "a drill needs either `lab` or `cluster`")),
        };
        let parser = Parser { checker, runbook, place: &place };
        let objectives = &file.objectives.value;
        if file.injects.len().max(objectives.len()).max(file.hints.len()) > LIST_MAX {
            let what = format!("a drill has at most {LIST_MAX} injects, objectives and hints each");
            return Err(parser.checker.at(&file.id, what));
        }
        let total: u32 = objectives.iter().map(|objective| u32::from(objective.value.points)).sum();
        if total != 100 {
            let what = format!("the objectives' points total {total}; they must total 100");
            return Err(parser.checker.at(&file.objectives, what));
        }
        if file.pass.value > 100 {
            return Err(parser.checker.at(&file.pass, "pass is a score from 0 to 100"));
        }
        let injects = file.injects.iter().map(|inject| parser.inject(inject));
        let injects: Vec<Inject> = injects.collect::<Result<_, _>>()?;
        let ends_after = file.ends_after.as_ref().map(|step| parser.step(step)).transpose()?;
        let path_given =
            file.path.as_ref().map(|path| path.iter().map(|s| parser.step(s)).collect());
        let with_load = Checker::without_steps(path, text, matches!(place, Place::Lab(_)));
        let objectives = objectives.iter().map(|objective| parser.objective(objective, &with_load));
        let condition = |text| parser.checker.condition(text);
        Ok(Self {
            id: file.id.value.clone(),
            title: file.title.value.trim().to_owned(),
            hypothesis: file.hypothesis.trim().to_owned(),
            briefing: file.briefing.trim().to_owned(),
            runbook: Arc::clone(runbook),
            path: path_given.unwrap_or_else(|| Ok(main_path(runbook, ends_after)))?,
            ends_after,
            duration: parser.checker.duration(&file.duration, Span::secs(10), DURATION_MAX)?,
            steady_state: condition(&file.steady_state)?,
            abort_when: file.abort_when.as_ref().map(condition).transpose()?,
            injects,
            objectives: objectives.collect::<Result<_, _>>()?,
            hints: file.hints.clone(),
            pass: file.pass.value,
            source: text.to_owned(),
            place,
        })
    }
}

/// The steps of a run in which nothing fails and every question gets its first answer.
fn main_path(runbook: &Runbook, last: Option<usize>) -> Vec<usize> {
    let mut path = vec![];
    let mut at = 0;
    while let Some(step) = runbook.steps.get(at).filter(|_| !path.contains(&at)) {
        path.push(at);
        at = match &step.body {
            _ if last == Some(at) => break,
            StepBody::Ask { options, .. } => options.first().map_or(step.next, |first| first.goto),
            _ => step.next,
        };
    }
    path
}

fn lab_options(checker: &Checker<'_>, entry: &Spanned<LabEntry>) -> Result<Options, Problem> {
    let lab = &entry.value;
    let default = Options::default();
    let (nodes, regions) = (lab.nodes.unwrap_or(default.nodes), lab.regions.unwrap_or(1));
    let synchronous_standbys = lab.synchronous_standbys.unwrap_or(1);
    for (key, value, least, most) in [
        ("nodes", nodes, 3, NODES_MAX),
        ("regions", regions, 1, nodes),
        ("synchronous_standbys", synchronous_standbys, 0, nodes.saturating_sub(1)),
        ("required_approvers", lab.required_approvers, 0, 1),
    ] {
        if !(least..=most).contains(&value) {
            return Err(checker.at(entry, format!("{key} is {value}; expected {least} to {most}")));
        }
    }
    let known: Vec<String> = (1..=regions).map(|n| format!("region-{n}")).collect();
    let unknown = |region: &&Text| regions == 1 || !known.contains(&region.value);
    if let Some(region) = lab.allowed_regions.iter().find(unknown) {
        let what = "there is no such region: with `regions: N` they are region-1 to region-N";
        return Err(checker.at(region, what));
    }
    Ok(Options {
        nodes,
        regions,
        synchronous_standbys,
        engine: lab.engine,
        is_private: !lab.trust,
        strategy: lab.strategy.unwrap_or(default.strategy),
        approvals: lab.required_approvers,
        allowed_regions: lab.allowed_regions.iter().map(|region| region.value.clone()).collect(),
        ..default
    })
}

struct Parser<'a> {
    checker: Checker<'a>,
    runbook: &'a Runbook,
    place: &'a Place,
}

impl Parser<'_> {
    fn step(&self, id: &Text) -> Result<usize, Problem> {
        let ids = || self.runbook.steps.iter().map(|step| step.id.as_str());
        ids().position(|known| known == id.value).ok_or_else(|| {
            let what = format!("runbook {} has no step {:?}", self.runbook.id, id.value);
            self.checker.at(id, what).nearest(&id.value, ids())
        })
    }

    fn inject(&self, entry: &Spanned<InjectEntry>) -> Result<Inject, Problem> {
        let InjectEntry { at, after, kill, freeze, cut, heal, cue, node } = &entry.value;
        let problem = |what: &str| Err(self.checker.at(entry, what));
        let trigger = match (at, after) {
            (Some(at), None) => Trigger::At(self.checker.duration(at, Span::ZERO, DURATION_MAX)?),
            (None, Some(step)) => Trigger::After(self.step(step)?),
            _ => return problem("an inject needs either `at` or `after`"),
        };
        let cut = cut.as_ref().map(|cut| match cut {
            Cut::Network => Fault::CutNetwork,
            Cut::Replication => Fault::CutReplication,
        });
        let heals = heal.as_ref().map(|_| Fault::Heal);
        let cue = cue.clone().map(Fault::Cue);
        let mut faults = [kill.map(Fault::Kill), freeze.map(Fault::Freeze), cut, heals, cue]
            .into_iter()
            .flatten();
        let (Some(fault), None) = (faults.next(), faults.next()) else {
            return problem("an inject needs exactly one of kill, freeze, cut, heal and cue");
        };
        let (node, nodes) = match (&fault, node, self.place) {
            (Fault::Cue(_), None, _) => (None, 0),
            (Fault::Cue(_) | Fault::Heal, Some(_), _) => {
                return problem("this inject takes no `node`");
            }
            (_, _, Place::Cluster(_)) => return problem("a drill on a cluster can have only cues"),
            (Fault::Heal, _, Place::Lab(lab)) => {
                (heal.as_ref().filter(|n| n.value != "all"), lab.nodes)
            }
            (_, Some(node), Place::Lab(lab)) => (Some(node), lab.nodes),
            (_, None, _) => return problem("this inject needs a `node`"),
        };
        let is_known =
            |name: &str| name.contains("${") || (1..=nodes).any(|n| name == format!("node-{n}"));
        if let Some(node) = node.filter(|node| !is_known(&node.value)) {
            return Err(self
                .checker
                .at(node, format!("the lab's nodes are node-1 to node-{nodes}")));
        }
        Ok(Inject { trigger, fault, node: self.checker.optional(node)? })
    }

    fn objective(
        &self,
        entry: &Spanned<ObjectiveEntry>,
        conditions: &Checker<'_>,
    ) -> Result<Objective, Problem> {
        let ObjectiveEntry {
            title,
            points,
            within,
            step,
            question,
            options,
            answer,
            measure,
            condition,
        } = &entry.value;
        let problem = |what: &str| self.checker.at(entry, what);
        let goal = match (step, question, measure, condition) {
            (Some(step), None, None, None) => Goal::Step(self.step(step)?),
            (None, Some(text), None, None) => {
                let answer = answer.as_ref().filter(|_| (2..=LIST_MAX).contains(&options.len()));
                let answer = answer
                    .ok_or_else(|| problem("a question needs 2 to 20 `options` and an `answer`"))?;
                let at =
                    options.iter().position(|option| *option == answer.value).ok_or_else(|| {
                        let wrong = self.checker.at(answer, "the answer is not one of the options");
                        wrong.nearest(&answer.value, options.iter().map(String::as_str))
                    })?;
                Goal::Question { text: text.clone(), options: options.clone(), answer: at }
            }
            (None, None, Some(Measure::Outage), None) => Goal::Outage,
            (None, None, None, Some(condition)) => {
                Goal::Condition(conditions.condition(condition)?)
            }
            _ => {
                return Err(problem(
                    "an objective needs exactly one of step, question, measure and condition",
                ));
            }
        };
        if question.is_none() && (answer.is_some() || !options.is_empty()) {
            return Err(problem("`options` and `answer` belong to a question"));
        }
        let within = match (within, &goal) {
            (None, Goal::Condition(_)) => None,
            (Some(_), Goal::Condition(_)) => {
                return Err(problem("a condition is judged at the end, and has no `within`"));
            }
            (Some(within), _) => {
                Some(self.checker.duration(within, Span::millis(100), DURATION_MAX)?)
            }
            (None, _) => return Err(problem("a timed objective needs `within`")),
        };
        Ok(Objective { title: title.trim().to_owned(), points: (*points).into(), goal, within })
    }
}
