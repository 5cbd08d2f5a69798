//! Detects commits whose wait for a synchronous standby was cancelled. They are visible and
//! acknowledged with a warning, but may exist on no other node. PostgreSQL has no counter for them,
//! so there are two sources: sampling for waits that end without an acknowledgement, and the server
//! log. If the log is unreadable, the count is unknown, never 0.

use std::collections::VecDeque;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use quorate_model::Lsn;
use quorate_model::loss::Suspicion;
use quorate_model::message::{Kind, Message};
use serde::{Deserialize, Serialize};

use super::cancel_messages::CancelMessages;

/// Cancelled commits that too few standbys are known to have. They cause a durability warning from the
/// first poll at which the standbys lack the WAL of the poll before, so healthy standbys prevent it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unconfirmed {
    /// The WAL of those commits ends before this.
    end: Option<Lsn>,
    /// A wait was cancelled, perhaps after the last poll, so `end` is not final.
    has_new: bool,
    is_warning: bool,
    /// The primary's flush position at the last poll.
    #[serde(skip)]
    flushed: Lsn,
}

impl Unconfirmed {
    /// Processes one poll. `confirmed` is the position that enough standbys have flushed. `has_new` may
    /// have been found after the poll.
    pub(crate) fn see(&mut self, flushed: Lsn, confirmed: Lsn, has_new: bool) {
        if std::mem::replace(&mut self.has_new, has_new) {
            self.end = Some(flushed);
        }
        self.end.take_if(|end| confirmed >= *end);
        let is_behind = confirmed < std::mem::replace(&mut self.flushed, flushed);
        // A stream of cancellations must not prolong the warning once the standbys keep up.
        self.is_warning = self.is_any() && is_behind || self.end.is_some() && self.is_warning;
    }

    /// What to store. Further waits may be cancelled before it is read, so it leaves their end open.
    pub(crate) fn open_ended(&self) -> Self {
        Self { has_new: self.is_warning, ..self.clone() }
    }

    pub(crate) fn is_any(&self) -> bool {
        self.has_new || self.end.is_some()
    }

    pub(crate) fn warning(&self) -> Option<Suspicion> {
        let why =
            "a commit's wait for a standby was cancelled, and too few standbys have that commit";
        let why = Message::from(why).of_kind(Kind::CancelledWait);
        self.is_warning.then_some(Suspicion { why, own_log: false })
    }
}

/// The state that releases a wait: the synchronous set and how far it has acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Confirmed {
    /// The setting in force.
    pub(crate) setting: String,
    /// The k-th furthest flushed and replayed position of the set.
    pub(crate) reached: (Lsn, Lsn),
}

/// What one poll shows. It reads the acknowledged positions before the waiters.
#[derive(Debug)]
pub(crate) struct WaitSample {
    pub(crate) confirmed: Confirmed,
    /// The primary's flush position.
    pub(crate) flushed: Lsn,
    /// The process and the transaction of each waiting commit.
    pub(crate) waiters: Vec<(i32, i64)>,
}

/// Detects waits that ended without an acknowledgement. If a waiter disappears between two polls, no
/// standby released it if, at the next poll, the positions are still the same, or are short of the WAL that
/// preceded the wait.
#[derive(Debug, Default)]
pub(crate) struct Sampled {
    /// Each sample, and for each of its waiters a position that precedes its commit.
    samples: VecDeque<(WaitSample, Vec<Lsn>)>,
}

impl Sampled {
    /// Adds one sample and returns the number of waits that it proves were cancelled.
    pub(crate) fn see(&mut self, sample: WaitSample) -> u32 {
        let floor = |waiter| {
            let (last, floors) = self.samples.back()?;
            let known = last.waiters.iter().position(|other| other == waiter);
            Some(known.map_or(last.flushed, |index| floors[index]))
        };
        let floors = sample.waiters.iter().map(|it| floor(it).unwrap_or_default()).collect();
        self.samples.push_back((sample, floors));
        if self.samples.len() > 3 {
            self.samples.pop_front();
        }
        let [(first, floors), (second, _), (third, _)] = &*self.samples.make_contiguous() else {
            return 0;
        };
        let (before, after) = (&first.confirmed, &third.confirmed);
        if before.setting != second.confirmed.setting || before.setting != after.setting {
            return 0;
        }
        let is_stalled = before == after && *before == second.confirmed;
        let cancelled = first.waiters.iter().zip(floors).filter(|(waiter, floor)| {
            (is_stalled || after.reached.0 < **floor) && !second.waiters.contains(waiter)
        });
        u32::try_from(cancelled.count()).unwrap_or(u32::MAX)
    }
}

