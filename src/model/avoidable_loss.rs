//! Data that a role change loses although it loses no commit. A change that can wait is refused until
//! its requester has accepted that loss by name.

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::message::{Message, display_message, message};
use crate::unlogged::Obstacle;
use crate::wording::joined;

/// What `--accept-loss` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum LossKind {
    /// The rows of unlogged tables.
    UnloggedTables,
    /// Logical slots that the new primary has no copy of.
    LogicalSlots,
    /// Keys that exceed the new primary's maxmemory.
    RedisKeys,
    /// In an adoption: standbys that commits wait for now.
    SynchronousStandbys,
    /// In a diversion: the rows of tables that are not linked.
    UnlinkedTables,
}

impl LossKind {
    /// The option that accepts it.
    pub fn option(self) -> String {
        let name = clap::ValueEnum::to_possible_value(&self).unwrap_or_default();
        format!("--accept-loss {}", name.get_name())
    }
}

/// `unlogged_tables` in `policy.yaml`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum UnloggedPolicy {
    /// A planned change keeps them, or is refused.
    #[default]
    Keep,
    /// Any change may empty them, and none moves them.
    Disposable,
}

impl UnloggedPolicy {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A primary's unlogged tables that have data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unlogged {
    /// The largest, each with its database and its bytes.
    pub largest: Vec<(String, String, u64)>,
    pub count: u64,
    /// An unlogged relation whose access method is not built in, and that method. While there is one, no
    /// unlogged table outlasts a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsupported: Option<(String, String)>,
}

impl std::fmt::Display for Unlogged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let named = self.largest.iter().map(|(name, database, _)| format!("{name} in {database}"));
        let more = self.count.saturating_sub(self.largest.len() as u64);
        let all = joined(named.chain((more > 0).then(|| format!("and {more} more"))), ", ");
        f.write_str(&crate::text::visible(&all))
    }
}

/// One such loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AvoidableLoss {
    /// The new primary has no rows of these tables.
    Unlogged(Unlogged),
    /// The same, because a switchover cannot move them.
    UnloggedNotMoved {
        /// The tables.
        tables: Unlogged,
        /// What prevents it.
        why: Obstacle,
    },
    /// The same node restarts, but these tables cannot be kept.
    UnloggedAtRestart(Unlogged),
    /// The new primary has no usable copy of these logical slots.
    Slots {
        /// The new primary.
        node: NodeId,
        /// The slots.
        names: Vec<String>,
        /// Why it has no copy.
        why: Message,
    },
    /// The new primary's Redis would evict keys.
    Keys {
        /// The new primary.
        node: NodeId,
        /// Its `maxmemory`, in bytes.
        limit: u64,
    },
    /// Diverted clients find none of this cluster's rows in these tables.
    Unlinked(Vec<String>),
}

impl AvoidableLoss {
    pub fn kind(&self) -> LossKind {
        match self {
            Self::Unlogged(_) | Self::UnloggedNotMoved { .. } | Self::UnloggedAtRestart(_) => {
                LossKind::UnloggedTables
            }
            Self::Slots { .. } => LossKind::LogicalSlots,
            Self::Keys { .. } => LossKind::RedisKeys,
            Self::Unlinked(_) => LossKind::UnlinkedTables,
        }
    }

    /// The unlogged tables that it empties.
    pub fn tables(&self) -> Option<&Unlogged> {
        match self {
            Self::Unlogged(tables)
            | Self::UnloggedNotMoved { tables, .. }
            | Self::UnloggedAtRestart(tables) => Some(tables),
            Self::Slots { .. } | Self::Keys { .. } | Self::Unlinked(_) => None,
        }
    }

    /// What a restart of a primary with these tables loses.
    pub fn at_restart(tables: &Unlogged) -> Option<Self> {
        (tables.count > 0 && tables.unsupported.is_some())
            .then(|| Self::UnloggedAtRestart(tables.clone()))
    }

    /// The loss, with its fix and the option that accepts it.
    pub fn refusal(&self) -> String {
        const DISPOSABLE: &str = "set unlogged_tables: disposable in policy.yaml";
        let fix = match self {
            Self::UnloggedNotMoved { why, .. } if let Some(fix) = why.fix() => {
                format!("{fix}, make the tables logged, {DISPOSABLE}")
            }
            Self::Unlogged(_) | Self::UnloggedNotMoved { .. } => {
                format!("make them logged, truncate them, {DISPOSABLE}")
            }
            Self::UnloggedAtRestart(_) => {
                format!("drop that relation, make it logged, {DISPOSABLE}")
            }
            Self::Slots { .. } => "try again once it has a copy, drop the slot".into(),
            Self::Keys { node, .. } => format!("raise maxmemory on {node}"),
            Self::Unlinked(_) => "add them to the link's tables or local_tables".into(),
        };
        format!("{self}. Hint: either {fix}, or accept the loss once with {}", self.kind().option())
    }

    pub(crate) fn message(&self) -> Message {
        match self {
            Self::Unlogged(tables) => {
                message!("a new primary has no rows of unlogged tables: {tables}")
            }
            Self::UnloggedNotMoved { tables, why } => {
                message!("the switchover would empty unlogged tables, because {why}: {tables}")
            }
            Self::UnloggedAtRestart(tables) => {
                let (name, method) = tables.unsupported.clone().unwrap_or_default();
                let cause = format!("{name} uses the access method {method}");
                let cause = crate::text::visible(&cause);
                message!("the restart would empty unlogged tables, because {cause}: {tables}")
            }
            Self::Slots { node, names, why } => {
                message!("{node} has no copy of the logical slot {}", names.join(", ")).because(why)
            }
            Self::Keys { node, limit } => message!(
                "Redis on {node} has more data than its maxmemory ({limit} bytes), so it would \
                 evict keys as primary"
            ),
            Self::Unlinked(tables) => {
                message!(
                    "diverted clients would not find the rows of unlinked tables: {}",
                    tables.join(", ")
                )
            }
        }
    }
}

display_message!(AvoidableLoss);
