//! Chooses the local directories for the parts of a clone: a separate WAL directory and each
//! tablespace.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_config::real;
use quorate_os as os;
use quorate_os::files::is_mount_point;
use quorate_os::mounts::is_left_alone;
use quorate_os::{FolderId, processes};

use super::clone::NEXT;
use super::owners_files::is_known_on_a_volume;
use super::volumes::Volumes;
use crate::backup::marker::ASIDE;
use crate::failure::{Done, Failed, failed};

/// The staging directory, within the clone, for tablespaces located inside the data directory.
pub(crate) const INSIDE: &str = "quorate.spaces";
/// The bytes that must remain free for the WAL written during the clone.
const RESERVE: u64 = 64 << 20;

/// A tablespace on the upstream, including the built-in ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Space {
    oid: String,
    pub(crate) bytes: u64,
    /// The location on the upstream; `None` if it is in the data directory.
    pub(crate) theirs: Option<PathBuf>,
}

pub(crate) const SPACES: &str = "SELECT oid, pg_tablespace_size(oid), pg_tablespace_location(oid) \
    FROM pg_tablespace";

pub(crate) fn spaces(message: &str) -> Option<Vec<Space>> {
    let space = |line: &str| {
        let mut parts = line.splitn(3, '|');
        let (oid, bytes, place) = (parts.next()?, parts.next()?.parse().ok()?, parts.next()?);
        let theirs = Some(PathBuf::from(place)).filter(|p| p.is_absolute());
        Some(Space { oid: oid.to_owned(), bytes, theirs })
    };
    message.lines().filter(|l| !l.is_empty()).map(space).collect()
}

/// The local directories for the parts of a clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Destinations {
    /// The WAL directory; `None` if it is an ordinary subdirectory of the data directory.
    pub(crate) wal: Option<PathBuf>,
    /// The location of each tablespace, by OID.
    pub(crate) spaces: BTreeMap<String, Home>,
}

/// The location of a tablespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Home {
    /// The path on the upstream.
    theirs: PathBuf,
    /// The path on this node.
    pub(crate) own: PathBuf,
    /// The path relative to the data directory, if the tablespace is inside it and is replaced with
    /// it.
    inside: Option<PathBuf>,
}

impl Home {
    /// The staging directory for this tablespace. One inside the data directory needs a separate
    /// place, because its final directory arrives empty with the base backup and `pg_basebackup`
    /// rejects an existing one.
    pub(crate) fn copy(&self, data_dir: &Path, oid: &str) -> PathBuf {
        match &self.inside {
            Some(_) => data_dir.join(NEXT).join(INSIDE).join(oid),
            None => self.own.join(NEXT),
        }
    }

    /// The `--tablespace-mapping` argument for `pg_basebackup`, with `=` in paths escaped.
    pub(crate) fn mapping(&self, data_dir: &Path, oid: &str) -> String {
        let quoted = |path: &Path| path.display().to_string().replace('=', "\\=");
        format!("{}={}", quoted(&self.theirs), quoted(&self.copy(data_dir, oid)))
    }

    /// Moves a tablespace inside the data directory to its place in the completed clone.
    pub(crate) fn settle(&self, data_dir: &Path, oid: &str) -> std::io::Result<()> {
        let Some(inside) = &self.inside else { return Ok(()) };
        let place = data_dir.join(NEXT).join(inside);
        std::fs::create_dir_all(&place)?;
        // The rename replaces the empty directory.
        std::fs::rename(self.copy(data_dir, oid), place)
    }
}

impl Destinations {
    /// The directories that each stage their own part of the clone, the data directory first.
    pub(crate) fn directories(&self, data_dir: &Path) -> Vec<PathBuf> {
        let spaces = self.spaces.values().filter(|home| home.inside.is_none());
        let spaces = spaces.map(|home| home.own.clone());
        std::iter::once(data_dir.to_owned()).chain(self.wal.clone()).chain(spaces).collect()
    }
}

