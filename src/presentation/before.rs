//! Finds the last change before a problem that could be related to it.

use quorate_model::error::ErrorKind;
use quorate_model::event::objects::{ObjectChange, ObjectKind};
use quorate_model::event::{EventFacts, ServerChange};
use quorate_model::finding::{Code, Finding, Part};
use quorate_model::record::Record;
use quorate_model::state::Maker;
use quorate_model::view::ClusterView;
use quorate_model::{NodeId, Span, WallTime};

use crate::events;

/// How far back a change may be to blame.
const BEFORE: Span = Span::secs(3_600);

/// That change with its time, or else what is known about there being none.
pub fn change(
    view: &ClusterView,
    finding: &Finding,
    clock: impl Fn(WallTime) -> String,
) -> Option<Result<String, &'static str>> {
    // A problem is dated by the last evidence before it.
    let began = finding.since.filter(|_| view.source == Maker::Plane || view.is_attached())?
        + Span::secs(1);
    let oldest = view.records.first()?;
    let is_covered = oldest.number <= 1 || oldest.record.wall.until(began) >= BEFORE;
    let none = if is_covered && !view.is_attached() {
        "No related change is on record for the hour before"
    } else {
        "None among the recent events"
    };
    let records = view.records.iter().map(|chained| &chained.record);
    let related = records.filter_map(|record| Some((related(view, finding, record)?, record)));
    let within = related.filter(|(at, _)| *at <= began && at.until(began) < BEFORE);
    let last = within.max_by_key(|(at, _)| *at);
    let dated = |(at, record): (WallTime, &Record)| match (record.facts(), events::line(record)) {
        (_, line) if events::has_lost_rows(record) => line,
        // The statistics give only the earliest time.
        (Some(EventFacts::Server { change: ServerChange::Objects { .. }, .. }), line) => {
            format!("{line}, after {}", clock(at))
        }
        (_, line) => format!("{} {line}", clock(at)),
    };
    Some(last.map(dated).ok_or(none))
}

/// When the change in `record` was made, if it could have led to `finding`.
fn related(view: &ClusterView, finding: &Finding, record: &Record) -> Option<WallTime> {
    use quorate_model::rules::*;
    let is_involved = |node: &NodeId| {
        finding.subject == node.as_str()
            || finding.error.as_ref().is_some_and(|error| error.host.as_ref() == Some(node))
            || view.primary.as_ref().or(view.last_primary.as_ref()) == Some(node)
    };
    let could_be = match record.rule {
        PLAN_RUNS | EXECUTED | VOTERS_CHANGE | OVERRIDDEN | RUNBOOK_COMMAND => true,
        RECONFIGURED => record.data["change"]["files"].as_array().is_none_or(|files| {
            files.iter().any(|one| may_concern(one["file"].as_str().unwrap_or_default(), finding))
        }),
        DRAINED | UNDRAINED | RESTARTED => match record.facts() {
            Some(EventFacts::NodeRequest { node }) => {
                is_involved(&node) || is_of_cluster(view, finding)
            }
            _ => true,
        },
        FOUND => {
            let Some(EventFacts::Server { node, at, change, is_planned }) = record.facts() else {
                return None;
            };
            let could_be = match change {
                ServerChange::Reloaded { files } if files.iter().all(|file| has_rules(file)) => {
                    concerns_logins(finding)
                }
                ServerChange::Reloaded { .. } | ServerChange::Crashed => true,
                ServerChange::Restarted => !is_planned,
                ServerChange::Objects { changes, .. } => {
                    changes.iter().any(|one| may_follow(one, finding))
                }
                ServerChange::SyncChanged { .. } | ServerChange::Other => false,
            };
            return (could_be && is_involved(&node)).then_some(at);
        }
        // Holds and terminations are remedies.
        _ => false,
    };
    could_be.then_some(record.wall)
}

/// Whether a change of an object can lead to `finding`.
fn may_follow(change: &ObjectChange, finding: &Finding) -> bool {
    use Code::*;
    #[rustfmt::skip]
    const OF_WORK: &[Code] = &[
        StatementsSlow, ErrorsRising, ClientsFailing, Overloaded, ServerBusy, LockWaits, PoolWaiting, ConnectionsFull,
        ConnectionsFilling, ProbeFailing, ProbeSlow, ReplayBlocked, StandbyLagging, LinkUnhealthy, SubscriptionDown,
    ];
    let is_any = |codes: &[Code]| codes.iter().any(|code| finding.is(*code));
    match change.object.kind {
        ObjectKind::Table | ObjectKind::Index => is_any(OF_WORK),
        _ => {
            is_any(OF_WORK)
                || is_any(&[
                    DatabaseReadOnly,
                    WritesRefused,
                    DurabilityWarning,
                    PasswordStale,
                    PoolerLookupBroken,
                ])
                || concerns_logins(finding)
        }
    }
}

/// Whether a change to this file of the plane can lead to `finding`.
fn may_concern(file: &str, finding: &Finding) -> bool {
    let parts: &[Part] = match file {
        "schedules.yaml" => &[Part::Jobs, Part::Backups],
        "notifications.yaml" => &[Part::Channels, Part::ErrorBudget],
        _ => return !file.starts_with("runbooks/"),
    };
    parts.iter().any(|part| finding.part == part.word())
}

fn is_of_cluster(view: &ClusterView, finding: &Finding) -> bool {
    view.nodes.iter().all(|node| node.node.as_str() != finding.subject)
}

fn has_rules(file: &str) -> bool {
    matches!(file, "pg_hba.conf" | "pg_ident.conf")
}

fn concerns_logins(finding: &Finding) -> bool {
    use Code::*;
    use ErrorKind::{LoginRefused, NoAccessRule, Other, Tls};
    match &finding.error {
        Some(error) if error.kind != Other => {
            matches!(error.kind, LoginRefused | NoAccessRule | Tls)
        }
        _ => [
            ClientsFailing,
            RouteFailed,
            ProbeFailing,
            NotStreaming,
            ConfigurationInvalid,
            WritesUntested,
        ]
        .into_iter()
        .any(|code| finding.is(code)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_schedule_is_no_cause_of_a_lock_queue() {
        let concerns = |file, code: Code| may_concern(file, &code.about("n1"));
        assert!(
            concerns("schedules.yaml", Code::BackupTooOld)
                && concerns("policy.yaml", Code::LockWaits)
        );
        assert!(!concerns("schedules.yaml", Code::LockWaits));
    }
}
