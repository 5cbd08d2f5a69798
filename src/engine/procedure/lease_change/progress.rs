//! The status of each step of a lease change, derived from the agents' reports.

use quorate_model::observation::{ArmedStage, Checkpoint, NodeReport, ResourceState};
use quorate_model::plan::{PlanKind, StepKind};
use quorate_model::state::Verdict;
use quorate_model::wording::{Moved, Progress};
use quorate_model::{NodeId, Span};

use crate::Run;
use crate::execution::run::step_id;
use crate::handlers::Planner;
use crate::procedure::StepStatus;

/// How long an automatic switchover from an unhealthy primary waits for the checkpoint.
const CHECKPOINT_WAIT: Span = Span::secs(5);
/// An agent that has not started the checkpoint by then cannot run it.
const CHECKPOINT_START_MAX: Span = Span::secs(10);

/// Rechecks the plan after the checkpoint, which may take minutes: the maintenance window may
/// have closed, or the target may be gone. Up to here clients are unaffected.
pub(super) fn recheck_plan(planner: &Planner<'_>, run: &mut Run, done: StepStatus) -> StepStatus {
    let mut against = planner.plan_changes(&run.plan);
    if let Some(from) = &run.plan.from {
        let checks = planner.limits().constraints(from, run.plan.kind, run.approvals.is_empty());
        let failed = checks.into_iter().filter(|c| !c.passed);
        against.extend(failed.map(|now| Moved::Constraint { now }));
    }
    if against.is_empty() {
        run.had_warning = None;
        run.slots = planner.ranking().slots_before(&run.plan);
        run.avoidable = planner.ranking().avoidable_losses(&run.plan);
        planner.ranking().add_late_transfer(run);
        return done;
    }
    if planner.now.since(*run.had_warning.get_or_insert(planner.now))
        < crate::planning::triggers::OUTDATED_AFTER
    {
        return StepStatus::Running(Progress::Hesitates { moved: against });
    }
    StepStatus::Failed(Progress::NotBegun { moved: against })
}

