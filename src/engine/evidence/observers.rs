//! Who can see a node: the plane by its heartbeats, other agents by their probes, and standbys by
//! the WAL that they receive. A streaming standby shows that its primary is alive, even if
//! everything else is silent.

use std::collections::BTreeMap;

use quorate_model::observation::NodeReport;
use quorate_model::reason::NodeReason;
use quorate_model::state::Verdict;
use quorate_model::topology::{Cluster, Detection};
use quorate_model::{NodeId, Span, Timestamp};

use super::detector::Silence;
use super::node::NodeEvidence;

/// A probe result is stale after this, or after 2.5 of the observer's heartbeat intervals if that
/// is longer. One probe is sent per heartbeat.
const PROBE_STALE: Span = Span::millis(700);
/// WAL received longer ago than this does not show that the upstream is alive.
const WAL_STALE: Span = Span::millis(1_500);
/// An observer whose own report is older than this has no vote.
const OBSERVER_STALE: Span = Span::millis(1_500);

impl crate::handlers::Evidence<'_> {
    /// Why a node has failed although this plane has not waited long enough for its heartbeats; `None` if that is
    /// not known. An owner's own detection settings are not cut short.
    pub(crate) fn lost_host(&self, node: &NodeId) -> Option<NodeReason> {
        let own = &self.nodes[node];
        let age = own.age(self.now);
        if age.is_some_and(|age| age <= PROBE_STALE)
            || self.policy.detection != Detection::default()
        {
            return None;
        }
        let votes = votes(self.cluster, self.nodes, node, self.now);
        let seeing = votes.iter().filter(|(_, sees)| *sees).count();
        let is_quorum = |holds: &dyn Fn(&NodeReport) -> bool| {
            let voters = self.fresh_reports().filter(|report| report.vote.votes);
            voters.filter(|report| holds(report)).count() >= self.quorum()
        };
        let has_lost_it = |report: &NodeReport| {
            votes.iter().any(|(observer, _)| *observer == report.member.node)
                && report.peers.iter().any(|probe| probe.node == *node && probe.answered.is_some())
        };
        let is_lost = match own.report {
            _ if is_quorum(&|report| finds_silent(report, node)) => true,
            _ if seeing > 0 => false,
            // This plane has just taken over, perhaps from one on that host.
            None => self.primary().as_ref() == Some(node) && is_quorum(&has_lost_it),
            // The voters stop probing once they have voted for a successor.
            Some(_) => {
                self.cluster.shortens_lease
                    && matches!(
                        (own.verdict, &own.why),
                        (Verdict::Failed, NodeReason::Silent { .. })
                    )
                    && own.detector.silence(self.now) != Silence::Failed
            }
        };
        is_lost.then_some(NodeReason::Silent { age, seeing, observers: votes.len() })
    }

    /// The nodes that currently report that `node`'s host answers but no agent listens there.
    pub(crate) fn peers_finding_port_closed(&self, node: &NodeId) -> Vec<NodeId> {
        let reports = |evidence: &NodeEvidence| {
            let fresh = evidence.age(self.now).is_some_and(|age| age <= OBSERVER_STALE);
            fresh
                && evidence
                    .report
                    .as_ref()
                    .is_some_and(|r| r.peers.iter().any(|p| p.node == *node && p.closed))
        };
        self.nodes
            .iter()
            .filter(|(_, evidence)| reports(evidence))
            .map(|(n, _)| n.clone())
            .collect()
    }
}

/// Whether the reporting voter gets neither an answer nor WAL from the host of `node`, which holds its lease.
fn finds_silent(report: &NodeReport, node: &NodeId) -> bool {
    report.vote.is_holder_silent
        && report.vote.holder.as_ref().is_some_and(|holder| holder.node == *node)
        && report.resource.upstream_age.is_none_or(|age| age >= PROBE_STALE)
}

/// Whether each observer sees `node`. Observers without a fresh report or a first result are left out,
/// and so are those that saw it in their last report and are late with the next.
pub(crate) fn votes(
    cluster: &Cluster,
    nodes: &BTreeMap<NodeId, NodeEvidence>,
    node: &NodeId,
    now: Timestamp,
) -> Vec<(NodeId, bool)> {
    let own = &nodes[node];
    let plane_sees = match own.detector.silence(now) {
        Silence::None => true,
        Silence::Unknown => own.age(now).is_some_and(|age| age < OBSERVER_STALE),
        Silence::Suspect | Silence::Failed => false,
    };
    let mut votes = vec![(NodeId::new("plane"), plane_sees)];
    for observer in cluster.voters().filter(|n| n.node_id != *node) {
        let evidence = &nodes[&observer.node_id];
        let Some((report, age)) = evidence.report.as_ref().zip(evidence.age(now)) else { continue };
        if age > OBSERVER_STALE.max(Span(evidence.detector.interval().unwrap_or_default().0 * 3)) {
            continue;
        }
        if finds_silent(report, node) {
            votes.push((observer.node_id.clone(), false));
            continue;
        }
        let probe = report.peers.iter().find(|p| p.node == *node);
        let pace = evidence.detector.interval().unwrap_or_default();
        let stale = PROBE_STALE.max(Span(pace.0 * 5 / 2));
        // Whether the probe and the WAL still show the node, this long after the report.
        let signs_after = |elapsed: Span| {
            let fresh = |then: Option<Span>, limit: Span| then.is_some_and(|t| t + elapsed < limit);
            let answers = probe.is_some_and(|p| fresh(p.silence(), stale));
            let receives = report.resource.receiving_from.as_ref() == Some(node)
                && fresh(report.resource.upstream_age, WAL_STALE);
            (answers, receives)
        };
        let (answers, receives) = signs_after(age);
        let sees = answers || receives;
        // Once its next report is due, the observer's silence says nothing about the node.
        if !sees && signs_after(age.min(pace)) != (false, false) {
            continue;
        }
        if receives || !probe.is_some_and(|p| p.is_pending && !p.closed) {
            votes.push((observer.node_id.clone(), sees));
        }
    }
    votes
}

/// Leaves out the plane's vote if it only repeats that of the node on its host, against one that sees the subject.
/// Otherwise one broken link between two hosts would be a majority of three observers.
pub(crate) fn one_a_host(
    mut votes: Vec<(NodeId, bool)>,
    cluster: &Cluster,
    plane_host: Option<&String>,
) -> Vec<(NodeId, bool)> {
    let is_beside =
        |node| cluster.node(node).is_some_and(|node| Some(&node.hostname) == plane_host);
    if let [(_, false), nodes @ ..] = &votes[..]
        && nodes.iter().any(|(_, sees)| *sees)
        && nodes.iter().any(|(node, sees)| !sees && is_beside(node))
    {
        votes.remove(0);
    }
    votes
}
