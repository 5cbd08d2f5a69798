//! Typed commands for runbooks and approvals. Each binds to the step or plan that was on the screen
//! when the operator began to type, never to whatever has become current since.

use std::collections::BTreeMap;

use quorate_access::Verdict;
use quorate_model::runbook::{
    CurrentStep, RunbookRequest, RunbookRun, StepInput, StepRef, StepType,
};

use crate::event::Change;
use crate::input::command::Action;
use crate::input::form;
use crate::model::{Model, Screen};
use crate::screen::{self, Done};

impl Model {
    /// The command at which the run on the screen waits.
    pub(crate) fn pending_command(&self) -> Option<&quorate_model::invocation::PendingCommand> {
        self.view()?
            .approvals
            .command_of(self.screens.runbook.run.filter(|_| self.place() == Screen::Runbook)?)
    }

    /// The run on the Runbook screen.
    pub(crate) fn runbook_run(&self) -> Option<&RunbookRun> {
        self.view()?.runbooks.runs.iter().find(|run| Some(run.run) == self.screens.runbook.run)
    }
}

/// Remembers what is on the screen; called when the prompt, a menu or a form opens.
pub(crate) fn pin(model: &mut Model) {
    // The position may be that of an earlier plan.
    model.scroll.retain(|(_, panel), _| !["request", "reviews"].contains(panel));
    let run = model.runbook_run().filter(|_| model.place() == Screen::Runbook);
    let step = run.and_then(RunbookRun::step_ref);
    let shown = run.and_then(|run| run.current.as_ref()?.command.clone());
    model.screens.runbook.command = model
        .pending_command()
        .filter(|one| Some(one.invocation.line()) == shown)
        .and_then(|one| one.to_sign());
    let view = model.view().filter(|_| matches!(model.place(), Screen::Approvals | Screen::Plan));
    // The digest is computed here, from the plan that is shown.
    let plan =
        view.and_then(|v| Some((v.plan.as_ref()?.digest(), v.approvals.request.as_ref()?.expires)));
    let dismissible = model.view().and_then(|view| {
        let running = view.run.as_ref().filter(|run| run.outcome.is_none());
        running.map(|run| run.plan.clone()).or_else(|| Some(view.plan.as_ref()?.digest()))
    });
    (model.screens.runbook.step, model.screens.runbook.plan, model.screens.runbook.dismissible) =
        (step, plan, dismissible);
}

/// Opens the named or the newest open run, or else the list of runbooks.
pub(crate) fn show_runbook(model: &mut Model, name: &str) {
    let runbooks = model.view().map(|view| &view.runbooks);
    let followed = model.runbook_run().filter(|run| run.current.is_some() && !run.outdated);
    let run = match name {
        "" => followed.or_else(|| runbooks?.joinable().next_back()),
        name => runbooks.and_then(|runbooks| runbooks.find(name)),
    };
    model.screens.runbook.run = run.map(|run| run.run);
    if model.screens.runbook.run.is_none() {
        model.selected.remove(&(Screen::Runbooks, "runbooks"));
        if !name.is_empty() {
            model.selected.insert((Screen::Runbooks, "runbooks"), name.to_owned());
        }
    }
    model.go_to(if model.screens.runbook.run.is_some() {
        Screen::Runbook
    } else {
        Screen::Runbooks
    });
}

pub(super) fn note_shown(model: &mut Model) {
    let step =
        model.runbook_run().and_then(RunbookRun::step_ref).filter(|_| model.overlay.is_none());
    let shown = &mut model.screens.runbook.shown;
    if shown.as_ref().map(|(step, _)| step) != step.as_ref() {
        *shown = step.map(|step| (step, model.moment.now));
    }
}

/// Enter finishes a task, or requests a step's plan, at once. `None` if the step calls for a form.
pub(super) fn finish_task(model: &mut Model) -> Option<Done> {
    let (current, step) = model.runbook_run()?.at()?;
    let action = model.focused_command()?.action;
    let input = match action {
        Action::Done if current.check.as_ref().is_none_or(|check| check.holds == Some(true)) => {
            StepInput::Done { note: String::new() }
        }
        Action::Request if step.kind == StepType::Move && !restores(current) => {
            StepInput::Request { reason: String::new() }
        }
        _ => return None,
    };
    let (at, since) = model.screens.runbook.shown.as_mut()?;
    // A held key, or one meant for the previous step, finishes nothing.
    if model.moment.now.since(std::mem::replace(since, model.moment.now)) < form::FIRST_REPEAT
        || model.burst.1 > 1
    {
        model.tell("that was too quick; read the step, then press Enter", true);
        return Some(Ok(None));
    }
    let request = RunbookRequest::Step { at: at.clone(), input };
    Some(screen::send(model, action, Change::Runbook(request)))
}

/// Whether the step's request needs a time.
pub(crate) fn restores(step: &CurrentStep) -> bool {
    step.stages.first().is_some_and(|stage| stage.detail.starts_with("restore"))
}

