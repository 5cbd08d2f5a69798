//! The verdicts, the cluster's state and the view of a supervised cluster.

use quorate_model::event::EventFacts;
use quorate_model::message::{Message, message};
use quorate_model::outlook::{Answer, IfDied, Next, Outlook};
use quorate_model::reason::{NodeReason, StateReason};
use quorate_model::state::{ClusterState, Phase, Verdict};
use quorate_model::supervised::{Observation, Server, Slots, SupervisorView, Tool};
use quorate_model::topology::{Node, Role};
use quorate_model::view::ClusterView;
use quorate_model::{Epoch, Member, NodeId, rules};

use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::evidence::node::NodeEvidence;
use crate::handlers::{Assessor, Planner, Status};

/// The most members that are shown.
const NODES_MAX: usize = 64;

/// The tool does not say when a member was reinstalled.
pub(crate) fn member(node: &NodeId) -> Member {
    Member::new(node.clone(), "")
}

impl Engine {
    /// Takes the place of `judge`.
    pub(crate) fn judge_supervised(&mut self, decision: &mut DecisionBuilder, tool: Tool) {
        let observation = self.planner().observation().cloned();
        if let Some(observation) = &observation {
            self.assessor().add_undeclared(observation);
            if !tool.switches_over() {
                self.assessor().drop_undeclared(observation);
            }
            if let Some(leader) = &observation.leader {
                let before = (self.durable.epoch, self.durable.holder.replace(member(leader)));
                self.durable.epoch = Epoch(observation.epoch);
                self.assessor().record_role(decision, before);
            }
        }
        self.assessor().take_verdicts(decision, tool, observation.as_ref());
        let (state, why) = self.planner().supervised_state(tool, observation.as_ref());
        self.assessor().set_cluster_state(decision, state, StateReason::Text(why));
        self.requests().record_unknown_identities(decision);
        if self.durable.run.is_some() {
            return self.runner().advance(decision);
        }
        self.phases().expire_pending(decision);
        self.assessor().drop_overtaken_plan(decision);
        let has_settled = self.now.since(self.durable.phase_since) >= self.policy.stabilise;
        let serves = matches!(self.state, ClusterState::Healthy | ClusterState::Degraded);
        if self.durable.phase != Phase::Steady && has_settled && serves {
            self.phases().enter(decision, rules::STABLE, Phase::Steady, "stable".into());
        }
    }
}

impl Assessor<'_> {
    fn drop_overtaken_plan(&mut self, decision: &mut DecisionBuilder) {
        let is_overtaken = |pending: &mut crate::Pending| pending.plan.epoch != self.durable.epoch;
        let mut pending = self.durable.pending.clone();
        if let Some(overtaken) = pending.take_if(is_overtaken) {
            let text = format!(
                "plan {} is no longer valid: there was a role change",
                overtaken.digest.short()
            );
            self.durable.pending = None;
            self.phases().set_plan_notice(text.clone());
            let phase = self.durable.phase;
            self.phases().enter(decision, rules::WORLD_MOVED, phase, text);
        }
    }

    fn add_undeclared(&mut self, observation: &Observation) {
        for server in &observation.servers {
            if !self.nodes.contains_key(&server.node) && self.nodes.len() < NODES_MAX {
                self.nodes.insert(server.node.clone(), NodeEvidence::new(&self.policy.detection));
                self.cluster.nodes.push(Node::undeclared(server.node.clone(), &server.address));
                self.cluster.nodes.sort_by(|a, b| a.node_id.cmp(&b.node_id));
            }
        }
    }

    /// Forgets the servers that are neither declared nor listed any more.
    fn drop_undeclared(&mut self, observation: &Observation) {
        let is_gone =
            |node: &mut Node| node.is_undeclared() && observation.server(&node.node_id).is_none();
        for gone in self.cluster.nodes.extract_if(.., is_gone) {
            self.nodes.remove(&gone.node_id);
        }
    }

    fn take_verdicts(
        &mut self,
        decision: &mut DecisionBuilder,
        tool: Tool,
        observation: Option<&Observation>,
    ) {
        let mut changes = vec![];
        for (node, evidence) in self.nodes.iter_mut() {
            let (verdict, why) = match observation.map(|observation| observation.server(node)) {
                Some(Some(server)) => (server.verdict, server.why.clone()),
                Some(None) => (Verdict::Failed, format!("{} does not list it", tool.name())),
                None => (Verdict::Unknown, String::new()),
            };
            if verdict != evidence.verdict {
                changes.push((node.clone(), evidence.verdict, verdict, why.clone()));
            }
            let why = if why.is_empty() { NodeReason::Well } else { NodeReason::Text(why.into()) };
            (evidence.verdict, evidence.why) = (verdict, why);
        }
        for (node, from, to, why) in changes {
            let facts = EventFacts::NodeChanged {
                node: node.clone(),
                from,
                to,
                reason: why.clone(),
                gist: why.clone(),
            };
            let [from, to] = [from, to].map(Verdict::word);
            let text =
                format!("{node}: {from} → {to}{}{why}", if why.is_empty() { "" } else { ": " });
            let data = serde_json::json!({"node": node, "from": from, "to": to});
            let data = facts.added_to(data);
            self.evidence().note(decision, rules::VERDICT, "plane", "verdict", text, data);
        }
    }
}

