//! Preserves a node's configuration across a rewind or a clone, which would replace it with the
//! upstream's or delete it. This covers the configuration files in the data directory and
//! everything that they refer to there: included files, certificates, keys and scripts.

use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use quorate_os as os;
use quorate_os::files::{is_mount_point, remove};
use quorate_pgdata::conf as files;

/// The files that the server reads from the data directory by default.
const FILES: [&str; 6] = [
    "postgresql.conf",
    "postgresql.auto.conf",
    "pg_hba.conf",
    "pg_ident.conf",
    "server.crt",
    "server.key",
];
/// The directives that include other files.
const INCLUDES: [&str; 3] = ["include", "include_if_exists", "include_dir"];

fn directory(state_dir: &Path) -> PathBuf {
    state_dir.join("configuration")
}

/// Lists the referenced files that did not exist, one path on each line. They are removed after the
/// rebuild, or the server would read the upstream's.
const ABSENT: &str = "quorate.absent";

/// The paths to preserve, relative to the data directory: files, links and included directories.
pub(crate) fn own(data_dir: &Path, config_file: Option<&Path>) -> BTreeSet<PathBuf> {
    let data_dir = &plain(data_dir);
    let mut read: BTreeSet<PathBuf> = BTreeSet::new();
    let mut named: Vec<PathBuf> = FILES.iter().map(|name| data_dir.join(name)).collect();
    let mut left = named[..4].to_vec();
    named.extend(scripts(data_dir));
    left.extend(config_file.map(plain));
    while let Some(file) = left.pop() {
        if !read.insert(file.clone()) {
            continue;
        }
        let Ok(text) = os::read_text(&file) else { continue };
        let beside = file.parent().unwrap_or(data_dir);
        for (name, value) in files::entries(&text) {
            let name = name.to_lowercase();
            let included = INCLUDES.contains(&name.as_str());
            if included || name == "ssl_crl_dir" {
                let place = if included { beside.join(value) } else { data_dir.join(value) };
                let place = plain(&place);
                let directory = fs::read_dir(&place).into_iter().flatten().flatten();
                // Only `.conf` files are included from a directory, which may be the data directory
                // itself.
                let counts =
                    |path: &PathBuf| !included || path.extension().is_some_and(|end| end == "conf");
                let inside: Vec<PathBuf> =
                    directory.map(|entry| entry.path()).filter(counts).collect();
                left.extend(inside.iter().chain([&place]).filter(|_| included).cloned());
                named.extend(inside.into_iter().chain([place]));
            } else if name.ends_with("file") {
                named.push(plain(&data_dir.join(value)));
            } else if name.ends_with("_command") {
                let words =
                    value.split([' ', ';', '"', '\'']).map(|word| plain(&data_dir.join(word)));
                named.extend(words.filter(|path| is_script(path)));
            }
        }
        // Lists of databases and users (`pg_hba.conf`).
        let lists = text.split([' ', '\t', '\n', ',']).filter_map(|word| word.strip_prefix('@'));
        named.extend(lists.map(|list| plain(&beside.join(list.trim_matches('"')))));
    }
    // Restoring a directory removes `.conf` files that were not saved, so save all local ones.
    let directories = named.iter().flat_map(|path| path.ancestors().skip(1));
    let directories: BTreeSet<&Path> =
        directories.filter(|f| f.starts_with(data_dir) && f != data_dir).collect();
    let beside =
        directories.into_iter().flat_map(fs::read_dir).flatten().flatten().map(|e| e.path());
    let beside: Vec<PathBuf> =
        beside.filter(|path| path.extension().is_some_and(|end| end == "conf")).collect();
    named.extend(beside);
    let inside = named.iter().filter_map(|path| path.strip_prefix(data_dir).ok());
    inside
        .filter(|path| !is_of_the_database(path))
        .map(|path| truncate_at_symlink(data_dir, path))
        .collect()
}

/// Whether `path` looks like a user's script or note. Other files may belong to an extension, and
/// are replaced with the database.
fn is_script(path: &Path) -> bool {
    const ENDS: [&str; 8] = ["sh", "bash", "py", "pl", "env", "sql", "md", "txt"];
    /// The size limit in bytes, which excludes SQL dumps.
    const SCRIPT_MAX: u64 = 1 << 20;
    let named = path.extension().is_some_and(|end| ENDS.iter().any(|known| end == *known));
    let runs = || fs::read(path).is_ok_and(|bytes| bytes.starts_with(b"#!"));
    path.metadata().is_ok_and(|m| m.is_file() && m.len() <= SCRIPT_MAX) && (named || runs())
}

fn scripts(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    all.map(|entry| entry.path()).filter(|path| is_script(path))
}

