//! Charts as bands of bars over one time axis. An unknown value is a gap, and zero is the lowest bar.

use quorate_model::charts::{Sample, Window};
use quorate_model::topology::Role;
use quorate_model::view::ClusterView;
use quorate_model::writes::Writes;
use quorate_model::{DatabaseKind, NodeId, Span, WallTime, rules};
use quorate_presentation::{Ink, events, number};
use ratatui::style::Modifier;
use ratatui::text::{Line, Span as Text};

use super::page::{Panel, left, right};
use super::{parts, piece};
use crate::model::Model;
use crate::theme::Role as Colour;

const ID: &str = "charts";
/// From this terminal height on, charts are shown beside other content.
pub(crate) const ROWS: u16 = 38;
/// The width of the names and current values at the left, and of the scales at the right.
const NAME: usize = 11;
const LABEL: usize = NAME + 9;
const SCALE: usize = 9;
const OUTAGE: char = '╱';
/// The layers of the sessions, from the bottom. Each has a shade of its own, for terminals without colour.
const LAYERS: [(char, Colour, &str); 5] = [
    ('█', Colour::Good, "running"),
    ('▓', Colour::Warn, "lock"),
    ('▞', Colour::Key, "I/O"),
    ('▒', Colour::Unreal, "idle in transaction"),
    ('░', Colour::Chart, "idle"),
];

/// Something that is charted.
#[derive(Clone, Copy)]
pub(crate) struct Figure {
    pub(crate) name: &'static str,
    pub(crate) value: fn(&Sample) -> Option<u64>,
    pub(crate) text: fn(u64) -> String,
    /// One that every theme has.
    colour: Colour,
    /// The top of a scale that holds this value.
    round: fn(u64) -> u64,
    /// The lowest top of the scale. An idle cluster's noise stays within one bar, and is not redrawn.
    least: u64,
    least_if_busy: u64,
}

/// The next of 1, 2, 5, 10, 20 and so on.
fn round_decimal(value: u64) -> u64 {
    let power = 10_u64.pow(value.max(1).ilog10());
    let steps = [1, 2, 5, 10].map(|factor| power.saturating_mul(factor));
    steps.into_iter().find(|step| *step >= value).unwrap_or(value)
}

const fn count(name: &'static str, value: fn(&Sample) -> Option<u64>, least: u64) -> Figure {
    let (text, colour, round) = (number::count, Colour::Good, round_decimal);
    Figure { name, value, text, colour, round, least, least_if_busy: least / 2 }
}

const fn share(name: &'static str, value: fn(&Sample) -> Option<u64>) -> Figure {
    Figure { text: |percent| format!("{percent}%"), least_if_busy: 100, ..count(name, value, 100) }
}

pub(crate) const LATENCY: Figure = Figure {
    name: "test write",
    value: |one| one.latency_us,
    text: |us| match us.div_ceil(1_000).min(u32::MAX.into()) {
        ms if ms >= 60_000 || ms >= 1_000 && ms % 1_000 == 0 => number::lasting(Span::millis(ms)),
        ms => number::span(Span::millis(ms)),
    },
    colour: Colour::Key,
    round: |us| round_decimal(us).min(60_000_000),
    least: 100_000,
    least_if_busy: 2_000,
};
pub(crate) const STATEMENTS: Figure = Figure {
    name: "mean time",
    value: |one| one.statement_us,
    text: |us| if us < 10_000 { Span::micros(us).precise() } else { (LATENCY.text)(us) },
    colour: Colour::Warn,
    least: 10_000,
    least_if_busy: 200,
    ..LATENCY
};
pub(crate) const ERRORS: Figure =
    Figure { colour: Colour::Bad, ..count("errors/s", |one| one.errors, 10) };
/// Many drivers end each read with one.
const ROLLBACKS: Figure =
    Figure { colour: Colour::Chart, ..count("rollback/s", |one| one.rollbacks, 50) };
pub(crate) const LAG: Figure = Figure {
    name: "lag",
    value: |one| one.lag_bytes,
    text: |lag| parts::lag(lag, u64::MAX),
    colour: Colour::Unreal,
    round: |bytes| bytes.checked_next_power_of_two().unwrap_or(bytes),
    least: 1 << 18,
    least_if_busy: 1 << 10,
};
pub(crate) const SESSIONS: Figure =
    Figure { colour: Colour::Chart, ..count("sessions", |one| one.sessions, 10) };
