//! The control plane's own parts: the other planes, the store, the audit log, channels and credentials.

use quorate_engine::status::without_plane::STALE;
use quorate_model::finding::{Action, Code, Finding, Part};
use quorate_model::leader::PlaneRole;
use quorate_model::message::message;
use quorate_model::notification::ChannelState;
use quorate_model::state::Maker;

use super::Case;
use crate::Budget;
use crate::answers::{Answers, Missing};

/// The most clusters with which a plane is known to work; see `docs/reference/benchmarks.md`.
const CLUSTERS_MEASURED: usize = 500;

pub(super) fn planes(case: &Case<'_>, answers: &mut Answers) {
    if matches!(case.view.source, Maker::Agent(_)) {
        let found = Code::NoPlane.about("plane");
        let found = match &case.view.failover_unavailable {
            Some(why) => found
                .quoting(format!("failover is unavailable: {why}"))
                .remedied("check etcd and the planes"),
            None => found,
        };
        let voters = || case.view.nodes.iter().filter(|node| !node.non_voting);
        let silent = voters().filter(|node| node.heartbeat_age.is_none_or(|age| age >= STALE));
        let silent = Vec::from_iter(silent.map(|node| node.node.as_str()));
        let found = match case.view.primary.is_none() && 2 * silent.len() >= voters().count() {
            true => found.remedied(format!(
                "bring {} back; if that is impossible, follow \"Lost quorum\" in recovery.md",
                silent.join(" or ")
            )),
            false => found,
        };
        return answers.add(Part::Planes, found);
    }
    let Some(facts) = case.facts() else { return };
    let evidence = facts.map_err(|_| Code::NotChecked.about("plane").into());
    answers.judge((Part::Planes, None), evidence, |facts| {
        let standbys = || facts.planes.iter().filter(|plane| plane.role != PlaneRole::Leader);
        let unready = standbys().filter_map(|plane| {
            let why = plane
                .problem
                .as_deref()
                .or((plane.role == PlaneRole::Down).then_some("it is down"))?;
            Some(
                Code::StandbyPlaneUnready
                    .about(&plane.name)
                    .detailed(message!("{} cannot take over", plane.name).because(why))
                    .self_explained(plane.role != PlaneRole::Down),
            )
        });
        let is_alone = standbys().next().is_none() && case.view.supervisor.is_none();
        let expiring = facts.planes.iter().filter_map(|plane| {
            let end = plane.expiring?;
            let detail =
                format!("a certificate of plane {} expires at {}", plane.name, end.seconds());
            let finding = Code::PlaneCertificateExpiring.about(&plane.name).detailed(detail);
            Some(finding.of_several(super::hosts::valid_until(end)))
        });
        let crowded = (facts.clusters > CLUSTERS_MEASURED).then(|| {
            let detail = format!(
                "the plane has {} clusters; beyond {CLUSTERS_MEASURED}, it may be slow",
                facts.clusters
            );
            Code::TooManyClusters.about("plane").detailed(detail)
        });
        let alone = is_alone
            .then(|| shared_host(case).into_iter().chain([Code::SinglePlane.about("plane")]));
        Vec::from_iter(unready.chain(expiring).chain(crowded).chain(alone.into_iter().flatten()))
    });
}

/// The primary is on the only plane's host, and could be on another.
fn shared_host(case: &Case<'_>) -> Option<Finding> {
    let (cluster, (host, _)) =
        (case.engine?.cluster(), case.engine?.plane_host().filter(|(_, is_only)| *is_only)?);
    let primary =
        &cluster.node(case.view.primary.as_ref()?).filter(|node| node.hostname == *host)?.node_id;
    cluster.voting_data_nodes().find(|node| node.hostname != *host)?;
    let detail = format!(
        "nothing fails over if the host of {primary} is lost, because the only plane runs there"
    );
    Some(Code::PrimaryWithOnlyPlane.about(primary).detailed(detail))
}

