//! The reasons behind a node's health and a cluster's state, as values that programs can match on.
//!
//! The engine (or an agent, when no control plane is reachable) puts a `NodeReason` for each node
//! and a `StateReason` for the cluster into the cluster view. `NodeWarning` lists the maintenance
//! warnings of a healthy node, and `Problem` the problems of a degraded cluster. The `words`
//! submodule has the message for each.

mod problem;
mod words;

use serde::{Deserialize, Serialize};

use crate::message::Message;
use crate::observation::{Blocked, ResourceState, StopEvidence};
use crate::readiness::{ArchiveFails, Held, Slot};
use crate::state::Drained;
use crate::{DataFault, NodeId, Span};
pub use problem::Problem;

/// The reason for a node's health verdict.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeReason {
    /// The sender gave the reason as text only.
    #[default]
    #[serde(rename = "not_said")]
    NotReported,
    /// The node is healthy.
    Well,
    /// The node has never reported.
    #[serde(rename = "never_heard")]
    NeverSeen,
    /// The last report is stale. Used in views built by an agent, which does not infer failure from
    /// that.
    Old {
        /// Time since the last report.
        age: Span,
    },
    /// The node has stopped reporting.
    Silent {
        /// Time since the last report; `None` if there never was one.
        age: Option<Span>,
        /// Number of observers that can reach the node.
        seeing: usize,
        /// Number of observers asked.
        observers: usize,
    },
    /// The node stepped down as primary.
    GaveBack {
        /// The state of its server; `None` if unknown.
        database: Option<ResourceState>,
    },
    /// Two agents report under this node's name.
    TwoAgents,
    /// The agent reports that the server is not accepting writes although it should.
    Stuck {
        /// How long this has lasted.
        lasts: Span,
    },
    /// The node reports but does not apply commands.
    #[serde(rename = "deaf")]
    Unresponsive {
        /// How long this has lasted.
        lasts: Span,
        /// Whether the command is being retried.
        again: bool,
    },
    /// The server has not been adopted yet.
    NotOwned {
        /// The server's current role: primary or standby.
        role: String,
    },
    /// The node's data cannot be used.
    Data {
        /// What is wrong with the data.
        fault: DataFault,
    },
    /// The node has never had data.
    Empty,
    /// The server is stopped.
    Stopped {
        /// The evidence that it stopped.
        evidence: StopEvidence,
    },
    /// The server is not responding.
    Hangs {
        /// The last observation; may be empty.
        #[serde(rename = "said")]
        reported: Message,
    },
    /// The agent has not checked the server yet.
    #[serde(rename = "not_looked_at")]
    NotChecked,
    /// The server is starting or being rebuilt.
    Comes {
        /// The current activity.
        now: Message,
        /// The previous failure; may be empty.
        before: Message,
    },
    /// Servers are running on copies of the node's data directory.
    Copies {
        /// A description of each copy.
        found: Vec<String>,
    },
    /// The server cannot reload its configuration.
    Unreadable {
        /// The invalid line.
        line: String,
    },
    /// WAL replay is blocked.
    HeldUp {
        /// The cause and the remedy.
        held: Held,
    },
    /// The server would reject writes if promoted.
    WouldRefuse {
        /// What would block the writes.
        blocked: Blocked,
    },
    /// No guard would stop the server when the lease ends.
    Unguarded {
        /// Why the guard cannot start.
        #[serde(rename = "said")]
        reported: String,
    },
    /// The standby is not streaming from any node.
    FollowsNobody {
        /// The cause; empty if unknown.
        #[serde(rename = "said")]
        reported: Message,
    },
    /// The server runs as a primary without a lease.
    NoLease,
    /// The agent is letting its lease expire.
    Lapses {
        /// The reason that the agent reported.
        #[serde(rename = "said")]
        reported: String,
    },
    /// The agent cannot persist its votes.
    CannotSave {
        /// The agent's message.
        #[serde(rename = "said")]
        reported: String,
    },
    /// The server rejects new connections.
    TurnsAway {
        /// The server's message.
        #[serde(rename = "said")]
        reported: Message,
    },
    /// The node is healthy but needs maintenance.
    #[serde(rename = "chores")]
    Warnings {
        /// The maintenance warnings.
        list: Vec<NodeWarning>,
    },
    /// The node is drained so that its host can be stopped.
    Drained {
        /// Who drained it, when and why.
        drained: Drained,
        /// The reason that applies apart from the drain.
        besides: Box<NodeReason>,
    },
    /// Plain text: from an earlier release, or a reason that has no variant because format version 1
    /// readers reject variants they do not know.
    #[serde(untagged)]
    Text(Message),
}

