//! Follows the nodes through the stages of a plan, and has them undo one that did not finish.

use quorate_model::command::{Command, Instruction};
use quorate_model::maintenance::{MaintenanceReport, Stage};
use quorate_model::plan::StepKind;
use quorate_model::view::StepState;
use quorate_model::wording::{Progress, joined};
use quorate_model::{NodeId, Span};

use crate::Run;
use crate::decision::DecisionBuilder;
use crate::execution::run::step_id;
use crate::handlers::Planner;
use crate::procedure::StepStatus;

/// How long a restarted standby has to stream. The primary's last report may still show its old connection.
const STREAMS_FOR: Span = Span::secs(2);

/// Whether the step precedes the switchover.
pub(super) fn is_early(kind: StepKind) -> bool {
    matches!(kind, StepKind::Check | StepKind::Configure | StepKind::Restart)
}

pub(super) fn is_own(kind: StepKind) -> bool {
    is_early(kind) || matches!(kind, StepKind::Rejoin | StepKind::Commit)
}

pub(super) fn report<'a>(planner: &Planner<'a>, node: &NodeId) -> Option<&'a MaintenanceReport> {
    planner.evidence().report(node)?.maintenance.as_ref()
}

fn stage(planner: &Planner<'_>, run: &Run, node: &NodeId) -> Option<Stage> {
    report(planner, node)?
        .plan
        .as_ref()
        .filter(|(plan, _)| *plan == run.digest)
        .map(|(_, stage)| *stage)
}

fn participants(run: &Run) -> Vec<&NodeId> {
    run.plan.maintenance.iter().flat_map(|wanted| &wanted.nodes).collect()
}

/// The stage that the due step calls for, and the nodes that it concerns.
fn target<'a>(planner: &Planner<'_>, run: &'a Run, kind: StepKind) -> (Stage, Vec<&'a NodeId>) {
    let mut nodes = participants(run);
    let lowers = run.plan.maintenance.as_ref().is_some_and(|wanted| !wanted.lowered().is_empty());
    match kind {
        StepKind::Check => (Stage::Checked, nodes),
        StepKind::Configure => (Stage::Written, nodes),
        StepKind::Commit => {
            nodes.retain(|node| {
                **node == run.plan.to.node || planner.evidence().has_fresh_report(node)
            });
            (Stage::Committed, nodes)
        }
        _ => (
            if lowers && kind == StepKind::Rejoin { Stage::Lowered } else { Stage::Restarted },
            run.steps
                .iter()
                .filter(|step| step.state != StepState::Done)
                .take(1)
                .map(|step| &step.node)
                .collect(),
        ),
    }
}

pub(super) fn step_status(planner: &Planner<'_>, run: &mut Run, kind: StepKind) -> StepStatus {
    let say = |message: String| Progress::Doing { reported: message };
    if let Some(node) =
        participants(run).into_iter().find(|node| stage(planner, run, node) == Some(Stage::Undone))
    {
        let why = report(planner, node)
            .and_then(|report| report.problem.as_deref())
            .unwrap_or("it has given up the plan");
        return StepStatus::Failed(say(format!("{node}: {why}")));
    }
    let (wanted, nodes) = target(planner, run, kind);
    let restarts = matches!(wanted, Stage::Restarted | Stage::Lowered);
    let is_ready = |node: &NodeId| {
        let is_eligible = || {
            planner
                .ranking()
                .candidates(run.plan.demoted())
                .iter()
                .any(|one| one.node == *node && one.eligible)
        };
        stage(planner, run, node) >= Some(wanted)
            && (!restarts || planner.streams(node) && (*node != run.plan.to.node || is_eligible()))
    };
    let (waiting, all) =
        (joined(nodes.iter().filter(|node| !is_ready(node)), ", "), joined(&nodes, ", "));
    if !waiting.is_empty() {
        run.had_warning = None;
        return StepStatus::Running(say(format!("waiting for {waiting}")));
    }
    if (kind == StepKind::Restart || wanted == Stage::Lowered)
        && planner.now.since(*run.had_warning.get_or_insert(planner.now)) < STREAMS_FOR
    {
        return StepStatus::Running(say(format!("{all} is catching up")));
    }
    // No client of the primary has been affected so far.
    if is_early(kind) {
        (run.had_warning, run.since, run.outage_from, run.known_from) =
            (None, planner.now, planner.now, planner.now);
    }
    StepStatus::Done(say(if restarts {
        format!("{all} has restarted, and streams")
    } else {
        format!("done on {all}")
    }))
}

pub(super) fn send_commands(
    planner: &Planner<'_>,
    decision: &mut DecisionBuilder,
    run: &Run,
    kind: StepKind,
) {
    let (wanted, mut nodes) = target(planner, run, kind);
    nodes.retain(|node| stage(planner, run, node) < Some(wanted));
    match wanted {
        // A value that locks clients out is found before the primary has it.
        Stage::Written if nodes.len() > 1 => nodes.retain(|node| Some(*node) != run.plan.demoted()),
        _ if kind == StepKind::Restart || wanted == Stage::Lowered => {
            nodes.retain(|node| !planner.would_block_commits(node))
        }
        _ => {}
    }
    for node in nodes {
        let instruction = match wanted {
            Stage::Checked => Instruction::BeginMaintenance {
                plan: Box::new(run.plan.clone()),
                approvals: run.approvals.clone(),
            },
            stage => Instruction::Maintain { plan: run.digest.clone(), stage },
        };
        decision.repeat(
            node.clone(),
            Command { id: format!("{}/{}", step_id(run, kind), run.attempts), instruction },
        );
    }
}

/// A node that has only missed the last step is left to fetch the result from its peers.
pub(crate) fn undo_trials(planner: &Planner<'_>, decision: &mut DecisionBuilder) {
    let trials = || {
        planner
            .evidence()
            .fresh_reports()
            .filter_map(|report| Some((&report.member.node, report.maintenance.as_ref()?)))
    };
    for (node, own) in trials() {
        let Some((plan, _)) = own.plan.as_ref().filter(|(_, stage)| stage.is_open()) else {
            continue;
        };
        if planner.durable.run.as_ref().is_none_or(|run| run.digest != *plan)
            && trials().all(|(_, other)| other.version <= own.version)
        {
            let id = format!(
                "{}/{}/undo/{}",
                planner.cluster.cluster_id,
                planner.durable.epoch,
                plan.short()
            );
            decision.repeat(
                node.clone(),
                Command {
                    id,
                    instruction: Instruction::Maintain { plan: plan.clone(), stage: Stage::Undone },
                },
            );
        }
    }
}
