//! Watches the Redis users of the other nodes, on a thread of its own. `config::redis_user_edits` decides what a
//! primary's edit changes here.

use std::sync::Arc;
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_config::redis::RedisConfig;
use quorate_config::redis_user_edits::Edits;
use quorate_fencing::managed_server::has_ever_run;
use quorate_model::Digest;
use quorate_model::digest::digest_of;
use quorate_os as os;
use quorate_redis::login;
use quorate_wire::access_rules::REDIS_KIND;
use quorate_wire::redis::Connection;
use quorate_wire::tls::Credentials;
use tokio::sync::watch;

use super::hba_edits::Watcher;

const INTERVAL: Duration = Duration::from_secs(5);
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
const FILE: &str = "redis-user-edits.json";

/// The server's run ID and its users. `None` if it does not answer, or forbids the command.
async fn read(redis: &RedisConfig) -> Option<(Connection, Vec<String>)> {
    let read = async {
        let mut server = Connection::unix(&redis.socket, &login(redis).ok()?).await.ok()?;
        let mut lines = vec![server.info().await.ok()?.run_id().to_owned()];
        lines.extend(server.call::<Vec<String>>(&["ACL", "LIST"]).await.ok()?);
        Some((server, lines))
    };
    tokio::time::timeout(ANSWERED_WITHIN, read).await.ok()?
}

/// For a peer: the local users, unless they are the `known` ones.
pub(super) async fn listed(redis: &RedisConfig, known: &Digest) -> Option<Vec<String>> {
    let (_, lines) = read(redis).await?;
    (digest_of(&Some(&lines)) != *known).then_some(lines)
}

async fn repeat_edits(config: &AgentConfig, peers: &mut Watcher) -> Result<(), String> {
    // A server that waits for its adoption is only observed.
    let Some(redis) = config.redis.as_ref().filter(|_| has_ever_run(&config.state_dir)) else {
        return Ok(());
    };
    let now = peers.ask().await;
    let Some((mut server, own)) = read(redis).await else { return Ok(()) };
    let file = config.state_dir.join(FILE);
    let saved: Edits =
        serde_json::from_slice(&std::fs::read(&file).unwrap_or_default()).unwrap_or_default();
    let mut edits = saved.clone();
    let of_primaries = peers.edits(&now).map(|(_, before, after)| (before, after));
    for words in edits.commands(&own, of_primaries, redis.user.as_deref().unwrap_or("default")) {
        let words = Vec::from_iter(words.iter().map(String::as_str));
        // The rest of the command has the passwords' hashes.
        let command = words[..3].join(" ");
        let done = tokio::time::timeout(ANSWERED_WITHIN, server.call::<()>(&words)).await;
        if !matches!(done, Ok(Ok(()))) {
            return Err(format!("{command} has failed"));
        }
        tracing::info!("repeated an edit of the primary's users: {command}");
    }
    if edits != saved {
        let text = serde_json::to_vec(&edits).unwrap_or_default();
        os::write_prepared(&file, &text, 0o600, |_| Ok(()))
            .map_err(|error| format!("{}: {error}", file.display()))?;
    }
    peers.save(now);
    Ok(())
}

pub(super) fn start(
    mut running: watch::Receiver<Arc<AgentConfig>>,
    credentials: Credentials,
) -> std::io::Result<()> {
    if running.borrow().redis.is_none() {
        return Ok(());
    }
    os::on_own_thread("redis-users", async move || {
        let mut peers = Watcher::new(&running.borrow(), &credentials, REDIS_KIND);
        let mut failure = None;
        loop {
            let config = Arc::clone(&running.borrow_and_update());
            // The plane's comparison of the users names what is left.
            let found = repeat_edits(&config, &mut peers).await.err();
            if let Some(why) = found.as_ref().filter(|_| found != failure) {
                tracing::warn!("cannot repeat an edit of the primary's users: {why}");
            }
            failure = found;
            tokio::select! {
                changed = running.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    })?;
    Ok(())
}
