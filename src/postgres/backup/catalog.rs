//! What a pgBackRest repository can restore, from its description and the names of its WAL files. No I/O.
//!
//! A recovery needs a backup on the wanted history, and every segment from that backup's first one on.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::backup::{Backup, RepoReport, Repository, TAKE_ONE};
use quorate_model::message::{Message, message};
use quorate_model::text::visible;
use quorate_model::{Lsn, Position, TimelineHistory, WallTime};
use quorate_pgdata::wal;
use serde::Deserialize;

/// PostgreSQL's default segment size.
const SEGMENT_BYTES: u64 = 16 << 20;

/// The output of `pgbackrest info` for one stanza.
#[derive(Default, Deserialize)]
pub(crate) struct Stanza {
    #[serde(default)]
    archive: Vec<Archive>,
    #[serde(default)]
    backup: Vec<Entry>,
    #[serde(default)]
    db: Vec<System>,
    #[serde(default)]
    repo: Vec<Repo>,
    status: Status,
    /// The segments of each repository, if there are several.
    #[serde(skip)]
    held: BTreeMap<u32, BTreeSet<String>>,
    #[serde(skip)]
    pub(crate) partial: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Archive {
    id: String,
    database: Database,
}

/// A new database has a new id, as after an upgrade.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
struct Database {
    id: u32,
    #[serde(rename = "repo-key")]
    repo: u32,
}

#[derive(Deserialize)]
struct System {
    #[serde(flatten)]
    database: Database,
    #[serde(rename = "system-id")]
    identifier: u64,
}

#[derive(Deserialize)]
struct Repo {
    key: u32,
    status: Status,
    cipher: Option<String>,
}

/// 1 to 3: the stanza does not exist, or has no backup yet. 4: the repositories differ.
#[derive(Default, Deserialize)]
struct Status {
    code: u32,
    message: String,
}

#[derive(Deserialize)]
struct Range<T> {
    start: T,
    stop: T,
}

#[derive(Deserialize)]
pub(crate) struct Entry {
    pub(crate) label: String,
    #[serde(rename = "type")]
    kind: String,
    database: Database,
    timestamp: Range<i64>,
    archive: Range<Option<String>>,
    lsn: Option<Range<Option<String>>>,
    /// Pages failed their checksum.
    error: Option<bool>,
    info: Size,
    #[serde(default)]
    pub(crate) annotation: BTreeMap<String, String>,
    /// Its own repository lacks WAL that it needs to become consistent.
    #[serde(skip)]
    lacks_wal: bool,
}

#[derive(Deserialize)]
struct Size {
    size: u64,
}

pub(crate) fn timeline_of(name: &str) -> Option<u32> {
    u32::from_str_radix(name.get(..8)?, 16).ok()
}

impl Entry {
    pub(crate) fn repo(&self) -> u32 {
        self.database.repo
    }

    pub(crate) fn timeline(&self) -> Option<u32> {
        timeline_of(self.archive.start.as_ref()?)
    }

    pub(crate) fn last_segment(&self) -> Option<&String> {
        self.archive.stop.as_ref()
    }

    pub(crate) fn summary(&self) -> Backup {
        Backup {
            label: self.label.clone(),
            kind: self.kind.clone(),
            ended: WallTime(self.timestamp.stop * 1_000),
            bytes: self.info.size,
        }
    }

    /// pgBackRest needs a backup that ended in an earlier second than the target.
    fn usable_from(&self) -> WallTime {
        WallTime((self.timestamp.stop + 1) * 1_000)
    }

    pub(crate) fn damage(&self) -> Option<Message> {
        let label = visible(&self.label);
        (self.error == Some(true)).then(|| {
            message!("backup {label} has pages with checksum errors")
                .hint(format!("run pgbackrest info --set={label}"))
        })
    }
}

impl Stanza {
    /// # Errors
    /// If no repository can be read.
    pub(crate) fn parse(json: &str) -> Result<Self, String> {
        let stanzas: Vec<Self> = serde_json::from_str(json)
            .map_err(|error| format!("unexpected output of pgbackrest info: {error}"))?;
        let stanza = stanzas.into_iter().next().unwrap_or_default();
        let Status { code, message } = &stanza.status;
        if *code > 4 {
            let cause = stanza.unreadable().unwrap_or_else(|| visible(message).into_owned());
            return Err(format!("pgbackrest info reports status {code}: {cause}"));
        }
        Ok(stanza)
    }

