//! One run of a scenario: warm up the cluster, inject the faults, collect the outcome.

use quorate_engine::Engine;
use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::plan::Plan;
use quorate_model::request::OperatorRequest;
use quorate_model::resilience::{DomainLoss, Places};
use quorate_model::state::Phase;
use quorate_model::topology::{Cluster, Policy};
use quorate_model::view::{ClusterView, Explanation, Outcome as RunOutcome};
use quorate_model::wording::Part;
use quorate_model::{Epoch, NodeId, Span, Timestamp};
use serde::Serialize;

use crate::invariants::oracle::Violation;
use crate::scenario::{Expectation, Scenario};
use crate::world::{Conditions, Event, Fact, World};

/// Long enough for every failure detector to collect its samples, so that the plane can detect
/// missing heartbeats.
const WARM_UP: Span = Span::millis(3_200);
/// A run that has not become idle ends after this long.
const LIMIT: Span = Span::secs(120);
/// How long a cluster must stay idle before the run ends.
const REST: Span = Span::millis(400);

/// The result of a simulation run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Outcome {
    /// Name of the scenario.
    pub scenario: String,
    /// Seed of the run.
    pub seed: u64,
    /// Id of the cluster.
    pub cluster: String,
    /// Id of the policy.
    pub policy: String,
    /// The primary at the start; `None` if there was none, or in a multi-writer cluster.
    pub primary_before: Option<NodeId>,
    /// The primary at the end; `None` as for `primary_before`.
    pub primary_after: Option<NodeId>,
    /// The epoch at the start.
    pub epoch_before: Epoch,
    /// The epoch at the end.
    pub epoch_after: Epoch,
    /// Whether clients' writes are acknowledged at the end.
    pub writable: bool,
    /// The longest time after the first event in which no write was acknowledged.
    pub outage: Span,
    /// Recovery time of the last role change, as measured by the plane.
    pub(crate) rto: Option<Span>,
    /// Data-loss assessment of the last role change.
    pub account: Option<LossAssessment>,
    /// How the former primary was fenced.
    pub(crate) fence: Option<FenceRung>,
    /// How the last role change ended; `None` if none finished.
    pub ended: Option<RunOutcome>,
    /// That role change in full. It is not part of the saved result.
    #[serde(skip)]
    pub run: Option<quorate_model::view::RunView>,
    /// The plane's phase at the end.
    pub(crate) phase: Phase,
    /// Number of writes acknowledged to clients.
    pub acknowledged: usize,
    /// Multi-writer clusters: acknowledged writes that conflicted with an unseen write to the same
    /// key. One write of each pair is overwritten.
    pub met: usize,
    /// Numbers of the acknowledged writes that were lost.
    pub lost: Vec<u64>,
    /// The invariants that were violated; empty if all held.
    pub violations: Vec<Violation>,
    /// Expectations that were not met, and script events that matched no node.
    pub unmet: Vec<String>,
    /// Simulated nanoseconds from the first event to the end.
    pub(crate) took: Span,
    /// Number of events simulated.
    pub(crate) events: u64,
    /// Counts of unhealthy states and of the recovery options tried in them.
    pub walked: crate::Walked,
    /// The event log.
    pub facts: Vec<Fact>,
}

/// A cluster warmed up and ready; each run is a clone of it.
#[derive(Clone, Debug)]
pub struct WarmCluster {
    world: World,
}

impl WarmCluster {
    pub fn cluster(&self) -> &Cluster {
        &self.world.cluster
    }

    /// Warms a formed cluster up.
    pub fn new(
        cluster: &Cluster,
        policy: &Policy,
        conditions: &Conditions,
        seed: u64,
        keep_facts: bool,
    ) -> Self {
        Self::from(World::formed(cluster, policy, conditions, seed), keep_facts)
    }

    pub(super) fn from(mut world: World, keep_facts: bool) -> Self {
        world.keep_facts = keep_facts;
        world.run_until(Timestamp(WARM_UP.0));
        Self { world }
    }

    /// Runs the cluster without faults for `rest` longer.
    #[must_use]
    pub(crate) fn after_idle(mut self, rest: Span) -> Self {
        let until = self.world.now + rest;
        self.world.run_until(until);
        self
    }

    /// Runs until the plane's view satisfies `seen`, for at most `most`.
    #[must_use]
    pub(super) fn until(mut self, seen: impl Fn(&ClusterView) -> bool, most: Span) -> Self {
        let end = self.world.now + most;
        while !seen(self.engine().view()) && self.world.now < end {
            self = self.after_idle(Span::millis(100));
        }
        self
    }

    #[cfg(test)]
    pub(super) fn world_mut(&mut self) -> &mut World {
        &mut self.world
    }
    pub(super) fn inject(&mut self, fault: &crate::Fault) {
        self.world.inject(fault);
    }
    pub(super) fn world(&self) -> World {
        self.world.clone()
    }
    fn engine(&self) -> &Engine {
        self.world.planes[0]
            .engine()
            .unwrap_or_else(|| unreachable!("a warm cluster has a running plane"))
    }
    /// The plane's view of the cluster.
    pub fn view(&self) -> ClusterView {
        self.engine().view().clone()
    }
    /// What the loss of each node, site and region would do.
    pub fn domain_losses(&self, places: &Places) -> Vec<DomainLoss> {
        self.engine().domain_losses(places)
    }

