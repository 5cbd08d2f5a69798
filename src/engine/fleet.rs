//! Many clusters on one control plane, with one independent engine each.
//!
//! The engines share only one check. If many nodes of several clusters become unreachable at once,
//! the plane itself is probably partitioned, so automatic role changes are paused.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::observation::NodeReport;
use quorate_model::state::Phase;
use quorate_model::{ClusterId, Member, NodeId, Span, Timestamp, WallTime};

use crate::evidence::detector::Silence;
use crate::evidence::node::NodeEvidence;
use crate::evidence::observers;
use crate::handlers::Evidence;
use crate::{Decision, Engine, Input};

/// How often the fleet is checked for mass silence.
const CHECK_INTERVAL: Span = Span::secs(1);
/// The percentage of silent nodes at which the plane suspects its own connectivity.
const SUSPECT_PER_CENT: usize = 33;
/// Silence in fewer clusters than this is no evidence against the plane.
const CLUSTERS_MIN: usize = 3;
/// A node that has been silent for longer did not fail together with the others.
const AT_ONCE: Span = Span::secs(60);

/// Why the plane should suspect its own network, given each cluster's
/// [`Engine::unexplained_silence`]; `None` if it should not.
pub fn suspicion(clusters: impl Iterator<Item = (usize, usize)>) -> Option<String> {
    let (silent, nodes, clusters) = clusters
        .fold((0, 0, 0), |(silent, nodes, clusters), (s, n)| {
            (silent + s, nodes + n, clusters + usize::from(s > 0))
        });
    (silent * 100 >= nodes * SUSPECT_PER_CENT && clusters >= CLUSTERS_MIN).then(|| {
        format!(
            "{silent} of {nodes} nodes in {clusters} clusters became unreachable at once: this plane \
             may be partitioned"
        )
    })
}

impl Evidence<'_> {
    /// In a fleet, a failover starts only in an evaluation before which this held.
    pub(super) fn is_about_to_fail_over(&self) -> bool {
        let report = |holder: &Member| self.nodes.get(&holder.node)?.report.as_ref();
        // A primary that has stepped down is replaced in the same decision.
        let has_stepped_down = self.is_released()
            || self.durable.holder.as_ref().and_then(report).is_some_and(|r| r.holding.is_none());
        let is_frozen = |report: &NodeReport| report.resource.strain.frozen_volume().is_some();
        self.durable.run.is_none()
            && (has_stepped_down
                || self.durable.holder.as_ref().and_then(report).is_some_and(is_frozen)
                || !matches!(self.durable.phase, Phase::Steady | Phase::Stabilising))
    }
}

impl Engine {
    /// Whether the next evaluation may start a failover.
    pub fn is_about_to_fail_over(&self) -> bool {
        self.evidence().is_about_to_fail_over()
    }

    /// The number of nodes that the plane has recently stopped hearing, and the number of all nodes.
    /// A node does not count if its peers report that they have lost it too, because then the plane's
    /// network is not the cause.
    pub fn unexplained_silence(&self, now: Timestamp) -> (usize, usize) {
        let unexplained = |(node, evidence): &(&NodeId, &NodeEvidence)| {
            let is_silent = evidence.age(now).is_some_and(|age| age < AT_ONCE)
                && evidence.detector.silence(now) >= Silence::Suspect;
            // The first vote is the plane's own.
            is_silent && {
                let votes = observers::votes(&self.cluster, &self.nodes, node, now);
                votes.len() == 1 || votes.iter().any(|(_, sees)| *sees)
            }
        };
        (self.nodes.iter().filter(unexplained).count(), self.nodes.len())
    }
}

/// The engines of many clusters, and their wake-up times.
#[derive(Debug, Default)]
pub struct Fleet {
    engines: BTreeMap<ClusterId, Engine>,
    wakeups: BTreeSet<(Timestamp, ClusterId)>,
    checked: Timestamp,
    paused: bool,
}

impl Fleet {
    /// Adds a cluster's engine.
    pub fn insert(&mut self, engine: Engine) {
        let id = engine.cluster().cluster_id.clone();
        self.wakeups.insert((engine.next_wakeup().0, id.clone()));
        self.engines.insert(id, engine);
    }

    /// Which engine has to be woken next, and when.
    pub fn next_wakeup(&self) -> Option<(Timestamp, &ClusterId)> {
        self.wakeups.first().map(|(at, id)| (*at, id))
    }

    /// Passes one input to a cluster's engine; `None` if the cluster is not in the fleet.
    pub fn handle(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        cluster: &ClusterId,
        input: Input,
    ) -> Option<Decision> {
        let engine = self.engines.get_mut(cluster)?;
        let before = engine.next_wakeup().0;
        let decision = engine.handle(now, wall, input);
        let after = engine.next_wakeup().0;
        if after != before {
            self.wakeups.remove(&(before, cluster.clone()));
            self.wakeups.insert((after, cluster.clone()));
        }
        Some(decision)
    }

    /// Pauses or resumes automatic role changes by the number of silent nodes, and returns each
    /// engine's decision when that changes. Call it on every wake-up; it checks at most once a
    /// second.
    pub fn guard(&mut self, now: Timestamp, wall: WallTime) -> Vec<(ClusterId, Decision)> {
        if now.since(self.checked) < CHECK_INTERVAL || self.engines.len() < CLUSTERS_MIN {
            return vec![];
        }
        self.checked = now;
        let suspected =
            suspicion(self.engines.values().map(|engine| engine.unexplained_silence(now)));
        if suspected.is_some() == self.paused {
            return vec![];
        }
        self.paused = suspected.is_some();
        let why = suspected.unwrap_or_default();
        let ids: Vec<ClusterId> = self.engines.keys().cloned().collect();
        let mut decisions = vec![];
        for id in ids {
            if let Some(decision) = self.handle(now + Span(1), wall, &id, Input::Fleet(why.clone()))
            {
                decisions.push((id, decision));
            }
        }
        decisions
    }
}
