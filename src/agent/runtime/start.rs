//! Agent startup: adopts or kills an existing server and guard, and starts the adapter.

use super::StartError;
use crate::agent::adapter;
use crate::agent::adapter::combined::Combined;
use crate::agent::fencing::guard::Guard;
use crate::agent::fencing::managed_server::{ManagedServer, Server};
use crate::agent::machine::{Found, Setup};
use crate::config::AgentConfig;
use crate::config::agent::{PostgresConfig, ResourceKind};
use crate::config::redis::RedisConfig;
use crate::lease::{Terms, VoterRecord};
use crate::model::topology::Role;
use crate::model::{Span, Timestamp};
use crate::os;

/// Loads the record of this node's server. If the server runs in a directory other than the
/// configured one (it was renamed, or `data_dir` was edited), it is killed first. Its guard stays
/// armed until then.
pub(super) fn own_server(
    config: &AgentConfig,
    postgres: &PostgresConfig,
) -> Result<ManagedServer, StartError> {
    let ours = ManagedServer::open(
        &config.state_dir,
        &postgres.data_dir,
        &postgres.socket_dir,
        postgres.port,
    )
    .map_err(StartError::Other)?;
    if let Some(server) = ours.server()
        && ours.moved_away()
        && !ours.remaining().is_empty()
    {
        tracing::error!(
            pid = server.process.pid,
            "this node's server is running in a directory other than {}: killing it",
            postgres.data_dir.display()
        );
        let ended = ours.kill(os::now() + Span::secs(10)).map_err(|why| {
            StartError::Other(format!(
                "this node's server (process {}) is running in a directory other than {} and \
                 could not be killed: {why}. Nothing else was changed",
                server.process.pid,
                postgres.data_dir.display()
            ))
        })?;
        tracing::info!("killed the server: {}", ended.looked);
    }
    Ok(ours)
}

/// Kills a writable server whose agent and guard both died, since nothing would stop it when its
/// lease expires.
pub(super) fn kill_unguarded(ours: &ManagedServer, postgres: &PostgresConfig) {
    let runs = |server: &Server| server.process.still_runs();
    let Some(server) = ours.server().filter(runs) else { return };
    if !adapter::postgres::is_in_production(&postgres.data_dir) {
        return;
    }
    let pid = server.process.pid;
    match ours.kill(os::now() + Span::secs(10)) {
        Ok(ended) => {
            tracing::warn!(pid, "killed a writable server that had no guard; {}", ended.looked)
        }
        Err(why) => {
            tracing::error!(pid, "could not kill a writable server that has no guard: {why}")
        }
    }
}

/// Makes sure that no unguarded server in a data directory accepts writes, when the start fails before
/// the servers' records are known.
pub(super) async fn fence_unrecorded(config: &AgentConfig) {
    let guard = Guard::adopt_within(&config.state_dir, adopted_within(config));
    if guard.is_ok_and(|(_, armed)| armed.is_some()) {
        return;
    }
    if let Some(postgres) = &config.postgres {
        kill_unrecorded(postgres);
    }
    if let Some(redis) = &config.redis {
        adapter::redis::demote_unrecorded(redis).await;
    }
}

fn kill_unrecorded(postgres: &PostgresConfig) {
    if !adapter::postgres::is_in_production(&postgres.data_dir) {
        return;
    }
    let folders = os::FolderId::of(&postgres.data_dir).ok().into_iter().collect();
    let (killed, left) = os::kill_all_in(&folders, None, os::now() + Span::secs(10));
    tracing::warn!(?left, "the server was writable without a guard: killed {killed} processes");
}

/// How long to wait for an existing guard. A frozen guard kills nothing, so this is only a fraction
/// of a lease.
fn adopted_within(config: &AgentConfig) -> Span {
    Span(config.cluster.lease.0 / 4)
}

