//! A node's health: the latencies of three checks (live, ready, deep), and a score from 0 to 1000.
//!
//! The score is the confidence in the heartbeat multiplied by the weighted checks. A check within
//! its limit counts in full, and falls linearly to 0 at twice the limit. An unanswered check counts
//! 0, and a server that is not running scores 0.

use std::collections::VecDeque;

use quorate_model::constraints::{DecisionClass, DecisionClasses};
use quorate_model::observation::{CheckTimes, ResourceState};
use quorate_model::topology::{Detection, Policy};
use quorate_model::view::{HealthPart, HealthView, LayerView};
use quorate_model::{Span, Timestamp};
use serde::{Deserialize, Serialize};

use super::disk_space;
use super::node::NodeEvidence;

/// The number of latency samples kept for each check.
pub(super) const SAMPLES: usize = 120;
/// Weights of live, ready, deep, lag and disk.
const WEIGHTS: [u64; 5] = [350, 250, 200, 100, 100];
const DEEP: usize = 2;
/// The names of the checks.
const LAYERS: [&str; 3] = ["live", "ready", "deep"];

/// Recent latencies of one node's health checks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Latencies([VecDeque<Span>; 3]);

impl Latencies {
    pub(crate) fn new() -> Self {
        Self(std::array::from_fn(|_| VecDeque::with_capacity(SAMPLES)))
    }
    /// Records the latencies of one report. Does not allocate.
    pub(crate) fn note(&mut self, check: &CheckTimes) {
        for (layer, took) in self.0.iter_mut().zip([check.live, check.ready, check.deep]) {
            if let Some(took) = took {
                if layer.len() == SAMPLES {
                    layer.pop_front();
                }
                layer.push_back(took);
            }
        }
    }
    /// The median latency of a check, or `limit` if it is within that; `None` if its latest run was not answered.
    fn usual(&self, layer: usize, now: Option<Span>, limit: Span) -> Option<Span> {
        if self.0[layer]
            .iter()
            .filter(|took| **took <= limit)
            .nth(self.0[layer].len() / 2)
            .is_some()
        {
            return now.map(|_| limit);
        }
        let took = now?;
        let mut samples = Vec::from_iter(self.0[layer].iter().copied());
        Some(
            samples
                .len()
                .checked_sub(1)
                .map_or(took, |last| *samples.select_nth_unstable(last / 2).1),
        )
    }
    /// The 50th, 95th and 99th percentiles, by nearest rank.
    fn percentiles(&self, layer: usize) -> Option<[Span; 3]> {
        let mut sorted: Vec<Span> = self.0[layer].iter().copied().collect();
        sorted.sort_unstable();
        let at = |per_cent: usize| {
            sorted.get((sorted.len() * per_cent).div_ceil(100).saturating_sub(1)).copied()
        };
        Some([at(50)?, at(95)?, at(99)?])
    }
}

/// 1000 within the limit, falling linearly to 0 at twice the limit.
fn within(value: u64, limit: u64) -> u64 {
    match value {
        v if v <= limit => 1_000,
        v if limit == 0 || v >= limit.saturating_mul(2) => 0,
        v => 1_000 - (v - limit).saturating_mul(1_000) / limit,
    }
}

/// The confidence in the heartbeat: 1000 while it is on time, 0 once it counts as failed.
fn heartbeat_confidence(evidence: &NodeEvidence, detection: &Detection, now: Timestamp) -> u64 {
    use super::detector::Silence;
    if now < evidence.detector.due() {
        return 1_000;
    }
    match (detection, evidence.detector.silence(now)) {
        // Its first heartbeats have just arrived, so there is no interval to miss yet.
        (_, Silence::Unknown) if evidence.detector.age(now).is_some() => 1_000,
        (_, Silence::Unknown | Silence::Failed) => 0,
        (Detection::Phi { suspect_milli, failed_milli, .. }, _) => {
            let phi = evidence.detector.phi_milli(now);
            match phi {
                p if p <= suspect_milli / 2 => 1_000,
                p => 1_000u64.saturating_sub(
                    (p - suspect_milli / 2) * 1_000 / (failed_milli - suspect_milli / 2).max(1),
                ),
            }
        }
        (Detection::Counting { .. }, Silence::Suspect) => 500,
        (Detection::Counting { .. }, Silence::None) => 1_000,
    }
}

