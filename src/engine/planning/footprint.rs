//! What a plan does to the servers and their data, as its procedure declares it, and what rules it out.
//! `costs` derives from the same declaration what only deserves a warning.

use quorate_model::error::ErrorKind;
use quorate_model::finding::Code;
use quorate_model::message::message;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::{ClusterId, NodeId, VoterSet};

use crate::handlers::Planner;

/// There is no default, so that every procedure answers every question.
#[derive(Clone, Debug)]
pub(crate) struct Footprint {
    /// The servers that it stops, in turn. Those of one group are down together.
    pub(crate) stops: Vec<Vec<NodeId>>,
    /// The nodes whose present data stops serving before a new copy is complete.
    pub(crate) discards: Vec<NodeId>,
    /// The nodes that get a new copy of the primary.
    pub(crate) clones: Vec<NodeId>,
    /// Whether a clone overwrites the old data, instead of taking space beside it.
    pub(crate) is_in_place: bool,
    pub(crate) destination: Destination,
}

/// Where the clients go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Unchanged,
    /// This node's server opens as the primary.
    Node(NodeId),
    /// The poolers lead to this cluster.
    Cluster(ClusterId),
}

impl Footprint {
    /// Stops nothing, and touches no data.
    pub(crate) fn sending_clients_to(destination: Destination) -> Self {
        Self { stops: vec![], discards: vec![], clones: vec![], is_in_place: false, destination }
    }

    pub(crate) fn of_failover(to: &NodeId) -> Self {
        Self::sending_clients_to(Destination::Node(to.clone()))
    }

    pub(crate) fn none() -> Self {
        Self::sending_clients_to(Destination::Unchanged)
    }

    pub(crate) fn stops(&self, node: &NodeId) -> bool {
        self.stops.iter().any(|group| group.contains(node))
    }

    pub(super) fn new_primary(&self) -> Option<&NodeId> {
        match &self.destination {
            Destination::Node(node) => Some(node),
            _ => None,
        }
    }

    /// Whether the data comes from a backup, so that none of the present data is kept.
    pub(super) fn replaces_all(&self) -> bool {
        self.new_primary().is_some_and(|node| self.discards.contains(node))
    }
}

