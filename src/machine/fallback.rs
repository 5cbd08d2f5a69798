//! Which standbys a primary wants in its synchronous set, and what it falls back to without them.
//!
//! The wanted standbys are those outside the primary's failure domain. A fallback is an ordinary change of
//! the set. It is therefore stored at a majority before the database uses it, and every later claim knows
//! that the wanted standbys may lack commits.
//!
//! If a standby's agent is unreachable too, the primary falls back in half the usual time. With
//! `remote_apply`, only replay counts as an acknowledgement. A new primary starts in fallback if its
//! wanted standbys are gone. A role's own `synchronous_commit = local` raises a durability warning
//! even then, because its sessions may outlast the fallback.
//!
//! A candidate chooses the set of its claim from the peers that answered since the last renewal.

use quorate_model::command::CommitAloneRequest;
use quorate_model::protection::{Domain, Fallback, stall_limit};
use quorate_model::{Member, Members, Span, SyncSet, Timestamp};

use crate::{Attempt, Goal, LeaseState, Machine, Output, Reason};

/// A claim counts on a standby whose agent answered within this. It exceeds the interval of hellos in an
/// idle cluster.
const ANSWERED_WITHIN: Span = Span::secs(5);

impl Machine {
    pub(super) fn voter_members(&self) -> impl Iterator<Item = &Member> {
        self.voter.record().voters.iter().flat_map(|voters| voters.members.iter())
    }

    /// The other voters that have a database.
    fn standbys(&self) -> impl Iterator<Item = &Member> {
        self.voter_members().filter(|member| {
            let node = &member.node;
            let setup = &self.setup;
            *node != setup.me.node
                && !setup.witnesses.contains(node)
                && !setup.non_voting.contains(node)
        })
    }

    /// The wanted synchronous set. If no voter outside this node's domain is left, as after an override,
    /// that is all standbys. It stays empty while the only one is being replaced.
    pub(super) fn sync_set(&self) -> SyncSet {
        let is_remote = |member: &&Member| !self.setup.neighbours.contains(&member.node);
        let mut members: Members = self.standbys().filter(is_remote).cloned().collect();
        if self.setup.protection.across == Domain::Node
            || members.is_empty() && self.membership_change.is_none()
        {
            members = self.standbys().cloned().collect();
        }
        let k = self.setup.synchronous_standbys.min(members.len());
        SyncSet { members, k }
    }

    /// Whether `set` protects less than the wanted set.
    pub(super) fn is_fallback(&self, set: &SyncSet) -> bool {
        let wanted = self.sync_set();
        let has_neighbour = set.members.iter().any(|m| self.setup.neighbours.contains(&m.node));
        let is_short = self.setup.protection.falls_back() && set.k < wanted.k;
        is_short || has_neighbour && self.setup.protection.across != Domain::Node
    }

    pub(super) fn stall(&self, member: &Member) -> Option<Span> {
        self.resource.stalls.iter().find(|(node, _)| *node == member.node).map(|(_, stall)| *stall)
    }

    /// Whether `member` has owed an acknowledgement for too long. Without its agent, less is too long.
    pub(super) fn is_stalled(&self, now: Timestamp, member: &Member) -> bool {
        let grants =
            self.lease_state.held(now).is_some_and(|holder| holder.is_promised_by(member, now));
        let limit = stall_limit(self.setup.terms.duration);
        let limit = if grants { limit } else { Span(limit.0 / 2) };
        self.stall(member).is_some_and(|stall| stall >= limit)
    }

    /// Nodes need not agree on this value, because a claim is judged by the stored sets alone.
    pub fn adopt_fallback(&mut self, fallback: Fallback) {
        self.setup.protection.fallback = fallback;
    }

    pub(super) fn falls_back(&self) -> bool {
        self.setup.synchronous_standbys > 0 && self.setup.protection.falls_back()
    }

    /// The set of all usable standbys; `None` if the configuration does not allow it.
    fn fallback_set(&self, is_usable: impl Fn(&&Member) -> bool) -> Option<SyncSet> {
        let members: Members = self.standbys().filter(is_usable).cloned().collect();
        let k = self.setup.synchronous_standbys.min(members.len());
        self.setup.protection.allows_fallback_to(k).then_some(SyncSet { members, k })
    }

