//! A diversion sends the clients of one active-active cluster to a peer, or back. No primary changes.

use serde::{Deserialize, Serialize};

use crate::route::Pause;
use crate::{ClusterId, Digest, Span};

/// A request for a diversion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divert {
    pub back: bool,
    /// Do not wait for the links, because the cluster that has the clients is lost.
    pub skips_drain: bool,
}

/// Where a cluster's poolers lead. Each agent stores the newest that it has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Diversion {
    /// The time of its plan in milliseconds, or one more than the last; 0 if there never was one.
    pub version: u64,
    /// `None` for the cluster's own primary.
    pub to: Option<ClusterId>,
    /// The peer that had the clients before, if the cluster has two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<ClusterId>,
    /// No user has signed it, so a pooler follows it only if its own agent finds no primary either.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_automatic: bool,
}

/// What the plane tells a cluster's engine about the other active-active clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peers {
    /// With `divert_after_s`, the peer that would get the clients, or why none would.
    pub target: Option<Result<ClusterId, String>>,
    /// With `divert_after_s`, the peers that were beyond a link's `max_lag` when this cluster last knew.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lagging: Vec<ClusterId>,
    /// The reachable poolers of other clusters that lead to this one.
    pub poolers: Vec<PeerPooler>,
    /// The last plan of the peer that has this cluster's clients, and whether it needs them paused.
    pub pause: Option<(Digest, bool)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPooler {
    pub name: String,
    pub pause_budget: Span,
    pub pause: Option<(Digest, Pause)>,
}

impl Diversion {
    pub fn is_unused(&self) -> bool {
        self.version == 0
    }
}

impl std::fmt::Display for Diversion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.to {
            Some(peer) => write!(f, "diversion of clients to {peer}"),
            None => f.write_str("return of diverted clients"),
        }
    }
}
