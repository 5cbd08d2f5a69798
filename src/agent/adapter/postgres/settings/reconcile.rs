//! Compares the server's settings with the desired ones at every poll. Managed settings are
//! reverted immediately, and unsafe monitored settings are reported. A primary has a durability
//! warning from the first poll that finds a problem.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::durability::{Doubt, RoleAndDatabase, Sample, Scope, Wrong};
use super::exempt::ExemptRoles;
use super::monitored::{confirmed, guarded, own_settings, strange};
use super::sync_active::SyncActivation;
use super::unmonitored::Unmonitored;
use super::{Moving, overrides, sync_setting};
use crate::agent::adapter::catch_up::{CatchUp, followers, nth};
use crate::agent::adapter::postgres::monitor::cancelled_waits::{Confirmed, Sampled, ServerLog};
use crate::agent::adapter::postgres::monitor::commit_waits::CommitWaits;
use crate::agent::adapter::postgres::monitor::server_log;
use crate::agent::adapter::postgres::secrets::without_secrets;
use crate::agent::adapter::postgres::session::Session;
use crate::agent::adapter::postgres::sql::{LookError, PrimaryLook, StandbyLook};
use crate::agent::adapter::postgres::{Done, Driver, archive, files, sql};
use crate::agent::adapter::stalls::Stalls;
use crate::agent::machine::{Goal, Upstream};
use crate::model::loss::Suspicion;
use crate::model::observation::{Blocked, StandbyFacts};
use crate::model::{Epoch, Lsn, Span, Timestamp};
use crate::os;

const WARNING_FILE: &str = "doubt.json";
/// State file: unsafe values that a standby's sessions may have started with.
const STANDING: &str = "standing.json";
/// State file: whether commits might not wait although a synchronous set is configured.
const OPEN: &str = "open.json";
/// State file: the commits that are, or recently were, excluded by the policy.
const OUTSIDE: &str = "outside.json";
/// The durability warning while synchronous replication might not be active.
const SYNC_INACTIVE_WARNING: &str = "synchronous_standby_names is set, but commits might not wait for a \
                            standby until a checkpoint completes";
/// How often the location of the server log is queried.
const LOGGING_INTERVAL: Span = Span::secs(1);
/// A standby that has received no WAL for this long is assumed not to be in a role change.
const FAST_RETRY_MAX: Span = Span::secs(10);
/// How long zero-filling stays off. By then the new timeline's first segment exists, or the role
/// change is so slow that milliseconds no longer matter.
const UNFILLED_MAX: Span = Span::secs(2);
/// Zero-filling stays on with fewer free bytes than this: running out of disk space while writing
/// to an unfilled segment stops the server.
const UNFILLED_MIN_FREE_BYTES: u64 = 2 << 30;

/// The state used to compare the server's settings with the desired ones.
#[derive(Debug, Default)]
pub(crate) struct SettingsMonitor {
    /// Databases whose sessions are read-only by default. An empty name means all databases.
    pub(crate) read_only: Vec<String>,
    unmonitored: Unmonitored,
    doubt: Doubt,
    taken_up: SyncActivation,
    /// Whether enough standbys have the WAL that predates the synchronous set.
    backing: CatchUp,
    stalls: Stalls,
    /// Unsafe values that sessions started with on this standby. The sessions survive a promotion.
    standing: Doubt,
    /// The commits that the policy excludes from the data-loss assessment.
    outside: ExemptRoles,
    sampled: Sampled,
    waits: CommitWaits,
    pub(crate) blocked: Option<Blocked>,
    log: ServerLog,
    logging_at: Timestamp,
    counted: u32,
    /// The server has been monitored since its promotion, so `counted` is complete.
    whole: bool,
    /// Cancelled synchronous-replication waits since the promotion; `None` if unknown.
    pub(crate) cancelled: Option<u32>,
}

impl Driver {
    /// Loads the state saved by an earlier agent process.
    pub(crate) fn recall(&mut self) {
        let mut lost = vec![];
        self.settings.monitor.doubt = self.kept(WARNING_FILE, &mut lost);
        self.settings.monitor.standing = self.kept(STANDING, &mut lost);
        self.settings.monitor.outside = self.kept(OUTSIDE, &mut lost);
        let open = self.kept(OPEN, &mut lost);
        self.settings.monitor.taken_up = SyncActivation::recalled(open || !lost.is_empty());
        if !lost.is_empty() {
            let sight = Sample { wrong: lost, ..Sample::default() };
            self.settings.monitor.doubt.see(&sight);
            // A standby clears `doubt` once it streams, but `standing` lasts as long as its
            // sessions.
            self.settings.monitor.standing.see(&sight);
            self.keep(WARNING_FILE, &self.settings.monitor.doubt);
            self.keep(STANDING, &self.settings.monitor.standing);
            self.keep(OUTSIDE, &self.settings.monitor.outside);
            self.keep(OPEN, &true);
        }
    }

