//! Dialogs drawn over the panels: help, the full-text view, replies,
//! confirmations and key hints.

use quorate_model::{NotDone, Span};
use quorate_presentation::{Ink, Sentence};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::Line;
use ratatui::widgets::{Clear, Widget as _};
use unicode_width::UnicodeWidthStr as _;

use super::glyph::Border;
use super::page::{Page, fit, left};
use super::{confirmation, parts, piece};
use crate::event::{EvacuationChange, Moment, Proved};
use crate::input::command::Action;
use crate::input::confirm_removal::Sure;
use crate::model::{Model, Overlay, Screen, Verified};
use crate::screen;
use crate::screen::tabs::Tab;
use crate::state::dialogs::EvacuationDialog;
use crate::theme::Role;

/// Delay before the hints for an incomplete key sequence appear.
pub(crate) const HINT_AFTER: Span = Span::millis(150);

pub(crate) fn draw(model: &Model, page: &Page<'_>, frame: &mut Frame<'_>, area: Rect) {
    match &model.overlay {
        // These two are in the key bar.
        None | Some(Overlay::Palette { .. } | Overlay::Filter(_)) => {}
        Some(Overlay::Help { scroll, filter }) => help(model, frame, area, *scroll, filter),
        Some(Overlay::Menu(menu)) => {
            super::dialogs::menu(model, frame, area, super::below_subject(model, page, area), menu)
        }
        Some(Overlay::Form(form)) => {
            super::dialogs::form(model, frame, area, super::below_subject(model, page, area), form)
        }
        Some(Overlay::ReadAll { scroll }) => read_all(model, page, frame, area, *scroll),
        Some(Overlay::Refused(why)) => refused(model, frame, area, why),
        Some(Overlay::Unknown(what)) => unknown(model, frame, area, what),
        Some(Overlay::Verified(proof)) => verified(model, frame, area, proof),
        Some(Overlay::Proved(result)) => proved(model, frame, area, result),
        Some(Overlay::Confirm(confirm)) => {
            confirmation::draw(model, frame, super::confirmation_area(model, confirm), confirm)
        }
        Some(Overlay::Evacuation(dialog)) => evacuation(model, frame, area, dialog),
        Some(Overlay::Sure(sure)) => self::sure(model, frame, area, sure),
    }
}

/// Draws a bordered dialog in the middle of `area` and returns its inner area.
pub(crate) fn window(
    model: &Model,
    frame: &mut Frame<'_>,
    area: Rect,
    size: (u16, u16),
    title: &str,
    border: Border,
    role: Role,
) -> Rect {
    let width = size.0.min(area.width);
    let height = (size.1 + 2).min(area.height);
    let outer = Rect {
        x: area.x + (area.width - width) / 2,
        y: area.y + (area.height - height) / 2,
        width,
        height,
    };
    frame.render_widget(Clear, outer);
    let buffer = frame.buffer_mut();
    buffer.set_style(outer, model.theme.style(Role::Text));
    let chars = model.glyphs.frame(border);
    // The confirmation dialog's border uses the badge's colour as foreground, not as background.
    let line = if role == Role::BadBadge { Role::Bad } else { role };
    let style = model.theme.style(line);
    for y in outer.y..outer.bottom() {
        buffer.set_string(outer.x, y, chars.down, style);
        buffer.set_string(outer.right() - 1, y, chars.down, style);
    }
    for x in outer.x..outer.right() {
        buffer.set_string(x, outer.y, chars.across, style);
        buffer.set_string(x, outer.bottom() - 1, chars.across, style);
    }
    let ends = [
        (outer.x, outer.y),
        (outer.right() - 1, outer.y),
        (outer.x, outer.bottom() - 1),
        (outer.right() - 1, outer.bottom() - 1),
    ];
    for ((x, y), corner) in ends.into_iter().zip(chars.corners) {
        buffer.set_string(x, y, corner, style);
    }
    let title = format!(" {} ", fit(title, usize::from(outer.width).saturating_sub(6)));
    let title =
        if model.glyphs == super::Glyphs::Ascii { title.replace(" · ", " - ") } else { title };
    buffer.set_string(outer.x + 2, outer.y, title, model.theme.style(role));
    Rect {
        x: outer.x + 1,
        y: outer.y + 1,
        width: outer.width - 2,
        height: outer.height.saturating_sub(2),
    }
}

