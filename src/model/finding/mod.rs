//! Findings: what is wrong with a cluster, or not known about it. `health` computes the list, and every
//! reader takes the state, the cause and the next action from it.
//!
//! A finding's `Code` names its `Rule`, which says whether it degrades the cluster, raises an alert or only
//! shows. Codes and parts are stored as words, so that a client can show those of a later release.

pub(crate) mod cause;
mod codes;
mod draft;
mod rule;

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::ServerError;
use crate::notification::Severity;
use crate::operation::Operation;
use crate::reason::Problem;
use crate::remedy::{Offered, Remedy};
use crate::sessions::{Doing, Owner};
use crate::state::ClusterState;
use crate::writes::Writes;
use crate::{NodeId, WallTime};
pub use cause::{Cause, FindingId};
pub use codes::{Code, Part};
pub use rule::Alert;
pub(crate) use rule::Rule;

/// The most findings in a one-line status.
pub(crate) const CAUSES_MAX: usize = 3;

/// One problem of a cluster, or one piece of advice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Its stable name, such as `archive_failing`.
    pub code: Cow<'static, str>,
    /// What it is about: a node, a region, a route, a link, `plane` or `cluster`.
    pub subject: String,
    pub part: Cow<'static, str>,
    /// `Info` leaves the cluster's state as it is.
    pub severity: Severity,
    pub answer: Answer,
    /// When it was first seen; `None` in a view that was made without memory.
    pub since: Option<WallTime>,
    /// One short line.
    pub summary: String,
    /// The whole message, which does not need the summary.
    pub detail: String,
    /// What the detail adds to the summary and the remedy; `None` if that is all of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<String>,
    pub effect: Effect,
    pub action: Action,
    /// The action as an instruction.
    pub remedy: String,
    /// The permission in `rbac.yaml` that the action needs; `None` if it is done outside quorate.
    pub permission: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shell: Option<Shell>,
    /// The policy's reason for silencing it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silenced: Option<String>,
    /// The error of a server or a tool that it rests on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ServerError>,
    /// The statement that it is about. Only the node's agent has the text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query_id: Option<String>,
    /// The same for an error of clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sqlstate: Option<String>,
    /// The finding that explains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caused_by: Option<FindingId>,
    /// The finding that stands for it: an equal one on another node, or one that says more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_of: Option<FindingId>,
    /// The summary of this finding and of its equals on other nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The summary without what may change while the problem lasts.
    #[serde(skip)]
    pub stem: Option<String>,
    /// The summary for several nodes, whose names replace `{}`.
    #[serde(skip)]
    pub plural: Option<String>,
    /// Its own evidence names a cause, so no other finding explains it.
    #[serde(skip)]
    pub has_own_cause: bool,
    /// It has not lasted long enough to count.
    #[serde(skip)]
    pub is_tentative: bool,
}

/// The command with which work outside quorate begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shell {
    pub host: String,
    pub command: String,
}

/// What the evidence says about a part. The order is from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    Good,
    /// Good, but it could be set up better.
    Advice,
    Unknown,
    Bad,
}

/// What a finding means for applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    /// Whether they could write if this were the only finding.
    pub writes: Writes,
    pub data: DataEffect,
    pub failover: FailoverEffect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataEffect {
    None,
    /// A restore might lack commits.
    Backups,
    /// Acknowledged commits could be lost.
    AtRisk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailoverEffect {
    None,
    /// There are fewer successors, or one would serve worse.
    Weakened,
    Blocked,
}

/// What to do about a finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", tag = "kind", rename_all = "snake_case")]
pub enum Action {
    /// Its `kind` is that of the remedy.
    #[serde(skip)]
    Apply(Offered),
    /// quorate is dealing with it.
    Wait,
    /// Take the best of the view's recovery options.
    Recover,
    RestartServer {
        node: NodeId,
    },
    TerminateSession {
        node: NodeId,
        pid: i32,
    },
    /// End the idle sessions, or the idle transactions, of one application and user.
    TerminateSessions {
        node: NodeId,
        #[serde(flatten)]
        owner: Owner,
        state: Doing,
    },
    /// Commit a prepared transaction or roll it back. Only its coordinator knows which.
    FinishPrepared {
        node: NodeId,
    },
    DropSlot {
        node: NodeId,
        slot: String,
    },
    Rebuild {
        node: NodeId,
    },
    Undrain {
        node: NodeId,
    },
    Readmit {
        node: NodeId,
    },
    AddVoter {
        node: NodeId,
    },
    Evacuate {
        region: String,
    },
    SwitchOver,
    EndHold,
    Reload,
    RunBackup,
    RunJob {
        job: String,
    },
    /// Work outside quorate, or an action of a later release.
    #[serde(other)]
    Manual,
}

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Apply(offered) => offered.serialize(serializer),
            _ => Self::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Action {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = serde_json::Value::deserialize(deserializer)?;
        let action = match Offered::from_json(&json) {
            Some(offered) => offered.map(Self::Apply),
            None => Self::deserialize(json),
        };
        action.map_err(serde::de::Error::custom)
    }
}

impl Action {
    /// Offers a remedy on a node.
    pub fn apply(remedy: Remedy, node: &NodeId) -> Self {
        debug_assert!(remedy.command().is_some(), "{remedy:?} needs a row in remedy::COMMANDS");
        Self::Apply(Offered { node: node.clone(), remedy })
    }

