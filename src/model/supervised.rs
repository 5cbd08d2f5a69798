//! Clusters that another tool runs. quorate observes them through that tool's API, and asks the tool
//! for switchovers. It holds no lease there, and fences nothing.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::loss::LossAssessment;
use crate::state::Verdict;
use crate::{Digest, NodeId, Position, Span};

/// The tool that runs a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Tool {
    /// Patroni, which runs PostgreSQL.
    Patroni,
    /// Redis Sentinel.
    Sentinel,
    /// etcd, which runs itself.
    Etcd,
    /// Redis Cluster, which is only observed.
    RedisCluster,
    /// Any PostgreSQL, which is only observed, through SQL.
    Postgres,
}

impl Tool {
    /// The product's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Patroni => "Patroni",
            Self::Sentinel => "Sentinel",
            Self::Etcd => "etcd",
            Self::RedisCluster => "Redis Cluster",
            Self::Postgres => "PostgreSQL",
        }
    }

    /// Its word for the member that accepts writes.
    pub fn leader(self) -> &'static str {
        match self {
            Self::Patroni | Self::Etcd => "leader",
            Self::Sentinel | Self::RedisCluster => "master",
            Self::Postgres => "primary",
        }
    }

    /// Its word for the number that rises with each new leader.
    pub fn epoch(self) -> &'static str {
        match self {
            Self::Patroni | Self::Postgres => "timeline",
            Self::Sentinel => "config epoch",
            Self::Etcd => "term",
            Self::RedisCluster => "epoch",
        }
    }

    /// Who is counted in [`Observation::votes`].
    pub fn voters(self) -> &'static str {
        match self {
            Self::Patroni => "members",
            Self::Sentinel => "Sentinels",
            Self::Etcd => "voters",
            Self::RedisCluster => "masters",
            Self::Postgres => "servers",
        }
    }

    /// Whether quorate can ask it for a switchover.
    pub fn switches_over(self) -> bool {
        !matches!(self, Self::RedisCluster | Self::Postgres)
    }
}

/// The name of the slot that Patroni keeps for a member.
pub fn patroni_slot(member: &NodeId) -> String {
    member.as_str().to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

/// How to reach the tool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Supervisor {
    /// `patroni`, `sentinel`, `etcd`, `redis_cluster` or `postgres`. Required.
    pub tool: Tool,
    /// URLs of Patroni's REST API or of etcd members, or the `host:port` of Sentinels or Redis nodes. The
    /// others are discovered from them. For `postgres`, a connection string for each server. Required.
    pub endpoints: Vec<String>,
    /// The master name. Required for Sentinel.
    pub name: Option<String>,
    /// The user for the tool's API. Default: none.
    pub user: Option<String>,
    /// A file that contains the password for the tool's API. Default: none.
    pub password_file: Option<PathBuf>,
    /// Under Sentinel, the ACL user for the Redis servers. Default: `default`.
    pub redis_user: Option<String>,
    /// Under Sentinel, a file that contains the Redis servers' password. Default: none.
    pub redis_password_file: Option<PathBuf>,
    /// The CA certificate (PEM). For Redis and PostgreSQL it turns verified TLS on. Default: the system's, for `https`.
    pub ca: Option<PathBuf>,
    /// A client certificate (PEM). Default: none.
    pub cert: Option<PathBuf>,
    /// That certificate's private key (PEM). Required with `cert`.
    pub key: Option<PathBuf>,
}

/// A server's setting that a switchover changes for a moment, with its usual value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The server's `host:port`.
    pub address: String,
    /// The setting's name.
    pub name: String,
    /// The value to restore.
    pub value: String,
}

/// One server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// Its name in `cluster.yaml`, or else the tool's.
    pub node: NodeId,
    /// How the tool's API identifies it.
    pub id: String,
    /// Its `host:port`.
    pub address: String,
    /// Its role, in the tool's words.
    pub role: String,
    /// Its state, in the tool's words.
    pub state: String,
    /// Whether it works.
    pub verdict: Verdict,
    /// Why it is not healthy; empty if it is.
    pub why: String,
    /// The end of its log: an LSN, an offset or a Raft index. `None` if unknown.
    pub position: Option<Position>,
    /// How far it is behind the leader, in bytes or, for etcd, entries. `None` if unknown.
    pub lag: Option<u64>,
    /// Its `sync_state` on a PostgreSQL primary; otherwise empty.
    pub sync: String,
    /// Why the tool would not promote it; empty if it would.
    pub obstacles: Vec<String>,
    /// What a switchover from or to it would change.
    pub settings: Vec<Setting>,
    /// It streams from another standby of the group, which says nothing of the primary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cascading: bool,
}

