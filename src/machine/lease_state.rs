//! Holding the lease: renewing it, fencing the server before it expires, and releasing it.

use quorate_lease::{Ack, EpochSync, Holder, Refusal, Terms, VoterRecord};
use quorate_messages::PeerMessage;
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::{Digest, Epoch, NodeId, Span, TimelineHistory, Timestamp};

use crate::{Attempt, Effect, Goal, Machine, Manner, Output, Reason};

/// Whether and how this node holds the lease.
#[derive(Clone, Debug)]
pub enum LeaseState {
    /// This node does not hold the lease.
    None,
    /// The agent restarted under a live guard, and is checking whether the voters still grant the
    /// lease.
    Resuming {
        /// Counts the voters' grants.
        holder: Holder,
        /// When to send the next renewal.
        renew_at: Timestamp,
        /// When to give up.
        until: Timestamp,
    },
    /// This node holds the lease, or is trying to regain it while its server is paused.
    Holding {
        /// Counts the voters' grants.
        holder: Holder,
        /// When to send the next renewal.
        renew_at: Timestamp,
        /// When this node began to hold the lease.
        since: Timestamp,
        /// The timeline history; `None` until the promotion completes.
        promoted: Option<TimelineHistory>,
        /// While stepping down: the plan's digest and the deadline for stopping the server.
        stopping: Option<(Digest, Timestamp)>,
    },
    /// The resource is being stopped. The lease is released once the stop is proved.
    Ending {
        /// The epoch that is ending.
        epoch: Epoch,
        /// The reason, for display.
        why: String,
        /// Whether the database was seen promoted in that epoch.
        promoted: bool,
    },
}

/// The lease is given up if a promotion, including fetching missing WAL and recovery, takes longer
/// than this. The time restarts whenever replay makes progress.
const PROMOTION_MAX: Span = Span::secs(60);
/// A planned stop is forced after this time.
pub(super) const PLANNED_STOP_MAX: Span = Span::secs(20);

impl LeaseState {
    /// The holder's state if this node holds a valid lease at `now`.
    pub fn held(&self, now: Timestamp) -> Option<&Holder> {
        match self {
            LeaseState::Holding { holder, .. } if holder.holds(now) => Some(holder),
            LeaseState::None
            | LeaseState::Resuming { .. }
            | LeaseState::Holding { .. }
            | LeaseState::Ending { .. } => None,
        }
    }
}

impl Machine {
    /// How long before the end of the lease the database is fenced.
    pub(super) fn fencing_time(&self) -> Span {
        if self.setup.database.demotes_in_place || self.setup.database.has_companion {
            Terms::KILL_TIME + self.setup.terms.demotion_time()
        } else {
            Terms::KILL_TIME
        }
    }

    pub(super) fn lease_wakeup(&self) -> Option<Timestamp> {
        match &self.lease_state {
            LeaseState::None | LeaseState::Ending { .. } => None,
            LeaseState::Resuming { renew_at, until, .. } => Some((*renew_at).min(*until)),
            LeaseState::Holding { holder, renew_at, .. } => {
                let end = match self.pause {
                    Some(pause) => Some(self.pause_limit(pause.lease_end)),
                    None => holder.held_until().map(|until| until - self.fencing_time()),
                };
                Some(end.map_or(*renew_at, |end| end.min(*renew_at)))
            }
        }
    }

    /// Whether the server runs as a read-only replica with all the data of its last term.
    fn is_demoted(&self) -> bool {
        !self.resource.writable && self.resource.demoted.is_some()
    }

