//! Replacing, moving and removing files that belong to other programs and users.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use quorate_config::Problem;

pub const SECRET: u32 = 0o600;

/// The extension of what a file or directory was before quorate changed it.
pub const ASIDE: &str = "before-quorate";

/// Replaces a file atomically and keeps its owner and mode, so that a running service can read it.
pub fn replace(path: &Path, contents: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), Problem> {
    let replace = || -> io::Result<()> {
        let path = path.canonicalize()?;
        let old = path.metadata()?;
        write_as(&path, contents.as_ref(), (old.uid(), old.gid()), old.mode())
    };
    replace().map_err(|error| Problem::file(path, format!("cannot be replaced: {error}")))
}

/// Creates or replaces a file atomically.
pub fn write_as(path: &Path, contents: &[u8], owner: (u32, u32), mode: u32) -> io::Result<()> {
    write_with(path, contents, Some(owner), mode)
}

pub(crate) fn write_with(
    path: &Path,
    contents: &[u8],
    owner: Option<(u32, u32)>,
    mode: u32,
) -> io::Result<()> {
    let (uid, gid) = owner.unzip();
    crate::write_prepared(path, contents, SECRET, |new| {
        fchown(new, uid, None)?;
        // A user may assign only their own groups, and `chown postgres FILE` leaves root's.
        let mode = match fchown(new, None, gid) {
            Ok(()) => mode,
            Err(error) => gid.and_then(|gid| mode_without_group(gid, mode)).ok_or(error)?,
        };
        new.as_file().set_permissions(Permissions::from_mode(mode))
    })
}

/// The mode for a file that cannot keep the group `gid`: its new group may do only what everyone may.
/// `None` if that would change the access of a group other than root's.
pub(crate) fn mode_without_group(gid: u32, mode: u32) -> Option<u32> {
    let plain = mode & !0o070 | (mode & 0o007) << 3;
    (gid == 0 || plain == mode).then_some(plain)
}

/// Creates or replaces a file of this user atomically, unless it has these contents. Returns whether it has changed.
pub fn update(path: &Path, contents: &[u8], mode: u32) -> io::Result<bool> {
    if std::fs::read(path).is_ok_and(|old| old == contents) {
        return Ok(false);
    }
    write_with(path, contents, None, mode).map(|()| true)
}

/// Has root work on a path as the user who owns a directory above it, if there is one. That user could
/// otherwise plant a link, and have root read or write any file.
pub fn as_owner_of<T: Send>(
    path: &Path,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let owners =
        path.ancestors().skip(1).filter_map(|above| Some(above.symlink_metadata().ok()?.uid()));
    match owners.filter(|_| rustix::process::geteuid().is_root()).find(|uid| *uid != 0) {
        Some(uid) => crate::account::Account::named(&uid.to_string())?.act(work)?,
        None => work(),
    }
}

/// The first of `PATH.before-quorate`, `PATH.before-quorate.2` and so on that does not exist.
pub fn aside(path: &Path) -> PathBuf {
    let first = path.with_added_extension(ASIDE);
    let later = (2..u32::MAX).map(|number| first.with_added_extension(number.to_string()));
    let free =
        [first.clone()].into_iter().chain(later).find(|name| name.symlink_metadata().is_err());
    free.unwrap_or(first)
}

/// Gives a directory and everything in it to a user and group, without following links.
///
/// # Errors
/// If the caller may not change owners.
pub fn give(path: &Path, (uid, gid): (u32, u32)) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        for entry in std::fs::read_dir(path)? {
            give(&entry?.path(), (uid, gid))?;
        }
    }
    std::os::unix::fs::lchown(path, Some(uid), Some(gid))
}

pub const DEPTH_MAX: usize = 3;

/// The regular files below a directory, relative to it and in order. Links are left out.
pub fn files_below(root: &Path) -> Vec<PathBuf> {
    let (mut found, mut directories) = (vec![], vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in root.join(&directory).read_dir().into_iter().flatten().flatten() {
            let path = directory.join(entry.file_name());
            match entry.file_type() {
                Ok(kind) if kind.is_file() => found.push(path),
                Ok(kind) if kind.is_dir() && path.iter().count() < DEPTH_MAX => {
                    directories.push(path)
                }
                _ => {}
            }
        }
    }
    found.sort();
    found
}

/// Whether `path` is a mount point, which cannot be renamed.
pub fn is_mount_point(path: &Path) -> bool {
    crate::sys::is_mount_root(path).unwrap_or_else(|| {
        let device = |path: &Path| std::fs::symlink_metadata(path).ok().map(|m| m.dev());
        let own = device(path);
        own.is_some() && own != path.parent().and_then(device)
    })
}

/// Whether `entry` is a directory that another user created next to the database and that this user
/// cannot move. It stays, like the user's configuration.
pub fn is_other_users_directory(entry: &std::fs::DirEntry, error: &std::io::Error) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    let servers = name == "base" || name == "global" || name.starts_with("pg_");
    !servers
        && error.kind() == std::io::ErrorKind::PermissionDenied
        && entry.file_type().is_ok_and(|t| t.is_dir())
}

/// Removes a directory tree, a file or a symbolic link, without following the link.
pub fn remove(path: &Path) -> std::io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => std::fs::remove_dir_all(path),
        _ => std::fs::remove_file(path),
    }
}

pub fn private_directory(path: &Path) -> Result<(), String> {
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| format!("cannot create {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_loses_its_group_only_if_no_user_gains_or_loses_access() {
        let (root, admins) = (0, 1001);
        assert_eq!(mode_without_group(root, 0o600), Some(0o600));
        assert_eq!(mode_without_group(root, 0o640), Some(0o600));
        assert_eq!(mode_without_group(root, 0o664), Some(0o644));
        assert_eq!(mode_without_group(admins, 0o600), Some(0o600));
        assert_eq!(mode_without_group(admins, 0o644), Some(0o644));
        assert_eq!(mode_without_group(admins, 0o640), None);
    }
}
