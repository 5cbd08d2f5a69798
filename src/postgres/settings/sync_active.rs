//! Tracks whether synchronous replication is really active.
//!
//! A committing session checks a flag in shared memory that only the checkpointer sets (PostgreSQL,
//! `SyncRepUpdateSyncStandbysDefined`). The checkpointer does not process a reload while it syncs
//! files or runs an immediate checkpoint. A server that had no synchronous set can therefore show
//! one for minutes while its commits do not wait.
//!
//! A checkpoint requested by a new session starts after all earlier reloads, so commits wait once
//! it has completed. Changing from one non-empty set to another does not affect the flag.

use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql::QueryError;

/// The delay before a failed checkpoint is retried.
const RETRY_INTERVAL: Span = Span::secs(10);

#[derive(Debug, Default)]
pub(crate) struct SyncActivation {
    /// The server had no synchronous set, and no checkpoint requested since then has completed.
    open: bool,
    checkpoint: Option<tokio::task::JoinHandle<Result<(), QueryError>>>,
    tried: Timestamp,
}

impl SyncActivation {
    /// Restores the state saved by an earlier agent process.
    pub(crate) fn recalled(open: bool) -> Self {
        Self { open, ..Self::default() }
    }

    /// Whether commits might not wait for any standby, regardless of the setting.
    pub(crate) fn is_open(&self) -> bool {
        self.open
    }

    /// Resets the state for a server start. `named` is whether it starts with a synchronous set.
    pub(crate) fn starts(&mut self, named: bool) {
        *self = Self::recalled(!named);
    }

    /// Processes one poll. `named` is whether a synchronous set is configured. If the set might not
    /// be active yet, starts `checkpoint` to activate it.
    pub(crate) async fn see(
        &mut self,
        named: bool,
        checkpoint: impl Future<Output = Result<(), QueryError>> + Send + 'static,
    ) {
        if !named {
            // A checkpoint already in progress proves nothing about a set configured later.
            *self = Self { open: true, ..Self::default() };
            return;
        }
        if !self.open {
            return;
        }
        match &mut self.checkpoint {
            Some(task) if task.is_finished() => {
                let ended = task.await;
                self.open = !matches!(ended, Ok(Ok(())));
                self.checkpoint = None;
            }
            None if self.tried == Timestamp(0) || os::now().since(self.tried) >= RETRY_INTERVAL => {
                self.tried = os::now();
                self.checkpoint = Some(os::tasks::spawn(checkpoint));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn enabling_synchronous_replication_waits_for_its_own_checkpoint() {
        let mut taken_up = SyncActivation::default();
        let (asked, ends) = tokio::sync::oneshot::channel::<()>();
        let ended = |ends: tokio::sync::oneshot::Receiver<()>| async {
            ends.await.map_err(|e| QueryError::Failed(e.to_string()))
        };
        taken_up.see(true, async { panic!("nothing was open") }).await;
        assert!(!taken_up.is_open());
        taken_up.see(false, async { panic!("no standby is listed") }).await;
        taken_up.see(true, ended(ends)).await;
        tokio::task::yield_now().await;
        taken_up.see(true, async { panic!("one at a time") }).await;
        assert!(taken_up.is_open(), "it is under way");
        asked.send(()).unwrap();
        while taken_up.is_open() {
            taken_up.see(true, async { panic!("one at a time") }).await;
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_failed_or_earlier_checkpoint_proves_nothing() {
        let mut taken_up = SyncActivation::recalled(true);
        taken_up.see(true, async { Err(QueryError::Failed("no".into())) }).await;
        for _ in 0..8 {
            taken_up.see(true, async { panic!("not before a pause") }).await;
            tokio::task::yield_now().await;
        }
        assert!(taken_up.is_open());
        let mut taken_up = SyncActivation::recalled(true);
        taken_up.see(true, async { Ok(()) }).await;
        taken_up.see(false, async { Ok(()) }).await;
        tokio::task::yield_now().await;
        taken_up.see(true, std::future::pending()).await;
        assert!(taken_up.is_open(), "the set was gone in between");
        taken_up.starts(true);
        assert!(!taken_up.is_open());
    }
}
