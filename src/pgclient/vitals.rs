//! Reads PostgreSQL's vitals, over a session of their own.

use quorate_config::agent::PostgresConfig;
use quorate_model::queried::Need;
use quorate_model::sessions::Owner;
use quorate_model::statements::Errors;
use quorate_model::vitals::{Vital, Vitals};
use quorate_model::{Timestamp, WallTime};
use quorate_os as os;

use crate::catalog_watch::CatalogWatch;
use crate::corruption::Damage;
use crate::session::{Column, Row, Session};
use crate::sql::{self, QueryError};
use crate::statements::{Circumstances, Sampler};
use crate::transactions::Transactions;

macro_rules! archive {
    ($statuses:literal) => {
        concat!(
            "SELECT CASE WHEN current_setting('archive_mode') <> 'off' THEN (SELECT count(*) FROM ",
            $statuses,
            " WHERE name LIKE '%.ready') * pg_size_bytes(current_setting('wal_segment_size')) END AS archive"
        )
    };
}

/// Each part returns one row, and no two have a column of the same name.
macro_rules! parts {
    ($($name:literal $sql:literal,)*) => {
        /// For a role that may be denied some of them, with what each reads.
        pub(super) const PARTS: &[(&str, &str)] = &[$(($name, $sql)),*];
        /// One statement, because the statistics are copied once for each transaction.
        const VITALS: &str = concat!(
            "SELECT * FROM (", archive!("pg_ls_dir('pg_wal/archive_status') name"), ") archive",
            $(", (", $sql, ") \"", $name, "\"",)*
        );
    };
}

