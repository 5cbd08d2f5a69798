//! `quorate node`: membership changes, drains and restarts. The lease holder changes the voter set
//! one node at a time. If too few voters remain for that, two operators can sign an override that
//! removes voters they attest to be powered off.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::node_changes::{
    self, Changed, GOOD_FOR_MS, NodeChange, Signer, holder, member,
};
use quorate_config::Identity;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::command::{CommitAloneRequest, HistoryDeclaration, OverrideRequest};
use quorate_model::plan::Approval;
use quorate_model::request::OperatorRequest;
use quorate_model::{Digest, NodeId, VoterSet, WallTime};
use quorate_os as os;
use quorate_os::errln;

use crate::Outcome;
use crate::identity::{IdentityArguments, approval_key};
use crate::output::say;
use crate::rolling::{self, Rolling};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Prepare a new node, or a new host for one that was lost.
    ///
    /// Run it where the authority is kept. It writes the directory for `quorate install`, and applies a
    /// revision with the node. Afterwards, `node add` or `node readmit` gives the node its vote.
    #[command(visible_alias = "enroll")]
    Enrol(crate::enrol::Arguments),
    /// Add a node from cluster.yaml to the voter set.
    ///
    /// A data node also becomes eligible as a synchronous standby.
    Add(Change),
    /// Remove a node from the voter set and the synchronous set.
    Remove(Change),
    /// Take a standby or a witness out of the cluster for good.
    ///
    /// Run it where the authority is kept. It lists its steps, and asks. It removes the node's vote, its
    /// entries in the shared files and its plane, and revokes its certificates. Run it again after an
    /// interruption. Afterwards, run `quorate uninstall --retired` on the node's host.
    Retire(crate::retire::Arguments),
    /// Readmit a node that was reinstalled.
    ///
    /// The new installation replaces the old one in the voter set.
    Readmit(Change),
    /// Drain a standby before you stop its host.
    ///
    /// A drained node still votes and streams, but is promoted only in a failover with no other
    /// candidate. Refused for the primary, or if the other nodes could not form a quorum and
    /// acknowledge commits. A service's node hands its share to the others.
    Drain(Change),
    /// Return a drained node to normal service.
    Undrain(Change),
    /// Restart PostgreSQL on a standby, or on all nodes in turn.
    ///
    /// Use this to apply settings that need a restart. Refused if the node could not be drained. To
    /// restart the primary, switch over first or use --all.
    Restart(Restart),
    /// Remove powered-off voters after the quorum is lost.
    ///
    /// Use this only if too few voters remain for `node remove`. Needs two operators: the first
    /// writes a signed request (--sign), and the second signs and executes it (--with).
    Override(Override),
    /// Declare a node's data authoritative after a restore or upgrade.
    ///
    /// Use this if every node's data is older than what it once acknowledged, or has a different
    /// system identifier. Needs two operators: the first writes a signed request (--sign), and the
    /// second signs and executes it (--with).
    AcceptData(History),
    /// Let the primary commit without a standby until one has caught up.
    ///
    /// Use this if commits are waiting for standbys that will not return soon. Until one does, losing the
    /// primary's host loses commits. Needs two operators: the first writes a signed request (--sign), and
    /// the second signs and executes it (--with).
    CommitAlone(CommitAlone),
    /// Show a node's sessions and who blocks whom, or the clients and slow log of its Redis.
    Activity(crate::inspect::ActivityArguments),
    /// Show the end of the log of a node's server or agent.
    Log(crate::inspect::LogArguments),
    #[command(flatten)]
    Remedy(crate::remedy::Command),
}

#[derive(Debug, Args)]
struct CommitAlone {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Reason to record in the audit log.
    #[arg(long, required_unless_present = "with")]
    reason: Option<String>,
    /// Write the signed request to this file without executing it.
    #[arg(long, conflicts_with = "with", required_unless_present = "with")]
    sign: Option<PathBuf>,
    /// Sign and execute a request file that another operator signed.
    #[arg(long)]
    with: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Change {
    /// Name of the node.
    node: String,
    #[command(flatten)]
    operator: IdentityArguments,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "requested on the command line")]
    reason: String,
}

