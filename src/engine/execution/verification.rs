//! Verification of a finished run or of the current state, and its confidence score.

use quorate_model::Span;
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::loss::LossAssessment;
use quorate_model::observation::{Checkpoint, NodeReport, ResourceState, WriteProof};
use quorate_model::plan::{PlanKind, StepKind};
use quorate_model::topology::Strategy;
use quorate_model::wording::{Part, PartName, Proof, is_proved, slot_problem};

use super::run::step_id;
use crate::handlers::{Evidence, Verifier};
use crate::{Engine, Run};

/// The oldest report that a verification accepts.
pub(crate) const RECENT: Span = Span::secs(1);

/// The sum of the weights of the parts that passed, 0 to 100. The test write weighs most, and a
/// part that was not checked, or is unknown, counts as failed. A failed route or Redis leaves
/// applications without writes, and halves the sum.
pub fn confidence(parts: &[Part]) -> u64 {
    let weight = |name: &PartName| match name {
        PartName::Write => 30,
        PartName::Consistency | PartName::Quorum => 20,
        PartName::Loss | PartName::Capacity => 15,
        PartName::Freshness => 10,
        PartName::Policy => 5,
        PartName::Conflicts
        | PartName::Redis
        | PartName::Route
        | PartName::Slots
        | PartName::Unlogged
        | PartName::Other(_) => 0,
    };
    let passed = parts.iter().filter(|part| is_proved(part) == Some(true));
    let sum: u64 = passed.map(|(name, ..)| weight(name)).sum();
    let sum = sum.saturating_sub(if slot_problem(parts).is_some() { 15 } else { 0 });
    let is_outage =
        |(name, held, _): &Part| !held && matches!(name, PartName::Route | PartName::Redis);
    if parts.iter().any(is_outage) { sum / 2 } else { sum }
}

impl Engine {
    /// Verifies the current state as at the end of a run, including the test write if one was
    /// requested. Returns the parts and the confidence.
    pub fn verify(&self) -> (Vec<Part>, u64) {
        let parts = match self.supervisor() {
            Some(tool) => self.planner().verify_supervised(tool),
            None if self.evidence().shares_traffic() => self.verifier().verify_shares(),
            None => self.verifier().verify_role(),
        };
        let confidence = confidence(&parts);
        (parts, confidence)
    }
}

