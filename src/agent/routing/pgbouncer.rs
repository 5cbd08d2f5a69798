//! PgBouncer. The agent writes the database entries to an included file, and uses the admin console.
//!
//! The file records its epoch, which is compared under a lock, so an older epoch cannot replace it.

use std::fmt::Write as _;
use std::fs::{File, TryLockError};
use std::time::Duration;

use tokio::time::timeout;

use super::Target;
use super::pause_guard::PauseGuard;
use crate::model::Span;
use crate::model::route::Pooler;
use crate::os;
use crate::wire::outbound::Postgres;

const HEADER: &str = "; Written by quorate for epoch ";
/// The limit for connecting, and for a command that waits for no client.
pub(super) const COMMAND_MAX: Span = Span::secs(2);

/// The contents of the included file.
pub fn file(pooler: &Pooler, target: &Target) -> String {
    let Target { epoch, host, port, .. } = target;
    let mut text = format!("{HEADER}{epoch}\n");
    for (name, settings) in &pooler.databases {
        let _ = writeln!(text, "{name} = host={host} port={port} {settings}");
    }
    text
}

async fn lock(pooler: &Pooler) -> Result<File, String> {
    let path = pooler.file.with_extension("lock");
    let failed = |error| format!("cannot lock {}: {error}", path.display());
    let file = File::options().create(true).append(true).open(&path).map_err(failed)?;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(Duration::from_millis(2)).await,
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
    }
}

/// The databases that lead elsewhere or are missing, each with whether its pool has to be dropped.
async fn astray<'a>(
    admin: &Postgres,
    pooler: &'a Pooler,
    target: &Target,
) -> Result<Vec<(&'a str, bool)>, String> {
    let (rows, port) = (admin.rows("SHOW DATABASES").await?, target.port.to_string());
    let check = |name: &'a String| {
        let row = rows.iter().find(|row| row.try_get("name").ok().flatten() == Some(name));
        let column = |column: &str| row?.try_get(column).ok()?;
        let is_right = (column("host"), column("port")) == (Some(&target.host), Some(&port));
        (!is_right).then(|| (name.as_str(), column("paused") == Some("0")))
    };
    Ok(pooler.databases.keys().filter_map(check).collect())
}

/// Points the databases at `target`, and returns whether any led elsewhere.
///
/// # Errors
/// If the file has a newer epoch, or PgBouncer does not show the new address afterwards.
pub async fn update(pooler: &Pooler, target: &Target) -> Result<bool, String> {
    let (_lock, path) = (lock(pooler).await?, pooler.file.display());
    let old = match std::fs::read_to_string(&pooler.file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| format!("cannot read {path}: {error}"))?,
    };
    if !old.trim().is_empty() && !old.starts_with(HEADER) {
        return Err(format!(
            "{path} was not written by quorate, so it is left alone. Hint: name a new, empty file"
        ));
    }
    let stored = old.lines().next().and_then(|line| line.strip_prefix(HEADER)?.parse().ok());
    super::must_not_be_older(target.epoch, stored, &format!("empty {path}"))?;
    let new = file(pooler, target);
    if new != old {
        os::write_durably(&pooler.file, &new)
            .map_err(|error| format!("cannot write {path}: {error}"))?;
    }
    let admin = Postgres::connect(&pooler.admin).await?;
    let before = astray(&admin, pooler, target).await?;
    if before.is_empty() && new == old {
        return Ok(false);
    }
    admin.rows("RELOAD").await?;
    if let Some((name, _)) = astray(&admin, pooler, target).await?.first() {
        return Err(format!(
            "PgBouncer's database {name} did not change. Hint: put `%include {path}` last in [databases]"
        ));
    }
    // Connections to a host that has died would hang. KILL closes them, and leaves the database paused.
    if before.iter().any(|(_, is_running)| *is_running) {
        let paused = Paused::guarded(pooler, Span::ZERO).await?;
        for (name, _) in before.iter().filter(|(_, is_running)| *is_running) {
            admin.rows(&format!("KILL \"{name}\"")).await?;
        }
        paused.resume().await;
    }
    Ok(!before.is_empty())
}

/// Databases that may be paused. If this is dropped or its process dies, the guard resumes them.
pub struct Paused<'a>(&'a Pooler, PauseGuard);

impl<'a> Paused<'a> {
    async fn guarded(pooler: &'a Pooler, lasts: Span) -> Result<Self, String> {
        Ok(Self(pooler, PauseGuard::start(pooler, lasts + COMMAND_MAX + COMMAND_MAX).await?))
    }

    /// Resumes the databases, or else leaves that to the guard, which keeps trying.
    pub async fn resume(self) {
        if resume(self.0).await.is_ok() {
            self.1.dismiss().await;
        }
    }
}

/// Makes new transactions wait, and waits for the open ones.
///
/// # Errors
/// If one outlasts the budget. The databases are resumed then.
pub async fn pause(pooler: &Pooler) -> Result<Paused<'_>, String> {
    let budget = pooler.pause_budget;
    let admin = timeout(COMMAND_MAX.std(), Postgres::connect(&pooler.admin)).await;
    let admin = admin.map_err(|_| "PgBouncer does not answer")??;
    let paused = Paused::guarded(pooler, budget + pooler.pause_limit).await?;
    let all = async {
        for name in pooler.databases.keys() {
            admin.rows(&format!("PAUSE \"{name}\"")).await?;
        }
        Ok(())
    };
    let late = |_| Err(format!("a transaction was still open after {budget} (pause_budget_ms)"));
    match timeout(budget.std(), all).await.unwrap_or_else(late) {
        Ok(()) => Ok(paused),
        Err(why) => {
            drop(admin);
            paused.resume().await;
            Err(why)
        }
    }
}

/// Resumes those databases that are paused.
pub(super) async fn resume(pooler: &Pooler) -> Result<(), String> {
    let all = async {
        let admin = Postgres::connect(&pooler.admin).await?;
        for name in pooler.databases.keys() {
            match admin.rows(&format!("RESUME \"{name}\"")).await {
                Err(why) if !why.contains("is not paused") && !why.contains("no such database") => {
                    return Err(why);
                }
                _ => {}
            }
        }
        Ok(())
    };
    timeout(COMMAND_MAX.std(), all).await.map_err(|_| "PgBouncer does not answer")?
}
