//! When the plane replaces a primary without an operator.

use quorate_model::estimate::{LastRenewal, WalTrail};
use quorate_model::fixtures::{member, report, stepped_down};
use quorate_model::observation::{CheckTimes, NodeReport};
use quorate_model::plan::{Plan, PlanKind, StepKind};
use quorate_model::topology::Strategy;
use quorate_model::{Span, SyncSet};

use crate::testing::World;

/// The plan that starts within 20 s, while the primary's reports are changed like this.
fn started(world: &mut World, change: impl Fn(&mut NodeReport)) -> Option<Plan> {
    (0..200).find_map(|_| {
        let mut reports = ["n1", "n2", "n3"].map(report);
        change(&mut reports[0]);
        reports.into_iter().for_each(|report| world.receive(report));
        world.pass(100);
        world.engine.snapshot().run.as_ref().map(|run| run.plan.clone())
    })
}

#[test]
fn a_proposal_ends_with_its_cause_even_while_it_collects_approvals() {
    let mut world = World::steady(Strategy::Manual);
    let took = Some(Span::secs(5));
    started(&mut world, |own| {
        own.resource.check = CheckTimes { live: took, ready: took, deep: took }
    });
    let pending = world.engine.snapshot().pending.clone().unwrap();
    let expires = Some(pending.plan.made + Span::secs(600));
    world.input(crate::Input::Deadline { plan: pending.digest, expires });
    started(&mut world, |_| {});
    assert!(world.engine.snapshot().pending.is_none());
}

#[test]
fn a_slow_primary_is_switched_over_unless_it_is_busy() {
    let slow = |busy| {
        move |report: &mut NodeReport| {
            let took = Some(Span::secs(5));
            report.resource.check = CheckTimes { live: took, ready: took, deep: took };
            report.resource.busy = busy;
        }
    };
    assert!(started(&mut World::steady(Strategy::Automatic), slow(false)).is_some());
    let mut world = World::steady(Strategy::Automatic);
    assert_eq!(started(&mut world, slow(true)), None);
    assert_eq!(started(&mut world, |_| {}), None, "nor when the load has ended");
}

/// The target of the failover after n1 and n3 were lost with 32 MiB that the others lack. The last
/// renewal is from before that WAL.
fn successor_accepting(limit: &str) -> Option<String> {
    let nodes = ["n1", "n2", "n3", "n4", "n5"];
    let mut world = World::with_keys(&format!(
        "  - {{node_id: n4, hostname: h4, role: secondary, region: r}}\n  \
         - {{node_id: n5, hostname: h5, role: secondary, region: r}}\n\
         synchronous_standbys: 0\naccept_estimated_loss: {{max_lag: 1m, max_lag_bytes: {limit}}}"
    ));
    world.engine.policy.strategy = Strategy::Automatic;
    (0..100).find_map(|round| {
        let has_failed = round >= 20;
        for node in nodes {
            let is_lost = ["n1", "n3"].contains(&node);
            let mut report = report(node);
            let end = report.resource.position;
            let trail = WalTrail { timeline: end.timeline, samples: vec![(end.lsn, 0)] };
            report.vote.renewal =
                Some(LastRenewal { order: (report.vote.epoch, 1), trail: Some(trail) });
            report.vote.history[0].sync = SyncSet::default().into();
            report.holding.iter_mut().for_each(|holding| holding.sync = SyncSet::default());
            report.vote.members = nodes.map(member).into();
            report.vote.voters = nodes.len();
            report.resource.position.lsn.0 += if is_lost { 32 << 20 } else { 0 };
            if round >= 50 {
                report.vote.releases = stepped_down(node).vote.releases;
                report.vote.released = true;
            }
            if !(is_lost && has_failed) {
                world.receive(report);
            }
        }
        world.pass(100);
        world.engine.snapshot().run.as_ref().map(|run| run.plan.to.node.to_string())
    })
}

#[test]
fn wal_on_lost_nodes_blocks_a_failover_only_beyond_the_accepted_lag() {
    assert_eq!(successor_accepting("256MiB").as_deref(), Some("n2"));
    assert_eq!(successor_accepting("16MiB"), None);
}

#[test]
fn a_primary_with_a_full_disk_is_switched_over_without_a_checkpoint_if_that_is_safe() {
    fn fill(report: &mut NodeReport) {
        report.vote.votes = false;
        report.resource.disk_total = 1 << 30;
        report.resource.disk_free = 0;
    }
    let plan = started(&mut World::steady(Strategy::Automatic), fill).unwrap();
    assert_eq!((plan.kind, plan.steps[0].kind), (PlanKind::Switchover, StepKind::Arm));
    let mut world = World::steady(Strategy::Automatic);
    world.engine.cluster.engine = quorate_model::DatabaseKind::Redis;
    assert_eq!(started(&mut world, fill), None);
    assert!(world.engine.triggers.refusal.contains("could be lost"));
    let mut world = World::steady(Strategy::Automatic);
    world.engine.cluster.synchronous_standbys = 2;
    assert_eq!(started(&mut world, fill), None);
    let refusal = &world.engine.triggers.refusal;
    assert!(refusal.contains("would wait for a standby"), "{refusal}");
    let options = world.engine.recovery().recovery_options();
    assert!(options.iter().all(|option| option.loss.is_none()), "{options:?}");
}

#[test]
fn in_a_fleet_a_late_evaluation_starts_no_failover_that_the_plane_has_not_foreseen() {
    use crate::Input;
    let mut world = World::steady(Strategy::Automatic);
    world.input(Input::Fleet(String::new()));
    // The plane is behind, and passes on 5 s of the standbys' reports at once.
    for _ in 0..50 {
        world.now = world.now + Span::millis(100);
        for mut standby in ["n2", "n3"].map(report) {
            standby.resource.receiving_from = None;
            world.receive_queued(standby);
        }
    }
    assert!(!world.engine.is_about_to_fail_over());
    world.input(Input::Wakeup);
    assert!(world.orders().is_empty() && world.engine.is_about_to_fail_over());
    world.input(Input::Wakeup);
    assert_eq!(world.orders(), ["arm"]);
}
