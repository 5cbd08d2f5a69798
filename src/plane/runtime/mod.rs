//! The plane's main loop. It turns events into inputs, stores each decision, and only then carries
//! out its effects.

mod agents;
mod calls;
mod commands;
mod credentials;
mod exposure;
mod facts;
mod fleet;
mod host_checks;
mod idle;
mod inbox;
mod incidents;
mod interventions;
mod jobs;
mod links;
mod notifications;
mod placement;
mod probes;
mod reads;
mod regions;
mod reload;
mod revisions;
mod supervision;
mod turns;
mod witnessing;

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

pub(super) use host_checks::refresh_certificates;
pub(super) use inbox::Inbox;
use quorate_config::PlaneConfig;
use quorate_control::{Controller, Saved, Setup};
use quorate_engine::{Decision, Effect, Input};
use quorate_messages::{CallReply, CallRequest, FromAgent, ToAgent};
use quorate_model::incident::Incident;
use quorate_model::observation::{Certificate, DiskSpace};
use quorate_model::record::RecordKind;
use quorate_model::state::{ClusterState, Phase, Verdict};
use quorate_model::text::visible;
use quorate_model::view::ClusterView;
use quorate_model::{NodeId, NotDone, Span, Timestamp, rules};
use quorate_os as os;
use quorate_probe::Prober;
use quorate_store::blocks::Packer;
use quorate_store::{Batch, Sqlite, Store as _, StoreError};
use quorate_wire::feed::Feed;
use quorate_wire::tls::Credentials;

use crate::audit_log::AuditLog;
use crate::clusters::{Cluster, Clusters};
use crate::coordination::Coordination;
use crate::exports::Exports;
use crate::history::Historian;
use crate::lateness::Lateness;
use crate::monitoring::Monitoring;
use crate::recorder::Recorder;
use crate::running::{Approved, Running};
use crate::storage::{PlaneStore, Storage};
use crate::whatif::{Simulated, Simulations};
use crate::workers::{self, STARTS};
use notifications::Notifications;
use reload::{Reloader, Reviewed};

/// Why the plane cannot start or has to exit.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store cannot be opened, read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The TLS files cannot be loaded.
    #[error(transparent)]
    Tls(#[from] quorate_wire::tls::TlsError),
    /// Any other error, as a message.
    #[error("{0}")]
    Other(String),
}

impl From<workers::Failed> for StartError {
    fn from(error: workers::Failed) -> Self {
        Self::Other(error.to_string())
    }
}

/// Where the reply to a user's request goes. The error is why their roles do not permit it.
type Caller = oneshot::Sender<Result<CallReply, String>>;

/// An event for the main loop, from the server or a background task.
#[derive(Debug)]
pub(super) enum Request {
    /// An agent connected; the sender is for its commands.
    Attached(NodeId, mpsc::Sender<ToAgent>),
    /// The first report of that connection is from this process.
    Identified(NodeId, u64, mpsc::Sender<ToAgent>),
    /// The settings of the agent with this process.
    Settings(NodeId, u64, Box<quorate_model::drift::Settings>),
    /// The subject of that agent's certificate.
    Subject(NodeId, String),
    /// A message from an agent, other than a report.
    FromAgent(NodeId, FromAgent),
    /// Who has read that node's queries and logs.
    Reads(NodeId, quorate_model::reads::Reads),
    /// The revisions that this plane has asked an agent for, oldest first.
    Revisions(Vec<quorate_model::revision::Revision>),
    /// The result of a simulation.
    Simulated(Box<Simulated>),
    /// An agent sent something that cannot be read, and why.
    Unreadable(NodeId, String),
    /// A request of the authenticated user `who`.
    Call { who: String, from: Option<IpAddr>, request: CallRequest, answer: Caller },
    /// The remaining validity of the plane's certificates.
    Certificates(Vec<Certificate>),
    /// The free space in the state directory, sent when it becomes too low or sufficient again.
    DiskSpace(DiskSpace),
    /// The configuration files were read again.
    Reviewed(Box<Reviewed>),
    /// News from the tool that runs a supervised cluster.
    Supervisor(quorate_model::supervised::Event),
    /// A poll of that cluster, with what SQL has shown.
    Polled(quorate_model::supervised::Event, quorate_model::queried::QueriedServers),
    /// The process received SIGHUP.
    Hangup,
    /// A change outside the main loop, for the audit log. `stored` is told whether it was recorded.
    Record {
        rule: u16,
        actor: String,
        text: String,
        data: serde_json::Value,
        stored: oneshot::Sender<bool>,
    },
}

