//! Brings diverged data back into the cluster's history, by a rewind or else by a clone. The diverged WAL is saved
//! before either.

use quorate_machine::Upstream;
use quorate_model::message::message;
use quorate_model::{Position, TimelineHistory};
use quorate_os as os;
use quorate_pgdata::control::Control;

use super::choice::{Comparison, Rejoin, Stopped};
use super::server::Server;
use super::stop;
use crate::failure::{Done, Failed};

/// Prepares the stopped server to follow `upstream`. A former primary with WAL past the switch
/// point is rewound or cloned.
pub(super) async fn make_followable(server: &mut impl Server, upstream: &Upstream) -> Done {
    let Some(history) = &upstream.history else { return Ok(()) };
    if server.has_unfinished_rebuild() {
        return reclone(server, upstream).await;
    }
    server.keep_backlog(history).await;
    let control = server.read_control().await?;
    let newest = server.newest_history();
    match server.compared_with(history).stopped(&control, newest.as_ref()) {
        Stopped::Start => Ok(()),
        Stopped::Rejoin => {
            // Until its first checkpoint, a promoted server's last one is on an earlier timeline.
            let promoted = newest
                .filter(|own| own.timeline > control.checkpoint.timeline)
                .and_then(|own| Some(Position { timeline: own.timeline, lsn: own.left.last()?.1 }));
            let end = server.end_of_wal(promoted.unwrap_or(control.checkpoint)).await?;
            let local = server.compared_with(history);
            if !control.is_clean() && end.is_some_and(|end| local.continues_crash(end)) {
                tracing::info!(
                    "{} has all of this node's WAL, so no rewind is needed",
                    upstream.node
                );
                return Ok(());
            }
            rewind(server, upstream, history, &control).await
        }
        Stopped::Replace => {
            tracing::warn!(
                "the local data needs WAL that is not in its newest timeline history: cloning"
            );
            server.save_diverged_wal(history, &control)?;
            reclone(server, upstream).await
        }
    }
}

/// Stops and rewinds a running standby whose WAL ends at `end`, past the switch point.
pub(super) async fn rejoin(
    server: &mut impl Server,
    upstream: &Upstream,
    history: &TimelineHistory,
    end: Position,
) -> Done {
    tracing::warn!(
        "local WAL up to {end} has diverged from {}'s timeline {}, or is not proven to match it: rewinding",
        upstream.node,
        history.timeline
    );
    server.rebuilds().admit(upstream, os::now())?;
    // Keep the server running until the upstream responds, because it can still report its position. Detach it in
    // the meantime, because its WAL does not match the upstream's.
    server.stop_receiving_wal()?;
    if let failure @ Err(_) = server.checkpoint_upstream(upstream).await {
        return server.rebuilds().record(upstream, os::now(), failure);
    }
    stop::gracefully(server).await?;
    let control = server.read_control().await?;
    rewind(server, upstream, history, &control).await
}

async fn rewind(
    server: &mut impl Server,
    upstream: &Upstream,
    history: &TimelineHistory,
    control: &Control,
) -> Done {
    server.rebuilds().admit(upstream, os::now())?;
    let rewound = Box::pin(rewind_or_clone(server, upstream, history, control)).await;
    server.rebuilds().record(upstream, os::now(), rewound)
}

async fn rewind_or_clone(
    server: &mut impl Server,
    upstream: &Upstream,
    history: &TimelineHistory,
    control: &Control,
) -> Done {
    server.require_same_system(upstream, control).await?;
    server.end_leftovers().await?;
    server.checkpoint_upstream(upstream).await?;
    server.note_rebuilding();
    let report = server.report();
    report.facts.trouble = message!("rewinding to follow {}", upstream.node);
    report.resource.stopped = None;
    server.send_report().await;
    server.save_diverged_wal(history, control)?;
    let is_own_wal = server.is_own_wal();
    let has_own_files = server.has_own_files().await?;
    // pg_rewind would copy a damaged page over what may be the last sound one. A restore does not read the
    // upstream's pages, a clone verifies them, and both keep this data until they have succeeded.
    let is_upstream_damaged = server.downstream().is_damaged(&upstream.node);
    let local = Comparison { is_own_wal, ..server.compared_with(history) };
    if is_upstream_damaged || local.rejoin(control, has_own_files) == Rejoin::Replace {
        // Otherwise the cluster has that timeline up to the switch point, and the rest is saved.
        if !local.is_related() {
            let is_in_history = local.is_on_known_timeline();
            // A fresh copy of the upstream has no WAL of its own.
            let is_copy = match server.end_of_wal(control.checkpoint).await? {
                Some(end) if is_in_history => server.is_upstreams_wal(upstream, end, control).await,
                _ => false,
            };
            if !is_copy {
                server.save_rogue_wal(control)?;
            }
        }
        return replace_data(server, upstream).await;
    }
    // pg_rewind needs a consistent state, so a crashed server must complete crash recovery first.
    if !control.is_clean() {
        server.run_crash_recovery(control).await?;
    }
    server.yield_to_readers(upstream).await?;
    // A dry run that fails leaves the data unchanged.
    let rewound = match server.rehearse_rewind(upstream).await {
        Ok(()) => server.rewind(upstream).await,
        failure => failure,
    };
    let Err(why) = rewound else {
        server.rebuilds().source = Some(upstream.clone());
        return Ok(());
    };
    // If the data was replaced in the meantime, it must be checked before it is overwritten.
    server.require_same_files()?;
    tracing::warn!("pg_rewind failed: {}; cloning instead", why.0);
    server
        .report()
        .note_found_once(format!("pg_rewind failed: {}", why.0), "cloning instead".into());
    let cloned = server.clone_from(upstream).await;
    cloned.map_err(|also| Failed::new(format!("{}; cloning {}: {}", why.0, upstream.node, also.0)))
}

/// Replaces the existing data with a clone. The old data stays, and its server keeps running,
/// until the clone is complete.
pub(super) async fn reclone(server: &mut impl Server, upstream: &Upstream) -> Done {
    server.rebuilds().admit(upstream, os::now())?;
    let cloned = replace_data(server, upstream).await;
    server.rebuilds().record(upstream, os::now(), cloned)
}

async fn replace_data(server: &mut impl Server, upstream: &Upstream) -> Done {
    match server.read_control().await {
        Ok(control) => server.require_same_system(upstream, &control).await?,
        // Half-rewound: the system identifier was checked before the rewind.
        Err(_) if server.has_unfinished_rebuild() => {}
        Err(why) => return Err(why),
    }
    Box::pin(server.clone_from(upstream)).await
}
