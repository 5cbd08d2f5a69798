//! The agent's main loop. It does the I/O for the state machine and makes no decisions.
//!
//! `run` waits for timers, signals, the adapter's observations, peers' replies, and each `Request`
//! from the gRPC server or the plane. It passes each event to the machine, saves the resulting
//! record in `voter_store::Record`, and only then carries out the effects. A goal is held back
//! until the record that it depends on is durable and, for a primary, until the guard has
//! acknowledged its deadline.
//!
//! The loop publishes its state as `Shown` for gRPC and as `RouterFacts` for HTTP.

mod attach;
mod audit_heads;
mod endpoints;
pub(crate) mod grpc;
pub(crate) mod hba;
mod hba_edits;
pub mod host_checks;
mod host_probe;
mod inputs;
mod inspection;
mod last_wal;
mod logical;
mod lookups;
mod maintenance;
mod node_list;
mod passwords;
pub(crate) mod peers;
pub(super) mod reads;
mod redis_users;
mod reload;
mod restore;
pub(super) mod revisions;
mod settings;
mod shutdown;
mod start;
mod store_writer;
mod unlogged;
mod upgrade;
mod vitals;
mod volumes;
pub(crate) mod voter_store;
mod warming;
mod workload;

pub use crate::start_error::StartError;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_adapter as adapter;
use quorate_adapter::database::Database;
use quorate_config::AgentConfig;
use quorate_fencing::guard::Guard;
use quorate_fencing::guard_supervisor::{Keeper, Kept};
use quorate_fencing::managed_server::ManagedServer;
use quorate_fencing::self_fence::Fence;
use quorate_lease::VoterRecord;
use quorate_machine::heartbeat::HeartbeatSchedule;
use quorate_machine::{Effect, Found, Founding, Goal, LeaseState, Machine, Manner, Output, Setup};
use quorate_messages::{PeerMessage, PeerReply};
use quorate_model::command::{Command, CommandReply};
use quorate_model::message::Message;
use quorate_model::observation::{Checkpoint, NodeReport, ResourceFacts};
use quorate_model::restore::RestoreStage;
use quorate_model::{DataMark, NodeId, Span, Timestamp};
use quorate_os as os;
use quorate_postgres::backup::marker::Marker;
use quorate_postgres::backup::{Backups, switch};
use quorate_routing::facts::RouterFacts;
use quorate_routing::{Routing, health_checks as http};
use quorate_wire::resolver;
use quorate_wire::tls::Credentials;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot, watch};

use crate::start_error::other;
use crate::unmanaged::{BEGUN, UNMANAGED_POLL_INTERVAL, UnmanagedServer, was_adopted_alone};
use crate::{databases, encryption};
use endpoints::{Endpoint, bind};
use host_checks::DiskSpaces;
use peers::Peers;
use reload::Reloader;
use shutdown::{Exiting, Leaving};
use start::{adopt, fence_unrecorded, setup};
use voter_store::Record;

/// An agent that can no longer control its database must not keep reporting on it.
const ADAPTER_STOPPED: &str = "the database adapter stopped because of an internal error (see the \
                        agent's log): the agent exits so that it can be restarted";

/// A request from gRPC to the main loop.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub(crate) enum Request {
    /// A peer's message.
    Peer(PeerMessage, oneshot::Sender<PeerReply>),
    /// A command from the plane.
    Instruction(Command, oneshot::Sender<CommandReply>),
    /// The successor is fetching this node's unlogged tables.
    SendsUnlogged,
    /// A plane has accepted the agent's stream. It says what it knows about earlier primaries, and its protocol.
    Attached { founding: Founding, protocol: u32 },
}

/// The state that the loop publishes to other tasks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shown {
    /// This agent's newest report; `None` before the first.
    pub(crate) report: Option<NodeReport>,
    /// Each peer's newest report, and when it arrived.
    pub(crate) peers: BTreeMap<NodeId, (NodeReport, Timestamp)>,
}

