//! The declared cluster, its nodes and the policy, after validation by `config`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::avoidable_loss::UnloggedPolicy;
use crate::logical::SlotPolicy;
use crate::protection::Protection;
use crate::share::{ConflictPolicy, Pattern, Shares};
use crate::{ClusterId, DatabaseKind, Epoch, NodeId, Span, SyncSet};

/// A node's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The primary. In `cluster.yaml`, the node that starts as primary.
    Primary,
    /// A standby, which has a copy of the data and may be promoted.
    Secondary,
    /// Votes, holds no data.
    Witness,
}

impl Role {
    /// The word for screens.
    pub fn word(self) -> &'static str {
        match self {
            Role::Primary => "primary",
            Role::Secondary => "secondary",
            Role::Witness => "witness",
        }
    }
}

/// A node's declared status. Live reports replace it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DeclaredStatus {
    /// The node is assumed to work normally.
    Healthy,
    /// The node is assumed to have a problem; what-if simulations prefer not to promote it.
    Degraded,
    /// The node is assumed to be down; what-if simulations take it offline.
    Failed,
    /// Nothing is assumed about the node; the default.
    #[default]
    Unknown,
}

/// One node as declared.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// The name that identifies the node within its cluster.
    pub node_id: NodeId,
    /// Host name or address of the machine.
    pub hostname: String,
    /// Its declared role.
    pub role: Role,
    /// Region, one of the cluster's.
    pub region: String,
    /// Site within the region.
    pub site: String,
    /// Its assumed status until it reports.
    pub status: DeclaredStatus,
    /// Higher is preferred as a target.
    pub priority: i64,
    /// Its capacity in units of load; 100 by default.
    pub capacity: f64,
    /// Its share of the load in a cluster with several writers; 0 for a standby.
    #[serde(default)]
    pub share: u64,
    /// `host:port` of the agent.
    pub agent_address: String,
    /// TCP port of its PostgreSQL.
    pub postgres_port: u16,
    /// TCP port of its Redis; `None` if the cluster has no Redis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis_port: Option<u16>,
    /// The port at which its Redis replicates with TLS; `None` for the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis_tls_port: Option<u16>,
    /// The port of its service; `None` in a cluster of databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_port: Option<u16>,
    /// It is a read replica or a proxy host: it has no vote, and is never promoted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub non_voting: bool,
    /// The standby that this replica prefers to stream from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicate_from: Option<NodeId>,
    /// The port of a plane on its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plane_port: Option<u16>,
}

impl Node {
    /// `host:port` of a service on its host.
    pub fn endpoint(&self, port: u16) -> String {
        format!(
            "{}:{port}",
            self.agent_address.rsplit_once(':').map_or(&*self.hostname, |(host, _)| host)
        )
    }

    /// A member of a supervised cluster that the tool lists and `cluster.yaml` does not.
    pub fn undeclared(node_id: NodeId, address: &str) -> Self {
        Self {
            node_id,
            hostname: address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned(),
            role: Role::Secondary,
            region: "unknown".into(),
            site: "unknown".into(),
            status: DeclaredStatus::Unknown,
            priority: 0,
            capacity: 0.0,
            share: 0,
            agent_address: String::new(),
            postgres_port: 5432,
            redis_port: None,
            redis_tls_port: None,
            service_port: None,
            non_voting: false,
            replicate_from: None,
            plane_port: None,
        }
    }

    /// Whether it was made by [`Node::undeclared`].
    pub fn is_undeclared(&self) -> bool {
        self.agent_address.is_empty() && self.region == "unknown"
    }

    /// `host:port` of its database, or only the host for a witness.
    pub(crate) fn address(&self) -> String {
        self.address_at(self.service_port.unwrap_or(self.postgres_port))
    }

    /// The same for a cluster of this kind.
    pub fn address_for(&self, engine: DatabaseKind) -> String {
        match (engine, self.redis_port) {
            (DatabaseKind::Redis, Some(port)) => self.address_at(port),
            _ => self.address(),
        }
    }

    fn address_at(&self, port: u16) -> String {
        match (self.role, self.hostname.contains(':')) {
            (Role::Witness, _) => self.hostname.clone(),
            (_, true) => format!("[{}]:{port}", self.hostname),
            (_, false) => format!("{}:{port}", self.hostname),
        }
    }
}

