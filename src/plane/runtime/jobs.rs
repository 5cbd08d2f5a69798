//! The main loop's part in scheduled jobs: it checks for drift, compares links, and has the store's key rotated.

use std::collections::BTreeMap;

use quorate_model::schedule::{JobRun, Work};
use quorate_model::{Span, WallTime};
use quorate_os as os;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::Plane;
use crate::clusters::Clusters;
use crate::link_check;

/// A drift check fails only after this long, because agents report their settings every 15 s.
const DRIFT_PATIENCE: Span = Span::secs(20);

type Outcome = Result<String, String>;

/// The work that is done outside the main loop, by its job and when it was due.
pub(super) type Delegated = BTreeMap<(String, WallTime), oneshot::Receiver<Outcome>>;

impl Plane {
    /// Called on a timer.
    pub(super) fn tend_jobs(&mut self, clusters: &Clusters) {
        if self.storage.unwritable().is_some() {
            return;
        }
        let decision = self.controller.tend_jobs(self.now(), os::wall());
        if !decision.is_empty() && !self.settle(decision) {
            return;
        }
        for run in self.controller.jobs_for_the_plane() {
            let result = if run.kind == Work::DriftCheck.word() {
                self.check_drift(&run)
            } else {
                self.delegate(&run, clusters)
            };
            if let Some(result) = result {
                let decision = self.controller.finish_job(self.now(), os::wall(), &run.job, result);
                self.settle(decision);
            }
        }
    }

    fn check_drift(&self, run: &JobRun) -> Option<Outcome> {
        let result = self.observed.drift.check(self.controller.engine().view());
        (result.is_ok() || run.started?.until(os::wall()) > DRIFT_PATIENCE).then_some(result)
    }

    fn delegate(&mut self, run: &JobRun, clusters: &Clusters) -> Option<Outcome> {
        let key = (run.job.clone(), run.due);
        let is_rotation = run.kind == Work::KeyRotation.word();
        let pending = self.delegated.entry(key.clone()).or_insert_with(|| {
            let (answer, pending) = oneshot::channel();
            match is_rotation {
                true => drop(self.storage.rotations.send((run.due, answer))),
                false => link_check::start(
                    clusters.clone(),
                    self.config.cluster.cluster_id.clone(),
                    answer,
                ),
            }
            pending
        });
        let result = match pending.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return None,
            Err(_) if is_rotation => Err("the plane was started without a key".into()),
            Err(_) => Err("the comparison ended without a result".into()),
        };
        self.delegated.remove(&key);
        Some(result)
    }
}
