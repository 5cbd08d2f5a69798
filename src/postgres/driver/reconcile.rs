//! Compares the server's settings with the desired ones at every poll. Managed settings are
//! reverted immediately, and `warnings` judges the monitored ones.

use quorate_machine::{Goal, Upstream};
use quorate_model::message::message;
use quorate_model::observation::Blocked;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgclient::sql::{PrimaryPoll, StandbyPoll};
use quorate_pgdata::settings::Moving;

use super::Driver;
use crate::archive;
use crate::failure::Done;
use crate::settings::durability::{Scope, Wrong};
use crate::settings::monitored::{guarded, strange};

/// A standby that has received no WAL for this long is assumed not to be in a role change.
const FAST_RETRY_MAX: Span = Span::secs(10);

impl Driver {
    pub(super) async fn check_standby(&mut self, poll: &StandbyPoll) {
        self.revert_managed_settings(&poll.moving).await;
        self.settings.monitor.check_commits_wait(&self.setup, &poll.moving.sync).await;
        self.settings.managed.adjust_receiver_timeout(
            &self.setup,
            &self.server,
            self.upstream.is_busy(),
        );
        self.upstream.check_receiver_rename(&mut self.connection, &mut self.report, poll).await;
        let of_a_primary = self.upstream.following.as_ref().is_some_and(|u| u.history.is_some());
        if poll.streaming && of_a_primary {
            self.settings.monitor.note_streaming(&self.setup, &mut self.report);
        }
        let read_only = poll.read_only.clone();
        self.settings.monitor.blocked = read_only.map(|source| Blocked::ReadOnly { source });
        self.settings
            .monitor
            .track_sessions(&self.setup, &mut self.connection, &mut self.report, poll)
            .await;
        self.upstream.replay_block.update(&self.setup, &mut self.connection, poll).await;
        self.run_periodic_checks().await;
        if !poll.syncs {
            self.report.note(
                "fsync is off: the flush position of this server cannot be trusted; restart it \
                 through the agent",
            );
        }
        self.report.forget_note();
    }

    pub(super) async fn check_primary(&mut self, poll: &PrimaryPoll) {
        let ordered = self.settings.managed.written().map(|o| o.sync.clone());
        let (mut wrong, listed) = guarded(
            poll,
            (&self.downstream.sync, self.setup.synchronous_standbys),
            &self.settings.monitor.unsynchronised(&self.setup),
            // Overrides for the agent's own session affect the values that it reads.
            &(self.setup.config.user.clone(), self.setup.config.database.clone()),
        );
        wrong.extend(self.unverified_connections(poll).await);
        if let Some(ordered) = ordered.filter(|o| *o != poll.moving.sync) {
            wrong.push(Wrong {
                what: message!(
                    "synchronous_standby_names was {:?} instead of {ordered:?}: reverted, but \
                     commits acknowledged in the meantime may exist only on this node",
                    poll.moving.sync
                ),
                scope: Scope::Transactions,
                own_log: false,
                ..Wrong::default()
            });
        }
        self.revert_managed_settings(&poll.moving).await;
        self.settings.monitor.check_commits_wait(&self.setup, &poll.moving.sync).await;
        self.settings
            .monitor
            .judge_primary(
                &self.setup,
                &mut self.connection,
                &mut self.report,
                &self.downstream.sync,
                poll,
                (wrong, &listed),
            )
            .await;
        self.settings
            .monitor
            .count_cancelled(
                &self.setup,
                (&mut self.connection, &mut self.report),
                &self.downstream.sync,
                &self.idle,
                poll,
                self.downstream.slots.checked,
            )
            .await;
        self.checks.unlogged.start_if_due(&self.setup.config);
        self.run_periodic_checks().await;
        self.report.forget_note();
    }