/// Draws lines from the scroll position, with a count of the lines that are out of view.
fn scrolled(
    model: &Model,
    lines: Vec<Line<'static>>,
    scroll: usize,
    area: Rect,
    frame: &mut Frame<'_>,
) {
    let height = usize::from(area.height);
    let top = scroll.min(lines.len().saturating_sub(height));
    let below = lines.len().saturating_sub(top + height);
    let total = lines.len();
    for (y, line) in lines.into_iter().skip(top).take(height).enumerate() {
        let at = Rect { y: area.y + u16::try_from(y).unwrap_or(0), height: 1, ..area };
        line.render(at, frame.buffer_mut());
    }
    if total > height {
        let words = format!(" {} of {total} lines, {below} below ", top + height.min(total));
        let width = u16::try_from(words.width()).unwrap_or(0);
        let at =
            Rect { x: area.right().saturating_sub(width + 1), y: area.bottom(), width, height: 1 };
        if at.bottom() <= frame.area().bottom() {
            Line::from(piece(model, Ink::Muted, words)).render(at, frame.buffer_mut());
        }
    }
}

/// The first page of the help: the keys of this screen, and the screens.
fn first_page(model: &Model, width: usize) -> Vec<Line<'static>> {
    use Action::*;
    let own: &[Action] = match model.place() {
        _ if model.replay.is_some() => &[Earlier, Why, Back],
        Screen::Fleet => &[Open, NextTrouble, Filter, Menu],
        Screen::Cluster => &[NextStep, Menu, Why, Nodes, Span, CursorEarlier, Psql, NextPage],
        Screen::Node => &[NextTab, Menu, Nodes, Filter, Copy, Psql, Freeze],
        Screen::Incident => &[Menu, Replay, Export, NextPage],
        Screen::WarRoom => &[Names, NextPage, Back],
        Screen::Auditor => &[Open, Period, Filter, Export, Menu, NextPage],
        Screen::Audit => &[Filter, Earlier, Export, Menu, NextPage],
        _ => &[NextStep, Open, Menu, NextPanel, Filter, NextPage],
    };
    let mut lines = vec![];
    let offered =
        own.iter().chain(&[ReadAll, Palette, Quit]).filter(|action| action.is_offered(model));
    for action in offered {
        let pair = PAIRS.iter().find(|(one, ..)| one == action);
        let key = |action: Action| super::keys_of(model, action).into_iter().next();
        let own = key(*action).unwrap_or_else(|| format!(":{}", action.label()));
        let other = pair.and_then(|(_, other, _)| key(*other)).unwrap_or_default();
        let doc = pair.map_or(action.doc(), |(.., doc)| doc);
        lines.extend(parts::labelled(
            model,
            &format!(" {own} {other}"),
            Ink::Key,
            &Sentence::text(doc),
            12,
            width,
        ));
    }
    let screens = Tab::ALL.map(|tab| (tab.actions()[0], tab.name()));
    let rest = Sentence::new()
        .say(Ink::Muted, "Type to search all commands and terms, or press Space to list them.");
    lines.push(Line::default());
    lines.extend(
        [super::hints(model, screens), rest]
            .iter()
            .flat_map(|text| parts::reported(model, text, 2, width)),
    );
    lines
}

