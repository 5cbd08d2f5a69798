//! Audit records as one-line events. The Audit screen has their full text.

use super::Ink;
use super::headline::Mark;
use crate::engine::rules;
use crate::model::plan::Plan;
use crate::model::record::{Record, RecordKind};

/// Whether a record only repeats, or leads up to, what a notable one says.
pub(crate) fn is_routine(record: &Record) -> bool {
    match record.kind() {
        RecordKind::Command | RecordKind::Step | RecordKind::Phase => true,
        RecordKind::State if ends_crisis(record) => false,
        RecordKind::State => record.data["to"] != "CRITICAL" || record.data["from"] == "UNKNOWN",
        RecordKind::Verdict => {
            let (from, to) = (&record.data["from"], &record.data["to"]);
            to == "suspect" || to == "unknown" || from == "unknown" && to != "failed"
        }
        _ => matches!(
            record.rule,
            rules::SUSPECTING | rules::STABLE | rules::RUNBOOK_PLAN | rules::APPROVAL_REMINDER
        ),
    }
}

/// Whether a user changed something in the cluster.
pub(crate) fn is_operators_change(record: &Record) -> bool {
    use rules::*;
    let of_nodes = [EXECUTED, VOTERS_CHANGE, OVERRIDDEN, DRAINED, UNDRAINED, RESTARTED];
    of_nodes.contains(&record.rule)
        || [HELD, RECONFIGURED, INTERVENTION, RUNBOOK_COMMAND].contains(&record.rule)
}

fn ends_crisis(record: &Record) -> bool {
    record.data["from"] == "CRITICAL"
        && matches!(record.data["to"].as_str(), Some("HEALTHY" | "DEGRADED"))
}

/// A record's symbol, colour and text.
pub(crate) fn event(record: &Record) -> (Mark, Ink, String) {
    use rules::*;
    let (mark, ink) = match (record.rule, record.data["to"].as_str()) {
        (VERDICT, Some("healthy"))
        | (VERIFIED | APPROVED | INCIDENT_RESOLVED | ALERT_CLEARED | HEARD_AGAIN, _) => {
            (Mark::Holds, Ink::Good)
        }
        (VERDICT, Some("failed"))
        | (CLUSTER_STATE, Some("CRITICAL"))
        | (
            FAILED | GAVE_BACK | NO_CANDIDATE | BREAK_GLASS | BACKUP_FAILED | RUNBOOK_STEP_FAILED
            | AUDIT_CONFLICT,
            _,
        ) => (Mark::Critical, Ink::Bad),
        _ if record.kind() == RecordKind::Outcome => (Mark::Critical, Ink::Bad),
        (PLAN_WAITS | PROPOSED | APPROVAL_REQUESTED | RUNBOOK_PAUSED, _) => {
            (Mark::Yours, Ink::Warn)
        }
        (PLAN_RUNS | EXECUTED, _) => (Mark::Running, Ink::Warn),
        (
            VERDICT | ALERT_RAISED | HELD | HELD_BACK | INCIDENT_OPENED | REQUEST_REFUSED
            | REJECTED | ROLE_TAKEN,
            _,
        ) => (Mark::Degraded, Ink::Warn),
        _ => (Mark::None, Ink::Text),
    };
    (mark, ink, shortened(record).unwrap_or_else(|| record.text.clone()))
}

fn shortened(record: &Record) -> Option<String> {
    let (data, text) = (&record.data, &record.text);
    let plan = || Plan::from_evidence(data).map(|plan| super::next_step::title(&plan));
    Some(match record.rule {
        rules::VERDICT => {
            let (node, to) = (data["node"].as_str()?, data["to"].as_str()?);
            let why = text
                .splitn(3, ": ")
                .nth(2)
                .filter(|_| to != "healthy")
                .map(|why| format!(": {why}"));
            let verb = if to == "failed" { "has" } else { "is" };
            format!("{node} {verb} {to}{}", why.unwrap_or_default())
        }
        rules::CLUSTER_STATE if ends_crisis(record) => "The cluster is no longer critical".into(),
        rules::CLUSTER_STATE => {
            format!("The cluster is critical: {}", text.splitn(3, ": ").nth(2)?)
        }
        rules::PLAN_WAITS => format!("The policy proposes a {}", plan()?),
        rules::PLAN_RUNS => format!("The policy started a {}", plan()?),
        rules::PROPOSED => format!("{} requested a {}", record.actor, plan()?),
        rules::APPROVAL_REQUESTED if !text.contains("; it replaces") => {
            format!("The plan needs {}", text.split_once(") needs ")?.1.split_once(" by ")?.0)
        }
        rules::VERIFIED => {
            let kind = text.split(':').next()?.rsplit(' ').next()?;
            let took = super::number::span(crate::model::Span::millis(data["rto_ms"].as_u64()?));
            let loss = match text.split_once(", RPO ")?.1.split(';').next()? {
                "none (proved)" => "no data lost".into(),
                loss => format!("data loss {loss}"),
            };
            let slots =
                ["; slots ✗: ", "; slots ?: "].iter().find_map(|part| text.split_once(part));
            let loss = slots.map_or(loss.clone(), |(_, slots)| format!("{loss}; slots {slots}"));
            match data["rto_ms"] == 0 {
                true => format!("The {kind} succeeded"),
                false => format!("The {kind} succeeded in {took}, {loss}"),
            }
        }
        // Without an earlier backup, pgBackRest takes a full one, and its label ends in F.
        rules::BACKUP if text.ends_with('F') => {
            let (node, rest) = text.split_once(" completed ")?;
            format!("{node} completed a full backup: {}", rest.split_once(" backup: ")?.1)
        }
        _ if record.kind() == RecordKind::Runbook => {
            format!("Runbook {}", text.split_once(": ")?.1)
        }
        _ => return None,
    })
}
