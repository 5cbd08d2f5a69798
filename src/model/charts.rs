//! The figures that the console charts: one sample of a cluster every few seconds.
//!
//! A plane keeps the recent samples in memory, and those of an incident in a file, one JSON object a line.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::WallTime;
use super::view::{ClusterView, NodeView};
use super::vitals::{Vital, Vitals};
use super::writes::Writes;

/// The time between two samples.
pub(crate) const STEP_MS: i64 = 5_000;
/// As many as the widest chart shows.
const KEPT: usize = 240;

/// A value that is unknown is absent. All but `lag_bytes` and `pool_waiting` are the primary's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) at: WallTime,
    /// Commits a second, or Redis's commands.
    pub(crate) rate: Option<u64>,
    pub(crate) latency_us: Option<u64>,
    /// The highest of any standby.
    pub(crate) lag_bytes: Option<u64>,
    pub(crate) sessions: Option<u64>,
    pub(crate) lock_waiting: Option<u64>,
    pub(crate) pool_waiting: Option<u64>,
    pub(crate) cpu_percent: Option<u64>,
    pub(crate) disk_percent: Option<u64>,
    pub(crate) memory_percent: Option<u64>,
    /// The worst of the interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) writes: Option<Writes>,
    /// The sessions that run, wait for a lock, wait for I/O, and are idle in a transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) busy: Option<[u64; 4]>,
}

impl Sample {
    pub(crate) fn of(view: &ClusterView) -> Self {
        let vitals = view.primary_vitals();
        let get = |vital| vitals?.get(vital);
        let primary = view.nodes.iter().find(|node| Some(&node.node) == view.primary.as_ref());
        // A node has vitals only while its report is fresh.
        let server = vitals.and(primary).and_then(|node| Some(&node.report.as_ref()?.resource));
        let clients =
            server.filter(|_| get(Vital::RedisCommands).is_some()).map(|own| own.sessions.into());
        let memory = get(Vital::RedisMemory).zip(get(Vital::RedisMemoryLimit));
        Self {
            at: view.made,
            rate: get(Vital::Commits).or(get(Vital::RedisCommands)),
            latency_us: get(Vital::TestWrite),
            lag_bytes: view.nodes.iter().filter_map(NodeView::total_lag).max(),
            sessions: vitals.and_then(|all| all.sum(Vital::Sessions)).or(clients),
            lock_waiting: server
                .map(|own| own.lock_waits.as_ref().map_or(0, |waits| waits.sessions.into())),
            pool_waiting: view.vitals().filter_map(|(_, own)| own.sum(Vital::PoolWaiting)).max(),
            cpu_percent: get(Vital::CpuPressure),
            disk_percent: vitals.and_then(Vitals::disk_percent),
            memory_percent: memory.map(|(used, limit)| super::vitals::percent(used, limit)),
            writes: writes(view),
            busy: vitals.and_then(busy),
        }
    }

    pub(crate) fn line(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// A cluster's first start is no outage.
fn writes(view: &ClusterView) -> Option<Writes> {
    let is_new =
        view.supervisor.is_none() && view.incidents.recent.is_empty() && view.run.is_none();
    Some(view.writes()).filter(|writes| *writes != Writes::No || !is_new)
}

fn busy(vitals: &Vitals) -> Option<[u64; 4]> {
    let [locks, io] =
        [Vital::LockWaits, Vital::IoWaits].map(|vital| vitals.get(vital).unwrap_or(0));
    let running = vitals.of(Vital::Sessions, "active")?.saturating_sub(locks.saturating_add(io));
    Some([running, locks, io, vitals.of(Vital::Sessions, "idle in transaction")?])
}

/// The number of the interval that a moment is in.
pub(crate) fn step(at: WallTime) -> i64 {
    at.0.div_euclid(STEP_MS)
}

/// Samples, oldest first, at most one in each interval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Samples(pub(crate) VecDeque<Sample>);

impl Samples {
    /// Takes a sample if one is due, and returns whether it did.
    pub(crate) fn note(&mut self, view: &ClusterView) -> bool {
        // The plane's own view lists no incidents, so only the samples show that the cluster has served.
        let has_served =
            self.0.iter().rev().any(|one| one.writes.is_some_and(|it| it != Writes::Unknown));
        let writes = if has_served { Some(view.writes()) } else { writes(view) };
        if let Some(last) = self.0.back_mut().filter(|last| step(last.at) == step(view.made)) {
            last.writes = writes.filter(|now| *now == Writes::No).or(last.writes);
            return false;
        }
        // The clock may have been set back.
        self.0.retain(|sample| step(sample.at) < step(view.made));
        self.0.drain(..(self.0.len() + 1).saturating_sub(KEPT));
        self.0.push_back(Sample { writes, ..Sample::of(view) });
        true
    }

    /// Adds the samples of the intervals that have none.
    pub(crate) fn merge(&mut self, others: impl IntoIterator<Item = Sample>) {
        let mut all = Vec::from_iter(self.0.drain(..).chain(others));
        all.sort_by_key(|sample| step(sample.at));
        all.dedup_by_key(|sample| step(sample.at));
        self.0 = all.into();
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let text = super::text::decoded(text.as_bytes());
        let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
        let read = |(number, line)| {
            serde_json::from_str(line).map_err(|why| format!("line {number}: {why}"))
        };
        let mut samples = Self::default();
        samples.merge(lines.map(read).collect::<Result<Vec<Sample>, _>>()?);
        Ok(samples)
    }

    /// One value for each of the last `count` intervals up to `end`.
    pub(crate) fn series<T: Clone>(
        &self,
        end: WallTime,
        count: usize,
        value: fn(&Sample) -> Option<T>,
    ) -> Vec<Option<T>> {
        let mut values = vec![None; count];
        for sample in &self.0 {
            if let Some(at) = column(sample.at, end, count) {
                values[at] = value(sample);
            }
        }
        values
    }
}

/// The place of a moment in a series of `count` intervals up to `end`.
pub(crate) fn column(at: WallTime, end: WallTime, count: usize) -> Option<usize> {
    count.checked_sub(usize::try_from(step(end) - step(at)).ok()? + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_version_opens_and_a_gap_stays_a_gap() {
        let text = std::fs::read_to_string("tests/formats/0.13.0/inc-1.charts").unwrap();
        let samples = Samples::parse(&text).unwrap();
        let rates = |end| samples.series(WallTime(end), 4, |sample| sample.rate);
        assert_eq!(rates(1_798_761_615_000), [Some(40), None, None, Some(0)]);
        assert_eq!(rates(1_798_761_600_000), [None, None, None, Some(40)]);
        assert_eq!(
            Samples::parse(&format!("\u{feff}{}\n", text.replace('\n', "\r\n"))),
            Ok(samples)
        );
        assert!(Samples::parse(&(text + "{")).unwrap_err().starts_with("line 3"));
    }
}
