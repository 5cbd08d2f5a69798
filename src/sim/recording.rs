//! Simulates one failure from the state of a live cluster, and keeps what the plane saw at each step.

use quorate_health as health;
use quorate_model::constraints::{Promotion, PromotionRule};
use quorate_model::protection::Domain;
use quorate_model::record::Record;
use quorate_model::resilience::{DomainLoss, Hint};
use quorate_model::state::Verdict;
use quorate_model::topology::{Cluster, Policy, Strategy};
use quorate_model::view::ClusterView;
use quorate_model::{DatabaseKind, Span};
use quorate_presentation::events::is_routine;
use quorate_runbook::Library;

use crate::scenario::{self, requirements};
use crate::world::World;
use crate::{Fault, Outcome, Scenario, Whom, run, whatif};

const TICK: Span = Span::millis(50);
/// Writes count as stopped after this long without an acknowledgement.
const STALL: Span = Span::millis(250);
/// Later steps are merged into the last.
const STEPS_MAX: usize = 60;

/// What to simulate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Every host of a node, site or region loses power.
    Loss(Domain, String),
    /// A built-in scenario.
    Scenario(String),
}

impl Failure {
    pub fn title(&self) -> String {
        match self {
            Self::Loss(Domain::Node, name) => format!("{name} is lost"),
            Self::Loss(kind, name) => format!("{} {name} is lost", kind.word()),
            Self::Scenario(name) => name.replace('_', " "),
        }
    }
}

/// A finished simulation.
#[derive(Clone, Debug)]
pub struct Recording {
    /// At least two: the start and the end.
    pub steps: Vec<Step>,
    pub outcome: Outcome,
    /// The real plane's assessment of the same loss. It also knows the lag, the routes and where the planes are.
    pub assessed: Option<DomainLoss>,
    /// The title of the runbook that was suggested, preferably while writes were stopped.
    pub runbook: Option<String>,
    /// Whether the scenario has an operator who confirms plans.
    pub has_operator: bool,
}

#[derive(Clone, Debug)]
pub struct Step {
    pub at: Span,
    pub view: ClusterView,
    /// Without a plane, the view says only which hosts are off.
    pub has_plane: bool,
    /// What the simulated client experiences.
    pub writes: bool,
    /// The records since the previous step.
    pub events: Vec<Record>,
}

/// Why the simulator cannot stand in for this cluster now.
pub fn obstacle(view: &ClusterView) -> Option<&'static str> {
    match view.engine {
        _ if view.supervisor.is_some() => Some("another tool runs this cluster"),
        DatabaseKind::Postgres => view
            .losses
            .is_empty()
            .then_some("a simulation needs a plane, a primary and no running plan"),
        _ => Some("the simulator models only PostgreSQL"),
    }
}

fn of_loss(loss: &DomainLoss, lease: Span) -> Scenario {
    let mut scenario = whatif::scenario(
        &loss.name,
        Fault::PowerOff(loss.nodes.iter().cloned().map(Whom::Node).collect()),
    );
    if matches!(loss.hint, Some(Hint::Plane | Hint::Etcd | Hint::PlaneDown)) {
        scenario.events.push((Span::ZERO, Fault::KillPlane(0)));
    }
    Scenario {
        run_for: Some(lease + Span::millis(loss.downtime_ms.unwrap_or(0)) + Span::secs(12)),
        ..scenario
    }
}

