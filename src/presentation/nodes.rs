//! The cells of the node table, shared by the console and `quorate status` so that they agree.

use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::state::Verdict;
use quorate_model::supervised::{Server, Tool};
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::{DatabaseKind, Lsn, Position, Span};

use crate::votes::is_fresh;

/// The node's report, unless it is too old to describe the present. `since` is the age of the view.
pub fn current(node: &NodeView, since: Span) -> Option<&NodeReport> {
    node.report.as_ref().filter(|_| is_fresh(node, since))
}

/// The node's role: `primary`, `standby`, `witness`, `candidate` or `ex-primary`.
pub fn role<'a>(view: &ClusterView, node: &'a NodeView) -> &'a str {
    quorate_health::role(view, node)
}

/// One word for the node: what its server does if that is the most useful fact, otherwise its
/// health.
pub fn state(node: &NodeView, since: Span) -> &str {
    if let Some(server) = served(node, since) {
        return if node.drained.is_some() && node.verdict == Verdict::Healthy {
            "drained"
        } else {
            &server.state
        };
    }
    let Some(report) = current(node, since) else { return node.verdict.word() };
    let server = &report.resource;
    match (node.verdict, &server.state) {
        (Verdict::Failed | Verdict::Suspect | Verdict::Unknown, _) => node.verdict.word(),
        _ if !report.beside.is_empty() => "unmanaged",
        (_, ResourceState::Starting) if server.setback.is_some() => "no start",
        (Verdict::Degraded, ResourceState::Primary | ResourceState::Standby) => "degraded",
        (Verdict::Degraded, ResourceState::None | ResourceState::Unknown) => "degraded",
        (Verdict::Degraded, state) => state.word(),
        _ if crate::headline::has_no_vote(node) => "no vote",
        _ if node.drained.is_some() => "drained",
        (_, ResourceState::Standby) if server.receiving_from.is_some() => "streaming",
        (_, ResourceState::Primary) => "running",
        _ => "healthy",
    }
}

/// Whether the node works, and has stopped its server only because it has no quorum.
pub fn awaits_quorum(view: &ClusterView, node: &NodeView, since: Span) -> bool {
    let stepped_down = view.last_primary.as_ref() == Some(&node.node) && view.primary.is_none();
    stepped_down && is_fresh(node, since) && crate::votes::lacks_quorum(view)
}

/// Like [`state`], but a node that only waits for a quorum is not called failed.
pub fn state_in<'a>(view: &ClusterView, node: &'a NodeView, since: Span) -> &'a str {
    if awaits_quorum(view, node, since) { "waiting" } else { state(node, since) }
}

/// The end of the node's WAL; `None` if it is unknown or the node has no data.
pub fn position(node: &NodeView, since: Span) -> Option<Position> {
    if let Some(server) = served(node, since) {
        return server.position;
    }
    Some(current(node, since)?.resource.position).filter(|position| position.lsn > Lsn(0))
}

/// The node's `sync_state` in the primary's `pg_stat_replication`; `None` if it is not listed.
pub fn sync_state<'a>(view: &'a ClusterView, node: &NodeView, since: Span) -> Option<&'a str> {
    if view.supervisor.is_some() {
        let own = view.nodes.iter().find(|other| other.node == node.node)?;
        return Some(served(own, since)?.sync.as_str()).filter(|state| !state.is_empty());
    }
    let primary = view.nodes.iter().find(|n| Some(&n.node) == view.primary.as_ref())?;
    let standbys = &current(primary, since)?.resource.standbys;
    standbys.iter().find(|s| s.node == node.node).map(|s| s.sync_state.as_str())
}

/// What a supervised cluster's tool reports about the node, if that is recent.
fn served(node: &NodeView, since: Span) -> Option<&Server> {
    node.server.as_ref().filter(|server| is_fresh(node, since) || !server.has_answered())
}

fn is_etcd(view: &ClusterView) -> bool {
    view.supervisor.as_ref().is_some_and(|by| by.tool == Tool::Etcd)
}

/// The headings for the two parts of a position.
pub fn position_titles(view: &ClusterView) -> (&'static str, &'static str) {
    match view.engine {
        _ if is_etcd(view) => ("TERM", "INDEX"),
        DatabaseKind::Service => ("", ""),
        DatabaseKind::Redis => ("EPOCH", "OFFSET"),
        DatabaseKind::Postgres | DatabaseKind::PostgresRedis => ("TL", "LSN"),
    }
}

/// The second part of a position, as the database's own tools write it.
pub fn offset(view: &ClusterView, position: Position) -> String {
    if view.engine == DatabaseKind::Redis || is_etcd(view) {
        position.lsn.0.to_string()
    } else {
        position.lsn.to_string()
    }
}

/// The node's lag with its unit; `None` if it is unknown, or the node is the primary.
pub fn lag(view: &ClusterView, node: &NodeView) -> Option<String> {
    match &node.server {
        Some(server) if is_etcd(view) => server.lag.map(|entries| entries.to_string()),
        Some(_) if let Some(time) = node.lag.filter(|time| *time >= Span::secs(5)) => {
            Some(crate::number::age(time))
        }
        _ => node.lag_bytes.map(crate::number::bytes),
    }
}

/// The state of the Redis beside the node's PostgreSQL; `None` if unknown or there is none.
pub fn redis(node: &NodeView, since: Span) -> Option<&'static str> {
    let redis = current(node, since)?.resource.companion.as_ref()?;
    Some(match &redis.facts.state {
        ResourceState::Standby if redis.facts.receiving_from.is_some() => "replica",
        ResourceState::Standby => "detached",
        state => state.word(),
    })
}
