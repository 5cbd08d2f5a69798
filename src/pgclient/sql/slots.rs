//! Queries for replication slots and WAL senders.

use quorate_model::Lsn;
use quorate_model::readiness::Slot;

use super::{QueryError, Row, Session};

/// The PIDs of the processes that use a logical slot.
///
/// # Errors
/// [`QueryError`].
pub async fn logical_senders(client: &Session) -> Result<Vec<u32>, QueryError> {
    let sql = "SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'logical' AND active";
    pids(client, sql).await
}

async fn pids(client: &Session, sql: &'static str) -> Result<Vec<u32>, QueryError> {
    let rows = client.query(sql, &[]).await?;
    let pids = rows.iter().filter_map(|row| row.get::<_, Option<i32>>(0));
    Ok(pids.filter_map(|pid| u32::try_from(pid).ok()).collect())
}

/// The PIDs of all WAL senders.
///
/// # Errors
/// [`QueryError`].
pub async fn senders(client: &Session) -> Result<Vec<u32>, QueryError> {
    pids(client, "SELECT pid FROM pg_stat_replication").await
}

/// Builds the slot query. `$carried` is the expression for whether a slot is synchronized from the
/// primary (PostgreSQL 17 and later).
macro_rules! slots {
    ($carried:literal, $failover:literal) => {
        concat!(
            "SELECT slot_name::text AS name, slot_type = 'logical' AS logical, active, ",
            $carried,
            " AS carried, CASE WHEN slot_type = 'logical' THEN ",
            $failover,
            " END AS failover, restart_lsn::text, wal_status IS NOT DISTINCT FROM 'lost' AS lost, \
             pg_is_in_recovery() AND current_setting('hot_standby_feedback') = 'on' \
             AND coalesce(xmin, catalog_xmin) IS NOT NULL AS feeds_back, \
             greatest(coalesce(pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN \
             coalesce(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) ELSE \
             pg_current_wal_lsn() END, restart_lsn), 0), 0)::bigint AS holds \
             FROM pg_replication_slots WHERE NOT temporary AND (slot_type = 'logical' \
             OR NOT starts_with(slot_name::text, 'quorate_')) ORDER BY slot_name LIMIT 256"
        )
    };
}
const SLOTS: &str = slots!("false", "false");
const SLOTS_CARRIED: &str = slots!("synced", "failover");

/// The user's replication slots, up to 256. Temporary slots and the agent's own are excluded.
///
/// # Errors
/// [`QueryError`].
pub async fn slots(client: &Session, major: u32) -> Result<Vec<Slot>, QueryError> {
    let sql = if major >= 17 { SLOTS_CARRIED } else { SLOTS };
    let rows = client.query(sql, &[]).await?;
    let slot = |r: &Row| Slot {
        name: r.get("name"),
        logical: r.get("logical"),
        active: r.get("active"),
        holds: u64::try_from(r.get::<_, i64>("holds")).unwrap_or(0),
        carried: r.get("carried"),
        feeds_back: r.get("feeds_back"),
        lost: r.get("lost"),
        failover: r.get("failover"),
        restart_lsn: r.get::<_, Option<String>>("restart_lsn").and_then(|lsn| lsn.parse().ok()),
    };
    Ok(rows.iter().map(slot).collect())
}

/// One of the agent's slots, which retains WAL for a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The slot name.
    pub name: String,
    /// Whether the peer is streaming through the slot.
    pub active: bool,
    /// The WAL that the slot should retain has been removed (`max_slot_wal_keep_size`).
    pub lost: bool,
    /// The slot holds back vacuum with an `xmin` from a peer that once streamed through it and is
    /// not expected to advance it soon.
    pub stale: bool,
    /// The WAL that the slot retains, in bytes.
    pub holds: u64,
}

/// The names of the user's inactive physical slots.
///
/// # Errors
/// [`QueryError`].
pub async fn idle_slots(client: &Session) -> Result<Vec<String>, QueryError> {
    let sql = "SELECT slot_name::text FROM pg_replication_slots WHERE slot_type = 'physical' \
        AND NOT active AND NOT starts_with(slot_name::text, 'quorate_') ORDER BY 1";
    Ok(client.query(sql, &[]).await?.iter().map(|r| r.get(0)).collect())
}

