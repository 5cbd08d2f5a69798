//! Proves that the last backup can be restored, by recovering it as a restore does and checking the result.

use std::path::Path;
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::text::visible;
use quorate_model::{Span, WallTime};
use quorate_os as os;
use quorate_os::files::private_directory;
use quorate_pgdata::conf as files;
use quorate_pgdata::paths::ServerPaths;

use super::amcheck::{self, CheckError};
use super::carried::{self, Carried};
use super::catalog::Entry;
use super::pgbackrest::PgBackRest;
use super::recovery::{Omission, Recovery, Target};
use super::scratch::VERIFICATION;
use super::server::Server;

const QUERY_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Verifies each repository on its own, because each must work without the others. Also returns
/// the longest recovery, and the most that one lacked.
pub(crate) async fn verify_all(config: &AgentConfig) -> Result<(String, (Span, Span)), String> {
    let worst = std::cell::Cell::new((Span::ZERO, Span::ZERO));
    let one = async |tool: &PgBackRest<'_>, _| {
        VERIFICATION.remove(tool).await;
        let began = os::wall();
        let Verified { result, recovered_at, reached } = verify(tool).await?;
        worst.update(|(took, lacked)| {
            (took.max(began.until(recovered_at)), lacked.max(reached.until(began)))
        });
        Ok(result)
    };
    Ok((PgBackRest::of(config)?.in_turn(one).await?, worst.get()))
}

struct Verified {
    result: String,
    /// When the copy accepted connections.
    recovered_at: WallTime,
    /// How far its data reaches.
    reached: WallTime,
}

/// Restores the last backup with all archived WAL, runs the configured query on it, and checks its tables
/// and indexes.
async fn verify(tool: &PgBackRest<'_>) -> Result<Verified, String> {
    let catalog = &tool.catalog(None).await?;
    let backup = catalog.backups().next_back().ok_or("there is no backup")?;
    if let Some(fault) = catalog.gap(backup).or(backup.damage()) {
        return Err(fault.into());
    }
    let recovery = Recovery { tool, catalog, backup, layout: VERIFICATION.create(tool)? };
    recovery.restore_aside(Target::End).await?;
    let mut server = recovery.replay(Target::End, Omission::Nothing).await?;
    let recovered_at = os::wall();
    let reached = server.last_commit().unwrap_or_default().max(backup.summary().ended);
    let replayed = server.reached();
    let value = query(tool, &server.config).await;
    let checked = check_relations(&recovery, &mut server).await;
    server.stop().await?;
    let scratch = VERIFICATION.directory(tool);
    let checked = checked?.to_owned() + check_configuration(tool, backup, &scratch).await?;
    let result = format!("{replayed}; {checked}; the query returned {:.60}", visible(&value?));
    Ok(Verified { result, recovered_at, reached })
}

/// The first value that `verify_query` returns.
async fn query(tool: &PgBackRest<'_>, server: &PostgresConfig) -> Result<String, String> {
    let PostgresConfig { socket_dir, port, user, database, .. } = server;
    let query = tool.programs.run("psql", |psql| {
        psql.args(["-X", "-A", "-t", "-q", "-z", "-p", &port.to_string(), "-U", user]);
        psql.args(["-c", &tool.settings.verify_query, "-h"]).arg(socket_dir);
        psql.env("PGDATABASE", tool.settings.verify_database.as_ref().unwrap_or(database));
    });
    let output = tokio::time::timeout(QUERY_TIMEOUT, query)
        .await
        .map_err(|_| "verify_query took longer than an hour")?
        .map_err(|error| format!("verify_query: {}", visible(&error.to_string())))?;
    match output.split(['\0', '\n']).next().unwrap_or_default() {
        "" | "f" => {
            Err("the backup was restored, but verify_query returned false, null or no row".into())
        }
        value => Ok(value.into()),
    }
}

/// If an index needs a preloaded library, the server is restarted with this node's libraries, and without the
/// background workers that would run their jobs.
async fn check_relations(
    recovery: &Recovery<'_>,
    server: &mut Server,
) -> Result<&'static str, String> {
    let tool = recovery.tool;
    let mut checked = amcheck::run(&tool.tagged(), &server.config).await;
    if let Err(CheckError::NeedsLibrary(_)) = checked
        && let Some(libraries) = files::value_at_start(tool.postgres, "shared_preload_libraries")
    {
        server.stop().await?;
        let libraries = quorate_pgdata::settings::quoted(&libraries);
        let more = format!("shared_preload_libraries = '{libraries}'\nmax_worker_processes = 0\n");
        *server = Server::recover(tool, &recovery.layout, &more).await?;
        checked = amcheck::run(&tool.tagged(), &server.config).await;
    }
    checked.map_err(|error| format!("the backup was restored, but {error}"))
}

/// Has the server read the configuration that a new cluster would get from this backup. Returns a remark if the
/// backup has none.
async fn check_configuration(
    tool: &PgBackRest<'_>,
    backup: &Entry,
    scratch: &Path,
) -> Result<&'static str, String> {
    let Some(carried) = Carried::fetch(tool, backup).await? else {
        return Ok("; the backup lacks the server's configuration");
    };
    let main_file = scratch.join(carried::SETTINGS);
    let paths = ServerPaths {
        config_file: Some(main_file.clone()),
        ..ServerPaths::of(&scratch.join("data"))
    };
    private_directory(&scratch.join("conf.d"))?;
    for (name, contents) in carried.files(&paths, tool.postgres.port) {
        std::fs::write(scratch.join(name), contents)
            .map_err(|why| format!("{}: {why}", scratch.display()))?;
    }
    let read = tool.programs.run("postgres", |postgres| {
        postgres.args(["-C", "port", "-c", &format!("config_file={}", main_file.display())]);
    });
    read.await.map(|_| "").map_err(|why| {
        let why = quorate_pgclient::secrets::without_secrets(&why.to_string());
        format!(
            "the backup was restored, but a new server would refuse its configuration: {}",
            visible(&why)
        )
    })
}
