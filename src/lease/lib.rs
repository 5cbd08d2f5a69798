//! The lease protocol, which decides which node may accept writes (see `docs/internals/protocol.md`).
//!
//! These are pure state machines without clocks, sockets or disks. Each takes a message or the
//! current time, and returns a record to persist and a reply. The runtime must persist the record
//! before it sends the reply.
//!
//! - `Voter` grants, renews and releases leases.
//! - `Holder` counts the voters' grants to know until when it may acknowledge writes.
//! - `Claim` is one attempt to win an epoch; its `LossCalculation` assesses the data loss from the grants.
//!
//! The holder changes the voter set one voter at a time, under a majority of both sets
//! ([`crate::Voter::change`]). The synchronous set changes jointly
//! ([`quorate_model::SyncStage`]). An override removes voters that two operators attest to be
//! powered off ([`crate::Voter::remove_attested`]).
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod claim;
mod duplicate_agents;
mod holder;
mod loss;
mod message;
pub mod upgrade;
mod voter;

#[cfg(test)]
mod tests;

pub use claim::{Claim, Standing};
pub use holder::Holder;
pub use loss::LossCalculation;
pub use message::{Ack, Answer, ClaimRequest, Grant, Refusal, Renew, VoterChange};
pub use voter::{Cut, Local, Voter, VoterRecord};

use quorate_model::Span;
pub use quorate_model::epoch_history::Testimony;
pub use quorate_model::epoch_history::{EpochSync, ReleaseNotice};

/// The lease duration D, as the holder counts it, and the grace period G that a voter adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Terms {
    /// D: the holder counts this from when it sent its request.
    pub duration: Span,
    /// G: the voter adds this to D, and counts from when it replied.
    pub grace: Span,
}

impl Terms {
    /// The holder starts killing its server this long before the lease ends, so that the last
    /// process is gone by then.
    pub const KILL_TIME: Span = Span::millis(200);
    /// Bound on how late a timer fires on a loaded machine.
    const TIMER_SLACK: Span = Span::millis(50);
    /// ρ: bound on the drift of two clocks against each other, in parts per thousand.
    const DRIFT_PER_MILLE: u64 = 1;

    /// Terms for a lease of `duration`: G ≥ kill time + 2ρ(D+G) + timer slack, solved for G and
    /// rounded up.
    pub fn for_duration(duration: Span) -> Terms {
        let fixed = Self::KILL_TIME.0 + Self::TIMER_SLACK.0;
        let numerator = fixed * 1_000 + 2 * Self::DRIFT_PER_MILLE * duration.0;
        let grace = numerator.div_ceil(1_000 - 2 * Self::DRIFT_PER_MILLE);
        Terms { duration, grace: Span(grace) }
    }

    /// G for a lease whose duration differs from this voter's configuration. The holder counts with
    /// the granted duration, so a longer lease needs a longer G; a shorter one keeps the configured
    /// G.
    fn grace_for(self, granted: Span) -> Span {
        if granted <= self.duration { self.grace } else { Self::for_duration(granted).grace }
    }

    /// The renewal interval: a sixth of the lease, between 50 ms and 2 s. From a 5 s lease on it is
    /// at least 1 s, because renewals are most of an idle node's work.
    pub fn renew_interval(self) -> Span {
        let least = if self.duration >= Span::secs(5) { Span::secs(1) } else { Span::millis(50) };
        Span(self.duration.0 / 6).clamp(least, Span::secs(2))
    }

    /// How long before it would be killed a Redis is made read-only.
    pub fn demotion_time(self) -> Span {
        Span(self.duration.0 / 8).min(Span::secs(1))
    }

    /// D+G: how long a grant binds the voter.
    pub fn promise(self) -> Span {
        self.duration + self.grace
    }
}
