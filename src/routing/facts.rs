//! The snapshot of a node's state from which HTTP health checks are answered.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_config::AgentConfig;
use quorate_lease::{Holder, Renew};
use quorate_machine::heartbeat::HeartbeatSchedule;
use quorate_machine::{Goal, Machine};
use quorate_model::epoch_history::EpochSync;
use quorate_model::message::Message;
use quorate_model::observation::{Blocked, NodeReport, ResourceFacts, ResourceState};
use quorate_model::pooler_ip::{AddressReport, IN_SIGHT};
use quorate_model::{Epoch, NodeId, Position, Span, Timestamp};

/// A node's state as of the last iteration of the agent's loop.
#[derive(Clone, Debug, Default)]
pub struct RouterFacts {
    /// The node's id.
    pub node: Arc<str>,
    /// The cluster's id.
    pub cluster: Arc<str>,
    /// When the loop last ran.
    pub at: Timestamp,
    /// The loop counts as stalled if it has not run for this long.
    pub turns_within: Span,
    /// When the database was last checked; zero if never.
    pub checked: Timestamp,
    /// The newest epoch that this node's voter knows.
    pub epoch: Epoch,
    /// Until when this node may acknowledge writes; `None` if it may not, or is about to stop.
    pub held_until: Option<Timestamp>,
    /// The agent has restarted beside a primary, and has not confirmed its lease and its server yet.
    pub is_resuming: bool,
    /// The node counts towards the majority.
    pub votes: bool,
    /// The database was writable at the last health check.
    pub writable: bool,
    /// The database refuses every write, by a setting or for a cause on this host.
    pub read_only: bool,
    /// The database is a standby.
    pub standby: bool,
    /// The database's state, as the `state` value of the response.
    pub state: &'static str,
    /// The node that WAL is streamed from; `None` if not streaming.
    pub follows: Option<NodeId>,
    /// This node is streaming and is in every synchronous set in force.
    pub synchronous: bool,
    /// The position up to which WAL was replayed.
    pub replayed: Position,
    /// The position up to which WAL was received.
    pub received: Position,
    /// The primary's last reported position, and when the report arrived; `None` if none has.
    pub ahead: Option<(Position, Timestamp)>,
    /// The last promoted primary that this node's voter knows, and until when it grants that node the
    /// lease.
    pub primary: Option<(NodeId, Timestamp)>,
    /// That primary's epoch, if it is known to serve no more. A suspicion is not enough.
    pub ended: Option<Epoch>,
    /// The newest epoch with a renewal, and whether that said that its server has exited.
    pub renewed: (Epoch, bool),
    /// This node and the peers in sight are a majority of the voters.
    pub sees_majority: bool,
    /// Each peer's last answer.
    pub sightings: BTreeMap<NodeId, Sighting>,
    /// What the plane has last said.
    pub is_drained: bool,
    /// The traffic shares in force; `None` with a single primary.
    pub shares: Option<quorate_model::share::Shares>,
    /// `None` unless the server waits for its adoption.
    pub unmanaged: Option<UnmanagedFacts>,
    /// Where the poolers lead.
    pub diversion: quorate_model::link::Diversion,
    /// Why that is unknown.
    pub diversion_problem: Option<Message>,
    /// An active-active link, which has the servers that a diversion leads to.
    pub peer: Option<Arc<quorate_model::link::Link>>,
    /// The same for the other peer, in a link of three clusters.
    pub second_peer: Option<Arc<quorate_model::link::Link>>,
}

#[derive(Clone, Debug)]
pub struct Sighting {
    at: Timestamp,
    /// Its part in the poolers' addresses, by route.
    addresses: BTreeMap<String, AddressReport>,
}

/// A server that is not adopted yet. Load balancers need answers between Patroni's stop and the adoption.
#[derive(Clone, Copy, Debug, Default)]
pub struct UnmanagedFacts {
    pub is_primary: bool,
    pub is_standby: bool,
    pub has_active_manager: bool,
}

impl RouterFacts {
    /// The initial facts, before any health check.
    pub fn new(config: &AgentConfig) -> Self {
        Self {
            node: config.node.node_id.as_str().into(),
            cluster: config.cluster.cluster_id.as_str().into(),
            turns_within: Span::secs(5).max(Span(
                HeartbeatSchedule::new(config.heartbeat, config.cluster.lease).every.0 * 3,
            )),
            is_resuming: true,
            ..Self::default()
        }
    }

