//! The points for one objective.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use quorate_model::Span;
use quorate_model::drill::{ObjectiveResult, ObjectiveState};

use crate::definition::Objective;

/// What each hint costs.
pub(super) const HINT_COST: u32 = 5;

/// What is known about an objective.
pub(super) enum Attempt {
    /// Nothing is decided. An outage may have lasted this long so far.
    Open(Option<Span>),
    /// It was completed after this time; `None` for a condition.
    Completed(Option<Span>),
    /// It earns nothing, for this reason.
    Missed(String),
}

/// Full points within the limit, falling evenly to none at twice the limit.
fn timed(points: u32, took: Span, within: Span) -> u32 {
    let left = (2 * within.0).saturating_sub(took.0).min(within.0);
    u32::try_from(u128::from(points) * u128::from(left) / u128::from(within.0.max(1))).unwrap_or(0)
}

pub(super) fn result(objective: &Objective, attempt: Attempt) -> ObjectiveResult {
    let Objective { title, points, within, .. } = objective;
    let (state, earned, took, detail) = match attempt {
        Attempt::Open(took) => (ObjectiveState::Open, 0, took, String::new()),
        Attempt::Missed(why) => (ObjectiveState::Missed, 0, None, why),
        Attempt::Completed(took) => {
            match took.zip(*within).filter(|(took, within)| took > within) {
                Some((took, within)) => {
                    (ObjectiveState::Late, timed(*points, took, within), Some(took), String::new())
                }
                None => (ObjectiveState::Met, *points, took, String::new()),
            }
        }
    };
    let (within_ms, took_ms) = (within.map(Span::as_millis), took.map(Span::as_millis));
    ObjectiveResult {
        title: title.clone(),
        state,
        points: *points,
        earned,
        within_ms,
        took_ms,
        detail,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_fall_from_the_limit_to_twice_the_limit() {
        let after = |seconds| timed(20, Span::secs(seconds), Span::secs(30));
        assert_eq!([0, 30, 31, 45, 59, 60, 600].map(after), [20, 20, 19, 10, 0, 0, 0]);
    }
}