pub(crate) const LOCKS: Figure = count("waiting", |one| one.lock_waiting, 10);
pub(crate) const POOL: Figure = count("waiting", |one| one.pool_waiting, 10);
pub(crate) const CPU: Figure = share("cpu wait", |one| one.cpu_percent);
pub(crate) const DISK: Figure = share("disk used", |one| one.disk_percent);
pub(crate) const MEMORY: Figure = share("memory", |one| one.memory_percent);

pub(crate) fn rate(view: &ClusterView) -> Figure {
    count(
        if view.engine == DatabaseKind::Redis { "ops/s" } else { "commits/s" },
        |one| one.rate,
        50,
    )
}

/// One column of a band.
#[derive(Clone, Copy, Default)]
struct Bar {
    value: Option<u64>,
    /// How much of it belongs to each layer but the last.
    layers: Option<[u64; 4]>,
    is_outage: bool,
}

struct Band {
    figure: Figure,
    bars: Vec<Bar>,
    current: Option<u64>,
    /// Whether an outage fills what the bars leave empty.
    shows_outages: bool,
    cursor: Option<usize>,
}

impl Figure {
    /// The recent values in one line; `None` if none is known.
    pub(crate) fn trend(self, model: &Model, view: &ClusterView, cells: usize) -> Option<String> {
        let values = model.samples()?.series(view.made, cells, self.value);
        let band = Band::plain(self, &values).filter(|_| values.iter().any(Option::is_some))?;
        let top = band.top();
        Some(band.bars.iter().map(|bar| band.cell(model, *bar, (top, 7), 0).0).collect())
    }
}

impl Bar {
    /// The layer that has most of the values from `low` to `high`.
    fn layer(self, low: u128, high: u128) -> Option<(char, Colour, &'static str)> {
        let mut start = 0;
        let sizes = self.layers?.map(u128::from).into_iter().chain([u128::from(u64::MAX)]);
        let shares = sizes.map(|size| {
            let share = (start + size).min(high).saturating_sub(start.max(low));
            start += size;
            share
        });
        LAYERS
            .into_iter()
            .zip(Vec::from_iter(shares))
            .rev()
            .max_by_key(|(_, share)| *share)
            .map(|(layer, _)| layer)
    }
}

impl Band {
    fn plain(figure: Figure, values: &[Option<u64>]) -> Option<Self> {
        let bars = values.iter().map(|value| Bar { value: *value, ..Bar::default() }).collect();
        Some(Self { figure, bars, current: *values.last()?, shows_outages: false, cursor: None })
    }

    /// It moves in round steps, so that the scale seldom changes. An outage or a short spike is cut off, because
    /// it would flatten the rest.
    fn top(&self) -> u64 {
        let usual = self.bars.iter().filter(|bar| !bar.is_outage || bar.layers.is_some());
        let mut known = Vec::from_iter(usual.filter_map(|bar| bar.value));
        known.sort_unstable();
        let peak = known.iter().nth_back(known.len() / 16).copied().unwrap_or(0);
        (self.figure.round)(peak.max(self.figure.least))
    }

    /// One cell of a bar, counted from the bottom. A bar of `top` is `eighths` high.
    fn cell(
        &self,
        model: &Model,
        bar: Bar,
        (top, eighths): (u64, usize),
        row: usize,
    ) -> (char, Colour) {
        let (top, whole) = (u128::from(top), eighths as u128);
        let height = match bar.value {
            None => 0,
            Some(value) if value <= self.figure.least / 16 => 1,
            Some(value) => (u128::from(value).min(top) * whole).div_ceil(top) as usize,
        };
        let Some(filled) = height.checked_sub(row * 8 + 1) else {
            return (if bar.is_outage && self.shows_outages { OUTAGE } else { ' ' }, Colour::Bad);
        };
        let glyph = model.glyphs.bars()[filled.min(7)];
        let value_at = |eighth: usize| {
            (eighth as u128 * top).div_ceil(whole).min(bar.value.unwrap_or(0).into())
        };
        match bar.layer(value_at(row * 8), value_at(height.min(row * 8 + 8))) {
            _ if bar.is_outage && self.shows_outages => (OUTAGE, Colour::Bad),
            Some((shade, colour, _)) if filled >= 4 && shade != LAYERS[0].0 => (shade, colour),
            Some((_, colour, _)) => (glyph, colour),
            None if bar.is_outage => (glyph, Colour::Bad),
            None => (glyph, self.figure.colour),
        }
    }

