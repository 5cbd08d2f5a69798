//! Requests for plans, and the checks that the procedures share when they draft one.

use quorate_model::avoidable_loss::AvoidableLoss;
use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::plan::{self, Candidate, Check, Plan, PlanKind, Proposal};
use quorate_model::rules::{self, RuleId};
use quorate_model::topology::Strategy;
use quorate_model::wording::{CheckName, Refusal};
use quorate_model::{Member, NodeId};

use crate::handlers::{Evidence, Limits, Planner, Ranking, Runner};
use crate::procedure;

/// A request for a plan.
#[derive(Clone, Debug)]
pub(crate) struct PlanRequest<'a> {
    pub(crate) what: Proposal,
    /// Bring all agents to the same traffic shares, even if no share changes.
    pub(crate) settle: bool,
    /// Give every node the share that a rollout or a drain calls for.
    pub(crate) directed: bool,
    pub(crate) requested_by: &'a str,
}

impl<'a> PlanRequest<'a> {
    /// A request from an operator.
    pub(crate) fn of(requested_by: &'a str, what: Proposal) -> Self {
        Self { directed: what.rollout.is_some(), what, settle: false, requested_by }
    }

    /// A request from the policy.
    pub(crate) fn by_policy(requested_by: &'a str, reason: &str) -> Self {
        Self::of(requested_by, Proposal { reason: reason.to_owned(), ..Proposal::default() })
    }
}

/// Why there is no plan.
#[derive(Clone, Debug)]
pub(crate) struct NoPlan {
    /// The rule to record the refusal under.
    pub(crate) rule: RuleId,
    /// The reason for the refusal.
    pub(crate) why: Box<Refusal>,
    /// The checks behind it.
    pub(crate) checks: Vec<Check>,
    /// An eligible alternative to the requested target, if any.
    pub(crate) instead: Option<NodeId>,
}

impl NoPlan {
    pub(crate) fn new(why: Refusal) -> Self {
        let rule = rules::NO_CANDIDATE;
        let why = why.into();
        Self { rule, why, checks: vec![], instead: None }
    }
}

impl Runner<'_> {
    /// Builds a plan for a role change, and takes the next plan number.
    ///
    /// # Errors
    /// The failed check with its hint, and the rule to record it under.
    pub(crate) fn make_plan(&mut self, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        let plan = self.planner().draft(request)?;
        self.durable.plans = plan.number;
        Ok(plan)
    }
}

impl Planner<'_> {
    /// The plan that would be made now; nothing changes.
    ///
    /// # Errors
    /// As `Engine::make_plan`.
    pub(crate) fn draft(&self, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
        let what = &request.what;
        if what.rollout.is_some() && what.restore.is_none() && !self.evidence().is_service() {
            return Err(NoPlan::new(Refusal::Rollout {
                why: "a rollout needs a cluster with engine: service".into(),
            }));
        }
        let procedure = self.evidence().procedure_for(what);
        let mut plan = procedure.draft(self, request)?;
        let losses = self.ranking().unaccepted_losses(&plan, &what.accept_loss);
        if !losses.is_empty() {
            return Err(NoPlan::new(Refusal::WouldLose { losses }));
        }
        let accepted = self.ranking().unaccepted_losses(&plan, &[]);
        plan.accepted_losses = accepted.iter().map(AvoidableLoss::kind).collect();
        let footprint = procedure.footprint(self, &plan);
        match self
            .obstacle(&footprint)
            .or_else(|| self.ranking().worse_destination(&plan, &footprint))
            .or_else(|| self.harm(&plan).map(String::from))
        {
            Some(why) => Err(NoPlan::new(Refusal::Maintenance { why })),
            None => {
                let warning =
                    footprint.new_primary().and(self.aftermath(&footprint, &[]).warning());
                plan.blast_radius.splice(..0, warning.map(String::from));
                Ok(plan)
            }
        }
    }
}

impl Evidence<'_> {
    /// Whether the loss is unknown, and the policy accepts that for this database.
    pub(crate) fn policy_accepts(&self, loss: &LossAssessment) -> bool {
        matches!(loss, LossAssessment::Unknown { .. })
            && self.policy.accepts_unknown_loss(self.cluster.engine)
            || self.lag_limits().is_some_and(|limits| limits.accept(loss))
    }

    /// `accept_estimated_loss`, which applies only to automatic failovers.
    pub(crate) fn lag_limits(&self) -> Option<quorate_model::estimate::LagLimits> {
        self.cluster.accept_estimated_loss.filter(|_| self.policy.strategy != Strategy::Manual)
    }
}

