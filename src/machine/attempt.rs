//! One attempt to win an epoch: as a plan's candidate, as a former primary that resumes, as the
//! bootstrap node, or as a primary that bumps its epoch above a voter's.

use std::collections::{BTreeMap, BTreeSet};

use quorate_lease::claim::Win;
use quorate_lease::{Answer, Claim, Grant, Holder, Refusal, Standing, Voter, VoterRecord};
use quorate_messages::PeerMessage;
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::loss::DurabilityWarning;
use quorate_model::observation::{ArmedFacts, ArmedStage};
use quorate_model::plan::{Approval, Plan, PlanKind};
use quorate_model::{Digest, Epoch, Member, NodeId, Span, SyncSet, Timestamp, VoterSet};

use crate::fetching::Fetching;
use crate::{Effect, Goal, LeaseState, Machine, Output, Transferred, Transferring};

/// Why an epoch is claimed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reason {
    /// This node is the candidate of a plan from the plane.
    Armed {
        /// The plan to carry out.
        plan: Box<Plan>,
        /// The plan's digest.
        digest: Digest,
        /// Signatures over the digest.
        approvals: Vec<Approval>,
    },
    /// This node was the last primary, and no other node has taken over.
    Reclaim,
    /// Bootstrap: the cluster has never had a primary.
    Found,
    /// Epoch bump: this node is primary, and a voter knows a higher epoch.
    Climb,
}

/// The progress of an attempt.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Stage {
    /// Polls the voters until a majority would grant.
    Asking {
        /// When to send the next round.
        next: Timestamp,
        /// Answers of this round.
        answers: BTreeMap<Member, Answer>,
    },
    /// The former primary has stopped, and its unlogged tables are being fetched.
    Transferring(Transferring),
    /// The claim was sent, and grants are being collected.
    Claiming {
        /// Counts the grants received so far.
        claim: Box<Claim>,
        /// Voters that already voted in this epoch or a higher one, and so will never grant it.
        passed: BTreeSet<NodeId>,
        /// When to send the claim again.
        resend: Timestamp,
        /// When to give up.
        until: Timestamp,
    },
    /// The epoch is won, and missing WAL is being fetched from a voter that granted.
    Fetching(Box<Fetching>),
}

/// An attempt to win an epoch.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(super) reason: Reason,
    pub(super) stage: Stage,
    /// The highest epoch that any voter reported.
    highest: Epoch,
    until: Timestamp,
    why: String,
    /// When the former primary was first seen renewing, after this node was armed for a failover.
    contradicted: Option<Timestamp>,
    /// The terms on which it fetches the unlogged tables.
    pub(super) transfer: Option<quorate_model::unlogged::Transfer>,
    pub(super) transferred: Option<Transferred>,
}

/// How often the voters are polled while too few would grant.
const ASK_INTERVAL: Span = Span::millis(25);
/// The minimum delay before a claim is resent to voters that are still detaching. The delay grows
/// to an eighth of the claim's age, so that slow voters are not flooded.
const CLAIM_RESEND: Span = Span::millis(5);
/// A claim that is not won in this time is abandoned. It is long enough for every standby to
/// detach, and short compared with a lease. It doubles for each earlier claim that too few voters
/// answered, because disks and networks may be slower.
const CLAIM_MAX: Span = Span::millis(1_500);
/// The maximum number of doublings.
const CLAIM_DOUBLED_MAX: u32 = 3;
/// How long a claim with a majority waits for more grants while its data loss is not `none`.
const CLAIM_SETTLE: Span = Span::millis(400);

impl Attempt {
    pub(super) fn new(now: Timestamp, reason: Reason, highest: Epoch) -> Self {
        let budget = match &reason {
            Reason::Armed { plan, .. } => plan.budget,
            Reason::Reclaim | Reason::Found | Reason::Climb => Span::secs(60),
        };
        let stage = Stage::Asking { next: now, answers: BTreeMap::new() };
        let (until, why) = (now + budget, String::new());
        Self {
            reason,
            stage,
            highest,
            until,
            why,
            contradicted: None,
            transfer: None,
            transferred: None,
        }
    }

