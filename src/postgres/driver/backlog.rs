//! Keeps the WAL that a former primary has not archived.

use std::path::PathBuf;

use quorate_model::{Span, TimelineHistory};
use quorate_os as os;
use quorate_pgdata::control::Control;
use quorate_pgdata::wal;

use super::Driver;
use crate::archive::backlog::{DIRECTORY, DIVERGED_WAL_RESERVE, is_part_of, log, set_aside};
use crate::failure::{Done, Failed, failed};
use crate::lifecycle::data_identity::DataState;
use crate::rebuild::diverged_wal;
use crate::replication::slots::KEPT_ANYWAY;
use crate::report::Report;
use crate::setup::Setup;

/// The time limit for setting WAL aside, because commits may be waiting for this standby.
pub(crate) const ASIDE_MAX: Span = Span::secs(60);

impl Driver {
    /// Sets unarchived WAL aside before this node follows `history`. A failure is reported but does
    /// not stop the node from following, because commits may be waiting for it.
    pub(super) async fn keep_backlog(&mut self, history: &TimelineHistory) {
        if let Err(why) = self.set_backlog_aside(history).await {
            self.report.note_found_once(
                "could not save unarchived WAL: take a new base backup".into(),
                why.0.into(),
            );
        }
    }

    pub(super) async fn set_backlog_aside(&mut self, history: &TimelineHistory) -> Done {
        if set_all_aside(&self.setup, &mut self.report, &self.data, history).await? {
            // The periodic checks archive it.
            self.downstream.slots.checked = None;
        }
        Ok(())
    }
}

/// Sets aside the WAL of `history` that is not archived. Returns whether there was any.
pub(crate) async fn set_all_aside(
    setup: &Setup,
    report: &mut Report,
    data: &DataState,
    history: &TimelineHistory,
) -> Result<bool, Failed> {
    let data_dir = setup.config.data_dir.clone();
    let Some(own) = data.expected.borrow().own else { return Ok(false) };
    let mut names = wal::unarchived(&data_dir);
    if names.is_empty() {
        return Ok(false);
    }
    let Control { segment_bytes: size, redo, .. } =
        Control::read(&setup.programs, &data_dir).await?;
    names.retain(|name| is_part_of(history, own, name, size) && log(&data_dir, name).exists());
    // With archive_mode = always, the standbys have archived these files too.
    if names.is_empty() || setup.users_value("archive_mode").await? != "on" {
        return Ok(false);
    }
    // A manually promoted server may have written different WAL under the same names.
    if !data.compared_with(report, history).is_related() {
        return failed(format!(
            "WAL starting at {} is not archived, and the local data is not proven to be part \
             of the cluster's history",
            names[0]
        ));
    }
    let began = os::now();
    let places = diverged_wal::directories(&setup.state_dir, &data_dir);
    for name in &names {
        if os::now().since(began) > ASIDE_MAX {
            return failed(format!("WAL starting at {name} was not set aside within {ASIDE_MAX}"));
        }
        // The server does not need a file that the last checkpoint would have removed once
        // archived.
        let old = wal::begins(name, size).is_some_and(|at| at + size + KEPT_ANYWAY <= redo.0);
        let moved = |diverged: &PathBuf| {
            set_aside(&data_dir, &diverged.join(DIRECTORY), name, false).is_ok()
        };
        if !(old && places.iter().any(moved)) {
            set_aside(
                &data_dir,
                &diverged_wal::directory_for(setup, size + DIVERGED_WAL_RESERVE)?.join(DIRECTORY),
                name,
                true,
            )?;
        }
        // Do not make a vote wait for all the files.
        tokio::task::yield_now().await;
    }
    report.note_found(
        format!("{} WAL files were not archived when this node stopped being primary", names.len()),
        "kept until archive_command succeeds".into(),
    );
    Ok(true)
}
