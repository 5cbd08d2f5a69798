//! The parts of a database that matter to failover: WAL with timelines, synchronous commits,
//! streaming replication, promotion and rewind. A write is represented by its number.

use std::collections::{BTreeMap, VecDeque};

use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::{Lsn, Position, Span, SyncSet, TimelineHistory, Timestamp, WalFingerprint};

/// One WAL record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// End LSN of the record.
    pub(crate) end: Lsn,
    /// On which timeline it was written.
    pub(crate) timeline: u32,
    /// The client's write number; 0 for an internal record.
    pub(crate) write: u64,
}

/// WAL in transit from an upstream to a standby.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    /// The LSN at which `entries` begins.
    pub(crate) start: Lsn,
    /// The records; empty for a keepalive.
    pub(crate) entries: Vec<Entry>,
    /// The sender's history, when the receiver does not have it yet.
    pub(crate) history: Option<TimelineHistory>,
}

/// A commit that is not acknowledged yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    pub(crate) end: Lsn,
    pub(crate) write: u64,
}

/// What an upstream knows of one connected standby.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender {
    /// Sent up to here.
    pub(crate) sent: Lsn,
    /// LSN that the standby has acknowledged as flushed.
    pub(crate) flushed: Lsn,
    /// When the standby was last seen.
    pub(crate) last_seen: Timestamp,
    /// Connection id. Messages from earlier connections are ignored.
    pub(crate) connection: u64,
    /// The last timeline sent to the standby.
    pub(crate) told: u32,
}

/// Where a standby receives from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receiver {
    pub(crate) from: usize,
    pub(crate) connection: u64,
    /// Id of the current series of connection attempts. Starting a new series cancels the previous
    /// one.
    pub(crate) tries: u64,
    pub(crate) streaming: bool,
    pub(crate) last_seen: Timestamp,
}

/// The server and its data directory.
#[derive(Clone, Debug)]
pub(crate) struct Database {
    /// The data directory is populated.
    pub(crate) has_data: bool,
    /// The server's processes exist, even if it is hung or stopping.
    pub(crate) running: bool,
    /// The server is out of recovery and accepts writes.
    pub(crate) primary: bool,
    /// A shutdown is in progress: sessions are closed and the remaining WAL is being sent.
    pub(crate) stopping: bool,
    /// Processes exist but do not respond.
    pub(crate) hung: bool,
    /// The guard or the agent has stopped the processes, because the lease has lapsed.
    pub(crate) is_paused: bool,
    /// The current timeline and its ancestors.
    pub(crate) history: TimelineHistory,
    /// End of the WAL.
    pub(crate) end: Lsn,
    /// On disk up to here.
    pub(crate) flushed: Lsn,
    pub(crate) log: Vec<Entry>,
    pub(crate) receiver: Option<Receiver>,
    pub(crate) senders: BTreeMap<usize, Sender>,
    /// Standbys that connected with an LSN beyond this server's WAL. They count as acknowledging
    /// current and future commits up to that LSN, because PostgreSQL tracks the acknowledged LSN
    /// without a timeline.
    pub(crate) ahead: BTreeMap<usize, Lsn>,
    /// The synchronous standbys, and how many must acknowledge a commit.
    pub(crate) sync: (Vec<usize>, usize),
    pub(crate) waiting: VecDeque<Waiting>,
    /// Commits that were waiting when their sessions ended. Their clients do not know the result.
    pub(crate) unanswered: Vec<Waiting>,
    /// Commits whose wait was cancelled.
    pub(crate) cancelled: u32,
    /// Sessions that commit without waiting.
    pub(crate) asynchronous: bool,
    /// Number of starts, which identifies the current server process.
    pub(crate) starts: u64,
    /// The system identifier.
    pub(crate) system: u64,
    /// Number of rewinds and clones.
    pub(crate) rebuilt: u64,
    /// It is marked to start as a standby.
    pub(crate) is_standby: bool,
    /// The server was started or promoted manually, not by the agent.
    pub(crate) is_manual: bool,
    /// The data directory was moved while the server ran, so its processes cannot be found by path.
    pub(crate) unlinked: bool,
    pub(crate) wrong: Wrong,
}

