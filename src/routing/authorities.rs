//! Collects from each node what verifies its server, for a PgBouncer with `verify_server`.
//!
//! The agents' connections are authenticated, so only a node itself can say that its server cannot be verified.
//! What a silent node has said before still holds.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::join_all;
use quorate_adapter::tls::{AUTHORITY, PAIR, directory, write};
use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_model::NodeId;
use quorate_os as os;
use quorate_pgdata::conf::{is_on_at_start, value_at_start};
use quorate_wire::server_authorities::Reply;
use quorate_wire::tls::Credentials;
use quorate_wire::{Client, channel, credentials, libpq_tls};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::trust::{self, Der};

const FILE: &str = "authorities.json";
const HANDSHAKE_MAX: Duration = Duration::from_secs(2);
/// PostgreSQL's `SSLRequest`.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

fn in_file(file: &Path) -> Vec<Der> {
    Vec::from_iter(credentials::certificates(file).into_iter().flatten().map(|der| der.to_vec()))
}

/// The chain that the local server presents, which is empty if it offers no TLS. `None` if it does not answer.
async fn presented(config: &AgentConfig) -> Option<Vec<Der>> {
    let port = config.node.postgres_port;
    let mut tcp = match tokio::net::TcpStream::connect(config.node.endpoint(port)).await {
        // The name may lead to another host.
        Ok(tcp) if tcp.peer_addr().ok()?.ip() == tcp.local_addr().ok()?.ip() => tcp,
        _ => tokio::net::TcpStream::connect(("localhost", port)).await.ok()?,
    };
    tcp.write_all(&SSL_REQUEST).await.ok()?;
    match tcp.read_u8().await.ok()? {
        b'S' => {}
        b'N' => return Some(vec![]),
        _ => return None,
    }
    let connector =
        tokio_rustls::TlsConnector::from(Arc::new(libpq_tls::config(None, None, false).ok()?));
    let mut stream = connector.connect("localhost".try_into().ok()?, tcp).await.ok()?;
    let chain =
        Vec::from_iter(stream.get_ref().1.peer_certificates()?.iter().map(|der| der.to_vec()));
    // Without this, the server would log an error.
    let _ = stream.shutdown().await;
    Some(chain)
}

/// A server keeps its certificate until it reloads, so it is asked until it presents the one in its file.
async fn served(config: &AgentConfig, postgres: &PostgresConfig, next: &[Der]) -> Option<Vec<Der>> {
    static CONFIRMED: Mutex<Option<(u32, Der)>> = Mutex::new(None);
    let confirmed = || CONFIRMED.lock().unwrap_or_else(PoisonError::into_inner);
    let server = os::postmaster(&postgres.data_dir)?;
    let expected = next.first().map(|own| (server, own.clone()));
    if expected.is_some() && *confirmed() == expected {
        return Some(next.to_vec());
    }
    let chain = tokio::time::timeout(HANDSHAKE_MAX, presented(config)).await.ok()??;
    *confirmed() = chain.first().map(|own| (server, own.clone()));
    Some(chain)
}

/// What verifies the local server, now and after its next reload.
pub async fn own(config: &AgentConfig) -> Reply {
    let postgres = config.postgres.as_ref()?;
    let of_owner = |name, usual: &str| {
        postgres.data_dir.join(value_at_start(postgres, name).unwrap_or(usual.into()))
    };
    let of_node = |name| directory(&config.state_dir).join(name);
    let next = in_file(&if is_on_at_start(postgres, "ssl") {
        of_owner("ssl_cert_file", "server.crt")
    } else {
        of_node(PAIR)
    });
    let served = served(config, postgres, &next).await?;
    if served.is_empty() {
        return Some(Err("it offers no TLS".into()));
    }
    let others = [of_owner("ssl_ca_file", ""), of_node(AUTHORITY)].map(|file| in_file(&file));
    let known = [&served[..], &next, &others.concat()].concat();
    let now_s = chrono::Utc::now().timestamp();
    let chains = served.first().into_iter().chain(next.first());
    let chains = chains.map(|server| trust::authorities(server, &known, now_s));
    Some(
        chains
            .collect::<Result<Vec<_>, _>>()
            .map(|all| all.concat().iter().map(hex::encode).collect()),
    )
}

type Known = BTreeMap<NodeId, Result<BTreeSet<String>, String>>;

fn file(config: &AgentConfig) -> PathBuf {
    directory(&config.state_dir).join(FILE)
}

/// Without the file, the nodes are asked again.
fn known(config: &AgentConfig) -> Known {
    serde_json::from_slice(&std::fs::read(file(config)).unwrap_or_default()).unwrap_or_default()
}

#[derive(Default)]
pub struct Collector {
    clients: BTreeMap<NodeId, Client>,
}

impl Collector {
    pub async fn collect(&mut self, config: &AgentConfig, credentials: &Credentials) {
        let mut routes = config.cluster.routes.iter();
        if !routes.any(|route| route.pooler().is_some_and(|it| it.verifies_server == Some(true))) {
            return;
        }
        for node in config.cluster.data_nodes().map(|node| &node.node_id) {
            if !self.clients.contains_key(node) {
                let client = channel::client_for(config, credentials, node.as_str());
                self.clients.extend(client.map(|client| (node.clone(), client)));
            }
        }
        let replies = config.cluster.data_nodes().map(async |node| {
            let reply = if node.node_id == config.node.node_id {
                own(config).await
            } else {
                self.clients.get(&node.node_id)?.server_authorities().await
            };
            Some((node.node_id.clone(), reply?))
        });
        let mut all = known(config);
        all.extend(join_all(replies).await.into_iter().flatten());
        if let Err(why) = write(&file(config), &serde_json::to_vec(&all).unwrap_or_default()) {
            tracing::warn!("cannot write {why}");
        }
    }
}

/// The PEM file that verifies every server to which a route can lead.
///
/// # Errors
/// Why one of them cannot be verified.
pub(crate) fn bundle(config: &AgentConfig) -> Result<String, String> {
    let mut known = known(config);
    let mut trusted = BTreeSet::new();
    for node in config.cluster.data_nodes().map(|node| &node.node_id) {
        let own =
            known.remove(node).unwrap_or_else(|| Err("its certificate is not known yet".into()));
        let own = own.map_err(|why| format!("{node}: {why}"))?;
        trusted.extend(own.iter().filter_map(|text| hex::decode(text).ok()));
    }
    // A diversion leads to the peer's servers.
    for link in config.cluster.active_active() {
        let own = link.ca.as_deref().map(in_file).unwrap_or_default();
        if own.is_empty() {
            return Err(format!("link {} has no readable ca", link.name));
        }
        trusted.extend(own);
    }
    if let Some(subject) = trust::ambiguous_subject(&trusted) {
        return Err(format!("different self-signed certificates have the same subject, {subject}"));
    }
    let block = |der: &Der| {
        let lines =
            String::from_iter(der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n"));
        format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
    };
    Ok(trusted.iter().map(block).collect())
}
