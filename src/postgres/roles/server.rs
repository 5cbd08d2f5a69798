//! The seam between the decisions of `roles` and the real server.

use quorate_machine::Upstream;
use quorate_model::{Epoch, Position, SyncSet, TimelineHistory, Timestamp};
use quorate_pgdata::control::Control;

use super::choice::Comparison;
use crate::failure::{Done, Failed};
use crate::rebuild::state::Rebuilds;
use crate::replication::downstream::Downstream;
use crate::report::Report;

/// How far a successful attempt has got.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reached {
    Goal,
    /// The next attempt starts the rebuilt server.
    Rebuilt,
}

/// How a fast shutdown has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FastShutdown {
    Complete,
    TimedOut,
    /// Only `archive_command` holds it up. All WAL is on disk and on the standbys.
    WaitsForArchiver,
}

/// What the server was when it was told to be primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Former {
    Standby,
    Primary,
}

/// The steps that can be taken with the local server and its data. A step decides nothing about the next one.
pub(crate) trait Server {
    /// The evidence that no process is left.
    type Gone;
    /// What a poll of a primary has read.
    type Poll;

    fn report(&mut self) -> &mut Report;
    fn rebuilds(&mut self) -> &mut Rebuilds;
    fn downstream(&mut self) -> &mut Downstream;
    /// Sends the report to the agent.
    async fn send_report(&mut self);

    // The process.

    /// Whether this agent's server runs. It is watched from then on.
    fn adopt(&mut self) -> bool;
    fn is_gone(&self) -> bool;
    /// Starts the server as a standby, and waits until it accepts connections.
    async fn start(&mut self, upstream: Option<&Upstream>) -> Done;
    async fn connect(&mut self) -> Done;
    /// Fails if a server that accepts no connections has stopped making progress.
    async fn check_startup_stall(&mut self, upstream: Option<&Upstream>) -> Done;
    async fn is_in_recovery(&mut self) -> Result<bool, Failed>;
    async fn timeline(&mut self) -> Result<u32, Failed>;
    /// Tells the health checks whether the server should accept writes.
    fn expect_writes(&mut self, is_primary: bool);

    // Stopping.

    /// `None` if the server had exited before it could be told to.
    async fn shut_down_fast(&mut self) -> Option<FastShutdown>;
    async fn shut_down_immediately(&mut self);
    async fn prove_gone(&mut self) -> Option<Self::Gone>;
    /// Records a shutdown, and the end of the WAL if it was clean.
    fn note_shutdown(&mut self, how: &str, gone: Self::Gone);
    fn note_unarchived_wal(&mut self);
    /// Kills every process, and records the evidence.
    async fn kill(&mut self, why: &str) -> Done;
    /// Whether it had to be killed.
    async fn kill_if_data_dir_moved(&mut self) -> bool;
    /// Also marks the data, so that it never follows without a rebuild.
    async fn stop_rogue_primary(&mut self, why: &str);
    async fn stop_if_data_replaced(&mut self) -> Done;

    // The data.

    fn has_data(&self) -> bool;
    /// The timeline that this node has opened as primary, according to its voter.
    fn own_timeline(&self) -> Option<u32>;
    fn compared_with<'a>(&'a self, history: &'a TimelineHistory) -> Comparison<'a>;
    async fn read_control(&mut self) -> Result<Control, Failed>;
    fn newest_history(&self) -> Option<TimelineHistory>;
    fn history_of(&self, timeline: u32) -> TimelineHistory;
    /// Reads the stopped server's WAL from `record` to its end.
    async fn end_of_wal(&mut self, record: Position) -> Result<Option<Position>, Failed>;
    /// Fails if the data belongs to another cluster.
    fn refuse_foreign(&mut self, upstream: Option<&Upstream>) -> Done;
    /// Finds the programs for the data's version, and fails if a tablespace is missing.
    fn check_stopped_data(&mut self) -> Done;
    /// Fails if an empty data directory is only the mount point of a missing volume.
    fn require_volume(&mut self) -> Done;
    /// Fails if the files were exchanged since they were checked.
    fn require_same_files(&mut self) -> Done;
    /// Stops a server that another program has started, and checks what it may have done to the data.
    async fn check_before_start(&mut self, upstream: Option<&Upstream>) -> Done;
    fn wait_for_data(&mut self);

    // Following.

