//! Recovers another cluster's backup as the first primary of a new one.
//!
//! The old cluster may still run. The copy is therefore cut loose in the private server, before it first starts
//! with its own configuration.

use std::path::{Path, PathBuf};

use quorate_config::agent::PostgresConfig;
use quorate_model::backup::BackupSettings;
use quorate_model::link::sql::literal;
use quorate_model::text::visible;
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use quorate_pgdata::needs::Needs;
use quorate_pgdata::programs::Programs;
use quorate_pgdata::{conf as files, directory};

use super::carried::{self, SETTINGS};
use super::marker::sibling;
use super::pgbackrest::{PgBackRest, Purpose};
use super::recovery::{Omission, Recovery, RecoveryError, Target};
use super::server::{Layout, Server};
use super::source::Origin;

/// Preloaded libraries that are known to run no jobs.
const WITHOUT_JOBS: [&str; 8] = [
    "auth_delay",
    "auto_explain",
    "passwordcheck",
    "pg_hint_plan",
    "pg_prewarm",
    "pg_stat_kcache",
    "pg_stat_statements",
    "pgaudit",
];
const TO_GAP: &str = "Hint: to recover up to there and lose all later commits, add --to-gap";
const WORKERS: &str = "max_worker_processes";
/// The statements that disable each subscription, and those that enable it again. A subscription that kept its
/// slot would take it from the original when it is enabled or dropped.
const SUBSCRIPTIONS: &str = "SELECT datname::text, \
    format('ALTER SUBSCRIPTION %1$I DISABLE; ALTER SUBSCRIPTION %1$I SET (slot_name = NONE)', subname), \
    format('ALTER SUBSCRIPTION %1$I SET (slot_name = %2$L);', subname, subslotname) \
    || CASE WHEN subenabled THEN format(' ALTER SUBSCRIPTION %I ENABLE;', subname) ELSE '' END \
    FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE subenabled OR subslotname IS NOT NULL ORDER BY 1, 2";
/// These override what a database sets for itself, and keep its event triggers from running.
const UNHINDERED: &str =
    "SET default_transaction_read_only = off; SET session_replication_role = replica";

pub struct FirstPrimary {
    pub origin: Origin,
    /// The `pgbackrest.conf` of the old repository.
    pub source: PathBuf,
    pub postgres: PostgresConfig,
    pub state_dir: PathBuf,
    pub needs: Needs,
    /// The recovery may end at a WAL segment that is missing or damaged.
    pub accepts_gap: bool,
    /// The configuration files by name, for a server that keeps them in its data directory.
    pub files: Vec<(PathBuf, Vec<u8>)>,
    /// quorate's roles, each with its new password as an SQL expression.
    pub passwords: Vec<(&'static str, String)>,
}

/// What a recovery has reached, and what is left to the operator.
pub struct Recovered {
    pub reached: String,
    pub remaining: Vec<String>,
}

fn runs_jobs(preloaded: &str) -> bool {
    let names = preloaded
        .split(',')
        .map(|name| name.trim().trim_matches('"').trim_start_matches("$libdir/"));
    names.filter(|name| !name.is_empty()).any(|name| !WITHOUT_JOBS.contains(&name))
}

impl FirstPrimary {
    /// Leaves the server shut down. It starts over if an earlier run was interrupted.
    pub async fn recover(&self) -> Result<Recovered, String> {
        let settings = BackupSettings {
            stanza: self.origin.stanza.clone(),
            config: Some(self.source.clone()),
            ..BackupSettings::default()
        };
        let tool = PgBackRest {
            settings: &settings,
            postgres: &self.postgres,
            state_dir: &self.state_dir,
            programs: Programs::of_version(&self.postgres, self.origin.major)?,
            purpose: Purpose::Recovery,
            repo: None,
        };
        tool.tagged().end_leftovers().await.map_err(|why| why.to_string())?;
        // pgBackRest takes the file of a server that was killed for a running server.
        if os::postmaster(&self.postgres.data_dir).is_none() {
            let _ = std::fs::remove_file(self.postgres.data_dir.join("postmaster.pid"));
        }
        let mut server = self.replay(&tool).await?;
        let remaining = self.cut_loose(&server.config).await;
        server.stop().await?;
        let mut remaining =
            remaining.map_err(|why| format!("cannot prepare the recovered server: {why}"))?;
        let configured = server.remove_own_files().and_then(|()| self.configure(&server.recorded));
        remaining.extend(
            configured.map_err(|why| format!("{}: {why}", self.postgres.data_dir.display()))?,
        );
        Ok(Recovered { reached: server.reached(), remaining })
    }

    async fn replay(&self, tool: &PgBackRest<'_>) -> Result<Server, String> {
        let Origin { timeline, to_time, system, .. } = self.origin;
        let data_dir = &self.postgres.data_dir;
        let failed = |why: std::io::Error| format!("{}: {why}", data_dir.display());
        let catalog = &tool.catalog(Some(timeline)).await?;
        if !catalog.is_of(system) {
            return Err("the stanza has changed. Hint: run `quorate init` again".into());
        }
        let backup = self.origin.backup(catalog)?;
        if to_time.is_none()
            && !self.accepts_gap
            && let Some(missing) = catalog.missing(backup).next()
        {
            return Err(format!("the archive lacks WAL segment {missing}. {TO_GAP}"));
        }
        let layout = Layout {
            data: data_dir.clone(),
            tablespaces: sibling(data_dir, "tablespaces"),
            others: self.needs.tablespaces.keys().chain(&self.needs.wal_dir).cloned().collect(),
        };
        let recovery = Recovery { tool, catalog, backup, layout };
        let target = to_time.map_or(Target::End, Target::TimeOrEnd);
        let in_place = ["--archive-mode=off", "--delta", "--reset-tablespace-map-all"];
        recovery.restore(target, &in_place.map(String::from)).await?;
        if let Some(wal_dir) = &self.needs.wal_dir {
            link_wal(data_dir, wal_dir).map_err(failed)?;
        }
        let omission = if self.accepts_gap { Omission::AfterDamage } else { Omission::Nothing };
        recovery.replay(target, omission).await.map_err(|error| match error {
            RecoveryError::Incomplete(why) => format!("{why}. {TO_GAP}"),
            error => error.into(),
        })
    }

