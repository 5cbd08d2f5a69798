//! Reloads of the plane's configuration. A background task reads and validates the files, one
//! request at a time. The main loop then records the change and switches to it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use quorate_access::reload::{check_unused, decide, invalid};
use quorate_access::revision::{Receiver, Source};
use quorate_config::revisions::Archive;
use quorate_config::sources::{self, Texts};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::plan::Approval;
use quorate_model::reload::{AppliedChange, Change, ReloadRequest, SIGHUP};
use quorate_model::revision::Revision;
use quorate_model::text::visible;
use quorate_model::{NodeId, NotDone, Timestamp, WallTime};
use quorate_os as os;
use quorate_store as store;
use quorate_store::{Batch, MANAGED, Store, StoreError};
use quorate_wire::tls::Credentials;
use tokio::sync::{mpsc, oneshot, watch};

use super::revisions::{Proposed, REVISION};
use super::{Caller, Plane, Request};
use crate::running::Running;

/// The store's document with the files that the plane last ran with.
const APPLIED: &str = "configuration";
/// The store's document with the time of each agent's last recorded reload.
const AGENT_RELOADS: &str = "agent_reloads";
/// The store's document with the `plane.yaml` of each of several planes, which differ.
const PLANE_FILES: &str = "plane_files";
/// The store's document with the sign-offs that were used and have not expired.
const USED_SIGN_OFFS: &str = "used_sign_offs";
/// Requests that may wait.
const WAITING_MAX: usize = 8;

#[derive(Debug)]
struct Job {
    who: String,
    request: ReloadRequest,
    /// `None` for a signal, and for an agent's revisions.
    caller: Option<Caller>,
    from: Option<IpAddr>,
    source: Source,
}

/// The files as the background task found them.
#[derive(Debug)]
pub(crate) struct Reviewed {
    job: Job,
    found: Result<(Change, Running), NotDone>,
    /// Dropped when the main loop is done, so that the next review starts from the result.
    _done: oneshot::Sender<()>,
}

/// The queue of the background task.
pub(super) struct Reloader {
    jobs: mpsc::Sender<Job>,
    pub(super) proposed: Proposed,
}

impl Reloader {
    pub(super) fn start(
        running: watch::Receiver<Arc<Running>>,
        credentials: Credentials,
        requests: mpsc::Sender<Request>,
    ) -> Self {
        let (jobs, mut waiting) = mpsc::channel::<Job>(WAITING_MAX);
        os::tasks::spawn(async move {
            while let Some(job) = waiting.recv().await {
                let running = Arc::clone(&running.borrow());
                let credentials = credentials.clone();
                let proposed = job.request.revisions.last().cloned();
                let found =
                    tokio::task::spawn_blocking(move || running.reread(&credentials, proposed))
                        .await;
                let (found, (_done, done)) =
                    (found.unwrap_or_else(|error| Err(invalid(error))), oneshot::channel());
                let reviewed = Box::new(Reviewed { job, found, _done });
                if requests.send(Request::Reviewed(reviewed)).await.is_err() {
                    return;
                }
                let _ = done.await;
            }
        });
        Self { jobs, proposed: Proposed::default() }
    }

    pub(super) fn ask(
        &self,
        (who, from): (&str, Option<IpAddr>),
        request: ReloadRequest,
        caller: Option<Caller>,
    ) {
        self.queue(Job { who: who.to_owned(), from, request, caller, source: Source::User });
    }

    /// Takes revisions that an agent has accepted earlier.
    pub(super) fn catch_up(&self, revisions: Vec<Revision>) {
        let request = ReloadRequest { revisions, ..ReloadRequest::default() };
        self.queue(Job {
            who: "plane".into(),
            from: None,
            request,
            caller: None,
            source: Source::Host,
        });
    }

    fn queue(&self, job: Job) {
        if let Err(full) = self.jobs.try_send(job) {
            let why = "too many reloads are waiting; is the configuration's disk responding?";
            tracing::error!("{why}");
            let reply = CallReply::Refused(invalid(why));
            if let Some(caller) = full.into_inner().caller {
                let _ = caller.send(Ok(reply));
            }
        }
    }

    pub(super) fn signalled(&self) {
        self.ask((SIGHUP, None), ReloadRequest::by_signal(), None);
    }
}

pub(super) fn document(
    name: &'static str,
    contents: &impl serde::Serialize,
) -> (&'static str, String) {
    (name, serde_json::to_string(contents).unwrap_or_default())
}

/// The files that the cluster last ran with, and when they were read. `alone_since` is when a plane
/// without etcd started, for which only its own process's files count.
pub(super) fn applied(
    store: &dyn Store,
    alone_since: Option<WallTime>,
) -> Result<Option<(WallTime, Texts)>, StoreError> {
    let is_own = |at: &WallTime| alone_since.is_none_or(|since| (since..=os::wall()).contains(at));
    let texts = store::parsed(store, APPLIED)?;
    Ok(store::managed(store)?.filter(is_own).zip(texts))
}

impl Plane {
    pub(super) fn finish_reload(&mut self, Reviewed { job, found, _done }: Reviewed) {
        self.watch.caller = job.from.map(|from| (job.who.clone(), from));
        let reply = match found.and_then(|(change, new)| self.apply(&job, change, new)) {
            Ok(change) => CallReply::Reloaded(Box::new(change)),
            Err(refusal) if job.request.dry_run => CallReply::Refused(refusal),
            Err(refusal) if job.source != Source::User => {
                tracing::error!(
                    "the agents' revision is not accepted: {}",
                    visible(refusal.why.as_ref())
                );
                CallReply::Refused(refusal)
            }
            Err(refusal) => {
                let who = if job.caller.is_some() { job.who.as_str() } else { "plane" };
                let asked = (who, &CallRequest::Reload(job.request));
                let decision =
                    self.controller.record_refusal(self.now(), os::wall(), asked, refusal.clone());
                self.settle(decision);
                CallReply::Refused(refusal)
            }
        };
        if job.source != Source::User {
            self.catching_up.awaited_until = Timestamp::default();
        }
        self.publish();
        match (job.caller, reply) {
            (Some(caller), reply) => _ = caller.send(Ok(reply)),
            (None, CallReply::Reloaded(change)) => {
                tracing::info!("{}: {}", job.who, change.summary())
            }
            (None, _) => {}
        }
    }

