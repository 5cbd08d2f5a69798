//! Draws the write path from left to right: clients, routes, the primary, and what it replicates to. Each
//! state has its own symbol and kind of line, so the picture needs no colour.

use std::ops::Range;

use quorate_model::charts::Sample;
use quorate_model::state::Verdict;
use quorate_model::view::ClusterView;
use quorate_model::vitals::{Vitals, percent};
use quorate_presentation::Ink;
use quorate_presentation::write_path::{Kind, Part, State, WritePath};
use ratatui::text::Line;
use unicode_width::UnicodeWidthStr as _;

use super::glyph::Border;
use super::page::{Panel, fit, left};
use super::{chart, node_table, piece, states};
use crate::model::{Model, Screen};

pub(crate) const ID: &str = "path";
/// A larger cluster is shown as a table.
pub(crate) const NODES_MAX: usize = 9;
/// The cells of an edge's label, with its line and its arrow.
const EDGE: usize = 19;
/// The cells that a box and a longer arrow add to a part.
const BOX: usize = 7;

/// The lines, which are filled from left to right, and where each part is.
pub(crate) struct Picture<'a> {
    model: &'a Model,
    pub(crate) lines: Vec<Line<'static>>,
    marks: Vec<(usize, String)>,
    spots: Vec<Range<u16>>,
}

impl<'a> Picture<'a> {
    /// Draws in at most `height` lines, and at least three.
    pub(crate) fn of(model: &'a Model, view: &ClusterView, width: usize, height: usize) -> Self {
        Self::claiming(model, view, (width, height), !model.is_old())
    }

    /// Unless the view `is_current`, every part is unknown.
    pub(crate) fn claiming(
        model: &'a Model,
        view: &ClusterView,
        (width, height): (usize, usize),
        is_current: bool,
    ) -> Self {
        let mut path = WritePath::of(view);
        if !is_current {
            path.forget();
        }
        if crate::view::parts::hides_cause(model) {
            let all = path.trunk.iter_mut().chain(&mut path.branches);
            let is_marked =
                |part: &&mut Part| matches!(part.state, State::Impaired | State::Broken);
            for part in all.filter(|part| part.kind != Kind::Clients).filter(is_marked) {
                part.status = "look here".into();
            }
        }
        let WritePath { trunk, mut branches } = path;
        let hidden = keep_worst(&mut branches, height.max(3));
        let longest = |text: fn(&Part) -> &String| {
            branches.iter().map(|part| text(part).width()).max().unwrap_or(0)
        };
        let least = |part: &Part| match part.kind {
            Kind::Clients => 13,
            Kind::Route => 15,
            _ => 17,
        };
        let mut columns = Vec::from_iter(trunk.iter().map(least));
        let edge = width.saturating_sub(columns.iter().sum::<usize>() + 12).clamp(12, EDGE);
        // What is left goes to the names, then to boxes, regions and longer lines.
        let mut spare = width.saturating_sub(columns.iter().sum::<usize>() + edge + 5);
        let mut take = |wanted: usize, is_whole: bool| {
            let given = if is_whole && wanted > spare { 0 } else { wanted.min(spare) };
            spare -= given;
            given
        };
        let name = take(longest(|part| &part.name).min(width / 4), false);
        for (cells, part) in columns.iter_mut().zip(&trunk).rev() {
            *cells += take((part.name.width() + 6).saturating_sub(*cells), false);
        }
        let region = take(longest(|part| &part.region) + 1, true);
        let is_boxed = height >= 5 && width >= 90 && take(trunk.len() * BOX - 3, true) > 0;
        let edge = edge + take(longest(|part| &part.status).saturating_sub(EDGE - 5).max(3), false);
        let longer = take(6 * trunk.len(), false) / trunk.len();
        let mut x = 1 + spare / 2;

        let spacing = if is_boxed && branches.len() <= 3 { 2 } else { 1 };
        let rows =
            ((branches.len() + usize::from(hidden > 0)) * spacing).saturating_sub(spacing - 1);
        let lines = vec![Line::default(); rows.max(if is_boxed { 5 } else { 3 })];
        let middle = if is_boxed { 2 } else { 0 };
        let mut picture = Self { model, lines, marks: vec![], spots: vec![] };
        for (at, (part, cells)) in trunk.iter().zip(columns).enumerate() {
            let is_live =
                part.kind == Kind::Node && model.place() != Screen::Simulation && !model.is_old();
            let trend = is_live.then(|| chart::rate(view).trend(model, view, cells - 3)).flatten();
            let next = trunk.get(at + 1).map(|next| next.edge);
            picture.station(part, x, cells, is_boxed, trend);
            x += cells
                + longer
                + if is_boxed { BOX - if next.is_some() { 0 } else { 3 } } else { 0 };
            if next.is_some() || !branches.is_empty() {
                picture.arrow(middle, x, next);
            }
        }
        let top = middle.saturating_sub(rows / 2);
        for row in 0..rows {
            let part = branches.get(row / spacing).filter(|_| row % spacing == 0);
            let joint = match (top + row == middle, row == 0, row + 1 == rows, row % spacing == 0) {
                (_, true, true, _) => "─",
                (true, true, ..) => "┬",
                (true, .., true) => "┼",
                (true, ..) => "┤",
                (_, true, ..) => "┌",
                (_, _, true, _) => "└",
                (.., true) => "├",
                _ => "│",
            };
            picture.put(top + row, x, Ink::Muted, joint);
            if let Some(part) = part {
                picture.branch(part, top + row, edge, (name, region));
            } else if row + 1 == rows {
                picture.put(top + row, x, Ink::Muted, format!("─ and {hidden} more"));
            }
        }
        picture
    }

