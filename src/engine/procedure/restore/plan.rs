//! The plan of a restore.

use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::plan::{Plan, PlanKind, Step, StepKind};
use quorate_model::restore::{Restore, RestoreRequest};
use quorate_model::{DatabaseKind, NodeId, Span};

use crate::JUDGE_INTERVAL_STEADY;
use crate::handlers::Planner;
use crate::planning::plans::PlanRequest;

/// The timelines that are left to the old cluster, whose primary may resume while the restore runs.
const SPARE_TIMELINES: u32 = 10;
/// The limit for the steps that take as long as the database is large.
const LONG: Span = Span::secs(48 * 3_600);

/// # Errors
/// Why the cluster cannot be restored to that time.
pub(super) fn draft_restore(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
) -> Result<Plan, String> {
    let wanted = request.what.restore.ok_or("the request has no time to restore to")?;
    let status = planner
        .backups()
        .backup_status()
        .ok_or("cluster.yaml has no backup section (docs/operate/backups.md)")?;
    if planner.cluster.engine != DatabaseKind::Postgres {
        return Err("Redis cannot be restored to the same time as PostgreSQL".into());
    }
    let member = |node: &NodeId| {
        let report = planner
            .evidence()
            .report(node)
            .filter(|report| report.backup.is_some() && planner.evidence().has_fresh_report(node));
        report.map(|report| report.member.clone()).ok_or_else(|| {
            format!("{node} cannot be fenced: its agent does not report, or lacks the backup section. Hint: restart it, or remove the node from cluster.yaml")
        })
    };
    let members = planner.nodes.keys().map(member).collect::<Result<Vec<_>, _>>()?;
    let range = status.repository.as_ref().and_then(|repository| {
        Some((repository, repository.oldest.or(repository.recoverable.map(|(from, _)| from))?))
    });
    let (repository, earliest) = range.ok_or_else(|| {
        status.problem.clone().unwrap_or("the repository has not been read yet".into())
    })?;
    let wanted = RestoreRequest {
        to_time: if wanted.to_latest { planner.wall } else { wanted.to_time },
        ..wanted
    };
    // Within the range, the archive has every commit up to the target, even if none follows. Beyond it,
    // a primary may have more.
    let (is_within, is_beyond) = repository.recoverable.map_or((false, false), |(from, until)| {
        ((from..=until).contains(&wanted.to_time), wanted.to_time > until)
    });
    let has_primary = planner.evidence().fresh_reports().any(|report| report.holding.is_some());
    let may_end_early = wanted.to_latest || is_beyond && !has_primary && !repository.has_gap;
    let accepts_end = may_end_early || is_within && wanted.timeline.is_none();
    let early = match repository.fault.as_ref().filter(|_| repository.has_gap) {
        _ if !may_end_early => String::new(),
        Some(gap) => format!("; the recovery ends with the archive, and {gap}"),
        None => {
            "; the recovery ends with the archive, so commits that were not archived are lost too"
                .into()
        }
    };
    let time = wanted.to_time.rfc3339();
    if wanted.to_time < earliest || wanted.to_time > planner.wall + JUDGE_INTERVAL_STEADY {
        return Err(format!(
            "{time} is outside the recoverable range, from {} until now",
            earliest.seconds()
        ));
    }
    let node = restoring_node(planner, request, status.node.as_ref())?;
    let (timeline, highest) = timelines(planner, wanted.timeline, repository.timeline)?;
    let to = member(&node)?;
    let discarded = Span::secs(wanted.to_time.until(planner.wall).as_millis() / 1_000);
    let discarded = humantime::format_duration(discarded.std());
    Ok(Plan {
        number: planner.durable.plans + 1,
        cluster: planner.cluster.cluster_id.clone(),
        kind: PlanKind::Restore,
        accepted_losses: vec![],
        unlogged: None,
        epoch: planner.durable.epoch,
        from: planner.durable.holder.clone().or_else(|| Some(to.clone())),
        to,
        made: planner.wall,
        requested_by: request.requested_by.to_owned(),
        reason: request.what.reason.clone(),
        least_fence: FenceRung::Stopped,
        loss: LossAssessment::unknown(format!("every commit after {time} is discarded, in all databases: those of the last {discarded}, and any until the old cluster is stopped{early}")),
        max_loss_bytes: planner.policy.max_loss_bytes,
        accept_unknown_loss: true,
        budget: LONG,
        steps: restore_steps(planner, &node, &time, timeline),
        candidates: vec![],
        constraints: vec![],
        blast_radius: vec![
            "the old cluster serves until the recovery has succeeded, without automatic failover".into(),
            "then all sessions are closed, and commits wait until a synchronous standby has been cloned".into(),
            "every node needs disk space for a second copy; replication slots are lost".into(),
        ],
        way_back: "`quorate dismiss PLAN` until the fence step. After that the old data stays on every node, in DATA_DIR.before-restore-PLAN, until you remove it".into(),
        transfers: planner.cluster.node(&node).map_or(vec![], |node| planner.limits().residency(node).1),
        shares: vec![],
        shed: 0,
        conflicts: None,
        redis_loss: None,
maintenance: None,
        supervised: None,
        directed: false,
        rollout: None,
        upgrade: None,
        restore: Some(Restore { to_time: wanted.to_time, accepts_end, accepts_gap: may_end_early && repository.has_gap, timeline, new_timeline: highest.saturating_add(SPARE_TIMELINES), members }), diversion: None, accept_estimated_loss: None,})
}

