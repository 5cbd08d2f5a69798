//! What the routes need in the databases: the right to connect, and the functions with which PgBouncer looks up
//! passwords and its agent the access rules.

use std::collections::{BTreeMap, BTreeSet};

use quorate_config::agent::PostgresConfig;
use quorate_config::hba::{POOLER_USER, ROUTE_USER, looked_up_databases, on_server};
use quorate_model::link::sql::{identifier, literal};
use quorate_model::topology::Cluster;
use quorate_model::wording::joined;

use crate::session::Session;
use crate::sql::QueryError;

/// PgBouncer's `auth_query`.
pub const LOOKUP: &str = "SELECT * FROM pg_quorate.login($1)";
const FUNCTIONS: &str = include_str!("lookups.sql");
const LOGIN: &str = "pg_quorate.login";
const RULES: &str = "pg_quorate.access_rules";
/// No standby may be able to acknowledge, and a setting may make sessions read-only.
const BEGIN: &str =
    "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = '1s'";
/// The owner's default privileges must not disclose the passwords' hashes.
const GRANTEES: &str = "SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END \
    FROM pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner))) \
    WHERE pronamespace = 'pg_quorate'::regnamespace AND grantee <> proowner";

/// What the routes need in one database.
#[derive(Default)]
pub struct Needs {
    /// Those of quorate's roles that connect to it.
    connecting: BTreeSet<&'static str>,
    /// Each function, with a role that calls it.
    calls: BTreeSet<(&'static str, String)>,
}

/// By the database's name.
pub fn needs(cluster: &Cluster) -> BTreeMap<&str, Needs> {
    let mut all = BTreeMap::<_, Needs>::new();
    for route in &cluster.routes {
        let user = route.client.user.as_deref().unwrap_or("postgres");
        if user == ROUTE_USER {
            let name = route.client.database.as_deref().unwrap_or("postgres");
            let pooled = route.pooler().and_then(|pooler| pooler.databases.get(name));
            let name = pooled.map_or(name, |settings| on_server(name, settings));
            all.entry(name).or_default().connecting.insert(ROUTE_USER);
        }
        for name in looked_up_databases(route) {
            let own = all.entry(name).or_default();
            own.connecting.insert(POOLER_USER);
            own.calls.extend([(LOGIN, POOLER_USER.into()), (RULES, user.into())]);
        }
    }
    all
}

impl Needs {
    pub fn has_lookup(&self) -> bool {
        !self.calls.is_empty()
    }

    /// An SQL condition for any database. A role that does not exist may not connect.
    pub fn may_connect(&self, database: &str) -> String {
        let one = |role: &&str| {
            let (role, database) = (literal(role), literal(database));
            format!(
                "has_database_privilege(to_regrole({role})::oid, {database}, 'CONNECT') IS TRUE"
            )
        };
        joined(self.connecting.iter().map(one), " AND ")
    }

    pub async fn are_met(
        &self,
        postgres: &PostgresConfig,
        database: &str,
    ) -> Result<bool, QueryError> {
        let calls = self.calls.iter().map(|(function, role)| {
            let role = format!("to_regrole({})::oid", literal(&identifier(role)));
            format!(
                " AND has_schema_privilege({role}, to_regnamespace('pg_quorate')::oid, 'USAGE') \
                 AND has_function_privilege({role}, to_regproc('{function}')::oid, 'EXECUTE') \
                 AND (SELECT strpos(current, prosrc) > 0 FROM pg_proc WHERE oid = to_regproc('{function}'))"
            )
        });
        // A function that an earlier release created is replaced.
        let current = literal(if self.has_lookup() { FUNCTIONS } else { "" });
        let conditions = self.may_connect(database) + &String::from_iter(calls);
        let sql = format!("SELECT {conditions} FROM (VALUES ({current})) functions (current)");
        Ok(Session::connect_to(postgres, database).await?.values(&sql).await? == ["t"])
    }

    pub async fn meet(&self, postgres: &PostgresConfig, database: &str) -> Result<(), QueryError> {
        let session = Session::connect_to(postgres, database).await?;
        let (database, roles) = (identifier(database), joined(&self.connecting, ", "));
        session
            .execute(&format!("{BEGIN}; GRANT CONNECT ON DATABASE {database} TO {roles}"))
            .await?;
        if self.has_lookup() {
            session.execute(FUNCTIONS).await?;
            for grantee in session.values(GRANTEES).await? {
                session
                    .execute(&format!("REVOKE ALL ON FUNCTION {LOGIN}, {RULES} FROM {grantee}"))
                    .await?;
            }
        }
        for (function, role) in &self.calls {
            let role = identifier(role);
            let grants = format!(
                "GRANT USAGE ON SCHEMA pg_quorate TO {role}; GRANT EXECUTE ON FUNCTION {function} TO {role}"
            );
            session.execute(&grants).await?;
        }
        session.execute("COMMIT").await
    }
}