struct Agent {
    config: AgentConfig,
    reloader: Reloader,
    reloaded: watch::Receiver<Arc<AgentConfig>>,
    machine: Machine,
    setup: Setup,
    record: Record,
    /// The guard's supervisor and the self-fence; `None` on a witness, which has nothing to fence.
    guard_supervisor: Option<Keeper>,
    fence: Option<Fence>,
    disks: DiskSpaces,
    volumes: volumes::Volumes,
    credentials: Credentials,
    peers: Peers,
    beats: HeartbeatSchedule,
    database: Box<dyn Database>,
    adapter: adapter::Handle,
    facts: ResourceFacts,
    server_pid: Option<u32>,
    guard: Option<u32>,
    process: u64,
    sequence: u64,
    /// The newest goal, while it is held back from the adapter to wait for the guard or the disk.
    withheld: Option<(u64, Goal)>,
    report_due: bool,
    /// The id of the command being carried out.
    asked: String,
    shown: watch::Sender<Shown>,
    /// The state for HTTP health checks.
    routers: watch::Sender<RouterFacts>,
    routing: Routing,
    has_new_nodes: watch::Receiver<bool>,
    secret_problems: watch::Receiver<Vec<Message>>,
    hba_problem: watch::Receiver<Option<String>>,
    broken_lookups: watch::Receiver<BTreeMap<String, String>>,
    encryption: watch::Receiver<Option<quorate_model::encryption::Encryption>>,
    maintainer: maintenance::Maintainer,
    logical: logical::Logical,
    restoring: restore::Restoring,
    upgrader: upgrade::Upgrader,
    vitals: vitals::Collector,
    warmer: warming::Warmer,
    mover: unlogged::Mover,
    last_wal: Option<last_wal::Fetch>,
    /// Why there is no guard; empty when there is.
    unguarded: String,
    /// A server that is not adopted yet.
    beside: Option<UnmanagedServer>,
    /// A disk failure, which makes the process exit.
    broken: Option<quorate_store::StoreError>,
    /// Set while the host is shutting down.
    leaving: Option<Leaving>,
    exiting: Option<Exiting>,
    host_probes: tokio::task::JoinSet<quorate_machine::HostProbed>,
    /// The task that restarts this standby's server at an operator's request.
    restarting: Option<tokio::task::AbortHandle>,
}

