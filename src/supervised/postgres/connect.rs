//! Logs in to one server, with libpq's defaults for the user, the password and TLS.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_config::conninfo::Conninfo;
use quorate_pgclient::remote::Remote;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::{CANNOT_CONNECT_NOW, QueryError};
use quorate_pgdata::passfile;
use quorate_wire::{libpq_tls, outbound};
use secrecy::ExposeSecret as _;
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres_rustls::MakeRustlsConnect;

const CONNECT_MAX: Duration = Duration::from_secs(3);
/// The options that the driver understands as libpq does.
const OF_DRIVER: [&str; 5] =
    ["hostaddr", "options", "channel_binding", "sslnegotiation", "connect_timeout"];

/// Why a server gave no answer.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) cause: Cause,
    pub(super) why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Nothing listens there, or the server is starting or stopping.
    Down,
    /// It has no free connection.
    Full,
    NoPassword,
    WrongPassword,
    /// The server may be serving others.
    Other,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self { cause: Cause::Other, why }
    }
}

impl From<QueryError> for Failure {
    fn from(error: QueryError) -> Self {
        // Its own text has hints for an agent.
        let QueryError::Answered { code, message } = error else { return error.to_string().into() };
        let cause = match &*code {
            CANNOT_CONNECT_NOW => Cause::Down,
            code if code == SqlState::INVALID_PASSWORD.code() => Cause::WrongPassword,
            code if code == SqlState::TOO_MANY_CONNECTIONS.code() => Cause::Full,
            _ => Cause::Other,
        };
        Self { cause, why: message }
    }
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Self {
        use std::io::ErrorKind::{ConnectionRefused, NotFound};
        let source = std::error::Error::source(&error).and_then(|source| source.downcast_ref());
        let kind = source.map(std::io::Error::kind);
        let failure = Self::from(QueryError::from(error));
        match (kind, &*failure.why) {
            (Some(ConnectionRefused | NotFound), _) => Self { cause: Cause::Down, ..failure },
            // The driver has no type for it.
            (_, "password missing") => {
                Self { cause: Cause::NoPassword, why: "it needs a password".into() }
            }
            _ => failure,
        }
    }
}

/// One server, and how to log in to it. Its files are read at each attempt, so they can be replaced.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) options: Conninfo,
    pub(super) password_file: Option<PathBuf>,
}

impl Target {
    fn is_socket(&self) -> bool {
        self.options.host().starts_with('/')
    }

    pub(super) fn hostname(&self) -> &str {
        if self.is_socket() { "localhost" } else { self.options.host() }
    }

    pub(super) fn address(&self) -> String {
        match (self.hostname(), self.options.port()) {
            (host, port) if host.contains(':') => format!("[{host}]:{port}"),
            (host, port) => format!("{host}:{port}"),
        }
    }

    pub(super) fn user(&self) -> String {
        let own = || whoami::username().unwrap_or_default();
        self.options.get("user").map_or_else(own, Into::into)
    }

    /// The file that an option names, or else its default in the home directory if that exists.
    fn file(&self, option: &str, default: &str) -> Option<PathBuf> {
        let default = || Some(std::env::home_dir()?.join(default)).filter(|file| file.exists());
        self.options.get(option).map(PathBuf::from).or_else(default)
    }

    fn login(&self) -> Result<Config, Failure> {
        let options = &self.options;
        let mut config: Config = options.written(|key| OF_DRIVER.contains(&key)).parse()?;
        let user = self.user();
        let database = options.get("dbname").unwrap_or(&user);
        config.host(options.host()).port(options.port()).user(&user).dbname(database);
        config.application_name(options.get("application_name").unwrap_or("quorate"));
        let of_file = crate::password(self.password_file.as_ref())?;
        let given = options.get("password").or(of_file.as_ref().map(|own| own.expose_secret()));
        let listed = || {
            let file = self.file("passfile", ".pgpass")?;
            passfile::look_up(&file, Path::new(options.host()), options.port(), database, &user)
        };
        if let Some(password) = given.map(String::from).or_else(listed) {
            config.password(password);
        }
        Ok(config)
    }

    fn ssl_mode(&self) -> &str {
        let is_system = self.options.get("sslrootcert") == Some("system");
        let default = if is_system { "verify-full" } else { "prefer" };
        if self.is_socket() { "disable" } else { self.options.get("sslmode").unwrap_or(default) }
    }

    fn tls(&self) -> Result<MakeRustlsConnect, String> {
        let mode = self.ssl_mode();
        if mode == "disable" {
            return outbound::tls(None, false).map(MakeRustlsConnect::new);
        }
        let certificate = self.file("sslcert", ".postgresql/postgresql.crt");
        let key = self.file("sslkey", ".postgresql/postgresql.key");
        let client = match (&certificate, &key) {
            _ if self.options.get("sslcertmode") == Some("disable") => None,
            (Some(_), None) => return Err("sslcert needs sslkey".into()),
            _ => certificate.as_deref().zip(key.as_deref()),
        };
        let mut config = match self.file("sslrootcert", ".postgresql/root.crt").as_deref() {
            None if mode.starts_with("verify") => {
                return Err(format!("sslmode={mode} needs sslrootcert: a file, or \"system\""));
            }
            Some(_) if let Some(list) = self.file("sslcrl", ".postgresql/root.crl") => {
                return Err(format!("{} exists, but sslcrl is not supported", list.display()));
            }
            Some(roots) if roots == Path::new("system") => match mode {
                "verify-full" => outbound::tls_as(client, None, true)?,
                _ => return Err("sslrootcert=system needs sslmode=verify-full".into()),
            },
            roots => libpq_tls::config(client, roots, mode == "verify-full")?,
        };
        config.enable_sni = self.options.get("sslsni") != Some("0");
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(MakeRustlsConnect::new(config))
    }

    pub(super) async fn connect(&self) -> Result<Remote, Failure> {
        let login = self.login()?;
        let tls = self.tls()?;
        let (first, second) = match self.ssl_mode() {
            "disable" => (SslMode::Disable, None),
            "allow" => (SslMode::Disable, Some(SslMode::Require)),
            "prefer" => (SslMode::Prefer, Some(SslMode::Disable)),
            _ => (SslMode::Require, None),
        };
        let attempts = async {
            match (attempt(&login, first, &tls).await, second) {
                (Err(earlier), Some(second)) if earlier.cause == Cause::Other => {
                    let retried = attempt(&login, second, &tls).await;
                    retried
                        .map_err(|later| if later.cause == Cause::Other { earlier } else { later })
                }
                (result, _) => result,
            }
        };
        let limit = login.get_connect_timeout().copied().unwrap_or(CONNECT_MAX);
        let session = tokio::time::timeout(limit, attempts).await;
        let session = session.map_err(|_| format!("no response for {} s", limit.as_secs()))?;
        Ok(Remote::new(session.map_err(|failure| self.with_hint(failure))?)?)
    }

    fn with_hint(&self, mut failure: Failure) -> Failure {
        let is_open = |file: &PathBuf| file.metadata().is_ok_and(|own| own.mode() & 0o077 != 0);
        if failure.cause == Cause::NoPassword
            && let Some(file) = self.file("passfile", ".pgpass").filter(is_open)
        {
            failure.why += &format!(", and {} is ignored unless its mode is 0600", file.display());
        }
        failure
    }
}

async fn attempt(
    login: &Config,
    mode: SslMode,
    tls: &MakeRustlsConnect,
) -> Result<Session, Failure> {
    let (client, connection) = login.clone().ssl_mode(mode).connect(tls.clone()).await?;
    Ok(Session::over(client, connection).await?)
}
