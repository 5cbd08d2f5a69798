//! The changes inside a server that an operator can ask for. Each checks its
//! condition again, because the finding may be old by now.

use std::path::Path;
use std::time::Duration;

use quorate_config::agent::PostgresConfig;
use quorate_model::link::sql::identifier;
use quorate_model::maintenance::RepairError;
use quorate_model::remedy::{Intervened, Remedy};

use crate::activity::{connect, failure, terminate, terminate_all};
use crate::session::Session;
use crate::sql::{self, QueryError};
use crate::{corruption, role_limits};

const SETTING: &str = "default_transaction_read_only";
/// A reload takes effect asynchronously.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(50);

/// Carries out a remedy in PostgreSQL. `own_roles` are the roles that quorate logs in as.
pub async fn intervene(
    config: &PostgresConfig,
    state_dir: &Path,
    own_roles: &[&str],
    remedy: Remedy,
) -> Intervened {
    let outcome = match (connect(config).await, remedy) {
        (_, Remedy::ClearCorruption) => return clear_corruption(state_dir),
        (Err(error), _) => return Intervened::Refused(failure(error)),
        (Ok(session), Remedy::Terminate(id)) => terminate(&session, id).await,
        (Ok(session), Remedy::ResumeReplay) => resume_replay(&session).await,
        (Ok(session), Remedy::AllowWrites(database)) => {
            allow_writes(&session, database.as_deref()).await
        }
        (Ok(session), Remedy::Reload) => reload(&session).await,
        (Ok(session), Remedy::TerminateSessions(shown)) => {
            terminate_all(&session, &shown, own_roles).await
        }
        (Ok(_), Remedy::LimitRole { role, .. }) if own_roles.contains(&role.as_str()) => {
            return Intervened::Refused(format!("quorate itself logs in as {role}"));
        }
        (Ok(session), Remedy::LimitRole { role, limit, shown }) => {
            role_limits::set(&session, &role, Some(limit), shown).await
        }
        (Ok(session), Remedy::UndoLimit { role, shown }) => {
            role_limits::set(&session, &role, None, shown).await
        }
        (Ok(_), Remedy::KillClients(_) | Remedy::KillScript | Remedy::ResumePooler(_)) => {
            return Intervened::Refused("that is no remedy for PostgreSQL".into());
        }
    };
    outcome.unwrap_or_else(|error| Intervened::Unknown(failure(error)))
}

async fn resume_replay(session: &Session) -> Result<Intervened, QueryError> {
    // At a recovery target, resuming would promote the server.
    const OBSTACLE: &str = "SELECT CASE WHEN NOT pg_is_in_recovery() THEN 'it is not a standby' \
        WHEN NOT pg_is_wal_replay_paused() THEN 'replay is not paused' \
        WHEN EXISTS (SELECT FROM pg_settings WHERE setting <> '' \
            AND name ~ '^recovery_target(|_lsn|_name|_time|_xid)$') THEN 'it has a recovery target' END";
    if let Some(why) = session.query_one(OBSTACLE, &[]).await?.get::<_, Option<String>>(0) {
        return Ok(Intervened::Refused(why));
    }
    session.execute("SELECT pg_wal_replay_resume()").await?;
    Ok(Intervened::Done("resumed replay".into()))
}

pub async fn reload(session: &Session) -> Result<Intervened, QueryError> {
    if let Some(error) = sql::unreadable(session).await?.or(sql::unreadable_rule(session).await?) {
        return Ok(Intervened::Refused(format!("a configuration file has an error: {error}")));
    }
    let loaded = async || {
        let row = session.query_one("SELECT pg_conf_load_time()::text", &[]).await?;
        Ok::<String, QueryError>(row.get(0))
    };
    let before = loaded().await?;
    session.execute("SELECT pg_reload_conf()").await?;
    for _ in 0..ATTEMPTS {
        if loaded().await? != before {
            return Ok(Intervened::Done("reloaded the server's configuration".into()));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(Intervened::Unknown("the server was signalled, but has not reloaded yet".into()))
}

/// Removes a read-only default of one database, or else those of all roles and of `ALTER SYSTEM`.
async fn allow_writes(session: &Session, database: Option<&str>) -> Result<Intervened, QueryError> {
    const BY_SYSTEM: &str = "SELECT FROM pg_file_settings WHERE lower(name) = \
        'default_transaction_read_only' AND sourcefile LIKE '%/postgresql.auto.conf'";
    // An empty name stands for all databases.
    let name = database.unwrap_or_default();
    let in_catalog = sql::read_only_databases(session).await?.iter().any(|own| own == name);
    let by_system = database.is_none() && !session.query(BY_SYSTEM, &[]).await?.is_empty();
    if !in_catalog && !by_system {
        let why = format!("{SETTING} is not set by ALTER SYSTEM, ALTER ROLE ALL or ALTER DATABASE");
        return Ok(Intervened::Refused(why));
    }
    if in_catalog {
        let of =
            database.map_or("ROLE ALL".into(), |name| format!("DATABASE {}", identifier(name)));
        session.execute(&format!("BEGIN READ WRITE; ALTER {of} RESET {SETTING}; COMMIT")).await?;
    }
    if by_system {
        session.execute(&format!("ALTER SYSTEM RESET {SETTING}")).await?;
        if let Intervened::Refused(why) | Intervened::Unknown(why) = reload(session).await? {
            return Ok(Intervened::Unknown(format!("{SETTING} was reset, but {why}")));
        }
    }
    let note = if in_catalog { "; sessions that are open stay read-only" } else { "" };
    Ok(Intervened::Done(format!("reset {SETTING}{note}")))
}

fn clear_corruption(state_dir: &Path) -> Intervened {
    match corruption::known(state_dir, None).map(|what| (what, corruption::clear(state_dir))) {
        None => Intervened::Refused("it has no known damage".into()),
        Some((what, Ok(()))) => Intervened::Done(format!("cleared: {what}")),
        Some((_, Err(error))) => Intervened::Unknown(error.to_string()),
    }
}

/// PostgreSQL itself refuses a slot that is in use.
pub async fn drop_slot(config: &PostgresConfig, name: &str) -> Result<(), RepairError> {
    const DROP: &str = "SELECT pg_drop_replication_slot(slot_name)::text FROM pg_replication_slots \
        WHERE slot_name = $1::text::name AND NOT starts_with(slot_name, 'quorate_')";
    let session = Session::connect_on_request(config, None).await;
    let session = session.map_err(|error| RepairError::NotDone(error.to_string()))?;
    match session.query(DROP, &[&name]).await.map_err(repair_error)?.is_empty() {
        true => Err(RepairError::NotDone(format!("there is no slot {name} that may be dropped"))),
        false => Ok(()),
    }
}

/// Only an error from the server shows that a command had no effect. Class 57 is a cancel or a shutdown.
pub(super) fn repair_error(error: QueryError) -> RepairError {
    let is_refused = matches!(&error, QueryError::Answered { code, .. } if !code.starts_with("57"));
    let why = crate::activity::failure(error);
    if is_refused { RepairError::NotDone(why) } else { RepairError::Unknown(why) }
}
