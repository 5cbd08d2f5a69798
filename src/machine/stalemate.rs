//! Limits repeated attempts to resume as primary. A node that wins an epoch and gives it up because
//! of data loss would do the same again on the same evidence, using up an epoch each time. After a
//! few identical refusals it only polls the voters, until an answer changes.

use std::collections::BTreeMap;

use quorate_lease::{Answer, LossCalculation, Testimony};
use quorate_model::Member;

use crate::Machine;

/// The number of identical refusals after which the node stops claiming.
const EQUAL_MAX: u32 = 3;

/// Refusals on the same evidence.
#[derive(Clone, Debug, Default)]
pub(super) struct Stalemate {
    /// The version of the voter set, and whether operators accepted an unknown data loss with it.
    accepted: (u64, bool),
    /// What each voter reported with its grant.
    testimonies: BTreeMap<Member, Testimony>,
    count: u32,
    why: String,
}

impl Machine {
    /// Records that this node was granted an epoch and gave it up.
    pub(super) fn note_refusal(&mut self, assessment: &LossCalculation, why: &str) {
        let message =
            assessment.reported().iter().map(|(m, message)| (m.clone(), self.without_own(message)));
        let accepted = self.accepted();
        let message = message.collect();
        let known = &self.stalemate;
        let equal = known.accepted == accepted && known.testimonies == message;
        let count = if equal { known.count + 1 } else { 1 };
        self.stalemate = Stalemate { accepted, testimonies: message, count, why: why.to_owned() };
    }

    /// Why this node does not claim although its peers would grant; `None` if it may claim.
    pub(super) fn refused_often(&self, answers: &BTreeMap<Member, Answer>) -> Option<String> {
        let known = &self.stalemate;
        let news = |(voter, answer): (&Member, &Answer)| {
            known.testimonies.get(voter) != Some(&self.without_own(&answer.reported))
        };
        let grants = answers.iter().filter(|(_, a)| a.refusal.as_ref().is_none_or(crate::fine));
        let same = known.accepted == self.accepted() && !grants.into_iter().any(news);
        (known.count >= EQUAL_MAX && same).then(|| {
            format!(
                "won and gave up {} times on the same evidence: {}; this node claims again when a \
                 voter reports new information, or when an operator decides",
                known.count, known.why
            )
        })
    }

    fn accepted(&self) -> (u64, bool) {
        let record = self.voter.record();
        (record.voters.as_ref().map_or(0, |v| v.version), record.unknown_accepted)
    }

    /// `message` without the entries left by this node's own failed attempts.
    fn without_own(&self, message: &Testimony) -> Testimony {
        let mut message = message.clone();
        let me = &self.setup.me;
        message.history.retain(|h| h.holder != *me || h.won);
        message.released.retain(|r| r.holder != *me || r.promoted);
        message
    }
}
