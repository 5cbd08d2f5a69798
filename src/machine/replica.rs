//! A node without a vote. It learns the primary from the renewals, and may stream from a standby.
//!
//! It is in no voter set and no synchronous set, so no claim and no commit depends on it. It joins each
//! timeline at the primary, because only a primary can be the source of a rewind.

use quorate_lease::Renew;
use quorate_model::{NodeId, Position, Span, Timestamp};

use crate::{Goal, Machine};

/// A standby is left if its agent is silent, or no WAL comes from it, for this long. The primary writes
/// at least every 2 s.
const SILENCE_MAX: Span = Span::secs(8);
/// How long a standby that sent no WAL is avoided.
const RETRY_AFTER: Span = Span::secs(60);

/// How streaming from a standby goes.
#[derive(Clone, Debug, Default)]
pub(super) struct Cascade {
    /// The end of the local WAL, and since when.
    progress: (Option<Position>, Timestamp),
    avoided_until: Timestamp,
}

impl Machine {
    /// Whether this node has no vote. One that was a voter keeps its duties until it is removed.
    pub(super) fn only_observes(&self) -> bool {
        let me = &self.setup.me;
        let voters = &self.voter.record().voters;
        self.setup.non_voting.contains(&me.node)
            && voters.as_ref().is_none_or(|set| !set.contains(me))
    }

    /// The timeline of this standby's data, while its server runs and a primary renews its lease.
    pub(super) fn relayed_timeline(&self) -> Option<u32> {
        let follows =
            matches!(self.goal, Goal::Standby { upstream: Some(_), .. }) && self.is_settled();
        let is_current = follows && self.grant_left(self.now) > Span::ZERO;
        let runs = self.resource.stopped.is_none() && self.data_fault().is_none();
        self.resource.data.flushed.filter(|_| is_current && runs).map(|end| end.timeline)
    }

    /// The node to stream from under the holder that sent `renew`.
    pub(super) fn source(&mut self, renew: &Renew) -> NodeId {
        let now = self.now;
        let primary = renew.holder.node.clone();
        let from = self
            .setup
            .replicate_from
            .clone()
            .filter(|from| *from != primary && self.only_observes());
        let Some((from, line)) = from.zip(renew.promoted.as_ref()) else { return primary };
        let uses =
            matches!(&self.goal, Goal::Standby { upstream: Some(up), .. } if up.node == from);
        let flushed = self.resource.data.flushed;
        if !uses || flushed != self.cascade.progress.0 {
            self.cascade.progress = (flushed, now);
        } else if now.since(self.cascade.progress.1) > SILENCE_MAX {
            self.cascade.avoided_until = now + RETRY_AFTER;
        }
        let relays = self.met.get(&from).is_some_and(|met| {
            met.relays == Some(line.timeline) && now.since(met.at) <= SILENCE_MAX
        });
        let has_joined = flushed.is_some_and(|end| end.timeline == line.timeline)
            && self.data_fault().is_none()
            && (uses || self.is_settled());
        if relays && has_joined && now >= self.cascade.avoided_until { from } else { primary }
    }
}
