//! The War room screen, for a shared screen: the state and the outage clock in large type, the incident's
//! milestones, the summary's four answers, the notes, the charts and the write path. It has no selection, and no command that changes anything.

use std::collections::BTreeSet;

use quorate_access::permissions::Permissions;
use quorate_model::incident::Incident;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::writes::Writes;
use quorate_model::{Span, WallTime};
use quorate_presentation::next_step::{self, User};
use quorate_presentation::story::{self, Milestone};
use quorate_presentation::{Gauge, Ink, Sentence, answers, drill, headline, line_of};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::Line;
use ratatui::widgets::Paragraph;
use tui_big_text::{BigText, PixelSize};

use super::{Component, Done};
use crate::input::command::Action;
use crate::model::Model;
use crate::theme::Role;
use crate::view::chart::Chart;
use crate::view::page::Page;
use crate::view::{self, Glyphs, parts, piece};

/// The width of the column of labels.
const LABEL: usize = 12;
/// A resolved incident stays on the screen for this long.
const SHOWN_FOR: Span = Span::secs(3_600);
/// The charts begin this long before the incident was opened.
const LEAD_MS: i64 = 120_000;
const EVENTS: usize = 4;

pub(super) struct WarRoomScreen;

impl Component for WarRoomScreen {
    fn name(&self) -> &'static str {
        "war room"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::WarRoom)
    }

    fn page<'a>(&self, _: &'a Model, _: &'a ClusterView) -> Page<'a> {
        Page { keys: vec![Action::Names, Action::NextPage, Action::Back], ..Page::new(vec![]) }
    }

    fn draw(&self, model: &Model, view: &ClusterView, frame: &mut Frame<'_>, area: Rect) -> bool {
        draw(model, view, frame, area);
        true
    }

    fn act(&self, model: &mut Model, action: Action, _: &str) -> Option<Done> {
        (action == Action::Names).then(|| {
            model.screens.war_room.names_shown ^= true;
            Ok(None)
        })
    }

    fn stays_frozen(&self) -> bool {
        false
    }
}

fn draw(model: &Model, view: &ClusterView, frame: &mut Frame<'_>, area: Rect) {
    let now = view.made + model.since();
    let width = usize::from(area.width);
    // The clock of a resolved incident says nothing about a problem that came after it.
    let is_steady = view.writes() == Writes::Yes;
    let recent = |i: &&Incident| i.resolved.is_none_or(|at| is_steady && at.until(now) < SHOWN_FOR);
    let shown = view.incidents.recent.first().filter(recent);
    let state = if model.is_old() { ClusterState::Unknown } else { view.state };
    let writes = if model.is_old() { Writes::Unknown } else { view.writes() };
    let clock =
        shown
            .filter(|_| !model.is_old())
            .map(|i| {
                if is_partial(i, writes) {
                    i.partial_outage(now)
                } else {
                    i.application_outage(now)
                }
            })
            .map(|length| drill::clock(length.as_millis()));
    let word = match writes {
        Writes::Yes => (state.word(), headline::state(state).1),
        Writes::Partly => ("PARTIAL", Ink::Warn),
        Writes::No => ("OUTAGE", Ink::Bad),
        Writes::Unknown => ("UNKNOWN", Ink::Unknown),
    };
    let top = large(model, frame, area, word, clock.as_deref().unwrap_or_default());
    let names = Names::of(model, view);
    let mut lines = vec![Line::from(piece(
        model,
        Ink::Text,
        names.hide(&caption(view, state, writes, shown, width)),
    ))];
    let roomy = area.height >= 30;
    lines.extend(roomy.then(Line::default));
    if let Some(incident) = shown.filter(|_| !model.is_old()) {
        lines.push(milestones(model, &story::milestones(view, incident), width));
        lines.extend(roomy.then(Line::default));
    }
    for (label, sentence) in facts(model, view, shown, now) {
        if label == "CAUSE" && view.cause().is_some_and(|cause| cause.finding.degrades()) {
            let cause = Sentence::text(names.hide(&sentence.to_string()));
            lines.splice(1..1, banner(model, &cause, word.1, (width, roomy)));
            continue;
        }
        // Each clause keeps its colour, unless it names a user.
        let plain = sentence.to_string();
        let hidden = names.hide(&sentence.to_string());
        let text =
            if plain == hidden { sentence } else { Sentence::from_text(&hidden, Ink::Strong) };
        let mut rows = parts::reported(model, &text, LABEL, width);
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
                piece(model, Ink::Muted, view::page::left(&format!(" {label}"), LABEL));
        }
        lines.extend(rows);
    }
    lines.extend(roomy.then(Line::default));
    let rows = usize::from(area.height - top).saturating_sub(usize::from(model.told.is_some()));
    let left = rows.saturating_sub(lines.len());
    lines.extend(evidence(model, view, shown, (width, left), &names));
    if let Some(told) = &model.told {
        lines.resize(rows, Line::default());
        lines.push(
            piece(model, if told.bad { Ink::Bad } else { Ink::Good }, format!(" {}", told.text))
                .into(),
        );
    }
    frame.render_widget(
        Paragraph::new(lines),
        Rect { y: area.y + top, height: area.height - top, ..area },
    );
}

