//! Messages between voters, holders and claimants.

use quorate_model::epoch_history::{EpochSync, ReleaseNotice, Testimony};
use quorate_model::loss::DurabilityWarning;
use quorate_model::plan::Approval;
use quorate_model::{
    Digest, Epoch, Member, NodeId, Position, Span, SyncStage, TimelineHistory, VoterSet,
};
use serde::{Deserialize, Serialize};

/// A holder's request to renew its lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Renew {
    /// The version of the holder's voter set.
    pub voters_version: u64,
    /// The version of the new set during a membership change. Voters that have it grant too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_version: Option<u64>,
    /// The epoch in which the sender holds the lease.
    pub epoch: Epoch,
    /// The lease holder that sends the request.
    pub holder: Member,
    /// Echoed in the answer; the holder remembers when it sent each round.
    pub round: u64,
    /// D: the lease duration. The voter adds its grace period.
    pub duration: Span,
    /// The synchronous sets that may be in force in this epoch.
    pub sync: SyncStage,
    /// The holder's timeline history; `None` until its promotion is complete.
    pub promoted: Option<TimelineHistory>,
    /// Before the promotion: a position that the holder's WAL will include, wherever its new
    /// timeline begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends: Option<Position>,
    /// The holder's server has exited, and a release follows once that is proved. This is not
    /// fencing evidence; it only lets standbys detach early.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended: bool,
    /// The system identifier of the holder's data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<u64>,
    /// Identifies the holder's agent process, to detect duplicate agents; 0 if unknown.
    #[serde(default)]
    pub process: u64,
    /// The holder's durability warning.
    #[serde(rename = "doubt", default)]
    pub durability_warning: DurabilityWarning,
    /// With `accept_estimated_loss`: how far the primary has written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trail: Option<quorate_model::estimate::WalTrail>,
}

impl Renew {
    /// The history entry that a voter keeps. It is marked as won, because only a winner renews.
    pub fn won(&self) -> EpochSync {
        EpochSync {
            epoch: self.epoch,
            holder: self.holder.clone(),
            sync: self.sync.clone(),
            won: true,
            promoted: self.promoted.is_some(),
            durability_warning: self.durability_warning.clone(),
        }
    }
}

/// A holder's new voter set, with one voter added or removed. It comes into force for the holder
/// once a majority of both sets has persisted it and a majority of the new set has granted the
/// lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VoterChange {
    /// The holder's epoch.
    pub epoch: Epoch,
    /// The lease holder that makes the change.
    pub holder: Member,
    /// The new set.
    pub set: VoterSet,
}

/// A voter's grant of a lease renewal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ack {
    /// The granting voter.
    pub voter: Member,
    /// The holder. An acknowledgement for another incarnation does not count.
    pub holder: Member,
    /// The holder's epoch.
    pub epoch: Epoch,
    /// Which round is answered.
    pub round: u64,
    /// The granted lease duration, D.
    pub duration: Span,
    /// The write count of the voter's store. A decrease shows that the store was restored.
    #[serde(default)]
    pub writes: u64,
    /// Whether the voter's server is running on the data that its record describes. A winner may
    /// fetch WAL only from such a server. `None` if not reported.
    #[serde(default)]
    pub serves: Option<bool>,
}

