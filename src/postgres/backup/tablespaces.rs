//! Keeps a recovery out of the tablespaces that were created after its backup.
//!
//! The record of `CREATE TABLESPACE` has the live server's path, so replaying it would lead later records into that
//! server's files. pgBackRest can move only the tablespaces that a backup has. The private server's
//! `restore_command` therefore passes each segment through [`Redirection::apply`], which links `pg_tblspc/OID` to a
//! directory of the recovery's own, and blanks the first byte of the record's path. For an empty path, PostgreSQL
//! uses whatever is at `pg_tblspc/OID` (`create_tablespace_directories`, `tablespace.c`). [`undo`] restores the
//! original bytes before the WAL can reach an archive or a standby.

use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};

use quorate_pgdata::wal;
use quorate_pgdata::wal_records::{CONTINUES, HEADER, LONG_HEADER, PAGE, RECORD, main_data};

use super::server::Layout;
use crate::archive;

/// Exists in the data directory once a record has been changed.
const CHANGED: &str = "quorate-recovery.redirected";
/// The record's resource manager and kind (`rmgrlist.h`, `tablespace.h`).
const CREATE: (u8, u8) = (5, 0x00);
/// Where a record's header has its checksum (`xlogrecord.h`).
const CHECKSUM: Range<usize> = 20..24;

/// Where one recovery puts new tablespaces.
#[derive(Debug, clap::Args)]
pub struct Redirection {
    #[arg(long)]
    data_dir: PathBuf,
    /// The directory that gets one subdirectory for each.
    #[arg(long)]
    into: PathBuf,
    /// A location that the recovery may use as it is.
    #[arg(long)]
    keep: Vec<PathBuf>,
}

impl Redirection {
    pub(crate) fn of(layout: &Layout) -> Self {
        let Layout { data, tablespaces, others } = layout.clone();
        Self { data_dir: data, into: tablespaces, keep: others }
    }

    /// A `restore_command` that runs `fetch` and then this. PostgreSQL takes a status below 126 for the end of the
    /// archive.
    pub(crate) fn after(&self, fetch: &str) -> String {
        let option = |name: &str, path: &Path| format!(" --{name} {}", archive::in_command(path));
        let mut own = format!("{} wal-tablespaces", archive::own_program());
        own += &option("data-dir", &self.data_dir);
        own += &option("into", &self.into);
        own.extend(self.keep.iter().map(|path| option("keep", path)));
        format!("{fetch} && {{ {own} %p || exit 127; }}")
    }

    /// Redirects the tablespaces that a fetched file creates.
    pub fn apply(&self, file: &Path) -> io::Result<()> {
        rewrite(file, |oid, path| {
            if path[0] != b'/' || self.keep.iter().any(|kept| kept == OsStr::from_bytes(path)) {
                return Ok(());
            }
            let own = self.into.join(oid.to_string());
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&own)?;
            std::fs::write(self.data_dir.join(CHANGED), "")?;
            let link = self.data_dir.join("pg_tblspc").join(oid.to_string());
            // A tablespace that was created during the backup has its link already.
            if !link.is_symlink() {
                std::os::unix::fs::symlink(own, link)?;
            }
            path[0] = 0;
            Ok(())
        })
    }
}

/// Gives the WAL of a stopped server its original records.
pub(crate) fn undo(data_dir: &Path) -> io::Result<()> {
    if !data_dir.join(CHANGED).exists() {
        return Ok(());
    }
    for (file, _) in wal::segments(data_dir) {
        rewrite(&file, |_, path| {
            path[0] = b'/';
            Ok(())
        })?;
    }
    std::fs::remove_file(data_dir.join(CHANGED))
}

/// Passes the OID and the path of each new tablespace to `edit`, and stores its changes. The path is never empty.
fn rewrite(file: &Path, mut edit: impl FnMut(u32, &mut [u8]) -> io::Result<()>) -> io::Result<()> {
    let segment = std::fs::read(file)?;
    for start in record_starts(&segment) {
        let byte = |offset| offsets(start).nth(offset).and_then(|at| segment.get(at).copied());
        if byte(17) != Some(CREATE.0) || byte(16).map(|info| info & 0xF0) != Some(CREATE.1) {
            continue;
        }
        let places = Vec::from_iter(offsets(start).take(number(&segment, start) as usize));
        let Some(original) =
            places.iter().map(|at| segment.get(*at).copied()).collect::<Option<Vec<u8>>>()
        else {
            return Err(io::Error::other("CREATE TABLESPACE continues in the next WAL segment"));
        };
        let mut record = original.clone();
        let is_intact = number(&record, CHECKSUM.start) == checksum(&record);
        // The main data is the OID, and the path with its terminator.
        let end = record.len();
        let Some(start) = main_data(&record).filter(|start| is_intact && start + 5 < end) else {
            continue;
        };
        edit(number(&record, start), &mut record[start + 4..end - 1])?;
        if record != original {
            let sum = checksum(&record);
            record[CHECKSUM].copy_from_slice(&sum.to_ne_bytes());
            let open = std::fs::File::options().write(true).open(file)?;
            for (at, byte) in places.into_iter().zip(record) {
                open.write_all_at(&[byte], at as u64)?;
            }
            open.sync_all()?;
        }
    }
    Ok(())
}

