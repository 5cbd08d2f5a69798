//! The postmaster that the adapter watches.

use quorate_model::Timestamp;
use quorate_model::observation::{ResourceState, Setback};
use quorate_os as os;
use quorate_os::stillness::Stillness;
use quorate_pgclient::secrets::without_secrets;
use tokio::sync::watch;

use crate::monitor::server_log::{
    ELSEWHERE, LogEnds, config_file_error, died, log_since, logs_only_to_syslog, reason, translated,
};
use crate::setup::Setup;

/// The postmaster, and what it was last seen doing.
#[derive(Default)]
pub(crate) struct ServerProcess {
    /// The postmaster's PID, and a channel that becomes true when it exits.
    pub(crate) exit: Option<(u32, watch::Receiver<bool>)>,
    /// The server's last state other than `Hung`.
    pub(crate) seen: ResourceState,
    /// When the state last changed.
    pub(crate) since: Timestamp,
    /// Progress of a server that is starting.
    pub(crate) starting: Starting,
    /// The PID of the server that was last seen in recovery.
    pub(crate) recovering: Option<u32>,
    /// A promotion was started; its outcome must be assessed before anything is retried.
    pub(crate) promoting: bool,
    /// The agent's own restarts of a standby, until one has cured it.
    pub(crate) restarts: quorate_model::backoff::Attempts,
}

/// Tracks the progress of a server that is starting.
#[derive(Debug, Default)]
pub(crate) struct Starting {
    pub(crate) still: Stillness,
    /// WAL segment size in bytes; 0 if unknown.
    pub(crate) segment_bytes: u64,
    /// Where the server log output of this start begins.
    pub(crate) log: LogEnds,
}

impl Starting {
    /// Resets the stall timer, for example after the server accepted a connection.
    pub(crate) fn reset_stall_timer(&mut self) {
        self.still = Stillness::default();
    }
}

pub(crate) async fn exited(exit: Option<&(u32, watch::Receiver<bool>)>) {
    match exit {
        // An error means that the watcher thread is gone; the caller then checks again.
        Some((_, gone)) => _ = gone.clone().wait_for(|gone| *gone).await,
        None => std::future::pending().await,
    }
}

impl ServerProcess {
    pub(crate) fn pid(&self) -> Option<u32> {
        self.exit.as_ref().map(|(pid, _)| *pid)
    }

    pub(crate) async fn exited(&self) {
        exited(self.exit.as_ref()).await;
    }
}

impl ServerProcess {
    /// Records that a standby exited unexpectedly.
    pub(crate) fn record_early_exit(&self, setup: &Setup, before: Option<Setback>) -> Setback {
        let why = self.crash_cause(setup).unwrap_or_else(|| "cause unknown".into());
        let what = format!("the server exits soon after each start: {why}");
        Setback::after(before, &what, os::wall())
    }
}

impl ServerProcess {
    /// Why the server failed to start or is stalled, according to its log since the start.
    pub(crate) async fn last_words(&self, setup: &Setup) -> String {
        let log = log_since(setup, &self.starting.log);
        if let Some(message) = translated(&log) {
            return without_secrets(&message);
        }
        if let Some(message) = reason(&log) {
            let where_ = config_file_error(&log).map_or(String::new(), |line| format!(" ({line})"));
            return without_secrets(&format!("{message}{where_}"));
        }
        if logs_only_to_syslog(setup).await { ELSEWHERE } else { "no log output" }.into()
    }

    /// Which process crashed the server, according to its log; `None` if the log does not show it.
    pub(crate) fn crash_cause(&self, setup: &Setup) -> Option<String> {
        died(&log_since(setup, &self.starting.log)).map(without_secrets)
    }
}
