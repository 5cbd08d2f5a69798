//! Clones the upstream into this node's data directory, separate WAL directory and tablespaces. The
//! clone is staged inside each of these directories, so they may be mount points or have a parent
//! owned by another user. The old data stays in place, and its server keeps running, until the
//! clone is complete.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_model::Span;
use quorate_os as os;
use quorate_os::FolderId;
use quorate_os::files::{is_mount_point, is_other_users_directory, remove};
use quorate_os::mounts::is_left_alone;
use quorate_pgdata::control::control_file;
use quorate_pgdata::directory;

use super::configuration;
use super::unfinished::{self, Exchange, Unfinished};
use crate::failure::{Done, Failed, failed};
use crate::lifecycle::data_identity::DataState;
use crate::setup::Setup;

/// The subdirectory of each destination in which the clone is staged.
pub(crate) const NEXT: &str = "quorate.cloning";
/// The subdirectory of each destination that holds the old data until the clone is in place.
pub(crate) const OLD: &str = "quorate.old";
/// The server's subdirectories of the data directory (PostgreSQL manual, "Database File Layout"),
/// except those that it recreates at every start.
pub(crate) const SERVERS: [&str; 15] = [
    "base",
    "global",
    "pg_commit_ts",
    "pg_dynshmem",
    "pg_logical",
    "pg_multixact",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat",
    "pg_subtrans",
    "pg_tblspc",
    "pg_twophase",
    "pg_xact",
];
/// How often progress is reported.
pub(crate) const SHOWN_EVERY: Duration = Duration::from_secs(1);

impl Exchange {
    /// The exchange that an earlier agent process has begun, if its clone is still there.
    pub(crate) fn interrupted(setup: &Setup) -> Result<Option<Self>, Failed> {
        let Some(Unfinished::Exchange(exchange)) = unfinished::read(setup) else {
            return Ok(None);
        };
        let data_dir = &setup.config.data_dir;
        let places = [data_dir.join(NEXT), data_dir.clone()];
        // An older agent did not record the clone's identity.
        let begun = || !exchange.out || places[0].exists();
        let is_copy =
            |found: &FolderId| exchange.copy.map_or_else(begun, |copy| found.outlives(&copy));
        if !places.iter().filter_map(|place| control_file(place)).any(|found| is_copy(&found)) {
            // An empty directory may be a volume that is not mounted yet, so keep the marker in
            // that case.
            if directory::has_data(data_dir) {
                tracing::warn!(
                    "the staged clone and its directory are gone: checking the existing data \
                     instead"
                );
                unfinished::remove(setup)?;
            }
            return Ok(None);
        }
        Ok(Some(exchange))
    }

    /// Moves the old data out and the clone in.
    pub(crate) fn complete(mut self, setup: &Setup, data: &mut DataState) -> Done {
        nothing_mounted(&self.folders)?;
        data.note_copy(setup, &setup.config.data_dir.join(NEXT));
        let disks = Disks::of(&self.folders)?;
        if self.out {
            if let Some(away) = self.folders.iter().find(|f| !f.join(NEXT).exists()) {
                return failed(format!(
                    "part of the clone is missing from {}: is that volume mounted?",
                    away.display()
                ));
            }
            for directory in &self.folders {
                let alone = *directory == setup.config.data_dir;
                move_out(directory, &self.stays, alone)?;
            }
            disks.flush()?;
            self.out = false;
            unfinished::write(setup, &Unfinished::Exchange(self.clone()))?;
        }
        for directory in &self.folders {
            move_in(directory)?;
        }
        configuration::put_back(&setup.config.data_dir, &setup.state_dir)?;
        disks.flush()?;
        quorate_pgclient::corruption::clear(&setup.state_dir)?;
        unfinished::remove(setup)?;
        // The clone is in place. Leftover old data only uses disk space, and the next clone retries
        // the removal.
        if let Err(error) = sweep(&self.folders) {
            tracing::warn!("could not remove the old data after the clone: {error}");
        }
        Ok(())
    }
}

/// Formats the progress, rate and remaining time from a `pg_basebackup` or `pg_rewind` line such as
/// `4096/131072 kB (3%), 0/1 tablespace`.
pub(crate) fn progress(line: &str, passed: Span) -> Option<String> {
    // pgBackRest prints "restore file PATH (8KB, 45.12%) checksum ...".
    if let Some((before, _)) = line.rsplit_once("%)").filter(|_| line.contains("restore file ")) {
        return Some(format!("{} %", before.rsplit(' ').next()?));
    }
    let (done, rest) = line.split_once('/')?;
    let (all, rest) = rest.split_once(" kB (")?;
    let (done, all): (u64, u64) = (done.trim().parse().ok()?, all.parse().ok()?);
    let percent = rest.split_once('%')?.0;
    let seconds = passed.as_millis() / 1_000;
    let pace = done.checked_div(seconds).filter(|pace| *pace > 0);
    let left = pace.map_or(String::new(), |pace| {
        let left = Span::secs(all.saturating_sub(done) / pace);
        format!(", {} MiB/s, about {left} left", pace >> 10)
    });
    Some(format!("{} of {} MiB ({percent} %){left}", done >> 10, all >> 10))
}

