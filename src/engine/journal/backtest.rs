//! Compares a replay under the recorded policy with one under another.

use quorate_model::Span;
use quorate_model::record::{Record, RecordKind, shape};
use serde::Serialize;

use super::Replayed;

/// One event of a back-test.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Difference {
    /// The text of the audit record.
    pub text: String,
    /// The rule that produced the record.
    pub rule: u16,
    /// When it happened under the recorded policy, from the first record; `None` if it did not.
    pub recorded: Option<Span>,
    /// When it would have happened under the other policy; `None` if it would not.
    pub other: Option<Span>,
}

/// Compares two replays event by event: verdicts, phases, plans, refusals and outcomes. Once a
/// command differs, the recorded reports still respond to the original commands.
pub fn compare(recorded: &Replayed, other: &Replayed) -> Vec<Difference> {
    let begin =
        recorded.records.iter().chain(&other.records).map(|r| r.at).min().unwrap_or_default();
    let is_event = |r: &&Record| r.kind() != RecordKind::Command && r.kind() != RecordKind::Step;
    let mut left: Vec<&Record> = other.records.iter().filter(is_event).collect();
    let mut differences = vec![];
    for record in recorded.records.iter().filter(is_event) {
        let same = |r: &Record| r.rule == record.rule && shape(&r.text) == shape(&record.text);
        // The same event can occur more than once, so take the nearest in time.
        let apart = |r: &Record| r.at.0.abs_diff(record.at.0);
        let twin = left
            .iter()
            .enumerate()
            .filter(|(_, r)| same(r))
            .min_by_key(|(_, r)| apart(r))
            .map(|(i, _)| i);
        let twin = twin.map(|i| left.remove(i));
        differences.push(Difference {
            text: record.text.clone(),
            rule: record.rule,
            recorded: Some(record.at.since(begin)),
            other: twin.map(|t| t.at.since(begin)),
        });
    }
    differences.extend(left.into_iter().map(|r| Difference {
        text: r.text.clone(),
        rule: r.rule,
        recorded: None,
        other: Some(r.at.since(begin)),
    }));
    differences.sort_by_key(|d| d.recorded.or(d.other));
    differences
}