/// The request of a runbook or approval command.
pub(super) fn change(model: &mut Model, action: Action, argument: &str) -> Result<Change, String> {
    let required = |what: &str| match argument {
        "" => Err(format!("add {what}, as in :{} TEXT", action.name())),
        text => Ok(text.to_owned()),
    };
    let (first, rest) = argument.split_once(' ').unwrap_or((argument, ""));
    let input = match action {
        Action::Approve | Action::Reject => {
            let Some((plan, deadline)) = model.screens.runbook.plan.clone() else {
                model.go_to(Screen::Approvals);
                return Err("nothing was signed; decide here, after reading the plan".into());
            };
            let verdict =
                if action == Action::Approve { Verdict::Approve } else { Verdict::Reject };
            return Ok(Change::Decide { verdict, plan, deadline, reason: required("a reason")? });
        }
        Action::ApproveCommand | Action::RejectCommand => {
            pinned_step(model)?;
            let (plan, deadline) = model
                .screens
                .runbook
                .command
                .clone()
                .ok_or("this step has no command that waits for approval")?;
            let verdict =
                if action == Action::ApproveCommand { Verdict::Approve } else { Verdict::Reject };
            return Ok(Change::Decide { verdict, plan, deadline, reason: required("a reason")? });
        }
        Action::RunCommand => StepInput::Run { reason: required("a reason")? },
        Action::CloseReview => {
            let review = model.view().and_then(|view| view.approvals.reviews.first());
            let plan = review.ok_or("no break-glass review is open")?.plan.clone();
            let (shown, all) = crate::view::lines_in_view(model, "reviews", 0);
            if shown < all.min(3) {
                model.go_to(Screen::Approvals);
                model.focus.insert(Screen::Approvals, "reviews");
                return Err("nothing was closed; close it here, after reading it".into());
            }
            return Ok(Change::CloseReview { plan, reason: required("your conclusion")? });
        }
        Action::Start if first.is_empty() => {
            model.go_to(Screen::Runbooks);
            return Err("name the runbook, or select it here and press Enter".into());
        }
        Action::Start => {
            let runbook = first.to_owned();
            let params = parameters(rest)?;
            return Ok(Change::Runbook(RunbookRequest::Start { runbook, params }));
        }
        Action::Note => {
            let run = pinned_step(model)?.run;
            let text = required("the note")?;
            return Ok(Change::Runbook(RunbookRequest::Note { run, text }));
        }
        Action::Abort => {
            let run = pinned_step(model)?.run;
            let reason = required("a reason")?;
            return Ok(Change::Runbook(RunbookRequest::Abort { run, reason }));
        }
        Action::Answer => {
            StepInput::Answer { option: option(model, first)?, note: rest.trim().to_owned() }
        }
        Action::Request => StepInput::Request { reason: argument.to_owned() },
        Action::Waive => StepInput::Waive { reason: required("a reason")? },
        Action::Skip => StepInput::Skip { reason: required("a reason")? },
        Action::RetryStep => StepInput::Retry,
        _ => StepInput::Done { note: argument.to_owned() },
    };
    Ok(Change::Runbook(RunbookRequest::Step { at: pinned_step(model)?, input }))
}

fn pinned_step(model: &mut Model) -> Result<StepRef, String> {
    model.screens.runbook.step.clone().ok_or_else(|| {
        show_runbook(model, "");
        "nothing was sent; this command acts on the open run shown on the Runbook screen".into()
    })
}

/// The number of an option, given as its number or as the start of its label.
fn option(model: &Model, word: &str) -> Result<usize, String> {
    let current = model.runbook_run().and_then(|run| run.current.as_ref());
    let labels = (1..).zip(current.into_iter().flat_map(|current| &current.options));
    let mut meant =
        labels.filter(|(_, label)| label.to_lowercase().starts_with(&word.to_lowercase()));
    let given = word.parse().ok().or_else(|| current?.option(word));
    match (given, meant.next(), meant.next()) {
        (Some(number), ..) => Ok(number),
        (_, Some((number, _)), None) if !word.is_empty() => Ok(number),
        _ => Err("add an option's number or first word, as in :answer 1".into()),
    }
}

/// `NAME=VALUE` pairs. A value may be quoted as in a shell. Without quotes it runs on to the next `NAME=`.
fn parameters(text: &str) -> Result<BTreeMap<String, String>, String> {
    let words = if text.contains("=\"") || text.contains("='") {
        // `#` begins no comment here. A typed line cannot contain NUL.
        let words = shell_words::split(&text.replace('#', "\0")).map_err(|why| why.to_string())?;
        words.iter().map(|word| word.replace('\0', "#")).collect()
    } else {
        text.split_whitespace().map(str::to_owned).collect::<Vec<_>>()
    };
    let mut pairs: Vec<(String, String)> = vec![];
    for word in &words {
        let pair = word
            .split_once('=')
            .filter(|(name, _)| name.chars().all(|c| c.is_alphanumeric() || c == '_'));
        match (pair, pairs.last_mut()) {
            (Some((name, value)), _) => pairs.push((name.to_owned(), value.to_owned())),
            (None, Some((_, value))) => value.extend([" ", word]),
            (None, None) => return Err(format!("expected NAME=VALUE, found {word:?}")),
        }
    }
    Ok(pairs.into_iter().filter(|(_, value)| !value.is_empty()).collect())
}
