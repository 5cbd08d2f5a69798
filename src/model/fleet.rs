//! The clusters of one plane, as a list.

use serde::{Deserialize, Serialize};

use crate::state::{ClusterState, Phase, Verdict};
use crate::view::ClusterView;
use crate::{ClusterId, NodeId};

/// One cluster in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSummary {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// Its state.
    pub state: ClusterState,
    /// The reason for the state.
    pub why: String,
    /// The phase of its role change; `None` if the plane is not managing it.
    pub phase: Option<Phase>,
    /// Its primary, if it has one.
    pub primary: Option<NodeId>,
    /// How many nodes are healthy.
    pub healthy_nodes: usize,
    /// How many nodes it has; 0 if that is unknown.
    pub total_nodes: usize,
    /// Its violations of data residency, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) violation: Option<String>,
    /// Whether its database accepts writes, but no route leads to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unrouted: bool,
}

impl ClusterSummary {
    /// The summary of a view.
    pub fn of(view: &ClusterView) -> Self {
        Self {
            cluster: view.cluster.clone(),
            state: view.state,
            why: view.messages(),
            phase: Some(view.phase.phase),
            primary: view.primary.clone(),
            healthy_nodes: view
                .nodes
                .iter()
                .filter(|node| node.verdict == Verdict::Healthy)
                .count(),
            total_nodes: view.nodes.len(),
            violation: crate::residency::describe(&view.residency_violations),
            unrouted: view.is_unrouted(),
        }
    }

    /// A cluster that the plane is not managing at the moment.
    pub fn unknown(cluster: ClusterId, why: String) -> Self {
        let state = ClusterState::Unknown;
        let why = format!("failover is unavailable: {why}");
        Self {
            cluster,
            state,
            why,
            phase: None,
            primary: None,
            healthy_nodes: 0,
            total_nodes: 0,
            violation: None,
            unrouted: false,
        }
    }
}

/// How a plane's directory of clusters differs from the clusters that it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClustersChange {
    /// The clusters that are new.
    pub added: Vec<ClusterId>,
    /// The clusters that are gone.
    pub removed: Vec<ClusterId>,
}
