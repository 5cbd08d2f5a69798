//! Plans for a supervised cluster: a switchover, which the tool carries out.

use super::state::member;
use crate::engine::Engine;
use crate::engine::planning::plans::{NoPlan, PlanRequest, choose};
use crate::model::loss::{FenceRung, LossAccount};
use crate::model::plan::{Candidate, Check, Plan, PlanKind, Step, StepKind};
use crate::model::supervised::{Observation, Server, Tool};
use crate::model::view::Verdict;
use crate::model::words::{Basis, Finding, Moved, Refusal};
use crate::model::{NodeId, NotDone, Span};

fn unsupported(why: String) -> NoPlan {
    NoPlan::new(Refusal::Supervised { why })
}

fn tool_check(obstacles: &[String]) -> Check {
    Finding::Obstacles { list: obstacles.to_vec() }.check(obstacles.is_empty())
}

impl Engine {
    pub(super) fn supervised_candidates(&self, observation: &Observation) -> Vec<Candidate> {
        let candidate = |server: &Server| {
            let (node, verdict) = (server.node.clone(), server.verdict);
            let mut checks = vec![Finding::Verdict { verdict }.check(verdict == Verdict::Healthy)];
            checks.push(tool_check(&server.obstacles));
            if self.supervisor() != Some(Tool::Etcd) {
                let (lag, most) = (server.lag, self.policy.max_lag_bytes);
                checks.push(Finding::Lag { lag, most }.check(lag.is_some_and(|lag| lag <= most)));
            }
            checks.extend(self.drained_check(&node));
            checks.extend(self.cluster.node(&node).and_then(|declared| self.residency(declared).0));
            Candidate { eligible: checks.iter().all(|check| check.passed), node, rank: 0, checks }
        };
        let others = observation
            .servers
            .iter()
            .filter(|server| Some(&server.node) != observation.leader.as_ref());
        let mut table: Vec<Candidate> = others.map(candidate).collect();
        table.sort_by_key(|candidate| !candidate.eligible);
        for (rank, candidate) in (1..).zip(table.iter_mut().filter(|candidate| candidate.eligible))
        {
            candidate.rank = rank;
        }
        table
    }

    pub(super) fn supervised_constraints(&self, observation: &Observation) -> Vec<Check> {
        let Observation { votes: reachable, voters, quorum: needed, .. } = *observation;
        // Patroni's quorum is in its store, which quorate does not see.
        let votes = self.supervisor() != Some(Tool::Patroni);
        let mut checks = Vec::from_iter(
            votes.then(|| Finding::Quorum { reachable, voters, needed }.check(reachable >= needed)),
        );
        checks.push(tool_check(&observation.obstacles));
        checks.extend((!self.policy.constraints.windows.is_empty()).then(|| self.window_check()));
        checks
    }

    pub(crate) fn draft_supervised(
        &self,
        wish: &PlanRequest<'_>,
        tool: Tool,
    ) -> Result<Plan, NoPlan> {
        let (what, name) = (&wish.what, tool.name());
        let observation =
            self.observation().ok_or_else(|| unsupported(self.state_why.to_string()))?;
        let serving = observation
            .leading()
            .filter(|leader| matches!(leader.verdict, Verdict::Healthy | Verdict::Degraded));
        let from = &serving
            .filter(|_| !what.resume && !what.accept_unknown_loss)
            .ok_or_else(|| unsupported(format!(
                "{name} handles failures in this cluster; quorate only switches over from a working {}",
                tool.leader()
            )))?
            .node;
        if let Some(away) = what.away.iter().find(|away| *away != from) {
            return Err(NoPlan::new(Refusal::NothingToMove { node: away.clone() }));
        }
        let wanted = what.to.clone().or_else(|| self.preferred().filter(|_| what.failback));
        if wanted.as_ref() == Some(from) {
            return Err(NoPlan::new(Refusal::AlreadyPrimary { node: from.clone() }));
        }
        let constraints = self.supervised_constraints(observation);
        if let Some(check) = constraints.iter().find(|check| !check.passed).cloned() {
            return Err(NoPlan { checks: constraints, ..NoPlan::new(Refusal::HeldBack { check }) });
        }
        let candidates = self.supervised_candidates(observation);
        let to = choose(&candidates, wanted.as_ref())?;
        let mut blast_radius = vec![match tool {
            Tool::Etcd => "writes wait during the election; connections stay open".to_owned(),
            Tool::Patroni | Tool::Sentinel => {
                format!("client sessions on {from} are closed; they reconnect to {to}")
            }
        }];
        blast_radius
            .push(format!("{name} makes the change; once it is asked, the plan cannot be stopped"));
        Ok(Plan {
            number: self.durable.plans + 1,
            cluster: self.cluster.cluster_id.clone(),
            kind: PlanKind::Switchover,
            epoch: self.durable.epoch,
            steps: steps(tool, from, &to, observation.is_standby),
            loss: expected_loss(tool, from, &to),
            way_back: format!("another switchover, to {from}, once it has caught up"),
            transfers: self.cluster.node(&to).map_or(vec![], |node| self.residency(node).1),
            supervised: Some(observation.preconditions(&to)),
            from: Some(member(from)),
            to: member(&to),
            made: self.wall,
            requested_by: wish.requested_by.to_owned(),
            reason: what.reason.clone(),
            least_fence: FenceRung::LeaseExpired,
            max_loss_bytes: self.policy.max_loss_bytes,
            accept_unknown_loss: false,
            budget: self.policy.max_failover_time,
            candidates,
            constraints,
            blast_radius,
            shares: vec![],
            shed: 0,
            conflicts: None,
            redis_loss: None,
            directed: false,
            restore: None,
            rollout: None,
        }
        .in_words())
    }

