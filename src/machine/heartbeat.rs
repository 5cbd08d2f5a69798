//! Schedules heartbeats. Wakeups are most of an idle agent's cost, so heartbeats are aligned with
//! lease renewals: one wakeup then handles a renewal, a report and the hellos. Without renewals, or
//! with a configured interval, heartbeats run on their own timer.

use quorate_lease::Terms;
use quorate_model::{Span, Timestamp};

/// At least two heartbeats a second: the engine's and the screens' freshness limits assume that.
pub(crate) const USUAL_MAX: Span = Span::millis(500);

pub(crate) const USUAL_MIN: Span = Span::millis(100);

/// The heartbeats of one agent.
#[derive(Debug)]
pub struct HeartbeatSchedule {
    /// The interval between heartbeats.
    pub every: Span,
    /// The renewal interval; `None` if heartbeats are not aligned with it.
    renewals: Option<Span>,
    /// When the last renewal was sent or received.
    renewed: Option<Timestamp>,
    last: Timestamp,
    due: Timestamp,
}

impl HeartbeatSchedule {
    /// Creates a schedule whose first heartbeat is due immediately.
    pub fn new(told: Option<Span>, lease: Span) -> Self {
        let renewals = Terms::for_duration(lease).renew_interval();
        let in_step = Span(renewals.0 / renewals.0.div_ceil(USUAL_MAX.0));
        let every = told.unwrap_or(in_step.max(USUAL_MIN));
        let renewals = (told.is_none() && every == in_step).then_some(renewals);
        Self { every, renewals, renewed: None, last: Timestamp(0), due: Timestamp(0) }
    }

    /// When the next heartbeat is due.
    pub fn due(&self) -> Timestamp {
        self.due
    }

    /// Notes a sent or received renewal. Renewals in quick succession, as in a role change or under a
    /// short lease, trigger no extra heartbeats.
    pub fn note_renewal(&mut self, now: Timestamp) {
        self.renewed = Some(now);
        if self.renewals.is_some() && now.since(self.last).0 >= self.every.0 * 3 / 4 {
            self.due = now;
        }
    }

    /// Notes a sent heartbeat. When not aligned with renewals, the next has up to 10% jitter, so
    /// that agents started together do not stay synchronised.
    pub fn note_beat(&mut self, now: Timestamp, random: impl FnOnce() -> u8) {
        let tenth = self.every.0 / 10;
        let jitter = || 2 * tenth * u64::from(random()) / u64::from(u8::MAX);
        self.last = now;
        self.due = self.in_step(now).unwrap_or_else(|| now + Span(self.every.0 - tenth + jitter()));
    }

    /// The number of heartbeats until the next renewal if the last heartbeat coincided with one;
    /// otherwise 1.
    pub fn until_next_renewal(&self) -> u64 {
        let with_one = self.renewed.is_some_and(|at| self.last.since(at).0 < self.every.0 / 2);
        self.renewals.filter(|_| with_one).map_or(1, |renewals| renewals.0 / self.every.0)
    }

    /// The next heartbeat time aligned with the last renewal; `None` if a renewal is overdue. A
    /// heartbeat that should coincide with a renewal waits briefly for it.
    fn in_step(&self, now: Timestamp) -> Option<Timestamp> {
        let renewed = self.renewed?;
        let renewals = self.renewals?;
        let every = self.every.0;
        let since = now.since(renewed);
        let step = ((since.0 + every / 10) / every + 1) * every;
        let waits = if step + every / 2 > renewals.0 { every / 10 } else { 0 };
        (since < renewals).then(|| renewed + Span(step + waits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The heartbeat times in ms over twenty seconds. Renewals are due every 800 ms.
    fn beats(told: Option<u64>, renewal: impl Fn(u64) -> bool, random: u8) -> Vec<u64> {
        let mut beats = HeartbeatSchedule::new(told.map(Span::millis), Span::millis(4_800));
        let beat = |ms: &u64| {
            let now = Timestamp(Span::millis(*ms).0);
            if renewal(*ms) {
                beats.note_renewal(now);
            }
            let due = now >= beats.due();
            if due {
                beats.note_beat(now, || random);
            }
            due
        };
        (0..20_000).filter(beat).collect()
    }

    fn pauses(beats: &[u64]) -> BTreeSet<u64> {
        beats.windows(2).map(|two| two[1] - two[0]).collect()
    }

    #[test]
    fn the_default_interval_divides_the_renewal_interval() {
        let every = |lease| HeartbeatSchedule::new(None, Span::millis(lease)).every.as_millis();
        assert_eq!(
            [300, 2_000, 3_000, 5_000, 10_000, 30_000].map(every),
            [100, 333, 500, 500, 416, 500]
        );
    }

    #[test]
    fn heartbeats_fall_into_step_at_whichever_moment_renewals_come() {
        for (phase, random) in (0..800).step_by(25).flat_map(|phase| [(phase, 0), (phase, 255)]) {
            let found = beats(None, |ms| ms % 800 == phase, random);
            assert!(found[5..].iter().all(|ms| ms % 400 == phase % 400), "{phase}: {found:?}");
            assert_eq!(pauses(&found[5..]), [400].into());
            assert!(pauses(&found).last() <= Some(&480), "{found:?}");
        }
        // A slightly late renewal is waited for, and causes no second heartbeat or wakeup.
        let found = beats(None, |ms| ms % 803 == 0, 0);
        assert_eq!(found[..5], [0, 400, 803, 1_203, 1_606]);
    }

    #[test]
    fn heartbeats_continue_without_a_primary_and_do_not_speed_up_on_a_role_change() {
        let found = beats(None, |ms| ms % 800 == 0 && ms <= 1_600, 0);
        assert_eq!(found[4..9], [1_600, 2_000, 2_440, 2_800, 3_160]);
        assert_eq!(pauses(&beats(None, |_| true, 0)), [300].into());
        assert_eq!(pauses(&beats(None, |ms| ms % 200 == 0, 0)), [400].into(), "a short lease");
    }

    /// A random phase is not enough: with a fixed interval, two agents that coincide once always
    /// do.
    #[test]
    fn a_configured_interval_is_kept_with_up_to_a_tenth_of_jitter() {
        for (random, pause) in [(0, 360), (51, 376), (255, 440)] {
            assert_eq!(pauses(&beats(Some(400), |ms| ms % 800 == 0, random)), [pause].into());
        }
    }
}
