//! The states in which a cluster, its role change and its nodes can be.

use serde::{Deserialize, Serialize};

use crate::{NodeId, WallTime};

/// What a quorum concludes about a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Not enough evidence yet.
    #[default]
    Unknown,
    /// Working, with no known problem.
    Healthy,
    /// Working, but with a problem.
    Degraded,
    /// Unreachable, or the evidence conflicts; not yet declared failed.
    Suspect,
    /// Declared failed by a quorum, or by the node's own report of a clean stop.
    Failed,
}

impl Verdict {
    /// Whether there is evidence against the node. `false` does not mean that it works: it may be unknown.
    pub fn is_suspect_or_failed(self) -> bool {
        matches!(self, Self::Suspect | Self::Failed)
    }

    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            Verdict::Unknown => "unknown",
            Verdict::Healthy => "healthy",
            Verdict::Degraded => "degraded",
            Verdict::Suspect => "suspect",
            Verdict::Failed => "failed",
        }
    }
}

/// The state of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterState {
    /// Not known yet.
    #[default]
    Unknown,
    /// There is a primary, all nodes are healthy, and commits are replicated as configured.
    Healthy,
    /// Writable, but something needs attention.
    Degraded,
    /// No quorum or no primary: read-only.
    Critical,
}

impl ClusterState {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            ClusterState::Unknown => "UNKNOWN",
            ClusterState::Healthy => "HEALTHY",
            ClusterState::Degraded => "DEGRADED",
            ClusterState::Critical => "CRITICAL",
        }
    }
}

/// The phase of a role change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// No role change is in progress.
    #[default]
    Steady,
    /// The primary is unreachable, but not yet declared failed.
    Suspecting,
    /// The primary has failed, and the plane is evaluating candidates.
    Deciding,
    /// A plan is waiting for an operator.
    AwaitingApproval,
    /// The candidate has the plan, and claims an epoch once the voters would grant it.
    Claiming,
    /// The former primary is being stopped.
    Fencing,
    /// The candidate has won the epoch and is being promoted.
    Promoting,
    /// The standbys are being pointed at the new primary.
    Routing,
    /// The new primary is being verified with a real write.
    Verifying,
    /// The role change is complete, and the observation period is running.
    Stabilising,
    /// Abandoned before anything changed.
    Aborted,
    /// Undone: the former primary is primary again.
    RolledBack,
    /// Stopped until an operator decides.
    #[serde(rename = "needs_person")]
    NeedsOperator,
}

impl Phase {
    /// The phases of a role change in order, without the failure outcomes.
    pub const LADDER: [Phase; 10] = [
        Phase::Steady,
        Phase::Suspecting,
        Phase::Deciding,
        Phase::AwaitingApproval,
        Phase::Fencing,
        Phase::Claiming,
        Phase::Promoting,
        Phase::Routing,
        Phase::Verifying,
        Phase::Stabilising,
    ];
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            Phase::Steady => "steady",
            Phase::Suspecting => "suspecting",
            Phase::Deciding => "deciding",
            Phase::AwaitingApproval => "awaiting approval",
            Phase::Claiming => "claiming",
            Phase::Fencing => "fencing",
            Phase::Promoting => "promoting",
            Phase::Routing => "routing",
            Phase::Verifying => "verifying",
            Phase::Stabilising => "stabilising",
            Phase::Aborted => "aborted",
            Phase::RolledBack => "rolled back",
            Phase::NeedsOperator => "needs operator",
        }
    }
}

/// Marks a node whose host is about to be stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drained {
    /// The operator who drained it.
    pub by: String,
    /// When, by the plane's wall clock.
    pub at: WallTime,
    /// The operator's reason.
    pub reason: String,
}

/// The source of a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Maker {
    /// The plane, from all agents' reports.
    Plane,
    /// An agent, from what it and its peers know. Used when the plane is unreachable.
    Agent(NodeId),
    /// Free text, in a view that an earlier release saved.
    #[serde(untagged)]
    Text(String),
}

impl std::fmt::Display for Maker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Maker::Plane => f.write_str("plane"),
            Maker::Agent(node) => write!(f, "agent {node} (no plane)"),
            Maker::Text(words) => f.write_str(words),
        }
    }
}
