//! When a leader that manages nothing lets another plane try. No I/O.
//!
//! It cannot tell whether the fault is its own or the agents'. So each resignation that does not help
//! doubles the wait for the next.

use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::{Span, Timestamp};

/// A node counts as reachable if it has reported within this time.
const REPORTED_WITHIN: Span = Span::secs(5);
/// The first wait, in seconds, and how often it doubles at most.
const WAIT_S: u64 = 10;
const DOUBLINGS_MAX: u32 = 5;

/// How many of a cluster's nodes the leader reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    Nothing,
    Minority,
    Quorum,
}

impl Reach {
    /// `view` is `None` for a cluster that has not started, or has stalled.
    pub(super) fn of(view: Option<&ClusterView>) -> Self {
        let Some(view) = view else { return Self::Nothing };
        let ages = view.nodes.iter().filter_map(|node| node.heartbeat_age);
        match ages.filter(|age| *age <= REPORTED_WITHIN).count() {
            _ if view.supervisor.is_some() && view.engine_state() != ClusterState::Unknown => {
                Self::Quorum
            }
            0 => Self::Nothing,
            count if count < view.quorum => Self::Minority,
            _ => Self::Quorum,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Resignation {
    /// Since when no cluster could fail over, in this term.
    since: Option<Timestamp>,
    /// The resignations since one last could.
    count: u32,
}

impl Resignation {
    /// Whether to resign now. `best` is the reach of the cluster with the most; `None` if resigning
    /// cannot help.
    pub(super) fn is_due(&mut self, best: Option<Reach>, now: Timestamp) -> bool {
        match best {
            Some(Reach::Quorum) => *self = Self::default(),
            // The others are probably down, and operators need a plane that stays.
            Some(Reach::Minority) if self.count > 0 => self.since = None,
            None => self.since = None,
            Some(_) => {
                let wait = Span::secs(WAIT_S << self.count.min(DOUBLINGS_MAX));
                if now.since(*self.since.get_or_insert(now)) >= wait {
                    *self = Self { since: None, count: self.count + 1 };
                    return true;
                }
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds_of_resignations(reach: impl Fn(u64) -> Reach) -> Vec<u64> {
        let mut state = Resignation::default();
        (0..100).filter(|s| state.is_due(Some(reach(*s)), Timestamp(0) + Span::secs(*s))).collect()
    }

    #[test]
    fn a_leader_that_reaches_no_quorum_resigns_less_and_less_often() {
        assert_eq!(seconds_of_resignations(|_| Reach::Nothing), [10, 31, 72]);
        assert_eq!(seconds_of_resignations(|_| Reach::Minority), [10]);
        let flapping = |second| if second % 10 == 0 { Reach::Quorum } else { Reach::Nothing };
        assert!(seconds_of_resignations(flapping).is_empty());
    }
}
