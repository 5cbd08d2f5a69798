//! The lifecycle of a lab: creation, status, fault injection and shutdown.

use std::collections::BTreeMap;
use std::io::{BufRead as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use quorate_fencing::guard;
use quorate_model::{ClusterId, DatabaseKind};
use quorate_os as os;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::client::{self, Target};
use crate::engine::Engine;
use crate::layout::{self, Options, User};
use crate::load::Report;
use crate::measure::Event;
use crate::ports::{Block, Ports};
use crate::redis::RedisTarget;
use crate::{baseline, net, process};

/// A lab error, as a message for the user.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct LabError(pub String);

fn other(what: impl std::fmt::Display) -> impl FnOnce(Box<dyn std::error::Error>) -> LabError {
    move |e| LabError(format!("{what}: {e}"))
}
pub(super) fn io(what: impl std::fmt::Display) -> impl FnOnce(std::io::Error) -> LabError {
    move |e| LabError(format!("{what}: {e}"))
}

/// The processes of a node that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum What {
    /// The database server; PostgreSQL if the node has two.
    #[value(alias = "database")]
    #[serde(alias = "database")]
    Postgres,
    /// The Redis server.
    Redis,
    /// The agent, Patroni or Sentinel only; the guard and the database keep running.
    Agent,
    /// The agent, the guard and the database together.
    Host,
}

/// The state that is saved in `lab.json` between commands.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct State {
    /// The options that the lab was created with.
    pub options: Options,
    pub(super) user: Option<User>,
    pub(super) ports: Ports,
    pub(super) program: PathBuf,
    net: Option<u32>,
    pub(super) plane: Option<u32>,
    /// The pids of the planes after the first, by their index.
    #[serde(default)]
    pub(super) other_planes: BTreeMap<usize, u32>,
    #[serde(default)]
    pub(super) etcd: Option<u32>,
    #[serde(default)]
    pub(super) pgbouncer: Option<u32>,
    agents: BTreeMap<String, u32>,
    #[serde(default)]
    cut: Vec<String>,
    /// Which of the lab's clusters this is, counted from 0.
    #[serde(default)]
    index: usize,
}

/// One node, as `quorate lab status` reports it.
#[derive(Clone, Debug, Serialize)]
pub struct NodeState {
    /// The node's name.
    pub node_id: String,
    /// The state of its database: `primary`, `standby` (`replica` for Redis), `stopped` or `witness`.
    pub role: String,
    /// The address that its database listens on.
    pub host: String,
    /// The database's TCP port.
    pub postgres_port: u16,
    /// The TCP port of its Redis, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redis_port: Option<u16>,
    /// The TCP port for Sentinel clients, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sentinel_port: Option<u16>,
    /// A superuser that needs no password on loopback.
    pub(crate) user: String,
    /// `host:port` of its agent.
    pub agent_address: String,
    /// `host:port` of its HTTP health checks; empty if it has none.
    pub http_address: String,
    /// The pids of its agent, guard and postmaster.
    pub pids: quorate_model::observation::Pids,
    /// Whether the node is partitioned.
    pub cut: bool,
}

/// A handle to a lab in its directory.
#[derive(Debug)]
pub struct Lab {
    dir: PathBuf,
    /// The contents of `lab.json`.
    pub state: State,
}

