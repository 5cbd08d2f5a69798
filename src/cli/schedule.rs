//! `quorate schedule`: the plane's jobs.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::schedule::{JobState, Work};
use quorate_os::errln;
use quorate_presentation::jobs;
use quorate_wire::Client;

use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};

/// A run that the plane has not shown for this long has an unknown result.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum, global = true)]
    output: Option<Format>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show each job's last result and next time.
    ///
    /// Exits 6 if a job was missed or interrupted, has failed, or is overdue.
    #[command(visible_alias = "status")]
    List,
    /// Run a job now, and wait for its result. A runbook is only started.
    ///
    /// An incident or a hold does not postpone it. Exits 5 if the job fails.
    Run {
        /// The job's name.
        job: String,
    },
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let format = Format::or_default(arguments.output);
    crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        match &arguments.command {
            Command::List => list(&client, format).await,
            Command::Run { job } => run_job(&client, job.clone(), format).await,
        }
    })
}

/// A plane with an encrypted store always has such a job.
pub(super) fn rotate_key(operator: &IdentityArguments) -> Result<Outcome> {
    crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(&operator.identity()?)?;
        let all = IdentityArguments::view(&client).await?.jobs;
        let job = all.into_iter().find(|job| job.kind == Work::KeyRotation.word());
        let job =
            job.ok_or_else(|| eyre!("the store is not encrypted, or the plane is too old"))?;
        run_job(&client, job.name, Format::Table).await
    })
}

async fn list(client: &Client, format: Format) -> Result<Outcome> {
    let all = IdentityArguments::view(client).await?.jobs;
    match format {
        Format::Json => output::json(&serde_json::json!({ "jobs": all })),
        Format::Table if all.is_empty() => say!("{}", jobs::NONE),
        Format::Table => {
            output::table(jobs::COLUMNS, all.iter().map(jobs::cells));
            for (at, run) in jobs::runs(&all).into_iter().enumerate() {
                let gap = if at == 0 { "\n" } else { "" };
                say!("{gap}{} {}: {}", run.job, run.state.word(), output::text(&run.summary()));
            }
        }
    }
    Ok(if all.iter().any(|job| job.problem().is_some()) {
        Outcome::Degraded
    } else {
        Outcome::Done
    })
}

async fn run_job(client: &Client, job: String, format: Format) -> Result<Outcome> {
    let mut run = match IdentityArguments::change(client, CallRequest::RunJob { job }).await? {
        Ok(CallReply::JobStarted(run)) => *run,
        Ok(other) => return Err(eyre!("unexpected answer: {other:?}")),
        Err(outcome) => return Ok(outcome),
    };
    errln!("job {} has started; it continues without this command", run.job);
    let mut seen = Instant::now();
    while run.ended.is_none() && run.kind != "runbook" {
        if seen.elapsed() > SILENCE_MAX {
            errln!(
                "quorate: unknown: the plane no longer shows this run. Check `quorate schedule list`"
            );
            return Ok(Outcome::Unknown);
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        let all = IdentityArguments::view(client).await.map_or(vec![], |view| view.jobs);
        if let Some(same) = jobs::runs(&all)
            .into_iter()
            .find(|other| other.job == run.job && other.started == run.started)
        {
            (run, seen) = (same.clone(), Instant::now());
        }
    }
    match format {
        Format::Json => output::json(&run),
        Format::Table => say!("{}: {}", run.state.word(), output::text(&run.summary())),
    }
    Ok(match run.state {
        JobState::Interrupted => Outcome::Unknown,
        JobState::Failed => Outcome::NotDone,
        _ => Outcome::Done,
    })
}
