//! A database server that no agent started, on a node that was never in a cluster. The agent
//! leaves it alone until the cluster is bootstrapped.
//!
//! An operator starts the adoption (`quorate adopt --begin`) and stops the bootstrap node's server,
//! which bootstraps the cluster. The standbys stream until then; their agents then stop them and
//! start them as managed servers. The agent does not restart a server that stops for any other
//! reason.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_model::topology::Role;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_os::{FolderId, Folders};
use quorate_redis::unmanaged::{PlainRedis, Status};
use quorate_routing::facts::UnmanagedFacts;
use rustix::process::Signal;
use tokio::sync::watch;

/// How often the unmanaged server is polled.
pub(crate) const UNMANAGED_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The longest wait for the server's service to stop.
const SERVICE_MAX: Span = Span::secs(5);

/// Marker file in the state directory: this node's server is unmanaged, even while it is stopped.
pub const WAITS: &str = "beside";
/// Marker file in the state directory: an operator has started the adoption.
pub const BEGUN: &str = "begun";
/// The contents of that file if the server had no standby then.
pub const ALONE: &str = "alone\n";

pub(crate) fn was_adopted_alone(state_dir: &Path) -> bool {
    os::read_text(state_dir.join(BEGUN)).is_ok_and(|text| text == ALONE)
}

/// The takeover runbooks test for its first words.
const ROLE_CHANGED: &str = "its role differs from cluster.yaml; hint: switch back, or correct the \
    roles in that file on every host and restart the agents";

/// One of the node's servers.
#[derive(Debug)]
enum Server {
    Postgres(PathBuf),
    Redis(Box<PlainRedis>, watch::Receiver<Result<Status, String>>),
}

impl Server {
    fn data_dir(&self) -> &Path {
        match self {
            Self::Postgres(data_dir) => data_dir,
            Self::Redis(redis, _) => &redis.config.data_dir,
        }
    }

    /// Its PID, and whether it accepts writes; `None` if it is not known to be running.
    fn running(&self) -> Option<(u32, bool)> {
        match self {
            Self::Postgres(data_dir) => {
                Some((os::postmaster(data_dir)?, !data_dir.join("standby.signal").exists()))
            }
            Self::Redis(_, status) => status.borrow().as_ref().ok().and_then(|status| {
                Some((
                    status.process.filter(|process| process.still_runs())?.pid,
                    status.info.is_primary(),
                ))
            }),
        }
    }

    fn obstacle(&self) -> Option<String> {
        match self {
            Self::Postgres(data_dir) => os::managers::of(data_dir).map(Into::into),
            Self::Redis(_, status) => match &*status.borrow() {
                Ok(status) => status.obstacles.first().cloned(),
                Err(why) => Some(why.clone()),
            },
        }
    }

    /// Whether Patroni or Sentinel may still change its role; `None` if neither can have managed it.
    fn has_active_manager(&self) -> Option<bool> {
        match self {
            Self::Postgres(data_dir) => {
                os::managers::is_patroni_paused(data_dir).map(|is_paused| !is_paused)
            }
            Self::Redis(_, status) => {
                Some(status.borrow().as_ref().map_or(true, |status| status.is_monitored))
            }
        }
    }

    fn stop(&self, pid: u32) {
        tracing::info!(
            pid,
            "the cluster is bootstrapped: stopping the server to restart it under this agent"
        );
        let Self::Redis(redis, _) = self else {
            os::signal(pid, Signal::INT);
            return;
        };
        let redis = redis.clone();
        os::tasks::spawn(async move {
            if let Err(why) = redis.stop().await {
                tracing::error!("cannot stop Redis: {why}. Hint: stop it manually");
            }
        });
    }
}

/// The local servers that are not adopted yet: a PostgreSQL, a Redis or both.
#[derive(Debug)]
pub struct UnmanagedServer {
    state_dir: PathBuf,
    servers: Vec<Server>,
    directories: Folders,
    is_bootstrap_node: bool,
    /// The processes that were told to stop.
    told: Vec<u32>,
    /// The first running server's PID.
    server: Option<u32>,
    /// Every server that was seen. A Redis does not answer while it saves, and a sandbox may hide its directory.
    seen: Vec<os::Process>,
    /// The cgroup directory of the first server's service.
    service: Option<PathBuf>,
    ended: Option<Timestamp>,
}

impl UnmanagedServer {
    /// The node's unmanaged servers, if any. `has_foreign_redis` says that a Redis uses the node's port.
    ///
    /// # Errors
    /// A message, if PostgreSQL's role differs from the cluster file or the marker file cannot be
    /// written. No server is touched.
    pub(crate) fn find(
        config: &AgentConfig,
        has_foreign_redis: bool,
    ) -> Result<Option<Self>, String> {
        let (waits, role) = (config.state_dir.join(WAITS), config.node.role);
        let postgres =
            config.postgres.as_ref().map(|postgres| Server::Postgres(postgres.data_dir.clone()));
        let running =
            postgres.as_ref().and_then(|server| Some((server.data_dir(), server.running()?)));
        if let Some((data_dir, (pid, is_primary))) = running
            && is_primary != (role == Role::Primary)
        {
            let is = if is_primary { "a primary" } else { "a standby" };
            return Err(format!(
                "the PostgreSQL server in {} (process {pid}) is {is}, but cluster.yaml says role: \
                 {}. Nothing was changed. Set role: primary on the node whose server accepts \
                 writes. On a new host, `quorate install` moves that data aside. If this node was in a cluster and lost its state_dir, stop that \
                 server, and the agent takes it over",
                data_dir.display(),
                role.word()
            ));
        }
        if running.is_some() || has_foreign_redis {
            tracing::warn!("an unmanaged server is running: leaving it alone until it is adopted");
            os::write_durably(&waits, "").map_err(|e| format!("{}: {e}", waits.display()))?;
        // After an operator has stopped it, or the host has rebooted, the server is still unmanaged.
        } else if !waits.exists() || config.state_dir.join(BEGUN).exists() {
            return Ok(None);
        }
        let redis = PlainRedis::of(config).filter(|_| has_foreign_redis || postgres.is_none());
        let redis = redis.map(|redis| Server::Redis(Box::new(redis.clone()), redis.watch()));
        let servers: Vec<Server> = postgres.into_iter().chain(redis).collect();
        Ok(Some(Self {
            state_dir: config.state_dir.clone(),
            directories: servers
                .iter()
                .filter_map(|server| FolderId::of(server.data_dir()).ok())
                .collect(),
            servers,
            is_bootstrap_node: role == Role::Primary,
            told: vec![],
            seen: vec![],
            server: None,
            service: None,
            ended: None,
        }))
    }

