//! Regions and evacuations as text.

use quorate_model::evacuation::{EvacuationPart, Standing};
use quorate_model::message::Message;
use quorate_model::region::{LossRisk, RegionDecision, RegionPlan};
use quorate_model::text::counted;

/// A region's recommendation.
pub fn advice(plan: &RegionPlan) -> String {
    let reason = &plan.reason;
    let clusters = counted(plan.clusters.len(), "cluster");
    let risk = match plan.data_loss_risk {
        LossRisk::None => "none",
        LossRisk::Minimal => "minimal",
        LossRisk::Moderate => "moderate",
        LossRisk::High => "high",
    };
    match (plan.decision, &plan.target_region) {
        (RegionDecision::NoAction, _) | (_, None) => reason.clone(),
        (RegionDecision::Failback, _) => format!("{reason}; run the failback runbook for each"),
        (decision, Some(target)) => {
            let when =
                if decision == RegionDecision::Immediate { "now" } else { "while it still works" };
            format!("{reason}: evacuate {clusters} to {target} {when}; risk of data loss: {risk}")
        }
    }
}

/// What a part is doing, or how it ended.
pub fn progress(part: &EvacuationPart) -> String {
    let details = match &part.standing {
        Standing::Waiting => part.blocked.clone().unwrap_or_default(),
        standing => standing.details(),
    };
    Message::from(part.standing.word()).because(details).into()
}

/// An evacuation in one line; `None` if it has no parts.
pub fn summary(parts: &[&EvacuationPart]) -> Option<String> {
    let first = parts.first()?;
    let moved = parts.iter().filter(|part| matches!(part.standing, Standing::Moved { .. })).count();
    let state = if quorate_engine::evacuation::is_in_progress(parts) {
        "in progress"
    } else if moved == first.total {
        "complete"
    } else {
        "stopped"
    };
    Some(format!("{state}: {moved} of {} moved; started by {}", first.total, first.requested_by))
}
