//! The War room screen, for a shared screen: the state and the outage clock in large type, then a
//! few labelled lines. It has no border, no selection, and no command that changes anything.

use std::collections::BTreeSet;

use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::Line;
use ratatui::widgets::Paragraph;
use tui_big_text::{BigText, PixelSize};

use super::super::model::Model;
use super::super::theme::Role;
use super::page::Page;
use super::{Glyphs, parts, piece};
use crate::console::input::command::Action;
use crate::incident::postmortem::is_notable;
use crate::model::incident::Incident;
use crate::model::view::{ClusterState, ClusterView, Owner, Phase};
use crate::model::{Span, WallTime};
use crate::presentation::{Gauge, Ink, Said, approval, drill, headline, number};

/// The width of the column of labels.
const LABEL: usize = 12;
/// A resolved incident stays on the screen for this long.
const SHOWN_FOR: Span = Span::secs(3_600);

/// The screen has no panels; this gives it its keys.
pub(super) fn page<'a>() -> Page<'a> {
    Page { keys: vec![Action::Names, Action::Back], ..Page::new(vec![]) }
}

pub(super) fn draw(model: &Model, view: &ClusterView, frame: &mut Frame<'_>, area: Rect) {
    let (now, width) = (view.made + model.since(), usize::from(area.width));
    let recent = |i: &&Incident| i.resolved.is_none_or(|at| at.until(now) < SHOWN_FOR);
    let shown = view.incidents.recent.first().filter(recent);
    let state = if model.is_old() { ClusterState::Unknown } else { view.state };
    let clock = shown.filter(|_| !model.is_old()).map(|i| drill::clock(i.outage(now).as_millis()));
    let top = large(model, frame, area, state, clock.as_deref().unwrap_or_default());

    let names = Names::of(model, view);
    let mut lines = vec![caption(model, state, shown, width)];
    let roomy = area.height >= 30;
    lines.extend(roomy.then(Line::default));
    for (label, said) in facts(model, view, shown, now) {
        let text = Said::from_words(
            &names.hide(&said.without_offer_of(":execute").without_offer_of(":run").to_string()),
            Ink::Strong,
        );
        let mut rows = parts::said(model, &text, LABEL, width);
        if rows.len() > 2 && !roomy {
            let fitted = text.fit(width - LABEL - 1, 2).into_iter();
            rows = fitted
                .map(|row| {
                    Line::from_iter(
                        std::iter::once((Ink::Text, " ".repeat(LABEL)))
                            .chain(row)
                            .map(|(ink, words)| piece(model, ink, words)),
                    )
                })
                .collect();
        }
        if let Some(first) = rows.first_mut() {
            first.spans[0] =
                piece(model, Ink::Muted, super::page::left(&format!(" {label}"), LABEL));
        }
        lines.extend(rows.into_iter().chain(roomy.then(Line::default)));
    }
    lines.push(Line::from(match &model.told {
        Some(told) => {
            piece(model, if told.bad { Ink::Bad } else { Ink::Good }, format!(" {}", told.text))
        }
        None => piece(model, Ink::Muted, format!(" {}", model.glyphs.rest().repeat(width - 2))),
    }));
    let events = view.records.iter().rev().filter(|r| is_notable(r) && r.record.kind != "phase");
    for record in events.map(|r| &r.record).take(usize::from(area.height)) {
        let text = super::page::beginning(&names.hide(&record.text), width - LABEL - 1);
        let at = super::page::left(&format!(" {}", model.clock(record.wall)), LABEL);
        lines.push(Line::from(vec![piece(model, Ink::Muted, at), piece(model, Ink::Text, text)]));
    }
    frame.render_widget(
        Paragraph::new(lines),
        Rect { y: area.y + top, height: area.height - top, ..area },
    );
}

/// Draws the state at the left and the clock at the right, and returns the rows taken.
fn large(
    model: &Model,
    frame: &mut Frame<'_>,
    area: Rect,
    state: ClusterState,
    clock: &str,
) -> u16 {
    // The size depends only on the terminal, so that nothing jumps when the state changes.
    let (size, cells, rows) = match (area.width, area.height) {
        (120.., 38..) => (PixelSize::Full, 8, 8),
        (120.., _) => (PixelSize::HalfHeight, 8, 4),
        _ => (PixelSize::Quadrant, 4, 4),
    };
    let ink = headline::state(state).1;
    let clock_ink = if state == ClusterState::Critical { Ink::Bad } else { Ink::Strong };
    let long = |text: &str| u16::try_from(text.len()).unwrap_or(u16::MAX).saturating_mul(cells);
    let clock_x = area.right().saturating_sub(long(clock) + 1).max(area.x + 1 + long(state.word()));
    for (text, ink, x) in [(state.word(), ink, area.x + 1), (clock, clock_ink, clock_x)] {
        let place = Rect { x, y: area.y + 1, width: long(text), height: rows }.intersection(area);
        if model.glyphs == Glyphs::Ascii {
            let spaced: String = text.chars().flat_map(|c| [c, ' ']).collect();
            frame.render_widget(
                Line::styled(format!(" {spaced}"), model.theme.style(Role::badge(ink))),
                Rect { height: 1, y: place.y + 1, ..place },
            );
        } else {
            let line = Line::styled(text.to_owned(), model.theme.style(Role::from(ink)));
            frame.render_widget(
                BigText::builder().pixel_size(size).lines(vec![line]).build(),
                place,
            );
        }
    }
    rows + 1
}

