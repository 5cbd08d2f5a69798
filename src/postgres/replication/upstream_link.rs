//! Replication into this server, while it is a standby.

use quorate_machine::Upstream;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql;

use super::upstream::StreamingStall;
use crate::connection::Connection;
use crate::monitor::readiness::PeerProbes;
use crate::monitor::replay_block::{self, ReplayBlock};
use crate::replication;
use crate::report::Report;

/// Replication into this server, while it is a standby.
#[derive(Default)]
pub(crate) struct UpstreamLink {
    /// The upstream that the server is configured to stream from.
    pub(crate) following: Option<Upstream>,
    /// The PID of the WAL receiver that was told to switch to this node's name, and when.
    pub(crate) joining: Option<(u32, Timestamp)>,
    /// Why a standby is not streaming, and the remedy in progress.
    pub(crate) stall: StreamingStall,
    /// What is blocking WAL replay.
    pub(crate) replay_block: ReplayBlock,
    /// Results of the test replication connections to the peers.
    pub(crate) probes: PeerProbes,
    pub(crate) busy_peers: replication::busy_upstream::BusyPeers,
}

impl UpstreamLink {
    pub(crate) fn is_busy(&self) -> bool {
        let upstream = self.following.as_ref();
        upstream.is_some_and(|upstream| self.busy_peers.contains(&upstream.node, os::now()))
    }
}

/// The `application_name` of a standby until its WAL has been compared with the upstream's.
/// PostgreSQL accepts a diverged standby as long as the requested segment starts before the point
/// of divergence. Under a member's name, its flush position would then acknowledge commits
/// (`StartReplication`, `SyncRepReleaseWaiters`).
pub(crate) const JOINING: &str = quorate_model::readiness::Sender::JOINING;

/// Time for a WAL receiver to reconnect under its new name, unless replay is blocked.
pub(crate) const RENAMED_MAX: Span = Span::secs(1);

impl UpstreamLink {
    /// Whether the local WAL was compared with this upstream's. This also holds if the upstream now
    /// has a later epoch, or had not been promoted yet.
    pub(crate) fn is_compared(&self, upstream: &Upstream) -> bool {
        self.following.as_ref().is_some_and(|known| {
            let promoted = known.epoch == upstream.epoch && known.history.is_none();
            known.node == upstream.node && (known.history == upstream.history || promoted)
        })
    }

    /// Whether the WAL receiver is reconnecting under this node's name. During that moment the
    /// standby still counts as streaming from its upstream.
    pub(crate) fn is_renaming_receiver(&self) -> bool {
        self.joining.is_some_and(|(_, since)| os::now().since(since) < RENAMED_MAX)
    }

    /// Whether the WAL receiver that was told to take this node's name has yet to reconnect. A slow
    /// agent may have noted the PID of its successor, so the name counts too.
    fn is_rename_overdue(&mut self, receiver: Option<Receiver<'_>>, now: Timestamp) -> bool {
        let Some((told, since)) = self.joining else { return false };
        let is_late = now.since(since) >= RENAMED_MAX;
        if receiver.is_none_or(|receiver| receiver.pid != told || receiver.is_renamed()) {
            if is_late || receiver.is_some_and(|receiver| receiver.streams) {
                self.joining = None;
            }
            return false;
        }
        if is_late {
            self.joining = Some((told, now));
        }
        is_late
    }

    /// Terminates sessions that delay the renaming of the WAL receiver. The new name takes effect
    /// when replay next requests WAL, and the standby acknowledges no commits until then. Any such
    /// session is no older than this server.
    pub(crate) async fn check_receiver_rename(
        &mut self,
        connection: &mut Connection,
        report: &mut Report,
        poll: &sql::StandbyPoll,
    ) {
        let (conninfo, streams) = (&*poll.receiver_conninfo, poll.streaming);
        let receiver = poll.receiver.map(|pid| Receiver { pid, conninfo, streams });
        let why = "this standby must acknowledge commits";
        if self.is_rename_overdue(receiver, os::now())
            && let Err(failure) = replay_block::terminate_blockers(connection, report, why).await
        {
            report.note(failure.0);
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Receiver<'a> {
    pid: u32,
    conninfo: &'a str,
    streams: bool,
}

impl Receiver<'_> {
    fn is_renamed(self) -> bool {
        let mut names =
            self.conninfo.split(' ').filter_map(|word| word.strip_prefix("application_name="));
        names.any(|name| name != JOINING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_receiver_that_lacks_the_nodes_name_has_queries_terminated() {
        let overdue = |pid, conninfo| {
            let mut link = UpstreamLink { joining: Some((7, Timestamp(0))), ..Default::default() };
            let receiver = Some(Receiver { pid, conninfo, streams: true });
            [1, 2].map(|n| link.is_rename_overdue(receiver, Timestamp(n * RENAMED_MAX.0)))
        };
        let joining = "application_name=quorate-joining fallback_application_name=walreceiver";
        assert_eq!([overdue(7, joining), overdue(7, "")], [[true; 2]; 2]);
        assert_eq!([overdue(8, ""), overdue(7, "port=1 application_name=db2")], [[false; 2]; 2]);
    }
}
