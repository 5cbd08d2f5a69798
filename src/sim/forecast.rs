//! Statistics over many runs of one scenario: downtime, lost writes, final state, and the worst
//! seed.

use quorate_model::Span;
use quorate_model::topology::{Cluster, Policy};
use serde::{Deserialize, Serialize};

use crate::run::{Outcome, WarmCluster};
use crate::scenario::Scenario;
use crate::world::Conditions;

/// Runs from one warmed-up cluster before another is warmed up.
const RUNS_PER_WARM_CLUSTER: u64 = 50;

/// Summary of one run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// Seed of the run.
    pub seed: u64,
    /// The longest time in which no write was acknowledged.
    pub(crate) outage: Span,
    /// Whether writes were acknowledged at the end.
    pub(crate) writable: bool,
    /// Whether another node was primary at the end.
    pub(crate) moved: bool,
    /// Acknowledged writes that were lost.
    pub(crate) lost: u64,
    /// The primary at the end; `None` if there was none, or in a multi-writer cluster.
    pub(crate) primary: Option<String>,
    /// Number of invariant violations.
    pub(crate) violations: u64,
    /// Whether the scenario's expectations were met.
    #[serde(default)]
    pub(crate) as_expected: bool,
}

/// Statistics over many runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Forecast {
    /// Name of the scenario.
    pub scenario: String,
    /// Number of runs.
    pub runs: u64,
    /// Runs that ended with another node as primary.
    pub moved: u64,
    /// Runs that ended with no writes being acknowledged.
    pub read_only: u64,
    /// Median downtime of the runs that ended writable.
    pub outage_p50: Span,
    /// 95th percentile of that downtime.
    pub outage_p95: Span,
    /// 99th percentile of that downtime.
    pub outage_p99: Span,
    /// Maximum of that downtime.
    pub outage_max: Span,
    /// Histogram of that downtime in eight buckets, from shortest to longest.
    #[serde(default)]
    pub spread: Vec<u64>,
    /// Runs in which acknowledged writes were lost.
    pub losing: u64,
    /// The most acknowledged writes lost in one run.
    pub lost_max: u64,
    /// Each final primary with its number of runs, most frequent first.
    pub primaries: Vec<(String, u64)>,
    /// The worst run: read-only first, then lost writes, then the longest outage.
    pub worst_seed: u64,
    /// Number of invariant violations. Anything but 0 is a bug in quorate.
    pub violations: u64,
    /// Runs in which an expectation of the scenario was not met.
    #[serde(default)]
    pub unexpected: u64,
}

impl From<&Outcome> for Sample {
    fn from(outcome: &Outcome) -> Self {
        Self {
            seed: outcome.seed,
            outage: outcome.outage,
            writable: outcome.writable,
            moved: outcome.primary_after != outcome.primary_before,
            lost: outcome.lost.len() as u64,
            primary: outcome.primary_after.as_ref().map(|n| n.as_str().to_owned()),
            violations: outcome.violations.len() as u64,
            as_expected: outcome.unmet.is_empty(),
        }
    }
}

/// Runs the scenario once per seed, and calls `played` after each run.
pub fn samples(
    cluster: &Cluster,
    policy: &Policy,
    conditions: &Conditions,
    scenario: &Scenario,
    seeds: impl Iterator<Item = u64>,
    played: impl Fn(),
) -> Vec<Sample> {
    let mut samples: Vec<Sample> = vec![];
    let mut warm: Option<(u64, WarmCluster)> = None;
    for seed in seeds {
        let group = seed / RUNS_PER_WARM_CLUSTER;
        if warm.as_ref().is_none_or(|(g, _)| *g != group) {
            warm = Some((group, WarmCluster::new(cluster, policy, conditions, group, false)));
        }
        let Some((_, ready)) = &warm else { continue };
        samples.push(Sample::from(&ready.play(scenario, seed)));
        played();
    }
    samples
}

/// Histogram of `outages`, which must be sorted.
fn spread(outages: &[Span]) -> Vec<u64> {
    const PARTS: usize = 8;
    let (Some(least), Some(most)) = (outages.first(), outages.last()) else { return vec![] };
    let mut counts = vec![0; PARTS];
    for outage in outages {
        let part =
            (outage.0 - least.0).saturating_mul(PARTS as u64 - 1) / (most.0 - least.0).max(1);
        counts[usize::try_from(part).unwrap_or(0)] += 1;
    }
    counts
}

/// Aggregates the samples into a forecast.
pub fn sum_up(scenario: &str, samples: &[Sample]) -> Forecast {
    let mut outages: Vec<Span> = samples.iter().filter(|s| s.writable).map(|s| s.outage).collect();
    outages.sort_unstable();
    // The nearest-rank percentile.
    let percentile = |per_cent: usize| {
        outages
            .get((outages.len() * per_cent).div_ceil(100).saturating_sub(1))
            .copied()
            .unwrap_or_default()
    };
    let mut primaries = std::collections::BTreeMap::new();
    for name in samples.iter().filter_map(|s| s.primary.clone()) {
        *primaries.entry(name).or_insert(0) += 1;
    }
    let mut primaries: Vec<(String, u64)> = primaries.into_iter().collect();
    primaries.sort_by_key(|(_, n)| std::cmp::Reverse(*n));
    let count = |which: fn(&Sample) -> bool| samples.iter().filter(|s| which(s)).count() as u64;
    let worst =
        samples.iter().max_by_key(|s| (!s.writable, s.lost, s.outage, std::cmp::Reverse(s.seed)));
    Forecast {
        scenario: scenario.to_owned(),
        runs: samples.len() as u64,
        moved: count(|s| s.moved),
        read_only: count(|s| !s.writable),
        outage_p50: percentile(50),
        outage_p95: percentile(95),
        outage_p99: percentile(99),
        outage_max: outages.last().copied().unwrap_or_default(),
        spread: spread(&outages),
        losing: count(|s| s.lost > 0),
        lost_max: samples.iter().map(|s| s.lost).max().unwrap_or(0),
        primaries,
        worst_seed: worst.map_or(0, |s| s.seed),
        violations: samples.iter().map(|s| s.violations).sum(),
        unexpected: count(|s| !s.as_expected),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_are_spread_from_the_shortest_to_the_longest() {
        let of = |ms: &[u64]| spread(&ms.iter().map(|ms| Span::millis(*ms)).collect::<Vec<_>>());
        assert_eq!(of(&[100, 110, 170]), [1, 1, 0, 0, 0, 0, 0, 1]);
        assert_eq!(of(&[100, 100]), [2, 0, 0, 0, 0, 0, 0, 0]);
        assert!(of(&[]).is_empty());
    }
}
