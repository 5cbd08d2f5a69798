//! Clones the upstream, and exchanges the data for the clone.

use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;
use std::time::Duration;

use quorate_machine::Upstream;
use quorate_model::Span;
use quorate_model::message::message;
use quorate_model::observation::ResourceState;
use quorate_os as os;
use quorate_os::files::remove;
use quorate_os::stillness::Stillness;
use quorate_pgdata::control::control_file;
use tokio::process::Command;
use tokio::sync::watch;

use super::Driver;
use crate::failure::{Done, Failed, failed};
use crate::monitor::server_log;
use crate::rebuild::clone::{Disks, NEXT, SHOWN_EVERY, nothing_mounted, progress, sweep};
use crate::rebuild::configuration;
use crate::rebuild::destinations::{self, Destinations, INSIDE, SPACES, has_space, spaces};
use crate::rebuild::owners_files::{self, Rebuild};
use crate::rebuild::unfinished::{self, Exchange, Unfinished};
use crate::rebuild::volumes::Volumes;
use crate::setup::Setup;
use crate::{conninfo, roles};

pub(crate) const MAJOR: &str = "SELECT current_setting('server_version_num')::int / 10000";

/// Timeout for the upstream to compute its size, which may mean millions of files on a cold disk.
pub(crate) const SIZES_MAX: Duration = Duration::from_secs(600);

/// A program without any I/O for this long is killed, because its source may never respond again.
/// The limit is long because there is no I/O during the checkpoint that starts a base backup.
pub(crate) const STALL_TIMEOUT: Span = Span::secs(900);

impl Driver {
    /// Clones `upstream`. Any incomplete clone is discarded, and the old data is removed only once
    /// the new clone is complete.
    pub(super) async fn clone_from(&mut self, upstream: &Upstream) -> Done {
        self.rebuilds.rule.check().map_err(Failed::new)?;
        self.state(ResourceState::Rebuilding);
        self.report.facts.trouble = message!("cloning from {}", upstream.node);
        self.send_report().await;
        self.setup.programs.end_leftovers().await.map_err(Failed::new)?;
        let data_dir = self.setup.config.data_dir.clone();
        let replaced = control_file(&data_dir);
        make_private(&data_dir)?;
        nothing_mounted(std::slice::from_ref(&data_dir))?;
        let doing = format!("cloning from {}: estimating the size", upstream.node);
        let question = self.source(upstream).question(&[MAJOR, SPACES])?;
        let asked = self.run_shown("psql", &doing, |c| _ = c.args(question));
        let Ok(message) = tokio::time::timeout(SIZES_MAX, asked).await else {
            return failed(format!(
                "{} did not report its size within {} s",
                upstream.node,
                SIZES_MAX.as_secs()
            ));
        };
        let message = message?;
        let (major, theirs) = (message.trim_start().split_once('\n'))
            .and_then(|(major, rest)| major.parse().ok().zip(spaces(rest)))
            .ok_or_else(|| Failed::new(format!("{} answered {message:?}", upstream.node)))?;
        self.use_version(major)?;
        let volumes = Volumes::load(&self.setup)?;
        volumes.check_mounts(&self.setup)?;
        volumes.restore_wal_link(&self.setup).await?;
        let mut places = destinations::places(&data_dir, &theirs, &volumes)?;
        let directories = places.directories(&data_dir);
        nothing_mounted(&directories)?;
        sweep(&directories)?;

        let disks = Disks::of(&directories)?;
        let is_restored = self.stage_from_repository(upstream, &places, &theirs).await;
        // A restore uses the old data up, whether or not it succeeds.
        let replaced = replaced.filter(|_| !data_dir.join(NEXT).exists());
        if !is_restored {
            self.setup.programs.end_leftovers().await.map_err(Failed::new)?;
            sweep(&directories)?;
            has_space(&data_dir, &places, &theirs)?;
            self.stage_base_backup(upstream, &data_dir, &places).await?;
        }
        relink_clone(&self.setup, &mut places)?;
        disks.flush()?;
        server_log::save(&self.setup, &mut self.report);
        let cut_short = unfinished::is_here(&self.setup);
        let main = self.setup.config.current_config_file();
        configuration::keep(&data_dir, main.as_deref(), &self.setup.state_dir, cut_short)?;
        if self.adopt() {
            roles::stop::gracefully(self).await?;
        }
        if control_file(&data_dir) != replaced {
            return failed(format!(
                "the data in {} was replaced during the clone: that data was left unchanged",
                data_dir.display()
            ));
        }
        owners_files::save(&self.setup, Rebuild::Clone).await?;
        let stays = places.wal.iter().map(|_| "pg_wal".to_owned()).collect();
        let copy = control_file(&data_dir.join(NEXT));
        let directories = places.directories(&data_dir);
        let exchange = Exchange { out: true, copy, folders: directories, stays };
        unfinished::write(&self.setup, &Unfinished::Exchange(exchange.clone()))?;
        exchange.complete(&self.setup, &mut self.data)?;
        tracing::info!(
            "{} {}",
            if is_restored { "restored a standby of" } else { "cloned" },
            upstream.node
        );
        self.rebuilds.source = Some(upstream.clone());
        self.note_rebuilt()
    }

