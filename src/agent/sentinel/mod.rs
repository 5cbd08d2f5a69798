//! Answers the Redis Sentinel commands with which clients find the primary.
//!
//! The agent names a primary only while its own voter grants that node the lease. A stale answer is
//! harmless, because a server without the lease refuses writes. The endpoint is read-only, has its
//! own thread, and answers from memory. `resp` is the protocol, `commands` has the answers, and `events`
//! what subscribers get.

mod commands;
mod events;
mod resp;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_config::redis::SentinelConfig;
use quorate_config::secret::Secret;
use quorate_model::observation::NodeReport;
use quorate_model::{NodeId, freshness};
use quorate_os as os;
use quorate_routing::facts::RouterFacts;
use quorate_wire::tls::Credentials;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::{Semaphore, mpsc, watch};

use crate::runtime::Shown;
use commands::{Address, Session, Topology};

/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 10_000;
/// The time for a TLS handshake, for sending the password, and for taking a reply.
const CLIENT_MAX: Duration = Duration::from_secs(5);

struct Endpoint {
    name: String,
    password: Option<SecretString>,
    servers: BTreeMap<NodeId, Address>,
    node: NodeId,
    /// The host name of every node.
    hosts: BTreeMap<NodeId, String>,
    facts: watch::Receiver<RouterFacts>,
    shown: watch::Receiver<Shown>,
    /// What subscribers have been told. Its primary is the last that was serving.
    announced: watch::Sender<Topology>,
}

impl Endpoint {
    fn topology(&self) -> Topology {
        let now = os::now();
        let facts = self.facts.borrow().clone();
        let shown = self.shown.borrow();
        let recent = shown.peers.values().filter(|(_, at)| now.since(*at) < freshness::AGENT);
        let reports: Vec<&NodeReport> =
            recent.map(|(report, _)| report).chain(&shown.report).collect();
        // Clients need answers between the Sentinels' stop and the adoption.
        let unmanaged = |role: &str| -> Vec<&NodeId> {
            let found =
                reports.iter().filter(|report| facts.unmanaged.is_some() && report.beside == role);
            found.map(|report| &report.member.node).collect()
        };
        let interim = <[_; 1]>::try_from(unmanaged("primary")).ok().map(|[node]| node);
        let primary = facts.primary.as_ref().map(|(node, _)| node).or(interim);
        let is_linked = |node: &NodeId| {
            let redis =
                reports.iter().find(|r| r.member.node == *node).and_then(|r| r.resource.redis());
            unmanaged("standby").contains(&node)
                || redis.is_some_and(|redis| {
                    redis.receiving_from.is_some() && redis.receiving_from.as_ref() == primary
                })
        };
        let others = self.servers.iter().filter(|(node, _)| Some(*node) != primary);
        Topology {
            name: self.name.clone(),
            primary: primary.and_then(|node| self.servers.get(node)).cloned(),
            is_serving: facts.primary.as_ref().map_or(interim.is_some(), |(_, until)| now < *until),
            replicas: others.map(|(node, address)| (address.clone(), is_linked(node))).collect(),
            epoch: facts.epoch.0,
            agents: self.hosts.len(),
            node: self.node.to_string(),
            reachable: reports.len(),
            sentinels: shown
                .peers
                .values()
                .filter_map(|(report, at)| {
                    let (node, (host, port)) =
                        (&report.member.node, report.sentinel.as_ref()?.rsplit_once(':')?);
                    let host = host.trim_matches(['[', ']']);
                    let is_any = host
                        .parse::<std::net::IpAddr>()
                        .is_ok_and(|address| address.is_unspecified());
                    let host = if is_any { self.hosts.get(node)? } else { host };
                    Some((
                        node.to_string(),
                        (host.to_owned(), port.parse().ok()?),
                        now.since(*at) < freshness::AGENT,
                    ))
                })
                .collect(),
        }
    }

    /// Wakes the connections when the cluster changes, and only then.
    async fn watch_topology(&self) {
        let mut facts = self.facts.clone();
        while facts.changed().await.is_ok() {
            let found = self.topology();
            self.announced.send_if_modified(|last| {
                let new = match found.is_serving {
                    true => found,
                    false => Topology { is_serving: false, ..last.clone() },
                };
                std::mem::replace(last, new) != *last
            });
        }
    }