/// The lines of the help dialog that match `filter`.
fn help_lines(model: &Model, width: usize, filter: &str) -> Vec<Line<'static>> {
    if filter.is_empty() {
        return first_page(model, width);
    }
    let mut lines = vec![];
    let wanted = filter.trim().to_lowercase();
    let fits = |a: &Action| {
        wanted.is_empty() || a.label().contains(&wanted) || a.doc().to_lowercase().contains(&wanted)
    };
    let plain = |a: &Action| !a.is_mutating() && a.is_offered(model);
    let groups: [(&str, Vec<Action>); 2] = [
        (
            "COMMANDS THAT MAKE CHANGES   in the menus, or typed after \":\"",
            Action::ALL
                .iter()
                .copied()
                .filter(|a| a.is_mutating() && a.is_offered(model))
                .collect(),
        ),
        ("OTHER COMMANDS", Action::ALL.iter().copied().filter(plain).collect()),
    ];
    for (title, actions) in groups {
        let actions: Vec<Action> = actions.into_iter().filter(fits).collect();
        if actions.is_empty() {
            continue;
        }
        lines.push(Line::from(piece(model, Ink::Strong, format!(" {title}"))));
        // A reason that applies to several commands is shown once.
        let reasons: Vec<_> = actions.iter().map(|a| a.unavailable(model)).collect();
        let of_several =
            |why: &&String| reasons.iter().flatten().filter(|other| other == why).count() > 2;
        let common = reasons.iter().flatten().find(of_several).cloned();
        let not_now = || {
            Sentence::new().say(Ink::Bad, format!("{} unavailable: ", model.glyphs.held(false).0))
        };
        if let Some(why) = &common {
            let sentence = not_now().say(Ink::Text, why.clone());
            lines.extend(parts::reported(model, &sentence, 3, width));
        }
        let both = |(one, other, _): &&(Action, Action, &str)| {
            actions.contains(one) && actions.contains(other)
        };
        let pairs: Vec<_> = PAIRS.iter().filter(both).collect();
        for action in actions.iter().copied() {
            if pairs.iter().any(|(_, other, _)| *other == action) {
                continue;
            }
            if let Some((one, other, doc)) = pairs.iter().find(|(one, ..)| *one == action) {
                let key = |a: &Action| super::keys_of(model, *a).into_iter().next();
                let keys: Vec<String> = [key(one), key(other)].into_iter().flatten().collect();
                let label = format!("  {}", keys.join(" "));
                lines.extend(parts::labelled(
                    model,
                    &label,
                    Ink::Key,
                    &Sentence::text(*doc),
                    18,
                    width,
                ));
                continue;
            }
            let keys = if action.is_mutating() {
                format!(":{}", action.label())
            } else {
                super::keys_of(model, action).join(" ")
            };
            let keys = if keys.is_empty() { format!(":{}", action.label()) } else { keys };
            let twin =
                action.twin().filter(|_| !wanted.is_empty()).map(|twin| format!(" · CLI: {twin}"));
            let sentence = match action.unavailable(model) {
                None => Sentence::text(action.doc()).say(Ink::Muted, twin.unwrap_or_default()),
                Some(why) if Some(&why) == common.as_ref() => {
                    Sentence::new().say(Ink::Muted, action.doc())
                }
                Some(why) => {
                    not_now().say(Ink::Text, why).say(Ink::Muted, format!(" · {}", action.doc()))
                }
            };
            lines.extend(parts::labelled(
                model,
                &format!("  {keys}"),
                Ink::Key,
                &sentence,
                18,
                width,
            ));
        }
    }
    let meant = |(word, text): &&(&str, &str)| {
        wanted.is_empty()
            || word.to_lowercase().contains(&wanted)
            || text.to_lowercase().contains(&wanted)
    };
    let words: Vec<_> = WORDS.iter().filter(meant).collect();
    if !words.is_empty() {
        lines.push(Line::from(piece(model, Ink::Strong, " GLOSSARY")));
    }
    for (word, text) in words {
        let sentence = Sentence::text(*text);
        lines.extend(parts::labelled(
            model,
            &format!("  {word}"),
            Ink::Strong,
            &sentence,
            18,
            width,
        ));
    }
    if lines.is_empty() {
        let sentence = Sentence::text(format!("no match for {filter:?}"));
        lines.extend(parts::reported(model, &sentence, 1, width));
    }
    lines
}

