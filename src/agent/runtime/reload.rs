//! Reloads of the shared files, from the host or a revision. The files are read and checked off the main
//! loop, which only takes over the result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_access::reload::{Files, check_unused, decide, invalid, review_revisions};
use quorate_access::revision::{Receiver, Source};
use quorate_config::AgentConfig;
use quorate_config::revisions::Archive;
use quorate_model::NotDone;
use quorate_model::reload::{AppliedChange, Change, ReloadRequest, SIGHUP};
use quorate_model::revision::{Revision, RevisionState};
use quorate_model::text::visible;
use quorate_os as os;
use quorate_wire::tls::Credentials;
use tokio::sync::{Mutex, watch};

use super::Agent;

/// How many reloads are kept for a plane that was unreachable.
const REMEMBERED_MAX: usize = 16;
/// How long a reload waits for the previous one.
const WAIT_MAX: Duration = Duration::from_secs(3);

struct Shared {
    running: watch::Sender<Arc<AgentConfig>>,
    applied: watch::Sender<Vec<AppliedChange>>,
    credentials: Credentials,
    /// Held during a reload.
    busy: Arc<Mutex<()>>,
    /// A newer revision, and the process that has it.
    offered: watch::Sender<(u64, String)>,
    /// A peer that knows of more revoked certificates.
    longer_list: watch::Sender<String>,
    /// The peers that were seen on this release with no newer revision than this agent's.
    current_peers: watch::Sender<BTreeSet<String>>,
    /// The last revision that could not be fetched or accepted, and why.
    refused: watch::Sender<Option<(u64, String)>>,
}

/// The configuration in effect, shared by the agent's tasks.
#[derive(Clone)]
pub(crate) struct Reloader(Arc<Shared>);

fn files(config: &AgentConfig) -> Files<'_> {
    let AgentConfig { cluster, policy, allowlist, sources, .. } = config;
    Files { cluster, policy, allowlist, sources }
}

impl Reloader {
    pub(super) fn new(config: &AgentConfig, credentials: &Credentials) -> Self {
        let reloader = Self(Arc::new(Shared {
            running: watch::Sender::new(Arc::new(config.clone())),
            applied: watch::Sender::default(),
            credentials: credentials.clone(),
            busy: Arc::default(),
            offered: watch::Sender::default(),
            longer_list: watch::Sender::default(),
            current_peers: watch::Sender::default(),
            refused: watch::Sender::default(),
        }));
        os::tasks::spawn(super::revisions::catch_up(
            reloader.clone(),
            credentials.clone(),
            reloader.0.offered.subscribe(),
        ));
        os::tasks::spawn(super::revisions::catch_up_on_revocations(
            reloader.clone(),
            credentials.clone(),
            reloader.0.longer_list.subscribe(),
        ));
        os::tasks::spawn(super::revisions::end_old_exception(
            reloader.config(),
            reloader.0.current_peers.subscribe(),
        ));
        reloader
    }

    /// Notes what a peer's agent runs with.
    pub(super) fn note_peer(&self, peer: &str, theirs: Option<&RevisionState>) {
        let Some(own) = self.revision_state() else { return };
        if theirs.is_none_or(|theirs| theirs.revoked.is_some() && theirs.number <= own.number) {
            self.0
                .current_peers
                .send_if_modified(|all| !all.contains(peer) && all.insert(peer.into()));
        }
        let Some(theirs) = theirs else { return };
        self.offer(theirs.number, peer);
        if theirs.revoked > own.revoked {
            self.0.longer_list.send_replace(peer.to_owned());
        }
    }

    /// Notes the revision that another process runs.
    pub(super) fn offer(&self, number: u64, from: &str) {
        if self.revision_state().is_some_and(|own| own.number < number) {
            self.0.offered.send_replace((number, from.to_owned()));
        }
    }

    pub(super) fn note_refusal(&self, refusal: Option<(u64, String)>) {
        if self.0.refused.send_replace(refusal.clone()) != refusal
            && let Some((number, why)) = refusal
        {
            tracing::error!("revision {number} is not accepted: {}", visible(&why));
        }
    }

    pub(super) fn revision_state(&self) -> Option<RevisionState> {
        let own = self.0.running.borrow().sources.revision_state()?;
        let refusal = self.0.refused.borrow().clone().filter(|(number, _)| *number > own.number);
        let revoked = Some(self.0.credentials.revoked_count());
        Some(RevisionState { problem: refusal.map(|(_, why)| why).or(own.problem), revoked, ..own })
    }

    pub(super) fn config(&self) -> Arc<AgentConfig> {
        Arc::clone(&self.0.running.borrow())
    }

    pub(super) fn running(&self) -> watch::Receiver<Arc<AgentConfig>> {
        self.0.running.subscribe()
    }

    /// The most recent reloads, oldest first.
    pub(super) fn applied(&self) -> watch::Receiver<Vec<AppliedChange>> {
        self.0.applied.subscribe()
    }

    pub(super) async fn reload(
        &self,
        who: String,
        request: ReloadRequest,
    ) -> Result<Change, NotDone> {
        self.run(who, request, Source::User).await
    }