impl Server {
    /// Records a problem, unless a worse one is known.
    pub fn mark(&mut self, verdict: Verdict, why: impl Into<String>) {
        if verdict > self.verdict || self.why.is_empty() {
            (self.verdict, self.why) = (verdict, why.into());
        }
    }

    /// The state of a queried standby that has no upstream.
    pub const WAITING: &str = "waiting";
    /// That of a queried server without a free connection.
    pub const FULL: &str = "full";
    /// Those of a Redis master that cannot evict, near its `maxmemory` and at it.
    pub const NEAR_MAXMEMORY: &str = "filling";
    pub const AT_MAXMEMORY: &str = "no memory";

    /// Whether it leads a Patroni cluster that replicates from another.
    pub fn is_standby_leader(&self) -> bool {
        self.role == "standby leader"
    }

    /// Whether there is evidence that it runs. A tool also lists its dead members.
    pub fn has_answered(&self) -> bool {
        self.position.is_some() || matches!(self.verdict, Verdict::Healthy | Verdict::Degraded)
    }
}

/// The cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The tool's name for the cluster.
    pub name: String,
    /// Patroni's timeline, Sentinel's config epoch or etcd's term.
    pub epoch: u64,
    /// Whether the leader replicates from elsewhere, so that a role change starts no new epoch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_standby: bool,
    /// Changes whenever a plan that was made earlier must not run any more.
    pub identity: String,
    /// The member that the tool names as leader.
    pub leader: Option<NodeId>,
    /// All members, best candidate first.
    pub servers: Vec<Server>,
    /// How many [voters](Tool::voters) answer.
    pub votes: usize,
    /// How many there are.
    pub voters: usize,
    /// How many the tool needs for a failover.
    pub quorum: usize,
    /// Problems of the whole cluster.
    pub warnings: Vec<String>,
    /// Why there can be no switchover now.
    pub obstacles: Vec<String>,
    /// What the tool would do if the leader failed now.
    pub forecast: String,
    /// The tool's version and the settings that matter for a failover.
    pub facts: Vec<(String, String)>,
    /// The hash slots of a Redis Cluster, which has no single leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots: Option<Slots>,
}

impl Observation {
    /// The member of that name.
    pub fn server(&self, node: &NodeId) -> Option<&Server> {
        self.servers.iter().find(|server| server.node == *node)
    }

    /// The leader, if it is a member.
    pub fn leading(&self) -> Option<&Server> {
        self.server(self.leader.as_ref()?)
    }

    /// What a switchover to `to` rests on.
    pub fn preconditions(&self, to: &NodeId) -> Preconditions {
        let both = self.leading().into_iter().chain(self.server(to));
        let restore = both.flat_map(|server| server.settings.clone()).collect();
        Preconditions { identity: self.identity.clone(), restore }
    }
}

/// The part of a plan that is compared with the cluster again just before the tool is asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preconditions {
    /// [`Observation::identity`] when the plan was made.
    pub identity: String,
    /// The settings to restore afterwards.
    pub restore: Vec<Setting>,
}

/// The result of asking for a switchover. Whether it happened is read from later observations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Attempt {
    /// It was not started, and nothing was changed.
    Refused(String),
    /// The tool took the request.
    Made {
        /// How long clients were affected, at most.
        took: Span,
        /// The data loss, if anything shows it.
        loss: Option<LossAssessment>,
    },
    /// It may or may not be under way.
    Unknown(String),
}

/// What the plane learns about a supervised cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A poll's result, or why there is none.
    Observed(Result<Box<Observation>, String>),
    /// The result for the plan with this digest.
    Attempted(Digest, Attempt),
}

/// The tool's part of a cluster view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupervisorView {
    /// The tool.
    pub tool: Tool,
    /// [`Observation::facts`].
    pub facts: Vec<(String, String)>,
    /// The hash slots of a Redis Cluster, which has no single leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots: Option<Slots>,
}

/// How many of a Redis Cluster's hash slots can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    pub total: u32,
    /// Their master has answered, and accepts commands.
    pub served: u32,
    /// Their master has not answered, but the cluster has not declared it failed.
    pub unknown: u32,
}
