//! The failure detector for one node's heartbeats.
//!
//! It either counts missed intervals or uses phi accrual (Hayashibara, Défago, Yared, Katayama:
//! "The φ accrual failure detector", SRDS 2004). That estimates the distribution of recent
//! intervals, and measures how improbable the current silence is: φ = −log10 P(a heartbeat comes
//! later than this). φ = 8 means one false suspicion in 10⁸.
//!
//! φ is exposed as the integer φ × 1000 and computed by one pinned library, so that every machine
//! gets the same result.

use std::collections::VecDeque;

use quorate_model::topology::Detection;
use quorate_model::{Span, Timestamp};
use serde::{Deserialize, Serialize};

/// The number of intervals kept.
pub(crate) const WINDOW: usize = 200;
/// The number of intervals needed for an estimate.
const SAMPLES_MIN: usize = 5;
/// With fewer samples than this, one long gap would distort the estimate.
const SAMPLES_STABLE: usize = 30;
/// With fewer than [`SAMPLES_MIN`] samples, a node is suspect after this much silence.
const FEW_SUSPECT: Span = Span::secs(1);
/// With fewer than `SAMPLES_MIN` samples, a node counts as failed after this much silence.
const FEW_FAILED: Span = Span::secs(3);
/// φ × 1000 when the probability underflows.
const PHI_MAX: u64 = 300_000;

/// The detector's assessment of the time since the last heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Silence {
    /// Too few heartbeats to tell.
    Unknown,
    /// Heartbeats arrive as usual.
    None,
    /// The heartbeat is unusually late.
    Suspect,
    /// The heartbeats have almost certainly stopped.
    Failed,
}

/// The heartbeat history of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Detector {
    detection: Detection,
    intervals: VecDeque<u64>,
    sum: u64,
    squares: u128,
    last: Option<Timestamp>,
    in_a_row: u32,
    was_failed: bool,
    /// Whether the last interval was discarded as an outlier.
    #[serde(default)]
    odd: bool,
}

impl Detector {
    /// Creates a detector with no samples.
    pub fn new(detection: Detection) -> Self {
        Self {
            detection,
            intervals: VecDeque::with_capacity(WINDOW),
            sum: 0,
            squares: 0,
            last: None,
            in_a_row: 0,
            was_failed: false,
            odd: false,
        }
    }

    /// Changes the detection settings, and keeps the samples.
    pub(crate) fn adopt(&mut self, detection: Detection) {
        self.detection = detection;
    }

    /// The mean heartbeat interval; `None` with too few samples.
    pub(crate) fn interval(&self) -> Option<Span> {
        (self.intervals.len() >= SAMPLES_MIN)
            .then(|| Span(self.sum / self.intervals.len() as u64 * 1_000))
    }

    /// Records a heartbeat.
    pub fn heartbeat(&mut self, now: Timestamp) {
        // Fast path: a heartbeat that is not overdue needs no φ.
        let silence = if now > self.due() { self.silence(now) } else { Silence::None };
        let was_failed = silence == Silence::Failed;
        // A second outlier in a row is kept: the interval has changed.
        self.odd =
            silence == Silence::Suspect && self.intervals.len() < SAMPLES_STABLE && !self.odd;
        // A gap that counted as a failure is not a sample.
        if let Some(last) = self.last.filter(|_| !was_failed && !self.odd) {
            // In microseconds, so that the sum of squares of a window cannot overflow.
            let interval = now.since(last).0 / 1_000;
            if self.intervals.len() == WINDOW
                && let Some(old) = self.intervals.pop_front()
            {
                self.sum -= old;
                self.squares -= u128::from(old) * u128::from(old);
            }
            self.intervals.push_back(interval);
            self.sum += interval;
            self.squares += u128::from(interval) * u128::from(interval);
        }
        if was_failed {
            (self.was_failed, self.in_a_row) = (true, 0);
        }
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.last = Some(now);
    }

    /// Restarts the silence at `now`, because the observer itself was stalled.
    pub(crate) fn forgive(&mut self, now: Timestamp) {
        if self.last.is_some() {
            self.last = Some(now);
        }
    }

