//! Tracks the identity of the local data, and detects voter stores that were restored from an older
//! copy.
//!
//! On a standby, the high-water mark is the end of the last flushed record, replayed or not. It is
//! saved less often on a slow disk, and not at all during a clone. The peers' copy of a store's write
//! count is at most 1 s old, or 3 s when idle. That count is also the only way to detect a copy of a
//! node that only votes.

use quorate_model::command::HistoryDeclaration;
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::{DataFault, DataMark, Epoch, Member, Span, Timestamp};

use crate::{Effect, Goal, LeaseState, Machine, Output};

/// How often the high-water mark of flushed WAL is saved while it advances.
pub const MARK_INTERVAL: Span = Span::secs(1);
/// A high-water mark write slower than this noticeably delays replies.
pub(super) const MARK_SLOW: Span = Span::millis(50);
/// A timeline at most this far above the newest epoch is assumed to come from a promotion.
const TAKEN_MAX: u64 = 1_000;

impl Machine {
    /// Why the local data has no position; `None` if it is sound. Without a position the node still
    /// votes, but its WAL counts for no grant and it cannot be a candidate.
    pub fn data_fault(&self) -> Option<DataFault> {
        if !self.resource.has_data || self.is_witness() || self.is_data_in_upgrade() {
            return None;
        }
        let record = self.voter.record();
        let may_be_won = |epoch: Epoch| record.history.iter().any(|h| h.epoch == epoch);
        record.data.fault(&self.resource.data, self.resource.position, may_be_won)
    }

    /// Whether the data is on a timeline that this node did not open and that no winner has
    /// confirmed.
    pub(super) fn timeline_is_unproved(&self) -> bool {
        let Some(line) = &self.resource.data.history else { return false };
        let record = self.voter.record();
        let epoch = Epoch(u64::from(line.timeline));
        !record.is_opened_by(&self.setup.me, epoch) && !record.data.accepts(line)
    }

    /// Whether nothing proves which node wrote the local WAL.
    pub(super) fn has_unproved_wal(&self) -> bool {
        self.resource.has_data && self.data_fault().is_none() && self.timeline_is_unproved()
    }

    /// Whether a server is running here, with no sign that its WAL was replaced.
    pub(super) fn serves_its_wal(&self) -> bool {
        matches!(self.goal, Goal::Standby { .. })
            // Any goal reached is enough, because the goal changes as this node follows the winner.
            && self.resource.settled > 0
            && self.resource.has_data
            && self.resource.stopped.is_none()
            && self.resource.position.is_some()
            && self.data_fault().is_none()
    }

    /// Updates the high-water mark. A rebuild resets it, a winner's timeline is accepted once it is
    /// received from the winner itself, and the position follows the flushed WAL.
    pub(super) fn note_data(&mut self, now: Timestamp, output: &mut Output) {
        if self.is_data_in_upgrade() {
            return;
        }
        let found = &self.resource.data;
        let mut mark = self.voter.record().data.clone();
        let mut due = false;
        if found.rebuilt != self.rebuilt {
            self.rebuilt = found.rebuilt;
            (mark.high, mark.print) = (None, None);
            due = true;
        }
        // This node's own promotion, which it may have died before reporting.
        if let Some(line) = &found.history
            && !found.rogue
            && !mark.accepts(line)
            && self.voter.record().is_opened_by(&self.setup.me, Epoch(u64::from(line.timeline)))
        {
            mark.history = Some(line.clone());
            due = true;
        }
        let upstream = match &self.goal {
            Goal::Standby { upstream: Some(u), .. } if self.is_settled() => Some(u),
            _ => None,
        };
        if let (Some(upstream), Some(line)) = (upstream, &found.history)
            && u64::from(line.timeline) == upstream.epoch.0
            && !mark.accepts(line)
            && !found.rogue
            && upstream.history.as_ref().is_none_or(|h| h == line)
        {
            mark.history = Some(line.clone());
            due = true;
        }
        let sound = self.data_fault().is_none();
        if sound
            && self.resource.has_data
            && let Some(flushed) = found.flushed
            && mark.high.is_none_or(|high| high < flushed)
            && now.since(self.marked_at) >= MARK_INTERVAL.max(Span(self.mark_took.0 * 10))
        {
            mark.high = Some(flushed);
            mark.print = found.print.or(mark.print);
            due = true;
        }
        if due && mark != self.voter.record().data {
            (self.marked_at, self.marking) = (now, true);
            let record = self.voter.note_data(mark);
            Self::persist(output, Some(record));
        }
        if let Some(
            DataFault::RoguePrimary { timeline }
            | DataFault::ForeignTimeline { found: timeline, .. },
        ) = self.data_fault()
        {
            self.note_taken(Epoch(timeline.into()), output);
        }
    }