/// The score from the latest checks. Does not allocate, so every evaluation can call it.
pub(crate) fn score(evidence: &NodeEvidence, policy: &Policy, now: Timestamp) -> u64 {
    let check =
        evidence.report.as_ref().map_or_else(CheckTimes::default, |r| r.resource.check.clone());
    let (reported, parts) = measure(evidence, policy, &check, now);
    total(reported, &parts)
}

/// The score from median latencies, used for decisions so that one slow check does not count.
pub(crate) fn usual_score(evidence: &NodeEvidence, policy: &Policy, now: Timestamp) -> u64 {
    let last =
        evidence.report.as_ref().map_or_else(CheckTimes::default, |r| r.resource.check.clone());
    let limits = &policy.constraints.health;
    let usual = CheckTimes {
        live: evidence.latencies.usual(0, last.live, limits.live),
        ready: evidence.latencies.usual(1, last.ready, limits.ready),
        deep: evidence.latencies.usual(DEEP, last.deep, limits.deep),
    };
    let (reported, parts) = measure(evidence, policy, &usual, now);
    total(reported, &parts)
}

/// Hysteresis: an eligible node stays eligible until its score is this far below the limit.
const SLACK: u64 = 50;

/// Whether a node is healthy enough to be a target; `was` is the previous result.
pub(crate) fn is_fit(was: bool, score: u64, least: u64) -> bool {
    score >= if was { least.saturating_sub(SLACK) } else { least }
}

/// Classifies a primary's usual score. A low score stays low until it is `SLACK` above the limit.
pub(crate) fn decide(was_low: bool, score: u64, classes: &DecisionClasses) -> DecisionClass {
    match classes.of(score) {
        DecisionClass::None if was_low && score < classes.graceful_below + SLACK => {
            DecisionClass::Graceful
        }
        class => class,
    }
}

/// The (weight, score) of each check; weight 0 means that the check does not apply.
type Parts = [(u64, u64); 5];

fn total(reported: u64, parts: &Parts) -> u64 {
    let weight: u64 = parts.iter().map(|(w, _)| w).sum();
    let sum: u64 = parts.iter().map(|(w, part)| w * part).sum();
    reported * (sum / weight.max(1)) / 1_000
}

/// Parts that total `part`.
fn only(part: u64) -> Parts {
    [(1, part), (0, 0), (0, 0), (0, 0), (0, 0)]
}

fn measure(
    evidence: &NodeEvidence,
    policy: &Policy,
    check: &CheckTimes,
    now: Timestamp,
) -> (u64, Parts) {
    let reported = heartbeat_confidence(evidence, &policy.detection, now);
    let Some(report) = &evidence.report else { return (0, only(0)) };
    let resource = &report.resource;
    match &resource.state {
        // A witness has no checks of its own.
        ResourceState::None => return (reported, only(1_000)),
        ResourceState::Stopped(_) | ResourceState::Unknown => return (reported, only(0)),
        _ => {}
    }
    let limits = &policy.constraints.health;
    let layer = |took: Option<Span>, limit: Span| took.map_or(0, |t| within(t.0, limit.0));
    let lag = evidence
        .lags
        .back()
        .copied()
        .flatten()
        .map_or(1_000, |bytes| within(bytes, policy.max_lag_bytes.max(1)));
    let disk = if disk_space::enough(report, policy.constraints.disk_free_min) { 1_000 } else { 0 };
    let parts = [
        layer(check.live, limits.live),
        layer(check.ready, limits.ready),
        layer(check.deep, limits.deep),
        lag,
        disk,
    ];
    // The deep check writes, so it applies only to a primary.
    let applies = |i: usize| i != DEEP || resource.state == ResourceState::Primary;
    let weight = |i: usize| if applies(i) { WEIGHTS[i] } else { 0 };
    (reported, std::array::from_fn(|i| (weight(i), parts[i])))
}