    /// Unless it `is_apart` from the band above, part of its top row stays free.
    fn lines(&self, model: &Model, rows: usize, is_apart: bool) -> Vec<Line<'static>> {
        let Figure { name, text, colour, .. } = self.figure;
        let top = self.top();
        let scale = (top, rows * 8 - if is_apart { 0 } else { 2 });
        let peak = self
            .bars
            .iter()
            .filter_map(|bar| bar.value)
            .max()
            .filter(|peak| *peak > top && rows > 2);
        let line = |row: usize| {
            let mut line = Line::from(match row {
                0 => vec![
                    coloured(model, colour, left(&format!(" {name}"), NAME)),
                    piece(
                        model,
                        Ink::Strong,
                        right(&self.current.map_or("?".into(), text), LABEL - NAME - 1) + " ",
                    ),
                ],
                _ => vec![Text::raw(" ".repeat(LABEL))],
            });
            let cells = Vec::from_iter(
                self.bars.iter().map(|bar| self.cell(model, *bar, scale, rows - 1 - row)),
            );
            line.extend(runs(model, &cells, self.cursor));
            let edge = match (row, peak) {
                (0, _) => format!("┐{}", text(top)),
                (1, Some(_)) => "│peak".into(),
                (2, Some(peak)) => format!("│{}", text(peak)),
                _ => "│".into(),
            };
            line.push_span(piece(model, Ink::Muted, edge));
            line
        };
        (0..rows).map(line).collect()
    }
}

/// Some terminals draw bold blocks with gaps.
fn coloured(model: &Model, colour: Colour, text: String) -> Text<'static> {
    let mut style = model.theme.style(colour);
    style.add_modifier.remove(Modifier::BOLD | Modifier::REVERSED | Modifier::UNDERLINED);
    Text::styled(text, style)
}

fn runs(model: &Model, cells: &[(char, Colour)], cursor: Option<usize>) -> Vec<Text<'static>> {
    if let Some(at) = cursor {
        let (glyph, colour) =
            if cells[at].0 == ' ' { ('│', Colour::Key) } else { (cells[at].0, Colour::Strong) };
        let own = vec![coloured(model, colour, glyph.into())];
        return [runs(model, &cells[..at], None), own, runs(model, &cells[at + 1..], None)]
            .concat();
    }
    let run =
        |run: &[(char, Colour)]| coloured(model, run[0].1, run.iter().map(|cell| cell.0).collect());
    cells.chunk_by(|a, b| a.1 == b.1).map(run).collect()
}

/// The time axis. It is thick where writes failed.
fn axis(
    model: &Model,
    reach: Span,
    marks: &[(usize, char)],
    writes: &[Option<Writes>],
    is_past: bool,
) -> Line<'static> {
    let reach = match reach.as_millis() / 1_000 {
        seconds @ ..180 => format!("-{seconds} s "),
        seconds @ 3_600.. if seconds % 3_600 < 60 => format!("-{} h ", seconds / 3_600),
        _ => format!("-{} ", number::lasting(reach)),
    };
    let mut cells = Vec::from_iter(writes.iter().map(|writes| match writes {
        Some(Writes::No) => ('━', Colour::Bad),
        Some(Writes::Partly) => ('╌', Colour::Warn),
        _ => ('─', Colour::Muted),
    }));
    marks.iter().for_each(|(column, mark)| cells[*column] = (*mark, Colour::Warn));
    let mut line = Line::from(piece(model, Ink::Muted, right(&reach, LABEL)));
    line.extend(runs(model, &cells, None));
    let is_past = is_past || model.frozen.is_some() || model.is_old();
    line.push_span(piece(model, Ink::Muted, if is_past { "┘then" } else { "┘now" }));
    line
}

fn role_mark(model: &Model) -> char {
    model.glyphs.role(Role::Primary).chars().next().unwrap_or(' ')
}

/// The number of columns of the charts in a panel this wide.
pub(crate) fn columns(width: usize) -> usize {
    width.saturating_sub(LABEL + SCALE)
}

/// The application's work, the test write, lag and sessions, with outages, role changes and operators' actions on the
/// axis.
pub(crate) struct Chart<'a> {
    model: &'a Model,
    /// Each with its rank. A low chart has only the lowest ranks.
    bands: Vec<(usize, Band)>,
    axis: Line<'static>,
    has_outage: bool,
}

