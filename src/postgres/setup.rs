//! The adapter's configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_config::agent::{PostgresConfig, Route};
use quorate_fencing::managed_server::ManagedServer;
use quorate_model::topology::Unsynchronised;
use quorate_model::{NodeId, Span};
use quorate_pgdata::programs::Programs;

use crate::conninfo::conninfo;

/// Time between two write checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WriteChecks {
    /// The interval while clients are writing.
    pub(crate) usual: Span,
    /// The interval while idle, when the checks are the only load on every node's server and agent.
    pub(crate) at_rest: Span,
}

impl WriteChecks {
    /// The intervals for a lease duration. The lease expires if no check completes within that
    /// duration, so more than half of it is left for a slow check.
    pub(crate) fn for_lease(lease: Span) -> Self {
        let usual = Span(lease.0 / 4).min(Span::secs(1));
        Self { usual, at_rest: if lease >= Span::secs(5) { Span::secs(2) } else { usual } }
    }
}

/// The adapter's configuration.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    /// The id of the node that this agent runs on.
    pub(crate) me: NodeId,
    /// Its region.
    pub(crate) region: String,
    /// The local PostgreSQL instance.
    pub(crate) config: PostgresConfig,
    /// The PostgreSQL binaries.
    pub(crate) programs: Programs,
    /// The address of each peer's database.
    pub(crate) routes: BTreeMap<NodeId, Route>,
    /// The directory for the adapter's persistent state.
    pub(crate) state_dir: PathBuf,
    /// Whose commits the policy exempts from waiting for a synchronous standby.
    pub(crate) unsynchronised: Unsynchronised,
    /// The synchronous standbys to use if this node becomes primary; written before any promotion.
    pub(crate) default_sync: Vec<NodeId>,
    /// How many of them must acknowledge each commit.
    pub(crate) synchronous_standbys: usize,
    /// Identifies the server processes that belong to this node.
    pub(crate) managed_server: ManagedServer,
    /// Time between two write-path checks.
    pub(crate) write_checks: WriteChecks,
    /// Whether standbys hold copies of the logical slots, once there is one.
    pub(crate) keeps_slots: bool,
}

#[cfg(test)]
impl Setup {
    /// Node a of a, b and c, with empty directories below `root` and no server.
    pub(crate) fn sample(root: &std::path::Path, major: u32) -> Self {
        let config = PostgresConfig {
            data_dir: root.join("data"),
            socket_dir: root.into(),
            ..PostgresConfig::sample()
        };
        let state_dir = root.join("state");
        std::fs::create_dir_all(config.data_dir.join("pg_wal")).unwrap();
        std::fs::create_dir_all(&state_dir).unwrap();
        Self {
            me: "a".into(),
            region: String::new(),
            programs: Programs::sample(major),
            routes: BTreeMap::new(),
            unsynchronised: Unsynchronised::default(),
            default_sync: vec!["b".into(), "c".into()],
            synchronous_standbys: 1,
            managed_server: ManagedServer::open(&state_dir, &config.data_dir, root, config.port)
                .unwrap(),
            write_checks: WriteChecks::for_lease(Span::secs(5)),
            keeps_slots: false,
            config,
            state_dir,
        }
    }
}

impl Setup {
    /// The connection string for `node`, with `name` as `application_name`. The primary identifies
    /// synchronous standbys by that name, so only the standby itself may use this node's name.
    pub(crate) fn conninfo(&self, node: &NodeId, name: &str) -> Option<String> {
        conninfo(&self.config, &self.routes, node, name)
    }
}