    pub(super) fn plan(&self) -> Option<(&Plan, &Digest)> {
        match &self.reason {
            Reason::Armed { plan, digest, .. } => Some((plan, digest)),
            Reason::Reclaim | Reason::Found | Reason::Climb => None,
        }
    }

    /// Whether this attempt carries out a plan to resume as primary.
    fn resumes(&self) -> bool {
        self.plan().is_some_and(|(plan, _)| plan.kind == PlanKind::Resume)
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Asking { .. } | Stage::Transferring(_))
    }

    pub(super) fn describe(&self) -> String {
        let why =
            |default: &str| if self.why.is_empty() { default.to_owned() } else { self.why.clone() };
        match &self.stage {
            Stage::Asking { .. } => format!("waiting to claim: {}", why("polling the voters")),
            Stage::Transferring(transfer) => {
                format!("fetching the unlogged tables from {}", transfer.from)
            }
            Stage::Claiming { claim, .. } => {
                format!("claiming epoch {}: {}", claim.request().epoch, why("collecting grants"))
            }
            Stage::Fetching(fetching) => fetching.describe(),
        }
    }

    /// `left` is the rest of this node's grant to the former primary.
    pub(super) fn facts(&self, left: Span) -> Option<ArmedFacts> {
        let (_, digest) = self.plan()?;
        let (stage, epoch, win) = match &self.stage {
            Stage::Asking { .. } | Stage::Transferring(_) => (ArmedStage::Waiting, None, None),
            Stage::Claiming { claim, .. } => {
                (ArmedStage::Claiming, Some(claim.request().epoch), None)
            }
            Stage::Fetching(fetching) => {
                (ArmedStage::Fetching, Some(fetching.claim.request().epoch), Some(&fetching.win))
            }
        };
        let why = if matches!(self.stage, Stage::Asking { .. }) && left > Span::ZERO {
            format!("waiting for the current lease to expire in {left}")
        } else {
            self.describe()
        };
        Some(ArmedFacts {
            plan: digest.clone(),
            stage,
            epoch,
            fence: win.map(|w| w.fence),
            loss: win.map(|w| w.loss.clone()),
            granted: vec![],
            why,
        })
    }

    pub(super) fn next_wakeup(&self, voter: &Voter, free_at: Timestamp) -> Option<Timestamp> {
        let next = match &self.stage {
            // There is no point in polling before this node's own grant to the old primary expires.
            Stage::Asking { next, .. }
                if self.reason == Reason::Climb || voter.record().is_released() =>
            {
                *next
            }
            Stage::Asking { next, .. } => (*next).max(free_at),
            Stage::Transferring(transfer) => transfer.until,
            Stage::Claiming { resend, until, .. } => (*resend).min(*until),
            Stage::Fetching(fetching) => fetching.next_wakeup(),
        };
        Some(next.min(self.until))
    }
}

impl Machine {
    pub(super) fn advance_attempt(&mut self, now: Timestamp, output: &mut Output) {
        let Some(attempt) = &self.attempt else { return };
        if let Some(why) = self.attempt_obsolete_reason(attempt) {
            self.abandon(&why, output);
            return;
        }
        if now >= attempt.until {
            let why = format!("timed out; last status: {}", attempt.describe());
            self.abandon(&why, output);
            return;
        }
        match &attempt.stage {
            // This node could not save its own grant, so it waits without using up epochs.
            Stage::Asking { .. } if !self.saves => self.ask_later(now),
            Stage::Asking { .. } => self.advance_asking(now, output),
            Stage::Transferring(_) => self.advance_transfer(now, output),
            Stage::Claiming { .. } => self.advance_claiming(now, output),
            Stage::Fetching(_) => self.advance_fetching(now, output),
        }
    }