/// The one way in for users' requests: hands one to the main loop, and waits for the reply. The error
/// is why the user's roles do not permit it; `None` means that the plane is shutting down.
pub(super) async fn ask(
    Cluster { requests, inbox, .. }: &Cluster,
    (who, from): (&str, Option<IpAddr>),
    request: CallRequest,
) -> Option<Result<CallReply, String>> {
    inbox.first_reports().await;
    let reserved = if request.is_change() { REQUESTS_MAX / 4 } else { REQUESTS_MAX / 2 };
    if requests.capacity() <= reserved && !requests.is_closed() {
        let why = "too many requests are waiting for this cluster; try again";
        return Some(Ok(CallReply::Refused(NotDone::new("store", why))));
    }
    let (answer, reply) = oneshot::channel();
    requests.send(Request::Call { who: who.to_owned(), from, request, answer }).await.ok()?;
    reply.await.ok()
}

/// Outside the steady phase, the view is published at least this often, even without a decision.
const MOVING_INTERVAL: Span = Span::millis(150);
/// The same interval in the steady phase. It is longer because each update wakes every client, and
/// just under two ticks.
const STEADY_INTERVAL: Span = Span::millis(950);
/// Changes are batched for this long, because building a view costs more than a decision and would
/// delay the next step of a failover.
const PUBLISH_DELAY: Span = Span::millis(100);
/// The events that may wait for a cluster. Reads leave a part to changes, and those a part to the agents.
const REQUESTS_MAX: usize = 512;

/// The parts of the view whose changes are published without waiting for the next interval.
type ViewSummary = (ClusterState, Phase, Option<NodeId>, Vec<Verdict>);

fn view_summary(view: &ClusterView) -> ViewSummary {
    let verdicts = view.nodes.iter().map(|n| n.verdict).collect();
    (view.state, view.phase.phase, view.primary.clone(), verdicts)
}

struct Plane {
    /// As read at start; `running` has the parts that a reload replaces.
    config: PlaneConfig,
    running: watch::Sender<Arc<Running>>,
    reloader: Reloader,
    catching_up: revisions::CatchingUp,
    notifications: Notifications,
    prober: Prober,
    controller: Controller,
    store: Box<dyn PlaneStore>,
    storage: Storage,
    /// The cluster's clock. Every report that arrived before this time has been read.
    last: Timestamp,
    turns: turns::Turns,
    /// They end with the cluster.
    tasks: JoinSet<()>,
    journal: Packer,
    agents: agents::Agents,
    journaled: Timestamp,
    feed: Feed,
    published: Timestamp,
    told: ViewSummary,
    /// When unpublished changes are due; `None` if there are none.
    news_due: Option<Timestamp>,
    audit_log: AuditLog,
    credentials: Credentials,
    historian: Historian,
    recorder: Recorder,
    idle: idle::Idle,
    interventions: interventions::Interventions,
    status_requested: Arc<tokio::sync::Notify>,
    /// When the journal last got a checkpoint for the recorder.
    checkpointed: Timestamp,
    observed: facts::Observed,
    monitoring: Monitoring,
    /// `None` unless the plane has a directory of clusters.
    fleet: Option<fleet::Member>,
    /// `None` unless another tool runs the cluster.
    supervision: Option<supervision::Supervision>,
    /// The replication across regions that is in the audit log.
    transfers: regions::Transfers,
    trouble: String,
    /// A failure of the store, after which the loop ends.
    broken: Option<StoreError>,
    commands: commands::Started,
    delegated: jobs::Delegated,
    reads: reads::ReadRecords,
    logged: quorate_notify::event::Context,
    watch: credentials::CredentialWatch,
}

/// What a cluster's main loop gets from the supervisor.
#[derive(Clone)]
pub(super) struct Surroundings {
    pub(super) clusters: Clusters,
    pub(super) credentials: Credentials,
    pub(super) coordination: Option<Coordination>,
    pub(super) storage: Storage,
    pub(super) lateness: Lateness,
    pub(super) approved: Approved,
    /// Closed when the loop has to end.
    pub(super) stop: watch::Receiver<()>,
}

