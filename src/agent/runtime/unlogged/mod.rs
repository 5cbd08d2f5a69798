//! Fetches the former primary's unlogged tables when the machine asks for them. While the primary has such
//! tables, it measures how long that would take. `sending` is the other end.

pub(super) mod sending;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_config::AgentConfig;
use quorate_machine::{Goal, Transferred, Transferring};
use quorate_model::avoidable_loss::UnloggedPolicy;
use quorate_model::unlogged::Speed;
use quorate_model::{Digest, NodeId, Span};
use quorate_os as os;
use quorate_pgdata::control::Control;
use quorate_pgdata::programs::Programs;
use quorate_postgres::unlogged::transfer::{self, Sink};
use quorate_wire::Client;
use quorate_wire::proto::Envelope;
use quorate_wire::tls::Credentials;
use quorate_wire::unlogged::{Request, SAMPLE_BYTES};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::Agent;

/// The most messages between the network and the disk.
const QUEUE: usize = 16;
/// How long the other agent may be silent, or away for a restart.
const PATIENCE: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(50);
/// A measurement stops reading after this time.
const SAMPLE_MAX: Duration = Duration::from_secs(1);
/// How many small files it writes.
const SAMPLE_FILES: u32 = 8;
const MEASURE_INTERVAL: Duration = Duration::from_secs(3_600);
const MEASURE_RETRY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Job {
    Measure(NodeId),
    Fetch(Transferring),
}

type Outcome = (Digest, Result<Transferred, String>);

/// The main loop's handle on a thread that starts with the first job. A new job cancels the last one.
pub(super) struct Mover {
    job: watch::Sender<Option<Job>>,
    worker: Worker,
    pub(super) outcomes: mpsc::Receiver<Outcome>,
}

#[derive(Clone)]
struct Worker {
    config: watch::Receiver<Arc<AgentConfig>>,
    credentials: Credentials,
    speed: watch::Sender<Option<Speed>>,
    outcomes: mpsc::Sender<Outcome>,
}

impl Mover {
    pub(super) fn new(config: watch::Receiver<Arc<AgentConfig>>, credentials: Credentials) -> Self {
        let (sender, outcomes) = mpsc::channel(1);
        let worker = Worker { config, credentials, speed: Default::default(), outcomes: sender };
        Self { job: watch::Sender::new(None), worker, outcomes }
    }

    pub(super) fn credentials(&self) -> &Credentials {
        &self.worker.credentials
    }

    pub(super) fn speed(&self) -> Option<Speed> {
        self.worker.speed.borrow().clone()
    }
}

impl Agent {
    pub(super) fn assign_unlogged_job(&self) {
        let fetch = self.machine.transfer().cloned().map(Job::Fetch);
        let due = fetch.or_else(|| self.primary_to_measure().map(Job::Measure));
        let Mover { job, worker, .. } = &self.mover;
        if *job.borrow() == due {
            return;
        }
        job.send_replace(due);
        if job.is_closed() {
            let (jobs, worker) = (job.subscribe(), worker.clone());
            if let Err(error) = os::on_own_thread("unlogged", || worker.run(jobs)) {
                tracing::error!("cannot start the thread for unlogged tables: {error}");
            }
        }
    }

    pub(super) fn discards_unlogged(&self) -> bool {
        self.config.policy.unlogged_tables == UnloggedPolicy::Disposable
            || self.machine.is_unlogged_loss_accepted()
    }

    /// The primary of this standby, if it has unlogged tables that a switchover would move here.
    fn primary_to_measure(&self) -> Option<NodeId> {
        let Goal::Standby { upstream: Some(upstream), .. } = self.machine.goal() else {
            return None;
        };
        let shown = self.shown.borrow();
        let (primary, _) = shown.peers.get(&upstream.node)?;
        let is_due = primary.resource.serving.as_ref()?.transfer.files.is_some()
            && primary.holding.is_some()
            && self.facts.receiving_from.is_some()
            && self.machine.votes()
            && self.config.policy.unlogged_tables == UnloggedPolicy::Keep;
        is_due.then(|| upstream.node.clone())
    }
}

