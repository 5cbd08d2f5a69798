//! Whether each agent reports, and whether its server works.

use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::finding::{Action, Code, Finding, Part};
use quorate_model::message::{Kind, Message, message};
use quorate_model::notification::Severity;
use quorate_model::observation::{NodeReport, ResourceFacts, ResourceState, Setback, VoteFacts};
use quorate_model::reason::NodeReason;
use quorate_model::state::Verdict;
use quorate_model::text::counted;
use quorate_model::topology::Role;
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::{NodeId, Span, freshness};

use super::{Case, own_reason, upstream};
use crate::answers::{Answers, Fresh, Missing};

/// A primary lists a lost standby for up to this long (`wal_sender_timeout`).
const SENDER_TIMEOUT: Span = Span::secs(10);
/// How much newer a report can be than the poll that it repeats, plus the interval of the heartbeats.
const POLL_AGE_MAX: Span = Span::millis(3_500);
/// The old primary has started again this soon after a switchover.
const REJOINS_WITHIN: Span = Span::secs(10);
/// A recovery that reports nothing new for this long stands still.
const RECOVERY_STILL_MAX: Span = Span::secs(120);

/// The node's role: `primary`, `standby`, `witness`, `candidate` or `ex-primary`.
pub fn role<'a>(view: &ClusterView, node: &'a NodeView) -> &'a str {
    if view.supervisor.is_some() {
        return node.server.as_ref().map_or("unknown", |server| &server.role);
    }
    let run = view.run.as_ref().filter(|run| run.outcome.is_none());
    let last_reported_primary =
        node.report.as_ref().is_some_and(|r| r.resource.state == ResourceState::Primary);
    let failover = view.run.as_ref().filter(|run| !run.body.kind.is_planned());
    let rejoined = node
        .report
        .as_ref()
        .is_some_and(|r| u64::from(r.resource.position.timeline) >= view.epoch.0);
    let replaced = failover.is_some_and(|run| run.body.demoted() == Some(&node.node)) && !rejoined;
    let not_adopted = node.report.as_ref().is_some_and(|report| report.beside == "primary");
    match node.role {
        // An unreachable primary stays the primary until its lease expires.
        _ if view.primary.as_ref() == Some(&node.node) || not_adopted => "primary",
        _ if view.primary.is_none() && view.last_primary.as_ref() == Some(&node.node) => {
            "ex-primary"
        }
        // Until it rejoins, the primary that was replaced is not a standby.
        _ if node.verdict == Verdict::Failed && (replaced || last_reported_primary) => "ex-primary",
        _ if run.is_some_and(|run| run.body.to.node == node.node) => "candidate",
        Role::Primary => "primary",
        Role::Secondary if node.non_voting => "replica",
        Role::Witness if node.non_voting => "proxy",
        Role::Secondary => view.engine.vocabulary().standby,
        Role::Witness => "witness",
    }
}

fn titled(case: &Case<'_>, node: &NodeView) -> String {
    format!("{} {}", role(case.view, node), node.node)
}

/// Whether other servers show that this one streams, although its agent is silent. A connection to a lost
/// host is listed for a while, so they need a newer message, or a host that answers.
pub(super) fn streams_without_agent(case: &Case<'_>, node: &NodeView) -> bool {
    let Some(silence) = node.heartbeat_age.filter(|age| *age > freshness::DECISION) else {
        return false;
    };
    let answers = !node.closed.is_empty();
    case.view
        .nodes
        .iter()
        .filter_map(|other| Some((case.fresh(other)?.get(), other.heartbeat_age?)))
        // An agent that waits for a frozen volume repeats what it last saw.
        .filter(|(report, _)| report.resource.strain.stuck_volume().is_none())
        .any(|(report, age)| {
            let server = &report.resource;
            let is_newer =
                server.upstream_age.is_some_and(|last| last + age + POLL_AGE_MAX < silence);
            let sends = sends_to(report, node);
            sends && (answers || silence > SENDER_TIMEOUT)
                || server.receiving_from.as_ref() == Some(&node.node) && (answers || is_newer)
        })
}

fn sends_to(report: &NodeReport, node: &NodeView) -> bool {
    report.resource.standbys.iter().any(|standby| standby.node == node.node && standby.streams())
}

/// Whether the primary still has a connection from this node, which may or may not be alive.
fn is_listed(case: &Case<'_>, node: &NodeView) -> bool {
    case.primary().is_some_and(|report| sends_to(report.get(), node))
}

