//! Warms a successor's cache: as a step before a planned change, and all the time if the policy says so.
//!
//! The plane passes the request to the agents, and the engine follows their reports. A warming that fails or
//! is late never stops a plan.

use quorate_model::plan::{PlanKind, Step, StepKind, is_policy};
use quorate_model::state::Verdict;
use quorate_model::view::{StepState, StepView};
use quorate_model::warming::{PassState, WarmingRequest};
use quorate_model::wording::Progress;
use quorate_model::{NodeId, Span};

use crate::evidence::disk_space;
use crate::handlers::Planner;
use crate::planning::plans::PlanRequest;
use crate::procedure::StepStatus;
use crate::{Engine, Run};

/// An agent that has not begun by then has not got the request.
const START_MAX: Span = Span::secs(5);

/// Whether the primary serves so well that clients lose nothing by waiting.
fn is_sound(planner: &Planner<'_>, primary: &NodeId) -> bool {
    planner.evidence().report(primary).is_some_and(|report| {
        let server = &report.resource;
        planner.nodes[primary].verdict == Verdict::Healthy
            && report.holding.is_some()
            && server.blocked.is_none()
            && server.corruption.is_none()
            && server.writes.as_ref().is_none_or(|writes| writes.failing_for().is_none())
            && server.strain.worst_volume().is_none()
            && !disk_space::is_database_full(report)
            && planner.redis().hung_redis(primary).is_none()
    })
}

/// The first step of a planned change, unless it must not wait.
pub(super) fn step(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
    kind: PlanKind,
    from: &NodeId,
    to: &NodeId,
) -> Option<Step> {
    let can_warm = |node| planner.evidence().report(node).is_some_and(|it| it.warmth().is_some());
    // The policy switches over only from an unhealthy primary.
    let may_wait = kind == PlanKind::Failback
        || kind == PlanKind::Switchover && !is_policy(request.requested_by);
    let wait = planner.policy.warming.wait;
    let is_wanted = may_wait && wait > Span::ZERO && !request.what.skip_warming;
    (is_wanted && can_warm(from) && can_warm(to) && is_sound(planner, from)).then(|| Step {
        kind: StepKind::Checkpoint,
        node: to.clone(),
        action: format!(
            "read the hot data of {from} into the cache of {to}; clients are not interrupted"
        ),
        precondition: "the primary is healthy".into(),
        verification: "none: the plan goes on after an error, or at the time limit".into(),
        compensation: "none needed".into(),
        budget: wait,
    })
}

/// When the target was last warmed.
pub(super) fn impact(planner: &Planner<'_>, kind: PlanKind, to: &NodeId) -> Option<String> {
    let report = planner.evidence().report(to).filter(|_| kind != PlanKind::Resume)?;
    let warmth = report.warmth()?;
    let last = match warmth.warmed {
        Some(at) => {
            format!("the cache of {to} was last warmed {} ago", at.until(report.sent))
        }
        None => format!("the cache of {to} has not been warmed yet"),
    };
    Some(match warmth.pass.as_ref().map(|pass| &pass.state) {
        Some(PassState::Failed(why)) => format!("{last}; the last attempt failed: {why}"),
        _ => last,
    })
}

/// The run's due step, if that is the warming.
pub(super) fn due(run: &Run) -> Option<&StepView> {
    let step = run.steps.iter().find(|step| step.state != StepState::Done)?;
    run.plan.is_warming(step.kind, &step.node).then_some(step)
}

