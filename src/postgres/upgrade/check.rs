//! Finds what would make an upgrade fail on this host. It writes only in scratch directories.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_config::{AgentConfig, real};
use quorate_model::upgrade::Survey;
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgdata::conf::users_value;
use quorate_pgdata::control::is_in_production;
use quorate_pgdata::directory;
use quorate_pgdata::programs::Programs;

use super::tools::shown;
use super::{Result, Site, debian, directories};
use crate::monitor::libraries::Search;
use crate::rebuild::destinations::{self, SPACES};
use crate::settings::cluster_wide;

/// What `pg_upgrade` refuses, or leaves in a state that loses changes.
const UNSUPPORTED: &str = "SELECT format('the logical slot %s would be lost. Hint: stop its consumer, and drop it', slot_name) \
    FROM pg_replication_slots WHERE slot_type = 'logical' UNION ALL \
    SELECT format('the subscription %s would stop. Hint: drop it, and create it afterwards', subname) \
    FROM pg_subscription WHERE NOT pg_is_in_recovery() UNION ALL \
    SELECT 'archiving fails, and the WAL that waits would be lost' FROM pg_stat_archiver WHERE NOT pg_is_in_recovery() \
    AND last_failed_time > coalesce(last_archived_time, '-infinity') \
    AND EXISTS (SELECT FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready')";
/// The ways in which the server archives its WAL, as `NAME=VALUE`.
const ARCHIVING: &str = "SELECT concat(name, '=', setting) FROM pg_settings \
    WHERE name IN ('archive_command', 'archive_library') AND current_setting('archive_mode') <> 'off'";
/// The settings of roles, databases and functions. `pg_upgrade --check` does not look at them.
const STORED_SETTINGS: &str = "SELECT split_part(s, '=', 1) FROM pg_db_role_setting, unnest(setconfig) s \
    UNION SELECT split_part(s, '=', 1) FROM pg_proc, unnest(proconfig) s";
const DATABASES: &str = "SELECT datname FROM pg_database WHERE datallowconn";
const TABLES: &str = "SELECT count(*) FROM pg_class WHERE relkind IN ('r', 'p') AND oid >= 16384";
/// Half of the lock table's guaranteed room that is not in use.
const SPARE_LOCKS: &str = "SELECT (current_setting('max_locks_per_transaction')::bigint \
    * (current_setting('max_connections')::bigint + current_setting('max_prepared_transactions')::bigint) \
    - count(*)) / 2 FROM pg_locks WHERE NOT fastpath";
const OBJECTS: &str = "SELECT (SELECT count(*) FROM pg_class WHERE oid >= 16384) + count(*) FROM pg_largeobject_metadata";
const LIBRARIES: &str = "SELECT probin FROM pg_proc WHERE oid >= 16384 AND probin IS NOT NULL UNION \
    SELECT btrim(unnest(string_to_array(setting, ',')), ' \"') FROM pg_settings \
    WHERE name IN ('shared_preload_libraries', 'session_preload_libraries', 'archive_library')";

/// The check of `quorate upgrade --check`, which leaves nothing behind. May wait for the disk.
pub async fn survey(config: &AgentConfig, to: u32) -> Survey {
    let site = match Site::of(config, to, None) {
        Ok(site) => site,
        Err(why) => return Survey { obstacles: vec![why.to_string()], ..Survey::default() },
    };
    let mut found = site.survey().await;
    found.obstacles.extend(site.clean().await.err().map(|why| why.to_string()));
    // Each obstacle has quoted its log.
    let _ = std::fs::remove_dir_all(&site.work);
    found
}

/// The obstacle if an owner's own archiving would take the new cluster's WAL. Its history files would
/// misdirect the recovery of every earlier backup, and pgBackRest or Barman would refuse it.
fn shared_archive(setting: &str) -> Option<String> {
    let (name, value) = setting.split_once('=')?;
    let archives_nothing = ["", "true", "/bin/true", "/usr/bin/true", ":", "exit 0", "cd ."];
    if archives_nothing.contains(&value.trim()) || value.contains("PG_VERSION") {
        return None;
    }
    Some(format!(
        "{name} would send the new version's WAL to the old version's archive. Hint: set it to '' \
         until the upgrade has ended, and then to a new archive (docs/operate/major-upgrade.md)"
    ))
}

/// Whether the last agent ended during a check.
pub fn was_interrupted(config: &AgentConfig) -> bool {
    Site::of(config, 0, None).is_ok_and(|site| site.work.exists())
}

