//! Notices when the threads that read the plane's connections are late. Reports may then be waiting in
//! their sockets, so a node's silence proves nothing. It also rates the plane's overload, for the API's limits.

use std::sync::{Arc, Mutex, PoisonError};

use quorate_model::{Span, Timestamp};
use quorate_os as os;

const CHECK_INTERVAL: Span = Span::millis(100);
/// With a longer gap between two checks, the threads are late.
const GAP_MAX: Span = Span::millis(200);
/// The time that they then get to read what has arrived.
const RECOVERY: Span = Span::millis(300);

/// The overload rises by one at most this often, and falls by one after each such time without lateness.
const RISE_AFTER: Span = Span::millis(500);
const FALL_AFTER: Span = Span::secs(2);
const OVERLOAD_MAX: u32 = 4;

#[derive(Debug, Default)]
struct Checks {
    last: Timestamp,
    recovered: Timestamp,
    overload: Overload,
}

#[derive(Debug, Default)]
struct Overload {
    level: u32,
    raised: Timestamp,
}

impl Overload {
    fn level(&self, now: Timestamp) -> u32 {
        let falls = u32::try_from(now.since(self.raised).0 / FALL_AFTER.0);
        self.level.saturating_sub(falls.unwrap_or(u32::MAX))
    }

    fn raise(&mut self, now: Timestamp) {
        if now.since(self.raised) >= RISE_AFTER {
            *self = Self { level: OVERLOAD_MAX.min(self.level(now) + 1), raised: now };
        }
    }
}

impl Checks {
    fn note(&mut self, now: Timestamp) {
        let last = std::mem::replace(&mut self.last, now);
        if now.since(last) > GAP_MAX {
            self.recovered = now + RECOVERY;
            if last != Timestamp::default() {
                self.overload.raise(now);
            }
        }
    }

    fn is_late(&self, now: Timestamp) -> bool {
        now.since(self.last) > GAP_MAX || now < self.recovered
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Lateness(Arc<Mutex<Checks>>);

impl Lateness {
    /// Watches the caller's runtime.
    pub(super) fn watch() -> Self {
        let lateness = Self::default();
        let checks = Arc::downgrade(&lateness.0);
        os::tasks::spawn(async move {
            while let Some(checks) = checks.upgrade() {
                checks.lock().unwrap_or_else(PoisonError::into_inner).note(os::now());
                tokio::time::sleep(CHECK_INTERVAL.std()).await;
            }
        });
        lateness
    }

    pub(super) fn is_late(&self, now: Timestamp) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_late(now)
    }

    /// Counts a cluster's periodic work that is overdue.
    pub(super) fn note_late_work(&self, now: Timestamp) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).overload.raise(now);
    }

    /// From 0 for a plane that has been on time, to 4.
    pub(super) fn overload(&self, now: Timestamp) -> u32 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).overload.level(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_before_the_next_check_and_briefly_after_it() {
        let mut checks = Checks::default();
        let found = [100, 200, 900, 1_000, 1_100, 1_200].map(|ms| {
            let now = Timestamp(0) + Span::millis(ms);
            (checks.is_late(now), checks.note(now)).0
        });
        assert_eq!(found, [false, false, true, true, true, false]);
    }

    #[test]
    fn the_overload_rises_while_checks_are_late_and_falls_afterwards() {
        let mut checks = Checks::default();
        let mut now = Timestamp(0) + Span::secs(100);
        let levels = [(100, 5), (300, 1), (300, 20), (100, 20), (100, 60)].map(|(gap, count)| {
            for _ in 0..count {
                now = now + Span::millis(gap);
                checks.note(now);
            }
            checks.overload.level(now)
        });
        assert_eq!(levels, [0, 1, 4, 3, 0]);
    }
}
