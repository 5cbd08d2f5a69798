//! Forecasts the loss of each node, site and region from the current evidence, with the checks and the
//! data-loss assessment of a real failover.

use std::collections::BTreeMap;

use quorate_lease::Terms;
use quorate_model::ability::Aftermath;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::PlanKind;
use quorate_model::protection::Domain;
use quorate_model::resilience::{DomainLoss, Hint, Lost, Places, Returns};
use quorate_model::topology::Strategy;
use quorate_model::wording::CheckName;
use quorate_model::{NodeId, Span};

use crate::Engine;
use crate::handlers::Status;
use crate::planning::footprint::Footprint;

/// The time allowed for a promotion, or for a change of the synchronous set.
const CHANGE_TAKES: Span = Span::millis(500);

impl Engine {
    /// One row for each node, site and region. Empty without a primary, during a plan, and for clusters
    /// that agents do not fail over by lease.
    pub fn domain_losses(&self, places: &Places) -> Vec<DomainLoss> {
        let is_assessed = self.supervisor().is_none()
            && !self.evidence().shares_traffic()
            && self.durable.run.is_none();
        let is_primary = |report: &&NodeReport| {
            report.holding.is_some() && Some(&report.member) == self.durable.holder.as_ref()
        };
        let Some(primary) =
            self.evidence().fresh_reports().find(is_primary).filter(|_| is_assessed)
        else {
            return vec![];
        };
        let mut domains: BTreeMap<(Domain, String), Vec<NodeId>> = BTreeMap::new();
        for node in &self.cluster.nodes {
            let site = (!node.site.is_empty()).then_some(Domain::Site);
            for kind in [Domain::Node, Domain::Region].into_iter().chain(site) {
                domains.entry((kind, kind.of(node))).or_default().push(node.node_id.clone());
            }
        }
        let row = |((kind, name), nodes)| {
            let mut row = DomainLoss::harmless(kind, name, nodes);
            self.status().judge_loss(primary, &mut row);
            row.place(&self.cluster, places);
            row
        };
        domains.into_iter().map(row).collect()
    }
}

