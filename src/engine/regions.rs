//! Region health, from the views of all clusters. It only recommends: each cluster still fails over on
//! its own evidence, and an operator starts an evacuation.

use std::collections::BTreeMap;

use quorate_model::constraints::{DecisionClass, DecisionClasses, Failback};
use quorate_model::loss::LossAssessment;
use quorate_model::outlook::{IfDied, Then};
use quorate_model::plan::{PlanKind, Proposal};
use quorate_model::probe::{ProbeState, ProbeStatus};
use quorate_model::recovery::{Act, Ground, RecoveryOption};
use quorate_model::region::{LossRisk, RegionDecision, RegionHealth, RegionPlan};
use quorate_model::state::Verdict;
use quorate_model::supervised::Tool;
use quorate_model::text::counted;
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::{NodeId, Span};

/// How many clusters an evacuation moves at a time, unless the operator chooses otherwise.
pub const WAVE: usize = 2;

/// When the applications are checked after a failover between regions.
pub(crate) const WATCHED: std::ops::Range<Span> = Span::secs(60)..Span::secs(900);

/// A node's health score in thousandths; `None` if it is unknown.
pub fn score(node: &NodeView) -> Option<u64> {
    node.health.as_ref().filter(|_| node.verdict != Verdict::Unknown).map(|health| health.score)
}

fn region_of<'a>(view: &'a ClusterView, node: Option<&NodeId>) -> Option<&'a str> {
    view.nodes.iter().find(|known| Some(&known.node) == node).map(NodeView::region)
}

/// The region of the primary, or of the last one if there is none.
pub fn primary_region(view: &ClusterView) -> Option<&str> {
    region_of(view, view.primary.as_ref().or(view.last_primary.as_ref()))
}

/// Whether more than half of the cluster's nodes in a region have failed.
pub fn has_failed(view: &ClusterView, region: &str) -> bool {
    let there = || view.nodes.iter().filter(|node| node.region() == region);
    2 * there().filter(|node| node.verdict == Verdict::Failed).count() > there().count()
}

/// The data that a cluster would lose if its primary failed now.
pub fn loss(view: &ClusterView) -> Option<&LossAssessment> {
    let IfDied::Judged(death) = &view.outlook.if_primary_died else { return None };
    match &death.then {
        Then::Promotes { loss, .. } | Then::TooMuch { loss, .. } => Some(loss),
        _ => None,
    }
}

/// After a failover between regions: what fails for applications, and
/// the switchover that leads back if the former region has an eligible standby.
pub fn after_regional_failover(view: &ClusterView) -> Option<(String, Option<RecoveryOption>)> {
    let run = view.run.as_ref().filter(|run| run.body.kind == PlanKind::Failover)?;
    let to = view.primary.as_ref().filter(|primary| **primary == run.body.to.node)?;
    let (left, here) = (region_of(view, run.body.demoted())?, region_of(view, Some(to))?);
    let age = run.ended?.until(view.made);
    if left == here || !WATCHED.contains(&age) {
        return None;
    }
    let probe = view.probes.iter().find(|probe| {
        probe.state == ProbeState::Failed
            && probe.region.as_deref().is_none_or(|region| region != left)
    });
    let route = view
        .routes
        .iter()
        .find(|route| route.state == quorate_model::route::RouteState::Failed)
        .map(|route| format!("route {}", route.name));
    let failing = route.or(probe.map(|probe| format!("probe {}", probe.name)))?;
    let back = view
        .outlook
        .candidates
        .iter()
        .find(|c| c.eligible && region_of(view, Some(&c.node)) == Some(left));
    let offer = back.map_or(format!("{left} has no standby to return to"), |back| {
        format!("to return, run quorate plan --to {}", back.node)
    });
    let option = back.map(|back| {
        let ground = Ground::Moves {
            kind: PlanKind::Switchover,
            to: back.node.clone(),
            from: Some(to.clone()),
            loses: false,
        };
        RecoveryOption::new(
            Act::Propose(Proposal { to: Some(back.node.clone()), ..Proposal::default() }),
            ground,
        )
    });
    Some((format!("{failing} fails after the failover to {here}; {offer}"), option))
}

fn risk(view: &ClusterView) -> LossRisk {
    // A running primary is stopped cleanly. Patroni does so too, but gives no evidence of it.
    let runs = |node: &NodeView| {
        view.primary.as_ref() == Some(&node.node)
            && matches!(node.verdict, Verdict::Healthy | Verdict::Degraded)
    };
    let is_patroni = view.supervisor.as_ref().is_some_and(|by| by.tool == Tool::Patroni);
    match loss(view) {
        _ if view.nodes.iter().any(runs) && !is_patroni => LossRisk::None,
        _ if view.links.iter().any(|link| link.active_active) => LossRisk::High,
        Some(LossAssessment::None { .. }) => LossRisk::None,
        Some(LossAssessment::AtMost { bytes, .. }) if *bytes <= view.rpo_bytes => LossRisk::Minimal,
        Some(LossAssessment::AtMost { .. }) => LossRisk::Moderate,
        Some(LossAssessment::Unknown { .. }) | None => LossRisk::High,
    }
}