impl<'a> Planner<'a> {
    pub(super) fn fresh_report(&self, node: &NodeId) -> Option<&'a NodeReport> {
        self.evidence().report(node).filter(|_| self.evidence().has_fresh_report(node))
    }

    /// The nodes whose server runs on accepted data without known damage.
    pub(super) fn sound_copies(&self) -> Vec<&'a NodeId> {
        let is_sound = |report: &NodeReport| {
            matches!(report.resource.state, ResourceState::Primary | ResourceState::Standby)
                && report.data_fault.is_none()
                && report.resource.corruption.is_none()
        };
        let nodes = self.cluster.data_nodes().map(|node| &node.node_id);
        nodes.filter(|node| self.fresh_report(node).is_some_and(is_sound)).collect()
    }

    /// Why the footprint is not allowed now.
    pub(crate) fn obstacle(&self, footprint: &Footprint) -> Option<String> {
        self.barred_clones(footprint)
            .or_else(|| self.unfit_source(footprint))
            .or_else(|| self.needed_standby(footprint))
            .or_else(|| self.last_copy(footprint))
    }

    /// Refuses to discard data unless a sound copy is left. A restore's signers accept that loss.
    pub(crate) fn last_copy(&self, footprint: &Footprint) -> Option<String> {
        let node = footprint.discards.first().filter(|_| !footprint.replaces_all())?;
        let is_left = self.sound_copies().iter().any(|node| !footprint.discards.contains(node));
        (!is_left).then(|| {
            format!(
                "that discards the data of {node}, and no other node is known to have a sound copy"
            )
        })
    }

    /// Why a residency rule forbids a new copy on this node.
    pub(super) fn refusal_of_clone(&self, node: &NodeId) -> Option<String> {
        let region = &self.cluster.node(node)?.region;
        let rules = &self.policy.constraints.residency;
        rules.refusal_of_copy(&self.cluster.data_classes, region, self.wall)
    }

    /// A forbidden clone is an obstacle if it is all that the plan is for, or if commits need it.
    fn barred_clones(&self, footprint: &Footprint) -> Option<String> {
        let (barred, allowed): (Vec<_>, Vec<_>) =
            footprint.clones.iter().partition(|node| self.refusal_of_clone(node).is_some());
        let node = barred.first()?;
        let why = self.refusal_of_clone(node)?;
        match footprint.new_primary() {
            None => allowed.is_empty().then_some(why),
            Some(primary) => self.lacks_standbys(primary, &allowed).then(|| {
                format!("commits would wait, because {node} cannot be cloned again: {why}")
            }),
        }
    }

    fn unfit_source(&self, footprint: &Footprint) -> Option<String> {
        if footprint.clones.is_empty() || footprint.replaces_all() {
            return None;
        }
        let primary = self.evidence().fresh_reports().find(|report| report.holding.is_some())?;
        let source = &primary.member.node;
        let writes = primary.resource.writes.as_ref();
        let completes_writes = writes
            .is_some_and(|writes| writes.completed.is_some() && writes.failing_for().is_none());
        // Its commits may wait for the very standby that only a copy brings back.
        let awaits_clones = writes.is_some_and(|writes| writes.waiting.is_some())
            && self.impairments(primary).is_empty()
            && footprint.clones.iter().all(|node| self.is_unstartable(node));
        if primary.resource.corruption.is_some() {
            Some(format!("the primary {source} is damaged, so a copy of it would be too"))
        } else if !completes_writes && !awaits_clones && !footprint.stops(source) {
            Some(format!("the primary {source} is not known to complete writes"))
        } else {
            None
        }
    }

    /// Whether a damaged file keeps the node's server from starting.
    fn is_unstartable(&self, node: &NodeId) -> bool {
        self.fresh_report(node).is_some_and(|own| {
            self.impairments(own).iter().any(|one| one.code == Code::RecoveryFailing)
                && own.resource.last_error().is_some_and(|it| it.kind == ErrorKind::DamagedFile)
        })
    }

    /// A standby may be stopped under a working primary only if commits go on.
    fn needed_standby(&self, footprint: &Footprint) -> Option<String> {
        let primary = self.evidence().primary();
        let alone = footprint.stops.iter().filter_map(|group| match &group[..] {
            [node] if Some(node) != primary.as_ref() => Some(node),
            _ => None,
        });
        let node = alone
            .into_iter()
            .find(|node| self.would_block_commits(node) && !self.is_unstartable(node))?;
        let when = match footprint.clones.contains(node) {
            true => format!("without {node}"),
            false => format!("while {node} restarts"),
        };
        let why = message!("commits would wait {when}, because too few other standbys stream");
        Some(why.hint("add a standby, or set synchronous_fallback: alone for that time").into())
    }

    /// Whether commits would wait on a new primary that only these nodes follow.
    pub(super) fn lacks_standbys(&self, primary: &NodeId, standbys: &[&NodeId]) -> bool {
        let voting = standbys.iter().filter(|node| !self.cluster.is_non_voting(node));
        let is_distant =
            |node: &&&NodeId| self.cluster.neighbours(primary).all(|near| near != **node);
        voting.clone().filter(is_distant).count() < self.standbys_needed_by(primary)
            && !self.cluster.protection.allows_fallback_to(voting.count())
    }

    /// A primary waits only for voters, and an override may have left too few of those.
    fn standbys_needed_by(&self, primary: &NodeId) -> usize {
        let votes = self.evidence().fresh_reports().map(|report| &report.vote);
        let newest = votes.max_by_key(|vote| vote.voters_version);
        let wanted = self.cluster.synchronous_standbys;
        match newest.filter(|vote| VoterSet::overrides_of(vote.voters_version) > 0) {
            Some(vote) => {
                let others = vote.members.iter().filter(|voter| voter.node != *primary);
                others.filter(|voter| self.evidence().is_data(&voter.node)).count().min(wanted)
            }
            None => wanted,
        }
    }

    pub(crate) fn streams(&self, node: &NodeId) -> bool {
        let upstream = self
            .fresh_report(node)
            .and_then(|own| self.fresh_report(own.resource.receiving_from.as_ref()?));
        // Only a primary lists its standbys.
        upstream.is_some_and(|upstream| {
            let mut standbys = upstream.resource.standbys.iter();
            self.cluster.is_non_voting(node)
                || standbys.any(|standby| standby.node == *node && standby.streams())
        })
    }

    /// Whether the present primary's commits would wait without this standby.
    pub(crate) fn would_block_commits(&self, node: &NodeId) -> bool {
        let Some(lease) =
            self.evidence().fresh_reports().find_map(|report| report.holding.as_ref())
        else {
            return true;
        };
        let remains = |other: &&NodeId| *other != node && self.streams(other);
        let left =
            self.cluster.voting_data_nodes().map(|other| &other.node_id).filter(remains).count();
        lease.sync.members.iter().map(|member| &member.node).filter(remains).count() < lease.sync.k
            && !self.cluster.protection.allows_fallback_to(left)
    }
}