    /// The plane's explanation of the current state.
    pub fn explain(&self) -> Explanation {
        self.engine().explain()
    }
    /// The plane's verification checks.
    fn verify(&self) -> (Vec<Part>, u64) {
        self.engine().verify()
    }
    /// The plan that this request would produce.
    ///
    /// # Errors
    /// The reason why no plan was made.
    pub fn propose(&self, request: OperatorRequest) -> Result<Plan, String> {
        self.world.clone().operator_plans(0, request)
    }

    /// Requests a verification write, as an operator would, and returns the checks one second
    /// later.
    pub fn verify_by_a_write(&self) -> (Vec<Part>, u64) {
        let mut world = self.world.clone();
        world.operator_requests(OperatorRequest::Verify {
            reason: "requested on the command line".into(),
        });
        let until = world.now + Span::secs(1);
        world.run_until(until);
        Self { world }.verify()
    }

    /// Makes the plan for this request, confirms it, and runs it to its end.
    ///
    /// # Errors
    /// The reason why no plan was made.
    pub fn carry_out(&self, request: OperatorRequest) -> Result<(Plan, Outcome), String> {
        let mut warm = self.clone();
        warm.world.keep_facts = true;
        warm.confirmed(&request, 1)
    }

    /// Like `carry_out`, but with the given seed and after a short random delay.
    ///
    /// # Errors
    /// The reason why no plan was made.
    pub(crate) fn rehearse(
        &self,
        request: &OperatorRequest,
        seed: u64,
    ) -> Result<(Plan, Outcome), String> {
        self.reseeded(seed).confirmed(request, seed)
    }

    /// A reseeded copy, advanced by a random delay so that faults are not aligned with heartbeats.
    fn reseeded(&self, seed: u64) -> Self {
        let mut warm = self.clone();
        warm.world.random = crate::random::Random::new(seed);
        let moment = warm.world.random.span(Span::ZERO, Span::millis(250));
        warm.after_idle(moment)
    }

    fn confirmed(self, request: &OperatorRequest, seed: u64) -> Result<(Plan, Outcome), String> {
        let mut world = self.world;
        let plan = world.operator_plans(0, request.clone())?;
        world.operator_approves(0, &plan.digest());
        let scenario = Scenario {
            name: "dry run".into(),
            story: "An operator confirms the plan.".into(),
            run_for: None,
            operator_confirms_after: None,
            needs: vec![],
            events: vec![],
            expect: vec![],
            waived: vec![],
        };
        Ok((plan, play(world, &scenario, seed)))
    }

    /// Runs a scenario on a copy of this cluster.
    pub fn play(&self, scenario: &Scenario, seed: u64) -> Outcome {
        play(self.reseeded(seed).world, scenario, seed)
    }
}

/// Runs a scenario from the beginning.
pub fn run(
    cluster: &Cluster,
    policy: &Policy,
    conditions: &Conditions,
    scenario: &Scenario,
    seed: u64,
) -> Outcome {
    WarmCluster::new(cluster, policy, conditions, seed, true).play(scenario, seed)
}

fn play(world: World, scenario: &Scenario, seed: u64) -> Outcome {
    play_with(world, scenario, seed, |world| {
        let begin = world.now;
        let last = scenario.events.last().map_or(begin, |(at, _)| begin + *at);
        match scenario.run_for {
            Some(span) => world.run_watched(begin + span),
            None => world.run_until_idle(last + Span(1), begin + LIMIT),
        }
    })
}

