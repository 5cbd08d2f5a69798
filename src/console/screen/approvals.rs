//! The Approvals screen: the pending plan as an approver needs to see it, and open reviews.

use ratatui::text::Line;

use super::plan::PlanScreen;
use super::{Component, Selection};
use crate::console::event::Command;
use crate::console::input::command::Action;
use crate::console::input::menu::Menu;
use crate::console::model::{Model, Screen};
use crate::console::view;
use crate::console::view::page::{Page, Panel};
use crate::console::view::parts;
use crate::model::approval::RequestView;
use crate::model::text::counted;
use crate::model::view::ClusterView;
use crate::presentation::headline::Mark;
use crate::presentation::next_step::NextStep;
use crate::presentation::{Ink, Said, approval, headline, number};

pub(super) struct ApprovalsScreen;

impl Component for ApprovalsScreen {
    fn name(&self) -> &'static str {
        "approvals"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Approvals)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, side) = view::widths(model);
        let approvals = &view.approvals;
        let mut page = Page::new(vec![]);
        if !approvals.reviews.is_empty() {
            let lines = paragraphs(model, approvals.reviews.iter().map(approval::review), width);
            let panel = Panel::lines("reviews", "BREAK-GLASS REVIEWS", lines).ink(Ink::Bad);
            page.panels.push(panel.fact(Ink::Muted, "the menu closes the first").least(3));
        }
        page.panels.extend(mismatch(model, view, width));
        let commands = approvals.commands.iter().filter(|command| command.request.is_some());
        let lines = paragraphs(
            model,
            commands
                .map(|one| Said::text(format!("{}: {}", one.invocation.line(), one.progress()))),
            width,
        );
        if !lines.is_empty() {
            page.panels.push(
                Panel::lines("commands", "COMMANDS", lines)
                    .fact(Ink::Muted, "decide on the Runbook screen")
                    .least(2),
            );
        }
        match approvals.request.as_ref().zip(view.plan.as_ref()) {
            Some((request, plan)) => {
                let rows =
                    approval::card(request, plan, view.outlook.rehearsed.as_ref(), view.made);
                // The summary already shows the expiry countdown.
                let rows = rows.iter().filter(|(label, _)| *label != "expires");
                let row = |(label, sentence): &(&str, Said)| {
                    parts::labelled(model, label, Ink::Muted, sentence, 12, width)
                };
                let card: Vec<_> = rows.flat_map(row).collect();
                let (least, workflow) = (card.len(), request.workflow.clone().unwrap_or_default());
                let title = format!("PLAN {}", plan.digest().short());
                page.panels.push(
                    Panel::lines("request", title, card).fact(Ink::Muted, workflow).least(least),
                );
                let changes = paragraphs(model, approval::changes(request), width);
                page.panels.push(Panel::lines("changes", "SINCE THE REQUEST", changes).least(3));
                page.panels.push(approvers(model, request, width));

                if let Some(side) = side {
                    let impact = paragraphs(model, plan.blast_radius.iter().map(Said::text), side);
                    page.side.push(Panel::lines("impact", "CLIENT IMPACT", impact).least(4));
                    let rollback = paragraphs(model, [Said::text(&plan.way_back)], side);
                    page.side.push(Panel::lines("rollback", "ROLLBACK", rollback).least(3));
                }
            }
            None if has_command(view) => {}
            None => {
                let text = match approvals.configured {
                    true => "A plan appears here as soon as an operator or the policy requests it.",
                    false => {
                        "No approval workflow is configured (rbac.yaml), so plans need no approval."
                    }
                };
                page.panels.push(
                    Panel::lines(
                        "request",
                        "NO REQUEST",
                        paragraphs(model, [Said::text(text)], width),
                    )
                    .least(2),
                );
            }
        }
        let past = approvals.history.iter().rev().flat_map(|past| {
            parts::dated(
                model,
                past.ended.at,
                &Said::text(format!("{past} ({})", past.summary)),
                width,
            )
        });
        if !approvals.history.is_empty() {
            page.panels.push(Panel::lines("history", "RECENT REQUESTS", past.collect()));
        }
        page.keys =
            vec![Action::Plan, Action::Runbook, Action::NextPanel, Action::ReadAll, Action::Back];
        page.foot = super::cluster::view_age(model, view);
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let cluster = super::runbook::cluster_line(view);
        let Some((request, plan)) = view.approvals.request.as_ref().zip(view.plan.as_ref()) else {
            let first = match view.approvals.reviews.len() {
                0 if has_command(view) => {
                    headline::Line::quiet("approvals", Said::text("A command is requested"))
                }
                0 => headline::Line::quiet("approvals", Said::text("No plan is pending")),
                open => {
                    let text = format!("{} open", counted(open, "break-glass review"));
                    headline::Line::badge(Mark::Yours, Ink::Bad, "REVIEW", Said::text(text))
                }
            };
            return vec![first, cluster];
        };
        let what = match &plan.maintenance {
            Some(wanted) => Said::new().say(Ink::Strong, wanted.to_string()),
            None => Said::text(format!("{} ", plan.kind.word()))
                .say(Ink::Strong, plan.nodes(model.glyphs.to())),
        };
        let what = what.and(0, ": ", approval::progress(request));
        let first = match request.missing() {
            0 => headline::Line::badge(Mark::Holds, Ink::Good, "READY", what),
            _ => headline::Line::badge(Mark::Yours, Ink::Warn, "APPROVAL", what),
        };
        let left = number::left((view.made + model.since()).until(request.expires));
        let expires = headline::Line::quiet(
            "expires",
            Said::text(format!("in {left}, unless it is executed")),
        );
        [first].into_iter().chain(view::zones::next(model)).chain([expires, cluster]).collect()
    }

    fn next_step(&self, model: &Model, view: &ClusterView) -> Option<NextStep> {
        PlanScreen.next_step(model, view)
    }

    fn menu(&self, model: &Model, view: &ClusterView, selection: Selection<'_>) -> Option<Menu> {
        PlanScreen.menu(model, view, selection)
    }

    fn open(&self, model: &mut Model, selection: Selection<'_>) -> Option<Vec<Command>> {
        PlanScreen.open(model, selection)
    }

    fn back(&self, model: &mut Model) -> Screen {
        if model.before == Screen::Runbook { Screen::Runbook } else { Screen::Cluster }
    }
}

