//! What applications depend on besides the servers: routes, backups, jobs, links, probes, and the policy's
//! objectives.

use std::collections::{BTreeMap, BTreeSet};

use quorate_engine::regions::{after_regional_failover, primary_region};
use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::finding::{Action, Code, Finding, Part};
use quorate_model::link::{LinkState, LinkStatus};
use quorate_model::message::{Message, message};
use quorate_model::notification::Severity;
use quorate_model::pooler_access::Gap;
use quorate_model::probe::ProbeState;
use quorate_model::remedy::Remedy;
use quorate_model::resilience::first_unsurvived;
use quorate_model::route::{Route, RouteState, RouteStatus, Unverified};
use quorate_model::state::ClusterState;
use quorate_model::view::NodeView;
use quorate_model::wording::joined;
use quorate_model::writes::Writes;
use quorate_model::{Span, WallTime, freshness, residency};

use super::Case;
use crate::answers::{Answers, Fresh, Missing};

/// An agent resumes its pooler this soon after a plan is aborted.
const RESUMED_WITHIN: Span = Span::secs(3);

/// What the routes' test writes show. An agent that does not report is no evidence either way, so a route
/// is judged by its other agents.
fn through(routes: &[RouteStatus]) -> Writes {
    let any = |state| routes.iter().any(|route| route.state == state);
    let is_tested = |route: &RouteStatus| {
        routes.iter().any(|other| other.name == route.name && other.state == RouteState::Routed)
    };
    match (any(RouteState::Failed) || any(RouteState::Paused), any(RouteState::Routed)) {
        (true, true) => Writes::Partly,
        (true, false) => Writes::No,
        _ if !any(RouteState::Updating) && routes.iter().all(is_tested) => Writes::Yes,
        _ => Writes::Unknown,
    }
}

pub(super) fn routes(case: &Case<'_>, answers: &mut Answers) {
    let view = case.view;
    let writes = through(&case.view.routes);
    let is_served = view.diverted_to.is_some()
        || case.outage.as_ref().is_none_or(|o| o.effect.writes.is_possible());
    for same in view.routes.chunk_by(|a, b| a.name == b.name) {
        let name = &same[0].name;
        let with = |state| same.iter().find(|route| route.state == state);
        let broken = with(RouteState::Failed).or(with(RouteState::Paused));
        let untested =
            with(RouteState::Updating).or(with(RouteState::Routed).is_none().then(|| &same[0]));
        // The engine has applied the age limit to each agent's result.
        let (subject, evidence) = match (broken, untested) {
            _ if !is_served => (None, Err(Missing::FromNode)),
            (None, Some(route)) => {
                let found = Code::RouteUntested.about(name).detailed(route.message());
                let found = if route.why.is_empty() {
                    found.remedied("wait for the route's test write").by(Action::Wait)
                } else {
                    found.quoting(message!("route {name} is not tested").because(&route.why))
                };
                (None, Err(during_plan(case, found.writes(writes)).into()))
            }
            _ => (Some(name.as_str()), case.current(same)),
        };
        answers.judge((Part::Routes, subject), evidence, |same| {
            let warning = same
                .iter()
                .find(|route| route.state == RouteState::Routed && !route.why.is_empty());
            let warning =
                warning.map(|route| Code::RouteWarning.about(name).detailed(route.message()));
            let failed = broken.map(|route| Finding {
                since: last_success(case, same),
                ..failed_route(case, route, same, writes)
            });
            let failed = failed.map(|failed| match view.rescue_command() {
                Some(command) if failed.is(Code::RouteFailed) => {
                    failed.remedied(format!("unless the peer recovers, run {command}"))
                }
                _ => failed,
            });
            failed.map(|failed| during_plan(case, failed)).or(warning)
        });
    }
    poolers(case, answers);
    pooled_sessions(case, answers);
    unverified_servers(case, answers);
    if let Some(peer) = &view.diverted_to {
        answers.add(Part::Routes, Code::ClientsDiverted.about(peer));
    } else if let Some(why) = case.engine.and_then(|engine| engine.diversion_refusal()) {
        let found = Code::DiversionBlocked.about(&view.cluster);
        answers.add(
            Part::Routes,
            found.quoting(message!("the automatic diversion is blocked").because(why)),
        );
    }
}

