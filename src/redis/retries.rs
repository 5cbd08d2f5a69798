//! Paces the two tasks of a replica that can fail after each of their steps has succeeded. No I/O.

use quorate_machine::Upstream;
use quorate_model::backoff::{Attempts, Backoff};
use quorate_model::message::Message;
use quorate_model::{Epoch, NodeId, Span, Timestamp};

/// Each full synchronisation costs the primary a fork and a snapshot.
const SYNC_BACKOFF: Backoff = Backoff::steep(Span::secs(1), Span::secs(60));
const START_BACKOFF: Backoff = Backoff::steep(Span::millis(200), Span::secs(5));
/// A link or a server that has lasted this long has succeeded.
const LASTED: Span = Span::secs(10);

/// Full synchronisations that have not led to a lasting link. A reconnection without one is never delayed.
#[derive(Debug, Default)]
pub(super) struct FullSyncs {
    source: Option<(NodeId, Epoch)>,
    attempts: Attempts,
    /// One has begun since the server was last pointed at the source.
    has_begun: bool,
    linked_since: Option<Timestamp>,
}

impl FullSyncs {
    pub(super) fn note_syncing(&mut self) {
        self.has_begun = true;
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    pub(super) fn note_linked(&mut self, now: Timestamp) {
        if now.since(*self.linked_since.get_or_insert(now)) >= LASTED {
            self.has_begun = false;
            self.attempts.reset();
        }
    }

    /// Notes that there is no link, and returns how long to wait before asking `upstream` again.
    pub(super) fn wait(&mut self, upstream: &Upstream, now: Timestamp) -> Option<Span> {
        let source = Some((upstream.node.clone(), upstream.epoch));
        if self.source != source {
            *self = Self { source, ..Self::default() };
        }
        self.linked_since = None;
        if std::mem::take(&mut self.has_begun) {
            self.attempts.count(SYNC_BACKOFF, now);
        }
        self.attempts.wait(now)
    }
}

/// Starts of a server that has exited soon afterwards.
#[derive(Debug, Default)]
pub(super) struct Starts {
    last: Option<Timestamp>,
    attempts: Attempts,
    /// The size of the log before the last start.
    pub(super) logged: u64,
    /// Why the last starts failed, and how many in a row.
    failure: Option<(Message, u32)>,
}

impl Starts {
    pub(super) fn note_start(&mut self, now: Timestamp) {
        self.last = Some(now);
    }

    /// A server that had lasted is started again at once.
    pub(super) fn note_exit(&mut self, now: Timestamp, why: &Message) {
        if self.last.take().is_none_or(|started| now.since(started) >= LASTED) {
            return self.reset();
        }
        self.attempts.count(START_BACKOFF, now);
        self.failure = Some((why.clone(), self.failure.take().map_or(1, |(_, times)| times + 1)));
    }

    pub(super) fn reset(&mut self) {
        self.attempts.reset();
        self.failure = None;
    }

    /// What is left of the pause before the next start.
    pub(super) fn pause(&self, now: Timestamp) -> Option<Span> {
        self.attempts.wait(now)
    }

    /// Why the last start failed, until one has lasted.
    pub(super) fn failure(&self) -> Option<&Message> {
        self.failure.as_ref().map(|(why, _)| why)
    }

    /// The failure, if it has happened several times.
    pub(super) fn lasting_failure(&self) -> Option<&Message> {
        self.failure.as_ref().filter(|(_, times)| *times >= 3).map(|(why, _)| why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp(Span::secs(second).0)
    }

    fn upstream(epoch: u64) -> Upstream {
        Upstream { node: "a".into(), epoch: Epoch(epoch), history: None, system: None }
    }

    #[test]
    fn full_synchronisations_back_off_until_a_link_lasts_or_the_primary_changes() {
        let mut syncs = FullSyncs::default();
        assert_eq!(syncs.wait(&upstream(2), at(0)), None);
        for (second, pause) in [(1, 1), (5, 2), (10, 4)] {
            syncs.note_syncing();
            syncs.note_linked(at(second));
            assert_eq!(syncs.wait(&upstream(2), at(second)), Some(Span::secs(pause)));
        }
        assert_eq!(syncs.wait(&upstream(3), at(10)), None);

        syncs.note_syncing();
        [20, 30].into_iter().for_each(|second| syncs.note_linked(at(second)));
        assert_eq!(syncs.wait(&upstream(3), at(31)), None, "an ordinary reconnection");
    }

    #[test]
    fn only_a_server_that_keeps_exiting_is_started_later() {
        let mut starts = Starts::default();
        let mut pause = |lasts| {
            starts.note_start(at(0));
            starts.note_exit(at(lasts), &"it exited".into());
            starts.pause(at(lasts)).map_or(0, Span::as_millis)
        };
        assert_eq!((0..50).map(|_| pause(1)).last(), Some(5_000));
        assert_eq!([pause(60), pause(1)], [0, 200]);
    }
}