/// The role changes and the operators' actions.
fn marks(
    model: &Model,
    view: &ClusterView,
    window: Window,
    shown: &[Sample],
) -> Vec<(usize, char)> {
    let role = role_mark(model);
    let mut marks = Vec::from_iter(view.records.iter().filter_map(|chained| {
        let record = &chained.record;
        let is_role_change =
            [rules::ROLE_TAKEN, rules::VERIFIED, rules::UNPROVED, rules::NOT_ROUTED]
                .contains(&record.rule)
                && record.data["rto_ms"] != 0;
        let mark = if is_role_change {
            role
        } else {
            events::is_operators_change(record).then_some('↑')?
        };
        Some((window.column(record.wall)?, mark))
    }));
    // Before the view's records, the epochs tell.
    let oldest = view.records.first().map_or(view.made, |oldest| oldest.record.wall);
    let epochs =
        Vec::from_iter((0..).zip(shown).filter(|(_, one)| one.epoch.is_some() && one.at < oldest));
    marks.extend(
        epochs.windows(2).filter(|two| two[0].1.epoch < two[1].1.epoch).map(|two| (two[1].0, role)),
    );
    marks.sort_by_key(|(_, mark)| *mark == role);
    marks
}

impl<'a> Chart<'a> {
    /// It begins at `from`, or as early as it fits.
    pub(crate) fn of(
        model: &'a Model,
        view: &ClusterView,
        width: usize,
        from: Option<WallTime>,
    ) -> Option<Self> {
        let window = model.chart_window(Some(columns(width)).filter(|count| *count > 0)?, from)?;
        let shown = window.samples(model.samples()?, model.minutes());
        let shown = Vec::from_iter(shown.into_iter().map(Option::unwrap_or_default));
        let cursor = model.chart_cursor().and_then(|at| window.column(at));
        let is_past = window.column(view.made).is_none();
        // Under load the chart is redrawn anyway, and small values are worth seeing.
        let is_busy = shown.iter().any(|one| one.rate > Some(10));
        let now = match (cursor, shown.last()) {
            (Some(at), _) => shown[at],
            (_, Some(last)) if is_past => *last,
            _ if model.is_old() => Sample::default(),
            _ => Sample::of(view),
        };
        let has = |figure: Figure| shown.iter().any(|one| (figure.value)(one) > Some(0));
        let knows_errors = shown.iter().any(|one| one.errors.is_some());
        let of_problem = view.cause().and_then(|cause| super::cards::figure(view, &cause.finding));
        let figures = [
            (rate(view), 1),
            (STATEMENTS, 2),
            (ERRORS, if has(ERRORS) { 3 } else { 6 }),
            (ROLLBACKS, if knows_errors { 8 } else { 3 }),
            (LATENCY, 7),
            (LAG, 5),
            (SESSIONS, 4),
        ];
        let band = |(figure, rank): (Figure, usize)| {
            let bar = |sample: &Sample| Bar {
                value: (figure.value)(sample),
                layers: sample.busy.filter(|_| figure.name == SESSIONS.name),
                is_outage: sample.writes == Some(Writes::No),
            };
            let least = if is_busy { figure.least_if_busy } else { figure.least };
            let (bars, current) = (shown.iter().map(bar).collect(), (figure.value)(&now));
            let band = Band {
                figure: Figure { least, ..figure },
                bars,
                current,
                shows_outages: rank == 1,
                cursor,
            };
            (if of_problem.is_some_and(|own| own.name == figure.name) { 0 } else { rank }, band)
        };
        let figures =
            figures.into_iter().filter(|(one, _)| one.name != ROLLBACKS.name || has(ROLLBACKS));
        let mut bands = Vec::from_iter(figures.map(band));
        bands.retain(|(_, band)| band.bars.iter().any(|bar| bar.value.is_some()));
        let mut marks = marks(model, view, window, &shown);
        marks.extend(cursor.map(|at| (at, '┴')));
        let writes = Vec::from_iter(shown.iter().map(|one| one.writes));
        let axis = axis(model, window.length(), &marks, &writes, is_past);
        let has_outage = writes.contains(&Some(Writes::No));
        (!bands.is_empty()).then_some(Self { model, bands, axis, has_outage })
    }

    /// The height that shows the main bands, and the axis.
    pub(crate) fn least(&self) -> usize {
        self.bands.len().min(4) + 1
    }