/// Bytes read per chunk.
const PIECE: u64 = 1 << 20;
/// The maximum number of chunks read per poll.
const PIECES_MAX: usize = 16;
/// An upper bound on the length of the matched phrases, in bytes.
const PHRASE_MAX: usize = 512;
/// How many bytes of the log a new agent process reads again, for the time in which no agent ran.
const LOOK_BACK: u64 = 4 << 20;

/// The server log being scanned, and the offset reached.
#[derive(Debug, Default)]
pub(crate) struct ServerLog {
    file: Option<PathBuf>,
    /// The server has been monitored since its promotion, so what the log already has is irrelevant.
    is_from_promotion: bool,
    read: u64,
    /// The last poll did not reach the end of the file.
    behind: bool,
    /// The log was rotated before the old file was fully read.
    gap: bool,
}

impl ServerLog {
    pub(crate) fn from_promotion() -> Self {
        Self { is_from_promotion: true, ..Self::default() }
    }

    /// Switches to the current log file, or to none, and returns the count from the rest of the old
    /// one. The first file is read from its current end, later files from the start.
    pub(crate) fn point_at(&mut self, file: Option<PathBuf>, messages: &CancelMessages) -> usize {
        if self.file == file {
            return 0;
        }
        // Finish reading the old file.
        let rest = self.count(messages);
        self.gap |= self.behind;
        self.read = match (&self.file, &file) {
            (None, Some(path)) if self.is_from_promotion => size(path),
            (None, Some(path)) => size(path).saturating_sub(LOOK_BACK),
            _ => 0,
        };
        self.file = file;
        rest
    }

    /// Whether the log is readable, and has been read completely since the promotion.
    pub(crate) fn is_known(&self) -> bool {
        let opens = |path: &PathBuf| std::fs::File::open(path).is_ok();
        self.is_from_promotion && !self.behind && !self.gap && self.file.as_ref().is_some_and(opens)
    }

    /// Cancelled waits since the last call.
    pub(crate) fn count(&mut self, messages: &CancelMessages) -> usize {
        let Some(path) = &self.file else { return 0 };
        let Ok(mut file) = std::fs::File::open(path) else { return 0 };
        if file.metadata().map_or(0, |m| m.len()) < self.read {
            self.read = 0;
        }
        let mut found = 0;
        self.behind = true;
        for _ in 0..PIECES_MAX {
            let mut piece = Vec::new();
            let sought = file.seek(SeekFrom::Start(self.read));
            if sought.and_then(|_| (&file).take(PIECE).read_to_end(&mut piece)).is_err() {
                break;
            }
            let is_last = (piece.len() as u64) < PIECE;
            let (read, counted) = match piece.iter().rposition(|b| *b == b'\n') {
                Some(end) => (end + 1, end + 1),
                // Read an unfinished line once it is complete.
                None if is_last => (0, 0),
                // A statement can be longer than a chunk.
                None => (piece.len() - PHRASE_MAX, piece.len()),
            };
            self.read += read as u64;
            found += messages.count(&piece[..counted]);
            if is_last {
                self.behind = false;
                break;
            }
        }
        found
    }
}