parts! {
    "the WAL rates" "SELECT (CASE WHEN recovery THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
            ELSE pg_current_wal_lsn() END - '0/0')::bigint AS wal, \
        (CASE WHEN recovery THEN pg_last_wal_replay_lsn() END - '0/0')::bigint AS replayed \
        FROM pg_is_in_recovery() recovery",
    "the limits" "SELECT current_setting('max_connections')::bigint \
            - current_setting('superuser_reserved_connections')::bigint \
            - coalesce(current_setting('reserved_connections', true), '0')::bigint AS session_limit, \
        array_agg(name) AS safeguards, array_agg((current_setting(name) = 'off')::int::bigint) AS are_off \
        FROM (VALUES ('autovacuum'), ('fsync')) s (name)",
    "the settings of the log" "SELECT current_setting('lc_messages') ~ '^(C|POSIX|en|$)' \
        AND current_setting('log_destination') ~* 'stderr|csvlog|jsonlog' \
        AND current_setting('log_min_messages') NOT IN ('log', 'fatal', 'panic') AS logs_errors",
    "the limit of the WAL" "SELECT pg_size_bytes(current_setting('max_wal_size')) AS wal_limit",
    "the commit rates" "SELECT sum(pg_stat_get_db_xact_commit(oid))::bigint AS commits, \
        sum(pg_stat_get_db_xact_rollback(oid))::bigint AS rollbacks FROM pg_database",
    "the checksum failures" "SELECT sum(count)::bigint AS checksum_failures, \
        (array_agg(name ORDER BY at DESC) FILTER (WHERE at IS NOT NULL))[1] AS damaged, \
        (extract(epoch FROM max(at)) * 1000)::bigint AS damaged_at \
        FROM (SELECT name, pg_stat_get_db_checksum_failures(oid) AS count, pg_stat_get_db_checksum_last_failure(oid) AS at \
            FROM (SELECT oid, datname::text AS name FROM pg_database UNION ALL SELECT 0, NULL) d) failures",
    "the session counts" "WITH everyone AS MATERIALIZED (SELECT pid, state, xact_start, query_start, state_change, \
            application_name, usesysid, client_addr, wait_event_type, \
            wait_event_type = 'Lock' AND wait_event NOT IN ('advisory', 'virtualxid') AS waits \
            FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'), \
        clients AS (SELECT * FROM everyone WHERE pid <> pg_backend_pid() \
            AND NOT (application_name = 'quorate' AND client_addr IS NULL)) \
        SELECT * FROM (SELECT array_agg(name) AS states, array_agg(count) AS sessions FROM \
            (SELECT name, count(state) AS count FROM (VALUES ('active'), ('idle'), ('idle in transaction')) s (name) \
            LEFT JOIN clients ON replace(state, ' (aborted)', '') = name GROUP BY name) s) states \
        CROSS JOIN (SELECT (SELECT count(*) FROM everyone) AS connections, count(*) AS io_waits \
            FROM clients WHERE wait_event_type = 'IO') totals \
        CROSS JOIN (SELECT array_agg(name) AS group_states, array_agg(count) AS group_sizes, \
            array_agg(coalesce(application_name, '')) AS group_applications, \
            array_agg(coalesce(pg_get_userbyid(usesysid)::text, '')) AS group_users \
            FROM (SELECT DISTINCT ON (1) replace(state, ' (aborted)', '') AS name, application_name, usesysid, count(*) \
            FROM clients WHERE state IN ('active', 'idle') OR state LIKE 'idle in%' AND state_change < now() - interval '5 s' \
            GROUP BY 1, 2, 3 ORDER BY 1, 4 DESC, 2) g) groups \
        CROSS JOIN (SELECT count(*) AS lock_waits, \
            (extract(epoch FROM now() - min(query_start)) * 1000)::bigint AS lock_wait FROM clients WHERE waits) locks \
        LEFT JOIN (SELECT (extract(epoch FROM now() - xact_start) * 1000)::bigint AS oldest, \
            concat('pid ', pid, ' (', concat_ws(', ', nullif(left(application_name, 40), ''), state), ')') AS oldest_is \
            FROM clients WHERE xact_start IS NOT NULL ORDER BY xact_start LIMIT 1) oldest ON true",
    "what the slots retain" "SELECT array_agg(name ORDER BY restart_lsn) FILTER (WHERE restart_lsn IS NOT NULL) AS slots, \
        array_agg((ends - restart_lsn)::bigint ORDER BY restart_lsn) FILTER (WHERE restart_lsn IS NOT NULL) AS retained, \
        max(age) AS slot_age, (array_agg(name ORDER BY age DESC) FILTER (WHERE age IS NOT NULL))[1] AS oldest_slot \
        FROM (SELECT slot_name::text AS name, restart_lsn, greatest(age(xmin), age(catalog_xmin))::bigint AS age, \
            CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
            ELSE pg_current_wal_lsn() END AS ends FROM pg_get_replication_slots()) slots",
    "the transaction ages" "SELECT max(age(datfrozenxid))::bigint AS transactions, \
        max(mxid_age(datminmxid))::bigint AS multixacts, \
        (array_agg(datname::text ORDER BY age(datfrozenxid) DESC))[1] AS xid_in, \
        (array_agg(datname::text ORDER BY mxid_age(datminmxid) DESC))[1] AS multi_in FROM pg_database",
    "the prepared transactions" "SELECT (extract(epoch FROM now() - min(prepared)) * 1000)::bigint AS prepared, \
        (array_agg(left(gid, 80) ORDER BY prepared))[1] AS gid FROM pg_prepared_xact()",
    "the subscriptions" "SELECT array_agg(name ORDER BY is_down DESC) AS subscriptions, \
        array_agg(is_down ORDER BY is_down DESC) AS are_down \
        FROM (SELECT subname::text AS name, (NOT EXISTS (SELECT FROM pg_stat_subscription w WHERE w.subname = s.subname \
                AND w.relid IS NULL AND w.received_lsn IS NOT NULL))::int::bigint AS is_down \
            FROM pg_subscription s WHERE subenabled AND NOT pg_is_in_recovery() \
            AND NOT starts_with(subname::text, 'quorate_')) subscriptions",
}