/// The cause, across the screen on the colour of the state.
fn banner(
    model: &Model,
    cause: &Sentence,
    ink: Ink,
    (width, is_roomy): (usize, bool),
) -> Vec<Line<'static>> {
    let rows = cause.fit(width - LABEL - 1, 2).into_iter().take(2);
    let rows = [" CAUSE", ""]
        .into_iter()
        .zip(rows)
        .map(|(label, row)| format!("{label:LABEL$}{}", line_of(&row)));
    let margin = is_roomy.then(String::new);
    let style = model.theme.style(Role::badge(ink)).bold();
    let line =
        |text: String| Line::from(piece(model, ink, view::page::left(&text, width)).style(style));
    margin.clone().into_iter().chain(rows).chain(margin).map(line).collect()
}

/// Whether the clock shows the incident's partial outage.
fn is_partial(incident: &Incident, writes: Writes) -> bool {
    let lasts = writes == Writes::Partly || incident.outages_of_applications().is_empty();
    lasts && !incident.partial_outages.is_empty()
}

/// The milestones on one line. The first has the time of day, and the others the time since.
fn milestones(model: &Model, all: &[Milestone], width: usize) -> Line<'static> {
    let began = all.first().and_then(|first| first.at).unwrap_or_default();
    let text = |(number, one): (usize, &Milestone)| match one.at {
        Some(at) if number == 0 => {
            (one.rank, Ink::Bad, format!("{} {}", model.clock(at), one.word))
        }
        Some(at) => {
            let ink = if one.rank == 0 { Ink::Good } else { Ink::Strong };
            (one.rank, ink, format!("+{} {}", drill::clock(began.until(at).as_millis()), one.word))
        }
        None => (one.rank, Ink::Muted, format!("○ {}", one.word)),
    };
    let mut shown = Vec::from_iter(all.iter().enumerate().map(text));
    let cells =
        |shown: &[(u8, Ink, String)]| shown.iter().map(|one| one.2.chars().count()).sum::<usize>();
    while cells(&shown) + 3 * shown.len() > width {
        let Some(at) = (0..shown.len()).max_by_key(|at| shown[*at].0) else { break };
        shown.remove(at);
    }
    let rule = (width.saturating_sub(cells(&shown) + 2) / shown.len().saturating_sub(1).max(1))
        .clamp(3, 12)
        - 2;
    let mut line = Line::from(" ");
    for (at, (_, ink, text)) in shown.into_iter().enumerate() {
        let glyph = if ink == Ink::Muted { model.glyphs.rest() } else { model.glyphs.full() };
        line.extend(
            (at > 0).then(|| piece(model, Ink::Muted, format!(" {} ", glyph.repeat(rule)))),
        );
        line.push_span(piece(model, ink, text));
    }
    line
}

