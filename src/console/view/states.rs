//! The state machines as diagrams: the phases of a role change, a node's health and the cluster's
//! state. Each is a track of states with the current one in brackets.

use ratatui::text::Line;
use unicode_width::UnicodeWidthStr as _;

use super::super::model::Model;
use super::page::Panel;
use super::{parts, piece};
use crate::model::NodeId;
use crate::model::view::{ClusterState, ClusterView, NodeView, Verdict};
use crate::presentation::phases::Stop;
use crate::presentation::{Ink, Said, headline};

/// Two lines: the track, and the names below it. `here` is the colour of the current state, and
/// `travelled(i)` tells whether to highlight the track from state `i` to the next.
pub(crate) fn track(
    model: &Model,
    states: &[(&'static str, Stop)],
    here: Ink,
    travelled: impl Fn(usize) -> Option<Ink>,
) -> Vec<Line<'static>> {
    let is_first = states.first().is_some_and(|(_, stop)| *stop == Stop::Here);
    let mut track = vec![piece(model, Ink::Text, if is_first { "   " } else { "  " })];
    let mut words = vec![piece(model, Ink::Text, " ")];
    for (i, (word, stop)) in states.iter().enumerate() {
        let (open, close) = if *stop == Stop::Here { (" [", "]") } else { (" ", "") };
        let (ink, name_ink) = match stop {
            Stop::Here => (here, Ink::Strong),
            Stop::Done => (travelled(i).unwrap_or(here), Ink::Muted),
            Stop::ToCome | Stop::LeftOut => (Ink::Muted, Ink::Muted),
        };
        words.push(piece(model, Ink::Strong, open));
        words.push(piece(model, name_ink, *word));
        words.push(piece(model, Ink::Strong, close));
        track.push(piece(model, ink, model.glyphs.stop(*stop)));
        if let Some((_, next)) = states.get(i + 1) {
            let brackets = close.len() + usize::from(*next == Stop::Here);
            let (line, ink) = travelled(i)
                .map_or((model.glyphs.rest(), Ink::Muted), |ink| (model.glyphs.full(), ink));
            track.push(piece(model, ink, line.repeat(word.width() + brackets)));
        }
    }

    vec![Line::from(track), Line::from(words)]
}

/// The health states of a node.
pub(crate) fn of_node(
    model: &Model,
    view: &ClusterView,
    node: &NodeView,
    width: usize,
) -> Panel<'static> {
    use Verdict::{Degraded, Failed, Healthy, Suspect, Unknown};
    let states = [Unknown, Healthy, Degraded, Suspect, Failed].map(Verdict::word);
    let current = (node.verdict.word(), model.glyphs.verdict(node.verdict).1);
    let lines = diagram(model, view, Some(&node.node), &states, current, width);
    Panel::lines("states", "NODE STATE", lines).whole()
}

/// The states of the cluster.
pub(crate) fn of_cluster(model: &Model, view: &ClusterView, width: usize) -> Panel<'static> {
    use ClusterState::{Critical, Degraded, Healthy, Unknown};
    let states = [Unknown, Healthy, Degraded, Critical].map(ClusterState::word);
    let current = (view.state.word(), headline::state(view.state).1);
    Panel::lines("states", "CLUSTER STATE", diagram(model, view, None, &states, current, width))
        .whole()
}

/// The track and the last transition of `node`, or of the cluster if that is `None`.
fn diagram(
    model: &Model,
    view: &ClusterView,
    node: Option<&NodeId>,
    states: &[&'static str],
    (current, ink): (&str, Ink),
    width: usize,
) -> Vec<Line<'static>> {
    let kind = if node.is_some() { "verdict" } else { "state" };
    let index = |word: &str| states.iter().position(|state| *state == word);
    let mut records = view.records.iter().rev().map(|chained| &chained.record);
    let last = records
        .find(|r| r.kind == kind && r.data["node"].as_str() == node.map(NodeId::as_str))
        .filter(|r| r.data["to"] == current)
        .and_then(|r| Some((index(r.data["from"].as_str()?)?, r.wall)));
    let to = index(current).unwrap_or(0);
    let from = last.map_or(to, |(from, _)| from);
    let stop = |i| match i {
        _ if i == to => Stop::Here,
        _ if i == from => Stop::Done,
        _ => Stop::ToCome,
    };
    let stops: Vec<_> = states.iter().enumerate().map(|(i, word)| (*word, stop(i))).collect();
    let mut lines =
        track(model, &stops, ink, |i| (from.min(to)..from.max(to)).contains(&i).then_some(ink));
    let transition = match last {
        Some((_, at)) => Said::text(format!("{} → {current} at {}", states[from], model.clock(at))),
        None => Said::new().say(Ink::Muted, "no transition among the recent events"),
    };
    lines.extend(parts::said(model, &transition, 1, width));
    lines
}
