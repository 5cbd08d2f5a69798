//! One attempt to win an epoch. It counts grants, determines whether the former primary is fenced,
//! and assesses the data loss.

use std::collections::BTreeMap;

use quorate_model::epoch_history::EpochSync;
use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::{Capabilities, Epoch, Member, NodeId, Position, Timestamp, VoterSet};

use crate::loss::{LossCalculation, list};
use crate::message::{ClaimRequest, Grant};

/// A claim under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Claim {
    request: ClaimRequest,
    sent: Timestamp,
    assessment: LossCalculation,
}

/// The state of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Not enough grants yet.
    Waiting {
        /// A description of what is missing.
        why: String,
    },
    /// A majority granted, but nothing proves that the former primary is fenced. Promotion needs
    /// other evidence, or approval of unknown data loss.
    Unfenced {
        /// A description of what is missing.
        why: String,
    },
    /// A majority granted; carries the fencing evidence and the data-loss assessment.
    Won(Win),
}

/// The evidence behind a won claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Win {
    /// The weakest fence among all former primaries.
    pub fence: FenceRung,
    /// The fence of the last primary alone. Earlier ones were assessed when their successor won.
    pub last_fence: FenceRung,
    /// Former primaries that have not been seen stopped, and how each is fenced.
    pub loose: Vec<(Member, FenceRung)>,
    /// Roles and databases that the policy lets commit asynchronously, which detaching the standbys
    /// does not fence.
    pub not_fenced: Vec<String>,
    /// A voter that has more WAL than the claimant, and the end of that WAL.
    pub fetch: Option<(NodeId, Position)>,
    /// What would be lost once that is fetched.
    pub loss: LossAssessment,
}

/// The maximum number of former primaries that are tracked.
const UNSTOPPED_PRIMARIES_MAX: usize = 16;

impl Win {
    /// Describes the fence, and names the nodes if it concerns others than the last primary.
    pub fn fence_words(&self) -> String {
        let but = match &self.not_fenced[..] {
            [] => String::new(),
            names => format!(", except for {}", names.join(", ")),
        };
        let fence = format!("{}{but}", self.fence.describe());
        if self.fence == self.last_fence {
            return fence;
        }
        let who: Vec<_> = self.loose.iter().map(|(m, _)| m.node.as_str()).collect();
        let last = self.last_fence.describe();
        format!("{fence} ({} has not been seen stopped; last primary: {last})", list(&who))
    }
}

impl Claim {
    /// A claim whose request was first sent at `sent`. `has_data` tells whether the claimant has a
    /// database.
    pub fn new(request: ClaimRequest, voters: VoterSet, sent: Timestamp, has_data: bool) -> Self {
        let released = request.released.clone();
        let assessment =
            LossCalculation::new(voters, request.candidate.clone(), has_data, released);
        Self { request, sent, assessment }
    }

    /// A claim for a database with these capabilities, instead of PostgreSQL's.
    #[must_use]
    pub fn of_database(self, database: Capabilities) -> Self {
        Self { assessment: self.assessment.of_database(database), ..self }
    }

    /// The request that is sent to the voters.
    pub fn request(&self) -> &ClaimRequest {
        &self.request
    }
    /// The voter set of this claim.
    pub fn voters(&self) -> &VoterSet {
        self.assessment.voters()
    }
    /// When it was first sent: the claimant's lease counts from here.
    pub fn sent(&self) -> Timestamp {
        self.sent
    }
    /// The voters that have granted it.
    pub fn granted_by(&self) -> impl Iterator<Item = &Member> {
        self.assessment.reported().keys()
    }

    /// A grant arrived. Counts only for this epoch and candidate, from a voter of this set.
    pub fn grant(&mut self, grant: Grant) {
        let is_own = grant.epoch == self.request.epoch && grant.candidate == self.request.candidate;
        if is_own {
            self.assessment.receive(grant.voter, grant.reported);
        }
    }

    /// Another node that may have written in an epoch above `held`, the claimant's own.
    pub fn overtakes(&self, held: Epoch) -> Option<Member> {
        let others = |e: &EpochSync| e.epoch > held && e.holder != self.request.candidate;
        let written = |e: &EpochSync| !self.assessment.is_unwritten(e);
        let newer = self.assessment.open_epochs().into_iter().find(|e| others(e) && written(e));
        newer.map(|e| e.holder)
    }

