//! The plan of a lease change, and what makes it out of date.

use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::plan::{self, Candidate, Check, Plan, PlanKind, Proposal};
use quorate_model::state::Verdict;
use quorate_model::wording::{CheckName, Moved, Refusal};
use quorate_model::{Member, NodeId};

use super::steps::steps;
use super::warming;
use crate::handlers::Planner;
use crate::planning::plans::{NoPlan, PlanRequest, choose};
use crate::planning::readiness;
use crate::procedure::{epoch_change, new_losses, source_change};

pub(super) fn draft(planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
    let what = &request.what;
    if let Some(away) =
        what.away.iter().find(|away| planner.evidence().primary().as_ref() != Some(away))
    {
        return Err(NoPlan::new(Refusal::NothingToMove { node: away.clone() }));
    }
    let from = planner.durable.holder.clone().ok_or_else(|| NoPlan::new(Refusal::NeverHeld))?;
    if !planner.nodes.contains_key(&from.node) {
        return Err(NoPlan::new(Refusal::HolderUndeclared { node: from.node }));
    }
    let kind = kind_of(planner, request, &from)?;
    let constraints = planner.limits().permitted(request, &from, kind)?;
    let (table, chosen) = choose_target(planner, what, &from, kind)?;
    let member = planner.nodes[&chosen].report.as_ref().map(|r| r.member.clone());
    let member = member.ok_or_else(|| NoPlan::new(Refusal::CandidateUnheard))?;
    let loss = planner.ranking().expected_loss(&from, &member, kind);
    let accept_estimated_loss = planner.evidence().lag_limits().filter(|_| {
        kind == PlanKind::Failover
            && plan::is_policy(request.requested_by)
            && matches!(loss, LossAssessment::Unknown { .. })
    });
    if let Some(limits) = accept_estimated_loss.filter(|limits| !limits.accept(&loss)) {
        return Err(NoPlan::new(Refusal::TooMuchLag { loss, limits: limits.to_string() }));
    }
    let accept_unknown_loss = what.accept_unknown_loss
        || matches!(kind, PlanKind::Failover | PlanKind::Switchover)
            && plan::is_policy(request.requested_by)
            && accept_estimated_loss.is_none()
            && planner.evidence().policy_accepts(&loss);
    if !accept_unknown_loss
        && accept_estimated_loss.is_none()
        && !loss.within(planner.policy.max_loss_bytes)
    {
        return Err(NoPlan::new(Refusal::TooMuchLoss {
            loss,
            most: planner.policy.max_loss_bytes,
        }));
    }
    let redis_loss = planner.redis().expected_redis_loss(&from.node, &chosen, kind);
    let kills_redis = kind.is_planned() && planner.redis().hung_redis(&from.node).is_some();
    if kills_redis && !accept_unknown_loss && !planner.policy.redis.accept_unknown_loss {
        let loss = redis_loss.unwrap_or(loss);
        return Err(NoPlan::new(Refusal::TooMuchLoss {
            loss,
            most: planner.policy.max_loss_bytes,
        }));
    }
    let mut blast_radius = impact(planner, what, kind, &from, &chosen);
    blast_radius.extend(
        kills_redis
            .then(|| format!("Redis on {} is killed if it still does not respond", from.node)),
    );
    blast_radius.extend(planner.redis().redis_warning(redis_loss.as_ref(), accept_unknown_loss));
    blast_radius.extend(warming::impact(planner, kind, &chosen));
    let warming = warming::step(planner, request, kind, &from.node, &chosen);
    let transfers =
        planner.cluster.node(&chosen).map_or(vec![], |n| planner.limits().residency(n).1);
    let mut plan = Plan {
        number: planner.durable.plans + 1,
        cluster: planner.cluster.cluster_id.clone(),
        kind,
        epoch: planner.durable.epoch,
        steps: warming.into_iter().chain(steps(planner, kind, &from.node, &chosen)).collect(),
        blast_radius,
        way_back: way_back(kind, &from.node, &chosen),
        from: Some(from),
        to: member,
        made: planner.wall,
        requested_by: request.requested_by.to_owned(),
        reason: what.reason.clone(),
        least_fence: least_fence(planner, accept_estimated_loss.is_some()),
        loss,
        max_loss_bytes: planner.policy.max_loss_bytes,
        accept_unknown_loss,
        accept_estimated_loss,
        budget: planner.policy.max_failover_time,
        candidates: table,
        constraints,
        transfers,
        shares: vec![],
        shed: 0,
        conflicts: None,
        redis_loss,
        maintenance: None,
        directed: false,
        restore: None,
        upgrade: None,
        rollout: None,
        supervised: None,
        diversion: None,
        accepted_losses: vec![],
        unlogged: None,
    };
    planner.ranking().add_transfer(&mut plan, &what.accept_loss);
    Ok(plan.in_words())
}

