//! Clusters in which several nodes accept writes (active-active, hybrid).
//!
//! Each node carries a share of the traffic, and the agents store the current `Shares`. This module
//! reads them from the reports and derives the cluster's state. When a node cannot carry its share,
//! `targets` and `distribute` compute a new `Distribution`, which a traffic shift brings into force.
//!
//! `service` adapts all this to servers behind HAProxy, the only such cluster that agents run. A `rollout`
//! or a drain changes the shares that nodes should have, and `directed` makes the plans for that.
//!
//! There is no lease and no fencing here. Conflicting writes are resolved by the conflict policy.

mod directed;
pub(super) mod distribute;
mod rollout;
mod service;
mod targets;
mod verification;

pub(crate) use directed::Traffic;

use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::outlook::{Gain, Then};
use quorate_model::reason::{Problem, StateReason};
use quorate_model::share::{Pattern, Shares};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::topology::Node;
use quorate_model::{NodeId, Span};

use crate::evidence::detector::Silence;
use crate::evidence::health;
use crate::evidence::node::NodeEvidence;
use crate::handlers::{Assessor, Evidence, Health, Planner, Sharing};

/// The longest that a plan for a failed node waits for the verdicts of nodes that went silent with
/// it.
pub(super) const GATHER_MAX: Span = Span::millis(800);
/// A returning agent gets the current shares from its peers within this. If agents disagree for
/// longer, no shares may have a majority.
pub(super) const DISAGREEMENT_MAX: Span = Span::secs(3);
/// An agent that reports, but has not applied new shares this long after the first command, is
/// considered unable to receive them.
pub(super) const UNRESPONSIVE_AFTER: Span = Span::secs(5);
/// The interval at which the command is sent to such an agent again.
pub(super) const UNRESPONSIVE_RETRY: Span = Span::secs(60);

/// What a node can carry, in whole units.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the configuration bounds it to 0 to 1e9"
)]
pub(super) fn units_of(node: &Node) -> u64 {
    node.capacity as u64
}

impl Evidence<'_> {
    /// Whether several nodes accept writes.
    pub(super) fn shares_traffic(&self) -> bool {
        self.cluster.pattern.has_several_writers()
    }

    /// Whether the node's agent reports as usual, whatever its server does, so that a command
    /// should reach it.
    pub(super) fn is_reachable(&self, node: &NodeId) -> bool {
        let reported = |m: &NodeEvidence| {
            m.age(self.now).is_some_and(|a| a < Span::secs(2))
                && m.detector.silence(self.now) <= Silence::None
        };
        self.nodes.get(node).is_some_and(reported)
    }
}

impl<'a> Sharing<'a> {
    /// The current shares, as far as this plane knows.
    pub(super) fn shares(&self) -> Shares {
        let none = || Shares {
            epoch: self.durable.epoch,
            plan: None,
            of: std::collections::BTreeMap::new(),
        };
        self.durable.shares.clone().or_else(|| self.cluster.declared_shares()).unwrap_or_else(none)
    }

    /// One node's current share, in units.
    pub(super) fn units(&self, node: &NodeId) -> u64 {
        match &self.durable.shares {
            Some(shares) => shares.of.get(node).copied().unwrap_or(0),
            None => self.cluster.node(node).map_or(0, |n| n.share),
        }
    }

    /// The total load: the sum of the declared shares.
    pub(super) fn demand(&self) -> u64 {
        self.cluster.data_nodes().map(|n| n.share).sum()
    }

    /// How long the node has not applied the shares it was sent, once that exceeds `UNRESPONSIVE_AFTER`,
    /// and whether a retry is due. Retries happen once a minute: its link may be back, with no peer
    /// left to tell it.
    pub(super) fn unresponsive_for(&self, node: &NodeId) -> Option<(Span, bool)> {
        let since = self.nodes.get(node)?.ordered_since?;
        let receives_no_wal =
            Some(self.now.since(since)).filter(|behind| *behind >= UNRESPONSIVE_AFTER)?;
        Some((
            receives_no_wal,
            receives_no_wal.0 % UNRESPONSIVE_RETRY.0 >= UNRESPONSIVE_RETRY.0 - UNRESPONSIVE_AFTER.0,
        ))
    }