impl Lab {
    /// Creates a lab in `dir` and starts its processes, without waiting until it accepts writes.
    /// `progress` receives progress messages.
    ///
    /// # Errors
    /// [`LabError`], with nothing left running.
    pub fn create(
        dir: &Path,
        options: Options,
        program: &Path,
        mut progress: impl FnMut(&str),
    ) -> Result<Self, LabError> {
        quorate_os::require_linux("a lab").map_err(LabError)?;
        if dir.join("lab.json").exists() {
            return Err(LabError(format!(
                "a lab already exists in {}; remove it with `quorate lab down --dir {}`",
                dir.display(),
                dir.display()
            )));
        }
        check_options(&options)?;
        std::fs::create_dir_all(dir).map_err(io(dir.display()))?;
        let dir = dir.canonicalize().map_err(io(dir.display()))?;
        if dir.as_os_str().len() > 70 {
            return Err(LabError(format!(
                "the path {} is too long for PostgreSQL's Unix socket; choose a shorter --dir",
                dir.display()
            )));
        }
        let user = User::unprivileged();
        if let Some(user) = &user {
            let closed = dir
                .ancestors()
                .skip(1)
                .find(|a| a.metadata().is_ok_and(|m| m.mode() & 0o001 == 0 && m.uid() != user.uid));
            if let Some(closed) = closed {
                let why = format!(
                    "the lab runs as {}, who cannot enter {}; run chmod o+x on it, or choose \
                     another --dir",
                    user.name,
                    closed.display()
                );
                return Err(LabError(why));
            }
        }
        let owner = dir.metadata().map_err(io(dir.display()))?.uid();
        if owner != rustix::process::geteuid().as_raw() && user.iter().all(|it| it.uid != owner) {
            let why = format!("{} belongs to another user; choose another --dir", dir.display());
            return Err(LabError(why));
        }
        let mode = if options.is_private { 0o700 } else { 0o755 };
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(mode))
            .map_err(io(dir.display()))?;
        let nodes: Vec<String> = (1..=options.nodes).map(|i| format!("node-{i}")).collect();
        let (blocks, ports) = reserve_ports(&options, &nodes)?;
        progress("writing certificates and configuration");
        layout::write(&dir, &options, &nodes, &ports).map_err(other("writing the lab's files"))?;
        // The unprivileged user may not have access to the directory of this executable.
        let own = dir.join("quorate");
        std::fs::copy(program, &own).map_err(io("copying the program"))?;
        let state = State {
            options,
            user,
            ports: Ports::default(),
            program: own,
            net: None,
            plane: None,
            other_planes: BTreeMap::new(),
            etcd: None,
            pgbouncer: None,
            agents: BTreeMap::new(),
            cut: vec![],
            index: 0,
        };
        if let Some(user) = &state.user {
            process::give(&dir, user)
                .map_err(io("making the unprivileged user the owner of the directory"))?;
        }
        let mut first = None;
        for (index, (ports, block)) in ports.into_iter().zip(blocks).enumerate() {
            let dir = dir.join(layout::home(index)).components().collect();
            let mut lab = Self {
                dir,
                state: State {
                    options: state.options.of_cluster(index),
                    ports,
                    index,
                    ..state.clone()
                },
            };
            lab.start_nodes(block, &mut progress)?;
            first.get_or_insert(lab);
        }
        let mut lab = first.ok_or_else(|| LabError("a lab needs a cluster".into()))?;
        if lab.state.options.plane {
            progress(if lab.state.options.planes > 1 {
                "starting etcd and the planes"
            } else {
                "starting the plane"
            });
            lab.start_etcd()?;
            lab.start_plane()?;
        }
        Ok(lab)
    }

    fn start_nodes(
        &mut self,
        block: Block,
        progress: &mut impl FnMut(&str),
    ) -> Result<(), LabError> {
        let links =
            serde_json::to_string(&self.state.ports.links).map_err(|e| LabError(e.to_string()))?;
        std::fs::write(self.dir.join("links.json"), links).map_err(io("links.json"))?;
        let of = self.cluster().map(|id| format!(" in {id}")).unwrap_or_default();
        progress(&format!("starting the network{of}"));
        let dir = self.dir.display().to_string();
        // The proxy runs as long as the lab, so it holds the port block.
        self.state.net =
            Some(self.spawn(&[], &["lab", "net", "--dir", &dir], block.into(), "net.log")?);
        self.save()?;
        self.start_pgbouncer()?;
        let nodes: Vec<String> =
            self.nodes().filter(|_| self.state.options.agents).cloned().collect();
        let tool = self.state.options.engine.supervisor();
        if tool.is_some() {
            self.start_etcd()?;
        }
        if self.state.options.engine == Engine::Sentinel {
            // A Sentinel looks for new replicas only every ten seconds.
            nodes.iter().try_for_each(|node| self.start_supervised_redis(node))?;
        }
        for node in nodes {
            progress(&format!(
                "starting the {} of {node}{of}",
                tool.map_or("agent", |tool| tool.name())
            ));
            self.start_agent(&node)?;
        }
        Ok(())
    }

    /// The id by which requests name this cluster; `None` if the lab has only one.
    pub fn cluster(&self) -> Option<ClusterId> {
        (self.state.options.clusters > 1)
            .then(|| ClusterId::new(layout::cluster_id(self.state.index)))
    }

    /// The lab's other clusters. Each is handled like a lab of its own, without a plane.
    pub fn others(&self) -> Vec<Self> {
        let others = (1..self.state.options.clusters).filter(|_| self.state.index == 0);
        others.filter_map(|index| Self::open(&self.dir.join(layout::home(index))).ok()).collect()
    }

    /// Opens an existing lab.
    ///
    /// # Errors
    /// [`LabError`] when there is none in `dir`.
    pub fn open(dir: &Path) -> Result<Self, LabError> {
        let missing = |e| {
            LabError(format!(
                "there is no lab in {} ({e}); create one with `quorate lab up --dir {}`",
                dir.display(),
                dir.display()
            ))
        };
        let text = std::fs::read_to_string(dir.join("lab.json")).map_err(missing)?;
        let state = serde_json::from_str(&text)
            .map_err(|e| LabError(format!("{}/lab.json is unreadable: {e}", dir.display())))?;
        Ok(Self { dir: dir.canonicalize().map_err(io(dir.display()))?, state })
    }

    /// The lab's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
    /// The names of the nodes.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &String> {
        self.state.ports.agent.keys()
    }
    /// The identity directory of the user `operator`.
    pub fn identity(&self, operator: &str) -> PathBuf {
        self.dir.parent().filter(|_| self.state.index > 0).unwrap_or(&self.dir).join(operator)
    }
    /// The databases that a client can write to.
    pub fn target(&self) -> Target {
        let State { options, ports, index, .. } = &self.state;
        let is_redis = options.engine.database() == DatabaseKind::Redis;
        let mut nodes = if is_redis { &ports.redis } else { &ports.postgres }.clone();
        nodes.retain(|node, _| !options.is_witness(node));
        let redis = options.engine.database().has_redis().then(|| RedisTarget {
            ports: nodes.iter().map(|(node, port)| (*port, ports.redis[node])).collect(),
            waits: is_redis && options.synchronous_standbys > 0 && options.nodes > 1,
            marker: format!("quorate:{}", layout::cluster_id(*index)),
        });
        Target { nodes, simulated: options.simulated, redis, password: self.password() }
    }
    /// The password of every database; `None` in a lab that trusts its clients.
    pub(super) fn password(&self) -> Option<String> {
        let file = self.state.options.is_private.then(|| self.identity(layout::PASSWORD))?;
        Some(os::read_text(file).ok()?.trim().into())
    }
    /// How clients find that password.
    pub fn login_hint(&self) -> Option<String> {
        let Options { is_private, simulated, engine, .. } = &self.state.options;
        let file = |name| self.identity(name).display().to_string();
        let variables = [
            (engine.database() != DatabaseKind::Redis)
                .then(|| format!(" PGPASSFILE={}", file(layout::PASSFILE))),
            (engine.database().has_redis())
                .then(|| format!(" REDISCLI_AUTH=$(cat {})", file(layout::PASSWORD))),
        ];
        (*is_private && !simulated)
            .then(|| format!("export{}", String::from_iter(variables.into_iter().flatten())))
    }
    /// TCP ports of the databases.
    pub fn postgres_ports(&self) -> &BTreeMap<String, u16> {
        &self.state.ports.postgres
    }

    /// Measures the baseline: one event on three unmanaged servers, with this lab's binaries.
    pub(super) async fn floor(
        &self,
        event: Event,
        workload: crate::workload::Workload,
    ) -> Result<Report, LabError> {
        let target = self.target();
        let settings = if target.simulated {
            String::new()
        } else {
            crate::workload::settings_of(&target).await?
        };
        let options = &self.state.options;
        baseline::once(
            &self.dir,
            options.postgres.as_deref(),
            self.state.user.clone(),
            event,
            workload,
            &settings,
        )
        .await
    }

    /// `host:port` of the HTTP health checks of `node`.
    pub fn http_address(&self, node: &str) -> Option<String> {
        self.state
            .ports
            .http
            .get(node)
            .filter(|_| self.state.options.engine != Engine::Sentinel)
            .map(|port| format!("127.0.0.1:{port}"))
    }

    pub(super) fn save(&self) -> Result<(), LabError> {
        let text =
            serde_json::to_string_pretty(&self.state).map_err(|e| LabError(e.to_string()))?;
        os::write_durably(&self.dir.join("lab.json"), &text).map_err(io("lab.json"))
    }

    pub(super) fn spawn(
        &self,
        environment: &[(&str, &str)],
        args: &[&str],
        input: Stdio,
        log: &str,
    ) -> Result<u32, LabError> {
        let program = &self.state.program;
        let log = self.dir.join(log);
        process::start(program, args, self.state.user.as_ref(), input, &log, environment)
            .map_err(io("starting a process"))
    }

    /// Starts the agent of `node`, unless it is running.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn start_agent(&mut self, node: &str) -> Result<(), LabError> {
        self.start_agent_in(&[], node)
    }

    /// Like `start_agent`, with extra environment variables that the agent's children inherit, for
    /// example to preload a library that injects disk faults.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn start_agent_in(
        &mut self,
        environment: &[(&str, &str)],
        node: &str,
    ) -> Result<(), LabError> {
        let node = self.known(node)?;
        if self.state.options.engine == Engine::Sentinel {
            self.start_supervised_redis(&node)?;
        }
        if self.agent_pid(&node).is_some() {
            return Ok(());
        }
        let config = self.dir.join(&node).join("agent.yaml").display().to_string();
        let arguments = ["agent", "--config", &config];
        let pid = match self.state.options.engine.supervisor() {
            Some(tool) => self.start_supervisor(tool, &node)?,
            None => {
                self.spawn(environment, &arguments, Stdio::null(), &format!("{node}/agent.log"))?
            }
        };
        self.state.agents.insert(node, pid);
        self.save()
    }

    fn known(&self, node: &str) -> Result<String, LabError> {
        if self.state.ports.agent.contains_key(node) {
            return Ok(node.to_owned());
        }
        let near = quorate_config::problem::nearest(node, self.nodes().map(String::as_str));
        let hint = near.map_or_else(String::new, |n| format!(" (did you mean {n:?}?)"));
        let known: Vec<_> = self.nodes().map(String::as_str).collect();
        Err(LabError(format!(
            "there is no node {node:?} in this lab; its nodes are {}{hint}",
            known.join(", ")
        )))
    }

    pub(super) fn data_dir(&self, node: &str) -> PathBuf {
        self.dir.join(node).join("data")
    }
    /// The directories that the node's server runs in, even if its data directory was renamed.
    fn folders(&self, node: &str) -> os::Folders {
        let recorded =
            quorate_fencing::managed_server::recorded(&self.dir.join(node).join("state"));
        let recorded = recorded.ok().flatten().map(|server| server.folder);
        os::FolderId::of(&self.data_dir(node)).into_iter().chain(recorded).collect()
    }
    fn agent_pid(&self, node: &str) -> Option<u32> {
        self.state.agents.get(node).copied().filter(|pid| process::is_own_process(*pid, &self.dir))
    }
    fn guard_pid(&self, node: &str) -> Option<u32> {
        let state = self.dir.join(node).join("state");
        let pid = std::fs::read_to_string(state.join("guard.pid")).ok()?.trim().parse().ok()?;
        process::is_own_process(pid, &self.dir).then_some(pid)
    }

    /// The database server of a lab with Redis alone is Redis.
    fn resolve(&self, what: What) -> What {
        let is_redis = self.state.options.engine.database() == DatabaseKind::Redis;
        if what == What::Postgres && is_redis { What::Redis } else { what }
    }

    pub(super) fn pids(&self, node: &str, what: What) -> Vec<u32> {
        let postgres = || {
            let data = self.data_dir(node);
            // The postmaster comes first, so that it cannot start new processes.
            let rest = os::processes_in(&self.folders(node));
            os::postmaster(&data).into_iter().chain(rest).collect::<Vec<_>>()
        };
        let redis = || os::processes_in(&self.redis_directories(node));
        match self.resolve(what) {
            What::Postgres => postgres(),
            What::Redis => redis(),
            What::Agent => self.agent_pid(node).into_iter().collect(),
            What::Host => self
                .agent_pid(node)
                .into_iter()
                .chain(self.guard_pid(node))
                .chain(postgres())
                .chain(redis())
                .collect(),
        }
    }

    /// Sends SIGKILL and returns the pids. `What::Postgres` kills only the postmaster, as in a
    /// crash; its backends then exit on their own.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn kill(&self, node: &str, what: What) -> Result<Vec<u32>, LabError> {
        let node = self.known(node)?;
        let pids = match self.resolve(what) {
            What::Redis => self.redis_pid(&node).into_iter().collect(),
            What::Postgres => os::postmaster(&self.data_dir(&node)).into_iter().collect(),
            What::Agent | What::Host => self.pids(&node, what),
        };
        if pids.is_empty() {
            return Err(LabError(format!("no such process is running on {node}")));
        }
        for pid in &pids {
            os::signal(*pid, Signal::KILL);
        }
        wait_gone(&pids, KILLED)?;
        Ok(pids)
    }

    /// Freezes (SIGSTOP) or resumes (SIGCONT) processes, and returns their pids.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn freeze(&self, node: &str, what: What, frozen: bool) -> Result<Vec<u32>, LabError> {
        let node = self.known(node)?;
        let mut pids = self.pids(&node, what);
        if !frozen && self.is_paused_by_guard(&node) {
            let server = self.pids(&node, What::Postgres);
            pids.retain(|pid| !server.contains(pid));
        }
        for pid in &pids {
            os::signal(*pid, if frozen { Signal::STOP } else { Signal::CONT });
        }
        Ok(pids)
    }

    /// Whether the node's lease has lapsed. Only its guard may then let the server continue.
    fn is_paused_by_guard(&self, node: &str) -> bool {
        let asked = guard::Guard::adopt(&self.dir.join(node).join("state"));
        asked.is_ok_and(|(_, armed)| armed.is_some_and(|armed| armed.until <= os::now()))
    }

    /// Partitions a node from the other nodes and the plane. Clients still reach its database.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn cut(&mut self, node: &str) -> Result<(), LabError> {
        let node = self.known(node)?;
        self.tell_net(&format!("cut {node}"))?;
        self.state.cut.push(node);
        self.save()
    }

    /// Stalls a node's replication connections, and no others.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn stall_replication(&self, node: &str) -> Result<(), LabError> {
        self.tell_net(&format!("stall {}", self.known(node)?))
    }

    /// Restores a node's network, resumes its frozen processes and restarts its agent if needed.
    ///
    /// # Errors
    /// [`LabError`].
    pub fn heal(&mut self, node: &str) -> Result<(), LabError> {
        let node = self.known(node)?;
        self.tell_net(&format!("heal {node}"))?;
        self.state.cut.retain(|n| *n != node);
        self.freeze(&node, What::Host, false)?;
        self.start_agent(&node)?;
        self.save()
    }

    pub(super) fn tell_net(&self, line: &str) -> Result<(), LabError> {
        if let Some(tool) =
            self.state.options.engine.supervisor().filter(|_| !line.starts_with("heal"))
        {
            return Err(LabError(format!(
                "a lab with {} cannot be partitioned; use freeze --what host",
                tool.name()
            )));
        }
        let failed =
            |e: std::io::Error| LabError(format!("the lab's network proxy does not respond: {e}"));
        let mut stream =
            std::os::unix::net::UnixStream::connect(net::socket(&self.dir)).map_err(failed)?;
        writeln!(stream, "{line}").map_err(failed)?;
        let mut answer = String::new();
        std::io::BufReader::new(stream).read_line(&mut answer).map(|_| ()).map_err(failed)
    }

    /// The current state of every node.
    pub fn status(&self) -> Vec<NodeState> {
        let node = |node: &String| {
            let data = self.data_dir(node);
            let is_redis = self.resolve(What::Postgres) == What::Redis;
            let postmaster = if is_redis { self.redis_pid(node) } else { os::postmaster(&data) };
            let role = match (postmaster, data.join("standby.signal").exists()) {
                _ if self.state.options.is_witness(node) => "witness",
                _ if is_redis => self.redis_role(node),
                (None, _) => "stopped",
                (Some(_), true) => "standby",
                (Some(_), false) => "primary",
            };
            NodeState {
                node_id: node.clone(),
                role: role.to_owned(),
                host: "127.0.0.1".to_owned(),
                postgres_port: self.state.ports.postgres[node],
                redis_port: self.redis_ports().get(node).copied(),
                sentinel_port: self.sentinel_ports().get(node).copied(),
                user: client::USER.to_owned(),
                agent_address: format!("127.0.0.1:{}", self.state.ports.agent[node]),
                http_address: self.http_address(node).unwrap_or_default(),
                pids: quorate_model::observation::Pids {
                    agent: self.agent_pid(node).unwrap_or(0),
                    guard: self.guard_pid(node),
                    postmaster,
                },
                cut: self.state.cut.contains(node),
            }
        };
        self.nodes().map(node).collect()
    }

    /// The last three lines of a process's log, for error messages.
    pub(crate) fn last_words(&self, log: &str) -> String {
        let text = std::fs::read_to_string(self.dir.join(log)).unwrap_or_default();
        text.lines()
            .rev()
            .take(3)
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// Requests an immediate shutdown of every server. A killed server would leak its shared memory
    /// segment, which nothing removes once the directory is gone. After 4,096 segments (SHMMNI), no
    /// database can start on the host.
    fn end_servers(&self) {
        let mut all = os::processes::working_below(&self.dir, "postgres");
        // A server on a detached volume cannot be found by path, only through its pid file.
        for server in self.nodes().filter_map(|n| os::postmaster(&self.data_dir(n))) {
            all.push(server);
            all.extend(os::processes::children(server));
        }
        let first = |pid: &&u32| os::processes::parent(**pid).is_none_or(|p| !all.contains(&p));
        all.iter().filter(first).for_each(|pid| os::signal(*pid, Signal::QUIT));
        all.iter().for_each(|pid| os::signal(*pid, Signal::CONT));
        // The caller kills whatever remains.
        let _ = wait_gone(&all, IMMEDIATE);
    }

    /// Stops every process of the lab and, unless `keep` is set, removes its directory.
    ///
    /// # Errors
    /// [`LabError`] when something survives.
    pub fn down(self, keep: bool) -> Result<(), LabError> {
        // The directory goes as a whole, and a survivor must not keep the rest running.
        let others: Vec<_> = self.others().into_iter().map(|other| other.down(true)).collect();
        let nodes: Vec<String> = self.nodes().cloned().collect();
        let mut pids: Vec<u32> = nodes.iter().flat_map(|n| self.pids(n, What::Agent)).collect();
        pids.extend((0..self.state.options.planes).filter_map(|index| self.pid_of_plane(index)));
        pids.extend(self.etcd_pid());
        pids.extend(self.pgbouncer_pid());
        pids.extend(self.state.net.filter(|pid| process::is_own_process(*pid, &self.dir)));
        // SIGKILL, unlike other signals, also terminates a frozen process.
        pids.extend(nodes.iter().filter_map(|n| self.guard_pid(n)));
        pids.iter().for_each(|pid| os::signal(*pid, Signal::KILL));
        self.end_servers();
        for node in &nodes {
            pids.extend(
                os::kill_all_in(
                    &self.redis_directories(node),
                    None,
                    os::now() + quorate_model::Span::secs(5),
                )
                .1,
            );
        }
        for node in &nodes {
            let server = os::postmaster(&self.data_dir(node)).and_then(os::Process::of);
            let until = os::now() + quorate_model::Span::secs(5);
            let (_, remaining) = os::kill_all_in(&self.folders(node), server, until);
            pids.extend(remaining);
            let _ = std::fs::remove_file(guard::socket(&self.dir.join(node).join("state")));
        }
        // Servers whose data directory was renamed or removed. All under this path are the lab's.
        let is_rogue = os::processes::working_below(&self.dir, "postgres");
        is_rogue.iter().for_each(|pid| os::signal(*pid, Signal::KILL));
        pids.extend(is_rogue);
        wait_gone(&pids, KILLED)?;
        others.into_iter().collect::<Result<(), _>>()?;
        if keep {
            let _ = std::fs::remove_file(self.dir.join("lab.json"));
            return Ok(());
        }
        std::fs::remove_dir_all(&self.dir).map_err(io(format!("removing {}", self.dir.display())))
    }
}

