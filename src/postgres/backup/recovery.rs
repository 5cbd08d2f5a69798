//! The one path from a backup to a consistent server. A verification, a restore, a copy and a new cluster take all
//! of it. A standby's rebuild takes its options and its WAL, and ends the replay elsewhere.

use std::path::Path;

use quorate_model::WallTime;
use quorate_os as os;
use quorate_os::files::private_directory;
use quorate_pgdata::conf as files;

use super::catalog::{Catalog, Entry};
use super::pgbackrest::PgBackRest;
use super::server::{Layout, Server};
use super::tablespaces::Redirection;

/// PostgreSQL's message if no commit follows the target time.
const ENDED_EARLY: &str = "recovery ended before configured recovery target was reached";

/// Where a recovery ends.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// The end of the archive.
    End,
    /// The archive must have a later commit.
    Time(WallTime),
    /// That time, or the end of the archive if no commit follows it.
    TimeOrEnd(WallTime),
}

/// The archived WAL that a recovery may leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Omission {
    Nothing,
    AfterGap,
    /// Also what follows a segment that cannot be read.
    AfterDamage,
}

#[derive(Debug)]
pub(crate) enum RecoveryError {
    /// A segment is missing or damaged, and the archive has later ones.
    Incomplete(String),
    /// The archive is whole, and has no commit after the target.
    BeforeTarget,
    Failed(String),
}

impl From<String> for RecoveryError {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

impl From<RecoveryError> for String {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Incomplete(why) | RecoveryError::Failed(why) => why,
            RecoveryError::BeforeTarget => "the archive has no commit after that time".into(),
        }
    }
}

pub(crate) struct Recovery<'a> {
    pub(crate) tool: &'a PgBackRest<'a>,
    pub(crate) catalog: &'a Catalog,
    pub(crate) backup: &'a Entry,
    pub(crate) layout: Layout,
}

