//! Data-loss assessments and fencing evidence: which acknowledged data a role change would lose or
//! has lost, and how the former primary was fenced. A claim of zero loss always names its proof.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::estimate::LagEstimate;
use crate::message::Message;
use crate::{Lsn, Member, NodeId, Span};

/// Evidence that a former primary cannot acknowledge a write, strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceRung {
    /// Its agent reported that no server process remains, and released the lease.
    Stopped,
    /// Its agent made the running server a read-only replica, and released the lease.
    Demoted,
    /// Operators attested that its host is powered off.
    PoweredOff,
    /// Enough of its synchronous standbys have detached that no commit can be acknowledged.
    SyncFenced,
    /// Its guard's deadline has passed.
    WatchdogPassed,
    /// Its lease has expired on a majority of voters. A host that was suspended may still
    /// acknowledge writes when it resumes.
    LeaseExpired,
}

impl FenceRung {
    /// The words for screens.
    pub fn describe(self) -> &'static str {
        match self {
            FenceRung::Stopped => "stopped",
            FenceRung::Demoted => "demoted to a replica",
            FenceRung::PoweredOff => "powered off (attested)",
            FenceRung::SyncFenced => "sync standbys detached",
            FenceRung::WatchdogPassed => "watchdog deadline passed",
            FenceRung::LeaseExpired => "lease expired on a majority",
        }
    }
}

/// A finding on the primary's server that calls for a durability warning.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Suspicion {
    /// Why acknowledged commits may not be durable.
    pub why: Message,
    /// Whether the primary's own WAL may lack commits too, because they were acknowledged before
    /// being flushed. If not, only the standbys are unreliable, and the primary has every commit.
    pub own_log: bool,
}

/// The primary's warning that acknowledged commits may be missing from its synchronous standbys.
/// Voters persist it so that a later failover does not claim zero loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DurabilityWarning {
    /// Increases with every change; the highest number wins.
    #[serde(default)]
    pub number: u64,
    /// Why acknowledged commits may not be durable; `None` if there is no warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<Message>,
    /// Whether the warning also covers the primary's own WAL ([`Suspicion::own_log`]).
    #[serde(default = "yes")]
    pub own_log: bool,
    /// If a late poll is the warning's only cause: the boot id of the primary's host at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_in_boot: Option<String>,
    /// Why commits from before this epoch may exist only on the primary. Cleared once enough
    /// synchronous standbys have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited: Option<Message>,
    /// The end of the primary's WAL when this epoch began. A node that reaches this LSN on its
    /// timeline has the inherited commits. `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Lsn>,
    /// Roles and databases that the policy lets commit asynchronously. The assessment excludes
    /// them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<String>,
    /// Former primaries that have not been seen stopped, and how each is fenced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loose: Vec<(Member, FenceRung)>,
}

impl DurabilityWarning {
    /// The initial warning of an epoch, from what the claimant knows in advance.
    pub fn foreseen(found: Option<&Suspicion>, excluded: &[String]) -> Self {
        Self {
            number: u64::from(found.is_some() || !excluded.is_empty()),
            why: found.map(|found| found.why.clone()),
            own_log: found.is_some_and(|found| found.own_log),
            excluded: excluded.to_vec(),
            ..Self::default()
        }
    }

    /// Whether the warning concerns only earlier epochs; this epoch's commits are synchronous.
    pub fn is_of_before(&self) -> bool {
        self.why.is_some() && self.why == self.inherited && self.until.is_some()
    }
}

/// Serde default: a warning in an older record also covers the primary's own WAL.
fn yes() -> bool {
    true
}

/// A data-loss assessment: how much acknowledged data is lost.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "account")]
pub enum LossAssessment {
    /// Provably nothing is lost.
    None {
        /// The proof as text, naming the nodes that it relies on.
        proof: String,
        /// The nodes it rests on.
        by: Vec<NodeId>,
        /// Descriptions of the writes that the proof does not cover, with counts where available.
        excluded: Vec<String>,
    },
    /// The loss has a known upper bound.
    AtMost {
        /// Bytes of WAL.
        bytes: u64,
        /// How old the oldest of them can be.
        span: Option<Span>,
        /// The evidence for the bound.
        proof: String,
    },
    /// The loss cannot be determined.
    Unknown {
        /// Why it cannot be determined.
        why: String,
        /// With `accept_estimated_loss`: the lag at the primary's last lease renewal.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        estimate: Option<LagEstimate>,
    },
}

impl LossAssessment {
    pub fn unknown(why: impl Into<String>) -> Self {
        Self::Unknown { why: why.into(), estimate: None }
    }

    pub fn estimate(&self) -> Option<LagEstimate> {
        if let Self::Unknown { estimate, .. } = self { *estimate } else { None }
    }

    /// The writes that a proof of zero loss does not cover.
    pub fn excluded(&self) -> &[String] {
        match self {
            LossAssessment::None { excluded, .. } => excluded,
            LossAssessment::AtMost { .. } | LossAssessment::Unknown { .. } => &[],
        }
    }

    /// Whether the loss is at most `bytes`. An unknown loss exceeds every limit.
    pub fn within(&self, bytes: u64) -> bool {
        match self {
            LossAssessment::None { .. } => true,
            LossAssessment::AtMost { bytes: n, .. } => *n <= bytes,
            LossAssessment::Unknown { .. } => false,
        }
    }
    /// A short form: `none (proved)`, `at most 128 B` or `unknown`.
    pub fn short(&self) -> String {
        match self {
            LossAssessment::None { .. } => "none (proved)".into(),
            LossAssessment::AtMost { bytes, span, .. } => match span {
                Some(span) => format!("at most {bytes} B, {span}"),
                None => format!("at most {bytes} B"),
            },
            LossAssessment::Unknown { .. } => "unknown".into(),
        }
    }
    /// The proof, or why the loss is unknown.
    pub fn reason(&self) -> &str {
        match self {
            LossAssessment::None { proof, .. } | LossAssessment::AtMost { proof, .. } => proof,
            LossAssessment::Unknown { why, .. } => why,
        }
    }
}

impl fmt::Display for LossAssessment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.short(), self.reason())
    }
}
