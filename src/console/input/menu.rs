//! Menus: the actions that a screen offers for its selection, and the answers to a
//! question. Each item is an `Intent`, which `form::open` leads to. Choosing one changes no cluster.

use crossterm::event::{KeyCode, KeyEvent};

use super::command::Action;
use super::intent::Subject;
use super::keymap::Key;
use super::{form, navigation};
use crate::event::Command;
use crate::model::{Model, Overlay};
use crate::screen;
use crate::state::dialogs::{Item, Menu, item};

/// Opens the menu of the selection, or that of the cluster.
pub(crate) fn open(model: &mut Model, is_of_cluster: bool) {
    let Some(view) = model.view() else { return model.tell("no status received yet", true) };
    let (panel, key) = navigation::selection(model).unwrap_or_default();
    let node = |name: &str| view.nodes.iter().find(|node| node.node.as_str() == name);
    let menu = match (panel, key.as_deref()) {
        _ if is_of_cluster => None,
        // Several screens have these panels.
        ("nodes", Some(name)) if let Some(node) = node(name) => {
            Some(screen::node::menu(view, node))
        }
        ("applications", Some(name)) => Some(Menu::new(name, of_route(name))),
        selection => model.component().menu(model, view, selection),
    };
    let menu = menu.unwrap_or_else(|| screen::cluster::menu(view));
    model.overlay = Some(Overlay::Menu(Box::new(menu)));
}

/// The answer to Enter that opens the menu of the selection.
pub(crate) fn on_enter(model: &mut Model) -> Vec<Command> {
    open(model, false);
    vec![]
}

/// The menu of a row of routes, probes and backups.
fn of_route(name: &str) -> Vec<Item> {
    let own = match name.split(' ').next() {
        Some("route") => Some(item(
            "Follow the runbook for failed routes…",
            Action::Runbook.on(Subject::Runbook("routing-failed".into())),
        )),
        Some("backup") => Some(item("List the backups", Action::Backups)),
        Some("link") => Some(item("List the links", Action::Links)),
        Some("job") => Some(item("List the jobs", Action::Jobs)),
        _ => None,
    };
    let verify = item("Verify with a test write…", Action::Verify);
    [item("Details", Action::ReadAll)].into_iter().chain(own).chain([verify]).collect()
}

/// Opens the answers to the question of the runbook (`Answer`) or of the drill (`Pick`).
pub(crate) fn open_question(model: &mut Model, action: Action) {
    let question = match action {
        Action::Pick => model.screens.drill.as_ref().and_then(|drill| drill.question.clone()),
        _ => model
            .runbook_run()
            .and_then(|run| run.current.as_ref())
            .map(|at| (at.text.clone(), at.options.clone())),
    };
    let Some((question, options)) = question else { return };
    let items =
        (1..).zip(options).map(|(number, label)| item(label, action.on(Subject::Option(number))));
    let menu = Menu { title: "Question".into(), question, items: items.collect(), at: None };
    model.overlay = Some(Overlay::Menu(Box::new(menu)));
}

pub(crate) fn on_key(model: &mut Model, key: &KeyEvent, mut menu: Box<Menu>) -> Vec<Command> {
    let last = menu.items.len().saturating_sub(1);
    match (key.code, Key::from_event(key).and_then(|key| model.keymap.action(key))) {
        (KeyCode::Char(digit @ '1'..='9'), _) => {
            menu.at = Some((digit as usize - '1' as usize).min(last))
        }
        (KeyCode::Down, _) | (_, Some(Action::Next)) => {
            menu.at = Some(menu.at.map_or(0, |at| (at + 1).min(last)))
        }
        (KeyCode::Up, _) | (_, Some(Action::Previous)) => {
            menu.at = Some(menu.at.map_or(last, |at| at.saturating_sub(1)))
        }
        (_, Some(Action::Menu)) => return vec![],
        (_, Some(Action::Quit)) => return vec![Command::Quit],
        (KeyCode::Enter, _) => {
            let chosen = menu.at.and_then(|at| menu.items.get(at));
            if let Some(item) = chosen.filter(|item| item.unavailable(model).is_none()) {
                return form::open(model, &item.intent);
            }
        }
        _ => {}
    }
    model.overlay = Some(Overlay::Menu(menu));
    vec![]
}
