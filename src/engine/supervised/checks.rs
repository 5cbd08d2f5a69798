//! The checks of a supervised cluster: its candidates, constraints and current state.

use quorate_model::NotDone;
use quorate_model::plan::{Candidate, Check};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::supervised::{Observation, Server, Tool};
use quorate_model::wording::{Finding, Part, PartName, Refusal};

use crate::Engine;
use crate::handlers::Planner;

fn tool_check(obstacles: &[String]) -> Check {
    Finding::Obstacles { list: obstacles.to_vec() }.check(obstacles.is_empty())
}

impl Engine {
    /// Refuses a request that needs agents, if a tool runs the cluster.
    ///
    /// # Errors
    /// That refusal.
    pub fn needs_agents(&self, request: &str) -> Result<(), NotDone> {
        let refusal = |tool: Tool| {
            let why = match tool {
                Tool::Postgres => "this cluster is only observed".into(),
                _ => format!("{} runs this cluster", tool.name()),
            };
            let why = format!("{request} needs quorate's agents, but {why}");
            Err(Refusal::Supervised { why }.into())
        };
        self.supervisor().map_or(Ok(()), refusal)
    }
}

impl Planner<'_> {
    pub(crate) fn supervised_candidates(&self, observation: &Observation) -> Vec<Candidate> {
        let candidate = |server: &Server| {
            let (node, verdict) = (server.node.clone(), server.verdict);
            let mut checks = vec![Finding::Verdict { verdict }.check(verdict == Verdict::Healthy)];
            checks.push(tool_check(&server.obstacles));
            if self.evidence().supervisor() != Some(Tool::Etcd) {
                let lag = server.lag;
                let most = self.policy.max_lag_bytes;
                checks.push(Finding::Lag { lag, most }.check(lag.is_some_and(|lag| lag <= most)));
            }
            checks.extend(self.ranking().drained_check(&node));
            checks.extend(
                self.cluster.node(&node).and_then(|declared| self.limits().residency(declared).0),
            );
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

    pub(crate) fn supervised_constraints(&self, observation: &Observation) -> Vec<Check> {
        let Observation { votes: reachable, voters, quorum: needed, .. } = *observation;
        // Patroni's quorum is in its store, which quorate does not see.
        let votes = self.evidence().supervisor() != Some(Tool::Patroni);
        let mut checks = Vec::from_iter(
            votes.then(|| Finding::Quorum { reachable, voters, needed }.check(reachable >= needed)),
        );
        checks.push(tool_check(&observation.obstacles));
        checks.extend(
            (!self.policy.constraints.windows.is_empty()).then(|| self.limits().window_check()),
        );
        checks
    }

    pub(crate) fn verify_supervised(&self, tool: Tool) -> Vec<Part> {
        let Some(observation) = self.observation() else {
            return vec![(PartName::Freshness, false, self.state_why.to_string())];
        };
        let name = tool.name();
        let leader = observation.leading();
        let leads = leader.map_or(format!("{name} has no {}", tool.leader()), |leader| {
            format!(
                "{} is the {} in {} {}, and {}",
                leader.node,
                tool.leader(),
                tool.epoch(),
                observation.epoch,
                leader.verdict.word()
            )
        });
        let answer = format!(
            "{} of {} {} answer, {} needed",
            observation.votes,
            observation.voters,
            tool.voters(),
            observation.quorum
        );
        let (serves, leads) = match tool.switches_over() {
            true => (
                leader.is_some_and(|l| matches!(l.verdict, Verdict::Healthy | Verdict::Degraded)),
                leads,
            ),
            false => {
                let (state, why) = self.supervised_state(tool, Some(observation));
                (matches!(state, ClusterState::Healthy | ClusterState::Degraded), why.into())
            }
        };
        vec![
            (PartName::Consistency, serves, leads),
            (PartName::Quorum, observation.votes >= observation.quorum, answer),
            (PartName::Freshness, true, format!("from {name}'s API; no test write was made")),
        ]
    }
}
