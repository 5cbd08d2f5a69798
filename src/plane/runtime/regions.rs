//! The main loop's part in regions: it advances an evacuation, and records replication that crosses
//! regions.

use std::collections::BTreeMap;

use quorate_model::residency::Transfer;
use quorate_model::{NodeId, rules};
use quorate_os as os;
use quorate_store::StoreError;

use super::Plane;
use super::reload::document;
use crate::clusters::Clusters;

/// The store's document.
const TRANSFERS: &str = "transfers";

/// The last recorded transfer to each standby.
pub(super) type Transfers = BTreeMap<NodeId, Transfer>;

impl Plane {
    /// Called on a timer.
    pub(super) fn tend_evacuation(&mut self, clusters: &Clusters) {
        let cluster = self.controller.engine().cluster();
        let can_move = cluster.regions.len() > 1 || !cluster.links.is_empty();
        self.observed.evacuation =
            can_move.then(|| clusters.evacuation_advice(&cluster.cluster_id, os::now())).flatten();
        if !self.controller.needs_others() {
            return;
        }
        let views = clusters.views();
        let own = &self.config.cluster.cluster_id;
        let others: Vec<_> =
            views.iter().map(|view| &**view).filter(|view| view.cluster != *own).collect();
        let decision = self.controller.observe_others(self.now(), os::wall(), &others);
        if !decision.is_empty() {
            self.settle(decision);
        }
    }

    pub(super) fn resume_transfers(&mut self) -> Result<(), StoreError> {
        self.transfers = self.stored(TRANSFERS)?.unwrap_or_default();
        Ok(())
    }

    /// Records each transfer when it begins, and when its source or its legal basis changes. Called on
    /// a timer; it writes nothing while a plan runs.
    pub(super) fn record_transfers(&mut self) {
        let engine = self.controller.engine();
        let (cluster, state) = (engine.cluster(), engine.snapshot());
        if cluster.regions.len() < 2 || state.run.is_some() {
            return;
        }
        let view = engine.view();
        let Some(primary) = view.primary.as_ref().and_then(|node| cluster.node(node)) else {
            return;
        };
        let standbys = view.nodes.iter().filter(|node| node.lag_bytes.is_some());
        let standbys = standbys.filter_map(|node| cluster.node(&node.node));
        let transfer =
            |standby| Transfer::between((primary, standby), cluster, engine.policy(), os::wall());
        for transfer in standbys.filter_map(transfer).collect::<Vec<_>>() {
            if self.transfers.get(&transfer.node) == Some(&transfer) {
                continue;
            }
            let rule = (rules::REPLICATES_ACROSS, "residency");
            let data = serde_json::json!({ "transfer": transfer });
            let decision = self.controller.note_as(
                self.now(),
                os::wall(),
                rule,
                "plane",
                transfer.to_string(),
                data,
            );
            let mut recorded = self.transfers.clone();
            recorded.insert(transfer.node.clone(), transfer);
            if self.settle_with(decision, Some(document(TRANSFERS, &recorded))) {
                self.transfers = recorded;
            }
        }
    }
}