    pub(super) fn resume(&mut self, now: Timestamp, record: &VoterRecord, output: &mut Output) {
        let Some((voters, entry)) = record.voters.clone().zip(record.last_won().cloned()) else {
            return;
        };
        let me = self.setup.me.clone();
        let sync = entry.sync;
        let first = self.setup.first_round;
        let allowed = sync.sets.first().cloned().unwrap_or_default();
        let holder = Holder::new(me, record.epoch, voters, sync, self.setup.terms, first)
            .resumed(entry.durability_warning, first);
        // Leave the database unchanged until a majority has this stage, which allows every set: the
        // last stage that the voters saw may not be on disk here. The guard fences the server if
        // they do not answer in time.
        self.goal_id += 1;
        self.goal = Goal::Primary { epoch: record.epoch, sync: allowed };
        output.effects.push(Effect::Note(format!(
            "found the database running under its guard in epoch {}: checking the lease with the \
             voters",
            record.epoch
        )));
        let limit = self.guarded_until.map_or(now, |end| self.pause_limit(end));
        let until = limit.max(now + self.setup.terms.duration);
        self.lease_state = LeaseState::Resuming { holder, renew_at: now, until };
    }

    /// Enters `Holding`. The epoch must be won and durable.
    pub(super) fn begin_holding(
        &mut self,
        now: Timestamp,
        holder: Holder,
        promoted: Option<TimelineHistory>,
        output: &mut Output,
    ) {
        if self.withheld_since.take().is_some() {
            self.complaint.clear();
        }
        if let Some(pause) = &mut self.pause {
            // An epoch bump has grants of its own, which carried no warning.
            pause.is_warned = false;
        }
        (self.found_reclaim, self.is_hand_over_abandoned) = (None, false);
        self.is_unlogged_loss_accepted = false;
        self.lease_state =
            LeaseState::Holding { holder, renew_at: now, since: now, promoted, stopping: None };
        output.effects.push(Effect::Report);
    }

    pub(super) fn advance_lease(&mut self, now: Timestamp, output: &mut Output) {
        if let LeaseState::Holding { holder, .. } | LeaseState::Resuming { holder, .. } =
            &self.lease_state
            && let Some(why) = self.overtaken(holder.epoch()).or_else(|| self.overridden(holder))
        {
            let epoch = holder.epoch();
            self.end(epoch, &why, output);
        }
        match &self.lease_state {
            LeaseState::None => self.release_open_epochs(output),
            LeaseState::Resuming { .. } => self.advance_resuming(now, output),
            LeaseState::Holding { .. } => self.advance_holding(now, output),
            LeaseState::Ending { .. } => self.advance_ending(now, output),
        }
    }

    /// Releases this node's epochs that are still open while it holds no lease: unfinished claims,
    /// or a lease lost in a host failure. This happens once no local server is writable, so that
    /// other nodes need not wait for them.
    fn release_open_epochs(&mut self, output: &mut Output) {
        let stopped = self.is_settled()
            && !self.resource.writable
            && !matches!(self.goal, Goal::Primary { .. });
        if !stopped || self.attempt.is_some() {
            return;
        }
        // A claim that an earlier agent process made and never released.
        let claimed = self.voter.record().claimed;
        if let Some(epoch) = claimed {
            let text = format!("releasing epoch {epoch}: it was claimed but never won");
            output.effects.push(Effect::Note(text));
            self.release(epoch, None, false, output);
            return;
        }
        let record = self.voter.record();
        let me = &self.setup.me;
        let released = |epoch: Epoch| record.released_by(epoch, me).is_some();
        let kept = |h: &quorate_lease::EpochSync| {
            planted(Bug::KeepsOldEpochs)
                && (h.epoch, Some(me)) != (record.epoch, record.holder.as_ref())
        };
        // An epoch that a later promotion closed needs no release. The release would not be
        // recorded, so it would be repeated forever.
        let closed =
            record.history.iter().filter(|h| h.promoted).map(|h| h.epoch).max().unwrap_or(Epoch(0));
        let open = record
            .history
            .iter()
            .find(|h| h.holder == *me && h.epoch >= closed && !released(h.epoch) && !kept(h))
            .map(|h| (h.epoch, h.won, h.promoted));
        let Some((epoch, won, was_promoted)) = open else { return };
        // A promotion opens its timeline before the first write. If the WAL had moved to another
        // timeline since, the epoch would be closed.
        let (loaded, newest) =
            (self.resource.position.map(|p| p.timeline), self.resource.newest_timeline);
        // A server that keeps its data in memory may have loaded an older snapshot.
        let timeline =
            if self.setup.database.durable_writes { loaded.or(newest) } else { loaded.max(newest) };
        // A bumped epoch keeps the timeline of the previous one.
        let unknown = timeline.is_none() || self.data_fault().is_some();
        let promoted =
            won && (was_promoted || unknown || timeline.is_some_and(|t| u64::from(t) >= epoch.0));
        output.effects.push(Effect::Note(format!(
            "releasing epoch {epoch}: no writable server runs on this \
                                        node"
        )));
        self.release(epoch, self.resource.demoted.filter(|_| promoted), promoted, output);
        output.effects.push(Effect::StandDown);
        if won && self.is_incumbent() {
            self.plan_reclaim(self.now);
        }
    }

