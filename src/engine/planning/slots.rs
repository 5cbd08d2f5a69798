//! What a role change does to replication slots: before it in the plan, and afterwards in the outcome.

use std::collections::BTreeMap;

use quorate_model::NodeId;
use quorate_model::avoidable_loss::AvoidableLoss;
use quorate_model::loss::LossAssessment;
use quorate_model::message::message;
use quorate_model::plan::Plan;
use quorate_model::readiness::Slot;
use quorate_model::wording::{Part, PartName, joined};
use serde::{Deserialize, Serialize};

use crate::Run;
use crate::handlers::Ranking;

/// The logical slots of a plan's source, each with whether its consumer is sure to miss nothing. They are
/// noted before the role change, because a slot that is created afterwards has a gap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotsBefore(BTreeMap<String, bool>);

impl<'a> Ranking<'a> {
    /// Each replication slot of `from`, with the usable slot of the same name on `to`, if any.
    fn slots_at(
        self,
        from: &NodeId,
        to: &NodeId,
    ) -> impl Iterator<Item = (&'a Slot, Option<&'a Slot>)> {
        let of = |node: &NodeId| {
            let serving =
                self.nodes[node].report.as_ref().and_then(|r| r.resource.serving.as_ref());
            serving.map_or(&[][..], |serving| &serving.slots)
        };
        let there = of(to);
        of(from).iter().map(move |s| {
            (s, there.iter().find(|t| t.name == s.name && t.logical == s.logical && !t.lost))
        })
    }

    /// The slots of `from` that `to` lacks. Their consumers lose their position.
    pub(crate) fn slots_lost(&self, from: &NodeId, to: &NodeId) -> Vec<String> {
        let lost = self.slots_at(from, to).filter(|(_, there)| there.is_none());
        lost.map(|(slot, _)| slot.name.clone()).collect()
    }

    /// The slot warnings for a plan. A logical slot on `to` that PostgreSQL did not synchronise may
    /// be an extension's copy, or left from when `to` was primary.
    pub(crate) fn slot_warnings(&self, from: &NodeId, to: &NodeId) -> Option<String> {
        let mut words = vec![];
        let lost = self.slots_lost(from, to);
        if !lost.is_empty() {
            words.push(format!(
                "replication slots missing on {to}: {}: their consumers must be set up again \
                 there; drop the slots on {from} afterwards, or they retain WAL",
                lost.join(", ")
            ));
        }
        let there = self.slots_at(from, to).filter_map(|(_, there)| there);
        let own: Vec<&str> = there.filter(|t| t.logical && !t.carried).map(|t| &*t.name).collect();
        if !own.is_empty() {
            words.push(format!(
                "logical slots that exist on {to} but are not known to be copies: {}: their \
                 consumers may receive changes twice",
                own.join(", ")
            ));
        }
        (!words.is_empty()).then(|| words.join("; "))
    }