    /// What has changed since the plan was made.
    pub(crate) fn supervised_changes(&self, plan: &Plan) -> Vec<Moved> {
        let changed = |what: String| vec![Moved::Supervisor { what }];
        let Some(observation) = self.observation() else {
            return changed(self.state_why.to_string());
        };
        if plan.supervised.as_ref() != Some(&observation.preconditions(&plan.to.node)) {
            return changed("the leader, the members or their settings have changed".into());
        }
        let failing =
            self.supervised_constraints(observation).into_iter().filter(|check| !check.passed);
        let mut moved: Vec<Moved> = failing.map(|now| Moved::Constraint { now }).collect();
        match self.supervised_candidates(observation).iter().find(|c| c.node == plan.to.node) {
            Some(target) => {
                moved.extend(target.failing().map(|check| plan.moved(&target.node, check)))
            }
            None => moved.push(Moved::Gone { node: plan.to.node.clone() }),
        }
        moved
    }

    /// Refuses a request that needs agents, if a tool runs the cluster.
    ///
    /// # Errors
    /// That refusal.
    pub fn needs_agents(&self, request: &str) -> Result<(), NotDone> {
        let refusal = |tool: Tool| {
            let why =
                format!("{request} needs quorate's agents, but {} runs this cluster", tool.name());
            Err(Refusal::Supervised { why }.into())
        };
        self.supervisor().map_or(Ok(()), refusal)
    }
}

fn expected_loss(tool: Tool, from: &NodeId, to: &NodeId) -> LossAccount {
    match tool {
        Tool::Patroni => Basis::PatroniStops.unknown(),
        Tool::Sentinel => {
            Basis::HandsOver { from: from.clone(), to: to.clone() }.proves(vec![from.clone()], &[])
        }
        Tool::Etcd => Basis::Raft.proves(vec![], &[]),
    }
}

fn steps(tool: Tool, from: &NodeId, to: &NodeId, is_standby: bool) -> Vec<Step> {
    let (name, leader) = (tool.name(), tool.leader());
    let epoch = if is_standby { String::new() } else { format!(", in a new {}", tool.epoch()) };
    let step = |kind, action: String, precondition: &str, verification: String, seconds| Step {
        kind,
        node: to.clone(),
        action,
        precondition: precondition.into(),
        verification,
        compensation: "none: the request is never repeated".into(),
        budget: Span::secs(seconds),
    };
    let ask = match tool {
        Tool::Patroni => format!("ask Patroni to switch over from {from} to {to}"),
        Tool::Sentinel => format!(
            "raise the priority of {to}, pause {from} until {to} has its writes, run SENTINEL FAILOVER, demote {from}"
        ),
        Tool::Etcd => format!("ask {from} to transfer its leadership to {to}"),
    };
    vec![
        step(
            StepKind::Promote,
            ask,
            "a new poll shows the cluster unchanged",
            format!("{name} names {to} as {leader}{epoch}"),
            90,
        ),
        step(
            StepKind::Follow,
            format!("the other members follow {to}"),
            "the role has changed",
            "another member is healthy".into(),
            90,
        ),
        step(
            StepKind::Verify,
            "check the cluster's state".into(),
            "a member follows",
            format!("the {leader} is healthy, and a quorum answers"),
            15,
        ),
    ]
}
