//! The test write that verifies a cluster: it waits for the synchronous standbys and is read back.

use std::sync::Arc;

use quorate_config::agent::PostgresConfig;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::{QUERY_TIMEOUT, QueryError};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// Allows one test write at a time, shared by all callers. A write that waits for standbys keeps
/// its session whatever the client does, so a new one every two seconds would use up all
/// connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Writes(Arc<Mutex<Option<Write>>>);

/// A write in progress, and when it began.
#[derive(Debug)]
struct Write {
    began: Timestamp,
    ends: JoinHandle<Result<Span, QueryError>>,
}

impl Writes {
    /// Waits for a write that began at `since` or later. Returns how long its commit took.
    ///
    /// # Errors
    /// The write's error, or `QueryError::Silent` if it or an earlier write is still waiting.
    /// Another call with the same `since` waits for the same write.
    pub(crate) async fn prove(
        &self,
        config: &PostgresConfig,
        since: Timestamp,
    ) -> Result<Span, QueryError> {
        let until = Instant::now() + QUERY_TIMEOUT;
        let mut under_way = self.0.lock().await;
        loop {
            let write = under_way.get_or_insert_with(|| {
                let config = config.clone();
                let ends = os::tasks::spawn(async move { prove(&config).await });
                Write { began: os::now(), ends }
            });
            let ended = timeout_at(until, &mut write.ends).await.map_err(|_| QueryError::Silent)?;
            let counts = write.began >= since;
            *under_way = None;
            if counts {
                return ended.unwrap_or_else(|e| Err(QueryError::Failed(e.to_string())));
            }
        }
    }
}

/// Commits a write that waits for the synchronous standbys, and reads it back. Returns how long the
/// commit took. It writes to a sequence, because a table would join every FOR ALL TABLES
/// publication and stop subscribers that lack it.
///
/// # Errors
/// If the write fails, raises a warning, or reads back another value.
async fn prove(config: &PostgresConfig) -> Result<Span, QueryError> {
    let client = Session::connect_to(config, &config.database).await?;
    // The agent's role may have other defaults. Those of clients are checked elsewhere.
    client.execute("SET default_transaction_read_only = off; SET synchronous_commit = on").await?;
    // Everyone may read it, because `pg_dump` by the database's owner fails on what it cannot read.
    let there = "SELECT coalesce(has_sequence_privilege('public', to_regclass('quorate.proved'), \
                 'SELECT'), false)";
    if !client.query_one(there, &[]).await?.get::<_, bool>(0) {
        // Bypass event triggers that forbid DDL, which are aimed at users. The dropped table was
        // created by older agents.
        client
            .execute(
                "SET client_min_messages = error; SET session_replication_role = replica; CREATE \
                 SCHEMA IF NOT EXISTS quorate; CREATE SEQUENCE IF NOT EXISTS quorate.proved; DROP \
                 TABLE IF EXISTS quorate.proof; GRANT USAGE ON SCHEMA quorate TO PUBLIC; GRANT \
                 SELECT ON SEQUENCE quorate.proved TO PUBLIC; SET session_replication_role = origin",
            )
            .await?;
    }
    let started = os::now();
    let token = i64::try_from(started.0).unwrap_or(i64::MAX);
    // If the wait is cancelled, the commit returns with only a warning.
    client.execute("SET client_min_messages = warning").await?;
    // Discard any warning from connecting, such as a collation version mismatch.
    client.warning().await;
    // No timeout: an abandoned session would keep waiting on the server.
    client.execute_unbounded(&format!("SELECT setval('quorate.proved', {token})")).await?;
    let took = os::now().since(started);
    let warning = client.warning().await;
    if !warning.is_empty() {
        return Err(QueryError::Failed(warning));
    }
    // Not `SELECT … FROM quorate.proved`: the database owner could have replaced it with a view.
    let read_back = "SELECT coalesce(pg_sequence_last_value('quorate.proved'), 0)";
    let read: i64 = client.query_one(read_back, &[]).await?.get(0);
    if read == token {
        Ok(took)
    } else {
        Err(QueryError::Failed(format!("wrote {token} and read back {read}")))
    }
}
