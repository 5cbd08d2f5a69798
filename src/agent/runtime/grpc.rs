//! The agent's gRPC services for peers and clients.

use std::sync::Arc;

use quorate_access::permissions;
use quorate_config::allowlist::Permission;
use quorate_config::{AgentConfig, Allowlist};
use quorate_engine::status::without_plane;
use quorate_messages::{CallReply, CallRequest, PeerMessage};
use quorate_model::NotDone;
use quorate_model::permission::Privilege;
use quorate_model::view::ClusterView;
use quorate_os as os;
use quorate_postgres::backup;
use quorate_wire as wire;
use quorate_wire::certificates::{self, Recipient};
use quorate_wire::feed::{EventStream, Feed};
use quorate_wire::proto::console_server::{Console, ConsoleServer};
use quorate_wire::proto::peer_server::{Peer, PeerServer};
use quorate_wire::proto::{Envelope, WatchRequest};
use quorate_wire::refusals::Refusals;
use quorate_wire::{Document as _, access_rules, tls};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_stream::StreamExt as _;
use tonic::{Request, Response, Status};

use super::audit_heads::AuditHeads;
use super::hba_edits::loaded_rules;
use super::logical::Logical;
use super::reads::ReadLog;
use super::reload::Reloader;
use super::unlogged::sending;
use super::vitals::Application;
use super::{Request as Inward, Shown, StartError, maintenance};

/// The maximum size of an incoming message.
pub(super) const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// A caller is pinged after this much silence. This only frees dead connections; callers detect
/// failures sooner themselves.
const CALLER_SILENT: std::time::Duration = std::time::Duration::from_secs(30);

struct Service {
    reloader: Reloader,
    credentials: tls::Credentials,
    requests: mpsc::Sender<Inward>,
    shown: watch::Receiver<Shown>,
    /// Why the planes have no leader, if they have reported that.
    leaderless: watch::Receiver<Option<String>>,
    feed: Feed,
    /// Notified when a client starts watching.
    watched: Notify,
    refusals: Refusals,
    upgrade_checks: super::upgrade::Checks,
    logical: Logical,
    reads: ReadLog,
    application: Application,
    recipient: Arc<Recipient>,
}

impl Service {
    fn view(&self) -> ClusterView {
        let config = self.reloader.config();
        let mut view = without_plane::from_agents(
            &config.cluster,
            &config.policy,
            &config.node.node_id,
            &self.shown.borrow().reports(os::now()),
            os::wall(),
        );
        if let Some(why) = self.leaderless.borrow().clone() {
            without_plane::explain(&mut view, why);
        }
        quorate_health::assess(&mut view, Default::default());
        view
    }

    fn publish(&self) {
        self.feed.publish(&self.view());
    }

    /// Answers a call that waits for the disk, which this thread must not.
    async fn blocking(
        &self,
        answer: impl AsyncFnOnce(Arc<AgentConfig>) -> Result<CallReply, NotDone> + Send + 'static,
    ) -> Result<CallReply, Status> {
        let config = self.reloader.config();
        let runtime = tokio::runtime::Handle::current();
        let reply = tokio::task::spawn_blocking(move || runtime.block_on(answer(config))).await;
        Ok(reply
            .map_err(|_| Status::unavailable("the agent is shutting down"))?
            .unwrap_or_else(CallReply::Refused))
    }

    fn allow<T>(
        &self,
        request: &Request<T>,
        may: impl Fn(&Allowlist, &str) -> bool,
    ) -> Result<String, Status> {
        let name = self.credentials.caller(request)?;
        let own = &self.reloader.config().cluster.cluster_id;
        if let Some(other) = wire::cluster_of(request).filter(|id| *id != own.as_str()) {
            return Err(Status::not_found(format!(
                "this agent is not part of cluster {other:.64}"
            )));
        }
        if may(&self.reloader.config().allowlist, &name) {
            Ok(name)
        } else {
            let why = format!(
                "{name} is not permitted to do this by the allowlist of {}",
                self.reloader.config().node.node_id
            );
            self.refusals.say(&name, &why);
            Err(Status::permission_denied(why))
        }
    }
}

