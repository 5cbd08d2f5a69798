//! The end of a restore on one node: the old data directory and the old votes are set aside, not changed.
//! The target gets the recovered directory, and any other node an empty one.
//!
//! This runs when the agent starts, before it opens its state, and can be repeated after a crash.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::{fs, io};

use quorate_config::agent::PostgresConfig;
use quorate_config::{AgentConfig, real};
use quorate_fencing::managed_server::ManagedServer;
use quorate_model::Span;
use quorate_model::restore::RestoreStage;
use quorate_os as os;
use quorate_os::files::{is_mount_point, is_other_users_directory};
use quorate_os::mounts::is_left_alone;
use quorate_pgdata::directory;

use super::marker::{self, Marker, aside};
use super::pgbackrest::PgBackRest;
use super::restore::RESTORING;
use crate::rebuild::configuration;

/// The files in the state directory that describe the old cluster's votes and data.
const OLD_STATE: [&str; 15] = [
    "agent.sqlite-wal",
    "agent.sqlite-shm",
    "agent.sqlite",
    "server.json",
    "folders.json",
    "rebuilding.json",
    "doubt.json",
    "standing.json",
    "open.json",
    "outside.json",
    "cancelled.json",
    "unlogged.json",
    // The old data keeps using those directories, so a clone must not.
    "volumes.json",
    "beside",
    "begun",
];

/// Checks that the switch will work, while the restore can still be aborted.
pub(crate) async fn check(config: &AgentConfig, marker: &Marker) -> Result<(), String> {
    let Some(postgres) = &config.postgres else { return Ok(()) };
    let data_dir = real(&postgres.data_dir);
    if !os::mounts::below(&data_dir).is_empty() {
        return Err(format!(
            "{} contains a mount point, so it cannot be set aside. Hint: recover manually (docs/respond/recovery.md)",
            data_dir.display()
        ));
    }
    let old = aside(&data_dir, &marker.old_name());
    let writable = fs::create_dir_all(&old).and_then(|()| fs::remove_dir(&old));
    writable.map_err(|error| format!("cannot create {}: {error}", old.display()))?;
    let tool = PgBackRest::of(config)?;
    if tool.is_primary() {
        // This also archives what a former primary could not.
        if let Err(why) = tool.repository().await {
            tracing::warn!("cannot read the repository before the restore: {why}");
        }
        // The archive may reach far enough anyway, which the recovery finds out.
        if let Err(why) = tool.archive_now().await {
            tracing::warn!("cannot archive the current WAL before the restore: {why}");
        }
    }
    Ok(())
}

/// Whether the target still has what it recovered.
pub fn has_recovered_data(config: &AgentConfig) -> bool {
    config
        .postgres
        .as_ref()
        .is_some_and(|postgres| directory::has_data(&aside(&postgres.data_dir, RESTORING)))
}

pub(crate) fn flush(directory: &Path) -> io::Result<()> {
    fs::File::open(directory)?.sync_all()
}

/// Moves what belongs to a database. Another user's directory cannot be moved, and stays.
fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        let name = entry.file_name();
        let place = to.join(entry.file_name());
        if is_left_alone(&name.to_string_lossy()) || place.exists() {
            continue;
        }
        match fs::rename(entry.path(), place) {
            Err(error) if is_other_users_directory(&entry, &error) => {}
            moved => moved?,
        }
    }
    flush(to).and_then(|()| flush(from))
}

/// Returns where the old data is.
fn replace_data(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    marker: &Marker,
) -> io::Result<String> {
    // The link dangles between the two renames, and would then not be resolved.
    let linked =
        fs::read_link(&postgres.data_dir).map(|to| postgres.data_dir.with_file_name("").join(to));
    let data_dir: std::path::PathBuf =
        real(linked.as_ref().unwrap_or(&postgres.data_dir)).components().collect();
    let old = aside(&data_dir, &marker.old_name());
    let create = || fs::DirBuilder::new().recursive(true).mode(0o700).create(&data_dir);
    // A mount point cannot be renamed, so its entries are moved.
    let is_mounted = is_mount_point(&data_dir);
    let moving = old.with_added_extension("moving");
    if !old.exists() && !moving.exists() {
        create()?;
        let server = ManagedServer::open(
            &config.state_dir,
            &postgres.data_dir,
            &postgres.socket_dir,
            postgres.port,
        );
        server
            .and_then(|server| server.kill(os::now() + Span::secs(30)))
            .map_err(io::Error::other)?;
        configuration::keep(
            &data_dir,
            postgres.current_config_file().as_deref(),
            &config.state_dir,
            false,
        )?;
        // Whoever starts the old data gets a read-only server.
        directory::signal_standby(&data_dir)?;
        match is_mounted {
            true => fs::DirBuilder::new().recursive(true).mode(0o700).create(&moving)?,
            false => fs::rename(&data_dir, &old)?,
        }
    }
    if moving.exists() {
        move_entries(&data_dir, &moving)?;
        fs::rename(&moving, &old)?;
        flush(&data_dir.join(marker::ASIDE))?;
    }
    let restored = aside(&data_dir, RESTORING);
    match (data_dir.exists(), marker.is_target) {
        (true, true) if is_mounted && restored.exists() => {
            move_entries(&restored, &data_dir)?;
            fs::remove_dir_all(restored)?;
        }
        (true, _) => {}
        (false, true) => fs::rename(restored, &data_dir)?,
        (false, false) => create()?,
    }
    configuration::put_back(&data_dir, &config.state_dir)?;
    flush(&data_dir)?;
    flush(data_dir.parent().unwrap_or(&data_dir))?;
    Ok(format!("the old data is in {}", old.display()))
}

fn replace_state(state_dir: &Path, marker: &Marker) -> io::Result<()> {
    let old = state_dir.join(marker.old_name());
    fs::create_dir_all(&old)?;
    for name in OLD_STATE.into_iter().filter(|name| state_dir.join(name).exists()) {
        fs::rename(state_dir.join(name), old.join(name))?;
    }
    flush(&old)?;
    flush(state_dir)
}

/// Completes the fencing of this node if it has begun, and returns the state of its last restore.
///
/// # Errors
/// If that fails. The agent must not start then.
pub fn finish(config: &AgentConfig) -> Result<Option<Marker>, String> {
    let marker = Marker::load(&config.state_dir)?;
    let Some(marker) = marker.as_ref().filter(|marker| marker.stage == RestoreStage::Stopping)
    else {
        return Ok(marker);
    };
    let data =
        config.postgres.as_ref().map(|postgres| replace_data(config, postgres, marker)).transpose();
    let details = data.and_then(|details| {
        replace_state(&config.state_dir, marker).map(|()| details.unwrap_or_default())
    });
    let details = details.map_err(|error| {
        format!(
            "cannot complete the restore of plan {} ({}): {error}",
            marker.plan.short(),
            marker::FILE
        )
    })?;
    tracing::warn!(
        "this node has left the old cluster for the restore of plan {}; {details}",
        marker.plan.short()
    );
    let fenced = marker.at(RestoreStage::Fenced, &details);
    fenced.save(&config.state_dir)?;
    Ok(Some(fenced))
}