    fn advance_resuming(&mut self, now: Timestamp, output: &mut Output) {
        let LeaseState::Resuming { holder, until, .. } = &self.lease_state else { return };
        if holder.holds(now) {
            let holder = holder.clone();
            let history = self.current_timeline_history();
            output
                .effects
                .push(Effect::Note(format!("still holding the lease in epoch {}", holder.epoch())));
            let record = self.voter.end_hand_over();
            Self::persist(output, record);
            output.effects.push(Effect::SetGoal(self.goal_id, self.goal.clone()));
            self.begin_holding(now, holder, history, output);
            self.fence_if_lapsed(now, output);
            return;
        }
        if now >= *until || self.resource.stopped.is_some() || self.is_demoted() {
            let epoch = holder.epoch();
            self.end(epoch, "the voters did not renew the lease after an agent restart", output);
            return;
        }
        self.renew_due(now, output);
    }

    /// The timeline history from the last health check or, before the first one, from the record.
    /// So a server promoted before the agent restarted does not count as still promoting.
    fn current_timeline_history(&self) -> Option<TimelineHistory> {
        let record = self.voter.record();
        let written = record.last_won().is_some_and(|won| won.promoted);
        let recorded = || record.data.history.clone().filter(|_| written);
        self.resource.history.clone().or_else(recorded)
    }

    fn advance_holding(&mut self, now: Timestamp, output: &mut Output) {
        if let LeaseState::Holding { holder, promoted: None, .. } = &self.lease_state
            && let Some(fault) = self.data_fault()
        {
            let (epoch, why) =
                (holder.epoch(), format!("the data changed after the epoch was won: {fault}"));
            return self.end(epoch, &why, output);
        }
        if matches!(self.goal, Goal::HandOver { .. }) && self.advance_hand_over(now, output) {
            return;
        }
        // A hand-over first waits for its successor.
        let is_demoted = self.is_demoted() && !matches!(self.goal, Goal::HandOver { .. });
        let LeaseState::Holding { holder, promoted, stopping, .. } = &self.lease_state else {
            return;
        };
        let epoch = holder.epoch();
        let planned = stopping.is_some();
        if let Some(evidence) =
            self.resource.stopped.clone().filter(|_| promoted.is_some() || planned)
        {
            let why = if planned { "stepped down as planned" } else { "the database stopped" };
            output
                .effects
                .push(Effect::Note(format!("{why} ({}): releasing epoch {epoch}", evidence.how)));
            let was_promoted = promoted.is_some();
            self.given_back(now, epoch, was_promoted, output);
            return;
        }
        if is_demoted && promoted.is_some() {
            let note = format!("the server is read-only: releasing epoch {epoch}");
            output.effects.push(Effect::Note(note));
            self.given_back(now, epoch, true, output);
            return;
        }
        self.fence_if_lapsed(now, output);
        let LeaseState::Holding { promoted, since, .. } = &mut self.lease_state else { return };
        let since = *since;
        if promoted.is_none() {
            if self.resource.settled == self.goal_id
                && self.resource.writable
                && self.resource.history.is_some()
            {
                promoted.clone_from(&self.resource.history);
                // Renew now, so that the standbys learn immediately that they can follow.
                if let LeaseState::Holding { renew_at, .. } = &mut self.lease_state {
                    *renew_at = now;
                }
                output.effects.push(Effect::Report);
            } else if !self.resource.failure.is_empty() {
                let why = format!("the promotion failed: {}", self.resource.failure);
                self.end(epoch, &why, output);
                return;
            } else if now.since(since.max(self.replayed_at)) > PROMOTION_MAX {
                self.end(epoch, "the promotion timed out", output);
                return;
            }
        }
        self.renew_due(now, output);
    }

