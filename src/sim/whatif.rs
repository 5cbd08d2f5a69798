//! Builds a simulated cluster from the view of a live one: the same primary, failed nodes,
//! heartbeat interval, network delays, and flush and promotion times. Standbys start without lag.

use quorate_model::constraints::{Promotion, PromotionRule};
use quorate_model::outlook::Rehearsed;
use quorate_model::plan::{Plan, PlanKind, Proposal};
use quorate_model::request::OperatorRequest;
use quorate_model::state::Verdict;
use quorate_model::topology::{Cluster, DeclaredStatus, Policy, Role, Strategy};
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::{NodeId, Span, WallTime};

use crate::forecast::{self, Sample};
use crate::run::WarmCluster;
use crate::scenario::Scenario;
use crate::world::{Conditions, World};
use crate::{Fault, Whom};

/// Number of simulation runs per plan.
const RUNS: u64 = 40;
/// How long to wait for the simulated plane to declare a node failed.
const KNOWN_WITHIN: Span = Span::secs(30);
/// Minimum message delay. A probe cannot measure less.
const DELAY_LEAST: Span = Span(50_000);

/// Conditions from the view's measurements, with defaults for whatever was not measured.
pub(crate) fn conditions(cluster: &Cluster, view: &ClusterView) -> Conditions {
    let plain = Conditions::default();
    let heartbeat = view.nodes.iter().filter_map(|n| n.interval).min().unwrap_or(plain.heartbeat);
    let region = |node: &NodeId| cluster.node(node).map(|n| n.region.as_str());
    let trips = view.nodes.iter().filter_map(|n| n.report.as_ref()).flat_map(|r| {
        r.peers
            .iter()
            .filter_map(move |p| Some((region(&r.member.node) == region(&p.node), p.round_trip?)))
    });
    let (mut near, mut far) = (vec![], vec![]);
    for (same, trip) in trips {
        (if same { &mut near } else { &mut far }).push(Span(trip.0 / 2).max(DELAY_LEAST));
    }
    let median = |mut list: Vec<Span>, plain: Span| {
        list.sort_unstable();
        list.get(list.len() / 2).copied().unwrap_or(plain)
    };
    let deep = |n: &NodeView| {
        let layer = n.health.as_ref()?.layers.iter().find(|l| l.name == "deep")?;
        Some((n.node.clone(), layer.p50))
    };
    let promoted = view
        .run
        .as_ref()
        .and_then(|r| r.steps.iter().find(|s| s.kind == quorate_model::plan::StepKind::Promote))
        .and_then(|s| s.took);
    let promotion = promoted
        .filter(|t| *t > Span::ZERO)
        .map_or(plain.promotion, |t| (Span(t.0 / 2), Span(t.0 * 3 / 2)));
    // A standby's flush takes at least the lag that the primary measures, whatever its cause.
    let mut flush: std::collections::BTreeMap<NodeId, Span> =
        view.nodes.iter().filter_map(deep).collect();
    let primary = view
        .nodes
        .iter()
        .find(|n| Some(&n.node) == view.primary.as_ref())
        .and_then(|n| n.report.as_ref());
    for standby in primary.iter().flat_map(|r| &r.resource.standbys) {
        if let Some(lag) = standby.lag {
            let known = flush.entry(standby.node.clone()).or_default();
            *known = (*known).max(lag);
        }
    }
    Conditions {
        heartbeat,
        flush,
        delay_near: median(near, plain.delay_near),
        delay_far: median(far, plain.delay_far),
        promotion,
        begins: view.made,
        ..plain
    }
}

/// A simulated cluster in the state that `view` shows.
pub fn stand(cluster: &Cluster, policy: &Policy, view: &ClusterView) -> WarmCluster {
    let conditions = conditions(cluster, view);
    let holder = view.primary.as_ref().or(view.last_primary.as_ref());
    let index = holder.and_then(|p| cluster.nodes.iter().position(|n| n.node_id == *p));
    let index =
        index.or_else(|| cluster.nodes.iter().position(|n| n.role == Role::Primary)).unwrap_or(0);
    let world = World::formed_under(cluster, policy, &conditions, 1, index, view.epoch);
    let off = |n: &&NodeView| n.verdict == Verdict::Failed || n.heartbeat_age.is_none();
    let off: Vec<NodeId> = view.nodes.iter().filter(off).map(|n| n.node.clone()).collect();
    without(WarmCluster::from(world, false), &off)
}

