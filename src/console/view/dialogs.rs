//! Menus and forms. They are drawn below what they are about, so that it stays visible.

use quorate_presentation::{Ink, Sentence};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span as Text};
use ratatui::widgets::Paragraph;
use unicode_width::UnicodeWidthStr as _;

use super::glyph::Border;
use super::overlay::window;
use super::page::left;
use super::{parts, piece};
use crate::model::Model;
use crate::state::dialogs::{Form, Kind, Menu};
use crate::theme::Role;

const WIDTH_MAX: u16 = 76;

/// Draws `lines` in a box at the row `below`, or as low as `area` allows, scrolled to keep the line `shown` in view.
fn place(
    model: &Model,
    frame: &mut Frame<'_>,
    (area, below): (Rect, u16),
    title: &str,
    lines: Vec<Line<'static>>,
    shown: usize,
) {
    let widest = lines.iter().map(Line::width).chain([title.width() + 4]).max().unwrap_or(0);
    let width = u16::try_from(widest + 3).unwrap_or(WIDTH_MAX).min(WIDTH_MAX).min(area.width - 2);
    let rows = u16::try_from(lines.len()).unwrap_or(u16::MAX).min(area.height.saturating_sub(3));
    let corner =
        Rect { x: area.x + 2, y: below.min(area.bottom() - rows - 3), width, height: rows + 2 };
    let title = quorate_model::text::visible(title);
    let inside = window(model, frame, corner, (width, rows), &title, Border::Light, Role::Key);
    let top = u16::try_from(shown + 1).unwrap_or(0).saturating_sub(rows);
    frame.render_widget(Paragraph::new(lines).scroll((top, 0)), inside);
}

fn cursor(model: &Model, is_selected: bool) -> Text<'static> {
    piece(model, Ink::Key, format!("{} ", if is_selected { model.glyphs.selected() } else { " " }))
}

fn inner_width(area: Rect) -> usize {
    usize::from(WIDTH_MAX.min(area.width - 2)) - 3
}

pub(crate) fn menu(model: &Model, frame: &mut Frame<'_>, area: Rect, below: u16, menu: &Menu) {
    let width = inner_width(area);
    let mut lines: Vec<_> = menu
        .question
        .lines()
        .flat_map(|text| parts::reported(model, &Sentence::text(text), 1, width))
        .collect();
    let mut shown = 0;
    for (at, item) in menu.items.iter().enumerate() {
        let is_selected = menu.at == Some(at);
        let sentence = match item.unavailable(model) {
            Some(why) => Sentence::new()
                .say(Ink::Muted, format!("{} ({why})", item.label.trim_end_matches('…'))),
            None => {
                Sentence::new().say(if is_selected { Ink::Strong } else { Ink::Text }, &item.label)
            }
        };
        let mut rows = parts::reported(model, &sentence, 2, width);
        if let Some(first) = rows.first_mut() {
            first.spans[0] = cursor(model, is_selected);
        }
        let style =
            if is_selected { model.theme.style(Role::Selected) } else { Default::default() };
        lines.extend(rows.into_iter().map(|row| row.style(style)));
        shown = if is_selected { lines.len() - 1 } else { shown };
    }
    place(model, frame, (area, below), &menu.title, lines, shown);
}

pub(crate) fn form(model: &Model, frame: &mut Frame<'_>, area: Rect, below: u16, form: &Form) {
    let width = inner_width(area);
    let column = form.fields.iter().map(|field| field.label.width()).max().unwrap_or(0).min(20) + 2;
    let mut lines = vec![];
    for (at, field) in form.fields.iter().enumerate() {
        let is_selected = form.at == at;
        let value = field.input.value();
        let mut line = Line::from(vec![
            cursor(model, is_selected),
            piece(model, Ink::Muted, left(&field.label, column)),
        ]);
        let available = width.saturating_sub(column + 3);
        match field.choices().as_slice() {
            [] if is_selected => line.extend(parts::field(model, &field.input, available)),
            [] => line.push_span(piece(model, Ink::Text, super::page::fit(value, available))),
            _ => line.extend(
                [(Ink::Key, "← "), (Ink::Strong, value), (Ink::Key, " →")]
                    .map(|(ink, text)| piece(model, ink, text)),
            ),
        }
        let example = match field.kind {
            Kind::Optional => " optional".into(),
            Kind::Time => format!(" such as {}", model.moment.wall.seconds()),
            _ => String::new(),
        };
        line.extend(value.is_empty().then(|| piece(model, Ink::Muted, example)));
        // The box keeps its width while text is typed.
        line.push_span(Text::raw(" ".repeat(width.saturating_sub(line.width()))));
        lines.push(line);
    }
    let on_button = form.at == form.fields.len();
    let button = Text::styled(
        "[ Send ]",
        model.theme.style(if on_button { Role::badge(Ink::Warn) } else { Role::Muted }),
    );
    let sentence = match form.hint.as_str() {
        "" => Sentence::new().say(Ink::Muted, &form.effect),
        hint => Sentence::new().say(Ink::Bad, hint),
    };
    let mut last = parts::reported(model, &sentence, 12, width);
    if let Some(first) = last.first_mut() {
        first.spans.splice(..1, [cursor(model, on_button), button, Text::raw("  ")]);
    }
    lines.extend(last);
    place(model, frame, (area, below), &form.title, lines, form.at + 1);
}
