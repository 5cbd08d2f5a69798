//! The crashes of server processes. A failover ends the outage, and leaves the cause in place.

use quorate_model::Span;
use quorate_model::event::{ServerChange, ServerEvent};
use quorate_model::finding::{Code, Finding};
use quorate_model::observation::NodeReport;

use super::Case;

/// A second crash within this time is taken for a repetition, on whichever node.
const REPEATS_WITHIN: Span = Span::secs(3_600);

fn crashes(report: &NodeReport) -> impl DoubleEndedIterator<Item = (&ServerEvent, Span)> {
    let all = report.resource.events.iter().filter(|event| event.change == ServerChange::Crashed);
    all.map(|event| (event, event.at.until(report.sent))).filter(|(_, age)| *age < REPEATS_WITHIN)
}

/// What crashed the server, unless it has been primary again since.
pub(super) fn of_last_primary<'a>(case: &Case<'_>, report: &'a NodeReport) -> Option<&'a str> {
    let (event, age) = crashes(report).next_back()?;
    let served = case.history.and_then(|history| history.served_at);
    // The last report of the server may arrive a little after its crash.
    let is_since = served.is_none_or(|at| age <= at.until(case.view.made) + Span::secs(2));
    event.cause.as_deref().filter(|_| is_since)
}

/// About the node of the latest crash.
pub(super) fn repeated(case: &Case<'_>) -> Option<Finding> {
    let reports = case.view.nodes.iter().filter_map(|node| case.fresh(node)).map(|it| it.get());
    let all =
        reports.flat_map(|report| crashes(report).map(move |crash| (&report.member.node, crash)));
    let all = Vec::from_iter(all);
    let (node, (last, _)) =
        all.iter().min_by_key(|(_, (_, age))| *age).filter(|_| all.len() > 1)?;
    let summary =
        format!("server processes crashed {} times within an hour, last on {node}", all.len());
    let found = Code::ServerCrashes.about(node).saying(summary);
    Some(found.adding(last.cause.clone().unwrap_or_default()))
}
