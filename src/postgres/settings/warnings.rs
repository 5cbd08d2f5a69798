//! Watches the settings that commits depend on. A primary has a durability warning from the first poll
//! that finds a problem, and the warning outlasts a restart of the agent.

use quorate_adapter::Idle;
use quorate_adapter::catch_up::{CatchUp, followers};
use quorate_machine::stalls::Stalls;
use quorate_model::loss::Suspicion;
use quorate_model::message::{Message, message};
use quorate_model::observation::{Blocked, StandbyFacts, nth};
use quorate_model::topology::Unsynchronised;
use quorate_model::{Epoch, Lsn, Span, SyncSet, Timestamp};
use quorate_os as os;
use quorate_pgclient::commit_waits::CommitWaits;
use quorate_pgclient::overrides::{self, RoleAndDatabase};
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::{self, PrimaryPoll, QueryError, StandbyPoll};
use quorate_pgdata::settings::sync_setting;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::durability::{DurabilityWarning, Sample, Scope, Wrong};
use super::exempt::ExemptRoles;
use super::monitored::{confirmed, own_settings};
use super::sync_active::SyncActivation;
use super::unmonitored::Unmonitored;
use crate::connection::Connection;
use crate::monitor::cancel_messages::CancelMessages;
use crate::monitor::cancelled_waits::{Confirmed, Sampled, ServerLog, Unconfirmed, WaitSample};
use crate::monitor::liveness::LivenessMonitor;
use crate::monitor::server_log;
use crate::report::Report;
use crate::setup::Setup;

const WARNING_FILE: &str = "doubt.json";
/// State file: unsafe values that a standby's sessions may have started with.
const STANDING: &str = "standing.json";
/// State file: whether commits might not wait although a synchronous set is configured.
const OPEN: &str = "open.json";
/// State file: the commits that are, or recently were, excluded by the policy.
const OUTSIDE: &str = "outside.json";
/// State file: cancelled commits that too few standbys have.
const CANCELLED: &str = "cancelled.json";
/// The durability warning while synchronous replication might not be active.
const SYNC_INACTIVE_WARNING: &str = "synchronous_standby_names is set, but commits might not wait for a \
                            standby until a checkpoint completes";
/// How often the location of the server log is queried.
const LOGGING_INTERVAL: Span = Span::secs(1);
/// How often the read-only defaults are queried. The open session of the test writes does not get them.
const READ_ONLY_INTERVAL: Span = Span::millis(900);

/// The state used to compare the server's settings with the desired ones.
#[derive(Debug, Default)]
pub(crate) struct SettingsMonitor {
    /// Databases whose sessions are read-only by default. An empty name means all databases.
    pub(crate) read_only: Vec<String>,
    read_only_at: Timestamp,
    /// Replaces `Setup::unsynchronised` after a reload.
    pub(crate) reloaded: Option<watch::Receiver<Option<Unsynchronised>>>,
    unmonitored: Unmonitored,
    durability_warning: DurabilityWarning,
    taken_up: SyncActivation,
    /// Whether enough standbys have the WAL that predates the synchronous set.
    backing: CatchUp,
    stalls: Stalls,
    /// Unsafe values that sessions started with on this standby. The sessions survive a promotion.
    standing: DurabilityWarning,
    /// The commits that the policy excludes from the data-loss assessment.
    outside: ExemptRoles,
    sampled: Sampled,
    waits: CommitWaits,
    pub(crate) blocked: Option<Blocked>,
    log: ServerLog,
    logging_at: Timestamp,
    counted: u32,
    /// Some sessions do not log their cancelled waits, so `counted` may be too low.
    hides_warnings: bool,
    messages: CancelMessages,
    /// The directory and the encodings that `messages` were read for.
    languages: (String, Vec<String>),
    unconfirmed: Unconfirmed,
    /// Cancelled synchronous-replication waits since the promotion; `None` if unknown.
    pub(crate) cancelled: Option<u32>,
}