/// Schedules the scenario's faults, lets `advance` run the world, and collects the outcome.
pub(super) fn play_with(
    mut world: World,
    scenario: &Scenario,
    seed: u64,
    advance: impl FnOnce(&mut World),
) -> Outcome {
    let begin = world.now;
    let before = (world.primary(), world.epoch());
    world.first = before.0;
    world.approve_after = scenario.operator_confirms_after;
    world.oracle.watch(begin);
    for (line, (at, fault)) in scenario.events.iter().enumerate() {
        world.script.push(fault.clone());
        world.queue.push(begin + *at, Event::Script(line));
    }
    advance(&mut world);
    let end = world.now;
    let writable =
        end.since(world.oracle.last_ack()) < Span::secs(1) && world.oracle.last_ack() > begin;
    let primary = world.primary();
    if let Some(host) = primary.filter(|_| writable) {
        let (name, db) = (world.name(host), world.hosts[host].db.clone());
        world.oracle.settle(end, name.as_str(), &db);
    }
    world.check_last_drain();
    let engine = world.planes.iter().find_map(|p| p.engine());
    let last_run = engine.and_then(|e| e.snapshot().last_run.clone());
    let several = world.has_several_writers();
    let name = |i: Option<usize>| i.filter(|_| !several).map(|i| world.name(i));
    let mut outcome = Outcome {
        scenario: scenario.name.clone(),
        seed,
        cluster: world.cluster.cluster_id.as_str().to_owned(),
        policy: world.policy.policy_id.clone(),
        primary_before: name(before.0),
        primary_after: name(primary),
        epoch_before: before.1,
        epoch_after: world.epoch(),
        writable,
        outage: world.oracle.longest_gap(end),
        rto: last_run.as_ref().and_then(|r| r.rto),
        account: last_run.as_ref().and_then(|r| r.rpo.clone()),
        fence: last_run.as_ref().and_then(|r| r.fence),
        ended: last_run.as_ref().and_then(|r| r.outcome),
        run: last_run.clone(),
        phase: engine.map_or(Phase::Steady, |e| e.snapshot().phase),
        acknowledged: world.oracle.acknowledged(),
        met: world.oracle.met,
        lost: if world.has_several_writers() {
            world.missing_writes()
        } else {
            world.oracle.lost.clone()
        },
        violations: world.oracle.violations.clone(),
        unmet: vec![],
        took: end.since(begin),
        events: world.events,
        walked: world.walked,
        facts: vec![],
    };
    outcome.unmet = scenario
        .expect
        .iter()
        .filter(|(_, e)| !holds(&world, e, &outcome))
        .map(|(words, _)| words.clone())
        .collect();
    outcome.unmet.append(&mut world.unplayed);
    outcome.facts = std::mem::take(&mut world.facts);
    outcome
}

fn holds(world: &World, expected: &Expectation, outcome: &Outcome) -> bool {
    match expected {
        Expectation::Moved if world.has_several_writers() => {
            outcome.epoch_after > outcome.epoch_before
        }
        Expectation::Share(whom, units) => {
            let shares =
                world.hosts.iter().filter_map(|h| h.record.shares.as_ref()).max_by_key(|s| s.epoch);
            let of = |place: usize| {
                shares.map_or(world.hosts[place].node.share, |s| {
                    s.of.get(&world.name(place)).copied().unwrap_or(0)
                })
            };
            world.places(std::slice::from_ref(whom)).into_iter().all(|place| of(place) == *units)
        }
        Expectation::Converged if world.has_several_writers() => world.is_converged(),
        Expectation::Converged => world.is_whole(),
        Expectation::Moved => {
            outcome.primary_after != outcome.primary_before
                && outcome.epoch_after > outcome.epoch_before
        }
        Expectation::Stays => {
            outcome.primary_after == outcome.primary_before
                && outcome.epoch_after == outcome.epoch_before
        }
        Expectation::PrimaryIs(whom) => {
            let places = world.places(std::slice::from_ref(whom));
            outcome
                .primary_after
                .as_ref()
                .and_then(|n| world.index(n))
                .is_some_and(|i| places.contains(&i))
        }
        Expectation::Writable => outcome.writable,
        Expectation::ReadOnly => !outcome.writable,
        Expectation::Epochs(most) => outcome.epoch_after.0 - outcome.epoch_before.0 <= *most,
        Expectation::NothingLost => outcome.lost.is_empty(),
        Expectation::Rule(rule) => world.records.iter().any(|(_, r)| r.rule == *rule),
        Expectation::NotRule(rule) => !world.records.iter().any(|(_, r)| r.rule == *rule),
        Expectation::Shows(words) => world.records.iter().any(|(_, r)| r.text.contains(words)),
    }
}

impl World {
    /// The highest epoch won, according to any voter's record.
    pub(super) fn epoch(&self) -> Epoch {
        let won = self.hosts.iter().filter_map(|h| h.record.last_won()).map(|w| w.epoch);
        won.chain(self.hosts.iter().filter_map(|h| h.record.shares.as_ref()).map(|s| s.epoch))
            .max()
            .unwrap_or(Epoch(0))
    }

    /// Runs until writes are acknowledged and all planes have been idle for `REST`, or until
    /// `limit`.
    pub(super) fn run_until_idle(&mut self, from: Timestamp, limit: Timestamp) {
        let mut steady_since: Option<Timestamp> = None;
        while self.now < limit {
            let next = self.now + Span::millis(50);
            // Forecasts skip the checks of the planes' views.
            if self.keep_facts {
                self.run_watched(next)
            } else {
                self.run_until(next)
            }
            if self.now < from {
                continue;
            }
            if self.is_idle() {
                if self.now.since(*steady_since.get_or_insert(self.now)) >= REST {
                    return;
                }
            } else {
                steady_since = None;
            }
        }
    }

    fn is_idle(&self) -> bool {
        let writes = self.client.interval == Span::ZERO
            || self.now.since(self.oracle.last_ack()) < Span::millis(200);
        let planes = self.planes.iter().filter_map(|p| p.engine()).all(|e| {
            let s = e.snapshot();
            s.run.is_none()
                && matches!(
                    s.phase,
                    Phase::Steady | Phase::Stabilising | Phase::Aborted | Phase::RolledBack
                )
        });
        writes && planes
    }
}
