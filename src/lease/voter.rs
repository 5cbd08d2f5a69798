//! One voter: the lease that it has granted, and what it may grant next.
//!
//! Three rules here make two simultaneous holders impossible:
//!
//! - A grant is never shortened: `lease_until` never moves back for the same holder.
//! - A claim is granted only if every older grant has expired, was released, or is the claimant's.
//! - After a restart, the voter assumes that the longest lease it ever granted is still running.

use quorate_model::epoch_history::{EpochSync, ReleaseNotice, Testimony};
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::share::Shares;
use quorate_model::upgrade::UpgradeState;
use quorate_model::{
    DataMark, Epoch, Member, Position, Span, TimelineHistory, Timestamp, VoterSet,
};
use serde::{Deserialize, Serialize};

use crate::Terms;
use crate::duplicate_agents::AgentProcesses;
use crate::message::{Ack, Answer, ClaimRequest, Grant, Refusal, Renew, VoterChange};

/// A voter's durable state. It is fsynced before any reply that depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VoterRecord {
    /// This voter's identity.
    pub me: Member,
    /// The voter set; `None` until the first one is installed.
    pub voters: Option<VoterSet>,
    /// The highest epoch it voted in.
    pub epoch: Epoch,
    /// The node that it voted for in that epoch.
    pub holder: Option<Member>,
    /// Releases it has seen of the epochs in its history; each is final.
    pub released: Vec<ReleaseNotice>,
    /// The longest lease duration that it has ever granted.
    pub promised_max: Span,
    /// Epochs since (and with) the last one known to be won.
    pub history: Vec<EpochSync>,
    /// Voters that an override removed as powered off. Each stays listed until it rejoins.
    #[serde(default)]
    pub attested: Vec<Member>,
    /// The override that created this set accepted unknown data loss.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unknown_accepted: bool,
    /// The newest shares that it received, in a cluster with several writers, which has no votes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shares: Option<Shares>,
    /// The epoch that this node is claiming, or claimed and has not released. It is persisted
    /// before the claim is sent, and is not a vote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claimed: Option<Epoch>,
    /// The epoch that this node is handing over in a switchover, persisted before its database
    /// stops. If no successor takes over, the node resumes as primary, even after an agent restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handing: Option<Epoch>,
    /// The highest timeline that a manual promotion created above the epoch of the time. No epoch
    /// may use that number, because the server may have archived WAL under it.
    #[serde(default)]
    pub taken: Epoch,
    /// The identity and high-water mark of this node's data.
    #[serde(default)]
    pub data: DataMark,
    /// Two operators declared a node's data to be the history, and no later epoch has had writes.
    /// Which acknowledged commits that data lacks is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub history_signed: bool,
    /// The last epoch that the declaration covers. If `None`, only a message from a promoted winner
    /// ends the declaration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_over: Option<Epoch>,
    /// How often this record was written; it never falls unless the store was restored.
    #[serde(default)]
    pub writes: u64,
    /// The highest write count seen from each peer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub known: Vec<(Member, u64)>,
    /// Its part in the last major upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Box<UpgradeState>>,
}

