//! The remedies: changes inside a server or a pooler that need no plan.
//!
//! To add one, give it a variant of [`Remedy`], its [`Wording`] and a row in [`COMMANDS`]. The command line, the
//! console, the findings and NEXT read them here, and the plane passes it on as it does any other.

use serde::de::Error as _;
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::NodeId;
use crate::inspection::SessionId;
use crate::operation::Operation;
use crate::sessions::Selection;

/// A change inside a server, which an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intervention {
    pub node: NodeId,
    pub remedy: Remedy,
    pub reason: String,
}

/// There is no cancel: cancelling a commit that waits for a standby acknowledges it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    Terminate(SessionId),
    ResumeReplay,
    /// Undo a read-only default of this database, or else of the server.
    AllowWrites(Option<String>),
    Reload,
    ClearCorruption,
    TerminateSessions(Selection),
    /// Disconnect clients of Redis.
    KillClients(Selection),
    /// Set a role's connection limit, if it still is `shown`.
    LimitRole {
        role: String,
        limit: u32,
        shown: i32,
    },
    /// Give a role the limit that it had before quorate set one, if it still is `shown`.
    UndoLimit {
        role: String,
        shown: i32,
    },
    /// End a pause of this route's PgBouncer that no plan has made.
    ResumePooler(String),
    /// Kill the script or function that keeps Redis busy.
    KillScript,
}

impl Intervention {
    pub fn describe(&self) -> String {
        self.remedy.wording(&self.node).record
    }
}

/// How an [`Intervention`] ended. Its text never quotes a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Intervened {
    /// The agent has seen the effect.
    Done(String),
    /// Nothing was changed.
    Refused(String),
    /// It may or may not take effect.
    Unknown(String),
}

/// How a remedy is put to its operator and to the audit log.
pub struct Wording {
    /// The title of its form and of its item in a menu.
    pub label: String,
    /// What the operator has to know before confirming it.
    pub confirmation: &'static str,
    /// A noun phrase, for audit records.
    pub record: String,
}

impl Remedy {
    pub fn wording(&self, node: &NodeId) -> Wording {
        match self {
            Self::ResumeReplay => Wording {
                label: format!("Resume replay on {node}"),
                confirmation: "The standby applies all WAL that it has received. That cannot be undone.",
                record: format!("the resumption of replay on {node}"),
            },
            Self::AllowWrites(database) => Wording {
                label: format!("Allow writes to {}", database.as_deref().unwrap_or(node.as_str())),
                confirmation: "This resets default_transaction_read_only, which someone may have set on purpose.",
                record: match database {
                    Some(name) => format!("the end of the read-only default of database {name}"),
                    None => format!("the end of the read-only default on {node}"),
                },
            },
            Self::Reload => Wording {
                label: format!("Reload the server of {node}"),
                confirmation: "It applies every change in its configuration files.",
                record: format!("a reload of the server on {node}"),
            },
            Self::ClearCorruption => Wording {
                label: format!("Forget the damage on {node}"),
                confirmation: "The node can then be promoted and copied. Repair its data first.",
                record: format!("the clearing of the known damage on {node}"),
            },
            Self::ResumePooler(route) => Wording {
                label: format!("Resume route {route} on {node}"),
                confirmation: "The waiting clients go on. Someone may have paused PgBouncer on purpose.",
                record: format!("the resumption of route {route} on {node}"),
            },
            Self::KillScript => Wording {
                label: format!("Kill the script on {node}"),
                confirmation: "Its client gets an error. Redis refuses this if the script has written.",
                record: format!("the end of the running script on {node}"),
            },
            Self::Terminate(session) => Wording {
                label: format!("Terminate session {} on {node}", session.pid),
                confirmation: "This disconnects it, and rolls back its transaction.",
                record: format!("the termination of session {} on {node}", session.pid),
            },
            Self::TerminateSessions(all) => termination(all, "session", node),
            Self::KillClients(all) => termination(all, "client", node),
            Self::LimitRole { role, limit, .. } => Wording {
                label: format!("Limit the connections of {role}"),
                confirmation: "Its applications are then refused above the limit. Open sessions stay.",
                record: format!("a connection limit of {limit} for role {role}"),
            },
            Self::UndoLimit { role, .. } => Wording {
                label: format!("Undo the limit of {role}"),
                confirmation: "It gets the limit that it had before.",
                record: format!("the end of the connection limit of role {role}"),
            },
        }
    }

    /// The value of its command's [`Argument`].
    fn argument(&self) -> Option<&str> {
        match self {
            Self::AllowWrites(database) => database.as_deref(),
            Self::ResumePooler(route) => Some(route),
            _ => None,
        }
    }

    /// Its row in [`COMMANDS`].
    pub fn command(&self) -> Option<&'static RemedyCommand> {
        let argument = self.argument().map(str::to_owned);
        COMMANDS.iter().find(|command| (command.remedy)(argument.clone()).as_ref() == Some(self))
    }
}

fn termination(all: &Selection, noun: &str, node: &NodeId) -> Wording {
    let whom = all.describe(all.ids.len(), noun);
    Wording {
        label: format!("Terminate {whom} on {node}"),
        confirmation: match all.doing {
            Some(crate::sessions::Doing::Idle) => "This disconnects those that are still idle.",
            Some(_) => "This disconnects those that are still idle, and rolls back their work.",
            None => "This disconnects those shown, and rolls back their transactions.",
        },
        record: format!("the termination of {whom} on {node}"),
    }
}

