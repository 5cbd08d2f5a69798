//! Renders a `Model` into a frame, without side effects.
//!
//! The screen has four fixed zones, from the top: the title bar, the summary (`band` in the code),
//! the panels in their shared border (`sheet`), and the key bar. Each module of `screen` builds
//! a `Page` of `Panel`s. `page` lays out and draws the panels, `zones` and `key_bar` draw the other
//! zones, and `overlay` and `dialogs` draw dialogs on top.
//!
//! Everything essential fits in 80×24. A wider terminal adds columns and side panels, but never
//! rearranges the screen.

pub(super) mod applications;
pub(super) mod cards;
pub(super) mod chart;
pub(super) mod confirmation;
pub(super) mod dialogs;
pub(super) mod events;
pub(super) mod glyph;
pub(super) mod key_bar;
pub(super) mod list;
pub(super) mod node_table;
pub(super) mod overlay;
pub(super) mod page;
pub(super) mod parts;
pub(super) mod states;
pub(super) mod supervised;
pub(super) mod write_path;
pub(super) mod zones;

use quorate_presentation::{Ink, SIMULATED, Sentence};
use ratatui::Frame;
use ratatui::buffer::Cell;
use ratatui::layout::{Position, Rect};
use ratatui::style::Color;
use ratatui::text::Span as Text;
use ratatui::widgets::{Clear, Paragraph};

use crate::event::Link;
use crate::input::command::Action;
use crate::model::{Model, Overlay, Screen};
use crate::screen;
use crate::theme::Role;
use glyph::Border;
pub(crate) use glyph::Glyphs;
pub(super) use overlay::{HINT_AFTER, scroll_max};
pub(super) use page::{Page, Panel};

/// Minimum terminal size (columns, rows). A smaller terminal shows only a notice.
pub(crate) const SIZE_MIN: (u16, u16) = (72, 21);

/// Below this height, in rows, secondary information makes way for the recovery options.
pub(super) const ROOMY_ROWS: u16 = 30;

/// Draws the whole screen.
pub fn view(model: &Model, frame: &mut Frame<'_>) {
    let area = frame.area();
    frame.buffer_mut().set_style(area, model.theme.style(Role::Text));
    if area.width < SIZE_MIN.0 || area.height < SIZE_MIN.1 {
        too_small(model, frame, area);
    } else {
        draw(model, frame, area);
    }
    if model.glyphs == Glyphs::Ascii {
        glyph::to_ascii(frame.buffer_mut());
    }
    if let Some(ground) = model.theme.ground_on(model.on_light) {
        let bare = |cell: &&mut Cell| cell.bg == Color::Reset;
        let cells = frame.buffer_mut().content.iter_mut();
        cells.filter(bare).for_each(|cell| _ = cell.set_bg(ground));
    }
}

/// Below this height, in rows, only the summary shows the next connection attempt.
const TRIES_ROWS: u16 = 30;

/// The area between the summary and the key bar.
fn panel_area_below(summary_rows: usize, area: Rect) -> Rect {
    let summary_rows = u16::try_from(summary_rows).unwrap_or(3);
    Rect {
        y: area.y + 1 + summary_rows,
        height: area.height.saturating_sub(2 + summary_rows),
        ..area
    }
}

/// The area of the panels on the current screen.
fn panel_area(model: &Model) -> Rect {
    let area = Rect::new(0, 0, model.size.0, model.size.1);
    panel_area_below(zones::summary_lines(model, area).len(), area)
}

/// How many lines of the confirmation dialog do not fit in the terminal.
pub(super) fn confirmation_overflow(
    model: &Model,
    confirm: &crate::input::confirm::Confirm,
) -> usize {
    confirmation::missing(model, confirmation_area(model, confirm), confirm)
}

/// Where the confirmation dialog goes: over the panels, and over the summary too if it needs to.
fn confirmation_area(model: &Model, confirm: &crate::input::confirm::Confirm) -> Rect {
    let panels = panel_area(model);
    match confirmation::missing(model, panels, confirm) {
        0 => panels,
        _ => panel_area_below(0, Rect::new(0, 0, model.size.0, model.size.1)),
    }
}

