//! The WAL of the simulated database: one line for each write, with its LSN, in a file in the data
//! directory. Writes survive a kill of the process; a torn last line is discarded.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use quorate_model::{Lsn, Position, TimelineHistory};
use quorate_os as os;
use serde::{Deserialize, Serialize};

const STATE: &str = "sim.json";
const LOG: &str = "log";
/// The LSN at which a new WAL starts.
const BEGIN: Lsn = Lsn(0x0100_0000);
/// The size of one write, in bytes of WAL.
const STEP: u64 = 96;

/// A WAL record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Write {
    /// Inserts a row with this number.
    Row(i64),
    /// All rows are removed.
    Clear,
}

/// The identity of a WAL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The system identifier; `None` until the database is bootstrapped or cloned.
    pub(crate) system: Option<u64>,
    /// The current timeline and its ancestors.
    pub(crate) history: TimelineHistory,
}

/// A batch of WAL sent to a standby.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Piece {
    /// The identity of the sender's WAL.
    pub(crate) origin: Origin,
    /// The end of the sender's WAL.
    pub(crate) end: Lsn,
    /// The records after the requested LSN.
    pub(crate) writes: Vec<(Lsn, Write)>,
}

/// A WAL that is open for writing.
#[derive(Debug)]
pub(crate) struct Log {
    directory: PathBuf,
    origin: Origin,
    writes: Vec<(Lsn, Write)>,
    file: File,
}

/// Whether `directory` contains a simulated database.
pub(crate) fn has_data(directory: &Path) -> bool {
    directory.join(STATE).exists()
}

/// Reads the identity and end position of a stopped database; `None` if there is no readable one.
pub(crate) fn at_rest(directory: &Path) -> Option<(Origin, Position)> {
    let (origin, writes) = read(directory)?;
    let position = Position { timeline: origin.history.timeline, lsn: end(&writes) };
    Some((origin, position))
}

fn read(directory: &Path) -> Option<(Origin, Vec<(Lsn, Write)>)> {
    let state = std::fs::read_to_string(directory.join(STATE)).ok()?;
    let text = std::fs::read_to_string(directory.join(LOG)).unwrap_or_default();
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    let writes = whole.lines().map_while(|line| serde_json::from_str(line).ok()).collect();
    Some((serde_json::from_str(&state).ok()?, writes))
}

fn end(writes: &[(Lsn, Write)]) -> Lsn {
    writes.last().map_or(BEGIN, |(at, _)| *at)
}

impl Log {
    /// Opens the WAL in `directory`, creating an empty one if there is none.
    ///
    /// # Errors
    /// If the files cannot be written.
    pub(crate) fn open(directory: &Path) -> std::io::Result<Self> {
        let new = || {
            let history = TimelineHistory { timeline: 1, left: vec![] };
            (Origin { system: None, history }, vec![])
        };
        let (origin, writes) = read(directory).unwrap_or_else(new);
        let file = OpenOptions::new().create(true).append(true).open(directory.join(LOG))?;
        let mut log = Self { directory: directory.to_owned(), origin, writes, file };
        log.save_origin()?;
        log.rewrite()?;
        Ok(log)
    }

    /// The system identifier and timeline history.
    pub(crate) fn origin(&self) -> &Origin {
        &self.origin
    }
    /// The end of the WAL.
    pub(crate) fn position(&self) -> Position {
        Position { timeline: self.origin.history.timeline, lsn: end(&self.writes) }
    }

    fn save_origin(&self) -> std::io::Result<()> {
        os::write_durably(&self.directory.join(STATE), &serde_json::to_string(&self.origin)?)
    }
    fn rewrite(&mut self) -> std::io::Result<()> {
        let text: String = self.writes.iter().map(line).collect();
        os::write_durably(&self.directory.join(LOG), &text)?;
        self.file = OpenOptions::new().append(true).open(self.directory.join(LOG))?;
        Ok(())
    }

    /// Sets the system identifier of a new cluster.
    ///
    /// # Errors
    /// If the state file cannot be written.
    pub(crate) fn found(&mut self, system: u64) -> std::io::Result<()> {
        self.origin.system = Some(system);
        self.save_origin()
    }

    /// Appends a record and returns the new end of the WAL.
    ///
    /// # Errors
    /// If the WAL file cannot be written.
    pub(crate) fn append(&mut self, write: Write) -> std::io::Result<Lsn> {
        let entry = (Lsn(self.position().lsn.0 + STEP), write);
        self.file.write_all(line(&entry).as_bytes())?;
        self.writes.push(entry);
        Ok(entry.0)
    }

    /// Starts a new timeline at the end of the WAL.
    ///
    /// # Errors
    /// If the state file cannot be written.
    pub(crate) fn branch(&mut self, timeline: u32) -> std::io::Result<()> {
        let at = self.position();
        self.origin.history.left.push((at.timeline, at.lsn));
        self.origin.history.timeline = timeline;
        self.save_origin()
    }

