//! Whether there is a primary, and whether it commits. What the lease shows is the engine's conclusion;
//! this check adds the cause.

use quorate_model::finding::{Action, Answer, Code, Finding, Part};
use quorate_model::notification::Severity;
use quorate_model::observation::{ResourceState, StandbyFacts};
use quorate_model::reason::{LastLease, LastWrites, NodeReason, StateReason};
use quorate_model::rollout::RolloutState;
use quorate_model::size::Size;
use quorate_model::state::{ClusterState, Maker, Verdict};
use quorate_model::topology::Role;
use quorate_model::view::NodeView;
use quorate_model::vitals::Vital;
use quorate_model::wording::CheckName;
use quorate_model::writes::Writes;
use quorate_model::{DatabaseKind, NodeId, Span};

use super::nodes::{lost_region, streams_without_agent};
use super::{Case, named_are, own_reason};
use crate::answers::{Answers, Missing};

pub(super) fn check(case: &Case<'_>, answers: &mut Answers) {
    let view = case.view;
    let shares_traffic = view.nodes.iter().any(|node| node.share.is_some());
    let evidence = match &case.outage {
        Some(outage) => Err(outage.clone().into()),
        None if shares_traffic => {
            view.nodes.iter().find_map(|node| case.fresh(node)).ok_or(Missing::FromNode)
        }
        None => case.primary().ok_or_else(|| {
            let subject = view.last_primary.as_ref().map_or("cluster", NodeId::as_str);
            Code::PrimarySuspect.about(subject).by(Action::Wait).into()
        }),
    };
    answers.judge((Part::Primary, None), evidence, |report| {
        if shares_traffic {
            vec![]
        } else {
            super::writes::check(case, &report.member.node, &report.resource)
        }
    });
    let running = plan(case).filter(|_| case.outage.is_none()).map(|plan| {
        plan.at(if view.state == ClusterState::Healthy {
            Severity::Info
        } else {
            Severity::Warning
        })
    });
    let undone = view.rollout.iter().filter(|rollout| {
        matches!(rollout.state, RolloutState::RollingBack | RolloutState::RolledBack)
    });
    let undone = undone.map(|rollout| {
        let (state, why) = (rollout.state.word(), &rollout.why);
        Code::RolloutFailed.about("cluster").saying(format!("the rollout is {state}: {why}"))
    });
    let others = running.into_iter().chain(undone).chain(replay(case));
    others.for_each(|finding| answers.add(Part::Primary, finding));
}

/// What the node that is being promoted has to replay first.
fn replay(case: &Case<'_>) -> Option<Finding> {
    let node = &case.run()?.body.to.node;
    let left = case.fresh(case.node(node)?)?.get().resource.replays_first?;
    let rate = case.vitals(node).and_then(|trend| trend.now.get(Vital::ReplayRate));
    let seconds = rate.and_then(|rate| left.checked_div(rate));
    let time = seconds.map(|seconds| format!(", about {} s left", seconds.max(1)));
    let summary = format!(
        "{node} replays {} MiB of WAL before it accepts writes{}",
        left.div_ceil(1 << 20),
        time.unwrap_or_default()
    );
    Some(Code::PromotionReplaying.about(node).saying(summary).by(Action::Wait))
}

fn plan(case: &Case<'_>) -> Option<Finding> {
    let plan = &case.run().filter(|_| case.is_planned())?.body;
    Some(Code::PlanRunning.about("cluster").by(Action::Wait).saying(match &plan.diversion {
        Some(diversion) => format!("a {diversion} is in progress"),
        None if plan.upgrade.is_some() => format!("an {} is in progress", plan.title()),
        None => format!("a {} to {} is in progress", plan.kind.word(), plan.to.node),
    }))
}

