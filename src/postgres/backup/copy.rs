//! A read-only copy of the cluster at an earlier time. It runs beside the node's server until an
//! operator removes it, or the agent stops.

use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_model::backup::CopyReport;
use quorate_model::{Span, WallTime};
use quorate_pgclient::session::PSQL_SEARCH_PATH;
use quorate_pgdata::directory;
use tokio::sync::watch;

use super::pgbackrest::{COMMIT, PgBackRest, Purpose, SWITCH};
use super::recovery::{Omission, Recovery, RecoveryError, Target};
use super::server::{GENERATED, Server};
use super::{State, scratch};
use crate::conninfo;

/// Makes the copy follow what is wanted.
pub(crate) async fn keep(
    running: watch::Receiver<AgentConfig>,
    mut wanted: watch::Receiver<Option<CopyReport>>,
    state: &watch::Sender<State>,
) {
    loop {
        let config = running.borrow().clone();
        let copy = wanted.borrow_and_update().clone();
        let tool =
            PgBackRest::of(&config).map(|tool| PgBackRest { purpose: Purpose::Copy, ..tool });
        let show = |result| {
            state.send_modify(|state| {
                state.report.copy = copy.clone().map(|copy| CopyReport { result, ..copy })
            })
        };
        let clear = async || {
            if let Ok(tool) = &tool {
                scratch::COPY.remove(tool).await
            }
        };
        clear().await;
        show(None);
        let serve = async {
            let Some(copy) = &copy else { return };
            let why = match async { start(&config, tool.as_ref()?, copy.to_time).await }.await {
                Ok((mut server, how)) => {
                    show(Some(Ok(how)));
                    let _ = server.process.wait().await;
                    format!("its server has exited (see {})", server.log.display())
                }
                Err(why) => why,
            };
            clear().await;
            show(Some(Err(why)));
        };
        let changed = tokio::select! {
            () = serve => wanted.changed().await,
            changed = wanted.changed() => changed,
        };
        clear().await;
        if changed.is_err() {
            return;
        }
    }
}

/// Has the primary archive a new commit, because a recovery recognises its target only by a later one.
/// Without a primary, the archive may still reach far enough.
async fn archive_now(config: &AgentConfig, tool: &PgBackRest<'_>) -> Result<(), String> {
    if tool.is_primary() {
        return tool.archive_now().await;
    }
    let peers = config.cluster.data_nodes();
    for way in peers.filter_map(|peer| {
        conninfo::conninfo(tool.postgres, &config.routes, &peer.node_id, conninfo::TOOL)
    }) {
        let way = conninfo::in_database(&way, &tool.postgres.database);
        let asked = tool.programs.run("psql", |psql| {
            psql.args(["-XAtw", "-v", "ON_ERROR_STOP=1", "-d", &way]).args(PSQL_SEARCH_PATH);
            psql.args(["-c", COMMIT, "-c", SWITCH]);
        });
        if let Ok(Ok(output)) = tokio::time::timeout(Duration::from_secs(10), asked).await {
            return tool.await_archived(output.lines().last().unwrap_or_default()).await;
        }
    }
    Err("no primary is reachable".into())
}

/// Returns the server, and how to connect to it.
async fn start(
    config: &AgentConfig,
    tool: &PgBackRest<'_>,
    to_time: WallTime,
) -> Result<(Server, String), String> {
    let archived = archive_now(config, tool).await;
    let catalog = &tool.catalog(None).await?;
    let backup = catalog.backup_for(to_time).ok_or("no backup ended before that time")?;
    let recovery = Recovery { tool, catalog, backup, layout: scratch::COPY.create(tool)? };
    let mut target = Target::Time(to_time);
    if let (Err(_), Some(last)) = (&archived, catalog.last()) {
        // Both times are in whole seconds.
        let end = tool.archived_at(catalog, last).await?.max(backup.summary().ended);
        if to_time <= end + Span::secs(1) {
            target = Target::TimeOrEnd(to_time);
        }
    }
    recovery.restore_aside(target).await?;
    let replayed = recovery.replay(target, Omission::Nothing).await;
    let mut server = replayed.map_err(|error| match (error, archived) {
        (RecoveryError::Incomplete(why), _) | (RecoveryError::BeforeTarget, Err(why)) => {
            format!("the archive ends before that time: {why}")
        }
        (error, _) => error.into(),
    })?;
    let directory = &recovery.layout.data;
    let reached = server.reached();
    server.stop().await?;
    // A standby without a source of WAL stays as it is, and refuses every write.
    let frozen = std::fs::write(directory.join("postgresql.auto.conf"), GENERATED);
    frozen
        .and_then(|()| directory::signal_standby(directory))
        .map_err(|error| error.to_string())?;
    let server = Server::recover(tool, &recovery.layout, "hot_standby = on\n").await?;
    let (socket, port) = (tool.socket_dir(), tool.postgres.port.to_string());
    let psql = shell_words::join([
        "psql",
        "-h",
        &socket.to_string_lossy(),
        "-p",
        &port,
        "-U",
        &tool.postgres.user,
    ]);
    Ok((server, format!("{reached}; as the agent's user there, run {psql}")))
}
