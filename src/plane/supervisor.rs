//! The plane's process: it runs each cluster's main loop, and the servers in front of them.
//!
//! With a single cluster, an error of that cluster ends the process. With a directory of clusters,
//! only the cluster stops, and is started again from its files and its store. With several planes,
//! the loops start when this plane is elected, and stop when it loses the lead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use quorate_access::permissions::permit;
use quorate_access::reload::invalid;
use quorate_config::plane::{Directory, PlaneFiles};
use quorate_config::{Allowlist, PlaneConfig, Problem};
use quorate_model::fleet::ClustersChange;
use quorate_model::leader::LeaderToken;
use quorate_model::permission::Privilege;
use quorate_model::reload::{ReloadRequest, SIGHUP};
use quorate_model::text::TEXT_MAX;
use quorate_model::{ClusterId, NotDone, WallTime};
use quorate_os as os;
use quorate_wire::NotLeading;
use quorate_wire::tls::Credentials;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tracing::Instrument as _;

use crate::clusters::{Clusters, Slot};
use crate::coordination::Coordination;
use crate::lateness::Lateness;
use crate::leadership::{Candidate, Role};
use crate::resignation::{Reach, Resignation};
use crate::running::{Approved, Running};
use crate::runtime::{self, Request, StartError, Surroundings};
use crate::storage::{self, Storage};
use crate::{api, monitoring, server};

/// The delay before a cluster is started again. It doubles up to the second value.
const RESTART_AFTER: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// How long a main loop gets to start before the servers do, and to end.
const PATIENCE: Duration = Duration::from_secs(3);

/// A request to read the directory of clusters again.
struct Rescan {
    who: String,
    request: ReloadRequest,
    reply: oneshot::Sender<Result<ClustersChange, NotDone>>,
}

/// What the servers need of the process as a whole.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) clusters: Clusters,
    /// With the pins for requests that concern no single cluster.
    pub(super) credentials: Credentials,
    /// For new connections. With several clusters, pins are checked for each request instead, so that
    /// one cluster's pins lock out no other's nodes.
    pub(super) handshakes: Credentials,
    /// The identities that are not limited to clusters; `None` with a single cluster.
    pub(super) allowlist: watch::Receiver<Option<Arc<Allowlist>>>,
    pub(super) lateness: Lateness,
    rescans: mpsc::Sender<Rescan>,
    /// It says that this plane leads only once the clusters have started.
    role: watch::Receiver<Role>,
}

impl Host {
    /// The token for agents, or why this plane takes no requests.
    pub(super) fn token(&self) -> Result<LeaderToken, NotLeading> {
        self.role.borrow().token()
    }

    /// Ends `stream` when this plane stops leading. A main loop that hangs would keep it open, and its client
    /// from looking for the next leader.
    pub(super) fn while_leading<S: Stream>(
        &self,
        stream: S,
    ) -> impl Stream<Item = S::Item> + use<S> {
        let mut role = self.role.clone();
        let token = self.token().ok();
        stream.take_until(async move {
            let _ = role.wait_for(|role| role.token().ok() != token).await;
        })
    }

    /// Adds and removes clusters, if the user's role is not limited to some.
    pub(super) async fn rescan(
        &self,
        who: String,
        request: ReloadRequest,
    ) -> Result<ClustersChange, NotDone> {
        if who == SIGHUP {
            return Err(NotDone::new("role", "the name SIGHUP is reserved"));
        }
        let ((reply, answer), busy) =
            (oneshot::channel(), || invalid("another reload is in progress"));
        self.rescans.try_send(Rescan { who, request, reply }).map_err(|_| busy())?;
        answer.await.unwrap_or_else(|_| Err(busy()))
    }
}

/// The task that keeps one cluster running.
struct Actor {
    /// Dropped to stop it.
    _stop: watch::Sender<()>,
    task: JoinHandle<Result<(), StartError>>,
}

impl Actor {
    async fn stop(self) {
        drop(self._stop);
        let _ = tokio::time::timeout(PATIENCE, self.task).await;
    }
}

