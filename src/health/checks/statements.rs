//! The jumps in the time of clients' statements, and in their errors. `model::statements` finds them beside the server.

use quorate_model::client_errors::UNKNOWN_STATE;
use quorate_model::finding::{Code, Finding};
use quorate_model::observation::ResourceFacts;
use quorate_model::vitals::{Vital, Vitals};
use quorate_model::{NodeId, Span};

use super::Case;

/// A jump has lasted at least this long when it is found.
const LASTED: Span = Span::secs(20);

fn is_redis_command(query_id: &str) -> bool {
    query_id.parse::<i64>().is_err()
}

/// Whether the slow statement is what keeps the CPUs busy, and no victim of other work.
pub(super) fn is_the_load(server: &ResourceFacts, now: &Vitals) -> bool {
    let Some(query_id) = now.subject(Vital::SlowStatement) else { return false };
    is_redis_command(query_id)
        || server.lock_waits.is_none()
            && now.get(Vital::SlowStatementLoad) >= now.get(Vital::CpuQueue)
}

pub(super) fn slow(case: &Case<'_>, node: &NodeId, now: &Vitals) -> Option<Finding> {
    let query_id = now.subject(Vital::SlowStatement)?;
    let time = |vital| now.get(vital).map(|micros| Span::micros(micros).precise());
    let (mean, usual) = (time(Vital::SlowStatement)?, time(Vital::SlowStatementUsual));
    let found = Code::StatementsSlow.about(node);
    let found = match (is_redis_command(query_id), &usual) {
        (false, _) => found,
        (true, usual) => found
            .saying(match usual {
                Some(_) => format!("{query_id} has become slow on {node}"),
                None => format!("{query_id} takes most of the time of Redis on {node}"),
            })
            .remedied("find its keys in the slow log; a failover would not help"),
    };
    let found = found.ending(&match usual {
        Some(usual) => format!(": {mean}, usually {usual}"),
        None => format!(": {mean} a call"),
    });
    let detail = format!("{}; its query id is {query_id}", found.summary);
    Some(Finding {
        since: case.began(LASTED),
        query_id: Some(query_id.into()),
        evidence: Some(String::new()),
        detail: if is_redis_command(query_id) { found.summary.clone() } else { detail },
        ..found
    })
}

pub(super) fn errors(case: &Case<'_>, node: &NodeId, now: &Vitals) -> Option<Finding> {
    let (rate, code) = now.get(Vital::ErrorJump).zip(now.subject(Vital::ErrorJump))?;
    let named = if code == UNKNOWN_STATE { String::new() } else { format!(" ({code})") };
    let found = Code::ErrorsRising.about(node).ending(&format!(": {rate} a second{named}"));
    Some(Finding {
        since: case.began(LASTED),
        sqlstate: Some(code.into()),
        detail: found.summary.clone(),
        ..found
    })
}
