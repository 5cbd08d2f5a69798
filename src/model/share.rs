//! Traffic shares, for clusters in which several nodes accept writes (active-active, hybrid). A
//! share is in units of capacity, and the sum of the shares is the cluster's declared demand.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Digest, Epoch, NodeId};

/// Which nodes accept writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Pattern {
    /// One node, under a lease.
    #[default]
    ActivePassive,
    /// Every node with a share.
    ActiveActive,
    /// The nodes with a share; the others are promoted only when those cannot carry the load.
    Hybrid,
}

impl Pattern {
    /// The word for screens and files.
    pub fn word(self) -> &'static str {
        match self {
            Pattern::ActivePassive => "active_passive",
            Pattern::ActiveActive => "active_active",
            Pattern::Hybrid => "hybrid",
        }
    }
    /// Whether several nodes accept writes.
    pub fn has_several_writers(self) -> bool {
        self != Pattern::ActivePassive
    }
}

/// How conflicting writes to the same key on two nodes are resolved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ConflictPolicy {
    /// The write with the later timestamp is kept, and the other is lost.
    #[default]
    LastWriteWins,
}

impl ConflictPolicy {
    /// The word for screens and files.
    pub fn word(self) -> &'static str {
        match self {
            ConflictPolicy::LastWriteWins => "last_write_wins",
        }
    }
}

/// Each node's share, as set by one plan. In such a cluster the epoch numbers these assignments,
/// and an agent accepts only a newer one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Shares {
    /// The assignment's number; 0 is the one in `cluster.yaml`.
    pub epoch: Epoch,
    /// The plan that set it; `None` for the declared one.
    pub plan: Option<Digest>,
    /// Each data node's share, in units of load.
    pub of: BTreeMap<NodeId, u64>,
}

/// How one node's share changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareChange {
    /// The node's id.
    pub node: NodeId,
    /// Its share before the change, in capacity units.
    pub before: u64,
    /// Its share after the change, in capacity units.
    pub after: u64,
    /// Units it can carry.
    pub capacity: u64,
}

/// The effect of a change of shares on conflicting writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflicts {
    /// How conflicts are resolved.
    pub policy: ConflictPolicy,
    /// A description of the writes that this may lose.
    pub may_lose: String,
}

impl std::fmt::Display for ShareChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { node, before, after, .. } = self;
        if before == after {
            write!(f, "{node} {after}")
        } else {
            write!(f, "{node} {before} → {after}")
        }
    }
}
