//! The queries behind a node's Activity and Replication tabs, and those that end the sessions shown there.

use std::time::Duration;

use quorate_config::agent::PostgresConfig;
use quorate_model::WallTime;
use quorate_model::inspection::{
    Activity, Backend, CHARS_MAX, Progress, ROWS_MAX, Replication, SessionId, Slot, Sought,
    lock_tree,
};
use quorate_model::remedy::Intervened;
use quorate_model::sessions::{Member as _, Selection};
use quorate_model::text::shortened;

use crate::session::{Row, Session};
use crate::sql::QueryError;
use crate::{prepared, role_limits};

/// `pg_stat_activity` with each session's start, and why it may not be terminated. Any client can call itself
/// `quorate`, so the name counts only for a role that quorate could use.
macro_rules! with_sessions {
    ($query:literal) => {
        concat!(
            "WITH sessions AS (SELECT a.*, \
            (extract(epoch FROM backend_start) * 1e6)::bigint AS started, \
            CASE WHEN backend_type ~ 'walsender|replication' THEN 'it is replication' \
            WHEN backend_type <> 'client backend' THEN 'it is not a client' \
            WHEN application_name LIKE 'quorate%' AND (rolsuper OR rolreplication) \
                OR starts_with(usename::text, 'quorate_') THEN 'it is one of quorate''s own' \
            WHEN wait_event = 'SyncRep' THEN 'its commit is waiting for a standby' END AS protected \
            FROM pg_stat_activity a LEFT JOIN pg_roles r ON r.oid = usesysid \
            WHERE pid <> pg_backend_pid() AND (datid IS NOT NULL OR backend_type = 'walsender')) ",
            $query
        )
    };
}

/// `pg_blocking_pids` stalls the lock manager for a moment, so only the longest waits are looked up.
const SESSIONS: &str = with_sessions!(
    ", waits AS MATERIALIZED (SELECT pid, (pg_blocking_pids(pid))[1:32] AS blocked_by FROM \
        (SELECT pid FROM sessions WHERE wait_event_type = 'Lock' ORDER BY query_start LIMIT 100) w) \
    SELECT pid, started, usename::text, datname::text, host(client_addr) AS client, \
        coalesce(nullif(application_name, ''), nullif(backend_type, 'client backend')) AS application, \
        (extract(epoch FROM clock_timestamp() - state_change) * 1e3)::bigint AS in_state, \
        state, wait_event_type, wait_event, query, protected, blocked_by, count(*) OVER () AS total, \
        (SELECT pg_encoding_to_char(encoding)::text FROM pg_database WHERE oid = datid) AS encoding, \
        (extract(epoch FROM clock_timestamp() - xact_start) * 1e3)::bigint AS age \
    FROM sessions LEFT JOIN waits USING (pid) \
    ORDER BY pid NOT IN (SELECT unnest(blocked_by) FROM waits), xact_start, protected IS NOT NULL, pid \
    LIMIT $1"
);
const TOTALS: &str = concat!(
    "SELECT (extract(epoch FROM now()) * 1e3)::bigint AS now, (SELECT count(*) - 1 FROM ",
    crate::backends!(),
    " WHERE backend_type = 'client backend') AS used, \
    current_setting('max_connections')::bigint AS most, \
    current_setting('max_connections')::bigint - current_setting('superuser_reserved_connections')::bigint \
        - coalesce(current_setting('reserved_connections', true), '0')::bigint AS session_limit, \
    sum(pg_stat_get_db_xact_commit(oid) + pg_stat_get_db_xact_rollback(oid))::bigint AS transactions \
    FROM pg_database"
);
const PROGRESS: &str = "SELECT pid, command, phase, \
        coalesce(100 * tuples_done / nullif(tuples_total, 0), 100 * blocks_done / nullif(blocks_total, 0)) AS percent \
    FROM pg_stat_progress_create_index \
    UNION ALL SELECT pid, 'VACUUM', phase, 100 * heap_blks_scanned / nullif(heap_blks_total, 0) \
    FROM pg_stat_progress_vacuum";
const SLOTS: &str = "SELECT slot_name::text, slot_type, active, wal_status, \
    (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END \
        - restart_lsn)::bigint AS retained FROM pg_replication_slots ORDER BY 1 LIMIT $1";
