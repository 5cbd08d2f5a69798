//! The settings that the server is running with, for `quorate config drift`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::Kind;
use crate::agent::adapter::postgres::session::{Row, Session};
use crate::agent::adapter::postgres::{settings, without_secrets};
use crate::config::agent::PostgresConfig;
use crate::config::drift;
use crate::model::drift::{HbaRule, Setting, Settings};

const READ_MAX: Duration = Duration::from_secs(3);
/// `reset_val` is a value before this session's own options changed it.
const QUERY: &str = "SELECT name::text, coalesce(reset_val, '') || coalesce(' ' || unit, '') AS value, \
    vartype, source FROM pg_catalog.pg_settings";
const HBA: &str = "SELECT type, database, user_name, auth_method, address, netmask \
    FROM pg_catalog.pg_hba_file_rules WHERE error IS NULL AND address IS NOT NULL LIMIT 2000";
const LOADED: &str =
    "SELECT current_setting('hba_file'), (extract(epoch FROM pg_conf_load_time()) * 1e6)::bigint";
/// These differ between servers by design, or depend on the role.
const PER_NODE: [&str; 12] = [
    "cluster_name",
    "config_file",
    "data_directory",
    "external_pid_file",
    "hba_file",
    "ident_file",
    "in_hot_standby",
    "listen_addresses",
    "port",
    "transaction_read_only",
    "unix_socket_directories",
    "application_name",
];

pub(in crate::agent) async fn add(postgres: &PostgresConfig, found: &mut Settings) {
    match tokio::time::timeout(READ_MAX, of_server(postgres)).await {
        Ok(Ok((section, hba))) => {
            found.sections.insert("postgresql".into(), section);
            found.hba = hba;
        }
        Ok(Err(why)) => found.unknown = Some(without_secrets(&why)),
        Err(_) => found.unknown = Some("the server did not answer within 3 s".into()),
    }
}

async fn of_server(
    postgres: &PostgresConfig,
) -> Result<(BTreeMap<String, Setting>, Option<Vec<HbaRule>>), String> {
    let session = Session::connect(postgres).await.map_err(|error| error.to_string())?;
    let rows = session.query(QUERY, &[]).await.map_err(|error| error.to_string())?;
    let version = rows.iter().find(|row| row.get::<_, String>("name") == "server_version_num");
    let version = version.and_then(|row| row.get::<_, String>("value").parse::<u32>().ok());
    let known = settings::known(version.ok_or("the server reported no version")? / 10_000);
    let managed: Vec<_> = known.filter(|s| s.kind == Kind::Moving).map(|s| s.name).collect();
    let mut section = BTreeMap::new();
    for row in rows {
        let [name, value, kind, source] =
            ["name", "value", "vartype", "source"].map(|at| row.get::<_, String>(at));
        // The agent's connection options hide the server's own value.
        if source == "client" || PER_NODE.contains(&&*name) || managed.contains(&&*name) {
            continue;
        }
        let value = shown(&name, &value, kind == "string");
        section.insert(name, value);
    }
    let rules = session.query(HBA, &[]).await.map_err(|error| error.to_string())?;
    let rule = |row: &Row| {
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
        }
    };
    // The view shows the file, whether or not the server has loaded it.
    let row = session.query_one(LOADED, &[]).await.map_err(|error| error.to_string())?;
    let loaded = std::time::UNIX_EPOCH + Duration::from_micros(row.get::<_, i64>(1).unsigned_abs());
    let edited =
        tokio::fs::metadata(row.get::<_, String>(0)).await.and_then(|file| file.modified());
    Ok((section, edited.is_ok_and(|at| at <= loaded).then(|| rules.iter().map(rule).collect())))
}

/// A value as it may leave the agent.
pub(super) fn shown(name: &str, value: &str, is_text: bool) -> Setting {
    // Nothing is known about what an extension keeps in its settings.
    let may_hold_secret = name.contains('.') || without_secrets(value) != value;
    if is_text { drift::setting(name, value, may_hold_secret) } else { Setting::Text(value.into()) }
}
