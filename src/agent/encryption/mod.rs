//! TLS between the servers, for `replication_tls: true`.
//!
//! A node first has its server offer TLS. It then tests each peer, and only afterwards requires TLS, which a marker
//! file records. A new node requires it from the start, if nothing of the owner's can prevent that. A failed
//! connection never removes a marker, so an attacker cannot bring a plain stream back.

pub(super) mod authorities;
pub(crate) mod postgres;
pub(crate) mod redis;
mod trust;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::fencing::managed_server::has_ever_run;
use crate::config::AgentConfig;
use crate::config::agent::TLS_DIRECTORY;
use crate::config::hba::PEER_USER;
use crate::model::encryption::Encryption;
use crate::model::message::Message;
use crate::os;
use crate::setup::files;
use crate::wire::tls::Credentials;

const INTERVAL: Duration = Duration::from_secs(5);
/// The interval of the first tests, which usually wait only for the peers' agents.
const SOON: Duration = Duration::from_secs(1);
const SOON_MAX: u32 = 30;

/// The node's certificate and key in one file, so that they change together.
pub(crate) const PAIR: &str = "server.pem";
const AUTHORITY: &str = "ca.pem";

pub(crate) fn directory(state_dir: &Path) -> PathBuf {
    state_dir.join(TLS_DIRECTORY)
}

/// A marker that cannot be read counts as set.
fn is_set(marker: &Path) -> bool {
    marker.try_exists().unwrap_or(true)
}

fn failed(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Writes a file that only this user reads. Returns whether it has changed.
fn write(path: &Path, contents: &[u8]) -> Result<bool, String> {
    std::fs::create_dir_all(path.with_file_name("")).map_err(failed(path))?;
    files::update(path, contents, 0o600).map_err(failed(path))
}

fn remove(marker: &Path) -> Result<(), String> {
    if is_set(marker) { std::fs::remove_file(marker).map_err(failed(marker)) } else { Ok(()) }
}

/// A certificate with its key, as one PEM file.
pub(crate) fn pair(cert: &Path, key: &Path) -> Result<Vec<u8>, String> {
    let read = |file| std::fs::read(file).map_err(failed(file));
    let pair = if cert == key { read(cert)? } else { [read(cert)?, read(key)?].join(&b'\n') };
    Ok(pair)
}

/// Copies the files that the agent uses now. Returns whether they have changed.
fn copy_certificate(config: &AgentConfig) -> Result<bool, String> {
    let (tls, directory) = (config.tls.in_use(&config.state_dir), directory(&config.state_dir));
    if config.cluster.replication_tls != Some(true) && !directory.join(PAIR).exists() {
        return Ok(false);
    }
    // An operator may be replacing the two files, and a server does not start with half of that.
    crate::wire::outbound::tls_as(Some((&tls.cert, &tls.key)), Some(&tls.ca), true)?;
    let authority = std::fs::read(&tls.ca).map_err(failed(&tls.ca))?;
    Ok(write(&directory.join(AUTHORITY), &authority)?
        | write(&directory.join(PAIR), &pair(&tls.cert, &tls.key)?)?)
}

/// Runs before any server starts.
pub(super) fn prepare(config: &AgentConfig) -> Result<(), String> {
    if let Err(why) = copy_certificate(config) {
        tracing::warn!("cannot give the certificate to the server: {why}");
    }
    let directory = directory(&config.state_dir);
    if config.cluster.replication_tls != Some(true) || has_ever_run(&config.state_dir) {
        return Ok(());
    }
    // Another role may have an MD5 password, or a rule that asks for none.
    if config.postgres.as_ref().is_some_and(|own| own.peer_user() == PEER_USER && own.manage_pg_hba)
    {
        write(&directory.join(postgres::REQUIRED), b"")?;
    }
    if config.redis.as_ref().is_some_and(|own| own.tls.is_none()) {
        write(&directory.join(redis::REQUIRED), redis::IF_SUPPORTED)?;
    }
    Ok(())
}

/// Whether the nodes' connections leave this machine.
pub(super) fn is_remote(config: &AgentConfig) -> bool {
    config.cluster.nodes.iter().any(|node| {
        !node.hostname.parse::<crate::setup::deployment::Address>().is_ok_and(|it| it.is_loopback())
    })
}

/// Which servers have yet to load the certificate.
struct Reloads {
    postgres: bool,
    redis: bool,
}

async fn step(config: &AgentConfig, reloads: &mut Reloads) -> Result<Option<Encryption>, Message> {
    let directory = directory(&config.state_dir);
    if copy_certificate(config)? {
        *reloads = Reloads { postgres: true, redis: true };
    }
    let is_wanted = config.cluster.replication_tls == Some(true);
    if !is_wanted {
        [postgres::REQUIRED, redis::REQUIRED]
            .iter()
            .try_for_each(|it| remove(&directory.join(it)))?;
    }
    // A server that waits for its adoption is only observed.
    if !has_ever_run(&config.state_dir) {
        return Ok(None);
    }
    let plain_redis = config.redis.as_ref().filter(|own| own.tls.is_none());
    let of_postgres = match config.postgres.as_ref().filter(|_| config.resource.has_postgres()) {
        Some(own) => postgres::advance(config, own, &mut reloads.postgres).await,
        None => Ok(()),
    };
    let of_redis = match plain_redis.filter(|_| is_wanted) {
        Some(own) => redis::advance(config, own, &mut reloads.redis).await.map_err(Message::from),
        None => Ok(()),
    };
    Ok(match config.cluster.replication_tls {
        Some(true) => of_postgres.and(of_redis).map(|()| Some(Encryption::Required))?,
        None if is_remote(config) => {
            Some(Encryption::Undecided { has_plain_redis: plain_redis.is_some() })
        }
        _ => None,
    })
}

pub(super) fn start(
    mut running: watch::Receiver<Arc<AgentConfig>>,
    credentials: Credentials,
) -> std::io::Result<watch::Receiver<Option<Encryption>>> {
    let (state, reported) = watch::channel(None);
    os::on_own_thread("encryption", async move || {
        // An earlier agent may have ended between a renewal and the reload.
        let mut reloads = Reloads { postgres: true, redis: true };
        let mut failures = 0;
        let mut collector = authorities::Collector::default();
        loop {
            let config = Arc::clone(&running.borrow_and_update());
            let found = step(&config, &mut reloads).await;
            failures = if found.is_err() { failures + 1 } else { 0 };
            let found = found.unwrap_or_else(|why| Some(Encryption::Blocked(why)));
            if state.send_replace(found.clone()) != found
                && let Some(Encryption::Blocked(why)) = found
            {
                tracing::warn!("TLS between the servers is not ready: {why}");
            }
            collector.collect(&config, &credentials).await;
            let pause = if (1..SOON_MAX).contains(&failures) { SOON } else { INTERVAL };
            tokio::select! {
                changed = running.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    })?;
    Ok(reported)
}
