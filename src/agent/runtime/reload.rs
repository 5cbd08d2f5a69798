//! Reloads of the agent's policy, allowlist and roles. The files are read and checked off the main
//! loop, which only takes over the result.

use std::sync::{Arc, Mutex};

use tokio::sync::watch;

use super::Agent;
use crate::access::reload::{Files, authorize, check_unused, invalid, review};
use crate::config::AgentConfig;
use crate::model::NotDone;
use crate::model::reload::{AppliedChange, Change, ReloadRequest, SIGHUP};
use crate::model::text::visible;
use crate::os;
use crate::wire::tls::Credentials;

/// How many reloads are kept for a plane that was unreachable.
const REMEMBERED_MAX: usize = 16;

struct Shared {
    running: watch::Sender<Arc<AgentConfig>>,
    applied: watch::Sender<Vec<AppliedChange>>,
    credentials: Credentials,
    /// Held during a reload.
    busy: Mutex<()>,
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
        Self(Arc::new(Shared {
            running: watch::Sender::new(Arc::new(config.clone())),
            applied: watch::Sender::default(),
            credentials: credentials.clone(),
            busy: Mutex::default(),
        }))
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
        let me = self.clone();
        let done = tokio::task::spawn_blocking(move || me.reload_blocking(&who, &request));
        done.await.unwrap_or_else(|error| Err(invalid(error)))
    }

    fn reload_blocking(&self, who: &str, request: &ReloadRequest) -> Result<Change, NotDone> {
        // A hung disk must not use up the threads that name lookups need too.
        let _busy = self.0.busy.try_lock().map_err(|_| invalid("another reload is in progress"))?;
        let running = self.config();
        let new = AgentConfig::read(running.sources.path("agent.yaml")).map_err(invalid)?;
        let change = review(files(&running), files(&new))?;
        if let Some(why) = self.0.credentials.refused_by(new.allowlist.pins()) {
            return Err(invalid(why));
        }
        let Some(applied) = authorize(&change, (who, request), &running.allowlist, os::wall())?
        else {
            return Ok(change);
        };
        check_unused(
            &applied,
            self.0.applied.borrow().iter().flat_map(|earlier| &earlier.sign_off),
        )?;
        tracing::info!("reloaded {}", visible(&applied.to_string()));
        self.0.credentials.repin(new.allowlist.pins());
        self.0.running.send_replace(Arc::new(AgentConfig {
            policy: change.policy.clone().unwrap_or_else(|| running.policy.clone()),
            allowlist: new.allowlist,
            sources: running.sources.after_reload(new.sources),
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
        tokio::spawn(async move {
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
        self.adapter.unsynchronised.send_replace(Some(policy.unsynchronised.clone()));
        self.publish_acceptance();
        self.report_due = true;
    }
}
