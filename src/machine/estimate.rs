//! An agent's part in `accept_estimated_loss`: as primary it samples the end of its WAL, as a voter it
//! remembers the last renewal, and as a candidate it checks a plan against its own limits.

use quorate_lease::{Renew, Testimony};
use quorate_model::estimate::{LagLimits, LastRenewal, WalTrail};
use quorate_model::loss::LossAssessment;
use quorate_model::plan::Plan;
use quorate_model::{Position, Span, Timestamp};

use crate::Machine;

/// Samples are thinned out until they are this far apart, or else a part of their age: a quarter within
/// `max_lag` or `FINE_FOR`, and all of it beyond.
const SPACING_MIN: Span = Span::millis(250);
const FINE_FOR: Span = Span::secs(120);
const AGE_MAX: Span = Span::secs(4 * 3_600);

#[derive(Clone, Debug, Default)]
pub(super) struct Estimator {
    /// Newest first.
    samples: Vec<(Position, Timestamp)>,
    /// In memory only, because renewals are not written to disk.
    granted: Option<LastRenewal>,
}

impl Estimator {
    fn sample(&mut self, end: Position, now: Timestamp, max_lag: Span) {
        let samples = &mut self.samples;
        samples.retain(|(old, at)| {
            old.timeline == end.timeline && *old < end && now.since(*at) < AGE_MAX
        });
        samples.insert(0, (end, now));
        let is_dense = |three: &[(Position, Timestamp)]| {
            let age = now.since(three[0].1);
            three[0].1.since(three[2].1)
                <= if age > max_lag.max(FINE_FOR) { age } else { Span(age.0 / 4).max(SPACING_MIN) }
        };
        while let Some(first) = samples.windows(3).rposition(is_dense) {
            samples.remove(first + 1);
        }
    }

    fn trail(&self, now: Timestamp) -> Option<WalTrail> {
        let samples = self.samples.iter().map(|(end, at)| (end.lsn, now.since(*at).as_millis()));
        Some(WalTrail { timeline: self.samples.first()?.0.timeline, samples: samples.collect() })
    }

    /// A candidate that has not been promoted has written nothing, so its predecessor's renewal stays.
    pub(super) fn note_granted(&mut self, renew: &Renew) {
        let order = (renew.epoch, renew.round);
        if renew.promoted.is_some() && self.granted.as_ref().is_none_or(|last| last.order < order) {
            self.granted = Some(LastRenewal { order, trail: renew.trail.clone() });
        }
    }
}

impl Machine {
    /// Applies a reloaded `accept_estimated_loss`.
    pub fn adopt_lag_limits(&mut self, limits: Option<LagLimits>) {
        self.setup.lag_limits = limits;
    }

    pub(super) fn lag_limits(&self) -> Option<LagLimits> {
        self.setup.lag_limits.filter(|_| self.setup.synchronous_standbys == 0)
    }

    pub(super) fn sample_wal(&mut self) {
        if let Some(((end, at), limits)) = self.resource.written.zip(self.lag_limits()) {
            self.estimator.sample(end, at, limits.max_lag);
        }
    }

    /// The trail for a renewal; `None` without limits for the lag.
    pub(super) fn trail(&self, now: Timestamp) -> Option<WalTrail> {
        self.lag_limits()?;
        self.estimator.trail(now)
    }

    /// Without the key, a voter gives no evidence for an estimate.
    pub(super) fn last_renewal(&self) -> Option<LastRenewal> {
        self.lag_limits().and_then(|_| self.estimator.granted.clone())
    }

    /// Adds what only the agent knows to its voter's evidence.
    pub(super) fn testifier(&self) -> impl FnOnce(&mut Testimony) + use<> {
        let known = (self.resource.restarted, self.last_renewal());
        move |testimony| (testimony.restarted, testimony.renewal) = known
    }

    /// Where the plane's limits differ from this node's, the stricter ones count.
    pub(super) fn check_lag_limits(
        &self,
        plan: &Plan,
        loss: &LossAssessment,
    ) -> Result<(), String> {
        let is_allowed = |own: LagLimits| own.accept(loss) || loss.within(plan.max_loss_bytes);
        match plan.accept_estimated_loss.is_none() || self.lag_limits().is_some_and(is_allowed) {
            true => Ok(()),
            false => Err(
                "this node's cluster.yaml leaves that loss to an operator (accept_estimated_loss)"
                    .into(),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Lsn;

    #[test]
    fn an_hour_of_samples_stays_small_and_never_understates_a_lag() {
        let at = |ms| (Position { timeline: 2, lsn: Lsn(ms) }, Timestamp(0) + Span::millis(ms));
        let (mut estimator, end) = (Estimator::default(), 3_600_000);
        for (position, time) in (0..=end).step_by(100).map(at) {
            estimator.sample(position, time, Span::secs(5));
        }
        let trail = estimator.trail(at(end).1).unwrap();
        assert!(trail.samples.len() < 60, "{trail:?}");
        for (lag, most) in [(0, 0), (50, 300), (4_000, 5_000), (60_000, 75_000)] {
            let found = trail.estimate(at(end - lag).0).unwrap().lag.as_millis();
            assert!((lag..=most).contains(&found), "{lag}: {found}");
        }
    }
}
