//! Files in the data directory. The agent writes its settings, `standby.signal` and timeline
//! placeholders, and reads the control file, timeline history files and WAL segments.

use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice as _};

use crate::config::agent::is_tls_file;
use crate::model::conf::unquote;
use crate::model::{Lsn, Position, TimelineHistory};
use crate::os;

use super::lifecycle::programs::{ProgramError, Programs};
use super::settings::{self, Moving};
use super::unlogged::keep::is_restore_command;

/// A server that finds this in its data directory starts as a standby.
pub(crate) const STANDBY_SIGNAL: &str = "standby.signal";

/// The file that ALTER SYSTEM writes. It is read last, so it overrides every other file.
pub(super) const AUTO: &str = "postgresql.auto.conf";

/// PostgreSQL's own limit for files that include files.
pub(super) const NESTING_MAX: usize = 10;

/// A file in which the first release kept its settings. `postgresql.conf` may still include it, so it is
/// emptied and not removed.
const INCLUDED: &str = "quorate.conf";
/// How that release began the file. Any other file of that name is the owner's.
const INCLUDED_START: &str = "# written by quorate; changes are overwritten.";

/// Durably writes the role-dependent settings to `postgresql.auto.conf`, keeping its other lines.
///
/// # Errors
/// If the file cannot be read or written.
pub(crate) fn write_moving(data_dir: &Path, moving: &Moving) -> std::io::Result<()> {
    rewrite_auto(data_dir, |text| moving.written_into(text))
}

/// Whether `postgresql.auto.conf` already contains exactly these role-dependent settings.
pub(crate) fn has_moving(data_dir: &Path, moving: &Moving) -> bool {
    read_or_empty(&data_dir.join(AUTO)).is_ok_and(|text| moving.written_into(&text) == text)
}

/// Whether `postgresql.auto.conf` has the line that turns off zero-filling of new WAL segments.
pub(crate) fn is_unfilled(data_dir: &Path) -> bool {
    read_or_empty(&data_dir.join(AUTO)).is_ok_and(|text| text.contains_str(settings::UNFILLED))
}

/// Writes settings as ALTER SYSTEM SET would, or as RESET would for `None`. The file is edited
/// directly because that command may be disabled (`allow_alter_system`).
///
/// # Errors
/// If the file cannot be read or written.
pub(crate) fn write_own(data_dir: &Path, own: &[(&str, Option<&str>)]) -> std::io::Result<()> {
    rewrite_auto(data_dir, |text| settings::with(text, own))
}

/// Like [`write_own`], but ahead of the role-dependent settings, which stay last.
pub(super) fn write_first(data_dir: &Path, own: &[(&str, Option<&str>)]) -> std::io::Result<()> {
    rewrite_auto(data_dir, |text| {
        let others = settings::without(text, |name| own.iter().any(|(own, _)| *own == name));
        bstr::concat([settings::with("", own), others]).into()
    })
}

/// Writes a file durably. An error names it.
fn write(path: &Path, contents: impl AsRef<[u8]>) -> std::io::Result<()> {
    let named = |error: std::io::Error| {
        std::io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
    };
    os::write_durably(path, contents).map_err(named)
}

fn rewrite_auto(data_dir: &Path, change: impl Fn(&[u8]) -> BString) -> std::io::Result<()> {
    // The cluster's settings are written from another thread than the role's.
    static WRITING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _writing = WRITING.lock();
    let auto = data_dir.join(AUTO);
    let text = read_or_empty(&auto)?;
    let next = change(&text);
    if next == text { Ok(()) } else { write(&auto, next) }
}

