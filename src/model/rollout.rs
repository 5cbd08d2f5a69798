//! Rollouts: traffic moves to nodes with a new version in stages, for as long as the probes allow.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::probe::{ProbeState, ProbeStatus};
use crate::wording::joined;
use crate::{NodeId, Span, WallTime};

/// The most stages, and the most gates, of a rollout.
const PARTS_MAX: usize = 16;
/// The longest stage.
const STAGE_MAX: Span = Span::secs(7 * 86_400);

/// A schedule's name, which selects its defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RolloutKind {
    /// 10, 25, 50 and 100 %, for 5, 10, 15 and 30 minutes.
    BlueGreen,
    /// 10 % for 30 minutes, and then all traffic.
    Canary,
}

impl RolloutKind {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            Self::BlueGreen => "blue-green",
            Self::Canary => "canary",
        }
    }

    /// The default stages.
    pub fn stages(self) -> Vec<Stage> {
        let stages: &[(u64, u64)] = match self {
            Self::BlueGreen => &[(10, 5), (25, 10), (50, 15), (100, 30)],
            Self::Canary => &[(10, 30)],
        };
        stages
            .iter()
            .map(|(percent, minutes)| Stage { percent: *percent, lasts: Span::secs(minutes * 60) })
            .collect()
    }
}

/// One step of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    /// The part of the traffic that the new nodes get, from 1 to 100.
    pub percent: u64,
    /// How long the gates have to hold.
    pub lasts: Span,
}

fn exact(span: Span) -> humantime::FormattedDuration {
    humantime::format_duration(span.std())
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} % for {}", self.percent, exact(self.lasts))
    }
}

/// A limit on a probe's value, in thousandths, so that a plan's digest covers no floating-point number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    /// A greater value rolls back.
    AtMost(u32),
    /// A smaller value is too little evidence, and stops the clock.
    AtLeast(u32),
}

/// A probe that has to be healthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    /// Its name in `probes.yaml`.
    pub probe: String,
    /// A limit besides the probe's own.
    pub limit: Option<Limit>,
}

fn value(thousandths: u32) -> f64 {
    f64::from(thousandths) / 1e3
}

impl fmt::Display for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.limit {
            None => write!(f, "{} is healthy", self.probe),
            Some(Limit::AtMost(most)) => write!(f, "{} is at most {}", self.probe, value(most)),
            Some(Limit::AtLeast(least)) => write!(f, "{} is at least {}", self.probe, value(least)),
        }
    }
}

/// What the gates say. The order is from best to worst.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Gates {
    /// All of them hold.
    Holding,
    /// One has no usable result, for this reason.
    Waiting(String),
    /// One has failed, for this reason.
    Broken(String),
}

impl Gate {
    fn judge(&self, probes: &[ProbeStatus]) -> Gates {
        let name = &self.probe;
        let Some(probe) = probes.iter().find(|probe| probe.name == *name) else {
            return Gates::Waiting(format!("there is no probe {name}"));
        };
        let state = || format!("probe {name} is {}: {}", probe.state.word(), probe.why);
        match (probe.state, self.limit, probe.value) {
            (ProbeState::Failed, ..) => {
                Gates::Broken(format!("probe {name} has failed: {}", probe.why))
            }
            (_, Some(Limit::AtMost(most)), Some(now)) if now > value(most) => Gates::Broken(
                format!("probe {name} is at {now}, above the limit of {}", value(most)),
            ),
            (ProbeState::Degraded | ProbeState::Unknown, ..) => Gates::Waiting(state()),
            (_, Some(Limit::AtLeast(least)), Some(now)) if now < value(least) => Gates::Waiting(
                format!("probe {name} is at {now}, below the minimum of {}", value(least)),
            ),
            (_, Some(_), None) => Gates::Waiting(format!("probe {name} has no numeric value")),
            _ => Gates::Holding,
        }
    }
}

/// What an operator requests and approvers sign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// Its name.
    pub kind: RolloutKind,
    /// The nodes with the new version.
    pub to: Vec<NodeId>,
    /// The stages, with rising percentages. After the last, the new nodes get all traffic.
    pub stages: Vec<Stage>,
    /// What has to hold.
    pub gates: Vec<Gate>,
    /// How long the gates may be [`Gates::Waiting`] before the rollout is rolled back.
    pub grace: Span,
}

impl Schedule {
    /// Checks what does not depend on the cluster.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn check(&self) -> Result<(), String> {
        let rises = self.stages.windows(2).all(|pair| pair[0].percent < pair[1].percent);
        let is_valid =
            |stage: &Stage| (1..=100).contains(&stage.percent) && stage.lasts <= STAGE_MAX;
        let repeats = |(at, node): (usize, &NodeId)| self.to[..at].contains(node);
        let why = if !(1..=PARTS_MAX).contains(&self.stages.len()) || self.gates.len() > PARTS_MAX {
            "a rollout has 1 to 16 stages, and at most 16 probes"
        } else if !rises || !self.stages.iter().all(is_valid) || self.grace > STAGE_MAX {
            "the stages must rise from 1 to at most 100 %, and no duration may exceed 7 days"
        } else if self.gates.is_empty() {
            "a rollout needs at least one probe"
        } else if self.to.is_empty() || self.to.iter().enumerate().any(repeats) {
            "name each node with the new version once"
        } else {
            return Ok(());
        };
        Err(why.into())
    }

    /// The worst result of its gates.
    pub fn judge(&self, probes: &[ProbeStatus]) -> Gates {
        self.gates.iter().map(|gate| gate.judge(probes)).max().unwrap_or(Gates::Holding)
    }

    /// The shares when the new nodes get `percent` of the traffic, in equal parts. The others keep their
    /// proportions, and the sum stays the same.
    pub fn shares(&self, before: &Declared, percent: u64) -> Declared {
        let demand: u64 = before.values().sum();
        let moved = (demand * percent + 50) / 100;
        let mut shares = split(demand - moved, before.clone());
        shares.extend(split(moved, self.to.iter().map(|node| (node.clone(), 1)).collect()));
        shares
    }
}

