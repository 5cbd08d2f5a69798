//! Audit records as one-line events, written from their facts. The Audit screen has their full text.

use quorate_model::backup::BackupTask;
use quorate_model::event::{AlertFacts, EventFacts, Loss, PlanEnd, ServerChange};
use quorate_model::finding::Code;
use quorate_model::observation::Found;
use quorate_model::plan::Plan;
use quorate_model::record::{Record, RecordKind};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::text::counted;
use quorate_model::wording::joined;
use quorate_model::{Span, WallTime, rules};
use serde::Deserialize;

use crate::headline::Mark;
use crate::{Ink, number};

/// Whether a record only repeats, leads up to or follows from what a notable one says.
pub fn is_routine(record: &Record) -> bool {
    use quorate_model::state::ClusterState::{Critical, Unknown};
    if matches!(record.kind(), RecordKind::Command | RecordKind::Step | RecordKind::Phase) {
        return true;
    }
    match record.facts() {
        Some(EventFacts::ClusterChanged { from: Critical, to, .. }) => to == Unknown,
        Some(EventFacts::ClusterChanged { from, to, .. }) => to != Critical || from == Unknown,
        Some(EventFacts::NodeChanged { from, to, .. }) => {
            matches!(to, Verdict::Suspect | Verdict::Unknown)
                || from == Verdict::Unknown && to != Verdict::Failed
        }
        Some(EventFacts::Server { is_planned, change, .. }) => {
            let is_own = |files: &[String]| files == ["postgresql.auto.conf"];
            is_planned
                && (change == ServerChange::Restarted
                    || matches!(&change, ServerChange::Reloaded { files } if is_own(files)))
        }
        Some(EventFacts::Alert(alert)) => alert.is_consequence,
        _ => matches!(
            record.rule,
            rules::SUSPECTING
                | rules::STABLE
                | rules::RUNBOOK_PLAN
                | rules::APPROVAL_REMINDER
                | rules::NODE_READ
        ),
    }
}

/// Whether a record is worth a line beside those of other clusters.
pub fn is_main(record: &Record) -> bool {
    !is_routine(record) && (mark(record).0 != Mark::None || is_operators_change(record))
}

/// Whether a user changed something in the cluster.
pub fn is_operators_change(record: &Record) -> bool {
    rules::OPERATORS_CHANGES.contains(&record.rule)
}

/// A record's symbol, colour and text.
pub fn event(record: &Record) -> (Mark, Ink, String) {
    let (mark, ink) = mark(record);
    (mark, ink, line(record))
}

