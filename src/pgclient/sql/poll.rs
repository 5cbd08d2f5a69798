//! The regular poll of the server: its role, WAL positions, managed settings, replication
//! connections and waiting sessions.

use quorate_model::observation::{LockWaits, StandbyFacts};
use quorate_model::{Lsn, NodeId, Span};
use quorate_os as os;
use quorate_pgdata::settings::Moving;

use super::{QueryError, Row, Session, millis};
use crate::overrides::{OwnSetting, own_settings};

/// The result of polling a standby.
#[derive(Clone, Debug, Default)]
pub struct StandbyPoll {
    /// Whether the server is in recovery; false if it has been promoted.
    pub recovery: bool,
    /// The LSN received and flushed; `None` if nothing was received since the server started.
    pub received: Option<Lsn>,
    /// The LSN replayed.
    pub replayed: Lsn,
    /// The PID of the WAL receiver, whether it is connected or still connecting.
    pub receiver: Option<u32>,
    /// The connection string that the WAL receiver has used; empty until it is connected.
    pub receiver_conninfo: String,
    /// Whether the WAL receiver is streaming and has had a recent message from the upstream.
    pub streaming: bool,
    /// Age of the upstream's last message.
    pub upstream_age: Option<Span>,
    /// All local WAL is replayed, and the server is waiting for more.
    pub exhausted: bool,
    /// The managed settings in effect in this session, and therefore in the postmaster.
    pub moving: Moving,
    /// Whether `fsync` is on, so that the flush position can be trusted.
    pub syncs: bool,
    /// The source of `default_transaction_read_only = on`, which would block client writes after a
    /// promotion; `None` if it is not on for the server.
    pub read_only: Option<String>,
    /// The number of client sessions.
    pub sessions: u32,
    /// The start of the oldest session that is not the agent's, on `clock`.
    pub oldest: Option<i64>,
    /// The start of the newest session, on `clock`.
    pub newest: Option<i64>,
    /// The server's clock, in microseconds.
    pub clock: i64,
    /// When the server last loaded its configuration, on `clock`.
    pub loaded: i64,
    /// Replay is paused, or a pause was requested.
    pub paused: bool,
    /// `recovery_min_apply_delay`; empty if there is no delay.
    pub delay: String,
    /// The startup process is waiting on a recovery conflict: a lock, a buffer pin or a snapshot.
    pub conflicts: bool,
    /// The duration of the query.
    pub took: Span,
}

/// The result of polling a primary.
#[derive(Clone, Debug, Default)]
pub struct PrimaryPoll {
    /// The WAL write position.
    pub written: Lsn,
    /// The WAL flush position.
    pub flushed: Lsn,
    /// The WAL insert position, where the next record begins.
    pub inserted: Lsn,
    /// The current timeline.
    pub timeline: u32,
    /// The managed settings in effect.
    pub moving: Moving,
    /// The monitored settings and connections, which can weaken the durability of commits.
    pub guarded: Guarded,
    /// The server's clock, in microseconds.
    pub clock: i64,
    /// When the server last loaded its configuration, on `clock`.
    pub loaded: i64,
    /// The end of the WAL, including records that are not written yet.
    pub end: Lsn,
    /// Start of the oldest session and of the oldest transaction that are not the agent's.
    pub oldest: (Option<i64>, Option<i64>),
    /// The latest start of any of those sessions and transactions.
    pub newest: Option<i64>,
    /// The connection limit for ordinary roles if it is reached; otherwise `None`.
    pub full: Option<u32>,
    /// The sessions that have long been waiting for locks.
    pub lock_waits: Option<Box<LockWaits>>,
    /// The PIDs of the sessions that are waiting for a synchronous standby.
    pub waiters: Vec<i32>,
    /// The transaction of each of those: its id, or else when it began; 0 if unknown.
    pub waiting_transactions: Vec<i64>,
    /// The number of client sessions.
    pub sessions: u32,
    /// The rows of `pg_stat_replication`.
    pub standbys: Vec<StandbyFacts>,
}

