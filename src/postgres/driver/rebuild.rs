//! Creates, rewinds or replaces the data.

use quorate_machine::Upstream;
use quorate_model::Span;
use quorate_model::message::message;
use quorate_model::observation::ResourceState;
use quorate_os as os;
use quorate_os::stillness::Stillness;
use quorate_pgdata::control::Control;
use quorate_pgdata::directory;
use tokio::sync::watch;

use super::Driver;
use crate::failure::{Done, Failed};
use crate::monitor::server_log;
use crate::rebuild::clone::{self, SHOWN_EVERY};
use crate::rebuild::owners_files::{self, Rebuild};
use crate::rebuild::rewind::STALL_TIMEOUT;
use crate::rebuild::rewind_delay::SourceLoad;
use crate::rebuild::state::RunningRewind;
use crate::rebuild::unfinished::{self, Unfinished};
use crate::rebuild::{configuration, unreadable_files};
use crate::replication::source::Source;

impl Driver {
    /// Creates an empty database with `initdb`.
    pub(super) async fn init(&mut self) -> Done {
        self.state(ResourceState::Rebuilding);
        self.report.facts.trouble.clear();
        self.send_report().await;
        let config = self.setup.config.clone();
        tracing::info!("initializing a new database in {}", config.data_dir.display());
        self.setup
            .programs
            .run("initdb", |c| {
                c.arg("-D")
                    .arg(&config.data_dir)
                    .args(["-U", &config.user, "--encoding=UTF8", "--locale=C", "--data-checksums"])
                    .args(&config.initdb_args);
            })
            .await?;
        // Remove the marker of any clone that was in progress before the directory was emptied.
        Ok(unfinished::remove(&self.setup)?)
    }

    pub(super) async fn try_rewind(&mut self, upstream: &Upstream) -> Done {
        let arguments = self.source(upstream).rewind_arguments()?;
        let doing = format!("rewinding to follow {}", upstream.node);
        let tried = self.run_shown("pg_rewind", &doing, |c| _ = c.args(arguments).arg("--dry-run"));
        tried.await.map(|_| ())
    }

    pub(super) async fn run_crash_recovery(&mut self, control: &Control) -> Done {
        let data_dir = self.setup.config.data_dir.clone();
        let arguments = self.setup.server_arguments(control).await?;
        let _ = std::fs::remove_file(data_dir.join(directory::STANDBY_SIGNAL));
        let doing = "running crash recovery before the rewind";
        let recovers = self.run_shown("postgres", doing, |c| {
            c.args(["--single", "-D"]).arg(&data_dir).args(arguments).args([
                "-c",
                "synchronous_standby_names=",
                "-c",
                "lc_messages=C",
                "template1",
            ]);
        });
        let recovered = recovers.await;
        directory::signal_standby(&data_dir)?;
        recovered.map(|_| ())
    }

    /// Clones `upstream` into a data directory that has no database.
    pub(super) async fn first_clone(&mut self, upstream: &Upstream) -> Done {
        self.rebuilds.admit(upstream, os::now())?;
        let mut cloned = self.clone_from(upstream).await;
        if let Err(Failed(why)) = &mut cloned
            && self.data.expected.borrow().history.is_some()
        {
            let data_dir = self.setup.config.data_dir.display();
            *why = message!(
                "{data_dir} no longer contains a database (is its volume mounted?), and cloning \
                 failed: {why}"
            );
        }
        self.rebuilds.record(upstream, os::now(), cloned)
    }
}

