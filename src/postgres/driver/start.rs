//! Starts the server as a standby.

use std::os::unix::fs::OpenOptionsExt as _;
use std::process::Stdio;
use std::time::Duration;

use quorate_machine::Upstream;
use quorate_model::Span;
use quorate_model::observation::ResourceState;
use quorate_os as os;
use quorate_pgdata::control::Control;
use quorate_pgdata::programs::Programs;
use quorate_pgdata::{conf as files, directory, wal};

use super::Driver;
use crate::archive::{self, Fetching};
use crate::failure::{Done, Failed, failed};
use crate::lifecycle::start::{Queries, has_replayed_all, not_started};
use crate::lifecycle::{data_identity, partial_wal};
use crate::monitor::intervals::POLL_INTERVAL;
use crate::monitor::readiness::{self, PeerProbes};
use crate::monitor::server_log;
use crate::rebuild::unfinished;
use crate::settings;
use crate::setup::Setup;
use crate::unlogged::keep;
use crate::upgrade::debian;

/// A start that replays nothing for this long is considered stalled.
pub(crate) const STALL_TIMEOUT: Span = Span::secs(30);

/// Bytes that the startup process must read to count as replaying. While waiting for WAL it reads
/// less: one page per retry (`wal_retrieve_retry_interval`).
pub(crate) const REPLAY_MIN_BYTES: u64 = 256 * 1024;

