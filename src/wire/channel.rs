//! Client channels, with a timeout on every wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use quorate_config::{AgentConfig, Identity, TlsFiles};
use quorate_messages::reply::Ask;
use quorate_messages::{CallReply, CallRequest, PeerMessage, PeerReply};
use quorate_model::{ClusterId, NotDone, Span};
use quorate_os::tasks::{BoxFuture, boxed};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};

use crate::proto::console_client::ConsoleClient;
use crate::proto::peer_client::PeerClient;
use crate::tls::Credentials;
use crate::{NotLeading, open, resolver, seal};

/// A failed call, with a message for the user.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{who} at {address} {why}")]
pub struct Refused {
    /// The server that was called: `the plane`, or a node's name.
    pub(crate) who: String,
    /// The server's `host:port`.
    pub(crate) address: String,
    /// What went wrong, phrased to follow the server's name and address.
    pub why: String,
    /// Whether the server may have acted on the request.
    pub outcome_unknown: bool,
    /// The server denied this identity, which is reported as a refusal and not as an error.
    pub not_allowed: bool,
    /// The connection was refused: the host is up, but the server is not running.
    pub closed: bool,
    /// The plane has several clusters, and the request named none.
    pub needs_cluster: bool,
    /// The plane is not the leader.
    pub(crate) not_leading: Option<NotLeading>,
    /// The request did not reach the server.
    pub unreachable: bool,
}

/// No connection was established, so the request was not sent and had no effect.
#[derive(Debug, thiserror::Error)]
pub enum NotConnected {
    /// Any other connection error, with its message.
    #[error("{0}")]
    Failed(String),
    /// The host refused the connection: nothing listens on the port.
    #[error("{0}")]
    Closed(String),
    /// The server accepted the connection, but the TLS handshake timed out.
    #[error("did not answer within {} ms", HELLO_TIMEOUT.as_millis())]
    Silent,
}

/// What becomes of data that is still unacknowledged when a connection is closed, or its process dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unsent {
    Delivered,
    Discarded,
}

fn with_pings(endpoint: Endpoint, ping_after: Duration) -> Endpoint {
    endpoint
        .http2_keep_alive_interval(ping_after)
        .keep_alive_timeout(Duration::from_secs(2))
        .keep_alive_while_idle(true)
}

/// A channel to the server `name` at `address` (`host:port`). It connects on first use and
/// reconnects after a failure, each time with the current credentials.
fn lazy_channel(
    address: &str,
    name: &str,
    credentials: &Credentials,
    unsent: Unsent,
    minded: impl FnOnce(Endpoint) -> Endpoint,
) -> Result<Channel, Refused> {
    let bad = |why: String| Refused {
        who: server_label(name),
        address: address.to_owned(),
        why,
        outcome_unknown: false,
        not_allowed: false,
        closed: false,
        needs_cluster: false,
        not_leading: None,
        unreachable: false,
    };
    // The connector below always uses TLS. With an `https` URI, tonic would add its own.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|e| bad(format!("is not a valid address: {e}")))?;
    let server = ServerName::try_from(name.to_owned())
        .map_err(|e| bad(format!("{name} is not a valid certificate name: {e}")))?;
    let credentials = credentials.clone();
    let address = address.to_owned();
    let connector = tower::service_fn(move |_: tonic::transport::Uri| {
        let credentials = credentials.clone();
        let address = address.clone();
        let server = server.clone();
        async move {
            let refused = |e: std::io::Error| match e.kind() {
                std::io::ErrorKind::ConnectionRefused => NotConnected::Closed(e.to_string()),
                _ => NotConnected::Failed(e.to_string()),
            };
            let found = resolver::system().resolve(&address, LOOKUP_TIMEOUT).await;
            let found = found.map_err(refused)?;
            let tcp = tokio::time::timeout(HELLO_TIMEOUT, TcpStream::connect(&*found)).await;
            let tcp = tcp
                .map_err(|_| NotConnected::Failed("the connection timed out".into()))?
                .map_err(refused)?;
            tcp.set_nodelay(true).map_err(refused)?;
            if unsent == Unsent::Discarded {
                tcp.set_zero_linger().map_err(refused)?;
            }
            let config = Arc::clone(&credentials.current().await.client);
            let hello = TlsConnector::from(config).connect(server.clone(), tcp);
            let tls = tokio::time::timeout(HELLO_TIMEOUT, hello)
                .await
                .map_err(|_| NotConnected::Silent)?
                .map_err(|error| credentials.explain_expiry(error))
                .map_err(refused)?;
            credentials.check_own_expiry().map_err(refused)?;
            credentials.admit(tls.get_ref().1, Some(&server.to_str())).map_err(refused)?;
            Ok::<_, NotConnected>(TokioIo::new(credentials.revocable(tls, |tls| tls.get_ref().1)))
        }
    });
    // Each step above has a timeout. One of tonic's would not say that nothing was sent.
    Ok(minded(endpoint).connect_with_connector_lazy(connector))
}

