//! WAL fingerprints: hashes of the WAL just before a position. The same timeline and LSN do not
//! prove that two WALs are the same. An older copy that was run manually for a while can reach the
//! same LSN with a different history.

use std::path::Path;

use quorate_model::{Lsn, Position, Span, Timestamp, WalFingerprint};
use quorate_os::FolderId;
use quorate_pgdata::wal_bytes::{hashes, segments};

/// The error for a data directory that was replaced after it was checked.
pub(crate) const EXCHANGED: &str = "the data directory was replaced while the agent was using it: \
    the new contents were not compared with this node's data, and are not accepted as the \
    cluster's history";

/// The time between two fingerprints.
pub(crate) const INTERVAL: Span = Span::secs(1);

/// This process's state of the WAL fingerprint checks.
#[derive(Debug, Default)]
pub(crate) struct WalFingerprints {
    /// When the last fingerprint was taken.
    pub(crate) taken: Timestamp,
    /// The PID of the server whose WAL was compared with the voter's stored fingerprint.
    pub(crate) compared: Option<u32>,
    /// The control file of data whose WAL was verified as this node's, and the fingerprint used.
    pub(crate) proved: Option<(FolderId, WalFingerprint)>,
    /// The control file of the last rebuilt data, and the voter's fingerprint from before the
    /// rebuild.
    pub(crate) over: Option<(FolderId, WalFingerprint)>,
    /// The control file of the data last checked. Any other means that the data was replaced.
    pub(crate) judged: Option<FolderId>,
    /// The data was started unverified. A WAL receiver would overwrite the fingerprinted range with
    /// the upstream's WAL, so the data cannot be verified until it is cloned.
    pub(crate) unknown: bool,
    /// The end of a record that is flushed locally, but perhaps not replayed.
    pub(crate) ends: Option<Position>,
    /// The LSN from which received but unreplayed WAL was missing at the last poll.
    pub(crate) gap: Option<Lsn>,
}

impl WalFingerprints {
    /// Accepts the checked data after a rewind or clone, even though the voter still has the
    /// fingerprint of the old data.
    pub(crate) fn rebuilt(&mut self, had: Option<WalFingerprint>) {
        (self.unknown, self.ends, self.gap) = (false, None, None);
        self.over = self.judged.zip(had);
        self.proved = self.over;
    }
}

/// The fingerprint of the WAL that ends at `at`; `None` if that WAL is missing. Only the timeline
/// that wrote it is used, because the next timeline's segment may not be filled yet.
pub(crate) fn take(data_dir: &Path, at: Position) -> Option<WalFingerprint> {
    let (size, all) = segments(data_dir)?;
    let message = hashes(size, &all, at.lsn.0);
    message
        .iter()
        .find(|(t, _)| *t == at.timeline)
        .map(|(_, hash)| WalFingerprint { at, hash: *hash })
}

/// Whether the local WAL matches the fingerprint; `None` if that WAL is gone. At a timeline switch
/// the segment exists on several timelines, and the newest may not be filled yet, so one match is
/// enough.
pub(crate) fn matches(data_dir: &Path, fingerprint: &WalFingerprint) -> Option<bool> {
    let (size, all) = segments(data_dir)?;
    let message = hashes(size, &all, fingerprint.at.lsn.0);
    (!message.is_empty()).then(|| message.iter().any(|(_, hash)| *hash == fingerprint.hash))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Lsn;

    const SIZE: usize = 1 << 20;

    fn write(dir: &Path, name: &str, fill: impl Fn(usize) -> u8) {
        std::fs::create_dir_all(dir.join("pg_wal")).unwrap();
        let bytes: Vec<u8> = (0..SIZE).map(fill).collect();
        std::fs::write(dir.join("pg_wal").join(name), bytes).unwrap();
    }
    fn at(timeline: u32, lsn: usize) -> Position {
        Position { timeline, lsn: Lsn(lsn as u64) }
    }
    #[expect(clippy::cast_possible_truncation, reason = "arbitrary test bytes")]
    fn pattern(i: usize) -> u8 {
        (i / 7) as u8
    }

    #[test]
    fn different_wal_of_the_same_length_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "000000020000000000000001", pattern);
        write(dir.path(), "000000020000000000000002", pattern);
        // In the middle of a segment, at its beginning, and at its end.
        for lsn in [2 * SIZE + 60_000, 2 * SIZE + 100, 3 * SIZE] {
            let fingerprint = take(dir.path(), at(2, lsn)).unwrap();
            assert_eq!(matches(dir.path(), &fingerprint), Some(true));
            // WAL after the position does not affect the fingerprint.
            write(dir.path(), "000000020000000000000002", |i| {
                if i + 2 * SIZE < lsn { pattern(i) } else { 1 }
            });
            assert_eq!(matches(dir.path(), &fingerprint), Some(true));
            write(dir.path(), "000000020000000000000002", |i| {
                if i + 2 * SIZE < lsn - 20 { pattern(i) } else { 1 }
            });
            assert_eq!(matches(dir.path(), &fingerprint), Some(false), "{lsn}");
            write(dir.path(), "000000020000000000000002", pattern);
        }
    }

    #[test]
    fn an_unfilled_segment_of_a_new_timeline_is_not_a_mismatch() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "000000020000000000000001", pattern);
        let switch = SIZE + 60_000;
        let fingerprint = take(dir.path(), at(2, switch)).unwrap();
        // A standby follows a new primary, and receives its first segment from the start.
        write(dir.path(), "000000030000000000000001", |i| if i < 100 { pattern(i) } else { 0 });
        assert_eq!(matches(dir.path(), &fingerprint), Some(true));
        assert_eq!(take(dir.path(), at(2, switch)), Some(fingerprint));
    }

    #[test]
    fn missing_wal_cannot_be_compared() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "000000020000000000000002", pattern);
        std::fs::write(dir.path().join("pg_wal/000000020000000000000003"), [1; 3]).unwrap();
        assert_eq!(take(dir.path(), at(2, 3 * SIZE + 60_000)), None, "it was cut short");
        let fingerprint = take(dir.path(), at(2, 2 * SIZE + 100));
        let fingerprint = fingerprint.expect("the segment before is not asked");
        std::fs::remove_file(dir.path().join("pg_wal/000000020000000000000002")).unwrap();
        assert_eq!(matches(dir.path(), &fingerprint), None);
    }
}
