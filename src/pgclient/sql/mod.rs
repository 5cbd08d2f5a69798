//! The agent's SQL queries to its local server.
//!
//! Each function takes a `Session` and returns plain data for `Driver` to act on. `poll` is the
//! regular health check and returns a `ServerPoll`. `settings` and `slots` run less often, and `replay`
//! runs when sessions block a standby's replay.
//!
//! A `QueryError` distinguishes an error from the server, a connection failure and a timeout.

mod backends;
pub mod poll;
pub mod replay;
pub mod settings;
mod slots;

pub use poll::*;
pub use replay::*;
pub use settings::*;
pub use slots::*;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_model::Span;
use quorate_model::readiness::ArchiveFails;
use quorate_pgdata::wal;

use crate::session::{Row, Session};

/// The time limit of a query. A health check may take longer while the server makes progress.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The SQLSTATE of a server that is starting, recovering or shutting down, or has `hot_standby`
/// off.
pub const CANNOT_CONNECT_NOW: &str = "57P03";

/// The failure of a query.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The server returned an error.
    #[error("{message} ({code}){}", remedy(code, message))]
    Answered {
        /// The five-character SQLSTATE code.
        code: String,
        /// The server's error message.
        message: String,
    },
    /// The connection failed or was lost.
    #[error("{0}")]
    Failed(String),
    /// The server did not respond within [`QUERY_TIMEOUT`].
    #[error("no response for {} s", QUERY_TIMEOUT.as_secs())]
    Silent,
}

/// The hint to append if the error locks the agent out; otherwise empty.
fn remedy(code: &str, message: &str) -> &'static str {
    match code {
        // invalid_authorization_specification (for a role), then undefined_database.
        "28000" if message.contains("not permitted to log in") => {
            ": this is the agent's role; allow it to log in, or set another superuser in \
             agent.yaml (postgres: user) and restart the agent"
        }
        "3D000" => {
            ": this database is set in agent.yaml (postgres: database); set another one there and \
             restart the agent"
        }
        _ => "",
    }
}

impl From<tokio_postgres::Error> for QueryError {
    fn from(error: tokio_postgres::Error) -> Self {
        if let Some(message) = error.as_db_error() {
            let code = message.code().code().to_owned();
            return Self::Answered { code, message: message.message().to_owned() };
        }
        let source = std::error::Error::source(&error).map(ToString::to_string);
        Self::Failed(source.unwrap_or_else(|| error.to_string()))
    }
}

tokio::task_local! {
    static UNBOUNDED: ();
}

static OWN_TRANSACTIONS: AtomicU64 = AtomicU64::new(0);

/// About how many transactions this process has run, which the server counts with those of its clients.
pub(super) fn own_transactions() -> u64 {
    OWN_TRANSACTIONS.load(Ordering::Relaxed)
}

/// Runs `queries` without their timeouts, for a caller that limits the wait itself.
pub async fn unbounded<T>(queries: impl Future<Output = T>) -> T {
    UNBOUNDED.scope((), queries).await
}

/// Runs `query` with a timeout of [`QUERY_TIMEOUT`].
///
/// # Errors
/// [`QueryError`].
pub(crate) async fn bounded<T>(
    query: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, QueryError> {
    OWN_TRANSACTIONS.fetch_add(1, Ordering::Relaxed);
    if UNBOUNDED.try_with(|()| ()).is_ok() {
        return Ok(query.await?);
    }
    match tokio::time::timeout(QUERY_TIMEOUT, query).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(QueryError::Silent),
    }
}