impl Limits<'_> {
    /// The policy's constraints on such a plan, if all of them pass.
    ///
    /// # Errors
    /// The first constraint that failed, with its hint.
    pub(crate) fn permitted(
        &self,
        request: &PlanRequest<'_>,
        from: &Member,
        kind: PlanKind,
    ) -> Result<Vec<Check>, NoPlan> {
        let by_policy =
            plan::is_policy(request.requested_by) && self.policy.strategy != Strategy::Manual;
        let mut constraints = self.constraints(from, kind, by_policy);
        // Neither a hold nor a closed maintenance window may block a rollback.
        if request.directed && plan::is_policy(request.requested_by) {
            constraints.retain(|check| check.name == CheckName::Quorum);
        }
        if let Some(first) = constraints.iter().find(|c| !c.passed) {
            let held = Refusal::HeldBack { check: first.clone() };
            return Err(NoPlan {
                rule: rules::HELD_BACK,
                checks: constraints,
                ..NoPlan::new(held)
            });
        }
        Ok(constraints)
    }
}

impl Ranking<'_> {
    /// The node with data that regions, sites, priorities and capacity put first.
    pub(crate) fn preferred(&self) -> Option<NodeId> {
        self.cluster
            .voting_data_nodes()
            .min_by(|a, b| self.preference(a, b).then_with(|| a.node_id.cmp(&b.node_id)))
            .map(|n| n.node_id.clone())
    }

    /// Checks that the target of a failback has been healthy for long enough.
    pub(crate) fn failback_check(&self, to: &NodeId) -> Result<(), NoPlan> {
        let failback = &self.policy.constraints.failback;
        let node = to.clone();
        let wanted = failback.healthy_for;
        let least = failback.score_at_least;
        match self.nodes[to].well_since.map(|since| self.now.since(since)) {
            Some(healthy) if healthy >= wanted => Ok(()),
            Some(healthy) => {
                Err(NoPlan::new(Refusal::NotWellYet { node, well: healthy, wanted, least }))
            }
            None => Err(NoPlan::new(Refusal::NotWell { node, wanted, least })),
        }
    }
}

pub(crate) fn choose(table: &[Candidate], to: Option<&NodeId>) -> Result<NodeId, NoPlan> {
    match to {
        Some(node) => match table.iter().find(|c| c.node == *node) {
            None => Err(NoPlan::new(Refusal::NoTarget { node: node.clone() })),
            Some(c) if c.eligible => Ok(c.node.clone()),
            Some(c) => Err(NoPlan {
                checks: c.checks.clone(),
                instead: table.iter().find(|c| c.rank == 1).map(|c| c.node.clone()),
                ..NoPlan::new(Refusal::NotEligible { candidate: c.clone() })
            }),
        },
        None => match table.iter().find(|c| c.rank == 1) {
            Some(c) => Ok(c.node.clone()),
            None => Err(NoPlan::new(Refusal::NoCandidate { table: table.to_vec() })),
        },
    }
}

/// A plan in one line.
pub fn summary(plan: &Plan) -> String {
    procedure::of(plan, None).summary(plan)
}

/// A plan without steps, in which the primary stays.
pub(crate) fn in_place(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
    primary: &Member,
    kind: PlanKind,
    constraints: Vec<Check>,
) -> Plan {
    Plan {
        number: planner.durable.plans + 1,
        cluster: planner.cluster.cluster_id.clone(),
        kind,
        epoch: planner.durable.epoch,
        from: Some(primary.clone()),
        to: primary.clone(),
        made: planner.wall,
        requested_by: request.requested_by.to_owned(),
        reason: request.what.reason.clone(),
        least_fence: FenceRung::Stopped,
        loss: LossAssessment::None {
            proof: "the primary does not change".into(),
            by: vec![],
            excluded: vec![],
        },
        max_loss_bytes: 0,
        accept_unknown_loss: false,
        budget: planner.policy.max_failover_time,
        steps: vec![],
        candidates: vec![],
        constraints,
        blast_radius: vec![],
        way_back: String::new(),
        transfers: vec![],
        shares: vec![],
        shed: 0,
        conflicts: None,
        redis_loss: None,
        supervised: None,
        directed: false,
        rollout: None,
        restore: None,
        upgrade: None,
        maintenance: None,
        diversion: None,
        accepted_losses: vec![],
        unlogged: None,
        accept_estimated_loss: None,
    }
    .in_words()
}