    /// Records a server start with `sync` as its `synchronous_standby_names`.
    pub(crate) fn starts_taken_up(&mut self, sync: &str) {
        let before = self.settings.monitor.taken_up.is_open();
        self.settings.monitor.taken_up.starts(!sync.is_empty());
        self.save_sync_activation(before);
    }

    /// Checks whether commits really wait for the configured set, and forces a checkpoint if they
    /// might not.
    pub(crate) async fn check_commits_wait(&mut self, sync: &str) {
        let before = self.settings.monitor.taken_up.is_open();
        let config = self.setup.config.clone();
        let checkpoint =
            async move { Session::connect(&config).await?.execute_unbounded("CHECKPOINT").await };
        self.settings.monitor.taken_up.see(!sync.is_empty(), checkpoint).await;
        self.save_sync_activation(before);
    }

    fn save_sync_activation(&self, before: bool) {
        let open = self.settings.monitor.taken_up.is_open();
        if open != before {
            self.keep(OPEN, &open);
        }
    }

    /// Raises a durability warning if the server is promoted before synchronous replication is
    /// known to be active.
    fn warn_if_sync_inactive(&mut self) {
        if !self.is_open() {
            return;
        }
        let wrong = vec![Wrong {
            what: SYNC_INACTIVE_WARNING.into(),
            scope: Scope::Transactions,
            own_log: false,
            ..Wrong::default()
        }];
        self.settings.monitor.doubt.see(&Sample { wrong, ..Sample::default() });
    }

    /// Loads a state file. An unreadable file may have held a durability warning, so it adds a
    /// problem to `lost`.
    fn kept<T: Default + DeserializeOwned>(&self, name: &str, lost: &mut Vec<Wrong>) -> T {
        let path = self.setup.state_dir.join(name);
        let read = match std::fs::read(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return T::default(),
            Err(e) => Err(e.to_string()),
            Ok(bytes) => crate::wire::from_json(&bytes).map_err(|e| e.to_string()),
        };
        read.unwrap_or_else(|why| {
            let what = format!(
                "durability warnings from before the agent started are unknown: {}: {why}",
                path.display()
            );
            lost.push(Wrong { what, scope: Scope::Sessions, own_log: true, ..Wrong::default() });
            T::default()
        })
    }

    /// Resets the monitor for a promotion in `epoch`. An existing durability warning remains until
    /// the standbys have the affected WAL.
    pub(crate) async fn begin_watch(&mut self, epoch: Epoch) {
        self.settings.monitor.unmonitored = Unmonitored::default();
        self.settings.monitor.sampled = Sampled::default();
        self.settings.monitor.backing = CatchUp::default();
        self.settings.monitor.stalls = Stalls::default();
        self.settings.monitor.waits = CommitWaits::default();
        self.report.resource.backed = false;
        self.settings.monitor.log = ServerLog::default();
        (self.settings.monitor.counted, self.settings.monitor.whole) = (0, true);
        self.locate_server_log().await;
        self.settings.monitor.doubt.go_on(epoch);
        self.warn_if_sync_inactive();
        self.inherit_sessions(self.settings.monitor.outside.names());
    }

    fn unsynchronised(&self) -> crate::model::topology::Unsynchronised {
        self.reloaded.borrow().as_ref().unwrap_or(&self.setup.unsynchronised).clone()
    }

    /// Checks the overrides right after a promotion, whose final replay may have added one. The
    /// first lease renewal as primary closes the previous epoch and must carry the warning.
    pub(crate) fn check_after_promotion(&mut self, poll: &PrimaryLook) {
        let k = self.downstream.sync.k.max(self.setup.synchronous_standbys);
        let (wrong, _) = own_settings(&poll.guarded.own, k, &self.unsynchronised());
        if !wrong.is_empty()
            && self.settings.monitor.doubt.see(&Sample { wrong, ..Sample::default() })
        {
            self.publish_durability_warning(self.report.resource.excluded.clone());
        }
    }