/// Reads the archiver's status. `None` if this server does not archive, as is usual on a standby,
/// whose counters date from its time as primary.
///
/// # Errors
/// [`QueryError`].
pub async fn archiver(client: &Session) -> Result<Option<Archiver>, QueryError> {
    let sql = concat!(
        "SELECT current_setting('archive_mode') = 'always' OR \
               current_setting('archive_mode') = 'on' AND NOT pg_is_in_recovery() AS archives, \
               last_failed_time > coalesce(last_archived_time, '-infinity') AS fails, \
               coalesce(last_failed_wal, '') AS file, failed_count AS times, \
               (extract(epoch FROM clock_timestamp() - last_failed_time) * 1000)::bigint AS ms, \
               (extract(epoch FROM clock_timestamp() - greatest(last_archived_time, \
               pg_postmaster_start_time())) * 1000)::bigint AS took, \
               CASE WHEN current_setting('server_version_num')::int >= 140000 THEN coalesce(( \
               SELECT extract(epoch FROM clock_timestamp() - min(backend_start)) * 1000 FROM ",
        crate::backends!(),
        " \
               WHERE backend_type = 'archiver'), 0)::bigint END AS lives \
               FROM pg_stat_archiver"
    );
    let row = client.query_one(sql, &[]).await?;
    if !row.get::<_, bool>("archives") {
        return Ok(None);
    }
    let fails = row.get::<_, Option<bool>>("fails").unwrap_or(false).then(|| ArchiveFails {
        file: row.get("file"),
        age: millis(&row, "ms").unwrap_or_default(),
        times: u64::try_from(row.get::<_, i64>("times")).unwrap_or(0),
        ends: false,
        reported: String::new(),
    });
    let took = millis(&row, "took").unwrap_or_default();
    Ok(Some(Archiver { fails, took, lives: millis(&row, "lives") }))
}

/// The status of the WAL archiver.
#[derive(Clone, Debug)]
pub struct Archiver {
    /// The failure, if the last attempt failed.
    pub fails: Option<ArchiveFails>,
    /// The time since a file was last archived or the server started, whichever is later.
    pub took: Span,
    /// The age of the archiver process; zero if there is none, and `None` on version 13, which does
    /// not report it.
    pub lives: Option<Span>,
}

/// Tests the write path by writing a WAL record and waiting for the local flush only.
///
/// # Errors
/// [`QueryError`].
pub async fn write_path(client: &Session) -> Result<(), QueryError> {
    // A single statement, so that a failure cannot leave a transaction open.
    let sql = "SELECT set_config('synchronous_commit', 'local', true), \
        pg_logical_emit_message(true, 'quorate', '')::text";
    client.query(sql, &[]).await.map(drop)
}

pub(super) fn millis(row: &Row, column: &str) -> Option<Span> {
    row.try_get::<_, Option<i64>>(column)
        .ok()
        .flatten()
        .map(|ms| Span::millis(u64::try_from(ms).unwrap_or(0)))
}

/// Archiving counts as hung if WAL is waiting and nothing is archived for this long.
pub(crate) const HANGS_MIN: Span = Span::secs(120);

/// PostgreSQL restarts an archiver within 10 s (`PGARCH_RESTART_INTERVAL`, `pgarch.c`), so WAL that
/// has waited this much longer than the archiver has run suggests that it keeps exiting.
pub(crate) const ENDS_MIN: Span = Span::secs(15);

impl Archiver {
    /// The archiving failure, if any, based on the statistics or on the WAL waiting in `data_dir`.
    pub fn trouble(self, data_dir: &Path) -> Option<ArchiveFails> {
        if self.fails.is_some() {
            return self.fails;
        }
        let file = wal::unarchived(data_dir).into_iter().next()?;
        let ready = data_dir.join(format!("pg_wal/archive_status/{file}.ready"));
        let since = ready.metadata().ok()?.modified().ok()?.elapsed().ok()?;
        self.stall(file, Span(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// The failure that shows only in how long the oldest file has waited.
    pub(crate) fn stall(&self, file: String, waited: Span) -> Option<ArchiveFails> {
        let age = waited.min(self.took);
        let ends = self.lives.is_some_and(|lives| lives < HANGS_MIN && age >= lives + ENDS_MIN);
        let fails = ArchiveFails { file, age, times: 0, ends, reported: String::new() };
        (ends || age >= HANGS_MIN).then_some(fails)
    }
}
