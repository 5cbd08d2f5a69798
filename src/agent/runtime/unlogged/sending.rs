//! Answers a standby's request for the unlogged tables or the last WAL of this former primary, or for a sample.

use std::io;
use std::sync::Arc;

use quorate_config::AgentConfig;
use quorate_model::observation::NodeReport;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_postgres::unlogged::transfer;
use quorate_wire::proto::Envelope;
use quorate_wire::unlogged::{self, Request};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::runtime::Request as Inward;

/// How often the main loop is told that the transfer goes on.
const PROGRESS_INTERVAL: Span = Span::millis(100);

pub(in crate::runtime) type Stream = ReceiverStream<Result<Envelope, Status>>;

/// `own` is this agent's last report. The caller may try again after `Unavailable`.
pub(in crate::runtime) fn answer(
    config: Arc<AgentConfig>,
    caller: &str,
    request: Request,
    own: Option<&NodeReport>,
    main_loop: mpsc::Sender<Inward>,
) -> Result<Stream, Status> {
    let node = config.cluster.voting_data_nodes().find(|node| node.node_id.as_str() == caller);
    let node = node.ok_or_else(|| Status::permission_denied("only a successor may fetch them"))?;
    let (messages, stream) = mpsc::channel(super::QUEUE);
    if request == Request::Sample {
        let mut chunk = vec![0; unlogged::CHUNK_BYTES];
        getrandom::fill(&mut chunk).map_err(|error| Status::internal(error.to_string()))?;
        os::tasks::spawn(async move {
            for _ in 0..unlogged::SAMPLE_BYTES / chunk.len() {
                if messages.send(Ok(unlogged::data(chunk.clone()))).await.is_err() {
                    break;
                }
            }
        });
        return Ok(stream.into());
    }
    if let Request::LastWal(from) = request {
        // Data that was replaced, or run manually, may have another history under the same names.
        if own.is_none_or(|own| own.data_fault.is_some()) {
            return Err(Status::aborted("its data is not known to be the cluster's"));
        }
        crate::runtime::last_wal::send(config, from, messages);
        return Ok(stream.into());
    }
    let rules = &config.policy.constraints.residency;
    if let Some(why) = rules.refusal_of_copy(&config.cluster.data_classes, &node.region, os::wall())
    {
        return Err(Status::permission_denied(why));
    }
    let has_released = |own: &NodeReport| {
        own.holding.is_none() && own.vote.released && own.vote.holder.as_ref() == Some(&own.member)
    };
    if !own.is_some_and(has_released) {
        return Err(Status::unavailable("it is not a primary that has stepped down"));
    }
    let successor = node.node_id.clone();
    let send = move || async move {
        let mut told = Timestamp(0);
        let sent = super::with_data(&config, {
            let messages = messages.clone();
            move |data_dir, control| {
                transfer::send(data_dir, control, &successor, |message| {
                    if os::now().since(told) >= PROGRESS_INTERVAL {
                        told = os::now();
                        let _ = main_loop.try_send(Inward::SendsUnlogged);
                    }
                    messages.blocking_send(Ok(message)).map_err(|_| io::Error::other("cancelled"))
                })
            }
        });
        if let Err(error) = sent.await {
            tracing::warn!("cannot send the unlogged tables: {error}");
            let _ = messages.send(Err(Status::aborted(error.to_string()))).await;
        }
    };
    os::on_own_thread("unlogged", send)?;
    Ok(stream.into())
}
