//! Opens a plane's storage as `plane.yaml` describes it: reads its secrets, and connects to etcd.

use std::sync::Arc;

use quorate_config::plane::PlaneFiles;
use quorate_config::secret::Secret;
use quorate_model::ClusterId;
use quorate_model::leader::{LeaderToken, PlaneStatus};
use quorate_os::secrets;
use quorate_store as store;
use quorate_store::etcd::{self, Etcd, Term};
use quorate_store::{Batch, Key, Keys, Sqlite, StateDir, Store, StoreError};
use secrecy::ExposeSecret as _;
use tokio::sync::watch;

use crate::runtime::StartError;

async fn read(setting: &str, secret: &Secret) -> Result<secrecy::SecretString, StartError> {
    let read = secrets::read_within(secret, secrets::NEEDED_MAX).await;
    read.map_err(|why| StartError::Other(format!("store.{setting}: {why}")))
}

pub(super) async fn read_key(setting: &str, secret: &Secret) -> Result<Key, StartError> {
    let key = Key::parse(read(setting, secret).await?.expose_secret());
    key.map_err(|why| StartError::Other(format!("store.{setting}: {why}")))
}

/// Checks the commands that a restart would need. The running plane has their secrets in memory.
pub(super) fn watch_secrets(files: &PlaneFiles) -> watch::Receiver<Vec<String>> {
    let (file, at_start) = (files.file.clone(), files.store.clone());
    secrets::watch(async move || {
        let store = quorate_config::plane::read_store(&file).unwrap_or_else(|_| at_start.clone());
        let mut problems = vec![];
        let key = store.key.iter().map(|key| ("encryption.key", key));
        let previous = store.previous_keys.iter().map(|key| ("encryption.previous_keys", key));
        let login = store
            .etcd
            .iter()
            .flat_map(|etcd| &etcd.login)
            .map(|(_, secret)| ("etcd.password", secret));
        for (setting, secret) in key
            .chain(previous)
            .chain(login)
            .filter(|(_, secret)| matches!(secret, Secret::Command(..)))
        {
            let read = secrets::read_within(secret, secrets::CHECK_MAX).await;
            problems.extend(read.err().map(|why| format!("cannot read store.{setting}: {why}")));
        }
        problems
    })
}

/// The plane's state directory, with its keys.
///
/// # Errors
/// [`StartError`] if a key cannot be read.
pub async fn state_dir(files: &PlaneFiles) -> Result<StateDir, StartError> {
    let mut current = None;
    let mut previous = vec![];
    if let Some(secret) = &files.store.key {
        current = Some(read_key("encryption.key", secret).await?);
    }
    for secret in &files.store.previous_keys {
        previous.push(read_key("encryption.previous_keys", secret).await?);
    }
    let only = files.clusters.keys().next().filter(|_| files.directory.is_none()).cloned();
    Ok(StateDir { path: files.state_dir.clone(), only, keys: Keys::new(current, previous) })
}

/// The plane's client of etcd; `None` with the embedded store.
///
/// # Errors
/// [`StartError`] if the password cannot be read.
pub async fn etcd_client(files: &PlaneFiles) -> Result<Option<etcd::Client>, StartError> {
    let Some(config) = files.store.etcd.clone() else { return Ok(None) };
    let password = match &config.login {
        Some((_, secret)) => Some(read("etcd.password", secret).await?),
        None => None,
    };
    let client = etcd::Client::new(config, password);
    client
        .map(|client| Some(client.with_renewals_in(&files.state_dir)))
        .map_err(|e| StartError::Other(format!("cannot start the etcd client: {e}")))
}

/// The token of a plane with the embedded store.
pub(super) fn token_alone(state: &StateDir) -> Result<LeaderToken, StartError> {
    match state.token()? {
        token if token.revision == 0 => Ok(token),
        _ => Err(StartError::Other(format!(
            "{} was used with etcd, and other planes may have newer data. Hint: put store.etcd back, \
             or run `quorate store migrate --to sqlite`",
            state.path.display()
        ))),
    }
}

/// A store with a local file that other threads can read.
pub(super) trait PlaneStore: Store + Send {
    fn local(&self) -> &Sqlite;
}

impl PlaneStore for Sqlite {
    fn local(&self) -> &Sqlite {
        self
    }
}

impl PlaneStore for Etcd {
    fn local(&self) -> &Sqlite {
        Etcd::local(self)
    }
}

/// What a cluster's main loop needs to store its decisions.
#[derive(Clone)]
pub(super) struct Storage {
    pub(super) state: StateDir,
    /// `None` with the embedded store.
    pub(super) term: Option<Arc<Term>>,
    /// Empty with the embedded store.
    pub(super) planes: watch::Receiver<Vec<PlaneStatus>>,
    /// The warning that etcd is nearly full.
    pub(super) space: watch::Receiver<Option<String>>,
    pub(super) secret_problems: watch::Receiver<Vec<String>>,
    pub(super) rotations: tokio::sync::mpsc::UnboundedSender<crate::rotation::Request>,
    /// It outlasts the terms.
    pub(super) handover: Arc<std::sync::Mutex<crate::handover::Handover>>,
}

impl Storage {
    pub(super) fn open(&self, id: &ClusterId) -> Result<Box<dyn PlaneStore>, StoreError> {
        let local = self.state.open(id)?;
        Ok(match &self.term {
            Some(term) => Box::new(Etcd::open(Arc::clone(term), id.clone(), local)?),
            None => Box::new(local),
        })
    }

    /// The clusters that some plane has managed and none has removed, apart from `known`. With the
    /// embedded store there is no other plane, so its own directory decides.
    pub(super) fn managed_besides(&self, known: &[ClusterId]) -> Vec<ClusterId> {
        let is_managed = |id: &ClusterId| {
            self.state
                .open(id)
                .and_then(|local| store::managed(&local))
                .is_ok_and(|at| at.is_some())
        };
        let mut stored = self.term.as_ref().map_or(vec![], |_| self.state.stored());
        stored.retain(|id| !known.contains(id) && is_managed(id));
        stored
    }

    /// Records that a cluster, which has stopped, was removed on purpose.
    pub(super) fn mark_removed(&self, id: &ClusterId) -> Result<(), StoreError> {
        let documents = [(store::MANAGED, "null".to_owned())];
        self.open(id)?.append(&Batch { documents: &documents, ..Batch::default() }).map(drop)
    }

    /// Fails once this plane has lost the lead.
    pub(super) fn check(&self) -> Result<(), StoreError> {
        self.term.as_ref().map_or(Ok(()), |term| term.check())
    }

    /// Why etcd refuses writes; `None` if it does not, or with the embedded store.
    pub(super) fn unwritable(&self) -> Option<String> {
        self.term.as_ref()?.health().unwritable.clone()
    }

    /// Whether this plane leads, and another could take over.
    pub(super) fn has_standby(&self) -> bool {
        self.term.is_some() && self.planes.borrow().iter().any(PlaneStatus::can_take_over)
    }

    /// Hands the lead to another plane, if one can take it.
    pub(super) fn give_way(&self) {
        if let Some(term) = self.term.clone().filter(|_| self.has_standby()) {
            // No further decision is stored, and the election's thread revokes the lease.
            term.end("it stepped down");
        }
    }
}
