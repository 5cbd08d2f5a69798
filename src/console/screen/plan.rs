//! The Plan screen: the pending plan's data loss, client impact, rollback, steps and candidates.

use ratatui::text::Line;

use super::{Component, Selection};
use crate::console::event::Command;
use crate::console::input::command::Action;
use crate::console::input::menu;
use crate::console::input::menu::{Item, Menu, item};
use crate::console::model::Model;
use crate::console::view;
use crate::console::view::page::{Page, Panel, left, right};
use crate::console::view::{parts, piece};
use crate::model::loss::LossAccount;
use crate::model::plan::{Candidate, Plan};
use crate::model::view::ClusterView;
use crate::presentation::headline::Mark;
use crate::presentation::next_step::NextStep;
use crate::presentation::{
    Ink, Said, approval, headline, next_step, number, outlook, recovery_options,
};

pub(super) struct PlanScreen;

impl Component for PlanScreen {
    fn name(&self) -> &'static str {
        "plan"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Plan)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, side) = view::widths(model);
        let Some(plan) = &view.plan else { return none(model, view, width) };
        let costs = costs(model, view, plan, width);
        let (steps, marks) = steps(model, plan, width);
        let needed = costs.len().min(6);
        let mut page = Page::new(vec![
            Panel::lines("cost", "DATA LOSS AND IMPACT", costs)
                .fact(
                    Ink::Muted,
                    format!(
                        "plan {} · epoch {} · by {}",
                        plan.digest().short(),
                        plan.epoch,
                        plan.requested_by
                    ),
                )
                .least(needed),
            Panel::marked("steps", "STEPS", steps, marks)
                .first(None)
                .fact(Ink::Muted, format!("time budget {}", number::span(plan.budget)))
                .least(plan.steps.len().min(7)),
            candidates(model, &plan.candidates, width),
        ]);

        page.keys = vec![Action::NextPanel, Action::ReadAll, Action::Why, Action::Back];
        page.foot = super::cluster::view_age(model, view)
            .then(1, " · ")
            .say(Ink::Muted, "the digest covers the whole plan");
        if let Some(side) = side {
            page.side = side_panels(model, view, plan, side);
        }
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let Some(plan) = &view.plan else {
            return view::zones::of_cluster(model, view);
        };
        let what = match plan.maintenance {
            Some(_) => Said::new().say(Ink::Strong, plan.title()),
            None => Said::text(format!("{} ", plan.kind.word()))
                .say(Ink::Strong, plan.nodes(model.glyphs.to())),
        };
        let first = what.then(1, "; ").say(Ink::Text, "not started");
        let cost = headline::cost(view, model.since());
        let expiry = headline::Line::quiet(
            "expiry",
            headline::next(view, model.since()).without_offer_of(":execute"),
        );
        let mut lines = vec![headline::Line::badge(Mark::Yours, Ink::Warn, "PENDING", first)];
        lines.extend(view::zones::next(model).into_iter().chain([cost, expiry]));
        lines
    }

    fn path(&self, _: &Model, view: &ClusterView) -> Vec<String> {
        let digest = view.plan.as_ref().map(|plan| plan.digest().short().to_owned());
        super::in_cluster(view, &format!("plan {}", digest.unwrap_or_default()))
    }

    fn next_step(&self, model: &Model, view: &ClusterView) -> Option<NextStep> {
        Some(next_step::of_plan(view, view.plan.as_ref()?, model.user()))
    }

    fn menu(&self, _: &Model, view: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        view.plan.as_ref().map(|_| Menu::new("This plan", actions(view)))
    }

    fn open(&self, model: &mut Model, selection: Selection<'_>) -> Option<Vec<Command>> {
        matches!(selection, ("steps", _) | (_, None)).then(|| menu::on_enter(model))
    }
}