/// Whether the poolers admit the clients that the servers admit, and no others.
fn poolers(case: &Case<'_>, answers: &mut Answers) {
    let mut gaps = BTreeMap::<_, Vec<_>>::new();
    for report in case.view.nodes.iter().filter_map(|node| case.fresh(node)).map(Fresh::get) {
        for (database, why) in &report.broken_lookups {
            let detail = format!("PgBouncer cannot look up passwords in {database}: {why}");
            answers.add(
                Part::Routes,
                Code::PoolerLookupBroken.about(database).because(why).detailed(detail),
            );
        }
        for (name, route) in &report.routes {
            let own = route.gap.clone().map(|gap| (report.member.node.clone(), gap));
            gaps.entry(name.clone()).or_default().extend(own);
        }
    }
    for (name, gaps) in gaps.iter().filter(|(_, gaps)| !gaps.is_empty()) {
        let found = Code::PoolerAccessGap.about(name);
        let (mut hosts, mut clients, mut stale) = (vec![], BTreeSet::new(), None);
        for (node, gap) in gaps {
            match gap {
                Gap::Unenforced { refused } => {
                    hosts.push(node);
                    clients.extend(refused.iter().flatten());
                }
                Gap::Stale(why) => stale = Some((node, why)),
            }
        }
        let found = match stale.filter(|_| hosts.is_empty()) {
            Some((node, why)) => {
                found.because(why).remedied("remove the cause; the agents try again").detailed(
                    message!("PgBouncer on {node} keeps its earlier access rules").because(why),
                )
            }
            None => {
                let (found, hosts) = (found.self_explained(true), joined(hosts, ", "));
                let refused = (!clients.is_empty())
                    .then(|| format!(", which would refuse {}", joined(&clients, ", ")));
                let refused = refused.unwrap_or_default();
                found
                    .remedied(format!("run quorate install /etc/quorate on {hosts}"))
                    .detailed(format!("PgBouncer on {hosts} does not apply pg_hba.conf{refused}"))
            }
        };
        answers.add(Part::Routes, found);
    }
}

/// Whether a pooler's client can inherit another's settings, role or temporary tables.
fn pooled_sessions(case: &Case<'_>, answers: &mut Answers) {
    let mut leaking = BTreeMap::<_, Vec<_>>::new();
    for report in case.view.nodes.iter().filter_map(|node| case.fresh(node)).map(Fresh::get) {
        for (name, _) in report.routes.iter().filter(|(_, route)| route.leaks_sessions) {
            leaking.entry(name).or_default().push(&report.member.node);
        }
    }
    let routes = case.engine.map_or(&[][..], |engine| &engine.cluster().routes);
    for (name, hosts) in leaking {
        let hosts = joined(hosts, ", ");
        let pooler = routes.iter().find(|route| route.name == *name).and_then(Route::pooler);
        let remedy = match pooler.and_then(|pooler| pooler.resets_sessions) {
            Some(true) => format!("run quorate install /etc/quorate on {hosts}"),
            Some(false) => continue,
            None => {
                format!("add reset_sessions: true to route {name}, and run quorate config apply")
            }
        };
        let detail = format!(
            "PgBouncer on {hosts} does not reset its server connections, so a client gets the settings, role and \
             temporary tables that another has left. If an application depends on that, set reset_sessions: false"
        );
        let found = Code::PoolerLeaksSessions.about(name).self_explained(true);
        answers.add(Part::Routes, found.remedied(remedy).detailed(detail));
    }
}

