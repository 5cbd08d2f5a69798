//! What the vitals show of a server's readers, consumers, subscriptions and settings.

use quorate_model::finding::{Code, Finding};
use quorate_model::observation::{ResourceFacts, ResourceState};
use quorate_model::size::Size;
use quorate_model::text::counted;
use quorate_model::vitals::{INTERVAL, Vital};
use quorate_model::{NodeId, Span};

use super::Case;
use crate::trends::Trend;

const LOCK_WAIT_MAX: Span = Span::secs(5);
/// An active slot may retain this many times `max_wal_size`, as it does during a bulk load.
const RETAINED_MAX: u64 = 4;

pub(super) fn check(
    case: &Case<'_>,
    node: &NodeId,
    server: &ResourceFacts,
    trend: &Trend,
) -> Vec<Finding> {
    let flagged = |vital| trend.now.each(vital).filter(|(_, value)| *value > 0);
    let subscriptions = flagged(Vital::SubscriptionDown).map(|(name, _)| {
        Code::SubscriptionDown
            .about(node)
            .saying(format!("subscription {name} on {node} does not run"))
    });
    let settings = flagged(Vital::SettingOff).map(|(name, _)| {
        let found = Code::SettingUnsafe.about(node).saying(format!("{name} is off on {node}"));
        found.remedied(format!("turn {name} on"))
    });
    let others = readers(case, node, server, trend).into_iter().chain(slot(node, server, trend));
    subscriptions.chain(settings).chain(others).collect()
}

/// Replay takes the primary's exclusive locks. Readers that time out are replaced, so their queue is timed too.
fn readers(
    case: &Case<'_>,
    node: &NodeId,
    server: &ResourceFacts,
    trend: &Trend,
) -> Option<Finding> {
    let count =
        trend.now.get(Vital::LockWaits).filter(|_| server.state == ResourceState::Standby)?;
    let has_lasted = trend.now.get(Vital::LongestLockWait) >= Some(LOCK_WAIT_MAX.as_millis())
        || trend.least(Vital::LockWaits, "", INTERVAL + INTERVAL) > Some(0);
    let verb = if count == 1 { "waits" } else { "wait" };
    let summary =
        format!("{} on standby {node} {verb} for a lock", counted(count as usize, "session"));
    let found = has_lasted.then(|| Code::ReadsBlocked.about(node).saying(&summary))?;
    let primary = case.view.primary.as_ref().and_then(|primary| case.vitals(primary));
    Some(match primary.and_then(|trend| trend.now.subject(Vital::OldestTransaction)) {
        Some(oldest) => found.adding(format!("the primary's oldest transaction is {oldest}")),
        None => found,
    })
}

fn slot(node: &NodeId, server: &ResourceFacts, trend: &Trend) -> Option<Finding> {
    let limit = trend.now.get(Vital::WalLimit)?.saturating_mul(RETAINED_MAX);
    // Links and standbys have findings of their own.
    let slots =
        server.serving.as_ref()?.slots.iter().filter(|slot| !slot.name.starts_with("quorate_"));
    let slot =
        slots.filter(|slot| slot.active && slot.holds > limit).max_by_key(|slot| slot.holds)?;
    let summary =
        format!("active slot {} retains {} of WAL on {node}", slot.name, Size(slot.holds));
    let remedy = format!("let the consumer of {} confirm what it has read", slot.name);
    Some(Code::SlotLagging.about(node).saying(summary).remedied(remedy))
}
