//! `quorate node enrol`: the directory and the revision for a new host.

use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::node_changes;
use quorate_config as config;
use quorate_config::sources::Texts;
use quorate_config::{AgentConfig, Identity};
use quorate_model::topology::{Cluster, Role};
use quorate_model::{NodeId, NotDone};
use quorate_os::{err, errln};
use quorate_setup::newcomer::Newcomer;
use quorate_setup::pki::Pki;
use quorate_wire::Client;

use crate::identity::{IdentityArguments, refused};
use crate::init::{NamedAddress, next_steps};
use crate::output::{self, Format};
use crate::revisions::{Delivery, Hosts, deliver};
use crate::{Outcome, host};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The node, and the address of its new host.
    #[arg(value_name = "NAME=HOST")]
    node: NamedAddress,
    /// The directory that `quorate init` wrote for this cluster.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// The authority's directory; default: the one in --dir.
    #[arg(long, value_name = "DIR")]
    authority: Option<PathBuf>,
    /// The node whose role, ports and paths a new one gets; default: the last voter with a database.
    #[arg(long, value_name = "NODE")]
    like: Option<String>,
    /// Add a node that votes and has no database.
    #[arg(long)]
    witness: bool,
    /// The host's region; default: that of the same node.
    #[arg(long)]
    region: Option<String>,
    /// Give a new node a plane and an etcd member, in a cluster from `init --planes`. A replaced host keeps its own.
    #[arg(long)]
    with_plane: bool,
    #[command(flatten)]
    delivery: Delivery,
}

pub(super) fn cluster_of(files: &Texts) -> Result<Cluster> {
    Ok(config::cluster::parse(
        "cluster.yaml".as_ref(),
        files.get("cluster.yaml").map_or("", |text| text),
    )?)
}

/// Whether the node's agent reports; `None` without a plane.
async fn is_running(identity: &Identity, node: &NodeId) -> Option<bool> {
    let view = IdentityArguments::view(&Client::of(identity).ok()?).await.ok()?;
    Some(node_changes::member(&view, node).is_ok())
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let pki = Pki::open(arguments.authority.as_ref().unwrap_or(&arguments.dir))?;
    let id = config::cluster::read(&arguments.dir.join("shared/cluster.yaml"))?.cluster_id;
    let identity = arguments.delivery.operator.identity()?.for_cluster(id);
    crate::runtime()?.block_on(enrol(arguments, &pki, &identity))
}

async fn enrol(arguments: &Arguments, pki: &Pki, identity: &Identity) -> Result<Outcome> {
    let Arguments { node: NamedAddress(name, address), dir, delivery, .. } = arguments;
    let id = NodeId::new(name);
    let newest = Hosts::or_agents(identity).await?.newest;
    let before = cluster_of(&newest.files)?;
    let template = match &arguments.like {
        Some(like) => before.node(&NodeId::new(like)),
        None => before.voting_data_nodes().last(),
    };
    let like = before
        .node(&id)
        .or(template)
        .ok_or_else(|| eyre!("--like names no node of the cluster"))?;
    let neighbour =
        before.nodes.iter().find(|other| other.hostname == address.host && other.node_id != id);
    let moves = like.node_id == id && like.hostname != address.host;
    let wanted = before.plane_nodes().next().filter(|_| arguments.with_plane).map(|(_, port)| port);
    let plane_port = before.node(&id).and_then(|own| own.plane_port).or(wanted);
    let obstacle = if arguments.with_plane && plane_port.is_none() {
        Some(
            "--with-plane needs a cluster whose nodes have planes; see docs/operate/planes.md"
                .into(),
        )
    } else if arguments.witness && like.node_id == id && like.role != Role::Witness {
        Some(format!("{name} has a database. Hint: give the witness another name"))
    } else if address.port.is_some() {
        Some(format!("give the host without a port; the ports are those of {}", like.node_id))
    } else if moves && is_running(identity, &id).await == Some(true) {
        Some(format!("{name} is running at {}. Hint: shut that host down first", like.hostname))
    } else {
        neighbour.map(|other| format!("{} is the host of {}", address.host, other.node_id))
    };
    if let Some(why) = obstacle {
        return Ok(refused(&NotDone::new("node", why)));
    }
    let newcomer = Newcomer {
        root: dir.clone(),
        name: name.clone(),
        address: address.clone(),
        region: arguments.region.clone(),
        like: like.clone(),
        is_witness: arguments.witness || like.role == Role::Witness,
        plane_port,
    };
    let mut files = newest.files.clone();
    for (name, text) in &mut files {
        *text = newcomer.added_to(name.as_ref(), text)?.into();
    }
    let after = cluster_of(&files)?;
    // A user of that name must not get a second certificate.
    config::revisions::allowlist_of(&newest.child(files.clone(), newest.made))?;
    if !delivery.dry_run {
        let local = AgentConfig::read(Path::new(host::AGENT)).ok();
        let local = local.filter(|own| own.cluster.cluster_id == after.cluster_id);
        newcomer.write(pki, (&after, &files), local.as_ref())?;
        if let Some(local) = local.filter(|_| !newcomer.is_witness) {
            crate::install::needs::record(&local, &[newcomer.directory()])?;
        }
    }
    let mut outcome = Outcome::Done;
    if files != newest.files {
        let hosts = Hosts::of(identity).await?;
        if hosts.newest.files != newest.files {
            return Ok(refused(&NotDone::new(
                "revision",
                "another revision was applied meanwhile; repeat this command",
            )));
        }
        outcome = deliver(identity, hosts, files, delivery).await?;
    } else if Format::or_default(delivery.output) == Format::Json {
        output::json(
            &serde_json::json!({"revision": newest.number, "digest": newest.digest(), "applied": false}),
        );
    } else {
        output::line("The cluster has this node at this address, so no revision is needed.");
    }
    if outcome == Outcome::Done && !delivery.dry_run {
        newcomer.record(&after)?;
        if before.plane_addresses() != after.plane_addresses() {
            errln!(
                "\nA plane has a new address. Pass on the identity.yaml files in {}.",
                dir.join("users").display()
            );
        }
        err!(
            "\nNext, as root:\n{}",
            next_steps::install_commands(&address.host, &[newcomer.directory()])
        );
    }
    Ok(outcome)
}
