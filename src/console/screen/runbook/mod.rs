//! The Runbook screen, which follows one run.

pub(crate) mod commands;

use quorate_model::runbook::{Awaits, Progress, RunState, RunbookRun};
use quorate_model::state::Maker;
use quorate_model::text::visible;
use quorate_model::view::ClusterView;
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::next_step::{self, NextStep};
use quorate_presentation::runbook::{
    check_in_words, details, instructions, mark, outcome, waiting_for,
};
use quorate_presentation::{Ink, Sentence};
use ratatui::text::Line;

use super::{Component, Done, Selection};
use crate::event::Command;
use crate::input::command::Action;
use crate::input::intent::Subject;
use crate::input::menu;
use crate::model::{Model, Screen};
use crate::state::dialogs::{Item, Menu, item};
use crate::view::page::{Page, Panel, left, right};
use crate::view::parts::{self, cluster_line};
use crate::view::{self, piece};

pub(super) struct RunbookScreen;

impl Component for RunbookScreen {
    fn name(&self) -> &'static str {
        "runbook"
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        model.runbook_run().map_or_else(|| Page::new(vec![]), |run| page(model, view, run))
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        model.runbook_run().map_or(vec![], |run| summary_lines(model, view, run))
    }

    fn path(&self, model: &Model, view: &ClusterView) -> Vec<String> {
        super::in_cluster(
            view,
            &format!("runbook {}", model.runbook_run().map_or("", |run| &run.runbook)),
        )
    }

    fn next_step(&self, model: &Model, view: &ClusterView) -> Option<NextStep> {
        Some(match is_stale(view) {
            true => next_step::of_cluster(view, model.user(), model.since()),
            false => next_step::of_run(view, model.runbook_run()?, model.user()),
        })
    }

    fn menu(&self, model: &Model, _: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        Some(Menu::new("This run", actions(model)))
    }

    fn open(&self, model: &mut Model, selection: Selection<'_>) -> Option<Vec<Command>> {
        matches!(selection.0, "steps" | "step").then(|| menu::on_enter(model))
    }

    fn back(&self, _: &mut Model) -> Screen {
        Screen::Runbooks
    }

    fn after_event(&self, model: &mut Model) -> Option<Command> {
        commands::note_shown(model);
        None
    }

    fn act(&self, model: &mut Model, action: Action, argument: &str) -> Option<Done> {
        if action == Action::Open {
            return commands::finish_task(model);
        }
        if action == Action::Runbook {
            commands::show_runbook(model, argument);
            return Some(Ok(None));
        }
        action.is_guided().then(|| {
            let change = commands::change(model, action, argument)?;
            super::send(model, action, change)
        })
    }
}

/// Whether the runs are the last that a plane reported, before it became unreachable.
fn is_stale(view: &ClusterView) -> bool {
    matches!(view.source, Maker::Agent(_))
}

fn summary_lines(model: &Model, view: &ClusterView, run: &RunbookRun) -> Vec<headline::Line> {
    let Some((current, step)) = run.at() else {
        let (mark, ink) = match run.state {
            RunState::Completed => (Mark::Holds, Ink::Good),
            _ => (Mark::Critical, Ink::Warn),
        };
        let ended = run.ended.map(|at| model.clock(at)).unwrap_or_default();
        let sentence = Sentence::new()
            .say(Ink::Strong, &run.title)
            .say(Ink::Text, format!(" ended at {ended}"));
        let word = run.state.word().to_uppercase();
        return vec![headline::Line::badge(mark, ink, &word, sentence), cluster_line(view)];
    };
    let (mark, ink, word) = match current.awaits {
        _ if is_stale(view) => (Mark::Unknown, Ink::Unknown, "STALE"),
        Awaits::Retry => (Mark::Critical, Ink::Bad, "PAUSED"),
        Awaits::Cluster | Awaits::Approval | Awaits::Simulation => {
            (Mark::Running, Ink::Warn, "WAITING")
        }
        _ => (Mark::Yours, Ink::Warn, "TO DO"),
    };
    let position = Sentence::text(format!("Step {} of {}: ", current.number, run.steps.len()));
    let mut position = position.say(Ink::Strong, &step.title);
    // NEXT says what any other step waits for.
    if current.awaits == Awaits::Cluster && !is_stale(view) {
        position = position
            .then(1, "; waiting for ")
            .say(Ink::Text, waiting_for(current, view.made + model.since()));
    }
    let mut lines = vec![headline::Line::badge(mark, ink, word, position)];
    lines.extend(view::zones::next(model).into_iter().chain([cluster_line(view)]));
    lines
}

