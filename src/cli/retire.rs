//! `quorate node retire`: the changes that take a node out of its cluster, each made as its own command would.
//!
//! Which steps remain follows from the state of the cluster, so a second run continues an interrupted one.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::{WrapErr as _, eyre};
use quorate_client::node_changes::{NodeChange, holder};
use quorate_config as config;
use quorate_config::Identity;
use quorate_config::sources::Texts;
use quorate_config::store::EtcdConfig;
use quorate_model::topology::Cluster;
use quorate_model::view::ClusterView;
use quorate_model::{NodeId, NotDone};
use quorate_os::errln;
use quorate_setup::pki::Pki;
use quorate_setup::{newcomer, planes, retirement};
use quorate_store::etcd::{self, Overview};

use crate::enrol::cluster_of;
use crate::identity::{IdentityArguments, refused};
use crate::install::{confirms, list};
use crate::output::{Format, say};
use crate::revisions::{self, Delivery, Hosts};
use crate::{Outcome, node, pki, runtime};

/// How long the services may take to restart, or to elect a leader.
const SETTLES_WITHIN: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Name of the node.
    node: String,
    /// The directory that `quorate init` wrote for this cluster.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// The authority's directory; default: the one in --dir.
    #[arg(long, value_name = "DIR")]
    authority: Option<PathBuf>,
    /// List the steps that remain, and check the next one that is signed. That prints its digest.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
    /// Reason to record in the audit log.
    #[arg(long, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// A sign-off of the next step, written by `quorate sign`; repeat it for each approver.
    #[arg(long = "signature", value_name = "FILE")]
    signatures: Vec<PathBuf>,
    #[command(flatten)]
    operator: IdentityArguments,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Vote,
    /// A revision of this file. The services refuse to lock out a node that they still run with.
    Revision(&'static str),
    Plane,
    Revocation,
    Directory,
}

impl Step {
    fn is_signed(self) -> bool {
        matches!(self, Self::Revision(_) | Self::Revocation)
    }

    fn text(self, Arguments { node, dir, .. }: &Arguments) -> String {
        match self {
            Self::Vote => format!("remove {node} from the voters and the synchronous set"),
            Self::Revision(CLUSTER) => format!(
                "apply a {CLUSTER} without {node}, which restarts the planes and agents, but no server"
            ),
            Self::Revision(file) => format!("apply an {file} without {node}"),
            Self::Plane => format!("remove the plane and the etcd member of {node}"),
            Self::Revocation => format!("revoke the certificates of {node}"),
            Self::Directory => format!(
                "remove {node} from the files in {}, and move its directory to retired",
                dir.display()
            ),
        }
    }
}

const CLUSTER: &str = "cluster.yaml";
const ALLOWLIST: &str = "allowlist.yaml";

/// Repeats an attempt until it succeeds, or returns its last error.
fn patiently<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < SETTLES_WITHIN => std::thread::sleep(POLL),
            result => return result,
        }
    }
}

fn view(identity: &Identity) -> Result<ClusterView> {
    runtime()?
        .block_on(async { IdentityArguments::view(&IdentityArguments::client(identity)?).await })
}

fn shared_files(identity: &Identity) -> Result<Texts> {
    Ok(runtime()?.block_on(Hosts::of(identity))?.newest.files)
}

struct Retirement<'a> {
    arguments: &'a Arguments,
    node: NodeId,
    primary: NodeId,
    identity: Identity,
    /// The cluster without the node.
    after: Cluster,
}

