//! Restores a backup into a new directory, and replays the archived WAL in a private server.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::amcheck;
use super::carried::{self, Carried};
use super::catalog::{Catalog, Entry};
use super::marker::{Marker, aside, sibling};
use super::pgbackrest::PgBackRest;
use super::server::{Server, private_directory};
use crate::agent::adapter::postgres::files;
use crate::agent::adapter::postgres::session::Session;
use crate::config::AgentConfig;
use crate::config::agent::PostgresConfig;
use crate::model::WallTime;
use crate::model::restore::RestoreStage;
use crate::model::text::visible;
use crate::model::{Epoch, Span};
use crate::os;
use crate::setup::server::ServerPaths;

/// The suffix of the directory that a restore fills.
pub(super) const RESTORING: &str = "restoring";
const VERIFYING: [&str; 2] = ["verify", "verifying"];
pub(super) const ENDED_EARLY: &str = "recovery ended before configured recovery target was reached";
const QUERY_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Where a temporary copy goes, given the words for it in `scratch_dir` and beside the data directory.
pub(super) fn scratch_directory(tool: &PgBackRest<'_>, [word, suffix]: [&str; 2]) -> PathBuf {
    let beside = sibling(&tool.postgres.data_dir, suffix);
    let is_writable = |parent| rustix::fs::access(parent, rustix::fs::Access::WRITE_OK).is_ok();
    match &tool.settings.scratch_dir {
        // Several nodes may share a host.
        Some(own) => {
            own.join(format!("quorate-{word}-{}-{}", tool.settings.stanza, tool.postgres.port))
        }
        None if beside.parent().is_some_and(is_writable) => beside,
        None => aside(&tool.postgres.data_dir, suffix),
    }
}

/// Kills the programs of one purpose, and removes their temporary copy.
pub(super) async fn remove_scratch(tool: &PgBackRest<'_>, names: [&str; 2]) {
    if let Err(why) = tool.tagged().end_leftovers().await {
        tracing::warn!("{why}");
    }
    let scratch = scratch_directory(tool, names);
    let _ = tokio::task::spawn_blocking(move || {
        [scratch.join("data"), scratch].map(|path| remove(&path))
    })
    .await;
}

/// The options for a recovery that ends at a time.
pub(super) fn until(time: WallTime, timeline: u32) -> Vec<String> {
    let time = time.rfc3339().replace('T', " ").replace('Z', "+00");
    vec![
        "--type=time".into(),
        format!("--target={time}"),
        "--target-action=promote".into(),
        format!("--target-timeline={timeline}"),
    ]
}

/// The settings of such a recovery, for one that ends with the archive.
pub(super) fn without_target(settings: &str) -> String {
    let kept = settings.lines().filter(|line| !line.starts_with("recovery_target_time "));
    kept.flat_map(|line| [line, "\n"]).collect()
}

/// Cancels the configured options that would write into the live directories, or leave databases out.
pub(super) fn resets() -> [String; 6] {
    ["link-all", "link-map", "tablespace-map", "db-include", "db-exclude", "recovery-option"]
        .map(|option| format!("--reset-{option}"))
}

/// Where a restore puts the tablespaces, which must not overwrite those in use.
fn tablespaces(data_dir: &Path, marker: &Marker) -> PathBuf {
    sibling(data_dir, &format!("tablespaces-{}", marker.plan.short()))
}

fn remove(directory: &Path) {
    let Ok(dir) = os::FolderId::of(directory) else { return };
    os::kill_all_in(&[dir].into_iter().collect(), None, os::now() + Span::secs(10));
    if let Err(error) = std::fs::remove_dir_all(directory) {
        tracing::warn!("cannot remove {}: {error}", directory.display());
    }
}

/// Kills and removes what a verification, or a restore that has failed, left behind.
pub(super) async fn clean_up(config: &AgentConfig, marker: Option<&Marker>) {
    let Ok(tool) = PgBackRest::of(config) else { return };
    remove_scratch(&tool, VERIFYING).await;
    if let Some(marker) = marker.filter(|marker| marker.stage <= RestoreStage::Checked) {
        remove(&aside(&tool.postgres.data_dir, RESTORING));
        remove(&tablespaces(&tool.postgres.data_dir, marker));
    }
}

pub(super) async fn restore(
    tool: &PgBackRest<'_>,
    (directory, tablespaces): (&Path, &Path),
    (catalog, backup): (&Catalog, &Entry),
    mut target: Vec<String>,
) -> Result<(), String> {
    private_directory(directory)?;
    target.push(format!("--set={}", backup.label));
    target.extend(tool.repo.or(catalog.only_source(backup)).map(|repo| format!("--repo={repo}")));
    let needed = backup.summary().bytes;
    let (free, total) = os::disk(directory);
    // The volume may be the one that the live server writes to.
    if total > 0 && free < needed + needed / 4 {
        return Err(format!(
            "{} has {} MiB free, but the backup has {} MiB and needs a quarter more",
            directory.display(),
            free >> 20,
            needed >> 20
        ));
    }
    let places = [
        format!("--pg1-path={}", directory.display()),
        format!("--tablespace-map-all={}", tablespaces.display()),
    ];
    tool.run("restore", &[&places[..], &resets(), &target].concat()).await.map(drop)
}