/// Fails if a mount point is in the way. A clone cannot replace a mounted volume, and a volume
/// below a replaced directory would be moved with it and emptied. The first of `directories` is the
/// data directory, in which everything is replaced except top-level mount points.
pub(crate) fn nothing_mounted(directories: &[PathBuf]) -> Done {
    for (i, directory) in directories.iter().enumerate() {
        for mount in os::mounts::below(directory) {
            let mut parts = mount.iter();
            let Some(first) = parts.next() else { continue };
            let name = first.to_string_lossy();
            let top = parts.next().is_none();
            let owner = |path: &Path| path.metadata().map(|found| found.uid()).ok();
            let goes = match i {
                _ if is_left_alone(&name) => false,
                0 if top => SERVERS.contains(&&*name),
                // A directory owned by another user is not replaced either.
                0 => {
                    let above = directory.join(first);
                    !is_mount_point(&above) && owner(&above) == owner(directory)
                }
                _ => name.starts_with("PG_") || directory::is_of_the_log(&name),
            };
            if goes {
                return failed(format!(
                    "{} is a mount point in a directory that the clone replaces: nothing was \
                     changed. Mount that volume outside {} (as a tablespace if it holds \
                     database files), or unmount it during the clone",
                    directory.join(&mount).display(),
                    directory.display()
                ));
            }
        }
    }
    Ok(())
}

/// Removes the leftovers of earlier clones.
pub(crate) fn sweep(directories: &[PathBuf]) -> std::io::Result<()> {
    for leftover in directories.iter().flat_map(|f| [f.join(NEXT), f.join(OLD)]) {
        // A volume may have been mounted since the earlier check, and would be emptied.
        if let Some(mount) = os::mounts::below(&leftover).first() {
            let mount = leftover.join(mount);
            let why = format!(
                "{} is mounted inside data that a clone replaced: unmount it",
                mount.display()
            );
            return Err(std::io::Error::other(why));
        }
        if leftover.exists() {
            std::fs::remove_dir_all(leftover)?;
        }
    }
    Ok(())
}

/// Open handles on the file systems of some directories. Flushing reports any write error since
/// they were opened (`syncfs(2)`, Linux 5.8; `sync(2)` reports nothing).
pub(crate) struct Disks(Vec<(PathBuf, std::fs::File)>);

impl Disks {
    pub(crate) fn of(directories: &[PathBuf]) -> std::io::Result<Self> {
        let open = |f: &PathBuf| Ok((f.clone(), std::fs::File::open(f)?));
        directories.iter().map(open).collect::<std::io::Result<_>>().map(Self)
    }

    pub(crate) fn flush(&self) -> Done {
        for (directory, file) in &self.0 {
            quorate_os::sys::sync_file_system(file).map_err(|error| {
                Failed::new(format!(
                    "could not flush the clone to {} ({error}): the old data is kept; check that \
                     disk",
                    directory.display()
                ))
            })?;
        }
        Ok(())
    }
}

/// Moves the old data in `directory` to `OLD`. `alone` means that the directory holds only the
/// database and its configuration. In other directories only WAL and entries that the clone
/// replaces are moved, so files of other versions or users stay.
fn move_out(directory: &Path, stays: &[String], alone: bool) -> std::io::Result<()> {
    let (old, next) = (directory.join(OLD), directory.join(NEXT));
    std::fs::create_dir_all(&old)?;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let text = name.to_string_lossy();
        let server = text == NEXT || text == OLD || stays.iter().any(|s| *s == text);
        let goes = alone || directory::is_of_the_log(&text) || next.join(&name).exists();
        if goes && !server && !is_left_alone(&text) && !is_mount_point(&entry.path()) {
            match std::fs::rename(entry.path(), old.join(&name)) {
                Err(e) if is_other_users_directory(&entry, &e) => {
                    tracing::info!(
                        "{}: not moved, it belongs to another user",
                        entry.path().display()
                    );
                }
                done => done.map_err(|e| at(&entry.path(), &e))?,
            }
        }
    }
    Ok(())
}

