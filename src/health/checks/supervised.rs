//! The members of a cluster that another tool runs, as that tool reports them.

use quorate_model::finding::{Code, Concern, Finding, Part};
use quorate_model::notification::Severity;
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::supervised::{Server, Slots, Tool};
use quorate_model::topology::Role;
use quorate_model::view::NodeView;
use quorate_model::writes::Writes;
use quorate_model::{Span, freshness};

use super::Case;
use crate::answers::{Answers, Evidence, Fresh, Missing};

/// A standby leader that does not stream may restore from an archive, which brings a segment this often.
const RESTORE_INTERVAL_MAX: Span = Span::secs(300);

fn tool(case: &Case<'_>) -> Option<Tool> {
    case.view.supervisor.as_ref().map(|by| by.tool)
}

/// The last observation, which is as old as the newest answer in it.
fn observed(case: &Case<'_>) -> Option<Fresh<()>> {
    let age = case.view.nodes.iter().filter_map(|node| node.heartbeat_age).min();
    Fresh::within(
        (),
        age.filter(|_| case.view.state != ClusterState::Unknown || case.view.is_only_queried()),
        freshness::SUPERVISOR,
    )
}

pub(super) fn leader(case: &Case<'_>, answers: &mut Answers) {
    let view = case.view;
    let name = tool(case).map_or("", Tool::name);
    let slots = view.supervisor.as_ref().and_then(|by| by.slots);
    let evidence = match (slots, view.state, &view.primary) {
        (None, ClusterState::Critical, Some(leader)) => {
            Err(Code::PrimaryFailed.about(leader).quoting(&view.why))
        }
        (None, ClusterState::Critical, None) => {
            Err(Code::NoPrimary.about("cluster").quoting(&view.why))
        }
        _ => observed(case).ok_or_else(|| Code::SupervisorSilent.about(name).detailed(&view.why)),
    };
    let obstacle = case.concerns.iter().find(|concern| concern.code == Code::SupervisorWarning);
    let evidence = evidence.map_err(|found| match obstacle {
        _ if found.is(Code::SupervisorSilent) => found.into(),
        Some(obstacle) => {
            let summary = format!("{}: {}", found.summary, obstacle.problem);
            found
                .saying(summary)
                .remedied(format!("remove that cause, so that {name} can act"))
                .into()
        }
        None => found.remedied(format!("check whether {name} fails over")).into(),
    });
    answers.judge((Part::Primary, None), evidence, |()| {
        slots.map_or_else(|| stalled(case), |slots| unserved(slots, obstacle))
    });
    if slots.is_some() && observed(case).is_some() && view.votes < view.quorum {
        let (votes, voters, quorum) = (view.votes, view.voters, view.quorum);
        let summary =
            format!("{votes} of {voters} masters reachable, and a failover needs {quorum}");
        let found = Code::NoQuorum.about("cluster").saying(summary);
        answers.add(Part::Primary, found.remedied("bring the failed masters back"));
    }
}

/// Commits wait for a synchronous standby until the tool has replaced it.
fn stalled(case: &Case<'_>) -> Option<Finding> {
    let is_synchronous = |node: &&NodeView| {
        node.server.as_ref().is_some_and(|own| matches!(&*own.sync, "sync" | "quorum"))
    };
    let standbys = Vec::from_iter(case.view.nodes.iter().filter(is_synchronous));
    let is_out = |node: &&NodeView| !matches!(node.verdict, Verdict::Healthy | Verdict::Degraded);
    let leader = case
        .view
        .primary
        .as_ref()
        .filter(|_| !standbys.is_empty() && standbys.iter().all(is_out))?;
    let summary = format!("commits on {leader} may wait for {}", super::named(&standbys));
    Some(Code::CommitsSlow.about(leader).saying(summary))
}

/// The hash slots of a Redis Cluster.
fn unserved(Slots { total, served, unknown }: Slots, cause: Option<&Concern>) -> Option<Finding> {
    let found =
        Code::NoPrimary.about("cluster").saying(format!("{served} of {total} slots are served"));
    let found = found.remedied("bring the failed masters back");
    match served {
        _ if served == total => None,
        _ if served + unknown == total => {
            Some(found.unknown().at(Severity::Warning).writes(Writes::Unknown))
        }
        // By default, no shard serves while one is down.
        _ => Some(match cause {
            Some(cause) => found
                .saying(cause.problem.message())
                .adding(format!("{served} of {total} slots are served")),
            None => found,
        }),
    }
}

