//! Runs the jobs of a major upgrade, and the checks before one, outside the main thread.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_machine::upgrade::{Job, Worked};
use quorate_model::backoff::{Attempts, Backoff};
use quorate_model::upgrade::{Survey, UpgradeState};
use quorate_model::{Digest, Span};
use quorate_os as os;
use quorate_postgres::upgrade::{check, perform};
use tokio::sync::{mpsc, watch};

use super::Agent;

const BACKOFF: Backoff = Backoff::gentle(Span::secs(2), Span::secs(32));
const CHECK_MAX: Duration = Duration::from_secs(1_800);
/// How many results are kept for their callers.
const CHECKS_KEPT: usize = 8;

type Assignment = (Job, UpgradeState, Arc<AgentConfig>);
type Outcome = (Job, Digest, Worked);

/// The main loop's handle on the worker. A new job cancels the last one.
pub(super) struct Upgrader {
    due: watch::Sender<Option<Assignment>>,
    sender: mpsc::Sender<Outcome>,
    pub(super) outcomes: mpsc::Receiver<Outcome>,
}

impl Upgrader {
    pub(super) fn new() -> Self {
        let (sender, outcomes) = mpsc::channel(1);
        Self { due: watch::Sender::new(None), sender, outcomes }
    }
}

impl Agent {
    /// Passes on the job that is due, once the stage that calls for it is durable.
    pub(super) fn assign_upgrade_job(&self) {
        let Some(own) = self.machine.record().upgrade.as_deref() else { return };
        let job = self
            .machine
            .upgrade_job()
            .filter(|_| self.record.saved().upgrade.as_deref() == Some(own));
        let Upgrader { due, sender, .. } = &self.upgrader;
        if due.borrow().as_ref().map(|(job, of, _)| (*job, &of.plan))
            != job.map(|job| (job, &own.plan))
        {
            due.send_replace(job.map(|job| (job, own.clone(), self.reloader.config())));
        }
        if job.is_some() && due.is_closed() {
            let jobs = due.subscribe();
            let sender = sender.clone();
            if let Err(error) = os::on_own_thread("upgrade", || work(jobs, sender)) {
                tracing::error!("cannot start the upgrade's thread: {error}");
            }
        }
    }

    pub(super) fn upgrade_worked(&mut self, (job, plan, result): Outcome) {
        if self.machine.record().upgrade.as_ref().is_some_and(|own| own.plan == plan) {
            let output = self.machine.upgrade_worked(os::now(), job, result);
            self.perform(output);
        }
    }
}

async fn work(mut jobs: watch::Receiver<Option<Assignment>>, outcomes: mpsc::Sender<Outcome>) {
    loop {
        let mut due = jobs.borrow_and_update().clone();
        let attempts = async {
            let mut failed = Attempts::default();
            while let Some((job, upgrade, config)) = &due {
                let result = perform(config, upgrade, *job).await;
                let repeats = result.is_err() && *job != Job::Convert;
                let _ = outcomes.send((*job, upgrade.plan.clone(), result)).await;
                due.take_if(|_| !repeats);
                tokio::time::sleep(failed.count(BACKOFF, os::now()).std()).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            changed = jobs.changed() => if changed.is_err() { return },
            () = attempts => {}
        }
    }
}

/// The recent checks by their callers' ids, oldest first. Only the last can be running.
#[derive(Clone)]
pub(super) struct Checks(Arc<Mutex<VecDeque<Check>>>);
type Check = (u64, watch::Receiver<Option<Survey>>);

impl Checks {
    /// The clean-up after an interrupted check counts as a running one, so that no new check meets it.
    pub(super) fn new(config: Arc<AgentConfig>) -> Self {
        let mut all = VecDeque::new();
        if check::was_interrupted(&config) {
            let (running, result) = watch::channel(None);
            all.push_back((0, result));
            // The next check cleans up too.
            let _ = os::on_own_thread("upgrade-check", move || async move {
                check::clean_up(&config).await;
                drop(running);
            });
        }
        Self(Arc::new(Mutex::new(all)))
    }

    /// Starts the check when no other runs, and returns its result once there is one.
    pub(super) fn poll(&self, config: Arc<AgentConfig>, to: u32, id: u64) -> Option<Survey> {
        let failed = |why: &str| Survey { obstacles: vec![why.into()], ..Survey::default() };
        let runs = |(_, result): &Check| result.has_changed().is_ok();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(own) = all.iter().find(|(other, _)| *other == id) {
            return (!runs(own)).then(|| {
                own.1.borrow().clone().unwrap_or_else(|| failed("the check did not end"))
            });
        }
        if !all.back().is_some_and(runs) {
            let (sender, result) = watch::channel(None);
            if all.len() == CHECKS_KEPT {
                all.pop_front();
            }
            all.push_back((id, result));
            // A thread that cannot start drops the sender too.
            let _ = os::on_own_thread("upgrade-check", move || async move {
                sender.send_replace(
                    tokio::time::timeout(CHECK_MAX, check::survey(&config, to)).await.ok(),
                );
            });
        }
        None
    }
}
