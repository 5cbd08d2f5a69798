//! The Settings screen, whose changes apply at once and are saved, and the Messages screen, which
//! lists the console's last fifty messages.

use super::super::model::Model;
use super::super::settings::Bell;
use super::super::theme;
use super::page::{Page, Panel, left};
use super::{Glyphs, parts};
use crate::console::input::command::Action;
use crate::console::input::keymap;
use crate::presentation::headline::Mark;
use crate::presentation::{Ink, Said, headline};

/// Each setting with its possible values and the index of the current one.
pub(in super::super) fn choices(model: &Model) -> Vec<(&'static str, Vec<&'static str>, usize)> {
    let at = |names: &[&str], now: &str| names.iter().position(|n| *n == now).unwrap_or(0);
    let themes: Vec<&'static str> = theme::BUILT_IN.iter().map(|(n, _)| *n).collect();
    let keymaps: Vec<&'static str> = keymap::BUILT_IN.iter().map(|(n, _)| *n).collect();
    let glyphs: Vec<&'static str> = Glyphs::ALL.iter().map(|g| g.name()).collect();
    let theme_at = at(&themes, &model.theme.name);
    let keymap_at = at(&keymaps, &model.settings.keymap);
    let glyphs_at = at(&glyphs, model.glyphs.name());
    vec![
        ("theme", themes, theme_at),
        ("glyphs", glyphs, glyphs_at),
        ("keymap", keymaps, keymap_at),
        ("mouse", vec!["off", "on"], usize::from(model.settings.mouse)),
        ("zone", vec!["UTC", "local"], usize::from(model.settings.local)),
        ("bell", vec!["needs-me", "never"], usize::from(model.settings.bell == Bell::Never)),
    ]
}

fn doc(name: &str) -> &'static str {
    match name {
        "theme" => "colours; with NO_COLOR or 16 colours, the terminal's own are used",
        "glyphs" => "blocks uses square corners; ascii uses only ASCII",
        "keymap" => "? lists the keys; commands that change production have none",
        "mouse" => "the wheel selects and scrolls; the mouse never confirms",
        "zone" => "show times in UTC or local time, always with the zone",
        _ => "ring the terminal bell when a cluster needs action",
    }
}

pub(super) fn summary_lines(_model: &Model) -> Vec<headline::Line> {
    let sentence = Said::text("saved for your user on this machine; no cluster is affected");
    let file = super::super::settings::Settings::path()
        .map_or("none: there is no home directory".to_owned(), |p| at_home(&p));
    vec![
        headline::Line::badge(Mark::None, Ink::Key, "SETTINGS", sentence),
        headline::Line::quiet("file", Said::text(file)),
        headline::Line::quiet(
            "change",
            Said::new().say(Ink::Key, "⏎").say(Ink::Text, " selects the next value and applies it"),
        ),
    ]
}

/// Abbreviates the home directory to `~`.
fn at_home(path: &std::path::Path) -> String {
    let home = directories::BaseDirs::new().map(|d| d.home_dir().to_owned());
    let below = home.and_then(|home| path.strip_prefix(home).ok().map(ToOwned::to_owned));
    below.map_or_else(|| path.display().to_string(), |p| format!("~/{}", p.display()))
}

pub(super) fn page(model: &Model) -> Page<'_> {
    let (mut lines, mut marks) = (vec![], vec![]);
    for (name, values, at) in choices(model) {
        marks.push((lines.len(), name.to_owned()));
        let mut sentence = Said::new();
        for (i, value) in values.iter().enumerate() {
            sentence = if i == at {
                sentence.say(Ink::Key, format!("[{value}] "))
            } else {
                sentence.say(Ink::Muted, format!(" {value}  "))
            };
        }
        lines.extend(parts::labelled(
            model,
            name,
            Ink::Text,
            &sentence,
            17,
            usize::from(model.size.0).saturating_sub(2),
        ));
        let words = Said::new().say(Ink::Muted, doc(name));
        lines.extend(parts::said(model, &words, 17, usize::from(model.size.0).saturating_sub(2)));
    }
    let mut page = Page::new(vec![Panel::marked("settings", "SETTINGS", lines, marks)]);
    page.foot = Said::new().say(Ink::Muted, "changes are saved automatically");
    page.keys = vec![Action::Open, Action::Next, Action::Previous, Action::Back];
    page
}

pub(super) fn log(model: &Model) -> Page<'_> {
    let width = usize::from(model.size.0).saturating_sub(2);
    let mut lines = vec![];
    let cells = model.log.front().map_or(9, |oldest| model.clock_cells(oldest.wall));
    for told in model.log.iter().rev() {
        let (mark, ink) = model.glyphs.held(!told.bad);
        let label = format!("{} {mark}", left(&model.clock(told.wall), cells));
        let sentence = Said::new().say(if told.bad { ink } else { Ink::Text }, told.text.clone());
        lines.extend(parts::labelled(model, &label, Ink::Muted, &sentence, cells + 5, width));
    }
    if lines.is_empty() {
        lines = parts::said(model, &Said::new().say(Ink::Muted, "No messages yet."), 1, width);
    }
    let mut tries = vec![];
    for (at, what) in model.door().tries.iter().rev() {
        tries.extend(parts::labelled(
            model,
            &model.clock(*at),
            Ink::Muted,
            &Said::text(what.clone()),
            14,
            width,
        ));
    }
    let mut page = Page::new(vec![
        Panel::lines("told", "MESSAGES", lines).fact(Ink::Muted, "newest first").least(4),
        Panel::lines("tries", "CONNECTION", tries).fact(Ink::Muted, "newest first").least(2),
    ]);
    page.keys = vec![Action::NextPanel, Action::Copy, Action::Back];
    page
}