    async fn stage_base_backup(
        &mut self,
        upstream: &Upstream,
        data_dir: &Path,
        places: &Destinations,
    ) -> Done {
        let Some(source) = self.setup.conninfo(&upstream.node, conninfo::TOOL) else {
            return failed("no route to the upstream is configured");
        };
        if self.adopt() {
            // The old server keeps serving reads, but must stop streaming: it would acknowledge WAL
            // that the clone might not contain.
            self.stop_receiving_wal()?;
        }
        let next = data_dir.join(NEXT);
        let wal = places.wal.clone();
        let mapped: Vec<String> =
            places.spaces.iter().map(|(oid, home)| home.mapping(data_dir, oid)).collect();
        let doing = format!("cloning from {}", upstream.node);
        let most = self.setup.config.clone_max_mb_s;
        self.run_shown("pg_basebackup", &doing, move |c| {
            c.args(most.map(|most| format!("--max-rate={most}M")));
            c.arg("-D").arg(next);
            c.args(["-X", "stream", "-c", "fast", "--no-sync", "--progress", "-d"]).arg(source);
            if let Some(wal) = wal {
                c.arg("--waldir").arg(wal.join(NEXT));
            }
            mapped.into_iter().for_each(|m| _ = c.args(["--tablespace-mapping".to_owned(), m]));
        })
        .await?;
        Ok(())
    }

    /// Resumes moving a complete clone into place after an agent restart.
    pub(super) async fn carry_on_exchange(&mut self) -> Done {
        let Some(exchange) = Exchange::interrupted(&self.setup)? else { return Ok(()) };
        self.kill_previous_server().await?;
        exchange.complete(&self.setup, &mut self.data)?;
        self.note_rebuilt()
    }

    /// Runs the usual health check on a server that keeps running during a clone.
    async fn poll_during_rebuild(&mut self) {
        if self.server.exit.is_none() {
            return;
        }
        let shown = (self.report.facts.state.clone(), self.report.facts.since);
        self.inspect().await;
        if self.report.resource.writable {
            self.stop_rogue_primary(
                "the server accepted writes without a lease (promoted manually during a rebuild)",
            )
            .await;
        }
        (self.report.facts.state, self.report.facts.since) = shown;
    }

    /// Runs a program, reports its progress, and returns its output.
    pub(super) async fn run_shown(
        &mut self,
        program: &str,
        doing: &str,
        configure: impl FnOnce(&mut Command),
    ) -> Result<String, Failed> {
        let (told, mut lines) = watch::channel(String::new());
        let programs = self.setup.programs.clone();
        let mut run = std::pin::pin!(programs.run_telling(program, configure, Some(told)));
        let mut shown = tokio::time::interval(SHOWN_EVERY);
        let began = os::now();
        let mut still = Stillness::default();
        loop {
            tokio::select! {
                biased;
                done = &mut run => return Ok(done?),
                _ = shown.tick() => {
                    if still.observe(&self.setup.programs.running(), 1, os::now()) > STALL_TIMEOUT {
                        return failed(format!("{doing}: {program} stalled for {STALL_TIMEOUT}"));
                    }
                    Box::pin(self.poll_during_rebuild()).await;
                    let line = lines.borrow_and_update().clone();
                    let passed = os::now().since(began);
                    self.report.facts.trouble = match progress(&line, passed) {
                        Some(progress) => message!("{doing}: {progress}"),
                        None if line.is_empty() => doing.into(),
                        None => message!("{doing}: {line}"),
                    };
                    self.send_report().await;
                }
            }
        }
    }
}

/// Points the clone's symbolic links at their final locations.
pub(crate) fn relink_clone(setup: &Setup, places: &mut Destinations) -> Done {
    let data_dir = &setup.config.data_dir;
    let next = data_dir.join(NEXT);
    // A tablespace dropped since the size query is not in the clone.
    places.spaces.retain(|oid, _| next.join("pg_tblspc").join(oid).is_symlink());
    for (oid, home) in &places.spaces {
        let link = next.join("pg_tblspc").join(oid);
        // A tablespace created since the size query was not copied to the right place.
        std::fs::remove_file(&link)?;
        symlink(&home.own, &link)?;
        home.settle(data_dir, oid)?;
    }
    remove(&next.join(INSIDE))?;
    if let Some(wal) = &places.wal {
        std::fs::remove_file(next.join("pg_wal"))?;
        if std::fs::symlink_metadata(data_dir.join("pg_wal")).is_err() {
            symlink(wal, data_dir.join("pg_wal"))?;
        }
    }
    Ok(())
}

/// Creates the data directory with permissions that the server accepts at startup.
pub(crate) fn make_private(data_dir: &Path) -> Done {
    let words = |e: std::io::Error| Failed::new(format!("{}: {e}", data_dir.display()));
    std::fs::create_dir_all(data_dir).map_err(words)?;
    let mode = std::fs::metadata(data_dir).map_err(words)?.mode();
    if mode & 0o027 == 0 {
        return Ok(());
    }
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    std::fs::set_permissions(data_dir, private).map_err(words)
}