    /// What it asks of the plane; `None` if nothing.
    pub fn operation(&self) -> Option<Operation> {
        Some(match self {
            Self::Wait | Self::Manual => return None,
            Self::Apply(_) | Self::TerminateSession { .. } | Self::TerminateSessions { .. } => {
                Operation::Remedy
            }
            Self::Recover
            | Self::SwitchOver
            | Self::FinishPrepared { .. }
            | Self::DropSlot { .. }
            | Self::Rebuild { .. } => Operation::Plan,
            Self::RestartServer { .. } => Operation::Restart,
            Self::Undrain { .. } => Operation::Undrain,
            Self::Readmit { .. } | Self::AddVoter { .. } => Operation::ChangeVoters,
            Self::Evacuate { .. } => Operation::Evacuate,
            Self::EndHold => Operation::EndHold,
            Self::Reload => Operation::Reload,
            Self::RunBackup => Operation::Backup,
            Self::RunJob { .. } => Operation::RunJob,
        })
    }

    /// The command that carries it out, if quorate has one.
    pub fn command(&self) -> Option<String> {
        let arguments = match self {
            Self::Apply(offered) => return offered.command_line(),
            Self::Wait | Self::Recover | Self::Manual | Self::FinishPrepared { .. } => return None,
            Self::SwitchOver => return Some("quorate switchover".into()),
            Self::Rebuild { node } => return Some(format!("quorate node rebuild {node}")),
            Self::DropSlot { node, slot } => {
                return Some(format!("quorate node drop-slot {node} {slot}"));
            }
            Self::EndHold | Self::Reload | Self::RunBackup => String::new(),
            Self::RestartServer { node } | Self::Undrain { node } => format!(" {node}"),
            Self::Readmit { node } => format!(" readmit {node}"),
            Self::AddVoter { node } => format!(" add {node}"),
            Self::Evacuate { region } => format!(" --leave {}", shell_words::quote(region)),
            Self::RunJob { job } => format!(" {job}"),
            Self::TerminateSession { node, pid } => format!(" terminate {node} {pid}"),
            Self::TerminateSessions { node, owner, state } => format!(
                " terminate {node} --application={} --user={} --state={}",
                shell_words::quote(&owner.application),
                shell_words::quote(&owner.user),
                state.describe().replace(' ', "-")
            ),
        };
        Some(format!("quorate {}{arguments}", self.operation()?.command()))
    }
}

impl Finding {
    /// `None` for a code of a later release.
    pub fn rule(&self) -> Option<&'static Rule> {
        Code::named(&self.code).map(Code::rule)
    }

    pub fn is(&self, code: Code) -> bool {
        self.code == code.word()
    }

    /// What the detail adds to the summary and the remedy; empty if nothing.
    pub fn evidence(&self) -> &str {
        let whole = if self.detail == self.summary { "" } else { &self.detail };
        self.evidence.as_deref().unwrap_or(whole)
    }

    /// Whether it makes the cluster's state worse than healthy.
    pub fn degrades(&self) -> bool {
        self.severity > Severity::Info
    }

    /// Whether it is more than advice, and not silenced.
    pub fn is_problem(&self) -> bool {
        self.answer != Answer::Advice && self.silenced.is_none()
    }

    /// Whether it will degrade the cluster if it lasts.
    pub fn is_watched(&self) -> bool {
        let is_lowered = self.rule().is_some_and(|rule| rule.severity > Severity::Info);
        is_lowered && !self.degrades() && self.is_problem()
    }

    /// Whether some applications are known to be unable to write because of it.
    pub fn stops_writes(&self) -> bool {
        matches!(self.effect.writes, Writes::No | Writes::Partly)
    }

    /// The cluster's state if this were the only finding.
    pub fn state(&self) -> ClusterState {
        match (self.severity, self.answer) {
            (Severity::Info, _) => ClusterState::Healthy,
            (Severity::Warning, _) => ClusterState::Degraded,
            (Severity::Critical, Answer::Unknown) => ClusterState::Unknown,
            (Severity::Critical, _) => ClusterState::Critical,
        }
    }
}

/// What the findings of a view add up to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assessment {
    /// The state that the engine decides by.
    pub engine_state: ClusterState,
    pub writes: Writes,
    /// The same for a client that uses no route.
    pub database_writes: Writes,
    /// The worst answer of each configured part.
    pub parts: BTreeMap<Cow<'static, str>, Answer>,
    /// How far a restore could get when the backup repository was last read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restorable_until: Option<WallTime>,
    /// Since when `engine_state` has been degraded.
    #[serde(skip)]
    pub degraded_since: Option<WallTime>,
    /// When the last write completed, while the primary's fail.
    #[serde(skip)]
    pub failing_since: Option<WallTime>,
    /// The current vitals of each node that has sent them lately.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub vitals: BTreeMap<NodeId, crate::vitals::Vitals>,
    /// What the pending plan would cost now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub costs: Option<crate::cost::Costs>,
    /// The subjects that gave no fresh evidence; `None` stands for all of a part's.
    #[serde(skip)]
    pub unknown: Vec<(Part, Option<String>)>,
}

/// A policy's decision that a finding about one subject only shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    pub code: String,
    pub subject: String,
    pub reason: String,
}

/// A problem that only the engine can see, because it takes the checks of a failover.
#[derive(Clone, Debug)]
pub struct Concern {
    pub code: Code,
    pub subject: String,
    pub problem: Problem,
}

impl Code {
    pub fn concern(self, subject: impl ToString, problem: Problem) -> Concern {
        Concern { code: self, subject: subject.to_string(), problem }
    }
}