    /// The key to the layers of a band, if it has them.
    fn legend(&self, band: &Band) -> Option<Line<'static>> {
        band.bars.iter().find_map(|bar| bar.layers)?;
        let entries = LAYERS.iter().flat_map(|(shade, colour, name)| {
            [
                coloured(self.model, *colour, shade.to_string()),
                piece(self.model, Ink::Muted, format!(" {name}  ")),
            ]
        });
        let mut line = Line::from_iter(entries);
        let gap = (LABEL + band.bars.len() + 2).saturating_sub(line.width());
        line.spans.insert(0, Text::raw(" ".repeat(gap)));
        Some(line)
    }

    pub(crate) fn lines(&self, height: usize) -> Vec<Line<'static>> {
        let has_axis = height > self.bands.len().min(2);
        let height = height - usize::from(has_axis);
        let mut ranks = Vec::from_iter(self.bands.iter().map(|(rank, _)| *rank));
        ranks.sort_unstable();
        ranks.truncate(height);
        let bands =
            Vec::from_iter(self.bands.iter().filter(|(rank, _)| ranks.contains(rank)).take(height));
        let count = bands.len();
        let is_apart = height >= 3 * count;
        let legend =
            bands.last().and_then(|(_, band)| self.legend(band)).filter(|_| height > count + 1);
        let gaps = if is_apart { count.saturating_sub(1) } else { usize::from(legend.is_some()) };
        let rows = height - gaps;
        let mut lines = vec![];
        for (at, (_, band)) in bands.into_iter().enumerate() {
            let gap = legend.clone().filter(|_| at + 1 == count);
            lines.extend(gap.or(is_apart.then(Line::default)).filter(|_| at > 0));
            // The sessions need their rows most, and then those at the top.
            let turn = (at + 1) % count;
            lines.extend(band.lines(self.model, (rows + count - 1 - turn) / count, is_apart));
        }
        lines.extend(has_axis.then(|| self.axis.clone()));
        lines
    }
}

pub(crate) fn panel<'a>(model: &'a Model, view: &ClusterView, width: usize) -> Option<Panel<'a>> {
    let chart = Chart::of(model, view, width, None)?;
    let key = if chart.has_outage { Ink::Bad } else { Ink::Muted };
    let title =
        model.chart_cursor().map_or("CHARTS".into(), |at| format!("CHARTS AT {}", model.clock(at)));
    let least = if model.size.1 >= ROWS { chart.least() } else { 2 };
    let panel = Panel::filling(ID, &title, least, move |height| chart.lines(height));
    let legend = format!(" outage  {} role change  ↑ operator", role_mark(model));
    Some(panel.fact(key, OUTAGE.to_string()).fact(Ink::Muted, legend))
}

/// One node's lag over the last ten minutes.
pub(crate) fn of_node(
    model: &Model,
    view: &ClusterView,
    node: &NodeId,
    width: usize,
) -> Option<Panel<'static>> {
    let trace =
        model.lags.get(&(view.cluster.clone(), node.clone())).filter(|_| model.size.1 >= ROWS)?;
    let values = trace.worst(model.charts_end(), columns(width).max(1));
    let peak = number::bytes(*values.iter().flatten().max()?);
    let axis = axis(model, Span::secs(600), &[], &vec![None; values.len()], false);
    let lines = [Band::plain(LAG, &values)?.lines(model, 4, true), vec![axis]].concat();
    let fact = format!("peak {peak} · limit {}", number::bytes(view.rpo_bytes));
    Some(Panel::lines("lag", "REPLICATION LAG", lines).fact(Ink::Muted, fact).whole())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_is_round_and_ignores_an_outage() {
        assert_eq!(
            [0, 1, 3, 20, 21, 731, u64::MAX].map(round_decimal),
            [1, 1, 5, 20, 50, 1_000, u64::MAX]
        );
        let mut band = Band::plain(LATENCY, &[Some(130_000), Some(32_700_000)]).unwrap();
        assert_eq!((LATENCY.text)(band.top()), "50\u{a0}s");
        band.bars[1].is_outage = true;
        assert_eq!(band.top(), 200_000);
    }

    #[test]
    fn a_cell_has_the_layer_that_fills_most_of_it() {
        let bar = Bar { value: Some(40), layers: Some([2, 18, 0, 9]), is_outage: false };
        let names = [0, 10, 20, 30].map(|low| bar.layer(low, low + 10).unwrap().2);
        assert_eq!(names, ["lock", "lock", "idle in transaction", "idle"]);
    }
}
