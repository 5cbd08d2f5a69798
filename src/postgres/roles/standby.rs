//! Runs the server as a standby, either following an upstream or detached.

use quorate_machine::Upstream;

use super::choice::{self, First, Node, Running};
use super::rewind;
use super::server::{Reached, Server};
use crate::failure::{Done, Failed, failed};

/// An upstream has a history once it has been promoted. Until then, nothing can be copied from it.
fn promoted(upstream: Option<&Upstream>) -> Option<&Upstream> {
    upstream.filter(|upstream| upstream.history.is_some())
}

/// Makes the server a standby of `upstream`, or a detached standby for `None`.
pub(super) async fn stand_by(
    server: &mut impl Server,
    upstream: Option<&Upstream>,
    may_init: bool,
) -> Result<Reached, Failed> {
    if server.is_rewinding() {
        server.report().resource.receives_no_wal = upstream.is_none();
        if let Err(why) = server.end_rewind().await {
            tracing::warn!("pg_rewind did not complete: {}; the node must be cloned", why.0);
        }
    }
    let runs = server.adopt() && !server.kill_if_data_dir_moved().await;
    if !runs {
        // A stopped server receives no WAL, even if it then fails to start.
        server.report().resource.receives_no_wal = upstream.is_none();
        server.carry_on_exchange().await?;
    }
    if server.has_data() {
        server.refuse_foreign(upstream)?;
        // Before anything replays, rewinds or copies into an empty mount point.
        if !runs {
            server.check_stopped_data()?;
        }
        // A server that cannot start is not polled.
        if let Some(upstream) = upstream {
            server.take_rebuild_request(upstream);
        }
    }
    let needs_copy = std::mem::take(&mut server.rebuilds().needs_copy);
    if !runs {
        // Report now: a server that is to be detached starts without an upstream, however long
        // that takes and even if it fails.
        server.send_report().await;
    }
    let node = Node { runs, has_data: server.has_data(), needs_copy, may_init };
    let first = choice::first(node, promoted(upstream));
    if matches!(first, First::Copy(_) | First::Initialise | First::Wait) {
        server.require_volume()?;
    }
    match first {
        First::Replace(source) => {
            rewind::reclone(server, source).await?;
            return Ok(Reached::Goal);
        }
        First::KeepRunning => return attach(server, upstream).await,
        First::Wait => {
            server.wait_for_data();
            return Ok(Reached::Goal);
        }
        First::Copy(source) => server.first_clone(source).await?,
        First::Initialise => server.initialise().await?,
        First::Start => {}
    }
    check_and_start(server, upstream).await?;
    attach(server, upstream).await
}

/// Starts the stopped server, after a rewind or a clone if its data needs one.
async fn check_and_start(server: &mut impl Server, upstream: Option<&Upstream>) -> Done {
    server.check_before_start(promoted(upstream)).await?;
    if let Some(upstream) = upstream
        && let Err(why) = rewind::make_followable(server, upstream).await
    {
        // If the files were replaced, the next attempt must check them before a start.
        server.require_same_files()?;
        // Detached, the server can still report its position.
        return Err(match server.start(None).await {
            Ok(()) => why,
            Err(also) => Failed::new(format!("{}; {}", why.0, also.0)),
        });
    }
    server.start(promoted(upstream)).await
}

/// Has the running server follow `upstream`, or detaches it.
async fn attach(server: &mut impl Server, upstream: Option<&Upstream>) -> Result<Reached, Failed> {
    // Check before any WAL is received: a new goal may have interrupted the start.
    server.stop_if_data_replaced().await?;
    if let Err(why) = server.connect().await {
        // Not consistent yet, perhaps because it needs WAL that only the upstream has.
        if promoted(upstream).is_some() {
            server.apply_settings(upstream)?;
        } else if upstream.is_none() {
            server.detach_while_starting().await?;
        }
        server.check_startup_stall(upstream).await?;
        return Err(why);
    }
    if !server.is_in_recovery().await? {
        if Some(server.timeline().await?) == server.own_timeline() {
            server.kill("ran as primary without a lease").await?;
        } else {
            let why = "the server ran as primary on a timeline that this node did not open";
            server.stop_rogue_primary(why).await;
        }
        return failed("the server ran as primary without a lease; stopped");
    }
    let resource = &mut server.report().resource;
    resource.stopped = None;
    resource.writable = false;
    resource.receives_no_wal = false;
    server.expect_writes(false);
    match upstream {
        None => server.detach().await.map(|()| Reached::Goal),
        Some(upstream) => follow(server, upstream).await,
    }
}

async fn follow(server: &mut impl Server, upstream: &Upstream) -> Result<Reached, Failed> {
    server.leave_unlogged(upstream).await?;
    if let Some(history) = &upstream.history {
        let end = server.replay_local_wal().await?;
        server.keep_backlog(history).await;
        if server.compared_with(history).running(end) == Running::Rejoin {
            rewind::rejoin(server, upstream, history, end).await?;
            return Ok(Reached::Rebuilt);
        }
    }
    // The local WAL is part of the upstream's history, so its acknowledgements are valid.
    server.stream_from(upstream).await?;
    Ok(Reached::Goal)
}
