//! The plane's gRPC server, for agents' streams, consoles' watches and users' requests. Every
//! caller is identified by its certificate; `control` decides whether a user may make a request.

use std::sync::Arc;

use quorate_config::allowlist::Permission;
use quorate_config::{Allowlist, pins};
use quorate_messages::{CallReply, CallRequest, FromAgent, ToAgent};
use quorate_model::NodeId;
use quorate_model::fleet::ClusterSummary;
use quorate_model::permission::Privilege;
use quorate_wire as wire;
use quorate_wire::channel::DOCUMENT_BYTES_MAX;
use quorate_wire::feed::{AUDITOR, EventStream, MAY, PERMISSIONS};
use quorate_wire::heartbeats::{CHANGE, ReportDecoder};
use quorate_wire::proto::attach_server::{Attach, AttachServer};
use quorate_wire::proto::console_server::{Console, ConsoleServer};
use quorate_wire::proto::{Envelope, WatchRequest};
use quorate_wire::refusals::Refusals;
use quorate_wire::{Document as _, leader, tls, warming};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::{ReceiverStream, WatchStream};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

use crate::certificates::Certificates;
use crate::clusters::{Cluster, NotFound};
use crate::runtime::{AGENT_SILENCE_MAX, Request as Inward, StartError};
use crate::supervisor::Host;
use crate::workers::LISTS;

struct Service {
    host: Host,
    refusals: Refusals,
    certificates: Arc<Certificates>,
}

impl From<NotFound> for Status {
    fn from(error: NotFound) -> Self {
        match error {
            NotFound::Unnamed => Status::failed_precondition(error.to_string()),
            NotFound::Unknown(_) => Status::not_found(error.to_string()),
            NotFound::Stopped(_) => Status::aborted(error.to_string()),
        }
    }
}

/// A check for each message of a stream, which ends it once a reload has revoked the access.
fn still_allowed(
    cluster: &Cluster,
    name: &str,
    may: fn(&Allowlist, &str) -> bool,
) -> impl Fn() -> bool + use<> {
    let running = cluster.running.clone();
    let name = name.to_owned();
    move || may(&running.borrow().setup.allowlist, &name)
}

impl Service {
    fn deny(&self, name: &str, why: String) -> Status {
        self.refusals.say(name, &why);
        Status::permission_denied(why)
    }

    /// The cluster that a user's request is for, and the user's name.
    fn route<T>(&self, request: &Request<T>) -> Result<(Arc<Cluster>, String), Status> {
        self.host.token()?;
        let cluster = self.host.clusters.find(wire::cluster_of(request))?;
        let name = cluster.credentials.caller(request)?;
        Ok((cluster, name))
    }

    /// The same for an agent. An older one names no cluster, and is found by its node's name.
    fn route_agent<T>(&self, request: &Request<T>) -> Result<(Arc<Cluster>, String), Status> {
        if let Some(named) = wire::cluster_of(request) {
            // Agents keep asking while their clusters start, so this refusal has to be cheap.
            self.host.clusters.find(Some(named))?;
        }
        let node = NodeId::new(tls::caller(request)?);
        let chain = request.peer_certs().unwrap_or_default();
        let limited = chain.first().and_then(|der| pins::cluster_of(der));
        let mut having = if limited.is_some() { vec![] } else { self.host.clusters.running() };
        having.retain(|cluster| cluster.running().setup.cluster.node(&node).is_some());
        let implied = limited.as_ref().or(having.first().map(|cluster| &cluster.id));
        let cluster =
            self.host.clusters.find(wire::cluster_of(request).or(implied.map(|id| id.as_str())))?;
        let name = cluster.credentials.caller(request)?;
        if having.len() > 1 && !cluster.allowlist().pins().is_pinned(&name) {
            return Err(self.deny(&name, format!(
                "several clusters have a node {name}, and its certificate does not say which. Hint: \
                 issue it with `quorate pki issue --cluster`, or pin it in the allowlist"
            )));
        }
        Ok((cluster, name))
    }

