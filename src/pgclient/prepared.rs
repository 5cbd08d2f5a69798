//! Lists prepared transactions, and finishes one for a plan.

use quorate_config::agent::PostgresConfig;
use quorate_model::inspection::Prepared;
use quorate_model::link::sql::literal;
use quorate_model::maintenance::{Finish, RepairError};
use tokio_postgres::error::SqlState;

use crate::activity::{failure, number, rows_if_allowed, text};
use crate::session::{Row, Session};
use crate::sql::QueryError;

/// How long a finished transaction may wait for a standby. The step of the plan has a little longer.
const FINISH_MAX: std::time::Duration = std::time::Duration::from_secs(25);

/// A prepared transaction's locks have no pid. They share their virtual id with the lock on its own xid.
/// `pg_locks` can have a million rows, so it is read once, and only if a session may wait for such a transaction.
const LIST: &str = "WITH objects AS MATERIALIZED (SELECT transactionid, \
        count(*) FILTER (WHERE NOT granted) AS waiting, \
        array_agg(virtualtransaction) FILTER (WHERE pid IS NULL) AS holders \
        FROM pg_locks WHERE (pid IS NULL OR NOT granted) AND EXISTS (SELECT FROM pg_prepared_xacts) \
            AND EXISTS (SELECT FROM pg_stat_get_backend_idset() id WHERE pg_stat_get_backend_wait_event_type(id) = 'Lock') \
        GROUP BY locktype, database, relation, page, tuple, transactionid, classid, objid \
        HAVING transactionid IS NOT NULL OR bool_or(NOT granted)), \
    waited AS MATERIALIZED (SELECT * FROM objects WHERE waiting > 0) \
    SELECT gid, transaction::text::bigint AS xid, owner::text, database::text, \
        (extract(epoch FROM now() - prepared) * 1e3)::bigint AS age, \
        (SELECT coalesce(sum(waiting), 0)::bigint FROM waited WHERE holders && own.holders) AS blocks \
    FROM pg_prepared_xacts LEFT JOIN objects own ON own.transactionid = transaction \
    ORDER BY blocks DESC, prepared";

/// For a server that cannot read its locks in time. The remedies still need the list.
const WITHOUT_LOCKS: &str = "SELECT gid, transaction::text::bigint AS xid, owner::text, database::text, \
    (extract(epoch FROM now() - prepared) * 1e3)::bigint AS age, NULL::bigint AS blocks \
    FROM pg_prepared_xacts ORDER BY prepared";

/// Needs a transaction.
pub(super) async fn list(session: &Session) -> Result<Vec<Prepared>, QueryError> {
    let prepared = |row: &Row| Prepared {
        gid: text(row, "gid"),
        xid: number(row, "xid").unwrap_or(0),
        owner: text(row, "owner"),
        database: text(row, "database"),
        age_ms: number(row, "age").unwrap_or(0),
        blocks: number(row, "blocks").unwrap_or(0),
    };
    session.execute("SAVEPOINT locks; SET LOCAL statement_timeout = '1200ms'").await?;
    let rows = rows_if_allowed(session, LIST).await;
    let is_late = matches!(&rows, Err(QueryError::Answered { code, .. }) if code == SqlState::QUERY_CANCELED.code());
    let rows = if is_late { None } else { Some(rows?) };
    session.execute("ROLLBACK TO locks").await?;
    let rows = match rows {
        Some(rows) => rows,
        None => session.query(WITHOUT_LOCKS, &[]).await?,
    };
    Ok(rows.iter().map(prepared).collect())
}

/// The database of the transaction, if it is still the one that the plan names.
pub async fn find(config: &PostgresConfig, wanted: &Finish) -> Result<String, String> {
    const FIND: &str =
        "SELECT database::text FROM pg_prepared_xacts WHERE gid = $1 AND transaction::text = $2";
    let session = Session::connect_on_request(config, None).await.map_err(failure)?;
    let rows =
        session.query(FIND, &[&wanted.gid, &wanted.xid.to_string()]).await.map_err(failure)?;
    let gone = || format!("prepared transaction {} has already been finished", wanted.gid);
    rows.first().map(|row| row.get(0)).ok_or_else(gone)
}

pub async fn finish(config: &PostgresConfig, wanted: &Finish) -> Result<(), RepairError> {
    let connect = async {
        let database = find(config, wanted).await?;
        let session =
            Session::connect_on_request(config, Some(&database)).await.map_err(failure)?;
        // The owner's default for this database must not make it return before a standby has it.
        let setup = "SET default_transaction_read_only = off; SET synchronous_commit = on";
        session.execute(setup).await.map_err(failure).map(|()| session)
    };
    let session = connect.await.map_err(RepairError::NotDone)?;
    let verb = if wanted.commits { "COMMIT" } else { "ROLLBACK" };
    let command = format!("{verb} PREPARED {}", literal(&wanted.gid));
    match tokio::time::timeout(FINISH_MAX, session.execute_unbounded(&command)).await {
        Ok(answer) => answer.map_err(crate::remedies::repair_error),
        Err(_) => Err(RepairError::Unknown(format!(
            "{verb} PREPARED has not returned after {} s; it completes once a standby confirms it",
            FINISH_MAX.as_secs()
        ))),
    }
}
