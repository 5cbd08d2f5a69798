//! Feeds a journal to an engine again, and compares its decisions with the recorded ones.
//!
//! Only the build that wrote a journal must reproduce its digests. Another build may word a decision
//! differently, so it is compared by time, rule and epoch.

use quorate_model::record::Record;
use quorate_model::state::Phase;
use quorate_model::topology::Policy;
use quorate_model::view::ClusterView;
use quorate_model::{Digest, Timestamp, WallTime};
use serde::Serialize;

use super::Entry;
use super::reworded::PlanDigests;
use crate::{Decision, Engine};

/// The most views that [`views`] returns.
const VIEWS_MAX: usize = 2_000;

/// A record of the journal's history.
#[derive(Clone, Debug, Serialize)]
pub struct Event {
    #[serde(flatten)]
    pub record: Record,
    /// Whether the replay made this record, and the journal does not confirm it.
    pub recomputed: bool,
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
    /// What was recorded. Where the journal has no records, the replay's stand in.
    pub history: Vec<Event>,
    /// The number of recorded decisions.
    pub compared: usize,
    /// How many of those another build made, with another digest.
    pub reworded: usize,
    /// When the replay first differed from the recording; `None` if it never did, or if another
    /// policy was used.
    pub differs: Option<WallTime>,
}

/// How a replayed decision compares with the recorded one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Match {
    Identical,
    /// Another build applied the same rules in the same epoch.
    Reworded,
    /// Another build decided at the same time, and its records are unknown.
    Unconfirmed,
    Different,
}

/// An engine that is fed the entries of a journal.
struct Player<'a> {
    /// `None` until the first checkpoint.
    engine: Option<Engine>,
    build: &'a str,
    /// Replaces the recorded policy.
    policy: Option<&'a Policy>,
    /// Whether the records of the entries being fed come from the audit log, which has others too.
    has_foreign_records: bool,
    /// Whether `build` wrote the entries being fed.
    is_own: bool,
    plans: PlanDigests,
    /// The time of the last input.
    wall: WallTime,
    /// The decision on that input, until the journal confirms it.
    pending: Option<Decision>,
    /// Whether every decision so far is known to match.
    is_confirmed: bool,
    /// Whether any decision so far lacks the recorded records. The replay's then stand in.
    lacks_records: bool,
    replayed: Replayed,
}

impl<'a> Player<'a> {
    fn new(build: &'a str, policy: Option<&'a Policy>) -> Self {
        Self {
            engine: None,
            build,
            policy,
            has_foreign_records: true,
            is_own: false,
            plans: PlanDigests::default(),
            wall: WallTime(0),
            pending: None,
            is_confirmed: true,
            lacks_records: false,
            replayed: Replayed::default(),
        }
    }

