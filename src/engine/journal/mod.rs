//! The journal: every input of an engine, in order, with a digest of each decision.
//!
//! `Writer` records the entries, and `replay` feeds them to an engine again. The same code and
//! policy give the same decisions. With another policy, `compare` shows what would have been
//! different.
//!
//! Each line is one `Entry` as JSON. A checkpoint holds a whole engine, so a journal whose
//! beginning was dropped replays from its first checkpoint. The format version precedes each
//! checkpoint, because one journal can span an upgrade.

mod reworded;
pub(super) mod version_0;

use std::borrow::Cow;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Decision, Engine, Input};
use crate::config::Problem;
use crate::model::record::{Record, RecordKind, shape};
use crate::model::topology::Policy;
use crate::model::view::{ClusterView, Phase};
use crate::model::{Digest, Span, Timestamp, WallTime};
use reworded::PlanDigests;

/// The format version that this release writes. Lines before any [`Entry::Format`] are version 1.
pub const VERSION: u32 = 3;

/// Rewrites one line for the next format version. It must leave a line that is already migrated
/// alone, because an export keeps the recorded version number.
type Migration = fn(&mut serde_json::Value);

/// Entry N turns a line of version N + 1 into version N + 2; `None` if it reads as it is.
const MIGRATIONS: [Option<Migration>; VERSION as usize - 1] = [
    // Version 2 only adds inputs.
    None, // Version 3 rewords plans and audit records; see `reworded`.
    None,
];

/// One line of the journal.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// The format version of the lines that follow.
    Format(u32),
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
    },
}

impl Entry {
    /// The line for a decision that has records.
    pub fn decided(decision: &Decision) -> Self {
        Entry::Decided { at: decision.at(), digest: decision.digest() }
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
#[derive(Clone, Debug, Default)]
pub struct Writer {
    lines: Vec<String>,
    /// Inputs until the next checkpoint.
    checkpoint_in: u32,
}

impl Writer {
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
    pub(crate) fn handle_parsed(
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
    let mut version = 1;
    for (number, line) in text.lines().enumerate().filter(|(_, l)| !l.trim().is_empty()) {
        let entry = read_line(line, version).map_err(|e| {
            Problem::line(
                path,
                number as u64 + 1,
                e.column() as u64,
                format!("not a journal entry: {e}"),
            )
        })?;
        if let Entry::Format(found) = &entry {
            if !(1..=VERSION).contains(found) {
                let what = format!(
                    "the journal has format version {found}, and this release reads 1 to {VERSION}"
                );
                return Err(Problem::line(path, number as u64 + 1, 1, what));
            }
            version = *found;
        }
        entries.push(entry);
    }
    Ok(entries)
}

fn read_line(line: &str, version: u32) -> serde_json::Result<Entry> {
    let due = || MIGRATIONS.iter().skip(version as usize - 1).flatten().copied();
    migrated(line, due()).or_else(|error| {
        let from_version_0 = std::iter::once(version_0::migrate as Migration).chain(due());
        migrated(line, from_version_0).map_err(|_| error)
    })
}

fn migrated(line: &str, due: impl Iterator<Item = Migration>) -> serde_json::Result<Entry> {
    let mut due = due.peekable();
    if due.peek().is_none() {
        return serde_json::from_str(line);
    }
    let mut value: serde_json::Value = serde_json::from_str(line)?;
    due.for_each(|migrate| migrate(&mut value));
    serde_json::from_str(&value.to_string())
}

/// The result of a replay.
#[derive(Clone, Debug, Default)]
pub struct Replayed {
    /// The number of inputs replayed.
    pub inputs: usize,
    /// The number of entries before the first checkpoint, which cannot be replayed.
    pub skipped: usize,
    /// The audit records that the replay produced, in order.
    pub records: Vec<Record>,
    /// The number of recorded decisions that were compared.
    pub compared: usize,
    /// How many of those were recorded with other wording, so that only their times were compared.
    pub reworded: usize,
    /// When the replay first differed from the recording; `None` if it never did, or if another
    /// policy was used.
    pub differs: Option<Timestamp>,
}

/// An engine that is fed the entries of a journal.
struct Player<'a> {
    /// `None` until the first checkpoint.
    engine: Option<Engine>,
    /// Replaces the recorded policy.
    policy: Option<&'a Policy>,
    /// The format version of the entries being fed.
    version: u32,
    plans: PlanDigests,
}

impl<'a> Player<'a> {
    fn new(policy: Option<&'a Policy>) -> Self {
        Self { engine: None, policy, version: 1, plans: PlanDigests::default() }
    }

    fn reworded(&self) -> bool {
        self.version < reworded::SINCE
    }

    /// Returns the decision if the entry is an input that the engine handled.
    fn feed(&mut self, entry: &Entry) -> Option<Decision> {
        match entry {
            Entry::Format(version) => self.version = *version,
            // Under another policy the engine has diverged; loading a checkpoint would undo that.
            Entry::Checkpoint(_) if self.policy.is_some() && self.engine.is_some() => {}
            Entry::Checkpoint(recorded) => {
                let engine = self.engine.insert((**recorded).clone());
                if let Some(policy) = self.policy {
                    engine.adopt(policy.clone());
                }
                self.plans = PlanDigests::from_checkpoint(engine);
            }
            Entry::Input { at, wall, input } => {
                let reworded = self.reworded();
                let engine = self.engine.as_mut().filter(|engine| *at > engine.now)?;
                let mut input = (**input).clone();
                if reworded {
                    self.plans.translate(&mut input, engine);
                }
                return Some(engine.handle(*at, *wall, input));
            }
            Entry::Decided { .. } => {}
        }
        None
    }
}

/// Feeds a journal to the engine, under the recorded policy or another.
pub fn replay(entries: &[Entry], policy: Option<&Policy>) -> Replayed {
    let mut replayed = Replayed::default();
    let mut player = Player::new(policy);
    // The newest replayed decision, until the journal confirms it.
    let mut unconfirmed: Option<(Timestamp, Digest)> = None;
    let mut differs = None;
    for entry in entries {
        let decision = player.feed(entry);
        match (entry, decision) {
            (Entry::Format(_), _) => {}
            _ if player.engine.is_none() => replayed.skipped += 1,
            (_, Some(decision)) => {
                replayed.inputs += 1;
                if !decision.is_empty() {
                    // A replayed decision that is missing from the journal is a difference too.
                    let missing = unconfirmed.replace((decision.at(), decision.digest()));
                    differs = differs.or(missing.map(|(at, _)| at));
                    replayed.records.extend(decision.records().iter().cloned());
                }
            }
            (Entry::Decided { at, digest }, _) => {
                replayed.compared += 1;
                replayed.reworded += usize::from(player.reworded());
                let same = |(made, made_digest): (Timestamp, Digest)| {
                    made == *at && (player.reworded() || made_digest == *digest)
                };
                if !unconfirmed.take().is_some_and(same) {
                    differs = differs.or(Some(*at));
                }
            }
            _ => {}
        }
    }
    replayed.differs = differs.or(unconfirmed.map(|(at, _)| at)).filter(|_| policy.is_none());
    replayed
}

/// The most views that [`views`] returns.
const VIEWS_MAX: usize = 2_000;

/// The engine's view at each of these `moments`, which are in order. Moments that the journal does
/// not cover have none.
pub fn views(entries: &[Entry], moments: &[WallTime]) -> Vec<ClusterView> {
    let mut player = Player::new(None);
    let mut views = vec![];
    let mut moments = moments.iter().peekable();
    let mut take = |player: &Player<'_>, until: WallTime| {
        let passed = std::iter::from_fn(|| moments.next_if(|moment| **moment < until)).last();
        let engine = player
            .engine
            .as_ref()
            .filter(|e| passed.is_some_and(|moment| e.view().made <= *moment));
        views
            .extend(engine.filter(|_| views.len() < VIEWS_MAX).map(|engine| engine.view().clone()));
    };
    for entry in entries {
        if let Entry::Input { wall, .. } = entry {
            take(&player, *wall);
        }
        player.feed(entry);
    }
    take(&player, WallTime(i64::MAX));
    views
}

/// The engine at the last steady moment before `until`, with a primary and no suspect or failed
/// node.
pub fn calm_before(entries: &[Entry], until: Timestamp) -> Option<Engine> {
    let steady = |engine: &Engine| {
        let view = engine.view();
        view.phase.phase == Phase::Steady
            && view.primary.is_some()
            && view.nodes.iter().all(|n| !n.verdict.is_suspect_or_failed())
    };
    let mut player = Player::new(None);
    let mut last = None;
    for entry in entries {
        if let (Entry::Input { at, .. }, Some(engine)) = (entry, &player.engine) {
            if *at >= until {
                continue;
            }
            // Check once a second, because building a view is expensive.
            let second = |t: Timestamp| t.0 / 1_000_000_000;
            if second(*at) > second(engine.now) && steady(engine) {
                last = Some(engine.clone());
            }
        }
        player.feed(entry);
    }
    last
}

/// One event of a back-test.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Difference {
    /// The text of the audit record.
    pub text: String,
    /// The rule that produced the record.
    pub rule: u16,
    /// When it happened under the recorded policy, from the first record; `None` if it did not.
    pub recorded: Option<Span>,
    /// When it would have happened under the other policy; `None` if it would not.
    pub other: Option<Span>,
}

