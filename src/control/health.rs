//! Gathers what the findings are computed from, and keeps their history.

use quorate_engine::regions::after_regional_failover;
use quorate_health as health;
use quorate_health::{Facts, History, Sources, Trends};
use quorate_model::event::EventFacts;
use quorate_model::outlook::IfDied;
use quorate_model::protection::Domain;
use quorate_model::queried::QueriedServers;
use quorate_model::record::{Record, RecordKind};
use quorate_model::resilience::{DomainLoss, Places};
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::vitals::Vitals;
use quorate_model::{NodeId, WallTime};

use crate::Controller;

#[derive(Clone, Debug, Default)]
pub(super) struct Health {
    /// `None` unless a plane runs this controller.
    facts: Option<Facts>,
    history: History,
    trends: Trends,
    queried: QueriedServers,
}

impl Controller {
    /// Replaces what the plane knows about itself. No decision depends on it.
    pub fn show_facts(&mut self, facts: Facts) {
        self.health.facts = Some(facts);
    }

    pub(super) fn is_run_by_plane(&self) -> bool {
        self.health.facts.is_some()
    }

    pub fn show_vitals(&mut self, node: NodeId, at: WallTime, vitals: Vitals) {
        self.health.trends.note(node, at, vitals);
    }

    pub fn show_queried(&mut self, servers: QueriedServers) {
        self.health.trends.note_queried(&servers);
        self.health.queried = servers;
    }

    /// Adds to the record of a recovery what keeps the status degraded, which the engine cannot see.
    pub fn qualify_recovery(&self, records: &mut [Record]) {
        for record in records.iter_mut().filter(|record| record.kind() == RecordKind::State) {
            let Some(EventFacts::ClusterChanged { from, to, reason, gist, .. }) = record.facts()
            else {
                continue;
            };
            if to == ClusterState::Healthy && from > to {
                let view = self.assessed();
                let cause = view.causes().into_iter().find(|cause| cause.finding.degrades());
                let remaining = cause.map(|cause| cause.finding.summary);
                record.set_facts(&EventFacts::ClusterChanged { from, to, reason, gist, remaining });
            }
        }
    }

    /// The engine's view with its findings, and everything that they rest on.
    pub(crate) fn assessed(&self) -> ClusterView {
        let (mut view, Health { facts, history, trends, queried }) =
            (self.engine.view().clone(), &self.health);
        (view.probes, view.links) = (self.probes.clone(), self.links.clone());
        (view.residency_violations, view.jobs) = (self.survey().violations(), self.job_statuses());
        view.losses = self
            .engine
            .domain_losses(facts.as_ref().map_or(&Places::default(), |facts| &facts.places));
        let way_back = after_regional_failover(&view).and_then(|(_, way)| way);
        view.phase.recovery_options.extend(way_back);
        facts.iter().for_each(|facts| facts.show(&mut view));
        if let IfDied::Judged(death) = &mut view.outlook.if_primary_died {
            let is_host = |loss: &&DomainLoss| {
                loss.kind == Domain::Node && loss.nodes == [death.node.clone()]
            };
            death.host = view.losses.iter().find(is_host).filter(|_| !death.failed).cloned();
        }
        let sources = Sources {
            engine: Some(&self.engine),
            plane: facts.as_ref(),
            history: Some(history),
            trends: Some(trends),
            queried: Some(queried),
            ignored: &[],
        };
        health::assess(&mut view, sources);
        view
    }

    /// The same, and the history remembers it.
    pub fn assess(&mut self) -> ClusterView {
        let view = self.assessed();
        self.health.history.remember(&view);
        view
    }
}