    /// Hands a user's request to the decision loop, and waits for the reply.
    async fn ask(
        &self,
        cluster: &Cluster,
        (who, from): (&str, Option<std::net::SocketAddr>),
        request: CallRequest,
    ) -> Result<CallReply, Status> {
        let reply = crate::runtime::ask(cluster, (who, from.map(|from| from.ip())), request).await;
        let reply =
            reply.ok_or_else(|| Status::unavailable("the control plane is shutting down"))?;
        reply.map_err(|why| self.deny(who, why))
    }

    async fn list(&self, request: &Request<Envelope>) -> Result<Vec<ClusterSummary>, Status> {
        self.host.token()?;
        let name = self.host.credentials.caller(request)?;
        let sees_all = self
            .host
            .allowlist
            .borrow()
            .as_ref()
            .is_some_and(|list| list.may(&name, Privilege::ReadStatus));
        let clusters = self.host.clusters.clone();
        let chain = request.peer_certs().unwrap_or_default();
        let name_in = move |cluster: &Cluster| cluster.credentials.name_in(chain.first()?).ok();
        let listed = LISTS.run(move || clusters.list(name_in, sees_all)).await;
        match listed.map_err(|error| Status::internal(error.to_string()))? {
            none if none.is_empty() && !sees_all => {
                Err(self.deny(&name, format!("{name} has no role in any cluster")))
            }
            clusters => Ok(clusters),
        }
    }

    /// Tells a console which commands to offer. Each request is still checked.
    fn offers(list: &Allowlist, name: &str) -> &'static str {
        let any = |privileges: [Privilege; 2]| privileges.iter().any(|p| list.may(name, *p));
        if list.may_sign(name)
            || list.is_approver(name)
            || any([Privilege::ManageCluster, Privilege::EmergencyOverride])
        {
            "approve"
        } else if any([Privilege::GeneratePlan, Privilege::Operate]) {
            "operate"
        } else {
            "look"
        }
    }
}

/// Serves until the process ends.
pub(super) fn start(
    listener: std::net::TcpListener,
    host: Host,
    files: &quorate_config::plane::PlaneFiles,
) -> Result<(), StartError> {
    let other =
        |e: std::io::Error| StartError::Other(format!("cannot serve agents and users: {e}"));
    listener.set_nonblocking(true).map_err(other)?;
    let listener = tokio::net::TcpListener::from_std(listener).map_err(other)?;
    let incoming = tls::until_revoked(listener, host.handshakes.clone());
    let certificates = Arc::new(Certificates::new(host.clone(), files));
    let service = Arc::new(Service { host, certificates, refusals: Refusals::default() });
    let server = tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(std::time::Duration::from_secs(2)))
        .http2_keepalive_timeout(Some(std::time::Duration::from_secs(4)))
        .add_service(
            AttachServer::from_arc(Arc::clone(&service))
                .max_decoding_message_size(DOCUMENT_BYTES_MAX),
        )
        .add_service(ConsoleServer::from_arc(service));
    quorate_os::tasks::spawn(async move {
        if let Err(error) = server.serve_with_incoming(incoming).await {
            tracing::error!("the gRPC server stopped: {error}");
        }
    });
    Ok(())
}

