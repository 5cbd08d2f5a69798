//! Backups and point-in-time recovery through pgBackRest.
//!
//! `Backups` is the main loop's handle on a thread that reads the repository and runs one `Job` at a
//! time. `pgbackrest` runs the program, and `catalog` works out what the repository can restore.
//!
//! `recovery` is the one path from a backup to a consistent state. It replays in a private `server`, and
//! `tablespaces` keeps that out of live directories. These take that path:
//!
//! - `verify`, with `amcheck`, and `copy`, which keeps a server running for an operator. Both use `scratch`.
//! - `restore`. `marker` is its durable state, and `switch` replaces the node's data and votes at its end.
//! - `first_primary`, which makes a new cluster from the repository alone. `source` finds what to restore, and
//!   `carried` stores the server's configuration with a backup.
//! - `delta`, which rebuilds a standby.

mod amcheck;
pub mod carried;
pub(crate) mod catalog;
mod copy;
pub mod first_primary;
pub mod marker;
pub(crate) mod pgbackrest;
pub(crate) mod recovery;
mod restore;
mod scratch;
pub(crate) mod server;
pub mod source;
pub mod switch;
pub mod tablespaces;
mod verify;

use std::time::{Duration, Instant};

use quorate_config::AgentConfig;
use quorate_model::WallTime;
use quorate_model::backup::{Backup, BackupReport, BackupTask, CopyReport, TaskReport};
use quorate_model::restore::RestoreStage;
use quorate_pgclient::session::Session;
use quorate_pgdata::control::{is_in_production, system_identifier};
use quorate_pgdata::wal;
use tokio::sync::{mpsc, watch};

use marker::Marker;
use pgbackrest::PgBackRest;

/// How often the repository is read, unless that takes more than a tenth of the time.
const INTERVAL: Duration = Duration::from_secs(60);
/// How often a standby checks that it could write to the repository, while it could.
const WRITE_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug)]
enum Job {
    Task(BackupTask),
    /// The next step of the restore, which follows from its stage.
    Restore(Marker),
}

/// The state that the main loop and the thread share.
#[derive(Clone, Debug, Default)]
pub struct State {
    report: BackupReport,
    pub(crate) marker: Option<Marker>,
}

pub async fn list(config: &AgentConfig) -> Result<Vec<Backup>, String> {
    PgBackRest::of(config)?.list().await
}

/// The main loop's handle.
pub struct Backups {
    jobs: mpsc::UnboundedSender<Job>,
    /// Until the thread is started.
    queue: Option<mpsc::UnboundedReceiver<Job>>,
    config: watch::Sender<AgentConfig>,
    state: watch::Sender<State>,
    /// Signals a change.
    pub changes: watch::Receiver<State>,
    /// The copy that should exist.
    copy: watch::Sender<Option<CopyReport>>,
}

impl Backups {
    pub fn start(config: &AgentConfig, marker: Option<Marker>) -> std::io::Result<Self> {
        let ((jobs, queue), (state, changes)) =
            (mpsc::unbounded_channel(), watch::channel(State { marker, ..State::default() }));
        let mut backups = Self {
            jobs,
            queue: Some(queue),
            config: watch::Sender::new(config.clone()),
            state,
            changes,
            copy: watch::Sender::new(None),
        };
        backups.adopt(config)?;
        Ok(backups)
    }

    /// Takes over a changed `backup` section. A running job ends with the old one.
    pub fn adopt(&mut self, config: &AgentConfig) -> std::io::Result<()> {
        if self.config.borrow().cluster.backup != config.cluster.backup {
            self.config.send_replace(config.clone());
        }
        let Some(queue) = self.queue.take_if(|_| config.cluster.backup.is_some()) else {
            return Ok(());
        };
        let config = self.config.subscribe();
        let state = self.state.clone();
        let wanted = self.copy.subscribe();
        quorate_os::on_own_thread("backups", || async move {
            tokio::join!(
                follow_configuration(config.clone(), &state),
                copy::keep(config.clone(), wanted, &state),
                work(config, &state, queue)
            );
        })
    }