fn draw(model: &Model, frame: &mut Frame<'_>, area: Rect) {
    let page = page(model);
    let lines = zones::summary_lines(model, area);
    let panel_area = panel_area_below(lines.len(), area);
    let summary_rows = panel_area.y - area.y - 1;
    zones::bar(model, frame, Rect { height: 1, ..area });
    if !model
        .view()
        .is_some_and(|view| model.component().draw(model, view, frame, panel_area_below(0, area)))
    {
        zones::draw_summary(
            model,
            frame,
            lines,
            Rect { y: area.y + 1, height: summary_rows, ..area },
        );
        let manner = manner(model);
        let focus = page.focused(model).map(|p| p.id);
        let foot = foot(model, &page);
        let none = Sentence::new();
        for (i, (panels, area)) in sheets(&page, panel_area).into_iter().enumerate() {
            let foot = if i == 0 { &foot } else { &none };
            page::draw_panels(model, panels, focus, foot, manner, area, frame.buffer_mut());
        }
    }
    if model.overlay.is_some() {
        // Dim the panels behind a dialog, unless they are what the user is deciding about.
        if !matches!(
            model.overlay,
            Some(
                Overlay::Filter(_) | Overlay::Palette { .. } | Overlay::Menu(_) | Overlay::Form(_)
            )
        ) {
            frame.buffer_mut().set_style(panel_area, model.theme.style(Role::Line));
        }
        overlay::draw(model, &page, frame, panel_area);
    }
    overlay::which_key(model, frame, panel_area);
    key_bar::draw(model, &page, frame, Rect { y: area.bottom() - 1, height: 1, ..area });
}

