//! The main loop's part in a plane with many clusters.

use quorate_control::Controller;
use quorate_engine::{Decision, Engine, Input};
use quorate_model::plan::PlanKind;
use quorate_model::{Span, Timestamp};
use quorate_os as os;

use super::Plane;
use crate::coordination::Coordination;

/// This cluster's membership in the fleet.
pub(super) struct Member {
    coordination: Coordination,
    /// The pause that the engine was last told of; `None` before the first.
    pub(super) told: Option<String>,
}

impl Member {
    pub(super) fn new(coordination: Coordination) -> Self {
        Self { coordination, told: None }
    }
}

fn is_failing_over(engine: &Engine) -> bool {
    engine.snapshot().run.as_ref().is_some_and(|run| counts_as_failover(run.plan.kind))
        || engine.is_ending_lease()
}

/// A restore may take hours, and a switchover is no sign of a common failure.
fn counts_as_failover(kind: PlanKind) -> bool {
    matches!(kind, PlanKind::Failover | PlanKind::Resume)
}

impl Plane {
    /// Gives the controller an input, or a wake-up, at `now` or later.
    pub(super) fn decide(&mut self, now: Timestamp, input: Option<Input>) {
        let step = |controller: &mut Controller, now, input| match input {
            Some(input) => controller.input(now, os::wall(), input),
            None => controller.wake(now, os::wall()),
        };
        let engine = self.controller.engine();
        let id = &self.config.cluster.cluster_id;
        let Some(member) = self.fleet.as_mut().filter(|_| engine.is_about_to_fail_over()) else {
            let decision = step(&mut self.controller, now, input);
            self.settle(decision);
            return;
        };
        // Clusters in trouble decide one at a time, so that none exceeds the limit unseen.
        let mut shared = member.coordination.lock();
        let pause = shared.pause(id, true);
        let mut decision = Decision::empty(now);
        if member.told.replace(pause.clone()).as_ref() != Some(&pause) {
            decision.append(step(&mut self.controller, now, Some(Input::Fleet(pause))));
        }
        decision.append(step(&mut self.controller, now + Span(1), input));
        shared.set_executing(id, is_failing_over(self.controller.engine()));
        drop(shared);
        self.settle(decision);
    }

    /// Shares this cluster's state with the others, and takes over their verdict. Called on a timer.
    pub(super) fn coordinate(&mut self) {
        let engine = self.controller.engine();
        let id = &self.config.cluster.cluster_id;
        let now = self.now();
        let Some(member) = &mut self.fleet else { return };
        let mut shared = member.coordination.lock();
        shared.set_silence(id, Some(engine.unexplained_silence(now)));
        shared.set_executing(id, is_failing_over(engine));
        let pause = shared.pause(id, engine.is_about_to_fail_over());
        if member.told.replace(pause.clone()).as_ref() != Some(&pause) {
            let decision = self.controller.input(now, os::wall(), Input::Fleet(pause));
            // The end of a pause can start a failover, which the next cluster has to see.
            shared.set_executing(id, is_failing_over(self.controller.engine()));
            drop(shared);
            self.settle(decision);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_or_a_switchover_takes_no_place_from_a_failover() {
        let kinds = [PlanKind::Restore, PlanKind::Switchover, PlanKind::Failover];
        assert_eq!(kinds.map(counts_as_failover), [false, false, true]);
    }
}