    pub fn report(&self) -> BackupReport {
        let state = self.state.borrow();
        BackupReport { restore: state.marker.as_ref().map(Marker::report), ..state.report.clone() }
    }

    pub fn marker(&self) -> Option<Marker> {
        self.state.borrow().marker.clone()
    }

    pub fn stage(&self) -> Option<RestoreStage> {
        self.state.borrow().marker.as_ref().map(|marker| marker.stage)
    }

    /// What the thread is working on, if anything.
    pub fn busy(&self) -> Option<&'static str> {
        let task = self
            .state
            .borrow()
            .report
            .task
            .as_ref()
            .filter(|task| task.result.is_none())
            .map(|task| task.task.describe());
        task.or(matches!(self.stage(), Some(RestoreStage::Checking | RestoreStage::Recovering))
            .then_some("a restore"))
    }

    /// Replaces the read-only copy, or removes it if there is no time.
    pub fn want_copy(&self, id: &str, to_time: Option<WallTime>) {
        self.copy.send_replace(to_time.map(|to_time| CopyReport {
            id: id.into(),
            to_time,
            result: None,
        }));
    }

    pub fn run_task(&self, id: String, task: BackupTask) {
        self.state.send_modify(|state| {
            state.report.task = Some(TaskReport {
                id,
                task,
                result: None,
                measured: None,
                began: Some(quorate_os::wall()),
            })
        });
        let _ = self.jobs.send(Job::Task(task));
    }

    /// Makes the restore's new stage durable, and has the thread do what that stage calls for.
    pub fn advance(&self, config: &AgentConfig, marker: Marker) -> Result<(), String> {
        let mut saved = Ok(());
        self.state.send_modify(|state| {
            saved = marker.save(&config.state_dir).map(|()| state.marker = Some(marker.clone()))
        });
        saved.map(|()| _ = self.jobs.send(Job::Restore(marker)))
    }
}

async fn read_repository(config: &AgentConfig, state: &watch::Sender<State>) {
    let began = quorate_os::wall();
    let repository = async { PgBackRest::of(config)?.repository().await }.await;
    state.send_modify(|state| {
        (state.report.repository, state.report.read_at) = (Some(repository), Some(began))
    });
}

/// What was read from one repository says nothing about the next.
async fn follow_configuration(
    mut running: watch::Receiver<AgentConfig>,
    state: &watch::Sender<State>,
) {
    loop {
        let config = running.borrow_and_update().clone();
        tokio::select! {
            () = watch_repository(&config, state), if config.cluster.backup.is_some() => return,
            Ok(()) = running.changed() => state.send_modify(|state| state.report.repository = None),
            else => return,
        }
    }
}

