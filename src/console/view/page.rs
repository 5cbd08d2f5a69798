//! Pages and panels. The panels of a page share one border. Each has a title, a short note
//! (`fact`), and lines or rows that scroll if they do not fit. The selection is stored as a row's
//! key, never as an index. ratatui's lists and tables are not used because they cannot collapse a
//! panel to make space for another, or find a row by key.

use std::borrow::Cow;
use std::ops::Range;

use quorate_presentation::{Ink, Sentence};
use ratatui::buffer::Buffer;
use ratatui::layout::{Position, Rect};
use ratatui::style::Modifier;
use ratatui::text::{Line, Span as Text};
use ratatui::widgets::Widget as _;
use unicode_segmentation::UnicodeSegmentation as _;
use unicode_width::UnicodeWidthStr as _;

use super::glyph::Border;
use super::piece;
use crate::input::command::Action;
use crate::input::permissions::NEXT;
use crate::model::Model;
use crate::theme::Role;

/// Finds a row's index by its key.
type Find<'a> = dyn Fn(&str) -> Option<usize> + 'a;

type Draw<'a> = dyn Fn(usize) -> Vec<Line<'static>> + 'a;

/// The content of a panel.
pub(crate) enum Body<'a> {
    /// Lines of text, some of which start a selectable item.
    Lines {
        /// The whole text, including lines scrolled out of view.
        lines: Vec<Line<'static>>,
        /// First line and key of each selectable item, in order.
        marks: Vec<(usize, String)>,
    },
    /// A picture of at least this height, which takes the rows that the other panels leave.
    Filling(usize, Box<Draw<'a>>),
    /// A table of any length. Only visible rows are built.
    Table {
        /// Number of rows.
        count: usize,
        /// Returns the key of a row.
        key: Box<dyn Fn(usize) -> String + 'a>,
        /// Finds a row's index by its key.
        find: Box<Find<'a>>,
        /// Builds a row.
        row: Box<dyn Fn(usize) -> Line<'static> + 'a>,
    },
}

/// A titled area of a screen, with its own selection and scroll position.
pub(crate) struct Panel<'a> {
    /// The id under which selection, scroll position and focus are stored.
    pub(crate) id: &'static str,
    title: String,
    ink: Ink,
    fact: Vec<(Ink, String)>,
    head: Option<Line<'static>>,
    body: Body<'a>,
    /// Minimum height, in lines.
    least: u16,
    /// Lines granted before any other panel gets its minimum height.
    before: u16,
    /// The row selected by default.
    first: Option<usize>,
    /// Collapse the panel unless all of it fits, because a part would mislead.
    whole: bool,
    /// The most lines that it gets before a picture gets the rest.
    most: usize,
    /// For each item, the cells of its first line that show the selection; empty if all its lines do.
    spots: Vec<Range<u16>>,
}

impl<'a> Panel<'a> {
    pub(crate) fn lines(
        id: &'static str,
        title: impl Into<String>,
        lines: Vec<Line<'static>>,
    ) -> Self {
        Self::new(id, title.into(), Body::Lines { lines, marks: vec![] })
    }
    pub(crate) fn filling(
        id: &'static str,
        title: &str,
        least: usize,
        draw: impl Fn(usize) -> Vec<Line<'static>> + 'a,
    ) -> Self {
        Self::new(id, title.into(), Body::Filling(least, Box::new(draw))).whole().before(0)
    }
    pub(crate) fn marked(
        id: &'static str,
        title: impl Into<String>,
        lines: Vec<Line<'static>>,
        marks: Vec<(usize, String)>,
    ) -> Self {
        let mut panel = Self::new(id, title.into(), Body::Lines { lines, marks });
        panel.first = Some(0);
        panel
    }
    pub(crate) fn table(
        id: &'static str,
        title: impl Into<String>,
        count: usize,
        key: impl Fn(usize) -> String + 'a,
        find: impl Fn(&str) -> Option<usize> + 'a,
        row: impl Fn(usize) -> Line<'static> + 'a,
    ) -> Self {
        let body =
            Body::Table { count, key: Box::new(key), find: Box::new(find), row: Box::new(row) };
        let mut panel = Self::new(id, title.into(), body);
        panel.first = Some(0);
        panel
    }
    fn new(id: &'static str, title: String, body: Body<'a>) -> Self {
        Self {
            id,
            title,
            ink: Ink::Strong,
            fact: vec![],
            head: None,
            body,
            least: 1,
            before: 1,
            first: None,
            whole: false,
            most: usize::MAX,
            spots: vec![],
        }
    }
    /// Adds a note at the right of the title.
    pub(crate) fn fact(mut self, ink: Ink, fact: impl Into<String>) -> Self {
        self.fact.push((ink, fact.into()));
        self
    }
    /// Replaces the notes at the right of the title.
    pub(crate) fn only_fact(self, ink: Ink, fact: impl Into<String>) -> Self {
        Self { fact: vec![(ink, fact.into())], ..self }
    }

