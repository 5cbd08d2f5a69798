//! Follows the commits that wait for standbys, to learn how long they wait and for what. No I/O.

use std::collections::BTreeMap;

use quorate_model::observation::{Blocked, StandbyFacts, nth};
use quorate_model::{Lsn, NodeId, Span, SyncSet, Timestamp};

use crate::sql::PrimaryPoll;

/// A commit that has waited this long for its standbys counts as blocked.
pub const WAIT_MAX: Span = Span::secs(2);

/// The waiting commits as of the last poll.
#[derive(Debug, Default)]
pub struct CommitWaits {
    /// By pid and transaction: when each was first seen, and how far the WAL was flushed then.
    waiting: BTreeMap<(i32, i64), (Timestamp, Lsn)>,
    /// How far enough standbys had flushed.
    flushed: Lsn,
    /// The end of the newest commit that went on waiting after its flush, as only `remote_apply` does. It
    /// outlives the commit, so that a standby stays stalled during the fallback that releases it.
    awaited_replay: Lsn,
}

impl CommitWaits {
    /// Processes one poll of a primary that uses `sync`.
    pub fn see(&mut self, now: Timestamp, poll: &PrimaryPoll, sync: &SyncSet) {
        let before = std::mem::take(&mut self.waiting);
        for commit in poll.waiters.iter().copied().zip(poll.waiting_transactions.iter().copied()) {
            let first = before.get(&commit).copied();
            // A poll reads the standbys after the waits, so only the previous flush is sure to be older.
            if let Some((_, end)) = first.filter(|(_, end)| *end <= self.flushed) {
                self.awaited_replay = self.awaited_replay.max(end);
            }
            self.waiting.insert(commit, first.unwrap_or((now, poll.flushed)));
        }
        self.flushed = nth(sync, &poll.standbys, sync.k, |standby| standby.flushed);
    }

    /// The longest wait; `None` if no commit waits.
    pub fn longest(&self, now: Timestamp) -> Option<Span> {
        self.waiting.values().map(|(since, _)| now.since(*since)).max()
    }

    /// Why clients cannot write. `read_only` is the result of `read_only_databases`.
    pub fn blocked_writes(
        &self,
        now: Timestamp,
        poll: &PrimaryPoll,
        read_only: &[String],
    ) -> Option<Blocked> {
        let for_all = read_only.iter().any(String::is_empty).then(|| Blocked::FOR_ALL_ROLES.into());
        let longest = self.longest(now).filter(|longest| *longest >= WAIT_MAX);
        Some(match (poll.guarded.read_only.clone().or(for_all), poll.full, longest) {
            (Some(source), ..) => Blocked::ReadOnly { source },
            (_, Some(limit), _) => Blocked::Full { limit },
            (.., Some(longest)) => Blocked::Waiting {
                sessions: u32::try_from(poll.waiters.len()).unwrap_or(u32::MAX),
                // Round to whole seconds, because every change makes the report count as new.
                longest: Span::secs(longest.0 / 1_000_000_000),
            },
            _ => Blocked::Database { database: read_only.first()?.clone() },
        })
    }

    /// Up to where each streaming standby lets commits return.
    pub fn acknowledged(&self, standbys: &[StandbyFacts]) -> impl Iterator<Item = (NodeId, Lsn)> {
        let streaming = standbys.iter().filter(|s| s.streams());
        streaming.map(|s| {
            (s.node.clone(), if s.replayed < self.awaited_replay { s.replayed } else { s.flushed })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Member;

    /// One poll of a primary at position `end`. Returns the position that its standby has acknowledged,
    /// and the longest wait in seconds.
    fn poll(
        waits: &mut CommitWaits,
        second: u64,
        [end, flushed, replayed]: [u64; 3],
        waiting: Option<i64>,
    ) -> (u64, Option<u64>) {
        let standby = StandbyFacts {
            node: "b".into(),
            state: "streaming".into(),
            sync_state: "quorum".into(),
            sent: Lsn(end),
            flushed: Lsn(flushed),
            replayed: Lsn(replayed),
            lag_bytes: 0,
            lag: None,
            replay_lag: None,
        };
        let mut poll =
            PrimaryPoll { flushed: Lsn(end), standbys: vec![standby], ..PrimaryPoll::default() };
        (poll.waiters, poll.waiting_transactions) = waiting.into_iter().map(|id| (1, id)).unzip();
        let (now, members) =
            (Timestamp(0) + Span::secs(second), [Member::new("b", "")].into_iter());
        waits.see(now, &poll, &SyncSet { members: members.collect(), k: 1 });
        let (_, acknowledged) = waits.acknowledged(&poll.standbys).next().unwrap();
        (acknowledged.0, waits.longest(now).map(|wait| wait.as_millis() / 1_000))
    }

    #[test]
    fn a_commit_that_outlasts_its_flush_waits_for_replay() {
        let waits = &mut CommitWaits::default();
        assert_eq!(poll(waits, 0, [50, 50, 10], Some(100)), (50, Some(0)));
        assert_eq!(poll(waits, 1, [50, 50, 10], Some(101)), (50, Some(0)), "the next commit");
        assert_eq!(poll(waits, 3, [50, 50, 10], Some(101)), (10, Some(2)));
        assert_eq!(poll(waits, 4, [60, 60, 10], None), (10, None), "a fallback has released it");
        assert_eq!(poll(waits, 5, [70, 70, 50], None), (70, None), "no commit waits for the rest");
    }

    #[test]
    fn a_slow_flush_is_not_taken_for_a_wait_for_replay() {
        let waits = &mut CommitWaits::default();
        poll(waits, 0, [50, 40, 10], Some(100));
        assert_eq!(poll(waits, 1, [50, 50, 10], Some(100)), (50, Some(1)));
        assert_eq!(poll(waits, 2, [50, 50, 10], None), (50, None));
    }
}
