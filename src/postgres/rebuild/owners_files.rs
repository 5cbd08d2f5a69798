//! Moves the owner's files out of the data directory before a rewind or a clone deletes them. They go beside
//! the diverged WAL, and are never removed from there. If they cannot be copied there, they stay on their volume, in
//! a hidden directory that only a clone leaves alone.

use std::collections::BTreeSet;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use quorate_config::real;
use quorate_model::text::visible;
use quorate_model::wording::joined;
use quorate_os as os;
use quorate_os::files::is_mount_point;
use quorate_os::mounts::is_left_alone;
use quorate_pgdata::directory;

use super::clone::{NEXT, OLD, SERVERS};
use super::{configuration, diverged_wal};
use crate::backup::marker::{ASIDE, inside};
use crate::failure::{Done, Failed, failed};
use crate::monitor::server_log;
use crate::report::Report;
use crate::setup::Setup;

/// The other names that PostgreSQL, its programs and the agent use in the data directory.
const NAMES: [&str; 23] = [
    "PG_VERSION",
    "autoprewarm.blocks",
    "autoprewarm.blocks.tmp",
    "backup_label",
    "backup_label.old",
    "backup_manifest",
    "current_logfiles",
    "logrotate",
    "pg_stat_tmp",
    "pg_wal",
    "postmaster.opts",
    "postmaster.pid",
    "promote",
    "recovery.signal",
    "standby.signal",
    "tablespace_map",
    "tablespace_map.old",
    "quorate.next",
    "quorate.stray",
    "quorate-recovery.conf",
    "quorate-recovery.hba",
    "RECOVERYHISTORY",
    "RECOVERYXLOG",
];
/// The endings, other than numbers, of the files below PostgreSQL's own directories.
const EXTENSIONS: [&str; 6] = ["init", "map", "snap", "spill", "stat", "tmp"];
/// The name of a directory begins with this until the rebuild has ended.
const PENDING: &str = "pending-";
/// How many files a record names.
const NAMED_MAX: usize = 5;

/// The work of a cancelled step goes on in its thread, and must end before the next step's begins.
static MOVING: Mutex<()> = Mutex::new(());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rebuild {
    Rewind,
    /// It leaves hidden files where they are.
    Clone,
}

/// Whether the name is no owner's, in the data directory or on another volume.
fn is_reserved(name: &str) -> bool {
    NAMES.iter().chain(&[NEXT, OLD, ASIDE, "lost+found"]).any(|known| name == *known)
        || ["pgsql_tmp", ".s.PGSQL."].iter().any(|prefix| name.starts_with(prefix))
}

/// Whether PostgreSQL or the agent has this name for an entry of a WAL directory or a tablespace's.
pub(crate) fn is_known_on_a_volume(name: &str) -> bool {
    let is_version = |rest: &str| rest.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
    directory::is_of_the_log(name)
        || is_reserved(name)
        || name.strip_prefix("PG_").is_some_and(is_version)
}

/// The files below one of PostgreSQL's directories whose ending shows that they are not the server's.
fn unknown_files(directory: &Path) -> Vec<PathBuf> {
    let is_foreign = |end: &str| end.contains(char::is_alphabetic) && !EXTENSIONS.contains(&end);
    let mut found = vec![];
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if is_reserved(&name) {
            continue;
        } else if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            found.extend(unknown_files(&entry.path()));
        } else if name.rsplit_once('.').is_some_and(|(_, end)| is_foreign(end)) {
            found.push(entry.path());
        }
    }
    found
}

fn is_readable(path: &Path) -> bool {
    rustix::fs::access(path, rustix::fs::Access::READ_OK) != Err(rustix::io::Errno::ACCESS)
}

fn entries(directory: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    all.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
}

