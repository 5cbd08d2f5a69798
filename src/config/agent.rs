//! `agent.yaml`: one node's agent and its database.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::number::{Mebibytes, Millis, Seconds, Whole};
use crate::planes::Planes;
use crate::problem::Spanned;
use crate::redis::{RedisConfig, RedisEntry, SentinelConfig};
use crate::revisions::{self, Allowed, Archive};
pub(crate) use crate::sources::Sources;
use quorate_model::revision::Revision;
use quorate_model::topology::{Cluster, Node, Policy, Role};
use quorate_model::{DatabaseKind, NodeId, Span};

use crate::{Allowlist, Problem, TlsFiles, real, relative_to};

/// The default of `postgres.busy_grace_s`.
pub const BUSY_GRACE: Span = Span::secs(60);
/// The default of `max_pause_s`.
pub const MAX_PAUSE: Span = Span::secs(10);
/// The default of `postgres.frozen_volume_s`.
const FROZEN_VOLUME: Span = Span::secs(30);

/// The kind of database that the agent manages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ResourceKind {
    /// A PostgreSQL instance.
    Postgres,
    /// A Redis or Valkey server.
    Redis,
    /// One of each.
    #[serde(rename = "postgres+redis")]
    PostgresRedis,
    /// A service that the agent only watches.
    Service,
    /// A simulated database, for trying quorate without PostgreSQL.
    Sim,
    /// No database: the node is a witness.
    None,
}

impl ResourceKind {
    /// Whether the agent runs a real PostgreSQL.
    pub fn has_postgres(self) -> bool {
        matches!(self, Self::Postgres | Self::PostgresRedis)
    }