async fn watch_repository(config: &AgentConfig, state: &watch::Sender<State>) {
    let Some(postgres) = config.postgres.as_ref().filter(|_| config.resource.has_postgres()) else {
        return;
    };
    // A new primary may have WAL that the former one did not archive, and must not wait to find out.
    let role = || (is_in_production(&postgres.data_dir), wal::newest_timeline(&postgres.data_dir));
    let (mut written, mut switched): (Option<Instant>, _) = (None, None);
    let mut last_took = Duration::ZERO;
    loop {
        let began = Instant::now();
        let was = role();
        read_repository(config, state).await;
        // The shorter of two, because one slow reading may only have met an outage.
        let read_for = std::mem::replace(&mut last_took, began.elapsed()).min(last_took);
        // A primary's archiver shows whether it can write.
        if was.0 || written.is_none_or(|at| at.elapsed() >= WRITE_INTERVAL) {
            // pgBackRest compares the repository with the control file, which a clone writes last.
            let has_data = system_identifier(&postgres.data_dir).is_some();
            let tried = async { PgBackRest::of(config)?.try_writing().await };
            let failure = if was.0 || !has_data { None } else { tried.await.err() };
            let has_backup =
                matches!(&state.borrow().report.repository, Some(Ok(read)) if read.count > 0);
            written = (failure.is_none() && has_backup && has_data && !was.0).then_some(began);
            state.send_modify(|state| state.report.unwritable = failure);
        }
        let (has_gap, lacks_time) = match &state.borrow().report.repository {
            Some(Ok(read)) => (read.has_gap, was.0 && read.count > 0 && !read.has_wal_time),
            _ => (false, false),
        };
        // How far the archive reaches is known once this primary has archived a whole segment.
        if lacks_time
            && switched.replace(was) != Some(was)
            && let Ok(session) = Session::connect(postgres).await
        {
            let _ = session.execute("SELECT pg_switch_wal()").await;
        }
        let is_changing = has_gap || lacks_time;
        // Waiting for a repository that is down costs nothing, and its return should be noticed.
        let were_all_read = matches!(&state.borrow().report.repository,
            Some(Ok(read)) if read.repos.iter().all(|repo| repo.cipher.is_some()));
        let rest = if were_all_read { read_for * 10 } else { std::mem::take(&mut last_took) };
        let interval = if is_changing { INTERVAL / 6 } else { INTERVAL }.max(rest);
        while began.elapsed() < interval && role() == was {
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    }
}

async fn work(
    running: watch::Receiver<AgentConfig>,
    state: &watch::Sender<State>,
    mut queue: mpsc::UnboundedReceiver<Job>,
) {
    let marker = state.borrow().marker.clone();
    let current = || running.borrow().clone();
    restore::clean_up(&current(), marker.as_ref()).await;
    while let Some(job) = queue.recv().await {
        let config = &current();
        match job {
            Job::Task(task) => {
                let mut measured = None;
                let result = async {
                    match task {
                        BackupTask::Verify => {
                            let (result, worst) = verify::verify_all(config).await?;
                            measured = Some(worst);
                            Ok(result)
                        }
                        _ => PgBackRest::of(config)?.back_up(config, task).await,
                    }
                };
                // A restore is an emergency, and must not wait for hours.
                let mut changes = state.subscribe();
                let is_restoring = |state: &State| {
                    state
                        .marker
                        .as_ref()
                        .is_some_and(|marker| marker.stage == RestoreStage::Checking)
                };
                let result = tokio::select! {
                    result = result => result,
                    _ = changes.wait_for(is_restoring) => Err("cancelled for a restore".into()),
                };
                read_repository(&current(), state).await;
                state.send_modify(|state| {
                    if let Some(task) = &mut state.report.task {
                        (task.result, task.measured) = (Some(result), measured);
                    }
                });
            }
            Job::Restore(marker) => restore_step(config, state, marker).await,
        }
        let marker = state.borrow().marker.clone();
        restore::clean_up(config, marker.as_ref()).await;
    }
}

/// Does the work of one stage, unless the restore is cancelled meanwhile.
async fn restore_step(config: &AgentConfig, state: &watch::Sender<State>, marker: Marker) {
    let work = async {
        match marker.stage {
            RestoreStage::Checking => Ok(Some(
                switch::check(config, &marker)
                    .await
                    .map(|()| marker.at(RestoreStage::Checked, ""))?,
            )),
            RestoreStage::Recovering => {
                restore::recover(&PgBackRest::of(config)?, &marker).await.map(Some)
            }
            _ => Ok(None),
        }
    };
    let is_current = |state: &State| state.marker.as_ref() == Some(&marker);
    let mut changes = state.subscribe();
    let next = tokio::select! {
        result = work => result.unwrap_or_else(|why: String| Some(marker.at(RestoreStage::Failed, &why))),
        _ = changes.wait_for(|state| !is_current(state)) => None,
    };
    let Some(next) = next else { return };
    state.send_modify(|state| {
        if is_current(state) {
            state.marker = Some(
                next.save(&config.state_dir)
                    .map_or_else(|why| marker.at(RestoreStage::Failed, &why), |()| next.clone()),
            );
        }
    });
}
