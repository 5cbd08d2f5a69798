//! What an agent reports about its node: observations with their source and age, not conclusions.

use serde::{Deserialize, Serialize};

use crate::database::{Companion, ReplicationId};
use crate::epoch_history::{EpochSync, ReleaseNotice};
use crate::error::ServerError;
use crate::event::ServerEvent;
use crate::loss::DurabilityWarning;
use crate::message::{Message, Parts, display_message, message};
use crate::readiness::Serving;
use crate::share::Shares;
use crate::{
    DataFault, DataFound, Digest, Epoch, Lsn, Member, NodeId, Position, Span, SyncSet, WallTime,
};

/// One agent's report; sent at every interval and at once when something changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct NodeReport {
    /// The reporting node.
    pub member: Member,
    /// Identifies this agent process. Unlike a PID, it is not reused.
    pub process: u64,
    /// Rises by one with every report of this agent process.
    pub sequence: u64,
    /// The sender's wall clock. The plane compares it only with earlier reports, to recognise a backlog.
    pub sent: WallTime,
    /// Process ids, for operators and external tools.
    pub pids: Pids,
    /// The state of its voter.
    pub vote: VoteFacts,
    /// The write lease, if it holds it.
    pub holding: Option<HoldingFacts>,
    /// The state of the database that the agent manages.
    pub resource: ResourceFacts,
    /// The results of its probes of the other nodes.
    pub peers: Vec<PeerProbe>,
    /// The plan it was armed with, and how far it is.
    pub armed: Option<ArmedFacts>,
    /// The shares it keeps, where several nodes accept writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shares: Option<Shares>,
    /// Disk space in each directory that the node depends on.
    #[serde(rename = "rooms", default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<DiskSpace>,
    /// The remaining validity of its certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<Certificate>,
    /// The state of a local server that is not adopted yet: `primary`, `standby` or `stopped`;
    /// empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub beside: String,
    /// Until the server is adopted: another tool that manages it, and how to stop that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_manager: Option<String>,
    /// Patroni is not paused for that server, or a Sentinel may be monitoring it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_active_manager: bool,
    /// Why `pg_hba.conf` lacks lines that `cluster.yaml` asks for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hba_problem: Option<String>,
    /// On the primary: the pooled databases in which PgBouncer cannot look up passwords, and why.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub broken_lookups: std::collections::BTreeMap<String, String>,
    /// Whether its replication is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<crate::encryption::Encryption>,
    /// Why passwords from a variable or a command may be out of date.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secret_problems: Vec<Message>,
    /// The revision that the agent runs; `None` if it has not opted in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<crate::revision::RevisionState>,
    /// The state of the cluster's settings here; `None` without a database, and from older agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<crate::maintenance::MaintenanceReport>,
    /// The `host:port` at which the agent answers Sentinel clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sentinel: Option<String>,
    /// Why the guard cannot be started; empty if it is running. The lease is not renewed without
    /// it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unguarded: String,
    /// Descriptions of servers on this host that accept writes on a copy of this node's data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<String>,
    /// Configuration files that were changed since its agent was started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale: Vec<String>,
    /// The digest of the approval workflows that its agent enforces; empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub workflows: String,
    /// What is wrong with DNS lookups on its host; empty if nothing is.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub resolver: String,
    /// What the agent is doing; empty if it is idle.
    pub activity: String,
    /// Why the agent last refused or abandoned an operation; empty if it has not.
    pub complaint: String,
    /// The identity of the local data.
    #[serde(default)]
    pub data: DataFound,
    /// The high-water mark of the flushed WAL, from the voter's durable record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Position>,
    /// Why the local data has no valid position; `None` if it is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_fault: Option<DataFault>,
    /// The routes that its agent updates, by name.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub routes: std::collections::BTreeMap<String, crate::route::RouteReport>,
    /// Its backups and restores; `None` if its `cluster.yaml` has no `backup` section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<crate::backup::BackupReport>>,
    /// Slot copies and links, if the cluster has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical: Option<Box<crate::logical::LogicalReport>>,
    /// The parts of the messages above; empty from an older agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub message_parts: Vec<Parts>,
}

impl NodeReport {
    /// Whether this agent's probes of `node` have gone unanswered for longer than any ordinary delay.
    pub fn cannot_reach(&self, node: &NodeId) -> bool {
        self.unreached().any(|peer| peer == node)
    }