fn page<'a>(model: &'a Model, view: &'a ClusterView, run: &'a RunbookRun) -> Page<'a> {
    let (width, side) = view::widths(model);
    let mut page = Page::new(vec![steps(model, run, width)]);
    if let Some((current, step)) = run.at() {
        let mut lines = vec![];
        let check = current
            .check
            .iter()
            .flat_map(|check| check_in_words(view, check, view.made + model.since()));
        for (label, sentence) in instructions(run).into_iter().chain(check) {
            let indent = if label.is_empty() { 1 } else { 14 };
            lines.extend(parts::labelled(model, &label, Ink::Muted, &sentence, indent, width));
        }
        let title = format!("STEP {}", current.number);
        let least = lines.len();
        let fact = format!("{} {}", step.kind.word(), step.id);
        page.panels.push(Panel::lines("step", title, lines).fact(Ink::Muted, fact).least(least));
    }
    let commands = run.steps.iter().filter(|step| {
        step.kind == quorate_model::runbook::StepType::Run && step.state != Progress::Active
    });
    if let Some((step, result)) = commands
        .filter_map(|step| Some((step, step.result.as_ref()?)))
        .max_by_key(|(_, result)| result.at)
    {
        let status = Sentence::new().say(mark(step.state).1, &result.text);
        let lines = [status].into_iter().chain(step.output.iter().map(Sentence::text));
        let lines = Vec::from_iter(lines.flat_map(|line| parts::reported(model, &line, 1, width)));
        // The cause of a failure comes last.
        let least = if mark(step.state).1 == Ink::Good { 3 } else { lines.len() };
        page.panels.push(
            Panel::lines("output", "LAST COMMAND", lines).fact(Ink::Muted, &step.id).least(least),
        );
    }
    if !run.left_behind.is_empty() {
        let lines = parts::reported(model, &Sentence::text(run.left_behind.join("; ")), 1, width);
        page.panels.push(
            Panel::lines("left", "STILL IN EFFECT AT ITS END", lines).ink(Ink::Warn).least(3),
        );
    }
    if !run.notes.is_empty() {
        let notes = run.notes.iter().rev().flat_map(|note| {
            let sentence = Sentence::new()
                .say(Ink::Strong, format!("{}: ", note.by))
                .say(Ink::Text, &note.text);
            parts::dated(model, note.at, &sentence, width)
        });
        page.panels
            .push(Panel::lines("notes", "NOTES", notes.collect()).fact(Ink::Muted, "newest first"));
    }
    let about = about(model, run, side.unwrap_or(width));
    let nodes = view::node_table::panel(model, view, side.unwrap_or(width));
    match side {
        Some(side) => {
            let (have, _) = quorate_presentation::votes::votes(view, model.since());
            let ink = if have >= view.quorum { Ink::Good } else { Ink::Bad };
            page.side.push(nodes.only_fact(ink, format!("quorum {have} of {}", view.voters)));
            page.side.extend(view::applications::panel(model, view, side));
            page.side.push(about);
            page.side.push(view::events::panel(model, view, &[], side).before(0));
            page.panels.extend(view::chart::panel(model, view, width));
        }
        None => page.panels.extend([
            view::node_table::with_state(nodes, model, view).before(0).least(4),
            about.before(0).least(0),
        ]),
    }
    page.detail = run
        .steps
        .iter()
        .filter_map(|step| Some((step, step.result.as_ref().filter(|r| !r.text.is_empty())?)))
        .map(|(step, result)| {
            Sentence::text(format!("{} ({}): {}", step.title, result.by, result.text))
        })
        .collect();
    page.detail.extend(run.steps.iter().flat_map(|step| {
        step.output.iter().map(|line| Sentence::text(format!("{}: {line}", step.id)))
    }));
    page.detail.extend(details(run, view.made).into_iter().map(|(_, sentence)| sentence));

    page.keys = vec![Action::Open, Action::ReadAll, Action::Back];
    page.foot = crate::view::parts::view_age(model, view);
    page
}