/// Whether a pooler would send its clients' data to any server that answers at the primary's address.
fn unverified_servers(case: &Case<'_>, answers: &mut Answers) {
    let reports = case.view.nodes.iter().filter_map(|node| case.fresh(node)).map(Fresh::get);
    let routes = reports.flat_map(|report| &report.routes);
    let routes = routes.filter_map(|(name, route)| Some((name, route.unverified.as_ref()?)));
    for (name, why) in BTreeMap::from_iter(routes) {
        let found = Code::PoolerUnverified.about(name).self_explained(true);
        answers.add(
            Part::Routes,
            match why {
                Unverified::Undecided => found.remedied(format!(
                    "add verify_server: true to route {name}, and run quorate config apply"
                )),
                Unverified::Blocked(why) => found
                    .remedied(format!(
                        "remove the cause, or set verify_server: false in route {name}"
                    ))
                    .detailed(format!("PgBouncer cannot verify every server: {why}")),
            },
        );
    }
}

/// When a write last went through a route that has failed. An agent's clock is compared only with itself.
fn last_success(case: &Case<'_>, route: &[RouteStatus]) -> Option<WallTime> {
    let of_agent = |route: &RouteStatus| {
        let node = case.node(route.node.as_ref()?)?;
        let report = node.report.as_ref()?;
        let age =
            report.routes.get(&route.name)?.last_success?.until(report.sent) + node.heartbeat_age?;
        case.began(age)
    };
    route.iter().filter_map(of_agent).max()
}

/// A plan pauses the routes on purpose, and their first attempts after it may fail without harm.
fn during_plan(case: &Case<'_>, finding: Finding) -> Finding {
    let is_harmless = !finding.is(Code::RouteFailed) || case.view.state == ClusterState::Healthy;
    let ended = case.view.run.as_ref().and_then(|run| run.ended);
    let peers_plan = case.engine.and_then(|engine| engine.peers()?.pause.as_ref());
    match case.run() {
        None if finding.is(Code::RoutePaused)
            && ended.is_some_and(|at| at.until(case.view.made) < RESUMED_WITHIN) =>
        {
            finding.tentative()
        }
        // The agent ends such a pause within `pause_limit_s`.
        None if finding.is(Code::RoutePaused) && peers_plan.is_some() => {
            let summary = format!("route {} is paused for the peer's switchover", finding.subject);
            finding.saying(summary).by(Action::Wait).tentative()
        }
        Some(_) if finding.is(Code::RoutePaused) => {
            let summary = format!("route {} is paused for the plan", finding.subject);
            finding.saying(summary).by(Action::Wait).tentative()
        }
        Some(_) if is_harmless => finding.tentative(),
        _ => finding,
    }
}

fn failed_route(
    case: &Case<'_>,
    route: &RouteStatus,
    all: &[RouteStatus],
    writes: Writes,
) -> Finding {
    let (name, kind) = (&route.name, route.kind.as_str());
    let hosts = joined(
        all.iter().filter(|one| one.state == route.state).filter_map(|one| one.node.as_ref()),
        ", ",
    );
    let program = match kind {
        "pgbouncer" => "PgBouncer",
        "haproxy" => "HAProxy",
        _ => "the route",
    };
    let report = route.node.as_ref().and_then(|node| case.node(node)?.report.as_ref());
    let error = report.and_then(|report| report.routes.get(name)?.error.clone());
    let error = error.unwrap_or_else(|| ServerError::of_text(&route.why));
    let found = if error.kind == ErrorKind::Paused {
        let node = route.node.as_ref().map_or("its host", |node| node.as_str());
        let resume = |node: &quorate_model::NodeId| {
            Action::apply(Remedy::ResumePooler(name.to_string()), node)
        };
        let found = Code::RoutePaused.about(name).detailed(route.message());
        let found = found.by(route.node.as_ref().map_or(Action::Manual, resume));
        Finding { error: Some(error), ..found }
            .saying(format!("route {name} ({kind}) was paused on {node}"))
            .remedied(format!("resume {program} on {node}"))
    } else if kind == RouteStatus::POOLER_IP {
        let found =
            Code::RouteFailed.about(name).remedied("check PgBouncer and sudo on the route's hosts");
        let what = match &route.node {
            Some(node) => message!("{node} cannot serve the poolers' address {name}"),
            None => message!("no host has the poolers' address {name}"),
        };
        found.quoting(what.because(&route.why))
    } else {
        let (code, fault, verb) = match route.state {
            RouteState::Paused => (Code::RoutePaused, "is still paused", "resume"),
            _ => (Code::RouteFailed, "has failed", "start or repair"),
        };
        code.about(name)
            .saying(format!("route {name} ({kind}) {fault} on {hosts}"))
            .self_explained(!matches!(error.kind, ErrorKind::Other | ErrorKind::LimitReached))
            .with_error(error)
            .remedied(format!("{verb} {program} ({name})"))
            .detailed(route.message())
    };
    found.writes(writes).at(if writes == Writes::No {
        Severity::Critical
    } else {
        Severity::Warning
    })
}

