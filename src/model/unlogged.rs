//! Moving unlogged tables to the next primary: what the agents report, and the terms that a plan sets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::size::Size;
use crate::{NodeId, Span};

/// The files of a primary's unlogged relations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Files {
    pub count: u64,
    /// Their bytes, by the OID of their tablespace; empty for the default tablespace.
    pub bytes: BTreeMap<String, u64>,
    /// The bytes of `shared_buffers`. Only a shutdown writes the pages that these relations have there.
    pub buffers: u64,
    /// Whether their pages have checksums; `None` while none has data.
    pub has_checksums: Option<bool>,
}

impl Files {
    pub fn total(&self) -> u64 {
        self.bytes.values().sum()
    }
}

/// How fast a standby receives files from its primary, and makes them durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Speed {
    pub from: NodeId,
    pub bytes_per_second: u64,
    pub per_file: Span,
    /// Whether this standby's pages have checksums.
    #[serde(default)]
    pub has_checksums: bool,
}

/// What became of the unlogged tables at a node's last promotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    pub timeline: u32,
    pub has_rows: bool,
}

/// The files that a former primary has kept, because its successor did not get them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptUnlogged {
    /// The copy's name in `quorate diverged-wal list`.
    pub name: String,
    /// The names of the largest tables; empty if they are unknown.
    pub tables: String,
}

/// A node's report for such a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TransferFacts {
    /// As primary; `None` without an unlogged relation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<Files>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub speed: Option<Speed>,
    /// The server has stopped, and would have the rows again if it were promoted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_saved: bool,
    /// While the host shuts down: how long the agent can still send the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exits_in: Option<Span>,
    /// `None` if there was nothing to restore, and after a restart of the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
}

impl TransferFacts {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A plan's terms for fetching the unlogged tables, between the fence and the claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The names of the largest that have data; empty if none has.
    pub tables: String,
    pub bytes: u64,
    /// What it adds to the downtime.
    pub estimate: Span,
    /// It has failed if it takes longer.
    pub limit: Span,
    /// Whether its failure aborts the plan. Otherwise the plan goes on, and the tables are emptied.
    pub is_required: bool,
}

/// Why the unlogged tables cannot be moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// A relation has an access method that is not built in.
    Unsupported {
        /// The relation.
        name: String,
        /// Its access method.
        method: String,
    },
    /// Only one of the two servers has data checksums.
    Checksums,
    /// This node's agent does not know such plans.
    OldAgent(NodeId),
    /// A residency rule forbids the copy, for this reason.
    Residency(String),
    /// The target has not measured its speed yet.
    Unmeasured(NodeId),
    /// It would take too long.
    TooSlow {
        /// The size of the files.
        bytes: u64,
        /// The time that they would take.
        estimate: Span,
        /// The time that there is.
        available: Span,
        /// What allows no more.
        limit: TimeLimit,
    },
    /// A volume of the target is too full.
    NoSpace {
        /// The target.
        node: NodeId,
        /// A directory on that volume.
        path: String,
        /// The files' bytes, and those that must stay free.
        needed: u64,
        /// The free bytes.
        free: u64,
    },
}

/// What limits the time of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TimeLimit {
    /// `max_failover_time_s`.
    RoleChange,
    /// `pause_limit_s` of a pooler.
    Pause,
    /// A stop that takes longer is forced, which empties the tables.
    Stop,
    /// The former primary's host shuts down.
    Shutdown,
}

impl Obstacle {
    /// What removes it, besides making the tables logged or empty.
    pub(crate) fn fix(&self) -> Option<String> {
        Some(match self {
            Self::Unsupported { .. } => "drop that relation".into(),
            Self::OldAgent(node) => format!("upgrade quorate on {node}"),
            Self::Unmeasured(_) => "try again in a few seconds".into(),
            Self::TooSlow { limit: TimeLimit::RoleChange, .. } => {
                "raise max_failover_time_s in policy.yaml".into()
            }
            Self::TooSlow { limit: TimeLimit::Pause, .. } => {
                "raise pause_limit_s in cluster.yaml".into()
            }
            Self::NoSpace { node, .. } => format!("free space on {node}"),
            Self::Checksums | Self::Residency(_) | Self::TooSlow { .. } => return None,
        })
    }
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unsupported { name, method } => f.write_str(&crate::text::visible(&format!(
                "{name} uses the access method {method}"
            ))),
            Self::OldAgent(node) => write!(f, "the agent of {node} is too old to move them"),
            Self::Checksums => f.write_str("only one of the two servers has data checksums"),
            Self::Residency(why) => f.write_str(why),
            Self::Unmeasured(node) => write!(f, "{node} has not measured its transfer rate yet"),
            Self::TooSlow { bytes, estimate, available, limit } => {
                let (action, limit) = match limit {
                    TimeLimit::RoleChange => ("moving", "max_failover_time_s"),
                    TimeLimit::Pause => ("moving", "the poolers' pause"),
                    TimeLimit::Stop => ("flushing", "a clean stop"),
                    TimeLimit::Shutdown => ("moving", "the host's shutdown"),
                };
                let size = Size(*bytes);
                write!(f, "{action} {size} would take {estimate}, and {limit} leaves {available}")
            }
            Self::NoSpace { node, path, needed, free } => {
                write!(f, "{node} needs {} in {path}, and has {} free", Size(*needed), Size(*free))
            }
        }
    }
}
