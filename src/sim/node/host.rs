//! One host: its clock, disk, database, guard and agent.

use quorate_lease::VoterRecord;
use quorate_machine::{Goal, Machine, Resource};
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::loss::Suspicion;
use quorate_model::observation::{Checkpoint, Found, ResourceState, Setback, WriteProof};
use quorate_model::topology::Node;
use quorate_model::{Lsn, NodeId, Span, SyncSet, Timestamp};

use super::database::{Database, Disk};
use super::guard::Guard;
use crate::world::Event;

/// The agent's process.
#[derive(Clone, Debug)]
pub(crate) struct Agent {
    pub(crate) machine: Machine,
    /// Unique id of this process.
    pub(crate) born: u64,
    /// A flush is under way; inputs wait.
    pub(crate) busy_until: Timestamp,
    /// When its next wake-up is queued (world time).
    pub(crate) wake: Option<Timestamp>,
    pub(crate) sequence: u64,
    pub(crate) report_due: bool,
    /// Per peer: time of the last reply (host's clock), round trip, and whether its database runs.
    pub(crate) seen: Vec<Option<(Timestamp, Span, Option<bool>)>>,
    pub(crate) goal: (u64, Goal),
    /// Incremented with every new goal.
    pub(crate) generation: u64,
    /// Id of the adapter's pending step.
    pub(crate) step: u64,
    pub(crate) task: Task,
    pub(crate) resource: Resource,
    pub(crate) stalls: quorate_machine::stalls::Stalls,
    pub(crate) state: ResourceState,
    pub(crate) since: Timestamp,
    pub(crate) trouble: String,
    pub(crate) setback: Option<Setback>,
    pub(crate) proof: Option<WriteProof>,
    pub(crate) checkpoint: Option<Checkpoint>,
    pub(crate) following: Option<NodeId>,
    pub(crate) health_checks: u64,
    /// Goal generation, server start count and end of WAL when the standby was detached.
    pub(crate) cut: Option<(u64, u64, Lsn)>,
    /// Deadline of the self-fencing thread, by the host's clock.
    pub(crate) fence: Option<Timestamp>,
    /// A goal that waits for a guard.
    pub(crate) withheld: Option<(u64, Goal)>,
    /// A record that could not be saved yet. Messages that depend on it are withheld.
    pub(crate) unsaved: Option<VoterRecord>,
    /// The store has been fully rewritten since the process started.
    pub(crate) whole: bool,
    /// Since when no guard has acknowledged the lease deadline, by the host's clock.
    pub(crate) unconfirmed: Option<Timestamp>,
    /// The database's rebuild count when the process started.
    pub(crate) rebuilt: u64,
    /// The WAL fingerprint from before the last rebuild, which the current WAL need not match.
    pub(crate) rebuilt_over: Option<quorate_model::WalFingerprint>,
    /// Unexpected changes that the agent has detected.
    pub(crate) found: Vec<Found>,
    /// The running job, and when it ends.
    pub(crate) upgrade_job: Option<(quorate_machine::upgrade::Job, Timestamp)>,
}

impl Agent {
    /// Whether the voter record is saved on disk.
    pub(crate) fn is_saved(&self) -> bool {
        self.unsaved.is_none() && self.whole || planted(Bug::VotesUnsaved)
    }
}

/// The adapter's current task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// Evaluates the goal next.
    Begin,
    /// A graceful shutdown has been in progress since this time.
    Stopping(Timestamp),
    /// The server is starting.
    Starting,
    /// Waits until no receiver remains.
    Cutting,
    /// Rewinds to, or clones from, its upstream.
    Rebuilding,
    /// Promotes the server to primary.
    Promoting,
    /// Waits until a changed synchronous set has acknowledged the WAL up to this LSN.
    Confirming(quorate_model::Lsn),
    /// The goal is reached.
    Settled,
}

/// The synchronous standbys, and how many must acknowledge a commit.
pub(crate) type BackedSet = (Vec<usize>, usize);

