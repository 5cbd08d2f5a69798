//! The threads that a plane's clusters share.
//!
//! Each kind of work has a pool, so a failover never queues behind a view or an export. A pool runs only
//! a few jobs at once, in the order of their arrival: an overloaded plane then does its periodic work less
//! often, and still has time for its connections. A job that outlasts the pool's patience keeps its
//! thread, but gives its place to the next, so a cluster that hangs stalls no other.

use std::sync::LazyLock;
use std::time::Duration;

use quorate_os as os;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tracing::Instrument as _;

/// Failovers and operators' changes. They mostly wait for the disk, so more of them run at once.
pub(super) static URGENT: LazyLock<Pool> = LazyLock::new(|| Pool::new("urgent", 4, 50, 0));
/// Ordinary heartbeats, views and periodic work.
pub(super) static ROUTINE: LazyLock<Pool> = LazyLock::new(|| Pool::new("routine", 1, 100, 0));
/// The list of all clusters, which an operator needs most when routine work is late.
pub(super) static LISTS: LazyLock<Pool> = LazyLock::new(|| Pool::new("list", 1, 2_000, 0));
/// Opening and closing a cluster.
pub(super) static STARTS: LazyLock<Pool> = LazyLock::new(|| Pool::new("start", 2, 500, 0));
/// Audit pages, exports and history. A user waits for them, so this is not the lowest priority.
pub(super) static READS: LazyLock<Pool> = LazyLock::new(|| Pool::new("read", 2, 500, 10));
pub(super) static RECORDINGS: LazyLock<Pool> = LazyLock::new(|| Pool::new("record", 1, 2_000, 10));
pub(super) static VERIFICATIONS: LazyLock<Pool> =
    LazyLock::new(|| Pool::new("verify", 1, 30_000, 19));

/// More than a plane has clusters, so that even then one may hang in each.
const THREADS_MAX: usize = 16_384;

/// A job panicked, or no thread could be started.
#[derive(Debug, thiserror::Error)]
#[error("internal error; see the plane's log")]
pub(super) struct Failed;

pub(super) struct Pool {
    places: Semaphore,
    patience: Duration,
    /// Only its blocking threads are used. They start on demand, and end when they are idle.
    threads: std::io::Result<Runtime>,
}

/// The right to run one job.
pub(super) struct Place {
    pool: &'static Pool,
    permit: Option<SemaphorePermit<'static>>,
}

impl Pool {
    fn new(name: &str, jobs_per_core: usize, patience_ms: u64, nice: i32) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from).clamp(2, 8);
        let threads = quorate_os::threads::local_builder()
            .thread_name(name)
            .max_blocking_threads(THREADS_MAX)
            .on_thread_start(move || _ = rustix::process::nice(nice))
            .build();
        let patience = Duration::from_millis(patience_ms);
        Self { places: Semaphore::new(jobs_per_core * cores), patience, threads }
    }

    pub(super) async fn admit(&'static self) -> Place {
        Place { pool: self, permit: self.places.acquire().await.ok() }
    }

    pub(super) async fn run<T: Send + 'static>(
        &'static self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failed> {
        self.admit().await.run(job).await
    }

    /// A queue whose items `work` handles one at a time. It closes if `work` panics.
    pub(super) fn queue<T: Send + 'static>(
        &'static self,
        capacity: usize,
        mut work: impl FnMut(T) + Send + 'static,
    ) -> mpsc::Sender<T> {
        let (queue, mut waiting) = mpsc::channel(capacity);
        in_background(async move {
            while let Some(item) = waiting.recv().await {
                let job = move || {
                    work(item);
                    work
                };
                let Ok(returned) = self.run(job).await else { return };
                work = returned;
            }
        });
        queue
    }
}

impl Place {
    /// Tasks that the job spawns belong to the caller's runtime.
    pub(super) async fn run<T: Send + 'static>(
        self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failed> {
        let runtime = Handle::current();
        let span = tracing::Span::current();
        let threads = self.pool.threads.as_ref().map_err(|_| Failed)?;
        let mut running = threads.spawn_blocking(move || {
            let _runtime = runtime.enter();
            span.in_scope(job)
        });
        let in_time = tokio::time::timeout(self.pool.patience, &mut running).await;
        drop(self.permit);
        match in_time {
            Ok(ended) => ended,
            Err(_) => running.await,
        }
        .map_err(|_| Failed)
    }
}

pub(super) fn in_background(task: impl Future<Output = ()> + Send + 'static) {
    match os::background() {
        Ok(runtime) => drop(runtime.spawn(os::tasks::boxed(task.in_current_span()))),
        Err(error) => tracing::error!("cannot start a background task: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn jobs_that_hang_or_panic_stall_no_other() {
        static POOL: LazyLock<Pool> = LazyLock::new(|| Pool::new("test", 1, 1, 0));
        let mut hung = vec![];
        for _ in 0..20 {
            let (release, released) = std::sync::mpsc::channel();
            hung.push((release, tokio::spawn(POOL.admit().await.run(move || released.recv()))));
        }
        assert!(POOL.run(|| panic!("a bug")).await.is_err());
        assert_eq!(POOL.run(|| 7).await.unwrap(), 7);
        for (release, job) in hung {
            release.send(8).unwrap();
            assert_eq!(job.await.unwrap().unwrap(), Ok(8));
        }
    }
}