    /// Whether the stanza may still have to be created in some repository.
    pub(crate) fn is_new(&self) -> bool {
        self.backup.is_empty() || self.repo.iter().any(|repo| repo.status.code == 1)
    }

    pub(crate) fn repositories(&self) -> Vec<u32> {
        self.repo.iter().map(|repo| repo.key).collect()
    }

    /// Joins the descriptions of single repositories.
    ///
    /// # Errors
    /// If none could be read.
    pub(crate) fn joined(parts: Vec<(u32, Result<Self, String>)>) -> Result<Self, String> {
        let mut all = Self::default();
        let has_any = parts.iter().any(|(_, part)| part.is_ok());
        for (key, part) in parts {
            match part {
                Ok(part) => {
                    all.archive.extend(part.archive);
                    all.backup.extend(part.backup);
                    all.db.extend(part.db);
                    all.repo.extend(part.repo);
                }
                Err(message) => {
                    all.repo.push(Repo { key, status: Status { code: 99, message }, cipher: None })
                }
            }
        }
        all.backup.sort_by_key(|entry| entry.timestamp.stop);
        if has_any { Ok(all) } else { Err(all.unreadable().unwrap_or_default()) }
    }

    /// Compares one repository's backups with the segments that it holds.
    pub(crate) fn check_wal(&mut self, repo: u32, held: &BTreeSet<String>) {
        let bytes = self.segment_bytes();
        self.held.extend((self.repo.len() > 1).then(|| (repo, held.clone())));
        for entry in self.backup.iter_mut().filter(|entry| entry.database.repo == repo) {
            let range = entry.archive.start.clone().zip(entry.archive.stop.clone());
            let is_whole = range.filter(|(first, last)| first <= last).and_then(|(first, last)| {
                let count =
                    wal::begins(&last, bytes)?.checked_sub(wal::begins(&first, bytes)?)? / bytes;
                Some(held.range(first..=last).count() as u64 > count)
            });
            entry.lacks_wal = is_whole != Some(true);
        }
    }

    /// The system identifier that each repository expects.
    pub(crate) fn systems(&self) -> impl Iterator<Item = u64> {
        self.db.iter().filter(|one| self.is_current(one.database)).map(|one| one.identifier)
    }

    pub(crate) fn unreadable(&self) -> Option<String> {
        let Repo { key, status, .. } = self.repo.iter().find(|repo| repo.status.code > 4)?;
        // The deepest cause is the last line before the hints.
        let cause = status.message.lines().rfind(|line| !line.starts_with("HINT:"));
        Some(format!("repo{key} cannot be used: {}", visible(cause.unwrap_or_default())))
    }

    /// Every backup, oldest first.
    pub(crate) fn backups(&self) -> Vec<Backup> {
        self.backup.iter().map(Entry::summary).collect()
    }

    fn is_current(&self, database: Database) -> bool {
        let same = self.archive.iter().filter(|other| other.database.repo == database.repo);
        same.map(|other| other.database.id).max() == Some(database.id)
    }

    /// Each repository's number, and its directory for the current database's WAL.
    pub(crate) fn archives(&self) -> impl Iterator<Item = (u32, &str)> {
        let current = self.archive.iter().filter(|archive| self.is_current(archive.database));
        current.map(|archive| (archive.database.repo, archive.id.as_str()))
    }

