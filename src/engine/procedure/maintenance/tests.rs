//! A rolling change that goes wrong.

use quorate_model::fixtures::{report, stepped_down};
use quorate_model::maintenance::{Maintenance, MaintenanceReport, Stage};
use quorate_model::observation::NodeReport;
use quorate_model::plan::{PlanKind, Proposal, StepKind};
use quorate_model::topology::Strategy;

use crate::testing::World;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn all_report(world: &mut World, maintenance: &MaintenanceReport, of: fn(&str) -> NodeReport) {
    for node in NODES {
        world.receive(NodeReport { maintenance: Some(maintenance.clone()), ..of(node) });
    }
    world.pass(100);
}

#[test]
fn a_failure_of_the_primary_ends_the_plan_undoes_it_and_fails_over() {
    let (mut world, mut state) = (World::steady(Strategy::Automatic), MaintenanceReport::default());
    let wanted = Maintenance { restarts: NODES.map(Into::into).into(), ..Maintenance::default() };
    let proposal = Proposal { maintenance: Some(Box::new(wanted)), ..Proposal::default() };
    assert!(world.engine.would_propose("ann", &proposal).unwrap_err().why.contains("too old"));
    all_report(&mut world, &state, report);
    world.begin(proposal);
    let run = |world: &World| world.engine.snapshot().run.clone().unwrap();
    state.plan = Some((run(&world).digest, Stage::Written));
    all_report(&mut world, &state, report);
    assert_eq!(run(&world).due(), Some(StepKind::Restart));
    assert!(!world.orders().contains(&"undo"));
    (0..10).for_each(|_| all_report(&mut world, &state, stepped_down));
    assert_eq!(run(&world).plan.kind, PlanKind::Failover);
    assert!(world.orders().contains(&"undo"), "{:?}", world.orders());
}

#[test]
fn standbys_restart_after_the_switchover_for_a_lower_limit_and_before_it_for_anything_else() {
    for (words, expected) in [
        ("max_connections=150", [2, 1]),
        ("max_connections=50", [0, 2]),
        ("max_connections=50 shared_buffers=1GB", [2, 2]),
        ("max_connections", [2, 2]),
    ] {
        let mut world = World::steady(Strategy::Automatic);
        all_report(&mut world, &MaintenanceReport::default(), report);
        let words = Vec::from_iter(words.split(' ').map(String::from));
        let mut wanted = Maintenance {
            changes: quorate_model::maintenance::parse_changes(&words).unwrap(),
            running: [("max_connections".into(), "100".into())].into(),
            restarts: NODES.map(Into::into).into(),
            ..Maintenance::default()
        };
        wanted.lowers = Some(wanted.may_lower());
        world.begin(Proposal { maintenance: Some(Box::new(wanted)), ..Proposal::default() });
        let plan = world.engine.snapshot().run.clone().unwrap().plan;
        let count = |kind| plan.steps.iter().filter(|step| step.kind == kind).count();
        assert_eq!([StepKind::Restart, StepKind::Rejoin].map(count), expected, "{words:?}");
        // An older agent would compute another digest.
        assert_eq!(plan.maintenance.unwrap().lowers.is_some(), expected[1] == 2);
    }
}