/// Serves until the process exits.
pub(super) fn start(
    reloader: &Reloader,
    listener: std::net::TcpListener,
    credentials: &tls::Credentials,
    requests: mpsc::Sender<Inward>,
    shown: watch::Receiver<Shown>,
    leaderless: watch::Receiver<Option<String>>,
    (logical, reads, application): (Logical, ReadLog, Application),
) -> Result<(), StartError> {
    let config = reloader.config();
    let other =
        |e: std::io::Error| StartError::Other(format!("cannot serve on {}: {e}", config.listen));
    listener.set_nonblocking(true).map_err(other)?;
    let listener = tokio::net::TcpListener::from_std(listener).map_err(other)?;
    let incoming = tls::until_revoked(listener, credentials.clone());
    let view = without_plane::from_agents(
        &config.cluster,
        &config.policy,
        &config.node.node_id,
        &Shown::default().reports(os::now()),
        os::wall(),
    );
    let feed = Feed::new(format!("{}-{}", config.node.node_id, os::now().0), &view);
    let upgrade_checks = super::upgrade::Checks::new(reloader.config());
    let service = Arc::new(Service {
        reloader: reloader.clone(),
        credentials: credentials.clone(),
        requests,
        shown,
        leaderless,
        logical,
        reads,
        application,
        feed,
        watched: Notify::new(),
        recipient: Arc::new(Recipient::new(credentials.clone(), None)),
        refusals: Refusals::default(),
        upgrade_checks,
    });
    let server = tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(CALLER_SILENT))
        .http2_keepalive_timeout(Some(std::time::Duration::from_secs(4)))
        .add_service(
            PeerServer::from_arc(Arc::clone(&service)).max_decoding_message_size(MESSAGE_BYTES_MAX),
        )
        .add_service(ConsoleServer::from_arc(Arc::clone(&service)));
    os::tasks::spawn(async move {
        if let Err(error) = server.serve_with_incoming(incoming).await {
            tracing::error!("the gRPC server stopped: {error}");
        }
    });
    os::tasks::spawn(show(service));
    Ok(())
}

impl Shown {
    fn reports(&self, now: quorate_model::Timestamp) -> Vec<without_plane::LastSeen> {
        let own = self
            .report
            .iter()
            .map(|r| without_plane::LastSeen { report: r.clone(), age: quorate_model::Span::ZERO });
        let peers = self
            .peers
            .values()
            .map(|(r, at)| without_plane::LastSeen { report: r.clone(), age: now.since(*at) });
        own.chain(peers).collect()
    }
}

async fn show(service: Arc<Service>) {
    loop {
        service.watched.notified().await;
        while service.feed.is_watched() {
            tokio::time::sleep(std::time::Duration::from_millis(250)).await;
            service.publish();
        }
    }
}

#[tonic::async_trait]
impl Peer for Service {
    type FetchStream = sending::Stream;

    async fn fetch(&self, request: Request<Envelope>) -> Result<Response<sending::Stream>, Status> {
        let name = self.allow(&request, |list, name| list.allows(name, &[Permission::Node]))?;
        let asked = wire::open(wire::unlogged::REQUEST, request.get_ref())?;
        let (config, shown) = (self.reloader.config(), self.shown.borrow());
        sending::answer(config, &name, asked, shown.report.as_ref(), self.requests.clone())
            .map(Response::new)
    }

    async fn exchange(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let name = self.allow(&request, |list, name| list.allows(name, &[Permission::Node]))?;
        let message: PeerMessage = wire::open("peer", request.get_ref())?;
        // Accept a message in a node's name only from that node.
        let speaker = match &message {
            PeerMessage::Renew(m) => Some(&m.holder.node),
            PeerMessage::Ask(m) | PeerMessage::Claim(m) => Some(&m.candidate.node),
            PeerMessage::Release(m) => Some(&m.holder.node),
            PeerMessage::Change(m) => Some(&m.holder.node),
            PeerMessage::Hello | PeerMessage::Install(_) => None,
        };
        if speaker.is_some_and(|s| s.as_str() != name) {
            return Err(Status::permission_denied(format!(
                "{name} may not send messages on behalf of another node"
            )));
        }
        let (answer, wait) = oneshot::channel();
        let gone = |_| Status::unavailable("the agent cannot save its vote, or is shutting down");
        self.requests
            .send(Inward::Peer(message, answer))
            .await
            .map_err(|_| Status::unavailable("the agent is shutting down"))?;
        let reply = wait.await.map_err(gone)?;
        Ok(Response::new(wire::seal("peer", &reply)))
    }
}