    /// Why the attempt no longer applies to the cluster's state; `None` if it still does.
    fn attempt_obsolete_reason(&self, attempt: &Attempt) -> Option<String> {
        let record = self.voter.record();
        let claimed = matches!(attempt.stage, Stage::Claiming { .. } | Stage::Fetching(_));
        match &attempt.reason {
            // Only a won epoch counts: this node's vote may be for its own failed claim.
            Reason::Armed { plan, .. } if !claimed => {
                let won = record.last_won().filter(|won| won.epoch > plan.epoch)?;
                Some(format!(
                    "the plan is out of date: epoch {} was won by another node",
                    won.epoch
                ))
            }
            Reason::Climb if self.lease_state.held(self.now).is_none() && !self.is_paused() => {
                Some("the lease was lost before the epoch bump completed".into())
            }
            Reason::Reclaim | Reason::Found
                if !claimed
                    && record.is_won()
                    && !(record.is_released() && self.is_in_epoch_of_upgrade())
                    && record.holder.as_ref() != Some(&self.setup.me) =>
            {
                Some("another node is primary".into())
            }
            Reason::Armed { .. } | Reason::Reclaim | Reason::Found | Reason::Climb => None,
        }
    }

    /// Abandons a pending failover if the former primary keeps renewing for a whole lease. That
    /// primary has not failed, and the plane that made the plan may no longer be running to cancel
    /// it.
    pub(super) fn on_holder_renewal(
        &mut self,
        now: Timestamp,
        renew: &quorate_lease::Renew,
        output: &mut Output,
    ) {
        let Some(attempt) = self.attempt.as_mut().filter(|a| a.is_waiting()) else { return };
        let void = attempt.plan().is_some_and(|(plan, _)| {
            plan.kind == PlanKind::Failover
                && plan.from.as_ref() == Some(&renew.holder)
                && renew.epoch == plan.epoch
        });
        if !void {
            return;
        }
        let since = *attempt.contradicted.get_or_insert(now);
        if now.since(since) >= self.setup.terms.duration {
            self.abandon("the former primary is renewing its lease: no failover is needed", output);
        }
    }

    /// Resends the claim now. This node has finished detaching, and the others began at the same
    /// time.
    pub(super) fn claim_again(&mut self, now: Timestamp) {
        if let Some(Attempt { stage: Stage::Claiming { resend, .. }, .. }) = &mut self.attempt {
            *resend = now;
        }
    }

    fn ask_later(&mut self, now: Timestamp) {
        if let Some(Attempt { stage: Stage::Asking { next, .. }, .. }) = &mut self.attempt {
            *next = now + ASK_INTERVAL;
        }
    }

    fn advance_asking(&mut self, now: Timestamp, output: &mut Output) {
        if self.begin_transfer(now, output) {
            return;
        }
        let Some(voters) = self.voter.record().voters.clone() else { return };
        let local = self.local();
        let incumbent = self.is_incumbent();
        let awaits_primary = self.awaits_primary(now);
        let free_at = self.free_at(now);
        let Some(attempt) = &mut self.attempt else { return };
        // This node's own grant must include the end of its WAL. Claiming before the server has
        // started would only use up epochs.
        if attempt.resumes() && !matches!(local.cut, quorate_lease::Cut::At(_)) {
            attempt.why = "starting the database detached, to find the end of its WAL".into();
            self.ask_later(now);
            return;
        }
        let climbs = attempt.reason == Reason::Climb;
        let released = self.voter.record().is_released();
        let free = climbs || incumbent || released || now >= free_at;
        let Stage::Asking { next, answers } = &mut attempt.stage else { return };
        if !free {
            return;
        }
        // A release is final and any node may relay it, so no poll is needed. But the release of
        // this node's own claim says nothing about other nodes' claims.
        let of_another = self.voter.record().holder.as_ref() != Some(&self.setup.me);
        if released && of_another && matches!(attempt.reason, Reason::Armed { .. }) {
            self.claim(now, output);
            return;
        }
        let due = now >= *next;
        if awaits_primary && matches!(attempt.reason, Reason::Armed { .. }) {
            attempt.why = "a partition has just ended, and the primary may renew its lease".into();
        } else if answers_win(answers, &voters) {
            let answers = answers.clone();
            let Some(why) = self.refused_often(&answers).filter(|_| self.is_unplanned_attempt())
            else {
                self.claim(now, output);
                return;
            };
            if let Some(attempt) = &mut self.attempt {
                attempt.why = why;
            }
        }
        let Some(Attempt { stage: Stage::Asking { next, answers }, .. }) = &mut self.attempt else {
            return;
        };
        if !due {
            return;
        }
        *next = now + ASK_INTERVAL;
        answers.clear();
        let request = self.request(&voters, self.attempt.as_ref().map_or(Epoch(0), |a| a.highest));
        let own = self.voter.ask(now, &request, local);
        self.answered(own);
        self.broadcast(&PeerMessage::Ask(request), output);
    }

