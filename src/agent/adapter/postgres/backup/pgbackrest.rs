//! Runs pgBackRest for this node, and reads its description of the repository.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use crate::agent::adapter::postgres::session::Session;
use crate::agent::adapter::postgres::{
    ProgramError, Programs, files, is_in_production, without_secrets,
};
use crate::config::AgentConfig;
use crate::config::agent::PostgresConfig;
use crate::model::WallTime;
use crate::model::backup::{Backup, BackupSettings, BackupTask, Repository};
use crate::model::text::visible;
use crate::os;

const INFO_TIMEOUT: Duration = Duration::from_secs(45);

/// The last archived segment, and when it was completed. A segment that was archived late is older than its
/// archiving time, and so is any that still waits.
const ARCHIVED: &str = "SELECT last_archived_wal, (extract(epoch FROM least(last_archived_time, \
    (SELECT modification FROM pg_ls_waldir() WHERE name = last_archived_wal), \
    (SELECT min(modification) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'))) * 1000)::int8 \
    FROM pg_stat_archiver WHERE last_archived_wal IS NOT NULL";

#[derive(Deserialize)]
struct Stanza {
    #[serde(default)]
    archive: Vec<Archive>,
    #[serde(default)]
    backup: Vec<Entry>,
    status: Status,
}

#[derive(Deserialize)]
struct Archive {
    max: Option<String>,
}

#[derive(Deserialize)]
struct Status {
    code: u32,
    message: String,
}

#[derive(Deserialize)]
struct Entry {
    label: String,
    #[serde(rename = "type")]
    kind: String,
    timestamp: Times,
    info: Size,
}

#[derive(Deserialize)]
struct Times {
    stop: i64,
}

#[derive(Deserialize)]
struct Size {
    size: u64,
}

/// The backups, oldest first, and the name of the newest archived segment.
fn parse(json: &str) -> Result<(Vec<Backup>, Option<String>), String> {
    let stanzas: Vec<Stanza> = serde_json::from_str(json)
        .map_err(|error| format!("unexpected output of pgbackrest info: {error}"))?;
    let Some(Stanza { archive, backup, status }) = stanzas.into_iter().next() else {
        return Ok((vec![], None));
    };
    // 1 to 3: the stanza does not exist, or has no backup yet. 4: the repositories differ.
    if status.code > 4 {
        return Err(format!(
            "pgbackrest info reports status {}: {}",
            status.code,
            visible(&status.message)
        ));
    }
    let convert = |entry: Entry| Backup {
        label: entry.label,
        kind: entry.kind,
        ended: WallTime(entry.timestamp.stop * 1_000),
        bytes: entry.info.size,
    };
    Ok((
        backup.into_iter().map(convert).collect(),
        archive.into_iter().rev().find_map(|archive| archive.max),
    ))
}

/// pgBackRest with this node's settings.
#[derive(Debug)]
pub struct PgBackRest<'a> {
    pub(super) settings: &'a BackupSettings,
    pub(super) postgres: &'a PostgresConfig,
    pub(super) state_dir: &'a Path,
    pub(super) programs: Programs,
}

impl<'a> PgBackRest<'a> {
    /// # Errors
    /// If the node has no PostgreSQL, or no `backup` section.
    pub fn of(config: &'a AgentConfig) -> Result<Self, String> {
        let both = config.cluster.backup.as_ref().zip(config.postgres.as_ref());
        let (settings, postgres) =
            both.ok_or("this node has no backup section, or no PostgreSQL")?;
        let programs = Programs::of(postgres).map_err(|error| error.to_string())?;
        Ok(Self { settings, postgres, state_dir: &config.state_dir, programs })
    }

    /// The programs that write. They carry their own tag, so that a rebuild does not kill them.
    pub(super) fn tagged(&self) -> Programs {
        self.programs.clone().of_agent(&self.state_dir.join("backup"))
    }