    /// The node's report, if it is fresh and shows that the node accepts writes.
    pub(super) fn accepts(&self, node: &NodeId) -> Option<&'a NodeReport> {
        let evidence = self.nodes.get(node)?;
        let fresh = !evidence.verdict.is_suspect_or_failed()
            && evidence.age(self.now).is_some_and(|age| age < Span::secs(2));
        evidence.report.as_ref().filter(|r| fresh && r.resource.state == ResourceState::Primary)
    }

    /// The least healthy node with a share: failed first, then suspect, then the lowest score.
    pub(super) fn least_healthy(&self) -> Option<NodeId> {
        let shares = self.shares();
        let worry = |node: &NodeId| {
            let evidence = &self.nodes[node];
            let rank = match evidence.verdict {
                Verdict::Failed => 0,
                Verdict::Suspect => 1,
                Verdict::Degraded | Verdict::Healthy => 2,
                Verdict::Unknown => 3,
            };
            (rank, health::score(evidence, self.policy, self.now), u64::MAX - self.units(node))
        };
        let serving =
            shares.of.iter().filter(|(node, units)| **units > 0 && self.nodes.contains_key(*node));
        serving.map(|(node, _)| node).min_by_key(|node| worry(node)).cloned()
    }

    /// Whether every node has its declared share.
    pub(super) fn is_as_declared(&self) -> bool {
        self.cluster.data_nodes().all(|n| self.units(&n.node_id) == self.declared(n))
    }
}

impl Assessor<'_> {
    /// Adopts the newest shares that any agent has. Among those of the same epoch, the most common
    /// win.
    pub(super) fn update_shares(&mut self) {
        let all = || {
            self.nodes.values().filter_map(|m| m.report.as_ref()).filter_map(|r| r.shares.as_ref())
        };
        let count = |shares: &Shares| all().filter(|s| *s == shares).count();
        let newest = all()
            .max_by_key(|s| (s.epoch, count(s), s.plan.as_ref().map(|d| d.as_str().to_owned())))
            .cloned();
        let Some(newest) = newest.filter(|s| s.epoch >= self.durable.epoch) else { return };
        if newest.epoch > self.durable.epoch {
            self.last_primary.low_since = None;
            self.triggers.refusal.clear();
            self.attempts.given_up.clear();
        }
        self.durable.epoch = newest.epoch;
        self.last_primary.seen_healthy |= newest
            .of
            .iter()
            .filter(|(_, units)| **units > 0)
            .all(|(node, _)| self.sharing().accepts(node).is_some());
        let same = |m: &NodeEvidence| {
            m.report.as_ref().is_some_and(|r| r.shares.as_ref() == Some(&newest))
        };
        let reported: Vec<NodeId> =
            self.nodes.keys().filter(|n| self.evidence().is_reachable(n)).cloned().collect();
        for (node, evidence) in self.nodes.iter_mut() {
            if same(evidence) || !reported.contains(node) {
                evidence.ordered_since = None;
            }
        }
        // Peers pass on shares that a majority has. Others spread only by command, so then even an
        // unresponsive node is tried.
        let passed_on =
            reported.iter().filter(|n| same(&self.nodes[*n])).count() >= self.evidence().quorum();
        let given_up = |n: &NodeId| {
            passed_on && self.sharing().unresponsive_for(n).is_some_and(|(_, again)| !again)
        };
        let apart = reported.iter().any(|n| !same(&self.nodes[n]) && !given_up(n));
        self.triggers.apart_since =
            if apart { self.triggers.apart_since.or(Some(self.now)) } else { None };
        self.durable.shares = Some(newest);
    }
}

