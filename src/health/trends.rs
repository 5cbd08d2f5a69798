//! The last hour of each node's vitals. It is kept in memory only, and begins again with its plane.

use std::collections::{BTreeMap, VecDeque};

use quorate_model::queried::QueriedServers;
use quorate_model::vitals::{INTERVAL, Vital, Vitals};
use quorate_model::{NodeId, Span, WallTime};

const KEPT_FOR: Span = Span::secs(3_600);
/// Values older than this are thinned to one in each `COARSE`.
const FINE_FOR: Span = Span::secs(120);
const COARSE: Span = Span::secs(30);

type Series = VecDeque<(WallTime, u64)>;

#[derive(Clone, Debug, Default)]
pub struct Trends(BTreeMap<NodeId, Trend>);

/// One node's vitals over time.
#[derive(Clone, Debug, Default)]
pub struct Trend {
    pub(super) at: WallTime,
    pub(super) now: Vitals,
    series: BTreeMap<(Vital, String), Series>,
}

impl Trends {
    pub fn note(&mut self, node: NodeId, at: WallTime, vitals: Vitals) {
        let trend = self.0.entry(node).or_default();
        let mut before = std::mem::take(&mut trend.series);
        // Attempts under another client-output-buffer-limit say nothing about the present one.
        let [old, new] = [&trend.now, &vitals].map(|all| all.subject(Vital::RedisFullSyncs));
        if old.zip(new).is_some_and(|(old, new)| old != new) {
            before.remove(&(Vital::RedisFullSyncs, String::new()));
        }
        for vital in Vital::ALL.iter().copied() {
            for (label, value) in vitals.each(vital) {
                // A value that was absent begins a new series.
                let key = (vital, label.to_owned());
                let mut series = before.remove(&key).unwrap_or_default();
                // A set that is sent again after a reconnection adds no point.
                let is_new = series.back().is_none_or(|last| last.0.until(at).0 >= INTERVAL.0 / 2);
                series.extend(is_new.then_some((at, value)));
                thin(&mut series, at);
                trend.series.insert(key, series);
            }
        }
        (trend.at, trend.now) = (at, vitals);
    }

    pub fn note_queried(&mut self, servers: &QueriedServers) {
        for (node, server) in servers {
            match &server.vitals {
                Some((at, _)) if self.of(node).is_some_and(|known| known.at == *at) => {}
                Some((at, vitals)) => self.note(node.clone(), *at, vitals.clone()),
                None => drop(self.0.remove(node)),
            }
        }
    }

    pub(super) fn of(&self, node: &NodeId) -> Option<&Trend> {
        self.0.get(node)
    }
}

fn thin(series: &mut Series, now: WallTime) {
    let mut kept: Option<WallTime> = None;
    series.retain(|(at, _)| {
        let is_dense =
            at.until(now) > FINE_FOR && kept.is_some_and(|kept| kept.until(*at) < COARSE);
        let stays = *at <= now && at.until(now) <= KEPT_FOR && !is_dense;
        kept = stays.then_some(*at).or(kept);
        stays
    });
}

impl Trend {
    /// The values of the last `period`, oldest first; `None` if they do not reach back that far.
    fn over(&self, vital: Vital, label: &str, period: Span) -> Option<Vec<(WallTime, u64)>> {
        let series = self.series.get(&(vital, label.to_owned()))?;
        let first = series.iter().rposition(|(at, _)| at.until(self.at) >= period)?;
        Some(series.range(first..).copied().collect())
    }

    /// The lowest value throughout the last `period`.
    pub(super) fn least(&self, vital: Vital, label: &str, period: Span) -> Option<u64> {
        self.over(vital, label, period)?.into_iter().map(|(_, value)| value).min()
    }

    /// How much a counter has risen within the last `period`, as far as that is recorded.
    pub(super) fn rise(&self, vital: Vital, period: Span) -> Option<u64> {
        let series = self.series.get(&(vital, String::new()))?;
        let (_, first) = series.iter().find(|(at, _)| at.until(self.at) <= period)?;
        series.back()?.1.checked_sub(*first)
    }

    /// How long `left` lasts at the recent growth of a value; `None` unless it grew in both halves of the
    /// period, because one large write is no trend.
    pub(super) fn time_left(&self, vital: Vital, label: &str, left: u64) -> Option<Span> {
        let periods = [Span::secs(600), Span::secs(60)];
        time_left(&periods.into_iter().find_map(|period| self.over(vital, label, period))?, left)
    }

    /// The same at the growth of the last 30 s.
    pub(super) fn time_left_at_once(&self, vital: Vital, label: &str, left: u64) -> Option<Span> {
        time_left(&self.over(vital, label, Span::secs(30))?, left)
    }
}

fn time_left(points: &[(WallTime, u64)], left: u64) -> Option<Span> {
    let (first, last) = (points.first()?, points.last()?);
    let middle = points.iter().find(|(at, _)| first.0.until(*at) >= at.until(last.0))?;
    let lasts = |from: &(WallTime, u64), to: &(WallTime, u64)| {
        let growth = to.1.checked_sub(from.1).filter(|growth| *growth > 0)?;
        let time = u128::from(left) * u128::from(from.0.until(to.0).0) / u128::from(growth);
        Some(Span(time.try_into().unwrap_or(u64::MAX)))
    };
    Some(lasts(first, middle)?.max(lasts(middle, last)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(seconds: u64, value: impl Fn(u64) -> Option<u64>) -> Trend {
        let mut trends = Trends::default();
        for second in (5..=seconds).step_by(5) {
            let mut vitals = Vitals::default();
            vitals.set(Vital::RedisMemory, value(second));
            trends.note("n".into(), WallTime(0) + Span::secs(second), vitals);
        }
        trends.of(&"n".into()).unwrap().clone()
    }

    #[test]
    fn an_hour_is_kept_in_bounded_memory() {
        let trend = after(3 * 3_600, Some);
        assert!(trend.series.values().all(|series| series.len() <= 145));
        assert!(trend.least(Vital::RedisMemory, "", Span::secs(3_500)).is_some());
    }

    #[test]
    fn only_steady_growth_gives_a_time_left() {
        let left = |trend: Trend| trend.time_left(Vital::RedisMemory, "", 900);
        assert_eq!(left(after(100, Some)), Some(Span::secs(900)));
        assert_eq!(left(after(30, Some)), None, "too short");
        assert_eq!(left(after(100, |second| Some(u64::from(second > 90) << 30))), None);
        assert_eq!(left(after(100, |second| (second != 80).then_some(second))), None, "a gap");
    }
}
