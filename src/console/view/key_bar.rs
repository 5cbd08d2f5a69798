//! The bottom line: the screens and their keys, the keys of a dialog, or the command prompt.

use quorate_presentation::Ink;
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span as Text};
use tui_input::Input;
use unicode_width::UnicodeWidthStr as _;

use super::page::{Page, beginning};
use super::{parts, piece};
use crate::input::command::Action;
use crate::input::confirm::Field;
use crate::input::prompt::completions;
use crate::model::{Model, Overlay, Screen};
use crate::screen::tabs::Tab;
use crate::theme::Role;

/// A narrow bar drops the highest rank first. This is the rank of the keys that work on most screens, and that the help lists.
const COMMON: u8 = 10;

struct Entry {
    key: String,
    label: String,
    rank: u8,
    is_current: bool,
}

pub(crate) fn draw(model: &Model, page: &Page<'_>, frame: &mut Frame<'_>, area: Rect) {
    let width = usize::from(area.width);
    let line = match &model.overlay {
        Some(Overlay::Palette { input, .. }) => prompt(model, input, width),
        Some(Overlay::Filter(input)) => {
            typed(model, " /", input, "Enter applies, Esc clears", width)
        }
        Some(overlay) => bar(model, of_dialog(model, overlay), width),
        None if model.prefix.is_some() => {
            bar(model, fixed(&[("", "press the next key"), ("Esc", "close")]), width)
        }
        None => bar(model, of_page(model, page), width),
    };
    frame.render_widget(line, area);
    frame.buffer_mut().set_style(area, model.theme.style(Role::Surface));
}

fn fixed(hints: &[(&str, &str)]) -> Vec<Entry> {
    let hint = |(key, label): &(&str, &str)| Entry {
        key: (*key).into(),
        label: (*label).into(),
        rank: 0,
        is_current: false,
    };
    hints.iter().map(hint).collect()
}

fn of_dialog(model: &Model, overlay: &Overlay) -> Vec<Entry> {
    let copy = super::keys_of(model, Action::Copy).into_iter().next().unwrap_or_default();
    match overlay {
        Overlay::Confirm(confirm) if confirm.broken.is_some() => {
            fixed(&[("Esc", "close; nothing was done")])
        }
        Overlay::Confirm(confirm) if confirm.field == Field::Reason => {
            fixed(&[("type a reason", ""), ("Enter", "next"), ("Esc", "cancel")])
        }
        Overlay::Confirm(_) | Overlay::Sure(_) | Overlay::Evacuation(_) => {
            fixed(&[("type the name", ""), ("Enter", "confirm the full name"), ("Esc", "cancel")])
        }
        Overlay::Menu(_) => fixed(&[("↑↓", "select"), ("Enter", "choose"), ("Esc", "close")]),
        Overlay::Form(_) => fixed(&[
            ("↑↓", "field"),
            ("←→", "choose"),
            ("Enter", "next, or send"),
            ("Esc", "cancel"),
        ]),
        Overlay::Help { .. } => fixed(&[("type", "to search"), ("↑↓", "scroll"), ("Esc", "close")]),
        Overlay::ReadAll { .. } => fixed(&[("↑↓", "scroll"), (&copy, "copy"), ("Esc", "close")]),
        _ => fixed(&[("Enter", "close"), (&copy, "copy"), ("Esc", "close")]),
    }
}

fn of_page(model: &Model, page: &Page<'_>) -> Vec<Entry> {
    use Action::*;
    let hint = |action: Action, label: String, rank: u8, is_current: bool| {
        Some(Entry {
            key: super::keys_of(model, action).into_iter().next()?,
            label,
            rank,
            is_current,
        })
    };
    let request = model.view().and_then(|view| view.approvals.request.as_ref());
    let screens = Tab::ALL.into_iter().filter_map(|tab| {
        let mark =
            if tab == Tab::Change && request.is_some_and(|it| it.missing() > 0) { "!" } else { "" };
        let is_current = model.place().tab() == Some(tab);
        let mut offered = tab.actions().iter().filter(|action| action.is_offered(model));
        offered.find_map(|action| {
            hint(*action, format!("{}{mark}", tab.name()), (!is_current).into(), is_current)
        })
    });
    let own =
        page.keys.iter().filter(|key| Tab::ALL.iter().all(|tab| !tab.actions().contains(key)));
    let own = own.filter_map(|action| {
        let (label, rank) = match action {
            Earlier if model.replay.is_some() => ("earlier", 0),
            Later if model.replay.is_some() => ("later", 0),
            Retry => (action.short(), 0),
            Open | Back | Next | NextPanel | ReadAll | Why | Earlier | Later => {
                (action.short(), COMMON)
            }
            _ => (action.short(), 3),
        };
        hint(*action, label.into(), rank, false)
    });
    // The Cluster screen has its menu in the footer.
    let menu =
        hint(Menu, Menu.short().into(), 1, false).filter(|_| model.place() != Screen::Cluster);
    let last = [hint(Palette, "more".into(), 2, false), hint(Help, Help.short().into(), 0, false)];
    screens.chain(own).chain(menu).chain(last.into_iter().flatten()).collect()
}

/// The hints that fit. None is cut.
fn bar(model: &Model, mut hints: Vec<Entry>, width: usize) -> Line<'static> {
    let cells = |hints: &[Entry]| {
        hints.iter().map(|hint| hint.key.width() + hint.label.width() + 3).sum::<usize>()
    };
    while cells(&hints) > width + 1 {
        let Some(at) = (0..hints.len()).max_by_key(|at| hints[*at].rank) else { break };
        hints.remove(at);
    }
    let mut line = Line::from(Text::raw(" "));
    for Entry { key, label, is_current, .. } in hints {
        line.push_span(piece(model, Ink::Key, format!("{key} ")));
        let label = piece(model, if is_current { Ink::Strong } else { Ink::Muted }, label);
        line.push_span(if is_current { label.underlined() } else { label });
        line.push_span(piece(model, Ink::Muted, "  "));
    }
    line
}

/// A line that is being typed, and after it as much of `help` as fits.
fn typed(model: &Model, sign: &str, input: &Input, help: &str, width: usize) -> Line<'static> {
    let mut line = Line::from(piece(model, Ink::Key, sign));
    line.extend(parts::field(model, input, width - 4));
    let available = width.saturating_sub(line.width() + 4);
    line.extend(
        (available > 12)
            .then(|| piece(model, Ink::Muted, format!("   {}", beginning(help, available)))),
    );
    line
}

fn prompt(model: &Model, input: &Input, width: usize) -> Line<'static> {
    let text = input.value();
    let words = completions(model, text);
    let named = Action::by_name(text.split(' ').next().unwrap_or_default());
    let only = words.first().filter(|_| words.len() == 1).and_then(|word| Action::by_name(word));
    let about = |action: Action| {
        action.unavailable(model).map_or(action.doc().into(), |why| format!("unavailable: {why}"))
    };
    let help = match (named, only) {
        _ if text.is_empty() => "Tab completes, ↑ recalls, Esc closes".into(),
        (Some(action), _) if words.is_empty() || !text.contains(' ') => about(action),
        (None, Some(action)) => format!("{}: {}", action.name(), about(action)),
        _ if words.is_empty() => "unknown command".into(),
        _ => words.join(" "),
    };
    typed(model, " :", input, &help, width)
}
