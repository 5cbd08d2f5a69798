//! The adapter for Redis and Valkey.
//!
//! The server always starts as a replica of an address where nothing listens. So it is read-only
//! until its node holds the lease, and no replica can copy its possibly empty data. A primary is
//! demoted the same way, without a restart, which keeps its data and fixes its final offset.
//!
//! `Driver` pursues one goal at a time. `server` starts the process, `roles` changes its role,
//! `poll` turns `INFO` into observations, `lineage` gives the data a position, and `diverged` saves
//! data that a full synchronisation would overwrite. `fitness` checks the server's own configuration.
//! `unmanaged` deals with a server before its adoption and after its release.
//!
//! The client is `quorate_wire::redis`. This crate never decides a role: that is its goal.

mod busy;
pub mod clients;
pub mod commands;
pub mod database;
mod diverged;
mod fitness;
mod lineage;
mod log_errors;
mod poll;
mod refusals;
mod retries;
mod roles;
mod server;
pub mod tls;
pub mod unmanaged;
mod users;
pub mod vitals;

pub use server::find_program;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_adapter::acceptance::Acceptance;
use quorate_adapter::background::Proving;
use quorate_adapter::{Asked, ONE_WRITER, PeerReports, Port, Seen};
use quorate_config::AgentConfig;
use quorate_config::redis::RedisConfig;
use quorate_config::secret::Secret;
use quorate_fencing::demotion::{self, Demoter, NOWHERE, Target};
use quorate_fencing::managed_server::ManagedServer;
use quorate_lease::Terms;
use quorate_machine::{Goal, Manner, Resource};
use quorate_model::message::{Kind, Message, message};
use quorate_model::observation::{Found, ResourceFacts, ResourceState, Setback, StopEvidence};
use quorate_model::topology::Node;
use quorate_model::{DatabaseKind, NodeId, Span, Timestamp};
use quorate_os as os;
use quorate_wire::redis::{ClientTls, Connection, Error, Info, Login};
use secrecy::ExposeSecret as _;
use tokio::sync::{mpsc, watch};

use lineage::Lineage;

const PROMOTE: [&str; 3] = ["REPLICAOF", "NO", "ONE"];
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The same while the goal is not reached, or a replica is catching up.
const POLL_SOON: Duration = Duration::from_millis(10);
const KILL_MAX: Span = Span::secs(10);
/// How many deviations are reported.
const FOUND_MAX: usize = 8;

fn is_detached(info: &Info) -> bool {
    info.upstream() == Some(NOWHERE)
}

/// Another data node's server.
#[derive(Clone, Debug)]
struct Peer {
    /// The `host:port` at which this node reaches it.
    route: String,
    /// The host and port by which a primary lists it.
    announced: (String, u16),
    node: Node,
}

/// What the adapter needs to run one server.
#[derive(Clone, Debug)]
struct Setup {
    pub config: RedisConfig,
    program: PathBuf,
    login: Login,
    node: Node,
    peers: BTreeMap<NodeId, Peer>,
    /// The key that write checks set.
    marker: String,
    lease: Span,
    pub state_dir: PathBuf,
    managed: ManagedServer,
    demoter: Demoter,
    writes: quorate_adapter::write_log::WriteLog,
    copies: quorate_adapter::copy_rule::CopyRule,
}

/// The credentials for the local server and for its peers.
///
/// # Errors
/// A message, if the password file cannot be used.
pub fn login(config: &RedisConfig) -> Result<Login, String> {
    let read = |file: &PathBuf| quorate_os::secrets::read_local(&Secret::File(file.clone()));
    let tls = config.tls.clone();
    Ok(Login {
        user: config.user.clone(),
        password: config.password_file.as_ref().and_then(read).transpose()?,
        tls: tls.map(|tls| ClientTls { ca: Some(tls.ca), identity: Some((tls.cert, tls.key)) }),
    })
}

