//! Stops retries that cannot succeed.
//!
//! A candidate that won the votes of all reachable voters, and then refused to promote because of
//! data loss or insufficient fencing, would do so again. Each attempt uses up an epoch. After a few
//! such refusals the candidate is ineligible until the evidence changes or an operator accepts an
//! unknown data loss.

use std::collections::BTreeMap;

use quorate_model::loss::LossAssessment;
use quorate_model::observation::ArmedStage;
use quorate_model::plan::Check;
use quorate_model::wording::Finding;
use quorate_model::{NodeId, Span, Timestamp};
use serde::{Deserialize, Serialize};

use super::candidates;
use crate::Run;
use crate::handlers::{Ranking, Runner};

/// The number of refusals on the same evidence after which retries stop.
const EQUAL_MAX: u32 = 3;
/// For this long, a reachable voter that withheld its grant is left out of the data-loss
/// assessment.
const WITHHELD_FOR: Span = Span::secs(30);

/// Refusals on the same evidence.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Stalemate {
    /// The evidence at the time of the refusals.
    evidence: Vec<String>,
    /// How often each candidate refused, and why.
    refusals: BTreeMap<NodeId, (u32, String)>,
    /// Why the data loss is unknown, according to a candidate that refused `EQUAL_MAX` times. It
    /// may have the reason from a voter that the plane cannot reach.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unknown: Option<String>,
}

impl Ranking<'_> {
    /// The facts that the data-loss assessment and fencing depend on, without those that an attempt
    /// itself changes. The strings are journaled and compared, never shown.
    fn vote_evidence(&self) -> Vec<String> {
        let reach = |age: Option<Span>| age.is_some_and(|age| age <= candidates::FRESH);
        let of = |(node, node_evidence): (&NodeId, &crate::evidence::node::NodeEvidence)| {
            let reported =
                !node_evidence.verdict.is_suspect_or_failed() && reach(node_evidence.age(self.now));
            let Some(report) = node_evidence.report.as_ref().filter(|_| reported) else {
                return format!("{node}: not in reach");
            };
            let peers: Vec<&str> = report
                .peers
                .iter()
                .filter(|p| reach(p.silence()))
                .map(|p| p.node.as_str())
                .collect();
            format!(
                "{:?} {} line {} {:?} {} {} {} {} voters {} {} sees {}",
                report.member,
                report.resource.state.word(),
                report.resource.position.timeline,
                report.data_fault,
                report.vote.unplaced,
                report.resource.unsynced,
                report.vote.unproved_timeline,
                report.vote.history_signed,
                report.vote.voters_version,
                report.vote.votes,
                peers.join(" ")
            )
        };
        let mut evidence: Vec<String> = self.nodes.iter().map(of).collect();
        evidence.push(format!("acknowledged {}", self.durable.acknowledged.0));
        evidence
    }

    /// The unknown data loss that a candidate found, as long as the evidence is unchanged.
    pub(crate) fn found_unknown(&self) -> Option<LossAssessment> {
        let why = self.attempts.stalemate.unknown.as_ref()?;
        let stands = self.vote_evidence() == self.attempts.stalemate.evidence;
        stands.then(|| LossAssessment::unknown(why.clone()))
    }

    /// Whether the voter recently withheld its grant several times in a row.
    pub(crate) fn withholds(&self, node: &NodeId) -> bool {
        let lately = |at: Timestamp| self.now.since(at) < WITHHELD_FOR;
        self.attempts
            .withheld
            .get(node)
            .is_some_and(|(count, at)| *count >= EQUAL_MAX && lately(*at))
    }

    /// Fails if the candidate has refused too often on the current evidence.
    pub(crate) fn refusals_check(&self, node: &NodeId) -> Option<Check> {
        let (count, why) = self.attempts.stalemate.refusals.get(node)?;
        let again = *count < EQUAL_MAX || self.vote_evidence() != self.attempts.stalemate.evidence;
        Some(
            Finding::Refusals { times: *count, limit: EQUAL_MAX, reported: why.clone() }
                .check(again),
        )
    }
}

impl Runner<'_> {
    /// Counts a refusal if the run ended because its candidate abandoned the promotion.
    pub(crate) fn note_refusal(&mut self, run: &Run) {
        let to = &run.plan.to.node;
        let armed = self.nodes.get(to).and_then(|m| m.report.as_ref()?.armed.clone());
        let Some(armed) =
            armed.filter(|a| a.plan == run.digest && a.stage == ArmedStage::Abandoned)
        else {
            return;
        };
        if armed.loss.is_none() {
            return;
        }
        // One more grant could have changed the result. A reachable voter that repeatedly withholds
        // it is left out for a while, and then counted on again.
        let withheld = |(node, node_evidence): (&NodeId, &crate::evidence::node::NodeEvidence)| {
            let votes = node_evidence.report.as_ref().is_some_and(|r| r.vote.votes);
            let reported = node_evidence.age(self.now).is_some_and(|age| age <= candidates::FRESH);
            (votes && reported && !armed.granted.contains(node)).then(|| node.clone())
        };
        let missing: Vec<NodeId> = self.nodes.iter().filter_map(withheld).collect();
        self.attempts.withheld.retain(|node, _| missing.contains(node));
        for node in &missing {
            let (count, at) = self.attempts.withheld.entry(node.clone()).or_insert((0, self.now));
            let in_a_row = self.now.since(*at) < WITHHELD_FOR;
            (*count, *at) = (if in_a_row { *count + 1 } else { 1 }, self.now);
        }
        if !missing.is_empty() {
            return;
        }
        let evidence = self.ranking().vote_evidence();
        if evidence != self.attempts.stalemate.evidence {
            self.attempts.stalemate = Stalemate { evidence, ..Stalemate::default() };
        }
        let known = self.attempts.stalemate.refusals.entry(to.clone()).or_default();
        *known = (known.0 + 1, armed.why);
        if let (EQUAL_MAX.., Some(LossAssessment::Unknown { why, .. })) = (known.0, armed.loss) {
            self.attempts.stalemate.unknown = Some(why);
        }
    }
}
