//! Reads and hashes the WAL just before a position.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use quorate_model::Position;
use sha2::{Digest as _, Sha256};

use crate::wal;

/// Bytes hashed, or fewer at the start of a segment, because the previous segment may already be
/// recycled. Records carry a checksum and the position of the previous record (PostgreSQL,
/// `xlogrecord.h`), so two histories differ in any page that both wrote.
pub(crate) const LENGTH: u64 = 8_192;

/// A WAL segment in `pg_wal`.
pub struct Segment {
    pub path: PathBuf,
    pub timeline: u32,
    pub begins: u64,
    pub(crate) bytes: u64,
}

/// The segment size in bytes, and all segments.
pub fn segments(data_dir: &Path) -> Option<(u64, Vec<Segment>)> {
    let all = wal::segments(data_dir).into_iter().filter(|(_, name)| name.len() == 24);
    let all = all.filter_map(|(path, name)| Some((path.metadata().ok()?.len(), path, name)));
    let all: Vec<_> = all.collect();
    // An interrupted copy leaves a shorter file.
    let size = all.iter().map(|(bytes, ..)| *bytes).max()?;
    if !size.is_power_of_two() || size <= LENGTH {
        return None;
    }
    let segment = |(bytes, path, name): (u64, PathBuf, String)| {
        let timeline = u32::from_str_radix(name.get(..8)?, 16).ok()?;
        Some(Segment { path, timeline, begins: wal::begins(&name, size)?, bytes })
    };
    Some((size, all.into_iter().filter_map(segment).collect()))
}

/// The WAL just before `end`, for each timeline that has that segment.
pub(crate) fn ranges(size: u64, all: &[Segment], end: u64) -> Vec<(u32, Vec<u8>)> {
    let Some(last) = end.checked_sub(1) else { return vec![] };
    let begins = last - last % size;
    let at = begins.max(end.saturating_sub(LENGTH));
    let read = |segment: &Segment| {
        let mut bytes = vec![0; usize::try_from(end - at).ok()?];
        let file = std::fs::File::open(&segment.path).ok()?;
        file.read_exact_at(&mut bytes, at - begins).ok()?;
        Some((segment.timeline, bytes))
    };
    all.iter().filter(|s| s.begins == begins).filter_map(read).collect()
}

/// The hash of each of those.
pub fn hashes(size: u64, all: &[Segment], end: u64) -> Vec<(u32, u64)> {
    let hash = |(timeline, bytes): (u32, Vec<u8>)| {
        Some((timeline, u64::from_be_bytes(*Sha256::digest(&bytes).first_chunk()?)))
    };
    ranges(size, all, end).into_iter().filter_map(hash).collect()
}

/// The bytes that identify the WAL which ends at `end`. After a segment switch they are empty, so the segment's
/// last written ones count.
pub fn last_bytes(data_dir: &Path, end: &mut Position) -> Option<Vec<u8>> {
    let (size, all) = segments(data_dir)?;
    loop {
        let found = ranges(size, &all, end.lsn.0).into_iter().find(|it| it.0 == end.timeline)?.1;
        if found.iter().any(|byte| *byte != 0) {
            return Some(found);
        }
        end.lsn.0 -= found.len() as u64;
    }
}
