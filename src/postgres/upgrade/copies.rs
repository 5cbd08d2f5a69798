//! The copies that an upgrade has set aside on this host: finding them, removing them, and going back to one.

use std::path::{Path, PathBuf};

use quorate_config::agent::{PostgresConfig, with_version};
use quorate_config::{AgentConfig, real};
use quorate_os as os;
use quorate_os::files::remove;
use quorate_pgdata::conf::{self as files, users_value};
use quorate_pgdata::directory;

use super::{Result, Site, directories};
use crate::backup::marker::inside;
use crate::settings::cluster_wide;

const BEFORE: &str = "before-upgrade-";
/// The name under which going back keeps the newer data.
const AFTER: &str = "after-upgrade";

/// The copies whose name begins with `kind`. On Debian, they stay under the version that made them.
fn named(postgres: &PostgresConfig, kind: &str) -> Vec<PathBuf> {
    let data_dir = real(&postgres.data_dir);
    let beside = (13..100).filter_map(|major| with_version(&data_dir, major));
    let beside = beside.chain([data_dir.clone()]).map(|path| path.with_added_extension(kind));
    let mut found = Vec::new();
    for start in beside.chain([inside(&data_dir, kind)]) {
        let entries = start.parent().into_iter().flat_map(directories::children);
        let has_prefix = |path: &PathBuf| {
            directories::name_of(path).starts_with(directories::name_of(&start))
                && !path.is_symlink()
        };
        found.extend(entries.filter(has_prefix));
    }
    found.sort();
    found.dedup();
    found
}

fn all(postgres: &PostgresConfig) -> Vec<PathBuf> {
    [BEFORE, AFTER].into_iter().flat_map(|kind| named(postgres, kind)).collect()
}

/// Every directory of those copies, in the order in which to remove them.
pub fn leftovers(postgres: &PostgresConfig) -> Vec<PathBuf> {
    let current = directory::data_major(&postgres.data_dir);
    let mut found = Vec::new();
    for copy in all(postgres) {
        // A tablespace may also serve another cluster, so only the copy's own version is removed.
        let major = directory::data_major(&copy).filter(|major| Some(*major) != current);
        let spaces = major.into_iter().flat_map(|major| directories::versions(&copy, major));
        found.extend(spaces.map(|path| real(&path)));
        let wal = copy.join("pg_wal").read_link().ok();
        found.extend(
            wal.filter(|wal| directories::name_of(wal).starts_with("pgsql_tmp.") && wal.exists()),
        );
        found.push(copy);
    }
    found
}

/// The caller has confirmed that the data directory holds a complete copy.
pub fn remove_leftovers(postgres: &PostgresConfig) -> Result {
    let failed = |path: &Path, error| format!("cannot remove {}: {error}", path.display());
    // What an interruption leaves must not pass for a copy to go back to.
    for control in all(postgres).iter().map(|copy| copy.join("global/pg_control")) {
        remove(&control).map_err(|error| failed(&control, error))?;
    }
    for path in leftovers(postgres) {
        remove(&path).map_err(|error| failed(&path, error))?;
    }
    Ok(())
}

/// How one host returns to another version's data. Nothing is deleted, and it can be repeated.
pub struct GoingBack<'a> {
    site: Site<'a>,
    /// The data directory has that version already.
    pub is_in_place: bool,
    /// Where the present data is moved, if there is any.
    pub aside: Option<PathBuf>,
    /// The copy that takes its place. The former primary has none.
    pub copy: Option<PathBuf>,
}

