//! Counts commits whose wait for a synchronous standby was cancelled. They are visible and
//! acknowledged with a warning, but may exist on no other node. PostgreSQL has no counter for them,
//! so there are two sources: sampling for waits that end without an acknowledgement, and the server
//! log. If the log is unreadable, the count is unknown, never 0. The count is only shown next to
//! the data-loss assessment; no decision depends on it.

use std::collections::VecDeque;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use crate::model::Lsn;

/// The state that releases a wait: the synchronous set and how far it has acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Confirmed {
    /// The setting in force.
    pub setting: String,
    /// The k-th furthest flushed and replayed position of the set.
    pub reached: (Lsn, Lsn),
}

/// Detects waits that ended without an acknowledgement. Each poll reads the acknowledged positions
/// before the waiters. If a waiter disappears between two polls, and the positions are the same
/// before the first and after the second, no standby released it.
#[derive(Debug, Default)]
pub struct Sampled {
    samples: VecDeque<(Confirmed, Vec<i32>)>,
}

impl Sampled {
    /// Adds one sample and returns the number of waits that it proves were cancelled.
    pub fn see(&mut self, confirmed: Confirmed, waiters: Vec<i32>) -> u32 {
        self.samples.push_back((confirmed, waiters));
        if self.samples.len() > 3 {
            self.samples.pop_front();
        }
        let [first, second, third] = self.samples.make_contiguous() else { return 0 };
        if first.0 != third.0 || first.0 != second.0 {
            return 0;
        }
        let gone = first.1.iter().filter(|pid| !second.1.contains(pid)).count();
        u32::try_from(gone).unwrap_or(u32::MAX)
    }
}

/// The format of a server log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Text in English.
    Text,
    /// Comma-separated, with the SQLSTATE.
    Csv,
    /// JSON, with the SQLSTATE.
    Json,
}

impl Form {
    /// Counts cancelled waits in a chunk of the log. Matching by SQLSTATE also counts other generic
    /// warnings; overcounting is preferred to undercounting.
    fn count(self, text: &str) -> usize {
        match self {
            Form::Text => {
                text.matches("canceling wait for synchronous replication").count()
                    + text.matches("canceling the wait for synchronous replication").count()
            }
            Form::Csv => text.matches(",01000,").count(),
            Form::Json => text.matches("\"state_code\":\"01000\"").count(),
        }
    }
}

/// Bytes read per chunk.
const PIECE: u64 = 1 << 20;
/// The maximum number of chunks read per poll.
const PIECES_MAX: usize = 16;
/// An upper bound on the length of the matched phrases, in bytes.
const PHRASE_MAX: usize = 64;

/// The server log being scanned, and the offset reached.
#[derive(Debug, Default)]
pub struct ServerLog {
    file: Option<(PathBuf, Form)>,
    read: u64,
    /// The last poll did not reach the end of the file.
    behind: bool,
    /// The log was rotated before the old file was fully read.
    gap: bool,
}

impl ServerLog {
    /// Switches to the current log file, or to none, and returns the count from the rest of the old
    /// one. The first file is read from its current end, later files from the start.
    pub fn point_at(&mut self, file: Option<(PathBuf, Form)>) -> usize {
        if self.file == file {
            return 0;
        }
        // Finish reading the old file.
        let rest = self.count();
        self.gap |= self.behind;
        self.read = match (&self.file, &file) {
            (None, Some((path, _))) => size(path),
            _ => 0,
        };
        self.file = file;
        rest
    }

    /// Whether the log is readable and has been read completely.
    pub fn is_known(&self) -> bool {
        let opens = |(path, _): &(PathBuf, Form)| std::fs::File::open(path).is_ok();
        !self.behind && !self.gap && self.file.as_ref().is_some_and(opens)
    }

