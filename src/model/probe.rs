//! Probes: checks of the services around a cluster, and how their results become a state.

use serde::{Deserialize, Serialize};

use crate::{Span, WallTime};

/// What is known about a probed service. The order is from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProbeState {
    /// It answered, within all limits.
    Healthy,
    /// Its value is past a warning limit.
    Degraded,
    /// It answered with an error, or its value is past a failure limit.
    Failed,
    /// It did not answer, or has not been asked yet.
    #[default]
    Unknown,
}

impl ProbeState {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// The limits for a probe's value.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Limits {
    /// The only acceptable value.
    pub equals: Option<String>,
    /// A value below the first or above the second is degraded.
    pub warn: (Option<f64>, Option<f64>),
    /// A value below the first or above the second has failed.
    pub fail: (Option<f64>, Option<f64>),
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq)]
pub struct Reading {
    /// What this check alone shows.
    pub state: ProbeState,
    /// The value, if it is a number.
    pub value: Option<f64>,
    /// Why it is not healthy; otherwise empty.
    pub why: String,
}

impl Reading {
    /// A result without a value.
    pub fn of(state: ProbeState, why: impl Into<String>) -> Self {
        Self { state, value: None, why: why.into() }
    }
}

/// The longest value that is quoted in a message, in characters.
const QUOTED_MAX: usize = 60;

/// A boolean as YAML, JSON or PostgreSQL write it.
fn truth(text: &str) -> Option<bool> {
    match &*text.to_lowercase() {
        "true" | "t" | "yes" | "on" => Some(true),
        "false" | "f" | "no" | "off" => Some(false),
        _ => None,
    }
}

impl Limits {
    /// Whether any limit needs a number.
    pub(crate) fn is_numeric(&self) -> bool {
        self.warn != (None, None) || self.fail != (None, None)
    }

    /// Compares a value with the limits.
    pub fn judge(&self, text: &str) -> Reading {
        let number = |text: &str| text.trim().parse::<f64>().ok().filter(|value| value.is_finite());
        let value = number(text);
        let quoted = text.chars().take(QUOTED_MAX).collect::<String>();
        let past = |(below, above): (Option<f64>, Option<f64>)| {
            let (value, side) = (value?, |side, limit: f64| format!("{quoted} is {side} {limit}"));
            let low = below.filter(|limit| value < *limit).map(|limit| side("below", limit));
            low.or(above.filter(|limit| value > *limit).map(|limit| side("above", limit)))
        };
        let differs = |wanted: &&String| {
            *wanted != text
                && value.is_none_or(|value| number(wanted) != Some(value))
                && truth(wanted).is_none_or(|wanted| truth(text) != Some(wanted))
        };
        let (state, why) = if let Some(wanted) = self.equals.as_ref().filter(differs) {
            (ProbeState::Failed, format!("{quoted:?} is not {wanted:?}"))
        } else if self.is_numeric() && value.is_none() {
            (ProbeState::Unknown, format!("{quoted:?} is not a number"))
        } else if let Some(why) = past(self.fail) {
            (ProbeState::Failed, why)
        } else {
            past(self.warn)
                .map_or((ProbeState::Healthy, String::new()), |why| (ProbeState::Degraded, why))
        };
        Reading { state, value, why }
    }
}

/// A probe's current state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProbeStatus {
    /// Its name in `probes.yaml`.
    pub name: String,
    /// `http`, `tcp`, `sql` or `prometheus`.
    pub kind: String,
    /// The region whose health it counts in, if any.
    pub region: Option<String>,
    /// Its state, after the thresholds for consecutive results.
    pub state: ProbeState,
    /// The last check's value, if that is a number.
    pub value: Option<f64>,
    /// Why the last check was not healthy, or why the state still is not.
    pub why: String,
    /// How long the last check took; `None` if it got no answer.
    pub latency: Option<Span>,
    /// When the last check ended; `None` before the first.
    pub checked: Option<WallTime>,
    /// Its latency budget, if it has one and has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<crate::latency::BudgetStatus>,
}

impl ProbeStatus {
    /// Its part in a region's health, in thousandths; `None` before the first check.
    pub fn score(&self) -> Option<u64> {
        self.checked.map(|_| match self.state {
            ProbeState::Healthy => 1_000,
            ProbeState::Degraded => 500,
            ProbeState::Failed | ProbeState::Unknown => 0,
        })
    }
}