impl SettingsMonitor {
    /// Loads the state saved by an earlier agent process.
    pub(crate) fn recall(&mut self, setup: &Setup) {
        let mut lost = vec![];
        self.durability_warning = load(setup, WARNING_FILE, &mut lost);
        self.standing = load(setup, STANDING, &mut lost);
        self.outside = load(setup, OUTSIDE, &mut lost);
        self.unconfirmed = load(setup, CANCELLED, &mut lost);
        let open = load(setup, OPEN, &mut lost);
        self.taken_up = SyncActivation::recalled(open || !lost.is_empty());
        if !lost.is_empty() {
            let sight = Sample { wrong: lost, ..Sample::default() };
            self.durability_warning.see(&sight);
            // A standby clears `doubt` once it streams, but `standing` lasts as long as its
            // sessions.
            self.standing.see(&sight);
            save(setup, WARNING_FILE, &self.durability_warning);
            save(setup, STANDING, &self.standing);
            save(setup, OUTSIDE, &self.outside);
            save(setup, CANCELLED, &self.unconfirmed);
            save(setup, OPEN, &true);
        }
    }

    fn save_sync_activation(&self, setup: &Setup, before: bool) {
        let open = self.taken_up.is_open();
        if open != before {
            save(setup, OPEN, &open);
        }
    }

    /// Records a server start with `sync` as its `synchronous_standby_names`.
    pub(crate) fn note_start(&mut self, setup: &Setup, sync: &str) {
        let before = self.taken_up.is_open();
        self.taken_up.starts(!sync.is_empty());
        self.save_sync_activation(setup, before);
    }

    /// Checks whether commits really wait for the configured set, and forces a checkpoint if they
    /// might not.
    pub(crate) async fn check_commits_wait(&mut self, setup: &Setup, sync: &str) {
        let before = self.taken_up.is_open();
        let config = setup.config.clone();
        let checkpoint =
            async move { Session::connect(&config).await?.execute_unbounded("CHECKPOINT").await };
        self.taken_up.see(!sync.is_empty(), checkpoint).await;
        self.save_sync_activation(setup, before);
    }

    /// Whether commits should wait for standbys but might not.
    fn is_open(&self, sync: &SyncSet) -> bool {
        sync.k > 0 && self.taken_up.is_open()
    }

    /// Raises a durability warning if the server is promoted before synchronous replication is
    /// known to be active.
    fn warn_if_sync_inactive(&mut self, sync: &SyncSet) {
        if !self.is_open(sync) {
            return;
        }
        let wrong = vec![Wrong {
            what: SYNC_INACTIVE_WARNING.into(),
            scope: Scope::Transactions,
            own_log: false,
            ..Wrong::default()
        }];
        self.durability_warning.see(&Sample { wrong, ..Sample::default() });
    }

    pub(crate) fn unsynchronised(&self, setup: &Setup) -> Unsynchronised {
        let reloaded = self.reloaded.as_ref().and_then(|new| new.borrow().clone());
        reloaded.unwrap_or_else(|| setup.unsynchronised.clone())
    }

    /// Publishes the durability warning. It is saved first, so that a restarted agent still reports
    /// it.
    fn publish_durability_warning(
        &mut self,
        setup: &Setup,
        report: &mut Report,
        excluded: Vec<String>,
    ) {
        let found = match (self.durability_warning.suspicion(), self.unconfirmed.warning()) {
            (Some(one), Some(other)) => {
                Some(Suspicion { why: message!("{}; {}", other.why, one.why), ..one })
            }
            (one, other) => one.or(other),
        };
        if found != report.resource.durability_warning {
            match found.as_ref().map(|f| &f.why) {
                Some(why) => tracing::warn!("durability warning: {why}"),
                None => tracing::info!("durability warning cleared"),
            }
        }
        // Without a warning the file is the same in every epoch, so a promotion needs no disk
        // write.
        let is_warning = self.durability_warning.why().is_some();
        let kept =
            if is_warning { self.durability_warning.clone() } else { DurabilityWarning::default() };
        let text = serde_json::to_string(&kept).unwrap_or_default();
        let path = setup.state_dir.join(WARNING_FILE);
        let before = std::fs::read_to_string(&path).unwrap_or_default();
        if before != text
            && (is_warning || !before.is_empty())
            && let Err(error) = os::write_durably(&path, &text)
        {
            // Not fatal: the voters also persist the warning.
            tracing::error!("{}: {error}", path.display());
        }
        report.resource.durability_warning = found;
        report.facts.strain.late_poll =
            self.durability_warning.is_late_poll() && self.unconfirmed.warning().is_none();
        report.resource.excluded = excluded;
    }