    /// The `engine` of a cluster of such nodes; `None` for a witness, which fits any.
    fn engine(self) -> Option<DatabaseKind> {
        match self {
            Self::Postgres | Self::Sim => Some(DatabaseKind::Postgres),
            Self::Redis => Some(DatabaseKind::Redis),
            Self::PostgresRedis => Some(DatabaseKind::PostgresRedis),
            Self::Service => Some(DatabaseKind::Service),
            Self::None => None,
        }
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// This node's `node_id` in `cluster.yaml`. Required.
    node_id: Spanned<String>,
    /// Path of `cluster.yaml`. Required.
    cluster: PathBuf,
    /// Path of `policy.yaml`. Required.
    policy: PathBuf,
    /// Path of `allowlist.yaml`. Required.
    allowlist: PathBuf,
    /// Path of `rbac.yaml`. Default: `rbac.yaml` in the allowlist's directory, if it exists.
    rbac: Option<PathBuf>,
    /// Whether [revisions](../operate/files.md#revisions) from `quorate config apply` take the place of this host's
    /// `cluster.yaml`, `policy.yaml`, `allowlist.yaml` and `rbac.yaml`. Default: `false`.
    #[serde(default)]
    accept_revisions: bool,
    /// The paths, commands and SQL that a revision may introduce on this host. Default: none.
    #[serde(default)]
    revisions_may_use: Allowed,
    /// The PostgreSQL settings that run a command, load a library or choose a file, and that
    /// [`quorate settings`](../operate/settings.md) may change on this node. Default: none.
    #[serde(default)]
    allow_settings: Vec<String>,
    /// The directory for the agent's durable state, including its votes. It must be on persistent
    /// storage and outside every `data_dir`. Required.
    state_dir: Spanned<PathBuf>,
    /// The `host:port` on which the agent accepts TLS connections from other agents and from
    /// clients, such as `0.0.0.0:7420`. Required.
    #[serde(deserialize_with = "crate::names::listen")]
    listen: String,
    /// The `host:port` of the HTTP endpoint for load balancers' health checks and for monitoring,
    /// such as `0.0.0.0:7421`. Default: disabled.
    #[serde(default, deserialize_with = "crate::names::may_listen")]
    http: Option<String>,
    /// The `host:port` of the control plane, or a list of [several](../operate/planes.md). Without it the agent
    /// votes and manages its server, but reports to no plane. Default: the nodes with a `plane_port`.
    #[serde(default)]
    plane: Option<Planes>,
    /// The agent's TLS files. The certificate must be issued for `node_id`. Required.
    tls: TlsFiles,
    /// What the agent manages: the cluster's `engine` (`postgres`, `redis`, `postgres+redis` or
    /// `service`), `sim` (a simulated database) or `none`. Use `none` for a witness, and only for a witness. Required.
    resource: Spanned<ResourceKind>,
    /// The local PostgreSQL server. Required unless `resource` is `redis`, `service` or `none`.
    #[serde(default)]
    postgres: Option<PostgresEntry>,
    /// The local [Redis](../start/redis.md) server. Required if `resource` includes `redis`.
    #[serde(default)]
    redis: Option<RedisEntry>,
    /// Makes the agent answer [Sentinel clients](../start/redis.md#connecting-clients). Default: disabled.
    #[serde(default)]
    sentinel: Option<SentinelConfig>,
    /// Passwords from [a file, a variable or a command](../operate/keys.md#secrets). Default: each `password_file`.
    #[serde(default)]
    passwords: crate::passwords::PasswordsEntry,
    /// Addresses at which this node reaches other nodes, by `node_id`, for example through NAT or a
    /// proxy. Default: the addresses in `cluster.yaml`.
    #[serde(default)]
    routes: BTreeMap<String, Route>,
    /// The interval between the agent's heartbeats, in milliseconds. The value is clamped to
    /// between 10 and 60000. Default: derived from `lease_ms`, between 100 and 500 (500 for the default
    /// lease).
    heartbeat_ms: Option<Millis>,
    /// How long the server stays [paused](../internals/protocol.md#pausing-the-server) after the primary's lease has
    /// lapsed, in seconds. PostgreSQL is then killed, and Redis is made read-only. 0 does that at once. Default: 10.
    max_pause_s: Option<Seconds>,
}

#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct PostgresEntry {
    /// The directory that contains `postgres`, `pg_rewind` and the other PostgreSQL programs.
    /// Default: found on `PATH` or in the Debian and RPM locations, preferring the data directory's
    /// major version. After a major upgrade, that version is used even if this names the old one.
    #[serde(default)]
    bin_dir: Option<PathBuf>,
    /// The server's data directory (`PGDATA`). Required.
    data_dir: PathBuf,
    /// Path of `postgresql.conf` if it is outside the data directory, as on Debian. Default:
    /// `postgresql.conf` in `data_dir`.
    #[serde(default)]
    config_file: Option<PathBuf>,
    /// The file that receives the server's standard error. Default: the path of `data_dir` with
    /// `.log` appended, or `postgres.log` in `state_dir` if that location is not writable.
    #[serde(default)]
    log_file: Option<PathBuf>,
    /// The directory of the server's Unix socket, through which the agent connects. Required.
    socket_dir: PathBuf,
    /// The PostgreSQL superuser for the agent's connections. Default: `postgres`.
    #[serde(default = "postgres")]
    user: String,
    /// The superuser for connections to the other nodes' servers: streaming, cloning and rewinding.
    /// Default: `user`.
    replication_user: Option<String>,
    /// The database that the agent connects to. Default: `postgres`.
    #[serde(default = "postgres")]
    database: String,
    /// Path of a libpq password file (`.pgpass` format, mode 0600) for connections to the other
    /// nodes' servers, and to the local one if it asks for a password. Default: none.
    #[serde(default)]
    replication_passfile: Option<PathBuf>,
    /// Additional libpq parameters for every connection to another node's server, such as
    /// `sslmode=verify-full sslrootcert=/etc/ssl/ca.pem`. An `sslmode` replaces the options of `replication_tls`.
    /// Default: none.
    #[serde(default)]
    replication_options: Option<String>,
    /// Whether the agent maintains a block in `pg_hba.conf`, with the other nodes and the
    /// [`pg_hba` rules](../start/applications.md#access-rules) of `cluster.yaml`. It needs `replication_passfile`.
    /// Default: `false`.
    #[serde(default)]
    manage_pg_hba: bool,
    /// Additional arguments for `initdb`, used when the agent creates a new database. Default:
    /// `[--auth-local=peer, --auth-host=scram-sha-256]`.
    #[serde(default = "initdb_args")]
    initdb_args: Vec<String>,
    /// The disk space that saved diverged WAL may use, in MiB. Above it the oldest copies are
    /// removed, except recently saved ones. Default: 10240.
    #[serde(default = "forks_max_mb")]
    forks_max_mb: Mebibytes,
    /// The maximum transfer rate when this node is cloned, in MiB per second, from 1 to 1024. A
    /// value outside that range means no limit. Default: no limit.
    #[serde(default)]
    clone_max_mb_s: Option<u32>,
    /// How long a [busy primary](postgresql.md#busy-or-hung) keeps its lease after its last complete
    /// health check, in seconds. 0 gives it no grace. Default: 60.
    busy_grace_s: Option<Seconds>,
    /// How long the primary's data volume may complete no write before it is
    /// [failed over](postgresql.md#frozen-or-slow-volumes), in seconds. 0 means never. Default: 30.
    frozen_volume_s: Option<Seconds>,
}

