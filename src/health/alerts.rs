//! Turns a view's findings into the conditions that raise and clear alerts.

use quorate_model::Span;
use quorate_model::event::{AlertFacts, EventFacts};
use quorate_model::finding::{Alert, Answer, Code, Finding, Part};
use quorate_model::notification::{Condition, EventKind};
use quorate_model::record::Record;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::writes::Writes;

/// The subject of the `writes_failing` alert while no application can write.
pub const ALL_APPLICATIONS: &str = "all applications";
/// What a role change or a start brings about is over sooner.
const SETTLED_AFTER: Span = Span::secs(15);

/// The kind and the subject of a finding's alert.
fn alert(finding: &Finding) -> Option<(EventKind, String)> {
    let subject = &finding.subject;
    Some(match finding.rule()?.alert {
        Alert::Recorded => return None,
        Alert::General => (EventKind::Finding, format!("{} {subject}", finding.code)),
        Alert::Own(kind @ EventKind::WritesFailing, _) => {
            let is_total = finding.effect.writes == Writes::No;
            (kind, if is_total { ALL_APPLICATIONS } else { "some applications" }.into())
        }
        Alert::Own(kind, _) if finding.is(Code::LinkSlotAtRisk) => {
            (kind, format!("{subject} (slot)"))
        }
        Alert::Own(kind, fixed) => (kind, fixed.unwrap_or(subject).to_owned()),
    })
}

fn is_due(finding: &Finding, view: &ClusterView) -> bool {
    let Some(rule) = finding.rule().filter(|_| !finding.is_tentative) else { return false };
    let has_lasted = finding.since.is_none_or(|since| since.until(view.made) >= SETTLED_AFTER);
    match rule.alert {
        Alert::General => {
            // A change of the engine's state names only what is wrong at that time.
            let degraded = view.assessment.as_ref().and_then(|found| found.degraded_since);
            let is_later = degraded
                .zip(finding.since)
                .is_some_and(|(at, since)| at.until(since) >= SETTLED_AFTER);
            let is_announced = match view.engine_state() {
                ClusterState::Critical if finding.stops_writes() => true,
                state => rule.is_engines && state != ClusterState::Healthy && !is_later,
            };
            // A finding that is only advice in this case keeps its code's alert.
            let is_lowered = finding.answer == Answer::Advice && rule.answer != Answer::Advice;
            (finding.degrades() || is_lowered) && has_lasted && !is_announced
        }
        _ => has_lasted || !finding.is(Code::LinkUnhealthy) && !finding.is(Code::LinkUnknown),
    }
}

/// Whether a part that could raise this alert has given no fresh evidence about its subject.
fn is_unknown(view: &ClusterView, (kind, subject): &(EventKind, String)) -> bool {
    let (word, about) = match kind {
        EventKind::Finding => subject.split_once(' ').unwrap_or_default(),
        _ => ("", subject.trim_end_matches(" (slot)")),
    };
    let raises = |code: &Code, part: Part| {
        let is_own = matches!(code.rule().alert, Alert::Own(own, _) if own == *kind);
        code.part() == part && (is_own || code.word() == word)
    };
    view.assessment.iter().flat_map(|found| &found.unknown).any(|(part, silent)| {
        silent.as_ref().is_none_or(|silent| silent == about)
            && Code::ALL.iter().any(|code| raises(code, *part))
    })
}

/// The alerts that are due, and those among `raised` that are known to be over.
pub fn conditions(
    view: &ClusterView,
    raised: impl IntoIterator<Item = (EventKind, String)>,
) -> Vec<Condition> {
    let current = view.findings.iter().filter(|finding| finding.silenced.is_none());
    let current = Vec::from_iter(current.filter_map(|finding| Some((alert(finding)?, finding))));
    let due = current.iter().filter(|(_, finding)| is_due(finding, view));
    let due = due.map(|((kind, subject), finding)| Condition {
        kind: *kind,
        subject: subject.clone(),
        problem: Some(match kind {
            EventKind::WritesFailing => {
                format!("{}: {}", finding.effect.writes.sentence(), finding.detail)
            }
            _ => finding.detail.clone(),
        }),
    });
    let is_over = |key: &_| current.iter().all(|(own, _)| own != key) && !is_unknown(view, key);
    let over = raised.into_iter().filter(is_over);
    due.chain(over.map(|(kind, subject)| Condition { kind, subject, problem: None })).collect()
}

/// The facts for the record that raises or clears the alert of `condition`.
pub fn facts(view: &ClusterView, condition: &Condition) -> Option<AlertFacts> {
    let key = (condition.kind, condition.subject.clone());
    if condition.problem.is_some() {
        let mut due = view.findings.iter().filter(|finding| is_due(finding, view));
        let finding = due.find(|finding| alert(finding).as_ref() == Some(&key))?;
        return Some(AlertFacts {
            kind: condition.kind,
            code: Some(finding.code.to_string()),
            subject: finding.subject.clone(),
            problem: Some(finding.summary.clone()),
            is_consequence: finding.caused_by.is_some(),
        });
    }
    let mut records = view.records.iter().rev().map(|chained| &chained.record);
    let raised = records.find(|record| {
        record.data["alert"] == key.0.word() && record.data["subject"] == key.1.as_str()
    });
    if let Some(EventFacts::Alert(raised)) = raised.and_then(Record::facts) {
        return Some(AlertFacts { problem: None, ..raised });
    }
    let named = key.1.split_once(' ').filter(|_| key.0 == EventKind::Finding);
    Some(AlertFacts {
        kind: key.0,
        code: named.map(|(code, _)| code.to_owned()),
        subject: named.map_or(&*key.1, |(_, subject)| subject).to_owned(),
        problem: None,
        is_consequence: false,
    })
}