    /// Publishes the durability warning that a promotion would raise, so that it is sent with the
    /// claim.
    fn publish_standby_warning(&mut self, setup: &Setup, report: &mut Report) {
        // A claim uses the configured number of standbys, not the one from the last term as
        // primary.
        let open = setup.synchronous_standbys > 0 && self.taken_up.is_open();
        let open = open.then(|| Suspicion { why: SYNC_INACTIVE_WARNING.into(), own_log: false });
        report.resource.standing = self.standing.suspicion().or(open);
        report.resource.excluded = self.outside.names();
    }

    /// Carries the warning about a standby's sessions over to the primary. The sessions survive the
    /// promotion, even if another agent process completes it.
    fn inherit_sessions(&mut self, setup: &Setup, report: &mut Report, excluded: Vec<String>) {
        let standing = std::mem::take(&mut self.standing);
        self.durability_warning.inherit(&standing);
        self.publish_durability_warning(setup, report, excluded);
        // The warning now lives in `WARNING_FILE` and with the voters.
        if standing.why().is_some() {
            save(setup, STANDING, &DurabilityWarning::default());
        }
    }

    /// Returns the number of cancelled waits in the rest of the previous log file.
    async fn locate_server_log(&mut self, setup: &Setup, connection: &mut Connection) -> u32 {
        let Ok(client) = connection.session().await else { return 0 };
        let Ok(logging) = sql::logging(client).await else { return 0 };
        self.logging_at = os::now();
        let file = logging
            .readable(&setup.config.data_dir, server_log::path(&setup.config, &setup.state_dir));
        self.hides_warnings |= logging.hides_warnings;
        u32::try_from(self.log.point_at(file, &self.messages)).unwrap_or(u32::MAX)
    }

    async fn read_messages(&mut self, setup: &Setup, connection: &mut Connection) {
        if let Ok(client) = connection.session().await
            && let Ok(languages) = sql::languages(client).await
            && languages != self.languages
        {
            let (locale_dir, encodings) = &languages;
            self.messages =
                CancelMessages::read(locale_dir.as_ref(), setup.programs.major, encodings);
            self.languages = languages;
        }
    }

    /// Replaces the record of cancelled commits. A warning is saved before it is published.
    fn note_unconfirmed(&mut self, setup: &Setup, report: &mut Report, new: Unconfirmed) {
        let is_changed = new.warning() != self.unconfirmed.warning();
        self.unconfirmed = new;
        if is_changed {
            save(setup, CANCELLED, &self.unconfirmed.open_ended());
            self.publish_durability_warning(setup, report, report.resource.excluded.clone());
        }
    }

    /// Resets the monitor for a promotion in `epoch`. An existing durability warning remains until
    /// the standbys have the affected WAL.
    pub(crate) async fn note_promotion(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        report: &mut Report,
        sync: &SyncSet,
        epoch: Epoch,
    ) {
        self.unmonitored = Unmonitored::default();
        self.sampled = Sampled::default();
        self.backing = CatchUp::default();
        self.stalls = Stalls::default();
        self.waits = CommitWaits::default();
        report.resource.backed = false;
        self.log = ServerLog::from_promotion();
        (self.counted, self.hides_warnings) = (0, false);
        self.locate_server_log(setup, connection).await;
        self.durability_warning.go_on(epoch);
        self.warn_if_sync_inactive(sync);
        self.inherit_sessions(setup, report, self.outside.names());
    }

    /// Checks the overrides right after a promotion, whose final replay may have added one. The
    /// first lease renewal as primary closes the previous epoch and must carry the warning.
    pub(crate) fn check_after_promotion(
        &mut self,
        setup: &Setup,
        report: &mut Report,
        sync: &SyncSet,
        poll: &PrimaryPoll,
    ) {
        let k = sync.k.max(setup.synchronous_standbys);
        let (wrong, _) = own_settings(&poll.guarded.own, k, &self.unsynchronised(setup));
        if !wrong.is_empty() && self.durability_warning.see(&Sample { wrong, ..Sample::default() })
        {
            self.publish_durability_warning(setup, report, report.resource.excluded.clone());
        }
    }

