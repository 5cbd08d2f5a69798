//! The panel of recent events: one line each, newest first, without routine records.

use ratatui::text::Line;

use super::super::model::Model;
use super::page::{Panel, beginning, left};
use super::{parts, piece};
use crate::model::record::{ChainVerdict, ChainedRecord};
use crate::model::view::{ClusterView, Maker};
use crate::presentation::events::{event, is_routine};
use crate::presentation::{Ink, Said, number};

/// The most events in the panel. The Audit screen has all records.
const EVENTS_MAX: usize = 60;

/// The newest record of each run of repeated ones, with their number and the oldest one's.
pub(crate) fn folded(view: &ClusterView, most: usize) -> Vec<(&ChainedRecord, usize, u64)> {
    let runs = view.records.chunk_by(parts::same).rev();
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

/// The panel, below the panels `above`.
pub(crate) fn panel<'a>(
    model: &Model,
    view: &ClusterView,
    above: &[Panel<'_>],
    width: usize,
) -> Panel<'a> {
    let events = folded(view, parts::visible_events(model, above, EVENTS_MAX));
    let clock = events.last().map_or(9, |(oldest, ..)| model.clock_cells(oldest.record.wall));
    let row = |(record, count, _): &(&ChainedRecord, usize, u64)| {
        line(model, (record, *count), clock, width, str::to_owned)
    };
    let mut lines: Vec<_> = events.iter().map(row).collect();
    let marks = events.iter().map(|(.., oldest)| oldest.to_string()).enumerate().collect();
    let elsewhere = view.chain == ChainVerdict::Elsewhere;
    let kept = match elsewhere {
        true => "stored on the plane".to_owned(),
        false if matches!(view.source, Maker::Words(_)) => "since attaching; not stored".to_owned(),
        false => format!("{} in the audit log", number::count(view.record_count)),
    };
    if lines.is_empty() && elsewhere {
        let missing = "the audit log is unavailable until a control plane is reachable";
        lines = parts::said(model, &Said::new().say(Ink::Muted, missing), 1, width);
    }
    Panel::marked("facts", "EVENTS", lines, marks).first(None).fact(Ink::Muted, kept)
}
