//! Ends the lease of a primary whose data volume is frozen, so that the ordinary failover follows.
//!
//! Such a primary still serves reads, and recovers if the volume does. So it is killed only if that
//! failover is allowed now, and has a target whose own volumes work.

use quorate_model::command::{Command, Instruction};
use quorate_model::outlook::Then;
use quorate_model::{NodeId, Span, rules};

use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::Automation;

const RESEND: Span = Span::secs(5);

impl Engine {
    /// Whether the primary was just told to end its lease, so that a failover is about to follow.
    pub fn is_ending_lease(&self) -> bool {
        let ended = self.triggers.ended_lease_at.filter(|at| *at > self.last_primary.epoch_since);
        ended.is_some_and(|at| self.now.since(at) < RESEND + self.cluster.lease)
    }
}

impl Automation<'_> {
    pub(super) fn leave_frozen_volume(&mut self, decision: &mut DecisionBuilder, primary: &NodeId) {
        let is_due = self.triggers.ended_lease_at.is_none_or(|at| self.now.since(at) >= RESEND);
        let evidence = self.evidence();
        let report =
            evidence.report(primary).filter(|_| is_due && evidence.has_fresh_report(primary));
        let Some((fault, lease)) = report
            .and_then(|report| report.resource.strain.frozen_volume().zip(report.holding.as_ref()))
        else {
            return;
        };
        // The agent would refuse.
        if lease.durability_warning.why.is_some() {
            return;
        }
        let Some(successor) = self.sound_successor(primary) else { return };
        let epoch = lease.epoch;
        let id = format!("{}/{epoch}/end-lease", self.cluster.cluster_id);
        let text = format!("command {id} to {primary}: {fault}, and {successor} can take over");
        self.triggers.ended_lease_at = Some(self.now);
        self.evidence().note(decision, rules::VOLUME_FROZEN, "plane", "command", text, ().into());
        decision
            .command(primary.clone(), Command { id, instruction: Instruction::EndLease { epoch } });
    }

    /// The target of an automatic failover now, if its volumes pass their probes.
    fn sound_successor(&self, primary: &NodeId) -> Option<NodeId> {
        let candidates = self.ranking().candidates(Some(primary));
        let Then::Promotes { to, asks: false, waits_for, .. } =
            self.planner().then(primary, &candidates)
        else {
            return None;
        };
        let is_sound = self.evidence().report(&to)?.resource.strain.has_passing_probes();
        (is_sound && waits_for.is_empty()).then_some(to)
    }
}

#[cfg(test)]
mod tests {
    use crate::Input;
    use crate::testing::World;
    use quorate_model::Span;
    use quorate_model::fixtures::report;
    use quorate_model::observation::NodeReport;
    use quorate_model::request::OperatorRequest;
    use quorate_model::strain::VolumeFault;
    use quorate_model::strain::VolumeState::{self, Frozen, Slow, Stalled};
    use quorate_model::topology::Strategy;

    fn volumes(state: VolumeState, is_tablespace: bool) -> Option<Vec<VolumeFault>> {
        Some(vec![VolumeFault { path: "/data".into(), is_tablespace, state }])
    }

    /// Whether n1 is told to end its lease. Its data volume is frozen, unless `change` says otherwise.
    fn is_ended(mut world: World, change: impl Fn(&mut [NodeReport; 3])) -> bool {
        for _ in 0..30 {
            let mut reports = ["n1", "n2", "n3"].map(report);
            reports.iter_mut().for_each(|report| report.resource.strain.volumes = Some(vec![]));
            reports[0].resource.strain.volumes = volumes(Frozen, false);
            change(&mut reports);
            reports.into_iter().for_each(|report| world.receive(report));
            world.pass(100);
        }
        assert!(matches!(world.orders()[..], [] | ["end"]), "{:?}", world.orders());
        assert_eq!(world.engine.is_ending_lease(), !world.orders().is_empty());
        assert!(world.engine.is_about_to_fail_over() || world.orders().is_empty());
        !world.orders().is_empty()
    }

    fn automatic() -> World {
        World::steady(Strategy::Automatic)
    }

    #[test]
    fn only_a_frozen_data_volume_ends_the_lease() {
        assert!(is_ended(automatic(), |_| {}));
        for (state, is_tablespace) in [(Slow, false), (Stalled, false), (Frozen, true)] {
            let change = |all: &mut [NodeReport; 3]| {
                all[0].resource.strain.volumes = volumes(state, is_tablespace);
            };
            assert!(!is_ended(automatic(), change), "{state:?}");
        }
    }

    #[test]
    fn the_lease_is_kept_unless_an_automatic_failover_is_allowed() {
        assert!(!is_ended(World::steady(Strategy::Manual), |_| {}));

        let mut held = automatic();
        let instruction =
            OperatorRequest::Hold { lasts: Some(Span::secs(600)), reason: "a snapshot".into() };
        held.input(Input::Operator { who: "ann".into(), instruction });
        assert!(!is_ended(held, |_| {}));

        let mut without_a_place = automatic();
        without_a_place.input(Input::Fleet("other clusters are failing over".into()));
        assert!(!is_ended(without_a_place, |_| {}));

        assert!(!is_ended(automatic(), |all| {
            all[0].holding.as_mut().unwrap().durability_warning.why = Some("a poll is late".into());
        }));
    }

    #[test]
    fn the_lease_is_kept_unless_a_standby_passes_its_own_probes() {
        for of_standbys in [None, volumes(Stalled, false), volumes(Frozen, false)] {
            let change = |all: &mut [NodeReport; 3]| {
                all[1..]
                    .iter_mut()
                    .for_each(|one| one.resource.strain.volumes = of_standbys.clone());
            };
            assert!(!is_ended(automatic(), change), "{of_standbys:?}");
        }
        assert!(
            is_ended(automatic(), |all| all[1].resource.strain.volumes = volumes(Stalled, false))
        );
    }
}
