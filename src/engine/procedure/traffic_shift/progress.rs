//! The status of each step of a traffic shift, its commands, and the final verification.

use quorate_model::command::{Command, Instruction};
use quorate_model::plan::StepKind;
use quorate_model::share::ShareChange;
use quorate_model::state::Verdict;
use quorate_model::wording::{Part, PartName, Progress, Proof};
use quorate_model::{NodeId, Span, rules};

use crate::Run;
use crate::decision::DecisionBuilder;
use crate::execution::run::step_id;
use crate::handlers::{Planner, Runner};
use crate::procedure::StepStatus;

/// How long load is observed after a change. Routers need time to follow, and load is measured over
/// seconds.
const KEEP_FOR: Span = Span::secs(3);

pub(super) fn share_step_status(planner: &Planner<'_>, run: &Run, kind: StepKind) -> StepStatus {
    let sets = run.plan.sets();
    let after = |units: &dyn Fn(&&ShareChange) -> bool| {
        run.plan.shares.iter().filter(units).collect::<Vec<_>>()
    };
    // If a serving node fails meanwhile, no step can succeed, and that node needs its own plan.
    let counts = |s: &&ShareChange| s.after > 0 || (kind == StepKind::Drain && s.before > 0);
    let fell = after(&|s| {
        kind != StepKind::Shift && counts(s) && planner.nodes[&s.node].verdict == Verdict::Failed
    });
    if let Some(fell) = fell.first() {
        return StepStatus::Failed(Progress::FailedMeanwhile {
            node: fell.node.clone(),
            why: planner.nodes[&fell.node].why.to_string(),
        });
    }
    match kind {
        StepKind::Shift => {
            let stored_by: Vec<&NodeId> = planner.verifier().agents_with_shares(&sets).collect();
            let have = stored_by.len();
            let of = planner.nodes.len();
            let reachable = |n: &NodeId| {
                planner.evidence().is_reachable(n)
                    && planner.sharing().unresponsive_for(n).is_none()
            };
            let missing: Vec<NodeId> = after(&|s| {
                s.before != s.after && reachable(&s.node) && !stored_by.contains(&&s.node)
            })
            .iter()
            .map(|s| s.node.clone())
            .collect();
            let done = have >= planner.evidence().quorum() && missing.is_empty();
            let kept = Progress::Kept { count: have, of, epoch: sets.epoch, missing };
            if done { StepStatus::Done(kept) } else { StepStatus::Running(kept) }
        }
        StepKind::Promote => {
            let late: Vec<NodeId> = after(&|s| {
                s.before == 0 && s.after > 0 && planner.sharing().accepts(&s.node).is_none()
            })
            .iter()
            .map(|s| s.node.clone())
            .collect();
            if late.is_empty() {
                StepStatus::Done(Progress::Accepts)
            } else {
                StepStatus::Running(Progress::WaitsFor { nodes: late })
            }
        }
        StepKind::Drain if planner.evidence().is_service() => {
            service_drained(planner, run, &after(&|s| s.before > 0 && s.after == 0))
        }
        StepKind::Route => planner.routing().route_step(run),
        StepKind::Drain => {
            drained(planner, &after(&|s| s.before > 0 && s.after == 0), &after(&|s| s.after > 0))
        }
        StepKind::Keep => keep_status(planner, run),
        StepKind::Verify => {
            let serving = after(&|s| s.after > 0);
            let proved = |s: &&&ShareChange| {
                let proof =
                    planner.nodes[&s.node].report.as_ref().and_then(|r| r.resource.proof.as_ref());
                proof.is_some_and(|p| p.epoch >= sets.epoch && planner.evidence().asked_by(run, p))
            };
            let missing: Vec<NodeId> =
                serving.iter().filter(|s| !proved(s)).map(|s| s.node.clone()).collect();
            if missing.is_empty() {
                StepStatus::Done(Progress::Proved { proof: written(planner, &serving) })
            } else {
                StepStatus::Running(Progress::WaitsFor { nodes: missing })
            }
        }
        StepKind::Check
        | StepKind::Recover
        | StepKind::Upgrade
        | StepKind::Decide
        | StepKind::Analyze
        | StepKind::Backup
        | StepKind::Configure
        | StepKind::Restart
        | StepKind::Rejoin
        | StepKind::Commit
        | StepKind::Checkpoint
        | StepKind::Arm
        | StepKind::Fence
        | StepKind::Claim
        | StepKind::Redis
        | StepKind::Pause
        | StepKind::Follow => StepStatus::Done(Progress::NotNeeded),
    }
}

/// Whether the nodes carry their new shares for long enough.
fn keep_status(planner: &Planner<'_>, run: &Run) -> StepStatus {
    let mut found = vec![];
    for s in run.plan.shares.iter().filter(|s| s.after > 0) {
        let Some(report) = planner.nodes[&s.node]
            .report
            .as_ref()
            .filter(|_| planner.evidence().is_reachable(&s.node))
        else {
            return StepStatus::Running(Progress::Silent { node: s.node.clone() });
        };
        match report.resource.load {
            Some(load) if load > s.capacity => {
                return StepStatus::Running(Progress::Overloaded {
                    node: s.node.clone(),
                    load,
                    capacity: s.capacity,
                });
            }
            load => found.push((s.clone(), load)),
        }
    }
    let found = Progress::Carry { loads: found };
    if planner.now.since(run.step_since) < KEEP_FOR {
        StepStatus::Running(found)
    } else {
        StepStatus::Done(found)
    }
}

