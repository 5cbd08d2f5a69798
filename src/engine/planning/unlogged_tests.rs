//! When a role change moves the unlogged tables, and what follows if that fails.

use quorate_model::Span;
use quorate_model::avoidable_loss::{AvoidableLoss, LossKind, Unlogged, UnloggedPolicy};
use quorate_model::fixtures::{report, stepped_down};
use quorate_model::observation::{ArmedStage, DiskSpace, NodeReport};
use quorate_model::plan::{Plan, Proposal, StepKind};
use quorate_model::protection::PROTOCOL;
use quorate_model::topology::Strategy;
use quorate_model::unlogged::{Files, Obstacle, Speed, TimeLimit, TransferFacts};
use quorate_model::view::StepState;
use quorate_model::wording::Refusal;

use super::plans::PlanRequest;
use crate::testing::{CLUSTER, World};
use crate::tests::armed;

const GIB: u64 = 1 << 30;

fn facts(report: &mut NodeReport) -> &mut TransferFacts {
    &mut report.resource.serving.get_or_insert_default().transfer
}

fn files(reports: &mut [NodeReport; 3]) -> &mut Files {
    facts(&mut reports[0]).files.as_mut().unwrap()
}

/// n1 has 1 GiB of unlogged tables, which the standbys can fetch in 4 s.
fn with_tables(of: fn(&str) -> NodeReport) -> [NodeReport; 3] {
    let mut reports = ["n1", "n2", "n3"].map(of);
    for report in &mut reports {
        report.vote.protocol = PROTOCOL;
        let speed = Speed {
            from: "n1".into(),
            bytes_per_second: GIB / 4,
            per_file: Span::ZERO,
            has_checksums: false,
        };
        facts(report).speed = Some(speed);
    }
    let bytes = [(String::new(), GIB)].into();
    facts(&mut reports[0]).files =
        Some(Files { count: 3, bytes, buffers: 0, has_checksums: Some(false) });
    let largest = vec![("carts".into(), "shop".into(), GIB)];
    reports[0].resource.serving.get_or_insert_default().unlogged =
        Some(Unlogged { largest, count: 1, unsupported: None });
    reports
}

/// The same after a clean stop of n1.
fn stopped() -> [NodeReport; 3] {
    let mut reports = with_tables(stepped_down);
    facts(&mut reports[0]).is_saved = true;
    reports
}

fn receive(world: &mut World, reports: [NodeReport; 3]) {
    reports.into_iter().for_each(|report| world.receive(report));
}

fn world_with(change: impl FnOnce(&mut [NodeReport; 3])) -> World {
    let mut world = World::steady(Strategy::Automatic);
    let mut reports = with_tables(report);
    change(&mut reports);
    receive(&mut world, reports);
    world
}

fn draft(world: &World, by: &str, accept_loss: &[LossKind]) -> Result<Plan, Obstacle> {
    let what =
        Proposal { to: Some("n2".into()), accept_loss: accept_loss.into(), ..Proposal::default() };
    world.engine.planner().draft(&PlanRequest::of(by, what)).map_err(|none| match &*none.why {
        Refusal::WouldLose { losses }
            if let [AvoidableLoss::UnloggedNotMoved { why, .. }] = &losses[..] =>
        {
            why.clone()
        }
        other => panic!("{other}"),
    })
}

#[test]
fn a_switchover_moves_the_tables_unless_their_loss_is_accepted() {
    let mut world = world_with(|reports| files(reports).buffers = GIB / 4);
    let terms = |plan: Plan| plan.unlogged.map(|it| (it.estimate, it.limit, it.is_required));
    let plan = draft(&world, "ann", &[]).unwrap();
    assert_eq!(world.engine.planner().plan_changes(&plan), []);
    assert_eq!(terms(plan), Some((Span::secs(5), Span::secs(58), true)));
    let of_unhealthy = draft(&world, "policy p", &[]).unwrap();
    assert_eq!(terms(of_unhealthy), Some((Span::secs(5), Span::secs(12), false)));
    assert_eq!(terms(draft(&world, "ann", &[LossKind::UnloggedTables]).unwrap()), None);
    world.engine.policy.unlogged_tables = UnloggedPolicy::Disposable;
    assert_eq!(terms(draft(&world, "ann", &[]).unwrap()), None);
}

