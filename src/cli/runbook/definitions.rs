//! `quorate runbook list`, `show` and `check`: the runbooks themselves, with or without a plane.

use std::path::{Path, PathBuf};

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::Problem;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::Span;
use quorate_model::runbook::StepType;
use quorate_os::errln;
use quorate_runbook::{Expression, Library, Runbook, Step, StepBody, Template};
use serde::Serialize;
use serde_json::json;

use super::Common;
use crate::Outcome;
use crate::identity::{IdentityArguments, refused};
use crate::output::{self, Format, say, text};

/// The plane's reply; `None` with `--dir`, or if it cannot be asked, which is then reported.
fn ask_plane(dir: Option<&Path>, common: &Common, request: CallRequest) -> Option<CallReply> {
    let ask = || {
        let identity = common.operator.identity()?;
        let call = async {
            IdentityArguments::call(&IdentityArguments::client(&identity)?, request).await
        };
        crate::runtime()?.block_on(call)
    };
    let offline = |why| errln!("quorate: using the built-in runbooks; your own need --dir ({why})");
    dir.is_none().then(ask)?.map_err(offline).ok()
}

pub(super) fn list(dir: Option<&Path>, common: &Common) -> Result<Outcome> {
    let (runbooks, runs) = match ask_plane(dir, common, CallRequest::View) {
        Some(CallReply::View(view)) => (view.runbooks.available.clone(), view.runbooks),
        _ => (Library::load(dir)?.summaries(None), Default::default()),
    };
    if Format::or_default(common.output) == Format::Json {
        output::json(&runbooks);
        return Ok(Outcome::Done);
    }
    let width = runbooks.iter().map(|runbook| runbook.id.len()).max().unwrap_or(0);
    say!("{:<width$}  {:<12} {:<9} TITLE", "RUNBOOK", "STATUS", "SOURCE");
    for runbook in &runbooks {
        let status = match runs.joinable().find(|run| run.runbook == runbook.id) {
            Some(run) => format!("run {} open", run.run),
            None if runbook.suggested => "suggested".to_owned(),
            None => "-".to_owned(),
        };
        let source = if runbook.built_in { "built in" } else { "file" };
        say!("{:<width$}  {status:<12} {source:<9} {}", runbook.id, text(&runbook.title));
    }
    Ok(Outcome::Done)
}

/// A step as it is written, with its targets by name.
#[derive(Serialize)]
struct Outline<'a> {
    id: &'a str,
    kind: StepType,
    title: String,
    text: String,
    help: String,
    options: Vec<OptionOutline<'a>>,
    next: Option<&'a str>,
    on_failure: Option<&'a str>,
}

#[derive(Serialize)]
struct OptionOutline<'a> {
    id: Option<&'a str>,
    label: String,
    goto: &'a str,
}

fn outline<'a>(runbook: &'a Runbook, step: &'a Step) -> Outline<'a> {
    let written = |span: &Span| humantime::format_duration(span.std());
    let mut options = vec![];
    let text = match &step.body {
        StepBody::Task(text) | StepBody::Notify(text) => text.source(),
        StepBody::Ask { question, options: choices } => {
            options.extend(choices.iter().map(|choice| OptionOutline {
                id: choice.id.as_deref(),
                label: choice.label.source(),
                goto: runbook.target_name(choice.goto),
            }));
            question.source()
        }
        StepBody::Check { that, lasting: Span::ZERO, timeout } => {
            format!("Wait up to {} for: {}", written(timeout), that.source())
        }
        StepBody::Check { that, lasting, timeout } => {
            let (timeout, lasting) = (written(timeout), written(lasting));
            format!("Wait up to {timeout} for this to hold for {lasting}: {}", that.source())
        }
        StepBody::Action(action) => action.command(Template::source),
        StepBody::Run(call) => {
            let with = call.with.iter().map(|(name, value)| format!(" {name}={}", value.source()));
            format!("Run the plane's command {}{}", call.command, String::from_iter(with))
        }
        StepBody::Move(change) => {
            let simulate =
                change.simulate.iter().map(|that| format!("\nSimulation: {}", that.source()));
            let what = change.describe(Template::source);
            format!("Plan, simulate, approve and execute a {what}.{}", simulate.collect::<String>())
        }
    };
    Outline {
        id: &step.id,
        kind: step.kind(),
        title: step.title.source(),
        text,
        help: step.help.source(),
        next: options.is_empty().then(|| runbook.target_name(step.next)),
        options,
        on_failure: step.on_failure.map(|target| runbook.target_name(target)),
    }
}

