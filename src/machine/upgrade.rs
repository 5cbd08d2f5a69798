//! A node's part in a major upgrade. From the accepted plan until the decision, it grants no claim.
//!
//! The primary begins `pg_upgrade` only once every other node is `Detached`. Before that stage a node can
//! therefore cancel alone; afterwards it only votes (`lease::upgrade`). Stages, votes and the decision
//! travel in hellos. Work on the disk is a `Job`, which the runtime asks for.

use std::collections::BTreeMap;

use quorate_lease::upgrade::decide;
use quorate_lease::{ClaimRequest, Cut, Refusal};
use quorate_messages::PeerMessage;
use quorate_model::plan::{Plan, PlanKind};
use quorate_model::upgrade::{Choice, Stage, UpgradeState, UpgradeStep};
use quorate_model::wording::joined;
use quorate_model::{DataMark, Digest, Epoch, Member, NodeId, Span, Timestamp};

use crate::lease_state::PLANNED_STOP_MAX;
use crate::{Attempt, Effect, Goal, LeaseState, Machine, Manner, Output, Reason};

const HELLO_INTERVAL: Span = Span::millis(100);
/// The primary relies on a peer's stage for this long.
const FRESH: Span = Span::secs(2);
/// A node votes to abort if the primary is silent for this long, and for at least two leases.
const SILENCE_MAX: Span = Span::secs(10);
/// How long the primary waits for the command to stop, while failover is suspended.
const READY_MAX: Span = Span::secs(3_600);
/// The time for the stop, and for the standbys to confirm it.
const STOPPING_MAX: Span = Span::secs(30);

/// Work on the disk. Any job but `Convert` can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Look for obstacles. The primary also prepares its new directory.
    Check { is_primary: bool },
    /// Run `pg_upgrade`.
    Convert,
    /// Put the primary's new data, which has this identifier, in place.
    Install { system: u64 },
    /// Make room for a standby's clone.
    SetAside,
    /// Put the former primary's old data back.
    Revert,
    /// Collect statistics.
    Finish,
    /// Remove what `Check` has prepared.
    Clean,
    /// As a later primary, make up for a `stanza-upgrade` that failed or was undone.
    Stanza,
}

/// The result of a job. `Convert` returns the new system identifier.
pub type Worked = Result<Option<u64>, String>;

/// What this process knows besides the stored state.
#[derive(Clone, Debug, Default)]
pub(super) struct Upgrading {
    peers: BTreeMap<Member, (UpgradeState, Timestamp)>,
    /// When this process first saw the current stage.
    since: Option<Timestamp>,
    pub(super) hello_at: Option<Timestamp>,
    has_accepted: bool,
    /// This node claims an epoch as soon as its server runs.
    takes_over: bool,
    /// When this primary was told to stop, until its outage is measured.
    stopped_at: Option<Timestamp>,
}

impl Machine {
    pub(super) fn upgrade(&self) -> Option<&UpgradeState> {
        self.voter.record().upgrade.as_deref()
    }

    pub(super) fn has_accepted_upgrade(&self, plan: &Plan) -> bool {
        self.upgrade().is_some_and(|own| own.decision.is_none() && own.plan == plan.digest())
    }

    /// Fails while an upgrade rules out other changes of the roles, the voters or the data.
    pub(super) fn require_no_upgrade(&self) -> Result<(), String> {
        match self.upgrade().filter(|own| own.is_open()) {
            Some(own) => Err(format!("the upgrade of plan {} has not ended", own.plan.short())),
            None => Ok(()),
        }
    }