/// Whether all of several nodes in this one's region are down, while another region works.
pub(super) fn lost_region(case: &Case<'_>, node: &NodeView) -> bool {
    let is_down =
        |node: &NodeView| case.fresh(node).is_none() && !streams_without_agent(case, node);
    if !is_down(node) {
        return false;
    }
    let (there, others): (Vec<_>, Vec<_>) =
        case.view.nodes.iter().partition(|other| other.region() == node.region());
    there.len() > 1
        && there.iter().all(|node| is_down(node))
        && there.iter().any(|node| node.verdict == Verdict::Failed)
        && others.iter().any(|node| case.fresh(node).is_some())
}

pub(super) fn agents(case: &Case<'_>, answers: &mut Answers) {
    for node in &case.view.nodes {
        let evidence = case
            .fresh(node)
            .ok_or_else(|| silence(case, node).map_or(Missing::FromNode, Into::into));
        answers.judge((Part::Agents, Some(node.node.as_str())), evidence, |_| {
            let is_duplicated = *own_reason(node) == NodeReason::TwoAgents;
            is_duplicated.then(|| Code::AgentDuplicated.about(&node.node).detailed(detail(node)))
        });
    }
    for (node, why) in case.plane.iter().flat_map(|facts| &facts.unreadable) {
        answers.add(
            Part::Agents,
            Code::AgentUnreadable.about(node).detailed(Message::from(why).about(node)),
        );
    }
}

fn detail(node: &NodeView) -> Message {
    node.why.clone().about(&node.node)
}

/// The report with the newest set of voters.
fn newest_vote<'a>(case: &Case<'a>) -> Option<&'a VoteFacts> {
    let votes = case.view.nodes.iter().filter_map(|node| Some(&node.report.as_ref()?.vote));
    votes.max_by_key(|vote| (vote.voters_version, vote.members.len()))
}

/// Whether an override has taken place, and the node is not a voter any more.
fn is_removed(case: &Case<'_>, node: &NodeView) -> bool {
    !node.non_voting
        && newest_vote(case).is_some_and(|vote| {
            quorate_model::VoterSet::overrides_of(vote.voters_version) > 0
                && vote.members.iter().all(|voter| voter.node != node.node)
        })
}

/// Why a node does not report; `None` if another finding says so.
fn silence(case: &Case<'_>, node: &NodeView) -> Option<Finding> {
    let view = case.view;
    let id = &node.node;
    let is_about =
        |subject: &str| case.outage.as_ref().is_some_and(|outage| outage.subject == subject);
    let is_first = view
        .nodes
        .iter()
        .find(|other| other.region() == node.region())
        .is_some_and(|first| first.node == *id);
    let is_unreadable = case.plane.is_some_and(|facts| facts.unreadable.contains_key(id));
    let finding = if is_about(id.as_str())
        || is_unreadable
        || view.nodes.iter().all(|node| node.report.is_none())
    {
        return None;
    } else if lost_region(case, node) {
        (is_first && !is_about(node.region())).then_some(())?;
        let there =
            Vec::from_iter(view.nodes.iter().filter(|other| other.region() == node.region()));
        let detail = message!("{} is lost", node.region())
            .because(format!("{} down", super::named_are(&there)));
        Code::RegionLost.about(node.region()).detailed(detail)
    } else if streams_without_agent(case, node) {
        Code::AgentSilent
            .about(id)
            .of_several("the agents of {} are silent; their servers still stream")
            .detailed(format!("the server of {id} streams, but its agent was {}", node.why))
    } else if node.verdict == Verdict::Failed && !is_listed(case, node) {
        let is_fenced = view
            .run
            .as_ref()
            .is_some_and(|run| run.fence.is_some() && run.body.demoted() == Some(id));
        let fence = if is_fenced && role(view, node) == "ex-primary" { ", and fenced" } else { "" };
        let found = Code::NodeDown.about(id).detailed(detail(node));
        match case.history.is_some_and(|history| history.has_lost_agent(id)) {
            true => found
                .saying(format!("{} is without its agent{fence}", titled(case, node)))
                .remedied(format!("start the agent on {id}")),
            false => found
                .saying(format!("{} is down{fence}", titled(case, node)))
                .of_several("{} are down"),
        }
    } else {
        let what = if node.report.is_some() { "is unreachable" } else { "has not reported" };
        Code::NodeUnreachable
            .about(id)
            .saying(format!("{} {what}", titled(case, node)))
            .of_several("{} are unreachable")
            .detailed(detail(node))
    };
    let finding = match is_removed(case, node) && !streams_without_agent(case, node) {
        true => finding.remedied(format!(
            "replace {id} with quorate node enrol; it was removed from the voters"
        )),
        false => finding,
    };
    Some(Finding { since: node.heartbeat_age.and_then(|age| case.began(age)), ..finding })
}

