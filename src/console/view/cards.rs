//! One card for each cause, worst first. The selected one is open, and so are more where there is space.
//!
//! An item's key is its card's, and for a remedy also a line break and the remedy's.

use quorate_model::charts::Sample;
use quorate_model::finding::{Action, Cause, Code, Finding, Part};
use quorate_model::inspection::{Inquiry, Inspection};
use quorate_model::record::{Record, RecordKind};
use quorate_model::text::counted;
use quorate_model::view::ClusterView;
use quorate_model::{NodeId, Span};
use quorate_presentation::cards::{self, Choice};
use quorate_presentation::{
    Ink, Sentence, answers, before, check, events, number, outlook, statements,
};
use ratatui::text::Line;
use unicode_width::UnicodeWidthStr as _;

use super::page::{Panel, beginning, left};
use super::{chart, parts, piece};
use crate::event::{Found, Reading};
use crate::input::intent::Intent;
use crate::model::{Model, Screen};
use crate::state::remedies::Stage;

pub(crate) const ID: &str = "problems";
/// Where a card's text begins.
const INDENT: usize = 13;
const DELETION_SHOWN_FOR: Span = Span::secs(900);
const TREND_CELLS: usize = 12;
/// From this width on, the evidence stands beside the remedies.
const TWO_COLUMNS: usize = 150;

fn key(finding: Option<&Finding>) -> String {
    finding.map_or("options".into(), |one| format!("{} {}", one.code, one.subject))
}

/// In a drill with a runbook, the remedy would give the answer away.
fn choices(model: &Model, view: &ClusterView, cause: Option<&Cause<'_>>) -> Vec<Choice> {
    let is_hidden = view.drill.as_ref().is_some_and(|drill| !drill.runbook.is_empty());
    if is_hidden { vec![] } else { cards::choices(view, cause, &model.door().plane) }
}

/// What has a card. The full list has one for each finding.
fn shown<'a>(model: &Model, view: &'a ClusterView) -> Vec<Cause<'a>> {
    if model.place() == Screen::Why {
        return view.findings.iter().map(Cause::alone).collect();
    }
    let silenced = view.findings.iter().filter(|one| one.silenced.is_some());
    view.causes().into_iter().chain(silenced.map(Cause::alone)).collect()
}

/// The problem of an item, and what Enter on it opens.
pub(crate) fn remedy(model: &Model, item: &str) -> Option<(Option<Finding>, Intent)> {
    let view = model.view()?;
    let (card, chosen) = item.split_once('\n').unwrap_or((item, ""));
    let all = shown(model, view);
    let has_key = |one: &Option<&Cause<'_>>| key(one.map(|cause| &cause.finding)) == card;
    let cause = all.iter().map(Some).chain([None]).find(has_key)?;
    let all = choices(model, view, cause);
    let first = all.first().map(|one| one.key.clone());
    let choice = all
        .into_iter()
        .find(|one| one.key == chosen || chosen.is_empty() && one.target.is_some())
        // Enter on a title never skips a manual fix for a change of roles.
        .filter(|one| {
            !chosen.is_empty()
                || ["look", "shell"].contains(&&*one.key)
                || Some(&one.key) == first.as_ref()
        })?;
    Some((cause.map(|cause| cause.finding.clone()), choice.target?.into()))
}

/// The figure that shows a problem's course.
pub(super) fn figure(view: &ClusterView, finding: &Finding) -> Option<chart::Figure> {
    use Code::*;
    let is_primary = view.primary.as_ref().is_some_and(|node| node.as_str() == finding.subject);
    Some(match Code::named(&finding.code)? {
        StatementsSlow if is_primary => chart::STATEMENTS,
        ErrorsRising | ClientsFailing if is_primary => chart::ERRORS,
        LockWaits => chart::LOCKS,
        PoolWaiting => chart::POOL,
        DiskFull | DiskLow | DiskFilling if is_primary => chart::DISK,
        ConnectionsFull | ConnectionsFilling | IdleTransactions if is_primary => chart::SESSIONS,
        MemoryFilling | WritesRefused | SomeWritesRefused
            if Sample::of(view).memory_percent >= Some(90) =>
        {
            chart::MEMORY
        }
        Overloaded | ServerBusy | WritesOverdue | CommitsSlow if is_primary => chart::LATENCY,
        code if code.part() == Part::Replication => chart::LAG,
        _ if finding.stops_writes() => chart::rate(view),
        _ => return None,
    })
}