    pub(super) fn begin_upgrade(&mut self, plan: &Plan, output: &mut Output) -> Result<(), String> {
        let digest = plan.digest();
        if self.upgrade().is_some_and(|own| own.plan == digest) {
            return Ok(());
        }
        self.require_no_upgrade()?;
        let is_upgrade = plan.kind == PlanKind::Upgrade && plan.cluster == self.setup.cluster;
        let terms = plan.upgrade.as_deref().filter(|_| is_upgrade);
        let terms = terms.ok_or("the plan is not an upgrade of this cluster")?;
        let is_listed = |node: &NodeId| terms.members.iter().any(|member| member.node == *node);
        let record = self.voter.record();
        let has_same_voters = self.only_observes()
            || record.voters.as_ref().is_some_and(|set| set.version == terms.voters_version);
        let is_current = (record.epoch, record.holder.as_ref()) == (plan.epoch, Some(&plan.to))
            && !record.is_released()
            && record.data.system == Some(terms.system)
            && has_same_voters
            && terms.members.contains(&self.setup.me)
            && self.setup.nodes.iter().all(is_listed)
            && self.upgrade().is_none_or(|last| last.made < plan.made);
        if !is_current {
            return Err("the plan is out of date: the primary or the nodes have changed".into());
        }
        if !self.activity().is_empty() {
            return Err(format!("busy: {}", self.activity()));
        }
        self.upgrading = Upgrading { has_accepted: true, ..Upgrading::default() };
        let state = UpgradeState {
            plan: digest,
            made: plan.made,
            epoch: plan.epoch,
            primary: plan.to.clone(),
            terms: terms.clone(),
            stage: if self.is_witness() { Stage::Ready } else { Stage::Checking },
            vote: None,
            decision: None,
            problem: None,
            outage: None,
        };
        self.store_upgrade(state, output);
        Ok(())
    }

    /// A step that comes too early or too late is ignored.
    pub(super) fn upgrade_step(&mut self, plan: &Digest, step: UpgradeStep, output: &mut Output) {
        let own = self.upgrade().filter(|own| own.plan == *plan && own.decision.is_none());
        let Some(mut own) = own.cloned() else { return };
        let is_ready = own.stage == Stage::Ready && self.not_at(&own, Stage::Ready).is_empty();
        match (step, &mut self.lease_state) {
            (UpgradeStep::Abort(why), _) => object(&mut own, why),
            (UpgradeStep::Stop, LeaseState::Holding { stopping, .. }) if is_ready => {
                *stopping = Some((plan.clone(), self.now + PLANNED_STOP_MAX));
                own.stage = Stage::Stopping;
                self.upgrading.stopped_at = Some(self.now);
                Self::persist(output, Some(self.voter.begin_hand_over(own.epoch)));
                self.set_goal(Goal::Stopped(Manner::Graceful), output);
            }
            (UpgradeStep::Stop, _) => {}
        }
        self.store_upgrade(own, output);
    }

    pub(super) fn note_peer_upgrade(&mut self, peer: &Member, its: Option<&UpgradeState>) {
        let Some((own, its)) = self.upgrade().zip(its) else { return };
        let counts = own.terms.members.contains(peer) && !self.restored.contains(peer);
        if own.plan != its.plan || own.decision.is_some() || !counts {
            return;
        }
        // Replies can overtake each other.
        let progress = |state: &UpgradeState| (state.stage, state.vote.is_some());
        let known = self.upgrading.peers.get(peer);
        if known.is_none_or(|(known, _)| progress(known) <= progress(its)) {
            self.upgrading.peers.insert(peer.clone(), (its.clone(), self.now));
        }
    }

    /// The other nodes that are not known to wait at `stage` now.
    fn not_at(&self, own: &UpgradeState, stage: Stage) -> Vec<NodeId> {
        let waits = |(its, at): &(UpgradeState, Timestamp)| {
            its.stage == stage && its.vote.is_none() && self.now.since(*at) <= FRESH
        };
        let others = own.terms.members.iter().filter(|member| **member != self.setup.me);
        let missing = others.filter(|member| !self.upgrading.peers.get(member).is_some_and(waits));
        missing.map(|member| member.node.clone()).collect()
    }

