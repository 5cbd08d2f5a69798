//! The task of one channel.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_config::notifications::{Channel, HEARTBEAT, Target};
use quorate_model::record::ChainedRecord;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_store::{Sqlite, Store as _};
use tokio::sync::{Notify, watch};

use crate::Origin;
use crate::event::Event;
use crate::progress::Progress;
use crate::transport::Sender;

/// The longest attempt, including the reading of secrets.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
/// The same for a test, whose caller waits five seconds.
const TEST_MAX: Duration = Duration::from_secs(4);
/// Records that are read before other channels get their turn.
const BATCH: usize = 64;
/// No heartbeat is sent if the plane's main loop has not run for this long.
const STALLED_AFTER: Span = Span::secs(5);

pub(super) struct Worker {
    pub(super) channel: Channel,
    origin: Origin,
    progress: Mutex<Progress>,
    /// Ends the wait for the next attempt, after a test has succeeded.
    recovered: Notify,
}

fn duration(span: Span) -> Duration {
    Duration::from_nanos(span.0)
}

impl Worker {
    pub(super) fn new(channel: Channel, origin: Origin, progress: Progress) -> Self {
        Self { channel, origin, progress: Mutex::new(progress), recovered: Notify::new() }
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn run(
        self: Arc<Self>,
        head: watch::Receiver<u64>,
        alive: watch::Receiver<Timestamp>,
    ) {
        match self.channel.target {
            Target::Heartbeat(_, interval) => self.beat(interval, alive).await,
            _ => self.follow(head).await,
        }
    }

    async fn follow(&self, mut head: watch::Receiver<u64>) {
        let mut sender = Sender::new(&self.channel);
        quorate_os::secrets::remember(self.channel.target.secrets());
        loop {
            let cursor = self.progress().cursor;
            if head.wait_for(|head| *head > cursor).await.is_err() {
                return;
            }
            let why = match self.read(cursor + 1).await {
                Ok(records) if records.is_empty() => "the record is missing from the store".into(),
                Ok(records) => {
                    for record in &records {
                        self.handle(record, &mut sender).await;
                    }
                    tokio::task::yield_now().await;
                    continue;
                }
                Err(why) => why,
            };
            let delay = self.progress().failed((cursor + 1, "audit"), &why.into(), os::wall());
            tokio::time::sleep(duration(delay.unwrap_or_default())).await;
        }
    }

    /// Other clusters' channels run on this thread, and must not wait for this one's disk.
    async fn read(&self, first: u64) -> Result<Vec<ChainedRecord>, String> {
        let Origin { store, keys, .. } = self.origin.clone();
        let read = move || Sqlite::open_read_only(&store)?.with_keys(keys).records(first, BATCH);
        let read = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?;
        read.map_err(|error| error.to_string())
    }

    /// The cursor and its context move together, and only after the delivery.
    async fn handle(&self, record: &ChainedRecord, sender: &mut Sender<'_>) {
        let mut context = self.progress().context.clone();
        if let Some(event) = context.read(record, &self.channel) {
            self.deliver(&Event { simulated: self.origin.simulated, ..event }, sender).await;
        }
        let mut progress = self.progress();
        (progress.cursor, progress.context) = (record.number, context);
    }

    async fn deliver(&self, event: &Event, sender: &mut Sender<'_>) {
        let name = &self.channel.name;
        let kind = event.kind.word();
        while let Err(failure) = sender.send(event, ATTEMPT_MAX).await {
            let record = event.record_number;
            let why = &failure.why;
            let delay = self.progress().failed((record, &kind), &failure, os::wall());
            let Some(delay) = delay else {
                return tracing::error!("channel {name} skips record {record}: {why}");
            };
            tracing::warn!(
                "channel {name} could not deliver record {record}: {why}; retrying in {delay}"
            );
            let _ = tokio::time::timeout(duration(delay), self.recovered.notified()).await;
        }
        self.progress().succeeded(os::wall());
    }

    async fn beat(&self, interval: Span, alive: watch::Receiver<Timestamp>) {
        let mut sender = Sender::new(&self.channel);
        let mut timer = tokio::time::interval(duration(interval));
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            timer.tick().await;
            if os::now().since(*alive.borrow()) > STALLED_AFTER {
                continue;
            }
            let event = Event::new(&self.origin.cluster, os::wall(), "plane", HEARTBEAT);
            match sender.send(&event, ATTEMPT_MAX).await {
                Ok(()) => self.progress().succeeded(os::wall()),
                Err(failure) => self.progress().note((0, HEARTBEAT), &failure.why, os::wall()),
            }
        }
    }

    pub(super) async fn test(&self, who: &str) -> Result<(), String> {
        let text = format!("test of channel {} by {who}; no action is needed", self.channel.name);
        let mut event = Event::new(&self.origin.cluster, os::wall(), who, &text);
        event.simulated = self.origin.simulated;
        let mut sender = Sender::new(&self.channel);
        let began = tokio::time::Instant::now();
        let mut result = sender.send(&event, TEST_MAX).await;
        if result.is_ok() && matches!(self.channel.target, Target::PagerDuty(..)) {
            event.resolved = true;
            result = sender.send(&event, TEST_MAX.saturating_sub(began.elapsed())).await;
        }
        match &result {
            Ok(()) => {
                self.progress().succeeded(os::wall());
                self.recovered.notify_waiters();
            }
            Err(failure) => self.progress().note((0, "test"), &failure.why, os::wall()),
        }
        result.map_err(|failure| failure.why)
    }
}
