//! Changes of the shares that follow from an operator's earlier request: a rollout's next stage or its
//! rollback, a drain, an undrain; and the return of a recovered service node. Each is an ordinary plan of the policy, except that the limits on
//! automatic failovers neither block nor count it.

use quorate_model::plan::{self, Plan};
use quorate_model::rollout::{Declared, Rollout};
use quorate_model::share::ShareChange;
use quorate_model::state::{Phase, Verdict};
use quorate_model::topology::{Node, Strategy};
use quorate_model::view::Outcome;
use quorate_model::wording::Refusal;
use quorate_model::{NodeId, NotDone, Timestamp, rules};
use serde::{Deserialize, Serialize};

use crate::decision::DecisionBuilder;
use crate::handlers::{Automation, Planner, Rollouts, Sharing};
use crate::planning::plans::{PlanRequest, summary};
use crate::{Engine, RETRY_PLANNED, Run};

/// What operators have asked of the traffic shares.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Traffic {
    /// The current or last rollout. Its shares replace those of `cluster.yaml`.
    pub(super) rollout: Option<Rollout>,
    /// The shares in `cluster.yaml` when it began. Once they are edited, they count again.
    pub(super) file: Declared,
    /// Why the shares have to change; `None` if they need not, or the plan for that is running.
    pub(crate) due: Option<String>,
    /// When the rollout's clocks were last advanced.
    #[serde(default)]
    pub(super) counted: Timestamp,
}

impl Traffic {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Engine {
    /// The reserve node that would get more traffic if this node of a service were drained.
    pub fn reserve_replacing(&self, drained: &NodeId) -> Option<&NodeId> {
        let after = (self.evidence().is_service() && self.sharing().units(drained) > 0)
            .then(|| self.planner().without(std::slice::from_ref(drained)))?;
        let gains = |node: &&Node| {
            self.sharing().declared(node) == 0
                && after
                    .of
                    .get(&node.node_id)
                    .is_some_and(|units| *units > self.sharing().units(&node.node_id))
        };
        self.cluster.nodes.iter().find(gains).map(|node| &node.node_id)
    }
}

impl Sharing<'_> {
    pub(super) fn shares_in_file(&self) -> Declared {
        // Adding or removing a reserve node must not undo a rollout.
        self.cluster
            .data_nodes()
            .filter(|node| node.share > 0)
            .map(|node| (node.node_id.clone(), node.share))
            .collect()
    }

    /// The share that a node should have: that of the last rollout, or else that of `cluster.yaml`.
    pub(crate) fn declared(&self, node: &Node) -> u64 {
        self.rollout()
            .map_or(node.share, |rollout| rollout.shares().get(&node.node_id).copied().unwrap_or(0))
    }
}

impl Rollouts<'_> {
    /// Has the shares computed again. A pending plan of this kind is out of date.
    pub(crate) fn direct_shares(&mut self, reason: String) {
        if self.durable.pending.as_ref().is_some_and(|pending| pending.plan.directed) {
            self.phases().drop_pending("is no longer valid", &reason);
        }
        (self.durable.traffic.due, self.triggers.planned_at) = (Some(reason), self.now);
    }

    pub(crate) fn begin_directed(&mut self, decision: &mut DecisionBuilder, plan: &Plan) {
        if plan.directed {
            self.durable.traffic.due = None;
            self.start_rollout(decision, plan);
        }
    }

    /// A plan whose shares did not come into force is made again.
    pub(crate) fn end_directed(
        &mut self,
        decision: &mut DecisionBuilder,
        run: &Run,
        outcome: Outcome,
    ) {
        if outcome == Outcome::Verified {
            return;
        }
        self.roll_back(
            decision,
            "plane",
            &format!("plan {} ended as \"{}\"", run.digest.short(), outcome.word()),
        );
        if !outcome.is_promoted() {
            self.durable.traffic.due.get_or_insert_with(|| run.plan.reason.clone());
        }
    }
}