    pub(super) fn advance_upgrade(&mut self, now: Timestamp, output: &mut Output) {
        if let Some(mut own) = self.upgrade().filter(|own| own.stage != Stage::Done).cloned() {
            let since = *self.upgrading.since.get_or_insert(now);
            own.decision = own.decision.clone().or_else(|| self.known_decision(&own));
            if own.decision.is_none() {
                if own.primary == self.setup.me {
                    self.lead_upgrade(&mut own, since);
                } else {
                    self.follow_upgrade(&mut own, since);
                }
                own.decision = own.decision.clone().or_else(|| self.known_decision(&own));
            }
            let record = self.voter.record();
            let is_over = match own.stage {
                // Operators have gone back.
                Stage::Replacing => {
                    own.is_committed() && record.data.system == Some(own.terms.system)
                }
                Stage::Finishing => {
                    record.last_held().is_some_and(|last| last.holder != own.primary)
                }
                _ => false,
            };
            if is_over {
                own.stage = Stage::Done;
            }
            self.store_upgrade(own, output);
        }
        if self.upgrade().is_some_and(UpgradeState::is_open) {
            self.found_reclaim = None;
            self.idle_at = None;
        }
        if self.upgrade().is_none_or(|own| own.decision.is_some()) {
            self.upgrading.hello_at = None;
        } else if self.upgrading.hello_at.is_none_or(|at| now >= at) {
            self.upgrading.hello_at = Some(now + HELLO_INTERVAL);
            self.broadcast(&PeerMessage::Hello, output);
        }
        self.take_over_after_upgrade(output);
        self.measure_upgrade_outage(output);
    }

    /// The agents resume without the plane, which may therefore miss the end of the outage.
    fn measure_upgrade_outage(&mut self, output: &mut Output) {
        let Some(stopped_at) = self.upgrading.stopped_at else { return };
        let commits = matches!(self.lease_state, LeaseState::Holding { promoted: Some(_), .. })
            && self.resource.writable
            && (self.resource.backed || self.is_alone_after_upgrade());
        if let Some(own) = self.committed_upgrade().filter(|_| commits) {
            let own = UpgradeState { outage: Some(self.now.since(stopped_at)), ..own.clone() };
            self.upgrading.stopped_at = None;
            self.store_upgrade(own, output);
        }
    }

    fn known_decision(&self, own: &UpgradeState) -> Option<Choice> {
        let record = self.voter.record();
        let peers = self.upgrading.peers.iter().map(|(member, (its, _))| (member, its));
        if let Some(decision) = peers.clone().find_map(|(_, its)| its.decision.clone()) {
            return Some(decision);
        }
        // This node has granted no claim, so a later epoch is from a winner's renewal.
        if record.epoch > own.epoch {
            return Some(match record.data.system.filter(|system| *system != own.terms.system) {
                Some(system) => Choice::Commit { system },
                None => Choice::Abort { why: format!("epoch {} has begun", record.epoch) },
            });
        }
        let all = peers.chain([(&self.setup.me, own)]);
        let votes = all.filter_map(|(member, its)| Some((member, its.vote.as_ref()?)));
        decide(own, record.voters.as_ref().filter(|_| !self.only_observes())?, votes.collect())
    }

    fn lead_upgrade(&self, own: &mut UpgradeState, since: Timestamp) {
        let me = &self.setup.me.node;
        let waited = self.now.since(since);
        let serves = matches!(self.lease_state, LeaseState::Holding { stopping: None, .. })
            && self.attempt.is_none();
        let release = self.voter.record().released_by(own.epoch, &own.primary);
        let missing = self.not_at(own, Stage::Detached);
        let why = match own.stage {
            Stage::Converted => return,
            _ if let Some(why) = self.peers_abort_vote() => why,
            _ if !self.upgrading.has_accepted => format!("the agent of {me} has restarted"),
            Stage::Checking | Stage::Ready if !serves => format!("{me} is no longer primary"),
            Stage::Checking | Stage::Ready if waited > READY_MAX => {
                format!("{me} was not told to stop within {READY_MAX}")
            }
            Stage::Stopping if release.is_some_and(|it| it.final_position.is_none()) => {
                format!("{me} did not stop cleanly")
            }
            Stage::Stopping if missing.is_empty() && self.has_stopped() => {
                own.stage = Stage::Converting;
                return;
            }
            Stage::Stopping if waited > STOPPING_MAX && release.is_none() => {
                format!("{me} did not stop within {STOPPING_MAX}")
            }
            Stage::Stopping if waited > STOPPING_MAX => {
                format!("{} did not confirm the shutdown checkpoint", joined(missing, ", "))
            }
            _ => return,
        };
        object(own, why);
    }

