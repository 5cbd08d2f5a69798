//! Finds and stops the server, and collects evidence that none of its processes remains.

use std::path::Path;
use std::time::Duration;

use quorate_config::agent::PostgresConfig;
use quorate_model::Span;
use quorate_os as os;
use quorate_os::processes;
use quorate_os::stillness::Stillness;
use quorate_pgclient::session::Session;
use quorate_pgdata::control::{self, ended_cleanly};
use quorate_pgdata::programs::Programs;
use rustix::process::Signal;

use crate::failure::{Done, Failed};
use crate::process::exited;
use crate::setup::Setup;

/// The finding for a running server that this agent did not start.
pub(crate) const STARTED_BY_OTHERS: &str =
    "a server was running that this agent did not start (or did not record)";
/// How long to wait for an archive command that makes no progress, once the rest of the server has
/// exited.
const ARCHIVER_STALL_MAX: Span = Span::millis(500);
/// Timeout for the checkpoint before a standby is restarted.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(30);

/// Stops a standby so that its agent restarts it. Escalates from fast to immediate shutdown to
/// SIGKILL, the only signal that stops a hung server.
///
/// Runs a checkpoint first. Otherwise an interrupted shutdown would replay from far back, and the
/// standby would acknowledge no commits meanwhile.
pub(crate) async fn end_for_restart(pid: u32, config: PostgresConfig) {
    let Some(gone) = os::watch_exit(pid) else { return };
    if let Ok(client) = Session::connect(&config).await {
        let pages = client.execute_unbounded("CHECKPOINT");
        let _ = tokio::time::timeout(CHECKPOINT_TIMEOUT, pages).await;
    }
    let exit = Some((pid, gone));
    for (signal, limit) in [
        (Signal::INT, FAST_STOP_MAX),
        (Signal::QUIT, IMMEDIATE_STOP_MAX),
        (Signal::KILL, IMMEDIATE_STOP_MAX),
    ] {
        os::signal(pid, signal);
        if tokio::time::timeout(limit.std(), exited(exit.as_ref())).await.is_ok() {
            return;
        }
    }
    tracing::error!(pid, "cannot restart the server: it does not exit");
}

/// Saves the record of the running server to disk, which a promotion requires.
pub(crate) fn record_server(setup: &Setup) -> Done {
    setup.managed_server.save().map_err(|error| {
        Failed::new(format!(
            "cannot record the server process in the state directory ({error}), so the server \
             is not promoted: free disk space there, or repair the disk"
        ))
    })
}

/// What keeps a lock file from blocking a start.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StaleLock {
    Remove,
    /// In a container, another container's server may be invisible. With a PID that cannot exist, PostgreSQL goes on to
    /// check the shared memory that the file names.
    ReplacePid,
}

/// Returns the process title of a WAL sender that still blocks the shutdown after `most`, because
/// its receiver does not take the remaining WAL. By then either all WAL is on disk, or that
/// receiver keeps the shutdown checkpoint from starting.
pub async fn waits_for_receivers(
    programs: &Programs,
    data_dir: &Path,
    pid: u32,
    most: Span,
) -> String {
    let began = os::now();
    let mut still = Stillness::default();
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let children = os::processes::children(pid).into_iter();
        let children = children.map(|c| (c, os::processes::command_of(c)));
        let (senders, others): (Vec<_>, Vec<_>) =
            children.partition(|(_, title)| title.contains("walsender"));
        let checkpointer = others.into_iter().filter(|(_, title)| title.contains("checkpointer"));
        let checkpointer: Vec<u32> = checkpointer.map(|(pid, _)| pid).collect();
        let now = os::now();
        let stands = still.observe(&checkpointer, 1, now) >= ARCHIVER_STALL_MAX;
        let Some((_, sender)) = senders.into_iter().next() else { continue };
        if now.since(began) < most {
            continue;
        }
        let control = control::Control::read(programs, data_dir).await;
        if stands || control.is_ok_and(|c| c.is_clean()) {
            return sender;
        }
    }
}

/// Ends the processes that wait for a client's first message once the shutdown checkpoint is written.
/// Before version 18, a shutdown waits up to `authentication_timeout` for such a client, which may be
/// connected to a virtual IP that is gone.
fn end_unfinished_logins<'a>(data_dir: &Path, pid: u32, children: impl Iterator<Item = &'a u32>) {
    if ended_cleanly(data_dir) {
        // They have no title of their own yet.
        let untitled = processes::command_of(pid);
        for child in children.filter(|child| processes::command_of(**child) == untitled) {
            os::signal(*child, Signal::TERM);
        }
    }
}

/// Returns once the server has shut down except for its archiver, and the archiver's time is up.
/// All WAL is then on disk and on the standbys. A command that is making progress gets `most`,
/// because a partial copy may make the archive reject the complete file. Meanwhile it ends the logins
/// that delay the shutdown.
pub async fn waits_for_its_archiver(programs: &Programs, data_dir: &Path, pid: u32, most: Span) {
    let mut since = None;
    let mut before = vec![];
    let mut still = Stillness::default();
    loop {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let archives = |title: &str| title.contains("archiver") || title.contains("logger");
        let left = os::processes::children(pid);
        // Since version 18, these exit after the archiver.
        let waits = |title: &str| title.contains("checkpointer") || title.contains("io worker");
        let left = left.into_iter().map(|c| (c, os::processes::command_of(c)));
        let (its, others): (Vec<_>, Vec<_>) =
            left.filter(|(_, title)| !waits(title)).partition(|(_, title)| archives(title));
        let others: Vec<u32> = others.into_iter().map(|(pid, _)| pid).collect();
        // Ignore the short-lived processes that reject new connections.
        let works = others.iter().any(|c| before.contains(c));
        end_unfinished_logins(data_dir, pid, others.iter().filter(|c| before.contains(c)));
        before = others;
        if its.is_empty() || works {
            (since, still) = (None, Stillness::default());
            continue;
        }
        let now = os::now();
        let archivers = its.into_iter().filter(|(_, title)| title.contains("archiver"));
        let at_work = os::processes::with_descendants(archivers.map(|(pid, _)| pid));
        let stands = still.observe(&at_work, 1, now) >= ARCHIVER_STALL_MAX;
        if !stands && now.since(*since.get_or_insert(now)) < most {
            continue;
        }
        let control = control::Control::read(programs, data_dir).await;
        if control.is_ok_and(|c| c.is_clean()) {
            return;
        }
    }
}

/// Time allowed for a fast shutdown before an immediate shutdown is requested.
pub(crate) const FAST_STOP_MAX: Span = Span::secs(15);

/// Time allowed for an immediate shutdown before all processes are killed.
pub(crate) const IMMEDIATE_STOP_MAX: Span = Span::secs(2);
