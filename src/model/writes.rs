//! Whether applications can write. The console, `quorate status`, incidents, notifications and runbook
//! conditions all take the answer from here, so that they cannot disagree.

use serde::Serialize;

use super::DatabaseKind;
use super::observation::Blocked;
use super::reason::{Amiss, LastLease, StateReason};
use super::route::{RouteState, RouteStatus};
use super::view::{ClusterState, ClusterView, Verdict};

/// A file system with fewer free bytes counts as full.
const FULL_BELOW: u64 = 1 << 20;

/// The answer to "can applications write?".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Writes {
    Yes,
    Partly,
    No,

    Unknown,
}

impl Writes {
    /// Whether there is fresh evidence that some application can write.
    pub(crate) fn is_possible(self) -> bool {
        matches!(self, Self::Yes | Self::Partly)
    }

    pub(crate) fn sentence(self) -> &'static str {
        match self {
            Self::Yes => "Applications can write",
            Self::Partly => "Some applications cannot write",
            Self::No => "Applications cannot write",
            Self::Unknown => "Unknown whether applications can write",
        }
    }
}

impl ClusterView {
    /// Whether applications can write, through the routes if the cluster has any.
    pub(crate) fn writes(&self) -> Writes {
        if self.diverted_to.is_some() {
            return through(&self.routes);
        }
        let tested = match (self.database_writes(), through(&self.routes)) {
            (Writes::Yes, routes) | (Writes::Partly, routes @ Writes::No) => routes,
            (database, _) => database,
        };
        // A test write needs only WAL that is already allocated, so it succeeds where no table can grow.
        if tested.is_possible() && self.is_primary_full() { Writes::Unknown } else { tested }
    }

    /// Whether a disk with the primary's PostgreSQL data is full.
    pub(crate) fn is_primary_full(&self) -> bool {
        let primary = self.nodes.iter().filter(|node| Some(&node.node) == self.primary.as_ref());
        let mut disks = primary.flat_map(|node| &node.report).flat_map(|report| &report.rooms);
        matches!(self.engine, DatabaseKind::Postgres | DatabaseKind::PostgresRedis)
            && disks.any(|disk| disk.what != "state" && disk.total > 0 && disk.free < FULL_BELOW)
    }

    /// Whether a client that connects directly can write.
    pub(crate) fn database_writes(&self) -> Writes {
        if let Some(slots) = self.supervisor.as_ref().and_then(|by| by.slots) {
            return match slots.served {
                served if served == slots.total => Writes::Yes,
                served if served + slots.unknown == slots.total => Writes::Unknown,
                0 => Writes::No,
                _ => Writes::Partly,
            };
        }
        let primary = self.nodes.iter().find(|node| Some(&node.node) == self.primary.as_ref());
        let is_in_doubt = primary.is_some_and(|node| {
            node.share.is_none() && matches!(node.verdict, Verdict::Suspect | Verdict::Failed)
        });
        let sheds = |problem: &Amiss| matches!(problem, Amiss::Load { carried, wanted } if carried < wanted);
        match (self.state, &self.reason) {
            // An agent's view has no verdicts, only the primary's own recent report.
            (_, StateReason::NoPlane { holder: Some(_), takes_writes: true }) => Writes::Yes,
            (ClusterState::Unknown, _)
            | (
                _,
                StateReason::Suspect { .. }
                | StateReason::Unseen { .. }
                | StateReason::SecondWriter { .. }
                | StateReason::NoPlane { .. }
                | StateReason::Failed { lease: LastLease::MayBeRenewed { .. }, .. },
            ) => Writes::Unknown,
            (_, StateReason::CommitsWait { unaccounted: Some(_), .. }) => Writes::Partly,
            (ClusterState::Critical, _) => Writes::No,
            // Behind a bulk write on a slow link all commits wait, and with `remote_apply` only some.
            (_, StateReason::Blocked { blocked: Blocked::Waiting { .. }, .. }) => Writes::Unknown,
            (_, StateReason::Unwell { list }) if list.iter().any(sheds) => Writes::Partly,
            _ if is_in_doubt && self.engine != DatabaseKind::Service => Writes::Unknown,
            _ => Writes::Yes,
        }
    }

    /// Whether the database accepts writes, but no application reaches it.
    pub(crate) fn has_failed_every_route(&self) -> bool {
        self.failed_routes().next().is_some() && self.writes() == Writes::No
    }

    /// The routes that have failed, or stay paused after a plan, while the database accepts writes.
    pub(crate) fn failed_routes(&self) -> impl Iterator<Item = &RouteStatus> {
        let counts = self.database_writes().is_possible();
        let is_idle = self.run.as_ref().is_none_or(|run| run.outcome.is_some());
        let fails =
            move |state| state == RouteState::Failed || state == RouteState::Paused && is_idle;
        self.routes.iter().filter(move |route| counts && fails(route.state))
    }
}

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
                why: String::new(),
            };
            assert_eq!(
                through(&states.iter().map(route).collect::<Vec<_>>()),
                expected,
                "{states:?}"
            );
        }
    }
}
