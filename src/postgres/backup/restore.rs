//! The recovery of `quorate restore`, in a directory beside the data directory. `switch` then puts it in place.

use std::path::Path;

use quorate_config::AgentConfig;
use quorate_model::Epoch;
use quorate_model::restore::RestoreStage;
use quorate_pgclient::session::Session;
use quorate_pgdata::wal;

use super::marker::{Marker, aside, sibling};
use super::pgbackrest::PgBackRest;
use super::recovery::{Omission, Recovery, RecoveryError, Target};
use super::scratch;
use super::server::Layout;

/// The suffix of the directory that a restore fills.
pub(crate) const RESTORING: &str = "restoring";

fn layout(data_dir: &Path, marker: &Marker) -> Layout {
    let tablespaces = sibling(data_dir, &format!("tablespaces-{}", marker.plan.short()));
    Layout { data: aside(data_dir, RESTORING), tablespaces, others: vec![] }
}

/// Kills and removes what a verification, or a restore that has failed, left behind.
pub(crate) async fn clean_up(config: &AgentConfig, marker: Option<&Marker>) {
    let Ok(tool) = PgBackRest::of(config) else { return };
    scratch::VERIFICATION.remove(&tool).await;
    if let Some(marker) = marker.filter(|marker| marker.stage <= RestoreStage::Checked) {
        let Layout { data, tablespaces, .. } = layout(&tool.postgres.data_dir, marker);
        scratch::remove(&data);
        scratch::remove(&tablespaces);
    }
}

/// Recovers to the plan's time, and leaves the server shut down.
pub(crate) async fn recover(tool: &PgBackRest<'_>, marker: &Marker) -> Result<Marker, String> {
    let wanted = &marker.restore;
    let catalog = &tool.catalog(Some(wanted.timeline)).await?;
    let backup = catalog.backup_for(wanted.to_time).ok_or_else(|| {
        format!("no backup before that time belongs to the history of timeline {}", wanted.timeline)
    })?;
    let recovery =
        Recovery { tool, catalog, backup, layout: layout(&tool.postgres.data_dir, marker) };
    let directory = &recovery.layout.data;
    let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
    let target = match wanted.accepts_end {
        true => Target::TimeOrEnd(wanted.to_time),
        false => Target::Time(wanted.to_time),
    };
    let omission = if wanted.accepts_gap { Omission::AfterGap } else { Omission::Nothing };
    recovery.restore_aside(target).await?;
    wal::place_timelines(directory, wanted.timeline, wanted.new_timeline.into()).map_err(failed)?;
    let mut server = recovery.replay(target, omission).await.map_err(|error| match error {
        RecoveryError::Failed(why) => why,
        short if wanted.accepts_gap => short.into(),
        short => {
            format!("{}. To restore what the archive has, use --to-latest", String::from(short))
        }
    })?;
    let connects = Session::connect(&server.config).await.map(drop);
    server.stop().await?;
    connects
        .map_err(|error| format!("the agent cannot connect to the recovered server: {error}"))?;
    let timeline = wal::newest_timeline(directory).ok_or("the recovered directory has no WAL")?;
    // The private server did not archive it, and a gap would hide later timelines from a recovery.
    wal::offer_history(directory, timeline).map_err(failed)?;
    server.remove_own_files().map_err(failed)?;
    Ok(Marker {
        floor: marker.floor.max(Epoch(timeline.into())),
        ..marker.at(RestoreStage::Recovered, &server.reached())
    })
}