    /// All such nodes.
    pub fn unreached(&self) -> impl Iterator<Item = &NodeId> {
        let is_silent = |probe: &&PeerProbe| probe.silence() > Some(Span::secs(3));
        self.peers.iter().filter(is_silent).map(|probe| &probe.node)
    }

    /// The synchronous sets of the lease that this node holds.
    pub fn sync_stage(&self) -> Option<&crate::SyncStage> {
        let epoch = self.holding.as_ref()?.epoch;
        let own =
            self.vote.history.iter().find(|won| won.epoch == epoch && won.holder == self.member);
        own.map(|won| &won.sync)
    }

    /// WAL on `primary` that this node has not replayed, in bytes; `None` if unknown.
    pub fn replay_lag_behind(&self, primary: &NodeReport) -> Option<u64> {
        let end = primary.resource.position;
        let here = &self.resource;
        let known = here.state == ResourceState::Standby
            && here.position.timeline == end.timeline
            && here.replayed > Lsn(0);
        known.then(|| end.lsn.bytes_since(here.replayed))
    }
    /// What on this node would make a role change fail, or leave clients without service after one.
    pub fn unfit(&self) -> impl Iterator<Item = &Message> {
        let redis = self.resource.companion.iter().flat_map(|redis| &redis.facts.unfit);
        let routes = self.routes.values().flat_map(|route| &route.unfit);
        self.resource.unfit.iter().chain(redis).chain(routes)
    }

    /// Whether the node is in the voter set but cannot vote, because it cannot save its record.
    pub fn cannot_save(&self) -> bool {
        !self.vote.votes && self.vote.members.contains(&self.member)
    }

    /// Whether it has neither a vote nor data, as after a reinstallation. Such a Redis runs, and waits for a primary.
    pub fn is_blank(&self) -> bool {
        let is_empty = match &self.resource.state {
            ResourceState::Stopped(stop) => stop.is_of_nothing(),
            ResourceState::Rebuilding => self.resource.kind == crate::DatabaseKind::Redis.word(),
            _ => false,
        };
        is_empty && !self.vote.votes && !self.cannot_save()
    }
}

/// Disk space in one directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The directory's purpose: `state`, `data`, `wal` or `tablespace`.
    pub what: String,
    /// The directory's path.
    pub path: String,
    /// Free bytes there.
    pub free: u64,
    /// Total bytes there; 0 where they are not known.
    pub total: u64,
    /// The OIDs of the tablespaces on its volume, unless that is the data directory's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tablespaces: Vec<String>,
}

impl DiskSpace {
    pub fn new(what: &str, path: impl ToString, (free, total): (u64, u64)) -> Self {
        Self { what: what.into(), path: path.to_string(), free, total, tablespaces: vec![] }
    }
}

/// The validity of a certificate in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// `own`, or `authority`.
    pub what: String,
    /// Its expiry time.
    pub until: WallTime,
    /// Time until it expires, by the node's clock; zero if it has expired.
    pub left: Span,
    /// Its total validity period.
    pub lifetime: Span,
}

impl Certificate {
    /// Describes the certificate and its expiry; `whose` names its owner.
    pub fn ends(&self, whose: &str) -> String {
        let what = match self.what.as_str() {
            "own" => format!("the certificate of {whose}"),
            "authority" => format!("the CA certificate that {whose} trusts"),
            other => format!("the {other} certificate of {whose}"),
        };
        let until = self.until.rfc3339();
        let days = self.left.0 / Span::secs(24 * 3_600).0;
        match days {
            _ if self.left == Span::ZERO => format!("{what} expired at {until}"),
            // `left` saturates after a few centuries.
            36_500.. => format!("{what} expires at {until}"),
            2.. => format!("{what} expires in {days} days, at {until}"),
            _ => format!("{what} expires in {}, at {until}", self.left),
        }
    }
}

/// Process ids of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pids {
    /// The agent that sent the report.
    pub agent: u32,
    /// The guard, while one runs.
    pub guard: Option<u32>,
    /// The database's postmaster, while it runs.
    pub postmaster: Option<u32>,
}

