//! The adapter for PostgreSQL 13 to 18: brings the local server to the requested state, monitors
//! it, and reports to the agent.
//!
//! `run` builds a `Driver` from a `Setup`. The driver receives each `Goal` (stopped, standby or
//! primary) through a `Port`, works until it is reached, and then polls the server. It sends every
//! result back as `Seen`. A new goal cancels the work on the previous one.
//!
//! `Driver` has only the steps that start, stop or poll the server, or that join several topics. Each
//! topic's state has its own type, which borrows the `Setup`, the `Connection` and the `Report`.
//!
//! The server is never writable unless the goal is `Primary`: it always starts as a standby, and
//! only a promotion makes it writable. A postmaster exit is detected immediately through a pidfd,
//! without waiting for the next poll.
//!
//! Sessions and SQL are in `quorate_pgclient`, and files and programs in `quorate_pgdata`. This crate decides what to do
//! with them. It never decides a role: that is its goal.

pub mod archive;
pub mod backup;
pub mod client_errors;
mod connection;
pub mod database;
pub mod host_needs;
pub mod lifecycle;
pub mod logical;
pub mod monitor;
mod parts;
pub mod rebuild;
pub mod replication;
mod report;
pub mod settings;
pub mod tls;
pub mod unlogged;
pub mod upgrade;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_adapter::background::{Checkpointing, Proving};
use quorate_adapter::write_log::WriteLog;
use quorate_adapter::{Asked, ONE_WRITER, Port, Rest, Seen};
use quorate_config::agent::{PostgresConfig, Route};
use quorate_fencing::managed_server::ManagedServer;
use quorate_machine::{Goal, Manner, Restore};
use quorate_model::message::Message;
use quorate_model::observation::{Blocked, ResourceState, Setback};
use quorate_model::record::shape;
use quorate_model::topology::Unsynchronised;
use quorate_model::{NodeId, Span, SyncSet};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgdata as pgdata;
use quorate_pgdata::directory;
use quorate_pgdata::programs::Programs;
use tokio::sync::watch;

use connection::Connection;
use monitor::intervals::POLL_INTERVAL;
use monitor::liveness::WriteChecks;
use monitor::progress::Progress;
use monitor::readiness::PeerProbes;
use monitor::server_log;
use parts::{
    Archiving, DataState, Downstream, HealthChecks, ServerProcess, SettingsState, UpstreamLink,
};
use report::Report;

/// A server that ran this long before exiting is not in a crash loop.
const CRASH_LOOP_WINDOW: Span = Span::secs(60);
/// The initial delay before a failed attempt is retried.
const RETRY: Duration = Duration::from_millis(300);
/// Time allowed for a fast shutdown before an immediate shutdown is requested.
const FAST_STOP_MAX: Span = Span::secs(15);
/// Time allowed for an immediate shutdown before all processes are killed.
const IMMEDIATE_STOP_MAX: Span = Span::secs(2);
/// A standby that has not streamed for this long checks whether its upstream still has the WAL.
const STREAMING_STALL_MAX: Span = Span::secs(3);
/// Time allowed for a promotion before it counts as failed.
const PROMOTE_MAX: Span = Span::secs(30);

/// The adapter's configuration.
#[derive(Clone, Debug)]
struct Setup {
    /// The id of the node that this agent runs on.
    me: NodeId,
    /// Its region.
    region: String,
    /// The local PostgreSQL instance.
    config: PostgresConfig,
    /// The PostgreSQL binaries.
    programs: Programs,
    /// The address of each peer's database.
    routes: BTreeMap<NodeId, Route>,
    /// The directory for the adapter's persistent state.
    state_dir: PathBuf,
    /// Whose commits the policy exempts from waiting for a synchronous standby.
    unsynchronised: Unsynchronised,
    /// The synchronous standbys to use if this node becomes primary; written before any promotion.
    default_sync: Vec<NodeId>,
    /// How many of them must acknowledge each commit.
    synchronous_standbys: usize,
    /// Identifies the server processes that belong to this node.
    ours: ManagedServer,
    /// Time between two write-path checks.
    write_checks: WriteChecks,
    /// Whether standbys hold copies of the logical slots, once there is one.
    keeps_slots: bool,
}

/// Why a goal could not be reached.
#[derive(Debug)]
struct Failed(Message);