    /// The size at which each backup's first LSN lies in its first segment.
    fn segment_bytes(&self) -> u64 {
        let fits = |bytes: &u64| {
            self.backup.iter().filter(|entry| self.is_current(entry.database)).all(|entry| {
                let lsn =
                    entry.lsn.as_ref().and_then(|lsn| lsn.start.as_ref()?.parse::<Lsn>().ok());
                let begins =
                    entry.archive.start.as_ref().and_then(|name| wal::begins(name, *bytes));
                lsn.zip(begins).is_none_or(|(lsn, begins)| lsn.0 - lsn.0 % bytes == begins)
            })
        };
        let sizes = (20..=30).map(|bits| 1 << bits);
        std::iter::once(SEGMENT_BYTES).chain(sizes).find(fits).unwrap_or(SEGMENT_BYTES)
    }
}

/// The names of the archived WAL files with this suffix, without it, from the output of `pgbackrest repo-ls`.
fn archived<'a>(listing: &'a str, suffix: &'a str) -> impl Iterator<Item = String> {
    let name = move |path: &str| {
        Some(path.rsplit('/').next()?.split_once('-')?.0.strip_suffix(suffix)?.to_owned())
    };
    // A write that failed, as on a full disk, leaves its temporary file.
    let complete = listing.lines().filter(|path| !path.ends_with(".tmp"));
    complete.filter_map(name).filter(|name| name.len() == 24 && timeline_of(name).is_some())
}

pub(crate) fn segments(listing: &str) -> impl Iterator<Item = String> {
    archived(listing, "")
}

/// The segments in which a promotion has ended their timeline.
pub(crate) fn partial_segments(listing: &str) -> impl Iterator<Item = String> {
    archived(listing, ".partial")
}

/// The timeline of the newest segment.
pub(crate) fn newest_timeline(segments: &BTreeSet<String>) -> Option<u32> {
    timeline_of(segments.last()?)
}

/// A repository, seen along one timeline history.
pub(crate) struct Catalog {
    stanza: Stanza,
    segments: BTreeSet<String>,
    history: TimelineHistory,
    segment_bytes: u64,
}

impl Catalog {
    pub(crate) fn new(
        stanza: Stanza,
        segments: BTreeSet<String>,
        history: TimelineHistory,
    ) -> Self {
        Self { segment_bytes: stanza.segment_bytes(), stanza, segments, history }
    }

    pub(crate) fn timeline(&self) -> u32 {
        self.history.timeline
    }

    pub(crate) fn history(&self) -> &TimelineHistory {
        &self.history
    }

    /// The partial segment that continues the last whole one.
    pub(crate) fn partial_end(&self) -> Option<&String> {
        let next = self.number(self.last()?)? + 1;
        let is_in_history = |timeline| {
            let left = self.history.left_at(timeline);
            timeline == self.history.timeline
                || left.is_some_and(|at| at.0 / self.segment_bytes == next)
        };
        self.stanza.partial.iter().rfind(|name| {
            self.number(name) == Some(next) && timeline_of(name).is_some_and(is_in_history)
        })
    }

    pub(crate) fn is_of(&self, system: u64) -> bool {
        self.stanza.systems().any(|its| its == system)
    }

    /// Each repository's number, and its directory for the current database's WAL.
    pub(crate) fn archives(&self) -> impl Iterator<Item = (u32, &str)> {
        self.stanza.archives()
    }

    /// The only repository that a recovery from `backup` may read, if another cannot be. pgBackRest would
    /// wait for that one at every segment.
    pub(crate) fn only_source(&self, backup: &Entry) -> Option<u32> {
        self.stanza.unreadable().map(|_| backup.database.repo)
    }

    fn number(&self, name: &str) -> Option<u64> {
        Some(wal::begins(name, self.segment_bytes)? / self.segment_bytes)
    }

    /// The file that a recovery needs for a segment. One with a switch point has the new timeline.
    fn name(&self, number: u64) -> String {
        let left = self.history.left.iter().find(|(_, at)| number < at.0 / self.segment_bytes);
        let timeline = left.map_or(self.history.timeline, |(timeline, _)| *timeline);
        wal::segment_name(timeline, number * self.segment_bytes, self.segment_bytes)
    }

    /// The last archived segment of this history.
    pub(crate) fn last(&self) -> Option<&String> {
        self.segments.iter().rfind(|name| self.belongs(name))
    }

    fn belongs(&self, name: &str) -> bool {
        self.number(name).is_some_and(|number| self.name(number) == name)
    }