    /// Carries the warning about a standby's sessions over to the primary. The sessions survive the
    /// promotion, even if another agent process completes it.
    fn inherit_sessions(&mut self, excluded: Vec<String>) {
        let standing = std::mem::take(&mut self.settings.monitor.standing);
        self.settings.monitor.doubt.inherit(&standing);
        self.publish_durability_warning(excluded);
        // The warning now lives in `WARNING_FILE` and with the voters.
        if standing.why().is_some() {
            self.keep(STANDING, &Doubt::default());
        }
    }

    /// Tracks whether this standby's sessions may have started with an unsafe role or database
    /// override.
    pub(crate) async fn track_sessions(&mut self, poll: &StandbyLook) {
        // The saved state applies even if the query fails.
        self.publish_standby_warning();
        let Ok(client) = self.connection.session().await else { return };
        let Ok(own) = overrides::own_settings(client).await else { return };
        let (wrong, listed) =
            own_settings(&own, self.setup.synchronous_standbys, &self.unsynchronised());
        let wrong = wrong.into_iter().filter(|w| w.scope == Scope::Sessions).collect();
        let (now, oldest_session, newest) = (poll.clock, poll.oldest, poll.newest);
        let sight = Sample { now, wrong, oldest_session, newest, ..Sample::default() };
        let waited_for = self.waited_for(self.settings.monitor.standing.waits_for(), &sight).await;
        if self.settings.monitor.standing.see(&waited_for) {
            self.keep(STANDING, &self.settings.monitor.standing);
        }
        if self.settings.monitor.outside.see(&listed, &sight) {
            self.keep(OUTSIDE, &self.settings.monitor.outside);
        }
        self.publish_standby_warning();
    }

    /// Publishes the durability warning that a promotion would raise, so that it is sent with the
    /// claim.
    fn publish_standby_warning(&mut self) {
        // A claim uses the configured number of standbys, not the one from the last term as
        // primary.
        let open = self.setup.synchronous_standbys > 0 && self.settings.monitor.taken_up.is_open();
        let open = open.then(|| Suspicion { why: SYNC_INACTIVE_WARNING.into(), own_log: false });
        self.report.resource.standing = self.settings.monitor.standing.suspicion().or(open);
        self.report.resource.excluded = self.settings.monitor.outside.names();
    }

    /// Whether commits should wait for standbys but might not.
    fn is_open(&self) -> bool {
        self.downstream.sync.k > 0 && self.settings.monitor.taken_up.is_open()
    }

    /// Returns `sight` with its oldest session restricted to the roles and databases in `whose`.
    async fn waited_for(&mut self, whose: Option<Vec<RoleAndDatabase>>, sight: &Sample) -> Sample {
        let mut sight = sight.clone();
        if let Some(whose) = whose
            && let Ok(client) = self.connection.session().await
            && let Ok(oldest) = overrides::oldest_of(client, &whose).await
        {
            let (since, which) = oldest.unzip();
            (sight.oldest_session, sight.oldest_is) = (since, which.unwrap_or_default());
        }
        sight
    }

    fn keep(&self, name: &str, what: &impl Serialize) {
        let text = serde_json::to_string(what).unwrap_or_default();
        let path = self.setup.state_dir.join(name);
        if let Err(error) = os::write_durably(&path, &text) {
            tracing::error!("{}: {error}", path.display());
        }
    }

    /// Resumes monitoring a server that is already primary in `epoch`, keeping any durability
    /// warning. `found` is `synchronous_standby_names` before the agent wrote anything, and `known`
    /// are the values that the agent may have set.
    pub(crate) fn take_watch_up(&mut self, epoch: Epoch, found: &str, known: [&str; 2]) {
        let first = self.settings.managed.written().is_none();
        self.settings.monitor.doubt.epoch = epoch;
        if first && !known.contains(&found) {
            let what = format!(
                "synchronous_standby_names was {found:?} instead of {:?} when the agent restarted",
                known[1]
            );
            let wrong = vec![Wrong {
                what,
                scope: Scope::Transactions,
                own_log: false,
                ..Wrong::default()
            }];
            self.settings.monitor.doubt.see(&Sample { wrong, ..Sample::default() });
        }
        self.inherit_sessions(self.report.resource.excluded.clone());
    }

