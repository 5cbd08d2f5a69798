//! The temporary directories of a verification and of a copy.

use std::path::{Path, PathBuf};

use quorate_model::Span;
use quorate_os as os;
use quorate_os::files::private_directory;

use super::marker::{aside, sibling};
use super::pgbackrest::PgBackRest;
use super::server::Layout;

#[derive(Clone, Copy)]
pub(crate) struct Scratch {
    /// Part of its name in `scratch_dir`.
    word: &'static str,
    /// The end of its name beside the data directory.
    suffix: &'static str,
}

pub(crate) const VERIFICATION: Scratch = Scratch { word: "verify", suffix: "verifying" };
pub(crate) const COPY: Scratch = Scratch { word: "copy", suffix: "quorate-copy" };

impl Scratch {
    pub(crate) fn directory(self, tool: &PgBackRest<'_>) -> PathBuf {
        let Self { word, suffix } = self;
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

    pub(crate) fn create(self, tool: &PgBackRest<'_>) -> Result<Layout, String> {
        let directory = self.directory(tool);
        private_directory(&directory)
            .map_err(|why| format!("{why}. Hint: set backup.scratch_dir in cluster.yaml"))?;
        let (data, tablespaces) = (directory.join("data"), directory.join("tablespaces"));
        Ok(Layout { data, tablespaces, others: vec![] })
    }

    /// Kills the programs of the tool's purpose, and removes the directory.
    pub(crate) async fn remove(self, tool: &PgBackRest<'_>) {
        if let Err(why) = tool.tagged().end_leftovers().await {
            tracing::warn!("{why}");
        }
        let directory = self.directory(tool);
        let paths = [directory.join("data"), directory];
        let _ = tokio::task::spawn_blocking(move || paths.map(|path| remove(&path))).await;
    }
}

/// Kills the processes in a directory, and removes it.
pub(crate) fn remove(directory: &Path) {
    let Ok(dir) = os::FolderId::of(directory) else { return };
    os::kill_all_in(&[dir].into_iter().collect(), None, os::now() + Span::secs(10));
    if let Err(error) = std::fs::remove_dir_all(directory) {
        tracing::warn!("cannot remove {}: {error}", directory.display());
    }
}