const ARCHIVER: &str = "SELECT last_archived_wal, last_failed_wal, \
    (extract(epoch FROM last_archived_time) * 1e3)::bigint AS archived, \
    (extract(epoch FROM last_failed_time) * 1e3)::bigint AS failed, \
    CASE current_setting('archive_mode') WHEN 'on' THEN NOT pg_is_in_recovery() \
        WHEN 'always' THEN true ELSE false END AS archives, \
    (SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready') AS waiting \
    FROM pg_stat_archiver";
const TERMINATE: &str = with_sessions!(
    "SELECT usename::text, datname::text, protected, \
        CASE WHEN protected IS NULL AND $3 THEN pg_terminate_backend(pid) END \
    FROM sessions WHERE pid = $1 AND started = $2"
);
/// A session whose state has changed since this transaction began was not checked, and stays.
const TERMINATE_ALL: &str = with_sessions!(
    "SELECT pid FROM sessions WHERE CASE WHEN protected IS NULL \
        AND (pid, started) IN (SELECT * FROM unnest($1::int4[], $2::int8[])) \
        AND (state_change < now() OR NOT $3) THEN pg_terminate_backend(pid) END"
);

/// Other sessions' text is in the encodings of their databases. It is passed on unconverted only if the
/// client's encoding is the server's. The parameter limits that to the transaction.
pub(super) const UNCONVERTED: &str =
    "SELECT set_config('client_encoding', current_setting('server_encoding'), $1)";

pub(super) async fn connect(config: &PostgresConfig) -> Result<Session, QueryError> {
    let session = Session::connect_on_request(config, None).await?;
    session.execute("SET statement_timeout = '2s'; SET jit = off").await?;
    session.query(UNCONVERTED, &[&false]).await?;
    Ok(session)
}

pub fn failure(error: QueryError) -> String {
    let hint = match &error {
        QueryError::Answered { code, .. } if code == "53300" => {
            ". Hint: superusers have taken the reserved connections too; disconnect one of their clients"
        }
        _ => "",
    };
    crate::secrets::without_secrets(&format!("cannot query PostgreSQL: {error}{hint}"))
}

pub(super) fn text(row: &Row, column: &str) -> String {
    row.get::<_, Option<String>>(column).unwrap_or_default()
}

pub(super) fn number(row: &Row, column: &str) -> Option<u64> {
    row.get::<_, Option<i64>>(column).map(|number| number.max(0).unsigned_abs())
}

/// With `sought`, the lists have only that, wherever it would stand in them.
pub async fn sessions(
    config: &PostgresConfig,
    sought: Option<&Sought>,
) -> Result<Activity, QueryError> {
    let session = connect(config).await?;
    session.execute("BEGIN").await?;
    let found = match sought {
        Some(sought) => read(&session, i64::MAX).await?.only(sought).shortened(),
        None => sessions_of(&session).await?,
    };
    session.execute("COMMIT").await?;
    Ok(found)
}

/// The rows of a query that the role may be denied, within a transaction.
pub(super) async fn rows_if_allowed(
    session: &Session,
    sql: &'static str,
) -> Result<Vec<Row>, QueryError> {
    session.execute("SAVEPOINT optional").await?;
    match session.query(sql, &[]).await {
        Err(QueryError::Answered { code, .. }) if code == "42501" => {
            session.execute("ROLLBACK TO optional").await.map(|()| vec![])
        }
        rows => rows,
    }
}

/// Needs a transaction, so that the queries share one copy of the statistics.
pub(super) async fn sessions_of(session: &Session) -> Result<Activity, QueryError> {
    Ok(read(session, ROWS_MAX as i64).await?.shortened())
}

async fn read(session: &Session, sessions_max: i64) -> Result<Activity, QueryError> {
    let rows = session.query(SESSIONS, &[&sessions_max]).await?;
    let totals = session.query_one(TOTALS, &[]).await?;
    let progress = rows_if_allowed(session, PROGRESS).await?;
    let backend = |row: &Row| Backend {
        id: SessionId {
            pid: row.get("pid"),
            started_us: row.get::<_, Option<i64>>("started").unwrap_or(0),
        },
        user: text(row, "usename"),
        database: text(row, "datname"),
        application: text(row, "application"),
        client: text(row, "client"),
        state: text(row, "state"),
        wait_event_type: text(row, "wait_event_type"),
        wait_event: text(row, "wait_event"),
        transaction_ms: number(row, "age"),
        state_ms: number(row, "in_state"),
        progress: progress
            .iter()
            .find(|one| one.get::<_, i32>("pid") == row.get::<_, i32>("pid"))
            .map(|one| Progress {
                command: text(one, "command"),
                phase: text(one, "phase"),
                percent: number(one, "percent"),
            }),
        query: shortened(&row.decoded("query", &text(row, "encoding")), CHARS_MAX),
        blocked_by: row.get::<_, Option<Vec<i32>>>("blocked_by").unwrap_or_default(),
        protected: row.get("protected"),
        ..Backend::default()
    };
    let [connections, max_connections, transactions] =
        ["used", "most", "transactions"].map(|column| number(&totals, column).unwrap_or(0));
    Ok(Activity {
        at: WallTime(totals.get("now")),
        connections,
        max_connections,
        session_limit: number(&totals, "session_limit"),
        transactions,
        transactions_per_second: None,
        omitted: rows.first().and_then(|row| number(row, "total")).unwrap_or(0) - rows.len() as u64,
        sessions: lock_tree(rows.iter().map(backend).collect()),
        prepared: prepared::list(session).await?,
        limits: role_limits::list(session).await?,
    })
}