    /// Publishes the durability warning. It is saved first, so that a restarted agent still reports
    /// it.
    fn publish_durability_warning(&mut self, excluded: Vec<String>) {
        let found = self.settings.monitor.doubt.suspicion();
        if found != self.report.resource.doubt {
            match found.as_ref().map(|f| &f.why) {
                Some(why) => tracing::warn!("durability warning: {why}"),
                None => tracing::info!("durability warning cleared"),
            }
        }
        // Without a warning the file is the same in every epoch, so a promotion needs no disk
        // write.
        let kept =
            if found.is_some() { self.settings.monitor.doubt.clone() } else { Doubt::default() };
        let text = serde_json::to_string(&kept).unwrap_or_default();
        let path = self.setup.state_dir.join(WARNING_FILE);
        let before = std::fs::read_to_string(&path).unwrap_or_default();
        if before != text
            && (found.is_some() || !before.is_empty())
            && let Err(error) = os::write_durably(&path, &text)
        {
            // Not fatal: the voters also persist the warning.
            tracing::error!("{}: {error}", path.display());
        }
        self.report.resource.doubt = found;
        self.report.facts.strain.late_poll = self.settings.monitor.doubt.is_late_poll();
        self.report.resource.excluded = excluded;
    }

    pub(crate) async fn check_standby(&mut self, poll: &StandbyLook) {
        self.revert_managed_settings(&poll.moving).await;
        self.check_commits_wait(&poll.moving.sync).await;
        self.adjust_receiver_timeout();
        self.upstream
            .check_receiver_rename(
                &mut self.connection,
                &mut self.report,
                poll.receiver,
                poll.streaming,
            )
            .await;
        let of_a_primary = self.upstream.following.as_ref().is_some_and(|u| u.history.is_some());
        if poll.streaming && of_a_primary && self.settings.monitor.doubt.why().is_some() {
            // The standby now streams from a primary, so WAL that only this node had is either on
            // that primary or discarded. This is not known while the upstream is still unpromoted.
            self.settings.monitor.doubt = Doubt::default();
            self.publish_durability_warning(vec![]);
        }
        let read_only = poll.read_only.clone();
        self.settings.monitor.blocked = read_only.map(|source| Blocked::ReadOnly { source });
        self.track_sessions(poll).await;
        self.upstream.replay_block.update(&self.setup, &mut self.connection, poll).await;
        self.run_periodic_checks().await;
        if !poll.syncs {
            self.report.note(
                "fsync is off: the flush position of this server cannot be trusted; restart it \
                 through the agent"
                    .into(),
            );
        }
        self.report.forget_note();
    }

    /// Raises a durability warning if the primary serves clients while the agent's polls fail,
    /// because its settings cannot be verified. An unresponsive primary loses its lease instead.
    pub(crate) fn warn_if_unmonitored(&mut self, error: &LookError) {
        let Some(ok) = self.checks.liveness.write_ok() else { return };
        let alive = ok.max(self.checks.liveness.progress.last());
        let SettingsMonitor { unmonitored, doubt, .. } = &mut self.settings.monitor;
        if unmonitored.miss(os::now(), error, alive, doubt) {
            let excluded = self.report.resource.excluded.clone();
            self.publish_durability_warning(excluded);
        }
    }

    pub(crate) async fn check_primary(&mut self, poll: &PrimaryLook) {
        let ordered = self.settings.managed.written().map(|o| o.sync.clone());
        let (mut wrong, listed) = guarded(
            poll,
            (&self.downstream.sync, self.setup.synchronous_standbys),
            &self.unsynchronised(),
            &self.agent_role_and_database(),
        );
        wrong.extend(self.unverified_connections(poll).await);
        if let Some(ordered) = ordered.filter(|o| *o != poll.moving.sync) {
            wrong.push(Wrong {
                what: format!(
                    "synchronous_standby_names was {:?} instead of {ordered:?}: reverted, but \
                     commits acknowledged in the meantime may exist only on this node",
                    poll.moving.sync
                ),
                scope: Scope::Transactions,
                own_log: false,
                ..Wrong::default()
            });
        }
        self.revert_managed_settings(&poll.moving).await;
        self.check_commits_wait(&poll.moving.sync).await;
        let open = self.is_open();
        if let Some(first) = wrong.first() {
            self.report.note(first.what.clone());
        }
        let sight = Sample {
            now: poll.clock,
            wrong,
            open,
            oldest_session: poll.oldest.0,
            oldest_is: String::new(),
            oldest_transaction: poll.oldest.1,
            newest: poll.newest,
            end: poll.end,
            confirmed: confirmed(&self.downstream.sync, &poll.standbys, poll.flushed),
        };
        if self.settings.monitor.outside.see(&listed, &sight) {
            self.keep(OUTSIDE, &self.settings.monitor.outside);
        }
        let excluded = self.settings.monitor.outside.names();
        let sight = self.waited_for(self.settings.monitor.doubt.waits_for(), &sight).await;
        let SettingsMonitor { unmonitored, doubt, .. } = &mut self.settings.monitor;
        if unmonitored.answer(poll, &sight, doubt) || excluded != self.report.resource.excluded {
            self.publish_durability_warning(excluded);
        }
        // A set that is not in effect has not acknowledged anything yet.
        self.report.resource.backed = !open
            && poll.moving.sync == sync_setting(&self.downstream.sync)
            && self.settings.monitor.backing.see(
                os::now(),
                &self.downstream.sync,
                &poll.standbys,
                poll.end,
            );
        self.report.resource.followers = followers(&poll.standbys);
        let members = self.downstream.sync.members.iter().map(|member| member.node.clone());
        let (SettingsMonitor { waits, stalls, .. }, now) = (&mut self.settings.monitor, os::now());
        waits.see(now, poll, &self.downstream.sync);
        self.report.resource.stalls =
            stalls.see(now, members, waits.acknowledged(&poll.standbys), poll.flushed);
        self.check_blocked_writes(poll);
        self.count_cancelled(poll).await;
        self.run_periodic_checks().await;
        self.report.forget_note();
    }

