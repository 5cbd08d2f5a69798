//! Follows a major upgrade through the agents' reports.

use quorate_model::backup::{BackupTask, TaskReport};
use quorate_model::command::{Command, Instruction};
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::plan::StepKind;
use quorate_model::state::Verdict;
use quorate_model::upgrade::{Choice, Stage, UpgradeState, UpgradeStep};
use quorate_model::wording::{Progress, joined};
use quorate_model::{Digest, NodeId, Span};

use crate::Run;
use crate::decision::DecisionBuilder;
use crate::execution::run::step_id;
use crate::handlers::Planner;
use crate::procedure::StepStatus::{self, Done, Failed, Running};

/// How long the agents get to restore writes after an abort or a failure. Then the run ends, and the policy applies.
const RETURN_MAX: Span = Span::secs(20);
/// A run whose primary is silent for this long ends, so that operators are paged and can make plans.
const SILENCE_MAX: Span = Span::secs(60);

fn say(text: impl Into<String>) -> Progress {
    Progress::Doing { reported: text.into() }
}

fn state<'a>(planner: &Planner<'a>, node: &NodeId, plan: &Digest) -> Option<&'a UpgradeState> {
    planner.evidence().report(node)?.vote.upgrade.as_deref().filter(|own| own.plan == *plan)
}

fn decision<'a>(planner: &Planner<'a>, run: &Run) -> Option<&'a Choice> {
    planner.nodes.keys().find_map(|node| state(planner, node, &run.digest)?.decision.as_ref())
}

pub(super) fn is_committed(planner: &Planner<'_>, run: &Run) -> bool {
    matches!(decision(planner, run), Some(Choice::Commit { .. }))
}

pub(super) fn why_aborted<'a>(planner: &Planner<'a>, run: &Run) -> Option<&'a String> {
    match decision(planner, run)? {
        Choice::Abort { why } | Choice::Cancel { why } => Some(why),
        Choice::Commit { .. } => None,
    }
}

pub(super) fn primarys_outage(planner: &Planner<'_>, run: &Run) -> Option<Span> {
    state(planner, &run.plan.to.node, &run.digest)?.outage
}

/// The node that is primary in a later epoch than the plan's.
pub(super) fn resumed<'a>(planner: &Planner<'a>, run: &Run) -> Option<&'a NodeReport> {
    let node = planner.evidence().primary().filter(|it| planner.evidence().has_fresh_report(it))?;
    let report = planner.evidence().report(&node)?;
    let is_later = report.holding.as_ref()?.epoch > run.plan.epoch;
    (is_later && report.resource.state == ResourceState::Primary).then_some(report)
}

/// The full backup that was requested after the upgrade. A task's id begins with its epoch.
pub(super) fn new_backup<'a>(planner: &Planner<'a>, run: &Run) -> Option<&'a TaskReport> {
    let task = planner.evidence().won(run)?.backup.as_ref()?.task.as_ref()?;
    let of_epoch = format!("{}/{}/", run.plan.cluster, planner.durable.epoch);
    (task.task == BackupTask::Full && task.id.starts_with(&of_epoch)).then_some(task)
}

