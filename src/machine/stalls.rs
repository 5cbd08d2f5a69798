//! Measures how long each standby has kept a primary waiting for an acknowledgement. No I/O.
//!
//! The time is counted between polls of the primary. A primary that does not answer them therefore never
//! blames its standbys.

use std::collections::BTreeMap;

use quorate_model::observation::StandbyFacts;
use quorate_model::{Lsn, NodeId, Span, Timestamp};

#[derive(Clone, Copy, Debug)]
struct Seen {
    /// `None` while the standby is not streaming.
    flushed: Option<Lsn>,
    /// The first poll that found it waited for at this position.
    since: Option<Timestamp>,
}

/// Each standby as of the last poll.
#[derive(Clone, Debug, Default)]
pub struct Stalls(BTreeMap<NodeId, Seen>);

/// The flush position of each streaming standby.
pub fn streaming(standbys: &[StandbyFacts]) -> impl Iterator<Item = (NodeId, Lsn)> {
    standbys.iter().filter(|s| s.streams()).map(|s| (s.node.clone(), s.flushed))
}

impl Stalls {
    /// Processes one poll of a primary that has flushed its WAL up to `end`. Returns the standbys that lack
    /// some of it and have not advanced since the previous poll, and the `members` of the synchronous set
    /// that are not streaming.
    pub fn see(
        &mut self,
        now: Timestamp,
        members: impl Iterator<Item = NodeId>,
        streaming: impl Iterator<Item = (NodeId, Lsn)>,
        end: Lsn,
    ) -> Vec<(NodeId, Span)> {
        let mut found: BTreeMap<_, _> = members.map(|node| (node, None)).collect();
        found.extend(streaming.map(|(node, flushed)| (node, Some(flushed))));
        let before = std::mem::take(&mut self.0);
        let mut stalls = vec![];
        for (node, flushed) in found {
            let last = before.get(&node);
            let has_advanced =
                last.is_some_and(|last| last.flushed.is_some() && flushed > last.flushed);
            let earlier = last.and_then(|last| last.since).filter(|_| !has_advanced);
            let since = flushed.is_none_or(|at| at < end).then(|| earlier.unwrap_or(now));
            stalls.extend(
                since.filter(|_| !has_advanced).map(|since| (node.clone(), now.since(since))),
            );
            self.0.insert(node, Seen { flushed, since });
        }
        stalls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_lasts_until_the_standby_acknowledges_more() {
        let mut stalls = Stalls::default();
        let mut poll = |ms, flushed: Option<u64>, end| {
            let streaming = flushed.map(|at| (NodeId::from("b"), Lsn(at))).into_iter();
            let now = Timestamp(Span::millis(ms).0);
            let found = stalls.see(now, ["b".into()].into_iter(), streaming, Lsn(end));
            found.first().map(|(_, stall)| stall.as_millis())
        };
        assert_eq!(poll(0, Some(10), 10), None);
        assert_eq!(poll(5_000, Some(10), 20), Some(0), "an idle time is no stall");
        assert_eq!(poll(5_100, Some(15), 90), None, "a standby that lags but advances");
        assert_eq!(poll(5_400, Some(15), 90), Some(300));
        assert_eq!(poll(5_600, None, 90), Some(500), "its connection timed out");
        assert_eq!(poll(5_700, Some(15), 90), Some(600), "a new connection alone is no progress");
        assert_eq!(poll(5_800, Some(90), 90), None);
    }
}
