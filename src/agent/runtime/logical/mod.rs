//! The agent's part in logical replication. It has its own thread, and does nothing in a cluster that
//! has no logical slots and no links.

mod diversion;
mod links;
mod outage;
mod slots;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_config::AgentConfig;
use quorate_model::logical::LogicalReport;
use quorate_model::observation::{Found, NodeReport};
use quorate_os as os;
use tokio::sync::{mpsc, watch};

use super::{Request, Shown};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CHANGES_MAX: usize = 8;

/// What the thread's tasks share.
#[derive(Clone)]
struct Context {
    config: watch::Receiver<Arc<AgentConfig>>,
    requests: mpsc::Sender<Request>,
    shown: watch::Receiver<Shown>,
    report: watch::Sender<LogicalReport>,
    news: Arc<tokio::sync::Notify>,
}

impl Context {
    /// Waits for the next poll, and for a configuration that needs it. `None` if the agent is exiting.
    async fn next(&mut self, is_needed: fn(&AgentConfig) -> bool) -> Option<Arc<AgentConfig>> {
        tokio::time::sleep(POLL_INTERVAL).await;
        let found =
            self.config.wait_for(|config| config.resource.has_postgres() && is_needed(config));
        Some(Arc::clone(&*found.await.ok()?))
    }

    /// This node's last report, unless its server is not adopted yet.
    fn own(&self) -> Option<NodeReport> {
        self.shown.borrow().report.clone().filter(|own| own.beside.is_empty())
    }

    /// Has the plane write an audit record.
    fn record(&self, what: String, done: String) {
        tracing::info!("{what}: {done}");
        self.report.send_modify(|LogicalReport { changes, .. }| {
            changes.push(Found {
                at: os::wall(),
                what: what.into(),
                done,
                diverged: None,
                saved_in: None,
            });
            changes.drain(..changes.len().saturating_sub(CHANGES_MAX));
        });
    }
}

/// The main loop's end of the thread.
#[derive(Clone)]
pub(crate) struct Logical {
    context: Context,
    tasks: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
    outage: outage::Outage,
}

impl Logical {
    pub(super) fn start(
        config: watch::Receiver<Arc<AgentConfig>>,
        requests: mpsc::Sender<Request>,
        shown: watch::Receiver<Shown>,
    ) -> std::io::Result<Self> {
        let (tasks, mut queue) = mpsc::unbounded_channel();
        os::on_own_thread("logical", || async move {
            while let Some(task) = queue.recv().await {
                os::tasks::spawn(task);
            }
        })?;
        let report = watch::Sender::new(diversion::load(&config.borrow().state_dir));
        let context = Context { config, requests, shown, report, news: Arc::default() };
        let logical = Self { context: context.clone(), tasks, outage: Default::default() };
        logical.spawn(slots::run(context.clone()));
        logical.spawn(links::run(context));
        Ok(logical)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // The thread runs as long as a sender exists.
        let _ = self.tasks.send(Box::pin(task));
    }

    pub(super) fn reported(&self) -> Option<Box<LogicalReport>> {
        let report = self.context.report.borrow();
        (*report != LogicalReport::default()).then(|| Box::new(report.clone()))
    }
}