/// Chooses and creates the local directories for a clone with the tablespaces `theirs`.
pub(crate) fn places(
    data_dir: &Path,
    theirs: &[Space],
    volumes: &Volumes,
) -> Result<Destinations, Failed> {
    let mut places = Destinations { wal: wal_elsewhere(data_dir)?, ..Destinations::default() };
    for space in theirs {
        let Some(there) = &space.theirs else { continue };
        let home = home(data_dir, &space.oid, there, volumes)?;
        if home.inside.is_none() {
            std::fs::create_dir_all(&home.own).map_err(|e| {
                Failed::new(format!(
                    "could not create tablespace directory {}: {e}",
                    home.own.display()
                ))
            })?;
        }
        places.spaces.insert(space.oid.clone(), home);
    }
    Ok(places)
}

/// The WAL directory, if `pg_wal` is a symbolic link or a mount point.
fn wal_elsewhere(data_dir: &Path) -> Result<Option<PathBuf>, Failed> {
    let wal = data_dir.join("pg_wal");
    if let Ok(target) = std::fs::read_link(&wal) {
        let directory = data_dir.join(target);
        std::fs::create_dir_all(&directory).map_err(|e| {
            Failed::new(format!("could not create WAL directory {}: {e}", directory.display()))
        })?;
        return Ok(Some(directory));
    }
    Ok(is_mount_point(&wal).then_some(wal))
}

/// Chooses a tablespace's location. An existing one stays where it is, and a new one uses the
/// upstream's path. If another server on this host uses that path, it goes next to the data
/// directory.
fn home(data_dir: &Path, oid: &str, there: &Path, volumes: &Volumes) -> Result<Home, Failed> {
    let at = |own| Home { theirs: there.to_owned(), own, inside: None };
    let here = std::fs::read_link(data_dir.join("pg_tblspc").join(oid)).ok();
    let place = here.as_deref().or(volumes.tablespace(oid)).unwrap_or(there).to_owned();
    if of_another_server(data_dir, &place) {
        return Ok(at(data_dir.with_added_extension("tablespaces").join(oid)));
    }
    if let Some(inside) = inside(data_dir, &place) {
        return Ok(Home { inside: Some(inside), ..at(place) });
    }
    let empty = std::fs::read_dir(&place).map_or(true, |mut entries| {
        // A clone that failed leaves its staging directory behind.
        let is_harmless = |name: &str| name == NEXT || is_left_alone(name);
        entries.all(|e| e.is_ok_and(|e| is_harmless(&e.file_name().to_string_lossy())))
    });
    if here.is_none() && !empty {
        return failed(format!(
            "tablespace directory {} is not empty, and nothing in {} shows that its contents \
             belong to this node: nothing was changed. Empty it, or move its contents elsewhere",
            place.display(),
            data_dir.display()
        ));
    }
    Ok(at(place))
}

/// The path of `directory` relative to the data directory. `None` if it is outside, or on a volume
/// mounted there, which stays when the rest is replaced.
fn inside(data_dir: &Path, directory: &Path) -> Option<PathBuf> {
    let data = data_dir.canonicalize().ok()?;
    let directory = real(directory);
    let inside = directory.strip_prefix(data).ok()?.to_owned();
    let first = data_dir.join(inside.components().next()?);
    (!is_mount_point(&first)).then_some(inside)
}

/// Directories whose contents `pg_rewind` skips (`filemap.c`, `excludeDirContents`), and `pg_wal`.
const NOT_REWOUND: [&str; 8] = [
    "pg_wal",
    "pg_stat_tmp",
    "pg_replslot",
    "pg_dynshmem",
    "pg_notify",
    "pg_serial",
    "pg_snapshots",
    "pg_subtrans",
];