/// Runs one cluster's main loop, until it is told to stop or has a new list of nodes. `started` is told
/// when it takes requests.
pub(super) async fn serve(
    config: PlaneConfig,
    surroundings: Surroundings,
    started: Option<oneshot::Sender<()>>,
) -> Result<(), StartError> {
    let mut stop = surroundings.stop.clone();
    let place = tokio::select! {
        biased;
        _ = stop.changed() => return Ok(()),
        place = STARTS.admit() => place,
    };
    let plane = place.run(move || open(config, surroundings)).await??;
    let _ = started.map(|started| started.send(()));
    turns::run(plane, stop).await
}

/// Restores a cluster from its store, and makes it known to the servers.
fn open(
    config: PlaneConfig,
    Surroundings { clusters, credentials, coordination, storage, lateness, approved, stop }: Surroundings,
) -> Result<Box<Plane>, StartError> {
    let store = storage.open(&config.cluster.cluster_id)?;
    let mut config = revisions::resume(config, store.local())?;
    let stored = reload::applied(store.local(), storage.term.is_none().then_some(approved.at))?;
    let (running, read_at) = Running::resume(&config, &approved, stored)
        .map_err(|problem| StartError::Other(problem.to_string()))?;
    config.cluster.clone_from(&running.setup.cluster);
    // The only cluster's pins apply to every handshake; one of several has its own.
    let pins = running.setup.allowlist.pins();
    let credentials = if config.in_directory { credentials.pinned(pins) } else { credentials };
    credentials.repin(pins);
    let (running, current) = watch::channel(Arc::new(running));
    let (requests_in, requests) = mpsc::channel(REQUESTS_MAX);
    let exports = Exports::new(config.cluster.cluster_id.clone(), credentials.clone());
    let audit_log = AuditLog::open(store.local(), exports)?;
    let now = os::now();
    let (controller, first) = begin(&config, &current.borrow().setup, store.local(), now)?;
    let feed = Feed::empty(format!("plane-{}", now.0));
    let open = controller.open_incident().and_then(|open| Incident::number_of(&open.id));
    let mut plane = Plane {
        monitoring: Monitoring::new(controller.view()),
        supervision: supervision::Supervision::start(&config.cluster, &requests_in)?,
        fleet: coordination.map(fleet::Member::new),
        running,
        notifications: Notifications::start(&config, store.local(), audit_log.count())?,
        reloader: Reloader::start(current.clone(), credentials.clone(), requests_in.clone()),
        catching_up: Default::default(),
        prober: Prober::default(),
        controller,
        last: now,
        turns: turns::Turns::new(requests, clusters.clone(), lateness),
        tasks: JoinSet::new(),
        journal: Packer::default(),
        agents: agents::Agents::default(),
        journaled: now,
        feed: feed.clone(),
        published: now,
        told: ViewSummary::default(),
        news_due: None,
        audit_log,
        credentials: credentials.clone(),
        historian: Historian::start(store.local(), &config.state_dir),
        recorder: Recorder::new(config.state_dir.clone(), open),
        idle: idle::Idle::default(),
        interventions: Default::default(),
        status_requested: Arc::default(),
        store,
        storage,
        checkpointed: now,
        observed: Default::default(),
        transfers: Default::default(),
        watch: Default::default(),
        commands: Default::default(),
        delegated: Default::default(),
        reads: Default::default(),
        logged: Default::default(),
        trouble: String::new(),
        broken: None,
        config,
    };
    plane.resume(first, read_at, &requests_in)?;
    let (id, published) = (plane.config.cluster.cluster_id.clone(), plane.monitoring.published());
    let running = current.clone();
    let cluster = Cluster {
        id: id.clone(),
        requests: requests_in.clone(),
        inbox: Arc::clone(&plane.turns.inbox),
        feed,
        running,
        published,
        credentials,
    };
    if plane.supervision.is_none() {
        cluster.inbox.expect_agents(plane.config.cluster.nodes.len(), os::now());
    }
    if stop.has_changed().is_ok() {
        clusters.set(&id, Some(Ok(Arc::new(cluster))));
    }
    // The simulator knows only quorate's own protocol, and cannot forecast what a Redis would lose.
    if plane.supervision.is_none() {
        let views = plane.monitoring.published();
        let simulations = Simulations {
            running: current,
            views,
            results: requests_in,
            requested: Arc::clone(&plane.status_requested),
        };
        if !plane.controller.engine().cluster().engine.has_redis() {
            plane
                .tasks
                .spawn(os::tasks::boxed(simulations.clone().forecast_failures(plane.feed.clone())));
        }
        plane.tasks.spawn(os::tasks::boxed(simulations.simulate_plans()));
    }
    Ok(Box::new(plane))
}

