//! What a pending plan would cost if it ran now. None of it is signed, and none of it refuses a plan.

use serde::{Deserialize, Serialize};

use crate::avoidable_loss::Unlogged;
use crate::{ClusterId, Digest, NodeId, Span};

/// A transaction or statement counts as long from this age.
pub const LONG_WORK: Span = Span::secs(10);

/// The plane's request for a node's [`Workload`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadRequest {
    pub plan: Digest,
    /// The size is costly to measure, and only a clone needs it.
    pub has_size: bool,
}

/// An agent's reading of its PostgreSQL server. It has no query text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Workload {
    /// Client sessions, without quorate's own.
    pub sessions: u64,
    pub max_connections: u64,
    /// The connections that ordinary roles may not use.
    pub reserved: u64,
    /// The work that is most costly to repeat comes first.
    pub work: Vec<Work>,
    /// How much there is, including what `work` omits.
    pub work_count: u64,
    /// The bytes in the data directory, without WAL and tablespaces.
    pub bytes: Option<u64>,
}

pub type WorkloadReply = (Digest, Result<Workload, String>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    pub kind: WorkKind,
    pub pid: i32,
    pub user: String,
    pub database: String,
    pub age: Span,
    /// Of an index build's current phase, or of a base backup.
    pub percent: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkKind {
    ConcurrentIndexBuild,
    IndexBuild,
    Backup,
    Dump,
    Statement,
    #[serde(other)]
    Transaction,
}

/// One answer of a plan's assessment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cost {
    Work {
        node: NodeId,
        work: Work,
    },
    MoreWork {
        node: NodeId,
        count: u64,
    },
    Readers {
        node: NodeId,
        sessions: u64,
    },
    /// Every client of this route is disconnected. `address` is its virtual IP.
    Disconnected {
        route: String,
        address: Option<std::net::Ipv4Addr>,
    },
    /// The requests that this pooler has sent to the failed primary fail, and its other clients wait.
    InFlight {
        route: String,
    },
    Emptied(Unlogged),
    Defect(String),
    Connections {
        node: NodeId,
        limit: u64,
        open: u64,
    },
    /// The only node that has sound data meanwhile, if any.
    Copies {
        only: Option<NodeId>,
    },
    /// Commits wait until these nodes stream.
    CommitsWait {
        until: Vec<NodeId>,
    },
    CloneRefused {
        node: NodeId,
        why: String,
    },
    CloneTooLarge {
        node: NodeId,
        needed: u64,
        free: u64,
    },
    NotChecked {
        gap: Gap,
        why: String,
    },
    AfterAbort(Box<Cost>),
}

/// A question for which there is no evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gap {
    /// Its running work.
    Server(NodeId),
    Connections(NodeId),
    Space(NodeId),
    Peer(ClusterId),
}

/// The assessment as it is shown and audited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Costs {
    pub plan: Digest,
    pub warnings: Vec<Warning>,
    /// Some agents have been asked, and may still answer.
    #[serde(default)]
    pub is_reading: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    /// `work`, `clients`, `emptied`, `destination`, `meanwhile`, `abort` or `not_checked`.
    pub topic: String,
    pub text: String,
}
