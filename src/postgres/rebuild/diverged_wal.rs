//! Saves diverged WAL. Before a rewind or a clone, the WAL that it would erase is copied to a
//! directory, because it may contain commits that the cluster lost. The oldest copies are removed
//! when the total exceeds `forks_max_mb`. The files of unlogged tables are kept in the same place, and only an
//! operator removes those.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_model::unlogged::KeptUnlogged;
use quorate_model::{Lsn, Position, Span, TimelineHistory, WallTime};
use quorate_os as os;
use quorate_pgdata::control::Control;
use quorate_pgdata::wal;
use quorate_pgdata::wal_records::last_end;
use serde::Serialize;

use crate::failure::{Done, Failed, failed};
use crate::report::Report;
use crate::setup::Setup;
use crate::unlogged::abandoned;

/// The bytes that must remain free after saving diverged WAL.
const FREE_SPACE_RESERVE: u64 = 64 << 20;

/// Diverged WAL is kept at least this long, so that an operator can inspect it.
const KEPT_MIN: Span = Span::secs(7 * 86_400);

/// The first word in the name of a saved copy.
const WAL: &str = "fork";
pub(crate) const UNLOGGED: &str = "unlogged";

pub(crate) fn name(kind: &str, timeline: u32, from: Lsn) -> String {
    format!("{kind}-timeline-{timeline}-from-{:X}-{:X}", from.0 >> 32, from.0 & 0xFFFF_FFFF)
}

/// A saved copy of one timeline's WAL that is not part of the cluster's history.
#[derive(Clone, Debug, Serialize)]
pub struct DivergedWal {
    /// The name of the directory.
    pub name: String,
    /// The directory that contains the segments.
    pub folder: PathBuf,
    /// The timeline of the diverged WAL.
    pub timeline: u32,
    /// The LSN at which it diverged.
    pub from: Lsn,
    /// The number of segment files.
    pub segments: usize,
    /// Their total size, in bytes.
    pub bytes: u64,
    /// When the last segment was saved.
    pub kept: WallTime,
    /// If it has the files of unlogged tables instead of WAL: the largest of those tables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlogged_tables: Option<String>,
}

