//! A client for Redis servers and Sentinels, and the parsed output of `INFO`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_model::message::Message;
use quorate_os::tasks::{BoxFuture, boxed};
use redis::aio::MultiplexedConnection;
use redis::{ConnectionAddr, FromRedisValue, IntoConnectionInfo as _};
use secrecy::{ExposeSecret as _, SecretString};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

/// The default limit for connecting, and for each reply.
const REPLY_MAX: Duration = Duration::from_secs(1);

/// How to authenticate to a server.
#[derive(Clone, Debug, Default)]
pub struct Login {
    /// The ACL user; `None` for `default`.
    pub user: Option<String>,
    /// Its password; `None` if the server asks for none.
    pub password: Option<SecretString>,
    /// `None` for TCP without TLS.
    pub tls: Option<ClientTls>,
}

impl Login {
    fn settings(&self) -> redis::RedisConnectionInfo {
        let mut settings = redis::RedisConnectionInfo::default().set_skip_set_lib_name();
        if let Some(user) = &self.user {
            settings = settings.set_username(user);
        }
        if let Some(password) = &self.password {
            settings = settings.set_password(password.expose_secret());
        }
        settings
    }
}

/// The PEM files of a TLS client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTls {
    /// The CA certificate; `None` for those of the system.
    pub ca: Option<PathBuf>,
    /// The client's certificate and key, if the server asks for one.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// Why a command has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The server replied with this error, which starts with its code.
    #[error("{0}")]
    Refused(String),
    /// There was no reply, so the command may or may not have run.
    #[error("{0}")]
    Unreachable(String),
}

impl Error {
    /// Whether the server accepts no further connection.
    pub fn is_at_maxclients(&self) -> bool {
        matches!(self, Self::Refused(text) if text.contains("max number of clients"))
    }

    /// Whether the server replied with this error code.
    pub fn is(&self, code: &str) -> bool {
        matches!(self, Self::Refused(text) if text.split(' ').next() == Some(code))
    }
}

impl From<redis::RedisError> for Error {
    fn from(error: redis::RedisError) -> Self {
        // A pipeline has an error for each command that failed.
        match error.clone().into_server_errors().as_deref() {
            Some([(_, first), ..]) => {
                Self::Refused(format!("{} {}", first.code(), first.details().unwrap_or_default()))
            }
            _ if error.kind() == redis::ErrorKind::AuthenticationFailed => {
                quorate_os::secrets::note_refused_login();
                Self::Refused("WRONGPASS the user name or the password is wrong".into())
            }
            _ => Self::Unreachable(error.to_string()),
        }
    }
}

impl From<Error> for Message {
    fn from(error: Error) -> Self {
        error.to_string().into()
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

/// One connection. Clones share it.
#[derive(Clone, Debug)]
pub struct Connection(MultiplexedConnection);

/// Splits `host:port`. An IPv6 address may be in brackets.
pub fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_start_matches('[').trim_end_matches(']'), port.parse().ok()?))
}