impl Planner<'_> {
    pub(super) fn supervised_state(
        &self,
        tool: Tool,
        observation: Option<&Observation>,
    ) -> (ClusterState, Message) {
        let (name, title) = (tool.name(), tool.leader());
        let Some(observation) = observation else {
            return match self.supervision.trouble.as_str() {
                "" => (ClusterState::Unknown, message!("waiting for {name}")),
                trouble => (ClusterState::Unknown, trouble.into()),
            };
        };
        let mut problems = observation.warnings.clone();
        let unhealthy =
            self.nodes.iter().filter(|(_, evidence)| evidence.verdict != Verdict::Healthy);
        problems.extend(unhealthy.map(|(node, evidence)| format!("{node}: {}", evidence.why)));
        let (state, first) = match observation.leading() {
            _ if tool == Tool::Postgres => queried_state(observation, problems.is_empty()),
            None if let Some(Slots { total, served, unknown }) = observation.slots => {
                let state = match problems.is_empty() {
                    _ if served + unknown < total => ClusterState::Critical,
                    true => ClusterState::Healthy,
                    false => ClusterState::Degraded,
                };
                problems.push(format!("{served} of {total} slots are served"));
                return (state, problems.iter().map(Message::from).collect());
            }
            None => (ClusterState::Critical, format!("{name} has no {title}")),
            Some(leader) if matches!(leader.verdict, Verdict::Healthy | Verdict::Degraded) => {
                let state = if problems.is_empty() {
                    ClusterState::Healthy
                } else {
                    ClusterState::Degraded
                };
                (state, format!("{} is the {title} under {name}", leader.node))
            }
            Some(leader) => (
                ClusterState::Critical,
                format!("the {title} {} is {}", leader.node, leader.verdict.word()),
            ),
        };
        if problems.is_empty() && state == ClusterState::Healthy {
            problems.push("all members healthy".into());
        }
        (state, std::iter::once(first).chain(problems).map(Message::from).collect())
    }
}

/// The state of servers that are known only through SQL. One that cannot be asked may be the primary.
fn queried_state(observation: &Observation, is_healthy: bool) -> (ClusterState, String) {
    let servers = || observation.servers.iter();
    let primaries = Vec::from_iter(servers().filter(|own| own.role == Tool::Postgres.leader()));
    let is_out = |own: &Server| {
        own.verdict == Verdict::Failed || own.state == Server::WAITING || own.is_cascading
    };
    match primaries[..] {
        [one] if is_healthy => (ClusterState::Healthy, format!("{} is the primary", one.node)),
        [one] => (ClusterState::Degraded, format!("{} is the primary", one.node)),
        [] if servers().all(is_out) => (ClusterState::Critical, "no server is a primary".into()),
        [] => (ClusterState::Unknown, "no primary answers".into()),
        [one, other, ..] => {
            (ClusterState::Critical, format!("{} and {} both accept writes", one.node, other.node))
        }
    }
}

impl Status<'_> {
    /// Fills in what a view otherwise takes from the agents' reports.
    pub(crate) fn draw_supervised(&self, view: &mut ClusterView, tool: Tool) {
        let observation = self.planner().observation();
        let age = self.supervision.observed.as_ref().map(|(_, at)| self.now.since(*at));
        view.primary = observation.and_then(|observation| observation.leader.clone());
        (view.votes, view.voters, view.quorum) = match &self.supervision.observed {
            Some((last, _)) => (
                if age < Some(quorate_model::freshness::SUPERVISOR) { last.votes } else { 0 },
                last.voters,
                last.quorum,
            ),
            None => (0, self.nodes.len(), 1),
        };
        (view.strategy, view.phi_limits) = (None, None);
        let facts = observation.map_or(vec![], |observation| observation.facts.clone());
        let slots = observation.and_then(|observation| observation.slots);
        view.epoch = slots.and(observation).map_or(view.epoch, |own| Epoch(own.epoch));
        view.supervisor = Some(SupervisorView { tool, facts, slots });
        for node in &mut view.nodes {
            let server = observation.and_then(|observation| observation.server(&node.node));
            let leads_shard =
                slots.is_some() && server.is_some_and(|own| own.role == tool.leader());
            node.role = if leads_shard || view.primary.as_ref() == Some(&node.node) {
                Role::Primary
            } else {
                Role::Secondary
            };
            (node.health, node.votes) = (None, vec![]);
            node.heartbeat_age =
                self.supervision.answered.get(&node.node).map(|at| self.now.since(*at));
            node.lag_bytes = server.and_then(|server| server.lag).filter(|_| tool != Tool::Etcd);
            node.address =
                server.map_or_else(|| node.address.clone(), |server| server.address.clone());
            node.server = server.cloned();
        }
        let part = if tool == Tool::RedisCluster {
            "only observes it"
        } else {
            "asks it only for switchovers"
        };
        let waits = match observation {
            _ if tool == Tool::Postgres => "quorate only observes these servers".into(),
            Some(Observation { votes, voters, quorum, .. }) if votes < quorum && *voters > 0 => {
                format!(
                    "{votes} of {voters} {} reachable, and a failover needs {quorum}",
                    tool.voters()
                )
            }
            _ => format!("{} handles failures; quorate {part}", tool.name()),
        };
        let next = match self.evidence().plan_time_left() {
            Some(left) => Next::Pending { left },
            None => Next::Text(waits.clone()),
        };
        let switchable = observation.filter(|_| tool.switches_over());
        view.outlook = Outlook {
            next,
            answer: Answer::Text(format!("{}; {waits}", view.why)),
            if_primary_died: observation
                .map_or(IfDied::NotReported, |o| IfDied::Text(o.forecast.clone())),
            plan_news: self.plan_news(),
            candidates: switchable
                .map_or(vec![], |observation| self.planner().supervised_candidates(observation)),
            constraints: switchable
                .map_or(vec![], |observation| self.planner().supervised_constraints(observation)),
            ..Outlook::default()
        };
    }
}