/// Sets the `recovery_end_command` that restores unlogged tables, or removes it for `None`. The owner's own
/// line stays, before it. Returns whether the file has changed.
pub(super) fn write_restore_command(
    data_dir: &Path,
    command: Option<&str>,
) -> std::io::Result<bool> {
    const NAME: &str = "recovery_end_command";
    let is_own = |line: &[u8]| {
        entries(&line.to_str_lossy())
            .any(|(name, value)| name == NAME && is_restore_command(&value))
    };
    let before = auto_value(data_dir, NAME);
    rewrite_auto(data_dir, |text| {
        let others = bstr::concat(text.lines_with_terminator().filter(|line| !is_own(line)));
        match command {
            Some(_) => {
                let others = settings::without(others, |_| false);
                bstr::concat([others, settings::with("", &[(NAME, command)])]).into()
            }
            None => others.into(),
        }
    })?;
    Ok(auto_value(data_dir, NAME) != before)
}

/// Removes the lines written by this agent, or an older one, that would mask the user's own values.
/// Call it before reading those values. A detached standby stays detached.
///
/// # Errors
/// If a file cannot be read or written.
pub(crate) fn uncover_user_values(data_dir: &Path) -> std::io::Result<()> {
    let included = data_dir.join(INCLUDED);
    if read_or_empty(&included)?.starts_with_str(INCLUDED_START) {
        write(&included, "")?;
    }
    write_restore_command(data_dir, None)?;
    write_own(data_dir, &[("restore_command", None)])
}

/// Removes the agent's settings from `postmaster.opts`, which `pg_ctl restart` reuses.
///
/// # Errors
/// If the file cannot be read or written.
pub(crate) fn forget_options(data_dir: &Path) -> std::io::Result<()> {
    let path = data_dir.join("postmaster.opts");
    let text = read_or_empty(&path)?;
    match without_agent_options(&text) {
        Some(plain) if plain != text => write(&path, plain),
        _ => Ok(()),
    }
}

/// Removes the agent's settings from a `postmaster.opts` line: the program, then each argument in
/// quotes. `None` if the line has another format.
fn without_agent_options(line: impl AsRef<[u8]>) -> Option<BString> {
    let (program, arguments) = line.as_ref().trim_ascii_end().split_once_str(" \"")?;
    let mut arguments = arguments.strip_suffix(b"\"")?.split_str("\" \"").peekable();
    let server = |setting: &[u8]| {
        let name = setting.split_str("=").next().unwrap_or_default().as_bstr();
        // Keep the location of the data directory.
        name != "data_directory"
            && settings::TABLE.iter().any(|s| s.kind == settings::Kind::Fixed && s.name == name)
            || name == "recovery_end_command"
    };
    let mut plain = BString::from(program);
    while let Some(argument) = arguments.next() {
        if argument == b"-c" && arguments.next_if(|setting| server(setting)).is_some() {
            continue;
        }
        plain.extend([b" \"", argument, b"\""].concat());
    }
    plain.push(b'\n');
    Some(plain)
}

/// The value of a setting in `postgresql.auto.conf`; `None` if it is not set there.
pub(crate) fn auto_value(data_dir: &Path, name: &str) -> Option<String> {
    let text = os::read_text(data_dir.join(AUTO)).ok()?;
    entries(&text).filter(|(found, _)| found.eq_ignore_ascii_case(name)).last().map(|(_, v)| v)
}

/// Each setting of a configuration file and of those that it includes, in order and in lower case. The agent's
/// file for TLS is left out.
pub(crate) fn configured(file: &Path) -> Vec<(String, String)> {
    fn read(file: &Path, depth: usize) -> Vec<(String, String)> {
        let text = os::read_text(file).ok().filter(|_| depth <= NESTING_MAX).unwrap_or_default();
        let expanded = entries(&text).flat_map(|(name, value)| {
            let name = name.to_lowercase();
            match included(file, &name, &value) {
                Some(files) => files.iter().flat_map(|file| read(file, depth + 1)).collect(),
                None if is_tls_file(&file.with_file_name(".").join(&value)) => vec![],
                None => vec![(name, value)],
            }
        });
        expanded.collect()
    }
    read(file, 0)
}