/// A cluster as declared.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    /// The identifier by which requests and reports refer to the cluster.
    pub cluster_id: ClusterId,
    /// Its display name.
    pub name: String,
    /// The environment label shown on every screen, such as `PROD`.
    pub environment: String,
    /// Votes needed for a verdict; at least floor(N/2)+1.
    pub quorum_size: usize,
    /// Regions in use.
    pub regions: Vec<String>,
    /// All declared nodes, including witnesses.
    pub nodes: Vec<Node>,
    /// How many standbys must acknowledge each commit; 0 is asynchronous.
    pub synchronous_standbys: usize,
    /// Which standbys those are, and what happens without them.
    #[serde(default, skip_serializing_if = "Protection::is_default")]
    pub protection: Protection,
    /// Which nodes accept writes.
    #[serde(default)]
    pub pattern: Pattern,
    /// How conflicting writes are resolved in a cluster with several writers.
    #[serde(default)]
    pub conflicts: ConflictPolicy,
    /// D: how long a lease lasts.
    pub lease: Span,
    /// The owner has not set `lease`, so the primary may ask for a shorter one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shortens_lease: bool,
    /// The classes of data that it holds, for the residency rules.
    #[serde(default)]
    pub data_classes: Vec<String>,
    /// Its database.
    #[serde(default, skip_serializing_if = "DatabaseKind::is_default")]
    pub engine: DatabaseKind,
    /// The tool that runs it; `None` if quorate's agents do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supervisor: Option<crate::supervised::Supervisor>,
    /// How clients reach the primary.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<crate::route::Route>,
    /// The health check of `engine: service`; `None` in a cluster of databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<crate::service::Service>,
    /// `None` if quorate knows of no backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<crate::backup::BackupSettings>,
    /// Whether standbys hold copies of the logical slots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical_slots: Option<SlotPolicy>,
    /// Logical replication to and from other clusters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<crate::link::Link>,
    /// The region of each replication client that is not a node, by its `application_name`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub receivers: BTreeMap<String, String>,
    /// Where the key for the volumes and backups is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_key_region: Option<String>,
    /// The applications' lines for `pg_hba.conf`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pg_hba: Vec<String>,
    /// Whether the servers require TLS of each other; `None` if the owner has not decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_tls: Option<bool>,
    /// The lag within which an asynchronous cluster fails over without an operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_estimated_loss: Option<crate::estimate::LagLimits>,
}

/// Whether these changed keys are the nodes, and what follows from their number.
pub fn are_node_keys(keys: &[String]) -> bool {
    keys == ["nodes"] || keys == ["quorum_size", "nodes"]
}

impl Cluster {
    /// The links with both directions, which all join the same clusters.
    pub fn active_active(&self) -> impl Iterator<Item = &crate::link::Link> {
        self.links.iter().filter(|link| link.is_active_active())
    }

    /// How long it may have no primary before its clients are diverted; `None` leaves that to an operator.
    pub fn divert_after(&self) -> Option<Span> {
        self.active_active().next()?.divert_after
    }

    /// What the configuration asks for; `None` for the default, which applies once there is a slot.
    pub fn slot_policy(&self) -> Option<SlotPolicy> {
        let publishes = self.links.iter().any(|link| link.publishes);
        self.logical_slots.or(publishes.then_some(SlotPolicy::Required))
    }

    /// Whether the standbys get a copy of any logical slot.
    pub fn keeps_slots(&self) -> bool {
        self.has_managed_postgres() && self.logical_slots != Some(SlotPolicy::Discard)
    }

    /// Whether the configuration itself asks for those copies.
    pub fn asks_for_slot_copies(&self) -> bool {
        self.keeps_slots() && self.slot_policy().is_some()
    }

    pub fn has_managed_postgres(&self) -> bool {
        matches!(self.engine, DatabaseKind::Postgres | DatabaseKind::PostgresRedis)
            && self.supervisor.is_none()
    }

    /// The keys of `cluster.yaml` that differ in `new`, and that a process reads only at start.
    pub fn restart_keys(&self, new: &Self) -> Vec<String> {
        let Self {
            cluster_id,
            quorum_size,
            nodes,
            synchronous_standbys,
            protection,
            pattern,
            conflicts,
            lease,
            shortens_lease,
            engine,
            supervisor,
            service,
            logical_slots,
            name: _,
            environment: _,
            regions: _,
            data_classes: _,
            routes: _,
            backup: _,
            links: _,
            receivers: _,
            encryption_key_region: _,
            pg_hba: _,
            replication_tls: _,
            accept_estimated_loss: _,
        } = self;
        let is_same = |(old, new): (&Node, &Node)| {
            let Node { region, site, status, priority, capacity, .. } = new.clone();
            *new == Node { region, site, status, priority, capacity, ..old.clone() }
        };
        let has_same_nodes =
            nodes.len() == new.nodes.len() && nodes.iter().zip(&new.nodes).all(is_same);
        let has_moved =
            |node: &Node| self.neighbours(&node.node_id).ne(new.neighbours(&node.node_id));
        let discards = |policy| policy == Some(SlotPolicy::Discard);
        let keys = [
            ("cluster_id", *cluster_id != new.cluster_id),
            ("quorum_size", *quorum_size != new.quorum_size),
            ("nodes", !has_same_nodes),
            (
                "region or site",
                has_same_nodes
                    && protection.across == new.protection.across
                    && nodes.iter().any(has_moved),
            ),
            ("synchronous_standbys", *synchronous_standbys != new.synchronous_standbys),
            ("synchronous_across", protection.across != new.protection.across),
            ("pattern", (pattern, conflicts) != (&new.pattern, &new.conflicts)),
            ("logical_slots", discards(*logical_slots) != discards(new.logical_slots)),
            ("lease_ms", (*lease, *shortens_lease) != (new.lease, new.shortens_lease)),
            ("engine", *engine != new.engine),
            ("service", *service != new.service),
            // The engine has its own list of a supervised cluster's nodes.
            ("supervisor", (supervisor.is_some() || new.supervisor.is_some()) && self != new),
        ];
        keys.into_iter().filter(|(_, differs)| *differs).map(|(key, _)| key.into()).collect()
    }

