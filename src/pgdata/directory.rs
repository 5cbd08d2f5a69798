//! What a data directory holds: its version, its tablespaces and `standby.signal`.

use std::path::Path;

use quorate_os as os;

/// A server that finds this in its data directory starts as a standby.
pub const STANDBY_SIGNAL: &str = "standby.signal";

/// Writes a file durably. An error names it.
pub(crate) fn write(path: &Path, contents: impl AsRef<[u8]>) -> std::io::Result<()> {
    let named = |error: std::io::Error| {
        std::io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
    };
    os::write_durably(path, contents).map_err(named)
}

/// Creates `standby.signal`, so that the server next starts as a standby.
///
/// # Errors
/// If the file cannot be written.
pub fn signal_standby(data_dir: &Path) -> std::io::Result<()> {
    write(&data_dir.join(STANDBY_SIGNAL), "")
}

/// Whether the data directory has been initialized.
pub fn has_data(data_dir: &Path) -> bool {
    data_dir.join("PG_VERSION").exists() && data_dir.join("global/pg_control").exists()
}

/// The data directory's major version.
pub fn data_major(data_dir: &Path) -> Option<u32> {
    std::fs::read_to_string(data_dir.join("PG_VERSION")).ok()?.trim().parse().ok()
}

/// The catalog version (`pg_control.h`). With the major version, it names tablespace directories.
pub(crate) fn catalog_version(data_dir: &Path) -> Option<u32> {
    use std::os::unix::fs::FileExt as _;
    let mut bytes = [0; 4];
    let control = std::fs::File::open(data_dir.join("global/pg_control")).ok()?;
    control.read_exact_at(&mut bytes, 12).ok()?;
    Some(u32::from_ne_bytes(bytes))
}

/// Describes a tablespace whose volume is missing, if there is one. The server would start without
/// it, and replay or recreate its files at the old location.
pub fn missing_tablespace(data_dir: &Path, major: u32) -> Option<String> {
    let links = std::fs::read_dir(data_dir.join("pg_tblspc")).into_iter().flatten().flatten();
    let version = format!("PG_{major}_");
    for link in links.filter(|l| l.file_type().is_ok_and(|t| t.is_symlink())) {
        let mut entries = std::fs::read_dir(link.path()).into_iter().flatten().flatten();
        let is_managed =
            |e: std::fs::DirEntry| e.file_name().to_string_lossy().starts_with(&version);
        if !entries.any(is_managed) {
            let to = std::fs::read_link(link.path()).unwrap_or_default();
            return Some(format!(
                "tablespace {} is missing: {to} has no directory {version}… (is the volume \
                 mounted? If it only ever held temporary files: mkdir {to}/{version}{})",
                link.file_name().display(),
                catalog_version(data_dir).unwrap_or_default(),
                to = to.display()
            ));
        }
    }
    None
}

/// Whether PostgreSQL uses this name for an entry of `pg_wal` (`xlog_internal.h`).
pub fn is_of_the_log(name: &str) -> bool {
    let (stem, end) = name.split_once('.').unwrap_or((name, ""));
    let is_number = stem.bytes().all(|b| b.is_ascii_hexdigit());
    is_number && (stem.len() == 24 || stem.len() == 8 && end == "history")
        || ["archive_status", "summaries", "xlogtemp"].contains(&stem)
}

/// The private server's configuration file, which also marks its directory.
pub const RECOVERY_CONFIGURATION: &str = "quorate-recovery.conf";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tablespace_whose_volume_is_not_there_is_named() {
        let top = tempfile::tempdir().unwrap();
        let (data, volume) = (top.path().join("data"), top.path().join("volume"));
        std::fs::create_dir_all(data.join("pg_tblspc/16390")).unwrap();
        std::fs::create_dir_all(volume.join("PG_15_202209061")).unwrap();
        assert_eq!(missing_tablespace(&data, 15), None, "one in place is the data directory's own");
        std::os::unix::fs::symlink(&volume, data.join("pg_tblspc/16385")).unwrap();
        assert_eq!(missing_tablespace(&data, 15), None);
        assert!(missing_tablespace(&data, 16).unwrap().contains("no directory PG_16_"));
        std::fs::rename(volume.join("PG_15_202209061"), volume.join("lost+found")).unwrap();
        let what = missing_tablespace(&data, 15).unwrap();
        assert!(what.contains("16385") && what.contains("volume"), "{what}");
        std::fs::remove_dir_all(&volume).unwrap();
        assert!(missing_tablespace(&data, 15).is_some(), "nor one that leads nowhere");
    }
}
