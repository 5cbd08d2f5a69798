//! The Why screen: the reason for the current state, the policy's checks on a role change now,
//! every candidate's checks, and recent refusals.

use super::Component;
use crate::console::input::command::Action;
use crate::console::model::Model;
use crate::console::view;
use crate::console::view::page::{Page, Panel};
use crate::console::view::parts;
use crate::model::view::ClusterView;
use crate::presentation::{Ink, Said, headline, outlook};

pub(super) struct WhyScreen;

impl Component for WhyScreen {
    fn name(&self) -> &'static str {
        "why"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Why)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, side) = view::widths_with_one_side_panel(model);
        let mut panels = vec![];
        let list = &view.outlook.constraints;
        let (mut lines, mut marks) = (vec![], vec![]);
        // Failed checks come first.
        let mut order: Vec<_> = list.iter().collect();
        order.sort_by_key(|c| c.passed);
        for check in order {
            marks.push((lines.len(), check.name.to_string()));
            lines.extend(parts::check(model, check, width));
        }
        let passed = list.iter().filter(|c| c.passed).count();
        if !list.is_empty() {
            let needed = lines.len().min(8);
            panels.push(
                Panel::marked("policy", "POLICY CHECKS FOR A ROLE CHANGE NOW", lines, marks)
                    .fact(Ink::Muted, format!("{passed} of {} pass", list.len()))
                    .least(needed),
            );
        }
        // Ineligible candidates come first, because they need the explanation.
        let mut table: Vec<_> = view.outlook.candidates.iter().collect();
        table.sort_by_key(|c| c.eligible);
        panels.push(super::plan::in_this_order(model, &table, width));
        panels.extend(super::cluster::what_if(model, view).map(|p| p.least(2)));
        panels.push(view::states::of_cluster(model, view, width));
        let refused = || view.records.iter().rev().filter(|r| is_refusal(&r.record.kind));
        let count = refused().count();
        let (facts, marks) = parts::facts(model, refused(), false, 20, width);
        panels.push(
            Panel::marked("refusals", "RECENT REFUSALS", facts, marks)
                .first(None)
                .fact(Ink::Muted, format!("{count} · newest first"))
                .least(2),
        );
        let mut page = Page::new(panels);

        page.keys = vec![Action::NextPanel, Action::ReadAll, Action::Audit, Action::Back];
        page.foot = super::cluster::view_age(model, view);
        page.detail = vec![
            outlook::answer(&view.outlook.answer),
            outlook::at_length(&view.outlook, view.made),
        ];
        if let Some(width) = side {
            let mut lines = vec![];
            for node in &view.nodes {
                let name = Said::new().say(Ink::Strong, node.node.as_str());
                lines.extend(parts::said(model, &name, 1, width));
                for sentence in super::node::in_words(view, node).into_iter().take(2) {
                    lines.extend(parts::said(model, &sentence, 3, width));
                }
            }
            page.side = vec![Panel::lines("nodes", "NODES", lines).least(8)];
        }
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let mut lines = crate::presentation::answers::lines(view, model.since());
        let answer = outlook::answer(&view.outlook.answer);
        if !answer.is_empty() {
            lines.insert(0, headline::Line::quiet("why", answer));
        }
        lines
    }
}

fn is_refusal(kind: &str) -> bool {
    kind == "refusal"
}
