//! Finds configuration changes that the server has not applied: files modified since the last
//! reload, and settings that need a restart.

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_config::agent::PostgresConfig;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use quorate_pgdata::settings::Kind;

use crate::replication::slots;

/// A modified file is reported only after this long, to give the operator time to reload.
const RELOADED_WITHIN: Duration = Duration::from_secs(60);

/// Configuration changes that are not applied yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PendingChanges {
    /// Files modified since the last reload.
    pub(crate) reload: Vec<String>,
    /// Settings that a restart would change.
    pub(crate) restart: Vec<String>,
    /// All files that a reload reads.
    pub(crate) files: Vec<PathBuf>,
}

/// Queries the server and checks the modification times of its configuration files. `peers` is the
/// number of other data nodes.
///
/// # Errors
/// [`QueryError`].
pub(crate) async fn inspect(
    client: &Session,
    config: &PostgresConfig,
    major: u32,
    peers: usize,
) -> Result<PendingChanges, QueryError> {
    let sql = "SELECT (extract(epoch FROM pg_conf_load_time()) * 1000)::bigint AS loaded, \
        (SELECT string_agg(DISTINCT file, E'\\n') FROM (SELECT sourcefile FROM pg_file_settings \
            UNION SELECT current_setting('hba_file') UNION SELECT current_setting('ident_file') \
            UNION SELECT current_setting('ssl_cert_file') WHERE current_setting('ssl') = 'on') \
            f(file)) AS files";
    let row = client.query_one(sql, &[]).await?;
    let loaded = u64::try_from(row.get::<_, i64>("loaded")).unwrap_or_default();
    let loaded = UNIX_EPOCH + Duration::from_millis(loaded);
    let files: Option<String> = row.get("files");
    let files = files.iter().flat_map(|files| files.lines()).map(|file| config.data_dir.join(file));
    let files = Vec::from_iter(files);
    // pending_restart stays set if a line is added, and removed again before a restart.
    let sql = "SELECT s.name, s.setting AS found, coalesce((SELECT f.setting FROM pg_file_settings f \
            WHERE lower(f.name) = s.name ORDER BY f.seqno DESC LIMIT 1), '') AS wish \
        FROM pg_settings s WHERE s.pending_restart AND (s.source <> 'default' \
            OR s.name IN (SELECT lower(name) FROM pg_file_settings)) OR s.name = ANY($1) \
            AND s.source = 'command line' AND s.context <> 'postmaster' ORDER BY s.name";
    // These are reloadable but set on the command line, so pending_restart is not set for them.
    let owners: Vec<&str> =
        quorate_pgdata::settings::known(major).filter(|s| s.asks_user()).map(|s| s.name).collect();
    let mut restart = vec![];
    for row in client.query(sql, &[&owners]).await? {
        let [name, found, change] =
            ["name", "found", "wish"].map(|column| row.get::<_, String>(column));
        let change = with_own_slots(&name, change, peers);
        // A server that answers without hot_standby is a primary, which ignores it.
        if name != "hot_standby" && changes_on_restart(config, major, &name, &found, &change) {
            restart.push(name);
        }
    }
    Ok(PendingChanges {
        reload: unread(files.iter().cloned(), loaded, SystemTime::now()),
        restart,
        files,
    })
}

/// The agent adds its own slots to the user's `max_replication_slots`.
fn with_own_slots(name: &str, change: String, peers: usize) -> String {
    let own = change.parse::<usize>().ok().filter(|_| name == "max_replication_slots");
    own.map_or(change, |own| (own + slots::needed(peers)).to_string())
}

/// Whether the next start will change the setting, given that the agent's command line overrides
/// the files.
fn changes_on_restart(
    config: &PostgresConfig,
    major: u32,
    name: &str,
    found: &str,
    change: &str,
) -> bool {
    let fixed =
        quorate_pgdata::settings::known(major).find(|s| s.kind == Kind::Fixed && s.name == name);
    fixed.is_none_or(|setting| {
        let next = setting.value(config, change);
        next.is_some_and(|next| next != found && !setting.is_same(&next, found))
            && setting.cannot_be_lower(change, found).is_none()
    })
}

/// The files modified after the server loaded them and more than `RELOADED_WITHIN` ago.
fn unread(
    files: impl Iterator<Item = PathBuf>,
    loaded: SystemTime,
    now: SystemTime,
) -> Vec<String> {
    let changed = |file: &PathBuf| {
        let at = std::fs::metadata(file).and_then(|found| found.modified()).ok();
        at.is_some_and(|at| at > loaded && at + RELOADED_WITHIN < now)
    };
    files.filter(changed).map(|file| file.display().to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_is_reported_if_it_is_not_reloaded_for_a_while() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pg_hba.conf");
        std::fs::write(&file, "").unwrap();
        let changed = std::fs::metadata(&file).unwrap().modified().unwrap();
        let (before, after) = (changed - RELOADED_WITHIN, changed + Duration::from_secs(1));
        let found = |loaded, now| unread(std::iter::once(file.clone()), loaded, now).len();
        assert_eq!(found(before, after), 0, "a reload may be imminent");
        assert_eq!(found(before, after + RELOADED_WITHIN), 1);
        assert_eq!(found(after, after + RELOADED_WITHIN), 0, "it was read");
    }

    #[test]
    fn the_agents_own_slots_are_no_pending_change() {
        let running = (10 + slots::needed(2)).to_string();
        assert_eq!(with_own_slots("max_replication_slots", "10".into(), 2), running);
        assert_eq!(with_own_slots("max_wal_senders", "10".into(), 2), "10");
    }
}
