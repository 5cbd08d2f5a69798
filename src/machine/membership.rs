//! The primary changes the voter set, one node at a time.
//!
//! A node leaves the synchronous set before the voter set, and joins in the opposite order. A new
//! voter set is in force once majorities of both sets have saved it and a majority of the new set
//! grants the lease. Until then the old set counts. Each step is derived from the current state, so
//! lost or duplicated messages do no harm.
//!
//! Hellos carry newer sets too. A node without a set takes one that includes it, so a node that was
//! readmitted while down learns of it. A bootstrap node that has such a set does not bootstrap. If
//! too few other standbys could acknowledge commits, a replaced node leaves the voter set first, and
//! its replacement takes its place in the synchronous set immediately.

use std::collections::BTreeMap;

use quorate_lease::{Holder, Refusal, VoterChange};
use quorate_messages::PeerMessage;
use quorate_model::command::{OverrideRequest, VoterRequest};
use quorate_model::{Member, NodeId, Span, Timestamp, VoterSet};

use crate::synchronous_set::without;
use crate::{Effect, LeaseState, Machine, Met, Output};

/// A change that is not in force after this time is reverted. This covers voters that respond but
/// do not accept it.
const CHANGE_MAX: Span = Span::secs(10);

/// How often a change is resent.
const RESEND: Span = Span::millis(100);

/// A node is reachable if it answered a hello within this time. Hellos go out with heartbeats.
pub(super) const REACHABLE_WITHIN: Span = Span::millis(2_500);

/// A membership change that the primary was asked to make.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MembershipChange {
    instruction: VoterRequest,
    resend: Timestamp,
    /// Why the change is waiting; empty if it is progressing.
    pub(super) waits: String,
}

impl Machine {
    /// Accepts a membership command, unless it is out of date or unsafe.
    pub(super) fn accept_membership_change(
        &mut self,
        now: Timestamp,
        instruction: VoterRequest,
    ) -> Result<(), String> {
        let LeaseState::Holding { holder, promoted: Some(_), stopping: None, .. } =
            &self.lease_state
        else {
            return Err("only the primary can change the voter set".into());
        };
        if instruction.cluster != self.setup.cluster {
            return Err(format!("the command is for cluster {}", instruction.cluster));
        }
        if self.membership_change.as_ref().is_some_and(|w| w.instruction == instruction) {
            return Ok(());
        }
        // A waiting change that has done nothing yet can be superseded: the new command may replace
        // the node that it waits for.
        let joint = |m: &Member| {
            let sets = &holder.sync().sets;
            sets.iter().any(|s| s.members.contains(m))
                && !sets.iter().all(|s| s.members.contains(m))
        };
        // A joint stage may predate the change. Only one that involves the change's own member
        // shows that it has begun.
        let begun = |change: &MembershipChange| {
            let added = change.instruction.add.as_ref().filter(|m| holder.voters().contains(m));
            holder.next_voters().is_some()
                || change.instruction.remove.iter().chain(added).any(joint)
        };
        // A change can also be superseded if it needs a write that no remaining standby can
        // acknowledge.
        let stuck = |change: &MembershipChange| {
            let stops = |gone| !self.commits_continue_without(now, &holder.sync_set(), gone);
            let removal =
                change.instruction.remove.as_ref().is_some_and(|gone| joint(gone) && stops(gone));
            let sets = &holder.sync().sets;
            let nobody = sets.len() > 1 && !sets.iter().any(|set| self.confirmed(now, set));
            holder.next_voters().is_none() && (removal || nobody)
        };
        if let Some(change) = self.membership_change.as_ref().filter(|w| begun(w) && !stuck(w)) {
            return Err(format!(
                "another change is in progress: {}",
                change.instruction.describe()
            ));
        }
        if holder.voters().version != instruction.from_version {
            return Err(format!(
                "the command is out of date: it is for voter set version {}, the current version \
                 is {}",
                instruction.from_version,
                holder.voters().version
            ));
        }
        if let Some(remove) = &instruction.remove {
            if *remove == self.setup.me {
                return Err("the primary cannot remove itself: switch over first".into());
            }
            if !holder.voters().contains(remove) {
                return Err(format!("{} is not in the voter set", remove.node));
            }
            if instruction.add.is_none() && holder.voters().members.len() <= 2 {
                let why =
                    "a single remaining voter could never add another: add or readmit a node first";
                return Err(format!("{}: {why}", remove.node));
            }
            let sync = holder.sync_set();
            let confirms = sync.members.contains(remove) && instruction.add.is_none();
            if confirms && self.sync_set().members.len() <= sync.k {
                let why = "fewer standbys would remain than commits wait for: lower \
                           synchronous_standbys first";
                return Err(format!("{}: {why}", remove.node));
            }
            if confirms && !self.commits_continue_without(now, &sync, remove) {
                return Err(format!(
                    "{}: commits wait for {} standbys, and too few of the remaining ones are \
                     streaming: bring one back, readmit or add one first",
                    remove.node, sync.k
                ));
            }
        }
        if let Some(add) = &instruction.add
            && !self.setup.nodes.contains(&add.node)
        {
            return Err(format!("{} is not in the cluster file", add.node));
        }
        if let Some(add) =
            instruction.add.as_ref().filter(|add| self.setup.non_voting.contains(&add.node))
        {
            return Err(format!("{} has voting: false in the cluster file", add.node));
        }
        if let (None, Some(add)) = (&instruction.remove, &instruction.add)
            && !holder.voters().contains(add)
        {
            let mut next = holder.voters().clone();
            next.members.insert(add.clone());
            if let Some(why) = too_few_grants(&self.met, holder, &next, now) {
                return Err(format!(
                    "{}: {why}; remove or readmit an unreachable voter first",
                    add.node
                ));
            }
        }
        self.membership_change =
            Some(MembershipChange { instruction, resend: now, waits: String::new() });
        Ok(())
    }