/// A voter's state and lease grant.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct VoteFacts {
    /// The epoch it voted in last.
    pub epoch: Epoch,
    /// Whom it voted for.
    pub holder: Option<Member>,
    /// Whether that epoch was released.
    pub released: bool,
    /// It has data, but does not currently know where its WAL ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unplaced: bool,
    /// Every epoch that it knows to be released.
    #[serde(default)]
    pub releases: Vec<ReleaseNotice>,
    /// Every epoch that may have been won, starting with the last one known to have had writes.
    #[serde(default)]
    pub history: Vec<EpochSync>,
    /// Its WAL is on the timeline of an epoch that may have been won, but nothing proves who wrote
    /// it.
    #[serde(rename = "unproved_line", default)]
    pub unproved_timeline: bool,
    /// Two operators declared a node's data to be the history, and no later epoch has had writes.
    #[serde(default)]
    pub history_signed: bool,
    /// Whether it has seen proof that the epoch was won.
    pub won: bool,
    /// Time until it would vote for another node than the holder. After a short lease, that can be later than the
    /// lease's end.
    pub lease_left: Span,
    /// It is the primary, but its lease has lapsed and its server is paused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// The holder's host neither accepts nor refuses connections, although a majority of the voters answers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_holder_silent: bool,
    /// The version of the voter set it uses; 0 before any was installed.
    pub voters_version: u64,
    /// How many voters that set has.
    pub voters: usize,
    /// Whether this incarnation is one of them.
    #[serde(default)]
    pub votes: bool,
    /// Who they are, as far as this voter knows.
    #[serde(default)]
    pub members: Vec<Member>,
    /// How often its record was written.
    #[serde(default)]
    pub writes: u64,
    /// The highest timeline created by a manual promotion, which no epoch may use; 0 if none.
    #[serde(default)]
    pub taken: Epoch,
    /// The version of the protocol that its agent supports; 0 without synchronous fallback.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub protocol: u32,
    /// With `accept_estimated_loss`: the last renewal that it granted; `None` if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal: Option<crate::estimate::LastRenewal>,
    /// Its part in the last major upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Box<crate::upgrade::UpgradeState>>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// The lease from the holder's side.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HoldingFacts {
    /// The epoch of the lease.
    pub epoch: Epoch,
    /// How much longer writes may be acknowledged without another renewal.
    pub left: Span,
    /// The holder has stopped renewing the lease; `complaint` in the report says why.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lapses: bool,
    /// Voters whose lease grant has not expired.
    pub promised_by: Vec<NodeId>,
    /// The synchronous set in force.
    pub sync: SyncSet,
    /// The holder's durability warning.
    #[serde(rename = "doubt", default)]
    pub durability_warning: DurabilityWarning,
}

/// What a resource is doing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum ResourceState {
    /// Not checked yet.
    #[default]
    Unknown,
    /// No process of it remains.
    Stopped(StopEvidence),
    /// Starting or recovering.
    Starting,
    /// In recovery: read-only and replaying WAL.
    Standby,
    /// Out of recovery and accepting writes.
    Primary,
    /// Processes exist, but it does not answer.
    Hung,
    /// Being rewound or cloned.
    Rebuilding,
    /// No data here (a witness).
    None,
}

impl ResourceState {
    /// The word for screens.
    pub fn word(&self) -> &'static str {
        match self {
            ResourceState::Unknown => "unknown",
            ResourceState::Stopped(_) => "stopped",
            ResourceState::Starting => "starting",
            ResourceState::Standby => "standby",
            ResourceState::Primary => "primary",
            ResourceState::Hung => "hung",
            ResourceState::Rebuilding => "rebuilding",
            ResourceState::None => "no data",
        }
    }
}

/// The resource kind that the simulated-database adapter reports.
pub const SIMULATED: &str = "sim";
/// PostgreSQL's name for the state of a standby that has caught up and is streaming.
pub const STREAMING: &str = "streaming";

impl ResourceFacts {
    /// How many bytes it is behind `end`; `None` if the positions cannot be compared.
    pub fn lag_behind(&self, end: Position) -> Option<u64> {
        (self.position.timeline == end.timeline && !self.no_offset)
            .then(|| end.lsn.bytes_since(self.position.lsn))
    }

    /// Why it does not run or stream. An older agent sends only the text.
    pub fn last_error(&self) -> Option<ServerError> {
        let text = self.setback.as_ref().map_or(&self.trouble, |setback| &setback.what);
        self.error.clone().or_else(|| (!text.is_empty()).then(|| ServerError::of_text(text)))
    }