impl Verifier<'_> {
    /// Verifies the end of a run from the new primary's report.
    pub(crate) fn proof(&self, run: &Run, report: &NodeReport) -> Vec<Part> {
        let age = self.nodes[&run.plan.to.node].age(self.now).unwrap_or(Span::ZERO);
        let timeline = u64::from(report.resource.position.timeline);
        let won = self.evidence().armed(run).and_then(|a| a.epoch);
        let its_line = won.is_some_and(|epoch| epoch.0 == timeline);
        // An accepted loss stays unknown, but does not fail the run.
        let is_accepted = |loss: &LossAssessment| {
            let is_signed = run.plan.accept_unknown_loss;
            is_signed && matches!(loss, LossAssessment::Unknown { .. })
                || self.evidence().policy_accepts(loss)
        };
        // The routes have their own time limits.
        let routing = run
            .steps
            .iter()
            .find(|s| s.kind == StepKind::Route)
            .and_then(|s| s.took)
            .unwrap_or_default();
        let mut parts = vec![
            Proof::Won { epoch: won.unwrap_or_default(), timeline }.part(its_line),
            self.quorum_part(report),
            Proof::Age { age }.part(age < RECENT),
            self.in_time(Span(self.now.since(run.since).0.saturating_sub(routing.0))),
            match self.evidence().armed(run).and_then(|a| a.loss.as_ref()) {
                // Redis is promoted beside PostgreSQL only if its own loss was accepted.
                Some(loss) => Proof::Lost {
                    loss: self
                        .redis()
                        .losses(run, Some(loss))
                        .map_or(loss.clone(), |each| each.overall()),
                }
                .part(loss.within(run.plan.max_loss_bytes) || is_accepted(loss)),
                None => Proof::NoAssessment.part(false),
            },
        ];
        parts.extend(self.proof_of(run, report).map(|written| written.part(true)));
        parts.extend(
            report
                .resource
                .companion
                .as_ref()
                .and_then(|redis| self.redis().redis_part(run, redis)),
        );
        parts
    }

    pub(crate) fn verify_role(&self) -> Vec<Part> {
        let evidence = self.evidence().primary().and_then(|p| self.nodes.get(&p));
        let report = evidence.and_then(|m| m.report.as_ref().zip(m.age(self.now)));
        let Some((report, age)) = report.filter(|(r, _)| r.holding.is_some()) else {
            return vec![Proof::NoHolder.part(false)];
        };
        let epoch = self.durable.epoch;
        let timeline = u64::from(report.resource.position.timeline);
        let writes = report.resource.state == ResourceState::Primary;
        let unrouted = self.routing().route_warning(&report.member.node);
        let mut parts = vec![
            // An epoch bump does not change the timeline.
            Proof::Held { epoch, timeline }.part(writes && timeline <= epoch.0),
            self.quorum_part(report),
            Proof::Age { age }.part(age < RECENT),
            self.within_policy(),
            self.loss_part(report),
            self.test_write_part(report),
        ];
        parts.extend(
            unrouted.map(|route| Proof::Unrouted { reported: route.message().into() }.part(false)),
        );
        let outage = self.redis().redis_outage(&report.member.node);
        parts.extend(outage.map(|why| Proof::RedisReadOnly { why: why.into() }.part(false)));
        parts
    }

    fn quorum_part(&self, report: &NodeReport) -> Part {
        let count = report.holding.as_ref().map_or(0, |h| h.promised_by.len());
        let needed = self.evidence().quorum();
        Proof::Promised { count, needed }.part(count >= needed)
    }

    pub(crate) fn in_time(&self, took: Span) -> Part {
        let most = self.policy.max_failover_time;
        Proof::Acted { took, most }.part(took <= most)
    }

    fn within_policy(&self) -> Part {
        let mut failing = vec![];
        if let Some(holder) = &self.durable.holder {
            let is_automatic = self.policy.strategy != Strategy::Manual;
            failing = self.limits().constraints(holder, PlanKind::Failover, is_automatic);
            failing
                .extend(self.cluster.node(&holder.node).and_then(|n| self.limits().residency(n).0));
            failing.retain(|check| !check.passed);
        }
        let held = failing.is_empty();
        Proof::Constraints { failing }.part(held)
    }

    fn loss_part(&self, report: &NodeReport) -> Part {
        if let Some(message) =
            report.holding.as_ref().and_then(|h| h.durability_warning.why.clone())
        {
            return Proof::WithWarning { reported: message.into() }.part(false);
        }
        let last = self.durable.last_run.as_ref();
        let Some((loss, plan)) = last.and_then(|r| Some((r.rpo.clone()?, r.plan.clone()))) else {
            return Proof::NoMove.part(true);
        };
        // Redis is promoted beside PostgreSQL only if its own loss was accepted.
        let limited = last.and_then(|run| run.losses.as_ref()).map_or(&loss, |each| &each.postgres);
        // Discarding commits is what a restore was approved for.
        let is_restore = last.is_some_and(|run| run.body.restore.is_some());
        let held = is_restore
            || limited.within(self.policy.max_loss_bytes)
            || self.evidence().policy_accepts(limited);
        Proof::LostBefore { loss, plan }.part(held)
    }

    fn test_write_part(&self, report: &NodeReport) -> Part {
        let asked = &self.attempts.verify_asked;
        let counts = |p: &&WriteProof| p.asked == *asked || planted(Bug::AnyProof);
        match (report.resource.proof.as_ref().filter(counts), &report.resource.unproved) {
            _ if asked.is_empty() => Proof::NotAsked.part(false),
            (Some(proof), _) => {
                real(report, Proof::Written { took: proof.took, at: Some(proof.at) }).part(true)
            }
            (_, Some(refused)) if refused.asked == *asked => {
                Proof::WriteRefused { at: refused.at, reported: refused.why.clone() }.part(false)
            }
            _ => Proof::NotBack.part(false),
        }
    }

    /// The result of this run's test write. A write requested by another run does not count.
    pub(crate) fn proof_of(&self, run: &Run, report: &NodeReport) -> Option<Proof> {
        let proof = report.resource.proof.as_ref();
        let keeps_epoch =
            run.plan.from.as_ref() == Some(&run.plan.to) && run.plan.kind.is_planned();
        let proof = proof.filter(|p| {
            (keeps_epoch || p.epoch > run.plan.epoch) && self.evidence().asked_by(run, p)
        })?;
        Some(real(report, Proof::Written { took: proof.took, at: None }))
    }
}

impl Evidence<'_> {
    pub(crate) fn asked_by(&self, run: &Run, proof: &WriteProof) -> bool {
        Checkpoint::step_of(&proof.asked) == step_id(run, StepKind::Verify)
    }
}

/// A simulated database holds no data, so its test write is labelled as simulated.
fn real(report: &NodeReport, written: Proof) -> Proof {
    if report.resource.is_simulated() { Proof::Simulated } else { written }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_loss_or_a_failed_route_lowers_the_confidence() {
        use quorate_model::wording::mark;
        let written = Proof::Written { took: Span::ZERO, at: None }.part(true);
        let unknown = Proof::Lost { loss: LossAssessment::unknown(String::new()) }.part(true);
        let unrouted = Proof::Unrouted { reported: String::new() }.part(false);
        assert_eq!([&written, &unknown, &unrouted].map(mark), ["✓", "?", "✗"]);
        assert_eq!(confidence(&[written.clone(), unknown]), 30);
        assert_eq!(confidence(&[written, unrouted]), 15);
    }
}
