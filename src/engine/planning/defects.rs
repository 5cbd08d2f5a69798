//! The known defects of a standby. They rule no candidate out, but a sounder one of equal assessed loss
//! comes first. What is unknown is no defect.

use quorate_model::NodeId;
use quorate_model::plan::{Candidate, Plan, PlanKind};

use super::footprint::Footprint;
use crate::handlers::Ranking;

/// The lesser is the better successor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Defects {
    is_corrupt: bool,
    sorts_differently: bool,
    /// The nodes whose Redis is too old to load its snapshots.
    older_nodes: usize,
    /// The access rules, settings and libraries that it lacks.
    others: usize,
}

impl Ranking<'_> {
    pub(super) fn defects(&self, from: Option<&NodeId>, node: &NodeId) -> Defects {
        let server = |node| self.evidence().report(node).map(|report| &report.resource);
        let Some(own) = server(node) else {
            return Defects::default();
        };
        let lacks = from.map_or(0, |from| self.limits().successor_lacks(from, node).len());
        Defects {
            is_corrupt: own.corruption.is_some(),
            sorts_differently: own.serving.as_ref().is_some_and(|own| !own.collations.is_empty()),
            older_nodes: self.older_redis_nodes(node).len(),
            others: lacks + self.missing_settings(from, node).len(),
        }
    }

    /// The primary's settings and preloaded libraries that a standby lacks.
    fn missing_settings(&self, from: Option<&NodeId>, node: &NodeId) -> Vec<String> {
        let serving = |node| self.evidence().report(node)?.resource.serving.as_ref();
        let (Some(own), theirs) = (serving(node), from.and_then(serving)) else { return vec![] };
        let libraries = Some(own.preloads_less(theirs)).filter(|names| !names.is_empty());
        let mut missing = own.offers_less(theirs);
        missing.extend(libraries.map(|names| format!("{names} in shared_preload_libraries")));
        missing
    }

    /// Why a change that no failure forces is refused. None makes a damaged node the primary in place of a sound
    /// one, and the policy fails back only to a node that is no worse.
    pub(super) fn worse_destination(&self, plan: &Plan, footprint: &Footprint) -> Option<String> {
        let (from, to) = plan.demoted().zip(footprint.new_primary())?;
        let is_corrupt = |node| self.defects(None, node).is_corrupt;
        let is_worse = match plan.kind {
            PlanKind::Failback if plan.is_by_policy() => self.is_worse(to, from),
            PlanKind::Failback | PlanKind::Switchover => is_corrupt(to) && !is_corrupt(from),
            _ => false,
        };
        is_worse.then(|| self.known_defects(from, to).join("; "))
    }

    /// Whether an automatic failback to this node would wait.
    pub(super) fn is_worse(&self, to: &NodeId, from: &NodeId) -> bool {
        self.defects(Some(from), to) > self.defects(Some(to), from)
    }

    /// Everything that is known to keep `to` from serving as `from` does, one line each.
    pub(super) fn known_defects(&self, from: &NodeId, to: &NodeId) -> Vec<String> {
        let mut lines = self.data_and_settings(from, to);
        lines.extend(self.collation_warning(to));
        lines.extend(self.limits().successor_lacks(from, to).iter().map(ToString::to_string));
        lines.extend(self.redis_warnings(to));
        lines
    }

    fn data_and_settings(&self, from: &NodeId, node: &NodeId) -> Vec<String> {
        let damage = self.evidence().report(node).and_then(|own| own.resource.corruption.as_ref());
        let damage = damage.map(|what| format!("{node} is damaged: {what}"));
        let missing = self.missing_settings(Some(from), node).join("; ");
        damage
            .into_iter()
            .chain((!missing.is_empty()).then(|| format!("{node} lacks {missing}")))
            .collect()
    }

    /// An index on text that was built with another sort order misses rows.
    pub(crate) fn collation_warning(&self, to: &NodeId) -> Option<String> {
        let serving = self.evidence().report(to)?.resource.serving.as_ref()?;
        let differ = Some(&serving.collations).filter(|c| !c.is_empty())?;
        Some(format!(
            "{to} has different collations than the host where the indexes were built: {differ}; \
             run REINDEX there before relying on them"
        ))
    }

    fn redis_warnings(&self, to: &NodeId) -> Vec<String> {
        let warning = |node| {
            format!(
                "{node} runs an older Redis than {to}, and may not follow it until it is upgraded"
            )
        };
        self.older_redis_nodes(to).into_iter().map(warning).collect()
    }

    /// For a plan: the defects that its other warnings leave out, of its target and of the standbys that it
    /// passes over.
    pub(crate) fn defect_warnings(&self, from: &NodeId, to: &NodeId) -> Vec<String> {
        let mut lines = vec![];
        let standbys = self.cluster.voting_data_nodes().map(|node| &node.node_id);
        for node in standbys.filter(|node| *node != from) {
            if self.evidence().report(node).is_none() {
                continue;
            }
            lines.extend(self.data_and_settings(from, node));
            if node != to {
                let differs = self.defects(Some(from), node).sorts_differently;
                lines.extend(differs.then(|| format!("{node} has other collation versions")));
                lines.extend(
                    self.limits().successor_lacks(from, node).iter().map(ToString::to_string),
                );
            }
        }
        lines.extend(self.redis_warnings(to));
        lines
    }

    /// Whether every eligible candidate would end up with every commit, whichever has more WAL now.
    pub(super) fn lose_nothing<'c>(&self, candidates: impl Iterator<Item = &'c Candidate>) -> bool {
        let eligible = candidates.filter(|candidate| candidate.eligible);
        self.evidence().database().fetches
            && eligible
                .filter_map(|candidate| self.evidence().report(&candidate.node))
                .all(|report| self.loss_without_nodes(&[], &report.member).within(0))
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::World;
    use quorate_model::Lsn;
    use quorate_model::fixtures::stepped_down;
    use quorate_model::observation::NodeReport;
    use quorate_model::topology::Strategy;

    /// The plan after n1 has failed, where n2 has the higher priority and a little more WAL.
    fn plan_after(change: fn(&mut NodeReport)) -> quorate_model::plan::Plan {
        let mut world = World::steady(Strategy::Manual);
        world.engine.cluster.nodes[1].priority += 1;
        for _ in 0..10 {
            let mut reports = ["n1", "n2", "n3"].map(stepped_down);
            reports[1].resource.position.lsn = Lsn(reports[1].resource.position.lsn.0 + 10);
            change(&mut reports[1]);
            reports.into_iter().for_each(|report| world.receive(report));
            world.pass(100);
        }
        world.engine.view().plan.clone().unwrap()
    }

    #[test]
    fn a_sound_standby_comes_before_a_preferred_one_with_a_defect() {
        assert_eq!(plan_after(|_| {}).to.node.as_str(), "n2");
        let plan = plan_after(|n2| n2.resource.corruption = Some("a page".into()));
        assert_eq!(plan.to.node.as_str(), "n3");
        assert!(plan.blast_radius.contains(&"n2 is damaged: a page".to_owned()));
        assert!(plan.candidates.iter().all(|candidate| candidate.eligible));
        let plan =
            plan_after(|n2| n2.resource.serving.get_or_insert_default().collations = "shop".into());
        assert_eq!(plan.to.node.as_str(), "n3");
    }
}
