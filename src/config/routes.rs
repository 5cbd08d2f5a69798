//! The `routes` section of `cluster.yaml`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use quorate_model::route::{Backend, DnsName, Login, Method, Pooler, Route, VirtualIp};
use quorate_model::topology::Cluster;
use quorate_model::{DatabaseKind, NodeId, Span};
use serde::Deserialize;

use crate::number::{Millis, Seconds};
use crate::problem::Spanned;
use crate::{Problem, names, relative_to};

const ROUTES_MAX: usize = 16;
/// The most agents of one route. A switchover waits for each of them.
const UPDATERS_MAX: usize = 16;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct RouteEntry {
    /// A unique name. Required.
    name: Spanned<String>,
    /// The nodes whose hosts run this PgBouncer or HAProxy; at most 16. Required for those two, and
    /// for the command of a service. Other routes are updated by the primary's agent.
    #[serde(default)]
    nodes: Vec<Spanned<String>>,
    /// For a route without `nodes`: the region of the server that it depends on, such as the name server,
    /// for [`quorate resilience`](../start/layouts.md#what-a-cluster-survives). Default: unknown.
    region: Option<String>,
    /// How a client connects through the route, for the test write. Required.
    client: LoginEntry,
    /// The limit for an update and its test write, in seconds, from 1 to 3600. Default: 10, plus `ttl_s`
    /// for `dns`.
    timeout_s: Option<Spanned<Seconds>>,
    /// Points PgBouncer's databases at the primary, and pauses them during a role change.
    pgbouncer: Option<PoolerEntry>,
    /// Enables only the primary's server in an HAProxy backend, or sets the weights of a service.
    haproxy: Option<BackendEntry>,
    /// Updates an address record (RFC 2136).
    dns: Option<DnsEntry>,
    /// Keeps an IPv4 address on the primary's host.
    virtual_ip: Option<VirtualIpEntry>,
    /// A program and its arguments, which is run for each new epoch, or with a service's
    /// [shares](../regions/traffic.md#weighted-dns). No shell is involved.
    command: Option<Spanned<Vec<String>>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct LoginEntry {
    /// `host:port`. Required.
    address: Spanned<String>,
    /// The user. Default: `postgres`, or `default` for Redis.
    user: Option<String>,
    /// The database. Default: `postgres`; for a `pgbouncer` route, the first of its databases.
    database: Option<String>,
    /// A file with the password. Default: no password.
    password_file: Option<PathBuf>,
    /// The CA certificates (PEM) that the server's certificate is verified with. Default: no TLS.
    ca: Option<PathBuf>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct PoolerEntry {
    /// The file that the agent writes. Include it in the `[databases]` section. Required.
    file: PathBuf,
    /// Each database's name in PgBouncer, and its settings besides `host` and `port`, such as
    /// `dbname=shop pool_size=20`. The name `*` is the fallback entry. Required.
    databases: Spanned<BTreeMap<String, Option<String>>>,
    /// Other databases in PgBouncer that lead to a standby on purpose, and need no warning. Default: none.
    #[serde(default)]
    read_only: Vec<String>,
    /// `pg_hba` says that PgBouncer [applies the server's rules](../start/applications.md#the-poolers-access-rules), so
    /// the servers admit it ahead of them. `own` accepts that it admits clients in its own way. Default: neither.
    access_rules: Option<quorate_model::route::AccessRules>,
    /// Whether PgBouncer [resets a server connection](../start/applications.md#session-state) after each transaction.
    /// `false` lets a client inherit another's session. Default: neither, and a finding asks you to choose.
    reset_sessions: Option<bool>,
    /// Whether PgBouncer [verifies the server's certificate](../start/applications.md#verifying-the-server). Default:
    /// it does not, and with `replication_tls` a finding asks you to choose.
    verify_server: Option<bool>,
    /// An [address](../start/applications.md#the-poolers-address) that stays on one of the route's hosts, whichever
    /// node is the primary. Default: none.
    ip: Option<VirtualIpEntry>,
    /// One of PgBouncer's `admin_users`, who connects to the client's address. Default: the client's user.
    admin_user: Option<String>,
    /// A file with that user's password. Default: the client's, unless there is `admin_user`.
    admin_password_file: Option<PathBuf>,
    /// How long a switchover waits for open transactions before it is aborted, in milliseconds, from 1 to
    /// 20000. Default: 2000.
    pause_budget_ms: Option<Spanned<Millis>>,
    /// How long PgBouncer may stay paused after that, or after the primary has failed, in seconds, from 1 to 3600. Default: 15.
    pause_limit_s: Option<Spanned<Seconds>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct BackendEntry {
    /// The path of a `stats socket` with `level admin`. Required.
    socket: PathBuf,
    /// The backend, whose servers must be named after the nodes. Required.
    backend: Spanned<String>,
    /// The file that the agent keeps the servers' state in, and that the backend's `server-state-file-name`
    /// names, so that a reload of HAProxy keeps the route. Default: none.
    state_file: Option<PathBuf>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct DnsEntry {
    /// The zone's primary server, as `host:port`. Required.
    server: Spanned<String>,
    /// The name that clients connect to. Required.
    name: Spanned<String>,
    /// The TSIG key, as `tsig-keygen` writes it. Required.
    key_file: PathBuf,
    /// The time to live of the records, in seconds. Default: 5.
    ttl_s: Option<Seconds>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct VirtualIpEntry {
    /// The IPv4 address, without a prefix length. Required.
    address: Spanned<String>,
    /// The network interface, which has this name on every node. Required.
    interface: Spanned<String>,
    /// A command to put in front of `ip`, `arping` and `ss`, such as `[sudo, -n]`. Default: none.
    #[serde(default)]
    run_with: Vec<String>,
}

impl VirtualIpEntry {
    fn check(&self, path: &Path) -> Result<VirtualIp, Problem> {
        names::id(path, &self.interface, "interface")?;
        let invalid = |_| {
            Problem::at(path, &self.address, "expected an IPv4 address without a prefix length")
        };
        Ok(VirtualIp {
            address: self.address.value.parse().map_err(invalid)?,
            interface: self.interface.value.clone(),
            run_with: self.run_with.clone(),
        })
    }
}

impl LoginEntry {
    pub(super) fn check(&self, path: &Path) -> Result<Login, Problem> {
        let (host, port) = names::host_and_port(path, &self.address, "address")?;
        let [password_file, ca] = [&self.password_file, &self.ca]
            .map(|file| file.as_ref().map(|file| relative_to(path, file)));
        Ok(Login {
            host,
            port,
            user: self.user.clone(),
            database: self.database.clone(),
            password_file,
            ca,
        })
    }
}

/// A duration from 1 to `most` of its key's unit.
pub(super) fn within<const MAX: u64, const UNIT: u8>(
    path: &Path,
    (key, value): (&str, &Option<Spanned<crate::number::Whole<MAX, UNIT>>>),
    (usual, most): (u64, u64),
) -> Result<u64, Problem> {
    match value {
        Some(given) if !(1..=most).contains(&given.value.0) => {
            Err(Problem::at(path, given, format!("{key} {} is outside 1 to {most}", given.value.0)))
        }
        given => Ok(given.as_ref().map_or(usual, |given| given.value.0)),
    }
}

/// Checks the routes of `cluster`, and makes their paths relative to `path`.
pub(super) fn check(
    path: &Path,
    entries: &[RouteEntry],
    cluster: &Cluster,
) -> Result<Vec<Route>, Problem> {
    let mut routes: Vec<Route> = vec![];
    for entry in entries {
        names::id(path, &entry.name, "name")?;
        let name = &entry.name.value;
        let what = if routes.iter().any(|other| other.name == *name) {
            format!("route {name:?} is listed twice")
        } else if routes.len() == ROUTES_MAX {
            format!("the limit is {ROUTES_MAX} routes")
        } else if cluster.supervisor.is_some() {
            "routes need agents, which a supervised cluster does not have".into()
        } else if cluster.pattern.has_several_writers()
            && (cluster.service.is_none() || entry.haproxy.is_none() && entry.command.is_none())
        {
            "traffic shares are routed only with engine: service, by haproxy or a command".into()
        } else {
            let new = route(path, entry, cluster)?;
            let address = |route: &Route| route.ip().map(|ip| ip.address);
            match routes.iter().find(|other| new.ip().is_some() && address(other) == address(&new))
            {
                Some(other) => format!("route {:?} has this address already", other.name),
                None => {
                    routes.push(new);
                    continue;
                }
            }
        };
        return Err(Problem::at(path, &entry.name, what));
    }
    Ok(routes)
}

fn route(path: &Path, entry: &RouteEntry, cluster: &Cluster) -> Result<Route, Problem> {
    let refused = |what: &str| Err(Problem::at(path, &entry.name, what));
    let mut client = entry.client.check(path)?;
    let method =
        match (&entry.pgbouncer, &entry.haproxy, &entry.dns, &entry.virtual_ip, &entry.command) {
            (Some(_), None, None, None, None) if cluster.engine == DatabaseKind::Redis => {
                return refused("PgBouncer cannot route to Redis");
            }
            (Some(entry), None, None, None, None) => {
                client.database = client.database.or(entry
                    .databases
                    .value
                    .keys()
                    .find(|name| *name != "*")
                    .cloned());
                Method::Pgbouncer(pooler(path, entry, &client)?)
            }
            (None, Some(entry), None, None, None) => {
                names::id(path, &entry.backend, "backend")?;
                Method::Haproxy(Backend {
                    socket: relative_to(path, &entry.socket),
                    name: entry.backend.value.clone(),
                    state_file: entry.state_file.as_ref().map(|file| relative_to(path, file)),
                })
            }
            (None, None, Some(entry), None, None) => Method::Dns(dns(path, entry)?),
            (None, None, None, Some(entry), None) => Method::VirtualIp(entry.check(path)?),
            (None, None, None, None, Some(command)) => match command.value.split_first() {
                Some((program, arguments)) => {
                    Method::Command([&[crate::secret::program(path, program)], arguments].concat())
                }
                None => return Err(Problem::at(path, command, "command is empty")),
            },
            _ => {
                return refused(
                    "a route needs exactly one of pgbouncer, haproxy, dns, virtual_ip and command",
                );
            }
        };
    let mut nodes: Vec<NodeId> = vec![];
    for node in &entry.nodes {
        let id = NodeId::new(&node.value);
        if cluster.node(&id).is_none() {
            let known = cluster.nodes.iter().map(|known| known.node_id.as_str());
            let what = format!("{:?} is not one of the cluster's nodes", node.value);
            return Err(Problem::at(path, node, what).nearest(&node.value, known));
        }
        nodes.extend((!nodes.contains(&id)).then_some(id));
    }
    match (matches!(method, Method::Pgbouncer(_) | Method::Haproxy(_)), nodes.len()) {
        (_, 0) if cluster.service.is_some() => {
            return refused("nodes is missing: list the nodes that update this route");
        }
        (true, 0) => {
            return refused("nodes is missing: list the nodes whose hosts run the pooler or proxy");
        }
        (false, 1..) if cluster.service.is_none() => {
            return refused("remove nodes: the primary's agent updates this kind of route");
        }
        (_, count) if count > UPDATERS_MAX => return refused("nodes may list at most 16 nodes"),
        _ => {}
    }
    let ttl = if let Method::Dns(name) = &method { name.ttl_s } else { 0 };
    let timeout = Span::secs(within(path, ("timeout_s", &entry.timeout_s), (10 + ttl, 3_600))?);
    Ok(Route {
        name: entry.name.value.clone(),
        nodes,
        region: entry.region.clone(),
        method,
        client,
        timeout,
    })
}

fn pooler(path: &Path, entry: &PoolerEntry, client: &Login) -> Result<Pooler, Problem> {
    let refused = |what: String| Err(Problem::at(path, &entry.databases, what));
    if entry.databases.value.is_empty() {
        return refused("databases is empty".into());
    }
    let databases = entry
        .databases
        .value
        .iter()
        .map(|(name, settings)| (name.clone(), settings.clone().unwrap_or_default()));
    let databases: BTreeMap<String, String> = databases.collect();
    for (name, settings) in &databases {
        if name != "*" {
            let (referenced, defined) = (entry.databases.referenced, entry.databases.defined);
            names::id(path, &Spanned::new(name.clone(), referenced, defined), "database")?;
        }
        let sets_address = settings.split([' ', '=']).any(|word| ["host", "port"].contains(&word));
        if name == "pgbouncer" {
            return refused("the database pgbouncer is the admin console".into());
        } else if sets_address || settings.contains(char::is_control) {
            return refused(format!(
                "the settings of {name} must be one line, without host and port"
            ));
        } else if entry.reset_sessions == Some(true) && settings.contains("connect_query") {
            return refused(format!("{name} {}", quorate_model::route::CONNECT_QUERY_IS_RESET));
        }
    }
    let own_password = entry.admin_password_file.as_ref().map(|file| relative_to(path, file));
    let admin = Login {
        user: entry.admin_user.clone().or(client.user.clone()),
        password_file: own_password
            .or(client.password_file.clone().filter(|_| entry.admin_user.is_none())),
        database: Some("pgbouncer".into()),
        ..client.clone()
    };
    Ok(Pooler {
        admin,
        file: relative_to(path, &entry.file),
        databases,
        read_only: entry.read_only.clone(),
        access_rules: entry.access_rules,
        resets_sessions: entry.reset_sessions,
        verifies_server: entry.verify_server,
        ip: entry.ip.as_ref().map(|ip| ip.check(path)).transpose()?,
        pause_budget: Span::millis(within(
            path,
            ("pause_budget_ms", &entry.pause_budget_ms),
            (2_000, 20_000),
        )?),
        pause_limit: Span::secs(within(
            path,
            ("pause_limit_s", &entry.pause_limit_s),
            (15, 3_600),
        )?),
    })
}

fn dns(path: &Path, entry: &DnsEntry) -> Result<DnsName, Problem> {
    let name = entry.name.value.trim_end_matches('.');
    if name.parse::<IpAddr>().is_ok() || !name.contains('.') || !names::is_host(name) {
        return Err(Problem::at(
            path,
            &entry.name,
            "expected a fully qualified name, such as db.example.com",
        ));
    }
    Ok(DnsName {
        server: names::host_and_port(path, &entry.server, "server")?,
        name: name.to_owned(),
        key_file: relative_to(path, &entry.key_file),
        ttl_s: entry.ttl_s.map_or(5, |ttl| ttl.0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(route: &str) -> Result<Route, String> {
        let text = format!(
            "cluster_id: c\nname: C\nregions: [r]\nnodes: [{{node_id: db1, hostname: h, role: primary, region: r}}]\n\
             routes:\n  - {{name: a, client: {{address: 'h:6432', password_file: p}}, {route}}}\n"
        );
        let cluster = crate::cluster::parse("/etc/cluster.yaml".as_ref(), &text);
        cluster.map(|mut cluster| cluster.routes.remove(0)).map_err(|problem| problem.to_string())
    }

    #[test]
    fn a_pooler_takes_its_defaults_from_the_client() {
        let route = parse("nodes: [db1], pgbouncer: {file: q.ini, databases: {shop: pool_size=5}}")
            .unwrap();
        let pooler = route.pooler().unwrap();
        assert_eq!(route.client.database.as_deref(), Some("shop"));
        assert_eq!(
            (pooler.admin.port, pooler.admin.password_file.as_deref()),
            (6432, Some("/etc/p".as_ref()))
        );
        assert_eq!(
            (pooler.file.to_str(), pooler.pause_budget),
            (Some("/etc/q.ini"), Span::secs(2))
        );
    }

    #[test]
    fn a_misconfigured_route_is_refused_with_its_line() {
        for (route, cause) in [
            ("nodes: [db1]", "exactly one of"),
            ("command: []", "command is empty"),
            ("command: [x], nodes: [db1]", "remove nodes"),
            ("command: [x], timeout_s: 0", "outside 1 to 3600"),
            ("haproxy: {socket: s, backend: b}", "nodes is missing"),
            ("haproxy: {socket: s, backend: 'b; shutdown'}, nodes: [db1]", "letters, digits"),
            ("haproxy: {socket: s, backend: b}, nodes: [db2]", "db1"),
            (
                "nodes: [db1], pgbouncer: {file: f, databases: {a: 'host = x'}}",
                "without host and port",
            ),
            ("nodes: [db1], pgbouncer: {file: f, databases: {a: \"x\\n[users]\"}}", "one line"),
            ("nodes: [db1], pgbouncer: {file: f, databases: {'a*': ''}}", "letters, digits"),
            ("dns: {server: 'h:53', name: \"a.b\\nsend\", key_file: k}", "fully qualified"),
            ("dns: {server: h, name: a.b, key_file: k}", "host:port"),
            ("virtual_ip: {address: 10.0.0.9/24, interface: eth0}", "prefix length"),
        ] {
            let error = parse(route).unwrap_err();
            assert!(
                error.starts_with("/etc/cluster.yaml:6:") && error.contains(cause),
                "{route}: {error}"
            );
        }
    }
}
