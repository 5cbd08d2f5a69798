//! Agent startup: adopts an existing guard, and sets up the state machine.

use quorate_adapter::database::Database;
use quorate_config::AgentConfig;
use quorate_fencing::guard::Guard;
use quorate_fencing::managed_server::ManagedServer;
use quorate_lease::{Terms, VoterRecord};
use quorate_machine::{Found, Setup};
use quorate_model::Span;
use quorate_model::topology::Role;
use quorate_os as os;

/// Makes sure that no unguarded server in a data directory accepts writes, when the start fails before
/// the servers' records are known.
pub(super) async fn fence_unrecorded(config: &AgentConfig, database: &dyn Database) {
    let guard = Guard::adopt_within(&config.state_dir, adopted_within(config));
    if guard.is_ok_and(|(_, armed)| armed.is_some()) {
        return;
    }
    database.fence_unrecorded().await;
}

/// How long to wait for an existing guard. A frozen guard kills nothing, so this is only a fraction
/// of a lease.
fn adopted_within(config: &AgentConfig) -> Span {
    Span(config.cluster.lease.0 / 4)
}

/// Adopts a live guard, if any. The database may keep running only if it is the recorded server and
/// that guard is armed for it.
pub(super) fn adopt(config: &AgentConfig, managed: &ManagedServer) -> (Found, Option<Guard>) {
    let Ok((guard, armed)) = Guard::adopt_within(&config.state_dir, adopted_within(config)) else {
        return (Found::default(), None);
    };
    let guarded = managed.server().is_some_and(|server| {
        server.process.still_runs()
            && armed.as_ref().is_some_and(|a| a.folders.contains(&server.folder))
    });
    let until = armed.map(|a| a.until);
    (Found { running_guarded: guarded, deadline: until, ..Found::default() }, Some(guard))
}

pub(super) fn setup(config: &AgentConfig, record: &VoterRecord, max_pause: Span) -> Setup {
    let cluster = &config.cluster;
    Setup {
        cluster: cluster.cluster_id.clone(),
        me: record.me.clone(),
        nodes: cluster.nodes.iter().map(|n| n.node_id.clone()).collect(),
        witnesses: cluster
            .nodes
            .iter()
            .filter(|n| n.role == Role::Witness)
            .map(|n| n.node_id.clone())
            .collect(),
        founder: config.node.role == Role::Primary,
        terms: Terms::for_duration(cluster.lease),
        shortens_lease: cluster.shortens_lease,
        max_pause,
        synchronous_standbys: cluster.synchronous_standbys,
        protection: cluster.protection,
        lag_limits: cluster.accept_estimated_loss,
        non_voting: cluster
            .nodes
            .iter()
            .filter(|n| n.non_voting)
            .map(|n| n.node_id.clone())
            .collect(),
        replicate_from: config.node.replicate_from.clone(),
        neighbours: cluster.neighbours(&record.me.node).cloned().collect(),
        declared_shares: cluster.declared_shares(),
        strategy: config.policy.strategy,
        reclaim_after: config.policy.reclaim_after,
        first_round: os::now().0,
        database: cluster.engine.capabilities(),
    }
}
