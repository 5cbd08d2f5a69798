//! Follows the commits that wait for standbys, to learn how long they wait and for what. No I/O.

use std::collections::BTreeMap;

use crate::agent::adapter::catch_up::nth;
use crate::agent::adapter::postgres::sql::PrimaryLook;
use crate::model::observation::StandbyFacts;
use crate::model::{Lsn, NodeId, Span, SyncSet, Timestamp};

/// The waiting commits as of the last poll.
#[derive(Debug, Default)]
pub(crate) struct CommitWaits {
    /// By pid and start of the transaction: when each was first seen, and how far the WAL was flushed then.
    waiting: BTreeMap<(i32, i64), (Timestamp, Lsn)>,
    /// Whether commits wait for replay, and not only for the flush.
    awaits_replay: bool,
}

impl CommitWaits {
    /// Processes one poll of a primary that uses `sync`.
    pub(crate) fn see(&mut self, now: Timestamp, poll: &PrimaryLook, sync: &SyncSet) {
        let before = std::mem::take(&mut self.waiting);
        let commits = poll.waiters.iter().copied().zip(poll.waiters_began.iter().copied());
        let flushed = nth(sync, &poll.standbys, sync.k, |standby| standby.flushed);
        let mut outlasts_flush = false;
        for commit in commits {
            let first = before.get(&commit).copied();
            outlasts_flush |= first.is_some_and(|(_, end)| end <= flushed);
            self.waiting.insert(commit, first.unwrap_or((now, poll.flushed)));
        }
        // A session's own remote_apply shows only in its waits, and those end with a fallback.
        let is_behind = poll.standbys.iter().any(|s| s.streams() && s.replayed < s.flushed);
        self.awaits_replay = poll.guarded.server[2] == "remote_apply"
            || is_behind && (self.awaits_replay || outlasts_flush);
    }

    /// The longest wait; `None` if no commit waits.
    pub(crate) fn longest(&self, now: Timestamp) -> Option<Span> {
        self.waiting.values().map(|(since, _)| now.since(*since)).max()
    }

    /// Up to where each streaming standby lets commits return.
    pub(crate) fn acknowledged(
        &self,
        standbys: &[StandbyFacts],
    ) -> impl Iterator<Item = (NodeId, Lsn)> {
        let streaming = standbys.iter().filter(|s| s.streams());
        streaming.map(|s| (s.node.clone(), if self.awaits_replay { s.replayed } else { s.flushed }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Member;

    /// One poll of a primary at position 50, whose standby has flushed that. Returns the position that
    /// it has acknowledged, and the longest wait in seconds.
    fn poll(
        waits: &mut CommitWaits,
        second: u64,
        (level, replayed): (&str, u64),
        waiter_began: Option<i64>,
    ) -> (u64, Option<u64>) {
        let standby = StandbyFacts {
            node: "b".into(),
            state: "streaming".into(),
            sync_state: "quorum".into(),
            sent: Lsn(50),
            flushed: Lsn(50),
            replayed: Lsn(replayed),
            lag_bytes: 0,
            lag: None,
        };
        let mut poll =
            PrimaryLook { flushed: Lsn(50), standbys: vec![standby], ..PrimaryLook::default() };
        poll.guarded.server[2] = level.into();
        (poll.waiters, poll.waiters_began) =
            waiter_began.into_iter().map(|began| (1, began)).unzip();
        let (now, members) =
            (Timestamp(0) + Span::secs(second), [Member::new("b", "")].into_iter());
        waits.see(now, &poll, &SyncSet { members: members.collect(), k: 1 });
        let (_, acknowledged) = waits.acknowledged(&poll.standbys).next().unwrap();
        (acknowledged.0, waits.longest(now).map(|wait| wait.as_millis() / 1_000))
    }

    #[test]
    fn with_remote_apply_only_replay_acknowledges() {
        let waits = &mut CommitWaits::default();
        assert_eq!(poll(waits, 0, ("on", 10), None), (50, None));
        assert_eq!(poll(waits, 1, ("remote_apply", 10), None), (10, None));
    }

    #[test]
    fn a_commit_that_outlasts_its_flush_waits_for_replay() {
        let waits = &mut CommitWaits::default();
        assert_eq!(poll(waits, 0, ("on", 10), Some(100)), (50, Some(0)));
        assert_eq!(
            poll(waits, 1, ("on", 10), Some(101)),
            (50, Some(0)),
            "the session's next commit"
        );
        assert_eq!(poll(waits, 3, ("on", 10), Some(101)), (10, Some(2)));
        assert_eq!(poll(waits, 4, ("on", 10), None), (10, None), "a fallback has released it");
        poll(waits, 5, ("on", 50), None);
        assert_eq!(poll(waits, 6, ("on", 10), None), (50, None), "replay has caught up since");
    }
}
