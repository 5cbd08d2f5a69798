//! Reads the facts that older records lack from their sentences, which never change. Before 0.16.0, that is all of them.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{EventFacts, Loss, PlanEnd, RefusedKind};
use crate::NodeId;
use crate::backup::BackupTask;
use crate::plan::PlanKind;

pub(super) fn parse(kind: &str, actor: &str, text: &str, data: &Value) -> Option<EventFacts> {
    // As in "node-1: healthy → failed: the reason".
    let reason = || text.splitn(3, ": ").nth(2).unwrap_or_default().to_owned();
    Some(match kind {
        "verdict" => EventFacts::NodeChanged {
            node: NodeId::deserialize(&data["node"]).ok()?,
            from: word(&data["from"])?,
            to: word(&data["to"])?,
            reason: reason(),
            gist: String::new(),
        },
        "state" => EventFacts::ClusterChanged {
            from: word(&data["from"])?,
            to: word(&data["to"])?,
            reason: reason(),
            gist: String::new(),
            remaining: None,
        },
        "role" => EventFacts::RoleTaken {
            node: actor.into(),
            has_resumed: text.contains(" resumed as primary"),
        },
        "outcome" => EventFacts::PlanEnded(plan_end(text, data)?),
        "approval" if data.get("workflow").is_some() => EventFacts::ApprovalsNeeded {
            count: text.split_once(") needs ")?.1.split(' ').next()?.parse().ok()?,
            is_replacement: text.contains("; it replaces"),
        },
        "backup" => {
            let tasks = [BackupTask::Full, BackupTask::Diff, BackupTask::Incr, BackupTask::Verify];
            let has_failed =
                |task: &BackupTask| text.starts_with(&format!("{} failed on ", task.describe()));
            if let Some(task) = tasks.into_iter().find(has_failed) {
                return Some(EventFacts::BackupFailed { task });
            }
            let done = text.strip_prefix(actor)?.strip_prefix(" completed ")?;
            let task = tasks.into_iter().find(|task| done.starts_with(task.describe()))?;
            EventFacts::BackupDone { node: actor.into(), task: task.as_taken(done) }
        }
        "refused" => EventFacts::Refused {
            request: match text {
                _ if text.contains("is not done yet") => RefusedKind::UnfinishedTask,
                _ if text.contains(" asked for a plan") => RefusedKind::RoleChange,
                _ => RefusedKind::Other,
            },
        },
        "found" => EventFacts::Found { node: text.split(": ").next()?.into(), gist: String::new() },
        "runbook" => EventFacts::Runbook { what: text.split_once(": ")?.1.to_owned() },
        _ => return None,
    })
}

/// Before 0.18.0, the facts had no gist. It is the first clause of their reason.
pub(super) fn with_gist(mut facts: EventFacts, data: &Value) -> EventFacts {
    use EventFacts::{ClusterChanged, Found, NodeChanged};
    match &mut facts {
        NodeChanged { reason, gist, .. } | ClusterChanged { reason, gist, .. }
            if gist.is_empty() =>
        {
            *gist = first_clause(reason);
        }
        Found { gist, .. } if gist.is_empty() => {
            *gist = first_clause(data["found"]["what"].as_str().unwrap_or_default());
        }
        _ => {}
    }
    facts
}

fn first_clause(reason: &str) -> String {
    let first = |text: &str| {
        let ends = [": ", "; ", " ("].iter().filter_map(|end| text.find(end));
        text[..ends.min().unwrap_or(text.len())].to_owned()
    };
    match reason.split_once(": ") {
        Some((name, rest)) if !name.contains(' ') => format!("{} ({name})", first(rest)),
        _ => first(reason),
    }
}

fn word<T: DeserializeOwned>(value: &Value) -> Option<T> {
    serde_json::from_value(value.as_str()?.to_lowercase().into()).ok()
}

/// As in "plan 7dfac458 failover: verified; RTO 2 s (…), RPO none (proved); confidence 100 (…): …".
fn plan_end(text: &str, data: &Value) -> Option<PlanEnd> {
    let after = |words| text.split_once(words).map(|(_, rest)| rest);
    let number = |words| after(words)?.split(' ').next()?.parse().ok();
    let kind = match text.split(':').next()?.rsplit(' ').next()? {
        "reconfiguration" => PlanKind::Settings,
        kind => word(&kind.into())?,
    };
    let loss = match after(", RPO none (proved)") {
        Some(_) => Loss::None,
        None => number(", RPO at most ").map_or(Loss::Unknown, Loss::AtMostBytes),
    };
    Some(PlanEnd {
        kind,
        outage_ms: data["rto_ms"].as_u64(),
        outage_is_lower_bound: false,
        loss,
        slots: after("; slots ✗: ").or(after("; slots ?: ")).map(str::to_owned),
        confidence: number("; confidence "),
    })
}
