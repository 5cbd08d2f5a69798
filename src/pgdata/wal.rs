//! The files in `pg_wal`: segments, timeline histories and their archive status.

use std::path::{Path, PathBuf};

use quorate_model::{Position, TimelineHistory};
use quorate_os as os;

use crate::control::last_checkpoint;

/// The newest timeline that has a WAL segment. A timeline that was never opened does not count: an
/// interrupted promotion leaves the segment without a history file.
pub fn newest_timeline(data_dir: &Path) -> Option<u32> {
    let begun = last_checkpoint(data_dir).map_or(u32::MAX, |at| at.timeline);
    let opened =
        |timeline: &u32| *timeline <= begun.max(1) || !history(data_dir, *timeline).left.is_empty();
    timelines(data_dir).into_iter().rev().find(opened)
}

/// The history files, each with its timeline.
pub(crate) fn history_files(data_dir: &Path) -> std::io::Result<Vec<(u32, PathBuf)>> {
    let number = |name: &str| u32::from_str_radix(name.strip_suffix(".history")?, 16).ok();
    Ok(std::fs::read_dir(data_dir.join("pg_wal"))?
        .flatten()
        .filter_map(|e| Some((number(&e.file_name().to_string_lossy())?, e.path())))
        .collect())
}

/// The histories that have a parent timeline, which excludes placeholders.
pub(crate) fn histories(data_dir: &Path) -> std::io::Result<Vec<(TimelineHistory, PathBuf)>> {
    let read = |(timeline, path)| (history(data_dir, timeline), path);
    let all = history_files(data_dir)?.into_iter().map(read);
    Ok(all.filter(|(h, _)| !h.left.is_empty()).collect())
}

/// The newest timeline history in `pg_wal`, even if that timeline has no WAL here.
pub fn newest_history(data_dir: &Path) -> Option<TimelineHistory> {
    let all = histories(data_dir).ok()?.into_iter().map(|(h, _)| h);
    all.max_by_key(|h| h.timeline)
}

/// Removes the history files of newer timelines that do not contain the local positions `here` and
/// have no local WAL. Returns those timelines.
pub fn drop_histories(data_dir: &Path, here: [Position; 2]) -> std::io::Result<Vec<u32>> {
    let logs = timelines(data_dir);
    let own = here.map(|p| p.timeline).into_iter().max().unwrap_or(0);
    let left = |h: &TimelineHistory| here.iter().any(|p| p.timeline > 0 && !h.continues(*p));
    let mut dropped = vec![];
    for (h, path) in histories(data_dir)? {
        if h.timeline > own && !logs.contains(&h.timeline) && left(&h) {
            std::fs::remove_file(path)?;
            dropped.push(h.timeline);
        }
    }
    Ok(dropped)
}

/// The LSN at which the named WAL segment starts.
pub fn begins(name: &str, segment_bytes: u64) -> Option<u64> {
    let number = |range: std::ops::Range<usize>| u64::from_str_radix(name.get(range)?, 16).ok();
    let high = number(8..16)?.checked_mul(0x1_0000_0000_u64.checked_div(segment_bytes)?)?;
    high.checked_add(number(16..24)?)?.checked_mul(segment_bytes)
}

/// The WAL segments, as path and file name.
pub fn segments(data_dir: &Path) -> Vec<(PathBuf, String)> {
    let Ok(entries) = std::fs::read_dir(data_dir.join("pg_wal")) else { return vec![] };
    entries
        .flatten()
        .map(|e| (e.path(), e.file_name().to_string_lossy().into_owned()))
        .filter(|(_, name)| {
            let stem = name.strip_suffix(".partial").unwrap_or(name);
            stem.len() == 24 && stem.bytes().all(|b| b.is_ascii_hexdigit())
        })
        .collect()
}

/// The name of the segment that has this LSN.
pub fn segment_name(timeline: u32, lsn: u64, segment_bytes: u64) -> String {
    format!("{timeline:08X}{:08X}{:08X}", lsn >> 32, (lsn & 0xFFFF_FFFF) / segment_bytes)
}

/// The history of a timeline from its file; the first timeline has none.
pub fn history(data_dir: &Path, timeline: u32) -> TimelineHistory {
    let text = os::read_text(data_dir.join("pg_wal").join(format!("{timeline:08X}.history")))
        .unwrap_or_default();
    TimelineHistory::parse(timeline, &text)
}

/// The start of a placeholder history file, which stands for a timeline that was never opened.
pub(crate) const PLACEHOLDER: &str = "# quorate:";

/// Makes the next promotion from timeline `current` open timeline `epoch`. PostgreSQL uses the
/// number after the newest history file it finds, so placeholder files are created for the numbers
/// in between. They name no parent, so a standby that finds one does not switch to it.
///
/// # Errors
/// If a file cannot be written.
pub fn place_timelines(data_dir: &Path, current: u32, epoch: u64) -> std::io::Result<()> {
    let directory = data_dir.join("pg_wal");
    let mut placed = false;
    for timeline in u64::from(current) + 1..epoch {
        let path = directory.join(format!("{timeline:08X}.history"));
        if !path.exists() {
            let text = format!("{PLACEHOLDER} nothing was ever written in epoch {timeline}\n");
            std::fs::write(&path, text)?;
            placed = true;
        }
    }
    // The files hold only comments, so one left empty by a power failure means the same.
    if placed {
        std::fs::File::open(&directory)?.sync_all()?;
    }
    Ok(())
}

