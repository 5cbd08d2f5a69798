//! Rolling restarts, changes of PostgreSQL's settings on every node, and repairs of one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::message::Message;
use crate::plan::{Plan, Proposal};
use crate::wording::joined;
use crate::{Digest, NodeId, WallTime, conf};

/// New values by name; `None` resets a setting.
pub type Changes = BTreeMap<String, Option<String>>;

const CHANGES_MAX: usize = 32;

/// The settings that a standby needs at least the primary's value of.
pub const STANDBY_LIMITS: [&str; 5] = [
    "max_connections",
    "max_worker_processes",
    "max_wal_senders",
    "max_prepared_transactions",
    "max_locks_per_transaction",
];

/// One change, for a plan. `running` is the primary's value, if it is known.
pub fn describe(name: &str, value: Option<&String>, running: Option<&String>) -> String {
    let quoted = |value: &String| format!("'{}'", value.replace('\'', "''"));
    let change =
        value.map_or(format!("reset {name}"), |new| format!("set {name} = {}", quoted(new)));
    match running {
        None => change,
        Some(old) => format!("{change} (now {})", quoted(old)),
    }
}

/// Parses `NAME=VALUE`, or a name alone for a reset.
pub fn parse_changes(words: &[String]) -> Result<Changes, String> {
    let mut changes = Changes::new();
    for word in words {
        let (name, value) =
            word.split_once('=').map_or((&**word, None), |(name, value)| (name, Some(value)));
        let malformed =
            || format!("the value of {name} has text after its quotes, or lacks the last one");
        let value = value.map(|typed| parse_value(typed).ok_or_else(malformed)).transpose()?;
        if changes.insert(name.trim().to_lowercase(), value).is_some() {
            return Err(format!("{name} is given twice"));
        }
    }
    check_changes(&changes).map(|()| changes)
}

/// A value in single quotes is read as in `postgresql.conf`. Any other has lost its quotes to a shell, so a
/// space at its end is meant.
fn parse_value(typed: &str) -> Option<String> {
    let typed = typed.trim_start();
    let Some(quoted) = typed.strip_prefix('\'') else { return Some(typed.into()) };
    let (value, rest) = conf::unquote(quoted);
    String::from_utf8(value).ok().filter(|_| rest.is_some_and(|rest| rest.trim().is_empty()))
}

/// Names are written to a configuration file without quoting.
pub fn check_changes(changes: &Changes) -> Result<(), String> {
    let is_part = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_lowercase())
            && part.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
    };
    for (name, value) in changes {
        if !name.splitn(2, '.').all(is_part) {
            return Err(format!("{name:?} is not the name of a setting"));
        }
        if value.as_ref().is_some_and(|value| value.contains(char::is_control)) {
            return Err(format!("the value of {name} has a control character"));
        }
    }
    if changes.len() > CHANGES_MAX {
        Err(format!("one plan changes at most {CHANGES_MAX} settings"))
    } else {
        Ok(())
    }
}

/// What a plan does on the nodes, besides its switchover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// Empty for a rolling restart.
    pub changes: Changes,
    /// The primary among them calls for a switchover.
    pub restarts: Vec<NodeId>,
    /// The nodes that take part, and the version of their settings. The engine fills in both.
    pub nodes: Vec<NodeId>,
    pub base: Version,
    /// In a request, the values that the primary runs with. A plan has them only in its text, because an
    /// older agent would compute another digest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub running: BTreeMap<String, String>,
    /// A plan with a repair changes no setting and restarts nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair: Option<Repair>,
    /// The same for [`Task::Finish`], which releases before 0.16.0 could not parse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction: Option<Repair>,
    /// The [`STANDBY_LIMITS`] that may fall. `None` in a plan without any, and in a request from a release that
    /// cannot lower them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lowers: Option<Vec<String>>,
}

impl Maintenance {
    pub fn repair(&self) -> Option<&Repair> {
        self.repair.as_ref().or(self.transaction.as_ref())
    }

    pub fn lowered(&self) -> &[String] {
        self.lowers.as_deref().unwrap_or_default()
    }

    /// The limits that are not known to stay or rise. What a reset leaves is known only on the nodes.
    pub fn may_lower(&self) -> Vec<String> {
        let number = |value: Option<&String>| value?.trim().parse::<u64>().ok();
        let falls = |(name, value): &(&String, &Option<String>)| {
            let both = number(value.as_ref()).zip(number(self.running.get(*name)));
            STANDBY_LIMITS.contains(&name.as_str()) && both.is_none_or(|(new, old)| new < old)
        };
        self.changes.iter().filter(falls).map(|(name, _)| name.clone()).collect()
    }

    /// What lowering costs clients, with `to` as the successor.
    pub fn pause(&self, to: &NodeId) -> Option<String> {
        self.lowered()
            .first()
            .map(|_| format!("writes pause once, for the switchover and a restart of {to}"))
    }
}