    /// Resumes monitoring a server that is already primary in `epoch`, keeping any durability
    /// warning. `found` is `synchronous_standby_names` before the agent wrote anything, and `known`
    /// are the values that the agent may have set. `first`: this process has written none yet.
    pub(crate) fn resume(
        &mut self,
        setup: &Setup,
        report: &mut Report,
        epoch: Epoch,
        found: &str,
        known: [&str; 2],
        first: bool,
    ) {
        self.durability_warning.epoch = epoch;
        if first && !known.contains(&found) {
            let what = format!(
                "synchronous_standby_names was {found:?} instead of {:?} when the agent restarted",
                known[1]
            );
            let wrong = vec![Wrong {
                what: what.into(),
                scope: Scope::Transactions,
                own_log: false,
                ..Wrong::default()
            }];
            self.durability_warning.see(&Sample { wrong, ..Sample::default() });
        }
        self.inherit_sessions(setup, report, report.resource.excluded.clone());
    }

    /// Tracks whether this standby's sessions may have started with an unsafe role or database
    /// override.
    pub(crate) async fn track_sessions(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        report: &mut Report,
        poll: &StandbyPoll,
    ) {
        // The saved state applies even if the query fails.
        self.publish_standby_warning(setup, report);
        let Ok(client) = connection.session().await else { return };
        let Ok(own) = overrides::own_settings(client).await else { return };
        let (wrong, listed) =
            own_settings(&own, setup.synchronous_standbys, &self.unsynchronised(setup));
        let wrong = wrong.into_iter().filter(|w| w.scope == Scope::Sessions).collect();
        let (now, oldest_session, newest) = (poll.clock, poll.oldest, poll.newest);
        let sight = Sample { now, wrong, oldest_session, newest, ..Sample::default() };
        let waited_for = waited_for(connection, self.standing.waits_for(), &sight).await;
        if self.standing.see(&waited_for) {
            save(setup, STANDING, &self.standing);
        }
        if self.outside.see(&listed, &sight) {
            save(setup, OUTSIDE, &self.outside);
        }
        self.publish_standby_warning(setup, report);
    }

    /// Clears the warning of a standby that streams from a promoted primary. WAL that only this node had
    /// is then either on that primary or discarded.
    pub(crate) fn note_streaming(&mut self, setup: &Setup, report: &mut Report) {
        self.note_unconfirmed(setup, report, Unconfirmed::default());
        if self.durability_warning.why().is_some() {
            self.durability_warning = DurabilityWarning::default();
            self.publish_durability_warning(setup, report, vec![]);
        }
    }

    /// Raises a durability warning if the primary serves clients while the agent's polls fail,
    /// because its settings cannot be verified. An unresponsive primary loses its lease instead.
    pub(crate) fn warn_if_unmonitored(
        &mut self,
        setup: &Setup,
        report: &mut Report,
        liveness: &LivenessMonitor,
        error: &QueryError,
    ) {
        let Some(ok) = liveness.write_ok() else { return };
        let alive = ok.max(liveness.progress.last());

        if self.unmonitored.miss(os::now(), error, alive, &mut self.durability_warning) {
            let excluded = report.resource.excluded.clone();
            self.publish_durability_warning(setup, report, excluded);
        }
    }

