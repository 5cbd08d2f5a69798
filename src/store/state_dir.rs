//! A plane's state directory: where each cluster's store is, and the newest leader token.

use std::path::{Path, PathBuf};

use quorate_model::ClusterId;
use quorate_model::leader::LeaderToken;

use crate::{Keys, Sqlite, StoreError};

/// The stores of one plane.
#[derive(Clone, Debug)]
pub struct StateDir {
    /// `state_dir` of `plane.yaml`.
    pub path: PathBuf,
    /// The plane's only cluster; `None` if it has a directory of them.
    pub only: Option<ClusterId>,
    /// The keys of all its stores.
    pub keys: Keys,
}

impl StateDir {
    /// Whether a cluster can have a store here. Ids also come from etcd, so they are checked.
    pub(crate) fn holds(&self, id: &ClusterId) -> bool {
        let is_name = !id.as_str().starts_with('.') && !id.as_str().contains('/');
        self.only.as_ref().map_or(is_name && !id.as_str().is_empty(), |only| only == id)
    }

    /// A cluster's own directory.
    pub fn of(&self, id: &ClusterId) -> PathBuf {
        match self.only {
            Some(_) => self.path.clone(),
            None => self.path.join("clusters").join(id.as_str()),
        }
    }

    /// The clusters that have a store, whether or not they are still configured.
    pub fn stored(&self) -> Vec<ClusterId> {
        let entries = std::fs::read_dir(self.path.join("clusters")).into_iter().flatten().flatten();
        let listed = entries.map(|entry| ClusterId::new(entry.file_name().to_string_lossy()));
        let mut ids: Vec<_> = self.only.clone().map_or_else(|| listed.collect(), |only| vec![only]);
        ids.retain(|id| self.of(id).join(STORE).exists());
        ids.sort();
        ids
    }

    /// Opens a cluster's store, creating it if needed.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be opened, or a key is missing.
    pub fn open(&self, id: &ClusterId) -> Result<Sqlite, StoreError> {
        let directory = self.of(id);
        std::fs::create_dir_all(&directory).map_err(|e| failed(&directory, "be created", &e))?;
        Sqlite::open_with_keys(&directory.join(STORE), self.keys.clone())
    }

    /// The highest token that this plane has seen.
    ///
    /// # Errors
    /// [`StoreError`] if its file cannot be read.
    pub fn token(&self) -> Result<LeaderToken, StoreError> {
        read_token(&self.path)
    }

    /// Stores a token, if it is the highest so far.
    ///
    /// # Errors
    /// [`StoreError`] if its file cannot be read or written.
    pub fn remember(&self, token: LeaderToken) -> Result<(), StoreError> {
        if token > self.token()? { write_token(&self.path, token) } else { Ok(()) }
    }
}

const STORE: &str = "plane.sqlite";
const TOKEN: &str = "leader-token";

fn failed(path: &Path, doing: &'static str, error: &std::io::Error) -> StoreError {
    StoreError::of_io(path.display().to_string(), doing, error)
}

/// The token in the state directory of a plane or an agent; the default one if there is none.
///
/// # Errors
/// [`StoreError`] if the file cannot be read.
pub fn read_token(directory: &Path) -> Result<LeaderToken, StoreError> {
    let path = directory.join(TOKEN);
    match std::fs::read_to_string(&path) {
        Ok(text) => text.parse::<LeaderToken>().map_err(|error| StoreError::Damaged {
            place: path.display().to_string(),
            what: "a leader token",
            why: error.to_string(),
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(LeaderToken::default()),
        Err(error) => Err(failed(&path, "be read", &error)),
    }
}

/// Replaces that token durably.
///
/// # Errors
/// [`StoreError`]; the previous token stays.
pub fn write_token(directory: &Path, token: LeaderToken) -> Result<(), StoreError> {
    let path = directory.join(TOKEN);
    let written = std::fs::create_dir_all(directory);
    let written = written.and_then(|()| quorate_os::write_durably(&path, format!("{token}\n")));
    written.map_err(|error| failed(&path, "be written", &error))
}
