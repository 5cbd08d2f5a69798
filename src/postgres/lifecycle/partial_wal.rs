//! Removes the segments that an interrupted promotion or WAL receiver leaves in `pg_wal`, which
//! would break recovery at the next start.

use std::path::{Path, PathBuf};

use quorate_model::{Lsn, Position, TimelineHistory};
use quorate_pgdata::wal_bytes::{hashes, segments};
use quorate_pgdata::{control, wal, wal_records};

/// In bytes (PostgreSQL, `xlog_internal.h`).
const PAGE_HEADER_MAX: u64 = 40;

/// Removes the incomplete segments. The server must be stopped.
///
/// # Errors
/// If a file cannot be removed or the directory cannot be synced.
pub(crate) fn clear(data_dir: &Path) -> std::io::Result<()> {
    let Some(newest) = wal::newest_timeline(data_dir) else { return Ok(()) };
    let opened = |name: &str| {
        let timeline = name.get(..8).and_then(|t| u32::from_str_radix(t, 16).ok());
        timeline.is_none_or(|t| t <= newest)
    };
    let unopened = wal::segments(data_dir).into_iter().filter(|(_, name)| !opened(name));
    let mut gone: Vec<PathBuf> = unopened.map(|(path, _)| path).collect();
    let line = wal::history(data_dir, newest);
    let begins = control::last_checkpoint(data_dir);
    gone.extend(begins.and_then(|from| partial_first_segment(data_dir, &line, from)));
    for path in &gone {
        tracing::warn!("{}: removed incomplete first segment of its timeline", path.display());
        std::fs::remove_file(path)?;
    }
    if gone.is_empty() { Ok(()) } else { std::fs::File::open(data_dir.join("pg_wal"))?.sync_all() }
}

/// The first segment of the newest timeline, if it holds less of their shared WAL than the parent
/// timeline's segment does. The receiver fills it from the start, so this happens when the upstream
/// fails midway. The server would still read it first and conclude that WAL ends there
/// (`XLogFileReadAnyTLI` in `xlogrecovery.c`). `from`: a record at or before the timeline switch.
pub(crate) fn partial_first_segment(
    data_dir: &Path,
    line: &TimelineHistory,
    from: Position,
) -> Option<PathBuf> {
    let (before, left) = *line.left.last().filter(|(_, left)| from.lsn <= *left)?;
    let (size, all) = segments(data_dir)?;
    let last = left.0.checked_sub(1)?;
    let first =
        all.iter().find(|s| s.timeline == line.timeline && s.begins == last - last % size)?;
    let message = hashes(size, &all, left.0);
    let reports = |timeline| message.iter().find(|(t, _)| *t == timeline).map(|(_, hash)| *hash);
    let differs = reports(before).is_some() && reports(before) != reports(line.timeline);
    // The archive may have supplied only the newer segment, so the parent's must be complete.
    let whole = || reaches(data_dir, Position { timeline: before, lsn: from.lsn }, left);
    (differs && whole()).then(|| first.path.clone())
}

/// Whether there is an unbroken chain of records from `at` to `end`.
fn reaches(data_dir: &Path, mut at: Position, end: Lsn) -> bool {
    loop {
        let next = wal_records::last_end(data_dir, at, end);
        if next == at {
            return end.bytes_since(at.lsn) <= PAGE_HEADER_MAX;
        }
        at = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_pgdata::testing::{SIZE, log};

    /// A data directory whose timeline 2 ends where timeline 3 would begin. Its control file points
    /// at the first record of segment 2.
    fn directory() -> (tempfile::TempDir, Vec<u8>, Lsn) {
        let dir = tempfile::tempdir().unwrap();
        let (bytes, ends) = log(&[100, 9_000, 300, 20_000]);
        let left = Lsn(*ends.last().unwrap());
        std::fs::create_dir_all(dir.path().join("pg_wal")).unwrap();
        std::fs::create_dir_all(dir.path().join("global")).unwrap();
        let mut control = vec![0_u8; 32];
        control.extend((2 * SIZE as u64 + 40).to_ne_bytes());
        control.extend([0; 8]);
        control.extend(2_u32.to_ne_bytes());
        std::fs::write(dir.path().join("global/pg_control"), control).unwrap();
        std::fs::write(dir.path().join("pg_wal/00000002.history"), "1\t0/100\tx\n").unwrap();
        std::fs::write(dir.path().join("pg_wal/000000020000000000000002"), &bytes).unwrap();
        (dir, bytes, left)
    }
    fn opened(dir: &Path, left: Lsn) {
        let text = format!("1\t0/100\tx\n2\t{left}\tx\n");
        std::fs::write(dir.join("pg_wal/00000003.history"), text).unwrap();
    }
    const FIRST: &str = "pg_wal/000000030000000000000002";

    #[test]
    fn a_timeline_with_a_partial_first_segment_hides_no_wal() {
        let (dir, bytes, left) = directory();
        opened(dir.path(), left);
        let into = usize::try_from(left.0).unwrap() - 2 * SIZE;
        let mut some = bytes.clone();
        some[into - 5_000..].fill(0);
        std::fs::write(dir.path().join(FIRST), some).unwrap();
        clear(dir.path()).unwrap();
        assert!(!dir.path().join(FIRST).exists());
        // The segment is complete and has WAL of its own.
        let mut all = bytes.clone();
        all[into..into + 50].fill(7);
        std::fs::write(dir.path().join(FIRST), &all).unwrap();
        clear(dir.path()).unwrap();
        assert!(dir.path().join(FIRST).exists());
        // The segment came from the archive, and the parent timeline's is incomplete.
        let mut part = bytes;
        part[into - 5_000..].fill(0);
        std::fs::write(dir.path().join("pg_wal/000000020000000000000002"), part).unwrap();
        clear(dir.path()).unwrap();
        assert!(dir.path().join(FIRST).exists());
    }

    /// PostgreSQL creates the segment before it writes the history file (`StartupXLOG`).
    #[test]
    fn a_timeline_that_was_never_opened_is_ignored() {
        let (dir, bytes, left) = directory();
        std::fs::write(dir.path().join(FIRST), &bytes).unwrap();
        let placeholder = "# quorate: nothing was ever written in epoch 3\n";
        std::fs::write(dir.path().join("pg_wal/00000003.history"), placeholder).unwrap();
        assert_eq!(wal::newest_timeline(dir.path()), Some(2));
        opened(dir.path(), left);
        assert_eq!(wal::newest_timeline(dir.path()), Some(3));
        std::fs::remove_file(dir.path().join("pg_wal/00000003.history")).unwrap();
        clear(dir.path()).unwrap();
        assert!(!dir.path().join(FIRST).exists());
        assert!(dir.path().join("pg_wal/000000020000000000000002").exists());
    }
}
