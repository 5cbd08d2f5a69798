//! Changes to one node, requested from the command line or the console. Each sends a request, then
//! polls the cluster view until the change has taken effect.

use std::time::Duration;

use quorate_access::ApprovalKey;
use quorate_messages::{CallReply, CallRequest, reply};
use quorate_model::command::{CommitAloneRequest, VoterRequest};
use quorate_model::observation::NodeReport;
use quorate_model::plan::Approval;
use quorate_model::record::ChainedRecord;
use quorate_model::request::OperatorRequest;
use quorate_model::view::ClusterView;
use quorate_model::{Member, NodeId, NotDone, Span, WallTime, rules};
use quorate_wire::channel::{Client, Refused};

/// How long to wait for a restarted standby to stream before the outcome is unknown.
const RESTARTS_WITHIN: Duration = Duration::from_secs(120);
/// How long to wait for a voter change before the outcome is unknown.
const VOTERS_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
/// How long a signature on a change or a plan is valid, in milliseconds. A primary may checkpoint
/// for ten minutes before it is told to stop, and the agent checks the signature again then.
pub const GOOD_FOR_MS: i64 = 15 * 60_000;
/// An agent counts as reachable if its last heartbeat is more recent than this.
const REACHABLE_WITHIN: Span = Span::secs(5);

/// A change to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChange {
    /// Avoid promoting the node, because its host will be stopped.
    Drain,
    /// Return a drained node to normal service.
    Undrain,
    /// Restart a standby's server.
    Restart,
    /// Add the node to the voter set. A data node can then also acknowledge commits.
    Add,
    /// Remove the node from the voter set and the synchronous set.
    Remove,
    /// Replace the node's old incarnation in the voter set after a reinstall.
    Readmit,
}

/// The operator who signs a voter change.
#[derive(Debug)]
pub struct Signer<'a> {
    /// The operator's approval key.
    pub key: &'a ApprovalKey,
    /// The operator's identity name.
    pub name: &'a str,
    /// When the signature expires.
    pub expires: WallTime,
}

/// The result of a node change, with a message for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// The change was seen to take effect.
    Done(String),
    /// A check or an agent refused it; nothing was changed.
    Refused(NotDone),
    /// No request was sent, because the change is unnecessary or invalid.
    NotAsked(String),
    /// The request was sent, but the change was not seen to take effect.
    Unknown(String),
}

/// Requests the change and waits for its result. A voter change needs a `signer`.
///
/// # Errors
/// As [`Client::call`].
pub async fn change_node(
    client: &Client,
    change: NodeChange,
    node: &NodeId,
    reason: &str,
    signer: Option<Signer<'_>>,
) -> Result<Changed, Refused> {
    match change {
        NodeChange::Drain => drain(client, node, Some(reason)).await,
        NodeChange::Undrain => drain(client, node, None).await,
        NodeChange::Restart => restart(client, node, reason).await,
        NodeChange::Add | NodeChange::Remove | NodeChange::Readmit => {
            let Some(signer) = signer else {
                let why = "a voter change must be signed, but this identity has no approval \
                           key";
                return Ok(Changed::NotAsked(why.into()));
            };
            change_voters(client, change, node, reason, signer).await
        }
    }
}

async fn drain(client: &Client, node: &NodeId, reason: Option<&str>) -> Result<Changed, Refused> {
    let reason = reason.map(str::to_owned);
    let drains = reason.is_some();
    if let Err(ended) =
        send_request(client, OperatorRequest::Drain { node: node.clone(), reason }).await?
    {
        return Ok(ended);
    }
    if !drains {
        return Ok(Changed::Done(format!("{node} is no longer drained")));
    }
    let now = current_view(client).await?;
    let noted = now.records.iter().rev().find(|r| r.record.rule == rules::DRAINED);
    let noted = noted.map_or(String::new(), |r| format!("; {}", r.record.text));
    Ok(Changed::Done(format!(
        "{node} is drained (promoted only in a failover with no other candidate), and its \
         host can be stopped: the other nodes can form a quorum and acknowledge commits; \
         undrain it afterwards{noted}"
    )))
}