    /// Discards the records after the point of divergence from `history`, and returns their number.
    ///
    /// # Errors
    /// If the files cannot be written.
    pub(crate) fn rewind(&mut self, history: &TimelineHistory) -> std::io::Result<usize> {
        if history.continues(self.position()) {
            return Ok(0);
        }
        let mine = &self.origin.history;
        let mut options: Vec<(u32, Lsn)> = mine.left.clone();
        options.push((mine.timeline, Lsn(u64::MAX)));
        // The newest common timeline, up to the earlier of the two switch points.
        let shared = options.iter().rev().find_map(|(timeline, left)| {
            let theirs = match history.left_at(*timeline) {
                Some(at) => at,
                None if *timeline == history.timeline => Lsn(u64::MAX),
                None => return None,
            };
            Some((*timeline, theirs.min(*left)))
        });
        let (timeline, at) = shared.unwrap_or((1, BEGIN));
        let before = self.writes.len();
        self.writes.retain(|(lsn, _)| *lsn <= at);
        self.origin.history.left.retain(|(t, _)| *t < timeline);
        self.origin.history.timeline = timeline;
        self.rewrite()?;
        self.save_origin()?;
        Ok(before - self.writes.len())
    }

    /// The records after `from`.
    pub(crate) fn piece(&self, from: Lsn) -> Piece {
        let begin = self.writes.partition_point(|(at, _)| *at <= from);
        Piece {
            origin: self.origin.clone(),
            end: self.position().lsn,
            writes: self.writes[begin..].to_vec(),
        }
    }

    /// Appends the records of `piece` that are new. Returns false, and appends nothing, if the
    /// sender belongs to another cluster, has a diverged history, or is behind this WAL.
    ///
    /// # Errors
    /// If the files cannot be written.
    pub(crate) fn take(&mut self, piece: &Piece) -> std::io::Result<bool> {
        let mine = self.position();
        let same = self.origin.system.is_none() || self.origin.system == piece.origin.system;
        if !same || piece.end < mine.lsn || !piece.origin.history.continues(mine) {
            return Ok(false);
        }
        let new: Vec<_> = piece.writes.iter().filter(|(at, _)| *at > mine.lsn).copied().collect();
        if !new.is_empty() {
            let text: String = new.iter().map(line).collect();
            self.file.write_all(text.as_bytes())?;
            self.writes.extend(new);
        }
        if self.origin != piece.origin {
            self.origin = piece.origin.clone();
            self.save_origin()?;
        }
        Ok(true)
    }

    /// The current rows.
    pub(crate) fn rows(&self) -> Vec<i64> {
        let cleared = self.writes.iter().rposition(|(_, w)| *w == Write::Clear);
        let rows = self.writes[cleared.unwrap_or(0)..].iter().filter_map(|(_, w)| match w {
            Write::Row(row) => Some(*row),
            Write::Clear => None,
        });
        rows.collect()
    }
}

fn line(entry: &(Lsn, Write)) -> String {
    serde_json::to_string(entry).unwrap_or_default() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(timeline: u32, writes: u64) -> Position {
        Position { timeline, lsn: Lsn(BEGIN.0 + writes * STEP) }
    }

    /// A bootstrapped WAL with three rows, and a copy of it.
    fn pair(directory: &Path) -> (Log, Log) {
        let open = |name: &str| {
            std::fs::create_dir(directory.join(name)).unwrap();
            Log::open(&directory.join(name)).unwrap()
        };
        let (mut one, mut two) = (open("one"), open("two"));
        one.found(7).unwrap();
        for row in 1..=3 {
            one.append(Write::Row(row)).unwrap();
        }
        assert!(two.take(&one.piece(two.position().lsn)).unwrap());
        (one, two)
    }

    #[test]
    fn copied_and_recovered_wal_match_the_original() {
        let directory = tempfile::tempdir().unwrap();
        let (mut one, two) = pair(directory.path());
        assert_eq!(
            (two.position(), two.rows(), two.origin()),
            (at(1, 3), vec![1, 2, 3], one.origin())
        );
        one.append(Write::Clear).unwrap();
        one.append(Write::Row(9)).unwrap();
        drop(one);
        let torn = directory.path().join("one").join(LOG);
        let text = std::fs::read_to_string(&torn).unwrap() + "[16777";
        std::fs::write(&torn, text).unwrap();
        let again = Log::open(&directory.path().join("one")).unwrap();
        assert_eq!((again.position(), again.rows()), (at(1, 5), vec![9]));
        assert_eq!(at_rest(&directory.path().join("one")).unwrap().1, at(1, 5));
    }

    #[test]
    fn a_former_primary_discards_wal_that_its_successor_lacks() {
        let directory = tempfile::tempdir().unwrap();
        let (mut one, mut two) = pair(directory.path());
        one.append(Write::Row(4)).unwrap();
        two.branch(2).unwrap();
        two.append(Write::Row(5)).unwrap();
        let piece = two.piece(one.position().lsn);
        assert!(!one.take(&piece).unwrap(), "it went its own way");
        assert_eq!(one.rewind(&two.origin().history.clone()).unwrap(), 1);
        assert_eq!(one.position(), at(1, 3));
        assert!(one.take(&two.piece(one.position().lsn)).unwrap());
        assert_eq!((one.position(), one.rows()), (two.position(), vec![1, 2, 3, 5]));
    }

    #[test]
    fn no_wal_is_taken_from_a_source_that_is_behind_or_foreign() {
        let directory = tempfile::tempdir().unwrap();
        let (mut one, mut two) = pair(directory.path());
        two.append(Write::Row(4)).unwrap();
        assert!(!two.take(&one.piece(two.position().lsn)).unwrap());
        one.found(8).unwrap();
        one.append(Write::Row(4)).unwrap();
        one.append(Write::Row(5)).unwrap();
        assert!(!two.take(&one.piece(two.position().lsn)).unwrap());
        assert_eq!(two.rows(), [1, 2, 3, 4]);
    }
}
