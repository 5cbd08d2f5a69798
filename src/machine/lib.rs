//! The agent's decisions, as a state machine without a clock, socket or disk.
//!
//! `Machine` takes timer wakeups, peer messages and replies, the adapter's observations and
//! commands from the plane. Each input returns an [`Output`]: a record to make durable first, then
//! effects to carry out. The resource is given a desired state, a `Goal` such as "be a standby of
//! b", so a lost or repeated effect does no harm.
//!
//! Invariants:
//!
//! - The resource is writable only in `LeaseState::Holding`, and is paused there while the lease has lapsed.
//! - A lease is released only with evidence that the resource is stopped or demoted.
//! - A node follows only the lease holder that its voter has durably recorded.
//! - A command is refused if the cluster state that it was made for has changed.
//!
//! The agent and the simulator both run this crate, so it must not depend on tokio.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod attempt;
mod claim_request;
mod commands;
mod contact;
mod data;
mod estimate;
mod fallback;
mod fetching;
pub mod heartbeat;
mod host_probe;
mod last_wal;
mod late_poll;
mod lease_state;
mod membership;
mod pause;
mod reclaim;
mod replica;
mod sharing;
mod short_lease;
mod stalemate;
pub mod stalls;
mod synchronous_set;
mod transfer;
pub mod upgrade;
mod voting;

#[cfg(test)]
mod data_tests;
#[cfg(test)]
mod fetch_tests;
#[cfg(test)]
mod membership_tests;
#[cfg(test)]
mod pause_tests;
#[cfg(test)]
mod short_lease_tests;
#[cfg(test)]
mod stalemate_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod transfer_tests;

use attempt::fine;
pub(crate) use attempt::{Attempt, Reason};
pub use data::MARK_INTERVAL;

pub use host_probe::HostProbed;
pub use last_wal::LastWalSource;
pub use lease_state::LeaseState;
pub use short_lease::Stakes;
pub use transfer::{Restore, Transferred, Transferring};

use std::collections::{BTreeMap, BTreeSet};

use quorate_lease::{Cut, Local, ReleaseNotice, Terms, Voter, VoterRecord};
use quorate_messages::PeerMessage;
use quorate_model::loss::Suspicion;
use quorate_model::observation::{ArmedFacts, HoldingFacts, StopEvidence, VoteFacts};
use quorate_model::protection::{PROTOCOL, Protection};
use quorate_model::share::Shares;
use quorate_model::topology::Strategy;
use quorate_model::{
    Capabilities, ClusterId, DataFound, Digest, Epoch, Lsn, Member, NodeId, Position, Span,
    SyncSet, TimelineHistory, Timestamp,
};

/// The desired state of the resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// No server process runs, or a Redis is [fenced](Manner::Kill).
    Stopped(Manner),
    /// The primary stops accepting writes once `successor` has all of them. A database that is not
    /// demoted in place is stopped. If the adapter reports a failure while the server is
    /// writable, the switchover is cancelled.
    HandOver {
        /// The node that is promoted next.
        successor: NodeId,
    },
    /// A standby that streams from `upstream`.
    Standby {
        /// The node to stream from; `None` to be detached.
        upstream: Option<Upstream>,
        /// Create a new database if the data directory is empty and there is no node to clone.
        may_init: bool,
    },
    /// Accepts writes in this epoch, with this synchronous set.
    Primary {
        /// The epoch, which is also the number of the timeline that a promotion opens.
        epoch: Epoch,
        /// The standbys that acknowledge commits.
        sync: SyncSet,
    },
    /// One of several nodes that accept writes, each serving a share of the traffic.
    Sharing {
        /// The epoch of the share assignment.
        epoch: Epoch,
        /// This node's share, in units of load; 0 means no traffic.
        units: u64,
    },
}

