//! The connection task, which never blocks the screen. It prefers the plane and falls back to an
//! agent, which serves the same stream with less detail.

use std::sync::Arc;
use std::time::Duration;

use quorate_config::Identity;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span};
use quorate_os as os;
use quorate_wire::Client;
use quorate_wire::channel::{DOCUMENT_BYTES_MAX, NotConnected, not_connected};
use quorate_wire::feed::{AUDITOR, MAY, PERMISSIONS, Picture};
use quorate_wire::proto::WatchEvent;
use quorate_wire::proto::console_client::ConsoleClient;
use quorate_wire::proto::watch_event::Body;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_stream::StreamExt as _;

use crate::event::{Event, Link};
use crate::model::Access;
use crate::state::latency::Delay;

const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// A stream that is silent for this long is considered broken. Planes and agents send at least once
/// a second.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How often to retry the plane while connected to an agent.
const PLANE_RETRY_INTERVAL: Duration = Duration::from_secs(2);
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);
const FIRST_ANSWER: Duration = Duration::from_secs(2);
/// A view with up to this many nodes is decoded inline, which takes less than a millisecond.
const INLINE_DECODE_NODES_MAX: usize = 16;

struct Target {
    name: String,
    client: Client,
    plane: bool,
}

/// Runs until the console exits, tagging each event with the connection index `endpoint`. `now`
/// triggers an immediate retry.
pub(crate) async fn run(
    endpoint: usize,
    identity: Arc<Identity>,
    events: mpsc::Sender<Event>,
    now: Arc<Notify>,
) {
    let mut targets = Vec::new();
    let planes = match Client::watcher(&identity.plane, "plane", &identity.tls) {
        Ok(client) => client.each().into_iter().map(Ok).collect(),
        Err(refused) => vec![Err(refused)],
    };
    let plane = |client| Target { name: "plane".into(), client, plane: true };
    let planes = planes.into_iter().map(|client| client.map(plane));
    let agents = identity.agents.iter().map(|(node, address)| {
        Client::watcher(address, node.as_str(), &identity.tls).map(|client| Target {
            name: format!("agent {node}"),
            client,
            plane: false,
        })
    });
    for target in planes.chain(agents) {
        match target {
            Ok(target) => targets
                .push(Target { client: target.client.about(identity.cluster.as_ref()), ..target }),
            Err(refused) => {
                if events.send(Event::Failed(refused.to_string())).await.is_err() {
                    return;
                }
            }
        }
    }
    let mut retry = RETRY_MIN;
    let mut attempt = 0;
    let (mut view, mut delay) = (Picture::default(), Delay::default());
    'again: loop {
        let mut why = None;
        for target in &targets {
            attempt += 1;
            let connecting = Link::Connecting { target: target.name.clone(), attempt };
            if attempt > 1 && events.send(Event::Link(endpoint, connecting)).await.is_err() {
                return;
            }
            match watch(endpoint, target, &targets, (&mut view, &mut delay), &events).await {
                Ended::Gone => return,
                // The plane is back, or a working stream broke: start again with the plane.
                Ended::PlaneIsBack => {
                    (retry, attempt) = (RETRY_MIN, 0);
                    continue 'again;
                }
                Ended::Broke { worked, why: reason } => {
                    // Prefer the plane's error to an agent's.
                    why = match why {
                        Some(earlier) if target.plane => Some(format!("{earlier}; {reason}")),
                        earlier => earlier.or(Some(reason)),
                    };
                    if worked {
                        (retry, attempt) = (RETRY_MIN, 0);
                        break;
                    }
                }
            }
        }
        let why = why.unwrap_or_else(|| "no plane or agent to connect to".into());
        let wait = jittered(retry);
        let since = os::now();
        let retry_at = since + Span::from(wait);
        let lost = Link::Lost { why, attempt: attempt + 1, retry_at, since };
        if events.send(Event::Link(endpoint, lost)).await.is_err() {
            return;
        }
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = now.notified() => retry = RETRY_MIN,
        }
        retry = (retry * 2).min(RETRY_MAX);
    }
}

/// A random delay of up to `most`, so that consoles that lost the same plane do not all reconnect
/// at once.
fn jittered(most: Duration) -> Duration {
    let mut bytes = [0_u8; 4];
    // Without randomness, use the maximum delay.
    let part = getrandom::fill(&mut bytes).map_or(u32::MAX, |()| u32::from_le_bytes(bytes));
    most.mul_f64(f64::from(part) / f64::from(u32::MAX)).max(RETRY_MIN / 2)
}

enum Ended {
    /// The console exited.
    Gone,
    PlaneIsBack,
    Broke {
        worked: bool,
        why: String,
    },
}

