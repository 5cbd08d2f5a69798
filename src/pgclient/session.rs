//! A database session that prepares each repeated query once, so the server does not parse and plan
//! it again.

use std::collections::HashMap;
use std::fmt::Display;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_config::agent::PostgresConfig;
use quorate_os::tasks::{BoxFuture, boxed};
use quorate_pgdata::{directory, passfile};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;
use tokio_postgres::error::SqlState;
use tokio_postgres::row::RowIndex;
use tokio_postgres::types::{FromSql, ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, Connection, Error, NoTls, Socket, Statement};

use crate::sql::{QueryError, bounded};

/// The fallback database, which every server has.
pub const FALLBACK_DATABASE: &str = "template1";
/// With a statement of 2 s, this stays within the 4 s that the plane waits for an answer.
const FULL_SERVER_WAIT: Duration = Duration::from_millis(1_500);
const FULL_SERVER_RETRY: Duration = Duration::from_millis(50);

/// Session options, which override ALTER ROLE and ALTER DATABASE. On a standby, a serializable
/// session can run nothing, and the setting cannot be reset there. Statement logging is off because
/// the agent polls several times a second, which would log gigabytes a day (an extension
/// need not be loaded for its settings to be accepted). The agent cannot see the server's own value of
/// a setting that is named here, so common ones such as `jit` and `work_mem` are left alone.
///
/// The agent is a superuser, so `search_path` names only the system catalog: a database owner could
/// otherwise shadow a catalog or a function and have their own code run with its privileges.
const OPTIONS: &str = "-c search_path=pg_catalog,pg_temp \
    -c default_transaction_isolation=read\\ committed -c role=none \
    -c statement_timeout=0 -c lock_timeout=0 -c log_statement=none -c log_min_duration_statement=-1 \
    -c log_min_duration_sample=-1 -c log_transaction_sample_rate=0 -c log_duration=off \
    -c auto_explain.log_min_duration=-1 -c pgaudit.log=none -c log_disconnections=off \
    -c pg_stat_statements.track=none -c jit_above_cost=-1";

/// The same `search_path` for `psql`, as arguments that go before any other `-c`. It is not part of
/// the connection string, where `options` in `replication_options` would replace it.
pub const PSQL_SEARCH_PATH: [&str; 3] = ["-q", "-c", "SET search_path = pg_catalog, pg_temp"];

/// More options, for the versions that have them. The owner's login trigger must not lock the agent
/// out of a standby, where it cannot be dropped, and the owner's timeouts must not end its work.
pub fn newer_options(major: u32) -> &'static str {
    if major >= 17 { " -c event_triggers=off -c transaction_timeout=0" } else { "" }
}

/// A result row. Text is decoded lossily, because role and database names are shared by all
/// databases and are stored in the encoding of whoever created them.
pub struct Row(tokio_postgres::Row);

impl Row {
    /// Reads a column by index or name.
    ///
    /// # Errors
    /// If the column does not exist or has another type.
    pub fn try_get<I: RowIndex + Display, T: Column>(&self, at: I) -> Result<T, Error> {
        T::of(&self.0, at)
    }

    /// Reads text that the server has passed on in `encoding`, which is one of PostgreSQL's names.
    pub(super) fn decoded(&self, column: &str, encoding: &str) -> String {
        self.0
            .try_get::<_, Bytes<'_>>(column)
            .map_or(String::new(), |bytes| decode(bytes.0, encoding))
    }

    /// Like `try_get`, but panics on error. For columns that the statement is known to return.
    pub fn get<I: RowIndex + Display, T: Column>(&self, at: I) -> T {
        self.try_get(at)
            .unwrap_or_else(|e| unreachable!("column does not match the statement: {e}"))
    }
}

/// A type that a column can be read as.
pub trait Column: Sized {
    /// Reads the column `at`.
    fn of<I: RowIndex + Display>(row: &tokio_postgres::Row, at: I) -> Result<Self, Error>;
}

macro_rules! plain {
    ($($kind:ty),*) => {$(
        impl Column for $kind {
            fn of<I: RowIndex + Display>(row: &tokio_postgres::Row, at: I) -> Result<Self, Error> {
                row.try_get(at)
            }
        }
    )*};
}
plain!(bool, i32, i64, Option<bool>, Option<i32>, Option<i64>, Option<Vec<i32>>, Option<Vec<i64>>);