fn is_of_the_database(path: &Path) -> bool {
    let mut parts = path.components();
    let Some(Component::Normal(first)) = parts.next() else { return true };
    let first = first.to_string_lossy();
    let directories = ["base", "global"].contains(&&*first) || first.starts_with("pg_");
    directories && parts.next().is_some() || first.starts_with("postmaster.")
}

/// Truncates `path` at its first symbolic link, since preserving the link preserves its target.
fn truncate_at_symlink(data_dir: &Path, path: &Path) -> PathBuf {
    let options: Vec<&Path> = path.ancestors().collect();
    let mut options = options.into_iter().rev().filter(|way| !way.as_os_str().is_empty());
    options.find(|way| data_dir.join(way).is_symlink()).unwrap_or(path).to_owned()
}

/// Removes `.` and `..` from `path` without resolving symbolic links.
fn plain(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => _ = plain.pop(),
            Component::CurDir => {}
            part => plain.push(part),
        }
    }
    plain
}

/// Copies the configuration to the state directory. If the previous rebuild was `cut_short`, its
/// saved copy is the node's real configuration and is kept. `config_file` is the main file, if it
/// is outside the data directory.
///
/// # Errors
/// On an I/O error. The caller must then not overwrite anything.
pub(crate) fn keep(
    data_dir: &Path,
    config_file: Option<&Path>,
    state_dir: &Path,
    cut_short: bool,
) -> io::Result<()> {
    let dir = directory(state_dir);
    if dir.exists() {
        if cut_short {
            return Ok(());
        }
        // The earlier rebuild overwrote nothing, and its copy may be months old.
        fs::remove_dir_all(&dir)?;
    }
    let next = dir.with_extension("next");
    if next.exists() {
        fs::remove_dir_all(&next)?;
    }
    fs::create_dir_all(&next)?;
    // The files may contain passwords.
    fs::set_permissions(&next, fs::Permissions::from_mode(0o700))?;
    let mut absent = String::new();
    for path in own(data_dir, config_file) {
        let (from, to) = (data_dir.join(&path), next.join(&path));
        if fs::symlink_metadata(&from).is_err() && !FILES.iter().any(|file| path == Path::new(file))
        {
            absent.push_str(&format!("{}\n", path.display()));
        }
        if from.is_dir() && !from.is_symlink() {
            fs::create_dir_all(&to)?;
            continue;
        }
        fs::create_dir_all(to.parent().unwrap_or(&next))?;
        match copy(&from, &to) {
            // The server cannot read it either.
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
                tracing::warn!("{} cannot be preserved across the rebuild: {e}", from.display());
            }
            done => done?,
        }
    }
    fs::write(next.join(ABSENT), absent)?;
    fs::rename(&next, &dir)
}

/// Restores the saved configuration to the data directory.
///
/// # Errors
/// On an I/O error.
pub(crate) fn put_back(data_dir: &Path, state_dir: &Path) -> io::Result<()> {
    let dir = directory(state_dir);
    if !dir.exists() {
        return Ok(());
    }
    let absent = match fs::read_to_string(dir.join(ABSENT)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        listed => listed?,
    };
    put_into(data_dir, &dir)?;
    for path in absent.lines().map(|path| data_dir.join(path)) {
        remove(&path)?;
    }
    fs::remove_dir_all(dir)
}

fn put_into(to: &Path, from: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let own = entry.path();
        let place = to.join(entry.file_name());
        if entry.file_name() == ABSENT {
            continue;
        }
        let done = if is_mount_point(&place) && !place.is_dir() {
            // A bind-mounted file cannot be replaced, and a rewind may have overwritten its
            // contents.
            let (bytes, found) = (fs::read(&own)?, fs::read(&place).ok());
            if found.as_ref() == Some(&bytes) { Ok(()) } else { fs::write(&place, bytes) }
        } else if entry.file_type()?.is_dir() {
            if place.is_symlink() || place.is_file() {
                remove(&place)?;
            }
            fs::create_dir_all(&place)
                .and_then(|()| remove_upstream_conf_files(&place, &own))
                .and_then(|()| put_into(&place, &own))
        } else {
            copy(&own, &place)
        };
        match done {
            // Another user's directory was left in place with its contents.
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
                tracing::warn!("could not restore {}, leaving it unchanged: {e}", place.display());
            }
            done => {
                done.map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", place.display())))?
            }
        }
    }
    Ok(())
}