    /// Takes the next step of a requested or unfinished change.
    pub(super) fn advance_membership(&mut self, now: Timestamp, output: &mut Output) {
        if !matches!(
            self.lease_state,
            LeaseState::Holding { promoted: Some(_), stopping: None, .. }
        ) {
            self.membership_change = None;
            self.received.clear();
            return;
        }
        if self.attempt.is_some() || self.is_paused() {
            return;
        }
        self.take_force(now, output);
        if self.revert_stuck_change(now, output) {
            return;
        }
        let LeaseState::Holding { holder, .. } = &self.lease_state else { return };
        let (voters, sync, stage) =
            (holder.voters().clone(), holder.sync_set(), holder.sync().clone());
        let joint = stage.sets.len() > 1;
        self.update_lagging_voters(now, &voters, output);
        let wanted = self.desired_sync_set(now, &sync);
        // Commits take priority over a waiting change: finish a leftover stage and add standbys
        // that have returned.
        let blocked = || !self.confirmed(now, &sync) && self.confirmed(now, &wanted);
        if self.membership_change.is_none() && (joint || wanted != sync)
            || self.membership_change.is_some() && blocked()
        {
            self.drive_sync(now, &wanted, output);
            return;
        }
        let Some(change) = &mut self.membership_change else { return };
        change.waits.clear();
        let instruction = change.instruction.clone();
        if let Some(gone) = &instruction.remove {
            let confirms = stage.sets.iter().any(|s| s.members.contains(gone));
            // If too few standbys would remain, add the replacement first, so that nothing waits
            // for the departed node.
            if confirms
                && (instruction.add.is_none() || self.commits_continue_without(now, &sync, gone))
            {
                self.drive_sync(now, &without(&sync, gone), output);
                return;
            }
            if voters.contains(gone) {
                self.drive_voters(now, |set| _ = set.members.remove(gone), output);
                return;
            }
        }
        if let Some(new) = &instruction.add {
            if !voters.contains(new) {
                self.drive_voters(now, |set| _ = set.members.insert(new.clone()), output);
                return;
            }
            // In a fallback, a new standby is added once it streams.
            let replaces =
                instruction.remove.as_ref().is_some_and(|gone| sync.members.contains(gone));
            let is_standby = !self.setup.witnesses.contains(&new.node) && *new != self.setup.me;
            let is_wanted = self.sync_set().members.contains(new) && !self.is_fallback(&sync);
            let confirms = is_standby && (replaces || is_wanted);
            if confirms && (joint || !sync.members.contains(new)) {
                let mut target = sync.clone();
                target.members.insert(new.clone());
                target.members.retain(|m| instruction.remove.as_ref() != Some(m));
                // The new node must be cloned first, which may take hours, so k is raised only once
                // that many stream. If the cluster file has lowered k, that applies immediately.
                target.k = target.k.min(target.members.len()).min(self.setup.synchronous_standbys);
                self.drive_sync(now, &target, output);
                return;
            }
        }
        output.effects.push(Effect::Note(format!(
            "done: {}; voter set version {}",
            instruction.describe(),
            voters.version
        )));
        output.effects.push(Effect::Report);
        self.membership_change = None;
    }