    /// The reason of another node's vote to abort. A later vote to commit could leave both without a majority.
    fn peers_abort_vote(&self) -> Option<String> {
        self.upgrading.peers.iter().find_map(|(peer, (state, _))| match &state.vote {
            Some(Choice::Abort { why }) => Some(format!("{} voted to abort: {why}", peer.node)),
            _ => None,
        })
    }

    fn follow_upgrade(&self, own: &mut UpgradeState, since: Timestamp) {
        let release = self.voter.record().released_by(own.epoch, &own.primary);
        if let Some(end) = release.and_then(|release| release.final_position)
            && own.stage == Stage::Ready
        {
            // The final position is the start of the checkpoint's record.
            let has_checkpoint = matches!(self.local().cut,
                Cut::At(here) if here.timeline == end.timeline && here.lsn > end.lsn);
            if has_checkpoint || self.is_witness() || self.only_observes() {
                own.stage = Stage::Detached;
            }
        }
        let mut votes = self.upgrading.peers.values().filter_map(|(its, _)| its.vote.as_ref());
        let seen = self.upgrading.peers.get(&own.primary).map_or(since, |(_, at)| *at);
        let limit = SILENCE_MAX.max(Span(self.setup.terms.duration.0 * 2));
        if let Some(commit) = votes.find(|vote| matches!(vote, Choice::Commit { .. })) {
            own.vote.get_or_insert_with(|| commit.clone());
        } else if self.now.since(seen) > limit {
            object(own, format!("{} did not answer for {limit}", own.primary.node));
        }
    }

    fn has_stopped(&self) -> bool {
        matches!(self.goal, Goal::Stopped(_))
            && self.is_settled()
            && self.resource.stopped.is_some()
    }

    /// Saves the state, and does what a new decision or stage calls for.
    fn store_upgrade(&mut self, mut own: UpgradeState, output: &mut Output) {
        let before = self.upgrade().cloned();
        if before.as_ref() == Some(&own) {
            return;
        }
        if let Some(decision) = own.decision.clone().filter(|_| own.stage < Stage::Replacing) {
            own.stage = self.apply_decision(&own, &decision, output);
        }
        let known = before.as_ref().and_then(|before| before.problem.as_ref());
        let problem = own.problem.iter().filter(|problem| Some(*problem) != known);
        output
            .effects
            .extend(problem.map(|why| Effect::Note(format!("the upgrade is incomplete: {why}"))));
        let stage = own.stage;
        Self::persist(output, Some(self.voter.note_upgrade(own)));
        output.effects.push(Effect::Report);
        let before = before.map(|before| before.stage);
        if before == Some(stage) {
            return;
        }
        self.upgrading.since = Some(self.now);
        if stage == Stage::Replacing || before == Some(Stage::Replacing) {
            self.cut(output);
        }
        let has_ended = stage >= Stage::Finishing && before < Some(Stage::Finishing);
        let was_primary = self.upgrade().is_some_and(|own| own.primary == self.setup.me);
        if has_ended && was_primary && matches!(self.lease_state, LeaseState::None) {
            self.idle_at = Some(self.now + self.setup.reclaim_after);
            self.plan_reclaim(self.now);
        }
    }