    /// The claim's current state. `attested` lists voters that are attested to be powered off.
    /// `accept_lease_only` means that the plan accepts lease expiry as the only fence, and so
    /// unknown data loss.
    pub fn standing(&self, attested: &[Member], accept_lease_only: bool) -> Standing {
        let majority = self.voters().majority();
        if self.assessment.reported().len() < majority {
            let by: Vec<_> = self.assessment.reported().keys().map(|m| m.node.as_str()).collect();
            let why = format!("{} of {majority} required grants ({})", by.len(), list(&by));
            return Standing::Waiting { why };
        }
        // After an override, an unknown primary may exist whose only fence is the attested
        // power-off.
        let mut worst = if self.assessment.is_incomplete() {
            FenceRung::PoweredOff
        } else {
            FenceRung::Stopped
        };
        for entry in self.assessment.open_epochs() {
            let rung = if self.assessment.was_demoted(&entry) {
                FenceRung::Demoted
            } else if entry.holder == self.request.candidate
                || self.assessment.released(&entry).is_some()
            {
                FenceRung::Stopped
            } else if attested.contains(&entry.holder) {
                FenceRung::PoweredOff
            } else {
                self.fence_from_grants(&entry)
            };
            if rung == FenceRung::LeaseExpired && !accept_lease_only {
                let had_warning = || match &entry.durability_warning.why {
                    Some(why) => format!("its commits may be asynchronous: {why}"),
                    None => "its commits are asynchronous".to_owned(),
                };
                let needs = self.assessment.fence_grant_counts(&entry).map_or_else(
                    had_warning,
                    |(have, needs)| {
                        format!("{have} of {needs} required synchronous standbys have detached")
                    },
                );
                let why = format!(
                    "no proof that {} (epoch {}) is fenced: {needs}",
                    entry.holder.node, entry.epoch
                );
                return Standing::Unfenced { why };
            }
            worst = worst.max(rung);
        }
        let loose = self.unstopped_primaries(attested);
        let fence = loose.iter().map(|(_, rung)| *rung).fold(worst, Ord::max);
        let fetch = self.fetch();
        let loss = self.assessment.loss();
        let fences = fence == FenceRung::SyncFenced;
        let not_fenced = if fences { self.not_fenced() } else { vec![] };
        Standing::Won(Win { fence, last_fence: worst, loose, not_fenced, fetch, loss })
    }

    /// The fence that grants alone provide. With its standbys detached, a primary's commits block
    /// indefinitely, unless they are asynchronous.
    fn fence_from_grants(&self, entry: &EpochSync) -> FenceRung {
        let waits =
            entry.durability_warning.why.is_none() || entry.durability_warning.is_of_before();
        if self.assessment.is_sync_fenced(entry) && waits {
            FenceRung::SyncFenced
        } else {
            FenceRung::LeaseExpired
        }
    }

    /// Roles and databases that may commit asynchronously in the epochs that only grants fence.
    fn not_fenced(&self) -> Vec<String> {
        let open = self.assessment.open_epochs();
        let by_grants = open.iter().filter(|e| self.assessment.released(e).is_none());
        let mut names: Vec<String> =
            by_grants.flat_map(|entry| entry.durability_warning.excluded.iter().cloned()).collect();
        names.sort();
        names.dedup();
        names
    }

    /// Former primaries that have not been seen stopped. This includes epochs that a later
    /// promotion closed, because each holder passes its list on. A node leaves the list when it
    /// grants a claim with no writable server running.
    fn unstopped_primaries(&self, attested: &[Member]) -> Vec<(Member, FenceRung)> {
        let stopped = |m: &Member| {
            *m == self.request.candidate
                || attested.contains(m)
                || self.assessment.reported().get(m).is_some_and(|g| g.not_writable)
        };
        let mut loose = BTreeMap::new();
        for entry in self.assessment.seen() {
            for (member, rung) in &entry.durability_warning.loose {
                loose.insert(member.clone(), *rung);
            }
            if self.assessment.released(&entry).is_none() {
                loose.insert(entry.holder.clone(), self.fence_from_grants(&entry));
            } else {
                loose.remove(&entry.holder);
            }
        }
        let left = loose.into_iter().filter(|(member, _)| !stopped(member));
        left.take(UNSTOPPED_PRIMARIES_MAX).collect()
    }

    /// The voter that has the most WAL, if it has more than the claimant.
    pub(super) fn fetch(&self) -> Option<(NodeId, Position)> {
        let own = self.own_position();
        self.assessment.best().filter(|(node, best)| {
            *node != self.request.candidate.node && own.is_some_and(|own| own < *best)
        })
    }

    /// The evidence from the grants so far.
    pub fn assessment(&self) -> &LossCalculation {
        &self.assessment
    }

    /// The end of the claimant's WAL, as reported in its own grant.
    pub fn own_position(&self) -> Option<Position> {
        self.assessment.own_position()
    }
}