    async fn serve(&self, stream: impl AsyncRead + AsyncWrite) -> Option<()> {
        let (from, mut to) = tokio::io::split(stream);
        let (sender, mut commands) = mpsc::channel(1);
        let read = async move {
            let mut from = BufReader::new(from);
            while let Ok(words) = resp::read(&mut from).await
                && sender.send(words).await.is_ok()
            {}
            // The commands that were read are still answered.
            drop(sender);
            std::future::pending().await
        };
        let answer = async {
            let mut session =
                Session::new(self.password.as_ref().map(|password| password.expose_secret()));
            let mut announced = self.announced.subscribe();
            let mut last = announced.borrow().clone();
            let unlocked_by = tokio::time::Instant::now() + CLIENT_MAX;
            loop {
                let replies = tokio::select! {
                    words = commands.recv() => session.answer(&words?, &self.topology()),
                    Ok(()) = announced.changed() => {
                        let old = std::mem::replace(&mut last, announced.borrow().clone());
                        events::between(&old, &last).iter().flat_map(|event| session.announce(event)).collect()
                    }
                    () = tokio::time::sleep_until(unlocked_by), if session.is_locked() => return None,
                };
                let bytes: String =
                    replies.iter().map(|reply| reply.encode(session.resp3)).collect();
                let send = async { to.write_all(bytes.as_bytes()).await.and(to.flush().await) };
                tokio::time::timeout(CLIENT_MAX, send).await.ok()?.ok()?;
            }
        };
        tokio::select! {
            ended = read => ended,
            ended = answer => ended,
        }
    }
}

/// Serves until the process exits.
///
/// # Errors
/// A message, if the password, the TLS files or the listener cannot be used.
pub(super) fn start(
    agent: &AgentConfig,
    config: &SentinelConfig,
    listener: std::net::TcpListener,
    facts: watch::Receiver<RouterFacts>,
    shown: watch::Receiver<Shown>,
) -> Result<(), String> {
    let read =
        |file: &std::path::PathBuf| quorate_os::secrets::read_local(&Secret::File(file.clone()));
    let tls = config.tls.as_ref().map(Credentials::read).transpose().map_err(|e| e.to_string())?;
    let servers = agent
        .cluster
        .data_nodes()
        .filter_map(|n| Some((n.node_id.clone(), (n.hostname.clone(), n.redis_port?))));
    let endpoint = Arc::new(Endpoint {
        name: config.name.clone().unwrap_or_else(|| agent.cluster.cluster_id.to_string()),
        password: config.password_file.as_ref().and_then(read).transpose()?,
        servers: servers.collect(),
        node: agent.node.node_id.clone(),
        hosts: agent
            .cluster
            .nodes
            .iter()
            .map(|node| (node.node_id.clone(), node.hostname.clone()))
            .collect(),
        facts,
        shown,
        announced: watch::Sender::default(),
    });
    // Clients must leave the agent the descriptors that its votes need.
    os::raise_file_limit();
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let places = limit.and_then(|limit| usize::try_from(limit / 2).ok()).unwrap_or(CONNECTIONS_MAX);
    let places = Arc::new(Semaphore::new(places.min(CONNECTIONS_MAX)));
    let failed = |e: std::io::Error| format!("cannot start the Sentinel endpoint: {e}");
    listener.set_nonblocking(true).map_err(failed)?;
    let runtime = os::threads::local_runtime().map_err(failed)?;
    let entered = runtime.enter();
    let listener = tokio::net::TcpListener::from_std(listener).map_err(failed)?;
    drop(entered);
    let serve = async move {
        tokio::join!(endpoint.watch_topology(), accept(&listener, &endpoint, tls, places));
    };
    os::threads::named("sentinel").spawn(move || runtime.block_on(serve)).map(drop).map_err(failed)
}

async fn accept(
    listener: &tokio::net::TcpListener,
    endpoint: &Arc<Endpoint>,
    tls: Option<Credentials>,
    places: Arc<Semaphore>,
) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
        // Subscribers are silent, so only keepalives find a client whose host is gone.
        let _ =
            (stream.set_nodelay(true), rustix::net::sockopt::set_socket_keepalive(&stream, true));
        let endpoint = Arc::clone(endpoint);
        let tls = tls.clone();
        os::tasks::spawn(async move {
            let _place = place;
            let Some(tls) = tls else { return endpoint.serve(stream).await };
            tls.observe();
            endpoint
                .serve(tokio::time::timeout(CLIENT_MAX, tls.accept_https(stream)).await.ok()?.ok()?)
                .await
        });
    }
}
