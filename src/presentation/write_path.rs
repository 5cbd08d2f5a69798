//! The parts that a write passes, and the state of each part and of the edge that leads to it. The findings
//! decide what is marked.

use quorate_health::Assessed as _;
use quorate_model::charts::Sample;
use quorate_model::finding::{self, Answer, Code, Finding};
use quorate_model::link::LinkState;
use quorate_model::notification::Severity;
use quorate_model::observation::ResourceState;
use quorate_model::route::{RouteState, RouteStatus};
use quorate_model::state::Verdict;
use quorate_model::topology::Role;
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::vitals::Vital;
use quorate_model::writes::Writes;
use quorate_model::{DatabaseKind, Span};

use crate::{Ink, nodes, number};

/// The order is from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Good,
    /// Nothing passes, through no fault of its own.
    Idle,
    Unknown,
    Impaired,
    Broken,
}

impl State {
    pub fn ink(self) -> Ink {
        match self {
            Self::Good => Ink::Text,
            Self::Idle => Ink::Muted,
            Self::Unknown => Ink::Unknown,
            Self::Impaired => Ink::Warn,
            Self::Broken => Ink::Bad,
        }
    }

    fn of_writes(writes: Writes) -> Self {
        match writes {
            Writes::Yes => Self::Good,
            Writes::Partly => Self::Impaired,
            Writes::Unknown => Self::Unknown,
            Writes::No => Self::Broken,
        }
    }