/// The data-loss assessment, with its reason and the writes that it does not cover.
pub(crate) fn loss(model: &Model, assessment: &LossAccount, width: usize) -> Vec<Line<'static>> {
    let mark = match assessment {
        LossAccount::None { .. } => model.glyphs.held(true).0,
        LossAccount::AtMost { .. } => "!",
        LossAccount::Unknown { .. } => "?",
    };
    let mut sentence = Said::new()
        .say(
            match assessment {
                LossAccount::None { .. } => Ink::Good,
                LossAccount::AtMost { .. } => Ink::Warn,
                LossAccount::Unknown { .. } => Ink::Bad,
            },
            format!("{mark} "),
        )
        .and(0, "", recovery_options::loss(assessment));
    if !assessment.reason().is_empty() {
        sentence = sentence.say(Ink::Text, format!(": {}", assessment.reason()));
    }
    for text in assessment.excluded() {
        sentence = sentence.say(Ink::Warn, format!(" · not counted: {text}"));
    }
    parts::labelled(model, "DATA LOSS", Ink::Strong, &sentence, 13, width)
}

fn costs(model: &Model, view: &ClusterView, plan: &Plan, width: usize) -> Vec<Line<'static>> {
    let mut lines = loss(model, &plan.overall_loss(), width);
    if let Some(request) = view.approvals.request.as_ref().filter(|r| r.required > 0) {
        let sentence = approval::progress(request);
        lines.extend(parts::labelled(model, "APPROVAL", Ink::Strong, &sentence, 13, width));
    }
    if let Some(sentence) = recovery_options::instead(view, plan) {
        lines.extend(parts::labelled(model, "INSTEAD", Ink::Good, &sentence, 13, width));
    }
    if let Some(rehearsed) = &view.outlook.rehearsed {
        let sentence = outlook::rehearsed(rehearsed);
        lines.extend(parts::labelled(model, "WHAT-IF", Ink::Unreal, &sentence, 13, width));
    }
    let mut say = |label: &str, words: &str, ink: Ink| {
        if !words.is_empty() {
            let sentence = Said::new().say(ink, words);
            lines.extend(parts::labelled(model, label, Ink::Strong, &sentence, 13, width));
        }
    };
    if plan.accept_unknown_loss {
        say("ACCEPTED", "the requester of this plan accepted unknown data loss", Ink::Bad);
    }
    for (i, words) in plan.blast_radius.iter().enumerate() {
        say(if i == 0 { "IMPACT" } else { "" }, words, Ink::Text);
    }
    say("ROLLBACK", &plan.way_back, Ink::Text);
    say("FENCE", &plan.fencing(), Ink::Muted);
    for transfer in &plan.transfers {
        say("TRANSFER", transfer, Ink::Warn);
    }
    for share in &plan.shares {
        let words =
            format!("{}: {} {} {} units", share.node, share.before, model.glyphs.to(), share.after);
        say("SHARE", &words, Ink::Text);
    }
    if plan.shed > 0 {
        say(
            "REFUSED",
            &format!("{} units of load: those clients are refused", plan.shed),
            Ink::Bad,
        );
    }
    say("REASON", &plan.reason, Ink::Muted);
    lines
}

fn steps(model: &Model, plan: &Plan, width: usize) -> (Vec<Line<'static>>, Vec<(usize, String)>) {
    let (mut lines, mut marks) = (vec![], vec![]);
    let name = plan
        .steps
        .iter()
        .map(|s| unicode_width::UnicodeWidthStr::width(s.node.as_str()))
        .max()
        .unwrap_or(8)
        .clamp(6, 30);
    let kind = plan.steps.iter().map(|step| step.kind.word().len()).fold(8, usize::max);
    for (i, step) in plan.steps.iter().enumerate() {
        marks.push((lines.len(), i.to_string()));
        let head = format!(
            " {:>2} {:<kind$} {} ",
            i + 1,
            step.kind.word(),
            left(step.node.as_str(), name)
        );
        let indent = name + kind + 6;
        let budget = number::span(step.budget);
        let available = width.saturating_sub(10);
        let mut wrapped = parts::said(model, &Said::text(step.action.clone()), indent, available);
        if let Some(first) = wrapped.first_mut() {
            first.spans[0] = piece(model, Ink::Text, head);
            let gap = available.saturating_sub(first.width());
            first.spans.push(piece(
                model,
                Ink::Muted,
                format!("{}{}", " ".repeat(gap), right(&budget, 8)),
            ));
        }
        lines.extend(wrapped);
        if width >= 100 {
            let more = format!("verify: {} · rollback: {}", step.verification, step.compensation);
            lines.extend(parts::said(model, &Said::new().say(Ink::Muted, more), indent, width));
        }
    }
    (lines, marks)
}

