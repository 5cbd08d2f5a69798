//! The progress of a role change as a row of phases: done, current, upcoming or skipped.

use quorate_model::plan::StepKind;
use quorate_model::state::Phase;
use quorate_model::view::{ClusterView, StepState};

/// How a phase is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The role change is past this phase.
    Done,
    /// The current phase.
    Here,
    /// Not reached yet.
    ToCome,
    /// Not part of this role change.
    LeftOut,
}

/// The short label of a phase. The fleet filter `phase:` also matches it.
pub fn word(phase: Phase) -> &'static str {
    match phase {
        Phase::Steady => "steady",
        Phase::Suspecting => "suspect",
        Phase::Deciding => "decide",
        Phase::AwaitingApproval => "approve",
        Phase::Fencing => "fence",
        Phase::Claiming => "claim",
        Phase::Promoting => "promote",
        Phase::Routing => "follow",
        Phase::Verifying => "verify",
        Phase::Stabilising => "settle",
        Phase::Aborted => "aborted",
        Phase::RolledBack => "rolled back",
        Phase::NeedsOperator => "operator",
    }
}

/// Every phase with its status. Aborted, rolled back and waiting for an operator are shown at
/// `decide`.
pub fn stations(view: &ClusterView) -> Vec<(Phase, Stop)> {
    let here = match view.phase.phase {
        Phase::NeedsOperator | Phase::Aborted | Phase::RolledBack => Phase::Deciding,
        on => on,
    };
    let at = Phase::LADDER.iter().position(|p| *p == here).unwrap_or(0);
    let run = view.run.as_ref().filter(|r| r.outcome.is_none() || here == Phase::Stabilising);
    Phase::LADDER
        .iter()
        .enumerate()
        .map(|(i, phase)| {
            let stop = if i == at {
                Stop::Here
            } else if i > at {
                Stop::ToCome
            } else if run.is_some_and(|r| was_left_out(*phase, r)) {
                Stop::LeftOut
            } else {
                Stop::Done
            };
            (*phase, stop)
        })
        .collect()
}

fn was_left_out(phase: Phase, run: &quorate_model::view::RunView) -> bool {
    let kind = match phase {
        Phase::Fencing => StepKind::Fence,
        Phase::Claiming => StepKind::Claim,
        Phase::Promoting => StepKind::Promote,
        Phase::Routing => StepKind::Follow,
        Phase::Verifying => StepKind::Verify,
        // A planned role change skips suspicion and decision.
        Phase::Suspecting | Phase::Deciding => return run.body.kind.is_planned(),
        Phase::AwaitingApproval => return run.body.is_by_policy() && run.authority.is_none(),
        _ => return false,
    };
    !run.steps.iter().any(|s| s.kind == kind && s.state != StepState::Waiting)
}
