//! Background tasks on a running primary: write proofs and checkpoints. A write proof can wait for
//! as long as a synchronous standby is unreachable, and a checkpoint can wait for a slow disk, so
//! both run in their own task while health checks continue.

use quorate_model::observation::{Checkpoint, ResourceFacts, Unproved, WriteProof};
use quorate_model::{Epoch, Span, Timestamp, WallTime};
use quorate_os as os;

/// A write proof in progress.
pub struct Proving {
    epoch: Epoch,
    asked: String,
    at: WallTime,
    task: tokio::task::JoinHandle<Result<Span, String>>,
}

impl Proving {
    /// Starts `write` for the request `asked`. Clears any earlier result, which must not count for
    /// this request.
    pub fn begin(
        facts: &mut ResourceFacts,
        epoch: Epoch,
        asked: String,
        write: impl Future<Output = Result<Span, String>> + Send + 'static,
    ) -> Self {
        (facts.proof, facts.unproved) = (None, None);
        Self { epoch, asked, at: os::wall(), task: os::tasks::spawn(write) }
    }

    /// Waits for the write and returns its duration or its error. Never completes if no proof is in
    /// progress.
    pub async fn end(proving: &mut Option<Self>) -> Result<Span, String> {
        match proving {
            Some(proving) => {
                (&mut proving.task).await.unwrap_or_else(|error| Err(error.to_string()))
            }
            None => std::future::pending().await,
        }
    }

    /// Records the result in `facts`.
    pub fn note(self, facts: &mut ResourceFacts, message: Result<Span, String>) {
        let Self { epoch, asked, at, .. } = self;
        match message {
            Ok(took) => facts.proof = Some(WriteProof { epoch, took, at, asked }),
            Err(why) => facts.unproved = Some(Unproved { asked, why, at }),
        }
    }
}

/// A checkpoint in progress, requested before a planned stop.
pub struct Checkpointing {
    began: Timestamp,
    task: tokio::task::JoinHandle<Result<(), String>>,
}

impl Checkpointing {
    /// Starts `write` and records in `facts` that the checkpoint is in progress.
    pub fn begin<E: std::fmt::Display + Send>(
        facts: &mut ResourceFacts,
        asked: String,
        write: impl Future<Output = Result<(), E>> + Send + 'static,
    ) -> Self {
        facts.checkpoint = Some(Checkpoint { asked, took: None, failed: String::new() });
        let write = async { write.await.map_err(|e| e.to_string()) };
        Self { began: os::now(), task: os::tasks::spawn(write) }
    }

    /// Waits for the checkpoint and returns its error, which is empty on success. Never completes
    /// if no checkpoint is in progress.
    pub async fn end(under_way: &mut Option<Self>) -> String {
        let Some(under_way) = under_way else { return std::future::pending().await };
        let ended = (&mut under_way.task).await.unwrap_or_else(|error| Err(error.to_string()));
        ended.err().unwrap_or_default()
    }

    /// Records the duration and any error in `facts`.
    pub fn note(self, facts: &mut ResourceFacts, failure: String) {
        if let Some(checkpoint) = &mut facts.checkpoint {
            (checkpoint.took, checkpoint.failed) = (Some(os::now().since(self.began)), failure);
        }
    }
}
