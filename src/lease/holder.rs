//! The holder's side of the lease. It tracks the renewal rounds and the voters' grants to know
//! until when it may acknowledge writes.
//!
//! The holder counts from when it *sent* a request, and voters count from when they *replied*.
//! Clocks are never compared, so only their drift matters, and the grace period covers it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::loss::{DurabilityWarning, FenceRung, Suspicion};
use quorate_model::message::Message;
use quorate_model::{
    Epoch, Lsn, Member, NodeId, Span, SyncSet, SyncStage, TimelineHistory, Timestamp, VoterSet,
};

use crate::Terms;
use crate::message::{Ack, Renew};

/// Rounds remembered while their answers are outstanding.
const ROUNDS_MAX: usize = 64;

/// A change of the voter set under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Change {
    set: VoterSet,
    since: Timestamp,
    /// The first round sent after the change began.
    from: u64,
    /// Voters that have persisted the new set.
    have: BTreeSet<Member>,
    /// When each voter's grant from those rounds expires.
    grants: BTreeMap<Member, Timestamp>,
}

/// A holder that has won its epoch (or is finding out, after a restart, whether it still holds it).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Holder {
    me: Member,
    epoch: Epoch,
    voters: VoterSet,
    next: Option<Change>,
    /// Whether a voter set that this holder created is in force.
    settled: bool,
    sync: SyncStage,
    durability_warning: DurabilityWarning,
    /// Set after a restart, when the previous process's last durability warning may not be on disk.
    /// The first warning based on a health check counts as a change and gets at least this number.
    unsaid: Option<u64>,
    /// The first round that carried the current stage, and the voters that have acknowledged it.
    stage: (u64, BTreeSet<Member>),
    terms: Terms,
    round: u64,
    sent: BTreeMap<u64, Timestamp>,
    grants: BTreeMap<Member, Timestamp>,
}

impl Holder {
    /// A holder of `epoch`. `first_round` is one that no earlier process of this node used, so that
    /// late answers to an earlier process do not count.
    pub fn new(
        me: Member,
        epoch: Epoch,
        voters: VoterSet,
        sync: SyncStage,
        terms: Terms,
        first_round: u64,
    ) -> Self {
        Self {
            me,
            epoch,
            voters,
            next: None,
            settled: false,
            sync,
            durability_warning: DurabilityWarning::default(),
            unsaid: None,
            stage: (first_round, BTreeSet::new()),
            terms,
            round: first_round,
            sent: BTreeMap::new(),
            grants: BTreeMap::new(),
        }
    }

    /// The epoch held.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }
    /// Its synchronous sets.
    pub fn sync(&self) -> &SyncStage {
        &self.sync
    }
    /// The set that the database uses, or is to use.
    pub fn sync_set(&self) -> SyncSet {
        self.sync.sets.last().cloned().unwrap_or_default()
    }

