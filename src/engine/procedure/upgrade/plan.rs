//! The plan of a major upgrade, and what the plane refuses one for.

use quorate_model::backup::{BackupTask, TaskReport};
use quorate_model::loss::LossAssessment;
use quorate_model::observation::NodeReport;
use quorate_model::plan::{Plan, PlanKind, Step, StepKind};
use quorate_model::upgrade::Upgrade;
use quorate_model::wording::{Excluded, Refusal};
use quorate_model::{DatabaseKind, NodeId, Span};

use crate::handlers::Planner;
use crate::planning::footprint::{Destination, Footprint};
use crate::planning::plans::{NoPlan, PlanRequest, choose, in_place};

/// The limit for the steps that take as long as the database is large.
const LONG: Span = Span::secs(48 * 3_600);
const VERIFIED_WITHIN: Span = Span::secs(24 * 3_600);

fn primary<'a>(planner: &Planner<'a>) -> Option<&'a NodeReport> {
    let node = planner.evidence().primary()?;
    let is_fresh = planner.evidence().has_fresh_report(&node);
    planner.evidence().report(&node).filter(|report| is_fresh && report.holding.is_some())
}

fn successor(planner: &Planner<'_>, primary: &NodeReport) -> Result<NodeId, NoPlan> {
    choose(&planner.ranking().candidates(Some(&primary.member.node)), None)
}

pub(super) fn obstacles(planner: &Planner<'_>, wanted: &Upgrade) -> Vec<String> {
    let cluster = planner.cluster;
    if cluster.engine != DatabaseKind::Postgres
        || planner.evidence().supervisor().is_some()
        || planner.evidence().shares_traffic()
    {
        return vec![
            "only a cluster with engine: postgres that quorate runs can be upgraded".into(),
        ];
    }
    let mut found = Vec::from_iter(planner.nodes.keys().filter_map(|node| of_node(planner, node)));
    if !cluster.links.is_empty() {
        found.push("the cluster has links. Hint: remove them first (docs/regions/links.md)".into());
    }
    if !wanted.has_backup_elsewhere && !has_verified_backup(planner) {
        let hint =
            "run `quorate backup verify`, or state that you have one with --backup-elsewhere";
        found.push(format!("no backup was verified in the last 24 hours. Hint: {hint}"));
    }
    let Some(primary) = primary(planner) else {
        found.push("the cluster has no primary".into());
        return found;
    };
    if let Err(none) = successor(planner, primary) {
        found.push(format!("an abort needs a standby that can take over: {}", none.why));
    }
    found.extend(planner.obstacle(&footprint(planner, &primary.member.node)));
    if let Some(why) =
        primary.holding.as_ref().and_then(|lease| lease.durability_warning.why.as_ref())
    {
        found.push(format!("the primary has a durability warning: {why}"));
    }
    let undeclared =
        primary.vote.members.iter().filter(|voter| cluster.node(&voter.node).is_none());
    found
        .extend(undeclared.map(|voter| format!("the voter {} is not in cluster.yaml", voter.node)));
    found
}

pub(super) fn footprint(planner: &Planner<'_>, primary: &NodeId) -> Footprint {
    let all = Vec::from_iter(planner.cluster.data_nodes().map(|node| node.node_id.clone()));
    let standbys = Vec::from_iter(all.iter().filter(|node| *node != primary).cloned());
    Footprint {
        stops: vec![all],
        discards: standbys.clone(),
        clones: standbys,
        is_in_place: false,
        destination: Destination::Node(primary.clone()),
    }
}

fn of_node(planner: &Planner<'_>, node: &NodeId) -> Option<String> {
    let evidence = planner.evidence();
    let Some(report) = evidence.report(node).filter(|_| evidence.has_fresh_report(node)) else {
        return Some(format!("the agent of {node} does not report"));
    };
    let is_standby = evidence.is_data(node) && report.holding.is_none();
    let why = if report.vote.upgrade.as_ref().is_some_and(|earlier| earlier.is_open()) {
        "has not ended an earlier upgrade"
    } else if !report.vote.votes && !planner.cluster.node(node)?.non_voting {
        "does not vote"
    } else if is_standby && report.resource.receiving_from.is_none() {
        "is not streaming"
    } else {
        return None;
    };
    Some(format!("{node} {why}"))
}

fn has_verified_backup(planner: &Planner<'_>) -> bool {
    let is_proof = |task: &TaskReport| {
        task.task == BackupTask::Verify
            && matches!(task.result, Some(Ok(_)))
            && task.began.is_some_and(|at| at.until(planner.wall) < VERIFIED_WITHIN)
    };
    let status = planner.backups().backup_status();
    status.is_some_and(|status| status.is_current() == Some(true) && status.failures.is_empty())
        && planner
            .evidence()
            .fresh_reports()
            .filter_map(|it| it.backup.as_ref()?.task.as_ref())
            .any(is_proof)
}