    /// The connections that could acknowledge commits under a member's name but are not verified as
    /// that member.
    async fn unverified_connections(&mut self, poll: &PrimaryLook) -> Vec<Wrong> {
        let now = os::now();
        let words = self.downstream.peer_receivers.borrow().clone();
        self.downstream.receivers.flushed = poll.flushed;
        let unverified = self.downstream.receivers.see(
            now,
            &self.downstream.sync,
            &poll.guarded.receivers,
            &words,
        );
        for node in self.downstream.receivers.whom_to_ask(now, &self.downstream.sync) {
            // The send fails only if the runtime is gone, in which case the process is exiting.
            let _ = self.out.send(crate::agent::adapter::postgres::Seen::Asks(node)).await;
        }
        unverified.iter().map(strange).collect()
    }

    /// The role and database of the agent's session, whose overrides affect the values that it
    /// reads.
    fn agent_role_and_database(&self) -> (String, String) {
        (self.setup.config.user.clone(), self.setup.config.database.clone())
    }

    /// Rewrites and reloads the managed settings if `found` differs from the desired values.
    async fn revert_managed_settings(&mut self, found: &Moving) {
        let Some(ordered) = self.settings.managed.written().cloned() else { return };
        let differs = self.settings.managed.changed(found, self.setup.programs.major, os::now());
        if differs.is_empty() {
            return;
        }
        for (name, wanted, has) in &differs {
            if *name == "restore_command" && !archive::is_wrapper(has) {
                self.archiving
                    .archive
                    .record_command(&self.setup, &mut self.connection, &mut self.report, has)
                    .await;
                continue;
            }
            let (has, wanted) = (without_secrets(has), without_secrets(wanted));
            let words = format!("{name} was {has:?} instead of {wanted:?}: reverted");
            tracing::warn!("{words}");
            self.report.note(words);
            self.report
                .note_found(format!("{name} was {has:?} instead of {wanted:?}"), "reverted".into());
        }
        let moving =
            Moving { restore: self.archiving.archive.restore_command(&self.setup), ..ordered };
        if let Err(failure) = self.reload(moving) {
            self.report.note(format!("could not revert managed settings: {}", failure.0));
        }
    }

    /// Raises the retry interval of a standby that receives no WAL, because each attempt costs a
    /// process and a log line on both servers. The reload for the next goal interrupts the longer
    /// wait.
    pub(crate) fn back_off(&mut self, goal: &Goal, reached: Timestamp) {
        let since = match goal {
            Goal::Standby { upstream: None, .. } => Some(reached),
            Goal::Standby { .. } => self.upstream.stall.since.map(|since| since.max(reached)),
            Goal::Primary { .. }
            | Goal::Sharing { .. }
            | Goal::Stopped(_)
            | Goal::HandOver { .. } => None,
        };
        if since.is_some_and(|since| os::now().since(since) >= FAST_RETRY_MAX) {
            self.raise_retry_interval();
        }
    }

    /// Sets `wal_retrieve_retry_interval` to `RETRY_LATER`, until the next goal.
    pub(crate) fn raise_retry_interval(&mut self) {
        if let Some(slower) = self.settings.managed.with_slow_retry()
            && let Err(failure) = self.reload(slower)
        {
            tracing::debug!("could not raise wal_retrieve_retry_interval: {}", failure.0);
        }
    }

