//! The durable record of this node's part in a restore. It is written when the signed plan is accepted,
//! because the signatures may expire long before the last step. It stays afterwards, and names the node
//! that bootstrapped the cluster.

use std::path::{Path, PathBuf};

use quorate_model::restore::{Restore, RestoreReport, RestoreStage};
use quorate_model::{Digest, Epoch};
use quorate_os as os;
use quorate_os::files::is_mount_point;
use serde::{Deserialize, Serialize};

pub(crate) const FILE: &str = "pitr.json";

/// The contents of `pitr.json` in the state directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// The plan's digest.
    pub plan: Digest,
    /// What was signed.
    pub restore: Restore,
    /// Whether this node restores the backup, and bootstraps the new cluster.
    pub is_target: bool,
    /// How far this node is.
    pub stage: RestoreStage,
    /// Why it failed, what it recovered, or where the old data is.
    pub details: String,
    /// The new cluster's epochs must be higher, or routes and the archive would refuse them.
    pub floor: Epoch,
}

impl Marker {
    /// Reads the record. Work that was interrupted counts as failed.
    ///
    /// # Errors
    /// If it exists and cannot be read.
    pub(crate) fn load(state_dir: &Path) -> Result<Option<Self>, String> {
        let path = state_dir.join(FILE);
        let marker: Result<Self, String> = match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => Err(error.to_string()),
            Ok(bytes) => quorate_wire::from_json(&bytes).map_err(|error| error.to_string()),
        };
        let marker = marker.map_err(|why| format!("cannot read {}: {why}", path.display()))?;
        Ok(Some(match marker.stage {
            RestoreStage::Checking | RestoreStage::Recovering => {
                marker.at(RestoreStage::Failed, "the agent was restarted")
            }
            _ => marker,
        }))
    }

    pub(crate) fn save(&self, state_dir: &Path) -> Result<(), String> {
        let path = state_dir.join(FILE);
        let text = serde_json::to_string(self).unwrap_or_default();
        os::write_durably(&path, text)
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    /// The same restore at another stage.
    #[must_use]
    pub fn at(&self, stage: RestoreStage, details: &str) -> Self {
        Self { stage, details: details.to_owned(), ..self.clone() }
    }

    pub(crate) fn report(&self) -> RestoreReport {
        RestoreReport { plan: self.plan.clone(), stage: self.stage, details: self.details.clone() }
    }

    /// The name under which what the restore replaces is kept.
    pub(crate) fn old_name(&self) -> String {
        format!("before-restore-{}", self.plan.short())
    }
}

/// The directory beside `data_dir` whose name ends with `.suffix`.
pub(crate) fn sibling(data_dir: &Path, suffix: &str) -> PathBuf {
    let mut path =
        quorate_config::real(data_dir).components().collect::<PathBuf>().into_os_string();
    path.push(format!(".{suffix}"));
    path.into()
}

/// The directory for other copies of the data inside a data directory that is a mount point. A clone
/// leaves hidden directories alone.
pub(crate) const ASIDE: &str = ".quorate";

/// A directory on the volume of `data_dir`. Inside a mount point its name begins with `pgsql_tmp`,
/// which pg_basebackup, pg_rewind and pgBackRest do not copy.
pub(crate) fn aside(data_dir: &Path, suffix: &str) -> PathBuf {
    let data_dir = quorate_config::real(data_dir);
    match is_mount_point(&data_dir) {
        true => inside(&data_dir, suffix),
        false => sibling(&data_dir, suffix),
    }
}

pub(crate) fn inside(directory: &Path, suffix: &str) -> PathBuf {
    directory.join(ASIDE).join(format!("pgsql_tmp.{suffix}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_sibling_is_beside_the_real_directory_and_not_in_it() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        std::fs::create_dir(top.join("data")).unwrap();
        std::os::unix::fs::symlink("data", top.join("link")).unwrap();
        for name in ["data", "data/", "link"] {
            assert_eq!(super::sibling(&top.join(name), "old"), top.join("data.old"), "{name}");
        }
    }
}
