//! Answers the plane's requests for this server's workload, which it makes while a plan is pending.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::cost::{Workload, WorkloadReply, WorkloadRequest};
use quorate_os as os;
use quorate_pgclient::{activity, workload};
use quorate_wire as wire;
use quorate_wire::proto::Envelope;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

/// The limit for each part of a reading.
const PART_MAX: Duration = Duration::from_secs(2);
/// Measuring the size takes at most one part in this many of the time that a plan is pending.
const PAUSE_FACTOR: u32 = 500;

type Requests = watch::Receiver<Option<(WorkloadRequest, Arc<AgentConfig>)>>;

/// The handle on a thread that starts with the first request, and ends with the plane's stream.
pub(super) struct Reader {
    requests: watch::Sender<Option<(WorkloadRequest, Arc<AgentConfig>)>>,
    plane: mpsc::Sender<Envelope>,
}

impl Reader {
    pub(super) fn new(plane: mpsc::Sender<Envelope>) -> Self {
        Self { requests: watch::Sender::new(None), plane }
    }

    /// Replaces a request that has not been begun.
    pub(super) fn ask(&self, request: WorkloadRequest, config: Arc<AgentConfig>) {
        if self.requests.is_closed() {
            let requests = self.requests.subscribe();
            let plane = self.plane.clone();
            // Without an answer, the plan says what was not checked.
            let _ = os::on_own_thread("workload", move || answer(requests, plane));
        }
        self.requests.send_replace(Some((request, config)));
    }
}

/// The part of a reading that grows with the number of databases and files.
struct Size {
    request: WorkloadRequest,
    until: Instant,
    bytes: Option<u64>,
}

async fn answer(mut requests: Requests, plane: mpsc::Sender<Envelope>) {
    let mut size = None;
    while requests.changed().await.is_ok() {
        let Some((request, config)) = requests.borrow_and_update().clone() else { continue };
        let Some(postgres) = config.postgres.as_ref().filter(|_| config.resource.has_postgres())
        else {
            continue;
        };
        let reading = read(postgres, &request, &mut size).await;
        let reply: WorkloadReply = (request.plan, reading);
        if plane.send(wire::seal(wire::WORKLOAD, &reply)).await.is_err() {
            return;
        }
    }
}

async fn read(
    postgres: &PostgresConfig,
    request: &WorkloadRequest,
    last: &mut Option<Size>,
) -> Result<Workload, String> {
    let sessions = timeout(PART_MAX, workload::sessions(postgres)).await;
    let sessions = sessions.map_err(|_| "PostgreSQL did not answer in time")?;
    let (found, is_primary) = sessions.map_err(activity::failure)?;
    if !is_primary {
        return Ok(found);
    }
    let began = Instant::now();
    let size = match last.take().filter(|last| last.request == *request && began < last.until) {
        Some(size) => size,
        None => {
            let mut bytes = None;
            if request.has_size {
                bytes = timeout(PART_MAX, workload::size(postgres)).await.ok().flatten();
            }
            let until = began + began.elapsed() * PAUSE_FACTOR;
            Size { request: request.clone(), until, bytes }
        }
    };
    Ok(Workload { bytes: last.insert(size).bytes, ..found })
}
