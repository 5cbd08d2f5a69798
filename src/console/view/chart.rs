//! Charts of the standbys' replay lag over the last ten minutes or the last day, with the policy's lag
//! limit, and of the write throughput. ratatui draws the chart; this module adds gaps and a
//! square-root scale, which keeps lags of a few pages and of megabytes both visible.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::symbols::Marker;
use ratatui::text::{Line, Span as Text};
use ratatui::widgets::{Axis, Chart, Dataset, GraphType, Widget as _};

use super::super::model::Model;
use super::super::theme::Role;
use super::glyph::Glyphs;
use super::page::Panel;
use super::parts;
use crate::console::state::history::{SECONDS, Trace};
use crate::model::NodeId;
use crate::model::view::ClusterView;
use crate::presentation::{Ink, number};

/// Minimum terminal height, in rows, for showing a chart.
const ROWS: u16 = 40;
/// Minimum top of the scale, in bytes.
const LEAST: u64 = 64 << 10;

fn height(model: &Model) -> u16 {
    (model.size.1 - ROWS).div_ceil(2).clamp(7, 14)
}

fn root(bytes: u64) -> f64 {
    (bytes as f64).sqrt()
}

/// The colours of the standbys in one plot. With more standbys, those with the highest peaks are shown.
const SERIES: [Ink; 5] = [Ink::Key, Ink::Strong, Ink::Unreal, Ink::Unknown, Ink::Muted];

/// Points as (x, bytes), and their colour.
type Series = (Vec<(f64, u64)>, Role);

/// The ten-minute chart of every standby, or of `only` that one, with the primary's write throughput
/// beside it.
pub(crate) fn lag<'a>(
    model: &'a Model,
    view: &ClusterView,
    only: Option<&str>,
    width: usize,
) -> Option<Panel<'a>> {
    if model.size.1 < ROWS || width < 70 {
        return None;
    }
    let end = model.charts_end();
    let standbys = view.nodes.iter().map(|n| &n.node).filter(|n| view.primary.as_ref() != Some(n));
    let all =
        standbys.filter_map(|n| Some((n, model.lags.get(&(view.cluster.clone(), n.clone()))?)));
    let all = all.filter(|(_, lag)| lag.peak().is_some());
    let mut all: Vec<_> = all.collect();
    if let Some(at) = all.iter().position(|(node, _)| Some(node.as_str()) == only) {
        all = vec![all.swap_remove(at)];
    }
    if all.len() > SERIES.len() {
        all.select_nth_unstable_by_key(SERIES.len(), |(_, lag)| std::cmp::Reverse(lag.peak()));
        all.truncate(SERIES.len());
    }
    let lag = all.first()?.1;
    let traces: Vec<_> =
        all.iter().zip(SERIES).map(|((_, trace), ink)| (*trace, Role::from(ink))).collect();
    // Scroll by whole cells, so that a steady chart is not redrawn every other second.
    let step = (SECONDS / width).max(1);
    let ahead = usize::try_from(lag.second(end)).map_or(0, |now| step - 1 - now % step);
    let point = move |(ago, bytes)| Some(((SECONDS - 1).checked_sub(ago + ahead)? as f64, bytes));
    let (limit, writes) = (view.rpo_bytes, model.writes.get(&view.cluster)?);
    let lines = move || {
        let chart = |traces: &[(&Trace, Role)], limit, width| {
            let series = |(trace, role): &(&Trace, Role)| {
                (trace.samples(end).filter_map(point).collect(), *role)
            };
            let series: Vec<Series> = traces.iter().map(series).collect();
            draw(model, &series, (SECONDS - 1) as f64, "10 min ago", limit, width)
        };
        let right = width * 2 / 5;
        let halves = chart(&traces, limit, width - right).into_iter().zip(chart(
            &[(&writes.trace, Role::Chart)],
            0,
            right - 2,
        ));
        let join = |(left, right): (Line<'static>, Line<'static>)| {
            Line::from([left.spans, vec![Text::raw("  ")], right.spans].concat())
        };
        halves.map(join).collect()
    };
    let rate =
        writes.rate.map_or("unknown".into(), |rate| format!("{}/s", parts::lag(rate, u64::MAX)));
    let panel = Panel::later("lag", "REPLICATION LAG", height(model), lines);
    let primary = view.nodes.iter().find(|node| view.primary.as_ref() == Some(&node.node));
    let senders = primary.and_then(|node| crate::presentation::nodes::current(node, model.since()));
    let legend = |panel: Panel<'a>, ((node, _), ink): (&(&NodeId, _), Ink)| {
        let own = senders
            .and_then(|report| report.resource.standbys.iter().find(|one| one.node == **node));
        let time = own.and_then(|own| own.replay_lag).map(|lag| format!(" {}", number::since(lag)));
        let name = super::page::fit(node.as_str(), 12);
        panel.fact(ink, format!("{} {name}{}  ", model.glyphs.full(), time.unwrap_or_default()))
    };
    Some(
        all.iter()
            .zip(SERIES)
            .fold(panel, legend)
            .fact(
                Ink::Strong,
                if view.engine.capabilities().durable_writes { "WAL WRITTEN " } else { "WRITTEN " },
            )
            .fact(Ink::Muted, rate)
            .whole(),
    )
}