#[derive(Debug, Args)]
struct Restart {
    /// Name of the standby to restart.
    #[arg(required_unless_present_any = ["all", "outdated"])]
    node: Option<String>,
    /// Restart every server, one at a time.
    ///
    /// Restarts the standbys, switches over, then restarts the former primary. Stops at the first
    /// server that does not come back.
    #[arg(long, conflicts_with = "node")]
    all: bool,
    /// Like --all, but only servers that are not running the installed PostgreSQL version.
    #[arg(long, conflicts_with_all = ["node", "all"])]
    outdated: bool,
    /// With --all or --outdated: confirm the switchover with the name of the primary; prompted for
    /// on a terminal.
    #[arg(long)]
    confirm: Option<String>,
    #[command(flatten)]
    losses: crate::submission::AcceptLoss,
    #[command(flatten)]
    operator: IdentityArguments,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "requested on the command line")]
    reason: String,
}

#[derive(Debug, Args)]
struct Override {
    /// Nodes to remove, separated by commas.
    #[arg(long, value_delimiter = ',', conflicts_with = "with")]
    remove: Vec<String>,
    #[command(flatten)]
    operator: IdentityArguments,
    /// State how you verified that the hosts are powered off; recorded in the audit log.
    #[arg(long, required_unless_present = "with")]
    attest: Option<String>,
    /// Let the former primary resume although the data loss is unknown.
    ///
    /// What the removed nodes acknowledged cannot be known. Without this option, an operator must
    /// request a plan that accepts unknown data loss.
    #[arg(long, conflicts_with = "with")]
    accept_unknown_loss: bool,
    /// Write the signed request to this file without executing it.
    #[arg(long, conflicts_with = "with")]
    sign: Option<PathBuf>,
    /// Sign and execute a request file that another operator signed.
    #[arg(long)]
    with: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct History {
    /// Node whose data is authoritative.
    #[arg(required_unless_present = "with")]
    node: Option<String>,
    #[command(flatten)]
    operator: IdentityArguments,
    /// State how you verified that this is the cluster's data; recorded in the audit log.
    #[arg(long, required_unless_present = "with")]
    attest: Option<String>,
    /// Write the signed request to this file without executing it.
    #[arg(long, conflicts_with = "with", required_unless_present = "with")]
    sign: Option<PathBuf>,
    /// Sign and execute a request file that another operator signed.
    #[arg(long)]
    with: Option<PathBuf>,
}

/// The request file that the first operator passes to the second.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Signed<T> {
    #[serde(rename = "order")]
    instruction: T,
    approvals: Vec<Approval>,
}