    fn claim(&mut self, now: Timestamp, output: &mut Output) {
        let Some(voters) = self.voter.record().voters.clone() else { return };
        let Some(attempt) = &self.attempt else { return };
        if attempt.lacks_required_transfer() {
            let why =
                "cannot fetch the unlogged tables: the former primary has not released its lease";
            return self.abandon(why, output);
        }
        let climbs = attempt.reason == Reason::Climb;
        let highest = attempt.highest.max(self.voter.record().claimed.unwrap_or_default());
        let request = self.request(&voters, highest);
        if !climbs {
            // Save the claim first, so that it is released even if this process dies.
            let record = self.voter.begin_claim(request.epoch);
            Self::persist(output, Some(record));
        }
        output.effects.push(Effect::Note(format!("claiming epoch {}", request.epoch)));
        let has_data = self.resource.has_data && self.data_fault().is_none();
        let claim =
            Box::new(Claim::new(request, voters, now, has_data).of_database(self.setup.database));
        if let Some(attempt) = &mut self.attempt {
            let patience = Span(CLAIM_MAX.0 << self.unanswered.min(CLAIM_DOUBLED_MAX));
            let passed = BTreeSet::new();
            let until = now + patience;
            attempt.stage = Stage::Claiming { claim, passed, resend: now, until };
        }
        if !climbs {
            self.cut(output);
        }
        output.effects.push(Effect::Report);
        self.advance_claiming(now, output);
    }

