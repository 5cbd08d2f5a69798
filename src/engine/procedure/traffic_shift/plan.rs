//! The plan of a traffic shift: its shares, steps and effect on clients.

use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::plan::{Candidate, Plan, PlanKind, Proposal, Step, StepKind};
use quorate_model::share::{Conflicts, ShareChange};
use quorate_model::state::Verdict;
use quorate_model::topology::Node;
use quorate_model::wording::{Basis, Excluded, Refusal, joined};
use quorate_model::{Member, NodeId, Span};

use crate::handlers::Planner;
use crate::planning::plans::{NoPlan, PlanRequest};
use crate::sharing::distribute::Distribution;
use crate::sharing::units_of;

/// Builds a plan that changes the traffic shares.
///
/// # Errors
/// The failed check with its hint, and the rule to record it under.
pub(super) fn draft_shares(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
) -> Result<Plan, NoPlan> {
    let what = &request.what;
    if what.resume {
        return Err(NoPlan::new(Refusal::NoSingleRole));
    }
    if let Some(to) = &what.to {
        return Err(NoPlan::new(Refusal::NoSingleTarget { node: to.clone() }));
    }
    let subject =
        planner.sharing().least_healthy().ok_or_else(|| NoPlan::new(Refusal::NoShares))?;
    if let Some(unknown_identity) = what.away.iter().find(|n| !planner.evidence().is_data(n)) {
        return Err(NoPlan::new(Refusal::CannotShare { node: unknown_identity.clone() }));
    }
    let directed = match request.directed {
        true => Some(
            planner
                .sharing()
                .directed(&planner.ranking().candidates(None), what.rollout.as_ref())?,
        ),
        false => None,
    };
    let away = giving_node(planner, what, directed.as_ref(), subject)?;
    let evidence = &planner.nodes[&away];
    let kind = match evidence.verdict {
        _ if what.failback => PlanKind::Failback,
        Verdict::Failed => PlanKind::Failover,
        _ => PlanKind::Switchover,
    };
    // The incarnation of a node that never reported to this plane is unknown.
    let from = evidence
        .report
        .as_ref()
        .map_or_else(|| Member::new(away.clone(), "unknown"), |r| r.member.clone());
    let constraints = planner.limits().permitted(request, &from, kind)?;
    let table = planner.ranking().candidates(if what.failback || request.directed {
        None
    } else {
        Some(&away)
    });
    let distribution = directed.unwrap_or_else(|| distribute(planner, request, &table, &away));
    let shares = changes(planner, request, &distribution)?;
    let most = shares
        .iter()
        .filter(|s| s.after > 0)
        .max_by_key(|s| (s.after.saturating_sub(s.before), s.after));
    let to = most.and_then(|s| planner.nodes[&s.node].report.as_ref()).map(|r| r.member.clone());
    let Some(to) = to else {
        return Err(NoPlan::new(Refusal::NoCarrier { table }));
    };
    let loss = share_loss(planner, &from, kind, &shares);
    let transfers = shares
        .iter()
        .filter(|s| s.before == 0 && s.after > 0)
        .filter_map(|s| planner.cluster.node(&s.node));
    let transfers = transfers.flat_map(|n| planner.limits().residency(n).1).collect();
    let mut plan = Plan {
        directed: request.directed,
        restore: None,
        upgrade: None,
        rollout: what.rollout.clone(),
        redis_loss: None,
        maintenance: None,
        supervised: None,
        number: planner.durable.plans + 1,
        cluster: planner.cluster.cluster_id.clone(),
        kind,
        epoch: planner.durable.epoch,
        steps: share_steps(planner, kind, &from.node, &to.node, &shares),
        blast_radius: share_blast(planner, &shares, distribution.shed),
        way_back: "a failback to the declared shares, as a separate plan, once the node is \
                   healthy again"
            .into(),
        conflicts: Some(conflicts(planner, kind, &from.node)),
        from: Some(from),
        to,
        made: planner.wall,
        requested_by: request.requested_by.to_owned(),
        reason: what.reason.clone(),
        least_fence: FenceRung::LeaseExpired,
        loss,
        max_loss_bytes: planner.policy.max_loss_bytes,
        accept_unknown_loss: what.accept_unknown_loss,
        budget: planner.policy.max_failover_time,
        candidates: table,
        constraints,
        transfers,
        shares,
        shed: distribution.shed,
        diversion: None,
        accepted_losses: vec![],
        unlogged: None,
        accept_estimated_loss: None,
    };
    if planner.evidence().is_service() {
        adapt_to_service(planner, &mut plan);
    }
    Ok(plan.in_words())
}