/// The monitored settings and replication connections of a primary.
#[derive(Clone, Debug, Default)]
pub struct Guarded {
    /// `fsync`, `full_page_writes`, `synchronous_commit` of the agent's own session.
    pub server: [String; 3],
    /// `synchronous_commit` set for a database, a role, or both.
    pub own: Vec<OwnSetting>,
    /// The source of `default_transaction_read_only = on`; `None` if it is not on for the server.
    pub(crate) read_only: Option<String>,
    /// The replication connections.
    pub receivers: Vec<Connection>,
    /// The application names, in lower case, that several live connections use at once.
    pub twice: Vec<String>,
}

/// The result of polling a server in either role.
#[derive(Clone, Debug)]
pub enum ServerPoll {
    /// The server is in recovery.
    Standby(StandbyPoll),
    /// Not in recovery.
    Primary(PrimaryPoll),
}

const STANDBY: &str = concat!(
    "\
    SELECT pg_is_in_recovery() AS recovery, pg_last_wal_receive_lsn()::text AS received, \
    coalesce(pg_last_wal_replay_lsn(), '0/0')::text AS replayed, a.*, \
    coalesce(r.status, '') = 'streaming' AS streaming, \
    coalesce(r.conninfo, '') AS receiver_conninfo, \
    (extract(epoch FROM clock_timestamp() - r.last_msg_receipt_time) * 1000)::bigint \
        AS upstream_age, \
    CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END AS paused, \
    current_setting('recovery_min_apply_delay') AS delay, \
    (extract(epoch FROM pg_conf_load_time()) * 1000000)::bigint AS loaded, \
    current_setting('primary_conninfo') AS conninfo, \
    current_setting('primary_slot_name') AS slot, \
    current_setting('wal_retrieve_retry_interval') AS retry, \
    current_setting('wal_receiver_timeout') AS receiver_timeout, \
    current_setting('synchronous_standby_names') AS sync, \
    current_setting('restore_command') AS restore, current_setting('fsync') AS fsync, \
    current_setting('synchronized_standby_slots', true) AS waited_for, \
    CASE WHEN current_setting('default_transaction_read_only') = 'on' THEN (SELECT \
        coalesce(sourcefile || ':' || sourceline, source) FROM pg_settings \
        WHERE name = 'default_transaction_read_only' \
        AND source NOT IN ('user', 'database', 'database user')) END AS read_only \
    FROM (SELECT max(pid) FILTER (WHERE backend_type = 'walreceiver') AS receiver, \
        coalesce(max(wait_event) FILTER (WHERE backend_type = 'startup'), '') AS waits, \
        coalesce(max(wait_event_type) FILTER (WHERE backend_type = 'startup'), '') AS waits_for, \
        count(*) FILTER (WHERE backend_type = 'client backend' \
            AND application_name <> 'quorate')::int AS sessions, \
        (extract(epoch FROM min(backend_start) FILTER (WHERE datid IS NOT NULL \
            AND backend_type <> 'parallel worker' \
            AND NOT (application_name = 'quorate' AND pg_get_userbyid(usesysid) = current_user \
            AND client_addr IS NULL))) * 1000000)::bigint AS session, \
        (extract(epoch FROM max(backend_start) FILTER (WHERE datid IS NOT NULL)) \
            * 1000000)::bigint AS newest, \
        (extract(epoch FROM clock_timestamp()) * 1000000)::bigint AS clock \
        FROM ",
    crate::backends!("true"),
    ") a LEFT JOIN pg_stat_wal_receiver r ON true"
);