/// Every region in which a cluster has a node, by name.
pub fn assess(views: &[&ClusterView]) -> Vec<RegionHealth> {
    let mut members: BTreeMap<&str, Vec<(&ClusterView, &NodeView)>> = BTreeMap::new();
    for view in views {
        view.nodes
            .iter()
            .for_each(|node| members.entry(node.region()).or_default().push((view, node)));
    }
    // Clusters that share a file run the same probes, which count once.
    let probes = |region: &str| {
        let all = views
            .iter()
            .flat_map(|view| &view.probes)
            .filter(|probe| probe.region.as_deref() == Some(region));
        let mut all: Vec<&ProbeStatus> = all.collect();
        all.sort_by_key(|probe| (&probe.name, probe.score().is_none(), probe.score()));
        all.dedup_by_key(|probe| &probe.name);
        all
    };
    let mean = |region: &str, nodes: &[(&ClusterView, &NodeView)]| {
        let of_nodes = nodes.iter().filter_map(|(_, node)| score(node));
        let known: Vec<u64> =
            of_nodes.chain(probes(region).into_iter().filter_map(ProbeStatus::score)).collect();
        let mean = known.iter().sum::<u64>().checked_div(known.len() as u64)?;
        // Probes alone can show that a region is unhealthy, but not that its databases run.
        let has_known_node = nodes.iter().any(|(_, node)| score(node).is_some());
        (has_known_node || mean < DecisionClasses::default().graceful_below).then_some(mean)
    };
    let scores =
        members.iter().map(|(name, nodes)| (*name, mean(name, nodes))).collect::<Scores<'_>>();
    let health = |(name, nodes): (&&str, &Vec<(&ClusterView, &NodeView)>)| {
        let unhealthy = nodes.iter().filter(|(_, node)| node.verdict != Verdict::Healthy);
        let failed =
            unhealthy.map(|(view, node)| format!("{}/{}: {}", view.cluster, node.node, node.why));
        let failing = probes(name).into_iter().filter(|probe| probe.state != ProbeState::Healthy);
        let failed = failed.chain(failing.map(|probe| {
            format!(
                "{}{} is {}: {}",
                RegionHealth::PROBE,
                probe.name,
                probe.state.word(),
                probe.why
            )
        }));
        RegionHealth {
            region: (*name).to_owned(),
            healthy: scores[name]
                .is_some_and(|score| score >= DecisionClasses::default().graceful_below),
            score: scores[name].map(|score| score as f64 / 1e3),
            failed_checks: failed.collect(),
            last_check_time: nodes
                .iter()
                .map(|(view, _)| view.made)
                .min()
                .unwrap_or_default()
                .rfc3339(),
            nodes: nodes.len(),
            primaries: views.iter().filter(|view| primary_region(view) == Some(name)).count(),
            plan: recommend(views, name, &scores),
        }
    };
    members.iter().map(health).collect()
}

/// Each region's score in thousandths.
type Scores<'a> = BTreeMap<&'a str, Option<u64>>;

fn recommend(views: &[&ClusterView], region: &str, scores: &Scores<'_>) -> RegionPlan {
    let plan = |decision,
                (source, target): (&str, Option<&str>),
                moving: &[&ClusterView],
                reason| {
        let waves = moving.chunks(WAVE).filter_map(|wave| wave.iter().map(|view| view.rto).max());
        RegionPlan {
            source_region: source.to_owned(),
            target_region: target.map(str::to_owned),
            decision,
            reason,
            clusters: moving.iter().map(|view| view.cluster.clone()).collect(),
            estimated_duration_seconds: waves.map(|longest| longest.as_millis() / 1_000).sum(),
            data_loss_risk: moving.iter().map(|view| risk(view)).max().unwrap_or(LossRisk::None),
        }
    };
    let nothing = |why: &str| plan(RegionDecision::NoAction, (region, None), &[], why.to_owned());
    let Some(score) = scores[region] else { return nothing("its health is unknown") };
    let (here, away): (Vec<&ClusterView>, Vec<_>) =
        views.iter().partition(|view| primary_region(view) == Some(region));
    let limits = DecisionClasses::default();
    let (decision, limit) = match limits.of(score) {
        DecisionClass::Immediate => (RegionDecision::Immediate, limits.immediate_below),
        DecisionClass::Graceful => (RegionDecision::Graceful, limits.graceful_below),
        DecisionClass::None => {
            let can_return =
                |view: &&ClusterView| region_of(view, view.failback_ready.as_ref()) == Some(region);
            let returning: Vec<_> = away.into_iter().filter(can_return).collect();
            let source = returning.first().and_then(|view| primary_region(view));
            let Some(source) = source.filter(|_| score >= Failback::default().score_at_least)
            else {
                return nothing("its health is at least 0.5");
            };
            let reason =
                format!("it has recovered, and {} can return", counted(returning.len(), "cluster"));
            return plan(RegionDecision::Failback, (source, Some(region)), &returning, reason);
        }
    };
    if here.is_empty() {
        return nothing("it is unhealthy, but has no primary");
    }
    let here = Vec::from_iter(here.into_iter().filter(|view| view.diverted_to.is_none()));
    if here.is_empty() {
        return nothing("it is unhealthy, but its clients are diverted");
    }
    // The best target can take the most clusters, which rules out regions that residency forbids.
    let takes = |name: &str| {
        let has_candidate = |view: &&&ClusterView| {
            view.outlook
                .candidates
                .iter()
                .any(|c| c.eligible && region_of(view, Some(&c.node)) == Some(name))
                || view
                    .links
                    .iter()
                    .any(|link| link.active_active && link.region.as_deref() == Some(name))
        };
        here.iter().filter(has_candidate).count()
    };
    let fit = scores
        .iter()
        .filter(|(name, score)| **score >= Some(limits.target_at_least) && takes(name) > 0);
    let target =
        fit.rev().max_by_key(|(name, score)| (takes(name), **score)).map(|(name, _)| *name);
    let none = if target.is_some() {
        ""
    } else {
        "; no region with a health of 0.7 has an eligible standby"
    };
    plan(
        decision,
        (region, target),
        &here,
        format!("its health is below {}{none}", limit as f64 / 1e3),
    )
}
