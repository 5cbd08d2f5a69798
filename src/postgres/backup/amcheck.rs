//! Checks the tables and B-tree indexes of a recovered copy with `pg_amcheck`.

use std::time::Duration;

use quorate_config::agent::PostgresConfig;
use quorate_model::text::{shortened, visible};
use quorate_pgclient::secrets::without_secrets;
use quorate_pgdata::programs::Programs;

const CHECK_MAX: Duration = Duration::from_secs(6 * 3_600);
/// These override what a database sets for itself, and keep its event triggers from running.
const OPTIONS: &str = "-c default_transaction_read_only=off -c statement_timeout=0 -c lock_timeout=0 \
    -c session_replication_role=replica";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CheckError {
    #[error("pg_amcheck found corruption: {0}")]
    Corruption(String),
    #[error("pg_amcheck could not check everything: {0}")]
    NeedsLibrary(String),
    #[error("pg_amcheck could not check everything: {0}")]
    Unfinished(String),
}

/// Says what was checked.
pub(crate) async fn run(
    programs: &Programs,
    server: &PostgresConfig,
) -> Result<&'static str, CheckError> {
    if programs.major < 14 {
        return Ok("indexes are not checked before PostgreSQL 14");
    }
    let mut command = programs.command("pg_amcheck");
    command.args(["--all", "--install-missing", "--no-password", "--username", &server.user]);
    command.args(["--maintenance-db", &server.database, "--port", &server.port.to_string()]);
    command.arg("--host").arg(&server.socket_dir).env("PGOPTIONS", OPTIONS);
    let output = tokio::time::timeout(CHECK_MAX, command.output())
        .await
        .map_err(|_| CheckError::Unfinished("it did not finish within 6 hours".into()))?
        .map_err(|error| CheckError::Unfinished(format!("cannot run it: {error}")))?;
    if output.status.success() {
        return Ok("pg_amcheck found no corruption");
    }
    Err(failure(&String::from_utf8_lossy(&output.stdout), &String::from_utf8_lossy(&output.stderr)))
}

/// Each report has a line with its relation, and then indented lines.
fn failure(output: &str, errors: &str) -> CheckError {
    let lines = Vec::from_iter(output.lines());
    let reports = lines.chunk_by(|_, next| next.starts_with(' ')).map(|report| report.join(" "));
    let (unloaded, corrupt): (Vec<_>, Vec<_>) =
        reports.partition(|report| report.contains("shared_preload_libraries"));
    match (corrupt.first(), unloaded.first()) {
        (Some(report), _) => CheckError::Corruption(one_line(report)),
        (None, Some(report)) => CheckError::NeedsLibrary(one_line(report)),
        (None, None) => CheckError::Unfinished(one_line(errors)),
    }
}

fn one_line(text: &str) -> String {
    let words = Vec::from_iter(text.split_whitespace()).join(" ");
    shortened(&visible(&without_secrets(&words)), 300)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_that_needs_a_preloaded_library_is_not_corrupt() {
        let unloaded = "btree index \"d.public.a\":\n    ERROR:  x must be loaded via shared_preload_libraries\n";
        assert!(matches!(failure(unloaded, ""), CheckError::NeedsLibrary(_)));
        assert_eq!(failure("", "no\nmemory"), CheckError::Unfinished("no memory".into()));
        let broken = format!(
            "{unloaded}btree index \"d.public.b\":\n    ERROR:  item order invariant violated\n"
        );
        let report = "btree index \"d.public.b\": ERROR: item order invariant violated";
        assert_eq!(failure(&broken, ""), CheckError::Corruption(report.into()));
    }
}