/// The page's panels grouped by their borders, with the area of each. The first group has the footer.
fn sheets<'p, 'a>(page: &'p Page<'a>, area: Rect) -> Vec<(&'p [page::Panel<'a>], Rect)> {
    match columns(area, page.side.len()) {
        (_, None) => vec![(&page.panels[..], area)],
        (left, Some(right)) if page.is_side_on_top => {
            let (first, rest) = page.panels.split_at(1);
            let rows =
                |all: &[Panel<'_>]| all.iter().map(|panel| panel.len() + 1).sum::<usize>() + 1;
            let beside = rows(&page.side).min(usize::from(area.height) / 3);
            let height = u16::try_from(rows(first).max(beside))
                .unwrap_or(u16::MAX)
                .min(area.height.saturating_sub(5));
            let below = Rect { y: area.y + height, height: area.height - height, ..area };
            vec![
                (rest, below),
                (first, Rect { height, ..left }),
                (&page.side[..], Rect { height, ..right }),
            ]
        }
        (left, Some(right)) => vec![(&page.panels[..], left), (&page.side[..], right)],
    }
}

/// The panel at a screen position, and the key of the selectable row there.
pub(super) fn pointed(model: &Model, x: u16, y: u16) -> Option<(&'static str, Option<String>)> {
    let page = page(model);
    let focus = page.focused(model).map(|p| p.id);
    let cell = Position { x, y };
    sheets(&page, panel_area(model))
        .into_iter()
        .find_map(|(panels, area)| page::pointed(model, panels, focus, area, cell))
}

/// The first row below what a menu or a form is about.
fn below_subject(model: &Model, page: &Page<'_>, area: Rect) -> u16 {
    let focus = page.focused(model).map(|panel| panel.id);
    let sheets = sheets(page, area).into_iter().rev();
    let places =
        Vec::from_iter(sheets.flat_map(|(panels, area)| page::insides(panels, focus, area)));
    let named = |id| places.iter().find(|(panel, _)| Some(panel.id) == id);
    let (place, is_of_selection) = match model.place() {
        // An approver has to see the whole plan.
        Screen::Plan | Screen::Approvals => return area.bottom(),
        // So has the player of a drill the evidence.
        _ if crate::view::parts::hides_cause(model) => return area.bottom(),
        Screen::Runbook => (named(Some("step")), false),
        _ => (named(focus), true),
    };
    place.map_or(area.y + 1, |(panel, inside)| {
        page::row_below(model, panel, *inside, is_of_selection)
    })
}

/// The height of a panel, in rows, when it has the focus.
pub(super) fn rows_of(model: &Model, page: &Page<'_>, id: &str) -> u16 {
    let sheets = sheets(page, panel_area(model)).into_iter();
    let mut all = sheets.flat_map(|(panels, area)| page::insides(panels, Some(id), area));
    all.find(|(panel, _)| panel.id == id).map_or(1, |(_, inside)| inside.height.max(1))
}

/// How many lines of a panel are in view if a dialog covers the lowest rows, and how many it has.
pub(super) fn lines_in_view(model: &Model, id: &str, covered: u16) -> (usize, usize) {
    let page = page(model);
    let area = panel_area(model);
    let focus = page.focused(model).map(|panel| panel.id);
    let mut all = sheets(&page, area)
        .into_iter()
        .flat_map(|(panels, area)| page::insides(panels, focus, area));
    all.find(|(panel, _)| panel.id == id).map_or((0, usize::MAX), |(panel, inside)| {
        (inside.height.min(area.bottom().saturating_sub(inside.y + covered)).into(), panel.len())
    })
}

/// The areas of the main column and of the side column, given the number of side panels.
fn columns(area: Rect, beside: usize) -> (Rect, Option<Rect>) {
    let side = match area.width {
        0..120 => 0,
        120..160 => 40,
        160..200 => 56,
        _ => 84,
    };
    if side == 0 || beside == 0 {
        return (area, None);
    }
    let left = Rect { width: area.width - side, ..area };
    (left, Some(Rect { x: left.right(), width: side, ..area }))
}

/// Inner widths of the main column and of the side column, if there is one.
pub(super) fn widths(model: &Model) -> (usize, Option<usize>) {
    widths_at(model.size.0, 2)
}

pub(super) fn widths_at(width: u16, beside: usize) -> (usize, Option<usize>) {
    let (left, side) = columns(Rect::new(0, 0, width, 1), beside);
    (usize::from(left.width).saturating_sub(2), side.map(|s| usize::from(s.width) - 2))
}

fn manner(model: &Model) -> page::Manner {
    let simulated =
        model.replay.is_some() || model.view().is_some_and(|v| v.simulated || v.drill.is_some());
    if model.is_old()
        && model.shown().is_some()
        && model.place() != Screen::Settings
        && model.place() != Screen::Log
    {
        page::Manner { border: Border::Dashed, role: Role::Muted, muted: true }
    } else if simulated {
        page::Manner { border: Border::Double, role: Role::Unreal, muted: false }
    } else {
        page::Manner { border: Border::Light, role: Role::Line, muted: false }
    }
}

/// The footer in the bottom border: the latest message, or else the page's own footer.
pub(super) fn foot(model: &Model, page: &Page<'_>) -> Sentence {
    if let Some(told) = &model.told {
        let (mark, ink) = if told.bad {
            (model.glyphs.held(false).0, Ink::Bad)
        } else {
            (model.glyphs.held(true).0, Ink::Good)
        };
        return Sentence::new().say(ink, format!("{mark} ")).and(
            0,
            "",
            Sentence::from_text(&told.text, if told.bad { Ink::Bad } else { Ink::Text }),
        );
    }
    if let Some(since) = model.calling {
        let waits = quorate_presentation::number::since(model.moment.now.since(since));
        return Sentence::new().say(Ink::Warn, format!("waiting for the plane to reply ({waits})"));
    }
    if let Link::Lost { why, .. } = &model.door().link {
        return Sentence::new()
            .say(Ink::Text, "changes disabled")
            .then(0, " · ")
            .say(Ink::Bad, why.clone());
    }
    if let Some(replay) = &model.replay {
        return Sentence::from_text(&replay.record().record.text, Ink::Unreal);
    }
    if let Some(progress) = model.screens.drill.as_ref().filter(|_| model.place() != Screen::Drill)
    {
        return screen::drill::foot(progress);
    }
    let own = match screen::tabs::strip(model) {
        strip if strip.is_empty() => page.foot.clone(),
        strip => strip.and(1, " · ", page.foot.clone()),
    };
    if model.view().is_some_and(|v| v.simulated) {
        let simulated = Sentence::new().say(Ink::Muted, SIMULATED);
        return simulated.and(1, " · ", own);
    }
    own
}

/// The keys of these commands, each with its label. Later ones are dropped first.
pub(super) fn hints<'a>(
    model: &Model,
    all: impl IntoIterator<Item = (Action, &'a str)>,
) -> Sentence {
    let offered = all.into_iter().filter(|(action, _)| action.is_offered(model));
    let keyed = offered
        .filter_map(|(action, label)| Some((keys_of(model, action).into_iter().next()?, label)));
    keyed.fold(Sentence::new(), |hints, (key, label)| {
        let rank = (!hints.is_empty()).into();
        hints.and(
            rank,
            " · ",
            Sentence::new().say(Ink::Key, key).say(Ink::Muted, format!("\u{a0}{label}")),
        )
    })
}

/// The page of the current screen, used for both drawing and navigation.
pub(super) fn page(model: &Model) -> Page<'_> {
    let screen = model.component();
    let Some(view) = model.view() else { return screen.page_without_status(model) };
    let mut page = screen.page(model, view);
    if model.replay.is_some() {
        page.keys = vec![Action::Earlier, Action::Later, Action::Run, Action::Why, Action::Back];
    }
    let filter = model.filters.get(&model.place()).filter(|filter| !filter.trim().is_empty());
    if let Some(filter) = filter.filter(|_| !screen.has_own_filter(model)) {
        page.panels = page.panels.into_iter().map(|panel| panel.filtered(filter)).collect();
    }
    page.is_below_focus = model.focused_command().is_some();
    if matches!(model.door().link, Link::Lost { .. }) && model.place() != Screen::Settings {
        page.keys.insert(0, Action::Retry);
        if model.size.1 >= TRIES_ROWS {
            page.panels.push(zones::tried(model));
        }
    }
    page
}