impl VoterRecord {
    /// An empty record, which belongs to no cluster.
    pub fn new(me: Member) -> Self {
        Self {
            me,
            voters: None,
            epoch: Epoch(0),
            holder: None,
            released: Vec::new(),
            promised_max: Span::ZERO,
            history: Vec::new(),
            attested: vec![],
            unknown_accepted: false,
            shares: None,
            claimed: None,
            handing: None,
            taken: Epoch(0),
            data: DataMark::default(),
            history_signed: false,
            signed_over: None,
            writes: 0,
            known: vec![],
            upgrade: None,
        }
    }
    /// The highest write count seen from this peer; 0 if none.
    pub fn known_writes(&self, peer: &Member) -> u64 {
        self.known.iter().find(|(m, _)| m == peer).map_or(0, |(_, n)| *n)
    }
    /// Records a peer's write count, keeping the highest. Returns whether the record changed.
    pub(crate) fn know_writes(&mut self, peer: &Member, writes: u64) -> bool {
        match self.known.iter_mut().find(|(m, _)| m.node == peer.node) {
            Some((m, n)) if m == peer => {
                let news = writes > *n;
                *n = writes.max(*n);
                news
            }
            Some(other) => {
                *other = (peer.clone(), writes);
                true
            }
            None => {
                self.known.push((peer.clone(), writes));
                self.known.sort();
                true
            }
        }
    }
    /// Whether the epoch it voted in was released by the holder it voted for.
    pub fn is_released(&self) -> bool {
        self.release().is_some()
    }
    /// The release of the epoch that it voted in, if any.
    pub(crate) fn release(&self) -> Option<&ReleaseNotice> {
        self.holder.as_ref().and_then(|holder| self.released_by(self.epoch, holder))
    }
    /// The notice with which `holder` released `epoch`, if any.
    pub fn released_by(&self, epoch: Epoch, holder: &Member) -> Option<&ReleaseNotice> {
        let exact = self.released.iter().find(|r| r.epoch == epoch && r.holder == *holder);
        let entry = |h: &&EpochSync| h.epoch == epoch && h.holder == *holder;
        let written = || self.history.iter().find(entry).is_some_and(|h| h.promoted);
        let covering = || self.released.iter().find(|r| r.covers(epoch, holder) && !written());
        exact.or_else(covering)
    }
    /// The last epoch that is known to have had writes, or in which this node may have written.
    /// Releasing an epoch also releases this node's epochs after that one.
    pub fn written_last(&self) -> Epoch {
        let written =
            |h: &&EpochSync| h.promoted || h.holder == self.me && h.won && !self.is_unwritten(h);
        self.history.iter().filter(written).map(|h| h.epoch).max().unwrap_or_default()
    }
    /// Whether the winner released this epoch without writing in it.
    fn is_unwritten(&self, entry: &EpochSync) -> bool {
        let reply = self.released_by(entry.epoch, &entry.holder).is_some_and(|r| !r.promoted);
        reply && !entry.promoted
    }
    /// The highest epoch that this node has released. Epoch numbers are never reused.
    pub fn given_back(&self) -> Epoch {
        let own = self.released.iter().filter(|r| r.holder == self.me);
        own.map(|r| r.epoch).max().unwrap_or_default()
    }
    /// Whether the epoch it voted in is known to have been won by the one it voted for.
    pub fn is_won(&self) -> bool {
        self.history
            .iter()
            .any(|h| h.epoch == self.epoch && Some(&h.holder) == self.holder.as_ref() && h.won)
    }
    /// The last entry known to be won.
    pub fn last_won(&self) -> Option<&EpochSync> {
        self.history.iter().rev().find(|h| h.won)
    }
    /// The entry of the last primary: the last won epoch that was not released without writes.
    /// Later winners that never wrote do not count.
    pub fn last_held(&self) -> Option<&EpochSync> {
        self.history.iter().rev().find(|h| h.won && !self.is_unwritten(h))
    }
    /// The timeline that a winner is known to have created, because it reported so or is this node.
    pub fn won_timeline(&self) -> Option<&TimelineHistory> {
        let reply = |epoch| self.history.iter().any(|h| h.promoted && h.epoch == epoch);
        let opened = |line: &&TimelineHistory| {
            let epoch = Epoch(line.timeline.into());
            reply(epoch) || self.is_opened_by(&self.me, epoch)
        };
        self.data.history.as_ref().filter(opened)
    }
    /// Whether `member` won `epoch`, and so owns the timeline with that number.
    pub fn is_opened_by(&self, member: &Member, epoch: Epoch) -> bool {
        self.history.iter().any(|h| h.epoch == epoch && h.won && h.holder == *member)
    }
    /// Installs a voter set. A node that rejoins is evidently running, so its attested power-off is
    /// dropped.
    fn set_voters(&mut self, set: &VoterSet) {
        self.unknown_accepted &= self.voters.as_ref() == Some(set);
        self.voters = Some(set.clone());
        self.attested.retain(|gone| set.on(&gone.node).is_none());
    }
    /// Clears the operators' declarations, which cover only earlier epochs.
    fn clear_declarations(&mut self) {
        (self.unknown_accepted, self.history_signed, self.signed_over) = (false, false, None);
        self.data.pardoned = false;
    }
    fn record_release(&mut self, notice: &ReleaseNotice) -> bool {
        let old = self.history.iter().any(|h| h.promoted && notice.epoch < h.epoch);
        if old || self.released_by(notice.epoch, &notice.holder).is_some() {
            return false;
        }
        self.released.push(notice.clone());
        self.released.sort();
        self.compact(notice);
        true
    }
    /// Drops the epochs and releases that `notice` covers, so that epochs without writes do not
    /// accumulate.
    fn compact(&mut self, notice: &ReleaseNotice) {
        self.history.retain(|h| h.promoted || !notice.covers(h.epoch, &h.holder));
        let left = |r: &ReleaseNotice| {
            self.history.iter().any(|h| h.epoch == r.epoch && h.holder == r.holder)
        };
        let kept: Vec<ReleaseNotice> = self
            .released
            .iter()
            .filter(|r| r.promoted || !notice.covers(r.epoch, &r.holder) || left(r))
            .cloned()
            .collect();
        self.released = kept;
    }
    fn record_epoch(&mut self, mut entry: EpochSync) {
        let same = |h: &&EpochSync| (h.epoch, &h.holder) == (entry.epoch, &entry.holder);
        if let Some(before) = self.history.iter().find(same).cloned() {
            entry.merge(&before);
        }
        self.history.retain(|h| {
            (h.epoch, &h.holder) != (entry.epoch, &entry.holder)
                && !(entry.promoted && h.epoch < entry.epoch)
        });
        self.history.push(entry);
        self.history.sort();
        if let Some(closed) = self.history.iter().rev().find(|h| h.promoted).map(|h| h.epoch) {
            self.released.retain(|r| r.epoch >= closed);
        }
    }
}

