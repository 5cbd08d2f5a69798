//! The main loop's part in scheduled jobs: it checks for drift, and has the store's key rotated.

use std::collections::BTreeMap;

use tokio::sync::oneshot::{self, error::TryRecvError};

use super::Plane;
use crate::model::schedule::{JobRun, Work};
use crate::model::{Span, WallTime};
use crate::os;

/// A drift check fails only after this long, because agents report their settings every 15 s.
const DRIFT_PATIENCE: Span = Span::secs(20);

/// The rotations that have been asked for, by when they were due.
pub(super) type Rotations = BTreeMap<WallTime, oneshot::Receiver<Result<String, String>>>;

impl Plane {
    /// Called on a timer.
    pub(super) fn tend_jobs(&mut self) {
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
                self.rotate_key(run.due)
            };
            if let Some(result) = result {
                let decision = self.controller.finish_job(self.now(), os::wall(), &run.job, result);
                self.settle(decision);
            }
        }
    }

    fn check_drift(&self, run: &JobRun) -> Option<Result<String, String>> {
        let result = self.observed.drift.check(self.controller.engine().view());
        (result.is_ok() || run.started?.until(os::wall()) > DRIFT_PATIENCE).then_some(result)
    }

    fn rotate_key(&mut self, due: WallTime) -> Option<Result<String, String>> {
        let pending = self.rotations.entry(due).or_insert_with(|| {
            let (answer, pending) = oneshot::channel();
            let _ = self.storage.rotations.send((due, answer));
            pending
        });
        let result = match pending.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Closed) => Err("the plane was started without a key".into()),
        };
        self.rotations.remove(&due);
        Some(result)
    }
}
