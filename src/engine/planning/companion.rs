//! The Redis beside PostgreSQL: its part in a plan, a run and the cluster's state. The promoted
//! node's agent decides whether Redis is promoted; this module forecasts and reports that.

use quorate_model::NodeId;
use quorate_model::database::{Companion, Losses};
use quorate_model::finding::Code;
use quorate_model::loss::LossAssessment;
use quorate_model::message::{Message, message};
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::{Check, PlanKind};
use quorate_model::reason::Problem;
use quorate_model::wording::{Basis, Finding, Part, Progress, Proof};

use crate::Run;
use crate::handlers::RedisChecks;
use crate::procedure::StepStatus;

/// Why this replica's Redis could not take over; `None` if it could.
fn unfit(redis: &Companion) -> Option<String> {
    let facts = &redis.facts;
    Some(match &facts.state {
        _ if !facts.supervisor.is_empty() => format!("watched by {}", facts.supervisor),
        ResourceState::Standby if facts.restarted => "not caught up since it restarted".into(),
        ResourceState::Standby => return None,
        ResourceState::Rebuilding if facts.position.timeline == 0 => "without data".into(),
        state => state.word().into(),
    })
}

/// Whether the candidate's Redis could take over; `None` in a cluster without such a Redis.
pub(super) fn candidate_check(report: &NodeReport) -> Option<Check> {
    let problem = unfit(report.resource.companion.as_ref()?);
    let passed = problem.is_none();
    Some(Finding::Redis { problem }.check(passed))
}

