//! A table with one selectable row for each item. Only the visible rows are formatted, and the screen's filter
//! searches whole cells, including what is cut off.

use std::rc::Rc;

use quorate_model::text::{has_words, visible};
use quorate_presentation::{Ink, Sentence};
use ratatui::text::Line;
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

use super::page::{Panel, fit, taken};
use super::{parts, piece};
use crate::model::Model;

pub(crate) struct List<'c> {
    pub(crate) id: &'static str,
    pub(crate) title: &'c str,
    pub(crate) columns: &'c [&'c str],
    /// The width of each column but the last, which takes the rest. 0 hides one.
    pub(crate) widths: &'c [usize],
    /// What to say if there are no items.
    pub(crate) none: &'c str,
}

/// The inner width of a page without side panels.
pub(crate) fn width(model: &Model) -> usize {
    super::widths_at(model.size.0, 0).0
}

/// A panel of wrapped sentences.
pub(crate) fn text(
    model: &Model,
    id: &'static str,
    title: &str,
    sentences: &[Sentence],
) -> Panel<'static> {
    let lines =
        sentences.iter().flat_map(|sentence| parts::reported(model, sentence, 1, width(model)));
    Panel::lines(id, visible(title), lines.collect())
}

/// The start of a text that fits in `width` cells.
pub(crate) fn cut(text: &str, width: usize) -> String {
    use unicode_segmentation::UnicodeSegmentation as _;
    let mut text = visible(text).into_owned();
    if text.is_ascii() && text.len() > width {
        text.replace_range(width.saturating_sub(1).., "…");
    } else if text.width() > width {
        text = taken(text.graphemes(true), width.saturating_sub(1)).concat() + "…";
    }
    text
}

fn line(model: &Model, ink: Ink, cells: &[impl AsRef<str>], widths: &[usize]) -> Line<'static> {
    let cell = |(text, width): (&_, &usize)| {
        let text = cut(AsRef::as_ref(text), *width);
        piece(model, ink, format!(" {text}{}", " ".repeat(width.saturating_sub(text.width()))))
    };
    cells.iter().zip(widths).filter(|(_, width)| **width > 0).map(cell).collect()
}

impl List<'_> {
    /// The panel, and the selected item. `row` gives an item's colour and cells.
    pub(crate) fn show<'a, T: Clone + 'a, C: AsRef<[String]>>(
        &self,
        model: &'a Model,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> String,
        row: impl Fn(&T) -> (Ink, C) + 'a,
    ) -> (Panel<'a>, Option<T>) {
        let mut items = Vec::from_iter(items);
        let filter = model.filter();
        let total = items.len();
        if total == 0 {
            return (text(model, self.id, self.title, &[Sentence::text(self.none)]), None);
        }
        items
            .retain(|item| filter.is_empty() || has_words(&row(item).1.as_ref().join(" "), filter));
        let used: usize =
            self.widths.iter().filter(|width| **width > 0).map(|width| width + 1).sum();
        let widths = [self.widths, &[width(model).saturating_sub(used + 1)]].concat();
        let head = line(model, Ink::Muted, self.columns, &widths);
        let all: Rc<[(String, T)]> = items.into_iter().map(|item| (key(&item), item)).collect();
        let [keys, searched, rows] = [(); 3].map(|()| Rc::clone(&all));
        let panel = Panel::table(
            self.id,
            self.title,
            all.len(),
            move |at| keys[at].0.clone(),
            move |wanted| searched.iter().position(|(key, _)| key == wanted),
            move |at| {
                let (ink, cells) = row(&rows[at].1);
                line(model, ink, cells.as_ref(), &widths)
            },
        );
        let selected = panel.at(model).map(|at| all[at].1.clone());
        let panel = match filter {
            "" => panel.fact(Ink::Muted, total.to_string()),
            _ => panel.fact(Ink::Key, format!("/{} · {} of {total}", fit(filter, 24), all.len())),
        };
        (panel.head(head).least(6), selected)
    }
}

/// The rows of a line of a log or a diff. Unlike a sentence, it keeps its spaces.
pub(crate) fn wrapped(mut rest: &str, width: usize) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let row = first_row(rest, width);
        rest = &rest[row.len()..];
        (!row.is_empty()).then_some(row)
    })
}

/// The start of `text` that fits, ending after a word if one ends in its second half.
fn first_row(text: &str, width: usize) -> &str {
    if text.len() <= width {
        return text;
    }
    let mut used = 0;
    let Some(end) = text.find(|c: char| {
        used += c.width().unwrap_or(1);
        used > width
    }) else {
        return text;
    };
    &text[..text[..end].rfind(' ').filter(|at| *at > end / 2).map_or(end, |at| at + 1)]
}
