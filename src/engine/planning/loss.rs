//! The data-loss assessment before a role change, from the reports of the voters that could grant
//! now. The candidate repeats the same computation with the actual grants.

use quorate_lease::{EpochSync, LossCalculation, Testimony};
use quorate_model::loss::LossAssessment;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::{Candidate, PlanKind};
use quorate_model::state::Verdict;
use quorate_model::wording::{Basis, Excluded};
use quorate_model::{Member, NodeId, SyncStage, VoterSet};

use super::candidates;
use crate::evidence::detector::Silence;
use crate::evidence::node::NodeEvidence;
use crate::handlers::Ranking;

impl Ranking<'_> {
    /// The expected data loss. The candidate computes it again from the grants, and refuses to
    /// promote beyond the limit.
    pub(crate) fn expected_loss(
        &self,
        from: &Member,
        to: &Member,
        kind: PlanKind,
    ) -> LossAssessment {
        if kind.is_planned() && !self.evidence().database().durable_writes {
            if self.redis().hung_redis(&from.node).is_some() {
                return Basis::NoFinalOffset.unknown();
            }
            let basis = Basis::HandsOver { from: from.node.clone(), to: to.node.clone() };
            return basis.proves(vec![from.node.clone()], &[]);
        }
        if kind.is_planned() {
            let basis = Basis::StopsFirst { from: from.node.clone(), to: to.node.clone() };
            return basis.proves(vec![from.node.clone()], &[Excluded::Unlogged]);
        }
        self.loss_without(None, from, to)
    }

    /// The expected data loss if the WAL position of `gone` is no longer available.
    fn loss_without(&self, gone: Option<&Member>, from: &Member, to: &Member) -> LossAssessment {
        if let Some(unknown) = self.found_unknown() {
            return unknown;
        }
        let source = self.nodes.get(&from.node).and_then(|m| m.report.as_ref());
        let cancelled = source.and_then(|r| r.resource.unsynchronised_sessions);
        // While the primary writes, its report and a standby's are of different moments.
        let has_failed = source.is_none_or(|report| report.holding.is_none())
            || self.nodes[&from.node].verdict == Verdict::Failed;
        let reports = self.nodes.values().filter_map(|node| node.report.as_ref());
        let written = reports
            .filter(|report| report.data_fault.is_none())
            .map(|report| report.resource.position);
        match self.assessment_of(to, gone, &[]) {
            Some(assessment) if has_failed => assessment.counting(cancelled).loss_knowing(written),
            Some(assessment) => assessment.counting(cancelled).loss(),
            None => Basis::NoVoterSeen.unknown(),
        }
    }

    /// The data loss of a failover to the best candidate now. `gone`: the primary's WAL position is
    /// unavailable. Otherwise it counts if its server is a standby, as with a winner that is still
    /// fetching WAL or a former primary.
    pub(crate) fn loss_of_failure(
        &self,
        gone: bool,
        from: &Member,
        table: &[Candidate],
    ) -> LossAssessment {
        let reported = |c: &Candidate| Some(&self.nodes.get(&c.node)?.report.as_ref()?.member);
        let best = table.iter().find(|c| c.rank == 1);
        match best.and_then(reported).or_else(|| table.iter().find_map(reported)) {
            Some(to) => self.loss_without(gone.then_some(from), from, to),
            None => Basis::NoDataSeen.unknown(),
        }
    }

    /// The data loss of a failover to `to` if the hosts of these nodes were lost now.
    pub(crate) fn loss_without_nodes(&self, lost: &[NodeId], to: &Member) -> LossAssessment {
        let assessment = self.assessment_of(to, None, lost);
        self.found_unknown()
            .or(assessment.map(|assessment| assessment.loss()))
            .unwrap_or_else(|| Basis::NoVoterSeen.unknown())
    }

    /// What a partition from running voters costs a candidate: its majority, and its proof of zero loss.
    pub(super) fn partition_costs(&self, candidate: &NodeReport) -> (bool, bool) {
        let votes = |node: &&NodeId| {
            self.evidence().report(node).is_some_and(|report| report.vote.votes)
                && self.evidence().is_reachable(node)
        };
        let unreached = candidate.unreached().filter(votes).count();
        if unreached == 0 || self.evidence().shares_traffic() {
            return (false, false);
        }
        let is_proved = self.loss_without_nodes(&[], &candidate.member).within(0);
        (
            self.evidence().reachable_voters().saturating_sub(unreached)
                <= candidate.vote.voters / 2,
            self.evidence().database().fetches && !is_proved,
        )
    }

    fn assessment_of(
        &self,
        candidate: &Member,
        gone: Option<&Member>,
        lost: &[NodeId],
    ) -> Option<LossCalculation> {
        let (version, _) = self.evidence().voter_set();
        let reports = || self.nodes.values().filter_map(|m| m.report.as_ref());
        let set = reports().map(|r| &r.vote).find(|v| v.voters_version == version)?;
        let voters = VoterSet { version, members: set.members.iter().cloned().collect() };
        let has_data = reports()
            .find(|r| r.member == *candidate)
            .is_some_and(|r| r.data.system.is_some() && r.data_fault.is_none());
        // Epoch history stays true, so stale reports count too.
        let known = reports().flat_map(|r| r.vote.history.clone()).chain(self.last_known());
        let mut assessment =
            LossCalculation::forecast(voters, candidate.clone(), has_data, known.collect())
                .of_database(self.evidence().database());
        // The plane may reach voters whose grants and WAL the candidate cannot get.
        let unreached: Vec<_> = self
            .evidence()
            .report(&candidate.node)
            .into_iter()
            .flat_map(NodeReport::unreached)
            .collect();
        for report in self.nodes.values().filter(|m| self.could_grant(m, version)) {
            let Some(report) = report.report.as_ref() else { continue };
            let node = &report.member.node;
            let is_missing = self.withholds(node) || unreached.contains(&node);
            if lost.contains(node) || report.member != *candidate && is_missing {
                continue;
            }
            let mut message = testimony(report);
            message.position = message.position.filter(|_| gone != Some(&report.member));
            assessment.receive(report.member.clone(), message);
        }
        Some(assessment)
    }

    /// Whether `candidate` could fetch WAL from `source` after an election now.
    pub(super) fn can_fetch(&self, candidate: &NodeReport, source: &NodeReport) -> bool {
        let node = &source.member.node;
        self.could_grant(&self.nodes[node], self.evidence().voter_set().0)
            && testimony(source).position.is_some()
            && !self.withholds(node)
            && candidate.unreached().all(|unreached| unreached != node)
    }

    /// The last primary's epoch, as this plane knows it.
    fn last_known(&self) -> Option<EpochSync> {
        Some(EpochSync {
            epoch: self.durable.epoch,
            holder: self.durable.holder.clone()?,
            sync: self.last_primary.sync.clone().map(SyncStage::from).unwrap_or_default(),
            won: true,
            promoted: false,
            durability_warning: self.last_primary.warning.clone(),
        })
    }

    /// Whether the node is reachable and votes in that voter set. The primary's agent may outlive
    /// its server; it then has a vote but no WAL position.
    fn could_grant(&self, evidence: &NodeEvidence, version: u64) -> bool {
        let reported = evidence.age(self.now).is_some_and(|age| age <= candidates::FRESH)
            && evidence.detector.silence(self.now) <= Silence::None;
        let votes = |r: &NodeReport| r.vote.votes && r.vote.voters_version == version;
        reported && evidence.report.as_ref().is_some_and(votes)
    }
}

/// What the node would send with its grant.
fn testimony(report: &NodeReport) -> Testimony {
    let state = &report.resource.state;
    let certain = *state == ResourceState::Standby
        && report.data_fault.is_none()
        && !report.resource.unsynced;
    Testimony {
        position: certain.then_some(report.resource.position).filter(|p| p.timeline > 0),
        history: report.vote.history.clone(),
        released: report.vote.releases.clone(),
        unproved_timeline: report.vote.unproved_timeline,
        history_signed: report.vote.history_signed,
        taken: report.vote.taken,
        renewal: report.vote.renewal.clone(),
        restarted: report.resource.restarted,
        not_writable: matches!(
            state,
            ResourceState::Standby | ResourceState::Stopped(_) | ResourceState::None
        ),
    }
}
