//! Detects two agents that report as the same node, which happens when a copy of its host or volume
//! is running.
//!
//! After a restart the old process never reports again, although one report in transit may arrive
//! late. Processes that keep alternating are duplicates.

use quorate_model::observation::NodeReport;
use quorate_model::{Span, Timestamp};
use serde::{Deserialize, Serialize};

/// How many times in quick succession a replaced process must reappear to count as a duplicate.
const REAPPEARANCES_MIN: u32 = 3;
/// Duplicates are assumed until one of them has been silent for this long.
const DUPLICATE_WINDOW: Span = Span::secs(4);

/// The most processes tracked for one node.
const PROCESSES_MAX: usize = 16;

/// The agent processes that recently reported as one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AgentProcesses {
    /// Each process seen within `DUPLICATE_WINDOW`, and when; newest last.
    #[serde(rename = "heard")]
    last_seen: Vec<(u64, Timestamp)>,
    returns: u32,
    returned: Timestamp,
}

impl AgentProcesses {
    /// Records a report's sender, whether or not the report is accepted.
    pub(crate) fn receive(&mut self, now: Timestamp, process: u64) {
        if let Some((last, at)) = self.last_seen.last_mut()
            && *last == process
        {
            *at = now;
            return;
        }
        self.last_seen.retain(|(_, at)| now.since(*at) <= DUPLICATE_WINDOW);
        if let Some(at) = self.last_seen.iter().position(|(p, _)| *p == process) {
            self.last_seen.remove(at);
            let soon = now.since(self.returned) <= DUPLICATE_WINDOW;
            self.returns = if soon { self.returns.saturating_add(1) } else { 1 };
            self.returned = now;
        } else if self.last_seen.len() == PROCESSES_MAX {
            self.last_seen.remove(0);
        }
        self.last_seen.push((process, now));
    }

    /// Whether more than one process reports as this node.
    pub(crate) fn has_duplicates(&self, now: Timestamp) -> bool {
        self.returns >= REAPPEARANCES_MIN && now.since(self.returned) <= DUPLICATE_WINDOW
    }

    /// Whether `report` replaces `have`, which is `age` old. Between duplicates, the lease holder
    /// wins; otherwise the current one is kept while it reports.
    pub(crate) fn accepts_report(
        &self,
        now: Timestamp,
        have: &NodeReport,
        age: Option<Span>,
        report: &NodeReport,
    ) -> bool {
        !self.has_duplicates(now)
            || have.process == report.process
            || age.is_none_or(|age| age > DUPLICATE_WINDOW)
            || (report.holding.is_some() && have.holding.is_none())
    }
}

/// Between two installations of a node, whether the one of `report` counts instead of that of `have`,
/// which is `age` old. `None` unless one of them has replaced the other in the voter set.
pub(crate) fn is_voter_instead(
    have: &NodeReport,
    age: Option<Span>,
    report: &NodeReport,
) -> Option<bool> {
    let has_replaced = |new: &NodeReport, old: &NodeReport| {
        new.vote.members.contains(&new.member)
            && !new.vote.members.contains(&old.member)
            && new.vote.voters_version >= old.vote.voters_version
            // A new installation, which awaits its readmission, has never voted.
            && !old.vote.history.is_empty()
    };
    if have.member == report.member || age.is_none_or(|age| age > DUPLICATE_WINDOW) {
        return None;
    }
    has_replaced(report, have).then_some(true).or(has_replaced(have, report).then_some(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(reported: &[(u64, u64)]) -> (AgentProcesses, Timestamp) {
        let mut voices = AgentProcesses::default();
        for (second, process) in reported {
            voices.receive(Timestamp(Span::secs(*second).0), *process);
        }
        (voices, Timestamp(Span::secs(reported.last().unwrap().0).0))
    }

    #[test]
    fn alternating_agents_are_duplicates_and_restarts_are_not() {
        let (voices, now) = after(&[(1, 7), (2, 8), (3, 7), (4, 8), (5, 7)]);
        assert!(voices.has_duplicates(now));
        assert!(!voices.has_duplicates(now + Span::secs(5)), "one of them was silent");
        let (voices, now) = after(&[(1, 7), (2, 8), (3, 9), (4, 10), (5, 11), (6, 12)]);
        assert!(!voices.has_duplicates(now), "a loop of restarts");
        let (voices, now) = after(&[(1, 7), (2, 8), (2, 7), (2, 8), (3, 8), (9, 8)]);
        assert!(!voices.has_duplicates(now), "a late report from the previous process");
        let (voices, now) = after(&[(1, 7), (12, 8), (23, 7), (34, 8), (45, 7), (56, 8)]);
        assert!(!voices.has_duplicates(now), "each return long after the last");
        let rounds: Vec<(u64, u64)> = (0..12).map(|i| (1 + i / 4, 7 + i % 3)).collect();
        let (voices, now) = after(&rounds);
        assert!(voices.has_duplicates(now), "three that take turns are no restarts");
    }

    #[test]
    fn a_replaced_host_never_displaces_the_voter() {
        use crate::testing::World;
        use quorate_model::fixtures::report;
        let mut voter = NodeReport {
            process: 99,
            member: quorate_model::Member::new("n2", "new"),
            ..report("n2")
        };
        voter.vote.members[1] = voter.member.clone();
        voter.vote.voters_version += 1;
        let mut world = World::steady(quorate_model::topology::Strategy::Manual);
        for sent in [voter.clone(), report("n2")].into_iter().cycle().take(12) {
            world.receive(sent);
            world.pass(100);
            assert_eq!(world.engine.process_of(&"n2".into()), Some(voter.process));
        }
    }
}
