//! The checks of a Redis that is to be adopted.

use quorate_config::AgentConfig;
use quorate_model::topology::Role;
use quorate_redis::unmanaged::PlainRedis;

use super::Preflight;

pub(super) async fn inspect(config: &AgentConfig, redis: &PlainRedis, found: &mut Preflight) {
    let status = match redis.status().await {
        Ok(status) => status,
        // Beside PostgreSQL, the agent starts a Redis that is not running.
        Err(why) if config.postgres.is_some() => return found.beware.push(why),
        Err(why) => {
            return found.missing.push(format!("{why}; the agent starts a stopped server itself"));
        }
    };
    let role = if status.info.is_primary() { "primary" } else { "standby" };
    if config.postgres.is_none() {
        found.server = role;
    }
    if status.info.is_primary() != (config.node.role == Role::Primary) {
        found.missing.push(format!(
            "Redis is a {role}, but cluster.yaml has role: {}",
            config.node.role.word()
        ));
    }
    for obstacle in status.obstacles {
        if !found.missing.iter().any(|reported| reported.ends_with(&obstacle)) {
            found.missing.push(obstacle);
        }
    }
    let replicas = status.info.replicas().into_iter().filter(|replica| replica.online);
    found
        .streams
        .extend(replicas.map(|replica| format!("Redis at {}:{}", replica.host, replica.port)));
    if !status.socket.is_empty() && std::path::Path::new(&status.socket) != redis.config.socket {
        found.beware.push(format!(
            "Redis will no longer listen at {}; hint: set redis.socket to that",
            status.socket
        ));
    }
    if status.info.is_primary() {
        let size = status.info.text("used_memory_human");
        found.beware.push(format!(
            "Redis is unavailable while it saves and loads its data ({size}), and forgets its \
             cached scripts"
        ));
    }
}
