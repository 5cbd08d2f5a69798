//! What an operator can ask the engine to do.

use serde::{Deserialize, Serialize};

use crate::command::{HistoryDeclaration, OverrideRequest, VoterRequest};
use crate::operation::Operation;
use crate::plan::{Approval, Proposal};
use crate::{Digest, NodeId, Span};

impl OperatorRequest {
    pub fn operation(&self) -> Operation {
        match self {
            Self::Propose(proposal) => proposal.operation(),
            Self::Dismiss { .. } => Operation::Dismiss,
            Self::Execute { .. } => Operation::Execute,
            Self::Voters { .. } => Operation::ChangeVoters,
            Self::Override { .. } | Self::History { .. } | Self::CommitAlone { .. } => {
                Operation::Override
            }
            Self::AbortRollout { .. } => Operation::AbortRollout,
            Self::Verify { .. } => Operation::Verify,
            Self::Backup { .. } | Self::Copy { .. } => Operation::Backup,
            Self::Acknowledge { .. } => Operation::ResetLimits,
            Self::Hold { lasts: Some(_), .. } => Operation::Hold,
            Self::Hold { lasts: None, .. } => Operation::EndHold,
            Self::Drain { reason: Some(_), .. } => Operation::Drain,
            Self::Drain { reason: None, .. } => Operation::Undrain,
            Self::Restart { .. } => Operation::Restart,
        }
    }

    /// Describes the request as a noun phrase, for audit records.
    pub fn describe(&self) -> String {
        match self {
            OperatorRequest::Propose(what) => what.describe(),
            OperatorRequest::Execute { plan, .. } => {
                format!("the execution of plan {}", plan.short())
            }
            OperatorRequest::Verify { .. } => "a verification".into(),
            OperatorRequest::Voters { instruction, .. } => instruction.describe(),
            OperatorRequest::Override { instruction, .. } => instruction.describe(),
            OperatorRequest::History { instruction, .. } => instruction.describe(),
            OperatorRequest::CommitAlone { instruction, .. } => instruction.describe(),
            OperatorRequest::Acknowledge { .. } => "an acknowledgement".into(),
            OperatorRequest::Hold { lasts: Some(lasts), .. } => format!("a hold for {lasts}"),
            OperatorRequest::Hold { lasts: None, .. } => "the release of a hold".into(),
            OperatorRequest::Drain { node, reason: Some(_) } => format!("a drain of {node}"),
            OperatorRequest::Drain { node, reason: None } => format!("an undrain of {node}"),
            OperatorRequest::Restart { node, .. } => format!("a restart of {node}'s server"),
            OperatorRequest::Copy { to_time: Some(time), .. } => {
                format!("a read-only copy as of {}", time.seconds())
            }
            OperatorRequest::Copy { to_time: None, .. } => "the removal of the copy".into(),
            OperatorRequest::Backup { task, .. } => task.describe().into(),
            OperatorRequest::AbortRollout { .. } => "the abort of a rollout".into(),
            OperatorRequest::Dismiss { plan, .. } => {
                format!("the dismissal of plan {}", plan.short())
            }
        }
    }
}

/// A request from an operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorRequest {
    /// Make a plan.
    Propose(Proposal),
    /// Execute a plan that was shown.
    Execute {
        /// The plan's digest.
        plan: Digest,
        /// The demoted node's name as typed.
        demoted: String,
        /// The operator's signature, checked by the plane and again by the agents.
        approval: Approval,
    },
    /// Commit a real write on the primary and read it back, to verify the present state.
    Verify {
        /// The operator's reason.
        reason: String,
    },
    /// Add, remove or readmit one voter.
    Voters {
        /// The membership change.
        #[serde(rename = "order")]
        instruction: VoterRequest,
        /// The operator's signature over the change.
        approval: Approval,
    },
    /// Let the primary commit without a standby until one has caught up.
    CommitAlone {
        /// The state that the request was made for.
        #[serde(rename = "order")]
        instruction: crate::command::CommitAloneRequest,
        /// The signatures of two operators.
        approvals: Vec<Approval>,
    },
    /// Remove voters that are attested to be powered off.
    Override {
        /// The voters to remove, and the voter set that remains.
        #[serde(rename = "order")]
        instruction: OverrideRequest,
        /// The signatures of two operators.
        approvals: Vec<Approval>,
    },
    /// Accept one node's data as the cluster's history, regardless of the voters' high-water marks.
    History {
        /// The node and the data to accept.
        #[serde(rename = "order")]
        instruction: HistoryDeclaration,
        /// The signatures of two operators.
        approvals: Vec<Approval>,
    },
    /// Reset the failover cooldown, rate limit and crash-loop counters.
    Acknowledge {
        /// The operator's reason.
        reason: String,
    },
    /// Suspend automatic role changes for a time.
    Hold {
        /// The duration of the hold; `None` releases it.
        lasts: Option<Span>,
        /// The operator's reason.
        reason: String,
    },
    /// Drain a node before its host is stopped, or undrain it.
    Drain {
        /// The node to drain or undrain.
        node: NodeId,
        /// The operator's reason; `None` undrains the node.
        reason: Option<String>,
    },
    /// Stop a standby's server cleanly and start it again, to apply its configuration files.
    Restart {
        /// The standby to restart.
        node: NodeId,
        /// The operator's reason.
        reason: String,
    },
    /// Make or verify a backup.
    Backup {
        /// Which of those.
        task: crate::backup::BackupTask,
        /// The node for a verification; `None` for a standby.
        node: Option<NodeId>,
    },
    /// Roll the running rollout back.
    AbortRollout {
        /// The operator's reason.
        reason: String,
    },
    /// Dismiss a pending plan, or stop a running one that has not changed anything yet.
    Dismiss {
        /// The plan's digest.
        plan: Digest,
        /// The operator's reason.
        reason: String,
    },
    /// Start a read-only copy from the backups beside the cluster, or remove it.
    Copy {
        /// The time to recover to; `None` removes the copy.
        to_time: Option<crate::WallTime>,
        /// Where; `None` for a standby, or the node that has the copy.
        node: Option<NodeId>,
        /// Why, for the audit log.
        reason: String,
    },
}
