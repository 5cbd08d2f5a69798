//! Runs a rollout: it counts how long the gates have held, and decides on the next stage or the rollback.
//! `directed` then changes the shares.

use quorate_model::plan::Plan;
use quorate_model::rollout::{Declared, Gates, Rollout, RolloutState, Schedule};
use quorate_model::rules::{self, RuleId};
use quorate_model::state::Verdict;
use quorate_model::topology::Strategy;
use quorate_model::wording::joined;
use quorate_model::{DatabaseKind, NotDone, Span};
use serde_json::json;

use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::{Rollouts, Sharing};

/// A longer gap between two evaluations does not count as observed.
const COUNTED_MAX: Span = Span::secs(2);

impl Engine {
    /// The current or last rollout.
    pub fn rollout(&self) -> Option<&Rollout> {
        self.sharing().rollout()
    }

    /// Checks that there is a rollout to abort.
    ///
    /// # Errors
    /// If none is running.
    pub fn would_abort_rollout(&self) -> Result<(), NotDone> {
        match self.rollout().map(|rollout| rollout.state) {
            Some(RolloutState::Running) => Ok(()),
            Some(RolloutState::Promoted) => Err(NotDone::new(
                "rollout",
                "the last rollout was promoted. Hint: to go back, start one to the former nodes",
            )),
            _ => Err(NotDone::new("rollout", "no rollout is running")),
        }
    }
}

impl<'a> Sharing<'a> {
    pub(crate) fn rollout(&self) -> Option<&'a Rollout> {
        self.durable.traffic.rollout.as_ref()
    }

    fn all_declared(&self) -> Declared {
        self.cluster.data_nodes().map(|node| (node.node_id.clone(), self.declared(node))).collect()
    }

    /// The shares of the schedule's first stage, if the cluster can follow all of it.
    pub(super) fn first_stage(&self, schedule: &Schedule) -> Result<Declared, String> {
        if self.cluster.engine != DatabaseKind::Service || self.cluster.routes.is_empty() {
            return Err(
                "a rollout needs a cluster with engine: service and an HAProxy route".into()
            );
        }
        if let Some(open) = self.rollout().filter(|rollout| rollout.is_open()) {
            return Err(format!(
                "the {} has not ended. Hint: quorate rollout abort",
                open.schedule
            ));
        }
        schedule.check()?;
        let before = self.all_declared();
        let last = schedule.shares(&before, 100);
        let demand = self.demand();
        for id in &schedule.to {
            let node = self.cluster.data_nodes().find(|node| node.node_id == *id);
            let node = node.ok_or_else(|| format!("{id} is not a node that runs the service"))?;
            if before[id] > 0 || self.units(id) > 0 {
                return Err(format!(
                    "{id} already has a share; a rollout moves traffic to nodes without one"
                ));
            }
            if last[id] > super::units_of(node) {
                return Err(format!(
                    "{id} would carry {} units at the end, but its capacity is {}",
                    last[id], node.capacity
                ));
            }
        }
        for stage in &schedule.stages {
            let shares = schedule.shares(&before, stage.percent);
            let moved: u64 = schedule.to.iter().map(|node| shares[node]).sum();
            if schedule.to.iter().any(|node| shares[node] == 0)
                || (moved * 100).abs_diff(stage.percent * demand) > demand
            {
                return Err(format!(
                    "the shares add up to {demand}, which is too coarse for {} %. Hint: multiply every share and capacity by 100",
                    stage.percent
                ));
            }
        }
        Ok(schedule.shares(&before, schedule.stages[0].percent))
    }

    /// What a plan says about the rest of its schedule.
    pub(crate) fn rollout_impact(&self, schedule: &Schedule) -> Vec<String> {
        let manual =
            "the strategy is manual, so every later stage and the rollback wait for an operator";
        let mut impact = vec![
            format!(
                "stages: {}; then all traffic stays on {}",
                joined(&schedule.stages, ", "),
                joined(&schedule.to, ", ")
            ),
            format!("a stage counts while {}", joined(&schedule.gates, " and ")),
        ];
        impact.extend((self.policy.strategy == Strategy::Manual).then(|| manual.into()));
        impact
    }
}

