//! Moves databases out of the data directory and into it. The directory itself stays, with the user's
//! files, a separate WAL directory and the links to the tablespaces. Every step can be repeated after a crash.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use quorate_config::real;
use quorate_os as os;
use quorate_os::files::{is_mount_point, private_directory, remove};
use quorate_pgdata::control::system_identifier;
use quorate_pgdata::directory;

use super::{Result, Site};
use crate::backup::marker::inside;
use crate::backup::switch::flush;
use crate::rebuild::clone::SERVERS;
use crate::rebuild::configuration;

/// What makes up a database, apart from its WAL. No server starts without the first.
pub(crate) fn entries() -> impl DoubleEndedIterator<Item = &'static str> {
    ["PG_VERSION"].into_iter().chain(SERVERS)
}

pub(crate) fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}

pub(crate) fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

pub(crate) fn tablespaces(data_dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    children(&data_dir.join("pg_tblspc"))
}

/// The directories that one major version has in the tablespaces.
pub(crate) fn versions(data_dir: &Path, major: u32) -> impl Iterator<Item = PathBuf> + use<> {
    let all = tablespaces(data_dir).flat_map(|place| children(&place));
    all.filter(move |path| name_of(path).starts_with(&format!("PG_{major}_")))
}

fn move_entry(name: &str, from: &Path, to: &Path) -> Result {
    let (from, to) = (from.join(name), to.join(name));
    if from.exists() && !to.exists() {
        fs::rename(&from, to)
            .map_err(|error| format!("cannot move {}: {error}", from.display()))?;
    }
    Ok(())
}

impl Site<'_> {
    fn separate_wal(&self) -> Option<PathBuf> {
        let wal = self.postgres.data_dir.join("pg_wal");
        (wal.is_symlink() || is_mount_point(&wal)).then(|| real(&wal))
    }

    /// Moves the database to the old directory, where it starts only as a standby.
    pub(crate) fn set_aside(&self) -> Result {
        let data_dir = &self.postgres.data_dir;
        let old = self.old();
        if !directory::has_data(data_dir) && !old.exists() {
            return Ok(());
        }
        private_directory(&old)?;
        private_directory(&old.join("pg_stat_tmp"))?;
        flush(&old.join(".."))?;
        directory::signal_standby(&old)?;
        configuration::keep(
            data_dir,
            self.postgres.current_config_file().as_deref(),
            &self.work,
            false,
        )?;
        configuration::put_back(&old, &self.work)?;
        entries().try_for_each(|name| move_entry(name, data_dir, &old))?;
        match self.separate_wal() {
            _ if old.join("pg_wal").exists() => {}
            None => move_entry("pg_wal", data_dir, &old)?,
            Some(wal) => {
                let kept = inside(&wal, &self.old_name);
                private_directory(&kept)?;
                for path in Vec::from_iter(
                    children(&wal).filter(|it| directory::is_of_the_log(name_of(it))),
                ) {
                    move_entry(name_of(&path), &wal, &kept)?;
                }
                flush(&kept).and_then(|()| flush(&wal))?;
                symlink(kept, old.join("pg_wal"))?;
            }
        }
        // A clone puts each tablespace where its link points.
        let links = data_dir.join("pg_tblspc");
        private_directory(&links)?;
        for link in tablespaces(&old).filter(|link| !links.join(name_of(link)).is_symlink()) {
            symlink(link.read_link()?, links.join(name_of(&link)))?;
        }
        Ok([&links, &old, data_dir].into_iter().try_for_each(|directory| flush(directory))?)
    }

    /// Moves the new database into place. The old one shares its files, and is removed.
    pub(crate) fn install(&self, system: u64, from: u32) -> Result {
        let data_dir = &self.postgres.data_dir;
        if self.new.join("PG_VERSION").exists() {
            directory::signal_standby(data_dir)?;
            match self.separate_wal() {
                None => move_entry("pg_wal", &self.new, data_dir)?,
                Some(wal) => copy_wal(&self.new.join("pg_wal"), &wal)?,
            }
            if self.new.join("pg_tblspc").exists() {
                remove(&data_dir.join("pg_tblspc"))?;
            }
            entries().rev().try_for_each(|name| move_entry(name, &self.new, data_dir))?;
        }
        let has_rest = entries().any(|name| self.new.join(name).exists());
        if has_rest || !directory::has_data(data_dir) || system_identifier(data_dir) != Some(system)
        {
            let new = self.new.display();
            let data_dir = data_dir.display();
            return Err(format!(
                "the upgraded data is not in {new}, or {data_dir} holds other data"
            )
            .into());
        }
        flush(data_dir)?;
        let wal = self.separate_wal().map(|wal| inside(&wal, &self.old_name));
        let obsolete =
            [self.old(), self.new.clone()].into_iter().chain(wal).chain(versions(data_dir, from));
        for path in obsolete {
            if let Err(error) = remove(&path) {
                tracing::warn!("cannot remove {}: {error}", path.display());
            }
        }
        Ok(())
    }

    /// Undoes `pg_upgrade`. Its old data is usable as long as the new server has not been opened, even if
    /// their files are linked (the manual of `pg_upgrade`, "Reverting to old cluster").
    pub(crate) fn revert(&self) -> Result {
        let old = self.old();
        versions(&old, self.to).try_for_each(|path| remove(&path))?;
        let barred = old.join("global/pg_control.old");
        if barred.exists() && !barred.with_extension("").exists() {
            fs::rename(&barred, barred.with_extension(""))?;
            flush(&old.join("global"))?;
        }
        self.put_back(&old)
    }

    /// Moves a database that was set aside into the data directory, where it starts as a standby.
    pub(crate) fn put_back(&self, old: &Path) -> Result {
        let data_dir = &self.postgres.data_dir;
        let kept_wal = old.join("pg_wal").read_link().ok();
        if old.join("PG_VERSION").exists() {
            directory::signal_standby(data_dir)?;
            match &kept_wal {
                None => move_entry("pg_wal", old, data_dir)?,
                Some(kept) => {
                    let wal = data_dir.join("pg_wal");
                    for path in Vec::from_iter(children(kept)) {
                        move_entry(name_of(&path), kept, &wal)?;
                    }
                    flush(&wal)?;
                }
            }
            if old.join("pg_tblspc").exists() {
                remove(&data_dir.join("pg_tblspc"))?;
            }
            SERVERS.into_iter().try_for_each(|name| move_entry(name, old, data_dir))?;
            let has_wal_left = kept_wal
                .as_deref()
                .map_or(old.join("pg_wal").exists(), |kept| children(kept).next().is_some());
            if has_wal_left || SERVERS.iter().any(|name| old.join(name).exists()) {
                let data_dir = data_dir.display();
                return Err(format!("{data_dir} holds other data than {}", old.display()).into());
            }
            flush(data_dir)?;
            move_entry("PG_VERSION", old, data_dir)?;
            flush(data_dir)?;
        }
        // Only copies of the configuration are left.
        if entries().all(|name| !old.join(name).exists()) {
            kept_wal.inspect(|kept| _ = fs::remove_dir(kept));
            remove(old)?;
        }
        Ok(())
    }
}

/// The new WAL is a segment or two, and some empty directories.
fn copy_wal(from: &Path, to: &Path) -> Result {
    for entry in from.read_dir()? {
        let path = entry?.path();
        let copy = to.join(name_of(&path));
        if path.is_dir() {
            fs::create_dir_all(&copy)?;
        } else {
            os::write_durably(&copy, fs::read(&path)?)?;
        }
        fs::set_permissions(copy, path.metadata()?.permissions())?;
    }
    Ok(flush(to)?)
}
