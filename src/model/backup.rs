//! Backups in a pgBackRest repository: their settings, what agents report, and when they are too old.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::message::{Message, message};
use crate::restore::RestoreReport;
use crate::{NodeId, Span, WallTime};

/// What a verification runs, unless `cluster.yaml` has its own query.
pub const VERIFY_QUERY: &str = "SELECT count(*) FROM pg_catalog.pg_class";

/// The `backup` section of `cluster.yaml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSettings {
    /// pgBackRest's name for the cluster.
    pub stanza: String,
    /// pgBackRest's configuration file; `None` for its default.
    pub config: Option<PathBuf>,
    /// The newest backup may be this old.
    pub max_age: Span,
    /// The newest archived WAL may be this old.
    pub max_wal_age: Span,
    /// What a verification runs on the restored copy.
    pub verify_query: String,
    /// The database for that query; `None` for the agent's.
    pub verify_database: Option<String>,
    /// Where a verification restores to; `None` for beside the data directory.
    pub scratch_dir: Option<PathBuf>,
    /// Standbys are created and rebuilt from the repository.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebuilds_standbys: bool,
    /// The number and the declared region of each repository.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<(u32, String)>,
}

/// One backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// pgBackRest's name for it.
    pub label: String,
    /// `full`, `diff` or `incr`.
    pub kind: String,
    /// When it was completed.
    pub ended: WallTime,
    /// The size of the database that it restores.
    pub bytes: u64,
}

impl Repository {
    /// Whether a backup is of the database that a major upgrade has replaced.
    pub fn precedes_upgrade(&self, backup: &Backup) -> bool {
        match self.oldest {
            Some(oldest) => backup.ended + crate::Span::secs(1) < oldest,
            // A first backup may be newer than this reading.
            None => self.count > 0 && self.newest.is_none(),
        }
    }
}

/// What a repository holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    /// The number of backups.
    pub count: usize,
    /// The last one; `None` if there is none.
    pub newest: Option<Backup>,
    /// The earliest and the latest time that can be restored; `None` without a backup.
    pub recoverable: Option<(WallTime, WallTime)>,
    /// Whether the end of that range comes from the primary's archiver, and not only from the last backup.
    pub has_wal_time: bool,
    /// The timeline of the newest archived WAL.
    pub timeline: Option<u32>,
    /// The end of the first backup since the last upgrade. Earlier times than `recoverable` may restore, if their WAL is there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<WallTime>,
    /// The archive lacks WAL after the start of the newest backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_gap: bool,
    /// What is missing, damaged or unreadable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Message>,
    /// Each of pgBackRest's repositories.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repos: Vec<RepoReport>,
}

/// What an operator can ask an agent to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupTask {
    /// A full backup.
    Full,
    /// A backup of the changes since the last full one.
    Diff,
    /// A backup of the changes since the last one.
    Incr,
    /// Restore into a scratch directory, and run a query there.
    Verify,
}

impl BackupTask {
    /// What was taken, by pgBackRest's label: without an earlier backup, it takes a full one.
    pub fn as_taken(self, label: &str) -> Self {
        if self != Self::Verify && label.ends_with('F') { Self::Full } else { self }
    }

    /// A noun phrase for messages.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Full => "a full backup",
            Self::Diff => "a differential backup",
            Self::Incr => "an incremental backup",
            Self::Verify => "a verification of the last backup",
        }
    }
}

/// An agent's current or last task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    /// The id of the command that started it.
    pub id: String,
    /// What it does.
    pub task: BackupTask,
    /// A description of the result; `None` while it runs.
    pub result: Option<Result<String, String>>,
    /// For a verification that passed: how long it took, and how long before its start the last
    /// recovered commit was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured: Option<(Span, Span)>,
    /// When it began; `None` from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<WallTime>,
}

/// What an agent reports about backups and restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReport {
    /// The repository as last read; `None` before that, and on a witness.
    pub repository: Option<Result<Repository, String>>,
    /// When that began, by the agent's clock; `None` from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_at: Option<WallTime>,
    /// On a standby: why it could not write to the repository when it last tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unwritable: Option<String>,
    /// Its current or last task.
    pub task: Option<TaskReport>,
    /// Its part in the current or last restore.
    pub restore: Option<RestoreReport>,
    /// The read-only copy on this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopyReport>,
}