/// The status of a run that was aborted, or has lost a node that it needs.
pub(super) fn interruption(
    planner: &Planner<'_>,
    run: &mut Run,
    kind: StepKind,
) -> Option<StepStatus> {
    let primary = run.plan.to.node.clone();
    let from = run.plan.upgrade.as_ref()?.from;
    let has_failed =
        |node: &NodeId| planner.nodes.get(node).is_none_or(|it| it.verdict == Verdict::Failed);
    if let Some(why) = why_aborted(planner, run) {
        let waited = planner.now.since(*run.had_warning.get_or_insert(planner.now));
        let has_taker = matches!(decision(planner, run), Some(Choice::Abort { .. }))
            || planner.evidence().has_fresh_report(&primary);
        return Some(match resumed(planner, run) {
            Some(new) => {
                let streaming = new.resource.standbys.iter().filter(|standby| standby.streams());
                let needed = new.holding.as_ref().map_or(0, |lease| lease.sync.k);
                let wait = match streaming.count() < needed {
                    true => ", but commits wait until a standby streams",
                    false => "",
                };
                Failed(say(format!("{why}; {} serves PostgreSQL {from}{wait}", new.member.node)))
            }
            None if kind.precedes_fence() || !has_taker || waited > RETURN_MAX => Failed(say(why)),
            None => Running(say(format!("returning to PostgreSQL {from}: {why}"))),
        });
    }
    if kind.precedes_fence() {
        let lost = planner.nodes.keys().find(|node| has_failed(node))?;
        return Some(Failed(say(format!("{lost} has failed"))));
    }
    // The agent keeps trying, but operators may want to go back.
    if let Some(why) = state(planner, &primary, &run.digest).and_then(|own| own.problem.as_ref())
        && kind == StepKind::Promote
        && planner.now.since(run.step_since) > RETURN_MAX
    {
        return Some(Failed(say(format!("{primary}: {why} (docs/operate/major-upgrade.md)"))));
    }
    let age = planner.nodes.get(&primary).and_then(|node| node.age(planner.now));
    let is_lost = age.unwrap_or(planner.now.since(planner.plane.started)) > SILENCE_MAX
        || planner.evidence().primary().is_some_and(|now| now != primary)
        || kind.follows_promotion() && has_failed(&primary);
    let why = match is_committed(planner, run) {
        // The steps up to the decision are recorded first.
        true if kind.precedes_promotion() => return None,
        true => "the upgrade is committed",
        false => "the decision is unknown until more voters answer",
    };
    is_lost.then(|| {
        Failed(say(format!("{primary} has failed; {why} (docs/operate/major-upgrade.md)")))
    })
}

pub(super) fn step_status(planner: &Planner<'_>, run: &Run, kind: StepKind) -> StepStatus {
    let primary = &run.plan.to.node;
    let stage = |node: &NodeId| state(planner, node, &run.digest).map(|own| own.stage);
    let before =
        |least| joined(planner.nodes.keys().filter(|node| stage(node) < Some(least)), ", ");
    let has_reached = |least| is_committed(planner, run) || stage(primary) >= Some(least);
    let problem = state(planner, primary, &run.digest).and_then(|own| own.problem.as_deref());
    match (kind, resumed(planner, run)) {
        (StepKind::Check, _) => match before(Stage::Ready).as_str() {
            "" => Done(say("every host is ready, and failover is suspended")),
            nodes => Running(say(format!("checking {nodes}"))),
        },
        (StepKind::Pause, _) => planner.routing().pause_step(run, &[]),
        (StepKind::Fence, _) if has_reached(Stage::Converting) => {
            Done(say("stopped cleanly; every voting standby has the shutdown checkpoint"))
        }
        (StepKind::Fence, _) => Running(say(format!("waiting for {}", before(Stage::Detached)))),
        (StepKind::Upgrade, _) if has_reached(Stage::Converted) => {
            Done(say("the new data is on disk"))
        }
        (StepKind::Decide, _) if is_committed(planner, run) => {
            Done(say("a majority of the voters has committed"))
        }
        _ if !planner.evidence().has_fresh_report(primary) => {
            Running(say(format!("{primary} does not report")))
        }
        (StepKind::Upgrade, _) => Running(say("pg_upgrade is running")),
        (StepKind::Decide, _) => Running(say("waiting for a majority of the voters")),
        (StepKind::Route, _) => planner.routing().route_step(run),
        (_, None) => Running(say(problem.unwrap_or("the new server is not primary yet"))),
        (StepKind::Promote, Some(report)) => {
            Done(say(format!("PostgreSQL {} is primary", report.resource.version)))
        }
        (StepKind::Follow, Some(report)) => clones(planner, report),
        (StepKind::Analyze, _) if stage(primary) < Some(Stage::Done) => {
            Running(say("collecting statistics"))
        }
        (StepKind::Analyze, _) => {
            problem.map_or(Done(say("the statistics are complete")), |why| Failed(say(why)))
        }
        (StepKind::Backup, Some(report)) => backup(planner, run, report),
        (_, Some(report)) => match planner.verifier().proof_of(run, report) {
            Some(proof) => Done(Progress::Proved { proof }),
            None => Running(say("waiting for the test write")),
        },
    }
}

