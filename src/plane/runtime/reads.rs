//! Writes the agents' reads of queries and logs to the audit log, each once.

use std::collections::BTreeMap;

use quorate_model::reads::{Read, Reads};
use quorate_model::text::{counted, visible};
use quorate_model::{NodeId, rules};
use quorate_os as os;
use quorate_store::StoreError;

use super::Plane;
use super::reload::document;

/// The store's document.
const RECORDED: &str = "reads";

#[derive(Default)]
pub(super) struct ReadRecords {
    pub(super) received: BTreeMap<NodeId, Reads>,
    /// The last that was recorded for each node.
    recorded: BTreeMap<NodeId, Read>,
}

impl Plane {
    pub(super) fn resume_reads(&mut self) -> Result<(), StoreError> {
        self.reads.recorded = self.stored(RECORDED)?.unwrap_or_default();
        Ok(())
    }

    /// Called on a timer. It records one read, so that a backlog delays no decision.
    pub(super) fn record_reads(&mut self) {
        let ReadRecords { received, recorded } = &mut self.reads;
        received.retain(|node, reads| reads.after(recorded.get(node)).is_some());
        let Some((node, reads)) = received.first_key_value() else { return };
        let Some((read, dropped)) = reads.after(recorded.get(node)) else { return };
        if self.storage.unwritable().is_some() {
            return;
        }
        let who = format!("{:.128}", visible(&read.who));
        let mut text =
            format!("{who} read {:.64} of {node} at {}", visible(&read.what), read.at.seconds());
        if dropped > 0 {
            text +=
                &format!("; the agent had dropped {}", counted(dropped as usize, "earlier read"));
        }
        let data = serde_json::json!({"node": node, "at": read.at.rfc3339(), "dropped": dropped});
        let mut recorded = recorded.clone();
        recorded.insert(node.clone(), read.clone());
        let rule = (rules::NODE_READ, "read");
        let decision = self.controller.note_as(self.now(), os::wall(), rule, &who, text, data);
        if self.settle_with(decision, Some(document(RECORDED, &recorded))) {
            self.reads.recorded = recorded;
        }
    }
}