/// The files and links at or below `roots`, except those on other volumes or below one of `skipped`.
fn walk(mut roots: Vec<PathBuf>, skipped: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let mut found = vec![];
    while let Some(path) = roots.pop() {
        let Ok(kind) = path.symlink_metadata().map(|found| found.file_type()) else { continue };
        if skipped.contains(&path) || is_mount_point(&path) {
            continue;
        } else if kind.is_dir() {
            roots.extend(entries(&path).map(|(_, path)| path));
        } else if kind.is_file() || kind.is_symlink() {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// The files that `rebuild` would delete or overwrite, and that belong neither to the database nor to the
/// configuration or the server log, which are saved separately. The paths are relative to the data directory.
fn find(data_dir: &Path, config_file: Option<&Path>, rebuild: Rebuild) -> Vec<PathBuf> {
    let own = configuration::own(data_dir, config_file);
    let log = server_log::collected(data_dir).and_then(|file| Some(real(file.parent()?)));
    let data_dir = &real(data_dir);
    let is_known = |name: &str| {
        SERVERS.contains(&name)
            || is_reserved(name)
            || rebuild == Rebuild::Clone && is_left_alone(name)
    };
    let is_database = |name: &str| name.parse::<u32>().is_ok() || name.starts_with("pgsql_tmp");
    let wal = data_dir.join("pg_wal");
    let is_wal_inside = !wal.is_symlink() && !is_mount_point(&wal);
    let roots = entries(data_dir)
        .filter(|(name, _)| !is_known(name))
        .chain(entries(&data_dir.join("base")).filter(|(name, _)| !is_database(name)))
        .chain(entries(&wal).filter(|(name, _)| is_wal_inside && !is_known_on_a_volume(name)));
    // A tablespace or the WAL may be in a subdirectory of any name.
    let volumes = entries(&data_dir.join("pg_tblspc")).map(|(_, link)| link).chain([wal.clone()]);
    let mut skipped: BTreeSet<PathBuf> = volumes
        .flat_map(|link| entries(&real(&link)))
        .filter_map(|(name, path)| is_known_on_a_volume(&name).then_some(path))
        .collect();
    let logs = log.iter().filter(|log| *log != data_dir).flat_map(|log| entries(log));
    skipped.extend(logs.map(|(_, path)| path).filter(|path| path.is_file()));
    let spaces = entries(&data_dir.join("pg_tblspc")).flat_map(|(_, link)| entries(&link));
    let spaces = spaces.filter(|(name, _)| is_known_on_a_volume(name) && !is_reserved(name));
    let servers =
        SERVERS.iter().map(|name| data_dir.join(name)).chain(spaces.map(|(_, path)| path));
    let roots =
        roots.map(|(_, path)| path).chain(servers.flat_map(|directory| unknown_files(&directory)));
    let mut found = walk(roots.collect(), &skipped);
    found.dedup();
    let relative = found.iter().filter_map(|path| path.strip_prefix(data_dir).ok());
    let is_kept = |path: &Path| own.contains(path) && is_readable(&data_dir.join(path));
    relative.filter(|path| !is_kept(path)).map(Path::to_owned).collect()
}

/// Whether a rewind could save the owner's files outside the data directory.
pub(crate) async fn allow_a_rewind(setup: &Setup) -> Result<bool, Failed> {
    let setup = setup.clone();
    let check = move || {
        let (data_dir, main) = (&setup.config.data_dir, setup.config.current_config_file());
        let paths = find(data_dir, main.as_deref(), Rebuild::Rewind);
        paths.is_empty() || directory_for(&setup, data_dir, &paths).is_some()
    };
    Ok(tokio::task::spawn_blocking(check).await?)
}

/// Moves the owner's files out of the stopped server's data directory.
///
/// # Errors
/// If one cannot be saved. The caller must then not delete anything.
pub(crate) async fn save(setup: &Setup, rebuild: Rebuild) -> Done {
    let data_dir = &setup.config.data_dir;
    move_aside(setup, data_dir, rebuild, {
        let (data_dir, main) = (data_dir.clone(), setup.config.current_config_file());
        move || find(&data_dir, main.as_deref(), rebuild)
    })
    .await
}

/// Moves the WAL that lost data has left in `directory`.
pub(crate) async fn save_wal(setup: &Setup, directory: &Path) -> Done {
    let names =
        entries(directory).filter(|(name, path)| directory::is_of_the_log(name) && path.is_file());
    let names = Vec::from_iter(names.map(|(name, _)| name.into()));
    move_aside(setup, directory, Rebuild::Clone, || names).await
}

async fn move_aside(
    setup: &Setup,
    from: &Path,
    rebuild: Rebuild,
    paths: impl FnOnce() -> Vec<PathBuf> + Send + 'static,
) -> Done {
    let (setup, from) = (setup.clone(), from.to_owned());
    let work = move || {
        let _only = MOVING.lock().unwrap_or_else(PoisonError::into_inner);
        let paths = paths();
        if paths.is_empty() {
            return Ok(());
        }
        let name = format!("{PENDING}{}", os::wall().rfc3339().replace(':', ""));
        let into = match directory_for(&setup, &from, &paths) {
            Some(directory) => directory.join(name),
            None if rebuild == Rebuild::Clone => inside(&from, &name),
            None => return failed("the owner's files cannot leave the data directory"),
        };
        tracing::warn!(
            "moving {} files from {} to {}",
            paths.len(),
            from.display(),
            into.display()
        );
        for path in paths {
            move_file(&from.join(&path), &into.join(&path)).map_err(|error| {
                Failed::new(format!(
                    "cannot save {} in {} before the rebuild: {error}. Move it elsewhere",
                    from.join(&path).display(),
                    into.display()
                ))
            })?;
        }
        Ok(os::sys::sync_file_system(&fs::File::open(into)?)?)
    };
    tokio::task::spawn_blocking(work).await?
}

/// Where the files can go outside `from`. Prefers the same volume, where they need no space and no permission.
fn directory_for(setup: &Setup, from: &Path, paths: &[PathBuf]) -> Option<PathBuf> {
    let is_usable = |directory: &PathBuf| {
        os::mounts::of(directory) == os::mounts::of(from) && fs::create_dir_all(directory).is_ok()
    };
    let places = diverged_wal::directories(&setup.state_dir, &setup.config.data_dir);
    places.into_iter().find(is_usable).or_else(|| {
        let size = |path: PathBuf| {
            Some(path.symlink_metadata().ok().filter(|_| is_readable(&path))?.len())
        };
        let bytes = paths.iter().map(|path| size(from.join(path))).sum::<Option<u64>>()?;
        diverged_wal::directory_for(setup, bytes).ok()
    })
}

fn move_file(from: &Path, to: &Path) -> io::Result<()> {
    // Only the server's user could reach them in the data directory.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(to.parent().unwrap_or(to))?;
    let moved = match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            match fs::read_link(from) {
                Ok(target) => symlink(target, to)?,
                Err(_) => _ = fs::copy(from, to)?,
            }
            os::sys::sync_file_system(&fs::File::open(to.parent().unwrap_or(to))?)?;
            fs::remove_file(from)
        }
        renamed => renamed,
    };
    match moved {
        // It is in another user's directory, where the rebuild cannot delete it either.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        moved => moved,
    }
}

/// After a rebuild, drops the saved files that the new data has too, and records the others.
pub(crate) fn record(setup: &Setup, report: &mut Report) -> io::Result<()> {
    let data_dir = &setup.config.data_dir;
    let places = diverged_wal::directories(&setup.state_dir, data_dir);
    let hidden = ["", "pg_wal"].map(|volume| data_dir.join(volume).join(ASIDE));
    for (name, pending) in places.iter().chain(&hidden).flat_map(|place| entries(place)) {
        let Some((prefix, time)) = name.split_once(PENDING) else { continue };
        let mut kept = vec![];
        for saved in walk(vec![pending.clone()], &BTreeSet::new()) {
            let path = saved.strip_prefix(&pending).unwrap_or(&saved);
            if is_small(&saved)
                && diverged_wal::are_alike(&saved, &data_dir.join(path)).unwrap_or(false)
            {
                fs::remove_file(&saved)?;
            } else {
                kept.push(visible(&path.to_string_lossy()).into_owned());
            }
        }
        if kept.is_empty() {
            fs::remove_dir_all(&pending)?;
            continue;
        }
        let directory = pending.with_file_name(format!("{prefix}files-{time}"));
        fs::rename(&pending, &directory)?;
        let more = kept.len().saturating_sub(NAMED_MAX);
        kept.truncate(NAMED_MAX);
        kept.extend((more > 0).then(|| format!("and {more} more")));
        report.note_found(
            format!("the rebuild would have deleted {}", joined(kept, ", ")),
            format!(
                "moved to {}; delete that directory when it is no longer needed",
                directory.display()
            ),
        );
    }
    Ok(())
}

/// Whether comparing the file would not delay the server's start.
fn is_small(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.is_file() && found.len() <= 16 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(directory: &Path, paths: &[&str], text: &str) {
        for path in paths.iter().map(|path| directory.join(path)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    #[test]
    fn only_files_of_the_owner_are_moved() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = root.path();
        let owners = [
            "backups/2019.sql",
            "base/5/dump.sql",
            "base/old.tar",
            "fast/dump",
            "global/roles.sql",
            "log/archive/2019.gz",
            "pg_dump.out",
            "pg_tblspc/1/PG_15_1/5/x.csv",
            "pg_wal/PG_dump.sql",
            "postmaster.log",
            "quorate-before-upgrade.dump",
            "quorate.conf",
        ];
        fs::create_dir_all(data_dir.join("pg_tblspc")).unwrap();
        fs::create_dir(data_dir.join("fast")).unwrap();
        symlink(data_dir.join("fast"), data_dir.join("pg_tblspc/1")).unwrap();
        write(data_dir, &owners, "");
        let others = [
            "PG_VERSION",
            "base/5/1259.1",
            "base/5/pg_filenode.map",
            "fast/PG_15_1/5/16384",
            "log/a.log",
            "pg_hba.conf",
            "pg_wal/000000010000000000000002",
            "pg_xact/0000",
            "postmaster.opts",
            ".pgpass",
        ];
        write(data_dir, &others, "");
        write(data_dir, &["current_logfiles"], "stderr log/a.log\n");
        assert_eq!(find(data_dir, None, Rebuild::Clone), owners.map(PathBuf::from));
        assert_eq!(find(data_dir, None, Rebuild::Rewind)[0], Path::new(".pgpass"));
    }

    #[tokio::test]
    async fn a_file_is_kept_and_named_unless_the_new_data_has_it_too() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let data_dir = &setup.config.data_dir;
        write(data_dir, &["backups/2019.dump", "changed", "same"], "old");
        save(&setup, Rebuild::Rewind).await.unwrap();
        write(data_dir, &["same"], "old");
        write(data_dir, &["changed"], "new");
        let mut report = Report::default();
        record(&setup, &mut report).unwrap();
        record(&setup, &mut report).unwrap();
        let [found] = &report.facts.found[..] else { panic!("{:?}", report.facts.found) };
        assert!(found.what.ends_with("deleted backups/2019.dump, changed"), "{}", found.what);
        let saved = walk(vec![setup.state_dir.join("forks")], &BTreeSet::new());
        let texts = Vec::from_iter(saved.iter().map(|path| fs::read_to_string(path).unwrap()));
        assert_eq!(texts, ["old", "old"]);
    }
}