impl Setup {
    /// Finds the program, reads the password and creates the data directory.
    ///
    /// # Errors
    /// A message, if one of these fails.
    fn new(
        agent: &AgentConfig,
        config: &RedisConfig,
        server: ManagedServer,
    ) -> Result<Self, String> {
        let peer = |node: &Node| {
            let route = agent.routes.get(&node.node_id)?.redis.clone();
            let announced = (node.hostname.clone(), node.redis_port?);
            Some((node.node_id.clone(), Peer { route, announced, node: node.clone() }))
        };
        if server.missing_volume().is_none() {
            server::create_data_dir(&config.data_dir)
                .map_err(|e| format!("cannot create {}: {e}", config.data_dir.display()))?;
        }
        let login = login(config)?;
        let demoter = Demoter::start().map_err(|e| format!("cannot start a thread: {e}"))?;
        demoter.set_target(Target {
            socket: config.socket.clone(),
            user: login.user.clone(),
            password: login.password.as_ref().map(|password| password.expose_secret().into()),
            lead: Terms::for_duration(agent.cluster.lease).demotion_time(),
            max_pause: agent.max_pause().map_err(|problem| problem.to_string())?,
        });
        Ok(Self {
            config: config.clone(),
            program: find_program(config.program.as_deref())?,
            login,
            demoter,
            node: agent.node.clone(),
            peers: agent.cluster.data_nodes().filter_map(peer).collect(),
            marker: format!("quorate:{}", agent.cluster.cluster_id),
            lease: agent.cluster.lease,
            state_dir: agent.state_dir.clone(),
            managed: server,
            copies: Default::default(),
            writes: Default::default(),
        })
    }

    /// The other data nodes.
    fn peers(&self) -> impl Iterator<Item = &NodeId> {
        self.peers.keys()
    }
}

fn lineage_file(config: &RedisConfig) -> PathBuf {
    config.data_dir.join("quorate.json")
}

/// Whether an agent has managed the data in this server's directory.
fn was_managed(config: &RedisConfig) -> bool {
    lineage_file(config).exists()
}

/// Makes this node's server read-only, after its agent and guard both died. It is killed only if it
/// does not respond, because its data is in memory.
async fn demote_unguarded(config: &RedisConfig, managed: &ManagedServer) {
    demote_in(config, managed.folders(), managed.server().map(|server| server.process)).await;
}

/// The same for any server in the data directory, when the record is unreadable.
async fn demote_unrecorded(config: &RedisConfig) {
    demote_in(config, os::FolderId::of(&config.data_dir).ok().into_iter().collect(), None).await;
}

async fn demote_in(config: &RedisConfig, directories: os::Folders, process: Option<os::Process>) {
    let is_unrecorded = || was_managed(config) && !os::processes_in(&directories).is_empty();
    if !process.is_some_and(|process| process.still_runs()) && !is_unrecorded() {
        return;
    }
    let demote = async {
        let mut connection = Connection::unix(&config.socket, &login(config)?).await?;
        if connection.info().await?.is_primary() {
            demotion::demote(&mut connection).await?;
            tracing::warn!("demoted a Redis primary that had no guard");
        }
        Ok::<(), String>(())
    };
    if let Err(why) = demote.await {
        let (killed, left) = os::kill_all_in(&directories, process, os::now() + KILL_MAX);
        tracing::warn!(killed, ?left, "cannot check the role of a Redis that has no guard: {why}");
    }
}

/// How far the goal is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Reached,
    /// The server is still loading its data.
    Waiting,
}

type Done<T = Progress> = Result<T, Message>;

/// The connections to the local server, opened when needed.
#[derive(Default)]
struct Connections {
    control: Option<Connection>,
    /// A write waits while clients are paused, and would hold up the commands behind it.
    writer: Option<Connection>,
}

/// The node that the server was last pointed at.
struct Following {
    node: NodeId,
    /// `None` at its plain port.
    tls_port: Option<u16>,
    since: Timestamp,
    /// The link to it has been up.
    was_linked: bool,
}

struct Driver {
    setup: Setup,
    out: mpsc::Sender<Seen>,
    peer_reports: watch::Receiver<PeerReports>,
    acceptance: watch::Receiver<Acceptance>,
    /// The server's PID, and whether it has exited.
    process: Option<(u32, watch::Receiver<bool>)>,
    connections: Connections,
    lineage: Lineage,
    following: Option<Following>,
    full_syncs: retries::FullSyncs,
    starts: retries::Starts,
    fitness: fitness::Fitness,
    busy: busy::Busy,
    client_writes: refusals::ClientWrites,
    log_errors: log_errors::LogErrors,
    /// The `run_id` of the server that last answered.
    last_run: Option<String>,
    /// See [`server::Spawned`].
    owes_append_only: bool,
    /// `CLIENT PAUSE` may be in effect.
    paused: bool,
    /// Since when test writes have failed for a cause on this host.
    failing_since: Option<Timestamp>,
    /// When the offset last changed.
    advanced: Timestamp,
    resource: Resource,
    facts: ResourceFacts,
}

