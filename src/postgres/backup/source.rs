//! Finds out what a repository can give a new cluster, without any of the old cluster's hosts. It only reads.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_config::agent::PostgresConfig;
use quorate_model::backup::BackupSettings;
use quorate_model::text::visible;
use quorate_model::wording::joined;
use quorate_model::{Span, WallTime};
use quorate_pgdata::needs::Needs;
use quorate_pgdata::programs::Programs;
use serde::{Deserialize, Serialize};

use super::carried::Carried;
use super::catalog::{Catalog, Entry};
use super::pgbackrest::{ARCHIVING_MAX, PgBackRest, Purpose};

/// How many backups are searched for the server's configuration.
const SEARCHED_MAX: usize = 30;

/// What the first primary is to restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    pub stanza: String,
    pub system: u64,
    pub major: u32,
    pub(crate) timeline: u32,
    /// `None` for the end of the archive.
    pub to_time: Option<WallTime>,
    /// The only configuration that the backup has is in its data directory.
    pub has_only_own_files: bool,
}

pub struct Found {
    pub origin: Origin,
    pub label: String,
    /// When the last WAL segment that a recovery can reach was archived; `None` if that is unknown.
    pub reaches: Option<WallTime>,
    pub data_dir: PathBuf,
    /// The archive has later WAL than a recovery can reach.
    pub has_gap: bool,
    /// Why a configuration in the repository could not be used.
    pub warnings: Vec<String>,
    pub carried: Carried,
}

/// What `backup.manifest` says about the server.
#[derive(Debug, Default, PartialEq)]
struct Manifest {
    system: u64,
    major: u32,
    data_dir: PathBuf,
    tablespaces: Vec<PathBuf>,
    has_own_files: bool,
}

impl Manifest {
    fn parse(text: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Target {
            path: PathBuf,
        }
        let section = |name: &str| {
            let heading = format!("[{name}]");
            let lines = text.lines().skip_while(move |line| *line != heading).skip(1);
            lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='))
        };
        let database = BTreeMap::from_iter(section("backup:db"));
        let mut manifest = Self {
            system: database.get("db-system-id")?.parse().ok()?,
            major: database.get("db-version")?.trim_matches('"').split('.').next()?.parse().ok()?,
            has_own_files: section("target:file")
                .any(|(name, _)| name == "pg_data/postgresql.conf"),
            ..Self::default()
        };
        for (name, target) in section("backup:target") {
            let Target { path } = serde_json::from_str(target).ok()?;
            if name == "pg_data" {
                manifest.data_dir = path;
            } else if name.starts_with("pg_tblspc/") {
                manifest.tablespaces.push(path);
            }
        }
        Some(manifest)
    }
}

impl Origin {
    /// The backup that its recovery starts from.
    pub(crate) fn backup<'a>(&self, catalog: &'a Catalog) -> Result<&'a Entry, String> {
        choose(catalog, self.to_time)
    }
}

fn choose(catalog: &Catalog, to_time: Option<WallTime>) -> Result<&Entry, String> {
    let oldest =
        catalog.backups().next().ok_or("the stanza has no backup, or none with its WAL")?;
    catalog.backup_for(to_time.unwrap_or(WallTime(i64::MAX))).ok_or_else(|| {
        format!(
            "the oldest backup ended at {}. Hint: choose a later time",
            oldest.summary().ended.seconds()
        )
    })
}

/// The only stanza, unless one is named.
async fn stanza(tool: &PgBackRest<'_>, named: Option<&str>) -> Result<String, String> {
    let listed = tool.run("repo-ls", &["backup".into()]).await?;
    let names = || visible(&joined(listed.lines(), ", ")).into_owned();
    match (named, &Vec::from_iter(listed.lines())[..]) {
        (_, []) => {
            Err("the repository has no backups. Hint: check its path and that it is mounted, or pass --stanza"
                .into())
        }
        (Some(name), all) if all.contains(&name) => Ok(name.into()),
        (Some(name), _) => {
            Err(format!("the repository has no stanza {}, only {}", visible(name), names()))
        }
        (None, [only]) => Ok((*only).into()),
        (None, _) => Err(format!(
            "the repository has the stanzas {}. Hint: choose one with --stanza",
            names()
        )),
    }
}

