//! Redis servers of different versions. A replica can load the snapshot of an older primary, but not of a
//! newer one, whose format may change with each minor version.

use quorate_model::NodeId;

use crate::handlers::Ranking;

impl Ranking<'_> {
    fn redis_release(&self, node: &NodeId) -> Option<(u32, u32)> {
        self.evidence().report(node)?.resource.redis_release()
    }

    /// Whether `node` of a Redis cluster runs a later version than `other`.
    pub(super) fn has_newer_redis(&self, node: &NodeId, other: &NodeId) -> bool {
        self.redis_release(node)
            .zip(self.redis_release(other))
            .is_some_and(|(own, other)| own > other)
    }

    /// The nodes that might not be able to synchronise fully from `primary`.
    pub(super) fn older_redis_nodes(&self, primary: &NodeId) -> Vec<&NodeId> {
        let nodes = self.cluster.data_nodes().map(|node| &node.node_id);
        nodes.filter(|node| self.has_newer_redis(primary, node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::World;
    use quorate_model::fixtures::report;
    use quorate_model::topology::Strategy;

    /// The eligible successors of n1, best first. n2 has the higher priority.
    fn successors(versions: [&str; 3]) -> Vec<String> {
        let mut world = World::steady(Strategy::Manual);
        world.engine.cluster.engine = quorate_model::DatabaseKind::Redis;
        world.engine.cluster.nodes[1].priority += 1;
        for (node, version) in ["n1", "n2", "n3"].into_iter().zip(versions) {
            let mut report = report(node);
            report.resource.kind = "redis".into();
            report.resource.version = version.into();
            world.receive(report);
        }
        let candidates = world.engine.failover_candidates().into_iter();
        candidates.filter(|one| one.eligible).map(|one| one.node.to_string()).collect()
    }

    #[test]
    fn a_newer_replica_is_eligible_and_ranks_after_one_that_all_can_follow() {
        assert_eq!(successors(["7.0.15", "8.2.1", "8.2.1"]), ["n2", "n3"]);
        assert_eq!(successors(["7.0.15", "7.4.2", "7.0.15"]), ["n3", "n2"]);
        assert_eq!(successors(["7.0.15", "7.0.16", "7.0.15"]), ["n2", "n3"]);
        assert_eq!(successors(["8.2.1", "7.0.15", "8.2.1"]), ["n3"]);
    }
}
