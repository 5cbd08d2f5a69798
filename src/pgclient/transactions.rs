//! Read-only transactions on a server that has no agent. Each query has its own, so that it fails alone.
//!
//! Their settings are local, so the server enforces that nothing is written, and a pooler's connection is left
//! as it was. Queries that are joined in order go out together, and take one round trip.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use quorate_model::error::ServerError;
use quorate_model::queried::{Need, Unread};
use quorate_model::{Span, Timestamp};
use quorate_os as os;

use crate::session::{Row, Session};
use crate::sql::QueryError;

/// The server gives up before the client does, so that no query outlives its connection.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; \
    SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit = off; \
    SET LOCAL statement_timeout = '1500ms'; SET LOCAL idle_in_transaction_session_timeout = '5s'";
/// The SQLSTATEs of a function or view that is denied, unsupported or missing.
const WITHHELD: [&str; 4] = ["42501", "0A000", "42883", "42P01"];
/// Such a query is tried this seldom, because the server logs each attempt.
const RETRY_AFTER: Span = Span::secs(30);
/// A failed query that has not been wanted for this long is forgotten, as after a promotion.
const WANTED_WITHIN: Span = Span::secs(12);

/// What a query reads, and what for.
pub(super) type Purpose = (&'static str, Need);

/// It begins when it is first polled.
type Transaction<'a, T> = BoxFuture<'a, Result<T, QueryError>>;

struct Failed {
    unread: Unread,
    retry_at: Timestamp,
    wanted: Timestamp,
}

pub(super) struct Transactions {
    pub(super) session: Session,
    committed: AtomicU64,
    failed: Mutex<BTreeMap<&'static str, Failed>>,
}

impl Transactions {
    pub(super) fn new(session: Session) -> Self {
        Self { session, committed: AtomicU64::new(0), failed: Mutex::default() }
    }

    pub(super) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }

    fn failed(&self) -> MutexGuard<'_, BTreeMap<&'static str, Failed>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn unread(&self) -> Vec<Unread> {
        let mut failed = self.failed();
        failed.retain(|_, one| os::now().since(one.wanted) < WANTED_WITHIN);
        failed.values().map(|one| one.unread.clone()).collect()
    }

    /// Runs one statement without parameters, which is sent with its `BEGIN` and its `COMMIT`.
    pub(super) fn single<'a, T: Send + 'a>(
        &'a self,
        query: impl Future<Output = Result<T, QueryError>> + Send + 'a,
    ) -> Transaction<'a, T> {
        let session = &self.session;
        Box::pin(async move {
            let (begun, result, ended) =
                tokio::join!(biased; session.execute(BEGIN), query, session.execute("COMMIT"));
            self.settle(begun.and(ended), result)
        })
    }

    /// Runs any statements. No other transaction may be joined after it.
    pub(super) fn several<'a, T: Send + 'a>(
        &'a self,
        queries: impl Future<Output = Result<T, QueryError>> + Send + 'a,
    ) -> Transaction<'a, T> {
        Box::pin(async move {
            let (begun, result) = tokio::join!(biased; self.session.execute(BEGIN), queries);
            let ended = match result {
                Err(QueryError::Silent) => Err(QueryError::Silent),
                _ => self.session.execute("COMMIT").await,
            };
            self.settle(begun.and(ended), result)
        })
    }

    /// Ends the connection unless the transaction has ended.
    fn settle<T>(
        &self,
        ended: Result<(), QueryError>,
        result: Result<T, QueryError>,
    ) -> Result<T, QueryError> {
        self.committed.fetch_add(result.is_ok().into(), Ordering::Relaxed);
        match ended {
            Ok(()) => result,
            Err(error) => {
                self.session.abort();
                // The error of a query would be taken for that query's own.
                Err(match error {
                    QueryError::Answered { message, .. } => QueryError::Failed(message),
                    other => other,
                })
            }
        }
    }

    /// `None` if the server answers the transaction with an error, which `unread` then has.
    pub(super) async fn optional<T>(
        &self,
        (what, need): Purpose,
        transaction: Transaction<'_, T>,
    ) -> Result<Option<T>, QueryError> {
        let now = os::now();
        if let Some(known) = self.failed().get_mut(what).filter(|known| now < known.retry_at) {
            known.wanted = now;
            return Ok(None);
        }
        match transaction.await {
            Ok(found) => {
                self.failed().remove(what);
                Ok(Some(found))
            }
            Err(QueryError::Answered { code, message }) => {
                let pause = if WITHHELD.contains(&&*code) { RETRY_AFTER } else { Span::ZERO };
                let unread =
                    Unread { what, need, error: ServerError::of_sqlstate(&code, &message) };
                self.failed().insert(what, Failed { unread, retry_at: now + pause, wanted: now });
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The rows of an optional statement without parameters.
    pub(super) async fn rows(
        &self,
        purpose: Purpose,
        sql: &'static str,
    ) -> Result<Option<Vec<Row>>, QueryError> {
        self.optional(purpose, self.single(self.session.query(sql, &[]))).await
    }

    /// The first of those rows; `None` also if there is none.
    pub(super) async fn row(
        &self,
        purpose: Purpose,
        sql: &'static str,
    ) -> Result<Option<Row>, QueryError> {
        Ok(self.rows(purpose, sql).await?.and_then(|rows| rows.into_iter().next()))
    }
}