pub(super) fn servers(case: &Case<'_>, answers: &mut Answers) {
    super::crashes::repeated(case).into_iter().for_each(|found| answers.add(Part::Nodes, found));
    for node in &case.view.nodes {
        let id = &node.node;
        let is_explained = case.outage.as_ref().is_some_and(|outage| outage.subject == id.as_str())
            || case.is_planned()
                && !case.run().is_some_and(|run| case.view.has_resumed_after(&run.body))
                && !matches!(node.verdict, Verdict::Healthy);
        let evidence =
            case.report(node).and_then(|report: Fresh<&NodeReport>| match node.verdict {
                _ if is_explained => Err(Missing::FromNode),
                Verdict::Unknown if *own_reason(node) == NodeReason::NotChecked => {
                    Err(Code::ServerUnchecked.about(id).by(Action::Wait).into())
                }
                _ => Ok(report),
            });
        answers.judge((Part::Nodes, Some(id.as_str())), evidence, |report| {
            let not_voting = not_voting(case, node, report);
            let server = super::resources::full_sync_loop(case, node, report)
                .or_else(|| server(case, node, report))
                .filter(|_| !not_voting.as_ref().is_some_and(Finding::degrades));
            let is_failing =
                |one: &&Finding| one.is(Code::FullSyncLoop) || one.is(Code::RecoveryFailing);
            let outdated = server.as_ref().filter(is_failing);
            let outdated =
                outdated.and_then(|one| upstream::of_version(case, one, &report.resource));
            let server = outdated.or(server);
            let cannot_vote =
                report.cannot_save().then(|| Code::CannotVote.about(id).because(&report.complaint));
            server.into_iter().chain(not_voting).chain(cannot_vote).chain(defects(case, report))
        });
        if let Some(drained) = &node.drained {
            let detail = format!("{id} is drained by {}: {}", drained.by, drained.reason);
            let action = Action::Undrain { node: id.clone() };
            answers.add(Part::Nodes, Code::NodeDrained.about(id).detailed(detail).by(action));
        }
    }
}

/// A node that should vote, and does not. Until it does, an empty one is not cloned.
fn not_voting(case: &Case<'_>, node: &NodeView, report: &NodeReport) -> Option<Finding> {
    if node.non_voting || report.vote.votes || report.shares.is_some() || report.cannot_save() {
        return None;
    }
    let id = &node.node;
    let found = Code::NotVoting.about(id);
    let voters = newest_vote(case).map_or(&[][..], |vote| &vote.members);
    let is_excluded = !voters.is_empty() && !voters.contains(&report.member);
    if !is_excluded || !report.is_blank() {
        return (report.vote.voters > 0).then(|| found.by(Action::Recover));
    }
    let was_voter = voters.iter().any(|voter| voter.node == *id);
    let state = if was_voter { "was reinstalled" } else { "is empty" };
    let found =
        found.at(Severity::Warning).saying(format!("{id} {state}, and has no vote or data"));
    Some(match case.primary() {
        // Only a primary can change the voters.
        None => found.by(Action::Recover),
        Some(_) if was_voter => found
            .remedied(format!("readmit {id}; it is then cloned"))
            .by(Action::Readmit { node: id.clone() }),
        Some(_) => found
            .remedied(format!("add {id} to the voters; it is then cloned"))
            .by(Action::AddVoter { node: id.clone() }),
    })
}

/// A small copy is complete before the agent next looks for damage.
fn is_just_rebuilt(case: &Case<'_>, node: &quorate_model::NodeId) -> bool {
    use quorate_model::maintenance::Task;
    case.view.run.iter().any(|run| {
        run.body.repair().is_some_and(|one| one.node == *node && one.task == Task::Rebuild)
            && run.outcome == Some(quorate_model::view::Outcome::Verified)
            && run.ended.is_some_and(|at| at.until(case.view.made) < quorate_model::Span::secs(15))
    })
}

/// Whether another node is a sound primary. A Redis is refilled without an operator.
fn may_rebuild(case: &Case<'_>, node: &quorate_model::NodeId) -> bool {
    let is_source =
        |own: &NodeReport| own.member.node != *node && own.resource.corruption.is_none();
    case.view.engine != quorate_model::DatabaseKind::Redis
        && case.primary().is_some_and(|primary| is_source(primary.get()))
}

