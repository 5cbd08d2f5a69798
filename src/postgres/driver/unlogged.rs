//! The steps of a start and a promotion that keep unlogged tables.

use quorate_machine::{Restore, Upstream};
use quorate_model::unlogged::{Restored, TransferFacts};
use quorate_model::{Lsn, Position, Span};
use quorate_os as os;
use quorate_pgclient::sql;
use quorate_pgdata::conf as files;
use quorate_pgdata::control::{Control, is_shut_down};
use rustix::process::Signal;
use tokio::task::spawn_blocking;

use super::Driver;
use crate::failure::{Done, Failed, failed};
use crate::monitor::replay_block;
use crate::unlogged::abandoned;
use crate::unlogged::keep::{self, Saved};

const EMPTIED: &str = "the unlogged tables are emptied";
/// In the state directory: the checkpoint of the last files that were sent, set aside or discarded.
const GIVEN_UP: &str = "unlogged-given-up";
/// How long a promotion waits for the server to load the command that restores the files.
const RELOAD_MAX: Span = Span::secs(2);
/// A replay that is paused or delayed goes on only with the promotion.
const REPLAY_STALL_MAX: Span = Span::secs(1);

impl Driver {
    pub(super) fn transfer_facts(&self) -> TransferFacts {
        let (data_dir, files) = (&self.setup.config.data_dir, self.checks.unlogged.files());
        let has_tables = files.is_some() || self.checks.unlogged.tables().is_some();
        let is_saved = self.report.resource.stopped.is_some()
            && (keep::exists(data_dir) || has_tables && is_shut_down(data_dir));
        TransferFacts {
            files,
            is_saved,
            restored: self.checks.restored_unlogged,
            ..Default::default()
        }
    }

