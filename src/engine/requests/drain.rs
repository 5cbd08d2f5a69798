//! Draining a node before its host is stopped. A drained node keeps its vote and its data but is
//! not a promotion target, and the other nodes must be enough without it.

use quorate_model::command::{Command, Instruction};
use quorate_model::event::EventFacts;
use quorate_model::observation::StandbyFacts;
use quorate_model::plan::{Candidate, Check};
use quorate_model::reason::NodeReason;
use quorate_model::state::{Drained, Verdict};
use quorate_model::wording::{Finding, Refusal};
use quorate_model::{NodeId, NotDone, rules};

use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::{Admission, Ranking, Requests, Status};

impl Engine {
    /// Checks that the node can be drained (or undrained, if `drain` is false): it is not primary,
    /// and the others are enough for quorum and synchronous commits.
    ///
    /// # Errors
    /// The failed check and its reason.
    pub fn would_drain(&self, node: &NodeId, drain: bool) -> Result<(), NotDone> {
        self.admission().would_drain(node, drain)
    }

    pub fn would_restart(&self, node: &NodeId) -> Result<(), NotDone> {
        self.admission().would_restart(node)
    }

    /// Whether commits would wait while this standby is out.
    pub fn needs_standby(&self, node: &NodeId) -> bool {
        self.planner().would_block_commits(node)
    }
}

impl Ranking<'_> {
    /// The failed candidate check of a drained node; `None` if it is not drained.
    pub(crate) fn drained_check(&self, node: &NodeId) -> Option<Check> {
        let drained = self.durable.draining.get(node)?;
        Some(Finding::Drained { node: node.clone(), drained: drained.clone() }.check(false))
    }
}

impl Status<'_> {
    /// The reason for the node's verdict, with its drain if it has one.
    pub(crate) fn with_draining(&self, node: &NodeId) -> NodeReason {
        let why = self.nodes[node].why.clone();
        match self.durable.draining.get(node).cloned() {
            Some(drained) => NodeReason::Drained { drained, besides: Box::new(why) },
            None => why,
        }
    }
}

impl Admission<'_> {
    /// The checks of a drain, and that the server would start again.
    fn would_restart(&self, node: &NodeId) -> Result<(), NotDone> {
        self.would_drain(node, true)?;
        if self.evidence().supervisor().is_none() && !self.evidence().is_reachable(node) {
            return Err(NotDone::new("restart", format!("the agent of {node} does not report")));
        }
        let why = self
            .planner()
            .cannot_restart(node)
            .or_else(|| self.planner().redis().loses_by_restart(node));
        why.map_or(Ok(()), |why| Err(NotDone::new("restart", why)))
    }

    pub(crate) fn would_drain(&self, node: &NodeId, drain: bool) -> Result<(), NotDone> {
        if self.cluster.node(node).is_none() {
            return Err(Refusal::Undeclared { node: node.clone() }.into());
        }
        if !drain {
            return match self.durable.draining.get(node) {
                // Its share would not return when it recovers.
                Some(_)
                    if self.evidence().is_service()
                        && self.nodes[node].verdict != Verdict::Healthy =>
                {
                    Err(NotDone::new(
                        "health",
                        format!("{node} is not healthy yet: {}", self.nodes[node].why),
                    ))
                }
                Some(_) => Ok(()),
                None => Err(Refusal::NotDrained { node: node.clone() }.into()),
            };
        }
        if let Some(run) = &self.durable.run {
            return Err(Refusal::Runs { plan: run.digest.clone() }.into());
        }
        if self.evidence().is_service() {
            return self.planner().would_drain_share(node);
        }
        if self.evidence().shares_traffic() {
            return Err(Refusal::HasShare.into());
        }
        let Some(primary) = self.evidence().primary() else {
            return Err(Refusal::NoHolder.into());
        };
        if primary == *node {
            return Err(Refusal::Holds { node: primary }.into());
        }
        // The tool decides what it needs. A drain only keeps quorate's own plans away from the node.
        if self.evidence().supervisor().is_some() {
            return Ok(());
        }
        // A drained node that became primary anyway still counts.
        let gone = |n: &NodeId| n == node || self.durable.draining.contains_key(n) && *n != primary;
        let (version, voters) = self.evidence().voter_set();
        let left = self.evidence().fresh_reports().filter(|r| {
            let votes = r.vote.votes && r.vote.voters_version == version;
            votes && self.evidence().is_reachable(&r.member.node) && !gone(&r.member.node)
        });
        let left = left.count();
        let quorum = self.evidence().quorum();
        if left < quorum {
            return Err(Refusal::TooFewLeft { left, voters, needed: quorum }.into());
        }
        let report = self.evidence().fresh_reports().find(|r| r.member.node == primary);
        let Some((report, holding)) = report.and_then(|r| Some((r, r.holding.as_ref()?))) else {
            return Err(Refusal::HolderUnheard { node: primary.clone() }.into());
        };
        let confirms = |n: &NodeId| {
            let streams = |s: &StandbyFacts| s.node == *n && s.streams();
            report.resource.standbys.iter().any(streams) && !gone(n)
        };
        let confirming = holding.sync.members.iter().filter(|m| confirms(&m.node)).count();
        let left =
            self.cluster.voting_data_nodes().filter(|other| confirms(&other.node_id)).count();
        let falls_back = self.cluster.protection.allows_fallback_to(left);
        if confirming < holding.sync.k && !falls_back {
            return Err(Refusal::TooFewConfirm {
                node: node.clone(),
                left: confirming,
                needed: holding.sync.k,
            }
            .into());
        }
        Ok(())
    }
}

