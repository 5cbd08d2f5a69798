//! Measures the clients' statements: with `pg_stat_statements` where that can be read, and otherwise by sampling the
//! sessions. No sampled text is ever sent to a server.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_config::agent::PostgresConfig;
use quorate_model::link::sql::identifier;
use quorate_model::statements::{Counters, Errors, Ledger, Sighting, Source, Text, Work};
use quorate_model::wording::joined;
use quorate_model::{Span, Timestamp};
use quorate_os as os;

use crate::activity::{number, text};
use crate::session::{Row, Session};
use crate::sql::QueryError;

/// The other databases are searched for the extension this often.
const SEARCH_INTERVAL: Span = Span::secs(300);
/// A longer text is of no use on a screen.
const TEXT_CHARS_MAX: usize = 20_000;

/// The owner of a schema can replace a function in it, so a superuser calls only one in a superuser's schema.
const EXTENSION: &str = "SELECT current_setting('shared_preload_libraries') ~ 'pg_stat_statements' AS is_loaded, e.* \
    FROM (SELECT) one LEFT JOIN (SELECT nspname::text AS schema, 'toplevel' = ANY(proargnames) AS has_levels, \
        'total_exec_time' = ANY(proargnames) AS has_plans \
    FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace \
    JOIN pg_proc p ON pronamespace = n.oid AND proname = 'pg_stat_statements' AND proargtypes = '16' \
    JOIN pg_roles r ON r.oid = CASE pg_get_userbyid(nspowner) WHEN 'pg_database_owner' \
        THEN (SELECT datdba FROM pg_database WHERE datname = current_database()) ELSE nspowner END \
    WHERE extname = 'pg_stat_statements' AND proowner = extowner AND has_schema_privilege(n.oid, 'USAGE') \
        AND (rolsuper OR current_setting('is_superuser') = 'off')) e ON true";

/// Other sessions' text is in the encodings of their databases, so it is passed on unconverted.
macro_rules! unconverted {
    () => {
        "set_config('client_encoding', current_setting('server_encoding'), true)"
    };
}

/// `pg_stat_activity` would copy the text of every idle session.
const SAMPLE: &str = concat!(
    "WITH busy AS MATERIALIZED (SELECT pg_stat_get_backend_pid(id) AS pid, count(*) OVER () AS total \
        FROM pg_stat_get_backend_idset() id WHERE pg_stat_get_backend_dbid(id) <> 0 \
        AND (pg_stat_get_backend_xact_start(id) IS NOT NULL \
            OR pg_stat_get_backend_activity_start(id) > now() - interval '5 s') ORDER BY random() LIMIT 100) \
    SELECT (total + 50) / 100 AS weight, state = 'active' AS is_running, query, datname::text, \
        pg_encoding_to_char(encoding)::text AS encoding, \
        octet_length(query) + 4 < pg_size_bytes(current_setting('track_activity_query_size')) AS is_whole, \
        (extract(epoch FROM CASE state WHEN 'active' THEN statement_timestamp() ELSE state_change END \
            - query_start) * 1e6)::bigint AS took \
    FROM ",
    unconverted!(),
    " encoded, busy, pg_stat_get_activity(busy.pid) a JOIN pg_database d ON d.oid = a.datid \
    WHERE backend_type = 'client backend' AND a.pid <> pg_backend_pid() AND query <> '' \
        AND application_name NOT LIKE 'quorate%' AND NOT starts_with(pg_get_userbyid(usesysid)::text, 'quorate_') \
        AND (state = 'active' OR state IN ('idle', 'idle in transaction') AND state_change > now() - interval '5 s')"
);
const ACTIVE_TIME: &str =
    "SELECT (sum(pg_stat_get_db_active_time(oid)) * 1000)::bigint AS active FROM pg_database";

/// How to call the extension in one database.
struct Extension {
    schema: String,
    has_levels: bool,
    has_plans: bool,
}