    /// Takes revisions that others have accepted earlier.
    pub(super) async fn accept(
        &self,
        revisions: Vec<Revision>,
        source: Source,
    ) -> Result<Change, NotDone> {
        self.run(String::new(), ReloadRequest { revisions, ..ReloadRequest::default() }, source)
            .await
    }

    async fn run(
        &self,
        who: String,
        request: ReloadRequest,
        source: Source,
    ) -> Result<Change, NotDone> {
        // A hung disk must not use up the threads that name lookups need too.
        let busy = tokio::time::timeout(WAIT_MAX, Arc::clone(&self.0.busy).lock_owned()).await;
        let me = self.clone();
        let busy = busy.map_err(|_| invalid("another reload is in progress"))?;
        let done = tokio::task::spawn_blocking(move || {
            let _busy = busy;
            me.reload_blocking(&who, &request, source)
        });
        done.await.unwrap_or_else(|error| Err(invalid(error)))
    }

    fn reload_blocking(
        &self,
        who: &str,
        request: &ReloadRequest,
        source: Source,
    ) -> Result<Change, NotDone> {
        let running = self.config();
        let revision = request.revisions.last().or(running.sources.revision());
        let new = AgentConfig::read_with(running.sources.path("agent.yaml"), revision)
            .map_err(invalid)?;
        if new.passwords != running.passwords {
            return Err(invalid(
                "the passwords in agent.yaml have changed. Hint: restart the agent first",
            ));
        }
        let mut change =
            review_revisions(files(&running), files(&new), &request.revisions, source)?;
        if let Some(why) = self.0.credentials.refused_by(new.allowlist.pins()) {
            return Err(invalid(why));
        }
        if source == Source::User {
            super::hba::check(&running, &new).map_err(invalid)?;
        }
        let receiver = Receiver { node: Some(&running.node.node_id), wall: os::wall(), source };
        let archive = Archive::in_directory(&running.state_dir);
        let Some(applied) =
            decide(&mut change, (files(&running), files(&new)), (who, request), receiver)?
        else {
            request
                .revisions
                .last()
                .map_or(Ok(()), |new| quorate_store::revisions::check_space(&archive, new))
                .map_err(invalid)?;
            return Ok(change);
        };
        check_unused(
            &applied,
            self.0.applied.borrow().iter().flat_map(|earlier| &earlier.sign_off),
        )?;
        quorate_store::revisions::keep(&archive, &request.revisions, &new.sources)
            .map_err(invalid)?;
        let cluster = if change.applies_cluster() { new.cluster } else { running.cluster.clone() };
        tracing::info!("reloaded {}", visible(&applied.to_string()));
        self.0.credentials.repin(new.allowlist.pins());
        self.0.running.send_replace(Arc::new(AgentConfig {
            policy: change.policy.clone().unwrap_or_else(|| running.policy.clone()),
            allowlist: new.allowlist,
            sources: running.sources.reloaded(new.sources, change.applies_cluster()),
            node: cluster.node(&running.node.node_id).unwrap_or(&running.node).clone(),
            cluster,
            ..(*running).clone()
        }));
        self.0.applied.send_modify(|all| {
            all.push(applied);
            all.drain(..all.len().saturating_sub(REMEMBERED_MAX));
        });
        Ok(change)
    }
}

impl Agent {
    /// Handles SIGHUP: both the agent and its server reread their files.
    pub(super) fn hung_up(&self) {
        if let Some(server_pid) = self.server_pid {
            tracing::info!(server_pid, "reloading the server's configuration files");
            os::signal(server_pid, rustix::process::Signal::HUP);
        }
        let reloader = self.reloader.clone();
        os::tasks::spawn(async move {
            match reloader.reload(SIGHUP.into(), ReloadRequest::by_signal()).await {
                Ok(change) => tracing::info!("SIGHUP: {}", change.summary()),
                Err(refusal) => {
                    tracing::error!("the agent's configuration is unchanged: {refusal}")
                }
            }
        });
    }

    pub(super) fn adopt_configuration(&mut self) {
        self.config = (**self.reloaded.borrow_and_update()).clone();
        let policy = &self.config.policy;
        (self.setup.strategy, self.setup.reclaim_after) = (policy.strategy, policy.reclaim_after);
        self.machine.adopt_policy(policy.strategy, policy.reclaim_after);
        self.setup.lag_limits = self.config.cluster.accept_estimated_loss;
        self.machine.adopt_lag_limits(self.setup.lag_limits);
        self.setup.protection.fallback = self.config.cluster.protection.fallback;
        self.machine.adopt_fallback(self.setup.protection.fallback);
        self.adapter.unsynchronised.send_replace(Some(policy.unsynchronised.clone()));
        self.database.adopt(&self.config);
        self.adapter.backup.send_replace(self.config.cluster.backup.clone());
        let started = [
            self.routing.adopt(&self.config, &self.routers),
            self.restoring.backups.adopt(&self.config),
        ];
        for error in started.into_iter().filter_map(Result::err) {
            tracing::error!("cannot start a thread for the routes or the backups: {error}");
        }
        self.publish_acceptance();
        self.report_due = true;
    }
}
