//! Keeps the user's `restore_command`, and opens or closes the archive to the wrapper.

use quorate_model::TimelineHistory;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgclient::sql;

use super::Archive;
use crate::connection::Connection;
use crate::failure::{Done, Failed};
use crate::report::Report;
use crate::setup::Setup;

impl Archive {
    /// Loads the state saved by an earlier agent process.
    pub(crate) fn recall(setup: &Setup, report: &mut Report) -> Self {
        match Archive::read(&setup.state_dir) {
            Ok(saved) => {
                let saved = saved.unwrap_or_default();
                Archive { tail: saved.tail && saved.exists(), ..saved }
            }
            // The server may still be replaying WAL from the archive.
            Err(problem) => {
                tracing::error!("{problem}");
                let done = "a restore_command from ALTER SYSTEM is lost; set it again";
                report.note_found(problem.to_string(), done.into());
                Archive { tail: true, ..Archive::default() }
            }
        }
    }

    /// Allows fetching WAL from the archive, but only for the timelines in `history`.
    pub(crate) fn open(&mut self, setup: &Setup, history: &TimelineHistory) -> Done {
        self.accepts = Some(history.clone());
        self.tail = true;
        Ok(self.save(&setup.state_dir)?)
    }

    /// Stops fetching WAL from the archive. Returns true if WAL already fetched may still be
    /// replayed.
    pub(crate) fn close(&mut self, setup: &Setup) -> Result<bool, Failed> {
        if self.accepts.is_some() {
            let closed = Archive { accepts: None, ..self.clone() };
            closed.save(&setup.state_dir)?;
            *self = closed;
        }
        Ok(self.tail)
    }

    /// Records that all WAL from the archive has been replayed and that no more will be fetched.
    pub(crate) fn note_replayed(&mut self, setup: &Setup) {
        if self.tail && self.accepts.is_none() {
            self.tail = false;
            if let Err(error) = self.save(&setup.state_dir) {
                // Harmless: the next agent process only waits for a replay that has already
                // finished.
                tracing::warn!("could not save the archive recovery state: {error}");
            }
        }
    }

    /// The `restore_command` to set. Version 13 changes it only at a restart, so there the wrapper
    /// is always set, and returns nothing while the standby is detached.
    pub(crate) fn restore_command(&self, setup: &Setup) -> String {
        let always = setup.programs.major < 14;
        if self.exists() && (always || self.accepts.is_some()) {
            super::wrapper(&setup.state_dir)
        } else {
            String::new()
        }
    }

    /// Saves the user's `restore_command` as found at server start.
    pub(crate) fn record_at_start(
        &mut self,
        setup: &Setup,
        by_system: Option<String>,
        file: String,
        segment_bytes: u64,
    ) -> Done {
        if by_system.is_some() {
            self.system = by_system;
        }
        if !super::is_wrapper(&file) {
            self.file = file;
        }
        self.segment_bytes = segment_bytes;
        self.save(&setup.state_dir)?;
        Ok(())
    }

    /// Records a new `restore_command` from the user, which the agent wraps from now on.
    pub(crate) async fn record_command(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        report: &mut Report,
        command: &str,
    ) {
        let source = match connection.session().await {
            Ok(client) => sql::source_of(client, "restore_command").await.unwrap_or_default(),
            Err(_) => return,
        };
        let by_system = source.ends_with("postgresql.auto.conf");
        self.system = by_system.then(|| command.to_owned());
        if !by_system {
            command.clone_into(&mut self.file);
        }
        let shown = without_secrets(command);
        tracing::info!("restore_command {shown:?} now runs through the agent's wrapper");
        if let Err(error) = self.save(&setup.state_dir) {
            report.note(format!("could not save restore_command: {error}"));
        }
    }

    /// Rereads `restore_command` from the user's files. They may have changed since the start, and
    /// the agent's own line hides their value.
    pub(crate) async fn reread_command(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        report: &mut Report,
    ) {
        let Ok(client) = connection.session().await else { return };
        let Ok(file) = sql::restore_command_of_files(client).await else { return };
        if !super::is_wrapper(&file) && self.file != file {
            self.file = file;
            if let Err(error) = self.save(&setup.state_dir) {
                report.note(format!("could not save restore_command: {error}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wrapper_is_set_while_the_archive_is_open_and_always_on_13() {
        for (major, command, expected) in
            [(15, "cp", [false, true, false]), (13, "cp", [true; 3]), (13, "false", [false; 3])]
        {
            let root = tempfile::tempdir().unwrap();
            let setup = Setup::sample(root.path(), major);
            let is_set = || !Archive::load(&setup.state_dir).restore_command(&setup).is_empty();
            let mut archive = Archive::default();
            archive.record_at_start(&setup, None, command.into(), 1).unwrap();
            let at_start = is_set();
            archive.open(&setup, &TimelineHistory::default()).unwrap();
            let while_open = is_set();
            archive.close(&setup).unwrap();
            assert_eq!([at_start, while_open, is_set()], expected, "{major} {command}");
        }
    }

    #[test]
    fn fetched_wal_counts_as_unreplayed_across_restarts_until_the_closed_archive_is_replayed() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let mut report = Report::default();
        let mut archive = Archive { file: "cp".into(), ..Archive::default() };
        archive.open(&setup, &TimelineHistory::default()).unwrap();
        archive.note_replayed(&setup);
        assert!(archive.close(&setup).unwrap());
        assert!(Archive::recall(&setup, &mut report).tail);
        archive.note_replayed(&setup);
        assert!(!Archive::recall(&setup, &mut report).tail);

        std::fs::write(setup.state_dir.join(crate::archive::FILE), "{").unwrap();
        assert!(Archive::recall(&setup, &mut report).tail);
        assert_eq!(report.facts.found.len(), 1);
    }

    #[test]
    fn a_wrapper_inherited_by_a_clone_is_not_taken_for_the_users_command() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let mut archive = Archive { file: "cp".into(), ..Archive::default() };
        archive
            .record_at_start(&setup, None, crate::archive::wrapper("/other".as_ref()), 1)
            .unwrap();
        assert_eq!(archive.command(), "cp");
    }
}