/// The share that each data node should have, in units of load.
pub type Declared = BTreeMap<NodeId, u64>;

/// Divides `total` in proportion to the weights, without a remainder.
fn split(total: u64, mut weights: Declared) -> Declared {
    let mut left = total;
    let mut weight_left = weights.values().sum::<u64>();
    for weight in weights.values_mut().filter(|weight| **weight > 0) {
        let part = u128::from(left) * u128::from(*weight) / u128::from(weight_left);
        weight_left -= *weight;
        *weight = u64::try_from(part).unwrap_or(left);
        left -= *weight;
    }
    weights
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rollout to {}", self.kind.word(), joined(&self.to, ", "))
    }
}

/// Whether a rollout has ended, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// It is in one of its stages.
    Running,
    /// The new nodes have all traffic.
    Promoted,
    /// The shares from before it are being restored.
    RollingBack,
    /// The shares from before it are in force again.
    RolledBack,
}

impl RolloutState {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Promoted => "promoted",
            Self::RollingBack => "rolling back",
            Self::RolledBack => "rolled back",
        }
    }
}

/// The current or last rollout of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// What was approved.
    pub schedule: Schedule,
    /// Whether it has ended, and how.
    pub state: RolloutState,
    /// The index of its stage. One past the last, the remaining traffic is being moved.
    pub stage: usize,
    /// How long the gates have held in this stage.
    pub held: Span,
    /// How long the gates have been waiting without a break.
    pub waited: Span,
    /// What the gates said last.
    pub gates: Gates,
    /// Why it was rolled back; otherwise empty.
    pub why: String,
    /// The operator who requested it.
    pub requested_by: String,
    /// When it began.
    pub started: WallTime,
    /// The shares that it began from.
    pub before: Declared,
}

impl Rollout {
    /// The part of the traffic that the new nodes should have now.
    pub fn percent(&self) -> u64 {
        match self.state {
            RolloutState::RollingBack | RolloutState::RolledBack => 0,
            _ => self.schedule.stages.get(self.stage).map_or(100, |stage| stage.percent),
        }
    }

    /// The shares that the nodes should have now.
    pub fn shares(&self) -> Declared {
        self.schedule.shares(&self.before, self.percent())
    }

    /// Whether it still changes the shares.
    pub fn is_open(&self) -> bool {
        matches!(self.state, RolloutState::Running | RolloutState::RollingBack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(limit: Option<Limit>) -> Schedule {
        let (kind, gates) = (RolloutKind::BlueGreen, vec![Gate { probe: "p".into(), limit }]);
        Schedule {
            kind,
            to: vec!["c".into(), "d".into()],
            stages: kind.stages(),
            gates,
            grace: Span::secs(1),
        }
    }

    #[test]
    fn a_stage_keeps_the_sum_and_the_proportions() {
        let before: Declared =
            [("a", 60), ("b", 40), ("c", 0), ("d", 0)].map(|(n, s)| (n.into(), s)).into();
        let shares =
            |percent| Vec::from_iter(schedule(None).shares(&before, percent).into_values());
        assert_eq!(
            [0, 10, 25, 100].map(shares),
            [[60, 40, 0, 0], [54, 36, 5, 5], [45, 30, 12, 13], [0, 0, 50, 50]]
        );
    }

    #[test]
    fn only_a_healthy_probe_within_its_limit_holds() {
        use ProbeState::*;
        let (most, least) = (Some(Limit::AtMost(1_000)), Some(Limit::AtLeast(1_000)));
        for (limit, state, value, expected) in [
            (most, Healthy, Some(1.0), "Holding"),
            (most, Healthy, Some(1.01), "Broken"),
            (most, Degraded, Some(2.0), "Broken"),
            (most, Healthy, None, "Waiting"),
            (most, Unknown, Some(0.0), "Waiting"),
            (least, Healthy, Some(0.5), "Waiting"),
            (None, Failed, None, "Broken"),
            (None, Healthy, None, "Holding"),
        ] {
            let probe = ProbeStatus { name: "p".into(), state, value, ..Default::default() };
            let found = format!("{:?}", schedule(limit).judge(&[probe]));
            assert!(found.starts_with(expected), "{limit:?} {state:?} {value:?}: {found}");
        }
        assert!(matches!(schedule(None).judge(&[]), Gates::Waiting(_)));
    }
}