/// The write path, the charts and the last events, as far as they fit. During an incident the charts come first.
fn evidence(
    model: &Model,
    view: &ClusterView,
    shown: Option<&Incident>,
    (width, mut left): (usize, usize),
    names: &Names<'_>,
) -> Vec<Line<'static>> {
    const PICTURE: usize = 5;
    let before = |incident: &Incident| WallTime(incident.opened.0 - LEAD_MS);
    let chart = Chart::of(model, view, width - 1, shown.map(before)).filter(|chart| {
        !model.is_old() && left >= chart.least() + if shown.is_some() { 0 } else { PICTURE }
    });
    let for_chart = chart.as_ref().map_or(0, |chart| if left > 20 { 13 } else { chart.least() });
    let mut lines = vec![];
    if left - for_chart >= PICTURE - 1 && !model.is_old() {
        lines = picture(model, view, width, (left - for_chart).min(13), true, true);
        lines.extend((left > 20).then(Line::default));
        left = left.saturating_sub(lines.len());
    }
    let for_events =
        if chart.is_some() { left.saturating_sub(for_chart).min(EVENTS) } else { left };
    let events = view::events::folded(&view.records, for_events.saturating_sub(1).min(EVENTS));
    let rule = piece(model, Ink::Muted, format!(" {}", model.glyphs.rest().repeat(width - 2)));
    let for_chart = left.saturating_sub(events.len() + events.len().min(1));
    lines.extend(chart.iter().flat_map(|chart| chart.lines(for_chart.max(chart.least()))));
    lines.extend(events.first().map(|_| Line::from(rule)));
    lines.extend(events.into_iter().map(|(record, count, _)| {
        let clock = model.clock_cells(record.record.wall);
        view::events::line(model, (record, count), clock, width, |text| names.hide(text))
    }));
    lines
}

/// The write path in at most `height` lines, with the quorum and the phases if a plane knows them.
pub(super) fn picture(
    model: &Model,
    view: &ClusterView,
    width: usize,
    height: usize,
    has_plane: bool,
    is_current: bool,
) -> Vec<Line<'static>> {
    let mut lines =
        view::write_path::Picture::claiming(model, view, (width, height - 2), is_current).lines;
    let (ink, quorum) = view::node_table::quorum(model, view);
    let phases = view.supervisor.is_none().then(|| view::states::phases(model, view));
    let below = [Line::from(piece(model, ink, format!(" {quorum}")))].into_iter().chain(phases);
    let margin = piece(model, Ink::Text, " ".repeat(width.saturating_sub(78) / 2));
    lines.extend(
        below
            .filter(|_| has_plane && (is_current || model.is_old()))
            .map(|line| Line::from([vec![margin.clone()], line.spans].concat())),
    );
    lines.truncate(height);
    lines
}

