//! Tests of plans and configuration that become outdated while they wait.

use quorate_model::command::VoterRequest;
use quorate_model::constraints::Window;
use quorate_model::fixtures::{member, report};
use quorate_model::observation::{ArmedStage, Checkpoint};
use quorate_model::plan::{Proposal, StepKind};
use quorate_model::request::OperatorRequest;
use quorate_model::topology::Strategy;
use quorate_model::view::Outcome;

use crate::execution::run::step_id;
use crate::testing::World;
use crate::tests::{armed, fail};
use crate::*;

fn send(world: &mut World, instruction: OperatorRequest) {
    world.input(Input::Operator { who: "ann".into(), instruction });
}

/// The checkpoint may take so long that the maintenance window closes.
#[test]
fn constraints_are_rechecked_before_a_switchover_affects_clients() {
    for over in [false, true] {
        let mut world = World::steady(Strategy::Automatic);
        world.begin_planned();
        if over {
            let mondays = Window { days: vec![0], from: 60, to: 120 };
            world.engine.policy.constraints.windows = vec![mondays];
        }
        for _ in 0..60 {
            let Some(run) = world.engine.snapshot().run.clone() else { break };
            let mut holder = report("n1");
            holder.resource.checkpoint = Some(Checkpoint {
                asked: step_id(&run, StepKind::Checkpoint),
                took: Some(Span::secs(90)),
                failed: String::new(),
            });
            world.receive(holder);
            let target = armed(report("n2"), &world, ArmedStage::Waiting);
            world.receive(target);
            world.receive(report("n3"));
            world.pass(100);
        }
        assert_eq!(world.orders().contains(&"demote"), !over, "{:?}", world.orders());
        let ended = world.engine.view().run.clone().unwrap();
        assert_eq!(ended.outcome == Some(Outcome::Aborted), over, "{ended:?}");
    }
}

/// An expired plan must not delay an automatic failover by another `approval_timeout`.
#[test]
fn a_plan_that_expired_delays_no_failover() {
    let mut world = World::steady(Strategy::Automatic);
    send(&mut world, OperatorRequest::Propose(Proposal::default()));
    assert!(world.engine.view().plan.is_some());
    while world.engine.view().plan.is_some() {
        world.all_report();
    }
    fail(&mut world);
    assert_eq!(world.orders(), ["arm"], "{}", world.engine.refusal());
}

#[test]
fn an_unattended_plan_does_not_block_an_automatic_failover() {
    let mut world = World::steady(Strategy::Automatic);
    let hold = |lasts| OperatorRequest::Hold { lasts, reason: "the switch".into() };
    send(&mut world, hold(Some(Span::secs(600))));
    fail(&mut world);
    send(&mut world, OperatorRequest::Propose(Proposal::default()));
    assert!(world.engine.view().plan.is_some() && world.orders().is_empty());
    send(&mut world, hold(None));
    (0..5).for_each(|_| fail(&mut world));
    assert!(world.orders().contains(&"arm"), "{}", world.engine.refusal());
}

/// A voter that was removed from the cluster file while its agent runs must stay visible and
/// removable.
#[test]
fn a_voter_missing_from_the_cluster_file_is_shown_and_can_be_removed() {
    let mut world = World::steady(Strategy::Automatic);
    let fourth = member("n4");
    for _ in 0..5 {
        for node in ["n1", "n2", "n3"] {
            let mut r = report(node);
            r.vote.members.push(fourth.clone());
            r.vote.voters = 4;
            world.receive(r);
        }
        world.pass(100);
    }
    let view = world.engine.view();
    assert_eq!(view.state, ClusterState::Degraded);
    assert!(view.why.contains("quorate node remove n4"), "{}", view.why);
    let change = |remove: Option<Member>, add| VoterRequest {
        cluster: view.cluster.clone(),
        from_version: 1,
        remove,
        add,
        reason: String::new(),
    };
    world.engine.would_change_voters(&change(Some(fourth), None)).unwrap();
    assert!(world.engine.would_change_voters(&change(None, Some(member("n5")))).is_err());
}
