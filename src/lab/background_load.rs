//! A gentle write load that runs for the length of a drill or the demo, and can be watched meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_model::Span;
use quorate_model::drill::LoadResult;
use tokio::task::JoinHandle;

use crate::{LabError, Target, load};

/// The pause after each write, which leaves the machine to the participant.
const PAUSE: Duration = Duration::from_millis(5);

/// A running load. Dropping it stops it.
#[derive(Debug)]
pub struct BackgroundLoad {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    task: JoinHandle<load::Report>,
    /// The count when it was last seen to grow, and when that was.
    last: (u64, Instant),
    longest: Duration,
}

impl BackgroundLoad {
    /// Creates the table and starts writing.
    ///
    /// # Errors
    /// If no node accepts writes.
    pub async fn start(target: Target) -> Result<Self, LabError> {
        Self::paced(target, PAUSE).await
    }

    pub async fn paced(target: Target, pause: Duration) -> Result<Self, LabError> {
        target.prepare(Duration::from_secs(20)).await.map_err(LabError)?;
        let (stop, acknowledged) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let (stopped, count) = (Arc::clone(&stop), Arc::clone(&acknowledged));
        let task =
            quorate_os::tasks::spawn(
                async move { load::paced(&target, stopped, count, pause).await },
            );
        Ok(Self { stop, acknowledged, task, last: (0, Instant::now()), longest: Duration::ZERO })
    }

    /// The longest time without an acknowledged write so far, as exact as the calls are frequent.
    pub fn longest_gap(&mut self) -> Span {
        let count = self.acknowledged.load(Ordering::Relaxed);
        if count > self.last.0 {
            self.last = (count, Instant::now());
        }
        self.longest = self.longest.max(self.last.1.elapsed());
        self.longest.into()
    }

    /// Stops writing. The rows can be counted only if the cluster is `writable`.
    pub async fn stop(mut self, writable: bool) -> LoadResult {
        self.stop.store(true, Ordering::SeqCst);
        let patience = Duration::from_secs(if writable { 60 } else { 2 });
        match tokio::time::timeout(patience, &mut self.task).await {
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "milliseconds"
            )]
            Ok(Ok(report)) => LoadResult {
                acknowledged: report.acknowledged,
                lost: report.unverified.is_empty().then_some(report.lost),
                overlaps: Some(report.overlaps),
                outage_ms: report.longest_outage_ms as u64,
            },
            _ => {
                let outage_ms = self.longest_gap().as_millis();
                LoadResult { acknowledged: self.last.0, lost: None, overlaps: None, outage_ms }
            }
        }
    }
}

impl Drop for BackgroundLoad {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        self.task.abort();
    }
}