pub(super) fn backups(case: &Case<'_>, answers: &mut Answers) {
    let Some(status) = &case.view.backup else { return };
    let reader = status.node.as_ref().and_then(|node| case.node(node));
    let is_recent = |node: &&NodeView| {
        let read = node
            .report
            .as_ref()
            .and_then(|report| Some(report.backup.as_ref()?.read_at?.until(report.sent)));
        read.is_none_or(|age| age <= freshness::REPOSITORY)
    };
    let read = reader
        .filter(is_recent)
        .and_then(|node| Fresh::within(status, node.heartbeat_age, freshness::AGENT));
    let evidence =
        read.ok_or_else(|| match case.view.nodes.iter().any(|node| case.fresh(node).is_some()) {
            true => Code::BackupUnknown.about("cluster").into(),
            false => Missing::FromNode,
        });
    answers.judge((Part::Backups, None), evidence, |status| {
        let found = Code::BackupTooOld.about("cluster");
        let Some(problem) = &status.problem else {
            let is_known = status.repository.as_ref().is_some_and(|read| read.has_wal_time);
            return (!is_known && case.primary().is_some())
                .then(|| Code::ArchiveEndUnknown.about("cluster"));
        };
        Some(match &status.repository {
            Some(repository) if repository.count == 0 => {
                found.quoting(problem).by(Action::RunBackup)
            }
            Some(_) => found.quoting(problem),
            None => found
                .saying("the backup repository cannot be read")
                .because(problem)
                .remedied("repair the backup repository")
                .detailed(problem),
        })
    });
    for failure in &status.failures {
        answers.add(
            Part::Backups,
            Code::BackupFailed.about("cluster").because(failure).detailed(failure),
        );
    }
}

pub(super) fn jobs(case: &Case<'_>, answers: &mut Answers) {
    for job in &case.view.jobs {
        answers.judge((Part::Jobs, Some(&job.name)), case.current(job), |job| {
            let (run, name) = (job.problem()?, &job.name);
            let summary = format!("job {name}: {}", run.state.word());
            let detail = Message::from(&summary).because(run.summary());
            let found = Code::JobFailed.about(name).saying(summary).detailed(detail);
            Some(found.because(&run.details).by(Action::RunJob { job: name.clone() }))
        });
    }
}

