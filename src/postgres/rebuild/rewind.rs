//! Runs `pg_rewind`. Only a clone can repair an interrupted rewind, so a rewind runs to completion
//! even if the goal changes, and nothing else touches the data directory until then. This does not
//! affect any claim, because no WAL is received in the meantime. A stalled rewind is killed,
//! because its source may never respond again.

use quorate_machine::Upstream;
use quorate_model::{NodeId, Span, Timestamp};
use quorate_os as os;
use quorate_os::stillness::Stillness;
use quorate_pgdata::programs::ProgramError;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::clone::{self, SHOWN_EVERY};
use super::owners_files::{self, Rebuild};
use super::state::Rebuilds;
use super::unfinished::{self, Unfinished};
use super::{configuration, unreadable_files};
use crate::monitor::server_log;
use crate::{Done, Driver, Failed, Setup, failed};

/// A rewind without any I/O for this long is killed. The slow step on the source, listing its
/// files, was already done once by the dry run.
const STALL_TIMEOUT: Span = Span::secs(60);

/// A rewind in progress.
#[derive(Debug)]
pub(crate) struct RunningRewind {
    from: NodeId,
    began: Timestamp,
    lines: watch::Receiver<String>,
    task: JoinHandle<Result<String, ProgramError>>,
}

impl Rebuilds {
    async fn give_up_rewind(&mut self, setup: &Setup) -> Done {
        let Some(rewinding) = self.rewinding.take() else { return Ok(()) };
        rewinding.task.abort();
        setup.programs.end_leftovers().await.map_err(Failed::new)?;
        failed(format!("the rewind from {} made no progress for {STALL_TIMEOUT}", rewinding.from))
    }
}

impl Driver {
    /// Rewinds the data directory to follow `upstream`, and waits for completion.
    pub(crate) async fn rewind_to(&mut self, upstream: &Upstream) -> Done {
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
    pub(crate) async fn end_rewind(&mut self) -> Done {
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
                    self.tell().await;
                    let running = self.setup.programs.running();
                    if still.look(&running, 1, os::now()) > STALL_TIMEOUT {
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