/// Unsafe settings that were made manually, each with the time of the change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wrong {
    /// `synchronous_commit = off`.
    pub(crate) commit: Option<Timestamp>,
    /// `synchronous_standby_names = ''`.
    pub(crate) names: Option<Timestamp>,
    /// `fsync = off`.
    pub(crate) fsync: Option<Timestamp>,
}

impl Wrong {
    /// Since when commits are acknowledged without waiting for standbys.
    pub(crate) fn does_not_wait(&self) -> Option<Timestamp> {
        [self.commit, self.names].into_iter().flatten().min()
    }

    /// Shifts the change times so that a pause of the host does not count towards their age.
    pub(crate) fn stood_still(&mut self, from: Timestamp, until: Timestamp) {
        let all = [&mut self.commit, &mut self.names, &mut self.fsync];
        for since in all.into_iter().flatten() {
            *since = *since + until.since(from.max(*since));
        }
    }
}

/// The system identifier of every cluster that is simulated.
pub(crate) const SYSTEM: u64 = 7_300_000_000_000_000_001;
/// The same after a major upgrade.
pub(crate) const UPGRADED: u64 = SYSTEM + 2;
/// Bytes of WAL per write.
pub(crate) const WRITE_BYTES: u64 = 128;

impl Database {
    pub(crate) fn empty() -> Self {
        Self {
            has_data: false,
            running: false,
            primary: false,
            stopping: false,
            hung: false,
            is_paused: false,
            history: TimelineHistory { timeline: 1, left: vec![] },
            end: Lsn(0),
            flushed: Lsn(0),
            log: vec![],
            receiver: None,
            senders: BTreeMap::new(),
            ahead: BTreeMap::new(),
            sync: (vec![], 0),
            waiting: VecDeque::new(),
            unanswered: vec![],
            cancelled: 0,
            asynchronous: false,
            starts: 0,
            system: SYSTEM,
            rebuilt: 0,
            is_standby: true,
            is_manual: false,
            unlinked: false,
            wrong: Wrong::default(),
        }
    }

    pub(crate) fn is_unresponsive(&self) -> bool {
        self.hung || self.is_paused && !planted(Bug::ChildEscapesPause)
    }

    /// The end of the WAL that enough synchronous standbys have for any commit or claim.
    pub(crate) fn replicated(&self) -> Option<Lsn> {
        let (members, k) = &self.sync;
        if *k == 0 {
            return Some(self.flushed);
        }
        let mut ends: Vec<Lsn> =
            members.iter().filter_map(|member| Some(self.senders.get(member)?.flushed)).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(SyncSet::settled_by(members.len(), *k) - 1).copied()
    }

    pub(crate) fn position(&self) -> Position {
        Position { timeline: self.history.timeline, lsn: self.end }
    }

    /// Ends all sessions. Waiting commits are neither acknowledged nor rolled back, and their
    /// clients retry.
    pub(crate) fn end_sessions(&mut self) {
        self.unanswered.extend(self.waiting.drain(..));
    }

    /// Every process is gone. What was written stays in the page cache.
    pub(crate) fn kill(&mut self) {
        self.running = false;
        self.primary = false;
        self.stopping = false;
        self.hung = false;
        self.is_paused = false;
        self.receiver = None;
        self.senders.clear();
        self.ahead.clear();
        self.end_sessions();
        self.cancelled = 0;
        self.is_manual = false;
    }

    /// Simulates a power loss: WAL that is not on disk is lost.
    pub(crate) fn lose_power(&mut self, durable: Lsn) {
        self.kill();
        self.cut_log(durable.min(self.flushed));
    }

    /// Truncates the WAL at `end`, as after a rewind or a power loss.
    pub(crate) fn cut_log(&mut self, end: Lsn) {
        let keep = self.log.partition_point(|e| e.end <= end);
        self.log.truncate(keep);
        self.end = self.log.last().map_or(end, |e| e.end).min(end);
        self.flushed = self.flushed.min(self.end);
    }

    /// Starts as a standby without an upstream.
    pub(crate) fn start(&mut self) {
        self.kill();
        self.starts += 1;
        self.running = true;
        self.is_standby = true;
    }