    pub(super) async fn run(&self, command: &str, options: &[String]) -> Result<String, String> {
        let program: PathBuf =
            os::on_path("pgbackrest").ok_or("pgbackrest is not on the agent's PATH")?;
        let programs = if command == "info" { self.programs.clone() } else { self.tagged() };
        let program = program.to_string_lossy();
        let output = programs.run(&program, |process| {
            process.arg(format!("--stanza={}", self.settings.stanza));
            process.args(
                self.settings.config.iter().map(|file| format!("--config={}", file.display())),
            );
            process
                .args(["--log-level-console=off", "--log-level-stderr=error"])
                .args(options)
                .arg(command);
        });
        output.await.map_err(|error| match error {
            ProgramError::Failed { why, .. } => {
                format!("pgbackrest {command} failed: {}", visible(&without_secrets(&why)))
            }
            other => other.to_string(),
        })
    }

    /// The options that lead to the running server.
    fn server(&self) -> Vec<String> {
        let PostgresConfig { data_dir, socket_dir, port, user, database, .. } = self.postgres;
        vec![
            format!("--pg1-path={}", data_dir.display()),
            format!("--pg1-socket-path={}", socket_dir.display()),
            format!("--pg1-port={port}"),
            format!("--pg1-user={user}"),
            format!("--pg1-database={database}"),
        ]
    }

    async fn info(&self) -> Result<(Vec<Backup>, Option<String>), String> {
        let output =
            tokio::time::timeout(INFO_TIMEOUT, self.run("info", &["--output=json".into()])).await;
        parse(&output.map_err(|_| {
            format!("pgbackrest info did not answer within {} s", INFO_TIMEOUT.as_secs())
        })??)
    }

    /// Every backup, oldest first.
    ///
    /// # Errors
    /// If the repository cannot be read.
    pub async fn list(&self) -> Result<Vec<Backup>, String> {
        Ok(self.info().await?.0)
    }

    pub(super) async fn repository(&self) -> Result<Repository, String> {
        let is_primary = is_in_production(&self.postgres.data_dir);
        let archiver = async {
            let rows =
                Session::connect(self.postgres).await.ok()?.query(ARCHIVED, &[]).await.ok()?;
            Some(rows.first().map(|row| (row.get::<_, String>(0), WallTime(row.get(1)))))
        };
        // Before the repository is read, so that it has the segment.
        let archiver = if is_primary { archiver.await } else { None };
        let (backups, segment) = self.info().await?;
        let is_stored = |(name, _): &(String, WallTime)| {
            name.get(..24).is_some_and(|name| Some(name) <= segment.as_deref())
        };
        let archived = archiver.clone().flatten().filter(is_stored).map(|(_, at)| at);
        // pgBackRest needs a backup that ended in an earlier second than the target.
        let usable = |backup: &Backup| WallTime(backup.ended.0 + 1_000);
        Ok(Repository {
            count: backups.len(),
            recoverable: backups.first().zip(backups.last()).map(|(first, last)| {
                (usable(first), archived.unwrap_or_default().max(usable(last)))
            }),
            newest: backups.last().cloned(),
            has_wal_time: archiver.is_some(),
            timeline: segment.and_then(|name| u32::from_str_radix(name.get(..8)?, 16).ok()),
        })
    }

    pub(super) async fn back_up(&self, task: BackupTask) -> Result<String, String> {
        if self.list().await?.is_empty() {
            self.run("stanza-create", &self.server()).await?;
        }
        // After a promotion, pgBackRest refuses to start until a checkpoint has recorded the new timeline.
        let data_dir = &self.postgres.data_dir;
        if files::last_checkpoint(data_dir).map(|at| at.timeline)
            != files::newest_timeline(data_dir)
        {
            let checkpoint = async {
                Session::connect(self.postgres).await?.execute_unbounded("CHECKPOINT").await
            };
            checkpoint.await.map_err(|error| format!("cannot run a checkpoint: {error}"))?;
        }
        let kind = serde_json::json!(task);
        self.run(
            "backup",
            &[self.server(), vec![format!("--type={}", kind.as_str().unwrap_or_default())]]
                .concat(),
        )
        .await?;
        self.list()
            .await?
            .pop()
            .map(|backup| backup.label)
            .ok_or_else(|| "the repository has no backup".into())
    }

    /// Commits a WAL record and has it archived. Recovery recognises its target only by a later commit.
    pub(super) async fn archive_now(&self) -> Result<(), String> {
        let commit = "SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'quorate'::text, 'restore'::text)";
        let committed = async { Session::connect(self.postgres).await?.execute(commit).await };
        committed.await.map_err(|error| error.to_string())?;
        self.run("check", &self.server()).await.map(drop)
    }
}