/// Addresses of a peer that override those in `cluster.yaml`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Route {
    /// The `host:port` of the peer's agent. Required.
    pub agent: String,
    /// The `host:port` of the peer's PostgreSQL server. Default: as in `cluster.yaml`.
    #[serde(default)]
    pub postgres: String,
    /// The `host:port` of the peer's Redis server. Default: as in `cluster.yaml`.
    #[serde(default)]
    pub redis: String,
}

/// A PostgreSQL instance.
#[derive(Clone, Debug, Default)]
pub struct PostgresConfig {
    /// The directory of `postgres`, `pg_rewind` and the other programs; `None` to search for it.
    pub bin_dir: Option<PathBuf>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The path of `postgresql.conf`, if it is outside the data directory (Debian's layout).
    pub config_file: Option<PathBuf>,
    /// The file for the server's standard error; `None` puts it beside the data directory.
    pub log_file: Option<PathBuf>,
    /// The directory of its Unix socket.
    pub socket_dir: PathBuf,
    /// Its TCP port.
    pub port: u16,
    /// The superuser that the agent connects as, through the Unix socket.
    pub user: String,
    /// The superuser for connections to other servers; `None` for `user`.
    pub replication_user: Option<String>,
    /// The database it connects to.
    pub database: String,
    /// A libpq password file for replication connections.
    pub replication_passfile: Option<PathBuf>,
    /// Additional libpq parameters for every connection to a peer's database, such as
    /// `sslmode=verify-full sslrootcert=/etc/ssl/ca.pem`.
    pub replication_options: Option<String>,
    /// The agent's directory for the encryption of those connections; `None` leaves them to libpq's defaults.
    pub tls_dir: Option<PathBuf>,
    /// Whether the agent maintains its block in `pg_hba.conf`.
    pub manage_pg_hba: bool,
    /// Arguments for `initdb` when a new database is created.
    pub initdb_args: Vec<String>,
    /// Disk space for saved diverged WAL before the oldest is removed, in MiB.
    pub forks_max_mb: u64,
    /// The maximum transfer rate of a clone, in MiB per second; `None` for no limit.
    pub clone_max_mb_s: Option<u32>,
}

/// One agent's configuration.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// This agent's node.
    pub node: Node,
    /// Its cluster.
    pub cluster: Cluster,
    /// Its policy.
    pub policy: Policy,
    /// Who may connect, and approve.
    pub allowlist: Allowlist,
    /// The directory for durable state.
    pub state_dir: PathBuf,
    /// `host:port` to listen on.
    pub listen: String,
    /// `host:port` of the HTTP endpoint for load balancers; `None` if it is disabled.
    pub http: Option<String>,
    /// `host:port` of the plane; several are separated by commas.
    pub plane: Option<String>,
    /// Its certificate.
    pub tls: TlsFiles,
    /// The kind of database that it manages.
    pub resource: ResourceKind,
    /// For PostgreSQL and the simulated database.
    pub postgres: Option<PostgresConfig>,
    /// `None` if the node runs no Redis.
    pub redis: Option<RedisConfig>,
    /// `None` if the agent does not answer Sentinel clients.
    pub sentinel: Option<SentinelConfig>,
    /// The passwords that come from a variable or a command.
    pub passwords: Vec<crate::passwords::Password>,
    /// The addresses of each peer.
    pub routes: BTreeMap<NodeId, Route>,
    /// The interval between reports; `None` derives it from the lease.
    pub heartbeat: Option<Span>,
    /// The files that all this was read from.
    pub sources: Sources,
}