struct Supervisor {
    host: Host,
    allowlist: watch::Sender<Option<Arc<Allowlist>>>,
    /// `None` with a single cluster.
    directory: Option<(Directory, Coordination)>,
    actors: BTreeMap<ClusterId, Actor>,
    storage: Storage,
    role: watch::Sender<Role>,
    /// The files as they were last read without an error.
    files: PlaneFiles,
    /// Each cluster's files when the process started, or when a reload added the cluster.
    approved: BTreeMap<ClusterId, Approved>,
    started: WallTime,
}

fn other(what: &str, error: impl std::fmt::Display) -> StartError {
    StartError::Other(format!("{what}: {error}"))
}

/// Runs the control plane until it receives SIGTERM.
///
/// # Errors
/// [`StartError`] if it cannot start, or if the disk of its only cluster fails later.
pub async fn run(files: PlaneFiles) -> Result<(), StartError> {
    let PlaneFiles { listen, http, tls, directory, .. } = files.clone();
    let mut hangup = os::Hangup::listen().map_err(|e| other("signals", e))?;
    let mut end = signal(SignalKind::terminate()).map_err(|e| other("signals", e))?;
    let listener = bind(&listen)?;
    let shared = directory.as_ref().map(|directory| Arc::new(directory.allowlist.clone()));
    let credentials = Credentials::of_service(&tls, &files.state_dir)?;
    let mut handshakes = credentials.clone();
    if let Some(shared) = &shared {
        handshakes = handshakes.pinned(&shared.pins().suites_only());
        credentials.repin(shared.pins());
        os::raise_file_limit();
    }
    os::tasks::spawn(crate::runtime::refresh_certificates(credentials.clone()));
    crate::revocations::start(&files, credentials.clone());
    let (allowlist, (rescans, mut rescan)) = (watch::Sender::new(shared), mpsc::channel(4));
    let role = watch::Sender::new(Role::starting());
    let state = storage::state_dir(&files).await?;
    let host = Host {
        role: role.subscribe(),
        clusters: Clusters::default(),
        credentials,
        handshakes,
        allowlist: allowlist.subscribe(),
        lateness: Lateness::watch(),
        rescans,
    };
    let coordination = directory.as_ref().map(|d| Coordination::new(d.max_concurrent_failovers));
    let directory = directory.zip(coordination);
    let ((elected, mut election), planes) =
        (watch::channel(Role::starting()), watch::Sender::default());
    let etcd = storage::etcd_client(&files).await?;
    let clusters = files.clusters.keys().cloned().collect();
    remember_secrets(&files);
    let space = crate::etcd_space::watch(etcd.clone(), &files);
    let rotations = crate::rotation::start(&files, state.clone(), planes.subscribe());
    let storage = Storage {
        rotations,
        secret_problems: crate::storage::watch_secrets(&files),
        state: state.clone(),
        term: None,
        planes: planes.subscribe(),
        space,
        handover: Arc::default(),
    };
    let actors = BTreeMap::new();
    let started = os::wall();
    let approved = approved_at(&files, started);
    let mut supervisor = Supervisor {
        host: host.clone(),
        allowlist,
        directory,
        actors,
        storage,
        role,
        files,
        approved,
        started,
    };
    let candidate = match etcd {
        Some(client) => {
            supervisor.assume(Role::starting()).await;
            let candidate = Candidate {
                client,
                state,
                clusters,
                running: host.clusters.clone(),
                file: supervisor.files.file.clone(),
                role: elected,
                planes,
            };
            Some(tokio::task::spawn_blocking(|| candidate.run()))
        }
        None if supervisor.assume(Role::Alone(storage::token_alone(&state)?)).await => None,
        None => return supervisor.failure().await,
    };
    if let Some(address) = &http.monitoring {
        monitoring::serve(address, host.clone())
            .map_err(|e| other(&format!("cannot listen on {address} (http.monitoring)"), e))?;
    }
    api::start(&http, host.clone())?;
    server::start(listener, host, &supervisor.files)?;
    tracing::info!(clusters = supervisor.files.clusters.len(), %listen, "plane started");
    let ended = supervise(
        &mut supervisor,
        &mut election,
        candidate.is_some(),
        &mut rescan,
        &mut hangup,
        &mut end,
    )
    .await;
    supervisor.stop_all().await;
    // The candidate then gives up its lease, so that another plane takes over at once.
    drop(election);
    if let Some(candidate) = candidate {
        let _ = tokio::time::timeout(PATIENCE, candidate).await;
    }
    ended
}