/// Verifies each repository on its own, because each must work without the others. Also returns
/// the longest recovery, and the most that one lacked.
pub(super) async fn verify_all(config: &AgentConfig) -> Result<(String, (Span, Span)), String> {
    let worst = std::cell::Cell::new((Span::ZERO, Span::ZERO));
    let one = async |tool: &PgBackRest<'_>, _| {
        remove_scratch(tool, VERIFYING).await;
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
    let scratch = scratch_directory(tool, VERIFYING);
    let directory = scratch.join("data");
    let places = (&*directory, &*scratch.join("tablespaces"));
    let catalog = tool.catalog(None).await?;
    let backup = catalog.backups().next_back().ok_or("there is no backup")?;
    if let Some(fault) = catalog.gap(backup).or(backup.damage()) {
        return Err(fault.into());
    }
    private_directory(&scratch)
        .map_err(|why| format!("{why}. Hint: set backup.scratch_dir in cluster.yaml"))?;
    restore(tool, places, (&catalog, backup), vec!["--type=default".into()]).await?;
    let mut server = Server::recover(tool, (places.0, &[places.1]), "").await?;
    let recovered_at = os::wall();
    if let Some(why) = Server::ended_before(&server.log, catalog.last()) {
        server.stop().await?;
        return Err(why);
    }
    let PostgresConfig { socket_dir, port, user, database, .. } = &server.config;
    let query = tool.programs.run("psql", |psql| {
        psql.args([
            "-X",
            "-A",
            "-t",
            "-q",
            "-z",
            "-p",
            &port.to_string(),
            "-U",
            user,
            "-c",
            &tool.settings.verify_query,
            "-h",
        ])
        .arg(socket_dir);
        psql.env("PGDATABASE", tool.settings.verify_database.as_ref().unwrap_or(database));
    });
    let output = tokio::time::timeout(QUERY_TIMEOUT, query).await;
    let checked = amcheck::run(&tool.tagged(), &server.config).await;
    server.stop().await?;
    let checked = checked? + check_configuration(tool, backup, &scratch).await?;
    let output = output
        .map_err(|_| "verify_query took longer than an hour")?
        .map_err(|error| format!("verify_query: {}", visible(&error.to_string())))?;
    match output.split(['\0', '\n']).next().unwrap_or_default() {
        "" | "f" => {
            Err("the backup was restored, but verify_query returned false, null or no row".into())
        }
        value => Ok(Verified {
            result: format!(
                "{}; {checked}; the query returned {:.60}",
                server.reached(),
                visible(value)
            ),
            recovered_at,
            reached: server.last_commit().unwrap_or_default().max(backup.summary().ended),
        }),
    }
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
        let why = crate::agent::adapter::postgres::without_secrets(&why.to_string());
        format!(
            "the backup was restored, but a new server would refuse its configuration: {}",
            visible(&why)
        )
    })
}

/// Recovers to the plan's time in a directory beside the data directory, and leaves it shut down.
pub(super) async fn recover(tool: &PgBackRest<'_>, marker: &Marker) -> Result<Marker, String> {
    let data_dir = &tool.postgres.data_dir;
    let wanted = &marker.restore;
    let directory = aside(data_dir, RESTORING);
    let target = until(wanted.to_time, wanted.timeline);
    let places = (&*directory, &*tablespaces(data_dir, marker));
    let catalog = tool.catalog(Some(wanted.timeline)).await?;
    let backup = catalog.backup_for(wanted.to_time).ok_or_else(|| {
        format!("no backup before that time belongs to the history of timeline {}", wanted.timeline)
    })?;
    restore(tool, places, (&catalog, backup), target).await?;
    let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
    files::place_timelines(&directory, wanted.timeline, wanted.new_timeline.into())
        .map_err(failed)?;
    let auto = directory.join("postgresql.auto.conf");
    let settings = os::read_text(&auto).map_err(failed)?;
    let mut server = match Server::recover(tool, (places.0, &[places.1]), "").await {
        // If the whole archive was read, no commit follows the target, and the recovery continues without one.
        Err(why) if why.contains(ENDED_EARLY) && wanted.accepts_end => {
            let before_gap = catalog.before_gap(backup).filter(|_| wanted.accepts_gap);
            if let Some(why) = Server::ended_before(&tool.log(), before_gap.or(catalog.last())) {
                return Err(catalog.gap(backup).map_or(why, String::from));
            }
            std::fs::write(&auto, without_target(&settings)).map_err(failed)?;
            Server::recover(tool, (places.0, &[places.1]), "").await?
        }
        Err(why) if why.contains(ENDED_EARLY) => {
            let gap = catalog.gap(backup).map_or(String::new(), |gap| format!("; {gap}"));
            return Err(format!("{why}{gap}. To restore what the archive has, use --to-latest"));
        }
        recovered => recovered?,
    };
    let connects = Session::connect(&server.config).await.map(drop);
    server.stop().await?;
    connects
        .map_err(|error| format!("the agent cannot connect to the recovered server: {error}"))?;
    let timeline =
        files::newest_timeline(&directory).ok_or("the recovered directory has no WAL")?;
    // The private server did not archive it, and a gap would hide later timelines from a recovery.
    std::fs::write(
        directory.join(format!("pg_wal/archive_status/{timeline:08X}.history.ready")),
        "",
    )
    .map_err(failed)?;
    server.remove_own_files().map_err(failed)?;
    Ok(Marker {
        floor: marker.floor.max(Epoch(timeline.into())),
        ..marker.at(RestoreStage::Recovered, &server.reached())
    })
}
