//! Routes: the poolers, proxies, names and addresses that lead clients to the primary.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::link::Diversion;
use crate::message::{Message, message};
use crate::{Digest, Epoch, NodeId, Span};

/// One way for clients to reach the primary, as declared in `cluster.yaml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// Unique in its cluster.
    pub name: String,
    /// The nodes whose agents update it; empty if the primary's agent does.
    pub nodes: Vec<NodeId>,
    /// The region of the server that it depends on; `None` if that is unknown, or `nodes` tells it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// What is updated.
    pub method: Method,
    /// How the test write connects through the route.
    pub client: Login,
    /// The limit for an update and its test write.
    pub timeout: Span,
}

/// The address of a database server, and how to log in to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// `None` for `postgres`, or for Redis's `default`.
    pub user: Option<String>,
    /// `None` for `postgres`.
    pub database: Option<String>,
    /// `None` if the server asks for no password.
    pub password_file: Option<PathBuf>,
    /// The CA certificates to trust; `None` for no TLS.
    pub ca: Option<PathBuf>,
}

/// What a route updates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Method {
    /// The databases of a PgBouncer on the agent's host.
    Pgbouncer(Pooler),
    /// The servers of an HAProxy backend.
    Haproxy(Backend),
    /// An address record.
    Dns(DnsName),
    /// An address on the primary's host.
    VirtualIp(VirtualIp),
    /// A program and its arguments.
    Command(Vec<String>),
}

/// A PgBouncer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pooler {
    /// Its admin console.
    pub admin: Login,
    /// The file that the agent writes, and that `pgbouncer.ini` includes.
    pub file: PathBuf,
    /// Each database's name, and its settings besides `host` and `port`.
    pub databases: BTreeMap<String, String>,
    /// Other databases, which lead to a standby on purpose.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_only: Vec<String>,
    /// Whose rules admit its clients; `None` in a route that does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_rules: Option<AccessRules>,
    /// Whether a server connection is reset after each transaction; `None` in a route that does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resets_sessions: Option<bool>,
    /// Whether it verifies the server's certificate; `None` in a route that does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verifies_server: Option<bool>,
    /// An address that stays on one of the route's hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<VirtualIp>,
    /// How long a switchover waits for open transactions.
    pub pause_budget: Span,
    /// How long it may stay paused after that.
    pub pause_limit: Span,
}

/// Said of a pooled database. Its `connect_query` may restrict the clients, as with `SET ROLE`.
pub const CONNECT_QUERY_IS_RESET: &str = "has a connect_query, which reset_sessions would undo after the first \
    transaction. Hint: use ALTER ROLE ... SET instead, or set reset_sessions: false";

/// Why a pooler does not verify the server's certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unverified {
    /// The route has no `verify_server`.
    Undecided,
    /// It would stop logins, for this reason.
    Blocked(String),
}

/// Whose rules admit a pooler's clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AccessRules {
    /// The pooler applies the server's rules to each client's own address.
    PgHba,
    /// The owner's settings of the pooler.
    Own,
}

impl Pooler {
    /// The same pooler, for commands that concern only these databases.
    pub fn only(&self, names: impl IntoIterator<Item = String>) -> Self {
        let databases = names.into_iter().map(|name| (name, String::new())).collect();
        Self { databases, ..self.clone() }
    }

    /// The access rules that the agent writes for it.
    pub fn hba_file(&self) -> PathBuf {
        self.file.with_extension("hba")
    }

    /// The settings that the agent writes for it.
    pub fn settings_file(&self) -> PathBuf {
        self.file.with_extension("settings")
    }

    /// The certificates with which it verifies the server.
    pub fn authorities_file(&self) -> PathBuf {
        self.file.with_extension("ca")
    }

    /// The certificate and key with which it offers TLS.
    pub fn pair_file(&self) -> PathBuf {
        self.file.with_extension("pem")
    }
}

/// An HAProxy backend whose servers are named after the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// The path of the runtime socket.
    pub socket: PathBuf,
    /// The backend's name.
    pub name: String,
    /// The file in which the servers' state is kept for a reload of HAProxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_file: Option<PathBuf>,
}

/// A name in a zone that accepts dynamic updates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsName {
    /// The host and port of the zone's primary server.
    pub server: (String, u16),
    /// The name that clients connect to.
    pub name: String,
    /// The TSIG key.
    pub key_file: PathBuf,
    /// The time to live of the records, in seconds.
    pub ttl_s: u64,
}

/// An address that the agents move between their hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VirtualIp {
    /// The address.
    pub address: Ipv4Addr,
    /// The network interface that gets it.
    pub interface: String,
    /// A command that is put in front of `ip`, `arping` and `ss`, such as `sudo`; may be empty.
    pub run_with: Vec<String>,
}

