//! Builds a claim: the epoch, its synchronous sets, and any durability warning that will apply.

use quorate_lease::{Claim, ClaimRequest};
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::loss::DurabilityWarning;
use quorate_model::{Epoch, SyncSet, SyncStage, VoterSet};

use crate::{LeaseState, Machine, Reason};

impl Machine {
    pub(super) fn request(&self, voters: &VoterSet, highest: Epoch) -> ClaimRequest {
        let record = self.voter.record();
        let timeline = self.resource.position.map_or(0, |p| u64::from(p.timeline));
        let floor = voters.override_floor().unwrap_or_default();
        let reported = record.history.last().map_or(Epoch(0), |e| e.epoch);
        let used = record.epoch.max(highest).max(floor).max(record.given_back()).max(reported);
        let used = used.max(record.taken);
        let epoch = Epoch(used.0.max(timeline) + 1);
        let (plan, approvals) = match self.attempt.as_ref().map(|a| &a.reason) {
            Some(Reason::Armed { digest, approvals, .. }) => {
                (Some(digest.clone()), approvals.clone())
            }
            Some(Reason::Reclaim | Reason::Found | Reason::Climb) | None => (None, vec![]),
        };
        let released = record.released.clone();
        ClaimRequest {
            voters: voters.clone(),
            epoch,
            candidate: self.setup.me.clone(),
            duration: self.setup.terms.duration,
            sync: self.claimed_sync(),
            durability_warning: self.claimed_durability_warning(),
            plan,
            approvals,
            released,
            process: self.setup.first_round,
            system: self.resource.data.system,
        }
    }

    /// The durability warning to send with a claim. An epoch bump sends none: renewals carry it,
    /// and the epoch stays open until one arrives.
    fn claimed_durability_warning(&self) -> DurabilityWarning {
        if matches!(self.lease_state, LeaseState::Holding { .. })
            || planted(Bug::ClaimsWithoutWarning)
        {
            return DurabilityWarning::default();
        }
        DurabilityWarning::foreseen(self.resource.standing.as_ref(), &self.resource.excluded)
    }

    /// Whether a durability warning now applies that the claim did not include, because the server
    /// had not been checked yet.
    pub(super) fn claim_lacks_warning(&self, claim: &Claim) -> bool {
        let message = &claim.request().durability_warning;
        let found = self.claimed_durability_warning();
        found.why.is_some() && message.why.is_none()
            || found.own_log && !message.own_log
            || found.excluded.iter().any(|whose| !message.excluded.contains(whose))
    }

    /// The synchronous sets of the claimed epoch. An epoch bump keeps the current stage. If k has
    /// changed, both values apply, because earlier commits are only on as many standbys as the old
    /// k required.
    fn claimed_sync(&self) -> SyncStage {
        if let (LeaseState::Holding { holder, .. }, Some(Reason::Climb)) =
            (&self.lease_state, self.attempt.as_ref().map(|a| &a.reason))
        {
            return holder.sync().clone();
        }
        let set = self.first_sync_set();
        let before = self.voter.record().last_held().and_then(|w| w.sync.sets.last()).map(|s| s.k);
        match before.filter(|k| *k != set.k && *k > 0 && !self.is_alone_after_upgrade()) {
            Some(k) => SyncStage {
                number: 0,
                sets: vec![SyncSet { k: k.min(set.members.len()), ..set.clone() }, set],
            },
            None => set.into(),
        }
    }
}