fn bytes_below(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

/// Lists the diverged WAL saved on this node, oldest first.
///
/// # Errors
/// If a directory exists but cannot be read.
pub fn all(state_dir: &Path, data_dir: &Path) -> std::io::Result<Vec<DivergedWal>> {
    let mut saved = vec![];
    for place in directories(state_dir, data_dir).into_iter().chain(older(data_dir)) {
        match std::fs::read_dir(&place) {
            Ok(entries) => saved.extend(entries.flatten().filter_map(|e| inspect(&e.path()))),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            Err(e) => {
                return Err(std::io::Error::new(e.kind(), format!("{}: {e}", place.display())));
            }
        }
    }
    saved.sort_by_key(|diverged| diverged.kept);
    Ok(saved)
}

/// The directories for diverged WAL. The first is used if it has enough free space.
pub(crate) fn directories(state_dir: &Path, data_dir: &Path) -> [PathBuf; 2] {
    [state_dir.join("forks"), data_dir.with_added_extension("forks")]
}

/// The directory that older versions used if the data directory's name contains a dot.
fn older(data_dir: &Path) -> Option<PathBuf> {
    let older = data_dir.with_extension("forks");
    (older != data_dir.with_added_extension("forks")).then_some(older)
}

fn inspect(directory: &Path) -> Option<DivergedWal> {
    let name = directory.file_name()?.to_str()?;
    let (timeline, from) = begins(name)?;
    let files = std::fs::read_dir(directory).ok()?.flatten().filter_map(|e| e.metadata().ok());
    let mut segments = 0;
    let mut bytes = 0;
    let mut kept = SystemTime::UNIX_EPOCH;
    for file in files {
        segments += 1;
        bytes += file.len();
        kept = kept.max(file.modified().unwrap_or(kept));
    }
    if segments == 0 {
        kept = directory.metadata().and_then(|m| m.modified()).unwrap_or(kept);
    }
    let since = kept.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let kept = WallTime(i64::try_from(since.as_millis()).unwrap_or(i64::MAX));
    let mut unlogged_tables = None;
    if name.starts_with(UNLOGGED) {
        segments = 0;
        bytes = bytes_below(directory);
        unlogged_tables =
            Some(os::read_text(directory.join(abandoned::TABLES)).unwrap_or_default());
    }
    let (name, folder) = (name.to_owned(), directory.to_owned());
    Some(DivergedWal { name, folder, timeline, from, segments, bytes, kept, unlogged_tables })
}

/// Parses the timeline and start LSN from the directory name of a saved copy.
fn begins(name: &str) -> Option<(u32, Lsn)> {
    let rest = name.strip_prefix(WAL).or(name.strip_prefix(UNLOGGED))?;
    let (timeline, from) = rest.strip_prefix("-timeline-")?.split_once("-from-")?;
    Some((timeline.parse().ok()?, from.replacen('-', "/", 1).parse().ok()?))
}

/// The oldest copies that must be removed for the rest to fit in `limit` bytes. Never includes one
/// saved less than [`KEPT_MIN`] before `now`.
fn surplus(saved: &[DivergedWal], limit: u64, now: WallTime) -> &[DivergedWal] {
    let mut left: u64 = saved.iter().map(|diverged| diverged.bytes).sum();
    let mut goes = 0;
    for diverged in saved {
        let age = u64::try_from(now.0 - diverged.kept.0).unwrap_or(0);
        if left <= limit || Span::millis(age) < KEPT_MIN {
            break;
        }
        left -= diverged.bytes;
        goes += 1;
    }
    &saved[..goes]
}

/// Saves the WAL of a rogue primary's timeline, which a rebuild would erase although its number
/// also appears in the cluster's history.
pub(crate) fn save_rogue(setup: &Setup, report: &mut Report, control: &Control) -> Done {
    let Some(line) = report.resource.data.history.clone() else { return Ok(()) };
    let from = line.left.last().map_or(Lsn(0), |(_, at)| *at);
    let dir = &setup.config.data_dir;
    let segment_bytes = control.segment_bytes;
    let diverged = directory_for(setup, bytes_of(dir, line.timeline, from, segment_bytes))?;
    let (directory, count) = keep(dir, &diverged, line.timeline, from, segment_bytes)?;
    tracing::warn!("saved {count} WAL segments of a rogue timeline in {}", directory.display());
    let end = report.resource.position.filter(|p| p.timeline == line.timeline).map(|p| p.lsn);
    note_diverged_wal(setup, report, line.timeline, from, end, &directory, count);
    Ok(())
}

/// Saves the WAL of each local timeline from the point where it diverges from `history`. A
/// timeline that is not in `history` is saved whole.
pub(crate) fn save(
    setup: &Setup,
    report: &mut Report,
    history: &TimelineHistory,
    control: &Control,
) -> Done {
    let data_dir = &setup.config.data_dir.clone();
    for timeline in wal::timelines(data_dir).into_iter().filter(|t| *t != history.timeline) {
        let began = || report.resource.data.history.as_ref().and_then(|own| own.began_at(timeline));
        let from = history.left_at(timeline).or_else(began).unwrap_or(Lsn(0));
        let end = end_of(timeline, report.resource.data.history.as_ref(), report.resource.position);
        // A timeline that this node left where the cluster did has nothing of its own.
        let start = Position { timeline, lsn: from };
        if end == Some(from) && last_end(data_dir, start, Lsn(u64::MAX)) == start {
            continue;
        }
        let segment_bytes = control.segment_bytes;
        let bytes = bytes_of(data_dir, timeline, from, segment_bytes);
        let into = directory_for(setup, bytes)?;
        let (directory, count) = keep(data_dir, &into, timeline, from, segment_bytes)?;
        tracing::warn!(
            "saved {count} WAL segments of timeline {timeline}, starting at {from}, in {}",
            directory.display()
        );
        if end.is_none_or(|end| end > from) {
            note_diverged_wal(setup, report, timeline, from, end, &directory, count);
        }
    }
    Ok(())
}

/// Returns the total size of the saved WAL, in bytes, and the saved unlogged tables. If the WAL exceeds the limit, removes at most
/// one copy in each call.
pub(crate) fn prune(setup: &Setup, report: &mut Report) -> (u64, Option<KeptUnlogged>) {
    let config = &setup.config;
    let mut saved = all(&setup.state_dir, &config.data_dir).unwrap_or_default();
    let unlogged = saved.iter().rev().find_map(|copy| {
        Some(KeptUnlogged { name: copy.name.clone(), tables: copy.unlogged_tables.clone()? })
    });
    saved.retain(|copy| copy.unlogged_tables.is_none());
    let limit = config.forks_max_mb.saturating_mul(1 << 20);
    if let Some(DivergedWal { name, folder: directory, kept, .. }) =
        surplus(&saved, limit, os::wall()).first()
    {
        // Rename first, because a rebuild may save the same WAL again during the removal.
        let gone = directory.with_file_name("removed");
        if std::fs::rename(directory, &gone).is_ok() {
            let limit = limit >> 20;
            report.note_found(
                format!("saved diverged WAL exceeded forks_max_mb ({limit} MiB)"),
                format!("removed the oldest copy: {name}, saved at {}", kept.rfc3339()),
            );
        }
        // Removing very many files can take longer than a lease.
        tokio::task::spawn_blocking(move || {
            if let Err(error) = std::fs::remove_dir_all(&gone) {
                tracing::debug!("{}: {error}", gone.display());
            }
        });
    }
    (saved.iter().map(|diverged| diverged.bytes).sum(), unlogged)
}

/// Records for the audit log which WAL diverged and where it is saved. A retried rebuild does
/// not repeat the record.
fn note_diverged_wal(
    setup: &Setup,
    report: &mut Report,
    timeline: u32,
    from: Lsn,
    end: Option<Lsn>,
    directory: &Path,
    segments: usize,
) {
    let range = end.map_or_else(
        || "to its end".to_owned(),
        |end| format!("to {end}, {} B", end.bytes_since(from)),
    );
    let what = "diverged WAL was saved".to_owned();
    let done = format!(
        "it contains any writes that only this node had; see the role change's data-loss \
         assessment for whether any were acknowledged (timeline {timeline} from {from} \
         {range}; {segments} WAL file(s) in {}, quorate diverged-wal show)",
        directory.display()
    );
    report.note_found_once(what, done.clone());
    let start = quorate_model::Position { timeline, lsn: from };
    let diverged = quorate_pgdata::wal_records::commits(&setup.config.data_dir, start);
    if let Some(found) = report.facts.found.iter_mut().rfind(|found| found.done == done) {
        (found.diverged, found.saved_in) = (diverged, Some(directory.display().to_string()));
    }
}

/// Chooses the directory for `log` bytes of diverged WAL: in the state directory if that leaves
/// space for the voter's state, and otherwise next to the data directory.
pub(crate) fn directory_for(setup: &Setup, log: u64) -> Result<PathBuf, Failed> {
    let data_dir = &setup.config.data_dir;
    let [own, beside] = directories(&setup.state_dir, data_dir);
    let has_space = |directory: &Path| os::disk(directory).0 > log + FREE_SPACE_RESERVE;
    let state = &setup.state_dir;
    let parent = beside.parent().unwrap_or(data_dir);
    if has_space(state) {
        return Ok(own);
    }
    if has_space(parent) {
        return Ok(beside);
    }
    failed(format!(
        "local WAL must be saved before this node can follow: {} MiB are needed in {} or {}: \
         free disk space there",
        (log + FREE_SPACE_RESERVE) >> 20,
        state.display(),
        parent.display()
    ))
}

/// The end of the local WAL on `timeline`; `None` if unknown. `line` is the local timeline history,
/// and `position` is the end of the local WAL.
fn end_of(
    timeline: u32,
    line: Option<&TimelineHistory>,
    position: Option<Position>,
) -> Option<Lsn> {
    let line = line?;
    line.left_at(timeline).or_else(|| position.filter(|p| p.timeline == timeline).map(|p| p.lsn))
}

/// The segments that a rewind or a clone would erase: those on `timeline`, starting at `from`.
fn forked(data_dir: &Path, timeline: u32, from: Lsn, segment_bytes: u64) -> Vec<(PathBuf, String)> {
    let first = from.0 - from.0 % segment_bytes;
    let mut all = wal::segments(data_dir);
    all.retain(|(path, name)| {
        let begins = wal::begins(name, segment_bytes).unwrap_or(0);
        name.starts_with(&format!("{timeline:08X}"))
            && begins >= first
            && is_current_segment(path, begins)
    });
    all
}

/// The total size of those segments, in bytes.
fn bytes_of(data_dir: &Path, timeline: u32, from: Lsn, segment_bytes: u64) -> u64 {
    let all = forked(data_dir, timeline, from, segment_bytes).into_iter();
    all.filter_map(|(path, _)| Some(std::fs::metadata(path).ok()?.len())).sum()
}

/// Copies the WAL segments that a rewind or a clone would erase. Returns the directory and the
/// number of files in it.
///
/// # Errors
/// On an I/O error. The caller must then not erase anything.
fn keep(
    data_dir: &Path,
    into: &Path,
    timeline: u32,
    from: Lsn,
    segment_bytes: u64,
) -> std::io::Result<(PathBuf, usize)> {
    let directory = into.join(name(WAL, timeline, from));
    std::fs::create_dir_all(&directory)?;
    let mut kept = 0;
    for (path, name) in forked(data_dir, timeline, from, segment_bytes) {
        let copy = directory.join(&name);
        // A retried rebuild finds its earlier copies.
        if !are_alike(&path, &copy)? {
            std::fs::copy(&path, &copy)?;
        }
        let file = std::fs::File::open(&copy)?;
        // The retention period starts when the original is erased, which may take many attempts.
        file.set_modified(SystemTime::now())?;
        file.sync_all()?;
        kept += 1;
    }
    for made in [directory.as_path(), into].into_iter().chain(into.parent()) {
        std::fs::File::open(made)?.sync_all()?;
    }
    Ok((directory, kept))
}

/// Whether two files have the same contents. False if `b` does not exist.
pub(crate) fn are_alike(a: &Path, b: &Path) -> std::io::Result<bool> {
    use std::io::Read as _;
    let Ok(copy) = std::fs::File::open(b) else { return Ok(false) };
    let own = std::fs::File::open(a)?;
    if own.metadata()?.len() != copy.metadata()?.len() {
        return Ok(false);
    }
    let (mut own, mut copy) = (std::io::BufReader::new(own), std::io::BufReader::new(copy));
    let (mut left, mut right) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        let read = own.read(&mut left)?;
        if read == 0 {
            return Ok(true);
        }
        copy.read_exact(&mut right[..read])?;
        if left[..read] != right[..read] {
            return Ok(false);
        }
    }
}