    /// The logical slots of `from` without a usable copy on `to`, in a cluster that keeps them.
    pub(crate) fn uncopied(&self, from: &NodeId, to: &NodeId) -> Vec<&'a Slot> {
        let are_known = [from, to].iter().all(|node| self.nodes.contains_key(*node));
        if !self.cluster.keeps_slots() || from == to || !are_known {
            return vec![];
        }
        let bare =
            self.slots_at(from, to).filter(|(_, copy)| !copy.is_some_and(|copy| copy.carried));
        bare.map(|(slot, _)| slot).filter(|slot| slot.is_worth_copying()).collect()
    }

    /// Names those slots, with the reason.
    pub(crate) fn missing_copies(&self, from: &NodeId, to: &NodeId) -> Option<AvoidableLoss> {
        let slots = self.uncopied(from, to);
        let report = self.evidence().report(to)?;
        let first = slots.first()?;
        let why = match report.logical.as_ref().and_then(|own| own.copy_problem.clone()) {
            Some(why) => why,
            None if report.resource.version.as_str() < "17" => "the copy is not ready yet".into(),
            None if first.failover == Some(false) => {
                message!("it was created without the failover option")
                    .hint("turn that option on in its consumer")
            }
            None => "PostgreSQL copies it once its consumer has advanced".into(),
        };
        let names = slots.iter().map(|slot| slot.name.clone()).collect();
        Some(AvoidableLoss::Slots { node: to.clone(), names, why })
    }

    pub(crate) fn slots_before(&self, plan: &Plan) -> Option<SlotsBefore> {
        let is_known = |node: &NodeId| self.nodes.contains_key(node);
        let from = plan
            .demoted()
            .filter(|from| **from != plan.to.node && is_known(from) && is_known(&plan.to.node))?;
        // Only failover slots keep a consumer from getting ahead of the standbys.
        let slots = self.slots_at(from, &plan.to.node).filter(|(slot, _)| !slot.lost).filter_map(
            |(slot, copy)| {
                let is_behind = slot.failover? || plan.kind.is_planned();
                Some((slot.name.clone(), is_behind && copy.is_some_and(|copy| copy.carried)))
            },
        );
        Some(SlotsBefore(slots.collect())).filter(|slots| !slots.0.is_empty())
    }

    /// What has become of the slots.
    pub(crate) fn slots_part(&self, run: &Run, loss: Option<&LossAssessment>) -> Option<Part> {
        let (mut lost, mut unknown, mut kept) = (vec![], vec![], vec![]);
        for (name, is_sure) in &run.slots.as_ref()?.0 {
            match self.evidence().report(&run.plan.to.node)?.logical_slot(name) {
                None => lost.push(name),
                Some(_) if *is_sure && matches!(loss, Some(LossAssessment::None { .. })) => {
                    kept.push(name)
                }
                Some(_) => unknown.push(name),
            }
        }
        let groups = [("lost", &lost), ("unknown continuity", &unknown), ("kept", &kept)];
        let named = groups.iter().filter(|(_, names)| !names.is_empty());
        let text =
            joined(named.map(|(label, names)| format!("{label}: {}", joined(*names, " "))), ", ");
        Some((PartName::Slots, lost.is_empty(), text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use quorate_model::fixtures::report;
    use quorate_model::plan::{PlanKind, Proposal};
    use quorate_model::topology::Strategy;

    fn give_slot(world: &mut World, node: &str, failover: bool) {
        let slot = serde_json::json!({"name": "feed", "logical": true, "active": true, "holds": 0,
            "carried": node != "n1", "failover": failover});
        let mut report = report(node);
        report.resource.serving.get_or_insert_default().slots =
            vec![serde_json::from_value(slot).unwrap()];
        world.receive(report);
        world.pass(100);
    }

    #[test]
    fn a_standby_without_a_copy_is_named_ranked_last_and_refused() {
        let mut world = World::steady(Strategy::Manual);
        ["n1", "n3"].iter().for_each(|node| give_slot(&mut world, node, false));
        assert!(world.engine.view().why.contains("n2 has no copy of the logical slot feed"));
        let to_n2 = Proposal { to: Some("n2".into()), ..Proposal::default() };
        assert!(world.engine.would_propose("ann", &to_n2).unwrap_err().why.contains("slot feed"));
        world.begin_planned();
        assert_eq!(world.engine.snapshot().run.as_ref().unwrap().plan.to.node.as_str(), "n3");
    }

    #[test]
    fn only_a_copy_from_before_the_role_change_counts_as_kept() {
        let outcome = |kind, failover, (before, afterwards): (&str, &str)| {
            let mut world = World::steady(Strategy::Manual);
            ["n1", before].iter().for_each(|node| give_slot(&mut world, node, failover));
            let accept_loss = vec![quorate_model::avoidable_loss::LossKind::LogicalSlots];
            world.begin(Proposal { to: Some("n2".into()), accept_loss, ..Proposal::default() });
            let mut run = world.engine.snapshot().run.clone().unwrap();
            run.slots = world.engine.ranking().slots_before(&Plan { kind, ..run.plan.clone() });
            give_slot(&mut world, afterwards, failover);
            let part = world.engine.ranking().slots_part(&run, Some(&run.plan.loss)).unwrap();
            format!("{} {}", quorate_model::wording::mark(&part), part.2)
        };
        assert_eq!(outcome(PlanKind::Switchover, false, ("n2", "n2")), "✓ kept: feed");
        assert_eq!(outcome(PlanKind::Failover, true, ("n2", "n2")), "✓ kept: feed");
        assert_eq!(outcome(PlanKind::Failover, false, ("n2", "n2")), "? unknown continuity: feed");
        assert_eq!(outcome(PlanKind::Switchover, true, ("n3", "n2")), "? unknown continuity: feed");
        assert_eq!(outcome(PlanKind::Switchover, true, ("n3", "n3")), "✗ lost: feed");
    }
}