fn paragraphs(
    model: &Model,
    all: impl IntoIterator<Item = Said>,
    width: usize,
) -> Vec<Line<'static>> {
    all.into_iter().flat_map(|sentence| parts::said(model, &sentence, 1, width)).collect()
}

fn has_command(view: &ClusterView) -> bool {
    view.approvals.commands.iter().any(|command| command.request.is_some())
}

fn approvers(model: &Model, request: &RequestView, width: usize) -> Panel<'static> {
    let mut lines = vec![];
    for given in &request.approvals {
        let sentence = Said::new()
            .say(Ink::Good, format!("{} approved: ", given.by))
            .say(Ink::Text, &given.text);
        lines.extend(parts::dated(model, given.at, &sentence, width));
    }
    let rest = match request.missing() {
        _ if request.required == 0 => Some("This plan needs no approval.".to_owned()),
        0 => None,
        _ => Some(format!("May approve: {}", request.eligible.join(", "))),
    };
    lines.extend(paragraphs(model, rest.map(Said::text), width));
    let fact = format!("{} of {}", request.approvals.len(), request.required);
    Panel::lines("approvers", "APPROVERS", lines).fact(Ink::Muted, fact).least(2)
}

/// The warning that some agents enforce other workflows.
pub(crate) fn mismatch(model: &Model, view: &ClusterView, width: usize) -> Option<Panel<'static>> {
    let lines = parts::said(model, &approval::mismatch(&view.approvals)?, 1, width);
    Some(Panel::lines("mismatch", "WARNING", lines).ink(Ink::Warn))
}
