//! Connection strings for the other nodes' servers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use quorate_adapter::tls::{AUTHORITY, postgres_file, postgres_requires_tls};
use quorate_config::AgentConfig;
use quorate_config::agent::{PostgresConfig, Route};
use quorate_model::NodeId;
use quorate_model::wording::joined;
use quorate_pgclient::session;
use quorate_pgclient::sql::QUERY_TIMEOUT;
use quorate_pgdata::directory;
use quorate_pgdata::programs::Programs;
use quorate_wire::resolver::{self, Resolver};

use crate::conninfo;

/// Options for connections to a peer. The short `wal_sender_timeout` lets the upstream detect a
/// dead standby. Other connections keep the user's value, because a logical consumer may spend
/// minutes on one transaction. A role's statement timeouts must not cancel a clone or a query.
pub(crate) const SENDER: &str = "-c wal_sender_timeout=5s -c statement_timeout=0 -c lock_timeout=0";

/// `Setup::conninfo` without a setup; `None` if `node` has no usable route.
pub(crate) fn conninfo(
    config: &PostgresConfig,
    routes: &BTreeMap<NodeId, Route>,
    node: &NodeId,
    name: &str,
) -> Option<String> {
    pinned_conninfo(config, routes, (node, name), Resolver::fallback)
}

/// `addresses` gives those that libpq is to use for a host name, if any.
pub(crate) fn pinned_conninfo(
    config: &PostgresConfig,
    routes: &BTreeMap<NodeId, Route>,
    (node, name): (&NodeId, &str),
    addresses: fn(&Resolver, &str) -> Vec<IpAddr>,
) -> Option<String> {
    let (host, port) = routes.get(node)?.postgres.rsplit_once(':')?;
    // An IPv6 address has brackets before a port, but libpq takes it without them.
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let passfile = config.replication_passfile.as_ref();
    // The empty password overrides a `PGPASSWORD` that the server has for the user's commands.
    let passfile = passfile.map(|p| quoted(&p.display().to_string()));
    let passfile = passfile.map(|file| format!(" password='' passfile={file}"));
    let options = config.replication_options.as_ref().map(|o| format!(" {}", o.trim()));
    let host = host_keywords(host, &addresses(resolver::system(), host));
    let major = directory::data_major(&config.data_dir).unwrap_or_default();
    let logins = session::newer_options(major);
    Some(format!(
        "{host} port={port} user={} application_name={name} options='{SENDER}{logins}'{}{}{} \
            connect_timeout=2 \
            tcp_user_timeout=4000 keepalives_idle=1 keepalives_interval=1 keepalives_count=3",
        quoted(config.peer_user()),
        passfile.unwrap_or_default(),
        crate::conninfo::peer_options(config),
        options.unwrap_or_default()
    ))
}

/// With `addresses`, libpq tries each of them in turn instead of asking the name server.
pub(crate) fn host_keywords(host: &str, addresses: &[IpAddr]) -> String {
    if addresses.is_empty() {
        return format!("host={}", quoted(host));
    }
    let hosts = quoted(&vec![host; addresses.len()].join(","));
    format!("host={hosts} hostaddr={}", joined(addresses, ","))
}

/// A connection string with a database added.
pub(crate) fn in_database(conninfo: &str, database: &str) -> String {
    format!("{conninfo} dbname={}", quoted(database))
}

/// A value in a connection string: quoted where it has to be.
pub(crate) fn quoted(value: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    if !value.is_empty() && value.chars().all(plain) {
        return value.to_owned();
    }
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// The `application_name` of the rebuild tools. It must not be a node's name, or the upstream would
/// count them as a synchronous standby.
pub(crate) const TOOL: &str = quorate_model::readiness::Sender::REBUILDING;

/// The libpq options that require TLS and authenticate the server. Without a password, only the cluster's
/// authority can do that.
pub(crate) fn strict(postgres: &PostgresConfig, has_password: bool) -> String {
    match postgres_file(postgres, AUTHORITY).filter(|_| !has_password) {
        Some(ca) => format!(" sslmode=verify-ca sslrootcert={}", quoted(&ca.to_string_lossy())),
        // With a root.crt in the home directory, libpq would verify the certificate too.
        None => " sslmode=require sslrootcert=/dev/null/none channel_binding=require".into(),
    }
}

/// Those options once they are required, and otherwise nothing.
pub(crate) fn options(postgres: &PostgresConfig, has_password: bool) -> String {
    if postgres_requires_tls(postgres) { strict(postgres, has_password) } else { String::new() }
}

/// The same for the other nodes, unless the owner has chosen an `sslmode` for them.
pub fn peer_options(postgres: &PostgresConfig) -> String {
    match postgres.own_sslmode() {
        Some(_) => String::new(),
        None => options(postgres, postgres.replication_passfile.is_some()),
    }
}

/// Whether a connection string was written while TLS was required.
pub(crate) fn is_strict(postgres: &PostgresConfig, conninfo: &str) -> bool {
    conninfo.contains(&strict(postgres, postgres.replication_passfile.is_some()))
}

/// Runs a statement on another node's server, and returns its rows.
pub async fn query_peer(
    config: &AgentConfig,
    postgres: &PostgresConfig,
    node: &NodeId,
    statement: &str,
) -> Result<Vec<String>, String> {
    let programs = Programs::of(postgres).map_err(|error| error.to_string())?;
    let way =
        conninfo::conninfo(postgres, &config.routes, node, TOOL).ok_or("it has no address")?;
    let way = conninfo::in_database(&way, &postgres.database);
    let asked = programs.run("psql", |c| {
        c.env_remove("HOME").args(["-X", "-A", "-t", "-w", "-d", &way]);
        c.args(quorate_pgclient::session::PSQL_SEARCH_PATH).args(["-c", statement]);
    });
    let rows = tokio::time::timeout(QUERY_TIMEOUT, asked)
        .await
        .map_err(|_| "the server does not respond")?;
    Ok(rows.map_err(|error| error.to_string())?.lines().map(|row| row.trim().to_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_known_address_is_passed_to_libpq() {
        let both = ["::1".parse().unwrap(), "10.0.0.1".parse().unwrap()];
        assert_eq!(host_keywords("db1", &both), "host='db1,db1' hostaddr=::1,10.0.0.1");
        assert_eq!(host_keywords("db1", &[]), "host=db1");
    }

    #[test]
    fn odd_characters_of_a_path_are_quoted() {
        assert_eq!(quoted("/etc/quorate/pass"), "/etc/quorate/pass");
        assert_eq!(quoted("/a b/it's\\x"), "'/a b/it\\'s\\\\x'");
        assert_eq!(quoted(""), "''");
    }
}