    fn advance_claiming(&mut self, now: Timestamp, output: &mut Output) {
        let local = self.local();
        let testify = self.testifier();
        let Some(Attempt {
            stage: Stage::Claiming { claim, passed, resend, until },
            reason,
            why,
            highest,
            ..
        }) = &mut self.attempt
        else {
            return;
        };
        if now >= *resend {
            *resend = now + Span(now.since(claim.sent()).0 / 8).max(CLAIM_RESEND);
            let climbs_now = *reason == Reason::Climb;
            let granted: BTreeSet<NodeId> = claim.granted_by().map(|m| m.node.clone()).collect();
            let request = claim.request().clone();
            // This node's own grant includes the end of its WAL, so wait until that is certain.
            let certain = climbs_now || matches!(local.cut, quorate_lease::Cut::At(_));
            if !granted.contains(&self.setup.me.node) && certain {
                let own = self.voter.claim(now, &request, local);
                Self::persist(output, own.persist);
                match own.reply {
                    Ok(mut grant) => {
                        testify(&mut grant.reported);
                        claim.grant(grant);
                    }
                    Err(refusal) => *why = format!("{} itself: {refusal}", self.setup.me.node),
                }
            }
            for peer in self
                .setup
                .nodes
                .iter()
                .filter(|n| **n != self.setup.me.node && !granted.contains(*n))
            {
                output
                    .effects
                    .push(Effect::Send(peer.clone(), PeerMessage::Claim(request.clone())));
            }
        }
        let left = claim.voters().members.iter().filter(|m| !passed.contains(&m.node)).count();
        if left < claim.voters().majority() && *reason != Reason::Climb {
            return self.claim_above(now, output);
        }
        // All positions are compared with the one in the candidate's own grant.
        let own_granted = claim.granted_by().any(|m| *m == self.setup.me);
        let climbs = *reason == Reason::Climb;
        let accept_lease_only = match reason {
            Reason::Armed { plan, .. } => {
                plan.accept_unknown_loss || plan.accept_estimated_loss.is_some()
            }
            Reason::Reclaim | Reason::Found | Reason::Climb => false,
        };
        match claim.standing(&self.voter.record().attested, accept_lease_only) {
            // More grants can only improve the data-loss assessment, so a bare majority waits for
            // those that may still come.
            Standing::Won(win) if own_granted && (climbs || claim.own_position().is_some()) => {
                let enough = matches!(win.loss, quorate_model::loss::LossAssessment::None { .. });
                // Wait longer for more grants if the assessment so far would be refused.
                let tolerated = match reason {
                    Reason::Armed { plan, .. } => {
                        plan.tolerates(&win.loss) || plan.accept_unknown_loss
                    }
                    Reason::Reclaim | Reason::Found => {
                        loses_nothing(self.voter.record(), claim, &win)
                    }
                    Reason::Climb => true,
                };
                let patience =
                    if tolerated || planted(Bug::SettlesEarly) { CLAIM_SETTLE } else { CLAIM_MAX };
                // An estimate stands in for the failed primary's grant.
                let is_excused = |voter: &Member| matches!(&*reason, Reason::Armed { plan, .. } if plan.accept_estimated_loss.is_some() && plan.from.as_ref() == Some(voter));
                let mut awaited =
                    claim.voters().members.iter().filter(|voter| !(tolerated && is_excused(voter)));
                if enough
                    || awaited.all(|voter| claim.assessment().reported().contains_key(voter))
                    || now.since(claim.sent()) >= patience
                {
                    let claim = claim.clone();
                    self.won(now, claim, win, output);
                    return;
                }
            }
            Standing::Won(_) => {}
            Standing::Waiting { why: w } | Standing::Unfenced { why: w } => *why = w,
        }
        if now >= *until {
            let few = claim.granted_by().count() < claim.voters().majority();
            self.unanswered = if few { self.unanswered.saturating_add(1) } else { 0 };
            *highest = (*highest).max(claim.request().epoch);
            let text = format!("epoch {} was not won: {why}", claim.request().epoch);
            let assessment = claim.assessment().clone();
            if !few && self.is_unplanned_attempt() {
                self.note_refusal(&assessment, &text);
            }
            self.abandon(&text, output);
        }
    }

    /// Releases an epoch that cannot be won or used, and tries a higher one.
    fn claim_above(&mut self, now: Timestamp, output: &mut Output) {
        let Some(attempt) = &mut self.attempt else { return };
        let Stage::Claiming { claim, .. } = &attempt.stage else { return };
        let epoch = claim.request().epoch;
        attempt.highest = attempt.highest.max(epoch);
        attempt.stage = Stage::Asking { next: now, answers: BTreeMap::new() };
        output
            .effects
            .push(Effect::Note(format!("epoch {epoch} is already used: claiming a higher one")));
        self.release(epoch, None, false, output);
    }