impl Plane {
    /// Starts the checks of this host, and takes up what the store says was in progress.
    fn resume(
        &mut self,
        first: Decision,
        read_at: quorate_model::WallTime,
        requests: &mpsc::Sender<Request>,
    ) -> Result<(), StartError> {
        self.tasks.spawn(os::tasks::boxed(host_checks::watch_certificates(
            self.credentials.clone(),
            requests.clone(),
        )));
        let state_dir = self.config.state_dir.clone();
        self.tasks.spawn(os::tasks::boxed(host_checks::watch_disk_space(
            state_dir,
            self.running.subscribe(),
            requests.clone(),
        )));
        self.tend_probes();
        self.resume_notifications()?;
        self.resume_transfers()?;
        self.resume_reads()?;
        self.resume_links()?;
        self.settle(first);
        self.record_election();
        self.record_offline_change(read_at)?;
        Ok(())
    }
}

/// A timer that ticks at once, and does not make up for missed ticks. All timers of one period tick together, so
/// that one wake-up serves every cluster.
pub(super) fn every(period: Duration) -> tokio::time::Interval {
    static ORIGIN: LazyLock<tokio::time::Instant> = LazyLock::new(tokio::time::Instant::now);
    let mut timer = tokio::time::interval_at(*ORIGIN, period);
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    timer
}

fn begin(
    config: &PlaneConfig,
    setup: &Setup,
    store: &Sqlite,
    now: Timestamp,
) -> Result<(Controller, Decision), StartError> {
    let unreadable = |name: &str, e| {
        let place = config.state_dir.display();
        StartError::Other(format!("the {name} snapshot in {place} is unreadable: {e}"))
    };
    let saved = Saved::load(|name| Ok(store.document(name)?), unreadable)?;
    let (mut controller, decision) = Controller::start(setup.clone(), saved, now, os::wall());
    controller.commands = config.commands.clone();
    controller.restart_journal(quorate_wire::program());
    Ok((controller, decision))
}

impl Plane {
    fn take(&mut self, request: Request) {
        self.idle.note_news();
        match request {
            Request::Attached(node, sender) => {
                tracing::info!(%node, "agent connected");
                self.agents.insert(node.clone(), sender);
                self.ask_for_head(node);
            }
            Request::Identified(node, process, sender) => {
                let counted = self.controller.engine().process_of(&node);
                self.agents.identify(node, process, sender, counted);
            }
            Request::FromAgent(node, FromAgent::Intervened(number, outcome)) => {
                self.intervened(&node, number, outcome)
            }
            // Reports come through the inbox, and settings with their process.
            Request::FromAgent(_, FromAgent::Report(_) | FromAgent::Settings(_)) => {}
            Request::FromAgent(node, FromAgent::Reply(reply)) => {
                self.input(Input::Reply { node, reply })
            }
            Request::Simulated(made) => match *made {
                Simulated::Death(made) => self.controller.show_forecast(made),
                Simulated::Outdated => self.controller.withdraw_forecast(),
                Simulated::Plan(made) => self.controller.show_simulation(made),
            },
            Request::Subject(node, subject) => _ = self.observed.subjects.insert(node, subject),
            Request::FromAgent(node, FromAgent::AuditHead(head)) => self.compare_head(&node, head),
            Request::FromAgent(node, FromAgent::Reloaded(change)) => {
                self.record_agent_change(&node, &change)
            }
            Request::Settings(node, process, settings) => {
                self.observed.drift.receive(node.clone(), process, *settings);
                self.follow_counted_agent(&node);
            }
            Request::Revisions(chain) => self.take_revisions(chain),
            Request::Hangup => self.reloader.signalled(),
            Request::Record { rule, actor, text, data, stored } => {
                let rule = (rule, "configuration");
                let text = visible(&text).into_owned();
                let decision =
                    self.controller.note_as(self.now(), os::wall(), rule, &actor, text, data);
                let _ = stored.send(self.settle(decision));
            }
            Request::Reviewed(reviewed) => self.finish_reload(*reviewed),
            Request::Unreadable(node, why) => {
                if self.observed.unreadable.insert(node.clone(), why.clone()).is_none() {
                    tracing::warn!(%node, "{why}");
                    self.publish();
                }
            }
            Request::Certificates(found) => self.input(Input::Certificates(found)),
            Request::Supervisor(event) => self.input(Input::Supervisor(event)),
            Request::Polled(event, servers) => {
                self.controller.show_queried(servers);
                self.input(Input::Supervisor(event));
            }
            Request::Reads(node, reads) => drop(self.reads.received.insert(node, reads)),
            Request::DiskSpace(found) => self.input(Input::DiskSpace(found)),
            Request::Call { request: CallRequest::View, answer, .. } if answer.is_closed() => {}
            Request::Call { who, from, request, answer } => {
                self.watch.caller = from.map(|from| (who.clone(), from));
                self.call(&who, &request, answer);
            }
        }
        self.watch.caller = None;
    }

