//! The figures that the console charts: one sample of a cluster every few seconds.
//!
//! A plane keeps the recent samples in memory. Those of an incident, and one for each minute of the last day, are in
//! files, one JSON object a line.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::view::{ClusterView, NodeView};
use crate::vitals::{Vital, Vitals};
use crate::writes::Writes;
use crate::{Span, WallTime};

/// The time between two samples.
pub const STEP_MS: i64 = 5_000;
pub(crate) const MINUTE_MS: i64 = 60_000;
pub const DAY_MS: i64 = 86_400_000;
/// As many as the widest chart shows.
const KEPT: usize = 240;

/// A value that is unknown is absent. All but `lag_bytes` and `pool_waiting` are the primary's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    pub at: WallTime,
    /// Commits a second, or Redis's commands.
    pub rate: Option<u64>,
    /// That of the test write.
    pub latency_us: Option<u64>,
    /// The mean time of clients' statements.
    pub statement_us: Option<u64>,
    /// Both a second.
    pub errors: Option<u64>,
    pub rollbacks: Option<u64>,
    /// The highest of any standby.
    pub lag_bytes: Option<u64>,
    pub sessions: Option<u64>,
    pub lock_waiting: Option<u64>,
    pub pool_waiting: Option<u64>,
    pub cpu_percent: Option<u64>,
    pub disk_percent: Option<u64>,
    pub memory_percent: Option<u64>,
    /// The worst of the interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<Writes>,
    /// The sessions that run, wait for a lock, wait for I/O, and are idle in a transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy: Option<[u64; 4]>,
    pub epoch: Option<u64>,
    /// The length of the audit log.
    pub records: Option<u64>,
}

