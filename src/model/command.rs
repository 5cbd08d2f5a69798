//! Commands from the plane to the agents, and their replies.

use serde::{Deserialize, Serialize};

use crate::digest::digest_of;
use crate::plan::{Approval, Plan};
use crate::{ClusterId, Digest, Epoch, Member, VoterSet};

/// A command to an agent. Commands are idempotent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// Identifies the command across resends: `cluster/epoch/plan/step/attempt`.
    pub id: String,
    /// What the agent is to do.
    #[serde(rename = "order")]
    pub instruction: Instruction,
}

/// The operations that an agent can be asked to perform.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Instruction {
    /// Act as this plan's candidate: claim an epoch once the voters would grant it, then promote.
    Arm {
        /// The full plan, which names this node as the candidate.
        plan: Box<Plan>,
        /// Signatures over it.
        approvals: Vec<Approval>,
        /// The terms for unlogged tables that were found after the plan was made. They only prevent a loss, so
        /// they need no signature.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        late_transfer: Option<crate::unlogged::Transfer>,
    },
    /// Step down as primary, according to this plan.
    Demote {
        /// The full plan under which this node steps down.
        plan: Box<Plan>,
        /// Signatures over it.
        approvals: Vec<Approval>,
    },
    /// Apply this plan's shares, in a cluster with several writers.
    Shift {
        /// The full plan, which contains the new shares.
        plan: Box<Plan>,
        /// Signatures over it.
        approvals: Vec<Approval>,
    },
    /// Pause this node's poolers until the plan has a new primary.
    Pause {
        /// The full plan of the switchover.
        plan: Box<Plan>,
        /// Signatures over it.
        approvals: Vec<Approval>,
    },
    /// Resume the poolers that are paused for a plan that has ended.
    Unpause {
        /// The plan's digest.
        plan: Digest,
    },
    /// Make or verify a backup.
    Backup {
        /// Which of those.
        task: crate::backup::BackupTask,
    },
    /// Take a step of a restore.
    Restore {
        /// The full plan of the restore.
        plan: Box<Plan>,
        /// Signatures over it, which are checked at the first step.
        approvals: Vec<Approval>,
        /// The step to take.
        step: crate::restore::RestoreStep,
    },
    /// Discard a restore that has not fenced this node.
    CancelRestore {
        /// The plan's digest.
        plan: Digest,
    },
    /// Check this node's part in a rolling restart or a change of settings.
    BeginMaintenance {
        /// The full plan.
        plan: Box<Plan>,
        /// Signatures over it.
        approvals: Vec<Approval>,
    },
    /// Go on with the plan that was checked, or undo it.
    Maintain {
        /// The plan's digest.
        plan: Digest,
        /// The stage to reach.
        stage: crate::maintenance::Stage,
    },
    /// Cancel a plan that has not started.
    Disarm {
        /// The plan's digest.
        plan: Digest,
    },
    /// Commit a real write and read it back, as primary.
    Prove,
    /// Run a checkpoint on the primary while it keeps serving clients.
    Checkpoint,
    /// Restart a standby's server cleanly, with the settings in its configuration files.
    Restart,
    /// Change the voter set and the synchronous set. Sent to the lease holder.
    Voters {
        /// The membership change.
        #[serde(rename = "order")]
        instruction: VoterRequest,
        /// Signatures over its digest.
        approvals: Vec<Approval>,
    },
    /// Commit without a standby until one has caught up. Sent to the lease holder.
    CommitAlone {
        /// The state that the request was made for.
        #[serde(rename = "order")]
        instruction: CommitAloneRequest,
        /// Two operators' signatures over its digest.
        approvals: Vec<Approval>,
    },
    /// Remove voters whose hosts are attested to be powered off. Needs no lease holder.
    Override {
        /// The voters to remove and the resulting set.
        #[serde(rename = "order")]
        instruction: OverrideRequest,
        /// Two operators' signatures over its digest.
        approvals: Vec<Approval>,
    },
    /// Accept one node's data as the cluster's history, overriding the voters' high-water marks.
    /// Needs no lease holder.
    History {
        /// The node and the identity of its data.
        #[serde(rename = "order")]
        instruction: HistoryDeclaration,
        /// Two operators' signatures over its digest.
        approvals: Vec<Approval>,
    },
    /// To the primary, to wait for the links; then to every agent, to point its poolers elsewhere.
    Divert {
        /// The plan of the diversion.
        plan: Box<Plan>,
        /// Its signatures.
        approvals: Vec<Approval>,
        /// Whether this is the first of the two.
        drains: bool,
    },
    /// Start a read-only copy from the backups, or remove it.
    Copy {
        /// The time to recover to; `None` removes the copy.
        to_time: Option<crate::WallTime>,
    },
    /// Pause the diverted poolers for a switchover of the peer that they lead to.
    PauseForPeer {
        /// The digest of the peer's plan.
        plan: Digest,
    },
    /// Accept a major upgrade, which suspends failover, and check this host.
    BeginUpgrade {
        /// The full plan.
        plan: Box<Plan>,
        /// Signatures over it.
        approvals: Vec<Approval>,
    },
    /// Go on with the upgrade that was accepted, or abort it.
    Upgrade {
        /// The plan's digest.
        plan: Digest,
        /// The step to take.
        step: crate::upgrade::UpgradeStep,
    },
    /// Kill the primary, whose data volume is frozen, because a failover can follow.
    EndLease {
        /// The epoch in which the plane has checked that.
        epoch: Epoch,
    },
    /// No other node is taking over, so a former primary need not wait before it tries to resume.
    ResumeNow,
    /// Leave the poolers' address to the other hosts, or stop doing so.
    Drain {
        /// Whether the node is drained.
        is_drained: bool,
    },
}