impl<'a> GoingBack<'a> {
    pub fn to(config: &'a AgentConfig, major: u32) -> Result<Self> {
        let site = Site::of(config, major, None)?;
        site.programs(major)?;
        let data_dir = &site.postgres.data_dir;
        let found = directory::data_major(data_dir);
        if found == Some(major) {
            return Ok(Self { site, is_in_place: true, aside: None, copy: None });
        }
        let of_version = |kind| {
            let copies = named(site.postgres, kind).into_iter();
            let written = |copy: &PathBuf| copy.metadata().and_then(|it| it.modified()).ok();
            copies.filter(|copy| directory::data_major(copy) == Some(major)).max_by_key(written)
        };
        let (copy, old_name) = match of_version(AFTER) {
            Some(newer) => (Some(newer), format!("{BEFORE}undone")),
            None => (of_version(BEFORE), AFTER.to_owned()),
        };
        let site = Site { old_name, ..site };
        let aside = site.old();
        let has_aside = aside.join("PG_VERSION").exists();
        // `set_aside` moves PG_VERSION first, and `put_back` moves it last.
        let is_half_aside = has_aside && !aside.join("pg_wal").exists();
        let has_control = |directory: &Path| directory.join("global/pg_control").exists();
        let is_half_back = found.is_none() && !is_half_aside && has_control(data_dir);
        let other = all(site.postgres).into_iter().filter(|path| *path != aside);
        let other = other
            .filter_map(|path| directory::data_major(&path))
            .find(|other| Some(*other) != found);
        let why = match (&copy, found) {
            (Some(copy), _) if !has_control(copy) && !is_half_back => {
                format!("{} is incomplete", copy.display())
            }
            (_, Some(_)) if has_aside => {
                format!("{} exists already. Hint: move it away", aside.display())
            }
            (None, Some(found)) if found < major => format!("the data is of PostgreSQL {found}"),
            (None, _) if let Some(other) = other => {
                format!("the data that is set aside here is of PostgreSQL {other}")
            }
            _ => {
                let aside = (found.is_some() || is_half_aside).then_some(aside);
                return Ok(Self { site, is_in_place: false, aside, copy });
            }
        };
        Err(why.into())
    }

    /// Returns the settings that were removed from `postgresql.auto.conf`.
    pub async fn run(&self) -> Result<Vec<String>> {
        let Site { postgres, to, .. } = self.site;
        if self.aside.is_some() {
            self.site.set_aside()?;
        }
        if let Some(copy) = &self.copy {
            self.site.put_back(copy)?;
        }
        let programs = self.site.programs(to)?;
        let text =
            os::read_text(postgres.data_dir.join("postgresql.auto.conf")).unwrap_or_default();
        let mut removed = Vec::new();
        for (name, value) in files::entries(&text) {
            if !cluster_wide::accepts(&programs, &name, Some(&value)).await {
                files::write_first(&postgres.data_dir, &[(&name, None)])?;
                removed.push(name);
            }
        }
        if postgres.main_file().exists()
            && let Err(why) = users_value(&programs, postgres, "max_connections").await
        {
            return Err(format!(
                "the data has been moved, but PostgreSQL {to} rejects the settings: {why}. Hint: \
                 correct them, and repeat this command"
            )
            .into());
        }
        Ok(removed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_copies_of_this_data_directory_and_their_own_version_are_left_over() {
        let directory = tempfile::tempdir().unwrap();
        let root = real(directory.path());
        let copy = "15/main.before-upgrade-1a";
        let kept = ["17/main", "15/other.before-upgrade-1a", "space/PG_17_1", "space/PG_14_1"];
        for path in kept.into_iter().chain(["space/PG_15_1", "15/main.before-upgrade-1a/pg_tblspc"])
        {
            std::fs::create_dir_all(root.join(path)).unwrap();
        }
        std::fs::write(root.join("17/main/PG_VERSION"), "17\n").unwrap();
        std::fs::write(root.join(copy).join("PG_VERSION"), "15\n").unwrap();
        std::os::unix::fs::symlink(root.join("space"), root.join(copy).join("pg_tblspc/1"))
            .unwrap();
        std::os::unix::fs::symlink(root.join("17/main"), root.join("15/main")).unwrap();
        let postgres =
            PostgresConfig { data_dir: root.join("15/main"), ..PostgresConfig::sample() };
        assert_eq!(leftovers(&postgres), [root.join("space/PG_15_1"), root.join(copy)]);
        remove_leftovers(&postgres).unwrap();
        assert!(!root.join(copy).exists() && kept.iter().all(|path| root.join(path).exists()));
    }
}
