//! How long a lease the primary asks for.
//!
//! A short lease lets the voters replace a lost host early. The primary asks for one only while that would lose
//! nothing, or only what the owner accepts. Otherwise it could only cause needless pauses.

use quorate_lease::{Holder, Terms};
use quorate_model::protection::SHORT_LEASES;
use quorate_model::topology::Strategy;
use quorate_model::{Span, Timestamp};

use crate::{LeaseState, Machine, Output};

/// The lease while a failover loses nothing.
const LOSSLESS: Span = Span::millis(1_500);
/// The lease while a failover loses what the owner accepts. The voters' grace period makes it 3.5 s.
const LOSSY: Span = Span::millis(3_200);
/// A short lease is longer by this many round trips.
const ROUND_TRIPS: u64 = 4;
/// A later answer shows an interruption, not the network's delay.
const ROUND_TRIP_MAX: Span = Span::secs(1);
/// The length changes in these steps.
const STEP: Span = Span::millis(100);

/// What a failover would lose that the lease protocol does not know of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stakes {
    /// An unlogged table has rows, or a standby lacks a replication slot.
    pub has_uncopied_data: bool,
    /// The policy lets a failover lose commits.
    pub may_lose_commits: bool,
    /// The policy lets a failover lose Redis's writes.
    pub may_lose_keys: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ShortLease {
    stakes: Stakes,
    /// The protocol of the plane that this agent was last connected to.
    plane_protocol: u32,
    /// The moving average of the time until a majority has granted a renewal.
    round_trip: Span,
    /// When the agent was told to exit and leave its server running.
    exits_since: Option<Timestamp>,
}

impl ShortLease {
    pub(super) fn note_round_trip(&mut self, took: Span) {
        self.round_trip = Span((self.round_trip.0 * 7 + took.min(ROUND_TRIP_MAX).0) / 8);
    }
}

impl Machine {
    pub fn note_stakes(&mut self, stakes: Stakes) {
        self.short_lease.stakes = stakes;
    }

    pub fn note_plane_protocol(&mut self, protocol: u32) {
        self.short_lease.plane_protocol = protocol;
    }

    /// Asks for the full lease, because the agent is about to exit and its successor needs that time.
    pub fn prepare_exit(&mut self, now: Timestamp) -> Output {
        self.process(now, |machine, _| {
            machine.short_lease.exits_since = Some(now);
            machine.renew_now(now);
        })
    }

    /// Whether the guard has the deadline that `prepare_exit` asked for, or there is no lease to extend.
    pub fn is_prepared_to_exit(&self) -> bool {
        let Some(since) = self.short_lease.exits_since else { return false };
        let is_extended = self.guarded_until >= Some(since + self.setup.terms.duration);
        !matches!(self.lease_state, LeaseState::Holding { .. })
            || is_extended && self.unguarded.is_none()
    }

    /// The terms of the next renewal.
    pub(super) fn requested_terms(&self) -> Terms {
        let full = self.setup.terms;
        let LeaseState::Holding { holder, promoted: Some(_), stopping: None, .. } =
            &self.lease_state
        else {
            return full;
        };
        let Some(least) = self.shortest_lease(holder).filter(|_| self.may_shorten(holder)) else {
            return full;
        };
        let duration = least.0 + self.short_lease.round_trip.0 * ROUND_TRIPS / STEP.0 * STEP.0;
        Terms::for_duration(Span(duration).min(full.duration))
    }

    /// The lease for what a failover would lose now; `None` unless the owner has accepted each database's loss.
    fn shortest_lease(&self, holder: &Holder) -> Option<Span> {
        let Stakes { has_uncopied_data, may_lose_commits, may_lose_keys } = self.short_lease.stakes;
        let database = self.setup.database;
        let warning = holder.durability_warning();
        let loses_keys = !database.durable_writes || database.has_companion;
        let loses_commits = database.durable_writes
            && (holder.sync().sets.iter().any(|set| set.k == 0)
                || warning.why.is_some()
                || !warning.excluded.is_empty());
        let is_accepted = !has_uncopied_data
            && (!loses_keys || may_lose_keys)
            && (!loses_commits || may_lose_commits || self.lag_limits().is_some());
        is_accepted.then_some(if loses_keys || loses_commits { LOSSY } else { LOSSLESS })
    }

    fn may_shorten(&self, holder: &Holder) -> bool {
        let is_understood = holder.voters().members.iter().all(|voter| {
            let met = self.met.get(&voter.node);
            *voter == self.setup.me || met.is_some_and(|met| met.protocol >= SHORT_LEASES)
        });
        let is_idle = self.attempt.is_none()
            && self.membership_change.is_none()
            && self.upgrade().is_none_or(|upgrade| !upgrade.is_open())
            && self.short_lease.exits_since.is_none()
            && !self.is_paused();
        self.setup.shortens_lease
            // The server must not be killed sooner than under the full lease.
            && self.setup.max_pause >= self.setup.terms.duration
            && self.setup.strategy != Strategy::Manual
            // With fewer, no majority remains without this node.
            && holder.voters().members.len() >= 3
            && self.short_lease.plane_protocol >= SHORT_LEASES
            && is_understood
            && is_idle
    }
}
