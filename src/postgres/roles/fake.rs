//! A server that only records the steps that it is asked to take, and fails those that a test names.

use quorate_adapter::{PeerReport, PeerReports};
use quorate_machine::Upstream;
use quorate_model::fixtures::report;
use quorate_model::{DataFound, Epoch, Lsn, Position, SyncSet, TimelineHistory, Timestamp};
use quorate_pgdata::control::Control;
use tokio::sync::watch;

use super::choice::Comparison;
use super::server::{FastShutdown, Former, Server};
use crate::failure::{Done, Failed, failed};
use crate::rebuild::state::Rebuilds;
use crate::replication::downstream::Downstream;
use crate::report::Report;

pub(super) const CLEAN: &str = "shut down";
pub(super) const CRASHED: &str = "in production";
pub(super) const STANDBY: &str = "shut down in recovery";

/// The steps that change the server's state or its data.
const CHANGES: &[&str] = &[
    "apply_settings",
    "apply_sync_set",
    "clone_from",
    "detach",
    "detach_while_starting",
    "end_recovery",
    "first_clone",
    "initialise",
    "kill",
    "note_promoted",
    "note_unarchived_wal",
    "prepare_promotion",
    "rewind",
    "run_crash_recovery",
    "save_diverged_wal",
    "save_rogue_wal",
    "shut_down_fast",
    "shut_down_immediately",
    "start",
    "start_detached",
    "stop_receiving_wal",
    "stop_rogue_primary",
    "stream_from",
    "verify_sync_set",
    "wait_for_data",
];

pub(super) fn history(timeline: u32, left: &[(u32, u64)]) -> TimelineHistory {
    TimelineHistory { timeline, left: left.iter().map(|(of, at)| (*of, Lsn(*at))).collect() }
}

pub(super) fn position(timeline: u32, lsn: u64) -> Position {
    Position { timeline, lsn: Lsn(lsn) }
}

pub(super) fn control(state: &str, timeline: u32, lsn: u64) -> Control {
    Control {
        state: state.into(),
        checkpoint: Position { timeline, lsn: Lsn(lsn) },
        redo: Lsn(lsn),
        segment_bytes: 16 << 20,
        system: String::new(),
        demands: [0; 5],
        awaits_backup_end: false,
        has_checksums: false,
        consistent: Position { timeline: 0, lsn: Lsn(0) },
    }
}

pub(super) struct Fake {
    /// Each of these steps fails whenever it is taken.
    pub fails: Vec<&'static str>,
    pub steps: Vec<&'static str>,
    /// The steps taken so far that could have failed, once each.
    pub fallible: Vec<&'static str>,
    pub runs: bool,
    pub is_in_recovery: bool,
    pub is_promoting: bool,
    pub expects_writes: bool,
    pub fast_shutdown: Option<FastShutdown>,
    /// Only SIGKILL ends it.
    pub has_stuck_process: bool,
    pub has_data: bool,
    pub data: DataFound,
    pub is_own_wal: bool,
    pub has_own_files: bool,
    /// The state and the checkpoint in the control file.
    pub state: &'static str,
    pub checkpoint: u64,
    pub wal_end: Position,
    pub timeline: u32,
    pub own_timeline: Option<u32>,
    /// The timeline that a promotion opens, at position 500.
    pub opens: u32,
    pub report: Report,
    pub rebuilds: Rebuilds,
    pub downstream: Downstream,
}

impl Fake {
    /// A standby on timeline 2, whose WAL ends at position 500.
    pub(super) fn stopped() -> Self {
        Self {
            fails: vec![],
            steps: vec![],
            fallible: vec![],
            runs: false,
            is_in_recovery: true,
            is_promoting: false,
            expects_writes: false,
            fast_shutdown: Some(FastShutdown::Complete),
            has_stuck_process: false,
            has_data: true,
            data: DataFound { history: Some(history(2, &[(1, 100)])), ..DataFound::default() },
            is_own_wal: true,
            has_own_files: false,
            state: STANDBY,
            checkpoint: 400,
            wal_end: position(2, 500),
            timeline: 2,
            own_timeline: None,
            opens: 3,
            report: Report::new(),
            rebuilds: Rebuilds::default(),
            downstream: Downstream::new(SyncSet::default(), watch::channel(PeerReports::new()).1),
        }
    }

    pub(super) fn with_damaged_peer(mut self, peer: &str) -> Self {
        let mut damaged = PeerReport::of(&report(peer), Timestamp(0), &"a".into());
        damaged.is_damaged = true;
        self.downstream.peer_receivers =
            watch::channel(PeerReports::from([(peer.into(), damaged)])).1;
        self
    }

