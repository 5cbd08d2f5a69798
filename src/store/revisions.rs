//! Writes accepted revisions to the state directory.

use std::path::PathBuf;

use super::Store;
use crate::config::Problem;
use crate::config::revisions::Archive;
use crate::config::sources::Sources;
use crate::model::revision::{FILES, Revision};

/// The store's document with the newest accepted revision, from which the other planes get it.
pub(crate) const REVISION: &str = "revision";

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
        chain
            .iter()
            .rev()
            .try_for_each(|revision| self.write(revision))
            .map_err(|error| Problem::file(&self.0, format!("cannot be written: {error}")))
    }

    /// Adds the revision in a standby plane's store, so that its files are checked against that one.
    pub(super) fn keep_stored(&self, store: &dyn Store) -> Result<(), Box<dyn std::error::Error>> {
        let Some(text) = store.document(REVISION)? else { return Ok(()) };
        let revision: Revision = serde_json::from_str(&text)?;
        if !self.file(&revision).exists() {
            self.write(&revision)?;
        }
        Ok(())
    }

    fn file(&self, revision: &Revision) -> PathBuf {
        self.0.join(format!("{}.json", revision.number))
    }

    fn write(&self, revision: &Revision) -> std::io::Result<()> {
        std::fs::create_dir_all(&self.0)?;
        crate::os::write_durably(&self.file(revision), serde_json::to_vec(revision)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_archives_the_revision_in_its_store() {
        let text =
            std::fs::read_to_string("tests/formats/2f1a715b/plane/state/revisions/1.json").unwrap();
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(directory.path());
        let mut store = crate::store::Sqlite::open(&directory.path().join("store")).unwrap();
        archive.keep_stored(&store).unwrap();
        assert!(archive.newest().unwrap().is_none());
        store
            .append(&crate::store::Batch { documents: &[(REVISION, text)], ..Default::default() })
            .unwrap();
        archive.keep_stored(&store).unwrap();
        assert_eq!(archive.newest().unwrap().unwrap().number, 1);
    }
}
