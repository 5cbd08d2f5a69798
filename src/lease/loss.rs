//! Assesses data loss from the voters' evidence. The plane uses this to forecast the loss from
//! reports, and the candidate to compute it from grants.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::epoch_history::{EpochSync, ReleaseNotice, Testimony};
use quorate_model::estimate::LagEstimate;
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::loss::LossAssessment;
use quorate_model::wording::{Basis, Excluded};
use quorate_model::{Capabilities, Epoch, Lsn, Member, NodeId, Position, SyncSet, VoterSet};

/// A final position is the start of the shutdown checkpoint record. A standby that received the
/// record is at most this many bytes further (a `CheckPoint` of 88 bytes, plus headers).
const CHECKPOINT_RECORD_MAX: u64 = 256;

/// The evidence for one data-loss assessment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LossCalculation {
    voters: VoterSet,
    candidate: Member,
    /// Whether the candidate has a database. If so, it has every commit that it acknowledged in an
    /// epoch that is still open.
    has_data: bool,
    /// The evidence of each voter that granted, or could grant.
    testimonies: BTreeMap<Member, Testimony>,
    /// Epochs known from other sources than grants.
    known: Vec<EpochSync>,
    /// Releases known from other sources than grants. Each is final.
    released: Vec<ReleaseNotice>,
    /// No claim was sent yet: the evidence is what the grants would contain.
    forecast: bool,
    /// The commits that a proof based on standbys does not cover.
    unsynchronised: Excluded,
    /// What the database guarantees.
    database: Capabilities,
    /// The candidate's own late polls in this boot of its host do not count against its WAL.
    excused_boot: Option<String>,
}

impl LossCalculation {
    /// An empty assessment for a candidate that is collecting grants.
    pub(crate) fn new(
        voters: VoterSet,
        candidate: Member,
        has_data: bool,
        released: Vec<ReleaseNotice>,
    ) -> Self {
        let reply = BTreeMap::new();
        let known = vec![];
        let unsynchronised = Excluded::Unsynchronised;
        let database = Capabilities::default();
        Self {
            voters,
            candidate,
            has_data,
            testimonies: reply,
            known,
            released,
            forecast: false,
            unsynchronised,
            database,
            excused_boot: None,
        }
    }

    /// An empty assessment for a candidate that has not claimed yet. `known` lists the known
    /// epochs, including those reported by voters that are now unreachable.
    pub fn forecast(
        voters: VoterSet,
        candidate: Member,
        has_data: bool,
        known: Vec<EpochSync>,
    ) -> Self {
        Self { known, forecast: true, ..Self::new(voters, candidate, has_data, vec![]) }
    }

    /// Adds the primary's count of commits whose synchronous wait was cancelled; `None` if unknown.
    #[must_use]
    pub fn counting(self, cancelled: Option<u32>) -> Self {
        Self { unsynchronised: Excluded::Counted { cancelled }, ..self }
    }

    /// Assesses a database with these capabilities, instead of PostgreSQL's.
    #[must_use]
    pub fn of_database(self, database: Capabilities) -> Self {
        Self { database, ..self }
    }

    /// Adds a voter's evidence. Non-members are ignored.
    pub fn receive(&mut self, voter: Member, reply: Testimony) {
        if self.voters.contains(&voter) {
            self.testimonies.insert(voter, reply);
        }
    }

    /// The voter set.
    pub(crate) fn voters(&self) -> &VoterSet {
        &self.voters
    }

    /// Each voter's evidence.
    pub fn reported(&self) -> &BTreeMap<Member, Testimony> {
        &self.testimonies
    }

    fn entries(&self) -> impl Iterator<Item = &EpochSync> {
        self.testimonies.values().flat_map(|reply| &reply.history).chain(&self.known)
    }

    /// Epochs that may have been won and that no later promotion has closed: those from the last
    /// epoch with writes on, except any that cannot have reached a majority.
    pub(super) fn open_epochs(&self) -> Vec<EpochSync> {
        let seen = self.seen();
        let written = |e: &&EpochSync| e.promoted || self.has_wal_on_timeline(e.epoch);
        let closed = seen.iter().filter(written).map(|e| e.epoch).max();
        seen.into_iter().filter(|e| closed.is_none_or(|c| e.epoch >= c)).collect()
    }

