//! The adapter for a simulated database, which lets the lab run without PostgreSQL.
//!
//! The database is a real process (`database`) that can be killed, frozen and partitioned. It
//! stores numbered rows in a WAL (`log`) that its standbys copy and acknowledge. `Driver` starts
//! that process, turns each goal into `Request`s, and polls the `Status` to report to the runtime.
//!
//! Results with this adapter prove nothing about PostgreSQL.

pub mod database;
pub mod log;

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use quorate_config::agent::{PostgresConfig, Route};
use quorate_machine::stalls::{Stalls, streaming};
use quorate_machine::{Goal, Manner, Resource, Upstream};
use quorate_model::message::message;
use quorate_model::observation::{
    CheckTimes, Checkpoint, Found, ResourceFacts, ResourceState, SIMULATED, STREAMING, Setback,
    StandbyFacts, StopEvidence,
};
use quorate_model::{Lsn, NodeId, Span, SyncSet, Timestamp};
use quorate_os as os;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::background::Proving;
use crate::catch_up::{CatchUp, followers};
use crate::{Asked, ONE_WRITER, Port, Seen};
use database::{Answer, Request, Status};
use log::Write;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for a command or a health check.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long a graceful stop waits for the standbys to catch up.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// The row that a write proof inserts. It is not counted as client data.
const PROOF: Write = Write::Row(0);

struct Driver {
    me: NodeId,
    config: PostgresConfig,
    routes: BTreeMap<NodeId, Route>,
    out: tokio::sync::mpsc::Sender<Seen>,
    exit: Option<(u32, watch::Receiver<bool>)>,
    resource: Resource,
    facts: ResourceFacts,
    following: Option<NodeId>,
    /// The synchronous set last applied as primary, which acknowledges every write.
    sync: SyncSet,
    backing: CatchUp,
    stalls: Stalls,
    discarded: usize,
}

/// Runs the adapter until the runtime closes its channels.
pub async fn run(
    me: NodeId,
    config: PostgresConfig,
    routes: BTreeMap<NodeId, Route>,
    mut port: Port,
) {
    let facts = ResourceFacts {
        kind: SIMULATED.into(),
        version: "simulated".into(),
        since: os::wall(),
        unsynchronised_sessions: Some(0),
        ..ResourceFacts::default()
    };
    let mut driver = Driver {
        me,
        config,
        routes,
        out: port.seen,
        exit: None,
        resource: Resource::default(),
        facts,
        following: None,
        sync: SyncSet::default(),
        backing: CatchUp::default(),
        stalls: Stalls::default(),
        discarded: 0,
    };
    // After an agent restart, the database may still be running under its guard.
    driver.exit =
        os::postmaster(&driver.config.data_dir).and_then(|pid| Some((pid, os::watch_exit(pid)?)));
    loop {
        let (id, goal) = port.goal.borrow_and_update().clone();
        tokio::select! {
            biased;
            changed = port.goal.changed() => if changed.is_err() { return },
            () = driver.pursue(id, &goal, &mut port.asked) => {}
        }
    }
}