fn too_small(model: &Model, frame: &mut Frame<'_>, area: Rect) {
    frame.render_widget(Clear, area);
    let state = model.view().map_or("no status yet".to_owned(), |v| {
        let word = if model.stale().is_some() { "UNKNOWN, was " } else { "" };
        format!(
            "{word}{} {}",
            v.state.word(),
            v.primary.as_ref().map_or("no primary".into(), ToString::to_string)
        )
    });
    let text = format!(
        "{state}\ntoo small: {}x{}\nneeds {}x{}\nq quits",
        area.width, area.height, SIZE_MIN.0, SIZE_MIN.1
    );
    frame.render_widget(Paragraph::new(text).style(model.theme.style(Role::Warn)), area);
}

/// A styled span, with control characters escaped.
pub(crate) fn piece(model: &Model, ink: Ink, text: impl Into<String>) -> Text<'static> {
    let mut text: String = text.into();
    if let std::borrow::Cow::Owned(escaped) = quorate_model::text::visible(&text) {
        text = escaped;
    }
    let text = if model.glyphs == Glyphs::Ascii {
        text.replace(" · ", " - ").replace('⏎', "Enter")
    } else {
        text
    };
    let text = if text.contains('\u{a0}') { text.replace('\u{a0}', " ") } else { text };
    Text::styled(text, model.theme.style(Role::from(ink)))
}

/// The labels of an action's keys. The ASCII form is substituted here, so that callers measure the
/// width that is drawn.
pub(super) fn keys_of(model: &Model, action: Action) -> Vec<String> {
    let drawn = |key: String| match model.glyphs {
        Glyphs::Ascii => key.replace('⏎', "Enter"),
        Glyphs::Full | Glyphs::Blocks => key,
    };
    model.keymap.keys_of(action).into_iter().map(drawn).collect()
}

/// The full text of the selection, for copying.
pub(super) fn all_text(model: &Model) -> String {
    let lines = overlay::all_of(model, &page(model), 100);
    let text = |line: &ratatui::text::Line<'_>| {
        line.spans.iter().map(|s| s.content.as_ref()).collect::<String>().trim_end().to_owned()
    };
    lines.iter().map(text).collect::<Vec<_>>().join("\n")
}
