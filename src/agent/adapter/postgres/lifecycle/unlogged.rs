//! The steps of a start and a promotion that keep unlogged tables.

use tokio::task::spawn_blocking;

use crate::agent::adapter::postgres::files::Control;
use crate::agent::adapter::postgres::unlogged::keep::{self, Saved};
use crate::agent::adapter::postgres::{Done, Driver, Failed};
use crate::agent::machine::Upstream;

const EMPTIED: &str = "the unlogged tables are emptied";

impl Driver {
    /// Saves them before a start, unless another primary has taken over. Returns the server's arguments.
    pub(super) async fn save_unlogged(
        &mut self,
        upstream: Option<&Upstream>,
        control: &Control,
    ) -> Result<Vec<String>, Failed> {
        let data_dir = self.setup.config.data_dir.clone();
        if upstream.is_some_and(|upstream| upstream.history.is_some()) {
            self.give_up_unlogged().await?;
            return Ok(vec![]);
        }
        let control = control.clone();
        let saved = spawn_blocking(move || keep::save(&data_dir, &control)).await?;
        match saved
            .map_err(|error| Failed::new(format!("cannot save the unlogged tables: {error}")))?
        {
            Saved::Nothing => {}
            Saved::Unsupported(init_fork) => {
                let what = format!("the access method of {} is not built in", init_fork.display());
                self.report.note_found_once(what, EMPTIED.into());
            }
            Saved::Files => {
                let owners = self.setup.users_value("recovery_end_command").await?;
                let command = keep::recovery_end_command(&owners);
                return Ok(vec!["-c".into(), format!("recovery_end_command={command}")]);
            }
        }
        Ok(vec![])
    }

    /// Records the tables that this node had as primary. The plane may not have known of them.
    pub(super) async fn give_up_unlogged(&mut self) -> Done {
        if let Some(names) = self.checks.unlogged.tables() {
            self.report
                .note_found("another node has become primary", format!("{EMPTIED}: {names}"));
        }
        self.discard_unlogged().await
    }

    /// Removes the saved files, because they are back in place or another primary has served.
    pub(super) async fn discard_unlogged(&mut self) -> Done {
        let data_dir = self.setup.config.data_dir.clone();
        self.checks.unlogged.take();
        if keep::exists(&data_dir) {
            spawn_blocking(move || keep::discard(&data_dir)).await??;
        }
        Ok(())
    }

    /// Makes the coming promotion restore them, or records why it does not.
    pub(super) async fn arm_unlogged(&mut self) -> Done {
        let data_dir = self.setup.config.data_dir.clone();
        let tables = self.checks.unlogged.tables();
        let emptied = tables.as_ref().map_or(EMPTIED.into(), |names| format!("{EMPTIED}: {names}"));
        if !keep::exists(&data_dir) {
            if tables.is_some() {
                self.report.note_found("the server resumes after recovery", emptied);
            }
            return Ok(());
        }
        let end = self.report.resource.position;
        let setting = self.connection.session().await?.values("SHOW recovery_end_command").await?;
        let armed = match keep::is_restore_command(&setting.concat()) {
            true => spawn_blocking(move || keep::arm(&data_dir, end)).await?,
            false => Err(std::io::Error::other("the server was started without them")),
        };
        if let Err(why) = armed {
            keep::disarm(&self.setup.config.data_dir)?;
            self.report.note_found(format!("cannot restore the unlogged tables: {why}"), emptied);
        }
        Ok(())
    }
}