fn written(planner: &Planner<'_>, serving: &[&ShareChange]) -> Proof {
    let simulated = |s: &&&ShareChange| {
        planner.nodes[&s.node].report.as_ref().is_some_and(|r| r.resource.is_simulated())
    };
    if serving.iter().any(|s| simulated(&s)) {
        return Proof::Simulated;
    }
    let count = serving.len();
    if planner.evidence().is_service() {
        Proof::Checked { count, of: count }
    } else {
        Proof::WrittenOnEach { count }
    }
}

fn drained(
    planner: &Planner<'_>,
    leaving: &[&ShareChange],
    serving: &[&ShareChange],
) -> StepStatus {
    for s in leaving {
        let Some(report) = planner.nodes[&s.node]
            .report
            .as_ref()
            .filter(|_| planner.evidence().is_reachable(&s.node))
        else {
            return StepStatus::Running(Progress::Silent { node: s.node.clone() });
        };
        if report.resource.sessions > 0
            || report.resource.state == quorate_model::observation::ResourceState::Primary
        {
            return StepStatus::Running(Progress::Sessions {
                node: s.node.clone(),
                count: report.resource.sessions,
            });
        }
        for other in serving {
            // What an unreachable node has received is unknown, so the drain cannot be
            // confirmed.
            if !planner.evidence().is_reachable(&other.node) {
                return StepStatus::Running(Progress::Silent { node: other.node.clone() });
            }
            match report.resource.standbys.iter().find(|c| c.node == other.node) {
                Some(copy) if copy.lag_bytes == 0 => {}
                Some(copy) => {
                    return StepStatus::Running(Progress::Lacks {
                        node: other.node.clone(),
                        bytes: copy.lag_bytes,
                        of: s.node.clone(),
                    });
                }
                None => {
                    return StepStatus::Running(Progress::DoesNotCopy {
                        node: other.node.clone(),
                        of: s.node.clone(),
                    });
                }
            }
        }
    }
    StepStatus::Done(Progress::Drained)
}

/// Whether every proxy has the run's weights, and no session on a node that lost its share.
fn service_drained(planner: &Planner<'_>, run: &Run, leaving: &[&ShareChange]) -> StepStatus {
    if let waiting @ StepStatus::Running(_) = planner.routing().route_step(run) {
        return waiting;
    }
    let sessions = |node: &NodeId| -> u32 {
        let routes = planner.evidence().fresh_reports().flat_map(|report| report.routes.values());
        routes.filter_map(|route| route.sessions.get(node)).sum()
    };
    match leaving.iter().find(|share| sessions(&share.node) > 0) {
        Some(share) => StepStatus::Running(Progress::Sessions {
            node: share.node.clone(),
            count: sessions(&share.node),
        }),
        None if planner.cluster.routes.iter().any(|route| route.kind() == "command") => {
            StepStatus::Done(Progress::Doing {
                reported: "requests through a command route may go on for its TTL".into(),
            })
        }
        None => StepStatus::Done(Progress::Doing { reported: "no request is open".into() }),
    }
}

/// Sends the commands that a step needs.
pub(super) fn send_share_commands(
    runner: &mut Runner<'_>,
    decision: &mut DecisionBuilder,
    run: &Run,
    kind: StepKind,
) {
    let sets = run.plan.sets();
    let (plan, approvals) = (&run.plan, &run.approvals);
    let stored_by: Vec<&NodeId> = runner.verifier().agents_with_shares(&sets).collect();
    let to: Vec<(NodeId, Instruction)> = match kind {
        StepKind::Verify => plan
            .shares
            .iter()
            .filter(|s| s.after > 0)
            .map(|s| (s.node.clone(), Instruction::Prove))
            .collect(),
        // An unreachable agent gets the shares from its peers when it returns.
        StepKind::Shift => {
            let instruction = || Instruction::Shift {
                plan: Box::new(plan.clone()),
                approvals: approvals.clone(),
            };
            runner
                .nodes
                .keys()
                .filter(|n| !stored_by.contains(n) && runner.evidence().is_reachable(n))
                .map(|n| (n.clone(), instruction()))
                .collect()
        }
        _ => vec![],
    };
    if to.is_empty() {
        return;
    }
    let names: Vec<&str> = to.iter().map(|(n, _)| n.as_str()).collect();
    let id = format!("{}/{}", step_id(run, kind), run.attempts);
    let text = format!("command {id} to {}", names.join(", "));
    runner.evidence().note(
        decision,
        rules::COMMANDED,
        "plane",
        "command",
        text,
        serde_json::json!({"plan": run.digest.as_str()}),
    );
    for (node, instruction) in to {
        if let Some(evidence) = runner.nodes.get_mut(&node).filter(|_| kind == StepKind::Shift) {
            evidence.ordered_since = evidence.ordered_since.or(Some(runner.now));
        }
        decision.command(node, Command { id: id.clone(), instruction });
    }
}

/// Verifies the end of a run.
pub(super) fn share_proof(planner: &Planner<'_>, run: &Run, acted: Span) -> Vec<Part> {
    let sets = run.plan.sets();
    let serving: Vec<&ShareChange> = run.plan.shares.iter().filter(|s| s.after > 0).collect();
    let under = (!run.plan.kind.is_planned()).then_some(planner.cluster.conflicts);
    let mut parts = planner.verifier().served(&sets);
    parts.extend([
        planner.verifier().in_time(acted),
        written(planner, &serving).part(true),
        // The shift does not lose what a dead node had not replicated: the conflict policy
        // accepts that it is merged later.
        Proof::Shifted { loss: run.plan.loss.clone(), under }.part(true),
        match run.plan.shed {
            0 => Proof::AllCarried.part(true),
            units => Proof::Shed { units }.part(false),
        },
    ]);
    parts.retain(|(name, ..)| *name != PartName::Conflicts || !planner.evidence().is_service());
    parts
}
