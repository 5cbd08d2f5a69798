//! The Messages screen, which lists the console's last fifty messages.

use quorate_model::view::ClusterView;
use quorate_presentation::{Ink, Sentence};

use super::Component;
use crate::input::command::Action;
use crate::model::{Model, Screen};
use crate::view::page::{Page, Panel, left};
use crate::view::parts;

pub(super) struct MessagesScreen;

impl Component for MessagesScreen {
    fn name(&self) -> &'static str {
        "messages"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Log)
    }

    fn page<'a>(&self, model: &'a Model, _: &'a ClusterView) -> Page<'a> {
        self.page_without_status(model)
    }

    fn page_without_status<'a>(&self, model: &'a Model) -> Page<'a> {
        let width = usize::from(model.size.0).saturating_sub(2);
        let mut lines = vec![];
        let cells = model.log.front().map_or(9, |oldest| model.clock_cells(oldest.wall));
        for told in model.log.iter().rev() {
            let (mark, ink) = model.glyphs.held(!told.bad);
            let label = format!("{} {mark}", left(&model.clock(told.wall), cells));
            let sentence =
                Sentence::new().say(if told.bad { ink } else { Ink::Text }, told.text.clone());
            lines.extend(parts::labelled(model, &label, Ink::Muted, &sentence, cells + 5, width));
        }
        if lines.is_empty() {
            lines = parts::reported(
                model,
                &Sentence::new().say(Ink::Muted, "No messages yet."),
                1,
                width,
            );
        }
        let mut tries = vec![];
        for (at, what) in model.door().tries.iter().rev() {
            tries.extend(parts::labelled(
                model,
                &model.clock(*at),
                Ink::Muted,
                &Sentence::text(what.clone()),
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

    fn path(&self, _: &Model, _: &ClusterView) -> Vec<String> {
        vec![self.name().into()]
    }

    fn back(&self, model: &mut Model) -> Screen {
        Screen::Settings.component().back(model)
    }
}
