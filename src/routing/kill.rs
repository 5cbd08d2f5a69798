//! PgBouncer's `KILL`, without its effect on clients that are logging in.
//!
//! Before version 1.26.2, `KILL` frees a pool that such a client still points to. When its login completes, it runs
//! as the role of whichever pool has that memory by then, or PgBouncer crashes. A disabled database refuses a login
//! at its end, so the database stays disabled until those logins are over.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use quorate_model::route::Pooler;
use quorate_wire::outbound::Postgres;
use tokio::time::{sleep, timeout};
use tokio_postgres::SimpleQueryRow;

use crate::pgbouncer::{self, command, text};

/// How long the logins get to end on their own, before and after the `KILL`.
const LOGIN_WAIT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The file that lists the databases which an agent has disabled. It is locked while that agent works on them.
fn disabled_file(pooler: &Pooler) -> PathBuf {
    pooler.file.with_extension("disabled")
}

/// Closes every connection of the pooler's databases, and leaves them paused.
pub(super) async fn kill(admin: &Postgres, pooler: &Pooler) -> Result<(), String> {
    let path = disabled_file(pooler);
    let mut file = pgbouncer::lock(&path).await?;
    // A database that its owner has disabled stays so.
    let rows = admin.rows("SHOW DATABASES").await?;
    let enabled = rows.iter().filter(|row| text(row, "disabled") == "0");
    let names = enabled.map(|row| text(row, "name"));
    for name in names.filter(|name| pooler.databases.contains_key(name)) {
        writeln!(file, "{}", serde_json::json!(name))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        admin.rows(&command("DISABLE", &name)).await?;
    }
    let _ = timeout(LOGIN_WAIT, await_end(admin, logins(admin).await?)).await;
    for name in pooler.databases.keys() {
        admin.rows(&command("KILL", name)).await?;
    }
    enable(admin, &mut file).await
}

/// Finishes a [`kill`] that was interrupted.
pub(super) async fn finish(admin: &Postgres, pooler: &Pooler) -> Result<(), String> {
    let path = disabled_file(pooler);
    if path.metadata().is_ok_and(|file| file.len() > 0) {
        enable(admin, &mut pgbouncer::lock(&path).await?).await?;
    }
    Ok(())
}

async fn enable(admin: &Postgres, file: &mut File) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("the list of disabled databases: {error}");
    let stale = logins(admin).await?;
    if timeout(LOGIN_WAIT, await_end(admin, stale.clone())).await.is_err() {
        // A client that has gone silent would otherwise keep the database disabled for a minute.
        admin.rows("SET client_login_timeout = '0.3'").await?;
        await_end(admin, stale).await?;
    }
    let settings = admin.rows("SHOW CONFIG").await?;
    let is_shortened = |row: &SimpleQueryRow| {
        text(row, "key") == "client_login_timeout" && text(row, "value") == "0.3"
    };
    if settings.iter().any(is_shortened) {
        admin.rows("RELOAD").await?;
    }
    let listed = file.rewind().and_then(|()| std::io::read_to_string(&*file)).map_err(failed)?;
    let rows = admin.rows("SHOW DATABASES").await?;
    for name in listed.lines().filter_map(|line| serde_json::from_str::<String>(line).ok()) {
        if rows.iter().any(|row| text(row, "name") == name) {
            admin.rows(&command("ENABLE", &name)).await?;
        }
    }
    file.set_len(0).map_err(failed)
}

/// The clients that are logging in and have a pool. After a `KILL`, that pool's name cannot
/// be trusted.
async fn logins(admin: &Postgres) -> Result<BTreeSet<[String; 3]>, String> {
    let rows = admin.rows("SHOW SOCKETS").await?;
    let has_pool = |row: &&SimpleQueryRow| {
        text(row, "state") == "cl_login" && text(row, "database") != "(nodb)"
    };
    let identity = |row| ["addr", "port", "ptr"].map(|column| text(row, column));
    Ok(rows.iter().filter(has_pool).map(identity).collect())
}

async fn await_end(admin: &Postgres, mut awaited: BTreeSet<[String; 3]>) -> Result<(), String> {
    while !awaited.is_empty() {
        sleep(POLL_INTERVAL).await;
        awaited = &awaited & &logins(admin).await?;
    }
    Ok(())
}
