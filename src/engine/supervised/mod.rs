//! The engine's part for a cluster that Patroni, Sentinel or etcd runs.
//!
//! An `Observation` from the tool replaces the agents' reports. The engine starts nothing
//! automatically. `state` derives the verdicts and the view, and `checks` judges the candidates.
//! An operator's switchover is a `procedure`.

mod checks;
pub(super) mod state;

use std::collections::BTreeMap;

use quorate_model::supervised::{Attempt, Event, Observation, Tool};
use quorate_model::{Digest, NodeId, Timestamp, freshness};
use serde::{Deserialize, Serialize};

use crate::Engine;
use crate::handlers::{Assessor, Evidence, Planner};

/// What the tool reported last.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Supervision {
    observed: Option<(Observation, Timestamp)>,
    /// When each listed member last answered. Only the view uses it, so the journal leaves it out.
    #[serde(skip)]
    answered: BTreeMap<NodeId, Timestamp>,
    /// Why the last poll failed; empty if it did not.
    trouble: String,
    /// The plan that this process has sent to the tool, and the result once there is one.
    pub(super) sent: Option<(Digest, Option<Attempt>)>,
}

impl Supervision {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Engine {
    /// The tool that runs the cluster; `None` if quorate's agents do.
    pub fn supervisor(&self) -> Option<Tool> {
        self.evidence().supervisor()
    }
}

impl Evidence<'_> {
    pub(crate) fn supervisor(&self) -> Option<Tool> {
        self.cluster.supervisor.as_ref().map(|supervisor| supervisor.tool)
    }
}

impl Assessor<'_> {
    pub(super) fn receive_supervisor_event(&mut self, event: Event) {
        let known = &mut self.supervision;
        match event {
            Event::Observed(Ok(observation)) => {
                known.answered.retain(|node, _| observation.server(node).is_some());
                let answering = observation.servers.iter().filter(|server| server.has_answered());
                known.answered.extend(answering.map(|server| (server.node.clone(), self.now)));
                (known.observed, known.trouble) = (Some((*observation, self.now)), String::new());
            }
            Event::Observed(Err(why)) => known.trouble = why,
            Event::Attempted(plan, attempt) => {
                if let Some((_, result)) = known.sent.as_mut().filter(|(sent, _)| *sent == plan) {
                    *result = Some(attempt);
                }
            }
        }
    }
}

impl<'a> Planner<'a> {
    pub(super) fn observation(&self) -> Option<&'a Observation> {
        let (observation, at) = self.supervision.observed.as_ref()?;
        (self.now.since(*at) < freshness::SUPERVISOR).then_some(observation)
    }
}

#[cfg(test)]
mod tests;