    pub(super) fn changes(&self) -> Vec<&'static str> {
        self.steps.iter().copied().filter(|step| CHANGES.contains(step)).collect()
    }

    fn try_step(&mut self, step: &'static str) -> Done {
        self.steps.push(step);
        if !self.fallible.contains(&step) {
            self.fallible.push(step);
        }
        if self.fails.contains(&step) { failed(format!("{step} has failed")) } else { Ok(()) }
    }

    /// A step after which the data is a standby's at the switch point.
    fn rebuild(&mut self, step: &'static str) -> Done {
        self.try_step(step)?;
        self.has_data = true;
        self.is_own_wal = true;
        self.state = STANDBY;
        self.wal_end = position(2, 500);
        Ok(())
    }
}

impl Server for Fake {
    type Gone = ();
    type Poll = ();

    fn report(&mut self) -> &mut Report {
        &mut self.report
    }
    fn rebuilds(&mut self) -> &mut Rebuilds {
        &mut self.rebuilds
    }
    fn downstream(&mut self) -> &mut Downstream {
        &mut self.downstream
    }
    async fn send_report(&mut self) {}
    fn adopt(&mut self) -> bool {
        self.runs
    }
    fn is_gone(&self) -> bool {
        !self.runs
    }
    async fn start(&mut self, upstream: Option<&Upstream>) -> Done {
        self.try_step(if upstream.is_some() { "start" } else { "start_detached" })?;
        self.runs = true;
        Ok(())
    }
    async fn connect(&mut self) -> Done {
        self.try_step("connect")
    }
    async fn check_startup_stall(&mut self, _: Option<&Upstream>) -> Done {
        self.try_step("check_startup_stall")
    }
    async fn is_in_recovery(&mut self) -> Result<bool, Failed> {
        self.try_step("is_in_recovery").map(|()| self.is_in_recovery)
    }
    async fn timeline(&mut self) -> Result<u32, Failed> {
        self.try_step("timeline").map(|()| self.timeline)
    }
    fn expect_writes(&mut self, is_primary: bool) {
        self.expects_writes = is_primary;
    }
    async fn shut_down_fast(&mut self) -> Option<FastShutdown> {
        self.steps.push("shut_down_fast");
        self.fast_shutdown
    }
    async fn shut_down_immediately(&mut self) {
        self.steps.push("shut_down_immediately");
    }
    async fn prove_gone(&mut self) -> Option<Self::Gone> {
        (!self.has_stuck_process).then_some(())
    }
    fn note_shutdown(&mut self, _: &str, _: Self::Gone) {
        self.steps.push("note_shutdown");
        self.runs = false;
    }
    fn note_unarchived_wal(&mut self) {
        self.steps.push("note_unarchived_wal");
    }
    async fn kill(&mut self, _: &str) -> Done {
        self.try_step("kill")?;
        self.runs = false;
        Ok(())
    }
    async fn kill_if_data_dir_moved(&mut self) -> bool {
        false
    }
    async fn stop_rogue_primary(&mut self, _: &str) {
        self.steps.push("stop_rogue_primary");
        self.runs = false;
    }
    async fn stop_if_data_replaced(&mut self) -> Done {
        self.try_step("stop_if_data_replaced")
    }
    fn has_data(&self) -> bool {
        self.has_data
    }
    fn own_timeline(&self) -> Option<u32> {
        self.own_timeline
    }
    fn compared_with<'a>(&'a self, history: &'a TimelineHistory) -> Comparison<'a> {
        Comparison { data: &self.data, is_own_wal: self.is_own_wal, history }
    }
    async fn read_control(&mut self) -> Result<Control, Failed> {
        self.try_step("read_control").map(|()| control(self.state, 2, self.checkpoint))
    }
    fn newest_history(&self) -> Option<TimelineHistory> {
        None
    }
    fn history_of(&self, timeline: u32) -> TimelineHistory {
        history(timeline, &[(1, 100), (2, 500)])
    }
    async fn end_of_wal(&mut self, _: Position) -> Result<Option<Position>, Failed> {
        self.try_step("end_of_wal").map(|()| Some(self.wal_end))
    }
    fn refuse_foreign(&mut self, _: Option<&Upstream>) -> Done {
        self.try_step("refuse_foreign")
    }
    fn check_stopped_data(&mut self) -> Done {
        self.try_step("check_stopped_data")
    }
    fn require_volume(&mut self) -> Done {
        self.try_step("require_volume")
    }
    fn require_same_files(&mut self) -> Done {
        self.try_step("require_same_files")
    }
    async fn check_before_start(&mut self, _: Option<&Upstream>) -> Done {
        self.try_step("check_before_start")
    }
    fn wait_for_data(&mut self) {
        self.steps.push("wait_for_data");
    }
    fn apply_settings(&mut self, _: Option<&Upstream>) -> Done {
        self.try_step("apply_settings")
    }
    fn stop_receiving_wal(&mut self) -> Done {
        self.try_step("stop_receiving_wal")
    }
    async fn detach(&mut self) -> Done {
        self.try_step("detach")
    }
    async fn detach_while_starting(&mut self) -> Done {
        self.try_step("detach_while_starting")
    }
    async fn leave_unlogged(&mut self, _: &Upstream) -> Done {
        self.try_step("leave_unlogged")
    }
    async fn replay_local_wal(&mut self) -> Result<Position, Failed> {
        self.try_step("replay_local_wal").map(|()| self.wal_end)
    }
    async fn keep_backlog(&mut self, _: &TimelineHistory) {
        self.steps.push("keep_backlog");
    }
    async fn stream_from(&mut self, _: &Upstream) -> Done {
        self.try_step("stream_from")
    }
    async fn end_rewind(&mut self) -> Done {
        self.try_step("end_rewind")
    }
    fn is_rewinding(&self) -> bool {
        false
    }
    async fn carry_on_exchange(&mut self) -> Done {
        self.try_step("carry_on_exchange")
    }
    fn has_unfinished_rebuild(&self) -> bool {
        false
    }
    fn take_rebuild_request(&mut self, _: &Upstream) {
        self.steps.push("take_rebuild_request");
    }
    async fn initialise(&mut self) -> Done {
        self.rebuild("initialise")
    }
    async fn first_clone(&mut self, _: &Upstream) -> Done {
        self.rebuild("first_clone")
    }
    async fn require_same_system(&mut self, _: &Upstream, _: &Control) -> Done {
        self.try_step("require_same_system")
    }
    async fn checkpoint_upstream(&mut self, _: &Upstream) -> Done {
        self.try_step("checkpoint_upstream")
    }
    async fn end_leftovers(&mut self) -> Done {
        self.try_step("end_leftovers")
    }
    fn note_rebuilding(&mut self) {
        self.steps.push("note_rebuilding");
    }
    fn save_diverged_wal(&mut self, _: &TimelineHistory, _: &Control) -> Done {
        self.try_step("save_diverged_wal")
    }
    fn save_rogue_wal(&mut self, _: &Control) -> Done {
        self.try_step("save_rogue_wal")
    }
    fn is_own_wal(&mut self) -> bool {
        self.is_own_wal
    }
    async fn is_upstreams_wal(&mut self, _: &Upstream, _: Position, _: &Control) -> bool {
        false
    }
    async fn has_own_files(&mut self) -> Result<bool, Failed> {
        self.try_step("has_own_files").map(|()| self.has_own_files)
    }
    async fn run_crash_recovery(&mut self, _: &Control) -> Done {
        self.try_step("run_crash_recovery")
    }
    async fn yield_to_readers(&mut self, _: &Upstream) -> Done {
        self.try_step("yield_to_readers")
    }
    async fn rehearse_rewind(&mut self, _: &Upstream) -> Done {
        self.try_step("rehearse_rewind")
    }
    async fn rewind(&mut self, _: &Upstream) -> Done {
        self.rebuild("rewind")
    }
    async fn clone_from(&mut self, _: &Upstream) -> Done {
        self.rebuild("clone_from")
    }
    fn record_server(&mut self) -> Done {
        self.try_step("record_server")
    }
    fn set_promoting(&mut self, is_promoting: bool) {
        self.is_promoting = is_promoting;
    }
    async fn prepare_promotion(&mut self, _: Epoch) -> Done {
        self.try_step("prepare_promotion")
    }
    async fn apply_sync_set(
        &mut self,
        _: Epoch,
        _: &SyncSet,
        _: Former,
    ) -> Result<Timestamp, Failed> {
        self.try_step("apply_sync_set").map(|()| Timestamp(0))
    }
    async fn end_recovery(&mut self, _: Epoch, _: Timestamp) -> Done {
        self.try_step("end_recovery")?;
        self.is_in_recovery = false;
        self.timeline = self.opens;
        Ok(())
    }
    async fn poll_primary(&mut self) -> Result<Option<(u32, Self::Poll)>, Failed> {
        self.try_step("poll_primary")
            .map(|()| (!self.is_in_recovery).then_some((self.timeline, ())))
    }
    fn reported_wal_end(&self) -> Option<Position> {
        Some(self.wal_end)
    }
    async fn note_promoted(&mut self, _: &Self::Poll, _: Former) {
        self.steps.push("note_promoted");
    }
    async fn verify_sync_set(&mut self, _: &SyncSet) -> Done {
        self.try_step("verify_sync_set")
    }
}