/// The score with its parts and the latency percentiles, for display.
pub(crate) fn view(evidence: &NodeEvidence, policy: &Policy, now: Timestamp) -> HealthView {
    let check =
        evidence.report.as_ref().map_or_else(CheckTimes::default, |r| r.resource.check.clone());
    let (reported, measured) = measure(evidence, policy, &check, now);
    let limits = &policy.constraints.health;
    let mut parts = vec![HealthPart { name: "heard".into(), milli: reported }];
    if measured[0].0 == WEIGHTS[0] {
        let names = ["live", "ready", "deep", "lag", "disk"];
        parts.extend(
            names
                .iter()
                .zip(&measured)
                .filter(|(_, (weight, _))| *weight > 0)
                .map(|(name, (_, milli))| HealthPart { name: (*name).into(), milli: *milli }),
        );
    }
    let limits = [limits.live, limits.ready, limits.deep];
    let layers = LAYERS
        .iter()
        .enumerate()
        .filter_map(|(i, name)| {
            let [p50, p95, p99] = evidence.latencies.percentiles(i)?;
            Some(LayerView { name: (*name).into(), p50, p95, p99, limit: limits[i] })
        })
        .collect();
    HealthView { score: total(reported, &measured), parts, layers }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_falls_gradually_near_a_limit() {
        for (value, expected) in [(0, 1_000), (100, 1_000), (150, 500), (200, 0), (5_000, 0)] {
            assert_eq!(within(value, 100), expected, "{value}");
        }
    }

    #[test]
    fn a_choice_does_not_flap_at_its_limit() {
        let mut fit = false;
        let walk =
            [(690, false), (700, true), (690, true), (650, true), (649, false), (699, false)];
        for (score, expected) in walk {
            fit = is_fit(fit, score, 700);
            assert_eq!(fit, expected, "{score}");
        }
        // A primary that hovers at the limit stays low, and is switched over after
        // `graceful_after`.
        let classes = DecisionClasses::default();
        let mut low = false;
        for (score, expected) in [(500, false), (499, true), (510, true), (549, true), (550, false)]
        {
            low = decide(low, score, &classes) != DecisionClass::None;
            assert_eq!(low, expected, "{score}");
        }
        assert_eq!(decide(true, 199, &classes), DecisionClass::Immediate);
    }

    /// One slow check must not delay an automatic failover until the next sample.
    #[test]
    fn one_slow_response_does_not_change_the_typical_latency() {
        let mut latencies = Latencies::new();
        let took = |ms| Some(Span::millis(ms));
        for _ in 0..20 {
            latencies.note(&CheckTimes { live: took(1), ready: took(1), deep: None });
        }
        latencies.note(&CheckTimes { live: took(900), ready: took(900), deep: None });
        assert_eq!(latencies.usual(0, took(900), Span::ZERO), took(1));
        assert_eq!(latencies.usual(0, None, Span::ZERO), None, "no answer is not a slow one");
        assert_eq!(latencies.usual(DEEP, took(7), Span::ZERO), took(7));
    }

    /// A node that has only just started reporting must not score 0.
    #[test]
    fn a_node_that_just_started_reporting_counts_as_reachable() {
        let detection = Detection::default();
        let mut evidence = NodeEvidence::new(&detection);
        let at = |ms| Timestamp(Span::millis(ms).0);
        assert_eq!(heartbeat_confidence(&evidence, &detection, at(0)), 0, "never heard");
        for n in 1..=10 {
            evidence.detector.heartbeat(at(200 * n));
            assert_eq!(
                heartbeat_confidence(&evidence, &detection, at(200 * n + 50)),
                1_000,
                "after {n}"
            );
        }
        assert_eq!(
            heartbeat_confidence(&evidence, &detection, at(60_000)),
            0,
            "silent for a minute"
        );
    }

    #[test]
    fn unreachability_outweighs_every_other_score() {
        assert_eq!(total(0, &only(1_000)), 0);
        assert_eq!(total(1_000, &[(350, 1_000), (650, 0), (0, 0), (0, 0), (0, 0)]), 350);
    }
}
