//! `quorate link`. The plane says which nodes are primary, and the work is done by their agents.

mod setup;
mod verify;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use color_eyre::Result;
use quorate_client::links::{Refusal, Side, describe, differences, pairs};
use quorate_config::Identity;
use quorate_model::link::schema::End;
use quorate_model::link::{Divert, LinkState, LinkStatus};
use quorate_model::plan::Proposal;
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, NotDone};
use quorate_os::errln;
use quorate_presentation::{links, number};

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
    /// Check the clusters, and create a link that their cluster.yaml files declare, or update it.
    Create {
        #[command(flatten)]
        link: Named,
        /// Only make the checks.
        #[arg(long)]
        dry_run: bool,
        /// Copy no rows, because both clusters already have the same.
        #[arg(long)]
        no_copy: bool,
    },
    /// Show each direction of a cluster's links. Exits with 6 unless all are streaming.
    Status {
        /// Name of a link; default: all.
        name: Option<String>,
        #[command(flatten)]
        operator: IdentityArguments,
        /// Output format; default: a table on a terminal, otherwise JSON.
        #[arg(long, value_enum)]
        output: Option<Format>,
    },
    /// Drop a link's subscriptions, slots and publications. The tables keep their rows.
    Remove {
        #[command(flatten)]
        link: Named,
        /// The link's name again. Later changes are not kept for the other cluster.
        #[arg(long, value_name = "NAME")]
        confirm: String,
        /// Remove only this cluster's end, because the other cluster is gone.
        #[arg(long)]
        local: bool,
    },
    /// Print the triggers and sequences that one cluster of an active-active link needs.
    Sql(Named),
    /// Wait for a link to drain, and name the rows that differ. Exits with 5 if any does.
    Verify {
        #[command(flatten)]
        link: Named,
        /// Compare the tables as they are, for a link that is stopped or removed.
        #[arg(long)]
        no_drain: bool,
        /// Compare only with this cluster, because the third is down.
        #[arg(long, value_name = "CLUSTER")]
        peer: Option<String>,
        /// Output format; default: a table on a terminal, otherwise JSON.
        #[arg(long, value_enum)]
        output: Option<Format>,
    },
    /// Send an active-active cluster's clients to a peer: pause PgBouncer, drain the links and resume.
    Divert {
        /// The peer that takes the clients; required if there are two.
        #[arg(long, value_name = "CLUSTER", conflicts_with = "back")]
        to: Option<String>,
        /// Return the clients to their own cluster.
        #[arg(long)]
        back: bool,
        /// Do not wait for the links, because the cluster that has the clients is lost.
        #[arg(long)]
        no_drain: bool,
        #[command(flatten)]
        losses: AcceptLoss,
        #[command(flatten)]
        submission: Submission,
    },
}

#[derive(Debug, Args)]
struct Named {
    /// Name of the link in cluster.yaml.
    name: String,
    #[command(flatten)]
    operator: IdentityArguments,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let runtime = crate::runtime()?;
    let result = match &arguments.command {
        Command::Create { link, dry_run, no_copy } => {
            runtime.block_on(setup::create(link, *dry_run, *no_copy))
        }
        Command::Status { name, operator, output } => {
            runtime.block_on(status(name.as_deref(), operator, *output))
        }
        Command::Remove { link, confirm, local } => {
            runtime.block_on(setup::remove(link, confirm, *local))
        }
        Command::Divert { to, back, no_drain, losses, submission } => {
            let divert = Some(Divert { back: *back, skips_drain: *no_drain });
            submit(
                submission,
                Proposal {
                    divert,
                    accept_loss: losses.accept_loss.clone(),
                    divert_to: to.as_deref().map(Into::into),
                    ..Proposal::default()
                },
            )
        }
        Command::Sql(link) => runtime.block_on(setup::print_sql(link)),
        Command::Verify { link, no_drain, peer, output } => {
            runtime.block_on(verify::run(link, peer.as_deref(), !no_drain, *output))
        }
    };
    result.or_else(|error| Ok(refused(&NotDone::new("link", error.downcast::<Refusal>()?.0))))
}

