//! Creates, rewinds and clones the local PostgreSQL instance.
//!
//! Before a node with diverged WAL follows a new upstream, `Driver` saves that WAL (`diverged_wal`),
//! the node's configuration (`configuration`) and other files (`owners_files`). It then runs `pg_rewind` (`rewind`), and falls
//! back to `pg_basebackup` (`clone`, `destinations`) if a rewind fails or is unsafe. The
//! pauses between attempts grow until the node streams.
//!
//! An `Unfinished` marker in the state directory lets a restarted agent resume moving a clone into
//! place, or replace a half-rewound data directory.

pub(super) mod clone;
pub(super) mod configuration;
pub(super) mod destinations;
pub mod diverged_wal;
pub(super) mod owners_files;
pub mod request;
pub(super) mod rewind;
mod rewind_delay;
pub(super) mod state;
pub(super) mod unfinished;
pub mod unreadable_files;
pub(super) mod volumes;

use quorate_machine::Upstream;
use quorate_model::message::message;
use quorate_model::observation::ResourceState;
use quorate_model::{Position, TimelineHistory};
use quorate_os as os;
use quorate_pgdata::control::Control;
use quorate_pgdata::{directory, wal, wal_records};

use crate::lifecycle::choice::{Comparison, Rejoin, Stopped};
use crate::{Done, Driver, Failed, Setup};

/// The `application_name` of the rebuild tools. It must not be a node's name, or the upstream would
/// count them as a synchronous standby.
pub(crate) const TOOL: &str = quorate_model::readiness::Sender::REBUILDING;

