//! The marker file of a rebuild that has started to modify the data directory. It is kept in the
//! state directory, because the data directory may be a mount point and a rewind removes unknown
//! files in it.

use std::path::PathBuf;

use quorate_os as os;
use quorate_os::FolderId;
use serde::{Deserialize, Serialize};

use crate::setup::Setup;

/// The operation that was started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unfinished {
    /// A rewind. The data directory is unusable until it completes.
    Rewind,
    /// The replacement of the old data with a complete clone, which can be resumed.
    Exchange(Exchange),
}

/// The progress of moving a complete clone into place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exchange {
    /// The old data is still being moved out.
    pub(crate) out: bool,
    /// The identity of the clone's control file; `None` if saved by an older agent.
    #[serde(default)]
    pub(crate) copy: Option<FolderId>,
    /// The directories to replace. Each contains its own part of the clone.
    pub(crate) folders: Vec<PathBuf>,
    /// Entries that are not moved, because they lead to one of those directories.
    pub(crate) stays: Vec<String>,
}

fn file(setup: &Setup) -> PathBuf {
    setup.state_dir.join("rebuilding.json")
}

/// The marker file of older versions.
fn older(setup: &Setup) -> PathBuf {
    setup.config.data_dir.with_extension("rebuilding")
}

/// Whether there is an unfinished rebuild.
pub(crate) fn is_here(setup: &Setup) -> bool {
    file(setup).exists() || older(setup).exists()
}

/// The unfinished rebuild, if any. An unreadable marker counts as a rewind, which cannot be
/// resumed.
pub(crate) fn read(setup: &Setup) -> Option<Unfinished> {
    if !is_here(setup) {
        return None;
    }
    let text = std::fs::read_to_string(file(setup)).unwrap_or_default();
    Some(serde_json::from_str(&text).unwrap_or(Unfinished::Rewind))
}

/// Writes the marker durably.
///
/// # Errors
/// If the file cannot be written.
pub(crate) fn write(setup: &Setup, what: &Unfinished) -> std::io::Result<()> {
    // Serialisation fails for a path that is not valid UTF-8.
    let text = serde_json::to_string(what).map_err(std::io::Error::other)?;
    os::write_durably(&file(setup), &text)
}

/// Removes the marker once the rebuild is complete.
///
/// # Errors
/// If the file cannot be removed.
pub(crate) fn remove(setup: &Setup) -> std::io::Result<()> {
    for file in [file(setup), older(setup)] {
        if file.exists() {
            std::fs::remove_file(file)?;
        }
    }
    Ok(())
}
