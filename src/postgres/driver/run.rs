//! The loop of the driver: it reaches each goal, and then polls the server until the next one.

use std::time::Duration;

use quorate_adapter::background::{Checkpointing, Proving};
use quorate_adapter::{Asked, Port, Seen};
use quorate_machine::Goal;
use quorate_model::message::Message;
use quorate_model::observation::{Blocked, ResourceState, Setback};
use quorate_model::record::shape;
use quorate_model::{Epoch, Span, SyncSet, Timestamp};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgdata as pgdata;
use quorate_pgdata::directory;

use super::{Driver, Shared};
use crate::archive::archiver::Archiving;
use crate::connection::Connection;
use crate::failure::Failed;
use crate::lifecycle::data_identity::DataState;
use crate::monitor::checks::HealthChecks;
use crate::monitor::readiness::PeerProbes;
use crate::monitor::server_log;
use crate::process::{ServerProcess, exited};
use crate::replication::downstream::Downstream;
use crate::replication::upstream_link::UpstreamLink;
use crate::report::Report;
use crate::roles::server::Reached;
use crate::settings::state::SettingsState;
use crate::setup::Setup;
use crate::{archive, roles, unlogged};

/// A server that ran this long before exiting is not in a crash loop.
pub(crate) const CRASH_LOOP_WINDOW: Span = Span::secs(60);

/// The initial delay before a failed attempt is retried.
pub(crate) const RETRY: Duration = Duration::from_millis(300);

pub(crate) async fn run_sharing(setup: Setup, mut port: Port, shared: Shared) {
    let checks = HealthChecks::start(&setup, &port.idle);
    let mut driver = Driver {
        report: Report::new(),
        connection: Connection::new(setup.config.clone(), checks.liveness.last_login.clone()),
        server: ServerProcess { since: os::now(), ..ServerProcess::default() },
        upstream: UpstreamLink::default(),
        downstream: Downstream::new(default_sync(&setup), port.peer_reports),
        data: DataState::new(port.data),
        rebuilds: Default::default(),
        settings: SettingsState::default(),
        archiving: Archiving::default(),
        checks,
        setup,
        out: port.seen,
        idle: port.idle,
        backup: port.backup,
        restore: port.restore,
        last_wal: port.last_wal,
        discards_unlogged: port.discards_unlogged,
    };
    driver.checks.liveness.progress = shared.progress;
    driver.checks.test_writer.log = shared.writes;
    driver.rebuilds.rule = shared.copies;
    driver.upstream.busy_peers = shared.busy_peers;
    driver.archiving.archive = archive::Archive::recall(&driver.setup, &mut driver.report);
    driver.settings.monitor.reloaded = Some(port.unsynchronised);
    driver.settings.monitor.recall(&driver.setup);
    driver.checks.unlogged = unlogged::Surveyor::recall(&driver.setup.state_dir);
    // If the server is already running, ignore what its logs contain so far.
    driver.server.starting.log = server_log::ends(&driver.setup);
    driver.upstream.probes = PeerProbes::start(&driver.setup);
    // These outlive the goal: a change of the synchronous set is a new goal, and must not cancel a
    // checkpoint or a test write that an operator is waiting for.
    let mut checkpointing: Option<Checkpointing> = None;
    let mut proving: Option<Proving> = None;
    loop {
        let (id, goal) = port.goal.borrow_and_update().clone();
        if id == 0 {
            if port.goal.changed().await.is_err() {
                return;
            }
            continue;
        }
        tokio::select! {
            biased;
            changed = port.goal.changed() => if changed.is_err() { return },
            () = driver.pursue(id, &goal, &mut port.asked, &mut checkpointing, &mut proving) => {}
        }
    }
}

pub(crate) fn default_sync(setup: &Setup) -> SyncSet {
    let members: quorate_model::Members =
        setup.default_sync.iter().map(|n| quorate_model::Member::new(n.clone(), "")).collect();
    let k = setup.synchronous_standbys.min(members.len());
    SyncSet { members, k }
}