    /// The connections that could acknowledge commits under a member's name but are not verified as
    /// that member.
    async fn unverified_connections(&mut self, poll: &PrimaryPoll) -> Vec<Wrong> {
        let now = os::now();
        let words = self.downstream.peer_receivers.borrow().clone();
        self.downstream.receivers.flushed = poll.flushed;
        let unverified = self.downstream.receivers.see(
            now,
            &self.downstream.sync,
            &poll.guarded.receivers,
            &words,
        );
        for node in self.downstream.receivers.whom_to_ask(now, &self.downstream.sync) {
            // The send fails only if the runtime is gone, in which case the process is exiting.
            let _ = self.out.send(quorate_adapter::Seen::Asks(node)).await;
        }
        unverified.iter().map(strange).collect()
    }

    /// Rewrites and reloads the managed settings if `found` differs from the desired values.
    async fn revert_managed_settings(&mut self, found: &Moving) {
        let Some(ordered) = self.settings.managed.written().cloned() else { return };
        let differs = self.settings.managed.changed(found, self.setup.programs.major, os::now());
        if differs.is_empty() {
            return;
        }
        for (name, wanted, has) in &differs {
            if *name == "restore_command" && !archive::is_wrapper(has) {
                self.archiving
                    .archive
                    .record_command(&self.setup, &mut self.connection, &mut self.report, has)
                    .await;
                continue;
            }
            let (has, wanted) = (without_secrets(has), without_secrets(wanted));
            let words = format!("{name} was {has:?} instead of {wanted:?}: reverted");
            tracing::warn!("{words}");
            self.report.note(words);
            self.report
                .note_found(format!("{name} was {has:?} instead of {wanted:?}"), "reverted".into());
        }
        let moving =
            Moving { restore: self.archiving.archive.restore_command(&self.setup), ..ordered };
        if let Err(failure) = self.settings.managed.reload(&self.setup, &self.server, moving) {
            self.report.note(format!("could not revert managed settings: {}", failure.0));
        }
    }

    /// Raises the retry interval of a standby that receives no WAL, because each attempt costs a
    /// process and a log line on both servers. The reload for the next goal interrupts the longer
    /// wait.
    pub(super) fn back_off(&mut self, goal: &Goal, reached: Timestamp) {
        let since = match goal {
            Goal::Standby { upstream: None, .. } => Some(reached),
            Goal::Standby { .. } => self.upstream.stall.since.map(|since| since.max(reached)),
            Goal::Primary { .. }
            | Goal::Sharing { .. }
            | Goal::Stopped(_)
            | Goal::HandOver { .. } => None,
        };
        if since.is_some_and(|since| os::now().since(since) >= FAST_RETRY_MAX) {
            self.settings.managed.raise_retry_interval(&self.setup, &self.server);
        }
    }

    /// Updates `primary_conninfo` of a standby that is not streaming: the upstream's name may have
    /// other addresses by now.
    pub(super) fn refresh_conninfo(&mut self, upstream: &Upstream) -> Done {
        let conninfo = self.settings(Some(upstream)).conninfo;
        self.settings
            .managed
            .with_conninfo(conninfo)
            .map_or(Ok(()), |new| self.settings.managed.reload(&self.setup, &self.server, new))
    }

    /// Has a standby that streams connect again, once TLS is required or no longer is.
    pub(super) fn follow_encryption(&mut self, upstream: &Upstream) -> Done {
        use crate::conninfo::{is_strict, peer_options};
        let config = &self.setup.config;
        let is_current = self.settings.managed.written().is_none_or(|written| {
            is_strict(config, &written.conninfo) != peer_options(config).is_empty()
        });
        if is_current || config.own_sslmode().is_some() {
            return Ok(());
        }
        self.refresh_conninfo(upstream)
    }

    /// Has the server fetch the WAL of `history` from the archive.
    pub(super) fn open_archive(&mut self, history: &quorate_model::TimelineHistory) -> Done {
        self.archiving.archive.open(&self.setup, history)?;
        let Some(ordered) = self.settings.managed.written().cloned() else { return Ok(()) };
        self.settings.managed.reload(
            &self.setup,
            &self.server,
            Moving { restore: self.archiving.archive.restore_command(&self.setup), ..ordered },
        )
    }

    /// Writes and reloads the settings for following `upstream`, or for following none.
    pub(super) fn apply_settings(&mut self, upstream: Option<&Upstream>) -> Done {
        self.settings.managed.reload(&self.setup, &self.server, self.settings(upstream))
    }
}