impl Connection {
    /// Connects to `host:port`.
    ///
    /// # Errors
    /// If the server is unreachable or refuses the login.
    pub async fn tcp(address: &str, login: &Login) -> Result<Self, Error> {
        let invalid = || Error::Unreachable(format!("{address:?} is not host:port"));
        let (host, port) = host_and_port(address).ok_or_else(invalid)?;
        let host = host.to_owned();
        let address = match login.tls {
            Some(_) => ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None },
            None => ConnectionAddr::Tcp(host, port),
        };
        Self::open(address, login, login.tls.as_ref(), REPLY_MAX).await
    }

    /// Connects with the caller's own TLS.
    pub fn with_tls<'a>(
        (host, port): (&'a str, u16),
        login: &'a Login,
        tls: ClientConfig,
    ) -> BoxFuture<'a, Result<Self, String>> {
        boxed(async move {
            let open = async {
                let tcp = tokio::net::TcpStream::connect((host, port)).await?;
                tcp.set_nodelay(true)?;
                let name = ServerName::try_from(host.to_owned())?;
                let stream = TlsConnector::from(Arc::new(tls)).connect(name, tcp).await?;
                let limits =
                    redis::AsyncConnectionConfig::new().set_response_timeout(Some(REPLY_MAX));
                let opened =
                    MultiplexedConnection::new_with_config(&login.settings(), stream, limits).await;
                let (connection, driver) = opened.map_err(Error::from)?;
                // It ends with the last clone of the connection.
                quorate_os::tasks::spawn(driver);
                Ok::<_, Box<dyn std::error::Error + Send + Sync>>(Self(connection))
            };
            let opened = tokio::time::timeout(REPLY_MAX, open).await.map_err(|_| "timed out")?;
            opened.map_err(|error| error.to_string())
        })
    }

    /// Connects to a Unix socket.
    ///
    /// # Errors
    /// As for [`Connection::tcp`].
    pub async fn unix(socket: &Path, login: &Login) -> Result<Self, Error> {
        let opened = async {
            let mut opened =
                Self::open(ConnectionAddr::Unix(socket.to_owned()), login, None, REPLY_MAX).await?;
            match opened.call::<()>(&["PING"]).await {
                Err(error @ Error::Unreachable(_)) => Err(error),
                // The server closes such a connection.
                Err(error) if error.is_at_maxclients() => Err(error),
                _ => Ok(opened),
            }
        };
        match opened.await {
            Err(error) => Err(rejection(socket).await.unwrap_or(error)),
            opened => opened,
        }
    }

    /// Connects to a Unix socket, and waits this long for each reply.
    pub async fn patient(socket: &Path, login: &Login, limit: Duration) -> Result<Self, Error> {
        Self::open(ConnectionAddr::Unix(socket.to_owned()), login, None, limit).await
    }

    fn open<'a>(
        to: ConnectionAddr,
        login: &'a Login,
        tls: Option<&'a ClientTls>,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        boxed(async move {
            let settings = login.settings();
            let tcp = redis::io::tcp::TcpSettings::default().set_nodelay(true);
            let info =
                to.into_connection_info()?.set_redis_settings(settings).set_tcp_settings(tcp);
            let client = match tls {
                Some(tls) => redis::Client::build_with_tls(info, certificates(tls)?)?,
                None => redis::Client::open(info)?,
            };
            let limits = redis::AsyncConnectionConfig::new()
                .set_connection_timeout(Some(limit))
                .set_response_timeout(Some(limit));
            Ok(Self(client.get_multiplexed_async_connection_with_config(&limits).await?))
        })
    }

    /// Runs one command.
    ///
    /// # Errors
    /// The server's error, or that it did not reply within [`REPLY_MAX`].
    pub async fn call<T: FromRedisValue>(&mut self, words: &[&str]) -> Result<T, Error> {
        Ok(redis::Cmd::new().arg(words).query_async(&mut self.0).await?)
    }

    /// Sends several commands at once, and returns their replies.
    ///
    /// # Errors
    /// As for [`Connection::call`], for the first command that fails.
    pub async fn pipeline<T: FromRedisValue>(&mut self, commands: &[&[&str]]) -> Result<T, Error> {
        let mut pipeline = redis::pipe();
        for words in commands {
            pipeline.add_command(redis::Cmd::new()).arg(words);
        }
        Ok(pipeline.query_async(&mut self.0).await?)
    }

    /// Runs `INFO`.
    ///
    /// # Errors
    /// As for [`Connection::call`].
    pub async fn info(&mut self) -> Result<Info, Error> {
        Ok(Info::parse(&self.call::<String>(&["INFO"]).await?))
    }
}

/// The error that the server sends to a new connection before any command, as it does at `maxclients`.
/// The client library takes that for a wrong password or a lost connection.
async fn rejection(socket: &Path) -> Option<Error> {
    use tokio::io::AsyncReadExt as _;
    let mut stream = tokio::net::UnixStream::connect(socket).await.ok()?;
    let mut line = [0; 256];
    let read = tokio::time::timeout(Duration::from_millis(100), stream.read(&mut line)).await;
    let text = String::from_utf8_lossy(&line[..read.ok()?.ok()?]);
    Some(Error::Refused(text.strip_prefix('-')?.trim().to_owned()))
}

fn certificates(tls: &ClientTls) -> Result<redis::TlsCertificates, Error> {
    let read = |path: &PathBuf| {
        std::fs::read(path)
            .map_err(|e| Error::Unreachable(format!("cannot read {}: {e}", path.display())))
    };
    let identity = |(cert, key): &(PathBuf, PathBuf)| {
        Ok::<_, Error>(redis::ClientTlsConfig { client_cert: read(cert)?, client_key: read(key)? })
    };
    Ok(redis::TlsCertificates {
        client_tls: tls.identity.as_ref().map(identity).transpose()?,
        root_cert: tls.ca.as_ref().map(read).transpose()?,
    })
}

/// The output of `INFO`.
#[derive(Clone, Debug, Default)]
pub struct Info(BTreeMap<String, String>);

/// A replica as its primary lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The host that it announces.
    pub host: String,
    /// The port that it announces.
    pub port: u16,
    /// Its initial synchronisation is complete.
    pub online: bool,
    /// The offset in its last acknowledgement, which is up to a second old.
    pub offset: u64,
    /// The seconds since that acknowledgement.
    pub silence_s: u64,
}

/// A value in a list such as `keys=3,expires=0`.
fn field<'a>(list: &'a str, name: &str) -> Option<&'a str> {
    list.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