/// Ranks the candidates, and chooses the one that takes over from `from`.
fn choose_target(
    planner: &Planner<'_>,
    what: &Proposal,
    from: &Member,
    kind: PlanKind,
) -> Result<(Vec<Candidate>, NodeId), NoPlan> {
    let overruled = |c: &Check| {
        what.accept_unknown_loss && planner.ranking().is_waived_by_accepted_loss(c)
            || what.free_replay && c.name == CheckName::Replays
    };
    let table = match kind {
        PlanKind::Resume => planner.ranking().resume_table(from),
        PlanKind::Failover | PlanKind::Restore | PlanKind::Upgrade => {
            planner.ranking().targets(&from.node, overruled)
        }
        PlanKind::Switchover | PlanKind::Failback | PlanKind::Settings | PlanKind::Diversion => {
            planner.ranking().candidates_unless(Some(&from.node), overruled)
        }
    };
    let home = if what.failback && what.to.is_none() {
        Some(failback_target(planner, &from.node)?)
    } else {
        None
    };
    let own = (kind == PlanKind::Resume).then_some(&from.node);
    let chosen = choose(&table, own.or(home.as_ref()).or(what.to.as_ref()))?;
    if kind == PlanKind::Failback {
        planner.ranking().failback_check(&chosen)?;
    }
    Ok((table, chosen))
}

/// The weakest proof that the former primary has stopped which the plan accepts.
fn least_fence(planner: &Planner<'_>, accepts_estimate: bool) -> FenceRung {
    if accepts_estimate {
        FenceRung::LeaseExpired
    } else if planner.evidence().database().durable_writes {
        FenceRung::SyncFenced
    } else {
        FenceRung::Demoted
    }
}

/// The usual blast radius, unless the plan lowers `max_connections`.
fn impact(
    planner: &Planner<'_>,
    what: &Proposal,
    kind: PlanKind,
    from: &Member,
    chosen: &NodeId,
) -> Vec<String> {
    let mut blast_radius = blast_radius(planner, kind, &from.node, chosen);
    let lowered = what.maintenance.iter().flat_map(|wanted| wanted.lowered());
    if lowered.into_iter().any(|name| name == "max_connections") {
        blast_radius[0] = format!(
            "client sessions on {} are closed; {chosen} admits as many as the new limit allows",
            from.node
        );
    }
    blast_radius
}

/// The kind of role change that fits the request, given the state of the last primary.
fn kind_of(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
    from: &Member,
) -> Result<PlanKind, NoPlan> {
    let what = &request.what;
    if what.resume && what.to.as_ref().is_some_and(|to| *to != from.node) {
        return Err(NoPlan::new(Refusal::OnlyFormerHolder { node: from.node.clone() }));
    }
    let evidence = &planner.nodes[&from.node];
    // An unreachable primary cannot be told to stop.
    let holds = planner.evidence().has_fresh_report(&from.node)
        && evidence.report.as_ref().is_some_and(|r| r.holding.is_some());
    if what.resume || what.to.as_ref() == Some(&from.node) {
        let already = || NoPlan::new(Refusal::AlreadyPrimary { node: from.node.clone() });
        return if holds { Err(already()) } else { Ok(PlanKind::Resume) };
    }
    match evidence.verdict {
        Verdict::Failed => Ok(PlanKind::Failover),
        // The node reports that it is not primary, so an operator need not wait for a verdict.
        _ if !holds
            && planner.evidence().has_fresh_report(&from.node)
            && (!plan::is_policy(request.requested_by) || planner.lease_recheck_elapsed()) =>
        {
            Ok(PlanKind::Failover)
        }
        _ if !holds => Err(NoPlan::new(Refusal::NoVerdict { node: from.node.clone() })),
        _ if what.failback => Ok(PlanKind::Failback),
        _ => Ok(PlanKind::Switchover),
    }
}

/// The target of a failback: the policy's preferred node, unless it is already primary.
fn failback_target(planner: &Planner<'_>, from: &NodeId) -> Result<NodeId, NoPlan> {
    match planner.ranking().preferred() {
        Some(home) if home == *from => Err(NoPlan::new(Refusal::AtHome { node: home })),
        Some(home) => Ok(home),
        None => Err(NoPlan::new(Refusal::NoData)),
    }
}

/// What the promotion has to unblock and replay first on `to`; `None` if nothing.
fn replay_warning(planner: &Planner<'_>, to: &NodeId) -> Option<String> {
    let resource = &planner.nodes[to].report.as_ref()?.resource;
    let serving = resource.serving.as_ref()?;
    let left = resource.position.lsn.bytes_since(resource.replayed);
    let waits = format!("clients wait until {to} has replayed {left} bytes of WAL");
    match &serving.held {
        Some(held) => Some(format!(
            "the role change ends {} on {to}, and whatever keeps another standby from \
             following it; {waits}",
            held.by
        )),
        None => (!readiness::replays(resource, serving).passed)
            .then(|| format!("{waits}; a session that blocks replay is terminated")),
    }
}