impl Driver {
    /// Reaches the goal and then monitors the server, until a new goal cancels this future.
    async fn pursue(
        &mut self,
        id: u64,
        goal: &Goal,
        asked: &mut Asked,
        checkpointing: &mut Option<Checkpointing>,
        proving: &mut Option<Proving>,
    ) {
        // Set while a standby keeps exiting soon after each start.
        let mut short_lived: Option<Setback> = None;
        self.report.resource.failure.clear();
        self.report.facts.setback = None;
        self.report.resource.receives_no_wal = false;
        loop {
            self.idle.note(false);
            match roles::reach(self, goal).await {
                Ok(Reached::Goal) => {
                    self.report.resource.settled = id;
                    self.report.facts.trouble.clear();
                    self.report.facts.setback = short_lived.clone().filter(|s| s.times > 1);
                    self.report.resource.failure.clear();
                    // Report without another poll: the state is fresh, and a failover is waiting.
                    self.send_report().await;
                }
                Ok(Reached::Rebuilt) => {
                    self.report.facts.setback = None;
                    self.wait_to_retry(goal, "rebuilt; starting again".into()).await;
                    continue;
                }
                Err(failure) => {
                    self.note_failure(goal, &failure);
                    self.wait_to_retry(goal, failure.0).await;
                    continue;
                }
            }
            if matches!(goal, Goal::Standby { .. } | Goal::Primary { .. })
                && self.server.exit.is_some()
            {
                self.inspect().await;
            }
            self.send_report().await;
            self.checks.poll_quickly();
            let reached = os::now();
            let mut restore = self.restore.clone();
            loop {
                tokio::select! {
                    biased;
                    () = exited(self.server.exit.as_ref()) => {
                        self.note_death(goal).await;
                        self.send_report().await;
                        match goal {
                            // Restart a standby, but not a primary, which must win a new epoch
                            // first.
                            Goal::Standby { .. } => {
                                self.pause_before_restart(reached, &mut short_lived).await;
                                break;
                            }
                            Goal::Primary { .. } | Goal::Sharing { .. } | Goal::Stopped(_) | Goal::HandOver { .. } => {}
                        }
                    }
                    Ok(()) = restore.changed(), if matches!(goal, Goal::Standby { .. }) => {
                        if let Err(Failed(why)) = self.prepare_for_unlogged().await {
                            tracing::warn!("cannot prepare for the unlogged tables: {why}");
                        }
                    }
                    changed = asked.checkpoint.changed(), if checkpointing.is_none() => {
                        if changed.is_ok() && matches!(goal, Goal::Primary { .. }) {
                            let step = asked.checkpoint.borrow_and_update().clone();
                            *checkpointing = Some(self.begin_checkpoint(step));
                            self.send_report().await;
                        }
                    }
                    failure = Checkpointing::end(checkpointing) => {
                        if let Some(ended) = checkpointing.take() {
                            ended.note(&mut self.report.facts, failure);
                            let _ = self.list_slots(true).await;
                            self.send_report().await;
                        }
                    }
                    changed = asked.prove.changed(), if proving.is_none() => {
                        if changed.is_ok() && let Goal::Primary { epoch, .. } = goal {
                            let asked = asked.prove.borrow_and_update().clone();
                            *proving = Some(self.begin_proof(*epoch, asked));
                        }
                    }
                    message = Proving::end(proving) => {
                        if let Some(proof) = proving.take() {
                            if let Err(why) = &message {
                                self.report.note(format!("the test write failed: {why}"));
                            }
                            proof.note(&mut self.report.facts, message);
                            self.send_report().await;
                        }
                    }
                    () = self.until_due() => {
                        self.checks.note_due(&self.setup, &self.server);
                        if short_lived.is_some() && os::now().since(reached) >= CRASH_LOOP_WINDOW {
                            (short_lived, self.report.facts.setback) = (None, None);
                        }
                        if !self.poll_goal(goal, reached).await { break; }
                    }
                }
            }
            if matches!(goal, Goal::Standby { .. }) {
                // The goal no longer holds: the server is gone, or its data must be rebuilt.
                self.report.resource.settled = 0;
            }
        }
    }