pub(super) fn links(case: &Case<'_>, answers: &mut Answers) {
    for (link, differences) in case.plane.iter().flat_map(|facts| &facts.link_differences) {
        let Some(first) = differences.first() else { continue };
        let found =
            Code::PeerDiffers.about(&link.peer).quoting(first).detailed(differences.join("; "));
        // Clients are diverted only between clusters that both accept writes.
        let is_mutual = link.publishes && link.subscribes;
        answers.add(Part::Links, if is_mutual { found } else { found.into_advice() });
    }
    for link in case.view.own_links() {
        let label = link.label();
        let evidence = match link.problem().filter(|_| link.state == LinkState::Unknown) {
            Some(problem) => Err(Code::LinkUnknown.about(&label).detailed(problem).into()),
            None => case.current(link),
        };
        answers.judge((Part::Links, Some(&label)), evidence, |link| {
            let has_conflicts = case
                .history
                .is_some_and(|history| history.has_new_conflicts(&label, case.view.made));
            let conflicts = has_conflicts.then(|| {
                let detail =
                    format!("link {label} has new conflicts: both clusters changed the same row");
                Code::LinkConflicts.about(&label).detailed(detail)
            });
            link_problems(link, &label).into_iter().chain(conflicts)
        });
    }
    let unlinked = case.primary().map(|report| report.get().unlinked_tables()).unwrap_or_default();
    if !unlinked.is_empty() {
        let detail = format!("a diversion would leave behind {}", unlinked.join(", "));
        answers.add(Part::Links, Code::TablesUnlinked.about("cluster").detailed(detail));
    }
}

fn link_problems(link: &LinkStatus, label: &str) -> Vec<Finding> {
    let Some(problem) = link.problem() else { return vec![] };
    let is_at_risk = link.state == LinkState::Broken
        || link.retained_bytes > link.limit_bytes.map(|limit| limit / 2);
    let at_risk = is_at_risk.then(|| Code::LinkSlotAtRisk.about(label).detailed(&problem));
    let found = match link.state == LinkState::Copying && link.forbidden.is_none() {
        true => Code::LinkCopying.about(label).detailed(&problem).by(Action::Wait),
        false => Code::LinkUnhealthy.about(label).quoting(&problem),
    };
    let slow = link.limit_in_s.map(|_| Code::LinkTooSlow.about(label).detailed(&problem));
    at_risk.into_iter().chain([slow.unwrap_or(found)]).collect()
}

pub(super) fn probes(case: &Case<'_>, answers: &mut Answers) {
    let limit = case.plane.map_or(Span(u64::MAX), |facts| facts.probe_age_max);
    for probe in &case.view.probes {
        let (name, state) = (&probe.name, probe.state.word());
        let failing = || {
            let found = Code::ProbeFailing.about(name).saying(format!("probe {name}: {state}"));
            let found =
                Finding { detail: format!("probe {name} is {state}: {}", probe.why), ..found };
            let is_unsettled =
                case.plane.is_some_and(|facts| facts.unsettled_probes.contains(name));
            if is_unsettled { found.tentative() } else { found }
        };
        let age = probe.checked.map(|at| at.until(case.view.made));
        let evidence = match Fresh::within(probe, age, limit) {
            _ if probe.checked.is_some() && probe.state == ProbeState::Unknown => {
                Err(failing().unknown().into())
            }
            None if probe.state == ProbeState::Failed => Err(failing().into()),
            fresh => fresh.ok_or_else(|| Code::NotChecked.about(format!("probe {name}")).into()),
        };
        answers.judge((Part::Probes, Some(name)), evidence, |probe| {
            (probe.state != ProbeState::Healthy).then(failing)
        });
        // A check without an answer spends the budget too.
        if let Some(budget) = probe.budget.as_ref().filter(|budget| budget.met == Some(false)) {
            let detail = format!("probe {name} has its {budget}");
            answers.add(Part::Probes, Code::ProbeSlow.about(name).detailed(detail));
        }
    }
}