/// Whether the segment contains the WAL that its name implies. A recycled segment has older WAL
/// under a new name, which the address in its first page reveals (`XLogPageHeaderData`: magic,
/// flags, timeline, address).
fn is_current_segment(segment: &Path, begins: u64) -> bool {
    use std::io::Read as _;
    let mut head = [0; 16];
    let read = std::fs::File::open(segment).and_then(|mut f| f.read_exact(&mut head));
    let mut address = [0; 8];
    address.copy_from_slice(&head[8..]);
    // Include an unreadable segment, so that the copy reports the error.
    read.is_err() || u64::from_ne_bytes(address) == begins
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_are_pruned_over_the_size_limit_but_not_within_a_week() {
        let day = 86_400_000;
        let diverged = |days: i64| DivergedWal {
            name: format!("{days} days old"),
            folder: PathBuf::new(),
            timeline: 1,
            from: Lsn(0),
            segments: 1,
            bytes: 100,
            kept: WallTime((50 - days) * day),
            unlogged_tables: None,
        };
        let saved = [diverged(30), diverged(20), diverged(8), diverged(6), diverged(0)];
        let go = |limit| surplus(&saved, limit, WallTime(50 * day)).len();
        assert_eq!((go(500), go(499), go(300), go(250), go(0)), (0, 1, 2, 3, 3));
    }

    #[test]
    fn only_diverged_segments_are_saved() {
        let directory = tempfile::tempdir().unwrap();
        let wal = directory.path().join("pg_wal");
        std::fs::create_dir(&wal).unwrap();
        for name in [
            "000000020000000000000003",
            "000000020000000000000004",
            "000000030000000000000004",
            "00000003.history",
        ] {
            std::fs::write(wal.join(name), "x").unwrap();
        }
        let (kept, count) =
            keep(directory.path(), &directory.path().join("forks"), 2, Lsn(0x4000010), 16 << 20)
                .unwrap();
        assert_eq!(count, 1);
        assert!(kept.join("000000020000000000000004").exists());
    }

    #[test]
    fn the_end_of_discarded_wal_may_be_unknown() {
        let line = TimelineHistory { timeline: 3, left: vec![(1, Lsn(100)), (2, Lsn(200))] };
        let at = |timeline, lsn| Some(Position { timeline, lsn: Lsn(lsn) });
        assert_eq!(end_of(2, Some(&line), at(3, 300)), Some(Lsn(200)));
        assert_eq!(end_of(3, Some(&line), at(3, 300)), Some(Lsn(300)));
        assert_eq!(end_of(3, Some(&line), None), None, "it crashed");
        assert_eq!(end_of(4, Some(&line), at(3, 300)), None);
        assert_eq!(end_of(3, None, at(3, 300)), None);
    }
}
