//! Writes accepted revisions to the state directory.

use std::path::PathBuf;

use quorate_config::Problem;
use quorate_config::revisions::Archive;
use quorate_config::sources::Sources;
use quorate_model::revision::{FILES, Revision};

use crate::Store;

/// The store's document with the newest accepted revision, from which the other planes get it.
pub const REVISION: &str = "revision";

/// Fails if the disk would not take this revision.
pub fn check_space(archive: &Archive, revision: &Revision) -> Result<(), Problem> {
    let directory =
        if archive.0.exists() { &archive.0 } else { archive.0.parent().unwrap_or(&archive.0) };
    let written = tempfile::tempfile_in(directory)
        .and_then(|mut file| std::io::Write::write_all(&mut file, &serde_json::to_vec(revision)?));
    written.map_err(|error| Problem::file(directory, format!("cannot be written: {error}")))
}

/// The newest goes first, because only it was checked against this host's own files.
pub fn keep(archive: &Archive, chain: &[Revision], own: &Sources) -> Result<(), Problem> {
    for name in FILES.into_iter().filter(|_| !chain.is_empty()) {
        // Without its copy, a file that is newer than the revision only counts as edited.
        let _ = std::fs::create_dir_all(archive.replaced());
        let _ =
            own.read_own(name).map(|text| std::fs::write(archive.replaced().join(name), &*text));
    }
    chain
        .iter()
        .rev()
        .try_for_each(|revision| write(archive, revision))
        .map_err(|error| Problem::file(&archive.0, format!("cannot be written: {error}")))
}

/// Adds the revision in a standby plane's store, so that its files are checked against that one.
pub(super) fn keep_stored(
    archive: &Archive,
    store: &dyn Store,
) -> Result<(), Box<dyn std::error::Error>> {
    let Some(text) = store.document(REVISION)? else { return Ok(()) };
    let revision: Revision = serde_json::from_str(&text)?;
    if !file(archive, &revision).exists() {
        write(archive, &revision)?;
    }
    Ok(())
}

fn file(archive: &Archive, revision: &Revision) -> PathBuf {
    archive.0.join(format!("{}.json", revision.number))
}

fn write(archive: &Archive, revision: &Revision) -> std::io::Result<()> {
    std::fs::create_dir_all(&archive.0)?;
    quorate_os::write_durably(&file(archive, revision), serde_json::to_vec(revision)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_archives_the_revision_in_its_store() {
        let text =
            std::fs::read_to_string("../../tests/formats/2f1a715b/plane/state/revisions/1.json")
                .unwrap();
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(directory.path());
        let mut store = crate::Sqlite::open(&directory.path().join("store")).unwrap();
        keep_stored(&archive, &store).unwrap();
        assert!(archive.newest().unwrap().is_none());
        store
            .append(&crate::Batch { documents: &[(REVISION, text)], ..Default::default() })
            .unwrap();
        keep_stored(&archive, &store).unwrap();
        assert_eq!(archive.newest().unwrap().unwrap().number, 1);
    }
}
