//! Queries for the settings in effect, the values in the configuration files, and errors in those
//! files.

use std::path::{Path, PathBuf};

use super::{QueryError, Row, Session};

/// The databases whose sessions are read-only by default (`ALTER DATABASE … SET`). An empty name
/// means all databases (`ALTER ROLE ALL SET`).
///
/// # Errors
/// [`QueryError`].
pub async fn read_only_databases(client: &Session) -> Result<Vec<String>, QueryError> {
    // The value is stored as typed. The server accepts any prefix of a boolean, and so does the
    // cast.
    let sql = "SELECT coalesce(d.datname::text, '') AS name FROM pg_db_role_setting s \
        CROSS JOIN LATERAL unnest(s.setconfig) c LEFT JOIN pg_database d ON d.oid = s.setdatabase \
        WHERE s.setrole = 0 \
        AND CASE WHEN lower(split_part(c, '=', 1)) = 'default_transaction_read_only' \
            THEN split_part(c, '=', 2)::boolean ELSE false END ORDER BY 1";
    Ok(client.query(sql, &[]).await?.iter().map(|r| r.get("name")).collect())
}

/// Normalises a setting's value. The catalog stores it as typed, in any case and with any spelling
/// of a boolean (PostgreSQL, `synchronous_commit_options` in `guc_tables.c`).
pub(crate) fn canonical(typed: &str) -> String {
    match typed.to_ascii_lowercase().as_str() {
        "true" | "yes" | "1" => "on".into(),
        "false" | "no" | "0" => "off".into(),
        other => other.to_owned(),
    }
}

/// The file that a setting's current value comes from; empty if it is not from a file.
///
/// # Errors
/// [`QueryError`].
pub async fn source_of(client: &Session, name: &str) -> Result<String, QueryError> {
    let sql = "SELECT coalesce(sourcefile, '') FROM pg_settings WHERE name = $1";
    Ok(client.query_one(sql, &[&name]).await?.get(0))
}

/// The `restore_command` in the user's files, ignoring `postgresql.auto.conf`; empty if there is
/// none.
///
/// # Errors
/// [`QueryError`].
pub async fn restore_command_of_files(client: &Session) -> Result<String, QueryError> {
    let sql = "SELECT setting FROM pg_file_settings WHERE lower(name) = 'restore_command' \
        AND sourcefile NOT LIKE '%postgresql.auto.conf' ORDER BY seqno DESC LIMIT 1";
    let rows = client.query(sql, &[]).await?;
    Ok(rows.first().and_then(|r| r.get::<_, Option<String>>(0)).unwrap_or_default())
}

/// The first error in the configuration files that blocks reloads. After an unknown name or a
/// syntax error, the server applies no change at all (`guc-file.l`, `ProcessConfigFileInternal`),
/// and reports this only in its log.
///
/// # Errors
/// [`QueryError`].
pub async fn unreadable(client: &Session) -> Result<Option<String>, QueryError> {
    let sql = "SELECT coalesce(sourcefile, '?') || ':' || coalesce(sourceline, 0) || \
        coalesce(': ' || name, '') || ': ' || error AS what FROM pg_file_settings \
        WHERE error IS NOT NULL AND NOT EXISTS (SELECT FROM pg_file_settings WHERE applied) \
        ORDER BY seqno LIMIT 1";
    Ok(client.query(sql, &[]).await?.first().map(|row| row.get("what")))
}

/// The first invalid line of `pg_hba.conf`. With one, a reload ignores the whole file and reports
/// this only in the server log, and a start fails.
///
/// # Errors
/// [`QueryError`].
pub async fn unreadable_rule(client: &Session) -> Result<Option<String>, QueryError> {
    // Since version 16 the line may be in an included file. A rule with a type was parsed and
    // merely never matches (`hostssl` without `ssl`).
    let sql = "SELECT coalesce(to_jsonb(r) ->> 'file_name', current_setting('hba_file')) || ':' || \
        line_number || ': ' || error AS what FROM pg_hba_file_rules r WHERE error IS NOT NULL \
        AND type IS NULL ORDER BY line_number LIMIT 1";
    Ok(client.query(sql, &[]).await?.first().map(|row| row.get("what")))
}

/// The server's `ssl_cert_file`; empty if `ssl` is off.
///
/// # Errors
/// [`QueryError`].
pub async fn certificate(client: &Session) -> Result<String, QueryError> {
    let sql = "SELECT CASE WHEN current_setting('ssl') = 'on' THEN \
        current_setting('ssl_cert_file') ELSE '' END";
    Ok(client.query_one(sql, &[]).await?.get(0))
}

/// The enabled features that backups, logical consumers and clients rely on, and that WAL does not
/// replicate to a standby.
///
/// # Errors
/// [`QueryError`].
pub async fn offers(client: &Session) -> Result<Vec<String>, QueryError> {
    let sql = "SELECT line FROM (VALUES \
        ('archive_mode = on, with a command', current_setting('archive_mode') <> 'off' AND \
            concat(current_setting('archive_command'), current_setting('archive_library', true)) <> ''), \
        ('wal_level = logical', current_setting('wal_level') = 'logical'), \
        ('synchronous_commit = remote_apply', current_setting('synchronous_commit') = 'remote_apply'), \
        ('ssl = on', current_setting('ssl') = 'on'), \
        ('summarize_wal = on', current_setting('summarize_wal', true) = 'on'), \
        ('track_commit_timestamp = on', current_setting('track_commit_timestamp') = 'on') \
        ) s(line, holds) WHERE holds";
    Ok(client.query(sql, &[]).await?.iter().map(|row| row.get(0)).collect())
}