fn clones(planner: &Planner<'_>, primary: &NodeReport) -> StepStatus {
    let standbys = || planner.cluster.voting_data_nodes().map(|node| &node.node_id);
    let sync = primary.holding.as_ref().map(|lease| lease.sync.clone()).unwrap_or_default();
    let wanted = planner.cluster.synchronous_standbys;
    let protects = |node: &&NodeId| {
        primary.resource.standbys.iter().any(|its| its.node == **node && its.streams())
            && (wanted == 0 || sync.members.iter().any(|member| member.node == **node))
    };
    let nodes = Vec::from_iter(standbys().filter(protects).cloned());
    if nodes.len() >= sync.k.max(1) {
        return Done(Progress::Stream { nodes });
    }
    let doing = standbys().filter(|node| **node != primary.member.node).find_map(|node| {
        let report = planner.evidence().report(node)?;
        let text =
            [&*report.activity, &report.resource.trouble].into_iter().find(|it| !it.is_empty());
        Some(format!("{node}: {}", text?))
    });
    Running(say(doing.unwrap_or_else(|| "waiting for the first clone".into())))
}

fn backup(planner: &Planner<'_>, run: &Run, primary: &NodeReport) -> StepStatus {
    let last = primary.backup.as_ref().and_then(|backup| backup.task.as_ref());
    match new_backup(planner, run).and_then(|task| task.result.as_ref()) {
        Some(Ok(label)) => Done(say(format!("made backup {label}"))),
        Some(Err(why)) => Failed(say(why)),
        None if last.is_some_and(|task| task.result.is_none()) => {
            Running(say("pgBackRest is running"))
        }
        None => match planner.backups().backup_node(BackupTask::Full, None) {
            Ok(_) => Running(say("starting pgBackRest")),
            Err(refusal) => Failed(say(refusal.why)),
        },
    }
}

pub(super) fn send_commands(
    planner: &Planner<'_>,
    decision: &mut DecisionBuilder,
    run: &mut Run,
    kind: StepKind,
) {
    let primary = run.plan.to.node.clone();
    // It can then publish neither a result nor a failure.
    if planner.evidence().report(&primary).is_some_and(NodeReport::cannot_save) {
        run.count_attempt(planner.now);
        let why = format!("{primary} cannot write to its state directory");
        return request_abort(planner, decision, &run.digest, &why);
    }
    for node in planner.nodes.keys() {
        let instruction = match (kind, state(planner, node, &run.digest).map(|own| own.stage)) {
            (StepKind::Check, None) => Instruction::BeginUpgrade {
                plan: Box::new(run.plan.clone()),
                approvals: run.approvals.clone(),
            },
            (StepKind::Fence, Some(Stage::Ready)) if *node == primary => {
                Instruction::Upgrade { plan: run.digest.clone(), step: UpgradeStep::Stop }
            }
            _ => continue,
        };
        run.count_attempt(planner.now);
        let id = format!("{}/{}", step_id(run, kind), run.attempts);
        decision.repeat(node.clone(), Command { id, instruction });
    }
}

/// Asks every node that has not voted to vote for an abort.
pub(crate) fn request_abort(
    planner: &Planner<'_>,
    decision: &mut DecisionBuilder,
    plan: &Digest,
    why: &str,
) {
    let may_vote = |node: &&NodeId| {
        state(planner, node, plan).is_some_and(|own| own.decision.is_none() && own.vote.is_none())
            && planner.evidence().has_fresh_report(node)
    };
    for node in planner.nodes.keys().filter(may_vote) {
        let id = format!(
            "{}/{}/abort/{}",
            planner.cluster.cluster_id,
            planner.durable.epoch,
            plan.short()
        );
        let instruction =
            Instruction::Upgrade { plan: plan.clone(), step: UpgradeStep::Abort(why.into()) };
        decision.repeat(node.clone(), Command { id, instruction });
    }
}

/// Ends the suspension of failover after a run that ended without a decision.
pub(crate) fn cancel_upgrades(planner: &Planner<'_>, decision: &mut DecisionBuilder) {
    if let Some(run) = planner.durable.last_run.as_ref().filter(|run| run.body.upgrade.is_some()) {
        request_abort(planner, decision, &run.plan, &run.why);
    }
}