/// A client of one server, or of whichever of several planes leads. The constructors take their
/// addresses separated by commas.
#[derive(Clone, Debug)]
pub struct Client {
    who: String,
    /// Each address with its channel; at least one.
    servers: Arc<[(String, Channel)]>,
    /// The index of the server that is asked first, shared with clones.
    current: Arc<AtomicUsize>,
    /// The cluster that requests name.
    cluster: Option<MetadataValue<Ascii>>,
}

/// A connection attempt waits this long for a name that was never resolved. The lookup continues.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// A user's request waits this long, because the command ends after one attempt.
const CALL_LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request waits while one plane hands the lead to another.
const HANDOVER_MAX: Duration = Duration::from_millis(1_500);
/// How long a user's request repeats a TLS handshake that gets no answer.
const BUSY_MAX: Duration = Duration::from_secs(2);
/// Timeout of the TCP handshake, and of the TLS handshake.
const HELLO_TIMEOUT: Duration = Duration::from_millis(900);
/// Timeout of messages between agents. A lease message that takes longer is useless.
const PEER_TIMEOUT: Duration = Duration::from_millis(900);
/// Timeout of a user's request.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a call that may read a whole table.
const SCAN_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
/// The bytes of files that may be in flight: 1 Gbit/s at a round trip of 130 ms.
const BULK_WINDOW: u32 = 16 << 20;
/// The size limit of a message, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// The largest reply to a user. A page of the audit log may hold very long records of earlier releases.
const REPLY_BYTES_MAX: usize = 512 << 20;