impl Goal {
    /// What the server is to do, to follow "the server will".
    pub fn describe(&self) -> String {
        match self {
            Self::Stopped(Manner::Graceful) => "stop cleanly".into(),
            Self::Stopped(Manner::Kill) => "be fenced".into(),
            Self::HandOver { successor } => format!("hand over to {successor}"),
            Self::Standby { upstream: Some(Upstream { node, epoch, .. }), .. } => {
                format!("stream from {node} in epoch {epoch}")
            }
            Self::Standby { may_init: true, .. } => "start with a new database".into(),
            Self::Standby { .. } => "wait as a standby without a primary".into(),
            Self::Primary { epoch, sync } => {
                let standbys = synchronous_set::describe_sync_set(sync);
                format!("be the primary of epoch {epoch}, with commits that wait for {standbys}")
            }
            Self::Sharing { units, .. } => format!("serve {units} units of load"),
        }
    }
}

/// How to stop the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// Checkpoint, send all WAL to the standbys, then stop. Forced only when the time limit is
    /// reached.
    Graceful,
    /// Kill the server, because the lease is ending. A Redis is made read-only instead if that
    /// succeeds in time.
    Kill,
}

/// The node that a standby streams WAL from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upstream {
    /// The upstream's node id.
    pub node: NodeId,
    /// The epoch in which that node is followed.
    pub epoch: Epoch,
    /// The upstream's timeline history; `None` until it is promoted. Until then only a node on the
    /// same timeline can follow it.
    pub history: Option<TimelineHistory>,
    /// The upstream's system identifier, once known. Data with another identifier never follows it.
    pub system: Option<u64>,
}

/// The adapter's observations that decisions depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resource {
    /// The id of the last goal that was reached; 0 if none.
    pub settled: u64,
    /// Whether the server could acknowledge a write.
    pub writable: bool,
    /// The server sends no more WAL: it has exited, or has shut down with all its WAL senders. It
    /// is not yet proved that no process remains.
    pub ended: bool,
    /// Evidence that no process remains; `None` if that is not proved.
    pub stopped: Option<StopEvidence>,
    /// The data directory contains a database.
    pub has_data: bool,
    /// The end of the local WAL; `None` if it is not certain.
    pub position: Option<Position>,
    /// The end of the WAL when the server last answered as primary, and when it was asked.
    pub written: Option<(Position, Timestamp)>,
    /// When a write last reached the disk, on this host's clock; `None` if none has.
    pub write_ok: Option<Timestamp>,
    /// As primary: the timeline history.
    pub history: Option<TimelineHistory>,
    /// The newest timeline that has a local WAL segment, checked after the server stopped.
    pub newest_timeline: Option<u32>,
    /// The server was started without an upstream or is not running, so it cannot receive WAL, even
    /// if the end of its WAL is unknown.
    pub receives_no_wal: bool,
    /// The identity of the local data.
    pub data: DataFound,
    /// Why the goal cannot be reached; empty while it still may be.
    pub failure: String,
    /// Bytes of WAL that must be replayed before the promotion.
    pub replays_first: Option<u64>,
    /// As primary: the cause of a durability warning, if there is one.
    pub durability_warning: Option<Suspicion>,
    /// As standby: what would cause a durability warning after a promotion.
    pub standing: Option<Suspicion>,
    /// The policy's `unsynchronised` entries whose commits do not, or would not, wait for a
    /// standby.
    pub excluded: Vec<String>,
    /// As primary: k members of the synchronous set have all the WAL that existed when the server
    /// loaded that set.
    pub backed: bool,
    /// As primary: the end of the WAL that enough members of that set have for any commit or claim.
    pub confirmed: Option<Lsn>,
    /// As primary: the standbys that are streaming and have caught up.
    pub followers: Vec<NodeId>,
    /// As primary: the standbys that owe an acknowledgement, and for how long.
    pub stalls: Vec<(NodeId, Span)>,
    /// The final position of a primary that was made a read-only standby without a restart; `None`
    /// once it follows another node.
    pub demoted: Option<Position>,
    /// The server keeps its data in memory, and has not caught up with a primary since it started.
    pub restarted: bool,
}