/// The directory in `state_dir` for the encryption of replication.
pub const TLS_DIRECTORY: &str = "replication-tls";

/// Whether a path is in that directory of some node.
pub fn is_tls_file(file: &Path) -> bool {
    file.parent().is_some_and(|directory| directory.ends_with(TLS_DIRECTORY))
}

/// Marks a directory of Debian's layout that a major upgrade has moved.
pub const MOVED_MARKER: &str = "quorate.moved";

/// Turns `/etc/postgresql/15/main` into the same path for another version; `None` for any other form.
pub fn with_version(directory: &Path, major: u32) -> Option<PathBuf> {
    let version = directory.parent()?;
    version.file_name()?.to_str()?.parse::<u32>().ok()?;
    Some(version.with_file_name(major.to_string()).join(directory.file_name()?))
}

impl PostgresConfig {
    /// The path of `postgresql.conf`.
    pub fn main_file(&self) -> PathBuf {
        self.current_config_file().unwrap_or_else(|| self.data_dir.join("postgresql.conf"))
    }

    /// `config_file`, or the place to which a major upgrade has moved it.
    pub fn current_config_file(&self) -> Option<PathBuf> {
        let file = self.config_file.as_ref()?;
        let moved = |major| {
            let directory = with_version(file.parent()?, major)?;
            directory.join(MOVED_MARKER).exists().then_some(directory.join(file.file_name()?))
        };
        let versions = (!file.exists()).then_some(13..100);
        versions.into_iter().flatten().find_map(moved).or_else(|| Some(file.clone()))
    }

    /// The role that logs in to the other nodes' servers.
    pub fn peer_user(&self) -> &str {
        self.replication_user.as_ref().unwrap_or(&self.user)
    }

    /// The last `sslmode` in `replication_options`.
    pub fn own_sslmode(&self) -> Option<&str> {
        let (_, rest) = self.replication_options.as_deref()?.rsplit_once("sslmode")?;
        rest.split(['=', ' ', '\'']).find(|word| !word.is_empty())
    }

    /// Whether `directory` is the socket directory, after resolving links such as `/var/run` to
    /// `/run`.
    pub fn is_socket_dir(&self, directory: &str) -> bool {
        let whole = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        whole(Path::new(directory)) == whole(&self.socket_dir)
    }
}

#[cfg(any(test, feature = "testing"))]
impl PostgresConfig {
    pub fn sample() -> Self {
        Self {
            bin_dir: None,
            data_dir: "/d".into(),
            socket_dir: "/s".into(),
            config_file: None,
            log_file: None,
            port: 5433,
            user: "postgres".into(),
            database: "postgres".into(),
            replication_passfile: None,
            replication_options: None,
            tls_dir: None,
            replication_user: None,
            manage_pg_hba: false,
            initdb_args: vec![],
            forks_max_mb: 0,
            clone_max_mb_s: None,
        }
    }
}

