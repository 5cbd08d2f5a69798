//! The node table. A narrow terminal drops whole columns, least useful first.

use quorate_model::Span;
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::supervised::Tool;
use quorate_model::topology::Role;
use quorate_model::view::{ClusterView, NodeView};
use quorate_presentation::votes::{SEEN_WITHIN, votes};
use quorate_presentation::{Ink, nodes, number};
use ratatui::text::Line;
use unicode_width::UnicodeWidthStr as _;

use super::page::{Panel, left, right};
use super::{ROOMY_ROWS, parts, piece};
use crate::model::Model;

/// The columns after the node's name, in display order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Column {
    Address,
    Role,
    State,
    Redis,
    Timeline,
    Lsn,
    Sync,
    Lag,
    Replay,
    Trend,
    Seen,
    Vote,
    Sessions,
}

/// The columns, most useful first.
const BY_USE: [Column; 13] = {
    use Column::*;
    [Role, State, Redis, Lag, Seen, Sync, Timeline, Lsn, Address, Vote, Replay, Trend, Sessions]
};
/// The width that long names leave for the first columns of `BY_USE`.
const RESERVED: usize = 52;
/// The role symbol and the spaces around it.
const MARGIN: usize = 3;

impl Column {
    /// Whether the column means anything in this cluster.
    fn applies(self, view: &ClusterView) -> bool {
        let (tool, database) =
            (view.supervisor.as_ref().map(|by| by.tool), view.engine.capabilities());
        match self {
            Column::Redis => database.has_companion,
            Column::Sync => database.durable_writes && tool != Some(Tool::Etcd),
            Column::Replay => database.durable_writes && tool.is_none(),
            Column::Trend | Column::Vote | Column::Sessions => tool.is_none(),
            _ => true,
        }
    }

    /// The heading, the width, and whether the cells are right-aligned.
    fn layout(self, view: &ClusterView) -> (&'static str, usize, bool) {
        let titles = nodes::position_titles(view);
        match self {
            Column::Address => {
                let longest = view.nodes.iter().map(|n| n.address.width()).max();
                ("ADDRESS", longest.unwrap_or(0).clamp(7, 24), false)
            }
            Column::Role => ("ROLE", if view.supervisor.is_some() { 14 } else { 10 }, false),
            Column::Redis => ("REDIS", 10, false),
            Column::State => ("STATE", 12, false),
            Column::Timeline => (titles.0, titles.0.len().max(3), true),
            Column::Lsn => {
                let own = |n: &NodeView| {
                    n.report
                        .as_ref()
                        .map(|r| r.resource.position)
                        .or_else(|| n.server.as_ref()?.position)
                };
                let longest =
                    view.nodes.iter().filter_map(own).map(|at| nodes::offset(view, at).len()).max();
                (titles.1, longest.unwrap_or(0).max(11), true)
            }
            Column::Sync => ("SYNC", 6, false),
            Column::Lag => ("LAG", 8, true),
            Column::Replay => ("REPLAY", 8, true),
            Column::Trend => ("TREND", 10, false),
            Column::Seen => ("SEEN", 6, true),
            Column::Vote => ("VOTE", 8, false),
            Column::Sessions => ("SESSIONS", 8, true),
        }
    }
}

