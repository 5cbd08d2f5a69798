//! Connections to servers that are not part of quorate: client TLS, and PostgreSQL with a login.

use std::path::Path;
use std::sync::Arc;

use quorate_model::route::Login;
use quorate_os::tasks::{BoxFuture, boxed};
use secrecy::{ExposeSecret as _, SecretString};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_postgres::{NoTls, SimpleQueryMessage, SimpleQueryRow};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::credentials::{certificates, private_key};
use crate::trusted_file::TrustedFile;

/// The message with which a PostgreSQL client asks for TLS.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// How long a connection has to end in order. One that still waits for a reply is closed then.
const CLOSE_MAX: std::time::Duration = std::time::Duration::from_millis(100);

/// The innermost cause of an error, which is the informative one.
pub fn cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

/// Client TLS that trusts `ca`, or else the system's authorities. Without `encrypted` it trusts
/// nothing, so that a host with no CA certificates works.
///
/// # Errors
/// If the certificates cannot be read.
pub fn tls(ca: Option<&Path>, encrypted: bool) -> Result<ClientConfig, String> {
    tls_as(None, ca, encrypted)
}

/// Like [`tls`], with the paths of a client certificate and its key.
pub fn tls_as(
    client: Option<(&Path, &Path)>,
    ca: Option<&Path>,
    encrypted: bool,
) -> Result<ClientConfig, String> {
    use rustls_platform_verifier::BuilderVerifierExt as _;
    let provider = Arc::new(crate::tls::provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions().map_err(|e| cause(&e))?;
    let builder = match ca {
        Some(path) => {
            let verifier = Arc::new(TrustedFile::read(path, provider)?);
            builder.dangerous().with_custom_certificate_verifier(verifier)
        }
        None if encrypted => builder.with_platform_verifier().map_err(|e| cause(&e))?,
        None => builder.with_root_certificates(RootCertStore::empty()),
    };
    let Some((cert, key)) = client else { return Ok(builder.with_no_client_auth()) };
    let chain = certificates(cert);
    let key = private_key(key);
    let config = builder
        .with_client_auth_cert(chain.map_err(|e| e.to_string())?, key.map_err(|e| e.to_string())?);
    config.map_err(|error| format!("{}: {error}", cert.display()))
}

/// Reads a login's password file. May wait for the disk.
///
/// # Errors
/// If it is unreadable or empty.
pub fn password(login: &Login) -> Result<Option<SecretString>, String> {
    let read = |path: &Path| {
        let text = quorate_config::read_text(path).map_err(|problem| problem.to_string())?;
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(format!("{} is empty", path.display())),
            password => Ok(password.into()),
        }
    };
    login.password_file.as_deref().map(read).transpose()
}

/// A connection to PostgreSQL or PgBouncer. It has no time limits; dropping it closes it.
pub struct Postgres {
    client: tokio_postgres::Client,
    /// Whether the login's parameters would make libpq refuse it for `target_session_attrs=read-write`.
    is_read_only: bool,
    /// Dropped with the client, which tells the connection to end.
    _alive: oneshot::Sender<()>,
}

impl Postgres {
    /// Connects and logs in.
    ///
    /// # Errors
    /// The cause, with the server's address.
    pub async fn connect(login: &Login) -> Result<Self, String> {
        Self::connect_with(login, None).await
    }

    /// The same, with a password in place of the login's file.
    pub async fn connect_with(login: &Login, given: Option<SecretString>) -> Result<Self, String> {
        let Login { host, port, .. } = login;
        Self::open(login, given)
            .await
            .map_err(|why| format!("cannot connect to {host}:{port}: {why}"))
    }

    fn open(login: &Login, given: Option<SecretString>) -> BoxFuture<'_, Result<Self, String>> {
        boxed(async move {
            let mut config = tokio_postgres::Config::new();
            config.user(login.user.as_deref().unwrap_or("postgres")).application_name("quorate");
            config.dbname(login.database.as_deref().unwrap_or("postgres"));
            if let Some(password) = if given.is_some() { given } else { password(login)? } {
                config.password(password.expose_secret());
            }
            let mut tcp = TcpStream::connect((login.host.as_str(), login.port))
                .await
                .map_err(|e| cause(&e))?;
            tcp.set_nodelay(true).map_err(|e| cause(&e))?;
            let Some(ca) = &login.ca else { return Self::log_in(&config, tcp).await };
            tcp.write_all(&SSL_REQUEST).await.map_err(|e| cause(&e))?;
            if tcp.read_u8().await.map_err(|e| cause(&e))? != b'S' {
                return Err("the server does not offer TLS".into());
            }
            let name = ServerName::try_from(login.host.clone()).map_err(|e| cause(&e))?;
            let connector = TlsConnector::from(Arc::new(tls(Some(ca), true)?));
            Self::log_in(&config, connector.connect(name, tcp).await.map_err(|e| cause(&e))?).await
        })
    }

    async fn log_in(
        config: &tokio_postgres::Config,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Self, String> {
        let (client, connection) = config.connect_raw(stream, NoTls).await.map_err(|error| {
            // PgBouncer has no code of its own for a wrong password.
            if error
                .as_db_error()
                .is_some_and(|error| error.message().contains("authentication failed"))
            {
                quorate_os::secrets::note_refused_login();
            }
            cause(&error)
        })?;
        let is_on = |name| connection.parameter(name) == Some("on");
        let is_read_only = is_on("in_hot_standby") || is_on("default_transaction_read_only");
        let (_alive, dropped) = oneshot::channel();
        quorate_os::tasks::spawn(async move {
            let overdue = async {
                let _ = dropped.await;
                tokio::time::sleep(CLOSE_MAX).await;
            };
            tokio::select! {
                _ = connection => {}
                () = overdue => {}
            }
        });
        Ok(Self { client, is_read_only, _alive })
    }

    pub fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Runs statements with the simple query protocol, which every pooler supports.
    ///
    /// # Errors
    /// The server's message, or why the connection failed.
    pub async fn rows(&self, sql: &str) -> Result<Vec<SimpleQueryRow>, String> {
        let messages = self.client.simple_query(sql).await.map_err(|e| cause(&e))?;
        let row =
            |message| if let SimpleQueryMessage::Row(row) = message { Some(row) } else { None };
        Ok(messages.into_iter().filter_map(row).collect())
    }

    /// The first column of a query's first row; `None` if there is no row, or it is null. Further
    /// rows are not kept.
    ///
    /// # Errors
    /// As for [`Postgres::rows`].
    pub async fn first_value(self, sql: &str) -> Result<Option<String>, String> {
        use tokio_stream::StreamExt as _;
        let messages = self.client.simple_query_raw(sql).await.map_err(|e| cause(&e))?;
        let mut messages = std::pin::pin!(messages);
        let mut first = None;
        // The commit, which may still fail, comes after the rows.
        while let Some(message) = messages.next().await {
            if let SimpleQueryMessage::Row(row) = message.map_err(|e| cause(&e))? {
                first.get_or_insert_with(|| row.try_get(0).ok().flatten().map(str::to_owned));
            }
        }
        Ok(first.flatten())
    }
}
