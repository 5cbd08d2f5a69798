//! Keeps the saved files of a former primary whose successor did not get them. They are the only copy of those rows,
//! so they stay beside the diverged WAL until an operator removes them.

use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use quorate_os as os;
use quorate_os::files::remove;

use super::keep::{self, OwnFiles};
use crate::failure::Failed;
use crate::rebuild::diverged_wal::{self, UNLOGGED};
use crate::setup::Setup;

/// The file that names the tables.
pub(crate) const TABLES: &str = "tables";

/// Returns the directory that has the files, unless there are none. A failure leaves the saved files alone.
pub(crate) fn set_aside(setup: &Setup, tables: &str) -> Result<Option<PathBuf>, Failed> {
    let data_dir = &setup.config.data_dir;
    let Some(own) = keep::own_files(data_dir)? else { return Ok(None) };
    let name = diverged_wal::name(UNLOGGED, own.checkpoint.timeline, own.checkpoint.lsn);
    for place in diverged_wal::directories(&setup.state_dir, data_dir) {
        let directory = place.join(&name);
        let link = |from: &Path, to: &Path| std::fs::hard_link(from, to);
        if directory.exists() || store(&own, tables, &directory, link).is_ok() {
            return Ok(Some(directory));
        }
    }
    let sizes = own.files.iter().map(|(file, _)| Ok(file.metadata()?.len()));
    let directory = diverged_wal::directory_for(setup, sizes.sum::<io::Result<u64>>()?)?.join(name);
    let copy = |from: &Path, to: &Path| {
        std::fs::copy(from, to).and_then(|_| std::fs::File::open(to)?.sync_all())
    };
    store(&own, tables, &directory, copy)?;
    Ok(Some(directory))
}

/// The directory gets its name once it is complete.
fn store(
    own: &OwnFiles,
    tables: &str,
    directory: &Path,
    add: impl Fn(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let next = directory.with_file_name("unlogged-next");
    remove(&next)?;
    let fill = || {
        let mut directories = std::collections::BTreeSet::new();
        for (file, usual) in &own.files {
            let to = next.join(usual);
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(to.with_file_name(""))?;
            add(file, &to)?;
            directories.extend(usual.ancestors().skip(1));
        }
        os::write_durably(&next.join(TABLES), tables)?;
        directories.iter().try_for_each(|it| std::fs::File::open(next.join(it))?.sync_all())?;
        std::fs::rename(&next, directory)?;
        directory.ancestors().skip(1).take(2).try_for_each(|it| std::fs::File::open(it)?.sync_all())
    };
    fill().inspect_err(|_| _ = remove(&next))
}
