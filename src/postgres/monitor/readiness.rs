//! Checks, before any failure, whether this node could take over, and whether it could replicate from
//! each peer.

use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;
use std::time::Duration;

use quorate_adapter::tls::postgres_requires_tls;
use quorate_config::agent::is_tls_file;
use quorate_machine::Goal;
use quorate_model::backoff::Backoff;
use quorate_model::observation::Certificate;
use quorate_model::readiness::{ArchiveFails, Reach, Sender, Serving};
use quorate_model::{NodeId, Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql;
use quorate_pgdata::programs::Programs;
use quorate_wire::credentials::certificate_in;
use tokio::sync::watch;

use super::replay_block::ReplayBlock;
use super::server_events::ServerTimes;
use crate::connection::Connection;
use crate::lifecycle::standby;
use crate::parts::SettingsState;
use crate::rebuild::{self, diverged_wal};
use crate::report::Report;
use crate::settings::pending;
use crate::{Driver, Setup};

/// The connections that carry data; the unencrypted ones come first.
const SENDERS: &str = concat!(
    "SELECT DISTINCT application_name, CASE WHEN client_addr IS NOT NULL THEN is_encrypted END FROM ",
    quorate_pgclient::senders!(),
    " WHERE state <> 'startup' ORDER BY 2, 1 LIMIT 100"
);
/// The pause between restarts of a standby that is broken or has too low settings.
const RESTART_BACKOFF: Backoff = Backoff::steep(Span::secs(60), Span::secs(600));
/// The pause after a refused test connection.
const PROBE_BACKOFF: Backoff = Backoff::gentle(Span::secs(2), Span::secs(32));
/// The interval between test replication connections. A refused one is retried sooner.
const TRY_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How often to test the database session that a rewind needs, while that test succeeds.
const SESSION_INTERVAL: Span = Span::secs(300);
/// How often the slots are checked.
const SLOTS_INTERVAL: Span = Span::secs(10);
/// The same while idle.
const SLOTS_IDLE_INTERVAL: Span = Span::secs(60);
/// The same while a connected standby has no slot.
const MISSING_INTERVAL: Span = Span::secs(1);
/// How often collation versions are checked.
const COLLATIONS_INTERVAL: Span = Span::secs(60);
/// A `postgres` file larger than this, in bytes, is the binary and not a wrapper script.
const SCRIPT_MAX: u64 = 1 << 20;
/// Timeout for one test connection.
const TRY_MAX: Duration = Duration::from_secs(4);
/// How long a switchover waits for all test connections.
const RETEST_TIMEOUT: Duration = Duration::from_secs(6);

/// The latest results of the test replication connections to the peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerProbes {
    tried: Vec<watch::Receiver<PeerProbeResult>>,
    /// When a test of all peers was last requested.
    asked: Option<watch::Sender<Timestamp>>,
}

/// The latest test result for one peer.
#[derive(Clone, Debug)]
struct PeerProbeResult {
    node: NodeId,
    began: Timestamp,
    ended: Timestamp,
    /// Why the connection failed; empty on success. `None` if unknown, as while the peer is
    /// starting or stopping.
    refused: Option<String>,
    /// Why a database session failed although replication is allowed; empty if it did not.
    no_session: String,
}

impl PeerProbes {
    /// Retests all peers before a switchover. Returns when they are done, or after a timeout.
    pub(crate) async fn try_now(mut self) {
        let now = os::now();
        let Some(asked) = &self.asked else { return };
        asked.send_replace(now);
        let all = async {
            for tried in &mut self.tried {
                // An error means that the task has ended, so no result will come.
                let _ = tried.wait_for(|t| t.began >= now).await;
            }
        };
        // A peer that does not respond keeps its previous result.
        let _ = tokio::time::timeout(RETEST_TIMEOUT, all).await;
    }

