//! Formats a drill's results for the Drill screen, the command line and evidence packs.

use quorate_model::Span;
use quorate_model::drill::{DrillReport, LoadResult, ObjectiveResult, ObjectiveState};
use quorate_model::text::{counted, visible};

use crate::number;
use crate::text::Ink;

/// The drill's clock, such as `1:05`.
pub fn clock(ms: u64) -> String {
    format!("{}:{:02}", ms / 60_000, ms / 1_000 % 60)
}

/// An objective's checkbox, in ASCII.
pub fn mark(state: ObjectiveState) -> (&'static str, Ink) {
    match state {
        ObjectiveState::Open => ("[ ]", Ink::Muted),
        ObjectiveState::Met => ("[x]", Ink::Good),
        ObjectiveState::Late => ("[~]", Ink::Warn),
        ObjectiveState::Missed => ("[!]", Ink::Bad),
    }
}

/// An objective's time limit, the time taken and its points.
pub fn columns(objective: &ObjectiveResult) -> [String; 3] {
    let time = |ms: Option<u64>| ms.map(|ms| number::span(Span::millis(ms))).unwrap_or_default();
    let earned = match objective.state {
        ObjectiveState::Open => "-".to_owned(),
        _ => objective.earned.to_string(),
    };
    [
        time(objective.within_ms),
        time(objective.took_ms),
        format!("{earned} of {}", objective.points),
    ]
}

/// The score, the pass mark and the cost of hints.
pub fn score(report: &DrillReport) -> String {
    let mut text = format!("score {} of 100, {} to pass", report.score, report.pass);
    let hints = report.hints.len();
    text.extend((hints > 0).then(|| format!(", {} used", counted(hints, "hint"))));
    text
}

/// What the write load counted.
pub fn load(load: &LoadResult) -> String {
    let lost = load.lost.map_or("an unknown number".into(), number::count);
    format!(
        "{} writes acknowledged, {lost} lost; longest gap {}; {}",
        number::count(load.acknowledged),
        number::span(Span::millis(load.outage_ms)),
        match load.overlaps {
            Some(0) => "never two writers",
            Some(_) => "TWO NODES ACKNOWLEDGED AT ONCE",
            None => "not checked for two writers",
        }
    )
}

/// A finished drill as lines of text.
pub fn report(report: &DrillReport) -> Vec<String> {
    let result = if report.passed { "PASSED" } else { "NOT PASSED" };
    let scripted = if report.scripted { " (scripted)" } else { "" };
    let simulated = if report.simulated { ", simulated databases" } else { "" };
    let mut lines = vec![
        format!("Drill {}: {}", report.drill, report.title),
        format!("{result}: {}", score(report)),
        format!("{} by {}{scripted}{simulated}", report.started.seconds(), report.participant),
        format!("Ended because {}", report.ending),
    ];
    lines.extend(report.load.iter().map(|result| format!("Load: {}", load(result))));
    lines.extend(report.failures.iter().map(|why| format!("Not passed: {why}")));
    lines.extend(report.left.iter().map(|what| format!("Left behind: {what}")));
    let mut section = |title: &str, rows: Vec<String>| {
        if !rows.is_empty() {
            lines.extend([String::new(), title.to_owned()].into_iter().chain(rows));
        }
    };
    let objective = |objective: &ObjectiveResult| {
        let ([limit, took, points], (mark, _)) = (columns(objective), mark(objective.state));
        let ObjectiveResult { title, detail, .. } = objective;
        format!("  {mark} {title:<36} {limit:>10} {took:>10} {points:>9}  {detail}")
    };
    let head = format!("{:<42} {:>10} {:>10} {:>9}", "Objectives", "limit", "took", "points");
    section(&head, report.objectives.iter().map(objective).collect());
    section("Penalties", report.penalties.iter().map(|text| format!("  {text}")).collect());
    let injects = report.injects.iter().map(|i| format!("  {:>5}  {}", clock(i.at_ms), i.what));
    section("Faults", injects.collect());
    let steps = report.debrief.iter().map(|step| {
        let at = step.at_ms.map(clock).unwrap_or_default();
        let mark = if step.deviates { '!' } else { ' ' };
        format!("{mark} {at:>5}  {:<36} {}", step.title, step.happened)
    });
    section(&format!("Runbook {} (! marks a deviation)", report.runbook), steps.collect());
    section("Refused requests", report.refusals.iter().map(|text| format!("  {text}")).collect());
    lines.iter().map(|line| visible(line.trim_end()).replace('\u{a0}', " ")).collect()
}
