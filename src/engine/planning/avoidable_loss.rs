//! What a plan would lose besides commits, and whether that refuses it.

use quorate_model::NodeId;
use quorate_model::avoidable_loss::{AvoidableLoss, LossKind, UnloggedPolicy};
use quorate_model::logical::SlotPolicy;
use quorate_model::plan::{Plan, PlanKind, StepKind};

use crate::Run;
use crate::handlers::Ranking;

impl Ranking<'_> {
    /// What the plan would lose if it ran now, whether or not that is accepted.
    pub(crate) fn avoidable_losses(&self, plan: &Plan) -> Vec<AvoidableLoss> {
        // A diversion that does not drain is for a lost cluster, and nothing refuses it.
        if plan.kind == PlanKind::Diversion
            && plan.steps.iter().any(|step| step.kind == StepKind::Drain)
        {
            return Vec::from_iter(self.unlinked_tables());
        }
        let Some(from) = plan.demoted() else { return vec![] };
        let to = &plan.to.node;
        let tables = self.evidence().unlogged_tables(from);
        match plan.kind {
            PlanKind::Upgrade => Vec::from_iter(tables.and_then(AvoidableLoss::at_restart)),
            PlanKind::Restore => Vec::from_iter(tables.cloned().map(AvoidableLoss::Unlogged)),
            PlanKind::Switchover | PlanKind::Failback | PlanKind::Failover if from != to => {
                let tables = tables.cloned().and_then(|tables| match self.transfer(plan) {
                    Some(Ok(_)) if plan.unlogged.is_some() => None,
                    Some(Err(why)) => Some(AvoidableLoss::UnloggedNotMoved { tables, why }),
                    _ => Some(AvoidableLoss::Unlogged(tables)),
                });
                [tables, self.missing_copies(from, to), self.evictions(to)]
                    .into_iter()
                    .flatten()
                    .collect()
            }
            _ => vec![],
        }
    }

    /// The tables that the primary's active-active links leave out.
    pub(crate) fn unlinked_tables(&self) -> Option<AvoidableLoss> {
        let primary = self.evidence().primary()?;
        let tables = self.evidence().report(&primary)?.unlinked_tables();
        (!tables.is_empty()).then_some(AvoidableLoss::Unlinked(tables))
    }

    /// The keys that the node's Redis would evict as primary.
    pub(crate) fn evictions(&self, node: &NodeId) -> Option<AvoidableLoss> {
        let limit = self.evidence().report(node)?.resource.redis()?.evicts_above?;
        Some(AvoidableLoss::Keys { node: node.clone(), limit })
    }

    /// The losses that refuse the plan unless they are among the `accepted`. A failed or unhealthy primary
    /// is replaced in any case.
    pub(crate) fn unaccepted_losses(
        &self,
        plan: &Plan,
        accepted: &[LossKind],
    ) -> Vec<AvoidableLoss> {
        let is_declared = |kind| match kind {
            LossKind::UnloggedTables => self.policy.unlogged_tables == UnloggedPolicy::Disposable,
            LossKind::LogicalSlots => self.cluster.slot_policy() == Some(SlotPolicy::Keep),
            LossKind::RedisKeys | LossKind::SynchronousStandbys | LossKind::UnlinkedTables => false,
        };
        let mut losses = if plan.is_forced() { vec![] } else { self.avoidable_losses(plan) };
        losses.retain(|loss| !is_declared(loss.kind()) && !accepted.contains(&loss.kind()));
        losses
    }
}

