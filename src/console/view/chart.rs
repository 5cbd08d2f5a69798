//! Charts as bands of bars over one time axis. An unknown value is a gap, and zero is the lowest bar.

use ratatui::text::Line;

use super::super::model::Model;
use super::page::{Panel, left, right};
use super::{parts, piece};
use crate::engine::rules;
use crate::model::charts::{STEP_MS, Sample, column};
use crate::model::topology::Role;
use crate::model::view::ClusterView;
use crate::model::{DatabaseKind, NodeId, Span};
use crate::presentation::{Ink, events, number};

/// From this terminal height on, charts are shown beside other content.
pub(crate) const ROWS: u16 = 38;
/// The width of the labels at the left, and of the scales at the right.
const LABEL: usize = 11;
const SCALE: usize = 9;

/// Something that is charted.
#[derive(Clone, Copy)]
pub(crate) struct Figure {
    pub(crate) name: &'static str,
    pub(crate) value: fn(&Sample) -> Option<u64>,
    pub(crate) text: fn(u64) -> String,
    /// The lowest top of the scale. An idle cluster's noise stays within one bar, and is not redrawn.
    least: u64,
    least_if_busy: u64,
}

const fn count(name: &'static str, value: fn(&Sample) -> Option<u64>, least: u64) -> Figure {
    Figure { name, value, text: number::count, least, least_if_busy: least / 2 }
}

const fn share(name: &'static str, value: fn(&Sample) -> Option<u64>) -> Figure {
    Figure { name, value, text: |percent| format!("{percent}%"), least: 100, least_if_busy: 100 }
}

pub(crate) const LATENCY: Figure = Figure {
    name: "latency",
    value: |one| one.latency_us,
    text: |us| number::span(Span(us.div_ceil(1_000).saturating_mul(1_000_000))),
    least: 100_000,
    least_if_busy: 2_000,
};
pub(crate) const LAG: Figure = Figure {
    name: "lag",
    value: |one| one.lag_bytes,
    text: |lag| parts::lag(lag, u64::MAX),
    least: 1 << 18,
    least_if_busy: 1 << 10,
};
pub(crate) const SESSIONS: Figure = count("sessions", |one| one.sessions, 10);
pub(crate) const LOCKS: Figure = count("waiting", |one| one.lock_waiting, 10);
pub(crate) const POOL: Figure = count("waiting", |one| one.pool_waiting, 10);
pub(crate) const CPU: Figure = share("cpu wait", |one| one.cpu_percent);
pub(crate) const DISK: Figure = share("disk", |one| one.disk_percent);
pub(crate) const MEMORY: Figure = share("memory", |one| one.memory_percent);

pub(crate) fn rate(view: &ClusterView) -> Figure {
    count(
        if view.engine == DatabaseKind::Redis { "ops/s" } else { "commits/s" },
        |one| one.rate,
        50,
    )
}

struct Band {
    figure: Figure,
    values: Vec<Option<u64>>,
}

impl Figure {
    /// `None` if no value of the last `cells` intervals is known.
    fn band(self, model: &Model, view: &ClusterView, cells: usize) -> Option<Band> {
        let values = model.samples()?.series(view.made, cells, self.value);
        values.iter().any(Option::is_some).then_some(Band { figure: self, values })
    }

    /// The recent values in one line.
    pub(crate) fn trend(self, model: &Model, view: &ClusterView, cells: usize) -> Option<String> {
        self.band(model, view, cells)?.bars(model, 1).pop()
    }
}

impl Band {
    /// It only doubles or halves, so that the scale seldom changes. A short spike is cut off, because it would
    /// flatten the rest.
    fn top(&self) -> u64 {
        let mut known = Vec::from_iter(self.values.iter().flatten());
        known.sort_unstable();
        let usual = known.iter().nth_back(known.len() / 16);
        let peak = usual.map_or(0, |peak| peak.div_ceil(self.figure.least));
        self.figure.least.saturating_mul(peak.next_power_of_two())
    }

    fn bars(&self, model: &Model, rows: usize) -> Vec<String> {
        let glyphs = model.glyphs.bars();
        let top = u128::from(self.top());
        // The top eighth stays free, which separates the bands.
        let eighths = |value: u64| match value <= self.figure.least / 16 {
            true => 1,
            false => (u128::from(value).min(top) * (rows as u128 * 8 - 1)).div_ceil(top) as usize,
        };
        let heights = Vec::from_iter(self.values.iter().map(|value| value.map_or(0, eighths)));
        let cell = |height: usize| height.checked_sub(1).map_or(' ', |at| glyphs[at.min(7)]);
        let row = |row: usize| {
            heights.iter().map(|height| cell(height.saturating_sub(row * 8))).collect()
        };
        (0..rows).rev().map(row).collect()
    }

