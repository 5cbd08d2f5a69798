//! Formats a runbook run for the Runbook screen and `quorate runbook status`.

use quorate_model::WallTime;
use quorate_model::runbook::{Awaits, CheckView, CurrentStep, Progress, RunbookRun, RunbookStep};
use quorate_model::view::ClusterView;

use crate::number;
use crate::text::{Ink, Sentence};

/// A step's checkbox, in ASCII.
pub fn mark(state: Progress) -> (&'static str, Ink) {
    match state {
        Progress::Pending => ("[ ]", Ink::Muted),
        Progress::Active => ("[>]", Ink::Warn),
        Progress::Done => ("[x]", Ink::Good),
        Progress::Unknown => ("[?]", Ink::Unknown),
        Progress::Failed => ("[!]", Ink::Bad),
        Progress::Skipped | Progress::Superseded | Progress::NotTaken => ("[-]", Ink::Muted),
    }
}

/// How a step ended and who ended it; empty while it is pending or active.
pub fn outcome(step: &RunbookStep) -> String {
    let result = step.result.as_ref().filter(|result| result.by != "plane");
    match (step.state, result) {
        (Progress::Pending | Progress::Active, _) => String::new(),
        (Progress::Done, Some(result)) => result.by.clone(),
        (state, Some(result)) => format!("{}, {}", state.word(), result.by),
        (Progress::Done, None) => "automatic".to_owned(),
        (state, None) => state.word().to_owned(),
    }
}

/// What the current step waits for.
pub fn waiting_for(current: &CurrentStep, now: WallTime) -> String {
    // Only a `run` step has both.
    let is_run = current.command.is_some() && !current.stages.is_empty();
    let text = match current.awaits {
        Awaits::Request if is_run => "an operator to request the approval",
        Awaits::Execution if is_run => "an operator to confirm the command",
        Awaits::Cluster if is_run => "the command",
        Awaits::Done if current.check.as_ref().is_some_and(|check| check.holds != Some(true)) => {
            "an operator to make the condition true, and mark it done"
        }
        Awaits::Done => "an operator to do this and mark it done",
        Awaits::Answer => "an operator's answer; there is no default",
        Awaits::Request if current.command.is_some() => "an operator to send the command",
        Awaits::Request => "an operator to request the plan",
        Awaits::Simulation => "the simulation to pass",
        Awaits::Approval => "approvers",
        Awaits::Execution => "an operator to execute the plan",
        Awaits::Retry => "an operator to retry, skip or abort",
        Awaits::Cluster if current.check.is_some() => "the condition",
        Awaits::Cluster if current.command.is_some() => "the verification",
        Awaits::Cluster => "the plan to finish",
    };
    match current.deadline {
        Some(deadline) => {
            format!("{text}; times out in {}", number::left(now.until(deadline)))
        }
        None => text.to_owned(),
    }
}

/// Everything about the current step, as paragraphs with optional labels.
pub fn details(run: &RunbookRun, now: WallTime) -> Vec<(String, Sentence)> {
    let check = run.current.iter().flat_map(|current| &current.check);
    instructions(run).into_iter().chain(check.flat_map(|check| condition(check, now))).collect()
}

/// The same without the step's condition.
pub fn instructions(run: &RunbookRun) -> Vec<(String, Sentence)> {
    let Some((current, _)) = run.at() else { return vec![] };
    let plain = |sentence: Sentence| (String::new(), sentence);
    let mut rows = vec![];
    match &current.paused {
        Some(why) => rows.push(plain(Sentence::new().say(Ink::Bad, why))),
        None => rows.extend(setback(run).map(|why| plain(Sentence::new().say(Ink::Warn, why)))),
    }
    rows.extend(current.text.lines().map(|line| plain(Sentence::text(line))));
    for (number, label) in (1..).zip(&current.options) {
        rows.push((format!("option {number}"), Sentence::new().say(Ink::Strong, label)));
    }
    rows.extend(
        current.command.iter().map(|c| ("command".into(), Sentence::new().say(Ink::Key, c))),
    );
    for stage in &current.stages {
        let (mark, _) = mark(stage.state);
        let ink = if stage.state == Progress::Active { Ink::Strong } else { Ink::Text };
        rows.push((format!("{mark} {}", stage.name), Sentence::new().say(ink, &stage.detail)));
    }
    rows
}

/// Why the run is at this step, if the last event was a failure or an expired plan.
fn setback(run: &RunbookRun) -> Option<String> {
    let ended = run.steps.iter().filter_map(|step| Some((step, step.result.as_ref()?)));
    let (step, result) = ended.max_by_key(|(_, result)| result.at)?;
    match step.state {
        Progress::Failed => Some(format!("Step {} failed: {}", step.id, result.text)),
        Progress::Active => Some(format!("Previous attempt: {}", result.text)),
        _ => None,
    }
}

/// A condition without its expression. Unless it is met, the values that it reads follow.
pub fn check_in_words(
    view: &ClusterView,
    check: &CheckView,
    now: WallTime,
) -> Vec<(String, Sentence)> {
    let (ink, state) = match (check.holds, check.completes) {
        (Some(true), _) if view.backup.is_none() && check.condition.contains("cluster.backup_") => {
            (Ink::Warn, "No backup is configured".into())
        }
        (Some(true), Some(at)) => {
            (Ink::Good, format!("passes; done in {} if that lasts", number::left(now.until(at))))
        }
        (Some(true), None) => (Ink::Good, "passes".into()),
        (Some(false), _) => (Ink::Bad, "does not pass yet".into()),
        (None, _) => (Ink::Unknown, "unknown".into()),
    };
    let values = check.values.iter().filter(|_| check.holds != Some(true)).map(|(name, value)| {
        let value = match value.as_str() {
            "true" => "yes",
            "false" => "no",
            other => other,
        };
        (
            " ".into(),
            Sentence::new()
                .say(
                    Ink::Muted,
                    format!("{}: ", name.trim_start_matches("params.").replace(['.', '_'], " ")),
                )
                .say(Ink::Text, value),
        )
    });
    [("check".into(), Sentence::new().say(ink, state))].into_iter().chain(values).collect()
}

fn condition(check: &CheckView, now: WallTime) -> Vec<(String, Sentence)> {
    let state = match (check.holds, check.completes) {
        (Some(true), Some(at)) => {
            let left = number::left(now.until(at));
            Sentence::new().say(Ink::Good, format!("true; done in {left} if it stays true"))
        }
        (Some(true), None) => Sentence::new().say(Ink::Good, "true"),
        (Some(false), _) => Sentence::new().say(Ink::Bad, "false"),
        (None, _) => Sentence::new().say(Ink::Unknown, "unknown"),
    };
    let mut rows =
        vec![("condition".into(), Sentence::text(&check.condition)), ("now".into(), state)];
    for (at, (name, value)) in check.values.iter().enumerate() {
        let label = if at == 0 { "values" } else { " " };
        rows.push((
            label.into(),
            Sentence::new().say(Ink::Muted, format!("{name} = ")).say(Ink::Text, value),
        ));
    }
    rows
}