impl Retirement<'_> {
    fn authority(&self) -> &Path {
        self.arguments.authority.as_ref().unwrap_or(&self.arguments.dir)
    }

    fn directory(&self) -> PathBuf {
        self.arguments.dir.join("nodes").join(self.node.as_str())
    }

    /// The shared files, with the node removed from one of them.
    fn edited(&self, files: &Texts, file: &str) -> Result<Texts> {
        edited(files, file, &self.node, &self.primary)
    }

    fn steps(&self, view: &ClusterView, files: &Texts) -> Result<Vec<Step>> {
        let name = self.node.as_str();
        let votes =
            holder(view).is_ok_and(|own| own.vote.members.iter().any(|one| one.node == self.node));
        let declares_plane =
            cluster_of(files)?.node(&self.node).is_some_and(|own| own.plane_port.is_some());
        let has_plane = declares_plane
            || self.after.plane_nodes().next().is_some()
                && view.planes.iter().any(|plane| plane.name == name);
        let issued = Pki::open(self.authority())?.matching(name).wrap_err_with(|| {
            let directory = self.authority().display();
            format!("the authority in {directory} cannot revoke {name}. Hint: name its current copy with --authority")
        })?;
        let is_valid = issued.iter().any(|entry| entry.state == "valid");
        let has_directory = self.directory().exists();
        let all = [
            (votes, Step::Vote),
            (self.edited(files, CLUSTER)? != *files, Step::Revision(CLUSTER)),
            (has_plane, Step::Plane),
            (self.edited(files, ALLOWLIST)? != *files, Step::Revision(ALLOWLIST)),
            // An interrupted revocation may not have reached the hosts.
            (is_valid || has_directory, Step::Revocation),
            (is_valid || has_directory, Step::Directory),
        ];
        Ok(all.into_iter().filter_map(|(remains, step)| remains.then_some(step)).collect())
    }

    /// Why the revision without the node would be refused. Until that is applied, a node without a vote fails its routes.
    fn objection(&self, delivery: &Delivery) -> Result<Option<String>> {
        runtime()?.block_on(async {
            let hosts = Hosts::of(&self.identity).await?;
            let files = self.edited(&hosts.newest.files, CLUSTER)?;
            hosts.objection(files, Some((&self.identity, delivery))).await
        })
    }

    fn take(&self, step: Step, delivery: &Delivery) -> Result<Outcome> {
        let reason = self.arguments.reason.as_deref().unwrap_or_default();
        match step {
            Step::Vote => node::change_as(&self.identity, NodeChange::Remove, &self.node, reason),
            Step::Revision(file) => self.revise(file, delivery),
            Step::Plane => self.remove_plane().map(|()| Outcome::Done).wrap_err_with(|| {
                format!(
                    "cannot remove the plane. Hint: stop it, and run `quorate store forget {}` on another plane's host",
                    self.node
                )
            }),
            Step::Revocation => pki::deliver(self.authority(), pki::Task::Revoke(self.node.as_str()), delivery),
            Step::Directory => self.update_directory().map(|()| Outcome::Done),
        }
    }

    fn revise(&self, file: &str, delivery: &Delivery) -> Result<Outcome> {
        let identity = &self.identity;
        if file == ALLOWLIST {
            patiently(|| {
                let files = self.edited(&shared_files(identity)?, file)?;
                let objection = runtime()?
                    .block_on(async { Hosts::of(identity).await?.objection(files, None).await })?;
                objection.map_or(Ok(()), |why| Err(eyre!(why)))
            })?;
        }
        let outcome = runtime()?.block_on(async {
            let hosts = Hosts::of(identity).await?;
            let files = self.edited(&hosts.newest.files, file)?;
            revisions::deliver(identity, hosts, files, delivery).await
        })?;
        if outcome == Outcome::Done && !delivery.dry_run {
            self.await_view(|view| view.nodes.iter().all(|one| one.node != self.node))?;
        }
        Ok(outcome)
    }

    /// Waits for a view with a primary in which this holds.
    fn await_view(&self, holds: impl Fn(&ClusterView) -> bool) -> Result<()> {
        patiently(|| {
            let view = view(&self.identity)?;
            holder(&view).map_err(|why| eyre!(why))?;
            holds(&view).then_some(()).ok_or_else(|| eyre!("the plane still has {}", self.node))
        })
    }

    /// Without its member, a plane can no longer lead, so its certificate may be revoked while it runs.
    fn remove_plane(&self) -> Result<()> {
        let name = self.node.as_str();
        let keys = tempfile::tempdir()?;
        Pki::open(self.authority())?.issue_for_etcd(keys.path())?;
        let members =
            self.after.plane_nodes().map(|(node, port)| node.endpoint(planes::ports(port)[1]));
        let client = etcd::Client::new(EtcdConfig::of_members(members, keys.path()), None)?;
        patiently(|| {
            etcd::member::expel(&client, name)?;
            let is_known = Overview::read(&client)?.planes().iter().any(|plane| plane.name == name);
            Ok(if is_known { etcd::forget(&client, name) } else { Ok(()) }?)
        })?;
        self.await_view(|view| {
            !view.planes.is_empty() && view.planes.iter().all(|plane| plane.name != name)
        })
    }

    fn update_directory(&self) -> Result<()> {
        let (root, name) = (&self.arguments.dir, self.node.as_str());
        let edit =
            |path: &Path, text: &str| retirement::without(name, self.primary.as_str(), path, text);
        newcomer::record(
            root,
            &self.after,
            (name, self.after.plane_nodes().next().is_some()),
            edit,
        )?;
        if self.directory().exists() {
            let first = root.join("retired").join(name);
            let target = if first.exists() { quorate_os::files::aside(&first) } else { first };
            std::fs::create_dir_all(root.join("retired"))?;
            std::fs::rename(self.directory(), target)?;
        }
        Ok(())
    }
}

