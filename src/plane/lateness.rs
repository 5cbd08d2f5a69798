//! Notices when the threads that read the plane's connections are late. Reports may then be waiting in
//! their sockets, so a node's silence proves nothing.

use std::sync::{Arc, Mutex, PoisonError};

use crate::model::{Span, Timestamp};
use crate::os;

const CHECK_INTERVAL: Span = Span::millis(100);
/// With a longer gap between two checks, the threads are late.
const GAP_MAX: Span = Span::millis(200);
/// The time that they then get to read what has arrived.
const RECOVERY: Span = Span::millis(300);

#[derive(Debug, Default)]
struct Checks {
    last: Timestamp,
    recovered: Timestamp,
}

impl Checks {
    fn note(&mut self, now: Timestamp) {
        if now.since(std::mem::replace(&mut self.last, now)) > GAP_MAX {
            self.recovered = now + RECOVERY;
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
}