    /// Updates the durability warning, and returns whether it changed. `backed` means that enough
    /// standbys have the WAL from before this epoch. `late_in_boot` is the host's boot id
    /// if `found` is only a late poll.
    pub fn warn(
        &mut self,
        found: Option<&Suspicion>,
        late_in_boot: Option<&str>,
        excluded: &[String],
        backed: bool,
    ) -> bool {
        let late_in_boot = late_in_boot.filter(|_| found.is_some());
        let inherited = self.durability_warning.inherited.clone().filter(|_| !backed);
        let why = found.map(|f| f.why.clone()).or_else(|| inherited.clone());
        let own_log = found.is_some_and(|f| f.own_log);
        let same = self.durability_warning.why == why
            && self.durability_warning.own_log == own_log
            && self.durability_warning.late_in_boot.as_deref() == late_in_boot;
        let known = same
            && self.durability_warning.excluded == excluded
            && self.durability_warning.inherited == inherited;
        let first = self.unsaid.filter(|_| found.is_some() || backed);
        let waits = self.unsaid.is_some() && first.is_none();
        if waits || known && first.is_none() || planted(Bug::WarningForgotten) {
            return false;
        }
        self.unsaid = None;
        self.durability_warning = DurabilityWarning {
            number: (self.durability_warning.number + 1).max(first.unwrap_or_default()),
            why,
            own_log,
            late_in_boot: late_in_boot.map(Into::into),
            until: self.durability_warning.until.filter(|_| inherited.is_some()),
            inherited,
            excluded: excluded.to_vec(),
            loose: std::mem::take(&mut self.durability_warning.loose),
        };
        true
    }
    /// Warns that commits from before this epoch may exist only on this node. `until` is the end of
    /// the local WAL, if it is known and this epoch's commits are synchronous.
    pub fn inherits(&mut self, why: String, until: Option<Lsn>) {
        if self.durability_warning.why.is_none() {
            (self.durability_warning.why, self.durability_warning.own_log) =
                (Some(why.as_str().into()), false);
        }
        (self.durability_warning.inherited, self.durability_warning.until) =
            (Some(why.into()), until);
        self.durability_warning.number += 1;
    }
    /// Warns that the standbys may lack commits, and forgets all grants. This node therefore holds the lease
    /// again only once a majority has saved the warning.
    pub fn start_over_with_warning(&mut self, why: Message) {
        let warning = &mut self.durability_warning;
        if warning.why.is_none() || warning.why == warning.inherited {
            warning.why = Some(why);
        }
        if self.unsaid.is_some() {
            // This replaces whatever the previous agent process sent, so it assumes the worst.
            warning.own_log = true;
            warning.late_in_boot = None;
        }
        warning.number = (warning.number + 1).max(self.unsaid.unwrap_or_default());
        self.sent.clear();
        self.grants.clear();
    }
    /// Records the former primaries that had not been seen stopped when this epoch was won.
    pub fn keep_loose(&mut self, loose: Vec<(Member, FenceRung)>) {
        if self.durability_warning.loose != loose {
            (self.durability_warning.loose, self.durability_warning.number) =
                (loose, self.durability_warning.number + 1);
        }
    }
    /// Continues the same epoch from the state on disk after an agent restart. Voters may have seen
    /// newer state, so numbering continues from a `number` that no earlier process used.
    #[must_use]
    pub fn resumed(mut self, warning: DurabilityWarning, number: u64) -> Self {
        self.sync.number = number.max(self.sync.number + 1);
        (self.durability_warning, self.unsaid) = (warning, Some(number));
        self
    }
    /// Carries the durability warning over an epoch bump. Voters forget the old epoch's warning, so
    /// any that an earlier process may have sent without saving it has to be assumed.
    pub fn goes_on(&mut self, before: &Holder) {
        self.durability_warning = before.durability_warning.clone();
        if before.unsaid.is_some() {
            let why = "the agent restarted and may not have saved an earlier durability warning";
            self.inherits(why.into(), None);
            self.durability_warning.late_in_boot = None;
        }
    }
    /// Restores this holder's earlier warning, from this epoch or the one that it resumes from.
    pub fn keep_warning(&mut self, warning: DurabilityWarning) {
        self.durability_warning = warning;
    }
    /// Merges in the warning that was sent with the claim. It stands until a health check clears
    /// it.
    pub fn foresaw(&mut self, claimed: &DurabilityWarning) {
        if claimed.number == 0 {
            return;
        }
        let warning = &mut self.durability_warning;
        warning.number = warning.number.max(claimed.number) + 1;
        warning.excluded.clone_from(&claimed.excluded);
        if claimed.why.is_some() {
            warning.own_log = claimed.own_log || warning.why.is_some() && warning.own_log;
            warning.why.clone_from(&claimed.why);
            warning.late_in_boot = None;
        }
    }
    /// The current durability warning.
    pub fn durability_warning(&self) -> &DurabilityWarning {
        &self.durability_warning
    }

    /// Begins a stage of a change of the synchronous set.
    pub fn begin_stage(&mut self, sets: Vec<SyncSet>) {
        self.sync = SyncStage { number: self.sync.number + 1, sets };
        self.stage = (self.round + 1, BTreeSet::new());
    }
    /// Whether a majority of the voters has persisted the current stage.
    pub fn stage_is_durable(&self) -> bool {
        self.has_majorities(&self.stage.1)
    }

    /// Begins a change of the voter set, by one voter.
    pub fn begin_change(&mut self, set: VoterSet, now: Timestamp) {
        let from = self.round + 1;
        let since = now;
        self.next =
            Some(Change { set, since, from, have: BTreeSet::new(), grants: BTreeMap::new() });
    }
    /// The set that a change under way leads to.
    pub fn next_voters(&self) -> Option<&VoterSet> {
        self.next.as_ref().map(|next| &next.set)
    }
    /// Since when a change is under way.
    pub fn changing_since(&self) -> Option<Timestamp> {
        self.next.as_ref().map(|next| next.since)
    }
    /// Whether this holder has put a voter set of its own into force. From then on, no set that
    /// another holder left unfinished can gain a majority. Membership must not change before that
    /// (the bug in Raft's single-server changes: Ongaro, raft-dev, 2015).
    pub fn is_settled(&self) -> bool {
        self.settled
    }
    /// Records that a voter has persisted the new set.
    pub fn changed(&mut self, voter: &Member) {
        if let Some(next) = &mut self.next {
            next.have.insert(voter.clone());
        }
    }
    /// The new voter set, once it may come into force. That requires:
    ///
    /// - A majority of both sets has it, counting this node's own voter, which installs it last.
    /// - A majority of the new set has granted more than half a lease, in rounds sent since the
    ///   change began, and so knows the synchronous sets.
    ///
    /// A change therefore never costs the holder its lease, and an interrupted one leaves the old
    /// set in force. Until then only the old set counts. Majorities of two sets that differ by one
    /// voter always overlap (Ongaro's thesis, 4.1), so a claim under the new set meets a grant made
    /// under the old one.
    pub fn due(&self, now: Timestamp) -> Option<&VoterSet> {
        let next = self.next.as_ref()?;
        let has = |m: &&Member| **m == self.me || next.have.contains(m);
        let majority = |of: &VoterSet| of.members.iter().filter(has).count() >= of.majority();
        let until = granted_until(&next.grants, &next.set)?;
        let lasts = now + Span(self.terms.duration.0 / 2) < until;
        (majority(&self.voters) && majority(&next.set) && lasts).then_some(&next.set)
    }
    /// Puts the new set into force, once this node's own voter has installed it.
    pub fn take_force(&mut self) {
        let Some(Change { set, .. }) = self.next.take() else { return };
        self.grants.retain(|m, _| set.contains(m));
        (self.voters, self.settled) = (set, true);
    }
    fn has_majorities(&self, who: &BTreeSet<Member>) -> bool {
        let majority =
            |of: &VoterSet| who.iter().filter(|m| of.contains(m)).count() >= of.majority();
        majority(&self.voters) && self.next_voters().is_none_or(majority)
    }
    fn counts(&self, voter: &Member) -> bool {
        self.voters.contains(voter) || self.next_voters().is_some_and(|set| set.contains(voter))
    }
    /// The voter set in force.
    pub fn voters(&self) -> &VoterSet {
        &self.voters
    }

