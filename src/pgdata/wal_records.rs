//! Finds record boundaries in WAL that is flushed locally but not yet replayed. Replay may be
//! paused or delayed for hours, and this node still holds the commits it acknowledged meanwhile. A
//! position inside a record would not do, because WAL ends before it after a restart.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use quorate_model::observation::Diverged;
use quorate_model::{Lsn, Position, Span};

use crate::wal_bytes::{Segment, segments};

/// Sizes in bytes of a WAL page, of a segment's first page header, and of the other page headers
/// (PostgreSQL, `xlog_internal.h`).
pub const PAGE: u64 = 8_192;
pub const LONG_HEADER: u64 = 40;
pub const HEADER: u64 = 24;
/// Page flag: the first record continues from the previous page.
pub const CONTINUES: u16 = 1;
/// Size of a record header. The length is at offset 0, the info bits at 16 and the resource manager
/// at 17 (`xlogrecord.h`).
pub const RECORD: u64 = 24;
/// The record after which the rest of its segment is empty (`pg_control.h`, `rmgrlist.h`).
const SWITCH: (u8, u8) = (0, 0x40);
/// The records of `COMMIT` and `COMMIT PREPARED` (`xact.h`).
const COMMITS: [(u8, u8); 2] = [(1, 0x00), (1, 0x30)];
/// The maximum number of bytes read per call; the next poll continues from there.
const MOST: u64 = 64 << 20;

struct Log {
    size: u64,
    all: Vec<Segment>,
    timeline: u32,
    file: Option<(u64, File)>,
    /// The page that was read last, and where it begins.
    page: (u64, Vec<u8>),
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at + N)?.try_into().ok()
}

/// Where the main data of a record without blocks begins. Before it come a replication origin and a top-level
/// transaction id, both optional, and its own length (`xlogrecord.h`).
pub fn main_data(record: &[u8]) -> Option<usize> {
    let mut next = RECORD as usize;
    loop {
        match record.get(next)? {
            252 => next += 5,
            253 => next += 3,
            254 => return Some(next + 5),
            255 => return Some(next + 2),
            _ => return None,
        }
    }
}

impl Log {
    fn header(&self, page: u64) -> u64 {
        if page.is_multiple_of(self.size) { LONG_HEADER } else { HEADER }
    }

    /// Reads the page that starts at `page`; `None` if it is missing or not part of this WAL.
    fn load(&mut self, page: u64) -> Option<()> {
        if self.page.0 == page && !self.page.1.is_empty() {
            return Some(());
        }
        let begins = page - page % self.size;
        if self.file.as_ref().is_none_or(|(at, _)| *at != begins) {
            let here = self.all.iter().filter(|s| s.begins == begins);
            let newest = here.filter(|s| s.timeline <= self.timeline).max_by_key(|s| s.timeline)?;
            self.file = Some((begins, File::open(&newest.path).ok()?));
        }
        let mut bytes = vec![0; PAGE as usize];
        self.file.as_ref()?.1.read_exact_at(&mut bytes, page - begins).ok()?;
        let reports = u64::from_ne_bytes(number(&bytes, 8)?);
        let blocks = u32::from_ne_bytes(number(&bytes, 36)?);
        if reports != page || (page == begins && u64::from(blocks) != PAGE) {
            return None;
        }
        self.page = (page, bytes);
        Some(())
    }

    /// Reads the start of a record, which may span two pages.
    fn record(&mut self, at: u64, bytes: u64) -> Option<Vec<u8>> {
        let page = at - at % PAGE;
        self.load(page)?;
        let space = (PAGE - at % PAGE).min(bytes);
        let from = (at - page) as usize;
        let mut head = self.page.1.get(from..from + space as usize)?.to_vec();
        if space < bytes {
            self.load(page + PAGE)?;
            let from = self.header(page + PAGE) as usize;
            head.extend(self.page.1.get(from..from + (bytes - space) as usize)?);
        }
        Some(head)
    }