/// A maintenance warning on a healthy node: retained WAL will fill the disk, or something will fail
/// later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeWarning {
    /// WAL archiving is failing.
    Archive(ArchiveFails),
    /// An inactive replication slot retains WAL, or has lost it.
    Slot(Slot),
    /// The PostgreSQL binaries were replaced while the server was running.
    Replaced {
        /// The running version.
        runs: String,
        /// The installed version.
        installed: String,
        /// The affected node.
        #[serde(default = "some_node")]
        node: NodeId,
    },
    /// `pg_hba.conf` has an invalid line.
    Rule {
        /// The location and the error.
        line: String,
    },
    /// Configuration files changed, and the server has not reloaded them.
    Unread {
        /// The changed files.
        files: Vec<String>,
    },
    /// Changed settings are pending a restart.
    Restart {
        /// The names of the settings.
        settings: Vec<String>,
        /// The affected node.
        #[serde(default = "some_node")]
        node: NodeId,
    },
    /// A restore from the archive to the latest timeline would stop early.
    Gaps,
    /// Database functions need libraries that are not installed on the host.
    Libraries {
        /// The missing libraries.
        missing: String,
    },
    /// The server does not preload libraries that the primary does.
    Preloads {
        /// The libraries that are not preloaded.
        less: String,
        /// The affected node.
        #[serde(default = "some_node")]
        node: NodeId,
    },
    /// The server lacks settings that the primary has and that others rely on.
    Lacks {
        /// The settings, as configuration file lines.
        lines: Vec<String>,
        /// The affected node.
        node: NodeId,
    },
    /// WAL that the node wrote as primary is not archived yet.
    Owes(crate::readiness::Owed),
    /// A peer allows replication connections from this node but no database connection.
    NoRebuild {
        /// The peer that refuses the database connection.
        from: NodeId,
        /// The peer's error message.
        #[serde(rename = "said")]
        reported: String,
    },
    /// The files of unlogged tables that a role change has emptied are saved on the node.
    Unlogged(crate::unlogged::KeptUnlogged),
    /// Diverged WAL is saved on the node.
    #[serde(rename = "forks")]
    DivergedWal {
        /// Its total size.
        bytes: u64,
    },
    /// The agent's configuration files changed after it started.
    Stale {
        /// The changed files.
        files: Vec<String>,
    },
}

/// The placeholder in a suggested command when an older plane did not send the node name.
fn some_node() -> NodeId {
    "NODE".into()
}

