//! The panel of recent events: one line each, newest first, without routine records.

use quorate_model::WallTime;
use quorate_model::charts::STEP_MS;
use quorate_model::record::{ChainVerdict, ChainedRecord};
use quorate_model::state::Maker;
use quorate_model::view::ClusterView;
use quorate_presentation::events::{event, is_routine};
use quorate_presentation::{Ink, Sentence, number};
use ratatui::text::Line;

use super::page::{Panel, beginning, left};
use super::{chart, list, parts, piece};
use crate::event::{Found, Reading};
use crate::model::Model;

/// The most events in the panel. The Audit screen has all records.
const EVENTS_MAX: usize = 60;

/// The newest record of each run of repeated ones, with their number and the oldest one's.
pub(crate) fn folded(records: &[ChainedRecord], most: usize) -> Vec<(&ChainedRecord, usize, u64)> {
    let runs = records.chunk_by(parts::same).rev();
    let runs = runs.filter(|run| !is_routine(&run[0].record)).take(most);
    runs.filter_map(|run| Some((run.last()?, run.len(), run.first()?.number))).collect()
}

/// One event. `hide` rewrites its text for the audience.
pub(crate) fn line(
    model: &Model,
    (chained, count): (&ChainedRecord, usize),
    clock: usize,
    width: usize,
    hide: impl Fn(&str) -> String,
) -> Line<'static> {
    let record = &chained.record;
    let (mark, ink, text) = event(record);
    let times = if count > 1 { format!("{count} times: ") } else { String::new() };
    let mark = model.glyphs.mark(mark);
    let text = times + &hide(&text);
    Line::from(vec![
        piece(model, Ink::Muted, format!(" {}  ", left(&model.clock(record.wall), clock))),
        piece(
            model,
            ink,
            format!("{} {}", left(mark, 1), beginning(&text, width.saturating_sub(clock + 6))),
        ),
    ])
}

/// The end of the charts' column that has the cursor, and the length of the audit log soon after that.
fn column_of_cursor(model: &Model) -> Option<(WallTime, Option<u64>)> {
    let at = model.chart_cursor()?;
    let window = model.chart_window(chart::columns(list::width(model)), None)?;
    let own = window.column(at)?;
    let later = (1..).map(|steps| WallTime(at.0 + steps * STEP_MS));
    let end = later.into_iter().find(|at| window.column(*at) != Some(own))?;
    let mut samples = model.minutes().into_iter().chain(model.samples()).flat_map(|all| &all.0);
    Some((end, samples.find(|one| one.at >= end).and_then(|one| one.records)))
}

/// The records to read, if the cursor is before those of the view.
pub(crate) fn missing(model: &Model) -> Option<Reading> {
    let oldest = model.view()?.records.first().filter(|oldest| oldest.number > 1)?;
    // Neighbouring columns share one reading.
    let last = column_of_cursor(model)?.1?.max(1).next_multiple_of(25);
    (last < oldest.number + 50).then_some(Reading::Records(last))
}

/// The panel, below the panels `above`.
pub(crate) fn panel<'a>(
    model: &Model,
    view: &ClusterView,
    above: &[Panel<'_>],
    width: usize,
) -> Panel<'a> {
    let (records, end) = match (column_of_cursor(model), model.found()) {
        (Some((end, _)), Some(Ok(Found::Records(older)))) => (older, Some(end)),
        (column, _) => (&view.records, column.map(|(end, _)| end)),
    };
    let count = records.partition_point(|one| end.is_none_or(|end| one.record.wall < end));
    let events = folded(&records[..count], parts::visible_events(model, above, EVENTS_MAX));
    let clock = events.last().map_or(9, |(oldest, ..)| model.clock_cells(oldest.record.wall));
    let row = |(record, count, _): &(&ChainedRecord, usize, u64)| {
        line(model, (record, *count), clock, width, str::to_owned)
    };
    let mut lines: Vec<_> = events.iter().map(row).collect();
    let marks = events.iter().map(|(.., oldest)| oldest.to_string()).enumerate().collect();
    let elsewhere = view.chain == ChainVerdict::Elsewhere;
    let kept = match elsewhere {
        true => "stored on the plane".to_owned(),
        false if matches!(view.source, Maker::Text(_)) => "since attaching; not stored".to_owned(),
        false => format!("{} in the audit log", number::count(view.record_count)),
    };
    if lines.is_empty() && elsewhere {
        let missing = "the audit log is unavailable until a control plane is reachable";
        lines = parts::reported(model, &Sentence::new().say(Ink::Muted, missing), 1, width);
    }
    let title = end.map_or("EVENTS".into(), |end| format!("EVENTS BEFORE {}", model.clock(end)));
    Panel::marked("facts", title, lines, marks).first(None).fact(Ink::Muted, kept)
}