fn postgres() -> String {
    "postgres".into()
}
fn initdb_args() -> Vec<String> {
    vec!["--auth-local=peer".into(), "--auth-host=scram-sha-256".into()]
}
fn forks_max_mb() -> Mebibytes {
    Whole(10_240)
}

impl File {
    /// Checks that `resource` fits the cluster, and that the file has the sections for it.
    fn check_sections(&self, path: &Path, engine: DatabaseKind) -> Result<(), Problem> {
        let own = self.resource.value.engine();
        let postgres = matches!(own, Some(DatabaseKind::Postgres | DatabaseKind::PostgresRedis));
        let redis = own.is_some_and(DatabaseKind::has_redis);
        let what = if own.is_some_and(|own| own != engine) {
            format!("resource does not match cluster.yaml, which has engine: {}", engine.word())
        } else if postgres && self.postgres.is_none() {
            "expected a postgres: section with data_dir and socket_dir".into()
        } else if self
            .postgres
            .as_ref()
            .is_some_and(|p| p.manage_pg_hba && p.replication_passfile.is_none())
            && self.passwords.replication_from.is_none()
        {
            "manage_pg_hba needs replication_passfile, because the nodes' lines ask for a password"
                .into()
        } else if redis && self.redis.is_none() {
            "expected a redis: section with data_dir".into()
        } else if !redis && self.redis.is_some() {
            "the file has a redis: section, but this resource has no Redis".into()
        } else if own.is_some() && !postgres && self.postgres.is_some() {
            "the file has a postgres: section, but this resource has no PostgreSQL".into()
        } else if self.sentinel.is_some() && !engine.has_redis() {
            "the file has a sentinel: section, but the cluster has no Redis".into()
        } else {
            return Ok(());
        };
        Err(Problem::at(path, &self.resource, what))
    }
}

impl AgentConfig {
    /// The directory of the node's database, PostgreSQL's if it has two; `None` on a witness.
    pub fn data_dir(&self) -> Option<&Path> {
        let redis = self.redis.as_ref().map(|redis| redis.data_dir.as_path());
        self.postgres.as_ref().map(|postgres| postgres.data_dir.as_path()).or(redis)
    }

    /// `allow_settings` as the file has it now.
    pub fn allowed_settings(&self) -> Result<Vec<String>, Problem> {
        Ok(crate::read::<File>(self.sources.path("agent.yaml"))?.allow_settings)
    }

    /// `postgres.busy_grace_s` as the file has it now.
    pub fn busy_grace(&self) -> Result<Span, Problem> {
        let postgres = crate::read::<File>(self.sources.path("agent.yaml"))?.postgres;
        Ok(postgres.and_then(|own| own.busy_grace_s).map_or(BUSY_GRACE, |grace| grace.span()))
    }

    /// `max_pause_s` as the file has it now; zero for a resource that is not paused.
    pub fn max_pause(&self) -> Result<Span, Problem> {
        if matches!(self.resource, ResourceKind::Service | ResourceKind::Sim | ResourceKind::None) {
            return Ok(Span::ZERO);
        }
        let set = crate::read::<File>(self.sources.path("agent.yaml"))?.max_pause_s;
        Ok(set.map_or(MAX_PAUSE, |limit| limit.span()))
    }

    /// `postgres.frozen_volume_s` as the file has it now.
    pub fn frozen_volume(&self) -> Result<Span, Problem> {
        let postgres = crate::read::<File>(self.sources.path("agent.yaml"))?.postgres;
        Ok(postgres.and_then(|own| own.frozen_volume_s).map_or(FROZEN_VOLUME, |limit| limit.span()))
    }