pub(super) fn members(case: &Case<'_>, answers: &mut Answers) {
    for node in &case.view.nodes {
        let id = &node.node;
        let evidence: Evidence<Option<&Server>> = match node.verdict {
            Verdict::Unknown => Err(Missing::FromNode),
            _ => observed(case)
                .and_then(|fresh| fresh.part(|()| Some(node.server.as_ref())))
                .ok_or(Missing::FromNode),
        };
        answers.judge((Part::Members, Some(id.as_str())), evidence, |server| match node.verdict {
            Verdict::Healthy => server.and_then(|server| source(case, node, server)),
            _ if let Some(found) = server.and_then(|own| exhausted(case, node, own)) => Some(found),
            Verdict::Degraded if has_own_finding(case, node) => None,
            _ => Some(Code::MemberUnhealthy.about(id).quoting(node.why.clone().about(id))),
        });
    }
}

/// A member that has no free connection or memory.
fn exhausted(case: &Case<'_>, node: &NodeView, server: &Server) -> Option<Finding> {
    let id = &node.node;
    let view = case.view;
    let has_memory = |other: &NodeView| {
        other.role == Role::Primary
            && other.server.as_ref().is_some_and(|own| own.state != Server::AT_MAXMEMORY)
    };
    Some(match &*server.state {
        Server::FULL => (Code::ConnectionsFull.about(id))
            .saying(format!("{id} has no free connection: {}", node.why))
            .writes(if view.primary.is_some() { Writes::Yes } else { Writes::Unknown }),
        Server::NEAR_MAXMEMORY => {
            Code::MemoryFilling.about(id).of_several("Redis on {} is near its maxmemory")
        }
        Server::AT_MAXMEMORY => {
            let is_partial = view.nodes.iter().any(has_memory);
            let code = if is_partial { Code::SomeWritesRefused } else { Code::WritesRefused };
            let plural = "Redis on {} has reached its maxmemory, and refuses writes";
            (code.about(id).saying(plural.replace("{}", id.as_str())))
                .of_several(plural)
                .remedied(Code::MemoryFilling.about(id).remedy)
        }
        _ => return None,
    })
}

fn has_own_finding<'a>(case: &Case<'a>, node: &'a NodeView) -> bool {
    super::replication::queried_standby(case, node).is_some()
        || case.queried(node).is_some_and(|own| own.get().writes_beside.is_some())
}

/// Whether the leader of a standby cluster receives WAL. Patroni before 3.0.4 does not say whether it
/// streams, so progress has to show it.
fn source(case: &Case<'_>, node: &NodeView, server: &Server) -> Option<Finding> {
    let progress = case.history.map(|history| history.still_for(node, case.view.made));
    let advances =
        progress.is_some_and(|(still, has_moved)| has_moved && still < RESTORE_INTERVAL_MAX);
    (server.is_standby_leader() && server.state != "streaming" && !advances).then(|| {
        let detail = format!(
            "{} is not streaming from the source cluster, and has not been seen to advance",
            node.node
        );
        Code::SourceSilent.about(&node.node).detailed(detail)
    })
}

pub(super) fn successors(case: &Case<'_>, answers: &mut Answers) {
    let promotes = !matches!(tool(case), Some(Tool::Etcd | Tool::Postgres));
    let Some(leader) = case.view.primary.as_ref().filter(|_| promotes) else {
        return;
    };
    let others = Vec::from_iter(case.view.nodes.iter().filter(|node| node.node != *leader));
    answers.judge((Part::Successors, None), observed(case).ok_or(Missing::FromNode), |()| {
        let obstacle = |node: &&NodeView| {
            Some(format!("{}: {}", node.node, node.server.as_ref()?.obstacles.first()?))
        };
        let obstacles: Vec<String> = others.iter().map(obstacle).collect::<Option<_>>()?;
        let detail = format!("no member could take over from {leader}: {}", obstacles.join("; "));
        (!obstacles.is_empty()).then(|| {
            Code::NoSuccessor.about(leader).detailed(detail).remedied("let one member be promoted")
        })
    });
}
