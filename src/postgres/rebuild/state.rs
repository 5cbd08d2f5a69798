//! What the driver remembers between attempts to rebuild the node.

use quorate_machine::Upstream;
use quorate_model::backoff::{Attempts, Backoff};
use quorate_model::error::ServerError;
use quorate_model::message::Message;
use quorate_model::{Epoch, NodeId, Span, Timestamp};
use quorate_pgdata::programs::ProgramError;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::rewind::STALL_TIMEOUT;
use crate::failure::{Done, Failed, failed};
use crate::setup::Setup;

const BACKOFF: Backoff = Backoff::steep(Span::secs(1), Span::secs(60));
const NOT_STREAMING: &str = "the last rebuild did not lead to streaming";

#[derive(Default)]
pub(crate) struct Rebuilds {
    /// An operator has asked for new data, or neither the upstream nor the archive has the WAL.
    pub(crate) needs_copy: bool,
    /// A restore from the backups has not led to streaming.
    pub(crate) has_tried_repository: bool,
    /// A rewind that has started to modify the data directory.
    pub(crate) rewinding: Option<RunningRewind>,
    /// The upstream from which the data for the next start was rebuilt.
    pub(crate) source: Option<Upstream>,
    pub(crate) rule: quorate_adapter::copy_rule::CopyRule,
    /// Why the last attempt failed.
    pub(crate) error: Option<ServerError>,
    attempts: Attempts,
    last: Option<LastAttempt>,
}

struct LastAttempt {
    source: (NodeId, Epoch),
    why: Message,
}

impl Rebuilds {
    /// Fails during the pause after an attempt. Each attempt costs the source a checkpoint and a copy.
    pub(crate) fn admit(&mut self, source: &Upstream, now: Timestamp) -> Done {
        if self.last.as_ref().is_some_and(|last| last.source != (source.node.clone(), source.epoch))
        {
            self.reset_backoff();
        }
        match self.last.as_ref().zip(self.attempts.wait(now)) {
            Some((last, wait)) => failed(last.why.clone().and(format!("retrying in {wait}"))),
            None => Ok(()),
        }
    }

    /// Counts an attempt, and passes its result on. A copy is no success until the node streams.
    pub(crate) fn record(&mut self, source: &Upstream, now: Timestamp, done: Done) -> Done {
        let why = done.as_ref().map_or_else(|why| why.0.clone(), |()| NOT_STREAMING.into());
        self.last = Some(LastAttempt { source: (source.node.clone(), source.epoch), why });
        self.error = done.as_ref().err().map(|why| ServerError::of_client(&why.0, &source.node));
        self.attempts.count(BACKOFF, now);
        done
    }

    pub(crate) fn reset_backoff(&mut self) {
        self.attempts.reset();
        self.last = None;
        self.error = None;
    }

    /// Records that the node streams, which is what a rebuild is for.
    pub(crate) fn note_streaming(&mut self) {
        self.has_tried_repository = false;
        self.reset_backoff();
    }
}

/// A rewind in progress.
#[derive(Debug)]
pub(crate) struct RunningRewind {
    pub(crate) from: NodeId,
    pub(crate) began: Timestamp,
    pub(crate) lines: watch::Receiver<String>,
    pub(crate) task: JoinHandle<Result<String, ProgramError>>,
}

impl Rebuilds {
    pub(crate) async fn give_up_rewind(&mut self, setup: &Setup) -> Done {
        let Some(rewinding) = self.rewinding.take() else { return Ok(()) };
        rewinding.task.abort();
        setup.programs.end_leftovers().await.map_err(Failed::new)?;
        failed(format!("the rewind from {} made no progress for {STALL_TIMEOUT}", rewinding.from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upstream(node: &str, epoch: u64) -> Upstream {
        Upstream { node: node.into(), epoch: Epoch(epoch), history: None, system: None }
    }

    fn pause(rebuilds: &mut Rebuilds, source: &Upstream, done: Done) -> u64 {
        let at = |second| Timestamp(Span::secs(second).0);
        let _ = rebuilds.admit(source, at(0));
        let _ = rebuilds.record(source, at(0), done);
        (0..99).find(|second| rebuilds.admit(source, at(*second)).is_ok()).unwrap()
    }

    #[test]
    fn the_pause_doubles_even_after_a_copy_until_the_node_streams_or_has_a_new_upstream() {
        let mut rebuilds = Rebuilds::default();
        let source = upstream("a", 2);
        let pauses = [(); 7].map(|()| pause(&mut rebuilds, &source, failed("full")));
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60]);
        assert_eq!(pause(&mut rebuilds, &source, Ok(())), 60);

        rebuilds.reset_backoff();
        assert_eq!(pause(&mut rebuilds, &source, failed("full")), 1);
        assert_eq!(pause(&mut rebuilds, &upstream("a", 3), failed("full")), 1);
        assert_eq!(pause(&mut rebuilds, &upstream("b", 3), failed("full")), 1);
    }
}
