//! Problems outside the databases that would spoil a failover. Each degrades the cluster's state, and
//! raises an alert.

use std::collections::BTreeMap;

use super::Plane;
use crate::model::NodeId;
use crate::model::leader::PlaneRole;
use crate::model::notification::{Condition, EventKind};
use crate::model::outlook::IfDied;
use crate::model::reason::StateReason;
use crate::model::view::{ClusterState, ClusterView};
use crate::plane::drift::Drift;

/// The findings that the warnings rest on.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    pub(super) drift: Drift,
    pub(super) resilience: super::resilience::Resilience,
    /// The subject of the certificate with which each node last connected.
    pub(super) subjects: BTreeMap<NodeId, String>,
    pub(super) links: super::links::LinkHistory,
    pub(super) last_loss: Option<crate::model::WallTime>,
}

impl Plane {
    pub(super) fn compare_settings(&mut self) {
        let (running, now) = (self.running(), self.now());
        self.warnings.drift.compare(&running.setup.cluster, running.sources.texts(), now);
        self.controller.drift = self.warnings.drift.found.clone().map(|(what, _)| what);
    }

    pub(super) fn warnings(&self) -> Vec<Condition> {
        let mut found = Vec::from_iter(self.revision_condition());
        found.extend(self.warnings.drift.condition(&self.config.cluster, self.now()));
        found.extend(self.settings_condition());
        found.extend(self.resilience_conditions());
        let running = self.running();
        found.extend(self.warnings.subjects.iter().map(|(node, subject)| Condition {
            kind: EventKind::ConfigurationDrift,
            subject: node.to_string(),
            problem: running.setup.allowlist.pins().other_subject(node.as_str(), subject),
        }));
        if let Some(term) = &self.storage.term {
            let planes = self.storage.planes.borrow();
            let standby =
                planes.iter().filter(|plane| plane.role == PlaneRole::Standby).find_map(|plane| {
                    Some(format!("{} cannot take over: {}", plane.name, plane.problem.as_ref()?))
                });
            let problems = [
                ("standby", standby),
                ("etcd space", self.storage.space.borrow().clone()),
                ("etcd compaction", term.health().uncompacted.clone()),
            ];
            found.extend(problems.map(|(subject, problem)| Condition {
                kind: EventKind::PlaneProblem,
                subject: subject.into(),
                problem,
            }));
        }
        found
    }

    /// Reports a node that has tried to catch up with the cluster's settings, and could not.
    fn settings_condition(&self) -> Option<Condition> {
        let nodes = &self.controller.engine().view().nodes;
        let reports = || {
            nodes
                .iter()
                .filter_map(|node| Some((&node.node, node.report.as_ref()?.maintenance.as_ref()?)))
        };
        let newest = reports().map(|(_, own)| own.version).max()?;
        let mut lacking = reports().filter(|(_, own)| own.version < newest || own.is_unreadable);
        let problem = lacking.find_map(|(node, own)| {
            Some(format!("{node} lacks the cluster's settings: {}", own.problem.as_ref()?))
        });
        Some(Condition { kind: EventKind::ConfigurationDrift, subject: "settings".into(), problem })
    }

    pub(super) fn show_warnings(&self, view: &mut ClusterView) {
        view.warnings = self.warnings().into_iter().filter_map(|found| found.problem).collect();
        view.warnings.extend(view.links.iter().filter_map(|link| link.warning()));
        let state =
            if view.state == ClusterState::Healthy { ClusterState::Degraded } else { view.state };
        if let Some(why) = self.storage.unwritable() {
            let trouble = format!("NO FAILOVER: {why}");
            let trouble =
                if state == view.state { format!("{trouble}; {}", view.why) } else { trouble };
            view.say(state, StateReason::Plane { trouble });
            view.outlook.if_primary_died =
                IfDied::Words("no failover until etcd accepts writes".into());
            (view.outlook.forecast, view.phase.ways_out) = (None, vec![]);
            view.planes
                .iter_mut()
                .for_each(|plane| plane.problem = Some("etcd refuses writes".into()));
            view.failover_unavailable = Some(why);
        } else if let Some(first) = view.warnings.first().filter(|_| state != view.state) {
            view.say(state, StateReason::Words(first.clone()));
        }
    }
}
