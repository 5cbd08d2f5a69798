//! Keeps the live figures for the pending plan, and turns them into its warnings.

use std::collections::BTreeMap;

use quorate_engine::planning::costs::Readings;
use quorate_model::cost::{Costs, Workload, WorkloadReply, WorkloadRequest};
use quorate_model::wording::joined;
use quorate_model::{ClusterId, Digest, NodeId, Span, Timestamp, rules};
use quorate_presentation as presentation;
use serde_json::json;

use crate::{Controller, Transaction};

/// How often the agents are asked while a plan is pending.
const INTERVAL: Span = Span::secs(2);
/// An older reading is no evidence.
const FRESH: Span = Span::secs(8);
/// How long the first answers are waited for.
const FIRST_ANSWER_MAX: Span = Span::secs(5);

#[derive(Clone, Debug, Default)]
pub(super) struct LiveFigures {
    asked: Option<Asked>,
    workloads: BTreeMap<NodeId, (Timestamp, Result<Workload, String>)>,
    lacks: BTreeMap<ClusterId, Vec<String>>,
}

#[derive(Clone, Debug)]
struct Asked {
    plan: Digest,
    first: Timestamp,
    last: Timestamp,
}

impl Controller {
    /// The request that is due to the agents.
    pub fn workload_request(&mut self, now: Timestamp) -> Option<WorkloadRequest> {
        let pending = self.engine.snapshot().pending.as_ref()?;
        let figures = &mut self.figures;
        let asked = figures.asked.as_ref().filter(|asked| asked.plan == pending.digest);
        if asked.is_some_and(|asked| now.since(asked.last) < INTERVAL) {
            return None;
        }
        if asked.is_none() {
            figures.workloads.clear();
        }
        let first = asked.map_or(now, |asked| asked.first);
        figures.asked = Some(Asked { plan: pending.digest.clone(), first, last: now });
        let (nodes, has_size) = self.engine.workloads_needed(&pending.plan);
        (!nodes.is_empty()).then(|| WorkloadRequest { plan: pending.digest.clone(), has_size })
    }

    pub fn show_workload(&mut self, node: NodeId, at: Timestamp, (plan, reading): WorkloadReply) {
        if self.figures.asked.as_ref().is_some_and(|asked| asked.plan == plan) {
            self.figures.workloads.insert(node, (at, reading));
        }
    }

    /// Sets what each linked cluster, and this one, lacks to serve the other's clients.
    pub fn show_lacks(&mut self, lacks: BTreeMap<ClusterId, Vec<String>>) {
        self.figures.lacks = lacks;
    }

    /// The assessment of the pending plan.
    pub(super) fn costs(&self) -> Option<Costs> {
        let snapshot = self.engine.snapshot();
        let pending = snapshot.pending.as_ref()?;
        let LiveFigures { asked, workloads, lacks } = &self.figures;
        let asked = asked.as_ref().filter(|asked| asked.plan == pending.digest);
        let fresh = workloads
            .iter()
            .filter(|(_, (at, _))| asked.is_some() && snapshot.at.since(*at) <= FRESH);
        let workloads =
            BTreeMap::from_iter(fresh.map(|(node, (_, own))| (node.clone(), own.clone())));
        let readings = self.is_run_by_plane().then_some(Readings { workloads: &workloads, lacks });
        let costs = self.engine.costs(&pending.plan, readings);
        let (needed, _) = self.engine.workloads_needed(&pending.plan);
        let is_reading = readings.is_some()
            && asked.is_none_or(|asked| snapshot.at.since(asked.first) < FIRST_ANSWER_MAX)
            && needed.iter().any(|node| !workloads.contains_key(node));
        let warnings = presentation::costs::warnings(&costs);
        Some(Costs { plan: pending.digest.clone(), warnings, is_reading })
    }

    /// Records the warnings with which the pending plan is executed.
    pub(super) fn record_costs(&self, transaction: &mut Transaction, who: &str) {
        if let Some(Costs { plan, warnings, .. }) =
            self.costs().filter(|it| !it.warnings.is_empty())
        {
            let lines = joined(warnings.iter().map(|warning| &warning.text), "; ");
            let text = format!("plan {} was confirmed with warnings: {lines}", plan.short());
            self.audit(
                transaction,
                rules::WARNED,
                who,
                &text,
                json!({"plan": plan, "warnings": warnings}),
            );
        }
    }
}
