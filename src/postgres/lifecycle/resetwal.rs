//! Detects WAL that was reset with `pg_resetwal`. It continues far beyond the old end of WAL, on
//! the same timeline, and the old WAL is lost. Its first record is a checkpoint with no previous
//! record. Only `initdb` also writes such a record, on timeline 1.

use std::path::Path;

use quorate_model::Lsn;
use quorate_pgdata::wal;

/// Sizes in bytes of a segment's first page header and of a record header
/// (`XLogLongPageHeaderData`, `XLogRecord`).
const PAGE_HEADER: usize = 40;
const RECORD_HEADER: usize = 24;
/// Page flag: the page starts with the rest of a record from the previous segment.
const FIRST_IS_CONTRECORD: u16 = 1;

/// The LSN at which the newest timeline's WAL was reset; `None` if no local segment shows a reset.
pub(crate) fn reset_lsn(data_dir: &Path) -> Option<Lsn> {
    let newest = wal::newest_timeline(data_dir)?;
    let of_it = format!("{newest:08X}");
    wal::segments(data_dir)
        .into_iter()
        .filter(|(_, name)| name.starts_with(&of_it))
        .find_map(|(path, name)| reset_lsn_in_segment(&path, &name, newest))
}

fn reset_lsn_in_segment(segment: &Path, name: &str, timeline: u32) -> Option<Lsn> {
    use std::io::Read as _;
    let mut head = [0; PAGE_HEADER + RECORD_HEADER];
    std::fs::File::open(segment).and_then(|mut file| file.read_exact(&mut head)).ok()?;
    let long = |at: usize| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&head[at..at + 8]);
        u64::from_ne_bytes(bytes)
    };
    let word = |at: usize| {
        let mut bytes = [0; 4];
        bytes.copy_from_slice(&head[at..at + 4]);
        u32::from_ne_bytes(bytes)
    };
    let info = u16::from_ne_bytes([head[2], head[3]]);
    let page_timeline = word(4);
    let begins = long(8);
    let segment_bytes = u64::from(word(32));
    let length = word(PAGE_HEADER) as usize;
    let before = long(PAGE_HEADER + 8);
    let (kind, manager) = (head[PAGE_HEADER + 16] & 0xF0, head[PAGE_HEADER + 17]);
    // A new timeline starts with a copy of the segment in which it branched off.
    let own = page_timeline == timeline && wal::begins(name, segment_bytes) == Some(begins);
    let shutdown_checkpoint = length >= RECORD_HEADER && (kind, manager) == (0, 0);
    // `initdb` writes one too, in the very first segment.
    let first = timeline == 1 && begins == segment_bytes;
    let anew =
        own && !first && info & FIRST_IS_CONTRECORD == 0 && shutdown_checkpoint && before == 0;
    anew.then_some(Lsn(begins))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A segment's first bytes: page header and the header of a shutdown checkpoint's record.
    fn segment(timeline: u32, begins: u64, before: u64, length: u32) -> Vec<u8> {
        let mut head = vec![0; 8_192];
        head[4..8].copy_from_slice(&timeline.to_ne_bytes());
        head[8..16].copy_from_slice(&begins.to_ne_bytes());
        head[32..36].copy_from_slice(&(16_u32 << 20).to_ne_bytes());
        head[40..44].copy_from_slice(&length.to_ne_bytes());
        head[48..56].copy_from_slice(&before.to_ne_bytes());
        head
    }

    #[test]
    fn wal_without_a_predecessor_is_detected_as_reset() {
        let begins = 7 << 24;
        let name = "000000040000000000000007";
        let cases = [
            ("reset", name, segment(4, begins, 0, 114), Some(Lsn(begins))),
            ("grown", name, segment(4, begins, begins - 64, 114), None),
            ("no record yet", name, segment(4, begins, 0, 0), None),
            (
                "left the first timeline in its first segment",
                name,
                segment(1, begins, 0, 114),
                None,
            ),
            ("initdb's own", "000000010000000000000001", segment(1, 1 << 24, 0, 114), None),
            ("to be used again", "000000040000000000000009", segment(4, begins, 0, 114), None),
        ];
        for (what, name, head, found) in cases {
            let directory = tempfile::tempdir().unwrap();
            std::fs::create_dir(directory.path().join("pg_wal")).unwrap();
            std::fs::write(directory.path().join("pg_wal").join(name), head).unwrap();
            assert_eq!(reset_lsn(directory.path()), found, "{what}");
        }
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(reset_lsn(directory.path()), None, "no WAL at all");
    }
}
