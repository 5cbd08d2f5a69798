//! The list of runbooks and of their runs.

use quorate_model::text::visible;
use quorate_model::view::ClusterView;
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::{Ink, Sentence};
use ratatui::text::Line;

use super::Component;
use crate::input::command::Action;
use crate::model::{Model, Screen};
use crate::view::page::{Page, Panel, left};
use crate::view::parts::{self, cluster_line};
use crate::view::{self, piece};

pub(super) struct RunbooksScreen;

impl Component for RunbooksScreen {
    fn name(&self) -> &'static str {
        "runbooks"
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, _) = view::widths_at(model.size.0, 0);
        let runbooks = &view.runbooks;
        let mut available: Vec<_> = runbooks.available.iter().collect();
        available.sort_by_key(|runbook| (!runbook.suggested).then_some(&runbook.id));
        let column = available.iter().map(|runbook| runbook.id.len()).max().unwrap_or(0).min(28);
        let (mut lines, mut marks) = (vec![], vec![]);
        for runbook in &available {
            let status = match runbooks.joinable().find(|run| run.runbook == runbook.id) {
                Some(run) => format!("run {} open", run.run),
                None if runbook.suggested => "suggested".to_owned(),
                None => String::new(),
            };
            marks.push((lines.len(), runbook.id.clone()));
            let space = width.saturating_sub(column + 18).min(50);
            lines.push(Line::from(vec![
                piece(model, Ink::Strong, format!(" {}  ", left(&runbook.id, column))),
                piece(model, Ink::Text, left(&visible(&runbook.title), space)),
                piece(model, Ink::Warn, format!(" {status}")),
            ]));
        }
        let all = Panel::marked("runbooks", "RUNBOOKS", lines, marks).least(6);
        let about = match all.at(model).and_then(|at| available.get(at)) {
            Some(runbook) => format!("{} ({} steps)", runbook.description, runbook.steps),
            None if available.is_empty() => {
                "Runbooks run on the control plane, and none is connected.".into()
            }
            None => "There is no such runbook.".into(),
        };
        let about = Panel::lines(
            "about",
            "WHEN TO USE IT",
            parts::reported(model, &Sentence::text(about), 1, width),
        );
        let mut page = Page::new(vec![all, about.least(2)]);
        let (mut lines, mut marks) = (vec![], vec![]);
        for run in runbooks.runs.iter().rev() {
            marks.push((lines.len(), run.run.to_string()));
            let (state, by) = (run.state.word(), run.participants.join(", "));
            let sentence =
                Sentence::text(format!("run {} of {}: {state}; {by}", run.run, run.runbook));
            lines.extend(parts::dated(model, run.started, &sentence, width));
        }
        if !lines.is_empty() {
            page.panels.push(Panel::marked("runs", "RUNS", lines, marks).least(3));
        }
        page.keys = vec![Action::Open, Action::Next, Action::NextPanel, Action::Back];
        page.foot = crate::view::parts::view_age(model, view);
        page
    }

    fn summary(&self, _: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let first = match view.runbooks.suggested().next() {
            Some(runbook) => {
                let sentence = Sentence::new().say(Ink::Strong, &runbook.title);
                headline::Line::badge(Mark::Yours, Ink::Warn, "SUGGESTED", sentence)
            }
            None if view.drill.is_some() => headline::Line::quiet(
                "drill",
                Sentence::text("Choose the runbook that fits. A wrong one costs points."),
            ),
            None => headline::Line::quiet("runbooks", Sentence::text("None is suggested now")),
        };
        let how = Sentence::text("Select one and press Enter. Starting a runbook changes nothing.");
        vec![first, headline::Line::quiet("to start", how), cluster_line(view)]
    }
}

/// Shows the list with this runbook selected, if it exists and has no run to join.
pub(crate) fn select_new(model: &mut Model, view: &ClusterView, id: &str) -> bool {
    let is_new = view.runbooks.joinable().all(|run| run.runbook != id)
        && view.runbooks.available.iter().any(|runbook| runbook.id == id);
    if is_new {
        model.screens.runbook.run = None;
        model.selected.insert((Screen::Runbooks, "runbooks"), id.into());
        model.go_to(Screen::Runbooks);
    }
    is_new
}
