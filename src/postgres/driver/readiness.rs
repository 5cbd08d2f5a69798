//! The periodic checks, and the restarts that they call for.

use quorate_adapter::tls::postgres_requires_tls;
use quorate_config::agent::is_tls_file;
use quorate_machine::Goal;
use quorate_model::Span;
use quorate_model::backoff::Backoff;
use quorate_model::observation::Certificate;
use quorate_model::readiness::{ArchiveFails, Reach, Sender, Serving};
use quorate_os as os;
use quorate_pgclient::sql;
use quorate_wire::credentials::certificate_in;
use tokio::sync::watch;

use super::Driver;
use crate::monitor::readiness::PeerProbeResult;
use crate::monitor::replay_block::ReplayBlock;
use crate::monitor::server_events::ServerTimes;
use crate::rebuild::diverged_wal;
use crate::roles;
use crate::settings::pending;
use crate::setup::Setup;

/// The connections that carry data; the unencrypted ones come first.
pub(crate) const SENDERS: &str = concat!(
    "SELECT DISTINCT application_name, CASE WHEN client_addr IS NOT NULL THEN is_encrypted END FROM ",
    quorate_pgclient::senders!(),
    " WHERE state <> 'startup' ORDER BY 2, 1 LIMIT 100"
);

/// The pause between restarts of a standby that is broken or has too low settings.
pub(crate) const RESTART_BACKOFF: Backoff = Backoff::steep(Span::secs(60), Span::secs(600));

/// How often the slots are checked.
pub(crate) const SLOTS_INTERVAL: Span = Span::secs(10);

/// The same while idle.
pub(crate) const SLOTS_IDLE_INTERVAL: Span = Span::secs(60);

/// The same while a connected standby has no slot.
pub(crate) const MISSING_INTERVAL: Span = Span::secs(1);

/// How often collation versions are checked.
pub(crate) const COLLATIONS_INTERVAL: Span = Span::secs(60);

impl Driver {
    /// The readiness section of the report.
    pub(super) fn serving(&self) -> Serving {
        let now = os::now();
        let reach = |tried: &watch::Receiver<PeerProbeResult>| {
            let PeerProbeResult { node, ended, refused, no_session, .. } = tried.borrow().clone();
            Some(Reach { node, age: now.since(ended), refused: refused?, no_session })
        };
        // Before the first checks, they count as a day old.
        let age = self
            .downstream
            .slots
            .checked
            .map_or(86_400, |at| now.since(at).as_millis() / 10_000 * 10);
        Serving {
            age: Some(Span::secs(age)),
            held: self.upstream.replay_block.held(now),
            apply_delay: if self.report.resource.writable {
                String::new()
            } else {
                self.upstream.replay_block.delay.clone()
            },
            missing_database: self.settings.missing_database.clone(),
            reaches: self.upstream.probes.tried.iter().filter_map(reach).collect(),
            slots: self.downstream.slots.all.clone(),
            keeps: self.downstream.slots.told(),
            unreadable: self.settings.unreadable.clone(),
            unreadable_rule: self.settings.unreadable_rule.clone(),
            unread: self.settings.pending.reload.clone(),
            restart_for: self.settings.pending.restart.clone(),
            gaps: self.archiving.timeline_gaps.mute,
            certificates: self.checks.certificates.clone(),
            collations: self.checks.collations.1.clone(),
            installed: self.checks.installed.borrow().clone(),
            libraries: self.checks.libraries.borrow().missing.clone(),
            preloaded: self.checks.libraries.borrow().preloaded.clone(),
            offers: self.settings.offers.clone(),
            owed: self.archiving.backlog.owed.clone(),
            diverged: self.data.diverged_bytes,
            kept_unlogged: self.data.kept_unlogged.clone(),
            senders: self.downstream.senders.clone(),
            unlogged: self.checks.unlogged.tables(),
            transfer: self.transfer_facts(),
            archive: self
                .archiving
                .failure
                .clone()
                .map(|(at, fails)| ArchiveFails { age: fails.age + os::now().since(at), ..fails }),
        }
    }

