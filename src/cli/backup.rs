//! `quorate backup` and `quorate restore`.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand, ValueEnum};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::inspection::Agents;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::backup::{Backup, BackupReport, BackupTask};
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::restore::RestoreRequest;
use quorate_model::{NodeId, WallTime};
use quorate_os as os;
use quorate_os::errln;
use quorate_presentation::{applications, number};
use serde_json::json;

use crate::Outcome;
use crate::identity::{IdentityArguments, refused};
use crate::output::{self, Format, say};
use crate::submission::{self, Submission};

/// A task that its agent has not reported for this long has an unknown result.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Back up the primary, and wait for the result.
    Run {
        /// `full`, `diff` or `incr`. The first backup is always a full one.
        #[arg(long = "type", value_enum, default_value = "incr", value_name = "TYPE")]
        kind: Kind,
        #[command(flatten)]
        common: Common,
    },
    /// List the backups and the recoverable range.
    List(Common),
    /// Restore the last backup into a scratch directory, and run a query on it.
    ///
    /// All archived WAL is replayed, and the directory is removed afterwards. Exits 5 if the archive has a
    /// gap, or the restore or the query fails.
    Verify {
        /// Node to restore on; default: a standby.
        #[arg(long)]
        node: Option<String>,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    Full,
    Diff,
    Incr,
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
pub(super) struct RestoreArguments {
    /// Last moment to keep: a time with its zone, such as `2026-10-01T08:00:00Z`, or an age such as `15m`.
    #[arg(long, required_unless_present_any = ["to_latest", "remove_copy"], value_name = "TIME", value_parser = |text: &str| WallTime::parse(text, os::wall(), false))]
    to_time: Option<WallTime>,
    /// Restore everything that the archive has now.
    #[arg(long, conflicts_with = "to_time")]
    to_latest: bool,
    /// Leave the cluster as it is, and start a read-only copy at that time on a standby's host.
    #[arg(long, conflicts_with_all = ["timeline", "confirm"])]
    to_copy: bool,
    /// Stop and delete that copy.
    #[arg(long, conflicts_with_all = ["to_time", "to_latest", "to_copy", "timeline", "confirm"])]
    remove_copy: bool,
    /// Node to restore on, which becomes the primary; default: the current primary. For a copy, only its
    /// host is used; default: a standby.
    #[arg(long)]
    node: Option<String>,
    /// Timeline to recover along, to return to what an earlier restore discarded; default: the cluster's.
    #[arg(long)]
    timeline: Option<u32>,
    #[command(flatten)]
    submission: Submission,
}

pub(super) fn restore(arguments: &RestoreArguments) -> Result<Outcome> {
    let request = RestoreRequest {
        to_time: arguments.to_time.unwrap_or_else(os::wall),
        to_latest: arguments.to_latest,
        timeline: arguments.timeline,
    };
    if arguments.to_copy || arguments.remove_copy {
        return crate::runtime()?
            .block_on(copy(arguments, arguments.to_copy.then_some(request.to_time)));
    }
    submission::submit(
        &arguments.submission,
        Proposal::restore(request, arguments.node.as_deref().map(NodeId::new)),
    )
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    crate::runtime()?.block_on(async {
        match &arguments.what {
            What::Run { kind: Kind::Full, common } => perform(common, BackupTask::Full, None).await,
            What::Run { kind: Kind::Diff, common } => perform(common, BackupTask::Diff, None).await,
            What::Run { kind: Kind::Incr, common } => perform(common, BackupTask::Incr, None).await,
            What::Verify { node, common } => {
                perform(common, BackupTask::Verify, node.as_deref().map(NodeId::new)).await
            }
            What::List(common) => list(common).await,
        }
    })
}

async fn perform(common: &Common, task: BackupTask, node: Option<NodeId>) -> Result<Outcome> {
    let progress =
        |report: BackupReport, id: &str| Some(report.task.filter(|task| task.id == id)?.result);
    follow(
        (&common.operator, common.output),
        OperatorRequest::Backup { task, node },
        json!(task),
        progress,
    )
    .await
}

async fn copy(arguments: &RestoreArguments, to_time: Option<WallTime>) -> Result<Outcome> {
    let Submission { operator, reason, output, .. } = &arguments.submission;
    let node = arguments.node.as_deref().map(NodeId::new);
    let progress = |report: BackupReport, id: &str| match to_time {
        Some(_) => Some(report.copy.filter(|copy| copy.id == id)?.result),
        None => Some(report.copy.is_none().then(|| Ok("the copy was removed".into()))),
    };
    follow(
        (operator, *output),
        OperatorRequest::Copy { to_time, node, reason: reason.clone() },
        json!("copy"),
        progress,
    )
    .await
}

/// Sends a request, and waits for its result. `progress` returns `None` if a report does not mention it.
async fn follow(
    (operator, format): (&IdentityArguments, Option<Format>),
    request: OperatorRequest,
    task: serde_json::Value,
    progress: impl Fn(BackupReport, &str) -> Option<Option<Result<String, String>>>,
) -> Result<Outcome> {
    let client = IdentityArguments::client(&operator.identity()?)?;
    let words = request.describe();
    let (node, id) = match IdentityArguments::change(&client, CallRequest::Operate(request)).await?
    {
        Ok(CallReply::BackupStarted { node, id }) => (node, id),
        Ok(other) => return Err(eyre!("unexpected answer: {other:?}")),
        Err(outcome) => return Ok(outcome),
    };
    errln!("{node} has started {words}; it continues if you interrupt this command");
    let mut seen = Instant::now();
    while seen.elapsed() < SILENCE_MAX {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let nodes = IdentityArguments::view(&client).await.map_or(vec![], |view| view.nodes);
        let mut reporting = nodes.into_iter().filter(|n| {
            n.node == node && n.heartbeat_age.is_some_and(|age| age.std() < SILENCE_MAX)
        });
        let Some(report) = reporting.find_map(|n| progress(*n.report?.backup?, &id)) else {
            continue;
        };
        seen = Instant::now();
        let Some(result) = report else { continue };
        let (Ok(details) | Err(details)) = &result;
        match Format::or_default(format) {
            Format::Json => output::json(
                &json!({"node": node, "task": task, "success": result.is_ok(), "details": details}),
            ),
            Format::Table => say!(
                "{}: {}",
                if result.is_ok() { "done" } else { "FAILED" },
                output::text(details)
            ),
        }
        return Ok(if result.is_ok() { Outcome::Done } else { Outcome::NotDone });
    }
    errln!("quorate: unknown: {node} no longer reports the task. Check `quorate backup list`");
    Ok(Outcome::Unknown)
}

async fn list(common: &Common) -> Result<Outcome> {
    let identity = common.operator.identity()?;
    let backups = match Agents::of(&identity).await?.backups().await {
        Ok(backups) => backups,
        Err(why) => return Ok(refused(&why)),
    };
    let status = IdentityArguments::view(&IdentityArguments::client(&identity)?)
        .await
        .ok()
        .and_then(|view| view.backup);
    let repository = status.as_ref().and_then(|status| status.repository.as_ref());
    let is_old = |backup: &Backup| repository.is_some_and(|all| all.precedes_upgrade(backup));
    if Format::or_default(common.output) == Format::Json {
        let marked = backups.iter().map(|backup| {
            let mut fields = json!(backup);
            fields["before_upgrade"] = is_old(backup).into();
            fields
        });
        output::json(&json!({"backups": Vec::from_iter(marked), "status": status}));
        return Ok(Outcome::Done);
    }
    say!("{:<34} {:<5} {:<21} SIZE", "LABEL", "TYPE", "COMPLETED");
    for backup in &backups {
        say!(
            "{:<34} {:<5} {:<21} {}{}",
            output::text(&backup.label),
            output::text(&backup.kind),
            backup.ended.seconds(),
            number::bytes(backup.bytes),
            if is_old(backup) { " *" } else { "" }
        );
    }
    if backups.iter().any(is_old) {
        say!("\n* from before a major upgrade; `quorate restore` cannot use it");
    }
    let row = applications::backup(&status.unwrap_or_default(), os::wall());
    say!("\n{}: {}", row.state, output::text(&row.details));
    Ok(Outcome::Done)
}