    /// Notes that the guard has paused the server, or ends the lease if a pause does not help.
    fn fence_if_lapsed(&mut self, now: Timestamp, output: &mut Output) {
        if !planted(Bug::NoFence)
            && let Some(why) = self.advance_pause(now, output)
            && let LeaseState::Holding { holder, .. } = &self.lease_state
        {
            self.end(holder.epoch(), &why, output);
        }
    }

    /// Releases the lease once the server is demoted, or stays primary if the successor did not catch
    /// up. Returns whether the lease was released.
    fn advance_hand_over(&mut self, now: Timestamp, output: &mut Output) -> bool {
        let is_demoted = self.is_settled() && self.is_demoted();
        let LeaseState::Holding { holder, stopping, .. } = &mut self.lease_state else {
            return false;
        };
        let epoch = holder.epoch();
        if is_demoted {
            output
                .effects
                .push(Effect::Note(format!("demoted as planned: releasing epoch {epoch}")));
            self.given_back(now, epoch, true, output);
        } else if self.resource.writable
            && !self.resource.failure.is_empty()
            && let Some((plan, _)) = stopping.take()
        {
            let sync = holder.sync().sets.last().cloned().unwrap_or_default();
            let why = self.resource.failure.clone();
            output.effects.push(Effect::Note(format!("the switchover is cancelled: {why}")));
            (self.cancelled, self.is_hand_over_abandoned) = (Some((plan, why)), false);
            Self::persist(output, self.voter.end_hand_over());
            self.set_goal(Goal::Primary { epoch, sync }, output);
            output.effects.push(Effect::Report);
        }
        is_demoted
    }

    /// Sends a change of the durability warning to the voters immediately; they save it. The
    /// previous warning stays until the database has been checked.
    pub(super) fn update_durability_warning(&mut self, now: Timestamp, output: &mut Output) {
        let checked = self.is_settled() || self.resource.durability_warning.is_some();
        let of_pause = self.warning_of_pause();
        let (LeaseState::Holding { holder, renew_at, .. }
        | LeaseState::Resuming { holder, renew_at, .. }) = &mut self.lease_state
        else {
            return;
        };
        let warning = self.resource.durability_warning.as_ref().or(of_pause.as_ref());
        let backed = self.resource.backed;
        if checked && holder.warn(warning, self.late_poll.flag(), &self.resource.excluded, backed) {
            *renew_at = now;
            output.effects.push(Effect::Report);
        }
    }

    /// Notes until when the server's progress stands in for a completed write.
    pub fn note_progress(&mut self, renewable_until: Option<Timestamp>) {
        self.renewable_until = renewable_until;
    }