/// The node that gives up the most traffic.
fn giving_node(
    planner: &Planner<'_>,
    what: &Proposal,
    directed: Option<&Distribution>,
    least_healthy: NodeId,
) -> Result<NodeId, NoPlan> {
    let loses = |to: &Distribution, n: &Node| {
        planner
            .sharing()
            .units(&n.node_id)
            .saturating_sub(to.of.get(&n.node_id).copied().unwrap_or(0))
    };
    let loser = directed.and_then(|to| {
        planner.cluster.data_nodes().min_by_key(|n| std::cmp::Reverse(loses(to, n)))
    });
    // The node with the largest share represents all of them in the plan.
    let away = match loser
        .map(|n| &n.node_id)
        .or(what.away.iter().max_by_key(|n| planner.sharing().units(n)))
    {
        Some(away) => away.clone(),
        None if what.failback => {
            furthest_above_share(planner).ok_or_else(|| NoPlan::new(Refusal::AsDeclared))?
        }
        None => least_healthy,
    };
    Ok(away)
}

/// The shares without `away`, or the declared ones for a failback.
fn distribute(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
    table: &[Candidate],
    away: &NodeId,
) -> Distribution {
    let what = &request.what;
    match &what.away[..] {
        _ if what.failback => planner.sharing().spread(
            table,
            true,
            |n| {
                planner.sharing().declared(n) == 0
                    && planner.evidence().is_service()
                    && planner.sharing().is_left_out(n)
            },
            |n| planner.sharing().declared(n),
        ),
        _ if request.settle => planner.without(&[]),
        [] => planner.without(std::slice::from_ref(away)),
        several => planner.without(several),
    }
}

/// Each node's share before and after. Fails if nothing would change, or if a node is not ready for a failback.
fn changes(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
    distribution: &Distribution,
) -> Result<Vec<ShareChange>, NoPlan> {
    let what = &request.what;
    let before = planner.sharing().shares();
    let change = |n: &Node| ShareChange {
        node: n.node_id.clone(),
        before: before.of.get(&n.node_id).copied().unwrap_or(0),
        after: distribution.of.get(&n.node_id).copied().unwrap_or(0),
        capacity: units_of(n),
    };
    let shares: Vec<ShareChange> = planner.cluster.data_nodes().map(change).collect();
    if shares.iter().all(|s| s.before == s.after) && !request.settle {
        return Err(NoPlan::new(Refusal::SameShares { shares }));
    }
    if let Some(back) = shares
        .iter()
        .filter(|s| what.failback && s.after > s.before)
        .find_map(|s| planner.ranking().failback_check(&s.node).err())
    {
        return Err(back);
    }
    Ok(shares)
}

/// The node that is furthest above its declared share.
fn furthest_above_share(planner: &Planner<'_>) -> Option<NodeId> {
    let beyond = |n: &&Node| {
        planner.sharing().units(&n.node_id).saturating_sub(planner.sharing().declared(n))
    };
    planner
        .cluster
        .data_nodes()
        .filter(|n| beyond(n) > 0)
        .max_by_key(beyond)
        .map(|n| n.node_id.clone())
}

/// Shifting traffic loses no data, but writes that an unreachable node had not replicated
/// remain only there.
fn share_loss(
    planner: &Planner<'_>,
    from: &Member,
    kind: PlanKind,
    shares: &[ShareChange],
) -> LossAssessment {
    if kind.is_planned() && shares.iter().all(|s| s.before == 0 || s.after > 0) {
        return Basis::AllGoOn.proves(vec![], &[Excluded::Conflicts]);
    }
    let node = from.node.clone();
    let evidence = &planner.nodes[&from.node];
    if kind.is_planned() {
        let by = vec![node.clone()];
        return Basis::ServesUntilCopied { node }.proves(by, &[Excluded::Conflicts]);
    }
    let copies = evidence.report.iter().flat_map(|r| &r.resource.standbys);
    let behind = copies.map(|s| s.lag_bytes).min();
    Basis::NotCopied { node, last: behind.zip(evidence.age(planner.now)) }.unknown()
}

fn conflicts(planner: &Planner<'_>, kind: PlanKind, from: &NodeId) -> Conflicts {
    let delays = planner
        .nodes
        .values()
        .filter_map(|m| m.report.as_ref())
        .flat_map(|r| r.resource.standbys.iter().filter_map(|s| s.lag));
    let within = delays.max().map_or("the replication delay (not measured)".to_owned(), |d| {
        format!("the replication delay ({d} now)")
    });
    let back = if kind.is_planned() {
        String::new()
    } else {
        format!(
            " {from} is not fenced: clients that still reach it can write there. Its data is \
             merged when it returns, and later timestamps overwrite what the other nodes \
             accepted meanwhile."
        )
    };
    Conflicts {
        policy: planner.cluster.conflicts,
        may_lose: format!(
            "If two nodes write the same key within {within}, the write with the later \
             timestamp wins and the other is silently lost, although both were \
             acknowledged. Clock skew can make the wrong one win.{back}"
        ),
    }
}