/// The line below the large type, which also says the state in ordinary letters.
fn caption(
    model: &Model,
    state: ClusterState,
    shown: Option<&Incident>,
    width: usize,
) -> Line<'static> {
    let about =
        shown.map_or("no open incident".into(), |i| format!("{} {}", i.id, i.status.word()));
    let left = format!(" {} · {about}", state.word());
    let clock = match shown.map(|incident| incident.outages.last()) {
        _ if model.is_old() => "",
        Some(Some(outage)) if outage.until.is_none() => "without writes",
        Some(_) => "outage, now over",
        None => "",
    };
    let right = super::page::right(clock, width.saturating_sub(left.chars().count() + 4));
    Line::from(vec![piece(model, Ink::Text, left), piece(model, Ink::Text, right)])
}

fn facts(
    model: &Model,
    view: &ClusterView,
    shown: Option<&Incident>,
    now: WallTime,
) -> Vec<(&'static str, Said)> {
    if let Some(why) = model.stale().filter(|_| model.is_old()) {
        let was = Said::text(format!("Unknown: {why}. The last state was {}", view.state.word()));
        return vec![("NOW", was), ("NEXT", super::zones::tries(model, model.door()))];
    }
    let run = view.runbooks.joinable().next_back();
    let acting = match (&view.phase.owner, run) {
        (Owner::Person | Owner::Nobody, Some(run)) => run.participants.join(", "),
        (_, Some(run)) if view.phase.phase == Phase::Stabilising => run.participants.join(", "),
        (Owner::Person, None) => "An operator has to act, and none has started a runbook".into(),
        (Owner::Nobody, None) => "No action is needed".into(),
        (Owner::Plane, _) => "The control plane, automatically".into(),
        (owner, _) => owner.to_string(),
    };
    let commander = shown.and_then(|incident| incident.commander.as_ref());
    let commander = commander.map(|name| format!("; commander: {name}")).unwrap_or_default();
    let loss = match (shown.and_then(|incident| incident.loss.as_ref()), &view.plan) {
        (_, Some(plan)) => format!("Expected, if the plan runs: {}", plan.overall_loss().short()),
        (Some(loss), None) => loss.short(),
        (None, None) if view.state == ClusterState::Critical => "Unknown so far".into(),
        (None, None) => "No failover to assess".into(),
    };
    let next = match view.phase.phase {
        Phase::Stabilising => Said::text("The new primary is being watched"),
        _ => headline::next(view, model.since()),
    };
    let mut facts = vec![
        ("NOW", headline::verdict(view)),
        ("NEXT", next),
        ("ACTING", Said::text(acting + &commander)),
        ("DATA LOSS", Said::text(loss)),
    ];
    if let Some((run, (current, step))) = run.and_then(|run| Some((run, run.at()?))) {
        let text = format!(
            "{}, step {} of {}: {}",
            run.title,
            current.number,
            run.steps.len(),
            step.title
        );
        let done = Gauge::of(current.number as u64 - 1, run.steps.len() as u64, 10);
        facts.push(("RUNBOOK", Said::text(text + " ").gauge(Ink::Text, done)));
    }
    if let Some(request) = view.approvals.request.as_ref().filter(|request| request.required > 0) {
        let left = format!("; expires in {}", number::lasting(now.until(request.expires)));
        facts.push(("APPROVALS", approval::progress(request).say(Ink::Text, left)));
    }
    facts
}

/// The users' names to hide from the audience.
struct Names<'a>(BTreeSet<&'a str>);

impl<'a> Names<'a> {
    fn of(model: &Model, view: &'a ClusterView) -> Self {
        let request = view.approvals.request.iter();
        let asked = request.flat_map(|r| {
            r.eligible.iter().chain(&r.requested_by).chain(r.approvals.iter().map(|a| &a.by))
        });
        let authority = view.run.iter().flat_map(|run| &run.authority);
        let users = view
            .records
            .iter()
            .map(|r| &r.record.actor)
            .chain(asked)
            .chain(
                authority
                    .flat_map(|a| a.approved_by.iter().chain([&a.requested_by, &a.executed_by])),
            )
            .chain(
                view.plan.iter().filter(|plan| !plan.is_by_policy()).map(|plan| &plan.requested_by),
            )
            .chain(view.automation_off.iter().map(|off| &off.owner))
            .chain(view.nodes.iter().flat_map(|node| &node.drained).map(|drained| &drained.by))
            .chain(view.runbooks.runs.iter().flat_map(|run| &run.participants))
            .chain(view.incidents.recent.iter().flat_map(|incident| &incident.commander))
            .chain(&view.approvals.break_glass);
        // A user called "operator" is anonymous already.
        let is_user = |name: &&str| {
            !["plane", "operator", ""].contains(name)
                && view.nodes.iter().all(|n| n.node.as_str() != *name)
        };
        Self(users.map(String::as_str).filter(is_user).filter(|_| !model.names_shown).collect())
    }

    fn hide(&self, text: &str) -> String {
        let in_name = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_');
        let (mut hidden, mut rest) = (String::new(), text);
        while let Some(first) = rest.chars().next() {
            let whole = |after: &&str| !hidden.ends_with(in_name) && !after.starts_with(in_name);
            // The longest name that matches leaves the shortest rest.
            let after = self.0.iter().filter_map(|name| rest.strip_prefix(name)).filter(whole);
            match after.min_by_key(|after| after.len()) {
                Some(after) => (hidden, rest) = (hidden + "(user)", after),
                None => {
                    hidden.push(first);
                    rest = &rest[first.len_utf8()..];
                }
            }
        }
        hidden
    }
}