    /// Adds text to a line, not left of `x`.
    fn put(&mut self, row: usize, x: usize, ink: Ink, text: impl Into<String>) {
        let line = &mut self.lines[row];
        let gap = " ".repeat(x.saturating_sub(line.width()));
        line.push_span(piece(self.model, ink, gap + &text.into()));
    }

    /// A part's symbol and name, which can be selected. It begins with a space for the cursor.
    fn title(&mut self, part: &Part, row: usize, x: usize, cells: usize) {
        let (mark, ink) = self.model.glyphs.verdict(match part.state {
            State::Good | State::Idle => Verdict::Healthy,
            State::Unknown => Verdict::Unknown,
            State::Impaired => Verdict::Degraded,
            State::Broken => Verdict::Failed,
        });
        let from = self.lines[row].width().max(x);
        self.put(row, x, ink, format!(" {mark} "));
        self.put(
            row,
            x,
            if ink == Ink::Good { Ink::Strong } else { ink },
            fit(&part.name, cells) + " ",
        );
        self.marks.push((row, part.key()));
        self.spots.push(from as u16..self.lines[row].width() as u16);
    }

    /// A part of the trunk, with its figures below its name.
    fn station(
        &mut self,
        part: &Part,
        x: usize,
        cells: usize,
        is_boxed: bool,
        trend: Option<String>,
    ) {
        let region = Some(&part.region).filter(|name| !name.is_empty());
        let status = region.map(|region| format!("{} {region}", part.status));
        let status = status.filter(|both| both.width() + 1 < cells).unwrap_or(part.status.clone());
        let texts = [
            (part.state.ink(), status),
            (Ink::Text, part.figure.clone()),
            (Ink::Muted, trend.unwrap_or_default()),
        ];
        if !is_boxed {
            self.title(part, 0, x - 1, cells - 6);
            for (row, (ink, text)) in (1..self.lines.len()).zip(texts) {
                self.put(row, x, ink, fit(&text, cells - 1));
            }
            return;
        }
        let is_faulty = part.state >= State::Impaired && part.kind != Kind::Clients;
        let frame = self.model.glyphs.frame(if is_faulty { Border::Thick } else { Border::Light });
        let border = if is_faulty { part.state.ink() } else { Ink::Muted };
        self.put(0, x, border, frame.corners[0]);
        self.title(part, 0, x, cells - 4);
        let rest = (x + cells + 1).saturating_sub(self.lines[0].width());
        self.put(0, x, border, frame.across.repeat(rest) + frame.corners[1]);
        for (row, (ink, text)) in (1..).zip(texts) {
            self.put(row, x, border, frame.down);
            self.put(row, x + 2, ink, left(&text, cells - 1));
            self.put(row, x, border, frame.down);
        }
        self.put(
            4,
            x,
            border,
            [frame.corners[2], &frame.across.repeat(cells), frame.corners[3]].concat(),
        );
    }

    /// The line up to the next part at `x`, or up to the branches.
    fn arrow(&mut self, row: usize, x: usize, edge: Option<State>) {
        let cells = x.saturating_sub(self.lines[row].width());
        match edge.map(stroke) {
            Some((ink, line, head)) if edge == Some(State::Broken) => {
                let half = |cells: usize| line.repeat(cells.saturating_sub(1) / 2);
                self.put(row, 0, ink, half(cells.saturating_sub(1)) + head + &half(cells));
            }
            Some((ink, line, head)) => {
                self.put(row, 0, ink, line.repeat(cells.saturating_sub(2)) + head)
            }
            None => self.put(row, 0, Ink::Muted, "─".repeat(cells)),
        }
    }