pub(super) fn step_status(planner: &Planner<'_>, run: &Run, kind: StepKind) -> StepStatus {
    let to = &run.plan.to.node;
    let armed = planner.evidence().armed(run);
    let gave_up =
        armed.filter(|a| a.stage == ArmedStage::Abandoned && planner.evidence().won(run).is_none());
    if let Some(armed) = gave_up {
        return StepStatus::Failed(Progress::GaveUp {
            node: to.clone(),
            reported: armed.why.clone(),
        });
    }
    // A failed candidate will not report any more progress.
    let evidence = &planner.nodes[to];
    // A former primary that resumes keeps the verdict failed until it has won.
    let resumes = run.plan.kind == PlanKind::Resume && planner.evidence().has_fresh_report(to);
    if evidence.verdict == Verdict::Failed && evidence.report.is_some() && !resumes {
        return StepStatus::Failed(Progress::Failed {
            node: to.clone(),
            why: evidence.why.to_string(),
        });
    }
    match kind {
        StepKind::Checkpoint => checkpoint_status(planner, run),
        StepKind::Arm => match (armed, planner.evidence().won(run)) {
            (Some(_), _) | (_, Some(_)) => StepStatus::Done(Progress::Armed),
            (None, None) => StepStatus::Running(Progress::WaitsForAgent),
        },
        StepKind::Check
        | StepKind::Configure
        | StepKind::Restart
        | StepKind::Rejoin
        | StepKind::Commit
        | StepKind::Recover
        | StepKind::Upgrade
        | StepKind::Decide
        | StepKind::Analyze
        | StepKind::Backup
        | StepKind::Shift
        | StepKind::Drain
        | StepKind::Keep => StepStatus::Done(Progress::NotNeeded),
        StepKind::Fence => fence_status(planner, run),
        StepKind::Claim => match (planner.evidence().won(run), armed) {
            (Some(report), armed) => {
                let epoch = report.vote.epoch;

                StepStatus::Done(Progress::Won { epoch, rung: armed.and_then(|a| a.fence) })
            }
            (None, Some(armed)) => {
                StepStatus::Running(Progress::Doing { reported: armed.why.clone() })
            }
            (None, None) => StepStatus::Running(Progress::NotArmed),
        },
        StepKind::Promote => match planner.evidence().won(run) {
            Some(r)
                if r.resource.state == ResourceState::Primary
                    && u64::from(r.resource.position.timeline) > run.plan.epoch.0 =>
            {
                let timeline = r.resource.position.timeline;
                StepStatus::Done(match planner.evidence().database().durable_writes {
                    true => Progress::Promoted { timeline },
                    false => {
                        Progress::Doing { reported: format!("accepts writes in epoch {timeline}") }
                    }
                })
            }
            Some(r) => StepStatus::Running(match r.resource.replays_first {
                Some(bytes) => Progress::Replays { bytes },
                None => Progress::Database { state: r.resource.state.clone() },
            }),
            None => StepStatus::Running(Progress::WaitsForReport),
        },
        StepKind::Pause => planner.routing().pause_step(run, planner.peer_poolers()),
        StepKind::Route => planner.routing().route_step(run),
        StepKind::Redis => planner.redis().redis_step(run),
        StepKind::Follow if !planner.evidence().database().durable_writes => {
            StepStatus::Done(Progress::Doing { reported: "writes wait for no replica".into() })
        }
        StepKind::Follow => match planner.evidence().won(run) {
            Some(r) => follow_status(planner, to, r),
            None => StepStatus::Running(Progress::WaitsForReport),
        },
        StepKind::Verify => match planner.evidence().won(run) {
            Some(r)
                if r.resource
                    .companion
                    .as_ref()
                    .is_some_and(|redis| planner.redis().redis_part(run, redis).is_none()) =>
            {
                StepStatus::Running(Progress::WaitsForWrite)
            }
            Some(r) => match planner.verifier().proof_of(run, r) {
                Some(proof) => StepStatus::Done(Progress::Proved { proof }),
                None => StepStatus::Running(match &r.resource.unproved {
                    Some(unproved) => Progress::WriteRefused { reported: unproved.why.clone() },
                    None => Progress::WaitsForWrite,
                }),
            },
            None => StepStatus::Running(Progress::WaitsForReport),
        },
    }
}

/// Whether enough standbys stream from the successor, which has sent `report`.
fn follow_status(planner: &Planner<'_>, to: &NodeId, report: &NodeReport) -> StepStatus {
    let streaming: Vec<NodeId> = report
        .resource
        .standbys
        .iter()
        .filter(|s| s.streams() && !planner.cluster.is_non_voting(&s.node))
        .map(|s| s.node.clone())
        .collect();
    // The new primary may have started in fallback.
    let own = report.holding.as_ref().filter(|_| planner.cluster.protection.falls_back());
    let needed = own.map_or(planner.cluster.synchronous_standbys, |own| own.sync.k);
    // Standbys that an override has removed never follow.
    let is_standby = |node: &&NodeId| *node != to && planner.evidence().is_data(node);
    let needed =
        needed.min(report.vote.members.iter().map(|voter| &voter.node).filter(is_standby).count());
    // A logical consumer streams too, but acknowledges no commit.
    let counts = |name: &&NodeId| planner.nodes.contains_key(*name);
    if streaming.iter().filter(counts).count() >= needed {
        StepStatus::Done(Progress::Stream { nodes: streaming })
    } else {
        StepStatus::Running(Progress::TooFewStream { count: streaming.len(), needed })
    }
}

