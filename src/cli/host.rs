//! The agent and the plane that are installed on this host, for commands that name no file.

use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use quorate_config::plane::PlaneFiles;
use quorate_config::{AgentConfig, Identity};
use quorate_os::account::Account;
use quorate_wire::renewed::Renewable as _;

use crate::Outcome;

pub(super) const ETC: &str = "/etc/quorate";
pub(super) const AGENT: &str = "/etc/quorate/agent.yaml";
pub(super) const PLANE: &str = "/etc/quorate/plane.yaml";

#[derive(Debug, Args)]
pub(super) struct AgentFile {
    /// Path to the node's agent.yaml.
    ///
    /// Default: /etc/quorate/agent.yaml, with which root acts as the agent's user.
    #[arg(long)]
    config: Option<PathBuf>,
}

impl AgentFile {
    pub(super) fn read(&self) -> Result<AgentConfig> {
        Ok(AgentConfig::read(self.config.as_deref().unwrap_or(Path::new(AGENT)))?)
    }

    /// Runs a command that needs the rights of the agent's user.
    pub(super) fn with(
        &self,
        command: impl FnOnce(AgentConfig) -> Result<Outcome> + Send,
    ) -> Result<Outcome> {
        let config = self.read()?;
        if self.config.is_some() || !rustix::process::geteuid().is_root() {
            return command(config);
        }
        std::env::set_current_dir("/")?;
        agent_user(&config)?.act(|| command(config))?
    }
}

/// Whether a host name or address is one of this host's.
pub(super) fn has_address(host: &str) -> bool {
    // No packet is sent: the kernel only chooses the source address. A bind would always succeed with
    // `ip_nonlocal_bind`.
    let is_own = |address: SocketAddr| {
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" });
        let source = socket.and_then(|socket| socket.connect(address).and(socket.local_addr()));
        address.ip().is_loopback() || source.is_ok_and(|source| source.ip() == address.ip())
    };
    (host.trim_matches(['[', ']']), 1).to_socket_addrs().is_ok_and(|mut all| all.any(is_own))
}

/// The owner of the data or of the votes, or else the user that the packages create.
pub(super) fn agent_user(config: &AgentConfig) -> std::io::Result<Account> {
    let usual = match (&config.postgres, &config.redis) {
        (Some(_), _) => "postgres",
        (None, Some(_)) => "redis",
        (None, None) => "quorate",
    };
    Account::owning(config.data_dir().unwrap_or(&config.state_dir)).unwrap_or_else(|| {
        Account::named(usual).map_err(|why| {
            std::io::Error::other(format!("{why}. Hint: install the database's package first"))
        })
    })
}

/// The certificate of this host's agent or plane, which may read the status and nothing else.
pub(super) fn identity() -> Result<Option<Identity>> {
    let (name, plane, tls, cluster) = if Path::new(AGENT).exists() {
        let AgentConfig { node, plane, tls, cluster, state_dir, .. } =
            AgentConfig::read(Path::new(AGENT))?;
        let Some(plane) = plane else { return Ok(None) };
        (node.node_id.to_string(), plane, tls.in_use(&state_dir), cluster)
    } else if Path::new(PLANE).exists() {
        let PlaneFiles { listen, tls, clusters, state_dir, .. } =
            PlaneFiles::read(Path::new(PLANE))?;
        let Some(first) = clusters.into_values().next() else { return Ok(None) };
        ("plane".into(), listen.replace("[::]", "[::1]"), tls.in_use(&state_dir), first?.cluster)
    } else {
        return Ok(None);
    };
    Ok(Some(Identity {
        name,
        plane,
        agents: cluster.nodes.into_iter().map(|node| (node.node_id, node.agent_address)).collect(),
        cluster: Some(cluster.cluster_id),
        clusters: Default::default(),
        tls,
        context: Default::default(),
        approval_key: None,
    }))
}