impl Extension {
    /// Also returns whether the library is loaded.
    async fn find(session: &Session) -> Result<(bool, Option<Self>), QueryError> {
        let row = session.query_one(EXTENSION, &[]).await?;
        let is_loaded = row.get("is_loaded");
        let schema = row.get::<_, Option<String>>("schema").filter(|_| is_loaded);
        let of = |schema: String| Self {
            schema: identifier(&schema),
            has_levels: row.get("has_levels"),
            has_plans: row.get("has_plans"),
        };
        Ok((is_loaded, schema.map(of)))
    }

    /// `omits_own_role` is for a login whose statements the server counts.
    async fn counters(
        &self,
        session: &Session,
        omits_own_role: bool,
    ) -> Result<Counters, QueryError> {
        let time = if self.has_plans { "total_exec_time" } else { "total_time" };
        let level = if self.has_levels { "toplevel" } else { "true" };
        let sql = format!(
            "SELECT array_agg(queryid) AS ids, array_agg(calls) AS calls, array_agg(({time} * 1000)::bigint) AS times \
             FROM {}.pg_stat_statements(false) WHERE queryid IS NOT NULL AND {level} AND userid <> ALL (ARRAY( \
                SELECT oid FROM pg_roles WHERE starts_with(rolname::text, 'quorate_') \
                OR {omits_own_role} AND rolname = current_user AND NOT rolsuper AND NOT EXISTS ( \
                    SELECT FROM pg_stat_get_backend_idset() id WHERE pg_stat_get_backend_userid(id) = oid \
                    AND pg_stat_get_backend_pid(id) <> pg_backend_pid())))",
            self.schema
        );
        let mut all = Counters::new();
        for row in session.query_once(&sql).await? {
            let [ids, calls, times] = ["ids", "calls", "times"]
                .map(|it| row.get::<_, Option<Vec<i64>>>(it).unwrap_or_default());
            for (id, (count, time)) in ids.into_iter().zip(calls.into_iter().zip(times)) {
                let work = Work { count: count.unsigned_abs(), time_us: time.unsigned_abs() };
                all.entry(id).or_default().add(work);
            }
        }
        Ok(all)
    }
}

/// The figures, and where their texts are. The sampler and the inquiries share them.
#[derive(Default)]
pub struct Measured {
    pub ledger: Ledger,
    /// The database with the extension, unless that is the session's own.
    database: Option<String>,
}

#[derive(Clone, Default)]
pub struct Shared(Arc<Mutex<Measured>>);

impl Shared {
    pub fn lock(&self) -> MutexGuard<'_, Measured> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The agent fetches the texts only for an operator.
    pub async fn fetch_texts(&self, config: &PostgresConfig) -> Result<(), QueryError> {
        if self.lock().ledger.undescribed().is_empty() {
            return Ok(());
        }
        let database = self.lock().database.clone();
        self.describe(&Session::connect_on_request(config, database.as_deref()).await?).await
    }

    pub(super) async fn describe(&self, session: &Session) -> Result<(), QueryError> {
        let ids = self.lock().ledger.undescribed();
        if ids.is_empty() {
            return Ok(());
        }
        let (_, Some(Extension { schema, .. })) = Extension::find(session).await? else {
            return Ok(());
        };
        let sql = format!(
            "SELECT DISTINCT ON (queryid) queryid, left(query, {TEXT_CHARS_MAX}) AS query, datname::text, \
                length(query) <= {TEXT_CHARS_MAX} AS is_whole \
             FROM {schema}.pg_stat_statements(true) LEFT JOIN pg_database d ON d.oid = dbid \
             WHERE queryid = ANY('{{{}}}') AND query IS NOT NULL ORDER BY queryid, calls DESC",
            joined(ids, ",")
        );
        let of = |row: &Row| {
            let (database, query) = (text(row, "datname"), text(row, "query"));
            (row.get("queryid"), Text { database, query, is_whole: row.get("is_whole") })
        };
        let rows = session.query_once(&sql).await?;
        self.lock().ledger.describe(rows.iter().map(of));
        Ok(())
    }
}

