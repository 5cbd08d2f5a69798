//! Every kind of plan that the simulator models is dismissed at each step, with and without a lost standby.

use quorate_config as config;
use quorate_model::Span;
use quorate_model::plan::{PlanKind, Proposal};
use quorate_model::request::OperatorRequest;
use quorate_model::topology::{Cluster, Strategy};

use crate::region_tests::node;
use crate::testing::warm_cluster;
use crate::upgrade_tests::terms;
use crate::world::World;
use crate::{Conditions, Fault, WarmCluster, Whom};

const POLICY: &str = "policy_id: p\nname: P\nstrategy: automatic\nmin_healthy_nodes: 0
constraints: {cooldown_s: 0, failback: {healthy_for_s: 1}}";

fn world_of(cluster: &Cluster) -> World {
    let policy = config::policy::parse("policy.yaml".as_ref(), POLICY, cluster).unwrap();
    WarmCluster::new(cluster, &policy, &Conditions::default(), 1, true).world()
}

/// Three databases, and two with a witness.
fn clusters() -> [World; 2] {
    [&[3][..], &[2, 0]].map(|regions| world_of(&warm_cluster(regions, "").world().cluster))
}

/// Dismisses the running plan, and checks that writes return with nothing lost once the faults have ended.
fn dismiss(mut world: World, lost: Option<&str>, case: &str) {
    let plan = world.durable().run.as_ref().unwrap().digest.clone();
    lost.inspect(|standby| world.inject(&Fault::PowerOff(node(standby))));
    world.operator_requests(OperatorRequest::Dismiss { plan, reason: "a test".into() });
    world.pass(8);
    world.inject(&Fault::PowerOn(vec![Whom::Powerless]));
    world.inject(&Fault::Hold(None));
    let healed = world.now + Span::secs(3);
    world.reach(case, |world| world.oracle.last_ack() > healed && world.durable().run.is_none());
    assert_eq!(
        (&world.oracle.violations[..], &world.oracle.lost[..]),
        (&[][..], &[][..]),
        "{case}"
    );
    assert!(!world.oracle.forgiven, "{case}");
}

/// Follows the plan that was just requested.
fn dismiss_at_each_step(mut world: World, kind: PlanKind, standby: &str) {
    world.reach(kind.word(), |world| world.durable().run.is_some());
    assert_eq!(world.durable().run.as_ref().unwrap().plan.kind, kind);
    while let Some(due) = world.durable().run.as_ref().and_then(|run| run.due()) {
        for lost in [None, Some(standby)] {
            dismiss(
                world.clone(),
                lost,
                &format!("{} at {}, without {lost:?}", kind.word(), due.word()),
            );
        }
        world.reach("the next step", |world| {
            world.durable().run.as_ref().is_none_or(|run| run.due() != Some(due))
        });
    }
}

#[test]
fn a_switchover_and_a_failback_are_dismissed_without_loss() {
    for mut world in clusters() {
        world.inject(&Fault::Switchover(Some(node("n2")), false));
        dismiss_at_each_step(world.clone(), PlanKind::Switchover, "n2");
        world.pass(20);
        world.inject(&Fault::Failback);
        dismiss_at_each_step(world, PlanKind::Failback, "n1");
    }
}

#[test]
fn a_failover_and_a_resume_are_dismissed_without_loss() {
    for mut world in clusters() {
        world.inject(&Fault::Hold(Some(Span::secs(600))));
        let mut crashed = world.clone();
        world.inject(&Fault::PowerOff(node("n1")));
        world.pass(6);
        world.inject(&Fault::Switchover(Some(node("n2")), false));
        if world.cluster.data_nodes().count() == 2 {
            // The test write needs a standby.
            world.reach("the plan", |world| world.durable().run.is_some());
            world.inject(&Fault::PowerOn(vec![Whom::Powerless]));
        }
        dismiss_at_each_step(world, PlanKind::Failover, "n2");
        crashed.hosts[0]
            .agent
            .as_mut()
            .unwrap()
            .machine
            .adopt_policy(Strategy::Manual, Span::secs(1));
        crashed.inject(&Fault::KillDatabase(node("n1")));
        crashed.pass(6);
        crashed.inject(&Fault::Resume);
        dismiss_at_each_step(crashed, PlanKind::Resume, "n2");
    }
}

#[test]
fn an_upgrade_is_dismissed_without_loss() {
    for mut world in clusters() {
        let upgrade = Some(Box::new(terms(false)));
        world.operator_proposes(Proposal { upgrade, ..Proposal::default() });
        dismiss_at_each_step(world, PlanKind::Upgrade, "n2");
    }
}

#[test]
fn a_traffic_shift_is_dismissed_without_loss() {
    let nodes = (1..=3).map(|number| {
        format!(
            "{{node_id: n{number}, hostname: h, region: r, role: primary, share: 10, capacity: 30}}"
        )
    });
    let text = format!(
        "{{cluster_id: c, name: C, pattern: active_active, lease_ms: 2000, regions: [r], nodes: [{}]}}",
        Vec::from_iter(nodes).join(", ")
    );
    let mut world = world_of(&config::cluster::parse("c".as_ref(), &text).unwrap());
    world.operator_proposes(Proposal { away: vec!["n1".into()], ..Proposal::default() });
    dismiss_at_each_step(world, PlanKind::Switchover, "n2");
}

#[test]
fn the_removal_of_the_last_copy_is_a_violation() {
    let [mut world, _] = clusters();
    for host in 0..3 {
        assert_eq!(world.oracle.violations, []);
        world.keeping_last_copy(host, |world| world.hosts[host].db.has_data = false);
        if host == 0 {
            // Either standby may lack the newest write.
            world.hosts[2].db = world.hosts[0].db.clone();
            world.hosts[2].db.has_data = true;
        }
    }
    assert_eq!(world.oracle.violations[0].law, "the last copy is kept");
}