    /// Why the lease must not be renewed; `None` if it may be. A database that hangs or has no
    /// guard must lose its lease.
    fn why_withheld(&self, now: Timestamp) -> Option<String> {
        let LeaseState::Holding { promoted, stopping, since, .. } = &self.lease_state else {
            return None;
        };
        // A paused server could not write.
        let ran_since = if self.is_paused() { Some(now) } else { self.continued_at };
        let writes = self.resource.write_ok.max(ran_since).map_or(*since, |at| at.max(*since));
        // Killing a server that keeps its data in memory loses that data, and no successor may be
        // allowed. The plane replaces such a primary, with a plan.
        let is_spared = !self.setup.database.durable_writes;
        let excused =
            promoted.is_none() || stopping.as_ref().map_or(is_spared, |(_, until)| now < *until);
        let progresses = self.renewable_until.is_some_and(|until| now < until);
        if !excused && !progresses && now.since(writes) > self.setup.terms.duration {
            return Some("the database has not completed a write for a full lease duration".into());
        }
        let unguarded = now.since(self.unguarded?);
        (unguarded > self.setup.terms.renew_interval() && !planted(Bug::UnguardedForEver))
            .then(|| format!("no guard has acknowledged the lease deadline for {unguarded}"))
    }

    fn renew_due(&mut self, now: Timestamp, output: &mut Output) {
        let interval = self.renew_interval(now);
        let line = self.current_timeline_history();
        let withheld = self.why_withheld(now);
        let (holder, renew_at, promoted) = match &mut self.lease_state {
            LeaseState::Holding { holder, renew_at, promoted, .. } => {
                (holder, renew_at, promoted.clone())
            }
            LeaseState::Resuming { holder, renew_at, .. } => (holder, renew_at, line),
            LeaseState::None | LeaseState::Ending { .. } => return,
        };
        if let Some(why) = withheld {
            self.complaint = format!("{why}: letting the lease expire");
            if self.withheld_since.is_none() {
                self.withheld_since = Some(now);
                output.effects.push(Effect::Report);
            }
            *renew_at = now + interval;
            return;
        }
        // After renewals were withheld, renew immediately: the lease may be about to expire.
        if now < *renew_at && self.withheld_since.is_none() {
            return;
        }
        *renew_at = now + interval;
        let mut holder = holder.clone();
        if self.withheld_since.take().is_some() && self.pause.is_none() {
            // Renewals resume.
            self.complaint.clear();
        }
        self.send_renewal(now, &mut holder, promoted, output);
        if let LeaseState::Holding { holder: kept, .. }
        | LeaseState::Resuming { holder: kept, .. } = &mut self.lease_state
        {
            *kept = holder;
        }
    }

    /// Sends one round of renewals, to this node's own voter first.
    pub(super) fn send_renewal(
        &mut self,
        now: Timestamp,
        holder: &mut Holder,
        promoted: Option<TimelineHistory>,
        output: &mut Output,
    ) {
        let system = self.voter.record().data.system.or(self.resource.data.system);
        let mut renew = holder.renew(now, promoted, system, self.setup.first_round);
        // The voters' answers repeat it, and the holder counts with that.
        renew.duration = self.requested_terms().duration;
        renew.ends = self.resource.position.filter(|_| renew.promoted.is_none());
        // If commits did not wait for standbys, they must stay attached: WAL still in flight
        // matters more than a fast failover.
        let confirmed = renew.sync.sets.iter().all(|set| set.k > 0)
            && self.resource.durability_warning.is_none()
            && self.resource.excluded.is_empty();
        renew.ended = self.resource.ended && confirmed;
        renew.trail = self.trail(now);
        self.estimator.note_granted(&renew);
        self.note_grant(now, &renew);
        let own = self.voter.renew(now, &renew);
        Self::persist(output, own.persist);
        // A voter that cannot save its record does not count, even for its own node.
        if let Ok(ack) = own.reply.as_ref()
            && self.saves
        {
            holder.ack(ack);
        }
        self.broadcast(&PeerMessage::Renew(renew), output);
    }

