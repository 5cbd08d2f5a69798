//! A PostgreSQL server that no agent started, on a node that was never in a cluster. The agent
//! leaves it alone until the cluster is bootstrapped.
//!
//! An operator starts the adoption (`quorate adopt --begin`) and stops the bootstrap node's server,
//! which bootstraps the cluster. The standbys stream until then; their agents then stop them and
//! start them as managed servers. The agent does not restart a server that stops for any other
//! reason.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;

use crate::model::topology::Role;
use crate::model::{Span, Timestamp};
use crate::os;
use crate::os::{FolderId, Folders, Process};

/// How often the unmanaged server is polled.
pub(crate) const UNMANAGED_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The longest wait for the server's service to stop.
const SERVICE_MAX: Span = Span::secs(5);

/// Marker file in the state directory: this node's server is unmanaged, even while it is stopped.
const WAITS: &str = "beside";
/// Marker file in the state directory: an operator has started the adoption.
pub const BEGUN: &str = "begun";

/// A local server that is not adopted yet.
#[derive(Debug)]
pub(crate) struct UnmanagedServer {
    state_dir: PathBuf,
    data_dir: PathBuf,
    directories: Folders,
    is_bootstrap_node: bool,
    /// The server was signalled to stop.
    told: bool,
    /// The postmaster's PID. `service` is the cgroup directory of its service.
    server: Option<u32>,
    service: Option<PathBuf>,
    ended: Option<Timestamp>,
}

impl UnmanagedServer {
    /// The unmanaged server in `data_dir`, if any.
    ///
    /// # Errors
    /// A message, if the server's role differs from the cluster file or the marker file cannot be
    /// written. The server is not touched.
    pub(crate) fn find(
        state_dir: &Path,
        data_dir: &Path,
        role: Role,
    ) -> Result<Option<Self>, String> {
        let waits = state_dir.join(WAITS);
        let Some(pid) = os::postmaster(data_dir) else {
            // An operator stopped it, or the host rebooted. The server is still unmanaged.
            let begun = state_dir.join(BEGUN).exists();
            return Ok((waits.exists() && !begun).then(|| Self::new(state_dir, data_dir, role)));
        };
        let standby = data_dir.join("standby.signal").exists();
        let bootstrap_node = role == Role::Primary;
        if bootstrap_node == standby {
            let is = if standby { "a standby" } else { "a primary" };
            return Err(format!(
                "the PostgreSQL server in {} (process {pid}) is {is}, but cluster.yaml says role: \
                 {}. Nothing was changed. Set role: primary on the node whose server accepts \
                 writes. If this node was in a cluster and lost its state_dir, stop that \
                 server, and the agent takes it over",
                data_dir.display(),
                role.word()
            ));
        }
        tracing::warn!(
            pid,
            "an unmanaged PostgreSQL server is running in {}: leaving it alone until it is adopted",
            data_dir.display()
        );
        os::write_durably(&waits, "").map_err(|e| format!("{}: {e}", waits.display()))?;
        Ok(Some(Self::new(state_dir, data_dir, role)))
    }

    fn new(state_dir: &Path, data_dir: &Path, role: Role) -> Self {
        Self {
            state_dir: state_dir.to_owned(),
            data_dir: data_dir.to_owned(),
            directories: FolderId::of(data_dir).ok().into_iter().collect(),
            is_bootstrap_node: role == Role::Primary,
            told: false,
            server: None,
            service: None,
            ended: None,
        }
    }

    /// The server's current role: `stopped`, `primary` or `standby`.
    pub(crate) fn role(&self) -> &'static str {
        match os::postmaster(&self.data_dir) {
            None => "stopped",
            Some(_) if self.takes_writes() => "primary",
            Some(_) => "standby",
        }
    }

    /// Another tool that manages the server, and how to stop that.
    pub(crate) fn other_manager(&self) -> Option<String> {
        os::managers::of(&self.data_dir).map(Into::into)
    }

    /// Checked on each call, because the server may have been promoted.
    pub(crate) fn takes_writes(&self) -> bool {
        let runs = os::postmaster(&self.data_dir).is_some();
        runs && !self.data_dir.join("standby.signal").exists()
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
        let server = os::postmaster(&self.data_dir);
        if server.is_some() && server != self.server {
            self.server = server;
            self.service = server.and_then(os::processes::service_of);
        }
        let begun = if self.is_bootstrap_node {
            // If the cluster exists without its bootstrap node and a guard killed the server here,
            // the server was managed and the state directory was lost.
            let ended = crate::agent::fencing::guard::evidence(&self.state_dir).exists();
            self.is_begun() || without_us && ended && server.is_none()
        } else {
            is_bootstrapped
        };
        if !begun || !self.is_bootstrap_node && self.takes_writes() {
            // If an operator stopped the server meanwhile, the agent does not restart it.
            return false;
        }
        if let Some(process) = server.and_then(Process::of)
            && !self.is_bootstrap_node
            && !std::mem::replace(&mut self.told, true)
        {
            tracing::info!(
                pid = process.pid,
                "the cluster is bootstrapped: stopping the server to restart it under this agent"
            );
            os::signal(process.pid, Signal::INT);
        }
        if server.is_some() || !os::processes_in(&self.directories).is_empty() {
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
