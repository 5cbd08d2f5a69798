//! Estimates the time that a failover would lose: how long ago the primary's WAL passed the end of the
//! best standby's. An estimate is only displayed; no decision depends on it.

use std::collections::VecDeque;

use crate::observation::{NodeReport, ResourceState};
use crate::topology::Cluster;
use crate::view::ClusterView;
use crate::{Lsn, Span, WallTime};

/// The samples that are kept. Beyond this, every second one is dropped.
const SAMPLES_MAX: usize = 1_024;

/// The end of the primary's WAL over time, by its own clock, back to the best standby's position.
#[derive(Debug, Default)]
pub struct WalClock {
    timeline: u32,
    samples: VecDeque<(Lsn, WallTime)>,
}

impl WalClock {
    /// Takes a sample, and estimates from it. `None` without a standby, or if its lag predates the first
    /// sample. After the primary has failed, it covers what the primary last reported. Standbys in its
    /// failure domain do not count.
    pub fn estimate(&mut self, cluster: &Cluster, view: &ClusterView) -> Option<Span> {
        let is_primary =
            |report: &&NodeReport| Some(&report.member.node) == view.last_primary.as_ref();
        let voters = || view.nodes.iter().filter(|node| !node.non_voting);
        let primary = voters().filter_map(|node| node.report.as_ref()).find(is_primary)?;
        let timeline = primary.resource.position.timeline;
        let alive = voters().filter(|node| !node.verdict.is_suspect_or_failed());
        let standbys = alive.filter_map(|node| node.report.as_ref()).filter(|report| {
            let resource = &report.resource;
            !is_primary(report)
                && cluster.neighbours(&primary.member.node).all(|near| *near != report.member.node)
                && resource.state == ResourceState::Standby
                && resource.position.timeline == timeline
        });
        // The primary's report has both ends at one moment, but lacks a standby that is disconnected.
        let reached = standbys.map(|standby| {
            let seen = primary.resource.standbys.iter().find(|s| s.node == standby.member.node);
            let own = standby.resource.position.lsn;
            match seen.filter(|_| view.primary.is_some()) {
                Some(seen) => (seen.flushed, seen.lag),
                None => (own, None),
            }
        });
        let best = reached.max_by_key(|(lsn, _)| *lsn);
        if primary.resource.state == ResourceState::Primary {
            self.note(timeline, primary.resource.flushed, primary.sent);
        }
        let (reached, measured) = best?;
        self.behind(reached, measured)
    }

    fn note(&mut self, timeline: u32, end: Lsn, at: WallTime) {
        if std::mem::replace(&mut self.timeline, timeline) != timeline {
            self.samples.clear();
        }
        if self.samples.back().is_none_or(|last| *last < (end, at)) {
            self.samples.push_back((end, at));
        }
        if self.samples.len() > SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
    }

    /// `measured` is the delay of the standby's last acknowledgement, which is finer than the samples.
    fn behind(&mut self, reached: Lsn, measured: Option<Span>) -> Option<Span> {
        let (end, now) = *self.samples.back()?;
        let has = self.samples.iter().take_while(|(lsn, _)| *lsn <= reached).count();
        self.samples.drain(..has.checked_sub(1)?);
        if reached >= end {
            return Some(Span::ZERO);
        }
        let ((from, before), (to, after)) = (self.samples[0], self.samples[1]);
        let lacked = to.bytes_since(reached) as f64 / to.bytes_since(from) as f64;
        let within = Span::millis((before.until(after).as_millis() as f64 * lacked) as u64);
        let whole = after.until(now);
        Some(measured.filter(|_| whole == Span::ZERO).map_or(whole + within, |lag| lag.min(within)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_grows_while_a_standby_receives_nothing() {
        let mut clock = WalClock::default();
        let mut at = |second: i64, end, reached, lag_ms: Option<u64>| {
            clock.note(2, Lsn(end), WallTime(second * 1_000));
            clock.behind(Lsn(reached), lag_ms.map(Span::millis)).map(Span::as_millis)
        };
        assert_eq!(at(0, 100, 50, None), None, "older than the first sample");
        assert_eq!(at(1, 100, 100, Some(3)), Some(0));
        assert_eq!(at(2, 200, 150, Some(3)), Some(3));
        assert_eq!(at(3, 300, 150, Some(3)), Some(1_500), "the last delay is out of date");
        assert_eq!(at(60, 900, 150, None), Some(58_500));
        assert_eq!(at(61, 900, 900, None), Some(0));
    }
}