/// Runs an agent until a signal stops it. The database keeps running under the guard until its
/// lease expires, and a restarted agent takes it over.
///
/// # Errors
/// [`StartError`], if the agent cannot start or cannot continue.
#[expect(
    clippy::too_many_lines,
    reason = "it starts each part of the agent once, and names each field"
)]
pub async fn run(config: AgentConfig) -> Result<(), StartError> {
    databases::check_startable(&config)?;
    let mut database = databases::of(&config);
    let Inherited { restored, fenced, found, guard, is_begun } =
        inherit(&config, &mut *database).await?;
    let joins = restored.as_ref().filter(|marker| marker.stage >= RestoreStage::Fenced);
    resolver::system().persist(config.state_dir.join("addresses.json"));
    let listener = bind(&config.listen).await?;
    let mut timer = os::Timer::new().map_err(|e| other("cannot create a timer", e))?;
    let credentials =
        Credentials::of_service(&config.tls, &config.state_dir)?.pinned(config.allowlist.pins());
    let mut record = Record::open(&config)?;
    if let Some(marker) = joins.filter(|marker| marker.floor > record.saved().taken) {
        record.keep(VoterRecord { taken: marker.floor, ..record.saved().clone() })?;
    }
    let beside = find_unmanaged(&config, record.saved(), &*database)?;
    let is_takeover = beside.as_ref().is_some_and(UnmanagedServer::is_takeover);
    let endpoint = Endpoint::open(config.http.as_ref(), is_takeover).await?;
    let sentinel = config.sentinel.as_ref().map(|sentinel| &sentinel.listen);
    let sentinel = Endpoint::open(sentinel, is_takeover).await?;
    let found = Found {
        beside: beside.is_some(),
        adopted: is_begun || joins.is_some_and(|marker| marker.is_target),
        ..found
    };
    let max_pause = config.max_pause().map_err(|e| StartError::Other(e.to_string()))?;
    let fences =
        fenced.map(|server| start_fencing(&config, &*database, server, &found, guard, max_pause));
    let (supervisor, fence) = fences.transpose()?.unzip();
    let reloader = Reloader::new(&config, &credentials);
    let disks = DiskSpaces::watching(
        reloader.running(),
        credentials.clone(),
        database.searched_for_copies(),
    )
    .map_err(|e| other("cannot start the agent's threads", e))?;
    let (setup, machine, output) = start_machine(&config, record.saved(), &found, joins, max_pause);
    let (answers_in, mut answers) = mpsc::channel(64);
    let peers = Peers::start(&config, &credentials, &answers_in)?;
    let (adapter, port) = adapter::pair();
    adapter.backup.send_replace(config.cluster.backup.clone());
    database.adopt(&config);
    database.spawn(&config, port).map_err(|e| other("cannot start the agent's threads", e))?;
    let (requests_in, mut requests) = mpsc::channel(64);
    let (shown, shown_out) = watch::channel(Shown::default());
    let (leaderless, reason) = watch::channel(None);
    let logical =
        logical::Logical::start(reloader.running(), requests_in.clone(), shown_out.clone())
            .map_err(|e| other("cannot start the agent's threads", e))?;
    let reads = reads::ReadLog::open(&config.state_dir);
    let application = vitals::Application::default();
    grpc::start(
        &reloader,
        listener,
        &credentials,
        requests_in.clone(),
        shown_out.clone(),
        reason,
        (logical.clone(), reads.clone(), application.clone()),
    )?;
    let unmanaged = beside.as_ref().map(UnmanagedServer::facts);
    let routers = watch::Sender::new(RouterFacts { unmanaged, ..RouterFacts::new(&config) });
    routers.send_modify(|facts| logical.update(facts));
    serve_endpoints(&config, endpoint, sentinel, &routers, &shown_out)?;
    let maintainer = maintenance::Maintainer::start(
        &reloader,
        &credentials,
        requests_in.clone(),
        shown_out.clone(),
    )
    .map_err(|e| other("cannot start the agent's threads", e))?;
    let vitals = vitals::Collector::start(reloader.running(), shown_out.clone(), application)
        .map_err(|e| other("cannot start the agent's threads", e))?;
    let warmer = warming::Warmer::new(reloader.running(), credentials.clone(), shown_out.clone());
    if let Some(plane) = &config.plane {
        let feeds = attach::Feeds {
            shown: shown_out,
            vitals: vitals.clone(),
            reads,
            warmer: warmer.clone(),
        };
        attach::start(plane, &reloader, &credentials, requests_in, feeds, leaderless)?;
    }
    let routing = Routing::start(&config, &routers)
        .map_err(|e| other("cannot start the agent's threads", e))?;
    let backups = Backups::start(&config, restored)
        .map_err(|e| other("cannot start the agent's threads", e))?;
    redis_users::start(reloader.running(), credentials.clone())
        .map_err(|e| other("cannot start the agent's threads", e))?;
    let beats = HeartbeatSchedule::new(config.heartbeat, config.cluster.lease);
    let frozen_after = config.frozen_volume().map_err(|e| StartError::Other(e.to_string()))?;
    let volumes = volumes::Volumes::new(frozen_after);
    let mut agent = Agent {
        config,
        reloaded: reloader.running(),
        has_new_nodes: node_list::watch(reloader.running()),
        secret_problems: passwords::watch(&reloader.config()),
        encryption: encryption::start(reloader.running(), credentials.clone())
            .map_err(|e| other("cannot start the agent's threads", e))?,
        broken_lookups: lookups::start(reloader.running())
            .map_err(|e| other("cannot start the agent's threads", e))?,
        hba_problem: hba::start(reloader.running(), credentials.clone())
            .map_err(|e| other("cannot start the agent's threads", e))?,
        last_wal: None,
        mover: unlogged::Mover::new(reloader.running(), credentials.clone()),
        reloader,
        machine,
        setup,
        record,
        guard_supervisor: supervisor,
        fence,
        disks,
        volumes,
        credentials,
        peers,
        beats,
        database,
        adapter,
        facts: ResourceFacts::default(),
        server_pid: None,
        guard: None,
        process: os::now().0,
        sequence: 0,
        withheld: None,
        report_due: true,
        asked: String::new(),
        shown,
        routers,
        routing,
        maintainer,
        logical,
        restoring: restore::Restoring { backups, fenced: Default::default() },
        upgrader: upgrade::Upgrader::new(),
        vitals,
        warmer,
        unguarded: String::new(),
        beside,
        broken: None,
        leaving: None,
        exiting: None,
        host_probes: tokio::task::JoinSet::new(),
        restarting: None,
    };
    tracing::info!(node = %agent.config.node.node_id, incarnation = %agent.setup.me.incarnation, "agent started");

    agent.perform(output);
    agent.sync_store_status();
    agent.follow_restore(None);
    serve(&mut agent, &mut requests, &mut answers, &mut timer).await?;
    agent.database.close().await;
    match agent.restoring.backups.stage() {
        Some(RestoreStage::Stopping) => Err(StartError::Restart),
        _ => Ok(()),
    }
}