/// This function needs no superuser, but is slower with a long backlog.
pub(super) const ARCHIVE_OF_MONITOR: &str = archive!("pg_ls_archive_statusdir()");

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
pub struct Reader {
    session: Option<Session>,
    last: Option<Counters>,
    /// The clients' transactions between the last two readings.
    transactions: u64,
    /// The log has each error, in English.
    logs_errors: bool,
    pub(crate) sampler: Sampler,
    pub catalog: CatalogWatch,
}

/// The rows of the parts that could be read.
struct Columns(Vec<Row>);

impl Columns {
    /// `None` if no part has the column.
    fn get<T: Column>(&self, column: &str) -> Option<T> {
        self.0.iter().find_map(|row| row.try_get(column).ok())
    }

    fn number(&self, column: &str) -> Option<u64> {
        self.get::<Option<i64>>(column)?.map(|number| number.max(0).unsigned_abs())
    }

    fn pairs(&self, labels: &str, values: &str) -> impl Iterator<Item = (String, u64)> + use<> {
        let values = self.get::<Option<Vec<i64>>>(values).flatten().unwrap_or_default();
        let values = values.into_iter().map(|value| value.max(0).unsigned_abs());
        self.get::<Vec<String>>(labels).unwrap_or_default().into_iter().zip(values)
    }
}

impl Reader {
    /// Adds the server's vitals, and returns its last checksum failure.
    pub async fn read(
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
        self.add(vec![row], sql::own_transactions(), vitals)
    }

    pub fn with(sampler: Sampler) -> Self {
        Self { sampler, ..Self::default() }
    }

    /// After `read`, adds what describes the application.
    pub async fn read_application(
        &mut self,
        config: &PostgresConfig,
        (is_primary, errors): (bool, Option<Errors>),
        vitals: &mut Vitals,
    ) {
        let Some((used, limit)) = vitals.connections() else { return };
        let has_free_connection = used + 2 < limit;
        let Self { session: Some(session), sampler, catalog, .. } = self else { return };
        let errors = errors.filter(|_| self.logs_errors);
        let now = Circumstances {
            config: Some(config),
            has_free_connection,
            transactions: self.transactions,
            errors,
        };
        sampler.shared.lock().ledger.follow_role(is_primary);
        let sampled = sampler.read(session, now).await;
        let watched = match is_primary && has_free_connection {
            true => catalog.run(session, Some(config)).await,
            false => Ok(()),
        };
        self.add_application(is_primary, vitals);
        if let Err(error) = sampled.and(watched) {
            tracing::debug!("cannot measure the application: {error}");
        }
    }

    /// The same over the session of a server that has no agent.
    pub(super) async fn read_statements_of(
        &mut self,
        server: &Transactions,
        is_primary: bool,
    ) -> Result<(), QueryError> {
        let now = Circumstances {
            config: None,
            has_free_connection: false,
            transactions: self.transactions,
            errors: None,
        };
        self.sampler.shared.lock().ledger.follow_role(is_primary);
        let read = server.several(self.sampler.read(&server.session, now));
        server.optional(("the statements", Need::Detail), read).await?;
        Ok(())
    }

    pub(super) async fn read_catalog_of(
        &mut self,
        server: &Transactions,
        is_primary: bool,
    ) -> Result<(), QueryError> {
        if is_primary {
            let run = server.several(self.catalog.run(&server.session, None));
            server.optional(("the tables and sequences", Need::Detail), run).await?;
        }
        Ok(())
    }

    pub(super) fn add_application(&mut self, is_primary: bool, vitals: &mut Vitals) {
        if !is_primary {
            self.catalog.forget();
        }
        self.catalog.add_sequences(vitals);
        let measured = self.sampler.shared.lock();
        measured.ledger.add_figures(os::now(), vitals);
        measured.ledger.add_jumps(os::now(), vitals);
    }

