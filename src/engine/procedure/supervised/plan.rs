//! The plan of a switchover that the tool carries out.

use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::plan::{Plan, PlanKind, Step, StepKind};
use quorate_model::state::Verdict;
use quorate_model::supervised::Tool;
use quorate_model::wording::{Basis, Refusal};
use quorate_model::{NodeId, Span};

use crate::handlers::Planner;
use crate::planning::plans::{NoPlan, PlanRequest, choose};
use crate::supervised::state::member;

fn unsupported(why: String) -> NoPlan {
    NoPlan::new(Refusal::Supervised { why })
}

pub(super) fn draft_supervised(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
    tool: Tool,
) -> Result<Plan, NoPlan> {
    let what = &request.what;
    let name = tool.name();
    if !tool.switches_over() {
        return Err(unsupported(format!("quorate only observes this {name}, and changes no role")));
    }
    let observation =
        planner.observation().ok_or_else(|| unsupported(planner.state_why.to_string()))?;
    let serving = observation
        .leading()
        .filter(|leader| matches!(leader.verdict, Verdict::Healthy | Verdict::Degraded));
    let from = &serving
        .filter(|_| !what.resume && !what.accept_unknown_loss)
        .ok_or_else(|| unsupported(format!(
            "{name} handles failures in this cluster; quorate only switches over from a working {}",
            tool.leader()
        )))?
        .node;
    if let Some(away) = what.away.iter().find(|away| *away != from) {
        return Err(NoPlan::new(Refusal::NothingToMove { node: away.clone() }));
    }
    let wanted =
        what.to.clone().or_else(|| planner.ranking().preferred().filter(|_| what.failback));
    if wanted.as_ref() == Some(from) {
        return Err(NoPlan::new(Refusal::AlreadyPrimary { node: from.clone() }));
    }
    let constraints = planner.supervised_constraints(observation);
    if let Some(check) = constraints.iter().find(|check| !check.passed).cloned() {
        return Err(NoPlan { checks: constraints, ..NoPlan::new(Refusal::HeldBack { check }) });
    }
    let candidates = planner.supervised_candidates(observation);
    let to = choose(&candidates, wanted.as_ref())?;
    let mut blast_radius = vec![match tool {
        Tool::Etcd => "writes wait during the election; connections stay open".to_owned(),
        _ => {
            format!("client sessions on {from} are closed; they reconnect to {to}")
        }
    }];
    blast_radius
        .push(format!("{name} makes the change; once it is asked, the plan cannot be stopped"));
    Ok(Plan {
        number: planner.durable.plans + 1,
        cluster: planner.cluster.cluster_id.clone(),
        kind: PlanKind::Switchover,
        epoch: planner.durable.epoch,
        steps: steps(tool, from, &to, observation.is_standby),
        loss: expected_loss(tool, from, &to),
        way_back: format!("another switchover, to {from}, once it has caught up"),
        transfers: planner
            .cluster
            .node(&to)
            .map_or(vec![], |node| planner.limits().residency(node).1),
        supervised: Some(observation.preconditions(&to)),
        from: Some(member(from)),
        to: member(&to),
        made: planner.wall,
        requested_by: request.requested_by.to_owned(),
        reason: what.reason.clone(),
        least_fence: FenceRung::LeaseExpired,
        max_loss_bytes: planner.policy.max_loss_bytes,
        accept_unknown_loss: false,
        budget: planner.policy.max_failover_time,
        candidates,
        constraints,
        blast_radius,
        shares: vec![],
        shed: 0,
        conflicts: None,
        redis_loss: None,
        maintenance: None,
        directed: false,
        restore: None,
        upgrade: None,
        rollout: None,
        diversion: None,
        accepted_losses: vec![],
        unlogged: None,
        accept_estimated_loss: None,
    }
    .in_words())
}

fn expected_loss(tool: Tool, from: &NodeId, to: &NodeId) -> LossAssessment {
    match tool {
        Tool::Patroni | Tool::Postgres => Basis::PatroniStops.unknown(),
        Tool::Sentinel | Tool::RedisCluster => {
            Basis::HandsOver { from: from.clone(), to: to.clone() }.proves(vec![from.clone()], &[])
        }
        Tool::Etcd => Basis::Raft.proves(vec![], &[]),
    }
}

fn steps(tool: Tool, from: &NodeId, to: &NodeId, is_standby: bool) -> Vec<Step> {
    let (name, leader) = (tool.name(), tool.leader());
    let epoch = if is_standby { String::new() } else { format!(", in a new {}", tool.epoch()) };
    let step = |kind, action: String, precondition: &str, verification: String, seconds| Step {
        kind,
        node: to.clone(),
        action,
        precondition: precondition.into(),
        verification,
        compensation: "none: the request is never repeated".into(),
        budget: Span::secs(seconds),
    };
    let ask = match tool {
        Tool::Patroni | Tool::Postgres => format!("ask {name} to switch over from {from} to {to}"),
        Tool::Sentinel | Tool::RedisCluster => format!(
            "raise the priority of {to}, pause {from} until {to} has its writes, run SENTINEL FAILOVER, demote {from}"
        ),
        Tool::Etcd => format!("ask {from} to transfer its leadership to {to}"),
    };
    vec![
        step(
            StepKind::Promote,
            ask,
            "a new poll shows the cluster unchanged",
            format!("{name} names {to} as {leader}{epoch}"),
            90,
        ),
        step(
            StepKind::Follow,
            format!("the other members follow {to}"),
            "the role has changed",
            "another member is healthy".into(),
            90,
        ),
        step(
            StepKind::Verify,
            "check the cluster's state".into(),
            "a member follows",
            format!("the {leader} is healthy, and a quorum answers"),
            15,
        ),
    ]
}
