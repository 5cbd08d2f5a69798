//! Who has read a node's queries or logs. An agent keeps the newest reads, and a plane records those that it
//! has not seen. Neither holds what was read, or the filter.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::inspection::{Inquiry, LogSource};
use crate::{Span, WallTime};

const KEPT_MAX: usize = 1_000;
/// An open tab reads every 2 s, and counts once in this time.
const SAME_READ: Span = Span::secs(300);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// From 1.
    pub(crate) number: u64,
    pub at: WallTime,
    pub who: String,
    pub what: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reads {
    kept: VecDeque<Read>,
}

impl Reads {
    /// Returns whether the read is a new one.
    pub fn note(&mut self, who: &str, inquiry: &Inquiry, at: WallTime) -> bool {
        let what = match inquiry {
            Inquiry::Replication => return false,
            Inquiry::Activity | Inquiry::FindInActivity(_) => "the sessions and queries",
            Inquiry::Clients | Inquiry::FindInClients(_) => "the Redis clients and slow log",
            Inquiry::Statements | Inquiry::Commands => "the statements and errors",
            Inquiry::Log(LogSource::Server, _) => "the server's log",
            Inquiry::Log(LogSource::Redis, _) => "the Redis log",
            Inquiry::Log(LogSource::Agent, _) => "the agent's log",
            Inquiry::RotatedLog(..) => "a rotated log",
        };
        let is_same = |one: &Read| {
            one.who == who && one.what == what && (one.at..one.at + SAME_READ).contains(&at)
        };
        if self.kept.iter().any(is_same) {
            return false;
        }
        let number = self.kept.back().map_or(1, |last| last.number.saturating_add(1));
        self.kept.push_back(Read { number, at, who: who.into(), what: what.into() });
        self.kept.drain(..self.kept.len().saturating_sub(KEPT_MAX));
        true
    }

    /// The read to record after `last`, and how many were dropped before it.
    pub fn after(&self, last: Option<&Read>) -> Option<(&Read, u64)> {
        let next = match self.kept.iter().rposition(|one| Some(one) == last) {
            Some(index) => self.kept.get(index + 1),
            // The agent has lost its file, or could not write its newest reads.
            None => self
                .kept
                .iter()
                .find(|one| last.is_none_or(|last| one.number > last.number || one.at > last.at)),
        }?;
        Some((
            next,
            next.number.saturating_sub(last.map_or(0, |last| last.number)).saturating_sub(1),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_read_is_recorded_once_and_dropped_ones_are_counted() {
        let mut reads = Reads::default();
        let mut note =
            |who, second: i64| reads.note(who, &Inquiry::Activity, WallTime(second * 1_000));
        assert_eq!(
            [note("ann", 0), note("ann", 299), note("bob", 299), note("ann", 300)],
            [true, false, true, true]
        );
        let last = reads.kept[2].clone();
        assert_eq!(reads.after(Some(&reads.kept[1])), Some((&last, 0)));
        assert_eq!(reads.after(Some(&last)), None);
        for (mut reads, count, expected) in
            [(reads, KEPT_MAX + 7, (11, 7)), (Reads::default(), 5, (1, 0))]
        {
            (0..count)
                .for_each(|n| _ = reads.note(&n.to_string(), &Inquiry::Clients, WallTime(900_000)));
            let (next, dropped) = reads.after(Some(&last)).unwrap();
            assert_eq!((next.number, dropped), expected);
        }
    }
}