    /// The open epochs, except those released without writes. A failed claim says nothing about a
    /// former primary's WAL.
    fn written_epochs(&self) -> Vec<EpochSync> {
        let mut open = self.open_epochs();
        open.retain(|e| !self.is_unwritten(e));
        open
    }

    /// The minimum number of members of `set` that have every commit that was acknowledged, or that
    /// becomes visible once the candidate is promoted. A commit that was still waiting when its
    /// server stopped is in the WAL, so a client that checks again finds it. `None` if unknown.
    pub fn confirmed_on(&self, set: &SyncSet) -> Option<usize> {
        if self.is_incomplete() || self.testimonies.values().any(|g| g.history_signed) {
            return None;
        }
        // The holder and `k` standbys had each commit. Assume that they include every node that is
        // not in `set`, having been removed or reinstalled.
        let left = |before: &SyncSet, holder: &Member| {
            let others = before.members.iter().filter(|m| !set.members.contains(m)).count();
            (before.k + usize::from(set.members.contains(holder))).saturating_sub(others)
        };
        // A commit that was still waiting is only certain to be on the holder.
        let seen = |holder: &Member| usize::from(set.members.contains(holder));
        let least = |e: EpochSync| match self.unknown_if_warned(&e) {
            Some(_) => None,
            None => {
                let each = e.sync.sets.iter().map(|before| left(before, &e.holder));
                each.min().map(|confirmed| confirmed.min(seen(&e.holder)))
            }
        };
        let each: Option<Vec<usize>> = self.written_epochs().into_iter().map(least).collect();
        each?.into_iter().min()
    }

    /// Every epoch in any granter's history that may have been won, including those closed by a
    /// later epoch with writes.
    pub(super) fn seen(&self) -> Vec<EpochSync> {
        let mut seen: BTreeMap<(Epoch, Member), EpochSync> = BTreeMap::new();
        for entry in self.entries() {
            let slot =
                seen.entry((entry.epoch, entry.holder.clone())).or_insert_with(|| entry.clone());
            slot.merge(entry);
        }
        let unreported = self.voters.members.len() - self.testimonies.len();
        seen.into_values()
            .filter(|e| {
                let voted = |reply: &&Testimony| {
                    reply.history.iter().any(|h| h.epoch == e.epoch && h.holder == e.holder)
                };
                e.won
                    || self.has_wal_on_timeline(e.epoch)
                    || self.testimonies.values().filter(voted).count() + unreported
                        >= self.voters.majority()
            })
            .collect()
    }

    /// Whether a granter has WAL on this epoch's timeline. That proves the epoch had writes, even
    /// if its winner never reported so.
    fn has_wal_on_timeline(&self, epoch: Epoch) -> bool {
        let line = |g: &Testimony| g.position.is_some_and(|p| u64::from(p.timeline) == epoch.0);
        self.testimonies
            .values()
            .any(|g| (!g.unproved_timeline || planted(Bug::UnprovedTimeline)) && line(g))
    }

    pub(super) fn released(&self, entry: &EpochSync) -> Option<&ReleaseNotice> {
        let reported = self.testimonies.values().flat_map(|reply| &reply.released);
        let all = || reported.clone().chain(&self.released);
        // A later release covers this epoch only if no voter has seen writes in it.
        let written = entry.promoted || self.has_wal_on_timeline(entry.epoch);
        let covering = || all().find(|r| !written && r.covers(entry.epoch, &entry.holder));
        all().find(|r| r.epoch == entry.epoch && r.holder == entry.holder).or_else(covering)
    }

    /// Whether the holder released this epoch with its server still running, as a standby.
    pub(super) fn was_demoted(&self, entry: &EpochSync) -> bool {
        self.database.demotes_in_place
            && self.released(entry).is_some_and(|release| release.final_position.is_some())
    }

    /// Whether the holder reports no writes in this epoch and no voter has seen any. The report
    /// alone is not enough, because the holder's data may be an older copy.
    pub(super) fn is_unwritten(&self, entry: &EpochSync) -> bool {
        let seen = entry.promoted || self.has_wal_on_timeline(entry.epoch);
        !seen && self.released(entry).is_some_and(|r| !r.promoted)
    }

