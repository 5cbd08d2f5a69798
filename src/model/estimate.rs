//! Estimates what a failover of an asynchronous cluster loses, for `accept_estimated_loss`.
//!
//! The primary sends a [`WalTrail`] with each lease renewal, and each voter remembers the last one that it
//! granted. Any majority therefore knows how far the primary had written when it last extended its lease.
//! All times are ages on the primary's clock, so no two clocks are compared.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::loss::LossAssessment;
use crate::{Epoch, Lsn, Position, Span};

/// How much older than its renewal the newest sample may be.
pub const SAMPLE_AGE_MAX: Span = Span::secs(2);

/// `accept_estimated_loss` of `cluster.yaml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LagLimits {
    /// The limit in time.
    pub max_lag: Span,
    /// The limit in bytes of WAL.
    pub max_lag_bytes: u64,
}

impl LagLimits {
    pub const DEFAULT: Self = Self { max_lag: Span::secs(5), max_lag_bytes: 16 << 20 };

    /// Whether the loss has an estimate within both limits.
    pub fn accept(self, loss: &LossAssessment) -> bool {
        loss.estimate()
            .is_some_and(|own| own.lag <= self.max_lag && own.bytes <= self.max_lag_bytes)
    }

    /// The line for `cluster.yaml`.
    pub fn line(self) -> String {
        let lag = humantime::format_duration(self.max_lag.std());
        let bytes = self.max_lag_bytes;
        let bytes = if bytes.is_multiple_of(1 << 20) {
            format!("{}MiB", bytes >> 20)
        } else {
            bytes.to_string()
        };
        format!("accept_estimated_loss: {{max_lag: {lag}, max_lag_bytes: {bytes}}}\n")
    }
}

impl fmt::Display for LagLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        LagEstimate { lag: self.max_lag, bytes: self.max_lag_bytes }.fmt(f)
    }
}

/// How far the most advanced standby is behind the primary's last known position. It is no bound: the
/// primary may have acknowledged writes for one more lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LagEstimate {
    /// For how long the primary had written what the standby lacks, rounded up to a sample.
    pub lag: Span,
    /// The WAL that the standby lacks.
    pub bytes: u64,
}

impl fmt::Display for LagEstimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (size, unit) = if self.bytes < 10 << 20 { (1 << 10, "KiB") } else { (1 << 20, "MiB") };
        write!(f, "{:.1} s and {} {unit}", self.lag.std().as_secs_f64(), self.bytes.div_ceil(size))
    }
}

/// The end of a primary's WAL over time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WalTrail {
    pub timeline: u32,
    /// Each end, and its age in milliseconds when the renewal was sent; newest first.
    pub samples: Vec<(Lsn, u64)>,
}

impl WalTrail {
    /// The error is why there is no estimate.
    pub fn estimate(&self, reached: Position) -> Result<LagEstimate, &'static str> {
        let newest = self.samples.first().filter(|(_, age)| *age <= SAMPLE_AGE_MAX.as_millis());
        let (end, age) = newest.ok_or("its position was over 2 s old at its last lease renewal")?;
        let has = |(lsn, _): &&(Lsn, u64)| reached.timeline == self.timeline && *lsn <= reached.lsn;
        let (_, since) = self.samples.iter().find(has).ok_or("no standby had caught up with it")?;
        Ok(LagEstimate {
            lag: Span::millis(since.saturating_sub(*age)),
            bytes: end.bytes_since(reached.lsn),
        })
    }
}

/// The newest lease renewal that a voter has granted since its agent started.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LastRenewal {
    /// Its epoch and round, by which renewals are ordered.
    pub order: (Epoch, u64),
    pub trail: Option<WalTrail>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_rounded_up_and_needs_a_recent_sample() {
        let estimate = |age, timeline, lsn| {
            let samples = vec![(Lsn(900), age), (Lsn(500), age + 1_000), (Lsn(100), age + 7_000)];
            let found =
                WalTrail { timeline: 2, samples }.estimate(Position { timeline, lsn: Lsn(lsn) });
            found.ok().map(|found| (found.lag.as_millis(), found.bytes))
        };
        assert_eq!(estimate(0, 2, 950), Some((0, 0)));
        assert_eq!(estimate(2_000, 2, 500), Some((1_000, 400)));
        assert_eq!(estimate(0, 2, 499), Some((7_000, 401)));
        assert_eq!([estimate(2_001, 2, 950), estimate(0, 1, 950), estimate(0, 2, 99)], [None; 3]);
    }
}
