//! The reset of a pooled server connection after each transaction, so that nothing passes from one client to the next.

use quorate_model::route::Pooler;

/// What `DISCARD ALL` does. PgBouncer reuses a connection whose reset has failed, unless that is left in a
/// transaction, and `DISCARD ALL` cannot run in one. `RESET ALL` comes early, to end a client's `statement_timeout`.
/// From version 1.22 on, PgBouncer notices `DEALLOCATE ALL`, and prepares a client's statements again.
const QUERY: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET SESSION AUTHORIZATION DEFAULT; RESET ALL; CLOSE ALL; \
    DEALLOCATE ALL; UNLISTEN *; DISCARD TEMP; DISCARD SEQUENCES; SELECT pg_catalog.pg_advisory_unlock_all(); COMMIT";

/// The lines of `pgbouncer.ini` that turn it on.
pub fn lines() -> [String; 2] {
    [format!("server_reset_query = {QUERY}"), "server_reset_query_always = 1".into()]
}

/// Whether a client can inherit another's session. `setting` has the values of `SHOW CONFIG`.
pub(crate) fn leaks<'a>(pooler: &Pooler, setting: impl Fn(&str) -> &'a str) -> bool {
    let pools_sessions = pooler.databases.values().all(|own| {
        let mode = own.split_whitespace().find_map(|word| word.strip_prefix("pool_mode="));
        mode.unwrap_or(setting("pool_mode")) == "session"
    });
    let query = setting("server_reset_query").trim_end_matches(';');
    let is_complete = query == QUERY || query.eq_ignore_ascii_case("DISCARD ALL");
    !(is_complete && (pools_sessions || setting("server_reset_query_always") == "1"))
}

/// The first database in a `pgbouncer.ini` whose `connect_query` the reset would undo.
pub fn with_connect_query(ini: &str) -> Option<&str> {
    let lines = ini.lines().map(str::trim).filter(|line| !line.starts_with([';', '#']));
    let mut entries = lines.filter_map(|line| line.split_once('='));
    Some(entries.find(|(_, settings)| settings.contains("connect_query"))?.0.trim())
}

/// Whether protocol-level prepared statements work through this PgBouncer. `version` is as in `PgBouncer 1.18.0`.
pub fn keeps_prepared_statements(pooler: &Pooler, version: &str) -> bool {
    let parts = version.split_whitespace().nth(1).unwrap_or_default().split('.');
    let needed = if pooler.resets_sessions == Some(true) { 22 } else { 21 };
    Vec::from_iter(parts.filter_map(|part| part.parse::<u32>().ok())) >= vec![1, needed]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connect_query_counts_unless_it_is_a_comment() {
        let ini = "[databases]\n; old = connect_query='SELECT 1'\nshop = host=a connect_query='SET ROLE reader'";
        assert_eq!(with_connect_query(ini), Some("shop"));
        assert_eq!(with_connect_query(&ini.replace("shop", "#")), None);
    }

    #[test]
    fn only_a_complete_reset_after_each_client_leaks_nothing() {
        for (entry, mode, query, always, expected) in [
            ("", "transaction", "DISCARD ALL", "0", true),
            ("pool_mode=transaction", "session", "DISCARD ALL", "0", true),
            ("", "transaction", "DEALLOCATE ALL", "1", true),
            ("", "session", "", "0", true),
            ("", "session", "DISCARD ALL", "0", false),
            ("", "statement", "discard all;", "1", false),
            ("pool_mode=transaction", "session", QUERY, "1", false),
        ] {
            let text = format!(
                "{{cluster_id: c, name: C, regions: [r], nodes: [{{node_id: a, hostname: a, role: primary, region: r}}], \
                 routes: [{{name: p, nodes: [a], client: {{address: 'h:1'}}, pgbouncer: {{file: f, databases: {{d: '{entry}'}}}}}}]}}"
            );
            let cluster = quorate_config::cluster::parse("cluster.yaml".as_ref(), &text).unwrap();
            let setting = |key: &str| match key {
                "pool_mode" => mode,
                "server_reset_query" => query,
                _ => always,
            };
            let pooler = cluster.routes[0].pooler().unwrap();
            assert_eq!(leaks(pooler, setting), expected, "{entry} {mode} {query} {always}");
        }
    }
}