    /// Whether its database is a simulated one.
    pub fn is_simulated(&self) -> bool {
        self.kind == SIMULATED
    }
}

/// The progress of a Redis that reads a snapshot or its append-only file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Loading {
    pub bytes: u64,
    /// 0 if it is unknown, as when the snapshot comes straight from the primary.
    pub total_bytes: u64,
}

impl std::fmt::Display for Loading {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.bytes.saturating_mul(100).checked_div(self.total_bytes) {
            Some(percent) => write!(f, "{percent}%"),
            None => write!(f, "{} so far", crate::size::Size(self.bytes)),
        }
    }
}

impl ResourceFacts {
    /// The node's Redis, whether it runs alone or beside PostgreSQL; `None` if it has none.
    pub fn redis(&self) -> Option<&ResourceFacts> {
        let alone = Some(self).filter(|facts| facts.kind == crate::DatabaseKind::Redis.word());
        self.companion.as_ref().map(|companion| &companion.facts).or(alone)
    }

    /// The major and minor version of that Redis.
    pub fn redis_release(&self) -> Option<(u32, u32)> {
        let mut numbers = self.redis()?.version.split(['.', ' ']).map(str::parse);
        numbers.next()?.ok().zip(numbers.next()?.ok())
    }
}

impl StandbyFacts {
    /// Whether the standby has caught up and is streaming.
    pub fn streams(&self) -> bool {
        self.state == STREAMING
    }
}

impl StopEvidence {
    /// The value of `how` when the node has no data to run a server on.
    pub const NOTHING: &str = "empty";
    /// The value of `how`, before its cause, for a server that exited unexpectedly.
    pub const FOUND_DEAD: &str = "found dead";
    /// Whether there was nothing to stop, because the node has never had data.
    pub fn is_of_nothing(&self) -> bool {
        self.how == Self::NOTHING
    }
    /// Describes how the database stopped, as far as that is known.
    pub(crate) fn message(&self) -> Message {
        match self.how.gist().as_str() {
            "kill" => "its agent killed its database".into(),
            Self::FOUND_DEAD => self.how.clone().after("its database was "),
            _ => message!("its database is stopped ({})", self.how),
        }
    }
}

/// Proof that a resource is stopped: what was checked, and what was found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopEvidence {
    /// When the last process was seen to be gone.
    pub at: WallTime,
    /// How it stopped: `fast`, `immediate`, `kill` or `found dead`.
    pub how: Message,
    /// Processes that had to be killed.
    pub killed: u32,
    /// Processes with this data directory that remain; evidence only when 0.
    pub remaining: u32,
    /// The end of its WAL; known only after a clean stop.
    pub final_position: Option<Position>,
    /// What was checked: processes, directories, port and socket.
    #[serde(rename = "looked", default)]
    pub checked: String,
}

