//! Redis's side of `replication_tls`: a TLS port beside the clients' plain one.
//!
//! The port is opened on the running server, because a build without TLS, or a port that is taken, would keep it
//! from starting. Each end verifies that the other's certificate is from the authority, as Redis does.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_adapter::tls::{AUTHORITY, PAIR, directory, is_set, remove, write};
use quorate_config::AgentConfig;
use quorate_config::redis::RedisConfig;
use quorate_model::topology::Node;
use quorate_wire::libpq_tls;
use quorate_wire::redis::{Connection, Error, Login, host_and_port};

pub const REQUIRED: &str = "redis-required";
/// The marker's contents on a new node, until its server has shown that it has TLS.
pub const IF_SUPPORTED: &[u8] = b"if supported\n";
const PORT_OFFSET: u16 = 10_000;

pub(crate) fn is_required(state_dir: &Path) -> bool {
    is_set(&directory(state_dir).join(REQUIRED))
}

/// A released replica streams from the plain port again.
pub(crate) fn stop_requiring(state_dir: &Path) -> Result<(), String> {
    remove(&directory(state_dir).join(REQUIRED))
}

/// Closes the agent's TLS port, so that a later `CONFIG REWRITE` names none of the agent's files.
pub(crate) async fn withdraw(server: &mut Connection, state_dir: &Path) -> Result<(), Error> {
    let pair = directory(state_dir).join(PAIR).display().to_string();
    // `CONFIG` may be renamed, and then no port was opened.
    let found = server.call::<Vec<String>>(&["CONFIG", "GET", "tls-cert-file"]).await;
    if !found.is_ok_and(|words| words.contains(&pair)) {
        return Ok(());
    }
    server.call::<()>(&["CONFIG", "SET", "tls-port", "0"]).await?;
    server
        .call(&["CONFIG", "SET", "tls-cert-file", "", "tls-key-file", "", "tls-ca-cert-file", ""])
        .await
}

/// The local server's TLS settings, which its owner or the agent has made.
pub(crate) struct Offered {
    /// The `tls-port`, if it is the owner's.
    owners_port: Option<u16>,
    ca: PathBuf,
    identity: (PathBuf, PathBuf),
}

/// `owners` is the `tls-port` that the owner has set, if any.
pub fn port_of(node: &Node, owners: Option<u16>) -> u16 {
    let plain = node.redis_port.unwrap_or_default();
    let usual = plain.checked_add(PORT_OFFSET).unwrap_or_else(|| plain - PORT_OFFSET);
    node.redis_tls_port.or(owners).unwrap_or(usual)
}

impl Offered {
    pub(crate) fn port_of(&self, node: &Node) -> u16 {
        port_of(node, self.owners_port)
    }

    /// Connects to a peer as the local server would. `route` has the host at which this node reaches it.
    pub(crate) async fn connect(
        &self,
        (node, route): (&Node, &str),
        login: &Login,
    ) -> Result<Connection, String> {
        let (host, _) =
            host_and_port(route).ok_or_else(|| format!("{route:?} is not host:port"))?;
        let port = self.port_of(node);
        let tls =
            libpq_tls::config(Some((&self.identity.0, &self.identity.1)), Some(&self.ca), false)?;
        let connection = Connection::with_tls((host, port), login, tls).await;
        connection
            .map_err(|why| format!("cannot connect to Redis's TLS port {port} on {host}: {why}"))
    }
}

/// Has the local server listen for TLS. With `reloads`, it reads its certificate again.
pub(crate) async fn offer(
    server: &mut Connection,
    (me, state_dir): (&Node, &Path),
    reloads: bool,
) -> Result<Offered, String> {
    let (directory, marker) = (directory(state_dir), directory(state_dir).join(REQUIRED));
    let is_untried = std::fs::read(&marker).is_ok_and(|text| text == IF_SUPPORTED);
    match configure(server, me, &directory, reloads).await {
        Ok(offered) if is_untried => write(&marker, b"").map(|_| offered),
        Ok(offered) => Ok(offered),
        Err(Error::Refused(why)) if why.starts_with("ERR") && !why.contains("listen") => {
            if is_untried {
                remove(&marker)?;
            }
            Err(format!("Redis cannot use TLS: {why}"))
        }
        Err(why) => Err(format!("Redis cannot open its TLS port {}: {why}", port_of(me, None))),
    }
}

async fn configure(
    server: &mut Connection,
    me: &Node,
    directory: &Path,
    reloads: bool,
) -> Result<Offered, Error> {
    let found: BTreeMap<String, String> = server.call(&["CONFIG", "GET", "tls-*"]).await?;
    let value = |name: &str| found.get(name).filter(|value| !["", "0"].contains(&value.as_str()));
    let [pair, ca] = [PAIR, AUTHORITY].map(|name| directory.join(name).display().to_string());
    let is_owners = value("tls-cert-file").is_some_and(|file| *file != pair);
    if let Some(port) = value("tls-port").filter(|_| is_owners) {
        let file = |names: [&str; 2]| {
            let missing = || Error::Refused(format!("ERR it has a tls-port, but no {}", names[1]));
            names.into_iter().find_map(value).map(PathBuf::from).ok_or_else(missing)
        };
        return Ok(Offered {
            owners_port: port.parse().ok(),
            ca: file(["tls-ca-cert-file"; 2])?,
            identity: (
                file(["tls-client-cert-file", "tls-cert-file"])?,
                file(["tls-client-key-file", "tls-key-file"])?,
            ),
        });
    }
    let port = port_of(me, None).to_string();
    if reloads || value("tls-port") != Some(&port) {
        let settings = [
            ["CONFIG", "SET"],
            ["tls-cert-file", &pair],
            ["tls-key-file", &pair],
            ["tls-ca-cert-file", &ca],
            ["tls-port", &port],
        ];
        server.call::<()>(settings.as_flattened()).await?;
    }
    Ok(Offered { owners_port: None, ca: ca.into(), identity: (pair.clone().into(), pair.into()) })
}

pub async fn advance(
    config: &AgentConfig,
    redis: &RedisConfig,
    needs_reload: &mut bool,
) -> Result<(), String> {
    let is_required = is_required(&config.state_dir);
    if is_required && !*needs_reload {
        return Ok(());
    }
    let login = crate::login(redis)?;
    let mut server = match Connection::unix(&redis.socket, &login).await {
        Ok(server) => server,
        // Its next start loads the certificate.
        Err(_) if is_required => return Ok(()),
        Err(why) => return Err(format!("Redis does not answer: {why}")),
    };
    let offered = offer(&mut server, (&config.node, &config.state_dir), *needs_reload).await?;
    *needs_reload = false;
    if is_required {
        return Ok(());
    }
    for node in config.cluster.data_nodes().filter(|node| node.node_id != config.node.node_id) {
        let route = config.routes.get(&node.node_id).map_or("", |route| &route.redis);
        let test = async { Ok(offered.connect((node, route), &login).await?.info().await?) };
        test.await
            .map_err(|why: String| format!("the test of {} has failed: {why}", node.node_id))?;
    }
    tracing::info!("Redis's peers have passed their tests, so TLS is required");
    write(&directory(&config.state_dir).join(REQUIRED), b"").map(drop)
}