    /// When the next heartbeat becomes overdue. Silence before then is normal.
    pub(crate) fn due(&self) -> Timestamp {
        let Some(last) = self.last.filter(|_| self.intervals.len() >= SAMPLES_MIN) else {
            return Timestamp(0);
        };
        match &self.detection {
            Detection::Phi { acceptable_pause, .. } => {
                last + *acceptable_pause + Span(self.sum / self.intervals.len() as u64 * 1_000)
            }
            Detection::Counting { interval, timeout, .. } => last + *interval + *timeout,
        }
    }

    /// The time since the last heartbeat; `None` if there was none.
    pub(crate) fn age(&self, now: Timestamp) -> Option<Span> {
        self.last.map(|last| now.since(last))
    }

    /// φ × 1000 at `now`; 0 while unknown, and in counting mode.
    pub fn phi_milli(&self, now: Timestamp) -> u64 {
        let (Detection::Phi { min_deviation, acceptable_pause, .. }, Some(last)) =
            (&self.detection, self.last)
        else {
            return 0;
        };
        if self.intervals.len() < SAMPLES_MIN {
            return 0;
        }
        phi_milli(
            now.since(last),
            self.mean_us(),
            self.deviation_us(),
            *min_deviation,
            *acceptable_pause,
        )
    }

    #[expect(clippy::cast_precision_loss, reason = "microseconds of a few minutes fit in 53 bits")]
    fn mean_us(&self) -> f64 {
        self.sum as f64 / self.intervals.len().max(1) as f64
    }