fn mark(record: &Record) -> (Mark, Ink) {
    use quorate_model::rules::*;
    match (record.rule, record.data["to"].as_str()) {
        (VERDICT, Some("healthy"))
        | (VERIFIED | APPROVED | INCIDENT_RESOLVED | ALERT_CLEARED | PRIMARY_RECOVERED, _) => {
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
        (FOUND, _) if has_lost_rows(record) => (Mark::Degraded, Ink::Warn),
        _ => (Mark::None, Ink::Text),
    }
}

pub fn has_lost_rows(record: &Record) -> bool {
    record.rule == rules::FOUND
        && matches!(record.facts(), Some(EventFacts::Server { change: ServerChange::Objects { changes, .. }, .. })
            if changes.iter().any(|change| change.loses_rows()))
}

/// A record in one line.
pub fn line(record: &Record) -> String {
    let plan = || Plan::from_evidence(&record.data).map(|plan| crate::next_step::title(&plan));
    let short = match record.rule {
        rules::PLAN_WAITS => plan().map(|plan| format!("The policy proposes a {plan}")),
        rules::PLAN_RUNS => plan().map(|plan| format!("The policy started a {plan}")),
        rules::PROPOSED => plan().map(|plan| format!("{} requested a {plan}", record.actor)),
        rules::INCIDENT_OPENED => {
            let [id, title] = ["id", "title"].map(|key| record.data["incident"][key].as_str());
            id.zip(title).map(|(id, title)| format!("{id} opened: {title}"))
        }
        _ => record.facts().and_then(|facts| of_facts(record, facts)),
    };
    short.unwrap_or_else(|| record.text.clone())
}

/// `None` where the stored sentence is short enough.
fn of_facts(record: &Record, facts: EventFacts) -> Option<String> {
    Some(match facts {
        EventFacts::NodeChanged { node, to, gist, .. } => {
            let verb = if to == Verdict::Failed { "has" } else { "is" };
            match to == Verdict::Healthy || gist.is_empty() {
                true => format!("{node} {verb} {}", to.word()),
                false => format!("{node} {verb} {}: {gist}", to.word()),
            }
        }
        EventFacts::ClusterChanged { from, to, gist, remaining, .. } => {
            match (from, to, remaining) {
                (_, ClusterState::Critical, _) => format!("The cluster is critical: {gist}"),
                (_, ClusterState::Unknown, _) => "The cluster's state is unknown".into(),
                (ClusterState::Critical, ..) => "The cluster is no longer critical".into(),
                (.., Some(problem)) => format!("The cluster is still degraded: {problem}"),
                (_, ClusterState::Degraded, _) => format!("The cluster is degraded: {gist}"),
                (_, ClusterState::Healthy, _) => "The cluster is healthy".into(),
            }
        }
        EventFacts::RoleTaken { node, has_resumed: true } => format!("{node} resumed as primary"),
        EventFacts::RoleTaken { node, .. } => format!("{node} was promoted"),
        EventFacts::PlanEnded(end) if record.rule == rules::VERIFIED => success(&end),
        EventFacts::ApprovalsNeeded { count, is_replacement: false } => {
            format!("The plan needs {}", counted(count, "approval"))
        }
        EventFacts::BackupDone { node, task: BackupTask::Verify } => {
            format!("{node} verified the last backup")
        }
        EventFacts::BackupDone { node, task } => format!("{node} completed {}", task.describe()),
        EventFacts::Found { node, gist } => {
            let found = Found::deserialize(&record.data["found"]).ok()?;
            format!("{node}: {gist}; {}", found.done)
        }
        EventFacts::Server { node, change, at, .. } => of_server(node.as_str(), change, at)?,
        EventFacts::Alert(alert) => of_alert(alert),
        EventFacts::Runbook { what } => format!("Runbook {what}"),
        _ => return None,
    })
}

fn success(end: &PlanEnd) -> String {
    let kind = end.kind.word();
    let Some(outage) = end.outage_ms.filter(|outage| *outage > 0) else {
        return format!("The {kind} succeeded");
    };
    let at_least = if end.outage_is_lower_bound { "at least " } else { "" };
    let outage = format!("{at_least}{}", number::span(Span::millis(outage)));
    let loss = match end.loss {
        Loss::None => "no data lost".into(),
        Loss::AtMostBytes(bytes) => format!("at most {} lost", number::bytes(bytes)),
        Loss::Unknown => "data loss unknown".into(),
    };
    let slots = end.slots.as_ref().map_or(String::new(), |slots| format!("; slots {slots}"));
    // The outage of a failure began before its plan did.
    match end.kind.follows_failure() {
        true => format!("Writes are back after {outage}, {loss}{slots}"),
        false => format!("The {kind} succeeded in {outage}, {loss}{slots}"),
    }
}

fn of_server(node: &str, change: ServerChange, at: WallTime) -> Option<String> {
    Some(match change {
        ServerChange::Reloaded { files } => {
            let verb = if files.len() == 1 { "was" } else { "were" };
            format!("{} {verb} reloaded on {node}", joined(files, " and "))
        }
        ServerChange::Restarted => format!("The server on {node} was restarted"),
        ServerChange::Crashed => format!("The server on {node} crashed"),
        ServerChange::SyncChanged { standbys, count } => {
            let whom = match (&standbys[..], count) {
                ([only], _) => format!("{only} alone"),
                (_, 1) => joined(standbys, " or "),
                _ if count == standbys.len() => joined(standbys, " and "),
                _ => format!("{count} of {}", joined(standbys, ", ")),
            };
            format!("Commits now wait for {whom}")
        }
        ServerChange::Objects { database, changes, more } => {
            let first = changes.first()?;
            // That is a time for `restore --to-copy`.
            let after =
                if first.loses_rows() { format!(" after {}", at.seconds()) } else { String::new() };
            let within = database.map(|name| format!(" in {name}")).unwrap_or_default();
            match changes.len() - 1 + more {
                0 => format!("{first}{after}{within}"),
                others => {
                    format!("{first}{after}{within}, with {}", counted(others, "other change"))
                }
            }
        }
        ServerChange::Other => return None,
    })
}

fn of_alert(AlertFacts { kind, code, subject, problem, .. }: AlertFacts) -> String {
    match (problem, code.as_deref().and_then(Code::named)) {
        (Some(problem), _) => problem,
        (None, Some(Code::PoolWaiting)) => format!("The pool of route {subject} has recovered"),
        (None, Some(code)) => format!("Resolved: {}", code.rule().summary.replace("{}", &subject)),
        (None, None) => format!("Resolved: {} ({subject})", kind.word().replace('_', " ")),
    }
}