    /// The last segment that a recovery from this backup can reach, if there is a gap after it.
    pub(crate) fn before_gap(&self, backup: &Entry) -> Option<&String> {
        let missing = self.missing(backup).next()?;
        self.segments.iter().filter(|name| name[8..] < missing[8..]).max_by_key(|name| &name[8..])
    }

    /// The segments that a recovery from `backup` lacks: those before the last archived one, before the
    /// current timeline, and of the backup itself.
    pub(crate) fn missing(&self, backup: &Entry) -> impl Iterator<Item = String> {
        let number = |name: &Option<String>| self.number(name.as_ref()?);
        let ends = [
            self.last().and_then(|name| self.number(name)),
            self.history.left.last().map(|(_, at)| at.0 / self.segment_bytes),
            number(&backup.archive.stop).map(|last| last + 1),
        ];
        let end = ends.into_iter().flatten().max().unwrap_or(0);
        let all = (number(&backup.archive.start).unwrap_or(end)..end).map(|n| self.name(n));
        all.filter(|name| !self.segments.contains(name))
    }

    /// The segments that a repository has skipped since its last backup, although another has them. A
    /// failover while it is down leaves such a gap.
    pub(crate) fn skipped(&self) -> impl Iterator<Item = (u32, &String)> {
        self.stanza.held.iter().flat_map(move |(repo, held)| {
            let newest = self.backups().rfind(|entry| entry.database.repo == *repo);
            let first = newest.and_then(|entry| entry.archive.start.as_ref());
            let is_needed = move |name: &&String| {
                first.is_some_and(|first| first <= *name)
                    && Some(*name) < held.last()
                    && self.belongs(name)
            };
            self.segments.difference(held).filter(is_needed).map(|name| (*repo, name))
        })
    }

    /// The backups that this history continues, oldest first. A restore leaves others behind.
    pub(crate) fn backups(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        let end = |entry: &Entry| {
            let name = entry.archive.stop.as_ref()?;
            let lsn = entry.lsn.as_ref().and_then(|lsn| lsn.stop.as_ref()?.parse().ok());
            let lsn = lsn.or(wal::begins(name, self.segment_bytes).map(Lsn))?;
            Some(Position { timeline: timeline_of(name)?, lsn })
        };
        self.stanza.backup.iter().filter(move |entry| {
            self.stanza.is_current(entry.database)
                && end(entry).is_some_and(|end| self.history.continues(end))
        })
    }

    /// The backup that a recovery to `time` starts from: the last one before it, or an earlier one if
    /// that is damaged and the earlier one is not.
    pub(crate) fn backup_for(&self, time: WallTime) -> Option<&Entry> {
        let earlier = || self.backups().rev().filter(|entry| entry.usable_from() <= time);
        let last = earlier().next()?;
        let is_as_good = |entry: &&Entry| {
            entry.damage().is_none() && self.missing(entry).next() == self.missing(last).next()
        };
        earlier().find(is_as_good).or(Some(last))
    }

    /// Describes the first segment that a recovery from `backup` lacks.
    pub(crate) fn gap(&self, backup: &Entry) -> Option<Message> {
        Some(
            message!(
                "the archive lacks WAL segment {}, so a recovery from backup {} ends there",
                self.missing(backup).next()?,
                visible(&backup.label)
            )
            .hint(TAKE_ONE),
        )
    }

    /// Describes a segment that the server counts as `archived`, if it has not reached the repository.
    pub(crate) fn discarded(&self, archived: &str) -> Option<Message> {
        (self.belongs(archived) && self.last()?.as_str() < archived).then(|| {
            message!("archive_command reports success, but stores no WAL in the repository")
                .hint("make it run pgbackrest archive-push, then run quorate backup run")
        })
    }