    /// Starts one task per peer that tests whether this node could stream from it.
    pub(crate) fn start(setup: &Setup) -> Self {
        let asked = watch::Sender::new(Timestamp(0));
        let mut all = vec![];
        for node in &setup.default_sync {
            let (config, routes) = (setup.config.clone(), setup.routes.clone());
            let peer = node.clone();
            let programs = setup.programs.clone();
            let never = PeerProbeResult {
                node: node.clone(),
                began: Timestamp(0),
                ended: Timestamp(0),
                refused: None,
                no_session: String::new(),
            };
            let (out, tried) = watch::channel(never);
            all.push(tried);
            let mut again = asked.subscribe();
            os::tasks::spawn(async move {
                let mut times = 0;
                let mut session_at = Timestamp(0);
                while !out.is_closed() {
                    let began = os::now();
                    // Built for each try, because it can carry the peer's last known address.
                    let way = standby::conninfo(&config, &routes, &peer, rebuild::TOOL);
                    let Some(way) = way else { return };
                    let database =
                        standby::in_database(&way, &config.database) + " replication=database";
                    let refused = replicates(&programs, &(way + " replication=true")).await;
                    let let_in = refused.as_deref() == Some("");
                    let mut no_session = String::new();
                    if let_in && (times > 0 || began >= session_at) {
                        let message = replicates(&programs, &database).await;
                        session_at =
                            if message.is_some() { began + SESSION_INTERVAL } else { began };
                        no_session = message.unwrap_or_default();
                    }
                    times = if let_in && no_session.is_empty() { 0 } else { times + 1 };
                    out.send_modify(|tried| {
                        (tried.began, tried.ended, tried.refused) = (began, os::now(), refused);
                        tried.no_session = no_session;
                    });
                    tokio::select! {
                        changed = again.changed() => match changed {
                            Ok(()) => session_at = began,
                            Err(_) => return,
                        },
                        () = tokio::time::sleep(pause(times)) => {}
                    }
                }
            });
        }
        PeerProbes { tried: all, asked: Some(asked) }
    }
}

/// The delay before the next test. It grows with the number of consecutive refusals.
fn pause(refused: u32) -> Duration {
    match refused {
        0 => TRY_INTERVAL,
        _ => PROBE_BACKOFF.pause(refused).std(),
    }
}

/// Tracks the installed version, which the next start would run. It has its own task, because disk
/// access may block during an upgrade.
pub(crate) fn watch_installed(programs: &Programs) -> watch::Receiver<String> {
    let programs = programs.clone();
    let (out, installed) = watch::channel(String::new());
    os::tasks::spawn(async move {
        let mut asked = None;
        while !out.is_closed() {
            let file = tokio::fs::metadata(programs.path("postgres")).await.ok();
            // A wrapper script may run another binary without changing, so always ask it again.
            let file = file.filter(|m| m.len() > SCRIPT_MAX).map(|m| (m.ino(), m.ctime()));
            if file.is_none() || file != asked || out.borrow().is_empty() {
                asked = file;
                out.send_replace(programs.installed().await.unwrap_or_default());
            }
            let pause = if out.borrow().is_empty() { RETRY_INTERVAL } else { TRY_INTERVAL };
            tokio::time::sleep(pause).await;
        }
    });
    installed
}

impl SettingsState {
    /// Reports, once each, the settings in the configuration files that the command line overrides.
    /// They have no effect, which their author may not know.
    async fn report_overridden(
        &mut self,
        setup: &Setup,
        connection: &mut Connection,
        report: &mut Report,
    ) {
        let fixed = |s: &&quorate_pgdata::settings::Setting| {
            s.kind == quorate_pgdata::settings::Kind::Fixed && s.is_of_words()
        };
        let rows: Vec<_> =
            quorate_pgdata::settings::known(setup.programs.major).filter(fixed).collect();
        let names: Vec<&str> = rows.iter().map(|s| s.name).collect();
        let Ok(client) = connection.session().await else { return };
        let Ok(found) = sql::of_files(client, &names).await else { return };
        let mut overruled = vec![];
        for (name, value, place) in found {
            let Some(row) = rows.iter().find(|s| s.name == name) else { continue };
            if row.is_right(&setup.config, &value) {
                continue;
            }
            let what = format!("{name} = {value} is set in {place}");
            if !self.overruled.contains(&what) {
                let wanted = row.wanted(&setup.config);
                report.note_found(
                    what.clone(),
                    format!("overridden: the server runs with {wanted} ({})", row.why),
                );
            }
            overruled.push(what);
        }
        self.overruled = overruled;
    }
}

