//! The revisions of the shared configuration files, with their diffs.

use quorate_model::reload::FileChange;
use quorate_model::revision::Revision;
use quorate_model::view::ClusterView;
use quorate_model::wording::joined;
use quorate_presentation::{Ink, Sentence};
use ratatui::text::Line;

use super::listing::{Noun, of_plane};
use crate::event::{Found, Reading};
use crate::input::command::Action;
use crate::input::intent::Subject;
use crate::model::Model;
use crate::state::dialogs::{Item, item};
use crate::view::{list, piece};

type Revised = (Revision, Vec<FileChange>);

pub(super) struct Config;

impl Noun for Config {
    type Entry = Revised;
    const COMMAND: Action = Action::Config;
    const COLUMNS: &[&str] = &["REVISION", "MADE", "SIGNED BY", "REASON"];
    const WIDTHS: &[usize] = &[8, 20, 18];
    const NONE: &str = "There is no revision; every host runs its own files.";

    fn reading(view: &ClusterView) -> Option<Reading> {
        Some(Reading::Revisions(view.revision.as_ref().map_or(0, |running| running.number)))
    }

    fn entries<'a>(model: &'a Model, view: &'a ClusterView) -> Result<&'a [Revised], &'a str> {
        match model.found() {
            Some(Ok(Found::Revisions(revisions))) => of_plane(view, revisions),
            _ => Err(model.unread()),
        }
    }

    fn row(_: &ClusterView, one: &Revised) -> (Ink, Vec<String>) {
        let Revision { number, made, signatures, .. } = &one.0;
        let reason = signatures.first().map(|author| author.reason.clone()).unwrap_or_default();
        (
            Ink::Text,
            vec![
                number.to_string(),
                made.seconds(),
                joined(signatures.iter().map(|one| &one.by), ", "),
                reason,
            ],
        )
    }

    fn headline(view: &ClusterView) -> Sentence {
        let Some(running) = &view.revision else {
            return Sentence::text("The plane does not use revisions");
        };
        let problem = running.problem.as_ref().map(|why| format!("; {why}")).unwrap_or_default();
        Sentence::text(format!("The plane runs revision {}", running.number))
            .say(Ink::Warn, problem)
    }

    fn details(model: &Model, _: &ClusterView, one: &Revised) -> Vec<Line<'static>> {
        let mut lines = vec![];
        for file in &one.1 {
            lines.push(piece(model, Ink::Strong, format!(" {}", file.file)).into());
            for line in file.diff.lines() {
                let ink = match line.chars().next() {
                    Some('+') => Ink::Good,
                    Some('-') => Ink::Bad,
                    _ => Ink::Muted,
                };
                lines.extend(
                    list::wrapped(line, list::width(model).saturating_sub(2))
                        .map(|row| Line::from(piece(model, ink, format!(" {row}")))),
                );
            }
        }
        lines
    }

    fn actions(view: &ClusterView, selected: Option<&Revised>) -> Vec<Item> {
        let mut items = Vec::from_iter(selected.map(|(_, files)| {
            let diffs =
                files.iter().map(|one| format!("--- {0}\n+++ {0}\n{1}", one.file, one.diff));
            item("Copy the diff", Action::Copy.on(Subject::Text(diffs.collect())))
        }));
        items.push(
            item("Change PostgreSQL settings…", Action::SetSetting).unless(
                !view.engine.capabilities().durable_writes,
                "the cluster has no PostgreSQL",
            ),
        );
        items
    }
}
