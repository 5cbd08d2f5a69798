//! Writes accepted revisions to the state directory.

use crate::config::Problem;
use crate::config::revisions::Archive;
use crate::config::sources::Sources;
use crate::model::revision::{FILES, Revision};

impl Archive {
    /// Fails if the disk would not take this revision.
    pub(crate) fn check_space(&self, revision: &Revision) -> Result<(), Problem> {
        let directory = if self.0.exists() { &self.0 } else { self.0.parent().unwrap_or(&self.0) };
        let written = tempfile::tempfile_in(directory).and_then(|mut file| {
            std::io::Write::write_all(&mut file, &serde_json::to_vec(revision)?)
        });
        written.map_err(|error| Problem::file(directory, format!("cannot be written: {error}")))
    }

    /// The newest goes first, because only it was checked against this host's own files.
    pub(crate) fn keep(&self, chain: &[Revision], own: &Sources) -> Result<(), Problem> {
        for name in FILES.into_iter().filter(|_| !chain.is_empty()) {
            // Without its copy, a file that is newer than the revision only counts as edited.
            let _ = std::fs::create_dir_all(self.replaced());
            let _ =
                own.read_own(name).map(|text| std::fs::write(self.replaced().join(name), &*text));
        }
        let write = |revision: &Revision| {
            std::fs::create_dir_all(&self.0)?;
            crate::os::write_durably(
                &self.0.join(format!("{}.json", revision.number)),
                serde_json::to_vec(revision)?,
            )
        };
        chain
            .iter()
            .rev()
            .try_for_each(write)
            .map_err(|error| Problem::file(&self.0, format!("cannot be written: {error}")))
    }
}
