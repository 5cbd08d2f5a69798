//! `quorate upgrade finish` and `undo`, which work on one host's directories.

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::AgentConfig;
use quorate_model::NotDone;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_os::errln;
use quorate_postgres::upgrade::copies::{self, GoingBack};

use crate::Outcome;
use crate::adopt::hello;
use crate::host::AgentFile;
use crate::identity::refused;
use crate::output::{self, say};
use crate::release::another_owner;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Remove the data that an upgrade has set aside on this host. You cannot go back afterwards.
    ///
    /// The node must be the primary or a streaming standby. Without --confirm, the directories are only listed.
    Finish(OnHost),
    /// Put this host's data from before an upgrade back. The agent and the server must be stopped.
    ///
    /// The newer data is set aside, and --to with its version returns to it. Without --confirm, the moves are only listed.
    Undo {
        /// Major version of PostgreSQL to go back to.
        #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u32).range(13..=18))]
        to: u32,
        /// Another node that has the old data. Required on a host that has none, such as the former primary's.
        #[arg(long, value_name = "NODE")]
        old_data_on: Option<String>,
        #[command(flatten)]
        host: OnHost,
    },
}

#[derive(Debug, Args)]
pub(super) struct OnHost {
    #[command(flatten)]
    agent: AgentFile,
    /// Confirm with this node's name.
    #[arg(long, value_name = "NODE")]
    confirm: Option<String>,
}

pub(super) fn run(command: &Command) -> Result<Outcome> {
    let (Command::Finish(host) | Command::Undo { host, .. }) = command;
    host.agent.with(|config| {
        let node = &config.node.node_id;
        if let Some(typed) = host.confirm.as_ref().filter(|typed| *typed != node.as_str()) {
            errln!("quorate: {typed:?} is not the name of this node ({node}); nothing was done");
            return Ok(Outcome::Usage);
        }
        if let Some(owner) = config.data_dir().and_then(another_owner) {
            let why = format!("run this command as the owner of the data directory (uid {owner})");
            return Ok(refused(&NotDone::new("user", why)));
        }
        crate::runtime()?.block_on(async {
            let report = hello(&config, node, &config.node.agent_address).await;
            let is_confirmed = host.confirm.is_some();
            let has_server = config.data_dir().and_then(quorate_os::postmaster).is_some();
            match command {
                Command::Finish(_) => finish(&config, report, is_confirmed),
                Command::Undo { .. } if is_confirmed && (report.is_ok() || has_server) => {
                    Ok(refuse("the agent or PostgreSQL is running. Hint: stop both"))
                }
                Command::Undo { to, old_data_on, .. } => {
                    undo(&config, *to, old_data_on.as_deref(), is_confirmed).await
                }
            }
        })
    })
}

fn refuse(why: impl Into<String>) -> Outcome {
    refused(&NotDone::new("upgrade", why.into()))
}

fn ask_to_confirm(config: &AgentConfig) -> Outcome {
    say!("Nothing was changed. To proceed, add --confirm {}", config.node.node_id);
    Outcome::Done
}

/// Why the data directory is not known to hold a complete copy of the cluster's data.
fn why_incomplete(report: &NodeReport) -> Option<&'static str> {
    let server = &report.resource;
    let is_primary = report.holding.is_some() && server.state == ResourceState::Primary;
    if report.vote.upgrade.as_ref().is_some_and(|upgrade| upgrade.is_open()) {
        Some("the upgrade has not ended")
    } else if report.data_fault.is_some() || server.corruption.is_some() {
        Some("this node's data is damaged or not accepted")
    } else if is_primary || server.receiving_from.is_some() {
        None
    } else {
        Some("this node is neither the primary nor a streaming standby")
    }
}

fn finish(
    config: &AgentConfig,
    report: Result<NodeReport, String>,
    is_confirmed: bool,
) -> Result<Outcome> {
    let leftovers = config.postgres.as_ref().map(|own| (own, copies::leftovers(own)));
    let Some((postgres, paths)) = leftovers.filter(|(_, paths)| !paths.is_empty()) else {
        say!("This host has nothing left from an upgrade.");
        return Ok(Outcome::Done);
    };
    match report.as_ref().map(why_incomplete) {
        Err(why) => return Ok(refuse(format!("this node's agent must be running: {why}"))),
        Ok(Some(why)) => return Ok(refuse(format!("{why}, so the old data may still be needed"))),
        Ok(None) => {}
    }
    for path in &paths {
        say!("remove {}", output::text(&path.to_string_lossy()));
    }
    if !is_confirmed {
        return Ok(ask_to_confirm(config));
    }
    copies::remove_leftovers(postgres).map_err(|why| eyre!("{why}"))?;
    say!("Done.");
    Ok(Outcome::Done)
}

async fn undo(
    config: &AgentConfig,
    major: u32,
    old_data_on: Option<&str>,
    is_confirmed: bool,
) -> Result<Outcome> {
    let steps = match GoingBack::to(config, major) {
        Ok(steps) => steps,
        Err(why) => return Ok(refuse(why.to_string())),
    };
    let others = config.cluster.data_nodes().filter(|node| node.node_id != config.node.node_id);
    let other = others.map(|node| node.node_id.as_str()).find(|node| Some(*node) == old_data_on);
    let last_step = match (&steps.copy, other) {
        _ if steps.is_in_place => format!("the data of PostgreSQL {major} is in place"),
        (Some(path), _) => format!("put {} back", path.display()),
        (None, Some(other)) => format!("leave this node empty, to be cloned from {other}"),
        (None, None) => {
            return Ok(refuse(format!(
                "this host has no data of PostgreSQL {major}, so the node would be empty. Hint: if \
                 this command finds that data on another node, name it with --old-data-on"
            )));
        }
    };
    if let Some(path) = &steps.aside {
        say!("move the present data to {}", output::text(&path.to_string_lossy()));
    }
    say!("{}", output::text(&last_step));
    if !is_confirmed {
        return Ok(ask_to_confirm(config));
    }
    for name in steps.run().await.map_err(|why| eyre!("{why}"))? {
        say!(
            "removed {} from postgresql.auto.conf: PostgreSQL {major} rejects it",
            output::text(&name)
        );
    }
    say!("Done. Run this on every database host, and then start the agents.");
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::fixtures::{report, stepped_down};

    #[test]
    fn old_data_is_kept_unless_the_node_serves_sound_data() {
        let mut detached = report("n2");
        detached.resource.receiving_from = None;
        let mut damaged = report("n2");
        damaged.resource.corruption = Some("a page".into());
        let all = [report("n1"), report("n2"), stepped_down("n1"), detached, damaged];
        assert_eq!(
            all.map(|one| why_incomplete(&one).is_none()),
            [true, true, false, false, false]
        );
    }
}
