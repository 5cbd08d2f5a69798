//! The watch stream: a snapshot of the cluster view, then numbered patches. A client can resume
//! while the server still has the patches that it missed.
//!
//! A console uses the listed permissions only to choose what to offer, and assumes all of them if the
//! header is missing. The plane still checks every request.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_model::view::ClusterView;
use tokio::sync::watch;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;

use crate::proto::watch_event::Body;
use crate::proto::{WatchEvent, WatchRequest};
use crate::{from_json, program, unreadable};

/// The metadata key in a watch response that lists the caller's permissions.
pub const MAY: &str = "quorate-may";
/// The response header that lists the user's permissions, separated by commas.
pub const PERMISSIONS: &str = "quorate-permissions";
/// The metadata key that is present if the user is an auditor who can only read.
pub const AUDITOR: &str = "quorate-auditor";

/// The most patches kept for clients that reconnect.
pub(crate) const REMEMBERED_MAX: usize = 256;
/// A client that is more events behind than this gets a new snapshot.
const BEHIND_MAX: usize = 64;

/// The server side: publishes views, and sends the differences to clients.
#[derive(Clone, Debug)]
pub struct Feed {
    shared: Arc<Mutex<Shared>>,
    newest: watch::Sender<u64>,
}

#[derive(Debug)]
struct Shared {
    stream_id: String,
    sequence: u64,
    view: serde_json::Value,
    patches: VecDeque<(u64, Vec<u8>)>,
}

impl Feed {
    /// A feed that starts with `view`. `stream_id` must change whenever the server restarts.
    pub fn new(stream_id: String, view: &ClusterView) -> Self {
        Self::starting_with(stream_id, serde_json::to_value(view).unwrap_or_default())
    }

    /// A feed that takes no memory yet. A view must be published before its first stream begins.
    pub fn empty(stream_id: String) -> Self {
        Self::starting_with(stream_id, serde_json::Value::Null)
    }

    fn starting_with(stream_id: String, view: serde_json::Value) -> Self {
        let shared = Shared { stream_id, sequence: 1, view, patches: VecDeque::new() };
        Self { shared: Arc::new(Mutex::new(shared)), newest: watch::Sender::new(1) }
    }

    /// Whether any client is watching.
    pub fn is_watched(&self) -> bool {
        self.newest.receiver_count() > 0
    }

    /// Publishes a new view. Nothing is sent if it is unchanged.
    pub fn publish(&self, view: &ClusterView) {
        let value = serde_json::to_value(view).unwrap_or_default();
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let patch = json_patch::diff(&shared.view, &value);
        if patch.0.is_empty() {
            return;
        }
        shared.sequence += 1;
        let sequence = shared.sequence;
        shared.patches.push_back((sequence, serde_json::to_vec(&patch).unwrap_or_default()));
        if shared.patches.len() > REMEMBERED_MAX {
            shared.patches.pop_front();
        }
        shared.view = value;
        drop(shared);
        self.newest.send_replace(sequence);
    }

    /// The events after `seen`: the patches, or a snapshot if too many were missed.
    fn behind(shared: &Mutex<Shared>, seen: u64) -> Vec<WatchEvent> {
        let shared = shared.lock().unwrap_or_else(PoisonError::into_inner);
        let event = |sequence, body| WatchEvent {
            stream_id: shared.stream_id.clone(),
            sequence,
            body: Some(body),
            program: program().into(),
        };
        if seen == shared.sequence {
            return vec![];
        }
        let oldest = shared.patches.front().map_or(u64::MAX, |(s, _)| *s);
        let known = seen > 0 && seen < shared.sequence && seen + 1 >= oldest;
        if known && usize::try_from(shared.sequence - seen).is_ok_and(|n| n <= BEHIND_MAX) {
            return shared
                .patches
                .iter()
                .filter(|(s, _)| *s > seen)
                .map(|(s, p)| event(*s, Body::Patch(p.clone())))
                .collect();
        }
        vec![event(
            shared.sequence,
            Body::Snapshot(serde_json::to_vec(&shared.view).unwrap_or_default()),
        )]
    }

    /// The event stream for one client. It ends when the feed is dropped.
    pub fn stream(&self, request: &WatchRequest) -> EventStream {
        let (sender, receiver) = tokio::sync::mpsc::channel(BEHIND_MAX);
        let is_same_stream = self.shared.lock().unwrap_or_else(PoisonError::into_inner).stream_id
            == request.stream_id;
        let mut seen = if is_same_stream { request.sequence } else { 0 };
        let shared = Arc::clone(&self.shared);
        let mut newest = self.newest.subscribe();
        quorate_os::tasks::spawn(async move {
            loop {
                for event in Self::behind(&shared, seen) {
                    seen = event.sequence;
                    if sender.send(Ok(event)).await.is_err() {
                        return;
                    }
                }
                tokio::select! {
                    changed = newest.changed() => if changed.is_err() { return },
                    () = sender.closed() => return,
                }
            }
        });
        Box::pin(ReceiverStream::new(receiver))
    }
}

/// What the generated service returns.
pub type EventStream = Pin<Box<dyn Stream<Item = Result<WatchEvent, tonic::Status>> + Send>>;

/// The client side: rebuilds the view from a snapshot and patches.
#[derive(Debug, Default)]
pub struct Picture {
    stream_id: String,
    sequence: u64,
    value: serde_json::Value,
}

impl Picture {
    /// The request that resumes the stream after the last applied event.
    pub fn resume(&self) -> WatchRequest {
        WatchRequest { stream_id: self.stream_id.clone(), sequence: self.sequence }
    }

    /// Applies one event and returns the updated view.
    ///
    /// # Errors
    /// If the event is unreadable or out of sequence. The caller must then start a new watch.
    pub fn take(&mut self, event: WatchEvent) -> Result<ClusterView, String> {
        match event.body {
            Some(Body::Snapshot(body)) => {
                self.value = from_json(&body).map_err(|e| format!("unreadable snapshot: {e}"))?
            }
            Some(Body::Patch(body)) => {
                if event.stream_id != self.stream_id || event.sequence != self.sequence + 1 {
                    return Err(format!(
                        "event {} does not follow {}",
                        event.sequence, self.sequence
                    ));
                }
                let patch: json_patch::Patch =
                    from_json(&body).map_err(|e| format!("unreadable change: {e}"))?;
                json_patch::patch(&mut self.value, &patch)
                    .map_err(|e| format!("change does not apply: {e}"))?;
            }
            None => return Err("empty event".into()),
        }
        self.stream_id = event.stream_id;
        self.sequence = event.sequence;
        from_json(&serde_json::to_vec(&self.value).unwrap_or_default())
            .map_err(|e| unreadable("status", &event.program, &e))
    }
}