/// The reason for a cluster's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateReason {
    /// The sender gave the reason as text only.
    #[default]
    #[serde(rename = "not_said")]
    NotReported,
    /// All nodes are healthy, and commits are acknowledged as configured.
    Well,
    /// All nodes are healthy, and several of them share the load.
    WellShared {
        /// The total load, in load units.
        load: u64,
    },
    /// No agent has reported yet.
    #[serde(rename = "nobody_heard")]
    NoneSeen,
    /// The plane has just started, and some agents have not reported yet.
    #[serde(rename = "not_all_heard")]
    NotAllSeen,
    /// A primary is running but has not been adopted yet.
    NotOwned {
        /// The node it runs on.
        node: NodeId,
    },
    /// There is no primary.
    NoHolder,
    /// A server other than the lease holder's accepts writes.
    SecondWriter {
        /// The node it runs on.
        node: NodeId,
        /// The copy of the data directory that it runs on; `None` for the node's own.
        copy: Option<String>,
    },
    /// No reachable node can see the primary.
    Unseen {
        /// The primary that cannot be seen.
        node: NodeId,
        /// Time since its last report.
        age: Span,
    },
    /// It is unknown whether the primary accepts writes.
    Suspect {
        /// The primary whose state is uncertain.
        node: NodeId,
        /// What is wrong with it; `None` if it has stopped reporting.
        because: Option<NodeReason>,
    },
    /// The observers declared the primary failed.
    Failed {
        /// The failed primary.
        node: NodeId,
        /// What is known about its lease.
        lease: LastLease,
    },
    /// The last primary is reachable but has no lease confirmed by a majority.
    NoLease {
        /// The last primary.
        node: NodeId,
        /// Whether it can still accept writes.
        writes: LastWrites,
        /// The reason it reported for stepping down; may be empty.
        #[serde(rename = "said")]
        reported: String,
    },
    /// The primary's server is running but rejects all connections.
    LetsNobodyIn {
        /// The primary that rejects connections.
        node: NodeId,
        /// The server's message.
        #[serde(rename = "said")]
        reported: Message,
    },
    /// A node won the election, but its server is not promoted yet.
    NotPromoted {
        /// The elected node.
        node: NodeId,
    },
    /// Too few synchronous standbys are streaming.
    CommitsWait {
        /// Number of synchronous standbys that are streaming.
        streaming: usize,
        /// Number that must acknowledge a commit.
        needed: usize,
        /// The standbys that do not count, because they stream but acknowledge nothing.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        stalled: Vec<NodeId>,
        /// A standby that is about to join, and its current activity.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        coming: Option<(NodeId, String)>,
        /// Set if some commits do not wait, with the reason.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unaccounted: Option<Unaccounted>,
    },
    /// Commits wait for fewer standbys than the cluster file specifies.
    FewerConfirm {
        /// Number of standbys that commits wait for now.
        needed: usize,
        /// The configured number.
        wanted: usize,
        /// The primary on which those commits wait.
        node: NodeId,
    },
    /// The primary rejects some or all writes.
    Blocked {
        /// The primary that rejects writes.
        node: NodeId,
        /// What blocks the writes.
        blocked: Blocked,
    },
    /// The primary's location violates a data residency rule.
    Misplaced {
        /// The primary that is outside the allowed regions.
        node: NodeId,
        /// The data class and the region it is in.
        found: String,
        /// The allowed regions.
        allowed: String,
    },
    /// A voter cannot persist its votes.
    CannotSave {
        /// The voter whose store cannot be written.
        node: NodeId,
        /// The agent's message.
        #[serde(rename = "said")]
        reported: String,
    },
    /// A directory is low on disk space.
    #[serde(rename = "short_of_room")]
    ShortOfSpace {
        /// The affected node.
        node: NodeId,
        /// The free space, as text.
        found: String,
        /// The required space, as text.
        wanted: String,
    },
    /// The primary has a durability warning: data loss in a failover would be unknown.
    Unaccounted(Unaccounted),
    /// The cluster works but is degraded.
    Unwell {
        /// The problems, unhealthy nodes first.
        list: Vec<Problem>,
    },
    /// No plane is reachable, so an agent built this view.
    NoPlane {
        /// The lease holder; `None` if no reachable node holds the lease.
        holder: Option<NodeId>,
        /// Whether the lease holder's server accepts writes.
        takes_writes: bool,
    },
    /// No node with a share of the traffic accepts writes.
    NobodyCarries,
    /// The control plane itself cannot work.
    Plane {
        /// What prevents the plane from working, as text.
        trouble: Message,
    },
    /// Plain text: from an earlier release, or a reason that has no variant because format version 1
    /// readers reject variants they do not know.
    #[serde(untagged)]
    Text(Message),
}

/// A durability warning: commits that the primary acknowledges may be missing from its standbys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unaccounted {
    /// The primary that the warning is about.
    pub node: NodeId,
    /// Why the commits may be missing, as text.
    pub why: Message,
}

/// What is known about the lease of an unreachable primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LastLease {
    /// The lease has expired, or too few voters still grant it.
    Over,
    /// The lease is still valid but is not being renewed.
    RunsOut,
    /// Unreachable voters may be renewing the lease.
    MayBeRenewed {
        /// Number of unreachable voters.
        silent: usize,
        /// Total number of voters.
        voters: usize,
    },
}

/// Whether a former primary can still accept writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LastWrites {
    /// No: its server is a standby.
    Standby,
    /// No: its server is starting.
    Starting,
    /// No: its server is stopped.
    Stopped,
    /// No: its last lease has expired.
    Over,
    /// Possibly, until its last lease expires.
    Until,
}
