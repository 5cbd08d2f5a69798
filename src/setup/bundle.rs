//! What a node's directory has for `quorate install`, beside the agent's own files.

use std::path::{Path, PathBuf};

use super::{Deployment, FileSet, SetupError};
use crate::model::conf::text_of;

/// The role for connections between the servers.
pub(crate) const PEER_USER: &str = "quorate_replication";
pub(crate) const PEER_PASSFILE: &str = "agent/replication.pgpass";
pub(crate) const ROUTE_PASSWORD: &str = "agent/route.password";
/// The configuration of an existing server, as far as a clone would not bring it along.
pub(crate) const SERVER: &str = "server";
pub(crate) const POSTGRES: &str = "server/postgresql";
pub(crate) const REDIS: &str = "server/redis.conf";
const DEPTH_MAX: usize = 3;

/// The regular files below a directory, relative to it and in order. Links are left out.
pub(crate) fn files_below(root: &Path) -> Vec<PathBuf> {
    let (mut found, mut directories) = (vec![], vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in root.join(&directory).read_dir().into_iter().flatten().flatten() {
            let path = directory.join(entry.file_name());
            match entry.file_type() {
                Ok(kind) if kind.is_file() => found.push(path),
                Ok(kind) if kind.is_dir() && path.iter().count() < DEPTH_MAX => {
                    directories.push(path)
                }
                _ => {}
            }
        }
    }
    found.sort();
    found
}

/// A file in any encoding.
pub(crate) fn read(path: &Path) -> Result<String, SetupError> {
    let bytes = std::fs::read(path)
        .map_err(|why| SetupError::file(path, format!("cannot be read: {why}")))?;
    Ok(text_of(&bytes))
}

/// The files of this host's servers, by their names in a node's directory.
pub(crate) fn server_files(
    postgres: Option<&Path>,
    redis: Option<&Path>,
) -> Vec<(PathBuf, String)> {
    let mut found = Vec::from_iter(redis.map(|file| (PathBuf::from(REDIS), file.to_owned())));
    // Only in Debian's layout is it certain that the directory is this server's alone.
    if let Some(directory) =
        postgres.and_then(Path::parent).filter(|own| own.join("start.conf").exists())
    {
        let is_read = |name: &PathBuf| {
            name.extension().is_some_and(|end| end == "conf") && name != "start.conf"
                || name == "environment"
        };
        let names = files_below(directory).into_iter().filter(is_read);
        found.extend(names.map(|name| (Path::new(POSTGRES).join(&name), directory.join(name))));
    }
    let read = |(name, file): (PathBuf, PathBuf)| {
        let text = super::files::as_owner_of(&file, || Ok(text_of(&std::fs::read(&file)?)));
        let text = text.inspect_err(|why| {
            crate::config::Problem::file(&file, format!("is not copied: {why}")).warn()
        });
        Some((name, text.ok()?))
    };
    found.into_iter().filter_map(read).collect()
}

fn password() -> Result<String, SetupError> {
    let mut bytes = [0; 24];
    getrandom::fill(&mut bytes)
        .map_err(|why| SetupError::Invalid(format!("cannot generate a password: {why}")))?;
    Ok(hex::encode(bytes))
}

/// Adds the generated passwords, and the configuration of the servers on this host.
pub(super) fn add(deployment: &Deployment, files: &mut FileSet) -> Result<(), SetupError> {
    let Some(first) = deployment.nodes.first().filter(|_| !deployment.is_local()) else {
        return Ok(());
    };
    let postgres = first.server.as_ref().and_then(|server| server.config_file.as_deref());
    let redis = deployment.layout.node(&first.name).redis.and_then(|server| server.config_file);
    let (copies, peer, route) =
        (server_files(postgres, redis.as_deref()), password()?, password()?);
    for (node, directory) in deployment.nodes.iter().zip(deployment.node_directories()) {
        if first.server.is_some() {
            files.add_secret(directory.join(ROUTE_PASSWORD), format!("{route}\n"));
        }
        if node.server.is_some() && deployment.passfile.is_none() {
            files.add_secret(directory.join(PEER_PASSFILE), format!("*:*:*:{PEER_USER}:{peer}\n"));
        }
        for (name, text) in copies.iter().filter(|_| deployment.has_data(node)) {
            files.add_secret(directory.join(name), text);
        }
    }
    Ok(())
}