impl Failed {
    fn new(why: impl Into<Message>) -> Self {
        Self(why.into())
    }
}

impl<E: std::error::Error> From<E> for Failed {
    fn from(error: E) -> Self {
        Failed::new(error.to_string())
    }
}
type Done = Result<(), Failed>;

/// How far a successful attempt has got.
enum Reached {
    Goal,
    /// The next attempt starts the rebuilt server.
    Rebuilt,
}

fn failed<T>(why: impl Into<Message>) -> Result<T, Failed> {
    Err(Failed(why.into()))
}

struct Driver {
    setup: Setup,
    out: tokio::sync::mpsc::Sender<Seen>,
    connection: Connection,
    report: Report,
    rest: Rest,
    server: ServerProcess,
    upstream: UpstreamLink,
    downstream: Downstream,
    data: DataState,
    rebuilds: rebuild::state::Rebuilds,
    settings: SettingsState,
    archiving: Archiving,
    checks: HealthChecks,
    backup: tokio::sync::watch::Receiver<Option<quorate_model::backup::BackupSettings>>,
    restore: watch::Receiver<Restore>,
    last_wal: watch::Receiver<quorate_adapter::last_wal::LastWal>,
    discards_unlogged: watch::Receiver<bool>,
}

/// What the adapter shares with the agent's main loop, which cannot wait for its reports.
#[derive(Clone, Default)]
struct Shared {
    progress: Progress,
    writes: WriteLog,
    copies: quorate_adapter::copy_rule::CopyRule,
    busy_peers: replication::busy_upstream::BusyPeers,
}

async fn run_sharing(setup: Setup, mut port: Port, shared: Shared) {
    let checks = HealthChecks::start(&setup, &port.rest);
    let mut driver = Driver {
        report: Report::new(),
        connection: Connection::new(setup.config.clone(), checks.liveness.last_login.clone()),
        server: ServerProcess { since: os::now(), ..ServerProcess::default() },
        upstream: UpstreamLink::default(),
        downstream: Downstream::new(default_sync(&setup), port.words),
        data: DataState::new(port.data),
        rebuilds: Default::default(),
        settings: SettingsState::default(),
        archiving: Archiving::default(),
        checks,
        setup,
        out: port.seen,
        rest: port.rest,
        backup: port.backup,
        restore: port.restore,
        last_wal: port.last_wal,
        discards_unlogged: port.discards_unlogged,
    };
    driver.checks.liveness.progress = shared.progress;
    driver.checks.test_writer.log = shared.writes;
    driver.rebuilds.rule = shared.copies;
    driver.upstream.busy_peers = shared.busy_peers;
    driver.archiving.archive = archive::Archive::recall(&driver.setup, &mut driver.report);
    driver.settings.monitor.reloaded = Some(port.unsynchronised);
    driver.settings.monitor.recall(&driver.setup);
    driver.checks.unlogged = unlogged::Surveyor::recall(&driver.setup.state_dir);
    // If the server is already running, ignore what its logs contain so far.
    driver.server.starting.log = server_log::ends(&driver.setup);
    driver.upstream.probes = PeerProbes::start(&driver.setup);
    // These outlive the goal: a change of the synchronous set is a new goal, and must not cancel a
    // checkpoint or a test write that an operator is waiting for.
    let mut checkpointing: Option<Checkpointing> = None;
    let mut proving: Option<Proving> = None;
    loop {
        let (id, goal) = port.goal.borrow_and_update().clone();
        if id == 0 {
            if port.goal.changed().await.is_err() {
                return;
            }
            continue;
        }
        tokio::select! {
            biased;
            changed = port.goal.changed() => if changed.is_err() { return },
            () = driver.pursue(id, &goal, &mut port.asked, &mut checkpointing, &mut proving) => {}
        }
    }
}

fn default_sync(setup: &Setup) -> SyncSet {
    let members: quorate_model::Members =
        setup.default_sync.iter().map(|n| quorate_model::Member::new(n.clone(), "")).collect();
    let k = setup.synchronous_standbys.min(members.len());
    SyncSet { members, k }
}

impl ServerProcess {
    /// Records that a standby exited unexpectedly.
    fn record_early_exit(&self, setup: &Setup, before: Option<Setback>) -> Setback {
        let why = self.crash_cause(setup).unwrap_or_else(|| "cause unknown".into());
        let what = format!("the server exits soon after each start: {why}");
        Setback::after(before, &what, os::wall())
    }
}

