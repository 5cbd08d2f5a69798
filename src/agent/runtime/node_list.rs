//! Takes up a revision's list of nodes by restarting the agent. The server keeps running under its guard.

use std::sync::Arc;
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_model::observation::ResourceState;
use quorate_os as os;
use tokio::sync::watch;

use super::Agent;

/// The least time between two restarts, which follow the order of `cluster.yaml`.
const STAGGER: Duration = Duration::from_secs(2);

/// The result says whether a restart is due.
pub(super) fn watch(mut running: watch::Receiver<Arc<AgentConfig>>) -> watch::Receiver<bool> {
    let (is_due, result) = watch::channel(false);
    os::tasks::spawn(async move {
        loop {
            let config = Arc::clone(&running.borrow_and_update());
            let turn = (0..).zip(&config.cluster.nodes).find(|(_, node)| **node == config.node);
            // A restarted primary needs the other voters until it has renewed its lease.
            let apart = config.cluster.lease.std().max(STAGGER);
            let delay = STAGGER + apart * turn.map_or(0, |(turn, _)| turn);
            let waits = config.sources.with_new_nodes(&config.cluster).is_some();
            is_due.send_replace(tokio::select! {
                changed = running.changed() => if changed.is_ok() { false } else { return },
                () = tokio::time::sleep(delay), if waits => {
                    tokio::task::spawn_blocking(move || would_start_alike(&config)).await.unwrap_or_default()
                }
            });
        }
    });
    result
}

/// Whether a restart would succeed, and would change nothing about this node.
fn would_start_alike(running: &AgentConfig) -> bool {
    let Ok(new) = AgentConfig::read(running.sources.path("agent.yaml")) else { return false };
    let [before, after] = [running, &new].map(|config| config.sources.texts().get("agent.yaml"));
    let ports = |config: &AgentConfig| (config.node.postgres_port, config.node.redis_port);
    quorate_config::sources::is_same("agent.yaml", before, after)
        && ports(running) == ports(&new)
        && quorate_wire::tls::Credentials::of_service(&new.tls, &new.state_dir).is_ok()
        && new.postgres.iter().all(|own| {
            !new.resource.has_postgres() || quorate_pgdata::programs::Programs::of(own).is_ok()
        })
}

impl Agent {
    /// A restart must interrupt no role change, clone or backup.
    pub(super) fn restarts_for_nodes(&self) -> bool {
        if !*self.has_new_nodes.borrow() {
            return false;
        }
        let is_cloning =
            self.facts.state == ResourceState::Rebuilding && self.facts.setback.is_none();
        let has_no_lease = self.setup.declared_shares.is_some()
            || !self.machine.vote_facts(os::now()).votes
                && self.machine.holding_facts(os::now()).is_none();
        (has_no_lease || self.machine.is_steady(os::now()))
            && !is_cloning
            && self.leaving.is_none()
            && self.record.is_saved()
            && self.restoring.backups.busy().is_none()
    }
}
