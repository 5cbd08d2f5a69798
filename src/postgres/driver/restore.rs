//! Builds a standby from the backup repository instead of the primary.
//!
//! The old data files are moved to where a clone is staged, and `pgbackrest restore --delta` overwrites
//! those that differ. A private server then replays the archive up to a restore point that the primary
//! made after this node stopped. The result therefore has all WAL that the node ever acknowledged, as
//! a clone does, and is moved into place like one.

use std::path::Path;

use quorate_machine::Upstream;
use quorate_model::Span;
use quorate_model::backup::BackupSettings;
use quorate_model::message::message;
use quorate_model::observation::ResourceState;
use quorate_os as os;
use quorate_os::files::private_directory;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgdata::control::control_file;

use super::Driver;
use crate::backup::catalog::Catalog;
use crate::backup::pgbackrest::{PgBackRest, Purpose};
use crate::backup::recovery::Recovery;
use crate::backup::server::{Layout, Server};
use crate::failure::{Done, Failed, failed};
use crate::rebuild::clone::{NEXT, OLD, SHOWN_EVERY};
use crate::rebuild::destinations::{self, Destinations, Space};
use crate::rebuild::owners_files::{self, Rebuild};
use crate::roles;
use crate::roles::choice::{self, NewData};

/// A standby waits for ever for a segment that it cannot read.
pub(crate) const STALL_MAX: Span = Span::secs(120);

impl Driver {
    /// Stages a standby of `upstream` from the repository; `false` if it has to be cloned instead.
    pub(super) async fn stage_from_repository(
        &mut self,
        upstream: &Upstream,
        places: &Destinations,
        theirs: &[Space],
    ) -> bool {
        let settings = self.backup.borrow().clone().filter(|backup| backup.rebuilds_standbys);
        let NewData::Restore(settings) =
            choice::new_data(settings, self.rebuilds.has_tried_repository)
        else {
            return false;
        };
        let restored = self.restore_standby(&settings, upstream, places, theirs).await;
        self.rebuilds.has_tried_repository = true;
        match &restored {
            Ok(()) => self.report.note_found(
                "this node needed new data",
                "restored from the backup repository".into(),
            ),
            Err(Failed(why)) => {
                let what =
                    format!("cannot restore this standby from a backup: {}", without_secrets(why));
                tracing::warn!("{what}; cloning instead");
                self.report.note_found(what, "cloning instead".into());
            }
        }
        restored.is_ok()
    }

    async fn restore_standby(
        &mut self,
        settings: &BackupSettings,
        upstream: &Upstream,
        places: &Destinations,
        theirs: &[Space],
    ) -> Done {
        let Some(history) = &upstream.history else { return failed("its timeline is unknown") };
        let setup = self.setup.clone();
        let (postgres, state_dir, data_dir) =
            (&setup.config, &setup.state_dir, &setup.config.data_dir);
        let tool = PgBackRest {
            settings,
            postgres,
            state_dir,
            programs: setup.programs.clone(),
            purpose: Purpose::Rebuild,
            repo: None,
        };
        let found = control_file(data_dir);
        if found.is_none() {
            destinations::has_space(data_dir, places, theirs)?;
        }
        if self.adopt() {
            roles::stop::gracefully(self).await?;
        }
        self.state(ResourceState::Rebuilding);
        self.report.facts.trouble = "checking the backup repository".into();
        self.send_report().await;
        self.set_backlog_aside(history).await?;
        let (tool, catalog) =
            nearest_repository(&tool, &setup.region, &self.source(upstream).mark_wal().await?.1)
                .await
                .map_err(Failed::new)?;
        if control_file(data_dir) != found {
            return failed("the local data was replaced meanwhile");
        }

        owners_files::save(&setup, Rebuild::Clone).await?;
        // The primary and the repository both have everything, so the old data may go.
        (self.report.resource.stopped, self.report.resource.position) = (None, None);
        self.send_report().await;
        stage_old_data(data_dir, places, setup.programs.major)?;
        self.data.identify(&self.setup, &mut self.report);
        let next = data_dir.join(NEXT);
        let staged = places.directories(data_dir).into_iter().map(|directory| directory.join(NEXT));
        // `OLD` gets the tablespaces that have been dropped since the backup.
        let layout = Layout {
            data: next.clone(),
            tablespaces: data_dir.join(OLD),
            others: staged.collect(),
        };
        let Some(backup) = catalog.backups().next_back() else {
            return failed("there is no backup");
        };
        let recovery = Recovery { tool: &tool, catalog: &catalog, backup, layout };
        let (program, mut arguments) = tool.invocation("detail").map_err(Failed::new)?;
        arguments.extend(recovery.options());
        arguments.push(format!("--tablespace-map-all={}", recovery.layout.tablespaces.display()));
        if places.spaces.is_empty() {
            arguments.push("--reset-tablespace-map".into());
        }
        arguments.extend(places.spaces.iter().map(|(oid, home)| {
            format!("--tablespace-map={oid}={}", home.copy(data_dir, oid).display())
        }));
        let from = tool.repo.map(|repo| format!(" from repo{repo}")).unwrap_or_default();
        let doing = format!("restoring backup {}{from}", backup.label);
        tracing::info!("{doing}");
        self.run_shown(&program, &doing, |command| {
            _ = command.args(arguments).args(["--delta", "--type=standby", "restore"])
        })
        .await?;

        if let Some(wal) = &places.wal {
            private_directory(&wal.join(NEXT).join("archive_status")).map_err(Failed::new)?;
            std::fs::remove_dir_all(next.join("pg_wal"))?;
            std::os::unix::fs::symlink(wal.join(NEXT), next.join("pg_wal"))?;
        }
        recovery.supply_history().map_err(Failed::new)?;
        self.replay_archive(&tool, upstream, &recovery.layout).await?;
        let mut links = next.join("pg_tblspc").read_dir()?.flatten();
        let is_dropped = |location: std::path::PathBuf| location.starts_with(data_dir.join(OLD));
        if links.any(|link| link.path().read_link().is_ok_and(is_dropped)) {
            return failed("a tablespace was created during the restore");
        }
        Ok(())
    }

