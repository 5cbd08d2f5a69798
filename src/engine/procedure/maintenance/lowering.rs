//! What a plan needs to lower `max_connections` or its kin. The successor takes the values at its
//! promotion, and the others can restart with them only once they have replayed that.

use quorate_model::maintenance::Maintenance;
use quorate_model::plan::{Plan, Step, StepKind};
use quorate_model::wording::joined;

use super::plan::step;

/// Whether the standbys have nothing to try out before the switchover. A reset may also raise a value.
pub(super) fn is_all(wanted: &Maintenance) -> bool {
    !wanted.lowered().is_empty()
        && wanted
            .changes
            .iter()
            .all(|(name, value)| value.is_some() && wanted.lowered().contains(name))
}

/// Adds the restarts that follow the switchover, and announces the longer pause.
pub(super) fn extend(plan: &mut Plan, wanted: &Maintenance) {
    let to = &plan.to.node;
    let mut others = Vec::from_iter(wanted.restarts.iter().filter(|node| *node != to));
    others.sort_by_key(|node| Some(*node) != plan.demoted());
    plan.steps.extend(others.iter().map(|node| Step {
        action: format!("restart {node} with the lower values"),
        precondition: "it has replayed them, and the others can acknowledge commits".into(),
        ..step(StepKind::Rejoin, node, wanted)
    }));
    let impact = [
        wanted.pause(to),
        Some(format!("afterwards sessions are closed on {}, one at a time", joined(others, ", "))),
    ];
    plan.blast_radius.splice(..0, impact.into_iter().flatten());
}