    /// Reserves the number of a timeline that was opened manually, so that no epoch uses it. Files
    /// archived under that number would permanently block the winner's own.
    pub(super) fn note_taken(&mut self, number: Epoch, output: &mut Output) {
        // A promotion takes the next free number, so a much higher one did not come from a
        // promotion.
        let near = number.0 <= self.voter.record().epoch.0 + TAKEN_MAX;
        if near && let Some(record) = self.voter.note_taken(number) {
            Self::persist(output, Some(record));
        }
    }

    /// Applies two operators' signed choice of whose data is authoritative. The caller has checked
    /// the signatures. The operators thereby accept that a former primary may resume.
    pub(super) fn take_history(
        &mut self,
        now: Timestamp,
        instruction: &HistoryDeclaration,
        output: &mut Output,
    ) -> Result<(), String> {
        if instruction.cluster != self.setup.cluster {
            return Err(format!("the command is for cluster {}", instruction.cluster));
        }
        if !matches!(self.lease_state, LeaseState::None) {
            return Err("this node holds the lease: its data is already authoritative".into());
        }
        let mine = instruction.member == self.setup.me;
        if mine && self.resource.data.system != Some(instruction.system) {
            return Err(format!(
                "this node's system identifier is {:?}, not {}",
                self.resource.data.system, instruction.system
            ));
        }
        let written = self.voter.record().written_last();
        if instruction.over.is_some_and(|over| written > over) {
            return Err(format!(
                "epoch {written} was written in after the request was signed: check the cluster \
                 and sign again"
            ));
        }
        if self.voter.lease_left(now) > Span::ZERO && !self.voter.record().is_released() {
            return Err(
                "this node's lease grant has not expired: a node may still be primary".into()
            );
        }
        let mark = DataMark {
            system: Some(instruction.system),
            own: mine.then_some(instruction.timeline),
            pardoned: mine,
            ..DataMark::default()
        };
        let record = self.voter.take_history(mark, instruction.over);
        Self::persist(output, Some(record));
        output.effects.push(Effect::Note(format!("HISTORY: {}", instruction.describe())));
        output.effects.push(Effect::Report);
        Ok(())
    }

    /// Measures the last high-water mark write. No messages are handled during one, so on a slow
    /// disk the mark is written less often, and the lease is not put at risk.
    pub(super) fn note_mark_written(&mut self, now: Timestamp) {
        if std::mem::take(&mut self.marking) {
            self.mark_took = now.since(self.marked_at);
        }
    }

    /// Increments the write count in a record that is about to be saved.
    pub(super) fn count_write(&mut self, output: &mut Output) {
        if output.persist.is_some() {
            output.persist = Some(self.voter.count_write());
        }
    }

    /// Whether a peer's store was restored from an older copy, which shows as a lower write count.
    /// Replies can be reordered, so only a reply to a request sent after the higher count arrived
    /// is evidence. `asked` is when the request was sent; `None` if unknown.
    pub(super) fn is_restored(
        &mut self,
        peer: &Member,
        writes: u64,
        asked: Option<Timestamp>,
    ) -> bool {
        let learned = self.learned.get(peer).copied();
        if planted(Bug::RestoredCounts) {
            return false;
        }
        let tells = learned.zip(asked).is_some_and(|(learned, asked)| learned < asked);
        if tells && writes < self.voter.record().known_writes(peer) {
            if self.restored.insert(peer.clone()) {
                self.complaint = format!(
                    "the store of {} is older than it last reported: it was restored, and its \
                     vote does not count until the node is readmitted",
                    peer.node
                );
            }
            return true;
        }
        self.restored.contains(peer)
    }

    /// Handles a peer's store write counts. If the peer knows a higher count for this node than
    /// this node has, the local store was restored.
    pub(super) fn on_write_counts(
        &mut self,
        peer: &Member,
        writes: u64,
        known: &[(Member, u64)],
        output: &mut Output,
    ) {
        if !self.restored.contains(peer) && self.voter.know_writes(peer, writes) {
            self.learned.insert(peer.clone(), self.now);
        }
        let own = self.voter.record().writes;
        let message = known.iter().find(|(m, _)| *m == self.setup.me).map_or(0, |(_, n)| *n);
        if message > own
            && matches!(self.lease_state, LeaseState::None)
            && !planted(Bug::RestoredCounts)
        {
            let why = format!(
                "{} saw {message} writes to this node's store, but the store has {own}: it was \
                 restored from an older copy. This node votes again once it is readmitted",
                peer.node
            );
            self.complaint.clone_from(&why);
            output.effects.push(Effect::Renounce(why));
        }
    }
}