/// What the last agent on this node has left behind.
struct Inherited {
    restored: Option<Marker>,
    /// What a guard has to kill.
    fenced: Option<ManagedServer>,
    found: Found,
    guard: Option<Guard>,
    /// An adoption has begun.
    is_begun: bool,
}

/// Takes over the server and its guard, or else stops its writes. Only then does it prepare what may fail.
async fn inherit(
    config: &AgentConfig,
    database: &mut dyn Database,
) -> Result<Inherited, StartError> {
    // Deal with an unguarded server before anything else that may fail the startup.
    let restored = switch::finish(config).map_err(StartError::Other);
    let (restored, fenced) = match restored
        .and_then(|marker| Ok((marker, database.open(config).map_err(StartError::Other)?)))
    {
        Ok(records) => records,
        Err(error) => {
            fence_unrecorded(config, database).await;
            return Err(error);
        }
    };
    let (found, guard) = match &fenced {
        Some(server) => adopt(config, server),
        None => (Found::default(), None),
    };
    let is_begun = config.state_dir.join(BEGUN).exists();
    if !found.running_guarded {
        // Without its password, a Redis is killed instead of demoted.
        let _ = passwords::prepare(config, config.cluster.lease.std() / 4).await;
        database.fence_unguarded().await;
    }
    config.passwords.iter().for_each(|password| os::child::note_source(&password.source));
    passwords::prepare(config, os::secrets::NEEDED_MAX).await.map_err(StartError::Other)?;
    database.prepare(config).map_err(StartError::Other)?;
    encryption::prepare(config).map_err(StartError::Other)?;
    Ok(Inherited { restored, fenced, found, guard, is_begun })
}

fn start_fencing(
    config: &AgentConfig,
    database: &dyn Database,
    server: ManagedServer,
    found: &Found,
    guard: Option<Guard>,
    max_pause: Span,
) -> Result<(Keeper, Fence), StartError> {
    let threads = |e| other("cannot start the agent's threads", e);
    let demoter = database.demoter();
    let supervisor = Keeper::start(
        &config.state_dir,
        server.clone(),
        demoter.clone(),
        max_pause,
        guard,
        found.deadline,
    )
    .map_err(threads)?;
    let fence = Fence::start(server, demoter, max_pause, supervisor.resumer()).map_err(threads)?;
    if found.running_guarded
        && let Some(until) = found.deadline
    {
        fence.arm(until);
    }
    Ok((supervisor, fence))
}

/// `joins` is the restore that has fenced this node.
fn start_machine(
    config: &AgentConfig,
    saved: &VoterRecord,
    found: &Found,
    joins: Option<&Marker>,
    max_pause: Span,
) -> (Setup, Machine, Output) {
    let mut setup = setup(config, saved, max_pause);
    setup.founder = joins.map_or(setup.founder, |marker| marker.is_target);
    let (mut machine, output) = Machine::start(os::now(), setup.clone(), saved.clone(), found);
    // A service has no data that a second start could hide.
    if config.plane.is_some() && config.cluster.engine != quorate_model::DatabaseKind::Service {
        machine.set_founding(Founding::Unconfirmed);
    }
    machine.note_boot(os::processes::boot_id());
    if joins.is_none() && was_adopted_alone(&config.state_dir) {
        machine.adopt_alone();
    }
    (setup, machine, output)
}

/// Answers load balancers and Sentinel clients.
fn serve_endpoints(
    config: &AgentConfig,
    endpoint: Option<Endpoint>,
    sentinel: Option<Endpoint>,
    routers: &watch::Sender<RouterFacts>,
    shown: &watch::Receiver<Shown>,
) -> Result<(), StartError> {
    if let Some(endpoint) = endpoint {
        endpoint.serve(routers.subscribe(), |listener, facts| {
            http::start(listener, facts).map_err(|e| format!("cannot start the HTTP endpoint: {e}"))
        })?;
    }
    if let Some((endpoint, section)) = sentinel.zip(config.sentinel.clone()) {
        let config = config.clone();
        let shown = shown.clone();
        endpoint.serve(routers.subscribe(), move |listener, facts| {
            crate::sentinel::start(&config, &section, listener, facts, shown)
        })?;
    }
    Ok(())
}