    async fn replay_archive(
        &mut self,
        tool: &PgBackRest<'_>,
        upstream: &Upstream,
        layout: &Layout,
    ) -> Done {
        let (point, last) = self.source(upstream).mark_wal().await?;
        let target = format!(
            "recovery_target_name = '{point}'\nrecovery_target_action = shutdown\nwal_retrieve_retry_interval = 1s\n"
        );
        let mut server = Server::start(tool, layout, &target).await.map_err(Failed::new)?;
        let mut reached = String::new();
        let mut since = os::now();
        let has_arrived =
            |server: &Server| server.logged("recovery stopping at restore point").is_some();
        loop {
            if let Ok(status) = tokio::time::timeout(SHOWN_EVERY, server.process.wait()).await {
                if status?.success() && has_arrived(&server) {
                    return Ok(server.remove_own_files()?);
                }
                server.resume(tool, layout, &target).await.map_err(Failed::new)?;
            }
            if let Some(segment) =
                Server::last_segment(&server.log).filter(|segment| *segment != reached)
            {
                (reached, since) = (segment, os::now());
            } else if os::now().since(since) > STALL_MAX && !has_arrived(&server) {
                return failed(format!(
                    "the replay stalled after {reached} (see {})",
                    server.log.display()
                ));
            }
            self.report.facts.trouble =
                message!("replaying archived WAL: at {reached}, up to {last}");
            self.send_report().await;
        }
    }
}

/// A repository that can restore up to `segment`, in `region` if there is one.
pub(crate) async fn nearest_repository<'a>(
    all: &PgBackRest<'a>,
    region: &str,
    segment: &str,
) -> Result<(PgBackRest<'a>, Catalog), String> {
    let mut tools = all.each_repository();
    let mut faults = vec![];
    tools.sort_by_key(|tool| {
        !all.settings.regions.iter().any(|(repo, own)| tool.repo == Some(*repo) && own == region)
    });
    for tool in tools {
        let catalog = tool.catalog_with(segment).await.and_then(|catalog| {
            let backup = catalog.backups().next_back().ok_or("there is no backup")?;
            let fault = catalog.gap(backup).or(backup.damage());
            fault.map_or(Ok(catalog), |why| Err(why.into()))
        });
        match catalog {
            Ok(catalog) => return Ok((tool, catalog)),
            Err(why) => faults.extend(tool.named(Err(why)).err()),
        }
    }
    Err(faults.join("; "))
}

/// Moves the large directories to where the restore compares them. The control file goes first, so
/// that what remains after a crash does not count as a database.
pub(crate) fn stage_old_data(data_dir: &Path, places: &Destinations, major: u32) -> Done {
    let next = data_dir.join(NEXT);
    private_directory(&next).map_err(Failed::new)?;
    std::fs::write(next.join("PG_VERSION"), format!("{major}\n"))?;
    for name in ["global", "base"].into_iter().filter(|name| data_dir.join(name).exists()) {
        std::fs::rename(data_dir.join(name), next.join(name))?;
        std::fs::File::open(data_dir)?.sync_all()?;
    }
    for (oid, home) in &places.spaces {
        let to = home.copy(data_dir, oid);
        private_directory(&to).map_err(Failed::new)?;
        for entry in std::fs::read_dir(&home.own).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(&format!("PG_{major}_")) {
                std::fs::rename(entry.path(), to.join(entry.file_name()))?;
            }
        }
    }
    Ok(())
}