    /// Whether only its list of nodes keeps `new` from being reloaded. A process restarts itself for that.
    pub fn differs_in_nodes(&self, new: &Self) -> bool {
        are_node_keys(&self.restart_keys(new))
    }

    /// The declaration of `node`.
    pub fn node(&self, node: &NodeId) -> Option<&Node> {
        self.nodes.iter().find(|n| n.node_id == *node)
    }
    /// The shares that the file declares, where several nodes accept writes.
    pub fn declared_shares(&self) -> Option<Shares> {
        let of = self.data_nodes().map(|n| (n.node_id.clone(), n.share)).collect();
        self.pattern.has_several_writers().then_some(Shares { epoch: Epoch(0), plan: None, of })
    }
    /// The nodes with a plane on their host, and its port.
    pub fn plane_nodes(&self) -> impl Iterator<Item = (&Node, u16)> {
        self.nodes.iter().filter_map(|node| Some((node, node.plane_port?)))
    }
    pub fn plane_addresses(&self) -> Vec<String> {
        self.plane_nodes().map(|(node, port)| node.endpoint(port)).collect()
    }
    /// The nodes that are declared to vote.
    pub fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|n| !n.non_voting)
    }
    /// The data nodes that may be promoted and may acknowledge commits.
    pub fn voting_data_nodes(&self) -> impl Iterator<Item = &Node> {
        self.data_nodes().filter(|n| !n.non_voting)
    }
    pub fn is_non_voting(&self, node: &NodeId) -> bool {
        self.node(node).is_some_and(|n| n.non_voting)
    }
    /// Nodes that hold data.
    pub fn data_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|n| n.role != Role::Witness)
    }
}

/// Who decides to fail over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// The plane, when every check passes.
    Automatic,
    /// Always an operator.
    Manual,
    /// The plane, but only on the verdict of a quorum of observers, even if the primary reports a
    /// clean stop.
    QuorumBased,
}

impl Strategy {
    /// The word for screens and files.
    pub fn word(self) -> &'static str {
        match self {
            Strategy::Automatic => "automatic",
            Strategy::Manual => "manual",
            Strategy::QuorumBased => "quorum_based",
        }
    }
}

/// How missing heartbeats are evaluated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Detection {
    /// Phi accrual (Hayashibara et al. 2004): thresholds in thousandths of φ.
    Phi {
        /// Suspect at this φ × 1000.
        suspect_milli: u64,
        /// Failed at this φ × 1000.
        failed_milli: u64,
        /// Lower bound on the estimated standard deviation of heartbeat intervals.
        min_deviation: Span,
        /// A pause that is always tolerated; added to the mean interval.
        acceptable_pause: Span,
    },
    /// Counting missed intervals.
    Counting {
        /// Expected time between heartbeats.
        interval: Span,
        /// Grace after the interval before a heartbeat counts as missed.
        timeout: Span,
        /// Consecutive misses after which a node is failed; the first makes it suspect.
        failure_threshold: u32,
        /// Consecutive heartbeats after which it is healthy again.
        recovery_threshold: u32,
        /// How late a heartbeat may be without counting as missed, in percent of the interval.
        jitter_percent: u64,
    },
}

impl Default for Detection {
    fn default() -> Self {
        Detection::Phi {
            suspect_milli: 8_000,
            failed_milli: 16_000,
            min_deviation: Span::millis(50),
            acceptable_pause: Span::millis(300),
        }
    }
}