/// Prints each line once, although a cluster can be in two pairs.
fn print_distinct(prefix: &str, lines: &[String]) {
    let mut seen = BTreeSet::new();
    let new = lines.iter().filter(|line| seen.insert(*line));
    new.for_each(|line| errln!("{prefix}{}", output::text(line)));
}

/// Prints the problems, and fails if there is one.
fn refuse_any(problems: Vec<String>) -> Result<()> {
    print_distinct("", &problems);
    if problems.is_empty() { Ok(()) } else { Err(Refusal("nothing was changed".into()).into()) }
}

fn warn(ends: &[[End; 2]]) {
    print_distinct("warning: ", &Vec::from_iter(ends.iter().flatten().flat_map(End::notices)));
}

async fn open(identity: &Identity, name: &str) -> Result<Side> {
    let plane = IdentityArguments::client(identity)?;
    let view = IdentityArguments::view(&plane).await?;
    directions(&view, Some(name))?;
    let mut agents = plane.agents(identity).await?.into_iter();
    let agent = agents
        .find(|(node, _)| view.primary.as_ref().is_some_and(|primary| primary.as_str() == node));
    let (_, agent) = agent.ok_or_else(|| Refusal(format!("{} has no primary", view.cluster)))?;
    Ok(Side { agent, view, name: name.into(), third: None })
}

impl Named {
    /// Every pair of the link, or only the one with `peer`. The cluster that was named comes first.
    async fn pairs(&self, peer: Option<&str>) -> Result<Vec<[Side; 2]>> {
        let identity = self.operator.identity()?;
        let other =
            async |id: &ClusterId| open(&identity.for_cluster(id.clone()), &self.name).await;
        Box::pin(pairs(open(&identity, &self.name).await?, peer, other)).await
    }
}

fn directions<'a>(
    view: &'a ClusterView,
    name: Option<&str>,
) -> Result<Vec<&'a LinkStatus>, Refusal> {
    let found =
        Vec::from_iter(view.links.iter().filter(|link| name.is_none_or(|name| link.name == name)));
    match name.filter(|_| found.is_empty()) {
        Some(name) => Err(Refusal(format!(
            "the cluster.yaml of {} declares no link {name} (docs/regions/links.md)",
            view.cluster
        ))),
        None => Ok(found),
    }
}

async fn status(
    name: Option<&str>,
    operator: &IdentityArguments,
    format: Option<Format>,
) -> Result<Outcome> {
    let view = IdentityArguments::view(&IdentityArguments::client(&operator.identity()?)?).await?;
    let found = directions(&view, name)?;
    match Format::or_default(format) {
        Format::Json => output::json(&found),
        Format::Table if found.is_empty() => say!("{} has no links.", view.cluster),
        Format::Table => {
            print_table(&found);
            let notices = found.iter().flat_map(|link| &link.notices);
            notices.for_each(|notice| say!("warning: {}", output::text(notice)));
        }
    }
    Ok(if found.iter().all(|link| link.state == LinkState::Streaming) {
        Outcome::Done
    } else {
        Outcome::Degraded
    })
}

fn print_table(found: &[&LinkStatus]) {
    let known = |value: Option<u64>, text: fn(u64) -> String| value.map_or("unknown".into(), text);
    output::table(
        ["LINK", "FROM", "TO", "STATE", "LAG", "RETAINED", "ERRORS", "CONFLICTS"],
        found.iter().map(|link| {
            [
                link.name.clone(),
                link.from.to_string(),
                link.to.to_string(),
                link.state.word().into(),
                links::lag(link),
                known(link.retained_bytes, number::bytes),
                known(link.apply_errors, number::count),
                known(link.conflicts, number::count),
            ]
        }),
    );
    found
        .iter()
        .filter_map(|link| link.problem())
        .for_each(|problem| say!("{}", output::text(&problem)));
}
