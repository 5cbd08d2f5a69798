//! Reads what a stop of the server would cost: its running work, and the size of a new copy.

use quorate_config::agent::PostgresConfig;
use quorate_model::Span;
use quorate_model::cost::{LONG_WORK, Work, WorkKind, Workload};

use crate::session::{Row, Session};
use crate::sql::QueryError;

/// The most sessions that are listed.
const LISTED_MAX: usize = 3;

const TOTALS: &str = concat!(
    "SELECT (SELECT count(*) FROM ",
    crate::backends!(),
    " WHERE backend_type = 'client backend' \
        AND NOT (application_name = 'quorate' AND client_addr IS NULL)) AS sessions, \
    current_setting('max_connections')::bigint AS most, \
    current_setting('superuser_reserved_connections')::bigint \
        + coalesce(current_setting('reserved_connections', true), '0')::bigint AS reserved, \
    pg_is_in_recovery() AS recovers"
);
/// `kind` is an index into `KINDS`. Reading a session copies its query, so those that have long been idle are left
/// out. pgBackRest's is idle too, and uses the local socket.
const WORK: &str = "SELECT *, count(*) OVER () AS total FROM (SELECT a.pid, \
        coalesce(pg_get_userbyid(usesysid)::text, '') AS role, coalesce(d.datname::text, '') AS database, \
        CASE WHEN i.command LIKE '%CONCURRENTLY' THEN 0 WHEN i.pid IS NOT NULL THEN 1 \
            WHEN b.pid IS NOT NULL OR application_name LIKE 'pgBackRest [backup]%' THEN 2 \
            WHEN application_name IN ('pg_dump', 'pg_dumpall', 'pg_restore') THEN 3 \
            WHEN state = 'active' THEN 4 ELSE 5 END AS kind, \
        (extract(epoch FROM clock_timestamp() - coalesce(least(xact_start, CASE state WHEN 'active' \
            THEN query_start END), backend_start)) * 1e3)::bigint AS age, \
        coalesce(100 * blocks_done / nullif(blocks_total, 0), 100 * tuples_done / nullif(tuples_total, 0), \
            100 * backup_streamed / nullif(backup_total, 0)) AS percent, \
        xact_start IS NOT NULL AS is_open \
    FROM (SELECT a.* FROM pg_stat_get_backend_idset() id, pg_stat_get_activity(pg_stat_get_backend_pid(id)) a \
        WHERE pg_stat_get_backend_xact_start(id) IS NOT NULL OR pg_stat_get_backend_dbid(id) = 0 \
            OR pg_stat_get_backend_client_port(id) = -1 OR pg_stat_get_backend_activity_start(id) > now() - interval '5 s') a \
    LEFT JOIN pg_database d ON d.oid = a.datid LEFT JOIN pg_stat_progress_create_index i USING (pid) \
    LEFT JOIN pg_stat_progress_basebackup b USING (pid) \
    WHERE (backend_type = 'client backend' OR b.pid IS NOT NULL) \
        AND NOT (application_name = 'quorate' AND client_addr IS NULL)) s \
    WHERE kind < 4 OR is_open AND age >= $1 ORDER BY least(kind, 4), age DESC LIMIT $2";
const KINDS: [WorkKind; 6] = [
    WorkKind::ConcurrentIndexBuild,
    WorkKind::IndexBuild,
    WorkKind::Backup,
    WorkKind::Dump,
    WorkKind::Statement,
    WorkKind::Transaction,
];
const SIZE: &str =
    "SELECT pg_tablespace_size('pg_default') + pg_tablespace_size('pg_global') AS bytes";
/// Nothing here may queue behind a client's lock.
const BOUNDED: &str = "SET statement_timeout = '2s'; SET lock_timeout = '200ms'; SET jit = off";

fn number(row: &Row, column: &str) -> Option<u64> {
    row.get::<_, Option<i64>>(column).map(|number| number.max(0).unsigned_abs())
}

/// The sessions and their work, and whether the server is a primary.
pub async fn sessions(config: &PostgresConfig) -> Result<(Workload, bool), QueryError> {
    let session = Session::connect(config).await?;
    session.execute(BOUNDED).await?;
    // The two queries then share one copy of the statistics.
    session.execute("BEGIN").await?;
    let totals = session.query_one(TOTALS, &[]).await?;
    let limits = [LONG_WORK.as_millis() as i64, LISTED_MAX as i64];
    let rows = session.query(WORK, &[&limits[0], &limits[1]]).await?;
    session.execute("COMMIT").await?;
    let work = |row: &Row| Work {
        kind: KINDS[row.get::<_, i32>("kind").clamp(0, 5) as usize],
        pid: row.get("pid"),
        user: row.get("role"),
        database: row.get("database"),
        age: Span::millis(number(row, "age").unwrap_or(0)),
        percent: number(row, "percent"),
    };
    let [sessions, max_connections, reserved] =
        ["sessions", "most", "reserved"].map(|column| number(&totals, column).unwrap_or(0));
    let workload = Workload {
        sessions,
        max_connections,
        reserved,
        work: rows.iter().map(work).collect(),
        work_count: rows.first().and_then(|row| number(row, "total")).unwrap_or(0),
        ..Workload::default()
    };
    Ok((workload, !totals.get::<_, bool>("recovers")))
}

pub async fn size(config: &PostgresConfig) -> Option<u64> {
    let session = Session::connect(config).await.ok()?;
    session.execute(BOUNDED).await.ok()?;
    number(&session.query_one(SIZE, &[]).await.ok()?, "bytes")
}