impl Rollouts<'_> {
    fn running_rollout(&mut self) -> Option<&mut Rollout> {
        self.durable
            .traffic
            .rollout
            .as_mut()
            .filter(|rollout| rollout.state == RolloutState::Running)
    }

    fn record_rollout(&self, decision: &mut DecisionBuilder, rule: RuleId, who: &str, what: &str) {
        let Some(rollout) = self.sharing().rollout() else { return };
        self.evidence().note(
            decision,
            rule,
            who,
            "rollout",
            format!("{}: {what}", rollout.schedule),
            json!({"rollout": rollout}),
        );
    }

    pub(super) fn start_rollout(&mut self, decision: &mut DecisionBuilder, plan: &Plan) {
        let Some(schedule) = plan.rollout.clone() else { return };
        self.durable.drained.retain(|node| !schedule.to.contains(node));
        let text = format!("started with {}", joined(schedule.stages.first(), ""));
        self.durable.traffic.rollout = Some(Rollout {
            before: self.sharing().all_declared(),
            schedule,
            state: RolloutState::Running,
            stage: 0,
            held: Span::ZERO,
            waited: Span::ZERO,
            gates: Gates::Waiting("the probes have not been read yet".into()),
            why: String::new(),
            requested_by: plan.requested_by.clone(),
            started: self.wall,
        });
        self.durable.traffic.file = self.sharing().shares_in_file();
        self.record_rollout(decision, rules::ROLLOUT, &plan.requested_by, &text);
    }

    /// Does nothing unless a rollout is running. Its nodes are no longer used as a reserve.
    pub(crate) fn roll_back(&mut self, decision: &mut DecisionBuilder, who: &str, why: &str) {
        let Some(rollout) = self.running_rollout() else { return };
        (rollout.state, rollout.why) = (RolloutState::RollingBack, why.to_owned());
        let nodes = rollout.schedule.to.clone();
        let reason = format!("rollback of the {}", rollout.schedule);
        self.durable.drained.extend(nodes);
        self.record_rollout(decision, rules::ROLLOUT_FAILED, who, &format!("rolling back: {why}"));
        self.direct_shares(reason);
    }

    pub(crate) fn receive_gates(&mut self, gates: Gates) {
        self.running_rollout().into_iter().for_each(|rollout| rollout.gates = gates.clone());
    }

    /// Called in every evaluation, also while a plan runs.
    pub(crate) fn advance_rollout(&mut self, decision: &mut DecisionBuilder) {
        let Some(mut rollout) = self.sharing().rollout().cloned() else { return };
        if self.durable.traffic.file != self.sharing().shares_in_file() {
            self.record_rollout(
                decision,
                rules::ROLLOUT,
                "plane",
                "the shares in cluster.yaml were changed, and replace its own",
            );
            self.durable.traffic = super::Traffic::default();
            return self.direct_shares("the shares in cluster.yaml were changed".into());
        }
        let is_settled = self.durable.traffic.due.is_none() && self.durable.run.is_none();
        if rollout.state == RolloutState::RollingBack
            && is_settled
            && rollout.schedule.to.iter().all(|node| self.sharing().units(node) == 0)
        {
            self.durable.traffic.rollout =
                Some(Rollout { state: RolloutState::RolledBack, ..rollout });
            return self.record_rollout(decision, rules::ROLLOUT, "plane", "rolled back");
        }
        if rollout.state != RolloutState::Running {
            return;
        }
        let counted = std::mem::replace(&mut self.durable.traffic.counted, self.now);
        let passed = if is_settled { self.now.since(counted).min(COUNTED_MAX) } else { Span::ZERO };
        if rollout.gates == Gates::Holding {
            rollout.waited = Span::ZERO;
            rollout.held = rollout.held + passed;
        } else {
            rollout.waited = rollout.waited + passed;
        }
        let failure = self.rollout_failure(&rollout, is_settled);
        let stages = &rollout.schedule.stages;
        let is_over = stages.get(rollout.stage).is_none_or(|stage| rollout.held >= stage.lasts);
        let advances = is_settled
            && is_over
            && rollout.gates == Gates::Holding
            && self.evidence().automation_off().is_none();
        self.durable.traffic.rollout = Some(rollout);
        match failure {
            Some(why) => self.roll_back(decision, "plane", &why),
            None if advances => self.next_stage(decision),
            None => {}
        }
    }

    fn rollout_failure(&self, rollout: &Rollout, is_settled: bool) -> Option<String> {
        let (grace, shares) = (rollout.schedule.grace, rollout.shares());
        for node in &rollout.schedule.to {
            let Some(evidence) = self.nodes.get(node) else {
                return Some(format!("{node} was removed from cluster.yaml"));
            };
            if evidence.verdict == Verdict::Failed {
                return Some(format!("{node} has failed: {}", evidence.why));
            }
            if is_settled && self.sharing().units(node) < shares[node] {
                return Some(format!(
                    "{node} has {} units instead of {}",
                    self.sharing().units(node),
                    shares[node]
                ));
            }
        }
        match &rollout.gates {
            Gates::Broken(why) => Some(why.clone()),
            Gates::Waiting(why) if rollout.waited > grace => {
                Some(format!("the probes have not held for {grace}: {why}"))
            }
            _ => None,
        }
    }

    fn next_stage(&mut self, decision: &mut DecisionBuilder) {
        let Some(rollout) = self.running_rollout() else { return };
        if rollout.percent() == 100 {
            rollout.state = RolloutState::Promoted;
            return self.record_rollout(decision, rules::ROLLOUT, "plane", "promoted");
        }
        (rollout.stage, rollout.held) = (rollout.stage + 1, Span::ZERO);
        let percent = rollout.percent();
        let reason = format!("{} at {percent} %", rollout.schedule);
        self.record_rollout(
            decision,
            rules::ROLLOUT,
            "plane",
            &format!("the probes have held; advancing to {percent} %"),
        );
        self.direct_shares(reason);
    }
}