/// Passes an agent's messages on, until its stream has to end.
async fn receive(
    cluster: &Cluster,
    node: NodeId,
    mut up: Streaming<Envelope>,
    down: mpsc::Sender<ToAgent>,
    is_allowed: impl Fn() -> bool,
) -> Option<()> {
    let unreadable = |status: Status| Inward::Unreadable(node.clone(), status.message().to_owned());
    let mut unidentified = Some(down);
    let mut reports = ReportDecoder::default();
    let mut process = None;
    // They may arrive before the report that names their process.
    let mut settings = None;
    let mut revisions = vec![];
    while let Ok(Some(Ok(envelope))) = tokio::time::timeout(AGENT_SILENCE_MAX, up.next()).await
        && is_allowed()
        && !cluster.requests.is_closed()
    {
        let is_heartbeat = envelope.kind == CHANGE && unidentified.is_none();
        let envelope = match reports.complete(envelope) {
            Ok(envelope) if is_heartbeat => {
                cluster.inbox.add_heartbeat(node.clone(), envelope);
                continue;
            }
            Ok(envelope) => envelope,
            Err(gap) => return cluster.requests.try_send(unreadable(gap)).ok(),
        };
        if envelope.kind == wire::VITALS {
            // Unreadable vitals become stale ones, which is a finding.
            if let Ok(vitals) = wire::open(wire::VITALS, &envelope) {
                cluster.inbox.add_vitals(node.clone(), vitals);
            }
            continue;
        }
        if envelope.kind == wire::WORKLOAD {
            if let Ok(reply) = wire::open(wire::WORKLOAD, &envelope) {
                cluster.inbox.add_workload(node.clone(), reply);
            }
            continue;
        }
        if envelope.kind == wire::REVISION {
            match wire::open(wire::REVISION, &envelope) {
                Ok(Some(_)) if revisions.len() == wire::REVISIONS_MAX => return None,
                Ok(Some(revision)) => revisions.push(revision),
                Ok(None) => {
                    let chain = std::mem::take(&mut revisions);
                    cluster.requests.send(Inward::Revisions(chain)).await.ok()?;
                }
                Err(status) => cluster.requests.send(unreadable(status)).await.ok()?,
            }
            continue;
        }
        if envelope.kind == wire::READS {
            let reads = wire::open(wire::READS, &envelope);
            let request = reads.map_or_else(unreadable, |reads| Inward::Reads(node.clone(), reads));
            cluster.requests.send(request).await.ok()?;
            continue;
        }
        let request = match FromAgent::open(&envelope) {
            Ok(FromAgent::Report(report)) => {
                let process = *process.insert(report.process);
                if report.member.node == node {
                    cluster.inbox.add_report(report);
                }
                unidentified.take().map(|down| Inward::Identified(node.clone(), process, down))
            }
            Ok(FromAgent::Settings(sent)) => {
                settings = Some(sent);
                None
            }
            Ok(message) => Some(Inward::FromAgent(node.clone(), message)),
            Err(status) => Some(unreadable(status)),
        };
        let settings = process
            .and_then(|process| Some(Inward::Settings(node.clone(), process, settings.take()?)));
        for request in request.into_iter().chain(settings) {
            cluster.requests.send(request).await.ok()?;
        }
    }
    None
}

/// The requests for a node's workload.
fn workload_requests(cluster: &Cluster) -> impl tokio_stream::Stream<Item = Envelope> + use<> {
    let changes = cluster.inbox.workload_requests.subscribe();
    let requests = futures_util::stream::unfold(changes, |mut changes| async {
        changes.changed().await.ok()?;
        let request = changes.borrow_and_update().clone();
        Some((request, changes))
    });
    requests.filter_map(|request| Some(wire::seal(wire::WORKLOAD, &request?)))
}

/// What a node should be warming.
fn warming_requests(
    cluster: &Cluster,
    node: NodeId,
) -> impl tokio_stream::Stream<Item = Envelope> + use<> {
    let requests = WatchStream::new(cluster.inbox.warming.subscribe());
    requests.map(move |request| {
        wire::seal(warming::REQUEST, &request.filter(|it| it.standbys.contains(&node)))
    })
}

#[tonic::async_trait]
impl Attach for Service {
    type AttachStream =
        std::pin::Pin<Box<dyn tokio_stream::Stream<Item = Result<Envelope, Status>> + Send>>;