/// Removes the `.conf` files that came from the upstream and that this node did not have.
fn remove_upstream_conf_files(directory: &Path, own: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let included = path.extension().is_some_and(|end| end == "conf");
        if included && !own.join(entry.file_name()).exists() {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Copies a file with its permissions, or a link as a link. If `from` does not exist, `to` is left
/// unchanged.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let found = match fs::symlink_metadata(from) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    if !found.is_symlink() && !found.is_file() {
        return Ok(());
    }
    // Read before removing anything.
    let bytes = if found.is_symlink() { vec![] } else { fs::read(from)? };
    remove(to)?;
    if found.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    fs::write(to, bytes)?;
    // A key owned by root may be group-readable, but one owned by the server's user may not
    // (PostgreSQL manual, "Secure TCP/IP Connections with SSL").
    let same = found.uid() == rustix::process::geteuid().as_raw();
    let mode = found.mode() & if same { 0o777 } else { 0o700 };
    fs::set_permissions(to, fs::Permissions::from_mode(mode | 0o400))?;
    fs::File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_rebuild_keeps_the_users_configuration() {
        let top = tempfile::tempdir().unwrap();
        let (data, state) = (top.path().join("data"), top.path().join("state"));
        fs::create_dir_all(&data).unwrap();
        fs::create_dir_all(&state).unwrap();
        fs::write(data.join("postgresql.conf"), "work_mem = '1MB'\n").unwrap();
        symlink("/etc/hba", data.join("pg_hba.conf")).unwrap();
        keep(&data, None, &state, false).unwrap();
        fs::write(data.join("postgresql.conf"), "work_mem = '7MB'\n").unwrap();
        keep(&data, None, &state, false).unwrap();
        for name in FILES {
            fs::remove_file(data.join(name)).ok();
            fs::write(data.join(name), "the upstream's\n").unwrap();
        }
        // The agent was killed and starts the rebuild again.
        keep(&data, None, &state, true).unwrap();
        put_back(&data, &state).unwrap();
        assert_eq!(fs::read_to_string(data.join("postgresql.conf")).unwrap(), "work_mem = '7MB'\n");
        assert_eq!(fs::read_link(data.join("pg_hba.conf")).unwrap(), Path::new("/etc/hba"));
        // The node had no pg_ident.conf of its own.
        assert_eq!(fs::read_to_string(data.join("pg_ident.conf")).unwrap(), "the upstream's\n");
        assert!(!directory(&state).exists());
    }

    #[test]
    fn files_named_in_the_configuration_belong_to_the_node() {
        let top = tempfile::tempdir().unwrap();
        let (data, etc) = (top.path().join("data"), top.path().join("etc"));
        let write = |name: &str, text: &str| {
            let path = data.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        fs::create_dir_all(&etc).unwrap();
        let main = etc.join("postgresql.conf");
        let text = "include_dir '../data/conf.d'\nSSL_CA_FILE = 'tls/ca.crt' # ours\n";
        fs::write(&main, text).unwrap();
        write("conf.d/10.conf", "include_if_exists = '../local.conf'\nwork_mem 4MB\n");
        write("local.conf", "ssl_key_file = '/etc/ssl/key'\nhba_file = 'pg_wal/hba'\n");
        write("pg_hba.conf", "local all,@people all trust\n");
        write("pg_wal/hba", "");
        write("tls/ca.crt", "own");
        write("tls/openssl.conf", "own");
        write("orders_data/1", "");
        symlink("/etc/linked", data.join("linked")).unwrap();
        write("linked.conf", "include_dir 'linked'\n");
        write("backup_label", "of the database");
        symlink(&etc, data.join("more.d")).unwrap();
        write(
            "pg_hba.conf",
            "local all,@people all trust\ninclude_if_exists 'not_here.conf'\ninclude_dir 'more.d'\n",
        );
        write("pg_ident.conf", "include_dir '.'\n");
        let found = own(&data.join("../data"), Some(&main));
        for name in ["conf.d", "conf.d/10.conf", "local.conf", "people", "tls/ca.crt", "server.key"]
        {
            assert!(found.contains(Path::new(name)), "{name}: {found:?}");
        }
        for name in ["pg_wal/hba", "orders_data", "etc", "backup_label"] {
            assert!(!found.contains(Path::new(name)), "{name}: {found:?}");
        }
        assert_eq!(truncate_at_symlink(&data, Path::new("linked/1.conf")), Path::new("linked"));
        keep(&data, Some(&main), top.path(), false).unwrap();
        fs::remove_dir_all(data.join("conf.d")).unwrap();
        write("conf.d/99.conf", "listen_addresses = 'the upstream'\n");
        write("tls/ca.crt", "the upstream's");
        write("not_here.conf", "host all all all trust");
        fs::remove_file(data.join("more.d")).unwrap();
        write("more.d/1.conf", "the upstream has a folder there");
        put_back(&data, top.path()).unwrap();
        assert_eq!(fs::read_to_string(data.join("tls/ca.crt")).unwrap(), "own");
        assert!(data.join("conf.d/10.conf").exists() && !data.join("conf.d/99.conf").exists());
        assert!(data.join("tls/openssl.conf").exists(), "nobody includes it");
        assert!(!data.join("not_here.conf").exists(), "it had none");
        assert_eq!(fs::read_link(data.join("more.d")).unwrap(), etc);
    }
}
