//! The typed facts of an audit record, which people and code read instead of its sentence.

pub mod objects;
mod old_records;
mod server;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use server::ServerChange;
pub use server::ServerEvent;

use crate::backup::BackupTask;
use crate::loss::LossAssessment;
use crate::notification::EventKind;
use crate::plan::PlanKind;
use crate::record::Record;
use crate::state::{ClusterState, Verdict};
use crate::{NodeId, WallTime};

/// The key of the facts in a record's `data`.
const KEY: &str = "facts";

/// What a record says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum EventFacts {
    NodeChanged {
        node: NodeId,
        from: Verdict,
        to: Verdict,
        reason: String,
        /// The reason in the fewest words.
        #[serde(default)]
        gist: String,
    },
    /// The state that the engine decides by, which leaves out probes, links and vitals.
    ClusterChanged {
        from: ClusterState,
        to: ClusterState,
        reason: String,
        /// The reason in the fewest words.
        #[serde(default)]
        gist: String,
        /// The problem that keeps the status degraded, although the engine's state is healthy.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        remaining: Option<String>,
    },
    /// A node became primary without a plan.
    RoleTaken {
        node: NodeId,
        has_resumed: bool,
    },
    PlanEnded(PlanEnd),
    ApprovalsNeeded {
        count: usize,
        /// It replaces a plan that had approvals.
        is_replacement: bool,
    },
    BackupDone {
        node: NodeId,
        task: BackupTask,
    },
    BackupFailed {
        task: BackupTask,
    },
    Refused {
        request: RefusedKind,
    },
    /// An agent found something unexpected, which `data.found` describes.
    Found {
        node: NodeId,
        #[serde(default)]
        gist: String,
    },
    Server {
        node: NodeId,
        /// By the node's clock. The record may be up to a minute later.
        at: WallTime,
        change: ServerChange,
        /// A plan was running, or had just ended.
        is_planned: bool,
    },
    /// An operator drained, undrained or restarted a node.
    #[serde(rename = "node_order")]
    NodeRequest {
        node: NodeId,
    },
    Alert(AlertFacts),
    Runbook {
        what: String,
    },
}

/// The result of a plan. Only a verification measures the outage and the loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanEnd {
    pub kind: PlanKind,
    pub outage_ms: Option<u64>,
    /// The outage began before this plane led.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outage_is_lower_bound: bool,
    pub loss: Loss,
    /// What became of the logical slots, unless all were kept.
    pub slots: Option<String>,
    pub confidence: Option<u64>,
}

/// A data-loss assessment without its proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Loss {
    None,
    AtMostBytes(u64),
    Unknown,
}

impl Loss {
    pub fn of(assessment: Option<&LossAssessment>) -> Self {
        match assessment {
            Some(LossAssessment::None { .. }) => Self::None,
            Some(LossAssessment::AtMost { bytes, .. }) => Self::AtMostBytes(*bytes),
            Some(LossAssessment::Unknown { .. }) | None => Self::Unknown,
        }
    }
}

/// The refused requests that a drill tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusedKind {
    RoleChange,
    /// A runbook's task was marked done before its condition held.
    UnfinishedTask,
    Other,
}

/// An alert that was raised or cleared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertFacts {
    pub kind: EventKind,
    /// The code of its finding, if that is known.
    pub code: Option<String>,
    pub subject: String,
    /// The finding's summary; `None` if the alert was cleared.
    pub problem: Option<String>,
    /// Another finding explained it when it was raised.
    pub is_consequence: bool,
}

impl EventFacts {
    /// The facts of a record. One of an earlier release has them only in its sentence.
    pub fn read(kind: &str, actor: &str, text: &str, data: &Value) -> Option<Self> {
        let facts = match data.get(KEY) {
            // A later release may know more kinds.
            Some(facts) => Self::deserialize(facts).ok(),
            None => old_records::parse(kind, actor, text, data),
        };
        facts.map(|facts| old_records::with_gist(facts, data))
    }

    /// `data`, which is an object or null, with these facts.
    pub fn added_to(&self, mut data: Value) -> Value {
        data[KEY] = serde_json::json!(self);
        data
    }
}

impl Record {
    pub fn facts(&self) -> Option<EventFacts> {
        EventFacts::read(&self.kind, &self.actor, &self.text, &self.data)
    }

    pub fn set_facts(&mut self, facts: &EventFacts) {
        self.data = facts.added_to(self.data.take());
    }
}