    /// Updates the warning and the progress of commits. `listed` are the commits that the policy exempts.
    pub(crate) async fn judge_primary(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        report: &mut Report,
        sync: &SyncSet,
        poll: &PrimaryPoll,
        (wrong, listed): (Vec<Wrong>, &[String]),
    ) {
        let open = self.is_open(sync);
        if let Some(first) = wrong.first() {
            report.note(first.what.clone());
        }
        let sight = Sample {
            now: poll.clock,
            wrong,
            open,
            oldest_session: poll.oldest.0,
            oldest_is: Message::default(),
            oldest_transaction: poll.oldest.1,
            newest: poll.newest,
            end: poll.end,
            confirmed: confirmed(sync, &poll.standbys, poll.flushed),
        };
        if self.outside.see(listed, &sight) {
            save(setup, OUTSIDE, &self.outside);
        }
        let excluded = self.outside.names();
        let sight = waited_for(connection, self.durability_warning.waits_for(), &sight).await;

        if self.unmonitored.answer(poll, &sight, &mut self.durability_warning)
            || excluded != report.resource.excluded
        {
            self.publish_durability_warning(setup, report, excluded);
        }
        // A set that is not in effect has not acknowledged anything yet.
        report.resource.backed = !open
            && poll.moving.sync == sync_setting(sync)
            && self.backing.see(os::now(), sync, &poll.standbys, poll.end);
        report.resource.confirmed = Some(sight.confirmed);
        report.resource.followers = followers(&poll.standbys);
        let members = sync.members.iter().map(|member| member.node.clone());
        let now = os::now();
        self.waits.see(now, poll, sync);
        report.resource.stalls =
            self.stalls.see(now, members, self.waits.acknowledged(&poll.standbys), poll.flushed);
        self.blocked = self.waits.blocked_writes(os::now(), poll, &self.read_only);
    }

    /// Counts the cancelled waits for a standby, and warns while too few standbys have their commits.
    /// `surveyed` is when the periodic checks last ran.
    pub(crate) async fn count_cancelled(
        &mut self,
        setup: &Setup,
        (connection, report): (&mut Connection, &mut Report),
        sync: &SyncSet,
        idle: &Idle,
        poll: &PrimaryPoll,
        surveyed: Option<Timestamp>,
    ) {
        // While idle this can be skipped: a reload or a log rotation ends the idle state.
        let asked = self.logging_at;
        let mut logged = 0;
        if os::now().since(asked) >= LOGGING_INTERVAL && !idle.is_on() || surveyed > Some(asked) {
            self.read_messages(setup, connection).await;
            logged = self.locate_server_log(setup, connection).await;
        }
        logged =
            logged.saturating_add(self.log.count(&self.messages).try_into().unwrap_or(u32::MAX));
        let reached = |of: fn(&StandbyFacts) -> Lsn| nth(sync, &poll.standbys, sync.k, of);
        let sampled = self.sampled.see(WaitSample {
            confirmed: Confirmed {
                setting: poll.moving.sync.clone(),
                reached: (reached(|s| s.flushed), reached(|s| s.replayed)),
            },
            flushed: poll.flushed,
            waiters: poll.waiters.iter().copied().zip(poll.waiting_transactions.clone()).collect(),
        });
        // The log and the sampling may both see the same wait, possibly in different polls.
        let found = logged.max(sampled);
        self.counted = self.counted.saturating_add(found);
        self.cancelled = (!self.hides_warnings && self.log.is_known()).then_some(self.counted);
        let mut unconfirmed = self.unconfirmed.clone();
        unconfirmed.see(poll.flushed, confirmed(sync, &poll.standbys, poll.flushed), found > 0);
        self.note_unconfirmed(setup, report, unconfirmed);
    }

    /// Updates `read_only`, if that is due.
    pub(crate) async fn find_read_only(&mut self, connection: &mut Connection) {
        if os::now().since(self.read_only_at) >= READ_ONLY_INTERVAL
            && let Ok(client) = connection.session().await
            && let Ok(databases) = sql::read_only_databases(client).await
        {
            self.read_only = databases;
            self.read_only_at = os::now();
        }
    }

    /// Whether the server is not read-only by default, and no commit is waiting for a standby.
    pub(crate) fn is_unhindered(&self) -> bool {
        let held_up =
            matches!(self.blocked, Some(Blocked::ReadOnly { .. } | Blocked::Waiting { .. }));
        let waits = self.waits.longest(os::now()).is_some();
        !waits && !held_up && !self.unconfirmed.is_any()
    }
}