    async fn attach(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let token = self.host.token()?;
        let (cluster, name) = self.route_agent(&request)?;
        let allowed =
            still_allowed(&cluster, &name, |list, name| list.allows(name, &[Permission::Node]));
        if !allowed() {
            return Err(self
                .deny(&name, format!("{name} is not in the control plane's allowlist as a node")));
        }
        let node = NodeId::new(&name);
        let running = cluster.running();
        if running.setup.cluster.node(&node).is_none() {
            return Err(Status::permission_denied(format!(
                "{name} is not a node of cluster {}",
                running.setup.cluster.cluster_id
            )));
        }
        if let Err(why) = leader::check_token(token, leader::token_in(request.metadata())) {
            let _ = cluster.requests.try_send(Inward::Unreadable(node, why.clone()));
            return Err(Status::aborted(why));
        }
        let has_had_primary = cluster.published.has_had_primary();
        let (down, down_stream) = mpsc::channel(16);
        let ending = |_| Status::unavailable("the control plane is shutting down");
        cluster
            .requests
            .send(Inward::Attached(node.clone(), down.clone()))
            .await
            .map_err(ending)?;
        if let Some(subject) =
            request.peer_certs().and_then(|chain| pins::subject_of(chain.first()?))
        {
            cluster.requests.send(Inward::Subject(node.clone(), subject)).await.map_err(ending)?;
        }
        let others = workload_requests(&cluster).merge(warming_requests(&cluster, node.clone()));
        let (reading, has_ended) = oneshot::channel::<()>();
        quorate_os::tasks::spawn(async move {
            receive(&cluster, node, request.into_inner(), down, allowed).await;
            drop(reading);
        });
        // The stream ends with the commands, when the main loop has dropped their sender.
        let commands = ReceiverStream::new(down_stream)
            .map(|command| Some(command.seal()))
            .chain(tokio_stream::once(None));
        let all = commands.merge(others.map(Some)).map_while(|envelope| envelope.map(Ok));
        let stream = futures_util::StreamExt::take_until(all, has_ended);
        let mut response =
            Response::new(Box::pin(self.host.while_leading(stream)) as Self::AttachStream);
        for (key, value) in wire::PLANE_METADATA {
            response.metadata_mut().insert(key, MetadataValue::from_static(value));
        }
        response
            .metadata_mut()
            .insert(wire::PROTOCOL_KEY, quorate_model::protection::PROTOCOL.into());
        if has_had_primary {
            response.metadata_mut().insert(wire::FOUNDED, MetadataValue::from_static("1"));
        }
        leader::add_token(response.metadata_mut(), token);
        Ok(response)
    }
}

#[tonic::async_trait]
impl Console for Service {
    type WatchStream = EventStream;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<EventStream>, Status> {
        let (cluster, name) = self.route(&request)?;
        let list = cluster.allowlist();
        // The feed is kept up to date only while it is watched.
        let asked = self.ask(&cluster, (&name, request.remote_addr()), CallRequest::View);
        let CallReply::View(view) = asked.await? else {
            return Err(Status::unavailable("too many requests are waiting for this cluster"));
        };
        if !cluster.feed.is_watched() {
            cluster.feed.publish(&view);
        }
        let allowed =
            still_allowed(&cluster, &name, |list, name| list.may(name, Privilege::ReadStatus));
        let stream = cluster.feed.stream(request.get_ref()).take_while(move |_| allowed());
        let mut answer = Response::new(Box::pin(self.host.while_leading(stream)) as EventStream);
        answer.metadata_mut().insert(MAY, MetadataValue::from_static(Self::offers(&list, &name)));
        if let Ok(words) =
            quorate_access::permissions::Permissions::of(&list, &name).describe().parse()
        {
            answer.metadata_mut().insert(PERMISSIONS, words);
        }
        if Self::offers(&list, &name) == "look" && list.allows(&name, &[Permission::Auditor]) {
            answer.metadata_mut().insert(AUDITOR, MetadataValue::from_static("1"));
        }
        Ok(answer)
    }

    async fn call(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        if request.get_ref().kind == wire::certificates::KIND {
            let asked = wire::open(wire::certificates::KIND, request.get_ref())?;
            let own = Arc::clone(&self.certificates);
            return match asked {
                wire::certificates::Request::Leader(asked) => {
                    let (cluster, who) = self.route(&request)?;
                    wire::certificates::respond(move || own.answer_as_leader(&cluster, &who, asked))
                        .await
                }
                asked => {
                    let who = self.host.credentials.caller(&request)?;
                    wire::certificates::respond(move || own.answer(&who, asked)).await
                }
            };
        }
        let reply = match CallRequest::open(request.get_ref())? {
            CallRequest::Clusters => CallReply::Clusters(self.list(&request).await?),
            CallRequest::Regions => {
                CallReply::Regions(self.host.clusters.regions(&self.list(&request).await?))
            }
            CallRequest::ReloadClusters(asked) => {
                // Only a user of some cluster learns anything about the files.
                self.list(&request).await?;
                let rescan = self.host.rescan(self.host.credentials.caller(&request)?, asked);
                rescan.await.map_or_else(CallReply::Refused, CallReply::ClustersReloaded)
            }
            call => {
                let (cluster, name) = self.route(&request)?;
                self.ask(&cluster, (&name, request.remote_addr()), call).await?
            }
        };
        Ok(Response::new(reply.seal()))
    }
}