/// An action that the machine asks the runtime to carry out.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "effects are few and are consumed immediately")]
pub enum Effect {
    /// Send a message to a peer. Its reply comes back as an input.
    Send(NodeId, PeerMessage),
    /// Set the resource's goal. The id tells reaching this goal apart from having reached an
    /// earlier one.
    SetGoal(u64, Goal),
    /// Arm the guard to fence the server at this time. A server that it has paused continues until then.
    Guard(Timestamp),
    /// Disarm the guard: no writable server is running.
    StandDown,
    /// Open a connection to the agent's port of a node, and pass the result to [`Machine::host_probed`].
    ProbeHost { node: NodeId, began: Timestamp, timeout: Span },
    /// Send a report to the plane now.
    Report,
    /// As primary: commit a real write and read it back.
    Prove,
    /// Run a checkpoint.
    Checkpoint,
    /// Stop a standby's server cleanly. It is then restarted like any server that exits.
    Restart,
    /// Give up this node's identity, for the given reason: its store is older than what its peers
    /// saw, so it was restored. The new incarnation waits to be readmitted.
    Renounce(String),
    /// Write a line to the agent's log.
    Note(String),
}

/// The result of one input.
#[derive(Debug, Default)]
#[must_use = "make the record durable, then carry out the effects"]
pub struct Output {
    /// The record to make durable before any effect; `None` if it is unchanged.
    pub persist: Option<VoterRecord>,
    /// The effects to carry out afterwards, in order.
    pub effects: Vec<Effect>,
}

/// The fixed configuration of one agent.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// This node's identity.
    pub me: Member,
    /// All nodes in the cluster file.
    pub nodes: BTreeSet<NodeId>,
    /// Nodes without data.
    pub witnesses: BTreeSet<NodeId>,
    /// Nodes that are declared without a vote.
    pub non_voting: BTreeSet<NodeId>,
    /// The standby that this replica prefers to stream from.
    pub replicate_from: Option<NodeId>,
    /// This is the bootstrap node: it creates the first voter set and makes the first claim.
    pub founder: bool,
    /// The lease duration, and the grace period that voters add to it.
    pub terms: Terms,
    /// The owner has not set the duration, so the primary may ask for a shorter one.
    pub shortens_lease: bool,
    /// How long the server stays paused after its lease has lapsed; zero if it is killed at once.
    pub max_pause: Span,
    /// How many standbys must acknowledge a commit.
    pub synchronous_standbys: usize,
    /// Which standbys those are, and what happens without them.
    pub protection: Protection,
    /// `accept_estimated_loss` of this node's `cluster.yaml`.
    pub lag_limits: Option<quorate_model::estimate::LagLimits>,
    /// The other data nodes in this node's failure domain.
    pub neighbours: BTreeSet<NodeId>,
    /// The shares in the cluster file if several nodes accept writes; `None` with a single primary.
    pub declared_shares: Option<Shares>,
    /// The policy's failover strategy.
    pub strategy: Strategy,
    /// How long a former primary waits before it tries to resume.
    pub reclaim_after: Span,
    /// A number that no earlier agent process on this node used.
    pub first_round: u64,
    /// What the database can do.
    pub database: Capabilities,
}

/// What was found on the host when the agent started.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The server is running, and a live guard is armed for it.
    pub running_guarded: bool,
    /// That guard's deadline, which may have passed.
    pub deadline: Option<Timestamp>,
    /// A server that no agent started is running, and this node was never in a cluster. The server
    /// is left alone until it is adopted.
    pub beside: bool,
    /// An operator has adopted the server that ran here before.
    pub adopted: bool,
}

/// Whether the bootstrap node may create an empty database. If every node has lost its disks, only the plane
/// knows that the cluster is not new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founding {
    /// The plane knows of no earlier primary, or the cluster has no plane.
    Permitted,
    /// The plane has not answered yet.
    Unconfirmed,
    /// The plane knows of an earlier primary.
    Repeated,
}

