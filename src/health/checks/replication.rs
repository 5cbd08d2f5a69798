//! Whether the standbys keep up, whether commits have their protection, and whether a successor could serve.

use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::finding::{Action, Code, Finding, Part};
use quorate_model::observation::{NodeReport, ResourceFacts, ResourceState};
use quorate_model::protection::Domain;
use quorate_model::reason::{NodeReason, NodeWarning, Problem, Unaccounted};
use quorate_model::remedy::Remedy;
use quorate_model::resilience::Hint;
use quorate_model::size::Size;
use quorate_model::state::Verdict;
use quorate_model::topology::Role;
use quorate_model::view::NodeView;
use quorate_model::{DatabaseKind, Span, freshness};

use super::{Case, own_reason, upstream};
use crate::answers::{Answers, Fresh, Missing};

/// A standby that is this far behind, and applies nothing for this long, stands still. Less may be the start
/// of a record that is still being written.
const STALLED: (u64, Span) = (64 << 10, Span::secs(30));

/// For a standby without an agent, on which few bytes may take long.
const REPLAY_LAG_MAX: Span = Span::secs(60);

pub(super) fn standbys<'a>(case: &Case<'a>) -> impl Iterator<Item = &'a NodeView> {
    let view = case.view;
    let has_primary =
        view.engine != DatabaseKind::Service && view.nodes.iter().all(|node| node.share.is_none());
    let primary = view.primary.as_ref().or(view.last_primary.as_ref());
    view.nodes.iter().filter(move |node| {
        has_primary && node.role == Role::Secondary && Some(&node.node) != primary
    })
}

pub(super) fn check(case: &Case<'_>, answers: &mut Answers) {
    for node in standbys(case) {
        let key = (Part::Replication, Some(node.node.as_str()));
        if let Some(server) = queried_standby(case, node) {
            answers.judge(key, Ok(server), |server| standby(case, node, server));
            continue;
        }
        if case.view.supervisor.is_some() {
            let age = node.heartbeat_age.filter(|_| node.verdict == Verdict::Healthy);
            let evidence = Fresh::within(node, age, freshness::SUPERVISOR).ok_or(Missing::FromNode);
            answers.judge(key, evidence, |node| {
                node.lag_bytes.and_then(|lag| lagging(case, node, lag))
            });
            continue;
        }
        let is_standby = |report: &&NodeReport| report.resource.state == ResourceState::Standby;
        let is_judged =
            case.primary().is_some() && (case.run().is_none() || node.verdict == Verdict::Healthy);
        let report =
            case.fresh(node).and_then(|fresh| fresh.part(|report| Some(report).filter(is_standby)));
        answers.judge(key, report.filter(|_| is_judged).ok_or(Missing::FromNode), |report| {
            standby(case, node, &report.resource)
        });
    }
    let holding = case.primary().and_then(|report| report.get().holding.as_ref());
    if let Some((durability_warning, node)) =
        holding.map(|holding| &holding.durability_warning).zip(case.view.primary.as_ref())
        && let Some(why) = durability_warning.why.clone()
    {
        let is_cancelled = why.is(quorate_model::message::Kind::CancelledWait);
        let found = Code::DurabilityWarning
            .about(node)
            .quoting(Unaccounted { node: node.clone(), why }.message());
        let is_late_poll = case.primary().is_some_and(|own| own.get().resource.strain.late_poll);
        let found = match durability_warning.why == durability_warning.inherited {
            true => found.remedied("wait until the standbys have the earlier WAL").by(Action::Wait),
            false if is_late_poll => {
                found.remedied(format!("wait until {node} answers in time again")).by(Action::Wait)
            }
            false => found,
        };
        answers.add(Part::Replication, found.self_explained(!is_late_poll && !is_cancelled));
    }
}

/// The facts of a standby without an agent, if they say more than its tool. Only a tool knows which members
/// need not stream.
pub(super) fn queried_standby<'a>(
    case: &Case<'a>,
    node: &'a NodeView,
) -> Option<Fresh<&'a ResourceFacts>> {
    case.queried(node).filter(|own| !own.get().is_partial).and(case.server(node))?.part(|server| {
        let is_held = server.serving.as_ref().is_some_and(|serving| serving.held.is_some());
        let says_more = is_held || case.view.is_only_queried();
        (server.state == ResourceState::Standby && says_more).then_some(server)
    })
}

fn is_partitioned(case: &Case<'_>, node: &NodeView) -> bool {
    let both = case.fresh(node).zip(case.view.primary.as_ref());
    node.verdict != Verdict::Healthy
        && both.is_some_and(|(report, primary)| report.get().cannot_reach(primary))
}