    /// Members of the synchronous set that granted and know where their WAL ends. One that does not
    /// know could hold an acknowledged write unnoticed.
    fn sync_grants<'a>(&'a self, set: &'a SyncSet) -> impl Iterator<Item = &'a Member> {
        self.testimonies
            .iter()
            .filter(|(voter, reply)| set.members.contains(voter) && reply.position.is_some())
            .map(|(voter, _)| voter)
    }

    /// Every set that may be in force is fenced.
    pub(super) fn is_sync_fenced(&self, entry: &EpochSync) -> bool {
        let fenced = |set: &SyncSet| {
            set.fence_needs().is_some_and(|needs| self.sync_grants(set).count() >= needs)
        };
        !entry.sync.sets.is_empty() && entry.sync.sets.iter().all(fenced)
    }

    /// The first set that is not fenced.
    fn first_unfenced_set<'a>(&self, entry: &'a EpochSync) -> Option<&'a SyncSet> {
        entry
            .sync
            .sets
            .iter()
            .find(|set| set.fence_needs().is_none_or(|needs| self.sync_grants(set).count() < needs))
    }

    /// Grants received and grants needed for the first set that is not fenced.
    pub(super) fn fence_grant_counts(&self, entry: &EpochSync) -> Option<(usize, usize)> {
        let set = self.first_unfenced_set(entry)?;
        Some((self.sync_grants(set).count(), set.fence_needs()?))
    }

    /// Whether an override removed voters, and no promotion since has closed the epochs that only
    /// they may know.
    pub(super) fn is_incomplete(&self) -> bool {
        let closed = self.entries().filter(|e| e.promoted).map(|e| e.epoch).max();
        self.voters
            .override_floor()
            .is_some_and(|floor| closed.is_none_or(|closed| closed <= floor))
    }

    pub(super) fn best(&self) -> Option<(NodeId, Position)> {
        self.sources().map(|(node, p)| (node.clone(), p)).max_by_key(|(_, p)| *p)
    }

    /// Granters whose WAL may be used. A former primary on a diverged timeline is left out once its
    /// standbys' grants prove that its extra WAL was never acknowledged, because that WAL cannot
    /// continue the candidate's. Under a durability warning the grants prove nothing.
    fn sources(&self) -> impl Iterator<Item = (&NodeId, Position)> {
        let own = self.own_position();
        let open = self.written_epochs();
        self.testimonies.iter().filter_map(move |(voter, reply)| {
            let usable = self.database.fetches || *voter == self.candidate;
            let position = reply.position.filter(|_| usable)?;
            let alone = open.iter().any(|e| {
                let shown = e.durability_warning.why.is_none() && self.is_sync_fenced(e);
                e.holder == *voter && e.holder != self.candidate && shown
            });
            let ahead = own.is_some_and(|own| position.timeline > own.timeline);
            (!(alone && ahead)).then_some((&voter.node, position))
        })
    }

    /// The data-loss assessment from the voters' evidence alone: the worst over all epochs that may
    /// have had writes.
    pub fn loss(&self) -> LossAssessment {
        let reply = self.testimonies.len();
        let needed = self.voters.majority();
        if reply < needed {
            let voters = self.voters.members.len();
            let forecast = self.forecast;
            return Basis::TooFew { reported: reply, voters, needed, forecast }.unknown();
        }
        if self.is_incomplete() {
            return Basis::Overridden.unknown();
        }
        if self.testimonies.values().any(|g| g.history_signed) {
            return Basis::HistorySigned.unknown();
        }
        let reached = self.best().map(|(_, p)| p.timeline);
        let unproved = |(_, reply): &(&Member, &Testimony)| {
            reply.unproved_timeline
                && reply.position.is_some_and(|p| Some(p.timeline) == reached)
                && !planted(Bug::UnprovedTimeline)
        };
        if let Some((voter, _)) = self.testimonies.iter().find(unproved) {
            let node = voter.node.clone();
            let timeline = reached.unwrap_or_default();
            return Basis::UnprovedTimeline { node, timeline }.unknown();
        }
        self.known_loss()
    }

    /// Whether the candidate may resume although its data loss is unknown: its own late polls since its
    /// host booted are the only reason, and no granter has more WAL.
    pub fn lacks_only_polls(&self, boot: &str) -> bool {
        let Some(own) = self.own_position() else { return false };
        let mut positions = self.testimonies.values().filter_map(|reply| reply.position);
        let excused = Self { excused_boot: Some(boot.into()), ..self.clone() };
        positions.all(|other| other <= own || ends_within_next_record(other, own))
            && excused.loss().within(0)
    }

    /// [`Self::loss`], with an estimate that also covers the WAL that these positions prove was written.
    pub fn loss_knowing(&self, written: impl Iterator<Item = Position>) -> LossAssessment {
        let loss = self.loss();
        let (Some(mut estimate), Some((_, reached)), Some(last)) =
            (loss.estimate(), self.best(), self.written_epochs().pop())
        else {
            return loss;
        };
        let ends = written.filter(|end| end.timeline == reached.timeline);
        let known = ends.map(|end| end.lsn.bytes_since(reached.lsn));
        estimate.bytes = known.fold(estimate.bytes, u64::max);
        estimated(last.holder.node, estimate)
    }

    /// The assessment from the granters' evidence, ignoring voters that an override removed.
    pub fn known_loss(&self) -> LossAssessment {
        let accounts = self.open_epochs().into_iter().filter_map(|entry| self.loss_of(&entry));
        let weight = |assessment: &LossAssessment| match assessment {
            LossAssessment::None { .. } => (0, 0),
            LossAssessment::AtMost { bytes, .. } => (1, *bytes),
            LossAssessment::Unknown { estimate, .. } => (2, u64::from(estimate.is_none())),
        };
        accounts.max_by_key(weight).unwrap_or_else(|| Basis::NeverWritten.proves(vec![], &[]))
    }

    /// The assessment of one epoch; `None` if nothing can have been acknowledged in it.
    fn loss_of(&self, entry: &EpochSync) -> Option<LossAssessment> {
        let release = self.released(entry);
        if self.is_unwritten(entry) {
            return None;
        }
        if !self.database.durable_writes {
            return Some(self.loss_from_memory(entry, release));
        }
        let holder = entry.holder.node.clone();
        let forecast = self.forecast;
        let by_its_log = |basis: Basis| {
            let by = vec![entry.holder.node.clone()];
            let is_excused = entry.holder == self.candidate
                && self.excused_boot.is_some()
                && self.excused_boot == entry.durability_warning.late_in_boot;
            Some(
                loss_from_own_wal_warning(entry)
                    .filter(|_| !is_excused)
                    .unwrap_or_else(|| basis.proves(by, &excluded(entry, None))),
            )
        };
        if entry.holder == self.candidate {
            if !self.has_data {
                return Some(Basis::DataGone { holder }.unknown());
            }
            return by_its_log(Basis::OwnLog { holder, epoch: entry.epoch });
        }
        let reached = self.best().map(|(_, p)| p);
        // WAL beyond the final position means that the server was started again after its release.
        let beyond = |end: &Position| {
            let after = |p: Position| {
                p.timeline == end.timeline && p.lsn.bytes_since(end.lsn) > CHECKPOINT_RECORD_MAX
            };
            self.testimonies.values().filter_map(|reply| reply.position).any(after)
        };
        let end = release.and_then(|r| r.final_position).filter(|end| !beyond(end));
        if let Some((end, reached)) = end.zip(reached) {
            let missing = end.lsn.bytes_since(reached.lsn);
            // A clean stop ends the WAL with a checkpoint that every connected standby receives
            // before the server exits.
            let short = reached.timeline != end.timeline || missing > 0;
            if short && self.unknown_if_warned(entry).is_none() && self.is_sync_fenced(entry) {
                return Some(self.none_by_grants(entry));
            }
            return Some(if reached.timeline == end.timeline && missing == 0 {
                let by = vec![holder.clone()];
                Basis::StoppedCleanly { holder, end }.proves(by, &[Excluded::Unlogged])
            } else if reached.timeline == end.timeline {
                Basis::StoppedAhead { holder, end, reached }.bounds(missing)
            } else {
                Basis::StoppedElsewhere { holder, end, reached }.unknown()
            });
        }
        let fenced = self.is_sync_fenced(entry);
        if fenced && self.unknown_if_warned(entry).is_none() {
            return Some(self.none_by_grants(entry));
        }
        // The holder flushed every commit before acknowledging it, and a candidate with less WAL
        // fetches the rest.
        let own = self.testimonies.get(&entry.holder).and_then(|g| g.position);
        let has_all = |(own, reached): (Position, Position)| {
            own.timeline == reached.timeline && own.lsn <= reached.lsn
        };
        if own.zip(reached).is_some_and(has_all) {
            return by_its_log(Basis::HolderGrants { holder, forecast });
        }
        if fenced {
            return Some(self.none_by_grants(entry));
        }
        let Some((count, needs)) = self.fence_grant_counts(entry) else {
            return Some(self.asynchronous_loss(entry));
        };
        let lacks =
            |m: &&Member| self.testimonies.get(m).is_none_or(|reply| reply.position.is_none());
        let members = self.first_unfenced_set(entry).into_iter().flat_map(|set| set.members.iter());
        let missing = members.filter(lacks).map(|m| m.node.clone()).collect();
        Some(Basis::StandbysMissing { holder, missing, count, needs, forecast }.unknown())
    }

    /// The assessment of an epoch whose commits waited for no standby. Every majority has a voter that
    /// granted the last renewal that extended the lease, but only if all of its voters remember theirs.
    fn asynchronous_loss(&self, entry: &EpochSync) -> LossAssessment {
        let holder = entry.holder.node.clone();
        let renewals = || self.testimonies.values().filter_map(|reply| reply.renewal.as_ref());
        let is_asynchronous = entry.sync.sets.iter().all(|set| set.k == 0);
        let newest = renewals().max_by_key(|renewal| renewal.order).filter(|_| is_asynchronous);
        let Some((newest, (_, reached))) = newest.zip(self.best()) else {
            return Basis::Asynchronous { holder }.unknown();
        };
        let estimate = match &newest.trail {
            _ if newest.order.0 != entry.epoch => Err("it has not renewed its lease as primary"),
            _ if renewals().count() < self.voters.majority() => Err(
                "a voter has restarted since the last lease renewal, or lacks accept_estimated_loss",
            ),
            Some(trail) => trail.estimate(reached),
            None => Err(
                "its last lease renewal had no position (that needs accept_estimated_loss, and 0.10.0 on every voter)",
            ),
        };
        match estimate {
            Ok(estimate) => estimated(holder, estimate),
            Err(why) => Basis::Unestimated { holder, why: why.into() }.unknown(),
        }
    }

    /// The assessment of an epoch whose writes were acknowledged from memory. Only the final position
    /// proves anything: a restarted server has older data, even if it was the primary.
    fn loss_from_memory(
        &self,
        entry: &EpochSync,
        release: Option<&ReleaseNotice>,
    ) -> LossAssessment {
        let holder = entry.holder.node.clone();
        match release.and_then(|release| release.final_position).zip(self.own_position()) {
            Some((end, own)) if own.timeline == end.timeline && own.lsn >= end.lsn => {
                let by = vec![holder.clone()];
                Basis::HandedOver { holder, offset: end.lsn.0 }.proves(by, &[])
            }
            Some((end, own)) if own.timeline == end.timeline => {
                Basis::HandedOverAhead { holder, end: end.lsn.0, reached: own.lsn.0 }
                    .bounds(end.lsn.bytes_since(own.lsn))
            }
            _ => Basis::InMemory { holder, wait: self.safe_wait(entry) }.unknown(),
        }
    }

    /// The smallest number of replicas that makes a write safe if that many acknowledged it: one more
    /// than the replicas that may have something the candidate lacks. `None` if no number does.
    fn safe_wait(&self, entry: &EpochSync) -> Option<usize> {
        // On an earlier timeline, the candidate may lack writes of earlier epochs.
        let own = self.own_position().filter(|own| u64::from(own.timeline) == entry.epoch.0)?;
        // A replica that is not a member counts for WAIT too.
        if entry.durability_warning.why.is_some() || !entry.durability_warning.excluded.is_empty() {
            return None;
        }
        let is_covered = |replica: &&Member| {
            let reply = self.testimonies.get(*replica).filter(|reply| !reply.restarted);
            reply.and_then(|reply| reply.position).is_some_and(|position| position <= own)
        };
        // The voters include replicas that were added during the epoch.
        let listed = entry.sync.sets.iter().flat_map(|set| set.members.iter());
        let with_data = |voter: &&Member| {
            self.testimonies.get(*voter).is_none_or(|reply| reply.position.is_some())
        };
        let others =
            self.voters.members.iter().filter(with_data).filter(|voter| **voter != entry.holder);
        let replicas: BTreeSet<&Member> = listed.chain(others).collect();
        let unknown = replicas.iter().filter(|replica| !is_covered(replica)).count();
        (unknown < replicas.len()).then_some(unknown + 1)
    }

    fn none_by_grants(&self, entry: &EpochSync) -> LossAssessment {
        if let Some(unknown) = self.unknown_if_warned(entry) {
            return unknown;
        }
        let set = entry.sync.sets.last().cloned().unwrap_or_default();
        let by: Vec<NodeId> = self.sync_grants(&set).map(|voter| voter.node.clone()).collect();
        let k = set.k;
        let of = set.members.len();
        let forecast = self.forecast;
        let basis = Basis::StandbysGrant { k, of, by: by.clone(), forecast };
        basis.proves(by, &excluded(entry, Some(self.unsynchronised.clone())))
    }

    /// An unknown loss if the epoch has a durability warning. A warning about earlier epochs is
    /// ignored once a granter's WAL on this timeline reaches the LSN at which the epoch began.
    fn unknown_if_warned(&self, entry: &EpochSync) -> Option<LossAssessment> {
        let has = |until: Lsn| {
            let of_its_line = |p: &Position| u64::from(p.timeline) == entry.epoch.0;
            let reached = self.best().map(|(_, p)| p).filter(of_its_line);
            reached.is_some_and(|p| p.lsn >= until)
        };
        let shown = entry.durability_warning.is_of_before()
            && entry.durability_warning.until.is_some_and(has);
        unknown_if_warned(entry).filter(|_| !shown)
    }

    /// The end of the claimant's WAL, as reported in its own grant.
    pub(crate) fn own_position(&self) -> Option<Position> {
        self.testimonies.get(&self.candidate).and_then(|g| g.position)
    }
}