/// Loads a state file. An unreadable file may have held a durability warning, so it adds a
/// problem to `lost`.
fn load<T: Default + DeserializeOwned>(setup: &Setup, name: &str, lost: &mut Vec<Wrong>) -> T {
    let path = setup.state_dir.join(name);
    let read = match std::fs::read(&path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return T::default(),
        Err(e) => Err(e.to_string()),
        Ok(bytes) => quorate_wire::from_json(&bytes).map_err(|e| e.to_string()),
    };
    read.unwrap_or_else(|why| {
        let what = format!(
            "durability warnings from before the agent started are unknown: {}: {why}",
            path.display()
        );
        lost.push(Wrong {
            what: what.into(),
            scope: Scope::Sessions,
            own_log: true,
            ..Wrong::default()
        });
        T::default()
    })
}

fn save(setup: &Setup, name: &str, what: &impl Serialize) {
    let text = serde_json::to_string(what).unwrap_or_default();
    let path = setup.state_dir.join(name);
    if let Err(error) = os::write_durably(&path, &text) {
        tracing::error!("{}: {error}", path.display());
    }
}

/// Returns `sight` with its oldest session restricted to the roles and databases in `whose`.
async fn waited_for(
    connection: &mut Connection,
    whose: Option<Vec<RoleAndDatabase>>,
    sight: &Sample,
) -> Sample {
    let mut sight = sight.clone();
    if let Some(whose) = whose
        && let Ok(client) = connection.session().await
        && let Ok(oldest) = overrides::oldest_of(client, &whose).await
    {
        let (since, which) = oldest.unzip();
        (sight.oldest_session, sight.oldest_is) = (since, which.unwrap_or_default());
    }
    sight
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a restarted agent reports of a primary that has this `synchronous_standby_names`.
    fn restart(setup: &Setup, found: &str) -> (SettingsMonitor, Report) {
        let mut monitor = SettingsMonitor::default();
        let mut report = Report::default();
        monitor.recall(setup);
        monitor.resume(setup, &mut report, Epoch(2), found, ["old", "new"], true);
        (monitor, report)
    }

    #[test]
    fn an_emptied_synchronous_set_is_a_warning_across_restarts_until_the_node_streams() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let warns = |found| restart(&setup, found).1.resource.durability_warning.is_some();
        assert_eq!(["old", "new", "", "new"].map(warns), [false, false, true, true]);
        let (mut monitor, mut report) = restart(&setup, "new");
        monitor.note_streaming(&setup, &mut report);
        assert!(report.resource.durability_warning.is_none() && !warns("new"));
    }

    #[test]
    fn a_cancelled_commit_is_a_warning_across_restarts_until_the_node_streams() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let (mut monitor, mut report) = restart(&setup, "new");
        let mut stalled = Unconfirmed::default();
        [false, true].into_iter().for_each(|has_new| stalled.see(Lsn(5), Lsn(2), has_new));
        monitor.note_unconfirmed(&setup, &mut report, stalled);
        let (mut monitor, mut report) = restart(&setup, "new");
        assert_eq!(
            report.resource.durability_warning.as_ref().map(|warning| warning.own_log),
            Some(false)
        );
        monitor.note_streaming(&setup, &mut report);
        assert!(restart(&setup, "new").1.resource.durability_warning.is_none());
    }

    #[test]
    fn a_damaged_state_file_counts_as_a_warning() {
        for name in [WARNING_FILE, STANDING, OPEN, OUTSIDE, CANCELLED] {
            let root = tempfile::tempdir().unwrap();
            let setup = Setup::sample(root.path(), 15);
            std::fs::write(setup.state_dir.join(name), "{").unwrap();
            assert!(
                restart(&setup, "new").1.resource.durability_warning.unwrap().why.contains(name)
            );
        }
    }

    #[test]
    fn a_standby_started_without_a_synchronous_set_warns_with_its_claim() {
        for (standbys, set, warns) in [(1, "", true), (1, "ANY 1 (b)", false), (0, "", false)] {
            let root = tempfile::tempdir().unwrap();
            let setup = Setup { synchronous_standbys: standbys, ..Setup::sample(root.path(), 15) };
            SettingsMonitor::default().note_start(&setup, set);
            let (mut monitor, mut report) = restart(&setup, "new");
            monitor.publish_standby_warning(&setup, &mut report);
            assert_eq!(report.resource.standing.is_some(), warns, "{standbys} {set}");
        }
    }
}
