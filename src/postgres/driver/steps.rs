//! The steps of `roles`, on the real server. The longer ones are methods of the driver in the files beside this one.

use quorate_fencing::managed_server::Stopped;
use quorate_machine::Upstream;
use quorate_model::observation::ResourceState;
use quorate_model::{Epoch, Position, SyncSet, TimelineHistory, Timestamp};
use quorate_pgclient::sql::{self, PrimaryPoll, ServerPoll};
use quorate_pgdata::control::Control;
use quorate_pgdata::{directory, wal, wal_records};

use super::Driver;
use crate::failure::{Done, Failed};
use crate::lifecycle::{data_identity, stop};
use crate::rebuild::state::Rebuilds;
use crate::rebuild::{destinations, diverged_wal, owners_files, unfinished};
use crate::replication::downstream::Downstream;
use crate::report::Report;
use crate::roles::choice::Comparison;
use crate::roles::server::{FastShutdown, Former, Server};
use crate::unlogged::keep;

impl Server for Driver {
    type Gone = Stopped;
    type Poll = PrimaryPoll;

    fn report(&mut self) -> &mut Report {
        &mut self.report
    }
    fn rebuilds(&mut self) -> &mut Rebuilds {
        &mut self.rebuilds
    }
    fn downstream(&mut self) -> &mut Downstream {
        &mut self.downstream
    }
    async fn send_report(&mut self) {
        Driver::send_report(self).await;
    }
    fn adopt(&mut self) -> bool {
        Driver::adopt(self)
    }
    fn is_gone(&self) -> bool {
        self.setup.managed_server.is_gone().is_some()
    }
    async fn start(&mut self, upstream: Option<&Upstream>) -> Done {
        Driver::start(self, upstream).await
    }
    async fn connect(&mut self) -> Done {
        self.connection.session().await?;
        self.server.starting.reset_stall_timer();
        Ok(())
    }
    async fn check_startup_stall(&mut self, upstream: Option<&Upstream>) -> Done {
        Driver::check_startup_stall(self, upstream).await
    }
    async fn is_in_recovery(&mut self) -> Result<bool, Failed> {
        Ok(self
            .connection
            .session()
            .await?
            .query_one("SELECT pg_is_in_recovery()", &[])
            .await?
            .get(0))
    }
    async fn timeline(&mut self) -> Result<u32, Failed> {
        Ok(sql::timeline(self.connection.session().await?).await?)
    }
    fn expect_writes(&mut self, is_primary: bool) {
        self.checks.liveness.expect_writes(is_primary);
    }
    async fn shut_down_fast(&mut self) -> Option<FastShutdown> {
        Driver::shut_down_fast(self).await
    }
    async fn shut_down_immediately(&mut self) {
        Driver::shut_down_immediately(self).await;
    }
    async fn prove_gone(&mut self) -> Option<Self::Gone> {
        Driver::prove_gone(self).await
    }
    fn note_shutdown(&mut self, how: &str, gone: Self::Gone) {
        Driver::note_shutdown(self, how, gone);
    }
    fn note_unarchived_wal(&mut self) {
        Driver::note_unarchived_wal(self);
    }
    async fn kill(&mut self, why: &str) -> Done {
        Driver::kill(self, why).await
    }
    async fn kill_if_data_dir_moved(&mut self) -> bool {
        Driver::kill_if_data_dir_moved(self).await
    }
    async fn stop_rogue_primary(&mut self, why: &str) {
        Driver::stop_rogue_primary(self, why).await;
    }
    async fn stop_if_data_replaced(&mut self) -> Done {
        Driver::stop_if_data_replaced(self).await
    }
    fn has_data(&self) -> bool {
        directory::has_data(&self.setup.config.data_dir)
    }
    fn own_timeline(&self) -> Option<u32> {
        self.data.expected.borrow().own
    }
    fn compared_with<'a>(&'a self, history: &'a TimelineHistory) -> Comparison<'a> {
        self.data.compared_with(&self.report, history)
    }
    async fn read_control(&mut self) -> Result<Control, Failed> {
        Ok(Control::read(&self.setup.programs, &self.setup.config.data_dir).await?)
    }
    fn newest_history(&self) -> Option<TimelineHistory> {
        wal::newest_history(&self.setup.config.data_dir)
    }
    fn history_of(&self, timeline: u32) -> TimelineHistory {
        wal::history(&self.setup.config.data_dir, timeline)
    }
    async fn end_of_wal(&mut self, record: Position) -> Result<Option<Position>, Failed> {
        let data_dir = self.setup.config.data_dir.clone();
        Ok(tokio::task::spawn_blocking(move || wal_records::end_of_wal(&data_dir, record)).await?)
    }
    fn refuse_foreign(&mut self, upstream: Option<&Upstream>) -> Done {
        Driver::refuse_foreign(self, upstream)
    }
    fn check_stopped_data(&mut self) -> Done {
        // Without the programs of that version, the start fails and says so.
        if let Some(major) = directory::data_major(&self.setup.config.data_dir)
            && major != self.setup.programs.major
            && self.use_version(major).is_ok()
        {
            self.note_rebuilt()?;
        }
        data_identity::require_tablespaces(&self.setup)
    }
    fn require_volume(&mut self) -> Done {
        data_identity::require_volume(&self.setup)
    }
    fn require_same_files(&mut self) -> Done {
        self.data.require_same_files(&self.setup.config.data_dir)
    }
    async fn check_before_start(&mut self, upstream: Option<&Upstream>) -> Done {
        Driver::check_before_start(self, upstream).await
    }
    fn wait_for_data(&mut self) {
        Driver::wait_for_data(self);
    }
    fn apply_settings(&mut self, upstream: Option<&Upstream>) -> Done {
        Driver::apply_settings(self, upstream)
    }
    fn stop_receiving_wal(&mut self) -> Done {
        Driver::stop_receiving_wal(self).map(drop)
    }
    async fn detach(&mut self) -> Done {
        self.cut().await
    }
    async fn detach_while_starting(&mut self) -> Done {
        Driver::detach_while_starting(self).await
    }
    async fn leave_unlogged(&mut self, upstream: &Upstream) -> Done {
        keep::disarm(&self.setup.config.data_dir)?;
        if upstream.history.is_some() {
            self.give_up_unlogged(upstream).await?;
        }
        Ok(())
    }
    async fn replay_local_wal(&mut self) -> Result<Position, Failed> {
        if self.archiving.archive.close(&self.setup)? {
            self.apply_settings(None)?;
        }
        let end = self.wait_for_wal_end().await?;
        self.archiving.archive.note_replayed(&self.setup);
        Ok(end)
    }
    async fn keep_backlog(&mut self, history: &TimelineHistory) {
        Driver::keep_backlog(self, history).await;
    }
    async fn stream_from(&mut self, upstream: &Upstream) -> Done {
        Driver::stream_from(self, upstream).await
    }
    async fn end_rewind(&mut self) -> Done {
        Driver::end_rewind(self).await
    }
    fn is_rewinding(&self) -> bool {
        self.rebuilds.rewinding.is_some()
    }
    async fn carry_on_exchange(&mut self) -> Done {
        Driver::carry_on_exchange(self).await
    }
    fn has_unfinished_rebuild(&self) -> bool {
        unfinished::is_here(&self.setup)
    }
    fn take_rebuild_request(&mut self, upstream: &Upstream) {
        self.rebuilds.take_request(&self.setup, &self.report, &self.data, upstream);
    }
    async fn initialise(&mut self) -> Done {
        self.init().await
    }
    async fn first_clone(&mut self, upstream: &Upstream) -> Done {
        Driver::first_clone(self, upstream).await
    }
    async fn require_same_system(&mut self, upstream: &Upstream, control: &Control) -> Done {
        self.source(upstream).same_system(control).await
    }
    async fn checkpoint_upstream(&mut self, upstream: &Upstream) -> Done {
        self.source(upstream).checkpoint_at().await
    }
    async fn end_leftovers(&mut self) -> Done {
        self.setup.programs.end_leftovers().await.map_err(Failed::new)
    }
    fn note_rebuilding(&mut self) {
        self.state(ResourceState::Rebuilding);
    }
    fn save_diverged_wal(&mut self, history: &TimelineHistory, control: &Control) -> Done {
        self.data.identify(&self.setup, &mut self.report);
        diverged_wal::save(&self.setup, &mut self.report, history, control)
    }
    fn save_rogue_wal(&mut self, control: &Control) -> Done {
        diverged_wal::save_rogue(&self.setup, &mut self.report, control)
    }
    fn is_own_wal(&mut self) -> bool {
        !self.data.fingerprints.unknown && self.data.is_known_wal(&self.setup)
    }
    async fn is_upstreams_wal(
        &mut self,
        upstream: &Upstream,
        end: Position,
        control: &Control,
    ) -> bool {
        wal::newest_timeline(&self.setup.config.data_dir) == Some(end.timeline)
            && self.source(upstream).has_same_wal(end, control.segment_bytes).await
    }
    async fn has_own_files(&mut self) -> Result<bool, Failed> {
        Ok(destinations::would_lose_by_a_rewind(&self.setup.config.data_dir)
            || !owners_files::allow_a_rewind(&self.setup).await?)
    }
    async fn run_crash_recovery(&mut self, control: &Control) -> Done {
        Driver::run_crash_recovery(self, control).await
    }
    async fn yield_to_readers(&mut self, upstream: &Upstream) -> Done {
        Driver::yield_to_readers(self, upstream).await
    }
    async fn rehearse_rewind(&mut self, upstream: &Upstream) -> Done {
        self.try_rewind(upstream).await
    }
    async fn rewind(&mut self, upstream: &Upstream) -> Done {
        self.rewind_to(upstream).await
    }
    async fn clone_from(&mut self, upstream: &Upstream) -> Done {
        Driver::clone_from(self, upstream).await
    }
    fn record_server(&mut self) -> Done {
        stop::record_server(&self.setup)
    }
    fn set_promoting(&mut self, is_promoting: bool) {
        self.server.promoting = is_promoting;
    }
    async fn prepare_promotion(&mut self, epoch: Epoch) -> Done {
        Driver::prepare_promotion(self, epoch).await
    }
    async fn apply_sync_set(
        &mut self,
        epoch: Epoch,
        before: &SyncSet,
        former: Former,
    ) -> Result<Timestamp, Failed> {
        Driver::apply_sync_set(self, epoch, before, former).await
    }
    async fn end_recovery(&mut self, epoch: Epoch, until: Timestamp) -> Done {
        Driver::end_recovery(self, epoch, until).await
    }
    async fn poll_primary(&mut self) -> Result<Option<(u32, Self::Poll)>, Failed> {
        Ok(match sql::poll_role(self.connection.session().await?).await? {
            ServerPoll::Primary(poll) => Some((poll.timeline, poll)),
            ServerPoll::Standby(_) => None,
        })
    }
    fn reported_wal_end(&self) -> Option<Position> {
        self.data.fingerprints.ends
    }
    async fn note_promoted(&mut self, poll: &Self::Poll, former: Former) {
        Driver::note_promoted(self, poll, former).await;
    }
    async fn verify_sync_set(&mut self, sync: &SyncSet) -> Done {
        Driver::verify_sync_set(self, sync).await
    }
}