// A logical WAL sender counts as a session: it is connected to a database and can run SQL.
macro_rules! primary {
    ($positions:literal) => { concat!("SELECT ", $positions, ", \
    (extract(epoch FROM pg_conf_load_time()) * 1000000)::bigint AS loaded, \
    current_setting('primary_conninfo') AS conninfo, \
    current_setting('primary_slot_name') AS slot, \
    current_setting('wal_retrieve_retry_interval') AS retry, \
    current_setting('wal_receiver_timeout') AS receiver_timeout, \
    current_setting('synchronous_standby_names') AS sync, \
    current_setting('restore_command') AS restore, current_setting('fsync') AS fsync, \
    current_setting('synchronized_standby_slots', true) AS waited_for, \
    current_setting('full_page_writes') AS pages, \
    current_setting('synchronous_commit') AS commits, \
    current_setting('max_connections')::int \
        - current_setting('superuser_reserved_connections')::int \
        - coalesce(current_setting('reserved_connections', true), '0')::int AS ordinary, \
    CASE WHEN current_setting('default_transaction_read_only') = 'on' THEN (SELECT \
        coalesce(sourcefile || ':' || sourceline, source) FROM pg_settings \
        WHERE name = 'default_transaction_read_only' \
        AND source NOT IN ('user', 'database', 'database user')) END AS read_only, \
    (extract(epoch FROM clock_timestamp()) * 1000000)::bigint AS clock, a.* \
    FROM (SELECT count(*) FILTER (WHERE backend_type = 'client backend')::int AS sessions, \
        (extract(epoch FROM min(backend_start)) * 1000000)::bigint AS session, \
        (extract(epoch FROM min(xact_start)) * 1000000)::bigint AS transaction, \
        (extract(epoch FROM greatest(max(backend_start), max(xact_start))) * 1000000)::bigint \
            AS newest, \
        array_agg(pid ORDER BY query_start) FILTER (WHERE wait_event_type = 'Lock' \
            AND wait_event NOT IN ('advisory', 'virtualxid') \
            AND query_start < clock_timestamp() - interval '100 ms') AS locked, \
        (extract(epoch FROM clock_timestamp() - min(query_start) FILTER (WHERE wait_event_type = 'Lock' \
            AND wait_event NOT IN ('advisory', 'virtualxid'))) * 1000)::bigint AS locked_for, \
        (extract(epoch FROM clock_timestamp() - min(xact_start)) * 1000)::bigint AS open_for, \
        array_agg(pid) FILTER (WHERE wait_event = 'SyncRep') AS waiters, \
        array_agg(coalesce(backend_xid::text::bigint, \
            (extract(epoch FROM xact_start) * 1000000)::bigint, 0)) \
            FILTER (WHERE wait_event = 'SyncRep') AS waiting_transactions \
        FROM ", crate::backends!(), " WHERE datid IS NOT NULL \
        AND backend_type NOT IN ('autovacuum worker', 'parallel worker') \
        AND NOT (application_name = 'quorate' AND pg_get_userbyid(usesysid) = current_user \
            AND client_addr IS NULL)) a") };
}
const PRIMARY: &str = primary!(
    "pg_current_wal_lsn()::text AS written, pg_current_wal_flush_lsn()::text AS flushed, \
    pg_current_wal_insert_lsn()::text AS inserted, pg_walfile_name(pg_current_wal_lsn()) AS segment"
);
/// Some hosted servers do not tell their WAL position.
pub(crate) const PRIMARY_WITHOUT_WAL: &str = primary!("''::text AS segment");

const STANDBYS: &str = concat!(
    "\
    SELECT application_name AS node, state, sync_state, \
    coalesce(sent_lsn, '0/0')::text AS sent, coalesce(flush_lsn, '0/0')::text AS flushed, \
    coalesce(replay_lsn, '0/0')::text AS replayed, \
    (extract(epoch FROM flush_lag) * 1000)::bigint AS lag, \
    (floor(extract(epoch FROM replay_lag)) * 1000)::bigint AS replay_lag, \
    coalesce(clock_timestamp() - reply_time < interval '2.5 s', false) AS answers, \
    pid, (extract(epoch FROM backend_start) * 1000000)::bigint AS began, \
    coalesce(host(client_addr), 'the local socket') AS place \
    FROM ",
    crate::senders!(),
    " ORDER BY application_name"
);

