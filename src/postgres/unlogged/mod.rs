//! Unlogged relations: `survey` reports those with data, and `keep` brings them through a clean stop and
//! start. `transfer` copies them to a successor, and `pages` knows the contents of their files.
//! `abandoned` keeps the files that no successor got.
//!
//! A relation is unlogged if it has an init fork. PostgreSQL removes its other forks when recovery
//! begins, and copies the init fork when recovery ends (`reinit.c`).

pub(crate) mod abandoned;
pub(crate) mod keep;
mod pages;
pub mod readers;
mod survey;
pub mod transfer;

use std::io;
use std::path::{Path, PathBuf};

pub use survey::Survey;
pub(crate) use survey::Surveyor;

/// The names in a directory that are text.
fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let entries = directory.read_dir()?.map(|entry| Ok(entry?.file_name().into_string().ok()));
    entries.filter_map(Result::transpose).collect()
}

/// The directory of each database in each tablespace, relative to the data directory.
fn database_directories(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let version =
        format!("PG_{}_", quorate_pgdata::directory::data_major(data_dir).unwrap_or_default());
    let mut tablespaces = vec![PathBuf::from("base")];
    for oid in names_in(&data_dir.join("pg_tblspc"))? {
        let link = Path::new("pg_tblspc").join(oid);
        // The server skips a tablespace that it cannot open, too.
        let inside = names_in(&data_dir.join(&link)).unwrap_or_default().into_iter();
        tablespaces
            .extend(inside.filter(|name| name.starts_with(&version)).map(|name| link.join(name)));
    }
    let mut found = vec![];
    for tablespace in tablespaces {
        let databases = names_in(&data_dir.join(&tablespace))?.into_iter();
        found.extend(databases.filter(|name| is_number(name)).map(|name| tablespace.join(name)));
    }
    Ok(found)
}

fn is_number(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit())
}

/// The file numbers of the unlogged relations, among the names in a database's directory.
fn relations(names: &[String]) -> impl Iterator<Item = &str> {
    names.iter().filter_map(|name| name.strip_suffix("_init")).filter(|number| is_number(number))
}