/// The server that runs on this node although no agent manages it yet.
fn find_unmanaged(
    config: &AgentConfig,
    saved: &VoterRecord,
    database: &dyn Database,
) -> Result<Option<UnmanagedServer>, StartError> {
    let never_managed = saved.voters.is_none() && saved.epoch == quorate_model::Epoch(0);
    let beside = match database.foreign_redis() {
        foreign if never_managed => UnmanagedServer::find(config, foreign.is_some()),
        // The agent has restarted between the bootstrap and the stop of this replica.
        Some(_) if UnmanagedServer::is_awaited(config) => UnmanagedServer::find(config, true),
        Some(foreign) => Err(format!(
            "{foreign}, and no agent started it. Nothing was changed. Hint: stop it and disable its service"
        )),
        None => Ok(None),
    };
    beside.map_err(StartError::Other)
}

/// The agent's event loop. It returns when the agent is asked to stop.
async fn serve(
    agent: &mut Agent,
    requests: &mut mpsc::Receiver<Request>,
    answers: &mut mpsc::Receiver<peers::Answered>,
    timer: &mut os::Timer,
) -> Result<(), StartError> {
    let mut beside = tokio::time::interval(UNMANAGED_POLL_INTERVAL);
    let mut end = signal(SignalKind::terminate()).map_err(|e| other("cannot handle signals", e))?;
    let mut hangup = os::Hangup::listen().map_err(|e| other("cannot handle signals", e))?;
    let mut asked: Option<CauseCheck> = None;
    loop {
        if let Some(broken) = agent.broken.take() {
            return Err(broken.into());
        }
        let ended =
            matches!(agent.machine.tenure(), LeaseState::None) && agent.server_pid.is_none();
        let was_last_primary =
            || agent.machine.record().last_won().is_some_and(|won| won.holder == agent.setup.me);
        if agent.leaving.as_mut().is_some_and(|leaving| leaving.is_over(ended, was_last_primary()))
        {
            break;
        }
        if let Some(exiting) = agent.exiting {
            agent.sync_guard_status();
            if agent.machine.is_prepared_to_exit() || os::now() >= exiting.until {
                return if exiting.restarts { Err(StartError::Restart) } else { Ok(()) };
            }
        } else if asked.is_none() && agent.restarts_for_nodes() {
            tracing::info!(
                "restarting the agent with the new list of nodes; the server keeps running"
            );
            agent.begin_exit(Exiting::to_restart());
        }
        agent.assign_upgrade_job();
        agent.assign_unlogged_job();
        if agent.report_due {
            agent.report();
        }
        let (machine, found) = (&agent.machine, &agent.facts);
        let unmanaged = agent.beside.as_ref().map(UnmanagedServer::facts);
        agent.routers.send_modify(|facts| facts.turned(os::now(), machine, found, unmanaged));
        agent.logical.observe(&agent.routers.borrow(), &agent.config);
        agent.machine.note_progress(agent.database.renewable_until(agent.setup.terms.duration));
        // Recomputed after every input. The machine is given the actual time, never this one.
        let (wakeup, beat) = (agent.machine.next_wakeup(), agent.beats.due());
        tokio::select! {
            biased;
            () = tokio::time::sleep(shutdown::POLL_INTERVAL),
                if agent.leaving.is_some() || agent.exiting.is_some() => {}
            _ = end.recv(), if agent.leaving.is_none() && asked.is_none() => {
                if agent.server_pid.is_none() || agent.beside.is_some() {
                    break;
                }
                // The lease is still renewed during this check.
                asked = Some(Box::pin(shutdown::cause()));
            }
            cause = shutdown_answer(&mut asked) => {
                asked = None;
                agent.terminate(cause);
            }
            () = hangup.recv() => agent.hung_up(),
            Ok(()) = agent.reloaded.changed() => agent.adopt_configuration(),
            Some(request) = requests.recv() => agent.request(request),
            Some(kept) = kept(&mut agent.guard_supervisor) => agent.kept(&kept),
            () = shut_out(agent.fence.as_ref()) => {
                let output = agent.machine.pause_failed(os::now());
                agent.perform(output);
            }
            seen = agent.adapter.seen.recv() => match seen {
                Some(seen) => agent.seen(seen),
                None => return Err(StartError::Other(ADAPTER_STOPPED.into())),
            },
            Ok(()) = agent.routing.reports.changed() => agent.report_due = true,
            Ok(()) = agent.restoring.backups.changes.changed() => agent.report_due = true,
            Some(outcome) = agent.upgrader.outcomes.recv() => agent.upgrade_worked(outcome),
            Some((plan, result)) = agent.mover.outcomes.recv() => {
                let output = agent.machine.transferred(os::now(), &plan, result);
                agent.perform(output);
            }
            Ok(()) = agent.maintainer.report.changed() => agent.report_due = true,
            () = agent.warmer.ended() => agent.report_due = true,
            () = agent.logical.news() => {
                agent.routers.send_modify(|facts| agent.logical.update(facts));
                agent.report_due = true;
            }
            Some(answered) = answers.recv() => agent.answered(answered),
            Some(Ok(probed)) = agent.host_probes.join_next() => {
                let output = agent.machine.host_probed(os::now(), &probed);
                agent.perform(output);
            }
            () = timer.until(wakeup.map_or(beat, |wakeup| wakeup.min(beat))) => {
                if wakeup.is_some_and(|wakeup| os::now() >= wakeup) {
                    let output = agent.machine.wakeup(os::now());
                    agent.perform(output);
                } else {
                    // Let the renewal that triggered this heartbeat, or its reply, go out first.
                    tokio::task::yield_now().await;
                    agent.beat();
                }
            }
            _ = beside.tick(), if agent.beside.is_some() => agent.poll_unmanaged_server(),
        }
    }
    Ok(())
}