#[tonic::async_trait]
impl Console for Service {
    type WatchStream = EventStream;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<EventStream>, Status> {
        let may = |list: &Allowlist, name: &str| list.may(name, Privilege::ReadStatus);
        let name = self.allow(&request, may)?;
        let reloader = self.reloader.clone();
        // The feed is not updated while no client watches.
        self.publish();
        let stream = self.feed.stream(request.get_ref());
        self.watched.notify_one();
        // A reload may revoke the access.
        let allowed = move |_: &_| may(&reloader.config().allowlist, &name);
        Ok(Response::new(Box::pin(stream.take_while(allowed))))
    }

    async fn call(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        if let Some(response) = self.answer_by_kind(&request).await? {
            return Ok(response);
        }
        let call = CallRequest::open(request.get_ref());
        self.admit(&request, call.as_ref().ok())?;
        let call = call?;
        let operation = call.operation();
        let is_permitted =
            |list: &Allowlist, name: &str| permissions::permit(list, name, operation).is_ok();
        let reply = match call {
            CallRequest::Revision(query) => {
                self.blocking(async move |config| {
                    let found = config.sources.find_revision(
                        &config.cluster.cluster_id,
                        &config.state_dir,
                        &query,
                    );
                    Ok(CallReply::Revision(found.map(Box::new)))
                })
                .await?
            }
            CallRequest::View => CallReply::View(Box::new(self.view())),
            CallRequest::AuditHeads { offset } => {
                self.allow(&request, is_permitted)?;
                self.audit_heads(offset).await?
            }
            CallRequest::Inspect(inquiry) => {
                let who = self.credentials.caller(&request)?;
                return Ok(Response::new(
                    super::inspection::answer(
                        self.reloader.config(),
                        (&self.reads, &self.application),
                        &who,
                        inquiry,
                    )
                    .await,
                ));
            }
            CallRequest::Backups => {
                self.blocking(async |config| {
                    backup::list(&config)
                        .await
                        .map(CallReply::Backups)
                        .map_err(|why| NotDone::new("backup", why))
                })
                .await?
            }
            CallRequest::NodeSettings { names } => {
                self.blocking(async move |config| {
                    Ok(CallReply::NodeSettings(Box::new(
                        maintenance::describe(&config, &names).await?,
                    )))
                })
                .await?
            }
            CallRequest::CheckSettings(changes) => {
                self.allow(&request, is_permitted)?;
                self.blocking(async move |config| {
                    let checked = maintenance::validate(&config, &changes)
                        .await
                        .map_err(|why| NotDone::new("settings", why));
                    Ok(CallReply::SettingsChecked { needs_restart: checked?.restart })
                })
                .await?
            }
            CallRequest::CheckUpgrade { wanted, id } => {
                self.allow(&request, is_permitted)?;
                CallReply::UpgradeChecked(self.upgrade_checks.poll(
                    self.reloader.config(),
                    wanted.to,
                    id,
                ))
            }
            CallRequest::Link(asked) => {
                let who = self.allow(&request, is_permitted)?;
                self.logical
                    .call(who, asked)
                    .await
                    .map_or_else(CallReply::Refused, |reply| CallReply::Link(reply.into()))
            }
            CallRequest::Settings => {
                self.allow(&request, is_permitted)?;
                CallReply::Settings(super::settings::read(&self.reloader.config()).await)
            }
            CallRequest::Reload(asked) => {
                let who = self.allow(&request, is_permitted)?;
                match self.reloader.reload(who, asked).await {
                    Ok(change) => CallReply::Reloaded(Box::new(change)),
                    Err(refusal) => CallReply::Refused(refusal),
                }
            }
            _ => CallReply::Refused(self.needs_plane()),
        };
        Ok(Response::new(reply.seal()))
    }
}

impl Service {
    async fn audit_heads(&self, offset: u64) -> Result<CallReply, Status> {
        let heads = AuditHeads::in_directory(&self.reloader.config().state_dir);
        Ok(match tokio::task::spawn_blocking(move || heads.page(offset)).await {
            Ok(Ok((heads, next))) => CallReply::AuditHeads { heads, next },
            Ok(Err(error)) => CallReply::Refused(NotDone::new("store", error.to_string())),
            Err(_) => return Err(Status::unavailable("the agent is shutting down")),
        })
    }

