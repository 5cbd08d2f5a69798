//! The replication topology: a tree from the primary through each region to its other nodes.

use std::collections::BTreeMap;

use ratatui::text::Line;

use super::super::model::Model;
use super::page::Panel;
use super::piece;
use crate::model::text::counted;
use crate::model::topology::Role;
use crate::model::view::{ClusterView, NodeView, Verdict};
use crate::presentation::{Ink, nodes};

/// In a larger cluster, each region shows only counts.
const NAMED_MAX: usize = 12;

fn region(node: &NodeView) -> &str {
    node.place.split('/').next().unwrap_or_default()
}

pub(crate) fn panel(model: &Model, view: &ClusterView) -> Panel<'static> {
    let (primary, others): (Vec<_>, Vec<_>) =
        view.nodes.iter().partition(|n| view.primary.as_ref() == Some(&n.node));
    let mut regions: BTreeMap<&str, Vec<&NodeView>> = BTreeMap::new();
    for node in others {
        regions.entry(region(node)).or_default().push(node);
    }
    let mut lines = vec![Line::from(match primary.first() {
        Some(node) => vec![
            piece(
                model,
                Ink::Strong,
                format!(" {} {}", model.glyphs.role(Role::Primary), node.node),
            ),
            piece(model, Ink::Muted, format!("  {}", region(node))),
        ],
        None if view.nodes.iter().any(|node| node.share.is_some()) => {
            vec![piece(model, Ink::Muted, " traffic is shared")]
        }
        None => vec![piece(model, Ink::Bad, " no primary")],
    })];
    let branch = |last| if last { "└─" } else { "├─" };
    for (i, (name, members)) in regions.iter().enumerate() {
        let last = i + 1 == regions.len();
        let mut head = Line::from(piece(model, Ink::Muted, format!(" {} {name}", branch(last))));
        if view.nodes.len() > NAMED_MAX {
            let healthy = members.iter().filter(|n| n.verdict == Verdict::Healthy).count();
            let ink = if healthy == members.len() { Ink::Text } else { Ink::Warn };
            let count = format!("  {}, {healthy} healthy", counted(members.len(), "node"));
            head.push_span(piece(model, ink, count));
            lines.push(head);
            continue;
        }
        lines.push(head);
        for (j, node) in members.iter().enumerate() {
            let trunk = if last { " " } else { "│" };
            let (ink, link) = link(model, view, node);
            lines.push(Line::from(vec![
                piece(model, Ink::Muted, format!(" {trunk}  {} ", branch(j + 1 == members.len()))),
                piece(model, Ink::Text, format!("{} {}", model.glyphs.role(node.role), node.node)),
                piece(model, ink, format!("  {link}")),
            ]));
        }
    }
    Panel::lines("topology", "REPLICATION TOPOLOGY", lines).least(4)
}

/// How the node is connected to the primary.
fn link(model: &Model, view: &ClusterView, node: &NodeView) -> (Ink, String) {
    let Some(report) = nodes::current(node, model.since()) else {
        return (Ink::Bad, "unreachable".into());
    };
    match &report.resource.receiving_from {
        _ if node.role != Role::Secondary => (Ink::Muted, nodes::role(view, node).into()),
        None => (Ink::Warn, "not streaming".into()),
        Some(upstream) if view.primary.as_ref() != Some(upstream) => {
            (Ink::Warn, format!("from {upstream}"))
        }
        Some(_) => {
            (Ink::Good, nodes::sync_state(view, node, model.since()).unwrap_or("streaming").into())
        }
    }
}