    /// Returns the next stage.
    fn apply_decision(
        &mut self,
        own: &UpgradeState,
        decision: &Choice,
        output: &mut Output,
    ) -> Stage {
        let is_primary = own.primary == self.setup.me;
        let (text, changes_data) = match decision {
            Choice::Commit { system } => {
                let record = self.voter.record();
                let mark = if record.epoch > own.epoch {
                    let line = record.data.history.clone();
                    let line = line.filter(|line| u64::from(line.timeline) > own.epoch.0);
                    DataMark { system: record.data.system, history: line, ..DataMark::default() }
                } else {
                    DataMark { system: Some(*system), ..DataMark::default() }
                };
                Self::persist(output, Some(self.voter.note_data(mark)));
                ("committed".to_owned(), !self.is_witness())
            }
            Choice::Abort { why } => {
                self.upgrading.takes_over = own.terms.successor.as_ref() == Some(&self.setup.me);
                (format!("aborted: {why}"), is_primary && own.stage >= Stage::Converting)
            }
            Choice::Cancel { why } => {
                self.upgrading.takes_over = own.stage == Stage::Stopping;
                (format!("cancelled: {why}"), is_primary && own.stage >= Stage::Converting)
            }
        };
        output.effects.push(Effect::Note(format!("the upgrade is {text}")));
        if changes_data { Stage::Replacing } else { Stage::Done }
    }

    /// Like any claim without a plan, this one is given up unless it loses nothing.
    fn take_over_after_upgrade(&mut self, output: &mut Output) {
        if !self.upgrading.takes_over || !matches!(self.lease_state, LeaseState::None) {
            return;
        }
        if !self.is_in_epoch_of_upgrade() || self.attempt.is_some() {
            self.upgrading.takes_over = false;
        } else if self.voter.record().is_released() {
            self.cut(output);
            if matches!(self.local().cut, Cut::At(_)) {
                self.upgrading.takes_over = false;
                self.attempt = Some(Attempt::new(self.now, Reason::Reclaim, Epoch(0)));
            }
        }
    }

    /// Whether this node has voted for no successor of the primary that began an upgrade.
    pub(super) fn is_in_epoch_of_upgrade(&self) -> bool {
        self.upgrade().is_some_and(|own| own.epoch == self.voter.record().epoch)
    }

    /// The job that is due. It may begin once the record is durable.
    pub fn upgrade_job(&self) -> Option<Job> {
        let own = self.upgrade().filter(|_| !self.is_witness())?;
        let is_primary = own.primary == self.setup.me;
        let is_promoted = matches!(self.lease_state, LeaseState::Holding { promoted: Some(_), .. });
        Some(match (own.stage, &own.decision) {
            (Stage::Checking, _) => Job::Check { is_primary },
            (Stage::Converting, _) if self.upgrading.has_accepted => Job::Convert,
            (Stage::Replacing, _) if !self.has_stopped() => return None,
            (Stage::Replacing, _) if !is_primary => Job::SetAside,
            (Stage::Replacing, Some(Choice::Commit { system })) => Job::Install { system: *system },
            (Stage::Replacing, _) => Job::Revert,
            (Stage::Finishing, _) if is_promoted => Job::Finish,
            (Stage::Done, _) if !own.is_committed() => Job::Clean,
            (Stage::Done, _) if is_promoted => Job::Stanza,
            _ => return None,
        })
    }

    /// Handles the result of a job. One that is still due afterwards has to be repeated.
    pub fn upgrade_worked(&mut self, now: Timestamp, job: Job, result: Worked) -> Output {
        self.process(now, |machine, output| {
            let own = machine
                .upgrade()
                .filter(|own| own.stage != Stage::Done && machine.upgrade_job() == Some(job));
            let Some(mut own) = own.cloned() else { return };
            own.problem = result.clone().err().filter(|_| own.decision.is_some());
            match (job, result) {
                (Job::Check { .. }, Ok(_)) => own.stage = Stage::Ready,
                (Job::Convert, Ok(Some(system))) if system != own.terms.system => {
                    own.stage = Stage::Converted;
                    own.vote = Some(Choice::Commit { system });
                }
                (Job::Check { .. } | Job::Convert, result) => {
                    let why = result.err().unwrap_or_else(|| "there is no new data".into());
                    object(&mut own, format!("{}: {why}", machine.setup.me.node));
                }
                (Job::Install { .. }, Ok(_)) => {
                    own.stage = Stage::Finishing;
                    machine.upgrading.takes_over = true;
                }
                (Job::SetAside | Job::Revert, Ok(_)) | (Job::Finish, _) => own.stage = Stage::Done,
                (Job::Clean | Job::Stanza, _) | (_, Err(_)) => {}
            }
            machine.store_upgrade(own, output);
        })
    }

