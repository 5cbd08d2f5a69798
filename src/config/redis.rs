//! The `redis` and `sentinel` sections of `agent.yaml`.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::{TlsFiles, relative_to};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct RedisEntry {
    /// The directory of the server's RDB and AOF files. Use it for nothing else: fencing kills every
    /// process that runs in it. Required.
    data_dir: PathBuf,
    /// Your own `redis.conf`. The agent includes it and then [overrides](../start/redis.md#settings) what it
    /// manages. Default: none.
    config_file: Option<PathBuf>,
    /// Path of the server program. Default: `redis-server` or `valkey-server` on `PATH`.
    program: Option<PathBuf>,
    /// The Unix socket through which the agent connects. Default: `redis.sock` in `state_dir`.
    socket: Option<PathBuf>,
    /// The ACL user for the agent's connections and for replication. Default: `default`.
    user: Option<String>,
    /// A file that contains that user's password. Default: none.
    password_file: Option<PathBuf>,
    /// The server's TLS files. With them `redis_port` accepts only TLS, and replication uses it. The
    /// certificate must be valid for the node's `hostname`, and as a client certificate. Default:
    /// no TLS.
    tls: Option<TlsFiles>,
}

/// A Redis or Valkey server.
#[derive(Clone, Debug)]
pub struct RedisConfig {
    /// The directory of its RDB and AOF files.
    pub data_dir: PathBuf,
    /// The user's `redis.conf`, if any.
    pub config_file: Option<PathBuf>,
    /// The server program; `None` to search for it.
    pub program: Option<PathBuf>,
    /// Its Unix socket.
    pub socket: PathBuf,
    /// Its TCP port.
    pub port: u16,
    /// The ACL user; `None` for `default`.
    pub user: Option<String>,
    /// The file with that user's password, if it has one.
    pub password_file: Option<PathBuf>,
    /// `None` without TLS.
    pub tls: Option<TlsFiles>,
}

impl RedisEntry {
    pub(super) fn resolve(self, file: &Path, state_dir: &Path, port: u16) -> RedisConfig {
        let whole = |path: Option<PathBuf>| path.map(|path| relative_to(file, &path));
        RedisConfig {
            data_dir: relative_to(file, &self.data_dir),
            config_file: whole(self.config_file),
            program: whole(self.program),
            socket: whole(self.socket).unwrap_or_else(|| state_dir.join("redis.sock")),
            port,
            user: self.user,
            password_file: whole(self.password_file),
            tls: self.tls.map(|tls| tls.relative_to(file)),
        }
    }
}

/// The endpoint at which an agent answers Sentinel clients.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SentinelConfig {
    /// The `host:port` to listen on, such as `0.0.0.0:26379`. Required.
    #[serde(deserialize_with = "crate::names::listen")]
    pub listen: String,
    /// The master name that clients ask for. Default: the `cluster_id`.
    pub name: Option<String>,
    /// A file that contains the password that clients must send. Default: none.
    pub password_file: Option<PathBuf>,
    /// With these files the endpoint accepts only TLS. Clients need no certificate. Default: no TLS.
    pub tls: Option<TlsFiles>,
}

impl SentinelConfig {
    pub(super) fn resolve(self, file: &Path) -> Self {
        Self {
            password_file: self.password_file.map(|path| relative_to(file, &path)),
            tls: self.tls.map(|tls| tls.relative_to(file)),
            ..self
        }
    }
}