/// The files that a line of `file` includes; `None` if `directive` is not one that includes files.
pub(super) fn included(file: &Path, directive: &str, name: &str) -> Option<Vec<PathBuf>> {
    let place = file.with_file_name(".").join(name);
    let mut files = match directive {
        "include" | "include_if_exists" => vec![place],
        "include_dir" => {
            let inside = place.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
            inside.filter(|path| path.extension().is_some_and(|end| end == "conf")).collect()
        }
        _ => return None,
    };
    files.retain(|file| !is_tls_file(file));
    files.sort();
    Some(files)
}

/// The last value of `name` among those settings.
pub(crate) fn configured_value(file: &Path, name: &str) -> Option<String> {
    configured(file).into_iter().rfind(|(found, _)| found == name).map(|(_, value)| value)
}

/// The value that the server's files give a setting; `None` for its default.
pub(crate) fn value_at_start(
    postgres: &crate::config::agent::PostgresConfig,
    name: &str,
) -> Option<String> {
    auto_value(&postgres.data_dir, name).or_else(|| configured_value(&postgres.main_file(), name))
}

/// Whether the files turn on a setting that is off by default.
pub(crate) fn is_on_at_start(postgres: &crate::config::agent::PostgresConfig, name: &str) -> bool {
    let is_off = |value: String| {
        ["off", "false", "no", "0"].iter().any(|off| off.starts_with(&value.to_lowercase()))
    };
    !value_at_start(postgres, name).is_none_or(is_off)
}

/// The lines of a configuration file: name and value, with or without `=` between them.
pub(crate) fn entries(text: &str) -> impl Iterator<Item = (String, String)> {
    let plain = |value: &str| match value.strip_prefix('\'') {
        Some(quoted) => String::from_utf8_lossy(&unquote(quoted).0).into_owned(),
        None => value.split('#').next().unwrap_or_default().trim().to_owned(),
    };
    text.lines().filter_map(move |line| {
        let line = line.trim();
        let ends = |c: char| c == '=' || c == '\'' || c.is_whitespace();
        let (name, value) = line.split_at(line.find(ends)?);
        let value = value.trim_start();
        let value = value.strip_prefix('=').unwrap_or(value).trim_start();
        (!name.starts_with('#')).then(|| (name.to_owned(), plain(value)))
    })
}

/// Reads a file. A missing file counts as empty; an unreadable file is an error.
fn read_or_empty(path: &Path) -> std::io::Result<BString> {
    match std::fs::read(path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(BString::default()),
        other => other.map(BString::from),
    }
}

/// Creates `standby.signal`, so that the server next starts as a standby.
///
/// # Errors
/// If the file cannot be written.
pub(crate) fn signal_standby(data_dir: &Path) -> std::io::Result<()> {
    write(&data_dir.join(STANDBY_SIGNAL), "")
}

/// Whether the data directory has been initialized.
pub(crate) fn has_data(data_dir: &Path) -> bool {
    data_dir.join("PG_VERSION").exists() && data_dir.join("global/pg_control").exists()
}

/// The data directory's major version.
pub(crate) fn data_major(data_dir: &Path) -> Option<u32> {
    std::fs::read_to_string(data_dir.join("PG_VERSION")).ok()?.trim().parse().ok()
}

/// The fields of the control file that the agent uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Control {
    /// `in production`, `shut down`, `shut down in recovery`, …
    pub state: String,
    /// Start of the latest checkpoint record, which is the last record after a clean shutdown.
    pub checkpoint: Position,
    /// Where a recovery from that checkpoint begins.
    pub redo: Lsn,
    /// Size of a WAL segment in bytes.
    pub segment_bytes: u64,
    /// The system identifier, assigned by `initdb`.
    pub system: String,
    /// The primary's values of the [`DEMANDED`] settings, in that order. A standby with a lower
    /// value pauses replay, and exits if it is promoted.
    pub demands: [u64; 5],
    /// This is a base backup whose end-of-backup record has not been replayed yet.
    pub awaits_backup_end: bool,
    /// The position that replay must reach for consistency; timeline 0 if none is recorded.
    pub consistent: Position,
    /// Data pages have checksums.
    pub has_checksums: bool,
}

