//! What a node's directory has for `quorate install`, beside the agent's own files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_config::agent::is_tls_file;
use quorate_config::hba::PEER_USER;
use quorate_os::files::DEPTH_MAX;

use crate::{Deployment, FileSet, SetupError};

pub const PEER_PASSFILE: &str = "agent/replication.pgpass";
pub const ROUTE_PASSWORD: &str = "agent/route.password";
pub const POOLER_PASSWORD: &str = "agent/pooler.password";
/// The configuration of an existing server, as far as a clone would not bring it along.
pub const SERVER: &str = "server";
pub const POSTGRES: &str = "server/postgresql";
/// What the first primary restores, and the `pgbackrest.conf` of that repository.
pub const ORIGIN: &str = "server/from-backup.json";
pub const ORIGIN_CONFIG: &str = "server/from-backup.conf";
pub const REDIS: &str = "server/redis.conf";

/// A file in any encoding.
pub fn read(path: &Path) -> Result<Vec<u8>, SetupError> {
    std::fs::read(path).map_err(|why| SetupError::file(path, format!("cannot be read: {why}")))
}

/// The files that a configuration file of PostgreSQL makes the server read.
fn included(file: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = vec![];
    for line in text.lines().filter_map(|line| line.split('#').next()) {
        let words = shell_words::split(&line.replace(['=', ','], " ")).unwrap_or_default();
        let lists = words.iter().filter_map(|word| word.strip_prefix('@'));
        match words.as_slice() {
            [key, name] if key == "include_dir" => {
                let inside = file.with_file_name(name).read_dir().into_iter().flatten().flatten();
                found.extend(
                    inside
                        .map(|entry| entry.path())
                        .filter(|path| path.extension().is_some_and(|end| end == "conf")),
                );
            }
            [key, name]
                if ["include", "include_if_exists", "hba_file", "ident_file"].contains(&&**key) =>
            {
                found.push(file.with_file_name(name));
            }
            _ => found.extend(lists.map(|name| file.with_file_name(name))),
        }
    }
    found
}

/// The files of this host's servers, by their names in a node's directory. Warns of each that is left out.
pub(crate) fn server_files(
    postgres: Option<&Path>,
    redis: Option<&Path>,
) -> Vec<(PathBuf, Vec<u8>)> {
    let warn = |file: &Path, why: &dyn std::fmt::Display| {
        quorate_config::Problem::file(
            file,
            format!("is not copied: {why}. Hint: provide it on the new hosts"),
        )
        .warn();
    };
    let read = |file: &Path| {
        let bytes = quorate_os::files::as_owner_of(file, || std::fs::read(file));
        bytes.inspect_err(|why| warn(file, why)).ok()
    };
    let mut found = Vec::from_iter(redis.and_then(read).map(|text| (PathBuf::from(REDIS), text)));
    // Only in Debian's layout is it certain that the directory is this server's alone.
    let Some(directory) =
        postgres.and_then(Path::parent).filter(|own| own.join("start.conf").exists())
    else {
        return found;
    };
    let mut pending =
        Vec::from_iter(["pg_ctl.conf", "environment"].map(|name| directory.join(name)));
    pending.extend(postgres.map(Path::to_owned));
    let mut seen = BTreeSet::new();
    let fits =
        |name: &&Path| name.iter().count() <= DEPTH_MAX && name.iter().all(|part| part != "..");
    while let Some(file) = pending.pop() {
        if !file.is_file() || is_tls_file(&file) || !seen.insert(file.clone()) {
            continue;
        }
        let Some(name) = file.strip_prefix(directory).ok().filter(fits) else {
            warn(&file, &format!("it is not in {}", directory.display()));
            continue;
        };
        if let Some(text) = read(&file) {
            pending.extend(included(&file, &String::from_utf8_lossy(&text)));
            found.push((Path::new(POSTGRES).join(name), text));
        }
    }
    found
}

pub fn password() -> Result<String, SetupError> {
    let mut bytes = [0; 24];
    getrandom::fill(&mut bytes)
        .map_err(|why| SetupError::Invalid(format!("cannot generate a password: {why}")))?;
    Ok(hex::encode(bytes))
}

/// The contents of a [`PEER_PASSFILE`] with a new password.
pub fn new_passfile() -> Result<String, SetupError> {
    Ok(format!("*:*:*:{PEER_USER}:{}\n", password()?))
}

/// Adds the generated passwords, and the configuration of the servers on this host.
pub(super) fn add(deployment: &Deployment, files: &mut FileSet) -> Result<(), SetupError> {
    let Some(first) = deployment.nodes.first().filter(|_| !deployment.is_local()) else {
        return Ok(());
    };
    let postgres = first.server.as_ref().and_then(|server| server.config_file.as_deref());
    let redis = deployment.layout.node(&first.name).redis.and_then(|server| server.config_file);
    let copies =
        server_files(postgres.filter(|_| !deployment.layout.is_from_backup), redis.as_deref());
    let peer = new_passfile()?;
    let route = password()?;
    for (node, directory) in deployment.nodes.iter().zip(deployment.node_directories()) {
        if first.server.is_some() {
            files.add_secret(directory.join(ROUTE_PASSWORD), format!("{route}\n"));
        }
        if node.server.is_some() && deployment.passfile.is_none() {
            files.add_secret(directory.join(PEER_PASSFILE), &peer);
        }
        for (name, text) in copies.iter().filter(|_| deployment.has_data(node)) {
            files.add_secret(directory.join(name), text);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_and_included_files_are_copied() {
        let root = tempfile::tempdir().unwrap();
        let file = |name: &str| root.path().join("main").join(name);
        std::fs::create_dir_all(file("conf.d")).unwrap();
        let main = "include_dir = 'conf.d' # it's here\ninclude '../tuned'\nhba_file='pg_hba.conf'";
        for (name, text) in [
            ("start.conf", ""),
            ("postgresql.conf", main),
            ("pg_hba.conf", "host all app,@admins all md5 # @start.conf"),
            ("admins", "@admins"),
            ("../tuned", ""),
        ] {
            std::fs::write(file(name), text).unwrap();
        }
        std::os::unix::fs::symlink(file("../tuned"), file("conf.d/own.conf")).unwrap();
        let copied =
            server_files(Some(&file("postgresql.conf")), None).into_iter().map(|(name, _)| name);
        let expected = ["postgresql.conf", "pg_hba.conf", "admins", "conf.d/own.conf"];
        assert_eq!(Vec::from_iter(copied), expected.map(|name| Path::new(POSTGRES).join(name)));
    }
}