async fn watch(
    endpoint: usize,
    target: &Target,
    targets: &[Target],
    (picture, delay): (&mut Picture, &mut Delay),
    events: &mpsc::Sender<Event>,
) -> Ended {
    let broke = |worked, why: String| Ended::Broke {
        worked,
        why: format!("{} at {}: {why}", target.name, target.client.address()),
    };
    let mut stub =
        ConsoleClient::new(target.client.channel()).max_decoding_message_size(DOCUMENT_BYTES_MAX);
    let answer = match tokio::time::timeout(
        FIRST_ANSWER,
        stub.watch(target.client.request(picture.resume())),
    )
    .await
    {
        Ok(Ok(answer)) => answer,
        Ok(Err(status)) => return broke(false, describe(&status)),
        Err(_) => return broke(false, "did not answer within 2 s".into()),
    };
    let may = answer.metadata().get(MAY).and_then(|may| may.to_str().ok());
    let may = Access::granted(may);
    if target.plane && events.send(Event::May(endpoint, may)).await.is_err() {
        return Ended::Gone;
    }
    if let Some(words) = answer.metadata().get(PERMISSIONS).and_then(|words| words.to_str().ok())
        && events.send(Event::Permissions(endpoint, words.to_owned())).await.is_err()
    {
        return Ended::Gone;
    }
    if answer.metadata().contains_key(AUDITOR) && events.send(Event::Auditor).await.is_err() {
        return Ended::Gone;
    }
    let answered = os::now();
    let mut stream = answer.into_inner();
    let live = Link::Live { target: target.name.clone(), plane: target.plane };
    if events.send(Event::Link(endpoint, live)).await.is_err() {
        return Ended::Gone;
    }
    let mut again =
        tokio::time::interval_at(Instant::now() + PLANE_RETRY_INTERVAL, PLANE_RETRY_INTERVAL);
    let mut reported = Instant::now();
    let (mut first, mut is_late, mut is_large) = (true, false, false);
    loop {
        tokio::select! {
            next = tokio::time::timeout_at(reported + SILENCE_MAX, stream.next()) => {
                let event = match next {
                    Err(_) => {
                        // Start the next attempt from a fresh snapshot, not from the backlog.
                        *picture = Picture::default();
                        let why = if is_late { "the connection is too slow" } else { "no data for 5 s" };
                        return broke(true, why.into());
                    }
                    Ok(None) => return broke(true, "closed the stream".into()),
                    Ok(Some(Err(status))) => return broke(true, describe(&status)),
                    Ok(Some(Ok(event))) => event,
                };
                // Only a snapshot resets the delay. Resumed changes date from while the console was
                // disconnected.
                if first && matches!(event.body, Some(Body::Snapshot(_))) {
                    *delay = Delay::since(answered);
                }
                let view = match read(picture, event, is_large).await {
                    Ok(view) => view,
                    Err(why) => return broke(true, why),
                };
                let late = delay.of(view.made, os::now());
                (is_late, is_large) = (late.is_some(), view.nodes.len() > INLINE_DECODE_NODES_MAX);
                if std::mem::take(&mut first) || !is_late {
                    reported = Instant::now();
                }
                let event = match late {
                    Some(late) => Event::Late(endpoint, view, late),
                    None => Event::View(endpoint, view),
                };
                if events.send(event).await.is_err() {
                    return Ended::Gone;
                }
            }
            _ = again.tick(), if !target.plane => {
                for plane in targets.iter().filter(|target| target.plane) {
                    let mut stub = ConsoleClient::new(plane.client.channel());
                    let probe = stub.watch(plane.client.request(Picture::default().resume()));
                    if matches!(tokio::time::timeout(Duration::from_millis(300), probe).await, Ok(Ok(_))) {
                        return Ended::PlaneIsBack;
                    }
                }
            }
            () = events.closed() => return Ended::Gone,
        }
    }
}

/// Applies an event to `status` and returns the new view. On error, `status` is left empty. A
/// large view is decoded on another thread so that keys stay responsive; a small one is not worth
/// the wake-up.
async fn read(
    status: &mut Picture,
    event: WatchEvent,
    is_large: bool,
) -> Result<Box<ClusterView>, String> {
    let mut taken = std::mem::take(status);
    let work = move || taken.take(event).map(|view| (taken, Box::new(view)));
    let view;
    (*status, view) = match is_large {
        true => tokio::task::spawn_blocking(work).await.map_err(|e| e.to_string())??,
        false => work()?,
    };
    Ok(view)
}

/// Fetches audit records older than those in the views.
pub(crate) async fn records(
    identity: Arc<Identity>,
    events: mpsc::Sender<Event>,
    cluster: ClusterId,
    (first, limit): (u64, usize),
) {
    let asked = async {
        let client = Client::of(&identity)?;
        client.call(&CallRequest::Audit { first, limit }).await
    };
    let records = match asked.await {
        Ok(CallReply::Audit { records, .. }) => Ok(records),
        Ok(CallReply::Refused(refused)) => Err(refused.to_string()),
        Ok(_) => Err("unexpected reply from the plane".into()),
        Err(refused) => Err(refused.to_string()),
    };
    // The console may have exited.
    let _ = events.send(Event::Records(cluster, records)).await;
}

fn describe(status: &tonic::Status) -> String {
    match not_connected(status) {
        Some(silent @ NotConnected::Silent) => silent.to_string(),
        Some(NotConnected::Failed(_) | NotConnected::Closed(_)) => "cannot be reached".into(),
        None if status.code() == tonic::Code::Unavailable => "cannot be reached".into(),
        None => status.message().to_owned(),
    }
}

/// Reports the plane's clusters every few seconds, so that one that is added appears.
pub(crate) async fn discover(identity: Identity, found: mpsc::Sender<(Identity, Vec<ClusterId>)>) {
    let Ok(client) = Client::of(&identity) else { return };
    loop {
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
        // A plane that does not answer is reported by its connections.
        let Ok(CallReply::Clusters(listed)) = client.call(&CallRequest::Clusters).await else {
            continue;
        };
        let ids = listed.into_iter().map(|listed| listed.cluster).collect();
        if found.send((identity.clone(), ids)).await.is_err() {
            return;
        }
    }
}
