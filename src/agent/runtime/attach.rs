//! The agent's stream to the leading plane, for reports and commands.

use std::path::PathBuf;

use quorate_machine::Founding;
use quorate_messages::{FromAgent, ToAgent};
use quorate_model::leader::LeaderToken;
use quorate_model::observation::NodeReport;
use quorate_store as store;
use quorate_wire as wire;
use quorate_wire::channel::ping_after;
use quorate_wire::proto::attach_client::AttachClient;
use quorate_wire::refusals::Refusals;
use quorate_wire::{Document as _, NotLeading, leader, tls};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::audit_heads::AuditHeads;
use super::grpc::MESSAGE_BYTES_MAX;
use super::reload::Reloader;
use super::revisions::send_newer;
use super::{ATTACH_RETRY, Request as Inward, Shown, StartError};

/// The highest token of a plane whose commands this agent has taken.
struct Obeyed {
    token: LeaderToken,
    state_dir: PathBuf,
}

impl Obeyed {
    fn read(state_dir: PathBuf) -> Self {
        let token = store::read_token(&state_dir).inspect_err(|error| tracing::warn!("{error}"));
        Self { token: token.unwrap_or_default(), state_dir }
    }

    /// Refuses a former leader. A full or hung disk must not prevent a failover, so the token is then
    /// kept in memory only.
    async fn admit(&mut self, token: LeaderToken) -> Result<(), Status> {
        leader::check_token(token, self.token).map_err(Status::aborted)?;
        if std::mem::replace(&mut self.token, token) < token {
            let state_dir = self.state_dir.clone();
            let write = tokio::task::spawn_blocking(move || store::write_token(&state_dir, token));
            if let Ok(Ok(Err(error))) = tokio::time::timeout(ATTACH_RETRY, write).await {
                tracing::warn!("{error}");
            }
        }
        Ok(())
    }
}

/// The parts of the agent that use the stream besides its main loop.
#[derive(Clone)]
pub(super) struct Feeds {
    pub(super) shown: watch::Receiver<Shown>,
    pub(super) vitals: super::vitals::Collector,
    pub(super) reads: super::reads::ReadLog,
    pub(super) warmer: super::warming::Warmer,
}

/// Maintains the stream, and tries each plane in turn when it breaks. `leaderless` gets the reason
/// that the planes report for having no leader.
pub(super) fn start(
    plane: &str,
    reloader: &Reloader,
    credentials: &tls::Credentials,
    requests: mpsc::Sender<Inward>,
    feeds: Feeds,
    leaderless: watch::Sender<Option<String>>,
) -> Result<(), StartError> {
    let (config, reloader) = (reloader.config(), reloader.clone());
    let client = wire::Client::with(plane, "plane", credentials, ping_after(config.cluster.lease))?
        .about(Some(&config.cluster.cluster_id));
    let heads = AuditHeads::in_directory(&config.state_dir);
    let planes = client.each();
    let mut obeyed = Obeyed::read(config.state_dir.clone());
    // With several planes, the next leader is only moments away.
    let pause = if planes.len() > 1 { ATTACH_RETRY / 2 } else { ATTACH_RETRY };
    quorate_os::tasks::spawn(async move {
        let refusals = Refusals::default();
        loop {
            let mut reason = None;
            for plane in &planes {
                let feeds = (feeds.clone(), &reloader);
                let ended =
                    session(plane, &requests, feeds, &heads, (&mut obeyed, &leaderless)).await;
                match &ended {
                    Ok(()) => tracing::info!("the control plane closed the stream"),
                    Err(status) => {
                        refusals.say(plane.address(), &plane.refused(status).to_string())
                    }
                }
                if let Some(NotLeading::NoLeader(why)) =
                    ended.as_ref().err().and_then(NotLeading::of)
                {
                    reason = Some(why);
                }
            }
            leaderless.send_replace(reason);
            tokio::time::sleep(pause).await;
        }
    });
    Ok(())
}