pub fn record(
    (cluster, policy): (&Cluster, &Policy),
    live: &ClusterView,
    runbooks: &Library,
    failure: &Failure,
) -> Result<Recording, String> {
    obstacle(live).map_or(Ok(()), Err)?;
    let (scenario, assessed) = match failure {
        Failure::Loss(kind, name) => {
            let loss = live
                .losses
                .iter()
                .find(|loss| (&loss.kind, &loss.name) == (kind, name))
                .ok_or("it is no longer part of the cluster")?;
            (of_loss(loss, cluster.lease), Some(loss.clone()))
        }
        Failure::Scenario(name) => {
            let text = scenario::named(name).ok_or("there is no such scenario")?;
            (
                scenario::parse(name.as_ref(), text, cluster)
                    .map_err(|problem| problem.to_string())?,
                None,
            )
        }
    };
    if let lacks @ [_, ..] = &requirements::lacks(cluster, policy, &scenario.needs)[..] {
        return Err(format!("this scenario needs {}", lacks.join("; ")));
    }
    // The copy has no hold, lag, fallback or drift. Where one of them blocks a real failover, it waits too.
    let of_primary = live.losses.iter().find(|loss| loss.kind == Domain::Node && loss.fails_over);
    let is_blocked = live.automation_off.is_some()
        || matches!(
            assessed.as_ref().or(of_primary).and_then(|loss| loss.hint),
            Some(
                Hint::Policy
                    | Hint::InFallback
                    | Hint::Unproved
                    | Hint::Drift
                    | Hint::Estimate
                    | Hint::NoCandidate
                    | Hint::VotersDown
            )
        );
    let mut policy = Policy {
        strategy: if is_blocked { Strategy::Manual } else { policy.strategy },
        ..policy.clone()
    };
    // Nor does it have drains or paused replay, so it follows the real plane's ranking.
    for candidate in live.outlook.candidates.iter().filter(|candidate| candidate.rank <= 1) {
        let rule = if candidate.eligible { Promotion::Prefer } else { Promotion::MustNot };
        let rule = PromotionRule {
            rule,
            until: None,
            reason: "as in the real cluster".into(),
            then: None,
        };
        policy.constraints.promotion.insert(candidate.node.clone(), rule);
    }
    // Its agents read no repository, which would be a finding.
    let cluster = &Cluster { backup: None, ..cluster.clone() };
    let world = whatif::stand(cluster, &policy, live).world();
    let mut steps = vec![];
    let length = scenario.run_for.unwrap_or(cluster.lease + Span::secs(20));
    let outcome = run::play_with(world, &scenario, 1, |world| steps = watch(world, live, length));
    let stopped_first = steps
        .iter()
        .rev()
        .filter(|step| !step.writes)
        .chain(steps.iter().rev().filter(|step| step.writes));
    let is_planned = |step: &Step| {
        step.view
            .run
            .as_ref()
            .is_some_and(|run| run.outcome.is_none() && run.body.kind.is_planned())
    };
    // Planned work has a runbook of the scenario's name, which is never suggested.
    let own =
        runbooks.get(&failure.title().replace(' ', "-")).ok().filter(|own| own.when.is_none());
    let runbook =
        stopped_first.filter(|step| step.has_plane && !is_planned(step)).find_map(|step| {
            runbooks.summaries(Some(&step.view)).into_iter().find(|one| one.suggested)
        });
    Ok(Recording {
        runbook: own.map(|own| own.title.clone()).or(runbook.map(|one| one.title)),
        has_operator: scenario.operator_confirms_after.is_some(),
        steps,
        outcome,
        assessed,
    })
}

fn watch(world: &mut World, live: &ClusterView, length: Span) -> Vec<Step> {
    let begin = world.now;
    let mut seen = world.records.len();
    let mut steps = Vec::<Step>::new();
    loop {
        let engine = world.planes.iter().find_map(|plane| plane.engine());
        let stall =
            if engine.is_some_and(|engine| engine.view().primary.is_none()) { TICK } else { STALL };
        let (at, writes) =
            (world.now.since(begin), world.now.since(world.oracle.last_ack()) < stall);
        let events = world.records[seen..]
            .iter()
            .map(|(_, record)| record)
            .filter(|record| !is_routine(record));
        let has_news = events.clone().next().is_some()
            || steps
                .last()
                .is_none_or(|last| (last.writes, last.has_plane) != (writes, engine.is_some()));
        if has_news && steps.len() < STEPS_MAX || at >= length {
            let mut view = engine.map_or(live, |engine| engine.view()).clone();
            match engine {
                Some(_) => {
                    health::assess(&mut view, health::Sources { engine, ..Default::default() })
                }
                None => {
                    for node in &mut view.nodes {
                        let is_up =
                            world.index(&node.node).is_some_and(|host| world.hosts[host].up);
                        node.verdict = if is_up { Verdict::Unknown } else { Verdict::Failed };
                    }
                }
            }
            steps.push(Step {
                at,
                view,
                has_plane: engine.is_some(),
                writes,
                events: events.cloned().collect(),
            });
            seen = world.records.len();
        }
        if at >= length {
            return steps;
        }
        world.run_until(world.now + TICK);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{primary_lost, recorded};
    use quorate_model::resilience::Returns;

    #[test]
    fn writes_stop_and_return_on_another_node() {
        let (view, Recording { steps, outcome, runbook, .. }) = primary_lost(|_| ());
        let mut writes = Vec::from_iter(steps.iter().map(|step| step.writes));
        writes.dedup();
        assert_eq!(writes, [true, false, true]);
        assert!(outcome.primary_after.is_some() && outcome.primary_after != view.primary);
        assert!(runbook.is_some());
    }

    #[test]
    fn a_standby_that_the_real_plane_rejects_is_not_promoted() {
        let usual = primary_lost(|_| ()).1.outcome.primary_after.unwrap();
        let (_, Recording { outcome, .. }) = recorded("", None, |view| {
            let drained = view.outlook.candidates.iter_mut().find(|one| one.node == usual).unwrap();
            (drained.eligible, drained.rank) = (false, 0);
        });
        assert!(outcome.writable && outcome.primary_after != Some(usual));
    }

    #[test]
    fn planned_work_has_its_own_runbook_and_no_finding_about_backups() {
        let (_, recording) = recorded("backup: {stanza: s}", Some("failback"), |_| ());
        assert_eq!(recording.runbook.unwrap(), "Failback");
        assert!(recording.steps[0].view.findings.iter().all(|one| one.part != "backups"));
    }

    #[test]
    fn what_blocks_the_real_failover_blocks_the_simulated_one() {
        for hint in [Hint::Plane, Hint::Policy, Hint::InFallback] {
            let (_, recording) = primary_lost(|loss| loss.needs(Returns::Operator, hint));
            assert!(!recording.outcome.writable, "{hint:?}");
        }
    }
}
