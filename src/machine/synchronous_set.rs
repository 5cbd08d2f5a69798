//! The primary's maintenance of the synchronous set.
//!
//! If commits wait for k members of a set S, a candidate needs grants from |S|−k+1 of them. An
//! offline standby acknowledges nothing, but its grant would still be needed, so the next failover
//! would require an operator. A standby therefore leaves the set when it stops streaming, and
//! rejoins when it streams again.
//!
//! A change passes through a joint stage, in which a claim must satisfy every set. The database
//! uses the new set only once that stage is durable at a majority. The old set is dropped once the
//! new one has all earlier WAL.

use quorate_model::{Member, Members, Span, SyncSet, Timestamp};

use crate::membership::REACHABLE_WITHIN;
use crate::{Effect, Goal, LeaseState, Machine, Output};

/// How long a standby stays in the set without streaming, so that a restart does not remove it.
const OFFLINE_GRACE: Span = Span::secs(10);
/// The same if it is known to be down.
const DOWN_GRACE: Span = Span::secs(1);
/// An agent is silent if it has answered no hello for this long. Under writes, that is at least three.
const SILENT_AFTER: Span = Span::millis(1_500);
/// For this long after a silent standby's return, its silence may again be that of a poor network.
const RETURNED_LATELY: Span = Span::secs(300);

/// What a primary has seen of one standby.
#[derive(Clone, Copy, Debug)]
pub(super) struct Presence {
    streamed: Timestamp,
    /// When it was last outside the set with a silent agent.
    away: Option<Timestamp>,
}

impl Machine {
    fn is_silent(&self, now: Timestamp, member: &Member) -> bool {
        self.met.get(&member.node).is_some_and(|met| now.since(met.at) > SILENT_AFTER)
    }

    /// Whether `member` acknowledges nothing although another standby does, and its agent is silent too or
    /// reports that the server has stopped. A host that vanishes still seems to stream for a while.
    fn is_down(&self, now: Timestamp, member: &Member, sync: &SyncSet) -> bool {
        let Presence { streamed, away } = self.received[member];
        let waited = |member| self.stall(member).unwrap_or_default();
        let keeps_up = |other| self.receives(now, other) && waited(other) == Span::ZERO;
        let has_stopped = self.met.get(&member.node).is_some_and(|met| !met.runs);
        let has_returned =
            sync.members.contains(member) && away.is_some_and(|at| now.since(at) < RETURNED_LATELY);
        (has_stopped || self.is_silent(now, member) && !has_returned)
            && now.since(streamed).max(waited(member)) >= DOWN_GRACE
            && self.received.keys().any(keeps_up)
    }

    /// The desired synchronous set: the streaming standbys, with k from the cluster file. k is
    /// raised as soon as that many stream, and is never lowered because a standby is offline.
    pub(super) fn desired_sync_set(&mut self, now: Timestamp, sync: &SyncSet) -> SyncSet {
        let all = self.sync_set();
        // A standby that streams stays in the set even if its agent is unreachable.
        let streams = |m: &&Member| {
            let itself = self.met.get(&m.node).is_none_or(|met| met.member == **m);
            itself && self.resource.followers.contains(&m.node)
        };
        let streaming: Members = all.members.iter().filter(streams).cloned().collect();
        self.received.retain(|m, _| all.members.contains(m));
        for member in all.members.iter() {
            // An idle primary sends fewer hellos, so a short silence alone means nothing.
            let is_lost =
                self.met.get(&member.node).is_some_and(|met| now.since(met.at) > REACHABLE_WITHIN)
                    || self.is_silent(now, member)
                        && streaming.contains(member)
                        && self.stall(member) >= Some(DOWN_GRACE);
            let is_away = is_lost && !sync.members.contains(member);
            let seen = self
                .received
                .entry(member.clone())
                .or_insert(Presence { streamed: now, away: None });
            seen.away = is_away.then_some(now).or(seen.away);
            // If no standby streams, the fault is on this node, and none counts as offline.
            if streaming.is_empty() || streaming.contains(member) {
                seen.streamed = now;
            }
        }
        let stays = |m: &&Member| {
            let is_in_grace =
                sync.members.contains(m) && now.since(self.received[*m].streamed) < OFFLINE_GRACE;
            (self.receives(now, m) || is_in_grace) && !self.is_down(now, m, sync)
        };
        let left: Members = all.members.iter().filter(stays).cloned().collect();
        let next = if self.awaits_first_standby() { all.k.min(1) } else { all.k };
        let more = next > sync.k && self.resource.backed && self.receiving(now, &all) >= next;
        // Do not limit k by the current voters: while a standby is readmitted there may be none.
        let k = if more { next } else { sync.k.min(self.setup.synchronous_standbys) };
        let members = if k > 0 && left.len() >= k { left } else { sync.members.clone() };
        self.fallback_target(now, sync).unwrap_or(SyncSet { members, k })
    }