/// The agent's state machine.
#[derive(Clone, Debug)]
pub struct Machine {
    setup: Setup,
    voter: Voter,
    lease_state: LeaseState,
    /// When WAL replay for a promotion last made progress.
    replayed_at: Timestamp,
    attempt: Option<Attempt>,
    /// A winner's renewal that arrived before this standby had finished detaching.
    unfollowed: Option<Box<quorate_lease::Renew>>,
    goal: Goal,
    goal_id: u64,
    resource: Resource,
    /// The latest hello from each peer.
    met: BTreeMap<NodeId, Met>,
    found_at: Timestamp,
    founding: Founding,
    found_reclaim: Option<Timestamp>,
    /// The agent is shutting down with its server.
    is_leaving: bool,
    /// When a stopped former primary that has no upstream starts as a detached standby.
    idle_at: Option<Timestamp>,
    /// Newer shares that peers report having stored.
    kept_elsewhere: BTreeMap<NodeId, Shares>,
    /// The membership change in progress.
    membership_change: Option<membership::MembershipChange>,
    /// When each standby was last seen streaming from this node.
    received: BTreeMap<Member, synchronous_set::Presence>,
    /// When to next check for voters with another version of the voter set.
    straggle_at: Timestamp,
    last_armed: Option<ArmedFacts>,
    /// The last epoch that was won under a plan that accepts unknown data loss.
    loss_accepted_in: Option<Epoch>,
    /// The plan whose hand-over failed, and why.
    cancelled: Option<(Digest, String)>,
    /// The plane has given up the switchover for which this node steps down.
    is_hand_over_abandoned: bool,
    /// What the promotion of the last won attempt does about unlogged tables.
    restore: Restore,
    /// Where the running promotion gets the last WAL from.
    last_wal: Option<LastWalSource>,
    /// The plan that ended this node's last term accepts the loss of its unlogged tables.
    is_unlogged_loss_accepted: bool,
    /// The end of the lease as last sent to the guard.
    guarded_until: Option<Timestamp>,
    pause: Option<pause::Pause>,
    /// When the last pause ended.
    continued_at: Option<Timestamp>,
    unconfirmed: Option<pause::Unconfirmed>,
    contact: contact::Contact,
    short_lease: short_lease::ShortLease,
    short_grant: Option<host_probe::ShortGrant>,
    /// Since when the guard has not acknowledged the newest deadline.
    unguarded: Option<Timestamp>,
    /// The voter record can be made durable.
    saves: bool,
    complaint: String,
    /// Since when renewals are being withheld. `complaint` says why.
    withheld_since: Option<Timestamp>,
    /// Peers whose store went back to an older state. Their grants do not count.
    restored: BTreeSet<Member>,
    /// When each peer's store write count was learned.
    learned: BTreeMap<Member, Timestamp>,
    /// When the high-water mark was last saved.
    marked_at: Timestamp,
    /// Consecutive claims that too few voters answered in time.
    unanswered: u32,
    stalemate: stalemate::Stalemate,
    late_poll: late_poll::LatePoll,
    cascade: replica::Cascade,
    estimator: estimate::Estimator,
    upgrading: upgrade::Upgrading,
    /// The high-water mark is being written. `mark_took` is how long the last write took.
    marking: bool,
    mark_took: Span,
    /// How many rebuilds of the local data have been accounted for.
    rebuilt: u64,
    /// An unmanaged server runs here. Its state is unknown, and no epoch is claimed.
    beside: bool,
    adopted: bool,
    was_adopted_alone: bool,
    /// Until when a busy server keeps its lease without a newer write.
    renewable_until: Option<Timestamp>,
    /// The unmanaged server is writable, but another node is the bootstrap node.
    contests: bool,
    now: Timestamp,
}

/// A summary of a peer's latest hello.
#[derive(Clone, Debug)]
struct Met {
    member: Member,
    /// The version of the peer's voter set; 0 if it has none.
    version: u64,
    /// The peer runs a writable unmanaged server and is not the bootstrap node.
    contests: bool,
    /// Its database is running.
    runs: bool,
    /// The timeline that its server has as a standby.
    relays: Option<u32>,
    protocol: u32,
    at: Timestamp,
}

/// The version of the voter set that the bootstrap node creates.
const FIRST_VERSION: u64 = 1;
/// How often the bootstrap node polls its peers during bootstrap.
const BOOTSTRAP_INTERVAL: Span = Span::millis(100);

