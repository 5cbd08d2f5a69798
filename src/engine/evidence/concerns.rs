//! What the engine knows about a cluster's health beyond its view, because it takes the checks of a failover.

use quorate_model::finding::{Code, Concern};
use quorate_model::observation::{Certificate, DiskSpace, ResourceState};
use quorate_model::reason::Problem;
use quorate_model::state::ClusterState;

use crate::Engine;

impl Engine {
    /// Every such problem. The engine's own state names only the first.
    pub fn concerns(&self) -> Vec<Concern> {
        // Each of them degrades that state.
        if self.state == ClusterState::Healthy {
            return vec![];
        }
        if let Some(tool) = self.supervisor() {
            let warnings =
                self.planner().observation().map_or(vec![], |seen| seen.warnings.clone());
            return warnings
                .iter()
                .map(|text| {
                    Code::SupervisorWarning.concern(tool.name(), Problem::Reported(text.into()))
                })
                .collect();
        }
        let health = self.health();
        if self.evidence().shares_traffic() {
            let concern = |problem: Problem| match problem {
                Problem::Node { .. } => None,
                Problem::Load { .. } => Some(Code::LoadShed.concern("cluster", problem)),
                _ => Some(Code::SharesWrong.concern("cluster", problem)),
            };
            return health.sharing_problems().into_iter().flatten().filter_map(concern).collect();
        }
        let holder = self.evidence().fresh_reports().find(|report| report.holding.is_some());
        let Some((report, primary)) = holder.map(|report| (report, &report.member.node)) else {
            return vec![];
        };
        let state = |reason| Problem::State(Box::new(reason));
        let reduced = health.fewer_acknowledge(report).map(state);
        let is_new = report.sync_stage().is_some_and(|stage| stage.has_had_no_standby())
            && self
                .evidence()
                .fresh_reports()
                .any(|other| other.resource.state == ResourceState::Rebuilding);
        let code = if is_new { Code::NotProtectedYet } else { Code::ProtectionReduced };
        let others = [
            (code, reduced.or_else(|| health.lost_protection(report))),
            (Code::PrimaryMisplaced, health.misplaced(primary).map(state)),
            (Code::VotersDiffer, health.undeclared_voters()),
            (Code::NoSuccessor, self.ranking().no_failover_now(primary)),
        ];
        let others =
            others.into_iter().filter_map(|(code, problem)| Some(code.concern(primary, problem?)));
        // The view has the routes.
        let warnings =
            health.warnings(primary).into_iter().filter(|one| one.code != Code::RouteWarning);
        others.chain(warnings).collect()
    }

    /// The plane's own certificates and state directory.
    pub fn own_host(&self) -> (&[Certificate], Option<&DiskSpace>) {
        (&self.plane.certificates, self.plane.disk_space.as_ref())
    }
}