    /// Handles a voter's grant of a renewal.
    pub(super) fn acked(&mut self, ack: &Ack) {
        let asked = self.counting().and_then(|holder| holder.sent(ack.round));
        if self.is_restored(&ack.voter, ack.writes, asked) {
            return;
        }
        self.on_source_ack(ack);
        let Some(holder) = self.counting() else { return };
        let before = holder.held_until();
        holder.ack(ack);
        if holder.held_until() > before
            && let Some(asked) = asked
        {
            self.short_lease.note_round_trip(self.now.since(asked));
        }
    }

    /// The holder that is currently counting grants, if any.
    fn counting(&mut self) -> Option<&mut Holder> {
        match &mut self.lease_state {
            LeaseState::Holding { holder, .. } | LeaseState::Resuming { holder, .. } => {
                Some(holder)
            }
            LeaseState::None | LeaseState::Ending { .. } => None,
        }
        .map_or_else(|| Self::fetching_holder(&mut self.attempt), Some)
    }

    /// Keeps the deadline of the guard and the self-fence at the end of the lease, which a change
    /// of voters may also move earlier. This effect goes before all others in the output.
    pub(super) fn update_guard_deadline(&mut self, now: Timestamp, output: &mut Output) {
        let until = match &self.lease_state {
            LeaseState::Holding { .. } if let Some(pause) = self.pause => Some(pause.lease_end),
            LeaseState::Holding { .. }
                if planted(Bug::ResumesWithoutLease) && self.continued_at == Some(now) =>
            {
                Some(now + self.setup.terms.duration)
            }
            LeaseState::Holding { holder, .. } => holder.held_until(),
            // The previous agent process's deadline applies until the voters have answered.
            LeaseState::Resuming { .. } => return,
            LeaseState::None | LeaseState::Ending { .. } => None,
        };
        let kept = planted(Bug::GuardOnlyRises) && until < self.guarded_until;
        if let Some(until) = until.filter(|_| until != self.guarded_until && !kept) {
            output.effects.insert(0, Effect::Guard(until - Terms::KILL_TIME));
        }
        self.guarded_until = until;
    }

    /// Handles a host shutdown: stops the server as for a switchover, and releases any lease once
    /// the stop is proved.
    pub fn leave(&mut self, now: Timestamp) -> Output {
        self.process(now, |machine, output| {
            if let LeaseState::Holding { stopping, .. } = &mut machine.lease_state {
                stopping.get_or_insert((Digest::new(""), now + PLANNED_STOP_MAX));
            }
            machine.attempt = None;
            machine.is_leaving = true;
            machine.set_goal(Goal::Stopped(Manner::Graceful), output);
        })
    }

    /// Sets since when the guard has not acknowledged the newest deadline; `None` if it has.
    pub fn guarded(&mut self, now: Timestamp, unconfirmed: Option<Timestamp>) -> Output {
        self.process(now, |machine, _| machine.unguarded = unconfirmed)
    }

    /// Handles a refused renewal. If the voter knows a higher epoch, the primary bumps its epoch
    /// above it.
    pub(super) fn not_acked(&mut self, now: Timestamp, by: &NodeId, why: &Refusal) {
        let Refusal::NewerEpoch { epoch, of } = why else { return };
        let LeaseState::Holding { holder, stopping: None, promoted: Some(_), .. } =
            &self.lease_state
        else {
            return;
        };
        // A vote for this primary, up to its current epoch, is a late reply to a renewal from
        // before an epoch bump. Another bump would only cause more such replies.
        let mine = of.as_ref() == Some(&self.setup.me) && *epoch <= holder.epoch();
        let may_bump = holder.holds(now) || self.is_paused();
        if !mine && *epoch >= holder.epoch() && may_bump && self.attempt.is_none() {
            self.complaint = format!("{by} knows epoch {epoch}: claiming a higher one");
            self.attempt = Some(Attempt::new(now, Reason::Climb, *epoch));
        }
    }