pub(super) fn show(name: &str, dir: Option<&Path>, yaml: bool, common: &Common) -> Result<Outcome> {
    let request = CallRequest::RunbookSource { runbook: name.to_owned() };
    // An id has neither a dot nor a slash.
    let runbook = if name.contains(['.', '/']) {
        Runbook::read(Path::new(name))?
    } else {
        match ask_plane(dir, common, request) {
            Some(CallReply::RunbookSource(source)) => Runbook::parse(Path::new(name), &source)?,
            Some(CallReply::Refused(refusal)) => return Ok(refused(&refusal)),
            _ => match Library::load(dir)?.get(name) {
                Ok(runbook) => Runbook::clone(runbook),
                Err(refusal) => return Ok(refused(&refusal)),
            },
        }
    };
    let steps: Vec<Outline<'_>> =
        runbook.steps.iter().map(|step| outline(&runbook, step)).collect();
    match Format::or_default(common.output) {
        _ if yaml => runbook.source.lines().for_each(|line| say!("{line}")),
        Format::Json => output::json(&document(&runbook, &steps)),
        Format::Table => print(&runbook, &steps),
    }
    Ok(Outcome::Done)
}

fn document(runbook: &Runbook, steps: &[Outline<'_>]) -> serde_json::Value {
    let params = runbook.params.iter().map(|param| {
        let kind = if param.is_node { "node" } else { "string" };
        json!({"name": param.name, "type": kind, "default": param.default.as_ref().map(Template::source)})
    });
    let resolved = runbook.resolved.as_ref();
    json!({
        "id": runbook.id,
        "title": runbook.title,
        "description": runbook.description,
        "when": runbook.when.as_ref().map(Expression::source),
        "contacts": runbook.contacts,
        "escalation": runbook.escalation,
        "params": params.collect::<Vec<_>>(),
        "resolved": resolved.map(|r| json!({"when": r.when.source(), "goto": runbook.target_name(r.goto)})),
        "steps": steps,
        "sha256": runbook.sha256,
        "source": runbook.source,
    })
}

fn print(runbook: &Runbook, steps: &[Outline<'_>]) {
    let row = |label: &str, value: &str| {
        if !value.is_empty() {
            say!("{label:<12}{}", text(value));
        }
    };
    say!("{} ({})\n", text(&runbook.title), runbook.id);
    row("Use when", &runbook.description);
    row("Contacts", &runbook.contacts.join(", "));
    row("Escalation", &runbook.escalation);
    for param in &runbook.params {
        let default = param.default.as_ref().map(|default| format!("default {}", default.source()));
        row("Parameter", &format!("{} ({})", param.name, default.as_deref().unwrap_or("required")));
    }
    if let Some(resolved) = &runbook.resolved {
        let target = runbook.target_name(resolved.goto);
        row("Resolved", &format!("go to {target} as soon as {}", resolved.when.source()));
    }
    for (at, step) in steps.iter().enumerate() {
        say!("\n{:>2}. {} ({} {})", at + 1, text(&step.title), step.kind.word(), step.id);
        step.text.lines().chain(step.help.lines()).for_each(|line| say!("    {line}"));
        for (number, option) in (1..).zip(&step.options) {
            let id = option.id.map(|id| format!("[{id}] ")).unwrap_or_default();
            say!("    {number}) {id}{} → {}", text(&option.label), option.goto);
        }
        if let Some(next) = step.next.filter(|next| *next != runbook.target_name(at + 1)) {
            say!("    Then go to {next}.");
        }
        if let Some(target) = step.on_failure {
            say!("    If it fails, go to {target}.");
        }
    }
}

pub(super) fn check(paths: &[PathBuf], output: Option<Format>) -> Result<Outcome> {
    let mut results: Vec<(PathBuf, Result<Runbook, Problem>)> = vec![];
    for path in paths {
        let files = if path.is_dir() { Library::files(path)? } else { vec![path.clone()] };
        if files.is_empty() {
            return Err(eyre!("{} has no .yaml or .yml files", path.display()));
        }
        let read = files.into_iter().map(|file| (file.clone(), Runbook::read(&file)));
        let read: Vec<_> = read.collect();
        // If every file is valid, the only remaining problem is a duplicate id.
        let whole = path.is_dir() && read.iter().all(|(_, result)| result.is_ok());
        results.extend(read);
        if whole && let Err(problem) = Library::load(Some(path)) {
            results.retain(|(file, _)| *file != problem.file);
            results.push((problem.file.clone(), Err(problem)));
        }
    }
    let entry = |(file, result): &(PathBuf, Result<Runbook, Problem>)| match result {
        Ok(runbook) => json!({"file": file.display().to_string(), "valid": true, "id": runbook.id}),
        Err(Problem { place, what, hint, .. }) => json!({
            "file": file.display().to_string(), "valid": false, "error": what, "hint": hint,
            "line": place.map(|(line, _)| line), "column": place.map(|(_, column)| column),
        }),
    };
    match Format::or_default(output) {
        Format::Json => output::json(&results.iter().map(entry).collect::<Vec<_>>()),
        Format::Table => {
            for (file, runbook) in results.iter().filter_map(|(f, r)| Some((f, r.as_ref().ok()?))) {
                say!("{}: runbook {} is valid", file.display(), runbook.id);
            }
        }
    }
    let problems = results.iter().filter_map(|(_, result)| result.as_ref().err());
    match problems.map(ToString::to_string).collect::<Vec<_>>().as_slice() {
        [] => Ok(Outcome::Done),
        problems => Err(eyre!("{}", problems.join("\nquorate: "))),
    }
}
