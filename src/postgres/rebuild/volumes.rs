//! Remembers where this node keeps its WAL and its tablespaces. The links that say so are in the data
//! directory, and are lost with it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_os as os;
use serde::{Deserialize, Serialize};

use super::owners_files;
use crate::failure::{Done, Failed, failed};
use crate::setup::Setup;

const FILE: &str = "volumes.json";
const WAL: &str = "pg_wal";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Volume {
    target: PathBuf,
    /// The mount point of the file system that held it.
    mount: Option<PathBuf>,
}

/// The links of the data directory, by their paths in it, when its server last ran.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Volumes(BTreeMap<PathBuf, Volume>);

impl Volumes {
    fn of(data_dir: &Path) -> Self {
        let spaces = std::fs::read_dir(data_dir.join("pg_tblspc")).into_iter().flatten().flatten();
        let links = spaces.map(|entry| Path::new("pg_tblspc").join(entry.file_name()));
        let volume = |link: PathBuf| {
            let target = std::fs::read_link(data_dir.join(&link)).ok()?;
            let mount = os::mounts::of(&data_dir.join(&link));
            Some((link, Volume { target, mount }))
        };
        Self(links.chain([WAL.into()]).filter_map(volume).collect())
    }

    pub(crate) fn load(setup: &Setup) -> Result<Self, Failed> {
        let path = setup.state_dir.join(FILE);
        let read = match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Self::default());
            }
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        read.map_err(|error| Failed::new(format!("cannot read {}: {error}", path.display())))
    }

    /// Stores the links of the running server, if they have changed.
    pub(crate) fn remember(setup: &Setup) -> std::io::Result<()> {
        let current = Self::of(&setup.config.data_dir);
        if Self::load(setup).is_ok_and(|stored| stored == current) {
            return Ok(());
        }
        os::write_durably(&setup.state_dir.join(FILE), serde_json::to_string(&current)?)
    }

    pub(crate) fn tablespace(&self, oid: &str) -> Option<&Path> {
        Some(&self.0.get(&Path::new("pg_tblspc").join(oid))?.target)
    }

    /// Fails if a clone would write below a mount point whose volume is missing.
    pub(crate) fn check_mounts(&self, setup: &Setup) -> Done {
        let data_dir = &setup.config.data_dir;
        for (link, Volume { target, mount }) in &self.0 {
            // The owner may have chosen another place since.
            let link = data_dir.join(link);
            let is_same =
                link.symlink_metadata().is_err() || link.read_link().is_ok_and(|to| to == *target);
            let found = os::mounts::of(&data_dir.join(target));
            if let Some((mount, found)) = mount.as_ref().zip(found)
                && is_same
                && *mount != found
                && mount.starts_with(found)
            {
                return failed(format!(
                    "{} was on the volume at {}, which is not mounted: nothing was changed. Mount it; or, if \
                     it is gone for good, remove {}",
                    link.display(),
                    mount.display(),
                    setup.state_dir.join(FILE).display()
                ));
            }
        }
        Ok(())
    }

    /// Links an emptied data directory to its WAL directory again. The WAL there may have commits that
    /// no other node has, so it is saved.
    pub(crate) async fn restore_wal_link(&self, setup: &Setup) -> Done {
        let link = setup.config.data_dir.join(WAL);
        if let Some(Volume { target, .. }) = self.0.get(Path::new(WAL))
            && link.symlink_metadata().is_err()
        {
            owners_files::save_wal(setup, &setup.config.data_dir.join(target)).await?;
            std::os::unix::fs::symlink(target, link)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[tokio::test]
    async fn an_emptied_node_finds_its_volumes_again() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let data_dir = &setup.config.data_dir;
        let [wal, space] = ["wal", "space"].map(|name| root.path().join(name));
        for directory in [&wal, &space, &data_dir.join("pg_tblspc")] {
            std::fs::create_dir_all(directory).unwrap();
        }
        let _ = std::fs::remove_dir(data_dir.join(WAL));
        symlink(&wal, data_dir.join(WAL)).unwrap();
        symlink(&space, data_dir.join("pg_tblspc/7")).unwrap();
        let segment = wal.join("000000010000000000000002");
        std::fs::write(&segment, "").unwrap();
        Volumes::remember(&setup).unwrap();
        std::fs::remove_dir_all(data_dir).unwrap();
        std::fs::create_dir(data_dir).unwrap();

        let mut volumes = Volumes::load(&setup).unwrap();
        volumes.check_mounts(&setup).unwrap();
        assert_eq!(volumes.tablespace("7"), Some(&*space));
        volumes.restore_wal_link(&setup).await.unwrap();
        assert_eq!(data_dir.join(WAL).read_link().unwrap(), wal);
        assert!(!segment.exists(), "the old WAL is moved out of the clone's way");

        volumes.0.get_mut(Path::new(WAL)).unwrap().mount = Some(quorate_config::real(&wal));
        assert!(volumes.check_mounts(&setup).unwrap_err().0.contains("is not mounted"));
    }
}