    fn apply_settings(&mut self, upstream: Option<&Upstream>) -> Done;
    /// Tells the server to receive no more WAL, without waiting for that.
    fn stop_receiving_wal(&mut self) -> Done;
    /// The same, and waits until the end of the WAL is known.
    async fn detach(&mut self) -> Done;
    async fn detach_while_starting(&mut self) -> Done;
    /// Ends what was prepared for a promotion, and gives up the unlogged tables once `upstream` is primary.
    async fn leave_unlogged(&mut self, upstream: &Upstream) -> Done;
    /// The end of the local WAL, once the server has replayed it.
    async fn replay_local_wal(&mut self) -> Result<Position, Failed>;
    /// Saves the WAL that this node has not archived, before following could remove it.
    async fn keep_backlog(&mut self, history: &TimelineHistory);
    /// Streams under this node's name, and so acknowledges commits.
    async fn stream_from(&mut self, upstream: &Upstream) -> Done;

    // Rebuilding.

    /// Waits for a rewind that an earlier goal has started, if there is one.
    async fn end_rewind(&mut self) -> Done;
    fn is_rewinding(&self) -> bool;
    /// Completes an interrupted exchange of the data for a clone.
    async fn carry_on_exchange(&mut self) -> Done;
    fn has_unfinished_rebuild(&self) -> bool;
    /// Sets `Rebuilds::needs_copy` if an operator has asked for new data.
    fn take_rebuild_request(&mut self, upstream: &Upstream);
    async fn initialise(&mut self) -> Done;
    async fn first_clone(&mut self, upstream: &Upstream) -> Done;
    /// Fails unless the upstream has the same system identifier as `control`.
    async fn require_same_system(&mut self, upstream: &Upstream, control: &Control) -> Done;
    /// `pg_rewind` needs a checkpoint on the upstream's timeline.
    async fn checkpoint_upstream(&mut self, upstream: &Upstream) -> Done;
    /// Ends the programs that an earlier agent has left running.
    async fn end_leftovers(&mut self) -> Done;
    fn note_rebuilding(&mut self);
    fn save_diverged_wal(&mut self, history: &TimelineHistory, control: &Control) -> Done;
    /// Saves all WAL of data that is unrelated to the cluster's history.
    fn save_rogue_wal(&mut self, control: &Control) -> Done;
    /// Whether the WAL has a fingerprint that this node has recorded.
    fn is_own_wal(&mut self) -> bool;
    /// Whether the WAL up to `end` is the upstream's, as in a fresh copy of it.
    async fn is_upstreams_wal(
        &mut self,
        upstream: &Upstream,
        end: Position,
        control: &Control,
    ) -> bool;
    /// Whether a rewind would remove files of the owner's.
    async fn has_own_files(&mut self) -> Result<bool, Failed>;
    async fn run_crash_recovery(&mut self, control: &Control) -> Done;
    async fn yield_to_readers(&mut self, upstream: &Upstream) -> Done;
    async fn rehearse_rewind(&mut self, upstream: &Upstream) -> Done;
    async fn rewind(&mut self, upstream: &Upstream) -> Done;
    /// The old data stays until the clone is complete.
    async fn clone_from(&mut self, upstream: &Upstream) -> Done;

    // Promoting.

    /// Fails if fencing would not find the server.
    fn record_server(&mut self) -> Done;
    /// A promotion is never retried, because its outcome has to be assessed first.
    fn set_promoting(&mut self, is_promoting: bool);
    /// Arranges that the promotion opens the timeline with the number of `epoch`.
    async fn prepare_promotion(&mut self, epoch: Epoch) -> Done;
    /// Waits until the server has the set in `downstream`. Returns the deadline of the whole role change.
    async fn apply_sync_set(
        &mut self,
        epoch: Epoch,
        before: &SyncSet,
        former: Former,
    ) -> Result<Timestamp, Failed>;
    /// Promotes the server, and waits until it has left recovery.
    async fn end_recovery(&mut self, epoch: Epoch, until: Timestamp) -> Done;
    /// The timeline, and the rest of the poll; `None` if the server is in recovery.
    async fn poll_primary(&mut self) -> Result<Option<(u32, Self::Poll)>, Failed>;
    /// Where the WAL ended when this node last reported its position as a standby.
    fn reported_wal_end(&self) -> Option<Position>;
    async fn note_promoted(&mut self, poll: &Self::Poll, former: Former);
    /// Waits until a write has been acknowledged under a changed set.
    async fn verify_sync_set(&mut self, sync: &SyncSet) -> Done;
}
