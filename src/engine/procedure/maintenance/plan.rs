//! The plan of a rolling restart or a change of settings.

use quorate_model::maintenance::{Maintenance, check_changes, describe};
use quorate_model::observation::ResourceState;
use quorate_model::plan::{Plan, PlanKind, Step, StepKind};
use quorate_model::wording::{Refusal, joined};
use quorate_model::{Member, NodeId, Span};

use super::lowering;
use super::progress::report;
use crate::handlers::Planner;
use crate::planning::footprint::{Destination, Footprint};
use crate::planning::plans::{NoPlan, PlanRequest, in_place};
use crate::procedure::Procedure as _;
use crate::procedure::lease_change::LeaseChange;

pub(in crate::procedure) const STEP_MAX: Span = Span::secs(30);
const RESTART_MAX: Span = Span::secs(300);

pub(super) fn draft(planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
    let refused = |why| NoPlan::new(Refusal::Maintenance { why });
    let (primary, wanted) = complete(planner, request).map_err(refused)?;
    let mut plan = match wanted.restarts.contains(&primary.node) {
        true => LeaseChange.draft(planner, request)?,
        false => {
            let constraints = planner.limits().permitted(request, &primary, PlanKind::Settings)?;
            let impact =
                format!("{} reloads its files, and its clients stay connected", primary.node);
            Plan {
                blast_radius: vec![impact],
                ..in_place(planner, request, &primary, PlanKind::Settings, constraints)
            }
        }
    };
    if !plan.kind.is_planned() || plan.accept_unknown_loss {
        return Err(refused("this needs a working primary, and accepts no data loss".into()));
    }
    let standbys = Vec::from_iter(
        wanted.restarts.iter().filter(|node| **node != primary.node && !lowering::is_all(&wanted)),
    );
    let before =
        [StepKind::Check, StepKind::Configure].map(|kind| step(kind, &primary.node, &wanted));
    plan.steps.splice(
        ..0,
        before
            .into_iter()
            .chain(standbys.iter().map(|node| step(StepKind::Restart, node, &wanted))),
    );
    let last = if plan.kind == PlanKind::Settings { StepKind::Verify } else { StepKind::Rejoin };
    match wanted.lowered() {
        [] => plan.steps.push(step(last, &primary.node, &wanted)),
        _ => lowering::extend(&mut plan, &wanted),
    }
    plan.steps.push(step(StepKind::Commit, &plan.to.node, &wanted));
    let change = |(name, value): (&String, &Option<String>)| {
        describe(name, value.as_ref(), wanted.running.get(name))
    };
    let mut impact = Vec::from_iter(wanted.changes.iter().map(change));
    impact.extend((!standbys.is_empty()).then(|| {
        format!("sessions are closed on {}, one standby at a time", joined(standbys, ", "))
    }));
    if !wanted.changes.is_empty() {
        let away =
            planner.cluster.data_nodes().filter(|node| !wanted.nodes.contains(&node.node_id));
        impact.extend(away.map(|node| {
            format!(
                "{} takes no part; it checks and applies the settings when it can",
                node.node_id
            )
        }));
        plan.way_back =
            "if a step fails, every node's files get their old values back; afterwards, \
             another change"
                .into();
    }
    plan.blast_radius.splice(..0, impact);
    let lowers = wanted.lowers.clone().filter(|names| !names.is_empty());
    Ok(Plan {
        maintenance: Some(Box::new(Maintenance { running: Default::default(), lowers, ..wanted })),
        ..plan
    })
}

/// The primary, and the request with the nodes that can take part.
fn complete(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
) -> Result<(Member, Maintenance), String> {
    let mut wanted = request.what.maintenance.as_deref().cloned().unwrap_or_default();
    check_changes(&wanted.changes)?;
    wanted.running.retain(|_, value| !value.contains(char::is_control));
    wanted.restarts.sort();
    wanted.restarts.dedup();
    let running = planner.evidence().fresh_reports().filter(|report| {
        matches!(report.resource.state, ResourceState::Primary | ResourceState::Standby)
    });
    let running = Vec::from_iter(
        running.map(|report| &report.member.node).filter(|node| planner.evidence().is_data(node)),
    );
    let primary =
        planner.durable.holder.clone().filter(|holder| {
            running.contains(&&holder.node) && !planner.evidence().shares_traffic()
        });
    let primary = primary.ok_or("this needs a cluster with agents and a working primary")?;
    if let Some(node) = running.iter().find(|node| report(planner, node).is_none()) {
        return Err(format!(
            "the agent of {node} is too old for this plan. Hint: upgrade it, or restart each \
             standby by name and switch over"
        ));
    }
    let version = |node: &NodeId| report(planner, node).map(|report| report.version);
    wanted.base = running.iter().filter_map(|node| version(node)).max().unwrap_or_default();
    if let Some(node) = wanted.restarts.iter().find(|node| !running.contains(node)) {
        return Err(format!("the server of {node} is not running"));
    }
    // A node that cannot take the present settings must not prevent the change that corrects them.
    wanted.nodes = running
        .into_iter()
        .filter(|node| wanted.changes.is_empty() || version(node) == Some(wanted.base))
        .cloned()
        .collect();
    wanted.restarts.retain(|node| wanted.nodes.contains(node));
    if let Some(names) = &mut wanted.lowers {
        names.retain(|name| {
            wanted.changes.contains_key(name) && wanted.restarts.contains(&primary.node)
        });
    }
    planner.obstacle(&footprint(&wanted, Destination::Unchanged)).map_or(Ok((primary, wanted)), Err)
}

pub(super) fn footprint(wanted: &Maintenance, destination: Destination) -> Footprint {
    let stops = wanted.restarts.iter().map(|node| vec![node.clone()]).collect();
    Footprint { stops, ..Footprint::sending_clients_to(destination) }
}

pub(super) fn step(kind: StepKind, node: &NodeId, wanted: &Maintenance) -> Step {
    let (action, precondition, verification) = match (kind, wanted.changes.is_empty()) {
        (StepKind::Check, _) => (
            "check the plan on every node".into(),
            "their servers are running",
            "every agent accepts the signatures and the values",
        ),
        (StepKind::Configure, true) => (
            "note which server runs on each node".into(),
            "every node has accepted the plan",
            "every agent has stored it",
        ),
        (StepKind::Configure, false) => (
            "write the values and reload, on the standbys first".into(),
            "every node has accepted the plan",
            "each server accepts them, and a new connection",
        ),
        (StepKind::Restart, _) => (
            format!("restart the standby {node}"),
            "the others can acknowledge commits",
            "a new server streams from the primary",
        ),
        (StepKind::Rejoin, _) => (
            format!("start {node} anew as a standby"),
            "it is no longer primary",
            "a new server streams from the primary",
        ),
        (StepKind::Verify, _) => (
            "commit a real write and read it back".into(),
            "every node has the values",
            "the write was read back",
        ),
        _ => (
            "record the result on every node".into(),
            "every earlier step has succeeded",
            "every reachable agent has stored it",
        ),
    };
    let is_undone =
        !wanted.changes.is_empty() && !matches!(kind, StepKind::Check | StepKind::Commit);
    Step {
        kind,
        node: node.clone(),
        action,
        precondition: precondition.into(),
        verification: verification.into(),
        compensation: if is_undone {
            "every node's files get their old values back"
        } else {
            "none needed"
        }
        .into(),
        budget: if matches!(kind, StepKind::Restart | StepKind::Rejoin) {
            RESTART_MAX
        } else {
            STEP_MAX
        },
    }
}
