//! A user's side of an evacuation, for the command line and the console: hands it to the plane,
//! approves its plans, or stops it.

use quorate_access::{ApprovalKey, Verdict};
use quorate_engine::evacuation::{self, FleetPlan};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::evacuation::{EvacuationPart, EvacuationRequest, Standing};
use quorate_model::plan::Plan;
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Digest, NotDone, WallTime};
use quorate_wire::{Client, Refused};

use crate::node_changes::GOOD_FOR_MS;

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The plane refused it for this cluster.
    #[error("{0}: {1}")]
    Refused(ClusterId, NotDone),
    /// The call failed.
    #[error(transparent)]
    Call(#[from] Refused),
}

/// A plan of an evacuation that lacks approvals.
#[derive(Clone, Debug, PartialEq)]
pub struct Unapproved {
    /// Its cluster.
    pub(crate) cluster: ClusterId,
    /// The plan.
    pub(crate) plan: Plan,
    /// When its request expires.
    pub(crate) deadline: WallTime,
}

impl Unapproved {
    /// The plans of a region's evacuation that `who` may approve.
    pub fn in_views(views: &[&ClusterView], region: &str, who: &str) -> Vec<Self> {
        let find = |part: &&EvacuationPart| {
            let view = views.iter().find(|view| view.cluster == part.change.cluster)?;
            let request =
                view.approvals.request.as_ref().filter(|request| request.plan == part.plan)?;
            let is_wanted = request.missing_for(&part.requested_by) > 0
                && request.eligible.iter().any(|name| name == who);
            let plan = view.plan.clone().filter(|_| is_wanted)?;
            Some(Self { cluster: view.cluster.clone(), plan, deadline: request.expires })
        };
        evacuation::newest(views.iter().copied(), region).iter().filter_map(find).collect()
    }
}

impl std::fmt::Display for Unapproved {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (plan, digest) = (&self.plan, self.plan.digest());
        let (kind, nodes, loss) = (plan.kind.word(), plan.nodes("→"), plan.loss.short());
        write!(f, "{}: plan {}, {kind} {nodes}, data loss: {loss}", self.cluster, digest.short())
    }
}

fn refused(cluster: &ClusterId, why: impl Into<String>) -> Failure {
    Failure::Refused(cluster.clone(), NotDone::new("evacuation", why.into()))
}

async fn ask(
    client: &Client,
    cluster: &ClusterId,
    request: CallRequest,
) -> Result<CallReply, Failure> {
    match client.clone().about(Some(cluster)).call(&request).await? {
        CallReply::Refused(refusal) => Err(Failure::Refused(cluster.clone(), refusal)),
        reply => Ok(reply),
    }
}

async fn view_of(client: &Client, cluster: &ClusterId) -> Result<ClusterView, Failure> {
    match ask(client, cluster, CallRequest::View).await? {
        CallReply::View(view) => Ok(*view),
        _ => Err(refused(cluster, "unexpected reply")),
    }
}

/// Checks that the user may evacuate every cluster of the plan.
///
/// # Errors
/// The first refusal.
pub async fn check(client: &Client, plan: &FleetPlan) -> Result<(), Failure> {
    for change in plan.moves() {
        ask(client, &change.cluster, CallRequest::Evacuation(EvacuationRequest::Check)).await?;
    }
    Ok(())
}

/// Makes each cluster's plan, signs it if it is the role change that was shown, and stores it in
/// the plane. The first wave goes last, so that nothing begins before the plane has all of it.
///
/// # Errors
/// The first failed call. Starting again replaces the parts that were stored.
pub async fn start(client: &Client, plan: &FleetPlan, key: &ApprovalKey) -> Result<(), Failure> {
    for mut part in plan.parts().into_iter().rev() {
        let cluster = part.change.cluster.clone();
        let signature = match plan_part(client, &part).await {
            Ok((digest, deadline)) => {
                part.plan = digest.clone();
                let expires = WallTime(deadline.0 + GOOD_FOR_MS);
                let signed = key.approve(digest, &part.requested_by, &part.reason, expires);
                Some(signed.map_err(|why| refused(&cluster, why))?)
            }
            Err(Failure::Refused(_, refusal)) => {
                part.standing = Standing::Failed { why: refusal.to_string() };
                None
            }
            Err(failure) => return Err(failure),
        };
        let join = EvacuationRequest::Join { part: Box::new(part), signature };
        ask(client, &cluster, CallRequest::Evacuation(join)).await?;
    }
    Ok(())
}

/// The digest of the cluster's plan, and when it expires. A plan of an interrupted evacuation is
/// kept, with its approvals.
async fn plan_part(client: &Client, part: &EvacuationPart) -> Result<(Digest, WallTime), Failure> {
    let (change, cluster) = (&part.change, &part.change.cluster);
    let view = view_of(client, cluster).await?;
    let is_kept = |plan: &Plan| {
        view.evacuation.as_ref().is_some_and(|earlier| earlier.plan == plan.digest())
            && evacuation::still_fits(change, plan).is_ok()
    };
    let plan = match view.plan.clone().filter(is_kept) {
        Some(plan) => plan,
        None => {
            match ask(client, cluster, CallRequest::Operate(change.request(&part.reason))).await? {
                CallReply::Plan { plan, .. } => *plan,
                _ => return Err(refused(cluster, "unexpected reply")),
            }
        }
    };
    evacuation::still_fits(change, &plan).map_err(|why| refused(cluster, why))?;
    let request = view_of(client, cluster).await?.approvals.request;
    Ok((plan.digest(), request.map_or(plan.made, |request| request.expires)))
}

/// Signs an approval of each plan.
///
/// # Errors
/// The first refusal; the earlier approvals stay.
pub async fn approve(
    client: &Client,
    plans: &[Unapproved],
    (key, who): (&ApprovalKey, &str),
    reason: &str,
) -> Result<(), Failure> {
    for Unapproved { cluster, plan, deadline } in plans {
        let signed = key.decide(Verdict::Approve, plan.digest(), who, reason, *deadline);
        ask(client, cluster, CallRequest::Approval(signed.map_err(|why| refused(cluster, why))?))
            .await?;
    }
    Ok(())
}

/// Cancels the parts that have not begun, the latest first, so that none begins because an
/// earlier one has ended. Running role changes continue.
///
/// # Errors
/// The first failure.
pub async fn stop(client: &Client, parts: &[EvacuationPart], reason: &str) -> Result<(), Failure> {
    for part in parts.iter().rev().filter(|part| part.standing == Standing::Waiting) {
        let stop = EvacuationRequest::Stop { id: part.id.clone(), reason: reason.to_owned() };
        ask(client, &part.change.cluster, CallRequest::Evacuation(stop)).await?;
    }
    Ok(())
}