impl Driver {
    /// Starts the server as a standby, whatever its previous role, and waits until it accepts
    /// connections. A rewound server needs WAL from its upstream before it does.
    pub(super) async fn start(&mut self, upstream: Option<&Upstream>) -> Done {
        self.launch(upstream, Queries::AsStandby).await?;
        self.send_report().await;
        self.server.starting.reset_stall_timer();
        let mut checked = tokio::time::interval(POLL_INTERVAL);
        loop {
            tokio::select! {
                _ = checked.tick() => self.check_startup_stall(upstream).await?,
                () = self.server.exited() => {
                    self.server.exit = None;
                    let last = self.server.last_words(&self.setup).await;
                    return not_started(last);
                }
                () = tokio::time::sleep(Duration::from_millis(10)) => {
                    let enters = self.connection.session().await.is_ok();
                    // Check before the server reports anything, and before it streams much WAL.
                    self.stop_if_data_replaced().await?;
                    if enters {
                        self.server.starting.reset_stall_timer();
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Changes to the programs of the major version that new data has.
    pub(super) fn use_version(&mut self, major: u32) -> Done {
        if major != self.setup.programs.major {
            let found = Programs::of_version(&self.setup.config, major).map_err(Failed::new)?;
            self.setup.programs = found.of_agent(&self.setup.state_dir);
            self.upstream.probes = PeerProbes::start(&self.setup);
            let (next_start, start_problem) =
                settings::startup_check::NextStart::watch(&self.setup);
            self.checks.next_start = next_start;
            self.checks.start_problem = start_problem;
            self.checks.installed = readiness::watch_installed(&self.setup.programs);
        }
        Ok(())
    }

    /// Starts the postmaster as a standby, and returns its PID.
    pub(super) async fn launch(
        &mut self,
        upstream: Option<&Upstream>,
        queries: Queries<'_>,
    ) -> Result<u32, Failed> {
        let config = self.setup.config.clone();
        let data_dir = &config.data_dir;
        if unfinished::is_here(&self.setup) {
            return failed(
                "a rebuild of this node was interrupted; waiting for a primary to clone \
                           from",
            );
        }
        if let Some(misfit) = self.setup.programs.misfit(data_dir) {
            return failed(misfit);
        }
        // Check again: the directory may have changed, for example through a clone.
        data_identity::require_tablespaces(&self.setup)?;
        self.kill_previous_server().await?;
        self.setup.programs.end_leftovers().await.map_err(Failed::new)?;
        debian::follow(&config, self.setup.programs.major);
        // The agent reports a failure once the server runs.
        let _ = crate::tls::offer(&config).await;
        partial_wal::clear(data_dir)?;
        wal::remove_loose_placeholders(data_dir)?;
        directory::signal_standby(data_dir)?;
        // The WAL comparison applied to the previous server. A fresh copy needs none.
        self.upstream.following = self.rebuilds.source.take().filter(|of| upstream == Some(of));
        let mut arguments = self.arguments(upstream).await?;
        if matches!(queries, Queries::AsStandby) {
            keep::disarm(data_dir)?;
        }
        if let Queries::AfterPromotion { lowered } = queries {
            // The last value on the command line counts.
            arguments.extend(["-c".into(), "hot_standby=off".into()]);
            for setting in
                quorate_pgdata::settings::TABLE.iter().filter(|one| lowered.contains(&one.name))
            {
                let value = setting.value(&config, &self.setup.users_value(setting.name).await?);
                arguments.extend([
                    "-c".into(),
                    format!("{}={}", setting.name, value.unwrap_or_default()),
                ]);
            }
        }
        std::fs::create_dir_all(&config.socket_dir)?;
        create_stats_directory(&self.setup).await?;
        let locale = locale_variables(&self.setup.users_value("lc_messages").await?);
        self.state(ResourceState::Starting);
        // The end of WAL is unknown until the new server reports it.
        (self.report.resource.stopped, self.report.resource.position) = (None, None);
        let log = server_log::path(&self.setup.config, &self.setup.state_dir);
        // Mode 0600: the log contains statements and their data.
        let file = std::fs::OpenOptions::new().create(true).append(true).mode(0o600).open(&log);
        let log = file
            .map_err(|e| Failed::new(format!("cannot open server log {}: {e}", log.display())))?;
        // Ignore the log output of earlier starts.
        self.server.starting.log = server_log::ends(&self.setup);
        let mut command = os::child::without_secrets(self.setup.programs.path("postgres"));
        command
            .arg("-D")
            .arg(data_dir)
            .args(arguments)
            .envs(quorate_pgdata::environment::ServerEnvironment::of(&config).variables())
            .env_remove("LC_ALL")
            .env_remove("LANGUAGE")
            .envs(locale)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let pid = os::child::spawn_in_session(command)?;
        if !self.watch(pid) {
            return not_started(self.server.last_words(&self.setup).await);
        }
        self.settings.managed.without_upstream = upstream.is_none().then_some(pid);
        Ok(pid)
    }

    /// Fails if startup has stalled. A server that is not consistent and replays nothing is waiting
    /// for WAL that no node supplies: it needs a new clone, or its former upstream.
    pub(super) async fn check_startup_stall(&mut self, upstream: Option<&Upstream>) -> Done {
        let Some((server, _)) = &self.server.exit else { return Ok(()) };
        let children = os::processes::children(*server);
        let titles: Vec<(u32, String)> =
            children.into_iter().map(|pid| (pid, os::processes::command_of(pid))).collect();
        let mut startup: Vec<u32> = vec![];
        startup.extend(titles.iter().filter(|(_, t)| t.contains("startup")).map(|(pid, _)| pid));
        if Fetching::observe(&self.setup.state_dir).running {
            startup.clear();
        }
        let now = os::now();
        let all = has_replayed_all(&titles, self.server.starting.segment_bytes);
        let still = if all {
            self.server.starting.still.goes_on(now)
        } else {
            self.server.starting.still.observe(&startup, REPLAY_MIN_BYTES, now)
        };
        if still <= STALL_TIMEOUT {
            return Ok(());
        }
        self.server.starting.reset_stall_timer();
        let last = self.server.last_words(&self.setup).await;
        let Some(upstream) = upstream.filter(|u| u.history.is_some()) else {
            return failed(format!(
                "the server accepts no connections and has made no progress for {still}: if it \
                 needs WAL, there is no upstream to stream from; server log: {last}"
            ));
        };
        // Connections may fail for other reasons. Discard the data only if its control file
        // requires WAL that the upstream does not have.
        let control = Control::read(&self.setup.programs, &self.setup.config.data_dir).await?;
        let answer = self.source(upstream).ask(control.checkpoint, control.segment_bytes).await?;
        let never_ends = control.awaits_backup_end && all;
        if !never_ends && control.consistent.lsn <= answer.end {
            return failed(format!(
                "the server accepts no connections and has made no progress for {still}; server \
                 log: {last}"
            ));
        }
        self.rebuilds.needs_copy = true;
        failed(format!(
            "the server cannot reach a consistent state with {}'s WAL (it needs {}, but that WAL \
             ends at {}): cloning; server log: {last}",
            upstream.node,
            if never_ends {
                "the end of its backup".into()
            } else {
                control.consistent.lsn.to_string()
            },
            answer.end
        ))
    }

    /// Writes the settings for a start and returns its command line. The user's values, which are
    /// what the files contain without the agent's lines, are kept where they are safe.
    async fn arguments(&mut self, upstream: Option<&Upstream>) -> Result<Vec<String>, Failed> {
        let config = self.setup.config.clone();
        let main = config.main_file();
        if !main.exists() {
            return failed(format!(
                "{} does not exist: if the configuration is elsewhere (Debian: \
                 /etc/postgresql/…/postgresql.conf), set postgres.config_file in agent.yaml",
                main.display()
            ));
        }
        let by_system = files::auto_value(&config.data_dir, "restore_command")
            .filter(|value| !value.is_empty() && !archive::is_wrapper(value));
        // Save the value before removing the line, so that a crash in between does not lose it.
        if by_system.is_some() {
            self.archiving.archive.system.clone_from(&by_system);
            self.archiving.archive.save(&self.setup.state_dir)?;
        }
        files::uncover_user_values(&config.data_dir)?;
        let control = Control::read(&self.setup.programs, &config.data_dir).await?;
        self.server.starting.segment_bytes = control.segment_bytes;
        let mut arguments = self.setup.server_arguments(&control).await?;
        arguments.extend(self.save_unlogged(upstream, &control).await?);
        let restore_command = self.setup.users_value("restore_command").await?;
        self.archiving.archive.record_at_start(
            &self.setup,
            by_system,
            restore_command,
            control.segment_bytes,
        )?;
        // A starting server tries the archive before `pg_wal` for every segment, so a hung archive
        // would block startup. Segments restored earlier are already in `pg_wal`.
        self.archiving.archive.close(&self.setup)?;
        self.upstream.stall.starts();
        let moving = self.settings(upstream);
        files::write_moving(&config.data_dir, &moving)?;
        self.settings.monitor.note_start(&self.setup, &moving.sync);
        self.settings.managed.record(moving, os::now());
        Ok(arguments)
    }
}

/// Creates `stats_temp_directory` (up to version 14), without which the server does not start.
/// Debian puts it where every reboot removes it, and `pg_ctlcluster` recreates it at each
/// start.
pub(crate) async fn create_stats_directory(setup: &Setup) -> Done {
    if setup.programs.major < 15 {
        let directory = setup.users_value("stats_temp_directory").await?;
        std::fs::create_dir_all(setup.config.data_dir.join(directory))?;
    }
    Ok(())
}

/// The server logs in English unless `lc_messages` says otherwise. Translated messages need a
/// character set that can show them, or they turn into question marks.
pub(crate) fn locale_variables(lc_messages: &str) -> [(&'static str, String); 2] {
    let locale = if lc_messages.is_empty() { "C" } else { lc_messages };
    [("LC_MESSAGES", "C".into()), ("LC_CTYPE", locale.into())]
}
