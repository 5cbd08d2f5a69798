//! Verification of the current traffic shares.

use quorate_model::command::{Command, Instruction};
use quorate_model::observation::{NodeReport, WriteProof};
use quorate_model::share::Shares;
use quorate_model::wording::{Part, Proof};
use quorate_model::{NodeId, rules};

use crate::decision::DecisionBuilder;
use crate::execution::verification::RECENT;
use crate::handlers::{Requests, Verifier};

impl<'a> Verifier<'a> {
    /// The agents that have stored these shares.
    pub(crate) fn agents_with_shares(self, shares: &Shares) -> impl Iterator<Item = &'a NodeId> {
        let keeps = |r: &NodeReport| r.shares.as_ref() == Some(shares);
        self.nodes.iter().filter(move |(_, m)| m.report.as_ref().is_some_and(keeps)).map(|(n, _)| n)
    }

    /// Verifies the current shares.
    pub(crate) fn verify_shares(&self) -> Vec<Part> {
        let shares = self.sharing().shares();
        let serving: Vec<&NodeId> =
            shares.of.iter().filter(|(_, units)| **units > 0).map(|(n, _)| n).collect();
        let accepting: Vec<&NodeReport> =
            serving.iter().filter_map(|n| self.sharing().accepts(n)).collect();
        let demand = self.sharing().demand();
        let carried = accepting.iter().map(|r| self.sharing().units(&r.member.node)).sum::<u64>();
        let proved = accepting
            .iter()
            .filter(|r| {
                let asked = |p: &WriteProof| p.asked == self.attempts.verify_asked;
                r.resource.proof.as_ref().is_some_and(|p| p.epoch >= shares.epoch && asked(p))
            })
            .count();
        let of = serving.len();
        let as_declared = self.sharing().is_as_declared();
        let mut parts = self.served(&shares);
        parts.extend([
            Proof::Carried { units: carried, of: demand }.part(carried >= demand),
            Proof::Shares { as_declared }.part(as_declared),
        ]);
        let written = if self.evidence().is_service() {
            Proof::Checked { count: proved, of }
        } else {
            parts.push(Proof::Settled { by: self.cluster.conflicts }.part(true));
            Proof::WrittenOn { count: proved, of }
        };
        parts.push(written.part(proved == of && of > 0));
        parts
    }

    /// Verifies that a quorum has these shares, and that their nodes are reachable and accept
    /// writes.
    pub(crate) fn served(&self, shares: &Shares) -> Vec<Part> {
        let serving = || shares.of.iter().filter(|(_, units)| **units > 0).map(|(node, _)| node);
        let (count, of) =
            (serving().filter_map(|n| self.sharing().accepts(n)).count(), serving().count());
        let keep = self.agents_with_shares(shares).count();
        let needed = self.evidence().quorum();
        let age = serving().filter_map(|n| self.nodes.get(n)?.age(self.now)).max();
        vec![
            Proof::Accepting { count, of }.part(count == of),
            Proof::Kept { count: keep, epoch: shares.epoch, needed }.part(keep >= needed),
            Proof::Oldest { age }.part(age.is_some_and(|age| age < RECENT)),
        ]
    }
}

impl Requests<'_> {
    /// Handles an operator's request for a test write on every serving node.
    pub(crate) fn verify_everywhere(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        reason: &str,
    ) {
        let shares = self.sharing().shares();
        let serving: Vec<NodeId> =
            shares.of.keys().filter(|n| self.sharing().accepts(n).is_some()).cloned().collect();
        let names: Vec<&str> = serving.iter().map(NodeId::as_str).collect();
        let text = format!("{who} requested test writes on {}: {reason}", names.join(", "));
        self.evidence().note(
            decision,
            rules::VERIFY_ASKED,
            who,
            "command",
            text,
            serde_json::Value::Null,
        );
        let id =
            format!("{}/{}/verify/{}", self.cluster.cluster_id, self.durable.epoch, self.now.0);
        self.attempts.verify_asked.clone_from(&id);
        for node in serving {
            decision.command(node, Command { id: id.clone(), instruction: Instruction::Prove });
        }
    }
}
