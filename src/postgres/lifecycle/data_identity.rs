//! Identifies the local data: its system identifier, its timeline, and whether it has diverged. A
//! server found writable without a lease is stopped immediately and marked as a rogue primary,
//! because its WAL may reuse a timeline number that another node wrote.

use std::path::{Path, PathBuf};

use quorate_model::{DataFound, DataMark, Position, TimelineHistory};
use quorate_os as os;
use quorate_pgdata::control::{Control, control_file, system_identifier};
use quorate_pgdata::{directory, wal};
use tokio::sync::watch;

use super::resetwal;
use crate::failure::{Done, failed};
use crate::monitor::wal_fingerprint::{EXCHANGED, INTERVAL, WalFingerprints, matches, take};
use crate::process::ServerProcess;
use crate::report::Report;
use crate::roles::choice::Comparison;
use crate::setup::Setup;

/// The marker file of a server that was writable without a lease. It is inside the data directory,
/// so a clone or rewind removes it.
pub(crate) fn rogue_marker_path(data_dir: &Path) -> PathBuf {
    data_dir.join("quorate.stray")
}

impl DataState {
    /// Reads the identity of the data from disk. The flushed position is updated by polling.
    pub(crate) fn identify(&self, setup: &Setup, report: &mut Report) {
        let data_dir = &setup.config.data_dir;
        let mark = rogue_marker_path(data_dir);
        if self.expected.borrow().pardoned && mark.exists() {
            // Two operators signed an override that accepts this data as the cluster's history.
            match std::fs::remove_file(&mark) {
                Ok(()) => tracing::warn!(
                    "removed the rogue primary marker, as approved by two \
                    operators: {}",
                    mark.display()
                ),
                Err(error) => tracing::error!("{}: {error}", mark.display()),
            }
        }
        let known = &report.resource.data;
        report.resource.data = DataFound {
            system: system_identifier(data_dir),
            history: wal::newest_timeline(data_dir).map(|t| wal::history(data_dir, t)),
            rogue: mark.exists(),
            flushed: known.flushed,
            print: known.print,
            rebuilt: known.rebuilt,
        };
    }

    pub(crate) fn reject(&self, setup: &Setup, report: &mut Report, why: String) {
        tracing::error!("{why}");
        mark_rogue_primary(setup, &why);
        report.note_found(why, "diverged WAL is saved when the node is rebuilt".into());
        self.identify(setup, report);
    }

    /// Marks a stopped data directory that was opened for writing outside the agent since this node
    /// was last a standby.
    pub(crate) async fn mark_if_opened(&self, setup: &Setup, report: &mut Report) -> Done {
        let data_dir = setup.config.data_dir.clone();
        self.identify(setup, report);
        let pardoned = self.expected.borrow().pardoned;
        if report.resource.data.rogue || pardoned || data_dir.join("backup_label").exists() {
            return Ok(());
        }
        let (line, own) = {
            let expected = self.expected.borrow();
            (expected.history.as_ref().map(|l| l.timeline), expected.own)
        };
        // Until the cluster has a timeline, there is nothing to diverge from.
        if line.is_none() {
            return Ok(());
        }
        if let Some(at) = resetwal::reset_lsn(&data_dir) {
            self.reject(
                setup,
                report,
                format!(
                    "the WAL was reset at {at} (pg_resetwal): earlier WAL is lost, and this node's \
                 data is not accepted as the cluster's history"
                ),
            );
            return Ok(());
        }
        let control = Control::read(&setup.programs, &data_dir).await?;
        // Use the timeline of the WAL, not of the last checkpoint, which can come minutes after a
        // promotion, whether automatic or manual.
        let newest = report.resource.data.history.as_ref().map(|l| l.timeline);
        let wrote = own.is_some() && own == newest;
        if !control.was_standby() && !wrote {
            self.reject(
                setup,
                report,
                format!(
                    "the database was opened for writing, but not by this node as primary (control \
                 file state {:?} on timeline {}; started manually, or a backup of a primary): \
                 its data is not accepted as the cluster's history",
                    control.state,
                    newest.unwrap_or(control.checkpoint.timeline)
                ),
            );
        }
        Ok(())
    }

    pub(crate) fn compared_with<'a>(
        &'a self,
        report: &'a Report,
        history: &'a TimelineHistory,
    ) -> Comparison<'a> {
        Comparison { data: &report.resource.data, is_own_wal: !self.fingerprints.unknown, history }
    }
}

pub(crate) fn require_tablespaces(setup: &Setup) -> Done {
    let (data_dir, major) = (&setup.config.data_dir, setup.programs.major);
    match directory::missing_tablespace(data_dir, major) {
        None => Ok(()),
        Some(what) => failed(format!(
            "{what}: mount the volume, or bring the node back with an empty data directory; \
             the server is not started, because it would run as if the tablespace were empty"
        )),
    }
}

/// Fails if the data volume is not mounted. Data cloned into the bare mount point would be
/// hidden once the volume is mounted again.
pub(crate) fn require_volume(setup: &Setup) -> Done {
    let Some(volume) = setup.managed_server.missing_volume() else { return Ok(()) };
    failed(format!(
        "{} is empty, and its data was on the volume at {}, which is not mounted: mount it. \
         To store the data here instead, remove {} and the node is cloned again",
        setup.config.data_dir.display(),
        volume.display(),
        setup.managed_server.folders_file().display()
    ))
}

