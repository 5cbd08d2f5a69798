//! `quorate settings`: PostgreSQL's settings for the whole cluster.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::maintenance::parse_changes;
use quorate_model::plan::Proposal;
use quorate_os::errln;
use quorate_wire::Client;
use serde_json::json;

use crate::Outcome;
use crate::identity::{IdentityArguments, refused};
use crate::output::{self, Format, say};
use crate::submission::{AcceptLoss, Submission, submit};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Change settings on every node, with a reload or a rolling restart.
    ///
    /// Every node validates the values first. The plan is approved and confirmed like a switchover.
    Set {
        /// The settings, such as `work_mem=32MB`.
        #[arg(required = true, value_name = "NAME=VALUE")]
        settings: Vec<String>,
        #[command(flatten)]
        submission: Submission,
        #[command(flatten)]
        losses: AcceptLoss,
    },
    /// Return settings to the values in each node's postgresql.conf.
    Reset {
        /// The names of the settings.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        submission: Submission,
        #[command(flatten)]
        losses: AcceptLoss,
    },
    /// Show the cluster's settings, and the value that each server runs with.
    Show {
        /// The settings to show; default: those that were set with this command.
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        operator: IdentityArguments,
        /// Output format; default: `table` on a terminal, otherwise `json`.
        #[arg(long, value_enum)]
        output: Option<Format>,
    },
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let (words, submission, losses, form) = match &arguments.command {
        Command::Set { settings, submission, losses } => {
            (settings, submission, losses, "NAME=VALUE")
        }
        Command::Reset { names, submission, losses } => (names, submission, losses, "NAME"),
        Command::Show { names, operator, output } => return show(names, operator, *output),
    };
    let misfit = words.iter().find(|word| word.contains('=') != form.contains('='));
    let changes = match misfit
        .map_or_else(|| parse_changes(words), |word| Err(format!("expected {form}, not {word:?}")))
    {
        Ok(changes) => changes,
        Err(why) => {
            errln!("quorate: {}", output::text(&why));
            return Ok(Outcome::Usage);
        }
    };
    let identity = submission.operator.identity()?;
    match crate::runtime()?
        .block_on(async { Client::of(&identity)?.settings_proposal(&identity, changes).await })?
    {
        Ok(proposal) => {
            submit(submission, Proposal { accept_loss: losses.accept_loss.clone(), ..proposal })
        }
        Err(refusal) => Ok(refused(&refusal)),
    }
}

fn show(names: &[String], operator: &IdentityArguments, format: Option<Format>) -> Result<Outcome> {
    let identity = operator.identity()?;
    let names = Vec::from_iter(names.iter().map(|name| name.to_lowercase()));
    let request = CallRequest::NodeSettings { names: names.clone() };
    let replies = crate::runtime()?
        .block_on(async { Client::of(&identity)?.ask_servers(&identity, &request).await })?;
    let answers = Vec::from_iter(replies.into_iter().map(|(node, _, reply)| match reply {
        Ok(CallReply::NodeSettings(answer)) => (node, Some(answer.cluster), answer.running),
        other => (node, None, Err(other.err().unwrap_or_default())),
    }));
    let Some(cluster) = answers
        .iter()
        .filter_map(|(_, cluster, _)| cluster.as_ref())
        .max_by_key(|cluster| cluster.version)
    else {
        let first = answers
            .into_iter()
            .find_map(|(node, _, running)| Some(format!("{node}: {}", running.err()?)));
        return Err(eyre!(first.unwrap_or_else(|| "the cluster has no agents".into())));
    };
    let set = cluster.values.iter().filter(|(_, value)| value.is_some() && names.is_empty());
    let mut rows = vec![];
    for name in BTreeSet::from_iter(set.map(|(name, _)| name).chain(&names)) {
        for (node, own, running) in &answers {
            let value = running.as_ref().ok().and_then(|running| running.get(name));
            let note = match (running, value) {
                (Err(why), _) => why,
                _ if own
                    .as_ref()
                    .is_some_and(|own| own.values.get(name) != cluster.values.get(name)) =>
                {
                    "not applied yet; see `quorate status`"
                }
                (_, None) => "the server has no such setting",
                (_, Some((_, true))) => "restart pending",
                _ => "",
            };
            rows.push((
                name,
                cluster.values.get(name).cloned().flatten(),
                node,
                value.map(|(value, _)| value.clone()),
                note,
            ));
        }
    }
    match Format::or_default(format) {
        Format::Json => {
            let rows = rows.iter().map(|(name, value, node, running, note)| {
                json!({
                    "name": name, "value": value, "node": node, "running": running, "note": note,
                })
            });
            output::json(&Vec::from_iter(rows));
        }
        Format::Table if rows.is_empty() => say!("No setting is set for the whole cluster."),
        Format::Table => output::table(
            ["NAME", "CLUSTER", "NODE", "RUNNING", "NOTE"],
            rows.into_iter().map(|(name, value, node, running, note)| {
                [
                    name.clone(),
                    value.unwrap_or("not set".into()),
                    node.to_string(),
                    running.unwrap_or("unknown".into()),
                    note.to_owned(),
                ]
            }),
        ),
    }
    Ok(Outcome::Done)
}