    /// Handles a claim that a majority granted, with the former primary fenced. The win is made
    /// durable before anything depends on it.
    pub(super) fn won(&mut self, now: Timestamp, claim: Box<Claim>, win: Win, output: &mut Output) {
        self.unanswered = 0;
        let epoch = claim.request().epoch;
        // A node that was just promoted manually reports its timeline number in its grant.
        let taken = claim.assessment().reported().values().map(|message| message.taken).max();
        if let Some(taken) = taken.filter(|taken| *taken >= epoch)
            && self.attempt.as_ref().is_some_and(|a| a.reason != Reason::Climb)
        {
            self.note_taken(taken, output);
            return self.claim_above(now, output);
        }
        if self.claim_lacks_warning(&claim) {
            return self.claim_above(now, output);
        }
        let climb = self.attempt.as_ref().is_some_and(|a| a.reason == Reason::Climb);
        if let Some(Attempt { reason: Reason::Armed { plan, .. }, .. }) = &self.attempt {
            let loss_fine = plan.tolerates(&win.loss) || plan.accept_unknown_loss;
            if win.last_fence > plan.least_fence && !plan.accept_unknown_loss {
                let why = format!(
                    "the fence level is only \"{}\", the plan needs \"{}\"",
                    win.last_fence.describe(),
                    plan.least_fence.describe()
                );
                return self.refuse(&why, &claim, win, output);
            }
            if loss_fine && let Err(why) = self.check_lag_limits(plan, &win.loss) {
                return self.refuse(&why, &claim, win, output);
            }
            if !loss_fine {
                let allowed = match plan.accept_estimated_loss {
                    Some(limits) => format!("an estimate of {limits}"),
                    None => format!("{} B", plan.max_loss_bytes),
                };
                let why =
                    format!("data loss would be {}, the plan allows {allowed}", win.loss.short());
                return self.refuse(&why, &claim, win, output);
            }
        }
        if let LeaseState::Holding { holder, .. } = &self.lease_state
            && climb
            && let Some(other) = claim.overtakes(holder.epoch())
            && !planted(Bug::HoldsOnOvertaken)
        {
            // The lease had lapsed. Commits acknowledged there would be missing here.
            let held = holder.epoch();
            let other = other.node;
            let why = format!("{other} may have been primary in the meantime");
            return self.end(held, &why, output);
        }
        if self.is_unplanned_attempt()
            && !loses_nothing(self.voter.record(), &claim, &win)
            && !self.late_poll.allows_resuming(claim.assessment())
            && !planted(Bug::ReclaimsAtAnyLoss)
        {
            // Another node may have been primary and acknowledged commits that are missing here. A
            // node must not accept that loss on its own.
            let why = format!(
                "data loss from resuming as primary would be {}: {}",
                win.loss.short(),
                win.loss.reason()
            );
            self.note_refusal(claim.assessment(), &why);
            return self.abandon(&why, output);
        }
        // Earlier failures no longer matter.
        self.complaint.clear();
        output.effects.push(Effect::Note(format!(
            "won epoch {epoch}; fence: {}; loss: {}",
            win.fence_words(),
            win.loss
        )));
        let holder = self.new_holder(&claim);
        if let Some((from, target)) = win.fetch.clone().filter(|_| !climb) {
            self.fetch(now, (from, target), claim, win, holder, output);
            return;
        }
        self.become_primary(now, &claim, &win, holder, output);
    }

    /// Abandons a won epoch, and reports the data loss and the voters that it was assessed from.
    fn refuse(&mut self, why: &str, claim: &Claim, win: Win, output: &mut Output) {
        let granted = claim.granted_by().map(|m| m.node.clone()).collect();
        self.abandon(&format!("{why}: {}", win.loss.reason()), output);
        if let Some(armed) = &mut self.last_armed {
            (armed.fence, armed.loss, armed.granted) = (Some(win.fence), Some(win.loss), granted);
        }
    }

    /// Creates the holder for a won epoch. Its lease counts from when the claim was sent.
    fn new_holder(&self, claim: &Claim) -> Holder {
        let request = claim.request();
        let voters = request.voters.clone();
        let round = self.setup.first_round + request.epoch.0 * 1_000_000;
        let me = self.setup.me.clone();
        let sync = request.sync.clone();
        let mut holder = Holder::new(me, request.epoch, voters, sync, self.setup.terms, round);
        for voter in claim.granted_by() {
            holder.granted(voter, claim.sent());
        }
        holder
    }