    /// Where the first record after `after` begins.
    fn start(&self, after: u64) -> u64 {
        let at = after.next_multiple_of(8);
        if at.is_multiple_of(PAGE) { at + self.header(at) } else { at }
    }

    /// The time of the first record after `after`, in microseconds, if it is a commit.
    fn commit_time(&mut self, after: u64) -> Option<i64> {
        let at = self.start(after);
        let head = self.record(at, RECORD)?;
        if !COMMITS.contains(&(head[17], head[16] & 0x70)) {
            return None;
        }
        let length = u64::from(u32::from_ne_bytes(number(&head, 0)?));
        let record = self.record(at, length.min(64))?;
        // The main data begins with the time.
        number(&record, main_data(&record)?).map(i64::from_ne_bytes)
    }

    /// The end of a record of that length; `None` if the record is incomplete.
    fn end(&mut self, at: u64, length: u64) -> Option<u64> {
        let (mut at, mut left) = (at, length);
        while left > PAGE - at % PAGE {
            left -= PAGE - at % PAGE;
            let page = at - at % PAGE + PAGE;
            self.load(page)?;
            let flags = u16::from_ne_bytes(number(&self.page.1, 2)?);
            let remains = u32::from_ne_bytes(number(&self.page.1, 16)?);
            if flags & CONTINUES == 0 || u64::from(remains) != left {
                return None;
            }
            at = page + self.header(page);
        }
        Some((at + left).next_multiple_of(8))
    }

    /// The end of the first record after `after`.
    fn next(&mut self, after: u64) -> Option<u64> {
        let at = self.start(after);
        let head = self.record(at, RECORD)?;
        let length = u64::from(u32::from_ne_bytes(number(&head, 0)?));
        if length < RECORD {
            return None;
        }
        let end = self.end(at, length)?;
        let switches = (head[17], head[16] & 0xF0) == SWITCH;
        Some(if switches { end.next_multiple_of(self.size) } else { end })
    }
}

/// The last record end at or before `flushed`, scanning from the record boundary `from`.
pub fn last_end(data_dir: &Path, from: Position, flushed: Lsn) -> Position {
    let mut at = from;
    let Some((size, all)) = segments(data_dir).filter(|_| flushed > from.lsn) else { return at };
    let mut log = Log { size, all, timeline: from.timeline, file: None, page: (0, vec![]) };
    while at.lsn.bytes_since(from.lsn) < MOST
        && let Some(end) = log.next(at.lsn.0)
        && end <= flushed.0
    {
        at.lsn = Lsn(end);
    }
    at
}

/// The end of all WAL after the record at `start`; `None` if that is missing. It may read gigabytes.
pub fn end_of_wal(data_dir: &Path, start: Position) -> Option<Position> {
    let mut at = record_end(data_dir, start)?;
    loop {
        let next = last_end(data_dir, at, Lsn(u64::MAX));
        if std::mem::replace(&mut at, next) == next {
            return Some(at);
        }
    }
}

/// The end of the record that begins at `start`; `None` if the WAL lacks it.
pub fn record_end(data_dir: &Path, start: Position) -> Option<Position> {
    let (size, all) = segments(data_dir)?;
    let mut log = Log { size, all, timeline: start.timeline, file: None, page: (0, vec![]) };
    Some(Position { lsn: Lsn(log.next(start.lsn.0)?), ..start })
}

/// Measures the WAL after the record boundary `from`. `None` if its start is gone, or it is too long to read
/// before a rebuild.
pub fn commits(data_dir: &Path, from: Position) -> Option<Diverged> {
    let (size, all) = segments(data_dir)?;
    let mut log = Log { size, all, timeline: from.timeline, file: None, page: (0, vec![]) };
    let mut at = from.lsn.0;
    let mut times = vec![];
    while let Some(end) = log.next(at) {
        if end - from.lsn.0 > 8 * MOST {
            return None;
        }
        times.extend(log.commit_time(at));
        at = end;
    }
    let micros =
        times.iter().max().zip(times.iter().min()).map_or(0, |(last, first)| last.abs_diff(*first));
    let bytes = at - from.lsn.0;
    let commits = times.len() as u64;
    (bytes > 0).then_some(Diverged { bytes, commits, span: Span(micros.saturating_mul(1_000)) })
}