impl Column for String {
    fn of<I: RowIndex + Display>(row: &tokio_postgres::Row, at: I) -> Result<Self, Error> {
        row.try_get::<_, Text>(at).map(|text| text.0)
    }
}
impl Column for Option<String> {
    fn of<I: RowIndex + Display>(row: &tokio_postgres::Row, at: I) -> Result<Self, Error> {
        row.try_get::<_, Option<Text>>(at).map(|text| text.map(|text| text.0))
    }
}

impl Column for Vec<String> {
    fn of<I: RowIndex + Display>(row: &tokio_postgres::Row, at: I) -> Result<Self, Error> {
        let texts = row.try_get::<_, Vec<Text>>(at)?;
        Ok(texts.into_iter().map(|text| text.0).collect())
    }
}

/// The encoding with this name in PostgreSQL, if there is a codec for it.
pub fn encoding(name: &str) -> Option<&'static encoding_rs::Encoding> {
    let label = match name {
        "WIN866" => "ibm866",
        "KOI8R" => "koi8-r",
        "KOI8U" => "koi8-u",
        "EUC_CN" => "gbk",
        "EUC_JIS_2004" => "euc-jp",
        "LATIN7" => "iso-8859-13",
        "LATIN8" => "iso-8859-14",
        "LATIN9" => "iso-8859-15",
        "LATIN10" => "iso-8859-16",
        other => &other.replace("WIN", "windows-").replace('_', "-"),
    };
    encoding_rs::Encoding::for_label(label.as_bytes())
}

/// An encoding without a decoder is read as UTF-8.
fn decode(bytes: &[u8], name: &str) -> String {
    let found = encoding(name).unwrap_or(encoding_rs::UTF_8);
    found.decode_without_bom_handling(bytes).0.into_owned()
}

struct Bytes<'a>(&'a [u8]);

impl<'a> FromSql<'a> for Bytes<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Self(raw))
    }
    fn accepts(ty: &Type) -> bool {
        <Text as FromSql>::accepts(ty)
    }
}

struct Text(String);

impl<'a> FromSql<'a> for Text {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Self(String::from_utf8_lossy(raw).into_owned()))
    }
    fn accepts(ty: &Type) -> bool {
        <&str as FromSql>::accepts(ty)
    }
}

/// The driver shows the PID only in a cancel request, so one is written to memory. That saves a query.
async fn backend_pid(client: &Client) -> Option<u32> {
    use tokio::io::AsyncReadExt as _;
    let (writer, mut request) = tokio::io::duplex(512);
    client.cancel_token().cancel_query_raw(writer, NoTls).await.ok()?;
    let _length_and_code = request.read_u64().await.ok()?;
    request.read_u32().await.ok()
}

/// One connection, and the statements that were prepared on it.
pub struct Session {
    /// The version of the running server, without the distributor's suffix. The installed binaries
    /// may have been replaced since it started.
    pub version: String,
    /// The server process, if it is on this host.
    pub pid: Option<u32>,
    client: Client,
    task: tokio::task::AbortHandle,
    /// The last warning from the server.
    warned: Arc<Mutex<String>>,
    prepared: Mutex<HashMap<&'static str, Statement>>,
    /// A pooler may give each transaction another backend, so no statement is kept.
    may_be_pooled: bool,
}

impl Session {
    /// Connects over the Unix socket. If the database named in agent.yaml was dropped, connects to
    /// another one, which is enough for polling. `template1` is the last resort, because a session
    /// there blocks CREATE DATABASE.
    ///
    /// # Errors
    /// [`QueryError`].
    pub async fn connect(config: &PostgresConfig) -> Result<Self, QueryError> {
        match Self::connect_to(config, &config.database).await {
            Err(QueryError::Answered { code, .. })
                if code == SqlState::UNDEFINED_DATABASE.code()
                    && config.database != FALLBACK_DATABASE =>
            {
                let session = Self::connect_to(config, FALLBACK_DATABASE).await?;
                let another = "SELECT datname::text FROM pg_database WHERE datallowconn AND NOT \
                               datistemplate ORDER BY oid LIMIT 1";
                match session.query(another, &[]).await?.first() {
                    Some(row) => Self::connect_to(config, &row.get::<_, String>(0)).await,
                    None => Ok(session),
                }
            }
            other => other,
        }
    }