/// Whether a standby's WAL may exceed a crashed primary's only by an incomplete record. The WAL writer
/// flushes whole pages, but recovery ends with the last whole record.
fn ends_within_next_record(standby: Position, primary: Position) -> bool {
    const PAGE_BYTES: u64 = 8 << 10;
    const RECORD_BYTES_MAX: u64 = 1 << 20;
    standby.timeline == primary.timeline
        && standby.lsn.0.is_multiple_of(PAGE_BYTES)
        && standby.lsn.bytes_since(primary.lsn) <= RECORD_BYTES_MAX
}

fn estimated(holder: NodeId, estimate: LagEstimate) -> LossAssessment {
    let why = Basis::Estimated { holder, lag: estimate.to_string() }.to_string();
    LossAssessment::Unknown { why, estimate: Some(estimate) }
}

/// The writes that the assessment of this epoch does not cover.
fn excluded(entry: &EpochSync, besides: Option<Excluded>) -> Vec<Excluded> {
    let listed =
        entry.durability_warning.excluded.iter().cloned().map(|whose| Excluded::ByPolicy { whose });
    listed.chain(besides).chain([Excluded::Unlogged]).collect()
}

/// An unknown loss if the holder sent a durability warning for this epoch.
fn unknown_if_warned(entry: &EpochSync) -> Option<LossAssessment> {
    let reply = entry.durability_warning.why.clone()?;
    Some(
        Basis::WithWarning {
            holder: entry.holder.node.clone(),
            epoch: entry.epoch,
            reported: reply.into(),
        }
        .unknown(),
    )
}

/// As `doubted`, but only for a warning that covers the holder's own WAL.
fn loss_from_own_wal_warning(entry: &EpochSync) -> Option<LossAssessment> {
    unknown_if_warned(entry).filter(|_| entry.durability_warning.own_log)
}

pub(super) fn list(names: &[&str]) -> String {
    if names.is_empty() { "none yet".into() } else { names.join(", ") }
}
