//! Detects two agent processes that use the same identity.
//!
//! A copied host or volume yields two processes with the same node and incarnation, and both may
//! believe that they hold the lease. A restart also yields a new process, but the old one never
//! sends again. So a message from a process *after* another replaced it shows that there are two.
//! Neither then counts until only one has been seen for the length of a lease grant.

use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::{Member, Span, Timestamp};

/// The agent processes seen for one holder, newest last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct AgentProcesses {
    of: Option<Member>,
    last_seen: Vec<(u64, Timestamp)>,
    twice: bool,
}

/// The maximum number of processes tracked. Any more count as duplicates.
const MAX: usize = 16;

impl AgentProcesses {
    /// Records a message from `process` on behalf of `who`, and returns whether it counts. Process
    /// 0 is unknown and always counts.
    pub(super) fn receive(
        &mut self,
        now: Timestamp,
        who: &Member,
        process: u64,
        patience: Span,
    ) -> bool {
        if process == 0 {
            return true;
        }
        if self.of.as_ref() != Some(who) {
            *self = Self { of: Some(who.clone()), last_seen: vec![(process, now)], twice: false };
            return true;
        }
        if self.twice {
            self.last_seen.retain(|(p, at)| *p == process || now.since(*at) < patience);
        }
        match self.last_seen.iter().position(|(p, _)| *p == process) {
            None => {
                // Forget processes that have long been silent; one that returns is treated as new.
                if self.last_seen.len() == MAX {
                    self.last_seen.retain(|(_, at)| now.since(*at) < patience);
                }
                if self.last_seen.len() == MAX {
                    self.last_seen.remove(0);
                    self.twice = true;
                }
                self.last_seen.push((process, now));
            }
            Some(at) => {
                self.last_seen[at].1 = now;
                self.twice |= at + 1 < self.last_seen.len();
            }
        }
        if self.last_seen.len() == 1 {
            self.twice = false;
        }
        !self.twice || planted(Bug::TwoSpeak)
    }

    /// Whether this is the newest process seen for `who`. Also true if that cannot be determined.
    pub(super) fn is_last(&self, who: &Member, process: u64) -> bool {
        process == 0
            || self.of.as_ref() != Some(who)
            || self.last_seen.last().is_none_or(|(last, _)| *last == process)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Holder, Terms, Voter, VoterRecord};
    use quorate_model::{Epoch, SyncStage, VoterSet, injected_bugs};

    fn send(speakers: &mut AgentProcesses, at: u64, process: u64) -> bool {
        speakers.receive(Timestamp(at), &Member::new("n1", "a"), process, Span(100))
    }

    #[test]
    fn a_restart_is_not_a_duplicate() {
        let mut s = AgentProcesses::default();
        assert!(send(&mut s, 0, 7) && send(&mut s, 10, 7));
        assert!(send(&mut s, 20, 8) && send(&mut s, 30, 8));
        assert!(s.is_last(&Member::new("n1", "a"), 8) && !s.is_last(&Member::new("n1", "a"), 7));
    }

    #[test]
    fn many_alternating_processes_are_not_forgotten() {
        let mut s = AgentProcesses::default();
        let turns = (0..60).map(|i| send(&mut s, i, 7 + i % 20));
        assert!(!turns.last().unwrap());
    }

    #[test]
    fn neither_duplicate_counts_until_one_is_gone() {
        let mut s = AgentProcesses::default();
        assert!(send(&mut s, 0, 7) && send(&mut s, 10, 8));
        assert!(!send(&mut s, 20, 7), "the first speaks again");
        assert!(!send(&mut s, 30, 8), "and now neither counts");
        assert!(!send(&mut s, 110, 8), "the other was heard a moment ago");
        assert!(send(&mut s, 130, 8), "it is gone");
        assert!(send(&mut s, 140, 8));
    }

    /// If the holder's host is copied while it runs, both agents renew under their own process id.
    #[test]
    fn two_processes_with_one_identity_do_not_share_a_lease() {
        let member = |n: &str| Member::new(n, "a");
        let set =
            VoterSet { version: 1, members: ["n1", "n2", "n3"].map(member).into_iter().collect() };
        let terms = Terms { duration: Span(100), grace: Span(10) };
        let mut voters = ["n2", "n3"].map(|n| {
            let mut voter = Voter::restore(VoterRecord::new(member(n)), terms, Timestamp(0));
            assert!(voter.install(set.clone()).reply.is_ok());
            voter
        });
        let sync = SyncStage::default();
        let new = || Holder::new(member("n1"), Epoch(1), set.clone(), sync.clone(), terms, 0);
        let mut holders = [(7, new()), (8, new())];
        for now in (0..1_000).step_by(20).map(Timestamp) {
            for (process, holder) in &mut holders {
                let renew = holder.renew(now, None, None, *process);
                let reply = voters.each_mut().map(|voter| voter.renew(now, &renew).reply);
                reply.into_iter().flatten().for_each(|ack| holder.ack(&ack));
            }
        }
        let hold = holders.iter().filter(|(_, holder)| holder.holds(Timestamp(1_000))).count();
        assert!(hold < 2, "both hold the lease");
    }

    #[test]
    #[should_panic(expected = "both hold the lease")]
    fn two_agents_with_one_identity_are_detected() {
        let test = two_processes_with_one_identity_do_not_share_a_lease;
        injected_bugs::with(Bug::TwoSpeak, test);
    }
}
