//! A blocking client of etcd. It has a thread of its own, so any thread may call it.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use quorate_config::store::EtcdConfig;
use quorate_model::WallTime;
use quorate_wire::renewed::Renewable as _;
use secrecy::{ExposeSecret as _, SecretString};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Code, Request, Status};

use super::proto::auth_client::AuthClient;
use super::proto::kv_client::KvClient;
use super::proto::lease_client::LeaseClient;
use super::proto::operation::Kind;
use super::proto::{self, Entry, Operation, Transaction};
use crate::StoreError;

/// How long one member may take to answer before the next is asked.
const ATTEMPT_MAX: Duration = Duration::from_millis(1_500);
/// etcd checks a password with bcrypt, which is slow on purpose.
const LOGIN_MAX: Duration = Duration::from_secs(10);
/// The largest reply, in bytes.
const REPLY_BYTES_MAX: usize = 256 << 20;

/// A connection to an etcd cluster.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    runtime: Arc<Background>,
}

/// A runtime that may be dropped inside another.
struct Background(Option<quorate_os::tasks::Runtime>);

impl Drop for Background {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(quorate_os::tasks::Runtime::shutdown_background);
    }
}

struct Shared {
    config: EtcdConfig,
    /// The plane's, which may have a renewed certificate.
    state_dir: OnceLock<PathBuf>,
    password: Option<SecretString>,
    /// The index of the member in use, and the session with it once there is one.
    current: Mutex<(usize, Option<Session>)>,
    expiring: Mutex<Option<WallTime>>,
}

#[derive(Clone)]
pub(super) struct Session {
    pub(super) channel: Channel,
    token: Option<MetadataValue<Ascii>>,
}

impl Session {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        // A member without a quorum then refuses at once.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }
}

/// The result of a transaction.
pub(super) struct Reply {
    pub(super) succeeded: bool,
    pub(super) revision: i64,
    /// What each operation found.
    pub(super) found: Vec<Vec<Entry>>,
}

pub(super) fn get(key: String) -> Operation {
    get_range(key, String::new(), 0)
}

/// Keys from `key` up to, but not including, `end`; a `limit` of 0 is none.
pub(super) fn get_range(key: String, end: String, limit: i64) -> Operation {
    Operation { kind: Some(Kind::Get(proto::Get { key: key.into(), end: end.into(), limit })) }
}

/// All keys in a directory, whose name ends with a slash.
pub(super) fn get_all(directory: String) -> Operation {
    let end = end_of(&directory);
    get_range(directory, end, 0)
}

/// The first key after those in a directory.
pub(super) fn end_of(directory: &str) -> String {
    format!("{}0", directory.strip_suffix('/').unwrap_or(directory))
}

pub(super) fn put(key: String, value: impl Into<Vec<u8>>) -> Operation {
    put_leased(key, value, 0)
}

pub(super) fn put_leased(key: String, value: impl Into<Vec<u8>>, lease: i64) -> Operation {
    Operation { kind: Some(Kind::Put(proto::Put { key: key.into(), value: value.into(), lease })) }
}

/// An empty `end` deletes one key.
pub(super) fn delete(key: String, end: String) -> Operation {
    Operation { kind: Some(Kind::Delete(proto::Span { key: key.into(), end: end.into() })) }
}

/// True if the key was created at this revision; 0 if it does not exist.
pub(super) fn created_at(key: String, revision: i64) -> proto::Comparison {
    let revision = Some(proto::comparison::Revision::Created(revision));
    proto::Comparison { target: 1, key: key.into(), revision }
}

/// True if the key was last changed at this revision; 0 if it does not exist.
pub(super) fn modified_at(key: String, revision: i64) -> proto::Comparison {
    let revision = Some(proto::comparison::Revision::Modified(revision));
    proto::Comparison { target: 2, key: key.into(), revision }
}

fn innermost(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), innermost)
}

/// The last message means that authentication was enabled after this client had connected.
fn needs_login(status: &Status) -> bool {
    let messages = ["auth store is old", "user name is empty"];
    status.code() == Code::Unauthenticated
        || messages.iter().any(|message| status.message().contains(message))
}

async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = |_| Status::unavailable(format!("no answer in {} ms", limit.as_millis()));
    tokio::time::timeout(limit, request).await.map_err(late)?
}