/// A machine with everything on it.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) node: Node,
    /// What its clock showed at time zero.
    offset: u64,
    /// Clock drift from simulated time, in parts per million.
    drift: i64,
    pub(crate) up: bool,
    /// Since when the whole host is paused, like a suspended virtual machine.
    pub(crate) paused: Option<Timestamp>,
    /// Events that arrived during the pause.
    pub(crate) backlog: Vec<Event>,
    pub(crate) agent: Option<Agent>,
    /// Id of the command that the agent is executing.
    pub(crate) asked: String,
    /// The agent's process is frozen.
    pub(crate) frozen: bool,
    pub(crate) inbox: Vec<Event>,
    /// The voter's record as last written to disk.
    pub(crate) record: VoterRecord,
    /// The record that survives a power loss. It lags if the disk fakes flushes.
    pub(crate) durable_record: VoterRecord,
    /// The guard's process, while it runs.
    pub(crate) guard: Option<Guard>,
    /// A guard can be started.
    pub(crate) can_guard: bool,
    /// Since when the volume has had no guard, by the host's clock.
    pub(crate) bare_since: Option<Timestamp>,
    /// Id of the data volume.
    pub(crate) volume: u64,
    /// Since when the clock is stopped, if it stopped with the paused host.
    pub(crate) clock_stopped: Option<Timestamp>,
    /// Until when its agent may acknowledge, as its agent last knew (world time).
    pub(crate) lease_end: Timestamp,
    /// When the host last resumed from a pause, by its own clock.
    pub(crate) resumed_at: Timestamp,
    /// Nothing on the host can fence the database in time.
    pub(crate) loose: bool,
    /// When the database was last started or promoted manually, or when an agent that could stop it
    /// last returned.
    pub(crate) manual_change_at: Timestamp,
    /// The cause of the durability warning, and the LSN that standbys must acknowledge to clear it.
    pub(crate) durability_warning: Option<(Suspicion, Option<Lsn>)>,
    /// The synchronous set in use, the server's start count, and the end of WAL when the set took
    /// effect. The LSN is `None` once the set has acknowledged it.
    pub(crate) backing: Option<(BackedSet, u64, Option<Lsn>)>,
    /// The synchronous set, with each member's incarnation.
    pub(crate) confirming: Option<SyncSet>,
    /// When its agent last reported.
    pub(crate) reported_at: Timestamp,
    /// When a write was last acknowledged to a client.
    pub(crate) acked_at: Timestamp,
    /// Its database was found writable without a lease, and was not rebuilt since.
    pub(crate) rogue: bool,
    /// The WAL could not be matched to this node's fingerprint at the last server start.
    pub(crate) unknown_log: bool,
    /// The server start count at which the WAL fingerprint was last compared.
    pub(crate) compared: u64,
    pub(crate) db: Database,
    /// The data that a major upgrade has moved away.
    pub(crate) aside: Option<Box<Database>>,
    /// Used only in multi-writer clusters.
    pub(crate) store: super::sharing::Store,
    /// The last win with an estimated loss. The oracle needs it even if the agent restarts before the promotion.
    pub(crate) estimated_win: Option<quorate_model::observation::ArmedFacts>,
    /// End of the WAL that survives a power loss.
    pub(crate) durable_log: quorate_model::Lsn,
    pub(crate) disk: Disk,
}