/// The node and the question for the texts that the worst such finding leaves out.
pub(crate) fn inquiry(model: &Model) -> Option<Reading> {
    let view = model.view().filter(|_| model.replay.is_none())?;
    let finding = view.problems().find(|one| one.query_id.is_some() || one.sqlstate.is_some())?;
    let inquiry = if finding.is_of_redis(view) { Inquiry::Commands } else { Inquiry::Statements };
    Some(Reading::Node(NodeId::new(&finding.subject), inquiry))
}

/// Those texts, once the node's agent has sent them.
fn texts(model: &Model, finding: &Finding) -> Vec<(&'static str, String)> {
    match (model.found(), inquiry(model)) {
        (Some(Ok(Found::Node(Inspection::Statements(found)))), Some(Reading::Node(node, _)))
            if node.as_str() == finding.subject =>
        {
            statements::of_finding(found, finding)
        }
        _ => vec![],
    }
}

struct Cards<'a> {
    model: &'a Model,
    view: &'a ClusterView,
    width: usize,
    /// Nothing is shortened, and every card is open.
    is_full: bool,
    lines: Vec<Line<'static>>,
    marks: Vec<(usize, String)>,
}

impl Cards<'_> {
    fn row(&mut self, label: &str, text: &Sentence) {
        self.lines.extend(parts::labelled(
            self.model,
            &format!("  {label}"),
            Ink::Muted,
            text,
            INDENT,
            self.width,
        ));
    }

    fn short_row(&mut self, label: &str, text: &str) {
        let lines = if self.model.size.1 >= chart::ROWS { 2 } else { 1 };
        let cells = if self.is_full { usize::MAX } else { lines * (self.width - INDENT - 1) };
        self.row(label, &Sentence::text(beginning(text, cells)));
    }

    fn title(&mut self, key: String, (mark, ink): (&str, Ink), text: &str, age: &str) {
        self.marks.push((self.lines.len(), key));
        let cells = self.width - age.width() - 5;
        let text = quorate_model::text::visible(text);
        let shown = match text.width() > cells {
            true => quorate_presentation::wrap_words(&text, cells - 2).swap_remove(0) + " …",
            false => text.into_owned(),
        };
        self.lines.push(Line::from(vec![
            piece(self.model, ink, format!(" {mark:1} {} ", left(&shown, cells))),
            piece(self.model, Ink::Muted, age),
        ]));
    }

    fn problem(&mut self, cause: &Cause<'_>, is_open: bool) {
        let Self { model, view, .. } = *self;
        let finding = &cause.finding;
        let (mark, ink) = answers::weight(finding);
        let age = finding
            .since
            .filter(|_| finding.is_problem())
            .map(|at| number::lasting(at.until(view.made)));
        let title = answers::sentence(view, &finding.summary);
        self.title(
            key(Some(finding)),
            (model.glyphs.mark(mark), ink),
            &title,
            &age.unwrap_or_default(),
        );
        if !is_open {
            return;
        }
        if self.width >= TWO_COLUMNS && !self.is_full {
            return self.two_columns(cause);
        }
        // What an application's problem needs most is the change that led to it.
        let is_of_application = finding.query_id.is_some() || finding.sqlstate.is_some();
        self.texts(finding);
        if is_of_application {
            self.before(finding, false);
        }
        self.remedies(cause);
        // On a short terminal the other problems come first, until the cursor is here.
        let is_crowded =
            model.size.1 < super::ROOMY_ROWS && self.lines.len() + view.causes().len() > 6;
        if self.is_full || !is_crowded || model.focus() == Some(ID) {
            self.evidence(cause);
        }
        if !is_of_application {
            self.before(finding, !is_crowded || self.is_full || model.focus() == Some(ID));
        }
    }

    fn two_columns(&mut self, cause: &Cause<'_>) {
        let whole = self.width;
        let top = self.lines.len();
        self.width = whole / 2;
        self.texts(&cause.finding);
        self.remedies(cause);
        let mut right = Cards { lines: vec![], marks: vec![], ..*self };
        right.evidence(cause);
        right.before(&cause.finding, true);
        self.lines.resize(self.lines.len().max(top + right.lines.len()), Line::default());
        for (line, beside) in self.lines[top..].iter_mut().zip(right.lines) {
            line.push_span(" ".repeat(self.width.saturating_sub(line.width())));
            line.extend(beside.spans);
        }
        self.width = whole;
    }

    fn texts(&mut self, finding: &Finding) {
        let reason = finding.error.as_ref().map(|error| &error.reason);
        if let Some(reason) = reason.filter(|reason| !finding.summary.contains(*reason)) {
            self.row("Error", &Sentence::text(reason));
        }
        for (label, text) in texts(self.model, finding) {
            self.short_row(label, &text);
        }
    }

    fn remedies(&mut self, cause: &Cause<'_>) {
        let Self { model, view, .. } = *self;
        let finding = &cause.finding;
        if let Some(root) = finding.chain(&view.findings).skip(1).last() {
            self.short_row("See", &answers::sentence(view, &root.summary));
        } else if let Some(text) =
            Some(cards::consequences(view, cause)).filter(|text| !text.is_empty())
        {
            self.short_row("So", &text);
        }
        if finding.is_problem() {
            self.row("Effect", &cards::effect(finding));
        }
        finding.silenced.iter().for_each(|reason| self.short_row("Silenced", reason));
        match model
            .attempt(view)
            .filter(|one| key(Some(&one.problem)) == key(Some(finding)))
            .map(|one| &one.stage)
        {
            Some(Stage::Sent) => self.short_row("Result", "Waiting for the reply"),
            Some(Stage::Answered(reply)) => {
                let since = number::lasting(model.moment.now.since(reply.at));
                let (ink, text) = match reply.bad {
                    true => (Ink::Bad, reply.text.clone()),
                    false => (Ink::Warn, format!("Not solved yet, {since} after the request")),
                };
                self.row("Result", &Sentence::new().say(ink, text));
            }
            _ => {}
        }
        self.choices(Some(cause));
    }

    fn evidence(&mut self, cause: &Cause<'_>) {
        let Self { model, view, .. } = *self;
        let finding = &cause.finding;
        let trend = figure(view, finding).and_then(|figure| {
            let now = (figure.value)(&Sample::of(view)).map_or("unknown".into(), figure.text);
            Some(format!(
                "{} {} {now}",
                figure.name,
                figure.trend(model, view, TREND_CELLS)?.trim_start().replace(' ', "\u{a0}")
            ))
        });
        let root = cause.members.iter().find(|one| one.has_id(&finding.id()));
        let detail = match root {
            _ if self.is_full => &finding.detail,
            // The message only wraps the error.
            Some(root) if root.error.is_none() => root.evidence(),
            _ => "",
        };
        let detail = (!detail.is_empty()).then(|| detail.to_owned());
        let text = quorate_model::wording::joined(trend.into_iter().chain(detail), " · ");
        if !text.is_empty() {
            self.short_row("Evidence", &text);
        }
        let blocks = !self.is_full
            && view.run.iter().all(|run| run.outcome.is_some())
            && (finding.action == Action::Recover || finding.is(Code::NoSuccessor));
        for failed in view.outlook.constraints.iter().filter(|one| blocks && !one.passed).take(2) {
            self.short_row("Blocked", &format!("{}: {}", failed.name, check::found(failed)));
        }
    }

    /// That there was no change is said only if the card `has_space`.
    fn before(&mut self, finding: &Finding, has_space: bool) {
        let Self { model, view, .. } = *self;
        match before::change(view, finding, |at| model.clock(at)).filter(|_| finding.degrades()) {
            Some(Ok(line)) => self.short_row("Before", &line),
            Some(Err(none)) if has_space => {
                self.row("Before", &Sentence::new().say(Ink::Muted, none))
            }
            _ => {}
        }
    }

    /// One in brackets opens with Enter.
    fn choices(&mut self, cause: Option<&Cause<'_>>) {
        let model = self.model;
        for (at, choice) in choices(model, self.view, cause).into_iter().enumerate() {
            let item = format!("{}\n{}", key(cause.map(|cause| &cause.finding)), choice.key);
            let is_selected = model.chosen(ID) == Some(&item);
            self.marks.push((self.lines.len(), item));
            let text = match choice
                .target
                .is_some_and(|to| Intent::from(to).action.unavailable(model).is_none())
            {
                true => Sentence::new().say(Ink::Key, format!("[{}]", choice.label)),
                false => {
                    Sentence::new().say(if at == 0 { Ink::Strong } else { Ink::Text }, choice.label)
                }
            };
            let is_part_of_fix = ["look", "shell"].contains(&&*choice.key);
            self.row(
                if at == 0 {
                    "Fix"
                } else if is_part_of_fix {
                    ""
                } else {
                    "Or"
                },
                &text.and(0, " · ", choice.cost),
            );
            if (is_selected || self.is_full) && !choice.about.is_empty() {
                self.row("", &choice.about);
            }
        }
    }

    /// Every check that a role change would face now.
    fn failover(&mut self) {
        let Self { model, view, width, .. } = *self;
        self.title("failover".into(), ("", Ink::Strong), "A role change now", "");
        let texts = [
            ("Why", outlook::answer(&view.outlook.answer)),
            ("Outlook", outlook::at_length(&view.outlook, view.made)),
        ];
        texts
            .iter()
            .filter(|(_, text)| !text.is_empty())
            .for_each(|(label, text)| self.row(label, text));
        let checks = view
            .outlook
            .constraints
            .iter()
            .map(|one| (one.passed, one.name.to_string(), parts::check(model, one, width)));
        let nodes =
            view.outlook.candidates.iter().map(|one| {
                (one.eligible, one.node.to_string(), parts::candidate(model, one, width))
            });
        let mut all = Vec::from_iter(checks.chain(nodes));
        all.sort_by_key(|(passes, ..)| *passes);
        for (_, name, lines) in all {
            self.marks.push((self.lines.len(), format!("failover\n{name}")));
            self.lines.extend(lines);
        }
        for refusal in
            view.records.iter().rev().filter(|one| one.record.kind() == RecordKind::Refusal).take(3)
        {
            self.marks.push((self.lines.len(), format!("failover\n{}", refusal.number)));
            self.short_row(
                "Refused",
                &format!("{} {}", model.clock(refusal.record.wall), refusal.record.text),
            );
        }
    }
}

