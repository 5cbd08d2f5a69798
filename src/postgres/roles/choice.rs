//! Chooses how a node becomes a standby: start, follow, rewind, restore, clone or wait. These functions
//! only judge facts. There is one for each point at which the driver has learnt more, because some facts,
//! such as the end of the WAL, need a running server.

use quorate_model::{DataFound, Position, TimelineHistory};
use quorate_pgdata::control::Control;

/// What is known before the data is read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Node {
    pub(crate) runs: bool,
    pub(crate) has_data: bool,
    /// An operator has asked for new data, or the WAL that the node needs is gone.
    pub(crate) needs_copy: bool,
    /// This node may create the cluster's first database.
    pub(crate) may_init: bool,
}

/// `S` is the upstream to copy from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum First<S> {
    /// The server keeps running until the copy is complete.
    Replace(S),
    KeepRunning,
    Start,
    Copy(S),
    Initialise,
    Wait,
}

/// `source` is the upstream, once it has been promoted.
pub(crate) fn first<S>(node: Node, source: Option<S>) -> First<S> {
    match source {
        Some(source) if node.needs_copy => First::Replace(source),
        _ if node.runs => First::KeepRunning,
        _ if node.has_data => First::Start,
        Some(source) => First::Copy(source),
        None if node.may_init => First::Initialise,
        None => First::Wait,
    }
}

/// The local data, and the history that it is to follow.
#[derive(Clone, Copy)]
pub(crate) struct Comparison<'a> {
    pub(crate) data: &'a DataFound,
    /// The WAL has the fingerprint that this node last recorded.
    pub(crate) is_own_wal: bool,
    pub(crate) history: &'a TimelineHistory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stopped {
    Start,
    Rejoin,
    /// The server cannot start, so it can neither report its position nor be rewound.
    Replace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Running {
    Follow,
    Rejoin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejoin {
    Rewind,
    Replace,
}

impl Comparison<'_> {
    /// Whether the local timeline has a number that occurs in the history, but other switch points.
    fn has_conflicting_timeline(self) -> bool {
        let Some(own) = &self.data.history else { return false };
        let has_same_number =
            own.timeline == self.history.timeline || self.history.left_at(own.timeline).is_some();
        has_same_number
            && own.left.iter().any(|(timeline, at)| self.history.left_at(*timeline) != Some(*at))
    }

    /// Whether the local timeline is one of the history's, with the same switch points.
    pub(crate) fn is_on_known_timeline(self) -> bool {
        let is_known = |own: &TimelineHistory| {
            own.timeline == self.history.timeline || self.history.left_at(own.timeline).is_some()
        };
        self.data.history.as_ref().is_some_and(is_known) && !self.has_conflicting_timeline()
    }

    /// Whether the data has diverged, wherever its WAL ends.
    pub(crate) fn has_diverged(self) -> bool {
        // A promotion may have opened the timeline, and died before its first record.
        let is_abandoned =
            self.data.history.as_ref().is_some_and(|own| self.history.skips(own.timeline));
        self.data.rogue || is_abandoned || self.has_conflicting_timeline()
    }

    /// Whether the WAL is the history's, at least up to a switch point.
    pub(crate) fn is_related(self) -> bool {
        self.is_own_wal && !self.has_diverged()
    }

    /// Whether a primary that has crashed can follow without a rewind. `end` is the end of its WAL.
    pub(crate) fn continues_crash(self, end: Position) -> bool {
        let is_last_timeline =
            self.data.history.as_ref().is_some_and(|own| own.timeline == end.timeline);
        self.is_related() && is_last_timeline && self.history.continues(end)
    }

    /// `newest` is the newest history file in `pg_wal`.
    pub(crate) fn stopped(self, control: &Control, newest: Option<&TimelineHistory>) -> Stopped {
        if !self.is_related() {
            Stopped::Rejoin
        } else if control.was_standby() {
            if newest.is_none_or(|newest| can_reach(control, newest)) {
                Stopped::Start
            } else {
                Stopped::Replace
            }
        } else if control.checkpoint.timeline == self.history.timeline
            || control.is_clean_primary() && self.history.continues(control.checkpoint)
        {
            Stopped::Start
        } else {
            // After a crash as primary, the control file does not show where the WAL ends.
            Stopped::Rejoin
        }
    }

    pub(crate) fn running(self, end_of_wal: Position) -> Running {
        if self.is_related() && self.history.continues(end_of_wal) {
            Running::Follow
        } else {
            Running::Rejoin
        }
    }

    /// `pg_rewind` compares the timelines of the last checkpoints, so it finds nothing to do if two
    /// timelines share a number, or if one has no checkpoint yet (pg_rewind.c, `main`). It also removes
    /// the files that the source does not have, which matters if the node `has_own_files`.
    pub(crate) fn rejoin(self, control: &Control, has_own_files: bool) -> Rejoin {
        let lacks_checkpoint = self
            .data
            .history
            .as_ref()
            .is_some_and(|own| own.timeline != control.checkpoint.timeline);
        let would_mislead = self.data.rogue || self.has_conflicting_timeline() || lacks_checkpoint;
        if would_mislead || has_own_files || !self.is_own_wal {
            Rejoin::Replace
        } else {
            Rejoin::Rewind
        }
    }
}

