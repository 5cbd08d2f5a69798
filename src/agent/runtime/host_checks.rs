//! Periodic checks of free disk space, certificate and configuration files, and servers on copies
//! of this node's data. They run on their own threads, so that a hung disk cannot block the agent.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_fencing::copies;
use quorate_fencing::managed_server::ManagedServer;
use quorate_model::observation::DiskSpace;
use quorate_os as os;
use quorate_os::FolderId;
use quorate_wire::tls::Credentials;
use tokio::sync::watch;

const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How often to search for copies.
const COPIES_INTERVAL: Duration = Duration::from_secs(5);

/// The latest results of the host checks.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskSpaces {
    disks: Arc<Mutex<Vec<DiskSpace>>>,
    copies: Arc<Mutex<Vec<String>>>,
    stale: Arc<Mutex<Vec<String>>>,
}

fn locked<T>(shared: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DiskSpaces {
    /// Starts the threads, which exit when the last clone of the result is dropped.
    pub(super) fn watching(
        running: watch::Receiver<Arc<AgentConfig>>,
        credentials: Credentials,
        server: Option<&ManagedServer>,
    ) -> std::io::Result<Self> {
        let config = Arc::clone(&running.borrow());
        let state_dir = config.state_dir.clone();
        let data_dir = config.data_dir().map(Path::to_owned);
        let (cluster, me) = (config.cluster.clone(), config.node.clone());
        let disks = Self {
            disks: Arc::new(Mutex::new(observe(&state_dir, data_dir.as_deref()))),
            copies: Arc::default(),
            stale: Arc::default(),
        };
        if let Some((data_dir, server)) = data_dir.clone().zip(server.cloned()) {
            let shared = Arc::downgrade(&disks.copies);
            os::threads::named("copies").spawn(move || {
                let mut search = copies::Search::default();
                let others = copies::Neighbour::all(&cluster, &me);
                loop {
                    let found = search.inspect(&data_dir, &others, &server);
                    let Some(shared) = shared.upgrade() else { return };
                    *locked(&shared) = found;
                    drop(shared);
                    std::thread::sleep(COPIES_INTERVAL);
                }
            })?;
        }
        let (shared, stale) = (Arc::downgrade(&disks.disks), Arc::downgrade(&disks.stale));
        os::threads::named("rooms").spawn(move || {
            loop {
                std::thread::sleep(CHECK_INTERVAL);
                credentials.observe();
                if let Some(stale) = stale.upgrade() {
                    let config = Arc::clone(&running.borrow());
                    let mut changed = config.sources.changed();
                    changed
                        .extend(config.sources.overridden().map(|path| path.display().to_string()));
                    *locked(&stale) = changed;
                }
                let found = observe(&state_dir, data_dir.as_deref());
                let Some(shared) = shared.upgrade() else { return };
                *locked(&shared) = found;
            }
        })?;
        Ok(disks)
    }

    /// Disk space at the last check.
    pub(crate) fn found(&self) -> Vec<DiskSpace> {
        locked(&self.disks).clone()
    }

    /// Configuration files that have changed and were not reloaded.
    pub(crate) fn stale(&self) -> Vec<String> {
        locked(&self.stale).clone()
    }

    /// A message for each server that runs on a copy of this node's data.
    pub(crate) fn copies(&self) -> Vec<String> {
        locked(&self.copies).clone()
    }
}

/// Disk space for the state directory, the data directory, and any WAL or tablespace directory on
/// another device.
pub fn observe(state_dir: &Path, data_dir: Option<&Path>) -> Vec<DiskSpace> {
    let mut found = vec![disk_usage("state", state_dir)];
    let Some(data_dir) = data_dir else { return found };
    found.push(disk_usage("data", data_dir));
    let device = |path: &Path| FolderId::of(path).ok().map(|id| id.dev);
    // Of each entry but the state directory's.
    let mut devices = vec![device(data_dir)];
    let mut add = |what: &'static str, path: PathBuf, tablespace: Option<String>| {
        let Ok(path) = path.canonicalize() else { return };
        let on = device(&path);
        let at = devices.iter().position(|known| *known == on).unwrap_or_else(|| {
            devices.push(on);
            found.push(disk_usage(what, &path));
            devices.len() - 1
        });
        if at > 0 {
            found[at + 1].tablespaces.extend(tablespace);
        }
    };
    add("wal", data_dir.join("pg_wal"), None);
    for link in std::fs::read_dir(data_dir.join("pg_tblspc")).into_iter().flatten().flatten() {
        add("tablespace", link.path(), link.file_name().into_string().ok());
    }
    found
}

fn disk_usage(what: &str, path: &Path) -> DiskSpace {
    DiskSpace::new(what, path.display(), os::disk(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_relevant_directory_is_reported_with_its_free_space() {
        let top = tempfile::tempdir().unwrap();
        let data = top.path().join("data");
        std::fs::create_dir_all(data.join("pg_tblspc")).unwrap();
        std::os::unix::fs::symlink("/proc", data.join("pg_wal")).unwrap();
        std::os::unix::fs::symlink("/proc", data.join("pg_tblspc/16384")).unwrap();
        std::os::unix::fs::symlink("/dev", data.join("pg_tblspc/16385")).unwrap();
        let found = observe(top.path(), Some(&data));
        let words: Vec<_> = found.iter().map(|r| (r.what.as_str(), r.path.as_str())).collect();
        assert_eq!(words[2..], [("wal", "/proc"), ("tablespace", "/dev")]);
        assert_eq!([&found[2].tablespaces, &found[3].tablespaces], [&["16384"], &["16385"]]);
        assert_eq!((words[0].0, words[1].0), ("state", "data"));
        assert!(found[1].total > 0 && found[1].free <= found[1].total, "{found:?}");
    }
}
