//! When a primary that still has its lease is replaced.

use crate::engine::tests::{World, report};
use crate::model::Span;
use crate::model::observation::{CheckTimes, NodeReport};
use crate::model::plan::Plan;
use crate::model::topology::Strategy;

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
