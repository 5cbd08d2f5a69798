//! Warming reads the primary's hot data into a standby's page cache, so that the standby serves at full
//! speed once it is promoted. It never affects eligibility or health.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::observation::NodeReport;
use crate::plan::{Plan, StepKind};
use crate::{Digest, NodeId, Span, WallTime};

/// The `warming` section of a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WarmingPolicy {
    pub continuous: bool,
    /// How long a planned role change waits for its target.
    pub wait: Span,
    pub bytes_per_second: u64,
}

impl Default for WarmingPolicy {
    fn default() -> Self {
        Self { continuous: false, wait: Span::secs(60), bytes_per_second: 100 << 20 }
    }
}

impl WarmingPolicy {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// What the plane wants warmed. It stands until the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WarmingRequest {
    pub primary: NodeId,
    pub standbys: Vec<NodeId>,
    /// The plan that waits for one pass. Without one, passes repeat.
    pub plan: Option<Digest>,
}

/// The parts of its files that a primary has in its buffers, hottest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotRanges {
    /// With the catalog version, it names the directory inside a tablespace.
    pub major: u32,
    pub catalog_version: u32,
    pub ranges: Vec<HotRange>,
}

/// The tablespace, database, file node, fork, segment, offset and length.
pub type HotRange = [u32; 7];

pub const RANGES_MAX: usize = 1 << 16;
pub const RANGE_BYTES_MAX: u32 = 1 << 20;

/// A standby's report on its warming.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Warmth {
    /// When the last complete pass ended, by the agent's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warmed: Option<WallTime>,
    /// The current pass, or the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pass: Option<Pass>,
}

/// One reading of a list of hot ranges. The sizes are in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pass {
    pub plan: Option<Digest>,
    pub state: PassState,
    /// What is to be read. It shrinks by the ranges that no longer exist.
    pub total: u64,
    pub read: u64,
    /// The part of `read` that was not cached yet.
    pub fetched: u64,
    /// The coldest ranges, which exceed the available memory.
    pub omitted: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PassState {
    #[default]
    Listing,
    Reading,
    Paused(Pressure),
    Done,
    Failed(String),
}

/// What reading must not make worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pressure {
    Replay,
    Commits,
}

impl Pass {
    pub fn has_ended(&self) -> bool {
        matches!(self.state, PassState::Done | PassState::Failed(_))
    }
}

impl fmt::Display for Pass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [total, read, fetched, omitted] =
            [self.total, self.read, self.fetched, self.omitted].map(size);
        match &self.state {
            PassState::Listing => f.write_str("the primary is listing its hot data"),
            PassState::Reading => write!(f, "read {read} of {total}"),
            PassState::Paused(Pressure::Replay) => {
                write!(f, "read {read} of {total}; paused while replay is behind")
            }
            PassState::Paused(Pressure::Commits) => {
                write!(f, "read {read} of {total}; paused while commits are slow")
            }
            PassState::Done if self.omitted > 0 => {
                write!(
                    f,
                    "read {read}, {fetched} of it from disk; {omitted} more would not fit in memory"
                )
            }
            PassState::Done => write!(f, "read {read}, {fetched} of it from disk"),
            PassState::Failed(why) => write!(f, "not warmed: {why}"),
        }
    }
}

fn size(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}

/// A commit that takes less is never slow.
const COMMIT_QUICK: Span = Span::millis(100);
/// One that takes more always is.
const COMMIT_SLOW: Span = Span::secs(1);

impl NodeReport {
    /// `None` without PostgreSQL, and from an agent that cannot warm.
    pub fn warmth(&self) -> Option<&Warmth> {
        self.resource.strain.warmth.as_ref()
    }

    /// How long a primary's last test write took, or its current one has taken.
    pub fn commit_time(&self) -> Option<Span> {
        self.resource.writes.as_ref().and_then(|writes| writes.latency.max(writes.waiting))
    }

    /// Why this standby has to pause its reading. It does so at half the lag that would make it ineligible.
    /// `usual` is the primary's commit time before the pass.
    pub fn pressure(
        &self,
        primary: Option<&NodeReport>,
        usual: Option<Span>,
        max_lag_bytes: u64,
    ) -> Option<Pressure> {
        let received = self.resource.position.lsn.bytes_since(self.resource.replayed);
        let lag = primary.and_then(|primary| self.replay_lag_behind(primary)).unwrap_or(0);
        if lag.max(received) > max_lag_bytes / 2 {
            return Some(Pressure::Replay);
        }
        let limit = Span(usual.unwrap_or_default().0.saturating_mul(3));
        let limit = limit.clamp(COMMIT_QUICK, COMMIT_SLOW);
        (primary?.commit_time()? > limit).then_some(Pressure::Commits)
    }
}

impl Plan {
    /// Whether this step warms the target. It is stored as a checkpoint on that node, which earlier releases can
    /// parse, sign and run.
    pub fn is_warming(&self, kind: StepKind, node: &NodeId) -> bool {
        kind == StepKind::Checkpoint && *node == self.to.node && self.demoted() != Some(node)
    }

    /// The word for one of its steps.
    pub fn step_word(&self, kind: StepKind, node: &NodeId) -> &'static str {
        if self.is_warming(kind, node) { "warm" } else { kind.word() }
    }
}

/// How long a primary may take for its list.
pub const LISTING_MAX: Duration = Duration::from_secs(30);