pub(crate) fn mark_rogue_primary(setup: &Setup, why: &str) {
    let mark = rogue_marker_path(&setup.config.data_dir);
    // Mark it even if it never wrote anything, because that cannot be verified.
    if let Err(error) = os::write_durably(&mark, format!("{}: {why}\n", os::wall().rfc3339())) {
        tracing::error!("{}: {error}", mark.display());
    }
}

/// The identity and condition of the data directory.
pub(crate) struct DataState {
    /// The data that this node's voter expects to find.
    pub(crate) expected: watch::Receiver<DataMark>,
    /// State of the WAL fingerprint checks.
    pub(crate) fingerprints: WalFingerprints,
    /// Size of the saved diverged WAL, in bytes.
    pub(crate) diverged_bytes: u64,
    pub(crate) kept_unlogged: Option<quorate_model::unlogged::KeptUnlogged>,
}

impl DataState {
    pub(crate) fn new(expected: watch::Receiver<DataMark>) -> Self {
        Self {
            expected,
            fingerprints: WalFingerprints::default(),
            diverged_bytes: 0,
            kept_unlogged: None,
        }
    }
}

impl DataState {
    /// Fingerprints the WAL at the flushed position, once a second while it advances.
    pub(crate) fn take_fingerprint(&mut self, setup: &Setup, report: &mut Report) {
        let now = os::now();
        let data = &report.resource.data;
        if let Some(flushed) = data.flushed
            && data.print.is_none_or(|fingerprint| fingerprint.at != flushed)
            && now.since(self.fingerprints.taken) >= INTERVAL
        {
            self.fingerprints.taken = now;
            let fingerprint = take(&setup.config.data_dir, flushed);
            report.resource.data.print = fingerprint.or(report.resource.data.print);
        }
    }

    /// Checks, once per server start, that the WAL matches this node's stored fingerprint.
    pub(crate) fn compare_wal(
        &mut self,
        setup: &Setup,
        report: &mut Report,
        server: &ServerProcess,
        replayed: Position,
    ) {
        let server = server.pid();
        let Some(had) = self.expected.borrow().print else { return };
        let line = report.resource.data.history.as_ref();
        // Shorter WAL (an older copy) and another timeline (foreign data) are reported elsewhere.
        let comparable = line.is_some_and(|l| l.continues(had.at)) && replayed.lsn >= had.at.lsn;
        if server.is_none()
            || self.fingerprints.compared == server
            || !comparable
            || report.resource.data.rogue
        {
            return;
        }
        self.fingerprints.compared = server;
        let pardoned = self.expected.borrow().pardoned;
        let data_dir = &setup.config.data_dir;
        let rebuilt = self.fingerprints.over.is_some()
            && self.fingerprints.over == control_file(data_dir).zip(Some(had));
        let differs =
            self.fingerprints.unknown || !rebuilt && matches(data_dir, &had) == Some(false);
        if !pardoned && differs {
            self.reject(
                setup,
                report,
                format!(
                    "the WAL is not the one this node had: its contents before {} differ (an older \
                 copy that was run manually, on the same timeline); this data is not accepted \
                 as the cluster's history",
                    had.at
                ),
            );
        }
    }

    /// Records which files are being checked. The server or a rewind must then open the same files.
    pub(crate) fn note_files(&mut self, setup: &Setup, report: &mut Report) {
        let data_dir = &setup.config.data_dir;
        // On an overlay file system (a container image), a file changes identity when it is first
        // opened for writing. Trigger that now, before the server does.
        let _ = std::fs::File::options().write(true).open(data_dir.join("global/pg_control"));
        let found = control_file(data_dir);
        if std::mem::replace(&mut self.fingerprints.judged, found) != found {
            // These positions described the previous data.
            (self.fingerprints.ends, self.fingerprints.gap) = (None, None);
            (report.resource.data.flushed, report.resource.data.print) = (None, None);
        }
    }

    /// Accepts a complete clone by its own control file, not by whatever is later found at its
    /// destination.
    pub(crate) fn note_copy(&mut self, setup: &Setup, copy: &Path) {
        // The control file may already have been moved into the data directory.
        self.fingerprints.judged = control_file(copy).or(control_file(&setup.config.data_dir));
    }

    /// Fails if the checked files were replaced. `directory`: the data directory as seen by the
    /// process that uses it.
    pub(crate) fn require_same_files(&self, directory: &Path) -> Done {
        match (self.fingerprints.judged, control_file(directory)) {
            (Some(judged), Some(used)) if judged != used => failed(EXCHANGED),
            _ => Ok(()),
        }
    }

    /// Whether the WAL is verified to be this node's. A rewind requires that, because it keeps
    /// everything before the point of divergence unchecked. The result is cached for these files,
    /// since recovery may recycle the fingerprinted segment.
    pub(crate) fn is_known_wal(&mut self, setup: &Setup) -> bool {
        let had = {
            let expected = self.expected.borrow();
            expected.print.filter(|_| !expected.pardoned)
        };
        let Some(had) = had else { return true };
        let data_dir = &setup.config.data_dir;
        let of = control_file(data_dir).zip(Some(had));
        if of.is_some() && self.fingerprints.proved == of {
            return true;
        }
        let known = matches(data_dir, &had) == Some(true);
        self.fingerprints.proved = of.filter(|_| known);
        known
    }

    /// Verifies the WAL before a server is started on these files.
    pub(crate) fn verify_wal(&mut self, setup: &Setup) {
        self.fingerprints.unknown = !self.is_known_wal(setup);
    }
}