/// A remedy that needs only a node and at most one name, so that a finding can offer it. The others name what the
/// node has just listed, and `quorate_cli` has their commands.
pub struct RemedyCommand {
    /// The word after `quorate node`.
    pub name: &'static str,
    /// The line in `--help`.
    pub help: &'static str,
    /// The `kind` of a finding's action, in JSON.
    pub kind: &'static str,
    pub argument: Option<Argument>,
    /// The statement that does the same on a PostgreSQL server without an agent.
    pub sql: Option<&'static str>,
    /// `None` if the argument is missing.
    pub remedy: fn(Option<String>) -> Option<Remedy>,
}

pub struct Argument {
    /// Also its key in JSON.
    pub name: &'static str,
    pub help: &'static str,
    /// An optional one is given as `--NAME`.
    pub is_required: bool,
}

pub const COMMANDS: &[RemedyCommand] = &[
    RemedyCommand {
        name: "resume-replay",
        help: "Resume a standby's paused replay",
        kind: "resume_replay",
        argument: None,
        sql: Some("SELECT pg_wal_replay_resume()"),
        remedy: |_| Some(Remedy::ResumeReplay),
    },
    RemedyCommand {
        name: "allow-writes",
        help: "Undo default_transaction_read_only, where ALTER SYSTEM, ROLE ALL or DATABASE has set it",
        kind: "allow_writes",
        argument: Some(Argument {
            name: "database",
            help: "Undo the setting of this database, instead of the server's",
            is_required: false,
        }),
        sql: None,
        remedy: |database| Some(Remedy::AllowWrites(database)),
    },
    RemedyCommand {
        name: "reload",
        help: "Make a node's PostgreSQL read its configuration files again",
        kind: "reload_server",
        argument: None,
        sql: None,
        remedy: |_| Some(Remedy::Reload),
    },
    RemedyCommand {
        name: "clear-corruption",
        help: "Forget a node's failed page checksums, after you have repaired the data",
        kind: "clear_corruption",
        argument: None,
        sql: None,
        remedy: |_| Some(Remedy::ClearCorruption),
    },
    RemedyCommand {
        name: "resume-pooler",
        help: "Resume a PgBouncer that was paused by hand",
        kind: "resume_pooler",
        argument: Some(Argument { name: "route", help: "Name of its route", is_required: true }),
        sql: None,
        remedy: |route| route.map(Remedy::ResumePooler),
    },
    RemedyCommand {
        name: "kill-script",
        help: "Kill the script or function that keeps Redis busy, unless it has written",
        kind: "kill_script",
        argument: None,
        sql: None,
        remedy: |_| Some(Remedy::KillScript),
    },
];

/// A remedy that a finding offers. It must have a row in [`COMMANDS`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offered {
    pub node: NodeId,
    pub remedy: Remedy,
}

impl Offered {
    pub(crate) fn command_line(&self) -> Option<String> {
        let command = self.remedy.command()?;
        let line =
            format!("quorate {} {} {}", Operation::Remedy.command(), command.name, self.node);
        Some(match command.argument.as_ref().zip(self.remedy.argument().map(shell_words::quote)) {
            Some((argument, value)) if argument.is_required => format!("{line} {value}"),
            Some((argument, value)) => format!("{line} --{}={value}", argument.name),
            None => line,
        })
    }

    /// Reads a finding's action; `None` if it is of another kind.
    pub(crate) fn from_json(action: &serde_json::Value) -> Option<serde_json::Result<Self>> {
        let command = COMMANDS.iter().find(|command| action["kind"] == command.kind)?;
        let argument =
            command.argument.as_ref().and_then(|argument| action[argument.name].as_str());
        let found = action["node"].as_str().zip((command.remedy)(argument.map(str::to_owned)));
        let offered = found.map(|(node, remedy)| Self { node: node.into(), remedy });
        Some(offered.ok_or_else(|| {
            serde_json::Error::custom(format!("incomplete action {}", command.kind))
        }))
    }
}

impl Serialize for Offered {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let command = self.remedy.command();
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("kind", command.map_or("manual", |command| command.kind))?;
        map.serialize_entry("node", &self.node)?;
        if let Some(argument) = command.and_then(|command| command.argument.as_ref()) {
            map.serialize_entry(argument.name, &self.remedy.argument())?;
        }
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::Action;

    #[test]
    fn an_offered_remedy_keeps_its_json_and_its_command_line() {
        for (json, command) in [
            (r#"{"kind":"resume_replay","node":"n2"}"#, "resume-replay n2"),
            (r#"{"kind":"reload_server","node":"n2"}"#, "reload n2"),
            (r#"{"kind":"kill_script","node":"n2"}"#, "kill-script n2"),
            (r#"{"kind":"allow_writes","node":"n2","database":null}"#, "allow-writes n2"),
            (
                r#"{"kind":"allow_writes","node":"n2","database":"a b"}"#,
                "allow-writes n2 --database='a b'",
            ),
            (r#"{"kind":"resume_pooler","node":"n2","route":"main"}"#, "resume-pooler n2 main"),
            (r#"{"kind":"undrain","node":"n2"}"#, "undrain n2"),
        ] {
            let action: Action = serde_json::from_str(json).unwrap();
            assert_eq!(serde_json::to_string(&action).unwrap(), json);
            assert_eq!(action.command().unwrap(), format!("quorate node {command}"));
        }
        let newer = serde_json::from_str::<Action>(r#"{"kind":"newer","node":"n2"}"#);
        assert_eq!(newer.unwrap(), Action::Manual);
    }

    #[test]
    fn each_remedy_finds_its_own_command() {
        for command in COMMANDS {
            let remedy = (command.remedy)(command.argument.as_ref().map(|_| "x".into())).unwrap();
            assert_eq!(
                remedy.command().map(|found| found.name),
                Some(command.name),
                "see Remedy::argument"
            );
        }
    }
}
