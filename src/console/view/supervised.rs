//! The panels of a cluster that another tool runs. They replace those about leases and votes.

use quorate_model::supervised::SupervisorView;
use quorate_model::view::{ClusterView, NodeView};
use quorate_presentation::{Ink, Sentence, nodes};

use super::page::{Page, Panel};
use super::parts;
use crate::model::Model;

fn facts<'a>(
    model: &Model,
    (id, title): (&'static str, String),
    rows: &[(String, String)],
    width: usize,
) -> Panel<'a> {
    let row = |(name, value): &(String, String)| {
        parts::labelled(model, name, Ink::Muted, &Sentence::text(value.clone()), 19, width)
    };
    let lines: Vec<_> = rows.iter().flat_map(row).collect();
    let least = lines.len().min(if rows.iter().any(|(name, _)| name == "slots") { 4 } else { 3 });
    Panel::lines(id, title, lines).least(least)
}

/// The tool's version and settings.
pub(crate) fn tool<'a>(
    model: &Model,
    view: &ClusterView,
    supervisor: &SupervisorView,
    width: usize,
) -> Panel<'a> {
    let tool = supervisor.tool;
    let title = match view.is_only_queried() {
        true => "OBSERVED THROUGH SQL".into(),
        false => format!("RUN BY {}", tool.name().to_uppercase()),
    };
    facts(model, ("move", title), &supervisor.facts, width)
        .fact(Ink::Muted, format!("{} {}", tool.epoch(), view.epoch))
}

/// The Node screen.
pub(crate) fn node_page<'a>(
    model: &'a Model,
    view: &'a ClusterView,
    node: &'a NodeView,
) -> Page<'a> {
    let (width, _) = super::widths(model);
    let unknown = || "unknown".to_owned();
    let position = nodes::position(node, model.since());
    let rows = [
        ("address", node.address.clone()),
        ("role", nodes::role(view, node).to_owned()),
        ("state", nodes::state(node, model.since()).to_owned()),
        (
            nodes::position_titles(view).1,
            position.map_or_else(unknown, |at| nodes::offset(view, at)),
        ),
        ("lag", nodes::lag(view, node).unwrap_or_else(|| "-".into())),
    ];
    let rows = rows.map(|(name, value)| (name.to_lowercase(), value));
    let mut panels = vec![facts(model, ("detail", node.node.to_string()), &rows, width)];
    if let Some(candidate) =
        view.outlook.candidates.iter().find(|candidate| candidate.node == node.node)
    {
        panels.push(
            Panel::lines(
                "why",
                "AS A SWITCHOVER TARGET",
                parts::checks(model, &candidate.checks, width),
            )
            .least(3),
        );
    }
    if !node.why.is_empty() {
        panels.insert(
            0,
            Panel::lines(
                "problem",
                "PROBLEM",
                parts::reported(model, &Sentence::from_text(&node.why, Ink::Warn), 1, width),
            )
            .least(2),
        );
    }
    let mut page = Page::new(panels);
    page.foot = super::parts::view_age(model, view);
    page
}