    fn lines(&self, model: &Model, rows: usize) -> Vec<Line<'static>> {
        let style = model.theme.style(crate::console::theme::Role::Chart);
        let top = self.top();
        let peak = self.values.iter().flatten().max().filter(|peak| **peak > top);
        let line = |(row, bars): (usize, String)| {
            let name = if row + 1 == rows { self.figure.name } else { "" };
            let (edge, scale) = if row == 0 {
                ("┐", (self.figure.text)(top) + if peak.is_some() { "+" } else { "" })
            } else if let Some(peak) = peak.filter(|_| row == 1) {
                ("│", format!("^{}", (self.figure.text)(*peak)))
            } else {
                ("│", String::new())
            };
            Line::from(vec![
                piece(model, Ink::Text, left(&format!(" {name}"), LABEL)),
                ratatui::text::Span::styled(bars, style),
                piece(model, Ink::Muted, format!("{edge}{scale}")),
            ])
        };
        self.bars(model, rows).into_iter().enumerate().map(line).collect()
    }
}

fn axis(
    model: &Model,
    reach: Span,
    marks: &[(usize, &'static str)],
    cells: usize,
) -> Line<'static> {
    let reach = match reach.as_millis() / 1_000 {
        seconds @ ..180 => format!("-{seconds} s "),
        _ => format!("-{} ", number::lasting(reach)),
    };
    let mut line = Line::from(piece(model, Ink::Muted, right(&reach, LABEL)));
    let mut at = 0;
    for (column, mark) in marks.iter().chain([&(cells, "")]) {
        line.push_span(piece(model, Ink::Muted, model.glyphs.rest().repeat(column - at)));
        line.push_span(piece(model, Ink::Warn, *mark));
        at = column + 1;
    }
    let is_past = model.frozen.is_some() || model.is_old();
    line.push_span(piece(model, Ink::Muted, if is_past { "┘then" } else { "┘now" }));
    line
}

/// Commits, latency, lag and sessions, with role changes and operators' actions on the axis.
pub(crate) fn panel<'a>(
    model: &'a Model,
    view: &'a ClusterView,
    width: usize,
) -> Option<Panel<'a>> {
    let cells = width.checked_sub(LABEL + SCALE)?;
    let figures = [rate(view), LATENCY, LAG, SESSIONS];
    // A short history is stretched over the whole width.
    let oldest = model.samples()?.0.front()?.at;
    let steps = cells - column(oldest, view.made, cells).unwrap_or(0);
    let mut bands =
        Vec::from_iter(figures.iter().filter_map(|figure| figure.band(model, view, steps)));
    // Under load the chart is redrawn anyway, and small values are worth seeing.
    let is_busy = model.samples()?.0.iter().rev().take(steps).any(|one| one.rate > Some(10));
    for band in &mut bands {
        band.figure.least = if is_busy { band.figure.least_if_busy } else { band.figure.least };
        band.values = (0..cells).map(|cell| band.values[cell * steps / cells]).collect();
    }
    let least = bands.len().checked_sub(1)? + 2;
    let [role, action] = [model.glyphs.role(Role::Primary), "↑"];
    let mut marks = Vec::from_iter(view.records.iter().filter_map(|chained| {
        let record = &chained.record;
        let is_role_change =
            [rules::ROLE_TAKEN, rules::VERIFIED, rules::UNPROVED, rules::NOT_ROUTED]
                .contains(&record.rule)
                && record.data["rto_ms"] != 0;
        let mark = if is_role_change {
            role
        } else {
            events::is_operators_change(record).then_some(action)?
        };
        Some(((2 * column(record.wall, view.made, steps)? + 1) * cells / (2 * steps), mark))
    }));
    marks.sort_by_key(|(column, mark)| (*column, *mark != role));
    marks.dedup_by_key(|(column, _)| *column);
    let draw = move |height: usize| {
        let rows = |at: usize| (height + bands.len() - 2 - at) / bands.len();
        let lines = bands.iter().enumerate().flat_map(|(at, band)| band.lines(model, rows(at)));
        let reach = Span::millis(steps as u64 * STEP_MS.unsigned_abs());
        lines.chain([axis(model, reach, &marks, cells)]).collect()
    };
    let legend = format!("{role} role change  {action} operator");
    Some(Panel::filling("charts", "CHARTS", least, draw).fact(Ink::Muted, legend))
}

/// One node's lag over the last ten minutes, and as far back as the plane has data.
pub(crate) fn of_node(
    model: &Model,
    view: &ClusterView,
    node: &NodeId,
    width: usize,
) -> Vec<Panel<'static>> {
    let cells = width.saturating_sub(LABEL + SCALE).max(1);
    let trace = model.lags.get(&(view.cluster.clone(), node.clone()));
    let recent = trace.map(|trace| (Span::secs(600), trace.worst(model.charts_end(), cells)));
    let day = model.screens.node.day.of(&view.cluster, node, cells);
    let chart = |id, title: &str, found: Option<(Span, Vec<Option<u64>>)>| {
        let (reach, values) = found.filter(|_| model.size.1 >= ROWS)?;
        let peak = number::bytes(*values.iter().flatten().max()?);
        let axis = axis(model, reach, &[], values.len());
        let lines = [Band { figure: LAG, values }.lines(model, 4), vec![axis]].concat();
        let fact = format!("peak {peak} · limit {}", number::bytes(view.rpo_bytes));
        Some(Panel::lines(id, title, lines).fact(Ink::Muted, fact).whole())
    };
    chart("lag", "REPLICATION LAG", recent)
        .into_iter()
        .chain(chart("day", "DAILY REPLICATION LAG", day))
        .collect()
}