fn bind(listen: &str) -> Result<std::net::TcpListener, StartError> {
    std::net::TcpListener::bind(listen).map_err(|e| {
        let hint = format!("{e}; is another plane running, or is the port taken?");
        other(&format!("cannot listen on {listen}"), hint)
    })
}

fn remember_secrets(files: &PlaneFiles) {
    // A standby plane has to page too, once it leads.
    let channels =
        files.clusters.values().flatten().flat_map(|config| &config.notifications.channels);
    os::secrets::remember(channels.flat_map(|channel| channel.target.secrets()));
}

fn approved_at(
    files: &PlaneFiles,
    started: quorate_model::WallTime,
) -> BTreeMap<ClusterId, Approved> {
    files.clusters.iter().map(|(id, config)| (id.clone(), Approved::of(config, started))).collect()
}

/// Follows elections, signals and reloads until the plane has to end.
async fn supervise(
    supervisor: &mut Supervisor,
    election: &mut watch::Receiver<Role>,
    is_candidate: bool,
    rescan: &mut mpsc::Receiver<Rescan>,
    hangup: &mut os::Hangup,
    end: &mut tokio::signal::unix::Signal,
) -> Result<(), StartError> {
    let mut second = runtime::every(Duration::from_secs(1));
    let mut resignation = Resignation::default();
    loop {
        tokio::select! {
            _ = second.tick(), if is_candidate => supervisor.consider(&mut resignation),
            _ = end.recv() => break Ok(()),
            () = hangup.recv() => supervisor.signalled().await,
            Some(Rescan { who, request, reply }) = rescan.recv() => {
                let _ = reply.send(supervisor.rescan(&who, &request).await);
            }
            changed = election.changed(), if is_candidate => {
                if let Err(error) = changed {
                    break Err(other("the election's thread failed", error));
                }
                let role = election.borrow_and_update().clone();
                supervisor.assume(role).await;
            }
            failed = supervisor.failure() => {
                supervisor.actors.clear();
                break failed;
            }
        }
    }
}

impl Supervisor {
    /// Starts or stops all clusters. Returns `false` if the only cluster did not start.
    async fn assume(&mut self, role: Role) -> bool {
        self.role.send_replace(if role.term().is_some() {
            Role::taking_over()
        } else {
            role.clone()
        });
        self.stop_all().await;
        self.storage.term = role.term();
        if self.storage.term.is_some() {
            self.reread().await;
        }
        let mut clusters = self.files.clusters.clone();
        clusters.extend(self.without_files().await);
        for id in self.host.clusters.all().into_keys() {
            self.host.clusters.set(&id, None);
        }
        let mut started = vec![];
        for (id, config) in clusters {
            match role {
                Role::Standby(_) => {
                    self.host.clusters.set(&id, Some(Err("this plane is a standby".into())))
                }
                Role::Alone(_) | Role::Leader(_) => started.push(self.start(id, config)),
            }
        }
        let has_started = self.wait_for(started).await;
        self.role.send_replace(role);
        has_started || self.directory.is_some()
    }

    /// Resigns if this plane leads but can manage no cluster.
    fn consider(&self, resignation: &mut Resignation) {
        let reach = |slot: Slot| {
            Reach::of(slot.ok().and_then(|cluster| cluster.published.view()).as_deref())
        };
        let best = self.host.clusters.all().into_values().map(reach).max();
        let could_help = self.storage.has_standby() && self.storage.unwritable().is_none();
        if resignation.is_due(best.filter(|best| could_help || *best == Reach::Quorum), os::now()) {
            tracing::warn!("this plane reaches no cluster's quorum, and lets another plane lead");
            self.storage.give_way();
        }
    }

