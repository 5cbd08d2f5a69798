//! Pieces that several screens draw: sentences, gauges, sparklines, node rows, checks.

use quorate_model::WallTime;
use quorate_model::drill::{DrillProgress, ObjectiveState};
use quorate_model::plan::{Candidate, Check};
use quorate_model::record::{ChainedRecord, RecordKind};
use quorate_model::state::Maker;
use quorate_model::view::ClusterView;
use quorate_model::wording::Part;
use quorate_presentation::headline::{self, Label};
use quorate_presentation::{Gauge, Ink, Sentence, answers, number};
use ratatui::text::Line;

use super::page::{Panel, left};
use super::piece;
use crate::model::Model;

/// Wraps a whole sentence, indenting each line by `indent` cells.
pub(crate) fn reported(
    model: &Model,
    sentence: &Sentence,
    indent: usize,
    width: usize,
) -> Vec<Line<'static>> {
    lines(model, sentence.whole(width.saturating_sub(indent + 1)), indent)
}

fn lines(model: &Model, lines: Vec<Vec<(Ink, String)>>, indent: usize) -> Vec<Line<'static>> {
    lines
        .into_iter()
        .map(|line| {
            let gap = (Ink::Text, " ".repeat(indent));
            Line::from(
                std::iter::once(gap)
                    .chain(line)
                    .map(|(ink, words)| piece(model, ink, words))
                    .collect::<Vec<_>>(),
            )
        })
        .collect()
}

/// The parts of a verification, each with its name, result and finding.
pub(crate) fn proofs(model: &Model, parts: &[Part], width: usize) -> Vec<Line<'static>> {
    let mut lines = vec![];
    for part @ (name, held, found) in parts {
        let proved = quorate_model::wording::is_proved(part);
        let (mark, ink) = proved.map_or(("?", Ink::Unknown), |held| model.glyphs.held(held));
        let sentence = Sentence::from_text(found, if *held { Ink::Text } else { Ink::Bad });
        let mut rows = labelled(model, "", ink, &sentence, 17, width);
        if let Some(first) = rows.first_mut() {
            first.spans[0] = piece(model, ink, format!(" {mark} {}", left(name.word(), 14)));
        }
        lines.extend(rows);
    }
    lines
}

/// A label, then a sentence with a hanging indent.
pub(crate) fn labelled(
    model: &Model,
    label: &str,
    label_ink: Ink,
    text: &Sentence,
    indent: usize,
    width: usize,
) -> Vec<Line<'static>> {
    let mut all = reported(model, text, indent, width);
    if let Some(first) = all.first_mut() {
        first.spans[0] = piece(model, label_ink, super::page::left(&format!(" {label}"), indent));
    }
    all
}

/// The text of a field with its cursor, scrolled to keep the cursor within `width` cells.
pub(crate) fn field(
    model: &Model,
    input: &tui_input::Input,
    width: usize,
) -> Vec<ratatui::text::Span<'static>> {
    use unicode_segmentation::UnicodeSegmentation as _;
    let text = input.value();
    let (before, after) =
        text.split_at(text.char_indices().nth(input.cursor()).map_or(text.len(), |(at, _)| at));
    let cursor = match after.graphemes(true).next() {
        Some(letter) => {
            piece(model, Ink::Strong, letter).patch_style(ratatui::style::Modifier::REVERSED)
        }
        None => piece(model, Ink::Strong, "_"),
    };
    let rest: String = after.graphemes(true).skip(1).take(width).collect();
    vec![
        piece(model, Ink::Strong, super::page::tail(before, width.saturating_sub(1))),
        cursor,
        piece(model, Ink::Strong, rest),
    ]
}

/// A label, then the text that is being typed into a dialog.
pub(crate) fn typed(
    model: &Model,
    label: Line<'static>,
    text: &str,
    width: usize,
) -> Line<'static> {
    let available = width.saturating_sub(label.width() + 2);
    Line::from(
        [label.spans, vec![" ".into()], field(model, &model.typing.input(text), available)]
            .concat(),
    )
}

/// A time, then a sentence with a hanging indent.
pub(crate) fn dated(
    model: &Model,
    at: WallTime,
    text: &Sentence,
    width: usize,
) -> Vec<Line<'static>> {
    let clock = model.clock(at);
    labelled(model, &clock, Ink::Muted, text, clock.len() + 2, width)
}

/// A gauge without a label.
pub(crate) fn gauge(model: &Model, ink: Ink, gauge: Gauge) -> Vec<ratatui::text::Span<'static>> {
    let (full, rest) = gauge.cells();
    vec![
        piece(model, ink, model.glyphs.full().repeat(full)),
        piece(model, Ink::Muted, model.glyphs.rest().repeat(rest)),
    ]
}