/// Why it is not certain that there is a primary that commits, named by its deepest known cause.
pub(super) fn outage(case: &Case<'_>) -> Option<Finding> {
    if matches!(case.view.source, Maker::Agent(_)) {
        return without_plane(case);
    }
    if let Some(found) = emptied(case) {
        return Some(found);
    }
    let symptom = symptom(case)?;
    let view = case.view;
    let silent = Vec::from_iter(view.nodes.iter().filter(|node| case.fresh(node).is_none()));
    // A plane that has only just started, or hears nobody, knows nothing about the quorum.
    let is_lost =
        |node: &&NodeView| node.heartbeat_age.is_some() || node.verdict == Verdict::Failed;
    let lacks_quorum = (1..view.nodes.len()).contains(&silent.len())
        && (symptom.answer == Answer::Bad || silent.iter().all(is_lost))
        && !symptom.is(Code::SecondWriter)
        && view.outlook.constraints.iter().any(|c| c.name == CheckName::Quorum && !c.passed);
    let last = view.last_primary.as_ref().and_then(|node| case.node(node));
    let cause = if let Some(plan) = plan(case) {
        plan
    } else if let Some(last) = last.filter(|last| lost_region(case, last)) {
        let region = last.region();
        Code::RegionLost.about(region).saying(match lacks_quorum {
            true => format!("{region} is lost, with primary {} and the quorum", last.node),
            false => format!("{region} is lost; primary {} is down{}", last.node, fence(case)),
        })
    } else if lacks_quorum {
        let summary = format!("no quorum: {} unreachable", named_are(&silent));
        Code::NoQuorum.about("cluster").saying(summary)
    } else {
        return Some(symptom);
    };
    Some(symptom.recast(cause))
}

/// The cluster has had a primary, but no node has anything left of it. The agents create no new database.
fn emptied(case: &Case<'_>) -> Option<Finding> {
    let view = case.view;
    let mut data_nodes = view.nodes.iter().filter(|node| node.declared != Role::Witness);
    let is_blank = |node| case.fresh(node).is_some_and(|report| report.get().is_blank());
    if view.last_primary.is_none() || !data_nodes.all(is_blank) {
        return None;
    }
    let found = Code::ClusterEmptied.about("cluster");
    Some(match view.engine {
        DatabaseKind::Redis => {
            found.remedied("mount the nodes' volumes, or install a new cluster from a backup")
        }
        _ => found,
    })
}

/// The engine's conclusion as a finding.
fn symptom(case: &Case<'_>) -> Option<Finding> {
    let view = case.view;
    let finding = match (&view.reason, view.state) {
        (StateReason::NotOwned { node }, _) => {
            return Some(Code::NotAdopted.about(node).detailed(&view.why));
        }
        (StateReason::SecondWriter { node, .. }, _) => {
            return Some(Code::SecondWriter.about(node).detailed(&view.why));
        }
        (StateReason::Suspect { node, because }, _) => {
            return Some(suspect(case, case.node(node)?, because.as_ref()));
        }
        (StateReason::Blocked { .. }, _) | (_, ClusterState::Healthy | ClusterState::Degraded) => {
            return None;
        }
        (StateReason::Unseen { node, .. }, _) => Code::PrimaryUnknown
            .about(node)
            .saying(format!("no reachable node can see primary {node}")),
        (_, ClusterState::Unknown) => Code::PrimaryUnknown.about("cluster").quoting(&view.why),
        (StateReason::Failed { node, lease }, _) => {
            let is_open = matches!(lease, LastLease::MayBeRenewed { .. });
            failed(case, case.node(node)?).writes(if is_open {
                Writes::Unknown
            } else {
                Writes::No
            })
        }
        (StateReason::NoLease { node, writes: LastWrites::Until, .. }, _)
            if case.node(node)?.report.is_none() =>
        {
            failed(case, case.node(node)?).writes(Writes::Unknown)
        }
        (StateReason::NoLease { node, .. }, _) => failed(case, case.node(node)?),
        (StateReason::LetsNobodyIn { node, reported }, _) => {
            let summary = format!("primary {node} rejects all connections");
            return Some(
                Code::WritesRefused
                    .about(node)
                    .saying(summary)
                    .because(reported)
                    .detailed(&view.why),
            );
        }
        (StateReason::CommitsWait { unaccounted: None, .. }, _)
            if let Some(found) = catching_up(case) =>
        {
            return Some(found.detailed(&view.why));
        }
        (StateReason::CommitsWait { unaccounted, .. }, _) => {
            let is_unhealthy = |node: &&NodeView| node.verdict != Verdict::Healthy;
            let unhealthy = Vec::from_iter(view.nodes.iter().filter(is_unhealthy));
            let are_down = unhealthy.iter().all(|node| case.fresh(node).is_none());
            let word = if are_down { "unreachable" } else { "not healthy" };
            let found = Code::CommitsBlocked.about(view.last_primary.as_ref()?);
            match unhealthy.is_empty() {
                true => found.quoting(&view.why),
                false => found.saying(format!(
                    "commits wait for a standby: {} {word}",
                    named_are(&unhealthy)
                )),
            }
            .writes(if unaccounted.is_some() { Writes::Partly } else { Writes::No })
        }
        (StateReason::Text(_), _) if let Some(primary) = &view.primary => {
            Code::WritesRefused.about(primary).quoting(&view.why)
        }
        _ => Code::NoPrimary.about("cluster").quoting(&view.why),
    };
    Some(finding.detailed(&view.why).by(Action::Recover))
}