    async fn cut_loose(&self, server: &PostgresConfig) -> Result<Vec<String>, QueryError> {
        let session = Session::connect(server).await?;
        session.execute(UNHINDERED).await?;
        for (role, password) in &self.passwords {
            if !session
                .values(&format!("SELECT rolname FROM pg_roles WHERE rolname = {}", literal(role)))
                .await?
                .is_empty()
            {
                session
                    .execute_unbounded(&format!("ALTER ROLE {role} PASSWORD {password}"))
                    .await?;
            }
        }
        let mut remaining = vec![];
        for row in session.query(SUBSCRIPTIONS, &[]).await? {
            let [database, disable, enable] = [0, 1, 2].map(|at: usize| row.get::<_, String>(at));
            let own = Session::connect_to(server, &database).await?;
            own.execute(UNHINDERED).await?;
            own.execute_unbounded(&disable).await?;
            remaining.push(format!(
                "a subscription is disabled. Once the old cluster is gone for good, compare its tables with the \
                 publisher's, and run in the database {}:\n{}",
                visible(&database),
                visible(&enable)
            ));
        }
        Ok(remaining)
    }

    /// Writes the settings of the stopped server. `recorded` has those that its WAL required. Returns how to turn
    /// background jobs on again, if they were turned off.
    fn configure(&self, recorded: &str) -> std::io::Result<Option<String>> {
        let data_dir = &self.postgres.data_dir;
        for (name, contents) in self.files.iter().filter(|_| self.postgres.config_file.is_none()) {
            let file = data_dir.join(name);
            let is_extended = self.origin.has_only_own_files && name == SETTINGS;
            let restored = if is_extended { carried::portable_lines(&file) } else { String::new() };
            if file.exists() {
                std::fs::rename(&file, quorate_os::files::aside(&file))?;
            }
            os::write_durably(&file, [restored.as_bytes(), contents].concat())?;
        }
        let auto = data_dir.join(files::AUTO);
        let is_dropped = |name: &str| {
            carried::is_bound(name) || quorate_pgdata::settings::is_changed_by_agent(name)
        };
        os::write_durably(
            &auto,
            quorate_pgdata::settings::without(std::fs::read(&auto)?, is_dropped),
        )?;
        let value = |name: &str| files::value_at_start(&self.postgres, name);
        let limits = files::entries(recorded)
            .filter(|(name, _)| !name.ends_with("_wal_size") && value(name).is_none());
        let mut own =
            Vec::from_iter(limits.filter(|limit| !DEFAULTS.contains(&(&*limit.0, &*limit.1))));
        let mut note = None;
        if let Some(preloaded) = value("shared_preload_libraries").filter(|names| runs_jobs(names))
        {
            note = Some(format!(
                "background jobs and parallel queries are off, because the server loads {}. Once the jobs may run:\n\
                 quorate settings set {WORKERS}={}",
                visible(&preloaded),
                visible(&value(WORKERS).unwrap_or("8".into()))
            ));
            own.retain(|(name, _)| name != WORKERS);
            own.push((WORKERS.into(), "0".into()));
        }
        files::write_own(
            data_dir,
            &Vec::from_iter(own.iter().map(|(name, value)| (&**name, Some(&**value)))),
        )?;
        Ok(note)
    }
}

/// PostgreSQL's defaults for the settings that the control file records, and what the agent sets itself.
const DEFAULTS: [(&str, &str); 9] = [
    ("wal_level", "replica"),
    ("wal_log_hints", "off"),
    ("wal_log_hints", "on"),
    ("max_connections", "100"),
    (WORKERS, "8"),
    ("max_wal_senders", "10"),
    ("max_prepared_transactions", "0"),
    ("max_locks_per_transaction", "64"),
    ("track_commit_timestamp", "off"),
];

/// Replaces the empty `pg_wal` of a restored directory with a link.
fn link_wal(data_dir: &Path, wal_dir: &Path) -> std::io::Result<()> {
    for entry in wal_dir.read_dir()? {
        let entry = entry?;
        if entry.file_name() == "archive_status" {
            std::fs::remove_dir_all(entry.path())?;
        } else if entry.file_type()?.is_file()
            && directory::is_of_the_log(&entry.file_name().to_string_lossy())
        {
            std::fs::remove_file(entry.path())?;
        }
    }
    let link = data_dir.join("pg_wal");
    std::fs::remove_dir_all(&link)?;
    std::os::unix::fs::symlink(wal_dir, link)
}

#[cfg(test)]
mod tests {
    use super::runs_jobs;

    #[test]
    fn any_unknown_library_may_run_jobs() {
        assert!(!runs_jobs("") && !runs_jobs("pg_stat_statements, \"$libdir/auto_explain\""));
        assert!(runs_jobs("pg_stat_statements,pg_cron") && runs_jobs("own"));
    }
}