    pub fn note_renewal(&mut self, renew: &Renew) {
        if renew.epoch >= self.renewed.0 {
            self.renewed = (renew.epoch, renew.ended);
        }
    }

    fn in_sight(&self, now: Timestamp) -> impl Iterator<Item = (&NodeId, &Sighting)> {
        self.sightings.iter().filter(move |(_, seen)| now.since(seen.at) <= IN_SIGHT)
    }

    /// What the peers in sight report about a route's address.
    pub(crate) fn addresses(
        &self,
        route: &str,
        now: Timestamp,
    ) -> impl Iterator<Item = (&NodeId, &AddressReport)> {
        self.in_sight(now).filter_map(move |(node, seen)| Some((node, seen.addresses.get(route)?)))
    }

    /// Records a peer's report.
    pub fn receive(&mut self, now: Timestamp, report: &NodeReport) {
        let routes = report.routes.iter();
        let addresses = routes.filter_map(|(name, own)| Some((name.clone(), own.address.clone()?)));
        let sighting = Sighting { at: now, addresses: addresses.collect() };
        self.sightings.insert(report.member.node.clone(), sighting);
        if report.holding.as_ref().is_some_and(|h| h.epoch >= self.epoch) {
            self.ahead = Some((report.resource.position, now));
        }
    }

    /// Updates the facts after an iteration of the agent's loop.
    pub fn turned(
        &mut self,
        now: Timestamp,
        machine: &Machine,
        found: &ResourceFacts,
        unmanaged: Option<UnmanagedFacts>,
    ) {
        let record = machine.record();
        self.at = now;
        self.epoch = record.epoch;
        self.votes = machine.votes();
        // Stop routing clients here as soon as the server is told to stop.
        let may_write = matches!(machine.goal(), Goal::Primary { .. });
        let held = machine.tenure().held(now).filter(|_| may_write);
        self.held_until = held.and_then(Holder::held_until);
        self.writable = found.state == ResourceState::Primary;
        let is_confirmed = self.held_until.is_some() && found.state != ResourceState::Unknown;
        self.is_resuming &= may_write && !is_confirmed;
        self.read_only = matches!(
            found.blocked,
            Some(Blocked::ReadOnly { .. } | Blocked::Rejected { is_local: true, .. })
        );
        self.standby = found.state == ResourceState::Standby;
        self.state = found.state.word();
        self.follows.clone_from(&found.receiving_from);
        self.synchronous = record.last_won().is_some_and(|won| {
            let waits =
                |set: &quorate_model::SyncSet| set.k > 0 && set.members.contains(&record.me);
            let sets = &won.sync.sets;
            self.follows.as_ref() == Some(&won.holder.node)
                && !sets.is_empty()
                && sets.iter().all(waits)
        });
        let last = record.history.iter().rfind(|epoch| epoch.promoted);
        let has_ended = |last: &&EpochSync| {
            self.renewed == (last.epoch, true)
                || machine.holds_for_ended_server()
                || record.released_by(last.epoch, &last.holder).is_some()
                || record.last_won().is_some_and(|won| won.epoch > last.epoch)
        };
        self.ended = last.filter(has_ended).map(|last| last.epoch);
        // The poolers' address need not wait until that host is out of sight.
        if let Some(holder) = record.holder.as_ref().filter(|_| machine.is_holder_silent(now)) {
            self.sightings.remove(&holder.node);
        }
        self.sees_majority = record.voters.as_ref().is_some_and(|voters| {
            let seen = self.in_sight(now).map(|(node, _)| node).chain([&record.me.node]);
            seen.filter(|node| voters.on(node).is_some()).count() >= voters.majority()
        });
        self.primary = last.map(|last| {
            let grants = record.holder.as_ref() == Some(&last.holder)
                && record.epoch == last.epoch
                && !record.is_released();
            let left = if grants { machine.grant_left(now) } else { Span::ZERO };
            (last.holder.node.clone(), now + left)
        });
        if self.shares.as_ref() != machine.shares() {
            self.shares = machine.shares().cloned();
        }
        self.received = found.position;
        self.replayed = Position { lsn: found.replayed, ..found.position };
        self.unmanaged = unmanaged;
        if let Some(server) = unmanaged {
            (self.writable, self.standby) = (server.is_primary, server.is_standby);
            (self.state, self.checked) = ("unmanaged", now);
        }
    }
}
