//! Checks that this host has the libraries that the databases' functions need, and reads which
//! libraries the server preloads. Functions are replicated to a standby, but libraries must be
//! installed manually.

use std::path::PathBuf;
use std::time::Duration;

use quorate_adapter::Idle;
use quorate_config::agent::PostgresConfig;
use quorate_model::maintenance::Changes;
use quorate_model::readiness::SEPARATOR;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use tokio::sync::watch;

/// The minimum time between checks. Each check connects to every database, so the interval grows to
/// keep checks below 0.5% of the time.
const INTERVAL: Duration = Duration::from_secs(60);
/// The interval is this many times longer while idle, when no functions are being created.
const IDLE_FACTOR: u32 = 5;
/// The retry interval until the server accepts connections.
const RETRY: Duration = Duration::from_secs(5);

const SETTINGS: &str = "SELECT (SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'), \
    current_setting('dynamic_library_path'), current_setting('shared_preload_libraries')";

/// The result of the last check.
#[derive(Clone, Debug, Default)]
pub(crate) struct Libraries {
    /// Libraries that are needed but not installed; empty if there are none, or not known yet.
    pub(crate) missing: String,
    /// `shared_preload_libraries`; `None`: not known yet.
    pub(crate) preloaded: Option<String>,
}

/// Runs the check periodically in its own task.
pub(crate) fn watch_libraries(config: &PostgresConfig, idle: &Idle) -> watch::Receiver<Libraries> {
    let config = config.clone();
    let idle = idle.clone();
    let (out, found) = watch::channel(Libraries::default());
    quorate_os::tasks::spawn(async move {
        while !out.is_closed() {
            let began = tokio::time::Instant::now();
            match inspect(&config).await {
                Ok(found) => {
                    let most = if found.missing.is_empty() { IDLE_FACTOR } else { 1 };
                    out.send_replace(found);
                    idle.pause(INTERVAL.max(began.elapsed() * 200), most).await;
                }
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    });
    found
}

async fn inspect(config: &PostgresConfig) -> Result<Libraries, QueryError> {
    let session = Session::connect_spare(config).await?;
    let row = session.query_one(SETTINGS, &[]).await?;
    let search = Search { own: row.get(0), path: row.get(1) };
    let preloaded = Some(row.get(2));
    let mut missing = vec![];
    for database in session.databases().await? {
        let config = PostgresConfig { database: database.clone(), ..config.clone() };
        let session = match Session::connect(&config).await {
            Ok(session) => session,
            // Connections fail because this host lacks a file (`session_preload_libraries`) or a
            // locale.
            Err(QueryError::Answered { code, message }) if ["58P01", "XX000"].contains(&&*code) => {
                missing.push(format!("{message} (database {database})"));
                continue;
            }
            // Skip a database that refuses connections or is being dropped.
            Err(_) => continue,
        };
        let asked = "SELECT DISTINCT probin FROM pg_proc WHERE probin IS NOT NULL ORDER BY 1";
        let Ok(named) = session.query(asked, &[]).await else { continue };
        let named = named.iter().map(|row| row.get::<_, String>(0));
        missing.extend(
            named
                .filter(|name| !search.places(name).iter().any(|place| place.exists()))
                .map(|name| format!("{} (database {database})", simple(&name))),
        );
    }
    // Output plugins are loaded by name when a consumer connects to its slot.
    let asked = "SELECT DISTINCT plugin::text FROM pg_replication_slots WHERE plugin IS NOT NULL";
    let plugins = session.query(asked, &[]).await?;
    let plugins = plugins.iter().map(|row| row.get::<_, String>(0));
    let away = plugins.filter(|name| !search.places(name).iter().any(|place| place.exists()));
    missing.extend(away.map(|name| format!("{name} (logical slots)")));
    Ok(Libraries { missing: missing.join(SEPARATOR), preloaded })
}

/// Refuses changes after which the server would look for a library that this host lacks.
pub(crate) async fn check_installed(session: &Session, changes: &Changes) -> Result<(), String> {
    let row = session.query_one(SETTINGS, &[]).await.map_err(|error| error.to_string())?;
    let mut changes = changes.clone();
    let path = changes.get("dynamic_library_path").cloned().flatten();
    if path.is_some() {
        changes.entry("shared_preload_libraries".into()).or_insert(row.get(2));
    }
    let search = Search { own: row.get(0), path: path.unwrap_or_else(|| row.get(1)) };
    changes
        .iter()
        .try_for_each(|(name, value)| search.check(name, value.as_deref().unwrap_or_default()))
}

fn simple(name: &str) -> &str {
    name.strip_prefix("$libdir/").unwrap_or(name)
}

/// The server's library search path (PostgreSQL manual, "C-Language Functions", "Dynamic Loading").
pub(crate) struct Search {
    /// What `$libdir` stands for.
    pub(crate) own: String,
    /// `dynamic_library_path`: the directories to search, separated by colons.
    pub(crate) path: String,
}

impl Search {
    fn check(&self, setting: &str, value: &str) -> Result<(), String> {
        let directory = match setting {
            "shared_preload_libraries" | "session_preload_libraries" | "archive_library" => "",
            "local_preload_libraries" => "$libdir/plugins/",
            _ => return Ok(()),
        };
        let names = value.split(',').map(|name| name.trim().trim_matches('"'));
        for name in names.filter(|name| !name.is_empty()) {
            let file = [if name.contains('/') { "" } else { directory }, name].concat();
            if !self.places(&file).iter().any(|place| place.is_file()) {
                return Err(format!("{setting} names the library {name}, which is not installed"));
            }
        }
        Ok(())
    }

    pub(crate) fn places(&self, name: &str) -> Vec<PathBuf> {
        let name_alone = simple(name);
        let directories = self.path.split(':').filter(|_| !name_alone.contains('/'));
        let named = directories
            .map(|directory| format!("{directory}/{name_alone}"))
            .chain([name.to_owned()]);
        named
            .map(|place| place.replace("$libdir", &self.own))
            .flat_map(|place| [PathBuf::from(format!("{place}.so")), PathBuf::from(place)])
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_searched_in_the_same_places_as_by_the_server() {
        let search = Search { own: "/usr/lib/pg".into(), path: "/opt/pg:$libdir".into() };
        let has = |name: &str, place: &str| search.places(name).contains(&PathBuf::from(place));
        assert!(has("$libdir/postgis-3", "/usr/lib/pg/postgis-3.so"));
        assert!(has("plain", "/opt/pg/plain.so") && has("plain", "/usr/lib/pg/plain.so"));
        assert!(has("/srv/own.so", "/srv/own.so") && !has("/srv/own", "/opt/pg/srv/own.so"));
        assert_eq!(simple("$libdir/postgis-3"), "postgis-3");
    }

    #[test]
    fn a_preloaded_library_must_be_installed() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("auto_explain.so"), "").unwrap();
        let search = Search { own: directory.path().display().to_string(), path: "$libdir".into() };
        let check = |value| search.check("shared_preload_libraries", value);
        assert_eq!(check("").and(check("auto_explain, \"$libdir/auto_explain\"")), Ok(()));
        assert!(check("auto_explain,auto_explian").unwrap_err().contains("auto_explian"));
    }
}