/// What a reading needs besides its session.
pub(super) struct Circumstances<'a> {
    /// How to reach the other databases; `None` without an agent.
    pub(super) config: Option<&'a PostgresConfig>,
    pub(super) has_free_connection: bool,
    /// The clients' transactions since the last reading.
    pub(super) transactions: u64,
    pub(super) errors: Option<Errors>,
}

#[derive(Default)]
pub struct Sampler {
    pub(crate) shared: Shared,
    active_us: Option<u64>,
    /// The databases that are still to be searched for the extension, and when that search began.
    unsearched: Vec<String>,
    searched_at: Option<Timestamp>,
}

impl Sampler {
    pub fn of(shared: Shared) -> Self {
        Self { shared, ..Self::default() }
    }

    pub(super) async fn read(
        &mut self,
        session: &Session,
        now: Circumstances<'_>,
    ) -> Result<(), QueryError> {
        let counters = match (Extension::find(session).await?, now.config) {
            ((_, Some(extension)), config) => {
                self.shared.lock().database = None;
                Some(extension.counters(session, config.is_none()).await?)
            }
            ((true, None), Some(config)) if now.has_free_connection => {
                self.counters_elsewhere(session, config).await?
            }
            // Samples would replace the history of the counters.
            ((true, None), _) if self.shared.lock().database.is_some() => return Ok(()),
            _ => None,
        };
        if let Some(counters) = counters {
            let source = (Source::PgStatStatements, os::now());
            self.shared.lock().ledger.note_counters(source, counters, now.errors);
            return Ok(());
        }
        let rows = session.query(SAMPLE, &[]).await?;
        let active_us = match session.version.starts_with("13") {
            true => None,
            false => number(&session.query_one(ACTIVE_TIME, &[]).await?, "active"),
        };
        let before = std::mem::replace(&mut self.active_us, active_us);
        let active_us = active_us.zip(before).and_then(|(now, before)| now.checked_sub(before));
        let seen = rows.iter().map(sighting).collect();
        self.shared.lock().ledger.note_sessions(
            os::now(),
            seen,
            (now.transactions, active_us),
            now.errors,
        );
        Ok(())
    }

    /// The connection is not kept, because it would prevent `DROP DATABASE`.
    async fn counters_elsewhere(
        &mut self,
        own: &Session,
        config: &PostgresConfig,
    ) -> Result<Option<Counters>, QueryError> {
        let known = self.shared.lock().database.clone();
        let is_due = self.searched_at.is_none_or(|at| os::now().since(at) >= SEARCH_INTERVAL);
        if known.is_none() && self.unsearched.is_empty() && is_due {
            (self.unsearched, self.searched_at) = (own.databases().await?, Some(os::now()));
        }
        let Some(database) = known.or_else(|| self.unsearched.pop()) else { return Ok(None) };
        let found = match Session::connect_to(config, &database).await {
            Ok(session) => Extension::find(&session).await?.1.map(|it| (session, it)),
            Err(QueryError::Answered { .. }) => None,
            Err(error) => return Err(error),
        };
        self.shared.lock().database = found.as_ref().map(|_| database);
        let Some((session, extension)) = found else { return Ok(None) };
        extension.counters(&session, false).await.map(Some)
    }
}

fn sighting(row: &Row) -> Sighting {
    Sighting {
        text: Text {
            database: text(row, "datname"),
            query: row.decoded("query", &text(row, "encoding")),
            is_whole: row.get("is_whole"),
        },
        is_running: row.get("is_running"),
        took_us: number(row, "took").unwrap_or(0),
        weight: number(row, "weight").unwrap_or(0).max(1),
    }
}
