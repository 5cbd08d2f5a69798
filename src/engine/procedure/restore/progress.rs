//! Follows a restore through the agents' reports. Once its target is fenced, the agents finish it without
//! the plane.

use quorate_model::command::{Command, Instruction};
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::StepKind;
use quorate_model::restore::{RestoreReport, RestoreStage, RestoreStep};
use quorate_model::state::Verdict;
use quorate_model::wording::{Part, PartName, Progress, joined};
use quorate_model::{Digest, NodeId};

use crate::Run;
use crate::decision::DecisionBuilder;
use crate::execution::run::step_id;
use crate::handlers::Planner;
use crate::procedure::StepStatus;

fn restore_report<'a>(planner: &Planner<'a>, node: &NodeId) -> Option<&'a RestoreReport> {
    planner.evidence().report(node)?.backup.as_ref()?.restore.as_ref()
}

/// A node's last reported stage in this plan.
fn restore_stage(planner: &Planner<'_>, node: &NodeId, plan: &Digest) -> Option<RestoreStage> {
    restore_report(planner, node).filter(|report| report.plan == *plan).map(|report| report.stage)
}

fn restore_details(planner: &Planner<'_>, node: &NodeId) -> String {
    restore_report(planner, node).map(|report| report.details.clone()).unwrap_or_default()
}

/// The target's report, once it is primary of the new cluster. It has a new identity by then.
pub(super) fn new_primary<'a>(planner: &Planner<'a>, run: &Run) -> Option<&'a NodeReport> {
    let has_joined =
        restore_stage(planner, &run.plan.to.node, &run.digest) == Some(RestoreStage::Joined);
    planner.evidence().target_with_new_lease(run).filter(|_| has_joined)
}

pub(super) fn restore_step(planner: &Planner<'_>, run: &Run, kind: StepKind) -> StepStatus {
    let to = &run.plan.to.node;
    let say = |message: String| Progress::Doing { reported: message };
    let stage = |node: &NodeId| restore_stage(planner, node, &run.digest);
    let before =
        |least| Vec::from_iter(planner.nodes.keys().filter(|node| stage(node) < Some(least)));
    let has_failed = |node: &&NodeId| {
        stage(node) == Some(RestoreStage::Failed) && (kind.precedes_fence() || *node == to)
    };
    if let Some(node) = planner.nodes.keys().find(has_failed) {
        return StepStatus::Failed(say(format!("{node}: {}", restore_details(planner, node))));
    }
    // Ending the plan lets a failover happen.
    let is_gone = planner.nodes.get(to).is_none_or(|node| node.verdict == Verdict::Failed)
        && !planner.evidence().has_fresh_report(to);
    if kind.precedes_fence() && is_gone {
        return StepStatus::Failed(say(format!("{to} has failed")));
    }
    let until_none = |waiting: Vec<&NodeId>, done: String| match waiting.is_empty() {
        true => StepStatus::Done(say(done)),
        false => StepStatus::Running(say(format!("waiting for {}", joined(waiting, ", ")))),
    };
    let primary =
        new_primary(planner, run).filter(|report| report.resource.state == ResourceState::Primary);
    match (kind, primary) {
        (StepKind::Check, _) => {
            until_none(before(RestoreStage::Checked), "every node is ready".into())
        }
        (StepKind::Recover, _) if stage(to) < Some(RestoreStage::Recovered) => {
            StepStatus::Running(say(restore_details(planner, to)))
        }
        // The old cluster is not stopped while a node is away, since the new one could not start.
        (StepKind::Recover, _) => until_none(
            planner
                .nodes
                .keys()
                .filter(|node| !planner.evidence().has_fresh_report(node))
                .collect(),
            restore_details(planner, to),
        ),
        (StepKind::Fence, _) => until_none(
            before(RestoreStage::Fenced),
            format!("every server is stopped; {}", restore_details(planner, to)),
        ),
        (StepKind::Route, _) => planner.routing().route_step(run),
        (_, None) => StepStatus::Running(say(format!("{to} is not primary yet"))),
        (StepKind::Promote, Some(report)) => StepStatus::Done(say(format!(
            "primary on timeline {}",
            report.resource.position.timeline
        ))),
        (StepKind::Follow, Some(report)) => {
            let streaming =
                report.resource.standbys.iter().filter(|standby| {
                    standby.streams() && planner.evidence().is_data(&standby.node)
                });
            let nodes: Vec<NodeId> = streaming.map(|standby| standby.node.clone()).collect();
            match report.holding.as_ref().is_some_and(|holding| nodes.len() >= holding.sync.k) {
                true if nodes.is_empty() => StepStatus::Done(Progress::NotNeeded),
                true => StepStatus::Done(Progress::Stream { nodes }),
                false => StepStatus::Running(say("the standbys are being cloned".into())),
            }
        }
        (_, Some(report)) => match planner.verifier().proof_of(run, report) {
            Some(proof) => StepStatus::Done(Progress::Proved { proof }),
            None => StepStatus::Running(say("waiting for the test write".into())),
        },
    }
}