/// Draws the state at the left and the clock at the right, and returns the rows taken.
fn large(
    model: &Model,
    frame: &mut Frame<'_>,
    area: Rect,
    (word, ink): (&str, Ink),
    clock: &str,
) -> u16 {
    // The size depends only on the terminal, so that nothing jumps when the state changes.
    let (size, cells, rows) = match (area.width, area.height) {
        (120.., 38..) => (PixelSize::Full, 8, 8),
        (120.., _) => (PixelSize::HalfHeight, 8, 4),
        _ => (PixelSize::Quadrant, 4, 4),
    };
    let clock_ink = if ink == Ink::Bad { Ink::Bad } else { Ink::Strong };
    let long = |text: &str| u16::try_from(text.len()).unwrap_or(u16::MAX).saturating_mul(cells);
    let clock_x = area.right().saturating_sub(long(clock) + 1).max(area.x + 1 + long(word));
    for (text, ink, x) in [(word, ink, area.x + 1), (clock, clock_ink, clock_x)] {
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

/// The text below the large type: the cluster's state, the incident, and what the clock shows.
fn caption(
    view: &ClusterView,
    state: ClusterState,
    writes: Writes,
    shown: Option<&Incident>,
    width: usize,
) -> String {
    let has_plane = !matches!(view.source, quorate_model::state::Maker::Agent(_));
    let none = if has_plane { "no open incident" } else { "incidents are unknown without a plane" };
    // While it lasts, CAUSE says the same.
    let title = |i: &Incident| {
        i.resolved
            .map(|_| format!(": {}", view::page::beginning(&i.title, width.saturating_sub(54))))
    };
    let about = shown.map_or(none.into(), |i| {
        format!("{} {}{}", i.id, i.status.word(), title(i).unwrap_or_default())
    });
    let left = format!(" {} · {about}", state.word());
    let clock = match (shown.map(Incident::outages_of_applications), writes) {
        (None, _) | (_, Writes::Unknown) => "",
        (_, Writes::Yes) if shown.is_some_and(|one| is_partial(one, writes)) => {
            "partial outage, now over"
        }
        (_, Writes::Partly) if shown.is_some_and(|one| is_partial(one, writes)) => "partial outage",
        (_, Writes::No) => "without writes",
        (Some([]), _) => "no outage",
        (_, Writes::Partly) => "outage, not over for all",
        (_, Writes::Yes) => "outage, now over",
    };
    let right = view::page::right(clock, width.saturating_sub(left.chars().count() + 4));
    left + &right
}

fn facts(
    model: &Model,
    view: &ClusterView,
    shown: Option<&Incident>,
    now: WallTime,
) -> Vec<(&'static str, Sentence)> {
    if let Some(why) = model.stale().filter(|_| model.is_old()) {
        let was =
            Sentence::text(format!("Unknown: {why}. The last state was {}", view.state.word()));
        return vec![("WRITES", was), ("NEXT", view::zones::tries(model, model.door()))];
    }
    let run = view.runbooks.joinable().next_back();
    // The audience can act on nothing, so it is told whom the cluster waits for.
    let next =
        next_step::of_cluster(view, User { name: "", may: Permissions::NONE }, model.since());
    let mut facts = vec![
        ("WRITES", answers::writes(view, model.since())),
        ("CAUSE", answers::cause(view)),
        ("DATA", answers::data(view)),
        ("NEXT", Sentence::new().say(Ink::Strong, next.text)),
    ];
    let is_operators =
        next_step::of_cluster(view, User::ANY, model.since()).is_yours && !view.is_attached();
    let awaited = story::awaited(view, is_operators, model.screens.war_room.names_shown, now);
    facts.extend(awaited.map(|who| ("AWAITED", Sentence::new().say(Ink::Warn, who))));
    facts.extend(["WRITERS", "", ""].into_iter().zip(quorate_presentation::links::writers(view)));
    let commander = shown
        .and_then(|incident| incident.commander.as_ref())
        .filter(|_| model.screens.war_room.names_shown);
    facts.extend(commander.map(|name| ("COMMANDER", Sentence::text(name))));
    if let Some((run, (current, step))) = run.and_then(|run| Some((run, run.at()?))) {
        let text = format!(
            "{}, step {} of {}: {}",
            run.title,
            current.number,
            run.steps.len(),
            step.title
        );
        let done = Gauge::of(current.number as u64 - 1, run.steps.len() as u64, 10);
        facts.push(("RUNBOOK", Sentence::text(text + " ").gauge(Ink::Text, done)));
    }
    let notes = shown.into_iter().flat_map(|incident| story::notes(view, incident));
    let labels = ["NOTES", "", ""].into_iter().take(if model.size.1 >= 30 { 3 } else { 1 });
    facts.extend(labels.zip(notes).map(|(label, (record, text))| {
        let origin = format!("{} {} ", model.clock(record.wall), record.actor);
        (
            label,
            Sentence::new()
                .say(Ink::Muted, origin)
                .say(Ink::Text, quorate_model::text::shortened(text, 200)),
        )
    }));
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
        Self(
            users
                .map(String::as_str)
                .filter(is_user)
                .filter(|_| !model.screens.war_room.names_shown)
                .collect(),
        )
    }

    fn hide(&self, text: &str) -> String {
        let in_name = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_');
        let mut hidden = String::new();
        let mut rest = text;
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