/// Commits wait for a standby that is already back.
fn catching_up(case: &Case<'_>) -> Option<Finding> {
    let primary = case.view.last_primary.as_ref()?;
    let senders = case.fresh(case.node(primary)?)?.get().resource.standbys.iter();
    let may_acknowledge = |own: &&StandbyFacts| own.catches_up() && own.sync_state != "async";
    let nearest = senders.filter(may_acknowledge).min_by_key(|own| own.lag_bytes)?;
    let (node, lag) = (&nearest.node, nearest.lag_bytes);
    let found = Code::CommitsBlocked
        .about(primary)
        .saying(format!("commits wait for {node}, which is {} behind", Size(lag)))
        .writes(Writes::No);
    Some(if lag > case.view.rpo_bytes {
        found
            .remedied(format!("check the network, the disk and the load of {node}"))
            .by(Action::Manual)
    } else {
        found.remedied(format!("wait until {node} has caught up")).by(Action::Wait)
    })
}

fn suspect(case: &Case<'_>, primary: &NodeView, because: Option<&NodeReason>) -> Finding {
    let node = &primary.node;
    let found = match because {
        None if streams_without_agent(case, primary) => {
            return agent_only(primary).detailed(&case.view.why);
        }
        None => Code::PrimarySuspect.about(node).saying(format!("primary {node} is unreachable")),
        Some(reason) => Code::PrimarySuspect
            .about(node)
            .quoting(reason.message().about(format!("primary {node}"))),
    };
    found.detailed(&case.view.why).by(if case.view.outlook.stuck {
        Action::Recover
    } else {
        Action::Wait
    })
}

/// The guard stops such a primary when its lease ends.
fn agent_only(primary: &NodeView) -> Finding {
    let summary =
        format!("the agent of primary {} is silent; its server still streams", primary.node);
    Code::AgentSilent.about(&primary.node).saying(summary).writes(Writes::Unknown)
}