impl Status<'_> {
    fn judge_loss(&self, primary: &NodeReport, row: &mut DomainLoss) {
        let lost = row.nodes.clone();
        let is_left = |node: &NodeId| !lost.contains(node) && self.evidence().is_reachable(node);
        let left = || self.evidence().fresh_reports().filter(|report| is_left(&report.member.node));
        let has_copy = |report: &NodeReport| {
            matches!(report.resource.state, ResourceState::Standby | ResourceState::Primary)
                && report.data_fault.is_none()
        };
        row.fails_over = lost.contains(&primary.member.node);
        // A standby that the plane cannot reach may still stream.
        let mut receivers =
            primary.resource.standbys.iter().filter(|s| self.nodes.contains_key(&s.node));
        if !left().any(has_copy) && !receivers.any(|s| s.streams() && !lost.contains(&s.node)) {
            if let Some(after) = self.planner().diverts_without(&lost) {
                (row.loss, row.hint) = (Lost::Unknown, Some(Hint::Diverted));
                return row.takes(after);
            }
            row.loss = Lost::All;
            return row.needs(Returns::Never, Hint::NoCopy);
        }
        let voters = &primary.vote.members;
        // Keeping a lease takes a majority, whatever the plane's quorum for a role change is.
        let needed = if row.fails_over { self.evidence().quorum() } else { voters.len() / 2 + 1 };
        // A primary that stays needs voters that it reaches, which the plane's own links do not show.
        let granting = primary
            .holding
            .as_ref()
            .map(|holding| &holding.promised_by)
            .filter(|_| !row.fails_over);
        let counts = |report: &&NodeReport| {
            report.vote.votes && granting.is_none_or(|nodes| nodes.contains(&report.member.node))
        };
        if left().filter(counts).count() < needed {
            let outside = voters.iter().filter(|voter| !lost.contains(&voter.node)).count();
            // An override cannot know what the removed voters acknowledged.
            row.loss = Lost::Unknown;
            let hint = if outside < needed { Hint::NoQuorum } else { Hint::VotersDown };
            return row.needs(Returns::Operator, hint);
        }
        let writer = if row.fails_over {
            let Some(successor) = self.judge_failover(primary, row) else { return };
            successor
        } else {
            primary.member.node.clone()
        };
        let is_reached =
            |node: &NodeId| self.evidence().report(&writer).is_some_and(|r| !r.cannot_reach(node));
        if left().filter(counts).filter(|r| is_reached(&r.member.node)).count() <= voters.len() / 2
        {
            row.loss = Lost::Unknown;
            return row.needs(Returns::Operator, Hint::VotersDown);
        }
        if row.fails_over {
            let nodes = self.nodes.keys().filter(|node| !is_left(node) || !is_reached(node));
            let absent = Vec::from_iter(nodes.cloned());
            if self.planner().aftermath(&Footprint::of_failover(&writer), &absent)
                != Aftermath::Works
            {
                row.needs(Returns::Operator, Hint::CommitsWait);
            }
            return;
        }
        if self.planner().aftermath(&Footprint::none(), &lost).warning().is_some() {
            return row.needs(Returns::Operator, Hint::CommitsWait);
        }
        let streams = |node: &&NodeId| {
            primary
                .resource
                .standbys
                .iter()
                .any(|standby| standby.node == **node && standby.streams())
        };
        // A node with `voting: false` acknowledges no commit, even before it has left the voter set.
        let standbys = voters.iter().map(|voter| &voter.node).filter(streams);
        let standbys = standbys.filter(|node| !self.cluster.is_non_voting(node));
        let standbys: Vec<&NodeId> =
            standbys.filter(|node| is_left(node) && is_reached(node) && **node != writer).collect();
        let Some(set) = primary.holding.as_ref().map(|holding| &holding.sync) else { return };
        let acknowledges =
            |node: &&&NodeId| set.members.iter().any(|member| member.node == ***node);
        if standbys.iter().filter(acknowledges).count() >= set.k {
            return;
        }
        match self.cluster.protection.allows_fallback_to(standbys.len()) {
            true => {
                row.takes(quorate_model::protection::stall_limit(self.cluster.lease) + CHANGE_TAKES)
            }
            false => row.needs(Returns::Operator, Hint::CommitsWait),
        }
    }

    /// Returns the node that would be promoted.
    fn judge_failover(&self, primary: &NodeReport, row: &mut DomainLoss) -> Option<NodeId> {
        let from = &primary.member;
        let cluster = self.cluster;
        let table = self.ranking().targets_without(&from.node, &row.nodes, |_| false);
        let found = table.into_iter().find(|c| c.eligible && !row.nodes.contains(&c.node));
        let Some(to) = found.and_then(|found| Some(&self.evidence().report(&found.node)?.member))
        else {
            row.loss = Lost::Unknown;
            row.needs(Returns::Operator, Hint::NoCandidate);
            return None;
        };
        row.takes(Terms::for_duration(cluster.lease).promise() + CHANGE_TAKES);
        let loss = self.ranking().loss_without_nodes(&row.nodes, to);
        let has_redis = cluster.engine.has_redis();
        if !loss.within(0) || has_redis {
            row.loss = Lost::Unknown;
        }
        if self.evidence().database().durable_writes
            && !loss.within(self.policy.max_loss_bytes)
            && !self.evidence().policy_accepts(&loss)
        {
            let hint = match cluster.synchronous_standbys {
                0 if self.evidence().lag_limits().is_some() => Hint::Estimate,
                0 if cluster.accept_estimated_loss.is_some() => Hint::Manual,
                0 => Hint::Asynchronous,
                _ if self.health().lost_protection(primary).is_some() => Hint::InFallback,
                _ if cluster.protection.across < row.kind && row.nodes.len() > 1 => {
                    Hint::SynchronousAcross
                }
                _ => Hint::Unproved,
            };
            row.needs(Returns::Operator, hint);
        }
        if self.policy.strategy == Strategy::Manual {
            row.needs(Returns::Operator, Hint::Manual);
        }
        if has_redis && !self.policy.redis.accept_unknown_loss {
            row.needs(Returns::Operator, Hint::Redis);
        }
        let healthy = cluster
            .voters()
            .map(|node| &node.node_id)
            .filter(|node| !row.nodes.contains(node) && self.evidence().is_reachable(node));
        let mut checks = self.limits().constraints(from, PlanKind::Failover, true).into_iter();
        if healthy.count() < self.policy.min_healthy_nodes.min(cluster.voters().count() - 1)
            || checks.any(|check| {
                !check.passed && ![CheckName::Incumbent, CheckName::Strategy].contains(&check.name)
            })
        {
            row.needs(Returns::Operator, Hint::Policy);
        }
        Some(to.node.clone())
    }
}
