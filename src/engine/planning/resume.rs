//! Checks whether the former primary can resume. It flushed its own WAL before acknowledging any
//! commit, so it loses nothing unless another node may have won an epoch since.

use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::{Candidate, Check};
use quorate_model::wording::Finding;
use quorate_model::{Member, NodeId};

use super::candidates::{FRESH, freshness_check, supervisor_check, votes_check};
use crate::evidence::disk_space;
use crate::handlers::{Evidence, Ranking};

impl<'a> Evidence<'a> {
    /// Whether the node's last report is fresh.
    pub(crate) fn has_fresh_report(&self, node: &NodeId) -> bool {
        self.nodes.get(node).and_then(|m| m.age(self.now)).is_some_and(|age| age <= FRESH)
    }

    /// All fresh reports.
    pub(crate) fn fresh_reports(self) -> impl Iterator<Item = &'a NodeReport> {
        self.nodes
            .values()
            .filter(move |m| m.age(self.now).is_some_and(|age| age <= FRESH))
            .filter_map(|m| m.report.as_ref())
    }
}

impl Ranking<'_> {
    /// The candidates for a resume: the former primary with its own checks, then the others.
    pub(crate) fn resume_table(&self, from: &Member) -> Vec<Candidate> {
        let checks = self.resume_checks(from);
        let eligible = checks.iter().all(|c| c.passed);
        let rank = u32::from(eligible);
        let mut table = vec![Candidate { node: from.node.clone(), eligible, rank, checks }];
        table.extend(self.candidates(Some(&from.node)).into_iter().map(|mut other| {
            other.rank += u32::from(other.eligible) * rank;
            other
        }));
        table
    }

    /// The checks for the former primary to resume now.
    pub(crate) fn resume_checks(&self, from: &Member) -> Vec<Check> {
        let evidence = &self.nodes[&from.node];
        let age = evidence.age(self.now);
        let holder = self.evidence().fresh_reports().find(|r| r.holding.is_some());
        let node = holder.map(|r| r.member.node.clone());
        let mut checks =
            vec![Finding::Holder { node }.check(holder.is_none()), freshness_check(age)];
        checks.push(self.limits().promotion_check(&from.node));
        checks.extend(self.cluster.node(&from.node).and_then(|n| self.limits().residency(n).0));
        let Some(report) = evidence.report.as_ref() else { return checks };
        let same = report.member == *from;
        let (state, fault) = (report.resource.state.clone(), report.data_fault.clone());
        let is_upgrading = report.vote.upgrade.as_ref().is_some_and(|own| own.is_open());
        let here =
            report.data.system.is_some() && !is_upgrading && state != ResourceState::Rebuilding;
        let answers = !matches!(state, ResourceState::Hung | ResourceState::Unknown);
        let measured = [
            Finding::Installation { same }.check(same),
            Finding::OwnData { here, fault }.check(here && report.data_fault.is_none()),
            Finding::OwnDatabase { state }.check(answers),
            votes_check(report),
            disk_space::check(report, self.policy.constraints.disk_free_min),
        ];
        checks.extend(measured.map(|check| check.reported(age)));
        checks.extend(supervisor_check(report));
        // After a restart it may have older data than a standby, and would overwrite that one's.
        if !self.evidence().database().durable_writes {
            let own = report.resource.position;
            let others = self.furthest(Some(&from.node));
            let ahead = others.filter(|others| *others > own);
            let lag = ahead.map_or(0, |others| others.lsn.bytes_since(own.lsn).max(1));
            checks.push(Finding::Lag { lag: Some(lag), most: 0 }.check(lag == 0));
        }
        checks
    }
}
