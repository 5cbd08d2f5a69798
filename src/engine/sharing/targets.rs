//! The shares that the nodes would get after a failure, a drain or a stage of a rollout.

use quorate_model::NodeId;
use quorate_model::plan::Candidate;
use quorate_model::rollout::Schedule;
use quorate_model::state::Verdict;
use quorate_model::topology::{Node, Role};
use quorate_model::wording::Refusal;

use super::distribute::{Carrier, Distribution, distribute};
use super::units_of;
use crate::handlers::{Planner, Sharing};
use crate::planning::plans::NoPlan;

impl Planner<'_> {
    /// The distribution of the load without `away` and without failed or drained nodes.
    pub(crate) fn without(&self, away: &[NodeId]) -> Distribution {
        let table = self.ranking().candidates(away.first());
        self.sharing().spread(
            &table,
            false,
            |n| away.contains(&n.node_id) || self.sharing().is_left_out(n),
            |n| self.sharing().declared(n),
        )
    }
}

impl Sharing<'_> {
    /// Whether an operator has drained the node, or a rollout to it has failed.
    pub(crate) fn is_left_out(&self, node: &Node) -> bool {
        self.durable.drained.contains(&node.node_id)
            || self.durable.draining.contains_key(&node.node_id)
    }

    /// The distribution for a rollout or a drain.
    pub(crate) fn directed(
        &self,
        table: &[Candidate],
        rollout: Option<&Schedule>,
    ) -> Result<Distribution, NoPlan> {
        let Some(schedule) = rollout else {
            return Ok(self.spread(table, true, |n| self.is_left_out(n), |n| self.declared(n)));
        };
        let first =
            self.first_stage(schedule).map_err(|why| NoPlan::new(Refusal::Rollout { why }))?;
        if let Some(candidate) = table.iter().find(|c| schedule.to.contains(&c.node) && !c.eligible)
        {
            return Err(NoPlan::new(Refusal::NotEligible { candidate: candidate.clone() }));
        }
        let gone = |n: &Node| self.is_left_out(n) && !schedule.to.contains(&n.node_id);
        Ok(self.spread(table, true, gone, |n| first[&n.node_id]))
    }

    /// Distributes the load. With `back`, a node without a share gets its declared one; otherwise
    /// it gets only what the others cannot carry.
    pub(crate) fn spread(
        &self,
        table: &[Candidate],
        back: bool,
        gone: impl Fn(&Node) -> bool,
        declared: impl Fn(&Node) -> u64,
    ) -> Distribution {
        let eligible = |n: &Node| table.iter().any(|c| c.node == n.node_id && c.eligible);
        let carrier = |n: &Node| {
            // An ineligible node keeps at most its current share; a failed node keeps nothing.
            let most =
                if eligible(n) { units_of(n) } else { self.units(&n.node_id).min(units_of(n)) };
            let capacity = if self.nodes[&n.node_id].verdict == Verdict::Failed { 0 } else { most };
            Carrier { node: n.node_id.clone(), declared: declared(n), capacity }
        };
        let there = |n: &&Node| !gone(n);
        let serves = |n: &&Node| declared(n) > 0 && (back || self.units(&n.node_id) > 0);
        let active: Vec<Carrier> =
            self.cluster.data_nodes().filter(serves).filter(there).map(carrier).collect();
        let in_order = table
            .iter()
            .filter_map(|c| self.cluster.node(&c.node))
            .filter(|n| n.role != Role::Witness);
        let mut waiting: Vec<&Node> = in_order.filter(|n| !serves(n)).filter(there).collect();
        waiting.sort_by_key(|n| declared(n) == 0);
        let reserve: Vec<Carrier> = waiting.into_iter().map(carrier).collect();
        distribute(self.demand(), &active, &reserve)
    }
}