pub(crate) fn lsn(row: &Row, column: &str) -> Lsn {
    row.try_get::<_, Option<String>>(column)
        .ok()
        .flatten()
        .and_then(|t| t.parse().ok())
        .unwrap_or_default()
}
fn sessions(row: &Row) -> u32 {
    u32::try_from(row.get::<_, i32>("sessions")).unwrap_or(0)
}

/// Polls the server.
///
/// # Errors
/// [`QueryError`].
pub async fn poll_role(client: &Session) -> Result<ServerPoll, QueryError> {
    let recovery: bool = client.query_one("SELECT pg_is_in_recovery()", &[]).await?.get(0);
    if recovery {
        return Ok(ServerPoll::Standby(poll_standby(client).await?));
    }
    poll_primary(client, PRIMARY, own_settings(client)).await.map(ServerPoll::Primary)
}

pub(crate) async fn poll_primary(
    client: &Session,
    query: &'static str,
    overrides: impl Future<Output = Result<Vec<OwnSetting>, QueryError>>,
) -> Result<PrimaryPoll, QueryError> {
    // Read the acknowledgements before the waiting sessions; see `cancelled_waits`.
    let (rows, row, own) = tokio::try_join!(
        biased;
        client.query(STANDBYS, &[]),
        client.query_one(query, &[]),
        overrides
    )?;
    let full = is_full(client, &row).await?;
    let written = lsn(&row, "written");
    let segment: String = row.get("segment");
    let standbys = rows
        .iter()
        .map(|r| {
            let flushed = lsn(r, "flushed");
            StandbyFacts {
                node: NodeId::new(r.get::<_, String>("node")),
                state: r.get::<_, Option<String>>("state").unwrap_or_default(),
                sync_state: r.get::<_, Option<String>>("sync_state").unwrap_or_default(),
                sent: lsn(r, "sent"),
                flushed,
                replayed: lsn(r, "replayed"),
                lag_bytes: written.bytes_since(flushed),
                lag: millis(r, "lag"),
                replay_lag: millis(r, "replay_lag").filter(|lag| *lag >= Span::secs(1)),
            }
        })
        .collect();
    Ok(PrimaryPoll {
        written,
        flushed: lsn(&row, "flushed"),
        inserted: lsn(&row, "inserted"),
        timeline: timeline_of(&segment),
        moving: moving(&row),
        guarded: Guarded {
            server: ["fsync", "pages", "commits"].map(|column| row.get(column)),
            own,
            read_only: row.get("read_only"),
            receivers: rows.iter().map(connection).collect(),
            twice: twice(&rows),
        },
        clock: row.get("clock"),
        loaded: row.get("loaded"),
        end: lsn(&row, "inserted"),
        oldest: (row.get("session"), row.get("transaction")),
        newest: row.get("newest"),
        full,
        lock_waits: lock_waits(client, &row).await?.map(Box::new),
        waiters: row.get::<_, Option<Vec<i32>>>("waiters").unwrap_or_default(),
        waiting_transactions: row
            .get::<_, Option<Vec<i64>>>("waiting_transactions")
            .unwrap_or_default(),
        sessions: sessions(&row),
        standbys,
    })
}