async fn session(
    client: &wire::Client,
    requests: &mpsc::Sender<Inward>,
    (Feeds { mut shown, vitals, reads, warmer }, reloader): (Feeds, &Reloader),
    heads: &AuditHeads,
    (obeyed, leaderless): (&mut Obeyed, &watch::Sender<Option<String>>),
) -> Result<(), Status> {
    let (up, up_stream) = mpsc::channel(16);
    let mut stub = AttachClient::new(client.channel()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let request = opening(client, up_stream, obeyed);
    let (announced, mut down, _) = stub.attach(request).await?.into_parts();
    // Every command on this stream is that plane's, and the agent has no other stream.
    obeyed.admit(leader::token_in(&announced)).await?;
    leaderless.send_replace(None);
    if requests.send(attached(&announced)).await.is_err() {
        return Ok(());
    }
    let _reporters = start_reporters(reloader, vitals, reads, &up);
    let workload = super::workload::Reader::new(up.clone());
    let mut applied = reloader.applied();
    applied.mark_changed();
    tracing::info!("connected to the control plane at {}", client.address());
    shown.mark_changed();
    let mut sent = 0;
    let mut reports = wire::ReportEncoder::default();
    loop {
        tokio::select! {
            changed = shown.changed() => {
                if changed.is_err() { return Ok(()); }
                let is_new = |report: &&NodeReport| report.sequence != sent;
                let report = shown.borrow_and_update().report.as_ref().filter(is_new).cloned();
                if let Some(report) = report {
                    sent = report.sequence;
                    if up.send(reports.seal(report)).await.is_err() { return Ok(()); }
                }
            }
            Ok(()) = applied.changed() => {
                // The plane ignores those that it has recorded.
                let changes = applied.borrow_and_update().clone();
                for change in changes {
                    let message = FromAgent::Reloaded(Box::new(change)).seal();
                    if up.send(message).await.is_err() { return Ok(()); }
                }
            }
            message = down.next() => {
                let Some(envelope) = message.transpose()? else { return Ok(()) };
                if envelope.kind == wire::WORKLOAD {
                    if let Ok(request) = wire::open(wire::WORKLOAD, &envelope) {
                        workload.ask(request, reloader.config());
                    }
                    continue;
                }
                if envelope.kind == wire::warming::REQUEST {
                    warmer.request(wire::open(wire::warming::REQUEST, &envelope).unwrap_or_default());
                    continue;
                }
                let command = match ToAgent::open(&envelope) {
                    Ok(ToAgent::Command(command)) => command,
                    Ok(ToAgent::Revision(number)) => {
                        reloader.offer(number, "plane");
                        let (config, up) = (reloader.config(), up.clone());
                        tokio::task::spawn_blocking(move || send_newer(&config, number, &up));
                        continue;
                    }
                    Ok(ToAgent::Intervene(number, asked)) => {
                        let config = reloader.config();
                        let up = up.clone();
                        quorate_os::tasks::spawn(async move {
                            let outcome = super::inspection::intervene(config, asked.remedy).await;
                            let reply = FromAgent::Intervened(number, outcome);
                            let _ = up.send(reply.seal()).await;
                        });
                        continue;
                    }
                    Ok(ToAgent::AuditHead(seal)) => {
                        let heads = heads.clone();
                        let up = up.clone();
                        tokio::task::spawn_blocking(move || {
                            let newest = FromAgent::AuditHead(heads.witness(seal.map(|seal| *seal)));
                            // If the stream has broken, the plane asks again on the next one.
                            let _ = up.blocking_send(newest.seal());
                        });
                        continue;
                    }
                    Err(status) => {
                        let refusal = wire::refuse_unreadable(&envelope, status.message());
                        let refusal = refusal.ok_or(status)?.seal();
                        if up.send(refusal).await.is_err() { return Ok(()); }
                        continue;
                    }
                };
                let (answer, wait) = oneshot::channel();
                if requests.send(Inward::Instruction(command, answer)).await.is_err() { return Ok(()); }
                let up = up.clone();
                quorate_os::tasks::spawn(async move {
                    if let Ok(reply) = wait.await {
                        // The stream may have broken; the plane sees the outcome in the next
                        // report.
                        let _ = up.send(FromAgent::Reply(reply).seal()).await;
                    }
                });
            }
        }
    }
}

/// What the plane has announced with its reply.
fn attached(announced: &tonic::metadata::MetadataMap) -> Inward {
    let founding = if announced.contains_key(wire::FOUNDED) {
        Founding::Repeated
    } else {
        Founding::Permitted
    };
    let protocol = announced.get(wire::PROTOCOL_KEY).and_then(|it| it.to_str().ok()?.parse().ok());
    Inward::Attached { founding, protocol: protocol.unwrap_or_default() }
}

/// The tasks end when the set is dropped.
fn start_reporters(
    reloader: &Reloader,
    vitals: crate::runtime::vitals::Collector,
    reads: crate::runtime::reads::ReadLog,
    up: &mpsc::Sender<wire::proto::Envelope>,
) -> tokio::task::JoinSet<()> {
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(quorate_os::tasks::boxed(super::settings::report(reloader.running(), up.clone())));
    tasks.spawn(quorate_os::tasks::boxed(vitals.report(up.clone())));
    tasks.spawn(quorate_os::tasks::boxed(reads.report(up.clone())));
    tasks
}

fn opening<S>(
    client: &wire::Client,
    up_stream: mpsc::Receiver<S>,
    obeyed: &Obeyed,
) -> tonic::Request<ReceiverStream<S>> {
    let mut request = client.request(ReceiverStream::new(up_stream));
    for (key, value) in wire::AGENT_METADATA {
        request.metadata_mut().insert(key, MetadataValue::from_static(value));
    }
    leader::add_token(request.metadata_mut(), obeyed.token);
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_former_leader_is_refused_even_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let token = |generation, revision| LeaderToken { generation, revision };
        let mut obeyed = Obeyed::read(directory.path().into());
        obeyed.admit(LeaderToken::default()).await.unwrap();
        obeyed.admit(token(1, 90)).await.unwrap();
        assert!(obeyed.admit(token(1, 89)).await.is_err());
        while store::read_token(directory.path()).unwrap() != token(1, 90) {
            tokio::task::yield_now().await;
        }
        let mut restarted = Obeyed::read(directory.path().into());
        assert!(restarted.admit(LeaderToken::default()).await.is_err());
        restarted.admit(token(2, 3)).await.unwrap();
    }
}
