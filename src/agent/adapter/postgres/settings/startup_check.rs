//! Finds values that a running server reloads, but a starting one refuses.
//!
//! PostgreSQL compares settings with each other and with its control file only at startup. So a server is
//! started in a directory that has just that file and the settings, and is made to exit right after those
//! checks, at a library that does not exist. It opens no socket and allocates no shared memory.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::agent::adapter::postgres::backup::RECOVERY_CONFIGURATION;
use crate::agent::adapter::postgres::session::Session;
use crate::agent::adapter::postgres::{Programs, files};
use crate::config::agent::PostgresConfig;
use crate::model::maintenance::Changes;

const MISSING_LIBRARY: &str = "quorate_end_of_startup_check";
const COPIED: [&str; 3] = ["PG_VERSION", "global/pg_control", "postgresql.auto.conf"];
const COMMAND_LINE: &str = "SELECT concat(name, '=', setting) FROM pg_settings \
    WHERE source = 'command line' OR name = 'config_file'";

/// Refuses changes with which the server would not start. `enforced` has the command line's new values, as
/// `NAME=VALUE`. A fault that the server has without the changes is not held against them.
pub(super) async fn check(
    (programs, config): (&Programs, &PostgresConfig),
    session: &Session,
    (changes, enforced): (&Changes, &[String]),
) -> Result<(), String> {
    let running = session.values(COMMAND_LINE).await.map_err(|error| error.to_string())?;
    let server = (programs, &*config.data_dir);
    let Some(why) = refusal(server, changes, &[&running, enforced].concat()).await? else {
        return Ok(());
    };
    match refusal(server, &Changes::new(), &running).await? {
        Some(already) if already == why => Ok(()),
        _ => Err(format!("the server would not start again: {why}")),
    }
}

/// Why a server would not start with these changes and this command line.
async fn refusal(
    (programs, data_dir): (&Programs, &Path),
    changes: &Changes,
    command_line: &[String],
) -> Result<Option<String>, String> {
    let scratch = scratch_directory(data_dir, changes)
        .map_err(|error| format!("cannot prepare the check of a start: {error}"))?;
    let own = format!(
        "listen_addresses= lc_messages=C log_line_prefix= log_min_messages=fatal \
         log_error_verbosity=terse shared_preload_libraries={MISSING_LIBRARY}"
    );
    let started = programs.run("postgres", |command| {
        command.arg("-D").arg(scratch.path());
        for setting in command_line.iter().map(String::as_str).chain(own.split(' ')) {
            command.args(["-c", setting]);
        }
        command.arg(format!("--data_directory={}", scratch.path().display()));
    });
    let why = started.await.err().map(|error| error.to_string());
    let why = why.filter(|why| !why.contains(MISSING_LIBRARY));
    Ok(why.map(|why| why.rsplit("FATAL:").next().unwrap_or_default().trim().to_owned()))
}

fn scratch_directory(data_dir: &Path, changes: &Changes) -> std::io::Result<tempfile::TempDir> {
    let private = std::fs::Permissions::from_mode(0o700);
    let scratch = tempfile::Builder::new().prefix("quorate-").permissions(private).tempdir()?;
    std::fs::create_dir(scratch.path().join("global"))?;
    for name in COPIED.into_iter().filter(|name| data_dir.join(name).exists()) {
        std::fs::copy(data_dir.join(name), scratch.path().join(name))?;
    }
    // Otherwise the agent could report it as a writable copy of its data.
    std::fs::write(scratch.path().join(RECOVERY_CONFIGURATION), "")?;
    let pairs = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
    files::write_first(scratch.path(), &Vec::from_iter(pairs))?;
    Ok(scratch)
}