    /// Reverts a change that cannot come into force because too few of the new set can grant, since
    /// it would block all other changes. The previous set is reissued under a newer version. As
    /// with any single-voter change, a claim under the abandoned set reaches a voter that has the
    /// reissued one.
    fn revert_stuck_change(&mut self, now: Timestamp, output: &mut Output) -> bool {
        let LeaseState::Holding { holder, .. } = &mut self.lease_state else { return false };
        let Some((next, since)) = holder.next_voters().zip(holder.changing_since()) else {
            return false;
        };
        if next.members == holder.voters().members {
            return false;
        }
        let late = || {
            let why = format!("too few of the new voters have saved it after {CHANGE_MAX}");
            (now.since(since) > CHANGE_MAX).then_some(why)
        };
        let Some(why) = too_few_grants(&self.met, holder, next, now).or_else(late) else {
            return false;
        };
        let version = next.next_version(holder.epoch());
        let set = VoterSet { version, members: holder.voters().members.clone() };
        holder.begin_change(set.clone(), now);
        self.complaint = format!("the voter set change was reverted: {why}");
        output.effects.push(Effect::Note(self.complaint.clone()));
        self.membership_change = None;
        self.send_voter_set(set, output);
        true
    }

    /// One step towards another voter set.
    fn drive_voters(
        &mut self,
        now: Timestamp,
        change: impl FnOnce(&mut VoterSet),
        output: &mut Output,
    ) {
        let LeaseState::Holding { holder, .. } = &mut self.lease_state else { return };
        if holder.next_voters().is_none() {
            let mut next = holder.voters().clone();
            if holder.is_settled() {
                change(&mut next);
            }
            if let Some(why) = too_few_grants(&self.met, holder, &next, now) {
                if let Some(membership_change) = &mut self.membership_change {
                    membership_change.waits = format!("the change waits: {why}");
                }
                return;
            }
            let newest = self
                .voter
                .record()
                .voters
                .as_ref()
                .filter(|v| v.version > next.version)
                .unwrap_or(holder.voters());
            next.version = newest.next_version(holder.epoch());
            holder.begin_change(next, now);
        } else if self.membership_change.as_ref().is_some_and(|w| now < w.resend) {
            return;
        }
        let Some(set) = holder.next_voters().cloned() else { return };
        if let Some(membership_change) = &mut self.membership_change {
            membership_change.resend = now + RESEND;
        }
        self.send_voter_set(set, output);
    }

    /// Sends the new set to its members. A leaving voter keeps granting the lease until the set is
    /// in force.
    fn send_voter_set(&mut self, set: VoterSet, output: &mut Output) {
        let LeaseState::Holding { holder, .. } = &self.lease_state else { return };
        let to: Vec<NodeId> = set.members.iter().map(|m| m.node.clone()).collect();
        let message = VoterChange { epoch: holder.epoch(), holder: self.setup.me.clone(), set };
        for peer in to.into_iter().filter(|peer| *peer != self.setup.me.node) {
            output.effects.push(Effect::Send(peer, PeerMessage::Change(message.clone())));
        }
    }

    /// Puts a new set into force when it is ready. This node's own voter saves it last, so that an
    /// agent that restarts earlier continues with the set that was in force.
    fn take_force(&mut self, now: Timestamp, output: &mut Output) {
        let LeaseState::Holding { holder, .. } = &mut self.lease_state else { return };
        let Some(set) = holder.due(now).filter(|_| self.saves).cloned() else { return };
        let version = set.version;
        let others = set.members != holder.voters().members;
        let message = VoterChange { epoch: holder.epoch(), holder: self.setup.me.clone(), set };
        let reported = self.voter.change(now, &message);
        Self::persist(output, reported.persist);
        if reported.reply.is_err() {
            return;
        }
        holder.take_force();
        let counts = |m: &Member| !self.restored.contains(m);
        if others && holder.voters().members.iter().all(counts) {
            // A restored voter has left, or a reverted change went through after all.
            self.complaint.clear();
        }
        output.effects.push(Effect::Note(format!("voter set version {version} is in force")));
        output.effects.push(Effect::Report);
        // Also tell a removed node that it no longer votes.
        self.broadcast(&PeerMessage::Change(message), output);
    }

