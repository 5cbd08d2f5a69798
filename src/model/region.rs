//! A region's health over all clusters, and what should be done about it.

use serde::{Deserialize, Serialize};

use crate::ClusterId;

/// The health of one region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RegionHealth {
    /// Its name.
    pub region: String,
    /// Whether its score is known and at least 0.5.
    pub healthy: bool,
    /// The mean health score of its nodes, from 0 to 1; `None` if none is known.
    pub score: Option<f64>,
    /// Its nodes and probes that are not healthy, each with the reason.
    pub failed_checks: Vec<String>,
    /// When the oldest of the views behind it was made, in RFC 3339.
    pub last_check_time: String,
    /// How many nodes it has.
    pub nodes: usize,
    /// How many clusters have their primary in it, or had when it failed.
    pub primaries: usize,
    /// The recommendation. Nothing starts automatically because of it.
    pub plan: RegionPlan,
}

/// What to do about a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegionDecision {
    /// Its score is below 0.2: evacuate it now.
    Immediate,
    /// Its score is below 0.5: evacuate it while it still works.
    Graceful,
    /// It has recovered, and clusters that prefer it can return.
    Failback,
    /// Nothing.
    NoAction,
}

/// How much data a recommendation may lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossRisk {
    /// Only switchovers, or failovers that are proved to lose nothing.
    None,
    /// The loss is bounded, and within each cluster's limit on lag.
    Minimal,
    /// The loss is bounded, but larger.
    Moderate,
    /// The loss is unknown.
    High,
}

/// A recommendation for a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionPlan {
    /// The region that the primaries would leave.
    pub source_region: String,
    /// Where they would go; `None` if there is no action, or no region is healthy enough.
    pub target_region: Option<String>,
    /// What to do.
    pub decision: RegionDecision,
    /// Why.
    pub reason: String,
    /// The clusters that would move.
    pub clusters: Vec<ClusterId>,
    /// An upper estimate: for each wave of two, the longer `max_failover_time_s`.
    pub estimated_duration_seconds: u64,
    /// The worst risk among the clusters.
    pub data_loss_risk: LossRisk,
}

impl RegionDecision {
    /// The label to display.
    pub fn word(self) -> &'static str {
        match self {
            Self::Immediate => "immediate",
            Self::Graceful => "graceful",
            Self::Failback => "failback",
            Self::NoAction => "no action",
        }
    }
}

impl RegionHealth {
    /// How the failed check of a probe begins. No cluster's name contains a space.
    pub const PROBE: &str = "probe ";

    pub fn healthy_nodes(&self) -> String {
        let failed = self.failed_checks.iter().filter(|check| !check.starts_with(Self::PROBE));
        format!("{} of {}", self.nodes.saturating_sub(failed.count()), self.nodes)
    }

    /// The score with two decimals, rounded down, or `unknown`.
    pub fn score_text(&self) -> String {
        self.score.map_or("unknown".into(), |score| {
            format!("{:.2}", (score * 100.0 + 1e-6).floor() / 100.0)
        })
    }
}
