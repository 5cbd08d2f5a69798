//! A probe's latency budget: a percentile of its own check times over a window.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::{Span, WallTime};

/// Fewer checks say nothing about a percentile.
pub const CHECKS_MIN: u64 = 20;

/// What `probes.yaml` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyBudget {
    pub percentile: u64,
    pub limit: Span,
    pub window: Span,
}

/// How much of a budget is spent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BudgetStatus {
    #[serde(flatten)]
    pub(crate) budget: LatencyBudget,
    pub(crate) checks: u64,
    /// The checks that were too slow, or failed.
    pub(crate) slow: u64,
    /// `None` until enough checks have run.
    pub met: Option<bool>,
}

impl std::fmt::Display for BudgetStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { budget: LatencyBudget { percentile, limit, .. }, checks, slow, met } = self;
        let side = match met {
            None => return write!(f, "p{percentile} unknown after {checks} checks"),
            Some(true) => "within",
            Some(false) => "above",
        };
        write!(f, "p{percentile} {side} {limit}: {slow} of {checks} checks were slower or failed")
    }
}

/// The recent checks, and whether each was too slow.
#[derive(Clone, Debug)]
pub struct LatencyWindow(pub LatencyBudget, pub VecDeque<(WallTime, bool)>);

impl LatencyWindow {
    /// Adds a check; `took` is `None` if it failed.
    pub(crate) fn note(&mut self, took: Option<Span>, at: WallTime) -> BudgetStatus {
        let Self(budget, checks) = self;
        checks.push_back((at, took.is_none_or(|took| took > budget.limit)));
        // Fewer checks fit into the window when they are slow, and that must not hide them.
        while checks.len() as u64 > CHECKS_MIN && checks[0].0.until(at) > budget.window {
            checks.pop_front();
        }
        let slow = checks.iter().filter(|(_, is_slow)| *is_slow).count() as u64;
        let checks = checks.len() as u64;
        let met =
            (checks >= CHECKS_MIN).then_some(slow * 100 <= checks * (100 - budget.percentile));
        BudgetStatus { budget: *budget, checks, slow, met }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_is_spent_by_slow_or_failed_checks_and_recovers() {
        let budget =
            LatencyBudget { percentile: 95, limit: Span::millis(200), window: Span::secs(30) };
        let (mut window, mut now) = (LatencyWindow(budget, VecDeque::new()), WallTime(0));
        let mut run = |count, took: Option<u64>, every| {
            let mut met = None;
            for _ in 0..count {
                now = now + Span::secs(every);
                met = window.note(took.map(Span::millis), now).met;
            }
            met
        };
        assert_eq!(run(19, Some(200), 1), None);
        assert_eq!(run(1, Some(201), 1), Some(true));
        assert_eq!(run(1, None, 1), Some(false));
        assert_eq!(run(31, Some(5), 1), Some(true));
        assert_eq!(run(40, Some(5_000), 5), Some(false), "only six of these fit into the window");
    }
}