impl Driver {
    /// Reaches the goal and then monitors the server, until a new goal cancels this future.
    async fn pursue(
        &mut self,
        id: u64,
        goal: &Goal,
        asked: &mut Asked,
        checkpointing: &mut Option<Checkpointing>,
        proving: &mut Option<Proving>,
    ) {
        // Set while a standby keeps exiting soon after each start.
        let mut short_lived: Option<Setback> = None;
        self.report.resource.failure.clear();
        self.report.facts.setback = None;
        self.report.resource.deaf = false;
        loop {
            self.rest.note(false);
            match self.reach(goal).await {
                Ok(Reached::Goal) => {
                    self.report.resource.settled = id;
                    self.report.facts.trouble.clear();
                    self.report.facts.setback = short_lived.clone().filter(|s| s.times > 1);
                    self.report.resource.failure.clear();
                    // Report without another poll: the state is fresh, and a failover is waiting.
                    self.tell().await;
                }
                Ok(Reached::Rebuilt) => {
                    self.report.facts.setback = None;
                    self.wait_to_retry(goal, "rebuilt; starting again".into()).await;
                    continue;
                }
                Err(failure) => {
                    let is_repeated = shape(&self.report.resource.failure) == shape(&failure.0);
                    if !is_repeated {
                        tracing::warn!("the server cannot {}: {}", goal.words(), failure.0);
                    }
                    let before = self.report.facts.setback.take();
                    self.report.facts.setback =
                        Some(Setback::after(before, &failure.0, os::wall()));
                    self.wait_to_retry(goal, failure.0).await;
                    continue;
                }
            }
            if matches!(goal, Goal::Standby { .. } | Goal::Primary { .. })
                && self.server.exit.is_some()
            {
                self.inspect().await;
            }
            self.tell().await;
            self.checks.poll_quickly();
            let reached = os::now();
            let mut restore = self.restore.clone();
            loop {
                tokio::select! {
                    biased;
                    () = exited(self.server.exit.as_ref()) => {
                        self.note_death(goal).await;
                        self.tell().await;
                        match goal {
                            // Restart a standby, but not a primary, which must win a new epoch
                            // first.
                            Goal::Standby { .. } => {
                                let asked = pgdata::control::ended_cleanly(&self.setup.config.data_dir);
                                if asked || os::now().since(reached) >= CRASH_LOOP_WINDOW {
                                    short_lived = None;
                                }
                                if !asked {
                                    short_lived = Some(self.server.record_early_exit(&self.setup, short_lived.take()));
                                }
                                let pauses = short_lived.as_ref().map_or(1, Setback::pauses);
                                self.report.facts.setback = short_lived.clone().filter(|s| s.times > 1);
                                self.tell().await;
                                tokio::time::sleep(Duration::from_millis(200) * pauses).await;
                                break;
                            }
                            Goal::Primary { .. } | Goal::Sharing { .. } | Goal::Stopped(_) | Goal::HandOver { .. } => {}
                        }
                    }
                    Ok(()) = restore.changed(), if matches!(goal, Goal::Standby { .. }) => {
                        if let Err(Failed(why)) = self.prepare_for_unlogged().await {
                            tracing::warn!("cannot prepare for the unlogged tables: {why}");
                        }
                    }
                    changed = asked.checkpoint.changed(), if checkpointing.is_none() => {
                        if changed.is_ok() && matches!(goal, Goal::Primary { .. }) {
                            let step = asked.checkpoint.borrow_and_update().clone();
                            let config = self.setup.config.clone();
                            // Meanwhile, test whether this node could follow the next primary.
                            let tries = self.upstream.probes.clone().try_now();
                            let surveyor = self.checks.unlogged.clone();
                            let next_start = self.checks.next_start.clone();
                            let write = async move {
                                let write = async {
                                    let session = Session::connect(&config).await?;
                                    session.execute_unbounded("CHECKPOINT").await
                                };
                                let written = tokio::join!(write, tries, Box::pin(next_start.rehearse())).0;
                                // The plane checks the plan once more, with these tables and the slots.
                                surveyor.survey(config, true).await;
                                written
                            };
                            *checkpointing = Some(Checkpointing::begin(&mut self.report.facts, step, write));
                            self.tell().await;
                        }
                    }
                    failure = Checkpointing::end(checkpointing) => {
                        if let Some(ended) = checkpointing.take() {
                            ended.note(&mut self.report.facts, failure);
                            let _ = self.list_slots(true).await;
                            self.tell().await;
                        }
                    }
                    changed = asked.prove.changed(), if proving.is_none() => {
                        if changed.is_ok() && let Goal::Primary { epoch, .. } = goal {
                            let asked = asked.prove.borrow_and_update().clone();
                            let config = self.setup.config.clone();
                            let epoch = *epoch;
                            let writes = self.checks.writes.clone();
                            let write = async move {
                                writes.prove(&config, os::now()).await.map_err(|e| e.to_string())
                            };
                            *proving = Some(Proving::begin(&mut self.report.facts, epoch, asked, write));
                        }
                    }
                    message = Proving::end(proving) => {
                        if let Some(proof) = proving.take() {
                            if let Err(why) = &message {
                                self.report.note(format!("the test write failed: {why}"));
                            }
                            proof.note(&mut self.report.facts, message);
                            self.tell().await;
                        }
                    }
                    () = self.until_due() => {
                        self.checks.note_due(&self.setup, &self.server);
                        if short_lived.is_some() && os::now().since(reached) >= CRASH_LOOP_WINDOW {
                            (short_lived, self.report.facts.setback) = (None, None);
                        }
                        if self.kill_if_data_dir_moved().await {
                            self.tell().await;
                            if matches!(goal, Goal::Standby { .. }) { break; }
                        }
                        self.inspect().await;
                        if matches!(goal, Goal::Standby { .. }) {
                            self.append_needed_wal().await;
                        }
                        let again = self.enforce_goal(goal).await
                            || self.restart_if_settings_too_low(goal).await
                            || self.restart_if_broken(goal).await;
                        self.tell().await;
                        if again || self.must_rebuild(goal).await { break; }
                        self.back_off(goal, reached);
                        let managed = &mut self.settings.managed;
                        managed.fill_again(&self.setup, &mut self.report, &self.server, &self.rest);
                        self.note_pace(goal);
                    }
                }
            }
            if matches!(goal, Goal::Standby { .. }) {
                // The goal no longer holds: the server is gone, or its data must be rebuilt.
                self.report.resource.settled = 0;
            }
        }
    }

