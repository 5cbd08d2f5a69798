//! Notices when this node reaches a majority of the voters again after a partition.
//!
//! A candidate that was cut off knows nothing recent about the primary, which may only be paused. When the network
//! heals, its claim could arrive before the primary's renewal, so it first waits for one lease.

use std::collections::BTreeMap;

use quorate_model::{NodeId, Span, Timestamp};

use crate::Machine;
use crate::membership::REACHABLE_WITHIN;

#[derive(Clone, Debug, Default)]
pub(super) struct Contact {
    /// When each peer last replied.
    replied: BTreeMap<NodeId, Timestamp>,
    /// When a majority replied again after a silence.
    regained_at: Option<Timestamp>,
}

impl Contact {
    pub(super) fn replied_at(&self, peer: &NodeId) -> Option<Timestamp> {
        self.replied.get(peer).copied()
    }
}

impl Machine {
    pub(super) fn note_contact(&mut self, now: Timestamp, peer: &NodeId) {
        // A shorter silence cannot have ended the lease.
        let limit = Span(self.setup.terms.duration.0 * 3 / 4).max(REACHABLE_WITHIN);
        let is_old = |at: Option<Timestamp>| at.is_some_and(|at| now.since(at) > limit);
        let was_cut_off = is_old(self.majority_replied());
        self.contact.replied.insert(peer.clone(), now);
        if was_cut_off && !is_old(self.majority_replied()) {
            self.contact.regained_at = Some(now);
        }
    }

    /// When the voters that make a majority with this node had last all replied; `None` if they never have.
    pub(super) fn majority_replied(&self) -> Option<Timestamp> {
        let voters = self.voter.record().voters.as_ref()?;
        let replied = voters.members.iter().filter_map(|m| self.contact.replied.get(&m.node));
        let mut times: Vec<Timestamp> = replied.copied().collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(voters.majority().checked_sub(2)?).copied()
    }

    /// Whether a candidate has to give the primary more time to renew its lease.
    pub(super) fn awaits_primary(&self, now: Timestamp) -> bool {
        let is_recent = |at: Timestamp| now.since(at) < self.setup.terms.duration;
        self.setup.max_pause > Span::ZERO
            && self.contact.regained_at.is_some_and(is_recent)
            && !self.voter.record().is_released()
            && !self.is_incumbent()
    }
}
