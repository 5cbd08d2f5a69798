//! The engine's in-memory state, grouped by concern.
//!
//! Journal checkpoints store these fields directly under the engine, with their original names:
//! the parts are flattened, and a renamed field keeps its key.

use std::collections::{BTreeMap, VecDeque};

use quorate_model::loss::DurabilityWarning;
use quorate_model::observation::{Certificate, DiskSpace};
use quorate_model::outlook::{ForecastView, Rehearsed};
use quorate_model::{Epoch, NodeId, Span, SyncSet, Timestamp};
use serde::{Deserialize, Serialize};

use crate::planning::stalemate::Stalemate;

/// How many measured outages are kept.
const OUTAGES_MAX: usize = 16;

/// What the engine knows about the plane that runs it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PlaneState {
    /// When this plane started, or its last stall ended.
    pub(super) started: Timestamp,
    /// Whether `started` marks the end of a stall of this plane rather than its start.
    pub(super) stalled: bool,
    /// Why the fleet pauses automatic role changes; empty if it does not, `None` outside a fleet.
    pub(super) fleet_pause: Option<String>,
    /// The remaining validity of the plane's own certificates.
    #[serde(default)]
    #[serde(rename = "own_certificates")]
    pub(super) certificates: Vec<Certificate>,
    /// The free disk space in the plane's state directory.
    #[serde(rename = "own_room")]
    pub(super) disk_space: Option<DiskSpace>,
    /// What the plane has found by comparing the servers' settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) differences: Vec<quorate_model::drift::Difference>,
    /// The host that it shares with a node, and whether it is the only plane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) plane_host: Option<(String, bool)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) peers: Option<quorate_model::link::Peers>,
}

/// What was last seen of the primary, which is all that remains once it has failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PrimaryHistory {
    /// When the primary last reported that it holds the lease.
    pub(super) last_writable: Timestamp,
    /// While its test writes fail or wait: when the last one completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) failing_since: Option<Timestamp>,
    /// When a primary's server was last seen accepting writes; `None` if not since the start.
    pub(super) last_open: Option<Timestamp>,
    /// When the newest epoch became known.
    pub(super) epoch_since: Timestamp,
    /// Since when the primary's health score has been below `graceful_below`.
    pub(super) low_since: Option<Timestamp>,
    /// Whether a healthy primary was seen holding its lease since the start.
    #[serde(rename = "started_calm")]
    pub(super) seen_healthy: bool,
    /// The synchronous set that the last primary reported.
    #[serde(rename = "last_sync")]
    pub(super) sync: Option<SyncSet>,
    /// The last durability warning that the primary reported.
    #[serde(rename = "last_doubt")]
    pub(super) warning: DurabilityWarning,
}

impl PrimaryHistory {
    /// Forgets what applied only to the previous primary.
    pub(super) fn begin_epoch(&mut self, now: Timestamp) {
        (self.epoch_since, self.low_since, self.warning) =
            (now, None, DurabilityWarning::default());
        self.failing_since = None;
    }

    /// When an outage began. A crash or a lost host is seen at once, but a hung server keeps its lease.
    pub(super) fn last_write(&self) -> Timestamp {
        self.failing_since.unwrap_or(self.last_writable)
    }
}

/// When the next automatic role change may start, and why the last one did not.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Triggers {
    /// The earliest time for the next failover attempt.
    pub(super) retry_at: Timestamp,
    /// The earliest time for the next automatic switchover or failback.
    pub(super) planned_at: Timestamp,
    /// Since when the engine has waited for the standbys' final WAL positions.
    pub(super) gathering_since: Option<Timestamp>,
    /// When the primary was declared failed.
    pub(super) failed_at: Option<Timestamp>,
    /// Since when a failover that may lose commits has waited for the former primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) awaits_former_since: Option<Timestamp>,
    /// When a primary with a frozen volume was last told to end its lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ended_lease_at: Option<Timestamp>,
    /// The epoch and the agent process of the former primary that was last told to resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) told_to_resume: Option<(quorate_model::Epoch, u64)>,
    /// Since when no standby can reach the port of the running primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) blocked_since: Option<Timestamp>,
    /// Since when reachable agents have disagreed on the traffic shares.
    pub(super) apart_since: Option<Timestamp>,
    /// Why no plan could be made or started; empty if nothing was refused.
    pub(super) refusal: String,
    /// The same for an automatic diversion.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) diversion_refusal: String,
}

/// The results of recent attempts to change the primary.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Attempts {
    /// How many commands of automatic plans the agents refused in a row.
    pub(super) refused_in_a_row: u32,
    /// Candidates that abandoned a promotion, with the epoch. Other candidates are tried first.
    pub(super) given_up: Vec<(Epoch, NodeId)>,
    /// Candidates that repeatedly won the vote and then refused to promote.
    pub(super) stalemate: Stalemate,
    /// Voters that withheld their grant: how many times in a row, and when last.
    pub(super) withheld: BTreeMap<NodeId, (u32, Timestamp)>,
    /// When a candidate was last told to drop a plan that has ended.
    pub(super) disarmed: Timestamp,
    /// The measured downtime of recent role changes, oldest first.
    pub(super) outages: VecDeque<Span>,
    /// The id of the last verification command that an operator requested.
    pub(super) verify_asked: String,
}

impl Attempts {
    /// Forgets the failed attempts to win the epoch that has now been won.
    pub(super) fn begin_epoch(&mut self) {
        self.withheld.clear();
        self.given_up.clear();
    }

    pub(super) fn record_outage(&mut self, took: Span) {
        self.outages.push_back(took);
        if self.outages.len() > OUTAGES_MAX {
            self.outages.pop_front();
        }
    }
}

/// Tracks whether the pending plan still fits the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PendingPlanState {
    /// Since when the pending plan has been out of date.
    #[serde(rename = "moved_since")]
    pub(super) outdated_since: Option<Timestamp>,
    /// A notice of what happened to the previous pending plan, and when.
    #[serde(rename = "plan_news")]
    pub(super) notice: Option<(String, Timestamp)>,
}

/// Results from the simulator, for display only.
#[derive(Clone, Debug, Default)]
pub(super) struct Simulated {
    /// The simulator's forecast for the current state.
    pub(super) forecast: Option<ForecastView>,
    /// The simulation of the pending plan.
    pub(super) plan_simulation: Option<Rehearsed>,
}
