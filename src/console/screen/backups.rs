//! The backups in the repository.

use quorate_messages::CallRequest;
use quorate_model::backup::{Backup, BackupTask};
use quorate_model::request::OperatorRequest;
use quorate_model::view::ClusterView;
use quorate_presentation::{Ink, Sentence, applications, number};
use ratatui::text::Line;

use super::listing::{Noun, facts, of_plane};
use crate::event::{Found, Reading};
use crate::input::command::Action;
use crate::model::Model;
use crate::state::dialogs::{Item, item};

pub(super) struct Backups;

impl Noun for Backups {
    type Entry = Backup;
    const COMMAND: Action = Action::Backups;
    const OTHERS: &[Action] = &[Action::RunBackup];
    const COLUMNS: &[&str] = &["LABEL", "TYPE", "COMPLETED", "SIZE"];
    const WIDTHS: &[usize] = &[34, 5, 21];
    const NONE: &str = "The repository has no backup.";

    fn reading(view: &ClusterView) -> Option<Reading> {
        view.backup.as_ref().map(|_| Reading::Backups)
    }

    fn entries<'a>(model: &'a Model, view: &'a ClusterView) -> Result<&'a [Backup], &'a str> {
        match model.found() {
            Some(Ok(Found::Backups(backups))) => Ok(backups),
            _ if view.backup.is_none() => of_plane::<()>(view, &[])
                .and(Err("No backups are configured (docs/operate/backups.md).")),
            _ => Err(model.unread()),
        }
    }

    fn row(_: &ClusterView, one: &Backup) -> (Ink, Vec<String>) {
        (
            Ink::Text,
            vec![
                one.label.clone(),
                one.kind.clone(),
                one.ended.seconds(),
                number::bytes(one.bytes),
            ],
        )
    }

    fn headline(view: &ClusterView) -> Sentence {
        let Some(status) = &view.backup else { return Sentence::text("Not configured") };
        let row = applications::backup(status, view.made);
        Sentence::new().say(row.ink, row.state).and(
            0,
            ": ",
            Sentence::from_text(&row.details, Ink::Text),
        )
    }

    fn details(model: &Model, view: &ClusterView, one: &Backup) -> Vec<Line<'static>> {
        facts(
            model,
            [
                ("age", number::lasting(one.ended.until(view.made))),
                ("repository", Self::headline(view).to_string()),
            ],
        )
    }

    fn actions(view: &ClusterView, _: Option<&Backup>) -> Vec<Item> {
        let task = |label: &str, task: BackupTask| {
            let effect = format!("This starts {} now.", task.describe());
            let request = OperatorRequest::Backup { task, node: None };
            item(
                format!("{label}…"),
                Action::RunBackup.asking(label, effect, CallRequest::Operate(request)),
            )
        };
        let items = [
            task("Take an incremental backup", BackupTask::Incr),
            task("Take a full backup", BackupTask::Full),
            task("Verify the newest backup", BackupTask::Verify),
            item("Restore to an earlier time…", Action::Restore),
        ];
        items.map(|item| item.unless(view.backup.is_none(), "no backups are configured")).into()
    }
}