/// The state of the local database when a claim arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Local {
    /// No process of a database that could accept writes remains here.
    pub not_writable: bool,
    /// Whether the server is detached from its upstream.
    pub cut: Cut,
    /// Its WAL is on the timeline of an epoch that may have been won, but nothing proves who wrote
    /// it.
    pub unproved_timeline: bool,
}

/// Whether a node is detached from its upstream, and so cannot acknowledge the old primary's
/// commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cut {
    /// It may still be streaming.
    Not,
    /// It is durably detached, and its WAL then ended at this position.
    At(Position),
    /// No server is running (a witness, or a stopped database), and the end of the WAL is unknown.
    Nothing,
}

impl Cut {
    fn position(self) -> Option<Position> {
        match self {
            Cut::At(position) => Some(position),
            Cut::Not | Cut::Nothing => None,
        }
    }
}

/// A voter: its durable record and its current lease grant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Voter {
    record: VoterRecord,
    terms: Terms,
    lease_until: Timestamp,
    /// Set after a restart, while the current grant is only assumed.
    presumed: bool,
    speakers: AgentProcesses,
}

/// A reply that may be sent only after the record has been made durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[must_use = "persist the record, then send the reply"]
pub struct DurableReply<T> {
    /// What to make durable first; `None` when nothing changed.
    pub persist: Option<VoterRecord>,
    /// The reply to send afterwards.
    pub reply: T,
}

impl Voter {
    /// A voter that starts with `record`, read from disk at `now`. If it has ever granted a lease,
    /// that grant is assumed to run for its full length from `now` (the blackout).
    pub fn restore(record: VoterRecord, terms: Terms, now: Timestamp) -> Self {
        let presumed =
            record.promised_max > Span::ZERO && !record.is_released() && !planted(Bug::NoBlackout);
        let lease_until = if presumed {
            now + record.promised_max + terms.grace_for(record.promised_max)
        } else {
            now
        };
        Self { record, terms, lease_until, presumed, speakers: AgentProcesses::default() }
    }

    /// The durable part.
    pub fn record(&self) -> &VoterRecord {
        &self.record
    }
    /// Time until its lease grant expires; zero if the lease was released.
    pub fn lease_left(&self, now: Timestamp) -> Span {
        if self.record.is_released() { Span::ZERO } else { now.until(self.lease_until) }
    }
    /// When its lease grant expires.
    pub fn lease_until(&self) -> Timestamp {
        self.lease_until
    }

    /// Stores newer shares, and returns the record to persist.
    pub fn keep_shares(&mut self, shares: Shares) -> VoterRecord {
        self.record.shares = Some(shares);
        self.record.clone()
    }

