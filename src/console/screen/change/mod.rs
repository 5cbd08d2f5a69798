//! The Change screen follows one plan from its request through approval and execution to its outcome.

mod overview;
mod status;
mod steps;

use ratatui::text::Line;

pub(crate) use overview::expected_pause;
use quorate_model::approval::{Ending, PastRequest, RequestView};
use quorate_model::plan::Plan;
use quorate_model::view::{ClusterView, Outcome, RunView};
use quorate_model::{Span, WallTime};
use quorate_presentation::next_step::{self, NextStep};
use quorate_presentation::{Ink, Sentence, approval, headline};

use super::{Component, Done, Selection};
use crate::event::Command;
use crate::input::command::Action;
use crate::input::menu;
use crate::model::{Model, Screen};
use crate::state::dialogs::{Item, Menu, item};
use crate::view::page::{Page, Panel};
use crate::view::{self, chart, list, node_table, parts};

/// For this long after a plan has ended, the screen opens with it.
const SHOWN_FOR: Span = Span::secs(600);

/// The change on the screen. It has a request while it is pending, and a run afterwards.
#[derive(Clone, Copy)]
struct Shown<'a> {
    plan: &'a Plan,
    request: Option<&'a RequestView>,
    run: Option<&'a RunView>,
}

/// The pending plan, or else the last run, unless there is later news. `Screen::Run` prefers the run.
fn shown<'a>(model: &'a Model, view: &'a ClusterView) -> Option<Shown<'a>> {
    let request = view.approvals.request.as_ref();
    let pending = view.plan.as_ref().map(|plan| Shown { plan, request, run: None });
    let run = model.run().map(|run| Shown { plan: &run.body, request: None, run: Some(run) });
    match model.place() {
        Screen::Run => run.or(pending),
        Screen::Approvals if !view.approvals.reviews.is_empty() => pending,
        _ => pending.or(run.filter(|_| dropped(model, view).is_none())),
    }
}

/// The newest request, if it ended without being executed, and no plan has run since.
fn dropped<'a>(model: &Model, view: &'a ClusterView) -> Option<&'a PastRequest> {
    let last = view.approvals.history.last().filter(|last| last.ending != Ending::Executed)?;
    model.run().is_none_or(|run| run.ended.is_some_and(|at| at < last.ended.at)).then_some(last)
}

/// Whether a plan is pending, runs, has just ended, or needs a review.
fn is_at_hand(model: &Model, view: &ClusterView) -> bool {
    let is_recent = |at: WallTime| at.until(view.made) < SHOWN_FOR;
    let approvals = &view.approvals;
    let has_ended = model.run().is_some_and(|run| run.ended.is_some_and(is_recent))
        || approvals.history.last().is_some_and(|last| is_recent(last.ended.at));
    view.plan.is_some()
        || model.awaited(&view.cluster).is_some()
        || model.run().is_some_and(|run| run.outcome.is_none())
        || !approvals.reviews.is_empty()
        || has_ended && view.runbooks.joinable().next().is_none()
}

pub(super) struct ChangeScreen;