/// Adopts a live guard, if any. The database may keep running only if it is the recorded server and
/// that guard is armed for it.
pub(super) fn adopt(
    config: &AgentConfig,
    ours: &ManagedServer,
) -> (Found, Option<Guard>, Option<Timestamp>) {
    let Ok((guard, armed)) = Guard::adopt_within(&config.state_dir, adopted_within(config)) else {
        return (Found::default(), None, None);
    };
    let guarded = ours.server().is_some_and(|server| {
        server.process.still_runs()
            && armed.as_ref().is_some_and(|a| a.folders.contains(&server.folder))
    });
    let until = armed.map(|a| a.until);
    (Found { running_guarded: guarded, ..Found::default() }, Some(guard), until)
}

pub(super) fn setup(config: &AgentConfig, record: &VoterRecord) -> Setup {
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
        synchronous_standbys: cluster.synchronous_standbys,
        protection: cluster.protection,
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

/// Loads the record of this node's Redis, and makes the server read-only unless a guard is armed for
/// it.
pub(super) async fn own_redis(
    config: &AgentConfig,
    redis: &RedisConfig,
    ours: ManagedServer,
    is_guarded: bool,
) -> Result<adapter::redis::Setup, StartError> {
    if !is_guarded {
        adapter::redis::demote_unguarded(redis, &ours).await;
    }
    // Once it has managed a server here, the agent replaces any other in its data directory.
    if let Some(foreign) = ours.foreign().filter(|_| !adapter::redis::was_managed(redis)) {
        return Err(StartError::Other(format!(
            "{foreign}, and no agent started it. Nothing was changed. Hint: stop it with SHUTDOWN \
             SAVE and disable its service (docs/redis.md, \"Taking over a server\")"
        )));
    }
    adapter::redis::Setup::new(config, redis, ours).map_err(StartError::Other)
}

pub(super) fn start_adapter(
    config: &AgentConfig,
    programs: Option<adapter::postgres::Programs>,
    ours: Option<ManagedServer>,
    redis: Option<adapter::redis::Setup>,
    mut port: adapter::Port,
) -> std::io::Result<()> {
    let me = config.node.node_id.clone();
    if let Some(redis) = redis {
        if config.postgres.is_none() {
            return os::on_own_thread("redis", move || adapter::redis::run(redis, port));
        }
        let (combined, postgres_port, redis_port) =
            Combined::new(me.clone(), redis.peers().cloned().collect(), port);
        tokio::spawn(combined.run());
        os::on_own_thread("redis", move || adapter::redis::run(redis, redis_port))?;
        port = postgres_port;
    }
    match (config.resource, &config.postgres, programs.zip(ours)) {
        (_, Some(postgres), Some((programs, ours))) => {
            let others = config.cluster.data_nodes().filter(|n| n.node_id != me);
            let setup = adapter::postgres::Setup {
                config: postgres.clone(),
                programs: programs.of_agent(&config.state_dir),
                routes: config.routes.clone(),
                state_dir: config.state_dir.clone(),
                unsynchronised: config.policy.unsynchronised.clone(),
                default_sync: others.map(|n| n.node_id.clone()).collect(),
                synchronous_standbys: config.cluster.synchronous_standbys,
                ours,
                write_checks: adapter::postgres::WriteChecks::for_lease(config.cluster.lease),
                me,
            };
            os::on_own_thread("database", move || adapter::postgres::run(setup, port))?;
        }
        (ResourceKind::Service, ..) => {
            let service = config.cluster.service.clone().unwrap_or_default();
            let address =
                (config.node.hostname.clone(), config.node.service_port.unwrap_or_default());
            os::on_own_thread("service", move || adapter::service::run(service, address, port))?;
        }
        (ResourceKind::Sim, Some(postgres), _) => {
            tokio::spawn(adapter::sim::run(me, postgres.clone(), config.routes.clone(), port));
        }
        _ => {
            tokio::spawn(adapter::none::run(port));
        }
    }
    Ok(())
}
