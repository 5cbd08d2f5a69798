//! Fetches a former primary's last WAL while the machine asks for it, and sends this node's to a successor.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_adapter::last_wal::{Fetched, LastWal};
use quorate_config::AgentConfig;
use quorate_machine::LastWalSource;
use quorate_model::Position;
use quorate_model::protection::SENDS_LAST_WAL;
use quorate_os as os;
use quorate_postgres::replication::last_wal;
use quorate_wire::Client;
use quorate_wire::proto::Envelope;
use quorate_wire::unlogged::{self, Request};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::Status;

use super::Agent;

/// The longest that a promotion waits for it.
const FETCH_MAX: Duration = Duration::from_secs(1);

pub(super) struct Fetch {
    source: LastWalSource,
    task: Option<JoinHandle<()>>,
}

impl Agent {
    /// Must run before the adapter is told to promote, so that it waits.
    pub(super) fn assign_last_wal(&mut self) {
        let due = self.machine.last_wal_source();
        if self.last_wal.as_ref().map(|fetch| &fetch.source) == due.as_ref() {
            return;
        }
        if let Some(task) = self.last_wal.take().and_then(|fetch| fetch.task) {
            task.abort();
        }
        self.adapter.last_wal.send_replace(LastWal::None);
        self.last_wal = due.map(|source| Fetch { task: self.fetch_last_wal(&source), source });
    }

    fn fetch_last_wal(&self, source: &LastWalSource) -> Option<JoinHandle<()>> {
        let (config, from) = (&self.config, source.from.clone());
        let protocol = self.shown.borrow().peers.get(&from).map(|(report, _)| report.vote.protocol);
        if !config.resource.has_postgres() || protocol.is_some_and(|its| its < SENDS_LAST_WAL) {
            return None;
        }
        let peer =
            Client::bulk(&config.routes.get(&from)?.agent, from.as_str(), self.mover.credentials());
        let peer = peer.ok()?.about(Some(&config.cluster.cluster_id));
        let (own, result) = (self.facts.position, self.adapter.last_wal.clone());
        let is_needed = source.has_stopped_cleanly;
        result.send_replace(LastWal::Fetching);
        Some(os::tasks::spawn(async move {
            let mut pages = vec![];
            let read = async {
                let mut stream = peer.fetch(Request::LastWal(own)).await?;
                while let Some(message) = stream.message().await? {
                    pages.extend(message.body);
                }
                Ok::<_, Status>(())
            };
            let failure = match tokio::time::timeout(FETCH_MAX, read).await {
                Ok(read) => read.err().map(|status| status.message().to_owned()),
                Err(_) => Some(format!("it took longer than {} s", FETCH_MAX.as_secs())),
            };
            let fetched = Fetched { from, timeline: own.timeline, pages, failure, is_needed };
            result.send_replace(LastWal::Fetched(Arc::new(fetched)));
        }))
    }
}

pub(super) fn send(
    config: Arc<AgentConfig>,
    from: Position,
    messages: mpsc::Sender<Result<Envelope, Status>>,
) {
    tokio::task::spawn_blocking(move || {
        let Some(postgres) = &config.postgres else { return };
        let mut chunk = vec![];
        let emit = |chunk: &mut Vec<u8>| {
            let message = unlogged::data(std::mem::take(chunk));
            messages.blocking_send(Ok(message)).map_err(|_| io::Error::other("cancelled"))
        };
        let read = last_wal::read(&postgres.data_dir, from, |page| {
            chunk.extend_from_slice(page);
            if chunk.len() >= unlogged::CHUNK_BYTES { emit(&mut chunk) } else { Ok(()) }
        });
        if let Err(error) = emit(&mut chunk).and(read) {
            let _ = messages.blocking_send(Err(Status::aborted(error.to_string())));
        }
    });
}