/// Adds the path to an I/O error.
fn at(path: &Path, error: &std::io::Error) -> std::io::Error {
    std::io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn move_in(directory: &Path) -> std::io::Result<()> {
    let next = directory.join(NEXT);
    if !next.exists() {
        let mut found = std::fs::read_dir(directory)?.flatten();
        // Either the clone was already moved in, or the volume is not mounted.
        if found.all(|e| is_left_alone(&e.file_name().to_string_lossy())) {
            let why = format!("{} is empty: is its volume mounted?", directory.display());
            return Err(std::io::Error::other(why));
        }
        return Ok(());
    }
    for entry in std::fs::read_dir(&next)? {
        let entry = entry?;
        let to = directory.join(entry.file_name());
        if is_mount_point(&to) {
            tracing::info!("{}: keeping the local version", to.display());
            remove(&entry.path())?;
            continue;
        }
        match std::fs::rename(entry.path(), &to) {
            // A directory that was not moved out is still there.
            Err(e) if e.kind() == std::io::ErrorKind::DirectoryNotEmpty => {
                tracing::info!("{}: keeping the local version", to.display());
                std::fs::remove_dir_all(entry.path())?;
            }
            done => done.map_err(|e| at(&to, &e))?,
        }
    }
    std::fs::remove_dir(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rebuild::destinations::tests::top;
    use tokio::sync::watch;

    #[test]
    fn a_clone_reports_its_progress_and_remaining_time() {
        let line = "  2097152/8388608 kB (25%), 0/1 tablespace";
        let message = progress(line, Span::secs(20)).unwrap();
        assert_eq!(message, "2048 of 8192 MiB (25 %), 102 MiB/s, about 1 min 00 s left");
        assert_eq!(progress(line, Span::ZERO).unwrap(), "2048 of 8192 MiB (25 %)");
        assert_eq!(progress("waiting for checkpoint", Span::secs(1)), None);
    }

    #[test]
    fn an_interrupted_directory_swap_is_resumed() {
        let (_top, data) = top();
        std::fs::create_dir_all(data.join(NEXT)).unwrap();
        for (place, text) in
            [("PG_VERSION", "old"), ("gone", "old"), ("quorate.cloning/PG_VERSION", "new")]
        {
            std::fs::write(data.join(place), text).unwrap();
        }
        std::fs::create_dir(data.join("pg_wal")).unwrap();
        let stays = ["pg_wal".to_owned()];
        // Each phase can be interrupted and repeated.
        move_out(&data, &stays, true).unwrap();
        move_out(&data, &stays, true).unwrap();
        assert!(!data.join("PG_VERSION").exists() && data.join("pg_wal").exists());
        move_in(&data).unwrap();
        move_in(&data).unwrap();
        assert_eq!(std::fs::read_to_string(data.join("PG_VERSION")).unwrap(), "new");
        sweep(std::slice::from_ref(&data)).unwrap();
        assert!(!data.join("gone").exists() && !data.join(OLD).exists());
    }

    /// A tablespace volume may also hold another version's files, and a WAL volume may hold a
    /// backup.
    #[test]
    fn only_cloned_entries_of_a_shared_directory_are_swapped() {
        let (top, _) = top();
        let space = top.path().join("space");
        for name in ["PG_14_1/old", "PG_17_2/old", "backup/old", "quorate.cloning/PG_17_2/new"] {
            std::fs::create_dir_all(space.join(name)).unwrap();
        }
        for name in ["000000010000000000000007", "00000002.history"] {
            std::fs::write(space.join(name), "").unwrap();
        }
        move_out(&space, &[], false).unwrap();
        move_in(&space).unwrap();
        sweep(std::slice::from_ref(&space)).unwrap();
        let mut found: Vec<_> =
            std::fs::read_dir(&space).unwrap().map(|e| e.unwrap().file_name()).collect();
        found.sort();
        assert_eq!(found, ["PG_14_1", "PG_17_2", "backup"]);
        assert!(space.join("PG_17_2/new").exists() && !space.join("PG_17_2/old").exists());
        // Resuming fails while the volume is not mounted.
        std::fs::remove_dir_all(&space).unwrap();
        std::fs::create_dir(&space).unwrap();
        assert!(move_in(&space).unwrap_err().to_string().contains("is its volume mounted"));
    }

    #[test]
    fn an_interrupted_exchange_moves_nothing_until_every_volume_has_its_part() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let mut data = DataState::new(watch::channel(Default::default()).1);
        let data_dir = &setup.config.data_dir;
        let space = root.path().join("space");
        std::fs::create_dir(&space).unwrap();
        for (directory, contents) in [(data_dir.clone(), "old"), (data_dir.join(NEXT), "new")] {
            std::fs::create_dir_all(directory.join("global")).unwrap();
            std::fs::write(directory.join("global/pg_control"), contents).unwrap();
        }
        let copy = control_file(&data_dir.join(NEXT));
        let begun = Exchange {
            out: true,
            copy,
            folders: vec![data_dir.clone(), space.clone()],
            stays: vec![],
        };
        unfinished::write(&setup, &Unfinished::Exchange(begun)).unwrap();
        let mut resume = || {
            let done = Exchange::interrupted(&setup).unwrap().unwrap().complete(&setup, &mut data);
            (done.is_ok(), std::fs::read_to_string(data_dir.join("global/pg_control")).unwrap())
        };
        assert_eq!(resume(), (false, "old".into()));
        std::fs::create_dir(space.join(NEXT)).unwrap();
        assert_eq!(resume(), (true, "new".into()));
        assert_eq!(Exchange::interrupted(&setup).unwrap(), None);
    }
}