/// Sends a step to the nodes that are ready for it. The target is fenced first, because it may find
/// that it cannot go on.
pub(super) fn send_restore_commands(
    planner: &Planner<'_>,
    decision: &mut DecisionBuilder,
    run: &Run,
    kind: StepKind,
) {
    let to = &run.plan.to.node;
    let has_begun = restore_stage(planner, to, &run.digest) >= Some(RestoreStage::Stopping);
    for node in planner.nodes.keys() {
        let step = match (kind, restore_stage(planner, node, &run.digest)) {
            (StepKind::Check, None) => RestoreStep::Check,
            (StepKind::Recover, Some(RestoreStage::Checked)) if node == to => RestoreStep::Recover,
            (StepKind::Fence, Some(RestoreStage::Recovered)) => RestoreStep::Fence,
            (StepKind::Fence, Some(RestoreStage::Checked)) if has_begun => RestoreStep::Fence,
            _ => continue,
        };
        let instruction = Instruction::Restore {
            plan: Box::new(run.plan.clone()),
            approvals: run.approvals.clone(),
            step,
        };
        decision.repeat(
            node.clone(),
            Command { id: format!("{}/{}", step_id(run, kind), run.attempts), instruction },
        );
    }
}

/// Has the agents discard a restore that was aborted.
pub(crate) fn cancel_restores(planner: &Planner<'_>, decision: &mut DecisionBuilder) {
    let aborted = planner.durable.last_run.as_ref().filter(|run| run.body.restore.is_some());
    let Some(run) =
        aborted.filter(|run| run.outcome == Some(quorate_model::view::Outcome::Aborted))
    else {
        return;
    };
    for node in planner.nodes.keys().filter(|node| planner.evidence().has_fresh_report(node)) {
        if restore_stage(planner, node, &run.plan)
            .is_some_and(|stage| (RestoreStage::Checking..RestoreStage::Stopping).contains(&stage))
        {
            let id = format!(
                "{}/{}/cancel/{}",
                planner.cluster.cluster_id,
                planner.durable.epoch,
                run.plan.short()
            );
            decision.repeat(
                node.clone(),
                Command { id, instruction: Instruction::CancelRestore { plan: run.plan.clone() } },
            );
        }
    }
}

pub(super) fn restore_proof(planner: &Planner<'_>, run: &Run, report: &NodeReport) -> Vec<Part> {
    let recovered =
        run.steps.iter().find(|step| step.kind == StepKind::Recover).map(|step| step.found.clone());
    let mut parts = planner.verifier().verify_role();
    parts.retain(|(name, ..)| {
        matches!(name, PartName::Consistency | PartName::Quorum | PartName::Freshness)
    });
    parts.push((PartName::Loss, true, format!("as approved: {}", recovered.unwrap_or_default())));
    parts.extend(planner.verifier().proof_of(run, report).map(|written| written.part(true)));
    parts
}
