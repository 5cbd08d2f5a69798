//! Which standbys may acknowledge commits, and what a primary does when they are gone.

use serde::{Deserialize, Serialize};

use crate::Span;
use crate::topology::Node;

/// The version of the agents' protocol. A peer of 0.16.2 turns features off below this one.
pub const PROTOCOL: u32 = 7;
/// The first version that knows plans which move unlogged tables.
pub const MOVES_UNLOGGED: u32 = 5;
/// The first version that moves unlogged tables which its plan does not mention.
pub const MOVES_LATE_UNLOGGED: u32 = 6;
/// The first version that sends its last WAL to a successor.
pub const SENDS_LAST_WAL: u32 = 6;
/// The first version that tells a lost host from a slow one when a short lease ends.
pub const SHORT_LEASES: u32 = 7;
/// The first version that resumes as primary on request.
pub const RESUMES_ON_REQUEST: u32 = 7;

/// How long a standby may owe an acknowledgement before its primary falls back.
pub fn stall_limit(lease: Span) -> Span {
    Span(lease.0 / 2).min(Span::secs(3))
}

/// A failure domain: a group of nodes that may be lost together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Domain {
    /// One node.
    #[default]
    Node,
    /// The nodes with the same `region` and `site`.
    Site,
    /// The nodes with the same `region`.
    Region,
}

impl Domain {
    pub fn word(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Site => "site",
            Self::Region => "region",
        }
    }

    /// The name of the domain that `node` is in.
    pub fn of(self, node: &Node) -> String {
        match self {
            Self::Node => node.node_id.to_string(),
            Self::Site => format!("{}/{}", node.region, node.site),
            Self::Region => node.region.clone(),
        }
    }
}

/// What a primary does when too few standbys outside its failure domain acknowledge commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Fallback {
    /// It uses the standbys in its own domain.
    #[default]
    Local,
    /// As `Local`, and without those it commits alone.
    Alone,
    /// Commits wait.
    None,
}

/// `synchronous_across` and `synchronous_fallback` of `cluster.yaml`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protection {
    /// Commits wait for standbys outside the primary's domain of this kind.
    pub across: Domain,
    /// What happens when those standbys are gone.
    pub fallback: Fallback,
}

impl Protection {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a primary ever leaves the wanted synchronous set on its own.
    pub fn falls_back(self) -> bool {
        self.allows_fallback_to(1)
    }

    /// Whether a primary falls back if this many standbys are left.
    pub fn allows_fallback_to(self, standbys: usize) -> bool {
        match self.fallback {
            Fallback::Alone => true,
            Fallback::Local => self.across != Domain::Node && standbys > 0,
            Fallback::None => false,
        }
    }
}