async fn exchange(port: u16, request: &Request, limit: Duration) -> Result<Answer, String> {
    let text = serde_json::to_string(request).map_err(|e| e.to_string())? + "\n";
    let talk = async {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.write_all(text.as_bytes()).await?;
        let mut answer = String::new();
        BufReader::new(stream).read_line(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    match tokio::time::timeout(limit, talk).await {
        Ok(Ok(answer)) => serde_json::from_str(&answer)
            .map_err(|_| "the simulated database sent no valid response".to_owned()),
        Ok(Err(error)) => Err(format!("the simulated database: {error}")),
        Err(_) => Err("the simulated database does not respond".into()),
    }
}

/// Makes a real write, which waits for the standbys like any other, and returns its duration.
async fn prove_on(port: u16) -> Result<Span, String> {
    let began = os::now();
    match exchange(port, &Request::Write(PROOF), ANSWER_MAX * 5).await? {
        Answer::Wrote(_) => Ok(os::now().since(began)),
        other => Err(format!("the simulated database answered {other:?}")),
    }
}

impl Driver {
    async fn pursue(&mut self, id: u64, goal: &Goal, asked: &mut Asked) {
        let mut proving: Option<Proving> = None;
        loop {
            if id > 0 {
                match self.reach(goal).await {
                    Ok(()) => {
                        self.resource.settled = id;
                        (self.resource.failure, self.facts.trouble) = Default::default();
                        self.facts.setback = None;
                    }
                    Err(why) => {
                        self.facts.trouble = why.as_str().into();
                        let before = self.facts.setback.take();
                        self.facts.setback = Some(Setback::after(before, &why, os::wall()));
                        self.resource.failure = why;
                    }
                }
            }
            self.inspect().await;
            tokio::select! {
                biased;
                () = gone(self.exit.as_ref()) => {
                    self.stop("found dead");
                    self.inspect().await;
                    if matches!(goal, Goal::Primary { .. } | Goal::Stopped(_)) {
                        std::future::pending::<()>().await;
                    }
                }
                // The simulated database has no dirty pages, so a checkpoint has nothing to do.
                changed = asked.checkpoint.changed() => if changed.is_ok() {
                    let asked = asked.checkpoint.borrow_and_update().clone();
                    let took = Some(Span::ZERO);
                    self.facts.checkpoint = Some(Checkpoint { asked, took, failed: String::new() });
                },
                changed = asked.prove.changed(), if proving.is_none() => if changed.is_ok()
                    && let Goal::Primary { epoch, .. } = goal
                {
                    let asked = asked.prove.borrow_and_update().clone();
                    let write = prove_on(self.config.port);
                    proving = Some(Proving::begin(&mut self.facts, *epoch, asked, write));
                },
                message = Proving::end(&mut proving) => if let Some(proof) = proving.take() {
                    proof.note(&mut self.facts, message);
                },
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    async fn reach(&mut self, goal: &Goal) -> Result<(), String> {
        match goal {
            Goal::Stopped(Manner::Kill) => {
                self.stop("kill");
                Ok(())
            }
            Goal::Stopped(Manner::Graceful) | Goal::HandOver { .. } => {
                self.drain().await;
                self.stop("after its standbys had everything");
                Ok(())
            }
            Goal::Standby { upstream, may_init } => {
                self.stand_by(upstream.as_ref(), *may_init).await
            }
            Goal::Sharing { .. } => Err(ONE_WRITER.into()),
            Goal::Primary { epoch, sync } => {
                if self.exit.is_none() {
                    return Err("the simulated database is not running".into());
                }
                self.following = None;
                self.sync = sync.clone();
                let members = sync.members.iter().map(|m| m.node.as_str().to_owned()).collect();
                let timeline = u32::try_from(epoch.0).map_err(|e| e.to_string())?;
                self.send(&Request::Primary(timeline, sync.k, members)).await.map(|_| ())
            }
        }
    }

    async fn stand_by(
        &mut self,
        upstream: Option<&Upstream>,
        may_init: bool,
    ) -> Result<(), String> {
        let has_data = log::has_data(&self.config.data_dir);
        let clonable = upstream.is_some_and(|u| u.history.is_some());
        if !has_data && !may_init && !clonable {
            return Ok(());
        }
        // A primary becomes a standby only through a restart.
        if self.exit.is_some() && self.send(&Request::Status).await.is_ok_and(|s| s.primary) {
            self.stop("kill");
        }
        self.start().await?;
        if !has_data && !clonable {
            self.send(&Request::Found(system()?)).await?;
        }
        self.resource.stopped = None;
        let Some(upstream) = upstream else {
            self.send(&Request::Cut).await?;
            (self.following, self.resource.receives_no_wal) = (None, true);
            return Ok(());
        };
        if let (Some(theirs), Some(mine)) = (upstream.system, self.resource.data.system)
            && theirs != mine
        {
            return Err(format!("the local system identifier is {mine}, not {theirs}"));
        }
        let route =
            self.routes.get(&upstream.node).ok_or("no route to the upstream is configured")?;
        let request = Request::Follow(
            route.postgres.clone(),
            self.me.as_str().to_owned(),
            upstream.history.clone(),
        );
        let status = self.send(&request).await?;
        if status.discarded > self.discarded {
            let rows = status.discarded - self.discarded;
            self.facts.found.push(Found {
                diverged: None,
                at: os::wall(),
                what: message!("local WAL had diverged from {}", upstream.node),
                done: format!("discarded {rows} local writes and now follows that node"),
                saved_in: None,
            });
            self.resource.data.rebuilt += 1;
        }
        self.discarded = status.discarded;
        (self.following, self.resource.receives_no_wal) = (Some(upstream.node.clone()), false);
        Ok(())
    }

    fn folders(&self) -> os::Folders {
        os::FolderId::of(&self.config.data_dir).into_iter().collect()
    }

    async fn start(&mut self) -> Result<(), String> {
        if self.exit.as_ref().is_some_and(|(pid, _)| os::runs(*pid)) {
            return Ok(());
        }
        std::fs::create_dir_all(&self.config.data_dir).map_err(|e| e.to_string())?;
        os::kill_all_in(&self.folders(), None, os::now() + Span::secs(2));
        let program = std::env::current_exe().map_err(|e| e.to_string())?;
        let mut command = std::process::Command::new(program);
        command
            .arg("sim-database")
            .arg("--port")
            .arg(self.config.port.to_string())
            .current_dir(&self.config.data_dir);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut child = command.spawn().map_err(|e| e.to_string())?;
        let pid = child.id();
        std::thread::spawn(move || child.wait());
        self.exit = os::watch_exit(pid).map(|gone| (pid, gone));
        self.discarded = 0;
        let until = os::now() + Span::secs(5);
        while self.send(&Request::Status).await.is_err() {
            if os::now() > until {
                return Err("the simulated database does not respond".into());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Refuses new writes and waits until every connected standby has all WAL.
    async fn drain(&self) {
        let drained = async {
            while let Ok(status) = self.send(&Request::Close).await {
                if status.standbys.values().all(|at| *at >= status.position.lsn) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        // The server is stopped even if the wait times out.
        let _ = tokio::time::timeout(DRAIN_MAX, drained).await;
    }

    fn stop(&mut self, how: &str) {
        let server = self.exit.take().and_then(|(pid, _)| os::Process::of(pid));
        let (killed, left) = os::kill_all_in(&self.folders(), server, os::now() + Span::secs(5));
        if !left.is_empty() || (self.resource.stopped.is_some() && killed == 0) {
            return;
        }
        self.find_data();
        let evidence = StopEvidence {
            at: os::wall(),
            how: if log::has_data(&self.config.data_dir) { how } else { StopEvidence::NOTHING }
                .into(),
            killed,
            remaining: 0,
            final_position: self.resource.position,
            checked: String::new(),
        };
        (self.resource.writable, self.resource.history) = (false, None);
        self.resource.write_ok = None;
        self.resource.newest_timeline = self.resource.position.map(|p| p.timeline);
        self.resource.stopped = Some(evidence.clone());
        self.state(ResourceState::Stopped(evidence));
        (self.facts.standbys, self.facts.receiving_from) = (vec![], None);
    }

    /// Reads the identity and position of the stopped database from its directory.
    fn find_data(&mut self) {
        let found = log::at_rest(&self.config.data_dir);
        self.resource.position = found.as_ref().map(|(_, position)| *position);
        if let Some((origin, position)) = found {
            self.resource.data.system = origin.system;
            self.resource.data.history = Some(origin.history);
            self.resource.data.flushed = Some(position);
            self.facts.position = position;
        }
    }

    async fn send(&self, request: &Request) -> Result<Status, String> {
        match exchange(self.config.port, request, ANSWER_MAX).await? {
            Answer::Status(status) => Ok(status),
            Answer::Failed(why) => Err(format!("the simulated database: {why}")),
            other => Err(format!("the simulated database answered {other:?}")),
        }
    }

    fn state(&mut self, state: ResourceState) {
        if self.facts.state.word() != state.word() {
            self.facts.since = os::wall();
        }
        self.facts.state = state;
    }

    async fn inspect(&mut self) {
        self.resource.has_data = log::has_data(&self.config.data_dir);
        (self.facts.disk_free, self.facts.disk_total) = os::disk(&self.config.data_dir);
        self.facts.check = CheckTimes::default();
        if self.exit.is_some() {
            let began = os::now();
            match self.send(&Request::Status).await {
                Ok(status) => self.note(&status, began),
                Err(why) => {
                    self.facts.trouble = why.into();
                    self.state(ResourceState::Hung);
                }
            }
        } else if self.resource.stopped.is_none() {
            // No server is running, so read the state from the data directory.
            self.stop("found dead");
        }
        let postmaster = self.exit.as_ref().map(|(pid, _)| *pid);
        // The send fails only if the runtime is gone, in which case the process is exiting.
        let _ = self
            .out
            .send(Seen::Now(Box::new((self.resource.clone(), self.facts.clone(), postmaster))))
            .await;
    }

    fn note(&mut self, status: &Status, began: Timestamp) {
        let took = os::now().since(began);
        let position = status.position;
        (self.resource.position, self.facts.position) = (Some(position), position);
        (self.facts.flushed, self.facts.replayed) = (position.lsn, position.lsn);
        self.resource.data.system = status.origin.system;
        self.resource.data.history = Some(status.origin.history.clone());
        self.resource.data.flushed = Some(position);
        self.resource.writable = status.primary;
        self.resource.stopped = None;
        self.resource.history = status.primary.then(|| status.origin.history.clone());
        self.resource.newest_timeline = Some(position.timeline);
        self.resource.written = status.primary.then_some((position, began));
        self.resource.write_ok = status.primary.then_some(began);
        self.state(if status.primary { ResourceState::Primary } else { ResourceState::Standby });
        self.facts.check = CheckTimes {
            live: Some(took),
            ready: Some(took),
            deep: status.primary.then_some(took),
        };
        self.facts.sessions = status.sessions;
        self.facts.upstream_age = status.seen_ms.map(Span::millis);
        self.facts.receiving_from = self.following.clone().filter(|_| status.seen_ms.is_some());
        let names: Vec<&str> = self.sync.members.iter().map(|m| m.node.as_str()).collect();
        self.facts.sync_setting = if status.primary && self.sync.k > 0 {
            format!("ANY {} ({})", self.sync.k, names.join(", "))
        } else {
            String::new()
        };
        let standby = |(node, at): (&String, &Lsn)| StandbyFacts {
            node: NodeId::new(node),
            state: STREAMING.into(),
            sync_state: if names.contains(&node.as_str()) { "quorum" } else { "async" }.into(),
            sent: position.lsn,
            flushed: *at,
            replayed: *at,
            lag_bytes: position.lsn.bytes_since(*at),
            lag: None,
            replay_lag: None,
        };
        self.facts.standbys = status.standbys.iter().map(standby).collect();
        if !status.primary {
            (self.backing, self.stalls) = Default::default();
        }
        let sync = &self.sync;
        let standbys = &self.facts.standbys;
        self.resource.backed =
            status.primary && self.backing.see(began, sync, standbys, position.lsn);
        self.resource.followers = followers(standbys);
        let members =
            sync.members.iter().map(|member| member.node.clone()).filter(|_| status.primary);
        self.resource.stalls = self.stalls.see(began, members, streaming(standbys), position.lsn);
    }
}

/// Generates a random system identifier.
fn system() -> Result<u64, String> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(|e| e.to_string())?;
    Ok(u64::from_ne_bytes(bytes))
}

async fn gone(exit: Option<&(u32, watch::Receiver<bool>)>) {
    match exit {
        Some((_, gone)) => _ = gone.clone().wait_for(|gone| *gone).await,
        None => std::future::pending().await,
    }
}