    /// Updates `primary_conninfo` of a standby that is not streaming: the addresses in it change when
    /// the name server fails or recovers.
    pub(crate) fn refresh_conninfo(&mut self, upstream: &Upstream) -> Done {
        let conninfo = self.settings(Some(upstream)).conninfo;
        self.settings.managed.with_conninfo(conninfo).map_or(Ok(()), |new| self.reload(new))
    }

    /// Briefly turns off zero-filling of WAL segments, because the new primary's first commit waits
    /// for a new segment on this standby.
    pub(crate) fn leave_unfilled(&mut self) {
        if os::disk(&self.setup.config.data_dir.join("pg_wal")).0 >= UNFILLED_MIN_FREE_BYTES {
            self.settings.managed.unfilled_until = os::now() + UNFILLED_MAX;
        }
    }

    /// Restores the user's `wal_init_zero` after that period, even if a concurrent `ALTER SYSTEM`
    /// wrote the agent's line back.
    pub(crate) fn fill_again(&mut self) {
        let stands = |o: &&Moving| o.unfilled || files::is_unfilled(&self.setup.config.data_dir);
        if os::now() >= self.settings.managed.unfilled_until
            && self.server.exit.is_some()
            && !self.rest.is_on()
            && let Some(ordered) = self.settings.managed.written().filter(stands).cloned()
            && let Err(failure) = self.reload(Moving { unfilled: false, ..ordered })
        {
            self.report.note(format!("could not restore wal_init_zero: {}", failure.0));
        }
    }

    /// Has the server fetch the WAL of `history` from the archive.
    pub(crate) fn open_archive(&mut self, history: &crate::model::TimelineHistory) -> Done {
        self.archiving.archive.open(&self.setup, history)?;
        let Some(ordered) = self.settings.managed.written().cloned() else { return Ok(()) };
        self.reload(Moving {
            restore: self.archiving.archive.restore_command(&self.setup),
            ..ordered
        })
    }

    async fn locate_server_log(&mut self) {
        let Ok(client) = self.connection.session().await else { return };
        let Ok(logging) = sql::logging(client).await else { return };
        self.settings.monitor.logging_at = os::now();
        let file = logging.readable(
            &self.setup.config.data_dir,
            server_log::path(&self.setup.config, &self.setup.state_dir),
        );
        let rest = self.settings.monitor.log.point_at(file);
        self.settings.monitor.counted += u32::try_from(rest).unwrap_or(u32::MAX);
    }

    /// Determines whether client writes are blocked, and why.
    fn check_blocked_writes(&mut self, poll: &PrimaryLook) {
        let monitor = &mut self.settings.monitor;
        monitor.blocked = monitor.waits.blocked_writes(os::now(), poll, &monitor.read_only);
    }

    /// Whether the server is not read-only by default, no commit is waiting for a standby, and
    /// nothing blocks replay.
    pub(crate) fn is_unhindered(&self) -> bool {
        let held_up = matches!(
            self.settings.monitor.blocked,
            Some(Blocked::ReadOnly { .. } | Blocked::Waiting { .. })
        );
        let waits = self.settings.monitor.waits.longest(os::now()).is_some();
        !waits && !held_up && !self.upstream.replay_block.is_any()
    }

    async fn count_cancelled(&mut self, poll: &PrimaryLook) {
        // While idle this can be skipped: a reload or a log rotation ends the idle state.
        let asked = self.settings.monitor.logging_at;
        if os::now().since(asked) >= LOGGING_INTERVAL && !self.rest.is_on()
            || self.is_surveyed_since(asked)
        {
            self.locate_server_log().await;
        }
        let logged = u32::try_from(self.settings.monitor.log.count()).unwrap_or(u32::MAX);
        let reached = |of: fn(&StandbyFacts) -> Lsn| {
            nth(&self.downstream.sync, &poll.standbys, self.downstream.sync.k, of)
        };
        let confirmed = Confirmed {
            setting: poll.moving.sync.clone(),
            reached: (reached(|s| s.flushed), reached(|s| s.replayed)),
        };
        let sampled = self.settings.monitor.sampled.see(confirmed, poll.waiters.clone());
        // The log and the sampling may both see the same wait, possibly in different polls.
        self.settings.monitor.counted =
            self.settings.monitor.counted.saturating_add(logged.max(sampled));
        let known = self.settings.monitor.whole && self.settings.monitor.log.is_known();
        self.settings.monitor.cancelled = known.then_some(self.settings.monitor.counted);
    }
}