pub(super) fn status(planner: &Planner<'_>, run: &Run, step: &StepView) -> StepStatus {
    let done = |reported| StepStatus::Done(Progress::Doing { reported });
    let waited = planner.now.since(run.step_since);
    // A plane that has just started knows nothing against a node that has not reported yet.
    let is_awaited = |node: &NodeId| {
        planner.evidence().report(node).is_none()
            && !planner.nodes[node].verdict.is_suspect_or_failed()
    };
    if waited < step.budget && run.plan.demoted().into_iter().chain([&step.node]).any(is_awaited) {
        return StepStatus::Running(Progress::WaitsForAgent);
    }
    // The next step ends the plan if one of them has failed.
    if let Some(from) = run.plan.demoted().filter(|from| !is_sound(planner, from)) {
        return done(format!("stopped, because {from} is no longer healthy"));
    }
    if !planner.evidence().has_fresh_report(&step.node) {
        return done(format!("stopped, because {} does not report", step.node));
    }
    let pass = planner.evidence().report(&step.node).and_then(|it| it.warmth()?.pass.as_ref());
    match pass.filter(|pass| pass.plan.as_ref() == Some(&run.digest)) {
        Some(pass) if pass.has_ended() => done(pass.to_string()),
        Some(pass) if waited >= step.budget => done(format!("stopped at the time limit; {pass}")),
        Some(pass) => StepStatus::Running(Progress::Doing { reported: pass.to_string() }),
        None if waited >= START_MAX.min(step.budget) => {
            done("not warmed: the agent did not begin".into())
        }
        None => StepStatus::Running(Progress::WaitsForAgent),
    }
}