    /// The periodic work. Its parts share one view, which is costly to build.
    fn tick(&mut self, clusters: &Clusters) {
        self.coordinate();
        self.expire_interventions();
        self.finish_command();
        let is_steady = matches!(self.told, (ClusterState::Healthy, Phase::Steady, ..));
        self.idle.tick(is_steady && !self.feed.is_watched(), self.audit_log.count());
        self.tend_probes();
        self.watch_links(clusters);
        self.observed.clusters = clusters.count();
        self.estimate_exposure();
        self.watch_keys();
        let records = self.audit_log.count();
        let view = self.idle.take_view_due(self.now(), records).then(|| self.assess());
        if let Some(view) = &view {
            self.observe(view);
        }
        if let Some(decision) = self.controller.observe_gates(self.now(), os::wall()) {
            self.settle(decision);
        }
        self.tend_notifications(view.as_ref());
        self.tend_evacuation(clusters);
        self.tend_jobs(clusters);
        self.record_transfers();
        self.record_reads();
        self.monitoring.mark_alive();
        let Some(view) = view else { return };
        self.avoid_primary(&view);
        if self.news_due.is_none() && self.is_publication_due(self.now()) {
            // Whatever has been recorded since may have changed the view.
            let view = if records == self.audit_log.count() { view } else { self.assess() };
            self.publish_assessed(view);
        }
    }

    /// Whether the regular publication is due. A change gets one of its own soon.
    fn is_publication_due(&mut self, now: Timestamp) -> bool {
        let view = self.controller.engine().view();
        let moves = view.phase.phase != Phase::Steady;
        let interval = if moves { MOVING_INTERVAL } else { STEADY_INTERVAL };
        if view_summary(view) != self.told {
            self.news_due.get_or_insert(now + PUBLISH_DELAY);
        }
        self.news_due.is_none() && now.since(self.published) >= interval
    }

    fn record_election(&mut self) {
        let Some(term) = &self.storage.term else { return };
        let (name, token) = (term.name(), term.token().to_string());
        let text = format!("{name} is now the leading control plane");
        let rule = (rules::LEADER_ELECTED, "plane");
        let data = serde_json::json!({"plane": name, "token": token});
        let decision = self.controller.note_as(self.now(), os::wall(), rule, "plane", text, data);
        self.settle(decision);
    }

    fn running(&self) -> Arc<Running> {
        Arc::clone(&self.running.borrow())
    }

    fn now(&self) -> Timestamp {
        self.last + Span(1)
    }

    /// Handles one input: decides, stores the decision, and carries it out.
    fn input(&mut self, input: Input) {
        self.decide(self.now(), Some(input));
    }

    /// Stores a decision and releases its effects; `false` if the store failed.
    fn settle(&mut self, decision: Decision) -> bool {
        self.settle_with(decision, [])
    }