    fn needs_plane(&self) -> NotDone {
        NotDone::new(
            "plane",
            format!(
                "this is the agent of {}; plans and the audit log need the control plane. \
                     Start a control plane, or connect to it",
                self.reloader.config().node.node_id
            ),
        )
    }

    /// Answers an envelope that has a kind of its own; `None` for any other.
    async fn answer_by_kind(
        &self,
        request: &Request<Envelope>,
    ) -> Result<Option<Response<Envelope>>, Status> {
        if request.get_ref().kind == certificates::KIND {
            let asked = wire::open(certificates::KIND, request.get_ref());
            let is_for_hosts = matches!(asked, Ok(certificates::Request::List));
            let who = self.allow(request, |list, name| {
                let is_host = [Permission::Node, Permission::Plane]
                    .iter()
                    .any(|role| list.allows(name, &[*role]));
                is_for_hosts && is_host || list.may(name, Privilege::ViewAudit)
            })?;
            let asked = asked?;
            let recipient = Arc::clone(&self.recipient);
            let config = self.reloader.config();
            return certificates::respond(move || recipient.answer_as_agent(&config, &who, asked))
                .await
                .map(Some);
        }
        if request.get_ref().kind == wire::installed::KIND {
            self.allow(request, |list, name| list.may(name, Privilege::ViewAudit))?;
            let version = installed_version(self.reloader.config()).await;
            return Ok(Some(Response::new(wire::seal(wire::installed::KIND, &version))));
        }
        let is_node = |list: &Allowlist, name: &str| list.allows(name, &[Permission::Node]);
        if request.get_ref().kind == wire::warming::HOT_RANGES {
            self.allow(request, is_node)?;
            return Ok(Some(Response::new(
                super::warming::listing::answer(self.reloader.config()).await,
            )));
        }
        if request.get_ref().kind == wire::server_authorities::KIND {
            self.allow(request, is_node)?;
            let (config, runtime) = (self.reloader.config(), tokio::runtime::Handle::current());
            let read = move || runtime.block_on(quorate_routing::authorities::own(&config));
            let reply = tokio::task::spawn_blocking(read).await.unwrap_or_default();
            return Ok(Some(Response::new(wire::seal(wire::server_authorities::KIND, &reply))));
        }
        let kinds = [access_rules::KIND, access_rules::REDIS_KIND];
        if let Some(kind) = kinds.into_iter().find(|kind| request.get_ref().kind == *kind) {
            self.allow(request, is_node)?;
            let known = wire::open(kind, request.get_ref())?;
            let is_primary =
                self.shown.borrow().report.as_ref().is_some_and(|own| own.holding.is_some());
            let (config, runtime) = (self.reloader.config(), tokio::runtime::Handle::current());
            let read = move || match kind {
                access_rules::KIND => {
                    runtime.block_on(loaded_rules(config.postgres.as_ref()?, &known))
                }
                _ => runtime.block_on(super::redis_users::listed(config.redis.as_ref()?, &known)),
            };
            let rules = tokio::task::spawn_blocking(read).await.unwrap_or_default();
            let reply = access_rules::Reply { is_primary, rules };
            return Ok(Some(Response::new(wire::seal(kind, &reply))));
        }
        Ok(None)
    }

    /// Checks what every call needs, before its own permission.
    fn admit(&self, request: &Request<Envelope>, call: Option<&CallRequest>) -> Result<(), Status> {
        self.allow(request, |list, name| match call {
            Some(call @ (CallRequest::Revision(_) | CallRequest::NodeSettings { .. })) => {
                permissions::permit(list, name, call.operation()).is_ok()
            }
            Some(CallRequest::View) if list.is_host_of(&self.reloader.config().cluster, name) => {
                true
            }
            Some(CallRequest::Link(_)) if list.allows(name, &[Permission::Plane]) => true,
            _ => list.may(name, Privilege::ReadStatus),
        })?;
        Ok(())
    }
}

async fn installed_version(config: Arc<quorate_config::AgentConfig>) -> Option<String> {
    let find = move || quorate_pgdata::programs::Programs::of(config.postgres.as_ref()?).ok();
    tokio::task::spawn_blocking(find).await.ok()??.installed().await
}