/// Ends the scratch server of such a check, and removes its files.
pub async fn clean_up(config: &AgentConfig) {
    let Ok(site) = Site::of(config, 0, None) else { return };
    match site.clean().await {
        Ok(()) => _ = std::fs::remove_dir_all(&site.work),
        Err(why) => tracing::warn!("cannot clean up after the check of an upgrade: {why}"),
    }
}

impl Site<'_> {
    /// Leaves a new cluster in `self.new`, which is empty if this is a plan's check.
    pub(crate) async fn survey(&self) -> Survey {
        let mut found = Survey::default();
        let last = self.observe(&mut found).await.err().map(|why| why.to_string());
        found.obstacles = found.obstacles.iter().chain(&last).map(|text| shown(text)).collect();
        found
    }

    /// An error is an obstacle that rules out the remaining checks.
    async fn observe(&self, found: &mut Survey) -> Result {
        let data_dir = &self.postgres.data_dir;
        found.major = directory::data_major(data_dir).ok_or("it has no data")?;
        if found.major >= self.to {
            return Err(format!("it runs PostgreSQL {} already", found.major).into());
        }
        found.obstacles.extend(self.misplaced());
        found.obstacles.extend(debian::obstacle(self.postgres, self.to));
        let residency = &self.config.policy.constraints.residency;
        let classes = &self.config.cluster.data_classes;
        found.obstacles.extend(residency.refusal_of_copy(
            classes,
            &self.config.node.region,
            os::wall(),
        ));
        let session = Session::connect(self.postgres).await?;
        found.obstacles.extend(session.values(UNSUPPORTED).await?);
        if self.config.cluster.backup.is_none() {
            let settings = session.values(ARCHIVING).await?;
            found.obstacles.extend(settings.iter().find_map(|setting| shared_archive(setting)));
        }
        self.measure(&session, found).await?;

        let new = self.programs(self.to)?;
        if let Some(name) = ["pg_upgrade", "pg_dumpall", "vacuumdb", "pg_config"]
            .iter()
            .find(|it| !new.path(it).exists())
        {
            return Err(format!("{} is not installed", new.path(name).display()).into());
        }
        let before = found.obstacles.len();
        self.find_modules(&session, &new, found).await?;
        if let Err(why) = users_value(&new, self.postgres, "max_connections").await {
            found.obstacles.push(format!("PostgreSQL {} rejects the settings: {why}", self.to));
        }
        let can_start = found.obstacles.len() == before;
        self.clean().await?;
        self.initdb(&session, &new).await?;
        if self.config.cluster.backup.is_some() {
            found
                .obstacles
                .extend(self.try_backup_tool(&new).await.err().map(|why| why.to_string()));
        }
        if can_start {
            found
                .obstacles
                .extend(self.rehearse_start(&new).await.err().map(|why| why.to_string()));
        }
        if can_start && is_in_production(data_dir) {
            let mut command = self.pg_upgrade(found.major, data_dir)?;
            command.arg("--check").arg(format!("--old-port={}", self.postgres.port));
            self.run_pg_upgrade(command).await?;
            // A plan needs the empty cluster, and suspends failover while it checks.
            if !self.is_of_plan {
                if let Some(why) = self.lack_of_locks(&session).await? {
                    found.unchecked.push(format!("the schema, because {why}"));
                } else if !self.rehearse_schema(&new).await? {
                    found.unchecked.push("part of the schema, whose restore took too long".into());
                }
            }
        }
        Ok(())
    }

    /// Why the schema must not be dumped. The dump locks every table of a database at once, and the
    /// application's statements fail while the lock table is full.
    async fn lack_of_locks(&self, session: &Session) -> Result<Option<String>> {
        let spare: i64 = session.values(SPARE_LOCKS).await?.concat().parse()?;
        for database in session.values(DATABASES).await? {
            let session = Session::connect_to(self.postgres, &database).await?;
            let tables: i64 = session.values(TABLES).await?.concat().parse()?;
            if tables > spare {
                return Ok(Some(format!(
                    "a dump of the {tables} tables of database {database} could use up the server's locks. \
                     Hint: raise max_locks_per_transaction, or try pg_upgrade on a copy"
                )));
            }
        }
        Ok(None)
    }

    /// Layouts in which the old data cannot be set aside.
    fn misplaced(&self) -> Vec<String> {
        let data_dir = real(&self.postgres.data_dir);
        let mounts = os::mounts::below(&data_dir).into_iter();
        let moved = mounts.filter(|path| directories::entries().any(|name| path.starts_with(name)));
        let mut found = Vec::from_iter(
            moved.map(|path| format!("{} is a mount point", data_dir.join(path).display())),
        );
        for place in directories::tablespaces(&data_dir).map(|link| real(&link)) {
            if place.starts_with(&data_dir) {
                found.push(format!(
                    "the tablespace {} is inside the data directory",
                    place.display()
                ));
            }
        }
        let taken = directories::versions(&data_dir, self.to);
        found.extend(taken.map(|path| {
            let hint = "if you have gone back from an upgrade, run `quorate upgrade finish`";
            format!("{} exists already. Hint: {hint}", real(&path).display())
        }));
        found
    }

    async fn measure(&self, session: &Session, found: &mut Survey) -> Result {
        let data_dir = &self.postgres.data_dir;
        let sql = format!("SELECT concat_ws('|', a, b, c) FROM ({SPACES}) AS spaces (a, b, c)");
        let spaces = destinations::spaces(&session.values(&sql).await?.join("\n"));
        let spaces = spaces.ok_or("the size of a tablespace is unknown")?;
        found.size.bytes = spaces.iter().map(|space| space.bytes).sum();
        found.size.clone_max_mb_s = self.postgres.clone_max_mb_s;
        let lack = destinations::lack_of_space(&spaces, |space| {
            space.theirs.as_deref().unwrap_or(data_dir)
        })?;
        found.obstacles.extend(lack.map(|lack| format!("{lack} beside the old data")));
        Ok(())
    }

    /// Looks for the extensions, libraries and settings of every database in the new installation.
    async fn find_modules(&self, session: &Session, new: &Programs, found: &mut Survey) -> Result {
        let places =
            new.run("pg_config", |command| _ = command.args(["--pkglibdir", "--sharedir"])).await?;
        let (libraries, shared) =
            places.trim().split_once('\n').ok_or("pg_config printed no paths")?;
        let path = session.values("SHOW dynamic_library_path").await?.concat();
        let search = Search { own: libraries.into(), path };
        let mut missing = BTreeSet::new();
        let mut settings = BTreeSet::new();
        for database in session.values(DATABASES).await? {
            let session = Session::connect_to(self.postgres, &database).await?;
            found.size.databases += 1;
            settings.extend(session.values(STORED_SETTINGS).await?);
            found.size.objects += session.values(OBJECTS).await?.concat().parse::<u64>()?;
            for name in session.values("SELECT extname FROM pg_extension").await? {
                if !Path::new(shared).join(format!("extension/{name}.control")).exists() {
                    missing.insert(format!("extension {name}, which database {database} has"));
                }
            }
            for name in session.values(LIBRARIES).await? {
                if !search.places(&name).iter().any(|place| place.is_file()) {
                    missing.insert(format!("library {name}"));
                }
            }
        }
        for name in &settings {
            if !cluster_wide::accepts(new, name, None).await {
                missing
                    .insert(format!("setting {name}, which a role, a database or a function has"));
            }
        }
        found
            .obstacles
            .extend(missing.iter().map(|what| format!("PostgreSQL {} lacks the {what}", self.to)));
        Ok(())
    }

    /// Has pgBackRest read the new cluster's control file, for a repository in the scratch directory.
    async fn try_backup_tool(&self, new: &Programs) -> Result {
        let program = os::on_path("pgbackrest").ok_or("pgbackrest is not on the agent's PATH")?;
        let program = program.to_string_lossy();
        let tried = new.run(&program, |command| {
            command.env_clear().args(["--no-config", "--stanza=check", "--no-online"]);
            command.args([
                "--log-level-file=off",
                "--log-level-console=off",
                "--log-level-stderr=error",
            ]);
            for (option, path) in [("pg1", &self.new), ("repo1", &self.work), ("lock", &self.work)]
            {
                command.arg(format!("--{option}-path={}", path.display()));
            }
            command.arg("stanza-create");
        });
        let Err(why) = tried.await else { return Ok(()) };
        let version = new.run(&program, |command| _ = command.arg("version")).await?;
        Err(format!("{} cannot back up PostgreSQL {}: {why}", version.trim(), self.to).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_that_both_versions_would_share_is_an_obstacle() {
        for (setting, is_shared) in [
            ("archive_command=test ! -f /a/%f && cp %p /a/%f", true),
            ("archive_command=pgbackrest --stanza=s archive-push %p", true),
            ("archive_library=basic_archive", true),
            ("archive_command=cp %p /a/$(cat PG_VERSION)/%f", false),
            ("archive_command=/bin/true", false),
            ("archive_library=", false),
        ] {
            assert_eq!(shared_archive(setting).is_some(), is_shared, "{setting}");
        }
    }
}
