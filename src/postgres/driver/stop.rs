//! Finds, stops and kills the server, and records the evidence.

use std::path::Path;
use std::time::Duration;

use quorate_config::real;
use quorate_fencing::managed_server::Stopped;
use quorate_machine::Goal;
use quorate_model::message::{Message, message};
use quorate_model::observation::{CheckTimes, ResourceState, StopEvidence};
use quorate_model::{Position, Span};
use quorate_os as os;
use quorate_os::{Process, processes};
use quorate_pgclient::session::Session;
use quorate_pgclient::sql;
use quorate_pgdata::control::{self, is_shut_down};
use quorate_pgdata::wal;
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::Driver;
use crate::failure::{Done, Failed};
use crate::lifecycle::stop::{
    FAST_STOP_MAX, IMMEDIATE_STOP_MAX, STARTED_BY_OTHERS, StaleLock, waits_for_its_archiver,
    waits_for_receivers,
};
use crate::monitor::replay_block::ReplayBlock;
use crate::process::exited;
use crate::rebuild::volumes::Volumes;
use crate::roles::server::FastShutdown;
use crate::setup::Setup;

/// A lock file that has been empty for this long is not being written.
pub(crate) const WRITTEN_WITHIN: Duration = Duration::from_secs(5);

/// How long a shutdown waits for logical consumers. PostgreSQL itself would wait until they have
/// all WAL, however slow they are.
pub(crate) const CONSUMERS_MAX: Span = Span::secs(1);

/// How long to wait for an archive command that is making progress, while clients wait for a
/// switchover.
pub(crate) const ARCHIVES_MAX: Span = Span::secs(3);

/// How long to wait for killed processes. One that is flushing to a slow disk finishes that first.
pub(crate) const BYSTANDERS_MAX: Span = Span::secs(2);

impl Driver {
    /// Finds the running server and monitors it. A server that the agent did not start is not
    /// adopted, because it lacks the agent's command-line settings.
    pub(super) fn adopt(&mut self) -> bool {
        if let Some((pid, _)) = &self.server.exit
            && os::runs(*pid)
        {
            return true;
        }
        self.server.exit = None;
        let Some(pid) = os::postmaster(&self.setup.config.data_dir) else { return false };
        self.setup.managed_server.is_recorded(pid) && self.watch(pid)
    }

    /// Monitors the server and records its identity, so that it can be found even if its directory
    /// is renamed.
    pub(super) fn watch(&mut self, pid: u32) -> bool {
        self.server.exit = os::watch_exit(pid).map(|gone| (pid, gone));
        self.report.resource.ended = false;
        self.checks.watch_files(&self.setup);
        if let Err(error) = Volumes::remember(&self.setup) {
            tracing::error!("cannot record where the WAL and the tablespaces are: {error}");
        }
        self.checks.liveness.start(
            pid,
            &self.setup.config,
            self.setup.write_checks,
            self.idle.clone(),
        );
        if self.server.exit.is_some()
            && let Err(error) = self.setup.managed_server.note(pid)
        {
            tracing::error!(
                "cannot record the server process: {error}; promotion is blocked \
                             until this succeeds"
            );
        }
        self.server.exit.is_some()
    }

    /// Kills the server if its data directory was renamed, replaced or removed, and returns true if
    /// so. The agent would otherwise write settings where the server does not read them.
    pub(super) async fn kill_if_data_dir_moved(&mut self) -> bool {
        if self.server.exit.is_none() || !self.setup.managed_server.moved_away() {
            return false;
        }
        let data_dir = self.setup.config.data_dir.display().to_string();
        tracing::error!(
            "{data_dir} is no longer the directory that the server runs in: killing \
                         the server"
        );
        if self.kill("its data directory was moved or removed").await.is_err() {
            self.state(ResourceState::Hung);
        }
        self.report.facts.trouble = message!(
            "{data_dir} was renamed, replaced or removed while the server was running; the server \
             was killed"
        );
        true
    }