fn steps(model: &Model, run: &RunbookRun, width: usize) -> Panel<'static> {
    let (mut lines, mut marks) = (vec![], vec![]);
    let clock = model.clock_cells(run.started);
    for (number, step) in (1..).zip(&run.steps).filter(|(_, step)| step.state != Progress::NotTaken)
    {
        marks.push((lines.len(), step.id.clone()));
        let (mark, ink) = mark(step.state);
        let ended = step.result.as_ref().filter(|_| step.state != Progress::Active);
        let at = ended.map(|result| model.clock(result.at)).unwrap_or_default();
        let title = match step.state {
            Progress::Active => Ink::Strong,
            Progress::Done | Progress::Failed | Progress::Pending => Ink::Text,
            _ => Ink::Muted,
        };
        let available = width.saturating_sub(clock + 31).min(60);
        lines.push(Line::from(vec![
            piece(model, ink, format!(" {mark} ")),
            piece(model, title, format!("{number:>2} {} ", left(&visible(&step.title), available))),
            piece(model, Ink::Muted, format!("{} {}", left(&outcome(step), 20), right(&at, clock))),
        ]));
        // Without a current step there is space for each step's result.
        if let Some(result) = ended.filter(|r| run.current.is_none() && !r.text.is_empty()) {
            lines.extend(parts::reported(
                model,
                &Sentence::new().say(Ink::Muted, &result.text),
                8,
                width,
            ));
        }
    }
    let current = run.at().and_then(|(_, step)| marks.iter().position(|(_, id)| *id == step.id));
    Panel::marked("steps", visible(&run.title).to_uppercase(), lines, marks)
        .first(current.or(Some(0)))
        .fact(Ink::Muted, format!("run {} · {}", run.run, run.participants.join(", ")))
        .least(3)
}

fn about(model: &Model, run: &RunbookRun, width: usize) -> Panel<'static> {
    let params = run.params.iter().map(|(name, value)| format!("{name}={value}"));
    let rows = [
        ("Contacts", run.contacts.join(", ")),
        ("Escalation", run.escalation.clone()),
        ("Operators", run.participants.join(", ")),
        ("Parameters", params.collect::<Vec<_>>().join(", ")),
    ];
    let lines = rows.into_iter().filter(|(_, text)| !text.is_empty()).flat_map(|(label, text)| {
        parts::reported(
            model,
            &Sentence::new().say(Ink::Muted, format!("{label}: ")).say(Ink::Text, text),
            1,
            width,
        )
    });
    Panel::lines("about", "CONTACTS AND PARAMETERS", lines.collect())
}

fn actions(model: &Model) -> Vec<Item> {
    let awaits = model.runbook_run().and_then(|run| Some(run.current.as_ref()?.awaits));
    let mut items = match awaits {
        None => {
            return vec![
                item("Details", Action::ReadAll),
                item("Actions of the cluster…", Action::Menu.on(Subject::Cluster)),
            ];
        }
        Some(Awaits::Done) => vec![item("Mark the step as done…", Action::Done)],
        Some(Awaits::Answer) => vec![item("Answer…", Action::Answer)],
        Some(Awaits::Request) => vec![item("Send the step's request…", Action::Request)],
        Some(Awaits::Retry) => vec![item("Retry the step…", Action::RetryStep)],
        Some(Awaits::Simulation) => {
            vec![
                item("Review the plan", Action::Plan),
                item("Waive the simulation…", Action::Waive),
            ]
        }
        Some(Awaits::Approval) if model.pending_command().is_some() => vec![
            item("Approve the command…", Action::ApproveCommand),
            item("Reject the command…", Action::RejectCommand),
        ],
        Some(Awaits::Execution) if model.pending_command().is_some() => {
            vec![item("Run the command…", Action::RunCommand)]
        }
        Some(Awaits::Approval | Awaits::Execution) => {
            model.view().map(super::change::actions).unwrap_or_default()
        }
        Some(Awaits::Cluster) => vec![],
    };
    items.extend([
        item("Details", Action::ReadAll),
        item("Skip the step…", Action::Skip)
            .unless(awaits == Some(Awaits::Answer), "a question needs an answer"),
        item("Add a note…", Action::Note),
        item("Abort the run…", Action::Abort),
        item("Actions of the cluster…", Action::Menu.on(Subject::Cluster)),
    ]);
    items
}
