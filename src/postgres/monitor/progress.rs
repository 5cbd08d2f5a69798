//! Tells a busy server from a hung one, while a health check is late.
//!
//! A server makes progress if its flushed WAL advances, or if the process that the check waits for is
//! runnable. Other sessions prove nothing: they keep computing while the disk is frozen. A server whose
//! postmaster is stopped admits no client, so nothing that it does counts.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::{Lsn, Span, Timestamp};
use quorate_os as os;
use quorate_os::processes;
use quorate_pgclient::sql::QUERY_TIMEOUT;

/// A check is late after this long, and its process is then examined at this interval.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// A check that was found waiting for a CPU this often makes its server busy. Any process is runnable now and then.
const BUSY_SAMPLES: u32 = 5;
/// How long a server counts as busy after that.
const BUSY_FOR: Span = Span::secs(10);

/// What a check waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Awaited {
    /// The postmaster, or the process that it has just started.
    Connection,
    /// The process of a session; `None` if it is unknown.
    Backend(Option<u32>),
}

/// The evidence about one server. No I/O.
#[derive(Clone, Copy, Debug, Default)]
struct Evidence {
    grace: Span,
    postmaster: u32,
    /// The last round of checks that passed.
    passed: Timestamp,
    /// The last one that included a new connection.
    complete: Timestamp,
    /// The last progress during a late round.
    progressed: Timestamp,
    /// When a late check last waited for a CPU.
    runnable: Option<Timestamp>,
    /// The flushed WAL at the last poll, and the time of that poll.
    flushed: Option<(Lsn, Timestamp)>,
    /// The flushed WAL has advanced since this time.
    advanced: Timestamp,
}

impl Evidence {
    fn note_flushed(&mut self, now: Timestamp, lsn: Lsn) {
        if let Some((_, polled)) = self.flushed.replace((lsn, now)).filter(|(old, _)| *old < lsn) {
            self.advanced = polled;
        }
    }

    /// The time of the last progress, given the processes' states as in proc(5); `None` without grace.
    fn sample(
        &mut self,
        now: Timestamp,
        postmaster: Option<char>,
        awaited: &[char],
    ) -> Option<Timestamp> {
        let is_unblocked = |state: &char| !matches!(state, 'T' | 't' | 'D');
        if !matches!(postmaster, Some('R' | 'S')) || now >= self.grace_ends() {
            return None;
        }
        if awaited.contains(&'R') && awaited.iter().all(is_unblocked) {
            return Some(now);
        }
        Some(self.advanced)
    }

    fn grace_ends(&self) -> Timestamp {
        self.complete + self.grace
    }

    fn renewable_until(&self, lease: Span) -> Timestamp {
        (self.passed.max(self.progressed) + lease).min(self.grace_ends())
    }
}

/// The evidence, shared with the agent's main loop: a busy server also delays the adapter's reports.
#[derive(Clone, Debug)]
pub(crate) struct Progress(Arc<Mutex<Evidence>>);

impl Default for Progress {
    fn default() -> Self {
        Self::with_grace(quorate_config::agent::BUSY_GRACE)
    }
}

impl Progress {
    pub(crate) fn with_grace(grace: Span) -> Self {
        Self(Arc::new(Mutex::new(Evidence { grace, ..Evidence::default() })))
    }

    fn lock(&self) -> MutexGuard<'_, Evidence> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the previous server.
    pub(crate) fn begin(&self, postmaster: u32) {
        let mut own = self.lock();
        *own =
            Evidence { grace: own.grace, postmaster, complete: os::now(), ..Evidence::default() };
    }

    pub(crate) fn note_passed(&self, now: Timestamp, has_connected: bool) {
        let mut own = self.lock();
        own.passed = now;
        if has_connected {
            own.complete = now;
        }
    }

    pub(crate) fn note_flushed(&self, lsn: Lsn) {
        self.lock().note_flushed(os::now(), lsn);
    }

    /// Until when the lease may be renewed without a newer write.
    pub(crate) fn renewable_until(&self, lease: Span) -> Timestamp {
        self.lock().renewable_until(lease)
    }

    /// When a late round of checks last made progress.
    pub(crate) fn last(&self) -> Timestamp {
        self.lock().progressed
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.lock().runnable.is_some_and(|at| os::now().since(at) < BUSY_FOR)
    }