/// Whether the data directory contains a tablespace, a user's volume or data that was set aside, or a
/// volume of the database has other files. `pg_rewind` would delete those, because the source lacks them.
pub(crate) fn would_lose_by_a_rewind(data_dir: &Path) -> bool {
    let links = std::fs::read_dir(data_dir.join("pg_tblspc")).into_iter().flatten().flatten();
    let mut places = links.filter_map(|link| std::fs::read_link(link.path()).ok());
    let mut mounts = os::mounts::below(data_dir).into_iter();
    let of_owner = |way: PathBuf| {
        let servers = NOT_REWOUND.iter().any(|name| way.starts_with(name));
        !servers && data_dir.join(way).is_dir()
    };
    let count = |directory: &Path, prefix| {
        let all = directory.read_dir().into_iter().flatten().flatten();
        all.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).count()
    };
    let has_other_files = |volume: &Path| {
        let mut all = volume.read_dir().into_iter().flatten().flatten();
        all.any(|entry| !is_known_on_a_volume(&entry.file_name().to_string_lossy()))
    };
    let wal = data_dir.join("pg_wal");
    places.any(|place| {
        real(&place).starts_with(real(data_dir))
            || count(&place, "PG_") > 1
            || has_other_files(&place)
    }) || (wal.is_symlink() || is_mount_point(&wal)) && has_other_files(&wal)
        || mounts.any(of_owner)
        || ["", "pg_wal"].iter().any(|own| count(&data_dir.join(own).join(ASIDE), "") > 0)
}

/// Whether a server on this host with another data directory has a tablespace in `directory`.
fn of_another_server(data_dir: &Path, directory: &Path) -> bool {
    let (Ok(own), Ok(directory)) = (FolderId::of(data_dir), FolderId::of(directory)) else {
        return false;
    };
    processes::all().any(|pid| {
        let process = PathBuf::from(format!("/proc/{pid}"));
        let cwd = process.join("cwd");
        if FolderId::of(&cwd).is_ok_and(|id| id == own) {
            return false;
        }
        let spaces = std::fs::read_dir(cwd.join("pg_tblspc")).into_iter().flatten().flatten();
        spaces.filter_map(|entry| std::fs::read_link(entry.path()).ok()).any(|target| {
            // Resolve the path as that process sees it, since it may have its own mount namespace.
            let seen = process.join("root").join(target.strip_prefix("/").unwrap_or(&target));
            FolderId::of(&seen).is_ok_and(|id| id == directory)
        })
    })
}

/// Checks, before anything is copied, that each disk has space for the clone in addition to the old
/// data.
pub(crate) fn has_space(data_dir: &Path, places: &Destinations, theirs: &[Space]) -> Done {
    let lack = lack_of_space(theirs, |space| {
        let home = places.spaces.get(&space.oid).filter(|home| home.inside.is_none());
        home.map_or(data_dir, |home| &home.own)
    });
    let Some(lack) = lack? else { return Ok(()) };
    failed(format!(
        "{lack} in addition to the existing data: nothing was changed. Free disk space; or, if the \
         existing data may be discarded before the clone is complete, stop the agent, empty {}, and \
         start the agent again",
        data_dir.display()
    ))
}