async fn restart(client: &Client, node: &NodeId, reason: &str) -> Result<Changed, Refused> {
    let found = |view: &ClusterView| -> Option<NodeReport> {
        view.nodes.iter().find(|n| n.node == *node)?.report.clone()
    };
    let before = current_view(client).await?;
    let postmaster = found(&before).and_then(|r| r.pids.postmaster);
    let request = OperatorRequest::Restart { node: node.clone(), reason: reason.to_owned() };
    if let Err(ended) = send_request(client, request).await? {
        return Ok(ended);
    }
    // A receiver also connects if it cannot write, so it has to flush WAL, unless it lacked none.
    let flushed = found(&before).map(|own| own.resource.flushed);
    let written = holder(&before).ok().map(|primary| primary.resource.flushed);
    let follows = |r: &NodeReport| {
        let another = r.pids.postmaster.is_some() && r.pids.postmaster != postmaster;
        let now = Some(r.resource.flushed);
        another && r.resource.receiving_from.is_some() && (now > flushed || now >= written)
    };
    let done = |now: &ClusterView| {
        found(now)
            .as_ref()
            .is_some_and(follows)
            .then(|| format!("the server on {node} was restarted and is streaming again"))
    };
    let unknown = format!("{node} is not streaming yet");
    await_outcome(client, (node, before.record_count), RESTARTS_WITHIN, done, unknown).await
}

async fn change_voters(
    client: &Client,
    change: NodeChange,
    node: &NodeId,
    reason: &str,
    signer: Signer<'_>,
) -> Result<Changed, Refused> {
    let before = current_view(client).await?;
    let instruction = match voter_order(&before, change, node, reason) {
        Ok(instruction) => instruction,
        Err(why) => return Ok(Changed::NotAsked(why)),
    };
    let Signer { key, name, expires } = signer;
    let approval = match key.approve(instruction.digest(), name, reason, expires) {
        Ok(approval) => approval,
        Err(why) => return Ok(Changed::NotAsked(why)),
    };
    let asked = OperatorRequest::Voters { instruction: instruction.clone(), approval };
    if let Err(ended) = send_request(client, asked).await? {
        return Ok(ended);
    }
    let words = instruction.describe();
    let done = |now: &ClusterView| {
        let report = holder(now).ok()?;
        let vote = &report.vote;
        let out = instruction.remove.as_ref().is_none_or(|m| !vote.members.contains(m));
        let inside = instruction.add.as_ref().is_none_or(|m| vote.members.contains(m));
        let newer = vote.voters_version > instruction.from_version;
        (out && inside && newer && report.activity.is_empty()).then(|| {
            let voters = vote.members.len();
            let may_fail = voters.saturating_sub(1) / 2;
            format!("done: {words}; voters: {voters}, failures tolerated: {may_fail}")
        })
    };
    let unknown = format!("{words} was requested but has not finished yet");
    let holds = match holder(&before) {
        Ok(report) => &report.member.node,
        Err(why) => return Ok(Changed::Unknown(why)),
    };
    await_outcome(client, (holds, before.record_count), VOTERS_WITHIN, done, unknown).await
}

/// Sends the request, and waits until the primary's commits need no standby.
pub async fn commit_alone(
    client: &Client,
    instruction: CommitAloneRequest,
    approvals: Vec<Approval>,
) -> Result<Changed, Refused> {
    let before = current_view(client).await?;
    if let Err(ended) =
        send_request(client, OperatorRequest::CommitAlone { instruction, approvals }).await?
    {
        return Ok(ended);
    }
    let primary = match holder(&before) {
        Ok(report) => &report.member.node,
        Err(why) => return Ok(Changed::Unknown(why)),
    };
    let done = |now: &ClusterView| {
        let is_alone = holder(now).ok()?.sync_stage()?.sets.iter().all(|set| set.k == 0);
        is_alone.then(|| format!("{primary} commits without a standby until one has caught up"))
    };
    let unknown = format!("{primary} has not confirmed that it commits alone");
    await_outcome(client, (primary, before.record_count), VOTERS_WITHIN, done, unknown).await
}