pub(super) fn store(case: &Case<'_>, answers: &mut Answers) {
    let Some(facts) = case.facts() else { return };
    answers.judge((Part::Store, None), facts, |facts| {
        let unwritable = facts.etcd_unwritable.as_ref().map(|why| format!("NO FAILOVER: {why}"));
        let found = |(code, problem): (Code, Option<&String>)| {
            Some(code.about("plane").because(problem?).detailed(problem?))
        };
        [
            (Code::EtcdUnwritable, unwritable.as_ref()),
            (Code::StoreFailing, facts.store_failure.as_ref()),
            (Code::ApprovalsIgnored, facts.ignored_rbac.as_ref()),
            (Code::SecretUnreadable, facts.secret_problem.as_ref()),
            (Code::EtcdSpace, facts.etcd_space.as_ref()),
            (Code::EtcdUncompacted, facts.etcd_uncompacted.as_ref()),
        ]
        .map(found)
        .into_iter()
        .flatten()
    });
}

pub(super) fn audit(case: &Case<'_>, answers: &mut Answers) {
    let chain = &case.view.chain;
    if chain.is_broken() {
        let detail = message!("the audit log does not verify").because(chain.to_string());
        return answers.add(Part::Audit, Code::AuditBroken.about("plane").detailed(detail));
    }
    let Some(facts) = case.facts() else { return };
    let unchecked =
        || Code::AuditUnchecked.about("plane").detailed(format!("the audit log is {chain}"));
    let evidence =
        facts.and_then(|facts| if chain.holds() { Ok(facts) } else { Err(unchecked().into()) });
    answers.judge((Part::Audit, None), evidence, |_| None);
}

pub(super) fn channels(case: &Case<'_>, answers: &mut Answers) {
    for channel in &case.view.channels {
        let name = &channel.name;
        answers.judge((Part::Channels, Some(name)), case.current(channel), |channel| match channel
            .state
        {
            ChannelState::Ok => None,
            ChannelState::Untested => Some(Code::ChannelUntested.about(name)),
            ChannelState::Failing | ChannelState::Suspended => {
                let error = channel.failures.last().map_or("", |failure| &failure.error);
                let found = Code::ChannelFailing.about(name).because(error);
                let found =
                    found.detailed(message!("channel {name} cannot deliver").because(error));
                // No operator misses an alert because traces are lost.
                Some(if channel.kind == "otlp" { found.into_advice() } else { found })
            }
        });
    }
}

pub(super) fn error_budget(case: &Case<'_>, answers: &mut Answers) {
    let Some((budget, facts)) = case.plane.map(|facts| &facts.error_budget).zip(case.facts())
    else {
        return;
    };
    let evidence = match budget {
        Budget::NotConfigured => return,
        Budget::Unknown => Err(Code::NotChecked.about("the error budget").by(Action::Wait).into()),
        Budget::Left | Budget::Exhausted(_) => facts,
    };
    answers.judge((Part::ErrorBudget, None), evidence, |_| match budget {
        Budget::Exhausted(text) => Some(Code::ErrorBudgetExhausted.about("cluster").detailed(text)),
        _ => None,
    });
}

pub(super) fn credentials(case: &Case<'_>, answers: &mut Answers) {
    let (Some(facts), Some(evidence)) = (case.plane, case.facts()) else { return };
    // A node's report dates its certificates.
    let is_seen = |node| case.view.supervisor.is_some() || case.fresh(node).is_some();
    let evidence = evidence.and_then(|facts| {
        case.view.nodes.iter().all(is_seen).then_some(facts).ok_or(Missing::FromNode)
    });
    answers.judge((Part::Credentials, None), evidence, |_| None);
    let subjects = facts
        .other_subjects
        .iter()
        .map(|(node, text)| (Code::IdentityDiffers, node.as_str(), text));
    let keys = facts.old_keys.iter().map(|(name, text)| (Code::KeyOld, name.as_str(), text));
    let refused =
        facts.refused.iter().map(|(who, text)| (Code::RepeatedRefusals, who.as_str(), text));
    for (code, subject, text) in subjects.chain(keys).chain(refused) {
        answers.add(Part::Credentials, Finding { detail: text.clone(), ..code.about(subject) });
    }
}