/// Describes the first disk that is too small for a copy of the tablespaces that `place` puts on it.
pub(crate) fn lack_of_space<'a>(
    spaces: &'a [Space],
    place: impl Fn(&'a Space) -> &'a Path,
) -> std::io::Result<Option<String>> {
    let mut needed = BTreeMap::new();
    for space in spaces {
        let own = place(space);
        needed.entry(own.metadata()?.dev()).or_insert((RESERVE, own)).0 += space.bytes;
    }
    Ok(needed.into_values().find_map(|(bytes, directory)| {
        let (free, total) = os::disk(directory);
        (total > 0 && free < bytes).then(|| {
            format!(
                "{} has {} MiB free, but the clone needs {} MiB",
                directory.display(),
                free >> 20,
                bytes >> 20
            )
        })
    }))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// A temporary directory and a data directory inside it.
    pub(crate) fn top() -> (tempfile::TempDir, PathBuf) {
        let top = tempfile::tempdir().unwrap();
        let data = top.path().join("data");
        std::fs::create_dir_all(data.join("pg_tblspc")).unwrap();
        (top, data)
    }

    fn own_place(data: &Path, oid: &str, there: &Path) -> Result<PathBuf, Failed> {
        home(data, oid, there, &Volumes::default()).map(|home| home.own)
    }

    /// A tablespace inside the data directory must not be moved out with the old data, which would
    /// start the server without it.
    #[test]
    fn a_tablespace_in_the_data_directory_comes_with_it() {
        let (_top, data) = top();
        let there = data.join("fast/space");
        for made in [false, true] {
            if made {
                std::fs::create_dir_all(there.join("PG_15")).unwrap();
                symlink(&there, data.join("pg_tblspc/1")).unwrap();
            }
            assert_eq!(would_lose_by_a_rewind(&data), made);
            let home = home(&data, "1", &there, &Volumes::default()).unwrap();
            assert_eq!(home.own, there);
            std::fs::create_dir_all(home.copy(&data, "1").join("PG_15")).unwrap();
            std::fs::create_dir_all(data.join(NEXT).join("fast/space")).unwrap();
            home.settle(&data, "1").unwrap();
            assert!(data.join(NEXT).join("fast/space/PG_15").exists());
            std::fs::remove_dir_all(data.join(NEXT)).unwrap();
            let places = Destinations { wal: None, spaces: [("1".to_owned(), home)].into() };
            assert_eq!(places.directories(&data), [data.as_path()]);
        }
    }

    #[test]
    fn a_tablespace_keeps_its_location_and_no_foreign_directory_is_used() {
        let (top, data) = top();
        let (here, there) = (top.path().join("here"), top.path().join("there"));
        std::fs::create_dir(&here).unwrap();
        assert_eq!(own_place(&data, "1", &there).unwrap(), there, "it is not there yet");
        symlink(&here, data.join("pg_tblspc/2")).unwrap();
        std::fs::create_dir(here.join("PG_15")).unwrap();
        assert_eq!(own_place(&data, "2", &there).unwrap(), here);
        std::fs::create_dir_all(there.join("lost+found")).unwrap();
        assert_eq!(own_place(&data, "1", &there).unwrap(), there);
        std::fs::create_dir_all(there.join(NEXT).join("PG_15")).unwrap();
        assert_eq!(own_place(&data, "1", &there).unwrap(), there, "a failed clone is tried again");
        std::fs::create_dir(there.join("PG_15")).unwrap();
        assert!(own_place(&data, "1", &there).unwrap_err().0.contains("is not empty"));
    }

    #[test]
    fn a_rewind_would_lose_other_files_on_the_volumes() {
        for (link, own) in [("pg_wal", "00000002.history"), ("pg_tblspc/1", "PG_15_1")] {
            let (top, data) = top();
            let volume = top.path().join("volume");
            std::fs::create_dir_all(volume.join(own)).unwrap();
            symlink(&volume, data.join(link)).unwrap();
            assert!(!would_lose_by_a_rewind(&data));
            std::fs::write(volume.join("2019.sql"), "").unwrap();
            assert!(would_lose_by_a_rewind(&data), "{link}");
        }
    }

    #[test]
    fn an_external_wal_directory_is_found_by_its_symlink() {
        let (top, data) = top();
        assert_eq!(wal_elsewhere(&data).unwrap(), None);
        symlink(top.path().join("wal"), data.join("pg_wal")).unwrap();
        assert_eq!(wal_elsewhere(&data).unwrap(), Some(top.path().join("wal")));
        assert!(top.path().join("wal").is_dir());
    }

    #[test]
    fn the_upstreams_tablespace_list_is_parsed() {
        let message = "1663|7340032|\n1664|600000|\n16384|1000|/a=b\n16385|10|pg_tblspc/16385\n";
        let found = spaces(message).unwrap();
        assert_eq!(found.len(), 4);
        assert_eq!(found[2].theirs.as_deref(), Some(Path::new("/a=b")));
        assert_eq!(found[3].theirs, None, "it lies in the data directory");
        let home = Home { theirs: "/a=b".into(), own: "/c".into(), inside: None };
        assert_eq!(home.mapping(Path::new("/data"), "1"), "/a\\=b=/c/quorate.cloning");
        assert_eq!(spaces("ERROR"), None);
    }
}
