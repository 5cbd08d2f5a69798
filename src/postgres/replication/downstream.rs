//! Replication from this server to the others.

use quorate_adapter::PeerReports;
use quorate_model::{NodeId, Position, SyncSet};
use tokio::sync::watch;

use super::receivers::Receivers;
use crate::replication;

/// The latest report of each peer's agent.
pub(crate) type LatestReports = watch::Receiver<PeerReports>;

/// Replication from this server to the others.
pub(crate) struct Downstream {
    pub(crate) sync: SyncSet,
    /// The synchronous set was changed, and no write has been acknowledged under it yet.
    pub(crate) unproved_set: bool,
    /// What the peers' agents report about their WAL receivers.
    pub(crate) peer_receivers: LatestReports,
    /// The replication connections to this server, and the names they use.
    pub(crate) receivers: Receivers,
    /// The primary's WAL insert position at the last poll.
    pub(crate) inserted: Option<Position>,
    pub(crate) slots: replication::slots::Slots,
    /// The replication connections at the last periodic check.
    pub(crate) senders: Option<Vec<quorate_model::readiness::Sender>>,
}

impl Downstream {
    /// Returns the former set. A change stays unproved across failures and retries, until a write is acknowledged
    /// under the new set.
    pub(crate) fn replace_sync_set(&mut self, sync: &SyncSet) -> SyncSet {
        let nodes =
            |set: &SyncSet| Vec::from_iter(set.members.iter().map(|member| member.node.clone()));
        let before = std::mem::replace(&mut self.sync, sync.clone());
        self.unproved_set |= nodes(&before) != nodes(sync) || before.k != sync.k;
        before
    }

    /// Whether a peer's server has found a damaged page.
    pub(crate) fn is_damaged(&self, peer: &NodeId) -> bool {
        self.peer_receivers.borrow().get(peer).is_some_and(|report| report.is_damaged)
    }

    pub(crate) fn new(sync: SyncSet, peer_receivers: LatestReports) -> Self {
        Self {
            sync,
            unproved_set: false,
            peer_receivers,
            receivers: Receivers::default(),
            inserted: None,
            slots: replication::slots::Slots::default(),
            senders: None,
        }
    }
}
