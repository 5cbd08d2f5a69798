//! Appends a former primary's last WAL before a promotion.

use quorate_adapter::last_wal::LastWal;
use quorate_model::size::Size;

use super::Driver;
use crate::failure::Failed;
use crate::replication::last_wal::append;

impl Driver {
    /// Lets a standby that does not stream replay what its claim waits for.
    pub(super) async fn append_needed_wal(&mut self) {
        let LastWal::Fetched(fetched) = self.last_wal.borrow().clone() else { return };
        if let Some(end) = self.report.resource.position
            && fetched.is_needed
            && self.report.facts.receiving_from.is_none()
        {
            let data_dir = self.setup.config.data_dir.clone();
            // After a failure, the claim gives up, and the former primary resumes.
            let added = tokio::task::spawn_blocking(move || append(&data_dir, end, &fetched)).await;
            if let Ok(Err(why)) = added {
                tracing::debug!("cannot append the former primary's last WAL: {why}");
            }
        }
    }

    /// Runs just before the promotion. A failure leaves that WAL on the former primary, which saves it as diverged.
    pub(super) async fn append_last_wal(&mut self) -> Result<(), Failed> {
        let arrived = self.last_wal.wait_for(|wal| !matches!(wal, LastWal::Fetching)).await;
        let Ok(LastWal::Fetched(fetched)) = arrived.map(|wal| wal.clone()) else { return Ok(()) };
        let Some(end) = self.report.resource.position else { return Ok(()) };
        let data_dir = self.setup.config.data_dir.clone();
        let (from, failure) = (fetched.from.clone(), fetched.failure.clone());
        let added = tokio::task::spawn_blocking(move || append(&data_dir, end, &fetched)).await?;
        if let Ok(bytes @ 1..) = added {
            tracing::info!("fetched the last {} of WAL from {from}", Size(bytes));
        }
        if let Some(why) = added.err().map(|error| error.to_string()).or(failure) {
            self.report.note_found(
                format!("cannot fetch all of the last WAL from {from}: {why}"),
                format!("any asynchronous commits in the rest stay on {from}, as diverged WAL"),
            );
        }
        Ok(())
    }
}