/// A resource as the agent sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ResourceFacts {
    /// `postgres`, `redis`, `sim` or `none`.
    pub kind: String,
    /// Server version, for display.
    pub version: String,
    /// What it is doing.
    pub state: ResourceState,
    /// Since when, by the node's wall clock.
    pub since: WallTime,
    /// The greater of received and replayed on a standby, written on a primary.
    pub position: Position,
    /// The end of the WAL that this node has flushed to disk.
    pub flushed: Lsn,
    /// The end of the WAL that this node has replayed.
    pub replayed: Lsn,
    /// WAL that it must replay before its promotion completes, in bytes; `None` if it is not being
    /// promoted, or the promotion is about to complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replays_first: Option<u64>,
    /// The upstream that it reports streaming from; `None` if it is not streaming.
    pub receiving_from: Option<NodeId>,
    /// Age of the last message from its upstream.
    pub upstream_age: Option<Span>,
    /// Standbys connected to it, by its own view.
    pub standbys: Vec<StandbyFacts>,
    /// The synchronous setting in force in the server.
    pub sync_setting: String,
    /// The number of client backends connected to the server.
    pub sessions: u32,
    /// Its load, in the units of its capacity; `None` if not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<u64>,
    /// Commits whose wait for synchronous standbys was cancelled since the promotion; `None` if
    /// unknown.
    #[serde(default)]
    pub unsynchronised_sessions: Option<u32>,
    /// Free bytes where the data is.
    pub disk_free: u64,
    /// Total bytes there.
    pub disk_total: u64,
    /// How long the last health checks took.
    pub check: CheckTimes,
    /// A recent health check was late because the server waited for a CPU.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub busy: bool,
    /// Signs that the server or its storage is slow.
    #[serde(default, skip_serializing_if = "crate::strain::Strain::is_default")]
    pub strain: crate::strain::Strain,
    /// A primary's periodic test writes; `None` in another role, and from older agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<crate::writes::WriteRecord>,
    /// Damage that the server has found in its data, until a rebuild or an operator clears it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub corruption: Option<String>,
    /// The last successful write that verified a plan; `None` if there has been none.
    pub proof: Option<WriteProof>,
    /// The last failed test write, if it is newer than `proof`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unproved: Option<Unproved>,
    /// The checkpoint that was asked for last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Checkpoint>,
    /// A description of the current problem; empty if there is none.
    pub trouble: Message,
    /// Why the last attempt to reach the desired state failed; `None` if the state was reached or
    /// no attempt has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setback: Option<Setback>,
    /// The error behind `trouble` or `setback`, where the agent has classified it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ServerError>,
    /// The server's latest reloads, restarts and crashes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<ServerEvent>,
    /// The error that new connections get; empty if they are accepted.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub refuses: Message,
    /// `fsync` is off on this standby, so its flush position cannot be trusted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unsynced: bool,
    /// Why clients' writes do not go through although the database accepts writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Blocked>,
    /// On a primary: the sessions that wait for a lock, once that or its holder has lasted 5 s. On a standby:
    /// replay, if a session blocks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock_waits: Option<LockWaits>,
    /// While commits are blocked: the standbys that acknowledge nothing, although they may be streaming.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalled: Vec<NodeId>,
    /// Whether it could serve as primary; `None` if this is not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<Serving>,
    /// The most recent deviations from the desired state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub found: Vec<Found>,
    /// As a Redis primary: what its replicas need to place their data in the cluster's history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_id: Option<ReplicationId>,
    /// The server keeps its data in memory, and has not caught up with a primary since it started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restarted: bool,
    /// The data has no known offset in its timeline, as after Redis has loaded an AOF.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_offset: bool,
    /// Another failover tool that watches this server; empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub supervisor: String,
    /// What in the server's own configuration or state would make a role change fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfit: Vec<Message>,
    /// How far Redis has come with loading its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loading: Option<Loading>,
    /// Why the server would not start with its files as they are now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_problem: Option<Message>,
    /// A Redis replica's `maxmemory` in bytes, if it would evict keys that its primary keeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evicts_above: Option<u64>,
    /// The Redis beside this PostgreSQL, in a cluster that has both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub companion: Option<Box<Companion>>,
}

/// Sessions that wait for locks, and the one that they wait for. It holds no query text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockWaits {
    pub sessions: u32,
    /// Its pid, and its application and state; `None` for a prepared transaction.
    pub blocker: Option<(i32, String)>,
    /// A session that only asks for a lock of the blocker's, while the others queue behind that request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued_behind: Option<(i32, String)>,
}

/// A checkpoint before a planned stop, run while clients are still served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The step that asked for it: `cluster/epoch/plan/checkpoint`.
    pub asked: String,
    /// How long it took; `None` while it is under way.
    pub took: Option<Span>,
    /// Why the checkpoint failed; empty if it did not.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failed: String,
}

impl Checkpoint {
    /// The step part of a command id. It omits the attempt, so a resent command starts no new
    /// checkpoint.
    pub fn step_of(order: &str) -> &str {
        order.rsplit_once('/').map_or(order, |(step, _)| step)
    }
}

/// Consecutive failed attempts to reach the desired state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setback {
    /// Why the last one failed.
    pub what: Message,
    /// When the first one failed, by the node's wall clock.
    pub first: WallTime,
    /// When the last one did.
    pub last: WallTime,
    /// How many there were.
    pub times: u32,
}

impl Setback {
    /// Records another failed attempt.
    pub fn after(before: Option<Self>, what: impl Into<Message>, at: WallTime) -> Self {
        let (first, times) = before.map_or((at, 0), |b| (b.first, b.times));
        Self { what: what.into(), first, last: at, times: times.saturating_add(1) }
    }