/// A claim for an epoch. It is also sent as an ask, a dry run that binds no voter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClaimRequest {
    /// The claimant's voter set. A voter with a newer set refuses; one with an older set adopts
    /// this one.
    pub voters: VoterSet,
    /// The epoch to win.
    pub epoch: Epoch,
    /// The member that would hold the lease in that epoch.
    pub candidate: Member,
    /// D: the lease duration.
    pub duration: Span,
    /// The synchronous sets of the new epoch; durable at a majority before any server uses them.
    pub sync: SyncStage,
    /// The new epoch's initial durability warning. It travels with the claim because a winner that
    /// is partitioned right after the vote can write for a whole lease without sending anything
    /// more.
    #[serde(rename = "doubt", default)]
    pub durability_warning: DurabilityWarning,
    /// The digest of the claim's plan; `None` when a holder resumes or bumps its epoch on its own.
    pub plan: Option<Digest>,
    /// Signatures over that plan.
    pub approvals: Vec<Approval>,
    /// Releases that the claimant has seen. They are final, so they may be forwarded.
    pub released: Vec<ReleaseNotice>,
    /// Identifies the claimant's agent process; 0 if unknown.
    #[serde(default)]
    pub process: u64,
    /// The system identifier of the claimant's data; `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<u64>,
}

/// A voter's answer to an ask.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Answer {
    /// The answering voter.
    pub voter: Member,
    /// The highest epoch it knows.
    pub epoch: Epoch,
    /// The node that it voted for in that epoch.
    pub holder: Option<Member>,
    /// Why it would refuse the claim, and for how long; `None` if it would grant it now.
    pub refusal: Option<Refusal>,
    /// The evidence that it would send with its grant.
    #[serde(rename = "said", default)]
    pub reported: Testimony,
}

/// A voter's durable grant of a claim. It guarantees that the voter no longer supports the old
/// holder in any way.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The granting voter.
    pub voter: Member,
    /// The granted epoch.
    pub epoch: Epoch,
    /// The member that the epoch is granted to.
    pub candidate: Member,
    /// The voter's evidence. The end of its WAL was read after it detached from its upstream.
    #[serde(rename = "said")]
    pub reported: Testimony,
    /// The write count of the voter's store. A decrease shows that the store was restored.
    #[serde(default)]
    pub writes: u64,
}

/// Why a voter refuses a claim or a renewal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "refusal")]
pub enum Refusal {
    /// The voter has no voter set or another version of it, or the voter or sender is not a member.
    #[serde(rename = "stranger")]
    UnknownIdentity {
        /// What does not match.
        why: String,
    },
    /// It knows a newer or equal epoch.
    NewerEpoch {
        /// The epoch that it knows.
        epoch: Epoch,
        /// The node that it voted for in that epoch.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        of: Option<Member>,
    },
    /// Its lease grant to another holder has not expired.
    Promised {
        /// That holder; `None` during the blackout after a restart.
        to: Option<Member>,
        /// Time until the grant expires.
        left: Span,
    },
    /// That epoch was released; it is never renewed.
    Released {
        /// The released epoch.
        epoch: Epoch,
    },
    /// The old holder's database on this host is not stopped.
    NotStoppedHere,
    /// The claim lacks a valid approval.
    NotApproved {
        /// What is wrong with the approvals.
        why: String,
    },
    /// The voter is still detaching from its upstream. The claimant should retry.
    Cutting,
    /// Two agent processes use the same identity. Neither counts until one of them is gone.
    Twice {
        /// The duplicated node id.
        who: NodeId,
    },
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Refusal::UnknownIdentity { why } => write!(f, "voter set mismatch: {why}"),
            Refusal::NewerEpoch { epoch, .. } => write!(f, "already at epoch {epoch}"),
            Refusal::Promised { to: Some(to), left } => {
                write!(f, "lease granted to {} for another {left}", to.node)
            }
            Refusal::Promised { to: None, left } => {
                write!(f, "restarted, an earlier lease grant may last another {left}")
            }
            Refusal::Released { epoch } => write!(f, "epoch {epoch} was released"),
            Refusal::NotStoppedHere => {
                write!(f, "the former primary's server on this node is not stopped")
            }
            Refusal::NotApproved { why } => write!(f, "not approved: {why}"),
            Refusal::Cutting => write!(f, "detaching from its upstream"),
            Refusal::Twice { who } => write!(
                f,
                "two agents are running as {who}: neither counts until one of them is stopped \
                 (was a host or volume copied?)"
            ),
        }
    }
}