pub(super) fn residency(case: &Case<'_>, answers: &mut Answers) {
    let view = case.view;
    if case.engine.is_some_and(|engine| !engine.cluster().data_classes.is_empty()) {
        // A node that has gone silent takes its evidence with it.
        let is_seen = |node| view.supervisor.is_some() || case.fresh(node).is_some();
        let evidence =
            if view.nodes.iter().all(is_seen) { case.current(()) } else { Err(Missing::FromNode) };
        answers.judge((Part::Residency, None), evidence, |()| None);
    }
    if let Some(text) = residency::describe(&view.residency_violations) {
        answers.add(Part::Residency, Code::ResidencyViolation.about("cluster").quoting(&text));
    }
}

/// The plane's advice, unless the cluster is leaving the region already.
fn evacuation(case: &Case<'_>) -> Option<Finding> {
    let view = case.view;
    let plan = case.plane?.evacuation.as_ref()?;
    let (region, target) = (&plan.source_region, plan.target_region.as_ref()?);
    let is_leaving = case.run().is_some()
        || view.plan.is_some()
        || view.diverted_to.is_some()
        || view.evacuation.as_ref().is_some_and(|part| !part.standing.has_ended());
    (primary_region(view) == Some(region) && !is_leaving).then(|| {
        (Code::EvacuationAdvised.about(region))
            .remedied(format!("evacuate {region} to {target}"))
            .by(Action::Evacuate { region: region.clone() })
    })
}

pub(super) fn objectives(case: &Case<'_>, answers: &mut Answers) {
    let view = case.view;
    evacuation(case).into_iter().for_each(|advice| answers.add(Part::Objectives, advice));
    if let Some((text, _)) = after_regional_failover(view) {
        answers.add(
            Part::Objectives,
            Code::RegionalFailoverUnhealthy.about("cluster").quoting(&text).by(Action::Recover),
        );
    }
    let Some(policy) = case.engine.map(|engine| engine.policy()) else { return };
    // Nothing can be forecast without a primary, or during a plan.
    let forecast = || case.primary().filter(|_| !view.losses.is_empty()).ok_or(Missing::FromNode);
    if let Some(kind) = policy.survive {
        answers.judge((Part::Objectives, None), forecast(), |_| {
            let loss = first_unsurvived(&view.losses, kind)?;
            let summary =
                format!("the cluster would not survive the loss of {} {}", kind.word(), loss.name);
            let detail = format!("survive: {} is not met: {}", kind.word(), loss.sentence());
            Some(Code::ResilienceLost.about("cluster").saying(summary).detailed(detail))
        });
    }
    if let Some((target, facts)) = policy.rpo_target.zip(case.facts()) {
        let evidence =
            facts.and_then(|facts| view.primary.as_ref().map(|_| facts).ok_or(Missing::FromNode));
        answers.judge((Part::Objectives, None), evidence, |facts| {
            // The text stays the same while the estimate changes.
            let found = Code::RpoExceeded.about("cluster");
            match facts.exposure {
                Some(exposure) if exposure <= target => None,
                Some(_) => Some(found.saying(format!(
                    "a failover now would lose more than the target of {target} (estimate)"
                ))),
                None => Some(found.unknown().saying(format!(
                    "what a failover would lose is unknown; the target is {target}"
                ))),
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_judged_by_their_test_writes() {
        use RouteState::*;
        for (states, expected) in [
            (&[][..], Writes::Yes),
            (&[("a", Routed), ("a", Routed), ("a", Failed)], Writes::Partly),
            (&[("a", Failed), ("a", Unknown)], Writes::No),
            (&[("a", Paused)], Writes::No),
            (&[("a", Routed), ("a", Unknown)], Writes::Yes),
            (&[("a", Routed), ("b", Unknown)], Writes::Unknown),
            (&[("a", Routed), ("a", Updating)], Writes::Unknown),
        ] {
            let route = |(name, state): &(&str, RouteState)| RouteStatus {
                name: (*name).into(),
                kind: "pgbouncer".into(),
                node: None,
                state: *state,
                why: Message::default(),
            };
            assert_eq!(
                through(&states.iter().map(route).collect::<Vec<_>>()),
                expected,
                "{states:?}"
            );
        }
    }
}
