//! The demo's key, which stages an incident in its lab.

use quorate_model::staged_incident::Incident;

use super::command::Action;
use super::intent::Subject;
use crate::model::{Model, Overlay, Screen};
use crate::state::dialogs::{Menu, item};

/// Stages the incident with this number, or else offers them.
pub(super) fn stage(model: &mut Model, number: Option<usize>) {
    model.go_to(Screen::Cluster);
    model.focus.remove(&Screen::Cluster);
    let is_simulated = model.view().is_some_and(|view| view.simulated);
    let mut all =
        (1..).zip(if is_simulated { &[Incident::Crash][..] } else { &Incident::OF_POSTGRES });
    let items = all
        .clone()
        .map(|(own, one)| item(one.title(), Action::Stage.on(Subject::Option(own))))
        .collect();
    match all.find(|(own, _)| Some(*own) == number).zip(model.screens.demo.as_mut()) {
        Some(((_, incident), demo)) => {
            demo.chosen = Some(*incident);
            model.tell("it shows within about ten seconds; then follow NEXT", false);
        }
        None => model.overlay = Some(Overlay::Menu(Box::new(Menu::new("Break this lab", items)))),
    }
}
