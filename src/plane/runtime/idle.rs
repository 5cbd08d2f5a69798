//! Slows the periodic work of an idle cluster: one that is healthy, has no console, and has written no
//! audit record for 10 s. News and overdue heartbeats are handled as promptly as ever.

use quorate_model::{Span, Timestamp};

/// The ticks without news, at two a second, after which a cluster is idle.
const IDLE_AFTER: u64 = 20;
/// Without news, the first tick after this builds a view. With a tick every 2 s, that is often enough for each 5 s
/// step of the charts.
const VIEW_AFTER: Span = Span::secs(3);

#[derive(Debug, Default)]
pub(super) struct Idle {
    /// The length of the audit log at the last tick.
    records: u64,
    ticks_without_news: u64,
    /// When a tick last built a view; `None` if a request or a changed report has come since.
    viewed: Option<Timestamp>,
}

impl Idle {
    pub(super) fn tick(&mut self, is_steady_and_unwatched: bool, records: u64) {
        let is_quiet =
            std::mem::replace(&mut self.records, records) == records && is_steady_and_unwatched;
        self.ticks_without_news = if is_quiet { self.ticks_without_news + 1 } else { 0 };
    }

    fn is_idle(&self) -> bool {
        self.ticks_without_news >= IDLE_AFTER
    }

    /// Whether it is still idle with this many records, between two ticks.
    pub(super) fn is_idle_at(&self, records: u64) -> bool {
        self.is_idle() && self.records == records
    }

    pub(super) fn note_news(&mut self) {
        self.viewed = None;
    }

    /// Whether this tick is to build a view.
    pub(super) fn take_view_due(&mut self, now: Timestamp, records: u64) -> bool {
        let is_recent = self.viewed.is_some_and(|at| now.since(at) < VIEW_AFTER);
        let is_due = !(is_recent && self.is_idle_at(records));
        if is_due {
            self.viewed = Some(now);
        }
        is_due
    }

    /// Whether to leave out this check of the store's last record.
    pub(super) fn skips_head_check(&self) -> bool {
        self.is_idle() && !self.ticks_without_news.is_multiple_of(2)
    }

    /// Inputs that decide nothing are journaled together at least this often.
    pub(super) fn journal_interval(&self) -> Span {
        Span::secs(if self.is_idle() { 15 } else { 1 })
    }

    /// While the cluster is steady, the journal gets a checkpoint this often, from which an incident's
    /// recording can begin.
    pub(super) fn checkpoint_interval(&self) -> Span {
        Span::secs(if self.is_idle() { 60 } else { 15 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_cluster_builds_a_view_only_for_news_a_record_or_its_deadline() {
        let mut idle = Idle::default();
        let at = |second| Timestamp(0) + Span::secs(second);
        assert!(idle.take_view_due(at(0), 7) && idle.take_view_due(at(0), 7));
        (0..=IDLE_AFTER).for_each(|_| idle.tick(true, 7));
        assert_eq!([2, 4, 6].map(|second| idle.take_view_due(at(second), 7)), [false, true, false]);
        assert!(idle.take_view_due(at(6), 8));
        idle.note_news();
        assert!(idle.take_view_due(at(7), 7));
    }

    #[test]
    fn a_record_a_console_or_a_fault_ends_idleness_at_once() {
        for (is_steady_and_unwatched, records) in [(true, 8), (false, 7)] {
            let mut idle = Idle::default();
            (0..=IDLE_AFTER).for_each(|_| idle.tick(true, 7));
            assert!(idle.is_idle_at(7) && !idle.is_idle_at(8));
            idle.tick(is_steady_and_unwatched, records);
            assert!(!idle.is_idle_at(records) && !idle.skips_head_check());
        }
    }
}