/// Settings recorded in WAL that must be at least as high on a standby as on the primary.
pub(crate) const DEMANDED: [&str; 5] = crate::model::maintenance::STANDBY_LIMITS;

impl Control {
    /// Reads the control file with `pg_controldata`.
    ///
    /// # Errors
    /// [`ProgramError::Failed`].
    pub(crate) async fn read(programs: &Programs, data_dir: &Path) -> Result<Self, ProgramError> {
        let text = programs.run("pg_controldata", |c| _ = c.arg("-D").arg(data_dir)).await?;
        let field = |name: &str| {
            text.lines()
                .find_map(|l| l.strip_prefix(name))
                .map(|v| v.trim_start_matches(':').trim().to_owned())
                .unwrap_or_default()
        };
        let lsn = field("Latest checkpoint location").parse().unwrap_or_default();
        let timeline = field("Latest checkpoint's TimeLineID").parse().unwrap_or(0);
        let segment_bytes = field("Bytes per WAL segment").parse().unwrap_or(16 << 20);
        Ok(Self {
            state: field("Database cluster state"),
            checkpoint: Position { timeline, lsn },
            redo: field("Latest checkpoint's REDO location").parse().unwrap_or_default(),
            segment_bytes,
            system: field("Database system identifier"),
            demands: [
                "max_connections setting",
                "max_worker_processes setting",
                "max_wal_senders setting",
                "max_prepared_xacts setting",
                "max_locks_per_xact setting",
            ]
            .map(|name| field(name).parse().unwrap_or(0)),
            has_checksums: field("Data page checksum version") != "0",
            awaits_backup_end: field("Backup start location").parse().unwrap_or(Lsn(0)) > Lsn(0),
            consistent: Position {
                timeline: field("Min recovery ending loc's timeline").parse().unwrap_or(0),
                lsn: field("Minimum recovery ending location").parse().unwrap_or_default(),
            },
        })
    }
    /// The minimum value that the WAL requires for a setting; `None` if there is no minimum.
    pub(crate) fn demands(&self, name: &str) -> Option<u64> {
        let at = DEMANDED.iter().position(|d| *d == name)?;
        Some(self.demands[at])
    }
    /// Whether the server was shut down cleanly, as primary or standby.
    pub(crate) fn is_clean(&self) -> bool {
        self.state == "shut down" || self.state == "shut down in recovery"
    }
    /// Whether the server was shut down cleanly as primary, so that its WAL ends at the checkpoint.
    pub(crate) fn is_clean_primary(&self) -> bool {
        self.state == "shut down"
    }
    /// Whether the server last ran as a standby, and so wrote no WAL of its own.
    pub(crate) fn was_standby(&self) -> bool {
        self.state == "shut down in recovery" || self.state == "in archive recovery"
    }
}

/// The newest timeline that has a WAL segment. A timeline that was never opened does not count: an
/// interrupted promotion leaves the segment without a history file.
pub(crate) fn newest_timeline(data_dir: &Path) -> Option<u32> {
    let begun = last_checkpoint(data_dir).map_or(u32::MAX, |at| at.timeline);
    let opened =
        |timeline: &u32| *timeline <= begun.max(1) || !history(data_dir, *timeline).left.is_empty();
    timelines(data_dir).into_iter().rev().find(opened)
}

/// The start of the latest checkpoint record. Its offset in the control file is the same in every
/// version (`pg_control.h`: `checkPoint`, and `ThisTimeLineID` of its copy).
pub(crate) fn last_checkpoint(data_dir: &Path) -> Option<Position> {
    use std::os::unix::fs::FileExt as _;
    const AT: u64 = 32;
    let mut bytes = [0; 20];
    let file = std::fs::File::open(data_dir.join("global/pg_control")).ok()?;
    file.read_exact_at(&mut bytes, AT).ok()?;
    let lsn = Lsn(u64::from_ne_bytes(*bytes.first_chunk()?));
    Some(Position { timeline: u32::from_ne_bytes(*bytes.last_chunk()?), lsn })
}

