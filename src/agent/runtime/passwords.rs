//! Keeps the copies of the passwords that come from a variable or a command up to date.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_config::AgentConfig;
use quorate_config::passwords::Password;
use quorate_config::redis::RedisConfig;
use quorate_config::secret::Secret;
use quorate_model::message::{Message, message};
use quorate_os::secrets::{self, CHECK_MAX};
use quorate_wire::redis::{Connection, Login};
use secrecy::{ExposeSecret as _, SecretString};
use tokio::sync::watch;

fn save(copy: &Path, value: &str) -> std::io::Result<()> {
    let directory = copy.parent().unwrap_or(copy);
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    quorate_os::write_prepared(copy, value.as_bytes(), 0o600, |_| Ok(()))
}

fn saved(password: &Password) -> Option<String> {
    std::fs::read_to_string(&password.copy).ok()
}

/// The server outlasts the agent, which would be locked out after a restart.
async fn check_accepted(server: &RedisConfig, password: &SecretString) -> Result<(), Message> {
    let login = Login { user: server.user.clone(), password: Some(password.clone()), tls: None };
    let ping =
        async { Connection::unix(&server.socket, &login).await?.call::<()>(&["PING"]).await };
    ping.await.map_err(|error| {
        message!("the password redis has changed, but the server does not accept it ({error})")
            .hint(
                "add it \
             on every server (docs/start/redis.md)",
            )
    })
}

async fn refresh(
    password: &Password,
    redis: Option<&RedisConfig>,
    limit: Duration,
) -> Result<(), Message> {
    let Password { name, source, copy, .. } = password;
    let value = secrets::read_within(source, limit).await;
    let value = value.map_err(|why| format!("cannot read the password {name}: {why}"))?;
    let text = password.written(value.expose_secret());
    if saved(password).as_ref() == Some(&text) {
        return Ok(());
    }
    if let Some(server) =
        redis.filter(|own| own.password_file.as_ref() == Some(copy) && copy.exists())
    {
        check_accepted(server, &value).await?;
    }
    save(copy, &text).map_err(|error| message!("cannot write {}: {error}", copy.display()))
}

/// Waits for a command only if the agent cannot start without its password, and has no copy yet.
pub(super) async fn prepare(config: &AgentConfig, limit: Duration) -> Result<(), String> {
    for file in
        std::fs::read_dir(config.state_dir.join("passwords")).into_iter().flatten().flatten()
    {
        if config.passwords.iter().all(|password| password.copy != file.path()) {
            let _ = std::fs::remove_file(file.path());
        }
    }
    for password in &config.passwords {
        if password.is_read_at_start && !password.copy.exists() {
            refresh(password, None, limit).await?;
        } else if !matches!(password.source, Secret::Command(..)) {
            // The first check reports a failure.
            let _ = refresh(password, config.redis.as_ref(), CHECK_MAX).await;
        }
    }
    Ok(())
}

/// Call it once the copies have been read for the start.
pub(super) fn watch(config: &AgentConfig) -> watch::Receiver<Vec<Message>> {
    let all =
        Vec::from_iter(config.passwords.iter().map(|password| (password.clone(), saved(password))));
    if all.is_empty() {
        return watch::channel(vec![]).1;
    }
    let redis = config.redis.clone();
    secrets::watch(async move || {
        let check = async |(password, in_use): &(Password, Option<String>)| {
            let failure = refresh(password, redis.as_ref(), CHECK_MAX).await.err();
            let is_stale = password.is_read_at_start && saved(password) != *in_use;
            failure.or(is_stale.then(|| {
                message!("the password {} has changed", password.name).hint("restart the agent")
            }))
        };
        join_all(all.iter().map(check)).await.into_iter().flatten().collect()
    })
}