impl Client {
    /// A client of the server `name` at `address`.
    ///
    /// # Errors
    /// [`Refused`] when the address or the certificates cannot be used.
    pub fn new(address: &str, name: &str, files: &TlsFiles) -> Result<Self, Refused> {
        Self::with(address, name, &read(files, address, name)?, Duration::from_secs(1))
    }
    /// Like `new`, with shared credentials. It pings the server after `ping_after` of silence, to
    /// detect a dead connection.
    ///
    /// # Errors
    /// [`Refused`] when the address cannot be used.
    pub fn with(
        address: &str,
        name: &str,
        credentials: &Credentials,
        ping_after: Duration,
    ) -> Result<Self, Refused> {
        Self::connect(address, name, credentials, Unsent::Delivered, |it| {
            with_pings(it, ping_after)
        })
    }
    /// Like `with`, for an agent's messages to its peer. After a partition, the kernel would still deliver the
    /// renewals of an agent that has since been restarted, and the voters would take that for a second agent.
    ///
    /// # Errors
    /// [`Refused`] when the address cannot be used.
    pub fn for_peer(
        address: &str,
        name: &str,
        credentials: &Credentials,
        ping_after: Duration,
    ) -> Result<Self, Refused> {
        Self::connect(address, name, credentials, Unsent::Discarded, |it| {
            with_pings(it, ping_after)
        })
    }
    /// A client for receiving files. Its caller notices a silent server.
    pub fn bulk(address: &str, name: &str, credentials: &Credentials) -> Result<Self, Refused> {
        Self::connect(address, name, credentials, Unsent::Delivered, |endpoint| {
            endpoint
                .initial_stream_window_size(BULK_WINDOW)
                .initial_connection_window_size(BULK_WINDOW)
                .max_frame_size(1 << 20)
        })
    }
    fn connect(
        addresses: &str,
        name: &str,
        credentials: &Credentials,
        unsent: Unsent,
        tune: impl Fn(Endpoint) -> Endpoint,
    ) -> Result<Self, Refused> {
        let server =
            |at: &str| Ok((at.to_owned(), lazy_channel(at, name, credentials, unsent, &tune)?));
        let servers = addresses.split(',').map(str::trim).map(server).collect::<Result<_, _>>()?;
        Ok(Self { who: server_label(name), servers, current: Arc::default(), cluster: None })
    }
    /// A client for each of its servers.
    pub fn each(&self) -> Vec<Self> {
        let only = |server: &(String, Channel)| Self {
            servers: [server.clone()].into(),
            current: Arc::default(),
            ..self.clone()
        };
        self.servers.iter().map(only).collect()
    }
    fn server(&self) -> &(String, Channel) {
        &self.servers[self.current.load(Ordering::Relaxed)]
    }
    /// A client for watching only. It sends no pings, because a silent stream already shows that
    /// the server is gone.
    ///
    /// # Errors
    /// [`Refused`] when the address or the certificates cannot be used.
    pub fn watcher(address: &str, name: &str, files: &TlsFiles) -> Result<Self, Refused> {
        Self::connect(address, name, &read(files, address, name)?, Unsent::Delivered, |it| it)
    }
    /// A user's client of their plane.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn of(identity: &Identity) -> Result<Self, Refused> {
        Ok(Self::new(&identity.plane, "plane", &identity.tls)?.about(identity.cluster.as_ref()))
    }
    /// Makes every request name this cluster.
    #[must_use]
    pub fn about(self, cluster: Option<&ClusterId>) -> Self {
        // No cluster has an id that a header cannot hold, and the request must not reach another.
        let value = |id: &ClusterId| id.as_str().parse().unwrap_or(MetadataValue::from_static("?"));
        Self { cluster: cluster.map(value), ..self }
    }
    /// A request with this client's metadata.
    pub fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(cluster) = &self.cluster {
            request.metadata_mut().insert(crate::CLUSTER, cluster.clone());
        }
        request
    }
    /// The server's `host:port`.
    pub fn address(&self) -> &str {
        &self.server().0
    }
    /// The underlying gRPC channel.
    pub fn channel(&self) -> Channel {
        self.server().1.clone()
    }

    /// Sends one message to another agent.
    ///
    /// # Errors
    /// [`Refused`] when no answer came in [`PEER_TIMEOUT`].
    pub fn exchange<'a>(
        &'a self,
        message: &'a PeerMessage,
    ) -> BoxFuture<'a, Result<PeerReply, Refused>> {
        boxed(async move {
            let mut client =
                PeerClient::new(self.channel()).max_decoding_message_size(DOCUMENT_BYTES_MAX);
            let call = client.exchange(seal("peer", message));
            let answer = self.bounded(PEER_TIMEOUT, call).await?;
            open("peer", &answer).map_err(|s| self.refused(&s))
        })
    }

    /// Sends one request from a user.
    ///
    /// # Errors
    /// [`Refused`] when no answer came in [`CALL_TIMEOUT`], or the server refused the caller.
    pub fn call<'a>(
        &'a self,
        request: &'a CallRequest,
    ) -> BoxFuture<'a, Result<CallReply, Refused>> {
        boxed(async move {
            let began = tokio::time::Instant::now();
            loop {
                match self.call_leader(request).await {
                    Err(error)
                        if error.not_leading.is_some()
                            && self.servers.len() > 1
                            && began.elapsed() < HANDOVER_MAX =>
                    {
                        tokio::time::sleep(HANDOVER_MAX / 10).await;
                    }
                    // The server's host is up, and may only be busy. Nothing was sent.
                    Err(error)
                        if error.unreachable
                            && error.why.ends_with(&NotConnected::Silent.to_string())
                            && began.elapsed() < BUSY_MAX => {}
                    result => return result,
                }
            }
        })
    }

    async fn call_leader(&self, request: &CallRequest) -> Result<CallReply, Refused> {
        let servers = self.each();
        let first = self.current.load(Ordering::Relaxed);
        let mut failures: Vec<Refused> = vec![];
        for index in (first..servers.len()).chain(0..first) {
            let result = servers[index].call_one(request).await;
            let has_failed =
                |e: &Refused| e.unreachable || e.not_leading.is_some() || e.outcome_unknown;
            let next =
                (index + usize::from(result.as_ref().is_err_and(has_failed))) % servers.len();
            self.current.store(next, Ordering::Relaxed);
            match result {
                // A change that may have happened is never sent again.
                Err(error)
                    if has_failed(&error) && !(error.outcome_unknown && request.has_effect()) =>
                {
                    failures.push(error);
                }
                result => return result,
            }
        }
        // What a plane reports explains more than a failed connection.
        failures.sort_by_key(|error| (error.not_leading.is_none(), error.address.clone()));
        let mut first = failures.remove(0);
        failures.retain(|other| other.closed || other.why != first.why);
        for other in failures.iter().filter(|other| other.not_leading.is_none()) {
            first.why = format!("{}; {other}", first.why);
        }
        if matches!(first.not_leading, Some(NotLeading::Follows(_))) && !failures.is_empty() {
            first
                .why
                .push_str("; if the leader has failed, a standby takes over when its lease ends");
        }
        Err(first)
    }

    async fn call_one(&self, request: &CallRequest) -> Result<CallReply, Refused> {
        let limit =
            if matches!(request, CallRequest::Link(_)) { SCAN_TIMEOUT } else { CALL_TIMEOUT };
        self.send("call", request, limit).await
    }

    /// Sends a document once, to the server that answered last.
    pub(super) async fn send<T: serde::de::DeserializeOwned>(
        &self,
        kind: &str,
        request: &impl serde::Serialize,
        limit: Duration,
    ) -> Result<T, Refused> {
        // A failure is reported by the connection attempt below.
        let _ = resolver::system().resolve(self.address(), CALL_LOOKUP_TIMEOUT).await;
        let mut client =
            ConsoleClient::new(self.channel()).max_decoding_message_size(REPLY_BYTES_MAX);
        let answer = self.bounded(limit, client.call(self.request(seal(kind, request)))).await?;
        open(kind, &answer).map_err(|s| self.refused(&s))
    }

    async fn bounded<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, Refused> {
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(self.refused(&status)),
            Err(_) => {
                let why = format!("did not answer within {} ms", limit.as_millis());
                Err(Refused {
                    who: self.who.clone(),
                    address: self.address().to_owned(),
                    why,
                    outcome_unknown: true,
                    not_allowed: false,
                    closed: false,
                    needs_cluster: false,
                    not_leading: None,
                    unreachable: false,
                })
            }
        }
    }

    /// Like [`Client::call`], with the reply in its own type. The inner error is the server's refusal.
    pub async fn ask<A: Ask>(&self, asked: A) -> Result<Result<A::Reply, NotDone>, Refused> {
        match self.call(&asked.request()).await? {
            CallReply::Refused(why) => Ok(Err(why)),
            reply => A::reply(reply)
                .map(Ok)
                .ok_or_else(|| self.refused(&tonic::Status::internal("unexpected answer"))),
        }
    }

    /// Like [`Client::ask`], for a request that only reads, and that a server has no reason to refuse.
    pub async fn read<A: Ask>(&self, asked: A) -> Result<A::Reply, Refused> {
        self.ask(asked)
            .await?
            .map_err(|why| self.refused(&tonic::Status::internal(why.to_string())))
    }

    /// Converts a gRPC status into an error for the user.
    pub fn refused(&self, status: &tonic::Status) -> Refused {
        let text = deepest(status);
        let connected = !was_not_connected(status);
        // Transport errors have a source; errors returned by the server do not.
        let broke = status.code() == tonic::Code::Unavailable
            || std::error::Error::source(status).is_some();
        let not_leading = NotLeading::of(status);
        let why = match status.code() {
            _ if not_leading.is_some() => not_leading.iter().map(ToString::to_string).collect(),
            _ if broke && connected => format!("was disconnected: {text}"),
            _ if broke => format!("cannot be reached: {text}"),
            tonic::Code::PermissionDenied | tonic::Code::Unauthenticated => {
                format!("refused this identity: {}", status.message())
            }
            _ => format!("returned an error: {}", status.message()),
        };
        Refused {
            who: self.who.clone(),
            address: self.address().to_owned(),
            why,
            outcome_unknown: connected && broke,
            not_allowed: matches!(
                status.code(),
                tonic::Code::PermissionDenied | tonic::Code::Unauthenticated
            ),
            needs_cluster: status.code() == tonic::Code::FailedPrecondition,
            not_leading,
            unreachable: !connected,
            closed: matches!(not_connected(status), Some(NotConnected::Closed(_))),
        }
    }
}