    async fn read_files(&self) -> Result<PlaneFiles, NotDone> {
        let file = self.files.file.clone();
        let read = tokio::task::spawn_blocking(move || PlaneFiles::read(&file));
        let read = tokio::time::timeout(PATIENCE, read).await;
        read.map_err(invalid)?.map_err(invalid)?.map_err(invalid)
    }

    /// A new leader reads its files again, for the clusters that were added since it started. What a
    /// reload may change is taken from the store instead; see [`Running::resume`].
    async fn reread(&mut self) {
        match self.read_files().await {
            Ok(new)
                if new.directory.is_none()
                    && !new.clusters.keys().eq(self.files.clusters.keys())
                    || new.directory.is_some() != self.directory.is_some()
                    || new.state_dir != self.files.state_dir =>
            {
                tracing::error!("plane.yaml needs a restart; the earlier files stay in use");
            }
            Ok(mut new) => {
                for (id, config) in new.clusters.iter_mut().filter(|(_, config)| config.is_err()) {
                    if let Some(Ok(earlier)) = self.files.clusters.get(id) {
                        *config = Ok(earlier.clone());
                    }
                }
                if let Some(directory) = &new.directory {
                    self.host.credentials.repin(directory.allowlist.pins());
                    self.allowlist.send_replace(Some(Arc::new(directory.allowlist.clone())));
                }
                self.files = new;
            }
            Err(error) => tracing::error!("the earlier files stay in use: {error}"),
        }
    }

    /// The clusters that the previous leader managed, and that this plane's directory lacks. They are
    /// shown as not running, and tried again like any cluster with an error.
    async fn without_files(&self) -> Vec<(ClusterId, Result<PlaneConfig, Problem>)> {
        let storage = self.storage.clone();
        let file = self.files.file.clone();
        let known: Vec<_> = self.files.clusters.keys().cloned().collect();
        let find = move || {
            let read = |id| (ClusterId::clone(&id), PlaneConfig::read_cluster(&file, &id));
            storage.managed_besides(&known).into_iter().map(read).collect()
        };
        tokio::task::spawn_blocking(find).await.unwrap_or_default()
    }

    async fn stop_all(&mut self) {
        let actors = std::mem::take(&mut self.actors).into_values();
        let tasks: Vec<_> = actors.map(|actor| actor.task).collect();
        let deadline = tokio::time::Instant::now() + PATIENCE;
        for task in tasks {
            let _ = tokio::time::timeout_at(deadline, task).await;
        }
    }

    /// Starts a cluster. The result says when it runs, and is dropped if its first start fails.
    fn start(
        &mut self,
        id: ClusterId,
        config: Result<PlaneConfig, Problem>,
    ) -> oneshot::Receiver<()> {
        let ((_stop, stop), (started, running)) = (watch::channel(()), oneshot::channel());
        self.host.clusters.set(&id, Some(Err("it is starting".into())));
        let surroundings = Surroundings {
            clusters: self.host.clusters.clone(),
            credentials: self.host.credentials.clone(),
            coordination: self.directory.as_ref().map(|(_, coordination)| coordination.clone()),
            storage: self.storage.clone(),
            lateness: self.host.lateness.clone(),
            approved: self
                .approved
                .get(&id)
                .cloned()
                .unwrap_or(Approved { at: self.started, texts: None }),
            stop,
        };
        let directory = self.directory.as_ref().map(|(directory, _)| directory.clone());
        let task =
            os::tasks::spawn(keep_running((id.clone(), config), directory, surroundings, started));
        self.actors.insert(id, Actor { _stop, task });
        running
    }