    /// Sets the style of the title.
    pub(crate) fn ink(mut self, ink: Ink) -> Self {
        self.ink = ink;
        self
    }
    /// Sets the column headings, which do not scroll.
    pub(crate) fn head(mut self, head: Line<'static>) -> Self {
        self.head = Some(head);
        self
    }
    /// Sets the minimum height. A panel with fewer lines takes only what it has.
    pub(crate) fn least(mut self, lines: usize) -> Self {
        self.least = u16::try_from(lines).unwrap_or(u16::MAX);
        self
    }
    /// Makes the panel appear completely or not at all.
    pub(crate) fn whole(self) -> Self {
        let lines = self.len();
        Self { whole: true, ..self.least(lines) }
    }
    /// Sets the lines granted before any other panel gets its minimum height.
    pub(crate) fn before(mut self, lines: usize) -> Self {
        self.before = u16::try_from(lines).unwrap_or(u16::MAX);
        self
    }
    pub(crate) fn most(self, most: usize) -> Self {
        Self { most, ..self }
    }
    pub(crate) fn spots(self, spots: Vec<Range<u16>>) -> Self {
        Self { spots, ..self }
    }
    /// Sets the row selected by default.
    pub(crate) fn first(mut self, row: Option<usize>) -> Self {
        self.first = row;
        self
    }
    /// Keeps the items whose text has every word of `filter`. A panel that is no list stays as it is.
    pub(crate) fn filtered(self, filter: &str) -> Self {
        let count = self.count();
        if count == 0 || !self.spots.is_empty() {
            return self;
        }
        let (mut lines, mut marks) = (vec![], vec![]);
        for at in 0..count {
            let item: Vec<_> =
                self.lines_of(at).filter_map(|line| self.line(line)).map(Cow::into_owned).collect();
            let text = item.iter().map(ToString::to_string).collect::<String>();
            if quorate_model::text::has_words(&text, filter) {
                marks.extend(self.key(at).map(|key| (lines.len(), key)));
                lines.extend(item);
            }
        }
        let fact = vec![(Ink::Key, format!("/{} · {} of {count}", fit(filter, 24), marks.len()))];
        Self { body: Body::Lines { lines, marks }, fact, first: Some(0), ..self }
    }