/// Runs the adapter until the runtime closes its channels.
async fn run(setup: Setup, mut port: Port) {
    // Without the file the data has no position, so it is saved and replaced, and never promoted.
    let saved = quorate_config::read_state::<Lineage>(&lineage_file(&setup.config));
    let is_unknown = saved.as_ref().inspect_err(|problem| tracing::error!("{problem}")).is_err();
    let lineage = saved.ok().flatten().unwrap_or_default();
    let recorded = setup.managed.server().map(|server| server.process).filter(|p| p.still_runs());
    // Until it answers, a server that the last agent promoted counts as writable.
    let writable = recorded.is_some() && (is_unknown || lineage.is_in_term());
    let resource = Resource { writable, ..Resource::default() };
    let mut driver = Driver {
        process: recorded.and_then(|process| Some((process.pid, os::watch_exit(process.pid)?))),
        setup,
        out: port.seen,
        peer_reports: port.peer_reports,
        acceptance: port.acceptance,
        connections: Connections::default(),
        lineage,
        following: None,
        full_syncs: Default::default(),
        starts: Default::default(),
        owes_append_only: false,
        paused: false,
        fitness: fitness::Fitness::default(),
        busy: Default::default(),
        client_writes: Default::default(),
        log_errors: Default::default(),
        last_run: None,
        failing_since: None,
        advanced: os::now(),
        resource,
        facts: ResourceFacts {
            kind: DatabaseKind::Redis.word().into(),
            since: os::wall(),
            ..ResourceFacts::default()
        },
    };
    loop {
        let (id, goal) = port.goal.borrow_and_update().clone();
        tokio::select! {
            biased;
            changed = port.goal.changed() => if changed.is_err() { return },
            () = driver.pursue(id, &goal, &mut port.asked) => {}
        }
    }
}

