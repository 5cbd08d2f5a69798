//! Host shutdown. The server is stopped cleanly and the lease is released immediately, so other
//! nodes need not wait for it to expire. If only the agent is stopped, the server keeps running.

use std::process::Stdio;
use std::time::Duration;

use quorate_model::{Span, Timestamp};
use quorate_os as os;

/// The time limit for the checkpoint, the clean stop and the release. The unit's `TimeoutStopSec`
/// is longer.
const SHUTDOWN_MAX: Span = Span::secs(40);
/// Time for the last messages to be sent.
const SEND_GRACE: Span = Span::millis(300);
/// How long a former primary waits for a successor. A plane on this host stops only afterwards.
const SUCCESSOR_GRACE: Span = Span::secs(3);
/// How often progress is checked.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Whether the host or container is shutting down, and not only this process.
pub(crate) async fn host_is_shutting_down() -> bool {
    // The entry point of our image signals the agent only when the container stops.
    if std::process::id() == 1 || os::is_in_own_image() {
        return true;
    }
    let mut asked = tokio::process::Command::new("systemctl");
    asked.arg("is-system-running").stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    let message = tokio::time::timeout(Duration::from_secs(1), asked.output()).await;
    matches!(message, Ok(Ok(message)) if message.stdout.trim_ascii() == b"stopping")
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