    /// Records a granted claim. The lease counts from when the claim was sent.
    pub fn granted(&mut self, voter: &Member, claim_sent: Timestamp) {
        self.note(voter, claim_sent + self.terms.duration);
    }

    /// The next renewal, to be sent to every voter including this node's own. `process` identifies
    /// the agent process, and `system` is the system identifier of its data.
    pub fn renew(
        &mut self,
        now: Timestamp,
        promoted: Option<TimelineHistory>,
        system: Option<u64>,
        process: u64,
    ) -> Renew {
        self.round += 1;
        self.sent.insert(self.round, now);
        while self.sent.len() > ROUNDS_MAX {
            self.sent.pop_first();
        }
        Renew {
            voters_version: self.voters.version,
            next_version: self.next_voters().map(|set| set.version),
            epoch: self.epoch,
            holder: self.me.clone(),
            round: self.round,
            duration: self.terms.duration,
            sync: self.sync.clone(),
            promoted,
            ends: None,
            trail: None,
            ended: false,
            system,
            process,
            durability_warning: self.durability_warning.clone(),
        }
    }

    /// When a round was sent, while its answers are outstanding.
    pub fn sent(&self, round: u64) -> Option<Timestamp> {
        self.sent.get(&round).copied()
    }

    /// Records a voter's acknowledgement. It counts only for this epoch and incarnation, from a
    /// voter of this set, and for a round that is still remembered. The grant runs from when that
    /// round was *sent*, for the lesser of the requested and the granted duration.
    pub fn ack(&mut self, ack: &Ack) {
        if ack.epoch != self.epoch || ack.holder != self.me || !self.counts(&ack.voter) {
            return;
        }
        if let Some(sent) = self.sent.get(&ack.round) {
            let until = *sent + Span(ack.duration.0.min(self.terms.duration.0));
            self.note(&ack.voter, until);
            if let Some(next) = self.next.as_mut().filter(|next| ack.round >= next.from) {
                let slot = next.grants.entry(ack.voter.clone()).or_insert(until);
                *slot = (*slot).max(until);
            }
        }
        if ack.round >= self.stage.0 {
            self.stage.1.insert(ack.voter.clone());
        }
    }

    fn note(&mut self, voter: &Member, until: Timestamp) {
        let slot = self.grants.entry(voter.clone()).or_insert(until);
        *slot = (*slot).max(until);
    }

    /// Until when a majority's grants last, and so until when writes may be acknowledged. `None` if
    /// a majority has never granted.
    pub fn held_until(&self) -> Option<Timestamp> {
        granted_until(&self.grants, &self.voters)
    }

    /// Whether it may acknowledge at `now`.
    pub fn holds(&self, now: Timestamp) -> bool {
        self.held_until().is_some_and(|until| now < until)
    }

    /// Whether this voter's grant is still valid at `now`.
    pub fn is_promised_by(&self, voter: &Member, now: Timestamp) -> bool {
        self.grants.get(voter).is_some_and(|until| now < *until)
    }

    /// The voters whose grant is still valid at `now`.
    pub fn promised_by(&self, now: Timestamp) -> Vec<NodeId> {
        self.grants.iter().filter(|(_, until)| now < **until).map(|(m, _)| m.node.clone()).collect()
    }
}

/// The latest time until which a majority of `set` has granted the lease.
fn granted_until(granted: &BTreeMap<Member, Timestamp>, set: &VoterSet) -> Option<Timestamp> {
    let of_set = granted.iter().filter(|(m, _)| set.contains(m));
    let mut ends: Vec<Timestamp> = of_set.map(|(_, until)| *until).collect();
    ends.sort_unstable_by(|a, b| b.cmp(a));
    ends.get(set.majority() - 1).copied()
}
