//! The lines at the top of a screen. `answers` and `next_step` decide what a cluster's say.

use quorate_health::Assessed as _;

use crate::answers;
use crate::next_step::{self, User};
pub use crate::role_change::changed_without_plan;
pub use crate::role_change::{cost, moved};
use quorate_model::Span;
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, NodeView};

use crate::text::{Ink, Sentence};

/// A status symbol. The client maps it to a character, with an ASCII fallback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    None,
    Healthy,
    Degraded,
    Critical,
    Unknown,
    Yours,
    Moves,
    Running,
    Holds,
}

/// The label in the first twelve cells of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Label {
    /// A label on a coloured background. A summary has at most one.
    Badge(Mark, Ink, String),
    /// A plain label, with or without a symbol.
    Word(Mark, Ink, String),
}

impl Label {
    /// The label's text.
    pub fn word(&self) -> &str {
        match self {
            Label::Badge(_, _, word) | Label::Word(_, _, word) => word,
        }
    }
}

/// One line: label and sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The label in the first twelve cells.
    pub label: Label,
    /// The text after the label, as ranked clauses that are dropped to fit the width.
    pub reported: Sentence,
}

impl Line {
    /// A line with a muted label.
    pub fn quiet(label: &str, sentence: Sentence) -> Self {
        Self { label: Label::Word(Mark::None, Ink::Muted, label.to_owned()), reported: sentence }
    }
    /// A line with a badge.
    pub fn badge(mark: Mark, ink: Ink, word: &str, sentence: Sentence) -> Self {
        Self { label: Label::Badge(mark, ink, word.to_owned()), reported: sentence }
    }
    /// The line for a read-only user, who cannot be asked to act.
    #[must_use]
    pub fn for_reader(self) -> Self {
        let label = match self.label {
            Label::Badge(Mark::Yours, ink, _) => {
                Label::Badge(Mark::Degraded, ink, "WAITING".into())
            }
            label => label,
        };
        Self { label, reported: self.reported.without_offer_of(":execute") }
    }
}

/// The symbol and the ink for a cluster state.
pub fn state(state: ClusterState) -> (Mark, Ink) {
    match state {
        ClusterState::Healthy => (Mark::Healthy, Ink::Good),
        ClusterState::Degraded => (Mark::Degraded, Ink::Warn),
        ClusterState::Critical => (Mark::Critical, Ink::Bad),
        ClusterState::Unknown => (Mark::Unknown, Ink::Unknown),
    }
}

/// Whether the cluster accepts writes, and why.
pub fn verdict(view: &ClusterView) -> Sentence {
    let view = &*view.assessed();
    let rank = u8::from(view.problems().next().is_none());
    answers::writes(view, Span::ZERO).and(rank, ". ", answers::cause(view))
}

/// Whether the node reports but is not a voter: it was removed, or not admitted yet.
pub(crate) fn has_no_vote(node: &NodeView) -> bool {
    let report = node.report.as_ref().filter(|_| !node.non_voting);
    report.is_some_and(|r| !r.vote.votes && r.shares.is_none() && r.vote.voters > 0)
}

/// Whether the text mentions the node as a whole word: `db` does not match `db2`.
pub fn names(words: &str, node: &str) -> bool {
    let inside = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    words.split(|c| !inside(c)).any(|word| word.trim_end_matches('.') == node)
}

/// WRITES, CAUSE, DATA and NEXT. `since` is the age of the view, so that countdowns keep running.
pub fn of(view: &ClusterView, since: Span) -> Vec<Line> {
    let mut lines = answers::lines(view, since);
    lines.push(next_step::of_cluster(view, User::ANY, since).line());
    lines
}

/// The text of NEXT.
pub fn yours(view: &ClusterView) -> Sentence {
    next_step::of_cluster(view, User::ANY, Span::ZERO).line().reported
}
