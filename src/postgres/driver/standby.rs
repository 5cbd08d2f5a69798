//! Runs the server as a standby, either following an upstream or detached.

use std::time::Duration;

use quorate_machine::Upstream;
use quorate_model::observation::{ResourceState, StopEvidence};
use quorate_model::{Lsn, Position, Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql;
use quorate_pgdata::settings::Moving;
use quorate_pgdata::{conf as files, directory};
use quorate_wire::resolver::Resolver;
use rustix::process::Signal;

use super::Driver;
use crate::conninfo::{in_database, pinned_conninfo};
use crate::failure::{Done, Failed, failed};
use crate::rebuild;
use crate::replication::upstream_link::JOINING;
use crate::setup::Setup;

/// How long to wait for a standby to replay its local WAL before reporting that and retrying.
const WAL_END_TIMEOUT: Span = Span::secs(10);

/// How long a vote waits for the end of the local WAL to be known.
const DETACH_TIMEOUT: Span = Span::secs(3);

/// A WAL receiver that has not exited after this long is hung, unless it is runnable. It delays the vote.
const RECEIVER_ENDS_MAX: Span = Span::secs(2);

/// A start that takes longer than this is treated as a recovery of unknown length.
const START_MAX: Span = Span::secs(2);

impl Driver {
    pub(super) fn wait_for_data(&mut self) {
        self.data.identify(&self.setup, &mut self.report);
        self.report.resource.position = None;
        self.report.facts.position = Default::default();
        self.report.resource.stopped = None;
        self.report.resource.writable = false;
        self.state(ResourceState::Stopped(StopEvidence {
            at: os::wall(),
            how: StopEvidence::NOTHING.into(),
            killed: 0,
            remaining: 0,
            final_position: None,
            checked: String::new(),
        }));
    }

    /// `upstream` is there only if it has been promoted.
    pub(super) async fn check_before_start(&mut self, upstream: Option<&Upstream>) -> Done {
        let data_dir = self.setup.config.data_dir.clone();
        if os::postmaster(&data_dir).is_some() {
            self.stop_unexpected_server(crate::lifecycle::stop::STARTED_BY_OTHERS).await;
        }
        if directory::has_data(&data_dir) {
            self.data.note_files(&self.setup, &mut self.report);
            self.data.mark_if_opened(&self.setup, &mut self.report).await?;
            self.data.verify_wal(&self.setup);
            rebuild::drop_histories_it_left(&self.setup).await?;
            // A rewind or a clone would remove their files.
            if let Some(upstream) = upstream {
                self.give_up_unlogged(upstream).await?;
            }
        }
        Ok(())
    }

    /// Detaches a server that does not accept connections, and so cannot be asked whether it is
    /// streaming. If it was started with an upstream, it may stream until it rereads its settings.
    /// Such a server is restarted, because this node's vote would otherwise wait for its recovery.
    pub(super) async fn detach_while_starting(&mut self) -> Done {
        if self.settings.managed.without_upstream.is_some()
            && self.settings.managed.without_upstream == self.server.pid()
        {
            self.report.resource.receives_no_wal = true;
            self.send_report().await;
            return Ok(());
        }
        let since = os::now().since(self.server.since);
        if self.report.facts.state == ResourceState::Starting && since > START_MAX {
            self.kill("it recovers, and may receive from a former holder").await?;
        }
        Ok(())
    }

    pub(super) fn settings(&self, upstream: Option<&Upstream>) -> Moving {
        let compared = upstream.is_some_and(|u| self.upstream.is_compared(u));
        let name = if compared { self.setup.me.as_str() } else { JOINING };
        // A WAL receiver that waits for a name server ignores signals, and so holds up a promotion.
        let Setup { config, routes, .. } = &self.setup;
        let conninfo = upstream
            .and_then(|u| pinned_conninfo(config, routes, (&u.node, name), Resolver::known));
        let mut conninfo = conninfo.unwrap_or_default();
        if !conninfo.is_empty() && self.downstream.slots.is_synchronised(&self.setup) {
            conninfo = in_database(&conninfo, &self.setup.config.database);
        }
        Moving {
            conninfo,
            slot: upstream.map_or(String::new(), |u| {
                self.downstream.slots.own_slot(&self.setup, &self.downstream.peer_receivers, u)
            }),
            sync: quorate_pgdata::settings::sync_setting(&self.downstream.sync),
            restore: self.archiving.archive.restore_command(&self.setup),
            waited_for: self.downstream.slots.waited_for.clone(),
            retry: Some(quorate_pgdata::settings::RETRY_SOON.into()),
            receiver_timeout: Some(quorate_pgdata::settings::RECEIVER_TIMEOUT_USUAL.into()),
            unfilled: upstream.is_some() && os::now() < self.settings.managed.unfilled_until,
        }
    }

    /// Tells the server to stop streaming and to stop restoring from the archive. Returns true if
    /// WAL from the archive may not be replayed yet.
    pub(super) fn stop_receiving_wal(&mut self) -> Result<bool, Failed> {
        self.upstream.following = None;
        self.report.facts.receiving_from = None;
        let tail = self.archiving.archive.close(&self.setup)?;
        self.apply_settings(None)?;
        Ok(tail)
    }

    /// Durably detaches the standby, then waits until no WAL receiver remains and the end of WAL is
    /// known.
    pub(super) async fn cut(&mut self) -> Done {
        let tail = self.stop_receiving_wal()?;
        let mut quiet_since: Option<Timestamp> = None;
        let began = os::now();
        let mut written = began;
        loop {
            let client = self.connection.session().await?;
            let poll = sql::poll_standby(client).await?;
            self.stop_if_promoted(&poll).await?;
            // Once this session sees the empty setting, the postmaster has signalled every process.
            // A receiver that was just starting appears within a moment, and exits. WAL from the
            // archive counts as received once it is replayed. The file must be checked too: a
            // concurrent ALTER SYSTEM may have written the old value back.
            let named = || files::auto_value(&self.setup.config.data_dir, "primary_conninfo");
            let cut = poll.moving.conninfo.is_empty() && named().is_none_or(|v| v.is_empty());
            let quiet = cut
                && poll.receiver.is_none()
                && (poll.exhausted || (poll.received.is_some() && !tail));
            let now = os::now();
            let since = now.since(began);
            if !cut && now.since(written) >= Span::millis(300) {
                // A concurrent ALTER SYSTEM overwrote the change.
                written = now;
                self.apply_settings(None)?;
            }
            let is_hung = |pid| os::runs(pid) && !self.checks.liveness.progress.excuses(pid, since);
            if cut && since >= RECEIVER_ENDS_MAX && poll.receiver.is_some_and(is_hung) {
                // The receiver is suspended or stuck on disk I/O. Restart the whole server without
                // an upstream.
                self.kill("its receiver of log did not end").await?;
                return failed(
                    "the WAL receiver did not exit when the standby was detached; \
                               restarting the server",
                );
            }
            if cut
                && since >= Span::millis(10)
                && let Some(receiver) = poll.receiver
            {
                // The startup process may be too busy to terminate it.
                os::signal(receiver, Signal::TERM);
            }
            if !cut
                && since > DETACH_TIMEOUT
                && let Some(line) = sql::unreadable(self.connection.session().await?).await?
            {
                // Reloads have no effect, and the server acknowledges its upstream's commits as
                // long as it runs.
                self.kill("it could not be cut off: it cannot read its configuration").await?;
                return failed(format!(
                    "{line}; the server was killed, and starts again once that is fixed"
                ));
            }
            if cut
                && poll.receiver.is_none()
                && !self.report.resource.receives_no_wal
                && since > DETACH_TIMEOUT
            {
                // The end of WAL is unknown until replay finishes, which may be blocked. But the
                // standby certainly acknowledges no commits.
                self.report.resource.receives_no_wal = true;
                self.report.note(format!(
                    "the end of WAL is unknown until replay finishes (now at {})",
                    poll.replayed
                ));
                self.send_report().await;
            }
            if !quiet {
                quiet_since = None;
                self.settings.managed.let_recovery_sleep(&self.setup, &self.server, &poll, since);
            } else if now.since(*quiet_since.get_or_insert(now)) >= Span::millis(8) {
                self.discard_partial_segment(poll.replayed).await?;
                if self.note_standby(&poll, true).is_some() {
                    self.archiving.archive.note_replayed(&self.setup);
                    if self.server.recovering.is_none() {
                        // This node may claim an epoch before the first poll.
                        self.settings
                            .monitor
                            .track_sessions(
                                &self.setup,
                                &mut self.connection,
                                &mut self.report,
                                &poll,
                            )
                            .await;
                    }
                    return Ok(());
                }
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Kills the server and removes a partially received segment, if there is one. A promotion or
    /// restart would otherwise end recovery before the known end of WAL.
    async fn discard_partial_segment(&mut self, replayed: Lsn) -> Done {
        let Some(line) = self.report.resource.data.history.clone() else { return Ok(()) };
        let from = Position { timeline: line.timeline_at(replayed), lsn: replayed };
        let data_dir = self.setup.config.data_dir.clone();
        if crate::lifecycle::partial_wal::partial_first_segment(&data_dir, &line, from).is_none() {
            return Ok(());
        }
        let why = "the newest timeline's first segment was received only in part";
        self.kill(why).await?;
        crate::lifecycle::partial_wal::clear(&data_dir)?;
        failed(format!("{why}; restarting the server without it"))
    }

    pub(super) async fn stream_from(&mut self, upstream: &Upstream) -> Done {
        if upstream.history.is_none() {
            self.settings.managed.leave_unfilled(&self.setup);
        }
        let joined = !self.upstream.is_compared(upstream);
        self.upstream.following = Some(upstream.clone());
        self.settings.managed.reload_if_new(
            &self.setup,
            &self.server,
            self.settings(Some(upstream)),
        )?;
        if joined {
            let poll = sql::poll_standby(self.connection.session().await?).await?;
            self.upstream.joining = poll.receiver.map(|receiver| (receiver, os::now()));
        }
        Ok(())
    }

    /// The end of the local WAL, once the server has replayed what it had at startup.
    pub(super) async fn wait_for_wal_end(&mut self) -> Result<Position, Failed> {
        let began = os::now();
        loop {
            let tail = self.archiving.archive.tail;
            let client = self.connection.session().await?;
            let poll = sql::poll_standby(client).await?;
            self.stop_if_promoted(&poll).await?;
            if (poll.exhausted || (poll.received.is_some() && !tail))
                && let Some(end) = self.note_standby(&poll, true)
            {
                return Ok(end);
            }
            self.settings.managed.let_recovery_sleep(
                &self.setup,
                &self.server,
                &poll,
                os::now().since(began),
            );
            if os::now().since(began) > WAL_END_TIMEOUT {
                return failed(format!(
                    "the end of WAL is not known yet: the server is still replaying local WAL (at \
                     {}; is replay paused, or blocked by a query?)",
                    poll.replayed
                ));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