    /// Resends the voter set to voters that missed a change. A voter that saved a change which
    /// never came into force gets the current set under a newer version.
    fn update_lagging_voters(&mut self, now: Timestamp, voters: &VoterSet, output: &mut Output) {
        if now < self.straggle_at || self.membership_change.is_some() {
            return;
        }
        self.straggle_at = now + Span(RESEND.0 * 5);
        let behind = |met: &&Met| {
            voters.contains(&met.member) && met.version > 0 && met.version != voters.version
        };
        let newest = self.met.values().filter(behind).map(|met| met.version).max();
        let LeaseState::Holding { holder, .. } = &mut self.lease_state else { return };
        // A node that was offline when it was removed learns of that from the primary.
        let left = |met: &&Met| met.version > 0 && met.version < voters.version;
        if holder.is_settled() && holder.next_voters().is_none() {
            let set = holder.voters().clone();
            let message = VoterChange { epoch: holder.epoch(), holder: self.setup.me.clone(), set };
            let to = self.met.iter().filter(|(_, met)| left(met));
            output.effects.extend(
                to.map(|(n, _)| Effect::Send(n.clone(), PeerMessage::Change(message.clone()))),
            );
        }
        // Resend a pending change until it is in force, because messages may be lost.
        let under_way = holder.next_voters().map(|set| set.version);
        let Some(newest) = newest.or(under_way) else { return };
        if newest > voters.version && holder.next_voters().is_none() {
            let seen = VoterSet { version: newest, members: voters.members.clone() };
            let set = VoterSet { version: seen.next_version(holder.epoch()), ..seen };
            holder.begin_change(set, now);
        }
        let set = holder.next_voters().unwrap_or(voters).clone();
        self.send_voter_set(set, output);
    }

    /// Notes that a voter saved the new set, and renews immediately to get its grant.
    pub(super) fn voter_changed(&mut self, now: Timestamp, voter: &Member, version: u64) {
        if let LeaseState::Holding { holder, renew_at, .. } = &mut self.lease_state
            && holder.next_voters().is_some_and(|next| next.version == version)
        {
            holder.changed(voter);
            *renew_at = now;
        }
    }

    /// Removes voters that two operators attested as powered off. The caller has checked the
    /// signatures.
    pub(super) fn remove_attested(
        &mut self,
        now: Timestamp,
        instruction: &OverrideRequest,
        output: &mut Output,
    ) -> Result<(), String> {
        if instruction.cluster != self.setup.cluster {
            return Err(format!("the override is for cluster {}", instruction.cluster));
        }
        let message = self.voter.remove_attested(
            now,
            &instruction.left,
            &instruction.remove,
            instruction.accept_unknown_loss,
        );
        Self::persist(output, message.persist);
        message.reply.map_err(|refusal: Refusal| refusal.to_string())?;
        output.effects.push(Effect::Note(format!("OVERRIDE: {}", instruction.describe())));
        output.effects.push(Effect::Report);
        Ok(())
    }
}

/// Why `next` could not come into force; `None` if it could. That needs grants from a majority of
/// it, and later changes would wait for them. A joining node has granted nothing yet, so it counts
/// if it is reachable.
fn too_few_grants(
    all_met: &BTreeMap<NodeId, Met>,
    holder: &Holder,
    next: &VoterSet,
    now: Timestamp,
) -> Option<String> {
    let counts = |m: &&Member| {
        let met = all_met.get(&m.node).filter(|_| !holder.voters().contains(m));
        holder.is_promised_by(m, now)
            || met.is_some_and(|met| met.member == **m && now.since(met.at) <= REACHABLE_WITHIN)
    };
    let granted = next.members.iter().filter(counts).count();
    (granted < next.majority()).then(|| {
        format!(
            "{} of the {} voters in the new set must grant the lease, but only {granted} are \
             available",
            next.majority(),
            next.members.len()
        )
    })
}