    pub(super) fn become_primary(
        &mut self,
        now: Timestamp,
        claim: &Claim,
        win: &Win,
        mut holder: Holder,
        output: &mut Output,
    ) {
        let request = claim.request();
        let climb = self.attempt.as_ref().is_some_and(|a| a.reason == Reason::Climb);
        // Must be durable before the database may write: from now on the epoch may contain writes.
        let message = self.voter.mark_won(request.epoch, !climb);
        Self::persist(output, message.persist);
        let sync = request.sync.sets.last().cloned().unwrap_or_default();
        if let LeaseState::Holding { holder: before, .. } = &self.lease_state
            && climb
        {
            // An epoch bump keeps the same database, so its durability warning still applies.
            holder.goes_on(before);
        } else if let Some(warning) = self.resumed_durability_warning() {
            holder.keep_warning(warning);
        }
        holder.foresaw(&request.durability_warning);
        if !climb && let Some(why) = unconfirmed(claim) {
            holder.inherits(why, self.resource.position.map(|p| p.lsn));
        }
        holder.keep_loose(win.loose.clone());
        let promoted = match &self.lease_state {
            LeaseState::Holding { promoted, .. } if climb => promoted.clone(),
            LeaseState::None
            | LeaseState::Resuming { .. }
            | LeaseState::Holding { .. }
            | LeaseState::Ending { .. } => None,
        };
        if let Some((plan, digest)) = self.attempt.as_ref().and_then(Attempt::plan) {
            self.loss_accepted_in = plan.accept_unknown_loss.then_some(request.epoch);
            self.last_armed = Some(ArmedFacts {
                plan: digest.clone(),
                stage: ArmedStage::Promoting,
                epoch: Some(request.epoch),
                fence: Some(win.fence),
                loss: Some(win.loss.clone()),
                granted: vec![],
                why: String::new(),
            });
        }
        self.last_wal = self.attempt.as_ref().and_then(|attempt| self.source_for(attempt));
        self.restore = self.attempt.take().map(|attempt| attempt.restore()).unwrap_or_default();
        // The guard gets its deadline before the database may write.
        self.begin_holding(now, holder, promoted, output);
        self.set_goal(Goal::Primary { epoch: request.epoch, sync }, output);
        self.advance_lease(now, output);
    }

    /// The durability warning of this node's last term as primary. It still applies after resuming,
    /// because that WAL may hold acknowledged commits that no other node has.
    fn resumed_durability_warning(&self) -> Option<DurabilityWarning> {
        let record = self.voter.record();
        let last = record.history.iter().rev().find(|h| h.promoted)?;
        let mine = last.holder == self.setup.me && last.durability_warning.why.is_some();
        mine.then(|| last.durability_warning.clone())
    }

    /// Abandons the attempt. A claimed epoch is released durably and the release is broadcast, so
    /// that no node waits for it.
    pub(super) fn abandon(&mut self, why: &str, output: &mut Output) {
        let Some(attempt) = self.attempt.take() else { return };
        self.complaint = format!("gave up: {why}");
        output.effects.push(Effect::Note(self.complaint.clone()));
        if let Some((_, digest)) = attempt.plan() {
            let stage = ArmedStage::Abandoned;
            self.last_armed = Some(ArmedFacts {
                plan: digest.clone(),
                stage,
                epoch: None,
                fence: None,
                loss: None,
                granted: vec![],
                why: why.to_owned(),
            });
        }
        let claimed = match &attempt.stage {
            Stage::Claiming { claim, .. } => Some(claim.request().epoch),
            Stage::Fetching(fetching) => Some(fetching.claim.request().epoch),
            Stage::Asking { .. } | Stage::Transferring(_) => None,
        };
        if attempt.reason == Reason::Climb {
            // The database still runs in the old epoch. If that lease was lost, fencing has already
            // begun.
        } else if let Some(epoch) = claimed {
            // Release it even if this node did not vote for it: others may have granted it.
            self.cut(output);
            self.release(epoch, None, false, output);
        }
        if matches!(attempt.reason, Reason::Reclaim | Reason::Found) {
            self.found_reclaim = Some(self.now + self.setup.reclaim_after);
        }
        output.effects.push(Effect::Report);
    }

