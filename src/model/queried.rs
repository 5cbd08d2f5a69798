//! What SQL alone shows of PostgreSQL servers that have no agent. No decision depends on it, so it is not
//! journalled.

use std::collections::BTreeMap;

use crate::error::ServerError;
use crate::finding::Part;
use crate::observation::ResourceFacts;
use crate::vitals::Vitals;
use crate::{NodeId, Span, WallTime};

pub type QueriedServers = BTreeMap<NodeId, Queried>;

#[derive(Clone, Debug, Default)]
pub struct Queried {
    pub at: WallTime,
    /// As an agent would report them.
    pub facts: ResourceFacts,
    pub vitals: Option<(WallTime, Vitals)>,
    pub gap: Option<Gap>,
    /// The queries that have failed, while others have not.
    pub unread: Vec<Unread>,
    /// Its sessions and its replication are unknown.
    pub is_partial: bool,
    /// On a primary: how far the standbys' replay is behind, unless that is on purpose.
    pub replay_lags: BTreeMap<NodeId, Span>,
    /// Fewer synchronous standbys are connected than its commits wait for.
    pub lacks_standbys: bool,
    /// A commit, a statement or replay waits, which is a problem only if it lasts.
    pub has_waits: bool,
    /// Another server of the same system that was writable at the same time.
    pub writes_beside: Option<NodeId>,
}

#[derive(Clone, Debug)]
pub struct Unread {
    /// What the query reads.
    pub what: &'static str,
    pub need: Need,
    pub error: ServerError,
}

/// What a query is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// No finding rests on it.
    Detail,
    Part(Part),
    /// Whether a primary accepts writes.
    Writes,
}

/// Why something about a server is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gap {
    /// This role lacks `pg_monitor`, so only the server's role and position are known.
    Privilege(String),
    /// The login has its own value of this setting, which hides the one that applications get.
    OwnSetting(String),
    /// The server gave this error in place of any answer.
    Failure(String),
}

impl Gap {
    pub fn grant(role: &str) -> String {
        format!("GRANT pg_monitor TO {}", crate::link::sql::identifier(role))
    }
}

impl crate::view::ClusterView {
    /// Whether no plan can change its primary.
    pub fn is_only_observed(&self) -> bool {
        self.supervisor.as_ref().is_some_and(|own| !own.tool.switches_over())
    }
}