impl Planner<'_> {
    /// Checks that the others can take a node's share.
    pub(crate) fn would_drain_share(&self, node: &NodeId) -> Result<(), NotDone> {
        if self
            .sharing()
            .rollout()
            .is_some_and(|rollout| rollout.is_open() && rollout.schedule.to.contains(node))
        {
            return Err(NotDone::new(
                "rollout",
                format!("{node} is part of the running rollout. Hint: abort that first"),
            ));
        }
        match self.without(std::slice::from_ref(node)).shed {
            0 => Ok(()),
            units => Err(NotDone::new(
                "capacity",
                format!("without {node}, the other nodes lack the capacity for {units} load units"),
            )),
        }
    }
}

impl Automation<'_> {
    /// Has a service's share returned to a node that has recovered. At weight 0 it would be of no use to
    /// HAProxy when the next node fails.
    fn return_shares(&mut self) {
        let is_free = self.durable.traffic.due.is_none() && self.durable.pending.is_none();
        let is_automatic =
            self.policy.strategy != Strategy::Manual && self.evidence().automation_off().is_none();
        if !self.evidence().is_service() || !is_free || !is_automatic {
            return;
        }
        let is_back = |node: &&Node| {
            self.sharing().declared(node) > 0
                && self.sharing().units(&node.node_id) == 0
                && !self.sharing().is_left_out(node)
                && self.nodes[&node.node_id].verdict == Verdict::Healthy
        };
        let requester = plan::by_policy(&self.policy.policy_id);
        let request = PlanRequest { directed: true, ..PlanRequest::by_policy(&requester, "") };
        let would_serve = |node: &&Node| {
            let serves = |share: &ShareChange| share.node == node.node_id && share.after > 0;
            self.planner().draft(&request).is_ok_and(|plan| plan.shares.iter().any(serves))
        };
        let back = self.cluster.data_nodes().filter(is_back).find(would_serve);
        if let Some(reason) = back.map(|node| format!("{} has recovered", node.node_id)) {
            self.rollouts().direct_shares(reason);
        }
    }

    /// Makes the plan that is due, and starts it unless the strategy is manual.
    pub(crate) fn consider_directed(&mut self, decision: &mut DecisionBuilder) {
        self.return_shares();
        let is_manual = self.policy.strategy == Strategy::Manual;
        let waits =
            self.now < self.triggers.planned_at || is_manual && self.durable.pending.is_some();
        let Some(reason) = self.durable.traffic.due.clone().filter(|_| !waits) else { return };
        self.triggers.planned_at = self.now + RETRY_PLANNED;
        let requester = plan::by_policy(&self.policy.policy_id);
        let request = PlanRequest { directed: true, ..PlanRequest::by_policy(&requester, &reason) };
        match self.runner().make_plan(&request) {
            Ok(plan) => {
                let (digest, data) = plan.sealed();
                let text = format!("{reason}: plan {}: {}", digest.short(), summary(&plan));
                let rule = if is_manual { rules::PLAN_WAITS } else { rules::DIRECTED };
                self.evidence().note(decision, rule, "plane", "plan", text, data);
                if is_manual {
                    self.phases().await_approval(plan, digest);
                    self.phases().set_phase(Phase::AwaitingApproval);
                } else {
                    self.runner().begin(decision, plan, None, None);
                }
            }
            Err(refusal) if matches!(*refusal.why, Refusal::SameShares { .. }) => {
                self.durable.traffic.due = None
            }
            Err(refusal) => {
                let why = refusal.why.to_string();
                if why != self.triggers.refusal {
                    let text = format!("{reason}, but the shares cannot change: {why}");
                    self.evidence().note(
                        decision,
                        rules::HELD_BACK,
                        "plane",
                        "refusal",
                        text,
                        serde_json::Value::Null,
                    );
                }
                self.rollouts().roll_back(
                    decision,
                    "plane",
                    &format!("the shares cannot change: {why}"),
                );
                self.triggers.refusal = why;
            }
        }
    }
}