    /// Saves them before a start, unless another primary has taken over. Returns the server's arguments.
    pub(super) async fn save_unlogged(
        &mut self,
        upstream: Option<&Upstream>,
        control: &Control,
    ) -> Result<Vec<String>, Failed> {
        let data_dir = self.setup.config.data_dir.clone();
        if let Some(upstream) = upstream.filter(|upstream| upstream.history.is_some()) {
            self.give_up_unlogged(upstream).await?;
            return Ok(vec![]);
        }
        let control = control.clone();
        let saved = spawn_blocking(move || keep::save(&data_dir, &control)).await?;
        match saved
            .map_err(|error| Failed::new(format!("cannot save the unlogged tables: {error}")))?
        {
            Saved::Nothing => {}
            Saved::Unsupported { init_fork, .. } => {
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

    /// Keeps and records the tables that this node had as primary. The plane may not have known of them.
    pub(super) async fn give_up_unlogged(&mut self, upstream: &Upstream) -> Done {
        let setup = self.setup.clone();
        let data_dir = &setup.config.data_dir;
        let is_stopped_primary = self.server.pid().is_none() && is_shut_down(data_dir);
        let has_files = is_stopped_primary || keep::exists(data_dir);
        let control =
            if has_files { Some(Control::read(&setup.programs, data_dir).await?) } else { None };
        // The tables' own files stay until the server starts, and must not be taken for the only copy meanwhile.
        let marker = setup.state_dir.join(GIVEN_UP);
        let checkpoint = control.as_ref().map(|control| control.checkpoint.to_string());
        if checkpoint.is_some() && os::read_text(&marker).ok() == checkpoint {
            return self.discard_unlogged().await;
        }
        // What the successor has made of them is in the record of its plan.
        let was_sent = keep::was_sent(data_dir, &upstream.node);
        let tables = self.checks.unlogged.tables().map(|tables| tables.to_string());
        let mut done = if was_sent {
            None
        } else {
            tables.as_ref().map(|names| format!("{EMPTIED}: {names}"))
        };
        if let Some(control) = control
            && !was_sent
            && !*self.discards_unlogged.borrow()
        {
            let kept = spawn_blocking(move || {
                if is_stopped_primary {
                    keep::save(&setup.config.data_dir, &control)?;
                }
                abandoned::set_aside(&setup, &tables.unwrap_or_default())
            });
            if let Some(directory) = kept.await?? {
                let emptied = done.unwrap_or(EMPTIED.into());
                done = Some(format!("{emptied}; their files are in {}", directory.display()));
            }
        }
        if let Some(checkpoint) = checkpoint
            && keep::exists(&self.setup.config.data_dir)
            && let Err(error) = std::fs::write(&marker, checkpoint)
        {
            tracing::warn!("cannot write {}: {error}", marker.display());
        }
        if let Some(done) = done {
            self.report.note_found("another node has become primary", done);
        }
        self.discard_unlogged().await
    }

    /// Removes the saved files, because they are back in place or another primary has served.
    async fn discard_unlogged(&mut self) -> Done {
        let data_dir = self.setup.config.data_dir.clone();
        self.checks.unlogged.forget();
        if keep::exists(&data_dir) {
            spawn_blocking(move || keep::discard(&data_dir)).await??;
        }
        self.set_restore_command(None)
    }

    /// Notes whether the promotion to `timeline` has restored the files, and removes what is left.
    pub(super) async fn finish_unlogged(&mut self, timeline: u32) -> Done {
        let data_dir = &self.setup.config.data_dir;
        let has_rows = keep::is_restored(data_dir);
        let was_expected = keep::exists(data_dir) || *self.restore.borrow() != Restore::Unplanned;
        self.checks.restored_unlogged = was_expected.then_some(Restored { timeline, has_rows });
        self.discard_unlogged().await
    }

    fn set_restore_command(&self, command: Option<&str>) -> Done {
        if files::write_restore_command(&self.setup.config.data_dir, command)?
            && let Some(pid) = self.server.pid()
        {
            os::signal(pid, Signal::HUP);
        }
        Ok(())
    }

    /// Requests the command that restores the files, and returns whether it is in force already.
    async fn request_restore_command(&mut self) -> Result<bool, Failed> {
        let session = self.connection.session().await?;
        let found = session.values("SHOW recovery_end_command").await?.concat();
        let is_in_force = files::is_restore_command(&found);
        if !is_in_force {
            self.set_restore_command(Some(&keep::recovery_end_command(&found)))?;
        }
        Ok(is_in_force)
    }

    /// Gives a standby that is to take over that command early. Its startup process then loads it before
    /// it replays the former primary's last record.
    pub(super) async fn prepare_for_unlogged(&mut self) -> Done {
        if *self.restore.borrow_and_update() != Restore::Unplanned {
            self.request_restore_command().await?;
        } else if !keep::exists(&self.setup.config.data_dir) {
            self.set_restore_command(None)?;
        }
        Ok(())
    }

    /// Waits while replay advances towards `end`, because it may still create init forks.
    async fn await_replay(&mut self, end: Position) -> Done {
        let (mut reached, mut since) = (Lsn(0), os::now());
        while reached < end.lsn && os::now().since(since) < REPLAY_STALL_MAX {
            let poll = sql::poll_standby(self.connection.session().await?).await?;
            if poll.replayed > reached {
                (reached, since) = (poll.replayed, os::now());
            } else {
                let why = "this node is being promoted";
                replay_block::terminate_blockers(&mut self.connection, &mut self.report, why)
                    .await?;
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        }
        Ok(())
    }

    /// Makes the coming promotion restore them, or records why it does not.
    ///
    /// # Errors
    /// If the plan requires them. The former primary can then still resume with its own.
    pub(super) async fn arm_unlogged(&mut self) -> Done {
        let data_dir = self.setup.config.data_dir.clone();
        let tables = self.checks.unlogged.tables();
        let emptied = tables.as_ref().map_or(EMPTIED.into(), |names| format!("{EMPTIED}: {names}"));
        let is_required = *self.restore.borrow() == Restore::Required;
        // An earlier agent process may have requested the promotion, which is then moving the files.
        if keep::is_armed(&data_dir) {
            return Ok(());
        }
        if !keep::exists(&data_dir) && !is_required {
            if tables.is_some() {
                self.report.note_found("the server resumes after recovery", emptied);
            }
            return Ok(());
        }
        let until = os::now() + RELOAD_MAX;
        let mut is_in_force = self.request_restore_command().await?;
        while !is_in_force && os::now() < until {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            is_in_force = self.request_restore_command().await?;
        }
        let end = match self.report.resource.position {
            None => self.wait_for_wal_end().await.ok(),
            known => known,
        };
        if let Some(end) = end {
            self.await_replay(end).await?;
        }
        let armed = match is_in_force {
            true => spawn_blocking(move || keep::arm(&data_dir, end)).await?,
            false => Err(std::io::Error::other("the server does not reload its configuration")),
        };
        if let Err(why) = armed {
            keep::disarm(&self.setup.config.data_dir)?;
            let what = format!("cannot restore the unlogged tables: {why}");
            if is_required {
                return failed(what);
            }
            self.report.note_found(what, emptied);
        }
        Ok(())
    }
}
