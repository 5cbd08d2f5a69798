//! Keeps unlogged relations from a clean stop until the next promotion.
//!
//! The agent starts every server as a standby, which empties them. So before such a start, `save` links
//! their files into a subdirectory. Before a promotion, `arm` checks that no WAL follows the shutdown
//! checkpoint. `recovery_end_command` then moves the files back, before any session can write.
//!
//! Just before that command, the server copies each init fork to its main fork. A session can read such a copy, as
//! `pg_prewarm` does, and its pages would stay in the shared buffers. So `arm` replaces the init forks with empty
//! files, and the same command moves the real ones back. `readers` ends the sessions that have opened a copy.
//!
//! They are all whole or all empty after a crash. Until that command has succeeded, the control file says
//! that the server is in recovery, so its next start empties them. Once a promotion has written its first
//! record, the saved files no longer pass the check.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use quorate_model::{NodeId, Position};
use quorate_os as os;
use quorate_os::files::remove;
use quorate_pgdata::conf::RESTORE;
use quorate_pgdata::control::Control;
use quorate_pgdata::{wal, wal_records};
use serde::{Deserialize, Serialize};

use super::pages::{self, Method};
use super::{database_directories, names_in, relations};
use crate::archive;

/// The subdirectory, in the data directory and in each database's. PostgreSQL, its tools and pgBackRest
/// skip names with this prefix.
pub(crate) const SAVED: &str = "pgsql_tmp.quorate";
/// Written last, so it stands for a complete set of files.
const MANIFEST: &str = "pgsql_tmp.quorate/manifest.json";
/// Lists the databases' directories, while the next promotion is to restore their files.
const ARMED: &str = "pgsql_tmp.quorate/armed";
/// An empty file on its way to replace an init fork.
const BLANK: &str = "pgsql_tmp.quorate-blank";
/// Exists while init forks are among the saved files.
const BLANKED: &str = "pgsql_tmp.quorate/blanked";
/// Names the successor that has been sent all the files.
const SENT: &str = "pgsql_tmp.quorate/sent";

/// The work of a cancelled step goes on in its thread, and must end before the next step's begins.
static WORKING: Mutex<()> = Mutex::new(());

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) system: String,
    /// The start of the shutdown checkpoint's record.
    pub(crate) checkpoint: Position,
    pub(crate) has_checksums: bool,
    /// The directories with saved files, and how many each has.
    pub(crate) databases: Vec<(PathBuf, usize)>,
    /// The first segment of each GiST index.
    pub(crate) gist: Vec<PathBuf>,
    /// The files are another node's, so the local control file may have an earlier checkpoint.
    #[serde(default)]
    pub(crate) is_fetched: bool,
}

/// The result of [`save`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Saved {
    Nothing,
    Files,
    /// The relation with this init fork has an access method that is not built in.
    Unsupported {
        init_fork: PathBuf,
        /// A table has data, and not only a sequence.
        has_rows: bool,
    },
}

/// The value of `recovery_end_command` that restores the files, and then runs the owner's command.
pub(crate) fn recovery_end_command(owners: &str) -> String {
    let own = format!("{RESTORE}; {} unlogged-readers || exit 127", archive::own_program());
    if owners.is_empty() { own } else { format!("{own}; {owners}") }
}

