//! Simulates a fleet plan on several clusters. They share only the clock and the operator who
//! executes the plan.

use quorate_engine::evacuation::{self, FleetPlan, FleetRun, Terms};
use quorate_model::view::ClusterView;
use quorate_model::{Span, Timestamp, WallTime};
use serde::Serialize;

use crate::run::WarmCluster;
use crate::world::{Fact, World};

/// How often the operator polls each cluster.
const POLL_INTERVAL: Span = Span::millis(100);
/// A role change that has not finished after this long counts as failed.
const ROLE_CHANGE_TIMEOUT: Span = Span::secs(120);

/// The result of a simulated fleet plan.
#[derive(Clone, Debug, Serialize)]
pub struct FleetOutcome {
    /// Final state of the fleet run.
    pub run: FleetRun,
    /// Simulated time it took.
    pub took: Span,
    /// Highest number of concurrent role changes.
    pub most_at_once: usize,
    /// Invariant violations, each with its cluster id.
    pub violations: Vec<(String, crate::Violation)>,
    /// The event log, each entry with its cluster id.
    pub(crate) facts: Vec<(String, Fact)>,
}

/// The fleet plan for these clusters in their current state.
pub fn plan(stands: &[WarmCluster], terms: &Terms, requested_by: &str, reason: &str) -> FleetPlan {
    let views: Vec<ClusterView> = stands.iter().map(WarmCluster::view).collect();
    let made = views.iter().map(|v| v.made).max().unwrap_or(WallTime(0));
    evacuation::plan(&views, terms, made, requested_by, reason)
}

/// Executes the plan on copies of the clusters.
pub fn rehearse(stands: &[WarmCluster], plan: FleetPlan) -> FleetOutcome {
    let mut worlds: Vec<World> = stands.iter().map(WarmCluster::world).collect();
    let began = worlds.iter().map(|w| w.now).max().unwrap_or(Timestamp(0));
    let mut run = FleetRun::new(plan);
    let mut asked: Vec<Option<(Timestamp, u64)>> = vec![None; worlds.len()];
    let mut now = began;
    let mut most_at_once = 0;
    while !run.is_over() {
        for m in run.due() {
            let Some(index) = worlds.iter().position(|w| w.cluster.cluster_id == m.cluster) else {
                continue;
            };
            run.began(&m.cluster);
            match worlds[index].operator_changes_primary(&m) {
                Ok(number) => asked[index] = Some((now, number)),
                Err(why) => run.failed(&m.cluster, why),
            }
        }
        now = now + POLL_INTERVAL;
        most_at_once = most_at_once
            .max(run.standing.values().filter(|s| **s == evacuation::Standing::Running).count());
        for (world, asked) in worlds.iter_mut().zip(&mut asked) {
            world.run_until(now);
            let Some((since, number)) = *asked else { continue };
            let cluster = world.cluster.cluster_id.clone();
            match world.last_run() {
                Some(last) if last.body.number == number => {
                    run.ran(&cluster, &last);
                    *asked = None;
                }
                _ if now.since(since) > ROLE_CHANGE_TIMEOUT => {
                    run.failed(
                        &cluster,
                        format!("not seen to finish within {ROLE_CHANGE_TIMEOUT}"),
                    );
                    *asked = None;
                }
                _ => {}
            }
        }
    }
    let mut facts: Vec<(String, Fact)> = vec![];
    let mut violations = vec![];
    for world in worlds {
        let name = world.cluster.cluster_id.as_str().to_owned();
        violations.extend(world.oracle.violations.iter().map(|v| (name.clone(), v.clone())));
        facts.extend(world.facts.into_iter().filter(|f| f.at >= began).map(|f| (name.clone(), f)));
    }
    facts.sort_by_key(|(_, fact)| fact.at);
    FleetOutcome { run, took: now.since(began), most_at_once, violations, facts }
}