    /// Connects for an operator's request, to `database` or to the usual one. A full server has one free
    /// connection, which each refused client also takes for a moment, so this tries again.
    pub(super) async fn connect_on_request(
        config: &PostgresConfig,
        database: Option<&str>,
    ) -> Result<Self, QueryError> {
        let deadline = Instant::now() + FULL_SERVER_WAIT;
        loop {
            let session = match database {
                Some(database) => Self::connect_to(config, database).await,
                None => Self::connect(config).await,
            };
            match session {
                Err(QueryError::Answered { code, .. })
                    if code == SqlState::TOO_MANY_CONNECTIONS.code()
                        && Instant::now() < deadline =>
                {
                    tokio::time::sleep(FULL_SERVER_RETRY).await;
                }
                other => return other,
            }
        }
    }

    /// Like [`Self::connect`], for a session that the lease does not need.
    pub async fn connect_spare(config: &PostgresConfig) -> Result<Self, QueryError> {
        Self::connect(config).await?.unless_reserved().await
    }

    /// Ends this session if it has a reserved connection. The health checks take two of those, and an
    /// administrator needs the last.
    pub async fn unless_reserved(self) -> Result<Self, QueryError> {
        const IS_RESERVED: &str = concat!(
            "SELECT count(*) > current_setting('max_connections')::int \
            - current_setting('superuser_reserved_connections')::int \
            FROM ",
            crate::backends!(),
            " WHERE backend_type = 'client backend'"
        );
        match self.query_one(IS_RESERVED, &[]).await?.get(0) {
            true => Err(QueryError::Failed("only reserved connections are free".into())),
            false => Ok(self),
        }
    }

    /// The names of the databases that allow connections and are not templates, sorted.
    ///
    /// # Errors
    /// [`QueryError`].
    pub async fn databases(&self) -> Result<Vec<String>, QueryError> {
        let asked = "SELECT datname::text FROM pg_database WHERE datallowconn AND NOT \
                     datistemplate ORDER BY 1";
        Ok(self.query(asked, &[]).await?.iter().map(|row| row.get(0)).collect())
    }