/// Polls until `done` returns a message, the agent `asked` refuses (in an audit record numbered
/// above `records`), or the time is up.
async fn await_outcome(
    client: &Client,
    (asked, records): (&NodeId, u64),
    within: Duration,
    done: impl Fn(&ClusterView) -> Option<String>,
    unknown: String,
) -> Result<Changed, Refused> {
    let until = tokio::time::Instant::now() + within;
    while tokio::time::Instant::now() < until {
        let now = current_view(client).await?;
        if let Some(words) = done(&now) {
            return Ok(Changed::Done(words));
        }
        let mut new = now.records.iter().rev().filter(|r| r.number > records);
        let its = |r: &&ChainedRecord| {
            r.record.rule == rules::REFUSED && r.record.actor == asked.as_str()
        };
        if let Some(refused) = new.find(its) {
            let why = refused.record.text.clone();
            return Ok(Changed::Refused(NotDone::new("agent", why)));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(Changed::Unknown(unknown))
}

/// Sends a request. The inner error is the final result if the plane refused it.
async fn send_request(
    client: &Client,
    request: OperatorRequest,
) -> Result<Result<(), Changed>, Refused> {
    Ok(match client.call(&CallRequest::Operate(request)).await? {
        CallReply::Accepted { .. } => Ok(()),
        CallReply::Refused(why) => Err(Changed::Refused(why)),
        _ => return Err(client.refused(&unexpected())),
    })
}

async fn current_view(client: &Client) -> Result<ClusterView, Refused> {
    client.read(reply::View).await
}

fn unexpected() -> tonic::Status {
    tonic::Status::internal("unexpected reply type")
}

/// Builds the voter change against the current voter set.
fn voter_order(
    view: &ClusterView,
    change: NodeChange,
    node: &NodeId,
    reason: &str,
) -> Result<VoterRequest, String> {
    let holder = holder(view)?;
    let voter = holder.vote.members.iter().find(|m| m.node == *node).cloned();
    let (remove, add) = if change == NodeChange::Remove {
        (Some(voter.ok_or_else(|| format!("{node} is not in the voter set"))?), None)
    } else {
        let new = member(view, node)?;
        match (change, voter) {
            (NodeChange::Add, Some(old)) if old == new => {
                return Err(format!("{node} is already a voter: nothing to add"));
            }
            (NodeChange::Add, Some(_)) => {
                return Err(format!(
                    "{node} was a voter before it was reinstalled: readmit it \
                                    instead"
                ));
            }
            (_, Some(old)) if old == new => {
                return Err(format!(
                    "{node} is already a voter and was not reinstalled: nothing to \
                                    readmit"
                ));
            }
            // For a readmission, an override may already have removed the old incarnation.
            (_, voter) => (voter, Some(new)),
        }
    };
    Ok(VoterRequest {
        cluster: view.cluster.clone(),
        from_version: holder.vote.voters_version,
        remove,
        add,
        reason: reason.to_owned(),
    })
}

/// The node's identity, as its agent currently reports it.
///
/// # Errors
/// If the node is not in `cluster.yaml` or its agent is unreachable.
pub fn member(view: &ClusterView, node: &NodeId) -> Result<Member, String> {
    let found = view.nodes.iter().find(|n| n.node == *node);
    let found = found.ok_or_else(|| {
        format!("{node} is not in cluster.yaml: add it there first, and start its agent")
    })?;
    let reported = found.heartbeat_age.is_some_and(|age| age < REACHABLE_WITHIN);
    let report = found.report.as_ref().filter(|_| reported);
    Ok(report
        .ok_or_else(|| format!("the agent of {node} is unreachable: start it first"))?
        .member
        .clone())
}

/// The report of the current primary, if it holds the lease. A failed primary's last report does
/// not count.
///
/// # Errors
/// If there is no such primary.
pub fn holder(view: &ClusterView) -> Result<&NodeReport, String> {
    let node = view.nodes.iter().find(|n| Some(&n.node) == view.primary.as_ref());
    let report = node.and_then(|n| n.report.as_ref()).filter(|r| r.holding.is_some());
    report.ok_or_else(|| "no reachable node is the primary".into())
}