    /// Like `read`, from the rows of any parts, over a session that has committed `own_transactions`.
    pub(super) fn add(
        &mut self,
        rows: Vec<Row>,
        own_transactions: u64,
        vitals: &mut Vitals,
    ) -> Option<Damage> {
        let found = Columns(rows);
        self.add_rates(&found, own_transactions, vitals);
        self.logs_errors = found.get("logs_errors") == Some(true);
        for (vital, labels, values) in [
            (Vital::Sessions, "states", "sessions"),
            (Vital::LargestGroup, "group_states", "group_sizes"),
            (Vital::SlotWal, "slots", "retained"),
            (Vital::SettingOff, "safeguards", "are_off"),
            (Vital::SubscriptionDown, "subscriptions", "are_down"),
        ] {
            vitals.set_each(vital, found.pairs(labels, values));
        }
        let [states, applications, users] = ["group_states", "group_applications", "group_users"]
            .map(|column| found.get::<Vec<String>>(column).unwrap_or_default());
        for (state, (application, user)) in states.iter().zip(applications.into_iter().zip(users)) {
            vitals.name_group(state, Owner { application, user });
        }
        for (vital, column) in [
            (Vital::Connections, "connections"),
            (Vital::IoWaits, "io_waits"),
            (Vital::SessionLimit, "session_limit"),
            (Vital::WalLimit, "wal_limit"),
            (Vital::ChecksumFailures, "checksum_failures"),
            (Vital::ArchiveWal, "archive"),
            (Vital::LockWaits, "lock_waits"),
            (Vital::LongestLockWait, "lock_wait"),
        ] {
            vitals.set(vital, found.number(column));
        }
        for (vital, column, subject) in [
            (Vital::TransactionAge, "transactions", "xid_in"),
            (Vital::MultixactAge, "multixacts", "multi_in"),
            (Vital::SlotAge, "slot_age", "oldest_slot"),
            (Vital::OldestTransaction, "oldest", "oldest_is"),
            (Vital::OldestPrepared, "prepared", "gid"),
        ] {
            let Some(subject) = found.get::<Option<String>>(subject) else { continue };
            // Without a transaction, the oldest has no age.
            vitals.set(vital, found.number(column).or(Some(0)));
            vitals.name(vital, subject);
        }
        let replay = found.number("wal").zip(found.number("replayed"));
        vitals.set(Vital::ReplayLeft, replay.map(|(end, replayed)| end.saturating_sub(replayed)));
        let at = WallTime(found.get::<Option<i64>>("damaged_at")??);
        Some(Damage { database: found.get("damaged")?, at })
    }

    fn add_rates(&mut self, found: &Columns, own_transactions: u64, vitals: &mut Vitals) {
        let values = RATES.map(|(_, column)| found.number(column));
        let now = Counters { at: os::now(), values, own_transactions };
        self.transactions = 0;
        if let Some(before) = &self.last {
            for (index, (vital, _)) in RATES.into_iter().enumerate() {
                // A counter that was reset has no rate.
                let both = now.values[index].zip(before.values[index]);
                let rise = both.and_then(|(now, before)| now.checked_sub(before));
                let own = match vital {
                    Vital::Commits => now.own_transactions - before.own_transactions,
                    _ => 0,
                };
                if matches!(vital, Vital::Commits | Vital::Rollbacks) {
                    self.transactions += rise.unwrap_or(0).saturating_sub(own);
                }
                let passed = now.at.since(before.at).as_millis().max(1);
                let rate = |rise: u64| rise.saturating_sub(own).saturating_mul(1_000) / passed;
                vitals.set(vital, rise.map(rate));
            }
        }
        self.last = Some(now);
    }
}

async fn connect(config: &PostgresConfig) -> Result<Session, QueryError> {
    let session = Session::connect_spare(config).await?;
    session.execute("SET statement_timeout = '2s'; SET jit = off").await?;
    Ok(session)
}