/// Fails if a program is missing, or if the options contradict each other.
fn check_options(options: &Options) -> Result<(), LabError> {
    if options.planes > 1 {
        crate::planes::etcd_program()?;
    }
    options.engine.check_programs(options.postgres.as_deref())?;
    options.check_active_active()?;
    if options.backups {
        crate::backups::check(options)?;
    }
    if options.pgbouncer {
        if options.simulated || !matches!(options.engine, Engine::Postgres | Engine::PostgresRedis)
        {
            return Err(LabError("PgBouncer needs a real PostgreSQL that agents run".into()));
        }
        crate::pgbouncer::program()?;
    }
    if options.engine.supervisor().is_some() && options.layout.is_some() {
        return Err(LabError("a layout needs quorate's agents, not Patroni or Sentinel".into()));
    }
    if options.engine.supervisor().is_some() && options.clusters > 1 {
        return Err(LabError("a lab with Patroni or Sentinel has one cluster".into()));
    }
    if let Some(tool) = options.engine.supervisor().filter(|_| options.is_private) {
        return Err(LabError(format!(
            "a lab with {} asks for no passwords, so every user of this machine can run \
                 programs through it. Hint: accept that with --trust",
            tool.name()
        )));
    }
    Ok(())
}

/// The ports of each cluster, and the blocks that reserve them until its processes start.
fn reserve_ports(
    options: &Options,
    nodes: &[String],
) -> Result<(Vec<Block>, Vec<Ports>), LabError> {
    let mut blocks = vec![];
    let mut ports = Vec::<Ports>::new();
    for _ in 0..options.clusters {
        let mut block = Block::reserve().map_err(io("no free ports"))?;
        let mut own = Ports::find(&mut block, nodes).map_err(io("no free ports"))?;
        match ports.first() {
            Some(first) => own.use_planes_of(first),
            None => own
                .add_planes(&mut block, options.planes, options.engine == Engine::Patroni)
                .map_err(io("no free ports"))?,
        }
        if options.engine.database().has_redis() {
            own.add_redis(&mut block).map_err(io("no free ports"))?;
        }
        own.pgbouncer =
            options.pgbouncer.then(|| block.take()).transpose().map_err(io("no free ports"))?;
        own.link_planes(&mut block).map_err(io("no free ports"))?;
        let options = options.of_cluster(ports.len());
        own.place_links(&options);
        own.link_peer(&mut block, &options).map_err(io("no free ports"))?;
        blocks.push(block);
        ports.push(own);
    }
    Ok((blocks, ports))
}

/// How long to wait for a killed process to exit.
pub(super) const KILLED: Duration = Duration::from_secs(5);
/// In an immediate shutdown, PostgreSQL sends SIGKILL to its children after 5 s.
const IMMEDIATE: Duration = Duration::from_secs(6);

pub(super) fn wait_gone(pids: &[u32], limit: Duration) -> Result<(), LabError> {
    let until = Instant::now() + limit;
    while let Some(pid) = pids.iter().find(|pid| os::runs(**pid)) {
        if Instant::now() > until {
            return Err(LabError(format!("process {pid} did not exit")));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}