    /// Whether the data directory belongs to a job, so that nothing in it counts.
    pub(super) fn is_data_in_upgrade(&self) -> bool {
        self.upgrade()
            .is_some_and(|own| (Stage::Converting..=Stage::Replacing).contains(&own.stage))
    }

    /// What an upgrade allows of a goal. Without an upstream, a standby is never rebuilt.
    pub(super) fn goal_in_upgrade(&self, goal: Goal) -> Goal {
        match (self.upgrade(), goal) {
            (Some(own), _) if self.is_data_in_upgrade() => {
                Goal::Stopped(if own.primary == self.setup.me {
                    Manner::Kill
                } else {
                    Manner::Graceful
                })
            }
            (Some(own), Goal::Standby { .. }) if own.stage == Stage::Detached => {
                Goal::Standby { upstream: None, may_init: false }
            }
            (_, goal) => goal,
        }
    }

    /// The committed upgrade, unless operators have since declared the old data authoritative.
    pub(super) fn committed_upgrade(&self) -> Option<&UpgradeState> {
        let system = self.voter.record().data.system;
        self.upgrade().filter(|own| own.is_committed() && system != Some(own.terms.system))
    }

    pub(super) fn upgrade_refusal(&self, claim: &ClaimRequest) -> Option<Refusal> {
        let own = self.upgrade()?;
        let why = if own.decision.is_none() {
            format!("the upgrade of plan {} is not decided", own.plan.short())
        } else if claim.system == Some(self.committed_upgrade()?.terms.system) {
            format!(
                "the candidate's data is from before the upgrade to PostgreSQL {}",
                own.terms.to
            )
        } else {
            return None;
        };
        Some(Refusal::NotApproved { why })
    }

    /// Whether a timeline belongs to the data that an upgrade has replaced, or may have.
    pub(super) fn is_across_upgrade(&self, timeline: u32) -> bool {
        self.upgrade().is_some_and(|own| own.decision.is_none())
            || self.committed_upgrade().is_some_and(|own| u64::from(timeline) <= own.epoch.0)
    }

    /// Whether the plan lets this node commit alone, and no standby has caught up since.
    pub(super) fn is_alone_after_upgrade(&self) -> bool {
        let own = self.committed_upgrade().filter(|own| own.terms.continues_alone);
        own.zip(self.voter.record().last_held()).is_some_and(|(own, last)| {
            own.primary == self.setup.me
                && last.holder == self.setup.me
                && (last.epoch == own.epoch || last.sync.has_had_no_standby())
        })
    }

    pub(super) fn upgrade_activity(&self) -> Option<String> {
        let own = self.upgrade()?;
        let doing = match own.stage {
            Stage::Checking => "checking",
            Stage::Ready => "ready",
            Stage::Stopping => "stopping",
            Stage::Converting => "running pg_upgrade",
            Stage::Detached | Stage::Converted => "waiting for the voters' decision",
            Stage::Replacing => own.problem.as_deref().unwrap_or("moving the data"),
            Stage::Finishing | Stage::Done => return None,
        };
        Some(format!("upgrade to PostgreSQL {}: {doing}", own.terms.to))
    }
}

/// Turns against an undecided upgrade. That decides it if no commit can be proposed any more.
fn object(own: &mut UpgradeState, why: String) {
    match own.stage {
        Stage::Checking | Stage::Ready | Stage::Stopping => {
            own.decision = Some(Choice::Cancel { why })
        }
        Stage::Converting => own.decision = Some(Choice::Abort { why }),
        _ => _ = own.vote.get_or_insert(Choice::Abort { why }),
    }
}
