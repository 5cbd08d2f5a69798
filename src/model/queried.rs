//! What SQL alone shows of PostgreSQL servers that have no agent. No decision depends on it, so it is not
//! journalled.

use std::collections::BTreeMap;

use super::observation::ResourceFacts;
use super::vitals::Vitals;
use super::{NodeId, WallTime};

pub(crate) type QueriedServers = BTreeMap<NodeId, Queried>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Queried {
    pub(crate) at: WallTime,
    /// As an agent would report them. `serving` is absent if the slots and the archiver could not be read.
    pub(crate) facts: ResourceFacts,
    pub(crate) vitals: Option<(WallTime, Vitals)>,
    pub(crate) gap: Option<Gap>,
    /// Fewer synchronous standbys are connected than its commits wait for.
    pub(crate) lacks_standbys: bool,
    /// A commit or replay waits, which is a problem only if it lasts.
    pub(crate) has_waits: bool,
    /// Another server of the same system that was writable at the same time.
    pub(crate) writes_beside: Option<NodeId>,
}

/// Why something about a server is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    /// This role lacks `pg_monitor`, so only the server's role and position are known.
    Privilege(String),
    /// The login has its own value of this setting, which hides the one that applications get.
    OwnSetting(String),
    /// A query failed with this error.
    Failure(String),
}

impl Gap {
    pub(crate) fn grant(role: &str) -> String {
        format!("GRANT pg_monitor TO {}", super::link::sql::identifier(role))
    }
}

impl super::view::ClusterView {
    /// Whether no plan can change its primary.
    pub(crate) fn is_only_observed(&self) -> bool {
        self.supervisor.as_ref().is_some_and(|own| !own.tool.switches_over())
    }
}
