//! Keeps a lock queue in the report between one client's timeout and its next statement. No I/O.

use quorate_model::observation::LockWaits;
use quorate_model::{Span, Timestamp};

const GAP_MAX: Span = Span::millis(1_500);

#[derive(Debug, Default)]
pub struct LockQueue(Option<(LockWaits, Timestamp)>);

impl LockQueue {
    /// Takes in one poll, and returns the queue to report.
    pub fn see(&mut self, now: Timestamp, found: Option<&LockWaits>) -> Option<LockWaits> {
        let recent = self.0.take().filter(|(_, seen)| now.since(*seen) <= GAP_MAX);
        self.0 = found.map(|waits| (waits.clone(), now)).or(recent);
        self.0.as_ref().map(|(waits, _)| waits.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_outlasts_a_gap_but_not_its_end() {
        let waits = LockWaits { queued_behind: None, sessions: 1, blocker: None };
        let mut queue = LockQueue::default();
        let seen =
            [(0, true), (1, false), (2, true), (3, false), (4, false)].map(|(second, is_there)| {
                queue.see(Timestamp(0) + Span::secs(second), is_there.then_some(&waits)).is_some()
            });
        assert_eq!(seen, [true, true, true, true, false]);
    }
}
