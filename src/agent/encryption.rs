//! TLS between the servers, for `replication_tls: true`.
//!
//! A node first has its server offer TLS. It then tests each peer, and only afterwards requires TLS, which a marker
//! file records. A new node requires it from the start, if nothing of the owner's can prevent that. A failed
//! connection never removes a marker, so an attacker cannot bring a plain stream back.

use std::sync::Arc;
use std::time::Duration;

use quorate_adapter::tls::{
    self, AUTHORITY, PAIR, directory, failed, is_remote, pair, remove, write,
};
use quorate_config::AgentConfig;
use quorate_config::hba::PEER_USER;
use quorate_fencing::managed_server::has_ever_run;
use quorate_model::encryption::Encryption;
use quorate_model::message::Message;
use quorate_os as os;
use quorate_routing::authorities;
use quorate_wire::renewed::Renewable as _;
use quorate_wire::tls::Credentials;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(5);
/// The interval of the first tests, which usually wait only for the peers' agents.
const SOON: Duration = Duration::from_secs(1);
const SOON_MAX: u32 = 30;

/// Copies the files that the agent uses now. Returns whether they have changed.
fn copy_certificate(config: &AgentConfig) -> Result<bool, String> {
    let (tls, directory) = (config.tls.in_use(&config.state_dir), directory(&config.state_dir));
    if config.cluster.replication_tls != Some(true) && !directory.join(PAIR).exists() {
        return Ok(false);
    }
    // An operator may be replacing the two files, and a server does not start with half of that.
    quorate_wire::outbound::tls_as(Some((&tls.cert, &tls.key)), Some(&tls.ca), true)?;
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
        write(&directory.join(tls::POSTGRES_REQUIRED), b"")?;
    }
    if config.redis.as_ref().is_some_and(|own| own.tls.is_none()) {
        write(&directory.join(quorate_redis::tls::REQUIRED), quorate_redis::tls::IF_SUPPORTED)?;
    }
    Ok(())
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
        [tls::POSTGRES_REQUIRED, quorate_redis::tls::REQUIRED]
            .iter()
            .try_for_each(|it| remove(&directory.join(it)))?;
    }
    // A server that waits for its adoption is only observed.
    if !has_ever_run(&config.state_dir) {
        return Ok(None);
    }
    let plain_redis = config.redis.as_ref().filter(|own| own.tls.is_none());
    let of_postgres = match config.postgres.as_ref().filter(|_| config.resource.has_postgres()) {
        Some(own) => quorate_postgres::tls::advance(config, own, &mut reloads.postgres).await,
        None => Ok(()),
    };
    let of_redis = match plain_redis.filter(|_| is_wanted) {
        Some(own) => quorate_redis::tls::advance(config, own, &mut reloads.redis)
            .await
            .map_err(Message::from),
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