impl Machine {
    /// Starts from the record read from disk. An earlier role is not trusted: the resource is
    /// detached, unless it runs under a live guard and the voters still grant the lease.
    pub fn start(
        now: Timestamp,
        setup: Setup,
        record: VoterRecord,
        found: &Found,
    ) -> (Self, Output) {
        assert_eq!(setup.me, record.me, "a record belongs to the incarnation that wrote it");
        let voter = Voter::restore(record, setup.terms, now);
        let cut = Goal::Standby { upstream: None, may_init: false };
        let mut machine = Self {
            setup,
            voter,
            lease_state: LeaseState::None,
            attempt: None,
            unfollowed: None,
            goal: cut.clone(),
            goal_id: 0,
            resource: Resource::default(),
            met: BTreeMap::new(),
            found_at: now,
            founding: Founding::Permitted,
            found_reclaim: None,
            is_leaving: false,
            idle_at: None,
            kept_elsewhere: BTreeMap::new(),
            membership_change: None,
            received: BTreeMap::new(),
            straggle_at: now,
            last_armed: None,
            loss_accepted_in: None,
            cancelled: None,
            is_hand_over_abandoned: false,
            restore: Restore::Unplanned,
            last_wal: None,
            is_unlogged_loss_accepted: false,
            guarded_until: None,
            pause: None,
            continued_at: None,
            unconfirmed: None,
            contact: contact::Contact::default(),
            short_lease: short_lease::ShortLease::default(),
            short_grant: None,
            unguarded: None,
            saves: true,
            replayed_at: Timestamp(0),
            complaint: String::new(),
            withheld_since: None,
            restored: BTreeSet::new(),
            learned: BTreeMap::new(),
            marked_at: now,
            unanswered: 0,
            stalemate: stalemate::Stalemate::default(),
            late_poll: late_poll::LatePoll::default(),
            cascade: replica::Cascade::default(),
            estimator: estimate::Estimator::default(),
            upgrading: upgrade::Upgrading::default(),
            marking: false,
            mark_took: Span::ZERO,
            rebuilt: 0,
            beside: found.beside,
            adopted: found.adopted,
            was_adopted_alone: false,
            renewable_until: None,
            contests: false,
            now,
        };
        for (peer, _) in &machine.voter.record().known {
            machine.learned.insert(peer.clone(), now);
        }
        let mut output = Output::default();
        if machine.setup.declared_shares.is_some() {
            if let Some(goal) = machine.sharing_goal() {
                machine.set_goal(goal, &mut output);
            }
            return (machine, output);
        }
        let record = machine.voter.record().clone();
        let mine = record.holder.as_ref() == Some(&machine.setup.me) && !record.is_released();
        // An epoch that was claimed but never written in has no primary to keep running.
        let unused = record.claimed == Some(record.epoch);
        if mine && record.is_won() && !unused && found.running_guarded {
            machine.guarded_until = found.deadline.map(|at| at + Terms::KILL_TIME);
            machine.resume(now, &record, &mut output);
        } else {
            machine.set_goal(cut, &mut output);
            // A restart of the agent must not cancel a pending attempt to resume as primary.
            if record.last_held().is_some_and(|won| won.holder == machine.setup.me) {
                machine.plan_reclaim(now);
            }
        }
        (machine, output)
    }

    /// The voter's durable record.
    pub fn record(&self) -> &VoterRecord {
        self.voter.record()
    }
    /// This node's voter.
    pub fn voter(&self) -> &Voter {
        &self.voter
    }
    /// Whether and how this node holds the lease.
    pub fn tenure(&self) -> &LeaseState {
        &self.lease_state
    }
    /// The desired state of the resource.
    pub fn goal(&self) -> &Goal {
        &self.goal
    }
    /// The identity of the local data.
    pub fn data(&self) -> &DataFound {
        &self.resource.data
    }
    /// Why a membership change is waiting, or else why the agent last refused or gave up something;
    /// empty if neither applies.
    pub fn complaint(&self) -> &str {
        let waits = self.membership_change.as_ref().map(|change| change.waits.as_str());
        let upgrade = self.voter.record().upgrade.as_ref().filter(|own| own.is_open());
        let problem = upgrade.and_then(|own| own.problem.as_deref());
        problem.or(waits).filter(|why| !why.is_empty()).unwrap_or(&self.complaint)
    }
    /// The progress of the current or last plan that this node was armed with; `None` if there was
    /// none.
    pub fn armed(&self) -> Option<ArmedFacts> {
        self.attempt
            .as_ref()
            .and_then(|a| a.facts(self.grant_left(self.now)))
            .or_else(|| self.last_armed.clone())
    }
    /// Whether this node holds the lease under a plan that accepts unknown data loss. The acceptance
    /// ends with that epoch.
    pub fn accepts_unknown_loss(&self) -> bool {
        matches!(&self.lease_state, LeaseState::Holding { holder, .. }
            if self.loss_accepted_in == Some(holder.epoch()))
    }

