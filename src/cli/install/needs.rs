//! Asks a running server what it needs of its host, and checks a new host against that.

use std::path::{Path, PathBuf};
use std::process::Command;

use color_eyre::Result;

use super::node::Node;
use super::plan::Plan;
use crate::agent::adapter::postgres::session::Session;
use crate::cli::{host, output};
use crate::config::agent::PostgresConfig;
use crate::config::{self, AgentConfig};
use crate::os;
use crate::setup::FileSet;
use crate::setup::needs::{FILE, Needs};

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
const INCLUDED: &str = "SELECT sourcefile FROM pg_file_settings \
    UNION SELECT setting FROM pg_settings WHERE name IN ('hba_file', 'ident_file')";
const DIRECTORIES: &str = "SELECT current_setting('log_directory') WHERE current_setting('logging_collector')::bool \
    UNION SELECT btrim(unnest(string_to_array(current_setting('unix_socket_directories'), ',')), ' \"')";
const TABLESPACES: &str = "SELECT (pg_tablespace_size(oid) >> 20) || ' ' || pg_tablespace_location(oid) FROM pg_tablespace";

/// `None` if the program fails, or does not exist.
fn output_of(command: &mut Command) -> Option<String> {
    let done = command.output().ok().filter(|done| done.status.success())?;
    Some(String::from_utf8_lossy(&done.stdout).into_owned())
}

fn package_of(file: &Path) -> Option<String> {
    let found = output_of(Command::new("dpkg-query").arg("--search").arg(config::real(file)))?;
    Some(found.lines().last()?.split([':', ',']).next()?.into())
}

async fn survey(postgres: &PostgresConfig) -> Result<Needs> {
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

fn warn(text: &str) {
    errln!("quorate: warning: {}", output::text(text));
}

/// Writes the needs of this host's server to these nodes' directories.
pub(in crate::cli) fn record(local: &AgentConfig, directories: &[PathBuf]) -> Result<()> {
    let Some(postgres) = &local.postgres else { return Ok(()) };
    let ask = || crate::cli::runtime()?.block_on(survey(postgres));
    let as_owner = || host::agent_user(local)?.act(ask)?;
    let found = match os::postmaster(&postgres.data_dir) {
        // Only the caller may be able to read the password.
        Some(_) => as_owner().or_else(|why: color_eyre::Report| ask().map_err(|_| why.to_string())),
        None => Err("it does not run on this host".into()),
    };
    let mut file = FileSet::default();
    match found {
        Ok(needs) => file.add(FILE.into(), needs.text()),
        Err(why) => warn(&format!(
            "cannot ask the server which locales, extensions and directories it needs: {why}"
        )),
    }
    for directory in directories {
        file.remove_existing(directory);
        file.write(directory)?;
    }
    Ok(())
}

/// For a node whose data directory is empty once the earlier steps are done.
pub(super) fn plan(node: &Node, data_dir: &Path, plan: &mut Plan) -> Result<()> {
    let file = node.directory.join(FILE);
    if !file.exists() {
        return Ok(());
    }
    let needs: Needs = config::parse(&file, &config::read_text(&file)?)?;
    let locales = output_of(Command::new("locale").arg("-a")).unwrap_or_default();
    plan.obstacles.extend(node.user.act(|| needs.lacking(&node.user, data_dir, &locales))?);
    if let Some(wal_dir) = needs.wal_dir {
        let text = format!("keep the WAL in {}", wal_dir.display());
        plan.change(&text, &data_dir.join("pg_wal"), move |link| match link.read_link() {
            Ok(target) if target == wal_dir => Ok(()),
            _ => std::os::unix::fs::symlink(wal_dir, link),
        });
    }
    Ok(())
}
