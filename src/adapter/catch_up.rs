//! Tracks whether the synchronous standbys have the WAL that predates the current synchronous set.
//! A commit that waited for its standbys proves that they have all earlier WAL. There is no such
//! proof for commits that did not wait, under an earlier setting or in an earlier epoch. No I/O.

use quorate_model::observation::{StandbyFacts, nth};
use quorate_model::{Lsn, NodeId, Span, SyncSet, Timestamp};

/// How long commits that do not wait may still be in flight after the synchronous set changes.
const SYNC_SET_SETTLE_TIME: Span = Span::secs(1);

/// The standbys that are streaming, that is, past the catch-up phase.
pub fn followers(standbys: &[StandbyFacts]) -> Vec<NodeId> {
    standbys.iter().filter(|s| s.streams()).map(|s| s.node.clone()).collect()
}

/// The end of WAL when the primary applied its synchronous set, and whether enough members have
/// flushed up to it.
#[derive(Debug, Default)]
pub struct CatchUp {
    set: Option<(SyncSet, Timestamp)>,
    end: Option<Lsn>,
    done: bool,
}

impl CatchUp {
    /// Processes one poll of a primary that uses `sync` and whose WAL ends at `end`. Returns
    /// whether enough standbys have caught up.
    pub fn see(
        &mut self,
        now: Timestamp,
        sync: &SyncSet,
        standbys: &[StandbyFacts],
        end: Lsn,
    ) -> bool {
        let since = match &self.set {
            Some((known, since)) if known == sync => *since,
            _ => {
                *self = Self { set: Some((sync.clone(), now)), ..Self::default() };
                now
            }
        };
        if self.end.is_none() && now.since(since) >= SYNC_SET_SETTLE_TIME {
            self.end = Some(end);
        }
        let has = |end: Lsn| nth(sync, standbys, sync.k, |s| s.flushed) >= end;
        self.done |= sync.k == 0 || self.end.is_some_and(has);
        self.done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Member;

    fn standbys(flushed: &[(&str, u64)]) -> Vec<StandbyFacts> {
        let of = |(node, lsn): &(&str, u64)| StandbyFacts {
            node: (*node).into(),
            state: "streaming".into(),
            sync_state: "quorum".into(),
            sent: Lsn(*lsn),
            flushed: Lsn(*lsn),
            replayed: Lsn(*lsn),
            lag_bytes: 0,
            lag: None,
            replay_lag: None,
        };
        flushed.iter().map(of).collect()
    }
    fn set(k: usize) -> SyncSet {
        SyncSet { members: ["b", "c"].map(|n| Member::new(n, "1")).into_iter().collect(), k }
    }
    fn at(ms: u64) -> Timestamp {
        Timestamp(Span::millis(ms).0)
    }

    #[test]
    fn earlier_wal_is_replicated_once_enough_standbys_have_its_end() {
        let mut backing = CatchUp::default();
        let behind = standbys(&[("b", 90), ("c", 50)]);
        assert!(!backing.see(at(0), &set(1), &behind, Lsn(100)));
        // Commits at the moment of the change may not have waited.
        assert!(!backing.see(at(500), &set(1), &standbys(&[("b", 100)]), Lsn(120)));
        assert!(!backing.see(at(1_000), &set(1), &behind, Lsn(130)));
        let near = standbys(&[("b", 130), ("c", 50)]);
        assert!(backing.see(at(1_100), &set(1), &near, Lsn(900)), "its end as read then");
        assert!(backing.see(at(1_200), &set(1), &[], Lsn(900)), "and from then on");
        assert!(!backing.see(at(1_300), &set(2), &near, Lsn(900)), "a different set");
        assert!(backing.see(at(1_300), &set(0), &[], Lsn(900)), "no standby is counted");
    }
}