fn size(path: &Path) -> u64 {
    path.metadata().map_or(0, |m| m.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_pgclient::sql::settings::Logging;

    fn sample(confirmed: u64, flushed: u64, transactions: &[i64]) -> WaitSample {
        let reached = (Lsn(confirmed), Lsn(confirmed));
        WaitSample {
            confirmed: Confirmed { setting: "ANY 1".into(), reached },
            flushed: Lsn(flushed),
            waiters: transactions.iter().map(|transaction| (1, *transaction)).collect(),
        }
    }

    /// Whether there is a warning after each poll: flushed, confirmed, and whether a wait was cancelled.
    fn warnings<const N: usize>(polls: [(u64, u64, bool); N]) -> [bool; N] {
        let mut commits = Unconfirmed::default();
        polls.map(|(flushed, confirmed, has_new)| {
            commits.see(Lsn(flushed), Lsn(confirmed), has_new);
            commits.warning().is_some()
        })
    }

    #[test]
    fn a_cancelled_commit_is_a_warning_until_enough_standbys_have_it() {
        let stalled = [(5, 2, false), (5, 2, true), (7, 5, false), (9, 6, false), (20, 7, false)];
        assert_eq!(warnings(stalled), [false, true, true, true, false]);
        let begins_to_stall = [(2, 2, false), (2, 2, true), (5, 2, false), (5, 2, false)];
        assert_eq!(warnings(begins_to_stall), [false, false, false, true]);
    }

    #[test]
    fn with_healthy_standbys_a_cancelled_commit_is_no_warning() {
        let busy = [(5, 4, true), (9, 8, true), (15, 14, true), (20, 19, false), (20, 20, false)];
        assert_eq!(warnings(busy), [false; 5]);
        assert_eq!(warnings([(5, 2, false), (5, 2, false)]), [false; 2], "a stall alone");
    }

    #[test]
    fn a_wait_that_ends_without_an_acknowledgement_was_cancelled() {
        let mut sampled = Sampled::default();
        assert_eq!(sampled.see(sample(5, 6, &[7, 8])), 0);
        assert_eq!(sampled.see(sample(5, 6, &[8])), 0, "an acknowledgement may be in flight");
        assert_eq!(sampled.see(sample(5, 6, &[8])), 1);
        assert_eq!(sampled.see(sample(6, 6, &[])), 0, "released by an acknowledgement");
        assert_eq!(sampled.see(sample(6, 6, &[])), 0);
    }

    #[test]
    fn a_wait_was_cancelled_if_slow_standbys_have_not_reached_the_wal_before_it() {
        for (reached, cancelled) in [(49, 1), (60, 0)] {
            let mut sampled = Sampled::default();
            for earlier in [sample(1, 50, &[]), sample(2, 60, &[7]), sample(3, 70, &[8])] {
                assert_eq!(sampled.see(earlier), 0);
            }
            assert_eq!(sampled.see(sample(reached, 70, &[8])), cancelled);
        }
    }

    #[test]
    fn a_changed_set_releases_waits_too() {
        let mut sampled = Sampled::default();
        sampled.see(sample(5, 6, &[7]));
        let mut changed = sample(5, 6, &[]);
        changed.confirmed.setting.clear();
        sampled.see(changed);
        assert_eq!(sampled.see(sample(5, 6, &[])), 0);
    }

    #[test]
    fn every_log_but_syslog_is_read() {
        let read = |l: &Logging| l.readable(Path::new("/d"), "/d.log".into());
        let plain = Logging { destination: "stderr".into(), ..Logging::default() };
        assert_eq!(read(&plain), Some("/d.log".into()));
        assert_eq!(read(&Logging { destination: "syslog".into(), ..plain.clone() }), None);
        let files = [Some("log/a.log".into()), Some("log/a.csv".into()), None];
        let collected = Logging { collector: true, files, ..plain };
        assert_eq!(read(&collected), Some("/d/log/a.csv".into()));
    }

    #[test]
    fn a_log_is_read_from_the_promotion_on_and_a_new_file_from_its_beginning() {
        let directory = tempfile::tempdir().unwrap();
        let (a, b) = (directory.path().join("a"), directory.path().join("b"));
        let line = "WARNING:  canceling wait for synchronous replication due to user request\n";
        std::fs::write(&a, line).unwrap();
        let english = &CancelMessages::default();
        let mut restarted = ServerLog::default();
        restarted.point_at(Some(a.clone()), english);
        assert_eq!((restarted.count(english), restarted.is_known()), (1, false));
        let mut log = ServerLog::from_promotion();
        assert_eq!(log.point_at(Some(a.clone()), english), 0);
        assert_eq!(log.count(english), 0);
        std::fs::write(&a, format!("{line}{line}")).unwrap();
        std::fs::write(&b, format!("{line}half of canceling wait")).unwrap();
        assert_eq!(log.point_at(Some(b), english), 1);
        assert_eq!((log.count(english), log.count(english)), (1, 0));
    }

    /// A logged statement longer than 1 MiB must not hide the warnings after it.
    #[test]
    fn a_log_line_longer_than_one_read_hides_no_later_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        std::fs::write(&path, "").unwrap();
        let (mut log, english) = (ServerLog::from_promotion(), &CancelMessages::default());
        log.point_at(Some(path.clone()), english);
        let line = "WARNING:  canceling wait for synchronous replication due to user request\n";
        let statement = "x".repeat(3 << 20);
        std::fs::write(&path, format!("STATEMENT:  {statement}\n{line}")).unwrap();
        assert_eq!((log.count(english), log.is_known()), (1, true));
        // The count is unknown while there is more log than one poll reads.
        std::fs::write(&path, format!("{}{line}", "a line\n".repeat(3 << 20))).unwrap();
        assert_eq!((log.count(english), log.is_known()), (0, false));
        assert_eq!((log.count(english), log.is_known()), (1, true));
    }
}