    /// Installs the first voter set. Refused if another set is installed (use `change`), or if this
    /// incarnation is not in it.
    pub fn install(&mut self, set: VoterSet) -> DurableReply<Result<(), Refusal>> {
        if self.record.voters.as_ref() == Some(&set) {
            return DurableReply { persist: None, reply: Ok(()) };
        }
        if let Some(have) = &self.record.voters {
            return refuse(Refusal::UnknownIdentity {
                why: format!(
                    "voter set version {} is already installed on this node",
                    have.version
                ),
            });
        }
        if !set.contains(&self.record.me) {
            return refuse(Refusal::UnknownIdentity {
                why: format!("the proposed voter set does not contain {:?}", self.record.me),
            });
        }
        self.record.set_voters(&set);
        DurableReply { persist: Some(self.record.clone()), reply: Ok(()) }
    }

    /// Applies a holder's change of the voter set. It is accepted from this voter's own holder, or
    /// from the winner of a newer epoch if no other grant is running. A node without a set accepts
    /// one that includes it.
    pub fn change(
        &mut self,
        now: Timestamp,
        change: &VoterChange,
    ) -> DurableReply<Result<(), Refusal>> {
        let Some(have) = &self.record.voters else { return self.install(change.set.clone()) };
        if *have == change.set {
            return DurableReply { persist: None, reply: Ok(()) };
        }
        let own = change.epoch == self.record.epoch
            && self.record.holder.as_ref() == Some(&change.holder);
        let newer = change.epoch > self.record.epoch;
        if self.record.released_by(change.epoch, &change.holder).is_some() {
            return refuse(Refusal::Released { epoch: change.epoch });
        }
        if !own && !newer {
            return refuse(self.newer_epoch_refusal());
        }
        if newer && let Err(refusal) = self.check_no_other_grant(now, &change.holder) {
            return refuse(refusal);
        }
        if change.set.version <= have.version {
            return refuse(Refusal::UnknownIdentity {
                why: format!(
                    "voter set version {} is already installed on this node",
                    have.version
                ),
            });
        }
        self.record.set_voters(&change.set);
        DurableReply { persist: Some(self.record.clone()), reply: Ok(()) }
    }

    /// Removes voters that two operators attest to be powered off. This is the only change that
    /// needs no holder. `unknown_accepted` means that they also accepted unknown data loss. The
    /// caller has checked the signatures. Refused while a grant to another node is running, because
    /// that node may still be primary despite the attestation.
    pub fn remove_attested(
        &mut self,
        now: Timestamp,
        left: &VoterSet,
        gone: &[Member],
        unknown_accepted: bool,
    ) -> DurableReply<Result<(), Refusal>> {
        let non_member = |why: String| refuse(Refusal::UnknownIdentity { why });
        let Some(have) = &self.record.voters else {
            return non_member("this node has no voter set".into());
        };
        // A peer may have sent the same set before the command arrived, but only the command
        // carries the attestation.
        if have != left && have.version >= left.version {
            return non_member(format!(
                "the override creates voter set version {}, but this node already has version {}",
                left.version, have.version
            ));
        }
        if !left.contains(&self.record.me) {
            return non_member(
                "this node is not in the voter set that the override creates".into(),
            );
        }
        if let Some(dropped) = have.members.iter().find(|m| !left.contains(m) && !gone.contains(m))
        {
            return non_member(format!(
                "{} would stop voting, but is not attested to be powered off",
                dropped.node
            ));
        }
        let me = self.record.me.clone();
        if let Err(granted) = self.check_no_other_grant(now, &me) {
            return refuse(granted);
        }
        let before = self.record.clone();
        self.record.set_voters(left);
        self.record.attested.extend(gone.iter().cloned());
        self.record.attested.sort();
        self.record.attested.dedup();
        self.record.unknown_accepted = unknown_accepted;
        DurableReply {
            persist: (self.record != before).then(|| self.record.clone()),
            reply: Ok(()),
        }
    }

    /// Records a renewal on a node that has no vote, so that it can follow the holder. It grants nothing.
    /// Returns whether the renewal is of the newest epoch.
    pub fn observe(&mut self, now: Timestamp, renew: &Renew) -> DurableReply<bool> {
        let before = self.record.clone();
        let is_same = (renew.epoch, Some(&renew.holder)) == (before.epoch, before.holder.as_ref());
        let is_current = (is_same || renew.epoch > before.epoch)
            && before.released_by(renew.epoch, &renew.holder).is_none();
        if is_current {
            self.record_renewal(now, renew);
        }
        DurableReply {
            persist: (self.record != before).then(|| self.record.clone()),
            reply: is_current,
        }
    }