impl Driver {
    /// The readiness section of the report.
    pub(crate) fn serving(&self) -> Serving {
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
            forks: self.data.diverged_bytes,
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
    pub(crate) fn has_no_open_problems(&self) -> bool {
        self.settings.unreadable.is_empty()
            && self.settings.unreadable_rule.is_empty()
            && self.settings.missing_database.is_empty()
            && self.archiving.failure.is_none()
            && self.archiving.backlog.owed.is_none()
    }

    /// Runs the slow periodic checks, if they are due: slots, configuration files and archiver.
    pub(crate) async fn run_periodic_checks(&mut self) {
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
        let rests = self.downstream.slots.checked.is_some_and(|at| self.rest.is_on_since(at));
        let usual = if rests { SLOTS_IDLE_INTERVAL } else { SLOTS_INTERVAL };
        let interval = if soon { MISSING_INTERVAL } else { usual };
        if self.downstream.slots.checked.is_some_and(|at| now.since(at) < interval) {
            // The next poll tries again.
            let _ = self.list_slots(false).await;
            if self.report.resource.writable && !rests {
                self.settings.monitor.find_read_only(&mut self.connection).await;
            }
            return;
        }
        if self.checks.liveness.write_ok().is_some() && !self.checks.liveness.is_unhealthy() {
            // These checks are slow on a loaded host, and the lease needs the last write reported.
            self.tell().await;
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

    /// Restarts a standby that paused replay because its settings are lower than the primary's, and
    /// would exit if promoted. It restarts with the values that the WAL requires. Returns true if
    /// the goal has to be reached again.
    pub(crate) async fn restart_if_settings_too_low(&mut self, goal: &Goal) -> bool {
        let now = os::now();
        let lately = !self.server.restarts.is_due(now);
        if !self.upstream.replay_block.fatal || lately || !matches!(goal, Goal::Standby { .. }) {
            return false;
        }
        let by = std::mem::take(&mut self.upstream.replay_block.by);
        tracing::warn!("replay stopped: {by}: restarting the database");
        let stopped = self.stop_gracefully().await;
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
    pub(crate) async fn restart_if_broken(&mut self, goal: &Goal) -> bool {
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
fn certificates_of(setup: &Setup, server: &str) -> Vec<Certificate> {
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

/// Connects as a WAL receiver or a rebuild would. Only `replication=true` matches the `replication`
/// keyword in `pg_hba.conf`.
async fn identify_system(
    programs: &quorate_pgdata::programs::Programs,
    way: &str,
) -> Result<(), String> {
    let asked = programs.run("psql", |c| {
        c.args(["-X", "-A", "-t", "-w", "-c", "IDENTIFY_SYSTEM", "-d"]).arg(way);
    });
    match tokio::time::timeout(TRY_MAX, asked).await {
        Ok(message) => message.map(|_| ()).map_err(|e| e.to_string()),
        Err(_) => Err(format!("no answer within {} s", TRY_MAX.as_secs())),
    }
}

/// Why this node could not stream with the connection string `way`; empty if it could. `None` if
/// the peer is starting or stopping.
async fn replicates(programs: &quorate_pgdata::programs::Programs, way: &str) -> Option<String> {
    /// Exit codes of `pg_isready` (see its manual page): accepting and rejecting connections.
    const ACCEPTS: i32 = 0;
    const REJECTS: i32 = 1;
    let Err(refused) = identify_system(programs, way).await else { return Some(String::new()) };
    let mut asked = programs.command("pg_isready");
    asked.args(["-q", "-t", "2", "-d", way]).stdout(Stdio::null()).stderr(Stdio::null());
    match asked.status().await.ok().and_then(|status| status.code()) {
        Some(REJECTS) => None,
        // The peer may have been starting or stopping during the first attempt.
        Some(ACCEPTS) => {
            let refused = identify_system(programs, way).await.err();
            Some(refused.inspect(|_| os::secrets::note_refused_login()).unwrap_or_default())
        }
        _ => Some(refused),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_keeps_being_refused_is_retried_less_often() {
        assert_eq!((pause(0), pause(1), pause(9)), (TRY_INTERVAL, RETRY_INTERVAL, RETRY_INTERVAL));
        assert_eq!(pause(25), RETRY_INTERVAL * 4);
        assert!(pause(9_999) <= TRY_INTERVAL);
    }
}
