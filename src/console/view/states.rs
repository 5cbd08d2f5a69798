//! The state machines, each as one line of states with the current one in brackets.

use quorate_model::Span;
use quorate_model::finding::Code;
use quorate_model::record::RecordKind;
use quorate_model::state::{Phase, Verdict};
use quorate_model::view::{ClusterView, NodeView};
use quorate_presentation::phases::{self, Stop};
use quorate_presentation::{Ink, number};
use ratatui::text::Line;

use super::page::Panel;
use super::piece;
use crate::model::Model;

/// `here` is the colour of the current state.
pub(crate) fn track(model: &Model, states: &[(&str, Stop)], here: Ink) -> Line<'static> {
    let mut line = Line::from(" ");
    for (at, (word, stop)) in states.iter().enumerate() {
        let is_travelled = at > 0 && states[at - 1].1 == Stop::Done;
        line.extend(
            (at > 0).then(|| piece(model, Ink::Muted, if is_travelled { " ━ " } else { " ─ " })),
        );
        line.push_span(match stop {
            Stop::Here => piece(model, here, format!("[{word}]")),
            Stop::Done => piece(model, Ink::Text, *word),
            Stop::ToCome | Stop::LeftOut => piece(model, Ink::Muted, *word),
        });
    }
    line
}

/// The phases of a role change, and the time that the current one has left.
pub(crate) fn phases(model: &Model, view: &ClusterView) -> Line<'static> {
    if view.finding(Code::NoPlane).is_some() {
        return piece(model, Ink::Bad, " ✗ control plane ╌╌ no failover").into();
    }
    let mut stations = phases::stations(view);
    // A short phase shows only while it lasts, in place of its neighbour.
    for (short, usual) in [
        (Phase::Claiming, Phase::Promoting),
        (Phase::Routing, Phase::Verifying),
        (Phase::Stabilising, Phase::Verifying),
    ] {
        stations
            .retain(|(phase, _)| *phase != if view.phase.phase == short { usual } else { short });
    }
    // During an outage, "steady" would be read as the state of the cluster.
    let word = |phase| match phase {
        Phase::Steady
            if view.phase.phase == phase && view.problems().any(|one| one.stops_writes()) =>
        {
            "no failover"
        }
        _ => phases::word(phase),
    };
    let stations = Vec::from_iter(stations.into_iter().map(|(phase, stop)| (word(phase), stop)));
    let mut line = track(
        model,
        &stations,
        if view.phase.phase == Phase::Steady { Ink::Strong } else { Ink::Warn },
    );
    // A timer would go on while the view is stale.
    let left = view.phase.deadline.filter(|_| !model.is_old());
    // The limits of a long plan say nothing about its end.
    let left = left.filter(|_| {
        !view.run.as_ref().is_some_and(|run| run.outcome.is_none() && run.body.is_long())
    });
    let left = left.map(|left| {
        format!("  {} left", number::left(Span(left.0.saturating_sub(model.since().0))))
    });
    let note = view.automation_off.as_ref().map(|_| "  on hold".into()).or(left);
    line.extend(note.map(|note| piece(model, Ink::Warn, note)));
    line
}

/// The health states of a node, and its last transition.
pub(crate) fn of_node(model: &Model, view: &ClusterView, node: &NodeView) -> Panel<'static> {
    use quorate_model::state::Verdict::{Degraded, Failed, Healthy, Suspect, Unknown};
    let stop = |state: Verdict| {
        (state.word(), if state == node.verdict { Stop::Here } else { Stop::ToCome })
    };
    let states = [Unknown, Healthy, Degraded, Suspect, Failed].map(stop);
    let panel = Panel::lines(
        "states",
        "NODE STATE",
        vec![track(model, &states, model.glyphs.verdict(node.verdict).1)],
    );
    let mut records = view.records.iter().rev().map(|chained| &chained.record);
    let last = records
        .find(|one| one.kind() == RecordKind::Verdict && one.data["node"] == node.node.as_str());
    match last.filter(|one| one.data["to"] == node.verdict.word()) {
        Some(last) if let Some(from) = last.data["from"].as_str() => panel.fact(
            Ink::Muted,
            format!("{from} → {} at {}", node.verdict.word(), model.clock(last.wall)),
        ),
        _ => panel,
    }
}
