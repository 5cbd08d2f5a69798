//! Writing configuration and keys: new files never replace existing ones, and secrets are private
//! from the moment they are created.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use quorate_os::files::SECRET;

use crate::SetupError;
use crate::authority::{Authority, Issued};

const PUBLIC: u32 = 0o644;

/// Files that are written together: each one's relative path, contents and mode.
#[derive(Default)]
pub struct FileSet(Vec<(PathBuf, Vec<u8>, u32)>);

impl FileSet {
    /// Adds a file that every user may read.
    pub fn add(&mut self, path: PathBuf, contents: impl AsRef<[u8]>) {
        self.0.push((path, contents.as_ref().into(), PUBLIC));
    }

    /// Adds a file that only its owner may read.
    pub fn add_secret(&mut self, path: PathBuf, contents: impl AsRef<[u8]>) {
        self.0.push((path, contents.as_ref().into(), SECRET));
    }

    /// Adds `ca.pem`, `cert.pem` and `key.pem` in `directory`.
    pub fn add_certificate(&mut self, directory: &Path, authority: &Authority, issued: &Issued) {
        self.add(directory.join("ca.pem"), authority.pem());
        self.add(directory.join("cert.pem"), &issued.certificate);
        self.add_secret(directory.join("key.pem"), &issued.key);
    }

    pub(super) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Removes the files below `root` that are in the way of this set.
    pub fn remove_existing(&self, root: &Path) {
        for (path, ..) in &self.0 {
            // A file that remains is reported by `write`.
            let _ = std::fs::remove_file(root.join(path));
        }
    }

    /// Writes all files below `root`, or none of them.
    ///
    /// # Errors
    /// If one of the files exists or cannot be written.
    pub fn write(&self, root: &Path) -> Result<(), SetupError> {
        let paths: Vec<PathBuf> = self.0.iter().map(|(path, ..)| root.join(path)).collect();
        if let Some(taken) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
            let why = "exists, so nothing was written; name another directory";
            return Err(SetupError::Invalid(format!("{} {why}", taken.display())));
        }
        let mut created = vec![];
        for (path, (_, contents, mode)) in paths.iter().zip(&self.0) {
            let written = create(path, *mode).and_then(|mut file| {
                created.push(path);
                // The umask must not hide a shared file from the service's user.
                file.set_permissions(Permissions::from_mode(*mode))?;
                file.write_all(contents)
            });
            if let Err(error) = written {
                for path in created {
                    let _ = std::fs::remove_file(path);
                }
                return Err(SetupError::file(path, format!("cannot be written: {error}")));
            }
        }
        Ok(())
    }
}

fn create(path: &Path, mode: u32) -> io::Result<File> {
    std::fs::create_dir_all(path.parent().unwrap_or(Path::new("")))?;
    File::options().write(true).create_new(true).mode(mode).open(path)
}