    fn branch(&mut self, part: &Part, row: usize, edge: usize, (name, region): (usize, usize)) {
        let (ink, line, head) = stroke(part.edge);
        let label = format!(" {} ", fit(&part.status, edge - 5));
        let rest = line.repeat((edge - 3).saturating_sub(label.width()));
        self.put(row, 0, ink, line);
        self.put(row, 0, part.edge.ink(), label);
        self.put(row, 0, ink, rest + if part.state == State::Broken { line } else { head });
        let x = self.lines[row].width();
        self.title(part, row, x, name.max(4));
        if region > 1 {
            self.put(row, x + name + 4, Ink::Muted, &part.region);
        }
    }
}

/// The colour, the line and the head of an edge.
fn stroke(edge: State) -> (Ink, &'static str, &'static str) {
    match edge {
        State::Good => (Ink::Muted, "─", "►"),
        State::Idle => (Ink::Muted, "·", "·"),
        State::Unknown => (Ink::Unknown, "╌", "╌"),
        State::Impaired => (Ink::Warn, "━", "►"),
        State::Broken => (Ink::Bad, "╌", "✗"),
    }
}

/// Drops the best branches until the rest and a line about those fit, and returns how many it dropped.
fn keep_worst(branches: &mut Vec<Part>, rows: usize) -> usize {
    let hidden = if branches.len() > rows { branches.len() + 1 - rows } else { 0 };
    for _ in 0..hidden {
        let weight = |at: &usize| {
            (
                branches[*at].edge.max(State::Idle),
                branches[*at].state,
                branches[*at].edge == State::Good,
            )
        };
        let best = (0..branches.len()).rev().min_by_key(weight).unwrap_or(0);
        branches.remove(best);
    }
    hidden
}

/// The primary's gauges, each in its fixed place. One without a value is left out.
fn gauges(model: &Model, view: &ClusterView) -> Line<'static> {
    let now = if model.is_old() { Sample::default() } else { Sample::of(view) };
    let share = |figure: chart::Figure| {
        (figure.value)(&now).map(|used| (figure.name, Some(used), (figure.text)(used)))
    };
    let sessions = (now.sessions.and(view.primary_vitals()))
        .and_then(Vitals::connections)
        .map(|(used, limit)| ("sessions", Some(percent(used, limit)), format!("{used}/{limit}")));
    let latency = now.latency_us.map(|us| (chart::LATENCY.name, None, (chart::LATENCY.text)(us)));
    let all = [
        (share(chart::DISK), 21),
        (sessions.or(share(chart::MEMORY)), 23),
        (latency, 18),
        (share(chart::CPU), 20),
    ];
    let mut line = Line::default();
    let mut x: usize = 0;
    for (gauge, cells) in all {
        if let Some((name, used, text)) = gauge {
            // The last has no room for a bar on a narrow screen.
            let full = used
                .filter(|_| name != chart::CPU.name || model.size.0 > 90)
                .map(|used| (used.min(100) as usize + 10) / 20);
            let bar =
                full.map(|full| "■".repeat(full) + &"·".repeat(5 - full) + " ").unwrap_or_default();
            let gap = " ".repeat(x.saturating_sub(line.width()));
            line.push_span(piece(model, Ink::Muted, format!("{gap} {name} ")));
            let ink = match (used, now.latency_us) {
                (None, Some(2_000_000..)) => Ink::Bad,
                (Some(90..), _) | (None, Some(100_000..)) => Ink::Warn,
                _ => Ink::Text,
            };
            line.push_span(piece(model, ink, bar + &text));
        }
        x += cells;
    }
    line
}

/// The picture in at most `height` lines, with the gauges and the state machine below it.
pub(crate) fn panel(
    model: &Model,
    view: &ClusterView,
    width: usize,
    height: usize,
) -> Panel<'static> {
    let Picture { mut lines, marks, spots, .. } = Picture::of(model, view, width, height);
    if view.supervisor.is_none() {
        // The picture's usual three lines keep a place for them.
        let gauges = Some(gauges(model, view)).filter(|line| line.width() > 0 || lines.len() == 3);
        lines.extend(gauges);
        lines.push(states::phases(model, view));
    } else {
        lines.extend(Some(gauges(model, view)).filter(|line| line.width() > 0));
    }
    let rows = lines.len();
    let first_node = marks.iter().position(|(_, key)| key.starts_with("Node "));
    let panel = Panel::marked(ID, "WRITE PATH", lines, marks)
        .spots(spots)
        .first(first_node)
        .least(rows)
        .before(rows);
    node_table::with_state(panel, model, view)
}

/// The part with this key.
pub(crate) fn part(view: &ClusterView, key: &str) -> Option<Part> {
    let WritePath { trunk, branches } = WritePath::of(view);
    trunk.into_iter().chain(branches).find(|part| part.key() == key)
}