/// A random byte, or the middle value if the host has no randomness.
fn random() -> u8 {
    let mut byte = [u8::MAX / 2];
    let _ = getrandom::fill(&mut byte);
    byte[0]
}

type CauseCheck = Pin<Box<dyn Future<Output = shutdown::Cause> + Send>>;

/// Resolves to the cause of a SIGTERM. Pending until that check has been started.
async fn shutdown_answer(asked: &mut Option<CauseCheck>) -> shutdown::Cause {
    match asked {
        Some(asked) => asked.await,
        None => std::future::pending().await,
    }
}

async fn shut_out(fence: Option<&Fence>) {
    match fence {
        Some(fence) => fence.shut_out().await,
        None => std::future::pending().await,
    }
}

async fn kept(supervisor: &mut Option<Keeper>) -> Option<Kept> {
    match supervisor {
        Some(supervisor) => supervisor.kept.recv().await,
        None => std::future::pending().await,
    }
}

/// Publishes the high-water mark to the adapter, which reads it whenever it starts a server. The
/// WAL position changes constantly, so a change of that alone does not wake the adapter.
fn publish_mark(adapter: &watch::Sender<DataMark>, mark: &DataMark) {
    adapter.send_if_modified(|known| {
        let steady = DataMark { high: known.high, print: known.print, ..mark.clone() };
        let news = *known != steady;
        known.clone_from(mark);
        news
    });
}

impl Agent {
    /// Saves the output's record, then carries out its effects. While the record is not durable,
    /// effects that depend on it are skipped or held back. Returns false if the reply must not be
    /// sent.
    fn perform(&mut self, output: Output) -> bool {
        let is_idle = output.persist.is_some();
        if let Some(record) = output.persist {
            let kept = self.record.keep(record);
            self.note_broken(kept);
            if self.broken.is_some() {
                return false;
            }
        }
        publish_mark(&self.adapter.data, &self.machine.record().data);
        self.publish_acceptance();
        let restore = self.machine.restore();
        self.adapter.restore.send_if_modified(|known| std::mem::replace(known, restore) != restore);
        self.assign_last_wal();
        self.adapter.discards_unlogged.send_replace(self.discards_unlogged());
        for effect in output.effects {
            let ends = matches!(effect, Effect::Renounce(_));
            self.act(effect);
            // The remaining effects belong to the old identity.
            if ends {
                break;
            }
        }
        self.machine.note_done();
        self.record.is_saved() || !is_idle
    }

    fn note_broken(&mut self, kept: Result<(), quorate_store::StoreError>) {
        if let Err(error) = kept {
            tracing::error!("{error}");
            self.broken = Some(error);
        }
    }