fn standby(case: &Case<'_>, node: &NodeView, server: &ResourceFacts) -> Option<Finding> {
    let id = &node.node;
    let detail = || own_reason(node).message().about(id);
    if let Some(held) = server.serving.as_ref().and_then(|serving| serving.held.as_ref()) {
        let found = Code::ReplayBlocked
            .about(id)
            .quoting(format!("replay on {id} is blocked by {}", held.by));
        let found = found.detailed(NodeReason::HeldUp { held: held.clone() }.message().about(id));
        return Some(match held.is_paused {
            true => found
                .saying(format!("replay on {id} was paused with pg_wal_replay_pause()"))
                .remedied(format!("resume replay on {id}"))
                .by(Action::apply(Remedy::ResumeReplay, id)),
            false if held.fatal => found.by(Action::Wait),
            false => match server.lock_waits.as_ref().and_then(|waits| waits.blocker.as_ref()) {
                Some((pid, _)) => found
                    .remedied(format!("end session {pid} on {id}"))
                    .by(Action::TerminateSession { node: id.clone(), pid: *pid }),
                None => found,
            },
        });
    }
    if is_partitioned(case, node) {
        let found = Code::Partitioned.about(id).of_several("{} cannot reach the primary");
        return Some(found.detailed(detail()));
    }
    if server.receiving_from.is_none() {
        return Some(not_streaming(case, node, server));
    }
    match node.total_lag() {
        Some(lag) => lagging(case, node, lag),
        None => case.view.primary.as_ref().map(|_| Code::LagUnknown.about(id)),
    }
}

/// Whether a Redis primary lists the replica, but has not sent it the data yet.
fn awaits_snapshot(case: &Case<'_>, node: &NodeView) -> bool {
    let mut replicas = case.primary().into_iter().flat_map(|own| &own.get().resource.standbys);
    case.view.engine == DatabaseKind::Redis
        && replicas.any(|replica| replica.node == node.node && replica.state == "catchup")
}

fn not_streaming(case: &Case<'_>, node: &NodeView, server: &ResourceFacts) -> Finding {
    let id = &node.node;
    let role = super::role(case.view, node);
    let found = Code::NotStreaming.about(id).by(Action::RestartServer { node: id.clone() });
    if awaits_snapshot(case, node) {
        let summary = format!("{role} {id} waits for a snapshot of the primary");
        return found
            .saying(summary)
            .remedied(format!("wait for {id} to be filled"))
            .by(Action::Wait);
    }
    let Some(error) = server.last_error() else {
        if case.view.engine == DatabaseKind::Redis {
            let found = found.saying(format!("{role} {id} is not connected to the primary"));
            return found.remedied(format!("read the server's log on {id}")).by(Action::Manual);
        }
        let summary = format!("{role} {id} is not streaming, perhaps a stuck WAL receiver");
        return found.saying(summary).of_several("{} are not streaming");
    };
    let message = server.setback.as_ref().map_or(&server.trouble, |setback| &setback.what);
    let found = found.detailed(message.clone().about(id));
    let has_failed = server.setback.is_some();
    let of_upstream = upstream::of_error(case, &found, &error)
        .or_else(|| upstream::of_version(case, &found, server).filter(|_| has_failed));
    match (of_upstream, error.kind) {
        (Some(found), _) => found,
        // A restart does not help a server that cannot write its WAL.
        (None, ErrorKind::DiskFull | ErrorKind::PermissionDenied | ErrorKind::DamagedFile)
            if case.view.engine != DatabaseKind::Redis =>
        {
            found
                .saying(format!("{role} {id} cannot write its WAL"))
                .self_explained(error.kind != ErrorKind::DiskFull)
                .with_error(error)
                .remedied(format!("make pg_wal writable on {id}"))
                .by(Action::Manual)
        }
        (None, ErrorKind::DiskFull | ErrorKind::PermissionDenied) => cannot_write(found, error),
        (None, _) => {
            let read_log = || format!("read the server's log on {id}");
            let found = (found.saying(format!("{role} {id} is not streaming")))
                .remedied(message.advice().map_or_else(read_log, str::to_owned))
                .by(Action::Manual);
            Finding { error: Some(error), ..found.of_several("{} are not streaming") }
        }
    }
}

/// Words the finding about a Redis replica that has no space, or no permission.
pub(super) fn cannot_write(found: Finding, error: ServerError) -> Finding {
    let id = found.subject.clone();
    found
        .saying(format!("replica {id} cannot write its files"))
        .self_explained(error.kind != ErrorKind::DiskFull)
        .remedied(match error.kind {
            ErrorKind::DiskFull => format!("free disk space on {id}"),
            _ => format!("make the directory of Redis writable on {id}"),
        })
        .with_error(error)
        .by(Action::Manual)
}