impl Host {
    /// Marks the flushed WAL as durable, unless the disk fakes flushes or fsync is off.
    pub(crate) fn keep_flushed(&mut self) {
        if !self.disk.lies && self.db.wrong.fsync.is_none() {
            self.durable_log = self.db.flushed;
        }
    }
    pub(crate) fn new(
        node: Node,
        record: VoterRecord,
        offset: u64,
        drift: i64,
        flush: Span,
    ) -> Self {
        Self {
            node,
            offset,
            drift,
            up: true,
            paused: None,
            backlog: vec![],
            agent: None,
            frozen: false,
            inbox: vec![],
            durable_record: record.clone(),
            record,
            guard: None,
            can_guard: true,
            bare_since: None,
            volume: 0,
            clock_stopped: None,
            lease_end: Timestamp(0),
            resumed_at: Timestamp(0),
            loose: false,
            manual_change_at: Timestamp(0),
            durability_warning: None,
            backing: None,
            confirming: None,
            reported_at: Timestamp(0),
            acked_at: Timestamp(0),
            rogue: false,
            unknown_log: false,
            compared: 0,
            asked: String::new(),
            db: Database::empty(),
            aside: None,
            store: super::sharing::Store::default(),
            estimated_win: None,
            durable_log: quorate_model::Lsn(0),
            disk: Disk { flush, full: false, lies: false, corrupt: false, broken: false },
        }
    }

    /// Whether enough synchronous standbys have the WAL that existed when the set took effect.
    pub(crate) fn is_backed(&mut self) -> bool {
        let db = &self.db;
        if !db.running || !db.primary {
            self.backing = None;
            return false;
        }
        let same = |(sync, starts, _): &&mut (BackedSet, u64, Option<Lsn>)| {
            *sync == db.sync && *starts == db.starts
        };
        if self.backing.as_mut().filter(same).is_none() {
            self.backing = Some((db.sync.clone(), db.starts, Some(db.end)));
        }
        let Some((_, _, until)) = &mut self.backing else { return false };
        let has = |m: &&usize| {
            until.is_none_or(|end| db.senders.get(m).is_some_and(|s| s.flushed >= end))
        };
        if db.sync.0.iter().filter(has).count() >= db.sync.1 {
            *until = None;
        }
        until.is_none()
    }

    /// Whether a primary that the agent opened accepts writes, with or without a lease.
    pub(crate) fn accepts_writes(&self) -> bool {
        let db = &self.db;
        self.up
            && self.paused.is_none()
            && db.running
            && db.primary
            && !db.is_unresponsive()
            && !db.is_manual
    }

    /// The host's clock at simulated time `now`. It keeps running during a pause, unless it was
    /// stopped too.
    #[expect(
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        reason = "a run lasts hours, not centuries"
    )]
    pub(crate) fn clock(&self, now: Timestamp) -> Timestamp {
        let drifted = (now.0 as i64 / 1_000_000) * self.drift;
        Timestamp((self.offset + now.0).wrapping_add(drifted as u64))
    }

    /// The earliest simulated time at which the host's clock shows `local`.
    #[expect(clippy::cast_possible_wrap, clippy::cast_sign_loss, reason = "as above")]
    pub(crate) fn world(&self, local: Timestamp) -> Timestamp {
        let apart = local.0.saturating_sub(self.offset) as i64;
        let mut at = Timestamp((apart - apart / 1_000_000 * self.drift).max(0) as u64);
        while self.clock(at) < local {
            at = Timestamp(at.0 + 1_000);
        }
        at
    }

    /// Resumes after a pause. A clock that was stopped falls behind by the length of the pause.
    pub(crate) fn catch_up(&mut self, now: Timestamp) {
        if let Some(since) = self.clock_stopped.take() {
            self.offset = self.offset.saturating_sub(now.since(since).0);
            // The agent believes that its lease lasts that much longer.
            self.lease_end = self.lease_end + now.since(since);
            // No health check has yet seen settings changed during or just before the pause.
            let stood = now.since(since);
            let wrong = &mut self.db.wrong;
            for changed in [&mut wrong.commit, &mut wrong.names, &mut wrong.fsync] {
                *changed = changed.map(|at| if at >= since { now } else { at + stood });
            }
        }
        self.resumed_at = self.clock(now);
    }

    /// Reachable over the network at all.
    pub(crate) fn answers(&self) -> bool {
        self.up && self.paused.is_none()
    }
}