impl Driver {
    async fn pursue(&mut self, id: u64, goal: &Goal, asked: &mut Asked) {
        let mut proving: Option<Proving> = None;
        self.resource.failure.clear();
        loop {
            let done = if id > 0 { self.reach(goal).await } else { self.watch().await };
            let pause = self.note_progress(id, done);
            self.publish().await;
            if self.process.is_none() {
                self.check_files().await;
            }
            let proves = proving.is_none() && self.resource.writable;
            tokio::select! {
                biased;
                () = exited(self.process.as_ref()) => {
                    if let Err(why) = self.kill("found dead") {
                        self.facts.trouble = why;
                    }
                    let why = self.note_exit();
                    if self.starts.failure().is_some() {
                        self.note_progress(id, Err(why));
                    }
                    self.publish().await;
                }
                Ok(()) = asked.prove.changed(), if proves => if let Goal::Primary { epoch, .. } = goal {
                    let asked = asked.prove.borrow_and_update().clone();
                    let write = poll::prove(self.setup.clone(), self.facts.position.timeline);
                    proving = Some(Proving::begin(&mut self.facts, *epoch, asked, write));
                },
                result = Proving::end(&mut proving) => if let Some(proof) = proving.take() {
                    proof.note(&mut self.facts, result);
                },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Records the result of one attempt, and returns the time until the next.
    fn note_progress(&mut self, id: u64, done: Done) -> Duration {
        match done {
            Ok(progress) => {
                self.resource.failure.clear();
                // A server that is loading may yet exit as it did before.
                if progress == Progress::Reached || self.starts.failure().is_none() {
                    (self.facts.trouble, self.facts.setback) = (Message::default(), None);
                }
                if progress == Progress::Reached {
                    self.resource.settled = id;
                }
                let is_new = |f: &Following| os::now().since(f.since) < Span::secs(1);
                let connects = self.following.as_ref().is_some_and(|f| !f.was_linked && is_new(f));
                if connects || progress == Progress::Waiting && id > 0 {
                    POLL_SOON
                } else {
                    POLL_INTERVAL
                }
            }
            Err(why) => {
                let setback = Setback::after(self.facts.setback.take(), &why, os::wall());
                let pauses = if self.resource.writable { 1 } else { setback.pauses() };
                self.facts.setback = Some(setback);
                self.facts.trouble.clone_from(&why);
                self.resource.failure = why.into();
                POLL_INTERVAL * pauses
            }
        }
    }

    async fn reach(&mut self, goal: &Goal) -> Done {
        match goal {
            Goal::Stopped(Manner::Kill) => self.fence().await,
            Goal::Stopped(Manner::Graceful) => self.shut_down().await,
            Goal::HandOver { successor } => self.hand_over(successor).await,
            Goal::Standby { upstream, may_init } => {
                self.stand_by(upstream.as_ref(), *may_init).await
            }
            Goal::Primary { epoch, .. } => self.serve(*epoch).await,
            Goal::Sharing { .. } => Err(ONE_WRITER.into()),
        }
    }

    /// Observes a server that an earlier agent process started, until there is a goal.
    async fn watch(&mut self) -> Done {
        if self.process.is_some() {
            self.poll().await?;
        // Any other server waits for its adoption.
        } else if was_managed(&self.setup.config) || self.setup.managed.server().is_some() {
            self.kill("found dead")?;
        }
        Ok(Progress::Waiting)
    }

    /// Runs a command on the local server.
    async fn call<T: redis::FromRedisValue>(&mut self, words: &[&str]) -> Result<T, Error> {
        call_on(&mut self.connections.control, &self.setup, words).await
    }

    /// Starts the server unless it is running, and waits until it accepts connections.
    async fn start(&mut self) -> Done<()> {
        if self.process.is_some() {
            return Ok(());
        }
        if let Some(volume) = self.setup.managed.missing_volume() {
            return Err(message!("{} is not mounted, so Redis is not started", volume.display()));
        }
        // A child that was saving a snapshot outlives a killed server.
        self.kill("found dead")?;
        if let Some(pause) = self.starts.pause(os::now()) {
            tokio::time::sleep(pause.std()).await;
        }
        self.starts.logged = server::log_file(&self.setup).metadata().map_or(0, |file| file.len());
        if let Some(saved) = server::save_rewritten(&self.setup.state_dir)? {
            let what = "CONFIG REWRITE had written to the agent's own configuration file";
            let done = format!("moved it to {}; copy your changes from there", saved.display());
            self.found(what.into(), done);
        }
        let server::Spawned { pid, owes_append_only } =
            server::spawn(&self.setup).map_err(|e| format!("cannot start Redis: {e}"))?;
        self.owes_append_only = owes_append_only;
        self.process = os::watch_exit(pid).map(|exited| (pid, exited));
        self.starts.note_start(os::now());
        // `serve` saves the record again, and fails if it cannot.
        let _ = self.setup.managed.note(pid);
        (self.resource.stopped, self.resource.ended) = (None, false);
        self.set_state(ResourceState::Starting);
        let until = os::now() + Span::secs(5);
        while os::runs(pid) {
            match self.call::<String>(&["PING"]).await {
                Err(Error::Unreachable(_)) if os::now() < until => {
                    tokio::time::sleep(POLL_SOON).await
                }
                _ => {
                    // The replicas need the port after a promotion. A replica's own attempt reports a failure.
                    let _ = self.required_tls().await;
                    return Ok(());
                }
            }
        }
        self.kill("found dead")?;
        Err(self.note_exit())
    }

    /// Counts an exit soon after a start, and returns what the server has logged about it.
    fn note_exit(&mut self) -> Message {
        let output = os::end_of(&server::log_file(&self.setup), self.starts.logged);
        let error =
            server::config_error(&output).unwrap_or_else(|| log_errors::last_words(&output));
        let why = message!("Redis exited at startup").because(error).of_kind(Kind::NotStarted);
        self.starts.note_exit(os::now(), &why);
        why
    }

    /// Kills what is left of the server, and records the evidence.
    fn kill(&mut self, how: &str) -> Done {
        if self.process.take().is_none()
            && self.resource.stopped.is_some()
            && self.setup.managed.is_gone().is_some()
        {
            return Ok(Progress::Reached);
        }
        (self.connections, self.following, self.paused) = (Connections::default(), None, false);
        let stopped = self.setup.managed.kill(os::now() + KILL_MAX)?;
        let newest = self.lineage.newest_timeline();
        let evidence = StopEvidence {
            at: os::wall(),
            how: if newest == 0 { StopEvidence::NOTHING } else { how }.into(),
            killed: stopped.killed,
            remaining: 0,
            final_position: self.resource.demoted,
            checked: stopped.checked,
        };
        // What the next start loads is unknown, so there is no position.
        self.resource = Resource {
            settled: self.resource.settled,
            ended: true,
            stopped: Some(evidence.clone()),
            newest_timeline: Some(newest),
            receives_no_wal: true,
            restarted: true,
            ..Resource::default()
        };
        self.facts = ResourceFacts {
            kind: std::mem::take(&mut self.facts.kind),
            version: std::mem::take(&mut self.facts.version),
            state: ResourceState::Stopped(evidence),
            since: os::wall(),
            position: self.facts.position,
            setback: self.facts.setback.take(),
            start_problem: self.facts.start_problem.take(),
            found: std::mem::take(&mut self.facts.found),
            events: std::mem::take(&mut self.facts.events),
            restarted: true,
            ..ResourceFacts::default()
        };
        Ok(Progress::Reached)
    }

    /// Changes the lineage, and saves it before the change takes effect.
    fn update_lineage(&mut self, change: impl FnOnce(&mut Lineage)) -> Done<()> {
        let mut next = self.lineage.clone();
        change(&mut next);
        if next != self.lineage {
            let file = lineage_file(&self.setup.config);
            let text = serde_json::to_string(&next).map_err(|e| e.to_string())?;
            os::write_durably(&file, text)
                .map_err(|e| format!("cannot write {}: {e}", file.display()))?;
            self.lineage = next;
        }
        Ok(())
    }

    fn set_state(&mut self, state: ResourceState) {
        if self.facts.state.word() != state.word() {
            self.facts.since = os::wall();
        }
        self.facts.state = state;
    }

    fn found(&mut self, what: String, done: String) {
        tracing::warn!("{what}: {done}");
        self.facts.found.push(Found {
            at: os::wall(),
            what: what.into(),
            done,
            diverged: None,
            saved_in: None,
        });
        self.facts.found.drain(..self.facts.found.len().saturating_sub(FOUND_MAX));
    }

    async fn publish(&mut self) {
        // A switchover's pause is no failure.
        if !self.resource.writable || self.paused {
            self.setup.writes.close();
            self.busy = Default::default();
        }
        self.busy.check(&self.setup, self.facts.position.timeline).await;
        let cause =
            self.busy.cause(os::now()).filter(|_| self.facts.state == ResourceState::Primary);
        self.facts.busy = cause.is_some();
        if let Some(cause) = cause {
            self.facts.refuses = cause.into();
        }
        (self.facts.disk_free, self.facts.disk_total) = os::disk(&self.setup.config.data_dir);
        let pid = self.process.as_ref().map(|(pid, _)| *pid);
        // The send fails only while the agent is exiting.
        let _ = self
            .out
            .send(Seen::Now(Box::new((self.resource.clone(), self.facts.clone(), pid))))
            .await;
    }
}

/// Runs a command on a connection to the local server. Only a connection that answered is kept.
async fn call_on<T: redis::FromRedisValue>(
    kept: &mut Option<Connection>,
    setup: &Setup,
    words: &[&str],
) -> Result<T, Error> {
    // A client may have closed the kept connection with CLIENT KILL. Every command can be repeated.
    let promotes = words == PROMOTE;
    let reused = kept.is_some();
    for is_last in [!reused, true] {
        let began = os::now();
        let mut connection = match kept.take() {
            Some(connection) => connection,
            None => Connection::unix(&setup.config.socket, &setup.login).await?,
        };
        // A demotion closes the connections that are open by now, so no promotion can follow it.
        if promotes && !setup.demoter.is_pending() {
            return Err(Error::Refused("the lease is about to expire".into()));
        }
        match connection.call(words).await {
            Err(Error::Unreachable(_))
                if !is_last && os::now().since(began) < Span::millis(100) => {}
            result => {
                *kept = (!matches!(result, Err(Error::Unreachable(_)))).then_some(connection);
                return result;
            }
        }
    }
    Err(Error::Unreachable("the connection was closed".into()))
}

async fn exited(process: Option<&(u32, watch::Receiver<bool>)>) {
    match process {
        Some((_, exited)) => _ = exited.clone().wait_for(|exited| *exited).await,
        None => std::future::pending().await,
    }
}
