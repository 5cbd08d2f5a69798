//! A server's statements and errors, as the console and the command line show them.

use quorate_model::Span;
use quorate_model::finding::Finding;
use quorate_model::statements::{ErrorRate, Rates, Source, Statement, Statements};

use crate::number;

pub const ERROR: [&str; 4] = ["ERROR", "A SECOND", "USUALLY", "MESSAGE"];

/// The title of the list, and the heading of its last column.
pub fn names(source: Source) -> (&'static str, &'static str) {
    if source == Source::Commandstats {
        ("COMMANDS", "COMMAND")
    } else {
        ("STATEMENTS", "STATEMENT")
    }
}

pub fn columns(noun: &'static str) -> [&'static str; 5] {
    ["LOAD", "CALLS/S", "    MEAN", "     WAS", noun]
}

fn rate(value: f64) -> String {
    if value > 0.0 && value < 9.95 {
        format!("{value:.1}")
    } else {
        number::count(value.round() as u64)
    }
}

fn mean(rates: Rates) -> String {
    Span::micros(rates.mean_us).precise()
}

fn text(one: &Statement) -> String {
    if one.text.is_empty() { format!("(query id {})", one.query_id) } else { one.text.clone() }
}

pub fn row(one: &Statement) -> [String; 5] {
    let calls = one.now.calls_per_second.map(rate).unwrap_or_default();
    [rate(one.now.load), calls, mean(one.now), one.was.map_or("-".into(), mean), text(one)]
}

pub fn error(one: &ErrorRate) -> [String; 4] {
    let usual = one.usual_per_second.map_or("-".into(), rate);
    [one.sqlstate.clone(), rate(one.per_second), usual, one.message.clone()]
}

/// The details of a statement, each with its label.
pub fn about(one: &Statement, source: Source) -> Vec<(&'static str, String)> {
    let was = one.was.map_or("seldom or never seen earlier in the last hour".into(), |was| {
        let calls = was.calls_per_second.map(|calls| format!("{} calls/s, ", rate(calls)));
        let age = number::lasting(Span::millis(was.age_ms));
        format!(
            "load {}, {}mean {}, {age} ago",
            rate(was.load),
            calls.unwrap_or_default(),
            mean(was)
        )
    });
    match source {
        Source::Commandstats => [("Was", was)]
            .into_iter()
            .chain(one.example.clone().map(|call| ("Slow log", call)))
            .collect(),
        _ => vec![
            ("Text", text(one)),
            ("Was", was),
            ("Query id", format!("{}, in {}", one.query_id, one.database)),
        ],
    }
}

pub fn about_error(one: &ErrorRate) -> Vec<(&'static str, String)> {
    let rows = [("Message", &one.message), ("Statement", &one.statement)].into_iter();
    rows.filter(|(_, text)| !text.is_empty()).map(|(label, text)| (label, text.clone())).collect()
}

/// The totals of the last 30 s.
pub fn load(found: &Statements) -> String {
    let load: f64 = found.statements.iter().map(|one| one.now.load).sum();
    let errors =
        found.errors.as_ref().map_or("errors unknown without the server's log".into(), |all| {
            format!(
                "{} errors a second",
                rate(all.iter().fold(0.0, |sum, one| sum + one.per_second))
            )
        });
    let omitted =
        if found.omitted > 0 { format!("; {} not listed", found.omitted) } else { String::new() };
    let busy = match found.source {
        Source::Commandstats => format!("busy {:.0}% of the time", load.abs() * 100.0),
        _ => format!("{} sessions at work", rate(load)),
    };
    format!("{busy}, {errors}{omitted}")
}

/// The texts that a finding leaves out, each with its label.
pub fn of_finding(found: &Statements, finding: &Finding) -> Vec<(&'static str, String)> {
    let slow = found.statements.iter().find(|one| Some(&one.query_id) == finding.query_id.as_ref());
    let slow = slow.and_then(|one| match found.source {
        Source::Commandstats => Some(("Slow log", one.example.clone()?)),
        _ => Some(("Statement", text(one))),
    });
    let mut errors = found.errors.iter().flatten();
    let error = errors.find(|one| Some(&one.sqlstate) == finding.sqlstate.as_ref());
    let rows = error.into_iter().flat_map(about_error);
    slow.into_iter().chain(rows.filter(|(_, text)| !finding.summary.contains(text))).collect()
}