fn failed(case: &Case<'_>, primary: &NodeView) -> Finding {
    let node = &primary.node;
    let report = case.fresh(primary).map(|report| report.get());
    let server = match case.view.engine {
        DatabaseKind::Redis => "Redis",
        DatabaseKind::Postgres | DatabaseKind::PostgresRedis => "PostgreSQL",
        DatabaseKind::Service => "the service",
    };
    if report.is_none() && streams_without_agent(case, primary) {
        return agent_only(primary).at(Severity::Critical);
    }
    if let Some(cause) = report.and_then(|report| super::crashes::of_last_primary(case, report)) {
        let found = Code::PrimaryFailed.about(node).saying(format!("{server} on {node} crashed"));
        // The kernel sends that signal when memory runs out.
        if cause.contains("signal 9") {
            let summary = format!("a process of {server} on {node} was killed (out of memory?)");
            return found.saying(summary).adding(cause);
        }
        return found.ending(&format!(": {}", quorate_model::text::shortened(cause, 120)));
    }
    if report.is_some_and(|report| report.is_blank()) {
        let summary = format!("primary {node} was reinstalled, and has no vote or data");
        return Code::PrimaryFailed.about(node).saying(summary).remedied("fail over");
    }
    let has_lost_agent = case.history.is_some_and(|history| history.has_lost_agent(node));
    let (summary, end) = match (report.map(|report| &report.resource.state), own_reason(primary)) {
        (None, _) if has_lost_agent => {
            (format!("primary {node} is without its agent"), fence(case))
        }
        (None, _) => (format!("primary {node} is down"), fence(case)),
        (Some(ResourceState::Hung), _) => (format!("{server} on {node} does not respond"), ""),
        _ if report.is_some_and(|report| report.vote.is_paused) => {
            (format!("{server} on {node} is paused"), ", because its lease has lapsed")
        }
        _ if case.history.is_some_and(|history| history.hung.as_ref() == Some(node)) => {
            (format!("{server} on {node} hung"), ", and lost the lease")
        }
        (Some(ResourceState::Stopped(_)), _) => (format!("{server} on {node} stopped"), ""),
        (_, NodeReason::GaveBack { .. }) => (format!("primary {node} has given up its lease"), ""),
        _ => (format!("{node} has no lease as primary"), fence(case)),
    };
    let stopped =
        report.filter(|report| matches!(report.resource.state, ResourceState::Stopped(_)));
    let found = Code::PrimaryFailed.about(node).saying(summary).ending(end);
    match stopped {
        Some(report) => found.because(&report.resource.trouble),
        None if has_lost_agent => {
            found.remedied(format!("fail over, or start the agent on {node}"))
        }
        None => found,
    }
}

/// Whether the last primary can still write, as the end of a sentence.
fn fence(case: &Case<'_>) -> &'static str {
    match &case.view.reason {
        StateReason::Failed { lease: LastLease::Over, .. } => ", and fenced",
        StateReason::Failed { lease: LastLease::MayBeRenewed { .. }, .. } => {
            ", or behind a partition"
        }
        StateReason::Failed { .. } | StateReason::NoLease { writes: LastWrites::Until, .. } => {
            ", and not fenced yet"
        }
        StateReason::NoLease { .. } => ", and fenced",
        _ => "",
    }
}

/// An agent has no verdicts, only reports. If a majority of the voters grants no lease, no node has one.
fn without_plane(case: &Case<'_>) -> Option<Finding> {
    let view = case.view;
    if let Some(report) = case.primary().map(|report| report.get()) {
        let (node, state) = (&report.member.node, &report.resource.state);
        let summary = format!("{node} has the lease, but its server is {}", state.word());
        return (*state != ResourceState::Primary)
            .then(|| Code::PrimarySuspect.about(node).saying(summary));
    }
    let reports =
        || view.nodes.iter().filter_map(|node| case.fresh(node)).map(|report| report.get());
    let idle = reports().filter(|report| report.vote.votes && report.vote.lease_left == Span::ZERO);
    let is_over =
        idle.count() * 2 > view.voters && reports().all(|report| report.beside.is_empty());
    Some(match view.last_primary.as_ref().and_then(|node| case.node(node)).filter(|_| is_over) {
        Some(last) => {
            let what =
                if case.fresh(last).is_some() { "has no lease" } else { "is down, and fenced" };
            Code::PrimaryFailed.about(&last.node).saying(format!("primary {} {what}", last.node))
        }
        None => Code::PrimaryUnknown.about("cluster").saying("no primary is known"),
    })
}