/// The node that restores: the one that was asked for, or else the one that takes the backups.
fn restoring_node(
    planner: &Planner<'_>,
    request: &PlanRequest<'_>,
    usual: Option<&NodeId>,
) -> Result<NodeId, String> {
    let node =
        request.what.to.clone().or(usual.cloned()).filter(|node| planner.evidence().is_data(node));
    let node = node.ok_or("the node to restore on must be a data node of this cluster")?;
    if let Some(check) = planner
        .cluster
        .node(&node)
        .and_then(|node| planner.limits().residency(node).0)
        .filter(|check| !check.passed)
    {
        return Err(check.to_string());
    }
    Ok(node)
}

/// The timeline to recover along, and the highest one that may exist.
fn timelines(
    planner: &Planner<'_>,
    wanted: Option<u32>,
    archived: Option<u32>,
) -> Result<(u32, u32), String> {
    let valid = planner.evidence().fresh_reports().filter(|report| report.data_fault.is_none());
    let current = valid
        .map(|report| report.resource.position.timeline)
        .max()
        .filter(|timeline| *timeline > 0);
    let timeline =
        wanted.or(current).or(archived).ok_or("the timeline is unknown; pass --timeline")?;
    let epochs = planner
        .evidence()
        .fresh_reports()
        .map(|report| report.vote.epoch.max(report.vote.taken))
        .fold(planner.durable.epoch, Ord::max);
    let highest = u32::try_from(epochs.0).unwrap_or(u32::MAX).max(archived.unwrap_or(0));
    if timeline == 0 || timeline > highest {
        return Err(format!("there is no timeline {timeline}; the highest is {highest}"));
    }
    Ok((timeline, highest))
}

fn restore_steps(planner: &Planner<'_>, node: &NodeId, time: &str, timeline: u32) -> Vec<Step> {
    let (harmless, fixed) = ("nothing has changed", "none: the old data is kept");
    let recover = format!(
        "restore a backup into a new directory, and replay timeline {timeline} up to {time}"
    );
    let steps = [
        (
            StepKind::Check,
            "check the directories on every node, and archive the current WAL",
            "every agent accepts the signatures",
            "each data directory can be renamed",
            harmless,
            Span::secs(300),
        ),
        (
            StepKind::Recover,
            &recover,
            "the checks have passed",
            "recovery reaches that time",
            "the new directory is removed",
            LONG,
        ),
        (
            StepKind::Fence,
            "stop every server, and set its data and votes aside",
            "the recovery has succeeded",
            "no node belongs to the old cluster",
            fixed,
            LONG,
        ),
        (
            StepKind::Promote,
            "bootstrap a new cluster on the restored data",
            "the old cluster is fenced",
            "the node is primary in a new epoch",
            fixed,
            Span::secs(600),
        ),
        (
            StepKind::Follow,
            "clone the standbys",
            "there is a primary",
            "enough standbys stream to acknowledge commits",
            fixed,
            LONG,
        ),
        (
            StepKind::Verify,
            "commit a test write; a full backup follows the plan",
            "commits are acknowledged",
            "the write is read back",
            fixed,
            Span::secs(60),
        ),
    ];
    let step = |(kind, action, precondition, verification, compensation, budget): (
        _,
        &str,
        &str,
        &str,
        &str,
        _,
    )| Step {
        kind,
        node: node.clone(),
        action: action.into(),
        precondition: precondition.into(),
        verification: verification.into(),
        compensation: compensation.into(),
        budget,
    };
    let mut steps = steps.map(step).to_vec();
    planner.routing().add_route_steps(PlanKind::Restore, node, &mut steps);
    steps
}