impl Recovery<'_> {
    /// The options of `pgbackrest restore` that every recovery has. They cancel the configured options that would
    /// write into the live directories, or leave databases out.
    pub(crate) fn options(&self) -> Vec<String> {
        let resets = ["link-all", "link-map", "db-include", "db-exclude", "recovery-option"];
        let mut options = resets.map(|option| format!("--reset-{option}")).to_vec();
        // A number needs a history file, which the archive lacks for the timeline on which it began.
        let timeline = match self.catalog.timeline() {
            own if self.backup.timeline() == Some(own) => "current".into(),
            later => later.to_string(),
        };
        options.extend([
            format!("--pg1-path={}", self.layout.data.display()),
            format!("--set={}", self.backup.label),
            format!("--target-timeline={timeline}"),
        ]);
        options.extend(self.source());
        options
    }

    fn source(&self) -> Option<String> {
        let repo = self.tool.repo.or(self.catalog.only_source(self.backup))?;
        Some(format!("--repo={repo}"))
    }

    /// Restores the backup's files, with `own` as further options.
    pub(crate) async fn restore(&self, target: Target, own: &[String]) -> Result<(), String> {
        private_directory(&self.layout.data)?;
        let mut options = self.options();
        options.push("--reset-tablespace-map".into());
        match target {
            Target::End => options.push("--type=default".into()),
            Target::Time(time) | Target::TimeOrEnd(time) => {
                let time = time.rfc3339().replace('T', " ").replace('Z', "+00");
                options.push(format!("--target={time}"));
                options.extend(["--type=time".into(), "--target-action=promote".into()]);
            }
        }
        options.extend_from_slice(own);
        self.tool.run("restore", &options).await.map(drop)
    }

    /// Restores them beside a live server, whose tablespaces and disk space must be left alone.
    pub(crate) async fn restore_aside(&self, target: Target) -> Result<(), String> {
        let Layout { data, tablespaces, .. } = &self.layout;
        private_directory(data)?;
        let needed = self.backup.summary().bytes;
        let (free, total) = os::disk(data);
        if total > 0 && free < needed + needed / 4 {
            return Err(format!(
                "{} has {} MiB free, but the backup has {} MiB and needs a quarter more",
                data.display(),
                free >> 20,
                needed >> 20
            ));
        }
        self.restore(target, &[format!("--tablespace-map-all={}", tablespaces.display())]).await
    }

    /// Writes the timeline's history file, which the archive may lack.
    pub(crate) fn supply_history(&self) -> Result<(), String> {
        let history = self.catalog.history();
        if history.left.is_empty() {
            return Ok(());
        }
        let file = self.layout.data.join(format!("pg_wal/{:08X}.history", history.timeline));
        let lines =
            history.left.iter().map(|(timeline, at)| format!("{timeline}\t{at}\tpromoted\n"));
        std::fs::write(&file, String::from_iter(lines)).map_err(|error| failed(&file, &error))
    }

    /// Fetches the `.partial` segment that a promotion has archived, if the archive ends with it. PostgreSQL never
    /// asks for such a file.
    async fn supply_partial(&self) -> Result<(), String> {
        let Some(name) = self.catalog.partial_end() else { return Ok(()) };
        let data = &self.layout.data;
        let file = data.join("pg_wal").join(name);
        let mut options = Vec::from_iter(self.source());
        options.extend([format!("--pg1-path={}", data.display()), "--no-archive-async".into()]);
        options.extend([format!("{name}.partial"), file.display().to_string()]);
        self.tool.run("archive-get", &options).await?;
        // Otherwise a restored cluster would archive it as a whole segment.
        let status = data.join(format!("pg_wal/archive_status/{name}.done"));
        std::fs::write(&status, "").map_err(|error| failed(&status, &error))?;
        Redirection::of(&self.layout).apply(&file).map_err(|error| failed(&file, &error))
    }

    /// Replays the archive into the restored files, and returns the server once it accepts connections.
    pub(crate) async fn replay(
        &self,
        target: Target,
        omission: Omission,
    ) -> Result<Server, RecoveryError> {
        self.supply_history()?;
        self.supply_partial().await?;
        let auto = self.layout.data.join(files::AUTO);
        let settings = os::read_text(&auto).map_err(|error| failed(&auto, &error))?;
        let mut server = match (Server::recover(self.tool, &self.layout, "").await, target) {
            (Ok(server), Target::End) => server,
            (Ok(server), Target::Time(_) | Target::TimeOrEnd(_)) => return Ok(server),
            (Err(why), Target::Time(_) | Target::TimeOrEnd(_)) if why.contains(ENDED_EARLY) => {
                self.must_have_read_all(omission)?;
                if matches!(target, Target::Time(_)) {
                    return Err(RecoveryError::BeforeTarget);
                }
                let kept = settings.lines().filter(|it| !it.starts_with("recovery_target_time "));
                let settings = String::from_iter(kept.flat_map(|line| [line, "\n"]));
                std::fs::write(&auto, settings).map_err(|error| failed(&auto, &error))?;
                return Ok(Server::recover(self.tool, &self.layout, "").await?);
            }
            (Err(why), _) => return Err(why.into()),
        };
        if let Err(error) = self.must_have_read_all(omission) {
            server.stop().await?;
            return Err(error);
        }
        Ok(server)
    }

    /// PostgreSQL takes a segment that it cannot read for the end of the archive.
    fn must_have_read_all(&self, omission: Omission) -> Result<(), RecoveryError> {
        let catalog = self.catalog;
        let end = match (omission, catalog.gap(self.backup)) {
            (Omission::AfterDamage, _) => None,
            (Omission::Nothing, Some(gap)) => return Err(RecoveryError::Incomplete(gap.into())),
            (Omission::Nothing, None) => catalog.last(),
            (Omission::AfterGap, _) => catalog.before_gap(self.backup).or(catalog.last()),
        };
        let why = Server::ended_before(&self.tool.log(), end);
        why.map_or(Ok(()), |why| Err(RecoveryError::Incomplete(why)))
    }
}

fn failed(path: &Path, error: &std::io::Error) -> String {
    format!("{}: {error}", path.display())
}