    /// Cancelled waits since the last call.
    pub fn count(&mut self) -> usize {
        let Some((path, form)) = &self.file else { return 0 };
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
            found += form.count(&String::from_utf8_lossy(&piece[..counted]));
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

/// The settings that determine where the server logs.
#[derive(Clone, Debug, Default)]
pub struct Logging {
    /// `log_destination`: a comma-separated list, such as `stderr,csvlog`.
    pub destination: String,
    /// Whether `logging_collector` is on.
    pub collector: bool,
    /// `lc_messages`. Warnings are recognized only in English.
    pub messages: String,
    /// `log_min_messages`. At `error` or above, warnings are not logged.
    pub least: String,
    /// A role or database overrides one of those two, so its warnings may not be recognizable.
    pub own: bool,
    /// The collector's current files: stderr, csvlog, jsonlog.
    pub files: [Option<String>; 3],
}

impl Logging {
    /// The file to read and its format; `None` if no log shows cancelled waits.
    pub fn readable(&self, data_dir: &Path, stderr: PathBuf) -> Option<(PathBuf, Form)> {
        if self.own || ["error", "log", "fatal", "panic"].contains(&self.least.as_str()) {
            return None;
        }
        let sends = |to: &str| self.destination.split(',').any(|d| d.trim() == to);
        let english = ["C", "POSIX", ""].contains(&self.messages.as_str())
            || self.messages.starts_with("C.")
            || self.messages.starts_with("en_");
        if !self.collector {
            return (sends("stderr") && english).then_some((stderr, Form::Text));
        }
        let [text, csv, json] = &self.files;
        let at = |name: &String| data_dir.join(name);
        if let Some(csv) = csv {
            return Some((at(csv), Form::Csv));
        }
        if let Some(json) = json {
            return Some((at(json), Form::Json));
        }
        text.as_ref().filter(|_| english).map(|text| (at(text), Form::Text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn confirmed(lsn: u64) -> Confirmed {
        Confirmed { setting: "ANY 1".into(), reached: (Lsn(lsn), Lsn(lsn)) }
    }

    #[test]
    fn a_wait_that_ends_without_an_acknowledgement_was_cancelled() {
        let mut sampled = Sampled::default();
        assert_eq!(sampled.see(confirmed(5), vec![7, 8]), 0);
        assert_eq!(sampled.see(confirmed(5), vec![8]), 0, "an acknowledgement may be in flight");
        assert_eq!(sampled.see(confirmed(5), vec![8]), 1);
        assert_eq!(sampled.see(confirmed(6), vec![]), 0, "released by an acknowledgement");
        assert_eq!(sampled.see(confirmed(6), vec![]), 0);
    }

    #[test]
    fn a_changed_set_releases_waits_too() {
        let mut sampled = Sampled::default();
        sampled.see(confirmed(5), vec![7]);
        sampled.see(Confirmed { setting: String::new(), ..confirmed(5) }, vec![]);
        assert_eq!(sampled.see(confirmed(5), vec![]), 0);
    }

    #[test]
    fn where_the_log_cannot_be_read_the_number_is_unknown() {
        let data = Path::new("/d");
        let read = |l: &Logging| l.readable(data, "/d.log".into());
        let plain = Logging {
            destination: "stderr".into(),
            messages: "C".into(),
            least: "warning".into(),
            ..Logging::default()
        };
        assert_eq!(read(&plain), Some(("/d.log".into(), Form::Text)));
        assert_eq!(read(&Logging { least: "error".into(), ..plain.clone() }), None);
        assert_eq!(read(&Logging { messages: "de_DE.UTF-8".into(), ..plain.clone() }), None);
        assert_eq!(read(&Logging { own: true, ..plain.clone() }), None);
        assert_eq!(read(&Logging { destination: "syslog".into(), ..plain.clone() }), None);
        let files = [Some("log/a.log".into()), Some("log/a.csv".into()), None];
        let collected = Logging { collector: true, files, ..plain };
        assert_eq!(read(&collected), Some(("/d/log/a.csv".into(), Form::Csv)));
    }

    #[test]
    fn a_log_is_read_from_its_end_and_a_new_file_from_its_beginning() {
        let directory = tempfile::tempdir().unwrap();
        let (a, b) = (directory.path().join("a"), directory.path().join("b"));
        let line = "WARNING:  canceling wait for synchronous replication due to user request\n";
        std::fs::write(&a, line).unwrap();
        let mut log = ServerLog::default();
        assert_eq!(log.point_at(Some((a.clone(), Form::Text))), 0);
        assert_eq!(log.count(), 0);
        std::fs::write(&a, format!("{line}{line}")).unwrap();
        std::fs::write(&b, format!("{line}half of canceling wait")).unwrap();
        assert_eq!(log.point_at(Some((b, Form::Text))), 1);
        assert_eq!((log.count(), log.count()), (1, 0));
    }

    /// A logged statement longer than 1 MiB must not hide the warnings after it.
    #[test]
    fn a_log_line_longer_than_one_read_hides_no_later_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        std::fs::write(&path, "").unwrap();
        let mut log = ServerLog::default();
        log.point_at(Some((path.clone(), Form::Text)));
        let line = "WARNING:  canceling wait for synchronous replication due to user request\n";
        let statement = "x".repeat(3 << 20);
        std::fs::write(&path, format!("STATEMENT:  {statement}\n{line}")).unwrap();
        assert_eq!((log.count(), log.is_known()), (1, true));
        // The count is unknown while there is more log than one poll reads.
        std::fs::write(&path, format!("{}{line}", "a line\n".repeat(3 << 20))).unwrap();
        assert_eq!((log.count(), log.is_known()), (0, false));
        assert_eq!((log.count(), log.is_known()), (1, true));
    }
}