    fn record_renewal(&mut self, now: Timestamp, renew: &Renew) {
        let newer = renew.epoch > self.record.epoch;
        // A majority granted the winner's claim, so its data defines the cluster's system
        // identifier. Data that replaces it later in the epoch does not.
        if newer || self.record.data.system.is_none() {
            self.record.data.system = renew.system.or(self.record.data.system);
        }
        if let Some(line) = &renew.promoted {
            self.record.clear_declarations();
            self.record.data.history = Some(line.clone());
            if renew.holder == self.record.me {
                self.record.data.own = Some(line.timeline);
            }
        }
        self.record.epoch = renew.epoch;
        self.record.holder = Some(renew.holder.clone());
        self.record.promised_max = self.record.promised_max.max(renew.duration);
        // Only a promotion closes earlier epochs. An epoch that was won but had no writes proves
        // nothing about them.
        let promoted = renew.promoted.is_some();
        let known = self.record.history.iter().any(|h| {
            h.epoch == renew.epoch
                && h.holder == renew.holder
                && h.won
                && h.promoted >= promoted
                && h.sync.number >= renew.sync.number
                && h.durability_warning.number >= renew.durability_warning.number
        });
        if !known {
            self.record.record_epoch(renew.won());
        }
        self.grant_lease(now, renew.duration, newer);
    }

    /// Handles a renewal. It is granted to this voter's own holder, or to the holder of a newer
    /// epoch (only a winner renews) if no grant to another holder is running.
    pub fn renew(&mut self, now: Timestamp, renew: &Renew) -> DurableReply<Result<Ack, Refusal>> {
        let own =
            renew.epoch == self.record.epoch && self.record.holder.as_ref() == Some(&renew.holder);
        // While its own holder changes the set, versions may differ.
        let mine = self.record.voters.as_ref().map_or(0, |v| v.version);
        let next = renew.next_version == Some(mine);
        let version = if own || next { mine } else { renew.voters_version };
        if let Err(refusal) = self.knows(version, &renew.holder) {
            return refuse(refusal);
        }
        if self.record.released_by(renew.epoch, &renew.holder).is_some() {
            return refuse(Refusal::Released { epoch: renew.epoch });
        }
        let newer = renew.epoch > self.record.epoch;
        if !own && !newer {
            return refuse(self.newer_epoch_refusal());
        }
        if newer && let Err(refusal) = self.check_no_other_grant(now, &renew.holder) {
            return refuse(refusal);
        }
        let patience = self.terms.promise();
        if !self.speakers.receive(now, &renew.holder, renew.process, patience) {
            return refuse(Refusal::Twice { who: renew.holder.node.clone() });
        }
        let before = self.record.clone();
        self.record_renewal(now, renew);
        let ack = Ack {
            voter: self.record.me.clone(),
            holder: renew.holder.clone(),
            epoch: renew.epoch,
            round: renew.round,
            duration: renew.duration,
            writes: self.record.writes,
            serves: None,
        };
        DurableReply {
            persist: (self.record != before).then(|| self.record.clone()),
            reply: Ok(ack),
        }
    }

    /// Answers whether a claim would be granted, without changing anything.
    pub fn ask(&self, now: Timestamp, claim: &ClaimRequest, local: Local) -> Answer {
        Answer {
            voter: self.record.me.clone(),
            epoch: self.record.epoch,
            holder: self.record.holder.clone(),
            refusal: self.would_grant(now, claim, local).err(),
            reported: self.testimony(claim.epoch, local),
        }
    }

    /// This voter's evidence about the epochs before `before`, and about its WAL.
    fn testimony(&self, before: Epoch, local: Local) -> Testimony {
        let history = self.record.history.iter().filter(|h| h.epoch < before);
        Testimony {
            restarted: false,
            renewal: None,
            taken: self.record.taken,
            position: local.cut.position(),
            history: history.cloned().collect(),
            released: self.record.released.clone(),
            unproved_timeline: local.unproved_timeline,
            history_signed: self.record.history_signed,
            not_writable: local.not_writable,
        }
    }

    fn newer_epoch_refusal(&self) -> Refusal {
        Refusal::NewerEpoch { epoch: self.record.epoch, of: self.record.holder.clone() }
    }

