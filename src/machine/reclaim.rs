//! A former primary resumes if no other node has taken over.

use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::topology::Strategy;
use quorate_model::{Epoch, Span, Timestamp};

use crate::{Attempt, Effect, Goal, LeaseState, Machine, Output, Reason};

impl Machine {
    /// Whether this node was the last primary, as far as it knows, and still has that data.
    pub(super) fn is_incumbent(&self) -> bool {
        self.resource.has_data
            && self.data_fault().is_none()
            && self.voter.record().last_held().is_some_and(|won| won.holder == self.setup.me)
    }

    /// Whether the last primary is this node, and has begun to step down for a switchover.
    pub(super) fn is_handing_over(&self) -> bool {
        let record = self.voter.record();
        record.last_held().is_some_and(|won| record.handing == Some(won.epoch))
    }

    /// Starts an attempt to resume as primary when it is due and no other node has taken over.
    pub(super) fn advance_reclaim(&mut self, now: Timestamp, output: &mut Output) {
        if self.idle_at.is_some_and(|at| now >= at) && !planted(Bug::StaysStopped) {
            self.idle_at = None;
            let idle = matches!(self.goal, Goal::Stopped(_))
                && self.attempt.is_none()
                && self.resource.stopped.is_some();
            let is_stopping = matches!(self.goal, Goal::Stopped(_)) && !self.is_settled();
            // What a server keeps in memory is known only once it runs again.
            let may_have_data = self.resource.has_data || !self.setup.database.durable_writes;
            if self.lag_limits().is_some() && is_stopping {
                self.idle_at = Some(now + Span::millis(100));
            } else if idle && may_have_data && self.is_settled() {
                // There is no primary to follow. Running detached, the server can at least report
                // the end of its WAL.
                self.cut(output);
            }
        }
        if self.is_leaving {
            // A claim that is never released would hide that this node has stopped cleanly.
            self.found_reclaim = None;
        }
        let Some(at) = self.found_reclaim else { return };
        let record = self.voter.record();
        let another = record.is_won() && record.holder.as_ref() != Some(&self.setup.me);
        if another && !record.is_released() {
            self.found_reclaim = None;
            return;
        }
        if now >= at && self.attempt.is_none() && matches!(self.lease_state, LeaseState::None) {
            let never_held = self.setup.founder && self.never_had_primary();
            if self.is_incumbent() || never_held {
                self.found_reclaim = None;
                output.effects.push(Effect::Note(
                    "no other node became primary: trying to resume as primary".into(),
                ));
                self.cut(output);
                let reason = if never_held { Reason::Found } else { Reason::Reclaim };
                self.attempt = Some(Attempt::new(now, reason, Epoch(0)));
            } else {
                // Not eligible now; check again later.
                self.found_reclaim = Some(now + self.setup.reclaim_after);
            }
        }
    }

    /// Applies a reloaded policy. An attempt that is already scheduled keeps its time.
    pub fn adopt_policy(&mut self, strategy: Strategy, reclaim_after: Span) {
        (self.setup.strategy, self.setup.reclaim_after) = (strategy, reclaim_after);
    }

    /// Schedules an attempt to resume as primary, unless the strategy is `manual`. An unfinished
    /// switchover is rolled back under any strategy, even after a restart of the agent.
    pub(super) fn plan_reclaim(&mut self, now: Timestamp) {
        let is_automatic = self.is_handing_over() || self.setup.strategy != Strategy::Manual;
        let wait = if self.is_hand_over_abandoned { Span::ZERO } else { self.setup.reclaim_after };
        self.found_reclaim = is_automatic.then(|| now + wait);
    }
}