pub(super) fn draft(planner: &Planner<'_>, request: &PlanRequest<'_>) -> Result<Plan, NoPlan> {
    let refused = |why: String| NoPlan::new(Refusal::Upgrade { why });
    let wanted = request.what.upgrade.as_deref().filter(|wanted| wanted.from < wanted.to);
    let wanted = wanted.ok_or_else(|| refused("the new version must be a later one".into()))?;
    let found = obstacles(planner, wanted);
    let primary = primary(planner).filter(|_| found.is_empty());
    let primary = primary.ok_or_else(|| refused(found.join("; ")))?;
    let constraints = planner.limits().permitted(request, &primary.member, PlanKind::Upgrade)?;
    let successor = successor(planner, primary)?;
    let member = |node| Some(planner.evidence().report(node)?.member.clone());
    let terms = Upgrade {
        continues_alone: wanted.continues_alone
            || planner.cluster.synchronous_standbys == 0
            || planner.cluster.protection.allows_fallback_to(0),
        system: primary.data.system.unwrap_or_default(),
        members: planner.nodes.keys().filter_map(member).collect(),
        voters_version: primary.vote.voters_version,
        successor: member(&successor),
        ..wanted.clone()
    };
    let node = &primary.member.node;
    Ok(Plan {
        loss: LossAssessment::None {
            proof: format!(
                "pg_upgrade runs only after a clean stop of {node} that the standbys confirm"
            ),
            by: vec![node.clone()],
            excluded: vec![Excluded::Unlogged.to_string()],
        },
        budget: LONG,
        steps: steps(planner, node, &terms),
        blast_radius: impact(planner, node, &terms),
        way_back: format!(
            "until the decision, `quorate dismiss` returns to PostgreSQL {} on {successor}. Later, \
             going back needs two operators and loses every newer commit",
            terms.from
        ),
        upgrade: Some(Box::new(terms)),
        ..in_place(planner, request, &primary.member, PlanKind::Upgrade, constraints)
    })
}

fn impact(planner: &Planner<'_>, node: &NodeId, terms: &Upgrade) -> Vec<String> {
    let mut lines = terms.effects(node);
    let poolers = planner.cluster.routes.iter().filter_map(|route| route.pooler());
    lines.extend(
        poolers.map(|pooler| pooler.pause_limit).min().map(|limit| {
            format!("PgBouncer holds its clients for at most {limit} (pause_limit_s)")
        }),
    );
    lines.push("no failover until the first clone ends; replication slots are dropped".into());
    lines
}

fn steps(planner: &Planner<'_>, node: &NodeId, terms: &Upgrade) -> Vec<Step> {
    use StepKind::{Analyze, Backup, Check, Checkpoint, Decide, Fence, Follow, Promote, Verify};
    let step = |kind: StepKind, action: &str, verification: &str, budget| Step {
        kind,
        node: node.clone(),
        action: action.into(),
        precondition: "the earlier steps have succeeded".into(),
        verification: verification.into(),
        compensation: match kind {
            Check | Checkpoint => "nothing has changed",
            Fence => "the primary resumes",
            StepKind::Upgrade | Decide => "a standby takes over on the old version",
            _ => "none: the upgrade is committed",
        }
        .into(),
        budget,
    };
    let minutes = |count: u64| Span::secs(count * 60);
    let start = format!("start PostgreSQL {}", terms.to);
    let mut steps = vec![
        step(Check, "suspend failover, and check every host", "no obstacle is found", minutes(30)),
        step(Checkpoint, "run a checkpoint", "it completes", minutes(15)),
        step(Fence, "stop the primary cleanly", "the standbys have its last WAL", minutes(2)),
        step(StepKind::Upgrade, "run pg_upgrade --link", "the new data is on disk", LONG),
        step(Decide, "commit or abort", "a majority of the voters agrees", minutes(2)),
        step(Promote, &start, "it is primary in a new epoch", minutes(10)),
        step(Follow, "clone the standbys beside their old data", "enough of them stream", LONG),
        step(Verify, "commit a test write", "the write is read back", minutes(1)),
        step(Analyze, "run ANALYZE in stages", "every database is done", LONG),
    ];
    if planner.cluster.backup.is_some() {
        steps.push(step(Backup, "make a full backup", "pgBackRest lists it", LONG));
    }
    planner.routing().add_route_steps(PlanKind::Upgrade, node, &mut steps);
    for pause in steps.iter_mut().filter(|step| step.kind == StepKind::Pause) {
        pause.compensation = "resume PgBouncer".into();
    }
    steps.sort_by_key(|step| match step.kind {
        StepKind::Upgrade => (Fence, 1),
        Decide => (Fence, 2),
        Follow if terms.continues_alone => (Analyze, 1),
        kind => (kind, 0),
    });
    steps
}
