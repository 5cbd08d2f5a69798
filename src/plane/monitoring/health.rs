//! The plane's health checks. Each level includes those before it.

use hyper::StatusCode;
use quorate_model::ClusterId;
use quorate_model::finding::{Answer, Code, Finding, Part};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::view::ClusterView;
use serde_json::{Value, json};

pub(crate) fn has_quorum(view: &ClusterView) -> bool {
    view.votes >= view.quorum.max(1)
}

/// The status and body for a path; `None` if it is not a health check. `view` is `None` while the
/// main loop is stalled.
pub(super) fn check(path: &str, view: Option<&ClusterView>) -> Option<(StatusCode, Value)> {
    let levels = ["/health/live", "/health/ready", "/health/deep"];
    let level = levels.iter().position(|level| *level == path)?;
    let word = |passed| if passed { "pass" } else { "fail" };
    let mut checks = vec![("main_loop", word(view.is_some()))];
    if let Some(view) = view.filter(|_| level >= 1) {
        checks.extend([
            (
                "store",
                word(
                    [Code::StoreFailing, Code::EtcdUnwritable]
                        .iter()
                        .all(|code| view.finding(*code).is_none()),
                ),
            ),
            (
                "database",
                word(
                    view.primary.is_some()
                        || view
                            .nodes
                            .iter()
                            .any(|node| node.share > Some(0) && node.verdict == Verdict::Healthy),
                ),
            ),
            ("quorum", word(has_quorum(view))),
        ]);
    }
    if let Some(view) = view.filter(|_| level >= 2) {
        let of = |part: Part| {
            let mut own = view.problems().filter(|one| one.part == part.word() && one.degrades());
            match view.answer(part) {
                None => "not_checked",
                _ if own.any(|one| one.answer == Answer::Bad) => "fail",
                Some(Answer::Unknown) => "unknown",
                Some(Answer::Bad) => "ignored",
                Some(Answer::Good | Answer::Advice) => "pass",
            }
        };
        let is_spent = |one: &Finding| one.is(Code::ErrorBudgetExhausted) && one.silenced.is_none();
        checks.extend([
            ("cluster", word(view.state == ClusterState::Healthy)),
            ("audit_log", of(Part::Audit)),
            ("backup", of(Part::Backups)),
            (
                "error_budget",
                if view.findings.iter().any(is_spent) { "fail" } else { of(Part::ErrorBudget) },
            ),
        ]);
    }
    let passed = checks.iter().all(|(_, result)| *result != "fail");
    let code = if passed { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let checks: serde_json::Map<_, _> =
        checks.into_iter().map(|(name, result)| (name.into(), result.into())).collect();
    Some((code, json!({"status": word(passed), "checks": checks})))
}

/// The result for a plane, from those of its clusters. The plane is live while any cluster's loop
/// runs, because restarting it for the sake of one would interrupt all.
pub(super) fn combine(
    path: &str,
    mut checks: Vec<(ClusterId, (StatusCode, Value))>,
) -> (StatusCode, Value) {
    if checks.len() == 1 {
        return checks.swap_remove(0).1;
    }
    let passed = checks.iter().filter(|(_, (code, _))| code.is_success()).count();
    let (code, status) = match passed == checks.len() || passed > 0 && path == "/health/live" {
        true => (StatusCode::OK, "pass"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "fail"),
    };
    let clusters: serde_json::Map<_, _> =
        checks.into_iter().map(|(id, (_, body))| (id.to_string(), body)).collect();
    (code, json!({"status": status, "clusters": clusters}))
}

/// The result of a check that concerns the process, and no cluster.
pub(super) fn of_process(passed: bool, leads: bool) -> quorate_wire::http::Reply {
    let (code, status) =
        if passed { (StatusCode::OK, "pass") } else { (StatusCode::SERVICE_UNAVAILABLE, "fail") };
    quorate_wire::http::Reply::json(code, &json!({"status": status, "leader": leads}))
}