    /// Total number of lines, including the headings.
    pub(crate) fn len(&self) -> usize {
        let body = match &self.body {
            Body::Lines { lines, .. } => lines.len(),
            Body::Table { count, .. } | Body::Filling(count, ..) => *count,
        };
        body + usize::from(self.head.is_some())
    }
    /// Number of selectable items.
    pub(crate) fn count(&self) -> usize {
        match &self.body {
            Body::Lines { marks, .. } => marks.len(),
            Body::Filling(..) => 0,
            Body::Table { count, .. } => *count,
        }
    }
    /// The key of the item at an index.
    pub(crate) fn key(&self, at: usize) -> Option<String> {
        match &self.body {
            Body::Lines { marks, .. } => marks.get(at).map(|(_, key)| key.clone()),
            Body::Table { count, key, .. } => (at < *count).then(|| key(at)),
            Body::Filling(..) => None,
        }
    }
    /// The index of the selected item.
    pub(crate) fn at(&self, model: &Model) -> Option<usize> {
        match model.chosen(self.id) {
            None => self.first.filter(|at| *at < self.count()),
            // If the selected row has disappeared, nothing is selected.
            Some(name) => match &self.body {
                Body::Lines { marks, .. } => marks.iter().position(|(_, key)| key == name),
                Body::Table { find, .. } => find(name),
                Body::Filling(..) => None,
            },
        }
    }
    /// The key of the selected item.
    pub(crate) fn selected(&self, model: &Model) -> Option<String> {
        self.key(self.at(model)?)
    }
    fn lines_of(&self, at: usize) -> Range<usize> {
        match &self.body {
            Body::Table { .. } | Body::Filling(..) => at..at + 1,
            Body::Lines { lines, marks } => {
                let from = marks.get(at).map_or(0, |(line, _)| *line);
                from..marks.get(at + 1).map_or(lines.len(), |(line, _)| *line).max(from + 1)
            }
        }
    }
    fn line(&self, at: usize) -> Option<Cow<'_, Line<'static>>> {
        match &self.body {
            Body::Lines { lines, .. } => lines.get(at).map(Cow::Borrowed),
            Body::Filling(..) => None,
            Body::Table { count, row, .. } => (at < *count).then(|| Cow::Owned(row(at))),
        }
    }
    /// Whether the item on line `at` continues on the next line.
    fn goes_on(&self, at: usize) -> bool {
        match &self.body {
            Body::Table { .. } | Body::Filling(..) => false,
            Body::Lines { lines, marks } => {
                let next = at + 1;
                !marks.is_empty()
                    && next < lines.len()
                    && marks.iter().all(|(first, _)| *first != next)
            }
        }
    }
    /// All lines, for the full-text view.
    pub(crate) fn all_lines(&self) -> Vec<Line<'static>> {
        (0..self.len()).map_while(|i| self.line(i)).map(Cow::into_owned).collect()
    }
    /// The maximum scroll position at the given height.
    pub(crate) fn scroll_max(&self, height: u16) -> usize {
        self.len().saturating_sub(usize::from(height))
    }
}

/// The panels, footer and key hints of one screen.
pub(crate) struct Page<'a> {
    /// The panels of the main column, from the top.
    pub(crate) panels: Vec<Panel<'a>>,
    /// The side panels, shown if the terminal is wide enough.
    pub(crate) side: Vec<Panel<'a>>,
    /// Whether the side panels stand beside the first panel only, and the others have the whole width.
    pub(crate) is_side_on_top: bool,
    /// The text in the bottom border of the main column.
    pub(crate) foot: Sentence,
    /// The actions listed in the key bar.
    pub(crate) keys: Vec<Action>,
    /// Whether the focus is on the summary's NEXT line, and so on no panel.
    pub(crate) is_below_focus: bool,
    /// Additional text for the full-text view.
    pub(crate) detail: Vec<Sentence>,
}

impl<'a> Page<'a> {
    pub(crate) fn new(panels: Vec<Panel<'a>>) -> Self {
        Self {
            panels,
            side: vec![],
            is_side_on_top: false,
            foot: Sentence::new(),
            keys: vec![],
            is_below_focus: false,
            detail: vec![],
        }
    }
    /// The focused panel: the one the user chose, or else the first with selectable rows.
    pub(crate) fn focused(&self, model: &Model) -> Option<&Panel<'a>> {
        if self.is_below_focus {
            return None;
        }
        let all = || self.panels.iter().chain(&self.side);
        model
            .focus()
            .and_then(|id| all().find(|p| p.id == id))
            .or_else(|| all().find(|p| p.count() > 0))
            .or_else(|| all().next())
    }
    /// The panel after, or before, the one that has the focus.
    pub(crate) fn neighbour(&self, model: &Model, back: bool) -> Option<&'static str> {
        let next = model.next_step().and_then(|next| next.command).map(|_| NEXT);
        let ids: Vec<_> =
            next.into_iter().chain(self.panels.iter().chain(&self.side).map(|p| p.id)).collect();
        let at = ids.iter().position(|id| *id == self.focused(model).map_or(NEXT, |p| p.id))?;
        let next = if back { at + ids.len() - 1 } else { at + 1 } % ids.len();
        Some(ids[next])
    }
}

