//! Keeps the reads of queries and logs in the state directory, and sends them to each plane.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_model::inspection::Inquiry;
use quorate_model::reads::Reads;
use quorate_os as os;
use quorate_wire as wire;
use quorate_wire::proto::Envelope;
use tokio::sync::{mpsc, watch};

const FILE: &str = "reads.json";
/// The logs of a host with a full or hung disk must stay readable. The read is then kept in memory.
const SAVE_MAX: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct ReadLog {
    reads: watch::Sender<Reads>,
    file: Arc<Mutex<PathBuf>>,
}

impl ReadLog {
    pub(super) fn open(state_dir: &Path) -> Self {
        let file = state_dir.join(FILE);
        let saved = quorate_config::read_state(&file).unwrap_or_else(|problem| {
            tracing::error!("{problem}; it is kept as {FILE}.damaged");
            let _ = std::fs::rename(&file, file.with_extension("json.damaged"));
            None
        });
        Self { reads: watch::Sender::new(saved.unwrap_or_default()), file: Arc::new(file.into()) }
    }

    pub(super) async fn note(&self, who: &str, inquiry: &Inquiry) {
        if !self.reads.send_if_modified(|reads| reads.note(who, inquiry, os::wall())) {
            return;
        }
        let Self { reads, file } = self.clone();
        let save = tokio::task::spawn_blocking(move || {
            let file = file.lock().unwrap_or_else(PoisonError::into_inner);
            let text = serde_json::to_vec(&*reads.borrow()).unwrap_or_default();
            if let Err(error) = os::write_durably(&file, text) {
                tracing::error!("cannot write {}: {error}", file.display());
            }
        });
        let _ = tokio::time::timeout(SAVE_MAX, save).await;
    }

    /// Sends all reads now, and again after each new one.
    pub(super) async fn report(self, plane: mpsc::Sender<Envelope>) {
        let mut changes = self.reads.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let reads = changes.borrow_and_update().clone();
            if reads != Reads::default() {
                let _ = plane.send(wire::seal(wire::READS, &reads)).await;
            }
        }
    }
}