/// What makes a running server give wrong results.
fn defects(case: &Case<'_>, report: &NodeReport) -> impl Iterator<Item = Finding> + use<> {
    let (id, server) = (&report.member.node, &report.resource);
    let is_primary = case.view.primary.as_ref() == Some(id);
    let damaged = server.corruption.as_ref().map(|what| {
        let found = Code::DataCorrupt.about(id).saying(format!("{id} is damaged: {what}"));
        let is_sound = |primary: Fresh<&NodeReport>| primary.get().resource.corruption.is_none();
        match case.primary().map(is_sound) {
            _ if is_primary => {
                let found =
                    found.remedied(format!("switch over to a sound standby, then rebuild {id}"));
                let mut others = case.view.nodes.iter().filter_map(|node| case.fresh(node));
                let is_target = |other: Fresh<&NodeReport>| {
                    other.get().resource.state == ResourceState::Standby && is_sound(other)
                };
                if others.any(is_target) { found.by(Action::SwitchOver) } else { found }
            }
            _ if server.state == ResourceState::Rebuilding || is_just_rebuilt(case, id) => {
                found.remedied(format!("wait for the new copy of {id}")).by(Action::Wait)
            }
            Some(true) if case.engine.is_some_and(|engine| engine.needs_standby(id)) => found
                .remedied(format!("set synchronous_fallback: alone, so that {id} can be rebuilt")),
            Some(true) => found.by(Action::Rebuild { node: id.clone() }),
            _ => found.remedied(format!("rebuild {id} once there is a sound primary")),
        }
    });
    let differ = server.serving.as_ref().map(|serving| &serving.collations);
    let collations = differ.filter(|differ| !differ.is_empty()).map(|differ| {
        let found = Code::CollationDiffers.about(id);
        let detail = Message::from(&found.summary).because(differ);
        match is_primary {
            true => found.remedied("run REINDEX, then ALTER DATABASE … REFRESH COLLATION VERSION"),
            false => found,
        }
        .detailed(detail)
    });
    damaged.into_iter().chain(collations)
}

fn was_just_demoted(case: &Case<'_>, node: &NodeView) -> bool {
    case.view.run.as_ref().is_some_and(|run| {
        run.body.kind.is_planned()
            && run.body.demoted() == Some(&node.node)
            && run.ended.is_some_and(|at| at.until(case.view.made) < REJOINS_WITHIN)
    })
}

/// What the node's verdict says about its server. Other parts have the reasons that are left out.
fn server(case: &Case<'_>, node: &NodeView, report: &NodeReport) -> Option<Finding> {
    let id = &node.node;
    let server = &report.resource;
    if node.verdict == Verdict::Healthy {
        return None;
    }
    let is_serving = matches!(server.state, ResourceState::Standby | ResourceState::Primary);
    let has_no_server = !is_serving && server.state != ResourceState::Hung;
    if let Some(setback) = server.setback.as_ref().filter(|_| has_no_server) {
        return failing_recovery(case, id, server, setback);
    }
    let finding = match own_reason(node) {
        NodeReason::TwoAgents
        | NodeReason::FollowsNobody { .. }
        | NodeReason::CannotSave { .. }
        | NodeReason::HeldUp { .. }
        | NodeReason::WouldRefuse { .. }
        | NodeReason::Unreadable { .. } => return None,
        NodeReason::TurnsAway { reported }
            if (server.blocked.is_some() || reported.is(Kind::NoFreeConnection))
                && report.holding.is_some()
                || server.writes.as_ref().is_some_and(|writes| writes.refused.is_some()) =>
        {
            return None;
        }
        NodeReason::Comes { .. } if case.still_for(node) >= RECOVERY_STILL_MAX => {
            Code::RecoveryStalled.about(id).saying(format!(
                "{id} is {}, without progress for {}",
                server.state.word(),
                case.still_for(node)
            ))
        }
        NodeReason::Comes { .. } if let Some(loaded) = server.loading => {
            let summary = format!("{} is loading its data", titled(case, node));
            Code::ServerRecovering
                .about(id)
                .saying(summary)
                .ending(&format!(": {loaded}"))
                .by(Action::Wait)
        }
        NodeReason::Comes { .. } | NodeReason::Empty => {
            let state = if node.why.is_empty() || server.state.word() == "stopped" {
                "waiting for its data"
            } else {
                server.state.word()
            };
            Code::ServerRecovering
                .about(id)
                .saying(format!("{} is {state}", titled(case, node)))
                .by(Action::Wait)
        }
        NodeReason::Stopped { .. } | NodeReason::GaveBack { .. }
            if was_just_demoted(case, node) =>
        {
            Code::ServerRecovering
                .about(id)
                .saying(format!("{id} is rejoining as a standby"))
                .by(Action::Wait)
        }
        NodeReason::Stopped { .. } | NodeReason::GaveBack { .. } if !is_serving => Code::ServerDown
            .about(id)
            .saying(format!("{} has a stopped server", titled(case, node)))
            .because(&server.trouble),
        NodeReason::Hangs { .. } => Code::ServerHung.about(id),
        NodeReason::TurnsAway { reported } if server.busy => {
            let busy = super::resources::busy(id, server).because(reported);
            return Some(if report.holding.is_some() {
                busy.writes(quorate_model::writes::Writes::Unknown)
            } else {
                busy
            });
        }
        reason => (Code::ServerUnhealthy.about(id))
            .quoting(reason.message().about(titled(case, node)))
            .self_explained(!matches!(reason, NodeReason::TurnsAway { .. })),
    };
    Some(finding.detailed(detail(node)))
}

