//! Decides how often to poll the server. A server that is busy, unhealthy or recently changed is
//! polled ten times a second. A steady server is polled at the pace of its write check, and
//! immediately when inotify reports a file change from a start, promotion, ALTER SYSTEM or edit.
//!
//! An idle server, on which only the agent writes, is polled whenever inotify reports a WAL write:
//! after each write check, and on any other commit.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_machine::MARK_INTERVAL;
use quorate_model::{Lsn, Span, Timestamp};
use quorate_os as os;
use quorate_os::{processes, sys};
use quorate_pgdata::control::is_in_production;
use tokio::net::unix::pipe;

use super::checks::HealthChecks;
use crate::process::ServerProcess;
use crate::setup::{Setup, WriteChecks};

/// The poll interval for a server that is not steady.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to poll quickly after a change. A reload or promotion takes effect after its file
/// changes.
const FAST_POLL_DURATION: Span = Span::secs(3);
/// This much WAL between two polls means that the server is busy; health checks write far less.
const WORK_BYTES: u64 = 4 << 10;
/// WAL per write check (104 bytes), plus a share of the test writes and the server's background writes.
const CHECK_BYTES: u64 = 212;
/// This much additional WAL ends the idle state; the records of a checkpoint do not.
const IDLE_EXIT_BYTES: u64 = 320;

/// The state that can be observed without querying the server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileState {
    /// Inode, size and time of each file.
    files: Vec<Option<(u64, u64, i64, i64)>>,
    production: bool,
}

impl FileState {
    fn of(files: &[PathBuf], data_dir: &Path) -> Self {
        let seen = |path: &PathBuf| {
            let m = path.metadata().ok()?;
            Some((m.ino(), m.len(), m.mtime(), m.mtime_nsec()))
        };
        Self { files: files.iter().map(seen).collect(), production: is_in_production(data_dir) }
    }
}

/// An inotify descriptor for the directories of the watched files. It is awaited and read as a
/// pipe.
#[derive(Debug)]
pub(crate) struct Events {
    told: pipe::Receiver,
    /// The watch descriptor for `pg_wal`, while it is watched.
    log: Option<i32>,
}

impl Events {
    /// `None` if inotify is unavailable or at its limit; the server is then always polled quickly.
    fn of(files: &[PathBuf; 3], data_dir: &Path) -> Option<Self> {
        let global = data_dir.join("global");
        let directories = files.iter().filter_map(|f| f.parent()).chain([global.as_path()]);
        let notify = sys::watch_directories(directories).ok()?;
        Some(Self { told: pipe::Receiver::from_owned_fd_unchecked(notify).ok()?, log: None })
    }

    /// Turns the watch on `pg_wal` on or off, and returns whether it is on. It is used only while
    /// idle, because it adds a cost to every WAL write.
    pub(crate) fn watch_log(&mut self, data_dir: &Path, wanted: bool) -> bool {
        if wanted && self.log.is_none() {
            self.log = sys::watch_writes(&self.told, &data_dir.join("pg_wal")).ok();
        } else if let Some(log) = self.log.take_if(|_| !wanted) {
            // Fails if the watch was already removed with its directory.
            let _ = sys::remove_watch(&self.told, log);
        }
        self.log.is_some()
    }

    /// Waits for the next change.
    pub(crate) async fn next(&self) {
        // This fails only when the runtime shuts down.
        if self.told.readable().await.is_err() {
            return std::future::pending().await;
        }
        self.forget();
    }

    /// Discards the pending events.
    pub(crate) fn forget(&self) {
        let mut told = [0_u8; 4096];
        while self.told.try_read(&mut told).is_ok_and(|n| n > 0) {}
    }
}

/// Decides when the next poll is due.
#[derive(Debug, Default)]
pub(crate) struct PollSchedule {
    pub(crate) seen: FileState,
    pub(crate) polled_at: Option<tokio::time::Instant>,
    at: Lsn,
    new_until: Timestamp,
    pub(crate) steady: bool,
    /// Recent WAL bytes that write checks do not account for, and when that was computed.
    stir: (u64, Timestamp),
    /// When the WAL position last changed.
    moved_at: Timestamp,
    /// The WAL advanced too soon after the previous poll for the voter to update its high-water
    /// mark.
    unmarked: bool,
    /// When the server last read its configuration, by its own clock.
    loaded: i64,
    /// The postmaster was running or in disk wait at the previous poll.
    busy_before: bool,
    /// The postmaster was waiting for connections.
    pub(crate) was_accepting: bool,
    pub(crate) events: Option<Events>,
}

impl PollSchedule {
    /// Switches to fast polling after a change.
    fn start_fast_polling(&mut self, now: Timestamp) {
        (self.new_until, self.steady) = (now + FAST_POLL_DURATION, false);
    }

    /// Whether the files changed since the last call.
    fn files_changed(&mut self, now: Timestamp, glance: FileState) -> bool {
        let news = glance != self.seen;
        if news {
            self.seen = glance;
            self.start_fast_polling(now);
        }
        news
    }

