//! Logical replication: whether slots follow the primary, and what an agent reports about it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Digest;
use crate::link::{Diversion, LinkReport};
use crate::message::Message;
use crate::observation::{Found, NodeReport};
use crate::readiness::Slot;

/// What happens to logical slots in a role change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SlotPolicy {
    /// Standbys hold a copy of each slot.
    Keep,
    /// The same, and a switchover that would lose one is refused.
    Required,
    /// Standbys hold no copies, and a role change loses the slots.
    Discard,
}

/// What an agent reports about logical replication.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogicalReport {
    /// Why this standby lacks a copy of a slot.
    pub copy_problem: Option<Message>,
    /// What the agent has changed lately, for the audit log.
    pub changes: Vec<Found>,
    /// This cluster's end of each link, on a primary.
    pub links: BTreeMap<String, LinkReport>,
    pub diversion: Diversion,
    /// Why `diversion` is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diversion_problem: Option<Message>,
    /// Whether this agent would accept an automatic diversion now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stranded: bool,
    /// The last plan for which it waited for the links, and the result once there is one.
    pub drain: Option<(Digest, Option<Result<(), String>>)>,
}

impl NodeReport {
    /// The logical slots that can still be read.
    pub fn logical_slots(&self) -> impl Iterator<Item = &Slot> {
        let all = self.resource.serving.iter().flat_map(|serving| &serving.slots);
        all.filter(|slot| slot.logical && !slot.lost)
    }

    pub fn logical_slot(&self, name: &str) -> Option<&Slot> {
        self.logical_slots().find(|slot| slot.name == name)
    }
}