pub async fn replication(config: &PostgresConfig) -> Result<Replication, QueryError> {
    replication_of(&connect(config).await?).await
}

pub(super) async fn replication_of(session: &Session) -> Result<Replication, QueryError> {
    let slot = |row: &Row| Slot {
        name: text(row, "slot_name"),
        kind: text(row, "slot_type"),
        active: row.get("active"),
        wal_status: text(row, "wal_status"),
        retained_bytes: number(row, "retained"),
    };
    let slots = session.query(SLOTS, &[&(ROWS_MAX as i64)]).await?.iter().map(slot).collect();
    let row = session.query_one(ARCHIVER, &[]).await?;
    let event =
        |file, at: &str| row.get::<_, Option<i64>>(at).map(|at| (text(&row, file), WallTime(at)));
    Ok(Replication {
        slots,
        archives: row.get("archives"),
        files_waiting: number(&row, "waiting").unwrap_or(0),
        last_archived: event("last_archived_wal", "archived"),
        last_failed: event("last_failed_wal", "failed"),
    })
}

pub(super) async fn terminate(
    session: &Session,
    SessionId { pid, started_us }: SessionId,
) -> Result<Intervened, QueryError> {
    let find = async |signals: bool| session.query(TERMINATE, &[&pid, &started_us, &signals]).await;
    let Some(row) = find(true).await?.pop() else {
        return Ok(Intervened::Refused("that session has already ended".into()));
    };
    if let Some(why) = row.get::<_, Option<String>>("protected") {
        return Ok(Intervened::Refused(why));
    }
    for _ in 0..40 {
        if find(false).await?.is_empty() {
            let (user, database) = (text(&row, "usename"), text(&row, "datname"));
            return Ok(Intervened::Done(format!(
                "terminated session {pid} of {user} in {database}"
            )));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(Intervened::Unknown(format!("session {pid} was signalled, but has not ended yet")))
}

pub(super) async fn terminate_all(
    session: &Session,
    shown: &Selection,
    own_roles: &[&str],
) -> Result<Intervened, QueryError> {
    const LEFT: &str = "SELECT count(*) FROM pg_stat_activity WHERE pid = ANY($1)";
    session.execute("BEGIN").await?;
    let mut now = read(session, i64::MAX).await?;
    now.derive_statements();
    // A route's test write logs in as an ordinary role.
    now.sessions
        .retain(|one| !(own_roles.contains(&&*one.user) && one.application.starts_with("quorate")));
    let matching = Vec::from_iter(now.sessions.iter().filter(|one| shown.includes(*one, now.at)));
    let pids = Vec::from_iter(matching.iter().map(|one| one.id.pid));
    let starts = Vec::from_iter(matching.iter().map(|one| one.id.started_us));
    let are_idle = matching.iter().all(|one| one.doing().is_idle());
    session.execute("SELECT pg_stat_clear_snapshot()").await?;
    let signalled = session.query(TERMINATE_ALL, &[&pids, &starts, &are_idle]).await?;
    let signalled = Vec::from_iter(signalled.iter().map(|row| row.get::<_, i32>(0)));
    session.execute("COMMIT").await?;
    if signalled.is_empty() {
        return Ok(Intervened::Refused("they have all ended, changed or must stay".into()));
    }
    for _ in 0..40 {
        if session.query_one(LEFT, &[&signalled]).await?.get::<_, i64>(0) == 0 {
            return Ok(Intervened::Done(shown.outcome(signalled.len(), "session")));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let signalled = shown.describe(signalled.len(), "session");
    Ok(Intervened::Unknown(format!("signalled {signalled}, but some have not ended yet")))
}
