//! The managed settings that were last written, and when they have to be written again.
//!
//! A standby that follows a new primary briefly runs without `wal_init_zero`, because the first
//! commit waits for that standby's new WAL segment.

use quorate_adapter::Idle;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql;
use quorate_pgdata::conf as files;
use quorate_pgdata::settings::{
    Moving, RECEIVER_TIMEOUT_BUSY, RECEIVER_TIMEOUT_USUAL, RETRY_LATER,
};
use rustix::process::Signal;

use crate::failure::Done;
use crate::process::ServerProcess;
use crate::report::Report;
use crate::setup::Setup;

/// Time allowed for a reload to reach every process before it is repeated.
const RELOAD_MAX: Span = Span::millis(300);
/// How long zero-filling stays off. By then the new timeline's first segment exists, or the role
/// change is so slow that milliseconds no longer matter.
const UNFILLED_MAX: Span = Span::secs(2);
/// Zero-filling stays on with fewer free bytes than this: running out of disk space while writing
/// to an unfilled segment stops the server.
const UNFILLED_MIN_FREE_BYTES: u64 = 2 << 30;
/// How long to wait for the end of WAL before suspecting that `restore_command` hides it.
const RESTORE_LOOP_MAX: Span = Span::millis(200);

#[derive(Debug, Default)]
pub(crate) struct Managed {
    written: Option<Moving>,
    written_at: Timestamp,
    /// New WAL segments are not zero-filled until this time.
    pub(crate) unfilled_until: Timestamp,
    /// The PID of a server that was started without an upstream and has not been given one since.
    pub(crate) without_upstream: Option<u32>,
}

impl Managed {
    pub(crate) fn record(&mut self, written: Moving, now: Timestamp) {
        self.written = Some(written);
        self.written_at = now;
    }

    /// `None` until this process has written them.
    pub(crate) fn written(&self) -> Option<&Moving> {
        self.written.as_ref()
    }

    /// What someone else has changed, as (name, written, found).
    pub(crate) fn changed(
        &self,
        found: &Moving,
        major: u32,
        now: Timestamp,
    ) -> Vec<(&'static str, String, String)> {
        let settled = self.written().filter(|_| now.since(self.written_at) >= RELOAD_MAX);
        let mut changed = settled.map(|written| written.differs(found)).unwrap_or_default();
        // Version 13 changes it only at a restart.
        changed.retain(|(name, ..)| major >= 14 || *name != "restore_command");
        changed
    }

    /// The settings with the long retry interval; `None` if they have it.
    pub(crate) fn with_slow_retry(&self) -> Option<Moving> {
        let eager = self.written().filter(|own| own.retry.as_deref() != Some(RETRY_LATER))?;
        Some(Moving { retry: Some(RETRY_LATER.into()), ..eager.clone() })
    }

    /// The settings with new addresses of the upstream. A detached standby stays detached.
    pub(crate) fn with_conninfo(&self, conninfo: String) -> Option<Moving> {
        let stale =
            self.written().filter(|own| !own.conninfo.is_empty() && own.conninfo != conninfo)?;
        Some(Moving { conninfo, ..stale.clone() })
    }

    pub(crate) fn reload(&mut self, setup: &Setup, server: &ServerProcess, moving: Moving) -> Done {
        if !moving.conninfo.is_empty() {
            self.without_upstream = None;
        }
        files::write_moving(&setup.config.data_dir, &moving)?;
        self.record(moving, os::now());
        if let Some((pid, _)) = &server.exit {
            os::signal(*pid, Signal::HUP);
        }
        Ok(())
    }

    /// Reloads unless these settings were already requested and are still in the file. A reload
    /// makes every server process reread all settings, while clients wait for the role change.
    pub(crate) fn reload_if_new(
        &mut self,
        setup: &Setup,
        server: &ServerProcess,
        moving: Moving,
    ) -> Done {
        if self.written() == Some(&moving) && files::has_moving(&setup.config.data_dir, &moving) {
            return Ok(());
        }
        self.reload(setup, server, moving)
    }

    /// Sets `wal_retrieve_retry_interval` to `RETRY_LATER`, until the next goal.
    pub(crate) fn raise_retry_interval(&mut self, setup: &Setup, server: &ServerProcess) {
        if let Some(slower) = self.with_slow_retry()
            && let Err(failure) = self.reload(setup, server, slower)
        {
            tracing::debug!("could not raise wal_retrieve_retry_interval: {}", failure.0);
        }
    }

