//! Checks that a node's data belongs to this cluster's history.
//!
//! A WAL position says how far the WAL extends, but not which data it belongs to. Each voter
//! therefore stores the system identifier, the timeline reported by an epoch's winner, and a
//! high-water mark of the flushed WAL. Data that belongs to another cluster, has diverged, or ends
//! before the mark has no valid position.

use serde::{Deserialize, Serialize};

use crate::injected_bugs::{Bug, planted};
use crate::message::{Message, display_message, message};
use crate::{Epoch, Lsn, Position, TimelineHistory};

/// A fingerprint of the WAL just before a position. It distinguishes WAL of equal length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WalFingerprint {
    /// A record boundary.
    pub at: Position,
    /// Hash of the preceding WAL. The database adapter chooses how much to include.
    pub hash: u64,
}

/// The identity and high-water mark of a voter's data, stored in its durable record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DataMark {
    /// The cluster's system identifier; `None` until an epoch's winner has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<u64>,
    /// The history of the newest timeline that a winner is known to have written.
    #[serde(rename = "line", default, skip_serializing_if = "Option::is_none")]
    pub history: Option<TimelineHistory>,
    /// The high-water mark: local WAL was flushed up to this record boundary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub high: Option<Position>,
    /// A fingerprint of the local WAL at or before the high-water mark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub print: Option<WalFingerprint>,
    /// Two operators declared this data to be the history, and no later epoch has had writes. The
    /// data counts even if it was made writable without a lease.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pardoned: bool,
    /// The newest timeline that this node wrote, or won the right to write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own: Option<u32>,
}

/// What is found on the disk of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DataFound {
    /// The system identifier in its control file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<u64>,
    /// The history of the newest timeline for which it has a WAL segment.
    #[serde(rename = "line", default, skip_serializing_if = "Option::is_none")]
    pub history: Option<TimelineHistory>,
    /// It was found writable without a lease, and has not been rewound or cloned since.
    #[serde(rename = "stray", default, skip_serializing_if = "std::ops::Not::not")]
    pub rogue: bool,
    /// A record boundary up to which the WAL is flushed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flushed: Option<Position>,
    /// A fingerprint of the WAL at or before `flushed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub print: Option<WalFingerprint>,
    /// Clones and rewinds completed by this process. Each one replaces the data.
    #[serde(default)]
    pub rebuilt: u64,
}

/// Why a node's data has no valid position. None of the data is deleted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "fault")]
pub enum DataFault {
    /// A database of another cluster.
    AnotherSystem {
        /// The system identifier of the local data.
        found: u64,
        /// The cluster's system identifier.
        expected: u64,
    },
    /// It was writable without a lease.
    #[serde(rename = "stray")]
    RoguePrimary {
        /// The timeline that it wrote.
        timeline: u32,
    },
    /// No epoch's winner created its timeline.
    #[serde(rename = "foreign_line")]
    ForeignTimeline {
        /// The timeline of the local data.
        found: u32,
        /// The timeline of the newest epoch that is known to have had writes.
        accepted: u32,
    },
    /// Its WAL ends before the high-water mark, so it is an older copy.
    Below {
        /// The end of the local WAL.
        found: Position,
        /// The high-water mark.
        mark: Position,
    },
}

display_message!(DataFault);

impl DataFault {
    pub(crate) fn message(&self) -> Message {
        match self {
            Self::AnotherSystem { found, expected } => message!("another cluster's data")
                .because(format!("system identifier {found}, expected {expected}"))
                .and("it is left untouched: move it away and the node will be cloned"),
            Self::RoguePrimary { timeline } => message!("WAL on timeline {timeline} has diverged")
                .because(
                    "this server, or the one it was copied from, accepted writes without a lease",
                )
                .and(
                    "the agent will save that WAL and rewind or clone the server as soon as it can",
                ),
            Self::ForeignTimeline { found, accepted } => {
                message!("WAL is on timeline {found}, which no elected primary wrote")
                    .and(format!("the cluster's timeline is {accepted}"))
            }
            Self::Below { found, mark } => {
                message!("WAL ends at {found}, but this node had flushed up to {mark}")
                    .because("the data is an older copy")
            }
        }
    }
}

/// A WAL page starts with a header of 24 or 40 bytes (PostgreSQL, `xlog_internal.h`). A position
/// inside the header is equivalent to the start of the page.
fn skip_page_header(position: Position) -> Position {
    const PAGE: u64 = 8_192;
    const HEADER_MAX: u64 = 40;
    let into = position.lsn.0 % PAGE;
    let lsn = if into <= HEADER_MAX { Lsn(position.lsn.0 - into) } else { position.lsn };
    Position { lsn, ..position }
}

