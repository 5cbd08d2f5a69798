//! The files in the agent's TLS directory: the servers' certificate, and the markers that require TLS.

use std::path::{Path, PathBuf};

use quorate_config::AgentConfig;
use quorate_config::agent::{PostgresConfig, TLS_DIRECTORY};

/// The node's certificate and key in one file, so that they change together.
pub const PAIR: &str = "server.pem";

pub const AUTHORITY: &str = "ca.pem";

pub fn directory(state_dir: &Path) -> PathBuf {
    state_dir.join(TLS_DIRECTORY)
}

/// A marker that cannot be read counts as set.
pub fn is_set(marker: &Path) -> bool {
    marker.try_exists().unwrap_or(true)
}

pub fn failed(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Writes a file that only this user reads. Returns whether it has changed.
pub fn write(path: &Path, contents: &[u8]) -> Result<bool, String> {
    std::fs::create_dir_all(path.with_file_name("")).map_err(failed(path))?;
    quorate_os::files::update(path, contents, 0o600).map_err(failed(path))
}

pub fn remove(marker: &Path) -> Result<(), String> {
    if is_set(marker) { std::fs::remove_file(marker).map_err(failed(marker)) } else { Ok(()) }
}

/// A certificate with its key, as one PEM file.
pub fn pair(cert: &Path, key: &Path) -> Result<Vec<u8>, String> {
    let read = |file| std::fs::read(file).map_err(failed(file));
    let pair = if cert == key { read(cert)? } else { [read(cert)?, read(key)?].join(&b'\n') };
    Ok(pair)
}

/// Whether the nodes' connections leave this machine.
pub fn is_remote(config: &AgentConfig) -> bool {
    config.cluster.nodes.iter().any(|node| {
        !node.hostname.parse::<quorate_wire::address::Address>().is_ok_and(|it| it.is_loopback())
    })
}

pub const POSTGRES_REQUIRED: &str = "postgres-required";

pub fn postgres_file(postgres: &PostgresConfig, name: &str) -> Option<PathBuf> {
    Some(postgres.tls_dir.as_ref()?.join(name))
}

pub fn postgres_requires_tls(postgres: &PostgresConfig) -> bool {
    postgres_file(postgres, POSTGRES_REQUIRED).is_some_and(|marker| is_set(&marker))
}