    fn apply(&mut self, job: &Job, mut change: Change, new: Running) -> Result<Change, NotDone> {
        let running = self.running();
        let wall = os::wall();
        let chain = &job.request.revisions;
        let receiver = Receiver { node: None, wall, source: job.source };
        let Some(applied) = decide(
            &mut change,
            (running.files(), new.files()),
            (&job.who, &job.request),
            receiver,
        )?
        else {
            chain.last().inspect(|proposed| self.reloader.proposed.add(proposed));
            return Ok(change);
        };
        let new = running.after(&change, new);
        quorate_store::revisions::keep(
            &Archive::in_directory(&self.config.state_dir),
            chain,
            &new.sources,
        )
        .map_err(invalid)?;
        let mut used: Vec<Approval> =
            store::parsed(self.store.local(), USED_SIGN_OFFS).map_err(invalid)?.unwrap_or_default();
        check_unused(&applied, &used)?;
        used.retain(|signature| signature.expires >= wall);
        used.extend(applied.sign_off.iter().cloned());
        let decision = self.controller.reconfigure(self.now(), wall, &new.setup, &applied)?;
        let documents = [
            document(APPLIED, new.sources.texts()),
            document(MANAGED, &wall),
            document(USED_SIGN_OFFS, &used),
        ];
        let revision = chain.last().map(|revision| document(REVISION, revision));
        if !self.settle_with(decision, documents.into_iter().chain(revision)) {
            return Err(NotDone::new("store", self.trouble.clone()));
        }
        self.credentials.repin(new.setup.allowlist.pins());
        let channels_changed = applied.files.iter().any(|file| file.file == "notifications.yaml");
        self.config.cluster.clone_from(&new.setup.cluster);
        self.running.send_replace(Arc::new(new));
        self.compare_settings();
        if channels_changed {
            self.configure_channels(self.notifications.notifier.progress());
        }
        Ok(change)
    }

    /// Whether the main loop ends now, to be started again with a revision's list of nodes.
    pub(super) fn restarts_for_nodes(&mut self) -> bool {
        let running = self.running();
        if running.sources.with_new_nodes(&running.setup.cluster).is_none() || self.is_at_work() {
            return false;
        }
        tracing::info!("taking up the new list of nodes");
        // The revision is in the audit log already, and must not be recorded as an edit.
        self.keep(document(APPLIED, &running.sources.overlaid(running.sources.texts().clone())));
        true
    }

    /// A document that the plane can do without. A damaged one is reported, and begun anew.
    pub(super) fn stored<T: serde::de::DeserializeOwned>(
        &self,
        name: &'static str,
    ) -> Result<Option<T>, StoreError> {
        match store::parsed(self.store.local(), name) {
            Err(error @ StoreError::Damaged { .. }) => {
                tracing::error!("{error}");
                Ok(None)
            }
            found => found,
        }
    }

    /// Stores a document of the plane's own, without a decision.
    pub(super) fn keep(&mut self, document: (&'static str, String)) {
        let batch = Batch { at: self.last, documents: &[document], ..Batch::default() };
        if let Err(error) = self.store.append(&batch) {
            self.store_failed(error);
        }
    }

    /// Records what was edited while the plane was stopped, so that a restart does not hide a change.
    pub(super) fn record_offline_change(&mut self, read_at: WallTime) -> Result<(), StoreError> {
        let running = self.running();
        let texts = running.sources.texts();
        let mut before = self.stored::<Texts>(APPLIED)?;
        let mut planes = self.stored::<Texts>(PLANE_FILES)?.unwrap_or_default();
        if let Some((term, own)) = self.storage.term.as_ref().zip(texts.get("plane.yaml")) {
            let last = planes.insert(term.name().to_owned(), own.clone()).unwrap_or(own.clone());
            before
                .iter_mut()
                .for_each(|before| _ = before.insert("plane.yaml".into(), last.clone()));
        }
        match before.map(|before| sources::diff(&before, texts)) {
            None => self.keep(document(APPLIED, texts)),
            Some(files) if files.is_empty() => {}
            Some(files) => {
                let decision =
                    self.controller.record_offline_change(self.now(), os::wall(), &files);
                self.settle_with(decision, Some(document(APPLIED, texts)));
            }
        }
        self.keep(document(MANAGED, &read_at));
        if self.storage.term.is_some() {
            self.keep(document(PLANE_FILES, &planes));
        }
        Ok(())
    }

    /// An agent repeats its reloads on every connection, and each is recorded once.
    pub(super) fn record_agent_change(&mut self, node: &NodeId, change: &AppliedChange) {
        let Ok(recorded) = self.stored::<BTreeMap<NodeId, WallTime>>(AGENT_RELOADS) else { return };
        let mut recorded = recorded.unwrap_or_default();
        if recorded.insert(node.clone(), change.at) < Some(change.at) {
            let decision =
                self.controller.record_agent_change(self.now(), os::wall(), node, change);
            self.settle_with(decision, Some(document(AGENT_RELOADS, &recorded)));
        }
    }
}
