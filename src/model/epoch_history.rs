//! What a voter stores and reports about past epochs. Fencing and data-loss assessments rest on
//! this evidence, which has the same form in grants, answers and reports.

use serde::{Deserialize, Serialize};

use crate::loss::DurabilityWarning;
use crate::{Epoch, Member, Position, SyncStage};

/// The synchronous set of an epoch that was, or may have been, won.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EpochSync {
    /// The epoch that was claimed.
    pub epoch: Epoch,
    /// The node that claimed it.
    pub holder: Member,
    /// Its synchronous sets.
    pub sync: SyncStage,
    /// Whether the claimant is known to have won it, and so may have written in it.
    pub won: bool,
    /// Whether the winner is known to have written in it, which closes all earlier epochs.
    pub promoted: bool,
    /// The holder's durability warning.
    #[serde(rename = "doubt", default)]
    pub durability_warning: DurabilityWarning,
}

impl EpochSync {
    /// Merges another record of the same epoch. The newest stage and durability warning win (each
    /// stage was durable on a majority before the next was used); `won` and `promoted` stay set.
    pub fn merge(&mut self, other: &EpochSync) {
        self.won |= other.won;
        self.promoted |= other.promoted;
        if other.sync.number > self.sync.number {
            self.sync = other.sync.clone();
        }
        if other.durability_warning.number > self.durability_warning.number {
            self.durability_warning = other.durability_warning.clone();
        } else if other.durability_warning.number == self.durability_warning.number
            && self.durability_warning.late_in_boot.is_none()
        {
            // A voter of an earlier release saves the warning without this key.
            self.durability_warning.late_in_boot.clone_from(&other.durability_warning.late_in_boot);
        }
    }
}

/// Notice that a holder, or a claimant that gave up, has released an epoch. A release is final: the
/// lease is never renewed in that epoch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReleaseNotice {
    /// The released epoch.
    pub epoch: Epoch,
    /// The node that released it.
    pub holder: Member,
    /// The end of its WAL after a clean stop; `None` if not known for certain.
    pub final_position: Option<Position>,
    /// Whether its database may have accepted a write in that epoch.
    pub promoted: bool,
    /// The holder wrote nothing in any of its epochs after this one, up to the released one. Those
    /// are released too, so voters need not keep them. `None` if no other epoch is covered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Epoch>,
    /// Identifies the agent process that sent the notice; 0 if unknown.
    #[serde(default)]
    pub process: u64,
}

impl ReleaseNotice {
    /// Whether this notice also releases `epoch`, an older epoch of `holder` that had no writes.
    pub fn covers(&self, epoch: Epoch, holder: &Member) -> bool {
        let after = |since: Epoch| since < epoch && epoch < self.epoch;
        self.holder == *holder && !self.promoted && self.since.is_some_and(after)
    }
}

/// The evidence that one voter contributes to a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Testimony {
    /// The end of its WAL; `None` for a witness, or if it is not known for certain.
    pub position: Option<Position>,
    /// The synchronous sets of every epoch that may have been won, as far as it knows.
    pub history: Vec<EpochSync>,
    /// The releases that it has received.
    pub released: Vec<ReleaseNotice>,
    /// Its WAL is on the timeline of an epoch that may have been won, but nothing proves that the
    /// winner wrote it.
    #[serde(rename = "unproved_line", default, skip_serializing_if = "std::ops::Not::not")]
    pub unproved_timeline: bool,
    /// Two operators declared a node's data to be the history, and no later epoch has had writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub history_signed: bool,
    /// No database process that could accept writes remains on its host.
    #[serde(default)]
    pub not_writable: bool,
    /// Its server keeps data in memory, and may lack writes that it acknowledged before a restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restarted: bool,
    /// The highest timeline that it knows was created by a manual promotion; 0 if none.
    #[serde(default)]
    pub taken: Epoch,
    /// With `accept_estimated_loss`: the last renewal that it granted; `None` if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal: Option<crate::estimate::LastRenewal>,
}
