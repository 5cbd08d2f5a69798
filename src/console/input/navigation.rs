//! Navigation between screens, panels, rows and audit records. Nothing here changes a cluster.

use tui_input::Input;

use super::command::Action;
use super::intent::Subject;
use super::permissions::NEXT;
use super::{form, menu};
use crate::event::Command;
use crate::model::{Model, Overlay, Screen};
use crate::{screen, view};

pub(crate) fn act(model: &mut Model, action: Action, argument: &str) -> Vec<Command> {
    match action {
        Action::LastPlace => {
            let before = model.before;
            model.go_to(before);
        }
        Action::Next
        | Action::Previous
        | Action::First
        | Action::Last
        | Action::PageDown
        | Action::PageUp => moved(model, action),
        Action::NextPanel | Action::PreviousPanel => {
            let next = view::page(model).neighbour(model, action == Action::PreviousPanel);
            if let Some(id) = next {
                let place = model.place();
                model.focus.insert(place, id);
            }
        }
        Action::ReadAll => model.overlay = Some(Overlay::ReadAll { scroll: 0 }),
        Action::Open => return open(model),
        Action::NextStep => return open_next_step(model),
        Action::Back => back(model),
        Action::Filter => {
            let now = model.filters.get(&model.place()).cloned().unwrap_or_default();
            model.overlay = Some(Overlay::Filter(Input::new(now)));
        }
        Action::Help => {
            model.overlay = Some(Overlay::Help { scroll: 0, filter: String::new() });
        }
        Action::Palette => {
            model.overlay = Some(Overlay::Palette { input: Input::default(), selected: 0 });
        }
        Action::Freeze => {
            model.frozen = match model.frozen.take() {
                Some(_) => None,
                None => model.seen().cloned().map(|seen| (seen, 0)),
            };
        }
        Action::Zone => {
            model.settings.local = !model.settings.local;
            return vec![Command::Keep(model.settings.clone())];
        }
        Action::Theme => return screen::settings::switch_theme(model, argument),
        Action::Copy if !argument.is_empty() => return vec![Command::Copy(argument.into())],
        Action::Copy => return vec![Command::Copy(view::all_text(model))],
        Action::CopyScreen => return vec![Command::CopyScreen],
        Action::Save => return vec![Command::Save],
        Action::Retry => return vec![Command::Retry],
        Action::Suspend => return vec![Command::Suspend],
        Action::Quit => return vec![Command::Quit],
        _ => {}
    }
    vec![]
}

pub(crate) fn choose_cluster(model: &mut Model, id: quorate_model::ClusterId) {
    (model.settled, model.wanted) = (true, None);
    if model.cluster.as_ref() != Some(&id) {
        model.cluster = Some(id);
        model.frozen = None;
        model.node = None;
        (model.screens.runbook.run, model.screens.incident) = (None, None);
        // Selections in the previous cluster do not apply to this one.
        model.selected.retain(|(screen, _), _| *screen == Screen::Fleet);
        model.scroll.clear();
        model.charts.cursor = None;
    }
}

fn back(model: &mut Model) {
    let place = model.place();
    if model.filters.remove(&place).is_some_and(|f| !f.is_empty()) {
        return;
    }
    let parent = place.component().back(model);
    model.go_to(parent);
}

/// The focused panel's id, and the key of its selected row.
pub(crate) fn selection(model: &Model) -> Option<(&'static str, Option<String>)> {
    view::page(model).focused(model).map(|panel| (panel.id, panel.selected(model)))
}

/// Opens what the NEXT line says. From a screen without that line, it goes to the cluster first.
fn open_next_step(model: &mut Model) -> Vec<Command> {
    if model.screens.drill.as_ref().is_some_and(|drill| drill.question.is_some()) {
        return form::open(model, &Action::Pick.into());
    }
    if model.next_step().is_none() {
        model.go_to(Screen::Cluster);
    }
    let Some(next) = model.next_step() else { return vec![] };
    let Some(target) = next.command else {
        model.tell("NEXT has nothing to open in the console", true);
        return vec![];
    };
    if matches!(model.place(), Screen::Cluster | Screen::Why) {
        model.open_remedy(model.view().and_then(|view| Some(view.cause()?.finding)));
    }
    form::open(model, &target.into())
}

