//! When the next heartbeat is due. Most of what a calm agent costs is being woken: one whose
//! heartbeat has the pace of the lease's renewals beats with each, so that renewal, report and hellos
//! are one piece of work. Where no renewal comes it beats by itself.

use crate::config::AgentConfig;
use crate::lease::Terms;
use crate::model::topology::Detection;
use crate::model::{Span, Timestamp};

/// More than one a second, the latest too: a person reads them as well.
const USUAL_MAX: Span = Span::millis(850);
const USUAL_MIN: Span = Span::millis(100);

/// Time between two heartbeats of this agent.
pub fn heartbeat(config: &AgentConfig) -> Span {
    config.heartbeat.unwrap_or_else(|| usual(config.cluster.lease, &config.policy.detection))
}

/// One with each renewal, and no fewer than a policy that counts them expects.
fn usual(lease: Span, detection: &Detection) -> Span {
    let most = match detection {
        Detection::Phi { .. } => USUAL_MAX,
        Detection::Counting { interval, .. } => USUAL_MAX.min(*interval),
    };
    Terms::for_duration(lease).renew_interval().min(most).max(USUAL_MIN)
}

/// The heartbeats of one agent.
#[derive(Debug)]
pub struct Beats {
    every: Span,
    /// Renewals come at the same pace.
    joins: bool,
    /// One was sent or came since the last heartbeat.
    renewed: bool,
    last: Timestamp,
    due: Timestamp,
}

impl Beats {
    /// The first is due at once.
    pub fn new(every: Span, terms: Terms) -> Self {
        let joins = every == terms.renew_interval();
        Self { every, joins, renewed: false, last: Timestamp(0), due: Timestamp(0) }
    }

    /// When the next one is.
    pub fn due(&self) -> Timestamp {
        self.due
    }

    /// A renewal was sent or came. Those of a move follow each other closely, and bring none.
    pub fn note_renewal(&mut self, now: Timestamp) {
        self.renewed = self.joins;
        if self.joins && now.since(self.last).0 >= self.every.0 / 2 {
            self.due = now;
        }
    }

    /// One was given. The next is up to a tenth sooner or later, so that agents which were started
    /// together do not go on speaking together; it waits that tenth for a renewal that is expected.
    pub fn note_beat(&mut self, now: Timestamp, random: u8) {
        let late = if std::mem::take(&mut self.renewed) { u8::MAX } else { random };
        let span = self.every.0 / 5;
        let pause = self.every.0 - span / 2 + span * u64::from(late) / u64::from(u8::MAX);
        (self.last, self.due) = (now, now + Span(pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds at which it beats within ten seconds, at a lease of 3 s.
    fn beats(every: u64, renewals: impl Fn(u64) -> bool, random: u8) -> Vec<u64> {
        let mut beats = Beats::new(Span::millis(every), Terms::for_duration(Span::secs(3)));
        let beat = |ms: &u64| {
            let now = Timestamp(Span::millis(*ms).0);
            if renewals(*ms) {
                beats.note_renewal(now);
            }
            let due = now >= beats.due();
            if due {
                beats.note_beat(now, random);
            }
            due
        };
        (0..10_000).filter(beat).collect()
    }

    fn pauses(beats: &[u64]) -> std::collections::BTreeSet<u64> {
        beats.windows(2).map(|two| two[1] - two[0]).collect()
    }

    #[test]
    fn the_usual_pace_is_the_renewals_and_never_slower_than_is_counted() {
        let ms = |lease, detection: &Detection| usual(Span::millis(lease), detection).as_millis();
        assert_eq!(
            [300, 3_000, 5_000, 30_000].map(|l| ms(l, &Detection::default())),
            [100, 500, 833, 850]
        );
        let counting = Detection::Counting {
            interval: Span::millis(500),
            timeout: Span::millis(100),
            failure_threshold: 3,
            recovery_threshold: 2,
            jitter_percent: 10,
        };
        assert_eq!([1_200, 5_000].map(|lease| ms(lease, &counting)), [200, 500]);
    }

    #[test]
    fn heartbeats_join_the_renewals_at_whichever_moment_those_come() {
        for (phase, random) in (0..500).step_by(25).flat_map(|phase| [(phase, 0), (phase, 255)]) {
            let found = beats(500, |ms| ms % 500 == phase, random);
            assert!(found[7..].iter().all(|ms| ms % 500 == phase), "{phase}: {found:?}");
            assert!(pauses(&found).iter().all(|pause| (250..=550).contains(pause)), "{found:?}");
        }
    }

    #[test]
    fn they_go_on_when_the_holder_is_gone_and_do_not_race_when_the_role_moves() {
        let found = beats(500, |ms| ms % 500 == 0 && ms <= 3_000, 0);
        assert_eq!(found[6..10], [3_000, 3_550, 4_000, 4_450]);
        assert_eq!(pauses(&beats(500, |_| true, 0)), [250].into());
    }

    /// The phase was random, the interval not: two agents that met once met at every beat.
    #[test]
    fn a_pace_of_its_own_is_kept_with_every_interval_another_within_a_tenth() {
        for (random, pause) in [(0, 1_800), (51, 1_880), (255, 2_200)] {
            assert_eq!(pauses(&beats(2_000, |ms| ms % 500 == 0, random)), [pause].into());
        }
    }
}
