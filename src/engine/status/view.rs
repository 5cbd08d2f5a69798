//! Builds the `ClusterView` that users see from the engine's state.

use quorate_model::database::Losses;
use quorate_model::message::Message;
use quorate_model::observation::ResourceState;
use quorate_model::outlook::{Count, Death, IfDied, Next, Outlook, Then};
use quorate_model::plan::{Candidate, PlanKind};
use quorate_model::reason::StateReason;
use quorate_model::record::ChainVerdict;
use quorate_model::state::{ClusterState, Maker, Phase, Verdict};
use quorate_model::topology::{Cluster, Detection, Policy, Role, Strategy};
use quorate_model::view::{
    AtDeadline, ClusterView, NodeView, Owner, PhaseView, RunView, StepState,
};
use quorate_model::wording::{CheckName, Finding};
use quorate_model::{Epoch, NodeId, Span, WallTime};

use crate::handlers::{Evidence, Planner, Status};
use crate::{Engine, sharing};

/// If the observers have not reached a verdict within this, they will not without an operator.
const STUCK_AFTER: Span = Span::secs(4);

pub(crate) fn blank(cluster: &Cluster, policy: &Policy, made: WallTime) -> ClusterView {
    ClusterView {
        cluster: cluster.cluster_id.clone(),
        name: cluster.name.clone(),
        environment: cluster.environment.clone(),
        simulated: false,
        engine: cluster.engine,
        supervisor: None,
        source: Maker::Plane,
        made,
        state: ClusterState::Unknown,
        why: Message::default(),
        reason: StateReason::default(),
        findings: vec![],
        assessment: None,
        phase: PhaseView::default(),
        epoch: Epoch(0),
        primary: None,
        last_primary: None,
        nobody_for: None,
        votes: 0,
        voters: cluster.voters().count(),
        quorum: cluster.quorum_size,
        strategy: Some(policy.strategy),
        automation_off: None,
        rpo_bytes: policy.max_lag_bytes,
        rto: policy.max_failover_time,
        phi_limits: match policy.detection {
            Detection::Phi { suspect_milli, failed_milli, .. } => {
                Some((suspect_milli, failed_milli))
            }
            Detection::Counting { .. } => None,
        },
        nodes: vec![],
        plan: None,
        run: None,
        outlook: Outlook::default(),
        records: vec![],
        record_count: 0,
        chain: ChainVerdict::NotChecked,
        approvals: Default::default(),
        runbooks: Default::default(),
        witnessed: Default::default(),
        channels: vec![],
        routes: vec![],
        probes: vec![],
        backup: None,
        rollout: None,
        planes: vec![],
        revision: None,
        warnings: vec![],
        for_peers: Default::default(),
        losses: vec![],
        exposure: None,
        rpo_target: policy.rpo_target,
        confined_to: None,
        failover_unavailable: None,
        evacuation: None,
        residency_violations: vec![],
        failback_ready: None,
        incidents: Default::default(),
        drill: None,
        links: vec![],
        diverted_to: None,
        crossed_border: None,
        jobs: Default::default(),
    }
}

impl Engine {
    /// What became of the previous pending plan, if it ended recently; otherwise empty.
    pub fn plan_news(&self) -> String {
        self.status().plan_news()
    }
}