    /// Before a start, kills any process of an earlier server that remains or still holds its port.
    pub(super) async fn kill_previous_server(&mut self) -> Done {
        let server = self.setup.managed_server.clone();
        let until = os::now() + Span::secs(5);
        let running = os::postmaster(&self.setup.config.data_dir);
        let foreign = running.filter(|pid| !server.is_recorded(*pid));
        let ended = tokio::task::spawn_blocking(move || server.kill(until)).await?;
        ended.map_err(Failed::new)?;
        if foreign.is_some() {
            self.report.note_found(
                STARTED_BY_OTHERS,
                "killed before the agent started its own server".into(),
            );
        }
        remove_stale_locks(&self.setup)
    }

    /// Reports a primary's exit early: its standbys need not wait for the stop evidence.
    async fn report_exit(&mut self) {
        if self.report.resource.writable
            && self.server.exit.as_ref().is_some_and(|(_, gone)| *gone.borrow())
        {
            self.report.resource.ended = true;
            self.send_report().await;
        }
    }

    /// Handles a postmaster exit: kills any remaining processes and records the evidence.
    pub(super) async fn note_death(&mut self, goal: &Goal) {
        self.report_exit().await;
        let why = self.server.crash_cause(&self.setup);
        let how = match goal {
            Goal::Stopped(_) => "stopped".into(),
            Goal::Standby { .. }
            | Goal::Primary { .. }
            | Goal::Sharing { .. }
            | Goal::HandOver { .. } => {
                why.iter().for_each(|why| self.report.note_crash(why));
                Message::from(StopEvidence::FOUND_DEAD).because(why.unwrap_or_default())
            }
        };
        if is_shut_down(&self.setup.config.data_dir) {
            end_bystanders(&self.setup).await;
        }
        if self.kill(&how).await.is_err() {
            self.state(ResourceState::Hung);
        } else {
            self.note_clean_end();
        }
    }

    /// Records the end of WAL from the control file after a clean shutdown from outside (`pg_ctl
    /// stop`, a systemd unit), so that the data loss of a failover is known.
    fn note_clean_end(&mut self) {
        let end = clean_end(&self.setup.config.data_dir);
        let Some((end, found)) = end.zip(self.report.resource.stopped.clone()) else { return };
        // A process that had to be killed, or a server started since, may have written more WAL.
        if found.killed == 0 && self.setup.managed_server.is_gone().is_some() {
            let found = Stopped { killed: 0, checked: found.checked };
            self.stopped("shut down cleanly, not by its agent", found, Some(end));
        }
    }

    pub(super) fn forget_server(&mut self) {
        self.connection.close();
        self.server.exit = None;
        self.server.recovering = None;
        self.report.resource.ended = false;
        self.report.resource.replays_first = None;
        self.checks.liveness.stop();
        self.idle.note(false);
        self.settings.managed.unfilled_until = os::now();
        self.archiving.backlog.interrupt();
        self.report.facts.refuses.clear();
        self.upstream.following = None;
        (self.report.resource.backed, self.report.resource.followers) = (false, vec![]);
        self.report.resource.stalls.clear();
        self.report.facts.standbys.clear();
        self.report.facts.receiving_from = None;
        self.report.facts.check = CheckTimes::default();
        self.report.facts.sessions = 0;
        self.upstream.replay_block = ReplayBlock::default();
        self.downstream.slots.forget_server();
        self.settings.unreadable.clear();
        self.downstream.receivers = crate::replication::receivers::Receivers::default();
    }

    /// Kills all processes of this node's server. The evidence is that none remains and that
    /// nothing answers in its place.
    pub(super) async fn kill(&mut self, how: impl Into<Message>) -> Done {
        if self.report.resource.stopped.is_some() && self.setup.managed_server.is_gone().is_some() {
            return Ok(());
        }
        let started = self.report.resource.stopped.is_some()
            && os::postmaster(&self.setup.config.data_dir).is_some();
        if started {
            self.report.note_running(&self.setup, STARTED_BY_OTHERS);
        }
        let server = self.setup.managed_server.clone();
        let until = os::now() + Span::secs(5);
        let ended = tokio::task::spawn_blocking(move || server.kill(until)).await?;
        self.forget_server();
        if started {
            self.report.note_ended(ended.as_ref().err().map(String::as_str));
        }
        self.stopped(how, ended.map_err(Failed::new)?, None);
        Ok(())
    }