impl Health<'_> {
    /// Whether agents still disagree on the shares after they have had time to converge.
    pub(super) fn shares_disagree(&self) -> bool {
        self.triggers.apart_since.is_some_and(|since| self.now.since(since) >= DISAGREEMENT_MAX)
    }

    /// `None` if no node with a share serves.
    pub(super) fn sharing_problems(&self) -> Option<Vec<Problem>> {
        let shares = self.sharing().shares();
        let carried: u64 = shares
            .of
            .iter()
            .filter(|(node, _)| self.sharing().accepts(node).is_some())
            .map(|(_, units)| units)
            .sum();
        let demand = self.sharing().demand();
        if carried == 0 {
            return None;
        }
        let mut list: Vec<Problem> = vec![];
        // A node that is given its first share reports that it serves only after its next check.
        let is_starting = self.durable.run.as_ref().is_some_and(|run| run.plan.directed);
        if carried < demand && !is_starting {
            list.push(Problem::Load { carried, wanted: demand });
        }
        let reported = self
            .nodes
            .values()
            .filter(|m| m.age(self.now).is_some_and(|a| a < Span::secs(2)))
            .count();
        if reported < self.evidence().quorum() {
            list.push(Problem::FewSeen { last_seen: reported, agents: self.nodes.len() });
        }
        list.extend(self.unhealthy_nodes());
        if self.shares_disagree() {
            list.push(Problem::SharesApart);
        }
        let is_shifting = is_starting
            || self.durable.traffic.due.is_some()
                && self.triggers.refusal.is_empty()
                && self.durable.pending.is_none();
        if list.is_empty() && !self.sharing().is_as_declared() && !is_shifting {
            list.push(Problem::NotAsDeclared { epoch: shares.epoch });
        }
        Some(list)
    }

    pub(super) fn conclude_sharing(&self) -> (ClusterState, StateReason) {
        let Some(list) = self.sharing_problems() else {
            return (ClusterState::Critical, StateReason::NobodyCarries);
        };
        if let Some(failed) = self.sharing().failed_routes() {
            let all = std::iter::once(failed.into()).chain(list.iter().map(Problem::message));
            (ClusterState::Degraded, StateReason::Text(all.collect()))
        } else if list.is_empty() {
            (ClusterState::Healthy, StateReason::WellShared { load: self.sharing().demand() })
        } else {
            (ClusterState::Degraded, StateReason::Unwell { list })
        }
    }
}

impl Planner<'_> {
    /// Whether load is refused although other nodes could carry it, and every node with a share is
    /// healthy or degraded.
    pub(super) fn sheds_needlessly(&self) -> bool {
        if !self.evidence().shares_traffic() || self.durable.shares.is_none() {
            return false;
        }
        let shares = self.sharing().shares();
        let carried: u64 = shares.of.values().sum();
        let settled = |n: &NodeId| {
            self.nodes
                .get(n)
                .is_some_and(|m| matches!(m.verdict, Verdict::Healthy | Verdict::Degraded))
        };
        carried < self.sharing().demand()
            && shares.of.iter().filter(|(_, units)| **units > 0).all(|(n, _)| settled(n))
            && self.sharing().demand() - carried > self.without(&[]).shed
    }

    /// How the load would be redistributed without this node.
    pub(super) fn shared_without(&self, node: &NodeId) -> Then {
        let distribution = self.without(std::slice::from_ref(node));
        let before = self.sharing().shares();
        let gain = |(other, after): (&NodeId, &u64)| {
            let had = before.of.get(other).copied().unwrap_or(0);
            let promoted = had == 0 && self.cluster.pattern == Pattern::Hybrid;
            let gain = Gain { node: other.clone(), before: had, after: *after, promoted };
            (*after > had).then_some(gain)
        };
        Then::Shared {
            gains: distribution.of.iter().filter_map(gain).collect(),
            shed: distribution.shed,
        }
    }
}
