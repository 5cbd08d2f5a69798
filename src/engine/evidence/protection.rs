//! Whether the primary's commits have the protection that `cluster.yaml` asks for.

use quorate_model::observation::NodeReport;
use quorate_model::protection::Domain;
use quorate_model::reason::Problem;

use crate::handlers::Health;

impl Health<'_> {
    /// The primary's failure domain, while a fallback lets commits exist only there.
    pub(crate) fn commits_confined_to(&self) -> Option<String> {
        let cluster = self.cluster;
        let primary = &self.durable.holder.as_ref()?.node;
        let report = self.evidence().report(primary).filter(|report| report.holding.is_some())?;
        self.lost_protection(report)?;
        report.sync_stage()?.sets.iter().find(|set| cluster.is_local(primary, set))?;
        Some(cluster.protection.across.of(cluster.node(primary)?))
    }

    /// The protection that the primary's commits have lost. Every set of a change counts, because
    /// the newest lacks earlier commits until its standbys have caught up.
    pub(crate) fn lost_protection(&self, report: &NodeReport) -> Option<Problem> {
        let cluster = self.cluster;
        let primary = &report.member.node;
        let (protection, needed) = (cluster.protection, cluster.synchronous_standbys);
        if protection.across == Domain::Node && !protection.falls_back() && needed == 0 {
            return None;
        }
        let sets = &report.sync_stage()?.sets;
        let least = sets.iter().map(|set| set.k).min()?;
        let home = protection.across.of(cluster.node(primary)?);
        if least == 0 {
            Some(Problem::Unprotected { primary: primary.clone() })
        } else if sets.iter().any(|set| cluster.is_local(primary, set)) {
            Some(Problem::Confined { place: home, kind: protection.across.word().into() })
        } else {
            (least < needed && protection.falls_back())
                .then_some(Problem::FewStandbys { least, needed })
        }
    }
}
