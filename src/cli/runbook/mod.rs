//! `quorate runbook`: its arguments, and the commands that act on a run.
//!
//! `definitions` lists, prints and validates runbooks, with or without a plane. `status` prints a
//! run. Every other `Command` goes through `send`, which fetches the current runs, resolves the run
//! and step that the operator named (`OnRun`, `OnStep`), sends a `RunbookRequest` to the plane and
//! prints the updated run.

mod definitions;
mod status;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::problem::nearest;
use quorate_messages::{CallReply, CallRequest, reply};
use quorate_model::NotDone;
use quorate_model::runbook::{
    Progress, RunbookRequest, RunbookRun, RunbooksView, StepInput, StepRef,
};
use quorate_os::errln;
use quorate_wire::Client;

use crate::Outcome;
use crate::identity::{IdentityArguments, refused};
use crate::output::{self, Format};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Args)]
struct Common {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

#[derive(Debug, Args)]
struct OnRun {
    /// Runbook ID or run number.
    run: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
struct OnStep {
    #[command(flatten)]
    run: OnRun,
    /// Step ID. If another operator has already finished the step, nothing is done.
    step: String,
    /// Act only on this attempt of the step; default: its latest.
    #[arg(long)]
    attempt: Option<u32>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the runbooks, and mark those that are suggested now.
    List {
        /// Read this directory and the built-in runbooks instead of asking the control plane.
        #[arg(long)]
        dir: Option<PathBuf>,
        #[command(flatten)]
        common: Common,
    },
    /// Print a runbook.
    ///
    /// This also works while the control plane is down.
    Show {
        /// Runbook ID or file.
        runbook: String,
        /// Read this directory and the built-in runbooks instead of asking the control plane.
        #[arg(long)]
        dir: Option<PathBuf>,
        /// Print the YAML source, as a template for your own runbook.
        #[arg(long, conflicts_with = "output")]
        yaml: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Validate runbook files or directories.
    ///
    /// Exits 1 if any has a problem.
    Check {
        /// Files, or directories of .yaml files.
        #[arg(required = true)]
        paths: Vec<PathBuf>,
        /// Output format; default: `table` on a terminal, otherwise `json`.
        #[arg(long, value_enum)]
        output: Option<Format>,
    },
    /// Start a runbook, or join its open run.
    Start {
        /// Runbook ID.
        runbook: String,
        /// Parameters of the runbook.
        #[arg(value_name = "NAME=VALUE", value_parser = parameter)]
        params: Vec<(String, String)>,
        #[command(flatten)]
        common: Common,
    },
    /// Show a run and what to do next.
    Status {
        /// Runbook ID or run number; default: every open run.
        run: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Mark a task or notify step as done.
    Done {
        #[command(flatten)]
        on: OnStep,
        /// A note for the audit log.
        #[arg(long)]
        note: Option<String>,
    },
    /// Answer an ask step.
    Answer {
        #[command(flatten)]
        on: OnStep,
        /// Id or number of the chosen option. Scripts should use the id.
        option: String,
        /// A note for the audit log.
        #[arg(long)]
        note: Option<String>,
    },
    /// Send an action step's command, or request a move step's plan or a run step's approvals.
    Request {
        #[command(flatten)]
        on: OnStep,
        /// Reason to show to approvers and record in the audit log.
        #[arg(long)]
        reason: Option<String>,
    },
    /// Start a run step's command on the control plane's host, and wait for it.
    ///
    /// Exits 5 if the command fails, and 4 if its result is unknown.
    Run {
        #[command(flatten)]
        on: OnStep,
        /// Confirm the command. Without this, it is only shown.
        #[arg(long)]
        yes: bool,
        /// Reason to record in the audit log.
        #[arg(long)]
        reason: Option<String>,
    },
    /// Continue although a move step's simulation has not passed.
    Waive {
        #[command(flatten)]
        on: OnStep,
        /// Reason to record in the audit log.
        #[arg(long)]
        reason: String,
    },
    /// Continue a paused run by retrying its step.
    Retry {
        #[command(flatten)]
        on: OnStep,
    },
    /// Skip a step without completing it.
    Skip {
        #[command(flatten)]
        on: OnStep,
        /// Reason to record in the audit log.
        #[arg(long)]
        reason: String,
    },
    /// Add a note to a run.
    Note {
        #[command(flatten)]
        on: OnRun,
        /// Text of the note.
        text: String,
    },
    /// End a run early.
    ///
    /// Nothing is undone, but a pending plan that the run requested is withdrawn.
    Abort {
        #[command(flatten)]
        on: OnRun,
        /// Reason to record in the audit log.
        #[arg(long)]
        reason: String,
    },
}

fn parameter(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) fn run(arguments: Arguments) -> Result<Outcome> {
    let text = Option::unwrap_or_default;
    match arguments.command {
        Command::List { dir, common } => definitions::list(dir.as_deref(), &common),
        Command::Show { runbook, dir, yaml, common } => {
            definitions::show(&runbook, dir.as_deref(), yaml, &common)
        }
        Command::Check { paths, output } => definitions::check(&paths, output),
        Command::Status { run, common } => status::run(run.as_deref(), &common),
        Command::Start { runbook, params, common } => {
            let params = params.into_iter().collect();
            send(&common, |_| Ok(RunbookRequest::Start { runbook, params }))
        }
        Command::Done { on, note } => on.send(StepInput::Done { note: text(note) }),
        Command::Answer { on, option, note } => on.send_for(|run| {
            Ok(StepInput::Answer { option: number_of(&option, run, &on.step)?, note: text(note) })
        }),
        Command::Request { on, reason } => on.send(StepInput::Request { reason: text(reason) }),
        Command::Run { on, yes, reason } => on.send_for(|run| {
            let command = run.current.as_ref().and_then(|current| current.command.as_deref());
            let why = format!(
                "nothing was run; add --yes to run {}",
                command.unwrap_or("the step's command")
            );
            yes.then(|| StepInput::Run { reason: text(reason) })
                .ok_or(NotDone::new("confirmation", why))
        }),
        Command::Waive { on, reason } => on.send(StepInput::Waive { reason }),
        Command::Retry { on } => on.send(StepInput::Retry),
        Command::Skip { on, reason } => on.send(StepInput::Skip { reason }),
        Command::Note { on, text } => {
            send(&on.common, |all| Ok(RunbookRequest::Note { run: find(all, &on.run)?.run, text }))
        }
        Command::Abort { on, reason } => send(&on.common, |all| {
            Ok(RunbookRequest::Abort { run: find(all, &on.run)?.run, reason })
        }),
    }
}

impl OnStep {
    fn send(&self, input: StepInput) -> Result<Outcome> {
        self.send_for(|_| Ok(input))
    }

    fn send_for(
        &self,
        input: impl FnOnce(&RunbookRun) -> Result<StepInput, NotDone>,
    ) -> Result<Outcome> {
        send(&self.run.common, |all| {
            let run = find(all, &self.run.run)?;
            let step = run.steps.iter().find(|step| step.id == self.step).ok_or_else(|| {
                let hint = nearest(&self.step, run.steps.iter().map(|step| step.id.as_str()));
                let hint = hint.map(|near| format!("; did you mean {near:?}?")).unwrap_or_default();
                NotDone::new(
                    "runbook",
                    format!("{} has no step {:?}{hint}", run.runbook, self.step),
                )
            })?;
            let attempt = self.attempt.unwrap_or(step.attempt);
            let at = StepRef { run: run.run, step: step.id.clone(), attempt };
            Ok(RunbookRequest::Step { at, input: input(run)? })
        })
    }
}

/// The plane judges a number. An id is looked up in the run's own version of the runbook.
fn number_of(option: &str, run: &RunbookRun, step: &str) -> Result<usize, NotDone> {
    let current = run.at().filter(|(_, at)| at.id == step).map(|(current, _)| current);
    option.parse().ok().or_else(|| current?.option(option)).ok_or_else(|| {
        let why = match current {
            Some(_) => {
                format!("step {step} has no option {option:?}; see `quorate runbook status`")
            }
            None => format!("{} is not at step {step}", run.runbook),
        };
        NotDone::new("runbook", why)
    })
}

fn find<'a>(all: &'a RunbooksView, name: &str) -> Result<&'a RunbookRun, NotDone> {
    all.find(name).ok_or_else(|| {
        let why = format!("there is no open or recent run {name:?}; see `quorate runbook status`");
        NotDone::new("runbook", why)
    })
}

async fn fetch(client: &Client) -> Result<RunbooksView> {
    Ok(client.read(reply::View).await?.runbooks)
}

/// Sends the request that `make` builds from the current runs, and prints the run after it.
fn send(
    common: &Common,
    make: impl FnOnce(&RunbooksView) -> Result<RunbookRequest, NotDone>,
) -> Result<Outcome> {
    let identity = common.operator.identity()?;
    crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let request = match make(&fetch(&client).await?) {
            Ok(request) => request,
            Err(refusal) => return Ok(refused(&refusal)),
        };
        let mut run = match IdentityArguments::change(
            &client,
            CallRequest::Runbook(request.clone()),
        )
        .await?
        {
            Ok(CallReply::Runbook(run)) => run,
            Ok(other) => return Err(eyre!("unexpected answer: {other:?}")),
            Err(outcome) => return Ok(outcome),
        };
        let outcome = match &request {
            RunbookRequest::Step { at, input: StepInput::Run { .. } } => {
                await_command(&client, at, &mut run).await
            }
            _ => Outcome::Done,
        };
        match Format::or_default(common.output) {
            Format::Json => output::json(&run),
            Format::Table => status::print(&run, &status::warnings(&client, &run).await),
        }
        // The cluster refused the step's own command or plan.
        if let RunbookRequest::Step { at, input: StepInput::Request { .. } } = &request
            && let Some(why) = run.failure_of(&at.step)
        {
            return Ok(refused(&NotDone::new("step", why)));
        }
        Ok(outcome)
    })
}

/// Follows `run` until the attempt has ended.
async fn await_command(client: &Client, at: &StepRef, run: &mut RunbookRun) -> Outcome {
    loop {
        match run
            .steps
            .iter()
            .find(|step| step.id == at.step && step.attempt == at.attempt)
            .map(|step| step.state)
        {
            Some(Progress::Active) => {
                tokio::time::sleep(std::time::Duration::from_millis(300)).await
            }
            Some(Progress::Done) => return Outcome::Done,
            Some(Progress::Failed) => return Outcome::NotDone,
            _ => return Outcome::Unknown,
        }
        let Some(now) =
            fetch(client).await.ok().and_then(|all| all.find(&at.run.to_string()).cloned())
        else {
            errln!("quorate: the command's result is unknown; see `quorate runbook status`");
            return Outcome::Unknown;
        };
        *run = now;
    }
}