    /// Reads `agent.yaml` and the files it names.
    ///
    /// # Errors
    /// A [`Problem`] with file, line, column and the nearest valid word.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        Self::read_with(path, None)
    }

    /// With `proposed` in place of the newest accepted revision.
    pub fn read_with(path: &Path, proposed: Option<&Revision>) -> Result<Self, Problem> {
        let file: File = crate::read(path)?;
        let allowlist = relative_to(path, &file.allowlist);
        let rbac = crate::rbac_file(path, file.rbac.as_deref(), &allowlist);
        let sources = Sources::of([
            ("agent.yaml", crate::whole(path)),
            ("cluster.yaml", relative_to(path, &file.cluster)),
            ("policy.yaml", relative_to(path, &file.policy)),
            ("rbac.yaml", crate::watched_rbac(rbac.as_deref(), &allowlist)),
            ("allowlist.yaml", allowlist.clone()),
        ]);
        let sources = sources
            .accepting(file.accept_revisions.then(|| file.revisions_may_use.clone().resolve(path)));
        let state_dir = relative_to(path, &file.state_dir.value);
        let revision = match proposed {
            None if file.accept_revisions => Archive::in_directory(&state_dir).newest()?,
            proposed => proposed.cloned(),
        };
        let ((cluster, policy, allowlist), sources) = if let Some(revision) = revision {
            let parsed = revisions::parse(&revision, &sources)?;
            let sources = sources.with_layers(&parsed.0).with_revision(revision, &state_dir);
            (parsed, sources)
        } else {
            let cluster = crate::cluster::read(&relative_to(path, &file.cluster))?;
            let sources = sources.with_layers(&cluster);
            let policy = crate::policy::read(&relative_to(path, &file.policy), &cluster)?;
            let allowlist = Allowlist::read_for(&allowlist, rbac.as_deref(), &cluster.cluster_id)?;
            ((cluster, policy, allowlist), sources)
        };
        let node = own_node(path, &file, &cluster)?;
        let routes = peer_routes(&file, &cluster, &node);
        check_state_dir(path, &file, &state_dir)?;
        let redis = file
            .redis
            .zip(node.redis_port)
            .map(|(entry, port)| entry.resolve(path, &state_dir, port));
        let others = [
            Some(state_dir.clone()),
            file.postgres.as_ref().map(|p| relative_to(path, &p.data_dir)),
        ];
        if let Some(redis) = &redis
            && others.iter().flatten().any(|other| {
                real(&redis.data_dir).starts_with(real(other)) && other != &state_dir
                    || real(other) == real(&redis.data_dir)
            })
        {
            let what =
                "redis.data_dir must differ from state_dir, and be outside postgres.data_dir";
            return Err(Problem::at(path, &file.resource, what));
        }
        let postgres = file.postgres.map(|p| PostgresConfig {
            bin_dir: p.bin_dir.map(|directory| relative_to(path, &directory)),
            data_dir: relative_to(path, &p.data_dir),
            config_file: p.config_file.map(|f| relative_to(path, &f)),
            log_file: p.log_file.map(|f| relative_to(path, &f)),
            socket_dir: relative_to(path, &p.socket_dir),
            port: node.postgres_port,
            user: p.user,
            replication_user: p.replication_user,
            database: p.database,
            replication_passfile: p.replication_passfile.map(|f| relative_to(path, &f)),
            replication_options: p.replication_options,
            tls_dir: Some(state_dir.join(TLS_DIRECTORY)),
            manage_pg_hba: p.manage_pg_hba,
            initdb_args: p.initdb_args,
            forks_max_mb: p.forks_max_mb.0,
            // The range that `pg_basebackup` accepts; any other value means no limit.
            clone_max_mb_s: p.clone_max_mb_s.filter(|most| (1..=1_024).contains(most)),
        });
        let mode = postgres.as_ref().and_then(PostgresConfig::own_sslmode);
        if let Some(mode @ ("disable" | "allow" | "prefer")) = mode
            && cluster.replication_tls == Some(true)
        {
            let what = format!(
                "postgres.replication_options has sslmode={mode}, but cluster.yaml has replication_tls: true"
            );
            return Err(Problem::file(path, what));
        }
        let declared_planes =
            Some(cluster.plane_addresses().join(",")).filter(|all| !all.is_empty());
        let config = Self {
            passwords: vec![],
            node,
            policy,
            allowlist,
            state_dir,
            listen: file.listen,
            http: file.http,
            plane: file.plane.map(|planes| planes.0).or(declared_planes),
            tls: file.tls.relative_to(path),
            resource: file.resource.value,
            postgres,
            redis,
            sentinel: file.sentinel.map(|sentinel| sentinel.resolve(path)),
            routes,
            heartbeat: file.heartbeat_ms.map(|ms| Span::millis(ms.0.clamp(10, 60_000))),
            cluster,
            sources,
        };
        file.passwords.apply(path, config)
    }
}

