//! `quorate upgrade`.

mod host;

use std::time::Duration;

use clap::Args;
use color_eyre::Result;
use quorate_client::inspection::Agents;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::NodeId;
use quorate_model::message::message;
use quorate_model::plan::Proposal;
use quorate_model::text::counted;
use quorate_model::topology::Role;
use quorate_model::upgrade::{Survey, Upgrade};
use quorate_os::errln;
use quorate_wire::Client;
use serde_json::json;

use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};
use crate::submission::{self, Submission};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct Arguments {
    #[command(subcommand)]
    on_host: Option<host::Command>,
    /// Major version of PostgreSQL to upgrade to. It must be installed on every database host.
    #[arg(long, required = true, value_name = "VERSION", value_parser = clap::value_parser!(u32).range(14..=18))]
    to: Option<u32>,
    /// List the obstacles on every host, and change nothing.
    #[arg(long, conflicts_with = "confirm")]
    check: bool,
    /// Accept commits before the first standby is cloned. They are lost if the primary's disk fails meanwhile.
    #[arg(long)]
    continue_alone: bool,
    /// State in the signed plan that you have a backup which quorate has not verified.
    #[arg(long)]
    backup_elsewhere: bool,
    #[command(flatten)]
    submission: Submission,
    #[command(flatten)]
    losses: submission::AcceptLoss,
}

/// An obstacle, and the node that has it; `None` for the cluster.
type Obstacle = (Option<NodeId>, String);

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    if let Some(command) = &arguments.on_host {
        return host::run(command);
    }
    let (wanted, obstacles) = crate::runtime()?.block_on(survey(arguments))?;
    if obstacles.is_empty() && !arguments.check {
        let proposal = Proposal {
            upgrade: Some(Box::new(wanted)),
            accept_loss: arguments.losses.accept_loss.clone(),
            ..Proposal::default()
        };
        return submission::submit(&arguments.submission, proposal);
    }
    let Upgrade { from, to, size, .. } = wanted;
    let [down, clone] = [size.downtime(), size.clone_time()].map(|span| span.std());
    if Format::or_default(arguments.submission.output) == Format::Json {
        let list =
            Vec::from_iter(obstacles.iter().map(|(node, why)| json!({"node": node, "why": why})));
        let estimate = json!({"downtime_s": down.as_secs(), "clone_s": clone.as_secs()});
        let estimate = obstacles.is_empty().then_some(estimate);
        output::json(
            &json!({"from": (from > 0).then_some(from), "to": to, "obstacles": list, "estimate": estimate}),
        );
    } else if obstacles.is_empty() {
        let [down, clone] = [down, clone].map(humantime::format_duration);
        say!("Nothing prevents an upgrade from PostgreSQL {from} to {to}.");
        say!("Estimated: {down} without a primary, then {clone} for the first clone.");
    } else {
        for (node, why) in &obstacles {
            say!("{}: {}", node.as_ref().map_or("cluster", NodeId::as_str), output::text(why));
        }
    }
    if obstacles.is_empty() {
        return Ok(Outcome::Done);
    }
    errln!(
        "quorate: refused (upgrade): {}; nothing was changed",
        counted(obstacles.len(), "obstacle")
    );
    Ok(Outcome::Refused)
}

async fn survey(arguments: &Arguments) -> Result<(Upgrade, Vec<Obstacle>)> {
    let identity = arguments.submission.operator.identity()?;
    let plane = IdentityArguments::client(&identity)?;
    let view = IdentityArguments::view(&plane).await?;
    let mut wanted = Upgrade {
        to: arguments.to.unwrap_or_default(),
        continues_alone: arguments.continue_alone,
        has_backup_elsewhere: arguments.backup_elsewhere,
        ..Upgrade::default()
    };
    let request =
        CallRequest::CheckUpgrade { wanted: Box::new(wanted.clone()), id: quorate_os::now().0 };
    let mut obstacles =
        Vec::from_iter(ask(&plane, &request).await.obstacles.into_iter().map(|why| (None, why)));
    let agents = Agents::of(&identity).await?;
    let hosts = view.nodes.iter().filter(|node| node.declared != Role::Witness);
    let hosts = hosts.filter_map(|node| agents.0.get_key_value(&node.node));
    let surveys = hosts.map(async |(node, agent)| (node, ask(agent, &request).await));
    let mut rates = vec![];
    for (node, found) in futures_util::future::join_all(surveys).await {
        if view.primary.as_ref() == Some(node) {
            wanted.from = found.major;
            wanted.size = found.size;
        } else {
            rates.push(found.size.clone_rate());
        }
        for what in &found.unchecked {
            errln!("quorate: not checked on {node}: {}", output::text(what));
        }
        obstacles.extend(found.obstacles.into_iter().map(|why| (Some(node.clone()), why)));
    }
    wanted.size.clone_max_mb_s = rates.into_iter().max();
    Ok((wanted, obstacles))
}

async fn ask(client: &Client, request: &CallRequest) -> Survey {
    let why = loop {
        match client.call(request).await {
            Ok(CallReply::UpgradeChecked(Some(found))) => return found,
            Ok(CallReply::UpgradeChecked(None)) => {
                tokio::time::sleep(Duration::from_millis(200)).await
            }
            Ok(CallReply::Refused(refusal)) => break refusal.why,
            Ok(other) => break message!("unexpected answer: {other:?}"),
            Err(error) => break error.to_string().into(),
        }
    };
    Survey { obstacles: vec![why.into()], ..Survey::default() }
}
