//! Compares what the participant did with the steps that the drill expects.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use quorate_model::Span;
use quorate_model::drill::DebriefStep;
use quorate_model::runbook::{Progress, RunbookRun, StepType};

use crate::definition::Drill;

/// One line for each step that was expected or taken. `ended` has the clock at each step's end.
pub(super) fn steps(
    drill: &Drill,
    run: Option<&RunbookRun>,
    ended: &[Option<Span>],
) -> Vec<DebriefStep> {
    let line = |(at, defined): (usize, &quorate_runbook::Step)| {
        let step = run.and_then(|run| run.steps.get(at));
        let expected = drill.path.contains(&at);
        let result = step.and_then(|step| step.result.as_ref());
        let by =
            result.filter(|r| r.by != "plane").map(|r| format!(" by {}", r.by)).unwrap_or_default();
        let text = result.map_or("", |result| result.text.as_str());
        let past_the_end = drill.ends_after.is_some_and(|last| ended[last].is_some());
        let state = step.map_or(Progress::Pending, |step| step.state);
        let (happened, as_expected) = match state {
            Progress::Done if defined.kind() == StepType::Ask => {
                (format!("answered{by}: {text}"), true)
            }
            Progress::Done if by.is_empty() => ("passed".to_owned(), true),
            Progress::Done => (format!("done{by}"), true),
            // A drill that expects a step's failure branch expects it to fail.
            Progress::Failed => (
                format!("failed: {text}"),
                defined.on_failure.is_some_and(|to| drill.path.contains(&to)),
            ),
            Progress::Skipped => (format!("skipped{by}: {text}"), false),
            Progress::Superseded if expected => {
                ("not needed: the cluster recovered first".into(), true)
            }
            Progress::Active if expected || !past_the_end => ("not finished".into(), false),
            _ if expected => ("not reached".into(), false),
            _ => return None,
        };
        let attempts = step.map(|step| step.attempt).filter(|attempts| *attempts > 1);
        let attempts = attempts.map(|n| format!(" (attempt {n})")).unwrap_or_default();
        let unexpected = if expected { "" } else { "unexpected; " };
        Some(DebriefStep {
            step: defined.id.clone(),
            title: step.map_or_else(|| defined.title.source(), |step| step.title.clone()),
            expected,
            happened: format!("{unexpected}{happened:.300}{attempts}"),
            at_ms: ended[at].map(Span::as_millis),
            deviates: !(expected && as_expected),
        })
    };
    drill.runbook.steps.iter().enumerate().filter_map(line).collect()
}