    /// Like `settle`, and stores documents of the plane's own with a decision that has records.
    fn settle_with(
        &mut self,
        mut decision: Decision,
        own: impl IntoIterator<Item = (&'static str, String)>,
    ) -> bool {
        let now = decision.at();
        self.last = now;
        self.journal.extend(self.controller.take_journal());
        if decision.is_empty() {
            return true;
        }
        let journal = self.journal.take();
        self.add_origins(&mut decision);
        let mut documents = self.controller.documents(&decision);
        documents.extend(own);
        let batch = Batch {
            at: decision.at(),
            records: decision.records(),
            journal: &journal,
            documents: &documents,
        };
        match self.store.append(&batch) {
            Ok(receipt) => {
                for record in decision.records() {
                    self.logged.log(record);
                }
                let advanced = Controller::advances_runs(&decision);
                for effect in decision.release(&receipt) {
                    self.act(effect);
                }
                self.start_commands();
                let engine = self.controller.engine();
                self.monitoring.decided(engine.snapshot().run.is_some(), || engine.view());
                self.trouble.clear();
                self.record_journal(&journal);
                if let Err(error) = self.audit_log.catch_up(self.store.local()) {
                    tracing::error!("{error}");
                }
                self.notifications.notifier.announce(self.audit_log.count());
                self.news_due.get_or_insert(now + PUBLISH_DELAY);
                // A runbook's next step is shown at once, unless that would delay a failover.
                if advanced && self.controller.engine().snapshot().run.is_none() {
                    self.news_due = Some(now);
                }
                true
            }
            Err(error) => {
                // Without a receipt the effects are dropped. The engine in memory is now ahead of
                // the store, so restore it from there.
                self.store_failed(error);
                if self.broken.is_none()
                    && let Ok((controller, _)) =
                        begin(&self.config, &self.running().setup, self.store.local(), now)
                {
                    self.controller = controller;
                    self.compare_settings();
                    self.tend_probes();
                    self.fleet.iter_mut().for_each(|member| member.told = None);
                }
                self.publish();
                false
            }
        }
    }

    fn flush_journal(&mut self, now: Timestamp) {
        self.journal.extend(self.controller.take_journal());
        let journal = self.journal.take();
        if journal.is_empty() {
            return;
        }
        self.journaled = now;
        match self.store.append(&Batch { at: now, journal: &journal, ..Batch::default() }) {
            Ok(_) => {
                self.trouble.clear();
                self.record_journal(&journal);
            }
            Err(error) => {
                self.store_failed(error);
                // The journal now has a gap, so start again with a checkpoint.
                self.controller.restart_journal(quorate_wire::program());
            }
        }
    }

    fn store_failed(&mut self, error: StoreError) {
        tracing::error!("{error}");
        self.trouble = format!("cannot record decisions: {error}");
        if error.is_final() {
            self.broken = Some(error);
        }
    }

    fn act(&mut self, effect: Effect) {
        let (node, command) = match (effect, &mut self.supervision) {
            (Effect::Command { node, command }, _) => (node, command),
            (Effect::SwitchOver(plan), Some(tool)) => return tool.switch_over(plan),
            (Effect::Restore(settings), Some(tool)) => return tool.restore(settings),
            (Effect::SwitchOver(_) | Effect::Restore(_), None) => return,
        };
        match self.agents.get(&node) {
            // A full or closed queue counts as a lost message: the engine resends.
            Some(sender) => _ = sender.try_send(ToAgent::Command(*command)),
            None => tracing::warn!(%node, "agent is not connected; command not sent"),
        }
    }

    fn full_view(&mut self) -> ClusterView {
        let view = self.assess();
        self.completed(view, false, true)
    }

    /// Adds what no finding rests on. A brief view lacks old records, and only one that is shown to a user
    /// lists the runbooks.
    fn completed(&self, view: ClusterView, is_brief: bool, is_shown: bool) -> ClusterView {
        let mut view = self.controller.complete(view, is_shown);
        // An API request may still be waiting for the outcome of the previous plan.
        let is_executing = self.controller.engine().snapshot().run.is_some();
        let records = self.audit_log.recent();
        let records =
            records.filter(|r| !is_brief || is_executing && r.record.kind() == RecordKind::Outcome);
        (view.records, view.record_count) = (records.cloned().collect(), self.audit_log.count());
        view.simulated |= self.config.simulated;
        view.for_peers = self.peer_facts();
        let heads = self.audit_log.witnesses().heads();
        view.witnessed = heads.into_iter().map(|(node, head)| (node, head.number)).collect();
        view
    }

    fn publish(&mut self) {
        let view = self.assess();
        self.publish_assessed(view);
    }

    fn publish_assessed(&mut self, view: ClusterView) {
        (self.published, self.news_due) = (self.now(), None);
        self.told = view_summary(self.controller.engine().view());
        let is_watched = self.feed.is_watched();
        let is_executing = self.controller.engine().snapshot().run.is_some();
        let is_brief =
            !is_watched && (is_executing || self.idle.is_idle_at(self.audit_log.count()));
        let view = self.completed(view, is_brief, is_watched);
        if is_watched {
            self.feed.publish(&view);
        }
        self.monitoring.publish(view);
    }
}

/// How long an agent's stream may be silent before it is closed.
pub(super) const AGENT_SILENCE_MAX: Duration = Duration::from_secs(30);
