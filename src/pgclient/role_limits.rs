//! Sets a role's connection limit, and undoes that. The former limit is kept as a setting of the role, so an
//! undo also works after a role change.

use quorate_model::inspection::RoleLimit;
use quorate_model::link::sql::identifier;
use quorate_model::remedy::Intervened;

use crate::activity::{rows_if_allowed, text};
use crate::session::{Row, Session};
use crate::sql::QueryError;

const FORMER: &str = "quorate.former_connection_limit";
/// The limit that quorate set. Once someone else has changed that, there is nothing to undo.
const OWN: &str = "quorate.connection_limit";

macro_rules! roles {
    ($filter:literal) => {
        concat!(
            "SELECT rolname::text, rolconnlimit, (SELECT split_part(setting, '=', 2)::int FROM unnest(rolconfig) setting \
                WHERE setting ~ '^quorate[.]former_connection_limit=-?[0-9]{1,9}$' \
                AND 'quorate.connection_limit=' || rolconnlimit = ANY (rolconfig)) AS former, \
            CASE WHEN pg_is_in_recovery() THEN 'this is a standby; name the primary' \
                WHEN rolsuper THEN 'PostgreSQL does not limit a superuser' \
                WHEN rolreplication THEN 'the role is for replication' \
                WHEN starts_with(rolname::text, 'quorate_') THEN 'the role is one of quorate''s own' END AS obstacle \
            FROM pg_roles WHERE ",
            $filter
        )
    };
}

fn limit_in(row: &Row) -> RoleLimit {
    RoleLimit {
        role: text(row, "rolname"),
        limit: row.get("rolconnlimit"),
        former: row.get("former"),
    }
}

/// Those that quorate has set come first, and then those of the roles that have sessions.
pub(super) async fn list(session: &Session) -> Result<Vec<RoleLimit>, QueryError> {
    const LIST: &str = roles!(
        "rolconnlimit >= 0 ORDER BY former, \
        oid NOT IN (SELECT coalesce(pg_stat_get_backend_userid(id), 0) FROM pg_stat_get_backend_idset() id), 1"
    );
    Ok(rows_if_allowed(session, LIST).await?.iter().map(limit_in).collect())
}

fn describe(limit: i64) -> String {
    if limit < 0 { "none".into() } else { limit.to_string() }
}

/// Without `wanted`, it restores the former limit.
pub(super) async fn set(
    session: &Session,
    role: &str,
    wanted: Option<u32>,
    shown: i32,
) -> Result<Intervened, QueryError> {
    let refused = |why: String| Ok(Intervened::Refused(why));
    let Some(row) = session.query(roles!("rolname::text = $1"), &[&role]).await?.pop() else {
        return refused(format!("there is no role {role}"));
    };
    if let Some(why) = row.get::<_, Option<String>>("obstacle") {
        return refused(why);
    }
    let RoleLimit { limit: old, former, .. } = limit_in(&row);
    if old != shown {
        return refused(format!("its limit has meanwhile become {}", describe(old.into())));
    }
    let alter = format!("ALTER ROLE {}", identifier(role));
    let (new, note) = match (wanted, former) {
        (Some(new), former) if i32::try_from(new).is_ok() => {
            let former = former.unwrap_or(old);
            (i64::from(new), format!("SET {FORMER} = '{former}'; {alter} SET {OWN} = '{new}'"))
        }
        (Some(new), _) => return refused(format!("{new} is too high for a limit")),
        (None, Some(former)) => (former.into(), format!("RESET {FORMER}; {alter} RESET {OWN}")),
        (None, None) => return refused(format!("quorate did not set the limit of {role}")),
    };
    let change =
        format!("BEGIN READ WRITE; {alter} CONNECTION LIMIT {new}; {alter} {note}; COMMIT");
    session.execute(&change).await?;
    let (old, new) = (describe(old.into()), describe(new));
    Ok(Intervened::Done(format!("changed the connection limit of {role} from {old} to {new}")))
}