/// Turns a probe's results into its state, so that a single odd result does not change it.
#[derive(Clone, Debug)]
pub struct Tracker {
    /// The state so far.
    pub status: ProbeStatus,
    /// How many consecutive results make the state worse, and how many make it better.
    thresholds: (u64, u64),
    /// How many consecutive results were worse than the state, better than it, and not healthy.
    counts: (u64, u64, u64),
    pub window: Option<crate::latency::LatencyWindow>,
}

impl Tracker {
    /// `thresholds` are the consecutive results that it takes to get worse, and to recover.
    pub fn new(status: ProbeStatus, thresholds: (u64, u64)) -> Self {
        Self { status, thresholds, counts: (0, 0, 0), window: None }
    }

    /// Takes in a result. Without an answer the state is unknown at once, and the first result decides
    /// alone.
    pub fn note(&mut self, reading: Reading, took: Span, at: WallTime) {
        let Reading { state, value, why } = reading;
        let (status, (worse, better, bad)) = (&mut self.status, &mut self.counts);
        let count = |count: &mut u64, goes_on: bool| {
            *count = if goes_on { count.saturating_add(1) } else { 0 }
        };
        count(worse, state > status.state);
        count(better, state < status.state);
        count(bad, state != ProbeState::Healthy);
        let is_settled = *worse >= self.thresholds.0 || *better >= self.thresholds.1;
        if is_settled || state == ProbeState::Unknown || status.checked.is_none() {
            (status.state, *worse, *better) = (state, 0, 0);
        }
        let is_recovering = why.is_empty() && status.state != ProbeState::Healthy;
        status.why = if is_recovering { "recovering".into() } else { why };
        (status.value, status.checked) = (value, Some(at));
        status.latency = (state != ProbeState::Unknown).then_some(took);
        let answered = (state < ProbeState::Failed).then_some(took);
        status.budget = self.window.as_mut().map(|window| window.note(answered, at));
    }

    /// Whether an alert is due; `None` while the results are mixed, or there are too few.
    pub fn is_alarming(&self) -> Option<bool> {
        match self.status.state {
            ProbeState::Healthy => Some(false),
            _ => (self.counts.2 >= self.thresholds.0).then_some(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeState::*;
    use super::*;

    #[test]
    fn a_value_is_compared_with_its_limits_and_a_non_number_is_unknown() {
        let limits = Limits { warn: (None, Some(5.0)), fail: (Some(0.0), Some(9.0)), equals: None };
        let states = ["5", " 5.1", "1e1", "-1", "NaN", "+Inf", "", "five"]
            .map(|text| limits.judge(text).state);
        assert_eq!(states, [Healthy, Degraded, Failed, Failed, Unknown, Unknown, Unknown, Unknown]);
        let equals = |wanted: &str, text| {
            Limits { equals: Some(wanted.into()), ..Limits::default() }.judge(text).state
        };
        assert_eq!(
            [equals("green", "green"), equals("green", "red"), equals("1", "1.0")],
            [Healthy, Failed, Healthy]
        );
        assert_eq!(
            [equals("True", "true"), equals("true", "t"), equals("True", "false")],
            [Healthy, Healthy, Failed]
        );
    }

    #[test]
    fn a_state_changes_after_consecutive_results_but_silence_is_unknown_at_once() {
        let mut tracker = Tracker::new(ProbeStatus::default(), (3, 2));
        for (index, (result, state, alarm)) in [
            (Healthy, Healthy, Some(false)),
            (Failed, Healthy, Some(false)),
            (Healthy, Healthy, Some(false)),
            (Failed, Healthy, Some(false)),
            (Degraded, Healthy, Some(false)),
            (Failed, Failed, Some(true)),
            (Healthy, Failed, None),
            (Healthy, Healthy, Some(false)),
            (Unknown, Unknown, None),
            (Healthy, Unknown, None),
            (Healthy, Healthy, Some(false)),
        ]
        .into_iter()
        .enumerate()
        {
            tracker.note(Reading::of(result, ""), Span::ZERO, WallTime(0));
            assert_eq!((tracker.status.state, tracker.is_alarming()), (state, alarm), "{index}");
        }
    }
}
