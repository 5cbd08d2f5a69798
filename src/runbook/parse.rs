//! From a runbook's YAML to a checked [`Runbook`], or to a problem with its line and column.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_config as config;
use quorate_config::Problem;
use quorate_config::problem::Spanned;
use quorate_engine::requests::hold::HOLD_MAX;
use quorate_model::plan::PlanKind;
use quorate_model::{DatabaseKind, Span};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use crate::definition::{Action, Call, Choice, Move, Param, Resolved, Runbook, Step, StepBody};
use crate::expression::{Expression, Template};
use crate::lint::{Fault, Scope};

/// The largest runbook file, in bytes.
pub const FILE_MAX: u64 = 64 * 1024;
/// The most steps in a runbook.
pub(crate) const STEPS_MAX: usize = 100;
/// The longest timeout, `for` period or reminder interval.
const DURATION_MAX: Span = Span::secs(31 * 86_400);
/// More frequent reminders would flood the audit log.
const REMIND_MIN: Span = Span::secs(30);

type Text = Spanned<String>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    id: Text,
    title: String,
    #[serde(default)]
    description: String,
    when: Option<Text>,
    #[serde(default)]
    engines: Vec<DatabaseKind>,
    #[serde(default)]
    contacts: Vec<String>,
    #[serde(default)]
    escalation: String,
    #[serde(default)]
    params: BTreeMap<String, Spanned<ParamEntry>>,
    resolved: Option<ResolvedEntry>,
    steps: Vec<StepEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ParamEntry {
    #[serde(rename = "type")]
    kind: ParamKind,
    default: Option<Text>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
enum ParamKind {
    Node,
    String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ResolvedEntry {
    when: Text,
    goto: Text,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StepEntry {
    id: Text,
    title: Option<Text>,
    help: Option<Text>,
    task: Option<Text>,
    expect: Option<Text>,
    ask: Option<AskEntry>,
    check: Option<CheckEntry>,
    notify: Option<Text>,
    action: Option<ActionEntry>,
    #[serde(rename = "move")]
    role_change: Option<MoveEntry>,
    run: Option<RunEntry>,
    next: Option<Text>,
    on_failure: Option<Text>,
    remind: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RunEntry {
    command: Text,
    #[serde(default)]
    with: BTreeMap<String, Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AskEntry {
    question: Text,
    options: Vec<OptionEntry>,
    remind: Option<Text>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OptionEntry {
    id: Option<Text>,
    label: Text,
    goto: Text,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckEntry {
    that: Text,
    #[serde(rename = "for")]
    lasting: Option<Text>,
    timeout: Text,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ActionEntry {
    #[serde(rename = "order")]
    instruction: Spanned<RequestName>,
    node: Option<Text>,
    #[serde(rename = "for")]
    lasting: Option<Text>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RequestName {
    Verify,
    Hold,
    EndHold,
    Drain,
    Undrain,
    Restart,
    Acknowledge,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MoveEntry {
    kind: MoveKind,
    to: Option<Text>,
    #[serde(default)]
    accept_unknown_loss: bool,
    simulate: Option<Text>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum MoveKind {
    Failover,
    Switchover,
    Failback,
    Restore,
    Upgrade,
}

impl Runbook {
    /// Reads a runbook file.
    ///
    /// # Errors
    /// A [`Problem`] with file, line, column and the nearest valid word.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        Self::parse(path, &config::read_limited(path, FILE_MAX)?)
    }

    /// Parses the text of a runbook; `path` is for messages.
    ///
    /// # Errors
    /// As [`Runbook::read`].
    pub fn parse(path: &Path, text: &str) -> Result<Self, Problem> {
        let file: File = config::parse(path, text)?;
        let params: Vec<&str> = file.params.keys().map(String::as_str).collect();
        let ids = file.steps.iter().map(|step| step.id.value.as_str()).collect();
        // `when` and the defaults are evaluated before a run has parameters.
        let before = Checker { ids, ..Checker::without_steps(path, text, false) };
        let checker = Checker {
            scope: Scope { params: &params, load: false },
            ids: before.ids.clone(),
            ..before
        };
        checker.outline(&file)?;
        let resolved = file.resolved.as_ref().map(|resolved| {
            let when = checker.condition(&resolved.when)?;
            Ok(Resolved { when, goto: checker.target(&resolved.goto)? })
        });
        let steps = file.steps.iter().enumerate().map(|(at, step)| checker.step(at, step));
        let params = file.params.iter().map(|(name, entry)| before.param(name, entry));
        let runbook = Self {
            id: file.id.value.clone(),
            title: file.title.trim().to_owned(),
            description: file.description.trim().to_owned(),
            when: file.when.as_ref().map(|when| before.condition(when)).transpose()?,
            engines: file.engines.clone(),
            contacts: file.contacts.clone(),
            escalation: file.escalation.trim().to_owned(),
            params: params.collect::<Result<_, _>>()?,
            resolved: resolved.transpose()?,
            steps: steps.collect::<Result<_, _>>()?,
            source: text.to_owned(),
            sha256: hex::encode(Sha256::digest(text)),
        };
        match unreachable_step(&runbook).map(|at| &file.steps[at].id) {
            Some(id) => Err(checker.at(id, format!("no step leads to step {:?}", id.value))),
            None => Ok(runbook),
        }
    }
}

fn unreachable_step(runbook: &Runbook) -> Option<usize> {
    let mut todo: Vec<usize> = runbook.resolved.iter().map(|r| r.goto).chain([0]).collect();
    let mut reached = BTreeSet::new();
    while let Some(at) = todo.pop() {
        if reached.insert(at) {
            todo.extend(runbook.steps.get(at).into_iter().flat_map(Step::targets));
        }
    }
    (0..runbook.steps.len()).find(|at| !reached.contains(at))
}

/// Checks the values of one file, and reports problems with their line and column.
pub struct Checker<'a> {
    path: &'a Path,
    text: &'a str,
    ids: Vec<&'a str>,
    scope: Scope<'a>,
}

impl<'a> Checker<'a> {
    /// A checker for a drill's file. With `load`, conditions may read the write load's counts.
    pub fn without_steps(path: &'a Path, text: &'a str, load: bool) -> Self {
        Self { path, text, ids: vec![], scope: Scope { params: &[], load } }
    }

    /// Compiles a condition that was checked before it was stored.
    pub fn stored_condition(source: &str) -> Option<Expression> {
        Expression::condition(source, &Scope { params: &[], load: false }).ok()
    }

    pub fn at<T>(&self, place: &Spanned<T>, what: impl Into<String>) -> Problem {
        Problem::at(self.path, place, what)
    }

    /// Checks the ids and the number of steps.
    fn outline(&self, file: &File) -> Result<(), Problem> {
        if file.steps.is_empty() {
            return Err(self.at(&file.id, "a runbook needs at least one step"));
        }
        if let Some(step) = file.steps.get(STEPS_MAX) {
            return Err(self.at(&step.id, format!("a runbook has at most {STEPS_MAX} steps")));
        }
        for id in std::iter::once(&file.id).chain(file.steps.iter().map(|step| &step.id)) {
            // Ids are typed as command arguments, beside run numbers.
            if !is_name(&id.value, "-_") {
                let what = format!(
                    "invalid id {:?}: start with a letter and use at most 64 letters, digits, - and _",
                    id.value
                );
                return Err(self.at(id, what));
            }
        }
        for (at, step) in file.steps.iter().enumerate() {
            let id = step.id.value.as_str();
            if id == "end" {
                return Err(self.at(&step.id, "\"end\" is reserved for the end of the runbook"));
            }
            if self.ids[..at].contains(&id) {
                return Err(self.at(&step.id, format!("step id {id:?} is used twice")));
            }
        }
        Ok(())
    }

    fn param(&self, name: &str, entry: &Spanned<ParamEntry>) -> Result<Param, Problem> {
        if !is_name(name, "_") {
            let what = format!("invalid parameter name {name:?}: use letters, digits and _");
            return Err(self.at(entry, what));
        }
        Ok(Param {
            name: name.to_owned(),
            is_node: entry.value.kind == ParamKind::Node,
            default: self.optional(entry.value.default.as_ref())?,
        })
    }

    fn step(&self, at: usize, entry: &StepEntry) -> Result<Step, Problem> {
        let body = self.body(entry)?;
        let asks = matches!(body, StepBody::Ask { .. });
        let manual = asks || matches!(body, StepBody::Task(_) | StepBody::Notify(_));
        let remind = entry.remind.as_ref().or(entry.ask.as_ref().and_then(|a| a.remind.as_ref()));
        for (misplaced, what) in [
            (
                entry.next.as_ref().filter(|_| asks),
                "an ask step has no next: its options have goto",
            ),
            (
                entry.on_failure.as_ref().filter(|_| manual),
                "on_failure applies only to check, action, move and run steps",
            ),
            (
                entry.expect.as_ref().filter(|_| entry.task.is_none()),
                "expect applies only to task steps",
            ),
            (remind.filter(|_| !manual), "remind applies only to task, ask and notify steps"),
        ] {
            if let Some(key) = misplaced {
                return Err(self.at(key, what));
            }
        }
        let forward = |name: &Text| match self.target(name)? {
            target if target > at => Ok(target),
            _ => Err(self.at(
                name,
                format!("{:?} is not a later step; only ask options may jump back", name.value),
            )),
        };
        Ok(Step {
            id: entry.id.value.clone(),
            title: self
                .optional(entry.title.as_ref())?
                .unwrap_or_else(|| title_of(&entry.id.value)),
            help: self.optional(entry.help.as_ref())?.unwrap_or_default(),
            body,
            next: entry.next.as_ref().map_or(Ok(at + 1), forward)?,
            on_failure: entry.on_failure.as_ref().map(forward).transpose()?,
            expect: entry.expect.as_ref().map(|text| self.condition(text)).transpose()?,
            remind: remind.map(|r| self.duration(r, REMIND_MIN, DURATION_MAX)).transpose()?,
        })
    }

    fn body(&self, entry: &StepEntry) -> Result<StepBody, Problem> {
        let mut bodies: Vec<_> = [
            entry.task.as_ref().map(|text| self.template(text).map(StepBody::Task)),
            entry.ask.as_ref().map(|ask| self.ask(ask)),
            entry.check.as_ref().map(|check| self.check(check)),
            entry.notify.as_ref().map(|text| self.template(text).map(StepBody::Notify)),
            entry.action.as_ref().map(|action| self.action(action).map(StepBody::Action)),
            entry.role_change.as_ref().map(|change| self.role_change(change).map(StepBody::Move)),
            entry.run.as_ref().map(|run| self.call(run).map(StepBody::Run)),
        ]
        .into_iter()
        .flatten()
        .collect();
        if bodies.len() == 1 {
            return bodies.remove(0);
        }
        let what = format!(
            "step {:?} needs exactly one of task, ask, check, notify, action, move and run",
            entry.id.value
        );
        Err(self.at(&entry.id, what))
    }

    fn call(&self, RunEntry { command, with }: &RunEntry) -> Result<Call, Problem> {
        if !is_name(&command.value, "-_.") {
            return Err(self.at(
                command,
                "expected the name of a command in plane.yaml; a runbook cannot define one",
            ));
        }
        let with = with.iter().map(|(name, value)| Ok((name.clone(), self.template(value)?)));
        Ok(Call { command: command.value.clone(), with: with.collect::<Result<_, Problem>>()? })
    }

    fn ask(&self, ask: &AskEntry) -> Result<StepBody, Problem> {
        if ask.options.is_empty() {
            return Err(self.at(&ask.question, "a question needs at least one option"));
        }
        let mut options: Vec<Choice> = vec![];
        for OptionEntry { id, label, goto } in &ask.options {
            match id {
                Some(id) if !is_name(&id.value, "-_") || id.value.parse::<usize>().is_ok() => {
                    let what =
                        format!("{:?} is not an id: use a word such as keep-waiting", id.value);
                    return Err(self.at(id, what));
                }
                Some(id) if options.iter().any(|other| other.id.as_ref() == Some(&id.value)) => {
                    return Err(self.at(id, format!("option {:?} is listed twice", id.value)));
                }
                _ => {}
            }
            let id = id.as_ref().map(|id| id.value.clone());
            options.push(Choice { id, label: self.template(label)?, goto: self.target(goto)? });
        }
        Ok(StepBody::Ask { question: self.template(&ask.question)?, options })
    }

    fn check(&self, check: &CheckEntry) -> Result<StepBody, Problem> {
        let timeout = self.duration(&check.timeout, Span::millis(1), DURATION_MAX)?;
        let lasting = check.lasting.as_ref().map(|t| self.duration(t, Span::ZERO, DURATION_MAX));
        let lasting = lasting.transpose()?.unwrap_or_default();
        if lasting >= timeout {
            let what = "timeout must be longer than for, or the check can never pass";
            return Err(self.at(&check.timeout, what));
        }
        Ok(StepBody::Check { that: self.condition(&check.that)?, lasting, timeout })
    }

    fn action(&self, entry: &ActionEntry) -> Result<Action, Problem> {
        Ok(match (entry.instruction.value, &entry.node, &entry.lasting) {
            (RequestName::Verify, None, None) => Action::Verify,
            (RequestName::Acknowledge, None, None) => Action::Acknowledge,
            (RequestName::EndHold, None, None) => Action::EndHold,
            (RequestName::Hold, None, Some(lasting)) => {
                Action::Hold(self.duration(lasting, Span::secs(1), HOLD_MAX)?)
            }
            (RequestName::Drain, Some(node), None) => Action::Drain(self.template(node)?),
            (RequestName::Restart, Some(node), None) => Action::Restart(self.template(node)?),
            (RequestName::Undrain, Some(node), None) => Action::Undrain(self.template(node)?),
            _ => {
                let what = "drain, undrain and restart take node, hold takes for, and the other orders \
                            take neither";
                return Err(self.at(&entry.instruction, what));
            }
        })
    }

    fn role_change(&self, entry: &MoveEntry) -> Result<Move, Problem> {
        let is_restore = matches!(entry.kind, MoveKind::Restore);
        if let Some(simulate) = entry
            .simulate
            .as_ref()
            .filter(|_| matches!(entry.kind, MoveKind::Restore | MoveKind::Upgrade))
        {
            return Err(self.at(simulate, "an upgrade or a restore cannot be simulated"));
        }
        Ok(Move {
            kind: match entry.kind {
                MoveKind::Failover => PlanKind::Failover,
                MoveKind::Switchover => PlanKind::Switchover,
                MoveKind::Failback => PlanKind::Failback,
                MoveKind::Restore => PlanKind::Restore,
                MoveKind::Upgrade => PlanKind::Upgrade,
            },
            to: self.optional(entry.to.as_ref())?,
            accept_unknown_loss: entry.accept_unknown_loss || is_restore,
            simulate: entry.simulate.as_ref().map(|text| self.condition(text)).transpose()?,
        })
    }

    fn target(&self, name: &Text) -> Result<usize, Problem> {
        let known = || self.ids.iter().copied().chain(["end"]);
        known().position(|id| id == name.value).ok_or_else(|| {
            let what = format!("unknown target {:?}: expected a step id or end", name.value);
            self.at(name, what).nearest(&name.value, known())
        })
    }

    pub fn duration(&self, text: &Text, least: Span, most: Span) -> Result<Span, Problem> {
        let span = quorate_model::time::parse_duration(&text.value)
            .map(Span::from)
            .map_err(|what| self.at(text, what))?;
        if span < least || span > most {
            let [least, most] = [least, most].map(|s| humantime::format_duration(s.std()));
            let what = format!("{} is out of range: expected {least} to {most}", text.value);
            return Err(self.at(text, what));
        }
        Ok(span)
    }

    pub fn condition(&self, text: &Text) -> Result<Expression, Problem> {
        Expression::condition(&text.value, &self.scope).map_err(|fault| self.fault(text, fault))
    }

    fn template(&self, text: &Text) -> Result<Template, Problem> {
        Template::compile(&text.value, &self.scope).map_err(|fault| self.fault(text, fault))
    }

    pub fn optional(&self, text: Option<&Text>) -> Result<Option<Template>, Problem> {
        text.map(|text| self.template(text)).transpose()
    }

    /// Points at the offending word if the scalar contains it, and otherwise at the scalar.
    fn fault(&self, scalar: &Text, fault: Fault) -> Problem {
        let mut problem = self.at(scalar, fault.what);
        if let Some(word) = fault.nearest {
            problem.hint = format!("did you mean {word:?}?");
        }
        let start = problem.place.filter(|_| !fault.word.is_empty());
        let found = start.and_then(|start| find_word(self.text, start, &fault.word));
        problem.place = found.or(problem.place);
        problem
    }
}

/// Line and column of the first whole `word` at or after `start`.
fn find_word(text: &str, start: (u64, u64), word: &str) -> Option<(u64, u64)> {
    let in_word = |c: char| c.is_alphanumeric() || c == '_';
    (1..).zip(text.lines()).find_map(|(number, line)| {
        let is_whole = |at: &usize| {
            !word.contains(in_word)
                || !line[..*at].ends_with(in_word) && !line[at + word.len()..].starts_with(in_word)
        };
        let found = line.match_indices(word).map(|(at, _)| at).filter(is_whole);
        found.map(|at| (number, line[..at].chars().count() as u64 + 1)).find(|at| *at >= start)
    })
}

pub fn is_name(name: &str, punctuation: &str) -> bool {
    name.len() <= 64
        && name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

/// `smoke-test` becomes `Smoke test`.
fn title_of(id: &str) -> Template {
    let mut title = id.replace(['-', '_'], " ");
    title[..1].make_ascii_uppercase();
    Template::literal(title)
}