/// Sessions that wait for a lock count if one has waited 5 s, or its holder's transaction is that old: clients
/// with a shorter timeout never wait so long. Advisory locks and `CREATE INDEX CONCURRENTLY` wait by design.
/// The holder is looked up seldom and only for the first few, because that stalls the lock manager for a moment.
async fn lock_waits(client: &Session, row: &Row) -> Result<Option<LockWaits>, QueryError> {
    // A prepared transaction has the pid 0, and no session.
    const BLOCKER: &str = "SELECT b.pid, concat_ws(', ', nullif(left(application_name, 40), ''), state), \
        wait_event_type IS NOT DISTINCT FROM 'Lock' AS waits, \
        (extract(epoch FROM clock_timestamp() - xact_start) * 1000)::bigint AS age \
        FROM (SELECT unnest(pg_blocking_pids(w)) AS pid FROM unnest($1::int4[]) w) b \
        LEFT JOIN pg_stat_activity a ON a.pid = b.pid ORDER BY waits, xact_start LIMIT 1";
    // A request that is not granted blocks later ones on its table, which the holder alone would let pass.
    const QUEUE: &str = "SELECT a.pid, concat_ws(', ', nullif(left(application_name, 40), ''), l.mode) \
        FROM pg_locks l JOIN pg_stat_activity a USING (pid) \
        WHERE NOT l.granted AND l.locktype = 'relation' AND l.pid = ANY($1) AND $2 = ANY(pg_blocking_pids(l.pid)) \
        AND EXISTS (SELECT FROM pg_locks w WHERE NOT w.granted AND w.pid = ANY($1) AND w.relation = l.relation \
            AND l.pid = ANY(pg_blocking_pids(w.pid)) AND $2 <> ALL(pg_blocking_pids(w.pid))) \
        ORDER BY a.query_start LIMIT 1";
    const CHAIN_MAX: usize = 8;
    const LONG: Option<Span> = Some(Span::secs(5));
    const NOTICEABLE: Option<Span> = Some(Span::secs(1));
    let Some(waiting) = row.get::<_, Option<Vec<i32>>>("locked") else { return Ok(None) };
    let waited = millis(row, "locked_for");
    if waited < NOTICEABLE && millis(row, "open_for") < LONG {
        return Ok(None);
    }
    let first = &waiting[..waiting.len().min(3)];
    let mut found = client.query(BLOCKER, &[&first]).await?;
    // Ending a blocker that is waiting itself would only let the next session take its place.
    for _ in 0..CHAIN_MAX {
        let Some(link) = found.first().filter(|row| row.get("waits")) else { break };
        let pid = vec![link.get::<_, i32>(0)];
        found = client.query(BLOCKER, &[&pid]).await?;
    }
    let Some(holder) = found.first() else { return Ok(None) };
    let blocker: Option<(i32, String)> =
        Some((holder.get(0), holder.get(1))).filter(|(pid, _)| *pid != 0);
    let has_lasted = waited.max(millis(holder, "age")) >= LONG || blocker.is_none();
    let sessions = u32::try_from(waiting.len()).unwrap_or(u32::MAX);
    let queue = match blocker.as_ref().filter(|_| has_lasted && sessions > 1) {
        Some((pid, _)) => client.query(QUEUE, &[&first, pid]).await?,
        None => vec![],
    };
    let queued_behind = queue.first().map(|row| (row.get(0), row.get(1)));
    Ok(has_lasted.then_some(LockWaits { sessions, blocker, queued_behind }))
}

/// Returns the connection limit for ordinary roles if it is reached. The agent can use reserved
/// connections, so it must count sessions instead of trying to connect. The exact count is queried
/// only near the limit.
async fn is_full(client: &Session, row: &Row) -> Result<Option<u32>, QueryError> {
    /// An upper bound on the agent's own sessions.
    const OWN_MAX: u32 = 10;
    let ordinary = u32::try_from(row.get::<_, i32>("ordinary")).unwrap_or(0);
    if sessions(row) + OWN_MAX < ordinary {
        return Ok(None);
    }
    let count = concat!(
        "SELECT count(*)::int AS sessions FROM ",
        crate::backends!(),
        " WHERE backend_type = 'client backend'"
    );
    let all = sessions(&client.query_one(count, &[]).await?);
    Ok((all >= ordinary).then_some(ordinary))
}

fn moving(row: &Row) -> Moving {
    Moving {
        conninfo: row.get("conninfo"),
        slot: row.get("slot"),
        sync: row.get("sync"),
        restore: row.get("restore"),
        waited_for: row.get("waited_for"),
        retry: row.get("retry"),
        receiver_timeout: row.get("receiver_timeout"),
        ..Moving::default()
    }
}