/// The agent's slots on this server.
///
/// # Errors
/// [`QueryError`].
pub async fn kept_slots(client: &Session) -> Result<Vec<Kept>, QueryError> {
    // A primary that synchronizes slots waits for the peer until rows are old enough to be frozen.
    // Before 17, a peer streams through its slot only for that purpose.
    let sql = "SELECT slot_name::text AS name, active, coalesce(wal_status, '') = 'lost' AS lost, \
        coalesce(greatest(age(xmin), age(catalog_xmin)) >= CASE WHEN NOT pg_is_in_recovery() \
        AND coalesce(current_setting('sync_replication_slots', true), 'on') = 'on' THEN 50000000 ELSE 0 END, \
        false) AS stale, \
        greatest(coalesce(pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN \
        pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END, restart_lsn), 0), 0)::bigint \
        AS holds FROM pg_replication_slots WHERE slot_type = 'physical' \
        AND starts_with(slot_name::text, 'quorate_')";
    let kept = |r: &Row| Kept {
        name: r.get("name"),
        active: r.get("active"),
        lost: r.get("lost"),
        stale: r.get("stale"),
        holds: u64::try_from(r.get::<_, i64>("holds")).unwrap_or(0),
    };
    Ok(client.query(sql, &[]).await?.iter().map(kept).collect())
}

/// Creates a physical slot that reserves WAL immediately.
///
/// # Errors
/// [`QueryError`].
pub async fn make_slot(client: &Session, name: &str) -> Result<(), QueryError> {
    let sql = "SELECT pg_create_physical_replication_slot($1::text::name, true)::text";
    client.query(sql, &[&name]).await.map(|_| ())
}

/// Creates a physical slot that reserves no WAL until a consumer connects.
///
/// # Errors
/// [`QueryError`].
pub async fn make_unused_slot(client: &Session, name: &str) -> Result<(), QueryError> {
    let sql = "SELECT pg_create_physical_replication_slot($1::text::name)::text";
    client.query(sql, &[&name]).await.map(|_| ())
}

/// Drops the slot if it is inactive.
///
/// # Errors
/// [`QueryError`].
pub async fn drop_slot(client: &Session, name: &str) -> Result<(), QueryError> {
    let sql = "SELECT pg_drop_replication_slot(slot_name)::text FROM pg_replication_slots \
        WHERE slot_name = $1::text AND NOT active";
    client.query(sql, &[&name]).await.map(|_| ())
}

/// Advances an inactive slot to `to`, but not past the last checkpoint's redo LSN. The server keeps
/// that WAL anyway for crash recovery, and a rewound peer may need it.
///
/// # Errors
/// [`QueryError`].
pub async fn move_slot(client: &Session, name: &str, to: Lsn) -> Result<(), QueryError> {
    let sql = "SELECT pg_replication_slot_advance(s.slot_name, c.upto)::text \
        FROM (SELECT least($2::text::pg_lsn, redo_lsn) AS upto FROM pg_control_checkpoint()) c \
        JOIN pg_replication_slots s ON s.slot_name = $1::text AND NOT s.active \
        AND s.restart_lsn < c.upto";
    client.query(sql, &[&name, &to.to_string()]).await.map(|_| ())
}

/// Whether `sync_replication_slots` is on (PostgreSQL 17 and later).
///
/// # Errors
/// [`QueryError`].
pub async fn carries_slots(client: &Session) -> Result<bool, QueryError> {
    let sql = "SELECT coalesce(current_setting('sync_replication_slots', true), 'off') = 'on'";
    Ok(client.query_one(sql, &[]).await?.get(0))
}

/// The value of `synchronized_standby_slots`; empty if logical consumers wait for no standby.
///
/// # Errors
/// [`QueryError`].
pub async fn waited_for(client: &Session) -> Result<String, QueryError> {
    let sql = "SELECT coalesce(current_setting('synchronized_standby_slots', true), '')";
    Ok(client.query_one(sql, &[]).await?.get(0))
}

/// The failover slots that a standby still has from its time as primary (PostgreSQL 17 and later).
///
/// # Errors
/// [`QueryError`].
pub async fn slots_of_before(client: &Session) -> Result<Vec<String>, QueryError> {
    let sql = "SELECT slot_name::text FROM pg_replication_slots WHERE slot_type = 'logical' \
        AND failover AND NOT synced AND NOT active AND NOT temporary";
    Ok(client.query(sql, &[]).await?.iter().map(|r| r.get(0)).collect())
}