impl<T: serde::Serialize + serde::de::DeserializeOwned> Signed<T> {
    fn read(path: &Path) -> Result<Self> {
        Ok(quorate_config::read_json(path)?)
    }
    fn write(&self, path: &Path, command: &str) -> Result<Outcome> {
        crate::output::SIGNED_REQUEST.write(path, self)?;
        say!(
            "signed, but not executed yet. A second operator must run: quorate node {command} \
             --with {}",
            path.display()
        );
        Ok(Outcome::Done)
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    match &arguments.what {
        What::Enrol(arguments) => crate::enrol::run(arguments),
        What::Retire(arguments) => crate::retire::run(arguments),
        What::Activity(arguments) => {
            crate::runtime()?.block_on(crate::inspect::activity(arguments))
        }
        What::Log(arguments) => crate::runtime()?.block_on(crate::inspect::log(arguments)),
        What::Remedy(command) => crate::remedy::run(command),
        What::Add(one) => change(one, NodeChange::Add),
        What::Remove(one) => change(one, NodeChange::Remove),
        What::Readmit(one) => change(one, NodeChange::Readmit),
        What::Drain(one) => change(one, NodeChange::Drain),
        What::Undrain(one) => change(one, NodeChange::Undrain),
        What::Restart(one) => restart(one),
        What::Override(o) => override_voters(o),
        What::AcceptData(h) => take_history(h),
        What::CommitAlone(asked) => commit_alone(asked),
    }
}

fn restart(asked: &Restart) -> Result<Outcome> {
    let identity = asked.operator.identity()?;
    let runtime = crate::runtime()?;
    let Some(node) = &asked.node else {
        let wanted = Rolling {
            outdated: asked.outdated,
            confirm: asked.confirm.clone(),
            reason: &asked.reason,
            accept_loss: &asked.losses.accept_loss,
        };
        return runtime.block_on(rolling::run(&identity, &wanted));
    };
    let node = NodeId::from(node.as_str());
    let ended = runtime.block_on(async {
        let client = IdentityArguments::client(&identity)?;
        let change =
            node_changes::change_node(&client, NodeChange::Restart, &node, &asked.reason, None);
        Ok::<_, color_eyre::Report>(change.await?)
    })?;
    print_change(ended)
}

fn change(one: &Change, what: NodeChange) -> Result<Outcome> {
    change_as(&one.operator.identity()?, what, &one.node.as_str().into(), &one.reason)
}

pub(super) fn change_as(
    identity: &Identity,
    what: NodeChange,
    node: &NodeId,
    reason: &str,
) -> Result<Outcome> {
    let signed = matches!(what, NodeChange::Add | NodeChange::Remove | NodeChange::Readmit);
    let key = if signed { Some(approval_key(identity)?) } else { None };
    let expires = WallTime(os::wall().0 + GOOD_FOR_MS);
    let signer = key.as_ref().map(|key| Signer { key, name: &identity.name, expires });
    let ended = crate::runtime()?.block_on(async {
        let client = IdentityArguments::client(identity)?;
        Ok::<_, color_eyre::Report>(
            node_changes::change_node(&client, what, node, reason, signer).await?,
        )
    })?;
    print_change(ended)
}

/// Prints the result of a node change and converts it to an outcome.
pub(super) fn print_change(ended: Changed) -> Result<Outcome> {
    Ok(match ended {
        Changed::Done(words) => {
            say!("{}", crate::output::text(&words));
            Outcome::Done
        }
        Changed::Refused(refused) => {
            errln!("quorate: {}", crate::output::text(&refused.to_string()));
            Outcome::Refused
        }
        Changed::NotAsked(why) => return Err(eyre!(why)),
        Changed::Unknown(what) => {
            errln!("quorate: unknown: {what}. Check `quorate why`");
            Outcome::Unknown
        }
    })
}

fn approve(identity: &Identity, digest: Digest, reason: &str) -> Result<Approval> {
    let expires = WallTime(os::wall().0 + GOOD_FOR_MS);
    approval_key(identity)?.approve(digest, &identity.name, reason, expires).map_err(|e| eyre!(e))
}

fn override_voters(o: &Override) -> Result<Outcome> {
    let identity = o.operator.identity()?;
    let client = || IdentityArguments::client(&identity);
    let signed = match &o.with {
        Some(path) => {
            let mut signed = Signed::<OverrideRequest>::read(path)?;
            signed.approvals.push(approve(
                &identity,
                signed.instruction.digest(),
                &signed.instruction.reason,
            )?);
            signed
        }
        None => {
            let now =
                crate::runtime()?.block_on(async { IdentityArguments::view(&client()?).await })?;
            // Without a lease holder, use the newest voter set that a reachable voter reports. Each
            // voter checks the version again.
            let reported = now
                .nodes
                .iter()
                .filter(|n| n.heartbeat_age.is_some_and(|a| a < quorate_model::Span::secs(5)));
            let best =
                reported.filter_map(|n| n.report.as_ref()).max_by_key(|r| r.vote.voters_version);
            let vote = &best.ok_or_else(|| eyre!("no agent is reachable"))?.vote;
            let find = |name: &String| {
                vote.members
                    .iter()
                    .find(|m| m.node.as_str() == name)
                    .cloned()
                    .ok_or_else(|| eyre!("{name} is not in the voter set"))
            };
            let remove = o.remove.iter().map(find).collect::<Result<Vec<_>>>()?;
            if remove.is_empty() {
                return Err(eyre!("list the powered-off nodes with --remove"));
            }
            let reason = o.attest.clone().unwrap_or_default();
            let members = vote.members.iter().filter(|m| !remove.contains(m)).cloned().collect();
            let have = VoterSet { version: vote.voters_version, members };
            let newest = now
                .nodes
                .iter()
                .filter_map(|n| n.report.as_ref())
                .map(|r| r.vote.epoch)
                .max()
                .unwrap_or(now.epoch)
                .max(now.epoch);
            let left = VoterSet { version: have.override_version(newest), ..have };
            let instruction = OverrideRequest {
                cluster: now.cluster.clone(),
                left,
                remove,
                accept_unknown_loss: o.accept_unknown_loss,
                reason,
            };
            let approvals = vec![approve(&identity, instruction.digest(), &instruction.reason)?];
            Signed { instruction, approvals }
        }
    };
    if let Some(path) = &o.sign {
        return signed.write(path, "override");
    }
    let words = signed.instruction.describe();
    let instruction =
        OperatorRequest::Override { instruction: signed.instruction, approvals: signed.approvals };
    send_signed_request(&identity, instruction, &words)
}

fn take_history(h: &History) -> Result<Outcome> {
    let identity = h.operator.identity()?;
    let mut signed = match (&h.with, &h.node) {
        (Some(path), _) => Signed::<HistoryDeclaration>::read(path)?,
        (None, Some(node)) => {
            let now = crate::runtime()?.block_on(async {
                IdentityArguments::view(&IdentityArguments::client(&identity)?).await
            })?;
            let member = member(&now, &NodeId::from(node.as_str())).map_err(|e| eyre!(e))?;
            let found = now.nodes.iter().find(|n| n.node == member.node);
            let data = found.and_then(|n| n.report.as_ref()).map(|r| &r.data);
            let line = data.and_then(|d| d.history.as_ref());
            let (Some(system), Some(line)) = (data.and_then(|d| d.system), line) else {
                return Err(eyre!("{node} has no database"));
            };
            let instruction = HistoryDeclaration {
                cluster: now.cluster.clone(),
                member,
                system,
                timeline: line.timeline,
                over: now.last_epoch(),
                reason: h.attest.clone().unwrap_or_default(),
            };
            Signed { instruction, approvals: vec![] }
        }
        (None, None) => return Err(eyre!("name the node whose data is authoritative")),
    };
    let approval = approve(&identity, signed.instruction.digest(), &signed.instruction.reason)?;
    signed.approvals.push(approval);
    if let Some(path) = &h.sign {
        return signed.write(path, "accept-data");
    }
    let words = signed.instruction.describe();
    let instruction =
        OperatorRequest::History { instruction: signed.instruction, approvals: signed.approvals };
    send_signed_request(&identity, instruction, &words)
}

fn commit_alone(asked: &CommitAlone) -> Result<Outcome> {
    let identity = asked.operator.identity()?;
    let runtime = crate::runtime()?;
    let client = runtime.block_on(async { IdentityArguments::client(&identity) })?;
    let mut signed = match &asked.with {
        Some(path) => Signed::<CommitAloneRequest>::read(path)?,
        None => {
            let now = runtime.block_on(IdentityArguments::view(&client))?;
            let stage = holder(&now).map_err(|e| eyre!(e))?.sync_stage();
            let instruction = CommitAloneRequest {
                cluster: now.cluster.clone(),
                epoch: now.epoch,
                stage: stage.map_or(0, |stage| stage.number),
                reason: asked.reason.clone().unwrap_or_default(),
            };
            Signed { instruction, approvals: vec![] }
        }
    };
    signed.approvals.push(approve(
        &identity,
        signed.instruction.digest(),
        &signed.instruction.reason,
    )?);
    match &asked.sign {
        Some(path) => signed.write(path, "commit-alone"),
        None => print_change(runtime.block_on(node_changes::commit_alone(
            &client,
            signed.instruction,
            signed.approvals,
        ))?),
    }
}

fn send_signed_request(
    identity: &Identity,
    request: OperatorRequest,
    words: &str,
) -> Result<Outcome> {
    let reply = crate::runtime()?.block_on(async {
        IdentityArguments::call(
            &IdentityArguments::client(identity)?,
            CallRequest::Operate(request),
        )
        .await
    })?;
    match reply {
        CallReply::Accepted { .. } => {
            say!("sent to every voter: {}. Check `quorate why`", crate::output::text(words));
            Ok(Outcome::Done)
        }
        CallReply::Refused(refused) => {
            errln!("quorate: {}", crate::output::text(&refused.to_string()));
            Ok(Outcome::Refused)
        }
        other => Err(eyre!("unexpected answer: {other:?}")),
    }
}