    /// Counts a failed attempt, and logs it unless it is like the last.
    fn note_failure(&mut self, goal: &Goal, failure: &Failed) {
        let is_repeated = shape(&self.report.resource.failure) == shape(&failure.0);
        if !is_repeated {
            tracing::warn!("the server cannot {}: {}", goal.describe(), failure.0);
        }
        let before = self.report.facts.setback.take();
        self.report.facts.setback = Some(Setback::after(before, &failure.0, os::wall()));
    }

    fn begin_checkpoint(&mut self, step: String) -> Checkpointing {
        let config = self.setup.config.clone();
        // Meanwhile, test whether this node could follow the next primary.
        let tries = self.upstream.probes.clone().try_now();
        let surveyor = self.checks.unlogged.clone();
        let next_start = self.checks.next_start.clone();
        let write = async move {
            let write = async {
                let session = Session::connect(&config).await?;
                session.execute_unbounded("CHECKPOINT").await
            };
            let written = tokio::join!(write, tries, Box::pin(next_start.rehearse())).0;
            // The plane checks the plan once more, with these tables and the slots.
            surveyor.survey(config, true).await;
            written
        };
        Checkpointing::begin(&mut self.report.facts, step, write)
    }

    /// Counts the exit of a standby that has run since `reached`, and waits longer after each early one.
    async fn pause_before_restart(
        &mut self,
        reached: Timestamp,
        short_lived: &mut Option<Setback>,
    ) {
        let asked = pgdata::control::ended_cleanly(&self.setup.config.data_dir);
        if asked || os::now().since(reached) >= CRASH_LOOP_WINDOW {
            *short_lived = None;
        }
        if !asked {
            *short_lived = Some(self.server.record_early_exit(&self.setup, short_lived.take()));
        }
        let pauses = short_lived.as_ref().map_or(1, Setback::pauses);
        self.report.facts.setback = short_lived.clone().filter(|s| s.times > 1);
        self.send_report().await;
        tokio::time::sleep(Duration::from_millis(200) * pauses).await;
    }

    /// One poll. Returns whether the goal still holds.
    async fn poll_goal(&mut self, goal: &Goal, reached: Timestamp) -> bool {
        if self.kill_if_data_dir_moved().await {
            self.send_report().await;
            if matches!(goal, Goal::Standby { .. }) {
                return false;
            }
        }
        self.inspect().await;
        if matches!(goal, Goal::Standby { .. }) {
            self.append_needed_wal().await;
        }
        let again = self.enforce_goal(goal).await
            || self.restart_if_settings_too_low(goal).await
            || self.restart_if_broken(goal).await;
        self.send_report().await;
        if again || self.must_rebuild(goal).await {
            return false;
        }
        self.back_off(goal, reached);
        let managed = &mut self.settings.managed;
        managed.fill_again(&self.setup, &mut self.report, &self.server, &self.idle);
        self.note_pace(goal);
        true
    }

    fn begin_proof(&mut self, epoch: Epoch, asked: String) -> Proving {
        let config = self.setup.config.clone();
        let writes = self.checks.writes.clone();
        let write =
            async move { writes.prove(&config, os::now()).await.map_err(|e| e.to_string()) };
        Proving::begin(&mut self.report.facts, epoch, asked, write)
    }