/// Lists the databases with a collation version mismatch, caused by a different version of the C
/// library or ICU; empty if there are none. Needs PostgreSQL 15 or later.
///
/// # Errors
/// [`QueryError`].
pub async fn collations(client: &Session) -> Result<String, QueryError> {
    let sql = "SELECT coalesce(string_agg(format('%s (made with %s, here %s)', name, made, here), \
        ', '), '') FROM (SELECT datname::text AS name, datcollversion AS made, \
        pg_database_collation_actual_version(oid) AS here FROM pg_database \
        WHERE datallowconn) d WHERE made <> here";
    Ok(client.query_one(sql, &[]).await?.get(0))
}

/// The values of `names` in the configuration files, as (name, value, `file:line`). The command
/// line may override them.
///
/// # Errors
/// [`QueryError`].
pub async fn of_files(
    client: &Session,
    names: &[&str],
) -> Result<Vec<(String, String, String)>, QueryError> {
    let sql = "SELECT DISTINCT ON (lower(name)) lower(name) AS name, coalesce(setting, '') AS value, \
        coalesce(sourcefile, '?') || ':' || coalesce(sourceline, 0) AS place \
        FROM pg_file_settings WHERE lower(name) = ANY($1) ORDER BY lower(name), seqno DESC";
    let rows = client.query(sql, &[&names]).await?;
    let found = |r: &Row| (r.get("name"), canonical(&r.get::<_, String>("value")), r.get("place"));
    Ok(rows.iter().map(found).collect())
}

/// The server's logging configuration.
///
/// # Errors
/// [`QueryError`].
pub async fn logging(client: &Session) -> Result<Logging, QueryError> {
    let row = client
        .query_one(
            "SELECT current_setting('log_destination') AS destination, \
         current_setting('logging_collector') AS collector, \
         pg_current_logfile('stderr') AS stderr, pg_current_logfile('csvlog') AS csv, \
         CASE WHEN current_setting('server_version_num')::int >= 150000 \
         THEN pg_current_logfile('jsonlog') END AS json, \
         current_setting('log_min_messages') IN ('error', 'log', 'fatal', 'panic') \
         OR EXISTS (SELECT FROM pg_db_role_setting s, unnest(s.setconfig) c \
         WHERE lower(split_part(c, '=', 1)) = 'log_min_messages') AS hides",
            &[],
        )
        .await?;
    Ok(Logging {
        destination: row.get("destination"),
        collector: row.get::<_, String>("collector") == "on",
        hides_warnings: row.get("hides"),
        files: ["stderr", "csv", "json"].map(|column| row.get(column)),
    })
}

/// The directory of the server's message catalogs, and the encodings of its databases.
///
/// # Errors
/// [`QueryError`].
pub async fn languages(client: &Session) -> Result<(String, Vec<String>), QueryError> {
    let sql = "SELECT setting, ARRAY(SELECT DISTINCT pg_encoding_to_char(encoding)::text FROM pg_database \
        ORDER BY 1) FROM pg_config WHERE name = 'LOCALEDIR'";
    let row = client.query_one(sql, &[]).await?;
    Ok((row.get(0), row.get(1)))
}

/// Those of `names` that are set on the command line, as (name, value in effect, value from the
/// files or the default).
///
/// # Errors
/// [`QueryError`].
pub async fn command_line_only(
    client: &Session,
    names: &[&str],
) -> Result<Vec<(String, String, String)>, QueryError> {
    let sql = "SELECT s.name, s.setting, coalesce((SELECT f.setting FROM pg_file_settings f \
        WHERE f.name = s.name ORDER BY f.seqno DESC LIMIT 1), s.boot_val, '') FROM pg_settings s \
        WHERE s.source = 'command line' AND s.name = ANY($1)";
    let rows = client.query(sql, &[&names]).await?;
    Ok(rows.iter().map(|r| (r.get(0), r.get(1), r.get(2))).collect())
}

/// The current values of the integer settings `names`.
///
/// # Errors
/// [`QueryError`].
pub async fn numbers(client: &Session, names: &[&str]) -> Result<Vec<u64>, QueryError> {
    let sql = "SELECT current_setting(name)::bigint FROM unnest($1::text[]) name";
    let rows = client.query(sql, &[&names]).await?;
    Ok(rows.iter().map(|r| u64::try_from(r.get::<_, i64>(0)).unwrap_or(0)).collect())
}

/// The settings that determine where the server logs.
#[derive(Clone, Debug, Default)]
pub struct Logging {
    /// `log_destination`: a comma-separated list, such as `stderr,csvlog`.
    pub destination: String,
    /// Whether `logging_collector` is on.
    pub collector: bool,
    /// The session's, a role's or a database's `log_min_messages` hides warnings.
    pub hides_warnings: bool,
    /// The collector's current files: stderr, csvlog, jsonlog.
    pub files: [Option<String>; 3],
}

impl Logging {
    /// The file to read; `None` if the server logs to none.
    pub fn readable(&self, data_dir: &Path, stderr: PathBuf) -> Option<PathBuf> {
        if self.collector {
            return self.files.iter().rev().flatten().next().map(|name| data_dir.join(name));
        }
        // Without the collector, the other formats go to the standard error too.
        self.destination.split(',').any(|to| to.trim() != "syslog").then_some(stderr)
    }
}
