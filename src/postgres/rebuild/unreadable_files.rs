//! Handles user files in the data directory whose permissions break PostgreSQL's tools.
//! `pg_basebackup` and `pg_rewind` read every file on the source, and `pg_rewind` overwrites those
//! on the target.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_os::files::is_mount_point;
use rustix::fs::{Access, access};

/// The files and directories that are not part of the database. Symbolic links are not followed.
fn entries(data_dir: &Path) -> Vec<PathBuf> {
    let inside = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten();
    let is_servers = |entry: &fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        let named = ["base", "global"].contains(&&*name) || name.starts_with("pg_");
        named && entry.path().is_dir() || name.starts_with("quorate.")
    };
    let mut left: Vec<_> = inside(data_dir).filter(|entry| !is_servers(entry)).collect();
    let mut found = vec![];
    while let Some(entry) = left.pop() {
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            left.extend(inside(&entry.path()));
        }
        if kind.is_dir() || kind.is_file() {
            found.push(entry.path());
        }
    }
    found.sort();
    found
}

/// The entries of `data_dir` that this user cannot read. Any of them prevents cloning or rewinding
/// from this node.
pub fn unreadable(data_dir: &Path) -> Vec<PathBuf> {
    let refused = |path: &PathBuf| access(path, Access::READ_OK) == Err(rustix::io::Errno::ACCESS);
    entries(data_dir).into_iter().filter(refused).collect()
}

/// Makes user files writable, because `pg_rewind` aborts halfway at a read-only file such as a key
/// with mode 0400. The files stay in place, since its own connection may need one.
pub(crate) fn make_writable(data_dir: &Path) {
    let on_a_volume =
        |path: &Path| path.ancestors().take_while(|above| *above != data_dir).any(is_mount_point);
    for path in entries(data_dir) {
        if path.is_file()
            && access(&path, Access::WRITE_OK).is_err()
            && !on_a_volume(&path)
            && let Err(error) = own(&path)
        {
            tracing::warn!(
                "{} is not writable, which may make the rewind fail: {error}",
                path.display()
            );
        }
    }
}

/// Makes the file writable. A file owned by another user is replaced with a copy.
fn own(path: &Path) -> io::Result<()> {
    let private = || fs::Permissions::from_mode(0o600);
    if fs::set_permissions(path, private()).is_ok() {
        return Ok(());
    }
    let mut copy = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    io::copy(&mut fs::File::open(path)?, &mut copy)?;
    copy.persist(path).map(drop).map_err(|failed| failed.error)
}