/// The history files, each with its timeline.
fn history_files(data_dir: &Path) -> std::io::Result<Vec<(u32, PathBuf)>> {
    let number = |name: &str| u32::from_str_radix(name.strip_suffix(".history")?, 16).ok();
    Ok(std::fs::read_dir(data_dir.join("pg_wal"))?
        .flatten()
        .filter_map(|e| Some((number(&e.file_name().to_string_lossy())?, e.path())))
        .collect())
}

/// The histories that have a parent timeline, which excludes placeholders.
fn histories(data_dir: &Path) -> std::io::Result<Vec<(TimelineHistory, PathBuf)>> {
    let read = |(timeline, path)| (history(data_dir, timeline), path);
    let all = history_files(data_dir)?.into_iter().map(read);
    Ok(all.filter(|(h, _)| !h.left.is_empty()).collect())
}

/// The newest timeline history in `pg_wal`, even if that timeline has no WAL here.
pub(crate) fn newest_history(data_dir: &Path) -> Option<TimelineHistory> {
    let all = histories(data_dir).ok()?.into_iter().map(|(h, _)| h);
    all.max_by_key(|h| h.timeline)
}

/// Removes the history files of newer timelines that do not contain the local positions `here` and
/// have no local WAL. Returns those timelines.
pub(crate) fn drop_histories(data_dir: &Path, here: [Position; 2]) -> std::io::Result<Vec<u32>> {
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
pub(crate) fn begins(name: &str, segment_bytes: u64) -> Option<u64> {
    let number = |range: std::ops::Range<usize>| u64::from_str_radix(name.get(range)?, 16).ok();
    let high = number(8..16)?.checked_mul(0x1_0000_0000_u64.checked_div(segment_bytes)?)?;
    high.checked_add(number(16..24)?)?.checked_mul(segment_bytes)
}

/// The WAL segments, as path and file name.
pub(crate) fn segments(data_dir: &Path) -> Vec<(PathBuf, String)> {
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
pub(crate) fn segment_name(timeline: u32, lsn: u64, segment_bytes: u64) -> String {
    format!("{timeline:08X}{:08X}{:08X}", lsn >> 32, (lsn & 0xFFFF_FFFF) / segment_bytes)
}

/// The history of a timeline from its file; the first timeline has none.
pub(crate) fn history(data_dir: &Path, timeline: u32) -> TimelineHistory {
    let text = os::read_text(data_dir.join("pg_wal").join(format!("{timeline:08X}.history")))
        .unwrap_or_default();
    TimelineHistory::parse(timeline, &text)
}

/// The start of a placeholder history file, which stands for a timeline that was never opened.
const PLACEHOLDER: &str = "# quorate:";

/// Makes the next promotion from timeline `current` open timeline `epoch`. PostgreSQL uses the
/// number after the newest history file it finds, so placeholder files are created for the numbers
/// in between. They name no parent, so a standby that finds one does not switch to it.
///
/// # Errors
/// If a file cannot be written.
pub(crate) fn place_timelines(data_dir: &Path, current: u32, epoch: u64) -> std::io::Result<()> {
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
pub(crate) fn remove_loose_placeholders(data_dir: &Path) -> std::io::Result<()> {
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
pub(crate) fn timelines(data_dir: &Path) -> std::collections::BTreeSet<u32> {
    segments(data_dir)
        .into_iter()
        .filter_map(|(_, name)| u32::from_str_radix(name.get(..8)?, 16).ok())
        .collect()
}

/// The catalog version (`pg_control.h`). With the major version, it names tablespace directories.
fn catalog_version(data_dir: &Path) -> Option<u32> {
    use std::os::unix::fs::FileExt as _;
    let mut bytes = [0; 4];
    let control = std::fs::File::open(data_dir.join("global/pg_control")).ok()?;
    control.read_exact_at(&mut bytes, 12).ok()?;
    Some(u32::from_ne_bytes(bytes))
}

/// Describes a tablespace whose volume is missing, if there is one. The server would start without
/// it, and replay or recreate its files at the old location.
pub(crate) fn missing_tablespace(data_dir: &Path, major: u32) -> Option<String> {
    let links = std::fs::read_dir(data_dir.join("pg_tblspc")).into_iter().flatten().flatten();
    let version = format!("PG_{major}_");
    for link in links.filter(|l| l.file_type().is_ok_and(|t| t.is_symlink())) {
        let mut entries = std::fs::read_dir(link.path()).into_iter().flatten().flatten();
        let is_ours = |e: std::fs::DirEntry| e.file_name().to_string_lossy().starts_with(&version);
        if !entries.any(is_ours) {
            let to = std::fs::read_link(link.path()).unwrap_or_default();
            return Some(format!(
                "tablespace {} is missing: {to} has no directory {version}… (is the volume \
                 mounted? If it only ever held temporary files: mkdir {to}/{version}{})",
                link.file_name().display(),
                catalog_version(data_dir).unwrap_or_default(),
                to = to.display()
            ));
        }
    }
    None
}

/// Whether PostgreSQL uses this name for an entry of `pg_wal` (`xlog_internal.h`).
pub(crate) fn is_of_the_log(name: &str) -> bool {
    let (stem, end) = name.split_once('.').unwrap_or((name, ""));
    let is_number = stem.bytes().all(|b| b.is_ascii_hexdigit());
    is_number && (stem.len() == 24 || stem.len() == 8 && end == "history")
        || ["archive_status", "summaries", "xlogtemp"].contains(&stem)
}

/// The timelines below the newest one that have only a placeholder.
///
/// # Errors
/// If `pg_wal` cannot be read.
pub(crate) fn placeholders(data_dir: &Path) -> std::io::Result<Vec<u32>> {
    let newest = newest_timeline(data_dir).unwrap_or(0);
    let placed = |(timeline, path): &(u32, PathBuf)| *timeline < newest && is_placeholder(path);
    Ok(history_files(data_dir)?.into_iter().filter(placed).map(|(t, _)| t).collect())
}

/// Marks a timeline's history file as ready for archiving, even if it was archived before.
///
/// # Errors
/// If the status file cannot be written.
pub(crate) fn offer_history(data_dir: &Path, timeline: u32) -> std::io::Result<()> {
    let [ready, done] = ["ready", "done"].map(|end| status_of(data_dir, timeline, end));
    if done.exists() { std::fs::rename(done, ready) } else { std::fs::write(ready, "") }
}

fn status_of(data_dir: &Path, timeline: u32, end: &str) -> PathBuf {
    data_dir.join(format!("pg_wal/archive_status/{timeline:08X}.history.{end}"))
}

fn is_placeholder(path: &Path) -> bool {
    os::read_text(path).is_ok_and(|text| text.is_empty() || text.starts_with(PLACEHOLDER))
}

/// The WAL files that are waiting to be archived, in order.
pub(crate) fn unarchived(data_dir: &Path) -> Vec<String> {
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

    /// A byte that is not UTF-8 must not prevent settings, such as the synchronous set, from being
    /// written.
    #[test]
    fn user_configuration_is_written_back_byte_for_byte() {
        let directory = tempfile::tempdir().unwrap();
        let auto = directory.path().join(AUTO);
        let theirs = b"log_directory = '/var/log/b\xfcro'\n# caf\xc3\xa9 \xe9\n";
        std::fs::write(&auto, theirs).unwrap();
        write_own(directory.path(), &[("work_mem", Some("7MB"))]).unwrap();
        assert_eq!(auto_value(directory.path(), "work_mem").as_deref(), Some("7MB"));
        write_own(directory.path(), &[("work_mem", None)]).unwrap();
        assert_eq!(std::fs::read(&auto).unwrap(), theirs);
    }

    #[test]
    fn managed_settings_win_and_user_settings_stay_readable() {
        let directory = tempfile::tempdir().unwrap();
        let auto = directory.path().join(AUTO);
        std::fs::write(&auto, "work_mem = '5MB'\nrestore_command = 'cp ''a'' %p'\n").unwrap();
        assert_eq!(auto_value(directory.path(), "restore_command").unwrap(), "cp 'a' %p");
        let moving = Moving { conninfo: "host=a".into(), ..Moving::default() };
        write_moving(directory.path(), &moving).unwrap();
        assert_eq!(auto_value(directory.path(), "primary_conninfo").unwrap(), "host=a");
        assert_eq!(auto_value(directory.path(), "restore_command").unwrap(), "");
        uncover_user_values(directory.path()).unwrap();
        assert_eq!(auto_value(directory.path(), "restore_command"), None);
        assert_eq!(auto_value(directory.path(), "primary_conninfo").unwrap(), "host=a");
        assert_eq!(auto_value(directory.path(), "work_mem").unwrap(), "5MB");
    }

    #[test]
    fn only_the_first_releases_included_file_is_emptied() {
        let directory = tempfile::tempdir().unwrap();
        let included = directory.path().join(INCLUDED);
        for (start, is_kept) in [(INCLUDED_START, false), ("# tuning", true)] {
            let text = format!("{start}\nwork_mem = '8MB'\n");
            std::fs::write(&included, &text).unwrap();
            uncover_user_values(directory.path()).unwrap();
            assert_eq!(std::fs::read_to_string(&included).unwrap() == text, is_kept);
        }
    }

    #[test]
    fn a_setting_is_read_as_postgresql_reads_it() {
        let directory = tempfile::tempdir().unwrap();
        for line in [
            "restore_command = 'cp /a#b/%f %p'  # nightly = 'yes'",
            "restore_command 'cp /a#b/%f %p'",
            "  Restore_Command'cp /a#b/%f %p'\r",
            "restore_command = 'old'\nrestore_command='cp\\040/a#b/%f %p'\n#restore_command = 'x'",
        ] {
            std::fs::write(directory.path().join(AUTO), line).unwrap();
            let read = auto_value(directory.path(), "restore_command");
            assert_eq!(read.as_deref(), Some("cp /a#b/%f %p"), "{line}");
        }
    }

    #[test]
    fn a_plain_restart_is_given_none_of_our_settings() {
        let line = "/usr/lib/postgresql/15/bin/postgres \"-D\" \"/a b/data\" \"-c\" \
                    \"config_file=/etc/x.conf\" \"-c\" \"fsync=on\" \"-c\" \"recovery_target=\" \"-c\" \
                    \"port=5433\" \"-i\"\n";
        let plain = "/usr/lib/postgresql/15/bin/postgres \"-D\" \"/a b/data\" \"-c\" \
                     \"config_file=/etc/x.conf\" \"-i\"\n";
        assert_eq!(without_agent_options(line).unwrap(), plain);
        assert_eq!(without_agent_options(plain).unwrap(), plain);
        assert_eq!(without_agent_options("postgres\n"), None);
    }

    #[test]
    fn a_tablespace_whose_volume_is_not_there_is_named() {
        let top = tempfile::tempdir().unwrap();
        let (data, volume) = (top.path().join("data"), top.path().join("volume"));
        std::fs::create_dir_all(data.join("pg_tblspc/16390")).unwrap();
        std::fs::create_dir_all(volume.join("PG_15_202209061")).unwrap();
        assert_eq!(missing_tablespace(&data, 15), None, "one in place is the data directory's own");
        std::os::unix::fs::symlink(&volume, data.join("pg_tblspc/16385")).unwrap();
        assert_eq!(missing_tablespace(&data, 15), None);
        assert!(missing_tablespace(&data, 16).unwrap().contains("no directory PG_16_"));
        std::fs::rename(volume.join("PG_15_202209061"), volume.join("lost+found")).unwrap();
        let what = missing_tablespace(&data, 15).unwrap();
        assert!(what.contains("16385") && what.contains("volume"), "{what}");
        std::fs::remove_dir_all(&volume).unwrap();
        assert!(missing_tablespace(&data, 15).is_some(), "nor one that leads nowhere");
    }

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
