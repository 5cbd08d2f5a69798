//! Finds and removes what blocks WAL replay on a standby.

use quorate_model::observation::LockWaits;
use quorate_model::text::counted;
use quorate_model::{NodeId, Span};

use super::{QueryError, Row, Session};
use crate::sql;

/// Finds the sessions that block replay: those holding a lock that it waits for, or else those
/// whose snapshots may conflict. `pg_blocking_pids` does not cover the startup process.
const HOLDERS: &str = "\
    SELECT a.pid, coalesce(a.usename::text, '') AS name, a.application_name, \
    coalesce(host(a.client_addr), 'local') AS place, \
    (extract(epoch FROM clock_timestamp() - coalesce(a.xact_start, a.backend_start)))::bigint \
        AS age \
    FROM pg_stat_activity s JOIN pg_stat_activity a ON a.backend_type = 'client backend' \
    AND a.application_name <> 'quorate' \
    AND CASE WHEN s.wait_event_type = 'Lock' THEN a.pid IN (SELECT h.pid FROM pg_locks w \
        JOIN pg_locks h ON h.granted AND h.locktype = w.locktype \
        AND h.database IS NOT DISTINCT FROM w.database \
        AND h.relation IS NOT DISTINCT FROM w.relation \
        AND h.classid IS NOT DISTINCT FROM w.classid AND h.objid IS NOT DISTINCT FROM w.objid \
        WHERE w.pid = s.pid AND NOT w.granted) \
    WHEN s.wait_event IN ('BufferPin', 'RecoveryConflictSnapshot', 'RecoveryConflictTablespace') \
    THEN a.backend_xmin IS NOT NULL ELSE false END \
    WHERE s.backend_type = 'startup' ORDER BY a.xact_start";

/// A session that blocks replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The backend's PID.
    pub pid: i32,
    /// The user, application, client address and age, for display.
    pub who: String,
}

/// The sessions that currently block replay.
///
/// # Errors
/// [`QueryError`].
pub async fn holders(client: &Session) -> Result<Vec<Holder>, QueryError> {
    let rows = client.query(HOLDERS, &[]).await?;
    let holder = |r: &Row| {
        let who = format!(
            "{} {} from {}, {} s",
            r.get::<_, String>("name"),
            r.get::<_, String>("application_name"),
            r.get::<_, String>("place"),
            r.get::<_, i64>("age")
        );
        Holder { pid: r.get("pid"), who }
    };
    Ok(rows.iter().map(holder).collect())
}

/// Terminates these sessions.
///
/// # Errors
/// [`QueryError`].
pub async fn end_sessions(client: &Session, pids: &[i32]) -> Result<(), QueryError> {
    let sql = "SELECT pg_terminate_backend(pid) FROM unnest($1::int[]) pid";
    client.query(sql, &[&pids]).await.map(|_| ())
}

/// Resumes paused replay.
///
/// # Errors
/// [`QueryError`].
pub async fn resume_replay(client: &Session) -> Result<(), QueryError> {
    client.execute("SELECT pg_wal_replay_resume()").await
}

/// Shorter recovery conflicts are normal on a standby and are not reported.
pub const CONFLICT_MIN: Span = Span::secs(2);

/// What blocks replay on a standby that was paused, and how to fix it.
pub fn manual_pause(node: &NodeId) -> (String, String) {
    let hint =
        format!("run SELECT pg_wal_replay_resume() on {node}, once the pause is no longer needed");
    ("a manual pause (pg_wal_replay_pause)".into(), hint)
}

/// The same for a recovery conflict. `wait` gets the first of the sessions.
pub fn held_by_sessions(
    holders: &[sql::Holder],
    node: &NodeId,
    wait: &mut Option<LockWaits>,
) -> (String, String) {
    let Some(first) = holders.first() else {
        return ("a conflict that has ended or is not visible".into(), String::new());
    };
    *wait = Some(LockWaits {
        queued_behind: None,
        sessions: 1,
        blocker: Some((first.pid, first.who.clone())),
    });
    let who: Vec<&str> = holders.iter().take(3).map(|h| h.who.as_str()).collect();
    let pids: Vec<i32> = holders.iter().map(|h| h.pid).collect();
    let hint = match pids[..] {
        [pid] => format!("run SELECT pg_terminate_backend({pid}) on {node}"),
        _ => format!("run SELECT pg_terminate_backend(unnest(ARRAY{pids:?})) on {node}"),
    };
    (format!("{} ({})", counted(holders.len(), "session"), who.join("; ")), hint)
}
