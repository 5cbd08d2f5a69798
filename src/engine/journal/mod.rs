//! The journal: every input of an engine, in order, with the records and the digest of each decision.
//!
//! `Writer` records the entries, and `replay` feeds them to an engine again. The same build and
//! policy give the same decisions. With another policy, `compare` shows what would have been
//! different.
//!
//! Each line is one `Entry` as JSON. A checkpoint holds a whole engine, so a journal whose
//! beginning was dropped replays from its first checkpoint. The format version and the build precede
//! each checkpoint, because one journal can span an upgrade.

mod backtest;
mod replay;
mod reworded;
#[cfg(test)]
mod tests;
mod version_0;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;

pub use backtest::compare;
use quorate_config::Problem;
use quorate_model::record::Record;
use quorate_model::{Digest, Timestamp, WallTime};
pub use replay::{Replayed, steady_before, views};
pub use replay::{Views, replay};
use serde::{Deserialize, Serialize};

use crate::{Decision, Engine, Input};

/// The format version that this release writes. Lines before any [`Entry::Format`] are version 1.
pub(crate) const VERSION: u32 = 4;

/// One line of the journal.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// The format version of the lines that follow.
    Format(u32),
    /// The version and commit of the program that wrote the lines that follow.
    Build(String),
    /// The complete state of the engine at this point.
    Checkpoint(Box<Engine>),
    /// An input to the engine.
    Input {
        /// The plane's monotonic clock.
        at: Timestamp,
        /// The plane's wall clock when the input was handled.
        wall: WallTime,
        /// The input itself.
        input: Box<Input>,
    },
    /// The preceding input produced a non-empty decision.
    Decided {
        /// The timestamp of that input.
        at: Timestamp,
        /// SHA-256 of the decision's records and effects.
        digest: Digest,
        /// The decision's records; `None` before version 4.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        records: Option<Vec<Record>>,
    },
}

impl Entry {
    fn decided(decision: &Decision) -> Self {
        let records = Some(decision.records().to_vec());
        Entry::Decided { at: decision.at(), digest: decision.digest(), records }
    }

    /// Serialises the entry as one line of JSON.
    pub fn line(&self) -> String {
        // Plain data: strings, numbers and lists serialise without failing.
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// A whole engine is journaled after this many inputs, so that a journal whose beginning was
/// dropped still replays.
const CHECKPOINT_EVERY: u32 = 20_000;

/// Feeds inputs to an engine and keeps the journal's lines. It begins with a checkpoint.
#[derive(Clone, Debug)]
pub struct Writer {
    build: String,
    lines: Vec<String>,
    /// Inputs until the next checkpoint.
    checkpoint_in: u32,
}

impl Writer {
    /// `build` is this program's version and commit.
    pub fn new(build: &str) -> Self {
        Self { build: build.into(), lines: vec![], checkpoint_in: 0 }
    }

    /// Calls [`Engine::handle`] and records the input in the journal.
    pub fn handle(
        &mut self,
        engine: &mut Engine,
        at: Timestamp,
        wall: WallTime,
        input: Input,
    ) -> Decision {
        self.handle_parsed(engine, at, wall, input, None)
    }

    /// The same, without serialising an input again that was parsed from `json`.
    pub fn handle_parsed(
        &mut self,
        engine: &mut Engine,
        at: Timestamp,
        wall: WallTime,
        input: Input,
        json: Option<&str>,
    ) -> Decision {
        if self.checkpoint_in == 0 {
            self.checkpoint_in = CHECKPOINT_EVERY;
            self.lines.push(Entry::Format(VERSION).line());
            self.lines.push(Entry::Build(self.build.clone()).line());
            self.lines.push(Entry::Checkpoint(Box::new(engine.clone())).line());
        }
        self.checkpoint_in -= 1;
        let json = json.filter(|json| !json.contains('\n'));
        let json = json
            .map_or_else(|| serde_json::to_string(&input).unwrap_or_default().into(), Cow::from);
        let start = format!(r#"{{"input":{{"at":{},"wall":{},"input":"#, at.0, wall.0);
        self.lines.push([&start, &*json, "}}"].concat());
        let decision = engine.handle(at, wall, input);
        if !decision.is_empty() {
            self.lines.push(Entry::decided(&decision).line());
        }
        decision
    }

    /// Makes the next input begin with a checkpoint.
    pub fn checkpoint(&mut self) {
        self.checkpoint_in = 0;
    }

    /// The lines since the last call.
    pub fn take(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }
}

/// Parses the text of a journal; `path` is for messages.
///
/// # Errors
/// A [`Problem`] with the line that is not understood.
pub fn parse(path: &Path, text: &str) -> Result<Vec<Entry>, Problem> {
    let mut entries = vec![];
    for (number, line) in text.lines().enumerate().filter(|(_, l)| !l.trim().is_empty()) {
        let entry = read_line(line).map_err(|e| {
            Problem::line(
                path,
                number as u64 + 1,
                e.column() as u64,
                format!("not a journal entry: {e}"),
            )
        })?;
        if let Entry::Format(found) = &entry
            && !(1..=VERSION).contains(found)
        {
            let what = format!(
                "the journal has format version {found}, and this release reads 1 to {VERSION}"
            );
            return Err(Problem::line(path, number as u64 + 1, 1, what));
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Versions 2 to 4 only add to version 1.
fn read_line(line: &str) -> serde_json::Result<Entry> {
    serde_json::from_str(line).or_else(|error| {
        let mut value: serde_json::Value = serde_json::from_str(line)?;
        version_0::migrate(&mut value);
        serde_json::from_str(&value.to_string()).map_err(|_| error)
    })
}

/// The decisions of a journal before version 4, which lack their records. The audit log of the same store has them.
pub struct MissingRecords<'a>(BTreeMap<(Timestamp, WallTime), &'a mut Vec<Record>>);

impl<'a> MissingRecords<'a> {
    pub fn of(entries: &'a mut [Entry]) -> Self {
        let mut missing = BTreeMap::new();
        // The monotonic clock alone may repeat after a reboot.
        let mut last_wall = None;
        for entry in entries {
            match (entry, last_wall) {
                (Entry::Input { wall, .. }, _) => last_wall = Some(*wall),
                (Entry::Decided { at, records: records @ None, .. }, Some(wall)) => {
                    missing.insert((*at, wall), records.insert(vec![]));
                }
                _ => {}
            }
        }
        Self(missing)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps the record if one of the decisions made it.
    pub fn offer(&mut self, record: Record) {
        if let Some(records) = self.0.get_mut(&(record.at, record.wall)) {
            records.push(record);
        }
    }
}