/// A column with its heading, width and alignment.
type Placed = (Column, (&'static str, usize, bool));

fn columns(view: &ClusterView, mut width: usize) -> Vec<Placed> {
    let mut wanted = BY_USE.to_vec();
    // A flush lag of zero alone would mislead while an unhealthy standby has unreplayed WAL.
    let unreplayed = |n: &NodeView| {
        n.verdict != Verdict::Healthy && n.replay_lag_bytes > n.lag_bytes.or(Some(u64::MAX))
    };
    if view.nodes.iter().any(unreplayed) {
        wanted.retain(|column| *column != Column::Replay);
        wanted.insert(5, Column::Replay);
    }
    wanted.retain(|column| column.applies(view));
    let fits =
        |(_, (_, cells, _)): &Placed| width.checked_sub(cells + 1).map(|w| width = w).is_some();
    let mut placed: Vec<Placed> =
        wanted.into_iter().map(|column| (column, column.layout(view))).take_while(fits).collect();
    placed.sort();
    placed
}

fn name_width(view: &ClusterView, width: usize) -> usize {
    let longest = view.nodes.iter().map(|n| n.node.as_str().width()).max().unwrap_or(0);
    longest.clamp(8, width.saturating_sub(RESERVED).max(width / 4).clamp(8, 60))
}

fn aligned(text: &str, (_, cells, to_right): (&str, usize, bool)) -> String {
    format!(" {}", if to_right { right(text, cells) } else { left(text, cells) })
}

/// The default selection: a failed node, else a degraded node, else the primary.
pub(crate) fn default_node(view: &ClusterView) -> Option<usize> {
    let with = |verdict| view.nodes.iter().position(|n| n.verdict == verdict);
    let primary = || view.nodes.iter().position(|n| Some(&n.node) == view.primary.as_ref());
    with(Verdict::Failed).or_else(|| with(Verdict::Degraded)).or_else(primary).or(Some(0))
}

pub(crate) fn panel<'a>(model: &'a Model, view: &'a ClusterView, width: usize) -> Panel<'a> {
    let name = name_width(view, width);
    let columns = columns(view, width.saturating_sub(MARGIN + name));
    let heads: String = columns.iter().map(|(_, layout)| aligned(layout.0, *layout)).collect();
    let head = format!("{}{}{heads}", " ".repeat(MARGIN), left("NODE", name));
    let rows = &view.nodes;
    Panel::table(
        "nodes",
        "NODES",
        rows.len(),
        move |i| rows[i].node.as_str().to_owned(),
        move |key| rows.iter().position(|n| n.node.as_str() == key),
        move |i| row(model, view, &rows[i], name, &columns),
    )
    .head(Line::from(piece(model, Ink::Muted, head)))
    .first(default_node(view))
    .least(rows.len().min(9) + 1)
    // On a short terminal, leave a row for the events.
    .before(rows.len().min(if model.size.1 < ROOMY_ROWS { 4 } else { 5 }) + 1)
}

/// Puts the cluster's state and its quorum beside a panel's title.
pub(crate) fn with_state<'a>(panel: Panel<'a>, model: &Model, view: &ClusterView) -> Panel<'a> {
    let (ink, quorum) = quorum(model, view);
    let state = if model.is_old() { ClusterState::Unknown } else { view.state };
    let (mark, state_ink) = quorate_presentation::headline::state(state);
    let state = format!("{} {}", model.glyphs.mark(mark), state.word());
    panel.fact(state_ink, state).fact(Ink::Muted, " · ").fact(ink, quorum)
}

pub(crate) fn quorum(model: &Model, view: &ClusterView) -> (Ink, String) {
    let (have, word) = votes(view, model.since());
    let dots: String = (0..view.voters).map(|i| model.glyphs.vote(i < have)).collect();
    let ink = if have >= view.quorum { Ink::Text } else { Ink::Bad };
    if view.is_only_queried() {
        return (ink, format!("{have} of {} {word} answer", view.voters));
    }
    (ink, format!("quorum {dots} {have} of {} {word}, {} needed", view.voters, view.quorum))
}

fn row(
    model: &Model,
    view: &ClusterView,
    node: &NodeView,
    name: usize,
    columns: &[Placed],
) -> Line<'static> {
    let silent = node.heartbeat_age.is_none_or(|age| age >= SEEN_WITHIN);
    let gone = silent || node.verdict == Verdict::Failed;
    let glyph = if gone { " " } else { model.glyphs.role(node.role) };
    let ink = if view.primary.as_ref() == Some(&node.node) { Ink::Strong } else { Ink::Text };
    let mut pieces = vec![
        piece(model, Ink::Text, format!(" {glyph} ")),
        piece(model, ink, left(node.node.as_str(), name)),
    ];
    pieces.extend(columns.iter().map(|(column, layout)| {
        let (ink, text) = cell(model, view, node, *column, layout.1);
        piece(model, ink, aligned(&text, *layout))
    }));
    Line::from(pieces)
}