fn blast_radius(planner: &Planner<'_>, kind: PlanKind, from: &NodeId, to: &NodeId) -> Vec<String> {
    let sessions = planner.nodes[from].report.as_ref().map(|r| r.resource.sessions);
    let mut words = vec![match (kind.is_planned(), sessions) {
        (true, Some(0)) => {
            format!("no clients on {from}; new clients connect to {to}")
        }
        (true, Some(1)) => {
            format!("1 client session on {from} is closed; it reconnects to {to}")
        }
        (true, Some(n)) => {
            format!("{n} client sessions on {from} are closed; they reconnect to {to}")
        }
        (true, None) => format!("client sessions on {from} are closed; they reconnect to {to}"),
        (false, _) => format!("no client can write now; clients reconnect to {to}"),
    }];
    let followers: Vec<&str> = planner
        .cluster
        .data_nodes()
        .map(|n| &n.node_id)
        .filter(|n| *n != from && *n != to)
        .map(NodeId::as_str)
        .collect();
    if !followers.is_empty() {
        words.push(format!(
            "{} {} {to} afterwards; reads there continue",
            followers.join(", "),
            if followers.len() == 1 { "follows" } else { "follow" }
        ));
    }
    words.extend(planner.limits().successor_lacks(from, to).iter().map(ToString::to_string));
    words.extend(replay_warning(planner, to));
    words.extend(planner.ranking().slot_warnings(from, to));
    words.extend(planner.ranking().collation_warning(to));
    words.extend(planner.ranking().defect_warnings(from, to));
    let place =
        |node: &NodeId| planner.cluster.node(node).map_or(String::new(), |n| n.region.clone());
    let (here, there) = (place(from), place(to));
    if here != there {
        words.push(format!(
            "writes move from region {here} to {there}: every commit from {here} has \
             cross-region latency"
        ));
    }
    let (old, new) = (
        planner.cluster.node(from).map_or(0.0, |n| n.capacity),
        planner.cluster.node(to).map_or(0.0, |n| n.capacity),
    );
    if new < old {
        words.push(format!("{to} has {new:.0} of {old:.0} units of capacity"));
    }
    words
}

fn way_back(kind: PlanKind, from: &NodeId, to: &NodeId) -> String {
    if kind == PlanKind::Resume {
        format!("a switchover from {to}, or a failover, as a separate plan")
    } else if kind.is_planned() {
        format!(
            "a switchover to {from} once it follows {to}; until {to} has won, {from} resumes as \
             primary automatically"
        )
    } else {
        format!(
            "{from} rejoins as a standby of {to} when it returns; then a failback, as a separate \
             plan"
        )
    }
}

pub(super) fn changes(planner: &Planner<'_>, plan: &Plan) -> Vec<Moved> {
    let mut moved = Vec::from_iter(epoch_change(planner, plan));
    if plan.from != planner.durable.holder {
        let name = |m: Option<&Member>| m.map(|m| m.node.clone());
        moved.push(Moved::Holder {
            then: name(plan.from.as_ref()),
            now: name(planner.durable.holder.as_ref()),
        });
    }
    moved.extend(loss_change(planner, plan));
    moved.extend(new_losses(planner, plan));
    if let Some(from) = plan.from.as_ref().filter(|_| plan.kind == PlanKind::Resume) {
        let failing = planner.ranking().resume_checks(from).into_iter().filter(|c| !c.passed);
        moved.extend(failing.map(|c| plan.moved(&from.node, &c)));
        return moved;
    }
    let has_stepped_down = plan.demoted().is_some_and(|from| {
        planner.evidence().has_fresh_report(from)
            && planner.evidence().report(from).is_some_and(|r| r.holding.is_none())
    });
    moved.extend(source_change(planner, plan, has_stepped_down));
    let overruled = |c: &Check| {
        plan.accept_unknown_loss && planner.ranking().is_waived_by_accepted_loss(c)
            || !plan.kind.is_planned() && crate::planning::candidates::is_waived_in_outage(c)
            || c.name == CheckName::Replays && plan.frees_replay()
            || c.name == CheckName::CrashLoop
    };
    let now = planner.ranking().candidates_unless(plan.demoted(), overruled);
    match now.iter().find(|c| c.node == plan.to.node) {
        Some(c) if c.eligible => {}
        Some(c) => {
            for check in c.checks.iter().filter(|k| !k.passed && !overruled(k)) {
                moved.push(plan.moved(&c.node, check));
            }
        }
        None => moved.push(Moved::Gone { node: plan.to.node.clone() }),
    }
    let member =
        planner.nodes.get(&plan.to.node).and_then(|m| m.report.as_ref()).map(|r| &r.member);
    if member.is_some_and(|m| *m != plan.to) {
        moved.push(Moved::Reinstalled { node: plan.to.node.clone() });
    }
    moved
}

/// The change if the expected data loss now exceeds the plan's limit, for example because a
/// node that proved it is gone or was reinstalled.
fn loss_change(planner: &Planner<'_>, plan: &Plan) -> Option<Moved> {
    let from =
        plan.from.as_ref().filter(|_| !plan.kind.is_planned() && !plan.accept_unknown_loss)?;
    let now = planner.ranking().expected_loss(from, &plan.to, plan.kind);
    (!plan.tolerates(&now)).then(|| Moved::Loss { then: plan.loss.clone(), now })
}