fn share_blast(planner: &Planner<'_>, shares: &[ShareChange], shed: u64) -> Vec<String> {
    let mut words = vec![];
    for s in shares.iter().filter(|s| s.after == 0 && s.before > 0) {
        let sessions = planner.nodes[&s.node].report.as_ref().map_or(0, |r| r.resource.sessions);
        words.push(format!(
            "{sessions} client sessions on {} are closed; they reconnect according to the new \
             shares",
            s.node
        ));
    }
    for s in shares.iter().filter(|s| s.after > s.before) {
        words.push(format!(
            "{} carries {} of {} units instead of {}",
            s.node, s.after, s.capacity, s.before
        ));
    }
    if shed > 0 {
        words.push(format!(
            "{shed} of {} units of the load cannot be carried within capacity: those clients \
                are refused",
            planner.sharing().demand()
        ));
    }
    words
}

fn share_steps(
    planner: &Planner<'_>,
    kind: PlanKind,
    from: &NodeId,
    to: &NodeId,
    shares: &[ShareChange],
) -> Vec<Step> {
    let step = |kind,
                node: &NodeId,
                action: String,
                precondition: &str,
                verification: &str,
                compensation: &str,
                secs| Step {
        kind,
        node: node.clone(),
        action,
        precondition: precondition.into(),
        verification: verification.into(),
        compensation: compensation.into(),
        budget: Span::secs(secs),
    };
    let back = "a manual failback to the declared shares, in a new epoch";
    let mut steps = vec![step(
        StepKind::Shift,
        to,
        format!("shares of epoch {}: {}", planner.durable.epoch.next(), joined(shares, ", ")),
        "no newer shares are known",
        "a majority of agents has stored them, including every reachable node whose share \
         changes",
        back,
        10,
    )];
    let names = |which: &dyn Fn(&&ShareChange) -> bool| {
        shares
            .iter()
            .filter(which)
            .map(|s| s.node.as_str().to_owned())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let promoted = names(&|s| s.before == 0 && s.after > 0);
    if !promoted.is_empty() {
        let action = format!("{promoted} begins to accept writes");
        steps.push(step(
            StepKind::Promote,
            to,
            action,
            "the node has its share",
            "the node reports that it accepts writes",
            back,
            30,
        ));
    }
    let drained = names(&|s| s.before > 0 && s.after == 0);
    if kind.is_planned() && !drained.is_empty() {
        let action = format!("{drained} stops accepting writes and replicates the rest");
        let verification = "no session is left, and every serving node has all of its writes";
        steps.push(step(
            StepKind::Drain,
            from,
            action,
            "the other nodes have its share",
            verification,
            back,
            60,
        ));
    }
    let keep = "check that every serving node stays within its capacity";
    steps.push(step(
        StepKind::Keep,
        to,
        keep.into(),
        "the shares are in effect",
        "each node is at or below its capacity",
        back,
        15,
    ));
    let verify = "commit a real write on every serving node and read it back";
    let undo = "none: the shares have changed; an operator handles what failed";
    steps.push(step(
        StepKind::Verify,
        to,
        verify.into(),
        "the nodes accept writes",
        "each write was read back",
        undo,
        15,
    ));
    steps
}

/// Rewrites a plan for several writable databases as one for a service.
fn adapt_to_service(planner: &Planner<'_>, plan: &mut Plan) {
    plan.conflicts = None;
    plan.loss = LossAssessment::None {
        proof: "only HAProxy's weights change".into(),
        by: vec![],
        excluded: vec!["whatever the service itself stores".into()],
    };
    let change = |share: &ShareChange| {
        format!("{} serves {} units instead of {}", share.node, share.after, share.before)
    };
    plan.blast_radius =
        plan.shares.iter().filter(|share| share.before != share.after).map(change).collect();
    plan.blast_radius.extend((plan.shed > 0).then(|| {
        format!(
            "{} units exceed the capacity; HAProxy sends them to the remaining nodes anyway",
            plan.shed
        )
    }));
    // A rollout leaves the former nodes running, so their long requests must not fail a stage.
    let drains = !planner.cluster.routes.is_empty()
        && plan.rollout.is_none()
        && !planner.sharing().rollout().is_some_and(|r| r.is_open());
    plan.steps.retain(|step| {
        matches!(step.kind, StepKind::Shift | StepKind::Verify)
            || drains && step.kind == StepKind::Drain
    });
    for step in &mut plan.steps {
        let (action, precondition, verification) = match step.kind {
            StepKind::Drain => (
                "wait for the open requests of the nodes that lost their share",
                "HAProxy has the new weights",
                "HAProxy shows no session on them",
            ),
            StepKind::Verify => (
                "check the health of every node with a share",
                "the shares are in effect",
                "each check passes",
            ),
            _ => continue,
        };
        (step.action, step.precondition, step.verification) =
            (action.into(), precondition.into(), verification.into());
    }
    planner.routing().add_route_steps(plan.kind, &plan.to.node, &mut plan.steps);
    if let Some(schedule) = &plan.rollout {
        plan.blast_radius.extend(planner.sharing().rollout_impact(schedule));
        plan.way_back = format!(
            "automatic if a probe or a new node fails, or the probes do not hold for {}; or `quorate rollout abort`",
            schedule.grace
        );
    }
}