impl Run {
    /// The logical slots that the role change loses although no one has accepted that.
    pub(crate) fn lost_slots(&self) -> &[String] {
        let is_accepted = self.plan.accepted_losses.contains(&LossKind::LogicalSlots);
        let lost = self.avoidable.iter().find_map(|loss| match loss {
            AvoidableLoss::Slots { names, .. } if !is_accepted => Some(&names[..]),
            _ => None,
        });
        lost.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planning::plans::PlanRequest;
    use crate::testing::World;
    use quorate_model::avoidable_loss::Unlogged;
    use quorate_model::fixtures::report;
    use quorate_model::observation::NodeReport;
    use quorate_model::plan::Proposal;
    use quorate_model::topology::Strategy;
    use quorate_model::wording::{Moved, Refusal};

    /// Gives the cluster something that a role change from n1 to n2 loses.
    fn stage(world: &mut World, kind: LossKind) {
        let [mut n1, mut n2]: [NodeReport; 2] = ["n1", "n2"].map(report);
        let serving = n1.resource.serving.get_or_insert_default();
        match kind {
            LossKind::UnloggedTables => {
                let largest = vec![("carts".into(), "shop".into(), 8_192)];
                serving.unlogged = Some(Unlogged { largest, count: 1, unsupported: None });
            }
            LossKind::LogicalSlots => {
                let slot = serde_json::json!({"name": "feed", "logical": true, "active": true,
                    "holds": 0, "carried": false, "failover": false});
                serving.slots = vec![serde_json::from_value(slot).unwrap()];
            }
            _ => (n2.resource.kind, n2.resource.evicts_above) = ("redis".into(), Some(100)),
        }
        [n1, n2].into_iter().for_each(|report| world.receive(report));
    }

    const KINDS: [LossKind; 3] =
        [LossKind::UnloggedTables, LossKind::LogicalSlots, LossKind::RedisKeys];

    fn draft(world: &World, by: &str, accepted: &[LossKind]) -> Result<Plan, Vec<LossKind>> {
        let what =
            Proposal { to: Some("n2".into()), accept_loss: accepted.into(), ..Proposal::default() };
        world.engine.planner().draft(&PlanRequest::of(by, what)).map_err(|none| match *none.why {
            Refusal::WouldLose { losses } => losses.iter().map(AvoidableLoss::kind).collect(),
            other => panic!("{other}"),
        })
    }

    #[test]
    fn a_switchover_is_refused_until_its_own_loss_is_accepted() {
        for kind in KINDS {
            let mut world = World::steady(Strategy::Automatic);
            stage(&mut world, kind);
            let others = Vec::from_iter(KINDS.into_iter().filter(|other| *other != kind));
            assert_eq!(draft(&world, "ann", &others), Err(vec![kind]));
            assert_eq!(draft(&world, "ann", &KINDS).unwrap().accepted_losses, [kind]);
            assert!(draft(&world, "policy p", &[]).is_ok(), "an unhealthy primary is replaced");
        }
    }

    #[test]
    fn a_loss_that_arises_after_the_plan_stops_it_unless_it_is_a_failover() {
        for kind in KINDS {
            let mut world = World::steady(Strategy::Automatic);
            let plan = draft(&world, "ann", &[]).unwrap();
            stage(&mut world, kind);
            let stops = |plan_kind| {
                let plan = Plan { kind: plan_kind, ..plan.clone() };
                let changes = world.engine.planner().plan_changes(&plan);
                changes.iter().any(|moved| matches!(moved, Moved::Loses { .. }))
            };
            let kinds = [PlanKind::Switchover, PlanKind::Failback, PlanKind::Failover];
            assert_eq!(kinds.map(stops), [true, true, false]);
        }
    }

    #[test]
    fn the_configuration_can_declare_a_loss_acceptable() {
        let mut world = World::steady(Strategy::Manual);
        world.engine.policy.unlogged_tables = UnloggedPolicy::Disposable;
        stage(&mut world, LossKind::UnloggedTables);
        assert!(draft(&world, "ann", &[]).is_ok());
        for value in ["keep", "discard"] {
            let mut world = World::with_keys(&format!("logical_slots: {value}"));
            stage(&mut world, LossKind::LogicalSlots);
            assert!(draft(&world, "ann", &[]).is_ok(), "{value}");
        }
    }
}