impl Status<'_> {
    pub(crate) fn draw(&self) -> ClusterView {
        let mut view = blank(self.cluster, self.policy, self.wall);
        let primary = self.evidence().primary();
        view.simulated = self
            .nodes
            .values()
            .filter_map(|m| m.report.as_ref())
            .any(|r| r.resource.is_simulated());
        view.say(*self.state, self.state_why.clone());
        view.epoch = self.durable.epoch;
        let grant_duration = quorate_lease::Terms::for_duration(self.cluster.lease).promise();
        let holding = primary
            .as_ref()
            .and_then(|p| self.nodes.get(p))
            .and_then(|m| m.report.as_ref())
            .filter(|r| r.holding.is_some())
            // Without this, the last report of a dead primary would count forever.
            .filter(|r| {
                self.nodes[&r.member.node].age(self.now).is_some_and(|a| a <= grant_duration)
            });
        view.last_primary = self.durable.holder.as_ref().map(|h| h.node.clone());
        view.primary = holding.map(|r| r.member.node.clone());
        view.confined_to = self.health().commits_confined_to();
        let last_write = self.last_primary.failing_since.or(self.last_primary.last_open);
        view.nobody_for = last_write.filter(|_| holding.is_none()).map(|at| self.now.since(at));
        view.quorum = self.evidence().quorum();
        view.voters = holding.map_or(view.voters, |r| r.vote.voters.max(1));
        view.votes = holding.and_then(|r| r.holding.as_ref()).map_or(0, |h| h.promised_by.len());
        if self.evidence().is_service() {
            view.votes = self.evidence().reachable_voters();
        }
        view.nodes = self.cluster.nodes.iter().map(|n| self.draw_node(n)).collect();
        view.plan = self.durable.pending.as_ref().map(|p| p.plan.clone());
        view.run = self.draw_run();
        view.routes = self.routing().routes(view.primary.as_ref());
        view.diverted_to = self.routing().diversion().to;
        view.backup = self.backups().backup_status();
        view.rollout = self.sharing().rollout().cloned();
        view.phase = self.draw_phase();
        view.automation_off = self.evidence().automation_off().cloned();
        match self.evidence().supervisor() {
            Some(tool) => self.draw_supervised(&mut view, tool),
            None => view.outlook = self.outlook(),
        }
        view.crossed_border = view.run.as_ref().and_then(|run| {
            let [from, to] =
                [run.body.demoted()?, &run.body.to.node].map(|node| self.cluster.node(node));
            self.policy.constraints.residency.crosses_border(&from?.region, &to?.region)
        });
        view
    }

    fn draw_node(&self, node: &quorate_model::topology::Node) -> NodeView {
        let evidence = &self.nodes[&node.node_id];
        // Only a fresh report describes the current state.
        let reported = evidence.age(self.now).is_some_and(|age| age < Span::secs(2));
        let is_primary = if self.evidence().shares_traffic() {
            self.sharing().accepts(&node.node_id).is_some()
        } else {
            reported && evidence.report.as_ref().is_some_and(|r| r.holding.is_some())
        };
        let role = match node.role {
            Role::Witness => Role::Witness,
            _ if is_primary => Role::Primary,
            Role::Primary | Role::Secondary => Role::Secondary,
        };
        // The lag of a server that does not answer is unknown.
        let state = evidence.report.as_ref().map(|r| &r.resource.state);
        let answers = matches!(state, Some(ResourceState::Standby | ResourceState::Primary));
        let follows = answers && role == Role::Secondary;
        let leads = self.evidence().primary().and_then(|p| self.nodes.get(&p));
        // The lag is also unknown if the primary's report is stale.
        let led = leads.is_some_and(|m| m.age(self.now).is_some_and(|age| age < Span::secs(2)));
        let seen = leads.and_then(|m| m.report.as_ref());
        let replay_lag =
            seen.zip(evidence.report.as_ref()).and_then(|(p, r)| r.replay_lag_behind(p));
        let lag = seen
            .and_then(|r| r.resource.standbys.iter().find(|s| s.node == node.node_id))
            .and_then(|s| s.lag);
        let reason = self.with_draining(&node.node_id);
        NodeView {
            node: node.node_id.clone(),
            declared: node.role,
            non_voting: node.non_voting,
            role,
            place: format!("{}/{}", node.region, node.site),
            address: node.address_for(self.cluster.engine),
            redis_port: node
                .redis_port
                .filter(|_| self.cluster.engine == quorate_model::DatabaseKind::PostgresRedis),
            verdict: evidence.verdict,
            why: reason.message(),
            reason,
            phi_milli: evidence.phi_milli(self.now),
            heartbeat_age: evidence.age(self.now),
            votes: crate::evidence::observers::votes(
                self.cluster,
                self.nodes,
                &node.node_id,
                self.now,
            ),
            closed: self.evidence().peers_finding_port_closed(&node.node_id),
            report: evidence.report.clone(),
            lag_bytes: evidence
                .lags
                .back()
                .copied()
                .flatten()
                .filter(|_| reported && led && follows),
            replay_lag_bytes: replay_lag.filter(|_| reported && led && follows),
            lag: lag.filter(|_| role == Role::Secondary),
            lag_history: evidence.lag_history(self.now),
            server: None,
            interval: evidence.detector.interval(),
            health: Some(crate::evidence::health::view(evidence, self.policy, self.now)),
            share: self.evidence().shares_traffic().then(|| self.sharing().units(&node.node_id)),
            capacity: self.evidence().shares_traffic().then(|| sharing::units_of(node)),
            drained: self.durable.draining.get(&node.node_id).cloned(),
        }
    }

    fn draw_run(&self) -> Option<RunView> {
        let Some(run) = &self.durable.run else { return self.durable.last_run.clone() };
        let mut steps = run.steps.clone();
        for step in steps.iter_mut().filter(|s| s.state == StepState::Running) {
            step.took = Some(self.now.since(run.step_since));
        }
        let armed = self
            .nodes
            .get(&run.plan.to.node)
            .and_then(|m| m.report.as_ref())
            .and_then(|r| r.armed.as_ref());
        let armed = armed.filter(|a| a.plan == run.digest);
        let loss = armed.and_then(|a| a.loss.as_ref());
        let losses = self.redis().losses(run, loss);
        Some(RunView {
            late_transfer: run.late_transfer.clone(),
            interrupted: false,
            plan: run.digest.clone(),
            body: run.plan.clone(),
            steps,
            age: self.now.since(run.since),
            outcome: None,
            ended: None,
            rto: None,
            times: Some(self.planner().times(run)),
            rpo: losses.as_ref().map(Losses::overall).or(loss.cloned()),
            losses,
            fence: armed.and_then(|a| a.fence),
            verification: vec![],
            confidence: 0,
            authority: run.authority.clone(),
            why: String::new(),
        })
    }

    fn draw_phase(&self) -> PhaseView {
        let phase = self.durable.phase;
        let age = self.now.since(self.durable.phase_since);
        let left = |limit: Span| Some(Span(limit.0.saturating_sub(age.0)));
        let step = self
            .durable
            .run
            .as_ref()
            .and_then(|r| r.steps.iter().find(|s| s.state != StepState::Done).map(|s| (r, s)));
        let (owner, deadline, then) = match (phase, step) {
            (_, Some((run, step))) => {
                let spent = self.now.since(run.step_since);
                (
                    Owner::Node(step.node.clone()),
                    Some(Span(step.budget.0.saturating_sub(spent.0))),
                    Some(AtDeadline::Stops),
                )
            }
            (Phase::Steady, None) => (Owner::Nobody, None, None),
            (Phase::AwaitingApproval, None) => {
                (Owner::Operator, self.evidence().plan_time_left(), Some(AtDeadline::Drops))
            }
            (Phase::Suspecting, None) if self.evidence().is_stuck() => {
                (Owner::Operator, None, None)
            }
            (Phase::Suspecting, None) => (Owner::Observers, None, None),
            (Phase::Stabilising | Phase::Aborted | Phase::RolledBack, None) => {
                (Owner::Plane, left(self.policy.stabilise), Some(AtDeadline::Settles))
            }
            // The cluster is healthy again, so the operator is no longer needed.
            (Phase::NeedsOperator, None) if *self.state == ClusterState::Healthy => {
                (Owner::Plane, left(self.policy.stabilise), Some(AtDeadline::Settles))
            }
            (Phase::NeedsOperator, None) => (Owner::Operator, None, None),
            (Phase::Deciding, None) => (
                Owner::Plane,
                Some(self.now.until(self.triggers.retry_at)),
                Some(AtDeadline::Seeks),
            ),
            // The run has just ended; the next evaluation leaves its phase.
            (
                Phase::Claiming
                | Phase::Fencing
                | Phase::Promoting
                | Phase::Routing
                | Phase::Verifying,
                None,
            ) => (Owner::Plane, Some(crate::JUDGE_INTERVAL), Some(AtDeadline::Ends)),
        };
        let recovery_options = self.recovery().recovery_options();
        let at_deadline = then.map_or("", AtDeadline::describe).to_owned();
        let obstacle = self.planner().obstacle_to_recovery();
        PhaseView { phase, owner, age, deadline, then, at_deadline, recovery_options, obstacle }
    }

    pub(crate) fn plan_news(&self) -> String {
        let news = self.pending_plan.notice.as_ref();
        let fresh = news.filter(|(_, at)| self.now.since(*at) < self.policy.approval_timeout);
        fresh.map_or(String::new(), |(news, _)| news.clone())
    }

    fn outlook(&self) -> Outlook {
        let Some(primary) = self.evidence().subject() else { return Outlook::default() };
        let candidates = self.ranking().targets(&primary, |_| false);
        let failed = self.evidence().has_failed(&primary);
        let holds = self.nodes.get(&primary).and_then(|m| m.report.as_ref());
        let holds = holds.is_some_and(|r| r.holding.is_some());
        let then = self.planner().then(&primary, &candidates);
        // The forecast applies only to a cluster that is serving and could fail over.
        let foreseen = !failed
            && holds
            && matches!(&then, Then::Promotes { held_up, despite, .. }
                if held_up.is_empty() && despite.is_empty());
        let left = self.evidence().reachable_voters().saturating_sub(1);
        let fatal = matches!(then, Then::Promotes { .. } | Then::TooMuch { .. })
            && left < self.evidence().quorum();
        let member = self.nodes.get(&primary).and_then(|m| m.report.as_ref()).map(|r| &r.member);
        let holder = self.durable.holder.as_ref();
        let mut constraints =
            holder.or(member.filter(|_| self.evidence().shares_traffic())).map_or(vec![], |h| {
                let kind = if failed { PlanKind::Failover } else { PlanKind::Switchover };
                self.limits().constraints(h, kind, self.policy.strategy != Strategy::Manual)
            });
        // The limit applies to PostgreSQL, and not to a Redis beside it.
        let is_limited =
            !self.evidence().database().has_companion || matches!(then, Then::TooMuch { .. });
        if let Then::TooMuch { loss, .. } | Then::Promotes { loss, .. } = &then
            && is_limited
        {
            let limit = self.policy.max_loss_bytes;
            let data = self.cluster.nodes.iter().filter(|n| n.role != Role::Witness);
            let silent = data
                .map(|n| n.node_id.clone())
                .filter(|n| !self.evidence().has_fresh_report(n))
                .collect();
            let found = Finding::Loss { loss: loss.clone(), most: limit, silent };
            constraints
                .push(found.check(loss.within(limit) || self.evidence().policy_accepts(loss)));
        }
        // The simulator's servers always start.
        let writes_again = |plan| self.planner().aftermath_of(plan).warning().is_none();
        let pending = self.durable.pending.as_ref().filter(|pending| writes_again(&pending.plan));
        let waits = pending.map(|pending| &pending.digest);
        Outlook {
            rehearsed: self.simulated.plan_simulation.clone().filter(|r| Some(&r.plan) == waits),
            next: self.next_automatic_action(&primary),
            plan_news: self.plan_news(),
            answer: self.answer(failed, &candidates),
            stuck: self.evidence().is_stuck(),
            constraints,
            forecast: self.simulated.forecast.clone().filter(|_| foreseen),
            foreseen: self
                .simulated
                .forecast
                .as_ref()
                .filter(|f| !holds && f.read_only == 0)
                .map(|f| f.outage_p50),
            if_primary_died: IfDied::Judged(Box::new(Death {
                node: primary,
                failed,
                then,
                host: None,
                fatal_host: fatal.then(|| Count { reachable: left, ..self.evidence().count() }),
            })),
            candidates,
        }
    }

    fn next_automatic_action(&self, primary: &NodeId) -> Next {
        let held = self.evidence().automation_off().is_some();
        let is_automatic = self.policy.strategy != Strategy::Manual && !held;
        let pending = self.durable.pending.as_ref();
        match self.durable.phase {
            Phase::Steady if pending.is_none() => {
                // While there is a primary that has not failed or scored low, no role change is
                // considered, whatever else is wrong.
                let problem =
                    *self.state >= ClusterState::Critical && self.evidence().primary().is_none();
                if held {
                    Next::Nothing
                } else if problem
                    || self.evidence().has_failed(primary)
                    || self.last_primary.low_since.is_some()
                {
                    Next::Judged { by_itself: is_automatic }
                } else {
                    Next::Nothing
                }
            }
            Phase::Suspecting if self.evidence().is_stuck() => {
                Next::Stuck { primary: primary.clone(), count: self.evidence().count() }
            }
            Phase::Suspecting if held => Next::Operator { retry: None },
            Phase::Suspecting => Next::Suspected { by_itself: is_automatic },
            Phase::Deciding => Next::Decided,
            Phase::AwaitingApproval => {
                Next::Waits { by_itself: is_automatic, left: self.evidence().plan_time_left() }
            }
            _ if let Some(left) = self.evidence().plan_time_left() => Next::Pending { left },
            Phase::NeedsOperator if self.triggers.refusal.is_empty() => {
                let left = self.triggers.retry_at.since(self.now);
                let retry = self.evidence().has_failed(primary) && left > Span::ZERO;
                Next::Operator { retry: retry.then_some(left) }
            }
            Phase::NeedsOperator => {
                let left =
                    Some(self.now.until(self.triggers.retry_at)).filter(|left| *left > Span::ZERO);
                Next::Sought { every: crate::RETRY_AFTER, left, why: self.triggers.refusal.clone() }
            }
            Phase::Stabilising => Next::Stabilises,
            Phase::Aborted | Phase::RolledBack
                if self.evidence().primary().is_some() && !self.evidence().has_failed(primary) =>
            {
                Next::Stabilises
            }
            Phase::Aborted | Phase::RolledBack => Next::Afresh,
            _ => Next::Runs,
        }
    }
}