    fn feed(&mut self, entry: &Entry) {
        if !matches!(entry, Entry::Decided { .. }) {
            self.end_input();
        }
        match entry {
            Entry::Format(version) => {
                (self.has_foreign_records, self.is_own) = (*version < 4, false)
            }
            Entry::Build(build) => self.is_own = build == self.build,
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
                let Some(engine) = &mut self.engine else { return self.replayed.skipped += 1 };
                if *at <= engine.now {
                    return;
                }
                let mut input = (**input).clone();
                if !self.is_own {
                    self.plans.translate(&mut input, engine);
                }
                let decision = engine.handle(*at, *wall, input);
                self.replayed.inputs += 1;
                self.replayed.records.extend_from_slice(decision.records());
                self.wall = *wall;
                self.pending = (!decision.is_empty()).then_some(decision);
            }
            Entry::Decided { records, .. } if self.engine.is_none() => {
                self.replayed.skipped += 1;
                self.show(records.as_deref().unwrap_or_default(), false);
            }
            Entry::Decided { at, digest, records } => self.confirm(*at, digest, records.as_deref()),
        }
    }

    /// A replayed decision that is missing from the journal is a difference too.
    fn end_input(&mut self) {
        let Some(unrecorded) = self.pending.take() else { return };
        // A repeated command has no record, and another build may repeat it at other times.
        if self.is_own || !unrecorded.records().is_empty() {
            self.note(Match::Different);
        }
        if self.lacks_records {
            self.show(unrecorded.records(), true);
        }
    }

    fn confirm(&mut self, at: Timestamp, digest: &Digest, recorded: Option<&[Record]>) {
        let made = self.pending.take().filter(|made| made.at() == at);
        let records = made.as_ref().map_or(&[][..], Decision::records);
        let outline = |record: &Record| (record.rule, record.kind(), record.epoch);
        let is_alike = |recorded: &[Record]| {
            let mut rest = recorded.iter().map(outline);
            let has_more = self.has_foreign_records && !records.is_empty();
            records.iter().all(|record| rest.any(|other| other == outline(record)))
                && (has_more || recorded.len() == records.len())
        };
        let found = match (&made, recorded) {
            (Some(made), _) if made.digest() == *digest => match recorded {
                Some(all) if !self.has_foreign_records && !are_stored_as(records, all) => {
                    Match::Different
                }
                _ => Match::Identical,
            },
            _ if self.is_own => Match::Different,
            (_, Some(recorded)) if is_alike(recorded) => Match::Reworded,
            (Some(_), None) => Match::Unconfirmed,
            _ => Match::Different,
        };
        self.replayed.compared += 1;
        self.note(found);
        self.lacks_records = recorded.is_none();
        self.show(recorded.unwrap_or(records), recorded.is_none() && found != Match::Identical);
    }

    fn note(&mut self, found: Match) {
        self.is_confirmed &= matches!(found, Match::Identical | Match::Reworded);
        self.replayed.reworded +=
            usize::from(matches!(found, Match::Reworded | Match::Unconfirmed));
        if found == Match::Different && self.policy.is_none() {
            self.replayed.differs.get_or_insert(self.wall);
        }
    }

    fn show(&mut self, records: &[Record], recomputed: bool) {
        let events = records.iter().map(|record| Event { record: record.clone(), recomputed });
        self.replayed.history.extend(events);
    }
}

/// Whether `recorded` is what a journal holds of these records. Reading a float may change its last digit.
fn are_stored_as(made: &[Record], recorded: &[Record]) -> bool {
    let read_back = || serde_json::from_slice::<Vec<Record>>(&serde_json::to_vec(made).ok()?).ok();
    made == recorded || read_back().is_some_and(|read| read == recorded)
}

/// Feeds a journal to the engine of this `build`, under the recorded policy or another.
pub fn replay(entries: &[Entry], build: &str, policy: Option<&Policy>) -> Replayed {
    let mut player = Player::new(build, policy);
    entries.iter().for_each(|entry| player.feed(entry));
    player.end_input();
    player.replayed
}

/// The engine's views during a replay, oldest first.
#[derive(Clone, Debug, Default)]
pub struct Views {
    pub all: Vec<ClusterView>,
    /// How many of them precede the first decision that the journal does not confirm. The others may
    /// show what never happened.
    pub confirmed: usize,
}

/// The view at each of these `moments`, which are in order. Moments that the journal does not cover
/// have none.
pub fn views(entries: &[Entry], build: &str, moments: &[WallTime]) -> Views {
    let mut player = Player::new(build, None);
    let mut views = Views::default();
    let mut moments = moments.iter().peekable();
    let mut take = |player: &mut Player<'_>, until: WallTime| {
        player.end_input();
        let passed = std::iter::from_fn(|| moments.next_if(|moment| **moment < until)).last();
        if let Some((engine, moment)) = player.engine.as_ref().zip(passed)
            && engine.view().made <= *moment
            && views.all.len() < VIEWS_MAX
        {
            views.all.push(engine.view().clone());
            views.confirmed += usize::from(player.is_confirmed);
        }
    };
    for entry in entries {
        if let Entry::Input { wall, .. } = entry {
            take(&mut player, *wall);
        }
        player.feed(entry);
    }
    take(&mut player, WallTime(i64::MAX));
    views
}

/// The engine at the last steady moment before `until`, with a primary and no suspect or failed
/// node.
pub fn steady_before(entries: &[Entry], build: &str, until: Timestamp) -> Option<Engine> {
    let steady = |engine: &Engine| {
        let view = engine.view();
        view.phase.phase == Phase::Steady
            && view.primary.is_some()
            && view.nodes.iter().all(|n| !n.verdict.is_suspect_or_failed())
    };
    let mut player = Player::new(build, None);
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