    /// The end of WAL shows only while the startup process sleeps between two attempts. PostgreSQL 13
    /// keeps its `restore_command` until a restart, and never sleeps if running that takes longer than
    /// the retry interval.
    pub(crate) fn let_recovery_sleep(
        &mut self,
        setup: &Setup,
        server: &ServerProcess,
        poll: &sql::StandbyPoll,
        waited: Span,
    ) {
        if waited >= RESTORE_LOOP_MAX && !poll.moving.restore.is_empty() {
            self.raise_retry_interval(setup, server);
        }
    }

    pub(crate) fn adjust_receiver_timeout(
        &mut self,
        setup: &Setup,
        server: &ServerProcess,
        is_upstream_busy: bool,
    ) {
        let wanted = if is_upstream_busy { RECEIVER_TIMEOUT_BUSY } else { RECEIVER_TIMEOUT_USUAL };
        let written = self.written();
        let Some(stale) = written.filter(|own| own.receiver_timeout.as_deref() != Some(wanted))
        else {
            return;
        };
        if let Err(failure) = self.reload(
            setup,
            server,
            Moving { receiver_timeout: Some(wanted.into()), ..stale.clone() },
        ) {
            tracing::debug!("could not change wal_receiver_timeout: {}", failure.0);
        }
    }

    /// Briefly turns off zero-filling of WAL segments, because the new primary's first commit waits
    /// for a new segment on this standby.
    pub(crate) fn leave_unfilled(&mut self, setup: &Setup) {
        if os::disk(&setup.config.data_dir.join("pg_wal")).0 >= UNFILLED_MIN_FREE_BYTES {
            self.unfilled_until = os::now() + UNFILLED_MAX;
        }
    }

    /// Restores the user's `wal_init_zero` after that period, even if a concurrent `ALTER SYSTEM`
    /// wrote the agent's line back.
    pub(crate) fn fill_again(
        &mut self,
        setup: &Setup,
        report: &mut Report,
        server: &ServerProcess,
        idle: &Idle,
    ) {
        let stands = |o: &&Moving| o.unfilled || files::is_unfilled(&setup.config.data_dir);
        if os::now() >= self.unfilled_until
            && server.exit.is_some()
            && !idle.is_on()
            && let Some(ordered) = self.written().filter(stands).cloned()
            && let Err(failure) = self.reload(setup, server, Moving { unfilled: false, ..ordered })
        {
            report.note(format!("could not restore wal_init_zero: {}", failure.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_written_again_only_when_they_differ() {
        let at = |ms| Timestamp(Span::millis(ms).0);
        let found = Moving { conninfo: "host=a".into(), restore: "cp".into(), ..Moving::default() };
        let mut managed = Managed::default();
        assert_eq!(managed.changed(&found, 15, at(900)), []);
        managed.record(Moving::default(), at(0));
        let changed = |(major, ms)| managed.changed(&found, major, at(ms)).len();
        assert_eq!([(15, 299), (15, 300), (13, 300)].map(changed), [0, 2, 1]);
        assert_eq!(managed.with_conninfo("host=b".into()), None, "it is detached");
        managed.record(found, at(0));
        assert_eq!(managed.with_conninfo("host=a".into()), None);
        assert_eq!(managed.with_conninfo("host=b".into()).unwrap().conninfo, "host=b");
        managed.record(managed.with_slow_retry().unwrap(), at(0));
        assert_eq!(managed.with_slow_retry(), None);
    }

    #[test]
    fn a_reload_is_repeated_only_if_the_file_has_lost_the_settings() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let file = setup.config.data_dir.join("postgresql.auto.conf");
        std::fs::write(&file, "").unwrap();
        let following = Moving { conninfo: "host=b".into(), ..Moving::default() };
        let mut managed = Managed { without_upstream: Some(7), ..Managed::default() };
        let mut reloads = || {
            managed.written_at = Timestamp(0);
            managed.reload_if_new(&setup, &ServerProcess::default(), following.clone()).unwrap();
            managed.written_at > Timestamp(0)
        };
        assert_eq!([reloads(), reloads()], [true, false]);
        std::fs::write(&file, "").unwrap();
        assert!(reloads());
        assert_eq!(managed.without_upstream, None);
    }
}
