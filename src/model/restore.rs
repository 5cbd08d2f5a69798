//! Point-in-time recovery: what a plan asks for, and how far each agent is.

use serde::{Deserialize, Serialize};

use crate::{Digest, Member, WallTime};

/// What an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// Later commits are discarded.
    pub to_time: WallTime,
    /// Recover as far as the archive reaches, if that is before `to_time`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub to_latest: bool,
    /// The timeline to recover along; `None` for the cluster's.
    pub timeline: Option<u32>,
}

/// The part of a plan that describes a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// Later commits are discarded.
    pub to_time: WallTime,
    /// The recovery may end with the archive, before `to_time`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_end: bool,
    /// It may also end at a segment that the archive lacks, which the plan names.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_gap: bool,
    /// The timeline to recover along.
    pub timeline: u32,
    /// The timeline that the recovery ends on. The new cluster's epochs are higher.
    pub new_timeline: u32,
    /// The old cluster. Its members are all replaced, so the plan cannot be used twice.
    pub members: Vec<Member>,
}

/// What the plane asks of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStep {
    /// Accept the signed plan, and check the directories.
    Check,
    /// Restore and recover into a new directory.
    Recover,
    /// Stop the server for good, and leave the old cluster.
    Fence,
}

/// How far an agent is, in the order of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStage {
    /// It has failed or was cancelled here, and nothing was changed.
    Failed,
    /// The plan is accepted.
    Checking,
    /// The node is ready to be fenced, unless it is the target.
    Checked,
    /// The target is restoring the backup or replaying WAL.
    Recovering,
    /// The target's new directory is complete.
    Recovered,
    /// The server is being stopped. From here on there is no way back.
    Stopping,
    /// The old data and votes are set aside, and the node waits until that is true of every other.
    Fenced,
    /// The node takes part in the new cluster.
    Joined,
}

/// An agent's part in a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// The plan's digest.
    pub plan: Digest,
    /// How far the agent is.
    pub stage: RestoreStage,
    /// Why it failed, what it recovered, or where the old data is.
    pub details: String,
}