fn edited(files: &Texts, file: &str, node: &NodeId, primary: &NodeId) -> Result<Texts> {
    let mut files = files.clone();
    if let Some(text) = files.get_mut(file) {
        *text = retirement::without(node.as_str(), primary.as_str(), file.as_ref(), text)?.into();
    }
    Ok(files)
}

/// The user's addresses of the planes, without the one on the node's host.
fn other_planes(identity: &Identity, node: &NodeId) -> String {
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.trim().to_owned());
    let own = identity.agents.get(node).and_then(|address| host(address));
    let others = Vec::from_iter(identity.plane.split(',').filter(|address| host(address) != own));
    if others.is_empty() { identity.plane.clone() } else { others.join(",") }
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let id = config::cluster::read(&arguments.dir.join("shared").join(CLUSTER))?.cluster_id;
    let node = NodeId::new(&arguments.node);
    let identity = arguments.operator.identity()?.for_cluster(id.clone());
    let view = view(&identity)?;
    let files = shared_files(&identity)?;
    let primary = holder(&view).map_err(|why| eyre!(why))?.member.node.clone();
    let refuse = |why: String| Ok(refused(&NotDone::new("node", why)));
    // A path such as `db3/` is not a name, although it leads to the directory.
    let is_in = |directory: &str| {
        let mut entries = arguments.dir.join(directory).read_dir().into_iter().flatten().flatten();
        entries.any(|entry| {
            entry.file_name() == node.as_str() && entry.path().join("agent.yaml").exists()
        })
    };
    let is_node = cluster_of(&files)?.node(&node).is_some() || is_in("nodes");
    if primary == node {
        return refuse(format!("{node} is the primary. Hint: quorate switchover"));
    } else if !is_node && is_in("retired") {
        say!("{node} is retired already.");
        return Ok(Outcome::Done);
    } else if !is_node {
        return refuse(format!("{node} is not a node of {id}"));
    }
    let after = cluster_of(&edited(&files, CLUSTER, &node, &primary)?)?;
    let planes = after.plane_nodes().count();
    if planes == 0 && cluster_of(&files)?.plane_nodes().next().is_some() {
        return refuse(format!("{node} has the only plane. Hint: quorate node enrol --with-plane"));
    }
    let remaining = arguments.operator.at(&id, other_planes(&identity, &node));
    let retirement = Retirement { arguments, node, primary, identity, after };
    let steps = retirement.steps(&view, &files)?;
    list(
        "quorate node retire will:",
        &Vec::from_iter(steps.iter().map(|step| step.text(arguments))),
    );
    if retirement.after.voters().count() < 3 || [1, 2].contains(&planes) {
        say!(
            "WARNING: afterwards, failover does not survive the loss of a host. Hint: first add a node"
        );
    }
    if !arguments.dry_run && !arguments.yes && !confirms("Go ahead?")? {
        return refuse("the steps were not confirmed (--yes); nothing was changed".into());
    }
    let mut delivery = Delivery {
        operator: remaining,
        dry_run: arguments.dry_run,
        reason: arguments.reason.clone(),
        signatures: arguments.signatures.clone(),
        output: Some(Format::Table),
    };
    if arguments.dry_run {
        let next = steps.into_iter().find(|step| step.is_signed());
        return next.map_or(Ok(Outcome::Done), |step| retirement.take(step, &delivery));
    }
    if steps.starts_with(&[Step::Vote, Step::Revision(CLUSTER)])
        && let Some(why) = retirement.objection(&delivery)?
    {
        return refuse(format!(
            "{why}. Nothing was changed. Hint: --dry-run prints the digest for a sign-off"
        ));
    }
    let mut result = Outcome::Done;
    for step in steps {
        say!("\nNext: {}", step.text(arguments));
        let outcome = retirement.take(step, &delivery).map_err(|error| {
            eyre!("{error:#}\nHint: remove the cause, and run this command again")
        })?;
        // A service that is down fetches the revocation list when it returns.
        if ![Outcome::Done, Outcome::Degraded].contains(&outcome) {
            errln!(
                "quorate: {} is not retired yet; run this command again. If that step needs a sign-off, \
                 --dry-run prints its digest",
                retirement.node
            );
            return Ok(outcome);
        } else if outcome == Outcome::Degraded {
            result = outcome;
        }
        if step.is_signed() {
            delivery.signatures.clear();
        }
    }
    say!(
        "\n{} is retired. Pass on the identity.yaml files in {}.",
        retirement.node,
        arguments.dir.join("users").display()
    );
    say!("Next, as root on its host:\n  quorate uninstall --retired");
    Ok(result)
}