    fn act(&mut self, effect: Effect) {
        match effect {
            Effect::Send(to, message) => {
                if self.may_send(&message) {
                    self.note_renewal_traffic(&message);
                    self.peers.send(&to, message);
                }
            }
            // Do not restart the server during a host shutdown.
            Effect::SetGoal(_, goal)
                if self.leaving.is_some() && !matches!(goal, Goal::Stopped(_)) => {}
            Effect::SetGoal(id, goal) => {
                // The restart was meant for a standby.
                if !matches!(goal, Goal::Standby { .. })
                    && let Some(restarting) = self.restarting.take()
                {
                    restarting.abort();
                }
                self.withheld = Some((id, goal));
                self.hand_over_goal();
            }
            Effect::Guard(until) => {
                if let Some((fence, supervisor)) =
                    self.fence.as_ref().zip(self.guard_supervisor.as_mut())
                {
                    fence.arm(until);
                    supervisor.set_deadline(Some(until));
                }
            }
            Effect::StandDown => {
                if let Some((fence, supervisor)) =
                    self.fence.as_ref().zip(self.guard_supervisor.as_mut())
                {
                    fence.stand_down();
                    supervisor.set_deadline(None);
                }
            }
            Effect::ProbeHost { node, began, timeout } => {
                if let Some(route) = self.config.routes.get(&node) {
                    self.host_probes.spawn(host_probe::probe(
                        route.agent.clone(),
                        node,
                        began,
                        timeout,
                    ));
                }
            }
            Effect::Report => self.report_due = true,
            Effect::Prove => {
                self.adapter.prove.send_replace(self.asked.clone());
            }
            Effect::Checkpoint => {
                let step = Checkpoint::step_of(&self.asked);
                self.adapter.checkpoint.send_if_modified(|asked| {
                    let is_new = asked != step;
                    step.clone_into(asked);
                    is_new
                });
            }
            Effect::Restart => {
                if let Some(pid) = self.server_pid {
                    tracing::info!(pid, "restarting the server on request");
                    let stop = os::tasks::spawn(self.database.stop_for_restart(pid));
                    self.restarting.replace(stop.abort_handle()).inspect(|earlier| earlier.abort());
                }
            }
            Effect::Renounce(why) => self.renounce(&why),
            Effect::Note(text) => tracing::info!("{text}"),
        }
    }

    /// Restarts the machine as a new incarnation that no peer knows, because the old one's grants
    /// were lost.
    fn renounce(&mut self, why: &str) {
        tracing::error!("{why}");
        let fresh = match self.record.renounce(&self.config.node.node_id) {
            Ok(fresh) => fresh,
            Err(error) => return self.note_broken(Err(error)),
        };
        self.setup.me = fresh.me.clone();
        self.setup.first_round = os::now().0;
        let (machine, output) =
            Machine::start(os::now(), self.setup.clone(), fresh, &Found::default());
        self.machine = machine;
        self.perform(output);
    }

    /// Messages that depend on an unsaved record are not sent. A primary may still renew the epoch
    /// that is saved as won.
    fn may_send(&self, message: &PeerMessage) -> bool {
        let saved = self.record.saved();
        self.record.is_saved()
            || match message {
                PeerMessage::Hello => true,
                PeerMessage::Renew(renew) => {
                    renew.epoch == saved.epoch
                        && saved.holder.as_ref() == Some(&renew.holder)
                        && saved.is_won()
                }
                _ => false,
            }
    }

    /// Whether the adapter may be given `goal`. A server becomes writable only after a guard has
    /// acknowledged its deadline. Becoming writable and following a primary also need a durable
    /// record. Stopping and detaching never wait.
    fn may_pursue(&self, goal: &Goal) -> bool {
        let saved = self.record.saved();
        match goal {
            Goal::Primary { epoch, sync } => {
                // A restarted process would find the same epoch as won, with this set.
                let would_find = saved.epoch == *epoch
                    && saved.holder.as_ref() == Some(&self.setup.me)
                    && saved.is_won()
                    && saved.last_won().is_some_and(|won| won.sync.sets.contains(sync));
                (self.record.is_saved() || would_find)
                    && self.guard_supervisor.as_ref().is_none_or(Keeper::is_guarded)
            }
            Goal::Standby { upstream: Some(upstream), .. } => {
                self.record.is_saved()
                    || saved.epoch == upstream.epoch
                        && saved.holder.as_ref().is_some_and(|h| h.node == upstream.node)
            }
            Goal::Sharing { .. } => self.record.is_saved(),
            Goal::Standby { upstream: None, .. } | Goal::Stopped(_) | Goal::HandOver { .. } => true,
        }
    }