impl VirtualIp {
    pub fn uses_sudo(&self) -> bool {
        self.run_with == ["sudo", "-n"]
    }
}

impl Route {
    /// Its kind, as in `cluster.yaml`.
    pub fn kind(&self) -> &'static str {
        match self.method {
            Method::Pgbouncer(_) => "pgbouncer",
            Method::Haproxy(_) => "haproxy",
            Method::Dns(_) => "dns",
            Method::VirtualIp(_) => "virtual_ip",
            Method::Command(_) => "command",
        }
    }

    /// Its PgBouncer, if it is one.
    pub fn pooler(&self) -> Option<&Pooler> {
        let Method::Pgbouncer(pooler) = &self.method else { return None };
        Some(pooler)
    }

    /// The address that it has the agents add to an interface.
    pub fn ip(&self) -> Option<&VirtualIp> {
        match &self.method {
            Method::VirtualIp(ip) => Some(ip),
            _ => self.pooler()?.ip.as_ref(),
        }
    }

    /// The nodes that update it while `primary` is the primary.
    pub fn updaters<'a>(&'a self, primary: &'a NodeId) -> &'a [NodeId] {
        if self.nodes.is_empty() { std::slice::from_ref(primary) } else { &self.nodes }
    }
}

/// What an agent reports about one of its routes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteReport {
    /// The epoch of the last update that it began.
    pub epoch: Epoch,
    /// That epoch's primary; `None` before the first update.
    pub to: Option<NodeId>,
    /// The result of the update; `None` until the first attempt has ended.
    pub result: Option<Result<Written, Message>>,
    /// What kind of error `result` has; `None` from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<crate::error::ServerError>,
    /// The next check has begun and not ended for too long, so `result` is no evidence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_overdue: bool,
    /// While the route fails: when a test write last went through it, by the agent's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success: Option<crate::WallTime>,
    /// The last pause of its pooler, and the plan that asked for it.
    pub pause: Option<(Digest, Pause)>,
    /// What keeps some clients from the primary although the test write works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<Message>,
    /// How its pooler differs from `pg_hba.conf`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap: Option<crate::pooler_access::Gap>,
    /// A client of its pooler can inherit another's session, and the route does not accept that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaks_sessions: bool,
    /// Why its pooler does not verify the server, unless the route accepts that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unverified: Option<Unverified>,
    /// On a standby: why its agent could not update the route as primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfit: Option<Message>,
    /// This host's part in the poolers' address; `None` if the route has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<crate::pooler_ip::AddressReport>,
    /// For a service: the open sessions of each node that has no share, if it has any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sessions: BTreeMap<NodeId, u32>,
    /// The diversion that it follows.
    #[serde(default, skip_serializing_if = "Diversion::is_unused")]
    pub diversion: Diversion,
}

/// The server that acknowledged a test write. Both fields are `None` for Redis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Its system identifier.
    pub system: Option<u64>,
    /// Its timeline.
    pub timeline: Option<u32>,
}

/// The state of a pooler's pause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pause {
    /// Open transactions are being waited for.
    Draining,
    /// No transaction is open, and new ones wait.
    Paused,
    /// The pooler is no longer paused, for this reason.
    Ended(String),
}

/// Whether a route leads to the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouteState {
    /// The update was read back, and a test write through it reached the primary.
    Routed,
    /// Clients wait in the pooler.
    Paused,
    /// The agent has no result for the current primary yet.
    Updating,
    /// The update or the test write failed.
    Failed,
    /// There is no primary, or the agent does not report.
    Unknown,
}

impl RouteState {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            Self::Routed => "routed",
            Self::Paused => "paused",
            Self::Updating => "updating",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// A route as one agent maintains it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteStatus {
    /// The route's name.
    pub name: String,
    /// Its kind, as in `cluster.yaml`.
    pub kind: String,
    /// The agent's node; `None` if that is the primary's, and there is none.
    pub node: Option<NodeId>,
    /// Whether it leads to the primary.
    pub state: RouteState,
    /// Why it has failed or is unknown, or a warning about a route that works; otherwise empty.
    pub why: Message,
}

impl RouteStatus {
    /// The `kind` of the poolers' address, whose `name` is the address itself.
    pub const POOLER_IP: &str = "pooler_ip";

    fn label(&self) -> String {
        let on = self.node.as_ref().map_or(String::new(), |node| format!(" on {node}"));
        format!("{}{on} {}", self.name, self.state.word())
    }

    pub fn message(&self) -> Message {
        message!("route {}", self.label()).because(&self.why)
    }
}

impl std::fmt::Display for RouteStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        Message::from(self.label()).because(&self.why).fmt(f)
    }
}