/// Compares two replays event by event: verdicts, phases, plans, refusals and outcomes. Once a
/// command differs, the recorded reports still respond to the original commands.
pub fn compare(recorded: &Replayed, other: &Replayed) -> Vec<Difference> {
    let begin =
        recorded.records.iter().chain(&other.records).map(|r| r.at).min().unwrap_or_default();
    let is_event = |r: &&Record| r.kind() != RecordKind::Command && r.kind() != RecordKind::Step;
    let mut left: Vec<&Record> = other.records.iter().filter(is_event).collect();
    let mut differences = vec![];
    for record in recorded.records.iter().filter(is_event) {
        let same = |r: &Record| r.rule == record.rule && shape(&r.text) == shape(&record.text);
        // The same event can occur more than once, so take the nearest in time.
        let apart = |r: &Record| r.at.0.abs_diff(record.at.0);
        let twin = left
            .iter()
            .enumerate()
            .filter(|(_, r)| same(r))
            .min_by_key(|(_, r)| apart(r))
            .map(|(i, _)| i);
        let twin = twin.map(|i| left.remove(i));
        differences.push(Difference {
            text: record.text.clone(),
            rule: record.rule,
            recorded: Some(record.at.since(begin)),
            other: twin.map(|t| t.at.since(begin)),
        });
    }
    differences.extend(left.into_iter().map(|r| Difference {
        text: r.text.clone(),
        rule: r.rule,
        recorded: None,
        other: Some(r.at.since(begin)),
    }));
    differences.sort_by_key(|d| d.recorded.or(d.other));
    differences
}