    pub(super) fn answered(&mut self, answer: Answer) {
        let Some(attempt) = &mut self.attempt else { return };
        attempt.highest = attempt.highest.max(answer.epoch);
        if let Some(refusal) = answer.refusal.as_ref().filter(|r| !fine(r)) {
            attempt.why = format!("{}: {refusal}", answer.voter.node);
        }
        if let Stage::Asking { answers, .. } = &mut attempt.stage {
            answers.insert(answer.voter.clone(), answer);
        }
    }

    pub(super) fn granted(&mut self, grant: Grant, output: &mut Output) {
        let asked = match self.attempt.as_ref().map(|a| &a.stage) {
            // A grant for an earlier claim may have been in flight long before this claim was sent.
            Some(Stage::Claiming { claim, .. }) if grant.epoch == claim.request().epoch => {
                Some(claim.sent())
            }
            _ => None,
        };
        if self.is_restored(&grant.voter, grant.writes, asked) {
            return;
        }
        // Learn which nodes were primary after this one.
        let message = self.voter.learn(&grant.reported.history);
        Self::persist(output, message.persist);
        if let Some(Attempt { stage: Stage::Claiming { claim, .. }, .. }) = &mut self.attempt {
            claim.grant(grant);
        }
    }

    pub(super) fn claim_refused(&mut self, by: &NodeId, refusal: &Refusal) {
        if let Some(attempt) = &mut self.attempt {
            if let Refusal::NewerEpoch { epoch, .. } = refusal {
                attempt.highest = attempt.highest.max(*epoch);
                if let Stage::Claiming { claim, passed, .. } = &mut attempt.stage
                    && *epoch >= claim.request().epoch
                {
                    passed.insert(by.clone());
                }
            }
            attempt.why = format!("{by}: {refusal}");
        }
    }

    /// Whether the attempt is to resume or bootstrap, without a plan or an operator.
    fn is_unplanned_attempt(&self) -> bool {
        let reason = self.attempt.as_ref().map(|a| &a.reason);
        matches!(reason, Some(Reason::Reclaim | Reason::Found))
    }
}

/// Whether a node may become primary without a plan: no data is lost, except what two operators
/// accepted with an override.
fn loses_nothing(record: &VoterRecord, claim: &Claim, win: &Win) -> bool {
    win.loss.within(0) || (record.unknown_accepted && claim.assessment().known_loss().within(0))
}

/// The durability warning for a new epoch whose earlier commits may be on fewer standbys than the
/// claimed set assumes; `None` if they are not. Until that many standbys have the commits, grants
/// from the set do not prove who has them.
fn unconfirmed(claim: &Claim) -> Option<String> {
    let request = claim.request();
    // An epoch with k = 0 in any set already shows that commits are not synchronous.
    let counted = request.sync.sets.iter().map(|s| s.k).min().filter(|k| *k > 0)?;
    let lacks = |set: &&SyncSet| claim.assessment().confirmed_on(set).is_none_or(|on| on < set.k);
    let unknown = request.sync.sets.iter().any(|set| lacks(&set));
    (unknown && !planted(Bug::NothingInherited)).then(|| {
        format!(
            "commits acknowledged before epoch {} are not yet known to be on {counted} of the \
             standbys",
            request.epoch
        )
    })
}

/// Whether a refusal only means that the voter must detach first, and would then grant.
pub(super) fn fine(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Cutting)
}

fn answers_win(answers: &BTreeMap<Member, Answer>, voters: &VoterSet) -> bool {
    let yes = answers
        .values()
        .filter(|a| voters.contains(&a.voter) && a.refusal.as_ref().is_none_or(fine))
        .count();
    yes >= voters.majority()
}