    /// What the agent is doing, for display; empty when it is idle.
    pub fn activity(&self) -> String {
        if self.beside {
            return "waiting for the local server to be adopted".into();
        }
        if let Some(activity) = self.upgrade_activity() {
            return activity;
        }
        match (&self.lease_state, &self.attempt) {
            (LeaseState::Resuming { .. }, _) => "checking whether it still holds the lease".into(),
            (LeaseState::Holding { .. }, _) if self.is_paused() => {
                "trying to regain the lease".into()
            }
            (LeaseState::Holding { stopping: Some(_), .. }, _) => "stepping down".into(),
            (LeaseState::Ending { why, .. }, _) => format!("stopping the database: {why}"),
            (_, Some(attempt)) => attempt.describe(),
            (LeaseState::Holding { promoted: None, .. }, None) => "promoting".into(),
            (LeaseState::Holding { .. }, None) if self.membership_change.is_some() => {
                "changing the voters and synchronous standbys".into()
            }
            (LeaseState::Holding { .. } | LeaseState::None, None) => String::new(),
        }
    }

    /// Whether a primary is renewing its lease here on time and this agent is idle.
    pub fn is_steady(&self, now: Timestamp) -> bool {
        let terms = self.granted_terms();
        let left = self.voter.lease_left(now) + Span(terms.renew_interval().0 * 3 / 2);
        left >= terms.duration && !self.voter.record().is_released() && self.activity().is_empty()
    }

    /// The earliest time at which `wakeup` must be called; `None` if no timer is pending.
    pub fn next_wakeup(&self) -> Option<Timestamp> {
        if self.setup.declared_shares.is_some() {
            return None;
        }
        let founding = (self.setup.founder && self.is_bootstrapping()).then_some(self.found_at);
        let reclaim = self.found_reclaim.filter(|_| self.attempt.is_none());
        let free_at = self.free_at(self.now);
        let attempt = self.attempt.as_ref().and_then(|a| a.next_wakeup(&self.voter, free_at));
        [founding, reclaim, attempt, self.idle_at, self.upgrading.hello_at, self.lease_wakeup()]
            .into_iter()
            .chain([self.probe_due_at()])
            .flatten()
            .min()
    }

    /// Handles the passing of time.
    pub fn wakeup(&mut self, now: Timestamp) -> Output {
        self.process(now, |_, _| {})
    }

    /// Handles a new observation from the adapter.
    pub fn observed(&mut self, now: Timestamp, resource: Resource) -> Output {
        self.process(now, |machine, output| {
            let before = std::mem::replace(&mut machine.resource, resource);
            if before.replays_first != machine.resource.replays_first {
                machine.replayed_at = now;
            }
            machine.sample_wal();
            machine.note_data(now, output);
            if before.settled != machine.resource.settled
                || before.stopped.is_some() != machine.resource.stopped.is_some()
            {
                output.effects.push(Effect::Report);
            }
            if before.settled != machine.resource.settled && machine.is_settled() {
                machine.follow_late(now, output);
                machine.claim_again(now);
            }
            if machine.resource.ended
                && !before.ended
                && let LeaseState::Holding { renew_at, .. } = &mut machine.lease_state
            {
                *renew_at = now;
            }
            machine.update_durability_warning(now, output);
        })
    }

