//! The war room's map: a box for each region with its nodes, the quorum, and the planned change.

use ratatui::text::Line;
use unicode_width::UnicodeWidthStr as _;

use super::super::model::Model;
use super::glyph::Border;
use super::page::{fit, left};
use super::piece;
use crate::model::plan::Plan;
use crate::model::text::counted;
use crate::model::view::{ClusterView, NodeView, Verdict};
use crate::presentation::headline::Mark;
use crate::presentation::{Ink, next_step, nodes};

/// The cells between two boxes, and the narrowest and widest box.
const GAP: usize = 5;
const BOX_WIDTH: (usize, usize) = (22, 46);

/// The map in at most `height` lines, which have to be at least four.
pub(crate) fn lines(
    model: &Model,
    view: &ClusterView,
    width: usize,
    height: usize,
) -> Vec<Line<'static>> {
    let plan = view
        .run
        .as_ref()
        .filter(|run| run.outcome.is_none())
        .map(|run| &run.body)
        .or(view.plan.as_ref());
    let mut regions: Vec<(&str, Vec<&NodeView>)> = vec![];
    let mut members: Vec<&NodeView> = view.nodes.iter().collect();
    // The two ends of the change come first, so that they are always shown, side by side.
    members.sort_by_key(|node| {
        (
            plan.and_then(Plan::demoted) != Some(&node.node),
            !is_target(plan, node),
            node.verdict == Verdict::Healthy,
        )
    });
    for node in members {
        match regions.iter_mut().find(|(name, _)| *name == node.region()) {
            Some((_, nodes)) => nodes.push(node),
            None => regions.push((node.region(), vec![node])),
        }
    }
    let shown = regions.len().min((width + GAP - 2) / (BOX_WIDTH.0 + GAP)).max(1);
    let (hidden, cells) =
        (regions.len().saturating_sub(shown), ((width + GAP - 2) / shown - GAP).min(BOX_WIDTH.1));
    regions.truncate(shown);
    let tallest = regions.iter().map(|(_, nodes)| nodes.len()).max().unwrap_or(1);
    let (rows, spacing) = (tallest.min(height - 3), if 2 * tallest + 4 <= height { 2 } else { 1 });
    let inside = rows * spacing + spacing - 1;
    let frame = model.glyphs.frame(Border::Light);
    let margin = " ".repeat((width + GAP).saturating_sub(shown * (cells + GAP)) / 2);
    let mut lines = vec![Line::from(piece(model, Ink::Text, margin.clone())); inside + 2];
    for (at, (name, members)) in regions.iter().enumerate() {
        let failed = members.iter().all(|node| node.verdict == Verdict::Failed);
        let edge = |text: String| piece(model, if failed { Ink::Bad } else { Ink::Muted }, text);
        // A box of one row has no space for "and 2 more".
        let count = if rows == 1 && members.len() > 1 {
            format!(", 1 of {}", members.len())
        } else {
            String::new()
        };
        let title = format!(
            "{} {}{count} ",
            frame.across,
            fit(name, cells.saturating_sub(6 + count.len()))
        );
        let top = frame.across.repeat((cells - 2).saturating_sub(title.width()));
        lines[0].push_span(edge(format!("{}{title}{top}{}", frame.corners[0], frame.corners[1])));
        lines[inside + 1].push_span(edge(format!(
            "{}{}{}",
            frame.corners[2],
            frame.across.repeat(cells - 2),
            frame.corners[3]
        )));
        for (row, line) in lines[1..=inside].iter_mut().enumerate() {
            let index =
                ((row + 1) % spacing == 0).then_some(row / spacing).filter(|index| *index < rows);
            let (ink, text) = match index.and_then(|index| Some((index, members.get(index)?))) {
                Some((index, _)) if index + 1 == rows && members.len() > rows && rows > 1 => {
                    (Ink::Muted, format!("  and {} more", members.len() - index))
                }
                Some((_, node)) => node_label(model, view, plan, node),
                None => (Ink::Text, String::new()),
            };
            // Without space, NEXT PRIMARY becomes NEXT.
            let text =
                if text.width() > cells - 3 { text.replace("NEXT PRIMARY", "NEXT") } else { text };
            line.extend([
                edge(frame.down.into()),
                piece(model, ink, format!(" {}", left(&text, cells - 3))),
                edge(frame.down.into()),
            ]);
        }
        let crosses = at == 0 && regions.get(1).is_some_and(|(_, next)| is_target(plan, next[0]));
        for (row, line) in lines.iter_mut().enumerate().filter(|_| at + 1 < shown) {
            let arrow = format!(
                " {}{} ",
                model.glyphs.full().repeat(GAP - 3),
                model.glyphs.mark(Mark::Yours)
            );
            line.push_span(piece(
                model,
                Ink::Warn,
                if crosses && row == spacing { arrow } else { " ".repeat(GAP) },
            ));
        }
    }
    let (ink, quorum) = super::node_table::quorum(model, view);
    let mut last = Line::from(piece(model, ink, format!("{margin}{quorum}")));
    last.extend(plan.map(|plan| piece(model, Ink::Warn, format!("   {}", next_step::title(plan)))));
    last.extend(
        (hidden > 0).then(|| {
            piece(model, Ink::Muted, format!("   {} not shown", counted(hidden, "region")))
        }),
    );
    lines.push(last);
    lines
}

fn is_target(plan: Option<&Plan>, node: &NodeView) -> bool {
    plan.is_some_and(|plan| plan.to.node == node.node)
}

fn node_label(
    model: &Model,
    view: &ClusterView,
    plan: Option<&Plan>,
    node: &NodeView,
) -> (Ink, String) {
    let (mark, ink) = model.glyphs.verdict(node.verdict);
    let (mark, ink, word) = match node.verdict {
        _ if nodes::awaits_quorum(view, node, model.since()) => (mark, Ink::Warn, "WAITING".into()),
        // A standby is degraded while it has no primary.
        Verdict::Healthy | Verdict::Degraded if is_target(plan, node) => {
            (model.glyphs.mark(Mark::Yours), Ink::Warn, "NEXT PRIMARY".into())
        }
        Verdict::Healthy if view.primary.as_ref() == Some(&node.node) => {
            (mark, ink, "PRIMARY".into())
        }
        Verdict::Healthy => (mark, Ink::Text, nodes::role(view, node).into()),
        verdict => (mark, ink, verdict.word().to_uppercase()),
    };
    (ink, format!("{mark} {} {word}", node.node))
}