    /// Whether an earlier agent found an unmanaged server, and has not taken it over.
    pub fn is_awaited(config: &AgentConfig) -> bool {
        config.state_dir.join(WAITS).exists()
    }

    /// The current role: `stopped`, `primary` or `standby`.
    pub(crate) fn role(&self) -> &'static str {
        match self.servers.iter().find_map(Server::running) {
            None => "stopped",
            Some(_) if self.takes_writes() => "primary",
            Some(_) => "standby",
        }
    }

    /// Another tool that manages a server, or what else prevents the adoption, with a hint.
    pub(crate) fn other_manager(&self) -> Option<String> {
        let mut running = self.servers.iter().filter_map(Server::running);
        if running.any(|(_, is_writable)| is_writable != self.is_bootstrap_node) {
            return Some(ROLE_CHANGED.into());
        }
        self.servers.iter().find_map(Server::obstacle)
    }

    /// Whether Patroni or Sentinel may be listening on the agent's ports.
    pub(crate) fn is_takeover(&self) -> bool {
        self.servers.iter().any(|server| server.has_active_manager().is_some())
    }

    /// Only the bootstrap node passes for the primary, so that clients are never sent to two.
    pub(crate) fn facts(&self) -> UnmanagedFacts {
        let is_writable =
            self.servers.first().and_then(Server::running).map(|(_, is_writable)| is_writable);
        UnmanagedFacts {
            is_primary: self.is_bootstrap_node && is_writable == Some(true),
            is_standby: is_writable == Some(false),
            has_active_manager: self
                .servers
                .iter()
                .any(|server| server.has_active_manager() == Some(true)),
        }
    }

    /// Checked on each call, because a server may have been promoted.
    fn takes_writes(&self) -> bool {
        self.servers.iter().filter_map(Server::running).any(|(_, is_writable)| is_writable)
    }

    /// Whether this server blocks the bootstrap: it is writable, and this is not the bootstrap
    /// node.
    pub(crate) fn blocks_bootstrap(&self) -> bool {
        !self.is_bootstrap_node && self.takes_writes()
    }

    /// Whether an operator has started the adoption on this node.
    pub(crate) fn is_begun(&self) -> bool {
        self.state_dir.join(BEGUN).exists()
    }

    /// Whether the server has stopped and the agent may take over. If `is_bootstrapped`, the cluster is
    /// bootstrapped, and a standby is stopped cleanly. `without_us` means that the peers report an
    /// existing cluster.
    pub(crate) fn is_gone(&mut self, is_bootstrapped: bool, without_us: bool) -> bool {
        let server = self.servers.iter().find_map(Server::running).map(|(pid, _)| pid);
        if server.is_some() && server != self.server {
            self.server = server;
            self.service = server.and_then(os::processes::service_of);
        }
        self.seen.retain(os::Process::still_runs);
        for (pid, _) in self.servers.iter().filter_map(Server::running) {
            let is_new = self.seen.iter().all(|known| known.pid != pid);
            self.seen.extend(is_new.then(|| os::Process::of(pid)).flatten());
        }
        let begun = if self.is_bootstrap_node {
            // If the cluster exists without its bootstrap node and a guard killed the server here,
            // the server was managed and the state directory was lost.
            let ended = quorate_fencing::guard::evidence(&self.state_dir).exists();
            self.is_begun() || without_us && ended && server.is_none()
        } else {
            is_bootstrapped
        };
        if !begun || !self.is_bootstrap_node && self.takes_writes() {
            // If an operator stopped the server meanwhile, the agent does not restart it.
            return false;
        }
        for server in self.servers.iter().filter(|_| !self.is_bootstrap_node) {
            if let Some((pid, _)) = server.running().filter(|(pid, _)| !self.told.contains(pid)) {
                self.told.push(pid);
                server.stop(pid);
            }
        }
        if server.is_some()
            || !self.seen.is_empty()
            || !os::processes_in(&self.directories).is_empty()
        {
            self.ended = None;
            return false;
        }
        // The service's stop action (on Debian, `pg_ctlcluster stop`) would stop the next server.
        let ended = *self.ended.get_or_insert_with(os::now);
        if self.service.as_ref().is_some_and(|directory| directory.exists())
            && os::now().since(ended) < SERVICE_MAX
        {
            return false;
        }
        // From now on a restarted agent manages the server, even if this marker file cannot be
        // removed.
        let _ = std::fs::remove_file(self.state_dir.join(WAITS));
        true
    }
}