    /// `newest`, with the standbys that are leaving it but can still acknowledge commits.
    pub(super) fn reported_sync_set(&self, newest: SyncSet) -> SyncSet {
        let covers = |used: &SyncSet| {
            used.k == newest.k && newest.members.iter().all(|member| used.members.contains(member))
        };
        match &self.goal {
            Goal::Primary { sync, .. } if covers(sync) => sync.clone(),
            _ => newest,
        }
    }

    /// Whether `member` is streaming and has not stalled. Its name alone is not enough, because another
    /// incarnation may use it.
    pub(super) fn receives(&self, now: Timestamp, member: &Member) -> bool {
        let met = self.met.get(&member.node);
        met.is_some_and(|met| met.member == *member && now.since(met.at) <= REACHABLE_WITHIN)
            && self.resource.followers.contains(&member.node)
            && !self.is_stalled(now, member)
    }

    /// How many members of `set` are streaming from this node.
    fn receiving(&self, now: Timestamp, set: &SyncSet) -> usize {
        set.members.iter().filter(|m| self.receives(now, m)).count()
    }

    /// Whether at least k members of `set` are streaming.
    pub(super) fn confirmed(&self, now: Timestamp, set: &SyncSet) -> bool {
        self.receiving(now, set) >= set.k
    }

    /// Whether k streaming members would remain in `set` without `gone`.
    pub(super) fn commits_continue_without(
        &self,
        now: Timestamp,
        set: &SyncSet,
        gone: &Member,
    ) -> bool {
        let left = without(set, gone);
        left.k == set.k && self.confirmed(now, &left)
    }

    /// Begins a stage in which `target` applies too, as its newest set.
    pub(super) fn add_sync_set(&mut self, now: Timestamp, target: SyncSet, output: &mut Output) {
        let LeaseState::Holding { holder, renew_at, .. } = &mut self.lease_state else { return };
        let (before, after) = (describe_sync_set(&holder.sync_set()), describe_sync_set(&target));
        output
            .effects
            .push(Effect::Note(format!("commits will wait for {after} instead of {before}")));
        let mut sets = holder.sync().sets.clone();
        sets.retain(|set| *set != target);
        sets.push(target);
        holder.begin_stage(sets);
        *renew_at = now;
    }

    /// One step towards `target` as the synchronous set.
    pub(super) fn drive_sync(&mut self, now: Timestamp, target: &SyncSet, output: &mut Output) {
        let settled = self.is_settled() && self.resource.writable;
        let LeaseState::Holding { holder, .. } = &self.lease_state else { return };
        let sets = holder.sync().sets.clone();
        let durable = holder.stage_is_durable();
        // If no set in the current stage can acknowledge commits, add the target as another set. A
        // claim must satisfy them all.
        let confirmed = |set: &SyncSet| self.confirmed(now, set);
        let lost = || durable && confirmed(target) && !sets.iter().any(confirmed);
        // Wait if commits succeed now but would block with the target set.
        if sets.len() == 1 && !sets.contains(target) && confirmed(&sets[0]) && !confirmed(target) {
            if let Some(change) = &mut self.membership_change {
                "the change is waiting: commits would wait for standbys that are not streaming"
                    .clone_into(&mut change.waits);
            }
            return;
        }
        if !sets.contains(target) && (sets.len() == 1 || lost()) {
            return self.add_sync_set(now, target.clone(), output);
        }
        if sets.len() == 1 || !durable {
            return;
        }
        // Finish an incomplete stage first: forward, or backward if the standbys that it needs are
        // gone.
        let epoch = holder.epoch();
        let left = sets.iter().rev().find(|set| self.confirmed(now, set));
        let leads = sets.contains(target) && (left.is_none() || self.confirmed(now, target));
        let target = if leads { target } else { left.or(sets.last()).unwrap_or(target) };
        let goal = Goal::Primary { epoch, sync: target.clone() };
        if self.goal != goal {
            self.set_goal(goal, output);
        } else if let LeaseState::Holding { holder, renew_at, .. } = &mut self.lease_state
            && settled
            && self.resource.backed
        {
            // The new set has all the WAL that existed when the database loaded it.
            holder.begin_stage(vec![target.clone()]);
            *renew_at = now;
        }
    }
}

/// `set` without `gone`, with k lowered if too few members remain.
pub(super) fn without(set: &SyncSet, gone: &Member) -> SyncSet {
    let members = set.members.iter().filter(|m| *m != gone).cloned();
    let mut left = SyncSet { members: members.collect(), k: set.k };
    left.k = left.k.min(left.members.len());
    left
}

pub(super) fn describe_sync_set(set: &SyncSet) -> String {
    if set.k == 0 {
        return "no standby".into();
    }
    let nodes: Vec<&str> = set.members.iter().map(|m| m.node.as_str()).collect();
    format!("{} of {}", set.k, nodes.join(", "))
}