/// A server that fails each time that it is started or rebuilt.
fn failing_recovery(
    case: &Case<'_>,
    id: &NodeId,
    server: &ResourceFacts,
    setback: &Setback,
) -> Option<Finding> {
    let summary = format!("{id} has failed to recover {}", counted(setback.times as usize, "time"));
    let last = setback.what.clone().about("the last error");
    let found = Code::RecoveryFailing.about(id).detailed(Message::from(&summary).and(last));
    let error = server.last_error()?;
    let of_peer = error.host.as_ref().and_then(|_| upstream::of_error(case, &found, &error));
    Some(match (of_peer, error.gist()) {
        (Some(found), _) => found,
        (None, Some(_)) if error.kind == ErrorKind::DamagedFile && may_rebuild(case, id) => {
            let found = found.saying(summary).with_error(error);
            match server.state == ResourceState::Rebuilding || is_just_rebuilt(case, id) {
                true => found.remedied(format!("wait for the new copy of {id}")).by(Action::Wait),
                false => {
                    found.remedied(format!("rebuild {id}")).by(Action::Rebuild { node: id.clone() })
                }
            }
        }
        (None, Some(_)) if error.kind != ErrorKind::Other => {
            found.saying(summary).with_error(error)
        }
        // "No such file" says nothing without the file's name.
        (None, _) => {
            found.saying(format!("{id} cannot start: {}", ServerError::of_start(&setback.what)))
        }
    })
}

#[cfg(test)]
mod tests {
    use crate::Assessed as _;
    use quorate_engine::testing::World;
    use quorate_model::fixtures::report;
    use quorate_model::observation::{ResourceFacts, ResourceState, StopEvidence, VoteFacts};
    use quorate_model::topology::Strategy;
    use quorate_model::{Member, WallTime};

    /// A node follows the primary only as a voter, so an empty one would wait for ever.
    #[test]
    fn an_empty_node_without_a_vote_needs_an_operator() {
        for (voters, command) in [(3, "quorate node readmit n3"), (2, "quorate node add n3")] {
            let mut world = World::steady(Strategy::Manual);
            for _ in 0..100 {
                let mut reports = ["n1", "n2", "n3"].map(report);
                reports.iter_mut().for_each(|report| report.vote.members.truncate(voters));
                reports[0].resource.standbys.truncate(1);
                let state = ResourceState::Stopped(StopEvidence {
                    at: WallTime(0),
                    how: StopEvidence::NOTHING.into(),
                    killed: 0,
                    remaining: 0,
                    final_position: None,
                    checked: String::new(),
                });
                reports[2].member = Member::new("n3", "reinstalled");
                reports[2].vote = VoteFacts::default();
                reports[2].resource = ResourceFacts { state, ..ResourceFacts::default() };
                reports.into_iter().for_each(|report| world.receive(report));
                world.pass(100);
            }
            let view = world.engine.view().assessed();
            let cause = &view.causes()[0].finding;
            let advice = cause.action.command().unwrap_or_else(|| cause.remedy.clone());
            assert!(cause.degrades() && advice.contains(command), "{cause:#?}");
        }
    }
}