    /// Records that another node won a newer epoch, which ends this node's lease immediately. Unless
    /// the lease had lapsed, this host's clock was paused, or a voter lost its record.
    pub(super) fn on_newer_winner(&mut self, won: EpochSync, output: &mut Output) {
        let (LeaseState::Holding { holder, .. } | LeaseState::Resuming { holder, .. }) =
            &self.lease_state
        else {
            return;
        };
        if won.epoch > holder.epoch() && won.holder != self.setup.me {
            let message = self.voter.learn(&[won]);
            Self::persist(output, message.persist);
        }
    }

    /// The reason to stop if another node won an epoch above `held`; `None` otherwise.
    fn overtaken(&self, held: Epoch) -> Option<String> {
        let record = self.voter.record();
        let newer = |h: &&EpochSync| h.won && h.epoch > held && h.holder != self.setup.me;
        let newer = record.history.iter().find(newer)?;
        let cause = if self.is_paused() {
            "this node's lease had lapsed"
        } else {
            "this host was paused, or a voter lost its lease grant"
        };
        (!planted(Bug::HoldsOnOvertaken))
            .then(|| format!("{} won epoch {}: {cause}", newer.holder.node, newer.epoch))
    }

    /// Fences the resource now. The lease is released once the stop or the demotion is proved.
    pub(super) fn end(&mut self, epoch: Epoch, why: &str, output: &mut Output) {
        let action = if self.setup.database.demotes_in_place { "demoting" } else { "stopping" };
        output.effects.push(Effect::Note(format!("epoch {epoch}: {why}; {action} the database")));
        why.clone_into(&mut self.complaint);
        self.attempt = None;
        let promoted = match &self.lease_state {
            LeaseState::Holding { promoted, .. } => promoted.is_some(),
            LeaseState::Resuming { .. } => true,
            LeaseState::None | LeaseState::Ending { .. } => false,
        };
        self.lease_state = LeaseState::Ending { epoch, why: why.to_owned(), promoted };
        self.set_goal(Goal::Stopped(Manner::Kill), output);
        output.effects.push(Effect::Report);
    }

    fn advance_ending(&mut self, now: Timestamp, output: &mut Output) {
        let LeaseState::Ending { epoch, promoted, .. } = self.lease_state else { return };
        let is_read_only = self.setup.database.demotes_in_place && !self.resource.writable;
        if (self.resource.stopped.is_some() || is_read_only) && self.is_settled() {
            self.given_back(now, epoch, promoted, output);
        }
    }

    fn given_back(
        &mut self,
        now: Timestamp,
        epoch: Epoch,
        was_promoted: bool,
        output: &mut Output,
    ) {
        let stopped = self.resource.stopped.as_ref();
        let final_position = stopped.map_or(self.resource.demoted, |s| s.final_position);
        let goal = match stopped {
            Some(_) => Goal::Stopped(Manner::Kill),
            // A demoted server goes on with its shutdown.
            None if self.goal == Goal::Stopped(Manner::Graceful) => self.goal.clone(),
            None => Goal::Standby { upstream: None, may_init: false },
        };
        // A promotion opens its timeline before the first write. Without that timeline nothing was
        // written, provided that the data has not been replaced.
        let promoted = was_promoted
            || self.data_fault().is_some()
            || self.resource.newest_timeline.is_none_or(|t| u64::from(t) >= epoch.0);
        self.attempt = None;
        self.pause = None;
        self.continued_at = None;
        self.unconfirmed = None;
        self.lease_state = LeaseState::None;
        self.set_goal(goal, output);
        self.release(epoch, final_position, promoted, output);
        output.effects.push(Effect::StandDown);
        // A failover that may lose commits waits for this node's WAL.
        let is_awaited = final_position.is_none() && self.lag_limits().is_some();
        self.idle_at = Some(if is_awaited { now } else { now + self.setup.reclaim_after });
        self.plan_reclaim(now);
    }
}