    /// Whether this node holds the lease for a server that has exited.
    pub fn holds_for_ended_server(&self) -> bool {
        self.resource.ended && matches!(self.lease_state, LeaseState::Holding { .. })
    }

    /// Sets whether the voter record can be made durable. While it cannot, this node does not vote,
    /// even for itself, and claims no epoch.
    pub fn saved(&mut self, now: Timestamp, saves: bool) -> Output {
        self.process(now, |machine, output| {
            machine.saves = saves;
            output.effects.push(Effect::Report);
        })
    }
    /// The value last passed to `saved`.
    pub fn saves(&self) -> bool {
        self.saves
    }
    /// Since when the guard has not acknowledged the newest deadline, as last passed to `guarded`.
    pub fn unguarded(&self) -> Option<Timestamp> {
        self.unguarded
    }

    fn process(&mut self, now: Timestamp, input: impl FnOnce(&mut Self, &mut Output)) -> Output {
        self.now = now;
        self.note_mark_written(now);
        let mut output = Output::default();
        input(self, &mut output);
        if self.setup.declared_shares.is_some() {
            return output;
        }
        self.found(now, &mut output);
        self.advance_lease(now, &mut output);
        self.advance_host_probe(now, &mut output);
        self.advance_upgrade(now, &mut output);
        self.advance_attempt(now, &mut output);
        self.advance_reclaim(now, &mut output);
        self.advance_membership(now, &mut output);
        self.update_guard_deadline(now, &mut output);
        self.count_write(&mut output);
        output
    }

    fn set_goal(&mut self, goal: Goal, output: &mut Output) {
        let goal = self.goal_in_upgrade(goal);
        if self.goal == goal && self.goal_id > 0 {
            return;
        }
        self.goal_id += 1;
        self.unfollowed = None;
        self.goal = goal.clone();
        output.effects.push(Effect::SetGoal(self.goal_id, goal));
    }

    /// Detaches a standby from its upstream. A node that is stopping its database finishes that
    /// first; it cannot receive WAL then either.
    fn cut(&mut self, output: &mut Output) {
        if !matches!(self.lease_state, LeaseState::None) {
            return;
        }
        let before = self.goal_id;
        self.set_goal(Goal::Standby { upstream: None, may_init: false }, output);
        if before != self.goal_id && self.mark_took > data::MARK_SLOW {
            // A claim comes next. Postpone the slow high-water mark write, which would delay the
            // vote.
            self.marked_at = self.now;
        }
    }

    fn is_settled(&self) -> bool {
        self.resource.settled == self.goal_id
    }

    fn is_witness(&self) -> bool {
        self.setup.witnesses.contains(&self.setup.me.node)
    }

    /// The local state that the voter needs to answer a claim.
    fn local(&self) -> Local {
        let no_position = self.data_fault().is_some();
        let cut = if self.is_witness()
            || self.is_data_in_upgrade()
            || (self.resource.stopped.is_some() && self.is_settled())
        {
            Cut::Nothing
        } else if no_position
            && self.is_settled()
            && matches!(self.goal, Goal::Standby { upstream: None, .. })
        {
            // Detached, but the data is unusable: the node votes without a position.
            Cut::Nothing
        } else if self.is_settled() && matches!(self.goal, Goal::Standby { upstream: None, .. }) {
            match self.resource.position {
                Some(position) => Cut::At(position),
                None if !self.resource.has_data => Cut::Nothing,
                None => Cut::Not,
            }
        } else if self.resource.receives_no_wal
            && matches!(self.goal, Goal::Standby { upstream: None, .. })
        {
            // The server may start slowly or never, but meanwhile it acknowledges nothing for the
            // old primary.
            Cut::Nothing
        } else {
            Cut::Not
        };
        Local {
            not_writable: !self.beside
                && !self.resource.writable
                && !matches!(self.lease_state, LeaseState::Holding { .. }),
            cut,
            unproved_timeline: self.timeline_is_unproved(),
        }
    }

    /// The high-water mark: the flushed WAL position in the voter's record; `None` if there is
    /// none.
    pub fn mark(&self) -> Option<Position> {
        self.voter.record().data.high
    }

