//! Reloads a theme or keymap file when it changes.

use std::path::PathBuf;
use std::time::SystemTime;

/// A file, and the modification time at which it was last read.
#[derive(Debug)]
pub(crate) struct Watched {
    path: PathBuf,
    seen: Option<SystemTime>,
}

impl Watched {
    /// Starts watching a file from its current state.
    pub(crate) fn file(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let seen = modified(&path);
        Self { path, seen }
    }

    /// The file's text, if it has changed since it was last read. A missing file is not a change,
    /// because editors save by replacing the file.
    pub(crate) fn changed(&mut self) -> Option<std::io::Result<String>> {
        let now = modified(&self.path)?;
        if self.seen.replace(now) == Some(now) {
            return None;
        }
        Some(std::fs::read_to_string(&self.path))
    }
}

fn modified(path: &std::path::Path) -> Option<SystemTime> {
    std::fs::metadata(path).and_then(|m| m.modified()).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_file_is_reloaded_once_per_change_and_may_be_briefly_missing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mine.toml");
        std::fs::write(&path, "one").unwrap();
        let mut watched = Watched::file(&path);
        assert!(watched.changed().is_none());
        let write = |text: &str, later: u64| {
            std::fs::write(&path, text).unwrap();
            let at = SystemTime::UNIX_EPOCH + Duration::from_secs(later);
            std::fs::File::options().append(true).open(&path).unwrap().set_modified(at).unwrap();
        };
        write("two", 2_000_000_000);
        assert_eq!(watched.changed().unwrap().unwrap(), "two");
        assert!(watched.changed().is_none());
        std::fs::remove_file(&path).unwrap();
        assert!(watched.changed().is_none());
        write("three", 2_000_000_001);
        assert_eq!(watched.changed().unwrap().unwrap(), "three");
    }
}