    /// Polls the unmanaged server, and takes over once it is adopted and has stopped.
    fn poll_unmanaged_server(&mut self) {
        let Some(beside) = &mut self.beside else { return };
        self.machine.contest(beside.blocks_bootstrap());
        let founded = self.machine.record().voters.is_some();
        if !beside.is_gone(founded, self.machine.peers_belong()) {
            return;
        }
        let adopted = beside.is_begun() || founded;
        tracing::info!("the unmanaged server has stopped: from now on this agent starts it");
        self.beside = None;
        if was_adopted_alone(&self.config.state_dir) {
            self.machine.adopt_alone();
        }
        let output = self.machine.alone(os::now(), adopted);
        self.perform(output);
        self.hand_over_goal();
    }

    fn hand_over_goal(&mut self) {
        if self.beside.is_some() {
            return;
        }
        if self.withheld.as_ref().is_some_and(|(_, goal)| self.may_pursue(goal))
            && let Some((id, goal)) = self.withheld.take()
        {
            match self.machine.tenure() {
                LeaseState::Ending { why, .. } if goal == Goal::Stopped(Manner::Kill) => {
                    tracing::warn!("the server will {}: {why}", goal.describe());
                }
                _ => tracing::info!("the server will {}", goal.describe()),
            }
            self.adapter.goal.send_replace((id, goal));
        }
    }

    /// Handles a status update from the guard's supervisor.
    fn kept(&mut self, kept: &Kept) {
        if !kept.trouble.is_empty() && kept.trouble != self.unguarded {
            tracing::error!("guard: {}", kept.trouble);
        }
        self.report_due |= self.guard != kept.pid;
        (self.guard, self.unguarded) = (kept.pid, kept.trouble.clone());
        if let Some(supervisor) = &mut self.guard_supervisor {
            supervisor.note(kept);
        }
        self.sync_guard_status();
        self.hand_over_goal();
    }

    /// Tells the machine since when the newest deadline is unacknowledged.
    fn sync_guard_status(&mut self) {
        let unconfirmed = self.guard_supervisor.as_ref().and_then(Keeper::unconfirmed);
        if unconfirmed != self.machine.unguarded() {
            let output = self.machine.guarded(os::now(), unconfirmed);
            self.perform(output);
        }
    }

    /// Tells the machine whether its record can be made durable.
    fn sync_store_status(&mut self) {
        let saves = self.record.is_saved();
        if saves != self.machine.saves() {
            self.report_due = true;
            let output = self.machine.saved(os::now(), saves);
            self.perform(output);
        }
        self.hand_over_goal();
    }

    /// Notes a sent or received message, to align heartbeats with renewals.
    fn note_renewal_traffic(&mut self, message: &PeerMessage) {
        if matches!(message, PeerMessage::Renew(_)) {
            self.beats.note_renewal(os::now());
        }
    }

    fn beat(&mut self) {
        self.beats.note_beat(os::now(), random);
        let kept = self.record.beat();
        self.note_broken(kept);
        self.sync_store_status();
        self.sync_guard_status();
        let at_rest = self.adapter.idle.is_on() && self.machine.is_steady(os::now());
        self.peers.probe(at_rest, self.beats.until_next_renewal());
        self.report_due = true;
    }
}

/// The longest delay between attempts to reach the plane.
pub const ATTACH_RETRY: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::{Lsn, Position, WalFingerprint};

    /// The adapter must compare data with the current mark, not the one from the agent's start.
    #[test]
    fn the_current_wal_position_is_reported_without_a_wakeup() {
        let (told, adapter) = watch::channel(DataMark::default());
        let at = Position { timeline: 1, lsn: Lsn(9) };
        let moved = DataMark {
            high: Some(at),
            print: Some(WalFingerprint { at, hash: 7 }),
            ..DataMark::default()
        };
        publish_mark(&told, &moved);
        assert_eq!(*adapter.borrow(), moved);
        assert!(!adapter.has_changed().unwrap());
        publish_mark(&told, &DataMark { own: Some(2), ..moved });
        assert!(adapter.has_changed().unwrap());
    }
}