fn lagging(case: &Case<'_>, node: &NodeView, lag: u64) -> Option<Finding> {
    let id = &node.node;
    let still = case.still_for(node);
    if lag >= STALLED.0 && still >= STALLED.1 {
        let detail =
            format!("{id} has applied nothing for {still}, and is {} KiB behind", lag >> 10);
        return Some(Code::ReplayStalled.about(id).detailed(detail));
    }
    if let Some(time) = case.replay_lag(id).filter(|time| *time >= REPLAY_LAG_MAX) {
        let summary = format!("replay on {id} is {} s behind", time.as_millis() / 1_000);
        return Some(Code::StandbyLagging.about(id).saying(summary));
    }
    let limit = case.view.rpo_bytes;
    (lag > limit).then(|| {
        let detail = format!(
            "{id} is {} KiB behind, and max_lag_bytes allows {} KiB",
            lag >> 10,
            limit >> 10
        );
        let found = match case.view.is_attached() {
            // There is no policy.
            true => Code::StandbyLagging.about(id).saying(format!("{id} is {} behind", Size(lag))),
            false => Code::StandbyLagging.about(id).detailed(detail),
        };
        found.of_several("{} lag too far behind")
    })
}

/// What the primary lacks to admit the clients of the node that it replaced.
fn locked_out(case: &Case<'_>) -> Option<Finding> {
    let (former, primary) = (case.view.run.as_ref()?.body.demoted()?, case.view.primary.as_ref()?);
    let mut all = case.engine?.differences().iter();
    let difference = all.find(|one| (&one.from, &one.to) == (former, primary))?;
    let detail = format!("{primary} lacks {}, which {former} has", difference.named());
    let found = Code::PrimaryDiffers.about(primary).detailed(detail);
    Some(found.remedied(format!("add on {primary} what {former} has, and reload")))
}

fn primary_without_pooler(case: &Case<'_>) -> Option<Finding> {
    let primary = case.view.primary.as_ref()?;
    Some(
        Code::PrimaryDiffers
            .about(primary)
            .quoting(case.engine?.missing_pooler(primary)?.message()),
    )
}

/// Whether the loss of the primary's host would need an operator despite `accept_estimated_loss`.
fn beyond_estimate(case: &Case<'_>) -> Option<Finding> {
    let mut losses = case.view.losses.iter();
    let loss =
        losses.find(|loss| loss.kind == Domain::Node && loss.hint == Some(Hint::Estimate))?;
    Some(Code::EstimateExceeded.about("cluster").detailed(loss.sentence()))
}

pub(super) fn successors(case: &Case<'_>, answers: &mut Answers) {
    for node in standbys(case).filter(|node| !node.non_voting) {
        let id = &node.node;
        let evidence = case.primary().ok_or(Missing::FromNode).and(case.report(node));
        answers.judge((Part::Successors, Some(id.as_str())), evidence, |report| {
            let blocked =
                report.resource.blocked.clone().map(|blocked| NodeReason::WouldRefuse { blocked });
            let unfit = blocked.map(|why| {
                Code::SuccessorUnfit.about(id).quoting(why.message().after(&format!("{id} ")))
            });
            let node_warnings =
                if let NodeReason::Warnings { list } = own_reason(node) { &list[..] } else { &[] };
            let differs = node_warnings.iter().filter_map(move |warning| {
                let summary = match warning {
                    NodeWarning::Preloads { less, .. } => {
                        format!("{id} does not preload {less}, as the primary does")
                    }
                    NodeWarning::Lacks { lines, .. } => {
                        format!("{id} lacks a setting of the primary: {}", lines.join(" and "))
                    }
                    NodeWarning::NoRebuild { from, .. } => {
                        format!("{id} could not be rebuilt from {from}")
                    }
                    _ => return None,
                };
                Some(
                    Code::SuccessorDiffers
                        .about(id)
                        .saying(summary)
                        .detailed(warning.message().about(id))
                        .self_explained(true),
                )
            });
            let lacks = case.engine.zip(case.view.primary.as_ref());
            let lacks =
                lacks.map_or(vec![], |(engine, primary)| engine.successor_lacks(primary, id));
            let lacks = lacks.into_iter().map(move |problem| {
                let found = Code::SuccessorDiffers.about(id).quoting(problem.message());
                match problem {
                    Problem::CannotArchive { error, .. } => found.because(&error),
                    _ => found.self_explained(true),
                }
            });
            unfit.into_iter().chain(differs).chain(lacks)
        });
    }
    locked_out(case)
        .or_else(|| primary_without_pooler(case))
        .into_iter()
        .chain(beyond_estimate(case))
        .for_each(|finding| answers.add(Part::Successors, finding));
    if let Some(off) = &case.view.automation_off {
        let (owner, reason) = (&off.owner, &off.reason);
        let summary = format!(
            "automatic failover is on hold by {owner} ({})",
            quorate_model::text::shortened(reason, 24)
        );
        let detail = format!(
            "automatic failover is on hold by {owner} until {}: {reason}",
            off.until.seconds()
        );
        let found = Code::FailoverHeld.about("cluster").saying(summary).by(Action::EndHold);
        answers.add(Part::Successors, Finding { detail, ..found });
    }
}