    /// Sets whether the unmanaged server is writable although it should be a standby, which blocks
    /// bootstrap.
    pub fn contest(&mut self, contests: bool) {
        self.contests = contests;
    }

    /// Whether any peer reports a voter set, which means that a cluster exists.
    pub fn peers_belong(&self) -> bool {
        self.met.values().any(|met| met.version > 0)
    }

    /// Reports that the unmanaged server has stopped. From now on only this agent starts the
    /// server. `adopted` is true if an operator requested the takeover.
    pub fn alone(&mut self, now: Timestamp, adopted: bool) -> Output {
        self.process(now, |machine, output| {
            (machine.beside, machine.contests, machine.adopted) = (false, false, adopted);
            output.effects.push(Effect::Report);
        })
    }

    /// Whether this node is in the voter set, and can save its votes.
    pub fn votes(&self) -> bool {
        self.saves && self.record().voters.as_ref().is_some_and(|all| all.contains(&self.setup.me))
    }

    /// The voter's state, for reports.
    pub fn vote_facts(&self, now: Timestamp) -> VoteFacts {
        let record = self.voter.record();
        VoteFacts {
            epoch: record.epoch,
            holder: record.holder.clone(),
            released: record.is_released(),
            unplaced: self.resource.has_data && self.resource.position.is_none(),
            releases: record.released.clone(),
            history: record.history.clone(),
            unproved_timeline: self.has_unproved_wal(),
            history_signed: record.history_signed,
            won: record.is_won(),
            // A paused primary's grant to itself supports no lease.
            lease_left: if self.is_paused() { Span::ZERO } else { self.grant_left(now) },
            is_paused: self.is_paused(),
            is_holder_silent: self.is_holder_silent(now),
            voters_version: record.voters.as_ref().map_or(0, |v| v.version),
            voters: record.voters.as_ref().map_or(0, |v| v.members.len()),
            votes: self.votes(),
            members: record.voters.as_ref().map_or(vec![], |v| v.members.iter().cloned().collect()),
            writes: record.writes,
            taken: record.taken,
            protocol: PROTOCOL,
            renewal: self.last_renewal(),
            upgrade: record.upgrade.clone(),
        }
    }

    /// The lease that this node holds, for reports; `None` if it holds none.
    pub fn holding_facts(&self, now: Timestamp) -> Option<HoldingFacts> {
        if self.is_paused() {
            return None;
        }
        self.lease_state.held(now).map(|holder| HoldingFacts {
            epoch: holder.epoch(),
            left: holder.held_until().map_or(Span::ZERO, |until| now.until(until)),
            lapses: self.withheld_since.is_some(),
            promised_by: holder.promised_by(now),
            sync: self.reported_sync_set(holder.sync_set()),
            durability_warning: holder.durability_warning().clone(),
        })
    }

    fn peers(&self) -> Vec<NodeId> {
        self.setup.nodes.iter().filter(|n| **n != self.setup.me.node).cloned().collect()
    }

    fn broadcast(&self, message: &PeerMessage, output: &mut Output) {
        for peer in self.peers() {
            output.effects.push(Effect::Send(peer, message.clone()));
        }
    }

    fn persist(output: &mut Output, record: Option<VoterRecord>) {
        if record.is_some() {
            output.persist = record;
        }
    }

    /// Releases an epoch: saves the release, then broadcasts it. The resource must be stopped, or
    /// never have been promoted.
    fn release(
        &mut self,
        epoch: Epoch,
        final_position: Option<Position>,
        promoted: bool,
        output: &mut Output,
    ) {
        assert!(!self.resource.writable, "a release needs evidence that the resource is stopped");
        let notice = ReleaseNotice {
            epoch,
            holder: self.setup.me.clone(),
            final_position,
            promoted,
            since: (!promoted).then(|| self.voter.record().written_last()),
            process: self.setup.first_round,
        };
        let message = self.voter.release(self.now, &notice);
        Self::persist(output, message.persist);
        self.broadcast(&PeerMessage::Release(notice), output);
        output.effects.push(Effect::Report);
    }
}