/// The addresses of the other nodes: those in `cluster.yaml`, unless this file has its own.
fn peer_routes(file: &File, cluster: &Cluster, node: &Node) -> BTreeMap<NodeId, Route> {
    let mut routes = BTreeMap::new();
    for peer in cluster.nodes.iter().filter(|n| n.node_id != node.node_id) {
        let own = file.routes.get(peer.node_id.as_str());
        let or = |own: Option<&String>, declared| {
            own.filter(|own| !own.is_empty()).cloned().unwrap_or(declared)
        };
        let route = Route {
            agent: or(own.map(|own| &own.agent), peer.agent_address.clone()),
            postgres: or(
                own.map(|own| &own.postgres),
                format!("{}:{}", peer.hostname, peer.postgres_port),
            ),
            redis: or(own.map(|own| &own.redis), peer.address_for(DatabaseKind::Redis)),
        };
        routes.insert(peer.node_id.clone(), route);
    }
    routes
}

/// The node that this file is for, once its sections fit that node.
fn own_node(path: &Path, file: &File, cluster: &Cluster) -> Result<Node, Problem> {
    let Some(node) = cluster.node(&NodeId::new(&file.node_id.value)).cloned() else {
        let known: Vec<_> = cluster.nodes.iter().map(|n| n.node_id.as_str()).collect();
        let what = format!(
            "node_id {:?} is not in cluster {}, whose nodes are {}",
            file.node_id.value,
            cluster.cluster_id,
            known.join(", ")
        );
        return Err(Problem::at(path, &file.node_id, what).nearest(&file.node_id.value, known));
    };
    crate::cluster::check_single_writer(path, cluster)?;
    if let Some(supervisor) = &cluster.supervisor {
        let what = format!("{} runs this cluster, so it has no agents", supervisor.tool.name());
        return Err(Problem::file(path, what));
    }
    let witness = node.role == Role::Witness;
    if witness != (file.resource.value == ResourceKind::None) {
        let what = format!(
            "resource does not match the node's role: {} is a {} in cluster.yaml; use \
                 resource: none for witnesses, and only for them",
            node.node_id,
            node.role.word()
        );
        return Err(Problem::at(path, &file.resource, what));
    }
    file.check_sections(path, cluster.engine)?;
    Ok(node)
}

fn check_state_dir(path: &Path, file: &File, state_dir: &Path) -> Result<(), Problem> {
    let data_dir = file.postgres.as_ref().map(|p| relative_to(path, &p.data_dir));
    if data_dir.is_some_and(|data| real(state_dir).starts_with(real(&data))) {
        let what = "state_dir is inside data_dir: a clone or a rewind would delete it, and \
                        this node's votes with it. Stop the agent, move the directory and its \
                        contents to a volume as durable as the data directory, and set \
                        state_dir to the new path";
        return Err(Problem::at(path, &file.state_dir, what));
    }
    Ok(())
}

/// The marker file in the state directory of a released node. No agent starts while it exists.
pub const RELEASED: &str = "released";
