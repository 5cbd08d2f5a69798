//! Writes what the agents found, and what happened to their servers, to the audit log.

use quorate_model::event::EventFacts;
use quorate_model::observation::{Found, NodeReport};
use quorate_model::{NodeId, Span, WallTime, rules};

use crate::decision::DecisionBuilder;
use crate::handlers::Assessor;

/// A server that changes this soon after a plan is taken to follow it.
const PLAN_ECHO: Span = Span::secs(60);

impl Assessor<'_> {
    /// Records each change once.
    pub(super) fn record_unexpected_changes(&mut self, decision: &mut DecisionBuilder) {
        let reports =
            self.nodes.iter().filter_map(|(node, one)| Some((node, one.report.as_ref()?)));
        let news = Vec::from_iter(reports.flat_map(|(node, report)| {
            self.news(node, report).into_iter().map(|(found, facts)| (node.clone(), found, facts))
        }));
        for (node, found, facts) in news {
            let text = format!("{node}: {}: {}", found.what, found.done);
            let data = facts.added_to(serde_json::json!({ "found": found }));
            self.evidence().note(decision, rules::FOUND, "plane", "found", text, data);
            let seen = self.durable.found.entry(node).or_insert(found.at);
            *seen = found.at.max(*seen);
        }
    }

    fn news(&self, node: &NodeId, report: &NodeReport) -> Vec<(Found, EventFacts)> {
        let is_new = |at: WallTime| self.durable.found.get(node).is_none_or(|seen| *seen < at);
        let redis = report.resource.companion.iter().flat_map(|redis| &redis.facts.found);
        let logical = report.logical.iter().flat_map(|logical| &logical.changes);
        let found = (report.resource.found.iter().chain(redis).chain(logical))
            .filter(|found| is_new(found.at))
            .map(|found| {
                (found.clone(), EventFacts::Found { node: node.clone(), gist: found.what.gist() })
            });
        let ended = self.durable.last_run.as_ref().and_then(|run| run.ended);
        let events = report.resource.events.iter().filter(|event| is_new(event.noticed));
        let events = events.filter_map(|event| {
            let is_planned = self.durable.run.is_some()
                || ended.is_some_and(|ended| event.at < ended + PLAN_ECHO);
            Some((event.found()?, event.facts(node.clone(), is_planned)))
        });
        found.chain(events).collect()
    }
}