/// A remedy on one node that cannot be undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    pub node: NodeId,
    pub task: Task,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    DropSlot(String),
    Rebuild,
    Finish(Finish),
}

/// The commit or the rollback of a prepared transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finish {
    pub gid: String,
    pub xid: u64,
    pub commits: bool,
}

impl Finish {
    /// Any user can choose a gid, and a plan's text is read by its approvers.
    pub fn name(&self) -> std::borrow::Cow<'_, str> {
        crate::text::visible(&self.gid)
    }

    /// Chooses the words for a commit, or those for a rollback.
    pub fn either<'a>(&self, commit: &'a str, rollback: &'a str) -> &'a str {
        if self.commits { commit } else { rollback }
    }
}

impl Repair {
    pub fn proposal(self) -> Proposal {
        Proposal { maintenance: Some(Box::new(self.maintenance())), ..Proposal::default() }
    }

    pub fn maintenance(self) -> Maintenance {
        match self.task {
            Task::Finish(_) => Maintenance { transaction: Some(self), ..Maintenance::default() },
            _ => Maintenance { repair: Some(self), ..Maintenance::default() },
        }
    }

    /// What has happened once its plan has ended well.
    pub fn result(&self) -> String {
        match &self.task {
            Task::DropSlot(name) => format!("slot {name} on {} is dropped", self.node),
            Task::Rebuild => {
                format!("{} has begun its new copy; `quorate status` follows it", self.node)
            }
            Task::Finish(it) => {
                format!(
                    "prepared transaction {} is {}",
                    it.name(),
                    it.either("committed", "rolled back")
                )
            }
        }
    }
}

impl Plan {
    pub fn repair(&self) -> Option<&Repair> {
        self.maintenance.as_ref()?.repair()
    }
}

impl std::fmt::Display for Maintenance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.changes.len() {
            _ if let Some(Repair { node, task }) = self.repair() => match task {
                Task::DropSlot(name) => write!(f, "removal of slot {name} on {node}"),
                Task::Rebuild => write!(f, "rebuild of {node}"),
                Task::Finish(it) => {
                    write!(
                        f,
                        "{} of prepared transaction {}",
                        it.either("commit", "rollback"),
                        it.name()
                    )
                }
            },
            0 => f.write_str("rolling restart"),
            1 | 2 => write!(f, "change of {}", joined(self.changes.keys(), " and ")),
            count => write!(f, "change of {count} settings"),
        }
    }
}

/// Orders the cluster's settings: a count of the changes, and the time of the last one's plan. A change
/// that only a lost node recorded may share its count with the next.
pub type Version = (u64, WallTime);

/// The settings that every node is to have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    pub version: Version,
    /// Resets are kept, because a node that was away may have a value of its own.
    pub values: Changes,
}

/// How far a node is with a plan. A command names the stage to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The node has its old values.
    Undone,
    /// It would accept the new values.
    Checked,
    /// They are in its files, which the server has reloaded.
    Written,
    /// The server was told to restart.
    Restarting,
    /// The server streams again.
    Restarted,
    /// The standby runs with the new primary's lower limits.
    Lowered,
    /// The values are the cluster's, and spread to nodes that were away.
    Committed,
}

impl Stage {
    pub fn is_open(self) -> bool {
        !matches!(self, Self::Undone | Self::Committed)
    }
}

/// What an agent reports about the cluster's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaintenanceReport {
    pub version: Version,
    /// The last plan that it took part in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<(Digest, Stage)>,
    /// Why its last attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Message>,
    /// Its stored settings cannot be read, so `version` says nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unreadable: bool,
    /// The plan is a repair, and the agent is certain that it has changed nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unrepaired: bool,
}

/// Why an agent cannot confirm a repair.
#[derive(Debug)]
pub enum RepairError {
    /// Nothing was changed.
    NotDone(String),
    /// The server has the command, and may have carried it out.
    Unknown(String),
}

/// An agent's answer about its server's settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSettings {
    pub cluster: ClusterSettings,
    /// The running values of the cluster's settings and of those that were asked for, each with whether
    /// a restart is pending for it.
    pub running: Result<BTreeMap<String, (String, bool)>, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_as_in_postgresql_conf() {
        for (typed, expected) in [
            ("a='app, public'", Some("app, public")),
            ("a = 'it''s \\'so\\' \\101' ", Some("it's 'so' A")),
            ("a=%m [%p] %u ", Some("%m [%p] %u ")),
            ("a=\"$user\", public", Some("\"$user\", public")),
            ("a=''", Some("")),
            ("a='app", None),
            ("a='app', 'public'", None),
        ] {
            let changes = parse_changes(&[typed.into()]).ok();
            assert_eq!(changes.and_then(|all| all["a"].clone()).as_deref(), expected, "{typed}");
        }
    }
}
