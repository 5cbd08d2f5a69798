//! The node that is being installed, and how far it and its cluster are.

use std::path::{Path, PathBuf};

use color_eyre::Result;
use color_eyre::eyre::eyre;
use futures_util::future::join_all;
use quorate_agent::unmanaged::{BEGUN, WAITS};
use quorate_config as config;
use quorate_config::AgentConfig;
use quorate_config::agent::RELEASED;
use quorate_fencing::managed_server;
use quorate_model::NodeId;
use quorate_model::avoidable_loss::LossKind;
use quorate_model::observation::NodeReport;
use quorate_model::topology::{Cluster, Role};
use quorate_os as os;
use quorate_os::account::Account;
use rustix::process::Signal;

use super::Given;
use super::plan::{Access, Plan, systemctl};
use crate::host::{self, AGENT, ETC};

pub(super) const AGENT_UNIT: &str = "quorate-agent.service";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// There is no cluster yet, as far as the peers can be asked.
    New,
    /// The cluster exists without this installation.
    Joining,
    /// The agent has managed this host. Its data and its installed files are never replaced.
    Managed,
}

pub(super) struct Node {
    /// The node's directory; the installed one if only shared files were given.
    pub(super) directory: PathBuf,
    shared: Option<PathBuf>,
    /// From the `agent.yaml` that the host will have.
    pub(super) config: AgentConfig,
    /// What the host is prepared for. Never this host's stored revision: the agent's user can write that,
    /// and must not choose what root grants it.
    pub(super) declared: Cluster,
    pub(super) user: Account,
    pub(super) stage: Stage,
    /// `None` if its agent does not run.
    pub(super) report: Option<NodeReport>,
    /// What the adoption may lose.
    pub(super) accepted: Vec<LossKind>,
}

/// Asks every agent, this node's included.
pub(super) async fn reports(config: &AgentConfig) -> Vec<(NodeId, Result<NodeReport, String>)> {
    let asked = config.cluster.nodes.iter().map(async |node| {
        let address =
            config.routes.get(&node.node_id).map_or(&node.agent_address, |route| &route.agent);
        (node.node_id.clone(), crate::adopt::hello(config, &node.node_id, address).await)
    });
    join_all(asked).await
}

/// Whether a given file takes the place of the installed one. Until the host is in use, a newer one does.
pub(super) fn replaces(given: &Path, installed: &Path, is_in_use: bool) -> bool {
    let time = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    time(given) > time(installed) && !(is_in_use && installed.exists())
}

/// The unit whose main process this is.
pub(super) fn unit_of(pid: u32) -> Option<String> {
    let unit = os::processes::service_of(pid)?.file_name()?.to_str()?.to_owned();
    let main = systemctl(&["show", "--value", "--property=MainPID", &unit]).ok()?;
    (main == pid.to_string()).then_some(unit)
}

/// Stops a server cleanly, through its unit if it has one.
pub(super) fn stop_server(server: os::Process) -> Result<()> {
    match unit_of(server.pid) {
        Some(unit) => _ = systemctl(&["stop", &unit])?,
        None if server.still_runs() => os::signal(server.pid, Signal::INT),
        None => {}
    }
    let stopped = super::finish::until(super::finish::PATIENCE, async || {
        (!server.still_runs()).then_some(()).ok_or(())
    });
    crate::runtime()?.block_on(stopped).map_err(|()| eyre!("process {} does not stop", server.pid))
}

impl Node {
    pub(super) fn inspect(given: &Given, accepted: &[LossKind]) -> Result<Option<Self>> {
        let Some(declaring) = given.shared.as_ref().or(given.node.as_ref()) else {
            return Ok(None);
        };
        let directory = given.node.clone().unwrap_or(ETC.into());
        let file = directory.join("agent.yaml");
        let installed = Path::new(AGENT);
        let present = AgentConfig::read(installed).or_else(|_| AgentConfig::read(&file))?;
        let (me, state) = (&present.node.node_id, &present.state_dir);
        let mut found = crate::runtime()?.block_on(reports(&present));
        let own = found.extract_if(.., |(node, _)| node == me).next();
        let report = own.and_then(|(_, report)| report.ok()).filter(|_| installed.exists());
        let is_member = |report: &NodeReport| report.vote.voters > 0;
        let may_have_voted = present.node.role == Role::Witness && state.exists();
        let stage = if managed_server::has_ever_run(state)
            || state.join(BEGUN).exists()
            || report.as_ref().map_or(may_have_voted, is_member)
        {
            Stage::Managed
        } else if found.iter().any(|(_, report)| report.as_ref().is_ok_and(is_member)) {
            Stage::Joining
        } else {
            Stage::New
        };
        let config = AgentConfig::read(if replaces(&file, installed, stage == Stage::Managed) {
            &file
        } else {
            installed
        })?;
        let text = config::read_text(&declaring.join("cluster.yaml"))?;
        Ok(Some(Self {
            declared: config::cluster::parse(&Path::new(ETC).join("cluster.yaml"), &text)?,
            user: host::agent_user(&config)?,
            accepted: accepted.into(),
            shared: given.shared.clone(),
            directory,
            config,
            stage,
            report,
        }))
    }