/// Distributes `height` lines among the panels, in passes: every title, each panel's `before`
/// lines, each panel's minimum (the focused panel first in all three), then the remaining content
/// from the top. Any surplus goes to a picture, or else to the last panel. A panel without space is collapsed to its
/// title.
pub(crate) fn arrange(panels: &[Panel<'_>], height: u16, focus: Option<&str>) -> Vec<Option<u16>> {
    let has = |p: &Panel<'_>| u16::try_from(p.len().min(p.most)).unwrap_or(u16::MAX);
    let mut available: Vec<Option<u16>> = vec![None; panels.len()];
    let mut left = height;
    let mut order: Vec<usize> = (0..panels.len()).collect();
    order.sort_by_key(|i| Some(panels[*i].id) != focus);
    for i in &order {
        let title = u16::from(*i > 0);
        if left >= title {
            left -= title;
            available[*i] = Some(0);
        }
    }
    for all in [false, true] {
        for i in &order {
            if let Some(given) = &mut available[*i] {
                let panel = &panels[*i];
                let least = if all { panel.least } else { panel.least.min(panel.before) };
                let more = has(panel).min(least).saturating_sub(*given).min(left);
                *given += more;
                left -= more;
            }
        }
    }
    for (panel, given) in panels.iter().zip(&mut available) {
        if let Some(given) = given {
            let more = (has(panel) - *given).min(left);
            *given += more;
            left -= more;
        }
    }
    // Collapse a panel that would show only its column headings, or part of a chart.
    for (panel, given) in panels.iter().zip(&mut available) {
        let useless = |rows: &u16| panel.whole || panel.head.is_some() && *rows == 1;
        if let Some(rows) = given.filter(|rows| *rows < has(panel) && useless(rows)) {
            (*given, left) = (Some(0), left + rows);
        }
    }
    for (panel, given) in panels.iter().zip(&mut available) {
        if let Some(given) = given.as_mut().filter(|given| **given > 0) {
            let more = (has(panel) - *given).min(left);
            *given += more;
            left -= more;
        }
    }
    let is_picture = |panel: &Panel<'_>| matches!(panel.body, Body::Filling(..));
    for (panel, given) in panels.iter().zip(&mut available).skip(1) {
        left += u16::from(given.take_if(|rows| *rows == 0 && is_picture(panel)).is_some());
    }
    let shown = panels.iter().zip(&mut available).filter(|(_, rows)| **rows > Some(0));
    if let Some((_, Some(rows))) = shown.max_by_key(|(panel, _)| is_picture(panel)) {
        *rows += left;
    }
    available
}

/// The style of a column of panels.
#[derive(Clone, Copy)]
pub(crate) struct Manner {
    pub(crate) border: Border,
    pub(crate) role: Role,
    /// Draw all content in the muted style.
    pub(crate) muted: bool,
}

/// The panels that fit in `area`, each with its inner area below the title.
pub(crate) fn insides<'p, 'a>(
    panels: &'p [Panel<'a>],
    focus: Option<&str>,
    area: Rect,
) -> Vec<(&'p Panel<'a>, Rect)> {
    let heights = arrange(panels, area.height.saturating_sub(2), focus);
    let mut y = area.y + 1;
    let place = |(panel, available): (&'p Panel<'a>, Option<u16>)| {
        let height = available?;
        let inside = Rect { x: area.x + 1, y, width: area.width.saturating_sub(2), height };
        y += height + 1;
        Some((panel, inside))
    };
    panels.iter().zip(heights).filter_map(place).collect()
}

