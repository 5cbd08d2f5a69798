//! Decides when the next poll is due.

use std::time::Duration;

use quorate_machine::Goal;
use quorate_model::Span;
use quorate_model::observation::ResourceState;
use quorate_os as os;

use super::Driver;
use crate::monitor::intervals::{POLL_INTERVAL, file_state};

/// The maximum poll interval for a steady server.
pub(crate) const STEADY_INTERVAL_MAX: Span = Span::millis(500);

/// The same for an idle asynchronous primary, because an estimate of the loss needs a recent position.
pub(crate) const ASYNCHRONOUS_INTERVAL_MAX: Span = Span::millis(1_500);

/// Time for written WAL to be flushed, received and replayed.
pub(crate) const SETTLES: Duration = Duration::from_millis(20);

impl Driver {
    /// Waits until the next poll is due.
    pub(super) async fn until_due(&self) {
        let events = self.checks.schedule.events.as_ref().filter(|_| self.checks.schedule.steady);
        if let Some((events, checked)) =
            events.zip(self.checks.schedule.polled_at).filter(|_| self.idle.is_on())
        {
            let mut longest = self.checks.schedule.idle_interval_max(self.setup.write_checks);
            if self.report.resource.writable && self.downstream.sync.k == 0 {
                longest = longest.min(ASYNCHRONOUS_INTERVAL_MAX);
            }
            let missed = checked + longest.std();
            tokio::select! {
                () = tokio::time::sleep_until(missed) => {}
                () = events.next() => {}
                // The write finished after the last poll, and lease renewal needs it reported.
                () = self.checks.liveness.has_written_since(self.report.resource.write_ok) => {}
            }
            tokio::time::sleep(SETTLES.max(POLL_INTERVAL.saturating_sub(checked.elapsed()))).await;
            return events.forget();
        }
        let steady = self.setup.write_checks.usual.min(STEADY_INTERVAL_MAX).std();
        let pause = if events.is_some() { steady } else { POLL_INTERVAL };
        let due =
            self.checks.schedule.polled_at.map_or_else(tokio::time::Instant::now, |at| at + pause);
        let news = async {
            let Some(events) = events else { return std::future::pending().await };
            while file_state(&self.setup) == self.checks.schedule.seen {
                events.next().await;
            }
        };
        tokio::select! {
            () = tokio::time::sleep_until(due) => {}
            () = news => {}
        }
    }

    /// Chooses the polling pace after a poll, once the goal has been reached.
    pub(super) fn note_pace(&mut self, goal: &Goal) {
        let streams = match goal {
            Goal::Standby { upstream: Some(_), .. } => self.report.facts.receiving_from.is_some(),
            _ => true,
        };
        let steady = matches!(
            self.report.facts.state,
            ResourceState::Standby | ResourceState::Primary | ResourceState::Stopped(_)
        );
        let quiet = steady
            && streams
            && !self.checks.liveness.is_unhealthy()
            && self.report.facts.trouble.is_empty()
            && self.report.facts.setback.is_none()
            && self.report.resource.durability_warning.is_none()
            && self.settings.monitor.is_unhindered()
            && !self.upstream.replay_block.is_any();
        let now = os::now();
        let at = self.report.facts.position.lsn;
        let idle = self.checks.schedule.has_checks_only(now, at, self.setup.write_checks);
        self.checks.schedule.record_poll(now, at, quiet);
        let is_idle = idle
            && self.checks.schedule.steady
            && self.checks.schedule.was_accepting
            && self.has_no_open_problems();
        let events = self.checks.schedule.events.as_mut();
        let data_dir = &self.setup.config.data_dir;
        self.idle.note(events.is_some_and(|events| events.watch_log(data_dir, is_idle)));
    }
}
