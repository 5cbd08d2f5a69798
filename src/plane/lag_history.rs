//! The replication lag of each node over the last 24 hours, as the maximum of every ten seconds. It
//! is kept in memory only, and lost when the plane restarts.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU64;

use crate::model::view::ClusterView;
use crate::model::{NodeId, Span};

/// The time that one cell covers.
pub(super) const CELL: Span = Span::secs(10);
/// If the clock is more than this many cells behind the newest, it was set back.
const AHEAD: i64 = 6;
/// The number of cells in 24 hours.
const CELLS: usize = 8_640;

/// The lag history of every node.
#[derive(Debug, Default)]
pub(super) struct LagHistory {
    /// The number of the newest cell, by the wall clock.
    newest: i64,
    /// The bytes plus one, which halves the size of a cell.
    worst: BTreeMap<NodeId, VecDeque<Option<NonZeroU64>>>,
}

impl LagHistory {
    /// Records the lags in a view.
    pub(super) fn note(&mut self, view: &ClusterView) {
        let cell = view.made.0 / i64::try_from(CELL.as_millis()).unwrap_or(i64::MAX);
        // If the clock was set back, add to the newest cell and continue from there.
        if cell + AHEAD < self.newest {
            self.newest = cell;
        }
        let passed = usize::try_from(cell - self.newest).unwrap_or(0).min(CELLS);
        self.newest = self.newest.max(cell);
        self.worst.retain(|node, _| view.nodes.iter().any(|n| n.node == *node));
        for node in &view.nodes {
            let worst = self.worst.entry(node.node.clone()).or_default();
            let added = if worst.is_empty() { 1 } else { passed };
            worst.drain(..(worst.len() + added).saturating_sub(CELLS));
            // Doubling would nearly double a whole day.
            worst.reserve_exact((worst.len() + added).next_multiple_of(CELLS / 24) - worst.len());
            worst.extend(std::iter::repeat_n(None, added));
            if let Some(newest) = worst.back_mut() {
                *newest =
                    (*newest).max(node.total_lag().map(|lag| NonZeroU64::MIN.saturating_add(lag)));
            }
        }
    }

    /// The maximum lag of one node in each cell, in bytes, oldest first; `None` marks a gap.
    pub(super) fn of(&self, node: &NodeId) -> Vec<Option<u64>> {
        self.worst
            .get(node)
            .into_iter()
            .flatten()
            .map(|cell| cell.map(|lag| lag.get() - 1))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;
    use crate::model::WallTime;
    use crate::sim::{Conditions, WarmCluster, scenario};

    #[test]
    fn the_worst_lag_of_every_ten_seconds_is_kept_and_gaps_are_preserved() {
        let path = std::path::Path::new("test.yaml");
        let cluster = config::cluster::parse(path, scenario::CLUSTER).unwrap();
        let policy = config::policy::parse(path, scenario::POLICY, &cluster).unwrap();
        let mut view = WarmCluster::new(&cluster, &policy, &Conditions::default(), 1, false).view();
        let node = view.nodes[1].node.clone();
        let mut day = LagHistory::default();
        for (ms, lag) in [(0, 5), (3_000, 9), (9_999, 1), (10_000, 2), (45_000, 7), (44_000, 8)] {
            (view.made, view.nodes[1].lag_bytes) = (WallTime(1_000_000 + ms), Some(lag));
            day.note(&view);
        }
        assert_eq!(day.of(&node), [Some(9), Some(2), None, None, Some(8)]);
        view.made = WallTime(1_000_000 + 3 * 86_400_000);
        day.note(&view);
        assert_eq!(day.of(&node).len(), CELLS);
        assert_eq!(day.of(&node).iter().flatten().count(), 1);
    }
}