fn connection(row: &Row) -> Connection {
    let streams = row.get::<_, Option<String>>("state").is_some_and(|state| state == "streaming");
    Connection {
        id: (row.get("pid"), row.get("began")),
        name: row.get("node"),
        place: row.get("place"),
        // The reply time is not used here, because it comes from the standby's clock.
        confirms: streams,
        flushed: lsn(row, "flushed"),
    }
}

/// The names under which more than one connection replied recently. A broken connection stays
/// listed next to its replacement for a while, but no longer replies.
fn twice(rows: &[Row]) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    let mut twice = Vec::new();
    for row in rows.iter().filter(|r| r.get::<_, bool>("answers")) {
        let name = row.get::<_, String>("node").to_ascii_lowercase();
        if !seen.insert(name.clone()) {
            twice.push(name);
        }
    }
    twice
}

/// The current timeline of a primary.
///
/// # Errors
/// [`QueryError`].
pub async fn timeline(client: &Session) -> Result<u32, QueryError> {
    let sql = "SELECT pg_walfile_name(pg_current_wal_lsn())";
    Ok(timeline_of(&client.query_one(sql, &[]).await?.get::<_, String>(0)))
}

fn timeline_of(segment: &str) -> u32 {
    segment.get(..8).and_then(|t| u32::from_str_radix(t, 16).ok()).unwrap_or(0)
}

/// Polls a standby.
///
/// # Errors
/// [`QueryError`].
pub async fn poll_standby(client: &Session) -> Result<StandbyPoll, QueryError> {
    let asked = os::now();
    let row = client.query_one(STANDBY, &[]).await?;
    let waits: String = row.get("waits");
    let upstream_age = millis(&row, "upstream_age");
    Ok(StandbyPoll {
        took: os::now().since(asked),
        recovery: row.get("recovery"),
        received: row.get::<_, Option<String>>("received").and_then(|t| t.parse().ok()),
        replayed: lsn(&row, "replayed"),
        receiver: row.get::<_, Option<i32>>("receiver").and_then(|pid| u32::try_from(pid).ok()),
        receiver_conninfo: row.get("receiver_conninfo"),
        // The status remains "streaming" while the receiver hangs.
        streaming: row.get("streaming") && upstream_age.is_none_or(|age| age <= RECEIVED_MAX),
        upstream_age,
        exhausted: waits == "RecoveryRetrieveRetryInterval" || waits == "RecoveryWalStream",
        moving: moving(&row),
        syncs: row.get::<_, String>("fsync") == "on",
        read_only: row.get("read_only"),
        sessions: sessions(&row),
        oldest: row.get("session"),
        newest: row.get("newest"),
        clock: row.get("clock"),
        loaded: row.get("loaded"),
        paused: row.get("paused"),
        delay: Some(row.get::<_, String>("delay")).filter(|d| d != "0").unwrap_or_default(),
        conflicts: row.get::<_, String>("waits_for") == "Lock" || CONFLICTS.contains(&&*waits),
    })
}

/// The longest that a healthy WAL receiver goes without a message. It requests a reply after half
/// of `wal_receiver_timeout` (5 s).
const RECEIVED_MAX: Span = Span::secs(4);

/// The wait events of the startup process for recovery conflicts other than locks.
const CONFLICTS: [&str; 3] =
    ["BufferPin", "RecoveryConflictSnapshot", "RecoveryConflictTablespace"];

/// A replication connection, from `pg_stat_replication`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    /// The WAL sender's PID and start time. The time is needed because PIDs are reused.
    pub id: (i32, i64),
    /// The connection's `application_name`.
    pub name: String,
    /// The client address, for display.
    pub place: String,
    /// The connection is in state `streaming`, so it can acknowledge commits.
    pub confirms: bool,
    /// The WAL position that it has acknowledged.
    pub flushed: Lsn,
}