fn number(bytes: &[u8], at: usize) -> u32 {
    bytes[at..].first_chunk().map_or(0, |bytes| u32::from_ne_bytes(*bytes))
}

fn checksum(record: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&record[CHECKSUM.end..]), &record[..CHECKSUM.start])
}

/// The offsets of a record's bytes, which skip the pages' headers.
fn offsets(start: usize) -> impl Iterator<Item = usize> {
    (start..).filter(|at| at % PAGE as usize >= HEADER as usize)
}

/// Where records begin. Each page is read on its own, because a crash can leave a record without its end. A page
/// with another address is left over from the segment's earlier use.
fn record_starts(segment: &[u8]) -> impl Iterator<Item = usize> {
    let page_bytes = PAGE as usize;
    let pages = segment.chunks_exact(page_bytes).enumerate();
    let current = pages.take_while(move |(index, page)| {
        number(page, 8) == number(segment, 8).wrapping_add((index * page_bytes) as u32)
    });
    current.flat_map(move |(index, page)| {
        let header = if index == 0 { LONG_HEADER } else { HEADER } as usize;
        let continues = u16::from_ne_bytes([page[2], page[3]]) & CONTINUES != 0;
        let first = header + if continues { number(page, 16) as usize } else { 0 };
        let is_record =
            move |at: &usize| *at < page_bytes && u64::from(number(page, *at)) >= RECORD;
        let after = move |at: usize| Some(at.next_multiple_of(8)).filter(is_record);
        std::iter::successors(after(first), move |at| after(at + number(page, *at) as usize))
            .map(move |at| index * page_bytes + at)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A segment of two pages, with a filler record and then one that creates tablespace 16385.
    fn segment(filler: u32, location: &str) -> Vec<u8> {
        let mut record = vec![0; RECORD as usize];
        record[17] = CREATE.0;
        record.extend([255, location.len() as u8 + 5]);
        record.extend(16_385_u32.to_ne_bytes());
        record.extend(location.bytes().chain([0]));
        let length = record.len() as u32;
        record[..4].copy_from_slice(&length.to_ne_bytes());
        let sum = checksum(&record);
        record[CHECKSUM].copy_from_slice(&sum.to_ne_bytes());
        let mut segment = vec![0; 2 * PAGE as usize];
        segment[8_200..8_204].copy_from_slice(&8_192_u32.to_ne_bytes());
        segment[40..44].copy_from_slice(&filler.to_ne_bytes());
        let rest = (40 + filler + length).saturating_sub(8_192);
        segment[8_194] = u8::from(rest > 0);
        segment[8_208..8_212].copy_from_slice(&rest.to_ne_bytes());
        for (at, byte) in offsets(40 + filler as usize).zip(record) {
            segment[at] = byte;
        }
        segment
    }

    #[test]
    fn a_new_tablespace_is_redirected_wherever_a_page_ends_and_its_record_is_restored() {
        for filler in (8_088..=8_144).step_by(8) {
            let top = tempfile::tempdir().unwrap();
            let (data_dir, into) = (top.path().join("data"), top.path().join("spaces"));
            for directory in ["pg_tblspc", "pg_wal"] {
                std::fs::create_dir_all(data_dir.join(directory)).unwrap();
            }
            let file = data_dir.join("pg_wal/000000010000000000000001");
            let link = data_dir.join("pg_tblspc/16385");
            let keep = vec!["/srv/kept".into()];
            let redirection = Redirection { data_dir: data_dir.clone(), into: into.clone(), keep };
            let applied = |location| {
                std::fs::write(&file, segment(filler, location)).unwrap();
                redirection.apply(&file).unwrap();
                std::fs::read(&file).unwrap()
            };
            assert!(applied("/srv/kept") == segment(filler, "/srv/kept") && !link.is_symlink());
            assert!(applied("/srv/live") == segment(filler, "\0srv/live"), "{filler}");
            assert_eq!(link.read_link().unwrap(), into.join("16385"));
            undo(&data_dir).unwrap();
            assert!(std::fs::read(&file).unwrap() == segment(filler, "/srv/live"), "{filler}");
        }
    }
}