pub(crate) fn manifest(data_dir: &Path) -> Option<Manifest> {
    quorate_config::read_state(&data_dir.join(MANIFEST)).ok().flatten()
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Whether there are saved files, or leftovers of them.
pub(crate) fn exists(data_dir: &Path) -> bool {
    data_dir.join(SAVED).exists()
}

pub(crate) fn note_sent(data_dir: &Path, successor: &NodeId) -> io::Result<()> {
    // The successor may be primary by now, and the directory gone.
    std::fs::write(data_dir.join(SENT), successor.as_str())
        .or_else(|e| if exists(data_dir) { Err(e) } else { Ok(()) })
}

pub(crate) fn was_sent(data_dir: &Path, successor: &NodeId) -> bool {
    os::read_text(data_dir.join(SENT))
        .is_ok_and(|name| name.is_empty() || name == successor.as_str())
}

/// This node's own saved files.
pub(crate) struct OwnFiles {
    pub(crate) checkpoint: Position,
    /// Each file, and its usual path relative to the data directory.
    pub(crate) files: Vec<(PathBuf, PathBuf)>,
}

/// `None` if there are none, or they are a copy of another node's.
pub(crate) fn own_files(data_dir: &Path) -> io::Result<Option<OwnFiles>> {
    let Some(saved) = manifest(data_dir).filter(|saved| !saved.is_fetched) else { return Ok(None) };
    let mut files = vec![];
    for (database, _) in &saved.databases {
        let directory = data_dir.join(database).join(SAVED);
        let names = names_in(&directory)?.into_iter();
        files.extend(names.map(|name| (directory.join(&name), database.join(name))));
    }
    Ok((!files.is_empty()).then_some(OwnFiles { checkpoint: saved.checkpoint, files }))
}

/// It stays so only while the same server runs, and receives no WAL.
pub(crate) fn is_armed(data_dir: &Path) -> bool {
    data_dir.join(ARMED).exists()
}

/// Whether a promotion has moved all the files back.
pub(crate) fn is_restored(data_dir: &Path) -> bool {
    let is_empty = |(database, _): &(PathBuf, usize)| {
        names_in(&data_dir.join(database).join(SAVED)).is_ok_and(|names| names.is_empty())
    };
    is_armed(data_dir)
        && manifest(data_dir).is_some_and(|saved| saved.databases.iter().all(is_empty))
}

/// Makes the next promotion leave the saved files where they are.
pub(crate) fn disarm(data_dir: &Path) -> io::Result<()> {
    remove(&data_dir.join(ARMED))?;
    if !data_dir.join(BLANKED).exists() {
        return Ok(());
    }
    for database in database_directories(data_dir)? {
        let directory = data_dir.join(database);
        let saved = directory.join(SAVED);
        for number in relations(&names_in(&saved).unwrap_or_default()) {
            let name = format!("{number}_init");
            std::fs::rename(saved.join(&name), directory.join(&name))?;
            // Renaming does nothing if both names are links to one file.
            remove(&saved.join(name))?;
        }
        remove(&directory.join(BLANK))?;
        sync(&directory)?;
    }
    remove(&data_dir.join(BLANKED))
}

/// Puts the init forks among the saved files, and leaves empty files in their place. The names must stay, because
/// the server may have yet to fsync them.
fn blank_init_forks(data_dir: &Path, manifest: &Manifest) -> io::Result<()> {
    os::write_durably(&data_dir.join(BLANKED), "")?;
    for (database, _) in &manifest.databases {
        let directory = data_dir.join(database);
        let mut forks =
            Vec::from_iter(relations(&names_in(&directory)?).map(|it| format!("{it}_init")));
        forks.retain(|name| directory.join(name).metadata().is_ok_and(|file| file.len() > 0));
        for name in &forks {
            std::fs::hard_link(directory.join(name), directory.join(SAVED).join(name))?;
        }
        sync(&directory.join(SAVED))?;
        for name in &forks {
            File::create(directory.join(BLANK))?;
            std::fs::rename(directory.join(BLANK), directory.join(name))?;
        }
    }
    Ok(())
}

/// Removes the saved files.
pub(crate) fn discard(data_dir: &Path) -> io::Result<()> {
    let _working = WORKING.lock().unwrap_or_else(PoisonError::into_inner);
    remove_all(data_dir)
}

fn remove_all(data_dir: &Path) -> io::Result<()> {
    if !exists(data_dir) {
        return Ok(());
    }
    disarm(data_dir)?;
    remove(&data_dir.join(MANIFEST))?;
    sync(&data_dir.join(SAVED))?;
    for database in database_directories(data_dir)? {
        remove(&data_dir.join(database).join(SAVED))?;
    }
    remove(&data_dir.join(SAVED))
}

/// Replaces the saved files with those that `write` puts into the databases' subdirectories, or with none
/// if it fails.
pub(crate) fn replace(
    data_dir: &Path,
    write: impl FnOnce() -> io::Result<Manifest>,
) -> io::Result<()> {
    let _working = WORKING.lock().unwrap_or_else(PoisonError::into_inner);
    remove_all(data_dir)?;
    create(data_dir, write).inspect_err(|_| _ = remove_all(data_dir))
}

fn create(data_dir: &Path, write: impl FnOnce() -> io::Result<Manifest>) -> io::Result<()> {
    std::fs::create_dir(data_dir.join(SAVED))?;
    sync(data_dir)?;
    let manifest = write()?;
    for (database, _) in &manifest.databases {
        sync(&data_dir.join(database).join(SAVED))?;
        sync(&data_dir.join(database))?;
    }
    os::write_durably(&data_dir.join(MANIFEST), serde_json::to_string(&manifest)?)
}

/// Saves the unlogged relations of a stopped server that was shut down cleanly as primary. Files that were
/// saved for the same checkpoint, or fetched, stay if the server has only been a standby since.
pub(crate) fn save(data_dir: &Path, control: &Control) -> io::Result<Saved> {
    let _working = WORKING.lock().unwrap_or_else(PoisonError::into_inner);
    let is_current = |saved: Manifest| {
        let is_own = saved.checkpoint == control.checkpoint;
        saved.system == control.system
            && match saved.is_fetched {
                true => control.was_standby(),
                false => is_own && (control.was_standby() || control.is_clean_primary()),
            }
    };
    if manifest(data_dir).is_some_and(is_current) {
        return Ok(Saved::Files);
    }
    remove_all(data_dir)?;
    if !control.is_clean_primary() {
        return Ok(Saved::Nothing);
    }
    let (mut forks, mut gist, mut has_data) = (vec![], vec![], false);
    let (mut unsupported, mut has_rows) = (None, false);
    for database in database_directories(data_dir)? {
        let directory = data_dir.join(&database);
        let mut names = names_in(&directory)?;
        let numbers = BTreeSet::from_iter(relations(&names).map(str::to_owned));
        for number in &numbers {
            let init_fork = database.join(format!("{number}_init"));
            let is_filled = directory.join(number).metadata().is_ok_and(|main| main.len() > 0);
            match pages::method(&std::fs::read(data_dir.join(&init_fork))?) {
                Some(Method::Heap) => has_rows |= is_filled,
                Some(Method::Sequence) => has_data |= is_filled,
                Some(Method::Gist) if is_filled => gist.push(database.join(SAVED).join(number)),
                Some(_) => {}
                None => unsupported = Some(init_fork),
            }
        }
        let number_of = |name: &str| name.split(['_', '.']).next().unwrap_or_default().to_owned();
        names.retain(|name| !name.contains("_init") && numbers.contains(&number_of(name)));
        forks.extend((!names.is_empty()).then_some((database, names)));
    }
    match unsupported {
        _ if !has_data && !has_rows => return Ok(Saved::Nothing),
        Some(init_fork) => return Ok(Saved::Unsupported { init_fork, has_rows }),
        None => {}
    }
    create(data_dir, || {
        for (database, names) in &forks {
            let directory = data_dir.join(database);
            let saved = directory.join(SAVED);
            remove(&saved)?;
            std::fs::create_dir(&saved)?;
            for name in names {
                std::fs::hard_link(directory.join(name), saved.join(name))?;
            }
        }
        Ok(Manifest {
            system: control.system.clone(),
            checkpoint: control.checkpoint,
            has_checksums: control.has_checksums,
            databases: forks.into_iter().map(|(database, names)| (database, names.len())).collect(),
            gist,
            is_fetched: false,
        })
    })?;
    Ok(Saved::Files)
}

/// Makes the next promotion of the running standby restore the saved files. `end` is the end of its WAL.
///
/// # Errors
/// Why the files must not be restored. The tables are then empty after the promotion.
pub(crate) fn arm(data_dir: &Path, end: Option<Position>) -> io::Result<()> {
    let _working = WORKING.lock().unwrap_or_else(PoisonError::into_inner);
    disarm(data_dir)?;
    let saved =
        manifest(data_dir).ok_or(io::Error::other("their files were not saved completely"))?;
    let is_last_record = end.is_some_and(|end| {
        wal::newest_timeline(data_dir) == Some(saved.checkpoint.timeline)
            && wal_records::record_end(data_dir, saved.checkpoint) == Some(end)
    });
    if !is_last_record {
        return Err(io::Error::other(
            "the server has written or received WAL since they were saved",
        ));
    }
    let mut list = String::new();
    for (database, count) in &saved.databases {
        let directory = data_dir.join(database).join(SAVED);
        if names_in(&directory)?.len() != *count {
            return Err(io::Error::other(format!(
                "files are missing from {}",
                directory.display()
            )));
        }
        list += &format!("{}\n", database.display());
    }
    for first in saved.gist.iter().map(|first| data_dir.join(first)) {
        let later = (1..).map(|number| first.with_extension(number.to_string()));
        let mut block = 0;
        for segment in std::iter::once(first.clone()).chain(later.take_while(|it| it.exists())) {
            block += pages::reset_gist(&segment, block, saved.has_checksums)?;
        }
    }
    blank_init_forks(data_dir, &saved)?;
    os::write_durably(&data_dir.join(ARMED), list)
}