/// Removes placeholders above the newest real timeline. A starting server would choose the newest
/// of them as its recovery target and could not reach it.
///
/// # Errors
/// If `pg_wal` cannot be read or a file cannot be removed.
pub fn remove_loose_placeholders(data_dir: &Path) -> std::io::Result<()> {
    let mut placeholders = vec![];
    let mut newest = newest_timeline(data_dir).unwrap_or(0);
    for (timeline, path) in history_files(data_dir)? {
        if is_placeholder(&path) {
            placeholders.push((timeline, path));
        } else {
            newest = newest.max(timeline);
        }
    }
    for (_, path) in placeholders.into_iter().filter(|(timeline, _)| *timeline > newest) {
        std::fs::remove_file(path)?;
    }
    Ok(())
}

/// Every timeline that has a WAL segment.
pub fn timelines(data_dir: &Path) -> std::collections::BTreeSet<u32> {
    segments(data_dir)
        .into_iter()
        .filter_map(|(_, name)| u32::from_str_radix(name.get(..8)?, 16).ok())
        .collect()
}

/// The timelines below the newest one that have only a placeholder.
///
/// # Errors
/// If `pg_wal` cannot be read.
pub fn placeholders(data_dir: &Path) -> std::io::Result<Vec<u32>> {
    let newest = newest_timeline(data_dir).unwrap_or(0);
    let placed = |(timeline, path): &(u32, PathBuf)| *timeline < newest && is_placeholder(path);
    Ok(history_files(data_dir)?.into_iter().filter(placed).map(|(t, _)| t).collect())
}

/// Marks a timeline's history file as ready for archiving, even if it was archived before.
///
/// # Errors
/// If the status file cannot be written.
pub fn offer_history(data_dir: &Path, timeline: u32) -> std::io::Result<()> {
    let [ready, done] = ["ready", "done"].map(|end| status_of(data_dir, timeline, end));
    if done.exists() { std::fs::rename(done, ready) } else { std::fs::write(ready, "") }
}

pub(crate) fn status_of(data_dir: &Path, timeline: u32, end: &str) -> PathBuf {
    data_dir.join(format!("pg_wal/archive_status/{timeline:08X}.history.{end}"))
}

pub(crate) fn is_placeholder(path: &Path) -> bool {
    os::read_text(path).is_ok_and(|text| text.is_empty() || text.starts_with(PLACEHOLDER))
}

/// The WAL files that are waiting to be archived, in order.
pub fn unarchived(data_dir: &Path) -> Vec<String> {
    let directory = data_dir.join("pg_wal/archive_status");
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.map(|e| e.file_name().to_string_lossy().into_owned());
    let mut ready: Vec<String> =
        names.filter_map(|n| n.strip_suffix(".ready").map(ToOwned::to_owned)).collect();
    ready.sort_unstable();
    ready
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Lsn;

    #[test]
    fn placeholders_fill_the_gap_and_no_more() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("pg_wal")).unwrap();
        place_timelines(directory.path(), 2, 5).unwrap();
        let mut names: Vec<_> = std::fs::read_dir(directory.path().join("pg_wal"))
            .unwrap()
            .map(|e| e.unwrap().file_name())
            .collect();
        names.sort();
        assert_eq!(names, ["00000003.history", "00000004.history"]);
        // The promotion never happened: the next start would choose timeline 4 as its target.
        std::fs::write(
            directory.path().join("pg_wal/00000003.history"),
            "2\t0/1000000\tpromoted\n",
        )
        .unwrap();
        remove_loose_placeholders(directory.path()).unwrap();
        assert!(directory.path().join("pg_wal/00000003.history").exists());
        assert!(!directory.path().join("pg_wal/00000004.history").exists());
        std::fs::write(directory.path().join("pg_wal/00000003.history"), "# quorate: nothing\n")
            .unwrap();
        assert!(history(directory.path(), 3).left.is_empty());
    }

    /// At epoch 100,000, a pending promotion creates one file per unused timeline, and an abandoned
    /// promotion leaves none.
    #[test]
    fn an_unfinished_promotion_leaves_no_file_however_high_its_epoch() {
        let directory = tempfile::tempdir().unwrap();
        let wal = directory.path().join("pg_wal");
        std::fs::create_dir(&wal).unwrap();
        let count = || std::fs::read_dir(&wal).unwrap().count();
        place_timelines(directory.path(), 2, 100_000).unwrap();
        assert_eq!(count(), 99_997);
        // A second attempt reuses them.
        place_timelines(directory.path(), 2, 100_001).unwrap();
        assert_eq!(count(), 99_998);
        remove_loose_placeholders(directory.path()).unwrap();
        assert_eq!(count(), 0);
    }

    /// A history file fetched by an interrupted rewind must not prevent the standby from starting.
    #[test]
    fn an_abandoned_history_file_is_dropped_if_none_of_its_wal_is_present() {
        let directory = tempfile::tempdir().unwrap();
        let wal = directory.path().join("pg_wal");
        std::fs::create_dir(&wal).unwrap();
        for (name, text) in [
            ("00000003.history", "1\t0/100\tx\n2\t0/900\tx\n"),
            ("00000004.history", "1\t0/100\tx\n2\t0/500\tx\n"),
            ("00000005.history", "1\t0/100\tx\n2\t0/500\tx\n"),
            ("000000050000000000000001", ""),
            ("00000006.history", "# quorate: placeholder\n"),
        ] {
            std::fs::write(wal.join(name), text).unwrap();
        }
        let at = |lsn| Position { timeline: 2, lsn: Lsn(lsn) };
        let here = [at(0x300), at(0x600)];
        assert_eq!(drop_histories(directory.path(), here).unwrap(), [4]);
        assert!(wal.join("00000003.history").exists(), "the WAL follows that history");
        assert!(wal.join("00000005.history").exists(), "WAL of that timeline exists");
        assert!(wal.join("00000006.history").exists(), "a placeholder describes no history");
        assert_eq!(newest_history(directory.path()).map(|h| h.timeline), Some(5));
    }
}
