//! The interface between the agent and a database, and what all adapters share.
//!
//! An adapter is a task that drives the local database towards a `Goal` and reports what it
//! observes. A goal is a desired state, not an event: only the latest one counts.
//!
//! `database::Database` is the interface for everything before and after that task: start-up,
//! fencing a server that was left behind, and exit.
//!
//! `pair` creates the channels between the agent's runtime and the adapter. The runtime holds the
//! `Handle`, through which it sends goals, requests and the peers' reports (`PeerReports`). The adapter
//! holds the `Port`, through which it sends `Seen` messages back.
//!
//! The adapters that manage no real server are here too: `sim` (a simulated database), `service` (health
//! checks only) and `none` (a witness). PostgreSQL and Redis have their own crates, which this one does not know.

pub mod acceptance;
pub mod background;
pub mod catch_up;
pub mod copy_rule;
pub mod database;
mod idle;
pub mod last_wal;
pub mod none;
pub mod service;
pub mod sim;
pub mod tls;
pub mod write_log;

pub use idle::Idle;

use std::collections::BTreeMap;

use quorate_machine::{Goal, Resource, Restore};
use quorate_model::backup::BackupSettings;
use quorate_model::database::ReplicationId;
use quorate_model::observation::{NodeReport, ResourceFacts, ResourceState};
use quorate_model::readiness::Slot;
use quorate_model::topology::Unsynchronised;
use quorate_model::{DataMark, Lsn, NodeId, Position, Timestamp};
use tokio::sync::{mpsc, watch};

use acceptance::Acceptance;
use last_wal::LastWal;

/// The error for a `Goal::Sharing`, which no database supports.
pub const ONE_WRITER: &str =
    "this database has a single writer and cannot share traffic with other nodes";

/// An idle agent reads its slots once a minute.
const SLOTS_AGE_MAX: quorate_model::Span = quorate_model::Span::secs(120);

/// A message from an adapter to the runtime.
#[derive(Clone, Debug)]
pub enum Seen {
    /// The current state: the input for decisions, the facts for reports, and the postmaster's PID
    /// if the server is running.
    Now(Box<(Resource, ResourceFacts, Option<u32>)>),
    /// Asks the runtime for this peer's report, to verify a replication connection.
    Asks(NodeId),
}

/// Whether a peer's database streams from this node, according to the peer's agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receiver {
    /// The peer streams from this node.
    Here,
    /// The peer was told to follow this node, but its server is starting or not responding, so its
    /// agent cannot check.
    Perhaps,
    /// The peer does not stream from this node.
    Not,
}

impl Receiver {
    /// Derives the answer from the peer's report.
    fn of(report: &NodeReport, me: &NodeId) -> Self {
        let resource = &report.resource;
        if resource.receiving_from.as_ref() == Some(me) {
            return Self::Here;
        }
        let follows = report.vote.holder.as_ref().is_some_and(|h| h.node == *me);
        match resource.state {
            // A node being rebuilt has no WAL receiver; the tools use another application_name.
            ResourceState::Starting | ResourceState::Hung if follows => Self::Perhaps,
            _ => Self::Not,
        }
    }
}

/// The latest report of a peer's agent about its database.
#[derive(Clone, Debug)]
pub struct PeerReport {
    /// When the report was requested.
    pub asked: Timestamp,
    /// Whether the peer streams from this node.
    pub receiver: Receiver,
    /// The LSN up to which the peer has flushed WAL.
    pub flushed: Lsn,
    /// The nodes that may stream from the peer through a replication slot.
    pub keeps: Vec<NodeId>,
    /// The names of the peer's logical replication slots.
    pub logical: Vec<String>,
    /// The owner's physical slots that its standbys copy; `None` unless they were read recently.
    pub physical: Option<Vec<Slot>>,
    /// It is a standby that was told to follow this node, whether or not it streams now.
    pub follows: bool,
    /// The database that its agent is configured for does not exist there.
    pub database_missing: bool,
    /// Its server has found a damaged page.
    pub is_damaged: bool,
    /// Its Redis.
    pub redis: RedisReport,
}

/// What a peer's agent reports about its Redis.
#[derive(Clone, Debug, Default)]
pub struct RedisReport {
    /// As primary: its replication ID.
    pub replication_id: Option<ReplicationId>,
    /// The timeline of its data; 0 without any.
    pub timeline: u32,
    /// It runs, and has none of the cluster's data.
    pub is_empty: bool,
    /// Beside PostgreSQL: its final position as primary.
    pub demoted: Option<Position>,
}

impl RedisReport {
    fn of(resource: &ResourceFacts) -> Option<Self> {
        let redis = resource.redis()?;
        Some(Self {
            replication_id: redis.replication_id.clone(),
            timeline: redis.position.timeline,
            is_empty: redis.position.timeline == 0 && redis.state == ResourceState::Rebuilding,
            demoted: resource.companion.as_ref().and_then(|companion| companion.demoted),
        })
    }
}