/// The LSN from which received but unreplayed WAL is missing, because a segment was removed or
/// truncated. `None` if all segments up to `end` exist.
pub fn gap(data_dir: &Path, from: Position, end: Lsn) -> Option<Lsn> {
    let (size, all) = segments(data_dir).filter(|_| end > from.lsn)?;
    // At a timeline switch, a segment exists on several timelines.
    let whole = all.iter().filter(|s| s.bytes == size && s.timeline <= from.timeline);
    let here: BTreeSet<u64> = whole.map(|s| s.begins).collect();
    let mut begins = from.lsn.0 - from.lsn.0 % size;
    while here.contains(&begins) {
        begins += size;
    }
    (begins < end.0).then_some(Lsn(begins).max(from.lsn))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{SIZE, log};

    fn write(dir: &Path, number: usize, bytes: &[u8]) {
        std::fs::create_dir_all(dir.join("pg_wal")).unwrap();
        std::fs::write(dir.join(format!("pg_wal/00000002000000000000000{number:X}")), bytes)
            .unwrap();
    }

    #[test]
    fn a_position_inside_a_record_is_not_a_valid_end() {
        let dir = tempfile::tempdir().unwrap();
        // Records that cross zero, one and several page boundaries, and a header split by one.
        let lengths = [30, 8_100, 40, 20_001, 4_200, 100];
        let (bytes, ends) = log(&lengths);
        write(dir.path(), 2, &bytes);
        let at = |lsn| Position { timeline: 2, lsn: Lsn(lsn) };
        let from = at(2 * SIZE as u64 + 40);
        for (i, end) in ends.iter().enumerate() {
            assert_eq!(last_end(dir.path(), from, Lsn(*end)), at(*end), "record {i}");
            let before = if i == 0 { from } else { at(ends[i - 1]) };
            assert_eq!(last_end(dir.path(), from, Lsn(end - 8)), before, "in record {i}");
        }
        // Old contents of a recycled segment do not count.
        let last = *ends.last().unwrap();
        assert_eq!(last_end(dir.path(), from, Lsn(last + 500)), at(last));
        // An incomplete record.
        let mut torn = bytes;
        torn[16_384 + 2] = 0;
        write(dir.path(), 2, &torn);
        assert_eq!(last_end(dir.path(), from, Lsn(last)), at(ends[2]));
    }

    #[test]
    fn received_wal_ends_at_a_missing_segment() {
        let dir = tempfile::tempdir().unwrap();
        (2..6).for_each(|number| write(dir.path(), number, &vec![0; SIZE]));
        let from = Position { timeline: 2, lsn: Lsn(2 * SIZE as u64 + 60_000) };
        let end = Lsn(5 * SIZE as u64 + 100);
        assert_eq!(gap(dir.path(), from, end), None);
        assert_eq!(gap(dir.path(), from, Lsn(6 * SIZE as u64)), None);
        let third = dir.path().join("pg_wal/000000020000000000000003");
        let at = Some(Lsn(3 * SIZE as u64));
        std::fs::remove_file(&third).unwrap();
        assert_eq!(gap(dir.path(), from, end), at);
        assert_eq!(gap(dir.path(), from, Lsn(3 * SIZE as u64)), None, "it ends before");
        let beyond = Position { timeline: 2, lsn: Lsn(4 * SIZE as u64) };
        assert_eq!(gap(dir.path(), beyond, end), None, "replay is past it");
        std::fs::write(&third, vec![0; SIZE / 2]).unwrap();
        assert_eq!(gap(dir.path(), from, end), at, "it was cut short");
        std::fs::write(dir.path().join("pg_wal/000000010000000000000003"), vec![0; SIZE]).unwrap();
        assert_eq!(gap(dir.path(), from, end), None, "the same under an earlier number");
    }
}