impl<'a> RedisChecks<'a> {
    pub(super) fn companion(&self, node: &NodeId) -> Option<&'a Companion> {
        self.evidence().report(node)?.resource.companion.as_deref()
    }

    /// The position of a candidate's Redis, unless that of `from` serves and can still bring it up to date.
    pub(super) fn stranded_redis(
        &self,
        from: Option<&NodeId>,
        node: &NodeId,
    ) -> Option<quorate_model::Position> {
        let serves = |from: &NodeId| {
            self.evidence().has_fresh_report(from)
                && self.companion(from).is_some_and(Companion::is_primary)
        };
        self.companion(node).filter(|_| !from.is_some_and(serves)).map(|redis| redis.facts.position)
    }

    /// What Redis is expected to lose; `None` in a cluster without such a Redis.
    pub(crate) fn expected_redis_loss(
        &self,
        from: &NodeId,
        to: &NodeId,
        kind: PlanKind,
    ) -> Option<LossAssessment> {
        self.evidence().database().has_companion.then_some(())?;
        let source = self.companion(from);
        let by = vec![from.clone()];
        if kind.is_planned() && source.is_some_and(Companion::is_primary) {
            return Some(Basis::HandsOver { from: from.clone(), to: to.clone() }.proves(by, &[]));
        }
        let reached = self.companion(to).map(|redis| redis.facts.position);
        let end = source
            .filter(|_| self.evidence().has_fresh_report(from))
            .and_then(|redis| redis.demoted);
        Some(match end.zip(reached).filter(|(end, at)| end.timeline == at.timeline && at >= end) {
            Some((end, _)) => {
                Basis::HandedOver { holder: from.clone(), offset: end.lsn.0 }.proves(by, &[])
            }
            None => Basis::NoFinalOffset.unknown(),
        })
    }

    /// The data loss over both databases if the primary's host fails.
    pub(crate) fn with_redis_of_lost_host(&self, postgres: LossAssessment) -> LossAssessment {
        match self.evidence().database().has_companion {
            true => Losses { postgres, redis: Basis::NoFinalOffset.unknown() }.overall(),
            false => postgres,
        }
    }

    /// The plan's warning that Redis will not be promoted.
    pub(crate) fn redis_warning(
        &self,
        loss: Option<&LossAssessment>,
        accepted: bool,
    ) -> Option<String> {
        let is_accepted = accepted || self.policy.redis.accept_unknown_loss;
        loss.filter(|loss| !loss.within(0) && !is_accepted).map(|_| {
            "Redis stays read-only unless its data is proved complete, because its loss is not \
             accepted (--accept-unknown-loss, or redis.accept_unknown_loss in the policy)"
                .into()
        })
    }

    /// A Redis that is not promoted does not stop the run, so that PostgreSQL is still verified.
    pub(crate) fn redis_step(&self, run: &Run) -> StepStatus {
        match self.evidence().won(run).and_then(|report| report.resource.companion.as_deref()) {
            Some(redis) if redis.is_primary() => StepStatus::Done(Progress::RedisPromoted),
            Some(redis) => match redis.withheld() {
                Some(why) => StepStatus::Done(Progress::RedisWithheld { why: why.into() }),
                None => StepStatus::Running(Progress::WaitsForAgent),
            },
            None => StepStatus::Running(Progress::WaitsForReport),
        }
    }

    /// The result of this run's test write on Redis; `None` while it is outstanding.
    pub(crate) fn redis_part(&self, run: &Run, redis: &Companion) -> Option<Part> {
        let refused = |why: &str| Proof::RedisReadOnly { why: why.into() }.part(false);
        match (
            redis.facts.proof.as_ref().filter(|p| self.evidence().asked_by(run, p)),
            &redis.facts.unproved,
        ) {
            _ if !redis.is_primary() => {
                Some(refused(redis.withheld().unwrap_or(redis.facts.state.word())))
            }
            (Some(proof), _) => Some(Proof::RedisWritten { took: proof.took }.part(true)),
            (None, unproved) => unproved.as_ref().map(|unproved| refused(&unproved.why)),
        }
    }

    /// The data loss of each database in a run that has promoted PostgreSQL.
    pub(crate) fn losses(&self, run: &Run, postgres: Option<&LossAssessment>) -> Option<Losses> {
        let expected = run.plan.redis_loss.clone()?;
        let decided =
            self.evidence().won(run).and_then(|r| r.resource.companion.as_ref()?.promotion.clone());
        Some(Losses {
            postgres: postgres?.clone(),
            redis: decided.map_or(expected, |redis| redis.loss),
        })
    }

    /// Why the primary's Redis does not accept writes; `None` if it does, or is being promoted.
    pub(crate) fn redis_outage(&self, primary: &NodeId) -> Option<Message> {
        let redis = self.companion(primary)?;
        let why = match (&redis.facts.blocked, redis.withheld()) {
            (Some(blocked), _) => {
                return Some(message!("Redis on {primary}").because(blocked.message()));
            }
            _ if redis.facts.state == ResourceState::Hung => redis.facts.trouble.clone(),
            (None, withheld) => withheld?.into(),
        };
        let outage = message!("{primary} serves PostgreSQL, but not Redis").because(why);
        Some(match outage.advice() {
            Some(_) => outage,
            None => outage.hint("run quorate switchover --accept-unknown-loss"),
        })
    }

    /// A warning for each Redis that rejects connections, or does not replicate from the primary.
    pub(crate) fn redis_warnings(
        self,
        primary: &NodeId,
    ) -> impl Iterator<Item = (Code, NodeId, Problem)> {
        self.evidence().fresh_reports().filter_map(move |report| {
            let (id, redis) = (&report.member.node, report.resource.companion.as_ref()?);
            let (node, why) = (id.clone(), redis.facts.refuses.clone());
            let (code, problem) = if redis.facts.busy {
                (Code::ServerBusy, Problem::RedisBusy { node, with: why })
            } else if !why.is_empty() {
                (Code::ServerUnhealthy, Problem::RedisRefuses { node, why })
            } else if id == primary {
                return None;
            } else {
                let detached =
                    redis.facts.receiving_from.is_none().then(|| "not replicating".into());
                let (state, cause) = (unfit(redis).or(detached)?, redis.facts.trouble.clone());
                (Code::ServerUnhealthy, Problem::RedisDetached { node, state, cause })
            };
            Some((code, id.clone(), problem))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use quorate_model::fixtures::report;
    use quorate_model::topology::Strategy;
    use quorate_model::{Lsn, Position};

    #[test]
    fn the_newest_redis_ranks_first_once_the_primarys_has_stopped() {
        let best = |of_primary: ResourceState| {
            let mut world = World::steady(Strategy::Manual);
            for (node, offset) in [("n1", 0), ("n2", 10), ("n3", 20)] {
                let (mut reported, mut redis) = (report(node), Companion::default());
                redis.facts.state =
                    if node == "n1" { of_primary.clone() } else { ResourceState::Standby };
                redis.facts.position = Position { timeline: 2, lsn: Lsn(offset) };
                reported.resource.companion = Some(Box::new(redis));
                world.receive(reported);
            }
            world.engine.ranking().candidates(Some(&"n1".into()))[0].node.to_string()
        };
        assert_eq!([ResourceState::Primary, ResourceState::Rebuilding].map(best), ["n2", "n3"]);
    }
}
