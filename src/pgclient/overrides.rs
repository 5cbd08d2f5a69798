//! Queries the `synchronous_commit` overrides of roles, databases and subscriptions, and the
//! sessions that they affect.

use quorate_model::link::sql::identifier;
use quorate_model::message::{Message, message};
use quorate_model::topology::Unsynchronised;

use crate::session::{Row, Session};
use crate::sql::{QueryError, canonical};

/// Reads the overrides from the shared catalogs, which cover all databases.
const OWN: &str = "\
    SELECT d.datname::text AS database, r.rolname::text AS role, NULL::text AS subscription, \
    split_part(c, '=', 2) AS value, s.setrole::bigint AS role_id, \
    s.setdatabase::bigint AS database_id FROM pg_db_role_setting s CROSS JOIN LATERAL unnest(s.setconfig) c \
    LEFT JOIN pg_database d ON d.oid = s.setdatabase LEFT JOIN pg_roles r ON r.oid = s.setrole \
    WHERE lower(split_part(c, '=', 1)) = 'synchronous_commit' \
    UNION ALL SELECT d.datname::text, NULL, s.subname::text, s.subsynccommit, 0, 0 \
    FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid WHERE s.subenabled \
    ORDER BY 1, 2, 3";

/// A `synchronous_commit` value set by `ALTER ROLE`, `ALTER DATABASE` or a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnSetting {
    /// The database that it applies to; `None` for all.
    pub database: Option<String>,
    /// The role that it applies to; `None` for all roles, or for a subscription.
    pub role: Option<String>,
    /// The subscription that it belongs to, if any.
    pub subscription: Option<String>,
    /// The OIDs of the role and the database; 0 means all.
    pub ids: RoleAndDatabase,
    /// The value, in canonical spelling.
    pub value: String,
}

impl OwnSetting {
    /// Describes what the override applies to, such as `role etl in database app`.
    pub fn whose(&self) -> String {
        if let (Some(name), Some(database)) = (&self.subscription, &self.database) {
            return format!("subscription {name} in database {database}");
        }
        match (&self.role, &self.database) {
            (Some(role), None) => format!("role {role}"),
            (None, Some(database)) => format!("database {database}"),
            (Some(role), Some(database)) => format!("role {role} in database {database}"),
            (None, None) => "all roles".into(),
        }
    }
    /// The start of the SQL statement that set the override.
    pub fn source(&self) -> String {
        match self.subscription {
            Some(_) => self.statement(),
            None => format!("{} SET", self.statement()),
        }
    }
    /// The hint for the operator: the SQL that fixes the override, or what to list in the policy.
    pub fn mend(&self) -> String {
        let (command, listed) = match self.subscription {
            Some(_) => ("SET (synchronous_commit = on)", "its database"),
            None => ("RESET synchronous_commit", "it"),
        };
        let statement = self.statement();
        format!(
            "{statement} {command}; or accept that these commits may be lost, and list {listed} \
             under unsynchronised in policy.yaml"
        )
    }
    fn statement(&self) -> String {
        if let Some(name) = &self.subscription {
            return format!("ALTER SUBSCRIPTION {}", identifier(name));
        }
        match (&self.role, &self.database) {
            (Some(role), None) => format!("ALTER ROLE {}", identifier(role)),
            (None, Some(database)) => format!("ALTER DATABASE {}", identifier(database)),
            (Some(role), Some(database)) => {
                format!("ALTER ROLE {} IN DATABASE {}", identifier(role), identifier(database))
            }
            (None, None) => "ALTER ROLE ALL".into(),
        }
    }
    /// Whether the policy lists the role or database, which excludes its commits from the data-loss
    /// assessment.
    pub fn is_listed(&self, listed: &Unsynchronised) -> bool {
        self.role.as_ref().is_some_and(|r| listed.roles.contains(r))
            || self.database.as_ref().is_some_and(|d| listed.databases.contains(d))
    }
}

/// Reads the `synchronous_commit` overrides of roles, databases and enabled subscriptions.
///
/// # Errors
/// [`QueryError`].
pub async fn own_settings(client: &Session) -> Result<Vec<OwnSetting>, QueryError> {
    let rows = client.query(OWN, &[]).await?;
    Ok(rows
        .iter()
        .map(|r| OwnSetting {
            database: r.get("database"),
            role: r.get("role"),
            subscription: r.get("subscription"),
            ids: (oid(r, "role_id"), oid(r, "database_id")),
            value: canonical(&r.get::<_, String>("value")),
        })
        .collect())
}

fn oid(row: &Row, column: &str) -> u32 {
    u32::try_from(row.get::<_, i64>(column)).unwrap_or_default()
}

/// Finds the oldest session of these roles and databases. Returns its start time, in microseconds
/// on the server's clock, and a description.
///
/// # Errors
/// [`QueryError`].
pub async fn oldest_of(
    client: &Session,
    whose: &[RoleAndDatabase],
) -> Result<Option<(i64, Message)>, QueryError> {
    let sql = "SELECT (extract(epoch FROM backend_start) * 1000000)::bigint AS since, pid, \
        coalesce(usename::text, backend_type) AS who, datname::text AS database \
        FROM pg_stat_activity WHERE datid IS NOT NULL \
        AND backend_type NOT IN ('autovacuum worker', 'parallel worker') \
        AND NOT (application_name = 'quorate' AND usename = current_user AND client_addr IS NULL) \
        AND EXISTS (SELECT FROM unnest($1::bigint[], $2::bigint[]) w(role, base) \
            WHERE role IN (0, usesysid::bigint) AND base IN (0, datid::bigint)) \
        ORDER BY backend_start LIMIT 1";
    let (roles, bases): (Vec<i64>, Vec<i64>) =
        whose.iter().map(|(role, base)| (i64::from(*role), i64::from(*base))).unzip();
    let rows = client.query(sql, &[&roles, &bases]).await?;
    Ok(rows.first().map(|row| {
        let (pid, who, database): (i32, String, Option<String>) =
            (row.get("pid"), row.get("who"), row.get("database"));
        let on = database.map_or(String::new(), |database| format!(" on {database}"));
        let which =
            message!("oldest: {who}{on}").hint(format!("run SELECT pg_terminate_backend({pid})"));
        (row.get("since"), which)
    }))
}

/// The sessions that an override applies to: the OIDs of a role and a database, which survive a
/// rename. 0 means any.
pub type RoleAndDatabase = (u32, u32);
