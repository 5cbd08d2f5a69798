//! The rollout, routes, links, probes and backups, as text.

use quorate_model::WallTime;
use quorate_model::backup::BackupStatus;
use quorate_model::probe::{ProbeState, ProbeStatus};
use quorate_model::rollout::{Gates, Rollout, RolloutState};
use quorate_model::route::{RouteState, RouteStatus};
use quorate_model::view::ClusterView;
use quorate_model::wording::joined;

use crate::{Ink, number};

/// One of them on a screen.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// `rollout`, `route`, `probe` or `backup`.
    pub what: &'static str,
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: &'static str,
    /// The colour of the state.
    pub ink: Ink,
    /// Its kind, its place, and what is wrong with it.
    pub details: String,
}

pub(super) fn details(parts: impl IntoIterator<Item = Option<String>>) -> String {
    joined(parts.into_iter().flatten().filter(|part| !part.is_empty()), " · ")
}

/// The agents that report the same about one route.
fn route(same: &[RouteStatus]) -> Option<Row> {
    let first = same.first()?;
    let ink = match first.state {
        RouteState::Routed => Ink::Good,
        RouteState::Paused | RouteState::Updating => Ink::Warn,
        RouteState::Failed => Ink::Bad,
        RouteState::Unknown => Ink::Unknown,
    };
    let nodes = joined(same.iter().filter_map(|route| route.node.as_ref()), ", ");
    let details = details([first.why.to_string(), first.kind.clone(), nodes].map(Some));
    Some(Row { what: "route", name: first.name.clone(), state: first.state.word(), ink, details })
}

fn probe(probe: &ProbeStatus) -> Row {
    let ink = match probe.state {
        ProbeState::Healthy => Ink::Good,
        ProbeState::Degraded => Ink::Warn,
        ProbeState::Failed => Ink::Bad,
        ProbeState::Unknown => Ink::Unknown,
    };
    let value = probe
        .value
        .filter(|_| probe.why.is_empty())
        .map(|value| format!("value {}", (value * 1e4).round() / 1e4));
    let details = details([
        Some(probe.why.clone()),
        probe.budget.as_ref().map(ToString::to_string),
        value,
        Some(probe.kind.clone()),
        probe.region.clone(),
        probe.latency.map(number::span),
    ]);
    let is_slow = ink == Ink::Good && probe.budget.iter().any(|budget| budget.met == Some(false));
    let (state, ink) = if is_slow { ("slow", Ink::Warn) } else { (probe.state.word(), ink) };
    Row { what: "probe", name: probe.name.clone(), state, ink, details }
}

/// A rollout's progress.
pub fn rollout(rollout: &Rollout) -> Row {
    let schedule = &rollout.schedule;
    let to = joined(&rollout.schedule.to, ", ");
    let (ink, details) = match rollout.state {
        RolloutState::Running => {
            let stage = schedule.stages.get(rollout.stage).map(|stage| {
                let (held, lasts) =
                    (number::since(rollout.held.min(stage.lasts)), number::since(stage.lasts));
                format!(
                    "stage {} of {}, held for {held} of {lasts}",
                    rollout.stage + 1,
                    schedule.stages.len()
                )
            });
            let waiting = match &rollout.gates {
                Gates::Holding => None,
                Gates::Waiting(why) | Gates::Broken(why) => Some(format!("waiting: {why}")),
            };
            (Ink::Warn, details([Some(format!("{} % on {to}", rollout.percent())), stage, waiting]))
        }
        RolloutState::Promoted => {
            (Ink::Good, format!("all traffic moved to {to}; update the shares in cluster.yaml"))
        }
        RolloutState::RollingBack | RolloutState::RolledBack => {
            (Ink::Bad, format!("from {to}: {}", rollout.why))
        }
    };
    Row {
        what: "rollout",
        name: schedule.kind.word().into(),
        state: rollout.state.word(),
        ink,
        details,
    }
}

/// The age of the last backup, and the recoverable range.
pub fn backup(status: &BackupStatus, now: WallTime) -> Row {
    let (state, ink) = match (status.is_current(), &status.repository) {
        _ if !status.failures.is_empty() => ("failed", Ink::Bad),
        (Some(true), _) => ("current", Ink::Good),
        (Some(false), Some(repository)) if repository.fault.is_some() => ("damaged", Ink::Bad),
        (Some(false), Some(repository)) if repository.count == 0 => ("missing", Ink::Bad),
        (Some(false), Some(_)) => ("too old", Ink::Bad),
        _ => ("unknown", Ink::Unknown),
    };
    let repository = status.repository.as_ref();
    let newest = repository.and_then(|repository| repository.newest.as_ref());
    let range = repository.and_then(|repository| repository.recoverable);
    let details = details([
        Some(status.failures.join(" · ")),
        status
            .problem
            .clone()
            .map(String::from)
            .or(status.node.is_none().then(|| "no report on the repository".into())),
        newest.map(|newest| {
            format!("last backup {} ago ({})", number::since(newest.ended.until(now)), newest.kind)
        }),
        range.map(|(from, until)| {
            let is_exact = repository.is_some_and(|repository| repository.has_wal_time);
            format!(
                "recoverable from {} to {} {}",
                from.seconds(),
                if is_exact { "about" } else { "at least" },
                until.seconds()
            )
        }),
    ]);
    Row { what: "backup", name: "pgBackRest".into(), state, ink, details }
}

/// A copy that has failed no longer exists, and is not shown.
fn copy(node: &quorate_model::view::NodeView) -> Option<Row> {
    let copy = node.report.as_ref()?.backup.as_ref()?.copy.as_ref()?;
    let how = copy.result.clone().transpose().ok()?;
    let (state, ink) = match how {
        _ if crate::nodes::current(node, Default::default()).is_none() => ("unknown", Ink::Unknown),
        Some(_) => ("running", Ink::Good),
        None => ("restoring", Ink::Warn),
    };
    let details = details([Some(format!("as of {}", copy.to_time.seconds())), how]);
    Some(Row { what: "backup", name: format!("copy on {}", node.node), state, ink, details })
}

/// The cluster's rollout, routes, probes and backups, with those that need attention first.
pub fn rows(view: &ClusterView) -> Vec<Row> {
    let routes =
        view.routes.chunk_by(|a, b| (&a.name, a.state, &a.why) == (&b.name, b.state, &b.why));
    let mut all: Vec<Row> = view
        .rollout
        .iter()
        .map(rollout)
        .chain(routes.filter_map(route))
        .chain(view.own_links().map(|link| crate::links::row(view, link)))
        .chain(view.probes.iter().map(probe))
        .collect();
    all.extend(view.backup.iter().map(|status| backup(status, view.made)));
    all.extend(view.nodes.iter().filter_map(copy));
    all.extend(view.jobs.iter().filter_map(crate::jobs::problem));
    let command = view.rescue_command().unwrap_or("quorate link divert --back".into());
    all.extend(view.diverted_to.iter().map(|peer| Row {
        what: "route",
        name: "clients".into(),
        state: "diverted",
        ink: Ink::Warn,
        details: format!("to {peer}; to move them: {command}"),
    }));
    all.sort_by_key(|row| row.ink == Ink::Good);
    all
}
