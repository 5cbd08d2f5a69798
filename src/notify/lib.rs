//! Notifications: webhooks, Slack, PagerDuty, mail, syslog and traces.
//!
//! Every notification is an audit record. Each channel has a task (`worker`) that reads the log from
//! its own cursor, turns records into events (`event`), formats those that its route wants
//! (`payload`) and sends them (`transport`). The cursor moves only after a delivery, and the plane
//! stores it, so delivery is at least once. `progress` has the cursor, the backoff and the circuit
//! breaker. Conditions that last, such as low disk space, become records through `alerts`.
//!
//! The tasks run on background threads. The plane's main loop only tells the [`Notifier`] how long
//! the log is, and never waits for it.

pub mod alerts;
pub mod event;
mod payload;
mod progress;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod trace;
mod transport;
mod worker;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::AbortHandle;

pub use progress::Progress;
use quorate_config::notifications::Channel;
use quorate_model::notification::ChannelStatus;
use quorate_model::{ClusterId, Timestamp};
use quorate_os as os;

use worker::Worker;

/// The cluster whose events are sent.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// Whether its databases are simulated, which every message then says.
    pub simulated: bool,
    /// The store with its audit log.
    pub store: PathBuf,
    /// That store's encryption keys.
    pub keys: quorate_store::Keys,
}

/// Runs the channels of one cluster.
pub struct Notifier {
    origin: Origin,
    runtime: tokio::runtime::Handle,
    /// The number of the newest audit record.
    head: watch::Sender<u64>,
    /// When the plane's main loop last ran.
    alive: watch::Sender<Timestamp>,
    workers: Vec<(Arc<Worker>, AbortHandle)>,
}

impl Notifier {
    /// Starts with no channels yet. `head` is the number of the newest audit record.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(origin: Origin, head: u64) -> std::io::Result<Self> {
        let head = watch::Sender::new(head);
        let alive = watch::Sender::new(os::now());
        Ok(Self { origin, runtime: os::background()?, head, alive, workers: vec![] })
    }

    /// Replaces the channels. Those in `saved` continue; the others begin with the next record.
    pub fn configure(&mut self, channels: &[Channel], mut saved: BTreeMap<String, Progress>) {
        self.workers.drain(..).for_each(|(_, task)| task.abort());
        let head = *self.head.borrow();
        for channel in channels {
            let mut progress = saved.remove(&channel.name).unwrap_or_else(|| Progress::at(head));
            progress.resume(head);
            let worker = Arc::new(Worker::new(channel.clone(), self.origin.clone(), progress));
            let work = Arc::clone(&worker).run(self.head.subscribe(), self.alive.subscribe());
            self.workers.push((worker, self.runtime.spawn(os::tasks::boxed(work)).abort_handle()));
        }
    }

    /// Announces that the audit log now ends with record `head`.
    pub fn announce(&self, head: u64) {
        self.head.send_replace(head);
    }

    /// Notes that the main loop is running, without which no heartbeat is sent.
    pub fn mark_alive(&self) {
        self.alive.send_replace(os::now());
    }

    /// What to store, by channel name.
    pub fn progress(&self) -> BTreeMap<String, Progress> {
        self.workers.iter().map(|(w, _)| (w.channel.name.clone(), w.progress().clone())).collect()
    }

    /// The state of each channel, in the order of the file.
    pub fn status(&self) -> Vec<ChannelStatus> {
        let head = *self.head.borrow();
        self.workers.iter().map(|(w, _)| w.progress().status(&w.channel, head)).collect()
    }

    /// Sends a test message at once. `done` is called with the result from another thread.
    pub fn test(
        &self,
        name: &str,
        who: &str,
        done: impl FnOnce(Result<(), String>) + Send + 'static,
    ) {
        let Some((worker, _)) = self.workers.iter().find(|(w, _)| w.channel.name == name) else {
            let known: Vec<&str> = self.workers.iter().map(|(w, _)| &*w.channel.name).collect();
            let known = if known.is_empty() { "none".into() } else { known.join(", ") };
            return done(Err(format!("there is no such channel; the plane has: {known}")));
        };
        let worker = Arc::clone(worker);
        let who = who.to_owned();
        self.runtime.spawn(os::tasks::boxed(async move { done(worker.test(&who).await) }));
    }
}

impl Drop for Notifier {
    fn drop(&mut self) {
        self.workers.iter().for_each(|(_, task)| task.abort());
    }
}

#[cfg(test)]
mod tests;
