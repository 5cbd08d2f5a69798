//! `cluster.yaml`: nodes, regions, quorum and lease.

use std::path::{Path, PathBuf};

use quorate_model::estimate::LagLimits;
use quorate_model::logical::SlotPolicy;
use quorate_model::protection::{Domain, Fallback, Protection};
use quorate_model::service::Service;
use quorate_model::share::{ConflictPolicy, Pattern};
use quorate_model::supervised::{Supervisor, Tool};
use quorate_model::topology::{Cluster, DeclaredStatus, Node, Role};
use quorate_model::{ClusterId, DatabaseKind, NodeId, Span};
use serde::Deserialize;

use crate::backup::BackupEntry;
use crate::links::LinkEntry;
use crate::number::Millis;
use crate::problem::Spanned;
use crate::routes::RouteEntry;
use crate::{Problem, names};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// The cluster's identifier: 1 to 63 letters, digits, `-`, `_` or `.`. Required.
    cluster_id: Spanned<String>,
    /// The cluster's display name. Required.
    name: String,
    /// What the nodes run: `postgres`, [`redis`](../start/redis.md),
    /// [`postgres+redis`](../start/redis.md#postgresql-and-redis-together) or a [`service`](../regions/traffic.md).
    /// Default: `postgres`.
    #[serde(default)]
    engine: DatabaseKind,
    /// The tool that already runs the cluster, in place of agents: see [supervised
    /// clusters](../start/supervised.md). Default: none.
    supervisor: Option<Spanned<Supervisor>>,
    /// A label shown on every screen, such as `PROD` or `LAB`. The console highlights a label that
    /// starts with `PROD` as production. Default: `PROD`.
    #[serde(default = "environment")]
    environment: String,
    /// The number of nodes that the control plane needs as a quorum to declare a failure and start
    /// a role change, from a majority to the number of voting nodes. The lease itself always
    /// needs a majority. Default: a majority of the voting nodes.
    quorum_size: Option<Spanned<usize>>,
    /// The names of the regions that the nodes are in. Required.
    regions: Vec<String>,
    /// The cluster's nodes, including witnesses; at most 50. Required.
    nodes: Spanned<Vec<NodeEntry>>,
    /// The number of standbys that must acknowledge each commit, from 0 (asynchronous replication)
    /// to the number of `secondary` nodes. It must be 0 with several writers or with Redis alone.
    /// Default: 1, or 0 in those cases or if the cluster has no standby.
    #[serde(default)]
    synchronous_standbys: Option<Spanned<usize>>,
    /// Commits wait only for standbys outside the primary's `node`, `site` or `region`. See [choosing a
    /// layout](../start/layouts.md). Default: `node`.
    synchronous_across: Option<Spanned<Domain>>,
    /// What the primary does when too few of those standbys acknowledge: `local` (use the standbys in its
    /// own site or region), `alone` (the same, then commit without a standby) or `none` (commits wait).
    /// Default: `local`, which has no effect with `synchronous_across: node`.
    synchronous_fallback: Option<Spanned<Fallback>>,
    /// Lets a PostgreSQL cluster with `synchronous_standbys: 0` [fail over
    /// automatically](../start/layouts.md#asynchronous-clusters), which can lose commits. Default: an operator decides.
    accept_estimated_loss: Option<Spanned<LagEntry>>,
    /// The duration of the primary's lease, in milliseconds, from 1000 to 300000. If the primary's
    /// host is lost, failover waits for the lease to expire. Default: 5000, but about 1500 while a failover would
    /// lose nothing (see [the lease](../internals/protocol.md#the-short-lease)).
    #[serde(default)]
    lease_ms: Option<Spanned<Millis>>,
    /// The classes of data that the cluster holds, such as `gdpr_eu`. Each needs a rule under
    /// `constraints.residency.classes` in `policy.yaml`. Default: none.
    #[serde(default)]
    data_classes: Vec<String>,
    /// Which nodes accept writes: `active_passive` (one primary), `active_active` (every data node)
    /// or `hybrid` (several primaries, plus standbys). A database cluster runs only as
    /// `active_passive` (two can be [linked](../regions/active-active.md)), and a
    /// `service` only as one of the others. Default: `active_passive`.
    #[serde(default = "active_passive")]
    pattern: Spanned<Pattern>,
    /// How conflicting writes are resolved with several writers. The only value is
    /// `last_write_wins`. Default: `last_write_wins`.
    #[serde(default)]
    conflicts: ConflictPolicy,
    /// At most 16 [routes](../start/applications.md#routes), each with exactly one of `pgbouncer`, `haproxy`,
    /// `dns`, `virtual_ip` and `command`. Default: none.
    #[serde(default)]
    routes: Vec<RouteEntry>,
    /// The health check of `engine: service`. Default: a TCP connection.
    service: Option<ServiceEntry>,
    /// [Backups](../operate/backups.md) through pgBackRest. Default: none.
    backup: Option<BackupEntry>,
    /// `required` makes standbys hold a copy of each [logical slot](postgresql.md#logical-replication), and
    /// refuses a switchover that would lose one. `keep` makes the copies but refuses nothing, and `discard`
    /// makes none. Default: as `required` once there is a slot, but a standby that commits need is not restarted.
    logical_slots: Option<Spanned<SlotPolicy>>,
    /// At most 8 [links](../regions/links.md) to other clusters of the same plane. Default: none.
    #[serde(default)]
    links: Vec<LinkEntry>,
    /// The region of each replication client that is not a node, by its `application_name`. Default: none.
    #[serde(default)]
    receivers: std::collections::BTreeMap<String, String>,
    /// Where the key for the volumes and backups is [kept](../regions/sovereignty.md). Default: unknown.
    encryption_key_region: Option<String>,
    /// At most 500 [lines for `pg_hba.conf`](../start/applications.md#access-rules), for the hosts that have
    /// `manage_pg_hba`. Default: none.
    #[serde(default)]
    pg_hba: Vec<Spanned<String>>,
    /// `true` has the agents [encrypt replication](../operate/certificates.md#replication), and `false` accepts that it
    /// may be read. Default: nothing is changed, and an unencrypted stream makes the cluster DEGRADED.
    replication_tls: Option<bool>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct LagEntry {
    /// The largest estimated lag in seconds, at most 3600. Required.
    max_lag: crate::number::SecondsUpTo<3_600>,
    /// The largest estimated lag in bytes of WAL. Default: 16 MiB.
    max_lag_bytes: Option<crate::number::Bytes>,
}

