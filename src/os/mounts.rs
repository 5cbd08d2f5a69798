//! The mount table (`proc(5)`, `mountinfo`).

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use quorate_config::real;

/// Network file systems, on which `stat` may block forever.
const NETWORK_FILE_SYSTEMS: [&str; 9] =
    ["nfs", "cifs", "smb", "fuse", "ceph", "9p", "afs", "lustre", "glusterfs"];

/// One entry of the mount table.
pub(super) struct Mount {
    pub(super) point: PathBuf,
    pub(super) dev: u64,
    pub(super) distant: bool,
}

/// All mounts that this process sees.
pub(super) fn all() -> Vec<Mount> {
    listed(&crate::read_text("/proc/self/mountinfo").unwrap_or_default())
}

pub(super) fn listed(text: &str) -> Vec<Mount> {
    let mount = |line: &str| {
        let (own, kind) = line.split_once(" - ")?;
        let distant = NETWORK_FILE_SYSTEMS.iter().any(|name| kind.starts_with(name));
        let mut fields = own.split(' ').skip(2);
        let (major, minor) = fields.next()?.split_once(':')?;
        let dev = crate::sys::device(major.parse().ok()?, minor.parse().ok()?);
        Some(Mount { point: plain(fields.nth(1)?), dev, distant })
    };
    text.lines().filter_map(mount).collect()
}

/// Decodes a path in which spaces and similar characters are escaped as three octal digits.
fn plain(name: &str) -> PathBuf {
    let mut parts = name.split('\\');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(3).unwrap_or((part, ""));
        bytes.extend(u8::from_str_radix(digits, 8));
        bytes.extend(rest.as_bytes());
    }
    OsString::from_vec(bytes).into()
}

/// The mount points below `directory`, as paths relative to it.
pub fn below(directory: &Path) -> Vec<PathBuf> {
    let Ok(directory) = directory.canonicalize() else { return vec![] };
    let points = all().into_iter().map(|mount| mount.point);
    let below = points.filter_map(|point| point.strip_prefix(&directory).ok().map(Path::to_owned));
    below.filter(|way| way.iter().next().is_some()).collect()
}

/// The mount point of the file system that holds `path`.
pub fn of(path: &Path) -> Option<PathBuf> {
    let path = real(path);
    let above = all().into_iter().map(|m| m.point).filter(|point| path.starts_with(point));
    above.max_by_key(|point| point.as_os_str().len())
}

/// Whether `name` is not part of a database: `lost+found` or a hidden file.
pub fn is_left_alone(name: &str) -> bool {
    name == "lost+found" || name.starts_with('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_with_odd_characters_is_read() {
        let line = "36 35 98:0 /a /mnt/two\\040words\\134x rw master:1 - ext3 /dev/root rw";
        let found = listed(line);
        assert_eq!(found[0].point, Path::new("/mnt/two words\\x"));
        assert!(
            !found[0].distant && below(Path::new("/")).iter().any(|way| way.starts_with("proc"))
        );
        assert_eq!(of(Path::new("/proc/self/nowhere")), Some("/proc".into()));
    }
}