/// `config` is a `pgbackrest.conf`.
pub async fn find(
    config: &Path,
    named: Option<&str>,
    to_time: Option<WallTime>,
) -> Result<Found, String> {
    let postgres = PostgresConfig { data_dir: "/nonexistent".into(), ..PostgresConfig::default() };
    let any = BackupSettings {
        config: Some(config.into()),
        stanza: named.unwrap_or_default().into(),
        ..BackupSettings::default()
    };
    let tool = PgBackRest {
        settings: &any,
        postgres: &postgres,
        state_dir: &postgres.data_dir,
        programs: Programs::none(),
        purpose: Purpose::Recovery,
        repo: None,
    };
    let settings = BackupSettings { stanza: stanza(&tool, named).await?, ..any.clone() };
    let tool = PgBackRest { settings: &settings, ..tool };
    let catalog = tool.catalog(None).await?;
    let backup = choose(&catalog, to_time)?;
    let last =
        catalog.before_gap(backup).or(catalog.last()).ok_or("the stanza has no archived WAL")?;
    let ended = backup.summary().ended;
    let file_time = tool.archived_at(&catalog, last).await?.max(ended);
    // A backup waits for its last segment, so a later time is that of a copy of the repository.
    let own = backup.last_segment().ok_or("the backup has no WAL")?;
    let has_times = tool.archived_at(&catalog, own).await? <= ended + ARCHIVING_MAX;
    let reaches = has_times.then_some(file_time);
    let has_gap = catalog.gap(backup).is_some();
    // The files' times are in whole seconds.
    if !has_gap && to_time.is_some_and(|time| time > file_time + Span::secs(1)) {
        return Err(format!(
            "the archive ends at {}. Hint: leave out --to-time to recover all of it",
            file_time.seconds()
        ));
    }
    let label = backup.label.clone();
    let manifest = async |name: &str| {
        let path = format!("backup/{}/{label}/{name}", settings.stanza);
        let text = tool
            .run("repo-get", &[tool.holding(backup).repo_option(), vec![path.clone()]].concat())
            .await?;
        Manifest::parse(&text).ok_or(format!("{} is damaged", visible(&path)))
    };
    let manifest = match manifest("backup.manifest").await {
        Ok(manifest) => manifest,
        Err(why) => manifest("backup.manifest.copy").await.map_err(|_| why)?,
    };
    let (mut carried, mut warnings) = (None, vec![]);
    // Other tools may make backups between those of quorate.
    for entry in catalog.backups().rev().skip_while(|entry| entry.label != label).take(SEARCHED_MAX)
    {
        match Carried::fetch(&tool, entry).await {
            Ok(None) => {}
            Ok(found) => {
                carried = found;
                break;
            }
            Err(why) => warnings.push(why),
        }
    }
    let data_mib = backup.summary().bytes >> 20;
    let mut carried =
        carried.unwrap_or_else(|| Carried::defaults(Needs { data_mib, ..Needs::default() }));
    for directory in manifest.tablespaces {
        carried.needs.tablespaces.entry(directory).or_default();
    }
    let Manifest { system, major, data_dir, has_own_files, .. } = manifest;
    let origin = Origin {
        stanza: settings.stanza.clone(),
        system,
        major,
        timeline: catalog.timeline(),
        to_time,
        has_only_own_files: has_own_files && carried.is_missing(),
    };
    Ok(Found { origin, label, reaches, data_dir, has_gap, warnings, carried })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_gives_the_version_and_the_directories() {
        let text = r#"[backup:db]
db-system-id=7431
db-version="15"

[backup:target]
pg_data={"path":"/srv/a=b","type":"path"}
pg_data/pg_wal={"path":"/wal","type":"link"}
pg_tblspc/16385={"path":"/fast disk","tablespace-id":"16385","tablespace-name":"fast","type":"link"}

[target:file]
pg_data/postgresql.auto.conf={"size":88}
"#;
        let (data_dir, tablespaces) = ("/srv/a=b".into(), vec!["/fast disk".into()]);
        let expected =
            Manifest { system: 7431, major: 15, data_dir, tablespaces, has_own_files: false };
        assert_eq!(Manifest::parse(text), Some(expected));
        assert!(
            Manifest::parse(&format!("{text}pg_data/postgresql.conf={{}}")).unwrap().has_own_files
        );
    }
}
