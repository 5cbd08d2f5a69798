//! `quorate runbook status`: a run's steps, and the command that advances it.

use color_eyre::Result;
use quorate_model::cost::Warning;
use quorate_model::runbook::{Awaits, Progress, RunbookRun};
use quorate_os as os;
use quorate_presentation::runbook::{details, mark, outcome, waiting_for};
use quorate_wire::Client;

use super::{Common, fetch, find};
use crate::identity::{IdentityArguments, refused};
use crate::output::{self, Format, say, text};
use crate::{Outcome, submission};

pub(super) fn run(name: Option<&str>, common: &Common) -> Result<Outcome> {
    let identity = common.operator.identity()?;
    let runtime = crate::runtime()?;
    let client = runtime.block_on(async { IdentityArguments::client(&identity) })?;
    let all = runtime.block_on(fetch(&client))?;
    let print = |run| print(run, &runtime.block_on(warnings(&client, run)));
    let run = match name.map(|name| find(&all, name)).transpose() {
        Ok(run) => run,
        Err(refusal) => return Ok(refused(&refusal)),
    };
    match (Format::or_default(common.output), run) {
        (Format::Json, Some(run)) => output::json(run),
        (Format::Json, None) => output::json(&all.open().collect::<Vec<_>>()),
        (Format::Table, Some(run)) => print(run),
        (Format::Table, None) if all.open().next().is_none() => {
            say!("No run is open. `quorate runbook list` shows the runbooks.");
        }
        (Format::Table, None) => all.open().for_each(|run| {
            print(run);
            say!("");
        }),
    }
    Ok(Outcome::Done)
}

/// What the plan of the current step would cost now, if that plan is pending.
pub(super) async fn warnings(client: &Client, run: &RunbookRun) -> Vec<Warning> {
    let Some(digest) = run.at().and_then(|(current, _)| current.plan.as_ref()) else {
        return vec![];
    };
    let pending = IdentityArguments::view(client).await.ok().and_then(|view| view.plan);
    match pending.filter(|plan| plan.digest() == *digest) {
        Some(plan) => submission::warnings(client, &plan).await,
        None => vec![],
    }
}

pub(super) fn print(run: &RunbookRun, warnings: &[Warning]) {
    say!("Run {} of {} ({}): {}", run.run, run.runbook, text(&run.title), run.state.word());
    say!("Started {}; operators: {}", run.started.seconds(), run.participants.join(", "));
    for (name, value) in &run.params {
        say!("  {name} = {}", text(value));
    }
    say!("");
    let width = run.steps.iter().map(|step| step.id.len()).max().unwrap_or(0);
    for step in &run.steps {
        let result = step.result.as_ref().filter(|_| step.state != Progress::Active);
        let at = result.map(|result| format!(" {}", result.at.clock())).unwrap_or_default();
        let mark = mark(step.state).0;
        let title = text(&step.title);
        say!(
            "{}",
            format!("{mark} {:<width$}  {title:<38} {}{at}", step.id, outcome(step)).trim_end()
        );
        if let Some(result) = result.filter(|result| !result.text.is_empty()) {
            say!("    {:<width$}    {}", "", text(&result.text));
        }
        step.output.iter().for_each(|line| say!("    {:<width$}    | {}", "", text(line)));
    }
    for note in &run.notes {
        say!("Note {} {}: {}", note.at.clock(), note.by, text(&note.text));
    }
    if !run.left_behind.is_empty() {
        say!("\nStill in effect when the run ended: {}", run.left_behind.join("; "));
    }
    let Some((current, step)) = run.at() else { return };
    say!("\nStep {} of {}: {}", current.number, run.steps.len(), text(&step.title));
    for (label, message) in details(run, os::wall()) {
        let width = if label.is_empty() { 0 } else { 14 };
        say!("{}", format!("  {label:<width$}{message}").trim_end());
    }
    for warning in warnings {
        say!("  {:<14}{}", "warning", text(&warning.text));
    }
    say!("\nWaiting for {}.", waiting_for(current, os::wall()));
    let on = |verb: &str| format!("quorate runbook {verb} {} {}", run.runbook, step.id);
    let plan = current.plan.as_ref().map_or("", |plan| plan.short());
    let is_run = step.kind == quorate_model::runbook::StepType::Run;
    match current.awaits {
        Awaits::Approval if is_run => say!("Next, an approver: quorate approvals"),
        Awaits::Execution if is_run => say!("Next: {} --yes [--reason TEXT]", on("run")),
        Awaits::Done => say!("Next: {} [--note TEXT]", on("done")),
        Awaits::Answer => {
            let ids = (1..=current.options.len()).map(|number| {
                current.option_ids.get(number - 1).cloned().flatten().unwrap_or(number.to_string())
            });
            say!("Next: {} {}", on("answer"), quorate_model::wording::joined(ids, "|"))
        }
        Awaits::Request => say!("Next: {} [--reason TEXT]", on("request")),
        Awaits::Simulation => say!("To continue without it: {} --reason TEXT", on("waive")),
        Awaits::Approval => say!("Next, an approver: quorate approve {plan} --reason TEXT"),
        Awaits::Execution => say!("Next: quorate execute {plan}"),
        Awaits::Retry => say!("Next: {}, or skip or abort with --reason", on("retry")),
        Awaits::Cluster => {}
    }
}
