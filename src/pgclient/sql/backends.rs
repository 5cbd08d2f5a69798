//! Replacements for `pg_stat_activity` and `pg_stat_replication` in the queries that are repeated.
//!
//! Those views check and copy the query text of every session. With 1,000 sessions, one read can take 25 ms.

/// The rows of `pg_stat_activity`, with the columns that the polls use. The application name, the address and the
/// transaction id are read only for the server's own processes, WAL senders, sessions that wait for a standby, and
/// the sessions of the current user that meet `$own`. For other sessions, the name is empty and the others are null.
#[macro_export]
macro_rules! backends {
    () => {
        $crate::backends!("port = -1")
    };
    ($own:literal) => {
        concat!(
            "(SELECT b.pid, b.datid, b.usesysid, b.backend_start, b.query_start, a.client_addr, a.backend_xid, \
                coalesce(a.backend_type, 'client backend') AS backend_type, \
                coalesce(a.application_name, '') AS application_name, \
                CASE WHEN a.pid IS NULL THEN b.xact_start ELSE a.xact_start END AS xact_start, \
                CASE WHEN a.pid IS NULL THEN b.waits_for ELSE a.wait_event_type END AS wait_event_type, \
                CASE WHEN a.pid IS NULL THEN b.waits ELSE a.wait_event END AS wait_event \
            FROM (SELECT *, CASE WHEN waits_for IN ('Lock', 'IPC') THEN pg_stat_get_backend_wait_event(id) END AS waits \
                FROM (SELECT *, CASE WHEN xact_start IS NOT NULL OR query_start IS NULL \
                    THEN pg_stat_get_backend_wait_event_type(id) END AS waits_for \
                FROM (SELECT id, pg_stat_get_backend_pid(id) AS pid, nullif(pg_stat_get_backend_dbid(id), 0) AS datid, \
                    pg_stat_get_backend_userid(id) AS usesysid, pg_stat_get_backend_client_port(id) AS port, \
                    pg_stat_get_backend_start(id) AS backend_start, pg_stat_get_backend_xact_start(id) AS xact_start, \
                    pg_stat_get_backend_activity_start(id) AS query_start \
                FROM pg_stat_get_backend_idset() id OFFSET 0) b OFFSET 0) b OFFSET 0) b \
            LEFT JOIN LATERAL (SELECT * FROM pg_stat_get_activity(b.pid) WHERE port IS NULL OR waits = 'SyncRep' \
                OR b.datid IS NULL OR b.pid = ANY(ARRAY(SELECT pid FROM pg_stat_get_wal_senders())) OR ",
            $own,
            " AND pg_get_userbyid(b.usesysid) = current_user OFFSET 0) a ON true) backends"
        )
    };
}

/// The rows of `pg_stat_replication`, and whether each connection is encrypted.
#[macro_export]
macro_rules! senders {
    () => {
        "(SELECT w.*, application_name, client_addr, backend_start, ssl OR gss_enc AS is_encrypted \
        FROM pg_stat_get_wal_senders() w, pg_stat_get_activity(w.pid)) senders"
    };
}