    /// The factor for the retry delay. It doubles every ten failures, up to 16: a persistent
    /// failure rarely clears soon, and each attempt may put load on other nodes.
    pub fn pauses(&self) -> u32 {
        let factor = crate::backoff::Backoff::gentle(Span(1), Span(16));
        u32::try_from(factor.pause(self.times.saturating_add(1)).0).unwrap_or(u32::MAX)
    }
}

/// What blocks clients' writes, or would block them after a promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "by")]
pub enum Blocked {
    /// New transactions are read-only by a setting.
    ReadOnly {
        /// Where it is set: a file and line, [`Blocked::FOR_ALL_ROLES`], or the value of
        /// `pg_settings.source`.
        #[serde(default)]
        source: String,
    },
    /// New sessions in one database are read-only by default.
    Database {
        /// The database's name.
        database: String,
    },
    /// All connection slots that are not reserved for superusers are in use.
    Full {
        /// The number of slots for ordinary roles.
        limit: u32,
    },
    /// The server answers writes with an error, such as Redis's `OOM`.
    Rejected {
        /// The server's error.
        error: String,
        /// The cause is on this host and has lasted a lease, so a switchover would end it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_local: bool,
    },
    /// Commits are waiting for standbys that are streaming.
    Waiting {
        /// How many sessions wait.
        sessions: u32,
        /// The longest wait, as far as it was seen.
        longest: Span,
    },
}

impl Blocked {
    /// The `source` of a setting made with `ALTER ROLE ALL SET`.
    pub const FOR_ALL_ROLES: &str = "ALTER ROLE ALL";

    pub fn message(&self) -> Message {
        const SLOW: &str = "slow or paused replay, or a slow disk on the standby";
        match self {
            Self::ReadOnly { source } => message!("default_transaction_read_only = on ({source})")
                .because("clients' writes are refused")
                .hint(match &**source {
                    Self::FOR_ALL_ROLES => "run ALTER ROLE ALL RESET default_transaction_read_only",
                    _ if source.contains("postgresql.auto.conf") => {
                        "run ALTER SYSTEM RESET default_transaction_read_only; SELECT pg_reload_conf()"
                    }
                    "command line" => "remove it from the server's command line and restart the server",
                    _ => "set it to off there; SELECT pg_reload_conf()",
                }),
            Self::Database { database } => message!("database {database} is read-only")
                .because("ALTER DATABASE … SET default_transaction_read_only = on")
                .and("writes in new sessions are refused")
                .hint(format!("run ALTER DATABASE {database} RESET default_transaction_read_only")),
            Self::Full { limit } => message!("all {limit} non-superuser connection slots are in use")
                .because("new clients are refused (the rest are reserved for superusers)"),
            Self::Rejected { error, .. } => message!("writes are refused").because(error),
            Self::Waiting { sessions: 1, longest } => {
                message!("a commit has waited {longest} for a streaming standby").because(SLOW)
            }
            Self::Waiting { sessions, longest } => message!(
                "{sessions} commits are waiting for a streaming standby, the longest for {longest}"
            )
            .because(SLOW),
        }
    }
}

display_message!(Blocked);

/// A deviation from the desired state that the agent found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// When, by the node's wall clock.
    pub at: WallTime,
    /// A description of the deviation.
    pub what: Message,
    /// What was done about it.
    pub done: String,
    /// What the saved WAL holds, if the finding is diverged WAL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diverged: Option<Diverged>,
    /// The directory of that WAL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_in: Option<String>,
}

/// WAL that a node had beyond the point at which the next timeline began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diverged {
    /// Its length.
    pub bytes: u64,
    /// Its commit records, whether or not a client got an answer.
    pub commits: u64,
    /// The time from the first of them to the last.
    pub span: Span,
}

impl std::fmt::Display for Diverged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let commits = crate::text::counted(self.commits as usize, "commit");
        write!(f, "{commits} over {}, in {} B of WAL", self.span, self.bytes)
    }
}

/// How long the health checks took; `None` for a check that failed or did not run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CheckTimes {
    /// The process exists and answers a query.
    pub live: Option<Span>,
    /// It is ready in its role.
    pub ready: Option<Span>,
    /// It can write to its disk.
    pub deep: Option<Span>,
}