impl Engine {
    /// What the agents should be warming now.
    pub fn warming_request(&self) -> Option<WarmingRequest> {
        let primary = self.durable.holder.as_ref()?.node.clone();
        if let Some(run) = &self.durable.run {
            let standbys = vec![due(run)?.node.clone()];
            return Some(WarmingRequest { primary, standbys, plan: Some(run.digest.clone()) });
        }
        if !self.policy.warming.continuous || !is_sound(&self.planner(), &primary) {
            return None;
        }
        // Among equally preferred standbys, the WAL at the moment of the failure decides.
        let eligible = self.view().outlook.candidates.iter().filter(|one| one.eligible);
        let eligible = Vec::from_iter(eligible.filter_map(|one| self.cluster.node(&one.node)));
        let first = *eligible.first()?;
        let likely = eligible.iter().filter(|node| self.ranking().preference(node, first).is_le());
        let mut standbys = Vec::from_iter(likely.map(|node| node.node_id.clone()));
        standbys.sort();
        Some(WarmingRequest { primary, standbys, plan: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use quorate_model::Lsn;
    use quorate_model::fixtures::{report, stepped_down};
    use quorate_model::observation::NodeReport;
    use quorate_model::plan::Proposal;
    use quorate_model::topology::Strategy;
    use quorate_model::warming::{Pass, Pressure, Warmth};
    use quorate_model::writes::WriteRecord;

    fn able(node: &str) -> NodeReport {
        let mut report = report(node);
        report.resource.strain.warmth = Some(Warmth::default());
        report
    }

    fn world() -> World {
        let mut world = World::steady(Strategy::Automatic);
        ["n1", "n2", "n3"].into_iter().for_each(|node| world.receive(able(node)));
        world
    }

    /// Lets time pass while n2 reports this state of the plan's pass.
    fn follow(world: &mut World, state: Option<PassState>, tenths: u64) {
        let plan = world.engine.snapshot().run.as_ref().map(|run| run.digest.clone());
        let pass = state.map(|state| Pass {
            plan,
            state,
            total: 2 << 20,
            read: 1 << 20,
            ..Pass::default()
        });
        let mut target = able("n2");
        target.resource.strain.warmth = Some(Warmth { pass, warmed: None });
        for _ in 0..tenths {
            [able("n1"), target.clone(), able("n3")].into_iter().for_each(|it| world.receive(it));
            world.pass(100);
        }
    }

    fn first_step(world: &World) -> StepView {
        world.engine.view().run.as_ref().unwrap().steps[0].clone()
    }

    #[test]
    fn the_checkpoint_follows_a_warming_that_has_ended_failed_or_run_out_of_time() {
        for (state, tenths, found) in [
            (Some(PassState::Done), 1, "read 1 MiB, 0 MiB of it from disk"),
            (Some(PassState::Failed("no library".into())), 1, "not warmed: no library"),
            (Some(PassState::Reading), 601, "stopped at the time limit; read 1 MiB of 2 MiB"),
            (None, 51, "not warmed: the agent did not begin"),
        ] {
            let mut world = world();
            world.begin_planned();
            follow(&mut world, state.as_ref().map(|_| PassState::Reading), tenths.max(3) - 2);
            assert_eq!(world.orders(), [""; 0]);
            assert_eq!(world.engine.warming_request().unwrap().standbys, ["n2".into()]);
            follow(&mut world, state, 2);
            assert_eq!((&*first_step(&world).found, world.orders()), (found, vec!["checkpoint"]));
            assert_eq!(world.engine.warming_request(), None);
        }
    }

    #[test]
    fn a_primarys_failure_ends_the_warming_and_the_failover_has_none() {
        let mut world = world();
        world.begin_planned();
        follow(&mut world, Some(PassState::Reading), 5);
        for _ in 0..8 {
            for node in ["n1", "n2", "n3"] {
                let mut report = stepped_down(node);
                report.resource.strain.warmth = Some(Warmth::default());
                world.receive(report);
            }
            assert_eq!(world.engine.warming_request(), None);
            world.pass(100);
        }
        assert_eq!(world.orders().first(), Some(&"arm"));
        let plan = &world.engine.snapshot().run.as_ref().unwrap().plan;
        assert!(plan.blast_radius.contains(&"the cache of n2 has not been warmed yet".into()));
    }

    #[test]
    fn a_restart_of_the_plane_does_not_end_the_warming() {
        let mut world = world();
        world.begin_planned();
        follow(&mut world, Some(PassState::Reading), 5);
        world.restart();
        world.pass(100);
        follow(&mut world, Some(PassState::Reading), 5);
        assert_eq!(first_step(&world).found, "read 1 MiB of 2 MiB");
        assert_eq!(world.orders(), [""; 0]);
    }

    #[test]
    fn nothing_waits_with_the_flag_a_sick_primary_or_an_older_agent() {
        let mut sick = able("n1");
        sick.resource.corruption = Some("a checksum failure".into());
        for (skip_warming, last) in [(true, able("n1")), (false, sick), (false, report("n2"))] {
            let mut world = world();
            world.receive(last);
            world.begin(Proposal { skip_warming, ..Proposal::default() });
            assert_eq!(world.orders(), ["checkpoint"]);
        }
    }

    #[test]
    fn the_most_preferred_eligible_standbys_are_kept_warm() {
        let mut world = world();
        assert_eq!(world.engine.warming_request(), None);
        world.engine.policy.warming.continuous = true;
        assert_eq!(world.engine.warming_request().unwrap().standbys, ["n2".into(), "n3".into()]);
        world.engine.cluster.nodes[2].priority += 1;
        follow(&mut world, None, 1);
        assert_eq!(world.engine.warming_request().unwrap().standbys, ["n3".into()]);
    }

    #[test]
    fn reading_pauses_for_a_lag_or_for_commits_that_have_slowed() {
        let pressure = |lag, commit_ms, usual_ms| {
            let mut primary = report("n1");
            let mut standby = report("n2");
            standby.resource.position.lsn = Lsn(100);
            standby.resource.replayed = Lsn(100);
            primary.resource.position.lsn = Lsn(standby.resource.replayed.0 + lag);
            let latency = Some(Span::millis(commit_ms));
            primary.resource.writes = Some(WriteRecord { latency, ..WriteRecord::default() });
            standby.pressure(Some(&primary), Some(Span::millis(usual_ms)), 1_000)
        };
        assert_eq!(pressure(500, 100, 1), None);
        assert_eq!(pressure(501, 1, 1), Some(Pressure::Replay));
        assert_eq!(pressure(0, 101, 1), Some(Pressure::Commits));
        assert_eq!(pressure(0, 200, 150), None, "a distant standby is always this slow");
        assert_eq!(pressure(0, 1_500, 1_500), Some(Pressure::Commits));
    }
}