/// Handles Enter: opens the selected item. This never changes production.
fn open(model: &mut Model) -> Vec<Command> {
    if model.focused_command().is_some() {
        return open_next_step(model);
    }
    let Some((panel, key)) = selection(model) else { return vec![] };
    if let Some(commands) = model.component().open(model, (panel, key.as_deref())) {
        return commands;
    }
    let Some(key) = key else {
        model.overlay = Some(Overlay::ReadAll { scroll: 0 });
        return vec![];
    };
    // Several screens have these panels.
    match panel {
        "nodes" | "applications" => menu::open(model, false),
        "clusters" => {
            choose_cluster(model, quorate_model::ClusterId::new(&key));
            model.go_to(Screen::Cluster);
        }
        "runbooks" | "runs" => {
            return form::open(model, &Action::Runbook.on(Subject::Runbook(key)));
        }
        "facts" => {
            // In a list of several clusters, the key is `cluster/number`.
            let key = match key.rsplit_once('/') {
                Some((cluster, number)) => {
                    choose_cluster(model, quorate_model::ClusterId::new(cluster));
                    number.to_owned()
                }
                None => key,
            };
            key.parse().into_iter().for_each(|number| screen::audit::show_record(model, number));
        }
        view::cards::ID if let Some((problem, intent)) = view::cards::remedy(model, &key) => {
            model.open_remedy(problem);
            return form::open(model, &intent);
        }
        view::cards::ID if model.place() != Screen::Why => {
            model.selected.insert((Screen::Why, view::cards::ID), key);
            model.focus.insert(Screen::Why, view::cards::ID);
            model.go_to(Screen::Why);
        }
        _ => model.overlay = Some(Overlay::ReadAll { scroll: 0 }),
    }
    vec![]
}

/// On a screen with a next step, and among failures, the arrow keys go on from the end of one list to the next
/// one, and from the first list up to that step. Returns the focus that they move to.
fn crossed(model: &Model, down: bool) -> Option<&'static str> {
    let next = match model.next_step() {
        Some(next) => next.command,
        None if model.place() == Screen::WhatIf => None,
        None => return None,
    };
    let page = view::page(model);
    let focused = page.focused(model);
    let is_at_end = |panel: &view::Panel<'_>| match (panel.count(), panel.at(model)) {
        (0, _) => !down && model.scrolled(panel.id) == 0,
        (count, at) if down => at == Some(count - 1),
        (_, at) => at.is_none_or(|at| at == 0),
    };
    if !focused.is_none_or(is_at_end) {
        return None;
    }
    let at =
        focused.and_then(|focused| page.panels.iter().position(|panel| panel.id == focused.id));
    let is_list = |panel: &&view::Panel<'_>| panel.count() > 0;
    match (at, down) {
        (None, true) if focused.is_none() => {
            let cards = page.panels.iter().find(|panel| panel.id == view::cards::ID);
            cards.or(page.panels.iter().find(is_list)).or(page.panels.first()).map(|panel| panel.id)
        }
        (Some(at), true) => page.panels[at + 1..].iter().find(is_list).map(|panel| panel.id),
        (Some(at), false) => {
            page.panels[..at].iter().rfind(is_list).map(|panel| panel.id).or(next.map(|_| NEXT))
        }
        (None, _) => None,
    }
}

/// Moves the selection of the panel that has the focus, or scrolls it where nothing is selected.
pub(crate) fn moved(model: &mut Model, action: Action) {
    let place = model.place();
    if matches!(action, Action::Next | Action::Previous)
        && let Some(focus) = crossed(model, action == Action::Next)
    {
        model.focus.insert(place, focus);
        // A list without a selection gets one, so that the cursor shows.
        if selection(model).is_none_or(|(_, key)| key.is_some()) {
            return;
        }
    }
    step(model, action);
}

/// The same without leaving the panel.
pub(crate) fn step(model: &mut Model, action: Action) {
    let place = model.place();
    let by: isize = match action {
        Action::Next => 1,
        Action::Previous => -1,
        Action::PageDown => 10,
        Action::PageUp => -10,
        Action::First => isize::MIN,
        _ => isize::MAX,
    };
    let step = |at: usize, last: usize| match by {
        isize::MIN => 0,
        isize::MAX => last,
        by => at.saturating_add_signed(by).min(last),
    };
    let (id, key, scroll) = {
        let page = view::page(model);
        let Some(panel) = page.focused(model) else { return };
        match panel.count() {
            0 => {
                let last = panel.scroll_max(view::rows_of(model, &page, panel.id));
                (panel.id, None, step(model.scrolled(panel.id).min(last), last))
            }
            count => {
                let at = panel.at(model);
                let next = at.map_or(0, |at| step(at, count - 1));
                (panel.id, panel.key(next), 0)
            }
        }
    };
    match key {
        Some(key) => _ = model.selected.insert((place, id), key),
        None => _ = model.scroll.insert((place, id), scroll),
    }
}

/// Handles a click, which only moves the focus and the selection.
pub(crate) fn pointed(model: &mut Model, x: u16, y: u16) {
    let Some((panel, key)) = view::pointed(model, x, y) else { return };
    let place = model.place();
    model.focus.insert(place, panel);
    if let Some(key) = key {
        model.selected.insert((place, panel), key);
    }
}