    /// The report. `archived` has the primary's last archived segment and those that wait, each with
    /// the time at which it was completed.
    pub(crate) fn report(
        &self,
        archived: impl IntoIterator<Item = (String, WallTime)>,
    ) -> Repository {
        let newest = self.backups().next_back();
        let gap = newest.and_then(|newest| self.gap(newest));
        let is_stored = |(name, _): &(String, WallTime)| {
            name.get(..24).is_some_and(|name| self.last().is_some_and(|last| name <= last.as_str()))
        };
        let archived = archived
            .into_iter()
            .filter(is_stored)
            .max()
            .filter(|_| gap.is_none())
            .map(|(_, at)| at);
        // Older backups count while their WAL reaches as far. `retention-archive` may have removed it.
        let range = |newest: &Entry| {
            let end = self.missing(newest).next();
            let own = newest.archive.stop.as_ref().and_then(|name| self.number(name));
            end.as_ref().is_none_or(|end| self.number(end) > own).then_some(())?;
            let reach = self.backups().rev().take_while(|entry| self.missing(entry).next() == end);
            let (_, from) =
                reach.map(|entry| (entry.damage().is_some(), entry.usable_from())).min()?;
            Some((from, archived.unwrap_or_default().max(newest.usable_from())))
        };
        let repo = |repo: &Repo| {
            let mut own = self.backups().filter(|entry| {
                entry.database.repo == repo.key && !entry.lacks_wal && entry.damage().is_none()
            });
            RepoReport {
                number: repo.key,
                cipher: repo.cipher.clone().filter(|_| repo.status.code <= 4),
                last_backup: own.next_back().map(|entry| entry.summary().ended),
            }
        };
        let skipped = self.skipped().next().map(|(repo, name)| {
            message!("repo{repo} lacks WAL segment {name}, so a recovery from it alone ends there")
                .hint(TAKE_ONE)
        });
        Repository {
            repos: self.stanza.repo.iter().map(repo).collect(),
            count: self.stanza.backup.len(),
            newest: newest.map(Entry::summary),
            recoverable: newest.and_then(range),
            has_wal_time: archived.is_some() || gap.is_some(),
            timeline: newest_timeline(&self.segments),
            oldest: self
                .stanza
                .backup
                .iter()
                .find(|entry| self.stanza.is_current(entry.database))
                .map(Entry::usable_from),
            has_gap: gap.is_some(),
            fault: gap
                .or(newest.and_then(Entry::damage))
                .or(self.stanza.unreadable().map(Message::from))
                .or(skipped),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn segment(timeline: u32, number: u64) -> String {
        format!("{timeline:08X}{:08X}{:08X}", number / 256, number % 256)
    }

    /// A backup within one segment, which ends at the second with that segment's number.
    fn backup(timeline: u32, number: u64, error: bool) -> Value {
        let (name, lsn) = (segment(timeline, number), Lsn((number << 24) + 40).to_string());
        json!({"label": format!("b{number}"), "type": "full", "database": {"id": 1, "repo-key": 1},
            "timestamp": {"start": 0, "stop": number}, "archive": {"start": name, "stop": name},
            "lsn": {"start": lsn, "stop": lsn}, "error": error, "info": {"size": 1}})
    }

    /// Timeline 3 began in segment 257.
    fn catalog(backups: &[Value], absent: &[u64], second_repository: u32) -> Catalog {
        let status = |code| json!({"code": code, "message": "denied"});
        let info = json!([{"archive": [{"id": "15-1", "database": {"id": 1, "repo-key": 1}}],
            "backup": backups, "repo": [{"key": 2, "status": status(second_repository)}], "status": status(4)}]);
        let path = |n| format!("x/{}-abc.lz4\n", segment(if n < 257 { 2 } else { 3 }, n));
        let listing: String = (250..=260).filter(|n| !absent.contains(n)).map(path).collect();
        let history = TimelineHistory { timeline: 3, left: vec![(2, Lsn((257 << 24) + 9))] };
        Catalog::new(
            Stanza::parse(&info.to_string()).unwrap(),
            segments(&listing).collect(),
            history,
        )
    }

    /// The range in seconds, and the fault.
    fn report(catalog: &Catalog) -> (Option<(i64, i64)>, String) {
        let report = catalog.report(Some((segment(3, 260), WallTime(300_000))));
        let range = report.recoverable.map(|(from, until)| (from.0 / 1_000, until.0 / 1_000));
        (range, report.fault.unwrap_or_default().into())
    }

    #[test]
    fn the_range_ends_at_a_gap_and_begins_after_expired_wal() {
        let both = [backup(2, 250, false), backup(2, 254, false)];
        assert_eq!(report(&catalog(&both, &[], 0)), (Some((251, 300)), String::new()));
        assert_eq!(report(&catalog(&both, &[252], 0)), (Some((255, 300)), String::new()));
        for (absent, range) in [(256, Some((251, 255))), (257, Some((251, 255))), (254, None)] {
            let (found, fault) = report(&catalog(&both, &[absent], 0));
            let name = segment(if absent < 257 { 2 } else { 3 }, absent);
            assert!(found == range && fault.contains(&name), "{absent}: {found:?} {fault}");
        }
    }

    #[test]
    fn what_the_former_primary_did_not_archive_is_missing_before_anything_follows_it() {
        let catalog = catalog(&[backup(2, 250, false)], &[255, 256, 257, 258, 259, 260], 0);
        let missing: Vec<_> = catalog.missing(catalog.backups().next().unwrap()).collect();
        assert_eq!(missing, [segment(2, 255), segment(2, 256)]);
    }

    #[test]
    fn a_partial_segment_counts_only_at_the_end_of_the_archive() {
        let listing = format!("x/{}.partial-abc.lz4\n", segment(2, 257));
        for (absent, counts) in [(257, true), (256, false), (258, false)] {
            let mut catalog = catalog(&[backup(2, 250, false)], &Vec::from_iter(absent..=260), 0);
            catalog.stanza.partial.extend(partial_segments(&listing));
            assert_eq!(catalog.partial_end().is_some(), counts, "{absent}");
        }
    }

    #[test]
    fn a_gap_in_one_of_two_repositories_is_a_fault() {
        for (absent, is_fault) in [(252, false), (255, true), (260, false)] {
            let mut both = catalog(&[backup(2, 254, false)], &[], 0);
            both.stanza.repo.push(Repo { key: 1, status: Status::default(), cipher: None });
            let mut held = both.segments.clone();
            held.remove(&both.name(absent));
            both.stanza.check_wal(1, &held);
            assert_eq!(report(&both).1.contains("repo1 lacks WAL segment"), is_fault, "{absent}");
        }
    }

    #[test]
    fn the_range_ends_with_the_last_segment_that_any_repository_has() {
        let completed =
            [258, 260, 261].map(|number| (segment(3, number), WallTime(number as i64 * 1_000)));
        let report = catalog(&[backup(2, 254, false)], &[], 99).report(completed);
        assert_eq!(report.recoverable.unwrap().1, WallTime(260_000));
    }

    #[test]
    fn only_a_whole_segment_beyond_the_archive_counts_as_discarded() {
        let catalog = catalog(&[backup(2, 254, false)], &[], 0);
        let is_discarded = |name: String| catalog.discarded(&name).is_some();
        assert!(is_discarded(segment(3, 261)));
        assert!(!is_discarded(segment(3, 260)) && !is_discarded(segment(3, 261) + ".partial"));
        assert!(!is_discarded(segment(4, 261)), "the history was read before a promotion");
    }

    #[test]
    fn the_temporary_file_of_a_failed_write_is_not_an_archived_segment() {
        let (whole, failed) = (segment(2, 13), segment(2, 14));
        let listing = format!("x/{whole}-abc.lz4\nx/{failed}-abc.lz4.pgbackrest.tmp\n");
        assert_eq!(Vec::from_iter(segments(&listing)), [whole]);
    }

    #[test]
    fn a_damaged_backup_and_an_unreadable_repository_are_faults() {
        let damaged = catalog(&[backup(2, 250, false), backup(2, 254, true)], &[], 0);
        assert!(report(&damaged).1.contains("b254 has pages with checksum errors"));
        assert_eq!(damaged.backup_for(WallTime(299_000)).unwrap().label, "b250");
        assert!(
            report(&catalog(&[backup(2, 250, false)], &[], 99)).1.contains("repo2 cannot be used")
        );
    }

    #[test]
    fn a_backup_of_a_discarded_history_is_not_used() {
        let catalog = catalog(&[backup(2, 250, false), backup(2, 258, false)], &[], 0);
        assert_eq!(catalog.backup_for(WallTime(299_000)).unwrap().label, "b250");
    }
}
