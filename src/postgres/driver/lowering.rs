//! Promotes through a restart, so that lowered limits apply.

use quorate_model::Epoch;
use quorate_os as os;
use quorate_pgdata::wal;
use rustix::process::Signal;

use super::Driver;
use crate::failure::{Done, failed};
use crate::lifecycle::lowering::{PROMOTE_MAX, is_guarded};
use crate::lifecycle::start::Queries;
use crate::lifecycle::stop;
use crate::roles;

impl Driver {
    /// Returns once the server is a primary with the lower values.
    pub(super) async fn restart_and_promote(&mut self, epoch: Epoch, lowered: &[&str]) -> Done {
        tracing::info!("restarting before the promotion, to lower {}", lowered.join(", "));
        let before = self.report.resource.clone();
        roles::stop::gracefully(self).await?;
        self.downstream.slots.hold_consumers(&self.setup, &self.downstream.sync);
        let pid = self.launch(None, Queries::AfterPromotion { lowered }).await?;
        // The WAL is unchanged, and so is what the voters were told about it.
        self.report.resource.position = before.position;
        self.report.resource.durability_warning = before.durability_warning;
        self.report.resource.excluded = before.excluded;
        let data_dir = self.setup.config.data_dir.clone();
        let until = os::now() + PROMOTE_MAX;
        // From then on it has chosen its timeline, which a placeholder would mislead.
        let recovers =
            |lock: String| lock.lines().nth(7).is_some_and(|status| status.trim() == "standby");
        while !os::read_text(data_dir.join("postmaster.pid")).is_ok_and(recovers) {
            self.server.pause_while_running(&self.setup, until).await?;
        }
        self.stop_if_data_replaced().await?;
        stop::record_server(&self.setup)?;
        wal::place_timelines(&data_dir, wal::newest_timeline(&data_dir).unwrap_or(0), epoch.0)?;
        let state_dir = self.setup.state_dir.clone();
        if !tokio::task::spawn_blocking(move || is_guarded(&state_dir)).await? {
            return failed("the guard's deadline passed while the server restarted");
        }
        // As `pg_ctl promote` does. A later server removes the file when it starts.
        std::fs::write(data_dir.join("promote"), "")?;
        os::signal(pid, Signal::USR1);
        while self.connection.session().await.is_err() {
            self.server.pause_while_running(&self.setup, until).await?;
        }
        Ok(())
    }
}
