//! A switchover also pauses the poolers that other clusters have diverted here. Each engine commands only
//! its own agents, so the plane carries the request and the answers between them, in `Peers`.

use quorate_model::NodeId;
use quorate_model::command::{Command, Instruction};
use quorate_model::link::PeerPooler;
use quorate_model::plan::{PlanKind, Step, StepKind};
use quorate_model::route::Pause;

use super::routing::{MARGIN, pause};
use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::Planner;

impl<'a> Planner<'a> {
    pub(crate) fn peer_poolers(&self) -> &'a [PeerPooler] {
        self.plane.peers.as_ref().map_or(&[], |peers| &peers.poolers)
    }

    /// Adds them to a plan's pause.
    pub(crate) fn add_peer_poolers(&self, kind: PlanKind, to: &NodeId, steps: &mut Vec<Step>) {
        if self.peer_poolers().is_empty() {
            return;
        }
        let own = self
            .cluster
            .routes
            .iter()
            .filter_map(|route| Some((&route.name, route.pooler()?.pause_budget)));
        let others = self.peer_poolers().iter().map(|pooler| (&pooler.name, pooler.pause_budget));
        let step = pause(kind, to, own.chain(others).collect());
        steps.retain(|step| step.kind != StepKind::Pause);
        steps.extend(step.map(|step| Step { budget: step.budget + MARGIN, ..step }));
        steps.sort_by_key(|step| step.kind);
    }
}

impl Engine {
    /// The poolers whose agents report that they lead to a peer, and work.
    fn diverted(&self) -> impl Iterator<Item = (&NodeId, PeerPooler)> {
        self.evidence().fresh_reports().flat_map(move |report| {
            self.cluster.routes.iter().filter_map(move |route| {
                let (own, node) = (report.routes.get(&route.name)?, &report.member.node);
                own.diversion.to.as_ref().filter(|_| !matches!(own.result, Some(Err(_))))?;
                let name = format!("{} on {}/{node}", route.name, self.cluster.cluster_id);
                Some((
                    node,
                    PeerPooler {
                        name,
                        pause_budget: route.pooler()?.pause_budget,
                        pause: own.pause.clone(),
                    },
                ))
            })
        })
    }

    pub fn diverted_poolers(&self) -> Vec<PeerPooler> {
        self.diverted().map(|(_, pooler)| pooler).collect()
    }

    /// Pauses and resumes them as the peer's plan needs it.
    pub(crate) fn pause_for_peer(&self, decision: &mut DecisionBuilder) {
        let Some((plan, is_needed)) = self.peers().and_then(|peers| peers.pause.as_ref()) else {
            return;
        };
        // A second pause would end that of the cluster's own diversion, and void its drain.
        if self.durable.run.as_ref().is_some_and(|run| run.plan.diversion.is_some()) {
            return;
        }
        for (node, pooler) in self.diverted() {
            let plan = plan.clone();
            let id = format!("{}/peer/{}/{is_needed}", self.cluster.cluster_id, plan.short());
            let instruction = match pooler.pause.filter(|(paused, _)| *paused == plan) {
                None if *is_needed => Instruction::PauseForPeer { plan },
                Some((_, Pause::Draining | Pause::Paused)) if !is_needed => {
                    Instruction::Unpause { plan }
                }
                _ => continue,
            };
            decision.repeat(node.clone(), Command { id, instruction });
        }
    }
}