impl Driver {
    /// Creates an empty database with `initdb`.
    pub(super) async fn init(&mut self) -> Done {
        self.state(ResourceState::Rebuilding);
        self.report.facts.trouble.clear();
        self.tell().await;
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

    /// Prepares the stopped server to follow `upstream`. A former primary with WAL past the switch
    /// point is rewound or cloned.
    pub(super) async fn make_followable(&mut self, upstream: &Upstream) -> Done {
        let data_dir = self.setup.config.data_dir.clone();
        let Some(history) = &upstream.history else { return Ok(()) };
        if unfinished::is_here(&self.setup) {
            return self.reclone(upstream).await;
        }
        self.keep_backlog(history).await;
        let control = Control::read(&self.setup.programs, &data_dir).await?;
        let newest = wal::newest_history(&data_dir);
        match self.data.compared_with(&self.report, history).stopped(&control, newest.as_ref()) {
            Stopped::Start => Ok(()),
            Stopped::Rejoin => {
                // Until its first checkpoint, a promoted server's last one is on an earlier timeline.
                let promoted =
                    newest.filter(|own| own.timeline > control.checkpoint.timeline).and_then(
                        |own| Some(Position { timeline: own.timeline, lsn: own.left.last()?.1 }),
                    );
                let end = self.end_of_wal(promoted.unwrap_or(control.checkpoint)).await?;
                let local = self.data.compared_with(&self.report, history);
                if !control.is_clean() && end.is_some_and(|end| local.continues_crash(end)) {
                    tracing::info!(
                        "{} has all of this node's WAL, so no rewind is needed",
                        upstream.node
                    );
                    return Ok(());
                }
                self.rewind(upstream, history, &control).await
            }
            Stopped::Replace => {
                tracing::warn!(
                    "the local data needs WAL that is not in its newest timeline history: cloning"
                );
                diverged_wal::save(&self.setup, &mut self.report, history, &control)?;
                self.reclone(upstream).await
            }
        }
    }

    async fn end_of_wal(&self, record: Position) -> Result<Option<Position>, Failed> {
        let data_dir = self.setup.config.data_dir.clone();
        Ok(tokio::task::spawn_blocking(move || wal_records::end_of_wal(&data_dir, record)).await?)
    }

    /// Stops and rewinds a running standby that is past the switch point.
    pub(super) async fn rejoin(&mut self, upstream: &Upstream, position: Position) -> Done {
        let Some(history) = &upstream.history else { return Ok(()) };
        tracing::warn!(
            "local WAL up to {position} has diverged from {}'s timeline {}, or is not proven to \
             match it: rewinding",
            upstream.node,
            history.timeline
        );
        // Keep the server running until the source responds: a detached standby can still report
        // its WAL position.
        self.rebuilds.admit(upstream, os::now())?;
        // Detach it in the meantime, because its WAL does not match the upstream's.
        self.stop_receiving_wal()?;
        if let failure @ Err(_) = self.source(upstream).checkpoint_at().await {
            return self.rebuilds.record(upstream, os::now(), failure);
        }
        self.stop_gracefully().await?;
        let control = Control::read(&self.setup.programs, &self.setup.config.data_dir).await?;
        self.rewind(upstream, history, &control).await
    }

    async fn rewind(
        &mut self,
        upstream: &Upstream,
        history: &TimelineHistory,
        control: &Control,
    ) -> Done {
        self.rebuilds.admit(upstream, os::now())?;
        let rewound = Box::pin(self.rewind_or_clone(upstream, history, control)).await;
        self.rebuilds.record(upstream, os::now(), rewound)
    }

    async fn rewind_or_clone(
        &mut self,
        upstream: &Upstream,
        history: &TimelineHistory,
        control: &Control,
    ) -> Done {
        self.source(upstream).same_system(control).await?;
        self.setup.programs.end_leftovers().await.map_err(Failed::new)?;
        self.source(upstream).checkpoint_at().await?;
        self.state(ResourceState::Rebuilding);
        self.report.facts.trouble = message!("rewinding to follow {}", upstream.node);
        self.report.resource.stopped = None;
        self.tell().await;
        self.data.identify(&self.setup, &mut self.report);
        diverged_wal::save(&self.setup, &mut self.report, history, control)?;
        let is_own_wal = !self.data.fingerprints.unknown && self.data.is_known_wal(&self.setup);
        let local = Comparison { is_own_wal, ..self.data.compared_with(&self.report, history) };
        let has_own_files = destinations::would_lose_by_a_rewind(&self.setup.config.data_dir)
            || !owners_files::allow_a_rewind(&self.setup).await?;
        // pg_rewind would copy a damaged page over what may be the last sound one. A restore does not read the
        // upstream's pages, a clone verifies them, and both keep this data until they have succeeded.
        let is_source_damaged = self
            .downstream
            .peer_receivers
            .borrow()
            .get(&upstream.node)
            .is_some_and(|it| it.is_damaged);
        if is_source_damaged || local.rejoin(control, has_own_files) == Rejoin::Replace {
            // Otherwise the cluster has that timeline up to the switch point, and the rest is saved.
            if !local.is_related() {
                let is_in_history = local.is_on_known_timeline();
                // A fresh copy of the upstream has no WAL of its own.
                let is_copy = match self.end_of_wal(control.checkpoint).await? {
                    Some(end)
                        if is_in_history
                            && wal::newest_timeline(&self.setup.config.data_dir)
                                == Some(end.timeline) =>
                    {
                        self.source(upstream).has_same_wal(end, control.segment_bytes).await
                    }
                    _ => false,
                };
                if !is_copy {
                    diverged_wal::save_rogue(&self.setup, &mut self.report, control)?;
                }
            }
            return self.replace_data(upstream).await;
        }
        // pg_rewind needs a consistent state, so a crashed server must complete crash recovery
        // first.
        if !control.is_clean() {
            self.run_crash_recovery(control).await?;
        }
        self.yield_to_readers(upstream).await?;
        // Start with a dry run, whose failure leaves the data unchanged.
        let rewound = match self.try_rewind(upstream).await {
            Ok(()) => self.rewind_to(upstream).await,
            tried => tried,
        };
        let Err(why) = rewound else {
            self.rebuilds.source = Some(upstream.clone());
            return Ok(());
        };
        // If the data was replaced in the meantime, it must be checked before it is overwritten.
        self.data.require_same_files(&self.setup.config.data_dir)?;
        tracing::warn!("pg_rewind failed: {}; cloning instead", why.0);
        self.report
            .note_found_once(format!("pg_rewind failed: {}", why.0), "cloning instead".into());
        self.clone_from(upstream).await.map_err(|also| {
            Failed::new(format!("{}; cloning {}: {}", why.0, upstream.node, also.0))
        })
    }

    async fn try_rewind(&mut self, upstream: &Upstream) -> Done {
        let arguments = self.source(upstream).rewind_arguments()?;
        let doing = format!("rewinding to follow {}", upstream.node);
        let tried = self.run_shown("pg_rewind", &doing, |c| _ = c.args(arguments).arg("--dry-run"));
        tried.await.map(|_| ())
    }

    async fn run_crash_recovery(&mut self, control: &Control) -> Done {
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
            && self.data.expected.borrow().line.is_some()
        {
            let data_dir = self.setup.config.data_dir.display();
            *why = message!(
                "{data_dir} no longer contains a database (is its volume mounted?), and cloning \
                 failed: {why}"
            );
        }
        self.rebuilds.record(upstream, os::now(), cloned)
    }

    /// Replaces the existing data with a clone. The old data stays, and its server keeps running,
    /// until the clone is complete.
    pub(super) async fn reclone(&mut self, upstream: &Upstream) -> Done {
        self.rebuilds.admit(upstream, os::now())?;
        let cloned = self.replace_data(upstream).await;
        self.rebuilds.record(upstream, os::now(), cloned)
    }

    async fn replace_data(&mut self, upstream: &Upstream) -> Done {
        let data_dir = self.setup.config.data_dir.clone();
        match Control::read(&self.setup.programs, &data_dir).await {
            Ok(control) => self.source(upstream).same_system(&control).await?,
            // Half-rewound: the system identifier was checked before the rewind.
            Err(_) if unfinished::is_here(&self.setup) => {}
            Err(error) => return Err(error.into()),
        }
        Box::pin(self.clone_from(upstream)).await
    }
}

/// Removes history files of timelines that this standby's WAL has diverged from and has no
/// segments of. They would prevent the server from starting and reporting its position. They
/// are fetched again later.
pub(crate) async fn drop_histories_it_left(setup: &Setup) -> Done {
    let data_dir = setup.config.data_dir.clone();
    let control = Control::read(&setup.programs, &data_dir).await?;
    if control.was_standby() {
        for timeline in wal::drop_histories(&data_dir, [control.checkpoint, control.consistent])? {
            tracing::warn!(
                "removed the history file of timeline {timeline}: it does not \
                            match the local WAL"
            );
        }
    }
    Ok(())
}
