//! The plan of a diversion.

use std::collections::BTreeSet;

use quorate_model::link::Diversion;
use quorate_model::loss::LossAssessment;
use quorate_model::plan::{Plan, PlanKind, Step, StepKind, is_policy};
use quorate_model::wording::{Refusal, joined};
use quorate_model::{NodeId, Span};

use crate::handlers::Planner;
use crate::planning::plans::{NoPlan, PlanRequest, in_place};

/// Clients wait while the links drain.
const DRAIN_MAX: Span = Span::secs(10);

pub(super) fn draft(planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
    let cluster = planner.cluster;
    let divert = request.what.divert.unwrap_or_default();
    let refused = |why: &str| NoPlan::new(Refusal::Diversion { why: why.into() });
    let now = planner.routing().diversion();
    let own = &cluster.cluster_id;
    let peers = Vec::from_iter(BTreeSet::from_iter(cluster.active_active().map(|link| &link.peer)));
    let peer = match (&request.what.divert_to, &peers[..]) {
        (_, []) => Err("the cluster has no link with direction: both".into()),
        (None, [only]) => Ok(*only),
        (Some(to), _) if peers.contains(&to) => Ok(to),
        _ => Err(format!("name a peer with --to: {}", joined(&peers, " or "))),
    };
    let is_operators = !is_policy(request.requested_by);
    let (from, to) = match (&now.to, divert.back, peer) {
        (Some(peer), true, _) => (peer, own),
        (None, true, _) => return Err(refused("the clients are not diverted")),
        (None, false, peer) => (own, peer.map_err(|why| refused(&why))?),
        (Some(lost), false, Ok(peer)) if divert.skips_drain && lost != peer => (lost, peer),
        // This moves the poolers that have stayed with the primary.
        (Some(first), false, Ok(peer)) if now.is_automatic && first == peer && is_operators => {
            (own, peer)
        }
        (Some(_), false, _) => return Err(refused("the clients are already diverted")),
    };
    if let Some(why) = cluster.undivertible_route().filter(|_| !divert.back) {
        return Err(refused(&why));
    }
    let primary = planner.durable.holder.as_ref().ok_or_else(|| NoPlan::new(Refusal::NeverHeld))?;
    let is_forced = divert.skips_drain;
    if (divert.back || !is_forced)
        && !planner.evidence().fresh_reports().any(|report| report.holding.is_some())
    {
        return Err(refused(&format!("{own} has no reachable primary")));
    }
    let hosts = BTreeSet::from_iter(cluster.routes.iter().flat_map(|route| &route.nodes));
    let (reached, silent): (Vec<&NodeId>, Vec<_>) =
        hosts.into_iter().partition(|node| planner.evidence().has_fresh_report(node));
    if reached.is_empty() {
        return Err(refused(&format!(
            "no pooler's agent is reachable; point the applications at {to} manually"
        )));
    }
    let is_automatic = is_policy(request.requested_by);
    let constraints = match is_forced {
        true if is_automatic => planner.limits().holds_and_rates(&primary.node),
        true => vec![],
        false => planner.limits().permitted(request, primary, PlanKind::Diversion)?,
    };
    if let Some(check) = constraints.iter().find(|check| !check.passed).cloned() {
        return Err(NoPlan::new(Refusal::HeldBack { check }));
    }
    let mut blast_radius = vec![
        format!("PgBouncer sends its clients to {to}, which has only the linked tables of {from}"),
        format!("clients that connect to {from} directly are not moved"),
    ];
    blast_radius.extend(silent.iter().map(|node| {
        format!(
            "the pooler on {node} {} only when its agent returns",
            if is_automatic { "may follow" } else { "follows" }
        )
    }));
    let reports = planner.evidence().fresh_reports().filter_map(|report| report.logical.as_ref());
    let is_partial = reports.flat_map(|own| &own.links).any(|(name, link)| {
        link.is_partial && cluster.active_active().any(|declared| declared.key() == *name)
    });
    Ok(Plan {
        steps: steps(planner, &primary.node, to.as_str(), is_forced),
        loss: match is_forced {
            true if is_automatic => LossAssessment::unknown(format!(
                "what {from} had not sent is unknown, and lost unless it returns"
            )),
            true => LossAssessment::unknown(format!(
                "what {from} has not sent is lost unless it returns"
            )),
            false if let Some(loss) = planner.ranking().unlinked_tables() => {
                LossAssessment::unknown(loss.to_string())
            }
            false if is_partial => LossAssessment::unknown(
                "a link leaves out partitions of its tables; see quorate link status",
            ),
            false => LossAssessment::None {
                proof: "the links drain while clients are paused".into(),
                by: vec![],
                excluded: vec![],
            },
        },
        blast_radius,
        way_back: match (divert.back, peers.len()) {
            (false, _) => "quorate link divert --back".into(),
            (true, ..=1) => "quorate link divert".into(),
            (true, _) => format!("quorate link divert --to {from}"),
        },
        diversion: Some(Diversion {
            version: planner.wall.0.unsigned_abs().max(now.version + 1),
            to: (!divert.back).then(|| to.clone()),
            from: now.to.clone().filter(|_| peers.len() > 1),
            is_automatic,
        }),
        ..in_place(planner, request, primary, PlanKind::Diversion, constraints)
    })
}

fn steps(planner: &Planner<'_>, primary: &NodeId, to: &str, is_forced: bool) -> Vec<Step> {
    let limit =
        planner.cluster.routes.iter().filter_map(|route| Some(route.pooler()?.pause_limit)).min();
    let drain = Step {
        kind: StepKind::Drain,
        node: primary.clone(),
        action: format!("wait until {to} has every commit"),
        precondition: "PgBouncer is paused".into(),
        verification: "each link has confirmed a marker that was written after the pause".into(),
        compensation: "resume PgBouncer".into(),
        budget: limit.unwrap_or(DRAIN_MAX).min(DRAIN_MAX),
    };
    let mut steps = vec![drain];
    planner.routing().add_route_steps(PlanKind::Diversion, primary, &mut steps);
    steps.retain(|step| !is_forced || step.kind == StepKind::Route);
    for step in steps.iter_mut().filter(|step| step.kind != StepKind::Drain) {
        step.precondition = format!("{to} accepts writes");
        step.compensation = "resume PgBouncer".into();
        if step.kind == StepKind::Route {
            step.action = format!("route clients to the primary of {to}");
            step.compensation = "none: the agents keep trying".into();
        }
    }
    steps
}