    /// Whether those checks found no problem that an operator may be fixing now.
    pub(super) fn has_no_open_problems(&self) -> bool {
        self.settings.unreadable.is_empty()
            && self.settings.unreadable_rule.is_empty()
            && self.settings.missing_database.is_empty()
            && self.archiving.failure.is_none()
            && self.archiving.backlog.owed.is_none()
    }

    /// Runs the slow periodic checks, if they are due: slots, configuration files and archiver.
    pub(super) async fn run_periodic_checks(&mut self) {
        let now = os::now();
        // Also check often while writes are disabled, so that re-enabling them shows up promptly.
        let soon = self.downstream.slots.misses_a_receiver(&self.setup, &self.report)
            || self.has_new_logical_slot()
            || self.has_physical_slot_to_copy()
            || self.downstream.senders.iter().flatten().any(|sender| {
                sender.is_plain_between(&self.setup.default_sync)
                    && postgres_requires_tls(&self.setup.config)
            })
            || !self.settings.monitor.read_only.is_empty();
        let is_idle = self.downstream.slots.checked.is_some_and(|at| self.idle.is_on_since(at));
        let usual = if is_idle { SLOTS_IDLE_INTERVAL } else { SLOTS_INTERVAL };
        let interval = if soon { MISSING_INTERVAL } else { usual };
        if self.downstream.slots.checked.is_some_and(|at| now.since(at) < interval) {
            // The next poll tries again.
            let _ = self.list_slots(false).await;
            if self.report.resource.writable && !is_idle {
                self.settings.monitor.find_read_only(&mut self.connection).await;
            }
            return;
        }
        if self.checks.liveness.write_ok().is_some() && !self.checks.liveness.is_unhealthy() {
            // These checks are slow on a loaded host, and the lease needs the last write reported.
            self.send_report().await;
        }
        let major = self.setup.programs.major;
        if self.connection.session().await.is_err() {
            return;
        }
        let is_listed = self.list_slots(true).await.is_ok();
        if is_listed {
            self.downstream.slots.checked = Some(now);
        }
        if let Err(failure) = self.keep_slots().await {
            tracing::debug!("cannot maintain the replication slots for the peers: {}", failure.0);
        }
        if is_listed && let Err(failure) = self.copy_physical_slots().await {
            tracing::debug!("cannot maintain the copies of physical slots: {}", failure.0);
        }
        self.read_configuration().await;
        let rows =
            async { self.connection.session().await.ok()?.query(SENDERS, &[]).await.ok() }.await;
        self.downstream.senders = rows.map(|rows| {
            rows.iter().map(|row| Sender { name: row.get(0), is_encrypted: row.get(1) }).collect()
        });
        self.archiving.backlog.update(&self.setup, &mut self.connection).await;
        (self.data.diverged_bytes, self.data.kept_unlogged) =
            diverged_wal::prune(&self.setup, &mut self.report);
        self.settings.report_overridden(&self.setup, &mut self.connection, &mut self.report).await;
        // The recorded collation version is replicated, so maintenance on the primary changes the
        // result here.
        let asked = self.checks.collations.0;
        if major >= 15
            && asked.is_none_or(|at| now.since(at) >= COLLATIONS_INTERVAL)
            && let Ok(client) = self.connection.session().await
            && let Ok(differ) = sql::collations(client).await
        {
            self.checks.collations = (Some(now), differ);
        }
        self.settings.monitor.find_read_only(&mut self.connection).await;
        let archives =
            self.archiving.poll_archiver(&self.setup, &mut self.connection, &mut self.report).await;
        // With backups, the repository's own list shows the gaps.
        if let Some(history) = &self.report.resource.history
            && archives
            && self.report.resource.writable
            && self.backup.borrow().is_none()
        {
            self.archiving.segment_gaps.inspect(&self.setup, history);
        }
    }

