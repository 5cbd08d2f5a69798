//! Gathers what only the plane knows about the cluster's health. `health` draws the conclusions.

use std::collections::BTreeMap;

use quorate_health::Facts;
use quorate_model::link::Link;
use quorate_model::region::RegionPlan;
use quorate_model::revision::RevisionState;
use quorate_model::view::ClusterView;
use quorate_model::{NodeId, Span, WallTime};
use quorate_os as os;

use super::Plane;
use crate::drift::Drift;

/// What the plane collects between two views.
#[derive(Debug, Default)]
pub(super) struct Observed {
    pub(super) drift: Drift,
    pub(super) clusters: usize,
    pub(super) exposure: super::exposure::Exposure,
    /// The subject of the certificate with which each node last connected.
    pub(super) subjects: BTreeMap<NodeId, String>,
    /// Why an agent's messages cannot be read, until its next readable report.
    pub(super) unreadable: BTreeMap<NodeId, String>,
    pub(super) link_differences: Vec<(Link, Vec<String>)>,
    pub(super) evacuation: Option<RegionPlan>,
    pub(super) last_loss: Option<WallTime>,
}

impl Plane {
    pub(super) fn compare_settings(&mut self) {
        let running = self.running();
        self.observed.drift.compare(&running.setup.cluster, running.sources.texts());
        self.controller.drift.clone_from(&self.observed.drift.found);
        // A plan names what its target lacks, so the engine has to know.
        let access = self.observed.drift.access(&running.setup.cluster);
        if self.trouble.is_empty() && access != self.controller.engine().differences() {
            self.input(quorate_engine::Input::Differences(access));
        }
    }

    /// The view with its findings, from the facts as they are now.
    pub(super) fn assess(&mut self) -> ClusterView {
        self.controller.show_facts(self.facts());
        self.controller.assess()
    }

    fn facts(&self) -> Facts {
        let running = self.running();
        let observed = &self.observed;
        let (planes, places) = self.planes();
        let other_subject = |(node, subject): (&NodeId, &String)| {
            Some((
                node.clone(),
                running.setup.allowlist.pins().other_subject(node.as_str(), subject)?,
            ))
        };
        let probes = running.probes.iter().map(|probe| probe.interval + probe.timeout);
        let unsettled =
            self.prober.trackers().into_iter().filter(|probe| probe.is_alarming().is_none());
        let has_agents = self.supervision.is_none();
        Facts {
            at: os::wall(),
            chain: self.audit_log.verdict(),
            planes,
            places,
            clusters: observed.clusters,
            channels: self.notifications.notifier.status(),
            revision: running.sources.revision_state().map(|own| RevisionState {
                revoked: Some(self.credentials.revoked_count()),
                ..own
            }),
            store_failure: Some(self.trouble.clone()).filter(|trouble| !trouble.is_empty()),
            etcd_unwritable: self.storage.unwritable(),
            ignored_rbac: self.running.borrow().ignored_rbac.clone(),
            secret_problem: self.storage.secret_problems.borrow().first().cloned(),
            etcd_space: self.storage.space.borrow().clone(),
            etcd_uncompacted: self
                .storage
                .term
                .as_ref()
                .and_then(|term| term.health().uncompacted.clone()),
            unreadable: observed.unreadable.clone(),
            drift: observed.drift.found.clone(),
            has_cluster_drift: observed.drift.has_cluster_difference,
            uncompared: observed
                .drift
                .unreported(&self.config.cluster)
                .filter(|_| has_agents)
                .collect(),
            other_subjects: observed.subjects.iter().filter_map(other_subject).collect(),
            old_keys: self.watch.old_keys.clone(),
            refused: self.watch.repeated_refusals(self.now()),
            unsettled_probes: unsettled.map(|probe| probe.status.name).collect(),
            probe_age_max: Span(probes.max().unwrap_or_default().0 * 3),
            exposure: observed.exposure.time,
            link_differences: observed.link_differences.clone(),
            evacuation: observed.evacuation.clone(),
            error_budget: self.error_budget(),
        }
    }
}