    pub(super) fn stopped(
        &mut self,
        how: impl Into<Message>,
        found: Stopped,
        final_position: Option<Position>,
    ) {
        // Without synchronous standbys, the end of WAL is final only if the next start is forced to
        // be as a standby.
        let latched = || quorate_fencing::standby_latch::flush(&self.setup.config.data_dir);
        let final_position = match final_position {
            Some(end) if self.downstream.sync.k > 0 || latched() => Some(end),
            _ => None,
        };
        let evidence = StopEvidence {
            at: os::wall(),
            how: how.into(),
            killed: found.killed,
            remaining: 0,
            final_position,
            checked: found.checked,
        };
        self.report.resource.writable = false;
        self.report.resource.position = final_position;
        self.report.resource.history = None;
        // Clear these only now: until the stop is proven, the lease holder keeps renewing and would
        // withdraw its durability warning.
        (self.report.resource.durability_warning, self.report.resource.excluded) = (None, vec![]);
        self.report.facts.strain.late_poll = false;
        self.downstream.inserted = None;
        self.data.identify(&self.setup, &mut self.report);
        self.report.resource.newest_timeline =
            self.report.resource.data.history.as_ref().map(|l| l.timeline);
        self.report.resource.stopped = Some(evidence.clone());
        self.state(ResourceState::Stopped(evidence));
    }

    /// Runs a checkpoint to shorten the shutdown, and then waits for a fast shutdown.
    pub(super) async fn shut_down_fast(&mut self) -> Option<FastShutdown> {
        self.archiving.backlog.interrupt();
        let (mut senders, mut all_senders) = (vec![], vec![]);
        if let Ok(client) = Session::connect(&self.setup.config).await {
            let found = sql::logical_senders(&client).await.unwrap_or_default();
            senders.extend(found.into_iter().filter_map(Process::of));
            let found = sql::senders(&client).await.unwrap_or_default();
            all_senders.extend(found.into_iter().filter_map(os::watch_exit));
            // Only an optimization: the shutdown checkpoint is the one that matters.
            let _ = tokio::time::timeout(
                Duration::from_secs(5),
                client.execute_unbounded("CHECKPOINT"),
            )
            .await;
        }
        self.connection.close();
        let pid = self.server.pid()?;
        let directory = self.setup.config.data_dir.clone();
        let programs = self.setup.programs.clone();
        let data_dir = directory.clone();
        // The task is aborted with this stop, even if the stop is cancelled.
        let mut consumers = JoinSet::new();
        consumers.spawn(os::tasks::boxed(async move {
            let _ = waits_for_receivers(&programs, &data_dir, pid, CONSUMERS_MAX).await;
            for sender in senders.into_iter().filter(Process::still_runs) {
                tracing::info!(
                    "disconnecting a logical consumer that delays the shutdown: it can \
                                resume where it left off"
                );
                os::signal(sender.pid, Signal::TERM);
            }
        }));
        os::signal(pid, Signal::INT);
        let programs = self.setup.programs.clone();
        let fast = async {
            tokio::select! {
                () = self.server.exited() => return,
                () = has_sent_all(all_senders, &directory, pid) => {}
            }
            // Report early, so the standbys are detached while the server frees its memory.
            self.report.resource.ended = self.report.resource.writable;
            self.send_report().await;
            self.server.exited().await;
        };
        tokio::select! {
            ended = tokio::time::timeout(FAST_STOP_MAX.std(), fast) => match ended {
                Ok(()) => Some(FastShutdown::Complete),
                Err(_) => Some(FastShutdown::TimedOut),
            },
            () = waits_for_its_archiver(&programs, &directory, pid, ARCHIVES_MAX) => {
                Some(FastShutdown::WaitsForArchiver)
            }
        }
    }

    pub(super) async fn shut_down_immediately(&mut self) {
        if let Some(pid) = self.server.pid() {
            os::signal(pid, Signal::QUIT);
            // The caller kills any process that remains.
            let _ = tokio::time::timeout(IMMEDIATE_STOP_MAX.std(), self.server.exited()).await;
        }
    }

    pub(super) async fn prove_gone(&mut self) -> Option<Stopped> {
        self.report_exit().await;
        if let Some(gone) = self.setup.managed_server.is_gone() {
            return Some(gone);
        }
        end_bystanders(&self.setup).await;
        self.setup.managed_server.is_gone()
    }

