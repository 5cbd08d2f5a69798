//! Evacuations: moving many clusters out of a region. Each cluster stores its own part of one.

use serde::{Deserialize, Serialize};

use crate::loss::LossAssessment;
use crate::plan::{Approval, Proposal};
use crate::request::OperatorRequest;
use crate::view::{Outcome, RunView};
use crate::{ClusterId, Digest, NodeId, Span, WallTime};

/// The kind of fleet plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FleetKind {
    /// All clusters leave a region, several at a time.
    RegionEvacuation,
    /// A site's clusters switch to a warm standby region one at a time, in dependency order. The
    /// first failure stops the rest.
    WarmStandby,
}

impl FleetKind {
    /// The label to display.
    pub fn describe(self) -> &'static str {
        match self {
            FleetKind::RegionEvacuation => "region evacuation",
            FleetKind::WarmStandby => "warm standby",
        }
    }
}

/// The goal and limits of a fleet plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The kind of fleet plan.
    pub kind: FleetKind,
    /// The region to leave.
    pub leave: String,
    /// The destination region; `None` uses each cluster's best candidate elsewhere.
    pub to: Option<String>,
    /// How many clusters move at a time.
    pub concurrency: usize,
    /// After this many failed role changes, no more are started.
    pub failures_max: usize,
    /// A role change verified with a lower confidence (0 to 100) counts as failed.
    pub least_confidence: u64,
}

/// The role change of one cluster within a fleet plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The cluster that moves.
    pub cluster: ClusterId,
    /// The current primary, or the nodes that give up their traffic shares.
    pub from: Vec<NodeId>,
    /// The new primary; `None` if traffic shares are redistributed instead.
    pub to: Option<NodeId>,
    /// A one-line description for display.
    pub summary: String,
    /// The cluster that takes the clients of an active-active one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<ClusterId>,
}

impl Terms {
    /// After how many failures no more role changes are started.
    pub fn failure_limit(&self) -> usize {
        match self.kind {
            FleetKind::RegionEvacuation => self.failures_max.max(1),
            FleetKind::WarmStandby => 1,
        }
    }
}

/// The status of one cluster's role change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "standing")]
pub enum Standing {
    /// Its wave has not begun.
    Waiting,
    /// The request was sent to the cluster's control plane.
    Running,
    /// Completed and verified.
    Moved {
        /// The confidence of the verification, 0 to 100.
        confidence: u64,
        /// How long clients could not write; `None` if not measured.
        rto: Option<Span>,
        /// The data-loss assessment, in short form.
        loss: String,
    },
    /// Refused, not verified, or verified with too little confidence.
    Failed {
        /// The reason for the failure.
        why: String,
    },
    /// The run stopped before this cluster's turn; nothing was changed.
    NotBegun,
}

impl Standing {
    /// The label to display.
    pub fn word(&self) -> &'static str {
        match self {
            Standing::Waiting => "waiting",
            Standing::Running => "running",
            Standing::Moved { .. } => "moved",
            Standing::Failed { .. } => "failed",
            Standing::NotBegun => "not begun",
        }
    }
    /// The result of a plan that has ended; `None` while it runs.
    pub fn of(run: &RunView, least_confidence: u64) -> Option<Self> {
        let (confidence, rto) = (run.confidence, run.rto);
        Some(match run.outcome? {
            Outcome::Verified if confidence >= least_confidence => {
                let loss = run.rpo.as_ref().map_or("unknown".into(), LossAssessment::short);
                Self::Moved { confidence, rto, loss }
            }
            Outcome::Verified => Self::Failed {
                why: format!("verified with confidence {confidence}, needs {least_confidence}"),
            },
            other => Self::Failed { why: other.word().to_owned() },
        })
    }
    /// Its measurements, or the reason for its failure.
    pub fn details(&self) -> String {
        match self {
            Self::Moved { confidence, rto, loss } => {
                let rto = rto.map_or("unknown".into(), |rto| rto.to_string());
                format!("downtime {rto}, data loss: {loss}, confidence {confidence}")
            }
            Self::Failed { why } => why.clone(),
            Self::Waiting | Self::Running | Self::NotBegun => String::new(),
        }
    }
    /// Whether nothing more will happen.
    pub fn has_ended(&self) -> bool {
        !matches!(self, Standing::Waiting | Standing::Running)
    }
}

/// One cluster's part of an evacuation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EvacuationPart {
    /// The digest of the fleet plan, which all its parts have.
    pub id: Digest,
    /// The goal and limits.
    pub terms: Terms,
    /// When the fleet plan was made.
    pub made: WallTime,
    /// The operator, who signed each cluster's plan.
    pub requested_by: String,
    /// Their reason.
    pub reason: String,
    /// This cluster's wave, from 0.
    pub wave: usize,
    /// How many clusters the earlier waves have.
    pub after: usize,
    /// How many clusters all waves have.
    pub total: usize,
    /// The role change that was shown.
    pub change: Move,
    /// The cluster's plan for it; empty if none could be made.
    pub plan: Digest,
    /// Its progress.
    pub standing: Standing,
    /// What it waits for, once it is its turn.
    pub blocked: Option<String>,
    /// Why the evacuation was stopped before this cluster's turn.
    pub stopped: Option<String>,
}

impl EvacuationPart {
    /// Whether both belong to one evacuation. A user of another cluster cannot add a part to it.
    pub fn belongs_with(&self, other: &Self) -> bool {
        self.id == other.id && self.requested_by == other.requested_by
    }
}

/// A user's request about a cluster's part.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EvacuationRequest {
    /// Asks whether the user may evacuate this cluster.
    Check,
    /// Stores a part. The plane executes its plan when its wave is due.
    Join {
        /// The part, waiting or failed.
        part: Box<EvacuationPart>,
        /// The operator's signature of its plan; `None` for a failed part.
        signature: Option<Approval>,
    },
    /// Cancels the part, if it has not begun.
    Stop {
        /// The evacuation's id.
        id: Digest,
        /// The operator's reason.
        reason: String,
    },
}

impl Move {
    /// The request to send to the cluster's control plane.
    pub fn request(&self, reason: &str) -> OperatorRequest {
        let away =
            if self.to.is_some() || self.peer.is_some() { vec![] } else { self.from.clone() };
        OperatorRequest::Propose(Proposal {
            away,
            to: self.to.clone(),
            divert: self.peer.as_ref().map(|_| Default::default()),
            divert_to: self.peer.clone(),
            reason: reason.to_owned(),
            ..Proposal::default()
        })
    }
}