    /// Reports why the goal is not reached, and waits longer after each setback.
    async fn wait_to_retry(&mut self, goal: &Goal, why: Message) {
        self.report.facts.trouble.clone_from(&why);
        let pauses = self.report.facts.setback.as_ref().map_or(1, Setback::pauses);
        self.report.resource.failure = why.into();
        self.checks.poll_quickly();
        self.poll_while_failing(goal).await;
        // Never retry a promotion automatically: its outcome must be assessed first.
        if matches!(goal, Goal::Primary { .. }) && std::mem::take(&mut self.server.promoting) {
            self.server.exited().await;
        }
        tokio::time::sleep(RETRY).await;
        for _ in 1..pauses {
            self.poll_while_failing(goal).await;
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Keeps polling and reporting while the goal cannot be reached.
    async fn poll_while_failing(&mut self, goal: &Goal) {
        // Nothing else waits for the exit of a primary whose synchronous set is being changed.
        if matches!(goal, Goal::Primary { .. }) && self.report.resource.writable && !self.adopt() {
            self.note_death(goal).await;
        }
        self.inspect().await;
        self.settings.managed.fill_again(&self.setup, &mut self.report, &self.server, &self.rest);
        if matches!(goal, Goal::Standby { .. }) && self.report.resource.writable {
            // A writable server streams from no upstream, so it need not delay a vote even if it
            // cannot be killed.
            self.report.resource.deaf = true;
            self.enforce_goal(goal).await;
        }
        self.tell().await;
    }

    async fn reach(&mut self, goal: &Goal) -> Result<Reached, Failed> {
        let done = match goal {
            Goal::Stopped(Manner::Kill) => self.kill("kill").await,
            Goal::Stopped(Manner::Graceful) | Goal::HandOver { .. } => self.stop_gracefully().await,
            Goal::Standby { upstream, may_init } => {
                return Box::pin(self.stand_by(upstream.as_ref(), *may_init)).await;
            }
            Goal::Primary { epoch, sync } => {
                lifecycle::stop::record_server(&self.setup)?;
                self.promote(*epoch, sync).await
            }
            Goal::Sharing { .. } => failed(ONE_WRITER),
        };
        done.map(|()| Reached::Goal)
    }

    async fn tell(&mut self) {
        for what in self.setup.ours.take_ended() {
            let hint = "to inspect the data, start a copy of it or create standby.signal first";
            self.report.note_found(what, hint.into());
        }
        self.report.resource.has_data = directory::has_data(&self.setup.config.data_dir);
        self.report.resource.write_ok = self.checks.liveness.write_ok();
        self.report.facts.busy =
            self.server.exit.is_some() && self.checks.liveness.progress.is_busy();
        self.report.facts.strain.slow_flush = self.checks.liveness.signs().slow_flush();
        let (free, total) = os::disk(&self.setup.config.data_dir);
        (self.report.facts.disk_free, self.report.facts.disk_total) = (free, total);
        self.report.facts.unsynchronised_sessions = self.settings.monitor.cancelled;
        self.report.facts.version.clone_from(&self.connection.version);
        self.report.facts.replays_first = self.report.resource.replays_first;
        // Waiting for standbys applies only to a primary. A read-only setting is also reported for
        // a standby, which would refuse writes after promotion.
        let writes = self.report.resource.writable;
        let runs = self.server.exit.is_some();
        let told = |b: &Blocked| writes || runs && matches!(b, Blocked::ReadOnly { .. });
        self.report.facts.blocked = self.settings.monitor.blocked.clone().filter(told);
        self.checks.tend_test_writes(&self.setup, &self.connection, &self.report);
        self.report.facts.stalled = self.report.stalled_standbys();
        let stall = &self.upstream.stall;
        self.report.facts.error = match self.report.facts.setback {
            Some(_) => self.rebuilds.error.clone(),
            None => stall.since.and_then(|_| stall.error.clone()),
        };
        self.report.facts.start_problem =
            if runs { self.checks.start_problem.borrow().clone() } else { None };
        self.report.facts.serving = Some(self.serving());
        let postmaster = self.server.pid();
        // Sending fails only if the runtime is gone, and then the process is exiting.
        let _ = self
            .out
            .send(Seen::Now(Box::new((
                self.report.resource.clone(),
                self.report.facts.clone(),
                postmaster,
            ))))
            .await;
    }

    fn state(&mut self, state: ResourceState) {
        let runs = matches!(state, ResourceState::Standby | ResourceState::Primary);
        if state != ResourceState::Hung {
            self.server.seen = state.clone();
        }
        let hangs = runs && self.checks.liveness.signs().silent_since.is_some();
        let state = if hangs { ResourceState::Hung } else { state };
        if self.report.facts.state.word() != state.word() {
            (self.server.since, self.report.facts.since) = (os::now(), os::wall());
        }
        self.report.facts.state = state;
    }
}

async fn exited(exit: Option<&(u32, watch::Receiver<bool>)>) {
    match exit {
        // An error means that the watcher thread is gone; the caller then checks again.
        Some((_, gone)) => _ = gone.clone().wait_for(|gone| *gone).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
impl Setup {
    /// Node a of a, b and c, with empty directories below `root` and no server.
    fn sample(root: &std::path::Path, major: u32) -> Self {
        let config = PostgresConfig {
            data_dir: root.join("data"),
            socket_dir: root.into(),
            ..PostgresConfig::sample()
        };
        let state_dir = root.join("state");
        std::fs::create_dir_all(config.data_dir.join("pg_wal")).unwrap();
        std::fs::create_dir_all(&state_dir).unwrap();
        Self {
            me: "a".into(),
            region: String::new(),
            programs: Programs::sample(major),
            routes: BTreeMap::new(),
            unsynchronised: Unsynchronised::default(),
            default_sync: vec!["b".into(), "c".into()],
            synchronous_standbys: 1,
            ours: ManagedServer::open(&state_dir, &config.data_dir, root, config.port).unwrap(),
            write_checks: WriteChecks::for_lease(Span::secs(5)),
            keeps_slots: false,
            config,
            state_dir,
        }
    }
}