    /// The set to change to if `current` needs a fallback or is one; otherwise `None`.
    pub(super) fn fallback_target(&self, now: Timestamp, current: &SyncSet) -> Option<SyncSet> {
        if !self.falls_back() {
            return None;
        }
        // If this server has written nothing since, the fault may be its own. A fallback would then
        // only make the loss of the coming failover unknown.
        let wrote_during =
            |stall: Span| self.resource.write_ok.is_some_and(|at| now.since(at) < stall);
        // During a change, the database may use another set than the newest. A standby that is in neither
        // must owe nothing, but one in either keeps its place through a short delay, or the change would
        // turn back at every write.
        let is_in_use = |member: &Member| matches!(&self.goal, Goal::Primary { sync, .. } if sync.members.contains(member));
        let is_usable = |member: &&Member| {
            if is_in_use(member) {
                !(self.is_stalled(now, member) && self.stall(member).is_some_and(wrote_during))
            } else {
                self.receives(now, member)
                    && (current.members.contains(member) || self.stall(member).is_none())
            }
        };
        let wanted = self.sync_set();
        let members: Members = wanted.members.iter().filter(is_usable).cloned().collect();
        if wanted.k > 0 && members.len() >= wanted.k {
            return self.is_fallback(current).then_some(SyncSet { members, ..wanted });
        }
        Some(self.fallback_set(is_usable).unwrap_or_else(|| current.clone()))
    }

    /// Notes that the adopted server had no standby, so that its commits do not wait for the first clones.
    pub fn adopt_alone(&mut self) {
        self.was_adopted_alone = true;
    }

    /// Whether no standby has caught up since such an adoption, or an upgrade. The first that does begins
    /// another stage, which the voters store, so this cannot become true again.
    pub(super) fn awaits_first_standby(&self) -> bool {
        self.is_alone_after_upgrade()
            || self.was_adopted_alone
                && match self.voter.record().last_held() {
                    Some(won) => won.holder == self.setup.me && won.sync.has_had_no_standby(),
                    None => {
                        self.attempt.as_ref().is_some_and(|attempt| attempt.reason == Reason::Found)
                    }
                }
    }

    /// The synchronous set to claim an epoch with: a fallback if the wanted standbys are gone.
    pub(super) fn first_sync_set(&self) -> SyncSet {
        if self.setup.synchronous_standbys > 0 && self.awaits_first_standby() {
            return SyncSet::default();
        }
        let wanted = self.sync_set();
        let attempt = self.attempt.as_ref();
        if !self.falls_back() || attempt.is_some_and(|attempt| attempt.reason == Reason::Found) {
            return wanted;
        }
        let plan = attempt.and_then(Attempt::plan).map(|(plan, _)| plan);
        let is_planned = plan.is_some_and(|plan| plan.kind.is_planned());
        // A host that was lost with the primary has been silent since the renewal before its last.
        let terms =
            if self.is_holder_silent(self.now) { self.granted_terms() } else { self.setup.terms };
        let within = Span(terms.duration.0 - terms.renew_interval().0).min(ANSWERED_WITHIN);
        let is_usable = |member: &&Member| {
            let met = self.met.get(&member.node).filter(|met| met.member == **member);
            met.is_some_and(|met| match is_planned {
                true => self.now.since(met.at) <= ANSWERED_WITHIN,
                false => {
                    let has_failed = plan.is_some_and(|plan| plan.from.as_ref() == Some(member));
                    met.runs && !has_failed && self.now.since(met.at) <= within
                }
            })
        };
        if wanted.members.iter().filter(is_usable).count() >= wanted.k {
            return wanted;
        }
        self.fallback_set(is_usable).unwrap_or(wanted)
    }

    /// Lets commits go on without a standby, until the wanted ones stream again.
    pub(super) fn commit_alone(
        &mut self,
        now: Timestamp,
        instruction: &CommitAloneRequest,
        output: &mut Output,
    ) -> Result<(), String> {
        let LeaseState::Holding { holder, promoted: Some(_), stopping: None, .. } =
            &self.lease_state
        else {
            return Err("this node is not the primary".into());
        };
        let stage = holder.sync();
        let alone = SyncSet::default();
        if stage.sets.contains(&alone) && self.resource.stalls.is_empty() {
            return Ok(());
        }
        if (&instruction.cluster, instruction.epoch, instruction.stage)
            != (&self.setup.cluster, holder.epoch(), stage.number)
        {
            return Err("the request is out of date: the synchronous set has changed since".into());
        }
        if stage.sets.iter().any(|set| set.k > 0 && self.confirmed(now, set)) {
            return Err("commits are not waiting: enough standbys acknowledge them".into());
        }
        self.add_sync_set(now, alone, output);
        Ok(())
    }
}
