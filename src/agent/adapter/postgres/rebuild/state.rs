//! What the driver remembers between attempts to rebuild the node.

use super::rewind::RunningRewind;
use crate::agent::adapter::postgres::{Done, failed};
use crate::agent::machine::Upstream;
use crate::model::{NodeId, Span, Timestamp};

/// The pause after a failed rebuild doubles from `PAUSE_MIN` up to `PAUSE_MAX`.
const PAUSE_MIN: Span = Span::secs(1);
const PAUSE_MAX: Span = Span::secs(60);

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
    pub(crate) rule: crate::agent::adapter::copy_rule::CopyRule,
    failure: Option<Failure>,
}

struct Failure {
    source: NodeId,
    why: String,
    at: Timestamp,
    pause: Span,
}

impl Rebuilds {
    /// Fails during the pause after a failure. Each attempt costs the source a checkpoint and a copy.
    pub(super) fn admit(&self, source: &NodeId, now: Timestamp) -> Done {
        match &self.failure {
            Some(last) if last.source == *source && now < last.at + last.pause => {
                failed(format!("{} (retrying in {})", last.why, now.until(last.at + last.pause)))
            }
            _ => Ok(()),
        }
    }

    /// Records the result of an attempt, and passes it on.
    pub(super) fn record(&mut self, source: &NodeId, now: Timestamp, done: Done) -> Done {
        let last = self.failure.take().filter(|last| last.source == *source);
        let pause = last.map_or(PAUSE_MIN, |last| Span(last.pause.0 * 2).min(PAUSE_MAX));
        done.inspect_err(|why| {
            self.failure =
                Some(Failure { source: source.clone(), why: why.0.clone(), at: now, pause });
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_until_a_success_or_another_source() {
        let mut rebuilds = Rebuilds::default();
        let at = |second| Timestamp(Span::secs(second).0);
        let mut pause = |source: &str, done| {
            let _ = rebuilds.record(&source.into(), at(0), done);
            assert!(rebuilds.admit(&"another".into(), at(0)).is_ok());
            (0..99).find(|second| rebuilds.admit(&source.into(), at(*second)).is_ok()).unwrap()
        };
        assert_eq!([(); 8].map(|()| pause("a", failed("full"))), [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(
            [failed("full"), Ok(()), failed("full")].map(|done| pause("b", done)),
            [1, 0, 1]
        );
    }
}
