//! The settings that the server is running with, for `quorate config drift`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use quorate_config::agent::PostgresConfig;
use quorate_config::drift;
use quorate_model::drift::{HbaRule, Setting, Settings};
use quorate_pgdata::settings::Kind;

use crate::secrets::without_secrets;
use crate::session::{Row, Session};
use crate::sql::QueryError;

const READ_MAX: Duration = Duration::from_secs(3);
/// `reset_val` is a value before this session's own options changed it.
const QUERY: &str = "SELECT name::text, coalesce(reset_val, '') || coalesce(' ' || unit, '') AS value, \
    vartype, source FROM pg_catalog.pg_settings";
/// The agent raises the running value by the number of nodes at the server's start, so that differs by design.
const CONFIGURED_SLOTS: &str = "SELECT coalesce((SELECT setting FROM pg_catalog.pg_file_settings f \
    WHERE lower(f.name) = s.name ORDER BY seqno DESC LIMIT 1), boot_val) \
    FROM pg_catalog.pg_settings s WHERE name = 'max_replication_slots'";
const HBA: &str = "SELECT type, database, user_name, auth_method, address, netmask, \
    (SELECT substr(o, 5) FROM unnest(options) o WHERE o LIKE 'map=%') AS map \
    FROM pg_catalog.pg_hba_file_rules WHERE error IS NULL AND address IS NOT NULL LIMIT 2000";
/// The view exists from version 15 on.
const IDENT: &str = "SELECT map_name, sys_name || ' ' || pg_username, to_jsonb(m) ->> 'file_name' \
    FROM pg_catalog.pg_ident_file_mappings m WHERE error IS NULL LIMIT 2000";
/// From version 16 on, rules may come from included files.
const LOADED: &str = "SELECT ARRAY[current_setting('hba_file'), current_setting('ident_file')] || \
    ARRAY(SELECT DISTINCT f FROM pg_catalog.pg_hba_file_rules r, jsonb_extract_path_text(to_jsonb(r), 'file_name') f \
        WHERE f IS NOT NULL), (extract(epoch FROM pg_conf_load_time()) * 1e6)::bigint";
/// These differ between servers by design, or depend on the role.
const PER_NODE: [&str; 13] = [
    "cluster_name",
    "config_file",
    "data_directory",
    "external_pid_file",
    "hba_file",
    "hot_standby",
    "ident_file",
    "in_hot_standby",
    "listen_addresses",
    "port",
    "transaction_read_only",
    "unix_socket_directories",
    "application_name",
];

pub async fn add(postgres: &PostgresConfig, found: &mut Settings) {
    match tokio::time::timeout(READ_MAX, of_server(postgres)).await {
        Ok(Ok((section, hba))) => {
            found.sections.insert("postgresql".into(), section);
            found.hba = hba;
        }
        Ok(Err(why)) => found.unknown = Some(without_secrets(&why)),
        Err(_) => found.unknown = Some("the server did not answer within 3 s".into()),
    }
}

/// The settings that can be compared between servers.
pub(crate) async fn values(session: &Session) -> Result<BTreeMap<String, Setting>, QueryError> {
    let mut section = BTreeMap::new();
    for row in session.query(QUERY, &[]).await? {
        let [name, value, kind, source] =
            ["name", "value", "vartype", "source"].map(|at| row.get::<_, String>(at));
        // A connection's options hide the server's own value.
        if source != "client" && !PER_NODE.contains(&&*name) {
            let value = shown(&name, &value, kind == "string");
            section.insert(name, value);
        }
    }
    Ok(section)
}

async fn of_server(
    postgres: &PostgresConfig,
) -> Result<(BTreeMap<String, Setting>, Option<Vec<HbaRule>>), String> {
    let session = Session::connect(postgres).await.map_err(|error| error.to_string())?;
    let mut section = values(&session).await.map_err(|error| error.to_string())?;
    let configured = session.values(CONFIGURED_SLOTS).await.map_err(|error| error.to_string())?;
    section.insert("max_replication_slots".into(), Setting::Text(configured.concat()));
    let version = match section.get("server_version_num") {
        Some(Setting::Text(number)) => number.parse::<u32>().ok(),
        _ => None,
    };
    let known =
        quorate_pgdata::settings::known(version.ok_or("the server reported no version")? / 10_000);
    for managed in known.filter(|setting| setting.kind == Kind::Moving) {
        section.remove(managed.name);
    }
    let rules = session.query(HBA, &[]).await.map_err(|error| error.to_string())?;
    let mappings = match version >= Some(150_000) {
        true => Some(session.query(IDENT, &[]).await.map_err(|error| error.to_string())?),
        false => None,
    };
    let rule = |row: &Row| {
        let map = row.get::<_, Option<String>>("map").zip(mappings.as_ref()).map(|(map, all)| {
            all.iter().filter(|own| own.get::<_, String>(0) == map).map(|own| own.get(1)).collect()
        });
        let mask = row.get::<_, Option<String>>("netmask").and_then(|mask| mask.parse().ok());
        let bits = mask.map(|mask| match mask {
            IpAddr::V4(mask) => format!("/{}", mask.to_bits().count_ones()),
            IpAddr::V6(mask) => format!("/{}", mask.to_bits().count_ones()),
        });
        let address = row.get::<_, String>("address") + &bits.unwrap_or_default();
        HbaRule {
            kind: row.get(0),
            databases: row.get(1),
            users: row.get(2),
            address,
            method: row.get(3),
            map,
        }
    };
    // The views show the files, whether or not the server has loaded them.
    let row = session.query_one(LOADED, &[]).await.map_err(|error| error.to_string())?;
    let loaded = std::time::UNIX_EPOCH + Duration::from_micros(row.get::<_, i64>(1).unsigned_abs());
    let included = mappings.iter().flatten().filter_map(|own| own.get::<_, Option<String>>(2));
    let files = BTreeSet::from_iter(row.get::<_, Vec<String>>(0).into_iter().chain(included));
    let mut is_loaded = true;
    for file in files {
        // A server runs without an identity file.
        let edited = tokio::fs::metadata(file).await.and_then(|file| file.modified());
        is_loaded &= edited.map_or(true, |at| at <= loaded);
    }
    Ok((section, is_loaded.then(|| rules.iter().map(rule).collect())))
}

/// A value as it may leave the agent.
pub fn shown(name: &str, value: &str, is_text: bool) -> Setting {
    // Nothing is known about what an extension keeps in its settings.
    let may_hold_secret = name.contains('.') || without_secrets(value) != value;
    if is_text { drift::setting(name, value, may_hold_secret) } else { Setting::Text(value.into()) }
}