/// The state of a cluster's backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The repository; `None` if no agent could read it.
    pub repository: Option<Repository>,
    /// The node that read it, or failed to; `None` if no node has reported on it.
    pub node: Option<NodeId>,
    /// What is too old or missing, or why the repository cannot be read.
    pub problem: Option<Message>,
    /// Why the last backup and the last verification failed, if they did.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<String>,
}

impl BackupStatus {
    /// Whether the backups are recent enough; `None` if that is unknown.
    pub fn is_current(&self) -> Option<bool> {
        self.node.as_ref().map(|_| self.problem.is_none())
    }
}

/// The hint for most problems of a repository.
pub const TAKE_ONE: &str = "run quorate backup run";

impl Repository {
    /// What is missing, damaged or too old at `now`.
    pub fn problem(&self, settings: &BackupSettings, now: WallTime) -> Option<Message> {
        if self.fault.is_some() {
            return self.fault.clone();
        }
        let Some((newest, (_, until))) = self.newest.as_ref().zip(self.recoverable) else {
            return Some(message!("there is no backup").hint(TAKE_ONE));
        };
        let [most, most_wal] = [settings.max_age, settings.max_wal_age]
            .map(|limit| humantime::format_duration(limit.std()));
        if newest.ended.until(now) > settings.max_age {
            return Some(
                message!("the last backup, of {}, is older than {most}", newest.ended.seconds())
                    .hint(TAKE_ONE),
            );
        }
        let is_stale = |repo: &&RepoReport| {
            repo.last_backup.is_none_or(|ended| ended.until(now) > settings.max_age)
        };
        if let Some(RepoReport { number, .. }) =
            self.repos.iter().filter(|_| self.repos.len() > 1).find(is_stale)
        {
            let is_skipped = !settings.regions.is_empty()
                && settings.regions.iter().all(|(declared, _)| declared != number);
            let hint = if is_skipped { "add it to backup.repositories" } else { TAKE_ONE };
            return Some(message!("repo{number} has no backup from the last {most}").hint(hint));
        }
        (self.has_wal_time && until.until(now) > settings.max_wal_age).then(|| {
            message!("the archived WAL ends at {}, more than {most_wal} ago", until.seconds())
                .hint("check archive_command, and set archive_timeout")
        })
    }
}

/// A read-only copy of the cluster at an earlier time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    /// The id of the command that started it.
    pub id: String,
    pub to_time: WallTime,
    /// How to connect, or why there is no copy; `None` while it is being restored.
    pub result: Option<Result<String, String>>,
}

/// One of the repositories that pgBackRest is configured with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepoReport {
    pub number: u32,
    /// Such as `aes-256-cbc` or `none`; `None` if the repository cannot be read.
    pub cipher: Option<String>,
    /// When its last undamaged backup ended.
    pub last_backup: Option<WallTime>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_backup_an_old_one_and_old_wal_are_problems() {
        let settings = BackupSettings {
            stanza: "s".into(),
            config: None,
            max_age: Span::secs(100),
            max_wal_age: Span::secs(10),
            verify_query: String::new(),
            verify_database: None,
            scratch_dir: None,
            rebuilds_standbys: false,
            regions: vec![],
        };
        let with_repos = |wal_s: i64, now_s: i64, second: Option<WallTime>| {
            let repo = |number, last_backup| RepoReport { number, cipher: None, last_backup };
            let newest = Some(Backup {
                label: "l".into(),
                kind: "full".into(),
                ended: WallTime(0),
                bytes: 1,
            });
            let recoverable = Some((WallTime(0), WallTime(wal_s * 1_000)));
            Repository {
                count: 1,
                newest,
                recoverable,
                has_wal_time: true,
                repos: vec![repo(1, Some(WallTime(0))), repo(2, second)],
                ..Repository::default()
            }
            .problem(&settings, WallTime(now_s * 1_000))
        };
        let problem = |wal_s, now_s| with_repos(wal_s, now_s, Some(WallTime(0)));
        assert_eq!(problem(90, 100), None);
        for second in [None, Some(WallTime(-1))] {
            assert!(with_repos(90, 100, second).unwrap().starts_with("repo2 has no backup"));
        }
        assert!(problem(89, 100).unwrap().contains("more than 10s ago"));
        assert!(problem(101, 101).unwrap().contains("older than 1m 40s"));
        assert!(
            Repository::default().problem(&settings, WallTime(0)).unwrap().contains("no backup")
        );
    }
}
