//! What SIGTERM does. If the host shuts down or a primary's unit is stopped, the server is stopped cleanly and the
//! lease is released, so other nodes need not wait for it to expire. Otherwise the server keeps running.

use std::process::Stdio;
use std::time::Duration;

use quorate_machine::LeaseState;
use quorate_model::{Span, Timestamp};
use quorate_os as os;

use super::Agent;

/// The time limit for the checkpoint, the clean stop and the release. The unit's `TimeoutStopSec`
/// is longer.
const SHUTDOWN_MAX: Span = Span::secs(40);
/// Time for the last messages to be sent.
const SEND_GRACE: Span = Span::millis(300);
/// How long a former primary waits for a successor. A plane on this host stops only afterwards.
const SUCCESSOR_GRACE: Span = Span::secs(3);
/// How often progress is checked.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long an agent that leaves its server running waits for the full lease.
const EXTENSION_MAX: Span = Span::secs(1);

/// Why the agent got SIGTERM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The host or container is shutting down.
    Shutdown,
    /// The agent's unit is being stopped, and not restarted.
    UnitStop,
    /// A restart of the unit, or a signal from elsewhere.
    Other,
}

pub(crate) async fn cause() -> Cause {
    // The entry point of our image signals the agent only when the container stops.
    if std::process::id() == 1
        || os::is_in_own_image()
        || systemctl(&["is-system-running"]).await == "stopping"
    {
        return Cause::Shutdown;
    }
    let jobs = systemctl(&["list-jobs", "--no-legend", "--full"]).await;
    for unit in stopping_units(&jobs) {
        let main = systemctl(&["show", "--property=MainPID", "--value", "--", unit]).await;
        if main == std::process::id().to_string() {
            return Cause::UnitStop;
        }
    }
    Cause::Other
}

/// The columns are the job's id, its unit, its type and its state.
fn stopping_units(jobs: &str) -> Vec<&str> {
    let unit = |job| match Vec::from_iter(str::split_whitespace(job))[..] {
        [_, unit, "stop", "running"] => Some(unit),
        _ => None,
    };
    jobs.lines().filter_map(unit).collect()
}

/// Its output; empty without systemd.
async fn systemctl(arguments: &[&str]) -> String {
    let mut command = tokio::process::Command::new("systemctl");
    command.args(arguments).stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    match tokio::time::timeout(Duration::from_secs(1), command.output()).await {
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        Ok(Err(_)) | Err(_) => String::new(),
    }
}

/// The agent is about to exit and leave its server running.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exiting {
    pub(crate) until: Timestamp,
    /// It starts itself again.
    pub(crate) restarts: bool,
}

impl Exiting {
    pub(crate) fn to_restart() -> Self {
        Self { until: os::now() + EXTENSION_MAX, restarts: true }
    }
}

impl Agent {
    pub(super) fn terminate(&mut self, cause: Cause) {
        // A release that was interrupted may have left this agent frozen.
        let is_released = self.config.state_dir.join(quorate_config::agent::RELEASED).exists();
        let is_primary = !matches!(self.machine.tenure(), LeaseState::None) && !is_released;
        let why = match cause {
            Cause::Shutdown => "the host is shutting down",
            // Without its agent, the server would be paused and then killed.
            Cause::UnitStop if is_primary => "the agent's unit is being stopped",
            Cause::UnitStop | Cause::Other => {
                return self.begin_exit(Exiting { restarts: false, ..Exiting::to_restart() });
            }
        };
        self.exiting = None;
        self.leaving = Some(Leaving::begin(why));
        self.report_due = true;
        let output = self.machine.leave(os::now());
        self.perform(output);
    }

    pub(super) fn begin_exit(&mut self, exiting: Exiting) {
        self.exiting = Some(exiting);
        let output = self.machine.prepare_exit(os::now());
        self.perform(output);
    }
}

/// A shutdown in progress.
#[derive(Debug)]
pub(crate) struct Leaving {
    until: Timestamp,
    ended: Option<Timestamp>,
}

impl Leaving {
    /// Starts the shutdown timer.
    pub(crate) fn begin(why: &str) -> Self {
        tracing::info!("{why}: stopping the server and releasing any lease");
        Self { until: os::now() + SHUTDOWN_MAX, ended: None }
    }

    pub(crate) fn time_left(&self) -> Span {
        os::now().until(self.until)
    }

    /// Waits for the successor anew, because it is still fetching from this node.
    pub(crate) fn extend_grace(&mut self) {
        self.ended = None;
    }

    /// Whether the agent may exit. `ended` is true if the server has stopped and this node holds no
    /// lease.
    pub(crate) fn is_over(&mut self, ended: bool, awaits_successor: bool) -> bool {
        let now = os::now();
        if ended {
            self.ended.get_or_insert(now);
        }
        let grace = if awaits_successor { SUCCESSOR_GRACE } else { SEND_GRACE };
        now >= self.until || self.ended.is_some_and(|at| now.since(at) >= grace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_no_stop() {
        let jobs = " 71 quorate-agent.service restart running\n\
                    204 pgbouncer.service     stop    running\n\
                    205 haproxy.service       stop    waiting";
        assert_eq!(stopping_units(jobs), ["pgbouncer.service"]);
    }
}