fn read(files: &TlsFiles, address: &str, name: &str) -> Result<Credentials, Refused> {
    Credentials::read(files).map_err(|e| Refused {
        who: server_label(name),
        address: address.to_owned(),
        why: e.to_string(),
        outcome_unknown: false,
        not_allowed: false,
        closed: false,
        needs_cluster: false,
        not_leading: None,
        unreachable: false,
    })
}

/// The server's name in messages: `the plane`, or the node's name.
fn server_label(name: &str) -> String {
    if name == "plane" { "the plane".into() } else { name.to_owned() }
}

fn was_not_connected(status: &tonic::Status) -> bool {
    not_connected(status).is_some()
}

/// The connection error behind `status`; `None` if a connection was established.
pub fn not_connected(status: &tonic::Status) -> Option<&NotConnected> {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(status);
    while let Some(error) = cause {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        cause = error.source();
    }
    None
}

/// The innermost cause: "connection refused" rather than "transport error".
fn deepest(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

/// A client for calls to another of the cluster's processes.
pub fn client_for(config: &AgentConfig, credentials: &Credentials, name: &str) -> Option<Client> {
    let peer = config.routes.get(&name.into()).map(|route| &route.agent);
    let client = Client::with(
        peer.or(config.plane.as_ref())?,
        name,
        credentials,
        ping_after(config.cluster.lease),
    );
    Some(client.ok()?.about(Some(&config.cluster.cluster_id)))
}

/// A connection is pinged after this much silence, which is longer than the idle probe interval.
pub fn ping_after(lease: Span) -> std::time::Duration {
    Span(unasked_max(lease).0 * 5 / 4).max(Span::secs(1)).std()
}

/// The longest time without a hello. It is short enough to detect a failed primary well within its
/// lease, and to keep peers' reports fresh.
pub fn unasked_max(lease: Span) -> Span {
    Span(lease.0 * 2 / 5).min(Span::secs(2))
}