/// The latest samples, one cell each. A missing sample is blank, and one over `limit` is `!`.
pub(crate) fn sparkline(
    model: &Model,
    samples: &[Option<u64>],
    limit: u64,
    width: usize,
) -> String {
    let bars = model.glyphs.bars();
    let tail = &samples[samples.len().saturating_sub(width)..];
    let mut text: String = std::iter::repeat_n(' ', width - tail.len()).collect();
    for sample in tail {
        text.push(match sample {
            None => ' ',
            Some(n) if *n > limit => '!',
            Some(..LAG_SHOWN_MIN) => bars[0],
            Some(n) => {
                // A logarithmic scale keeps lags of a few pages and of megabytes both visible.
                let full = u64::from(64 - limit.max(2).leading_zeros());
                let part = u64::from(64 - n.leading_zeros());
                bars[usize::try_from(part * 7 / full).unwrap_or(7).min(7)]
            }
        });
    }
    text
}

/// Lag below this many bytes is not shown exactly: every write check causes some, and the table
/// would flicker.
const LAG_SHOWN_MIN: u64 = 1 << 10;

/// Formats a lag for a table. A lag over its limit is never rounded away.
pub(crate) fn lag(bytes: u64, limit: u64) -> String {
    if bytes < LAG_SHOWN_MIN && limit >= LAG_SHOWN_MIN {
        "<1 KiB".into()
    } else {
        quorate_presentation::number::bytes(bytes)
    }
}

/// A histogram of `counts`, scaled to the largest.
pub(crate) fn counts(model: &Model, counts: &[u64]) -> String {
    let most = counts.iter().copied().max().unwrap_or(1).max(1);
    let bars = model.glyphs.bars();
    counts.iter().map(|n| bars[usize::try_from(n * 7 / most).unwrap_or(7)]).collect()
}

/// How many events, up to `most`, to format below the given panels. Until the events panel has the
/// focus or a selection, only those that may be visible are formatted.
pub(crate) fn visible_events(model: &Model, above: &[Panel<'_>], most: usize) -> usize {
    if model.focus() == Some("facts")
        || model.filters.contains_key(&model.place())
        || model.chosen("facts").is_some()
    {
        return most;
    }
    let taken: usize = above.iter().map(Panel::len).sum();
    usize::from(model.size.1).saturating_sub(taken).max(6).min(most)
}

/// The lines of an events panel, newest first. Repeated records are merged and counted. With
/// `of_many`, each event names its cluster.
pub(crate) fn facts<'a>(
    model: &'a Model,
    records: impl Iterator<Item = &'a ChainedRecord>,
    of_many: bool,
    most: usize,
    width: usize,
) -> (Vec<Line<'static>>, Vec<(usize, String)>) {
    // For each group of repeats: the newest record, the count, and the oldest record's number,
    // which is a stable key.
    let mut kept: Vec<(&ChainedRecord, u32, u64)> = vec![];
    let mut records = records.peekable();
    let mut state_shown = false;
    while let Some(record) = records.next() {
        // Skip a cluster state change caused by a node's health change, except the newest: an older
        // one on top would contradict the summary.
        let made = |cause: &&ChainedRecord| {
            (&cause.record.cluster, cause.record.at) == (&record.record.cluster, record.record.at)
                && cause.record.kind() == RecordKind::Verdict
        };
        if record.record.kind() == RecordKind::State
            && std::mem::replace(&mut state_shown, true)
            && records.peek().is_some_and(made)
        {
            continue;
        }
        let again = kept.last().is_some_and(|(last, ..)| same(last, record));
        if let Some((_, times, oldest)) = kept.last_mut().filter(|_| again) {
            (*times, *oldest) = (*times + 1, record.number);
        } else if kept.len() < most {
            kept.push((record, 1, record.number));
        } else {
            break;
        }
    }
    let (mut lines, mut marks) = (vec![], vec![]);
    let cells = kept.last().map_or(9, |(oldest, ..)| model.clock_cells(oldest.record.wall));
    for (record, times, oldest) in kept {
        let cluster_of = |name: &str| format!("{}/{name}", record.record.cluster);
        let key = oldest.to_string();
        marks.push((lines.len(), if of_many { cluster_of(&key) } else { key }));
        let again = if times > 1 { format!(" · {times} times") } else { String::new() };
        let cluster = if of_many { format!("{} ", record.record.cluster) } else { String::new() };
        let text = Sentence::new()
            .say(Ink::Strong, cluster)
            .say(Ink::Text, quorate_presentation::events::line(&record.record))
            .say(Ink::Muted, again);
        let label = super::page::left(&model.clock(record.record.wall), cells);
        let indent = cells + 3;
        lines.extend(labelled(model, &label, Ink::Muted, &text, indent, width));
    }
    (lines, marks)
}

