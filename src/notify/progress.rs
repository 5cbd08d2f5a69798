//! A channel's cursor, its recent failures, and when to try again. No I/O.

use quorate_config::notifications::{Channel, Target};
use quorate_model::notification::{ChannelState, ChannelStatus, FailedDelivery};
use quorate_model::{Span, WallTime};
use serde::{Deserialize, Serialize};

use crate::event::Context;

/// The delay after the first failure. It doubles with each further one.
const BACKOFF_FIRST: Span = Span::millis(500);
/// After this many failures in a row, the circuit breaker opens.
const BREAKER_FAILURES: u32 = 5;
/// While it is open, one attempt is made this often.
const BREAKER_PAUSE: Span = Span::secs(30);
/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Span = Span::secs(3_600);
/// An event whose contents are rejected this often is skipped, so that it does not block the rest.
const REJECTIONS_MAX: u32 = 5;
const FAILURES_KEPT: usize = 10;

/// Why one attempt failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) why: String,
    /// The receiver's `Retry-After`.
    pub(super) retry_after: Option<Span>,
    /// Whether the receiver objects to this message, and not to the sender.
    pub(super) rejected: bool,
    /// Whether another attempt would reach no further recipient.
    pub(super) is_final: bool,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self { why, ..Self::default() }
    }
}

/// The durable state of one channel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The last audit record that needs no further attempt.
    pub(super) cursor: u64,
    pub(super) context: Context,
    delivered: u64,
    last_delivery: Option<WallTime>,
    failures: Vec<FailedDelivery>,
    /// Failed attempts since the last success.
    failed: u32,
    /// How often the event after the cursor was rejected.
    rejected: u32,
    next_attempt: Option<WallTime>,
}

impl Progress {
    pub(super) fn at(cursor: u64) -> Self {
        Self { cursor, ..Self::default() }
    }

    /// Continues after a restart or a reload, which may have fixed the cause of a failure.
    pub(super) fn resume(&mut self, head: u64) {
        (self.cursor, self.next_attempt, self.rejected) = (self.cursor.min(head), None, 0);
    }

    pub(super) fn succeeded(&mut self, wall: WallTime) {
        (self.failed, self.rejected, self.next_attempt) = (0, 0, None);
        (self.delivered, self.last_delivery) = (self.delivered + 1, Some(wall));
    }

    /// Lists a failed attempt. Repeated attempts at one event share an entry.
    pub(super) fn note(&mut self, (record, event): (u64, &str), why: &str, wall: WallTime) {
        let earlier = self.failures.iter().position(|f| f.record == record && f.event == event);
        let attempts = earlier.map_or(0, |at| self.failures.remove(at).attempts).saturating_add(1);
        let (event, error) = (event.to_owned(), why.to_owned());
        self.failures.push(FailedDelivery {
            at: wall,
            record,
            event,
            attempts,
            error,
            skipped: false,
        });
        self.failures.drain(..self.failures.len().saturating_sub(FAILURES_KEPT));
        self.failed = self.failed.saturating_add(1);
    }

    /// Notes a failed delivery. Returns how long to wait, or `None` if the event is skipped.
    pub(super) fn failed(
        &mut self,
        event: (u64, &str),
        failure: &Failure,
        wall: WallTime,
    ) -> Option<Span> {
        self.note(event, &failure.why, wall);
        self.rejected += u32::from(failure.rejected);
        if failure.is_final || self.rejected >= REJECTIONS_MAX {
            self.failures.last_mut().into_iter().for_each(|last| last.skipped = true);
            (self.rejected, self.next_attempt) = (0, None);
            return None;
        }
        let backoff = match self.failed {
            BREAKER_FAILURES.. => BREAKER_PAUSE,
            failed => Span(BACKOFF_FIRST.0 << (failed - 1)),
        };
        let delay = backoff.max(failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX));
        self.next_attempt = Some(wall + delay);
        Some(delay)
    }

    pub(super) fn status(&self, channel: &Channel, head: u64) -> ChannelStatus {
        let reads_log = !matches!(channel.target, Target::Heartbeat(..));
        ChannelStatus {
            name: channel.name.clone(),
            kind: channel.target.word().into(),
            state: match self.failed {
                0 if self.last_delivery.is_none() => ChannelState::Untested,
                0 => ChannelState::Ok,
                BREAKER_FAILURES.. if self.next_attempt.is_some() => ChannelState::Suspended,
                _ => ChannelState::Failing,
            },
            cursor: self.cursor,
            behind: if reads_log { head.saturating_sub(self.cursor) } else { 0 },
            delivered: self.delivered,
            last_delivery: self.last_delivery,
            next_attempt: self.next_attempt,
            failures: self.failures.clone(),
        }
    }
}