impl Info {
    /// Reads the `name:value` lines.
    pub fn parse(text: &str) -> Self {
        let pairs = text.lines().filter_map(|line| line.split_once(':'));
        Self(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// A value; empty if the server has none of that name.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// A number; `None` if it is missing or negative.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }

    /// How often the server has replied with each error code.
    pub fn errors(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix("errorstat_")?, field(value, "count")?.parse().ok()?))
        })
    }

    /// Each command's calls and microseconds, from `INFO commandstats`.
    pub fn commands(&self) -> impl Iterator<Item = (&str, u64, u64)> {
        self.0.iter().filter_map(|(name, value)| {
            let number = |name| field(value, name)?.parse().ok();
            Some((name.strip_prefix("cmdstat_")?, number("calls")?, number("usec")?))
        })
    }

    /// The server's version, as its own project counts.
    pub fn version(&self) -> &str {
        self.0.get("valkey_version").map_or(self.text("redis_version"), String::as_str)
    }

    /// Identifies this run of the server's process.
    pub fn run_id(&self) -> &str {
        self.text("run_id")
    }

    /// Identifies the history of its data.
    pub fn replid(&self) -> &str {
        self.text("master_replid")
    }

    /// How many bytes of that history it has applied.
    pub fn offset(&self) -> u64 {
        self.number("master_repl_offset").unwrap_or(0)
    }

    /// Whether it is a primary.
    pub fn is_primary(&self) -> bool {
        self.text("role") == "master"
    }

    /// The host and port that it replicates from; `None` on a primary.
    pub fn upstream(&self) -> Option<(&str, u16)> {
        Some((self.text("master_host"), self.text("master_port").parse().ok()?))
    }

    /// Whether it is connected to its upstream, and past the initial synchronisation.
    pub fn is_linked(&self) -> bool {
        self.text("master_link_status") == "up"
    }

    /// Whether it is reading a snapshot, from disk or from its upstream.
    pub fn is_loading(&self) -> bool {
        self.text("loading") == "1" || self.text("async_loading") == "1"
    }

    /// Whether a full synchronisation is in progress.
    pub fn is_syncing(&self) -> bool {
        self.text("master_sync_in_progress") == "1"
    }

    fn numbered(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let is_numbered =
            move |name: &str| name.strip_prefix(prefix).is_some_and(|n| n.parse::<u32>().is_ok());
        self.0.iter().filter(move |(name, _)| is_numbered(name)).map(|(_, value)| value.as_str())
    }

    /// The number of keys in all databases.
    pub fn keys(&self) -> u64 {
        self.numbered("db").filter_map(|list| field(list, "keys")?.parse::<u64>().ok()).sum()
    }

    /// The number of those that have an expiry.
    pub fn expiring_keys(&self) -> u64 {
        self.numbered("db").filter_map(|list| field(list, "expires")?.parse::<u64>().ok()).sum()
    }

    /// The memory that counts against `maxmemory`.
    pub fn counted_memory(&self) -> Option<u64> {
        let exempt = self.number("mem_not_counted_for_evict").unwrap_or(0);
        Some(self.number("used_memory")?.saturating_sub(exempt))
    }

    /// How much of `maxmemory` a primary has used, in percent; `None` if it has no limit or can evict.
    pub fn fullness(&self) -> Option<u64> {
        let limit = self.number("maxmemory").filter(|limit| *limit > 0 && self.is_primary())?;
        let evicts = quorate_model::vitals::can_evict(
            self.text("maxmemory_policy"),
            self.keys(),
            self.expiring_keys(),
        );
        self.counted_memory()
            .filter(|_| !evicts)
            .map(|used| quorate_model::vitals::percent(used, limit))
    }

    /// The replicas that are connected to it.
    pub fn replicas(&self) -> Vec<Replica> {
        let replica = |list| {
            Some(Replica {
                host: field(list, "ip")?.to_owned(),
                port: field(list, "port")?.parse().ok()?,
                online: field(list, "state")? == "online",
                offset: field(list, "offset")?.parse().ok()?,
                silence_s: field(list, "lag").and_then(|lag| lag.parse().ok()).unwrap_or(0),
            })
        };
        self.numbered("slave").filter_map(replica).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_gives_keys_and_replicas() {
        let info = Info::parse(
            "# Replication\r\nrole:master\r\nslave_priority:100\r\n\
             slave0:ip=::1,port=6380,state=online,offset=42,lag=0\r\n\
             slave1:ip=b,port=6381,state=wait_bgsave,offset=0,lag=0\r\nmaster_repl_offset:56\r\n\
             db0:keys=3,expires=1,avg_ttl=9\r\ndb11:keys=4,expires=0,avg_ttl=0\r\n",
        );
        assert_eq!(
            (info.is_primary(), info.offset(), info.keys(), info.upstream()),
            (true, 56, 7, None)
        );
        let replicas = info.replicas();
        assert_eq!(
            replicas[0],
            Replica { host: "::1".into(), port: 6380, online: true, offset: 42, silence_s: 0 }
        );
        assert_eq!((replicas.len(), replicas[1].online), (2, false));
    }
}