/// `None` if there is nothing but advice, which only the full list has.
pub(crate) fn panel(model: &Model, view: &ClusterView, width: usize) -> Option<Panel<'static>> {
    let is_full = model.place() == Screen::Why;
    let mut cards = Cards { model, view, width, is_full, lines: vec![], marks: vec![] };
    if let Some(attempt) = model.attempt(view).filter(|_| !model.is_old())
        && let Stage::Solved(at) = attempt.stage
        && view.problems().all(|one| !one.degrades() || one.since <= Some(at))
    {
        let text = format!("Solved: {}", attempt.problem.summary);
        cards.title("solved".into(), model.glyphs.held(true), &text, &model.clock(at));
    }
    let shown = shown(model, view);
    let chosen = model.chosen(ID).and_then(|item| item.lines().next());
    let chosen =
        shown.iter().position(|one| Some(&*key(Some(&one.finding))) == chosen).unwrap_or(0);
    for (at, cause) in shown.iter().enumerate() {
        let has_space = at < 2 && model.size.1 >= chart::ROWS && cause.finding.degrades();
        cards.problem(cause, is_full || has_space || at == chosen);
    }
    let count = shown.iter().filter(|cause| cause.finding.is_problem()).count();
    // A short screen has no events beside its problems.
    let is_recent = |one: &&Record| one.wall.until(view.made) < DELETION_SHOWN_FOR;
    let recent = view.records.iter().rev().map(|one| &one.record).take_while(is_recent);
    if let Some(record) = { recent }.find(|one| count > 0 && !is_full && events::has_lost_rows(one))
    {
        let mut notice = Cards { lines: vec![], marks: vec![], ..cards };
        let (mark, ink, text) = events::event(record);
        notice.title("deleted".into(), (model.glyphs.mark(mark), ink), &text, "");
        cards.marks.iter_mut().for_each(|(line, _)| *line += 1);
        cards.lines.splice(..0, notice.lines);
    }
    let waits = count == 0 && !choices(model, view, None).is_empty();
    if waits {
        cards.title(key(None), ("", Ink::Strong), "Waiting for an operator", "");
        cards.choices(None);
    }
    if is_full {
        cards.failover();
    }
    let Cards { lines, marks, .. } = cards;
    let spots = vec![0..width as u16; marks.len()];
    let fact = if count == 0 { "no problem".into() } else { counted(count, "problem") };
    let fact = (!waits).then_some(fact);
    (!marks.is_empty()).then(|| {
        let panel = Panel::marked(ID, if waits { "TO DO" } else { "PROBLEMS" }, lines, marks);
        let panel = fact.into_iter().fold(panel, |panel, fact| panel.fact(Ink::Muted, fact));
        panel.spots(spots).before(if model.focus() == Some(ID) { 9 } else { 5 }).least(9)
    })
}
