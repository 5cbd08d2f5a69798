//! Polls the running server for its role, its WAL position and its health.

use quorate_model::message::message;
use quorate_model::observation::{CheckTimes, ResourceState};
use quorate_model::{Lsn, Position, Span};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::{
    self, CANNOT_CONNECT_NOW, PrimaryPoll, QueryError, ServerPoll, StandbyPoll,
};
use quorate_pgdata::wal_records;

use super::Driver;
use crate::monitor::checks::HealthChecks;
use crate::monitor::progress::Awaited;

/// The maximum age of a successful health check. It allows for the longer probe interval of a
/// steady server.
const LIVENESS_MAX_AGE: Span = Span::secs(6);

impl HealthChecks {
    /// The duration of the last write check, or how long the next one is overdue if that is longer.
    fn write_latency(&self) -> Option<Span> {
        let signs = self.liveness.signs();
        let overdue = os::now().since(self.liveness.write_ok()?);
        Some(signs.write_took?.max(Span(overdue.0.saturating_sub(signs.pause.0))))
    }
}

impl Driver {
    /// Records a poll of a standby and returns the end of its WAL. `certain`: only a WAL receiver
    /// could add more, so this poll shows the end. `None` if the end is not certain, or needs a
    /// second poll.
    pub(super) fn note_standby(&mut self, poll: &StandbyPoll, certain: bool) -> Option<Position> {
        let lsn = poll.received.unwrap_or_default().max(poll.replayed);
        self.data.identify(&self.setup, &mut self.report);
        let line = self.report.resource.data.history.clone().unwrap_or_default();
        let place = |lsn| Position { timeline: line.timeline_at(lsn), lsn };
        let mut position = certain.then_some(place(lsn));
        // Replayed WAL has been flushed, and ends at a record boundary.
        if poll.replayed > Lsn(0) {
            let replayed = place(poll.replayed);
            let here = &self.setup.config.data_dir;
            let gap = certain.then(|| wal_records::gap(here, replayed, lsn)).flatten();
            let missed = std::mem::replace(&mut self.data.fingerprints.gap, gap);
            if gap.is_some() {
                // Replay may have advanced and recycled segments since this poll. WAL is lost only
                // if it was already missing before replay reached it.
                let gone = missed.filter(|at| *at >= poll.replayed);
                position = gone.map(|at| wal_records::last_end(here, replayed, at));
                if let Some((at, end)) = gone.zip(position) {
                    self.report.note(format!(
                        "WAL was received up to {lsn}, but from {at} onward it is missing from \
                         pg_wal and was not replayed: this node's WAL ends at {end}"
                    ));
                }
            }
            let seen = self
                .data
                .fingerprints
                .ends
                .filter(|e| e.timeline == replayed.timeline && *e > replayed);
            let from = seen.unwrap_or(replayed);
            let flushed = poll.received.filter(|_| poll.syncs).unwrap_or_default();
            let ends = wal_records::last_end(&self.setup.config.data_dir, from, flushed);
            self.data.fingerprints.ends = Some(ends);
            self.report.resource.data.flushed = Some(ends);
            // Drop an end of WAL from an earlier poll. The high-water mark follows the flushed
            // position, so a stale end would make valid data look like an older copy.
            self.report.resource.position =
                self.report.resource.position.filter(|end| *end >= ends);
            self.data.compare_wal(&self.setup, &mut self.report, &self.server, replayed);
            self.data.take_fingerprint(&self.setup, &mut self.report);
        }
        if certain {
            self.report.resource.position = position.filter(|_| poll.syncs);
        }
        self.report.facts.unsynced = !poll.syncs;
        self.report.facts.position = position.unwrap_or(place(lsn));
        self.report.facts.flushed = lsn;
        self.report.facts.replayed = poll.replayed;
        self.report.facts.upstream_age = poll.upstream_age;
        self.report.facts.sessions = poll.sessions;
        let is_connected = |pid: &u32| {
            poll.streaming || self.upstream.stall.has_streamed(*pid) && self.upstream.is_busy()
        };
        let receiver = poll.receiver.filter(is_connected);
        let streams =
            self.upstream.stall.sees(receiver, os::now()) || self.upstream.is_renaming_receiver();
        self.report.facts.receiving_from =
            self.upstream.following.as_ref().filter(|_| streams).map(|u| u.node.clone());
        self.report.facts.standbys.clear();
        self.report.facts.lock_waits.clone_from(&self.upstream.replay_block.wait);
        // Streaming is covered by the lag check. A detached standby that knows its end of WAL is
        // ready for promotion.
        let ready = poll.streaming || poll.received.is_some() || poll.exhausted;
        let live = Some(poll.took);
        let ready = ready.then_some(poll.took);
        self.report.facts.check = CheckTimes { live, ready, deep: None };
        self.state(ResourceState::Standby);
        position
    }