/// Whether etcd has refused the request, so that it had no effect and no other member would take it.
fn is_refusal(status: &Status) -> bool {
    let full = status.code() == Code::ResourceExhausted && !status.message().contains("too many");
    full || needs_login(status)
        || matches!(
            status.code(),
            Code::InvalidArgument | Code::PermissionDenied | Code::NotFound | Code::OutOfRange
        )
}

impl Shared {
    fn in_use(&self) -> EtcdConfig {
        self.state_dir.get().map_or_else(|| self.config.clone(), |own| self.config.in_use(own))
    }

    /// Connects and logs in. The TLS files are read each time, so that renewed ones are used.
    async fn connect(&self, url: &str) -> Result<Session, Status> {
        let failed = |error: tonic::transport::Error| Status::unavailable(innermost(&error));
        let read = |path: &PathBuf| {
            quorate_os::read_text(path)
                .map_err(|error| Status::unavailable(format!("{}: {error}", path.display())))
        };
        let mut endpoint = Endpoint::from_shared(url.to_owned()).map_err(failed)?;
        if let Some(ca) = self.config.ca.as_ref().filter(|_| url.starts_with("https:")) {
            let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read(ca)?));
            if let Some((cert, key)) = &self.in_use().certificate {
                tls = tls.identity(Identity::from_pem(read(cert)?, read(key)?));
            }
            let host =
                endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            endpoint = endpoint.tls_config(tls.domain_name(host)).map_err(failed)?;
        }
        let channel =
            within(ATTEMPT_MAX, async { endpoint.connect().await.map_err(failed) }).await?;
        let mut session = Session { channel, token: None };
        if let Some(((name, _), password)) = self.config.login.as_ref().zip(self.password.as_ref())
        {
            // Only a member that answers gets the long limit of a login. A refusal is an answer.
            let mut kv = KvClient::new(session.channel.clone());
            within(ATTEMPT_MAX, async {
                Ok(kv.txn(session.request(Transaction::default())).await)
            })
            .await?
            .ok();
            let login =
                proto::Login { name: name.clone(), password: password.expose_secret().into() };
            let mut auth = AuthClient::new(session.channel.clone());
            match within(LOGIN_MAX, auth.authenticate(session.request(login))).await {
                Ok(reply) => session.token = reply.into_inner().token.parse().ok(),
                Err(status) if status.message().contains("not enabled") => {}
                Err(status) => return Err(status),
            }
        }
        Ok(session)
    }

    /// Tries each member once, and one more time if a login has expired.
    async fn call<T, F: Future<Output = Result<T, Status>>>(
        &self,
        call: impl Fn(Session) -> F,
    ) -> Result<T, StoreError> {
        let current = || self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let urls = &self.config.endpoints;
        let mut failures = vec![];
        let mut logged_in = false;
        while failures.len() < urls.len() {
            let (index, session) = current().clone();
            let attempt = async {
                let session = match session {
                    Some(session) => session,
                    None => {
                        let session = self.connect(&urls[index]).await?;
                        *current() = (index, Some(session.clone()));
                        session
                    }
                };
                within(ATTEMPT_MAX, call(session)).await
            };
            let status = match attempt.await {
                Ok(reply) => return Ok(reply),
                Err(status) => status,
            };
            if needs_login(&status) && !std::mem::replace(&mut logged_in, true) {
                current().1 = None;
                continue;
            }
            if is_refusal(&status) && failures.is_empty() {
                return Err(StoreError::EtcdRefused { why: status.message().to_owned() });
            }
            let cause = std::error::Error::source(&status).map(innermost);
            failures.push(format!(
                "{}: {}",
                urls[index],
                cause.as_deref().unwrap_or(status.message())
            ));
            let mut current = current();
            if current.0 == index {
                *current = ((index + 1) % urls.len(), None);
            }
        }
        failures.sort();
        Err(StoreError::EtcdUnavailable { why: failures.join("; ") })
    }
}

impl Client {
    /// A client that connects on first use.
    ///
    /// # Errors
    /// If its thread cannot be started.
    pub fn new(config: EtcdConfig, password: Option<SecretString>) -> std::io::Result<Self> {
        let runtime = quorate_os::threads::pool("etcd", 1)?;
        let shared = Shared {
            config,
            password,
            state_dir: OnceLock::new(),
            current: Mutex::new((0, None)),
            expiring: Mutex::default(),
        };
        Ok(Self { shared: Arc::new(shared), runtime: Arc::new(Background(Some(runtime))) })
    }