impl Sample {
    pub fn of(view: &ClusterView) -> Self {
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
            statement_us: get(Vital::StatementTime),
            errors: get(Vital::Errors),
            rollbacks: get(Vital::Rollbacks),
            epoch: view.primary.as_ref().map(|_| view.epoch.0),
            records: Some(view.record_count),
            lag_bytes: view.nodes.iter().filter_map(NodeView::total_lag).max(),
            sessions: vitals.and_then(|all| all.sum(Vital::Sessions)).or(clients),
            lock_waiting: server
                .map(|own| own.lock_waits.as_ref().map_or(0, |waits| waits.sessions.into())),
            pool_waiting: view.vitals().filter_map(|(_, own)| own.sum(Vital::PoolWaiting)).max(),
            cpu_percent: get(Vital::CpuPressure),
            disk_percent: vitals.and_then(Vitals::disk_percent),
            memory_percent: memory.map(|(used, limit)| crate::vitals::percent(used, limit)),
            writes: writes(view),
            busy: vitals.and_then(busy),
        }
    }

    /// One sample for several: the mean rate, and the worst of everything else.
    fn merged(all: &[&Self]) -> Option<Self> {
        let worst = |value: fn(&Self) -> Option<u64>| all.iter().filter_map(|one| value(one)).max();
        let rates = Vec::from_iter(all.iter().filter_map(|one| one.rate));
        let weight = |writes: &Writes| (*writes == Writes::No, *writes == Writes::Partly);
        Some(Self {
            at: all.first()?.at,
            rate: rates
                .iter()
                .fold(0, |sum, rate| rate.saturating_add(sum))
                .checked_div(rates.len() as u64),
            latency_us: worst(|one| one.latency_us),
            statement_us: worst(|one| one.statement_us),
            errors: worst(|one| one.errors),
            rollbacks: worst(|one| one.rollbacks),
            lag_bytes: worst(|one| one.lag_bytes),
            sessions: worst(|one| one.sessions),
            lock_waiting: worst(|one| one.lock_waiting),
            pool_waiting: worst(|one| one.pool_waiting),
            cpu_percent: worst(|one| one.cpu_percent),
            disk_percent: worst(|one| one.disk_percent),
            memory_percent: worst(|one| one.memory_percent),
            writes: all.iter().filter_map(|one| one.writes).max_by_key(weight),
            busy: (all.iter().filter_map(|one| one.busy))
                .max_by_key(|busy| busy.iter().fold(0, |sum, one| one.saturating_add(sum))),
            epoch: worst(|one| one.epoch),
            records: worst(|one| one.records),
        })
    }

    pub fn line(&self) -> String {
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
pub struct Samples(pub VecDeque<Sample>);

impl Samples {
    /// Takes a sample if one is due, and returns whether it did.
    pub fn note(&mut self, view: &ClusterView) -> bool {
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

    /// The minute before that of the newest sample, if that is its minute's first.
    pub fn finished_minute(&self) -> Option<Sample> {
        let minute = |sample: &Sample| sample.at.0.div_euclid(MINUTE_MS);
        let mut newest_first = self.0.iter().rev().peekable();
        let newest = minute(newest_first.next()?);
        let before = Some(minute(newest_first.peek()?)).filter(|before| *before < newest)?;
        let own = Vec::from_iter(newest_first.take_while(|sample| minute(sample) == before));
        Some(Sample { at: WallTime(before * MINUTE_MS), ..Sample::merged(&own)? })
    }

    /// For the samples of a day.
    pub fn add_minute(&mut self, minute: Sample) {
        self.0.retain(|sample| sample.at < minute.at && minute.at.0 - sample.at.0 < DAY_MS);
        self.0.push_back(minute);
    }

    /// Adds the samples of the intervals that have none.
    pub fn merge(&mut self, others: impl IntoIterator<Item = Sample>) {
        let mut all = Vec::from_iter(self.0.drain(..).chain(others));
        all.sort_by_key(|sample| step(sample.at));
        all.dedup_by_key(|sample| step(sample.at));
        self.0 = all.into();
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let text = crate::text::decoded(text.as_bytes());
        let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
        let read = |(number, line)| {
            serde_json::from_str(line).map_err(|why| format!("line {number}: {why}"))
        };
        let mut samples = Self::default();
        samples.merge(lines.map(read).collect::<Result<Vec<Sample>, _>>()?);
        Ok(samples)
    }

    /// One value for each of the last `count` intervals up to `end`.
    pub fn series<T: Clone>(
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
fn column(at: WallTime, end: WallTime, count: usize) -> Option<usize> {
    count.checked_sub(usize::try_from(step(end) - step(at)).ok()? + 1)
}

/// The time that a chart shows, in columns of equal length.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    pub from: WallTime,
    length_ms: i64,
    columns: i64,
}

impl Window {
    /// It ends with the interval of `last`, and begins with the one that is `reach` before that.
    pub fn ending(last: WallTime, reach: Span, columns: usize) -> Self {
        let reach_ms = reach.as_millis().min(30 * DAY_MS.unsigned_abs()).cast_signed();
        let first = step(WallTime(last.0.saturating_sub(reach_ms)));
        Self {
            from: WallTime(first.saturating_mul(STEP_MS)),
            length_ms: (step(last) + 1 - first) * STEP_MS,
            columns: columns.max(1) as i64,
        }
    }

    pub fn length(self) -> Span {
        Span::millis(self.length_ms.unsigned_abs())
    }

    /// The start of its last interval.
    pub fn last(self) -> WallTime {
        WallTime(self.from.0.saturating_add(self.length_ms - STEP_MS))
    }

    /// The time from one column, or one sample, to the next.
    pub fn stride(self) -> i64 {
        (self.length_ms / self.columns).max(STEP_MS)
    }

    /// The columns of something that begins at `at`.
    fn columns_of(self, at: WallTime, lasts_ms: i64) -> std::ops::Range<usize> {
        let start = at.0.saturating_sub(self.from.0).clamp(-2 * DAY_MS, self.length_ms);
        let next =
            |offset: i64| (offset * self.columns + self.length_ms - 1).div_euclid(self.length_ms);
        let own = (start * self.columns).div_euclid(self.length_ms);
        let is_wider = lasts_ms * self.columns >= self.length_ms;
        let [first, end] =
            if is_wider { [next(start), next(start + lasts_ms)] } else { [own, own + 1] };
        first.clamp(0, self.columns) as usize..end.clamp(0, self.columns) as usize
    }

    /// The column in the middle of a moment's interval.
    pub fn column(self, at: WallTime) -> Option<usize> {
        let own = self.columns_of(WallTime(step(at).saturating_mul(STEP_MS)), STEP_MS);
        (!own.is_empty()).then_some((own.start + own.end) / 2)
    }

    /// One sample for each column. `minutes` fill the time before the first of `recent`.
    pub fn samples(self, recent: &Samples, minutes: Option<&Samples>) -> Vec<Option<Sample>> {
        let mut columns = vec![vec![]; self.columns as usize];
        let is_earlier = |one: &&Sample| recent.0.front().is_none_or(|first| one.at < first.at);
        let earlier = minutes.into_iter().flat_map(|all| &all.0).filter(is_earlier);
        let all = earlier.map(|one| (one, one.at, MINUTE_MS));
        let aligned = |one: &Sample| WallTime(step(one.at).saturating_mul(STEP_MS));
        for (sample, at, lasts) in
            all.chain(recent.0.iter().map(|one| (one, aligned(one), STEP_MS)))
        {
            columns[self.columns_of(at, lasts)].iter_mut().for_each(|column| column.push(sample));
        }
        columns.iter().map(|column| Sample::merged(column)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_span_keeps_each_spike_and_each_gap() {
        let sample = |second: i64| Sample {
            at: WallTime(second * 1_000),
            rate: Some(second as u64 % 10),
            errors: Some(if second == 1_805 { 96 } else { 0 }),
            ..Sample::default()
        };
        let (mut recent, mut day) = (Samples::default(), Samples::default());
        for second in (0..3_600).step_by(5).filter(|second| !(600..1_200).contains(second)) {
            recent.0.push_back(sample(second));
            recent.0.drain(..recent.0.len().saturating_sub(KEPT));
            recent.finished_minute().into_iter().for_each(|minute| day.add_minute(minute));
        }
        let shown = |columns| {
            Window::ending(sample(3_595).at, Span::secs(3_595), columns)
                .samples(&recent, Some(&day))
        };
        let errors = Vec::from_iter(shown(6).iter().map(|one| one.and_then(|one| one.errors)));
        assert_eq!(errors, [Some(0), None, Some(0), Some(96), Some(0), Some(0)]);
        assert_eq!(shown(6)[0].unwrap().rate, Some(2));
        assert_eq!(shown(180).iter().filter(|one| one.is_none()).count(), 30);
    }

    #[test]
    fn the_first_version_opens_and_a_gap_stays_a_gap() {
        let text = std::fs::read_to_string("../../tests/formats/0.13.0/inc-1.charts").unwrap();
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