/// Adds, removes or replaces one voter. A reinstalled node replaces its previous incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterRequest {
    /// The cluster that it applies to.
    pub cluster: ClusterId,
    /// The version of the voter set it was made for.
    pub from_version: u64,
    /// The voter to remove, if any.
    pub remove: Option<Member>,
    /// The voter to add, if any.
    pub add: Option<Member>,
    /// The operator's reason.
    pub reason: String,
}

impl VoterRequest {
    /// The digest that operators sign.
    pub fn digest(&self) -> Digest {
        digest_of(self)
    }
    /// A description for messages and the audit log.
    pub fn describe(&self) -> String {
        match (&self.remove, &self.add) {
            (Some(old), Some(new)) if old.node == new.node => format!("readmit {}", new.node),
            (Some(old), Some(new)) => format!("replace {} with {}", old.node, new.node),
            (Some(old), None) => format!("remove {}", old.node),
            (None, Some(new)) => format!("add {}", new.node),
            (None, None) => "no change".into(),
        }
    }
}

/// Lets a primary whose commits are waiting go on without a standby. It applies once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitAloneRequest {
    /// The cluster that it applies to.
    pub cluster: ClusterId,
    /// The primary's epoch.
    pub epoch: Epoch,
    /// The number of the primary's synchronous stage.
    pub stage: u64,
    /// The operator's reason.
    pub reason: String,
}

impl CommitAloneRequest {
    pub fn digest(&self) -> Digest {
        digest_of(self)
    }

    pub fn describe(&self) -> String {
        format!("commits without a standby in epoch {}", self.epoch)
    }
}

/// Removes voters whose hosts are powered off, as attested by two operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverrideRequest {
    /// The cluster that it applies to.
    pub cluster: ClusterId,
    /// The resulting voter set.
    pub left: VoterSet,
    /// The voters that are powered off.
    pub remove: Vec<Member>,
    /// What the removed voters acknowledged is unknown. If set, a former primary among the
    /// remaining nodes may resume anyway. Otherwise an operator must request a plan that accepts
    /// the loss.
    #[serde(default)]
    pub accept_unknown_loss: bool,
    /// The operator's reason, including how the power-off was verified.
    pub reason: String,
}

impl OverrideRequest {
    /// The digest that operators sign.
    pub fn digest(&self) -> Digest {
        digest_of(self)
    }
    /// A description for messages and the audit log.
    pub fn describe(&self) -> String {
        let names: Vec<&str> = self.remove.iter().map(|m| m.node.as_str()).collect();
        let accepts = if self.accept_unknown_loss { "; unknown data loss accepted" } else { "" };
        format!("{} removed as powered off (attested){accepts}: {}", names.join(", "), self.reason)
    }
}

/// Two operators' declaration that a node's current data is the cluster's history, although the
/// voters' high-water marks disagree. Needed after every node was restored from a backup or
/// upgraded to a new system identifier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryDeclaration {
    /// The cluster that it applies to.
    pub cluster: ClusterId,
    /// The node whose data is accepted.
    pub member: Member,
    /// The system identifier of that data.
    pub system: u64,
    /// The newest timeline in its WAL.
    pub timeline: u32,
    /// The last epoch before this declaration. Enough voters were reachable that no later epoch
    /// could have been won without one of them. `None` if too few were reachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub over: Option<Epoch>,
    /// How the operators verified it, for the audit log.
    pub reason: String,
}

impl HistoryDeclaration {
    /// The digest that operators sign.
    pub fn digest(&self) -> Digest {
        digest_of(self)
    }
    /// A description for messages and the audit log.
    pub fn describe(&self) -> String {
        format!(
            "the data on {} (system {}, timeline {}) is the history of {}: {}",
            self.member.node, self.system, self.timeline, self.cluster, self.reason
        )
    }
}

/// An agent's reply to a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CommandReply {
    /// The command's id.
    pub id: String,
    /// `Ok` if the command was accepted, or the reason why it was refused.
    pub outcome: Result<(), String>,
}