    /// Treats a reload as a change, since it may apply settings from files that are not watched.
    pub(crate) fn note_loaded(&mut self, now: Timestamp, loaded: i64) {
        if std::mem::replace(&mut self.loaded, loaded) != loaded {
            self.start_fast_polling(now);
        }
    }

    /// Whether the WAL, now at `at`, grows only by the write checks, and none of them is overdue.
    pub(crate) fn has_checks_only(&mut self, now: Timestamp, at: Lsn, checks: WriteChecks) -> bool {
        let moved = at.0.abs_diff(self.at.0);
        let passed = now.since(self.stir.1);
        self.unmarked = (moved > 0 || self.unmarked) && passed < MARK_INTERVAL;
        let explained = passed.0 / (checks.usual.0 / CHECK_BYTES).max(1);
        let stir = self.stir.0.saturating_add(moved).saturating_sub(explained);
        self.stir = (stir.min(2 * IDLE_EXIT_BYTES), now);
        if moved > 0 {
            self.moved_at = now;
        }
        stir < IDLE_EXIT_BYTES && now.since(self.moved_at) < overdue(checks.at_rest)
    }

    /// The maximum poll interval while idle.
    pub(crate) fn idle_interval_max(&self, checks: WriteChecks) -> Span {
        let missed = overdue(checks.at_rest);
        // Any later, and the next write check would again come too soon after the poll,
        // indefinitely.
        if self.unmarked { missed.min(MARK_INTERVAL) } else { missed }
    }

    /// Records a poll. `quiet`: nothing about the server calls for another poll soon.
    pub(crate) fn record_poll(&mut self, now: Timestamp, at: Lsn, quiet: bool) {
        let moved = at.0.abs_diff(self.at.0);
        self.at = at;
        self.steady = quiet && moved < WORK_BYTES && now >= self.new_until;
    }

    /// Whether the postmaster's process state calls for a connection check. It normally sleeps, so
    /// it is checked at once if stopped, or if running or in disk wait twice in a row.
    fn needs_connection_check(&mut self, state: Option<char>) -> bool {
        let busy = matches!(state, Some('R' | 'D'));
        let before = std::mem::replace(&mut self.busy_before, busy);
        matches!(state, Some('T' | 't')) || busy && before
    }
}

/// The time after which a write check counts as missed.
fn overdue(check: Span) -> Span {
    Span(check.0 * 5 / 4)
}

/// The files that a start, promotion, ALTER SYSTEM or edit changes.
fn files(setup: &Setup) -> [PathBuf; 3] {
    let data_dir = &setup.config.data_dir;
    let main = setup.config.current_config_file();
    [
        data_dir.join("postmaster.pid"),
        data_dir.join("postgresql.auto.conf"),
        main.unwrap_or_else(|| data_dir.join("postgresql.conf")),
    ]
}

impl HealthChecks {
    /// Checks the files and the postmaster's process state before a poll.
    pub(crate) fn note_due(&mut self, setup: &Setup, server: &ServerProcess) {
        let glance = file_state(setup);
        self.schedule.files_changed(os::now(), glance);
        let pid = server.pid();
        self.schedule.was_accepting = pid.is_some_and(processes::waits_for_callers);
        let state = pid.filter(|_| !self.schedule.was_accepting).and_then(processes::state_of);
        let odd = self.schedule.needs_connection_check(state);
        self.liveness.set_steady(self.schedule.steady && !odd);
        self.schedule.polled_at = Some(tokio::time::Instant::now());
    }

    /// Starts watching the server's files.
    pub(crate) fn watch_files(&mut self, setup: &Setup) {
        self.schedule.events = Events::of(&files(setup), &setup.config.data_dir);
    }

    /// Switches to fast polling after a goal was reached or failed.
    pub(crate) fn poll_quickly(&mut self) {
        self.schedule.start_fast_polling(os::now());
        self.liveness.set_steady(false);
    }
}

