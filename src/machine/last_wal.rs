//! A former primary whose host is still up may have WAL that it never sent, such as asynchronous commits. Its
//! successor fetches that during the claim, and replays it in the promotion.
//!
//! The claim does not depend on it: the grants already prove that the winner has every synchronous commit. The
//! fetched WAL is on the former primary too, like that of a commit which still waited for its standby.

use quorate_model::{Digest, NodeId};

use crate::attempt::Attempt;
use crate::{LeaseState, Machine};

/// The node to fetch from, for one plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastWalSource {
    pub(crate) plan: Digest,
    pub from: NodeId,
    /// Its grant then covers that WAL, so the claim needs it. That matters if its server cannot be reached.
    pub has_stopped_cleanly: bool,
}

impl Machine {
    /// From the former primary's release until the end of the promotion.
    pub fn last_wal_source(&self) -> Option<LastWalSource> {
        match &self.lease_state {
            LeaseState::Holding { promoted: None, .. } => self.last_wal.clone(),
            _ => self.source_for(self.attempt.as_ref()?),
        }
    }

    /// A primary that has not released its lease is probably lost, and no time is spent on it.
    pub(super) fn source_for(&self, attempt: &Attempt) -> Option<LastWalSource> {
        let (plan, digest) = attempt.plan()?;
        let from = plan.from.as_ref().filter(|from| **from != self.setup.me)?;
        let release = self.voter.record().released_by(plan.epoch, from)?;
        // After a clean stop, that is where the last record begins.
        let lacks_end = match (release.final_position, self.resource.position) {
            (Some(end), Some(own)) => own <= end,
            (Some(_), None) => false,
            (None, _) => true,
        };
        let is_due = self.setup.database.fetches && release.promoted && lacks_end;
        is_due.then(|| LastWalSource {
            plan: digest.clone(),
            from: from.node.clone(),
            has_stopped_cleanly: release.final_position.is_some(),
        })
    }
}