    pub(super) fn note_shutdown(&mut self, how: &str, gone: Stopped) {
        self.forget_server();
        self.stopped(how, gone, clean_end(&self.setup.config.data_dir));
    }

    pub(super) fn note_unarchived_wal(&mut self) {
        let ready = wal::unarchived(&self.setup.config.data_dir);
        self.report.note_found(
            format!("archive_command hung during shutdown: {} files not archived", ready.len()),
            format!(
                "stopped without waiting; files from {} onward are archived when the server \
                     runs again",
                ready.first().map_or("?", String::as_str)
            ),
        );
    }
}

pub(crate) async fn end_bystanders(setup: &Setup) {
    let server = setup.managed_server.clone();
    let until = os::now() + BYSTANDERS_MAX;
    // The next check finds any survivors.
    let _ = tokio::task::spawn_blocking(move || server.end_bystanders(until)).await;
}

/// No process has this number (`PID_MAX_LIMIT`, proc(5)).
pub(crate) const UNUSED_PID: u32 = 1 << 22;

/// Removes stale lock files. PostgreSQL refuses to start if the PID in a lock file exists
/// (`CreateLockFile`, `miscinit.c`), even if it is a zombie, as in a container whose init does
/// not reap children, or has been reused. The caller has just verified that no server process
/// remains.
pub(crate) fn remove_stale_locks(setup: &Setup) -> Done {
    let config = &setup.config;
    let socket = config.socket_dir.join(format!(".s.PGSQL.{}.lock", config.port));
    for lock in [config.data_dir.join("postmaster.pid"), socket] {
        let Some(stale) = stale_lock(setup, &lock) else { continue };
        tracing::info!("the lock file {} is stale", lock.display());
        match stale {
            StaleLock::Remove => std::fs::remove_file(lock)?,
            StaleLock::ReplacePid => {
                let text = os::read_text(&lock)?;
                let rest = text.split_once('\n').unwrap_or_default().1;
                std::fs::write(lock, format!("{UNUSED_PID}\n{rest}"))?;
            }
        }
    }
    Ok(())
}

pub(crate) fn stale_lock(setup: &Setup, lock: &Path) -> Option<StaleLock> {
    let text = os::read_text(lock).ok()?;
    let mut lines = text.lines();
    let Some(pid) = lines.next().and_then(|pid| pid.trim().parse::<i32>().ok()) else {
        // A power failure interrupted the write.
        let age = std::fs::metadata(lock).ok()?.modified().ok()?.elapsed().ok()?;
        return (text.trim().is_empty() && age > WRITTEN_WITHIN).then_some(StaleLock::Remove);
    };
    let pid = pid.unsigned_abs();
    let its = lines.next().map(Path::new).map(real);
    if its != Some(real(&setup.config.data_dir)) || os::state_of(pid).is_none() {
        return None;
    }
    let memory = os::memory::segment_of(&setup.config.data_dir, pid);
    if !os::runs(pid) {
        Some(StaleLock::Remove)
    } else if memory.is_some_and(|of| !os::memory::attached_to(of).is_empty()) {
        None
    } else if processes::are_all_seen() {
        Some(StaleLock::Remove)
    } else {
        Some(StaleLock::ReplacePid)
    }
}

/// Returns once the server has written its shutdown checkpoint and all WAL senders have exited,
/// which each does when its standby has that record (`WalSndDone`, `walsender.c`). Never returns if
/// the server stops in another way.
pub(crate) async fn has_sent_all(senders: Vec<watch::Receiver<bool>>, data_dir: &Path, pid: u32) {
    for gone in senders {
        exited(Some(&(pid, gone))).await;
    }
    // A standby may have connected at the last moment.
    let sends = |child: u32| processes::command_of(child).contains("walsender");
    if !is_shut_down(data_dir) || processes::few_children(pid).into_iter().any(sends) {
        std::future::pending().await
    }
}

/// The end of WAL of a cleanly shut down primary, which is its last checkpoint.
pub(crate) fn clean_end(data_dir: &Path) -> Option<Position> {
    is_shut_down(data_dir).then(|| control::last_checkpoint(data_dir)).flatten()
}
