//! A real write through a route, as a client would send it.

use quorate_model::DatabaseKind;
use quorate_model::message::Message;
use quorate_model::pooler_access::ServerRule;
use quorate_model::route::{Route, Written};
use quorate_wire::outbound::{self, Postgres};
use quorate_wire::redis::{self, ClientTls};

/// Commits a WAL record, which needs no table, and identifies the server. It does not wait for standbys,
/// whose absence is not the route's fault. Every name is qualified, because the database's owner controls
/// `search_path`.
const WRITE: &str = "SELECT pg_catalog.set_config('synchronous_commit', 'local', true), \
    pg_catalog.pg_walfile_name(pg_catalog.pg_logical_emit_message(true, 'quorate'::pg_catalog.text, 'route'::pg_catalog.text)), \
    (pg_catalog.pg_control_system()).system_identifier, \
    pg_catalog.has_table_privilege('pg_catalog.pg_db_role_setting'::pg_catalog.text, 'SELECT'::pg_catalog.text)";
const DEFAULTS: &str = "SELECT setdatabase, setrole, setting \
    FROM pg_catalog.pg_db_role_setting, pg_catalog.unnest(setconfig) setting \
    WHERE pg_catalog.starts_with(setting, 'default_transaction_read_only='::pg_catalog.text)";

/// What earlier tests and updates have shown of a pooler.
#[derive(Default)]
pub(super) struct PoolHistory {
    /// The same node is primary again, and the pooler has not reconnected to it since.
    pub(super) has_resumed: bool,
    /// The roles' and databases' `default_transaction_read_only` at the last test. A session keeps it.
    defaults: Vec<String>,
    /// The primary's access rules, if the last test has asked for them.
    pub(super) rules: Option<Result<Vec<ServerRule>, Message>>,
}

pub(super) async fn run(
    route: &Route,
    engine: DatabaseKind,
    pool: &mut PoolHistory,
) -> Result<Written, String> {
    let client = &route.client;
    if engine == DatabaseKind::Redis {
        let tls = client.ca.clone().map(|ca| ClientTls { ca: Some(ca), identity: None });
        let login =
            redis::Login { user: client.user.clone(), password: outbound::password(client)?, tls };
        let mut server =
            redis::Connection::tcp(&format!("{}:{}", client.host, client.port), &login).await?;
        server
            .call::<()>(&["SET", &format!("quorate:route:{}", route.name), "1", "EX", "60"])
            .await?;
        return Ok(Written::default());
    }
    let session = Postgres::connect(client).await?;
    let rows = session.rows(WRITE).await?;
    if let Some(pooler) = route.pooler() {
        let may_read = rows.first().is_some_and(|row| matches!(row.try_get(3), Ok(Some("t"))));
        let found = if may_read { session.rows(DEFAULTS).await? } else { vec![] };
        let defaults = Vec::from_iter(
            found.iter().map(|row| [0, 1, 2].map(|at| row.get(at).unwrap_or_default()).join(" ")),
        );
        let is_reset = pool.defaults.iter().any(|old| !defaults.contains(old));
        // PgBouncer repeats to each client what the first server connection of its pool announced.
        if pool.has_resumed || is_reset || session.is_read_only() {
            crate::pgbouncer::reconnect(pooler).await?;
        }
        pool.defaults = defaults;
        pool.rules = crate::pooler_files::server_rules(route, &session).await;
    }
    if session.is_read_only() {
        return Err("the route tells clients that the server is read-only".into());
    }
    server_of(&rows).ok_or_else(|| "unexpected reply".into())
}

/// Reads a WAL file's name and a system identifier from the second and third columns.
pub(super) fn server_of(rows: &[tokio_postgres::SimpleQueryRow]) -> Option<Written> {
    let column = |index: usize| rows.first()?.try_get(index).ok()?;
    let timeline = column(1).and_then(|file| u32::from_str_radix(file.get(..8)?, 16).ok());
    let system = column(2).and_then(|id| id.parse::<i64>().ok()).map(i64::cast_unsigned);
    timeline.and(system).map(|_| Written { system, timeline })
}