    /// Whether all have started. One cluster on a hung disk does not hold up the others.
    async fn wait_for(&self, started: Vec<oneshot::Receiver<()>>) -> bool {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        let mut all = true;
        for one in started {
            all &= match self.directory {
                Some(_) => {
                    tokio::time::timeout_at(deadline, one).await.is_ok_and(|ran| ran.is_ok())
                }
                None => one.await.is_ok(),
            };
        }
        all
    }

    /// Waits for the end of the only cluster; with a directory, forever.
    async fn failure(&mut self) -> Result<(), StartError> {
        match self.actors.values_mut().next().filter(|_| self.directory.is_none()) {
            Some(only) => {
                (&mut only.task).await.unwrap_or_else(|e| Err(other("the plane failed", e)))
            }
            None => std::future::pending().await,
        }
    }

    async fn signalled(&mut self) {
        if self.host.token().is_err() {
            return self.reread().await;
        }
        if let Err(refusal) = self.rescan(SIGHUP, &ReloadRequest::by_signal()).await {
            return tracing::error!("the plane's configuration is unchanged: {refusal}");
        }
        for cluster in self.host.clusters.running() {
            os::tasks::spawn(async move { cluster.requests.send(Request::Hangup).await });
        }
    }

    async fn rescan(
        &mut self,
        who: &str,
        request: &ReloadRequest,
    ) -> Result<ClustersChange, NotDone> {
        self.host.token().map_err(|why| invalid(format!("this plane {why}")))?;
        if self.directory.is_none() {
            return Ok(ClustersChange::default());
        }
        let mut files = self.read_files().await?;
        let new = files
            .directory
            .ok_or_else(|| invalid("a change from clusters to cluster needs a restart"))?;
        let change = ClustersChange {
            added: files
                .clusters
                .keys()
                .filter(|id| !self.actors.contains_key(*id))
                .cloned()
                .collect(),
            removed: self
                .actors
                .keys()
                .filter(|id| !files.clusters.contains_key(*id))
                .cloned()
                .collect(),
        };
        if change != ClustersChange::default() {
            self.check(&change, (who, request), &files.clusters)?;
        }
        if request.dry_run {
            return Ok(change);
        }
        // Otherwise a user of one cluster could apply an edit that makes them a user of all.
        if self.may_rescan(who, request) {
            self.host.credentials.repin(new.allowlist.pins());
            self.allowlist.send_replace(Some(Arc::new(new.allowlist)));
        }
        for id in &change.removed {
            self.record(
                id,
                who,
                format!("{who} removed the cluster from the plane: {}", request.reason),
            )
            .await;
            if let Some(actor) = self.actors.remove(id) {
                actor.stop().await;
            }
            self.host.clusters.set(id, None);
            self.files.clusters.remove(id);
            let storage = self.storage.clone();
            let own = id.clone();
            if let Ok(Err(error)) =
                tokio::task::spawn_blocking(move || storage.mark_removed(&own)).await
            {
                tracing::error!(cluster = %id, "the next leader will report the cluster as missing: {error}");
            }
        }
        let added = change.added.iter().filter_map(|id| files.clusters.remove_entry(id));
        let mut started = vec![];
        for (id, config) in added {
            self.approved.insert(id.clone(), Approved::of(&config, os::wall()));
            self.files.clusters.insert(id.clone(), config.clone());
            started.push(self.start(id, config));
        }
        self.wait_for(started).await;
        for id in &change.added {
            self.record(
                id,
                who,
                format!("{who} added the cluster to the plane: {}", request.reason),
            )
            .await;
        }
        Ok(change)
    }

    fn may_rescan(&self, who: &str, request: &ReloadRequest) -> bool {
        who == SIGHUP
            || self
                .allowlist
                .borrow()
                .as_ref()
                .is_some_and(|list| permit(list, who, request.operation()).is_ok())
    }

