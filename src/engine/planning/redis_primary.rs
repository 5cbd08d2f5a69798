//! A primary that keeps its lease while its Redis accepts no writes. Its agent does not kill a server
//! whose data is in memory, so replacing it takes a switchover, which kills it if it does not respond.

use quorate_model::NodeId;
use quorate_model::message::{Message, message};
use quorate_model::observation::{Blocked, NodeReport, ResourceState};

use crate::handlers::RedisChecks;

impl<'a> RedisChecks<'a> {
    fn holding_report(&self, primary: &NodeId) -> Option<&'a NodeReport> {
        self.evidence()
            .report(primary)
            .filter(|r| r.holding.is_some() && self.evidence().has_fresh_report(primary))
    }

    /// Why the primary's Redis has not responded for a lease; `None` if it has.
    pub(crate) fn hung_redis(&self, primary: &NodeId) -> Option<&'a Message> {
        let report = self.holding_report(primary)?;
        let redis = report.resource.redis()?;
        let lasts = u64::try_from(report.sent.0 - redis.since.0).ok()?;
        let hangs = redis.state == ResourceState::Hung && redis.refuses.is_empty();
        (hangs && lasts >= self.cluster.lease.as_millis()).then_some(&redis.trouble)
    }

    /// Why a replica has to keep running: after a restart it can take over only once it has caught up with a primary.
    pub(crate) fn loses_by_restart(&self, node: &NodeId) -> Option<Message> {
        let primary = self.evidence().primary()?;
        let upstream = self.holding_report(&primary)?.resource.redis()?;
        let replica = self.evidence().report(node)?.resource.redis()?;
        let is_successor = replica.state == ResourceState::Standby && !replica.restarted;
        (is_successor && upstream.state == ResourceState::Hung).then(|| {
            message!(
                "Redis on {primary} does not respond, so {node} could not take over after a restart"
            )
            .hint(format!("repair or replace {primary} first"))
        })
    }

    /// Whether the primary's Redis refuses writes for a cause that a switchover would end.
    pub(crate) fn redis_fails_locally(&self, primary: &NodeId) -> bool {
        let redis = self.holding_report(primary).and_then(|report| report.resource.redis());
        redis.is_some_and(|redis| {
            redis.state == ResourceState::Primary
                && matches!(redis.blocked, Some(Blocked::Rejected { is_local: true, .. }))
        })
    }

    /// Whether the policy asks for a switchover, to a node whose Redis can accept writes.
    pub(super) fn should_move_for_redis(&self, primary: &NodeId) -> bool {
        let is_withheld = self.companion(primary).is_some_and(|redis| redis.withheld().is_some());
        let loses = is_withheld || self.hung_redis(primary).is_some();
        self.redis_fails_locally(primary) || loses && self.policy.redis.accept_unknown_loss
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use quorate_model::database::Companion;
    use quorate_model::fixtures::report;
    use quorate_model::loss::LossAssessment;
    use quorate_model::observation::ResourceFacts;
    use quorate_model::recovery::Act;
    use quorate_model::state::ClusterState;
    use quorate_model::topology::Strategy;
    use quorate_model::view::ClusterView;
    use quorate_model::{DatabaseKind, WallTime};

    /// The view after the primary's Redis has been in this condition for more than a lease.
    fn view(engine: DatabaseKind, opts_in: bool, change: fn(&mut ResourceFacts)) -> ClusterView {
        let mut world = World::steady(Strategy::Automatic);
        world.engine.cluster.engine = engine;
        world.engine.policy.redis.accept_unknown_loss = opts_in;
        for _ in 0..5 {
            for node in ["n1", "n2", "n3"] {
                let mut reported = report(node);
                let mut facts = ResourceFacts { kind: "redis".into(), ..reported.resource.clone() };
                if node == "n1" {
                    facts.since = WallTime(-60_000);
                    change(&mut facts);
                }
                match engine {
                    DatabaseKind::Redis => reported.resource = facts,
                    _ => {
                        let redis = Companion { facts, ..Companion::default() };
                        reported.resource.companion = Some(Box::new(redis));
                    }
                }
                world.receive(reported);
            }
            world.pass(100);
        }
        world.engine.view().clone()
    }

    const ENGINES: [DatabaseKind; 2] = [DatabaseKind::Redis, DatabaseKind::PostgresRedis];

    #[test]
    fn a_hung_redis_is_replaced_only_if_its_loss_is_accepted() {
        let hang = |facts: &mut ResourceFacts| {
            (facts.state, facts.trouble) = (ResourceState::Hung, "BUSY".into());
        };
        for engine in ENGINES {
            let waiting = view(engine, false, hang);
            assert!(waiting.run.is_none() && waiting.state == ClusterState::Critical, "{engine:?}");
            assert!(waiting.why.contains("BUSY"), "{}", waiting.why);
            let accepts = |act: &Act| matches!(act, Act::Propose(what) if what.accept_unknown_loss);
            assert!(
                waiting.phase.recovery_options.iter().any(|option| accepts(&option.act)),
                "{engine:?}"
            );

            let plan = view(engine, true, hang).run.unwrap().body;
            assert!(matches!(plan.redis_loss.unwrap_or(plan.loss), LossAssessment::Unknown { .. }));
        }
    }

    #[test]
    fn a_replica_is_not_restarted_while_its_primary_hangs() {
        for (state, is_allowed) in [(ResourceState::Primary, true), (ResourceState::Hung, false)] {
            let mut world = World::steady(Strategy::Manual);
            world.engine.cluster.engine = DatabaseKind::Redis;
            for node in ["n1", "n2", "n3"] {
                let mut reported = report(node);
                reported.resource.kind = "redis".into();
                if node == "n1" {
                    reported.resource.state = state.clone();
                }
                world.receive(reported);
            }
            assert_eq!(world.engine.would_restart(&"n3".into()).is_ok(), is_allowed);
        }
    }

    #[test]
    fn a_proposed_switchover_is_cancelled_when_redis_accepts_writes_again() {
        let mut world = World::steady(Strategy::Manual);
        world.engine.cluster.engine = DatabaseKind::Redis;
        let mut has_plan_after = |is_refusing: bool| {
            for _ in 0..5 {
                for node in ["n1", "n2", "n3"] {
                    let mut reported = report(node);
                    reported.resource.kind = "redis".into();
                    let refusal = Blocked::Rejected { error: "MISCONF".into(), is_local: true };
                    reported.resource.blocked = (is_refusing && node == "n1").then_some(refusal);
                    world.receive(reported);
                }
                world.pass(100);
            }
            world.engine.view().plan.is_some()
        };
        assert_eq!([true, true, false].map(&mut has_plan_after), [true, true, false]);
    }

    #[test]
    fn only_a_local_cause_of_refused_writes_starts_a_switchover() {
        fn refuse<const IS_LOCAL: bool>(facts: &mut ResourceFacts) {
            facts.blocked = Some(Blocked::Rejected { error: "no".into(), is_local: IS_LOCAL });
        }
        for engine in ENGINES {
            let plan = view(engine, false, refuse::<true>).run.unwrap().body;
            assert!(plan.redis_loss.unwrap_or(plan.loss).within(0));
            assert!(view(engine, true, refuse::<false>).run.is_none());
        }
    }
}