    /// Reports why the goal is not reached, and waits longer after each setback.
    async fn wait_to_retry(&mut self, goal: &Goal, why: Message) {
        self.report.facts.trouble.clone_from(&why);
        let pauses = self.report.facts.setback.as_ref().map_or(1, Setback::pauses);
        self.report.resource.failure = why.into();
        self.checks.poll_quickly();
        self.poll_while_failing(goal).await;
        // Never retry a promotion automatically: its outcome must be assessed first.
        if matches!(goal, Goal::Primary { .. }) && std::mem::take(&mut self.server.promoting) {
            self.server.exited().await;
        }
        tokio::time::sleep(RETRY).await;
        for _ in 1..pauses {
            self.poll_while_failing(goal).await;
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Keeps polling and reporting while the goal cannot be reached.
    async fn poll_while_failing(&mut self, goal: &Goal) {
        // Nothing else waits for the exit of a primary whose synchronous set is being changed.
        if matches!(goal, Goal::Primary { .. }) && self.report.resource.writable && !self.adopt() {
            self.note_death(goal).await;
        }
        self.inspect().await;
        self.settings.managed.fill_again(&self.setup, &mut self.report, &self.server, &self.idle);
        if matches!(goal, Goal::Standby { .. }) && self.report.resource.writable {
            // A writable server streams from no upstream, so it need not delay a vote even if it
            // cannot be killed.
            self.report.resource.receives_no_wal = true;
            self.enforce_goal(goal).await;
        }
        self.send_report().await;
    }

    pub(super) async fn send_report(&mut self) {
        for what in self.setup.managed_server.take_ended() {
            let hint = "to inspect the data, start a copy of it or create standby.signal first";
            self.report.note_found(what, hint.into());
        }
        self.report.resource.has_data = directory::has_data(&self.setup.config.data_dir);
        self.report.resource.write_ok = self.checks.liveness.write_ok();
        self.report.facts.busy =
            self.server.exit.is_some() && self.checks.liveness.progress.is_busy();
        self.report.facts.strain.slow_flush = self.checks.liveness.signs().slow_flush();
        let (free, total) = os::disk(&self.setup.config.data_dir);
        (self.report.facts.disk_free, self.report.facts.disk_total) = (free, total);
        self.report.facts.unsynchronised_sessions = self.settings.monitor.cancelled;
        self.report.facts.version.clone_from(&self.connection.version);
        self.report.facts.replays_first = self.report.resource.replays_first;
        // Waiting for standbys applies only to a primary. A read-only setting is also reported for
        // a standby, which would refuse writes after promotion.
        let writes = self.report.resource.writable;
        let runs = self.server.exit.is_some();
        let told = |b: &Blocked| writes || runs && matches!(b, Blocked::ReadOnly { .. });
        self.report.facts.blocked = self.settings.monitor.blocked.clone().filter(told);
        self.checks.tend_test_writes(&self.setup, &self.connection, &self.report);
        self.report.facts.stalled = self.report.stalled_standbys();
        let stall = &self.upstream.stall;
        self.report.facts.error = match self.report.facts.setback {
            Some(_) => self.rebuilds.error.clone(),
            None => stall.since.and_then(|_| stall.error.clone()),
        };
        self.report.facts.start_problem =
            if runs { self.checks.start_problem.borrow().clone() } else { None };
        self.report.facts.serving = Some(self.serving());
        let postmaster = self.server.pid();
        // Sending fails only if the runtime is gone, and then the process is exiting.
        let _ = self
            .out
            .send(Seen::Now(Box::new((
                self.report.resource.clone(),
                self.report.facts.clone(),
                postmaster,
            ))))
            .await;
    }

    pub(super) fn state(&mut self, state: ResourceState) {
        let runs = matches!(state, ResourceState::Standby | ResourceState::Primary);
        if state != ResourceState::Hung {
            self.server.seen = state.clone();
        }
        let hangs = runs && self.checks.liveness.signs().silent_since.is_some();
        let state = if hangs { ResourceState::Hung } else { state };
        if self.report.facts.state.word() != state.word() {
            (self.server.since, self.report.facts.since) = (os::now(), os::wall());
        }
        self.report.facts.state = state;
    }
}