/// Opposite actions that share a line in the help.
const PAIRS: [(Action, Action, &str); 9] = [
    (
        Action::NextTab,
        Action::PreviousTab,
        "go to the next or previous tab, or part of the write path",
    ),
    (Action::NextPage, Action::PreviousPage, "go to the next or previous page of this screen"),
    (
        Action::CursorEarlier,
        Action::CursorLater,
        "read the charts and the events at an earlier or later moment",
    ),
    (Action::Next, Action::Previous, "select the next or previous row, or scroll"),
    (Action::NextPanel, Action::PreviousPanel, "focus the next or previous panel"),
    (Action::PageDown, Action::PageUp, "scroll one page down or up"),
    (Action::First, Action::Last, "select the first or last row"),
    (Action::Earlier, Action::Later, "select the previous or next audit record"),
    (Action::NextTrouble, Action::PreviousTrouble, "open the next or previous unhealthy cluster"),
];

/// The glossary in the help dialog.
const WORDS: [(&str, &str); 14] = [
    ("primary", "the only node that may acknowledge writes"),
    ("epoch", "the number of a primary's term, which only increases; e41 under VOTE is epoch 41"),
    (
        "lease",
        "the time-limited right to accept writes, granted by a majority of voters and \
               renewed",
    ),
    ("quorum", "a majority of the voters; spare: how many more voters may fail"),
    ("fence", "to make a former primary unable to acknowledge writes"),
    ("PHI", "how unlikely a node's silence is, given its past heartbeats: 8 is one in 100 million"),
    ("LAG", "WAL of the primary that the standby has not flushed yet"),
    (
        "LAG / LIMIT",
        "the highest lag, and the data loss that the policy allows in a failover (RPO)",
    ),
    ("downtime", "time without writes, until a test write succeeds on the new primary (RTO)"),
    ("data loss", "acknowledged writes that are lost: none (proved), at most N bytes, or unknown"),
    ("confirmation", "the dialog in which you type a node name before a role change"),
    ("rule", "the number of the decision rule behind an audit record; see docs/reference/rules.md"),
    ("command", "what the plane sends to an agent, identified as cluster/epoch/plan/step/attempt"),
    ("synchronous", "a standby that must flush a commit before the commit is acknowledged"),
];

fn help(model: &Model, frame: &mut Frame<'_>, area: Rect, scroll: usize, filter: &str) {
    let width = area.width.min(if area.width >= 120 { 112 } else { 78 });
    let title = format!("HELP · {} · type to search: {filter}_", model.place().name());
    let lines = help_lines(model, usize::from(width - 2), filter);
    let height = if filter.is_empty() {
        u16::try_from(lines.len()).unwrap_or(area.height)
    } else {
        area.height
    };
    let inside = window(model, frame, area, (width, height), &title, Border::Light, Role::Key);
    scrolled(model, lines, scroll, inside, frame);
}

/// The maximum scroll position of the help or the full-text view.
pub(crate) fn scroll_max(model: &Model) -> usize {
    let width =
        usize::from(model.size.0.min(if model.size.0 >= 120 { 112 } else { 78 })).saturating_sub(2);
    match &model.overlay {
        Some(Overlay::Help { filter, .. }) => help_lines(model, width, filter)
            .len()
            .saturating_sub(usize::from(super::panel_area(model).height).saturating_sub(2)),
        Some(Overlay::ReadAll { .. }) => {
            let lines =
                all_of(model, &super::page(model), usize::from(model.size.0).saturating_sub(2));
            lines.len().saturating_sub(read_rows(model.size.1))
        }
        _ => 0,
    }
}

fn read_rows(height: u16) -> usize {
    usize::from(height / 2 + 2)
}