/// The failover policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    /// The policy's identifier, as opposed to its display name.
    pub policy_id: String,
    /// Its display name.
    pub name: String,
    /// Who decides to fail over.
    pub strategy: Strategy,
    /// RTO: how long a failover may take, end to end.
    pub max_failover_time: Span,
    /// Whether a verdict needs a quorum of observers.
    pub require_quorum: bool,
    /// Preferred regions, best first.
    pub region_priority: Vec<String>,
    /// Preferred sites, best first.
    pub site_priority: Vec<String>,
    /// Nodes that must be healthy for an automatic failover.
    pub min_healthy_nodes: usize,
    /// RPO: acknowledged bytes that a failover may lose without an operator's approval.
    pub max_loss_bytes: u64,
    /// The lag beyond which a standby is not a candidate, in bytes.
    pub max_lag_bytes: u64,
    /// The failure detector's settings.
    pub detection: Detection,
    /// How long a former primary waits before it resumes, after a switchover that no node completed
    /// or after a crash under an automatic strategy.
    pub reclaim_after: Span,
    /// How long a plan waits for an operator before it expires.
    pub approval_timeout: Span,
    /// The observation period after a role change.
    pub stabilise: Span,
    /// Constraints on role changes and candidates.
    #[serde(default)]
    pub constraints: crate::constraints::Constraints,
    /// Roles and databases that may commit asynchronously.
    #[serde(default)]
    pub unsynchronised: Unsynchronised,
    /// The kind of loss after which writes must return automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survive: Option<crate::protection::Domain>,
    /// The most that an asynchronous failover should lose, in time. It decides nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rpo_target: Option<Span>,
    /// Whether drills may run on this cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drills: bool,
    /// What applies only to Redis.
    #[serde(default, skip_serializing_if = "RedisPolicy::is_default")]
    pub redis: RedisPolicy,
    /// After how many days keys and certificates should be replaced; `None` for 90.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_rotation_days: Option<u64>,
    /// The findings that only show.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silences: Vec<crate::finding::Silence>,
    /// How a successor's cache is warmed.
    #[serde(default, skip_serializing_if = "crate::warming::WarmingPolicy::is_default")]
    pub warming: crate::warming::WarmingPolicy,
    /// Whether a planned change may empty unlogged tables.
    #[serde(default, skip_serializing_if = "UnloggedPolicy::is_default")]
    pub unlogged_tables: UnloggedPolicy,
}

impl Policy {
    /// Whether a failover of such a database may start automatically although its data loss is
    /// unknown. Never true for a database that could prove its data loss.
    pub fn accepts_unknown_loss(&self, engine: DatabaseKind) -> bool {
        self.redis.accept_unknown_loss
            && !engine.capabilities().durable_writes
            && self.strategy != Strategy::Manual
    }
}

/// The part of a policy that applies only to Redis.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RedisPolicy {
    /// Whether a crashed Redis primary is replaced automatically, although the writes that it had
    /// not replicated are lost and cannot be counted. Both the plane and the promoted node's agent
    /// need it. It has no effect on PostgreSQL. Default: `false`, an operator decides.
    #[serde(default)]
    pub accept_unknown_loss: bool,
}

impl RedisPolicy {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Roles and databases whose commits need not wait for a standby. The data-loss assessment excludes
/// them and names them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "testing", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Unsynchronised {
    /// PostgreSQL roles that may weaken `synchronous_commit` with `ALTER ROLE`. Default: none.
    #[serde(default)]
    pub roles: Vec<String>,
    /// Databases that may weaken `synchronous_commit` with `ALTER DATABASE`. Default: none.
    #[serde(default)]
    pub databases: Vec<String>,
}

impl Cluster {
    /// Why some clients would stay behind, or reach a database that is not linked.
    pub fn undivertible_route(&self) -> Option<String> {
        let is_linked = |name: &str, settings: &str| {
            let named = settings.split_whitespace().find_map(|pair| pair.strip_prefix("dbname="));
            self.active_active()
                .any(|link| link.database == named.unwrap_or(name).trim_matches('\''))
        };
        let unfit = self.routes.iter().find_map(|route| {
            let Some(pooler) = route.pooler() else {
                return Some(format!(
                    "route {} is not a PgBouncer, so it cannot be diverted",
                    route.name
                ));
            };
            let (name, _) =
                pooler.databases.iter().find(|(name, settings)| !is_linked(name, settings))?;
            Some(format!(
                "route {} serves the database {name}, which has no active-active link",
                route.name
            ))
        });
        unfit.or(self.routes.is_empty().then(|| "the cluster has no PgBouncer route".into()))
    }
}

impl Cluster {
    /// The other data nodes in the domain of `node` that `synchronous_across` names.
    pub fn neighbours(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        let across = self.protection.across;
        let own = self.node(node).map(|node| across.of(node));
        let near = move |other: &&Node| other.node_id != *node && Some(across.of(other)) == own;
        self.voting_data_nodes().filter(near).map(|other| &other.node_id)
    }

    /// Whether `set` could acknowledge a commit of `primary` without a standby outside its domain.
    pub fn is_local(&self, primary: &NodeId, set: &SyncSet) -> bool {
        let is_member = |node: &&NodeId| set.members.iter().any(|member| member.node == **node);
        self.neighbours(primary).filter(is_member).count() >= set.k
    }
}