/// A standby recovers towards its newest history file, and fails if its WAL has diverged from that. An
/// interrupted rewind or WAL receiver may have fetched such a file.
fn can_reach(control: &Control, newest: &TimelineHistory) -> bool {
    newest.timeline < control.checkpoint.timeline
        || [control.checkpoint, control.consistent]
            .iter()
            .all(|at| at.timeline == 0 || newest.continues(*at))
}

/// `R` is the backup repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewData<R> {
    Restore(R),
    Clone,
}

/// A restore spares the primary, but one that has not led to streaming is not repeated.
pub(crate) fn new_data<R>(repository: Option<R>, was_tried: bool) -> NewData<R> {
    match repository {
        Some(repository) if !was_tried => NewData::Restore(repository),
        _ => NewData::Clone,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Lsn;

    use crate::roles::fake::{CLEAN, CRASHED, STANDBY, control, history};

    /// Timeline 3 is not among its ancestors.
    fn upstream() -> TimelineHistory {
        history(4, &[(1, 100), (2, 500)])
    }

    fn on(timeline: u32, left: &[(u32, u64)]) -> DataFound {
        DataFound { history: Some(history(timeline, left)), ..DataFound::default() }
    }

    #[test]
    fn data_is_created_or_replaced_only_with_a_reason_and_a_source() {
        let empty = Node::default();
        let stopped = Node { has_data: true, may_init: true, ..empty };
        let running = Node { runs: true, ..stopped };
        for (node, alone, with_source) in [
            (empty, First::Wait, First::Copy(())),
            (Node { may_init: true, ..empty }, First::Initialise, First::Copy(())),
            (stopped, First::Start, First::Start),
            (running, First::KeepRunning, First::KeepRunning),
            (Node { needs_copy: true, ..stopped }, First::Start, First::Replace(())),
            (Node { needs_copy: true, ..running }, First::KeepRunning, First::Replace(())),
        ] {
            assert_eq!(
                [first(node, None), first(node, Some(()))],
                [alone, with_source],
                "{node:?}"
            );
        }
        assert_eq!(new_data(Some(()), false), NewData::Restore(()));
        assert_eq!([new_data(Some(()), true), new_data(None, false)], [NewData::Clone; 2]);
    }

    #[test]
    fn a_stopped_server_starts_unless_it_may_have_written_past_the_switch_point() {
        let former =
            Comparison { data: &on(2, &[(1, 100)]), is_own_wal: true, history: &upstream() };
        for (state, checkpoint, newest, expected) in [
            (CLEAN, 500, None, Stopped::Start),
            (CLEAN, 501, None, Stopped::Rejoin),
            (CRASHED, 200, None, Stopped::Rejoin),
            (STANDBY, 501, None, Stopped::Start),
            (STANDBY, 500, Some(upstream()), Stopped::Start),
            (STANDBY, 501, Some(upstream()), Stopped::Replace),
        ] {
            let found = former.stopped(&control(state, 2, checkpoint), newest.as_ref());
            assert_eq!(found, expected, "{state} at {checkpoint}");
        }
        let clone = Comparison { data: &on(4, &[(1, 100), (2, 500)]), ..former };
        assert_eq!(clone.stopped(&control(CRASHED, 4, 600), None), Stopped::Start);
        let ends_at = |lsn| former.running(Position { timeline: 2, lsn: Lsn(lsn) });
        assert_eq!([500, 501].map(ends_at), [Running::Follow, Running::Rejoin]);
        let rejoin = |has_own_files| former.rejoin(&control(CRASHED, 2, 200), has_own_files);
        assert_eq!([false, true].map(rejoin), [Rejoin::Rewind, Rejoin::Replace]);
    }

    #[test]
    fn other_wal_never_follows_and_is_rewound_only_where_pg_rewind_sees_the_difference() {
        let former = on(2, &[(1, 100)]);
        let abandoned = on(3, &[(1, 100), (2, 400)]);
        for (case, data, is_own_wal, timeline, expected) in [
            (
                "a rogue primary",
                DataFound { rogue: true, ..former.clone() },
                true,
                2,
                Rejoin::Replace,
            ),
            ("exchanged files", former, false, 2, Rejoin::Replace),
            ("another timeline 4", on(4, &[(1, 100), (2, 400)]), true, 4, Rejoin::Replace),
            ("an abandoned timeline", abandoned.clone(), true, 3, Rejoin::Rewind),
            ("the same without a checkpoint", abandoned, true, 2, Rejoin::Replace),
        ] {
            let local = Comparison { data: &data, is_own_wal, history: &upstream() };
            let control = control(STANDBY, timeline, 400);
            assert_eq!(local.stopped(&control, None), Stopped::Rejoin, "{case}");
            assert_eq!(local.running(control.checkpoint), Running::Rejoin, "{case}");
            assert_eq!(local.rejoin(&control, false), expected, "{case}");
        }
    }
}