    /// Whether a claim would be granted now, apart from detaching from the upstream.
    pub fn would_grant(
        &self,
        now: Timestamp,
        claim: &ClaimRequest,
        local: Local,
    ) -> Result<(), Refusal> {
        self.check_claim_voter_set(&claim.voters, &claim.candidate)?;
        if let Some(floor) = claim.voters.override_floor().filter(|floor| claim.epoch <= *floor) {
            return Err(Refusal::NewerEpoch { epoch: floor, of: None });
        }
        let again = claim.epoch == self.record.epoch
            && self.record.holder.as_ref() == Some(&claim.candidate)
            && self.speakers.is_last(&claim.candidate, claim.process);
        if claim.epoch <= self.record.epoch && !again {
            return Err(self.newer_epoch_refusal());
        }
        if self.record.released_by(claim.epoch, &claim.candidate).is_some() {
            return Err(Refusal::Released { epoch: claim.epoch });
        }
        let released_now = claim.released.iter().any(|r| {
            r.epoch == self.record.epoch
                && Some(&r.holder) == self.record.holder.as_ref()
                && self.is_credible(now, r)
        });
        if !released_now {
            self.check_no_other_grant(now, &claim.candidate)?;
        }
        let old_holder_here =
            self.record.holder.as_ref().is_some_and(|h| h.node == self.record.me.node);
        if old_holder_here && claim.candidate.node != self.record.me.node && !local.not_writable {
            return Err(Refusal::NotStoppedHere);
        }
        Ok(())
    }

    /// Handles a claim. A grant guarantees that this node no longer supports the old holder, so the
    /// server must be detached first: on [`Refusal::Cutting`] the caller detaches it and retries.
    /// When the current holder bumps its epoch, its standbys stay attached.
    pub fn claim(
        &mut self,
        now: Timestamp,
        claim: &ClaimRequest,
        local: Local,
    ) -> DurableReply<Result<Grant, Refusal>> {
        if let Err(refusal) = self.would_grant(now, claim, local) {
            return refuse(refusal);
        }
        if !self.speakers.receive(now, &claim.candidate, claim.process, self.terms.promise()) {
            return refuse(Refusal::Twice { who: claim.candidate.node.clone() });
        }
        let climb = self.is_holder(now, &claim.candidate);
        if local.cut == Cut::Not && !climb && !planted(Bug::NoCut) {
            return refuse(Refusal::Cutting);
        }
        let before = self.record.clone();
        let again = claim.epoch == self.record.epoch;
        for notice in &claim.released {
            if self.is_credible(now, notice) {
                self.record.record_release(notice);
            }
        }
        // The claim's set is at least as new as this voter's, or the claim was refused above.
        self.record.set_voters(&claim.voters);
        self.record.epoch = claim.epoch;
        self.record.holder = Some(claim.candidate.clone());
        self.record.promised_max = self.record.promised_max.max(claim.duration);
        if !again {
            self.record.record_epoch(EpochSync {
                epoch: claim.epoch,
                holder: claim.candidate.clone(),
                sync: claim.sync.clone(),
                won: false,
                promoted: false,
                durability_warning: claim.durability_warning.clone(),
            });
        }
        self.grant_lease(now, claim.duration, !climb && !again);
        let grant = Grant {
            voter: self.record.me.clone(),
            epoch: claim.epoch,
            candidate: claim.candidate.clone(),
            reported: self.testimony(claim.epoch, local),
            writes: self.record.writes,
        };
        DurableReply {
            persist: (self.record != before).then(|| self.record.clone()),
            reply: Ok(grant),
        }
    }

    /// Handles a release, which is final and is persisted first. The reply is true if it ended this
    /// voter's own grant. A release from another process than the one that renews counts only after
    /// the grant has expired: it may come from a copy of the holder's host, where no server is
    /// running.
    pub fn release(&mut self, now: Timestamp, notice: &ReleaseNotice) -> DurableReply<bool> {
        let mine = notice.holder == self.record.me && self.record.claimed == Some(notice.epoch);
        if mine {
            self.record.claimed = None;
        }
        let news = self.is_credible(now, notice) && self.record.record_release(notice);
        DurableReply {
            persist: (news || mine).then(|| self.record.clone()),
            reply: news && self.record.is_released(),
        }
    }

    fn is_credible(&self, now: Timestamp, notice: &ReleaseNotice) -> bool {
        let frees =
            self.record.epoch == notice.epoch || notice.covers(self.record.epoch, &notice.holder);
        let running =
            frees && self.record.holder.as_ref() == Some(&notice.holder) && now < self.lease_until;
        !running || self.speakers.is_last(&notice.holder, notice.process)
    }