pub(crate) fn file_state(setup: &Setup) -> FileState {
    let config = &setup.config;
    let [lock, auto, main] = files(setup);
    // Changes to these would otherwise wait for the slower periodic checks.
    let [rules, included] = ["pg_hba.conf", "conf.d"].map(|name| main.with_file_name(name));
    let socket = config.socket_dir.join(format!(".s.PGSQL.{}", config.port));
    let [slots, logs] = ["pg_replslot", "current_logfiles"].map(|name| config.data_dir.join(name));
    FileState::of(&[lock, auto, main, rules, included, socket, slots, logs], &config.data_dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Timestamp {
        Timestamp(Span::millis(ms).0)
    }

    #[test]
    fn a_server_is_steady_after_a_period_without_changes() {
        let mut pace = PollSchedule::default();
        pace.record_poll(at(0), Lsn(7_000), true);
        assert!(!pace.steady, "it came from nowhere: as good as at work");
        pace.record_poll(at(100), Lsn(7_100), true);
        assert!(pace.steady);
        let promoted = FileState { production: true, ..FileState::default() };
        assert!(!pace.files_changed(at(200), FileState::default()) && pace.steady);
        assert!(pace.files_changed(at(200), promoted.clone()) && !pace.steady);
        for (ms, steady) in [(300, false), (2_000, false), (3_100, false), (3_200, true)] {
            assert!(!pace.files_changed(at(ms), promoted.clone()));
            pace.record_poll(at(ms), Lsn(7_100), true);
            assert_eq!(pace.steady, steady, "what follows comes later: {ms}");
        }
    }

    #[test]
    fn a_busy_or_unhealthy_server_is_polled_every_time() {
        for (moved, quiet, steady) in [(200, true, true), (5_000, true, false), (0, false, false)] {
            let mut pace = PollSchedule::default();
            pace.record_poll(at(0), Lsn(9_000), true);
            pace.record_poll(at(100), Lsn(9_000 + moved), quiet);
            assert_eq!(pace.steady, steady, "{moved} bytes, quiet {quiet}");
        }
    }

    #[test]
    fn a_server_is_idle_while_only_write_checks_generate_wal() {
        let idle_after = |polls: &[(u64, u64)]| {
            let (mut pace, mut now, mut is_idle) = (PollSchedule::default(), 0, false);
            for (pause, bytes) in polls {
                now += pause;
                let end = Lsn(pace.at.0 + bytes);
                is_idle = pace.has_checks_only(at(now), end, WriteChecks::for_lease(Span::secs(5)));
                pace.record_poll(at(now), end, true);
            }
            is_idle
        };
        assert!(idle_after(&[(1_000, 104); 50]));
        assert!(idle_after(&[(1_000, 104), (300, 176), (700, 104)]), "a checkpoint");
        assert!(!idle_after(&[(100, 104); 5]), "small commits add up");
        assert!(idle_after(&[(2_040, 104); 50]));
        assert!(!idle_after(&[(1_000, 104), (2_520, 0)]), "its upstream says nothing");
        let after_work = [[(100, 1 << 30)].as_slice(), &[(1_000, 104); 7]].concat();
        assert!(!idle_after(&after_work[..3]) && idle_after(&after_work));
    }

    #[test]
    fn new_wal_is_polled_again_when_the_next_high_water_mark_is_due() {
        let (mut pace, checks) = (PollSchedule::default(), WriteChecks::for_lease(Span::secs(5)));
        let polls =
            [(2_000, 100, 2_500), (2_200, 200, 1_000), (2_400, 200, 1_000), (3_420, 200, 2_500)];
        for (ms, end, next) in polls {
            pace.has_checks_only(at(ms), Lsn(end), checks);
            pace.record_poll(at(ms), Lsn(end), true);
            assert_eq!(pace.idle_interval_max(checks), Span::millis(next), "at {ms}");
        }
        let checked = (4_080..12_000).step_by(2_040).zip((300..).step_by(100));
        let mut polled = 0;
        for (ms, end) in checked {
            pace.has_checks_only(at(ms), Lsn(end), checks);
            pace.record_poll(at(ms), Lsn(end), true);
            let again = ms + pace.idle_interval_max(checks).as_millis() + 20;
            if again < ms + 2_040 {
                pace.has_checks_only(at(again), Lsn(end), checks);
                polled += 1;
            }
        }
        assert_eq!(polled, 1, "the write checks alone need no polls in between");
    }

    #[test]
    fn a_postmaster_that_is_stopped_or_does_not_sleep_is_asked_whether_it_answers() {
        let mut pace = PollSchedule::default();
        let found: Vec<bool> =
            "SRSTRRDS".chars().map(|state| pace.needs_connection_check(Some(state))).collect();
        assert_eq!(found, [false, false, false, true, false, true, true, false]);
        assert!(!pace.needs_connection_check(None), "gone is another matter");
    }

    #[tokio::test]
    async fn the_kernel_reports_changes_from_a_start_a_promotion_or_an_editor() {
        let top = tempfile::tempdir().unwrap();
        let data = top.path();
        let files = ["postmaster.pid", "postgresql.auto.conf", "postgresql.conf"]
            .map(|name| data.join(name));
        let control = data.join("global/pg_control");
        std::fs::create_dir(data.join("global")).unwrap();
        std::fs::write(&control, [0; 24]).unwrap();
        let events = Events::of(&files, data).unwrap();
        let mut last = FileState::of(&files, data);
        for change in 0..4 {
            match change {
                3 => {
                    use std::os::unix::fs::FileExt as _;
                    let file = std::fs::OpenOptions::new().write(true).open(&control).unwrap();
                    file.write_at(&6_i32.to_ne_bytes(), 16).unwrap();
                }
                n => std::fs::write(&files[n], "a = 1").unwrap(),
            }
            let told = tokio::time::timeout(Duration::from_secs(10), events.next()).await;
            assert!(told.is_ok(), "change {change}");
            let now = FileState::of(&files, data);
            assert_ne!(now, last, "change {change}");
            assert_eq!(now, FileState::of(&files, data));
            last = now;
        }
        assert!(Events::of(&files, &data.join("gone")).is_none(), "then every poll is a short one");
    }
}