impl Planner<'_> {
    /// What would happen if this primary failed now.
    pub(crate) fn then(&self, primary: &NodeId, candidates: &[Candidate]) -> Then {
        if self.evidence().shares_traffic() {
            return self.shared_without(primary);
        }
        let best = candidates.iter().find(|c| c.rank == 1);
        let (Some(best), Some(holder)) = (best, self.durable.holder.as_ref()) else {
            let names = |c: &Candidate| {
                c.checks.iter().filter(|k| !k.passed).map(|k| k.name.word().to_owned()).collect()
            };
            let failing = candidates.iter().map(|c| (c.node.clone(), names(c))).collect();
            return Then::NobodyEligible { failing };
        };
        if self.evidence().reachable_voters() < self.evidence().quorum() {
            return Then::NoQuorum { count: self.evidence().count() };
        }
        let is_automatic = self.policy.strategy != Strategy::Manual;
        let mut checks =
            self.limits().constraints(holder, PlanKind::Failover, is_automatic).into_iter();
        if let Some(check) = checks.find(|c| !c.passed) {
            return Then::HeldBack { check: Box::new(check) };
        }
        let loss = self.ranking().loss_of_failure(true, holder, candidates);
        if is_automatic
            && !loss.within(self.policy.max_loss_bytes)
            && !self.evidence().policy_accepts(&loss)
        {
            return Then::TooMuch { loss, limit: self.policy.max_loss_bytes };
        }
        // Of the checks that a failover waives, blocked replay is resolved by it; the other
        // problems remain.
        let overruled = self.ranking().no_failover_now(primary);
        let overruled = overruled.and_then(|_| best.checks.iter().find(|k| !k.passed));
        let of = |lifted: bool| {
            let check = overruled.filter(|k| (k.name == CheckName::Replays) == lifted);
            check.map_or(String::new(), |k| k.value.clone().into())
        };
        Then::Promotes {
            to: best.node.clone(),
            asks: !is_automatic,
            held_up: of(true),
            despite: of(false),
            waits_for: self.awaited_after_loss(primary, &best.node).unwrap_or_default(),
            loss: self.redis().with_redis_of_lost_host(loss),
            slots: self.ranking().slots_lost(primary, &best.node),
            measured: self.attempts.outages.back().copied(),
            bound: quorate_lease::Terms::for_duration(self.cluster.lease).promise(),
        }
    }
}

impl Evidence<'_> {
    /// Whether the primary has been suspect for a while, with too few voters left to declare it
    /// failed.
    pub(crate) fn is_stuck(&self) -> bool {
        let too_few = self.reachable_voters() < self.quorum();
        self.durable.phase == Phase::Suspecting
            && too_few
            && self.now.since(self.durable.phase_since) >= STUCK_AFTER
    }

    pub(crate) fn count(&self) -> Count {
        Count { reachable: self.reachable_voters(), voters: self.voters(), needed: self.quorum() }
    }

    fn has_failed(&self, node: &NodeId) -> bool {
        self.nodes.get(node).is_some_and(|m| m.verdict == Verdict::Failed)
    }
}