/// A write that was committed synchronously and read back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WriteProof {
    /// In which epoch.
    pub epoch: Epoch,
    /// How long the commit took, its wait for standbys included.
    pub took: Span,
    /// When, by the node's wall clock.
    pub at: WallTime,
    /// The id of the command that requested it. The write counts as proof only for that command.
    #[serde(default)]
    pub asked: String,
}

/// A test write that failed or timed out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unproved {
    /// The command that asked for it.
    pub asked: String,
    /// The server's error, or a note that it did not respond.
    pub why: String,
    /// When, by the node's wall clock.
    pub at: WallTime,
}

/// One standby as its primary sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StandbyFacts {
    /// The standby's node id.
    pub node: NodeId,
    /// `streaming`, `catchup`, …
    pub state: String,
    /// `sync`, `quorum`, `potential`, `async`.
    pub sync_state: String,
    /// Sent to it.
    pub sent: Lsn,
    /// The end of the WAL that the standby has reported as flushed to disk.
    pub flushed: Lsn,
    /// The end of the WAL that the standby has reported as replayed.
    pub replayed: Lsn,
    /// Written here but not flushed there.
    pub lag_bytes: u64,
    /// How long the last flush acknowledgement took.
    pub lag: Option<Span>,
    /// How old the WAL is that it replays, once that is a second or more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay_lag: Option<Span>,
}

impl StandbyFacts {
    /// Whether it receives older WAL, and so acknowledges no commit yet. A Redis replica that waits for its
    /// snapshot has no position.
    pub fn catches_up(&self) -> bool {
        self.state == "catchup" && self.flushed > Lsn(0)
    }
}

/// One agent's probe of another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerProbe {
    /// Who was probed.
    pub node: NodeId,
    /// Age of the last answer; `None` if there never was one.
    pub answered: Option<Span>,
    /// The part of that age during which the peer was not probed, because the cluster was idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unasked: Option<Span>,
    /// Round trip of the last answer.
    pub round_trip: Option<Span>,
    /// Whether the peer's agent said its resource runs.
    pub resource_runs: Option<bool>,
    /// The last attempt reached the host, but no agent was listening.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub closed: bool,
    /// The agent has only just started, and its first probe has no result yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_pending: bool,
}

impl PeerProbe {
    /// How long the peer has not answered probes; `None` if it has never answered.
    pub fn silence(&self) -> Option<Span> {
        Some(Span(self.answered?.0.saturating_sub(self.unasked.unwrap_or_default().0)))
    }
}

/// A candidate's progress through its plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ArmedFacts {
    /// The plan's digest.
    pub plan: Digest,
    /// The current stage.
    pub stage: ArmedStage,
    /// The epoch claimed or won, once known.
    pub epoch: Option<Epoch>,
    /// How the former primary was fenced; set once the epoch is won.
    pub fence: Option<crate::loss::FenceRung>,
    /// The data-loss assessment that the candidate computed from the grants. If it gave up, the
    /// assessment that it refused.
    pub loss: Option<crate::loss::LossAssessment>,
    /// The voters that granted the claim, if the candidate won but refused to promote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub granted: Vec<NodeId>,
    /// What it is waiting for, or why it gave up.
    pub why: String,
}

/// The stages that a plan's candidate goes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ArmedStage {
    /// Waits until the voters would grant.
    Waiting,
    /// Has claimed, counts grants.
    Claiming,
    /// Has won, and is fetching missing WAL from another voter.
    Fetching,
    /// Has won, and is promoting.
    Promoting,
    /// Has been promoted, and accepts writes.
    Done,
    /// Gave up; nothing was promoted.
    Abandoned,
}

/// The `n`th highest LSN among the members of `sync`; zero if fewer than `n` are connected.
pub fn nth(
    sync: &SyncSet,
    standbys: &[StandbyFacts],
    n: usize,
    of: fn(&StandbyFacts) -> Lsn,
) -> Lsn {
    let mut reached: Vec<Lsn> = sync
        .members
        .iter()
        .filter_map(|m| standbys.iter().filter(|s| s.node == m.node).map(of).min())
        .collect();
    reached.sort_unstable_by(|a, b| b.cmp(a));
    n.checked_sub(1).and_then(|at| reached.get(at)).copied().unwrap_or_default()
}
