//! The Settings screen, whose changes apply at once and are saved.

use quorate_model::view::ClusterView;
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::{Ink, Sentence};

use super::{Component, Selection};
use crate::event::Command;
use crate::input::command::Action;
use crate::input::keymap;
use crate::model::{Model, Screen};
use crate::settings::Bell;
use crate::theme;
use crate::view::page::{Page, Panel};
use crate::view::{Glyphs, parts};

pub(super) struct SettingsScreen;

impl Component for SettingsScreen {
    fn name(&self) -> &'static str {
        "settings"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Settings)
    }

    fn page<'a>(&self, model: &'a Model, _: &'a ClusterView) -> Page<'a> {
        self.page_without_status(model)
    }

    fn page_without_status<'a>(&self, model: &'a Model) -> Page<'a> {
        let (mut lines, mut marks) = (vec![], vec![]);
        for (name, values, at) in choices(model) {
            marks.push((lines.len(), name.to_owned()));
            let mut sentence = Sentence::new();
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
            let words = Sentence::new().say(Ink::Muted, doc(name));
            lines.extend(parts::reported(
                model,
                &words,
                17,
                usize::from(model.size.0).saturating_sub(2),
            ));
        }
        let mut page = Page::new(vec![Panel::marked("settings", "SETTINGS", lines, marks)]);
        page.foot = Sentence::new().say(Ink::Muted, "changes are saved automatically");
        page.keys = vec![Action::Open, Action::Next, Action::Previous, Action::Back];
        page
    }

    fn summary(&self, _: &Model, _: &ClusterView) -> Vec<headline::Line> {
        let sentence =
            Sentence::text("saved for your user on this machine; no cluster is affected");
        let file = crate::settings::Settings::path()
            .map_or("none: there is no home directory".to_owned(), |p| at_home(&p));
        vec![
            headline::Line::badge(Mark::None, Ink::Key, "SETTINGS", sentence),
            headline::Line::quiet("file", Sentence::text(file)),
            headline::Line::quiet(
                "change",
                Sentence::new()
                    .say(Ink::Key, "⏎")
                    .say(Ink::Text, " selects the next value and applies it"),
            ),
        ]
    }

    fn path(&self, _: &Model, _: &ClusterView) -> Vec<String> {
        vec![self.name().into()]
    }

    fn open(&self, model: &mut Model, selection: Selection<'_>) -> Option<Vec<Command>> {
        Some(change(model, selection.1?))
    }

    fn back(&self, model: &mut Model) -> Screen {
        match model.before {
            Screen::Log | Screen::Settings => Screen::Cluster,
            other => other,
        }
    }
}

/// Each setting with its possible values and the index of the current one.
fn choices(model: &Model) -> Vec<(&'static str, Vec<&'static str>, usize)> {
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

/// Abbreviates the home directory to `~`.
fn at_home(path: &std::path::Path) -> String {
    let home = directories::BaseDirs::new().map(|d| d.home_dir().to_owned());
    let below = home.and_then(|home| path.strip_prefix(home).ok().map(ToOwned::to_owned));
    below.map_or_else(|| path.display().to_string(), |p| format!("~/{}", p.display()))
}

/// Uses the named theme, or else the next.
pub(crate) fn switch_theme(model: &mut Model, argument: &str) -> Vec<Command> {
    let names: Vec<&str> = theme::BUILT_IN.iter().map(|(n, _)| *n).collect();
    if argument.is_empty() {
        let at = names.iter().position(|n| *n == model.theme.name).map_or(0, |i| i + 1);
        return set(model, "theme", names[at % names.len()]);
    }
    match names.iter().find(|n| **n == argument) {
        Some(name) => return set(model, "theme", name),
        None => {
            model.tell(format!("unknown theme {argument:?}; available: {}", names.join(", ")), true)
        }
    }
    vec![]
}

/// Changes a setting to its next value.
fn change(model: &mut Model, name: &str) -> Vec<Command> {
    let found = choices(model).into_iter().find(|(n, ..)| *n == name);
    let Some((name, values, at)) = found else { return vec![] };
    set(model, name, values[(at + 1) % values.len()])
}

fn set(model: &mut Model, name: &str, value: &'static str) -> Vec<Command> {
    let s = &mut model.settings;
    let mut commands = vec![];
    match name {
        "theme" => {
            value.clone_into(&mut s.theme);
            commands.push(Command::Theme(value));
        }
        "glyphs" => {
            value.clone_into(&mut s.glyphs);
            model.glyphs = Glyphs::by_name(value).unwrap_or_default();
        }
        "keymap" => {
            value.clone_into(&mut s.keymap);
            if keymap::BUILT_IN.iter().any(|(n, _)| *n == value) {
                commands.push(Command::Keymap(value));
            }
        }
        "mouse" => s.mouse = value == "on",
        "zone" => s.local = value == "local",
        _ => s.bell = if value == "never" { Bell::Never } else { Bell::NeedsMe },
    }
    commands.push(Command::Keep(model.settings.clone()));
    commands
}
