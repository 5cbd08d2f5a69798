//! What happened to a database server, as its agent reports it.

use serde::{Deserialize, Serialize};

use super::objects::ObjectChange;
use crate::observation::Found;
use crate::wording::joined;
use crate::{NodeId, WallTime};

/// A reload, a restart or a crash of a server, or a change of its synchronous standbys or its objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerEvent {
    /// When the agent noticed it, by the node's clock.
    pub noticed: WallTime,
    /// For a change of objects, a time shortly before it.
    pub at: WallTime,
    pub change: ServerChange,
    /// For a crash that ended the server: what its log says of the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ServerChange {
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
    /// The most destructive changes in one database, or else among the databases and roles.
    Objects {
        database: Option<String>,
        changes: Vec<ObjectChange>,
        more: usize,
    },
    /// From the agent of a later release.
    #[serde(other)]
    Other,
}

impl ServerEvent {
    pub fn facts(&self, node: NodeId, is_planned: bool) -> super::EventFacts {
        super::EventFacts::Server { node, at: self.at, change: self.change.clone(), is_planned }
    }

    /// The event in the words of the audit log; `None` if its kind is unknown.
    pub fn found(&self) -> Option<Found> {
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
            ServerChange::Objects { database, changes, more } => {
                let within = database.as_ref().map(|name| format!(" in database {name}"));
                let more = if *more > 0 { format!("; and {more} more") } else { String::new() };
                let all = joined(changes, "; ");
                (
                    "objects were changed",
                    format!("after {at}{}: {all}{more}", within.unwrap_or_default()),
                )
            }
            ServerChange::Other => return None,
        };
        Some(Found { at: self.noticed, what: what.into(), done, diverged: None, saved_in: None })
    }
}
