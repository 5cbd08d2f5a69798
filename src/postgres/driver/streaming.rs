//! Acts on a standby that does not stream.

use quorate_machine::{Goal, Upstream};
use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::message::{Message, message};
use quorate_os as os;

use super::Driver;
use crate::archive::Fetching;
use crate::monitor::server_log;
use crate::replication::upstream::{ASK_INTERVAL, STREAM_MIN, STREAMING_STALL_MAX};
use crate::roles;
use crate::setup::Setup;

impl Driver {
    /// If the standby is not streaming, checks whether its upstream still has the WAL that it
    /// needs. If not, tries the archive, and requests a clone only if the archive lacks the WAL
    /// too. Returns true if the goal must be pursued again.
    pub(super) async fn must_rebuild(&mut self, goal: &Goal) -> bool {
        let upstream = match goal {
            Goal::Standby { upstream: Some(upstream), .. } if upstream.history.is_some() => {
                upstream
            }
            _ => {
                self.upstream.stall.since = None;
                return false;
            }
        };
        if self.rebuilds.take_request(&self.setup, &self.report, &self.data, upstream)
            || self.server.exit.is_none()
        {
            self.upstream.stall.since = None;
            return true;
        }
        let now = os::now();
        if self.upstream.stall.streams(now) {
            (self.upstream.stall.since, self.upstream.stall.given) = (None, None);
            self.rebuilds.note_streaming();
            if let Err(failure) = self.follow_encryption(upstream) {
                self.report.note(format!("primary_conninfo could not be updated: {}", failure.0));
            }
            if self.archiving.archive.accepts.is_some() {
                self.leave_archive();
            }
            return false;
        }
        if self.upstream.stall.since.is_none() {
            self.upstream.stall.log = server_log::ends(&self.setup);
            self.upstream.stall.error = None;
        }
        let since = *self.upstream.stall.since.get_or_insert(now);
        // The WAL receiver's error is only in the server's log, and commits may be waiting.
        if now.since(since) >= STREAM_MIN && self.upstream.stall.stream.is_none() {
            os::secrets::note_refused_login();
        }
        if self.upstream.stall.error.is_none() && self.upstream.stall.stream.is_none() {
            // A refusal will not pass by itself, so it is named without waiting.
            let message = server_log::logged_receiver_error(&self.setup, &self.upstream.stall.log);
            let error = ServerError::of_client(&message, &upstream.node);
            self.upstream.stall.error = Some(error).filter(|error| {
                matches!(
                    error.kind,
                    ErrorKind::LoginRefused | ErrorKind::NoAccessRule | ErrorKind::Tls
                )
            });
        }
        let lately = self.upstream.stall.asked_at.is_some_and(|at| now.since(at) < ASK_INTERVAL);
        if now.since(since) < STREAMING_STALL_MAX || lately {
            return false;
        }
        self.upstream.stall.asked_at = Some(now);
        if let Err(failure) = self.refresh_conninfo(upstream) {
            self.report.note(format!("primary_conninfo could not be updated: {}", failure.0));
        }
        let gone = self.source(upstream).is_gone(self.report.facts.position).await;
        if gone.is_ok() {
            // The startup process requests WAL only while replay is not blocked. If no upstream is
            // reachable, a long query or a pause does no harm and is left alone.
            let why = "the standby cannot otherwise follow its upstream";
            if let Err(failure) =
                self.upstream.replay_block.remove(&mut self.connection, &mut self.report, why).await
            {
                self.report.note(format!("could not unblock replay: {}", failure.0));
            }
        }
        match gone {
            // The upstream is reachable and has the WAL, so the cause is something else.
            Ok(false) => {
                let message = match foreign_history(&self.setup, upstream) {
                    Some(cause) => cause,
                    None => server_log::receiver_error(&self.setup, &self.upstream.stall.log)
                        .await
                        .into(),
                };
                self.note_not_streaming(upstream, &message);
                // It learnt of a timeline whose promotion was cut short. A running server follows only
                // that one's descendants, but a starting one takes the newest history.
                message.contains("is not in this server's history")
                    && roles::stop::gracefully(self).await.is_ok()
            }
            Ok(true) => self.recover_missing_wal(upstream).await,
            Err(failure) => {
                self.note_not_streaming(upstream, &failure.0);
                false
            }
        }
    }

    /// `message` is empty if the cause is unknown.
    fn note_not_streaming(&mut self, upstream: &Upstream, message: &str) {
        self.upstream.stall.error = None;
        if !message.is_empty() {
            self.upstream.stall.error = Some(ServerError::of_client(message, &upstream.node));
            self.report.note(format!("not streaming from {}: {message}", upstream.node));
        }
    }

    async fn recover_missing_wal(&mut self, upstream: &Upstream) -> bool {
        let replayed = self.report.facts.replayed;
        self.archiving
            .archive
            .reread_command(&self.setup, &mut self.connection, &mut self.report)
            .await;
        let fetching = Fetching::observe(&self.setup.state_dir);
        if self.archiving.archive.exists()
            && let Some(history) = &upstream.history
            && self.upstream.stall.waits_for_archive(os::now(), replayed, &fetching)
        {
            if self.archiving.archive.accepts.is_none() {
                tracing::info!(
                    "{} no longer has the WAL after {replayed}: trying the archive",
                    upstream.node
                );
            }
            if self.open_archive(history).is_ok() {
                return false;
            }
        }
        tracing::warn!(
            "{} no longer has the WAL after {}: cloning from that node",
            upstream.node,
            self.report.facts.position
        );
        self.report.note_found_once(
            format!("{} no longer has the WAL that this node needs", upstream.node),
            "cloning instead".into(),
        );
        self.upstream.stall.given = None;
        self.rebuilds.needs_copy = true;
        true
    }

    /// Stops using the archive once the standby is streaming again.
    fn leave_archive(&mut self) {
        let closed = self.archiving.archive.close(&self.setup).map(|_| ());
        let ordered = self.upstream.following.clone();
        let reloaded = closed.and_then(|()| self.apply_settings(ordered.as_ref()));
        if let Err(failure) = reloaded {
            self.report.note(format!("could not stop restoring from the archive: {}", failure.0));
        }
    }
}

/// A history file for a later timeline than the primary's makes the standby wait for that one.
pub(crate) fn foreign_history(setup: &Setup, upstream: &Upstream) -> Option<Message> {
    let here = quorate_pgdata::wal::newest_history(&setup.config.data_dir)?.timeline;
    let theirs = upstream.history.as_ref()?.timeline;
    (here > theirs).then(|| {
        message!(
            "pg_wal/{here:08X}.history here is for timeline {here}, but the primary is on \
             timeline {theirs}"
        )
        .hint(format!("remove that file, then run quorate node restart {}", setup.me))
    })
}