impl Worker {
    async fn run(self, mut jobs: watch::Receiver<Option<Job>>) {
        let mut measured = None;
        loop {
            let job = jobs.borrow_and_update().clone();
            let work = async {
                match job {
                    Some(Job::Fetch(job)) => {
                        let result = self.fetch(&job).await.map_err(|error| error.to_string());
                        let _ = self.outcomes.send((job.plan, result)).await;
                    }
                    Some(Job::Measure(from)) => self.keep_measuring(from, &mut measured).await,
                    None => {}
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                changed = jobs.changed() => if changed.is_err() { return },
                () = work => {}
            }
        }
    }

    /// `measured` is the time of the last result.
    async fn keep_measuring(&self, from: NodeId, measured: &mut Option<Instant>) {
        let mut logged = None;
        loop {
            let is_known = self.speed.borrow().as_ref().is_some_and(|speed| speed.from == from);
            if let Some(at) = measured.filter(|_| is_known) {
                sleep(MEASURE_INTERVAL.saturating_sub(at.elapsed())).await;
            }
            match self.measure(from.clone()).await {
                Ok(speed) => {
                    self.speed.send_replace(Some(speed));
                    *measured = Some(Instant::now());
                }
                Err(error) => {
                    let why = format!("cannot measure the transfer rate from {from}: {error}");
                    if logged.replace(why.clone()).as_ref() != Some(&why) {
                        tracing::info!("{why}");
                    }
                    sleep(MEASURE_RETRY).await;
                }
            }
        }
    }

    async fn measure(&self, from: NodeId) -> io::Result<Speed> {
        self.read(&from.clone(), Request::Sample, move |data_dir, control, next| {
            if os::disk(data_dir).0 < 4 * SAMPLE_BYTES as u64 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let scratch = || tempfile::tempfile_in(data_dir).map(Sink::new);
            let (mut sink, first) = (scratch()?, next()?);
            let began = Instant::now();
            sink.write(&first.body)?;
            while sink.length < SAMPLE_BYTES as u64 && began.elapsed() < SAMPLE_MAX {
                sink.write(&next()?.body)?;
            }
            sink.file.sync_all()?;
            let bytes_per_second = (sink.length as f64 / began.elapsed().as_secs_f64()) as u64;
            let began = Instant::now();
            for _ in 0..SAMPLE_FILES {
                let mut small = scratch()?;
                small.write(&[1; 8_192])?;
                small.file.sync_all()?;
            }
            let per_file = Span::from(began.elapsed() / SAMPLE_FILES);
            Ok(Speed { from, bytes_per_second, per_file, has_checksums: control.has_checksums })
        })
        .await
    }

    async fn fetch(&self, job: &Transferring) -> io::Result<Transferred> {
        let (mut failed, is_required) = (None, job.is_required);
        loop {
            let receive = move |data_dir: &Path, control: &Control, next: Next<'_>| {
                transfer::receive(data_dir, control, is_required, next)
            };
            let error = match self.read(&job.from, Request::Files, receive).await {
                Ok(true) => return Ok(Transferred::Files),
                Ok(false) => return Ok(Transferred::Nothing),
                Err(error) => error,
            };
            let may_pass =
                matches!(error.kind(), io::ErrorKind::NotConnected | io::ErrorKind::NotFound);
            let is_patient = failed.get_or_insert_with(Instant::now).elapsed() < PATIENCE;
            if !(is_required && may_pass && is_patient) {
                return Err(error);
            }
            sleep(RETRY).await;
        }
    }

    /// Passes the messages of a stream to `store`, on a thread that may block. A connection that fails is
    /// `NotConnected`.
    async fn read<T: Send + 'static>(
        &self,
        from: &NodeId,
        request: Request,
        store: impl FnOnce(&Path, &Control, Next<'_>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let config = Arc::clone(&self.config.borrow());
        let route = config.routes.get(from).ok_or(io::Error::other("its address is unknown"))?;
        let peer = Client::bulk(&route.agent, from.as_str(), &self.credentials);
        let peer = peer.map_err(io::Error::other)?.about(Some(&config.cluster.cluster_id));
        let (messages, mut queue) = mpsc::channel(QUEUE);
        let forward = async move {
            if let Err(error) = forward(&peer, request, &messages).await {
                let _ = messages.send(Err(error)).await;
            }
            drop(messages);
            std::future::pending().await
        };
        let store = with_data(&config, move |data_dir, control| {
            let ended = || Err(io::Error::new(io::ErrorKind::NotConnected, "it stopped sending"));
            store(data_dir, control, &mut || queue.blocking_recv().unwrap_or_else(ended))
        });
        tokio::select! {
            stored = store => stored,
            never = forward => never,
        }
    }
}

/// Waits for the next message of a stream.
type Next<'a> = &'a mut dyn FnMut() -> io::Result<Envelope>;

async fn forward(
    peer: &Client,
    request: Request,
    messages: &mpsc::Sender<io::Result<Envelope>>,
) -> io::Result<()> {
    let failed = |status: tonic::Status| {
        let is_final =
            matches!(status.code(), tonic::Code::Aborted | tonic::Code::PermissionDenied);
        match is_final {
            true => io::Error::other(status.message().to_owned()),
            false => io::Error::new(io::ErrorKind::NotConnected, peer.refused(&status)),
        }
    };
    let silent = |_| io::Error::other(format!("it sent nothing for {} s", PATIENCE.as_secs()));
    let mut stream =
        timeout(PATIENCE, peer.fetch(request)).await.map_err(silent)?.map_err(failed)?;
    while let Some(message) =
        timeout(PATIENCE, stream.message()).await.map_err(silent)?.map_err(failed)?
    {
        if messages.send(Ok(message)).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Runs `work` on the data directory and its control file, on a thread that may block.
async fn with_data<T: Send + 'static>(
    config: &AgentConfig,
    work: impl FnOnce(&Path, &Control) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let postgres = config.postgres.as_ref().ok_or(io::Error::other("there is no PostgreSQL"))?;
    let programs = Programs::of(postgres).map_err(|why| io::Error::other(why.to_string()))?;
    let data_dir = postgres.data_dir.clone();
    let control = Control::read(&programs, &data_dir).await.map_err(io::Error::other)?;
    tokio::task::spawn_blocking(move || work(&data_dir, &control)).await?
}