    /// Stores the data's identity and high-water mark. Only a rebuild lowers the mark.
    pub fn note_data(&mut self, mark: DataMark) -> VoterRecord {
        self.record.data = mark;
        self.record.clone()
    }

    pub fn note_upgrade(&mut self, state: UpgradeState) -> VoterRecord {
        self.record.upgrade = Some(Box::new(state));
        self.record.clone()
    }

    /// Records that a manual promotion created this timeline. `None` if the number is already too
    /// low for a future epoch.
    pub fn note_taken(&mut self, number: Epoch) -> Option<VoterRecord> {
        let news = number > self.record.taken.max(self.record.epoch);
        if news {
            self.record.taken = number;
        }
        news.then(|| self.record.clone())
    }

    /// Records that this node is about to claim `epoch`. Persist the record before sending the
    /// claim.
    pub fn begin_claim(&mut self, epoch: Epoch) -> VoterRecord {
        self.record.claimed = Some(epoch);
        self.record.clone()
    }

    /// Records that this node is about to stop for a switchover. Persist the record before
    /// stopping.
    pub fn begin_hand_over(&mut self, epoch: Epoch) -> VoterRecord {
        self.record.handing = Some(epoch);
        self.record.clone()
    }

    /// Cancels the handover, because this node stays primary. `None` if none was in progress.
    pub fn end_hand_over(&mut self) -> Option<VoterRecord> {
        self.record.handing.take().map(|_| self.record.clone())
    }

    /// Records two operators' declaration of the history, which also accepts unknown data loss.
    /// `over` is the last epoch that it covers, if known.
    pub fn take_history(&mut self, mark: DataMark, over: Option<Epoch>) -> VoterRecord {
        self.record.data = mark;
        self.record.history_signed = true;
        self.record.signed_over = over;
        self.record.unknown_accepted = true;
        self.record.clone()
    }

    /// Records a peer's write count, and returns whether it changed. This alone need not be
    /// persisted.
    pub fn know_writes(&mut self, peer: &Member, writes: u64) -> bool {
        self.record.know_writes(peer, writes)
    }

    /// Increments the write count, and returns the record to persist.
    pub fn count_write(&mut self) -> VoterRecord {
        self.record.writes += 1;
        self.record.clone()
    }

    /// Learns won epochs from another voter. This grants nothing, but keeps a former primary from
    /// assuming that it was the last one.
    pub fn learn(&mut self, history: &[EpochSync]) -> DurableReply<()> {
        let before = self.record.clone();
        for entry in history.iter().filter(|e| e.won && !planted(Bug::ReclaimsAtAnyLoss)) {
            let closed = self.record.history.iter().any(|h| h.promoted && h.epoch > entry.epoch)
                || !entry.promoted && self.record.is_unwritten(entry);
            let known = self.record.history.iter().any(|h| {
                h.epoch == entry.epoch
                    && h.holder == entry.holder
                    && h.won
                    && h.promoted >= entry.promoted
            });
            // The history declaration ends with the next epoch that has writes, whichever voter
            // reports it.
            let after = self.record.signed_over.is_some_and(|over| entry.epoch > over);
            if entry.promoted && self.record.history_signed && after {
                self.record.clear_declarations();
            }
            if !closed && !known {
                self.record.record_epoch(entry.clone());
            }
        }
        DurableReply { persist: (self.record != before).then(|| self.record.clone()), reply: () }
    }

    /// Learns the timeline that an epoch's winner created, from any node that the winner told. From
    /// then on, WAL with that timeline and those switch points counts as the winner's, whatever its
    /// source.
    pub fn learn_line(&mut self, line: &TimelineHistory) -> DurableReply<()> {
        let known = self.record.data.history.as_ref().is_some_and(|l| l.timeline >= line.timeline);
        // The operators' history declaration stands until a later winner has written.
        let news = !known && !self.record.history_signed;
        if news {
            self.record.data.history = Some(line.clone());
        }
        DurableReply { persist: news.then(|| self.record.clone()), reply: () }
    }