impl LagEntry {
    fn limits(&self) -> LagLimits {
        let max_lag_bytes =
            self.max_lag_bytes.as_ref().map_or(LagLimits::DEFAULT.max_lag_bytes, |bytes| bytes.0);
        LagLimits { max_lag: Span::secs(self.max_lag.0), max_lag_bytes }
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct ServiceEntry {
    /// The path of a GET request that must return a 2xx status, such as `/health`. Required.
    health_path: Spanned<String>,
    /// The CA certificates (PEM) that the service's certificate is verified with. Default: plain HTTP.
    ca: Option<PathBuf>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct NodeEntry {
    /// The node's unique name: 1 to 63 letters, digits, `-`, `_` or `.`. It is also the name in the
    /// node's certificate, so it must be a valid host name, and it cannot be `plane`. Required.
    node_id: Spanned<String>,
    /// The host name or IP address at which the other nodes reach this one, without a port.
    /// Required.
    hostname: Spanned<String>,
    /// The initial role of the node: `primary`, `secondary` (a standby) or `witness` (votes, but
    /// has no database). An `active_passive` cluster has exactly one `primary`, the bootstrap node.
    /// It does not need updating after a role change. Required.
    role: Spanned<Role>,
    /// `false` makes a `secondary` an asynchronous [read replica](../start/layouts.md#replicas-and-proxy-hosts) that
    /// is never promoted, and a `witness` a host that only applies routes. Default: `true`.
    voting: Option<bool>,
    /// The standby that a non-voting replica streams from while that works. Default: the primary.
    replicate_from: Option<String>,
    /// The node's region, which must be listed in `regions`. Required.
    region: Spanned<String>,
    /// The node's site within its region, such as a data centre, for `site_priority` in
    /// `policy.yaml`. Default: none.
    #[serde(default)]
    site: String,
    /// The status assumed by commands that work from files, such as `quorate plan --cluster`:
    /// `healthy`, `degraded`, `failed` or `unknown`. A running cluster ignores it. Default:
    /// `unknown`.
    #[serde(default)]
    status: DeclaredStatus,
    /// The node's preference as a candidate for promotion; higher is preferred. It ranks after
    /// `region_priority` and `site_priority`. Default: 100.
    #[serde(default = "hundred")]
    priority: i64,
    /// The load that the node can carry, in units of your choice, from 0 to 1000000000. It breaks
    /// ties between candidates of equal `priority`, and limits `share`. Default: 100.
    #[serde(default = "hundred_f")]
    capacity: f64,
    /// The load assigned to the node, from 1 to its `capacity`. Required for each `primary` of an
    /// `active_active` or `hybrid` cluster, and not allowed otherwise.
    #[serde(default)]
    share: Option<Spanned<u64>>,
    /// The TCP port at which the other nodes reach this node's agent, from 1 to 65535. Default:
    /// 7420.
    #[serde(default = "agent_port")]
    agent_port: u16,
    /// The port of a [plane on this node's host](../operate/planes.md#three-hosts). Its etcd member uses the ports 10 and 11
    /// above. Default: no plane.
    plane_port: Option<std::num::NonZeroU16>,
    /// The TCP port of the node's PostgreSQL server, from 1 to 65535. Default: 5432.
    #[serde(default = "postgres_port")]
    postgres_port: u16,
    /// The TCP port of the node's Redis server, from 1 to 65535. Default: 6379.
    #[serde(default = "redis_port")]
    redis_port: u16,
    /// The TCP port at which that server replicates with TLS. Default: the `tls-port` of your own `redis.conf`, or
    /// else `redis_port` plus 10000.
    redis_tls_port: Option<std::num::NonZeroU16>,
    /// The TCP port of the node's service, from 1 to 65535. Default: 80.
    #[serde(default = "service_port")]
    service_port: u16,
}

fn environment() -> String {
    "PROD".into()
}
fn active_passive() -> Spanned<Pattern> {
    Spanned::new(
        Pattern::default(),
        serde_saphyr::Location::UNKNOWN,
        serde_saphyr::Location::UNKNOWN,
    )
}
fn hundred() -> i64 {
    100
}
fn hundred_f() -> f64 {
    100.0
}
fn agent_port() -> u16 {
    7420
}
fn service_port() -> u16 {
    80
}
fn redis_port() -> u16 {
    6379
}
fn postgres_port() -> u16 {
    5432
}

/// The most nodes in one cluster. Every agent talks to every other, so traffic and the cost of a
/// simulation grow with the square of this number.
pub const NODES_MAX: usize = 50;
/// The largest capacity, low enough that sums of capacities stay exact.
const CAPACITY_MAX: f64 = 1e9;
/// The shortest lease, in milliseconds, that leaves time to renew it or to kill the server.
const LEASE_MS_MIN: u64 = 1_000;
/// The longest lease, in milliseconds. Losing the primary's host costs about one lease of downtime.
const LEASE_MS_MAX: u64 = 300_000;

/// Reads `cluster.yaml`.
///
/// # Errors
/// A [`Problem`] with file, line, column and the nearest valid word.
pub fn read(path: &Path) -> Result<Cluster, Problem> {
    check(path, crate::read(path)?)
}

/// Parses the text of `cluster.yaml`; `path` is for messages.
///
/// # Errors
/// As [`read`].
pub fn parse(path: &Path, text: &str) -> Result<Cluster, Problem> {
    check(path, crate::parse(path, text)?)
}

fn check(path: &Path, file: File) -> Result<Cluster, Problem> {
    names::id(path, &file.cluster_id, "cluster_id")?;
    let nodes = &file.nodes.value;
    if let Some(first_too_many) = nodes.get(NODES_MAX) {
        let what = format!("the cluster has {} nodes; the limit is {NODES_MAX}", nodes.len());
        return Err(Problem::at(path, &first_too_many.node_id, what));
    }
    check_shares(path, &file)?;
    let service = service(path, &file)?;
    check_nodes(path, &file)?;
    let (majority, standbys) = check_quorum(path, &file)?;
    let checked = |section: &Spanned<Supervisor>| {
        crate::supervisor::check(path, section.value.clone())
            .map_err(|what| Problem::at(path, section, what))
    };
    let supervisor = file.supervisor.as_ref().map(checked).transpose()?;
    let engine = match supervisor.as_ref().map(|supervisor| supervisor.tool) {
        Some(Tool::Sentinel | Tool::RedisCluster) => DatabaseKind::Redis,
        Some(Tool::Patroni | Tool::Etcd | Tool::Postgres) => DatabaseKind::Postgres,
        None => file.engine,
    };
    let waits = engine.capabilities().durable_writes;
    if let Some(k) = file.synchronous_standbys.as_ref().filter(|k| k.value > 0 && !waits) {
        let what = format!(
            "synchronous_standbys is {}, but must be 0: {} replicates asynchronously. A client \
             waits for replicas with WAIT",
            k.value,
            engine.vocabulary().product
        );
        return Err(Problem::at(path, k, what));
    }
    let lease_ms = lease_ms(path, &file)?;
    let cluster = Cluster {
        cluster_id: ClusterId::new(&file.cluster_id.value),
        name: file.name,
        environment: file.environment,
        quorum_size: file.quorum_size.map_or(majority, |q| q.value),
        regions: file.regions,
        nodes: nodes.iter().map(|entry| node(entry, engine)).collect(),
        synchronous_standbys: match file.synchronous_standbys {
            Some(k) => k.value,
            None => usize::from(waits && standbys > 0 && !file.pattern.value.has_several_writers()),
        },
        protection: Protection {
            across: file.synchronous_across.as_ref().map(|key| key.value).unwrap_or_default(),
            fallback: file.synchronous_fallback.as_ref().map(|key| key.value).unwrap_or_default(),
        },
        lease: Span::millis(lease_ms),
        shortens_lease: file.lease_ms.is_none(),
        data_classes: file.data_classes,
        pattern: file.pattern.value,
        conflicts: file.conflicts,
        engine,
        supervisor,
        routes: vec![],
        service,
        backup: None,
        receivers: file.receivers.clone(),
        encryption_key_region: file.encryption_key_region.clone(),
        logical_slots: file.logical_slots.as_ref().map(|key| key.value),
        links: vec![],
        pg_hba: vec![],
        replication_tls: file.replication_tls,
        accept_estimated_loss: file.accept_estimated_loss.as_ref().map(|key| key.value.limits()),
    };
    for (entry, node) in nodes.iter().zip(&cluster.nodes) {
        crate::layout::check_non_voting(&cluster, node)
            .map_err(|what| Problem::at(path, &entry.node_id, what))?;
    }
    if let Some(key) = &file.synchronous_across {
        crate::layout::check_across(&cluster).map_err(|what| Problem::at(path, key, what))?;
    }
    if let Some(key) = &file.accept_estimated_loss {
        crate::layout::check_estimated_loss(&cluster)
            .map_err(|what| Problem::at(path, key, what))?;
    }
    if let Some(key) = &file.synchronous_fallback {
        crate::layout::check_fallback(&cluster).map_err(|what| Problem::at(path, key, what))?;
    }
    if let Some(key) = file.logical_slots.as_ref().filter(|_| !cluster.has_managed_postgres()) {
        return Err(Problem::at(path, key, "logical_slots needs PostgreSQL nodes with agents"));
    }
    let discards = file.logical_slots.as_ref().filter(|key| key.value == SlotPolicy::Discard);
    if let Some(key) = discards.filter(|_| cluster.links.iter().any(|link| link.publishes)) {
        return Err(Problem::at(path, key, "a cluster that publishes a link must keep its slots"));
    }
    let links = crate::links::check(path, &file.links, &cluster)?;
    let backup = file.backup.map(|entry| entry.check(path, &cluster)).transpose()?;
    let cluster = Cluster {
        routes: crate::routes::check(path, &file.routes, &cluster)?,
        pg_hba: crate::hba::check(path, &file.pg_hba, &cluster)?,
        backup,
        links,
        ..cluster
    };
    crate::links::warn_of_routes(path, &file.links, &cluster);
    Ok(cluster)
}

fn check_nodes(path: &Path, file: &File) -> Result<(), Problem> {
    let nodes = &file.nodes.value;
    let mut primary: Option<&NodeEntry> = None;
    for (i, node) in nodes.iter().enumerate() {
        names::node_id(path, &node.node_id, nodes[..i].iter().map(|n| &n.node_id))?;
        names::hostname(path, &node.hostname)?;
        let has_zero = [node.postgres_port, node.redis_port, node.service_port].contains(&0);
        if has_zero && node.role.value == Role::Witness {
            let what = format!(
                "{} has port 0; a witness has no server, so remove the key",
                node.node_id.value
            );
            Problem::at(path, &node.node_id, what).warn();
        }
        if node.agent_port == 0 || has_zero && node.role.value != Role::Witness {
            let what = format!("{} has port 0: expected 1 to 65535", node.node_id.value);
            return Err(Problem::at(path, &node.node_id, what));
        }
        if !file.regions.contains(&node.region.value) {
            let what =
                format!("region {:?} is not one of the cluster's regions", node.region.value);
            return Err(Problem::at(path, &node.region, what)
                .nearest(&node.region.value, file.regions.iter().map(String::as_str)));
        }
        if !(0.0..=CAPACITY_MAX).contains(&node.capacity) {
            let what = format!(
                "capacity {} of {}: expected units of load, 0 to {CAPACITY_MAX}",
                node.capacity, node.node_id.value
            );
            return Err(Problem::at(path, &node.node_id, what));
        }
        if node.role.value == Role::Primary && !file.pattern.value.has_several_writers() {
            if let Some(first) = primary {
                let what = format!(
                    "{} is a second primary; {} on line {} is already the primary. A cluster has \
                     only one: change one of them to secondary",
                    node.node_id.value,
                    first.node_id.value,
                    first.role.referenced.line()
                );
                return Err(Problem::at(path, &node.role, what));
            }
            primary = Some(node);
        }
    }
    if primary.is_none() && !file.pattern.value.has_several_writers() {
        return Err(Problem::at(
            path,
            &file.nodes,
            "no node has role: primary; set it on the node that starts as the primary",
        ));
    }
    Ok(())
}

/// The size of a majority of the voters, and the number of standbys that vote.
fn check_quorum(path: &Path, file: &File) -> Result<(usize, usize), Problem> {
    let nodes = &file.nodes.value;
    let voting = || nodes.iter().filter(|node| node.voting != Some(false));
    let voters = voting().count();
    let majority = voters / 2 + 1;
    if let Some(quorum) =
        file.quorum_size.as_ref().filter(|q| q.value < majority || q.value > voters)
    {
        let what = format!(
            "quorum_size {} is out of range: with {} nodes it must be at least {majority} (or \
             both sides of a partition could have a quorum) and at most {}",
            quorum.value, voters, voters
        );
        return Err(Problem::at(path, quorum, what));
    }
    let standbys = voting().filter(|n| n.role.value == Role::Secondary).count();
    if let Some(k) = file.synchronous_standbys.as_ref().filter(|k| k.value > standbys) {
        return Err(Problem::at(
            path,
            k,
            format!(
                "synchronous_standbys is {}, but the number of secondary nodes is {standbys}: \
                 commits would wait forever",
                k.value
            ),
        ));
    }
    Ok((majority, standbys))
}

fn lease_ms(path: &Path, file: &File) -> Result<u64, Problem> {
    let lease_ms = file.lease_ms.as_ref().map_or(5_000, |l| l.value.0);
    if let Some(lease) =
        file.lease_ms.as_ref().filter(|l| !(LEASE_MS_MIN..=LEASE_MS_MAX).contains(&l.value.0))
    {
        let what = format!("lease_ms {lease_ms} is outside {LEASE_MS_MIN} to {LEASE_MS_MAX}");
        return Err(Problem::at(path, lease, what));
    }
    Ok(lease_ms)
}

fn service(path: &Path, file: &File) -> Result<Option<Service>, Problem> {
    let is_service = file.engine == DatabaseKind::Service;
    if is_service && (!file.pattern.value.has_several_writers() || file.supervisor.is_some()) {
        let what = "a service needs pattern: active_active or hybrid, and no supervisor";
        return Err(Problem::at(path, &file.cluster_id, what));
    }
    let Some(ServiceEntry { health_path, ca }) = &file.service else {
        return Ok(is_service.then(Service::default));
    };
    if !is_service {
        return Err(Problem::at(path, health_path, "the service section needs engine: service"));
    }
    if !health_path.value.starts_with('/')
        || !health_path.value.chars().all(|c| c.is_ascii_graphic())
    {
        return Err(Problem::at(
            path,
            health_path,
            "expected a path that starts with / and has no spaces",
        ));
    }
    Ok(Some(Service {
        health_path: Some(health_path.value.clone()),
        ca: ca.as_ref().map(|ca| crate::relative_to(path, ca)),
    }))
}

/// Checks that agents can run this cluster: a database has a single writer.
pub(super) fn check_single_writer(path: &Path, cluster: &Cluster) -> Result<(), Problem> {
    if cluster.pattern.has_several_writers() && cluster.service.is_none() {
        let what = format!(
            "cluster {} has pattern {}, but {} has a single writer: its replication cannot merge the \
             writes of two primaries, so their data would diverge. The cluster can be planned and \
             simulated with --cluster, but not run. Hint: use pattern: active_passive, two clusters \
             with a link (docs/regions/active-active.md), or engine: \
             service for servers behind HAProxy",
            cluster.cluster_id,
            cluster.pattern.word(),
            cluster.engine.vocabulary().product
        );
        return Err(Problem::file(path, what));
    }
    Ok(())
}

/// Checks that in a cluster with several writers exactly the primaries have a share.
fn check_shares(path: &Path, file: &File) -> Result<(), Problem> {
    let pattern = file.pattern.value;
    let word = pattern.word();
    let several = pattern.has_several_writers();
    for node in &file.nodes.value {
        let (name, role) = (&node.node_id.value, node.role.value);
        match &node.share {
            Some(share) if !several => {
                let what =
                    format!("{name} has a share, which requires pattern: active_active or hybrid");
                return Err(Problem::at(path, share, what));
            }
            Some(share) if role != Role::Primary => {
                let what = format!(
                    "{name} has a share, but its role is {}: only primaries have a share",
                    role.word()
                );
                return Err(Problem::at(path, share, what));
            }
            #[expect(
                clippy::cast_precision_loss,
                reason = "a share beyond 2^52 units is beyond any capacity too"
            )]
            Some(share) if share.value == 0 || share.value as f64 > node.capacity => {
                let what = format!(
                    "share {} of {name}: expected 1 to its capacity, {}",
                    share.value, node.capacity
                );
                return Err(Problem::at(path, share, what));
            }
            None if several && role == Role::Primary => {
                return Err(Problem::at(
                    path,
                    &node.role,
                    format!("{name} is a primary of this {word} cluster and needs a share"),
                ));
            }
            None if pattern == Pattern::ActiveActive && role == Role::Secondary => {
                let what = format!(
                    "{name} is a secondary of an active_active cluster: give it a share, or use \
                        pattern: hybrid"
                );
                return Err(Problem::at(path, &node.role, what));
            }
            Some(_) | None => {}
        }
    }
    if !several {
        return Ok(());
    }
    let count = |role: Role| file.nodes.value.iter().filter(|n| n.role.value == role).count();
    if pattern == Pattern::ActiveActive && count(Role::Primary) < 2 {
        return Err(Problem::at(
            path,
            &file.pattern,
            "an active_active cluster needs at least two primaries",
        ));
    }
    if pattern == Pattern::Hybrid && (count(Role::Primary) == 0 || count(Role::Secondary) == 0) {
        return Err(Problem::at(
            path,
            &file.pattern,
            "a hybrid cluster needs at least one primary and one secondary",
        ));
    }
    if let Some(k) = file.synchronous_standbys.as_ref().filter(|k| k.value > 0) {
        let what = format!(
            "synchronous_standbys is {}, but must be 0: this {word} cluster replicates \
             asynchronously",
            k.value
        );
        return Err(Problem::at(path, k, what));
    }
    Ok(())
}

fn node(entry: &NodeEntry, engine: DatabaseKind) -> Node {
    // An IPv6 address needs brackets when a port follows it.
    let hostname = entry.hostname.value.clone();
    let bare = hostname.parse::<std::net::Ipv6Addr>().is_ok();
    let host = if bare { format!("[{hostname}]") } else { hostname.clone() };
    Node {
        node_id: NodeId::new(&entry.node_id.value),
        agent_address: format!("{host}:{}", entry.agent_port),
        hostname,
        role: entry.role.value,
        region: entry.region.value.clone(),
        site: entry.site.clone(),
        non_voting: entry.voting == Some(false),
        replicate_from: entry.replicate_from.as_deref().map(NodeId::new),
        status: entry.status,
        priority: entry.priority,
        capacity: entry.capacity,
        share: entry.share.as_ref().map_or(0, |s| s.value),
        plane_port: entry.plane_port.map(u16::from),
        postgres_port: entry.postgres_port,
        redis_port: engine.has_redis().then_some(entry.redis_port),
        redis_tls_port: entry.redis_tls_port.map(u16::from),
        service_port: (engine == DatabaseKind::Service).then_some(entry.service_port),
    }
}