/// The panel at a cell, and the key of the selectable item there.
pub(crate) fn pointed(
    model: &Model,
    panels: &[Panel<'_>],
    focus: Option<&str>,
    area: Rect,
    cell: Position,
) -> Option<(&'static str, Option<String>)> {
    let with_title = |inside: &Rect| Rect { y: inside.y - 1, height: inside.height + 1, ..*inside };
    let places = insides(panels, focus, area);
    let (panel, inside) = places.into_iter().find(|(_, i)| with_title(i).contains(cell))?;
    let head = u16::from(panel.head.is_some());
    let row = cell.y.checked_sub(inside.y + head).map(usize::from);
    let chosen = panel.at(model).map(|at| panel.lines_of(at));
    let top = top(model, panel, chosen, usize::from(inside.height.saturating_sub(head)));
    let is_across =
        |at: &usize| panel.spots.get(*at).is_none_or(|spot| spot.contains(&(cell.x - inside.x)));
    let at = row.and_then(|row| {
        (0..panel.count()).filter(is_across).find(|at| panel.lines_of(*at).contains(&(top + row)))
    });
    Some((panel.id, at.and_then(|at| panel.key(at))))
}

/// The screen row below a panel's selected item, or else below its text.
pub(crate) fn row_below(
    model: &Model,
    panel: &Panel<'_>,
    inside: Rect,
    is_of_selection: bool,
) -> u16 {
    let head = usize::from(panel.head.is_some());
    let rows = match panel.at(model).filter(|_| is_of_selection).map(|at| panel.lines_of(at)) {
        Some(lines) => {
            head + lines.end
                - top(model, panel, Some(lines), usize::from(inside.height).saturating_sub(head))
        }
        None => panel.len(),
    };
    inside.y + u16::try_from(rows).unwrap_or(u16::MAX).min(inside.height)
}

/// Draws panels inside one border.
pub(crate) fn draw_panels(
    model: &Model,
    panels: &[Panel<'_>],
    focus: Option<&str>,
    foot: &Sentence,
    manner: Manner,
    area: Rect,
    buffer: &mut Buffer,
) {
    if area.width < 8 || area.height < 3 || panels.is_empty() {
        return;
    }
    let frame = model.glyphs.frame(manner.border);
    let style = model.theme.style(manner.role);
    let (right, bottom) = (area.right() - 1, area.bottom() - 1);
    for y in area.y..=bottom {
        buffer[(area.x, y)].set_symbol(frame.down).set_style(style);
        buffer[(right, y)].set_symbol(frame.down).set_style(style);
    }
    for (i, (panel, inside)) in insides(panels, focus, area).into_iter().enumerate() {
        let y = inside.y - 1;
        let (mut across, ends) = if i == 0 {
            (frame.across, [frame.corners[0], frame.corners[1]])
        } else {
            (frame.divide, frame.tees)
        };
        // A simulated panel has a double border even among live panels.
        if panel.ink == Ink::Unreal {
            across = model.glyphs.frame(Border::Double).across;
        }
        for x in area.x..=right {
            buffer[(x, y)].set_symbol(across).set_style(style);
        }
        buffer.set_string(area.x, y, ends[0], style);
        buffer.set_string(right, y, ends[1], style);
        let lit = focus == Some(panel.id) && panels.len() > 1;
        title(model, panel, lit, manner.muted, Rect { y, height: 1, ..area }, buffer);
        body(model, panel, focus == Some(panel.id), manner, inside, buffer);
        scrollbar(model, panel, Rect { x: right, width: 1, ..inside }, style, buffer);
    }
    for x in area.x..=right {
        buffer[(x, bottom)].set_symbol(frame.across).set_style(style);
    }
    buffer.set_string(area.x, bottom, frame.corners[2], style);
    buffer.set_string(right, bottom, frame.corners[3], style);
    if !foot.is_empty() {
        let width = usize::from(area.width.saturating_sub(8));
        // The Messages screen has the full text.
        let key = super::keys_of(model, Action::Log).into_iter().next().unwrap_or_default();
        let more = format!(" … {key}: all");
        let mut lines = foot.fit(width, 1);
        if lines.len() > 1 {
            lines = foot.fit(width.saturating_sub(more.width()), 1);
            if let Some(first) = lines.first_mut() {
                end_with_a_clause(first);
                first.push((Ink::Key, more));
            }
        }
        if let Some(first) = lines.drain(..).next() {
            let words = Line::from(
                std::iter::once(Text::styled(" ", style))
                    .chain(first.into_iter().map(|(ink, t)| piece(model, ink, t)))
                    .chain(std::iter::once(Text::styled(" ", style)))
                    .collect::<Vec<_>>(),
            );
            let at = Rect { x: area.x + 2, y: bottom, width: area.width - 4, height: 1 };
            words.render(at, buffer);
        }
    }
}

/// The start of a sentence that fits on one line, for lists whose selected item is shown in full
/// elsewhere.
pub(crate) fn beginning(words: &str, width: usize) -> String {
    if words.width() <= width {
        return words.to_owned();
    }
    let first = quorate_presentation::wrap_words(words, width.saturating_sub(2)).swap_remove(0);
    let mut line = vec![(Ink::Text, format!("{first} "))];
    end_with_a_clause(&mut line);
    let clauses = quorate_presentation::line_of(&line);
    // A first clause such as `node-2:` alone says nothing.
    format!("{} …", if 2 * clauses.width() < width { &first } else { &clauses }.trim_end())
}

/// Cuts the line after its last complete clause, because half a clause can reverse the meaning.
fn end_with_a_clause(line: &mut Vec<(Ink, String)>) {
    const ENDS: [&str; 5] = ["; ", ", ", ": ", " · ", ". "];
    let Some((i, at)) =
        line.iter().enumerate().rev().find_map(|(i, (_, text))| {
            Some((i, ENDS.iter().filter_map(|end| text.rfind(end)).max()?))
        })
    else {
        return;
    };
    line.truncate(i + 1);
    if let Some((_, text)) = line.last_mut() {
        text.truncate(at);
    }
}

fn title(
    model: &Model,
    panel: &Panel<'_>,
    lit: bool,
    muted: bool,
    area: Rect,
    buffer: &mut Buffer,
) {
    if panel.title.is_empty() {
        return;
    }
    let ink = if muted {
        Ink::Muted
    } else if lit {
        Ink::Key
    } else {
        panel.ink
    };
    let mut style = model.theme.style(Role::from(ink));
    if lit {
        // Make the focus visible without colour.
        style = style.add_modifier(Modifier::BOLD | Modifier::UNDERLINED);
    }
    let words = fit(&panel.title, usize::from(area.width.saturating_sub(8)));
    let left = u16::try_from(words.width()).unwrap_or(0);
    buffer.set_string(area.x + 2, area.y, " ", style.remove_modifier(Modifier::UNDERLINED));
    buffer.set_string(area.x + 3, area.y, &words, style);
    let plain = model.theme.style(Role::Line);
    buffer.set_string(area.x + 3 + left, area.y, " ", plain);
    // Omit the note entirely if it does not fit.
    let wide: usize = panel.fact.iter().map(|(_, t)| t.width()).sum::<usize>() + 2;
    let wide = u16::try_from(wide).unwrap_or(u16::MAX);
    if panel.fact.is_empty() || area.width < left + wide.saturating_add(8) {
        return;
    }
    let mut pieces = vec![Text::raw(" ")];
    pieces.extend(
        panel
            .fact
            .iter()
            .map(|(ink, t)| piece(model, if muted { Ink::Muted } else { *ink }, t.clone())),
    );
    pieces.push(Text::raw(" "));
    let at = Rect { x: area.right() - 2 - wide, width: wide, ..area };
    Line::from(pieces).render(at, buffer);
}

fn body(
    model: &Model,
    panel: &Panel<'_>,
    lit: bool,
    manner: Manner,
    area: Rect,
    buffer: &mut Buffer,
) {
    if let Body::Filling(least, draw) = &panel.body {
        let lines = draw(usize::from(area.height).max(*least));
        return lines.iter().zip(area.rows()).for_each(|(line, row)| put(line, row, buffer));
    }
    let mut area = area;
    if let Some(head) = panel.head.as_ref().filter(|_| area.height > 0) {
        put(head, Rect { height: 1, ..area }, buffer);
        area = Rect { y: area.y + 1, height: area.height - 1, ..area };
    }
    let at = panel.at(model);
    let chosen = at.map(|at| panel.lines_of(at));
    let height = usize::from(area.height);
    let top = top(model, panel, chosen.clone(), height);
    for (row, line) in (top..top + height).enumerate() {
        let Some(words) = panel.line(line) else { break };
        let y = area.y + u16::try_from(row).unwrap_or(0);
        let place = Rect { y, height: 1, ..area };
        put(&words, place, buffer);
        // A one-line panel has no space for a scrollbar.
        let alone = height == 1 && line + 1 < panel.len() - usize::from(panel.head.is_some());
        if row + 1 == height && (alone || panel.goes_on(line)) {
            // Wrapped text leaves the last cell free.
            let last = Rect { x: area.right().saturating_sub(1), width: 1, ..place };
            piece(model, Ink::Key, "…").render(last, buffer);
        }
        if manner.muted {
            buffer.set_style(place, model.theme.style(Role::Muted));
        }
        let Some(lines) = chosen.as_ref().filter(|lines| lit && lines.contains(&line)) else {
            continue;
        };
        let place = match at.and_then(|at| panel.spots.get(at)) {
            Some(_) if line != lines.start => continue,
            Some(spot) => Rect { x: place.x + spot.start, width: spot.end - spot.start, ..place }
                .intersection(place),
            None => place,
        };
        let style = model.theme.style(Role::Selected);
        buffer.set_style(place, style);
        let mark = if line == lines.start { model.glyphs.selected() } else { " " };
        buffer.set_stringn(
            place.x,
            y,
            mark,
            place.width.into(),
            model.theme.style(Role::Key).patch(style),
        );
    }
}

/// Draws a line as ratatui does, but skips grapheme segmentation and width lookup for ASCII, lines and bars,
/// which cost a fifth of the frame time. A line that is too long ends with an ellipsis.
fn put(line: &Line<'_>, place: Rect, buffer: &mut Buffer) {
    let mut x = place.x;
    for span in &line.spans {
        let text = &*span.content;
        let style = line.style.patch(span.style);
        let available = usize::from(place.right().saturating_sub(x));
        let is_simple = text.chars().all(|c| matches!(c, ' '..='~' | '─'..='▟'));
        let cells = |text: &str| if is_simple { text.chars().count() } else { text.width() };
        if text.len() > available && cells(text.trim_end()) > available {
            buffer.set_stringn(x, place.y, text, available, style);
            buffer.set_string(place.right().saturating_sub(1), place.y, "…", style);
            return;
        }
        if available == 0 || !is_simple {
            x = buffer.set_stringn(x, place.y, text, available, style).0;
            continue;
        }
        let from = buffer.index_of(x, place.y);
        for (letter, cell) in text.chars().zip(&mut buffer.content[from..from + available]) {
            cell.set_char(letter).set_style(style);
            x += 1;
        }
    }
}

/// The first visible line: the scroll position, adjusted to keep the selected row in view.
fn top(model: &Model, panel: &Panel<'_>, chosen: Option<Range<usize>>, height: usize) -> usize {
    let lines = panel.len() - usize::from(panel.head.is_some());
    let last = lines.saturating_sub(height);
    let top = model.scrolled(panel.id).min(last);
    match chosen.filter(|_| panel.count() > 0) {
        Some(rows) if rows.start < top => rows.start,
        Some(rows) if rows.end > top + height => rows.end.saturating_sub(height).min(rows.start),
        _ => top,
    }
}

fn scrollbar(
    model: &Model,
    panel: &Panel<'_>,
    area: Rect,
    style: ratatui::style::Style,
    buffer: &mut Buffer,
) {
    let lines = panel.len();
    let height = usize::from(area.height);
    if lines <= height || height < 2 {
        return;
    }
    let chosen = panel.at(model).map(|at| panel.lines_of(at));
    let top = top(model, panel, chosen, height - usize::from(panel.head.is_some()));
    let thumb = (height * height / lines).clamp(1, height);
    let from = (top * (height - thumb)).div_ceil((lines - height).max(1)).min(height - thumb);
    for y in from..from + thumb {
        let y = area.y + u16::try_from(y).unwrap_or(0);
        buffer.set_string(area.x, y, model.glyphs.bars()[7].to_string(), style);
    }
}

/// The leading graphemes that fit in `available` cells.
pub(super) fn taken<'t>(letters: impl Iterator<Item = &'t str>, available: usize) -> Vec<&'t str> {
    let mut used = 0;
    letters
        .take_while(|g| {
            used += g.width();
            used <= available
        })
        .collect()
}

