//! The steps of a role change, each with its check, its compensation and its time budget.

use quorate_model::plan::{PlanKind, Step, StepKind};
use quorate_model::{NodeId, Span};

use crate::evidence::disk_space;
use crate::handlers::Planner;

/// The checkpoint of a large server may take minutes.
const CHECKPOINT_MAX: Span = Span::secs(600);

pub(super) fn steps(
    planner: &Planner<'_>,
    kind: PlanKind,
    from: &NodeId,
    to: &NodeId,
) -> Vec<Step> {
    let lease = planner.cluster.lease;
    let step = |kind,
                node: &NodeId,
                action: &str,
                precondition: &str,
                verification: &str,
                compensation: &str,
                budget| Step {
        kind,
        node: node.clone(),
        action: action.into(),
        precondition: precondition.into(),
        verification: verification.into(),
        compensation: compensation.into(),
        budget,
    };
    let claim_budget = Span(lease.0 * 2 + Span::secs(5).0);

    let mut steps = vec![
        step(
            StepKind::Checkpoint,
            from,
            &format!("run a checkpoint on {from}; clients are not interrupted"),
            "the node is primary",
            "the checkpoint has completed",
            "none needed",
            CHECKPOINT_MAX,
        ),
        step(
            StepKind::Arm,
            to,
            &format!("prepare {to} for promotion"),
            "the candidate is eligible",
            "the candidate's agent has accepted the plan",
            "withdraw the plan",
            Span::secs(3),
        ),
        fence_step(planner, kind, from, claim_budget),
        step(
            StepKind::Claim,
            to,
            "win the next epoch from a majority of voters, and fetch missing WAL from them",
            "the former primary's lease has ended",
            "a majority has stored its vote; the data loss is within the plan's limit",
            "the epoch is abandoned and released",
            claim_budget,
        ),
        step(
            StepKind::Promote,
            to,
            "load the synchronous set, and promote to the timeline with the epoch's number",
            "the epoch is won, and a guard is running",
            "the server accepts writes on that timeline under its lease",
            "stop the server and release the epoch; the next candidate is tried",
            Span::secs(30),
        ),
        step(
            StepKind::Redis,
            to,
            &format!("promote Redis on {to} with REPLICAOF NO ONE"),
            "PostgreSQL is promoted; Redis has every write, or its loss is accepted",
            "Redis accepts writes under the same lease",
            "none: PostgreSQL serves without Redis",
            Span::secs(10),
        ),
        step(
            StepKind::Follow,
            to,
            "the other nodes follow the new primary",
            "the candidate is promoted",
            "enough synchronous standbys are streaming",
            "none: a standby that cannot follow is rebuilt by its agent",
            Span::secs(30),
        ),
        step(
            StepKind::Verify,
            to,
            "commit a real write and read it back",
            "commits can be acknowledged",
            "the write was read back; lease, timeline and freshness checks pass",
            "none: the primary has changed; an operator handles what failed",
            Span::secs(15),
        ),
    ];
    adapt(planner, kind, from, to, &mut steps);
    planner.routing().add_route_steps(kind, to, &mut steps);
    planner.add_peer_poolers(kind, to, &mut steps);
    steps
}

/// `claim_budget` is also how long a lost primary's lease is waited for.
fn fence_step(planner: &Planner<'_>, kind: PlanKind, from: &NodeId, claim_budget: Span) -> Step {
    let (action, verification, compensation, budget) = match kind {
        PlanKind::Switchover | PlanKind::Failback | PlanKind::Settings | PlanKind::Diversion => (
            format!("checkpoint, stop {from} cleanly, release epoch {}", planner.durable.epoch),
            "no server process remains; the final LSN is known; a voter has stored the release",
            format!(
                "{from} resumes as primary after {} if no other node won",
                planner.policy.reclaim_after
            ),
            Span::secs(30),
        ),
        PlanKind::Failover | PlanKind::Resume | PlanKind::Restore | PlanKind::Upgrade => (
            format!(
                "wait until {from} cannot acknowledge writes: it steps down, or its lease \
                 expires and its synchronous standbys vote"
            ),
            "stopped, or fenced by its synchronous standbys",
            "none needed".to_owned(),
            claim_budget,
        ),
    };
    Step {
        kind: StepKind::Fence,
        node: from.clone(),
        action,
        precondition: "the candidate is prepared".into(),
        verification: verification.into(),
        compensation,
        budget,
    }
}

/// Leaves out the steps that this kind of plan or database does not need.
fn adapt(planner: &Planner<'_>, kind: PlanKind, from: &NodeId, to: &NodeId, steps: &mut Vec<Step>) {
    // A resume has no other node to fence.
    steps.retain(|s| kind != PlanKind::Resume || s.kind != StepKind::Fence);
    // A checkpoint on a full disk crashes the server, before a candidate is prepared.
    let is_full = planner.evidence().report(from).is_some_and(disk_space::is_database_full);
    steps.retain(|s| kind.is_planned() && !is_full || s.kind != StepKind::Checkpoint);
    steps.retain(|s| planner.evidence().database().has_companion || s.kind != StepKind::Redis);
    if planner.evidence().database().has_companion
        && let Some(fence) =
            steps.iter_mut().find(|s| s.kind == StepKind::Fence && kind.is_planned())
    {
        fence.action =
            format!("pause Redis until {to} has its writes, demote it; {}", fence.action);
    }
    if !planner.evidence().database().durable_writes {
        steps.retain(|s| s.kind != StepKind::Checkpoint);
        steps.iter_mut().for_each(|step| reword_for_memory(planner, step, kind, from, to));
    }
}

/// Describes a step for a database that keeps its data in memory and replicates asynchronously.
fn reword_for_memory(
    planner: &Planner<'_>,
    step: &mut Step,
    kind: PlanKind,
    from: &NodeId,
    to: &NodeId,
) {
    let epoch = planner.durable.epoch;
    let (action, verification) = match step.kind {
        StepKind::Fence if kind.is_planned() => (
            format!("pause writes until {to} has them all, demote {from}, release epoch {epoch}"),
            "the server is a read-only replica; its final offset is known; a voter has stored the release",
        ),
        StepKind::Fence => (
            format!(
                "wait until {from} cannot acknowledge writes: it steps down, or its lease expires"
            ),
            "stopped, or its lease has expired on a majority",
        ),
        StepKind::Claim => {
            ("win the next epoch from a majority of voters".into(), step.verification.as_str())
        }
        StepKind::Promote => (
            format!("promote {to} with REPLICAOF NO ONE"),
            "the server accepts writes under its lease",
        ),
        StepKind::Follow => {
            step.compensation = "none: a replica that cannot continue gets a full sync".into();
            (
                "the other nodes replicate from the new primary".into(),
                "none: writes wait for no replica",
            )
        }
        StepKind::Verify => {
            step.precondition = "the candidate is promoted".into();
            (
                "write a key and read it back".into(),
                "the key was read back; lease, epoch and freshness checks pass",
            )
        }
        _ => return,
    };
    (step.action, step.verification) = (action, verification.to_owned());
}
