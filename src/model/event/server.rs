//! What happened to a database server, as its agent reports it.

use serde::{Deserialize, Serialize};

use crate::model::observation::Found;
use crate::model::words::joined;
use crate::model::{NodeId, WallTime};

/// A reload, a restart or a crash of a server, or a change of its synchronous standbys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerEvent {
    /// When the agent noticed it, by the node's clock.
    pub(crate) noticed: WallTime,
    pub(crate) at: WallTime,
    pub(crate) change: ServerChange,
    /// For a crash that ended the server: what its log says of the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum ServerChange {
    /// The server loaded these changed files, which are named without their directories.
    Reloaded {
        files: Vec<String>,
    },
    Restarted,
    /// A server process crashed.
    Crashed,
    /// Commits now wait for `count` of these standbys.
    SyncChanged {
        standbys: Vec<NodeId>,
        count: usize,
    },
    /// From the agent of a later release.
    #[serde(other)]
    Other,
}

impl ServerEvent {
    /// The event in the words of the audit log; `None` if its kind is unknown.
    pub(crate) fn found(&self) -> Option<Found> {
        let at = self.at.seconds();
        let (what, done) = match &self.change {
            ServerChange::Reloaded { files } => {
                ("the configuration was reloaded", format!("{}, at {at}", joined(files, ", ")))
            }
            ServerChange::Restarted => ("the server was restarted", format!("at {at}")),
            ServerChange::Crashed => (
                "a server process crashed",
                self.cause.clone().unwrap_or(format!("recovered at {at}")),
            ),
            ServerChange::SyncChanged { standbys, count } => (
                "the synchronous set was changed",
                format!("commits now wait for {count} of {}", joined(standbys, ", ")),
            ),
            ServerChange::Other => return None,
        };
        Some(Found { at: self.noticed, what: what.into(), done, diverged: None, saved_in: None })
    }
}