    /// Records that this node has won `epoch`, so that it can continue after a restart. `opens`
    /// means that its promotion will create the timeline with that number.
    pub fn mark_won(&mut self, epoch: Epoch, opens: bool) -> DurableReply<()> {
        let before = self.record.clone();
        if opens {
            self.record.data.own = u32::try_from(epoch.0).ok();
        }
        if let Some(entry) = self
            .record
            .history
            .iter()
            .find(|h| h.epoch == epoch && h.holder == self.record.me)
            .cloned()
        {
            self.record.record_epoch(EpochSync { won: true, ..entry });
            self.record.claimed = None;
        }
        DurableReply { persist: (self.record != before).then(|| self.record.clone()), reply: () }
    }

    /// Whether `holder` has this voter's current lease grant.
    pub fn is_holder(&self, now: Timestamp, holder: &Member) -> bool {
        self.record.holder.as_ref() == Some(holder)
            && !self.record.is_released()
            && (now < self.lease_until)
    }

    fn check_no_other_grant(&self, now: Timestamp, candidate: &Member) -> Result<(), Refusal> {
        if self.record.is_released() || now >= self.lease_until {
            return Ok(());
        }
        // Renewals are not persisted, but grants and changes of holder are. So even after a
        // restart, the running grant belongs to the recorded holder.
        if self.record.holder.as_ref() == Some(candidate) {
            return Ok(());
        }
        let to = if self.presumed { None } else { self.record.holder.clone() };
        Err(Refusal::Promised { to, left: now.until(self.lease_until) })
    }

    fn grant_lease(&mut self, now: Timestamp, duration: Span, to_another: bool) {
        let until = now + duration + self.terms.grace_for(duration);
        self.lease_until = if to_another { until } else { self.lease_until.max(until) };
        self.presumed = false;
    }

    /// Checks a claimant's voter set: it must not be older than this voter's, and must contain both
    /// nodes. A new set that a majority of the old one has cannot be bypassed, because every
    /// majority of the old set includes a voter that refuses.
    fn check_claim_voter_set(&self, set: &VoterSet, candidate: &Member) -> Result<(), Refusal> {
        let non_member = |why: String| Err(Refusal::UnknownIdentity { why });
        match &self.record.voters {
            None => return non_member(format!("{} has no voter set yet", self.record.me.node)),
            Some(mine) if mine.version > set.version => {
                return non_member(format!(
                    "the claimant has voter set version {}, this node has {}",
                    set.version, mine.version
                ));
            }
            Some(_) => {}
        }
        match [&self.record.me, candidate].into_iter().find(|m| !set.contains(m)) {
            Some(missing) => non_member(format!("{missing:?} is not in the voter set")),
            None => Ok(()),
        }
    }

    /// Adopts a newer voter set received from any peer. Only nodes that are not the holder call
    /// this. Only a holder or an override creates sets, and the next claim must carry the newest
    /// one. A node without a set adopts one that includes it, in case it was down when it was
    /// readmitted.
    ///
    /// A set that excludes this voter is accepted only from its holder, which sends it once it is
    /// in force; until then this voter's grants still count. A set created by an override is
    /// accepted immediately from any peer, so that a removed voter whose power returns is a
    /// non-member before its blackout ends, and grants nothing. Existing grants are still honoured.
    pub fn receive_set(&mut self, set: &VoterSet) -> DurableReply<()> {
        let within = set.contains(&self.record.me);
        let newer = self.record.voters.as_ref().map_or(within, |mine| {
            let overrides = |of: &VoterSet| VoterSet::overrides_of(of.version);
            mine.version < set.version && (within || overrides(set) > overrides(mine))
        });
        if newer {
            self.record.set_voters(set);
        }
        DurableReply { persist: newer.then(|| self.record.clone()), reply: () }
    }

    fn knows(&self, version: u64, other: &Member) -> Result<(), Refusal> {
        let non_member = |why: String| Err(Refusal::UnknownIdentity { why });
        let Some(set) = &self.record.voters else {
            return non_member(format!("{} has no voter set yet", self.record.me.node));
        };
        if set.version != version {
            return non_member(format!(
                "the sender has voter set version {version}, this node has {}",
                set.version
            ));
        }
        if !set.contains(&self.record.me) {
            return non_member(format!("{:?} is not in the voter set", self.record.me));
        }
        if !set.contains(other) {
            return non_member(format!("{other:?} is not in the voter set"));
        }
        Ok(())
    }
}

fn refuse<T>(refusal: Refusal) -> DurableReply<Result<T, Refusal>> {
    DurableReply { persist: None, reply: Err(refusal) }
}
