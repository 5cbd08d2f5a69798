//! Asks a running server what it needs of its host.

use std::path::{Path, PathBuf};
use std::process::Command;

use color_eyre::Result;
use quorate_config as config;
use quorate_config::agent::PostgresConfig;
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgdata::needs::{FILE, Needs};

/// The settings of the server, and those of its roles and databases.
const SETTINGS: &str = "WITH settings AS (SELECT name, setting FROM pg_settings \
    UNION SELECT name, setting FROM pg_file_settings WHERE applied \
    UNION SELECT split_part(s, '=', 1), substr(s, strpos(s, '=') + 1) FROM pg_db_role_setting, unnest(setconfig) s)";
const LOCALES: &str = "SELECT setting FROM settings WHERE name LIKE 'lc\\_%' \
    UNION SELECT unnest(ARRAY[datcollate::text, datctype::text]) FROM pg_database \
    UNION SELECT unnest(ARRAY[collcollate::text, collctype::text]) FROM pg_collation WHERE collprovider = 'c' \
    AND oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)";
const LIBRARIES: &str = "SELECT btrim(unnest(string_to_array(setting, ',')), ' \"') FROM settings \
    WHERE name LIKE '%\\_preload\\_libraries' OR name = 'archive_library' \
    UNION SELECT probin FROM pg_proc WHERE oid >= 16384 UNION SELECT plugin::text FROM pg_replication_slots";
const EXTENSIONS: &str = "SELECT setting || '/extension/' || extname || '.control' FROM pg_extension, pg_config WHERE name = 'SHAREDIR'";
pub(crate) const INCLUDED: &str = "SELECT sourcefile FROM pg_file_settings \
    UNION SELECT setting FROM pg_settings WHERE name IN ('hba_file', 'ident_file')";
const DIRECTORIES: &str = "SELECT current_setting('log_directory') WHERE current_setting('logging_collector')::bool \
    UNION SELECT btrim(unnest(string_to_array(current_setting('unix_socket_directories'), ',')), ' \"')";
const TABLESPACES: &str = "SELECT (pg_tablespace_size(oid) >> 20) || ' ' || pg_tablespace_location(oid) FROM pg_tablespace";

/// `None` if the program fails, or does not exist.
pub fn output_of(command: &mut Command) -> Option<String> {
    let done = command.output().ok().filter(|done| done.status.success())?;
    Some(String::from_utf8_lossy(&done.stdout).into_owned())
}

fn package_of(file: &Path) -> Option<String> {
    let found = output_of(Command::new("dpkg-query").arg("--search").arg(config::real(file)))?;
    Some(found.lines().last()?.split([':', ',']).next()?.into())
}

/// `warn` is told what could not be found out.
pub async fn survey(postgres: &PostgresConfig, warn: impl Fn(&str)) -> Result<Needs> {
    let session = Session::connect(postgres).await?;
    let mut needs = Needs::default();
    let data_dir = config::real(&postgres.data_dir);
    let is_outside =
        |path: &PathBuf| path.is_absolute() && !config::real(path).starts_with(&data_dir);
    let paths = async |sql| {
        session.values(sql).await.map(|all| all.into_iter().map(PathBuf::from).filter(is_outside))
    };
    let copied = postgres.main_file().with_file_name("");
    let mut files =
        Vec::from_iter(paths(INCLUDED).await?.filter(|file| !file.starts_with(&copied)));
    let library_dir =
        session.values("SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'").await?.concat();
    for database in session.databases().await? {
        let own = match Session::connect_to(postgres, &database).await {
            Ok(own) => own,
            Err(why) => {
                warn(&format!("the needs of the database {database} are unknown: {why}"));
                continue;
            }
        };
        needs.locales.extend(own.values(&format!("{SETTINGS} {LOCALES}")).await?);
        files.extend(own.values(EXTENSIONS).await?.into_iter().map(PathBuf::from));
        for name in own.values(&format!("{SETTINGS} {LIBRARIES}")).await? {
            let file = Path::new(&library_dir).join(name.trim_start_matches("$libdir/"));
            files.extend([file.with_added_extension("so"), file]);
        }
    }
    needs.locales.retain(|name| !["", "C", "POSIX"].contains(&name.as_str()));
    for file in files.into_iter().filter(|file| file.is_file()) {
        needs.files.entry(file).or_insert_with_key(|file| package_of(file).unwrap_or_default());
    }
    // The agent's unit creates that one.
    needs
        .directories
        .extend(paths(DIRECTORIES).await?.filter(|own| !own.ends_with("run/postgresql")));
    for row in session.values(TABLESPACES).await? {
        let (size, location) = row.split_once(' ').unwrap_or_default();
        match Some(PathBuf::from(location)).filter(is_outside) {
            Some(location) => _ = needs.tablespaces.insert(location, size.parse()?),
            None => needs.data_mib += size.parse().unwrap_or(0),
        }
    }
    let wal = data_dir.join("pg_wal");
    needs.wal_dir = Some(config::real(&wal)).filter(is_outside);
    if needs.wal_dir.is_none() && os::sys::is_mount_root(&wal) == Some(true) {
        warn(&format!(
            "{} is a mount point. Hint: set wal_dir in each new node's {FILE}",
            wal.display()
        ));
    }
    Ok(needs)
}