impl PeerReport {
    /// Extracts the fields from `report`, which was requested at `asked`.
    pub fn of(report: &NodeReport, asked: Timestamp, me: &NodeId) -> Self {
        let serving = report.resource.serving.as_ref();
        let slots = serving.map_or(&[][..], |s| &s.slots);
        let is_primary = report.resource.state == ResourceState::Primary;
        let is_shared = |slot: &&Slot| !slot.logical && (is_primary || slot.carried);
        let are_read = serving.and_then(|own| own.age).is_some_and(|age| age < SLOTS_AGE_MAX)
            && (is_primary || report.resource.state == ResourceState::Standby);
        Self {
            asked,
            physical: are_read.then(|| slots.iter().filter(is_shared).cloned().collect()),
            redis: RedisReport::of(&report.resource).unwrap_or_default(),
            receiver: Receiver::of(report, me),
            flushed: report.resource.flushed,
            is_damaged: report.resource.corruption.is_some(),
            follows: report.resource.state == ResourceState::Standby
                && report.data_fault.is_none()
                && report.vote.holder.as_ref().is_some_and(|holder| holder.node == *me),
            database_missing: serving.is_some_and(|s| !s.missing_database.is_empty()),
            keeps: serving.map_or(vec![], |s| s.keeps.clone()),
            logical: slots
                .iter()
                .filter(|s| s.is_worth_copying())
                .map(|s| s.name.clone())
                .collect(),
        }
    }
}

/// The latest report of each peer.
pub type PeerReports = BTreeMap<NodeId, PeerReport>;

/// The runtime's end of an adapter.
#[derive(Debug)]
pub struct Handle {
    /// The goal and its sequence number.
    pub goal: watch::Sender<(u64, Goal)>,
    /// The ID of the command that requests a write proof.
    pub prove: watch::Sender<String>,
    /// The ID of the step that requests a checkpoint.
    pub checkpoint: watch::Sender<String>,
    /// Identifies the data that this node's voter expects in the data directory.
    pub data: watch::Sender<DataMark>,
    /// The peers' latest reports.
    pub peer_reports: watch::Sender<PeerReports>,
    /// The policy's `unsynchronised` after a reload; `None` until then.
    pub unsynchronised: watch::Sender<Option<Unsynchronised>>,
    /// Who has accepted that the Redis beside PostgreSQL may lose writes.
    pub acceptance: watch::Sender<Acceptance>,
    /// What the next promotion does about another node's unlogged tables.
    pub restore: watch::Sender<Restore>,
    /// What the next promotion gets from the former primary.
    pub last_wal: watch::Sender<LastWal>,
    /// The policy, or the plan that ended this node's last term, accepts that its unlogged tables are emptied.
    pub discards_unlogged: watch::Sender<bool>,
    /// Whether the database is idle.
    pub idle: Idle,
    /// Messages from the adapter.
    pub seen: mpsc::Receiver<Seen>,
    /// The running `backup` section.
    pub backup: watch::Sender<Option<BackupSettings>>,
}

/// Requests to a running primary.
#[derive(Debug)]
pub struct Asked {
    /// The ID of the command that requests a write proof.
    pub prove: watch::Receiver<String>,
    /// The ID of the step that requests a checkpoint.
    pub checkpoint: watch::Receiver<String>,
}

/// The adapter's end of the channels to the runtime.
#[derive(Debug)]
pub struct Port {
    /// The goal and its sequence number; 0 means that there is no goal yet.
    pub goal: watch::Receiver<(u64, Goal)>,
    /// Requests to a running primary.
    pub asked: Asked,
    /// Identifies the data that this node's voter expects. Other data is neither started nor
    /// replaced.
    pub data: watch::Receiver<DataMark>,
    /// The peers' latest reports.
    pub peer_reports: watch::Receiver<PeerReports>,
    /// The policy's `unsynchronised` after a reload; `None` until then.
    pub unsynchronised: watch::Receiver<Option<Unsynchronised>>,
    /// Who has accepted that the Redis beside PostgreSQL may lose writes.
    pub acceptance: watch::Receiver<Acceptance>,
    /// What the next promotion does about another node's unlogged tables.
    pub restore: watch::Receiver<Restore>,
    /// What the next promotion gets from the former primary.
    pub last_wal: watch::Receiver<LastWal>,
    /// Whether the loss of this node's unlogged tables is accepted.
    pub discards_unlogged: watch::Receiver<bool>,
    /// Set by the adapter while the database is idle.
    pub idle: Idle,
    /// Messages to the runtime.
    pub seen: mpsc::Sender<Seen>,
    /// The running `backup` section.
    pub backup: watch::Receiver<Option<BackupSettings>>,
}

/// Creates the channels between the runtime and an adapter.
pub fn pair() -> (Handle, Port) {
    let start = Goal::Standby { upstream: None, may_init: false };
    let (goal, goal_port) = watch::channel((0, start));
    let (prove, prove_port) = watch::channel(String::new());
    let (checkpoint, checkpoint_port) = watch::channel(String::new());
    let (data, data_port) = watch::channel(DataMark::default());
    let (peer_reports, words_port) = watch::channel(PeerReports::new());
    let (seen_port, seen) = mpsc::channel(64);
    let (unsynchronised, unsynchronised_port) = watch::channel(None);
    let (acceptance, acceptance_port) = watch::channel(Acceptance::default());
    let idle = Idle::default();
    let handle = Handle {
        goal,
        prove,
        checkpoint,
        data,
        peer_reports,
        unsynchronised,
        acceptance,
        restore: Default::default(),
        last_wal: Default::default(),
        discards_unlogged: Default::default(),
        idle: idle.clone(),
        backup: watch::Sender::new(None),
        seen,
    };
    let port = Port {
        goal: goal_port,
        asked: Asked { prove: prove_port, checkpoint: checkpoint_port },
        data: data_port,
        peer_reports: words_port,
        unsynchronised: unsynchronised_port,
        acceptance: acceptance_port,
        restore: handle.restore.subscribe(),
        last_wal: handle.last_wal.subscribe(),
        discards_unlogged: handle.discards_unlogged.subscribe(),
        idle,
        seen: seen_port,
        backup: handle.backup.subscribe(),
    };
    (handle, port)
}
