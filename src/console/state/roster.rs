//! One row per cluster, kept sorted as views arrive, so that the cost of a frame depends only on
//! the rows shown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::state::ClusterState;
use quorate_model::{ClusterId, Span, Timestamp, WallTime};
use quorate_presentation::summary::{Attention, Summary, order};
use unicode_width::UnicodeWidthStr as _;

use crate::input::confirm::STALE;
use crate::model::Seen;

/// One cluster, with its keys in the indexes.
#[derive(Clone, Debug)]
struct Entry {
    summary: Arc<Summary>,
    /// When its view was made, in nanoseconds of this console's clock. Negative for a saved view
    /// that predates the clock.
    made: i128,
    /// The time of its newest audit record.
    fact: Option<WallTime>,
}

/// The healthy clusters of one region.
#[derive(Clone, Debug, Default)]
pub struct Region {
    lags: BTreeSet<(Option<u64>, u64, ClusterId)>,
    spares: BTreeSet<(usize, ClusterId)>,
}

impl Region {
    pub(crate) fn count(&self) -> usize {
        self.spares.len()
    }
    /// The worst lag that is known, and its limit, in bytes.
    pub(crate) fn worst_lag(&self) -> Option<(u64, u64)> {
        self.lags.last().and_then(|(lag, limit, _)| lag.zip(Some(*limit)))
    }
    /// The smallest number of spare votes among the clusters.
    pub(crate) fn spare(&self) -> usize {
        self.spares.first().map_or(0, |(spare, _)| *spare)
    }
}

/// The rows of all clusters, with indexes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roster {
    entries: BTreeMap<ClusterId, Entry>,
    rows: Vec<Arc<Summary>>,
    names: BTreeSet<(String, ClusterId)>,
    ages: BTreeSet<(i128, ClusterId)>,
    /// The clusters not yet marked as stale.
    last_seen: BTreeSet<(i128, ClusterId)>,
    facts: BTreeSet<(Option<WallTime>, ClusterId)>,
    pub(crate) regions: BTreeMap<String, Region>,
    pub(crate) healthy: usize,
    /// Widths of the longest cluster name and node name so far. Columns never shrink.
    pub(crate) widest: (usize, usize),
}

fn set<T: Ord>(list: &mut BTreeSet<T>, item: T, there: bool) {
    let _ = if there { list.insert(item) } else { list.remove(&item) };
}

impl Roster {
    /// Adds or updates a cluster. `whole_name` is the width of its `plane/cluster` name.
    pub(crate) fn put(&mut self, seen: &Seen, whole_name: usize) {
        let view = &seen.view;
        let made = i128::from(seen.at.0) - i128::from(seen.older.0);
        let fact = view.records.last().map(|r| r.record.wall);
        self.replace(Entry { summary: Summary::of(view).into(), made, fact });
        self.last_seen.insert((made, view.cluster.clone()));
        let name = if self.is_ambiguous(&view.name) { whole_name } else { view.name.width() };
        let node = view.nodes.iter().map(|n| n.node.as_str().width()).max().unwrap_or(0);
        self.widest = (self.widest.0.max(name), self.widest.1.max(node));
    }

    /// Marks the clusters whose views are stale as unknown.
    pub(crate) fn silence(&mut self, now: Timestamp) {
        while let Some((_, id)) = self.last_seen.first().filter(|(made, _)| age(now, *made) > STALE)
        {
            let entry = &self.entries[id];
            let summary = Summary::clone(&entry.summary).silent().into();
            self.replace(Entry { summary, ..*entry });
        }
    }

    fn replace(&mut self, entry: Entry) {
        let id = entry.summary.cluster.clone();
        if let Some(before) = self.entries.insert(id.clone(), entry.clone()) {
            self.last_seen.remove(&(before.made, id));
            self.list(&before, false);
        }
        self.list(&entry, true);
    }

    /// Adds an entry to every index if `there` is set, and otherwise removes it.
    fn list(&mut self, Entry { summary, made, fact }: &Entry, there: bool) {
        let id = || summary.cluster.clone();
        match place(&self.rows, summary) {
            Ok(at) => _ = self.rows.remove(at),
            Err(at) => self.rows.insert(at, summary.clone()),
        }
        set(&mut self.names, (summary.name.clone(), id()), there);
        set(&mut self.ages, (*made, id()), there);
        set(&mut self.facts, (*fact, id()), there);
        if summary.state == ClusterState::Healthy {
            self.healthy = if there { self.healthy + 1 } else { self.healthy - 1 };
        }
        if summary.attention == Attention::Well {
            let name = summary.regions.first().map_or("no region", String::as_str);
            let region = self.regions.entry(name.to_owned()).or_default();
            set(&mut region.lags, (summary.lag, summary.lag_limit, id()), there);
            set(&mut region.spares, (summary.spare(), id()), there);
            if region.count() == 0 {
                self.regions.remove(name);
            }
        }
    }

    /// All rows, most urgent first.
    pub(crate) fn rows(&self) -> &[Arc<Summary>] {
        &self.rows
    }

    /// The rows with the given attention level.
    pub(crate) fn with(&self, attention: Attention) -> &[Arc<Summary>] {
        let from = self.rows.partition_point(|s| s.attention < attention);
        &self.rows[from..self.rows.partition_point(|s| s.attention <= attention)]
    }

    /// The index of a cluster in `rows`, a sorted subset of all rows.
    pub(crate) fn find(&self, rows: &[Arc<Summary>], id: &str) -> Option<usize> {
        place(rows, &self.entries.get(&ClusterId::new(id))?.summary).ok()
    }

    /// Whether several clusters have this name.
    pub(crate) fn is_ambiguous(&self, name: &str) -> bool {
        let mut from = self.names.range((name.to_owned(), ClusterId::new(""))..);
        from.nth(1).is_some_and(|(other, _)| other == name)
    }

    /// The ages of the newest and the oldest view.
    pub(crate) fn ages(&self, now: Timestamp) -> Option<(Span, Span)> {
        Some((age(now, self.ages.last()?.0), age(now, self.ages.first()?.0)))
    }

    /// The clusters, ordered by their latest audit record, newest first.
    pub(crate) fn by_news(&self) -> impl Iterator<Item = &ClusterId> {
        self.facts.iter().rev().map(|(_, id)| id)
    }
}

fn place(rows: &[Arc<Summary>], of: &Summary) -> Result<usize, usize> {
    rows.binary_search_by(|row| order(row).cmp(&order(of)))
}

fn age(now: Timestamp, made: i128) -> Span {
    Span(u64::try_from((i128::from(now.0) - made).max(0)).unwrap_or(u64::MAX))
}