    /// Appends a write to the WAL without flushing it.
    pub(crate) fn append(&mut self, write: u64) -> Lsn {
        self.end = Lsn(self.end.0 + WRITE_BYTES);
        self.log.push(Entry { end: self.end, timeline: self.history.timeline, write });
        self.end
    }

    /// Fingerprint of the WAL just before `at`.
    pub(crate) fn print(&self, at: Lsn) -> Option<WalFingerprint> {
        use std::hash::{DefaultHasher, Hash as _, Hasher as _};
        let before = self.log.partition_point(|e| e.end <= at);
        let last = self.log.get(before.checked_sub(1)?)?;
        let mut hasher = DefaultHasher::new();
        let page = self.log.get(before.saturating_sub(64)..before)?;
        page.iter().for_each(|e| (e.end, e.write).hash(&mut hasher));
        let at = Position { timeline: last.timeline, lsn: at };
        Some(WalFingerprint { at, hash: hasher.finish() })
    }

    /// The flushed WAL from `start` on.
    pub(crate) fn since(&self, start: Lsn) -> Vec<Entry> {
        let (first, last) = (
            self.log.partition_point(|e| e.end <= start),
            self.log.partition_point(|e| e.end <= self.flushed),
        );
        self.log.get(first..last).map(<[Entry]>::to_vec).unwrap_or_default()
    }

    /// Appends WAL from the upstream. Returns false if that would leave a gap.
    pub(crate) fn receive(&mut self, chunk: &Chunk) -> bool {
        if chunk.start > self.end {
            return false;
        }
        if let Some(history) = &chunk.history {
            self.history.clone_from(history);
        }
        for entry in chunk.entries.iter().filter(|e| e.end > self.end).copied().collect::<Vec<_>>()
        {
            self.log.push(entry);
            self.end = entry.end;
        }
        true
    }

    /// Removes and returns the commits that can now be acknowledged.
    pub(crate) fn confirmed(&mut self) -> Vec<Waiting> {
        let mut done = vec![];
        while let Some(first) = self.waiting.front().copied() {
            let (members, k) = &self.sync;
            let have = members
                .iter()
                .filter(|m| {
                    let has = |at: &Lsn| *at >= first.end;
                    self.senders.get(m).is_some_and(|s| has(&s.flushed))
                        || self.ahead.get(m).is_some_and(has)
                })
                .count();
            let waits = have < *k && !self.asynchronous && self.wrong.does_not_wait().is_none();
            if first.end > self.flushed || waits {
                break;
            }
            self.waiting.pop_front();
            done.push(first);
        }
        done
    }

    /// Promotes to the timeline of that number.
    pub(crate) fn promote(&mut self, timeline: u32) {
        self.receiver = None;
        let old = self.history.timeline;
        self.history.left.push((old, self.end));
        self.history.timeline = timeline;
        self.primary = true;
        self.is_standby = false;
        // The end-of-recovery record is the first of the new timeline.
        self.append(0);
        self.flushed = self.end;
    }

    /// Whether the WAL contains `write` at LSN `end`.
    pub(crate) fn has(&self, end: Lsn, write: u64) -> bool {
        self.log.binary_search_by(|e| e.end.cmp(&end)).is_ok_and(|i| self.log[i].write == write)
    }

    /// The LSN at which this WAL diverges from `other`; `None` if they share no timeline.
    pub(crate) fn divergence_from(&self, other: &TimelineHistory) -> Option<Lsn> {
        let mine = std::iter::once((self.history.timeline, self.end))
            .chain(self.history.left.iter().rev().copied());
        for (timeline, end) in mine {
            if timeline == other.timeline {
                return Some(end);
            }
            if let Some(left) = other.left_at(timeline) {
                return Some(left.min(end));
            }
        }
        None
    }
}

/// How fast a disk is, and what is wrong with it.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    /// Typical time of a flush.
    pub(crate) flush: Span,
    /// Nothing can be written.
    pub(crate) full: bool,
    /// The disk reports flushes that it only caches, so a power loss discards them.
    pub(crate) lies: bool,
    /// Data that is read back is not what was written.
    pub(crate) corrupt: bool,
    /// Writing and flushing fail (EIO); what was written stays readable until memory runs short.
    pub(crate) broken: bool,
}