impl Requests<'_> {
    /// Handles an operator's request to drain a node, or to undrain it if `why` is `None`.
    pub(crate) fn drain(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        node: NodeId,
        why: Option<String>,
    ) {
        if let Err(refused) = self.admission().would_drain(&node, why.is_some()) {
            self.triggers.refusal = refused.why.into();
            return;
        }
        let (rule, what) = match &why {
            Some(why) => (rules::DRAINED, format!("drained {node}: {why}")),
            None => (rules::UNDRAINED, format!("undrained {node}")),
        };
        match why {
            Some(reason) => {
                let drained = Drained { by: who.to_owned(), at: self.wall, reason };
                self.durable.draining.insert(node.clone(), drained);
            }
            None => _ = self.durable.draining.remove(&node),
        }
        if self.evidence().is_service() {
            self.rollouts().direct_shares(format!("{who} {what}"));
        }
        let primary = self.evidence().primary();
        let other = |c: &Candidate| c.eligible && !self.durable.draining.contains_key(&c.node);
        let alone = self.evidence().supervisor().is_none()
            && !self.ranking().candidates(primary.as_ref()).iter().any(other);
        let warns = if rule == rules::DRAINED && alone {
            "; no other node could be promoted while it is down"
        } else {
            ""
        };
        let moved = self.routing().addresses_on(&node).filter(|_| rule == rules::DRAINED);
        let moved = String::from_iter(moved.map(|address| {
            format!("; the clients of {address} are disconnected when their transactions end, or after 15 s, \
                     so stop the host only when `quorate status` shows that address on another node")
        }));
        let text = format!("{who}: {what}{warns}{moved}");
        let data = EventFacts::NodeRequest { node: node.clone() }.added_to(serde_json::Value::Null);
        self.evidence().note(decision, rule, who, node.as_str(), text, data);
    }

    /// Handles an operator's request to restart a standby's server.
    pub(crate) fn restart(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        node: NodeId,
        reason: &str,
    ) {
        if let Err(refused) = self.admission().would_restart(&node) {
            self.triggers.refusal = refused.why.into();
            return;
        }
        let text = format!("{who} requested a restart of the server on {node}: {reason}");
        let data = EventFacts::NodeRequest { node: node.clone() }.added_to(serde_json::Value::Null);
        self.evidence().note(decision, rules::RESTARTED, who, "command", text, data);
        let cluster = &self.cluster.cluster_id;
        let epoch = self.durable.epoch;
        let id = format!("{cluster}/{epoch}/restart/{}", self.now.0);
        decision.command(node, Command { id, instruction: Instruction::Restart });
    }
}