/// The checkpoint is optional, but without it clients wait for the whole shutdown checkpoint.
fn checkpoint_status(planner: &Planner<'_>, run: &Run) -> StepStatus {
    let Some(from) = run.plan.demoted() else {
        return StepStatus::Done(Progress::NotNeeded);
    };
    let evidence = &planner.nodes[from];
    if evidence.verdict == Verdict::Failed {
        return StepStatus::Failed(Progress::FailedBefore {
            node: from.clone(),
            why: evidence.why.to_string(),
        });
    }
    let asked = step_id(run, StepKind::Checkpoint);
    let checkpoint = evidence.report.as_ref().and_then(|r| r.resource.checkpoint.as_ref());
    let checkpoint = checkpoint.filter(|c| c.asked == asked);
    // The standbys have tested their connection to the target again by now.
    let to = &run.plan.to.node;
    let lonely = planner.ranking().followed_check(to).filter(|c| !c.passed);
    if let Some(check) = lonely.filter(|_| checkpoint.is_some_and(|c| c.took.is_some())) {
        return StepStatus::Failed(Progress::NotFollowed { node: to.clone(), check });
    }
    match checkpoint {
        Some(Checkpoint { took: Some(took), failed, .. }) if failed.is_empty() => {
            StepStatus::Done(Progress::PagesWritten { took: *took })
        }
        Some(Checkpoint { took: Some(_), failed, .. }) => {
            StepStatus::Done(Progress::NoCheckpoint { reported: failed.clone() })
        }
        // The primary is being replaced because it is unhealthy, and its disk may be the cause.
        _ if run.plan.is_by_policy()
            && run.plan.kind == PlanKind::Switchover
            && planner.now.since(run.step_since) >= CHECKPOINT_WAIT =>
        {
            StepStatus::Done(Progress::NotWaitedFor { most: CHECKPOINT_WAIT })
        }
        Some(_) => StepStatus::Running(Progress::WritesPages),
        None if planner.now.since(run.step_since) >= CHECKPOINT_START_MAX => {
            let trouble = evidence.report.as_ref().map(|r| r.resource.trouble.to_string());
            let message = trouble.filter(|trouble| !trouble.is_empty());
            StepStatus::Failed(Progress::CheckpointNotStarted {
                node: from.clone(),
                reported: message,
            })
        }
        None => StepStatus::Running(Progress::WaitsForAgent),
    }
}

fn fence_status(planner: &Planner<'_>, run: &Run) -> StepStatus {
    let from = run.plan.from.as_ref();
    let released = from.is_some_and(|from| planner.evidence().released(run.plan.epoch, from));
    if let Some(report) = planner.evidence().won(run) {
        let rung = planner.evidence().armed(run).and_then(|a| a.fence);
        return StepStatus::Done(Progress::Fenced { rung, epoch: report.vote.epoch });
    }
    if released {
        let stop = from.and_then(|m| planner.evidence().report(&m.node)).and_then(|r| {
            match &r.resource.state {
                ResourceState::Stopped(evidence) => Some(evidence),
                _ => None,
            }
        });
        return StepStatus::Done(
            stop.cloned().map_or(Progress::GaveBack, |evidence| Progress::Stopped { evidence }),
        );
    }
    match (run.plan.kind, planner.evidence().armed(run)) {
        (
            PlanKind::Failover | PlanKind::Resume | PlanKind::Restore | PlanKind::Upgrade,
            Some(armed),
        ) => StepStatus::Running(Progress::Doing { reported: armed.why.clone() }),
        (PlanKind::Failover | PlanKind::Resume | PlanKind::Restore | PlanKind::Upgrade, None) => {
            StepStatus::Running(Progress::NotArmed)
        }
        (
            PlanKind::Switchover | PlanKind::Failback | PlanKind::Settings | PlanKind::Diversion,
            _,
        ) => {
            let word = from
                .and_then(|m| planner.evidence().report(&m.node))
                .map_or(String::new(), |r| r.activity.clone());
            StepStatus::Running(if word.is_empty() {
                Progress::WaitsForAgent
            } else {
                Progress::Doing { reported: word }
            })
        }
    }
}
