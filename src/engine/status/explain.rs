//! The answer to `quorate why`, built from the same checks that the engine decides by.

use quorate_model::NodeId;
use quorate_model::outlook::Answer;
use quorate_model::plan::Candidate;
use quorate_model::state::{ClusterState, Phase, Verdict};
use quorate_model::topology::Strategy;
use quorate_model::view::{Explanation, StepState};

use crate::Engine;
use crate::handlers::Status;

impl Engine {
    /// Explains the current state. The caller adds recent audit records from the store.
    pub fn explain(&self) -> Explanation {
        let view = self.view();
        let holder = self.durable.holder.as_ref();
        let (constraints, candidates) =
            (view.outlook.constraints.clone(), view.outlook.candidates.clone());
        let failing = |c: &&Candidate| c.failing().count();
        let nearest = candidates
            .iter()
            .filter(|c| !c.eligible)
            .min_by_key(failing)
            .filter(|_| candidates.iter().all(|c| !c.eligible));
        Explanation {
            cluster: self.cluster.cluster_id.clone(),
            made: self.wall,
            answer: view.outlook.answer.clone(),
            state: view.state,
            why: view.why.to_string(),
            reason: view.reason.clone(),
            phase: view.phase.clone(),
            nodes: view.nodes.clone(),
            nearest: nearest.map(|c| c.node.clone()),
            loss: holder.filter(|_| self.supervisor().is_none()).map(|h| {
                let failed = self.nodes.get(&h.node).is_some_and(|m| m.verdict == Verdict::Failed);
                self.ranking().loss_of_failure(!failed, h, &candidates)
            }),
            constraints,
            candidates,
            recent: vec![],
        }
    }
}

impl Status<'_> {
    /// Whether the former primary could resume without help: it is reachable, was not reinstalled,
    /// and has its data.
    fn can_resume_unaided(&self, last: &NodeId) -> bool {
        let report = self.nodes.get(last).and_then(|evidence| evidence.report.as_ref());
        self.evidence().has_fresh_report(last)
            && report.is_some_and(|r| {
                self.durable.holder.as_ref() == Some(&r.member)
                    && r.data_fault.is_none()
                    && !crate::planning::candidates::is_empty(&r.resource.state)
            })
    }

    pub(crate) fn answer(&self, failed: bool, candidates: &[Candidate]) -> Answer {
        let Some(primary) = self.evidence().subject() else { return Answer::NeverHeld };
        if let Some(run) = &self.durable.run {
            let step = run.steps.iter().find(|s| s.state != StepState::Done);
            return Answer::Runs {
                plan: run.digest.clone(),
                step: step.map(|s| (s.kind, s.node.clone(), s.found.clone())),
            };
        }
        if let Some(pending) = &self.durable.pending {
            let what = crate::planning::plans::summary(&pending.plan);
            return Answer::Waits { plan: pending.digest.clone(), what };
        }
        let evidence = &self.nodes[&primary];
        let ready = candidates.iter().filter(|c| c.eligible).count();
        match (self.durable.phase, evidence.verdict) {
            (_, _)
                if self.evidence().is_stuck()
                    || failed && self.evidence().reachable_voters() < self.evidence().quorum() =>
            {
                let waits =
                    self.can_resume_unaided(&primary) && self.policy.strategy != Strategy::Manual;
                Answer::NobodyMay { last: primary, count: self.evidence().count(), waits }
            }
            (_, _) if failed && !self.triggers.refusal.is_empty() => {
                Answer::Refused { primary, why: self.triggers.refusal.clone() }
            }
            (_, Verdict::Failed) => Answer::Failed { why: evidence.why.to_string(), primary },
            (_, Verdict::Suspect) => Answer::Suspect { why: evidence.why.to_string(), primary },
            (_, Verdict::Unknown) => Answer::NotSeen { primary },
            (Phase::Steady | Phase::Stabilising, _) if self.evidence().shares_traffic() => {
                Answer::Shared { pattern: self.cluster.pattern, why: self.state_why.to_string() }
            }
            // A healthy primary does not explain a degraded cluster, for example one whose commits
            // wait.
            (Phase::Steady | Phase::Stabilising, _) if *self.state >= ClusterState::Degraded => {
                Answer::NotWell { primary, why: self.state_why.to_string(), ready }
            }
            (Phase::Steady | Phase::Stabilising, verdict) => {
                Answer::Well { primary, verdict, ready }
            }
            (phase, _)
                if self.triggers.refusal.is_empty() && *self.state >= ClusterState::Degraded =>
            {
                Answer::Passes { phase, why: self.state_why.to_string() }
            }
            (phase, _) => Answer::Passes { phase, why: self.triggers.refusal.clone() },
        }
    }
}