    pub(super) fn note_primary(&mut self, poll: &PrimaryPoll) {
        let position = Position { timeline: poll.timeline, lsn: poll.written };
        self.data.identify(&self.setup, &mut self.report);
        self.note_flushed(poll.timeline, poll.inserted, poll.flushed);
        self.checks.liveness.progress.note_flushed(poll.flushed);
        self.report.facts.position = position;
        (self.report.facts.flushed, self.report.facts.replayed) = (poll.flushed, poll.written);
        self.report.facts.sync_setting.clone_from(&poll.moving.sync);
        self.report.facts.sessions = poll.sessions;
        self.report.facts.standbys.clone_from(&poll.standbys);
        self.report.facts.lock_waits =
            self.checks.lock_queue.see(os::now(), poll.lock_waits.as_deref());
        self.report.facts.unsynced = false;
        self.report.facts.receiving_from = None;
        self.report.facts.upstream_age = None;
        self.report.resource.writable = true;
        self.report.resource.position = Some(position);
        self.state(ResourceState::Primary);
    }

    /// Applies the liveness results, because the polling session keeps working even when new
    /// connections fail.
    fn apply_liveness(&mut self) {
        let signs = self.checks.liveness.signs();
        self.report.facts.refuses = signs.refuses.into();
        if signs.silent_since.is_some() {
            self.report.facts.check = CheckTimes::default();
            self.report.note(format!("new connections fail: {}", self.report.facts.refuses));
        }
    }

    pub(super) async fn inspect(&mut self) {
        if self.server.exit.is_none() {
            return;
        }
        let started = os::now();
        let poll = self.poll_now().await;
        let took = os::now().since(started);
        self.report.facts.check =
            CheckTimes { live: poll.is_ok().then_some(took), ..CheckTimes::default() };
        // A starting server has not written its state to the control file yet.
        let admits = matches!(
            &poll,
            Err(QueryError::Answered { code, .. }) if code != CANNOT_CONNECT_NOW
        );
        match &poll {
            Ok(ServerPoll::Standby(poll)) => {
                self.checks.schedule.note_loaded(started, poll.loaded);
                let received = poll.received.is_some() && !self.archiving.archive.tail;
                self.note_standby(poll, poll.exhausted || received);
                self.report.resource.writable = false;
                self.server.recovering = self.server.pid();
                self.check_standby(poll).await;
            }
            Ok(ServerPoll::Primary(poll)) => {
                self.checks.schedule.note_loaded(started, poll.loaded);
                self.note_primary(poll);
                self.report.resource.written = Some((self.report.facts.position, started));
                self.report.facts.check.ready = Some(took);
                self.report.facts.check.deep = self.checks.write_latency();
                self.check_primary(poll).await;
            }
            // The server responds, so it is not hung. Keep the last state until it accepts
            // connections again.
            Err(error @ QueryError::Answered { .. }) => {
                self.connection.close();
                // The time of the last message from the upstream is now unknown.
                self.report.facts.upstream_age = None;
                self.report.facts.check.live = Some(took);
                if let QueryError::Answered { code, .. } = error
                    && let Some(state) =
                        state_after_error_reply(&self.report.facts.state, &self.server.seen, code)
                {
                    self.state(state);
                }
                self.report.note(error.to_string());
            }
            Err(error) => {
                self.report.note(error.to_string());
                self.connection.close();
                // The Unix socket may be gone while the TCP port still responds.
                let lately = self
                    .checks
                    .liveness
                    .signs()
                    .ok
                    .is_some_and(|ok| started.since(ok) < LIVENESS_MAX_AGE);
                let port_answers =
                    matches!(error, QueryError::Failed(_)) && (lately || self.idle.is_on());
                if !port_answers {
                    // Whether it is streaming is unknown too.
                    (self.report.facts.receiving_from, self.report.facts.upstream_age) =
                        (None, None);
                    self.state(ResourceState::Hung);
                }
            }
        }
        if let Err(error) = &poll {
            self.detect_writable_from_control_file(admits);
            self.settings.monitor.warn_if_unmonitored(
                &self.setup,
                &mut self.report,
                &self.checks.liveness,
                error,
            );
        }
        self.apply_liveness();
    }