impl Component for ChangeScreen {
    fn name(&self) -> &'static str {
        "change"
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (left, side) = view::widths(model);
        let width = list::width(model);
        let shown = shown(model, view);
        let mut page = Page::new(vec![match shown {
            Some(change) => overview::panel(model, view, change, left),
            None => none(model, view, left),
        }]);
        page.panels.extend(other_requests(model, view, width));
        if let Some(change) = shown {
            let outcome = change.run.and_then(|run| run.outcome);
            if outcome.is_some_and(|outcome| outcome != Outcome::Verified) {
                page.panels
                    .extend(view::cards::panel(model, view, width).map(|cards| cards.least(3)));
            }
            page.panels.push(steps::panel(model, change, width));
            page.panels.push(overview::details(model, view, change, width));
            page.detail = vec![Sentence::text(format!("digest {}", change.plan.digest().as_str()))];
            page.detail.extend(change.plan.blast_radius.iter().map(Sentence::text));
        }
        let past = view.approvals.history.iter().rev().filter(|past| {
            view.plan.is_none()
                && shown.and_then(|one| one.run).is_none_or(|run| run.plan != past.plan)
        });
        let past = Vec::from_iter(past.flat_map(|past| {
            parts::dated(
                model,
                past.ended.at,
                &Sentence::text(format!("{past} ({})", past.summary)),
                width,
            )
        }));
        if !past.is_empty() {
            page.panels.push(Panel::lines("history", "RECENT REQUESTS", past).most(3));
        }
        if model.size.1 >= chart::ROWS || shown.is_none() {
            page.panels.extend(chart::panel(model, view, width));
            page.panels
                .push(view::events::panel(model, view, &page.panels, width).before(0).most(4));
        }
        page.side.extend(side.map(|side| node_table::panel(model, view, side)));
        page.is_side_on_top = true;
        page.keys = vec![Action::NextPanel, Action::ReadAll, Action::Why, Action::Back];
        page.foot = crate::view::parts::view_age(model, view);
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let first = status::line(model, view, shown(model, view));
        [first]
            .into_iter()
            .chain(view::zones::next(model))
            .chain([crate::view::parts::cluster_line(view)])
            .collect()
    }

    fn next_step(&self, model: &Model, view: &ClusterView) -> Option<NextStep> {
        match &view.plan {
            _ if model.awaited(&view.cluster).is_some() => None,
            Some(plan) => Some(next_step::of_plan(view, plan, model.user())),
            None => Screen::Cluster.component().next_step(model, view),
        }
    }

    fn menu(&self, _: &Model, view: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        view.plan.as_ref().map(|_| Menu::new("This plan", actions(view)))
    }

    fn open(&self, model: &mut Model, selection: Selection<'_>) -> Option<Vec<Command>> {
        matches!(selection, (steps::ID, _) | (_, None)).then(|| menu::on_enter(model))
    }

    fn back(&self, model: &mut Model) -> Screen {
        if model.before == Screen::Runbook { Screen::Runbook } else { Screen::Cluster }
    }

    fn act(&self, model: &mut Model, action: Action, _: &str) -> Option<Done> {
        let screen = match action {
            Action::Plan if model.view().is_some_and(|view| is_at_hand(model, view)) => {
                Screen::Plan
            }
            Action::Plan => {
                super::runbook::commands::show_runbook(model, "");
                return Some(Ok(None));
            }
            Action::Approvals => Screen::Approvals,
            Action::Run => Screen::Run,
            _ => return None,
        };
        Some(super::show(model, screen))
    }
}

fn paragraphs(
    model: &Model,
    all: impl IntoIterator<Item = Sentence>,
    width: usize,
) -> Vec<Line<'static>> {
    all.into_iter().flat_map(|sentence| parts::reported(model, &sentence, 1, width)).collect()
}

fn none(model: &Model, view: &ClusterView, width: usize) -> Panel<'static> {
    let how = Sentence::text("The menu or ")
        .say(Ink::Key, ":switchover NODE")
        .say(Ink::Text, " requests a plan without executing it.");
    let mut lines = paragraphs(model, [how], width);
    lines.extend(
        view.outlook.candidates.iter().take(8).flat_map(|one| parts::candidate(model, one, width)),
    );
    Panel::lines("request", "NO CHANGE", lines).least(6)
}

/// What waits for an approver besides a plan.
fn other_requests<'a>(model: &Model, view: &ClusterView, width: usize) -> Vec<Panel<'a>> {
    let reviews = paragraphs(model, view.approvals.reviews.iter().map(approval::review), width);
    let commands = view.approvals.commands.iter().filter(|command| command.request.is_some());
    let commands = commands
        .map(|one| Sentence::text(format!("{}: {}", one.invocation.line(), one.progress())));
    let panels = [
        Panel::lines("reviews", "BREAK-GLASS REVIEWS", reviews)
            .ink(Ink::Bad)
            .fact(Ink::Muted, "the menu closes the first"),
        Panel::lines("commands", "COMMANDS", paragraphs(model, commands, width))
            .fact(Ink::Muted, "decide under Steps"),
    ];
    panels
        .into_iter()
        .filter(|panel| panel.len() > 0)
        .map(|panel| panel.least(3).before(3))
        .chain(mismatch(model, view, width))
        .collect()
}

/// The warning that some agents enforce other workflows.
pub(crate) fn mismatch(model: &Model, view: &ClusterView, width: usize) -> Option<Panel<'static>> {
    let lines = parts::reported(model, &approval::mismatch(&view.approvals)?, 1, width);
    Some(Panel::lines("mismatch", "WARNING", lines).ink(Ink::Warn))
}

/// The actions of the pending plan.
pub(super) fn actions(view: &ClusterView) -> Vec<Item> {
    let needs_none = view.approvals.request.as_ref().is_none_or(|request| request.required == 0);
    vec![
        item("Review the plan", Action::Plan),
        item("Approve…", Action::Approve).unless(needs_none, "it needs no approval"),
        item("Reject…", Action::Reject).unless(needs_none, "it needs no approval"),
        item("Execute…", Action::Execute),
        item("Execute without approvers (break-glass)…", Action::BreakGlass),
        item("Dismiss…", Action::Dismiss),
    ]
}
