//! Copies the end of a stopped primary's WAL into its successor's `pg_wal`, where the promotion replays it.
//!
//! Whole pages are copied, and PostgreSQL checks their records. Any beginning of them is valid WAL, so a transfer
//! that is cut short still helps.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use quorate_adapter::last_wal::Fetched;
use quorate_model::Position;
use quorate_model::size::Size;
use quorate_pgdata::wal;
use quorate_pgdata::wal_bytes::segments;
use quorate_pgdata::wal_records::PAGE;

/// The most that is fetched, and so replayed.
const BYTES_MAX: u64 = 64 << 20;

fn address(page: &[u8]) -> Option<u64> {
    Some(u64::from_ne_bytes(*page.get(8..)?.first_chunk()?))
}

/// Passes the pages from the one with `from` on to `emit`. They are made durable first, because the successor
/// counts on this node to have them.
pub fn read(
    data_dir: &Path,
    from: Position,
    mut emit: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    if wal::newest_timeline(data_dir) != Some(from.timeline) {
        return Err(io::Error::other("its WAL is on another timeline"));
    }
    let (size, all) = segments(data_dir).ok_or(io::Error::other("it has no WAL"))?;
    let mut at = from.lsn.0 - from.lsn.0 % PAGE;
    let mut page = [0; PAGE as usize];
    let mut sent = 0;
    loop {
        let begins = at - at % size;
        let is_next = |timeline, start| (timeline, start) == (from.timeline, begins);
        let Some(segment) = all.iter().find(|it| is_next(it.timeline, it.begins)) else {
            return Ok(());
        };
        let file = File::open(&segment.path)?;
        file.sync_data()?;
        while at < begins + size {
            file.read_exact_at(&mut page, at - begins)?;
            // A recycled segment has earlier addresses, and the rest of a switched one has none.
            if address(&page) != Some(at) {
                break;
            }
            if sent >= BYTES_MAX {
                return Err(io::Error::other(format!("it has more than {}", Size(BYTES_MAX))));
            }
            emit(&page)?;
            sent += PAGE;
            at += PAGE;
        }
        if at == begins {
            return Ok(());
        }
        at = begins + size;
    }
}

/// Appends the pages to the WAL of a detached standby, which ends at `end`. Returns the bytes that were new.
pub(crate) fn append(data_dir: &Path, end: Position, fetched: &Fetched) -> io::Result<u64> {
    if [Some(fetched.timeline), wal::newest_timeline(data_dir)] != [Some(end.timeline); 2] {
        return Ok(0);
    }
    let (size, _) = segments(data_dir).ok_or(io::Error::other("this node has no WAL"))?;
    let pages = fetched.pages.as_chunks::<{ PAGE as usize }>().0.iter();
    let pages = pages.filter_map(|page| Some((address(page)?, page)));
    let pages = Vec::from_iter(pages.filter(|(at, _)| at + PAGE > end.lsn.0));
    let mut added = 0;
    let mut previous: Option<String> = None;
    for pages in pages.chunk_by(|(one, _), (next, _)| one / size == next / size) {
        let begins = pages[0].0 - pages[0].0 % size;
        let name = wal::segment_name(end.timeline, begins, size);
        let file = open_segment(data_dir, &name, size)?;
        let before = added;
        for (at, page) in pages {
            let known = end.lsn.0.saturating_sub(*at) as usize;
            let mut own = [0; PAGE as usize];
            file.read_exact_at(&mut own, at - begins)?;
            if own[..known] != page[..known] {
                return Err(io::Error::other(format!(
                    "its WAL differs from this node's before {end}"
                )));
            }
            // The rest of the last page is empty there, and may have anything here.
            let used = page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            if used > known {
                file.write_all_at(&page[known..], at - begins + known as u64)?;
                added += (used - known) as u64;
            }
        }
        if added > before {
            file.sync_data()?;
        }
        // As for a streamed segment, the former primary archives it.
        if let Some(complete) = previous.replace(name) {
            std::fs::write(data_dir.join(format!("pg_wal/archive_status/{complete}.done")), "")?;
        }
    }
    Ok(added)
}

/// The server takes a segment of the wrong size for damage, so a new one gets its name once it is whole.
fn open_segment(data_dir: &Path, name: &str, size: u64) -> io::Result<File> {
    let directory = data_dir.join("pg_wal");
    let path = directory.join(name);
    if !path.exists() {
        let mode = data_dir.join("PG_VERSION").metadata()?.permissions().mode();
        let next = directory.join("xlogtemp.quorate");
        let file =
            File::options().write(true).create(true).truncate(true).mode(mode).open(&next)?;
        file.set_len(size).and_then(|()| file.sync_all())?;
        std::fs::rename(next, &path)?;
        File::open(directory)?.sync_all()?;
    }
    File::options().read(true).write(true).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Lsn;
    use quorate_pgdata::testing::{SIZE, log};
    use quorate_pgdata::wal_records::last_end;

    fn data_dir(wal: &[u8]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("pg_wal/archive_status")).unwrap();
        std::fs::write(root.path().join("PG_VERSION"), "15").unwrap();
        std::fs::write(root.path().join("pg_wal/00000002.history"), "1\t0/100\tx\n").unwrap();
        std::fs::write(root.path().join("pg_wal/000000020000000000000002"), wal).unwrap();
        root
    }

    #[test]
    fn a_standby_gets_the_rest_of_the_same_wal_and_nothing_of_another() {
        let (whole, ends) = log(&[100, 9_000, 300, 20_000]);
        let at = |index: usize| Position { timeline: 2, lsn: Lsn(ends[index]) };
        let mut pages = vec![];
        read(data_dir(&whole).path(), at(0), |page| std::io::Write::write_all(&mut pages, page))
            .unwrap();
        let fetched =
            Fetched { from: "a".into(), timeline: 2, pages, failure: None, is_needed: false };
        let mut part = whole.clone();
        let known = ends[1] as usize - 2 * SIZE;
        part[known..].fill(0);
        let standby = data_dir(&part);
        assert!(append(standby.path(), at(1), &fetched).unwrap() > 0);
        assert_eq!(last_end(standby.path(), at(1), Lsn(u64::MAX)), at(3));
        assert_eq!(append(standby.path(), at(3), &fetched).unwrap(), 0);

        part[known - 9] ^= 1;
        assert!(append(data_dir(&part).path(), at(1), &fetched).is_err());
        let earlier = Position { timeline: 1, ..at(0) };
        assert!(read(standby.path(), earlier, |_| Ok(())).is_err());
    }
}
