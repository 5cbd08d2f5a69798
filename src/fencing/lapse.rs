//! What the guard and the self-fence do when their deadline passes: they pause the server, and wait for a new one.
//!
//! Only the guard lets the server continue, on the thread that also pauses it. Any other thread could check the
//! lease, lose the CPU, and send its signal after the next pause.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_os::{FolderId, Folders, Process};
use serde::{Deserialize, Serialize};

use crate::deadline::Deadline;

/// How often the deadline is read during a pause.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A watcher that notices a deadline later than this has just started, or its host has stood still.
const LATE: Span = Span::millis(100);
/// Its demoter was no earlier, and gets this long before Redis is killed.
const CONFIRMS_WITHIN: Span = Span::millis(500);

/// Which server is paused, and for how long at most. The agent sends it to the guard as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pausing {
    /// The PostgreSQL server; `None` on a node with only Redis.
    pub(crate) server: Option<Process>,
    /// The working directory of Redis, whose writes the demoter pauses.
    pub(crate) redis: Option<FolderId>,
    pub(crate) limit: Span,
}

/// The guard or the self-fence.
pub(crate) trait Watcher {
    /// Its name in the log.
    const NAME: &'static str;
    /// `None` if the server is killed at once.
    fn pausing(&self) -> Option<Pausing>;
    /// The directory of a Redis that has confirmed that it takes no writes after this deadline.
    fn spared(&self, until: Timestamp) -> Option<FolderId>;
    /// The deadline lies ahead again, and the server may be paused.
    fn resume(&self);
    /// Called every two seconds while no deadline is set.
    fn idle(&self) {}
}

/// Blocks until the server has to be killed. Returns the deadline that it has missed, which is cleared.
pub(crate) fn until_kill<T: Clone>(
    deadline: &Deadline<T>,
    watcher: &impl Watcher,
) -> (Timestamp, T) {
    loop {
        let Some((until, value)) = deadline.wait(|| watcher.idle()) else {
            watcher.resume();
            continue;
        };
        if let Some(pausing) = watcher.pausing() {
            // Even a panic must end in a kill.
            match catch_unwind(AssertUnwindSafe(|| ride_out(deadline, pausing, watcher))) {
                Ok(Ok(())) => continue,
                Ok(Err(why)) => warn(format!("the server cannot stay paused: {why}")),
                Err(_) => {}
            }
        }
        deadline.clear(until);
        return (until, value);
    }
}

/// Keeps the server paused until there is a new deadline.
fn ride_out<T: Clone, W: Watcher>(
    deadline: &Deadline<T>,
    pausing: Pausing,
    watcher: &W,
) -> Result<(), String> {
    let mut has_paused = false;
    let mut unfenced_redis = pausing.redis;
    let noticed = os::now();
    loop {
        let Some((until, _)) = deadline.armed() else {
            // The agent has given up the lease, so this server must not run again.
            if has_paused {
                os::kill_all_in(&Folders::new(), pausing.server, os::now());
            }
            return Ok(());
        };
        if os::now() < until {
            watcher.resume();
            return Ok(());
        }
        if os::now() >= until + pausing.limit && unfenced_redis.is_none() {
            return Err(format!("the lease was not regained within {}", pausing.limit));
        }
        // Someone else may have sent SIGCONT.
        if let Some(server) = pausing.server
            && (!has_paused || !os::pausing::is_paused(server.pid))
        {
            os::pausing::pause(server)?;
            if !std::mem::replace(&mut has_paused, true) {
                warn(format!("the lease was not renewed: {} paused the server", W::NAME));
            }
        }
        unfenced_redis.take_if(|redis| watcher.spared(until) == Some(*redis));
        let is_due = noticed.since(until) <= LATE || os::now().since(noticed) >= CONFIRMS_WITHIN;
        if is_due && let Some(redis) = unfenced_redis.take() {
            if pausing.server.is_none() {
                return Err("Redis has not confirmed that it takes no writes".into());
            }
            os::kill_all_in(&Folders::from([redis]), None, os::now());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A log that blocks must not delay the next step.
fn warn(text: String) {
    let _ = os::threads::named("log").spawn(move || tracing::warn!("{text}"));
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::Arc;
    use std::time::Instant;

    use os::pausing::is_paused;

    use super::*;

    struct Resumes(Pausing);

    impl Watcher for Resumes {
        const NAME: &'static str = "the test";
        fn pausing(&self) -> Option<Pausing> {
            Some(self.0)
        }
        fn spared(&self, _: Timestamp) -> Option<FolderId> {
            None
        }
        fn resume(&self) {
            os::pausing::resume(self.0.server.unwrap(), || true);
        }
    }

    fn until(what: &str, holds: impl Fn() -> bool) {
        let end = Instant::now() + Duration::from_secs(30);
        while !holds() {
            assert!(Instant::now() < end, "timed out waiting for {what}");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_server_is_paused_until_a_new_deadline_and_is_due_to_be_killed_at_the_limit() {
        let mut command = Command::new("sleep");
        command.arg("60");
        let server = Process::of(os::child::spawn_in_session(command).unwrap()).unwrap();
        let limit = Span::secs(40);
        let deadline = Arc::new(Deadline::new().unwrap());
        let watched = Arc::clone(&deadline);
        let watcher = std::thread::spawn(move || {
            until_kill(&watched, &Resumes(Pausing { server: Some(server), redis: None, limit }))
        });
        deadline.set(Some((os::now(), ())));
        until("the pause", || is_paused(server.pid));
        os::signal(server.pid, rustix::process::Signal::CONT);
        until("the pause after a stray SIGCONT", || is_paused(server.pid));
        deadline.set(Some((os::now() + limit, ())));
        until("the server to continue", || !is_paused(server.pid));
        // The other watcher has paused it.
        os::pausing::pause(server).unwrap();
        deadline.interrupt();
        until("the server to continue on request", || !is_paused(server.pid));
        assert!(!watcher.is_finished());
        deadline.set(Some((os::now() - limit, ())));
        watcher.join().unwrap();
        assert!(deadline.armed().is_none());
        os::signal(server.pid, rustix::process::Signal::KILL);
    }
}