/// The chart of the last day, as far back as the plane has data.
pub(crate) fn day(
    model: &Model,
    view: &ClusterView,
    node: &NodeId,
    width: usize,
) -> Option<Panel<'static>> {
    if model.size.1 < ROWS || width < 70 {
        return None;
    }
    let (reaches, worst) = model.screens.node.day.of(&view.cluster, node, width * 2)?;
    let known = worst.iter().enumerate();
    let points: Vec<(f64, u64)> = known.filter_map(|(i, lag)| Some((i as f64, (*lag)?))).collect();
    let last = (worst.len() - 1).max(1) as f64;
    let from = format!("{} ago", number::lasting(reaches));
    let lines = draw(model, &[(points.clone(), Role::Chart)], last, &from, view.rpo_bytes, width);
    let peak = points.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
    Some(
        Panel::lines("day", "DAILY REPLICATION LAG", lines)
            .fact(Ink::Muted, format!("peak {}", number::bytes(peak)))
            .whole(),
    )
}

/// Draws series whose x runs from 0 to `last`. `from` labels the start of the x axis.
fn draw(
    model: &Model,
    series: &[Series],
    last: f64,
    from: &str,
    limit: u64,
    width: usize,
) -> Vec<Line<'static>> {
    let peak = series.iter().flat_map(|(points, _)| points).map(|(_, bytes)| *bytes).max();
    let top = peak.unwrap_or(0).max(limit).max(LEAST);
    let scaled =
        |(points, _): &Series| points.iter().map(|(at, bytes)| (*at, root(*bytes))).collect();
    let scaled: Vec<Vec<(f64, f64)>> = series.iter().map(scaled).collect();
    let line = [(0.0, root(limit)), (last, root(limit))];
    let ascii = model.glyphs == Glyphs::Ascii;
    let marker = match model.glyphs {
        Glyphs::Full => Marker::Braille,
        // The Linux console has no braille.
        Glyphs::Blocks => Marker::HalfBlock,
        Glyphs::Ascii => Marker::Dot,
    };
    // Bars of several series would hide each other.
    let kind = if series.len() == 1 { GraphType::Bar } else { GraphType::Scatter };
    let mut sets = vec![];
    for (points, (_, role)) in scaled.iter().zip(series) {
        sets.push(
            Dataset::default()
                .marker(marker)
                .graph_type(kind)
                .style(model.theme.style(*role))
                .data(points),
        );
    }
    if limit > 0 {
        sets.push(
            Dataset::default()
                .marker(marker)
                .graph_type(GraphType::Line)
                .style(model.theme.style(Role::ChartLimit))
                .data(&line),
        );
    }
    let quiet = model.theme.style(Role::Muted);
    let label = |bytes: u64| {
        let words = number::bytes(bytes);
        Line::styled(
            if bytes == limit && bytes > 0 { format!("limit {words}") } else { words },
            quiet,
        )
    };
    let chart = Chart::new(sets)
        .x_axis(
            Axis::default()
                .bounds([0.0, last])
                .style(quiet)
                .labels([from, "now"].map(|w| Line::styled(w.to_owned(), quiet))),
        )
        .y_axis(Axis::default().bounds([0.0, root(top)]).style(quiet).labels([
            label(0),
            label(top / 4),
            label(top),
        ]));
    let height = height(model);
    let area = Rect::new(0, 0, u16::try_from(width).unwrap_or(u16::MAX), height);
    let mut buffer = Buffer::empty(area);
    chart.render(area, &mut buffer);
    (0..height).map(|y| row(&buffer, y, ascii)).collect()
}

fn row(buffer: &Buffer, y: u16, ascii: bool) -> Line<'static> {
    let mut spans: Vec<Text<'static>> = vec![];
    for x in 0..buffer.area.width {
        let cell = &buffer[(x, y)];
        let symbol = match cell.symbol() {
            "•" | "─" | "│" | "└" if ascii => match cell.symbol() {
                "•" => "#",
                "─" => "-",
                _ => "|",
            },
            symbol => symbol,
        };
        match spans.last_mut().filter(|last| last.style == cell.style()) {
            Some(last) => last.content.to_mut().push_str(symbol),
            None => spans.push(Text::styled(symbol.to_owned(), cell.style())),
        }
    }
    Line::from(spans)
}