    fn of_finding(finding: &Finding) -> Self {
        let is_failure = finding.rule().is_some_and(|rule| rule.is_failure)
            && !finding.is(Code::ServerRecovering);
        match finding.answer {
            Answer::Unknown => Self::Unknown,
            _ if finding.severity == Severity::Critical
                || is_failure
                || finding.is(Code::RecoveryFailing) =>
            {
                Self::Broken
            }
            _ => Self::Impaired,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Clients,
    Route,
    Node,
    Archive,
    Link,
}

#[derive(Clone, Debug)]
pub struct Part {
    pub kind: Kind,
    pub name: String,
    pub state: State,
    /// The state of the edge that leads to it.
    pub edge: State,
    /// What is wrong with it, or else what it does, in a few words.
    pub status: String,
    /// A live figure; empty if there is none.
    pub figure: String,
    /// Empty in a cluster of one region.
    pub region: String,
}

impl Part {
    fn new(kind: Kind, name: impl ToString, state: State, status: impl Into<String>) -> Self {
        Self {
            kind,
            name: name.to_string(),
            state,
            edge: state,
            status: status.into(),
            figure: String::new(),
            region: String::new(),
        }
    }

    pub fn key(&self) -> String {
        format!("{:?} {}", self.kind, self.name)
    }
}

pub struct WritePath {
    /// The clients, their routes if there are any, and the primary if there is a single one.
    pub trunk: Vec<Part>,
    /// The other nodes, the archive and the links.
    pub branches: Vec<Part>,
}

impl WritePath {
    pub fn of(view: &ClusterView) -> Self {
        let view = &*view.assessed();
        let now = Sample::of(view);
        let is_shared = view.nodes.iter().any(|node| node.share.is_some())
            || view.supervisor.as_ref().is_some_and(|by| by.slots.is_some());
        let head = view.primary.as_ref().or(view.last_primary.as_ref()).filter(|_| !is_shared);
        let (head, mut others): (Vec<_>, Vec<_>) =
            view.nodes.iter().partition(|node| Some(&node.node) == head);
        let home = head.first().map(|node| node.region());
        others.sort_by_key(|node| (Some(node.region()) != home, node.region()));
        let primary = head.first().map(|node| primary(view, node, &now));
        let nodes = others.iter().map(|node| branch(view, node, is_shared));
        Self {
            trunk: [Some(clients(view, &now)), routes(view, &now), primary]
                .into_iter()
                .flatten()
                .collect(),
            branches: nodes.chain(archive(view)).chain(links(view)).collect(),
        }
    }

    /// The same parts without any claim, for a view that is too old.
    pub fn forget(&mut self) {
        for part in self.trunk.iter_mut().chain(&mut self.branches) {
            *part = Part::new(part.kind, &part.name, State::Unknown, "unknown");
        }
    }
}

fn clients(view: &ClusterView, now: &Sample) -> Part {
    let status = match view.writes() {
        Writes::Yes if view.is_only_queried() => "not tested",
        Writes::Yes => "can write",
        Writes::Partly => "some fail",
        Writes::Unknown => "unknown",
        Writes::No => "no writes",
    };
    let pooled = view
        .vitals()
        .filter_map(|(_, own)| Some(own.sum(Vital::PoolActive)? + own.sum(Vital::PoolWaiting)?));
    let figure =
        pooled.max().max(now.sessions).map(|count| format!("{} open", number::count(count)));
    Part {
        figure: figure.unwrap_or_default(),
        ..Part::new(Kind::Clients, "clients", State::of_writes(view.writes()), status)
    }
}

/// The worst route stands for all.
fn routes(view: &ClusterView, now: &Sample) -> Option<Part> {
    let takes_writes =
        view.database_writes().is_possible() && view.finding(Code::DatabaseReadOnly).is_none();
    let state = |route: &RouteStatus| match route.state {
        RouteState::Routed => State::Good,
        // Its test write cannot pass without a primary.
        RouteState::Failed if !takes_writes && !route.why.contains("Connection refused") => {
            State::Unknown
        }
        RouteState::Failed => State::Broken,
        RouteState::Paused => State::Impaired,
        RouteState::Updating | RouteState::Unknown => State::Unknown,
    };
    // An agent that does not report is no evidence against its route.
    let each = view.routes.chunk_by(|a, b| a.name == b.name);
    let each = each.filter_map(|same| {
        same.iter().max_by_key(|one| (one.state != RouteState::Unknown, state(one)))
    });
    let worst = each.clone().max_by_key(|route| state(route))?;
    let (state, status) = match (state(worst), &view.diverted_to, view.finding(Code::PoolWaiting)) {
        (State::Good, Some(peer), _) => (State::Impaired, format!("to {peer}")),
        (State::Good, _, Some(_)) => (State::Impaired, "pool is full".into()),
        (State::Good, ..) if worst.name == worst.kind => (State::Good, "route".into()),
        (State::Good, ..) => (State::Good, worst.kind.clone()),
        (State::Unknown, ..) => (State::Unknown, "not tested".into()),
        (state, ..)
            if view.finding(Code::RoutePaused).is_some_and(|one| one.subject == worst.name) =>
        {
            (state, RouteState::Paused.word().into())
        }
        (state, ..) => (state, worst.state.word().into()),
    };
    let figure = match (now.pool_waiting, each.count()) {
        (Some(0) | None, count @ 2..) => format!("1 of {count} routes"),
        (waiting, _) => waiting.map(|count| format!("{count} waiting")).unwrap_or_default(),
    };
    Some(Part { figure, ..Part::new(Kind::Route, &worst.name, state, status) })
}

fn has_primary(view: &ClusterView) -> bool {
    view.nodes
        .iter()
        .any(|node| Some(&node.node) == view.primary.as_ref() && node.verdict != Verdict::Failed)
}

/// What is wrong with a node; `None` if nothing is known to be.
fn fault(view: &ClusterView, node: &NodeView) -> Option<(State, String)> {
    use Code::*;
    let is_primary = view.primary.as_ref() == Some(&node.node);
    // These name the primary, and are the fault of another part.
    let of_others = [NoSuccessor, ProtectionReduced, NotProtectedYet, Flapping];
    let is_own = |one: &&Finding| {
        (one.subject == node.node.as_str() || is_primary && one.is(DatabaseReadOnly))
            && one.degrades()
            && one.part != finding::Part::Archive.word()
            && !of_others.iter().any(|code| one.is(*code))
    };
    let server = nodes::current(node, Span::ZERO).map(|report| &report.resource);
    let word = nodes::state_in(view, node, Span::ZERO);
    // Of a node's findings, one that another of them explains says less.
    let found = view.problems().find(is_own);
    let found = found.and_then(|worst| worst.chain(&view.findings).take_while(is_own).last());
    if server.is_none() && node.server.is_none() && node.verdict != Verdict::Healthy {
        return Some(match (node.verdict, node.heartbeat_age) {
            _ if found.is_some_and(|one| one.is(AgentSilent)) => {
                (State::Impaired, "no agent".into())
            }
            (Verdict::Failed, Some(age)) => {
                (State::Broken, format!("down {}", number::lasting(age)))
            }
            _ => (State::Unknown, "unreachable".into()),
        });
    }
    let Some(found) = found else {
        return match node.verdict {
            _ if nodes::awaits_quorum(view, node, Span::ZERO) => {
                Some((State::Impaired, "no quorum".into()))
            }
            Verdict::Failed => Some((State::Broken, word.into())),
            Verdict::Suspect | Verdict::Unknown => Some((State::Unknown, word.into())),
            // A standby is degraded while it has no primary.
            Verdict::Degraded if has_primary(view) => Some((State::Impaired, word.into())),
            Verdict::Degraded | Verdict::Healthy => None,
        };
    };
    let vitals = view.vitals().find(|(id, _)| **id == node.node).map(|(_, own)| own);
    let text = match Code::named(&found.code) {
        Some(LockWaits) if let Some(waits) = server.and_then(|own| own.lock_waits.as_ref()) => {
            &format!("{} lock waits", waits.sessions)
        }
        Some(DiskFull | DiskLow | DiskFilling)
            if let Some(used @ 70..) = vitals.and_then(|own| own.disk_percent()) =>
        {
            &format!("disk {used}% full")
        }
        Some(StandbyLagging) if let Some(lag) = node.total_lag() => {
            &format!("lags {}", number::bytes(lag))
        }
        Some(PrimaryFailed | PrimarySuspect | ServerDown | ServerHung | ServerRecovering) => {
            match server.map(|own| &own.state) {
                Some(ResourceState::Standby) if found.is(PrimaryFailed) => "lost the lease",
                Some(ResourceState::Primary) | None => word,
                Some(state) => state.word(),
            }
        }
        Some(WritesRefused | SomeWritesRefused) => "refuses writes",
        Some(DatabaseReadOnly) => "read-only",
        Some(CommitsBlocked | StandbyLacking | CommitsSlow | WritesOverdue) => "commits wait",
        Some(ConnectionsFull) => "sessions full",
        Some(RecoveryFailing) => "cannot start",
        Some(ScriptBusy) => "runs a script",
        Some(PrivilegeMissing) => "unknown",
        Some(DataCorrupt) => "damaged",
        Some(MemberUnhealthy | ServerUnhealthy) => word,
        _ => &found.code.trim_start_matches("successor_").replace('_', " "),
    };
    Some((State::of_finding(found), text.into()))
}

fn node_part(view: &ClusterView, node: &NodeView, (state, status): (State, String)) -> Part {
    let has_regions = view.nodes.iter().any(|other| other.region() != node.region());
    let region = if has_regions { node.region() } else { "" };
    Part { region: region.into(), ..Part::new(Kind::Node, &node.node, state, status) }
}

fn primary(view: &ClusterView, node: &NodeView, now: &Sample) -> Part {
    let state = if view.primary.is_some() { State::Good } else { State::Unknown };
    let part =
        node_part(view, node, fault(view, node).unwrap_or((state, nodes::role(view, node).into())));
    let unit = if view.engine == DatabaseKind::Redis { "ops/s" } else { "commits/s" };
    Part {
        edge: if view.diverted_to.is_some() || view.is_unrouted() {
            State::Idle
        } else {
            State::of_writes(view.database_writes())
        },
        // PostgreSQL counts reads as commits too.
        figure: now
            .rate
            .filter(|_| view.database_writes() != Writes::No)
            .map(|rate| format!("{} {unit}", number::count(rate)))
            .unwrap_or_default(),
        ..part
    }
}

fn branch(view: &ClusterView, node: &NodeView, is_shared: bool) -> Part {
    let running = view.run.as_ref().filter(|run| run.outcome.is_none()).map(|run| &run.body);
    let plan = running.or(view.plan.as_ref()).filter(|_| !is_shared);
    let report = nodes::current(node, Span::ZERO);
    let is_target = plan.is_some_and(|plan| plan.to.node == node.node);
    let takes_over = is_target && node.verdict == Verdict::Degraded && !has_primary(view);
    let (edge, status) = match (node.share, node.role) {
        _ if let Some(fault) = fault(view, node).filter(|_| !takes_over) => {
            let part = node_part(view, node, fault);
            // The edge to a standby that runs may be broken, but the standby is not.
            let runs = report.is_some_and(|own| own.resource.state == ResourceState::Standby);
            return Part {
                state: if runs { part.state.min(State::Impaired) } else { part.state },
                ..part
            };
        }
        _ if is_target => (State::Impaired, "next primary".into()),
        (Some(0), _) => (State::Idle, "no traffic".into()),
        (Some(share), _) => (State::Good, format!("share {share}")),
        (_, Role::Primary) => (State::Good, nodes::role(view, node).into()),
        (_, Role::Witness) => (State::Idle, nodes::role(view, node).into()),
        _ if !(is_shared || has_primary(view))
            || report.is_some_and(|own| own.resource.receiving_from.is_none()) =>
        {
            (State::Idle, "waiting".into())
        }
        _ => {
            let mode = match nodes::sync_state(view, node, Span::ZERO) {
                _ if node.drained.is_some() => "drained",
                _ if is_shared => "replica",
                Some("quorum" | "sync") => "sync",
                Some("potential") => "spare",
                other => other.unwrap_or("lag"),
            };
            let lag = match node.total_lag() {
                Some(..1_024) => Some("<1 KiB".into()),
                lag => lag.map(number::bytes).or(nodes::lag(view, node)),
            };
            (
                if is_shared { State::Idle } else { State::Good },
                format!("{mode} {}", lag.as_deref().unwrap_or("?")),
            )
        }
    };
    Part { edge, ..node_part(view, node, (State::Good, status)) }
}

fn archive(view: &ClusterView) -> Option<Part> {
    view.answer(finding::Part::Archive)?;
    let found =
        view.problems().find(|one| one.part == finding::Part::Archive.word() && one.degrades());
    let waiting = view.primary_vitals().and_then(|own| own.get(Vital::ArchiveWal));
    let repository = view.backup.as_ref().and_then(|status| status.repository.as_ref());
    let has_fault = repository.is_some_and(|read| read.fault.is_some());
    let (state, status) = match (found, waiting) {
        (Some(found), _) if found.is(Code::ArchiveFailing) => (State::Broken, "failing".into()),
        (Some(found), _) => {
            (State::of_finding(found), found.code.trim_start_matches("archive_").replace('_', " "))
        }
        (None, _) if has_fault => (State::Impaired, "incomplete".into()),
        (None, Some(0)) => (State::Good, "no backlog".into()),
        (None, Some(bytes)) => (State::Good, format!("{} due", number::bytes(bytes))),
        (None, None) => (State::Unknown, "unknown".into()),
    };
    Some(Part::new(Kind::Archive, "archive", state, status))
}

fn links(view: &ClusterView) -> impl Iterator<Item = Part> {
    view.own_links().map(|link| {
        let state = match link.state {
            LinkState::Streaming => State::Good,
            LinkState::Degraded | LinkState::Copying | LinkState::Missing => State::Impaired,
            LinkState::Stopped | LinkState::Broken => State::Broken,
            LinkState::Unknown => State::Unknown,
        };
        let lag =
            link.lag_ms.filter(|_| state == State::Good).map(|ms| number::age(Span::millis(ms)));
        let name = if link.from == view.cluster {
            format!("to {}", link.to)
        } else {
            format!("from {}", link.from)
        };
        Part::new(
            Kind::Link,
            name,
            state,
            format!("link {}", lag.as_deref().unwrap_or(link.state.word())),
        )
    })
}