    /// Reads the configuration, and what is pending in it. A query that fails leaves its last result.
    async fn read_configuration(&mut self) {
        let major = self.setup.programs.major;
        if let Ok(client) = self.connection.session().await
            && let Ok(unreadable) = sql::unreadable(client).await
        {
            self.settings.unreadable = unreadable.unwrap_or_default();
        }
        if let Ok(client) = self.connection.session().await
            && let Ok(rule) = sql::unreadable_rule(client).await
        {
            self.settings.unreadable_rule = rule.unwrap_or_default();
        }
        let (config, peers) = (self.setup.config.clone(), self.setup.default_sync.len());
        if let Ok(client) = self.connection.session().await
            && let Ok(awaiting) = pending::inspect(client, &config, major, peers).await
        {
            self.settings.pending = awaiting;
        }
        if let Ok(client) = self.connection.session().await
            && let Ok(times) = ServerTimes::read(client).await
        {
            for (at, change) in
                self.checks.server_watch.observe(times, &self.settings.pending.files)
            {
                self.report.note_event(at, change);
            }
        }
        if let Ok(client) = self.connection.session().await
            && let Ok(file) = sql::certificate(client).await
        {
            self.checks.certificates = certificates_of(&self.setup, &file);
        }
        if let Ok(client) = self.connection.session().await
            && let Ok(offers) = sql::offers(client).await
        {
            self.settings.offers = Some(offers);
        }
        let exists = "SELECT FROM pg_database WHERE datname = $1::text::name";
        if let Ok(client) = self.connection.session().await
            && let Ok(rows) = client.query(exists, &[&config.database]).await
        {
            self.settings.missing_database =
                if rows.is_empty() { config.database } else { String::new() };
        }
    }

    /// Restarts a standby that paused replay because its settings are lower than the primary's, and
    /// would exit if promoted. It restarts with the values that the WAL requires. Returns true if
    /// the goal has to be reached again.
    pub(super) async fn restart_if_settings_too_low(&mut self, goal: &Goal) -> bool {
        let now = os::now();
        let lately = !self.server.restarts.is_due(now);
        if !self.upstream.replay_block.fatal || lately || !matches!(goal, Goal::Standby { .. }) {
            return false;
        }
        let by = std::mem::take(&mut self.upstream.replay_block.by);
        tracing::warn!("replay stopped: {by}: restarting the database");
        let stopped = roles::stop::gracefully(self).await;
        self.upstream.replay_block = ReplayBlock::default();
        self.server.restarts.count(RESTART_BACKOFF, now);
        if let Err(failure) = &stopped {
            self.report.note(format!("the server could not be stopped: {}", failure.0));
        }
        self.report.note_found(
            format!("replay stopped: {by}"),
            "restarted with the settings that the WAL requires".into(),
        );
        true
    }

    /// Restarts a standby that fails every new connection. True: the goal has to be reached again.
    pub(super) async fn restart_if_broken(&mut self, goal: &Goal) -> bool {
        let now = os::now();
        let signs = self.checks.liveness.signs();
        let lately = !self.server.restarts.is_due(now);
        if !signs.broken && !lately && !self.upstream.replay_block.fatal {
            self.server.restarts.reset();
        }
        if !signs.broken || lately || !matches!(goal, Goal::Standby { .. }) {
            return false;
        }
        self.server.restarts.count(RESTART_BACKOFF, now);
        if let Err(failure) = self.kill("it refused every new connection").await {
            self.report.note(format!("the server could not be stopped: {}", failure.0));
        }
        let what = format!("the server refused every new connection ({})", signs.refuses);
        self.report.note_found(what, "restarted".into());
        true
    }
}

/// PostgreSQL's server and replication certificates. Connections that verify them fail once
/// they expire.
pub(crate) fn certificates_of(setup: &Setup, server: &str) -> Vec<Certificate> {
    let options = setup.config.replication_options.as_deref().unwrap_or_default();
    let client = options.split_whitespace().find_map(|option| option.strip_prefix("sslcert="));
    let both = [("PostgreSQL", server), ("replication", client.unwrap_or_default())];
    let read = |(what, file): (&str, &str)| {
        let path = setup.config.data_dir.join(file.trim_matches('\''));
        certificate_in(&path, what, os::wall()).ok()
    };
    // The node's own certificate is reported already.
    both.into_iter()
        .filter(|(_, file)| !file.is_empty() && !is_tls_file(file.as_ref()))
        .filter_map(read)
        .collect()
}