    #[expect(
        clippy::cast_precision_loss,
        reason = "squares of a few minutes' microseconds fit in 53 bits"
    )]
    fn deviation_us(&self) -> f64 {
        let n = self.intervals.len().max(1) as f64;
        let mean = self.mean_us();
        libm::sqrt((self.squares as f64 / n - mean * mean).max(0.0))
    }

    /// Assesses the silence at `now`.
    pub(crate) fn silence(&self, now: Timestamp) -> Silence {
        let Some(last) = self.last else { return Silence::Unknown };
        // Nothing is unusual before the next heartbeat is due. Counting mode continues, because it
        // tracks recovery after a failure.
        if now < self.due() && matches!(self.detection, Detection::Phi { .. }) {
            return Silence::None;
        }
        match &self.detection {
            Detection::Phi { suspect_milli, failed_milli, .. } => {
                if self.intervals.len() < SAMPLES_MIN {
                    return match now.since(last) {
                        age if age >= FEW_FAILED => Silence::Failed,
                        age if age >= FEW_SUSPECT => Silence::Suspect,
                        _ => Silence::Unknown,
                    };
                }
                let phi = self.phi_milli(now);
                if phi >= *failed_milli {
                    Silence::Failed
                } else if phi >= *suspect_milli {
                    Silence::Suspect
                } else {
                    Silence::None
                }
            }
            Detection::Counting {
                interval,
                timeout,
                failure_threshold,
                recovery_threshold,
                jitter_percent,
            } => {
                // A heartbeat is late once jitter and timeout no longer explain it. Missed
                // intervals are counted from the last heartbeat.
                let age = now.since(last).0;
                let excused = interval.0 + interval.0 / 100 * jitter_percent + timeout.0;
                let missed = if age < excused { 0 } else { (age / interval.0.max(1)).max(1) };
                if missed >= u64::from(*failure_threshold) {
                    Silence::Failed
                } else if missed >= 1 || (self.was_failed && self.in_a_row < *recovery_threshold) {
                    Silence::Suspect
                } else {
                    Silence::None
                }
            }
        }
    }
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "bounded to 0..=PHI_MAX"
)]
fn phi_milli(
    silent: Span,
    mean_us: f64,
    deviation_us: f64,
    min_deviation: Span,
    pause: Span,
) -> u64 {
    let deviation = deviation_us.max(min_deviation.0 as f64 / 1_000.0);
    let y = (silent.0 as f64 / 1_000.0 - mean_us - pause.0 as f64 / 1_000.0) / deviation;
    let later = 0.5 * libm::erfc(y / core::f64::consts::SQRT_2);
    if later <= 0.0 {
        return PHI_MAX;
    }
    (-libm::log10(later) * 1_000.0).clamp(0.0, PHI_MAX as f64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Timestamp {
        Timestamp(ms * 1_000_000)
    }
    fn phi() -> Detector {
        Detector::new(Detection::Phi {
            suspect_milli: 8_000,
            failed_milli: 16_000,
            min_deviation: Span::millis(50),
            acceptable_pause: Span::millis(0),
        })
    }

    #[test]
    fn a_node_is_unknown_until_there_are_samples() {
        let mut d = phi();
        assert_eq!(d.silence(at(10_000)), Silence::Unknown);
        d.heartbeat(at(0));
        assert_eq!(d.silence(at(900)), Silence::Unknown);
        assert_eq!(
            d.silence(at(3_000)),
            Silence::Failed,
            "but not for ever: one heartbeat and then nothing"
        );
    }

    #[test]
    fn phi_follows_the_normal_distribution() {
        let mut d = phi();
        for i in 0..=50 {
            d.heartbeat(at(i * 100));
        }
        let last = 5_000;
        // Exactly at the mean half of all arrivals are later: −log10(0.5) = 0.301.
        assert_eq!(d.phi_milli(at(last + 100)), 301);
        // Four deviations: P = 3.167e-5, φ = 4.499.
        assert_eq!(d.phi_milli(at(last + 300)), 4_499);
        assert_eq!(d.silence(at(last + 300)), Silence::None);
        assert_eq!(d.silence(at(last + 400)), Silence::Suspect);
        assert_eq!(d.silence(at(last + 600)), Silence::Failed);
        assert_eq!(d.phi_milli(at(last + 60_000)), PHI_MAX);
    }

    #[test]
    fn jitter_delays_detection() {
        let (mut steady, mut jittery) = (phi(), phi());
        let mut t = 0;
        for i in 0..100 {
            steady.heartbeat(at(i * 300));
            t += if i % 2 == 0 { 100 } else { 500 };
            jittery.heartbeat(at(t));
        }
        assert!(steady.phi_milli(at(99 * 300 + 900)) > jittery.phi_milli(at(t + 900)));
    }

    /// One long gap among few samples, such as a restart, must not slow detection. A lasting change
    /// of interval does.
    #[test]
    fn one_gap_among_few_samples_does_not_delay_detection() {
        let mut d = phi();
        for i in 0..=8 {
            d.heartbeat(at(i * 250));
        }
        d.heartbeat(at(2_000 + 550));
        d.heartbeat(at(2_550 + 250));
        assert_eq!(d.silence(at(2_800 + 800)), Silence::Failed);
        let mut slower = phi();
        for t in [0, 250, 500, 750, 1_000, 1_250, 1_790, 2_330, 2_870, 3_410] {
            slower.heartbeat(at(t));
        }
        assert_eq!(slower.silence(at(3_410 + 540)), Silence::None);
    }

    /// Interval 5 s, timeout 2 s, three misses: the node fails exactly 15 s after its last
    /// heartbeat.
    #[test]
    fn a_silent_node_is_failed_at_the_third_interval() {
        let mut d = Detector::new(Detection::Counting {
            interval: Span::secs(5),
            timeout: Span::secs(2),
            failure_threshold: 3,
            recovery_threshold: 2,
            jitter_percent: 10,
        });
        d.heartbeat(at(0));
        d.heartbeat(at(5_400));
        assert_eq!(d.silence(at(5_400 + 7_400)), Silence::None, "late, and excused");
        assert_eq!(d.silence(at(5_400 + 7_500)), Silence::Suspect);
        assert_eq!(d.silence(at(5_400 + 14_999)), Silence::Suspect);
        assert_eq!(d.silence(at(5_400 + 15_000)), Silence::Failed);
    }

    #[test]
    fn the_counting_detector_counts_missed_heartbeats() {
        let mut d = Detector::new(Detection::Counting {
            interval: Span::millis(1_000),
            timeout: Span::millis(500),
            failure_threshold: 3,
            recovery_threshold: 2,
            jitter_percent: 0,
        });
        d.heartbeat(at(0));
        let cases = [
            (1_400, Silence::None),
            (1_500, Silence::Suspect),
            (2_900, Silence::Suspect),
            (3_000, Silence::Failed),
        ];
        for (t, expected) in cases {
            assert_eq!(d.silence(at(t)), expected, "{t} ms");
        }
        d.heartbeat(at(4_000));
        assert_eq!(
            d.silence(at(4_001)),
            Silence::Suspect,
            "one arrival after a failure is not enough"
        );
        d.heartbeat(at(5_000));
        assert_eq!(d.silence(at(5_001)), Silence::None);
    }
}
