//! The `backup` section of `cluster.yaml`.

use std::path::{Path, PathBuf};

use quorate_model::Span;
use quorate_model::backup::BackupSettings;
use quorate_model::topology::Cluster;
use serde::Deserialize;

use crate::number::SecondsUpTo;
use crate::problem::Spanned;
use crate::routes::within;
use crate::{Problem, names, relative_to};

const AGE_S_MAX: u64 = 366 * 86_400;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct BackupEntry {
    /// The pgBackRest stanza. Required.
    stanza: Spanned<String>,
    /// pgBackRest's configuration file on every node. Default: pgBackRest's own default.
    config: Option<PathBuf>,
    /// An alert is raised if the last backup is older, in seconds. Default: 93600 (26 hours).
    max_age_s: Option<Spanned<SecondsUpTo<AGE_S_MAX>>>,
    /// An alert is raised if the archived WAL ends longer ago, in seconds. Default: 3600.
    max_wal_age_s: Option<Spanned<SecondsUpTo<AGE_S_MAX>>>,
    /// What `quorate backup verify` runs on the restored copy. It must return a row whose first value is
    /// not false or null. Default: a count of `pg_class`.
    verify_query: Option<String>,
    /// The database for that query. Default: `postgres.database` in `agent.yaml`.
    verify_database: Option<String>,
    /// The directory in which a verification restores. Default: the data directory's parent.
    scratch_dir: Option<PathBuf>,
    /// Creates and [rebuilds standbys](../operate/backups.md#rebuilding-standbys) from the repository, over their old
    /// data. Default: false.
    #[serde(default)]
    rebuild_standbys: bool,
    /// The region of each repository, such as `{repo1: eu-west-1}`. Each one gets every backup. Default:
    /// unknown, and every repository in pgBackRest's configuration is used.
    #[serde(default)]
    repositories: std::collections::BTreeMap<String, Spanned<String>>,
}

impl BackupEntry {
    pub(super) fn check(&self, path: &Path, cluster: &Cluster) -> Result<BackupSettings, Problem> {
        names::id(path, &self.stanza, "stanza")?;
        if !cluster.has_managed_postgres() {
            return Err(Problem::at(
                path,
                &self.stanza,
                "backups need PostgreSQL nodes with agents",
            ));
        }
        let repository = |(name, region): (&String, &Spanned<String>)| match name
            .strip_prefix("repo")
            .and_then(|number| number.parse().ok())
        {
            Some(number @ 1..=256) => Ok((number, region.value.clone())),
            _ => Err(Problem::at(path, region, format!("{name:?} is not a name such as repo1"))),
        };
        Ok(BackupSettings {
            stanza: self.stanza.value.clone(),
            rebuilds_standbys: self.rebuild_standbys,
            regions: self.repositories.iter().map(repository).collect::<Result<_, _>>()?,
            config: self.config.as_ref().map(|file| relative_to(path, file)),
            max_age: Span::secs(within(
                path,
                ("max_age_s", &self.max_age_s),
                (26 * 3_600, AGE_S_MAX),
            )?),
            max_wal_age: Span::secs(within(
                path,
                ("max_wal_age_s", &self.max_wal_age_s),
                (3_600, AGE_S_MAX),
            )?),
            verify_query: self
                .verify_query
                .clone()
                .unwrap_or_else(|| quorate_model::backup::VERIFY_QUERY.into()),
            verify_database: self.verify_database.clone(),
            scratch_dir: self.scratch_dir.as_ref().map(|directory| relative_to(path, directory)),
        })
    }
}
