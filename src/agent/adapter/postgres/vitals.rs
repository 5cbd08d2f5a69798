//! Reads PostgreSQL's vitals, over a session of their own.

use super::corruption::Damage;
use super::session::{Row, Session};
use super::sql::{self, LookError};
use crate::config::agent::PostgresConfig;
use crate::model::vitals::{Vital, Vitals};
use crate::model::{Timestamp, WallTime};
use crate::os;

/// One statement, because the statistics are copied once for each transaction. `$statuses` lists the
/// archiver's status files.
macro_rules! vitals {
    ($statuses:literal) => { concat!("\
    WITH clients AS MATERIALIZED (SELECT pid, state, xact_start, application_name FROM pg_stat_get_activity(NULL) \
        WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() \
        AND NOT (application_name = 'quorate' AND client_addr IS NULL)), \
    databases AS MATERIALIZED (SELECT oid, datname::text AS name, age(datfrozenxid)::bigint AS transactions, \
        mxid_age(datminmxid)::bigint AS multixacts FROM pg_database), \
    failures AS MATERIALIZED (SELECT name, pg_stat_get_db_checksum_failures(oid) AS count, \
        pg_stat_get_db_checksum_last_failure(oid) AS at \
        FROM (SELECT oid, name FROM databases UNION ALL SELECT 0, NULL) d), \
    wal AS (SELECT CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
        ELSE pg_current_wal_lsn() END AS ends, \
        CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() END AS replayed) \
    SELECT (ends - '0/0')::bigint AS wal, (replayed - '0/0')::bigint AS replayed, \
        current_setting('max_connections')::bigint - current_setting('superuser_reserved_connections')::bigint \
            - coalesce(current_setting('reserved_connections', true), '0')::bigint AS session_limit, \
        (SELECT sum(count)::bigint FROM failures) AS checksum_failures, \
        CASE WHEN current_setting('archive_mode') <> 'off' THEN \
            (SELECT count(*) FROM ", $statuses, " WHERE name LIKE '%.ready') \
            * pg_size_bytes(current_setting('wal_segment_size')) END AS archive, \
        totals.*, states.*, slots.*, xid.*, multi.*, oldest.*, prepared.*, damage.* \
    FROM wal \
    CROSS JOIN (SELECT sum(pg_stat_get_db_xact_commit(oid))::bigint AS commits, \
        sum(pg_stat_get_db_xact_rollback(oid))::bigint AS rollbacks FROM databases) totals \
    CROSS JOIN (SELECT array_agg(name) AS states, array_agg(count) AS sessions FROM \
        (SELECT name, count(state) AS count FROM (VALUES ('active'), ('idle'), ('idle in transaction')) s (name) \
        LEFT JOIN clients ON replace(state, ' (aborted)', '') = name GROUP BY name) s) states \
    CROSS JOIN LATERAL (SELECT array_agg(slot_name::text ORDER BY restart_lsn) AS slots, \
        array_agg((ends - restart_lsn)::bigint ORDER BY restart_lsn) AS retained \
        FROM pg_get_replication_slots() WHERE restart_lsn IS NOT NULL) slots \
    CROSS JOIN (SELECT name AS xid_in, transactions FROM databases ORDER BY 2 DESC LIMIT 1) xid \
    CROSS JOIN (SELECT name AS multi_in, multixacts FROM databases ORDER BY 2 DESC LIMIT 1) multi \
    LEFT JOIN (SELECT (extract(epoch FROM now() - xact_start) * 1000)::bigint AS oldest, \
        concat('pid ', pid, ' (', concat_ws(', ', nullif(left(application_name, 40), ''), state), ')') AS oldest_is \
        FROM clients WHERE xact_start IS NOT NULL ORDER BY xact_start LIMIT 1) oldest ON true \
    LEFT JOIN (SELECT (extract(epoch FROM now() - prepared) * 1000)::bigint AS prepared, left(gid, 80) AS gid \
        FROM pg_prepared_xact() ORDER BY 1 DESC LIMIT 1) prepared ON true \
    LEFT JOIN (SELECT name AS damaged, (extract(epoch FROM at) * 1000)::bigint AS damaged_at \
        FROM failures WHERE at IS NOT NULL ORDER BY at DESC LIMIT 1) damage ON true") };
}
const VITALS: &str = vitals!("pg_ls_dir('pg_wal/archive_status') name");
/// This function needs no superuser, but is slower with a long backlog.
const VITALS_OF_MONITOR: &str = vitals!("pg_ls_archive_statusdir()");

/// The counters whose rates are vitals.
const RATES: [(Vital, &str); 4] = [
    (Vital::Commits, "commits"),
    (Vital::Rollbacks, "rollbacks"),
    (Vital::WalRate, "wal"),
    (Vital::ReplayRate, "replayed"),
];

struct Counters {
    at: Timestamp,
    values: [Option<u64>; RATES.len()],
    own_transactions: u64,
}

#[derive(Default)]
pub(in crate::agent) struct Reader {
    session: Option<Session>,
    last: Option<Counters>,
}

fn number(row: &Row, column: &str) -> Option<u64> {
    row.get::<_, Option<i64>>(column).map(|number| number.max(0).unsigned_abs())
}

fn pairs(row: &Row, labels: &str, values: &str) -> impl Iterator<Item = (String, u64)> + use<> {
    let values = row.get::<_, Option<Vec<i64>>>(values).unwrap_or_default();
    let values = values.into_iter().map(|value| value.max(0).unsigned_abs());
    row.try_get::<_, Vec<String>>(labels).unwrap_or_default().into_iter().zip(values)
}

impl Reader {
    /// Adds the server's vitals, and returns its last checksum failure.
    pub(in crate::agent) async fn read(
        &mut self,
        config: &PostgresConfig,
        may_connect: bool,
        vitals: &mut Vitals,
    ) -> Option<Damage> {
        if self.session.take_if(|session| session.is_closed()).is_some() {
            self.last = None;
        }
        if self.session.is_none() && may_connect {
            self.session = connect(config).await.ok();
        }
        let row = self.session.as_ref()?.query_one(VITALS, &[]).await;
        let row =
            row.inspect_err(|error| tracing::debug!("cannot read the vitals: {error}")).ok()?;
        self.add(row, sql::own_transactions(), vitals)
    }

    /// The same over a session that has committed `own_transactions`.
    pub(super) async fn read_as_monitor(
        &mut self,
        session: &Session,
        own_transactions: u64,
        vitals: &mut Vitals,
    ) -> Result<Option<Damage>, LookError> {
        Ok(self.add(session.query_one(VITALS_OF_MONITOR, &[]).await?, own_transactions, vitals))
    }

    fn add(&mut self, row: Row, own_transactions: u64, vitals: &mut Vitals) -> Option<Damage> {
        self.add_rates(&row, own_transactions, vitals);
        vitals.set_each(Vital::Sessions, pairs(&row, "states", "sessions"));
        vitals.set_each(Vital::SlotWal, pairs(&row, "slots", "retained"));
        for (vital, column) in [
            (Vital::SessionLimit, "session_limit"),
            (Vital::ChecksumFailures, "checksum_failures"),
            (Vital::ArchiveWal, "archive"),
        ] {
            vitals.set(vital, number(&row, column));
        }
        for (vital, column, subject) in [
            (Vital::TransactionAge, "transactions", "xid_in"),
            (Vital::MultixactAge, "multixacts", "multi_in"),
            (Vital::OldestTransaction, "oldest", "oldest_is"),
            (Vital::OldestPrepared, "prepared", "gid"),
        ] {
            // Without a transaction, the oldest has no age.
            vitals.set(vital, number(&row, column).or(Some(0)));
            vitals.name(vital, row.get(subject));
        }
        let replay = number(&row, "wal").zip(number(&row, "replayed"));
        vitals.set(Vital::ReplayLeft, replay.map(|(end, replayed)| end.saturating_sub(replayed)));
        let at = WallTime(row.get::<_, Option<i64>>("damaged_at")?);
        Some(Damage { database: row.get("damaged"), at })
    }

    fn add_rates(&mut self, row: &Row, own_transactions: u64, vitals: &mut Vitals) {
        let values = RATES.map(|(_, column)| number(row, column));
        let now = Counters { at: os::now(), values, own_transactions };
        if let Some(before) = &self.last {
            for (index, (vital, _)) in RATES.into_iter().enumerate() {
                // A counter that was reset has no rate.
                let both = now.values[index].zip(before.values[index]);
                let rise = both.and_then(|(now, before)| now.checked_sub(before));
                let own = match vital {
                    Vital::Commits => now.own_transactions - before.own_transactions,
                    _ => 0,
                };
                let passed = now.at.since(before.at).as_millis().max(1);
                let rate = |rise: u64| rise.saturating_sub(own).saturating_mul(1_000) / passed;
                vitals.set(vital, rise.map(rate));
            }
        }
        self.last = Some(now);
    }
}

async fn connect(config: &PostgresConfig) -> Result<Session, LookError> {
    let session = Session::connect_spare(config).await?;
    session.execute("SET statement_timeout = '2s'; SET jit = off").await?;
    Ok(session)
}