    /// Whether a process that has been awaited for this long only lacks a CPU.
    pub(crate) fn excuses(&self, pid: u32, waited: Span) -> bool {
        waited < self.lock().grace && os::state_of(pid) == Some('R')
    }

    pub(crate) fn wait(&self, awaited: Awaited) -> Wait {
        let began = os::now();
        Wait { progress: self.clone(), awaited, began, progressed: None, starved: 0 }
    }
}

/// One check that has not been answered yet.
pub(crate) struct Wait {
    progress: Progress,
    awaited: Awaited,
    began: Timestamp,
    progressed: Option<Timestamp>,
    /// In how many samples it waited for a CPU.
    starved: u32,
}

impl Wait {
    /// The check's result, or `None` after each sample of the server's progress.
    pub(crate) async fn next<F: Future>(&mut self, check: Pin<&mut F>) -> Option<F::Output> {
        let result = tokio::time::timeout(SAMPLE_INTERVAL, check).await.ok();
        if result.is_none() {
            self.sample();
        }
        result
    }

    fn sample(&mut self) {
        let postmaster = self.progress.lock().postmaster;
        let pids = match self.awaited {
            Awaited::Backend(pid) => Vec::from_iter(pid),
            Awaited::Connection => {
                [processes::children_younger_than(postmaster, self.elapsed()), vec![postmaster]]
                    .concat()
            }
        };
        let states = Vec::from_iter(pids.into_iter().filter_map(os::state_of));
        let postmaster = os::state_of(postmaster);
        let (mut evidence, now) = (self.progress.lock(), os::now());
        let progressed = evidence.sample(now, postmaster, &states);
        self.starved += u32::from(progressed == Some(now));
        if progressed == Some(now) && self.starved >= BUSY_SAMPLES {
            evidence.runnable = Some(now);
        }
        self.progressed = self.progressed.max(progressed);
    }

    /// Counts this check's progress for the lease. A poll's does not count, because it needs no disk.
    pub(crate) fn extend_lease(&self) {
        let mut own = self.progress.lock();
        own.progressed = own.progressed.max(self.progressed.unwrap_or_default());
    }

    pub(crate) fn elapsed(&self) -> Span {
        os::now().since(self.began)
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.elapsed().std() >= QUERY_TIMEOUT
    }

    /// Whether the server has made no progress for as long as a query may take.
    pub(crate) fn has_stalled(&self) -> bool {
        self.is_overdue()
            && self.progressed.is_none_or(|at| os::now().since(at).std() >= QUERY_TIMEOUT)
    }

    /// Whether only another session could still answer in time.
    pub(crate) fn is_hopeless(&self) -> bool {
        let is_stopped = matches!(self.awaited, Awaited::Backend(Some(pid)) if matches!(os::state_of(pid), Some('T' | 't')));
        self.is_overdue() && (is_stopped || os::now() >= self.progress.lock().grace_ends())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(0) + Span::secs(seconds)
    }

    /// Until which second a lease of 5 s is renewed, if the last check passed at second 100.
    fn renewed_until(postmaster: char, awaited: &[char], wal_advances: bool) -> u64 {
        let mut evidence = Evidence {
            grace: Span::secs(60),
            passed: at(100),
            complete: at(100),
            ..Evidence::default()
        };
        for second in 100..200 {
            evidence.note_flushed(at(second), Lsn(if wal_advances { second } else { 1 }));
            let progressed = evidence.sample(at(second), Some(postmaster), awaited);
            evidence.progressed = progressed.unwrap_or(evidence.progressed);
        }
        evidence.renewable_until(Span::secs(5)).since(at(0)).std().as_secs()
    }

    #[test]
    fn only_progress_extends_the_lease_and_only_for_the_grace() {
        assert_eq!(renewed_until('S', &['R'], false), 160, "waits for a CPU");
        assert_eq!(renewed_until('R', &['S'], true), 160, "waits behind other writers");
        assert_eq!(renewed_until('S', &['D'], true), 160, "a slow disk");
        assert_eq!(renewed_until('S', &['D'], false), 105, "a frozen disk");
        assert_eq!(renewed_until('R', &['S'], false), 105, "waits behind a frozen writer");
        assert_eq!(renewed_until('R', &['D', 'R'], false), 105, "new sessions freeze");
        assert_eq!(renewed_until('T', &['R'], true), 105, "a stopped postmaster");
    }
}