/// Shortens a label by cutting out its middle. Use only for names shown in full elsewhere.
pub(crate) fn fit(label: &str, width: usize) -> String {
    if label.width() <= width {
        return label.to_owned();
    }
    let graphemes: Vec<&str> = label.graphemes(true).collect();
    let available = width.saturating_sub(1);
    let tail = taken(graphemes.iter().rev().copied(), available / 2);
    let head = taken(graphemes.iter().copied(), available - available / 2);
    let mut out: String = head.concat();
    if width > 0 {
        out.push('…');
    }
    out.extend(tail.into_iter().rev());
    out
}

/// The end of an input line that fits, so that the cursor stays visible.
pub(crate) fn tail(typed: &str, width: usize) -> String {
    taken(typed.graphemes(true).rev(), width).into_iter().rev().collect()
}

/// Left-aligns a label in `width` cells.
pub(crate) fn left(label: &str, width: usize) -> String {
    let mut out = fit(label, width);
    out.extend(std::iter::repeat_n(' ', width.saturating_sub(out.width())));
    out
}

/// Right-aligns a value in `width` cells.
pub(crate) fn right(value: &str, width: usize) -> String {
    let gap = width.saturating_sub(value.width());
    format!("{}{value}", " ".repeat(gap)).replace('\u{a0}', " ")
}