pub(crate) fn candidates<'a>(model: &'a Model, list: &'a [Candidate], width: usize) -> Panel<'a> {
    in_this_order(model, &list.iter().collect::<Vec<_>>(), width)
}

/// The candidates panel, in the given order, with each candidate's failed checks.
pub(crate) fn in_this_order(model: &Model, list: &[&Candidate], width: usize) -> Panel<'static> {
    let (mut lines, mut marks) = (vec![], vec![]);
    for candidate in list {
        marks.push((lines.len(), candidate.node.as_str().to_owned()));
        lines.extend(parts::candidate(model, candidate, width));
    }
    let eligible = list.iter().filter(|c| c.eligible).count();
    let fact = match list.len() {
        0 => "none evaluated".to_owned(),
        all => format!("{eligible} of {all} eligible"),
    };
    Panel::marked("candidates", "CANDIDATES", lines, marks)
        .first(None)
        .fact(Ink::Muted, fact)
        .least(list.len().min(4))
}

fn none<'a>(model: &'a Model, view: &'a ClusterView, width: usize) -> Page<'a> {
    let mut sentence = Said::text("No plan is pending. ");
    match view.run.as_ref().filter(|r| r.outcome.is_none()) {
        Some(run) => {
            sentence = sentence.say(
                Ink::Warn,
                format!("Plan {} is running; press 4 to see it.", run.plan.short()),
            );
        }
        None => {
            sentence = sentence
                .say(Ink::Key, ":switchover NODE")
                .say(Ink::Text, " creates one without executing it.");
        }
    }
    let mut lines = parts::said(model, &sentence, 1, width);
    if !view.outlook.plan_news.is_empty() {
        let news = Said::new().say(Ink::Warn, view.outlook.plan_news.clone());
        lines.extend(parts::said(model, &news, 1, width));
    }
    let least = lines.len().min(4);
    let mut page = Page::new(vec![
        Panel::lines("cost", "NO PLAN", lines).least(least),
        candidates(model, &view.outlook.candidates, width),
    ]);

    page.keys = vec![Action::NextPanel, Action::ReadAll, Action::Why, Action::Back];
    page.foot = super::cluster::view_age(model, view);
    page
}

fn side_panels<'a>(
    model: &'a Model,
    view: &'a ClusterView,
    plan: &'a Plan,
    width: usize,
) -> Vec<Panel<'a>> {
    let lines = parts::checks(model, &plan.constraints, width);
    let mut panels = vec![Panel::lines("constraints", "CONSTRAINTS", lines).least(6)];
    let digest = plan.digest();
    let lines = parts::said(model, &Said::text(digest.as_str().to_owned()), 1, width);
    panels.push(Panel::lines("digest", "DIGEST", lines).least(2));
    if let Some(f) = &view.outlook.forecast {
        let sentence = Said::text(format!(
            "{} runs{}: median downtime {}, p95 {}, longest {}; {} with data loss",
            number::count(f.runs),
            if f.spread.is_empty() {
                String::new()
            } else {
                format!(" {}", parts::counts(model, &f.spread))
            },
            number::span(f.outage_p50),
            number::span(f.outage_p95),
            number::span(f.outage_max),
            f.losing
        ));
        panels.push(
            Panel::lines(
                "forecast",
                "IF PRIMARY FAILS · SIMULATED",
                parts::said(model, &sentence, 1, width),
            )
            .ink(Ink::Unreal)
            .least(3),
        );
    }
    panels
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