impl DataMark {
    /// Why the local data has no valid position; `None` if it is valid. `position` is the end of
    /// the WAL, if known for certain. `may_be_won` tells whether this voter knows of a node that
    /// may have won an epoch.
    pub fn fault(
        &self,
        found: &DataFound,
        position: Option<Position>,
        may_be_won: impl Fn(Epoch) -> bool,
    ) -> Option<DataFault> {
        if let (Some(found), Some(expected)) = (found.system, self.system)
            && found != expected
            && !planted(Bug::NoMark)
        {
            return Some(DataFault::AnotherSystem { found, expected });
        }
        if found.rogue && !self.pardoned && !planted(Bug::AnyTimeline) {
            let timeline = found.history.as_ref().map_or(0, |l| l.timeline);
            return Some(DataFault::RoguePrimary { timeline });
        }
        if let (Some(line), Some(accepted)) = (&found.history, &self.history)
            && !accepts(accepted, line)
            && !may_be_won(Epoch(u64::from(line.timeline)))
            && !planted(Bug::AnyTimeline)
        {
            return Some(DataFault::ForeignTimeline {
                found: line.timeline,
                accepted: accepted.timeline,
            });
        }
        // If the timeline continues from the mark, a higher timeline does not make up for a lower
        // LSN.
        let goes_on = |mark| found.history.as_ref().is_some_and(|l| l.continues(mark));
        if let (Some(position), Some(mark)) = (position, self.high)
            && let (end, least) = (skip_page_header(position), skip_page_header(mark))
            && (end < least || goes_on(mark) && end.lsn < least.lsn)
            && !planted(Bug::NoMark)
        {
            return Some(DataFault::Below { found: position, mark });
        }
        None
    }

    /// Whether `found` is the timeline of the newest epoch with writes, or one of its ancestors.
    pub fn accepts(&self, found: &TimelineHistory) -> bool {
        self.history.as_ref().is_none_or(|accepted| accepts(accepted, found))
    }
}

/// Whether `found` is the accepted timeline or an ancestor of it, with the same switch points.
fn accepts(accepted: &TimelineHistory, found: &TimelineHistory) -> bool {
    let known = found.timeline == accepted.timeline || accepted.left_at(found.timeline).is_some();
    known && found.left.iter().all(|(t, at)| accepted.left_at(*t) == Some(*at))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(timeline: u32, left: &[(u32, u64)]) -> TimelineHistory {
        TimelineHistory { timeline, left: left.iter().map(|(t, at)| (*t, Lsn(*at))).collect() }
    }
    fn at(timeline: u32, lsn: u64) -> Position {
        Position { timeline, lsn: Lsn(lsn) }
    }
    fn mark() -> DataMark {
        DataMark {
            system: Some(7),
            history: Some(line(4, &[(1, 100), (2, 200)])),
            high: Some(at(4, 30_000)),
            print: None,
            own: None,
            pardoned: false,
        }
    }
    fn found(history: TimelineHistory) -> DataFound {
        DataFound { system: Some(7), history: Some(history), ..DataFound::default() }
    }
    fn never(_: Epoch) -> bool {
        false
    }

    #[test]
    fn the_own_timeline_and_its_ancestors_count() {
        let own = found(line(4, &[(1, 100), (2, 200)]));
        assert_eq!(mark().fault(&own, Some(at(4, 30_000)), never), None);
        let older = DataMark { high: None, ..mark() };
        assert_eq!(older.fault(&found(line(2, &[(1, 100)])), Some(at(2, 150)), never), None);
        assert_eq!(DataMark::default().fault(&own, None, never), None, "no mark at bootstrap");
    }

    #[test]
    fn another_history_does_not() {
        let foreign = DataFound { system: Some(8), ..found(line(4, &[(1, 100), (2, 200)])) };
        let fault = mark().fault(&foreign, None, never);
        assert_eq!(fault, Some(DataFault::AnotherSystem { found: 8, expected: 7 }));
        // The same timeline number with another switch point indicates a manual promotion.
        for other in [line(4, &[(1, 100), (2, 250)]), line(3, &[(2, 200)]), line(5, &[(4, 999)])] {
            let timeline = other.timeline;
            assert_eq!(
                mark().fault(&found(other), None, never),
                Some(DataFault::ForeignTimeline { found: timeline, accepted: 4 })
            );
        }
        let rogue = DataFound { rogue: true, ..found(line(4, &[(1, 100), (2, 200)])) };
        assert_eq!(
            mark().fault(&rogue, None, never),
            Some(DataFault::RoguePrimary { timeline: 4 })
        );
    }

    #[test]
    fn a_timeline_that_may_have_been_won_is_not_dismissed() {
        let newer = found(line(6, &[(1, 100), (2, 200), (4, 40_000)]));
        assert_eq!(mark().fault(&newer, Some(at(6, 50_000)), |e| e == Epoch(6)), None);
        assert!(mark().fault(&newer, Some(at(6, 50_000)), never).is_some());
    }

    #[test]
    fn an_older_copy_is_below_the_high_water_mark() {
        let own = found(line(4, &[(1, 100), (2, 200)]));
        let fault = mark().fault(&own, Some(at(4, 29_000)), never);
        assert_eq!(fault, Some(DataFault::Below { found: at(4, 29_000), mark: at(4, 30_000) }));
        // Power was lost partway through receiving the first segment of a newer timeline.
        let next = found(line(5, &[(1, 100), (2, 200), (4, 40_000)]));
        assert!(mark().fault(&next, Some(at(5, 29_000)), |_| true).is_some());
        assert_eq!(mark().fault(&next, Some(at(5, 41_000)), |_| true), None);
        // The end of a page equals the first position after the next page's header.
        let edge = DataMark { high: Some(at(4, 8_192 * 4 + 24)), ..mark() };
        assert_eq!(edge.fault(&own, Some(at(4, 8_192 * 4)), never), None);
    }
}