    pub fn with_renewals_in(self, state_dir: &Path) -> Self {
        self.shared.state_dir.get_or_init(|| state_dir.into());
        self
    }

    /// The configuration with the current certificate.
    pub fn config_in_use(&self) -> EtcdConfig {
        self.shared.in_use()
    }

    /// The configuration that it was made with.
    pub fn config(&self) -> &EtcdConfig {
        &self.shared.config
    }

    /// When one of this plane's certificates expires, if that is soon. The other planes learn it through etcd.
    pub fn expiring(&self) -> std::sync::MutexGuard<'_, Option<WallTime>> {
        self.shared.expiring.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn call<T: Send + 'static, F: Future<Output = Result<T, Status>> + Send>(
        &self,
        call: impl Fn(Session) -> F + Send + Sync + 'static,
    ) -> Result<T, StoreError> {
        let (shared, (done, result)) = (Arc::clone(&self.shared), std::sync::mpsc::sync_channel(1));
        if let Some(runtime) = &self.runtime.0 {
            runtime.spawn(async move { _ = done.send(shared.call(call).await) });
        }
        let stopped = |_| StoreError::EtcdUnavailable { why: "the client has stopped".into() };
        result.recv().map_err(stopped)?
    }

    /// The transaction may be sent more than once.
    pub(super) fn transact(&self, transaction: Transaction) -> Result<Reply, StoreError> {
        let reply = self.call(move |session| {
            let request = session.request(transaction.clone());
            let mut kv = KvClient::new(session.channel).max_decoding_message_size(REPLY_BYTES_MAX);
            async move { Ok(kv.txn(request).await?.into_inner()) }
        })?;
        let found = reply.replies.into_iter().map(|reply| reply.found.unwrap_or_default().entries);
        Ok(Reply {
            succeeded: reply.succeeded,
            revision: reply.header.unwrap_or_default().revision,
            found: found.collect(),
        })
    }

    /// Reads at one revision, which is returned too.
    pub(super) fn read<const N: usize>(
        &self,
        gets: [Operation; N],
    ) -> Result<(i64, [Vec<Entry>; N]), StoreError> {
        let reply = self.transact(Transaction { then: gets.into(), ..Transaction::default() })?;
        let mut found = reply.found.into_iter();
        Ok((reply.revision, std::array::from_fn(|_| found.next().unwrap_or_default())))
    }

    /// Why etcd would refuse a write, as it does when it is full; `None` if it would not. etcd judges
    /// a transaction by all its branches, so nothing has to be written.
    pub fn refuses_writes(&self) -> Result<Option<String>, StoreError> {
        let key = super::layout::Layout::of(self).generation();
        let (when, then) = (vec![created_at(key.clone(), -1)], vec![put(key, "")]);
        match self.transact(Transaction { when, then, otherwise: vec![] }) {
            Err(StoreError::EtcdRefused { why }) => {
                Ok(Some(format!("etcd refuses writes ({why})")))
            }
            reply => reply.map(|_| None),
        }
    }

    /// Returns the id of a new lease.
    pub(super) fn grant(&self) -> Result<i64, StoreError> {
        let seconds = i64::try_from(self.config().lease.as_secs()).unwrap_or(i64::MAX);
        self.call(move |session| async move {
            let request = session.request(proto::LeaseRequest { seconds });
            Ok(LeaseClient::new(session.channel).lease_grant(request).await?.into_inner().id)
        })
    }

    /// Whether the lease still existed.
    pub(super) fn renew(&self, id: i64) -> Result<bool, StoreError> {
        self.call(move |session| async move {
            let request = session.request(proto::LeaseId { id });
            let replies = LeaseClient::new(session.channel).lease_keep_alive(request).await?;
            let reply = replies.into_inner().message().await?;
            Ok(reply.ok_or_else(|| Status::unavailable("the stream was closed"))?.seconds > 0)
        })
    }

    pub(super) fn revoke(&self, id: i64) -> Result<(), StoreError> {
        self.call(move |session| async move {
            let request = session.request(proto::LeaseId { id });
            LeaseClient::new(session.channel).lease_revoke(request).await.map(drop)
        })
    }

    /// Discards the history of all keys before a revision.
    pub(super) fn compact(&self, revision: i64) -> Result<(), StoreError> {
        self.call(move |session| async move {
            let request = session.request(proto::Compaction { revision });
            KvClient::new(session.channel).compact(request).await.map(drop)
        })
    }
}