    async fn poll_now(&mut self) -> Result<ServerPoll, QueryError> {
        let client = match self.connection.current() {
            Some(client) => client,
            None => {
                let config = self.setup.config.clone();
                let began = os::now();
                let client =
                    self.while_progressing(Awaited::Connection, Session::connect(&config)).await?;
                self.connection.keep(client, began).clone()
            }
        };
        self.while_progressing(Awaited::Backend(client.pid), Box::pin(sql::poll_role(&client)))
            .await
    }

    /// Awaits a part of a poll until the server stalls, and keeps reporting meanwhile.
    async fn while_progressing<T>(
        &mut self,
        awaited: Awaited,
        query: impl Future<Output = Result<T, QueryError>>,
    ) -> Result<T, QueryError> {
        let mut query = std::pin::pin!(sql::unbounded(query));
        let mut wait = self.checks.liveness.progress.wait(awaited);
        loop {
            if let Some(result) = wait.next(query.as_mut()).await {
                return result;
            }
            if wait.has_stalled() {
                return Err(QueryError::Silent);
            }
            if wait.is_overdue() {
                self.report.facts.check.live = Some(wait.elapsed());
                self.report.facts.upstream_age = None;
                self.settings.monitor.warn_if_unmonitored(
                    &self.setup,
                    &mut self.report,
                    &self.checks.liveness,
                    &QueryError::Silent,
                );
                self.apply_liveness();
                if self.report.facts.refuses.is_empty() {
                    self.report.facts.refuses = message!("poll: {}", QueryError::Silent);
                }
                self.send_report().await;
            }
        }
    }
}

/// The state of a server that responds with an error; `None` keeps the current state. Such a server
/// is not hung, even if it was unresponsive before.
fn state_after_error_reply(
    shown: &ResourceState,
    seen: &ResourceState,
    code: &str,
) -> Option<ResourceState> {
    match (shown, seen) {
        _ if code == CANNOT_CONNECT_NOW => Some(ResourceState::Starting),
        (ResourceState::Hung, ResourceState::Unknown) => Some(ResourceState::Starting),
        (ResourceState::Hung, seen) => Some(seen.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_answers_with_an_error_does_not_hang() {
        use ResourceState::{Hung, Primary, Standby, Starting, Unknown};
        for (shown, seen, code, now) in [
            (Primary, Primary, "53300", None),
            (Hung, Primary, "53300", Some(Primary)),
            (Hung, Standby, "28000", Some(Standby)),
            (Hung, Unknown, "53300", Some(Starting)),
            (Hung, Primary, CANNOT_CONNECT_NOW, Some(Starting)),
        ] {
            assert_eq!(state_after_error_reply(&shown, &seen, code), now, "{shown:?} {code}");
        }
    }
}