/// A simulated cluster in the state that `cluster.yaml` declares, after it has run for `rest`:
/// nodes with `status: failed` are down, and those with `status: degraded` are promoted last.
pub fn declared(
    cluster: &Cluster,
    policy: &Policy,
    conditions: &Conditions,
    rest: Span,
    keep_facts: bool,
) -> WarmCluster {
    let with = |status| cluster.nodes.iter().filter(move |n| n.status == status);
    let mut policy = policy.clone();
    for node in with(DeclaredStatus::Degraded) {
        let reason = "status: degraded in cluster.yaml".into();
        let last = PromotionRule { rule: Promotion::PreferNot, until: None, reason, then: None };
        policy.constraints.promotion.entry(node.node_id.clone()).or_insert(last);
    }
    // The failover is what the user wants to see planned, so it must not have run already.
    if with(DeclaredStatus::Failed).any(|n| n.role == Role::Primary) {
        policy.strategy = Strategy::Manual;
    }
    let off: Vec<NodeId> = with(DeclaredStatus::Failed).map(|n| n.node_id.clone()).collect();
    without(WarmCluster::new(cluster, &policy, conditions, 1, keep_facts).after_idle(rest), &off)
}

/// Powers nodes off and waits until the plane knows. They ran first: silence counts as a failure
/// only for a node that was seen before.
fn without(mut warm: WarmCluster, off: &[NodeId]) -> WarmCluster {
    for node in off {
        warm.inject(&Fault::PowerOff(vec![Whom::Node(node.clone())]));
    }
    let failed = |n: &NodeView| n.verdict == Verdict::Failed || !off.contains(&n.node);
    warm.until(|view| view.nodes.iter().all(failed), KNOWN_WITHIN)
}

/// Simulates the plan's role change from the current state, as if it were confirmed now. `None` if
/// the simulated plane would not make the same plan. Data loss is not simulated, because standbys
/// start without lag; see the plan's own assessment. `rest` is called before each run.
pub fn rehearse(
    warm: &WarmCluster,
    plan: &Plan,
    made: WallTime,
    rest: impl Fn(),
) -> Option<Rehearsed> {
    // A failback has the steps of a switchover. As a failback it would be refused, because the
    // simulated target has not been healthy for long enough.
    let kind = if plan.kind.is_planned() { PlanKind::Switchover } else { plan.kind };
    let resume = kind == PlanKind::Resume;
    let to = (!resume).then(|| plan.to.node.clone());
    let accept_unknown_loss = plan.accept_unknown_loss;
    let asked = Proposal { to, resume, accept_unknown_loss, ..Proposal::default() };
    let request = OperatorRequest::Propose(asked);
    let samples: Option<Vec<Sample>> = (0..RUNS)
        .map(|seed| {
            rest();
            let (made, outcome) = warm.rehearse(&request, seed).ok()?;
            let same = made.kind == kind && made.to.node == plan.to.node;
            same.then(|| Sample::from(&outcome))
        })
        .collect();
    let sum = forecast::sum_up("plan", &samples?);
    // The simulated servers have no unlogged tables.
    let transfer = plan.unlogged.as_ref().map_or(Span::ZERO, |transfer| transfer.estimate);
    Some(Rehearsed {
        plan: plan.digest(),
        made,
        runs: sum.runs,
        outage_p50: sum.outage_p50 + transfer,
        outage_max: sum.outage_max + transfer,
        read_only: sum.read_only,
        stayed: sum.runs - sum.moved,
    })
}

pub(super) fn scenario(name: &str, fault: Fault) -> Scenario {
    Scenario {
        name: name.into(),
        story: String::new(),
        run_for: None,
        operator_confirms_after: None,
        needs: vec![],
        events: vec![(Span::ZERO, fault)],
        expect: vec![],
        waived: vec![],
    }
}

/// The primary's database is killed.
pub fn process_dies() -> Scenario {
    scenario("if the primary died now", Fault::KillDatabase(vec![Whom::Primary]))
}

/// The primary's host loses power.
pub fn host_dies() -> Scenario {
    scenario("if the primary's host died now", Fault::PowerOff(vec![Whom::Primary]))
}