    fn check(
        &self,
        change: &ClustersChange,
        (who, request): (&str, &ReloadRequest),
        configs: &BTreeMap<ClusterId, Result<PlaneConfig, Problem>>,
    ) -> Result<(), NotDone> {
        if !self.may_rescan(who, request) {
            let needed = request.operation().privilege().map_or("", Privilege::word);
            return Err(NotDone::new(
                "role",
                format!("{who} needs {needed} in all clusters to add or remove one"),
            ));
        }
        if !request.dry_run && !(1..=TEXT_MAX).contains(&request.reason.trim().chars().count()) {
            return Err(NotDone::new(
                "input",
                format!("a reason of 1 to {TEXT_MAX} characters is required"),
            ));
        }
        for config in change.added.iter().filter_map(|id| configs.get(id)) {
            Running::of(config.as_ref().map_err(invalid)?).map_err(invalid)?;
        }
        let removed =
            change.removed.iter().filter_map(|id| self.host.clusters.find(Some(id.as_str())).ok());
        for cluster in removed {
            let view = cluster.published.view();
            let why = if cluster.allowlist().rbac().policy_change.is_some() {
                "its changes need a sign-off; remove that workflow first"
            } else if view
                .is_some_and(|view| view.run.as_ref().is_some_and(|run| run.outcome.is_none()))
            {
                "a plan is running"
            } else {
                continue;
            };
            return Err(invalid(format!("cluster {} cannot be removed: {why}", cluster.id)));
        }
        Ok(())
    }

    async fn record(&self, id: &ClusterId, who: &str, text: String) {
        tracing::info!(cluster = %id, "{}", quorate_model::text::visible(&text));
        if let Ok(cluster) = self.host.clusters.find(Some(id.as_str())) {
            let actor = if who == SIGHUP { "plane" } else { who }.to_owned();
            let (stored, recorded) = oneshot::channel();
            let rule = quorate_model::rules::RECONFIGURED;
            let record =
                Request::Record { rule, actor, text, data: serde_json::Value::Null, stored };
            if cluster.requests.try_send(record).is_ok() {
                let _ = tokio::time::timeout(PATIENCE, recorded).await;
            }
        }
    }
}

/// Runs a cluster until it is told to stop. Without a directory, its first error is the result.
async fn keep_running(
    (id, mut config): (ClusterId, Result<PlaneConfig, Problem>),
    directory: Option<Directory>,
    mut surroundings: Surroundings,
    started: oneshot::Sender<()>,
) -> Result<(), StartError> {
    let mut started = Some(started);
    let mut delay = RESTART_AFTER.0;
    loop {
        let began = tokio::time::Instant::now();
        let own = surroundings.clone();
        let first = started.take();
        let ended = match config.clone() {
            Ok(config) => {
                runtime::serve(config, own, first)
                    .instrument(tracing::error_span!("cluster", %id))
                    .await
            }
            Err(problem) => Err(StartError::Other((problem.to_string(), drop(first)).0)),
        };
        surroundings.coordination.iter().for_each(|coordination| coordination.leave(&id));
        if surroundings.storage.check().is_err() {
            // The supervisor stops every cluster, and the next leader continues.
            let _ = surroundings.stop.changed().await;
            return Ok(());
        }
        if ended.is_ok() && surroundings.stop.has_changed().is_ok() {
            continue;
        }
        if let Err(StartError::Store(_)) = ended {
            surroundings.storage.give_way();
        }
        let (Err(error), Some(directory)) = (&ended, directory.clone()) else { return ended };
        tracing::error!(cluster = %id, "the cluster is not managed, and will be started again: {error}");
        if surroundings.stop.has_changed().is_ok() {
            surroundings.clusters.set(&id, Some(Err(error.to_string())));
        }
        if began.elapsed() > RESTART_AFTER.1 {
            delay = RESTART_AFTER.0;
        }
        if tokio::time::timeout(delay, surroundings.stop.changed()).await.is_ok() {
            return Ok(());
        }
        delay = (delay * 2).min(RESTART_AFTER.1);
        let own = id.clone();
        let read =
            tokio::task::spawn_blocking(move || PlaneConfig::read_cluster(&directory.file, &own));
        config = read.await.map_err(|e| other("cannot read the files", e))?;
    }
}