fn cell(
    model: &Model,
    view: &ClusterView,
    node: &NodeView,
    column: Column,
    cells: usize,
) -> (Ink, String) {
    let since = model.since();
    let follows = node.role == Role::Secondary && nodes::role(view, node) != "primary";
    let muted = |text: Option<String>| (Ink::Muted, text.unwrap_or_default());
    match column {
        Column::Address => (Ink::Muted, node.address.clone()),
        Column::Role => (Ink::Text, nodes::role(view, node).into()),
        Column::State => {
            let (mark, ink) = model.glyphs.verdict(node.verdict);
            let (mark, ink) = if nodes::awaits_quorum(view, node, since) {
                model.glyphs.verdict(Verdict::Degraded)
            } else {
                (mark, ink)
            };
            (ink, format!("{mark} {}", nodes::state_in(view, node, since)))
        }
        Column::Timeline => muted(nodes::position(node, since).map(|p| p.timeline.to_string())),
        Column::Lsn => muted(nodes::position(node, since).map(|p| nodes::offset(view, p))),
        Column::Redis => (Ink::Text, nodes::redis(node, since).unwrap_or("unknown").into()),
        Column::Sync => match nodes::sync_state(view, node, since).unwrap_or_default() {
            "potential" => (Ink::Text, "spare".into()),
            state => (Ink::Text, state.into()),
        },
        Column::Lag | Column::Replay | Column::Trend if !follows => muted(None),
        // Without a primary there is no lag; "unknown" would seem to contradict a proved zero loss.
        Column::Lag | Column::Replay
            if view.primary.is_none() && view.supervisor.iter().all(|by| by.slots.is_none()) =>
        {
            (Ink::Muted, "–".into())
        }
        Column::Lag => match node.lag_bytes {
            None => nodes::lag(view, node)
                .map_or((Ink::Unknown, "unknown".into()), |lag| (Ink::Text, lag)),
            Some(lag) if lag > view.rpo_bytes => (Ink::Bad, format!("{}!", number::bytes(lag))),
            Some(lag) => (Ink::Text, parts::lag(lag, view.rpo_bytes)),
        },
        Column::Replay => match nodes::current(node, since).and(node.replay_lag_bytes) {
            None => (Ink::Unknown, "unknown".into()),
            Some(lag) if lag > view.rpo_bytes => (Ink::Bad, format!("{}!", number::bytes(lag))),
            Some(lag) => (Ink::Text, parts::lag(lag, u64::MAX)),
        },
        Column::Trend => {
            let ink = if node.lag_bytes > Some(view.rpo_bytes) { Ink::Bad } else { Ink::Muted };
            (ink, parts::sparkline(model, &node.lag_history, view.rpo_bytes, cells))
        }
        Column::Seen => match node.heartbeat_age.map(|age| age + since) {
            None => (Ink::Unknown, "never".into()),
            Some(age) if age >= SEEN_WITHIN => (Ink::Bad, format!("{}!", number::age(age))),
            Some(age) => (Ink::Text, number::age(age)),
        },
        Column::Vote => vote(model, view, node),
        Column::Sessions => {
            muted(nodes::current(node, since).map(|r| r.resource.sessions.to_string()))
        }
    }
}

/// The epoch for which the node grants the lease. While a newer epoch is being claimed, grants for
/// older epochs get no check mark.
fn vote(model: &Model, view: &ClusterView, node: &NodeView) -> (Ink, String) {
    let Some(report) = nodes::current(node, model.since()) else {
        return (Ink::Unknown, "?".into());
    };
    let claimed = view.run.as_ref().filter(|r| r.outcome.is_none()).map(|r| r.body.epoch.next());
    match &report.vote {
        vote if vote.voters == 0 => (Ink::Muted, "none".into()),
        vote if !vote.votes => (Ink::Warn, "no vote".into()),
        vote if vote.released || vote.lease_left == Span::ZERO => (Ink::Text, "no lease".into()),
        vote if Some(vote.epoch) < claimed => (Ink::Muted, format!("  e{}", vote.epoch)),
        vote => {
            let (mark, ink) = model.glyphs.held(true);
            (ink, format!("{mark} e{}", vote.epoch))
        }
    }
}
