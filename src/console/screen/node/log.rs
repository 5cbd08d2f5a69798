//! A node's log tabs. They follow the end of the log until a line above it is selected.

use std::rc::Rc;

use quorate_model::inspection::{Inspection, LogTail};
use quorate_model::text::has_words;
use quorate_presentation::{Ink, Sentence};

use crate::model::{Model, Screen};
use crate::view::page::{Page, Panel, fit};
use crate::view::{list, piece};

const LINES: &str = "lines";

fn panel<'a>(model: &'a Model, tail: &'a LogTail) -> Panel<'a> {
    // Each row's line, its number within the line, and its text.
    let mut rows = vec![];
    let width = list::width(model).max(20) - 4;
    for line in tail.lines.iter().filter(|(_, text)| has_words(text, model.filter())) {
        rows.extend(list::wrapped(&line.1, width).enumerate().map(|(part, row)| (line, part, row)));
    }
    let Some(last) = rows.len().checked_sub(1) else {
        return list::text(model, LINES, "LOG", &[Sentence::text("No recent line matches.")]);
    };
    let rows = Rc::new(rows);
    let (keys, searched) = (Rc::clone(&rows), Rc::clone(&rows));
    let find = move |key: &str| {
        let (at, part) = key.split_once('.')?;
        let wanted = (at.parse().ok()?, part.parse().ok()?);
        Some(searched.partition_point(|(line, part, _)| (line.0, *part) < wanted).min(last))
    };
    let draw = move |at: usize| {
        let ((_, whole), part, text) = rows[at];
        let has = |words: &[&str]| words.iter().any(|word| whole.contains(word));
        let ink = match () {
            () if has(&["ERROR", "FATAL", "PANIC"]) => Ink::Bad,
            () if has(&["WARN", "failed"]) => Ink::Warn,
            () => Ink::Text,
        };
        piece(model, ink, format!("{}{text}", if part == 0 { " " } else { "   " })).into()
    };
    Panel::table(
        LINES,
        "LOG",
        last + 1,
        move |at| format!("{}.{}", keys[at].0.0, keys[at].1),
        find,
        draw,
    )
    .first(Some(last))
}

pub(super) fn page<'a>(model: &'a Model, tail: &'a LogTail) -> Page<'a> {
    let mut panel = panel(model, tail);
    if !model.filter().is_empty() {
        panel = panel.fact(Ink::Key, format!("/{} ", fit(model.filter(), 24)));
    }
    let panel = match model.chosen(LINES) {
        _ if model.frozen.is_some() => panel.fact(Ink::Warn, "frozen"),
        Some(_) => panel.fact(Ink::Warn, "End follows again"),
        None => panel.fact(Ink::Muted, "following"),
    };
    Page {
        foot: Sentence::new()
            .say(Ink::Muted, fit(&tail.origin, list::width(model).saturating_sub(8))),
        ..Page::new(vec![panel])
    }
}

pub(super) fn resume_following(model: &mut Model) {
    let (Some(_), Some(Inspection::Log(tail))) = (model.chosen(LINES), super::inspection(model))
    else {
        return;
    };
    let is_at_end = |panel: Panel<'_>| panel.at(model) == panel.count().checked_sub(1);
    if is_at_end(panel(model, tail)) {
        model.selected.remove(&(Screen::Node, LINES));
    }
}