/// The full-text view: the whole summary, the details of the selection, and the focused panel.
pub(crate) fn all_of(model: &Model, page: &Page<'_>, width: usize) -> Vec<Line<'static>> {
    let mut lines = vec![];
    if model.view().is_some() {
        for line in super::zones::cut_short(model) {
            lines.extend(parts::labelled(
                model,
                line.label.word(),
                Ink::Muted,
                &line.reported,
                13,
                width,
            ));
        }
    }
    for sentence in &page.detail {
        lines.extend(parts::reported(model, sentence, 1, width));
    }
    if let Some(panel) = page.focused(model) {
        if panel.id == "nodes" {
            let chosen = panel.selected(model);
            let node = model.view().and_then(|v| {
                v.nodes.iter().find(|n| Some(n.node.as_str()) == chosen.as_deref()).map(|n| (v, n))
            });
            if let Some((view, node)) = node {
                for sentence in screen::node::in_words(view, node) {
                    lines.extend(parts::reported(model, &sentence, 1, width));
                }
            }
        }
        if panel.id == "records" {
            let chosen = panel.selected(model).and_then(|k| k.parse::<u64>().ok());
            let records = model.records();
            if let Some(r) = records.iter().find(|r| Some(r.number) == chosen) {
                lines.extend(parts::reported(
                    model,
                    &Sentence::text(r.record.text.clone()),
                    1,
                    width,
                ));
                let data = serde_json::to_string_pretty(&r.record.data).unwrap_or_default();
                for line in data.lines() {
                    lines.extend(parts::reported(
                        model,
                        &Sentence::text(line.to_owned()),
                        1,
                        width,
                    ));
                }
                lines.extend(parts::reported(
                    model,
                    &Sentence::text(format!("hash {}", r.hash)),
                    1,
                    width,
                ));
            }
        } else {
            lines.extend(panel.all_lines());
        }
    }
    if let Some(told) = &model.told {
        lines.push(Line::default());
        lines.extend(parts::labelled(
            model,
            "message",
            Ink::Muted,
            &Sentence::text(told.text.clone()),
            13,
            width,
        ));
    }
    lines
}

fn read_all(model: &Model, page: &Page<'_>, frame: &mut Frame<'_>, area: Rect, scroll: usize) {
    let height = u16::try_from(read_rows(model.size.1)).unwrap_or(10);
    let lower = Rect {
        y: area.bottom().saturating_sub((height + 2).min(area.height)),
        height: (height + 2).min(area.height),
        ..area
    };
    let inside = window(
        model,
        frame,
        lower,
        (area.width, height),
        "FULL TEXT · y copies · Esc closes",
        Border::Light,
        Role::Key,
    );
    let lines = all_of(model, page, usize::from(inside.width));
    scrolled(model, lines, scroll, inside, frame);
}

fn refused(model: &Model, frame: &mut Frame<'_>, area: Rect, refused: &NotDone) {
    let width = usize::from(area.width.min(78)).saturating_sub(4);
    let mut lines = vec![Line::default()];
    lines.extend(parts::reported(model, &Sentence::from_text(&refused.why, Ink::Text), 2, width));
    if let Some(other) = &refused.instead {
        let sentence = Sentence::new()
            .say(Ink::Key, format!(":{} {other}", Action::Switchover.name()))
            .say(Ink::Text, " passes every check");
        lines.extend(parts::labelled(model, "  instead", Ink::Good, &sentence, 11, width));
    }
    lines.push(Line::default());
    lines.extend(parts::reported(
        model,
        &Sentence::new().say(Ink::Muted, "Nothing was changed. Press w to see all checks."),
        2,
        width,
    ));
    let height = u16::try_from(lines.len() + 1).unwrap_or(8);
    let inside = window(model, frame, area, (78, height), "REFUSED", Border::Light, Role::Bad);
    scrolled(model, lines, 0, inside, frame);
}

fn unknown(model: &Model, frame: &mut Frame<'_>, area: Rect, what: &str) {
    let width = usize::from(area.width.min(78)).saturating_sub(4);
    let mut lines = vec![Line::default()];
    lines.extend(parts::reported(model, &Sentence::from_text(what, Ink::Text), 2, width));
    lines.push(Line::default());
    let key = |action| super::keys_of(model, action).into_iter().next().unwrap_or_default();
    let look =
        Sentence::text("The request may have completed or may still be running. Check the run (")
            .say(Ink::Key, key(Action::Plan))
            .say(Ink::Text, ") and the audit log (")
            .say(Ink::Key, key(Action::Audit))
            .say(Ink::Text, ") before you retry.");
    lines.extend(parts::reported(model, &look, 2, width));
    let height = u16::try_from(lines.len() + 1).unwrap_or(8);
    let title = "OUTCOME UNKNOWN";
    let inside = window(model, frame, area, (78, height), title, Border::Light, Role::Warn);
    scrolled(model, lines, 0, inside, frame);
}

fn verified(model: &Model, frame: &mut Frame<'_>, area: Rect, proof: &Verified) {
    let width = usize::from(area.width.min(78)).saturating_sub(4);
    let lines = parts::proofs(model, &proof.parts, width);
    let height = u16::try_from(lines.len() + 1).unwrap_or(8);
    let held = proof.parts.iter().all(|(_, held, _)| *held);
    let (title, role) = match held {
        true => (format!("VERIFIED AT {}", proof.at), Role::Key),
        false => (format!("NOT VERIFIED AT {}", proof.at), Role::Bad),
    };
    let inside = window(model, frame, area, (78, height), &title, Border::Light, role);
    scrolled(model, lines, 0, inside, frame);
}

fn sure(model: &Model, frame: &mut Frame<'_>, area: Rect, sure: &Sure) {
    let width = usize::from(area.width.min(78)).saturating_sub(4);
    let mut lines = vec![Line::default()];
    let (before, after) = sure.may_fail();
    let left = sure.voters.saturating_sub(1);
    let to = model.glyphs.to();
    let what = Sentence::new()
        .say(Ink::Strong, sure.node.as_str())
        .say(Ink::Text, " will no longer vote or acknowledge commits. Its server is not stopped.");
    lines.extend(parts::reported(model, &what, 2, width));
    let cost = Sentence::text(format!(
        "voters {} {to} {left} · failures tolerated {before} {to} ",
        sure.voters
    ))
    .say(if after < before { Ink::Bad } else { Ink::Text }, after.to_string());
    lines.extend(parts::reported(model, &cost, 2, width));
    lines.push(Line::default());
    lines.extend(parts::reported(
        model,
        &Sentence::text("Type the node's name to remove it:"),
        2,
        width,
    ));
    lines.push(parts::typed(
        model,
        piece(model, Ink::Warn, "  remove ").into(),
        &sure.typed,
        width,
    ));
    let sentence = if sure.hint.is_empty() {
        Sentence::new().say(Ink::Muted, "no pasting · Esc or an empty line cancels")
    } else {
        Sentence::new().say(Ink::Bad, sure.hint.clone()).say(Ink::Text, ". No request was sent.")
    };
    lines.extend(parts::reported(model, &sentence, 2, width));
    let height = u16::try_from(lines.len()).unwrap_or(10);
    let title = format!("REMOVE VOTER {}", sure.node);
    let inside = window(model, frame, area, (78, height), &title, Border::Light, Role::Warn);
    scrolled(model, lines, 0, inside, frame);
}

fn evacuation(model: &Model, frame: &mut Frame<'_>, area: Rect, dialog: &EvacuationDialog) {
    let width = usize::from(area.width.min(78)).saturating_sub(4);
    let text = |ink, text: &str| parts::reported(model, &Sentence::new().say(ink, text), 2, width);
    let (verb, effect) = match &dialog.change {
        EvacuationChange::Start(_) => ("evacuate", "Each cluster briefly stops accepting writes."),
        _ => ("approve", "The plane executes each plan when its wave is due."),
    };
    let mut foot = vec![Line::default()];
    foot.extend(text(Ink::Text, &format!("{effect} Type the region's name:")));
    foot.push(parts::typed(
        model,
        piece(model, Ink::Warn, format!("  {verb} ")).into(),
        &dialog.typed,
        width,
    ));
    foot.extend(match dialog.hint.as_str() {
        "" => text(Ink::Muted, "no pasting · Esc or an empty line cancels"),
        hint => text(Ink::Bad, &format!("{hint}. No request was sent.")),
    });
    let rows = dialog.rows();
    let space = usize::from(area.height).saturating_sub(foot.len() + 5);
    let mut lines = vec![];
    let mut shown = 0;
    for row in rows.iter().skip(dialog.scroll).map(|row| text(Ink::Text, row)) {
        if shown > 0 && lines.len() + row.len() > space {
            break;
        }
        shown += 1;
        lines.extend(row);
    }
    lines.truncate(space);
    if shown < rows.len() {
        let (first, last) = (dialog.scroll + 1, dialog.scroll + shown);
        lines.extend(text(
            Ink::Warn,
            &format!("rows {first} to {last} of {}; the arrow keys scroll", rows.len()),
        ));
    }
    lines.extend(foot);
    let height = u16::try_from(lines.len()).unwrap_or(10);
    let title = format!("{} {}", verb.to_uppercase(), dialog.region);
    let inside = window(model, frame, area, (78, height), &title, Border::Light, Role::Warn);
    scrolled(model, lines, 0, inside, frame);
}

/// Shows the keys that can complete a sequence, after a short delay.
pub(crate) fn which_key(model: &Model, frame: &mut Frame<'_>, area: Rect) {
    let Some((keys, since)) = &model.prefix else { return };
    let Moment { now, .. } = model.moment;
    if now.since(*since) < HINT_AFTER {
        return;
    }
    // Screens that are not implemented yet have a key, but are not listed.
    let mut next = model.keymap.after(keys);
    next.retain(|(_, action)| !action.is_reserved());
    let columns = usize::from(area.width.saturating_sub(4)) / 18;
    let rows = next.len().div_ceil(columns.max(1));
    let height = u16::try_from(rows).unwrap_or(4);
    let at = Rect { y: area.bottom().saturating_sub(height + 3), height: height + 3, ..area };
    let title =
        format!("{} · GO TO · these keys only navigate", crate::input::keymap::labels(keys));
    let inside =
        window(model, frame, at, (area.width, height + 1), &title, Border::Light, Role::Key);
    for (row, chunk) in next.chunks(columns.max(1)).enumerate() {
        let mut pieces = vec![piece(model, Ink::Text, " ")];
        for (key, action) in chunk {
            pieces.push(piece(model, Ink::Key, format!("{key} ")));
            pieces.push(piece(model, Ink::Text, left(action.short(), 16)));
        }
        let y = inside.y + u16::try_from(row).unwrap_or(0);
        if y < inside.bottom() {
            Line::from(pieces).render(Rect { y, height: 1, ..inside }, frame.buffer_mut());
        }
    }
}

fn proved(model: &Model, frame: &mut Frame<'_>, area: Rect, result: &Proved) {
    let width = usize::from(area.width.min(78)).saturating_sub(2);
    let lines = Vec::from_iter(result.lines.iter().flat_map(|line| {
        parts::labelled(model, model.glyphs.dot(), Ink::Muted, &Sentence::text(line), 3, width)
    }));
    let height = u16::try_from(lines.len()).unwrap_or(0);
    let role = if result.passed { Role::Key } else { Role::Bad };
    let inside = window(model, frame, area, (78, height), result.title, Border::Light, role);
    scrolled(model, lines, 0, inside, frame);
}