impl Driver {
    /// Rewinds the data directory to follow `upstream`, and waits for completion.
    pub(super) async fn rewind_to(&mut self, upstream: &Upstream) -> Done {
        let arguments = self.source(upstream).rewind_arguments()?;
        if self.data.fingerprints.judged.is_none() {
            // This data was started by an earlier agent process.
            self.data.note_files(&self.setup, &mut self.report);
        }
        server_log::save(&self.setup, &mut self.report);
        let cut_short = unfinished::is_here(&self.setup);
        let (config, state_dir) = (&self.setup.config, &self.setup.state_dir);
        let main = config.current_config_file();
        let main = main.as_deref();
        configuration::keep(&config.data_dir, main, state_dir, cut_short)?;
        owners_files::save(&self.setup, Rebuild::Rewind).await?;
        unfinished::write(&self.setup, &Unfinished::Rewind)?;
        unreadable_files::make_writable(&self.setup.config.data_dir);
        let (told, lines) = watch::channel(String::new());
        let programs = self.setup.programs.clone();
        let task = os::tasks::spawn(async move {
            programs.run_telling("pg_rewind", |c| _ = c.args(arguments), Some(told)).await
        });
        self.rebuilds.rewinding =
            Some(RunningRewind { from: upstream.node.clone(), began: os::now(), lines, task });
        self.end_rewind().await
    }

    /// Waits for the running rewind, if any, which may have been started for an earlier goal.
    pub(super) async fn end_rewind(&mut self) -> Done {
        let mut shown = tokio::time::interval(SHOWN_EVERY);
        let mut still = Stillness::default();
        let ended = loop {
            let Some(rewinding) = &mut self.rebuilds.rewinding else { return Ok(()) };
            tokio::select! {
                biased;
                ended = &mut rewinding.task => break ended,
                _ = shown.tick() => {
                    let line = rewinding.lines.borrow_and_update().clone();
                    let passed = os::now().since(rewinding.began);
                    let line = clone::progress(&line, passed).unwrap_or(line);
                    let doing = format!("rewinding to follow {}", rewinding.from);
                    let message = if line.is_empty() { doing } else { format!("{doing}: {line}") };
                    self.report.facts.trouble = message.into();
                    self.send_report().await;
                    let running = self.setup.programs.running();
                    if still.observe(&running, 1, os::now()) > STALL_TIMEOUT {
                        return self.rebuilds.give_up_rewind(&self.setup).await;
                    }
                }
            }
        };
        self.rebuilds.rewinding = None;
        ended??;
        // If the data was swapped, pg_rewind compared the wrong WAL, and only a clone can repair
        // that.
        self.data.require_same_files(&self.setup.config.data_dir)?;
        configuration::put_back(&self.setup.config.data_dir, &self.setup.state_dir)?;
        unfinished::remove(&self.setup)?;
        tracing::info!("rewind completed");
        self.note_rebuilt()
    }
}

/// A workload that is larger than the cache never stops reading.
pub(crate) const DELAY_MAX: Span = Span::secs(30);

/// A session publishes its statistics about once a second.
pub(crate) const INTERVAL: Span = Span::secs(2);

pub(crate) const QUERY: &str = "SELECT (SELECT coalesce(sum(size), 0) FROM pg_ls_waldir()), \
    (SELECT sum(blks_read) * current_setting('block_size')::int FROM pg_stat_database), \
    (SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state <> 'async')";

impl Driver {
    pub(super) async fn yield_to_readers(&mut self, upstream: &Upstream) -> Done {
        let (began, mut previous) = (os::now(), None);
        while os::now().since(began) < DELAY_MAX {
            let row = self.source(upstream).query(QUERY).await?;
            let load = SourceLoad::parse(&row)
                .ok_or_else(|| Failed::new(format!("{} answered {row:?}", upstream.node)))?;
            if !load.delays_rewind(previous, self.setup.synchronous_standbys) {
                break;
            }
            if previous.replace(load).is_some() {
                self.report.facts.trouble = message!(
                    "rewinding to follow {} within {DELAY_MAX}; its clients read from disk first",
                    upstream.node
                );
            }
            self.send_report().await;
            tokio::time::sleep(INTERVAL.std()).await;
        }
        Ok(())
    }
}

impl Driver {
    pub(super) fn source<'a>(&'a self, upstream: &'a Upstream) -> Source<'a> {
        Source { setup: &self.setup, peers: &self.downstream.peer_receivers, upstream }
    }
}