    /// Notices a directory that is meant for another host.
    pub(super) fn check(&self, plan: &mut Plan) {
        let AgentConfig { node, cluster, state_dir, .. } = &self.config;
        let mut here = cluster.nodes.iter().filter(|other| host::has_address(&other.hostname));
        if self.declared.cluster_id != cluster.cluster_id {
            plan.obstacles.push(format!(
                "this host belongs to the cluster {}; see \"Several servers on one host\" in docs/start/installation.md",
                cluster.cluster_id
            ));
        } else if self.stage != Stage::Managed
            && !host::has_address(&node.hostname)
            && let Some(other) = here.next()
        {
            plan.obstacles.push(format!(
                "the directory is for {}, but this host has the address of {}",
                node.node_id, other.node_id
            ));
        } else if state_dir.starts_with(&self.directory) {
            plan.obstacles.push(
                "the directory is for a cluster on one machine; start that as `quorate init` said"
                    .into(),
            );
        } else if state_dir.join(RELEASED).exists() {
            plan.obstacles.push(format!(
                "this node was released. Hint: to adopt it again, first rename {}",
                state_dir.display()
            ));
        }
    }

    /// Whether its running server becomes the first primary.
    pub(super) fn is_founder(&self) -> bool {
        self.stage == Stage::New && self.config.node.role == Role::Primary
    }

    /// Whether it gets its data from the primary, unless it is a standby already.
    pub(super) fn is_newcomer(&self) -> bool {
        self.stage != Stage::Managed && !self.is_founder()
    }

    /// Where the contents are now that a path will have after the installation.
    pub(super) fn source_of(&self, installed: &Path) -> PathBuf {
        let given = [&self.directory].into_iter().chain(&self.shared);
        let mut given =
            given.filter_map(|directory| Some(directory.join(installed.strip_prefix(ETC).ok()?)));
        given
            .find(|file| replaces(file, installed, self.stage == Stage::Managed))
            .unwrap_or(installed.into())
    }

    /// Does asynchronous work as the agent's user.
    pub(super) fn act<T: Send>(&self, work: impl AsyncFnOnce() -> T + Send) -> Result<T> {
        self.user.act(|| Ok(crate::runtime()?.block_on(work())))?
    }

    /// Stops a server that is in the way of a clone, and renames its directory.
    pub(super) fn move_aside(
        &self,
        data_dir: &Path,
        what: &str,
        server: Option<u32>,
        plan: &mut Plan,
    ) {
        let data_dir = config::real(data_dir);
        let aside = quorate_os::files::aside(&data_dir);
        let shown = data_dir.display();
        if os::sys::is_mount_root(&data_dir) == Some(true) {
            return plan.obstacles.push(format!("{shown} has {what}, and is a mount point. Hint: stop the server, and move its files away"));
        }
        plan.systemctl("", &["stop", AGENT_UNIT]);
        if let Some(server) = server.and_then(os::Process::of) {
            plan.step(&format!("stop the server in {shown}"), move || stop_server(server));
        }
        // An agent that has seen this server would otherwise wait for its adoption.
        plan.change("", &self.config.state_dir.join(WAITS), |marker| {
            if marker.exists() { std::fs::remove_file(marker) } else { Ok(()) }
        });
        let text = format!("move {shown} ({what}) to {}", aside.display());
        plan.change(&text, &data_dir, |data_dir| std::fs::rename(data_dir, aside));
        plan.directory(&data_dir, Access::of(&self.user, 0o700));
        plan.moved.push(data_dir);
    }
}