#[test]
fn a_switchover_that_cannot_move_them_is_refused() {
    let why = |change: fn(&mut [NodeReport; 3])| draft(&world_with(change), "ann", &[]).err();
    assert_eq!(why(|all| all[2].vote.protocol = 4), Some(Obstacle::OldAgent("n3".into())));
    assert_eq!(why(|all| facts(&mut all[1]).speed = None), Some(Obstacle::Unmeasured("n2".into())));
    assert_eq!(why(|all| files(all).has_checksums = Some(true)), Some(Obstacle::Checksums));
    let large = why(|all| files(all).bytes = [(String::new(), 15 * GIB)].into());
    assert!(matches!(large, Some(Obstacle::TooSlow { limit: TimeLimit::RoleChange, .. })));
    let buffered = why(|all| {
        *files(all) = Files {
            count: 3,
            bytes: [(String::new(), 3 * GIB)].into(),
            buffers: 8 * GIB,
            has_checksums: None,
        }
    });
    assert!(matches!(buffered, Some(Obstacle::TooSlow { limit: TimeLimit::Stop, .. })));
    for (tablespace, is_refused) in [("", false), ("16384", true), ("16385", false)] {
        let world = world_with(|all| {
            let small = DiskSpace::new("tablespace", "/fast", (GIB, 2 * GIB));
            let small = DiskSpace { tablespaces: vec!["16384".into()], ..small };
            all[1].disks = vec![DiskSpace::new("data", "/data", (9 * GIB, 10 * GIB)), small];
            files(all).bytes = [(tablespace.into(), GIB)].into();
        });
        let why = draft(&world, "ann", &[]).err();
        assert_eq!(matches!(why, Some(Obstacle::NoSpace { .. })), is_refused, "{tablespace}");
    }
}

#[test]
fn the_poolers_pause_limits_the_transfer() {
    let route = "routes: [{name: pool, nodes: [n1], client: {address: 'h:1'}, \
        pgbouncer: {file: f, databases: {d: ''}, pause_limit_s: 5}}]";
    let cluster = quorate_config::cluster::parse("c".as_ref(), &format!("{CLUSTER}{route}"));
    let mut world = World::steady(Strategy::Automatic);
    world.engine.cluster.routes = cluster.unwrap().routes;
    receive(&mut world, with_tables(report));
    let (estimate, available) = (Span::secs(4), Span::secs(3));
    let why = Obstacle::TooSlow { bytes: GIB, estimate, available, limit: TimeLimit::Pause };
    assert_eq!(draft(&world, "ann", &[]).err(), Some(why));
}

#[test]
fn a_failover_waits_for_them_only_if_a_shutdown_leaves_the_time() {
    for (exits_in, moves) in [(None, false), (Some(5), false), (Some(30), true)] {
        let mut world = world_with(|_| {});
        let mut reports = stopped();
        facts(&mut reports[0]).exits_in = exits_in.map(Span::secs);
        receive(&mut world, reports);
        let plan = world.engine.snapshot().run.clone().unwrap().plan;
        assert_eq!(plan.unlogged.map(|it| it.is_required), moves.then_some(false), "{exits_in:?}");
    }
}

#[test]
fn after_a_failed_transfer_no_failover_begins_while_the_former_primary_may_resume() {
    for is_lost in [false, true] {
        let mut world = world_with(|_| {});
        world.begin_planned();
        let steps = &mut world.engine.durable.run.as_mut().unwrap().steps;
        for step in steps.iter_mut().filter(|step| step.kind <= StepKind::Fence) {
            step.state = StepState::Done;
        }
        let [n1, n2, n3] = stopped();
        let n2 = armed(n2, &world, ArmedStage::Abandoned);
        receive(&mut world, [n1, n2, n3]);
        assert_eq!(world.orders().last(), Some(&"disarm"), "the former primary is told");
        let failover = (0..400).position(|_| {
            stopped().into_iter().skip(usize::from(is_lost)).for_each(|it| world.receive(it));
            world.pass(100);
            world.engine.snapshot().run.is_some()
        });
        assert!(failover.is_some_and(|at| (300..320).contains(&at)), "{is_lost}: {failover:?}");
    }
}

#[test]
fn tables_that_are_found_after_the_plan_are_moved_too() {
    for (protocol, is_moved) in [(PROTOCOL, true), (5, false)] {
        let mut world = World::steady(Strategy::Automatic);
        let plan = draft(&world, "ann", &[]).unwrap();
        let mut reports = with_tables(report);
        reports[1].vote.protocol = protocol;
        receive(&mut world, reports);
        assert_eq!(world.engine.planner().plan_changes(&plan).is_empty(), is_moved);
        let terms = world.engine.ranking().late_transfer(&plan);
        assert_eq!(terms.map(|it| it.is_required), is_moved.then_some(true));
    }
}
