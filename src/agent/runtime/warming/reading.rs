//! Reads a list of hot ranges into the page cache, one range at a time.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use quorate_model::warming::{HotRange, HotRanges, Pass, RANGE_BYTES_MAX, RANGES_MAX};
use quorate_os::sys;
use quorate_pgclient::hot_ranges::file_of;

pub(super) struct Reading<'a> {
    data_dir: &'a Path,
    list: &'a HotRanges,
    left: std::slice::Iter<'a, HotRange>,
    buffer: Vec<u8>,
    /// The last range's file; `None` if it does not exist.
    open: (PathBuf, Option<File>),
}

fn length(range: &HotRange) -> usize {
    range[6].min(RANGE_BYTES_MAX) as usize
}

impl<'a> Reading<'a> {
    /// Takes the hottest ranges that fit in `memory` bytes.
    pub(super) fn new(
        data_dir: &'a Path,
        list: &'a HotRanges,
        memory: u64,
        pass: &mut Pass,
    ) -> Self {
        let mut fitting = 0;
        for range in list.ranges.iter().take(RANGES_MAX) {
            let bytes = length(range) as u64;
            if pass.omitted == 0 && pass.total + bytes <= memory {
                pass.total += bytes;
                fitting += 1;
            } else {
                pass.omitted += bytes;
            }
        }
        let left = list.ranges[..fitting].iter();
        let buffer = vec![0; RANGE_BYTES_MAX as usize];
        Self { data_dir, list, left, buffer, open: Default::default() }
    }

    /// Reads the next range, and returns how many bytes came from disk; `None` after the last. A relation may
    /// have been dropped or truncated, and an unlogged one has no file here.
    pub(super) fn next(&mut self, pass: &mut Pass) -> Result<Option<u64>, String> {
        let Some(range) = self.left.next() else { return Ok(None) };
        let (cached, fetched) = match file_of(self.list, range) {
            Some(file) => self
                .read(&self.data_dir.join(file), range)
                .map_err(|error| format!("cannot read {}: {error}", self.open.0.display()))?,
            None => (0, 0),
        };
        pass.read += (cached + fetched) as u64;
        pass.fetched += fetched as u64;
        pass.total -= (length(range) - cached - fetched) as u64;
        Ok(Some(fetched as u64))
    }

    /// The bytes that were cached already, and those that were not.
    fn read(&mut self, path: &Path, range: &HotRange) -> io::Result<(usize, usize)> {
        if self.open.0 != path {
            self.open = (path.into(), None);
            self.open.1 = match File::open(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                file => Some(file?),
            };
            self.open.1.iter().for_each(sys::disable_readahead);
        }
        let Some(file) = &self.open.1 else { return Ok((0, 0)) };
        let buffer = &mut self.buffer[..length(range)];
        let offset = u64::from(range[5]);
        let cached = sys::read_cached(file, buffer, offset);
        let fetched = file.read_at(&mut buffer[cached..], offset + cached as u64)?;
        Ok((cached, fetched))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(ranges: &[[u32; 3]], memory: u64) -> Result<[u64; 3], String> {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(directory.path().join("base/5/9")).unwrap();
        std::fs::write(directory.path().join("base/5/1"), [7; 1_000]).unwrap();
        let range = |[node, offset, length]: &[u32; 3]| [1_663, 5, *node, 0, 0, *offset, *length];
        let list = HotRanges { ranges: ranges.iter().map(range).collect(), ..HotRanges::default() };
        let mut pass = Pass::default();
        let mut reading = Reading::new(directory.path(), &list, memory, &mut pass);
        while reading.next(&mut pass)?.is_some() {}
        Ok([pass.read, pass.total, pass.omitted])
    }

    #[test]
    fn dropped_and_truncated_relations_are_skipped_and_an_error_is_not() {
        let ranges = [[2, 0, 100], [1, 900, 500], [1, 5_000, 10], [1, 0, u32::MAX]];
        assert_eq!(pass(&ranges, u64::MAX), Ok([1_100, 1_100, 0]));
        assert!(pass(&[[9, 0, 10]], 10).unwrap_err().contains("base/5/9"));
    }

    #[test]
    fn the_coldest_ranges_are_left_out_when_memory_is_short() {
        assert_eq!(pass(&[[1, 0, 300], [1, 300, 400], [1, 700, 100]], 500), Ok([300, 300, 500]));
    }
}