    /// Connects to `database` over the Unix socket.
    ///
    /// # Errors
    /// [`QueryError`].
    pub fn connect_to<'a>(
        config: &'a PostgresConfig,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Self, QueryError>> {
        boxed(async move {
            let major = directory::data_major(&config.data_dir).unwrap_or_default();
            let idle = if major >= 14 { " -c idle_session_timeout=0" } else { "" };
            let mut settings = tokio_postgres::Config::new();
            settings
                .host_path(&config.socket_dir)
                .port(config.port)
                .user(&config.user)
                .dbname(database)
                .application_name("quorate")
                .options(format!("{OPTIONS}{idle}{}", newer_options(major)));
            if let Some(password) = passfile::password(config, &config.user) {
                settings.password(password);
            }
            let (client, connection) = bounded(Box::pin(settings.connect(NoTls))).await?;
            let pid = backend_pid(&client).await;
            Ok(Self { pid, may_be_pooled: false, ..Self::over(client, connection).await? })
        })
    }

    /// Takes over a connection that has logged in.
    pub async fn over(
        client: Client,
        mut connection: Connection<Socket, impl AsyncRead + AsyncWrite + Unpin + Send + 'static>,
    ) -> Result<Self, QueryError> {
        let version = connection.parameter("server_version").unwrap_or_default();
        let version = version.split(' ').next().unwrap_or_default().to_owned();
        let unchecked = connection.parameter("server_encoding") == Some("SQL_ASCII");
        let warned: Arc<Mutex<String>> = Arc::default();
        let kept = warned.clone();
        let task = quorate_os::tasks::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notice(notice) = message
                    && *notice.code() == SqlState::WARNING
                {
                    notice.message().clone_into(&mut *kept.lock().await);
                }
            }
        });
        if unchecked {
            // Such a database holds any bytes, and fails a query whose result is not valid in the
            // client's encoding.
            bounded(client.batch_execute("SET client_encoding = SQL_ASCII")).await?;
        }
        Ok(Self {
            version,
            pid: None,
            client,
            task: task.abort_handle(),
            warned,
            prepared: Mutex::default(),
            may_be_pooled: true,
        })
    }

    /// Takes the last warning from the server; empty if there was none since the last call.
    pub async fn warning(&self) -> String {
        std::mem::take(&mut *self.warned.lock().await)
    }

    /// Whether the connection is closed.
    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Closes the connection. Dropping the session would wait for the server's outstanding replies.
    pub(super) fn abort(&self) {
        self.task.abort();
    }

    async fn statement(&self, sql: &'static str) -> Result<Statement, Error> {
        if self.may_be_pooled {
            return self.client.prepare(sql).await;
        }
        let mut prepared = self.prepared.lock().await;
        if let Some(statement) = prepared.get(sql) {
            return Ok(statement.clone());
        }
        let statement = self.client.prepare(sql).await?;
        prepared.insert(sql, statement.clone());
        Ok(statement)
    }

    /// Runs a query and returns its rows.
    ///
    /// # Errors
    /// If the server returns an error or does not answer in time.
    pub fn query<'a>(
        &'a self,
        sql: &'static str,
        parameters: &'a [&'a (dyn ToSql + Sync)],
    ) -> BoxFuture<'a, Result<Vec<Row>, QueryError>> {
        boxed(async move {
            let asked = async {
                match parameters {
                    [] if self.may_be_pooled => self.client.query_typed(sql, &[]).await,
                    _ => self.client.query(&self.statement(sql).await?, parameters).await,
                }
            };
            Ok(bounded(asked).await?.into_iter().map(Row).collect())
        })
    }

    /// Runs a query that is not worth preparing.
    pub(super) async fn query_once(&self, sql: &str) -> Result<Vec<Row>, QueryError> {
        Ok(bounded(self.client.query_typed(sql, &[])).await?.into_iter().map(Row).collect())
    }

    /// Runs a query that returns exactly one row.
    ///
    /// # Errors
    /// If the server returns an error or does not answer in time.
    pub fn query_one<'a>(
        &'a self,
        sql: &'static str,
        parameters: &'a [&'a (dyn ToSql + Sync)],
    ) -> BoxFuture<'a, Result<Row, QueryError>> {
        boxed(async move {
            let asked = async {
                match parameters {
                    [] if self.may_be_pooled => self.client.query_typed_one(sql, &[]).await,
                    _ => self.client.query_one(&self.statement(sql).await?, parameters).await,
                }
            };
            Ok(Row(bounded(asked).await?))
        })
    }

    /// Runs statements that return no rows.
    ///
    /// # Errors
    /// If the server returns an error or does not answer in time.
    pub async fn execute(&self, sql: &str) -> Result<(), QueryError> {
        bounded(self.client.batch_execute(sql)).await
    }

    /// Runs statements without a timeout, and returns the first column of their rows.
    pub async fn values(&self, sql: &str) -> Result<Vec<String>, QueryError> {
        let mut values = vec![];
        for message in self.client.simple_query(sql).await? {
            if let tokio_postgres::SimpleQueryMessage::Row(row) = message {
                values.push(row.try_get(0)?.unwrap_or_default().to_owned());
            }
        }
        Ok(values)
    }

    /// Runs a statement without a timeout; the caller must limit the wait.
    ///
    /// # Errors
    /// If the server returns an error.
    pub async fn execute_unbounded(&self, sql: &str) -> Result<(), QueryError> {
        Ok(self.client.batch_execute(sql).await?)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn text_is_decoded_from_its_databases_encoding() {
        let decoded = ["WIN1251", "KOI8R", "LATIN1", "ISO_8859_7", "SQL_ASCII"]
            .map(|encoding| super::decode(b"\xe7", encoding));
        assert_eq!(decoded, ["з", "Г", "ç", "η", "\u{fffd}"]);
    }
}
