//! Counts the voters that grant the primary's lease, have voted in the next epoch, or are
//! reachable.

use quorate_model::state::Verdict;
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::{Epoch, Span};

/// A report older than this no longer counts as current.
pub const SEEN_WITHIN: Span = quorate_model::freshness::DECISION;

/// Whether the node has reported recently. `since` is the age of the view.
pub fn is_fresh(node: &NodeView, since: Span) -> bool {
    node.heartbeat_age.is_some_and(|a| a + since < SEEN_WITHIN)
}

/// The number of voters to display, and a word for what was counted.
pub fn votes(view: &ClusterView, since: Span) -> (usize, &'static str) {
    if let Some(by) = &view.supervisor {
        return (view.votes, by.tool.voters());
    }
    // Shares need a majority of agents, and no votes.
    if view.nodes.iter().any(|node| node.share.is_some()) {
        return (view.nodes.iter().filter(|node| is_fresh(node, since)).count(), "reachable");
    }
    let granted: usize = match view.run.as_ref().filter(|r| r.outcome.is_none()) {
        Some(run) => {
            let next = run.body.epoch.next();
            view.nodes
                .iter()
                .filter_map(|n| n.report.as_ref())
                .filter(|r| r.vote.epoch >= next && r.vote.holder.as_ref() == Some(&run.body.to))
                .count()
        }
        None => 0,
    };
    // Without any lease grants, count the voters that could vote.
    let could =
        |n: &&NodeView| is_fresh(n, since) && n.report.as_ref().is_some_and(|r| r.vote.votes);
    let holder = view.nodes.iter().find(|n| Some(&n.node) == view.primary.as_ref());
    let holder_failed = holder.is_some_and(|n| n.verdict == Verdict::Failed);
    match view.votes {
        _ if granted > view.votes => (granted, "voted"),
        // Grants to a failed primary are only waiting to expire.
        grants if grants == 0 && view.primary.is_none() || holder_failed => {
            (view.nodes.iter().filter(could).count(), "reachable")
        }
        grants => (grants, "voters"),
    }
}

/// How long the lease grants of `epoch` still bind the reachable voters; `None` if all have
/// expired.
pub(super) fn bound_for(view: &ClusterView, epoch: Epoch, since: Span) -> Option<Span> {
    let left = |node: &NodeView| {
        let vote = Some(&node.report.as_ref()?.vote).filter(|v| v.epoch == epoch && !v.released)?;
        vote.lease_left.0.checked_sub((node.heartbeat_age? + since).0).map(Span)
    };
    view.nodes.iter().filter(|n| is_fresh(n, since)).filter_map(left).max()
}

/// Whether the plane reaches too few voters for any node to be primary.
pub(crate) fn lacks_quorum(view: &ClusterView) -> bool {
    view.source == quorate_model::state::Maker::Plane
        && view.supervisor.is_none()
        && view.last_primary.is_some()
        && view.engine_state() != quorate_model::state::ClusterState::Healthy
        // During a claim, the votes are still arriving.
&& matches!(votes(view, Span::ZERO), (count, word) if count < view.quorum && word != "voted")
}
