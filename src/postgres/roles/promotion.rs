//! Makes the server primary, on the timeline whose number is the epoch.

use quorate_model::{Epoch, Position, SyncSet, TimelineHistory};

use super::server::{Former, Server};
use crate::failure::{Done, failed};

/// Promotes in `epoch`: applies the synchronous set, opens the timeline with that number, and
/// verifies both. On a primary, only applies the synchronous set.
pub(super) async fn promote(server: &mut impl Server, epoch: Epoch, sync: &SyncSet) -> Done {
    server.record_server()?;
    server.report().resource.replays_first = None;
    if !server.adopt() {
        // The lease may not have been released yet, and that needs the evidence.
        if !server.is_gone() {
            server.report().resource.stopped = None;
        }
        return failed("the database is not running, so it cannot be promoted");
    }
    server.report().resource.stopped = None;
    let before = server.downstream().replace_sync_set(sync);
    // A node that returns with a new identity has none of the commits it acknowledged before.
    server.report().resource.backed &= before == *sync;
    let former = if server.is_in_recovery().await? { Former::Standby } else { Former::Primary };
    server.set_promoting(former == Former::Standby);
    if former == Former::Standby {
        server.stop_if_data_replaced().await?;
        server.prepare_promotion(epoch).await?;
    }
    // Before the promotion, so that no commit is acknowledged without its standbys.
    let until = server.apply_sync_set(epoch, &before, former).await?;
    if former == Former::Standby {
        server.end_recovery(epoch, until).await?;
    }
    let Some((timeline, poll)) = server.poll_primary().await? else {
        return failed("the server is in recovery again");
    };
    if former == Former::Standby && u64::from(timeline) != epoch.0 {
        return failed(format!(
            "the promotion created timeline {timeline} instead of {epoch}: a history file is missing or foreign"
        ));
    }
    let history = server.history_of(timeline);
    let rogue = match former {
        Former::Standby => promoted_before_wal_end(&history, server.reported_wal_end()),
        Former::Primary if server.own_timeline().is_some_and(|own| own != timeline) => {
            Some(format!(
                "the server accepts writes on timeline {timeline}, which this node did not open (promoted manually)"
            ))
        }
        Former::Primary => None,
    };
    if let Some(why) = rogue {
        server.stop_rogue_primary(&why).await;
        return failed(why);
    }
    server.note_promoted(&poll, former).await;
    server.report().resource.history = Some(history);
    server.expect_writes(true);
    // A server promoted under this set has acknowledged nothing under another.
    if former == Former::Primary && server.downstream().unproved_set {
        server.verify_sync_set(sync).await?;
    }
    server.downstream().unproved_set = false;
    Ok(())
}

/// In bytes (PostgreSQL, `xlog_internal.h`).
pub(crate) const PAGE_HEADER_MAX: u64 = 40;

/// Describes a promotion at which recovery ended before the known end of WAL. The vote and the
/// data-loss assessment for that promotion then relied on WAL that is damaged or missing.
pub(crate) fn promoted_before_wal_end(
    history: &TimelineHistory,
    ends: Option<Position>,
) -> Option<String> {
    let ((timeline, at), ends) = history.left.last().zip(ends)?;
    // The same position can be expressed before or after a page header.
    let short = ends.timeline == *timeline && ends.lsn.bytes_since(*at) > PAGE_HEADER_MAX;
    short.then(|| {
        format!(
            "the server was promoted at {at}, but its WAL was known to reach {ends}: the WAL in \
             between is damaged or missing"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Lsn;

    #[test]
    fn a_timeline_that_begins_before_the_end_of_wal_is_not_a_promotion() {
        let history = TimelineHistory { timeline: 5, left: vec![(2, Lsn(50)), (4, Lsn(9_000))] };
        let known = |timeline, lsn| Some(Position { timeline, lsn: Lsn(lsn) });
        for (ends, healthy) in [
            (None, true),
            (known(4, 9_000), true),
            (known(4, 9_024), true),
            (known(4, 8_000), true),
            (known(4, 9_100), false),
            (known(2, 60), true),
        ] {
            assert_eq!(promoted_before_wal_end(&history, ends).is_none(), healthy, "{ends:?}");
        }
    }
}