/// Whether two records have the same rule, node and text, apart from measured values. In the text, a
/// node that is named by its address looks like a measurement.
pub(crate) fn same(a: &ChainedRecord, b: &ChainedRecord) -> bool {
    use quorate_model::record::shape;
    (a.record.rule, &a.record.cluster) == (b.record.rule, &b.record.cluster)
        && a.record.data["node"] == b.record.data["node"]
        && shape(&a.record.text) == shape(&b.record.text)
}

/// A check with its measured value and limit and, if it failed, what would make it pass.
pub(crate) fn check(model: &Model, check: &Check, width: usize) -> Vec<Line<'static>> {
    let (glyph, ink) = model.glyphs.held(check.passed);
    let text = quorate_presentation::check::found(check);
    if width < 60 {
        // In a narrow panel, the name goes inline instead of in a column.
        let text = Sentence::new().say(Ink::Strong, format!("{} ", check.name)).and(0, "", text);
        return labelled(model, glyph, ink, &text, 3, width);
    }
    let mut lines = labelled(model, "", ink, &text, 28, width);
    if let Some(first) = lines.first_mut() {
        let name = super::page::left(&check.name.to_string(), 24);
        first.spans[0] = piece(model, ink, format!(" {glyph} "));
        first.spans.insert(1, piece(model, Ink::Text, format!("{name} ")));
    }
    lines
}

/// The failed checks in full, then the number that pass.
pub(crate) fn checks(model: &Model, checks: &[Check], width: usize) -> Vec<Line<'static>> {
    let failed = checks.iter().filter(|c| !c.passed);
    let passed = checks.len() - failed.clone().count();
    let mut lines: Vec<_> = failed.flat_map(|c| check(model, c, width)).collect();
    if passed > 0 {
        let (glyph, ink) = model.glyphs.held(true);
        let count = Sentence::text(format!("{passed} of {} checks pass", checks.len()));
        lines.extend(labelled(model, glyph, ink, &count, 3, width));
    }
    lines
}

/// A candidate with its rank, or with its failed checks and what would make them pass.
pub(crate) fn candidate(model: &Model, candidate: &Candidate, width: usize) -> Vec<Line<'static>> {
    let (glyph, ink) = model.glyphs.held(candidate.eligible);
    let text = quorate_presentation::check::candidate(candidate);
    let name = candidate.node.as_str();
    let column = unicode_width::UnicodeWidthStr::width(name).max(10);
    if column > 24 {
        // A long name goes inline, so that it is not cut.
        let text = Sentence::new().say(Ink::Strong, format!("{name} ")).and(0, " ", text);
        return labelled(model, glyph, ink, &text, 3, width);
    }
    let mut lines = labelled(model, "", ink, &text, column + 4, width);
    if let Some(first) = lines.first_mut() {
        first.spans[0] = piece(model, ink, format!(" {glyph} "));
        first.spans.insert(1, piece(model, Ink::Strong, super::page::left(name, column + 1)));
    }
    lines
}

/// The footer: the age of the view, and its source if that is not a plane.
pub(crate) fn view_age(model: &Model, view: &ClusterView) -> Sentence {
    let age = model.age().map_or("unknown".into(), number::age);
    let sentence = Sentence::new().say(Ink::Muted, format!("updated {age} ago"));
    let sentence = match view.outlook.plan_news.as_str() {
        "" => sentence,
        news => sentence.then(0, " · ").say(Ink::Warn, news),
    };
    if view.source == Maker::Plane {
        return sentence;
    }
    sentence.then(1, " · ").say(Ink::Warn, format!("from {}", view.source))
}

/// The cluster's state and whether applications can write, as one line of the summary.
pub(crate) fn cluster_line(view: &ClusterView) -> headline::Line {
    let (mark, ink) = headline::state(view.state);
    let ink = if view.writes() == quorate_model::writes::Writes::No { Ink::Bad } else { ink };
    let label = Label::Word(mark, ink, view.state.word().to_owned());
    let sentence = answers::writes(view, quorate_model::Span::ZERO);
    headline::Line {
        label,
        reported: sentence.and(quorate_presentation::SPARE, ". ", answers::cause(view)),
    }
}

/// Whether the participant of a drill without a runbook has yet to choose the cause or the remedy.
pub(crate) fn hides_cause(model: &Model) -> bool {
    model.screens.drill.as_ref().is_some_and(|DrillProgress { report, .. }| {
        report.runbook.is_empty()
            && report.objectives.iter().take(2).any(|one| one.state == ObjectiveState::Open)
    })
}
